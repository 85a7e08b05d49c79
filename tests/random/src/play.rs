//! Plays a schedule. Each step has a thread of its own, so the steps overlap.

pub(crate) mod apply;
pub(crate) mod changes;
mod disasters;
mod extract;
mod fail_over;
mod faults;
pub(crate) mod letters;
pub(crate) mod orders;
mod sites;
mod spare;
pub(crate) mod store;
mod test_system;

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ledgermq_tests::cluster::POLL;
use ledgermq_tests::history::monotonic_ns;
use parking_lot::Mutex;

use crate::clients::Clients;
use crate::finding::{Effect, Rule};
use crate::item::Item;
use crate::rehearsal::{Copy, Trial};
use crate::scene::Scene;
use crate::schedule::{LENGTH_MS, Step};
use crate::workload::Service;

/// A step that still has to wait at this time is left out.
const LAST_START: Duration = Duration::from_millis(LENGTH_MS + 10_000);

/// Plays all steps, and returns what their rehearsals have restored. All faults have ended then.
pub(crate) fn all(scene: &Scene, clients: &Clients, steps: &[Step]) -> Vec<Copy> {
    let start = Instant::now();
    let copies = Mutex::new(Vec::new());
    let (disasters, others): (Vec<&Step>, Vec<&Step>) = steps.iter().partition(|step| step.item.is_disaster());
    std::thread::scope(|scope| {
        for step in others {
            sleep((start + Duration::from_millis(step.at_ms)).saturating_duration_since(Instant::now()));
            let copies = &copies;
            scope.spawn(move || in_turn(scene, step, start + LAST_START, || one(scene, clients, step, copies)));
        }
    });
    for step in disasters {
        in_turn(scene, step, start + LAST_START, || one(scene, clients, step, &copies));
    }
    copies.into_inner()
}

/// Runs `play` as soon as the board admits the step.
fn in_turn(scene: &Scene, step: &Step, last_start: Instant, play: impl FnOnce() -> Result<Effect>) {
    let number = loop {
        if let Some(number) = scene.board.lock().begin(&step.item, monotonic_ns()) {
            break number;
        }
        if Instant::now() > last_start {
            return scene.journal.note(format_args!("left out: {:?}", step.item));
        }
        sleep(POLL);
    };
    scene.journal.note(format_args!("step {number} begins: {:?}, for {} ms", step.item, step.for_ms));
    let effect = play().unwrap_or_else(|error| {
        scene.find(Rule::Harness, format!("{:?}: {error:#}", step.item));
        Effect::Failed
    });
    scene.journal.note(format_args!("step {number} ends: {}, {effect:?}", step.item.name()));
    scene.board.lock().end(number, effect, monotonic_ns());
}

fn one(scene: &Scene, clients: &Clients, step: &Step, copies: &Mutex<Vec<Copy>>) -> Result<Effect> {
    let time = Duration::from_millis(step.for_ms);
    match &step.item {
        Item::Kill { victims } => faults::kill(scene, victims, time),
        Item::Freeze { victims } => faults::freeze(scene, victims, time),
        Item::Vanish { victims } => faults::vanish(scene, victims, time),
        Item::Partition { victims, cut } => faults::partition(scene, victims, *cut, time),
        Item::SlowDisk { victims, delay_ms } => faults::slow_disk(scene, victims, *delay_ms, time),
        Item::FullDisk { victims } => faults::full_disk(scene, victims, time),
        Item::WrongClock { victims, ahead_ms } => faults::wrong_clock(scene, victims, *ahead_ms, time),
        Item::KillNamesrvs { seeds } => faults::kill_namesrvs(scene, seeds, time),
        Item::StoreAway => store::take_away(scene, time),
        Item::DamageObject { object, harm } => store::damage(scene, *object, *harm),
        Item::CutLink { cut } => sites::cut_link(scene, *cut, time),

        Item::AddNode => orders::add_node(scene),
        Item::RemoveNode { pick } => orders::remove_node(scene, *pick),
        Item::BootRemovedNode => orders::boot_removed_node(scene, time),
        Item::ReturnRemovedNode { way } => orders::return_removed_node(scene, *way),
        Item::ReplaceNode { pick } => orders::replace_node(scene, *pick),
        Item::Restart { pick } => orders::restart(scene, *pick),
        Item::SwitchProgram { pick } => orders::switch_program(scene, *pick),
        Item::FinishUpgrade => orders::finish_upgrade(scene),
        Item::AddGroup => orders::add_group(scene),
        Item::RetireGroup { group } => orders::retire_group(scene, group),
        Item::TransferLeader { group } => Ok(scene.order(&format!("raft transfer --group {group}"))?.effect()),
        Item::MoveOrdering { group } => Ok(scene.order(&format!("acl move {group}"))?.effect()),
        Item::Rehearse { commands } => {
            Ok(spare::rehearse(scene, &Trial { commands, time, ..Trial::default() }, copies))
        }
        Item::RestoreDamaged { object, harm, pick } => spare::restore_damaged(scene, *object, *harm, *pick, copies),
        Item::RestoreShortened { pick } => spare::restore_shortened(scene, *pick, copies),
        Item::CopyFolders { pick, answer } => test_system::play(scene, *pick, *answer, time, copies),
        Item::Extract => extract::expired_clicks(scene),
        Item::SwitchSite => Ok(sites::switch(scene)),

        Item::CreateTopic { queues } => changes::create_topic(scene, *queues),
        Item::DeleteTopic => changes::delete_topic(scene),
        Item::PurgeTopic { topic } => changes::purge_topic(scene, topic),
        Item::SpreadTopic { topic } => changes::spread_topic(scene, topic),
        Item::LeaveGroup { topic, group } => changes::leave_group(scene, topic, group),
        Item::LengthenRetention => changes::lengthen_retention(scene),
        Item::SetSetting { key, value } => changes::set_setting(scene, key, value),
        Item::SetTries { tries } => changes::set_tries(scene, *tries),
        Item::ToggleUser => changes::toggle_user(scene),
        Item::ToggleRight => changes::toggle_right(scene),
        Item::SetQuota { messages_per_second } => changes::set_quota(scene, *messages_per_second),
        Item::SetOffset { offset } => changes::set_offset(scene, *offset),
        Item::ResetOffsets { service, topic } => changes::reset_offsets(scene, service_named(service)?, topic),
        Item::SkipMessages { offset } => changes::skip_messages(scene, *offset),
        Item::NoteLosses { topic } => changes::note_losses(scene, topic),
        Item::RemoveOffsets { topic } => changes::remove_offsets(scene, topic),
        Item::DiscardLetter => letters::discard(scene),
        Item::Apply { queues, tries } => apply::write_and_apply(scene, *queues, *tries),
        Item::SetLagBound { seconds } => Ok(sites::set_lag_bound(scene, *seconds)),
        Item::SetStandbys { count } => Ok(sites::set_standbys(scene, *count)),

        Item::StopService { service } => {
            let service = service_named(service)?;
            clients.of(service.library).stop(service)?;
            sleep(time);
            clients.start(service).map(|()| Effect::Done)
        }
        Item::RestartProducers { library } => clients.of(*library).restart_producers().map(|()| Effect::Done),

        Item::LoseMajority { surviving_zone, recovery } => {
            disasters::play(scene, || disasters::lose_majority(scene, *surviving_zone, *recovery, time))
        }
        Item::LoseCluster => disasters::play(scene, || disasters::lose_cluster(scene)),
        Item::LoseGroup { group } => disasters::play(scene, || disasters::lose_group(scene, group)),
        Item::FailOver { fate, switches_back } => {
            disasters::play(scene, || fail_over::play(scene, *fate, *switches_back, time))
        }
    }
}

fn service_named(name: &str) -> Result<&'static Service> {
    Service::named(name).with_context(|| format!("the workload has no service {name}"))
}

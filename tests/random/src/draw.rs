//! Draws the schedule of a seed. A new item gets one row in [`ADDED_KINDS`].

use std::ops::RangeInclusive;

use clap::ValueEnum;
use ledgermq_tests::network::CUTS;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::item::{Answer, Fate, Harm, Item, Object, Recovery, Victims, WayBack};
use crate::known;
use crate::schedule::{LENGTH_MS, Schedule, Shape, Step};
use crate::workload::{AUDIT, CLICKS, GROUPS, Library, ORDERS, REMINDERS, SCRATCH, SHIPMENTS, Service, TRANSFERS};

/// What a series asks of its schedules.
#[derive(Debug, Clone, Default)]
pub(crate) struct Wishes {
    pub(crate) has_known_failures: bool,
    /// Whether the program of the last release is at hand.
    pub(crate) has_release: bool,
    pub(crate) sites: Share,
    pub(crate) planted_bug: Option<String>,
}

/// The seeds that have a second site.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Share {
    /// No seed
    #[default]
    None,
    /// Every fourth seed
    Some,
    /// Every seed
    All,
}

impl Share {
    fn has(self, seed: u64) -> bool {
        self == Share::All || (self == Share::Some && seed.is_multiple_of(4))
    }
}

/// The lists from which a schedule is drawn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum List {
    Faults,
    Orders,
    Changes,
    Applications,
}

/// The number of steps from each list.
const STEP_COUNTS: [(List, usize); 4] =
    [(List::Orders, 7), (List::Changes, 18), (List::Applications, 4), (List::Faults, 8)];

/// The chance that a seed uses a kind at all. Seeds with few kinds repeat and combine those more.
const KIND_CHANCE: f64 = 0.7;

/// The chance that a fault begins during a command.
const AMBUSH_CHANCE: f64 = 0.4;

/// The chance that a step of [`ADDED_KINDS`] begins during a fault.
const WITHIN_FAULT_CHANCE: f64 = 0.7;

/// A command takes about this long on a calm cluster.
const COMMAND_MS: u64 = 300;

/// The lengths of the calm beginning, in which planned steps meet no fault.
const CALM_MS: [u64; 3] = [0, 15_000, 40_000];

/// Maximum number of draws for one step. A draw fails if it does not fit the schedule so far.
const DRAWS_MAX: usize = 20;

/// One row of a list.
struct Kind {
    list: List,
    weight: u32,
    /// The range of [`Step::for_ms`], in seconds.
    seconds: RangeInclusive<u64>,
    /// The latest start. A long command begins early, so that it meets other steps.
    latest_ms: u64,
    draw: fn(&mut Dice) -> Item,
}

const fn kind(list: List, weight: u32, draw: fn(&mut Dice) -> Item) -> Kind {
    Kind { list, weight, seconds: 0..=0, latest_ms: LENGTH_MS, draw }
}

impl Kind {
    const fn lasting(self, seconds: RangeInclusive<u64>) -> Kind {
        Kind { latest_ms: LENGTH_MS - *seconds.end() * 500, seconds, ..self }
    }

    const fn early(self) -> Kind {
        Kind { latest_ms: LENGTH_MS / 2, ..self }
    }
}

#[rustfmt::skip]
const KINDS: [Kind; 36] = {
    use List::{Applications, Changes, Faults, Orders};
    [
        kind(Faults, 5, |dice| Item::Kill { victims: dice.victims() }).lasting(0..=20),
        kind(Faults, 3, |dice| Item::Freeze { victims: dice.victims() }).lasting(1..=15),
        kind(Faults, 2, |dice| Item::Vanish { victims: dice.victims() }).lasting(2..=15),
        kind(Faults, 4, |dice| Item::Partition { victims: dice.victims(), cut: dice.pick(&CUTS) }).lasting(1..=15),
        kind(Faults, 1, Dice::slow_disk).lasting(2..=15),
        kind(Faults, 1, |dice| Item::FullDisk { victims: dice.victims() }).lasting(2..=15),
        kind(Faults, 1, Dice::wrong_clock).lasting(2..=15),
        kind(Faults, 2, |dice| Item::KillNamesrvs { seeds: dice.pick(&NAMESRV_SETS).to_vec() }).lasting(0..=15),
        kind(Faults, 2, |_| Item::StoreAway).lasting(2..=25),
        kind(Faults, 2, Dice::damage),

        kind(Orders, 3, |_| Item::AddNode).early(),
        kind(Orders, 3, |dice| Item::RemoveNode { pick: dice.number() }).early(),
        kind(Orders, 4, |_| Item::BootRemovedNode).lasting(5..=20),
        kind(Orders, 2, |dice| Item::ReplaceNode { pick: dice.number() }),
        kind(Orders, 2, |dice| Item::Restart { pick: dice.number() }).early(),
        kind(Orders, 6, |dice| Item::SwitchProgram { pick: dice.number() }).early(),
        kind(Orders, 4, |_| Item::FinishUpgrade),
        kind(Orders, 2, |_| Item::AddGroup).early(),
        kind(Orders, 2, |dice| Item::RetireGroup { group: dice.name(&[GROUPS[2], GROUPS[3], GROUPS[3]]) }),
        kind(Orders, 1, |dice| Item::TransferLeader { group: dice.group() }),
        kind(Orders, 1, |dice| Item::MoveOrdering { group: dice.name(&GROUPS[..3]) }),
        kind(Orders, 3, Dice::rehearsal).lasting(5..=20),

        kind(Changes, 3, |dice| Item::CreateTopic { queues: dice.pick(&[1, 2, 3]) }),
        kind(Changes, 2, |_| Item::DeleteTopic),
        kind(Changes, 2, |dice| Item::PurgeTopic { topic: dice.name(&[SCRATCH, SCRATCH, AUDIT]) }),
        kind(Changes, 2, |dice| Item::SpreadTopic { topic: dice.name(&MOVED_TOPICS) }),
        kind(Changes, 2, |dice| Item::LeaveGroup { topic: dice.name(&MOVED_TOPICS), group: dice.group() }).early(),
        kind(Changes, 3, Dice::setting),
        kind(Changes, 1, |dice| Item::SetTries { tries: dice.pick(&[20, 30, 40]) }),
        kind(Changes, 2, |_| Item::ToggleUser),
        kind(Changes, 2, |_| Item::ToggleRight),
        kind(Changes, 1, |dice| Item::SetQuota { messages_per_second: dice.pick(&[5_000, 7_000, 9_000]) }),
        kind(Changes, 1, |dice| Item::SetOffset { offset: dice.pick(&[0, 1, 2]) }),
        kind(Changes, 2, Dice::reset),

        kind(Applications, 3, |dice| Item::StopService { service: dice.service().name.to_owned() }).lasting(2..=45),
        kind(Applications, 1, |dice| Item::RestartProducers { library: dice.pick(&Library::ALL) }),
    ]
};

/// Kinds that are drawn after all others. A row at the end leaves the other steps of each seed as
/// they are, so a seed that has found a bug finds it again. The weight is the number of steps.
const ADDED_KINDS: [Kind; 13] = [
    kind(List::Changes, 1, |_| Item::LengthenRetention),
    kind(List::Changes, 2, |dice| Item::SkipMessages { offset: dice.pick(&[0, 2, 5, 9]) }),
    kind(List::Changes, 1, |dice| Item::NoteLosses { topic: dice.name(&[CLICKS, SCRATCH]) }),
    kind(List::Changes, 1, |dice| Item::RemoveOffsets { topic: dice.name(&[CLICKS, SCRATCH]) }),
    kind(List::Changes, 2, |dice| Item::Apply { queues: dice.pick(&[1, 2, 4]), tries: dice.pick(&[20, 30, 40]) }),
    kind(List::Orders, 1, |dice| Item::ReturnRemovedNode { way: dice.pick(&[WayBack::Keep, WayBack::JoinKey]) }),
    kind(List::Faults, 1, |dice| Item::DamageObject { object: Object::Piece, harm: dice.pick(&HARMS) }),
    kind(List::Faults, 1, |dice| Item::DamageObject { object: Object::Pack, harm: dice.pick(&HARMS) }).early(),
    kind(List::Orders, 1, |_| Item::Rehearse { commands: vec!["group add".to_owned()] }).lasting(5..=10),
    kind(List::Orders, 1, Dice::damaged_restore),
    kind(List::Orders, 1, Dice::copied_folders).lasting(5..=15),
    kind(List::Orders, 1, |_| Item::Extract),
    kind(List::Changes, 1, |_| Item::DiscardLetter),
];

/// The further kinds of each seed with two sites. The weight is the number of steps.
const SITE_KINDS: [Kind; 4] = [
    kind(List::Faults, 2, |dice| Item::CutLink { cut: dice.pick(&CUTS) }).lasting(2..=25),
    kind(List::Orders, 2, |_| Item::SwitchSite),
    kind(List::Changes, 3, |dice| Item::SetLagBound { seconds: dice.pick(&[0, 0, 5, 10]) }),
    kind(List::Changes, 1, |dice| Item::SetStandbys { count: dice.pick(&[1, 2, 3]) }),
];

/// The disaster of a seed with two sites, in the place of each other one. A standby hears its
/// leader for a moment after the cut, and would refuse the command.
const FAIL_OVER: Kind = kind(List::Faults, 1, Dice::fail_over).lasting(3..=8);

/// The last step of a run. The seeds take turns, so that a short series has each disaster.
const DISASTERS: [Option<Kind>; 5] = [
    None,
    Some(kind(List::Faults, 1, |dice| dice.lost_majority(Recovery::Together)).lasting(0..=8)),
    Some(kind(List::Faults, 1, |dice| dice.lost_majority(Recovery::GroupByGroup)).lasting(0..=8)),
    Some(kind(List::Faults, 1, |_| Item::LoseCluster)),
    Some(kind(List::Faults, 1, |dice| Item::LoseGroup { group: dice.name(&GROUPS[..3]) })),
];

const HARMS: [Harm; 2] = [Harm::FlippedBit, Harm::Deleted];

/// The topics that spread to Raft groups and leave them. Most services read the first one.
const MOVED_TOPICS: [&str; 6] = [ORDERS, ORDERS, SHIPMENTS, REMINDERS, TRANSFERS, AUDIT];

const NAMESRV_SETS: [&[u8]; 5] = [&[1], &[2], &[3], &[1, 2], &[1, 2, 3]];

/// The commands that a rehearsal's copy can get. None of them may reach the original.
const REHEARSAL_COMMANDS: [&str; 5] =
    ["group add", "topic delete Orders", "topic purge Audit", "config retention_ms=1000", "user delete app"];

/// Draws a seed's schedule.
pub(crate) fn schedule(seed: u64, wishes: &Wishes) -> Schedule {
    let mut rng = StdRng::seed_from_u64(seed);
    let has_sites = wishes.sites.has(seed);
    let mut shape = draw_shape(&mut rng, wishes, has_sites);
    while !wishes.has_known_failures && known::in_run(&shape, &[]).next().is_some() {
        shape = draw_shape(&mut rng, wishes, has_sites);
    }
    let mut dice = Dice { rng, shape: shape.clone() };
    let calm_ms = dice.pick(&CALM_MS);
    let kinds = Vec::from_iter(KINDS.iter().filter(|_| dice.chance(KIND_CHANCE)));
    let mut steps = Vec::new();
    for (list, count) in STEP_COUNTS {
        let kinds = Vec::from_iter(kinds.iter().copied().filter(|kind| kind.list == list));
        for _ in 0..count {
            let fits = |step: &Step| !has_added_kind(&step.item) && fits(step, &steps, &shape, wishes);
            let drawn = (0..DRAWS_MAX).find_map(|_| dice.step(&kinds, calm_ms, &steps).filter(fits));
            steps.extend(drawn);
        }
    }
    let site_kinds = SITE_KINDS.iter().filter(|_| has_sites).map(|kind| (kind, true));
    for (kind, is_needed) in ADDED_KINDS.iter().map(|kind| (kind, false)).chain(site_kinds) {
        let count = if is_needed || dice.chance(KIND_CHANCE) { kind.weight } else { 0 };
        for _ in 0..count {
            let fits = |step: &Step| fits(step, &steps, &shape, wishes);
            let drawn = (0..DRAWS_MAX).find_map(|_| dice.added_step(kind, calm_ms, &steps).filter(fits));
            steps.extend(drawn);
        }
    }
    if let Some(kind) = &DISASTERS[(seed % DISASTERS.len() as u64) as usize] {
        let kind = if has_sites { &FAIL_OVER } else { kind };
        let disaster = dice.step(&[kind], 0, &steps).map(|step| Step { at_ms: LENGTH_MS, ..step });
        let disaster = disaster.filter(|step| fits(step, &steps, &shape, wishes));
        steps.extend(disaster);
    }
    steps.sort_by_key(|step| step.at_ms);
    Schedule {
        seed,
        has_known_failures: wishes.has_known_failures,
        planted_bug: wishes.planted_bug.clone(),
        shape,
        steps,
    }
}

fn draw_shape(rng: &mut StdRng, wishes: &Wishes, has_sites: bool) -> Shape {
    Shape {
        // The far site adds three nodes, and one machine runs them all.
        node_count: rng.random_range(3..=if has_sites { 4 } else { 6 }),
        group_count: rng.random_range(3..=4),
        begins_on_release: rng.random_bool(0.25) && wishes.has_release && !has_sites,
        trims_logs: rng.random_bool(0.5),
        creates_topics: rng.random_bool(0.5),
        has_retries: rng.random_bool(0.5),
        reads_clicks: rng.random_bool(0.5),
        has_sites,
    }
}

/// Whether a row of [`ADDED_KINDS`] draws this item, so that [`KINDS`] must leave it out.
fn has_added_kind(item: &Item) -> bool {
    item.rehearses_a_new_group() || matches!(item, Item::DamageObject { object: Object::Piece | Object::Pack, .. })
}

/// Whether a step makes sense after the `earlier` draws, and forms no unwanted combination.
fn fits(step: &Step, earlier: &[Step], shape: &Shape, wishes: &Wishes) -> bool {
    let count = |is_wanted: fn(&Item) -> bool| earlier.iter().filter(|other| is_wanted(&other.item)).count();
    let follows = |is_wanted: fn(&Item) -> bool| earlier.iter().any(|it| is_wanted(&it.item) && it.at_ms < step.at_ms);
    let is_upgraded = !shape.begins_on_release || follows(|item| *item == Item::FinishUpgrade);
    // A backup needs its first checkpoint, and a history its first pack.
    let has_backup = step.at_ms > LENGTH_MS / 5;
    let makes_sense = match &step.item {
        Item::BootRemovedNode | Item::ReturnRemovedNode { .. } => follows(|it| matches!(it, Item::RemoveNode { .. })),
        Item::Apply { .. } => is_upgraded,
        Item::RemoveNode { .. } => shape.node_count > 3 || follows(|item| *item == Item::AddNode),
        Item::RetireGroup { group } => shape.groups().contains(&group.as_str()) || follows(|it| *it == Item::AddGroup),
        Item::AddNode => count(|item| *item == Item::AddNode) < 2,
        Item::AddGroup => count(|item| *item == Item::AddGroup) < 2,
        Item::SwitchProgram { .. } => shape.begins_on_release,
        Item::FinishUpgrade => shape.begins_on_release && count(|item| *item == Item::FinishUpgrade) == 0,
        Item::Rehearse { .. }
        | Item::DamageObject { .. }
        | Item::RestoreDamaged { .. }
        | Item::RestoreShortened { .. } => has_backup,
        Item::CopyFolders { .. } | Item::Extract => has_backup && is_upgraded,
        disaster if disaster.is_disaster() => is_upgraded,
        _ => true,
    };
    let items = Vec::from_iter(earlier.iter().chain([step]).map(|step| &step.item));
    // A step that forms a combination all by itself would wait for ever.
    let waits_for_ever = known::in_moment(shape, shape.begins_on_release, &[&step.item]).next().is_some();
    let is_known = waits_for_ever || known::in_run(shape, &items).next().is_some();
    makes_sense && (wishes.has_known_failures || !is_known)
}

/// The random choices for one shape.
struct Dice {
    rng: StdRng,
    shape: Shape,
}

impl Dice {
    fn step(&mut self, kinds: &[&Kind], calm_ms: u64, earlier: &[Step]) -> Option<Step> {
        let kind = *kinds.choose_weighted(&mut self.rng, |kind| kind.weight).ok()?;
        let item = (kind.draw)(self);
        let for_ms = self.rng.random_range(kind.seconds.start() * 1_000..=kind.seconds.end() * 1_000);
        let earliest_ms = if item.may_fail_calls() { calm_ms } else { 0 };
        let mut at_ms = self.rng.random_range(earliest_ms..=kind.latest_ms);
        if kind.list == List::Faults && self.chance(AMBUSH_CHANCE) {
            at_ms = earlier.choose(&mut self.rng)?.at_ms + self.rng.random_range(0..COMMAND_MS);
        }
        (at_ms >= earliest_ms).then_some(Step { at_ms, for_ms, item })
    }

    /// Draws a step that often begins within a fault. No fault that is drawn earlier can aim at it.
    fn added_step(&mut self, kind: &Kind, calm_ms: u64, earlier: &[Step]) -> Option<Step> {
        let mut step = self.step(&[kind], calm_ms, earlier)?;
        let faults = Vec::from_iter(earlier.iter().filter(|step| step.item.may_fail_calls()));
        if self.chance(WITHIN_FAULT_CHANCE)
            && let Ok(fault) = faults.choose_weighted(&mut self.rng, |fault| fault.item.hindered_per_group())
        {
            step.at_ms = fault.at_ms + self.rng.random_range(0..=fault.for_ms);
        }
        (step.at_ms <= kind.latest_ms).then_some(step)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    /// Returns a number that picks evenly from a list of up to six nodes.
    fn number(&mut self) -> usize {
        self.rng.random_range(0..60)
    }

    fn group(&mut self) -> String {
        self.name(self.shape.groups())
    }

    fn service(&mut self) -> &'static Service {
        self.pick(&Vec::from_iter(Service::all(self.shape.reads_clicks)))
    }

    fn one_victim(&mut self) -> Victims {
        if self.chance(0.6) { Victims::LeaderOf(self.group()) } else { Victims::Node(self.number()) }
    }

    fn victims(&mut self) -> Victims {
        match self.rng.random_range(0..20) {
            0..12 => self.one_victim(),
            12..15 => Victims::MajorityOf(self.group()),
            15..18 => Victims::AllOf(self.group()),
            18 => Victims::Zone(self.pick(&[0, 1, 2])),
            _ => Victims::Everyone,
        }
    }

    fn name(&mut self, names: &[&str]) -> String {
        self.pick(names).to_owned()
    }

    fn slow_disk(&mut self) -> Item {
        Item::SlowDisk { victims: self.victims(), delay_ms: self.pick(&[20, 200, 2_000]) }
    }

    fn wrong_clock(&mut self) -> Item {
        Item::WrongClock { victims: self.one_victim(), ahead_ms: self.pick(&[-3_600_000, -20_000, 20_000, 3_600_000]) }
    }

    fn damage(&mut self) -> Item {
        let object = self.pick(&[Object::Piece, Object::Checkpoint, Object::State, Object::Pack]);
        Item::DamageObject { object, harm: self.pick(&HARMS) }
    }

    fn damaged_restore(&mut self) -> Item {
        let object = self.pick(&[Object::Piece, Object::Piece, Object::Piece, Object::Checkpoint, Object::State]);
        let (harm, pick) = (self.pick(&HARMS), self.number());
        if object == Object::Piece && pick.is_multiple_of(2) {
            return Item::RestoreShortened { pick: pick / 2 };
        }
        Item::RestoreDamaged { object, harm, pick }
    }

    fn copied_folders(&mut self) -> Item {
        Item::CopyFolders { pick: self.number(), answer: self.pick(&[Answer::TakeOver, Answer::Without]) }
    }

    fn lost_majority(&mut self, recovery: Recovery) -> Item {
        Item::LoseMajority { surviving_zone: self.pick(&[0, 1, 2]), recovery }
    }

    fn fail_over(&mut self) -> Item {
        Item::FailOver { fate: self.pick(&[Fate::Killed, Fate::CutOff]), switches_back: self.chance(0.5) }
    }

    fn rehearsal(&mut self) -> Item {
        let commands = REHEARSAL_COMMANDS.iter().filter(|_| self.chance(0.4));
        Item::Rehearse { commands: commands.map(|command| (*command).to_owned()).collect() }
    }

    /// Draws a value that leaves room for the applications' messages.
    fn setting(&mut self) -> Item {
        let (key, unit) = self.pick(&[("message_max_bytes", 65_536), ("delay_max_ms", 86_400_000)]);
        Item::SetSetting { key: key.to_owned(), value: (unit * self.pick(&[1_u64, 2, 3])).to_string() }
    }

    fn reset(&mut self) -> Item {
        let service = self.service();
        Item::ResetOffsets { service: service.name.to_owned(), topic: self.name(service.topics) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const ALL: Wishes = Wishes { has_known_failures: true, has_release: true, sites: Share::Some, planted_bug: None };

    /// A failed seed could not be repeated if its schedule changed, or did not survive its file.
    #[test]
    fn a_seed_fixes_its_schedule() {
        let drawn = schedule(7, &ALL);
        assert_eq!(drawn, schedule(7, &ALL));
        assert_ne!(drawn.steps, schedule(8, &ALL).steps);
        assert_eq!(serde_json::from_str::<Schedule>(&drawn.to_text().unwrap()).unwrap(), drawn);
    }

    /// A kind that never fits would test nothing.
    #[test]
    fn a_hundred_seeds_draw_every_kind() {
        let steps = (0..100).flat_map(|seed| schedule(seed, &ALL).steps);
        let mut dice = Dice { rng: StdRng::seed_from_u64(0), shape: schedule(0, &ALL).shape };
        let kinds = KINDS.iter().chain(&ADDED_KINDS).chain(DISASTERS.iter().flatten());
        let kinds = kinds.chain(&SITE_KINDS).chain([&FAIL_OVER]);
        // One kind can draw several items.
        let draws = kinds.flat_map(|kind| std::iter::repeat_n(kind.draw, 100));
        let names = BTreeSet::from_iter(draws.map(|draw| draw(&mut dice).name()));
        assert_eq!(BTreeSet::from_iter(steps.map(|step| step.item.name())), names);
    }

    #[test]
    fn only_the_option_draws_known_failures() {
        let count = |wishes: &Wishes| {
            let has_one = |drawn: &Schedule| {
                let items = Vec::from_iter(drawn.steps.iter().map(|step| &step.item));
                known::in_run(&drawn.shape, &items).next().is_some()
            };
            (0..100).filter(|seed| has_one(&schedule(*seed, wishes))).count()
        };
        assert_eq!(count(&Wishes { has_known_failures: false, ..ALL }), 0);
        assert!(count(&ALL) > 10);
    }
}

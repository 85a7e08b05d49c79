//! The operator's orders on nodes and Raft groups, each as the manual describes it.

use std::time::Duration;

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::PATIENCE;
use ledgermq_tests::history::monotonic_ns;
use ledgermq_tests::site::Service;
use rustix::process::Signal;

use crate::finding::{Effect, Rule};
use crate::item::WayBack;
use crate::model::{ABSENT, Fact};
use crate::operator::{list, text};
use crate::scene::{LAST_MEMBER, Scene, must_ask, persist, zone_of};
use crate::servers::{Program, Unit};
use crate::sites::SiteName;
use crate::workload::GROUPS;

/// The values of [`Fact::Node`]. A removed node is [`ABSENT`] too.
pub(crate) const MEMBER: &str = "a member";
pub(crate) const REMOVED: &str = "removed";

/// The values of [`Fact::Group`].
pub(crate) const SERVING: &str = "serving";
pub(crate) const RETIRING: &str = "draining or retired";

/// Maximum wait for an order that faults can hold up.
pub(super) const ORDER_PATIENCE: Duration = Duration::from_secs(180);

/// Pause between two servers of an upgrade. Another step's fault may keep a server down, so the
/// upgrade does not wait for its start.
const UPGRADE_PAUSE: Duration = Duration::from_secs(1);

/// The line of a config by which a node joins without an operator.
pub(crate) const JOIN_LINE: &str = "join = 'add'";

/// Starts a node on the next unused machine, and returns that machine.
pub(crate) fn start_empty_node(scene: &Scene, program: Program, lines: &str) -> Result<u8> {
    let mut roster = scene.roster.lock();
    ensure!(roster.machine_count < LAST_MEMBER, "the schedule adds more nodes than the site has machines");
    roster.machine_count += 1;
    let machine = roster.machine_count;
    scene.configure(machine, lines)?;
    scene.servers.enable((machine, Service::Node), program);
    Ok(machine)
}

pub(super) fn add_node(scene: &Scene) -> Result<Effect> {
    let machine = start_empty_node(scene, Program::UnderTest, "")?;
    let effect = join(scene, machine, "add");
    scene.model.lock().order(Fact::Node(machine), MEMBER, true);
    scene.roster.lock().members.push(machine);
    Ok(effect)
}

/// Repeats `join` until the machine is a member. It must succeed once the faults have ended.
pub(super) fn join(scene: &Scene, machine: u8, how: &str) -> Effect {
    let joined = persist(ORDER_PATIENCE, || scene.must_order(&format!("join {how} -c {}", scene.site.config(machine))));
    let Err(error) = joined else { return Effect::Done };
    scene.find(Rule::Health, format!("machine {machine} cannot join: {error:#}"));
    Effect::Failed
}

/// Runs `order` on one of the members that no other order uses and that are `eligible`.
pub(super) fn on_member(
    scene: &Scene,
    pick: usize,
    is_eligible: impl Fn(u8) -> bool,
    order: impl FnOnce(u8) -> Result<Effect>,
) -> Result<Effect> {
    let machine = {
        let mut roster = scene.roster.lock();
        let free =
            Vec::from_iter(roster.members.iter().copied().filter(|it| !roster.busy.contains(it) && is_eligible(*it)));
        let Some(&machine) = free.get(pick % free.len().max(1)) else { return Ok(Effect::Skipped) };
        roster.busy.insert(machine);
        machine
    };
    let effect = order(machine);
    scene.roster.lock().busy.remove(&machine);
    effect
}

pub(super) fn remove_node(scene: &Scene, pick: usize) -> Result<Effect> {
    // A node can go only if its zone has another.
    let members = scene.roster.lock().members.clone();
    let place = |machine: u8| (SiteName::of(machine), zone_of(machine));
    let has_neighbour = |machine: u8| members.iter().any(|other| *other != machine && place(*other) == place(machine));
    on_member(scene, pick, has_neighbour, |machine| {
        // The manual asks for this. A fault could otherwise restart the node with `JOIN_LINE`.
        scene.configure(machine, "")?;
        let reply = scene.order(&format!("node remove mq-{machine} --no-wait"))?;
        scene.model.lock().order(Fact::Node(machine), REMOVED, reply.is_success());
        if !reply.is_success() {
            // The removal may still happen, so no later order may count on this node.
            scene.model.lock().order(Fact::Node(machine), ABSENT, false);
            scene.roster.lock().members.retain(|member| *member != machine);
            return Ok(Effect::Failed);
        }
        scene.model.lock().order(Fact::Node(machine), ABSENT, false);
        if let Err(error) = persist(ORDER_PATIENCE, || check_is_empty(scene, machine)) {
            scene.find(Rule::Health, format!("the removal of machine {machine} does not end: {error:#}"));
            return Ok(Effect::Failed);
        }
        scene.servers.take_down((machine, Service::Node), Signal::TERM)?;
        let mut roster = scene.roster.lock();
        roster.members.retain(|member| *member != machine);
        roster.removed.push(machine);
        Ok(Effect::Done)
    })
}

fn check_is_empty(scene: &Scene, machine: u8) -> Result<()> {
    check_state(scene, machine, |state| state.is_none_or(|state| state == REMOVED))
}

/// Checks a node's state in `node list`. A node that is not listed has none.
fn check_state(scene: &Scene, machine: u8, is_wanted: fn(Option<&str>) -> bool) -> Result<()> {
    let nodes = must_ask(&scene.site, "node list")?;
    let node = list(&nodes).iter().find(|node| node["name"] == format!("mq-{machine}"));
    ensure!(is_wanted(node.map(|node| text(&node["state"])).as_deref()), "`node list` shows {node:?}");
    Ok(())
}

/// The model keeps the removal, so the judge finds a node that has become a member again.
pub(super) fn boot_removed_node(scene: &Scene, pause: Duration) -> Result<Effect> {
    let Some(machine) = scene.roster.lock().removed.pop() else { return Ok(Effect::Skipped) };
    scene.servers.await_down((machine, Service::Node))?;
    std::thread::sleep(pause);
    boot(scene, machine, "")?;
    Ok(Effect::Done)
}

/// Starts a removed node. Its config gets these `lines`, and loses any earlier [`JOIN_LINE`].
fn boot(scene: &Scene, machine: u8, lines: &str) -> Result<()> {
    scene.configure(machine, lines)?;
    scene.servers.release((machine, Service::Node))
}

pub(super) fn return_removed_node(scene: &Scene, way: WayBack) -> Result<Effect> {
    let Some(machine) = scene.roster.lock().removed.pop() else { return Ok(Effect::Skipped) };
    scene.servers.await_down((machine, Service::Node))?;
    let returned = take_back(scene, machine, way);
    scene.model.lock().order(Fact::Node(machine), MEMBER, returned.is_ok());
    if let Err(error) = returned {
        scene.find(Rule::Health, format!("the removed machine {machine} does not return by {way:?}: {error:#}"));
        return Ok(Effect::Failed);
    }
    scene.roster.lock().members.push(machine);
    Ok(Effect::Done)
}

fn take_back(scene: &Scene, machine: u8, way: WayBack) -> Result<()> {
    let await_state = |is_wanted| persist(ORDER_PATIENCE, || check_state(scene, machine, is_wanted));
    // The key takes a removal back only after the node has left the list.
    await_state(|state| state.is_none())?;
    match way {
        WayBack::JoinKey => boot(scene, machine, JOIN_LINE)?,
        WayBack::Keep => {
            boot(scene, machine, "")?;
            await_state(|state| state == Some(REMOVED))?;
            persist(ORDER_PATIENCE, || scene.must_order(&format!("node keep mq-{machine}")))?;
        }
    }
    await_state(|state| state.is_some_and(|state| state != REMOVED))
}

pub(super) fn replace_node(scene: &Scene, pick: usize) -> Result<Effect> {
    // A node without replicas has nothing to replace.
    let groups = scene.ask("group list")?.json();
    let roles: &[&str] = if scene.shape.has_sites { &["voters", "learners"] } else { &["voters"] };
    let holders = Vec::from_iter(list(&groups).iter().flat_map(|it| roles.iter().flat_map(|role| list(&it[*role]))));
    let has_replica = |machine| holders.iter().any(|name| **name == format!("mq-{machine}"));
    on_member(scene, pick, has_replica, |machine| {
        let node = (machine, Service::Node);
        scene.servers.take_down(node, Signal::KILL)?;
        scene.servers.await_down(node)?;
        std::fs::remove_dir_all(scene.site.path(machine, "data"))?;
        // A node that has joined by this key would otherwise try to join as a further node.
        scene.configure(machine, "")?;
        scene.servers.release(node)?;
        Ok(join(scene, machine, "replace"))
    })
}

pub(super) fn restart(scene: &Scene, pick: usize) -> Result<Effect> {
    on_member(scene, pick, |_| true, |machine| restart_server(scene, (machine, Service::Node), Signal::TERM))
}

pub(super) fn switch_program(scene: &Scene, pick: usize) -> Result<Effect> {
    if !scene.roster.lock().has_way_back {
        return Ok(Effect::Skipped);
    }
    on_member(
        scene,
        pick,
        |_| true,
        |machine| {
            let node = (machine, Service::Node);
            let other = match scene.servers.program(node)? {
                Program::UnderTest => Program::LastRelease,
                Program::LastRelease => Program::UnderTest,
            };
            scene.servers.install(node, other)?;
            restart_server(scene, node, Signal::TERM)
        },
    )
}

/// Restarts a server, and waits as the manual does before the next one.
fn restart_server(scene: &Scene, unit: Unit, with: Signal) -> Result<Effect> {
    scene.servers.take_down(unit, with)?;
    scene.servers.await_down(unit)?;
    scene.servers.release(unit)?;
    // Another step may keep the cluster from being whole for a while.
    scene.ask("health --all-members --wait 15s")?;
    Ok(Effect::Done)
}

pub(super) fn finish_upgrade(scene: &Scene) -> Result<Effect> {
    scene.roster.lock().has_way_back = false;
    for unit in scene.servers.units() {
        if scene.servers.program(unit)? == Program::LastRelease {
            scene.servers.install(unit, Program::UnderTest)?;
            // SIGINT spares the wait for the clients' routes, which would fill the whole run.
            scene.servers.take_down(unit, Signal::INT)?;
            scene.servers.await_down(unit)?;
            scene.servers.release(unit)?;
            std::thread::sleep(UPGRADE_PAUSE);
        }
    }
    if let Err(error) = persist(2 * PATIENCE, || scene.must_order("upgrade finish")) {
        scene.find(Rule::Health, format!("the upgrade cannot be finished: {error:#}"));
        return Ok(Effect::Failed);
    }
    scene.model.lock().counts_since.get_or_insert(monotonic_ns());
    Ok(Effect::Done)
}

pub(super) fn add_group(scene: &Scene) -> Result<Effect> {
    let group = {
        let mut roster = scene.roster.lock();
        let Some(group) = GROUPS.get(roster.group_count) else { return Ok(Effect::Skipped) };
        roster.group_count += 1;
        (*group).to_owned()
    };
    let reply = scene.order(&format!("group add {group}"))?;
    scene.model.lock().order(Fact::Group(group), SERVING, reply.is_success());
    Ok(reply.effect())
}

pub(super) fn retire_group(scene: &Scene, group: &str) -> Result<Effect> {
    let reply = scene.order(&format!("group retire {group} --drain --no-wait"))?;
    if !reply.is_refusal() {
        scene.model.lock().order(Fact::Group(group.to_owned()), RETIRING, reply.is_success());
    }
    Ok(reply.effect())
}

//! One random history: operators, producers and faults act for a while, and then the cluster is
//! left alone.

use std::collections::BTreeMap;

use ledgermq_protocol::topic::TopicConfig;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::checker::{Command, Counts, Violation};
use super::raft_group::State;
use super::world::{NAMES, OFFERED_QUEUES, World};
use crate::entry::Value;
use crate::item::Item;
use crate::order::Order;
use crate::rows::Rows;
use crate::version::{Basis, Planned};

const TICK_MS: u64 = 100;
const STORMY_TICKS: u64 = 400;

/// Number of ticks between two passes of a leader.
const PASS_TICKS: u64 = 10;

/// Number of ticks after which a tool repeats its command at another node.
const REPEAT_TICKS: u64 = 45;

const TOPICS: [&str; 2] = ["T", "U"];
const SETTING: &str = "k";

/// Runs the history of one seed.
pub(super) fn run(seed: u64, prints: bool) -> Result<Counts, Violation> {
    let mut world = World::new(seed, prints);
    let (has_wrong_clocks, creates_topics) = (world.random.random_bool(0.5), world.random.random_bool(0.6));
    let mut repeats = Vec::new();
    world.is_stormy = true;
    for tick in 0..STORMY_TICKS {
        match world.random.random_range(0..100) {
            0..4 => change_state(&mut world),
            4 if has_wrong_clocks => change_clock(&mut world),
            5..11 => {
                let command = plan_command(&mut world);
                repeats.extend(command.into_iter().flat_map(|it| [1, 2].map(|n| (tick + n * REPEAT_TICKS, it))));
            }
            11 => request_of_rocketmq(&mut world),
            12..50 => {
                let (group, topic) = (any_group(&mut world), TOPICS[world.random.random_range(0..TOPICS.len())]);
                world.produce(group, topic, creates_topics);
            }
            _ => {}
        }
        for (_, command) in repeats.extract_if(.., |(at, _)| *at == tick) {
            if world.checker.commands[command].answer.is_none() {
                let node = any_group(&mut world);
                world.send_command(node, command);
            }
        }
        advance(&mut world, tick);
    }

    world.is_stormy = false;
    world.groups.iter_mut().for_each(|group| group.state = State::Up);
    world.say(format_args!("the faults end"));
    for tick in STORMY_TICKS.. {
        advance(&mut world, tick);
        if world.is_quiet() && tick % PASS_TICKS == PASS_TICKS - 1 {
            break;
        }
    }
    (0..3).for_each(|_| drop(world.flush_reports()));
    let items = Vec::from_iter(TOPICS.map(|name| Item::Topic(name.to_owned())).into_iter().chain([setting()]));
    world.checker.finish(&world.groups, &items, has_wrong_clocks);
    world.checker.violation.map_or(Ok(world.checker.counts), Err)
}

fn advance(world: &mut World, tick: u64) {
    world.now_ms += TICK_MS;
    for group in (0..NAMES.len()).filter(|group| tick % PASS_TICKS == *group as u64) {
        world.pass(group);
    }
    world.tick();
    world.tick();
}

fn setting() -> Item {
    Item::Setting(SETTING.to_owned())
}

fn any_group(world: &mut World) -> usize {
    world.random.random_range(0..NAMES.len())
}

fn change_state(world: &mut World) {
    let group = any_group(world);
    let state = match world.groups[group].state {
        State::Up => *[State::Cut, State::Down, State::Leaderless, State::Frozen].choose(&mut world.random).unwrap(),
        _ => State::Up,
    };
    world.say(format_args!("{} is {state:?}", NAMES[group]));
    world.groups[group].state = state;
    world.groups[group].term += u64::from(matches!(state, State::Down | State::Leaderless));
    if state == State::Down {
        world.groups[group].lease_until_ms = 0;
    }
}

fn change_clock(world: &mut World) {
    let (group, skew_ms) =
        (any_group(world), *[-86_400_000, -9_000, 0, 9_000, 86_400_000].choose(&mut world.random).unwrap());
    world.say(format_args!("the clock of {} is off by {skew_ms} ms", NAMES[group]));
    world.groups[group].skew_ms = skew_ms;
}

/// Surveys the cluster from one node, plans a command on that, and sends it.
fn plan_command(world: &mut World) -> Option<usize> {
    let node = any_group(world);
    if !world.groups[node].serves_clients() {
        return None;
    }
    if world.reaches(node, 0) {
        world.flush_reports();
    }
    let up = Vec::from_iter((0..NAMES.len()).filter(|group| world.reaches(node, *group)));
    let indexes = up.iter().map(|group| (NAMES[*group].to_owned(), world.groups[*group].index)).collect();
    let basis = Basis { version: world.groups[node].copy.version(), indexes, time_ms: world.clock_ms(node) };
    let number = world.checker.commands.len();
    let order = draw_order(world, node, number);
    let item = order.items().remove(0);
    let old_before = world.groups.iter().map(|it| it.borders.get(&item).copied().unwrap_or(it.index + 1)).collect();
    world.say(format_args!("command {number} at {}: {order:?} on {basis:?}", NAMES[node]));
    let (planned, planned_at) =
        (Planned { id: number as u64 + 1, basis, ..Planned::default() }, world.checker.next_moment());
    world.checker.commands.push(Command { order, item, planned, planned_at, old_before, answer: None });
    world.send_command(node, number);
    Some(number)
}

fn draw_order(world: &mut World, node: usize, number: usize) -> Order {
    let topic = TOPICS[world.random.random_range(0..TOPICS.len())].to_owned();
    let values = BTreeMap::from([(SETTING.to_owned(), format!("v{number}"))]);
    let one = NAMES[any_group(world)].to_owned();
    match world.random.random_range(0..12) {
        0..3 => Order::Settings { values, keeps_pause: false },
        3 => Order::SettingsIn { group: one, values },
        4..7 => Order::DeleteTopic { topic, groups: Vec::new() },
        7 => Order::DeleteTopic { topic, groups: vec![one] },
        kind => {
            let (names_groups, queues) = (kind >= 10, world.random.random_range(1..=OFFERED_QUEUES + 2));
            let known = world.groups[node].copy.entry(&Item::Topic(topic.clone())).topics();
            let copy = |name: &str| {
                let read_queue_nums = known.get(name).map_or(0, |copy| copy.read_queue_nums).max(queues);
                (name.to_owned(), TopicConfig { read_queue_nums, ..TopicConfig::new(&topic, queues, 6) })
            };
            let groups = NAMES.into_iter().filter(|name| !names_groups || *name == one).map(copy).collect();
            Order::PutTopic { topic, groups, retention_for: None, names_groups }
        }
    }
}

/// Changes one group as `mqadmin -b` does. Its node supplies the version.
fn request_of_rocketmq(world: &mut World) {
    let number = any_group(world);
    if !world.groups[number].serves_clients() {
        return;
    }
    let topic = TOPICS[world.random.random_range(0..TOPICS.len())];
    let wanted = TopicConfig::new(topic, world.random.random_range(1..=OFFERED_QUEUES + 2), 6);
    let (item, value) = match world.random.random_range(0..3) {
        0 => (setting(), Some(Value::Setting(format!("own{}", world.now_ms)))),
        1 => (Item::Topic(topic.to_owned()), None),
        _ => (Item::Topic(topic.to_owned()), Some(Value::Topic(world.groups[number].readable(&wanted)))),
    };
    world.say(format_args!("mqadmin at {}: {item} is {value:?}", NAMES[number]));
    let planned =
        Planned { basis: Basis { time_ms: world.clock_ms(number), ..Basis::default() }, ..Planned::default() };
    world.groups[number].ask(&item, value, &planned, false);
    world.checker.note_effect(None, &item, Some(number));
}

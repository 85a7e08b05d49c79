//! Which messages of the applied state count as consumed when a disk is full.

use super::super::BrokerMachine;
use super::super::harness::*;
use crate::command::*;
use crate::retention::Backlog;
use crate::stamp::Item;
use crate::wait::Delay;

/// A log in which every send stands for one segment.
struct World {
    machine: BrokerMachine,
    log: Log,
    borders: Vec<u64>,
}

impl World {
    fn new(sends: Vec<Item>) -> World {
        let mut machine = new_machine();
        let mut world = World { log: Log::born(&mut machine), machine, borders: vec![0] };
        for send in sends {
            world.propose(send);
            world.borders.push(world.machine.tables().applied().end().0);
        }
        world
    }

    fn propose(&mut self, item: Item) {
        self.log.propose(vec![item]);
        self.log.apply_all(&mut self.machine);
    }

    fn incarnation(&self, topic: &str) -> u64 {
        self.machine.tables().topic(topic).unwrap().incarnation()
    }

    fn commit(&mut self, group: &str, topic: &str, queue: u32, offset: u64) {
        let put = PutSubscriptionGroup { group: group.into(), settings: GroupSettings::standard(), replace: true };
        self.propose(Item::Command(Command::PutSubscriptionGroup(put)));
        let incarnation = self.incarnation(topic);
        let offsets = vec![OffsetCommit { group: group.into(), topic: topic.into(), incarnation, queue, offset }];
        self.propose(Item::Command(Command::CommitOffsets(CommitOffsets { offsets })));
    }

    /// Draws the segments: `.` for a consumed one, and otherwise its number of unconsumed messages.
    fn picture(&self) -> String {
        let backlog = Backlog::of(&self.machine.tables(), &self.machine.queues());
        let draw = |(pair, is_consumed): (&[u64], bool)| {
            let count = backlog.count(&(pair[0]..pair[1]));
            assert_eq!(is_consumed, count == 0);
            if is_consumed { ".".to_owned() } else { count.to_string() }
        };
        self.borders.windows(2).zip(backlog.consumed_between(&self.borders)).map(draw).collect()
    }
}

fn two(topic: &str, queue: i32) -> Item {
    send(topic, queue, &["x", "y"], "", from_template(2))
}

#[test]
fn a_message_is_consumed_once_every_group_of_its_topic_has_passed_it() {
    let mut world = World::new(vec![two("A", 0), two("Unread", 0), two("A", 0), two("A", 1), two("A", 0)]);
    assert_eq!(world.picture(), "22222", "a topic without offsets is unconsumed");
    world.commit("fast", "A", 0, 6);
    assert_eq!(world.picture(), ".2.2.");
    world.commit("fast", "A", 1, 2);
    world.commit("slow", "A", 0, 3);
    assert_eq!(world.picture(), ".2122", "the slow group has no offset in queue 1");
    world.propose(Item::Command(Command::DeleteTopic(DeleteTopic { topic: "Unread".into() })));
    assert_eq!(world.picture(), "..122");
}

#[test]
fn a_popped_message_is_consumed_only_with_its_acknowledgement() {
    let mut world = World::new(vec![two("A", 0), two("A", 0)]);
    world.commit("billing", "A", 0, 0);
    let (group, topic, incarnation) = ("billing".to_owned(), "A".to_owned(), world.incarnation("A"));
    let queues = vec![PoppedQueue { queue: 0, again: Vec::new(), from: 0, to: 4, fresh: (0..4).collect() }];
    let pop = PopMessages { group: group.clone(), topic: topic.clone(), incarnation, queues, ..PopMessages::default() };
    world.propose(Item::Command(Command::PopMessages(PopMessages { invisible_ms: 10, ..pop })));
    assert_eq!(world.picture(), "22");
    let popped_ms = world.machine.tables().all_handed_out()[0].2.popped_ms;
    let ack = |offset| HandOut { group: group.clone(), topic: topic.clone(), incarnation, queue: 0, offset, popped_ms };
    world.propose(Item::Command(Command::AckMessages(AckMessages { acks: (0..3).map(ack).collect() })));
    assert_eq!(world.picture(), ".1");
}

/// Pending delayed and half messages are copied forward, so their segments lose nothing. A retry is
/// not copied, and its first delivery is already passed.
#[test]
fn retries_count_and_pending_messages_do_not() {
    let later = delayed("A", 0, "later", from_template(2), Delay::After(60_000));
    let mut world = World::new(vec![later, half("A", 0, "half", from_template(2), 60_000)]);
    let retries = PutTopic { topic: "%RETRY%billing".into(), settings: TopicSettings::plain(1), replace: false };
    world.propose(Item::Command(Command::PutTopic(retries)));
    world.propose(two("%RETRY%billing", 0));
    world.borders.push(world.machine.tables().applied().end().0);
    assert_eq!(world.picture(), "..2");
    world.commit("billing", "%RETRY%billing", 0, 2);
    assert_eq!(world.picture(), "...");
}

//! What a gap leaves behind in the history, in the accounts and in the report.

use bytes::BytesMut;
use ledgermq_protocol::message::record;

use super::super::super::BlindTime;
use super::workload::{Leader, put_group, raise_level};
use super::*;
use crate::stamp::{Item, SendItem};
use crate::wait::{self, Delay, Wait};

/// Returns a leader with the group `pulling`, and with the topic `Kept`, which has a history.
fn leader() -> Leader {
    let mut leader = leader_without_history();
    begin_history(&mut leader);
    leader
}

pub(super) fn leader_without_history() -> Leader {
    let mut machine = new_machine();
    let mut leader = Leader { log: Log::born(&mut machine), machine };
    raise_level(&mut leader.log, &mut leader.machine, ACCOUNT_LEVEL);
    leader.propose(put_group("pulling"));
    leader.put("Kept", 1, &[]);
    leader
}

pub(super) fn begin_history(leader: &mut Leader) {
    leader.force(HistoryStep::Begin("Kept".into()).into());
}

/// Returns the indexes of the entries that `write` appends.
pub(super) fn entries_of(leader: &mut Leader, write: impl FnOnce(&mut Leader)) -> Range<u64> {
    let first = leader.log.last_index() + 1;
    write(leader);
    first..leader.log.last_index() + 1
}

/// Writes two messages, a pack, and two more messages.
pub(super) fn around_a_pack(leader: &mut Leader) {
    leader.send("Kept", 0, 2);
    leader.pack();
    leader.send("Kept", 0, 2);
}

/// Returns the offsets of `Kept` that a reader gets from packs.
pub(super) fn read_from_packs(restored: &Restored) -> Vec<u64> {
    restored.assert_consistent("the history");
    let tables = restored.machine.tables();
    let topic = tables.topic("Kept").unwrap();
    let queue = super::super::super::HistoryQueue { history: tables.history(topic.key()).unwrap().id, queue: 0 };
    let rows = super::super::super::PackRows(restored.machine.timers.clone());
    let offsets = Vec::from_iter(topic.remote_offsets(0).filter(|offset| !topic.lost().contains(0, *offset)));
    assert!(offsets.iter().all(|offset| rows.section(queue, *offset).unwrap().is_some()));
    offsets
}

#[test]
fn a_pack_whose_step_is_lost_is_listed_with_the_later_ones() {
    let mut leader = leader();
    let checkpoint = leader.log.last_index();
    leader.send("Kept", 0, 2);
    let gap = entries_of(&mut leader, around_a_pack);
    leader.send("Kept", 0, 2);
    leader.pack();
    let backup = Backup { packs: packs_of(&leader.log), ..Backup::at(&leader.log, checkpoint) };
    let restored = backup.restore(&one_gap(gap));
    assert_eq!((read_from_packs(&restored), restored.rebuilt.lost), (Vec::from_iter(0..6), Vec::new()));
}

#[test]
fn a_last_pack_brings_back_what_no_entry_tells_of() {
    let mut leader = leader();
    let checkpoint = leader.log.last_index();
    let gap = entries_of(&mut leader, around_a_pack);
    leader.send("Other", 0, 1);
    let mut backup = Backup::at(&leader.log, checkpoint);
    leader.send("Kept", 0, 2);
    leader.pack();
    backup.packs = packs_of(&leader.log);
    let restored = backup.restore(&one_gap(gap));
    assert_eq!(read_from_packs(&restored), [0, 1]);
    assert_eq!(restored.rebuilt.tables.topic("Kept").unwrap().next_offset(0), 2, "the later pack is of the future");
}

#[test]
fn a_later_pack_counts_although_an_earlier_one_is_gone() {
    let mut leader = leader();
    let checkpoint = leader.log.last_index();
    let gap = entries_of(&mut leader, around_a_pack);
    leader.send("Kept", 0, 2);
    leader.pack();
    let restored = Backup::at(&leader.log, checkpoint).restore(&one_gap(gap));
    assert_eq!(read_from_packs(&restored), [2, 3]);
    assert_eq!(restored.rebuilt.lost, [LostMessages { topic: "Kept".into(), queue: 0, offsets: 0..2 }]);
}

#[test]
fn a_last_pack_counts_although_an_earlier_one_is_gone() {
    let mut leader = leader();
    let checkpoint = leader.log.last_index();
    let gap = entries_of(&mut leader, |leader| {
        around_a_pack(leader);
        leader.pack();
    });
    leader.send("Other", 0, 1);
    let backup = Backup { packs: packs_of(&leader.log).split_off(1), ..Backup::at(&leader.log, checkpoint) };
    let restored = backup.restore(&one_gap(gap));
    assert_eq!(read_from_packs(&restored), [2, 3]);
    assert_eq!(restored.rebuilt.lost, [LostMessages { topic: "Kept".into(), queue: 0, offsets: 0..2 }]);
}

#[test]
fn a_gap_after_the_checkpoint_names_its_time_and_the_quiet_topics() {
    let mut leader = leader();
    leader.send("Quiet", 0, 1);
    let (checkpoint, from_ms) = (leader.log.last_index(), leader.machine.tables().last_store_ms());
    let gap = one_gap(entries_of(&mut leader, |leader| leader.send("Quiet", 0, 3)));
    leader.send("Kept", 0, 1);
    let to_ms = Some(leader.machine.tables().last_store_ms());
    leader.send("Kept", 0, 1);
    let Rebuilt { blind_times, quiet_topics, .. } = Backup::at(&leader.log, checkpoint).restore(&gap).rebuilt;
    assert_eq!(blind_times, [BlindTime { from_ms, to_ms }]);
    assert!(quiet_topics.contains(&"Quiet".into()) && !quiet_topics.contains(&"Kept".into()), "{quiet_topics:?}");

    let covered = Backup::at(&leader.log, leader.log.last_index()).restore(&gap).rebuilt;
    assert_eq!((covered.blind_times, covered.quiet_topics), (Vec::new(), Vec::new()));
}

/// Sends a message of `Kept` back for a later retry.
fn send_back(leader: &mut Leader) {
    let (topic, mut properties) = (names::retry_topic("pulling"), "RETRY_TOPIC\u{1}Kept\u{2}".to_owned());
    wait::make_wait(&mut properties, &topic, 0).unwrap();
    let mut bytes = BytesMut::new();
    record::encode(&message(names::TIMER_TOPIC, wait::TIMER_QUEUE as i32, b"x", &properties), &mut bytes).unwrap();
    let wait = Wait::Time(Delay::After(60_000));
    leader.propose(Item::Send(SendItem::waiting(topic.as_str().into(), 0, bytes, from_template(1), wait)));
}

#[test]
fn a_lost_retry_counts_as_a_loss_and_no_longer_as_a_retry() {
    let mut leader = leader();
    leader.send("Kept", 0, 3);
    send_back(&mut leader);
    let gap = entries_of(&mut leader, send_back);
    leader.consume("Kept", 0);
    let mut machine = Backup::at(&leader.log, leader.log.last_index()).restore(&one_gap(gap)).machine;
    let counts = |machine: &BrokerMachine| {
        let statements = machine.tables().statements(&"pulling".into(), 0);
        let account = statements.into_iter().map(|it| it.account).find(|it| it.topic == "Kept").unwrap();
        let lost = account.deleted.get(&Cause::BackupGap).copied().unwrap_or(0);
        [account.passed, account.waiting, lost, account.unnoted, account.delayed_retries]
    };
    assert_eq!(counts(&machine), [2, 0, 1, 1, 1]);

    let reset = Command::ResetOffsets(commit(&machine, "pulling", "Kept", 0, 0));
    leader.log.append(FrameKind::Command, 0, reset.encode());
    leader.log.apply_all(&mut machine);
    assert_eq!(counts(&machine), [0, 3, 0, 0, 1], "each message is in one column");
}

//! Packs that reach beyond the intact log.

use ledgermq_protocol::retention::{FOREVER_MS, topic_retention_ms};

use super::aftermath::{around_a_pack, begin_history, entries_of, leader_without_history, read_from_packs};
use super::workload::Leader;
use super::*;
use crate::apply::PackLimit;

fn leader_with_history() -> Leader {
    let mut leader = leader_without_history();
    begin_history(&mut leader);
    leader
}

#[test]
fn packs_outlive_a_lost_end_of_any_length() {
    let (log, original) = workload();
    let last = log.last_index();
    for checkpoint in [2, last / 2] {
        let backup = Backup { packs: packs_of(&log), ..Backup::at(&log, checkpoint) };
        for first in checkpoint + 1..=last {
            check(&log, &original, &backup, &one_gap(first..last + 1));
        }
    }
}

#[test]
fn a_history_that_begins_in_the_lost_end_fills_an_earlier_gap() {
    let mut leader = leader_without_history();
    let checkpoint = leader.log.last_index();
    let gap = entries_of(&mut leader, |leader| leader.send("Kept", 0, 2));
    leader.send("Kept", 0, 1);
    let end = entries_of(&mut leader, |leader| {
        begin_history(leader);
        leader.pack();
    });
    let restored = Backup { packs: packs_of(&leader.log), ..Backup::at(&leader.log, checkpoint) }.restore(&[gap, end]);
    assert_eq!((read_from_packs(&restored), &restored.rebuilt.lost), (vec![0, 1], &Vec::new()));
    let topic = restored.rebuilt.tables.topic("Kept").unwrap();
    assert_eq!(topic_retention_ms(&topic.settings().attributes), Some(FOREVER_MS));
}

#[test]
fn a_lost_end_of_one_message_is_not_taken_for_the_start_of_a_link() {
    let mut leader = leader_with_history();
    let checkpoint = leader.log.last_index();
    let end = entries_of(&mut leader, |leader| {
        leader.send("Kept", 0, 1);
        leader.pack();
    });
    let backup = Backup { packs: packs_of(&leader.log), ..Backup::at(&leader.log, checkpoint) };
    assert_eq!(read_from_packs(&backup.restore(&one_gap(end))), [0]);
}

#[test]
fn a_lost_end_without_a_pack_adds_no_gap() {
    let mut leader = leader_with_history();
    let checkpoint = leader.log.last_index();
    around_a_pack(&mut leader);
    let end = entries_of(&mut leader, |leader| leader.send("Kept", 0, 1));
    let backup = Backup { packs: packs_of(&leader.log), ..Backup::at(&leader.log, checkpoint) };
    let Restored { machine, rebuilt, .. } = backup.restore(&one_gap(end.clone()));
    assert_eq!((machine.applied().at.index + 1, rebuilt.blind_times), (end.start, Vec::new()));
}

#[test]
fn a_damaged_id_of_a_history_does_not_lengthen_the_log() {
    let mut leader = leader_with_history();
    let checkpoint = leader.log.last_index();
    let end = entries_of(&mut leader, around_a_pack);
    let mut backup = Backup { packs: packs_of(&leader.log), ..Backup::at(&leader.log, checkpoint) };
    backup.packs[0].topics[0].history = 1 << 16;
    assert!(backup.restore(&one_gap(end)).machine.applied().at.index <= leader.log.last_index());
}

/// Three packs have the store times 10 to 19, 20 to 29, and 30 to 39.
#[test]
fn no_message_from_after_the_wanted_time_comes_back() {
    let mut leader = leader_with_history();
    let checkpoint = leader.log.last_index();
    let end = entries_of(&mut leader, |leader| (0..3).for_each(|_| around_a_pack(leader)));
    let mut backup = Backup { packs: packs_of(&leader.log), until_ms: 25, ..Backup::at(&leader.log, checkpoint) };
    for (found, first_ms) in backup.packs.iter_mut().zip([10, 20, 30]) {
        (found.pack.first_ms, found.pack.last_ms) = (first_ms, first_ms + 9);
    }
    let restored = backup.restore(&one_gap(end));
    assert_eq!(read_from_packs(&restored), [0, 1]);
    assert_eq!(restored.rebuilt.tables.topic("Kept").unwrap().next_offset(0), 2);
    let [dead] = &restored.dead_packs()[..] else { panic!("{:?}", restored.dead_packs()) };
    assert_eq!((&dead.id, dead.limit.unwrap().last_ms), (&backup.packs[1].pack.id, 25));
    assert_eq!((restored.extractions(), restored.rebuilt.packed_until_ms), (vec![("Kept", 0, 2..6)], 25));
}

/// The first pack of a new history goes back behind the packs that were uploaded before it.
#[test]
fn a_pack_from_after_the_wanted_time_hides_no_later_upload() {
    let mut leader = leader_with_history();
    let checkpoint = leader.log.last_index();
    let end = entries_of(&mut leader, around_a_pack);
    let mut backup = Backup { packs: packs_of(&leader.log), until_ms: 25, ..Backup::at(&leader.log, checkpoint) };
    let mut too_late = backup.packs[0].clone();
    (too_late.pack.id.number, too_late.pack.first_ms, too_late.pack.last_ms) = (0, 30, 39);
    backup.packs.push(too_late);
    assert_eq!(read_from_packs(&backup.restore(&one_gap(end))), [0, 1]);
}

#[test]
fn only_a_topic_that_lacks_packed_messages_is_named_for_an_extraction() {
    let mut leader = leader_with_history();
    let checkpoint = leader.log.last_index();
    let end = entries_of(&mut leader, around_a_pack);
    let mut backup = Backup { packs: packs_of(&leader.log), ..Backup::at(&leader.log, checkpoint) };
    let mut orphan = backup.packs[0].clone();
    orphan.pack.id.term += 1;
    let stranger = PackedTopic { topic: "Stranger".into(), history: end.end, ..orphan.topics[0].clone() };
    backup.packs[0].first_positions.insert(stranger.history, orphan.pack.last_pos);
    backup.packs[0].topics.push(stranger);
    backup.packs.push(orphan);
    let restored = backup.restore(&one_gap(end));
    assert_eq!((read_from_packs(&restored), restored.dead_packs()), (vec![0, 1], Vec::new()));
    assert_eq!(restored.extractions(), [("Stranger", 0, 0..2)]);
    assert_eq!(restored.kept_packs().len(), 1, "the pack must outlive the topic that has listed it");
}

#[test]
fn the_intact_blocks_of_damaged_packs_stay_for_one_extraction() {
    let mut leader = leader_with_history();
    let checkpoint = leader.log.last_index();
    let end = entries_of(&mut leader, |leader| (0..2).for_each(|_| around_a_pack(leader)));
    let mut backup = Backup { packs: packs_of(&leader.log), ..Backup::at(&leader.log, checkpoint) };
    backup.packs.iter_mut().for_each(|found| found.is_damaged = true);
    let restored = backup.restore(&one_gap(end));
    assert_eq!((restored.dead_packs().len(), restored.extractions()), (2, vec![("Kept", 0, 0..6)]));
    assert_eq!(restored.kept_packs().len(), 2);
    assert_eq!(restored.rebuilt.tables.level(), ACCOUNT_LEVEL);
}

#[test]
fn a_pack_across_the_wanted_entry_stays_for_an_extraction_of_a_gap() {
    let mut leader = leader_with_history();
    let checkpoint = leader.log.last_index();
    let gap = entries_of(&mut leader, |leader| leader.send("Kept", 0, 2));
    leader.send("Kept", 0, 1);
    let mut backup = Backup::at(&leader.log, checkpoint);
    around_a_pack(&mut leader);
    backup.packs = packs_of(&leader.log);
    assert_eq!(backup.restore(&[]).dead_packs(), [], "without a gap, the log has all wanted messages");

    let restored = backup.restore(&one_gap(gap));
    assert_eq!(restored.rebuilt.tables.topic("Kept").unwrap().next_offset(0), 3);
    let limit = PackLimit { last_pos: restored.machine.applied().at.end().0 - 1, ..PackLimit::NONE };
    assert_eq!(Vec::from_iter(restored.dead_packs().iter().map(|dead| dead.limit)), [Some(limit)]);
    assert_eq!(restored.extractions(), [("Kept", 0, 0..2)]);
}

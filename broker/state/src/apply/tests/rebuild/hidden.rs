//! Topics and histories that a gap hides.

use ledgermq_protocol::retention::{FOREVER_MS, RETENTION_MS, topic_retention_ms};

use super::aftermath::{around_a_pack, begin_history, entries_of, leader_without_history, read_from_packs};
use super::workload::{Leader, raise_level};
use super::*;
use crate::command::ACCOUNT_LEVEL;
use crate::stamp::Item;

/// Appends entries to the log.
type Entries = fn(&mut Leader);

const WEEK: [(&str, &str); 1] = [(RETENTION_MS, "604800000")];

fn delete(leader: &mut Leader) {
    leader.propose(Item::Command(Command::DeleteTopic(DeleteTopic { topic: "Kept".into() })));
}

fn leader_without_topic() -> Leader {
    let mut leader = leader_without_history();
    delete(&mut leader);
    leader
}

/// Creates the topic `Kept`, and packs its first four messages.
fn create_and_pack(leader: &mut Leader) {
    leader.put("Kept", 1, &WEEK);
    leader.send("Kept", 0, 4);
    begin_history(leader);
    leader.pack();
}

/// Restores the log without the entries of `hidden`, which lie between the checkpoint and `later`.
fn restore_without(mut leader: Leader, hidden: Entries, later: Entries) -> Restored {
    let checkpoint = leader.log.last_index();
    let gap = entries_of(&mut leader, hidden);
    later(&mut leader);
    Backup { packs: packs_of(&leader.log), ..Backup::at(&leader.log, checkpoint) }.restore(&one_gap(gap))
}

fn send_to_another_topic(leader: &mut Leader) {
    leader.send("Other", 0, 1);
}

fn retention_ms(restored: &Restored) -> Option<u64> {
    topic_retention_ms(&restored.rebuilt.tables.topic("Kept").unwrap().settings().attributes)
}

#[test]
fn a_pack_brings_back_a_topic_that_was_created_in_the_gap() {
    let cases: [(&str, Entries); 6] = [
        ("no entry names the topic", send_to_another_topic),
        ("the log ends with a new term", |leader| leader.log.lead(&mut leader.machine)),
        ("a message follows", |leader| leader.send("Kept", 0, 1)),
        ("a commit follows", |leader| leader.consume("Kept", 0)),
        ("a change of settings follows", |leader| leader.put("Kept", 2, &WEEK)),
        ("a change of settings and a message follow", |leader| {
            leader.put("Kept", 2, &WEEK);
            leader.send("Kept", 0, 1);
        }),
    ];
    for (case, later) in cases {
        let restored = restore_without(leader_without_topic(), create_and_pack, later);
        assert_eq!(read_from_packs(&restored), [0, 1, 2, 3], "{case}");
        assert_eq!(restored.rebuilt.lost, [], "{case}");
        assert!(restored.rebuilt.guessed_topics.contains(&"Kept".into()), "{case}");
    }
}

#[test]
fn a_later_pack_continues_the_hidden_history() {
    let restored = restore_without(leader_without_topic(), create_and_pack, around_a_pack);
    assert_eq!(read_from_packs(&restored), [0, 1, 2, 3]);
    let (_, history) = restored.rebuilt.tables.histories().remove(0);
    assert_eq!(history.packed(0), 6);
}

/// The retention from before the gap would soon delete what the restore has brought back.
#[test]
fn a_history_whose_retention_is_lost_is_kept_forever() {
    let mut leader = leader_without_history();
    leader.put("Kept", 1, &[(RETENTION_MS, "60000")]);
    let restored = restore_without(leader, create_and_pack, send_to_another_topic);
    assert_eq!(retention_ms(&restored), Some(FOREVER_MS));
    assert_eq!(restored.rebuilt.guessed_topics, ["Kept"]);
}

#[test]
fn a_known_history_keeps_its_retention() {
    let mut leader = leader_without_topic();
    create_and_pack(&mut leader);
    let restored = restore_without(leader, around_a_pack, send_to_another_topic);
    assert_eq!((retention_ms(&restored), restored.rebuilt.guessed_topics), (Some(604_800_000), Vec::new()));
}

#[test]
fn a_history_that_begins_after_the_gap_brings_its_topic_back() {
    let hidden = |leader: &mut Leader| {
        leader.put("Kept", 1, &WEEK);
        leader.send("Kept", 0, 4);
    };
    let later = |leader: &mut Leader| {
        begin_history(leader);
        leader.pack();
    };
    let restored = restore_without(leader_without_topic(), hidden, later);
    assert_eq!((read_from_packs(&restored), retention_ms(&restored)), (vec![0, 1, 2, 3], Some(FOREVER_MS)));
}

#[test]
fn a_history_that_ends_after_the_gap_still_fills_it() {
    let later = |leader: &mut Leader| leader.force(HistoryStep::End("Kept".into()).into());
    assert_eq!(read_from_packs(&restore_without(leader_without_topic(), create_and_pack, later)), [0, 1, 2, 3]);
}

/// Only the entries after the second gap show that the first one has deleted the packed topic.
#[test]
fn a_pack_of_a_deleted_topic_hides_no_message_of_its_successor() {
    let mut leader = leader_without_topic();
    let checkpoint = leader.log.last_index();
    let first_gap = entries_of(&mut leader, |leader| {
        create_and_pack(leader);
        delete(leader);
    });
    send_to_another_topic(&mut leader);
    let second_gap = entries_of(&mut leader, |leader| leader.put("Kept", 1, &[]));
    leader.send("Kept", 0, 2);
    let backup = Backup { packs: packs_of(&leader.log), ..Backup::at(&leader.log, checkpoint) };
    let topic = backup.restore(&[first_gap, second_gap]).rebuilt.tables.topic("Kept").unwrap();
    assert_eq!((topic.min_offset(0), topic.local_offsets(0)), (0, 0..2));
}

/// Release 0.3.0 knows no pause of deletion by size.
#[test]
fn a_gap_without_a_lost_message_raises_the_format_level() {
    let mut machine = new_machine();
    let leader = Leader { log: Log::born(&mut machine), machine };
    let hidden = |leader: &mut Leader| {
        raise_level(&mut leader.log, &mut leader.machine, HISTORY_LEVEL);
        create_and_pack(leader);
    };
    assert_eq!(restore_without(leader, hidden, send_to_another_topic).rebuilt.tables.level(), ACCOUNT_LEVEL);
}

#[test]
fn an_older_topic_keeps_its_messages_wherever_the_checkpoint_lies() {
    let mut leader = leader_without_history();
    let first_checkpoint = leader.log.last_index();
    let incarnation = leader.machine.tables().topic("Kept").unwrap().incarnation();
    leader.send("Kept", 0, 2);
    let gap_end = entries_of(&mut leader, create_and_pack).end;
    send_to_another_topic(&mut leader);
    for gap_start in [first_checkpoint + 1, first_checkpoint + 2] {
        for checkpoint in first_checkpoint..gap_end {
            let backup = Backup { packs: packs_of(&leader.log), ..Backup::at(&leader.log, checkpoint) };
            let restored = backup.restore(&one_gap(gap_start..gap_end));
            let context = format!("checkpoint {checkpoint}, gap from {gap_start}");
            assert_eq!(read_from_packs(&restored), Vec::from_iter(0..6), "{context}");
            assert_eq!(restored.rebuilt.tables.topic("Kept").unwrap().incarnation(), incarnation, "{context}");
        }
    }
}

/// The old topic's messages would otherwise hide the new ones at the same offsets.
#[test]
fn a_pack_shows_that_the_gap_has_replaced_its_topic() {
    for had_history in [false, true] {
        let mut leader = leader_without_history();
        leader.send("Kept", 0, 6);
        if had_history {
            begin_history(&mut leader);
            leader.pack();
        }
        let hidden = |leader: &mut Leader| {
            delete(leader);
            create_and_pack(leader);
        };
        let restored = restore_without(leader, hidden, send_to_another_topic);
        assert_eq!(read_from_packs(&restored), [0, 1, 2, 3]);
        assert_eq!(restored.rebuilt.tables.topic("Kept").unwrap().next_offset(0), 4);
    }
}

#[test]
fn a_history_that_the_gap_has_ended_gives_way_to_the_next() {
    let mut leader = leader_without_history();
    begin_history(&mut leader);
    leader.send("Kept", 0, 2);
    let hidden = |leader: &mut Leader| {
        leader.force(HistoryStep::End("Kept".into()).into());
        create_and_pack(leader);
    };
    assert_eq!(read_from_packs(&restore_without(leader, hidden, send_to_another_topic)), Vec::from_iter(0..6));
}

/// The gap may hide a deletion of the log's messages, or their pack is lost. In doubt they stay.
#[test]
fn a_pack_that_skips_messages_of_the_log_stays_for_an_extraction() {
    let mut leader = leader_without_history();
    leader.send("Kept", 0, 2);
    let hidden = |leader: &mut Leader| {
        let incarnation = leader.machine.tables().topic("Kept").unwrap().incarnation();
        let trim = TrimQueues { topic: "Kept".into(), incarnation, first_offsets: vec![1] };
        leader.propose(Item::Command(Command::TrimQueues(trim)));
        create_and_pack(leader);
    };
    let restored = restore_without(leader, hidden, |leader| leader.send("Kept", 0, 1));
    let rebuilt = &restored.rebuilt;
    assert_eq!(rebuilt.tables.topic("Kept").unwrap().local_offsets(0), 0..7);
    assert_eq!(rebuilt.lost, [LostMessages { topic: "Kept".into(), queue: 0, offsets: 2..6 }]);
    assert_eq!((restored.dead_packs().len(), restored.kept_packs().len()), (1, 1));
    assert_eq!(restored.extractions(), [("Kept", 0, 2..6)]);
}

#[test]
fn a_topic_that_is_deleted_after_the_gap_stays_deleted() {
    let restored = restore_without(leader_without_topic(), create_and_pack, delete);
    assert!(restored.rebuilt.tables.topic("Kept").is_none());
}

#[test]
fn a_new_topic_gets_no_pack_of_its_deleted_namesake() {
    let create_and_delete = |leader: &mut Leader| {
        create_and_pack(leader);
        delete(leader);
    };
    let cases: [(&str, Entries, Entries); 3] = [
        ("a later entry deletes the namesake", create_and_pack, |leader| {
            delete(leader);
            leader.put("Kept", 1, &[]);
        }),
        ("the offsets go back", create_and_delete, |leader| leader.send("Kept", 0, 1)),
        ("a commit names the new topic", create_and_delete, |leader| {
            leader.put("Kept", 1, &[]);
            leader.consume("Kept", 0);
        }),
    ];
    for (case, hidden, later) in cases {
        let tables = restore_without(leader_without_topic(), hidden, later).rebuilt.tables;
        let topic = tables.topic("Kept").unwrap();
        assert!(topic.next_offset(0) <= 1 && tables.history(topic.key()).is_none(), "{case}");
    }
}

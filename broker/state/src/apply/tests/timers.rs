//! Delayed messages: storing, delivery, recall, copying to the log's end, and the entries that
//! apply must reject.

use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::{ApplyError, FrameKind, StateMachine};
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::names;

use crate::apply::BrokerMachine;
use crate::apply::harness::*;
use crate::command::{Command, DeleteTopic, MoveTimers, PutTopic, TimerRef, TopicSettings, TruncatePrefix};
use crate::delay::moves::{EarlierMessages, WaitingMessages};
use crate::stamp::{Answer, AutoCreate, Item, Purpose, SendReceipt};
use crate::store::{Family, Kv, RocksBudget, RocksKv, SimKv, WriteBatch};
use crate::tables::TimerPlace;
use crate::wait::Delay;

fn sent(answer: &Answer) -> &SendReceipt {
    match answer {
        Answer::Sent(sent) => sent,
        other => panic!("{other:?}"),
    }
}

fn code(answer: &Answer) -> i32 {
    match answer {
        Answer::Refused(refusal) => refusal.code,
        Answer::Sent(_) | Answer::Done { .. } => 0,
    }
}

/// Returns a leader at time 1000 ms with three delayed messages for topic A, due at 1500, 2000 and
/// 4000 ms.
fn three() -> (BrokerMachine, Log) {
    let mut machine = new_machine();
    let mut log = Log::born(&mut machine);
    let answers = log.propose(vec![
        delayed("A", 1, "later", from_template(2), Delay::After(1_000)),
        delayed("A", 0, "soon", AutoCreate::No, Delay::After(500)),
        delayed("A", 1, "last", AutoCreate::No, Delay::At(4_000)),
    ]);
    assert_eq!(
        answers.iter().map(|answer| sent(answer).queue_offset).collect::<Vec<_>>(),
        [0, 1, 2],
        "offsets in the timer topic"
    );
    assert_eq!(
        answers.iter().map(|answer| sent(answer).queue_id).collect::<Vec<_>>(),
        [1, 0, 1],
        "queues of the target topic"
    );
    assert_eq!(
        answers.iter().map(|answer| sent(answer).due_ms).collect::<Vec<_>>(),
        [Some(2_000), Some(1_500), Some(4_000)]
    );
    log.apply_all(&mut machine);
    (machine, log)
}

/// A delayed message is in no consumable queue until it is due. It is then delivered once, with its
/// body and properties.
#[test]
fn a_delayed_message_waits_and_is_delivered_once() {
    let (mut machine, mut log) = three();
    let topic = machine.tables().topic("A").unwrap();
    assert_eq!((topic.next_offset(0), topic.next_offset(1)), (0, 0));
    let hidden = machine.tables().topic(names::TIMER_TOPIC).unwrap();
    assert!(!hidden.settings().readable() && hidden.next_offset(0) == 3);
    let all = waiting(&machine);
    assert_eq!(all.iter().map(|(timer, _)| timer.due_ms).collect::<Vec<_>>(), [1_500, 2_000, 4_000]);
    assert_eq!(machine.tables().waiting().timers, 3);
    let waits = log.record_at(all[0].1.pos);
    assert_eq!(properties::get(waits.properties(), name::TIMER_OUT_MS), Some("0000000001500"));

    // The leader rejects the delivery of a message that is not due yet by the leader's own clock.
    log.now_ms = 1_499;
    let early = log.moving(&machine, Purpose::Deliver, &all);
    assert_ne!(code(&log.propose(vec![early])[0]), 0);
    log.now_ms = 2_000;
    let two_leaders = [log.moving(&machine, Purpose::Deliver, &all), log.moving(&machine, Purpose::Deliver, &all)];
    let answers = log.propose(two_leaders.into());
    assert_eq!((code(&answers[0]), code(&answers[1]) == 0), (0, false), "the second finds nothing left to take");
    log.apply_all(&mut machine);
    let topic = machine.tables().topic("A").unwrap();
    assert_eq!((topic.next_offset(0), topic.next_offset(1)), (1, 1));
    let unit = machine.queues().read(&topic, 0, 0, 1).unwrap()[0];
    let record = log.record_at(unit.physical_offset);
    assert_eq!((record.topic(), record.body(), record.queue_id()), ("A", &b"soon"[..], 0));
    assert_eq!((record.store_timestamp_ms(), record.queue_offset()), (2_000, 0));
    assert_eq!(properties::get(record.properties(), name::UNIQ_KEY), Some("u-soon"));
    assert_eq!(waiting(&machine).len(), 1);
    assert_eq!(machine.tables().waiting().timers, 1);
    assert_eq!(find_all(&machine, topic.key(), "u-soon"), [unit.physical_offset]);
}

/// If a recall and the delivery of a delayed message compete, only the first succeeds. A recall
/// fails only once the delivery is in the log, and a recalled message is never delivered.
#[test]
fn a_recall_and_the_due_time_do_not_both_get_it() {
    let (mut machine, mut log) = three();
    let all = waiting(&machine);
    log.now_ms = 5_000;
    let answers = log.propose(vec![
        log.moving(&machine, Purpose::Recall, &all[..1]),
        log.moving(&machine, Purpose::Deliver, &all),
        log.moving(&machine, Purpose::Recall, &all[1..2]),
    ]);
    assert_eq!(answers.iter().map(code).collect::<Vec<_>>(), [0, 0, 604]);
    log.apply_all(&mut machine);
    let topic = machine.tables().topic("A").unwrap();
    assert_eq!((topic.next_offset(0), topic.next_offset(1), waiting(&machine).len()), (0, 2, 0));
    let late = log.moving(&machine, Purpose::Recall, &all[2..]);
    assert_eq!(code(&log.propose(vec![late])[0]), 604, "what is applied meanwhile is remembered for a while");
}

/// A new leader can deliver a delayed message whose delivery the old leader proposed but never
/// committed. It rejects proposals that were prepared from the state before its term.
#[test]
fn claims_end_with_their_leadership() {
    let (mut machine, mut log) = three();
    let all = waiting(&machine);
    log.now_ms = 5_000;
    let old_view = log.moving(&machine, Purpose::Deliver, &all);
    let committed = log.last_index();
    let lost = log.moving(&machine, Purpose::Recall, &all[..1]);
    assert_eq!(code(&log.propose(vec![lost])[0]), 0);
    log.frames.retain(|frame| frame.at.index <= committed);
    log.lead(&mut machine);
    assert_ne!(code(&log.propose(vec![old_view])[0]), 0, "it was looked up before this leadership");
    let again = log.moving(&machine, Purpose::Deliver, &all);
    assert_eq!(code(&log.propose(vec![again])[0]), 0, "the lost recall has taken nothing");
    log.apply_all(&mut machine);
    assert_eq!(waiting(&machine), []);
}

/// A delayed message whose topic was deleted is dropped. It must not reach another topic or block
/// the timer.
#[test]
fn a_message_without_its_topic_is_dropped() {
    let (mut machine, mut log) = three();
    let all = waiting(&machine);
    log.now_ms = 5_000;
    let delete = Item::Command(Command::DeleteTopic(DeleteTopic { topic: "A".into() }));
    let answers = log.propose(vec![delete, log.moving(&machine, Purpose::Deliver, &all)]);
    assert_eq!(answers.iter().map(code).collect::<Vec<_>>(), [0, 0]);
    let frame = log.frames.last().unwrap();
    assert_eq!((frame.kind, frame.records), (FrameKind::Transition, 0));
    log.apply_all(&mut machine);
    assert_eq!((waiting(&machine), machine.tables().waiting().timers), (vec![], 0));
}

/// Advances the clock and delivers all pending messages.
fn deliver_all(machine: &mut BrokerMachine, log: &mut Log) {
    log.now_ms = 5_000;
    let all = waiting(machine);
    let item = log.moving(machine, Purpose::Deliver, &all);
    assert_eq!(code(&log.propose(vec![item])[0]), 0);
    log.apply_all(machine);
}

/// If a delayed message's target queue no longer exists, the message goes to an existing queue, and
/// its record names that queue.
#[test]
fn a_queue_that_is_gone_is_replaced() {
    let (mut machine, mut log) = three();
    log.propose(vec![Item::Command(Command::DeleteTopic(DeleteTopic { topic: "A".into() }))]);
    log.propose(vec![send("A", 0, &["x"], "", from_template(1))]);
    log.apply_all(&mut machine);
    deliver_all(&mut machine, &mut log);
    let topic = machine.tables().topic("A").unwrap();
    assert_eq!(topic.next_offset(0), 4);
    for unit in machine.queues().read(&topic, 0, 0, 9).unwrap() {
        assert_eq!(log.record_at(unit.physical_offset).queue_id(), 0);
    }
}

/// If the topic has shrunk, a delayed message for a queue that is no longer readable goes to a
/// readable one. Otherwise no consumer would get it.
#[test]
fn a_queue_that_nobody_reads_is_replaced() {
    let (mut machine, mut log) = three();
    let smaller = PutTopic { topic: "A".into(), settings: TopicSettings::plain(1), replace: true };
    log.propose(vec![Item::Command(Command::PutTopic(smaller))]);
    log.apply_all(&mut machine);
    deliver_all(&mut machine, &mut log);
    let topic = machine.tables().topic("A").unwrap();
    assert_eq!((topic.next_offset(0), topic.next_offset(1)), (3, 0));
}

/// Retention deletes the part of the log that holds a pending delayed message only after the
/// message was copied to the log's end. The copy keeps its content and id.
#[test]
fn the_log_keeps_its_begin_until_what_waits_is_carried() {
    let (mut machine, mut log) = three();
    log.propose(vec![send("A", 0, &["x"], "", AutoCreate::No)]);
    log.apply_all(&mut machine);
    let at = log.frames.last().unwrap().at;
    let give_up = Command::TruncatePrefix(TruncatePrefix { index: at.index, pos: at.pos.0 }).encode();
    log.append(FrameKind::Command, 0, give_up.clone());
    log.apply_all(&mut machine);
    assert_eq!(machine.tables().kept().pos, 0, "it would lose three messages");

    let before = waiting(&machine);
    let carry = log.moving(&machine, Purpose::Carry, &before);
    assert_eq!(code(&log.propose(vec![carry])[0]), 0);
    // Apply the retention command in the same batch of entries that copies the delayed messages to
    // the log's end.
    log.append(FrameKind::Command, 0, give_up);
    log.apply_all(&mut machine);
    assert_eq!(machine.tables().kept().pos, at.pos.0);
    let after = waiting(&machine);
    let names = |all: &[(TimerRef, TimerPlace)]| all.iter().map(|(timer, _)| *timer).collect::<Vec<_>>();
    assert_eq!(names(&after), names(&before));
    assert!(after.iter().all(|(_, place)| place.pos > at.pos.0));
    for ((timer, old), (_, new)) in before.iter().zip(&after) {
        let (old, new) = (log.record_at(old.pos), log.record_at(new.pos));
        assert_eq!((old.body(), old.properties()), (new.body(), new.properties()), "{timer:?}");
        assert!(new.physical_offset() > old.physical_offset());
    }
    let hidden = machine.tables().topic(names::TIMER_TOPIC).unwrap();
    assert_eq!((hidden.min_offset(0), hidden.next_offset(0)), (3, 6));
    log.now_ms = 5_000;
    let item = log.moving(&machine, Purpose::Deliver, &after);
    assert_eq!(code(&log.propose(vec![item])[0]), 0);
    log.apply_all(&mut machine);
    assert_eq!(waiting(&machine), []);
}

/// A restarted replica and one that applies frame by frame must store the same rows for delayed
/// messages. The state digest must cover those rows.
#[test]
fn rows_survive_crashes_and_are_part_of_the_state() {
    let fs = SimFs::new();
    let sim_kv = SimKv::new(7);
    let kv: Arc<dyn Kv> = Arc::new(sim_kv.clone());
    let mut machine = open(&fs, &kv);
    let mut log = Log::born(&mut machine);
    for n in 0..40u64 {
        log.now_ms += 10;
        log.propose(vec![delayed("A", 0, &format!("{n}"), from_template(1), Delay::After(50 + n % 7 * 30))]);
        log.apply_all(&mut machine);
        let due: Vec<_> = waiting(&machine).into_iter().filter(|(timer, _)| timer.due_ms <= log.now_ms).collect();
        if !due.is_empty() {
            let item = log.moving(&machine, if n % 5 == 0 { Purpose::Carry } else { Purpose::Deliver }, &due);
            assert_eq!(code(&log.propose(vec![item])[0]), 0);
        }
        if n % 9 == 0 {
            machine.flush().unwrap();
        }
        if n % 13 == 12 {
            sim_kv.crash();
            machine = open(&fs, &kv);
        }
        log.apply_all(&mut machine);
    }
    let mut one_by_one = new_machine();
    log.apply(&mut one_by_one, log.last_index(), 1);
    assert!(machine.tables().waiting().timers > 3);
    assert_eq!(waiting(&machine), waiting(&one_by_one));
    let digest = machine.digest().unwrap();
    assert_eq!(digest, one_by_one.digest().unwrap());
    let mut batch = WriteBatch::default();
    batch.delete(Family::TimerPlaces, &waiting(&machine)[0].1.pos.to_be_bytes());
    kv.write(&batch).unwrap();
    assert_ne!(machine.digest().unwrap(), digest);
}

/// Apply must reject an entry that delivers, drops or copies a delayed message which is not
/// pending. Otherwise the replica would deliver it twice or diverge from the others.
#[test]
fn what_does_not_wait_cannot_be_moved() {
    let (machine, mut log) = three();
    let stranger = TimerRef { due_ms: 1, first_pos: 1 };
    let known = waiting(&machine)[0].0;
    let drop = |dropped| Command::MoveTimers(MoveTimers { dropped, ..MoveTimers::default() }).encode();
    let carry = |carried| Command::MoveTimers(MoveTimers { carried, ..MoveTimers::default() }).encode();
    let mut refused = |kind, records, payload| {
        let (mut machine, _) = three();
        log.append(kind, records, payload);
        let frame = log.frames.pop().unwrap();
        assert!(matches!(machine.apply(&frame), Err(ApplyError::Malformed { .. })), "{kind:?}");
    };
    refused(FrameKind::Command, 0, drop(vec![stranger]));
    refused(FrameKind::Transition, 0, transition(&carry(vec![known]), &[]));
    refused(FrameKind::Transition, 0, transition(&drop(vec![known, stranger]), &[]));
}

/// Startup does not read the stored rows of delayed messages, so their corruption shows only when a
/// message is due. The next start must know of the damage, or the replica would fail at the same
/// entry after every restart.
#[test]
fn damage_among_what_waits_is_known_to_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let open_kv = || RocksKv::open(dir.path(), &RocksBudget::default()).map(|kv| Arc::new(kv) as Arc<dyn Kv>);
    let fs = SimFs::new();
    let mut machine = open(&fs, &open_kv().unwrap());
    let mut log = Log::born(&mut machine);
    log.propose(vec![delayed("A", 0, "x", from_template(1), Delay::After(500))]);
    log.apply_all(&mut machine);
    machine.flush().unwrap();
    log.now_ms = 2_000;
    let due = log.moving(&machine, Purpose::Deliver, &waiting(&machine));
    assert_eq!(code(&log.propose(vec![due])[0]), 0);
    drop(machine);

    let mut damaged = 0;
    for entry in std::fs::read_dir(dir.path()).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = std::fs::read(&path).unwrap();
        // Find the SST file of the timers by the name of its column family, which follows the rows
        // in the file.
        if path.extension().is_some_and(|end| end == "sst") && bytes.windows(6).any(|part| part == b"timers") {
            bytes[0] ^= 1;
            std::fs::write(&path, bytes).unwrap();
            damaged += 1;
        }
    }
    assert_eq!(damaged, 1);
    let mut machine = open(&fs, &open_kv().unwrap());
    let error = machine.apply(log.frames.last().unwrap()).unwrap_err();
    assert!(matches!(error, ApplyError::Store { .. }), "{error}");
    drop(machine);
    let error = open_kv().err().unwrap();
    assert!(error.is_damage(), "{error}");
}

/// A recreated topic gets only its own delayed messages, even if retention has copied older ones to
/// positions after its creation.
#[test]
fn a_delayed_message_dies_with_the_topic_that_it_was_sent_to() {
    let finder = |machine: &BrokerMachine, log: &Log| WaitingMessages {
        rows: machine.timers(),
        log: log.view(),
        tables: machine.tables(),
        store_host: ([127, 0, 0, 1], 2).into(),
    };
    for carries in [false, true] {
        let (mut machine, mut log) = three();
        log.propose(vec![
            Item::Command(Command::DeleteTopic(DeleteTopic { topic: "A".into() })),
            delayed("A", 0, "new", from_template(2), Delay::After(100)),
            delayed("A", 0, "newer", AutoCreate::No, Delay::After(700)),
        ]);
        log.apply_all(&mut machine);
        if carries {
            let before = finder(&machine, &log).before(log.last_index(), u64::MAX).unwrap();
            let EarlierMessages::Messages(item) = before else { panic!("{before:?}") };
            log.propose(vec![Item::Timers(item)]);
            log.apply_all(&mut machine);
        }
        log.now_ms = 5_000;
        let due = finder(&machine, &log).due(TimerRef::default(), log.now_ms).unwrap();
        log.propose(vec![Item::Timers(due.item.unwrap())]);
        log.apply_all(&mut machine);
        let topic = machine.tables().topic("A").unwrap();
        let units = machine.queues().read(&topic, 0, 0, 9).unwrap();
        let bodies: Vec<_> = units.iter().map(|unit| log.record_at(unit.physical_offset).body().to_vec()).collect();
        assert_eq!(bodies, [&b"new"[..], b"newer"]);
        assert_eq!((topic.messages(), waiting(&machine).len()), (2, 0));
    }
}

//! Topics with deduplication: duplicates of uncommitted and applied messages, expiry of ids, and
//! restarts.

use std::sync::Arc;

use bytes::BytesMut;
use ledgermq_dledger::StateMachine;
use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_protocol::message::record;

use super::super::BrokerMachine;
use super::super::harness::*;
use crate::command::*;
use crate::stamp::{Answer, AutoCreate, BrokerStamper, Item, SendItem, SendReceipt};
use crate::store::{Family, Kv, SimKv};

fn sent(answer: &Answer) -> &SendReceipt {
    match answer {
        Answer::Sent(sent) => sent,
        other => panic!("{other:?}"),
    }
}

/// Returns the code and remark of a refusal.
fn refusal(answer: &Answer) -> (i32, &str) {
    match answer {
        Answer::Refused(refusal) => (refusal.code, &refusal.remark),
        other => panic!("{other:?}"),
    }
}

/// Builds a send with one message per key. The body equals the key, unless the key is written as
/// `key/body`.
fn named(topic: &str, queue: i32, keys: &[&str]) -> Item {
    let mut records = BytesMut::new();
    for key in keys {
        let (key, body) = key.split_once('/').unwrap_or((key, key));
        let properties = format!("UNIQ_KEY\u{1}{key}\u{2}");
        record::encode(&message(topic, queue.max(0), body.as_bytes(), &properties), &mut records).unwrap();
    }
    Item::Send(SendItem::new(topic.into(), queue, records, AutoCreate::No))
}

fn put(topic: &str, attributes: &[(&str, &str)]) -> Item {
    let attributes = attributes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let settings = TopicSettings { attributes, ..TopicSettings::plain(2) };
    Item::Command(Command::PutTopic(PutTopic { topic: topic.into(), settings, replace: true }))
}

const ON: (&str, &str) = (DEDUP, "true");
const SECOND: (&str, &str) = (DEDUP_WINDOW_MS, "1000");

/// Returns a leader at time 1000 whose topic `once` has a dedup window of one second.
fn leader() -> (BrokerMachine, Log) {
    let mut machine = new_machine();
    let mut log = Log::born(&mut machine);
    log.propose(vec![put("once", &[ON, SECOND])]);
    log.apply_all(&mut machine);
    (machine, log)
}

fn stored(machine: &BrokerMachine) -> u64 {
    machine.tables().topic("once").unwrap().messages()
}

/// A repeated send, to any queue, must get the response of the first copy. This holds within one
/// frame, before and after the first copy is applied, and under a new leader.
#[test]
fn a_second_copy_gets_the_answer_of_the_first() {
    let (mut machine, mut log) = leader();
    let answers = log.propose(vec![named("once", 1, &["a"]), named("once", 0, &["b"]), named("once", 0, &["a"])]);
    let first = sent(&answers[0]).clone();
    assert_eq!((first.queue_id, first.queue_offset), (1, 0));
    assert_eq!(log.record_at(first.physical_offset).body(), b"a");
    assert_eq!(sent(&answers[2]), &first, "the frame was still open");
    assert_eq!(sent(&log.propose(vec![named("once", -1, &["a"])])[0]), &first, "not applied yet");
    log.apply_all(&mut machine);
    let last = log.last_index();
    let same = |answer: &Answer| SendReceipt { index: first.index, ..sent(answer).clone() } == first;
    assert!(same(&log.propose(vec![named("once", 0, &["a"])])[0]));
    log.lead(&mut machine);
    assert!(same(&log.propose(vec![named("once", 0, &["a"])])[0]), "another leader");
    assert_eq!((log.last_index(), stored(&machine)), (last + 1, 2), "the no-op is all that was appended");
    // The same key with a changed body is a different message.
    assert_eq!(sent(&log.propose(vec![named("once", 0, &["a/other"])])[0]).queue_offset, 1);
}

/// A message that an earlier leader proposed but never committed must not count as stored: the
/// retry must store it.
#[test]
fn a_copy_that_was_lost_is_stored_again() {
    let (mut machine, mut log) = leader();
    let committed = log.last_index();
    log.propose(vec![named("once", 0, &["a"])]);
    log.frames.retain(|frame| frame.at.index <= committed);
    log.lead(&mut machine);
    log.propose(vec![named("once", 0, &["a"])]);
    log.apply_all(&mut machine);
    assert_eq!(stored(&machine), 1);
}

/// A batch of messages is deduplicated as a whole. A send that cannot be deduplicated reliably is
/// refused, with the reason.
#[test]
fn batches_are_whole_and_the_rest_is_refused() {
    let (mut machine, mut log) = leader();
    let first = sent(&log.propose(vec![named("once", 0, &["a", "b", "c"])])[0]).clone();
    let again = log.propose(vec![named("once", 1, &["a", "b", "c"])]);
    assert_eq!(sent(&again[0]), &first);
    assert_eq!(first.more_physical_offsets.len(), 2);
    log.apply_all(&mut machine);
    let last = log.last_index();
    let unnamed = match named("once", 0, &["made here"]) {
        Item::Send(send) => Item::Send(send.unnamed()),
        other => other,
    };
    let later = delayed("once", 0, "later", AutoCreate::No, crate::wait::Delay::After(5));
    for (item, word) in [
        (named("once", 0, &["c", "d"]), "1 of the 2 messages of the batch are stored already"),
        (named("once", 0, &["d", "d"]), "two messages of the batch have the same"),
        (send("once", 0, &["x"], "", AutoCreate::No), "a message of the batch has none"),
        (unnamed, "this message has none"),
        (later, "accepts no delayed or transactional messages"),
    ] {
        let answers = log.propose(vec![item]);
        let (code, remark) = refusal(&answers[0]);
        assert!(code == 13 && remark.contains(word), "{code} {remark}");
    }
    for (item, word) in [
        (put("%RETRY%g", &[ON]), "%RETRY%g cannot store each message once"),
        (put("x", &[(DEDUP, "yes")]), "allowed values are true and false"),
        (put("x", &[ON, SECOND, (DEDUP_WINDOW_BYTES, "1")]), "allowed values are 65536 to"),
    ] {
        let answers = log.propose(vec![item]);
        let (code, remark) = refusal(&answers[0]);
        assert!(code == 29 && remark.contains(word), "{code} {remark}");
    }
    assert_eq!(log.last_index(), last);
}

/// The dedup window is bounded by time and by bytes, and all replicas forget the same ids at the
/// same log position.
#[test]
fn messages_are_forgotten_by_store_time_and_bytes() {
    let (mut machine, mut log) = leader();
    let window = |machine: &BrokerMachine| machine.tables().topic("once").unwrap().dedup().unwrap().clone();
    log.propose(vec![named("once", 0, &["a"])]);
    log.now_ms = 1_999;
    log.propose(vec![named("once", 0, &["a"]), named("once", 0, &["b"])]);
    log.apply_all(&mut machine);
    assert_eq!((stored(&machine), window(&machine).len()), (2, 2));
    log.now_ms = 2_000;
    log.propose(vec![named("once", 0, &["a"])]);
    log.apply_all(&mut machine);
    assert_eq!((stored(&machine), window(&machine).len()), (3, 2), "the first one's time is over");
    assert_eq!(window(&machine).oldest_ms(), Some(1_999));

    log.propose(vec![put("once", &[ON, (DEDUP_WINDOW_BYTES, "65536")])]);
    let keys: Vec<String> = (0..600).map(|n| format!("k{n}")).collect();
    for keys in keys.chunks(50) {
        log.propose(vec![named("once", 0, &keys.iter().map(String::as_str).collect::<Vec<_>>())]);
    }
    log.apply_all(&mut machine);
    assert_eq!((window(&machine).len(), window(&machine).forgotten_early()), (512, 90));
    log.propose(vec![named("once", 0, &["k88"]), named("once", 0, &["k87"])]);
    log.apply_all(&mut machine);
    assert_eq!(stored(&machine), 3 + 600 + 1, "k88 was the oldest that is known");
}

/// A restart must restore the dedup windows, except those of topics that were deleted or had dedup
/// turned off.
#[test]
fn a_start_knows_what_was_stored() {
    let (mut leader, mut log) = leader();
    let (fs, kv) = (SimFs::new(), Arc::new(SimKv::new(1)));
    let kv: Arc<dyn Kv> = kv;
    let mut machine = open(&fs, &kv);
    log.now_ms = 1_500;
    log.propose(vec![named("once", 0, &["a", "b"]), put("gone", &[ON]), named("gone", 0, &["a"])]);
    log.propose(vec![put("plain", &[ON]), named("plain", 0, &["a"]), put("plain", &[])]);
    log.now_ms = 2_600;
    log.propose(vec![named("once", 1, &["c"])]);
    log.propose(vec![Item::Command(Command::DeleteTopic(DeleteTopic { topic: "gone".into() }))]);
    log.apply(&mut machine, log.last_index(), 2);
    machine.flush().unwrap();
    let digest = machine.digest().unwrap();
    drop(machine);
    let mut rows = 0;
    kv.scan(Family::Dedup, b"", &mut |_, _| {
        rows += 1;
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    assert_eq!(rows, 1, "only the remembered message has a row");
    let mut machine = open(&fs, &kv);
    assert_eq!(machine.digest().unwrap(), digest);
    log.apply_all(&mut leader);
    assert_eq!(leader.digest().unwrap(), digest);
    log.stamper = BrokerStamper::new(machine.tables(), genesis(), PAYLOAD_MAX);
    log.lead(&mut machine);
    log.propose(vec![named("once", 0, &["c"])]);
    log.apply_all(&mut machine);
    assert_eq!(stored(&machine), 3);
}

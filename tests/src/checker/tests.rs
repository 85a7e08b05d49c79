//! Tests of the checker. Each hand-made bad history (record of client calls) must be reported as
//! the right anomaly, and no randomly damaged history may pass.

use proptest::prelude::*;

use super::*;
use crate::history::{Deletion, Reach};

const TOPIC: &str = "t";

/// A builder for histories (records of client calls). Time advances by one per event.
#[derive(Default)]
struct HistoryBuilder {
    t: u64,
    op: u64,
    history: History,
}

impl HistoryBuilder {
    fn put(&mut self, event: impl FnOnce(u64) -> Event) {
        self.t += 1;
        self.history.events.push(event(self.t));
    }

    fn invoke(&mut self, process: &str, id: &str) -> u64 {
        self.invoke_with_attempts(process, id, 1)
    }

    fn invoke_with_attempts(&mut self, process: &str, id: &str, attempts: u32) -> u64 {
        self.op += 1;
        let (op, process, id) = (self.op, process.to_owned(), id.to_owned());
        let hash = format!("h-{id}");
        self.put(|t| Event::Invoke { t, process, op, id, topic: TOPIC.into(), hash, attempts });
        op
    }

    fn ok(&mut self, process: &str, op: u64, queue: i32, offset: u64) {
        let process = process.to_owned();
        self.put(|t| Event::Ok { t, process, op, queue, offset });
    }

    fn send(&mut self, process: &str, id: &str, queue: i32, offset: u64) {
        let op = self.invoke(process, id);
        self.ok(process, op, queue, offset);
    }

    fn info(&mut self, process: &str, op: u64) {
        let process = process.to_owned();
        self.put(|t| Event::Info { t, process, op, error: "timeout".into() });
    }

    fn fail(&mut self, process: &str, op: u64) {
        let process = process.to_owned();
        self.put(|t| Event::Fail { t, process, op, error: "refused".into() });
    }

    fn stored(&mut self, queue: i32, offset: u64, id: &str) {
        self.stored_by("reader", queue, offset, id, &format!("h-{id}"));
    }

    fn stored_by(&mut self, process: &str, queue: i32, offset: u64, id: &str, hash: &str) {
        let (process, id, hash) = (process.to_owned(), id.to_owned(), hash.to_owned());
        self.put(|t| Event::Final { t, process, topic: TOPIC.into(), queue, offset, id, hash });
    }

    fn deliver(&mut self, process: &str, queue: i32, offset: u64, id: &str) {
        let (process, id, hash) = (process.to_owned(), id.to_owned(), format!("h-{id}"));
        self.put(|t| Event::Deliver {
            t,
            process,
            group: "g".into(),
            topic: TOPIC.into(),
            queue,
            offset,
            id,
            hash,
            tag: None,
            keys: None,
            user: None,
            ordered: true,
        });
    }

    fn observe(&mut self, what: &str, value: u64) {
        let what = what.to_owned();
        self.put(|t| Event::Observe { t, process: "o".into(), what, value });
    }
}

/// Builds a correct record of client calls: two acknowledged messages, both stored and delivered.
fn good() -> HistoryBuilder {
    let mut book = HistoryBuilder::default();
    book.send("p", "a", 0, 0);
    book.send("p", "b", 0, 1);
    book.stored(0, 0, "a");
    book.stored(0, 1, "b");
    book.deliver("c", 0, 0, "a");
    book.deliver("c", 0, 1, "b");
    book
}

fn strict() -> Expect {
    Expect { complete_groups: vec![("g".into(), TOPIC.into())], redelivery_only_in_faults: true, first_offset: 0 }
}

#[track_caller]
fn flags(book: &HistoryBuilder, expected: &[Anomaly]) {
    let report = check(&book.history, &strict());
    let found: Vec<Anomaly> = report.anomalies.keys().copied().collect();
    let mut expected = expected.to_vec();
    expected.sort_unstable();
    assert_eq!(found, expected, "{report}");
}

#[test]
fn a_good_history_passes() {
    let mut book = good();
    flags(&book, &[]);
    // Neither of these is an anomaly: a send with unknown outcome may or may not be stored, and a
    // refused send may be retried under the same id.
    let op = book.invoke("q", "c");
    book.info("q", op);
    let op = book.invoke("q", "d");
    book.info("q", op);
    let op = book.invoke("q", "e");
    book.fail("q", op);
    book.send("q", "e", 0, 3);
    book.invoke("q", "f");
    book.stored(0, 2, "d");
    book.stored(0, 3, "e");
    book.deliver("c", 0, 2, "d");
    book.deliver("c", 0, 3, "e");
    book.observe("term", 3);
    book.observe("term", 3);
    flags(&book, &[]);
    let report = check(&book.history, &strict());
    assert_eq!((report.sends, report.acked, report.unknown, report.stored), (7, 3, 3, 4));
}

#[test]
fn an_acknowledged_message_that_is_gone_is_lost() {
    let mut book = good();
    book.send("p", "c", 0, 2);
    flags(&book, &[Anomaly::Lost]);
}

#[test]
fn a_whole_queue_that_is_gone_is_lost() {
    let mut book = good();
    book.send("p", "c", 7, 0);
    book.send("p", "d", 7, 1);
    flags(&book, &[Anomaly::Lost]);
    assert_eq!(check(&book.history, &strict()).count(Anomaly::Lost), 2);
}

#[test]
fn an_acknowledged_message_in_the_middle_that_is_gone_is_lost_and_a_gap() {
    let mut book = HistoryBuilder::default();
    book.send("p", "a", 0, 0);
    book.send("p", "b", 0, 1);
    book.send("p", "c", 0, 2);
    for (offset, id) in [(0, "a"), (2, "c")] {
        book.stored(0, offset, id);
        book.deliver("c", 0, offset, id);
    }
    flags(&book, &[Anomaly::Lost, Anomaly::Gap]);
}

#[test]
fn a_message_at_another_place_than_its_acknowledgement_names_is_lost_there() {
    let mut book = HistoryBuilder::default();
    book.send("p", "a", 0, 5);
    book.stored(0, 0, "a");
    book.deliver("c", 0, 0, "a");
    flags(&book, &[Anomaly::Lost]);
}

#[test]
fn a_place_taken_by_another_message_is_divergent_and_lost() {
    let mut book = HistoryBuilder::default();
    let op = book.invoke("q", "b");
    book.info("q", op);
    book.send("p", "a", 0, 0);
    book.stored(0, 0, "b");
    book.deliver("c", 0, 0, "b");
    flags(&book, &[Anomaly::Lost, Anomaly::Divergent]);
}

#[test]
fn two_acknowledgements_of_one_place_are_divergent() {
    let mut book = good();
    let x = book.invoke("x", "x");
    let y = book.invoke("y", "y");
    book.ok("x", x, 0, 2);
    book.ok("y", y, 0, 2);
    book.stored(0, 2, "x");
    book.deliver("c", 0, 2, "x");
    flags(&book, &[Anomaly::Lost, Anomaly::Divergent]);
}

#[test]
fn replicas_with_different_content_are_divergent() {
    let mut book = HistoryBuilder::default();
    for id in ["a", "b"] {
        let op = book.invoke(id, id);
        book.info(id, op);
    }
    book.stored_by("replica 1", 0, 0, "a", "h-a");
    book.stored_by("replica 2", 0, 0, "b", "h-b");
    book.deliver("c", 0, 0, "a");
    flags(&book, &[Anomaly::Divergent]);
}

#[test]
fn a_delivery_that_later_readings_contradict_is_divergent() {
    let mut book = HistoryBuilder::default();
    for id in ["a", "b"] {
        let op = book.invoke(id, id);
        book.info(id, op);
    }
    book.deliver("c", 0, 0, "a");
    book.stored(0, 0, "b");
    flags(&book, &[Anomaly::Divergent]);
}

#[test]
fn a_message_that_nobody_sent_is_a_phantom() {
    let mut book = good();
    book.stored(0, 2, "ghost");
    book.deliver("c", 0, 2, "ghost");
    flags(&book, &[Anomaly::Phantom]);
}

#[test]
fn a_delivered_message_that_nobody_sent_is_a_phantom() {
    let mut book = good();
    book.deliver("c", 0, 2, "ghost");
    flags(&book, &[Anomaly::Phantom, Anomaly::Vanished]);
}

#[test]
fn a_refused_message_must_not_appear() {
    let mut book = good();
    let op = book.invoke("q", "c");
    book.fail("q", op);
    book.stored(0, 2, "c");
    book.deliver("c", 0, 2, "c");
    flags(&book, &[Anomaly::FailedAppeared]);
}

#[test]
fn other_bytes_are_altered() {
    let mut book = good();
    book.send("p", "c", 0, 2);
    book.stored_by("reader", 0, 2, "c", "h-other");
    book.deliver("c", 0, 2, "c");
    flags(&book, &[Anomaly::Altered]);
}

#[test]
fn one_attempt_stored_twice_is_a_duplicate() {
    let mut book = good();
    book.send("p", "c", 0, 2);
    for offset in [2, 3] {
        book.stored(0, offset, "c");
        book.deliver("c", 0, offset, "c");
    }
    flags(&book, &[Anomaly::Duplicate]);
}

#[test]
fn one_attempt_stored_in_two_queues_is_a_duplicate() {
    let mut book = good();
    book.send("p", "c", 0, 2);
    for (queue, offset) in [(0, 2), (1, 0)] {
        book.stored(queue, offset, "c");
        book.deliver("c", queue, offset, "c");
    }
    flags(&book, &[Anomaly::Duplicate]);
}

#[test]
fn a_retry_after_an_unknown_outcome_may_be_stored_twice_but_not_thrice() {
    let mut book = good();
    let op = book.invoke("p", "c");
    book.info("p", op);
    book.send("p", "c", 0, 3);
    for offset in [2, 3] {
        book.stored(0, offset, "c");
        book.deliver("c", 0, offset, "c");
    }
    flags(&book, &[]);
    book.stored(0, 4, "c");
    book.deliver("c", 0, 4, "c");
    flags(&book, &[Anomaly::Duplicate]);
}

#[test]
fn a_retry_after_a_refusal_may_be_stored_once_only() {
    let mut book = good();
    let op = book.invoke("p", "c");
    book.fail("p", op);
    book.send("p", "c", 0, 2);
    for offset in [2, 3] {
        book.stored(0, offset, "c");
        book.deliver("c", 0, offset, "c");
    }
    flags(&book, &[Anomaly::Duplicate]);
}

#[test]
fn a_hole_in_a_queue_is_a_gap() {
    let mut book = good();
    let op = book.invoke("q", "c");
    book.info("q", op);
    book.stored(0, 3, "c");
    book.deliver("c", 0, 3, "c");
    flags(&book, &[Anomaly::Gap]);
}

#[test]
fn a_queue_that_does_not_begin_at_zero_is_a_gap() {
    let mut book = good();
    book.send("p", "c", 1, 1);
    book.stored(1, 1, "c");
    book.deliver("c", 1, 1, "c");
    flags(&book, &[Anomaly::Gap]);
}

#[test]
fn a_later_send_below_an_acknowledged_one_breaks_real_time_order() {
    let mut book = HistoryBuilder::default();
    book.send("p", "a", 0, 1);
    book.send("q", "b", 0, 0);
    for (offset, id) in [(0, "b"), (1, "a")] {
        book.stored(0, offset, id);
        book.deliver("c", 0, offset, id);
    }
    flags(&book, &[Anomaly::RealTimeOrder]);
}

#[test]
fn a_later_send_of_unknown_outcome_below_an_acknowledged_one_breaks_real_time_order() {
    let mut book = HistoryBuilder::default();
    book.send("p", "a", 0, 1);
    let op = book.invoke("q", "b");
    book.info("q", op);
    for (offset, id) in [(0, "b"), (1, "a")] {
        book.stored(0, offset, id);
        book.deliver("c", 0, offset, id);
    }
    flags(&book, &[Anomaly::RealTimeOrder]);
}

#[test]
fn overlapping_sends_may_be_stored_in_either_order() {
    let mut book = HistoryBuilder::default();
    let a = book.invoke("p", "a");
    let b = book.invoke("q", "b");
    book.ok("p", a, 0, 1);
    book.ok("q", b, 0, 0);
    for (offset, id) in [(0, "b"), (1, "a")] {
        book.stored(0, offset, id);
        book.deliver("c", 0, offset, id);
    }
    flags(&book, &[]);
}

#[test]
fn falling_offsets_of_one_producer_break_its_order_whatever_the_clock_says() {
    let mut book = HistoryBuilder::default();
    book.send("p", "a", 0, 1);
    book.send("p", "b", 0, 0);
    // Give all sends the same timestamp, so that only the check of each producer's order, not the
    // check by time, can detect the violation.
    for event in &mut book.history.events {
        if let Event::Invoke { t, .. } | Event::Ok { t, .. } = event {
            *t = 1;
        }
    }
    for (offset, id) in [(0, "b"), (1, "a")] {
        book.stored(0, offset, id);
        book.deliver("c", 0, offset, id);
    }
    flags(&book, &[Anomaly::ProducerOrder]);
}

#[test]
fn a_first_delivery_below_an_earlier_one_breaks_delivery_order() {
    let mut book = HistoryBuilder::default();
    for (offset, id) in [(0, "a"), (1, "b")] {
        book.send("p", id, 0, offset);
        book.stored(0, offset, id);
    }
    book.deliver("c", 0, 1, "b");
    book.deliver("c", 0, 0, "a");
    flags(&book, &[Anomaly::DeliveryOrder]);
}

#[test]
fn what_was_delivered_and_is_gone_has_vanished() {
    let mut book = good();
    let op = book.invoke("q", "c");
    book.info("q", op);
    book.deliver("c", 0, 2, "c");
    flags(&book, &[Anomaly::Vanished]);
}

#[test]
fn what_a_complete_group_never_saw_is_undelivered() {
    let mut book = good();
    book.send("p", "c", 0, 2);
    book.stored(0, 2, "c");
    flags(&book, &[Anomaly::Undelivered]);
}

#[test]
fn a_group_that_saw_nothing_at_all_is_undelivered() {
    let mut book = good();
    book.history.events.retain(|e| !matches!(e, Event::Deliver { .. }));
    flags(&book, &[Anomaly::Undelivered]);
}

#[test]
fn a_second_delivery_needs_a_fault() {
    let mut book = good();
    book.deliver("d", 0, 1, "b");
    flags(&book, &[Anomaly::Redelivered]);
    let until = book.t;
    book.put(|_| Event::Fault { t: until - 1, until, what: "kill".into() });
    flags(&book, &[]);
}

#[test]
fn the_later_of_two_deliveries_is_the_second_in_whichever_file_it_stands() {
    let mut book = good();
    let early = book.t;
    book.deliver("d", 0, 1, "b");
    let fault = book.t;
    book.put(|_| Event::Fault { t: fault, until: fault, what: "kill".into() });
    flags(&book, &[]);
    // Simulate that the redelivery is read from the clients' records before the first delivery.
    let again = book.history.events.remove(book.history.events.len() - 2);
    book.history.events.insert(0, again);
    flags(&book, &[]);
    assert!(early < fault);
}

#[test]
fn a_number_that_falls_went_back() {
    let mut book = good();
    book.observe("maximum offset", 4);
    book.observe("term", 1);
    book.observe("maximum offset", 3);
    flags(&book, &[Anomaly::WentBack]);
}

#[test]
fn an_outcome_without_a_call_is_malformed() {
    let mut book = good();
    book.ok("p", 99, 0, 0);
    flags(&book, &[Anomaly::Malformed]);
}

#[test]
fn two_outcomes_of_a_call_are_malformed() {
    let mut book = good();
    book.fail("p", 1);
    flags(&book, &[Anomaly::Malformed]);
}

#[test]
fn a_call_number_used_twice_is_malformed() {
    let mut book = good();
    book.op -= 1;
    let op = book.invoke("p", "c");
    book.info("p", op);
    flags(&book, &[Anomaly::Malformed]);
}

/// Builds a history (record of client calls) without anomalies: `count` sends by three processes
/// over two queues.
fn clean(count: u64) -> HistoryBuilder {
    let mut book = HistoryBuilder::default();
    let mut next = [0u64; 2];
    for n in 0..count {
        let queue = (n % 2) as usize;
        book.send(&format!("p{}", n % 3), &format!("m{n}"), queue as i32, next[queue]);
        next[queue] += 1;
    }
    for n in 0..count {
        book.stored((n % 2) as i32, n / 2, &format!("m{n}"));
    }
    for n in 0..count {
        book.deliver("c", (n % 2) as i32, n / 2, &format!("m{n}"));
    }
    book
}

impl HistoryBuilder {
    /// Builds a history in which the group `r` subscribes in order, and learns no positions.
    fn subscribed() -> HistoryBuilder {
        let mut book = HistoryBuilder::default();
        book.put(|_| Event::Subscription { group: "r".into(), topic: TOPIC.into(), ordered: true });
        book
    }

    fn accept(&mut self, id: &str) {
        let op = self.invoke("p", id);
        self.put(|t| Event::Accepted { t, process: "p".into(), op });
    }

    fn receive(&mut self, id: &str) {
        self.put(|t| Event::Receive { t, group: "r".into(), id: id.into(), hash: format!("h-{id}") });
    }

    fn delete(&mut self, broker: Option<&str>, reach: Reach) {
        let broker = broker.map(str::to_owned);
        self.put(|t| Event::Deletion(Deletion { t, until: t, topic: TOPIC.into(), broker, reach }));
    }

    fn anomalies(&self) -> Vec<Anomaly> {
        check(&self.history, &Expect::default()).anomalies.into_keys().collect()
    }
}

#[test]
fn a_message_without_a_position_must_be_stored_and_received() {
    let mut book = HistoryBuilder::subscribed();
    book.accept("a");
    assert_eq!(book.anomalies(), [Anomaly::Lost, Anomaly::Undelivered]);
    assert_eq!(count_owed(&book.history), 1);
    book.receive("a");
    assert_eq!(book.anomalies(), [Anomaly::Lost, Anomaly::Vanished]);
    assert_eq!(count_owed(&book.history), 0);
    book.stored(0, 0, "a");
    assert_eq!(book.anomalies(), []);
}

#[test]
fn a_deletion_excuses_only_the_earlier_messages_of_its_raft_group() {
    let mut book = HistoryBuilder::subscribed();
    book.send("p", "before", 1_000, 0);
    book.delete(Some("broker-b"), Reach::Any);
    assert_eq!(book.anomalies(), []);
    // The topic is created again, and its offsets start anew.
    book.send("p", "after", 1_000, 0);
    book.receive("after");
    assert_eq!(book.anomalies(), [Anomaly::Lost, Anomaly::Vanished]);
    book.stored(1_000, 0, "after");
    assert_eq!(book.anomalies(), []);
    book.send("p", "elsewhere", 0, 0);
    book.delete(Some("broker-b"), Reach::Any);
    assert_eq!(book.anomalies(), [Anomaly::Lost, Anomaly::Undelivered]);
}

#[test]
fn a_deletion_of_consumed_messages_excuses_no_unread_one() {
    let mut book = HistoryBuilder::subscribed();
    book.send("p", "a", 0, 0);
    book.delete(None, Reach::Consumed);
    assert_eq!(book.anomalies(), [Anomaly::Undelivered]);
    book.receive("a");
    assert_eq!(book.anomalies(), []);
}

#[test]
fn only_its_own_account_excuses_a_subscriber() {
    let mut book = HistoryBuilder::subscribed();
    book.send("p", "a", 0, 0);
    book.delete(None, Reach::Consumed);
    book.put(|_| Event::Missed { group: "other".into(), id: "a".into() });
    assert_eq!(book.anomalies(), [Anomaly::Undelivered]);
    book.put(|_| Event::Missed { group: "r".into(), id: "a".into() });
    assert_eq!(book.anomalies(), []);
}

#[test]
fn a_successful_deletion_must_take_its_messages() {
    for (reach, expected) in [(Reach::Any, vec![]), (Reach::All, vec![Anomaly::Undeleted])] {
        let mut book = HistoryBuilder::subscribed();
        book.send("p", "a", 0, 5);
        book.delete(None, reach);
        book.stored(0, 5, "a");
        assert_eq!(book.anomalies(), expected);
    }
}

#[test]
fn a_reset_group_must_receive_the_earlier_messages_again() {
    let mut book = HistoryBuilder::subscribed();
    book.accept("a");
    book.stored(0, 0, "a");
    book.receive("a");
    book.put(|t| Event::Rewind { t, group: "r".into(), topic: TOPIC.into() });
    assert_eq!(book.anomalies(), [Anomaly::Undelivered]);
    book.receive("a");
    assert_eq!(book.anomalies(), []);
}

#[test]
fn a_receipt_before_its_time_or_its_turn_is_found() {
    let mut book = HistoryBuilder::subscribed();
    book.accept("a");
    book.accept("b");
    book.stored(0, 0, "a");
    book.stored(0, 1, "b");
    book.put(|t| Event::Due { t: t + 2, id: "b".into() });
    book.receive("b");
    book.receive("a");
    assert_eq!(book.anomalies(), [Anomaly::DeliveryOrder, Anomaly::Early]);
}

#[test]
fn only_a_repeated_send_without_an_answer_may_be_received_out_of_turn() {
    let out_of_turn = vec![Anomaly::DeliveryOrder];
    for (attempts, is_answered, expected) in
        [(2, false, vec![]), (1, false, out_of_turn.clone()), (2, true, out_of_turn)]
    {
        let mut book = HistoryBuilder::subscribed();
        book.send("p", "a", 0, 0);
        let op = book.invoke_with_attempts("p", "b", attempts);
        if is_answered {
            book.ok("p", op, 0, 1);
        } else {
            book.info("p", op);
        }
        book.stored(0, 0, "a");
        book.stored(0, 1, "b");
        book.receive("b");
        book.receive("a");
        assert_eq!(book.anomalies(), expected, "{attempts} attempts, answered: {is_answered}");
    }
}

proptest! {
    /// The checker must detect any single change to a correct history (record of client calls).
    #[test]
    fn random_damage_never_passes(count in 4u64..60, pick in any::<prop::sample::Index>(), kind in 0u8..5) {
        let mut book = clean(count);
        prop_assert!(check(&book.history, &strict()).clean());
        let events = &mut book.history.events;
        let finals: Vec<usize> =
            (0..events.len()).filter(|n| matches!(events[*n], Event::Final { .. })).collect();
        let at = finals[pick.index(finals.len())];
        match kind {
            // Damage: a stored message is missing from its queue.
            0 => { events.remove(at); }
            // Damage: a message is stored once more at the end of its queue.
            1 => {
                let mut copy = events[at].clone();
                if let Event::Final { queue, offset, .. } = &mut copy {
                    *offset = (count - *queue as u64).div_ceil(2);
                }
                events.push(copy);
            }
            // This case damages the history: a stored message gets different bytes than were sent.
            2 => if let Event::Final { hash, .. } = &mut events[at] { hash.push('!') },
            // This case damages the history by swapping two neighbouring messages of a queue.
            3 => {
                let other = if at + 2 < finals[0] + finals.len() { at + 2 } else { at - 2 };
                let ids: Vec<String> = [at, other].iter().map(|n| match &events[*n] {
                    Event::Final { id, .. } => id.clone(),
                    _ => String::new(),
                }).collect();
                for (n, new) in [(at, &ids[1]), (other, &ids[0])] {
                    if let Event::Final { id, hash, .. } = &mut events[n] {
                        *id = new.clone();
                        *hash = format!("h-{new}");
                    }
                }
            }
            // This case damages the history: a message is never delivered.
            _ => {
                let delivery = at + finals.len();
                prop_assert!(matches!(events[delivery], Event::Deliver { .. }), "deliveries follow the final reading");
                events.remove(delivery);
            }
        }
        let report = check(&book.history, &strict());
        prop_assert!(!report.clean(), "kind {} at {} passed", kind, at);
    }
}

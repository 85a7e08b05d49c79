//! The producers' threads. Each sends one library's messages to one topic, one call at a time, and
//! records every call in the history.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ledgermq_tests::history::{Event, monotonic_ns};
use ledgermq_tests::payload;
use parking_lot::Mutex;

use crate::clients::{Client, Draft, FAILS_ONCE, Plan, SendFailure, Sent};
use crate::scene::Scene;
use crate::workload::{AUDIT, Library, ORDERS, PAYMENTS, REMINDERS, SCRATCH, SHIPMENTS, TRANSFERS};

/// Pause between two calls of one producer. The test looks for wrong results, not for speed.
const PAUSE: Duration = Duration::from_millis(600);

const BODY_BYTES: usize = 200;

/// Size of the messages that fill a segment of each Raft group about every 30 s.
const LARGE_BODY_BYTES: usize = 60_000;

/// Number of ordering keys of one producer. A call takes the key of its number modulo this.
pub(crate) const KEY_COUNT: usize = 7;

const DELAYS_MS: [u64; 4] = [500, 3_000, 8_000, 15_000];

/// The broker's clock counts whole milliseconds, and the test compares two clocks.
const CLOCK_ERROR_NS: u64 = 50_000_000;

/// A repeated payment is this many acknowledged ones old, so that faults lie between the copies.
const REPEAT_DISTANCE: usize = 25;

/// A call that has returned an error.
#[derive(Debug, Clone)]
pub(crate) struct FailedCall {
    pub(crate) library: Library,
    pub(crate) topic: &'static str,
    /// The call's start and end, CLOCK_MONOTONIC in ns.
    pub(crate) began: u64,
    pub(crate) ended: u64,
    pub(crate) error: String,
}

/// What the producers' threads share.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    is_stopped: AtomicBool,
    /// For each producer, the start of its last successful call.
    last_successes: Mutex<BTreeMap<String, u64>>,
    pub(crate) failed_calls: Mutex<Vec<FailedCall>>,
}

impl Traffic {
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Returns the producers that have had no success since `t`. The scratch topic may not exist.
    pub(crate) fn stuck_since(&self, t: u64) -> Vec<String> {
        let last_successes = self.last_successes.lock();
        let mut stuck = Vec::new();
        for library in Library::ALL {
            let names = library.topics().iter().filter(|topic| **topic != SCRATCH).map(|topic| name(library, topic));
            stuck.extend(names.filter(|name| last_successes.get(name).is_none_or(|success| *success < t)));
        }
        stuck
    }

    /// Sends until [`Traffic::stop`].
    pub(crate) fn produce(&self, scene: &Scene, client: &dyn Client, library: Library, topic: &'static str) {
        let mut producer = Producer { name: name(library, topic), library, topic, next_op: 0, acked_ids: Vec::new() };
        for call in 0.. {
            if self.is_stopped.load(Ordering::Relaxed) {
                break;
            }
            let repeat = producer.repeat(call);
            let is_repeat = repeat.is_some();
            let draft = repeat.unwrap_or_else(|| producer.draft(call, scene.shape.has_retries));
            let began = monotonic_ns();
            let sent = client.send(&draft);
            scene.journal.record(producer.events(&draft, &sent, began, is_repeat));
            match sent.result {
                Ok(_) => _ = self.last_successes.lock().insert(producer.name.clone(), began),
                Err(SendFailure { text: error, .. }) => {
                    self.failed_calls.lock().push(FailedCall { library, topic, began, ended: monotonic_ns(), error });
                }
            }
            std::thread::sleep(PAUSE);
        }
    }
}

fn name(library: Library, topic: &str) -> String {
    format!("{}-{topic}", library.name())
}

struct Producer {
    name: String,
    library: Library,
    topic: &'static str,
    next_op: u64,
    acked_ids: Vec<String>,
}

impl Producer {
    /// Returns an old payment again, as an application does that has lost its own record of it.
    fn repeat(&self, call: usize) -> Option<Draft> {
        let is_due = self.library == Library::Rust && self.topic == PAYMENTS && call.is_multiple_of(3);
        let old_id = self.acked_ids.get(self.acked_ids.len().checked_sub(REPEAT_DISTANCE).filter(|_| is_due)?)?;
        Some(self.plain(vec![old_id.clone()]))
    }

    fn plain(&self, ids: Vec<String>) -> Draft {
        Draft { topic: self.topic, ids, size: BODY_BYTES, key: None, delay_ms: None, transaction: None }
    }

    fn draft(&self, call: usize, has_retries: bool) -> Draft {
        let id = format!("{}-{call}", self.name);
        let plain = self.plain(vec![id.clone()]);
        match self.topic {
            // The gRPC client has no batches.
            ORDERS if call % 10 == 4 && self.library != Library::Grpc => {
                self.plain((0..3).map(|part| format!("{id}.{part}")).collect())
            }
            ORDERS if call % 10 == 7 && has_retries => self.plain(vec![format!("{id}{FAILS_ONCE}")]),
            SHIPMENTS => Draft { key: Some(format!("{}-{}", self.name, call % KEY_COUNT)), ..plain },
            REMINDERS => Draft { delay_ms: Some(DELAYS_MS[call % DELAYS_MS.len()]), ..plain },
            TRANSFERS => {
                Draft { transaction: Some(Plan { commits: call % 3 != 2, is_announced: call % 5 != 4 }), ..plain }
            }
            AUDIT => Draft { size: LARGE_BODY_BYTES, ..plain },
            _ => plain,
        }
    }

    /// Returns the events of a finished call: the start of each message, and then the outcomes.
    fn events(&mut self, draft: &Draft, sent: &Sent, began: u64, is_repeat: bool) -> Vec<Event> {
        // A deduplicating topic stores one copy, however often the message is sent.
        let attempts = if self.topic == PAYMENTS { u32::from(!is_repeat) } else { sent.attempts };
        let mut starts = Vec::new();
        let mut outcomes = Vec::new();
        for (index, id) in (0..).zip(&draft.ids) {
            let op = self.next_op;
            self.next_op += 1;
            starts.push(Event::Invoke {
                t: began,
                process: self.name.clone(),
                op,
                id: id.clone(),
                topic: self.topic.to_owned(),
                hash: payload::hash(&payload::make(id, draft.size)),
                attempts,
            });
            if let Some(delay_ms) = draft.delay_ms {
                starts.push(Event::Due { t: began + delay_ms * 1_000_000 - CLOCK_ERROR_NS, id: id.clone() });
            }
            outcomes.push(self.outcome(draft, sent, op, index, is_repeat));
        }
        if sent.result.is_ok() && !is_repeat {
            self.acked_ids.extend(draft.ids.iter().cloned());
        }
        [starts, outcomes].concat()
    }

    /// Returns the outcome of the message with this `index` in its batch.
    fn outcome(&self, draft: &Draft, sent: &Sent, op: u64, index: u64, is_repeat: bool) -> Event {
        let t = monotonic_ns();
        let process = self.name.clone();
        match &sent.result {
            Ok(_) if draft.transaction.is_some_and(|plan| !plan.commits) => {
                Event::Fail { t, process, op, error: "the transaction is rolled back".to_owned() }
            }
            // A repeat gets the position of its first copy, which would look out of order.
            Ok(Some((queue, offset))) if !is_repeat => {
                Event::Ok { t, process, op, queue: *queue, offset: offset + index }
            }
            Ok(_) => Event::Accepted { t, process, op },
            // The application rolls back a transaction whose half message has failed.
            Err(failure) if failure.is_certain || draft.transaction.is_some() => {
                Event::Fail { t, process, op, error: failure.text.clone() }
            }
            Err(failure) => Event::Info { t, process, op, error: failure.text.clone() },
        }
    }
}

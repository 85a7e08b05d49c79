//! Holds clients to their quotas: a request over a limit waits for its turn, or is refused if that
//! would take too long.
//!
//! The node that a client talks to does this, before any forwarding. A tenant therefore cannot fill
//! the connections between nodes, and a request is charged only once. See
//! docs/internals/security.md.

mod demand;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use ledgermq_broker::connection::responder::Responder;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::{Direction, Meter, Meters};
use ledgermq_state::stamp::Refusal;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(super) use self::demand::Demand;

/// Minimum delay of a refusal. Clients repeat a refused request at once or after 20 ms, and would
/// otherwise take processor time from the other tenants.
const REFUSAL_DELAY: Duration = Duration::from_millis(200);

/// Minimum time between the turns of two refusals. Requests that are refused together would
/// otherwise return together, and each such wave would hold up the other tenants.
const REFUSAL_SPACING: Duration = Duration::from_millis(1);

/// Maximum number of delayed refusals, so that each one comes within the clients' 3 s. A further
/// one is sent at once, and pauses its connection.
const REFUSALS_MAX: usize = 2_048;

/// Waiting requests are released at multiples of this interval. Sends that are released together
/// share one sync of the disk, and each sync holds up the other tenants.
const RELEASE_INTERVAL: Duration = Duration::from_millis(25);

/// Minimum sleep between two turns. Refusals need no sync, so they go out in smaller groups.
const SLEEP_MIN: Duration = Duration::from_millis(3);

/// Continues a request whose turn has come.
type Resume = Box<dyn FnOnce(RemotingCommand, Responder) + Send>;

/// The requests of a node that wait because of a quota.
pub struct Throttle {
    /// Maximum memory of all waiting requests. One subject may use a quarter of it.
    bytes_max: usize,
    line: Mutex<Line>,
    /// Tells [`Self::run`] that the line has a new first entry.
    bell: Notify,
    started: Instant,
}

#[derive(Default)]
struct Line {
    /// Sorted by the time of their turn, and then by their arrival.
    entries: BTreeMap<(Instant, u64), Entry>,
    arrivals: u64,
    bytes: usize,
    refusals: usize,
    last_refusal_turn: Option<Instant>,
}

enum Entry {
    Request { request: RemotingCommand, responder: Responder, meters: Meters, bytes: usize, resume: Resume },
    Refusal(Responder, Refusal),
}

impl Throttle {
    /// Creates the throttle of a node. Waiting requests stay in the node's request budget of
    /// `inflight_bytes_max`. They may use an eighth of it, so that they never make the node busy.
    pub fn new(inflight_bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max: inflight_bytes_max / 8,
            line: Mutex::default(),
            bell: Notify::new(),
            started: Instant::now(),
        })
    }

    /// Returns the request if it may be served now. Otherwise refuses it, or keeps it until its
    /// turn and then passes it to the function that `resume` returns.
    pub(super) fn admit(
        &self,
        demand: Demand,
        mut request: RemotingCommand,
        mut responder: Responder,
        resume: impl FnOnce(&mut RemotingCommand) -> Resume,
    ) -> Option<(RemotingCommand, Responder)> {
        let meters = &demand.meters;
        let mut line = self.line.lock();
        let now = Instant::now();
        let waits = meters.iter().map(|meter| (meter.wait(now), meter));
        let (wait, tightest) = waits.max_by_key(|(wait, _)| *wait).expect("a demand has a meter");
        // A request must not overtake those whose turn has just come: that would reorder messages.
        let must_wait = !wait.is_zero() || meters.iter().any(|meter| meter.waiting_bytes.load(Relaxed) > 0);
        let is_full = line.bytes >= self.bytes_max || tightest.waiting_bytes.load(Relaxed) >= self.bytes_max / 4;
        if responder.is_oneway() {
            // A one-way sender sees no refusal. Only a pause in reading slows it down.
            responder.connection().pause_ms.store(wait.min(demand.patience).as_millis() as u64, Relaxed);
        }
        if wait > demand.patience || (!wait.is_zero() && is_full) {
            tightest.count_refused();
            let refusal = refusal(tightest);
            if responder.is_oneway() || line.refusals >= REFUSALS_MAX {
                drop(line);
                responder.connection().pause_ms.fetch_max(1, Relaxed);
                responder.refuse(refusal);
            } else {
                responder.release_claim();
                line.refusals += 1;
                let next_free = line.last_refusal_turn.map_or(now, |last| last + REFUSAL_SPACING);
                let turn = *line.last_refusal_turn.insert(next_free.max(now + REFUSAL_DELAY));
                self.insert(&mut line, turn, Entry::Refusal(responder, refusal));
            }
            return None;
        }
        match demand.sent {
            Some(amount) => meters.charge(amount, now),
            None => {
                demand.limit_batch(&mut request);
                responder.charge_to(meters.clone());
            }
        }
        if !must_wait {
            return Some((request, responder));
        }
        if !wait.is_zero() {
            tightest.note_slowed(now + wait);
        }
        demand.prepare_for_wait(&mut request, wait);
        let (bytes, resume) = (demand.memory_bytes(&responder), resume(&mut request));
        line.bytes += bytes;
        for meter in meters.iter() {
            meter.waiting_bytes.fetch_add(bytes, Relaxed);
        }
        let turn = self.release_after(now + wait);
        self.insert(&mut line, turn, Entry::Request { request, responder, meters: demand.meters, bytes, resume });
        None
    }

    /// Returns the first release after `due`. A later `due` never gets an earlier release.
    fn release_after(&self, due: Instant) -> Instant {
        let past_ns = (due - self.started).as_nanos() % RELEASE_INTERVAL.as_nanos();
        due + (RELEASE_INTERVAL - Duration::from_nanos(past_ns as u64))
    }

    fn insert(&self, line: &mut Line, turn: Instant, entry: Entry) {
        if line.entries.first_key_value().is_none_or(|((first, _), _)| turn < *first) {
            self.bell.notify_one();
        }
        line.arrivals += 1;
        line.entries.insert((turn, line.arrivals), entry);
    }

    /// Ends each wait when its time has come, until the task is aborted. A single task keeps the
    /// requests in their order.
    pub async fn run(self: Arc<Self>) {
        loop {
            match self.take_due() {
                Ok(entry) => {
                    self.release(entry);
                    tokio::task::coop::consume_budget().await;
                }
                Err(Some(turn)) => {
                    let sleep = turn.saturating_duration_since(Instant::now()).max(SLEEP_MIN);
                    let _ = tokio::time::timeout(sleep, self.bell.notified()).await;
                }
                Err(None) => self.bell.notified().await,
            }
        }
    }

    /// Takes the first entry if its turn has come. Otherwise returns the time of that turn.
    fn take_due(&self) -> Result<Entry, Option<Instant>> {
        let mut line = self.line.lock();
        let first = line.entries.first_entry().ok_or(None)?;
        let (turn, _) = *first.key();
        if turn <= Instant::now() { Ok(first.remove()) } else { Err(Some(turn)) }
    }

    fn release(&self, entry: Entry) {
        match entry {
            Entry::Request { request, responder, meters, bytes, resume } => {
                resume(request, responder);
                self.line.lock().bytes -= bytes;
                for meter in meters.iter() {
                    meter.waiting_bytes.fetch_sub(bytes, Relaxed);
                }
            }
            Entry::Refusal(responder, refusal) => {
                responder.refuse(refusal);
                self.line.lock().refusals -= 1;
            }
        }
    }
}

/// Returns the refusal on which official clients back off. gRPC clients get TOO_MANY_REQUESTS for
/// both codes.
fn refusal(meter: &Meter) -> Refusal {
    let (code, doing) = match meter.direction {
        Direction::Send => (ResponseCode::SYSTEM_BUSY, "sending"),
        Direction::Read => (ResponseCode::FLOW_CONTROL, "reading"),
    };
    let advice = "try again later, or raise the limit with `ledgermq admin quota set`";
    Refusal::new(code, format!("{} is over its quota for {doing}: {advice}", meter.subject))
}

//! Keeps the messages of push consumers invisible for as long as the consumers work on them.
//!
//! ```text
//! receive with auto_renew --> table of handles --> after a third of the invisible time: RenewPops
//! a handle leaves the table:  message settled, client disconnected or terminated, three hours,
//!                             the consumer group's timeout, attempt id repeated
//! ```
//! A renewal extends a message's invisible time and keeps its receipt handle valid, at every node
//! and under every leader. Only the node that has delivered a message renews it: no other node
//! knows that the response has reached the client. If that node dies, an unacknowledged message is
//! redelivered within a minute.
//!
//! Renewals last while the client's session does, because a proxy's connections say nothing about a
//! client. They end at a break of the client's telemetry stream, unless the connection of the
//! receive stays open and the client returns. The client may have missed the response at the break.
//!
//! A response that was written to the socket can still arrive after its call's deadline. The client
//! then drops the response, and repeats the call with the same attempt id. After other errors, such
//! as a stream that a proxy resets, Java takes a new id. The node cannot tell that loss from a slow
//! listener, so only a time limit ends those renewals.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::handler::pop::GIVEN_BACK_MS;
use ledgermq_broker::handler::pop::receipts::Validity;
use ledgermq_grpc::pb::{self, Code};
use ledgermq_net::beat;
use ledgermq_protocol::extension::code;
use ledgermq_security::Caller;
use ledgermq_state::command::GroupSettings;
use parking_lot::Mutex;
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::receipt::{self, Receipt, Subscription, final_failure};
use super::sessions::{Presence, Sessions};

/// Default and maximum invisible time, in ms, of a message whose invisible time the node keeps
/// renewing.
pub(super) const LEASE_MS_MAX: u64 = 60_000;

/// Time after which a message is no longer renewed, so that a hanging consumer cannot keep it.
const RENEWED_MAX: Duration = Duration::from_secs(3 * 60 * 60);

/// Maximum number of messages that one node renews. Further messages keep their first invisible
/// time. Each message costs about 200 bytes.
const MESSAGES_MAX: usize = 1 << 18;

/// Maximum number of terminated clients whose messages are waiting to be made visible again. The
/// messages of further clients become visible within a minute after their sessions end.
const TERMINATED_MAX: usize = 1 << 14;

/// Maximum number of receives whose attempt ids are kept between two searches for due renewals.
const ATTEMPTS_MAX: usize = 1 << 17;

/// Interval of the search for messages that are due for a renewal.
const INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of handles in one renewal request.
const HANDLES_PER_REQUEST: usize = 256;

/// Maximum number of renewal requests in flight.
const REQUESTS_MAX: usize = 64;

/// Timeout of a request that renews invisible times. A failed request is repeated in the next round
/// of renewals.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The data that all messages of one ReceiveMessage call share, and that is needed to renew their
/// invisible time.
pub(super) struct Lease {
    call: Call,
    broker: String,
    group: String,
    topic: String,
    invisible_ms: u64,
    received: Instant,
    attempt: Option<Attempt>,
    /// `None` if the client had no session when it got the messages.
    presence: Option<Presence>,
}

/// One ReceiveMessage call that has an attempt id.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    /// A hash of the attempt id, the client, and what the client receives.
    key: u64,
    /// The position of the call among all such calls of this node.
    number: u64,
}

impl Lease {
    pub(super) fn new(
        call: &Call,
        broker: &str,
        of: Subscription<'_>,
        invisible_ms: u64,
        attempt: Option<Attempt>,
    ) -> Self {
        let (broker, group, topic) = (broker.to_owned(), of.group.to_owned(), of.topic.to_owned());
        Self {
            call: call.clone(),
            broker,
            group,
            topic,
            invisible_ms,
            received: Instant::now(),
            attempt,
            presence: None,
        }
    }

    fn is_unbroken(&self) -> bool {
        self.presence.as_ref().is_some_and(Presence::is_unbroken)
    }

    /// Whether the client may never have got the messages.
    fn may_be_lost(&self) -> bool {
        !self.is_unbroken() && self.call.connection.is_closed()
    }

    /// Whether the client has lost its session. A proxy keeps the connection of a dead client open.
    fn is_client_away(&self, sessions: &Sessions) -> bool {
        self.presence.is_some() && !self.is_unbroken() && !sessions.has(&self.call)
    }

    /// Returns when the invisible time must next be renewed: once a third of it has passed. The
    /// other two thirds leave time for elections and retries.
    fn next_due(&self, renewed: Instant) -> Instant {
        renewed + Duration::from_millis(self.invisible_ms / 3)
    }
}

struct Held {
    lease: Arc<Lease>,
    due: Instant,
    /// Whether the message must become visible soon, because its consumer has terminated or has
    /// missed the response.
    is_released: bool,
}

/// The messages whose invisible time this node keeps renewing, by receipt handle.
#[derive(Default)]
pub(crate) struct Renewals {
    held: Mutex<HashMap<Box<str>, Held>>,
    /// The clients that have terminated, by client id. The next periodic scan for due renewals
    /// makes their messages visible, so a termination needs no scan of its own.
    terminated: Mutex<HashMap<Arc<str>, Termination>>,
    attempts: Mutex<Attempts>,
    /// The secret seed of [`Attempt::key`], so that no client can match the key of another.
    hasher: RandomState,
}

/// The receives that have begun since the last scan for due renewals. That scan finds the responses
/// that they repeat.
#[derive(Default)]
struct Attempts {
    last_number: u64,
    /// The number of the latest call, by [`Attempt::key`].
    latest: HashMap<u64, u64>,
}

struct Termination {
    caller: Caller,
    at: Instant,
}

/// Popped messages whose invisible time is renewed by one request.
struct Batch {
    lease: Arc<Lease>,
    is_released: bool,
    handles: Vec<String>,
}

/// Guard for the popped messages of a response that is not completely sent yet. If the guard is
/// dropped before then, the messages become visible again soon.
pub(super) struct Unsent {
    gateway: Arc<Gateway>,
    lease: Arc<Lease>,
    handles: Vec<Box<str>>,
}

impl Unsent {
    /// Creates the guard for messages not yet sent to the client. With `auto_renew`, the node
    /// starts extending their invisible time.
    pub(super) fn new(gateway: &Arc<Gateway>, lease: Lease, handles: Vec<Box<str>>, auto_renew: bool) -> Self {
        let presence = auto_renew.then(|| gateway.sessions.presence(&lease.call)).flatten();
        let lease = Arc::new(Lease { presence, ..lease });
        if auto_renew {
            gateway.renewals.add(&lease, handles.clone(), false);
        }
        Self { gateway: Arc::clone(gateway), lease, handles }
    }

    pub(super) fn mark_sent(mut self) {
        self.handles.clear();
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        if !self.handles.is_empty() {
            self.gateway.renewals.add(&self.lease, std::mem::take(&mut self.handles), true);
        }
    }
}

impl Renewals {
    /// Starts renewing the invisible time of the messages of one ReceiveMessage call. With
    /// `is_released`, makes the messages visible soon instead.
    fn add(&self, lease: &Arc<Lease>, handles: Vec<Box<str>>, is_released: bool) {
        let due = if is_released { lease.received } else { lease.next_due(lease.received) };
        let mut all = self.held.lock();
        for handle in handles {
            if all.len() < MESSAGES_MAX || all.contains_key(&handle) {
                all.insert(handle, Held { lease: Arc::clone(lease), due, is_released });
            }
        }
    }

    /// Records the begin of a push consumer's receive. The messages of an earlier receive with the
    /// same attempt id become visible soon, because the client has missed them.
    pub(super) fn begin(&self, call: &Call, broker: &str, of: Subscription<'_>, attempt_id: &str) -> Attempt {
        let key = self.hasher.hash_one((&call.client_id, call.caller.name(), broker, of.group, of.topic, attempt_id));
        let Attempts { last_number, latest } = &mut *self.attempts.lock();
        *last_number += 1;
        if latest.len() < ATTEMPTS_MAX {
            latest.insert(key, *last_number);
        }
        Attempt { key, number: *last_number }
    }

    /// Stops renewing a message.
    pub(super) fn remove(&self, handle: &str) {
        self.held.lock().remove(handle);
    }

    /// Makes the messages of a terminated client visible soon. The call must come from the user
    /// that has received them, so that nobody can release the messages of another user.
    pub(super) fn release(&self, call: &Call) {
        let mut terminated = self.terminated.lock();
        if terminated.len() < TERMINATED_MAX {
            let termination = Termination { caller: call.caller.clone(), at: Instant::now() };
            terminated.insert(Arc::clone(&call.client_id), termination);
        }
    }

    /// Drops the messages that need no more renewals, and returns those that are due.
    fn due(&self, sessions: &Sessions, now: Instant) -> Vec<Batch> {
        let terminated = std::mem::take(&mut *self.terminated.lock());
        let latest = std::mem::take(&mut self.attempts.lock().latest);
        let is_repeated = |attempt: Attempt| latest.get(&attempt.key).is_some_and(|number| *number > attempt.number);
        let mut all = self.held.lock();
        all.retain(|_, Held { lease, due, is_released }| {
            let is_holder = |it: &Termination| it.caller.name() == lease.call.caller.name() && lease.received <= it.at;
            if terminated.get(&lease.call.client_id).is_some_and(is_holder) || lease.attempt.is_some_and(is_repeated) {
                (*due, *is_released) = (now, true);
            }
            let has_lapsed = now >= *due + Duration::from_millis(lease.invisible_ms);
            let is_abandoned = lease.may_be_lost() || (has_lapsed && lease.is_client_away(sessions));
            (*is_released || !is_abandoned) && now < lease.received + RENEWED_MAX
        });
        if all.is_empty() {
            all.shrink_to(0);
        }
        let mut batches = HashMap::new();
        let is_due = |held: &Held| held.due <= now && (held.is_released || !held.lease.is_client_away(sessions));
        for (handle, Held { lease, is_released, .. }) in all.iter().filter(|(_, held)| is_due(held)) {
            let Lease { call, broker, group, topic, invisible_ms, .. } = &**lease;
            let client = (&call.client_id, call.caller.name(), call.client.ip());
            let key = (client, broker, group, topic, invisible_ms, is_released);
            let new = || Batch { lease: Arc::clone(lease), is_released: *is_released, handles: Vec::new() };
            let alike: &mut Vec<Batch> = batches.entry(key).or_default();
            if alike.last().is_none_or(|batch| batch.handles.len() == HANDLES_PER_REQUEST) {
                alike.push(new());
            }
            alike.last_mut().expect("a batch with room was just added").handles.push(handle.to_string());
        }
        batches.into_values().flatten().collect()
    }

    /// Records the result of a renewal. `is_valid` has one item for each handle of the batch.
    fn renewed(&self, batch: &Batch, is_valid: impl Iterator<Item = bool>, started: Instant) {
        let mut all = self.held.lock();
        for (handle, is_valid) in batch.handles.iter().zip(is_valid) {
            if batch.is_released || !is_valid {
                all.remove(handle.as_str());
            } else if let Some(held) = all.get_mut(handle.as_str()).filter(|held| !held.is_released) {
                held.due = held.lease.next_due(started);
            }
        }
    }
}

/// Renews the messages that are due, until the task is aborted.
pub(crate) async fn run(gateway: Arc<Gateway>) {
    let mut ticks = beat::every(INTERVAL);
    loop {
        ticks.tick().await;
        let due = gateway.renewals.due(&gateway.sessions, Instant::now());
        renew_all(due, |batch| renew_batch(Arc::clone(&gateway), batch)).await;
    }
}

/// The broker name of a Raft group that cannot renew messages now.
struct Unavailable(String);

/// Runs `renew` for each batch, but skips the remaining batches of an unavailable Raft group.
/// Otherwise their timeouts would add up, and the messages of all other groups would become visible
/// meanwhile.
async fn renew_all<F>(batches: Vec<Batch>, renew: impl Fn(Batch) -> F)
where
    F: Future<Output = Result<(), Unavailable>> + Send + 'static,
{
    let (mut requests, mut unavailable) = (JoinSet::new(), HashSet::new());
    for batch in batches {
        if requests.len() == REQUESTS_MAX
            && let Some(Ok(Err(Unavailable(broker)))) = requests.join_next().await
        {
            unavailable.insert(broker);
        }
        if !unavailable.contains(&batch.lease.broker) {
            requests.spawn(renew(batch));
        }
    }
    while requests.join_next().await.is_some() {}
}

/// Renews the invisible time of one batch of messages. After a failure the messages stay due, so
/// the renewal is retried.
async fn renew_batch(gateway: Arc<Gateway>, batch: Batch) -> Result<(), Unavailable> {
    let (lease, started) = (&batch.lease, Instant::now());
    let caller = gateway.guard().refreshed(&lease.call.caller);
    let call = Call { caller, deadline: Some(started + REQUEST_TIMEOUT), ..lease.call.clone() };
    let request = Renew {
        broker: lease.broker.clone(),
        group: Some(pb::Resource::named(&lease.group)),
        topic: Some(pb::Resource::named(&lease.topic)),
        handles: batch.handles.clone(),
        invisible_ms: if batch.is_released { GIVEN_BACK_MS } else { lease.invisible_ms },
    };
    let unavailable = || Unavailable(lease.broker.clone());
    let renewed = timeout(REQUEST_TIMEOUT, renew(&gateway, &call, request)).await.map_err(|_| unavailable())?;
    let is_valid = match renewed.map_err(final_failure) {
        Ok(renewed) => renewed.is_valid,
        Err(Failure { code: Code::InvalidReceiptHandle | Code::Unauthorized | Code::Forbidden, .. }) => {
            vec![false; batch.handles.len()]
        }
        Err(Failure { code: Code::HaNotAvailable | Code::InternalServerError, .. }) => return Err(unavailable()),
        Err(_) => return Ok(()),
    };
    gateway.renewals.renewed(&batch, is_valid.into_iter(), started);
    Ok(())
}

/// The request to renew the invisible time of messages. It has the form of a gRPC call, so that a
/// node without a replica of the Raft group can forward it.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Renew {
    #[prost(string, tag = "1")]
    broker: String,
    #[prost(message, optional, tag = "2")]
    group: Option<pb::Resource>,
    #[prost(message, optional, tag = "3")]
    topic: Option<pb::Resource>,
    #[prost(string, repeated, tag = "4")]
    handles: Vec<String>,
    #[prost(uint64, tag = "5")]
    invisible_ms: u64,
}

/// The response to [`Renew`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct Renewed {
    /// For each handle, whether its consumer still holds the message and may get another renewal.
    #[prost(bool, repeated, tag = "1")]
    is_valid: Vec<bool>,
}

/// Gives messages a new invisible time, and keeps their handles valid.
pub(super) async fn renew(gateway: &Arc<Gateway>, call: &Call, request: Renew) -> Result<Renewed, Failure> {
    let Some(group) = gateway.group(&request.broker) else {
        return Box::pin(gateway.pass_on(&request.broker, call, request.clone())).await;
    };
    let of = Subscription::of(request.group.as_ref(), request.topic.as_ref())?;
    let action = (code::LEDGER_RENEW_POPS, request.invisible_ms);
    let validities = receipt::present((&group, call), of, action, &request.handles).await?;
    let mut is_valid: Vec<bool> = validities.iter().map(|validity| *validity == Ok(Validity::Valid)).collect();
    let replica = group.replica();
    if let Some(timeout_ms) = replica.tables().group(of.group).and_then(|settings| consume_timeout_ms(&settings)) {
        // The renewal that reaches the timeout is a message's last one.
        let (handles, visible_ms) =
            (group.handles().await?, replica.log.clock_ms().saturating_add(request.invisible_ms));
        for (handle, is_valid) in request.handles.iter().zip(&mut is_valid) {
            let receipt = Receipt::open(handles, of, handle);
            *is_valid &= receipt.is_ok_and(|receipt| visible_ms < receipt.pop.popped_ms + timeout_ms);
        }
    }
    Ok(Renewed { is_valid })
}

/// Returns the time for which a consumer group's listeners may keep a message, if an operator has
/// chosen one. RocketMQ's tools always send the default, so the default must not cut off a listener
/// that relies on [`RENEWED_MAX`].
fn consume_timeout_ms(settings: &GroupSettings) -> Option<u64> {
    let minutes = settings.consume_timeout_minutes;
    let is_chosen = minutes > 0 && minutes != GroupSettings::standard().consume_timeout_minutes;
    is_chosen.then(|| u64::from(minutes.unsigned_abs()) * 60_000)
}

#[cfg(test)]
mod tests {
    use ledgermq_broker::connection::CloseReason;

    use super::*;
    use crate::sessions::StreamId;
    use crate::sessions::tests::{call, connection, enter};

    fn lease(client_id: &str, broker: &str) -> Arc<Lease> {
        let call = call(&connection(1), client_id);
        Arc::new(Lease::new(&call, broker, Subscription { group: "g", topic: "T" }, LEASE_MS_MAX, None))
    }

    /// A client's termination must not scan all renewed messages. Such scans would stall the
    /// acknowledgements of the other clients.
    #[test]
    fn a_termination_takes_effect_in_the_next_search() {
        let (renewals, gone, staying) = (Renewals::default(), lease("gone", "a"), lease("staying", "a"));
        renewals.add(&gone, vec!["1".into()], false);
        renewals.add(&staying, vec!["2".into()], false);
        renewals.release(&gone.call);
        assert!(renewals.held.lock().values().all(|held| !held.is_released));
        let due = renewals.due(&Sessions::default(), gone.received);
        assert!(matches!(&due[..], [Batch { is_released: true, handles, .. }] if *handles == ["1"]));
    }

    /// Behind a proxy, the connection of a receive may close while the consumer works, and may stay
    /// open after the consumer has died.
    #[test]
    fn renewals_follow_the_client_and_not_its_connection() {
        let (sessions, renewals, stream) = (Sessions::default(), Renewals::default(), StreamId::new());
        let client = call(&connection(1), "c");
        let session = enter(&sessions, &client, Some(stream)).unwrap();
        let [closed, _open] = [(2, "closed"), (3, "open")].map(|(id, handle)| {
            let call = call(&connection(id), "c");
            let lease = Lease::new(&call, "a", Subscription { group: "g", topic: "T" }, LEASE_MS_MAX, None);
            renewals.add(&Arc::new(Lease { presence: sessions.presence(&call), ..lease }), vec![handle.into()], false);
            call.connection
        });
        closed.close(CloseReason::EndOfStream);
        let due = |seconds| {
            let batches = renewals.due(&sessions, Instant::now() + Duration::from_secs(seconds));
            let mut handles: Vec<_> = batches.into_iter().flat_map(|batch| batch.handles).collect();
            handles.sort();
            handles
        };
        assert_eq!(due(20), ["closed", "open"]);
        sessions.end_stream(session, stream);
        assert_eq!(due(20), [""; 0]);
        let session = enter(&sessions, &client, Some(stream)).unwrap();
        assert_eq!(due(20), ["open"], "a response on a closed connection may be lost");
        sessions.end_stream(session, stream);
        assert_eq!((due(80).len(), renewals.held.lock().len()), (0, 0));
    }

    /// A Raft group without a leader must not delay the renewals in other groups, although each
    /// request to it fails only after a wait.
    #[tokio::test(start_paused = true)]
    async fn an_unavailable_group_does_not_hold_up_the_others() {
        let batch = |broker| Batch { lease: lease("c", broker), is_released: false, handles: Vec::new() };
        let batches = ["dead", "live"].repeat(20 * REQUESTS_MAX).into_iter().map(batch).collect();
        let asked = Mutex::new(Vec::new());
        let renew = |batch: Batch| {
            let broker = batch.lease.broker.clone();
            asked.lock().push(broker.clone());
            async move {
                if broker == "live" {
                    return Ok(());
                }
                tokio::time::sleep(REQUEST_TIMEOUT).await;
                Err(Unavailable(broker))
            }
        };
        renew_all(batches, renew).await;
        let count = |broker| asked.lock().iter().filter(|asked| *asked == broker).count();
        assert_eq!((count("dead"), count("live")), (REQUESTS_MAX, 20 * REQUESTS_MAX));
    }

    /// A listener of a group with default settings must keep its three hours.
    #[test]
    fn only_a_chosen_timeout_bounds_the_renewals() {
        let of = |consume_timeout_minutes| {
            consume_timeout_ms(&GroupSettings { consume_timeout_minutes, ..GroupSettings::standard() })
        };
        assert_eq!([-1, 0, 15, 1, 16].map(of), [None, None, None, Some(60_000), Some(960_000)]);
    }

    /// A consumer that never acknowledges must neither fill the node's memory nor keep its messages
    /// forever.
    #[test]
    fn renewals_are_limited_in_number_and_time() {
        let (renewals, lease) = (Renewals::default(), lease("slow", "broker-a"));
        renewals.add(&lease, (0..=MESSAGES_MAX).map(|n| n.to_string().into()).collect(), false);
        let sessions = Sessions::default();
        let after = |seconds| lease.received + Duration::from_secs(seconds);
        let sizes = |now| renewals.due(&sessions, now).iter().map(|batch| batch.handles.len()).collect::<Vec<_>>();
        assert_eq!(sizes(after(19)), [0; 0]);
        assert_eq!(sizes(after(20)), [HANDLES_PER_REQUEST; MESSAGES_MAX / HANDLES_PER_REQUEST]);

        let batch = renewals.due(&sessions, after(20)).remove(0);
        renewals.renewed(&batch, (0..HANDLES_PER_REQUEST).map(|n| n != 0), after(20));
        let due = |seconds| sizes(after(seconds)).iter().sum::<usize>();
        assert_eq!((due(39), due(40)), (MESSAGES_MAX - HANDLES_PER_REQUEST, MESSAGES_MAX - 1));
        assert_eq!((due(RENEWED_MAX.as_secs()), renewals.held.lock().capacity()), (0, 0));
    }
}

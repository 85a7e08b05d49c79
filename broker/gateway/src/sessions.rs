//! The gRPC clients that are connected to this node. A session is one client on one connection.
//!
//! ```text
//! settings, heartbeats --> sessions --> changes per Raft group --> grpc/reports --> the leaders
//! telemetry stream     <-- a session's queue of transaction checks <-- grpc/reports
//! ```
//! No call depends on a session. A client without a session can send and receive, but tools do not
//! list the client, and it gets no transaction checks.

mod changes;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

pub(super) use self::changes::Changes;
use ledgermq_broker::consumer::group::MEMBER_EXPIRY;
use ledgermq_broker::consumer::grpc_report::{Role, TransactionCheck};
use ledgermq_broker::consumer::producers::PRODUCER_GROUPS_PER_CONNECTION_MAX;
use ledgermq_net::log_gate::LogGate;

use self::changes::Client;
use super::call::Call;

/// Maximum number of topics of one client.
pub(super) const TOPICS_MAX: usize = PRODUCER_GROUPS_PER_CONNECTION_MAX;

/// Maximum memory of all gRPC client sessions on a node, in bytes. About 100,000 typical clients
/// fit.
const BYTES_MAX: usize = 96 << 20;

/// Maximum bytes of the sessions of one connection. A proxy may put many clients on a connection.
const CONNECTION_BYTES_MAX: usize = 2 << 20;

/// Minimum time between two reports of a client that has not changed. Leaders drop a client after
/// [`MEMBER_EXPIRY`] without a report.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Limits on the bytes of queued transaction checks: for one session, and for all sessions. Further
/// checks are dropped, and the leader repeats them later.
const SESSION_CHECK_BYTES_MAX: usize = 4 << 20;
const CHECK_BYTES_MAX: usize = 32 << 20;

/// Time after which a transaction check is dropped if its client does not read.
const CHECK_AGE_MAX: Duration = Duration::from_secs(10);

/// The id of a telemetry stream. It is unique in the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StreamId(u64);

impl StreamId {
    pub(super) fn new() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// All sessions of a node.
#[derive(Default)]
pub(crate) struct Sessions {
    /// One lock for all sessions. A send takes this lock only for a half message.
    inner: Mutex<Inner>,
    /// Notified when a Raft group gets its first client.
    pub(super) new_group: Notify,
}

#[derive(Default)]
struct Inner {
    sessions: HashMap<u64, Session>,
    /// The session ids, by connection id and client id.
    ids: HashMap<(u64, Arc<str>), u64>,
    last_id: u64,
    /// The changes among this node's clients that are not yet reported to a Raft group's leader, by
    /// the group's broker name.
    changes: HashMap<String, Arc<Changes>>,
    bytes: usize,
    /// Bytes of the sessions, by connection id.
    connection_bytes: HashMap<u64, usize>,
    check_bytes: usize,
}

struct Session {
    client: Arc<Client>,
    /// The Raft groups to whose leaders the client is reported. The list never shrinks.
    groups: Vec<Arc<Changes>>,
    /// The telemetry stream that has brought the client's latest settings.
    stream: Option<StreamId>,
    heard_at: Instant,
    reported_at: Instant,
    /// The transaction checks that the stream has not taken yet, each with its time of arrival.
    checks: VecDeque<(Instant, TransactionCheck)>,
    check_bytes: usize,
    waker: Option<Waker>,
}

impl Sessions {
    /// Creates or updates the session of a call's client, and returns the session's id. `groups`
    /// has the broker names of the Raft groups to which the client must be reported. Returns `None`
    /// if the memory limit for sessions is reached.
    pub(super) fn enter(
        &self,
        call: &Call,
        mut role: Role,
        groups: BTreeSet<String>,
        stream: Option<StreamId>,
    ) -> Option<u64> {
        let mut inner = self.inner.lock();
        let known = inner.own_session(call);
        match (known.map(|id| &inner.sessions[&id].client.role), &mut role) {
            // A producer keeps its earlier topics, because the settings that it sends omit the
            // topics that it has used only for half messages.
            (Some(Role::Producer { topics: earlier }), Role::Producer { topics }) => {
                let all: BTreeSet<String> = earlier.iter().chain(&*topics).cloned().collect();
                if all.len() <= TOPICS_MAX {
                    *topics = all.into_iter().collect();
                }
            }
            // A heartbeat must not replace the session of another user.
            (None, _) if stream.is_none() && inner.ids.contains_key(&key_of(call)) => return None,
            _ => {}
        }
        let id = inner.put(known, call, role)?;
        let session = inner.sessions.get_mut(&id)?;
        session.stream = stream.or(session.stream);
        self.announce(&mut inner, id, groups);
        Some(id)
    }

    /// Records a client's heartbeat. Returns false if the client has no session.
    pub(super) fn hear(&self, call: &Call) -> bool {
        let (mut inner, now) = (self.inner.lock(), Instant::now());
        let Some(session) = inner.own_session(call).and_then(|id| inner.sessions.get_mut(&id)) else { return false };
        session.heard_at = now;
        // The leader checks a producer's rights by its reported credential, so a changed password
        // must be reported.
        let has_new_proof = session.client.caller.credential() != call.caller.credential();
        if has_new_proof {
            session.client = Arc::new(Client::new(session.client.session, call, session.client.role.clone()));
        }
        if has_new_proof || now.duration_since(session.reported_at) >= REFRESH_INTERVAL {
            session.reported_at = now;
            session.groups.iter().for_each(|group| group.note_present(&session.client));
        }
        true
    }

    /// Makes a producer known to the Raft group that stores its half message.
    pub(super) fn note_half_message(&self, call: &Call, topic: &str, group: &str) {
        let mut inner = self.inner.lock();
        let Some(id) = inner.own_session(call) else { return };
        let session = &inner.sessions[&id];
        let Role::Producer { topics } = &session.client.role else { return };
        if topics.iter().any(|known| known == topic) {
            if session.groups.iter().any(|known| known.group == group) {
                return;
            }
        } else if topics.len() < TOPICS_MAX {
            let topics = topics.iter().cloned().chain([topic.to_owned()]).collect();
            inner.put(Some(id), call, Role::Producer { topics });
        }
        self.announce(&mut inner, id, [group.to_owned()]);
    }

    /// Removes the session of a client that has announced its end.
    pub(super) fn terminate(&self, call: &Call) {
        let mut inner = self.inner.lock();
        if let Some(id) = inner.own_session(call) {
            inner.remove(id);
        }
    }

    /// Removes a session whose telemetry stream has ended, unless the client has a newer stream. A
    /// consumer's next heartbeat creates a new session.
    pub(super) fn end_stream(&self, session: u64, stream: StreamId) {
        let mut inner = self.inner.lock();
        if inner.sessions.get(&session).is_some_and(|session| session.stream == Some(stream)) {
            inner.remove(session);
        }
    }

    /// Removes the sessions that have neither a telemetry stream nor recent heartbeats. Also drops
    /// the queued transaction checks of clients that do not read them.
    pub(super) fn sweep(&self, now: Instant) {
        let mut inner = self.inner.lock();
        let is_gone = |it: &Session| it.stream.is_none() && (it.is_silent(now) || it.client.connection.is_closed());
        let gone: Vec<u64> = inner.sessions.iter().filter(|(_, it)| is_gone(it)).map(|(id, _)| *id).collect();
        gone.into_iter().for_each(|id| inner.remove(id));
        let Inner { sessions, check_bytes, .. } = &mut *inner;
        let is_stuck = |it: &Session| it.checks.front().is_some_and(|(at, _)| now.duration_since(*at) > CHECK_AGE_MAX);
        for session in sessions.values_mut().filter(|session| is_stuck(session)) {
            *check_bytes -= std::mem::take(&mut session.check_bytes);
            session.checks = VecDeque::new();
        }
    }

    /// Returns, for each Raft group that has ever had a gRPC client of this node, the changes of
    /// those clients that are not yet reported to its leader.
    pub(super) fn changes(&self) -> Vec<Arc<Changes>> {
        self.inner.lock().changes.values().cloned().collect()
    }

    /// Queues all live clients of a Raft group for the next report, because the group's leader may
    /// not know them.
    pub(super) fn report_all(&self, group: &Arc<Changes>) {
        let (inner, now) = (self.inner.lock(), Instant::now());
        let of_group = inner.sessions.values().filter(|it| it.groups.iter().any(|own| Arc::ptr_eq(own, group)));
        of_group.filter(|session| !session.is_silent(now)).for_each(|session| group.note_present(&session.client));
    }

    /// Queues a transaction check for its session's telemetry stream, unless too many are queued.
    pub(super) fn queue_check(&self, check: TransactionCheck) {
        let Inner { sessions, check_bytes, .. } = &mut *self.inner.lock();
        let Some(session) = sessions.get_mut(&check.session) else { return };
        if session.check_bytes < SESSION_CHECK_BYTES_MAX && *check_bytes < CHECK_BYTES_MAX {
            session.check_bytes += bytes_of(&check);
            *check_bytes += bytes_of(&check);
            session.checks.push_back((Instant::now(), check));
            session.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Takes a session's next transaction check. Only the session's newest stream gets checks.
    pub(super) fn poll_check(&self, session: u64, stream: StreamId, context: &Context<'_>) -> Poll<TransactionCheck> {
        let Inner { sessions, check_bytes, .. } = &mut *self.inner.lock();
        let Some(session) = sessions.get_mut(&session).filter(|session| session.stream == Some(stream)) else {
            return Poll::Pending;
        };
        let Some((_, check)) = session.checks.pop_front() else {
            session.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        session.check_bytes -= bytes_of(&check);
        *check_bytes -= bytes_of(&check);
        Poll::Ready(check)
    }

    /// Adds Raft groups to a client's session, and causes the session to be reported immediately to
    /// the leaders of all its groups.
    fn announce(&self, inner: &mut Inner, id: u64, groups: impl IntoIterator<Item = String>) {
        let Inner { sessions, changes, .. } = inner;
        let Some(session) = sessions.get_mut(&id) else { return };
        for name in groups {
            if session.groups.iter().all(|known| known.group != name) {
                let group = changes.entry(name).or_insert_with_key(|name| {
                    self.new_group.notify_one();
                    Arc::new(Changes::new(name))
                });
                group.count_client();
                session.groups.push(Arc::clone(group));
            }
        }
        session.reported_at = Instant::now();
        for group in &session.groups {
            group.note_present(&session.client);
            group.urgent.notify_one();
        }
    }
}

impl Inner {
    /// Returns the id of the session of a call's client, unless the session belongs to another
    /// user.
    fn own_session(&self, call: &Call) -> Option<u64> {
        let id = *self.ids.get(&key_of(call))?;
        let owner = self.sessions[&id].client.caller.name();
        (owner.is_none() || owner == call.caller.name()).then_some(id)
    }

    /// Updates the session with the id `known`, or creates a session. Returns `None` if the session
    /// would exceed a limit.
    fn put(&mut self, known: Option<u64>, call: &Call, role: Role) -> Option<u64> {
        static FULL: LogGate = LogGate::new();
        if known.is_none() {
            self.ids.get(&key_of(call)).copied().into_iter().for_each(|foreign| self.remove(foreign));
            self.last_id += 1;
        }
        let (id, connection, now) = (known.unwrap_or(self.last_id), call.connection.id(), Instant::now());
        let client = Arc::new(Client::new(id, call, role));
        let former_bytes = known.map_or(0, |id| self.sessions[&id].client.bytes());
        let bytes = self.bytes - former_bytes + client.bytes();
        let connection_bytes = self.connection_bytes.get(&connection).unwrap_or(&0) - former_bytes + client.bytes();
        if bytes > BYTES_MAX || connection_bytes > CONNECTION_BYTES_MAX {
            if let Some(held_back) = FULL.pass() {
                tracing::warn!(client = %call.client, held_back, "a gRPC client is not listed, and gets no transaction \
                    checks: its node or its connection has too many clients");
            }
            return None;
        }
        self.bytes = bytes;
        self.connection_bytes.insert(connection, connection_bytes);
        self.ids.insert(key_of(call), id);
        let session = self.sessions.entry(id).or_insert_with(|| Session {
            client: Arc::clone(&client),
            groups: Vec::new(),
            stream: None,
            heard_at: now,
            reported_at: now,
            checks: VecDeque::new(),
            check_bytes: 0,
            waker: None,
        });
        (session.client, session.heard_at) = (client, now);
        Some(id)
    }

    fn remove(&mut self, id: u64) {
        let Some(Session { client, groups, check_bytes, .. }) = self.sessions.remove(&id) else { return };
        self.ids.remove(&(client.connection.id(), Arc::clone(&client.client_id)));
        self.bytes -= client.bytes();
        self.check_bytes -= check_bytes;
        let connection = client.connection.id();
        let left_bytes = self.connection_bytes.remove(&connection).unwrap_or_default() - client.bytes();
        self.connection_bytes.extend((left_bytes > 0).then_some((connection, left_bytes)));
        groups.iter().for_each(|group| group.note_left(id));
    }
}

impl Session {
    fn is_silent(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.heard_at) > MEMBER_EXPIRY
    }
}

fn key_of(call: &Call) -> (u64, Arc<str>) {
    (call.connection.id(), Arc::clone(&call.client_id))
}

fn bytes_of(check: &TransactionCheck) -> usize {
    size_of::<TransactionCheck>() + check.record.len() + check.transaction_id.len() + check.topic.len()
}

#[cfg(test)]
pub(super) mod tests;

//! The shared state of a client connection: the peer's address and a bounded queue (the outbox) of
//! commands to send to it.
//!
//! Handlers, the Raft loop and the apply thread queue responses. The connection's writer takes all
//! queued items, encodes them, and writes them as one batch. Queueing never blocks and does no I/O.
//! Exceeding the outbox's size limit closes the connection, so a client that does not read uses a
//! fixed amount of memory. [`answer_budget`] limits the total over all clients.

pub mod accept;
pub mod answer_budget;
pub mod audited;
pub mod budget;
pub mod call;
pub mod empty_body;
pub mod in_process;
pub mod io;
pub mod metered;
pub mod metrics;
pub mod multiplexed;
pub mod orphaned_pulls;
pub mod places;
pub mod records;
pub mod request_budget;
pub mod responder;
pub mod ticket;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_security::TrustedProxies;
use ledgermq_security::tls::Origin;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::{MutexGuard, Notify};
use tokio::time::{Instant, timeout_at};

use self::answer_budget::{ALLOWANCE_BYTES, AnswerAccount, AnswerBudget, copied_bytes};
use self::call::{CallError, Calls};
use self::orphaned_pulls::OrphanedPulls;
use self::request_budget::RequestAccount;
use self::ticket::CompletedSend;

/// Bytes counted for each queued response in addition to its body, for the header and bookkeeping.
const ANSWER_BYTES: usize = 256;

/// How long a request may wait for its client to read earlier responses before the connection is
/// closed.
pub(crate) const ROOM_WAIT: Duration = Duration::from_secs(30);

/// Returns an id for a new connection. Ids are unique within the process.
pub fn next_id() -> u64 {
    static NEXT_ID: AtomicU64 = AtomicU64::new(1);
    NEXT_ID.fetch_add(1, Ordering::Relaxed)
}

/// An item queued for sending to a client.
#[derive(Debug)]
pub enum Outgoing {
    /// A Remoting command to send to a client, with its body inside the command.
    Command(RemotingCommand),
    /// A Remoting command to send to a client, with its body in separate slices, such as parts of
    /// the CommitLog. The slices are sent without copying.
    Slices(RemotingCommand, Vec<Bytes>),
    /// A producer's send whose proposal has completed. The connection's writer builds the response,
    /// to keep that work off the Raft loop.
    Completed(CompletedSend),
}

impl Outgoing {
    fn body(&self) -> &[Bytes] {
        match self {
            Outgoing::Command(command) => std::slice::from_ref(&command.body),
            Outgoing::Slices(_, slices) => slices,
            Outgoing::Completed(_) => &[],
        }
    }

    /// Returns the memory that the item's body uses.
    fn body_memory_bytes(&self) -> usize {
        match self {
            Outgoing::Command(command) => command.body.len(),
            Outgoing::Slices(_, slices) => slices.iter().map(copied_bytes).sum(),
            Outgoing::Completed(_) => 0,
        }
    }

    /// Returns the total memory that the item uses.
    fn memory_bytes(&self) -> usize {
        let header_bytes = |command: &RemotingCommand| {
            let fields: usize = command.ext.iter().map(|(name, value)| name.len() + value.len()).sum();
            fields + command.remark.as_ref().map_or(0, String::len)
        };
        let beside_body = match self {
            Outgoing::Command(command) => header_bytes(command),
            Outgoing::Slices(command, slices) => header_bytes(command) + size_of_val(&slices[..]),
            Outgoing::Completed(completed) => completed.id_bytes(),
        };
        ANSWER_BYTES + beside_body + self.body_memory_bytes()
    }

    /// Returns roughly the number of bytes that this queued item takes on the wire.
    fn bytes(&self) -> usize {
        ANSWER_BYTES + self.body().iter().map(Bytes::len).sum::<usize>()
    }
}

/// Reason why the broker closed a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// The peer has closed its side of the connection.
    EndOfStream,
    /// The connection is closed because its socket or TLS session failed.
    Peer,
    /// The connection is closed because the node already has `limits.connections_max` clients.
    NoPlace,
    /// The connection is closed because the peer has too many unread responses, or has stopped
    /// reading.
    NotReading,
    /// The connection is closed because it had no traffic in either direction for too long.
    Idle,
    /// The connection is closed because its first frame did not arrive in time, or a frame stalled
    /// halfway.
    SlowFrame,
    /// The peer sent bytes that are not a Remoting frame.
    FramingLost,
    /// The connection is closed because the node is stopping.
    Stopping,
    /// The connection came through the stable address, and this member does not lead.
    NotLeader,
}

/// A client connection, shared through an `Arc`. Its reader and writer tasks own the socket.
pub struct Connection {
    id: u64,
    /// The id of the connection that has the socket. Each gRPC call has a connection without a
    /// socket, and all calls of a client share this id.
    pub socket_id: u64,
    socket_peer: SocketAddr,
    /// The port that has accepted the connection, or 0 for a connection without a socket.
    pub listener_port: AtomicU16,
    /// Set for a connection to its group's stable address, until its first request of a producer or
    /// consumer.
    pub is_new_at_stable_address: AtomicBool,
    /// The client's address, if a load balancer has named it. Set before the first request is read.
    proxied_peer: OnceLock<SocketAddr>,
    /// What the connection's handshake has proved about the peer. Set before the first request is
    /// read.
    origin: OnceLock<Origin>,
    /// The first user that has signed in on the connection.
    user: OnceLock<Box<str>>,
    unread_bytes_max: usize,
    /// This connection's share of the node's memory budget for unread responses.
    pub answers: Arc<AnswerAccount>,
    /// This connection's share of the node's memory budget for unanswered requests.
    requests: RequestAccount,
    queue: Mutex<Queue>,
    /// Bytes that are queued for the peer or being written to it. Mirrors the queue's counters, so
    /// that it can be read without the queue's lock.
    bytes: AtomicUsize,
    filled: Notify,
    drained: Notify,
    /// Lock that lets one request at a time queue a large response.
    turns: tokio::sync::Mutex<()>,
    /// Whether the peer has stopped sending. State registered for the connection after that would
    /// never be cleaned up.
    ended: AtomicBool,
    /// Whether the peer wants its pops answered without a further wait.
    hurried: AtomicBool,
    closed: AtomicBool,
    closing: Notify,
    /// The requests that the broker has sent to the client and that await a response.
    calls: Calls,
    /// Number of requests that have no response yet.
    unanswered: AtomicUsize,
    /// Number of this connection's requests that are running in their own tasks.
    pub running: AtomicUsize,
    /// Whether a pull or pop of this connection has ever waited in long polling. If so, closing the
    /// connection must clean up the tables of waiting requests.
    pub has_parked: AtomicBool,
    /// The pulls that have found no topic. All gRPC calls of a client share them.
    pub orphaned_pulls: Arc<OrphanedPulls>,
    /// Time of the last write to the connection's socket, in ms since the server started.
    pub(crate) written_at_ms: AtomicU64,
    /// Time in ms for which the reader pauses after the present request, because of a quota.
    pub pause_ms: AtomicU64,
}

#[derive(Default)]
struct Queue {
    items: Vec<Outgoing>,
    bytes: usize,
    /// Bytes that the connection's writer has taken from the queue and not yet written to the
    /// socket.
    writing: usize,
    /// Memory of the queued responses in bytes, as counted against the node's budget for unread
    /// responses.
    memory_bytes: usize,
    /// Memory in bytes of the responses that are being written, as counted against the node's
    /// budget for unread responses.
    writing_memory_bytes: usize,
    reason: Option<CloseReason>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("id", &self.id).field("peer", &self.peer()).finish()
    }
}

impl Connection {
    /// Creates a connection for tests, with its own unlimited memory budget for responses.
    #[cfg(feature = "testing")]
    pub fn new(id: u64, peer: SocketAddr, unread_bytes_max: usize) -> Arc<Self> {
        Self::of_node(id, peer, unread_bytes_max, AnswerBudget::new(usize::MAX))
    }

    /// Creates a connection to `peer`. `id` is unique in the process, and `unread_bytes_max` limits
    /// the bytes queued for the peer.
    pub fn of_node(id: u64, peer: SocketAddr, unread_bytes_max: usize, answers: Arc<AnswerBudget>) -> Arc<Self> {
        let answers = AnswerAccount::new(answers, unread_bytes_max / 2);
        Self::with_account((id, id), peer, unread_bytes_max, answers, Arc::default())
    }

    fn with_account(
        (id, socket_id): (u64, u64),
        peer: SocketAddr,
        unread_bytes_max: usize,
        answers: Arc<AnswerAccount>,
        orphaned_pulls: Arc<OrphanedPulls>,
    ) -> Arc<Self> {
        Arc::new(Self {
            id,
            socket_id,
            socket_peer: peer,
            listener_port: AtomicU16::new(0),
            is_new_at_stable_address: AtomicBool::new(false),
            proxied_peer: OnceLock::new(),
            origin: OnceLock::new(),
            user: OnceLock::new(),
            unread_bytes_max,
            answers,
            requests: RequestAccount::default(),
            queue: Mutex::default(),
            bytes: AtomicUsize::new(0),
            filled: Notify::new(),
            drained: Notify::new(),
            turns: tokio::sync::Mutex::default(),
            ended: AtomicBool::new(false),
            hurried: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            closing: Notify::new(),
            calls: Calls::default(),
            unanswered: AtomicUsize::new(0),
            running: AtomicUsize::new(0),
            has_parked: AtomicBool::new(false),
            orphaned_pulls,
            written_at_ms: AtomicU64::new(0),
            pause_ms: AtomicU64::new(0),
        })
    }

    /// Returns the connection's id, which is unique in the process.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the peer's address. Behind a load balancer that sends the PROXY header, this is the
    /// address of the balancer's client.
    pub fn peer(&self) -> SocketAddr {
        *self.proxied_peer.get().unwrap_or(&self.socket_peer)
    }

    /// Consumes the PROXY header of the connection's new socket, if it has one.
    ///
    /// # Errors
    /// Fails like [`TrustedProxies::read_client`].
    pub async fn read_proxy_header(&self, socket: &mut TcpStream, proxies: &TrustedProxies) -> std::io::Result<()> {
        if let Some(client) = proxies.read_client(socket).await? {
            self.proxied_peer.get_or_init(|| client);
        }
        Ok(())
    }

    /// Returns the facts that the connection's handshake has proved about the peer.
    pub fn origin(&self) -> &Origin {
        self.origin.get().unwrap_or(&Origin::Plain)
    }

    /// Records what the handshake has proved about the peer. Called once per connection.
    pub fn set_origin(&self, origin: Origin) {
        self.origin.set(origin).expect("a connection has one handshake");
    }

    /// Records who has sent a request. The connection counts for its first user.
    pub fn note_caller(&self, caller: &ledgermq_security::Caller) {
        if let Some(user) = caller.name() {
            self.user.get_or_init(|| user.into());
        }
    }

    /// Queues an item for the client and wakes the connection's writer task. On a closed connection
    /// the item is dropped.
    pub fn send(&self, item: Outgoing) {
        if self.put(item) {
            self.wake();
        }
    }

    /// Queues an item without waking the writer. Returns true if the queue was empty; the caller
    /// must then call [`Self::wake`].
    pub fn put(&self, item: Outgoing) -> bool {
        // Count one queued response or request as at most about half of the connection's limit of
        // unread bytes. One message may exceed the whole limit, and the next response would then
        // close the connection, however fast the client reads.
        let bytes = item.bytes().min(self.unread_bytes_max / 2 + 1);
        let memory_bytes = item.memory_bytes();
        let mut queue = self.queue.lock();
        if queue.reason.is_some() {
            return false;
        }
        // Only the bytes queued earlier count towards the client's limit, not this item: several
        // large messages may be ready at once for a client that keeps up.
        if queue.bytes + queue.writing > self.unread_bytes_max {
            drop(queue);
            self.close(CloseReason::NotReading);
            return false;
        }
        queue.bytes += bytes;
        queue.memory_bytes += memory_bytes;
        self.answers.add(memory_bytes);
        self.bytes.store(queue.bytes + queue.writing, Ordering::Relaxed);
        queue.items.push(item);
        queue.items.len() == 1
    }

    /// Wakes the task that writes the connection's queued responses.
    pub fn wake(&self) {
        self.filled.notify_one();
    }

    /// Closes the connection: drops the queued items and stops its reader and writer tasks. Only
    /// the first reason is recorded.
    pub fn close(&self, reason: CloseReason) {
        let dropped = {
            let mut queue = self.queue.lock();
            if queue.reason.is_some() {
                return;
            }
            queue.reason = Some(reason);
            queue.bytes = 0;
            self.answers.release(std::mem::take(&mut queue.memory_bytes));
            std::mem::take(&mut queue.items)
        };
        drop(dropped);
        self.ended.store(true, Ordering::Release);
        self.closed.store(true, Ordering::Release);
        self.calls.end();
        self.closing.notify_waiters();
        self.filled.notify_one();
        self.drained.notify_waiters();
    }

    /// Records that the peer has stopped sending. Its pending requests are still answered, but the
    /// broker's own requests to it fail.
    pub fn end(&self) {
        self.ended.store(true, Ordering::Release);
        self.calls.end();
    }

    /// Notes that the peer wants its pops answered without a further wait.
    pub fn hurry(&self) {
        self.hurried.store(true, Ordering::Release);
    }

    /// Whether [`Self::hurry`] was called.
    pub fn is_hurried(&self) -> bool {
        self.hurried.load(Ordering::Acquire)
    }

    /// Whether the peer has stopped sending.
    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Sends a request to the client and waits for the response. The request gets a new opaque
    /// (id).
    ///
    /// # Errors
    /// Returns [`CallError`] if no response arrives. Except after [`CallError::Full`], the client
    /// may have executed the request.
    pub async fn call(&self, mut request: RemotingCommand, timeout: Duration) -> Result<RemotingCommand, CallError> {
        let deadline = Instant::now() + timeout;
        let asking = async {
            let waiting = self.calls.begin().await?;
            request.opaque = waiting.opaque;
            // Queue one request to the client at a time: many large ones at once would exceed its
            // limit of unread bytes and close its connection.
            let _turn = self.answer_turn().await;
            self.send(Outgoing::Command(request));
            Ok(waiting)
        };
        let waiting = timeout_at(deadline, asking).await.map_err(|_| CallError::Full)??;
        timeout_at(deadline, waiting.answered()).await.map_err(|_| CallError::TimedOut(timeout))?
    }

    /// Passes a response from the client to the call that waits for it. Called by the connection's
    /// reader task.
    fn answered(&self, response: RemotingCommand) {
        self.calls.answer(response);
    }

    /// Waits until all requests are answered and all responses are written to the socket, or until
    /// the connection closes.
    pub async fn quiet(&self) {
        loop {
            let drained = self.drained.notified();
            let unanswered = self.unanswered.load(Ordering::Acquire);
            if (unanswered == 0 && self.unread_bytes() == 0) || self.is_closed() {
                return;
            }
            drained.await;
        }
    }

    /// Whether the connection has closed.
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Returns the reason why the connection closed, if it has.
    pub fn close_reason(&self) -> Option<CloseReason> {
        self.queue.lock().reason
    }

    /// Waits until the connection has closed.
    pub async fn closed(&self) {
        loop {
            let closing = self.closing.notified();
            if self.is_closed() {
                return;
            }
            closing.await;
        }
    }

    /// Waits until the bytes that the peer has not read are at most half of the connection's limit.
    /// Call this before building a large response. A peer that reads nothing meanwhile is
    /// disconnected.
    pub async fn room(&self) {
        loop {
            if self.has_room() {
                return;
            }
            let drained = self.drained.notified();
            if self.has_room() || self.is_closed() {
                return;
            }
            if tokio::time::timeout(ROOM_WAIT, drained).await.is_err() {
                self.close(CloseReason::NotReading);
            }
        }
    }

    /// Waits until the client has read enough of its responses ([`Self::room`]), letting one
    /// request through at a time. Hold the guard until the response is queued, or all waiting
    /// requests would count on the same free space.
    pub async fn answer_turn(&self) -> MutexGuard<'_, ()> {
        let turn = self.turns.lock().await;
        self.room().await;
        turn
    }

    /// Calls `respond` during an [`Self::answer_turn`], unless the connection has closed by then.
    pub async fn respond_in_turn(&self, respond: impl FnOnce()) {
        let _turn = self.answer_turn().await;
        if !self.is_closed() {
            respond();
        }
    }

    /// Whether the peer has read enough for a large response to be queued: its unread bytes are at
    /// most half of its limit. For a stranger, and while the node's memory budget for responses is
    /// exhausted, they must fit the connection's small guaranteed allowance instead.
    pub fn has_room(&self) -> bool {
        let unread = self.unread_bytes();
        unread <= self.unread_bytes_max / 2 && (unread <= ALLOWANCE_BYTES || !self.answers.has_only_allowance())
    }

    /// Returns the number of bytes that are queued for the peer or being written.
    pub fn unread_bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the number of responses and calls that are queued for the writer.
    pub fn waiting(&self) -> usize {
        self.queue.lock().items.len()
    }

    /// Waits for queued items and takes all of them. Returns `None` once the connection has closed.
    /// Called by the writer.
    async fn take(&self, spare: Vec<Outgoing>) -> Option<Vec<Outgoing>> {
        let mut spare = spare;
        debug_assert!(spare.is_empty());
        loop {
            {
                let mut queue = self.queue.lock();
                if queue.reason.is_some() {
                    return None;
                }
                if !queue.items.is_empty() {
                    queue.writing = queue.bytes;
                    queue.writing_memory_bytes += std::mem::take(&mut queue.memory_bytes);
                    queue.bytes = 0;
                    std::mem::swap(&mut spare, &mut queue.items);
                    return Some(spare);
                }
            }
            self.filled.notified().await;
        }
    }

    /// Releases the request memory of completed sends that wait in the queue while the connection's
    /// writer is blocked. Normally it is released when their responses are encoded.
    fn release_ended_sends(&self) {
        for item in &mut self.queue.lock().items {
            if let Outgoing::Completed(completed) = item {
                completed.release_claim();
            }
        }
    }

    /// Records that the writer's batch was written to the socket or dropped.
    fn written(&self, now_ms: u64) {
        let mut queue = self.queue.lock();
        queue.writing = 0;
        self.bytes.store(queue.bytes, Ordering::Relaxed);
        let memory_bytes = std::mem::take(&mut queue.writing_memory_bytes);
        drop(queue);
        self.answers.release(memory_bytes);
        self.written_at_ms.store(now_ms, Ordering::Relaxed);
        self.drained.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_protocol::extension::field;
    use ledgermq_protocol::remoting::command::Language;
    use ledgermq_protocol::remoting::command::SerializeType;
    use ledgermq_protocol::remoting::request_code::RequestCode;
    use ledgermq_protocol::remoting::response_code::ResponseCode;
    use ledgermq_state::stamp::Refusal;

    use super::*;
    use crate::connection::budget::Budget;
    use crate::connection::budget::Claim;
    use crate::connection::responder::Responder;

    fn connection(unread_bytes_max: usize) -> Arc<Connection> {
        Connection::new(1, SocketAddr::from(([127, 0, 0, 1], 1)), unread_bytes_max)
    }

    fn command(body: usize) -> Outgoing {
        Outgoing::Command(RemotingCommand::response(0, 1, SerializeType::Json).with_body(vec![0u8; body]))
    }

    /// A client that reads nothing must use bounded memory: it is disconnected and its queue is
    /// dropped.
    #[tokio::test]
    async fn a_client_that_does_not_read_is_closed() {
        let connection = connection(10_000);
        for _ in 0..5 {
            connection.send(command(1_000));
        }
        assert!(!connection.is_closed());
        for _ in 0..6 {
            connection.send(command(1_000));
        }
        assert_eq!(connection.close_reason(), Some(CloseReason::NotReading));
        connection.closed().await;
        assert!(connection.take(Vec::new()).await.is_none());
    }

    /// Responses that together exceed the client's limit, such as 4 MiB messages from two queues,
    /// must still reach a client that reads.
    #[tokio::test]
    async fn large_answers_reach_who_is_not_behind() {
        let connection = connection(8_000);
        connection.send(command(5_000));
        connection.send(command(5_000));
        assert_eq!(connection.take(Vec::new()).await.map(|items| items.len()), Some(2));
    }

    /// A message larger than the client's limit, followed by another response, must not close the
    /// connection. Otherwise it could never be delivered.
    #[tokio::test]
    async fn a_message_larger_than_the_share_reaches_who_reads() {
        let connection = connection(8_000);
        connection.send(command(20_000));
        assert!(!connection.has_room());
        connection.send(command(1));
        assert_eq!(connection.take(Vec::new()).await.map(|items| items.len()), Some(2));
    }

    /// Requests that wait for their client to read earlier responses must continue one at a time,
    /// because their responses together would close the connection.
    #[tokio::test]
    async fn who_waited_for_room_takes_it_in_turn() {
        let connection = connection(10_000);
        connection.send(command(8_000));
        let answering = || {
            let connection = Arc::clone(&connection);
            tokio::spawn(async move {
                let _turn = connection.answer_turn().await;
                connection.send(command(8_000));
            })
        };
        let answering = [answering(), answering(), answering()];
        for _ in 0..4 {
            assert_eq!(connection.take(Vec::new()).await.map(|items| items.len()), Some(1));
            connection.written(1);
        }
        for answering in answering {
            answering.await.unwrap();
        }
        assert!(!connection.is_closed());
    }

    /// Requests with large responses must wait while the client is behind, and continue as soon as
    /// it has read.
    #[tokio::test]
    async fn room_comes_back_with_reading() {
        let connection = connection(10_000);
        connection.send(command(8_000));
        let waiting = tokio::spawn({
            let connection = Arc::clone(&connection);
            async move { connection.room().await }
        });
        connection.take(Vec::new()).await.unwrap();
        assert!(!connection.has_room(), "bytes being written still count as unread");
        connection.written(1);
        waiting.await.unwrap();
        assert_eq!(connection.unread_bytes(), 0);
    }

    /// A Go consumer must get no error for a send-back (a message returned for retry) while there
    /// is no leader, because it would take the error for success. A broker that forwarded the
    /// request must get the error, so that it tries the next leader.
    #[tokio::test]
    async fn who_misreads_a_refusal_gets_none() {
        let from = |language, forwarded: bool| {
            let request = RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, 7);
            let request = RemotingCommand { language, ..request };
            if forwarded { request.with_ext(field::FORWARDED, "1 1000 10.1.2.3:4") } else { request }
        };
        for (request, hears) in
            [(from(Language::Go, false), false), (from(Language::Go, true), true), (from(Language::Java, false), true)]
        {
            let connection = connection(10_000);
            let responder = || Responder::new(Arc::clone(&connection), &request, Claim::default());
            responder().refuse(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, "nobody leads"));
            assert_eq!(connection.waiting(), usize::from(hears), "{request:?}");
            let done = responder();
            let answer = done.command(ResponseCode::SUCCESS);
            done.send(answer);
            assert_eq!(connection.waiting(), usize::from(hears) + 1);
        }
    }

    /// When the memory budget for responses is exhausted, large responses that need their own copy
    /// must be rejected. Small ones and slices of the memory-mapped log must still be sent.
    #[tokio::test]
    async fn a_spent_budget_refuses_only_large_copies() {
        let node = AnswerBudget::new(1 << 20);
        let [holder, other] =
            [1, 2].map(|id| Connection::of_node(id, ([127, 0, 0, 1], 1).into(), 8 << 20, Arc::clone(&node)));
        holder.send(command(1 << 20));
        assert!(!holder.has_room());
        let large = || vec![0; 100_000];
        for (body, is_sent) in
            [(large().into(), false), (vec![0; 100].into(), true), (Bytes::from_owner(large()), true)]
        {
            let responder = Responder::new(Arc::clone(&other), &RemotingCommand::request(1, 1), Claim::default());
            let answer = responder.command(0);
            responder.send_slices(answer, vec![body]);
            assert_eq!(matches!(other.take(Vec::new()).await.unwrap()[..], [Outgoing::Slices(..)]), is_sent);
            other.written(1);
        }
        holder.close(CloseReason::Peer);
        assert_eq!(node.used_bytes(), 0);
    }

    /// One client must not take the whole memory budget for waiting long-poll requests.
    #[test]
    fn a_connection_parks_only_its_share() {
        let (connection, budget) = (connection(10_000), Budget::new(200 << 20));
        let park = || {
            let claim = Claim::of_allowance(1 << 20);
            let mut responder = Responder::new(Arc::clone(&connection), &RemotingCommand::request(1, 1), claim);
            responder.park(&budget).then_some(responder)
        };
        let parked: Vec<_> = std::iter::from_fn(park).collect();
        assert_eq!(parked.len(), 32);
        drop(parked);
        assert!(park().is_some());
    }

    /// A one-way request must get no response, not even an error: the client would mistake it for
    /// the response to another request.
    #[tokio::test]
    async fn oneway_requests_are_never_answered() {
        let connection = connection(10_000);
        let request = RemotingCommand::oneway(15, 7);
        Responder::new(Arc::clone(&connection), &request, Claim::default()).refuse(Refusal::new(1, "no"));
        assert_eq!(connection.unread_bytes(), 0);
    }
}

//! Forwards leader-only requests that arrive at another member. A request is held briefly until
//! there is a leader. It is then served here or forwarded, at most one hop.
//!
//! ```text
//! dispatch (not serving) --> Forwarder waits for a leader
//!     this replica leads  --> local handler
//!     another one leads   --> link --> its response is relayed
//!     no leader in time   --> SERVICE_NOT_AVAILABLE (14)
//! ```
//! Any member serves pulls, but one whose disk hangs forwards them, because it receives no new
//! messages. A removed replica forwards nearly all requests, to the leader that
//! [`ledgermq_broker::members::former`] finds.
//!
//! Official clients keep using an address for up to 30 s, so their sends must succeed at a member
//! that does not lead. Requests that wait for a leader count against the node's memory limit for
//! requests, and their number is limited too.

mod pop;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::send::recall::OtherGroups;
use ledgermq_broker::members::{ANSWER_MAX, MemberLinks, header_is_full, on_behalf};
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::service::Stage;
use ledgermq_broker_clients::group::Lookup;
use ledgermq_dledger::{RaftId, RoleView};
use ledgermq_net::link::LinkError;
use ledgermq_protocol::extension::{Forwarded, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, PullMessage};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;
use tokio::time::Instant;

/// Maximum time that a request waits for a leader. It covers an election, and leaves time for a
/// retry within the sender's default timeout of 3 s.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Maximum time that a former leader which is cut off from its group ([`RoleView::alone`]) holds a
/// request while it waits for a leader. That node cannot learn of the new leader, so its clients
/// should soon try elsewhere. The short wait still throttles clients that retry at once.
const WAIT_ALONE: Duration = Duration::from_millis(50);

/// Maximum time in ms that the leader may park a forwarded pull. It must be less than
/// [`ANSWER_MAX`], whereas clients request 15 s or more.
const PULL_HOLD_MS: u64 = 5_000;

/// The header field with a pull's long-poll timeout, in ms.
const SUSPEND_TIMEOUT: &str = "suspendTimeoutMillis";

/// Maximum number of requests per group that are waiting for a leader or being forwarded. Further
/// ones get SYSTEM_BUSY. Long polls count against the budget for parked requests instead.
const HELD_MAX: usize = 4_096;

/// Pause before retrying a leader that rejected a request or was unreachable.
const PAUSE: Duration = Duration::from_millis(20);

/// Time for which a forwarded request still waits for a former leader's response after a newer term
/// has begun. After a planned hand-over that leader still responds, so giving up at once would fail
/// requests needlessly.
const FORMER_LEADER_GRACE: Duration = Duration::from_secs(1);

/// The gRPC gateway's handler for requests from other nodes. The gateway is in a higher layer than
/// the table of requests, so the table cannot name that handler.
pub(crate) type GatewayHandler = Box<dyn Fn(&Replica, RemotingCommand, Responder) + Send + Sync>;

/// A request for the leader, with the facts from its row in the table of requests.
pub(crate) struct LeaderRequest {
    pub(crate) command: RemotingCommand,
    pub(crate) is_pull: bool,
    pub(crate) is_repeatable: bool,
    pub(crate) is_change: bool,
}

/// Forwards the requests of one broker group to its leader.
pub struct Forwarder {
    replica: Arc<Replica>,
    links: Arc<MemberLinks>,
    held: AtomicUsize,
    /// When a client last sent a leader-only request here, in ms since the replica started. 0 means
    /// never.
    asked_ms: AtomicU64,
    /// Serves the gRPC calls that other nodes pass on. The gateway sets it as the node starts.
    pub gateway: OnceLock<GatewayHandler>,
    /// Passes a recall on to the other Raft groups. The gateway sets it as the node starts.
    pub other_groups: OnceLock<OtherGroups>,
}

/// The result of waiting for a leader.
enum Leader {
    /// This replica is the leader and is ready to serve.
    Here,
    /// Another member is the leader. Holds its Raft id and term.
    There(RaftId, u64),
    /// No leader was found in time.
    Nowhere(RoleView),
}

impl Forwarder {
    /// Creates the forwarder for one replica. Connections are opened on first use.
    pub fn new(links: Arc<MemberLinks>) -> Arc<Self> {
        let replica = Arc::clone(links.replica());
        Arc::new(Self {
            replica,
            links,
            held: AtomicUsize::new(0),
            asked_ms: AtomicU64::new(0),
            gateway: OnceLock::new(),
            other_groups: OnceLock::new(),
        })
    }

    /// Returns the connections over which requests are forwarded.
    pub fn links(&self) -> &Arc<MemberLinks> {
        &self.links
    }

    /// Holds a request that this replica cannot serve now, and forwards it once there is a leader.
    /// If this replica becomes the leader, `here` serves it.
    pub(crate) fn hold(
        self: &Arc<Self>,
        request: LeaderRequest,
        mut responder: Responder,
        here: impl FnOnce(RemotingCommand, Responder) + Send + 'static,
    ) {
        // A long poll counts against the budget for parked requests, not the limit of forwarded
        // requests. Otherwise idle consumers would leave no capacity for sends.
        let is_long_poll = request.command.code == RequestCode::NOTIFICATION
            || request.is_pull
            || pop::poll_time(&request.command, &responder).is_some();
        if is_long_poll && responder.park(self.replica.clients.pops.budget()) {
            let forwarder = Arc::clone(self);
            return drop(tokio::spawn(async move { forwarder.run(request, responder, here).await }));
        }
        if self.held.fetch_add(1, Ordering::Relaxed) >= HELD_MAX {
            self.held.fetch_sub(1, Ordering::Relaxed);
            let remark = format!("[TIMEOUT_CLEAN_QUEUE] {HELD_MAX} requests are already waiting for a leader");
            return responder.refuse(Refusal::new(ResponseCode::SYSTEM_BUSY, remark));
        }
        let held = HeldRequest(Arc::clone(self));
        tokio::spawn(async move { held.0.run(request, responder, here).await });
    }

    /// Records that a client has sent a leader-only request to this replica.
    pub fn note_leader_request(&self) {
        self.asked_ms.store(self.replica.now_ms().max(1), Ordering::Relaxed);
    }

    /// Returns the time since a client last sent a leader-only request here, or `None` if none ever
    /// did.
    pub fn time_since_leader_request(&self) -> Option<Duration> {
        match self.asked_ms.load(Ordering::Relaxed) {
            0 => None,
            at => Some(Duration::from_millis(self.replica.now_ms().saturating_sub(at))),
        }
    }

    async fn run(&self, request: LeaderRequest, responder: Responder, here: impl FnOnce(RemotingCommand, Responder)) {
        let LeaderRequest { command: request, is_pull, is_repeatable, is_change } = request;
        let forwarded = responder.forwarded();
        let wait = forwarded.map_or(WAIT_MAX, |mark| Duration::from_millis(mark.wait_ms).min(WAIT_MAX));
        let deadline = Instant::now() + wait;
        let mut asked = None;
        let mut refusal = None;
        loop {
            match self.leader(deadline, forwarded, asked.take()).await {
                // A pop whose client has left during the wait is dropped, because it would take
                // messages for nobody.
                _ if request.code == RequestCode::POP_MESSAGE && responder.connection().is_closed() => return,
                _ if is_change && responder.check_client_waits().is_err() => return,
                Leader::Here => return here(request, responder),
                Leader::Nowhere(role) => match refusal {
                    Some(refusal) => return responder.relay(refusal),
                    None => return responder.refuse(self.replica.identity().not_leader(role.leader, role.term)),
                },
                Leader::There(..) if is_pop_without_room(&request, &responder) => {
                    return responder.refuse_for_lack_of_room();
                }
                Leader::There(leader, term) => {
                    match self.forward(&request, &responder, (leader, term), deadline, is_pull).await {
                        // The supposed leader did not execute the request: it no longer leads, or
                        // lacks disk space. Retry, and relay this response if no other one arrives.
                        Ok(answer) if answer.code == ResponseCode::SERVICE_NOT_AVAILABLE => {
                            refusal = Some(answer);
                            asked = Some((leader, term));
                        }
                        Ok(answer) => return responder.relay(answer),
                        Err(LinkError::NotSent | LinkError::NotNode) => asked = Some((leader, term)),
                        Err(LinkError::Lost) if is_repeatable => asked = Some((leader, term)),
                        Err(LinkError::Lost) => {
                            let remark = format!(
                                "the request was forwarded to member {leader}, the leader of {}, and no response \
                             arrived: the outcome is unknown, it may or may not have been stored",
                                self.replica.identity().broker_name
                            );
                            return responder.refuse(Refusal::new(ResponseCode::SYSTEM_ERROR, remark));
                        }
                    }
                }
            }
        }
    }

    /// Waits until there is a leader to send to. `asked` is a leader that has just failed; it is
    /// retried only after a pause.
    async fn leader(
        &self,
        deadline: Instant,
        forwarded: Option<Forwarded>,
        mut asked: Option<(RaftId, u64)>,
    ) -> Leader {
        let mut roles = self.replica.log.handle.watch_role();
        let mut told = self.replica.service.watch();
        let mut gate = self.replica.log.gate.watch();
        let own = self.replica.identity().raft_id;
        let deadline_alone = deadline.min(Instant::now() + WAIT_ALONE);
        loop {
            roles.mark_unchanged();
            told.mark_unchanged();
            let role = self.replica.leader();
            let deadline = if role.alone { deadline_alone } else { deadline };
            let open = *gate.borrow_and_update();
            // Forward at most one hop. If the term differs or this replica does not lead, the
            // forwarding member must find the leader itself.
            if forwarded.is_some_and(|mark| mark.term != role.term || role.leader != Some(own)) {
                return Leader::Nowhere(role);
            }
            if role.serves() && open {
                return Leader::Here;
            }
            if let Some(leader) = role.leader
                && leader != own
                && asked != Some((leader, role.term))
            {
                return Leader::There(leader, role.term);
            }
            self.replica.service.needs_leader.notify_one();
            let pause = asked.map_or(deadline, |_| deadline.min(Instant::now() + PAUSE));
            tokio::select! {
                // A stopping node drops the senders of the watch channels. The `Ok` patterns then
                // never match, and only the deadline ends the wait.
                Ok(()) = roles.changed() => {}
                Ok(()) = told.changed() => {}
                Ok(()) = gate.changed() => {}
                () = tokio::time::sleep_until(pause) => asked = None,
            }
            if Instant::now() >= deadline {
                return Leader::Nowhere(role);
            }
        }
    }

    /// Lets the leader serve a request, and returns its response.
    async fn forward(
        &self,
        request: &RemotingCommand,
        responder: &Responder,
        (leader, term): (RaftId, u64),
        deadline: Instant,
        is_pull: bool,
    ) -> Result<RemotingCommand, LinkError> {
        let answer = match pop::poll_time(request, responder) {
            Some(poll) => self.poll_for_pop(request, responder, poll, (leader, term), deadline).await,
            None if is_pull => {
                self.pass_on(&self.pull_for_leader(request, responder)?, responder, leader, term, deadline).await
            }
            None => self.pass_on(request, responder, leader, term, deadline).await,
        }?;
        if let Some(give_back) = pop::give_back_request(request, &answer, responder) {
            // Ignore a failure: the messages then come again after their invisible time.
            let _ = Box::pin(async move { self.pass_on(&give_back, responder, leader, term, deadline).await }).await;
        }
        Ok(answer)
    }

    /// Returns a pull as the leader must get it: with a short wait, and with its subscription.
    fn pull_for_leader(&self, pull: &RemotingCommand, responder: &Responder) -> Result<RemotingCommand, LinkError> {
        let mut pull = pull.clone();
        let held_ms = pull.ext.get(SUSPEND_TIMEOUT).and_then(|ms| ms.parse().ok()).unwrap_or(0);
        pull.ext.try_insert(SUSPEND_TIMEOUT, &PULL_HOLD_MS.min(held_ms).to_string()).map_err(|_| LinkError::NotSent)?;
        if self.replica.is_removed() {
            self.add_subscription(&mut pull, responder);
        }
        Ok(pull)
    }

    async fn pass_on(
        &self,
        request: &RemotingCommand,
        responder: &Responder,
        leader: RaftId,
        term: u64,
        deadline: Instant,
    ) -> Result<RemotingCommand, LinkError> {
        let Some(link) = self.links.link(leader) else {
            return Err(LinkError::NotSent);
        };
        let wait_ms = deadline.saturating_duration_since(Instant::now()).as_millis() as u64;
        let request = match on_behalf(request, responder, term, wait_ms) {
            Ok(marked) => marked,
            Err(limit) => return Ok(header_is_full(responder, limit)),
        };
        if responder.is_oneway() {
            link.tell(request).await?;
            return Ok(responder.command(ResponseCode::SUCCESS));
        }
        let mut answer = tokio::select! {
            biased;
            answer = tokio::time::timeout(ANSWER_MAX, link.ask(request)) => answer.map_err(|_| LinkError::Lost)??,
            () = self.outlast(term) => return Err(LinkError::Lost),
        };
        if let Some(address) = self.replica.identity().address_of(leader) {
            // The leader's address is only a hint, so omit it if the header is full.
            let _ = answer.ext.try_insert(field::LEADER, &address);
            let _ = answer.ext.try_insert(field::TERM, &term.to_string());
        }
        Ok(answer)
    }

    /// Adds the consumer's subscription to its pull. A leader that has just joined the group gets
    /// no heartbeat before the consumer fetches its routes again, and would refuse the pull.
    fn add_subscription(&self, request: &mut RemotingCommand, responder: &Responder) {
        let Ok(pull) = request.header::<PullMessage>() else { return };
        let (consumers, connection) = (&self.replica.clients.consumers, responder.connection().id());
        if pull.sys_flag & FLAG_SUBSCRIPTION == 0
            && let Lookup::Found(known) = consumers.subscription_of(&pull.consumer_group, &pull.topic, connection)
            && known.version >= pull.sub_version
        {
            // The flag comes last, so a full header leaves the pull as it was.
            let flags = (pull.sys_flag | FLAG_SUBSCRIPTION).to_string();
            let fields =
                [("subscription", &known.expression), ("expressionType", &known.expression_type), ("sysFlag", &flags)];
            let _ = fields.into_iter().try_for_each(|(name, value)| request.ext.try_insert(name, value));
        }
    }

    /// Waits until `term` has ended and its leader has had time for its last responses. A frozen
    /// leader keeps its connections open, so no error would end the wait for it.
    async fn outlast(&self, term: u64) {
        let (mut roles, service) = (self.replica.log.handle.watch_role(), &self.replica.service);
        let mut told = service.watch();
        // The end of the log or of the replica counts as the end of the term too.
        tokio::select! {
            _ = roles.wait_for(|role| role.term > term && !self.replica.is_removed()) => {}
            _ = told.wait_for(|role| role.term > term || service.stage() == Stage::Closed) => {}
        }
        tokio::time::sleep(FORMER_LEADER_GRACE).await;
    }
}

/// Whether this is a pop that must not be forwarded because the memory budget for responses is
/// full. Dropping the leader's response afterwards would waste a delivery attempt of each popped
/// message.
fn is_pop_without_room(request: &RemotingCommand, responder: &Responder) -> bool {
    request.code == RequestCode::POP_MESSAGE && !responder.connection().answers.has_backlog_room()
}

/// Guard that counts a request as waiting for a leader, or being forwarded, until it is dropped.
struct HeldRequest(Arc<Forwarder>);

impl Drop for HeldRequest {
    fn drop(&mut self) {
        self.0.held.fetch_sub(1, Ordering::Relaxed);
    }
}

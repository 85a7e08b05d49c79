//! Rebalancing: fetches the group's members, takes this member's share of the queues, and releases
//! the rest.
//!
//! A rebalance runs periodically. It also runs when a broker reports a membership change, when a
//! route changes, or when a released queue must be taken again. If the member list is unavailable,
//! the assignment stays unchanged.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ledgermq_protocol::consumer_list::ConsumerList;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::group::ConsumerListByGroup;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use tokio::sync::watch;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use super::allocation::share;
use super::{Consume, Shared, Stop, Taken};
use crate::consumer::member::config::ConsumeMode;
use crate::core::Ask;
use crate::denial::DENIED_PAUSE;
use crate::error::{CallError, RouteProblem};
use crate::retry::Attempts;
use crate::route::TopicRoute;

/// Minimum time between two rebalances. It merges notifications, because every broker of every
/// broker name reports the same change.
const GAP: Duration = Duration::from_millis(200);

/// Pause before retrying a failed request for the member list.
const MEMBERS_PAUSE: Duration = Duration::from_millis(500);

/// Maximum wait for the first route of a topic. The rebalance runs again when the route arrives.
const ROUTE_WAIT: Duration = Duration::from_secs(1);

/// Deadline for getting the member list from one broker name, including retries.
const MEMBERS_DEADLINE: Duration = Duration::from_secs(3);

/// Maximum number of attempts within `MEMBERS_DEADLINE`.
const MEMBERS_ATTEMPTS_MAX: u32 = 8;

/// The task that owns the queues of a consumer.
pub(super) struct Rebalance {
    shared: Arc<Shared>,
    consume: Consume,
    held: HashMap<MessageQueue, Held>,
    tasks: JoinSet<()>,
    by_task: HashMap<Id, MessageQueue>,
    /// Old tasks that still have running listeners, although their queue was released and then
    /// assigned again. Each such task ends when its last listener returns.
    finishing: HashMap<Id, watch::Sender<Stop>>,
    assignment: watch::Sender<Vec<MessageQueue>>,
    /// For each topic, the client ids of the group's members at the last rebalance.
    members: HashMap<String, Vec<String>>,
}

/// The handle of a queue's task.
struct Held {
    task: Id,
    stop: watch::Sender<Stop>,
    /// Whether the queue is being released.
    leaving: bool,
    /// Whether the queue was assigned to this member again while being released. An ordered
    /// consumer resumes it once the queue's old task has ended.
    wanted: bool,
}

/// The assignment that a rebalance computed.
struct Plan {
    /// This member's queues, for each topic whose assignment could be computed.
    topics: Vec<(String, Vec<MessageQueue>)>,
    /// For each topic whose queues were divided among the members: its route, and the members'
    /// client ids.
    sharing: HashMap<String, (Arc<TopicRoute>, Vec<String>)>,
    /// The pause before the next rebalance. It is shorter if a member list could not be fetched.
    pause: Duration,
}

/// The result of asking for a group's members.
enum Members {
    /// The client ids of the group's members, sorted.
    Listed(Vec<String>),
    /// No broker name returned the group's member list. The request is repeated after `pause`.
    Unavailable { pause: Duration },
}

impl Rebalance {
    pub(super) fn new(shared: Arc<Shared>, consume: Consume, assignment: watch::Sender<Vec<MessageQueue>>) -> Self {
        Self {
            shared,
            consume,
            held: HashMap::new(),
            tasks: JoinSet::new(),
            by_task: HashMap::new(),
            finishing: HashMap::new(),
            assignment,
            members: HashMap::new(),
        }
    }

    /// Runs until the consumer or its client shuts down.
    pub(super) async fn run(mut self, mut ending: watch::Receiver<Option<Instant>>) {
        let shared = Arc::clone(&self.shared);
        let _running = shared.core.run();
        let mut closing = shared.core.closing();
        let until = tokio::select! {
            until = asked_to_end(&mut ending) => until,
            until = asked_to_end(&mut closing) => until,
            never = self.rebalance_forever() => match never {},
        };
        self.end(until, ending).await;
    }

    /// Rebalances in a loop. Safe to cancel at any `await`, because the set of owned queues changes
    /// only in synchronous code.
    async fn rebalance_forever(&mut self) -> Infallible {
        let shared = Arc::clone(&self.shared);
        let mut routes = shared.core.routes.changes();
        loop {
            routes.mark_unchanged();
            let started = Instant::now();
            let plan = plan(&shared).await;
            let pause = plan.pause;
            self.carry_out(plan);
            let next = tokio::time::sleep_until(started + pause);
            tokio::pin!(next);
            loop {
                tokio::select! {
                    () = &mut next => break,
                    () = shared.wake.notified() => break,
                    // `changed` cannot fail: `shared` keeps the client alive, which owns the
                    // watch's sender.
                    _ = routes.changed() => break,
                    Some(ended) = self.tasks.join_next_with_id() => {
                        if self.ended(ended) {
                            break;
                        }
                    }
                }
            }
            tokio::time::sleep_until(started + GAP).await;
        }
    }

    fn carry_out(&mut self, mut plan: Plan) {
        for (topic, queues) in plan.topics {
            let sharing = plan.sharing.remove(&topic);
            let awaited = sharing.map(|(route, members)| self.queues_of_others(&route, members)).unwrap_or_default();
            let ours: HashSet<&MessageQueue> = queues.iter().collect();
            for (queue, held) in &mut self.held {
                if queue.topic != topic {
                    continue;
                }
                let is_ours = ours.contains(queue);
                held.wanted = held.leaving && is_ours;
                if !held.leaving && !is_ours {
                    held.leaving = true;
                    held.stop.send_replace(Stop::HandOver);
                }
            }
            let ordered = self.shared.config.ordered;
            for queue in queues {
                // Start the queue if it has no task. An unordered queue also starts while its old
                // task still waits for listeners. That is safe, because the old task does not
                // overwrite a newer task's commit.
                if self.held.get(&queue).is_none_or(|held| held.leaving && !ordered) {
                    let handed_over_at = awaited.contains(&queue).then(Instant::now);
                    self.take(Taken { queue, handed_over_at });
                }
            }
        }
        self.publish();
    }

    /// Returns the queues that other live members owned until this rebalance. A new owner must wait
    /// for those members to finish. Records `members` for the next rebalance.
    fn queues_of_others(&mut self, route: &TopicRoute, members: Vec<String>) -> HashSet<MessageQueue> {
        let me = self.shared.core.membership.client_id();
        let others: Vec<String> = members.iter().filter(|id| *id != me).cloned().collect();
        // At this member's first rebalance, assume that the other members shared all queues until
        // now.
        let before = self.members.insert(route.topic().to_owned(), members).unwrap_or_else(|| others.clone());
        // Members of an ordered group wait for the queue's lock, not for its former owner.
        if self.shared.config.ordered || self.shared.config.hand_over_wait.is_zero() {
            return HashSet::new();
        }
        let living = (0..before.len()).filter(|n| others.binary_search(&before[*n]).is_ok());
        living.flat_map(|n| share(route.read_queues(), before.len(), n)).cloned().collect()
    }

    fn take(&mut self, taken: Taken) {
        let queue = taken.queue.clone();
        let (stop, stopped) = watch::channel(Stop::No);
        let task = self.tasks.spawn((self.consume)(taken, stopped)).id();
        self.by_task.insert(task, queue.clone());
        if let Some(before) = self.held.insert(queue, Held { task, stop, leaving: false, wanted: false }) {
            self.by_task.remove(&before.task);
            self.finishing.insert(before.task, before.stop);
        }
    }

    /// Handles the end of a queue's task. Returns whether to take the queue again, because it was
    /// reassigned to this member or its lock was lost.
    fn ended(&mut self, ended: Result<(Id, ()), JoinError>) -> bool {
        let (id, ()) = ended.unwrap_or_else(|error| {
            error!(%error, "a queue's task failed because of a bug and is restarted");
            (error.id(), ())
        });
        let Some(queue) = self.by_task.remove(&id) else {
            self.finishing.remove(&id);
            return false;
        };
        let Some(held) = self.held.remove(&queue) else { return false };
        held.wanted || !held.leaving
    }

    fn publish(&self) {
        let mut ours: Vec<MessageQueue> =
            self.held.iter().filter(|(_, held)| !held.leaving).map(|(queue, _)| queue.clone()).collect();
        ours.sort();
        self.shared.queue_count.store(ours.len(), Ordering::Relaxed);
        self.assignment.send_if_modified(|held| {
            let changed = *held != ours;
            if changed {
                info!(group = self.shared.config.group, queues = ours.len(), "assignment changed");
                *held = ours;
            }
            changed
        });
    }

    fn stop_all(&self, until: Instant) {
        for stop in self.held.values().map(|held| &held.stop).chain(self.finishing.values()) {
            stop.send_replace(Stop::Shutdown(until));
        }
    }

    /// Stops the tasks of all queues and leaves the group.
    async fn end(mut self, mut until: Instant, mut ending: watch::Receiver<Option<Instant>>) {
        self.stop_all(until);
        self.assignment.send_replace(Vec::new());
        loop {
            tokio::select! {
                ended = self.tasks.join_next() => if ended.is_none() { break },
                // A further shutdown call may have set an earlier deadline for the running
                // listeners.
                Ok(()) = ending.changed() => {
                    until = ending.borrow_and_update().map_or(until, |sooner| sooner.min(until));
                    self.stop_all(until);
                }
            }
        }
        let group = &self.shared.config.group;
        self.shared.core.inbound.unwatch_group(group);
        self.shared.core.membership.leave_consumer(group).await;
        debug!(group, "consumer ended");
    }
}

/// Waits for a shutdown request, and returns the deadline for running listeners.
async fn asked_to_end(ending: &mut watch::Receiver<Option<Instant>>) -> Instant {
    loop {
        if let Some(until) = *ending.borrow_and_update() {
            return until;
        }
        if ending.changed().await.is_err() {
            return Instant::now();
        }
    }
}

/// Computes this member's share of each topic whose route and member list are available.
async fn plan(shared: &Shared) -> Plan {
    let mut plan = Plan { topics: Vec::new(), sharing: HashMap::new(), pause: shared.config.rebalance_interval };
    // Topics on the same broker names have the same member list, so fetch that list only once.
    let mut members_at: HashMap<Vec<String>, Members> = HashMap::new();
    for topic in shared.pullers.keys() {
        let route = match shared.core.routes.route(topic, Instant::now() + ROUTE_WAIT).await {
            Ok(route) => route,
            Err(RouteProblem::TopicNotExist(_)) if names::is_retry_topic(topic) => continue,
            Err(problem) => {
                if !problem.denial(false).is_some_and(|denial| shared.denials.report(&denial)) {
                    warn!(topic, %problem, "cannot consume this topic yet: no route");
                }
                continue;
            }
        };
        if shared.config.mode == ConsumeMode::Broadcasting {
            plan.topics.push((topic.clone(), route.read_queues().to_vec()));
            continue;
        }
        if route.read_queues().is_empty() {
            plan.topics.push((topic.clone(), Vec::new()));
            continue;
        }
        let names = broker_names(&route);
        if !members_at.contains_key(&names) {
            members_at.insert(names.clone(), members(shared, topic, &names).await);
        }
        let members = match &members_at[&names] {
            Members::Listed(members) => members,
            Members::Unavailable { pause } => {
                plan.pause = plan.pause.min(*pause);
                continue;
            }
        };
        let me = members.iter().position(|id| id == shared.core.membership.client_id());
        // A member that the broker left out of the group's member list stands by, and gets no
        // queues.
        let queues = me.map(|me| share(route.read_queues(), members.len(), me).to_vec());
        plan.topics.push((topic.clone(), queues.unwrap_or_default()));
        plan.sharing.insert(topic.clone(), (route, members.clone()));
    }
    plan
}

fn broker_names(route: &TopicRoute) -> Vec<String> {
    let names: BTreeSet<&String> = route.read_queues().iter().map(|queue| &queue.broker_name).collect();
    names.into_iter().cloned().collect()
}

/// Returns the group's members from the first broker name that answers and knows this member. All
/// members try the broker names in the same order, so that they get the same list.
async fn members(shared: &Shared, topic: &str, names: &[String]) -> Members {
    let group = &shared.config.group;
    let header = ConsumerListByGroup { consumer_group: group.clone() };
    let request = RemotingCommand::request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, 0).with_header(&header);
    for broker_name in names {
        let timeout = shared.core.config.attempt_timeout.min(MEMBERS_DEADLINE / 2);
        let ask = Ask { broker_name, topic: Some(topic), timeout, is_read: true };
        let mut attempts = Attempts::new(MEMBERS_DEADLINE, MEMBERS_ATTEMPTS_MAX);
        let (addr, answer) = match shared.core.call(&ask, &request, &mut attempts, |_| false).await {
            Ok(answered) => answered,
            Err(error) => {
                debug!(group, broker_name, %error, "the request for the group's members failed");
                continue;
            }
        };
        let remark = answer.remark.unwrap_or_default();
        if let Some(denial) = CallError::denial(&addr, answer.code, &remark, false) {
            shared.denials.report(&denial);
            return Members::Unavailable { pause: DENIED_PAUSE };
        }
        if answer.code != ResponseCode::SUCCESS {
            // The broker has not received this member's heartbeat yet.
            debug!(group, addr, remark, "the broker does not know the group's members");
            continue;
        }
        match ConsumerList::from_json(&answer.body) {
            Ok(ConsumerList { consumer_id_list: mut ids }) => {
                ids.sort_unstable();
                ids.dedup();
                // A remark in the response means that the broker left this member out of the member
                // list on purpose, because other members already subscribe to everything that this
                // member does.
                let stands_by = !remark.is_empty();
                if stands_by || ids.iter().any(|id| id == shared.core.membership.client_id()) {
                    return Members::Listed(ids);
                }
                debug!(group, addr, "the broker does not know this member yet");
            }
            Err(error) => warn!(group, addr, %error, "cannot parse the group's member list"),
        }
    }
    Members::Unavailable { pause: MEMBERS_PAUSE }
}

//! QUERY_ASSIGNMENT: broker-side rebalancing. Returns the queues of a consumer, and whether it
//! pulls or pops them.
//!
//! The queues of all brokers are divided using the name server's route and the members that sent
//! heartbeats to this replica. So every broker, leader or not, computes the same assignment. If the
//! assignment cannot be determined, the client keeps its current queues.

use std::sync::Arc;

use ledgermq_broker_clients::group::Sharers;
use ledgermq_protocol::heartbeat::MessageModel;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::names;
use ledgermq_protocol::pop::{Assignment, Assignments, QueryAssignment, RequestMode};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pop::ANY_QUEUE;
use ledgermq_protocol::route::{PERM_READ, TopicRouteData};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::{GroupMode, GroupTopic};

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::handler::parse::body;
use crate::namesrv::routes::Route;
use crate::replica::Replica;

/// Responds with the queues assigned to the requesting consumer.
pub async fn query(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    let message_queue_assignments = assigned(&replica, &request, responder).await?;
    Ok(success().with_body(Assignments { message_queue_assignments }.to_json()))
}

async fn assigned(
    replica: &Replica,
    request: &RemotingCommand,
    responder: &Responder,
) -> Result<Option<Vec<Assignment>>, Refusal> {
    let asked: QueryAssignment = body(request)?;
    let queues = match replica.routes.of(&asked.topic).await {
        Route::Found(route) => queues_of(&asked.topic, &route),
        // The topic does not exist yet, as with the retry topic of a group that has had no retries.
        Route::NoTopic => return Ok(Some(Vec::new())),
        Route::Unknown => return Ok(None),
        Route::NoNameServer => own_queues(replica, &asked.topic),
    };
    let mode = mode_of(replica, &asked);
    let sharers =
        replica.clients.consumers.sharers(&asked.consumer_group, responder.connection().id(), responder.client().ip());
    let share = match (asked.message_model, sharers) {
        (MessageModel::Broadcasting, _) => Some(queues),
        (_, Sharers::Cohort(members)) => share_of(&asked, mode, &queues, &members),
        (_, Sharers::StandIns(_)) => Some(Vec::new()),
        (_, Sharers::Unknown) => None,
    };
    let mode = if mode.is_some() { RequestMode::Pop } else { RequestMode::Pull };
    let assignment = |message_queue| Assignment { message_queue, mode };
    Ok(share.map(|share| share.into_iter().map(assignment).collect()))
}

/// Returns the group's pop settings for the topic, or `None` if it pulls. Retry topics are always
/// pulled.
fn mode_of(replica: &Replica, asked: &QueryAssignment) -> Option<GroupMode> {
    let topic = replica.tables().topic(&asked.topic).filter(|_| !names::is_retry_topic(&asked.topic))?;
    let of = GroupTopic { group: asked.consumer_group.as_str().into(), topic: topic.key().clone() };
    replica.tables().mode(&of).filter(|mode| mode.pops)
}

/// Returns all readable queues of a route, in the order in which clients sort them.
fn queues_of(topic: &str, route: &TopicRouteData) -> Vec<MessageQueue> {
    let readable = route.queue_datas.iter().filter(|data| data.perm & PERM_READ != 0);
    let mut queues: Vec<MessageQueue> = readable
        .flat_map(|data| {
            let broker_name = &data.broker_name;
            let queue =
                move |queue_id| MessageQueue { broker_name: broker_name.clone(), queue_id, topic: topic.to_owned() };
            (0..data.read_queue_nums).map(queue)
        })
        .collect();
    queues.sort_unstable();
    queues
}

fn own_queues(replica: &Replica, topic: &str) -> Vec<MessageQueue> {
    let queues = replica.tables().topic(topic).map_or(0, |topic| topic.settings().read_queues as i32);
    let broker_name = &replica.identity().broker_name;
    let queue = |queue_id| MessageQueue { broker_name: broker_name.clone(), queue_id, topic: topic.to_owned() };
    (0..queues).map(queue).collect()
}

/// Returns the queues of one client, or `None` if the client has sent no heartbeat or its strategy
/// is unknown.
fn share_of(
    asked: &QueryAssignment,
    mode: Option<GroupMode>,
    queues: &[MessageQueue],
    members: &[String],
) -> Option<Vec<MessageQueue>> {
    let own = members.iter().position(|member| *member == asked.client_id)?;
    let by_circle = match asked.strategy_name.as_str() {
        "AVG" => false,
        "AVG_BY_CIRCLE" => true,
        _ => return None,
    };
    let share = |member| share_of_member(queues, member, members.len(), by_circle);
    let Some(GroupMode { shared_by, .. }) = mode else { return Some(share(own)) };
    let shared_by = shared_by as usize;
    if shared_by == 0 || shared_by >= members.len() - 1 {
        let mut brokers: Vec<MessageQueue> =
            queues.iter().map(|queue| MessageQueue { queue_id: ANY_QUEUE, ..queue.clone() }).collect();
        brokers.dedup();
        return Some(brokers);
    }
    if members.len() > queues.len() {
        // There are more members than queues, but each member must get one.
        return Some(queues.get(own % queues.len().max(1)).into_iter().cloned().collect());
    }
    Some((0..=shared_by).flat_map(|next| share((own + next) % members.len())).collect())
}

/// Returns the queues that client-side rebalancing would give to a member.
fn share_of_member(queues: &[MessageQueue], member: usize, members: usize, by_circle: bool) -> Vec<MessageQueue> {
    if by_circle {
        return queues.iter().skip(member).step_by(members).cloned().collect();
    }
    let (each, more) = (queues.len() / members, queues.len() % members);
    let from = member * each + member.min(more);
    queues[from..from + each + usize::from(member < more)].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(share: Option<Vec<MessageQueue>>) -> Vec<i32> {
        share.expect("the client has an assignment").iter().map(|queue| queue.queue_id).collect()
    }

    /// Assignments must match those that clients compute. An unassigned queue is never consumed,
    /// and one assigned twice is consumed twice.
    #[test]
    fn shares_are_those_that_clients_compute() {
        let queue = |queue_id| MessageQueue { broker_name: "a".into(), queue_id, topic: "T".into() };
        let queues: Vec<MessageQueue> = (0..8).map(queue).collect();
        let members = ["x".to_owned(), "y".to_owned(), "z".to_owned()];
        let asked = |client: &str, strategy: &str| QueryAssignment {
            client_id: client.into(),
            strategy_name: strategy.into(),
            ..QueryAssignment::default()
        };
        let share = |client, strategy, mode| share_of(&asked(client, strategy), mode, &queues, &members);
        let pulled = ["x", "y", "z"].map(|client| ids(share(client, "AVG", None)));
        assert_eq!(pulled, [vec![0, 1, 2], vec![3, 4, 5], vec![6, 7]]);
        assert_eq!(ids(share("y", "AVG_BY_CIRCLE", None)), [1, 4, 7]);
        assert_eq!((share("w", "AVG", None), share("x", "CONSISTENT_HASH", None)), (None, None));
        let pops = |shared_by| Some(GroupMode { pops: true, shared_by });
        assert_eq!(ids(share("x", "AVG", pops(0))), [ANY_QUEUE]);
        assert_eq!(ids(share("z", "AVG", pops(1))), [6, 7, 0, 1, 2]);
        assert_eq!(ids(share("z", "AVG", pops(2))), [ANY_QUEUE]);
        let few = share_of(&asked("z", "AVG"), pops(1), &queues[..2], &members);
        assert_eq!(ids(few), [0]);
        assert_eq!(ids(share_of(&asked("z", "AVG"), pops(1), &[], &members)), [0; 0]);
    }
}

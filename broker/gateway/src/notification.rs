//! Asks a Raft group's leader whether a consumer group can pop messages of a topic. The question is
//! a NOTIFICATION that the node sends for itself, on behalf of all its consumers.
//!
//! The question also makes the leader store the start of a new consumer group.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::handler::pop::start::is_started;
use ledgermq_broker_clients::parked::{HOLD_FORWARDED_MAX, Urgent};
use ledgermq_grpc::pb::Code;
use ledgermq_protocol::extension::field;
use ledgermq_protocol::heartbeat::TYPE_TAG;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pop::{ANY_QUEUE, INIT_LAST, MESSAGES_MAX, NotificationResponse, PopMessage};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::Caller;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::local_group::LocalGroup;

/// Time for which a leader holds a question while it has no messages.
pub(super) const HOLD: Duration = HOLD_FORWARDED_MAX;

/// Time that a Raft group of other nodes has for its response, beyond the time of holding.
const ANSWER_WAIT: Duration = Duration::from_secs(3);

/// Maximum number of questions in flight that start the subscriptions of one client.
const STARTS_MAX: usize = 64;

/// The messages that a consumer waits for.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Interest {
    pub(super) group: String,
    pub(super) topic: String,
    /// The type of the filter, as Remoting names it.
    pub(super) expression_type: &'static str,
    pub(super) expression: String,
}

/// A leader's response.
#[derive(Debug, Clone, Copy)]
pub(super) enum News {
    /// A pop is worth trying. A priority topic also tells its most urgent messages.
    Messages(Option<Urgent>),
    Nothing,
}

/// Returns a call with the node's rights, which outlives the client's `call` and shares none of its
/// budgets. The response to such a call must never reach a client.
pub(super) fn own_call(call: &Call) -> Call {
    let connection = call.connection.apart();
    Call { caller: Caller::Node, deadline: None, connection, claim: Arc::default(), ..call.clone() }
}

/// Asks the Raft group `broker`, whose leader waits up to `hold` for messages. `call` comes from
/// [`own_call`].
///
/// # Errors
/// Fails if the Raft group does not respond, or would refuse a pop.
pub(super) async fn ask(
    gateway: &Gateway,
    call: &Call,
    broker: &str,
    interest: &Interest,
    hold: Duration,
) -> Result<News, Failure> {
    let request = question(interest, hold);
    let answer = match gateway.group(broker) {
        Some(local) => local.exchange(call, request).await?.command,
        None => match Box::pin(timeout(hold + ANSWER_WAIT, gateway.remote.ask(broker, request))).await {
            Ok(Ok(answer)) => answer,
            _ => return Err(Failure::new(Code::HaNotAvailable, format!("broker {broker} does not respond"))),
        },
    };
    if answer.code != ResponseCode::SUCCESS {
        return Err(Failure::of_response(&answer));
    }
    let told = answer.header::<NotificationResponse>().map_err(|error| Failure::internal(error.to_string()))?;
    if told.polling_full {
        return Err(Failure::new(Code::TooManyRequests, "too many pops are waiting"));
    }
    // The leader of an older release stores a consumer group's start only for a pop.
    let needs_pop = hold.is_zero() && answer.ext.get(field::WATCH).is_none();
    Ok(if told.has_message || needs_pop { News::Messages(Urgent::of(&answer)) } else { News::Nothing })
}

fn question(interest: &Interest, hold: Duration) -> RemotingCommand {
    let pop = PopMessage {
        consumer_group: interest.group.clone(),
        topic: interest.topic.clone(),
        queue_id: ANY_QUEUE,
        max_msg_nums: MESSAGES_MAX,
        invisible_ms: 0,
        poll_ms: hold.as_millis() as i64,
        born_ms: None,
        init_mode: Some(INIT_LAST),
        expression_type: Some(interest.expression_type.to_owned()),
        expression: Some(interest.expression.clone()),
        order: None,
        attempt_id: None,
    };
    let request = RemotingCommand::request(RequestCode::NOTIFICATION, 0).with_header(&pop);
    request.with_ext(field::GRPC_CONSUMER, "true").with_ext(field::WITH_RETRIES, "true").with_ext(field::WATCH, "true")
}

/// Stores the start of a consumer group in `places`, each a broker name and a topic. The caller
/// must have checked the client's rights. A failure is ignored, because the first receive in a Raft
/// group stores the start too.
pub(super) async fn start_all(gateway: &Arc<Gateway>, call: &Call, group: &str, places: &[(String, &str)]) {
    let mut asked = JoinSet::new();
    for (broker, topic) in places {
        let local = gateway.group(broker);
        let replica = local.as_deref().map(LocalGroup::replica);
        if replica.is_some_and(|it| it.tables().topic(topic).is_some_and(|topic| is_started(it, group, &topic))) {
            continue;
        }
        if asked.len() == STARTS_MAX {
            asked.join_next().await;
        }
        let (group, topic) = (group.to_owned(), (*topic).to_owned());
        let interest = Interest { group, topic, expression_type: TYPE_TAG, expression: String::new() };
        let (gateway, call, broker) = (Arc::clone(gateway), own_call(call), broker.clone());
        asked.spawn(async move { ask(&gateway, &call, &broker, &interest, Duration::ZERO).await });
    }
    while asked.join_next().await.is_some() {}
}

//! HEART_BEAT and UNREGISTER_CLIENT: a client reports its producer and consumer groups, or leaves a
//! group.
//!
//! Every replica accepts these requests, because consumers send them to all replicas and pull from
//! followers while there is no leader. Only the leader creates a group's settings and retry topic
//! in the log.

use std::sync::Arc;
use std::time::Instant;

use ledgermq_broker_clients::group::{
    CLIENT_ID_LEN_MAX, ClientInfo, ConsumerGroups, Consumption, Join, Subscription, Warning,
};
use ledgermq_net::log_gate::LogGate;
use ledgermq_protocol::extension::{field, release_number};
use ledgermq_protocol::heartbeat::{ConsumerData, HeartbeatData, MessageModel, ProducerData, SubscriptionData};
use ledgermq_protocol::message::tags::TagFilter;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::group::UnregisterClient;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::Caller;
use ledgermq_state::filter::{Filter, FilterError};
use ledgermq_state::stamp::Refusal;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::handler::parse::{body, check_group, header};
use crate::handler::pop::start::start_subscribed;
use crate::replica::Replica;

/// Handles a heartbeat. If one of its groups is misconfigured, the response's remark describes the
/// problem.
///
/// Official clients log a remark only if it comes with an error code, and then continue normally.
/// So the leader responds to every second heartbeat of a misconfigured group with an error. The
/// remaining heartbeats must succeed: the Java client learns the broker's version from them, and
/// needs it for SQL92.
pub fn heartbeat(replica: &Arc<Replica>, request: &RemotingCommand, responder: &Responder) -> Handled {
    match take(replica, request, responder)? {
        Some(warning) if warning.is_even_heartbeat && request.language != Language::Rust && replica.serves() => {
            Err(Refusal::new(ResponseCode::SYSTEM_ERROR, format!("the heartbeat was accepted, but {}", warning.text)))
        }
        Some(warning) => Ok(success().with_remark(warning.text)),
        None => Ok(success()),
    }
}

fn take(replica: &Arc<Replica>, request: &RemotingCommand, responder: &Responder) -> Result<Option<Warning>, Refusal> {
    let mut data: HeartbeatData = body(request)?;
    if data.client_id.is_empty() || data.client_id.len() > CLIENT_ID_LEN_MAX {
        let remark = format!(
            "clientID of {} bytes is invalid: it must have 1 to {CLIENT_ID_LEN_MAX} bytes",
            data.client_id.len()
        );
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    }
    drop_misnamed_groups(&mut data)?;
    let version = request.ext.get(field::RELEASE).and_then(release_number).unwrap_or(request.version);
    let client = ClientInfo { client_id: data.client_id, language: request.language, version, is_grpc: false };
    replica.clients.requesters.heard(&client.client_id, responder.caller(), responder.connection());
    // Clients treat a rejected heartbeat as entirely lost, so reject it only if the limit on the
    // number of consumer groups refuses every group in it. Otherwise register the client in all its
    // groups, because a group that is refused here may exist on other brokers. Such a group's pulls
    // and pops are still rejected here.
    let groups = data.consumer_data_set.iter().map(|consumer| &consumer.group_name);
    let wanted = groups.filter(|group| !replica.is_unwanted_group(group));
    let admitted = wanted.map(|group| replica.admit_group(group)).reduce(Result::or);
    let mut first_warning = None;
    for consumer in data.consumer_data_set {
        replica.note_use(&consumer.group_name);
        if !replica.is_unwanted_group(&consumer.group_name) {
            start_subscribed(replica, &consumer);
        }
        let notify = replica.tables().group(&consumer.group_name).is_none_or(|group| group.notify_consumer_ids_changed);
        let join = join(&replica.clients.consumers, (&client, responder.caller()), &consumer, notify);
        replica
            .clients
            .consumers
            .join(responder.connection(), join, Instant::now())
            .map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
        if let Some(warning) =
            replica.clients.consumers.warning(&consumer.group_name, responder.connection().id(), Instant::now())
        {
            log(replica, &warning);
            first_warning.get_or_insert(warning);
        }
    }
    // Skip a producer group with an invalid name instead of rejecting the heartbeat: the client may
    // also have consumers.
    let named = |producer: &&ProducerData| names::check_producer_group(&producer.group_name).is_ok();
    for producer in data.producer_data_set.iter().filter(named) {
        replica
            .clients
            .producers
            .join(responder.connection(), responder.caller(), &producer.group_name, &client, Instant::now())
            .map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
    }
    admitted.unwrap_or(Ok(())).map(|()| first_warning)
}

fn log(replica: &Replica, warning: &Warning) {
    static PROBLEMS: LogGate = LogGate::new();
    if warning.is_for_log
        && replica.serves()
        && let Some(held_back) = PROBLEMS.pass()
    {
        tracing::warn!(broker_name = %replica.identity().broker_name, held_back, "{}", warning.text);
    }
}

/// Removes consumer groups with invalid names from a heartbeat; 4.x clients allow longer names than
/// the broker does. The client's other consumers must keep working, so this fails only if no group
/// remains.
fn drop_misnamed_groups(data: &mut HeartbeatData) -> Result<(), Refusal> {
    static MISNAMED_GROUPS: LogGate = LogGate::new();
    let mut refusal = None;
    data.consumer_data_set.retain(|consumer| {
        let Err(misnamed) = check_group(&consumer.group_name) else { return true };
        if let Some(held_back) = MISNAMED_GROUPS.pass() {
            let group: String = consumer.group_name.chars().take(names::MAX_GROUP_LEN).collect();
            let client = &data.client_id;
            tracing::warn!(
                ?client,
                ?group,
                held_back,
                "a consumer group has an invalid name and gets no messages until it is renamed: {}",
                misnamed.remark
            );
        }
        refusal = Some(misnamed);
        false
    });
    refusal.filter(|_| data.consumer_data_set.is_empty()).map_or(Ok(()), Err)
}

fn join<'a>(
    known: &ConsumerGroups,
    (client, caller): (&'a ClientInfo, &Caller),
    consumer: &'a ConsumerData,
    notify: bool,
) -> Join<'a> {
    let consumption = Consumption {
        broadcasting: consumer.message_model == MessageModel::Broadcasting,
        consume_type: consumer.consume_type,
        from_where: consumer.consume_from_where,
    };
    let compiled = |data: &SubscriptionData| {
        let names = (consumer.group_name.as_str(), data.topic.as_str());
        (data.topic.clone(), subscription(known, names, &data.expression_type, &data.sub_string, data.sub_version))
    };
    Join {
        group: &consumer.group_name,
        client,
        caller: caller.clone(),
        consumption,
        subscriptions: consumer.subscription_data_set.iter().map(compiled).collect(),
        notify,
    }
}

/// Compiles a consumer's filter expression, unless another member of its group uses the same
/// expression for the topic.
pub(crate) fn subscription(
    known: &ConsumerGroups,
    (group, topic): (&str, &str),
    kind: &str,
    expression: &str,
    version: i64,
) -> Subscription {
    let compile = || match Filter::parse(kind, expression) {
        // A tag expression without any tag matches nothing. Official clients never send one.
        Err(FilterError::Tags(_)) => Ok(Arc::new(Filter::Tags(TagFilter::Codes(Vec::new())))),
        parsed => parsed.map(Arc::new),
    };
    let filter = known.compiled(group, topic, kind, expression).unwrap_or_else(compile);
    Subscription { expression: expression.to_owned(), expression_type: kind.to_owned(), filter, version }
}

/// Removes a client from the consumer group and producer group that it names.
pub fn unregister(replica: &Arc<Replica>, request: &RemotingCommand, responder: &Responder) -> Handled {
    let leaving: UnregisterClient = header(request)?;
    if let Some(group) = leaving.consumer_group {
        replica.clients.consumers.leave(responder.connection().id(), &group);
    }
    if let Some(group) = leaving.producer_group {
        replica.clients.producers.leave(responder.connection().id(), &group);
    }
    Ok(success())
}

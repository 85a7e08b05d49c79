//! Chooses the filter for a pull: the one in its header, or the one from its client's heartbeats.
//!
//! An expression is compiled when it first appears in a heartbeat, and is cached with the group's
//! subscription. A pull that carries its own expression usually matches a cached one. Only an
//! expression that no member subscribed with is compiled for every pull.

use std::sync::Arc;

use ledgermq_broker_clients::group::{Lookup, Subscription};
use ledgermq_protocol::heartbeat::{TYPE_SQL92, TYPE_TAG};
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::message::tags;
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, PullMessage};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::filter::Filter;
use ledgermq_state::stamp::Refusal;

use crate::replica::Replica;

/// Returns the filter for a pull.
///
/// # Errors
/// Fails if this replica has no subscription for the pull, only an older version, or one whose
/// expression is invalid.
pub(crate) fn of(
    replica: &Replica,
    pull: &PullMessage,
    connection: u64,
    broadcast_allowed: bool,
) -> Result<Arc<Filter>, Refusal> {
    let group = &pull.consumer_group;
    if pull.sys_flag & FLAG_SUBSCRIPTION != 0 {
        let expression = pull.subscription.as_deref().unwrap_or_default();
        return of_expression(replica, (group, &pull.topic), expression_type(pull), expression);
    }
    let lookup = replica.clients.consumers.subscription_of(group, &pull.topic, connection);
    if lookup != Lookup::NoGroup
        && !broadcast_allowed
        && replica.clients.consumers.consumption(group).is_some_and(|consumption| consumption.broadcasting)
    {
        let remark = format!("subscription group {group} may not consume by broadcast");
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    match lookup {
        Lookup::Found(found) if pull.sub_version > found.version && !passes_all(&found, pull) => Err(Refusal::new(
            ResponseCode::SUBSCRIPTION_NOT_LATEST,
            format!("this broker has only an older version of the subscription of group {group} to {}", pull.topic),
        )),
        Lookup::Found(found) => found.filter.map_err(|error| {
            let remark = format!("the subscription of group {group} to {} is invalid: {error}", pull.topic);
            Refusal::new(ResponseCode::FILTER_DATA_NOT_EXIST, remark)
        }),
        Lookup::NotSubscribed => Err(Refusal::new(
            ResponseCode::SUBSCRIPTION_NOT_EXIST,
            format!("group {group} does not subscribe to {}", pull.topic),
        )),
        Lookup::NoGroup => Err(Refusal::new(
            ResponseCode::SUBSCRIPTION_NOT_EXIST,
            format!("this broker has received no heartbeat from this member of group {group} yet"),
        )),
    }
}

/// Returns the filter for an expression that a pull or pop of `group` carries for `topic`.
///
/// # Errors
/// Fails if the expression is invalid.
pub(crate) fn of_expression(
    replica: &Replica,
    (group, topic): (&str, &str),
    kind: &str,
    expression: &str,
) -> Result<Arc<Filter>, Refusal> {
    let compiled = |kind| replica.clients.consumers.compiled(group, topic, kind, expression);
    let filter = match compiled(kind) {
        Some(known) => known,
        // The Go client's poll consumer (2.1.2) sends the type TAG even for SQL92. Read as a tag,
        // the expression would skip every message.
        None if kind == TYPE_TAG && compiled(TYPE_SQL92).is_some() => {
            let remark = format!(
                "the pull has expression type {TYPE_TAG}, but group {group} subscribes to {topic} with the same \
                 expression as {TYPE_SQL92}"
            );
            return Err(Refusal::new(ResponseCode::SUBSCRIPTION_PARSE_FAILED, remark));
        }
        None => Filter::parse(kind, expression).map(Arc::new),
    };
    filter.map_err(|error| Refusal::new(ResponseCode::SUBSCRIPTION_PARSE_FAILED, error.to_string()))
}

/// Whether a record's tag is one of the tags in `expression`, compared as text. A record that
/// cannot be decoded matches, so that it is not skipped.
pub fn has_tag_of(expression: &str, record: &[u8]) -> bool {
    let Ok(record) = RecordRef::decode(record) else { return true };
    properties::get(record.properties(), name::TAGS).is_some_and(|own| tags::tags(expression).any(|tag| tag == own))
}

fn expression_type(pull: &PullMessage) -> &str {
    pull.expression_type.as_deref().filter(|kind| !kind.is_empty()).unwrap_or(TYPE_TAG)
}

/// Whether a pull can be served with an older version of its subscription, because that version
/// passes every message. The client drops unwanted messages with its own tag filter.
///
/// Outdated versions are common: the Java client increments the version at each rebalance, but
/// skips the heartbeat if another is in progress. Rejecting the pull would stall a new consumer for
/// up to 30 s.
fn passes_all(known: &Subscription, pull: &PullMessage) -> bool {
    known.filter.as_deref().is_ok_and(Filter::passes_all) && expression_type(pull) == TYPE_TAG
}

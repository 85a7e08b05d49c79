//! Detects requests that name another broker. The Raft group on whose port such a request arrives
//! never serves it.

use std::sync::Arc;

use ledgermq_broker::identity::Identity;
use ledgermq_broker::live_list::LiveList;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::send::SendMessage;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;

use super::forward::Forwarder;
use super::requests::Row;

/// The header field with the broker name that a client addresses. The short header of sends uses
/// `SHORT_BROKER_NAME`.
const BROKER_NAME: &str = "bname";
const SHORT_BROKER_NAME: &str = "n";

/// Prefix of the placeholder broker names that clients generate for logical queues.
const LOGICAL_PREFIX: &str = "__syslo__";

/// The broker group that should serve a request.
pub(super) enum Addressee {
    /// The request is served by the broker group on whose port it arrived.
    Own,
    /// The request is served by another broker group on this node than the one that owns the port.
    Neighbour(Arc<Forwarder>),
}

/// Determines which group serves a request that arrived at `own`. `node` lists all replicas on this
/// node. A request for another broker name is refused, because its queue ids and offsets would
/// select the wrong messages here.
pub(super) fn check(
    request: &RemotingCommand,
    row: &Row,
    own: &Identity,
    node: &LiveList<Forwarder>,
) -> Result<Addressee, Refusal> {
    if !row.names_broker {
        return Ok(Addressee::Own);
    }
    let field = if row.has_short_header { SHORT_BROKER_NAME } else { BROKER_NAME };
    let is_other = |named: &&str| *named != own.broker_name && !named.is_empty() && !named.starts_with(LOGICAL_PREFIX);
    let Some(named) = request.ext.get(field).filter(is_other) else { return Ok(Addressee::Own) };
    if row.is_send
        && may_be_async_retry(request)
        && let Some(group) = node.find(|group| group.links().replica().identity().broker_name == named)
    {
        return Ok(Addressee::Neighbour(group));
    }
    let remark = format!(
        "this request is for broker {named:.127}, but has reached {}: ask the name server for the route again, or set \
         vipChannelEnabled=false in the client",
        own.broker_name
    );
    Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark))
}

/// Whether this request may be the Java client's retry of a failed asynchronous send. Such a retry
/// goes to another broker but still names the first one. A rejection would make the client give up,
/// so the retry is passed to the broker group that it names. One-way sends, half messages and sends
/// to retry topics never qualify.
fn may_be_async_retry(request: &RemotingCommand) -> bool {
    let is_plain = |send: SendMessage<'_>| {
        let half = properties::get(send.properties.unwrap_or_default(), name::TRAN_MSG);
        !half.is_some_and(|half| half.eq_ignore_ascii_case("true")) && !names::is_retry_topic(send.topic)
    };
    request.language == Language::Java
        && !request.is_oneway()
        && SendMessage::from_ext(request.code, &request.ext).is_ok_and(is_plain)
}

//! GET_ROUTEINFO_BY_TOPIC: returns the brokers that serve a topic. Every client requests this at
//! least every 30 s.
//!
//! TBW102, the template for auto-created topics, needs no special case: brokers that create topics
//! automatically register it.

use ledgermq_protocol::extension::field;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::route::RouteInfo;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::refusal::Refusal;
use crate::route_table::LeaderAddress;
use crate::route_table::snapshot::RouteSnapshot;
use crate::server::{Peer, Server};

pub(super) fn route(server: &Server, peer: &Peer, request: &RemotingCommand) -> Result<RemotingCommand, Refusal> {
    let RouteInfo { topic, .. } = request.header()?;
    // Only LedgerMQ's clients and nodes ask for terms. They find a new leader faster than a
    // balancer.
    let extended = request.ext.get(field::ROUTE_TERMS) == Some("true");
    let leaders = if extended { LeaderAddress::Own } else { LeaderAddress::Stable };
    let table = server.table.read();
    let Some(route) = table.route_with(&topic, peer.listener, leaders).filter(|_| table.is_complete()) else {
        let ready = server.is_ready(&table);
        return Err(if ready { no_route(&topic) } else { Refusal::not_ready() });
    };
    drop(table);
    let answer = RemotingCommand::response_to(request, ResponseCode::SUCCESS).with_body(route.body.clone());
    Ok(if extended { with_extension(answer, &route) } else { answer })
}

/// Adds the response fields that only LedgerMQ's own clients read.
pub(super) fn with_extension(mut answer: RemotingCommand, route: &RouteSnapshot) -> RemotingCommand {
    answer.ext.insert_display(field::ROUTE_VERSION, route.version);
    answer.ext.insert(field::ROUTE_TERMS, &route.terms);
    answer.ext.insert(field::ROUTE_SUSPECTS, &route.suspects);
    answer
}

pub(super) fn no_route(topic: &str) -> Refusal {
    let shown: String = topic.chars().take(names::MAX_RETRY_TOPIC_LEN).collect();
    let advice = if names::is_retry_topic(topic) {
        "a retry topic is created with its consumer group: check the group's name, then start a consumer or create \
         the group"
    } else if names::is_dlq_topic(topic) {
        "a dead-letter topic is created with the first dead letter of its consumer group"
    } else {
        "create it, or send to it if the brokers create topics automatically"
    };
    Refusal::new(
        ResponseCode::TOPIC_NOT_EXIST,
        format!("No topic route info in name server for the topic: {shown}; {advice}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The advice must fit the kind of topic: an operator who misspelt a group's name must not be
    /// told to create a topic.
    #[test]
    fn the_advice_fits_the_kind_of_topic() {
        for (topic, advice) in [("T", "create it"), ("%RETRY%g", "check the group's name"), ("%DLQ%g", "dead letter")] {
            let remark = no_route(topic).remark;
            assert!(remark.contains(advice), "{remark}");
        }
    }
}

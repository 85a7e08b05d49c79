//! LEDGER_SUBSCRIPTION: a member lends a consumer group's subscription to another member.
//!
//! A member that has just started or joined may get pulls up to 30 s before the first heartbeat.
//! Only the Java client 5 sends a heartbeat as it connects.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker_clients::group::Lookup;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::heartbeat::TYPE_TAG;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, PullMessage};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::handler::parse::header;
use crate::members::MemberLinks;
use crate::reading::checks::may_consume;
use crate::reading::filter;
use crate::replica::Replica;

/// Longest wait for the other members. A dead member never answers.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

const EXPRESSION: &str = "subscription";
const EXPRESSION_TYPE: &str = "expressionType";

/// Whether a pull carries no subscription, and this replica knows no member of its consumer group.
pub(crate) fn is_needed(replica: &Replica, pull: &PullMessage) -> bool {
    pull.sys_flag & FLAG_SUBSCRIPTION == 0 && replica.clients.consumers.consumption(&pull.consumer_group).is_none()
}

/// Puts the subscription that another member knows into the pull, if one knows it.
pub(crate) async fn borrow(links: &MemberLinks, pull: &mut PullMessage) {
    let question = RemotingCommand::request(code::LEDGER_SUBSCRIPTION, 0).with_header(&*pull);
    if let Some(answer) = links.ask_others(&question, ANSWER_TIMEOUT).await {
        pull.sys_flag |= FLAG_SUBSCRIPTION;
        pull.subscription = answer.ext.get(EXPRESSION).map(str::to_owned);
        pull.expression_type = answer.ext.get(EXPRESSION_TYPE).map(str::to_owned);
    }
}

/// Responds with the subscription by which this replica would serve the pull of an unknown client.
pub fn lend(replica: &Arc<Replica>, request: &RemotingCommand, responder: &Responder) -> Handled {
    let (pull, connection): (PullMessage, _) = (header(request)?, responder.connection().id());
    let may_broadcast = may_consume(replica, &pull.consumer_group)?.is_none_or(|it| it.consume_broadcast_enable);
    let passes_all = filter::of(replica, &pull, connection, may_broadcast)?.passes_all();
    let (expression, kind) =
        match replica.clients.consumers.subscription_of(&pull.consumer_group, &pull.topic, connection) {
            // A client compares the tags itself.
            _ if passes_all => ("*".to_owned(), TYPE_TAG.to_owned()),
            Lookup::Found(known) => (known.expression, known.expression_type),
            Lookup::NoGroup | Lookup::NotSubscribed => {
                return Err(Refusal::new(ResponseCode::SUBSCRIPTION_NOT_EXIST, "the consumer group has just left"));
            }
        };
    let mut answer = success().with_ext(EXPRESSION_TYPE, &kind);
    answer
        .ext
        .try_insert(EXPRESSION, &expression)
        .map_err(|limit| Refusal::new(ResponseCode::SYSTEM_ERROR, limit.to_string()))?;
    Ok(answer)
}

//! LEDGER_ACL_SYNC: another node compares its access table with this node's.

use std::sync::Arc;

use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::answer::{Handled, success};
use ledgermq_broker::handler::permission::refusal;
use ledgermq_protocol::extension::field;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;

use crate::ordering::Keeper;

/// Adopts the sender's access table if it is newer, or responds with this node's table if that is
/// newer.
pub async fn sync(keeper: Arc<Keeper>, request: RemotingCommand, responder: &Responder) -> Handled {
    // Require the sender to be a node even while access control is off, because a forged access
    // table would stay in force.
    keeper.guard().require_node(responder.caller(), responder.client().ip(), request.code).map_err(refusal)?;
    if keeper.exchange().is_cut_off() {
        return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, "a drill has cut this node off from the others"));
    }
    let mut response = success();
    if !keeper.is_sure() {
        response = response.with_ext(field::ACL_UNSURE, "true");
    }
    keeper.exchange().respond(&request, response).await.map_err(|error| Refusal::new(error.code(), error.to_string()))
}

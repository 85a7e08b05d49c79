//! Identifies the caller of a request: its sender, or the client for which a node has forwarded it.
//!
//! | Connection | Mark of a forwarded request | Caller |
//! |---|---|---|
//! | a client's | no | the user of the signature or the certificate |
//! | a client's | yes | the same under `enforce`, which ignores the mark; anonymous otherwise |
//! | a node's | no | the node, which has all rights |
//! | a node's | yes | the user next to the mark, with an unchanged password; or anonymous |

use ledgermq_broker::connection::Connection;
use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::permission::refusal;
use ledgermq_protocol::extension::field;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::{Caller, Guard, Mode};
use ledgermq_state::stamp::Refusal;

/// Whether the peer of a connection may act as a member of the Raft group, for example by
/// forwarding requests. Without mutual TLS, members cannot be told from clients, so any peer may
/// unless access control is enforced.
pub(super) fn may_be_member(guard: &Guard, connection: &Connection) -> bool {
    connection.origin().is_node() || serves_strangers(guard)
}

/// Whether this node knows that access control is not enforced. False while it is still waiting for
/// the access table.
fn serves_strangers(guard: &Guard) -> bool {
    guard.is_ready() && guard.mode() != Mode::Enforce
}

/// Identifies the caller of a request that has just arrived, and notes it in the responder.
pub(super) fn identify(guard: &Guard, request: &RemotingCommand, responder: &mut Responder) -> Result<(), Refusal> {
    if responder.forwarded().is_some() && !may_be_member(guard, responder.connection()) {
        responder.disregard_mark();
    }
    let (origin, address) = (responder.connection().origin(), responder.client().ip());
    // Test whether the forwarding field is present, not whether it parses. Otherwise a client's
    // request with a malformed field would run with the forwarding node's rights.
    let caller = if origin.is_node() && request.ext.contains(field::FORWARDED) {
        match request.ext.get(field::FORWARDED_USER) {
            Some(credential) => guard.caller_forwarded(credential, address, request.code).map_err(refusal)?,
            None if serves_strangers(guard) => Caller::Anonymous,
            // The forwarding node named no user, although the client may have signed its request.
            // Respond with SERVICE_NOT_AVAILABLE, which the client retries, instead of
            // NO_PERMISSION.
            None => {
                let remark = "the node that forwarded this request has not identified its sender: try again";
                return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
            }
        }
    } else if responder.forwarded().is_some() {
        // A request forwarded without mutual TLS is anonymous: the added forwarding field
        // invalidates the client's signature, and any peer could forge a user name.
        Caller::Anonymous
    } else {
        guard.identify(request, origin, address).map_err(refusal)?
    };
    responder.set_caller(caller);
    Ok(())
}

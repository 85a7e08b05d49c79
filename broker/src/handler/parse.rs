//! Parses the header and the body of a request, and turns each parse error into an error response.

use ledgermq_protocol::json::{Body, JsonError};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::{FieldError, Header};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;

/// Returns the error for a missing or malformed header field.
pub fn bad_field(error: FieldError) -> Refusal {
    Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string())
}

/// Returns the error for a malformed request body.
pub(super) fn bad_body(error: JsonError) -> Refusal {
    Refusal::new(ResponseCode::SYSTEM_ERROR, format!("the body cannot be read: {error}"))
}

/// Parses the typed header of a request.
pub fn header<H: Header>(request: &RemotingCommand) -> Result<H, Refusal> {
    request.header().map_err(bad_field)
}

/// Parses the JSON body of a request.
pub fn body<B: Body>(request: &RemotingCommand) -> Result<B, Refusal> {
    B::from_json(&request.body).map_err(bad_body)
}

/// Validates a group name from a client before it is used or stored.
pub(super) fn check_group(name: &str) -> Result<(), Refusal> {
    names::check_group(name).map_err(|error| Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string()))
}

//! The id and the version in the header of an order.

use ledgermq_broker::handler::admin::items::illegal;
use ledgermq_catalogue::Planned;
use ledgermq_protocol::extension::field;
use ledgermq_protocol::remoting::command::{RemotingCommand, SerializeType};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;

/// Reads the plan that a request names.
pub(super) fn read(request: &RemotingCommand) -> Result<Option<Planned>, Refusal> {
    let Some(text) = request.ext.get(field::PLANNED) else { return Ok(None) };
    let planned = serde_json::from_str(text).ok().filter(|planned: &Planned| planned.id != 0);
    planned.map(Some).ok_or_else(|| illegal(format!("the field {} is malformed", field::PLANNED)))
}

/// Returns a copy of a request that names this plan.
pub(super) fn add(request: &RemotingCommand, planned: &Planned) -> Result<RemotingCommand, Refusal> {
    let mut request = request.clone();
    let text = serde_json::to_string(planned).expect("a plan has only text keys");
    request.ext.try_insert(field::PLANNED, &text).map_err(|limit| illegal(format!("the header is full: {limit}")))?;
    Ok(request)
}

/// Returns the id of an order whose client has named none.
pub(super) fn new_id() -> u64 {
    rand::random_range(1..=u64::MAX)
}

/// Returns the response to an order whose `subject` has changed since the plan.
pub(super) fn outdated(subject: &str) -> RemotingCommand {
    let remark =
        format!("another change of {subject} has come first: look at its result, and repeat this one if needed");
    let response = RemotingCommand::response(ResponseCode::ILLEGAL_OPERATION, 0, SerializeType::default());
    response.with_remark(remark).with_ext(field::OUTDATED, "true")
}

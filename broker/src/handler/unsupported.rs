//! The refusal of a request that this broker does not support.

use ledgermq_protocol::extension;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;

/// Returns the refusal of an unsupported request, which names it in the remark. `instead` says what
/// to use in its place, and may be empty.
pub fn refusal(code: i32, instead: &str) -> Refusal {
    let name = RequestCode::name(code).or_else(|| extension::code::name(code)).unwrap_or("unknown");
    let instead = if instead.is_empty() { String::new() } else { format!(": {instead}") };
    let remark = format!("request type {code} ({name}) not supported{instead}");
    Refusal::new(ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark)
}

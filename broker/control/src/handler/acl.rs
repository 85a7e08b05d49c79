//! The requests about users, policies and the access control mode: RocketMQ's ACL 2.0 and ACL 1.0,
//! and LedgerMQ's own. Any node serves them, on the port of any of its Raft groups.

mod change;
mod read;
mod sync;

use ledgermq_protocol::remoting::response_code::ResponseCode;

pub use self::change::change;
pub use self::read::read;
pub use self::sync::sync;
use ledgermq_state::stamp::Refusal;

/// Returns the text of a header field, or RocketMQ's error if it is missing or blank.
fn required(text: Option<String>, name: &str) -> Result<String, Refusal> {
    let blank = || Refusal::new(ResponseCode::INVALID_PARAMETER, format!("The {name} is blank"));
    text.filter(|text| !text.trim().is_empty()).ok_or_else(blank)
}

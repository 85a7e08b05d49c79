//! Recognises an access denial by the remark of a response.

use ledgermq_protocol::acl::SUBJECT_PREFIX;
use ledgermq_protocol::remoting::response_code::ResponseCode;

/// Text fragments by which a response's remark is recognised as an access denial, in LedgerMQ and
/// in Apache RocketMQ's ACL 2.0.
const REMARKS: [&str; 3] = [" has no permission to ", "username cannot be null", "check signature failed"];

/// The endings of Apache RocketMQ's remarks for an unknown or disabled user. Those remarks start
/// with "User:name".
const USER_REMARKS: [&str; 2] = [" is not found.", " is disabled."];

/// Whether a response denies access to the user. The code NO_PERMISSION alone does not tell:
/// brokers also use it for a topic that is temporarily closed.
pub(crate) fn is_denial(code: i32, remark: &str) -> bool {
    let is_about_user = || remark.starts_with(SUBJECT_PREFIX) && USER_REMARKS.iter().any(|end| remark.ends_with(end));
    code == ResponseCode::NO_PERMISSION && (REMARKS.iter().any(|part| remark.contains(part)) || is_about_user())
}

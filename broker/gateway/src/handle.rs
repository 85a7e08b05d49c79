//! Verifies and decodes the receipt handles, transaction ids and recall handles that clients send
//! back. [`ledgermq_broker::replica::handles`] defines the form of these signed handles.

use ledgermq_broker::replica::handles::claimed_group;
use ledgermq_grpc::pb::Code;

use super::failure::Failure;
pub(crate) use ledgermq_broker::replica::handles::{Handles, Kind};

/// Returns the failure for a malformed or forged handle, with the code of RocketMQ's proxy.
pub(crate) fn invalid(kind: Kind) -> Failure {
    match kind {
        Kind::Receipt => Failure::new(Code::InvalidReceiptHandle, "receipt handle is invalid"),
        Kind::Transaction => Failure::new(Code::InvalidTransactionId, "transaction id is invalid"),
        Kind::Recall => Failure::new(Code::InternalServerError, "recall handle is invalid"),
    }
}

/// Returns the name of the Raft group that a handle claims to come from. Only that group can check
/// the claim.
///
/// # Errors
/// Fails with [`invalid`] if the text does not have the form of a handle.
pub(crate) fn group_of(kind: Kind, handle: &str) -> Result<&str, Failure> {
    claimed_group(handle).ok_or_else(|| invalid(kind))
}

/// Verifies a handle's signature, and returns the handle's payload.
///
/// # Errors
/// Fails with [`invalid`] unless `handles` has signed the handle for the same
/// `kind` and `context`.
pub(crate) fn open<'a>(handles: &Handles, kind: Kind, context: &[&str], handle: &'a str) -> Result<&'a str, Failure> {
    handles.payload(kind, context, handle).ok_or_else(|| invalid(kind))
}

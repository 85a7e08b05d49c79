//! An operator's request whose line in the audit trail waits for the request's outcome.

use std::net::IpAddr;
use std::sync::Arc;

use ledgermq_security::{Caller, Guard};

/// A request that is written to the audit trail when this value is dropped. A request therefore
/// gets its line even if its handler is aborted.
#[derive(Debug)]
pub(crate) struct AuditedRequest {
    pub(crate) guard: Arc<Guard>,
    pub(crate) caller: Caller,
    pub(crate) address: IpAddr,
    pub(crate) code: i32,
    /// The rights that the request has used.
    pub(crate) target: String,
    /// The code of the response, once there is one.
    pub(crate) answer: Option<i32>,
}

impl Drop for AuditedRequest {
    fn drop(&mut self) {
        self.guard.audit().requested(&self.caller, self.address, self.code, &self.target, self.answer);
    }
}

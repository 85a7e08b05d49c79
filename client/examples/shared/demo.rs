//! Helpers that the examples share: the name server's address, and unique topic and group names.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the name server address: from `--namesrv`, else from the NAMESRV variable, else the
/// default of `ledgermq dev`.
pub(crate) fn namesrv() -> String {
    let given = std::env::args().skip_while(|arg| arg != "--namesrv").nth(1);
    given.or_else(|| std::env::var("NAMESRV").ok()).unwrap_or_else(|| "127.0.0.1:9876".to_owned())
}

/// Returns a topic or group name that no earlier run has used.
pub(crate) fn new_name(example: &str) -> String {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("{example}-{}", since.as_millis())
}

//! The text of `--version`. A build with bugs planted on purpose for testing lists them, so that it
//! is not mistaken for a production build.

use std::sync::OnceLock;

use ledgermq_dledger::plant::AVAILABLE;

/// Returns the version. If this build contains bugs that were planted on purpose for testing, their
/// names follow.
pub(crate) fn text() -> &'static str {
    static TEXT: OnceLock<String> = OnceLock::new();
    TEXT.get_or_init(|| {
        let version = env!("CARGO_PKG_VERSION");
        if !AVAILABLE {
            return version.to_owned();
        }
        let bugs = ledgermq_state::plant::names();
        format!("{version} (NOT FOR USE: built with planted-bugs: {})", bugs.join(", "))
    })
}

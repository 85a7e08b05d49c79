//! The errors of the store, with the server's own reason in one line.

use std::error::Error;

use ledgermq_bootstrap::config::ConfigError;
use uuid::Uuid;

use super::traffic::Operation;

/// Maximum length of a reason. A wrong endpoint may answer with a whole web page.
const REASON_CHARS_MAX: usize = 300;

/// The reason of each request that has found a damaged claim.
pub(super) const DAMAGED_CLAIM: &str = "the object `cluster` is damaged, or another program's";

/// Explains the server's reason, which is often just "access denied".
const REFUSED_DELETION: &str = "the bucket keeps its objects, or the key may not delete";

/// Why a request to the store failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The store has no object of this name.
    #[error("the store has no object {0}")]
    Missing(String),
    /// The store is unreachable, or has refused the request. A put may have taken effect.
    #[error("the request for {name} failed at the store: {reason}")]
    Failed {
        /// Name of the object or folder.
        name: String,
        /// The store's own reason.
        reason: String,
    },
}

/// Why a connection to the store cannot be prepared.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The `[store]` table is invalid, or names a file that is unusable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The S3 client cannot be built, usually because the system has no CAs.
    #[error("cannot build the store's client: {0}; install the system's CA certificates, or set store.ca_file")]
    Client(String),
    /// The operating system refuses the store's threads.
    #[error("cannot start the store's threads: {0}; raise this process's limits")]
    Threads(std::io::Error),
}

/// Why a cluster may not use a store.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the text of each variant describes it and its fields")]
pub enum ClaimError {
    #[error("cannot use the store {store}: {reason}; check the store, and the config's [store] table")]
    Unusable { store: String, reason: String },
    #[error(
        "the store {store} belongs to another cluster, {owner}: set store.url to a prefix or folder of this \
         cluster's own"
    )]
    Foreign { store: String, owner: Uuid },
    #[error(
        "the store {store} lacks the object `cluster`, which marks it as this cluster's: mount the folder, or see \
         \"A lost store\" in docs/store.md"
    )]
    Unclaimed { store: String },
}

impl StoreError {
    /// Whether the store has answered, but the claim's contents are unreadable.
    pub fn is_damaged_claim(&self) -> bool {
        matches!(self, Self::Failed { reason, .. } if reason == DAMAGED_CLAIM)
    }

    pub(super) fn failed(name: &str, reason: impl ToString) -> Self {
        Self::Failed { name: name.to_owned(), reason: reason.to_string() }
    }

    pub(super) fn of(operation: Operation, name: &str, error: &object_store::Error) -> Self {
        let reason = reason(error);
        // A missing bucket has the same HTTP status as a missing object.
        let is_absent = matches!(error, object_store::Error::NotFound { .. }) && !reason.contains("NoSuchBucket");
        match operation {
            Operation::Get | Operation::Delete if is_absent => Self::Missing(name.to_owned()),
            Operation::Delete if is_refusal(error) => Self::failed(name, format!("{REFUSED_DELETION} ({reason})")),
            _ => Self::failed(name, reason),
        }
    }
}

/// Whether a read has failed because the object ends before the range. `object_store` has no public
/// type for that, so the reason of a bucket or a folder decides.
pub(super) fn is_beyond_end(error: &object_store::Error) -> bool {
    let reason = reason(error);
    reason.starts_with("InvalidRange") || reason.starts_with("Wanted range starting at")
}

/// Whether a bucket has answered a request for a range with the whole object.
pub(super) fn is_ignored_range(error: &object_store::Error) -> bool {
    reason(error).starts_with("Received non-partial response")
}

/// Whether a bucket forbids a request: with status 403, or with 409 as OSS's retention policy does.
pub(super) fn is_refusal(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::PermissionDenied { .. } | object_store::Error::AlreadyExists { .. })
}

/// Returns the first cause of an error. Of an S3 answer, only the code and the message remain,
/// because the rest may repeat the request with its session token.
pub(super) fn reason(error: &(dyn Error + 'static)) -> String {
    let text = std::iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string();
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let told = Vec::from_iter(["Code", "Message"].into_iter().filter_map(element)).join(": ");
    let reason = if told.is_empty() { &text } else { &told }.trim_end_matches(['.', ':', ' ', '\n']);
    reason.chars().take(REASON_CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it }).collect()
}

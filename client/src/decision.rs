//! The outcome of a local transaction, as a producer reports it to the broker.

/// The decision on a transactional message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Commit the transaction: deliver its message to consumers.
    Commit,
    /// Roll the transaction back: discard its message.
    Rollback,
    /// The transaction is not decided yet. The broker asks for the decision again later.
    Open,
}

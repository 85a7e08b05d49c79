//! Bugs that are planted on purpose, to prove that the simulation of births detects them. They
//! exist only in unit tests, where each thread chooses its own.

/// A deliberate mistake in the birth.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bug {
    /// A seed answers with a new stage before the birth file is synced.
    AnswerBeforeSync,
    /// A seed decides on the first complete set of promises, without the stage `accepted`.
    NoAcceptance,
    /// An empty data folder gets a new promise although the mark exists.
    MarkIgnored,
    /// A seed is born as soon as it has decided, without waiting for the others' decisions.
    BornAlone,
    /// A start creates missing replicas even after the birth.
    ReplicaCreatedAgain,
    /// A data folder without its mark is used without a check of the node's address.
    CopyTrusted,
    /// A start does not sync the folders that an interrupted step has left behind.
    LeftoversNotSynced,
    /// A seed that has not decided joins a running cluster whose record has its promise.
    OldFolderTrusted,
    /// A node ignores the calls of running members, and so sees only its seeds.
    CallsIgnored,
    /// A seed founds before the running members have had the time to call.
    NoListening,
    /// A seed does not store that members have called, and founds once they are silent.
    CallForgotten,
}

#[cfg(test)]
thread_local! {
    pub(super) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Whether `bug` is active in this thread.
#[cfg(test)]
pub(super) fn on(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Whether `bug` is active, which is never the case in the program.
#[cfg(not(test))]
pub(super) const fn on(_bug: Bug) -> bool {
    false
}

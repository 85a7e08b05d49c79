//! Bugs that are planted on purpose, to prove that the simulation detects them. They exist only in
//! unit tests, where each thread chooses its own.

/// A deliberate mistake in the catalogue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    /// An order takes effect whenever it arrives.
    OldOrderRuns,
    /// A send creates a topic that lives in other Raft groups.
    HomeIgnored,
    /// One new message saves all old messages of a deleted topic.
    DeletionCancelled,
    /// A late deletion takes the new messages too.
    BorderIgnored,
    /// A send creates its topic in one Raft group only.
    CreationNotSpread,
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Whether `bug` is active in this thread.
#[cfg(test)]
pub(crate) fn on(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Whether `bug` is active, which is never the case in the program.
#[cfg(not(test))]
pub(crate) const fn on(_bug: Bug) -> bool {
    false
}

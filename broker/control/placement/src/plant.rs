//! Bugs that are planted on purpose, to prove that the simulation detects them. They exist only in
//! unit tests, where each thread chooses its own.

/// A deliberate mistake in the placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A leader removes the old voter before the new one has its copy.
    RemoveBeforeAdd,
    /// A zone whose nodes are all silent no longer counts, so its voters crowd into other zones.
    LostZoneForgotten,
    /// A replica moves to a node that has just one replica less.
    RestlessBalance,
    /// A node creates a replica that was ordered for its former data folder.
    FolderIgnored,
    /// A node closes each replica that its copy of the layout does not list.
    LaggingLayoutTrusted,
    /// A node gets a replica although it has no room for the copy.
    RoomIgnored,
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

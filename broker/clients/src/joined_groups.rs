//! Tracks the groups of each connection and user, to limit their number and to clean up when the
//! connection closes. The consumer and producer tables each have one, under their own lock.

use std::collections::{BTreeMap, HashMap};

use ledgermq_security::Caller;

/// Number of memberships that each user gets even in a full table, so that no tenant can lock the
/// others out. Only operators create users, so the table stays bounded.
const RESERVED_PER_USER: usize = 1_024;

/// The consumer or producer groups that each connection has joined.
#[derive(Debug, Default)]
pub(super) struct JoinedGroups {
    /// The groups by connection id, each with the caller that joined it. A connection without
    /// groups has no entry.
    by_connection: HashMap<u64, BTreeMap<String, Caller>>,
    /// The number of memberships by user name. A user without any has no entry.
    by_user: HashMap<String, usize>,
}

impl JoinedGroups {
    /// Adds a connection to a group, unless it is already in it. Returns false, and changes
    /// nothing, if the connection is in `max` other groups.
    pub(super) fn add(&mut self, connection: u64, caller: &Caller, group: &str, max: usize) -> bool {
        let joined = self.by_connection.entry(connection).or_default();
        if joined.contains_key(group) {
            return true;
        }
        let has_room = joined.len() < max;
        if has_room {
            joined.insert(group.to_owned(), caller.clone());
            if let Some(user) = caller.name() {
                *self.by_user.entry(user.to_owned()).or_default() += 1;
            }
        }
        has_room
    }

    /// Whether the caller is a user with fewer than [`RESERVED_PER_USER`] memberships.
    pub(super) fn has_reserve(&self, caller: &Caller) -> bool {
        caller.name().is_some_and(|user| self.by_user.get(user).is_none_or(|held| *held < RESERVED_PER_USER))
    }

    /// Removes a connection from a group.
    pub(super) fn forget(&mut self, connection: u64, group: &str) {
        let Some(joined) = self.by_connection.get_mut(&connection) else { return };
        let caller = joined.remove(group);
        if joined.is_empty() {
            self.by_connection.remove(&connection);
        }
        caller.iter().for_each(|caller| self.release(caller));
    }

    /// Removes a closed connection, and returns the groups that it was in.
    pub(super) fn take(&mut self, connection: u64) -> Vec<String> {
        let joined = self.by_connection.remove(&connection).unwrap_or_default();
        joined.values().for_each(|caller| self.release(caller));
        joined.into_keys().collect()
    }

    fn release(&mut self, caller: &Caller) {
        let Some(user) = caller.name() else { return };
        let held = self.by_user.get_mut(user).expect("each membership of a user is counted");
        *held -= 1;
        if *held == 0 {
            self.by_user.remove(user);
        }
    }

    #[cfg(test)]
    pub(super) fn connections(&self) -> usize {
        self.by_connection.len()
    }
}

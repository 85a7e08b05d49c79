//! Keeps the access table (users, policies and mode) the same on all nodes.
//!
//! The ordering group creates and numbers all versions of the table. All other groups and servers
//! copy whole tables, and accept only a higher version. Copies may therefore arrive late, twice or
//! in any order. See docs/internals/security.md.
//!
//! ```text
//! change --> order: the ordering group's log --+--> in_force: the node's file, then its Guard
//!                                              |         ^                 |
//!            exchange: other nodes, name servers <-------+                 v
//!                                                          follow: the logs of the other groups
//! ```

pub(super) mod exchange;
mod file;
pub(super) mod follow;
pub(super) mod in_force;
pub(super) mod journal;
pub(super) mod order;

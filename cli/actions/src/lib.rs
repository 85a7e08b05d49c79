//! The changes that both the command line and the console offer. Each one is a type that
//! implements [`Action`], and has its plan, its question, its result and its rights in one place.
//!
//! ```text
//! options ──► cli/commands ─┐                ┌─► a terminal: a prompt, lines or JSON
//!                           ├─► an Action ───┤
//! a form  ──► cli/console  ─┘                └─► a page in either language, or the JSON API
//! ```
//! The crate neither prints nor asks. [`ledgermq_admin`] does the work.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! topics, groups, offsets, messages, letters, transactions  the actions of a team
//! users, quotas, settings, cluster                          the actions of an administrator
//! topic_values      a topic's settings before and after a change
//! effect, losses    old and new values; what a deletion loses
//! remedy            the command that gives a refused user the rights for an action
//! action            what an action is
//! command, phrase   the equal command line; a text in both languages
//! ```

#![forbid(unsafe_code)]

mod action;
pub mod cluster;
mod command;
mod effect;
pub mod groups;
pub mod letters;
pub mod losses;
pub mod messages;
pub mod offsets;
mod phrase;
pub mod quotas;
pub mod remedy;
pub mod settings;
mod topic_values;
pub mod topics;
pub mod transactions;
pub mod users;

pub use action::{Action, Asked, Event, Failure, Question, Report, Result, Right};
pub use command::{Command, is_invisible};
pub use phrase::Phrase;

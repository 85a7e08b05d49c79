//! The views. Each type loads its data, and draws it in either language.

mod books;
pub(crate) mod cluster;
pub(crate) mod dead_letters;
pub(crate) mod drills;
pub(crate) mod group;
pub(crate) mod groups;
mod leg;
pub(crate) mod message;
pub(crate) mod messages;
pub(crate) mod migration;
pub(crate) mod overview;
mod picture;
mod summary;
pub(crate) mod topic;
pub(crate) mod topics;
pub(crate) mod users;
pub(crate) mod waiting;

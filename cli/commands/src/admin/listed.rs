//! The commands for configs that list their Raft groups, as release 0.1.0 has made them
//! (docs/listed-groups.md). A cluster with seeds needs none of them.

pub(super) mod birth;
pub(crate) mod create;
pub mod join;
pub mod node_config;
mod own_member;
mod vip_clashes;

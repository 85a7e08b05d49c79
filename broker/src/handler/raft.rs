//! The requests about a Raft group itself: its status, its members and its leader.

pub mod controller;
pub mod epochs;
pub mod faults;
pub mod ha_status;
pub mod may_lead;
pub mod members;
pub mod room;
pub mod status;
pub mod upgrade;
pub mod which_group;

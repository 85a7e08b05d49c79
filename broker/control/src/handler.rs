//! The handlers of the requests about users, accounts, the catalogue and the placement of replicas.
//! They follow the rules of [`ledgermq_broker::handler`].

pub mod accounts;
pub mod acl;
pub mod catalogue;
pub mod order;
pub mod placement;
mod planned;
pub mod survey;

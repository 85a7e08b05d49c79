//! The request handlers, one kind of request per file. `server/requests` maps request codes to
//! them.
//!
//! A handler validates the request, reads applied state or proposes to the log, and returns its
//! response or a refusal. It borrows the [`Responder`] only to learn who has sent the request.
//! Handlers never block, and change replicated state only through the log.
//!
//! A few handlers own the responder and respond themselves. They park the request, leave the
//! response to the log, send stored messages without copying them, or go on after the response.
//!
//! [`Responder`]: crate::connection::responder::Responder

pub mod ack;
pub mod acl;
mod answer;
pub mod assignment;
pub mod backup;
mod batch;
pub mod broker_config;
pub mod broker_stats;
pub mod catalogue;
pub mod census;
pub mod clean_up;
pub mod client_calls;
pub mod client_config;
pub mod clone_offset;
pub mod connections;
pub mod consume_stats;
pub mod consumed_by;
pub mod consumer_list;
pub mod controller;
pub mod delayed;
mod earlier_decision;
pub mod epochs;
pub mod faults;
pub mod grpc_report;
pub mod ha_status;
pub mod heartbeat;
pub mod items;
pub mod lent_subscription;
pub mod link;
pub mod lock;
pub mod may_lead;
pub mod members;
mod named_message;
pub mod notification;
pub mod offset;
pub mod old_messages;
mod one_group;
pub(crate) mod parse;
pub mod peek;
pub mod permission;
pub mod placement;
pub mod pop;
mod pop_look;
pub mod pop_moves;
mod pop_retries;
pub mod pop_review;
pub mod pop_start;
pub mod prune;
pub mod pull;
pub mod query_message;
pub mod queue_ends;
pub mod queue_units;
pub mod raft_status;
pub mod readers;
pub mod recall;
pub mod receipts;
pub mod reply;
pub mod request_mode;
pub mod reset_offset;
pub mod rewind;
pub mod room;
pub mod runtime_info;
pub mod send;
pub mod send_back;
mod send_checks;
mod send_notes;
mod send_target;
mod shown_host;
pub mod subscription_group;
pub mod topic;
pub mod topic_stats;
pub mod transaction;
pub mod transaction_id;
pub mod unsupported;
pub mod upgrade;
pub mod view_message;
pub mod which_group;
pub mod woken;

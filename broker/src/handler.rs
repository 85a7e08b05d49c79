//! The request handlers, one kind of request per file. The table in
//! `broker/server/src/requests.rs` maps request codes to them. The handlers for users, the
//! catalogue and the balancer are in `broker/control`.
//!
//! | Folder | Requests |
//! |---|---|
//! | `send` | sends, batches, replies, recalls and transactions |
//! | `pull` | pulls, and the offsets, locks and retries of consumers that pull |
//! | `pop` | pops, acknowledgements, and the assignment of queues by the broker |
//! | `client` | heartbeats, and the members of consumer groups |
//! | `lookup` | messages by id or key |
//! | `admin` | topics, consumer groups, resets of offsets, settings and statistics |
//! | `raft` | the status, members and leader of a Raft group |
//!
//! A handler validates the request, reads applied state or proposes to the log, and returns its
//! response or a refusal. It borrows the [`Responder`] only to learn who has sent the request.
//! Handlers never block, and change replicated state only through the log.
//!
//! A few handlers own the responder and respond themselves. They park the request, leave the
//! response to the log, send stored messages without copying them, or go on after the response.
//!
//! [`Responder`]: crate::connection::responder::Responder

pub mod admin;
pub mod answer;
pub mod client;
pub mod lookup;
pub mod parse;
pub mod permission;
pub mod pop;
pub mod pull;
pub mod raft;
pub mod send;
pub mod unsupported;
pub mod woken;

//! RocketMQ 5's gRPC protocol, on the state and the handlers that Remoting clients use.
//!
//! ```text
//! listener -> http2: wire, sign_in, open_calls                              one task for each connection
//!                                 exchange: upload -> service -> reply      one future for each call
//!                                                        |
//!             route, send, receive, ack, telemetry, ...                     one file for each call
//!                                                        |
//!             gateway -> local_group -> server/dispatch                     a group of this node
//!                     -> pass_on -> another node's `passed`                 any other group
//! ```
//! A call becomes a Remoting request in memory. That request is encoded only if the dispatcher
//! forwards it to the group's leader.

#![forbid(unsafe_code)]

mod ack;
mod addresses;
mod assignment;
mod call;
mod dead_letter;
mod delivery;
mod exchange;
mod failure;
mod gateway;
mod handle;
mod health;
mod heartbeat;
mod http2;
mod key_queues;
mod limits;
mod listener;
mod local_group;
mod metrics;
mod names;
mod notification;
mod offsets;
mod open_calls;
mod own_node;
mod pass_on;
mod passed;
mod pull;
mod recall;
mod recall_copies;
mod receipt;
mod receive;
mod remote_groups;
mod renewal;
mod reply;
mod reports;
mod response;
mod route;
mod rpc;
mod send;
mod service;
mod sessions;
mod settings;
mod sign_in;
mod starts;
mod telemetry;
mod topics;
mod transaction;
mod upload;
mod watch;
mod wire;

use std::sync::Arc;

use ledgermq_broker_server::dispatch::Dispatch;
use tokio::task::JoinSet;

pub use self::gateway::Gateway;
pub use self::health::Readiness;
pub use self::listener::Server;
use self::local_group::LocalGroup;
pub use self::metrics::Metrics;
pub use self::own_node::OwnNode;

/// Starts the gateway's background tasks. They run until aborted.
pub fn spawn_tasks(gateway: &Arc<Gateway>, tasks: &mut JoinSet<()>) {
    tasks.spawn(renewal::run(Arc::clone(gateway)));
    tasks.spawn(reports::run(Arc::clone(gateway)));
    tasks.spawn(watch::run(Arc::clone(gateway)));
}

/// Gives a replica of this node to the gateway, and lets other nodes reach the gateway at the
/// replica's port. `tasks` must end with the replica. [`Gateway::remove_group`] undoes the rest.
pub fn add_group(gateway: &Arc<Gateway>, dispatch: Arc<Dispatch>, tasks: &mut JoinSet<()>) {
    let group = Arc::new(LocalGroup::new(dispatch));
    passed::serve_for(gateway, &group);
    recall_copies::serve_for(gateway, &group);
    starts::serve_for(gateway, group.replica());
    gateway.groups.add(Arc::clone(&group));
    tasks.spawn(addresses::publish(Arc::clone(gateway), group));
}

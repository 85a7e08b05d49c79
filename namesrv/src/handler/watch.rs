//! LEDGER_WATCH_ROUTE: a long poll that returns a route once it differs from the client's version.
//! LedgerMQ's client uses it to learn of a new leader within milliseconds.
//!
//! A watch that cannot be answered yet becomes a task that waits for the topic's next change. The
//! number of watches is limited in total and per connection. A waiting task holds no lock, no route
//! snapshot and no bytes of its request.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ledgermq_protocol::extension::{WATCH_HOLD_MS, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use tokio::time::Instant;

use super::refusal::Refusal;
use super::route::{no_route, with_extension};
use crate::route_table::ListenerId;
use crate::server::{Peer, Server};

/// Maximum number of waiting route watches (long polls) per connection. A client needs one per
/// topic that it uses.
const WATCHES_PER_CONNECTION: usize = 4_096;

/// Answers a route watch (long poll) at once, or lets it wait for a route change.
pub(super) fn watch(server: &Arc<Server>, peer: &Arc<Peer>, request: RemotingCommand) {
    // A one-way request gets no response, so there is nothing to wait for.
    if request.is_oneway() {
        return;
    }
    let asked = match WatchRequest::read(&request, peer.listener) {
        Ok(asked) => asked,
        Err(refusal) => return peer.outbox.send(&refusal.answer(&request)),
    };
    if let Some(outcome) = asked.look(server, &request) {
        return peer.outbox.send(&outcome.unwrap_or_else(|refusal| refusal.answer(&request)));
    }
    if peer.slot.is_guest() {
        let refusal = Refusal::new(ResponseCode::SYSTEM_BUSY, &server.admission.full_message);
        return peer.outbox.send(&refusal.answer(&request));
    }
    let on_connection = peer.watches.fetch_add(1, Ordering::AcqRel);
    let place = server.watches.try_acquire();
    if on_connection >= WATCHES_PER_CONNECTION || place.is_err() {
        peer.watches.fetch_sub(1, Ordering::AcqRel);
        let refusal = Refusal::new(ResponseCode::SYSTEM_BUSY, "too many route watches: poll the route instead");
        return peer.outbox.send(&refusal.answer(&request));
    }
    // Do not release this route watch's semaphore permit here: the watch's task releases it when it
    // ends.
    if let Ok(place) = place {
        place.forget();
    }
    // Keep only the request's id and encoding, which the response needs. The body and header fields
    // are dropped, because no memory budget covers them while the watch waits.
    let stub = RemotingCommand::request(request.code, request.opaque).with_serialize(request.serialize);
    tokio::spawn(hold(Arc::clone(server), Arc::clone(peer), stub, asked));
}

async fn hold(server: Arc<Server>, peer: Arc<Peer>, request: RemotingCommand, asked: WatchRequest) {
    let answer = tokio::select! {
        answer = asked.answer(&server, &request) => Some(answer),
        () = peer.outbox.closed() => None,
    };
    server.watches.add_permits(1);
    peer.watches.fetch_sub(1, Ordering::AcqRel);
    if let Some(answer) = answer {
        peer.outbox.send(&answer);
    }
}

struct WatchRequest {
    listener: ListenerId,
    topic: String,
    version: u64,
}

impl WatchRequest {
    fn read(request: &RemotingCommand, listener: ListenerId) -> Result<Self, Refusal> {
        let Some(topic) = request.ext.get(field::TOPIC) else {
            return Err(Refusal::invalid(format!("field {} is missing", field::TOPIC)));
        };
        ledgermq_protocol::names::check_topic(topic).map_err(|error| Refusal::invalid(error.to_string()))?;
        let version = request.ext.get(field::ROUTE_VERSION).unwrap_or("0");
        let Ok(version) = version.parse() else {
            return Err(Refusal::invalid(format!("field {} is not a 64-bit number", field::ROUTE_VERSION)));
        };
        Ok(Self { listener, topic: topic.to_owned(), version })
    }

    /// Returns the response if the route differs from the client's version, or `None` to keep
    /// waiting.
    fn look(&self, server: &Server, request: &RemotingCommand) -> Option<Result<RemotingCommand, Refusal>> {
        let table = server.table.read();
        if !table.is_complete() {
            return None;
        }
        match table.route(&self.topic, self.listener) {
            Some(route) if route.version == self.version => None,
            Some(route) => {
                let answer = RemotingCommand::response_to(request, ResponseCode::SUCCESS);
                Some(Ok(with_extension(answer.with_body(route.body.clone()), &route)))
            }
            // Report a missing topic only to a client that had its route, and only after the
            // brokers have had time to register.
            None if self.version != 0 && server.is_ready(&table) => Some(Err(no_route(&self.topic))),
            None => None,
        }
    }

    async fn answer(&self, server: &Server, request: &RemotingCommand) -> RemotingCommand {
        let deadline = Instant::now() + Duration::from_millis(WATCH_HOLD_MS);
        // Subscribe to the topic's changes before first checking its route, so that no change
        // between the check and the wait is missed.
        let mut changes = server.table.read().watch(&self.topic);
        loop {
            if let Some(outcome) = self.look(server, request) {
                return outcome.unwrap_or_else(|refusal| refusal.answer(request));
            }
            if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
                return self.unchanged(server, request);
            }
        }
    }

    /// Builds the response for a route watch (long poll) that timed out: the client's route version
    /// without a body, or an error if the client has no route.
    fn unchanged(&self, server: &Server, request: &RemotingCommand) -> RemotingCommand {
        if self.version == 0 {
            let ready = server.is_ready(&server.table.read());
            return if ready { no_route(&self.topic) } else { Refusal::not_ready() }.answer(request);
        }
        let mut answer = RemotingCommand::response_to(request, ResponseCode::SUCCESS);
        answer.ext.insert_display(field::ROUTE_VERSION, self.version);
        answer
    }
}

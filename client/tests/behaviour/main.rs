//! Tests of the client against fake brokers and name servers. They form one binary, because each
//! further binary would compile the client's futures again, which takes most of a minute.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod ack_consumer;
mod admin;
mod delays;
mod denials;
mod errors;
mod fake;
mod give_backs;
mod group_consumer;
mod hand_overs;
mod heartbeats;
mod listeners;
mod ordered;
mod ping;
mod pull;
mod push;
mod replies;
mod routes;
mod send;
mod stand_by;
mod streams;
#[cfg(feature = "ring")]
mod tls;
mod transactions;

//! Tests of a running name server, over sockets.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bad_input;
mod full;
mod peer;
mod proxy_protocol;
mod routes;
mod secured;
mod tls;

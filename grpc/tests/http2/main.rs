//! Tests of the HTTP/2 session: with single frames, with arbitrary bytes, and with the client of
//! the `h2` crate.

#![allow(clippy::unwrap_used)]

mod arbitrary;
mod client;
mod floods;
mod h2_client;
mod law;
mod rules;

use ledgermq_grpc::http2;

//! Fuzzes the HTTP/2 server of the gRPC port with the bytes that follow a client's greeting. The
//! checks are shared with the tests of `grpc`.
//!
//! `cargo +nightly fuzz run http2 fuzz/corpus/http2 fuzz/seeds/http2`

#![no_main]

// The crate `grpc` as a whole would bring tonic and the schema's compiler.
#[allow(dead_code, unused_imports)]
#[path = "../../grpc/src"]
mod grpc {
    pub mod http2;
}
use grpc::http2;

#[path = "../../grpc/tests/http2/law.rs"]
mod law;

libfuzzer_sys::fuzz_target!(|stream: &[u8]| law::check(stream));

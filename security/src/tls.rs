//! TLS on the ports of brokers and name servers: for clients, and mutual TLS between nodes.
//!
//! One port serves three kinds of connection. The [`Acceptor`] tells them apart, and records the
//! kind as the connection's [`Origin`]:
//!
//! ```text
//! first byte is not 22             plain text                                Origin::Plain
//! TLS with ALPN `ledgermq-node`    both sides prove their `NodeKeys`         Origin::Node
//! any other TLS                    the certificates of the `[tls]` table     Origin::Tls
//! ```
//! A node opens its connections with the [`Dialer`]. Both return a [`Stream`], which hides whether
//! the bytes are encrypted. Certificate files are reloaded while the process runs.

mod acceptor;
mod authority;
mod by_name;
mod certificate;
mod client_keys;
mod config;
mod dialer;
mod error;
mod files;
mod node_keys;
mod origin;
mod outside;
mod provider;
mod reasons;
mod stream;
#[cfg(test)]
mod tests;
mod verifier;

pub use acceptor::{Acceptor, GrpcAcceptor, HandshakeCounts};
pub use authority::{Authority, Issued};
pub use config::{ClientCertificates, PeerTlsConfig, TlsConfig, TlsMode};
pub use dialer::{Dialer, Fallback, connect_unverified};
pub use error::TlsError;
pub use node_keys::NodeKeys;
pub use origin::Origin;
pub use outside::{read_roots, verifying_config};
pub use stream::{ReadHalf, Stream, StreamIo, WriteHalf};

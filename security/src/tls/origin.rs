//! The origin of a connection: plain text, a client with TLS, or a node.

/// The facts that a connection's TLS handshake has proved about the peer: nothing, a client's
/// certificate names, or that it is a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Origin {
    /// The connection is not encrypted, and proves nothing.
    #[default]
    Plain,
    /// The peer is a client that uses TLS.
    Tls {
        /// The names in the client's verified certificate: the subject's common name, then the DNS
        /// names, then the URIs. Empty if the client has shown no certificate.
        certificate_names: Box<[String]>,
    },
    /// The peer has proved by mutual TLS that it is a broker node or a name server of this cluster.
    Node,
}

impl Origin {
    /// Whether the other end has proved that it is a node of this cluster.
    pub fn is_node(&self) -> bool {
        matches!(self, Origin::Node)
    }

    /// Returns the names in the client's verified certificate, if it has shown one.
    pub fn certificate_names(&self) -> &[String] {
        match self {
            Origin::Tls { certificate_names } => certificate_names,
            Origin::Plain | Origin::Node => &[],
        }
    }
}

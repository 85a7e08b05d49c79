//! The address that a leader writes into the records that it stores.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::RwLock;

/// A replica's resolved advertised address. All clones follow when its host name moves.
#[derive(Debug, Clone)]
pub struct StoreHost(Arc<RwLock<SocketAddr>>);

impl StoreHost {
    /// Returns the current address.
    pub fn get(&self) -> SocketAddr {
        *self.0.read()
    }

    /// Changes the address of all clones.
    pub fn set(&self, address: SocketAddr) {
        *self.0.write() = address;
    }
}

impl<A: Into<SocketAddr>> From<A> for StoreHost {
    fn from(address: A) -> Self {
        Self(Arc::new(RwLock::new(address.into())))
    }
}

//! Notices that a host name no longer leads to the address of an open connection.
//!
//! In Kubernetes a restarted pod gets a new address, and another pod may get its old one. Until the
//! name follows, a dialer reaches the wrong node or none. No error would end such a connection.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::time::Instant;

/// Pause between two lookups of one host name.
const PAUSE: Duration = Duration::from_secs(2);

/// Number of lookups in a row that must lack the address. A resolver that returns only some of a
/// name's addresses must not end a good connection.
const MISSES_MAX: u32 = 3;

/// The lookups of the last [`PAUSE`], by host. All connections to one host share them.
static RECENT: Mutex<BTreeMap<String, (Instant, Vec<IpAddr>)>> = Mutex::new(BTreeMap::new());

/// Returns once the host in `address` (`host:port`) resolves to addresses other than `connected`.
/// Never returns for an IP address, or because a lookup fails.
pub async fn host_moved(address: &str, connected: IpAddr) {
    if address.parse::<SocketAddr>().is_ok() {
        return std::future::pending().await;
    }
    let mut misses = 0;
    while misses < MISSES_MAX {
        tokio::time::sleep(PAUSE).await;
        let found = look_up(address).await;
        misses = if found.is_empty() || found.contains(&connected.to_canonical()) { 0 } else { misses + 1 };
    }
    tracing::info!(address, old = %connected, "the host name has a new address: connecting again");
}

/// Returns the IP addresses of the host in `address`, or none if the lookup fails.
async fn look_up(address: &str) -> Vec<IpAddr> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    {
        let mut recent = RECENT.lock();
        recent.retain(|_, (at, _)| at.elapsed() < PAUSE);
        if let Some((_, found)) = recent.get(host) {
            return found.clone();
        }
    }
    let found: Vec<IpAddr> =
        lookup_host(address).await.into_iter().flatten().map(|it| it.ip().to_canonical()).collect();
    RECENT.lock().insert(host.to_owned(), (Instant::now(), found.clone()));
    found
}

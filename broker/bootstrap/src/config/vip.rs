//! The VIP ports that follow from a config, and the file that records them. Some clients connect to
//! the advertised port minus 2, which RocketMQ calls the VIP channel.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use super::{BrokerConfig, GroupConfig};

/// Advice for the operator when a VIP port is not served.
pub const ADVICE: &str = "Start Java clients up to 4.5.0 with -Dcom.rocketmq.sendMessageWithVIPChannel=false, and the \
                          dashboard with rocketmq.config.isVIPChannel=false";

/// The file in the data folder that lists the node's VIP addresses, one per line.
pub const FILE_NAME: &str = "VIP_PORTS";

/// Returns the VIP port for a client port. Ports below 3 have none.
pub fn port_of(client_port: u16) -> Option<u16> {
    client_port.checked_sub(2).filter(|port| *port != 0)
}

/// Returns the VIP address for a client address.
pub fn address_of(listen: SocketAddr) -> Option<SocketAddr> {
    let mut address = listen;
    address.set_port(port_of(listen.port())?);
    Some(address)
}

/// Records the node's VIP ports, so that it binds them without waiting for other members. Use it
/// only if no other member's ports can collide with them.
///
/// # Errors
/// When the data folder cannot be written.
pub fn reserve(config: &BrokerConfig) -> std::io::Result<()> {
    let binds = config.groups.iter().flat_map(GroupConfig::binds);
    reserve_for(&config.data_dir, binds.map(|(_, listen)| listen))
}

/// Like [`reserve`], for a node that will listen on the addresses `clients` and has no groups yet.
///
/// # Errors
/// When the data folder cannot be written.
pub fn reserve_for(data_dir: &Path, clients: impl IntoIterator<Item = SocketAddr>) -> std::io::Result<()> {
    write_reserved(data_dir, &clients.into_iter().filter_map(address_of).collect())
}

/// Reads the recorded VIP addresses. A lost or damaged file only makes the node wait for the other
/// members again.
pub fn read_reserved(data_dir: &Path) -> BTreeSet<SocketAddr> {
    let text = std::fs::read_to_string(data_dir.join(FILE_NAME)).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// Records the VIP addresses in the data folder.
///
/// # Errors
/// When the data folder cannot be written.
pub fn write_reserved(data_dir: &Path, addresses: &BTreeSet<SocketAddr>) -> std::io::Result<()> {
    let lines: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
    std::fs::write(data_dir.join(FILE_NAME), lines.join("\n"))
}

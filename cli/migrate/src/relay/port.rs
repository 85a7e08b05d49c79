//! The address at which clients reach a relay.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::board::Board;
use super::passage;

/// Old Java clients and the dashboard connect this far below a broker's port.
const VIP_DISTANCE: u16 = 2;

/// Number of free ports that are tried until the VIP port of one is free too.
const TRIES_MAX: usize = 32;

/// Maximum number of connections at one port. Further clients wait.
const CONNECTIONS_MAX: usize = 50_000;

/// A port with its VIP port.
#[derive(Debug)]
pub(super) struct Port {
    pub(super) address: SocketAddr,
    listeners: [TcpListener; 2],
}

impl Port {
    /// Listens at `port`, or at any free one if that is 0.
    pub(super) async fn open(host: IpAddr, port: u16) -> io::Result<Port> {
        let open = async || {
            let main = TcpListener::bind((host, port)).await?;
            let address = main.local_addr()?;
            let vip = TcpListener::bind((host, address.port().saturating_sub(VIP_DISTANCE))).await?;
            Ok(Port { address, listeners: [main, vip] })
        };
        for _ in 1..if port == 0 { TRIES_MAX } else { 1 } {
            if let Ok(port) = open().await {
                return Ok(port);
            }
        }
        open().await
    }

    /// Serves clients until `tasks` is dropped.
    pub(super) fn serve(self, board: &Arc<Board>, tasks: &mut JoinSet<()>) {
        for listener in self.listeners {
            tasks.spawn(accept(listener, Arc::clone(board)));
        }
    }
}

async fn accept(listener: TcpListener, board: Arc<Board>) {
    let mut passages = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if passages.len() < CONNECTIONS_MAX => match accepted {
                Ok((socket, _)) => _ = passages.spawn(passage::serve(Arc::clone(&board), socket)),
                // The process may be out of files until a client leaves.
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            },
            Some(_) = passages.join_next() => {}
        }
    }
}

//! A TCP relay in front of the store's server, which a test can close or stall.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Result;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Size of the buffer for each direction of a connection.
const BUFFER_BYTES: usize = 256 << 10;

/// What the relay does with its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    Open,
    Stalled,
    Closed,
}

/// A running relay. Its thread ends with this value.
pub(super) struct Relay {
    address: SocketAddr,
    flow: watch::Sender<Flow>,
}

impl Relay {
    pub(super) fn start(host: Ipv4Addr, server: SocketAddr) -> Result<Relay> {
        let listener = std::net::TcpListener::bind((host, 0))?;
        listener.set_nonblocking(true)?;
        let (address, (flow, watched)) = (listener.local_addr()?, watch::channel(Flow::Open));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::spawn(move || runtime.block_on(accept(listener, server, watched)));
        Ok(Relay { address, flow })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(super) fn set(&self, flow: Flow) {
        self.flow.send_replace(flow);
    }
}

async fn accept(listener: std::net::TcpListener, server: SocketAddr, mut flow: watch::Receiver<Flow>) -> Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        tokio::select! {
            client = listener.accept() => drop(tokio::spawn(carry(client?.0, server, flow.clone()))),
            changed = flow.changed() => changed?,
        }
    }
}

async fn carry(mut client: TcpStream, server: SocketAddr, mut flow: watch::Receiver<Flow>) -> Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let copy = tokio::io::copy_bidirectional_with_sizes(&mut client, &mut server, BUFFER_BYTES, BUFFER_BYTES);
    let mut copy = std::pin::pin!(copy);
    loop {
        let now = *flow.borrow_and_update();
        if now == Flow::Closed {
            return Ok(());
        }
        tokio::select! {
            _ = &mut copy, if now == Flow::Open => return Ok(()),
            changed = flow.changed() => changed?,
        }
    }
}

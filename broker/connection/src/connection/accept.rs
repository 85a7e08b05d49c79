//! Accepts client connections on a port and spawns their tasks.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ledgermq_net::log_gate::LogGate;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::io::{self, ConnectionSettings, Service};
use super::places::{Place, Places};
use super::{CloseReason, Connection, next_id};

/// Pause after a failed accept, for example when file descriptors run out. An immediate retry would
/// fail again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

static FAILED: LogGate = LogGate::new();

/// Settings and limits that all servers of a node share.
#[derive(Debug, Clone)]
pub struct ServerSettings {
    /// Settings for each connection.
    pub connection: ConnectionSettings,
    /// The count of client connections against the node's limit, shared by all its Raft groups.
    pub places: Arc<Places>,
}

/// Serves Remoting clients on one listener until `stop` becomes true. Then closes all its
/// connections and waits for their tasks to end.
pub async fn serve<S: Service>(
    listener: TcpListener,
    settings: ServerSettings,
    service: Arc<S>,
    stop: watch::Receiver<bool>,
) {
    let run = |socket, connection, mut place: Place| {
        let (service, settings) = (Arc::clone(&service), settings.connection.clone());
        async move {
            io::run(socket, connection, &mut place, settings, service).await;
        }
    };
    accept(listener, &settings, stop, run).await;
}

/// Like [`serve`], for any protocol. `run` returns the task of a connection, which must end soon
/// after the connection is closed.
pub async fn accept<Task: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    settings: &ServerSettings,
    mut stop: watch::Receiver<bool>,
    run: impl Fn(TcpStream, Arc<Connection>, Place) -> Task,
) {
    let mut open: Vec<Weak<Connection>> = Vec::new();
    let mut tasks = JoinSet::new();
    let port = listener.local_addr().map_or(0, |address| address.port());
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((socket, peer)) => {
                    let id = next_id();
                    // A listener on `[::]` reports an IPv4 client as `::ffff:10.0.0.1`.
                    let peer = std::net::SocketAddr::new(peer.ip().to_canonical(), peer.port());
                    let answers = Arc::clone(&settings.connection.answers);
                    let connection = Connection::of_node(id, peer, settings.connection.unread_bytes_max, answers);
                    connection.listener_port.store(port, Ordering::Relaxed);
                    connection.is_new_at_stable_address.store(settings.connection.is_stable_address, Ordering::Relaxed);
                    let place = settings.places.take(&connection).await;
                    remember(&mut open, &connection);
                    tasks.spawn(run(socket, connection, place));
                }
                Err(error) => {
                    if let Some(held_back) = FAILED.pass() {
                        tracing::warn!(%error, held_back, "cannot accept a connection");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(ended) = tasks.join_next() => {
                if let Err(error) = ended && error.is_panic() {
                    tracing::error!(%error, "a connection task panicked");
                }
            }
            () = stopped(&mut stop) => break,
        }
    }
    drop(listener);
    for connection in open.iter().filter_map(Weak::upgrade) {
        connection.close(CloseReason::Stopping);
    }
    while tasks.join_next().await.is_some() {}
}

/// Waits for the stop signal. A dropped sender counts as that signal.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Adds a connection to the list of open connections. Whenever the list is at its capacity, first
/// removes the connections that have ended.
fn remember(open: &mut Vec<Weak<Connection>>, connection: &Arc<Connection>) {
    if open.len() == open.capacity() {
        open.retain(|connection| connection.strong_count() > 0);
    }
    open.push(Arc::downgrade(connection));
}

//! The running name server: its start, its listeners, and the sweep that expires dead brokers.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use ledgermq_security::tls::{Acceptor, NodeKeys, TlsError};
use ledgermq_security::{Audit, Guard, Mode, PasswordKeys, Secret};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tracing::{info, warn};

use crate::config::{ConfigError, NamesrvConfig};
use crate::connection;
use crate::route_table::ListenerId;
use crate::server::{Observer, Server};

/// Interval of the sweep for expired brokers. Every registration also expires brokers; the sweep
/// covers periods without any.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// Pause after a failed `accept`, for example when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Why a name server does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The config is not usable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The keys or certificates for TLS are not usable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The audit trail cannot be started.
    #[error(transparent)]
    Audit(io::Error),
    /// A listen address cannot be bound.
    #[error(
        "cannot listen on {listen}: {error}; stop what uses the port, or choose another address with the config \
        key listen or with --listen"
    )]
    Listen {
        /// The address that the name server tried to listen on.
        listen: SocketAddr,
        /// The operating system's error.
        error: std::io::Error,
    },
}

/// A running name server. Dropping it stops it.
#[derive(Debug)]
pub struct Namesrv {
    local_addr: SocketAddr,
    listeners: BTreeMap<String, SocketAddr>,
    stop: watch::Sender<bool>,
    accepting: Option<JoinHandle<()>>,
    observer: Observer,
}

impl Namesrv {
    /// Binds the port and serves, on the current tokio runtime.
    ///
    /// # Errors
    /// [`StartError`] when the config or the port cannot be used.
    pub async fn start(config: NamesrvConfig) -> Result<Self, StartError> {
        config.validate()?;
        let secret = config.cluster_secret()?;
        let keys = NodeKeys::new(config.peer_tls.as_ref(), secret.as_ref().map(|secret| secret.expose().as_bytes()))?;
        let tls = Acceptor::new(&config.tls.clone().unwrap_or_default(), keys)?;
        let guard = guard(&config, secret.as_ref())?;
        let (listener, local_addr) = bind(config.listen).await?;
        let (mut bound, mut listeners) = (vec![listener], BTreeMap::new());
        for (name, listen) in &config.listeners {
            let (listener, local_addr) = bind(*listen).await?;
            bound.push(listener);
            listeners.insert(name.clone(), local_addr);
        }
        let (stop, stopped) = watch::channel(false);
        let server = Arc::new(Server::new(config, tls, guard, stopped));
        info!(%local_addr, ?listeners, "name server listens");
        let observer = Observer(Arc::clone(&server));
        let accepting = tokio::spawn(accept(server, bound));
        Ok(Self { local_addr, listeners, stop, accepting: Some(accepting), observer })
    }

    /// Returns the bound address of the default listener.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns the bound addresses of the named listeners, by name.
    pub fn listeners(&self) -> &BTreeMap<String, SocketAddr> {
        &self.listeners
    }

    /// Returns a view of the name server's state, for probes and metrics.
    pub fn observer(&self) -> &Observer {
        &self.observer
    }

    /// Stops the name server. When this returns, the ports are free and all connections are closed.
    pub async fn shutdown(mut self) {
        self.stop.send_replace(true);
        if let Some(accepting) = self.accepting.take() {
            // Ignore the result: a panic in the task was already reported where it happened.
            let _ = accepting.await;
        }
    }
}

impl Drop for Namesrv {
    fn drop(&mut self) {
        self.stop.send_replace(true);
    }
}

/// Creates the component that checks users and their rights. Without `acl.secured` it never gets a
/// table of users, and so allows every request.
fn guard(config: &NamesrvConfig, cluster_secret: Option<&Secret>) -> Result<Guard, StartError> {
    if !config.acl.secured {
        return Ok(Guard::default());
    }
    let keys =
        PasswordKeys::load(config.acl.password_key_file.as_deref(), cluster_secret).map_err(ConfigError::from)?;
    let audit = Audit::start(&config.audit, None).map_err(StartError::Audit)?;
    info!("this name server is secured, and answers clients once a broker has brought the table of users");
    Ok(Guard::new(Mode::Enforce, keys, audit))
}

async fn bind(listen: SocketAddr) -> Result<(TcpListener, SocketAddr), StartError> {
    let bound = async {
        let listener = TcpListener::bind(listen).await?;
        let local_addr = listener.local_addr()?;
        Ok((listener, local_addr))
    };
    bound.await.map_err(|error| StartError::Listen { listen, error })
}

/// Accepts the next connection on any listener and returns it with the listener's id. The default
/// listener comes first, then the named ones sorted by name.
async fn next_connection(listeners: &[TcpListener]) -> (ListenerId, io::Result<(TcpStream, SocketAddr)>) {
    std::future::poll_fn(|context| {
        for (n, listener) in listeners.iter().enumerate() {
            if let Poll::Ready(accepted) = listener.poll_accept(context) {
                return Poll::Ready((ListenerId(n), accepted));
            }
        }
        Poll::Pending
    })
    .await
}

async fn accept(server: Arc<Server>, listeners: Vec<TcpListener>) {
    let mut connections = JoinSet::new();
    let reloading = tokio::spawn(server.tls.clone().follow());
    let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
    sweep.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            (listener, accepted) = next_connection(&listeners) => match accepted {
                Ok((socket, _)) => {
                    let slot = server.admission.admit().await;
                    let id = server.next_connection.fetch_add(1, Ordering::Relaxed);
                    connections.spawn(connection::serve(Arc::clone(&server), id, listener, slot, socket));
                }
                Err(error) => {
                    warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(ended) = connections.join_next() => {
                if let Err(error) = ended {
                    warn!(%error, "a connection's task failed");
                }
            }
            _ = sweep.tick() => server.sweep(),
            () = server.stopped() => break,
        }
    }
    drop(listeners);
    reloading.abort();
    while connections.join_next().await.is_some() {}
    info!("name server stopped");
}

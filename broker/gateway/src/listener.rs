//! The gRPC server of a node, which accepts connections on its one or two ports.

use std::sync::Arc;

use ledgermq_broker::connection::accept::{ServerSettings, accept};
use ledgermq_security::tls::GrpcAcceptor;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};

use super::gateway::Gateway;
use super::health::Readiness;
use super::http2::{self, SHARED_CALLS_MAX, Shared};
use super::metrics::Metrics;

/// The parts of a node that serve gRPC clients.
pub struct Server {
    /// Serves the calls.
    pub gateway: Arc<Gateway>,
    /// Counts the calls.
    pub metrics: Arc<Metrics>,
    /// The limits and budgets, which gRPC clients share with Remoting clients.
    pub settings: ServerSettings,
    /// Answers the health checks.
    pub is_ready: Readiness,
}

impl Server {
    /// Serves the gRPC ports until `stop` becomes true, and then waits until all connections have
    /// ended.
    pub async fn serve(
        self,
        main: TcpListener,
        external: Option<TcpListener>,
        tls: GrpcAcceptor,
        stop: watch::Receiver<bool>,
    ) {
        let calls = Arc::new(Semaphore::new(SHARED_CALLS_MAX));
        let serve = async |listener: Option<TcpListener>, is_external: bool| {
            let Some(listener) = listener else { return };
            let shared = Arc::new(Shared {
                gateway: Arc::clone(&self.gateway),
                metrics: Arc::clone(&self.metrics),
                tls: tls.clone(),
                settings: self.settings.connection.clone(),
                calls: Arc::clone(&calls),
                is_ready: Arc::clone(&self.is_ready),
                is_external,
            });
            let run = move |socket, connection, place| http2::run(Arc::clone(&shared), socket, connection, place);
            accept(listener, &self.settings, stop.clone(), run).await;
        };
        tokio::join!(serve(Some(main), false), serve(external, true));
    }
}

//! The probes and metrics of a name server, and its optional HTTP port.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};
use ledgermq_namesrv::{BrokerName, Namesrv, Observer};
use ledgermq_net::http::{self, Readiness, ReadyReport};
use ledgermq_net::metrics::{Metrics, process};
use tokio::net::TcpListener;

struct Watched(Observer);

impl Readiness for Watched {
    async fn report(&self) -> ReadyReport {
        let figures = self.0.figures();
        let line = |BrokerName { name, members, has_leader }: &BrokerName| {
            format!("{name}: {members} members, {}\n", if *has_leader { "one leads" } else { "no leader" })
        };
        let mut text: String = figures.broker_names.iter().map(line).collect();
        if !figures.serves_routes {
            text.push_str("the routes are not complete: this name server waits for the nodes to register\n");
        }
        ReadyReport { ready: figures.serves_routes, text }
    }

    async fn metrics(&self) -> Option<Metrics> {
        let (figures, mut metrics) = (self.0.figures(), process::metrics());
        let help = "1 if this name server answers route requests, and 0 while it waits for the nodes to register.";
        metrics.add_single("ledgermq_namesrv_ready", help, figures.serves_routes);
        metrics.add_single("ledgermq_namesrv_topics", "Number of topics that have a route.", figures.topics);
        let help = "Number of open connections that count towards connections_max.";
        metrics.add_single("ledgermq_namesrv_connections", help, figures.connections);
        let help = "Configured limit on the number of connections (connections_max).";
        metrics.add_single("ledgermq_namesrv_connections_max", help, figures.connections_max);
        let help = "Number of requests of Rust clients that wait for a route to change.";
        metrics.add_single("ledgermq_namesrv_route_watches", help, figures.watches);
        let help = "Number of requests that this name server has received since startup.";
        metrics.add_single("ledgermq_namesrv_requests_total", help, figures.requests);

        let family =
            metrics.add("ledgermq_namesrv_members", "Number of the Raft group's replicas that are registered here.");
        figures.broker_names.iter().for_each(|it| family.put(&[("broker_name", &it.name)], it.members));
        let help = "1 if this name server lists a leader of the Raft group, otherwise 0.";
        let family = metrics.add("ledgermq_namesrv_lists_leader", help);
        figures.broker_names.iter().for_each(|it| family.put(&[("broker_name", &it.name)], it.has_leader));

        metrics.add_certificates(self.0.tls());
        Some(metrics)
    }
}

/// Serves the name server's HTTP port if `http_listen` is set, and exports its metrics if the
/// export is on. Both end with the caller's runtime.
pub(crate) async fn watch_namesrv(namesrv: &Namesrv, http_listen: Option<SocketAddr>) -> Result<()> {
    let observer = namesrv.observer().clone();
    let (tls, watched) = (observer.tls().clone(), Arc::new(OnceLock::from(Watched(observer))));
    if let Some(address) = http_listen {
        let listener = TcpListener::bind(address).await.with_context(|| {
            format!("cannot listen on {address} (http_listen): stop what uses the port, or set another address")
        })?;
        tracing::info!(http = %listener.local_addr().unwrap_or(address), "name server serves probes and metrics");
        tokio::spawn(http::serve(listener, tls, Arc::clone(&watched)));
    }
    tokio::spawn(async move { super::export_metrics(Arc::downgrade(&watched)).await });
    Ok(())
}

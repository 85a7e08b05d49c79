//! The ports on which a replica accepts the clients of its group's stable address.
//!
//! A replica's own port depends on its node. These ports are the same on all nodes, so a load
//! balancer's config and a floating address stay valid while replicas move.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ledgermq_broker::connection::accept::{ServerSettings, serve};
use ledgermq_broker_server::dispatch::Dispatch;
use ledgermq_placement::StableAddress;
use tokio::net::TcpListener;
use tokio::time::Instant;

use super::ROUTE_LIFETIME;
use crate::port::{BACKLOG, bind};
use crate::stoppable::Stoppable;

pub(super) struct Ports {
    dispatch: Arc<Dispatch>,
    ip: IpAddr,
    settings: ServerSettings,
    /// The servers of each port and its VIP port, and when the layout last named that port.
    open: BTreeMap<u16, (Stoppable, Instant)>,
}

impl Ports {
    pub(super) fn new(dispatch: Arc<Dispatch>, ip: IpAddr, mut settings: ServerSettings) -> Self {
        // These clients may be unable to reach the address that a hint would name.
        (settings.connection.names_leaders, settings.connection.is_stable_address) = (false, true);
        Self { dispatch, ip, settings, open: BTreeMap::new() }
    }

    /// Listens for `address`. A former port stays open until no client's route can have it.
    pub(super) async fn follow(&mut self, address: Option<&StableAddress>) -> io::Result<()> {
        let opened = address.map_or(Ok(()), |address| self.keep_open(address));
        // The name servers drop the address a few seconds after this replica, and pulls stay
        // parked.
        let is_old = |_: &u16, (_, named_at): &mut (Stoppable, Instant)| named_at.elapsed() >= 2 * ROUTE_LIFETIME;
        let mut old = Vec::from_iter(self.open.extract_if(.., is_old).map(|(_, (servers, _))| servers));
        Stoppable::stop_all(old.iter_mut().collect()).await;
        opened
    }

    fn keep_open(&mut self, address: &StableAddress) -> io::Result<()> {
        if let Some((_, named_at)) = self.open.get_mut(&address.port) {
            *named_at = Instant::now();
            return Ok(());
        }
        let main = self.listen(address.port)?;
        let has_vip = self.dispatch.forwarder().links().replica().config().now().vip_channel;
        let mut servers = Stoppable::new("connections of the stable address");
        // Like every VIP port, this one is skipped if another program has it.
        for listener in [main].into_iter().chain(has_vip.then(|| self.listen(address.vip_port()).ok()).flatten()) {
            servers.spawn(|stop| serve(listener, self.settings.clone(), Arc::clone(&self.dispatch), stop));
        }
        self.open.insert(address.port, (servers, Instant::now()));
        Ok(())
    }

    fn listen(&self, port: u16) -> io::Result<TcpListener> {
        bind(SocketAddr::new(self.ip, port))?.listen(BACKLOG)
    }

    pub(super) async fn close(mut self) {
        Stoppable::stop_all(self.open.values_mut().map(|(servers, _)| servers).collect()).await;
    }
}

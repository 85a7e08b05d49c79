//! Tries a stable address again and again. Clients get only an address that a member has reached,
//! so a misspelt host or a dead load balancer locks nobody out.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::replica::Replica;
use ledgermq_broker_control::placement::LayoutCopy;
use ledgermq_net::link::Link;
use ledgermq_placement::{Group, StableAddress, StableState};
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use tokio::net::{UdpSocket, lookup_host};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Pause between two tries, and the timeout of each.
const TRY_INTERVAL: Duration = Duration::from_secs(2);

/// Time without an answer after which the address counts as broken. A fail-over takes less.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The running check of one address. Dropping it ends the check.
pub(super) struct Check {
    address: StableAddress,
    state: watch::Receiver<StableState>,
    _task: JoinSet<()>,
}

impl Check {
    pub(super) fn start(replica: &Arc<Replica>, address: StableAddress) -> Self {
        let ((found, state), mut task) = (watch::channel(StableState::Checking), JoinSet::new());
        task.spawn(keep_trying(Arc::clone(replica), address.to_string(), found));
        Self { address, state, _task: task }
    }

    pub(super) fn address(&self) -> &StableAddress {
        &self.address
    }

    pub(super) fn state(&self) -> StableState {
        self.state.borrow().clone()
    }
}

async fn keep_trying(replica: Arc<Replica>, address: String, found: watch::Sender<StableState>) {
    let (group_id, mut layout) = (replica.log.handle.group().to_string(), LayoutCopy::default());
    let mut answered_at = Instant::now();
    loop {
        // Only a new connection shows where a new client would arrive.
        let link = Link::new(address.clone(), replica.dialer.clone());
        let asked = timeout(TRY_INTERVAL, link.ask(RemotingCommand::request(code::LEDGER_WHICH_GROUP, 0))).await;
        drop(link);
        match asked.ok().and_then(Result::ok).filter(|answer| answer.ext.get(field::GROUP).is_some()) {
            Some(answer) => {
                answered_at = Instant::now();
                let state = if answer.ext.get(field::GROUP) != Some(&group_id) {
                    StableState::OtherGroup(format!("{:.127}", answer.remark.as_deref().unwrap_or_default()))
                } else if proves_nothing(&address, layout.group(&replica).as_deref()).await {
                    StableState::OnThisMachine
                } else {
                    StableState::Works
                };
                found.send_replace(state);
            }
            None if answered_at.elapsed() >= SILENCE_MAX => _ = found.send_replace(StableState::NoAnswer),
            None => {}
        }
        sleep(TRY_INTERVAL).await;
    }
}

/// A machine always reaches its own addresses, even if the network does not. That counts only if
/// the whole group runs on this machine.
async fn proves_nothing(address: &str, group: Option<&Group>) -> bool {
    if !is_on_this_machine(address).await {
        return false;
    }
    for member in group.iter().flat_map(|group| &group.members) {
        if !is_on_this_machine(&member.client).await {
            return true;
        }
    }
    false
}

async fn is_on_this_machine(address: &str) -> bool {
    let is_own = async {
        let target = lookup_host(address).await.ok()?.next()?;
        let any = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        // This sends no packet. It only asks the kernel which source address it would use.
        let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await.ok()?;
        socket.connect(target).await.ok()?;
        Some(target.ip().is_loopback() || socket.local_addr().ok()?.ip() == target.ip())
    };
    timeout(TRY_INTERVAL, is_own).await == Ok(Some(true))
}

//! The task that serves a replica's part of its group's stable address. See
//! docs/internals/stable-addresses.md.

mod check;
mod pause;
mod ports;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::connection::accept::ServerSettings;
use ledgermq_broker::replica::Replica;
use ledgermq_broker_clients::parked::ParkedPull;
use ledgermq_broker_control::placement::LayoutCopy;
use ledgermq_broker_server::dispatch::Dispatch;
use ledgermq_net::beat;
use ledgermq_placement::{StableAddress, StableState};
use ledgermq_protocol::extension::ListenerAddresses;
use ledgermq_protocol::stable_claim::StableClaim;
use ledgermq_security::tls::Acceptor;
use tokio::sync::watch;
use tokio::time::Instant;

use self::check::Check;
use self::pause::{Pause, Standing, Step};
use self::ports::Ports;
use super::health::reaches_leader;

/// Interval between two looks at the layout, the role and the clients.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Time after which every client has a new route. Official clients poll their routes every 30 s.
const ROUTE_LIFETIME: Duration = Duration::from_secs(35);

/// Listens on `ip` for the stable address that the layout names, until `stop` becomes true.
pub(super) async fn serve(
    dispatch: Arc<Dispatch>,
    ip: IpAddr,
    settings: ServerSettings,
    mut stop: watch::Receiver<bool>,
) {
    let (replica, tls) = (Arc::clone(dispatch.forwarder().links().replica()), settings.connection.tls.clone());
    let (mut layout, mut ports) = (LayoutCopy::default(), Ports::new(dispatch, ip, settings));
    let (mut check, mut pause) = (None::<Check>, Pause::default());
    loop {
        let address = layout.stable_address(&replica);
        let listening = ports.follow(address).await;
        if check.as_ref().map(Check::address) != address {
            check = address.map(|address| Check::start(&replica, address.clone()));
        }
        let standing = match reaches_leader(&replica) {
            _ if replica.serves() || !replica.stable.has_clients() => Standing::InOrder,
            true if replica.is_draining() || replica.is_removed() => Standing::Leaves,
            true => Standing::Forwards,
            false => Standing::CutOff,
        };
        take(&replica, pause.step(standing, Instant::now()));

        let state = match listening {
            _ if pause.is_on() => Some(StableState::Pauses),
            Err(error) => Some(StableState::CannotListen(error.to_string())),
            Ok(()) => check.as_ref().map(Check::state),
        };
        publish(&replica, address, state);
        *replica.stable.uncertified_host.lock() = address.and_then(|it| uncertified_host(&replica, it, &tls));
        tokio::select! {
            () = beat::pause(LOOK_INTERVAL) => {}
            _ = stop.wait_for(|stop| *stop) => break,
        }
    }
    ports.close().await;
}

fn take(replica: &Replica, step: Step) {
    match step {
        Step::Nothing => {}
        Step::WakePulls => replica.clients.pulls.wake_all(ParkedPull::end_wait),
        Step::Dismiss => {
            let (broker_name, clients) = (&replica.identity().broker_name, replica.stable.dismiss_clients());
            tracing::info!(
                broker_name,
                clients,
                "closed the connections of the stable address: this member does not lead"
            );
        }
    }
}

/// Shows the state to the name servers and to the load balancer.
fn publish(replica: &Replica, address: Option<&StableAddress>, state: Option<StableState>) {
    let claim = match (&state, address) {
        (Some(StableState::Pauses), _) => Some(StableClaim::Pause),
        // The layout of a replica that gets no entries may be outdated.
        (Some(StableState::Works), Some(address)) if reaches_leader(replica) && !replica.is_frozen() => {
            let at_port = |(name, host): (&String, &String)| (name.clone(), format!("{host}:{}", address.port));
            Some(StableClaim::Works(
                address.to_string(),
                ListenerAddresses(address.listeners.iter().map(at_port).collect()),
            ))
        }
        _ => None,
    };
    replica.stable.claim.send_if_modified(|told| std::mem::replace(told, claim) != *told);
    if std::mem::replace(&mut *replica.stable.state.lock(), state.clone()) != state {
        tracing::info!(
            broker_name = replica.identity().broker_name,
            ?state,
            "the state of the stable address has changed"
        );
    }
}

/// Returns a stable host that the node's certificates lack. Certificates that lack the node's own
/// host too are made for clients that compare no names.
fn uncertified_host(replica: &Replica, address: &StableAddress, tls: &Acceptor) -> Option<String> {
    let (own_host, _) = replica.identity().advertised.rsplit_once(':')?;
    let mut hosts = [&address.host].into_iter().chain(address.listeners.values());
    hosts.find(|host| !tls.has_certificate_for(host)).filter(|_| tls.has_certificate_for(own_host)).cloned()
}

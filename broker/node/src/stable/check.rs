//! Tries a stable address again and again. Clients get only an address that a member has reached,
//! so a misspelt host or a dead balancer locks nobody out.

use std::time::Duration;

use ledgermq_broker::replica::Replica;
use ledgermq_net::link::Link;
use ledgermq_placement::{StableAddress, StableState};
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_security::tls::Dialer;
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
    pub(super) fn start(replica: &Replica, address: StableAddress) -> Self {
        let ((found, state), mut task) = (watch::channel(StableState::Checking), JoinSet::new());
        task.spawn(keep_trying(
            address.to_string(),
            replica.log.handle.group().to_string(),
            replica.dialer.clone(),
            found,
        ));
        Self { address, state, _task: task }
    }

    pub(super) fn address(&self) -> &StableAddress {
        &self.address
    }

    pub(super) fn state(&self) -> StableState {
        self.state.borrow().clone()
    }
}

async fn keep_trying(address: String, group_id: String, dialer: Dialer, found: watch::Sender<StableState>) {
    let mut answered_at = Instant::now();
    loop {
        // Only a new connection shows where a new client would arrive.
        let link = Link::new(address.clone(), dialer.clone());
        let asked = timeout(TRY_INTERVAL, link.ask(RemotingCommand::request(code::LEDGER_WHICH_GROUP, 0))).await;
        drop(link);
        match asked.ok().and_then(Result::ok).filter(|answer| answer.ext.get(field::GROUP).is_some()) {
            Some(answer) => {
                answered_at = Instant::now();
                let is_own = answer.ext.get(field::GROUP) == Some(&group_id);
                let other = || format!("{:.127}", answer.remark.as_deref().unwrap_or_default());
                found.send_replace(if is_own { StableState::Works } else { StableState::OtherGroup(other()) });
            }
            None if answered_at.elapsed() >= SILENCE_MAX => _ = found.send_replace(StableState::NoAnswer),
            None => {}
        }
        sleep(TRY_INTERVAL).await;
    }
}

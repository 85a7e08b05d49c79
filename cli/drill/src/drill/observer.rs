//! Polls all replicas and records each change of role or term, for the drill's timeline.
//!
//! The drill's verdict never depends on these polled roles and terms.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use ledgermq_client::{Admin, Client};
use ledgermq_commands::identity::client_config;
use ledgermq_protocol::raft_status::RaftStatus;
use tokio::task::{AbortHandle, JoinSet};

use super::history::{Clock, Event, RecorderHandle};

/// Pause between two polling rounds, for each [`ADDRESSES_PER_INTERVAL`] addresses.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A larger cluster is polled less often, so that the polls do not become its main load.
const ADDRESSES_PER_INTERVAL: usize = 9;

/// Timeout for a replica's response to a status request. A replica that takes longer is recorded
/// with the role "silent".
const ANSWER_MAX: Duration = Duration::from_millis(200);

/// Role of a replica whose node does not answer.
const SILENT: &str = "silent";

/// Handle of the polling task. Dropping it stops the task.
pub(crate) struct Observer(AbortHandle);

impl Drop for Observer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Group and Raft id of a replica.
type ReplicaId = (String, u64);

impl Observer {
    /// Starts the polling task.
    pub(crate) fn start(run: u64, clock: Clock, namesrv: &str, history: RecorderHandle<Event>) -> Result<Observer> {
        let mut config = client_config([namesrv]).with_attempt_timeout(ANSWER_MAX).with_attempts_max(1);
        config.connect_timeout = ANSWER_MAX;
        let admin = Client::new(config)?.admin();
        Ok(Observer(tokio::spawn(poll_replicas(run, clock, admin, history)).abort_handle()))
    }
}

async fn poll_replicas(run: u64, clock: Clock, admin: Admin, history: RecorderHandle<Event>) {
    // Remember which replicas were seen at each address, so that a dead node is still polled after
    // the name servers have dropped it.
    let mut addresses: BTreeMap<String, Vec<ReplicaId>> = BTreeMap::new();
    let mut known: BTreeMap<ReplicaId, (String, u64)> = BTreeMap::new();
    loop {
        if let Ok(cluster) = admin.cluster().await {
            for address in cluster.broker_addr_table.values().flat_map(|broker| broker.broker_addrs.values()) {
                addresses.entry(address.clone()).or_default();
            }
        }
        // Poll concurrently, so that a dead node does not delay the observations of the others.
        let mut asked = JoinSet::new();
        for address in addresses.keys().cloned() {
            let admin = admin.clone();
            asked.spawn(async move {
                let told = admin.node_status(&address).await.ok();
                (address, told, clock.now_ns())
            });
        }
        while let Some(Ok((address, told, now))) = asked.join_next().await {
            let places = addresses.entry(address.clone()).or_default();
            let found = match told {
                Some(node) => node.groups.into_iter().filter(|it| it.client_address == address).map(role).collect(),
                None => places.iter().map(|place| (place.clone(), SILENT.to_owned(), 0)).collect::<Vec<_>>(),
            };
            for (place, role, term) in found {
                if !places.contains(&place) {
                    places.push(place.clone());
                }
                if known.get(&place) == Some(&(role.clone(), term)) {
                    continue;
                }
                known.insert(place.clone(), (role.clone(), term));
                let (broker, member) = place;
                if history.record(Event::Noticed { run, at_ns: now, broker, member, role, term }).await.is_err() {
                    return;
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL * (addresses.len() / ADDRESSES_PER_INTERVAL).max(1) as u32).await;
    }
}

fn role(status: RaftStatus) -> (ReplicaId, String, u64) {
    ((status.broker_name, status.raft_id), status.role, status.term)
}

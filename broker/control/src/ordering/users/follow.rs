//! The tasks that keep a node's access table current. One task polls the other nodes, and creates
//! the first table of a new cluster. One more task for each replica watches that replica's log.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::replica::Replica;
use ledgermq_net::beat;
use ledgermq_security::{AccessTable, Mode, TableVersion};
use ledgermq_state::command::{ACCESS_LEVEL, SetAccess};
use ledgermq_state::stamp::Refusal;
use tokio::time::Instant;

use super::exchange::Round;
use crate::ordering::Keeper;

/// Interval at which a node compares its access table with those of the Raft leaders, and retries
/// failed writes of the table.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which a node asks for the access table while it has none and therefore refuses all
/// clients.
const NOT_READY_INTERVAL: Duration = Duration::from_millis(100);

/// By default, the Raft group with the smallest name creates a cluster's first access table. It
/// waits this long first, because a group with a smaller name may still be starting.
pub(in crate::ordering) const SMALLEST_NAME_WAIT: Duration = Duration::from_secs(3);

/// Interval between warnings that this node refuses all clients because it has no access table.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

impl Keeper {
    /// Adopts the newest access table in the replicas' applied states. The node calls this once,
    /// before it serves its first client.
    pub async fn begin(&self) {
        if self.is_before_access_level() && self.config.initial_mode == Mode::Enforce && !self.guard().is_ready() {
            tracing::error!(
                "acl.initial_mode is \"enforce\", but the cluster cannot store users before `ledgermq admin \
                 upgrade finish`: this node refuses all clients until you remove the key"
            );
        }
        for replica in self.replicas.now().iter() {
            self.adopt_applied(replica).await;
        }
    }

    /// Whether the data format level of all local replicas is too low to store an access table. The
    /// cluster may have one anyway, because a follower may still be replaying the log of an
    /// upgraded group.
    fn is_before_access_level(&self) -> bool {
        let is_old =
            |replica: &Arc<Replica>| replica.tables().genesis().is_some() && replica.tables().level() < ACCESS_LEVEL;
        self.replicas.read(|all| !all.is_empty() && all.iter().all(is_old))
    }

    /// Polls the other nodes for a newer access table until the task is aborted.
    pub async fn follow_nodes(self: Arc<Self>) {
        let (mut warned, mut told) = (Instant::now(), String::new());
        let mut candidate = None;
        loop {
            if !self.peers().has_keys() {
                // Without keys for mutual TLS, this node can get an access table only from its own
                // logs.
            } else if self.guard().table().is_some() {
                // Ask every leader, not only that of the group that makes new access tables.
                // Otherwise a group that has lost that role would ask only itself, and never learn
                // that it has lost the role.
                let leaders = self.peers().look_up().await.leaders().map(str::to_owned).collect();
                self.exchange.with_each(leaders).await;
            } else if (!self.is_before_access_level() || !self.guard().keys().is_empty())
                && let Err(refusal) = self.find_first_table(&mut candidate).await
                && refusal.remark != told
            {
                tracing::error!(reason = refusal.remark, "cannot create the first table of users");
                told = refusal.remark;
            }
            self.exchange.in_force.repair_file().await;
            let is_ready = self.guard().is_ready();
            if !is_ready && warned.elapsed() >= WARN_INTERVAL {
                warned = Instant::now();
                tracing::warn!(
                    "this node refuses clients until it has the table of users: it must reach a name server and the \
                     client ports of the other nodes, and a new cluster needs acl.first_password"
                );
            }
            beat::pause(if is_ready { FOLLOW_INTERVAL } else { NOT_READY_INTERVAL }).await;
        }
    }

    /// Asks the whole cluster for an access table. If there is none, this node may serve without
    /// one, or create the first table. Between calls, `candidate` remembers which Raft group is
    /// expected to create that table, and since when.
    async fn find_first_table(&self, candidate: &mut Option<(String, Instant)>) -> Result<(), Refusal> {
        let round = self.exchange.with_all(self.peers().look_up().await).await;
        if !self.is_sure_of_no_table(&round).await {
            return Ok(());
        }
        if self.config.initial_mode != Mode::Enforce {
            self.exchange.in_force.adopt_none().await;
        }
        let group = self.ordering_group();
        candidate.take_if(|(name, _)| *name != group);
        let (_, since) = candidate.get_or_insert_with(|| (group.clone(), Instant::now()));
        let is_certain = self.config.ordering_group.is_some()
            || self.newest_head().is_some()
            || self.peers().namesrvs().next().is_none()
            || since.elapsed() >= SMALLEST_NAME_WAIT;
        // A name server that checks access rights serves no client until it has an access table,
        // even an empty one.
        let is_needed = self.config.has_first_user() || self.exchange.has_secured_namesrv();
        match self.leader_of(&group).filter(|replica| replica.tables().level() >= ACCESS_LEVEL) {
            Some(replica) if is_certain && is_needed => {
                let _turn = self.turn.lock().await;
                self.table_or_first(&replica).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Whether the other nodes' responses in `round` and this node's logs prove that no Raft group
    /// has an access table.
    pub(in crate::ordering) async fn is_sure_of_no_table(&self, round: &Round) -> bool {
        // A serving leader has applied its whole log. Find the leaders before reading their access
        // tables, because a replica may apply a table and become leader at any moment.
        let replicas = self.replicas.now();
        let led: Vec<_> = replicas.iter().filter(|replica| replica.serves()).collect();
        for replica in &led {
            self.adopt_applied(replica).await;
        }
        self.guard().table().is_none()
            && replicas.iter().all(|replica| replica.tables().access().is_none())
            && round.is_complete(|group| led.iter().any(|replica| replica.identity().broker_name == group))
    }

    /// Whether this node has an access table, or is up to date enough to tell another node that it
    /// knows of none.
    pub(crate) fn is_sure(&self) -> bool {
        // Check for leaders before reading the access tables, because a replica may apply a table
        // and become leader at any moment.
        let replicas = self.replicas.now();
        let is_current = self.guard().is_ready() || replicas.iter().any(|replica| replica.serves());
        self.guard().table().is_some()
            || (is_current && replicas.iter().all(|replica| replica.tables().access().is_none()))
    }

    /// Keeps the node's access table and one replica's log in sync until the task is aborted. A
    /// newer table in the log comes into force on the node. If the node's table is newer and the
    /// replica leads, it commits that table to its log.
    pub async fn follow_log(self: Arc<Self>, replica: Arc<Replica>) {
        let (mut applied, mut in_force) = (replica.tables().watch_access(), self.guard().watch());
        let mut role = replica.log.handle.watch_role();
        loop {
            self.adopt_applied(&replica).await;
            if replica.serves()
                && replica.tables().level() >= ACCESS_LEVEL
                && let Some(table) = self.guard().table().filter(|table| *table.version() > applied_version(&replica))
                && let Err(refusal) = self.commit(&replica, &table).await
            {
                let group = &replica.identity().broker_name;
                tracing::warn!(group, reason = refusal.remark, "cannot copy the table of users into the log: retrying");
            }
            tokio::select! {
                Ok(()) = applied.changed() => {}
                Ok(()) = in_force.changed() => {}
                Ok(()) = role.changed() => {}
                () = beat::pause(FOLLOW_INTERVAL) => {}
            }
        }
    }

    /// Puts the access table that a replica has applied into force, if it is newer than the node's.
    ///
    /// A node that waits for its first access table takes it only from a replica that leads. A new
    /// follower replays all past tables, and an early one may have access control turned off.
    pub(in crate::ordering) async fn adopt_applied(&self, replica: &Replica) {
        let may_adopt = self.guard().is_ready() || replica.serves();
        let Some(set) = replica.tables().access().filter(|set| may_adopt && version_of(set) > self.guard().version())
        else {
            return;
        };
        match AccessTable::decode(&set.table) {
            Ok(table) => self.exchange.in_force.adopt(Arc::new(table)).await,
            Err(error) => {
                tracing::error!(group = replica.identity().broker_name, %error, "cannot use the log's table of users");
            }
        }
    }
}

fn version_of(set: &SetAccess) -> TableVersion {
    TableVersion { epoch: set.epoch, number: set.number, ordering_group: set.ordering_group.clone() }
}

fn applied_version(replica: &Replica) -> TableVersion {
    replica.tables().access().as_deref().map(version_of).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The replicated state and the `Guard` must agree on which of two access tables is newer.
    /// Otherwise a leader would commit the same table again and again.
    #[test]
    fn logs_and_guards_agree_on_the_newer_table() {
        let set = |n: u64| SetAccess {
            epoch: n & 1,
            number: n >> 1 & 1,
            ordering_group: (n >> 2).to_string(),
            ..SetAccess::default()
        };
        for (a, b) in (0..64).map(|n| (set(n / 8), set(n % 8))) {
            assert_eq!(a.is_newer_than(&b), version_of(&a) > version_of(&b), "{a:?} and {b:?}");
        }
    }
}

//! The leader's task that deletes the packs which neither a topic nor a backup needs.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_archive::backup::owners::Watch;
use ledgermq_archive::backup::{BackupError, oldest_restorable_index};
use ledgermq_archive::history::{HistoryError, Reader, Sweeper, group_of};
use ledgermq_archive::progress::Standing;
use ledgermq_archive::store::{Store, StoreError};
use ledgermq_broker::replica::Replica;
use ledgermq_dledger::GroupId;
use ledgermq_net::beat;
use ledgermq_state::apply::DeadPack;
use parking_lot::Mutex;

use super::history::{may_write, on_thread, propose};

/// Longest pause between two searches for packs to delete.
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Pause between two checks whether the backup has begun in this term.
const BACKUP_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Why unused packs stay for now.
#[derive(Debug, thiserror::Error)]
enum SweepError {
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error(transparent)]
    Owners(#[from] BackupError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Sweeps whenever the replica leads. Runs until the task is aborted.
pub(super) async fn keep(replica: Arc<Replica>) {
    let (Some(store), Ok(reader)) = (&replica.store, replica.history.reader()) else { return };
    let mut roles = replica.log.handle.watch_role();
    while let Ok(term) = roles.wait_for(|role| role.serves()).await.map(|role| role.term) {
        tokio::select! {
            () = sweep(&replica, reader, store, term) => {}
            _ = roles.wait_for(|role| role.term != term) => {}
        }
    }
}

/// The sweeps of one leadership.
struct Sweeps<'a> {
    replica: &'a Replica,
    store: &'a Store,
    sweeper: Arc<Mutex<Sweeper>>,
    owners: Watch,
    /// Whether the packs that earlier leaders have uploaded and never listed may still exist.
    has_orphans: bool,
}

async fn sweep(replica: &Replica, reader: &Reader, store: &Store, term: u64) {
    let sweeper = Sweeper::new(Arc::clone(&reader.bucket), Arc::clone(&replica.applied.tables), reader.rows.clone());
    let (sweeper, owners) = (Arc::new(Mutex::new(sweeper)), Watch::new(store.clone(), reader.group));
    let mut sweeps = Sweeps { replica, store, sweeper, owners, has_orphans: true };
    // A look can enrol the group as an owner. The backup first waits for the layout, without which
    // a test system's new group would seem to belong to the store's owners.
    while !may_write(replica, term) {
        beat::pause(BACKUP_POLL_INTERVAL).await;
    }
    // A second writer shows by the heads that follow this look. A sweep reports a failure.
    let _ = sweeps.owners.standing(&super::backup::cluster(replica)).await;
    // Dead packs become free as checkpoints expire.
    let interval_ms = replica.config().now().store.map_or(u64::MAX, |store| store.checkpoint_interval_ms);
    loop {
        beat::pause(SWEEP_INTERVAL_MAX.min(Duration::from_millis(interval_ms))).await;
        if may_write(replica, term)
            && let Err(error) = sweeps.sweep_once().await
        {
            tracing::warn!(broker_name = replica.identity().broker_name, %error, "unused packs stay for now");
        }
    }
}

impl Sweeps<'_> {
    async fn sweep_once(&mut self) -> Result<(), SweepError> {
        for step in on_thread(&self.sweeper, Sweeper::retirements).await? {
            propose(self.replica, step).await;
        }
        let oldest_index = self.oldest_index_with_dead().await?;
        if oldest_index.is_none() && !self.has_orphans {
            return Ok(());
        }
        // A pack is the only copy of its messages, so a standing from minutes ago will not do.
        let cluster = super::backup::cluster(self.replica);
        if cluster.is_copy || self.owners.standing(&cluster).await? != Standing::Owner {
            return Ok(());
        }
        if let Some(oldest_index) = oldest_index {
            self.delete_dead(oldest_index, cluster.card.replaces.into_iter().map(GroupId).collect()).await?;
        }
        if self.has_orphans {
            let group = self.replica.log.handle.group();
            on_thread(&self.sweeper, move |sweeper| sweeper.delete_orphans(group)).await?;
            self.has_orphans = false;
        }
        Ok(())
    }

    /// Returns the entry of the oldest checkpoint, if there are dead packs. Without a checkpoint,
    /// the first one may be on its way, and may list any pack.
    async fn oldest_index_with_dead(&self) -> Result<Option<u64>, SweepError> {
        if on_thread(&self.sweeper, |sweeper| sweeper.groups_with_deletable()).await?.is_empty() {
            return Ok(None);
        }
        Ok(oldest_restorable_index(self.store, self.replica.log.handle.group()).await?)
    }

    /// Deletes the dead packs that no backup lists.
    async fn delete_dead(&self, oldest_index: u64, earlier_ids: Vec<GroupId>) -> Result<(), SweepError> {
        let own = self.replica.log.handle.group();
        // A backup under an earlier id of the group can list every pack from before the recovery.
        let mut groups = on_thread(&self.sweeper, |sweeper| sweeper.groups_with_deletable()).await?;
        groups.extend(earlier_ids);
        groups.remove(&own);
        let mut has_earlier_backup = false;
        for earlier in groups {
            has_earlier_backup |= oldest_restorable_index(self.store, earlier).await?.is_some();
        }
        let may_go = move |dead: &DeadPack| {
            dead.since_index <= oldest_index && (group_of(&dead.id) == own || !has_earlier_backup)
        };
        for step in on_thread(&self.sweeper, move |sweeper| sweeper.delete_dead(may_go)).await? {
            propose(self.replica, step).await;
        }
        Ok(())
    }
}

//! Makes sure that the store has nothing that a recovered log lacks. A recovery takes the store
//! over, and a later restore then passes over all other backups of its groups.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use ledgermq_admin::moment;
use ledgermq_archive::backup::owners::{self, BackupEnd};
use ledgermq_archive::restore::is_growing;
use ledgermq_archive::store::Store;
use ledgermq_protocol::incarnation::Incarnation;
use tokio::time::timeout;
use uuid::Uuid;

use super::offer::Held;

/// Longest wait for one answer of the store. A lost store must not hold the recovery up.
pub(super) const STORE_WAIT_MAX: Duration = Duration::from_secs(30);

/// Binds the store to the cluster that must have claimed it. A missing mount, or another cluster's
/// store, would look like a store without a backup.
pub(super) async fn claimed(store: Store, cluster_id: Uuid) -> Result<Store> {
    in_time(store.verify_claim(cluster_id)).await?;
    Ok(store.for_cluster(cluster_id))
}

/// Returns a refusal if another owner of the broker name still writes. `held` has the winning log.
pub(super) async fn running_owner(store: &Store, name: &str, held: &Held) -> Result<Option<String>> {
    let (own, now_ms) = (BTreeMap::from([(name.to_owned(), held.listed_id)]), moment::now_ms().unsigned_abs());
    let Some((_, id)) = in_time(owners::other_writer(store, &own, now_ms)).await? else { return Ok(None) };
    // After an earlier recovery, the young heads may be the lost group's last ones.
    if held.replaces.contains(&id) && !timeout(STORE_WAIT_MAX * 2, is_growing(store, &[id], now_ms)).await?? {
        return Ok(None);
    }
    Ok(Some(format!(
        "{name} is not lost: it owns the store under the id {id}, and has written to it in the last 30 s. If these \
         are old machines, see \"Old machines return\" in docs/recovery.md. For a copy beside that cluster, pass \
         --rehearsal. To replace that cluster, stop it first"
    )))
}

/// Returns a refusal if a backup of the broker name has entries that the log of `held` lacks.
/// Only the node with that log has `chain_at`, which returns the chain of an entry that it keeps.
pub(super) async fn better_backup(
    store: &Store,
    name: &str,
    held: &Held,
    chain_at: Option<impl Fn(u64) -> Result<Option<u32>>>,
) -> Result<Option<String>> {
    let own = Incarnation { id: held.id, replaces: &held.replaces, recovered_ms: held.recovered_ms };
    let mut holdings = in_time(owners::holdings(store, name, own, held.listed_id)).await?;
    let restore = format!(
        "To keep them, stop all survivors, run `ledgermq restore --take-over --group {name}` on one of them, and then \
         this command again. To lose them, pass --ignore-backup"
    );
    if !holdings.strangers.is_empty() {
        let ids = Vec::from_iter(holdings.strangers.iter().map(Uuid::to_string)).join(", ");
        return Ok(Some(format!(
            "{name} was restored or recovered elsewhere: the survivors have the id {}, and lack the messages in the \
             backup of {ids}. {restore}. For a copy that leaves the store alone, pass --rehearsal",
            held.listed_id
        )));
    }
    holdings.ends.sort_by_key(|end| (end.index, end.ms));
    for end in holdings.ends.iter().rev() {
        if let Some(lack) = lack(end, held, chain_at.as_ref())? {
            let (index, time) = (end.index, moment::written(end.ms.cast_signed()));
            return Ok(Some(format!(
                "the backup of {name} reaches entry {index} at {time} UTC, but {lack}. So the backup has entries that \
                 no survivor has. {restore}"
            )));
        }
    }
    Ok(None)
}

/// Says how the log of `held` lacks the entry `end`, if it does.
fn lack(end: &BackupEnd, held: &Held, chain_at: Option<impl Fn(u64) -> Result<Option<u32>>>) -> Result<Option<String>> {
    if end.index > held.last.index {
        return Ok(Some(format!("the survivors' best log ends at entry {}", held.last.index)));
    }
    let (Some(chain), Some(chain_at)) = (end.chain, chain_at) else { return Ok(None) };
    let own_chain = if end.index == held.last.index { Some(held.last.chain) } else { chain_at(end.index)? };
    // Retention deletes only committed entries. They are the backup's, unless a leader objects.
    let differs = own_chain.map_or(end.has_diverged, |own_chain| u64::from(own_chain) != chain);
    Ok(differs.then(|| "the survivors' best log has another entry there".to_owned()))
}

async fn in_time<T, E: Into<anyhow::Error>>(question: impl Future<Output = Result<T, E>>) -> Result<T> {
    timeout(STORE_WAIT_MAX, Box::pin(question)).await.context("the store does not answer")?.map_err(Into::into)
}

#[cfg(test)]
mod tests {
    use super::super::offer::Entry;
    use super::*;

    #[test]
    fn a_longer_log_lacks_the_backups_entry_if_its_chain_differs() {
        let held = Held { last: Entry { term: 1, index: 90, chain: 9 }, ..Held::default() };
        let lacks = |index, chain, has_diverged, own_chain| {
            lack(&BackupEnd { index, chain, ms: 0, has_diverged }, &held, Some(|_| Ok(own_chain))).unwrap().is_some()
        };
        assert!(lacks(91, None, false, None) && !lacks(90, None, false, None));
        assert!(lacks(90, Some(8), false, None) && !lacks(90, Some(9), false, None));
        assert!(lacks(20, Some(2), false, Some(3)) && !lacks(20, Some(2), true, Some(2)));
        assert!(lacks(20, Some(2), true, None) && !lacks(20, Some(2), false, None));
    }
}

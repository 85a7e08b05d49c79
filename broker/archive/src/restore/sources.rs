//! Finds the groups of a backup. After a restore or a forced recovery, one broker name has backups
//! under several ids.

use std::collections::BTreeMap;
use std::time::Duration;

use ledgermq_dledger::GroupId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::error::RestoreError;
use crate::backup::card::list_heads;
use crate::backup::{Card, IDLE_HEAD_INTERVAL_MS, ROUND_INTERVAL};
use crate::store::{Store, StoreError};

/// Time by which a replaced group may outlive its successor's last head. It covers the pause
/// between the heads of an idle group.
const RIVAL_LEAD_MS: u64 = 120_000;

/// The backup from which one group is restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The id that the group had at the wanted time.
    pub id: Uuid,
    /// The group's newest card under that id.
    pub card: Card,
    /// Time of that card, in ms since 1970.
    pub last_ms: u64,
    /// All ids that the broker name has had, oldest first. The restored group replaces them.
    pub all_ids: Vec<Uuid>,
    /// The client addresses of the members under any of these ids.
    pub all_clients: Vec<String>,
}

/// Returns the groups that the cluster had at `time_ms` or at its end, except those in `without`.
/// An id in `without` leaves out only the backup under that id.
///
/// # Errors
/// [`RestoreError`] if the store fails, or lacks a group.
pub async fn find_sources(
    store: &Store,
    time_ms: Option<u64>,
    without: &[String],
) -> Result<Vec<Source>, RestoreError> {
    let mut found = Vec::new();
    for GroupId(id) in list_heads(store).await?.into_keys() {
        // A busy leader replaces its heads several times a second, so list them for each group.
        let Some(heads) = list_heads(store).await?.remove(&GroupId(id)) else { continue };
        let (card, last_ms) = (Card::read(store, &heads).await?, heads.last().map_or(0, |head| head.ms));
        found.push(Source { id, card, last_ms, all_ids: Vec::new(), all_clients: Vec::new() });
    }
    choose(found, time_ms.unwrap_or(u64::MAX), without)
}

/// Whether a leader adds to the backup. The call waits until even an idle leader would have.
///
/// # Errors
/// The store cannot be listed.
pub async fn is_growing(store: &Store, now_ms: u64) -> Result<bool, StoreError> {
    let before = list_heads(store).await?;
    let age_ms = now_ms.saturating_sub(before.values().flatten().map(|head| head.ms).max().unwrap_or(0));
    let idle = Duration::from_millis(IDLE_HEAD_INTERVAL_MS.saturating_sub(age_ms));
    tokio::time::sleep(idle + ROUND_INTERVAL + ROUND_INTERVAL / 4).await;
    Ok(list_heads(store).await? != before)
}

fn choose(mut found: Vec<Source>, time_ms: u64, without: &[String]) -> Result<Vec<Source>, RestoreError> {
    if found.iter().any(|it| it.card.cluster_id != found[0].card.cluster_id) {
        return Err(RestoreError::TwoClusters);
    }
    let is_known = |name: &String| {
        found.iter().any(|it| it.card.name == *name || it.id.to_string() == *name || it.card.living.contains(name))
    };
    if let Some(unknown) = without.iter().find(|name| !is_known(name)) {
        return Err(RestoreError::GroupUnknown(unknown.clone()));
    }
    found.retain(|it| !without.contains(&it.id.to_string()));
    found.sort_by_key(|it| (it.card.recovered_ms, it.last_ms, it.id));
    let mut chosen = BTreeMap::<String, Source>::new();
    for next in found.clone() {
        let source = chosen.entry(next.card.name.clone()).or_insert_with(|| next.clone());
        for id in next.card.replaces.iter().chain([&next.id]) {
            if !source.all_ids.contains(id) {
                source.all_ids.push(*id);
            }
        }
        source.all_clients.extend(next.card.clients.iter().cloned());
        // A wrong clock must not put a group after its own successor.
        if next.card.recovered_ms <= time_ms && !source.card.replaces.contains(&next.id) {
            (source.id, source.card, source.last_ms) = (next.id, next.card, next.last_ms);
        }
    }
    let mut wanted = chosen.values().filter(|it| !without.contains(&it.card.name));
    wanted.try_for_each(|source| check_no_rival(source, &found, time_ms))?;
    let newest = chosen.values().max_by_key(|it| it.last_ms).ok_or(RestoreError::Empty)?;
    if let Some(name) = newest.card.living.iter().find(|name| !chosen.contains_key(*name) && !without.contains(name)) {
        return Err(RestoreError::GroupMissing(name.clone()));
    }
    let has_ended = |source: &Source| {
        let mut later =
            chosen.values().filter(|it| it.last_ms > source.last_ms && !it.card.living.is_empty()).peekable();
        source.last_ms < time_ms
            && later.peek().is_some()
            && later.all(|it| !it.card.living.contains(&source.card.name))
    };
    let sources =
        Vec::from_iter(chosen.values().filter(|it| !has_ended(it) && !without.contains(&it.card.name)).cloned());
    if sources.is_empty() { Err(RestoreError::Empty) } else { Ok(sources) }
}

/// Refuses to guess if another group of the same name has gone on after `source` has ended. Either
/// old machines have returned, or `source` was only an exercise.
fn check_no_rival(source: &Source, found: &[Source], time_ms: u64) -> Result<(), RestoreError> {
    let lead_ms = |other: &Source| other.last_ms.min(time_ms).saturating_sub(source.last_ms);
    let mut others = found.iter().filter(|it| it.card.name == source.card.name && it.card.recovered_ms <= time_ms);
    others.find(|other| lead_ms(other) > RIVAL_LEAD_MS).map_or(Ok(()), |rival| {
        let (name, lead_min) = (source.card.name.clone(), lead_ms(rival) / 60_000);
        Err(RestoreError::Rivals { name, recovered: source.id, longer: rival.id, lead_min })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a group that has lived between two times, beside the groups in `living`.
    fn source(name: &str, id: u128, (recovered_ms, last_ms): (u64, u64), living: &str) -> Source {
        let living = living.chars().map(String::from).collect();
        let card = Card { name: name.to_owned(), recovered_ms, living, ..Card::default() };
        Source { id: Uuid::from_u128(id), card, last_ms, all_ids: Vec::new(), all_clients: Vec::new() }
    }

    fn ids(found: &[Source], time_ms: u64) -> Vec<u128> {
        choose(found.to_vec(), time_ms, &[]).unwrap().iter().map(|it| it.id.as_u128()).collect()
    }

    #[test]
    fn a_restored_group_wins_over_old_machines_that_have_written_later() {
        let found = [source("a", 2, (50, 80), "a"), source("a", 1, (0, 90), "a")];
        assert_eq!([ids(&found, 49), ids(&found, 50), ids(&found, u64::MAX)], [[1], [2], [2]]);
        assert_eq!(choose(found.to_vec(), 49, &[]).unwrap()[0].all_ids, [1, 2].map(Uuid::from_u128));
    }

    /// A restore to an earlier time forgets a later group, whose name is then given out again.
    #[test]
    fn a_reused_name_means_its_later_group() {
        for (abandoned, later) in [(1, 2), (2, 1)] {
            assert_eq!(
                ids(&[source("a", abandoned, (0, 50), "a"), source("a", later, (0, 90), "a")], u64::MAX),
                [later]
            );
        }
    }

    #[test]
    fn an_exercise_of_a_recovery_does_not_hide_the_living_group() {
        let found = vec![source("a", 2, (50, 80), "a"), source("a", 1, (0, 9_000_000), "a")];
        assert!(matches!(choose(found.clone(), u64::MAX, &[]), Err(RestoreError::Rivals { .. })));
        assert_eq!(choose(found.clone(), u64::MAX, &[found[0].id.to_string()]).unwrap()[0].all_ids, [found[1].id]);
    }

    #[test]
    fn a_retired_group_returns_only_for_a_time_of_its_life() {
        let found = [source("a", 1, (0, 90), "ac"), source("b", 2, (0, 40), "abc"), source("c", 3, (0, 20), "abc")];
        assert_eq!((ids(&found, 30), ids(&found, 60)), (vec![1, 2, 3], vec![1, 3]));
    }

    #[test]
    fn a_group_without_a_backup_is_left_out_only_on_request() {
        let without = |names: &[String]| choose(vec![source("a", 1, (0, 90), "ab")], u64::MAX, names);
        assert!(matches!(without(&[]), Err(RestoreError::GroupMissing(name)) if name == "b"));
        assert!(matches!(without(&["x".to_owned()]), Err(RestoreError::GroupUnknown(_))));
        assert_eq!(without(&["b".to_owned()]).unwrap().len(), 1);
    }
}

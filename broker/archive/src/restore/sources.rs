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

/// Chooses one backup for each broker name that the cluster had at `time_ms`.
fn choose(mut found: Vec<Source>, time_ms: u64, without: &[String]) -> Result<Vec<Source>, RestoreError> {
    check_one_cluster(&found)?;
    check_known(without, &found)?;
    found.retain(|it| !without.contains(&it.id.to_string()));
    found.sort_by_key(|it| (it.card.recovered_ms, it.last_ms, it.id));
    let by_name = choose_by_name(&found, time_ms);
    let wanted = Vec::from_iter(by_name.values().filter(|it| !without.contains(&it.card.name)));
    for source in &wanted {
        check_no_rival(source, &found, time_ms)?;
    }
    check_none_missing(&by_name, without)?;
    let living = Vec::from_iter(wanted.into_iter().filter(|it| !was_retired(it, &by_name, time_ms)).cloned());
    if living.is_empty() { Err(RestoreError::Empty) } else { Ok(living) }
}

fn check_one_cluster(found: &[Source]) -> Result<(), RestoreError> {
    let is_one = found.iter().all(|it| it.card.cluster_id == found[0].card.cluster_id);
    if is_one { Ok(()) } else { Err(RestoreError::TwoClusters) }
}

/// Refuses a mistyped name or id, which would restore a group that the operator has left out.
fn check_known(without: &[String], found: &[Source]) -> Result<(), RestoreError> {
    for word in without {
        let names_it =
            |it: &Source| it.card.name == *word || it.id.to_string() == *word || it.card.living.contains(word);
        if !found.iter().any(names_it) {
            return Err(RestoreError::GroupUnknown(word.clone()));
        }
    }
    Ok(())
}

/// Returns for each broker name the last group that had begun by `time_ms`, or else its first one.
/// Each source gets the ids and addresses of all groups of its name.
fn choose_by_name(oldest_first: &[Source], time_ms: u64) -> BTreeMap<String, Source> {
    let mut by_name = BTreeMap::<String, Source>::new();
    for next in oldest_first.iter().cloned() {
        let source = by_name.entry(next.card.name.clone()).or_insert_with(|| next.clone());
        for id in next.card.replaces.iter().chain([&next.id]) {
            if !source.all_ids.contains(id) {
                source.all_ids.push(*id);
            }
        }
        source.all_clients.extend(next.card.clients.iter().cloned());
        let has_begun = next.card.recovered_ms <= time_ms;
        // A wrong clock must not put a group after its own successor.
        let is_replaced = source.card.replaces.contains(&next.id);
        if has_begun && !is_replaced {
            source.id = next.id;
            source.card = next.card;
            source.last_ms = next.last_ms;
        }
    }
    by_name
}

/// Refuses a backup that lacks a group. The newest card names the groups that lived at its time.
fn check_none_missing(by_name: &BTreeMap<String, Source>, without: &[String]) -> Result<(), RestoreError> {
    let newest = by_name.values().max_by_key(|it| it.last_ms).ok_or(RestoreError::Empty)?;
    match newest.card.living.iter().find(|name| !by_name.contains_key(*name) && !without.contains(name)) {
        Some(name) => Err(RestoreError::GroupMissing(name.clone())),
        None => Ok(()),
    }
}

/// Whether a group was retired before `time_ms`. An old backup alone does not show that, because
/// the group may only have been down. So all later cards that list the groups must leave it out.
fn was_retired(source: &Source, by_name: &BTreeMap<String, Source>, time_ms: u64) -> bool {
    let is_witness = |other: &&Source| other.last_ms > source.last_ms && !other.card.living.is_empty();
    let witnesses = Vec::from_iter(by_name.values().filter(is_witness));
    let is_listed = witnesses.iter().any(|witness| witness.card.living.contains(&source.card.name));
    source.last_ms < time_ms && !witnesses.is_empty() && !is_listed
}

/// Refuses to guess if another group of the same name has gone on after `source` has ended. Either
/// old machines have returned, or `source` was only an exercise.
fn check_no_rival(source: &Source, found: &[Source], time_ms: u64) -> Result<(), RestoreError> {
    let lead_ms = |other: &Source| other.last_ms.min(time_ms).saturating_sub(source.last_ms);
    let mut others = found.iter().filter(|it| it.card.name == source.card.name && it.card.recovered_ms <= time_ms);
    let Some(rival) = others.find(|other| lead_ms(other) > RIVAL_LEAD_MS) else { return Ok(()) };
    let lead_min = lead_ms(rival) / 60_000;
    Err(RestoreError::Rivals { name: source.card.name.clone(), recovered: source.id, longer: rival.id, lead_min })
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

//! What a restore makes of each group: where its log ends, and which ids it gets.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, ensure};
use ledgermq_admin::moment;
use ledgermq_archive::restore::{Cut, Reader, RestoreError, Rival, Source, Wanted};
use ledgermq_archive::store::Store;
use ledgermq_bootstrap::config::MEMBERS_MAX;
use ledgermq_commands::terminal::{grouped, note, table};
use ledgermq_dledger::GroupId;
use ledgermq_dledger::log::Origin;
use ledgermq_node::restore::Ending;
use ledgermq_placement::{rejoined_id, restored_id};
use ledgermq_state::apply::LostEnd;
use ledgermq_state::command::NoteRestore;
use ledgermq_state::trail::CLOCK_MARGIN_MS;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::RestoreArgs;

/// The backup of an idle group can seem to end this long before the wanted time.
const USUAL_SHORTFALL_MS: u64 = 30_000;

/// The plan of one restore. Its ids are random, so no later restore can make the same replica
/// again, without the votes of the first.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) cluster_id: Uuid,
    pub(super) groups: Vec<GroupPlan>,
    /// Names the new owners in the store.
    pub(super) reign: Uuid,
    /// The time to go back to. `None` means the backup's end.
    pub(super) time_ms: Option<u64>,
    restored_ms: u64,
    is_rehearsal: bool,
    /// Whether the groups that go on running must take their consumers back.
    rewinds_others: bool,
}

/// The plan for one Raft group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct GroupPlan {
    pub(super) name: String,
    /// The id under which the store has the backup.
    pub(super) source: Uuid,
    pub(super) cut: Cut,
    /// The last one of the lost entries that follow `cut`.
    last_lost_index: Option<u64>,
    /// The time up to which the backup has reached, with those entries.
    last_ms: u64,
    /// The entry whose consumer offsets count, if that is not the last one.
    pub(super) offsets_at: Option<Cut>,
    /// The entry of the checkpoint. A living cluster adds checkpoints while the seeds download.
    pub(super) state_index: u64,
    /// Each shortfall is one sentence about something that the backup lacks at its end.
    pub(super) shortfalls: Vec<String>,
    pub(super) id: Uuid,
    /// One id for each voter that the group should have.
    pub(super) replicas: Vec<Uuid>,
    replaces: Vec<Uuid>,
}

impl Plan {
    /// Fails with the obstacles of all groups, so that the operator can choose a time for all.
    pub(super) async fn make(store: &Store, sources: Vec<Source>, wanted: &Wanted, args: &RestoreArgs) -> Result<Plan> {
        let cluster_id = sources[0].card.cluster_id;
        let restored_ms = sources.iter().map(|it| it.last_ms + 1).fold(moment::now_ms().unsigned_abs(), u64::max);
        let new_id = if wanted.group.is_some() { rejoined_id } else { restored_id };
        let (mut groups, mut readers, mut obstacles) = (Vec::new(), Vec::new(), Vec::new());
        for source in sources {
            let mut reader = Reader::open(store, GroupId(source.id)).await?;
            match cut(&mut reader, &source, wanted.time_ms).await {
                Ok(cut) => groups.push(GroupPlan {
                    name: source.card.name,
                    source: source.id,
                    cut,
                    last_lost_index: reader.last_lost_index(cut),
                    last_ms: source.last_ms,
                    offsets_at: None,
                    state_index: cut.index,
                    shortfalls: reader.shortfalls(cut, wanted.time_ms),
                    id: new_id(Uuid::new_v4()),
                    replicas: (0..source.card.voters.clamp(1, MEMBERS_MAX)).map(|_| Uuid::new_v4()).collect(),
                    replaces: source.all_ids,
                }),
                Err(error) => obstacles.push(format!("cannot restore {}: {error}", source.card.name)),
            }
            readers.push(reader);
        }
        ensure!(obstacles.is_empty(), "{}", obstacles.join("\n"));
        if !args.keep_offsets {
            choose_moments(&mut groups, &mut readers).await?;
        }
        for (group, reader) in groups.iter_mut().zip(readers) {
            group.state_index = reader.state_index(group.cut.index, group.offsets_at.unwrap_or(group.cut).index)?;
        }
        let (is_rehearsal, rewinds_others) = (args.rehearsal, wanted.group.is_some() && !args.keep_offsets);
        let (reign, time_ms) = (Uuid::new_v4(), wanted.time_ms);
        Ok(Plan { cluster_id, groups, reign, time_ms, restored_ms, is_rehearsal, rewinds_others })
    }

    /// Returns the new id of each broker name.
    pub(super) fn owners(&self) -> BTreeMap<String, Uuid> {
        self.groups.iter().map(|group| (group.name.clone(), group.id)).collect()
    }

    pub(super) fn ending_of(&self, group: &GroupPlan) -> Ending {
        let until_ms = self.time_ms.unwrap_or(u64::MAX);
        let lost_end = group.last_lost_index.map(|last_index| LostEnd { last_index, until_ms });
        let lost_until_ms = if lost_end.is_some() { group.last_ms.min(until_ms) } else { 0 };
        Ending {
            offsets_index: group.offsets_at.map(|it| it.index),
            lost_end,
            lost_until_ms,
            note: self.note_of(group),
        }
    }

    pub(super) fn note_of(&self, group: &GroupPlan) -> NoteRestore {
        let (complete_until_ms, at_ms) = (group.cut.reached_ms, self.restored_ms);
        let rewind_to_ms = self.rewinds_others.then_some(complete_until_ms);
        NoteRestore { complete_until_ms, at_ms, rewind_to_ms, ..NoteRestore::default() }
    }

    pub(super) fn origin_of(&self, group: &GroupPlan) -> Origin {
        Origin::new(group.replaces.iter().copied().map(GroupId).collect(), self.restored_ms, self.is_rehearsal)
    }

    pub(super) fn table(&self) -> String {
        let row = |it: &GroupPlan| {
            let offsets_ms = it.offsets_at.unwrap_or(it.cut).reached_ms;
            vec![it.name.clone(), written(it.cut.reached_ms), grouped(it.cut.index), written(offsets_ms)]
        };
        let heading = ["GROUP", "COMPLETE UNTIL (UTC)", "LAST ENTRY", "OFFSETS OF (UTC)"];
        table(&heading, &Vec::from_iter(self.groups.iter().map(row)))
    }
}

/// Takes each group's offsets from a time that all other groups reach. A consumer sends its results
/// before it commits, so those results are restored. One log has its own order, and needs no time.
async fn choose_moments(groups: &mut [GroupPlan], readers: &mut [Reader]) -> Result<()> {
    let ends_ms = Vec::from_iter(groups.iter().map(|group| group.cut.reached_ms));
    for (own, (group, reader)) in groups.iter_mut().zip(readers).enumerate() {
        let others = ends_ms.iter().enumerate().filter(|(other, _)| *other != own);
        let Some(moment_ms) = others.map(|(_, end_ms)| end_ms.saturating_sub(CLOCK_MARGIN_MS)).min() else { continue };
        let index = reader.index_at(moment_ms).await?;
        group.offsets_at = (index < group.cut.index).then_some(Cut { index, reached_ms: moment_ms });
    }
    Ok(())
}

/// Says what keeps a restore to `time_ms` from being whole, if anything.
pub(super) async fn problem_at(store: &Store, source: &Source, time_ms: Option<u64>) -> Option<String> {
    let lack = async {
        let mut reader = Reader::open(store, GroupId(source.id)).await?;
        let cut = cut(&mut reader, source, time_ms).await?;
        anyhow::Ok(reader.lack(cut))
    };
    lack.await.unwrap_or_else(|error| Some(error.to_string()))
}

/// Returns where the log of `source` ends at `time_ms`. Warns if that log may lack older entries.
async fn cut(reader: &mut Reader, source: &Source, time_ms: Option<u64>) -> Result<Cut> {
    let cut = reader.cut(time_ms).await;
    let cut = cut.map_err(|error| match (error, source.card.recovered_ms.checked_sub(1)) {
        (RestoreError::Unreachable { reason, reachable_ms: None }, Some(before_ms)) => anyhow!(
            "{reason}. The group was restored or recovered at {} UTC: pass --time {before_ms} for its earlier backup",
            written(before_ms)
        ),
        (error @ RestoreError::Unreachable { reachable_ms: Some(_), .. }, None) if time_ms.is_some() => {
            anyhow!(
                "if the group was added after that time, pass --without {}. Otherwise {}",
                source.card.name,
                with_advice(error)
            )
        }
        (error, _) => with_advice(error),
    })?;
    let shortfall_ms = time_ms.map_or(0, |time_ms| time_ms.saturating_sub(cut.reached_ms));
    if let Some(gap) = reader.gap_after(cut).filter(|_| shortfall_ms > 0) {
        note(format_args!(
            "warning: {} is complete only until {} UTC, because {gap}: a later --time may bring more",
            source.card.name,
            written(cut.reached_ms)
        ));
    } else if shortfall_ms > USUAL_SHORTFALL_MS {
        note(format_args!(
            "warning: {} is surely complete only until {} UTC. Its backup ends there, or lacks the times of the next \
             entries: a later --time may bring more",
            source.card.name,
            written(cut.reached_ms)
        ));
    }
    Ok(cut)
}

/// Adds what an operator needs in order to choose another time or another backup.
pub(super) fn with_advice(error: RestoreError) -> anyhow::Error {
    match error {
        RestoreError::Unreachable { reason, reachable_ms: Some((from_ms, until_ms)) } => anyhow!(
            "{reason}. A restore reaches the times from {} to {} UTC: pass --time {until_ms} for the last of them",
            written(from_ms),
            written(until_ms)
        ),
        RestoreError::Unreachable { reason, reachable_ms: None } => {
            anyhow!("{reason}. A restore reaches no time: put the objects back, or leave the group out with --without")
        }
        RestoreError::Rivals { name, first, second } => anyhow!(
            "{name} has two backups:\n  {}\n  {}\nThe second may be that of a test system, or of a recovery that has \
             not taken the store over. Pass --without with the id of the wrong one",
            described(first),
            described(second)
        ),
        error => error.into(),
    }
}

fn described(Rival { id, recovered_ms, last_ms }: Rival) -> String {
    let began =
        if recovered_ms == 0 { "its founding".to_owned() } else { format!("a recovery at {}", written(recovered_ms)) };
    format!("{id}, from {began} until {} UTC", written(last_ms))
}

pub(super) fn written(ms: u64) -> String {
    moment::written(ms.cast_signed())
}

//! What a restore makes of each group: where its log ends, and which ids it gets.

use anyhow::{Result, anyhow, ensure};
use ledgermq_admin::moment;
use ledgermq_archive::restore::{Cut, Reader, RestoreError, Source};
use ledgermq_archive::store::Store;
use ledgermq_bootstrap::config::MEMBERS_MAX;
use ledgermq_commands::terminal::{grouped, note, table};
use ledgermq_dledger::GroupId;
use ledgermq_dledger::log::Origin;
use ledgermq_placement::restored_id;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The backup of an idle group can seem to end this long before the wanted time.
const USUAL_SHORTFALL_MS: u64 = 30_000;

/// The plan of one restore. Its ids are random, so no later restore can make the same replica
/// again, without the votes of the first.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) cluster_id: Uuid,
    pub(super) groups: Vec<GroupPlan>,
    restored_ms: u64,
    is_rehearsal: bool,
}

/// The plan for one Raft group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct GroupPlan {
    pub(super) name: String,
    /// The id under which the store has the backup.
    pub(super) source: Uuid,
    pub(super) cut: Cut,
    pub(super) id: Uuid,
    /// One id for each voter that the group should have.
    pub(super) replicas: Vec<Uuid>,
    replaces: Vec<Uuid>,
}

impl Plan {
    /// Fails with the obstacles of all groups, so that the operator can choose a time for all.
    pub(super) async fn make(
        store: &Store,
        sources: Vec<Source>,
        time_ms: Option<u64>,
        is_rehearsal: bool,
    ) -> Result<Plan> {
        let cluster_id = sources[0].card.cluster_id;
        let restored_ms = sources.iter().map(|it| it.last_ms + 1).fold(moment::now_ms().unsigned_abs(), u64::max);
        let (mut groups, mut obstacles) = (Vec::new(), Vec::new());
        for source in sources {
            match cut(store, &source, time_ms).await {
                Ok(cut) => groups.push(GroupPlan {
                    name: source.card.name,
                    source: source.id,
                    cut,
                    id: restored_id(Uuid::new_v4()),
                    replicas: (0..source.card.voters.clamp(1, MEMBERS_MAX)).map(|_| Uuid::new_v4()).collect(),
                    replaces: source.all_ids,
                }),
                Err(error) => obstacles.push(format!("cannot restore {}: {error}", source.card.name)),
            }
        }
        ensure!(obstacles.is_empty(), "{}", obstacles.join("\n"));
        Ok(Plan { cluster_id, groups, restored_ms, is_rehearsal })
    }

    pub(super) fn origin_of(&self, group: &GroupPlan) -> Origin {
        Origin::new(group.replaces.iter().copied().map(GroupId).collect(), self.restored_ms, self.is_rehearsal)
    }

    pub(super) fn table(&self) -> String {
        let row = |it: &GroupPlan| vec![it.name.clone(), written(it.cut.reached_ms), grouped(it.cut.index)];
        table(&["GROUP", "COMPLETE UNTIL (UTC)", "LAST ENTRY"], &Vec::from_iter(self.groups.iter().map(row)))
    }
}

/// Returns where the log of `source` ends at `time_ms`. Warns if that log may lack older entries.
pub(super) async fn cut(store: &Store, source: &Source, time_ms: Option<u64>) -> Result<Cut> {
    let cut = Reader::open(store, GroupId(source.id)).await?.cut(time_ms).await;
    let cut = cut.map_err(|error| match (error, source.card.recovered_ms.checked_sub(1)) {
        (RestoreError::Unreachable { reason, reachable_ms: None }, Some(before_ms)) => anyhow!(
            "{reason}. The group was restored or recovered at {} UTC: pass --time {before_ms} for its earlier backup",
            written(before_ms)
        ),
        (error, _) => with_advice(error),
    })?;
    if time_ms.is_some_and(|time_ms| time_ms.saturating_sub(cut.reached_ms) > USUAL_SHORTFALL_MS) {
        note(format_args!(
            "warning: {} is surely complete only until {} UTC. Its backup ends there, or lacks the times of the next \
             entries: a later --time may bring more",
            source.card.name,
            written(cut.reached_ms)
        ));
    }
    Ok(cut)
}

/// Adds the times that a restore can reach to the error of a gap.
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
        error => error.into(),
    }
}

fn written(ms: u64) -> String {
    moment::written(ms.cast_signed())
}

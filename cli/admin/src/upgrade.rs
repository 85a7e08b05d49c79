//! Shows each node's release and each Raft group's data format level, and raises that level in all
//! groups (docs/upgrading.md).

mod survey;

use std::time::Duration;

use ledgermq_client::Admin;
use ledgermq_net::wait::Wait;

pub use self::survey::{Group, Member};
use crate::error::{Error, Result};
use crate::nodes::leader;
use crate::replicas;

/// Maximum time to wait for all Raft groups to become ready for a higher data format level. A
/// restarted node or a new leader needs a moment to connect.
const HOLD_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for raising the data format level of one Raft group.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// A planned rise of the data format level. Older releases cannot run the cluster afterwards.
#[derive(Debug)]
pub struct Raise {
    /// All Raft groups that can be seen. A group whose nodes are all down is missing.
    pub groups: Vec<Group>,
    /// The new level, or `None` if all groups are at the newest level.
    pub level: Option<u32>,
}

impl Raise {
    /// Changes nothing, and fails unless all groups are ready for the next level.
    pub async fn plan(admin: &Admin) -> Result<Raise> {
        let groups = ready_groups(admin).await?;
        Ok(Raise { level: groups.iter().filter_map(|group| group.next_level).max(), groups })
    }

    /// Raises one group after the other, and passes each name and level to `on_raised`. Returns the
    /// groups afterwards.
    pub async fn execute(self, admin: &Admin, mut on_raised: impl FnMut(&str, u32)) -> Result<Vec<Group>> {
        let Some(level) = self.level else { return Ok(self.groups) };
        // Check again that all groups are ready: the operator may have taken minutes to confirm.
        for Group { group, next_level, .. } in ready_groups(admin).await? {
            if next_level.is_some() {
                if let Err(error) = step(admin, &group, level).await {
                    return Err(Error::LevelNotReached { group, level, source: Box::new(error) });
                }
                on_raised(&group, level);
            }
        }
        let wait = Wait::up_to(STEP_TIMEOUT, "all members to apply the level");
        poll_until(admin, wait, Group::is_settled).await.map_err(|error| Error::LevelRaised(Box::new(error)))
    }
}

/// Returns the upgrade status of each Raft group, sorted by name. Fails if there is no group.
pub async fn look(admin: &Admin) -> Result<Vec<Group>> {
    let groups = survey::groups(&replicas::list(admin).await?);
    if groups.is_empty() { Err(Error::NoBroker) } else { Ok(groups) }
}

/// Returns the lowest data format level among the Raft groups that respond.
pub async fn cluster_level(admin: &Admin) -> Result<u32> {
    look(admin).await?.iter().filter_map(|group| group.level).min().ok_or(Error::LevelUnknown)
}

/// Returns why the groups cannot be raised to the next level, each reason with its group's name.
pub fn holds(groups: &[Group]) -> Vec<String> {
    groups.iter().flat_map(|group| group.holds.iter().map(|hold| format!("{}: {hold}", group.group))).collect()
}

/// Polls until every group satisfies `good` or the timeout expires, and returns the last result.
async fn poll_until(admin: &Admin, mut wait: Wait, good: fn(&Group) -> bool) -> Result<Vec<Group>> {
    loop {
        let groups = look(admin).await?;
        if groups.iter().all(good) || wait.pause().await.is_err() {
            return Ok(groups);
        }
    }
}

/// Returns the Raft groups, or fails if any is not ready for the next data format level. Raising
/// even one group's level would prevent all its nodes from being downgraded.
async fn ready_groups(admin: &Admin) -> Result<Vec<Group>> {
    let wait = Wait::up_to(HOLD_TIMEOUT, "the groups to be ready for the next level");
    let groups = poll_until(admin, wait, |group| group.holds.is_empty()).await?;
    let holds = holds(&groups);
    if holds.is_empty() { Ok(groups) } else { Err(Error::UpgradeHeld(holds)) }
}

async fn step(admin: &Admin, group: &str, level: u32) -> Result<()> {
    let mut is_proposed = false;
    let result = propose_until_applied(admin, group, level, &mut is_proposed).await;
    result.map_err(|error| if is_proposed { Error::LevelUnconfirmed(Box::new(error)) } else { error })
}

/// Asks the leader of `group` to raise the data format level, and repeats the request until the new
/// level is applied. One request may not suffice, because a leader change can discard its log
/// entry. Repeating is safe: a leader rejects the request while an earlier one is in progress.
async fn propose_until_applied(admin: &Admin, group: &str, level: u32, is_proposed: &mut bool) -> Result<()> {
    let mut wait = Wait::up_to(STEP_TIMEOUT, format!("level {level} in {group}"));
    loop {
        let (address, status) = leader(admin, group).await?;
        if status.level >= level {
            return Ok(());
        }
        let answer = admin.raise_level(&address, level).await;
        *is_proposed |= answer.as_ref().err().is_none_or(|error| error.outcome_unknown());
        if wait.pause().await.is_err() {
            answer.map_err(Error::of_order)?;
            return Err(Error::LevelNotApplied(STEP_TIMEOUT));
        }
    }
}

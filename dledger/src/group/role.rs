//! The role of a replica in its group, and the reasons for which it should not lead.

use crate::types::RaftId;

/// A replica's Raft role in a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The replica is the leader. It serves only once the first entry of its own term is applied.
    Leader {
        /// Whether the leader is ready to serve.
        ready: bool,
    },
    /// The replica follows a leader, or waits for one.
    Follower,
    /// The replica campaigns for leadership.
    Candidate,
}

/// The role with its term, and the leader that this replica knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoleView {
    /// Role of this replica.
    pub role: Role,
    /// Term of this replica.
    pub term: u64,
    /// Leader in that term, when known (this replica included).
    pub leader: Option<RaftId>,
    /// Whether this replica stepped down for lack of a majority, and has had no contact with a
    /// majority or a leader since. The others may have a leader by now, but a request waiting here
    /// will not learn of it soon.
    pub alone: bool,
}

impl RoleView {
    /// Whether this replica leads and serves.
    pub fn serves(&self) -> bool {
        self.role == Role::Leader { ready: true }
    }
}

/// Why a replica should not lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// The replica should not lead, because its disk has finished no job for
    /// [`GroupTuning::disk_hang`](crate::group::GroupTuning::disk_hang).
    #[error("its disk hangs")]
    DiskHangs,
    /// The replica should not lead, because its wall clock has just leaped, or differs from its
    /// group's median, by more than
    /// [`GroupTuning::clock_off_max`](crate::group::GroupTuning::clock_off_max).
    #[error("its wall clock differs too much from the other members' clocks, or has just leaped")]
    ClockOff,
    /// The replica may lack entries that it has acknowledged. The replica abstains from elections
    /// until those entries are back in its log.
    #[error("its log may lack entries that it has acknowledged")]
    InDoubt,
    /// The replica should not lead, because part of its log is damaged and not repaired yet.
    #[error("a part of its log is damaged")]
    Damaged,
    /// The replica's applied state is lost and cannot be rebuilt, because retention has deleted the
    /// start of the log. It waits for another member's snapshot.
    #[error("its applied state is lost, and it is waiting for a snapshot from another member")]
    Stateless,
}

impl Unfit {
    pub(super) fn code(unfit: Option<Unfit>) -> u8 {
        match unfit {
            None => 0,
            Some(Unfit::DiskHangs) => 1,
            Some(Unfit::ClockOff) => 2,
            Some(Unfit::InDoubt) => 3,
            Some(Unfit::Damaged) => 4,
            Some(Unfit::Stateless) => 5,
        }
    }

    pub(super) fn of_code(code: u8) -> Option<Unfit> {
        [Unfit::DiskHangs, Unfit::ClockOff, Unfit::InDoubt, Unfit::Damaged, Unfit::Stateless]
            .into_iter()
            .find(|unfit| Unfit::code(Some(*unfit)) == code)
    }
}

/// Whether a replica is a voter, a learner, still joining its group, removed or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The replica is a voting member of its Raft group.
    Voter,
    /// The replica copies its Raft group's log, but has no vote.
    Learner,
    /// The replica was created to join a Raft group that, as far as it knows, has not added it yet.
    Joining,
    /// The replica is no longer a member of its Raft group.
    Removed,
    /// A forced recovery has put another group in the place of the replica's group.
    Replaced,
}

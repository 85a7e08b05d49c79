//! Whether a replica is still arriving on its node, serves clients, or has left its group.

use std::sync::atomic::{AtomicU8, Ordering};

use ledgermq_dledger::{RaftId, Role, RoleView};
use tokio::sync::{Notify, watch};

/// The stages of a replica on its node. A replica may skip stages, but never goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The replica still copies its group's log, and the node is ready without it.
    Arriving,
    /// The replica still copies its group's log, and the node is not ready before it has caught up.
    Awaited,
    /// The replica's applied state follows its group.
    InService,
    /// The replica is no member any more. Its log is frozen, so it forwards its clients' requests.
    Removed,
    /// The node has begun to close the replica.
    Closed,
}

impl Stage {
    const ALL: [Self; 5] = [Self::Arriving, Self::Awaited, Self::InService, Self::Removed, Self::Closed];
}

/// A replica's stage, and what a removed replica knows of its former group.
pub struct Service {
    stage: AtomicU8,
    /// The group's leader, as the members tell it after this replica's removal. Receivers are also
    /// notified of each new stage.
    told: watch::Sender<RoleView>,
    /// Notified when a request has failed to reach the leader in `told`.
    pub needs_leader: Notify,
}

impl Service {
    /// Creates the record of a replica that begins at `stage`.
    pub fn new(stage: Stage) -> Self {
        let told = watch::Sender::new(RoleView { role: Role::Follower, term: 0, leader: None, alone: false });
        Self { stage: AtomicU8::new(stage as u8), told, needs_leader: Notify::new() }
    }

    /// Returns the present stage.
    pub fn stage(&self) -> Stage {
        Stage::ALL[usize::from(self.stage.load(Ordering::Acquire))]
    }

    /// Moves on to `stage`, unless the replica is past it.
    pub fn advance(&self, stage: Stage) {
        self.stage.fetch_max(stage as u8, Ordering::AcqRel);
        self.told.send_modify(|_| {});
    }

    /// Records the leader that a member has named, unless a later term is known.
    pub(crate) fn note_leader(&self, leader: RaftId, term: u64) {
        self.told.send_if_modified(|told| {
            let is_news = term > told.term;
            if is_news {
                (told.leader, told.term) = (Some(leader), term);
            }
            is_news
        });
    }

    pub(super) fn told_leader(&self) -> RoleView {
        *self.told.borrow()
    }

    /// Returns a receiver that is notified of each new stage, and of each leader that is told.
    pub fn watch(&self) -> watch::Receiver<RoleView> {
        self.told.subscribe()
    }
}

//! The part of a node's identity that outlives its replicas.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Number of deleted replicas that are remembered. The layout names a replica only until its move
/// ends, and each deletion rests one of the node's 16 slots.
const DELETED_MAX: usize = 64;

/// Time for which the ports of a deleted replica stay closed. Clients poll their routes every 30 s.
const SLOT_REST_MS: u64 = 60_000;

/// What a node remembers in order to create no replica twice.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// Random id of this data folder. An order to create a replica names it, so the order does not
    /// reach the node again after the loss of its disk.
    pub folder: Option<Uuid>,
    /// The replicas that the node has deleted last, the oldest first.
    deleted: Vec<DeletedReplica>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct DeletedReplica {
    replica: Uuid,
    slot: usize,
    /// Time of the deletion, in ms since 1970.
    at_ms: u64,
}

impl History {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Records that the replica in `slot` is gone for good.
    pub fn note_deleted(&mut self, replica: Uuid, slot: usize, now_ms: u64) {
        self.deleted.push(DeletedReplica { replica, slot, at_ms: now_ms });
        self.deleted.drain(..self.deleted.len().saturating_sub(DELETED_MAX));
    }

    /// Returns the UUIDs of the deleted replicas.
    pub fn deleted(&self) -> Vec<Uuid> {
        self.deleted.iter().map(|deleted| deleted.replica).collect()
    }

    /// Returns the time at which `slot` was last freed.
    pub(super) fn freed_ms(&self, slot: usize) -> Option<u64> {
        self.deleted.iter().rfind(|deleted| deleted.slot == slot).map(|deleted| deleted.at_ms)
    }

    /// Whether clients may still send requests for a deleted replica to `slot`. A clock that is set
    /// back does not block the slot for longer.
    pub(crate) fn is_resting(&self, slot: usize, now_ms: u64) -> bool {
        self.freed_ms(slot).is_some_and(|freed_ms| now_ms.abs_diff(freed_ms) < SLOT_REST_MS)
    }
}

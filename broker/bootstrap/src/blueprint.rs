//! All that the folder of a new replica is made from.

use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::meta::{MetaError, MetaFile};
use ledgermq_dledger::log::{GroupFormat, Identity, Member};
use ledgermq_dledger::{GroupId, replica};
use uuid::Uuid;

use crate::config::{GroupIdentity, MemberConfig};

/// The definition of a new replica, of a new group or of a running one.
#[derive(Debug, Clone)]
pub struct Blueprint {
    /// UUID of the cluster.
    pub cluster_id: Uuid,
    /// Broker name of the group.
    pub name: String,
    /// UUID of the group.
    pub id: Uuid,
    /// The group's segment size and format level.
    pub format: GroupFormat,
    /// The members with which the group begins, or has begun.
    pub founders: Vec<Member>,
    /// The present members, including `own`.
    pub members: Vec<MemberConfig>,
    /// The new replica.
    pub own: Member,
    /// Raft id of the member that should lead.
    pub preferred_leader: Option<u64>,
}

impl Blueprint {
    /// Returns `members` as the log of a new group records them.
    pub fn founders_of(members: &[MemberConfig]) -> Vec<Member> {
        members.iter().map(|it| Member { raft_id: it.raft_id, replica: it.replica }).collect()
    }

    /// Creates the replica's folder durably. A replica that is no founder votes only once its group
    /// has promoted it.
    ///
    /// # Errors
    /// [`MetaError::Exists`] if the folder holds a replica, or an I/O error.
    pub fn create(&self, data_dir: &Path) -> Result<(), MetaError> {
        self.create_on(&os_fs(), data_dir)
    }

    /// Like [`Self::create`], on a file system that may be simulated.
    pub(crate) fn create_on(&self, fs: &Arc<dyn Fs>, data_dir: &Path) -> Result<(), MetaError> {
        let make = if self.founders.contains(&self.own) { replica::create } else { replica::join };
        make(fs, &data_dir.join(&self.name), self.identity(), self.format, self.founders.clone())
    }

    /// Like [`Self::create`], but keeps the folder of an earlier attempt that a crash has ended.
    ///
    /// # Errors
    /// [`MetaError::Exists`] if the folder holds another replica, or an I/O error.
    pub fn create_or_keep(&self, data_dir: &Path) -> Result<(), MetaError> {
        match self.create(data_dir) {
            Err(MetaError::Exists(_))
                if MetaFile::peek(&os_fs(), &data_dir.join(&self.name))?.identity == self.identity() =>
            {
                Ok(())
            }
            created => created,
        }
    }

    /// Returns the replica's entry in a node's identity file.
    pub fn entry(&self, slot: usize) -> GroupIdentity {
        GroupIdentity {
            name: self.name.clone(),
            id: self.id,
            raft_id: self.own.raft_id,
            slot,
            preferred_leader: self.preferred_leader,
            listen: None,
            advertise: None,
            members: self.members.clone(),
        }
    }

    pub(crate) fn identity(&self) -> Identity {
        let Member { raft_id, replica } = self.own;
        Identity { cluster_id: self.cluster_id, group: GroupId(self.id), replica, raft_id }
    }
}

pub(crate) fn os_fs() -> Arc<dyn Fs> {
    Arc::new(OsFs)
}

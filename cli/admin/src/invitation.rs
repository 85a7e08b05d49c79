//! The facts that a new replica needs about its running Raft group.

use ledgermq_bootstrap::Blueprint;
use ledgermq_bootstrap::config::{MemberConfig, canonical};
use ledgermq_dledger::log::{GroupFormat, Member};
use ledgermq_protocol::raft_status::{self, RaftStatus};
use uuid::Uuid;

/// The part of a leader's status that a new replica needs in order to join the group.
#[derive(Debug, Clone)]
pub struct Invitation {
    /// The group's id.
    pub group: Uuid,
    /// The group's name.
    pub broker_name: String,
    /// The highest Raft id that the group has ever had.
    pub highest_raft_id: u64,
    /// The voters and the learners.
    pub members: Vec<ReportedMember>,
    /// The Raft ids of the members without a vote.
    pub learners: Vec<u64>,
    /// The Raft address of the preferred leader. Older releases do not report it.
    pub preferred_peer: Option<String>,
    birth: Birth,
}

#[derive(Debug, Clone)]
struct Birth {
    cluster: String,
    cluster_id: Uuid,
    segment_size: u64,
    log_format: u32,
    members: Vec<ReportedMember>,
}

/// A member of a Raft group, as a status reports it.
#[derive(Debug, Clone)]
pub struct ReportedMember {
    /// The member's id in the group.
    pub raft_id: u64,
    /// The id of the member's replica.
    pub replica: Uuid,
    /// The member's Raft address.
    pub peer: String,
    /// The member's address for clients.
    pub client: String,
}

impl Invitation {
    /// Reads a replica's status. Returns `None` if the group does not serve yet, or an id is bad.
    pub fn of(status: &RaftStatus) -> Option<Invitation> {
        let member = |raft_status::Member { raft_id, replica, peer, client }| {
            Some(ReportedMember { raft_id, replica: replica.parse().ok()?, peer, client })
        };
        let raft_status::Birth { cluster, cluster_id, segment_size, log_format, members } = status.birth.clone()?;
        let members = members.into_iter().map(member).collect::<Option<_>>()?;
        Some(Invitation {
            group: status.group.parse().ok()?,
            broker_name: status.broker_name.clone(),
            highest_raft_id: status.highest_raft_id,
            members: status.members.iter().cloned().map(member).collect::<Option<_>>()?,
            learners: status.learners.clone(),
            preferred_peer: status.preferred_peer.clone(),
            birth: Birth { cluster, cluster_id: cluster_id.parse().ok()?, segment_size, log_format, members },
        })
    }

    /// Returns the id and name of the cluster.
    pub fn cluster(&self) -> (Uuid, &str) {
        (self.birth.cluster_id, &self.birth.cluster)
    }

    /// Returns the group's format level.
    pub fn level(&self) -> u32 {
        self.birth.log_format
    }

    /// Returns the size of the group's log segments, in bytes.
    pub fn segment_size(&self) -> u64 {
        self.birth.segment_size
    }

    /// Returns the group's members as a config lists them.
    pub fn member_configs(&self) -> Vec<MemberConfig> {
        let of_config = |it: &ReportedMember| MemberConfig {
            raft_id: it.raft_id,
            replica: it.replica,
            raft: it.peer.clone(),
            broker: it.client.clone(),
        };
        self.members.iter().map(of_config).collect()
    }

    /// Returns the definition of the joining replica with these ids.
    pub fn blueprint(&self, raft_id: u64, replica: Uuid) -> Blueprint {
        // The newest member at the preferred address may be this replica.
        let preferred = self.preferred_peer.as_deref().map(canonical);
        let there = self.members.iter().filter(|member| Some(canonical(&member.peer)) == preferred);
        Blueprint {
            cluster_id: self.birth.cluster_id,
            name: self.broker_name.clone(),
            id: self.group,
            format: GroupFormat { segment_size: self.birth.segment_size, level: self.birth.log_format },
            founders: self.birth.members.iter().map(|it| Member { raft_id: it.raft_id, replica: it.replica }).collect(),
            members: self.member_configs(),
            own: Member { raft_id, replica },
            preferred_leader: there.map(|member| member.raft_id).max(),
        }
    }
}

//! GET_BROKER_HA_STATUS: each follower's progress in bytes of log. Raft's progress is reported in
//! RocketMQ's master/slave format.

use std::sync::Arc;

use ledgermq_dledger::GroupStatus;
use ledgermq_dledger::group::PROMOTE_LAG_MAX;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::replicas::{Follower, Following, HaStatus};
use ledgermq_state::stamp::Refusal;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, answer_from_disk, success};
use crate::replica::{Replica, wall_clock_ms};

/// A follower's replication progress, as known to the leader.
pub(crate) struct Progress {
    pub(crate) raft_id: u64,
    /// The address at which clients reach the follower.
    pub(crate) address: String,
    /// Log position up to which the follower is known to have the log on disk.
    end: u64,
    /// Whether the leader has received a message from the follower recently.
    pub(crate) alive: bool,
    /// Whether the follower is caught up enough to take over the leadership soon.
    pub(crate) in_sync: bool,
}

/// Responds with the followers' progress on a leader, or with this replica's own progress on a
/// follower.
pub async fn ha_status(replica: Arc<Replica>, _: RemotingCommand, _: &Responder) -> Handled {
    let Some(status) = replica.log.handle.status().await else {
        return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, "the node is stopping"));
    };
    answer_from_disk(move || {
        let told = if leads(&status) { of_leader(&replica, &status) } else { of_follower(&replica, &status) };
        Ok(success().with_body(told.to_json()))
    })
    .await
}

pub(crate) fn leads(status: &GroupStatus) -> bool {
    status.role.leader == Some(status.raft_id)
}

/// Returns the progress of the other members, ordered by Raft id. May block, because finding their
/// positions can read the log from disk.
pub(crate) fn followers(replica: &Replica, status: &GroupStatus) -> Vec<Progress> {
    let end = status.last.end().0;
    let progress = status.peers.iter().map(|peer| {
        let known =
            if peer.matched == 0 { 0 } else { end_of(replica, peer.matched, end.saturating_sub(peer.lag_bytes)) };
        let keeps_up = known > 0 && end.saturating_sub(known) < PROMOTE_LAG_MAX;
        Progress {
            raft_id: peer.raft_id,
            address: replica.identity().address_of(peer.raft_id).unwrap_or_default(),
            end: known,
            alive: peer.active,
            in_sync: peer.active && !peer.in_snapshot && keeps_up,
        }
    });
    progress.collect()
}

/// Returns the log position at which an entry ends, or the estimate `about` if the entry is not on
/// this replica's disk yet.
fn end_of(replica: &Replica, index: u64, about: u64) -> u64 {
    replica.log.handle.reader().find(index).ok().flatten().map_or(about, |at| at.end().0)
}

fn of_leader(replica: &Replica, status: &GroupStatus) -> HaStatus {
    let end = status.last.end().0;
    let followers = followers(replica, status);
    HaStatus {
        master: true,
        master_commit_log_max_offset: end as i64,
        in_sync_slave_nums: followers.iter().filter(|follower| follower.in_sync).count() as i32,
        ha_connection_info: followers
            .into_iter()
            .map(|follower| Follower {
                addr: follower.address,
                diff: end.saturating_sub(follower.end) as i64,
                in_sync: follower.in_sync,
                slave_ack_offset: follower.end as i64,
                transfer_from_where: follower.end as i64,
                transferred_byte_in_second: 0,
            })
            .collect(),
        ha_client_runtime_info: Following::default(),
    }
}

fn of_follower(replica: &Replica, status: &GroupStatus) -> HaStatus {
    let leader = status.role.leader.and_then(|id| replica.identity().address_of(id));
    // A follower forgets a leader that has been silent for a second. So if it still knows a leader,
    // it has heard from that leader within the last second.
    let heard_ms = if leader.is_some() { wall_clock_ms() } else { 0 };
    let following = Following {
        last_read_timestamp: heard_ms,
        last_write_timestamp: heard_ms,
        master_addr: leader,
        master_flush_offset: end_of(replica, status.commit, 0) as i64,
        max_offset: status.last.end().0 as i64,
        transferred_byte_in_second: 0,
    };
    HaStatus { ha_client_runtime_info: following, ..HaStatus::default() }
}

//! CONTROLLER_GET_METADATA_INFO, CONTROLLER_GET_SYNC_STATE_DATA and CONTROLLER_ELECT_MASTER: the
//! requests that RocketMQ's tools send to a controller.
//!
//! LedgerMQ has no controller, because each broker group elects its own leader. Any broker serves
//! these requests for all groups on its node, and asks a group's leader where necessary. Example:
//! `mqadmin getSyncStateSet -a <a broker's address> -b broker-a`.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::admin::{ControllerMetadata, ElectMaster, ElectedMaster};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::replicas::{BrokerNames, ReplicaIdentity, SyncState, SyncStates};
use ledgermq_protocol::route::BrokerMemberGroup;
use ledgermq_state::stamp::Refusal;

use super::ha_status::{followers, leads};
use super::members;
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::handler::parse::{body, header};
use crate::members::MemberLinks;
use crate::reading::from_disk;
use crate::replica::Replica;

/// Maximum time to wait until this replica knows the new leader. Normally that takes one Raft
/// heartbeat.
const ELECTED_TIMEOUT: Duration = Duration::from_secs(1);

/// Responds with the leader and members of the broker group whose port received the request.
pub fn metadata(replica: &Replica, _: &RemotingCommand, _: &Responder) -> Handled {
    let (identity, role) = (replica.identity(), replica.role());
    let leader = role.leader.and_then(|id| Some((id, identity.address_of(id)?)));
    let (leader, leader_addr) = leader.ok_or_else(|| identity.not_leader(role.leader, role.term))?;
    let peers = identity.members.ids().into_iter();
    let peers = peers.filter_map(|id| Some(format!("n{id}:{}", identity.address_of(id)?)));
    let metadata = ControllerMetadata {
        group: identity.broker_name.clone(),
        leader_id: format!("n{leader}"),
        leader_addr,
        is_leader: leader == identity.raft_id,
        peers: peers.collect::<Vec<_>>().join(";"),
    };
    Ok(success().with_header(&metadata))
}

/// Responds with the in-sync replicas of each requested broker group. Groups that have no leader,
/// or no replica on this node, are omitted.
pub async fn sync_states(node: Vec<Arc<MemberLinks>>, request: RemotingCommand, responder: &Responder) -> Handled {
    let names: BrokerNames = body(&request)?;
    let mut states = SyncStates::default();
    for group in &node {
        let name = &group.replica().identity().broker_name;
        if names.0.contains(name)
            && let Some(state) = sync_state(group, responder).await
        {
            states.replicas_info_table.insert(name.clone(), state);
        }
    }
    Ok(success().with_body(states.to_json()))
}

async fn sync_state(group: &MemberLinks, responder: &Responder) -> Option<SyncState> {
    let replica = group.replica();
    let name = &replica.identity().broker_name;
    if !replica.serves() {
        let question = RemotingCommand::request(RequestCode::CONTROLLER_GET_SYNC_STATE_DATA, 0)
            .with_body(BrokerNames(vec![name.clone()]).to_json());
        let answer = group.ask_leader(question, responder).await?;
        return SyncStates::from_json(&answer.body).ok()?.replicas_info_table.remove(name);
    }
    let status = replica.log.handle.status().await.filter(leads)?;
    let (reader, term) = (Arc::clone(replica), status.role.term);
    let followers = from_disk("reading the followers' progress", move || followers(&reader, &status)).await.ok()?;
    let identity = replica.identity();
    let of = |id: u64, address: String, alive| ReplicaIdentity {
        alive,
        broker_address: address,
        broker_id: id as i64,
        broker_name: name.clone(),
    };
    let mut state = SyncState {
        in_sync_replicas: vec![of(identity.raft_id, identity.advertised.clone(), true)],
        master_address: identity.advertised.clone(),
        master_broker_id: identity.raft_id as i64,
        master_epoch: epoch(term),
        ..SyncState::default()
    };
    for follower in followers {
        let replicas = if follower.in_sync { &mut state.in_sync_replicas } else { &mut state.not_in_sync_replicas };
        replicas.push(of(follower.raft_id, follower.address, follower.alive));
    }
    Some(state)
}

fn epoch(term: u64) -> i32 {
    i32::try_from(term).unwrap_or(i32::MAX)
}

/// Transfers the leadership of a broker group to the requested member, and responds with the new
/// leader.
pub async fn elect(node: Vec<Arc<MemberLinks>>, request: RemotingCommand, responder: &Responder) -> Handled {
    let asked: ElectMaster = header(&request)?;
    let group = node.iter().find(|group| group.replica().identity().broker_name == asked.broker_name);
    let group = group.ok_or_else(|| {
        let remark = format!(
            "no replica of {:.127} is on this node: send the request to a member of that group",
            asked.broker_name
        );
        Refusal::new(ResponseCode::INVALID_PARAMETER, remark)
    })?;
    let replica = group.replica();
    let identity = replica.identity();
    let nobody = || {
        let remark = format!("{} has no reachable leader, try again", identity.broker_name);
        Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark)
    };
    if !replica.serves() {
        return group.ask_leader(request, responder).await.ok_or_else(nobody);
    }
    let to = asked.broker_id.filter(|id| *id >= 0).map(|id| id as u64);
    members::hand_over(replica, group, to).await?;
    let mut roles = replica.log.handle.watch_role();
    let elected = tokio::time::timeout(ELECTED_TIMEOUT, roles.wait_for(|role| role.leader.is_some())).await;
    let role = *elected.ok().and_then(Result::ok).ok_or_else(nobody)?;
    let leader = role.leader.expect("`wait_for` returned a role with a leader");
    let address_of = |id| identity.address_of(id).unwrap_or_default();
    let elected = ElectedMaster {
        master_broker_id: leader as i64,
        master_address: address_of(leader),
        master_epoch: epoch(role.term),
        sync_state_set_epoch: 0,
    };
    let members = BrokerMemberGroup {
        broker_addrs: identity.members.ids().into_iter().map(|id| (id as i64, address_of(id))).collect(),
        broker_name: identity.broker_name.clone(),
        cluster: identity.cluster.clone(),
    };
    Ok(success().with_header(&elected).with_body(members.to_json()))
}

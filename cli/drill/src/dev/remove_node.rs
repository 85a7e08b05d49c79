//! `ledgermq dev remove-node`: permanently stops a node of a running local cluster, once it is no
//! longer a member of any group. A cluster that balances is first told to empty the node.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use ledgermq_admin::Cluster;
use ledgermq_admin::nodes::leader;
use ledgermq_admin::placement::{self, Goal, Order};
use ledgermq_client::Client;
use ledgermq_commands::identity;
use ledgermq_commands::secrets::Secrets;
use ledgermq_commands::terminal::note;
use ledgermq_protocol::raft_status::RaftStatus;

use super::cluster_file::ClusterFile;
use super::control::{self, Reply, Request};
use super::plan::Plan;

/// A replica that keeps its node from being removed, because it is still a member of its Raft
/// group.
struct Replica {
    group: String,
    raft_id: u64,
    is_learner: bool,
    /// Client address of a replica on another node that could replace this one. The flag is true if
    /// that node must first be created with `dev add-node`.
    replacement: Option<(String, bool)>,
}

/// Stops a node permanently. Its folder is kept.
pub(crate) async fn remove(dir: &Path, id: u64) -> Result<()> {
    ClusterFile::read(dir)?;
    identity::adopt_local(dir)?;
    let plan = Plan::of_cluster(dir)?;
    ensure!(plan.node_ids().any(|known| known == id), "node {id} was not removed: the cluster has no node {id}");
    if plan.balances() {
        Box::pin(empty(&plan, id)).await.with_context(|| format!("node {id} was not removed"))?;
    } else {
        let unknown = || format!("node {id} was not removed, because a group may still need it");
        let replicas = replicas(&plan, id).await.with_context(unknown)?;
        ensure!(replicas.is_empty(), "node {id} was not removed: {}", advice(dir, &plan, &replicas));
    }
    match control::ask(dir, &Request::RemoveNode { id }).await? {
        Reply::Planned { .. } => Ok(()),
        Reply::Refused(reason) => bail!("node {id} was not removed: {reason}"),
        _ => bail!("the `ledgermq dev` process that runs the cluster has an incompatible version"),
    }
}

/// Has the cluster move all replicas off a node, and waits until the node may be switched off.
async fn empty(plan: &Plan, id: u64) -> Result<()> {
    let cluster = Cluster::new(&identity::client_config([plan.namesrv_list()]))?;
    let address = plan.raft(id).to_string();
    let layout = placement::overview(&cluster).await?.layout;
    // The cluster lacks a node that has never joined, and forgets a dead one once it is empty.
    let Some(node) = layout.nodes.get(&address) else { return Ok(()) };
    if !node.is_leaving {
        placement::order(&cluster, Order::RemoveNode(address.clone())).await?;
        note(format_args!("node {id} gives up its replicas; `ledgermq admin balance` shows the moves"));
    }
    placement::follow(&cluster, &Goal::NodeEmpty(address), |_| {}).await?;
    Ok(())
}

/// Returns a node's replicas according to the leaders, because the node itself may be dead.
async fn replicas(plan: &Plan, node: u64) -> Result<Vec<Replica>> {
    let admin = Client::new(identity::client_config([plan.namesrv_list()]))?.admin();
    // Take the groups from both the name servers and `dev.json`: name servers forget a dead group,
    // and `dev.json` lacks groups that were added later.
    let mut groups: BTreeSet<String> = admin.cluster().await?.broker_addr_table.into_keys().collect();
    groups.extend(plan.groups.iter().map(|group| group.name.clone()));
    let mut replicas = Vec::new();
    for group in groups {
        let (_, status) = leader(&admin, &group).await?;
        let Some(raft_id) = raft_id_on(plan, node, &status) else { continue };
        let is_learner = status.learners.contains(&raft_id);
        let spare = plan.node_ids().find(|id| plan.added.contains(id) && raft_id_on(plan, *id, &status).is_none());
        let address = spare.or(plan.next_node()).and_then(|replacement| plan.clients(replacement).remove(&group));
        replicas.push(Replica { group, raft_id, is_learner, replacement: address.map(|it| (it, spare.is_none())) });
    }
    Ok(replicas)
}

/// Returns the Raft id of a group's member on `node`. It matches by Raft port, because the host may
/// be written in different ways.
fn raft_id_on(plan: &Plan, node: u64, status: &RaftStatus) -> Option<u64> {
    let port = format!(":{}", plan.raft(node).port());
    status.members.iter().find(|member| member.peer.ends_with(&port)).map(|member| member.raft_id)
}

/// Returns the commands that move these replicas off the node.
fn advice(dir: &Path, plan: &Plan, replicas: &[Replica]) -> String {
    let names: Vec<&str> = replicas.iter().map(|replica| replica.group.as_str()).collect();
    let mut lines = vec![format!("it is a member of {}. Move its replicas first:", names.join(", "))];
    if replicas.iter().any(|replica| !replica.is_learner && matches!(replica.replacement, Some((_, true)))) {
        lines.push(format!("  ledgermq dev add-node --dir {}", dir.display()));
    }
    let secrets = Secrets(dir);
    let login =
        if secrets.exist() { format!(" --credentials {}", secrets.credentials().display()) } else { String::new() };
    for Replica { group, raft_id, is_learner, replacement } in replicas {
        let verb = match replacement {
            Some((address, _)) if !is_learner => format!("replace {raft_id} {address}"),
            _ => format!("remove {raft_id}"),
        };
        lines.push(format!("  ledgermq admin raft {verb} --group {group} --namesrv {}{login}", plan.namesrv(1)));
    }
    lines.push("To shrink a group instead, use `ledgermq admin raft remove`".to_owned());
    lines.join("\n")
}

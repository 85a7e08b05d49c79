//! `ledgermq dev add-node`: adds a node to a running local cluster. Its replicas are created as in
//! production, from the group definitions that the leaders report.
//!
//! The supervisor, which is the `ledgermq dev` process that runs the cluster, assigns the new
//! node's id and starts the node once its folder exists. The user then adds the node's replicas to
//! their Raft groups with `ledgermq admin raft`. In a cluster that balances, the node joins
//! empty, and the cluster moves replicas to it.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use ledgermq_admin::{Cluster, placement};
use ledgermq_bootstrap::config::GrpcConfig;
use ledgermq_client::Client;
use ledgermq_commands::admin::listed::join::{accept, invitation};
use ledgermq_commands::admin::listed::node_config::write_config;
use ledgermq_commands::identity;
use ledgermq_net::wait::Wait;

use super::cluster_file::ClusterFile;
use super::control::{self, Reply, Request};
use super::plan::{Plan, config_path, data_dir};
use super::{certificates, configs};

/// Longest wait for the balancer to list a node that runs.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Adds a node with a replica of each of `groups`, or of all groups if that is empty. Returns its
/// id, its pid, and each replica's broker name, Raft id and client address.
pub(crate) async fn add(dir: &Path, groups: &[String]) -> Result<(u64, u32, Vec<(String, u64, SocketAddr)>)> {
    let file = ClusterFile::read(dir)?;
    let dir = &std::fs::canonicalize(dir).with_context(|| format!("cannot use the folder {}", dir.display()))?;
    identity::adopt_local(dir)?;
    ensure!(
        groups.is_empty() || !Plan::of_cluster(dir)?.balances(),
        "no node was added: a cluster created with --balance places the replicas itself, so leave --groups out"
    );
    let id = match control::ask(dir, &Request::PlanNode).await? {
        Reply::Planned { id } => id,
        Reply::Refused(reason) => bail!("no node was added: {reason}"),
        _ => bail!("the `ledgermq dev` process that runs the cluster has an incompatible version"),
    };
    let started = start(dir, &file, id, groups).await;
    // If the new node's process never ran (pid 0 in `cluster.json`), remove the node from the
    // cluster again. A node that is merely slow to start has a pid and is kept.
    let is_down = |now: ClusterFile| now.nodes.iter().any(|node| node.id == id && node.pid == 0);
    if started.is_err() && ClusterFile::read(dir).is_ok_and(is_down) {
        // Ignore a failure of this cleanup: the error from starting the node is the one to report.
        let _ = control::ask(dir, &Request::RemoveNode { id }).await;
    }
    started.map(|(pid, joined)| (id, pid, joined))
}

/// Creates the config and the replicas of the new node `id`, and starts the node.
async fn start(
    dir: &Path,
    file: &ClusterFile,
    id: u64,
    groups: &[String],
) -> Result<(u32, Vec<(String, u64, SocketAddr)>)> {
    let plan = Plan::of_cluster(dir)?;
    if plan.balances() {
        configs::write_joining(dir, &plan, id)?;
        let pid = super::restart_node(dir, id).await?;
        Box::pin(await_layout(&plan, id)).await?;
        return Ok((pid, Vec::new()));
    }
    let namesrvs: Vec<String> = file.namesrv.split(';').map(str::to_owned).collect();
    let admin = Client::new(identity::client_config(namesrvs))?.admin();
    // Start from node 1's config: settings such as retention must not depend on which node leads.
    let mut config = ledgermq_loader::listed(&config_path(dir, 1))?;
    config.node_id = id;
    config.data_dir = data_dir(dir, id);
    (config.raft_listen, config.http_listen) = (plan.raft(id), plan.http(id));
    // The config is a copy of node 1's, and the new node cannot use node 1's gRPC addresses.
    config.grpc = GrpcConfig { enabled: config.grpc.enabled, ..GrpcConfig::default() };
    config.peer_tls = config.peer_tls.is_some().then(|| certificates::issue(dir, &plan, id)).transpose()?;
    config.groups.clear();
    std::fs::create_dir_all(&config.data_dir).with_context(|| format!("cannot create the folder of node {id}"))?;
    let mut joined = Vec::new();
    for (n, group) in plan.groups.iter().enumerate() {
        if !groups.is_empty() && !groups.contains(&group.name) {
            continue;
        }
        let invited = invitation(&admin, &group.name).await?;
        let raft_id = accept(&invited, &mut config, plan.client(id, n), None, plan.raft(id).to_string())?;
        joined.push((group.name.clone(), raft_id, plan.client(id, n)));
    }
    plan.reserve_vip_ports(id, &config.data_dir)?;
    write_config(&config_path(dir, id), &config)?;
    let pid = super::restart_node(dir, id).await?;
    Ok((pid, joined))
}

/// Waits until the balancer counts the node, so that the next command can rely on it.
async fn await_layout(plan: &Plan, id: u64) -> Result<()> {
    let cluster = Cluster::new(&identity::client_config([plan.namesrv_list()]))?;
    let address = plan.raft(id).to_string();
    let mut wait = Wait::up_to(JOIN_TIMEOUT, format!("the balancer to list node {id}"));
    while !placement::overview(&cluster).await.is_ok_and(|overview| overview.layout.nodes.contains_key(&address)) {
        ensure!(
            wait.pause().await.is_ok(),
            "node {id} runs, but the balancer does not list it yet: see `ledgermq admin health`"
        );
    }
    Ok(())
}

//! `ledgermq dev`: runs a local cluster as child processes in one terminal. Ctrl-C stops it
//! cleanly.
//!
//! ```text
//! dev ── plan ── configs (once per folder) ── supervisor ─┬─ namesrv
//!                                               ▲         ├─ broker 1 … n, which found the cluster
//!     dev restart-node, drill ── control socket ┘         └─ cluster.json, once all groups serve
//! ```
//! Each server is a separate process, so that it can receive a real SIGKILL. A crashed server
//! starts again at once, except during a fault drill (`ledgermq drill`), which restarts its victims
//! itself. When a drill fails or dies, `ledgermq dev` restarts the processes that the drill left
//! stopped.

pub(crate) mod add_node;
mod certificates;
pub(crate) mod cluster_file;
mod configs;
pub(crate) mod control;
mod layout;
pub mod parent;
pub(crate) mod plan;
#[cfg(feature = "planted-bugs")]
pub mod planted;
pub(crate) mod remove_node;
mod restarts;
mod supervisor;
mod vanish;
pub(crate) mod watched;

use std::fs::File;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{ArgGroup, Args, Subcommand};
use configs::{CreateOptions, Protection};
use ledgermq_bootstrap::config::vip;
use ledgermq_commands::admin::apply::Description;
use ledgermq_commands::identity;
use ledgermq_commands::secrets::Secrets;
use ledgermq_commands::terminal::say;
use ledgermq_security::tls::TlsMode;
use plan::{Hosts, Plan};

/// Default folder of a local cluster.
pub(crate) const DEFAULT_DIR: &str = "ledgermq-dev";

/// Arguments of `ledgermq dev`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, group = ArgGroup::new("balancing").multiple(true))]
pub struct DevArgs {
    #[command(subcommand)]
    command: Option<DevCommand>,
    /// Number of nodes, 1 to 9. A single node replicates nothing and is for development only
    /// [default: 3]
    #[arg(long)]
    nodes: Option<u64>,
    /// Number of Raft groups, 1 to 8. Every node holds a replica of each; the leaders are spread
    /// over the nodes [default: 3]
    #[arg(long)]
    groups: Option<u64>,
    /// Let the cluster move replicas and leaders by itself, so that it grows with `dev add-node`
    /// and shrinks with `dev remove-node`. Each node then takes 36 ports (only for a new cluster)
    #[arg(long, group = "balancing")]
    balance: bool,
    /// Number of sites, 1 or 2. The sites a and b get --nodes nodes each, and site b starts as the
    /// standby. Implies --balance [default: 1]
    #[arg(long, group = "balancing")]
    sites: Option<u64>,
    /// With --balance: the number of zones. The nodes take the zones in turn
    #[arg(long, requires = "balancing")]
    zones: Option<u64>,
    /// Number of name servers, 1 to 8 [default: 1]
    #[arg(long)]
    namesrvs: Option<u64>,
    /// Folder for the cluster's configs, logs and data. If it already holds a cluster, that cluster
    /// is started again
    #[arg(long, default_value = DEFAULT_DIR)]
    dir: PathBuf,
    /// Size of a log segment in MiB, 1 to 1024 (only for a new cluster)
    #[arg(long, default_value_t = 64)]
    segment_mib: u64,
    /// Set a key in every node's broker.toml, such as retention_ms=2h. May be repeated (only for a
    /// new cluster)
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// Apply this file of topics, consumer groups, settings and users at each start, as
    /// `ledgermq admin apply --yes` does
    #[arg(long, value_name = "FILE")]
    apply: Option<PathBuf>,
    /// Keep backups and history in this folder, or in s3://BUCKET/PREFIX. Give a bucket's endpoint
    /// and key with --set, as in store.endpoint=URL (only for a new cluster)
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Use TLS between the nodes, with a CA generated for this cluster (only for a new cluster)
    #[arg(long)]
    tls: bool,
    /// Require users and rights, and offer TLS to clients. The credentials of the user admin are
    /// written to DIR/credentials.toml (only for a new cluster)
    #[arg(long, conflicts_with = "tls")]
    secure: bool,
    /// With --secure: refuse clients that do not use TLS (only for a new cluster)
    #[arg(long, requires = "secure")]
    require_tls: bool,
    /// Port of the first name server. The cluster takes its other ports from the next 99 ports, or
    /// from the next 171 if it has more than five nodes and also more than four groups
    /// [default: 9876]
    #[arg(long)]
    base_port: Option<u16>,
    /// IP address of each node of a new cluster; {node} in the address is replaced by the node's
    /// id. Without --secure, anyone who can reach these addresses has full access to the cluster
    /// [default: 127.0.0.1]
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
    /// IP address of the name servers of a new cluster [default: 127.0.0.1]
    #[arg(long, value_name = "ADDRESS")]
    namesrv_host: Option<IpAddr>,
    /// Command to put in front of each node's command line in a new cluster; {node} in it is
    /// replaced by the node id. The command must exec its arguments, as `ip netns exec NAME`,
    /// `taskset` and `env` do
    #[arg(long, value_name = "COMMAND")]
    under: Option<String>,
    /// Leave a crashed server down until `dev restart-node` or `dev restart-namesrv`
    #[arg(long)]
    no_restart: bool,
    /// Name of a deliberate bug to enable in every broker, in order to check that the tests detect
    /// it
    #[cfg(feature = "planted-bugs")]
    #[arg(long, value_name = "BUG", value_parser = planted::parse_bug)]
    plant: Option<&'static str>,
}

#[derive(Debug, Subcommand)]
enum DevCommand {
    /// Restart a stopped node of a running cluster
    RestartNode {
        /// Id of the node to restart
        id: u64,
        /// Folder of the running local cluster
        #[arg(long, default_value = DEFAULT_DIR)]
        dir: PathBuf,
    },
    /// Add a node to a running cluster. A cluster created with --balance moves replicas to it.
    /// Otherwise, add its replicas to their Raft groups with `ledgermq admin raft add-learner` or
    /// `replace`
    AddNode {
        /// Broker names of the Raft groups for which the new node gets a replica. Defaults to all
        /// groups
        #[arg(long, value_delimiter = ',')]
        groups: Vec<String>,
        /// Folder of the running local cluster
        #[arg(long, default_value = DEFAULT_DIR)]
        dir: PathBuf,
    },
    /// Permanently stop a node of a running cluster. A cluster created with --balance first moves
    /// the node's replicas away. Any other cluster refuses while a Raft group has a replica on the
    /// node
    RemoveNode {
        /// Id of the node to remove
        id: u64,
        /// Folder of the running local cluster
        #[arg(long, default_value = DEFAULT_DIR)]
        dir: PathBuf,
    },
    /// Issue new certificates for all nodes of a cluster created with --tls or --secure. Running
    /// nodes reload them automatically
    RenewTls {
        /// Folder of the local cluster
        #[arg(long, default_value = DEFAULT_DIR)]
        dir: PathBuf,
    },
    /// Restart a stopped name server of a running cluster
    RestartNamesrv {
        /// Number of the name server, counted from 1
        n: u64,
        /// Folder of the running local cluster
        #[arg(long, default_value = DEFAULT_DIR)]
        dir: PathBuf,
    },
}

/// Runs the subcommand.
pub fn run(args: DevArgs) -> Result<()> {
    // Run on the main thread only: a child is killed when the thread that spawned it exits
    // (parent.rs).
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the async runtime")?;
    match args.command {
        Some(DevCommand::RestartNode { id, dir }) => runtime.block_on(restart_node(&dir, id)).map(|pid| {
            say(format_args!("node {id} runs as process {pid}"));
        }),
        Some(DevCommand::AddNode { groups, dir }) => {
            runtime.block_on(add_node::add(&dir, &groups)).map(|(id, pid, joined)| {
                let replicas: Vec<String> = joined
                    .iter()
                    .map(|(group, raft_id, address)| format!("{raft_id} in {group} at {address}"))
                    .collect();
                if replicas.is_empty() {
                    say(format_args!(
                        "node {id} runs as process {pid}; `ledgermq admin balance` shows the moves to it"
                    ));
                } else {
                    say(format_args!("node {id} runs as process {pid}, with replica {}", replicas.join(", ")));
                }
            })
        }
        Some(DevCommand::RemoveNode { id, dir }) => runtime
            .block_on(remove_node::remove(&dir, id))
            .map(|()| say(format_args!("node {id} is stopped permanently"))),
        Some(DevCommand::RenewTls { dir }) => {
            certificates::renew(&dir).map(|nodes| say(format_args!("{nodes} nodes have new certificates")))
        }
        Some(DevCommand::RestartNamesrv { n, dir }) => runtime.block_on(restart_namesrv(&dir, n)).map(|pid| {
            say(format_args!("name server {n} runs as process {pid}"));
        }),
        None => runtime.block_on(run_cluster(args)),
    }
}

/// Asks the supervisor of the cluster in `dir` to start a node, and returns its pid.
pub(crate) async fn restart_node(dir: &Path, id: u64) -> Result<u32> {
    match control::ask(dir, &control::Request::RestartNode { id }).await? {
        control::Reply::Started { pid } => Ok(pid),
        control::Reply::Late { pid } => bail!(
            "node {id} runs as process {pid} but does not serve yet: wait for it, or read {}/broker.log",
            plan::node_dir(dir, id).display()
        ),
        control::Reply::Refused(reason) => bail!("node {id} was not started: {reason}"),
        _ => bail!("the `ledgermq dev` process that runs the cluster has an incompatible version"),
    }
}

/// Asks the supervisor to pause a node's process for `time`.
pub(crate) async fn pause_node(dir: &Path, id: u64, time: Duration) -> Result<()> {
    match control::ask(dir, &control::Request::PauseNode { id, ms: time.as_millis() as u64 }).await? {
        control::Reply::Done => Ok(()),
        control::Reply::Refused(reason) => bail!("node {id} was not paused: {reason}"),
        _ => bail!("the `ledgermq dev` process that runs the cluster has an incompatible version"),
    }
}

/// Asks the supervisor to make a node's machine vanish for `time`.
pub(crate) async fn vanish_node(dir: &Path, id: u64, time: Duration) -> Result<()> {
    match control::ask(dir, &control::Request::VanishNode { id, ms: time.as_millis() as u64 }).await? {
        control::Reply::Done => Ok(()),
        control::Reply::Refused(reason) => bail!("node {id} has not vanished: {reason}"),
        _ => bail!("the `ledgermq dev` process that runs the cluster has an incompatible version"),
    }
}

/// Asks the supervisor of the cluster in `dir` to start a name server, and returns its pid.
pub(crate) async fn restart_namesrv(dir: &Path, n: u64) -> Result<u32> {
    match control::ask(dir, &control::Request::RestartNamesrv { n }).await? {
        control::Reply::Started { pid } => Ok(pid),
        control::Reply::Refused(reason) => bail!("name server {n} was not started: {reason}"),
        _ => bail!("the `ledgermq dev` process that runs the cluster has an incompatible version"),
    }
}

async fn run_cluster(args: DevArgs) -> Result<()> {
    let to_apply = args.apply.as_deref().map(Description::read).transpose()?;
    std::fs::create_dir_all(&args.dir).with_context(|| format!("cannot create {}", args.dir.display()))?;
    let dir =
        std::fs::canonicalize(&args.dir).with_context(|| format!("cannot use the folder {}", args.dir.display()))?;
    let _lock = lock(&dir)?;
    cluster_file::ClusterFile::remove(&dir);
    let (plan, is_new) = match Plan::read(&dir)? {
        Some(plan) => (plan, false),
        None => {
            let (nodes, groups) = (args.nodes.unwrap_or(3), args.groups.unwrap_or(3));
            let mut plan = Plan::new(args.namesrvs.unwrap_or(1), nodes, groups, args.base_port.unwrap_or(9876))?;
            if args.balance || args.sites.is_some() {
                plan = plan.balanced(args.zones)?.with_sites(args.sites.unwrap_or(1))?;
            }
            let under = args.under.iter().flat_map(|command| command.split_whitespace()).map(str::to_owned).collect();
            plan.hosts = Hosts { node: args.host, namesrv: args.namesrv_host, under };
            plan.hosts.validate(plan.node_id_max())?;
            (plan, true)
        }
    };
    let born = [
        ("--namesrvs", args.namesrvs, plan.namesrvs),
        ("--nodes", args.nodes, plan.nodes),
        ("--groups", args.groups, plan.groups.len() as u64),
        ("--zones", args.zones, plan.zones.unwrap_or(0)),
        ("--sites", args.sites, plan.sites.unwrap_or(1)),
        ("--base-port", args.base_port.map(u64::from), u64::from(plan.base_port)),
    ];
    for (option, asked, is) in born {
        if asked.is_some_and(|asked| asked != is) {
            let dir = dir.display();
            bail!(
                "the cluster in {dir} has {option} {is}, which cannot be changed after its creation: leave the \
                 option out, or name another folder with --dir"
            );
        }
    }
    // Fail if `--secure` is given for an existing cluster that was created without it. Ignoring the
    // option would let the user believe that the cluster is protected.
    ensure!(
        is_new || !args.secure || Secrets(&dir).exist(),
        "the cluster in {} was created without --secure: name another folder with --dir",
        dir.display()
    );
    ensure!(
        !args.balance || plan.balances(),
        "the cluster in {} was created without --balance: name another folder with --dir",
        dir.display()
    );
    ensure!(
        is_new || args.store.is_none() || plan::read_keys(&plan::config_path(&dir, 1))?.contains_key("store"),
        "the cluster in {} was created without --store: add a [store] table to each node's broker.toml",
        dir.display()
    );
    plan.check_ports()?;
    match plan.vip_obstacle() {
        Some(obstacle) if is_new => bail!("{obstacle}; stop what uses it, or choose another --base-port"),
        Some(obstacle) => say(format_args!("{obstacle}. {}", vip::ADVICE)),
        None => {}
    }
    if is_new {
        let protection = match (args.secure, args.require_tls, args.tls) {
            (true, true, _) => Protection::Users(TlsMode::Required),
            (true, false, _) => Protection::Users(TlsMode::Permissive),
            (false, _, true) => Protection::PeerTls,
            (false, _, false) => Protection::None,
        };
        let store = args.store.as_deref().map(configs::store_setting).transpose()?;
        let settings = store.into_iter().chain(args.settings).collect();
        configs::write_seeded(&dir, &plan, &CreateOptions { segment_mib: args.segment_mib, protection, settings })?;
    } else {
        plan.settle(&dir)?;
    }
    identity::adopt_local(&dir)?;
    #[cfg(feature = "planted-bugs")]
    let plant = args.plant;
    #[cfg(not(feature = "planted-bugs"))]
    let plant = None;
    supervisor::Supervisor::start(dir, plan, plant, !args.no_restart)?.run(to_apply).await
}

/// Locks the folder, so that only one supervisor uses it. The kernel releases the lock when the
/// process ends.
fn lock(dir: &Path) -> Result<File> {
    let path = dir.join("dev.lock");
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    if rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_err() {
        bail!("another `ledgermq dev` runs in {}: stop it, or name another folder with --dir", dir.display());
    }
    Ok(file)
}

//! Selects the cluster for a drill and checks what it allows. A drill that cannot work on it is
//! rejected before it starts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::Args;
use ledgermq_admin::nodes::{leader, status_at};
use ledgermq_client::Client;
use ledgermq_commands::admin::wording::reworded;
use ledgermq_commands::identity::{IdentityArgs, client_config};
use ledgermq_commands::terminal::note;
use ledgermq_net::wait::Wait;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use serde_json::json;

use crate::dev::DEFAULT_DIR;
use crate::dev::cluster_file::ClusterFile;
use crate::dev::plan::Plan;
use crate::grpc::{AccessPoints, GrpcArgs};

/// Timeout for the last node of a local cluster to start. `ledgermq dev` reports ready as soon as a
/// majority runs.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for a response from a node or a name server.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Options that select the cluster.
#[derive(Debug, Args)]
pub(crate) struct TargetArgs {
    /// Folder of a running local cluster (`ledgermq dev --dir`) [default: ledgermq-dev]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Name servers (host:port) of a remote cluster; the drill cannot kill or pause processes
    /// there. By default, the drill uses the local cluster in ./ledgermq-dev. If that folder is
    /// missing, the drill takes the name servers from NAMESRV_ADDR
    // `NAMESRV_ADDR` is not read through clap's `env` attribute, because clap would then reject
    // `--dir` whenever the variable is set.
    #[arg(short = 'n', long, value_name = "ADDRESSES", value_delimiter = ',', conflicts_with = "dir")]
    namesrv: Vec<String>,
    #[command(flatten)]
    grpc: GrpcArgs,
    #[command(flatten)]
    identity: IdentityArgs,
}

/// The cluster against which a drill runs.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    /// Name servers, joined by `;`.
    pub(crate) namesrv: String,
    /// Folder of the cluster, if it is local.
    pub(crate) dir: Option<PathBuf>,
    /// The gRPC addresses of the cluster, if the load uses gRPC.
    pub(crate) grpc: Option<AccessPoints>,
}

impl TargetArgs {
    /// Returns the cluster that the options and the environment select. Also sets the credentials
    /// with which this process connects to it.
    pub(crate) fn target(&self) -> Result<Target> {
        let (namesrv, dir) = self.select()?;
        self.identity.adopt(dir.as_deref())?;
        Ok(Target { namesrv, grpc: self.grpc.access_points(dir.as_deref())?, dir })
    }

    /// Returns the name servers and, for a local cluster, its folder.
    fn select(&self) -> Result<(String, Option<PathBuf>)> {
        if !self.namesrv.is_empty() {
            return Ok((self.namesrv.join(";"), None));
        }
        let dir = self.dir.clone().unwrap_or_else(|| DEFAULT_DIR.into());
        // Prefer the local cluster: NAMESRV_ADDR may point to one that is in real use.
        match (ClusterFile::read(&dir), std::env::var("NAMESRV_ADDR")) {
            (Ok(file), _) => Ok((file.namesrv, Some(dir))),
            (Err(_), Ok(list)) if self.dir.is_none() && !list.is_empty() && matches!(dir.try_exists(), Ok(false)) => {
                note(format_args!("drilling the cluster at {list} (from NAMESRV_ADDR)"));
                Ok((list.replace(',', ";"), None))
            }
            (Err(error), _) => Err(error),
        }
    }
}

impl Target {
    /// Returns the folder in which each drill run creates a folder for the records of what its
    /// clients sent and read.
    pub(crate) fn evidence_parent(&self) -> &Path {
        self.dir.as_deref().unwrap_or(Path::new("."))
    }

    /// Counts the responding voters of each group. With `for_faults`, also checks whether each node
    /// allows simulated faults.
    pub(crate) async fn survey(&self, for_faults: bool) -> Result<Survey> {
        let mut wait = Wait::up_to(START_TIMEOUT, "all voters to answer");
        loop {
            let survey = self.survey_once(for_faults).await?;
            let is_complete = survey.groups.values().all(|voters| voters.answering == voters.all);
            if is_complete || self.dir.is_none() || wait.pause().await.is_err() {
                return Ok(survey);
            }
        }
    }

    async fn survey_once(&self, for_faults: bool) -> Result<Survey> {
        if let Some(dir) = &self.dir
            && let Some(dead) = ClusterFile::read(dir)?.nodes.iter().find(|node| node.pid == 0)
        {
            let (id, dir) = (dead.id, dir.display());
            bail!(
                "node {id} does not run, and a drill needs all nodes: start it with `ledgermq dev restart-node \
                {id} --dir {dir}`"
            );
        }
        let asked = Box::pin(self.ask_nodes(for_faults)).await;
        asked.map_err(|error| reworded(error, std::slice::from_ref(&self.namesrv)))
    }

    async fn ask_nodes(&self, for_faults: bool) -> Result<Survey> {
        let config = client_config([&self.namesrv]).with_deadline(ANSWER_TIMEOUT);
        let admin = Client::new(config)?.admin();
        let plan = self.dir.as_deref().map(Plan::read).transpose()?.flatten();
        let mut survey = Survey { balances: plan.is_some_and(|plan| plan.balances()), ..Survey::default() };
        for group in admin.cluster().await?.broker_addr_table.into_keys() {
            let (_, status) = leader(&admin, &group).await?;
            let mut voters = Voters { all: status.voters.len(), answering: 0 };
            for member in status.members.iter().filter(|member| status.voters.contains(&member.raft_id)) {
                let address = member.client.as_str();
                if status_at(&admin, &group, address).await.is_err() {
                    continue;
                }
                voters.answering += 1;
                // Find out whether the node allows simulated faults by sending an empty fault
                // request. Every node rejects it, but with `NO_PERMISSION` only if faults are not
                // allowed. Requesting the fault "none" instead would cancel the faults of another
                // running drill.
                if for_faults
                    && let Err(error) = admin.play_fault(address, &json!({})).await
                    && error.code() == Some(ResponseCode::NO_PERMISSION)
                {
                    ensure!(!error.is_denied(), error);
                    survey.without_faults = Some(address.to_owned());
                }
            }
            survey.groups.insert(group, voters);
        }
        ensure!(!survey.groups.is_empty(), "the name server {} knows no broker", self.namesrv);
        Ok(survey)
    }
}

/// State of a cluster before a drill.
#[derive(Debug, Clone, Default)]
pub(crate) struct Survey {
    /// Voters of each group, by broker name.
    pub(crate) groups: BTreeMap<String, Voters>,
    /// Address of a node that does not allow simulated faults, if there is one.
    pub(crate) without_faults: Option<String>,
    /// Whether the cluster is a local one that moves its replicas by itself.
    pub(crate) balances: bool,
}

/// Number of voters in a group: in total, and responding.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Voters {
    pub(crate) all: usize,
    pub(crate) answering: usize,
}

/// The running members that a drill needs in each group.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Need {
    /// Each Raft group must have at least one running voter besides its leader.
    Follower,
    /// Each Raft group must have a majority of running voters even without its leader.
    Majority,
}

impl Voters {
    /// Whether enough voters respond to satisfy `need`.
    pub(crate) fn meet(self, need: Need) -> bool {
        self.answering >= self.answering_min(need)
    }

    fn answering_min(self, need: Need) -> usize {
        match need {
            Need::Follower => 2,
            Need::Majority => (self.all / 2 + 2).max(3),
        }
    }
}

impl Survey {
    /// Returns a message about the first group that does not satisfy `need`, if any.
    pub(crate) fn objection(&self, need: Need) -> Option<String> {
        let (group, voters) = self.groups.iter().find(|(_, voters)| !voters.meet(need))?;
        let why = match need {
            Need::Follower => "the leader needs a follower",
            Need::Majority => "the group must go on without its leader",
        };
        Some(format!(
            "{why}. That takes {} running members, and {group} has {}. `ledgermq dev --nodes 3` makes such a cluster",
            voters.answering_min(need),
            voters.answering
        ))
    }
}

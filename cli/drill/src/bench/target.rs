//! The target of a benchmark: a cluster, a topic and, for a local cluster, its processes.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;
use ledgermq_admin::checkup::Checkup;
use ledgermq_client::{Client, MessageQueue, ProducerConfig};
use ledgermq_commands::admin::wording::{described, reworded};
use ledgermq_commands::identity::{IdentityArgs, client_config};
use ledgermq_commands::terminal::note;

use crate::dev::DEFAULT_DIR;
use crate::dev::cluster_file::ClusterFile;
use crate::grpc::{AccessPoints, GrpcArgs, GrpcClient, new_topic};
use crate::sender::Sender;

/// Name of the benchmarks' producer and consumer group.
pub(crate) const GROUP: &str = "ledgermq-bench";

/// Maximum number of queues of a benchmark's topic, per broker name.
const QUEUES_MAX: u32 = 1_024;

/// Options that select the cluster and the topic.
#[derive(Debug, Args)]
pub(crate) struct TargetArgs {
    /// Folder of a running local cluster (`ledgermq dev --dir`). The resource use of its processes
    /// is measured too [default: ledgermq-dev]
    #[arg(long, conflicts_with = "namesrv")]
    pub(crate) dir: Option<PathBuf>,
    /// Name servers (host:port) of a cluster not started by `ledgermq dev`. The resource use of
    /// such a cluster is not measured. If neither this option nor --dir is given, NAMESRV_ADDR is
    /// used if set
    // `NAMESRV_ADDR` is not read through clap's `env` attribute, because clap would then reject
    // `--dir` whenever the variable is set.
    #[arg(short = 'n', long, value_delimiter = ',')]
    pub(crate) namesrv: Vec<String>,
    /// Topic to use; created if it is missing [default: a new topic]
    #[arg(short, long)]
    pub(crate) topic: Option<String>,
    /// Number of queues per broker name, if the benchmark has to create the topic
    #[arg(long, default_value_t = 8)]
    pub(crate) queues: u32,
    #[command(flatten)]
    identity: IdentityArgs,
}

/// The cluster and the topic against which a benchmark runs.
pub(crate) struct Target {
    /// Addresses and process ids of the cluster's servers, if it was started by `ledgermq dev`.
    pub(crate) cluster: Option<ClusterFile>,
    /// Folder of a local cluster.
    pub(crate) dir: Option<PathBuf>,
    /// Name servers; each may be a list joined by `;`.
    pub(crate) namesrvs: Vec<String>,
    /// Name of the topic that the benchmark uses.
    pub(crate) topic: String,
    /// The topic's queues on all broker names.
    pub(crate) queues: Vec<MessageQueue>,
    /// Random id of this benchmark run.
    pub(crate) run: u64,
    /// The gRPC addresses of the cluster, if the load uses gRPC.
    pub(crate) grpc: Option<AccessPoints>,
}

impl Target {
    /// Finds the cluster, and creates the topic if it is missing.
    pub(crate) async fn open(args: &TargetArgs, grpc: &GrpcArgs) -> Result<Target> {
        if !args.namesrv.is_empty() {
            return Target::open_at(args, grpc, args.namesrv.clone(), None).await;
        }
        match std::env::var("NAMESRV_ADDR") {
            Ok(list) if args.dir.is_none() && !list.is_empty() => {
                // Say which cluster is measured: a forgotten `NAMESRV_ADDR` variable could put load
                // on the wrong one.
                note(format_args!("measuring the cluster at {list} (from NAMESRV_ADDR)"));
                Target::open_at(args, grpc, list.split(',').map(str::to_owned).collect(), None).await
            }
            _ => Target::open_local(args, grpc).await,
        }
    }

    /// Like `open`, but only for a local cluster, for benchmarks that need its processes or files.
    pub(crate) async fn open_local(args: &TargetArgs, grpc: &GrpcArgs) -> Result<Target> {
        let dir = args.dir.clone().unwrap_or_else(|| DEFAULT_DIR.into());
        let cluster = ClusterFile::read(&dir)?;
        let target = Target::open_at(args, grpc, vec![cluster.namesrv.clone()], Some(&dir)).await?;
        Ok(Target { cluster: Some(cluster), dir: Some(dir), ..target })
    }

    async fn open_at(args: &TargetArgs, grpc: &GrpcArgs, namesrvs: Vec<String>, dir: Option<&Path>) -> Result<Target> {
        args.identity.adopt(dir)?;
        let grpc = grpc.access_points(dir)?;
        Target::prepare(args, grpc, namesrvs.clone()).await.map_err(|error| reworded(error, &namesrvs))
    }

    async fn prepare(args: &TargetArgs, grpc: Option<AccessPoints>, namesrvs: Vec<String>) -> Result<Target> {
        ensure!((1..=QUEUES_MAX).contains(&args.queues), "--queues is {}: expected 1 to {QUEUES_MAX}", args.queues);
        for outage in Checkup::new(&client_config(&namesrvs))?.outages().await {
            note(format_args!("warning: {}", described(&outage)));
        }
        let run: u64 = rand::random();
        let topic = args.topic.clone().unwrap_or_else(|| format!("bench-{run:016x}"));
        let client = Client::new(client_config(namesrvs.clone()))?;
        let exists = args.topic.is_some()
            && match client.admin().route(&topic).await {
                Err(error) if error.is_denied() => return Err(error.into()),
                route => route.is_ok(),
            };
        if !exists {
            client
                .admin()
                .create_topic(&new_topic(&topic, args.queues, grpc.is_some())?)
                .await
                .context("cannot create the benchmark's topic")?;
        }
        let producer = client.producer(ProducerConfig::new(GROUP))?;
        let queues =
            producer.queues(&topic).await.context("the name servers have no route for the benchmark's topic")?;
        // Wait for the gRPC route now, or the wait would count as part of a measurement.
        if let Some(access_points) = &grpc {
            GrpcClient::connect(access_points, &queues).await?;
        }
        Ok(Target { cluster: None, dir: None, namesrvs, topic, queues, run, grpc })
    }

    /// Creates a client with its own connections.
    pub(crate) fn client(&self) -> Result<Client> {
        Ok(Client::new(client_config(self.namesrvs.clone()))?)
    }

    /// Creates a sender for the topic. Over Remoting, the sender uses the connections of `client`.
    pub(crate) async fn sender(&self, client: &Client, config: ProducerConfig) -> Result<Sender> {
        Ok(match &self.grpc {
            Some(access_points) => Sender::grpc(GrpcClient::connect(access_points, &self.queues).await?, &self.queues),
            None => Sender::Remoting(client.producer(config)?),
        })
    }

    /// Deletes a consumer group that has read over gRPC. Its offsets would otherwise fall behind
    /// the topic's later messages, and raise alerts. The readers over Remoting commit nothing.
    pub(crate) async fn delete_group(&self, group: &str) -> Result<()> {
        if self.grpc.is_none() {
            return Ok(());
        }
        let admin = self.client()?.admin();
        for broker_name in self.broker_names() {
            if let Err(error) = admin.delete_subscription_group(&broker_name, group).await {
                note(format_args!("warning: cannot delete consumer group {group} in {broker_name}: {error}"));
            }
        }
        Ok(())
    }

    /// Returns the name of the protocol that the load uses.
    pub(crate) fn protocol(&self) -> &'static str {
        if self.grpc.is_some() { "gRPC" } else { "Remoting" }
    }

    /// Returns the broker names on which the topic has queues, sorted.
    pub(crate) fn broker_names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.queues.iter().map(|queue| queue.broker_name.clone()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }
}

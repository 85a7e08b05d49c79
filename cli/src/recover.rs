//! `ledgermq recover`: the stopped survivors of a lost majority become the voters of their groups.
//! `ledgermq fail-over` does the same for the running nodes of a standby site.
//!
//! ```text
//! each survivor alone:  examine the replicas
//! all survivors:        plan -- ask the store -- level the logs -- close them -- compare them
//! each survivor alone:  write the identity file
//! ```
//! A node does not start between its first closing entry and its new identity file. Until then, a
//! repeated command takes the replica as one more log to choose from. docs/internals/replication.md
//! explains why the steps are safe.

mod fail_over;
mod guard;
mod lease;
mod offer;
mod outside;
mod plan;
mod together;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::{ArgGroup, Args};
use ledgermq_bootstrap::birth::Meeting;
use ledgermq_bootstrap::config::{BrokerConfig, NodeIdentity, NodeSettings, SeededConfig};
use ledgermq_loader::load_settings;
use ledgermq_node::salvage::StoppedNode;
use ledgermq_security::secret::cluster_secret;

pub(crate) use self::fail_over::{FailOverArgs, fail_over};
use self::offer::{Offer, Purpose};
use self::together::Survivor;

/// Arguments of `ledgermq recover`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("purpose").required(true))]
pub(crate) struct RecoverArgs {
    /// Config file of this stopped node [env: LEDGERMQ_CONFIG]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The Raft addresses of all nodes that take part, including this one. Required
    #[arg(long, value_name = "RAFT_ADDRESS", value_delimiter = ',')]
    survivors: Vec<String>,
    /// Recover each Raft group that has lost its majority. Messages that no survivor has are lost,
    /// and the other replicas stop serving for good
    #[arg(long, group = "purpose")]
    take_over: bool,
    /// Make a copy of all Raft groups from copied data folders. The copy never writes to the object
    /// store, and stops no node
    #[arg(long, group = "purpose", conflicts_with = "ignore_backup")]
    rehearsal: bool,
    #[command(flatten)]
    choices: Choices,
}

/// What the operator gives up to get the groups back.
#[derive(Debug, Clone, Copy, Args)]
struct Choices {
    /// Recover a Raft group even if its backup has messages that no survivor has
    #[arg(long)]
    ignore_backup: bool,
    /// Recover a Raft group even if a replica without a state has later entries that it cannot pass
    /// on
    #[arg(long)]
    ignore_stateless: bool,
    /// Keep the consumers' offsets in the other Raft groups. Fewer messages come again, but a
    /// message can count as consumed although its consumer's results are lost
    #[arg(long)]
    keep_offsets: bool,
}

/// Runs the subcommand.
pub(crate) fn run(args: &RecoverArgs) -> Result<()> {
    let stored = StoredNode::read(args.config.as_deref())?;
    let node = StoppedNode::lock(&stored.config)?;
    let purpose = if args.rehearsal { Purpose::Rehearsal } else { Purpose::TakeOver };
    let offer = Offer::make(&node, &stored.config, &stored.identity, &args.survivors, purpose)?;
    ensure!(
        !offer.survivors.is_empty(),
        "name all surviving nodes with --survivors, and run the same command on each. The members are {}",
        Vec::from_iter(offer.member_addresses()).join(",")
    );
    block_on(async {
        let meeting = stored.open_meeting(&offer).await?;
        stored.recover(&node, meeting, offer, args.choices).await
    })?
}

/// A node's config and identity.
struct StoredNode {
    seeded: SeededConfig,
    identity: NodeIdentity,
    config: BrokerConfig,
}

impl StoredNode {
    fn read(config_file: Option<&Path>) -> Result<StoredNode> {
        crate::open_files::raise_files_max();
        // The command opens no port for clients, so unprotected addresses in the config do no harm.
        let NodeSettings::Seeded(seeded) = load_settings(config_file, true)? else {
            bail!(
                "this config lists its groups: run `ledgermq admin raft unsafe-recover` for each group instead, as \
                 \"Configs without seeds\" in docs/lost-majority.md explains"
            );
        };
        let data_dir = &seeded.shared.data_dir;
        let identity = NodeIdentity::read(data_dir)?.with_context(|| {
            format!("{} holds no node's data: run this command only on the survivors", data_dir.display())
        })?;
        Ok(StoredNode { config: seeded.resolve(&identity)?, seeded, identity })
    }

    async fn open_meeting(&self, offer: &Offer) -> Result<Meeting> {
        let config = &self.config;
        let secret = cluster_secret(config.cluster_secret.as_ref(), config.cluster_secret_file.as_deref())?;
        Ok(Meeting::open(offer.survivors.clone(), config.raft_listen, secret.as_ref()).await?)
    }

    async fn recover(self, node: &StoppedNode, meeting: Meeting, offer: Offer, choices: Choices) -> Result<()> {
        let (ignores_backup, ignores_stateless) = (choices.ignore_backup, choices.ignore_stateless);
        let survivor = Survivor { seeded: &self.seeded, config: &self.config, node, ignores_backup, ignores_stateless };
        survivor.recover(meeting, self.identity, Offer { keeps_offsets: choices.keep_offsets, ..offer }).await
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> Result<T> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")?;
    let result = runtime.block_on(Box::pin(work));
    // Do not wait for pending tasks: the lookup of a lost machine's name may hang.
    runtime.shutdown_background();
    Ok(result)
}

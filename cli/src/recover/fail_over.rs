//! `ledgermq fail-over`: a recovery for the running nodes of one site. Each node stops for the
//! command, and starts again by itself.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use clap::Args;
use ledgermq_commands::terminal::{note, say};
use ledgermq_node::StartError;
use ledgermq_node::salvage::{StoppedNode, SurvivorError};
use ledgermq_placement::DEFAULT_SITE;

use super::offer::{Offer, Purpose};
use super::{Choices, StoredNode, block_on, outside};
use crate::hold::Hold;

/// Longest wait for the node's stop.
const STOP_WAIT_MAX: Duration = Duration::from_secs(60);

const STOP_LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Arguments of `ledgermq fail-over`.
#[derive(Debug, Args)]
pub(crate) struct FailOverArgs {
    /// Config file of this node [env: LEDGERMQ_CONFIG]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The Raft addresses of the nodes that take part, including this one. Default: all nodes of
    /// this site that hold a replica
    #[arg(long, value_name = "RAFT_ADDRESS", value_delimiter = ',')]
    survivors: Vec<String>,
    #[command(flatten)]
    choices: Choices,
}

/// Runs the subcommand.
pub(crate) fn fail_over(args: &FailOverArgs) -> Result<()> {
    let running = StoredNode::read(args.config.as_deref())?;
    if running.config.groups.is_empty() && args.survivors.is_empty() {
        say("this node holds no replica, and has nothing to do: run the command on the other nodes of its site");
        return Ok(());
    }
    block_on(outside::refuse_heard_leaders(&running.config))??;
    let _hold = Hold::take(&running.config.data_dir)?;
    drop(lock_after_stop(&running)?);
    // The node may have got another replica until its stop.
    let stored = StoredNode::read(args.config.as_deref())?;
    let node = StoppedNode::lock(&stored.config)?;
    let mut offer = Offer::make(&node, &stored.config, &stored.identity, &args.survivors, Purpose::FailOver)?;
    let site = stored.seeded.site.as_deref().unwrap_or(DEFAULT_SITE);
    ensure!(
        offer.holders.keys().any(|other| other != site) || !args.survivors.is_empty(),
        "this node knows no replica at another site than {site}: see docs/lost-majority.md"
    );
    let mut elsewhere = offer.holders.iter().filter(|(other, _)| *other != site).flat_map(|(_, nodes)| nodes);
    if let Some(node) = elsewhere.find(|node| offer.survivors.contains(node)) {
        bail!("{node} is not at site {site}: stop that node, and leave it out. It saves its messages when it returns");
    }
    if offer.survivors.is_empty() {
        let mut holders = offer.holders.get(site).cloned().unwrap_or_default();
        holders.insert(offer.recorded_address.clone());
        offer.survivors = holders.into_iter().collect();
    }
    note(format_args!("site {site} takes over, with the nodes {}", offer.survivors.join(",")));
    block_on(stored.recover(&node, offer, args.choices))?
}

/// Waits until the node has left its data folder.
fn lock_after_stop(stored: &StoredNode) -> Result<StoppedNode> {
    let began = Instant::now();
    loop {
        match StoppedNode::lock(&stored.config) {
            Err(SurvivorError::Start(StartError::Locked { .. })) => {
                ensure!(began.elapsed() < STOP_WAIT_MAX, "this node does not stop: stop it, and run the command again");
                std::thread::sleep(STOP_LOOK_INTERVAL);
            }
            locked => return Ok(locked?),
        }
    }
}

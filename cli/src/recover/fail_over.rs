//! `ledgermq fail-over`: a recovery for the running nodes of one site. Each node stops for the
//! command, and starts again by itself.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use clap::Args;
use ledgermq_bootstrap::birth::Meeting;
use ledgermq_commands::terminal::note;
use ledgermq_node::StartError;
use ledgermq_node::salvage::{StoppedNode, SurvivorError};
use ledgermq_placement::DEFAULT_SITE;

use super::offer::{Offer, Purpose};
use super::{Choices, StoredNode, block_on, outside};
use crate::hold::Hold;

/// Longest wait for the node's stop.
const STOP_WAIT_MAX: Duration = Duration::from_secs(60);

const STOP_LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Time for which a node that knows no other node of its site waits for their call.
const CALL_WAIT_MAX: Duration = Duration::from_secs(60);

/// Arguments of `ledgermq fail-over`.
#[derive(Debug, Args)]
pub(crate) struct FailOverArgs {
    /// Config file of this node [env: LEDGERMQ_CONFIG]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The Raft addresses of the nodes that take part, including this one. Default: all nodes of
    /// this site
    #[arg(long, value_name = "RAFT_ADDRESS", value_delimiter = ',')]
    survivors: Vec<String>,
    #[command(flatten)]
    choices: Choices,
}

/// Runs the subcommand.
pub(crate) fn fail_over(args: &FailOverArgs) -> Result<()> {
    let running = StoredNode::read(args.config.as_deref())?;
    block_on(outside::refuse_heard_leaders(&running.config))??;
    let _hold = Hold::take(&running.config.data_dir)?;
    drop(lock_after_stop(&running)?);
    // The node may have got another replica until its stop.
    let stored = StoredNode::read(args.config.as_deref())?;
    let node = StoppedNode::lock(&stored.config)?;
    let offer = Offer::make(&node, &stored.config, &stored.identity, &args.survivors, Purpose::FailOver)?;
    block_on(take_over(stored, &node, offer, args.choices))?
}

async fn take_over(stored: StoredNode, node: &StoppedNode, mut offer: Offer, choices: Choices) -> Result<()> {
    let site = stored.seeded.site.as_deref().unwrap_or(DEFAULT_SITE);
    let mut elsewhere = offer.sites.iter().filter(|(other, _)| *other != site).flat_map(|(_, nodes)| nodes);
    if let Some(node) = elsewhere.find(|node| offer.survivors.contains(node)) {
        bail!("{node} is not at site {site}: stop that node, and leave it out. It saves its messages when it returns");
    }
    let mut meeting = stored.open_meeting(&offer).await?;
    meeting.await_running_nodes();
    if offer.survivors.is_empty() {
        offer.survivors = find_survivors(&mut meeting, &offer, site).await?;
    }
    note(format_args!("site {site} takes over, with the nodes {}", offer.survivors.join(",")));
    stored.recover(node, meeting, offer, choices).await
}

/// Returns the nodes of `site`. Nodes without a replica count too, because the balancer may have
/// given them one since this node's copy of the layout.
async fn find_survivors(meeting: &mut Meeting, offer: &Offer, site: &str) -> Result<Vec<String>> {
    let (own, known) = (&offer.recorded_address, offer.sites.get(site).cloned().unwrap_or_default());
    ensure!(
        offer.sites.is_empty() || offer.sites.keys().any(|other| other != site),
        "this node knows no other site than {site}: see docs/lost-majority.md"
    );
    // Further nodes may have joined while this one was down, so it must not go on alone.
    if known.iter().all(|node| node == own) {
        let advice = format!(
            "run the command on all nodes of site {site} at the same time. If this is the only one, pass --survivors \
             {own}"
        );
        note(format_args!("waiting for a call, because this node knows no other node of its site: {advice}"));
        ensure!(meeting.await_call(CALL_WAIT_MAX).await, "no other node has called this one: {advice}");
    }
    Ok(meeting.call_roll(own, known, note).await?)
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

//! `ledgermq admin join`: tells the empty node that waits on this machine to join its cluster.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_bootstrap::config::{GroupIdentity, NodeIdentity, NodeSettings};
use ledgermq_bootstrap::join_order::{self, JoinFile, Order};
use serde_json::json;

use super::health::whole_seconds;
use crate::terminal::{note, say};

/// Bounds of the time that a waiting node gets to take an order. The node looks for one twice a
/// second, but each silent member costs it some seconds.
const ANSWER_TIMEOUT_MIN: Duration = Duration::from_secs(15);
const ANSWER_TIMEOUT_MAX: Duration = Duration::from_secs(40);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `admin join`.
#[derive(Debug, Clone, Args)]
pub(crate) struct OrderArgs {
    /// `add` makes it a further node. `replace` puts it in the place of the lost node at its own
    /// address, and `replace:HOST[:RAFT_PORT]` in the place of the node at that address. A token
    /// from the node's log works too
    #[arg(value_name = "HOW", value_parser = parse_order)]
    order: String,
    /// Config file of the waiting node. May be omitted if the environment holds its settings
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Maximum seconds to wait until the node votes. The node goes on joining after that time,
    /// if it has taken the order. It gets at least 15 s for that
    #[arg(long, visible_alias = "wait", value_name = "TIME", default_value_t = 600, value_parser = whole_seconds)]
    timeout: u64,
}

fn parse_order(text: &str) -> Result<String, &'static str> {
    text.parse::<Order>().map(|_| text.to_owned())
}

/// Runs the subcommand.
pub(crate) fn run(args: &OrderArgs, as_json: bool) -> Result<()> {
    // This command opens no ports, so it accepts a config that needs `broker --insecure`.
    let NodeSettings::Seeded(seeded) = ledgermq_loader::load_settings(args.config.as_deref(), true)? else {
        bail!("this config lists its groups, and has no seeds: use `ledgermq admin group join`");
    };
    let (dir, began, timeout) = (&seeded.shared.data_dir, Instant::now(), Duration::from_secs(args.timeout));
    let is_joining = || anyhow::Ok(JoinFile::Plan.read(dir)?.is_some());
    if is_joining()? {
        note("this node is joining already");
    } else {
        ensure!(
            NodeIdentity::read(dir)?.is_none(),
            "this node is in a cluster already: {} has its data. If the node was removed, `ledgermq admin node keep \
             NAME` takes it back",
            dir.display()
        );
        place(dir, &args.order, timeout.clamp(ANSWER_TIMEOUT_MIN, ANSWER_TIMEOUT_MAX))?;
    }
    ensure!(
        holds_within(timeout.saturating_sub(began.elapsed()), || is_joining().map(|is| !is))?,
        "the node does not vote yet after {} s, and goes on joining: its log says what it waits for",
        args.timeout
    );
    let identity = NodeIdentity::read(dir)?.context("the node has not joined: read its log")?;
    let withdrawn = join_order::withdrawn_replicas(dir)?;
    let groups = identity.groups.iter().filter(|group| group.replica().is_none_or(|it| !withdrawn.contains(&it)));
    // The balancer's replicas may not vote yet.
    let is_balanced = groups.clone().filter_map(GroupIdentity::replica).all(ledgermq_placement::is_ordered);
    if as_json {
        let groups: Vec<_> = groups.map(|group| json!({ "group": group.name, "raftId": group.raft_id })).collect();
        say(json!({ "node": identity.name, "groups": groups }));
    } else if is_balanced && seeded.fixed_replicas {
        say(format_args!("{} votes in no group, because other nodes have replaced the lost one first", identity.name));
    } else if is_balanced {
        say(format_args!("{} has joined. `ledgermq admin balance` shows the replicas that move to it", identity.name));
    } else {
        let groups: Vec<_> = groups.map(|group| format!("{} (Raft id {})", group.name, group.raft_id)).collect();
        say(format_args!("{} has joined, and votes in {}", identity.name, groups.join(", ")));
    }
    Ok(())
}

/// Hands an order to the node, and waits until the node has accepted it.
fn place(dir: &Path, order: &str, timeout: Duration) -> Result<()> {
    JoinFile::Refusal.remove(dir)?;
    JoinFile::Order.write(dir, order).context("start the node, and run this as its user")?;
    if !holds_within(timeout, || Ok(JoinFile::Order.read(dir)?.is_none()))? {
        JoinFile::Order.remove(dir)?;
        bail!(
            "no node has taken the order, which is withdrawn: the node must run and see its cluster. Its log says what it waits for"
        );
    }
    match JoinFile::Refusal.read(dir)? {
        Some(reason) => bail!("the node does not join: {reason}"),
        None => Ok(()),
    }
}

fn holds_within(timeout: Duration, condition: impl Fn() -> Result<bool>) -> Result<bool> {
    let began = Instant::now();
    while !condition()? {
        if began.elapsed() >= timeout {
            return Ok(false);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(true)
}

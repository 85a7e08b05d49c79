//! `ledgermq admin link`: the move of a running RocketMQ cluster to LedgerMQ.

mod carry;
mod live;
mod progress;
mod report;

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use futures_util::future::join_all;
use ledgermq_admin::census::Partial;
use ledgermq_admin::links;
use ledgermq_admin::placement::{self, Goal, Order};
use ledgermq_client::{Admin, Client, ClientConfig};
use ledgermq_migrate::{BrokerReport, CopyOptions, Link, LinkError, Moved, Obstacle, Report};
use ledgermq_protocol::link::LinkState;
use serde_json::json;

pub(super) use self::live::MoveArgs;
use self::live::{PauseArgs, RelayArgs};
use super::moves;
use super::session::Session;
use crate::identity::{client_config, foreign_config};
use crate::terminal::{confirm, grouped, note, say, show_table};

/// Time for one request of a link. A source may read a cold disk, or list 10,000 topics.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(12);

/// Time for a request with its repetitions. RocketMQ needs up to 30 s for a change of master.
const DEADLINE: Duration = Duration::from_secs(40);

const UNFENCED: &str = "without `ledgermq admin link relay`, nothing fences RocketMQ. So `promote` needs --force, \
which gives up three guarantees:
  - A message that RocketMQ takes after the promotion does not move. Stop all producers first.
  - Both sides can take sends for one broker name. Never mix their name servers in one client.
  - Clients do not move by themselves. Point them at LedgerMQ's name servers afterwards.";

#[derive(Debug, Clone, Subcommand)]
pub(super) enum LinkCommand {
    /// Rehearse a move. Lists its obstacles, the settings to carry over, and the size of the logs.
    /// Changes nothing on either side. Exits with status 1 if an obstacle prevents the move
    Check(SourceArgs),
    /// Copy each broker name into the Raft group of the same name, with the same offsets. Such a
    /// mirror serves no clients. Repeat the command to copy what has come since
    Create {
        #[command(flatten)]
        from: SourceArgs,
        /// Go on copying until Ctrl-C
        #[arg(long)]
        follow: bool,
        #[command(flatten)]
        rate: RateArgs,
    },
    /// Show the stage and the progress of each link
    Status,
    /// Compare each copied message with its original. Exits with status 1 if one differs
    Verify(LinkArgs),
    /// Take RocketMQ's place in its routes, and pass its clients on, while the copy goes on. Runs
    /// until the clients have left after `promote`. Ctrl-C gives them back to RocketMQ
    Relay {
        #[command(flatten)]
        links: LinkArgs,
        #[command(flatten)]
        relay: RelayArgs,
    },
    /// Let the relay fence RocketMQ, copy the rest and turn the clients over to the mirrors. This
    /// cannot be undone
    Promote {
        #[command(flatten)]
        links: LinkArgs,
        #[command(flatten)]
        pause: PauseArgs,
        /// Promote without a relay, although nothing fences RocketMQ. Its producers must be stopped
        #[arg(long)]
        force: bool,
    },
    /// Put RocketMQ's settings back, delete the copied messages with their topics, and end the
    /// links
    Abort {
        #[command(flatten)]
        links: LinkArgs,
        /// Go on even if a broker of RocketMQ does not answer, and so keeps the relay's settings
        #[arg(long)]
        force: bool,
    },
    /// Leave RocketMQ's name servers after a move through the relay, once no client asks them
    Finish(LinkArgs),
    #[command(skip)]
    Migrate(MoveArgs),
}

impl LinkCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::Check(_) | Self::Status | Self::Verify(_))
    }
}

#[derive(Debug, Clone, Args)]
pub(super) struct SourceArgs {
    /// Addresses (host:port) of RocketMQ's name servers
    #[arg(long, required = true, value_name = "ADDRESS", value_delimiter = ',')]
    source: Vec<String>,
    /// Do not copy these topics, their waiting messages or their consumer offsets. The link
    /// remembers the choice until its abort
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    leave_topic: Vec<String>,
    #[command(flatten)]
    links: LinkArgs,
}

#[derive(Debug, Clone, Args)]
pub(super) struct RateArgs {
    /// Copy at most this many MiB per second from each broker name. 0 means no limit
    #[arg(long, value_name = "MIB", default_value_t = 50)]
    rate_mib: u32,
    /// The same limit as a size per second, such as 50MiB
    #[arg(long, value_name = "SIZE", value_parser = ledgermq_loader::units::bytes, conflicts_with = "rate_mib")]
    copy_rate: Option<u64>,
}

impl SourceArgs {
    /// Returns single addresses, also if they came in one list with semicolons.
    fn namesrvs(&self) -> Vec<String> {
        ClientConfig::new(&self.source).namesrvs
    }

    fn copy_options(&self, rate: &RateArgs, follows: bool) -> CopyOptions {
        let bytes_per_second = NonZeroU64::new(rate.copy_rate.unwrap_or(u64::from(rate.rate_mib) << 20));
        CopyOptions { source: self.namesrvs(), bytes_per_second, follows }
    }
}

#[derive(Debug, Clone, Args)]
pub(super) struct LinkArgs {
    /// File like that of --credentials, with a user of RocketMQ and its TLS settings
    #[arg(long, value_name = "FILE")]
    source_credentials: Option<PathBuf>,
    /// Only these broker names. Default: all
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    broker: Vec<String>,
}

impl LinkArgs {
    fn source_config(&self, source: &[String]) -> Result<ClientConfig> {
        foreign_config(source, self.source_credentials.as_deref())
    }

    /// Returns the chosen links whose state `fits`, each to the source that its log names. `lack`
    /// says what the others are not.
    async fn links(&self, session: &Session, fits: fn(&LinkState) -> bool, lack: &str) -> Result<Vec<Link>> {
        let (mut states, target) = (states(session).await?, patient_target(session)?);
        states.retain(|name, state| fits(state) && self.includes(name));
        if let Some(name) = self.broker.iter().find(|name| !states.contains_key(*name)) {
            bail!("{name} is not {lack}: see `ledgermq admin link status`");
        }
        ensure!(!states.is_empty(), "no Raft group is {lack}: see `ledgermq admin link status`");
        let link = |(name, state): (String, LinkState)| {
            let source = patient(self.source_config(&state.progress.source)?)?;
            Ok(Link::new(source, target.clone(), &name).omitting(state.progress.omitted))
        };
        states.into_iter().map(link).collect()
    }

    async fn mirrors(&self, session: &Session) -> Result<Vec<Link>> {
        self.links(session, |state| state.stage.copies(), "a mirror").await
    }

    fn includes(&self, name: &String) -> bool {
        self.broker.is_empty() || self.broker.contains(name)
    }
}

fn patient(config: ClientConfig) -> Result<Admin> {
    Ok(Client::new(config.with_attempt_timeout(ATTEMPT_TIMEOUT).with_deadline(DEADLINE))?.admin())
}

fn patient_target(session: &Session) -> Result<Admin> {
    patient(client_config(&session.cluster.namesrvs))
}

pub(super) async fn run(session: &Session, command: LinkCommand) -> Result<()> {
    match command {
        LinkCommand::Check(from) => {
            let report = check(session, &from).await?;
            if session.json {
                say(json!(report))
            } else {
                report::show(&report)
            }
            require_clear(&report)
        }
        LinkCommand::Create { from, follow, rate } => {
            let links = found_groups(session, &from, &shown_check(session, &from).await?).await?;
            copy(&links, &from.copy_options(&rate, follow)).await?;
            status(session).await
        }
        LinkCommand::Status => status(session).await,
        LinkCommand::Verify(links) => verify(session, &links.mirrors(session).await?, session.json).await,
        LinkCommand::Relay { links, relay } => live::relay(session, &links, &relay).await,
        LinkCommand::Promote { links, force: true, .. } => promote(session, &links.mirrors(session).await?).await,
        LinkCommand::Promote { links, pause, force: false } => live::promote(session, &links, &pause).await,
        LinkCommand::Abort { links, force } => abort(session, &links, force).await,
        LinkCommand::Finish(links) => live::finish(session, &links).await,
        LinkCommand::Migrate(steps) => live::migrate(session, &steps).await,
    }
}

async fn check(session: &Session, from: &SourceArgs) -> Result<Report> {
    let config = from.links.source_config(&from.source)?.with_attempt_timeout(ATTEMPT_TIMEOUT);
    let uses_tls = config.tls.is_some();
    let source = Client::new(config.with_deadline(ATTEMPT_TIMEOUT)).context("--source is not valid")?;
    let (namesrvs, target) = (from.namesrvs().len(), &session.cluster.admin);
    let mut report = ledgermq_migrate::check(&source, namesrvs, target, &from.links.broker, &from.leave_topic).await?;
    if uses_tls {
        // No request tells which connections of a broker are encrypted.
        let problem = "RocketMQ speaks TLS, and clients with TLS cannot move through the relay".to_owned();
        let remedy = "stop such clients before the cut-over".to_owned();
        report.obstacles.push(Obstacle { problem, remedy, ..Obstacle::default() });
    }
    let missing = missing_groups(session, &report).await?;
    if !missing.is_empty()
        && let Err(error) = placement::preview(&session.cluster, Order::AddGroups(missing.clone())).await
    {
        let problem = format!("the cluster cannot found the Raft groups {}: {error}", missing.join(", "));
        let remedy = "create them by hand (docs/by-hand.md), or use a cluster that can grow (docs/add-group.md)";
        let remedy = remedy.to_owned();
        report.obstacles.push(Obstacle { blocks: true, problem, remedy, ..Obstacle::default() });
    }
    Ok(report)
}

/// Returns the source's broker names that no Raft group has.
async fn missing_groups(session: &Session, report: &Report) -> Result<Vec<String>> {
    let present = session.cluster.brokers().await?;
    let names = report.brokers.iter().map(|broker| &broker.broker_name);
    Ok(names.filter(|name| !present.contains_key(*name)).cloned().collect())
}

fn require_clear(report: &Report) -> Result<()> {
    let blocking = report.obstacles.iter().filter(|obstacle| obstacle.blocks).count();
    ensure!(blocking == 0, "obstacles that prevent the move: {blocking}");
    Ok(())
}

/// Checks before a copy, and fails if an obstacle prevents it.
async fn shown_check(session: &Session, from: &SourceArgs) -> Result<Report> {
    let report = check(session, from).await?;
    if !session.json {
        report::show(&report);
    }
    for obstacle in report.obstacles.iter().filter(|_| session.json) {
        let kind = if obstacle.blocks_relay { "obstacle" } else { report::kind(obstacle) };
        note(format_args!("{kind}: {}: {}", obstacle.problem, obstacle.remedy));
    }
    require_clear(&report).map(|()| report)
}

/// Founds the missing Raft groups, and returns the links of all broker names in the report.
async fn found_groups(session: &Session, from: &SourceArgs, report: &Report) -> Result<Vec<Link>> {
    let missing = missing_groups(session, report).await?;
    if !missing.is_empty() {
        note(format_args!("founding the Raft groups {}", missing.join(", ")));
        placement::order(&session.cluster, Order::AddGroups(missing.clone())).await?;
        moves::wait(session, &Goal::GroupsActive(missing)).await?;
    }
    let (source, target) = (patient(from.links.source_config(&from.source)?)?, patient_target(session)?);
    let link =
        |it: &BrokerReport| Link::new(source.clone(), target.clone(), &it.broker_name).omitting(it.omitted.clone());
    Ok(report.brokers.iter().map(link).collect())
}

async fn copy(links: &[Link], options: &CopyOptions) -> Result<()> {
    for_each(links, async |link| link.copy(options, &progress::printer(link.broker_name())).await).await.map(drop)
}

async fn status(session: &Session) -> Result<()> {
    let states = states(session).await?;
    if session.json {
        say(json!(states))
    } else {
        progress::show(&states)
    }
    Ok(())
}

async fn verify(session: &Session, links: &[Link], prints_json: bool) -> Result<()> {
    let found = for_each(links, async |link| link.verify().await).await?;
    let found = BTreeMap::from_iter(links.iter().map(Link::broker_name).zip(found));
    if prints_json {
        say(json!(found));
    } else if !session.json {
        let rows = found
            .iter()
            .map(|(name, it)| row(name, [it.equal, it.raised_times, it.not_copied_yet, it.differences.len() as u64]));
        show_table(
            &["BROKER", "EQUAL", "WITH LATER TIME", "NOT COPIED YET", "DIFFERING QUEUES"],
            &Vec::from_iter(rows),
        );
        for (name, comparison) in &found {
            comparison.differences.iter().for_each(|difference| say(format_args!("{name}: {difference}")));
        }
    }
    let is_equal = found.values().all(|comparison| comparison.differences.is_empty());
    ensure!(is_equal, "the copy differs: run `ledgermq admin link abort`, and create the link again");
    Ok(())
}

async fn promote(session: &Session, links: &[Link]) -> Result<()> {
    confirm_promotion(session, links)?;
    // No mirror is promoted unless all of them can be.
    let unchanged = "no broker name was promoted";
    let mut promotions = for_each(links, async |link| link.prepare_promotion().await).await.context(unchanged)?;
    gathered(links, join_all(promotions.iter().map(|promotion| promotion.check_quiet())).await).context(unchanged)?;
    gathered(links, join_all(promotions.iter_mut().map(|promotion| promotion.finish())).await)?;
    show_moved(session, links.iter().map(Link::broker_name).zip(promotions.iter().map(|it| it.moved)).collect());
    if session.json {
        return Ok(());
    }
    let namesrvs = session.cluster.namesrvs.join(";");
    say(format_args!("\nOnce every broker name is promoted, point the clients at {namesrvs}, and stop RocketMQ."));
    // The promotion has succeeded, even if this question fails.
    for (name, _) in states(session).await.iter().flatten().filter(|(_, state)| !state.stage.serves_clients()) {
        say(format_args!("{name} is not promoted yet."));
    }
    Ok(())
}

fn confirm_promotion(session: &Session, links: &[Link]) -> Result<()> {
    confirm(format_args!("let LedgerMQ take the place of {}, which cannot be undone", names(links)), session.yes)
}

fn show_moved(session: &Session, moved: BTreeMap<&str, Moved>) {
    if session.json {
        return say(json!(moved));
    }
    let rows = moved.into_iter().map(|(name, Moved { delayed, transactions, pops, without_topic })| {
        row(name, [delayed, transactions, pops, without_topic])
    });
    show_table(&["PROMOTED", "DELAYED", "TRANSACTIONS", "OPEN POPS", "LEFT WITH THEIR TOPIC"], &Vec::from_iter(rows));
}

async fn abort(session: &Session, chosen: &LinkArgs, is_forced: bool) -> Result<()> {
    let links = chosen.links(session, |state| !state.stage.serves_clients(), "a mirror").await?;
    confirm(format_args!("delete the copied messages of {} with their topics", names(&links)), session.yes)?;
    let left = for_each(&links, async |link| link.abort(is_forced).await).await?;
    left.into_iter().flatten().for_each(|text| note(format_args!("warning: {text}")));
    status(session).await
}

fn names(links: &[Link]) -> String {
    Vec::from_iter(links.iter().map(Link::broker_name)).join(", ")
}

fn row(name: &str, numbers: [u64; 4]) -> Vec<String> {
    [name.to_owned()].into_iter().chain(numbers.map(grouped)).collect()
}

/// Returns the state of each Raft group that has had a link.
async fn states(session: &Session) -> Result<BTreeMap<String, LinkState>> {
    let Partial { known, silent } = links::list(&session.cluster).await?;
    match silent.into_iter().next() {
        Some((name, error)) => Err(error).context(name),
        None => Ok(known),
    }
}

/// Works on all links at once. A failure stops only its own broker name, and is printed at once.
async fn for_each<'a, T>(links: &'a [Link], work: impl AsyncFn(&'a Link) -> Result<T, LinkError>) -> Result<Vec<T>> {
    let one = async |link: &'a Link| {
        let done = work(link).await.map_err(anyhow::Error::from);
        if let (Err(error), [_, _, ..]) = (&done, links) {
            note(format_args!("{} has stopped: {error:#}", link.broker_name()));
        }
        done
    };
    gathered(links, join_all(links.iter().map(one)).await)
}

/// Returns all results, or the first error with its broker name.
fn gathered<T, E: Into<anyhow::Error>>(links: &[Link], results: Vec<Result<T, E>>) -> Result<Vec<T>> {
    let named =
        |(link, result): (&Link, Result<T, E>)| result.map_err(|it| it.into().context(link.broker_name().to_owned()));
    links.iter().zip(results).map(named).collect()
}

//! `ledgermq admin apply` and `admin export`: one file that describes the cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use clap::Args;
use ledgermq_admin::Cluster;
pub use ledgermq_admin::apply::Description;
use ledgermq_admin::apply::{self, ApplyError, Difference, Effects, Options, Plan, Progress};
use ledgermq_admin::losses::several;
use serde_json::json;

use super::health::parse_time;
use super::losses;
use super::session::Session;
use crate::identity::{self, client_config};
use crate::interrupt::Interrupt;
use crate::terminal::{confirm, note, say};

/// Maximum number of things that the note about unlisted ones names.
const NAMED_MAX: usize = 10;

/// Time for printing what is done, after a signal.
const INTERRUPT_GRACE: Duration = Duration::from_secs(5);

/// Time that a starting cluster gets to take a file. Its users come after its leaders.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const START_PAUSE: Duration = Duration::from_millis(250);

/// Arguments of `admin apply`.
#[derive(Debug, Clone, Args)]
pub(super) struct ApplyArgs {
    /// TOML file of at most 16 MiB, as `admin export` writes it
    file: PathBuf,
    /// Show what would change, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Delete the topics, consumer groups, users and rights that the file's sections lack. Also
    /// let a shorter retention delete messages
    #[arg(long)]
    prune: bool,
    /// With --prune: delete even what has unread or delayed messages, retries or a history
    #[arg(long, requires = "prune")]
    discard_unread: bool,
    /// Before the queues of an ordered topic change, wait until its consumer groups have caught up,
    /// for at most this time, such as 90s or 5m
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    wait: Option<Duration>,
}

/// Runs `admin export`.
pub(super) async fn export(session: &Session) -> Result<()> {
    let text = apply::export(&session.cluster).await?;
    if session.json {
        say(json!(text.parse::<toml::Table>().context("the export is not valid TOML")?));
    } else {
        say(text.trim_end());
    }
    Ok(())
}

/// Runs `admin apply`.
pub(super) async fn run(session: &Session, args: &ApplyArgs) -> Result<()> {
    let (cluster, file) = (&session.cluster, Description::read(&args.file)?);
    let options = Options { prunes: args.prune, discards_unread: args.discard_unread, caller: identity::user() };
    let plan = Plan::new(cluster, &file, options).await?;
    let mut effects = Effects::of(cluster, &plan).await?;
    let count = plan.differences().len();
    if count > 0 && (args.dry_run || !session.yes) {
        // With `--json`, standard output has only the JSON.
        let show: fn(String) = if session.json { note } else { say };
        show("the file makes these changes:".to_owned());
        plan.differences().for_each(|difference| show(format!("  {difference}")));
    }
    warn_of(&plan, &effects);
    effects.check(options)?;
    if count == 0 || args.dry_run {
        conclude(session, &plan, &[], args.dry_run);
        return Ok(());
    }
    confirm(format_args!("make {}", several(count as u64, "change")), session.yes)?;
    if let Some(wait) = args.wait {
        for moves in &mut effects.key_moves {
            note(format_args!("waiting for the consumer groups of {}", moves.topic));
            moves.await_readers(cluster, wait).await?;
        }
    }
    let (mut interrupt, mut log) = (Interrupt::watch(INTERRUPT_GRACE, 1)?, Log::new(session.json));
    let result = tokio::select! {
        result = plan.execute(cluster, &effects, |progress| log.add(progress)) => result.map_err(anyhow::Error::new),
        () = interrupt.wait() => Err(anyhow!("a signal has ended the command, and its last request may take effect")),
    };
    conclude(session, &plan, &log.done, false);
    result
        .with_context(|| format!("{} of {count} changes are done, and the same command does the rest", log.done.len()))
}

/// Applies a file to a cluster that has just started. It neither asks nor deletes.
pub async fn at_start(namesrvs: &str, file: &Description) -> Result<()> {
    let (cluster, began) = (&Cluster::new(&client_config([namesrvs]))?, Instant::now());
    let options = Options { caller: identity::user(), ..Options::default() };
    let attempt = async || {
        let plan = Plan::new(cluster, file, options).await?;
        let (effects, mut log) = (Effects::of(cluster, &plan).await?, Log::new(false));
        warn_of(&plan, &effects);
        effects.check(options)?;
        plan.execute(cluster, &effects, |progress| log.add(progress)).await
    };
    loop {
        match attempt().await {
            Err(ApplyError::Reading(_) | ApplyError::Changing { .. }) if began.elapsed() < START_TIMEOUT => {
                tokio::time::sleep(START_PAUSE).await;
            }
            result => return Ok(result?),
        }
    }
}

/// Prints each change once it is done, so that even a killed command has said what it did.
struct Log {
    is_json: bool,
    done: Vec<Difference>,
    /// The Raft groups that were reported as down.
    down: BTreeSet<String>,
}

impl Log {
    fn new(is_json: bool) -> Log {
        Log { is_json, done: Vec::new(), down: BTreeSet::new() }
    }

    fn add(&mut self, progress: Progress<'_>) {
        match progress {
            Progress::Done(difference) => {
                if !self.is_json {
                    say(difference);
                }
                self.done.push(difference.clone());
            }
            Progress::Down(group) => {
                if self.down.insert(group.to_owned()) {
                    note(format_args!("warning: {group} is down, and takes the changes when it returns"));
                }
            }
            Progress::WithoutOffsets { topic, broker } => note(format_args!(
                "warning: the consumer groups of {topic} have no offsets in the added queues of {broker}, so a \
                 consumer that starts late may skip messages there"
            )),
        }
    }
}

fn warn_of(plan: &Plan, effects: &Effects) {
    effects.key_moves.iter().for_each(|moves| note(format_args!("warning: {moves}")));
    effects.expiries.iter().for_each(|expiry| note(format_args!("warning: {expiry}")));
    losses::warn(&effects.expired);
    losses::warn_of_preview(&effects.pruned);
    for user in &plan.uncompared_passwords {
        note(format_args!("warning: the password of {user} stays, because only a Super user can compare it"));
    }
    if !plan.kept.is_empty() {
        let (named, rest) = plan.kept.split_at(plan.kept.len().min(NAMED_MAX));
        let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
        note(format_args!("note: the file lacks {}{more}, which only --prune deletes", named.join(", ")));
    }
}

fn conclude(session: &Session, plan: &Plan, done: &[Difference], dry_run: bool) {
    let changes = Vec::from_iter(plan.differences());
    if session.json {
        say(json!({"dry_run": dry_run, "changes": changes, "done": done, "kept": plan.kept}));
    } else if changes.is_empty() {
        say("nothing to change");
    } else if dry_run {
        say("dry run, nothing was changed");
    }
}

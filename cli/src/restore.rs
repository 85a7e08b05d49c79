//! `ledgermq restore`: fills the empty data folders of all seeds from the backup.
//!
//! ```text
//! each seed alone:  check the folder and the original, and plan
//! all seeds:        compare the options -- take the first seed's plan -- download -- apply -- compare
//! each seed alone:  move the replicas into place
//! ```
//! A rehearsal only reads the store. docs/internals/backup.md explains why the steps are safe.

mod one_group;
mod original;
mod plan;
mod replica;
mod seats;
mod together;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::{ArgGroup, Args};
use ledgermq_admin::backup::{BackupQuery, DatedReport};
use ledgermq_admin::moment;
use ledgermq_archive::backup::check;
use ledgermq_archive::backup::owners::{self, Scope};
use ledgermq_archive::restore::{Source, Wanted, find_sources};
use ledgermq_archive::store::{Store, StoreError};
use ledgermq_bootstrap::config::{BrokerConfig, NodeSettings, SeededConfig};
use ledgermq_commands::admin::backup;
use ledgermq_commands::terminal::{note, say};
use ledgermq_commands::times;
use ledgermq_dledger::GroupId;
use ledgermq_loader::load_settings;
use ledgermq_node::restore::RestoreFolder;

use self::plan::{Plan, with_advice};

/// Arguments of `ledgermq restore`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("purpose").required(true).multiple(true))]
pub(crate) struct RestoreArgs {
    /// Config file of this node, with the new `seeds`, and with the object store, the name and the
    /// secret of the old cluster [env: LEDGERMQ_CONFIG]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Replace the old cluster, which must be stopped or lost. The restored cluster continues the
    /// backup
    #[arg(long, group = "purpose", conflicts_with = "rehearsal")]
    take_over: bool,
    /// Make a copy beside the old cluster. The copy never writes to the object store, and stops no
    /// node
    #[arg(long, group = "purpose")]
    rehearsal: bool,
    /// Show whether a restore would work, and change nothing. Needs no other node
    #[arg(long, group = "purpose")]
    dry_run: bool,
    /// Leave out all that happened after this time: a time ago such as 2h, or a time in UTC such as
    /// 2026-12-18T16:00:00
    #[arg(long, value_name = "TIME")]
    time: Option<String>,
    /// Leave out these Raft groups, such as a group that was added after --time. A Raft group's id
    /// leaves out only the backup under that id
    #[arg(long, value_name = "BROKER_NAME", value_delimiter = ',')]
    without: Vec<String>,
    /// Bring back only this lost Raft group, on this stopped node, while the other groups serve
    #[arg(long, value_name = "BROKER_NAME", conflicts_with = "rehearsal")]
    group: Option<String>,
    /// Keep the consumers' offsets as each Raft group has them at its own end. Fewer messages come
    /// again, but a message can count as consumed although its consumer's results are lost
    #[arg(long)]
    keep_offsets: bool,
    /// With --dry-run: also read every object of the backup, and verify its checksum
    #[arg(long, requires = "dry_run")]
    verify: bool,
    /// With --dry-run: print JSON
    #[arg(long, requires = "dry_run")]
    json: bool,
    /// Turn on a planted bug, to check that the tests find it
    #[cfg(feature = "planted-bugs")]
    #[arg(long, value_name = "BUG", value_parser = ledgermq_drill::dev::planted::parse_bug)]
    plant: Option<&'static str>,
}

/// Runs the subcommand.
pub(crate) fn run(args: &RestoreArgs) -> Result<()> {
    crate::open_files::raise_files_max();
    #[cfg(feature = "planted-bugs")]
    if let Some(bug) = args.plant {
        ledgermq_dledger::plant::choose(bug);
    }
    // The command opens no port for clients, so unprotected addresses in the config do no harm.
    let settings = load_settings(args.config.as_deref(), true)?;
    let store = settings.shared().store.as_ref();
    let store =
        Store::open(store.context("the config names no object store: copy the [store] table of the old cluster")?)?;
    let time = args.time.as_deref().map(|time| times::read("--time", time)).transpose()?;
    let (time_ms, now_ms) = (time.as_ref().map(|time| time.ms), moment::now_ms());
    ensure!(time_ms <= Some(now_ms), "--time is in the future: it is {} now, in UTC", moment::written(now_ms));
    if let Some(time) = time.filter(|_| !args.dry_run) {
        times::confirm_if_doubtful(&time)?;
    }
    let wanted =
        Wanted { time_ms: time_ms.map(i64::unsigned_abs), without: args.without.clone(), group: args.group.clone() };
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")?;
    let result = runtime.block_on(async {
        // A wrong address or key must fail at once, so only the later requests are repeated.
        match store.owner().await {
            Err(error) if error.is_damaged_claim() => note(format_args!("warning: {error}")),
            owner => drop(owner?),
        }
        match &settings {
            _ if args.dry_run => Box::pin(dry_run(args, settings.shared(), &store.patient(), &wanted)).await,
            NodeSettings::Seeded(seeded) => Box::pin(restore(args, seeded, &store, &wanted)).await,
            NodeSettings::Listed(_) => bail!("a restore needs a config with `seeds`, which names the new nodes"),
        }
    });
    // Do not wait for pending tasks: the lookup of a lost machine's name may hang.
    runtime.shutdown_background();
    result
}

async fn dry_run(args: &RestoreArgs, config: &BrokerConfig, store: &Store, wanted: &Wanted) -> Result<()> {
    let (sources, mut reports) = (find_sources(store, wanted).await.map_err(with_advice)?, BTreeMap::new());
    for source in &sources {
        let (group, query) = (GroupId(source.id), BackupQuery { verify: args.verify, ..BackupQuery::default() });
        let mut checked = check(store, group, query, None).await;
        while let Some(next) = checked.report.next.take() {
            checked = check(store, group, next, None).await;
        }
        let mut report = checked.report;
        if wanted.time_ms.is_some() {
            // A gap after the wanted time does not matter.
            report.problems.retain(|_| args.verify);
            report.problems.extend(plan::problem_at(store, source, wanted.time_ms).await);
        }
        report.problems.extend(unreadable_users(config, source)?.map(str::to_owned));
        let verified_ms = checked.ends_verification.then(|| moment::now_ms().unsigned_abs()).or(checked.verified_ms);
        reports.insert(source.card.name.clone(), DatedReport::new(report, verified_ms));
    }
    backup::show(&reports, args.json)
}

async fn restore(args: &RestoreArgs, seeded: &SeededConfig, plain: &Store, wanted: &Wanted) -> Result<()> {
    // Only reads are repeated for minutes. A full store must not prevent a restore.
    let store = &plain.clone().patient();
    let (config, is_whole) = (&seeded.shared, wanted.group.is_none());
    let lock = if is_whole { RestoreFolder::lock_empty } else { RestoreFolder::lock };
    let folder = lock(&config.data_dir)?;
    let sources = find_sources(store, wanted).await.map_err(with_advice)?;
    let (cluster, cluster_id) = (&sources[0].card.cluster, sources[0].card.cluster_id);
    ensure!(*cluster == config.cluster, "the backup is of the cluster {cluster:?}: set the config key cluster to that");
    // A lost secret must not cost the messages too, so this is no refusal.
    if let Some(problem) = unreadable_users(config, &sources[0])? {
        note(format_args!("warning: {problem}"));
    }
    let member = if is_whole { None } else { Some(one_group::check_node(seeded, &sources[0])?) };
    if let Some(level) =
        member.as_ref().and_then(|identity| folder.lowest_level(identity)).filter(|_| !args.keep_offsets)
    {
        crate::rewind::require_trail(level)?;
    }
    if args.take_over && wanted.time_ms.is_none() {
        original::require_one_writer(&sources)?;
    }
    if args.rehearsal {
        original::keep_apart(config).await?;
    } else {
        original::require_end(config, store, &sources, wanted.group.as_deref()).await?;
    }
    let old_ids = Vec::from_iter(sources.iter().flat_map(|source| source.all_ids.clone()));
    let plan = Plan::make(store, sources, wanted, args).await?;
    // Old machines must not delete what the download needs.
    if args.take_over {
        warn_unless_taken_over(owners::give_up(plain, old_ids).await);
    }
    let plan = match member {
        Some(identity) => one_group::restore(seeded, store, &folder, identity, plan).await?,
        None => together::restore(seeded, store, &folder, &terms(args, seeded, cluster_id), plan).await?,
    };
    if args.take_over {
        let scope = if is_whole { Scope::Whole } else { Scope::Part };
        warn_unless_taken_over(owners::take_over(plain, &plan.owners(), plan.reign, scope).await);
    }
    if plain.owner().await.is_err_and(|error| error.is_damaged_claim()) {
        folder.trust_store(plain)?;
    }
    say(format_args!("the restore is complete: start the node{}", if is_whole { " and the name servers" } else { "" }));
    let when = if is_whole { "" } else { ", if messages will go" };
    say(format_args!("retention is paused for at least an hour: `ledgermq admin health` shows how long{when}"));
    if args.rehearsal {
        say("this cluster is a rehearsal: it makes no backup, and must keep name servers of its own");
    }
    Ok(())
}

/// Returns what must be equal on all seeds.
fn terms(args: &RestoreArgs, seeded: &SeededConfig, cluster_id: uuid::Uuid) -> together::Terms {
    BTreeMap::from([
        ("--rehearsal", args.rehearsal.to_string()),
        ("--time", args.time.clone().unwrap_or_default()),
        ("--without", args.without.join(",")),
        ("--keep-offsets", args.keep_offsets.to_string()),
        ("the cluster in the store", cluster_id.to_string()),
        ("the config key seeds", seeded.seeds.join(",")),
    ])
}

fn warn_unless_taken_over(result: Result<(), StoreError>) {
    if let Err(error) = result {
        note(format_args!(
            "warning: keep the old machines off, because they could still delete history: {error}. Once the store \
             takes uploads, run `ledgermq admin backup take-over`"
        ));
    }
}

/// Says so if the config lacks a key of the passwords in a backup.
fn unreadable_users(config: &BrokerConfig, source: &Source) -> Result<Option<&'static str>> {
    let own = config.load_keys()?.1.ids();
    let problem = "the users cannot sign in with this config: give it the old cluster's secret and password keys";
    Ok(source.card.password_keys.iter().any(|id| !own.contains(id)).then_some(problem))
}

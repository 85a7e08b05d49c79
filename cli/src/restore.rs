//! `ledgermq restore`: fills the empty data folders of all seeds from the backup.
//!
//! ```text
//! each seed alone:  check the folder and the original, and plan
//! all seeds:        compare the options -- take the first seed's plan -- download -- compare the logs
//! each seed alone:  move the replicas into place
//! ```
//! A rehearsal only reads the store. docs/internals/backup.md explains why the steps are safe.

mod original;
mod plan;
mod seats;
mod together;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::{ArgGroup, Args};
use ledgermq_admin::backup::BackupQuery;
use ledgermq_admin::moment;
use ledgermq_archive::backup::check;
use ledgermq_archive::history::mark_replaced;
use ledgermq_archive::restore::{Source, find_sources};
use ledgermq_archive::store::Store;
use ledgermq_bootstrap::config::{BrokerConfig, NodeSettings, SeededConfig};
use ledgermq_commands::admin::backup;
use ledgermq_commands::terminal::{note, say};
use ledgermq_commands::times;
use ledgermq_dledger::GroupId;
use ledgermq_loader::load_settings;
use ledgermq_node::restore::EmptyFolder;

use self::plan::Plan;

/// Arguments of `ledgermq restore`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("purpose").required(true).multiple(true))]
pub(crate) struct RestoreArgs {
    /// Config file of this node, with the new `seeds`, and with the store, the name and the secret
    /// of the old cluster [env: LEDGERMQ_CONFIG]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Replace the old cluster, which must be stopped or lost. The restored cluster continues the
    /// backup
    #[arg(long, group = "purpose", conflicts_with = "rehearsal")]
    take_over: bool,
    /// Make a copy beside the old cluster. The copy never writes to the store, and stops no node
    #[arg(long, group = "purpose")]
    rehearsal: bool,
    /// Show whether a restore would work, and change nothing. Needs no other node
    #[arg(long, group = "purpose")]
    dry_run: bool,
    /// Leave out all that happened after this time: a time ago such as 2h, or a time in UTC such as
    /// 2026-12-18T16:00:00
    #[arg(long, value_name = "TIME")]
    time: Option<String>,
    /// Leave out these Raft groups, such as a group that was added after --time. A group's id
    /// leaves out only the backup under that id
    #[arg(long, value_name = "BROKER_NAME", value_delimiter = ',')]
    without: Vec<String>,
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
    let store = Store::open(store.context("the config names no store: copy the [store] table of the old cluster")?)?;
    let time = args.time.as_deref().map(|time| times::read("--time", time)).transpose()?;
    let (time_ms, now_ms) = (time.as_ref().map(|time| time.ms), moment::now_ms());
    ensure!(time_ms <= Some(now_ms), "--time is in the future: it is {} now, in UTC", moment::written(now_ms));
    if let Some(time) = time.filter(|_| !args.dry_run) {
        times::confirm_if_doubtful(&time)?;
    }
    let time_ms = time_ms.map(i64::unsigned_abs);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")?;
    let result = runtime.block_on(async {
        store.owner().await?;
        match &settings {
            _ if args.dry_run => Box::pin(dry_run(args, settings.shared(), &store, time_ms)).await,
            NodeSettings::Seeded(seeded) => Box::pin(restore(args, seeded, &store, time_ms)).await,
            NodeSettings::Listed(_) => bail!("a restore needs a config with `seeds`, which names the new nodes"),
        }
    });
    // Do not wait for pending tasks: the lookup of a lost machine's name may hang.
    runtime.shutdown_background();
    result
}

async fn dry_run(args: &RestoreArgs, config: &BrokerConfig, store: &Store, time_ms: Option<u64>) -> Result<()> {
    let (sources, mut reports) = (find_sources(store, time_ms, &args.without).await?, BTreeMap::new());
    for source in &sources {
        let group = GroupId(source.id);
        let mut report = check(store, group, BackupQuery { verify: args.verify, ..BackupQuery::default() }).await;
        while let Some(next) = report.next.take() {
            report = check(store, group, next).await;
        }
        if time_ms.is_some() {
            // A gap after the wanted time does not matter.
            report.problems.retain(|_| args.verify);
            report.problems.extend(plan::cut(store, source, time_ms).await.err().map(|error| error.to_string()));
        }
        report.problems.extend(unreadable_users(config, source)?.map(str::to_owned));
        reports.insert(source.card.name.clone(), report);
    }
    backup::show(&reports, args.json)
}

async fn restore(args: &RestoreArgs, seeded: &SeededConfig, store: &Store, time_ms: Option<u64>) -> Result<()> {
    let folder = EmptyFolder::lock(&seeded.shared.data_dir)?;
    let sources = find_sources(store, time_ms, &args.without).await?;
    let (cluster, cluster_id) = (&sources[0].card.cluster, sources[0].card.cluster_id);
    ensure!(
        *cluster == seeded.shared.cluster,
        "the backup is of the cluster {cluster:?}: set the config key cluster to that"
    );
    // A lost secret must not cost the messages too, so this is no refusal.
    if let Some(problem) = unreadable_users(&seeded.shared, &sources[0])? {
        note(format_args!("warning: {problem}"));
    }
    if args.rehearsal {
        original::keep_apart(&seeded.shared).await?;
    } else {
        original::require_end(&seeded.shared, store, &sources).await?;
    }
    // A group whose backup is left out by its id can share packs with the restored one.
    let rejected_ids = args.without.iter().filter_map(|word| word.parse().ok());
    let replaced_ids = sources.iter().flat_map(|source| &source.all_ids).copied();
    let old_ids = Vec::from_iter(replaced_ids.chain(rejected_ids).map(GroupId));
    let plan = Plan::make(store, sources, time_ms, args.rehearsal).await?;
    // A full store must not prevent a restore. The new leaders mark their earlier ids again.
    if args.take_over
        && let Err(error) = mark_replaced(store, &old_ids).await
    {
        note(format_args!("warning: keep the old machines off, because they could still delete history: {error}"));
    }
    let terms = BTreeMap::from([
        ("--rehearsal", args.rehearsal.to_string()),
        ("--time", args.time.clone().unwrap_or_default()),
        ("--without", args.without.join(",")),
        ("the cluster in the store", cluster_id.to_string()),
        ("the config key seeds", seeded.seeds.join(",")),
    ]);
    together::restore(seeded, store, &folder, &terms, plan).await?;
    say("the restore is complete: start the node and the name servers");
    say("retention is paused for at least an hour: `ledgermq admin health` shows the time that is left");
    if args.rehearsal {
        say("this cluster is a rehearsal: it makes no backup, and must keep name servers of its own");
    }
    Ok(())
}

/// Says so if the config lacks a key of the passwords in a backup.
fn unreadable_users(config: &BrokerConfig, source: &Source) -> Result<Option<&'static str>> {
    let own = config.load_keys()?.1.ids();
    let problem = "the users cannot sign in with this config: give it the old cluster's secret and password keys";
    Ok(source.card.password_keys.iter().any(|id| !own.contains(id)).then_some(problem))
}

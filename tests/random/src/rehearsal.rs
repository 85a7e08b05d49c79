//! Restores the backup on the spare machine, as docs/backup.md describes a rehearsal.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::PATIENCE;
use ledgermq_tests::history::monotonic_ns;
use ledgermq_tests::program;
use ledgermq_tests::site::{Service, Site};

use crate::finding::Rule;
use crate::operator::{self, Reply, list, text};
use crate::reading::{self, Stored};
use crate::scene::{SPARE_MACHINE, Scene, ask, must_ask, persist};

/// Maximum time for reading a copy. A store that is away makes its history unreadable.
const READ_PATIENCE: Duration = Duration::from_secs(20);

/// What a rehearsal has restored.
#[derive(Debug)]
pub(crate) struct Copy {
    /// The start of the rehearsal, CLOCK_MONOTONIC in ns.
    pub(crate) began: u64,
    /// For each Raft group, the time up to which the backup has claimed to be complete, in ms since
    /// 1970.
    pub(crate) claims: BTreeMap<String, u64>,
    pub(crate) stored: Vec<Stored>,
}

/// Restores and reads a copy. The copy then gets the `admin` commands, and runs for `time`.
pub(crate) fn rehearse(scene: &Scene, commands: &[String], time: Duration) -> Result<Copy> {
    let began = monotonic_ns();
    let site = scene.site.beside(&[SPARE_MACHINE])?;
    site.configure(SPARE_MACHINE, &scene.config_lines(SPARE_MACHINE))?;
    let claims = claims(&restore(scene, &site, &["--dry-run", "--json"])?)?;
    let restored = restore(scene, &site, &["--rehearsal"])?;
    ensure!(restored.is_success(), "{}", restored.words());
    let stored = start_and_read(scene, &site);
    if stored.is_ok() {
        for command in commands {
            scene.journal.note("the next command goes to the rehearsal");
            operator::run_noted(&scene.journal, site.command(&["admin", "--yes"])?.args(command.split(' ')))?;
        }
        std::thread::sleep(time);
        check_wrote_nothing(scene, &site)?;
    }
    site.kill_all();
    let log = scene.folder.join(format!("rehearsal-{}.log", scene.journal.wall_ms(began)));
    std::fs::copy(site.log_path(SPARE_MACHINE, Service::Node), log)?;
    site.check_logs().inspect_err(|panic| scene.find(Rule::Crash, format!("{panic:#}")))?;
    Ok(Copy { began, claims, stored: stored? })
}

/// A copy never writes into the store. Its Raft groups have ids of their own, so none of those may
/// have a folder there.
fn check_wrote_nothing(scene: &Scene, site: &Site) -> Result<()> {
    for replica in list(&ask(site, "raft status")?.json()) {
        if scene.store().join("groups").join(text(&replica["group"])).is_dir() {
            scene.find(Rule::Restore, format!("a rehearsal's {} has written into the store", replica["brokerName"]));
        }
    }
    Ok(())
}

fn restore(scene: &Scene, site: &Site, options: &[&str]) -> Result<Reply> {
    let mut command = site.command(&["restore", "-c", &site.config(SPARE_MACHINE)])?;
    command.args(options).args(scene.servers.plant_options());
    operator::run_noted(&scene.journal, &mut site.network().on(SPARE_MACHINE, &command))
}

/// Reads the claims from a dry run, or from `backup status`. A backup with a problem can still
/// claim an earlier time.
pub(crate) fn claims(reply: &Reply) -> Result<BTreeMap<String, u64>> {
    let json = reply.json();
    let groups = json["groups"].as_object().with_context(|| reply.words())?;
    Ok(groups.iter().map(|(name, report)| (name.clone(), report["untilMs"].as_u64().unwrap_or(0))).collect())
}

fn start_and_read(scene: &Scene, site: &Site) -> Result<Vec<Stored>> {
    site.start_node_of(SPARE_MACHINE, &program::ledgermq()?, &scene.servers.plant_options())?;
    site.start_namesrv(SPARE_MACHINE)?;
    persist(PATIENCE, || must_ask(site, "health --all-members"))?;
    persist(READ_PATIENCE, || reading::of(site, |topic| scene.shape.retention_s(topic).is_none()))
}

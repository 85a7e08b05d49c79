//! What an operator does around a restore.

use std::process::{Command, Output};
use std::time::UNIX_EPOCH;

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::site::Site;
use ledgermq_tests::store::TestStore;
use serde_json::Value;

/// The seeds of a test's second cluster.
pub(super) const SECOND: &[u8] = &[4, 5, 6];

/// The seeds of a test's third cluster.
pub(super) const THIRD: &[u8] = &[7, 8, 9];

/// Returns the config lines that name the store. `more` has further keys of the `[store]` table.
/// The segments are so small that a few messages seal one.
pub(super) fn store_lines(store: &TestStore, more: &str) -> String {
    format!("segment_bytes = '1MiB'\n[store]\n{}{more}", store.table())
}

pub(super) fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

pub(super) fn json(site: &Site, words: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&site.run(&[words, &["--json"]].concat())?)?)
}

/// Waits until the backup has all that happened before the call. Returns a time after the call,
/// which all groups can be restored to.
pub(super) fn await_backup(site: &Site) -> Result<u64> {
    let called_ms = now_ms();
    await_that("the backup catches up", PATIENCE, || {
        let waited_ms = now_ms() - called_ms;
        let is_newer = |leader: &Value| leader["backup"]["ageMs"].as_u64().is_some_and(|age_ms| age_ms < waited_ms);
        let groups = json(site, &["admin", "backup", "status"]).map(|status| status["groups"].clone());
        let (Ok(Value::Object(groups)), Ok(leaders)) = (groups, site.leaders()) else { return Ok(false) };
        Ok(groups.keys().all(|group| leaders.get(group).is_some_and(is_newer)))
    })?;
    Ok(now_ms())
}

/// Kills the name servers and the nodes, and deletes the nodes' data.
pub(super) fn destroy(site: &Site) -> Result<()> {
    site.seeds().iter().try_for_each(|seed| site.lose_machine(*seed))?;
    site.kill_namesrvs()
}

/// Returns a site with configs for these empty machines, in the network of the `old` site.
pub(super) fn empty_site(old: &Site, seeds: &[u8], lines: &str) -> Result<Site> {
    let site = old.beside(seeds)?;
    seeds.iter().try_for_each(|seed| site.configure(*seed, &format!("name = 'new-{seed}'\n{lines}")))?;
    Ok(site)
}

/// Returns the command that restores a machine. The command has no user, because the config must
/// be enough.
pub(super) fn restore_command(site: &Site, machine: u8, options: &[&str]) -> Result<Command> {
    let mut command = program::tied(&program::ledgermq()?)?;
    command.args(["restore", "-c", &site.config(machine)]).args(options);
    Ok(site.network().on(machine, &command))
}

/// Runs the commands at the same time.
pub(super) fn together(commands: impl Iterator<Item = Result<Command>>) -> Result<Vec<Output>> {
    let threads = Vec::from_iter(commands.map(|command| std::thread::spawn(|| program::output(&mut command?))));
    threads.into_iter().map(|thread| thread.join().expect("running a command does not panic")).collect()
}

/// Restores all seeds, and starts them.
pub(super) fn restore(site: &Site, options: &[&str]) -> Result<()> {
    restore_folders(site, options)?;
    start_restored(site)
}

pub(super) fn restore_folders(site: &Site, options: &[&str]) -> Result<()> {
    for output in together(site.seeds().iter().map(|machine| restore_command(site, *machine, options)))? {
        let words = program::words(&output);
        println!("{words}");
        ensure!(output.status.success() && words.contains("retention is paused"), "{words}");
        ensure!(!words.contains("keep the old machines off"), "{words}");
    }
    Ok(())
}

/// Starts the seeds, and waits until each is a healthy voter of every group.
pub(super) fn start_restored(site: &Site) -> Result<()> {
    site.seeds().iter().try_for_each(|machine| site.start_node(*machine))?;
    site.start_namesrvs()?;
    site.await_whole()?;
    for leader in site.leaders()?.values() {
        ensure!(leader["voters"].as_array().map(Vec::len) == Some(site.seeds().len()), "{leader}");
    }
    Ok(())
}

/// Waits until the output of a command satisfies `holds`.
pub(super) fn await_output(site: &Site, words: &[&str], holds: impl Fn(&str) -> bool) -> Result<()> {
    let seen = await_that("the output is as expected", PATIENCE, || Ok(site.run(words).is_ok_and(|said| holds(&said))));
    seen.map(drop).map_err(|error| error.context(format!("{words:?} gives {:?}", site.run(words))))
}

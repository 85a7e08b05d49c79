//! What an operator does around a restore.

use std::process::{Command, Output};
use std::time::UNIX_EPOCH;

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::store::TestStore;
use serde_json::Value;

use crate::birth::site::{NAMESRV, Site};

pub(super) const THREE: &[u16] = &[1, 2, 3];

/// Returns the config lines that name the store. `more` has further keys of the `[store]` table.
pub(super) fn store_lines(store: &TestStore, more: &str) -> String {
    format!("[store]\n{}{more}", store.table())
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

/// Kills the name server and the nodes, and deletes the nodes' data.
pub(super) fn destroy(site: &mut Site, seeds: &[u16]) -> Result<()> {
    seeds.iter().try_for_each(|machine| site.lose_machine(*machine))?;
    site.kill(NAMESRV)
}

/// Returns a site with empty machines at new addresses. Each has a gRPC port.
pub(super) fn empty_site(seeds: &[u16], lines: &str) -> Result<Site> {
    let site = Site::another()?;
    for &machine in seeds {
        let own = format!("name = 'new-{machine}'\ngrpc.listen = '{}'", site.client(machine, 4));
        site.configure(machine, seeds, &format!("{own}\n{lines}"))?;
    }
    Ok(site)
}

pub(super) fn restore_command(site: &Site, machine: u16, options: &[&str]) -> Result<Command> {
    let mut command = program::tied(&program::ledgermq()?)?;
    command.args(["restore", "-c", &site.config(machine)]).args(options);
    Ok(command)
}

/// Runs the commands at the same time.
pub(super) fn together(commands: impl Iterator<Item = Result<Command>>) -> Result<Vec<Output>> {
    let threads = Vec::from_iter(commands.map(|command| std::thread::spawn(|| program::output(&mut command?))));
    threads.into_iter().map(|thread| thread.join().expect("running a command does not panic")).collect()
}

/// Restores all seeds, and starts them.
pub(super) fn restore(site: &mut Site, seeds: &[u16], options: &[&str]) -> Result<()> {
    restore_folders(site, seeds, options)?;
    start_restored(site, seeds)
}

pub(super) fn restore_folders(site: &Site, seeds: &[u16], options: &[&str]) -> Result<()> {
    for output in together(seeds.iter().map(|machine| restore_command(site, *machine, options)))? {
        let words = program::words(&output);
        println!("{words}");
        ensure!(output.status.success() && words.contains("retention is paused"), "{words}");
        ensure!(!words.contains("keep the old machines off"), "{words}");
    }
    Ok(())
}

/// Starts the seeds, and waits until each is a healthy voter of every group.
pub(super) fn start_restored(site: &mut Site, seeds: &[u16]) -> Result<()> {
    seeds.iter().try_for_each(|machine| site.start(*machine))?;
    site.start_namesrv(Some(seeds[0]))?;
    site.await_whole()?;
    for leader in site.leaders()?.values() {
        ensure!(leader["voters"].as_array().map(Vec::len) == Some(seeds.len()), "{leader}");
    }
    Ok(())
}

/// Waits until the output of a command satisfies `holds`.
pub(super) fn await_output(site: &Site, words: &[&str], holds: impl Fn(&str) -> bool) -> Result<()> {
    let seen = await_that("the output is as expected", PATIENCE, || Ok(site.run(words).is_ok_and(|said| holds(&said))));
    seen.map(drop).map_err(|error| error.context(format!("{words:?} gives {:?}", site.run(words))))
}

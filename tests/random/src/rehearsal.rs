//! Restores the backup on the spare machine, as docs/rehearsal.md describes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::PATIENCE;
use ledgermq_tests::history::monotonic_ns;
use ledgermq_tests::program;
use ledgermq_tests::site::{Service, Site};

use crate::finding::Rule;
use crate::offsets::{self, Offset};
use crate::operator::{self, Reply, list, text};
use crate::reading::{self, Stored};
use crate::scene::{BACKUP_KEEP_S, SPARE_MACHINE, Scene, must_ask, persist};

/// Maximum time for reading a copy. A store that is away makes its history unreadable.
const READ_PATIENCE: Duration = Duration::from_secs(20);

const DAY_MS: u64 = 86_400_000;

/// What a rehearsal does beyond the usual.
#[derive(Debug, Default)]
pub(crate) struct Trial<'a> {
    /// A store in the place of the cluster's.
    pub(crate) store: Option<&'a Path>,
    /// Further options of `restore`.
    pub(crate) options: &'a [&'a str],
    /// The `admin` commands that the copy gets.
    pub(crate) commands: &'a [String],
    /// The time for which the copy runs after those commands.
    pub(crate) time: Duration,
}

/// For each Raft group, the time up to which the backup claims to be complete, in ms since 1970.
pub(crate) type Claims = BTreeMap<String, u64>;

/// What a rehearsal has restored.
#[derive(Debug)]
pub(crate) struct Copy {
    /// The start of the rehearsal, CLOCK_MONOTONIC in ns.
    pub(crate) began: u64,
    /// The times up to which the copy must be complete.
    pub(crate) claims: Claims,
    /// The ends that the restore has printed, rounded down to seconds.
    pub(crate) ends: Claims,
    /// The former contents of the pieces that the restore may have found damaged.
    pub(crate) damaged_pieces: Vec<Vec<u8>>,
    pub(crate) lost: Vec<Lost>,
    /// The restore's standard error.
    remarks: String,
    pub(crate) stored: Vec<Stored>,
    pub(crate) offsets: Vec<Offset>,
}

impl Copy {
    /// Whether the restore has warned of a Raft group with these words.
    pub(crate) fn warns(&self, group: &str, words: &str) -> bool {
        self.remarks.lines().any(|line| line.starts_with("warning:") && line.contains(group) && line.contains(words))
    }

    pub(crate) fn names_as_lost(&self, message: &Stored) -> bool {
        let place = (message.group.as_str(), message.topic, message.queue);
        let mut ranges =
            self.lost.iter().filter(|lost| (lost.group.as_str(), lost.topic.as_str(), lost.queue) == place);
        ranges.any(|lost| lost.offsets.contains(&message.offset))
    }
}

/// A range of messages that a restore has named as lost.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Lost {
    group: String,
    topic: String,
    queue: i32,
    offsets: RangeInclusive<u64>,
}

impl Lost {
    /// Reads a line such as `lost in broker-a: Orders queue 1, offsets 5 to 9`.
    fn read(line: &str) -> Option<Lost> {
        let (group, rest) = line.strip_prefix("lost in ")?.split_once(": ")?;
        let (topic, rest) = rest.split_once(" queue ")?;
        let (queue, rest) = rest.split_once(", offsets ")?;
        let (first, last) = rest.split_once(" to ")?;
        let offsets = first.parse().ok()?..=last.parse().ok()?;
        Some(Lost { group: group.to_owned(), topic: topic.to_owned(), queue: queue.parse().ok()?, offsets })
    }
}

/// Restores a copy, reads it, and plays the trial.
pub(crate) fn rehearse(scene: &Scene, trial: &Trial<'_>) -> Result<Copy> {
    let began = monotonic_ns();
    let site = spare_site(scene, trial.store.unwrap_or(&scene.store()))?;
    let restore = |options: &[&str]| restore(scene, &site, SPARE_MACHINE, &[options, trial.options].concat());
    let mut claims = claims(&restore(&["--dry-run", "--json"])?)?;
    let restored = restore(&["--rehearsal"])?;
    ensure!(restored.is_success(), "{}", restored.words());
    // A dry run claims only the time before a gap.
    let now_ms = scene.journal.wall_ms(restored.ended);
    let ends = Claims::from_iter(restored.output.lines().filter_map(|line| read_end(line, now_ms)));
    for (group, claim_ms) in &mut claims {
        let end_ms = ends.get(group).with_context(|| format!("the restore prints no end of {group}"))?;
        *claim_ms = (*claim_ms).max(*end_ms);
    }
    let damaged_pieces = scene.model.lock().damaged_pieces.clone();
    let contents = start_and_read(scene, &site).and_then(|contents| play(scene, &site, trial).map(|()| contents));
    close(scene, &site, "rehearsal")?;
    let (stored, offsets) = contents?;
    let lost = Vec::from_iter(restored.words().lines().filter_map(Lost::read));
    Ok(Copy { began, claims, ends, damaged_pieces, lost, remarks: restored.remarks, stored, offsets })
}

/// Reads a row such as `broker-a  2027-01-04 16:28:53  585`. Its day is the nearest one.
fn read_end(line: &str, now_ms: u64) -> Option<(String, u64)> {
    let [group, day, time, ..] = Vec::from_iter(line.split_whitespace())[..] else { return None };
    // A log that has kept only its first entries proves no time.
    if day == "-" {
        return Some((group.to_owned(), 0));
    }
    let parts: Vec<u64> = time.split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let [hour, minute, second] = parts[..] else { return None };
    let time_of_day_ms = ((hour * 60 + minute) * 60 + second) * 1_000;
    let day = (now_ms + DAY_MS / 2 - time_of_day_ms) / DAY_MS;
    Some((group.to_owned(), day * DAY_MS + time_of_day_ms))
}

/// Returns a cluster of the spare machine alone, with a config and no data.
pub(crate) fn spare_site(scene: &Scene, store: &Path) -> Result<Site> {
    let site = scene.site.beside(&[SPARE_MACHINE])?;
    site.configure(SPARE_MACHINE, &scene.config_lines_with_store(SPARE_MACHINE, store, BACKUP_KEEP_S))?;
    Ok(site)
}

/// Runs `ledgermq restore` on a machine.
pub(crate) fn restore(scene: &Scene, site: &Site, machine: u8, options: &[&str]) -> Result<Reply> {
    let words = [&["restore"], options, &scene.servers.plant_options()].concat();
    operator::run_noted(&scene.journal, &mut site.command_on(machine, &words)?)
}

/// Reads the claims from a dry run, or from `backup status`. A backup with a problem can still
/// claim an earlier time.
pub(crate) fn claims(reply: &Reply) -> Result<Claims> {
    let json = reply.json();
    let groups = json["groups"].as_object().with_context(|| reply.words())?;
    Ok(groups.iter().map(|(name, report)| (name.clone(), report["untilMs"].as_u64().unwrap_or(0))).collect())
}

/// Starts the servers of the spare machine.
pub(crate) fn start(scene: &Scene, site: &Site) -> Result<()> {
    site.start_node_of(SPARE_MACHINE, &program::ledgermq()?, &scene.servers.plant_options())?;
    site.start_namesrv(SPARE_MACHINE)
}

/// Runs an `admin` command on the spare machine's cluster.
pub(crate) fn order(scene: &Scene, site: &Site, words: &str) -> Result<Reply> {
    scene.journal.note("the next command goes to the spare machine");
    operator::run_noted(&scene.journal, site.command(&["admin", "--yes"])?.args(words.split(' ')))
}

/// Kills the servers of the spare machine, and keeps the node's log under this `name`.
pub(crate) fn close(scene: &Scene, site: &Site, name: &str) -> Result<()> {
    site.kill_all();
    let log = scene.folder.join(format!("{name}-{}.log", scene.journal.wall_ms(monotonic_ns())));
    std::fs::write(log, site.log(SPARE_MACHINE, Service::Node))?;
    site.check_logs().inspect_err(|panic| scene.find(Rule::Crash, format!("{panic:#}")))
}

/// Returns the ids of a cluster's Raft groups.
pub(crate) fn group_ids(site: &Site) -> Result<BTreeSet<String>> {
    Ok(list(&must_ask(site, "raft status")?).iter().map(|replica| text(&replica["group"])).collect())
}

fn start_and_read(scene: &Scene, site: &Site) -> Result<(Vec<Stored>, Vec<Offset>)> {
    start(scene, site)?;
    persist(PATIENCE, || must_ask(site, "health --all-members"))?;
    let stored = persist(READ_PATIENCE, || reading::of(site, |topic| scene.shape.retention_s(topic).is_none()))?;
    Ok((stored, offsets::of_services(site, scene.shape.reads_clicks)?))
}

/// A copy never writes into the store. Its Raft groups have ids of their own, so none of those may
/// have a folder there.
fn play(scene: &Scene, site: &Site, trial: &Trial<'_>) -> Result<()> {
    trial.commands.iter().try_for_each(|command| order(scene, site, command).map(drop))?;
    std::thread::sleep(trial.time);
    for id in persist(READ_PATIENCE, || group_ids(site))? {
        if trial.store.unwrap_or(&scene.store()).join("groups").join(&id).is_dir() {
            scene.find(Rule::Restore, format!("a rehearsal's Raft group {id} has written into the store"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_range_includes_both_ends() {
        let lost = Lost { group: "broker-a".into(), topic: "Orders".into(), queue: 1, offsets: 5..=9 };
        assert_eq!(Lost::read("lost in broker-a: Orders queue 1, offsets 5 to 9"), Some(lost));
        assert_eq!(Lost::read("restoring broker-a"), None);
    }

    #[test]
    fn an_end_can_lie_before_midnight() {
        let after_midnight = 9 * DAY_MS + 5_000;
        let end = read_end("broker-a  1970-01-09 23:59:59  1,585", after_midnight);
        assert_eq!(end, Some(("broker-a".to_owned(), 9 * DAY_MS - 1_000)));
        assert_eq!(read_end("Orders  broker-a  0  13", after_midnight), None);
    }
}

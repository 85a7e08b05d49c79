//! Each object of a small store is damaged, and deleted, in turn.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::site::Site;
use ledgermq_tests::store::TestStore;

use super::steps::{
    await_backup, await_output, destroy, empty_site, now_ms, restore_command, start_restored, store_lines,
};
use super::{objects, send_fillers, send_fillers_to};
use crate::birth::{ONE_GROUP, empty};

#[derive(Debug, Clone, Copy)]
enum Mishap {
    FlippedBit,
    Deletion,
}

const MISHAPS: [Mishap; 2] = [Mishap::FlippedBit, Mishap::Deletion];

impl Mishap {
    /// Returns the object's earlier content, or `None` if the object has gone.
    fn strike(self, path: &str) -> Result<Option<Vec<u8>>> {
        let Ok(intact) = std::fs::read(path) else { return Ok(None) };
        match self {
            Mishap::FlippedBit => std::fs::write(path, [&[intact[0] ^ 1], &intact[1..]].concat())?,
            Mishap::Deletion => std::fs::remove_file(path)?,
        }
        Ok(Some(intact))
    }
}

/// Founds one node whose store gets every kind of object. Returns the labels of its messages.
fn small_cluster(store: &TestStore, lines: &str) -> Result<(Site, BTreeSet<String>)> {
    let site = empty()?.beside(&[1])?;
    site.found(lines)?;
    site.run(&["admin", "topic", "create", "Orders", "--queues", "1", "--retention", "forever"])?;
    let mut labels = BTreeSet::new();
    // One batch of 120 could become one entry, which would leave only three messages in the pack.
    for (batch, count) in [3, 60, 60, 3].into_iter().enumerate() {
        let of_batch = Vec::from_iter((0..count).map(|number| format!("order-{batch}-{number:03}")));
        let input = site.path(1, "input");
        std::fs::write(&input, String::from_iter(of_batch.iter().map(|label| format!("{label} {:10000}\n", "."))))?;
        let output = site.command(&["produce", "-t", "Orders"])?.stdin(std::fs::File::open(&input)?).output()?;
        ensure!(output.status.success(), "{}", program::words(&output));
        labels.extend(of_batch);
        await_backup(&site)?;
    }
    await_that("a pack is uploaded", PATIENCE, || Ok(!objects(store, "/packs/")?.is_empty()))?;
    await_backup(&site)?;
    Ok((site, labels))
}

fn labels_in(text: &str) -> BTreeSet<String> {
    text.match_indices("order-").filter_map(|(at, _)| Some(text.get(at..at + 11)?.to_owned())).collect()
}

#[test]
#[ignore = "drill: a series of faults"]
fn a_running_cluster_mends_each_object() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = format!("{ONE_GROUP}\n{}", store_lines(&store, "checkpoint_interval_ms = 1000"));
    let (site, labels) = small_cluster(&store, &lines)?;
    let is_whole = || site.run(&["admin", "backup", "verify", "--history"]).is_ok();
    for mishap in MISHAPS {
        // Each of the many checkpoints is like the newest ones.
        let is_checkpoint = |path: &String| path.contains("/checkpoints/") || path.contains("/states/");
        let (_, mut paths): (Vec<_>, Vec<_>) = objects(&store, "")?.into_iter().partition(is_checkpoint);
        paths.extend(
            [objects(&store, "/checkpoints/")?.pop(), objects(&store, "/states/")?.pop()].into_iter().flatten(),
        );
        for path in paths {
            let Some(intact) = mishap.strike(&path)? else { continue };
            // Other objects may return under another name, or with a newer content.
            let keeps_content = path.contains("/packs/") || path.ends_with("/cluster");
            let keeps_name = path.contains("/owners/") || path.ends_with("/card");
            await_that(&format!("{path} is mended after a {mishap:?}"), PATIENCE, || {
                let is_back = !keeps_name || Path::new(&path).is_file();
                Ok(is_whole() && is_back && (!keeps_content || std::fs::read(&path).is_ok_and(|now| now == intact)))
            })?;
        }
    }
    destroy(&site)?;
    let (said, restored) = rehearse(&empty_site(&site, &[7], &lines)?)?;
    assert!(restored == labels && !said.contains("warning"), "{said}");
    Ok(())
}

#[test]
fn a_restore_lacks_at_most_one_lost_object_and_says_so() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = format!("{ONE_GROUP}\n{}", store_lines(&store, ""));
    let (site, labels) = small_cluster(&store, &lines)?;
    destroy(&site)?;
    let (copy, mut losses) = (empty_site(&site, &[7], &lines)?, 0);
    for path in objects(&store, "")? {
        for mishap in MISHAPS {
            let intact = mishap.strike(&path)?.context("an object has gone")?;
            let (said, restored) = rehearse(&copy).with_context(|| format!("after a {mishap:?} of {path}"))?;
            let (lacking, held) = (&labels - &restored, labels_in(&String::from_utf8_lossy(&intact)));
            assert!(lacking.is_subset(&held), "a {mishap:?} of {path} costs {:?}: {said}", &lacking - &held);
            assert!(lacking.is_empty() || said.contains("lacks the entries"), "a {mishap:?} of {path}: {said}");
            losses += usize::from(said.contains("lost in broker-a: Orders queue 0"));
            std::fs::write(&path, intact)?;
        }
    }
    assert!(losses > 0, "no restore has named lost messages");
    Ok(())
}

/// A gap takes a pack's messages from the log, and also the step that has listed the pack.
#[test]
#[ignore = "drill: restores a damaged backup"]
fn a_pack_outlives_the_loss_of_its_step() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = format!("{ONE_GROUP}\n{}", store_lines(&store, ""));
    let (site, labels) = small_cluster(&store, &lines)?;
    site.run(&["admin", "topic", "create", "Later", "--queues", "1"])?;
    await_backup(&site)?;
    destroy(&site)?;
    // A pack is compressed, so only some of its labels are readable, and others are cut off.
    let packed = &labels & &labels_in(&String::from_utf8_lossy(&std::fs::read(&objects(&store, "/packs/")?[0])?));
    let mut pieces = objects(&store, "/log/")?;
    pieces.sort();
    let has_batch =
        |path: &String| std::fs::read(path).is_ok_and(|it| String::from_utf8_lossy(&it).contains("order-1"));
    let first = pieces.iter().position(has_batch).context("no piece has the large batch")?;
    pieces[first..pieces.len() - 1].iter().try_for_each(std::fs::remove_file)?;

    let copy = empty_site(&site, &[7], &lines)?;
    let said = program::words(&program::output(&mut restore_command(&copy, 7, &["--rehearsal"])?)?);
    start_restored(&copy).with_context(|| said.clone())?;
    let restored = labels_in(&copy.run(&["consume", "-t", "Orders", "-g", "billing"])?);
    assert!(restored.len() > 50, "the large batch is missing: {restored:?}: {said}");
    assert!(packed.is_subset(&restored) && restored.is_subset(&labels), "{restored:?}: {said}");
    assert!(said.contains("may have lost more") && said.contains("such a queue: Orders"), "{said}");
    let account = copy.run(&["admin", "offset", "show", "-g", "billing"])?;
    assert!(account.contains("the backup of broker-a had gaps"), "{account}");
    Ok(())
}

/// A gap takes all that the log has said of a new topic, and the longer retention of an old one.
#[test]
#[ignore = "drill: restores a damaged backup"]
fn a_pack_outlives_the_loss_of_its_topic_and_its_retention() -> Result<()> {
    const TOPICS: [&str; 2] = ["New", "Old"];
    let store = TestStore::folder()?;
    let lines = format!("{ONE_GROUP}\n{}", store_lines(&store, ""));
    let site = empty()?.beside(&[1])?;
    site.found(&lines)?;
    site.run(&["admin", "topic", "create", "Old", "--queues", "1", "--retention", "1h"])?;
    await_backup(&site)?;
    let intact_pieces = objects(&store, "/log/")?;

    let labels = ["order-0-000", "order-0-001", "order-0-002"];
    for topic in TOPICS {
        site.run(&["admin", "topic", "create", topic, "--queues", "1", "--retention", "365d"])?;
        site.run(&[&["produce", "-t", topic, "--key", "lost"], &labels[..]].concat())?;
    }
    let in_gap_ms = now_ms().to_string();
    // The leader packs only full segments.
    send_fillers(&site, 3_000)?;
    await_that("both topics are packed", PATIENCE, || {
        let packs = objects(&store, "/packs/")?.into_iter().map(std::fs::read).collect::<Result<Vec<_>, _>>()?;
        let text = String::from_utf8_lossy(&packs.concat()).into_owned();
        Ok(TOPICS.iter().all(|topic| text.contains(topic)))
    })?;
    await_backup(&site)?;
    let lost_pieces = Vec::from_iter(objects(&store, "/log/")?.into_iter().filter(|it| !intact_pieces.contains(it)));
    site.send("after the gap")?;
    await_backup(&site)?;
    destroy(&site)?;
    lost_pieces.iter().try_for_each(std::fs::remove_file)?;

    let copy = empty_site(&site, &[7], &lines)?;
    let said = program::words(&program::output(&mut restore_command(&copy, 7, &["--dry-run", "--time", &in_gap_ms])?)?);
    assert!(said.contains("because the backup lacks the entries"), "{said}");
    let said = program::words(&program::output(&mut restore_command(&copy, 7, &["--rehearsal"])?)?);
    assert!(said.contains("repeat those changes"), "{said}");
    start_restored(&copy).with_context(|| said.clone())?;
    await_output(&copy, &["admin", "health"], |said| said.contains("may hide a longer retention"))?;
    // The leader follows the whole catalogue before this order is done.
    await_output(&copy, &["admin", "subscription", "set", "billing", "--tries", "5"], |_| true)?;
    for topic in TOPICS {
        assert!(said.contains(&format!("the settings of the topic {topic} were in a gap")), "{said}");
        let shown = copy.run(&["admin", "topic", "show", topic])?;
        assert!(shown.contains("forever"), "{shown}");
        let restored = labels_in(&copy.run(&["consume", "-t", topic])?);
        assert_eq!(Vec::from_iter(restored), labels, "{topic}: {said}");
        let found = copy.run(&["admin", "message", "find", "lost", "-t", topic, "--json"])?;
        assert_eq!(found.matches("order-0-").count(), labels.len(), "{found}");
    }
    Ok(())
}

/// The log is over its old limit of size, and the entry that has raised that limit is lost.
#[test]
#[ignore = "drill: restores a damaged backup"]
fn retention_waits_for_the_operator_after_a_lost_end() -> Result<()> {
    const PAUSED: &str = "deletion by age and size is paused";
    let store = TestStore::folder()?;
    let lines = format!("{ONE_GROUP}\n{}", store_lines(&store, ""));
    let site = empty()?.beside(&[1])?;
    site.found(&lines)?;
    site.run(&["admin", "topic", "create", "Orders", "--queues", "1"])?;
    site.run(&["produce", "-t", "Orders", "order-0-000"])?;
    send_fillers(&site, 8_000)?;
    await_backup(&site)?;
    let intact_pieces = objects(&store, "/log/")?;
    site.run(&["admin", "config", "retention_bytes=1GiB", "--yes"])?;
    await_backup(&site)?;
    destroy(&site)?;
    let mut lost_pieces = objects(&store, "/log/")?.into_iter().filter(|it| !intact_pieces.contains(it));
    lost_pieces.try_for_each(std::fs::remove_file)?;

    let copy = empty_site(&site, &[7], &format!("retention_bytes = '4MiB'\n{lines}"))?;
    let said = program::words(&program::output(&mut restore_command(&copy, 7, &["--take-over"])?)?);
    assert!(said.contains("Retention stays paused"), "{said}");
    start_restored(&copy).with_context(|| said.clone())?;
    await_output(&copy, &["admin", "health"], |said| said.contains(PAUSED))?;
    let file = copy.path(7, "cluster.toml");
    std::fs::write(&file, "[settings]\nretention_ms = '7d'\n")?;
    await_output(&copy, &["admin", "apply", &file.display().to_string(), "--prune", "--yes"], |said| {
        said.contains("604800000")
    })?;
    // Retention looks at the log several times meanwhile.
    std::thread::sleep(Duration::from_secs(5));
    let has_first_message = || copy.run(&["consume", "-t", "Orders"]).map(|read| read.contains("order-0-000"));
    assert!(has_first_message()?);

    copy.run(&["admin", "config", "retention_ms=7d", "--yes"])?;
    await_output(&copy, &["admin", "health"], |said| !said.contains(PAUSED))?;
    await_that("the old limit deletes the first message", PATIENCE, || Ok(has_first_message().is_ok_and(|has| !has)))?;
    Ok(())
}

/// The newest pieces are lost, and one pack has messages from both sides of a wanted time.
#[test]
#[ignore = "drill: restores a damaged backup"]
fn a_pack_outlives_the_end_of_the_backup() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = format!("{ONE_GROUP}\n{}", store_lines(&store, ""));
    let site = empty()?.beside(&[1])?;
    site.found(&lines)?;
    site.run(&["admin", "topic", "create", "Orders", "--queues", "1", "--retention", "forever"])?;
    await_backup(&site)?;
    let intact_pieces = objects(&store, "/log/")?;

    let labels = ["order-0-000", "order-0-001"];
    site.run(&["produce", "-t", "Orders", labels[0]])?;
    let between_ms = now_ms();
    await_that("the clock moves on", PATIENCE, || Ok(now_ms() > between_ms))?;
    site.run(&["produce", "-t", "Orders", labels[1]])?;
    send_fillers(&site, 3_000)?;
    await_that("a pack is uploaded", PATIENCE, || Ok(!objects(&store, "/packs/")?.is_empty()))?;
    await_backup(&site)?;
    destroy(&site)?;
    let mut lost_pieces = objects(&store, "/log/")?.into_iter().filter(|it| !intact_pieces.contains(it));
    lost_pieces.try_for_each(std::fs::remove_file)?;

    let (old_checkpoints, first_pack) = (objects(&store, "/checkpoints/")?, objects(&store, "/packs/")?.remove(0));
    let short_backup = store_lines(&store, "checkpoint_interval_ms = 1000\nbackup_keep_ms = 1000");
    let copy = empty_site(&site, &[7], &format!("{ONE_GROUP}\n{short_backup}"))?;
    let (said, restored) = rehearse(&copy)?;
    assert_eq!(Vec::from_iter(restored), labels, "{said}");

    let mut heads = Vec::new();
    for path in objects(&store, "/heads/")? {
        heads.push((Mishap::Deletion.strike(&path)?.context("a head has gone")?, path));
    }
    let (said, restored) = rehearse(&copy)?;
    assert_eq!(Vec::from_iter(restored), labels, "without a head: {said}");

    let options = ["--take-over", "--time", &between_ms.to_string()];
    let said = program::words(&program::output(&mut restore_command(&copy, 7, &options)?)?);
    let advice = said.lines().find_map(|line| line.split_once(": ledgermq admin backup extract"));
    let (_, advice) = advice.with_context(|| said.clone())?;
    start_restored(&copy).with_context(|| said.clone())?;
    assert_eq!(labels_in(&copy.run(&["consume", "-t", "Orders"])?), BTreeSet::new());
    // The new message gets the offset of the one that is to be extracted.
    copy.run(&["produce", "-t", "Orders", "order-1-000"])?;
    await_backup(&copy)?;
    // The operator runs the command only after `backup_keep_ms`. A backup expires by its heads.
    heads.iter().try_for_each(|(content, path)| std::fs::write(path, content))?;
    await_that("the old backup has expired", PATIENCE, || {
        Ok(!objects(&store, "/checkpoints/")?.iter().any(|it| old_checkpoints.contains(it)))
    })?;
    await_sweep(&copy, &store)?;
    // The command names the offset from after the wanted time, and so ends with status 1.
    let extract = format!("admin backup extract{advice}");
    let said = program::words(&copy.command(&Vec::from_iter(extract.split_whitespace()))?.output()?);
    let read = copy.run(&["consume", "-t", "Orders"])?;
    let bodies = Vec::from_iter(read.lines().filter_map(|line| line.split(' ').next_back()));
    assert_eq!(bodies, ["order-1-000", labels[0]], "{extract}: {said}");
    drop_stranded(&copy, Path::new(&first_pack))
}

/// The stranded messages must keep their Raft group until the operator drops them.
fn drop_stranded(site: &Site, pack: &Path) -> Result<()> {
    const HOLD: &str = "backup drop-stranded --broker broker-a";
    let holds = || site.run(&["admin", "group", "list", "--json"]);
    await_that("the group holds the messages", PATIENCE, || Ok(holds()?.contains(HOLD)))?;
    let words = ["admin", "backup", "drop-stranded", "--broker", "broker-a", "--yes"];
    let watched = program::words(&program::output(site.command(&words)?.args(["--watch", "1"]))?);
    assert!(watched.contains("--watch works only"), "{watched}");
    site.run(&words)?;
    await_that("the group holds them no more", PATIENCE, || Ok(!holds()?.contains(HOLD)))?;
    await_that("their pack is deleted", PATIENCE, || Ok(!pack.is_file())).map(drop)
}

/// Makes packs of a new topic, deletes the topic, and waits until the leader has deleted a pack.
fn await_sweep(site: &Site, store: &TestStore) -> Result<()> {
    let is_witness =
        |path: &String| std::fs::read(path).is_ok_and(|it| String::from_utf8_lossy(&it).contains("Witness"));
    let witnesses = || objects(store, "/packs/").map(|paths| Vec::from_iter(paths.into_iter().filter(is_witness)));
    // A retention of its own keeps the topic out of the other topics' packs.
    site.run(&["admin", "topic", "create", "Witness", "--queues", "1", "--retention", "30d"])?;
    // The sweeper would not delete an unlisted pack. A second pack proves that the first is listed.
    for count in [1, 2] {
        send_fillers_to(site, "Witness", 3_000)?;
        await_that("the new topic is packed", PATIENCE, || Ok(witnesses()?.len() >= count))?;
    }
    let packs = witnesses()?;
    site.run(&["admin", "topic", "delete", "Witness", "--yes"])?;
    await_that("a pack of the deleted topic is gone", PATIENCE, || {
        // Only a growing log gets the checkpoints that free a pack.
        site.run(&["admin", "topic", "create", &format!("Tick{}", now_ms())])?;
        let remaining = witnesses()?;
        Ok(!packs.iter().all(|it| remaining.contains(it)))
    })?;
    Ok(())
}

/// Restores and starts a copy. Returns the command's output, and the labels that a consumer reads.
fn rehearse(copy: &Site) -> Result<(String, BTreeSet<String>)> {
    let output = program::output(&mut restore_command(copy, 7, &["--rehearsal"])?)?;
    let said = program::words(&output);
    ensure!(output.status.success(), "{said}");
    start_restored(copy)?;
    let read = copy.run(&["consume", "-t", "Orders"])?;
    destroy(copy)?;
    Ok((said, labels_in(&read)))
}

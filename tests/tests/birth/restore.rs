//! `ledgermq restore` on empty machines with other addresses. `disaster` has the drill under load.

mod damage;
mod disaster;
mod guard;
mod replaced;
mod rewind;
mod steps;

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::site::{SEEDS, Site};
use ledgermq_tests::store::TestStore;

use self::steps::{
    SECOND, THIRD, await_backup, await_output, destroy, empty_site, restore, restore_command, store_lines, together,
};
use super::recovery::{GROUPS, recover, recover_together};
use super::{ONE_GROUP, empty, founded};

/// Enough messages to fill a segment in each Raft group.
const HISTORY_MESSAGES: usize = 20_000;

/// Returns the sorted paths of the files below `folder`.
fn files(folder: impl AsRef<Path>) -> Result<Vec<String>> {
    let found = program::run(Command::new("find").arg(folder.as_ref()).args(["-ignore_readdir_race", "-type", "f"]))?;
    let mut paths = Vec::from_iter(String::from_utf8(found.stdout)?.lines().map(str::to_owned));
    paths.sort();
    Ok(paths)
}

/// Returns the sorted paths of the complete objects whose path contains `part`.
fn objects(store: &TestStore, part: &str) -> Result<Vec<String>> {
    // The file of a running upload has a `#` in its name.
    Ok(files(store.url())?.into_iter().filter(|path| path.contains(part) && !path.contains('#')).collect())
}

/// Fills a new topic `Orders`, which is kept for ever, and waits for its first pack.
fn make_history(site: &Site, store: &TestStore) -> Result<()> {
    site.run(&["admin", "topic", "create", "Orders", "--retention", "forever"])?;
    send_fillers(site, HISTORY_MESSAGES)?;
    await_that("a pack is uploaded", PATIENCE, || Ok(!objects(store, "/packs/")?.is_empty())).map(drop)
}

/// Sends `count` messages of 1,000 bytes to the topic `Orders`.
fn send_fillers(site: &Site, count: usize) -> Result<()> {
    send_fillers_to(site, "Orders", count)
}

fn send_fillers_to(site: &Site, topic: &str, count: usize) -> Result<()> {
    let input = tempfile::NamedTempFile::new()?;
    std::fs::write(&input, format!("{:1000}\n", "filler").repeat(count))?;
    let output = site.command(&["produce", "-t", topic])?.stdin(std::fs::File::open(&input)?).output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[test]
fn one_command_on_each_seed_restores_a_lost_cluster() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = format!("{ONE_GROUP}\n{}", store_lines(&store, ""));
    let old = founded(&lines)?;
    await_backup(&old)?;
    old.send("before")?;
    await_backup(&old)?;
    assert!(old.run(&["admin", "backup", "verify"])?.contains("a restore would work: last verified"));
    // Another leader is no move of the group.
    old.kill_node(1)?;
    old.send("beside")?;
    await_backup(&old)?;
    old.start_node(1)?;
    old.await_whole()?;
    assert!(!old.run(&["admin", "health"])?.contains("take-over"));
    let new = empty_site(&old, SECOND, &lines)?;
    assert!(new.fail_on(4, &["restore", "--take-over"])?.contains("the cluster is not lost"));
    assert_eq!(program::output(&mut restore_command(&new, 4, &[])?)?.status.code(), Some(2));
    // With another secret, only the store shows that the idle cluster lives.
    let secret = &new.dir().join("cluster-secret");
    let right = std::fs::read(secret)?;
    std::fs::write(secret, "another secret of more than twenty-four bytes")?;
    let said = new.fail_on(4, &["restore", "--take-over"])?;
    assert!(said.contains("the cluster is not lost") && said.contains("the users cannot sign in"), "{said}");
    std::fs::write(secret, right)?;
    destroy(&old)?;

    let pieces = objects(&store, "/log/")?;
    let (piece, intact) = (&pieces[0], std::fs::read(&pieces[0])?);
    std::fs::write(piece, &intact[1..])?;
    let said = new.fail_on(4, &["restore", "--dry-run", "--verify"])?;
    assert!(said.contains(&piece[store.url().len() + 1..]) && said.contains("lacks the entries 1 to"), "{said}");
    std::fs::write(piece, intact)?;
    new.run_on(4, &["restore", "--dry-run", "--verify"])?;

    let options = |machine| if machine == 5 { vec!["--rehearsal", "--time", "0s"] } else { vec!["--rehearsal"] };
    for output in together(SECOND.iter().map(|machine| restore_command(&new, *machine, &options(*machine))))? {
        let said = program::words(&output);
        assert!(!output.status.success() && said.contains("make it equal on all seeds"), "{said}");
    }

    restore(&new, &["--take-over"])?;
    await_output(&new, &["admin", "health"], |said| said.contains("paused"))?;
    new.kill_node(4)?;
    assert!(new.fail_on(4, &["restore", "--rehearsal"])?.contains("overwrites nothing"));
    new.send("after")?;
    new.await_stored(&["before", "after"])
}

#[test]
fn one_lost_group_returns_while_the_others_serve() -> Result<()> {
    let store = TestStore::folder()?;
    let site = founded(&store_lines(&store, ""))?;
    site.run(&["admin", "topic", "create", "Orders", "--queues", "1"])?;
    let bodies = Vec::from_iter((0..30).map(|number| format!("order-{number:02}")));
    let bodies = Vec::from_iter(bodies.iter().map(String::as_str));
    site.run(&[&["produce", "-t", "Orders"], &bodies[..]].concat())?;
    await_backup(&site)?;
    let restore_b = ["restore", "--take-over", "--group", "broker-b"];
    site.kill_node(1)?;
    assert!(site.fail_on(1, &restore_b)?.contains("ledgermq recover"));
    for machine in [2, 3] {
        site.kill_node(machine)?;
    }
    for machine in SEEDS {
        std::fs::remove_dir_all(site.path(machine, "data/broker-b"))?;
    }
    assert!(recover_together(&site, &SEEDS, "--take-over")?.contains("--group"));
    [2, 3].into_iter().try_for_each(|machine| site.start_node(machine))?;

    let said = site.run_on(1, &restore_b)?;
    assert!(said.contains("broker-b") && !said.contains("broker-a"), "{said}");
    site.start_node(1)?;
    site.await_stored(&bodies)?;
    await_that("the group has all its voters", PATIENCE, || {
        let voters = site.leaders().ok().and_then(|leaders| Some(leaders.get("broker-b")?["voters"].as_array()?.len()));
        Ok(voters == Some(SEEDS.len()))
    })?;
    await_backup(&site)?;
    await_output(&site, &["admin", "health"], |said| !said.contains("take-over"))
}

#[test]
#[ignore = "drill: restores a cluster of three groups twice"]
fn a_restore_undoes_a_wrong_topic_delete_and_can_be_restored_again() -> Result<()> {
    let old = empty()?;
    let store = TestStore::start_for(&old)?;
    let lines = store_lines(&store, "");
    old.found(&lines)?;
    old.run(&["admin", "topic", "create", "Orders", "--queues", "1"])?;
    await_backup(&old)?;
    let bodies = Vec::from_iter((0..12).map(|number| format!("order-{number:02}")));
    bodies.iter().try_for_each(|body| old.send(body))?;
    let before_ms = await_backup(&old)?;
    old.run(&["admin", "topic", "delete", "Orders", "--yes"])?;
    old.run(&["admin", "topic", "create", "Later"])?;
    await_backup(&old)?;
    destroy(&old)?;

    let new = empty_site(&old, SECOND, &lines)?;
    restore(&new, &["--take-over", "--time", &before_ms.to_string()])?;
    // This order passes through the catalogue, which would also redo the deletion.
    await_output(&new, &["admin", "subscription", "set", "billing", "--tries", "5"], |_| true)?;
    assert!(!new.run(&["admin", "topic", "list"])?.contains("Later"));
    new.send("restored")?;
    await_backup(&new)?;
    let bodies = Vec::from_iter(bodies.iter().map(String::as_str).chain(["restored"]));
    new.await_stored(&bodies)?;
    destroy(&new)?;

    let third = empty_site(&old, THIRD, &lines)?;
    restore(&third, &["--take-over"])?;
    third.await_stored(&bodies)
}

#[test]
#[ignore = "drill: sends 40 MiB, and waits for retention"]
fn a_backup_that_retention_has_overtaken_is_restored_with_its_queue_starts() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = format!("{ONE_GROUP}\nretention_bytes = '8MiB'\n{}", store_lines(&store, ""));
    let old = founded(&lines)?;
    let send = || send_fillers(&old, 20_000);
    await_backup(&old)?;
    store.cut_off()?;
    send()?;
    let has_first_segment = |machine: &u8| old.has(*machine, &format!("data/broker-a/log/{:020}", 0));
    await_that("retention overtakes the backup", PATIENCE, || Ok(!SEEDS.iter().any(has_first_segment)))?;
    store.bring_back()?;
    await_backup(&old)?;
    // The restore applies the deletions that these messages cause.
    send()?;
    old.send("the last")?;
    await_backup(&old)?;
    destroy(&old)?;

    let new = empty_site(&old, SECOND, &lines)?;
    restore(&new, &["--take-over"])?;
    new.await_stored(&["the last"])?;
    await_output(&new, &["consume", "-t", "Orders"], |read| (4_000..10_000).contains(&read.matches("filler").count()))?;
    await_backup(&new).map(drop)
}

#[test]
#[ignore = "drill: runs three clusters, and waits for a backup to expire"]
fn a_rehearsal_changes_neither_the_cluster_nor_its_store() -> Result<()> {
    let store = TestStore::folder()?;
    let (lines, brief) =
        (store_lines(&store, ""), store_lines(&store, "backup_keep_ms = 1000\ncheckpoint_interval_ms = 1000"));
    let old = founded(&lines)?;
    old.send("before")?;
    await_backup(&old)?;
    let copy = empty_site(&old, SECOND, &brief)?;
    let old_namesrvs = Vec::from_iter(old.namesrvs().split(';').map(str::to_owned));
    copy.configure_with_seeds(7, &[7], &format!("namesrv = {old_namesrvs:?}\n{lines}"))?;
    assert!(copy.fail_on(7, &["restore", "--rehearsal"])?.contains("name servers of its own"));
    restore(&copy, &["--rehearsal"])?;
    copy.await_stored(&["before"])?;
    copy.run(&["admin", "topic", "delete", "Orders", "--yes"])?;
    assert!(copy.fail(&["admin", "backup", "status"])?.contains("makes no backup"));

    old.send("beside")?;
    await_backup(&old)?;
    old.await_whole()?;
    old.await_stored(&["before", "beside"])?;
    destroy(&old)?;
    assert_eq!(std::fs::read_dir(Path::new(store.url()).join("groups"))?.count(), 3);
    let before = files(store.url())?;
    copy.run(&["admin", "topic", "create", "Rehearsed"])?;
    // A leader would upload within this time.
    std::thread::sleep(std::time::Duration::from_secs(7));
    assert_eq!(files(store.url())?, before);

    let new = empty_site(&old, &[7], &brief)?;
    restore(&new, &["--take-over"])?;
    new.await_stored(&["before", "beside"])?;
    assert!(!new.run(&["admin", "topic", "list"])?.contains("Rehearsed"));
    let stays = |path: &String| path.ends_with("/cluster") || path.contains("/owners/");
    let is_gone = |path: &String| stays(path) || path.contains('#') || !Path::new(path).is_file();
    await_that("the replaced backup expires", PATIENCE, || Ok(before.iter().all(is_gone)))?;
    await_output(&new, &["admin", "backup", "verify"], |_| true)
}

/// An operator may also rehearse the loss of a majority, with the manual's command.
#[test]
#[ignore = "drill: runs two clusters"]
fn a_forced_recovery_keeps_a_rehearsal_out_of_the_store() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = store_lines(&store, "");
    let old = founded(&lines)?;
    await_backup(&old)?;
    let copy = empty_site(&old, &[7], &lines)?;
    restore(&copy, &["--rehearsal"])?;
    copy.kill_node(7)?;
    let said = recover(&copy, 7, &GROUPS)?;
    copy.start_node(7)?;
    await_that("each group is still a copy", PATIENCE, || {
        let status = program::output(&mut copy.command(&["admin", "backup", "status"])?)?;
        Ok(program::words(&status).matches("makes no backup").count() == GROUPS.len())
    })?;
    assert!(said.contains("restore --take-over"), "{said}");
    assert_eq!(std::fs::read_dir(Path::new(store.url()).join("groups"))?.count(), GROUPS.len());
    Ok(())
}

/// A copy makes no backup, but its consumers read the original's history.
#[test]
#[ignore = "drill: runs two clusters, and fills a segment in each Raft group"]
fn a_copy_verifies_the_history() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = store_lines(&store, "");
    let old = founded(&lines)?;
    make_history(&old, &store)?;
    await_backup(&old)?;
    let copy = empty_site(&old, SECOND, &lines)?;
    restore(&copy, &["--rehearsal"])?;
    // The original would mend the pack.
    destroy(&old)?;

    let pack = objects(&store, "/packs/")?.remove(0);
    let mut bytes = std::fs::read(&pack)?;
    bytes[0] ^= 1;
    std::fs::write(&pack, &bytes)?;
    await_that("the copy finds the damage", PATIENCE, || {
        let output = program::output(&mut copy.command(&["admin", "backup", "verify", "--history"])?)?;
        Ok(program::words(&output).contains(&pack[store.url().len() + 1..]))
    })?;
    assert!(std::fs::read(&pack)? == bytes, "the copy has written to the store");
    Ok(())
}

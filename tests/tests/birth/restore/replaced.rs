//! Groups that run again after their replacement, and share packs with their successors.

use std::path::Path;

use anyhow::Result;
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::site::{SEEDS, Site};
use ledgermq_tests::store::TestStore;

use super::steps::{
    SECOND, THIRD, await_backup, await_output, destroy, empty_site, now_ms, restore, restore_folders, start_restored,
    store_lines,
};
use super::{HISTORY_MESSAGES, make_history, objects};
use crate::birth::founded;
use crate::birth::recovery::{GROUPS, recover};

fn group_ids(site: &Site) -> Result<Vec<String>> {
    Ok(site.leaders()?.values().map(|leader| leader["group"].as_str().unwrap().to_owned()).collect())
}

/// Waits as long as leaders need to delete the packs of a deleted topic. Those packs are retired,
/// leave the backup, and are deleted. Each of the three steps gets the lifetime of a checkpoint.
fn await_sweeps(site: &Site, store: &TestStore) -> Result<()> {
    for _ in 0..3 {
        let mut checkpoints = Vec::new();
        for id in group_ids(site)? {
            checkpoints.extend(objects(store, &format!("/{id}/checkpoints/"))?);
        }
        assert!(!checkpoints.is_empty());
        await_that("the checkpoints expire", PATIENCE, || {
            // Only a growing log gets new checkpoints.
            site.run(&["admin", "topic", "create", &format!("Tick{}", now_ms())])?;
            Ok(!checkpoints.iter().any(|path| Path::new(path).try_exists().unwrap()))
        })?;
    }
    Ok(())
}

/// The old machines have deleted a topic. They return before the restored nodes have ever run.
#[test]
#[ignore = "drill: runs two clusters, and fills a segment in each Raft group"]
fn old_machines_spare_the_history_that_a_restore_has_taken_over() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = store_lines(&store, "checkpoint_interval_ms = 1000");
    let old = founded(&lines)?;
    make_history(&old, &store)?;
    let before_ms = await_backup(&old)?;
    old.run(&["admin", "topic", "delete", "Orders", "--yes"])?;
    await_backup(&old)?;
    (1..=3).try_for_each(|machine| old.kill_node(machine))?;
    old.kill_namesrvs()?;
    let new = empty_site(&old, SECOND, &lines)?;
    restore_folders(&new, &["--take-over", "--time", &before_ms.to_string()])?;
    let (packs, markers) = (objects(&store, "/packs/")?, objects(&store, "/replaced")?);
    assert_eq!(markers.len(), 3);

    for machine in SEEDS {
        old.configure(machine, &format!("{lines}\nbackup_keep_ms = 1000"))?;
        old.start_node(machine)?;
    }
    old.start_namesrvs()?;
    old.await_whole()?;
    await_sweeps(&old, &store)?;
    await_output(&old, &["admin", "health"], |said| said.contains("has replaced this group"))?;
    destroy(&old)?;
    assert_eq!(objects(&store, "/packs/")?, packs);

    // After a forced recovery, only the new leaders can write the markers.
    markers.iter().try_for_each(std::fs::remove_file)?;
    start_restored(&new)?;
    await_that("the markers return", PATIENCE, || Ok(markers.iter().all(|it| Path::new(it).is_file())))?;
    await_output(&new, &["admin", "backup", "verify", "--history"], |_| true)?;
    await_output(&new, &["consume", "-t", "Orders"], |read| read.matches("filler").count() == HISTORY_MESSAGES)
}

/// The rejected groups have the same ancestors as the restored ones, and could delete their packs.
#[test]
#[ignore = "drill: restores a cluster twice"]
fn a_take_over_marks_the_backups_that_it_leaves_out() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = store_lines(&store, "");
    let old = founded(&lines)?;
    await_backup(&old)?;
    destroy(&old)?;
    let rejected = empty_site(&old, SECOND, &lines)?;
    restore(&rejected, &["--take-over"])?;
    await_backup(&rejected)?;
    destroy(&rejected)?;

    let unmarked_ids = || {
        let folders = std::fs::read_dir(Path::new(store.url()).join("groups")).unwrap().map(Result::unwrap);
        let unmarked = folders.filter(|folder| !folder.path().join("replaced").try_exists().unwrap());
        Vec::from_iter(unmarked.map(|folder| folder.file_name().into_string().unwrap()))
    };
    assert_eq!(unmarked_ids().len(), 3);
    restore_folders(&empty_site(&old, THIRD, &lines)?, &["--take-over", "--without", &unmarked_ids().join(",")])?;
    assert_eq!(unmarked_ids().len(), 0);
    Ok(())
}

/// Either recovery can be the one that has the clients.
#[test]
#[ignore = "drill: fills a segment in each Raft group, and waits for checkpoints to expire"]
fn two_recoveries_delete_no_history_until_one_is_given_up() -> Result<()> {
    let store = TestStore::folder()?;
    let site = founded(&store_lines(&store, "checkpoint_interval_ms = 1000\nbackup_keep_ms = 1000"))?;
    make_history(&site, &store)?;
    await_backup(&site)?;
    (1..=3).try_for_each(|machine| site.kill_node(machine))?;
    site.kill_namesrvs()?;
    let packs = objects(&store, "/packs/")?;
    let are_packs_whole = || packs.iter().all(|path| Path::new(path).try_exists().unwrap());
    let (earlier, later) = (1, 2);
    recover(&site, earlier, &GROUPS)?;
    recover(&site, later, &GROUPS)?;
    run_alone(&site, later, |_| Ok(()))?;

    let delete_in_vain = |site: &Site| {
        site.run(&["admin", "backup", "verify", "--history"])?;
        site.run(&["admin", "topic", "delete", "Orders", "--yes"])?;
        await_sweeps(site, &store)?;
        assert!(are_packs_whole());
        await_output(site, &["admin", "health"], |said| said.contains("another group was recovered"))
    };
    let mut earlier_ids = Vec::new();
    objects(&store, "/replaced")?.iter().try_for_each(std::fs::remove_file)?;
    run_alone(&site, earlier, |site| {
        earlier_ids = group_ids(site)?;
        delete_in_vain(site)
    })?;
    assert_eq!(objects(&store, "/replaced")?.len(), 3, "a group that cannot delete must still mark its ancestor");

    run_alone(&site, later, |site| {
        delete_in_vain(site)?;
        // A leader reports only its first obstacle, so this id sorts before the rival's.
        let damaged_head = format!("heads/00000000-0000-0000-0000-000000000001_{:020}-1-1-1", 1);
        std::fs::write(Path::new(store.url()).join(&damaged_head), "x")?;
        await_output(site, &["admin", "health"], |said| said.contains(&damaged_head))?;
        std::fs::remove_file(Path::new(store.url()).join(&damaged_head))?;
        for id in earlier_ids {
            let heads = format!("heads/{id}_");
            await_output(site, &["admin", "health"], |said| said.contains(&heads))?;
            objects(&store, &heads)?.iter().try_for_each(std::fs::remove_file)?;
        }
        await_sweeps(site, &store)?;
        await_that("the remaining recovery deletes packs", PATIENCE, || Ok(!are_packs_whole())).map(drop)
    })
}

/// Runs a recovered machine and the name servers during `work`, with a current backup.
fn run_alone(site: &Site, machine: u8, work: impl FnOnce(&Site) -> Result<()>) -> Result<()> {
    site.start_node(machine)?;
    site.start_namesrvs_with(&["--node-config", &site.config(machine)])?;
    site.await_leaders("role", serde_json::json!(["leader", "leader", "leader"]))?;
    await_backup(site)?;
    work(site)?;
    site.kill_node(machine)?;
    site.kill_namesrvs()
}

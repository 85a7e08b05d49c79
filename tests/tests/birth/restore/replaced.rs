//! Groups that run again after their replacement, and share packs with their successors.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::site::{SEEDS, Site};
use ledgermq_tests::store::TestStore;

use super::steps::{
    SECOND, THIRD, await_backup, await_output, destroy, empty_site, json, now_ms, restore, restore_folders,
    start_restored, store_lines,
};
use super::{HISTORY_MESSAGES, make_history, objects};
use crate::birth::recovery::{GROUPS, recover};
use crate::birth::{ONE_GROUP, founded};

fn group_ids(site: &Site) -> Result<Vec<String>> {
    Ok(site.leaders()?.values().map(|leader| leader["group"].as_str().unwrap().to_owned()).collect())
}

/// Waits as long as leaders need to delete the packs of a deleted topic. Those packs are retired,
/// leave the backup, and are deleted. Each of the three steps gets the lifetime of a checkpoint.
fn await_sweeps(site: &Site, store: &TestStore) -> Result<()> {
    for _ in 0..3 {
        let mut checkpoints = Vec::new();
        for id in group_ids(site)? {
            checkpoints.push((objects(store, &format!("/{id}/checkpoints/"))?.pop(), id));
        }
        await_that("each group makes three more checkpoints", PATIENCE, || {
            // Only a growing log gets new checkpoints.
            site.run(&["admin", "topic", "create", &format!("Tick{}", now_ms())])?;
            let mut has_aged = true;
            for (last, id) in &checkpoints {
                let all = objects(store, &format!("/{id}/checkpoints/"))?;
                has_aged &=
                    all.iter().filter(|path| Some(*path) > last.as_ref()).count() >= 3 || all.first() > last.as_ref();
            }
            Ok(has_aged)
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
    await_output(&old, &["admin", "health"], |said| said.contains("belongs to another incarnation"))?;
    destroy(&old)?;
    assert_eq!(objects(&store, "/packs/")?, packs);

    start_restored(&new)?;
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

/// Either recovery can be the one that has the clients, and the other may be a test system.
#[test]
#[ignore = "drill: fills a segment in each Raft group, and waits for checkpoints to expire"]
fn a_recovered_cluster_deletes_nothing_until_it_takes_the_store_over() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = store_lines(&store, "checkpoint_interval_ms = 1000\nbackup_keep_ms = 1000");
    let site = founded(&lines)?;
    make_history(&site, &store)?;
    await_backup(&site)?;
    (1..=3).try_for_each(|machine| site.kill_node(machine))?;
    site.kill_namesrvs()?;
    let (before, packs) = (objects(&store, "")?, objects(&store, "/packs/")?);
    let are_whole = |paths: &[String]| paths.iter().all(|path| Path::new(path).try_exists().unwrap());
    let (test_system, real) = (1, 2);
    recover(&site, test_system, &GROUPS)?;
    recover(&site, real, &GROUPS)?;

    let delete_in_vain = |site: &Site| {
        site.run(&["admin", "topic", "delete", "Orders", "--yes"])?;
        await_sweeps(site, &store)?;
        assert!(are_whole(&before));
        await_output(site, &["admin", "health"], |said| said.contains("ledgermq admin backup take-over"))
    };
    run_alone(&site, test_system, delete_in_vain)?;
    let spare = empty_site(&site, &[7], &lines)?;
    assert!(spare.fail_on(7, &["restore", "--dry-run"])?.contains("has two backups"));

    run_alone(&site, real, |site| {
        delete_in_vain(site)?;
        await_output(site, &["admin", "backup", "take-over", "--yes"], |_| true)?;
        await_output(site, &["admin", "health"], |said| !said.contains("take-over"))?;
        await_sweeps(site, &store)?;
        await_that("the owner deletes packs", PATIENCE, || Ok(!are_whole(&packs)))?;
        spare.run_on(7, &["restore", "--dry-run"]).map(drop)
    })
}

/// A restore takes the owner of a name unasked, and the original may add the same name later.
#[test]
#[ignore = "drill: recovers three Raft groups, and founds three more"]
fn the_new_groups_of_a_test_system_own_nothing() -> Result<()> {
    let store = TestStore::folder()?;
    let site = founded(&store_lines(&store, ""))?;
    await_backup(&site)?;
    SEEDS.into_iter().try_for_each(|machine| site.kill_node(machine))?;
    site.kill_namesrvs()?;
    let owners = objects(&store, "/owners/")?;
    recover(&site, 1, &GROUPS)?;
    run_alone(&site, 1, |site| {
        await_output(site, &["admin", "balance", "set", "--voters", "1", "--yes"], |_| true)?;
        await_output(site, &["admin", "group", "add", "broker-d", "broker-e", "broker-f"], |_| true)?;
        await_backup(site).map(drop)
    })?;
    assert_eq!(objects(&store, "/owners/")?, owners);
    Ok(())
}

/// Replaces the data folder of a stopped machine by a copy.
fn copy_in_place(site: &Site, machine: u8) -> Result<()> {
    let (data, original) = (site.path(machine, "data"), site.path(machine, "original"));
    std::fs::rename(&data, &original)?;
    program::run(Command::new("cp").arg("-a").arg(&original).arg(data))?;
    Ok(std::fs::remove_dir_all(original)?)
}

/// The copies may be a test system in another network, while the original is switched off.
#[test]
#[ignore = "drill: waits until the store counts the original as silent, and for checkpoints to expire"]
fn copies_of_all_folders_at_the_same_addresses_delete_nothing_until_a_take_over() -> Result<()> {
    let store = TestStore::folder()?;
    let lines = format!("{ONE_GROUP}\n{}", store_lines(&store, "checkpoint_interval_ms = 1000\nbackup_keep_ms = 1000"));
    let site = founded(&lines)?;
    make_history(&site, &store)?;
    let restart_with_copies = |copied: &[u8]| {
        SEEDS.iter().try_for_each(|seed| site.kill_node(*seed))?;
        copied.iter().try_for_each(|seed| copy_in_place(&site, *seed))?;
        SEEDS.iter().try_for_each(|seed| site.start_node(*seed))?;
        await_backup(&site)
    };
    // The third member vouches for two that have moved to other disks.
    restart_with_copies(&[1, 2])?;
    await_output(&site, &["admin", "health"], |said| !said.contains("take-over"))?;

    let packs = objects(&store, "/packs/")?;
    restart_with_copies(&SEEDS)?;
    site.run(&["admin", "topic", "delete", "Orders", "--yes"])?;
    await_sweeps(&site, &store)?;
    assert_eq!(packs.iter().find(|path| !Path::new(path).is_file()), None);
    await_output(&site, &["admin", "health"], |said| said.contains("ledgermq admin backup take-over"))?;
    let said = empty_site(&site, &[7], &lines)?.fail_on(7, &["restore", "--take-over"])?;
    assert!(said.contains("If that was a test system, pass --time"), "{said}");

    site.run(&["admin", "backup", "take-over", "--yes"])?;
    await_output(&site, &["admin", "health"], |said| !said.contains("take-over"))?;
    await_sweeps(&site, &store)?;
    await_that("the owner deletes packs", PATIENCE, || Ok(packs.iter().any(|path| !Path::new(path).is_file())))?;
    restart_with_copies(&[])?;
    await_output(&site, &["admin", "health"], |said| !said.contains("take-over"))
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

#[test]
#[ignore = "drill: restores a Raft group whose old replicas return"]
fn an_old_replica_saves_the_messages_that_its_restored_group_lacks() -> Result<()> {
    let store = TestStore::folder()?;
    let site = founded(&store_lines(&store, ""))?;
    site.run(&["admin", "topic", "create", "Orders", "--broker", "broker-b"])?;
    site.run(&["produce", "-t", "Orders", "kept"])?;
    let before_ms = await_backup(&site)?;
    // The restored time must lie before the next message.
    await_backup(&site)?;
    site.run(&["produce", "-t", "Orders", "late"])?;
    SEEDS.into_iter().try_for_each(|machine| site.kill_node(machine))?;
    std::fs::remove_dir_all(site.path(1, "data/broker-b"))?;
    site.run_on(1, &["restore", "--take-over", "--group", "broker-b", "--time", &before_ms.to_string()])?;
    SEEDS.into_iter().try_for_each(|machine| site.start_node(machine))?;
    let mut file = None;
    await_that("an old node names its file", PATIENCE, || {
        file = json(&site, &["admin", "site"]).ok().and_then(|it| it["losses"][0]["file"].as_str().map(str::to_owned));
        Ok(file.is_some())
    })?;
    let lines = std::fs::read_to_string(file.unwrap())?;
    assert!(lines.lines().count() == 1 && lines.contains(r#""body":"late""#), "{lines}");
    site.await_stored(&["kept"])
}

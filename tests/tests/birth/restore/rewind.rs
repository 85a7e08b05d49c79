//! One Raft group loses the results of a consumer whose offsets lie in another group.

use std::fs;

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::site::{SEEDS, Site};
use ledgermq_tests::store::TestStore;

use super::steps::{await_backup, await_output, store_lines};
use crate::birth::founded;
use crate::birth::recovery::{recover_together, recover_with};

const TWO_GROUPS: &str = "group_count = 2";

const READ_ORDERS: [&str; 5] = ["consume", "-t", "Orders", "-g", "billing"];

/// Creates `Orders` in broker-a, and stores two old orders, of which `billing` consumes the first.
fn furnish(site: &Site) -> Result<()> {
    site.run(&["admin", "topic", "create", "Orders", "--queues", "1", "--broker", "broker-a"])?;
    site.run(&["admin", "topic", "create", "Invoices", "--queues", "1", "--broker", "broker-b"])?;
    site.send("invoiced")?;
    await_output(site, &READ_ORDERS, |read| read.contains("invoiced"))?;
    // The order is older than the loss, so no store time shows that it must come again.
    site.send("lagging")
}

/// Lets both groups write their trails past the present offsets.
fn outlast_trails(site: &Site) -> Result<()> {
    for _ in 0..25 {
        site.run(&["produce", "-t", "Invoices", "kept"])?;
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
    Ok(())
}

fn expect_only_the_lagging_order_once_more(site: &Site) -> Result<()> {
    let mut read = String::new();
    await_that("the order comes again", PATIENCE, || {
        read += &site.run(&READ_ORDERS).unwrap_or_default();
        Ok(read.contains("lagging"))
    })?;
    ensure!(!read.contains("invoiced"), "{read}");
    Ok(())
}

#[test]
#[ignore = "drill: waits for the trails"]
fn the_restore_of_one_group_takes_the_consumers_of_the_others_back_once() -> Result<()> {
    let store = TestStore::folder()?;
    let site = founded(&format!("{TWO_GROUPS}\n{}", store_lines(&store, "")))?;
    furnish(&site)?;
    outlast_trails(&site)?;
    await_backup(&site)?;
    store.cut_off()?;
    await_output(&site, &READ_ORDERS, |read| read.contains("lagging"))?;
    site.run(&["produce", "-t", "Invoices", "lost"])?;

    for seed in SEEDS {
        site.kill_node(seed)?;
        fs::remove_dir_all(site.path(seed, "data/broker-b"))?;
    }
    store.bring_back()?;
    recover_together(&site, &SEEDS, "--take-over")?;
    let said = site.run_on(1, &["restore", "--take-over", "--group", "broker-b"])?;
    assert!(said.contains("the consumers in the other Raft groups will go back"), "{said}");
    SEEDS.iter().try_for_each(|seed| site.start_node(*seed))?;
    expect_only_the_lagging_order_once_more(&site)?;

    // A later leader finds the setback handled.
    SEEDS.iter().try_for_each(|seed| site.kill_node(*seed))?;
    SEEDS.iter().try_for_each(|seed| site.start_node(*seed))?;
    await_that("a later order is stored", PATIENCE, || Ok(site.send("later").is_ok()))?;
    await_backup(&site)?;
    let read = site.run(&READ_ORDERS)?;
    assert!(read.contains("later") && !read.contains("lagging"), "{read}");
    Ok(())
}

/// The survivor has the commit in broker-a, but not the invoice in broker-b.
#[test]
#[ignore = "drill: waits for the trails, and recovers twice"]
fn a_recovery_gives_the_offsets_one_moment_unless_they_are_kept() -> Result<()> {
    let site = founded(TWO_GROUPS)?;
    furnish(&site)?;
    outlast_trails(&site)?;
    site.kill_node(1)?;
    let (live, old) = (site.path(1, "data/broker-b"), site.path(1, "old"));
    ledgermq_tests::program::run(std::process::Command::new("cp").arg("-a").arg(&live).arg(&old))?;
    site.start_node(1)?;
    await_output(&site, &READ_ORDERS, |read| read.contains("lagging"))?;
    await_output(&site, &["produce", "-t", "Invoices", "lost"], |_| true)?;
    site.await_whole()?;
    site.lose_machine(2)?;
    site.lose_machine(3)?;
    site.kill_node(1)?;
    fs::remove_dir_all(&live)?;
    fs::rename(old, live)?;

    recover_together(&site, &[1], "--take-over")?;
    site.start_node(1)?;
    expect_only_the_lagging_order_once_more(&site)?;

    site.kill_node(1)?;
    let said = recover_with(&site, &[1], &["--take-over", "--keep-offsets"])?;
    assert!(said.contains("the other Raft groups keep their consumer offsets"), "{said}");
    site.start_node(1)?;
    await_that("a later order is stored", PATIENCE, || Ok(site.send("later").is_ok()))?;
    outlast_trails(&site)?;
    let read = site.run(&READ_ORDERS)?;
    assert!(read.contains("later") && !read.contains("lagging"), "{read}");
    Ok(())
}

//! Mistakes around a birth. Each is refused in a sentence, founds nothing, and has a way out.

use std::fs;
use std::process::Command;

use anyhow::Result;
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::site::{Service, client_address};
use serde_json::json;

use super::{BARE_NAMESRV, ONE_GROUP, empty, founded};

#[test]
fn seeds_that_disagree_found_nothing_until_they_agree() -> Result<()> {
    let site = empty()?.with_seeds(&[1, 2]);
    site.configure(1, "")?;
    site.start_node(1)?;
    let [secret, password, clock] = ["secret", "password", "clock"].map(|name| site.path(1, name));
    site.configure(2, &format!("acl.first_password_file = {password:?}"))?;
    site.expect_refusal(2, "the same on all nodes")?;
    assert!(!site.has(1, "password"), "a password was drawn");
    site.configure(2, "acl = {}")?;
    site.expect_refusal(2, "needs a first user")?;

    fs::write(&secret, "another secret of more than twenty-four bytes")?;
    fs::write(&password, "another password")?;
    for (seeds, lines, words) in [
        (&[1, 2, 3][..], String::new(), "has seeds = "),
        (&[1, 2], "cluster = 'test'".to_owned(), "has cluster = "),
        (&[1, 2], "name = 'mq-1'".to_owned(), "give each node its own `name`"),
        (&[1, 2], format!("cluster_secret_file = {secret:?}"), "has another cluster secret"),
        (&[1, 2], format!("acl.first_password_file = {password:?}"), "has acl.first_password"),
    ] {
        site.configure_with_seeds(2, seeds, &lines)?;
        site.start_node(2)?;
        site.await_waiting(1, words)?;
        site.await_waiting(2, words)?;
        site.kill_node(2)?;
    }

    site.configure(2, "")?;
    fs::write(&clock, "86400")?;
    let library = crate::clocks::library(&site.path(2, ""))?;
    site.start_node_with(2, &[("LD_PRELOAD", library.to_str().unwrap()), ("CLOCK_FILE", clock.to_str().unwrap())])?;
    site.await_waiting(1, "about 24 hours")?;
    site.await_waiting(2, "about 24 hours")?;
    site.kill_node(2)?;
    site.start_node(2)?;
    site.await_log(1, "the cluster is founded")?;
    site.await_log(2, "the cluster is founded")?;
    assert_eq!(site.cluster_id(1)?, site.cluster_id(2)?);
    Ok(())
}

#[test]
fn twins_copies_and_late_disks_are_refused() -> Result<()> {
    let site = founded(ONE_GROUP)?;
    site.send("acknowledged")?;
    assert!(site.fail_on(1, &["broker"])?.contains("in use by another process"));

    // After a power cut, all three disks are late.
    for machine in 1..=3 {
        site.kill_node(machine)?;
        site.unmount(machine)?;
    }
    (1..=3).try_for_each(|machine| site.start_node(machine))?;
    for machine in 1..=3 {
        site.await_waiting(machine, "mount the data disk")?;
    }

    site.kill_node(2)?;
    fs::remove_dir_all(site.path(2, "data"))?;
    program::run(Command::new("cp").arg("-r").arg(site.path(1, "disk")).arg(site.path(2, "data")))?;
    site.expect_refusal(2, "A copied data folder must never run")?;
    // The operator has copied the name too, so only the mark tells the difference.
    site.configure(2, "name = 'mq-1'")?;
    site.expect_refusal(2, "belongs to another data folder")?;
    site.configure(2, "")?;

    (1..=3).try_for_each(|machine| site.mount(machine))?;
    site.start_node(2)?;
    (1..=3).try_for_each(|machine| site.await_log(machine, "broker node started"))?;
    site.await_whole()?;
    site.await_leaders("voters", json!([[1, 2, 3]]))?;
    site.await_stored(&["acknowledged"])
}

#[test]
fn a_name_server_refuses_a_second_cluster_also_after_its_restart() -> Result<()> {
    let site = empty()?.with_seeds(&[1]);
    site.start_namesrvs_with(&BARE_NAMESRV)?;
    site.configure(1, "")?;
    site.start_node(1)?;
    site.await_leaders("clientAddress", json!([client_address(1, 0)]))?;
    site.configure_with_seeds(2, &[2], "")?;
    site.start_node(2)?;
    site.await_log(2, "wants the cluster name prod")?;

    // The second cluster is the only one that runs while the name server restarts. The first
    // cluster's disk is not mounted, so only the mark names that cluster.
    site.kill_node(1)?;
    site.unmount(1)?;
    fs::create_dir(site.path(1, "data"))?;
    let await_refusal = |words: &str| await_that(words, PATIENCE, || Ok(site.log(1, Service::Namesrv).contains(words)));
    site.kill_namesrvs()?;
    site.start_namesrvs_with(&BARE_NAMESRV)?;
    await_refusal("must wait until the first cluster")?;
    site.kill_namesrvs()?;
    site.start_namesrvs()?;
    await_refusal("wants the cluster name prod")?;
    site.mount(1)?;
    site.start_node(1)?;
    site.await_leaders("clientAddress", json!([client_address(1, 0)]))?;

    // The operator founds anew on machine 1, and restarts its name server.
    let old_id = site.cluster_id(1)?;
    site.lose_disk(1)?;
    fs::remove_file(site.path(1, "node.toml.born"))?;
    site.start_node(1)?;
    site.await_log(1, "restart this name server")?;
    assert_ne!(site.cluster_id(1)?, old_id);
    site.kill_namesrvs()?;
    site.start_namesrvs()?;
    site.await_leaders("clientAddress", json!([client_address(1, 0)]))?;
    site.send("founded anew")
}

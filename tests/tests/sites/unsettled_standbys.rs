//! Fail-overs with replicas that are missing, unfinished, or absent from their own layout.

use std::fs::File;

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::site::Service;
use rustix::process::Signal;

use super::broken_returns::unlist_replicas;
use super::two_sites::{EAST, GROUPS, TwoSites, WEST, machine_of};

const MESSAGES: usize = 12_000;

/// Stores some MiB in each Raft group, and waits until the standbys have them.
fn fill(sites: &TwoSites, standbys: usize) -> Result<()> {
    let input = sites.site.path(1, "input");
    std::fs::write(&input, format!("{:2000}\n", "filler").repeat(MESSAGES))?;
    sites.site.admin(&["topic", "create", "Orders"])?;
    let sent = sites.site.command(&["produce", "-t", "Orders"])?.stdin(File::open(input)?).output()?;
    ensure!(sent.status.success(), "{}", program::words(&sent));
    // A lag is shorter than this time.
    std::thread::sleep(std::time::Duration::from_secs(2));
    sites.await_roles(EAST, standbys)
}

/// Checks that the west serves all messages, and gives each Raft group three voters.
fn await_west(sites: &TwoSites) -> Result<()> {
    let admin = |words: &[&str]| sites.site.admin(&[&["-n", &WEST.namesrvs()], words].concat());
    await_that("the west's balancer runs", PATIENCE, || {
        Ok(admin(&["balance", "set", "--copy-rate", "100MiB"]).is_ok())
    })?;
    await_that("the west has all voters", PATIENCE * 2, || {
        let status = sites.status().unwrap_or_default();
        let is_whole = |group: usize| WEST.has_all(&status["groups"][group]["voters"], 3);
        Ok((0..GROUPS.len()).all(is_whole))
    })?;
    let read = sites.site.run(&["consume", "-n", &WEST.namesrvs(), "-t", "Orders"])?;
    assert_eq!(read.matches("filler").count(), MESSAGES);
    Ok(())
}

#[test]
#[ignore = "drill: six nodes and a fail-over"]
fn a_node_that_still_copies_its_only_standby_takes_part() -> Result<()> {
    let sites = TwoSites::start("")?;
    let (site, newcomer) = (&sites.site, WEST.machines[2]);
    let name = format!("mq-{newcomer}");
    site.admin(&["node", "remove", &name])?;
    fill(&sites, 1)?;
    site.admin(&["balance", "set", "--copy-rate", "256KiB"])?;
    site.admin(&["node", "keep", &name])?;
    await_that("the node copies a standby", PATIENCE, || {
        let groups = sites.status()?["groups"].as_array().cloned().unwrap_or_default();
        let mut standbys = groups.iter().filter_map(|group| group["standbys"].as_array()).flatten();
        Ok(standbys.any(|node| machine_of(node) == newcomer))
    })?;
    // The other standbys learn of the new one meanwhile.
    std::thread::sleep(std::time::Duration::from_secs(2));
    sites.cut()?;
    let said = &sites.replace_east()?[2];
    assert!(said.contains("waiting for a call") && said.contains("this site has taken over"), "{said}");
    await_west(&sites)
}

#[test]
#[ignore = "drill: six nodes and a fail-over"]
fn a_node_that_has_not_made_its_listed_standbys_takes_part() -> Result<()> {
    let sites = TwoSites::start("")?;
    let (site, empty) = (&sites.site, WEST.machines[0]);
    site.admin(&["site", "set", "--standbys", "2"])?;
    fill(&sites, 2)?;
    sites.cut()?;
    site.end(empty, Service::Node, Signal::KILL)?;
    unlist_replicas(&site.path(empty, "data"))?;
    for folder in GROUPS.map(|group| site.path(empty, "data").join(group)).iter().filter(|it| it.is_dir()) {
        std::fs::remove_dir_all(folder)?;
    }
    let said = &sites.replace_east()?[0];
    assert!(said.contains("this site has taken over"), "{said}");
    site.start_node(empty)?;
    await_west(&sites)
}

#[test]
#[ignore = "drill: six nodes and a fail-over"]
fn an_interrupted_fail_over_is_run_again() -> Result<()> {
    let sites = TwoSites::start("")?;
    let site = &sites.site;
    site.admin(&["site", "set", "--lag-max", "20s"])?;
    fill(&sites, 1)?;
    sites.cut()?;
    WEST.machines.into_iter().try_for_each(|machine| site.end(machine, Service::Node, Signal::TERM).map(drop))?;
    let mut commands = Vec::new();
    for machine in WEST.machines {
        let log = File::create(site.path(machine, "said"))?;
        commands.push(site.command_on(machine, &["fail-over"])?.stderr(log).spawn()?);
    }
    for (machine, command) in WEST.machines.into_iter().zip(&mut commands) {
        await_that("the replicas have new ids, and the command outlasts the bound", PATIENCE, || {
            let (end, said) = (command.try_wait()?, std::fs::read_to_string(site.path(machine, "said"))?);
            ensure!(end.is_none(), "the command has ended with {end:?}: {said}");
            Ok(said.contains("until the old leaders surely refuse"))
        })?;
    }
    for mut command in commands {
        command.kill()?;
        ensure!(!command.wait()?.success(), "the command has finished before its interruption");
    }
    sites.replace_east()?;
    WEST.machines.into_iter().try_for_each(|machine| site.start_node(machine))?;
    await_west(&sites)
}

//! An operator's steps on a [`Site`]: commands, waits for their effect, and work on the disks.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::process::Signal;
use serde_json::Value;

use super::{Service, Site};
use crate::cluster::{PATIENCE, await_that, cluster_info, http_get};
use crate::{network, program};

/// The topic of [`Site::send`] and [`Site::await_stored`].
const TOPIC: &str = "Orders";

/// Returns the default address for clients of a node's replica. The first replica has slot 0.
pub fn client_address(machine: u8, slot: u16) -> String {
    format!("{}:{}", network::address(machine), 10_911 + 10 * slot)
}

/// Returns the default address of a node's Raft traffic.
pub fn raft_address(machine: u8) -> String {
    format!("{}:10912", network::address(machine))
}

/// Returns the default address of a node's probes and metrics.
pub fn http_address(machine: u8) -> String {
    format!("{}:5557", network::address(machine))
}

impl Site {
    /// Runs a command that must succeed, and returns its standard output.
    pub fn run(&self, words: &[&str]) -> Result<String> {
        output_of_success(self.command(words)?)
    }

    /// Runs a command that must exit with status 1, and returns all its output.
    pub fn fail(&self, words: &[&str]) -> Result<String> {
        output_of_failure(self.command(words)?)
    }

    /// Like [`Site::command`], on a machine and with that machine's config.
    pub fn command_on(&self, machine: u8, words: &[&str]) -> Result<Command> {
        Ok(self.network().on(machine, self.command(words)?.args(["-c", &self.config(machine)])))
    }

    /// Like [`Site::run`], on a machine and with that machine's config.
    pub fn run_on(&self, machine: u8, words: &[&str]) -> Result<String> {
        output_of_success(self.command_on(machine, words)?)
    }

    /// Like [`Site::fail`], on a machine and with that machine's config.
    pub fn fail_on(&self, machine: u8, words: &[&str]) -> Result<String> {
        output_of_failure(self.command_on(machine, words)?)
    }

    /// Sends one message to the topic `Orders`.
    pub fn send(&self, body: &str) -> Result<()> {
        self.run(&["produce", "-t", TOPIC, body]).map(drop)
    }

    /// Waits until a consumer of the topic `Orders` gets all these messages.
    pub fn await_stored(&self, bodies: &[&str]) -> Result<()> {
        let has_all = |read: String| bodies.iter().all(|body| read.contains(body));
        let is_stored = || Ok(self.run(&["consume", "-t", TOPIC]).is_ok_and(has_all));
        await_that("all messages are read", PATIENCE, is_stored).map(drop)
    }

    /// Returns the status of each group's leader, by group.
    pub fn leaders(&self) -> Result<BTreeMap<String, Value>> {
        let replicas: Vec<Value> = serde_json::from_value(self.admin_json(&["raft", "status"])?)?;
        let mut leaders = BTreeMap::new();
        for leader in replicas.into_iter().filter(|replica| replica["role"] == "leader") {
            let group = leader["brokerName"].as_str().context("a replica has no broker name")?;
            leaders.insert(group.to_owned(), leader);
        }
        Ok(leaders)
    }

    /// Waits until the `key` of the leaders' status has these values, in the order of the groups.
    pub fn await_leaders(&self, key: &str, expected: Value) -> Result<()> {
        let now = || self.leaders().map(|leaders| Value::from_iter(leaders.values().map(|it| it[key].clone())));
        let seen = await_that(&format!("{key} is {expected}"), PATIENCE, || Ok(now().is_ok_and(|now| now == expected)));
        seen.map(drop).with_context(|| format!("it is {:?}", now()))
    }

    /// Waits until every name server lists these groups at the same time.
    pub fn await_listed(&self, groups: &[&str]) -> Result<()> {
        let lists_all = |info: Value| groups.iter().all(|group| info["brokerAddrTable"][*group].is_object());
        let is_listed = || Ok(self.namesrvs().split(';').all(|namesrv| cluster_info(namesrv).is_ok_and(lists_all)));
        await_that(&format!("the name servers list {groups:?}"), PATIENCE, is_listed).map(drop)
    }

    /// Waits until a node has logged `words` since its latest start.
    pub fn await_log(&self, machine: u8, words: &str) -> Result<()> {
        let is_logged = || Ok(self.log(machine, Service::Node).contains(words));
        await_that(&format!("node {machine} logs {words:?}"), PATIENCE, is_logged).map(drop)
    }

    /// Waits until a node logs `words` as its reason to wait, and shows them on `/readyz`. Checks
    /// that the node is alive and in no cluster. Returns the page.
    pub fn await_waiting(&self, machine: u8, words: &str) -> Result<String> {
        self.await_log(machine, words)?;
        let http = http_address(machine);
        let mut page = String::new();
        await_that(&format!("/readyz of node {machine} says {words:?}"), PATIENCE, || {
            page = http_get(&http, "/readyz")?;
            Ok(page.contains(words))
        })?;
        ensure!(page.starts_with("HTTP/1.1 503"), "{page}");
        ensure!(http_get(&http, "/healthz")?.starts_with("HTTP/1.1 200"), "a waiting node must count as alive");
        let has_replica = self.has(machine, "data/identity.toml") || self.has(machine, "data/broker-a");
        ensure!(!has_replica, "node {machine} has a replica");
        Ok(page)
    }

    /// Starts a node that must refuse to run, in a sentence with these `words`.
    pub fn expect_refusal(&self, machine: u8, words: &str) -> Result<()> {
        self.start_node(machine)?;
        let status = self.await_end(machine, Service::Node)?.context("the node has no exit status")?;
        let log = self.log(machine, Service::Node);
        ensure!(status.code() == Some(1) && log.contains(words), "expected {words:?}, got {status}: {log}");
        Ok(())
    }

    /// Kills a node, which must be started.
    pub fn kill_node(&self, machine: u8) -> Result<()> {
        let status = self.end(machine, Service::Node, Signal::KILL)?;
        status.map(drop).with_context(|| format!("node {machine} is not started"))
    }

    /// Kills a node as soon as the file `name` of its machine exists.
    pub fn kill_node_at(&self, machine: u8, name: &str) -> Result<()> {
        // A step of the birth takes less time than the pause between two polls.
        await_that(name, PATIENCE, || Ok((0..10_000).any(|_| self.has(machine, name))))?;
        self.kill_node(machine)
    }

    /// Kills the name servers of all seeds.
    pub fn kill_namesrvs(&self) -> Result<()> {
        self.seeds().iter().try_for_each(|seed| self.end(*seed, Service::Namesrv, Signal::KILL).map(drop))
    }

    /// Whether a machine has this file or folder.
    pub fn has(&self, machine: u8, name: &str) -> bool {
        self.path(machine, name).metadata().is_ok()
    }

    /// Returns the id of the cluster to which a node's data folder belongs.
    pub fn cluster_id(&self, machine: u8) -> Result<String> {
        let identity: toml::Table = fs::read_to_string(self.path(machine, "data/identity.toml"))?.parse()?;
        Ok(identity["cluster_id"].as_str().context("the id is no text")?.to_owned())
    }

    /// Kills a node, and deletes its data folder.
    pub fn lose_disk(&self, machine: u8) -> Result<()> {
        self.kill_node(machine)?;
        Ok(fs::remove_dir_all(self.path(machine, "data"))?)
    }

    /// Kills a node, and deletes its data folder and its mark.
    pub fn lose_machine(&self, machine: u8) -> Result<()> {
        self.lose_disk(machine)?;
        Ok(fs::remove_file(self.path(machine, "node.toml.born"))?)
    }

    /// Hides a stopped node's data folder.
    pub fn unmount(&self, machine: u8) -> Result<()> {
        Ok(fs::rename(self.path(machine, "data"), self.path(machine, "disk"))?)
    }

    /// Puts the hidden data folder in the place of the present one in one step, as a mount does.
    pub fn mount(&self, machine: u8) -> Result<()> {
        renameat_with(CWD, self.path(machine, "disk"), CWD, self.path(machine, "data"), RenameFlags::EXCHANGE)?;
        Ok(fs::remove_dir_all(self.path(machine, "disk"))?)
    }
}

fn output_of_success(mut command: Command) -> Result<String> {
    Ok(String::from_utf8(program::run(&mut command)?.stdout)?)
}

fn output_of_failure(mut command: Command) -> Result<String> {
    let output = program::output(&mut command)?;
    let words = program::words(&output);
    ensure!(output.status.code() == Some(1), "{command:?} ended with {}: {words}", output.status);
    Ok(words)
}

//! Tests Apache's C++ client through the Python client built on it. The scenarios are in
//! `tests/python`.
//!
//! PyPI has a prebuilt library for x86-64 only.
#![cfg(target_arch = "x86_64")]

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use ledgermq_tests::built_once::built_once;
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that};
use ledgermq_tests::together::{self, Scenario};
use ledgermq_tests::trimmed::create_trimmed;
use ledgermq_tests::wire::{Connection, code};
use ledgermq_tests::{program, replicas};

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python");

/// Returns the folder with the C++ client's Python package. The first call downloads the package.
fn installed() -> Result<PathBuf> {
    built_once("cpp-client", Path::new(PROJECT), |dir| {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--upgrade", "--no-deps", "--require-hashes", "--only-binary", ":all:"]);
        pip.args(["-r", "requirements.txt", "--target"]).arg(dir).current_dir(PROJECT);
        program::run(&mut pip).map(drop).context("pip cannot install the client (the first run needs PyPI)")
    })
}

fn topic_of(scenario: &str) -> String {
    format!("cpp-{scenario}")
}

/// Runs a scenario in its own process.
fn play(cluster: &Cluster, package: &Path, scenario: &str) -> Result<()> {
    let topic = topic_of(scenario);
    let mut namesrv = Connection::open(cluster.namesrv())?;
    let fields = [("topic", topic.clone())];
    await_that("the topic has a route", PATIENCE, || Ok(namesrv.call(code::ROUTE, &fields, &[])?.code == 0))?;
    // The scenarios send before they listen, and this client starts at the end of a trimmed queue.
    let listeners = format!("{topic}-listeners");
    program::run(&mut cluster.admin(&["subscription", "set", &listeners])?)?;
    program::run(
        &mut cluster.admin(&["offset", "reset", "--yes", "-g", &listeners, "-t", &topic, "--time", "first"])?,
    )?;
    // The library writes its logs below the home folder.
    let home = tempfile::tempdir()?;
    let mut python = program::tied(Path::new("python3"))?;
    python.arg(Path::new(PROJECT).join("scenarios.py")).args([cluster.namesrv(), &topic, scenario]);
    program::run(python.env("PYTHONPATH", package).env("HOME", home.path()).env_remove("NAMESRV_ADDR")).map(drop)
}

fn play_together(names: &[&str]) {
    let package = installed().unwrap();
    let mut cluster =
        Cluster::builder().without_users("the Python scenarios do not sign their requests").start().unwrap();
    cluster.await_led(&[(1, 1), (2, 1), (3, 1)]).unwrap();
    create_trimmed(&cluster, &Vec::from_iter(names.iter().map(|name| topic_of(name)))).unwrap();
    let plays: Vec<_> = names.iter().map(|name| (*name, || play(&cluster, &package, name))).collect();
    together::play(&plays.iter().map(|(name, play)| -> Scenario<'_> { (name, play) }).collect::<Vec<_>>()).unwrap();
    replicas::judge(&mut cluster).unwrap();
}

/// The main paths must work for the C++ library, which C, Python and PHP programs use too. It
/// writes its own JSON, with numbers as strings.
#[test]
fn main_paths() {
    play_together(&["push", "order", "batch", "odd-properties"]);
}

/// A message that a C++ consumer sends back for retry must be redelivered.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn a_message_that_was_given_back_comes_again() {
    play_together(&["retry"]);
}

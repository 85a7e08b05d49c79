//! Today's program offers all that the released one offered. `tests/data/interfaces` holds the record; docs/testing.md explains it.

mod facts;
mod record;
mod session;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use ledgermq_tests::cluster::PATIENCE;
use ledgermq_tests::program;

use self::record::{Facts, Record};
use self::session::Session;

fn help(command: &str) -> Result<String> {
    let output = program::run(Command::new(program::ledgermq()?).args(command.split(' ').skip(1)).arg("-h"))?;
    Ok(program::words(&output))
}

fn add_with_subcommands(record: &mut Record, command: &str) {
    record.add(command);
    for name in facts::subcommands(&help(command).unwrap()) {
        add_with_subcommands(record, &format!("{command} {name}"));
    }
}

/// Would break: a command line in somebody's script.
#[test]
fn released_commands_and_options_stay() {
    let mut record = Record::read("commands.txt");
    if record::released_sources().is_some() {
        add_with_subcommands(&mut record, "ledgermq");
    }
    record.check(Duration::ZERO, |command| Ok(facts::of_help(command, &help(command)?)));
}

/// Would break: a call of one of our scripts, or a dashboard of the client's metrics.
#[test]
fn released_names_in_scripts_and_the_client_stay() {
    let root = record::released_sources().unwrap_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    Record::read("sources.txt").check(Duration::ZERO, |file| {
        let text = std::fs::read_to_string(root.join(file))?;
        Ok(if file.ends_with(".rs") { facts::of_metric_macros(&text) } else { facts::of_script(&text) })
    });
}

fn http(address: &str, request: &str) -> Result<Facts> {
    let (mut stream, mut answer) = (TcpStream::connect(address)?, String::new());
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(format!("{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes())?;
    stream.read_to_string(&mut answer)?;
    Ok(facts::of_http(&answer))
}

/// Would break: config files, probes, dashboards, and programs that read JSON or exit codes.
#[test]
fn released_outputs_and_config_keys_stay() {
    let mut session = Session::start().unwrap();
    Record::read("http.txt").check(PATIENCE, |request| http(&session.cluster.leader()?.http, request));
    Record::read("running.txt").check(PATIENCE, |line| session.observe(line));
    session.cluster.stop().unwrap();
    Record::read("stopped.txt").check(Duration::ZERO, |line| session.observe(line));
}

/// Would break: programs that read the reports of benchmarks and drills.
#[test]
#[ignore = "drill: each report takes seconds of load"]
fn released_reports_stay() {
    let session = Session::start().unwrap();
    Record::read("reports.txt").check(PATIENCE, |line| session.observe(line));
}

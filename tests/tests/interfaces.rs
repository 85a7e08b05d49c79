//! Checks that the current program still offers every interface of each released version.
//! `tests/data/interfaces` holds the record of them; docs/internals/contributing.md explains it.

mod console;
mod facts;
mod record;
mod session;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use ledgermq_tests::cluster::PATIENCE;
use ledgermq_tests::program;

use self::console::Console;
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

/// Released commands and options must remain, because users' scripts rely on them.
#[test]
fn released_commands_and_options_stay() {
    // The records share most commands, and each help costs a start of the program.
    let mut helps = BTreeMap::new();
    for folder in record::folders() {
        let mut record = Record::read(&folder, "commands.txt");
        if record::released_sources().is_some() {
            add_with_subcommands(&mut record, "ledgermq");
        }
        record.check(Duration::ZERO, |command| {
            if !helps.contains_key(command) {
                helps.insert(command.to_owned(), help(command)?);
            }
            Ok(facts::of_help(command, &helps[command]))
        });
    }
}

/// Released options and variables of our scripts must remain. So must the config keys and metrics
/// that the generated pages and the client name.
#[test]
fn released_names_in_scripts_and_the_client_stay() {
    let root = record::released_sources().unwrap_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    for folder in record::folders() {
        Record::read(&folder, "sources.txt").check(Duration::ZERO, |file| {
            let text = std::fs::read_to_string(root.join(file))?;
            Ok(match file.rsplit('.').next() {
                Some("rs") => facts::of_metric_macros(&text),
                Some("md") => facts::of_generated_page(&text),
                Some("py") => facts::of_python_script(&text),
                _ => facts::of_script(&text),
            })
        });
    }
}

fn http(address: &str, request: &str) -> Result<Facts> {
    let (mut stream, mut answer) = (TcpStream::connect(address)?, String::new());
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(format!("{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes())?;
    stream.read_to_string(&mut answer)?;
    Ok(facts::of_http(&answer))
}

/// Released config keys, HTTP endpoints, metrics, JSON output and exit codes must remain.
#[test]
fn released_outputs_and_config_keys_stay() {
    for folder in record::folders() {
        let mut session = Session::start(&folder).unwrap();
        Record::read(&folder, "http.txt").check(PATIENCE, |request| http(&session.cluster.leader()?.http, request));
        Record::read(&folder, "running.txt").check(PATIENCE, |line| session.observe(line));
        session.cluster.stop().unwrap();
        Record::read(&folder, "stopped.txt").check(Duration::ZERO, |line| session.observe(line));
    }
}

/// The console's routes and its JSON API must remain. So must the JSON output and exit codes of the
/// commands that need seeds or a store. Releases before 0.3.0 have neither record.
#[test]
fn released_outputs_of_the_console_and_of_a_seeded_cluster_stay() {
    for folder in record::folders().filter(|folder| folder.join("seeded.txt").is_file()) {
        let session = Session::start_seeded(&folder).unwrap();
        let console = Console::of(&session.cluster).unwrap();
        let description = console.description().unwrap();
        let mut api = Record::read(&folder, "api.txt");
        if record::released_sources().is_some() {
            description.operations().iter().for_each(|operation| api.add(operation));
        }
        api.check(Duration::ZERO, |operation| description.facts(operation));
        Record::read(&folder, "seeded.txt").check(PATIENCE, |line| session.observe(line));
        Record::read(&folder, "console.txt").check(PATIENCE, |request| console.observe(request));
    }
}

/// The released JSON reports of benchmarks and drills must keep their shape.
#[test]
#[ignore = "release: each report takes seconds of load"]
fn released_reports_stay() {
    for folder in record::folders() {
        let session = Session::start(&folder).unwrap();
        Record::read(&folder, "reports.txt").check(PATIENCE, |line| session.observe(line));
    }
}

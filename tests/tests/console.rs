//! The web console, in headless Chromium and as a server. `tests/console/tour.js` has the steps.

mod letters;
mod manual;
mod proxy;
mod repeats;
mod team;
mod visitor;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use ledgermq_protocol::extension::code::LEDGER_LINK_STAGE;
use ledgermq_protocol::link::{LinkState, Progress, Stage, Step};
use ledgermq_protocol::names::TRACE_TOPIC;
use ledgermq_tests::built_once::built_once;
use ledgermq_tests::cluster::{Cluster, GROUP, Node, PATIENCE, await_that, cluster_info_by, http_get};
use ledgermq_tests::shop::{self, Shop};
use ledgermq_tests::user::User;
use ledgermq_tests::wire::{Connection, code, send_fields};
use ledgermq_tests::{load, program};
use serde_json::Value;

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/console");

/// The reason of the tests that use [`await_view`].
const UNSIGNED: &str = "the test reads the console's views without signing in";

/// Returns a copy of the project with its packages, which stay out of the repository.
fn installed() -> Result<PathBuf> {
    built_once("console", Path::new(PROJECT), |dir| {
        for file in std::fs::read_dir(PROJECT)? {
            let file = file?;
            std::fs::copy(file.path(), dir.join(file.file_name()))?;
        }
        let mut npm = Command::new("npm");
        npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(dir);
        program::run(&mut npm).map(drop).context("npm cannot install Playwright (the first run needs the npm registry)")
    })
}

fn url(cluster: &Cluster) -> Result<String> {
    let file: Value = serde_json::from_slice(&std::fs::read(cluster.dir().join("cluster.json"))?)?;
    Ok(file["console"].as_str().context("`ledgermq dev` has started no console")?.to_owned())
}

/// Waits until the part of a view at the JSON pointer `part` passes a check.
fn await_view(cluster: &Cluster, path: &str, part: &str, check: impl Fn(&Value) -> bool) -> Result<()> {
    let url = url(cluster)?;
    let holds = || {
        let response = http_get(url.trim_start_matches("http://"), &format!("/api/v1/{path}"))?;
        let view: Value = serde_json::from_str(response.split_once("\r\n\r\n").context("no body")?.1)?;
        Ok(view.pointer(part).is_some_and(&check))
    };
    await_that(&format!("{part} of {path} is right"), PATIENCE, holds).map(drop)
}

/// Returns the command that runs a script of `tests/console` against the console at `url`.
fn browser(script: &str, url: &str) -> Result<Command> {
    program::require("chromium", "chromium")?;
    let mut node = program::tied(Path::new("node"))?;
    node.arg(installed()?.join(script)).env("CONSOLE", url);
    Ok(node)
}

fn tour(cluster: &Cluster, state: &str) -> Result<()> {
    let mut node = browser("tour.js", &url(cluster)?)?;
    node.arg(state).env("HOSTILE", shop::HOSTILE);
    node.env("ADMIN_PASSWORD", User::read(&cluster.credentials())?.password);
    let status = node.env("CLUSTER_DIR", cluster.dir()).env("PROGRAM", program::ledgermq()?).status()?;
    let log = std::fs::read_to_string(cluster.dir().join("console.log"))?;
    ensure!(
        status.success() && !log.contains("panicked"),
        "the tour of the {state} cluster has failed. The console's log:\n{log}"
    );
    Ok(())
}

/// A person who waits for a move must see how far it is, and why it has stopped.
#[test]
fn a_mirror_shows_its_progress() -> Result<()> {
    let cluster = Cluster::builder().without_users(UNSIGNED).start()?;
    let mut progress = Progress::default();
    (progress.bytes, progress.copied_until_ms, progress.problem) = (3 << 20, Some(0), Some("<b>gap".to_owned()));
    let state = LinkState { stage: Stage::Mirror, run: 1, step: 1, progress };
    let step = Step::to(state).encode([].into_iter());
    Connection::open(cluster.leader()?.address())?.call(LEDGER_LINK_STAGE, &[], &step)?.success("a first step")?;
    await_view(&cluster, "migration", "/links/0/lag_seconds", |lag| lag.as_u64() > Some(1 << 30))?;
    let page = http_get(url(&cluster)?.trim_start_matches("http://"), "/migration")?;
    assert!([">stopped<", "3.0 MiB", "&lt;b&gt;gap"].iter().all(|words| page.contains(words)), "{page}");
    Ok(())
}

/// A person must be able to do all that the manual promises, on three Raft groups with users.
#[test]
#[ignore = "drill: needs the whole machine for minutes"]
fn a_browser_goes_through_every_page() -> Result<()> {
    let cluster = Cluster::builder().options(&shop::CLUSTER).start()?;
    tour(&cluster, "empty")?;
    let _shop = Shop::open(&cluster)?;
    tour(&cluster, "busy")
}

#[test]
fn the_script_of_the_pages_is_well_typed() -> Result<()> {
    let mut tsc = Command::new(installed()?.join("node_modules/.bin/tsc"));
    tsc.args(
        "--noEmit --allowJs --checkJs --strict --noUnusedLocals --target es2022 --moduleDetection force".split(' '),
    );
    program::run(tsc.arg(Path::new(PROJECT).join("../../cli/console/assets/console.js"))).map(drop)
}

/// Anybody who reaches the console of a cluster without users could delete every topic.
#[test]
fn without_users_the_console_serves_only_its_machine() -> Result<()> {
    let cluster = Cluster::builder().without_users("such a cluster is the subject").start()?;
    let mut command = program::tied(&program::ledgermq()?)?;
    command.args(["console", "--listen", "0.0.0.0:0", "-n", cluster.namesrv()]);
    let (mut console, mut line) = (command.stdout(Stdio::piped()).spawn()?, String::new());
    BufReader::new(console.stdout.take().unwrap()).read_line(&mut line)?;
    let address = line.trim().strip_prefix("console at http://").context(line.clone())?;
    let page = http_get(address, "/topics");
    console.kill()?;
    console.wait()?;
    // A cluster that answers too late for the start is found out by the first request instead.
    let expected = if address.starts_with("127.0.0.1:") { "Create a topic" } else { "The cluster has no users" };
    assert!(page?.contains(expected), "{line}");
    Ok(())
}

/// The name servers forget a Raft group whose replicas are all down. Each view must say so.
#[test]
fn every_view_names_a_raft_group_that_has_vanished() -> Result<()> {
    let reason = "the test places two groups by hand, so that only one loses its majority";
    let cluster =
        Cluster::builder().nodes(5, reason).groups(2, reason).listed(reason).without_users(UNSIGNED).start()?;
    let admin = |line: &str| program::run(&mut cluster.admin(&Vec::from_iter(line.split(' ')))?);
    load::create_everywhere(&cluster, "T")?;
    admin("subscription set g")?;
    admin("raft remove 4 5 -g broker-a --yes")?;
    admin("raft remove 1 2 -g broker-b --yes")?;
    await_view(&cluster, "cluster", "/groups/1/leader", Value::is_string)?;
    // A replica that has not heard of its removal would keep the Raft group listed.
    await_that("the removed replicas of broker-b are unlisted", PATIENCE, || {
        let listed = cluster_info_by(cluster.namesrv(), Connection::open)?;
        let addresses = listed["brokerAddrTable"]["broker-b"]["brokerAddrs"].as_object().context("no broker-b")?;
        let has_left = |node: Node| addresses.values().all(|address| *address != node.groups["broker-b"]);
        Ok(has_left(cluster.node(1)?) && has_left(cluster.node(2)?))
    })?;
    (3..=5).try_for_each(|node| cluster.kill(node))?;
    await_view(&cluster, "cluster", "/groups/1/is_listed", |is_listed| is_listed == false)?;
    for line in ["offset remove -g g -t T", "offset reset -g g -t T --time first", "subscription prune --unused-for 1h"]
    {
        let refused = program::output(&mut cluster.admin(&Vec::from_iter(line.split(' ')))?)?;
        assert!(!refused.status.success() && program::words(&refused).contains("broker-b"), "{line}: {refused:?}");
    }
    for path in ["topic?name=T", "group?name=g", "delayed", "transactions", "dead-letters?group=g", "migration"] {
        await_view(&cluster, path, "/gaps/0/raft_group", |name| name == "broker-b")?;
    }
    for path in ["messages?topic=T", "messages?topic=T&find=k", "messages?topic=T&text=x"] {
        await_view(&cluster, path, "/result/known/gaps/0/raft_group", |name| name == "broker-b")?;
    }
    Ok(())
}

/// The newest messages of a topic must not depend on the number of its queues.
#[test]
fn the_newest_messages_are_found_among_many_queues() -> Result<()> {
    const QUEUES: i32 = 60;
    let cluster = Cluster::builder().without_users(UNSIGNED).start()?;
    program::run(&mut cluster.admin(&["topic", "create", "T", "--queues", &QUEUES.to_string()])?)?;
    let mut leader = Connection::open(&cluster.await_leading(GROUP)?)?;
    // The last 40 messages share one queue.
    for (n, queue) in (0..QUEUES).chain([7; 40]).enumerate() {
        let fields = send_fields("tests", "T", queue, "");
        leader.call(code::SEND_V2, &fields, n.to_string().as_bytes())?.success("a send")?;
    }
    let bodies = |messages: &Value| Vec::from_iter((0..50).map(|row| messages[row]["preview"].clone()));
    let newest = Vec::from_iter((50..100).rev().map(|n: u32| Value::from(n.to_string())));
    await_view(&cluster, "messages?topic=T", "/result/known/messages", |messages| bodies(messages) == newest)
}

/// A part of the traced events must not look like all of them.
#[test]
fn the_page_of_a_message_says_when_it_leaves_traces_out() -> Result<()> {
    let cluster = Cluster::builder().without_users(UNSIGNED).start()?;
    program::run(&mut cluster.admin(&["topic", "create", "T"])?)?;
    let mut leader = Connection::open(&cluster.await_leading(GROUP)?)?;
    for (id, count, is_cut) in [("FEW", 3, false), ("MANY", 70, true)] {
        let (unique, key) = (format!("UNIQ_KEY\u{1}{id}\u{2}"), format!("KEYS\u{1}{id}\u{2}"));
        leader.call(code::SEND_V2, &send_fields("tests", "T", 0, &unique), b"order")?.success("a send")?;
        for time_ms in 0..count {
            let event = format!("Pub\u{1}{time_ms}\u{1}\u{1}shop\u{1}T\u{1}{id}\u{2}");
            let fields = send_fields("tests", TRACE_TOPIC, 0, &key);
            leader.call(code::SEND_V2, &fields, event.as_bytes())?.success("a trace")?;
        }
        let path = format!("message?topic=T&id={id}");
        await_view(&cluster, &path, "", |view| view["trace"][2].is_string() && view["is_trace_cut"] == is_cut)?;
        let page = http_get(url(&cluster)?.trim_start_matches("http://"), &format!("/{path}"))?;
        assert_eq!(page.contains("may have further events"), is_cut, "{page}");
    }
    Ok(())
}

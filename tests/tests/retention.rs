//! Tests retention with real processes that are killed meanwhile. The log must stay short, no
//! retained message may be lost, all replicas must start at the same message, and no member may be
//! cut off.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{Cluster, Node, PATIENCE, POLL, await_that, report};
use ledgermq_tests::history::{Event, History, queue_number};
use ledgermq_tests::load::{self, Load, Plan, QUEUES};
use ledgermq_tests::wire::{self, Connection, code};
use ledgermq_tests::{payload, program, replicas};

/// Bytes of a segment.
const SEGMENT: u64 = 1 << 20;

/// The configured `retention_bytes`.
const KEPT: u64 = 6 * SEGMENT;

/// Options of `ledgermq dev` for the cluster of the retention tests.
const OPTIONS: [&str; 6] = ["--segment-mib", "1", "--set", "retention_bytes=6291456", "--set", "retention_ms=0"];

/// Number of segments allowed beyond [`KEPT`]: the active one, one that can only be deleted as a
/// whole, and files prepared for future segments.
const MORE_SEGMENTS: u64 = 5;

/// UPDATE_BROKER_CONFIG.
const UPDATE_CONFIG: i32 = 25;

/// RocketMQ's request code GET_EARLIEST_MSG_STORETIME.
const EARLIEST: i32 = 32;

/// Bytes of the log's files on a node.
fn log_bytes(node: &Node) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(node.data_dir.join("broker-a/log"))? {
        // A file may be deleted while the folder is read.
        bytes += entry?.metadata().map_or(0, |file| file.len());
    }
    Ok(bytes)
}

/// Waits until the log of every node is as short as it should be.
fn await_short_logs(cluster: &Cluster) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let bytes = cluster.nodes()?.iter().map(log_bytes).collect::<Result<Vec<_>>>()?;
        if bytes.iter().all(|bytes| *bytes <= KEPT + MORE_SEGMENTS * SEGMENT) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the logs have {bytes:?} bytes, {KEPT} are to be kept");
        std::thread::sleep(POLL);
    }
}

/// Waits until retention has caught up, then disables it so that the queues' minimum offsets stay
/// fixed.
fn settle(cluster: &Cluster) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    for node in cluster.nodes()? {
        loop {
            let end = cluster.figure(node.id, "ledgermq_log_end_bytes")?;
            let begin = log_begin(&node)?;
            if end - begin <= KEPT {
                break;
            }
            ensure!(Instant::now() < deadline, "the log of node {} still has {begin}..{end}", node.id);
            std::thread::sleep(POLL);
        }
    }
    let mut leader = Connection::open(cluster.await_leader(None)?.address())?;
    leader.call(UPDATE_CONFIG, &[], b"ledgermq.retention_bytes=0")?.success("UPDATE_BROKER_CONFIG")?;
    Ok(())
}

/// Returns the position at which a node's log starts, from the name of its first segment.
fn log_begin(node: &Node) -> Result<u64> {
    let mut begin = None;
    for entry in std::fs::read_dir(node.data_dir.join("broker-a/log"))? {
        let name = entry?.file_name().into_string().unwrap_or_default();
        if let Ok(base) = name.parse::<u64>() {
            begin = Some(begin.map_or(base, |begin: u64| begin.min(base)));
        }
    }
    begin.context("a log without a segment")
}

fn ask(leader: &Node, code: i32, topic: &str, queue: i32, more: &[(&'static str, String)], field: &str) -> Result<u64> {
    let mut fields = vec![("topic", topic.to_owned()), ("queueId", queue.to_string())];
    fields.extend_from_slice(more);
    let answer = Connection::open(leader.address())?.call(code, &fields, &[])?.success(field)?;
    Ok(answer.number(field)? as u64)
}

/// Returns the minimum offset of each queue of the topic.
fn begins(leader: &Node, topic: &str) -> Result<Vec<u64>> {
    (0..QUEUES).map(|queue| ask(leader, code::MIN_OFFSET, topic, queue, &[], "offset")).collect()
}

/// Checks that every acknowledged message that retention keeps is stored once, without gaps.
/// Returns their number.
fn check_kept(history: &History, broker: &str, begins: &[u64]) -> Result<usize> {
    let (mut sent, mut acked, mut read) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
    for event in &history.events {
        match event {
            Event::Invoke { process, op, hash, .. } => drop(sent.insert((process.clone(), *op), hash.clone())),
            Event::Ok { process, op, queue, offset, .. } => acked.push(((process.clone(), *op), *queue, *offset)),
            Event::Final { queue, offset, hash, .. } => {
                ensure!(read.insert((*queue, *offset), hash.clone()).is_none(), "{queue}#{offset} was read twice");
            }
            _ => {}
        }
    }
    for (queue, begin) in begins.iter().enumerate() {
        let queue = queue_number(broker, queue as i32);
        let offsets: Vec<u64> = read.keys().filter(|(of, _)| *of == queue).map(|(_, offset)| *offset).collect();
        ensure!(offsets.first().is_none_or(|first| first == begin), "queue {queue} begins at {begin}: {offsets:?}");
        ensure!(
            offsets.windows(2).all(|pair| pair[0] + 1 == pair[1]),
            "{BROKEN_PROMISE}: queue {queue} has a gap: {offsets:?}"
        );
    }
    let mut kept = 0;
    for (call, queue, offset) in acked {
        let begin = (0..QUEUES).find(|id| queue_number(broker, *id) == queue).map(|id| begins[id as usize]);
        if offset < begin.context("an unknown queue")? {
            continue;
        }
        kept += 1;
        let there = read.get(&(queue, offset));
        ensure!(
            there == sent.get(&call),
            "{BROKEN_PROMISE}: {call:?}, acknowledged as {queue}#{offset}, is lost or altered"
        );
    }
    Ok(kept)
}

/// Runs `ledgermq consume` as the group `late` and returns the queue and offset of each message.
fn consume(cluster: &Cluster, topic: &str, more: &[&str]) -> Result<Vec<(u64, u64)>> {
    let mut command = cluster.command()?;
    command.args(["consume", "--topic", topic, "--group", "late", "--json"]).args(more);
    let done = program::output(&mut command)?;
    ensure!(done.status.success(), "consume: {}", program::words(&done));
    let number = |message: &serde_json::Value, name: &str| message[name].as_u64().context("not a message");
    String::from_utf8_lossy(&done.stdout)
        .lines()
        .map(|line| {
            let message: serde_json::Value = serde_json::from_str(line)?;
            Ok((number(&message, "queue")?, number(&message, "queue_offset")?))
        })
        .collect()
}

fn inspect(command: &str, folder: &Path) -> Result<()> {
    let done =
        program::output(std::process::Command::new(program::ledgermq()?).args(["inspect", command]).arg(folder))?;
    ensure!(done.status.success(), "inspect {command}: {}", program::words(&done));
    Ok(())
}

/// Retention must not delete too early, must leave all replicas with the same start, and must not
/// let files pile up.
#[test]
fn a_log_that_is_kept_short_loses_nothing_that_it_keeps() {
    let mut cluster = Cluster::builder().options(&OPTIONS).start().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let plan = Plan { topic: "short".into(), producers: 4, size: 8_192 };
    let load = Load::start(cluster.namesrv(), dir.path(), &plan).unwrap();
    load.await_acked(100).unwrap();
    assert_eq!(consume(&cluster, "short", &["--max", "8"]).unwrap().len(), 8);
    for _ in 0..4 {
        load.await_acked(800).unwrap();
        let leader = cluster.await_leader(None).unwrap();
        cluster.kill(leader.id).unwrap();
        cluster.await_leader(Some(leader.id)).unwrap();
        load.await_acked(400).unwrap();
        cluster.restart(leader.id).unwrap();
    }
    load.await_acked(2_000).unwrap();
    let acked = load.acked();
    let files = load.stop().unwrap();
    await_short_logs(&cluster).unwrap();
    settle(&cluster).unwrap();

    let leader = cluster.await_leader(None).unwrap();
    let begins = begins(&leader, "short").unwrap();
    assert!(begins.iter().all(|begin| *begin > 0), "{begins:?}");
    let history = load::history(&cluster, "short", &files).unwrap();
    let kept = check_kept(&history, "broker-a", &begins).unwrap();
    assert!((300..acked as usize).contains(&kept), "{kept} of {acked}");

    // A pull below the minimum offset must be told where to continue.
    let mut connection = Connection::open(leader.address()).unwrap();
    let fields = load::pull_fields("short", 0, 0);
    let answer = connection.call(code::PULL, &fields, &[]).unwrap();
    assert_eq!(
        (answer.code, answer.number("nextBeginOffset").unwrap() as u64),
        (code::OFFSET_MOVED, begins[0]),
        "{answer:?}"
    );
    let at = |ms: u64| [("timestamp", ms.to_string())];
    assert_eq!(ask(&leader, code::SEARCH_OFFSET, "short", 1, &at(1), "offset").unwrap(), begins[1]);
    let earliest = ask(&leader, EARLIEST, "short", 2, &[], "timestamp").unwrap();
    assert_eq!(ask(&leader, code::SEARCH_OFFSET, "short", 2, &at(earliest), "offset").unwrap(), begins[2]);
    let gone = connection.call(code::VIEW_MESSAGE, &[("offset", "48".to_owned())], &[]).unwrap();
    assert!(gone.code == 1 && gone.remark.contains("no message at"), "{gone:?}");

    // A consumer whose offset was deleted must continue with the first retained message.
    let read = consume(&cluster, "short", &[]).unwrap();
    let finals: Vec<_> = history.events.iter().filter(|event| matches!(event, Event::Final { .. })).collect();
    assert_eq!(read.len(), finals.len());
    for (queue, begin) in begins.iter().enumerate() {
        assert_eq!(read.iter().filter(|(of, _)| *of == queue as u64).map(|(_, offset)| offset).min(), Some(begin));
    }

    let folders = replicas::folders(&cluster).unwrap();
    replicas::judge(&mut cluster).unwrap();
    for folder in &folders {
        inspect("verify", &folder.join("broker-a")).unwrap();
    }
    report(&format!(
        "{acked} messages acknowledged over 4 kills of the leader, {kept} kept from {begins:?} on: none lost"
    ));
}

/// A topic's retention must go on under each new leader, and leave the other topics whole.
#[test]
fn a_topic_expires_beside_one_that_is_kept() {
    let mut cluster = Cluster::builder().options(&["--segment-mib", "1"]).start().unwrap();
    let retain = |cluster: &Cluster, time: &str| {
        program::run(&mut cluster.admin(&["topic", "create", "clicks", "--yes", "--retention", time]).unwrap())
            .unwrap();
    };
    let loads = ["clicks", "audit"].map(|topic| {
        let (dir, plan) = (tempfile::tempdir().unwrap(), Plan { topic: topic.into(), producers: 2, size: 512 });
        let load = Load::start(cluster.namesrv(), dir.path(), &plan).unwrap();
        load.await_acked(100).unwrap();
        (topic, load, dir)
    });
    retain(&cluster, "2s");
    for _ in 0..3 {
        let leader = cluster.await_leader(None).unwrap();
        let before = begins(&leader, "clicks").unwrap();
        await_that("the leader trims", PATIENCE, || Ok(begins(&leader, "clicks")? > before)).unwrap();
        cluster.kill(leader.id).unwrap();
        cluster.await_leader(Some(leader.id)).unwrap();
        cluster.restart(leader.id).unwrap();
    }
    retain(&cluster, "default");
    for (topic, load, _dir) in loads {
        load.await_acked(100).unwrap();
        let (acked, files) = (load.acked() as usize, load.stop().unwrap());
        let begins = begins(&cluster.await_leader(None).unwrap(), topic).unwrap();
        let kept = check_kept(&load::history(&cluster, topic, &files).unwrap(), "broker-a", &begins).unwrap();
        assert_eq!(kept >= acked, topic == "audit", "{topic} has kept {kept} of {acked}, from {begins:?} on");
    }
    replicas::judge(&mut cluster).unwrap();
}

/// An idle log must stop growing even if the pending delayed and half messages exceed
/// `retention_bytes`. Copying them forward to the log's end must not push out the newest other
/// messages either.
#[test]
fn a_log_comes_to_rest_when_more_waits_than_is_to_be_kept() {
    const SENDS: u64 = 700;
    const BODY_BYTES: u64 = 64 << 10;
    /// Time for eight retention checks by the leader. A slow machine makes fewer, which does not
    /// fail the test.
    const AT_REST: Duration = Duration::from_secs(2);
    let mut cluster = Cluster::builder().options(&["--segment-mib", "1"]).start().unwrap();
    let leader = cluster.await_leader(None).unwrap();
    let mut connection = Connection::open(leader.address()).unwrap();
    let waiting = SENDS * 3 / 7;
    for n in 0..SENDS {
        let properties = if n % 7 < 3 { "TIMER_DELAY_SEC\u{1}3600\u{2}" } else { "" };
        let fields = wire::send_fields("tests", "resting", 0, properties);
        let body = payload::make(&n.to_string(), BODY_BYTES as usize);
        connection.call(code::SEND_V2, &fields, &body).unwrap().success("a send").unwrap();
    }
    let figure = |name| cluster.figure(leader.id, name).unwrap();
    let sent_end = figure("ledgermq_log_end_bytes");
    let bound = format!("ledgermq.retention_bytes={KEPT}");
    connection.call(UPDATE_CONFIG, &[], bound.as_bytes()).unwrap().success("UPDATE_BROKER_CONFIG").unwrap();

    // Upper bound of the log space for one copy of the pending messages: headers and the unused
    // ends of segments add less than a quarter to their bodies.
    let copies_bytes = waiting * BODY_BYTES * 5 / 4;
    let mut moved = (sent_end, Instant::now());
    await_that("the log is short and has stopped growing", PATIENCE, || {
        let end = figure("ledgermq_log_end_bytes");
        ensure!(end - sent_end <= copies_bytes, "the log grew by {} bytes without clients", end - sent_end);
        if end != moved.0 {
            moved = (end, Instant::now());
        }
        Ok(end - log_begin(&leader)? <= KEPT + copies_bytes && moved.1.elapsed() >= AT_REST)
    })
    .unwrap();
    assert_eq!(figure("ledgermq_delayed_messages"), waiting);
    assert!(figure("ledgermq_retention_carried_bytes_total") >= copies_bytes / 2);
    let kept_bytes = load::drain(&cluster, "resting").unwrap().len() as u64 * BODY_BYTES;
    assert!((KEPT / 4..=KEPT).contains(&kept_bytes), "{kept_bytes} bytes of other messages are kept");
    replicas::judge(&mut cluster).unwrap();
}

/// Retention must keep the entries that a stopped member still needs.
#[test]
#[ignore = "drill: a rare combination"]
fn a_member_that_is_down_holds_the_log_back() {
    let mut cluster = Cluster::legacy(&OPTIONS).start().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let plan = Plan { topic: "held".into(), producers: 4, size: 8_192 };
    let load = Load::start(cluster.namesrv(), dir.path(), &plan).unwrap();
    load.await_acked(200).unwrap();
    let down = cluster.follower().unwrap();
    cluster.kill(down.id).unwrap();
    // Upper bound of the messages that the killed follower has: those acknowledged so far, plus
    // those in flight.
    let has = load.acked() + 8;
    load.await_acked(2_500).unwrap();
    let leader = cluster.await_leader(None).unwrap();
    let gone: u64 = begins(&leader, "held").unwrap().iter().sum();
    assert!(gone <= has, "{gone} messages are gone, the member has {has} at most");
    assert!(log_bytes(&leader).unwrap() > KEPT + MORE_SEGMENTS * SEGMENT);
    // A new leader must keep the entries that the stopped member needs, too.
    cluster.kill(leader.id).unwrap();
    cluster.restart(down.id).unwrap();
    load.await_acked(100).unwrap();
    cluster.restart(leader.id).unwrap();
    let files = load.stop().unwrap();
    await_short_logs(&cluster).unwrap();
    settle(&cluster).unwrap();
    let begins = begins(&cluster.await_leader(None).unwrap(), "held").unwrap();
    let history = load::history(&cluster, "held", &files).unwrap();
    check_kept(&history, "broker-a", &begins).unwrap();
    replicas::judge(&mut cluster).unwrap();
}

/// Messages must be kept for `retention_ms` and deleted soon after.
#[test]
#[ignore = "drill: bounds the time until a deletion"]
fn messages_are_kept_for_so_long_and_not_much_longer() {
    /// The configured `retention_ms`.
    const KEPT_MS: i64 = 3_000;
    /// How much earlier than `retention_ms` a message may seem to be deleted, in ms: allows for the
    /// gap between two messages and for clock skew.
    const EARLY_MS: i64 = 500;
    /// How much later than `retention_ms` a message may be deleted, in ms: only whole segments are
    /// deleted, and retention runs at intervals.
    const LATE_MS: i64 = 5_000;
    let options = ["--segment-mib", "1", "--set", "retention_ms=3000"];
    let mut cluster = Cluster::legacy(&options).start().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let plan = Plan { topic: "young".into(), producers: 4, size: 8_192 };
    let load = Load::start(cluster.namesrv(), dir.path(), &plan).unwrap();
    load.await_acked(100).unwrap();
    let leader = cluster.await_leader(None).unwrap();
    await_that("retention deletes a message", PATIENCE, || Ok(begins(&leader, "young")?[0] > 0)).unwrap();
    let mut ages = Vec::new();
    for _ in 0..10 {
        load.await_acked(200).unwrap();
        let earliest = ask(&leader, EARLIEST, "young", 0, &[], "timestamp").unwrap() as i64;
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64;
        ages.push(now - earliest);
    }
    let stalls_ms = cluster.stretch(Duration::ZERO).as_millis() as i64;
    let fits = |age: &i64| (KEPT_MS - EARLY_MS - stalls_ms..KEPT_MS + LATE_MS + stalls_ms).contains(age);
    assert!(ages.iter().all(fits), "the first message is {ages:?} ms old, {KEPT_MS} ms are to be kept");
    report(&format!("the first message kept is {ages:?} ms old"));
    load.stop().unwrap();
    replicas::judge(&mut cluster).unwrap();
}

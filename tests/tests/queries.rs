//! Tests message queries by key, id and time against real processes that are killed in between.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::{Cluster, NODES, Node, PATIENCE, await_that, report, signal};
use ledgermq_tests::wire::{self, Connection, Record, code};
use ledgermq_tests::{payload, replicas};
use rustix::process::Signal;

/// The topic of all messages here.
const TOPIC: &str = "queries";

/// Number of messages sent to each of two leaders. With [`WORDS`] keys each, they exceed the
/// 131,072 keys after which the key index moves a batch from memory to RocksDB. Later keys stay in
/// memory.
const MESSAGES_PER_LEADER: usize = 1_100;

/// Number of keys per message: one unique, one shared, and the rest filler.
const WORDS: usize = 63;

/// Number of keys that many messages have in common. Each matches more messages than one query
/// response holds, and occurs in only one queue.
const SHARED: usize = 20;

/// Queues of the topic, filled in turn.
const QUEUES: usize = 4;

/// Maximum number of messages in one response.
const ANSWER_MAX: usize = 64;

/// One message in this many is queried by its own keys.
const LOOKED_FOR_ONE_IN: usize = 5;

/// An acknowledged message: the number from which its keys and body derive, and its physical
/// offset.
struct Sent {
    n: usize,
    position: u64,
}

fn unique_key(n: usize) -> String {
    format!("{n:032X}")
}

fn body_id(n: usize) -> String {
    format!("queries-{n}")
}

fn send(connection: &mut Connection, n: usize) -> Result<Sent> {
    let mut words = vec![format!("own-{n}"), format!("shared-{}", n % SHARED)];
    words.extend((words.len()..WORDS).map(|filling| format!("f{n}-{filling}")));
    let properties = format!("KEYS\u{1}{}\u{2}UNIQ_KEY\u{1}{}\u{2}", words.join(" "), unique_key(n));
    let fields = wire::send_fields("tests", TOPIC, (n % QUEUES) as i32, &properties);
    let answer = connection.call(code::SEND_V2, &fields, &payload::make(&body_id(n), 100))?.success("a send")?;
    let id = answer.fields.get("msgId").and_then(|id| id.as_str()).context("an answer without msgId")?;
    let position = id.get(id.len() - 16..).context("a short msgId")?;
    Ok(Sent { n, position: u64::from_str_radix(position, 16)? })
}

/// Returns the messages that a query finds. An empty result must have code 22.
fn query(connection: &mut Connection, key: &str, unique: bool, end_ms: i64) -> Result<Vec<Record>> {
    const QUERY_NOT_FOUND: i32 = 22;
    let fields = [
        ("topic", TOPIC.to_owned()),
        ("key", key.to_owned()),
        ("maxNum", ANSWER_MAX.to_string()),
        ("beginTimestamp", "0".to_owned()),
        ("endTimestamp", end_ms.to_string()),
        ("_UNIQUE_KEY_QUERY", unique.to_string()),
    ];
    let answer = connection.call(code::QUERY_MESSAGE, &fields, &[])?;
    if answer.code == QUERY_NOT_FOUND {
        return Ok(Vec::new());
    }
    wire::records(&answer.success(key)?.body)
}

/// Queries messages by their keys and offsets, and checks that absent keys find nothing.
fn check_keys(node: &Node, sent: &[Sent]) -> Result<()> {
    let connection = &mut Connection::open(node.address())?;
    for Sent { n, position } in sent.iter().step_by(LOOKED_FOR_ONE_IN).chain(sent.last()) {
        for (key, unique) in [(unique_key(*n), true), (format!("own-{n}"), false), (format!("f{n}-62"), false)] {
            let found = query(connection, &key, unique, i64::MAX)?;
            let found: Vec<_> = found.iter().map(|r| (r.physical_offset, payload::id(&r.body))).collect();
            ensure!(found == [(*position, body_id(*n))], "node {}: {key} finds {found:?}", node.id);
        }
        let fields = [("offset", position.to_string())];
        let viewed = wire::records(&connection.call(code::VIEW_MESSAGE, &fields, &[])?.success("a view")?.body)?;
        ensure!(viewed.len() == 1 && payload::id(&viewed[0].body) == body_id(*n), "node {}: {viewed:?}", node.id);
        let fields = [("offset", (position + 1).to_string())];
        ensure!(connection.call(code::VIEW_MESSAGE, &fields, &[])?.code == 1, "a view inside of a message");
    }
    for (key, unique) in [("own-x".to_owned(), false), ("own-1".to_owned(), true), (unique_key(sent.len()), true)] {
        let found = query(connection, &key, unique, i64::MAX)?;
        ensure!(found.is_empty(), "node {}: {key} finds {found:?}", node.id);
    }
    Ok(())
}

/// Returns all messages with a shared key, fetched page by page, newest first.
fn pages(connection: &mut Connection, word: usize) -> Result<Vec<Record>> {
    let mut found: Vec<Record> = Vec::new();
    let mut end_ms = i64::MAX;
    loop {
        let page = query(connection, &format!("shared-{word}"), false, end_ms)?;
        ensure!(page.len() <= ANSWER_MAX, "an answer of {} messages", page.len());
        ensure!(page.is_sorted_by(|a, b| a.physical_offset > b.physical_offset), "not newest first: {page:?}");
        // Skip duplicates, because the previous page may have ended in the middle of a millisecond.
        let seen = found.last().map_or(u64::MAX, |record| record.physical_offset);
        let before = found.len();
        found.extend(page.into_iter().filter(|record| record.physical_offset < seen));
        match found.last() {
            Some(oldest) if found.len() > before => end_ms = oldest.store_ms,
            _ => return Ok(found),
        }
    }
}

/// Checks that paging finds all messages of each shared key.
fn check_pages(node: &Node, sent: &[Sent]) -> Result<()> {
    let connection = &mut Connection::open(node.address())?;
    for word in 0..SHARED {
        let found = pages(connection, word)?;
        let found: BTreeSet<u64> = found.iter().map(|record| record.physical_offset).collect();
        let of_word = sent.iter().filter(|sent| sent.n % SHARED == word);
        let expected: BTreeSet<u64> = of_word.map(|sent| sent.position).collect();
        ensure!(found == expected, "node {}: shared-{word} finds {} of {}", node.id, found.len(), expected.len());
    }
    Ok(())
}

/// Checks the search by time in each queue, using the store times returned by key queries.
fn check_times(leader: &Node) -> Result<()> {
    let connection = &mut Connection::open(leader.address())?;
    for queue in 0..QUEUES {
        let mut records = Vec::new();
        for word in (queue..SHARED).step_by(QUEUES) {
            records.extend(pages(connection, word)?);
        }
        records.sort_by_key(|record| record.queue_offset);
        let dense = records.iter().enumerate().all(|(n, record)| record.queue_offset == n as u64);
        ensure!(dense && records.iter().all(|record| record.queue == queue as i32), "queue {queue} has gaps");
        for record in records.iter().step_by(LOOKED_FOR_ONE_IN) {
            let ms = record.store_ms;
            let older = records.partition_point(|record| record.store_ms < ms) as i64;
            for (boundary, timestamp, expected) in [("LOWER", ms, older), ("UPPER", ms - 1, (older - 1).max(0))] {
                let fields = [
                    ("topic", TOPIC.to_owned()),
                    ("queueId", queue.to_string()),
                    ("timestamp", timestamp.to_string()),
                    ("boundaryType", boundary.to_owned()),
                ];
                let answer = connection.call(code::SEARCH_OFFSET, &fields, &[])?.success("a search by time")?;
                let offset = answer.number("offset")?;
                ensure!(offset == expected, "queue {queue}: {boundary} of {timestamp} gives {offset}, not {expected}");
            }
        }
    }
    Ok(())
}

/// Waits until a node has applied all acknowledged messages, then queries them.
fn check(node: &Node, sent: &[Sent]) -> Result<()> {
    let last = sent.last().context("nothing was sent")?;
    await_that(&format!("node {} finds message {}", node.id, last.n), PATIENCE, || {
        Ok(!query(&mut Connection::open(node.address())?, &unique_key(last.n), true, i64::MAX)?.is_empty())
    })?;
    check_keys(node, sent)?;
    check_pages(node, sent)
}

/// Returns the size of RocksDB's tables under a folder. Counts only names that start with a digit;
/// other tables are not ingested yet.
fn table_bytes(folder: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            bytes += table_bytes(&entry.path())?;
        } else if entry.path().extension().is_some_and(|end| end == "sst")
            && entry.file_name().as_encoded_bytes()[0].is_ascii_digit()
        {
            bytes += entry.metadata()?.len();
        }
    }
    Ok(bytes)
}

/// Queries by key and by position must find exactly the messages that were sent through two
/// successive leaders. They are checked at the second leader, after all nodes are killed, and after
/// a clean stop. The kill comes when a batch of the key index is in RocksDB, but the row that
/// records this batch is not yet durable.
#[test]
#[ignore = "drill: a series of faults"]
fn messages_are_found_after_deaths_of_the_leader_and_of_all_nodes() {
    let mut cluster = Cluster::legacy(&[]).start().unwrap();
    let first = cluster.await_leader(None).unwrap();
    let mut connection = Connection::open(first.address()).unwrap();
    let mut sent: Vec<Sent> = (0..MESSAGES_PER_LEADER).map(|n| send(&mut connection, n).unwrap()).collect();
    check(&first, &sent).unwrap();
    cluster.kill(first.id).unwrap();
    let second = cluster.await_leader(Some(first.id)).unwrap();
    let mut connection = Connection::open(second.address()).unwrap();
    sent.extend((0..MESSAGES_PER_LEADER).map(|n| send(&mut connection, MESSAGES_PER_LEADER + n).unwrap()));
    check(&second, &sent).unwrap();
    check_times(&second).unwrap();
    cluster.restart(first.id).unwrap();
    check(&cluster.node(first.id).unwrap(), &sent).unwrap();
    for node in cluster.nodes().unwrap() {
        // Wait until the key index's background thread has written its batch of keys to RocksDB.
        let what = format!("node {} has a run of the index in its tables", node.id);
        await_that(&what, PATIENCE, || Ok(table_bytes(&node.data_dir)? > 1 << 20)).unwrap();
    }

    for node in 1..=NODES {
        cluster.kill(node).unwrap();
    }
    for node in 1..=NODES {
        cluster.restart(node).unwrap();
    }
    let leader = cluster.await_leader(None).unwrap();
    check_times(&leader).unwrap();
    for node in cluster.nodes().unwrap() {
        check(&node, &sent).unwrap();
    }

    let follower = cluster.follower().unwrap();
    signal(follower.pid, Signal::TERM).unwrap();
    cluster.await_end(&follower).unwrap();
    let begin = Instant::now();
    let again = cluster.restart(follower.id).unwrap();
    check(&again, &sent).unwrap();
    report(&format!("everything found on a node {:?} after its start", begin.elapsed()));
    replicas::judge(&mut cluster).unwrap();
}

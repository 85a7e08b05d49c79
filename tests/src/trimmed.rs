//! Gives a new cluster topics as they are in production: spread over all Raft groups, and older
//! than the retention. A new consumer group finds no message at offset 0 of such a topic.

use anyhow::{Context, Result};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::settings_text;

use crate::cluster::{Cluster, PATIENCE, await_that};
use crate::load::{self, QUEUES, create_everywhere};
use crate::program;
use crate::wire::{Connection, code, send_fields};

/// The topic whose messages fill a log segment.
const FILLER: &str = "filler";

/// Size of a filling message. It fits into a quarter of the smallest segment that tests use.
const FILLER_BYTES: usize = 250_000;

/// Creates `topics` in all Raft groups, and lets retention delete a message of each queue. The
/// topics are then empty. The cluster's other messages may be deleted too.
///
/// # Errors
/// When a request fails, or retention deletes nothing.
pub fn create_trimmed(cluster: &Cluster, topics: &[String]) -> Result<()> {
    topics.iter().map(String::as_str).chain([FILLER]).try_for_each(|topic| create_everywhere(cluster, topic))?;
    let queues = || topics.iter().flat_map(|topic| (0..QUEUES).map(move |queue| (topic, queue)));
    // A broker closes a connection whose first request comes late, so each is opened at its turn.
    let connect = |broker: &str| Connection::open(&cluster.await_leading(broker)?);
    set_retention(cluster, "1s")?;
    for broker in cluster.brokers()? {
        let leader = &mut connect(&broker)?;
        queues().try_for_each(|(topic, queue)| send(leader, topic, queue, b"old").map(drop))?;
        // Retention spares the segment that is being written, so the log must reach the next one.
        let segment = segment_bytes(leader)?;
        let first = send(leader, FILLER, 0, b"first")? / segment;
        while send(leader, FILLER, 0, &[0; FILLER_BYTES])? / segment == first {}
    }
    for broker in cluster.brokers()? {
        let leader = &mut connect(&broker)?;
        for (topic, queue) in queues() {
            await_that("retention trims a queue", PATIENCE, || Ok(load::min_offset(leader, topic, queue)? == 1))?;
        }
    }
    set_retention(cluster, "")
}

fn set_retention(cluster: &Cluster, age: &str) -> Result<()> {
    program::run(&mut cluster.admin(&["config", "--yes", &format!("retention_ms={age}")])?).map(drop)
}

fn segment_bytes(leader: &mut Connection) -> Result<u64> {
    let settings = leader.call(RequestCode::GET_BROKER_CONFIG, &[], &[])?.success("the settings")?;
    Ok(settings_text::read(&settings.body)?["mappedFileSizeCommitLog"].parse()?)
}

/// Sends a message, and returns its position in the log.
fn send(leader: &mut Connection, topic: &str, queue: i32, body: &[u8]) -> Result<u64> {
    let sent = leader.call(code::SEND_V2, &send_fields("tests", topic, queue, ""), body)?.success("a send")?;
    let position = sent.fields.get("msgId").and_then(|id| id.as_str()?.get(16..)).context("a send without an id")?;
    Ok(u64::from_str_radix(position, 16)?)
}

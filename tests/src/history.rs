//! Histories: records of what clients did and saw. Each client writes one JSON object per line,
//! before and after each call.
//!
//! ```text
//! load.rs, peers (Java, Go) -- Event lines --> file --> History::read --> checker.rs
//! ```
//! All processes of a test run on one machine, so `t` (CLOCK_MONOTONIC, ns) is comparable across
//! files. The clients' records hold no counters from a broker. Only [`Event::Missed`] comes from
//! the broker's own account.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// Maximum length in bytes of one line, a recorded event, in a client's history file. An event
/// holds names and numbers, never a message body.
const LINE_MAX: usize = 64 << 10;

/// One thing that a client did or saw. `t` is CLOCK_MONOTONIC in ns; `process` names the client
/// process or thread.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Event {
    /// A client starts a send. If the application retries it, that is recorded as another `Invoke`
    /// with the same message id and a new call number.
    Invoke {
        /// Time at which the send started, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Name of the client process.
        process: String,
        /// Number of this send call, unique within the client process.
        op: u64,
        /// Unique id of the message, part of its body.
        id: String,
        /// Topic to which the message is sent.
        topic: String,
        /// CRC-32 of the body, 8 hex digits.
        hash: String,
        /// Maximum number of times that the client library may transmit the message in this call.
        #[serde(default = "one")]
        attempts: u32,
    },
    /// The send was acknowledged with SEND_OK.
    Ok {
        /// Time at which the send was acknowledged, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Name of the client process.
        process: String,
        /// Number of the acknowledged send call, as in the `Invoke` event that started it.
        op: u64,
        /// Queue that stored the message, as a [`queue_number`].
        queue: i32,
        /// Queue offset at which the message was stored.
        offset: u64,
    },
    /// The send was acknowledged without a position, as for a gRPC client or a delayed message. A
    /// transaction counts as acknowledged once its producer has decided to commit it.
    Accepted {
        /// Time at which the send was acknowledged, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Name of the client process.
        process: String,
        /// Number of the acknowledged send call, as in the `Invoke` event that started it.
        op: u64,
    },
    /// The earliest time at which a delayed message may reach a consumer.
    Due {
        /// That time, CLOCK_MONOTONIC in ns.
        t: u64,
        /// The test's id of the message.
        id: String,
    },
    /// The send definitely had no effect (rejected before anything was appended).
    Fail {
        /// Time at which the send failed, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Name of the client process.
        process: String,
        /// Number of the failed send call, as in the `Invoke` event that started it.
        op: u64,
        /// The client's error message.
        error: String,
    },
    /// The send's outcome is unknown, so the message may or may not be stored (timeouts, lost
    /// connections, one-way sends).
    Info {
        /// Time at which the send ended without a known outcome, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Name of the client process.
        process: String,
        /// Number of the send call whose outcome is unknown, as in the `Invoke` event that started
        /// it.
        op: u64,
        /// The client's error message.
        error: String,
    },
    /// A record found when a queue is read from start to end after the test.
    Final {
        /// Time at which the stored message was read, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Name of the process that read the queue; one per replica that is read.
        process: String,
        /// Topic in which the message was found.
        topic: String,
        /// Number of the queue in which the message was found.
        queue: i32,
        /// Queue offset at which the message was found.
        offset: u64,
        /// The test's id of the stored message, as found in its body.
        id: String,
        /// CRC-32 of the body as read.
        hash: String,
    },
    /// A message delivered to a consumer's listener.
    Deliver {
        /// Time at which the message was delivered, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Name of the consumer process that received the message.
        process: String,
        /// Consumer group to which the message was delivered.
        group: String,
        /// Topic of the delivered message.
        topic: String,
        /// Number of the queue from which the message was delivered.
        queue: i32,
        /// Queue offset of the delivered message.
        offset: u64,
        /// The test's id of the delivered message, as found in its body.
        id: String,
        /// CRC-32 of the body.
        hash: String,
        /// The delivered message's tag, if it has one.
        #[serde(default)]
        tag: Option<String>,
        /// The delivered message's keys, if it has any.
        #[serde(default)]
        keys: Option<String>,
        /// The user property that the test producers set (`words.rs`), when the message has it.
        #[serde(default)]
        user: Option<String>,
        /// Whether the consumer is orderly, so that the offsets delivered from each queue must
        /// increase.
        #[serde(default)]
        ordered: bool,
    },
    /// Like `Deliver`, without a position. A gRPC consumer learns none, and a retry has another.
    Receive {
        /// Time at which the message was consumed, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Consumer group that has consumed the message.
        group: String,
        /// The test's id of the message, as found in its body.
        id: String,
        /// CRC-32 of the body.
        hash: String,
    },
    /// A consumer group must [receive](Event::Receive) every acknowledged message of a topic.
    Subscription {
        /// Name of the consumer group.
        group: String,
        /// Name of the topic.
        topic: String,
        /// Whether the group must get the messages of each queue in their stored order.
        ordered: bool,
    },
    /// An operator has reset a consumer group to a topic's first message. The group must receive
    /// the earlier messages again.
    Rewind {
        /// Time at which the command began, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Name of the consumer group.
        group: String,
        /// Name of the topic.
        topic: String,
    },
    /// A consumer group's account has recorded that the group will never get a message.
    Missed {
        /// Name of the consumer group.
        group: String,
        /// The test's id of the message.
        id: String,
    },
    /// An announced deletion. Every other missing message is lost.
    Deletion(Deletion),
    /// A fault that the test injected. Redelivery is allowed from `t` until `until`.
    Fault {
        /// Start time of the fault.
        t: u64,
        /// Time by which the fault's effects must be over.
        until: u64,
        /// Description of the fault.
        what: String,
    },
    /// A reading of a value that must never decrease for one observer (maximum offset, term, commit
    /// index).
    Observe {
        /// Time at which the value was read, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Name of the process that observed the value.
        process: String,
        /// What was read, for example a queue's maximum offset.
        what: String,
        /// The reading, which must not be lower than this observer's previous one.
        value: u64,
    },
    /// A note from a test client to the test that runs it, such as "started" or "stopped".
    Mark {
        /// Time at which the client wrote the note, CLOCK_MONOTONIC in ns.
        t: u64,
        /// Name of the client process.
        process: String,
        /// Text of the test client's note, such as "started".
        what: String,
    },
}

/// A deletion that an operator has ordered, or that a retention has made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// Time at which the deletion began, CLOCK_MONOTONIC in ns.
    pub t: u64,
    /// A message whose send began at this time or later must stay.
    pub until: u64,
    /// The topic that loses messages.
    pub topic: String,
    /// The only Raft group that loses messages, if the others keep theirs.
    pub broker: Option<String>,
    /// The messages that the deletion takes.
    pub reach: Reach,
}

/// The messages that a [`Deletion`] takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reach {
    /// Messages may go, but every subscriber must still receive them.
    Consumed,
    /// Messages may go, also unread ones. The command may have had no effect.
    Any,
    /// As `Any`, and all messages that were acknowledged before the deletion must be gone.
    All,
}

fn one() -> u32 {
    1
}

/// Returns the number that identifies a queue in the clients' records: its id, plus 1,000 for each
/// broker name before its own. Queue 2 of `broker-b` is 1002. The Java and Go test clients use the
/// same numbering.
pub fn queue_number(broker: &str, id: i32) -> i32 {
    let place = broker.bytes().last().map_or(0, |letter| i32::from(letter.saturating_sub(b'a')));
    1_000 * place + id
}

/// Returns CLOCK_MONOTONIC in ns: the clock of all recorded client events, and of `System.nanoTime`
/// on Linux.
pub fn monotonic_ns() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    (time.tv_sec as u64) * 1_000_000_000 + time.tv_nsec as u64
}

/// Writes one client's events to its history file. Each event is a single `write` call, so written
/// events stay complete if the process dies.
#[derive(Debug)]
pub struct Writer {
    path: PathBuf,
    file: File,
    line: Vec<u8>,
}

impl Writer {
    /// Creates a client's history file. An existing one is an error, because two clients must not
    /// record their events in one file.
    pub fn create(path: &Path) -> Result<Writer> {
        let file = File::create_new(path).with_context(|| format!("cannot create the history {}", path.display()))?;
        Ok(Writer { path: path.to_owned(), file, line: Vec::new() })
    }

    /// Appends one event.
    pub fn put(&mut self, event: &Event) -> Result<()> {
        self.line.clear();
        serde_json::to_writer(&mut self.line, event)?;
        self.line.push(b'\n');
        self.file.write_all(&self.line).with_context(|| format!("cannot append to {}", self.path.display()))
    }
}

/// All events of a test, in file order within each process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The events that the test's clients recorded: sends, their outcomes, deliveries and so on.
    pub events: Vec<Event>,
}

impl History {
    /// Reads the files in which clients recorded their events. An unterminated last line is
    /// ignored, because its writer may have been killed. Any other malformed line is an error.
    pub fn read<P: AsRef<Path>>(paths: &[P]) -> Result<History> {
        let mut history = History::default();
        for path in paths {
            history.read_on(path.as_ref(), 0)?;
        }
        Ok(history)
    }

    /// Appends the events of a file, starting at byte `at`. Returns the position of the next event.
    pub fn read_on(&mut self, path: &Path, mut at: u64) -> Result<u64> {
        let mut file = File::open(path).with_context(|| format!("cannot open the history {}", path.display()))?;
        file.seek(SeekFrom::Start(at))?;
        let mut reader = BufReader::new(file);
        // Read bytes, not text: the writer may be in the middle of a UTF-8 character.
        let mut line = Vec::new();
        loop {
            line.clear();
            let read = reader.read_until(b'\n', &mut line);
            let length = read.with_context(|| format!("cannot read {}", path.display()))?;
            if !line.ends_with(b"\n") {
                return Ok(at);
            }
            let place = || format!("the line at byte {at} of {}", path.display());
            anyhow::ensure!(length <= LINE_MAX, "{} is longer than {LINE_MAX} bytes", place());
            if !line.trim_ascii().is_empty() {
                let is_no_event =
                    || format!("{} is not an event: {}", place(), String::from_utf8_lossy(&line).trim_end());
                self.events.push(serde_json::from_slice(&line).with_context(is_no_event)?);
            }
            at += length as u64;
        }
    }

    /// Number of acknowledged sends.
    pub fn acked(&self) -> usize {
        self.events.iter().filter(|e| matches!(e, Event::Ok { .. })).count()
    }

    /// Number of sends that were acknowledged after `since` (ns).
    pub fn acked_after(&self, since: u64) -> usize {
        self.events.iter().filter(|e| matches!(e, Event::Ok { t, .. } if *t > since)).count()
    }

    /// Ids of the messages that were acknowledged.
    pub fn acked_ids(&self) -> HashSet<&str> {
        let mut calls = HashMap::new();
        let mut acked = HashSet::new();
        for event in &self.events {
            match event {
                Event::Invoke { process, op, id, .. } => {
                    calls.insert((process, op), id.as_str());
                }
                Event::Ok { process, op, .. } => acked.extend(calls.get(&(process, op))),
                _ => {}
            }
        }
        acked
    }

    /// Ids of the messages that were delivered.
    pub fn delivered_ids(&self) -> HashSet<&str> {
        self.events.iter().filter_map(|e| if let Event::Deliver { id, .. } = e { Some(&**id) } else { None }).collect()
    }

    /// Ids of the messages that were delivered to the group `to`.
    pub fn delivered_to(&self, to: &str) -> HashSet<&str> {
        let delivered = self.events.iter().filter_map(|event| match event {
            Event::Deliver { group, id, .. } if group == to => Some(id.as_str()),
            _ => None,
        });
        delivered.collect()
    }

    /// Returns the longest period without an acknowledgement between `from` and `until`, in ns.
    pub fn longest_silence(&self, from: u64, until: u64) -> u64 {
        let mut times: Vec<u64> = self
            .events
            .iter()
            .filter_map(|e| match e {
                Event::Ok { t, .. } if (from..=until).contains(t) => Some(*t),
                _ => None,
            })
            .collect();
        times.push(from);
        times.push(until);
        times.sort_unstable();
        times.windows(2).map(|w| w[1] - w[0]).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If a client is killed while it writes its history file, only the last line may be lost. A
    /// damaged line must be reported.
    #[test]
    fn half_a_last_line_is_left_out_and_an_odd_line_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("h.jsonl");
        let whole = r#"{"type":"ok","t":5,"process":"p","op":1,"queue":0,"offset":9}"#;
        // The second case ends in the middle of a UTF-8 character, as a partly written line can.
        for half in [&whole.as_bytes()[..20], &"{\"type\":\"é".as_bytes()[..10]] {
            std::fs::write(&path, [whole.as_bytes(), b"\n", half].concat()).unwrap();
            let history = History::read(&[&path]).unwrap();
            assert_eq!(history.events, vec![Event::Ok { t: 5, process: "p".into(), op: 1, queue: 0, offset: 9 }]);
        }

        std::fs::write(&path, format!("{}\n{whole}\n", &whole[..20])).unwrap();
        let error = format!("{:#}", History::read(&[&path]).unwrap_err());
        assert!(error.contains("byte 0 of") && error.contains("h.jsonl"), "{error}");
    }

    /// Written events must be read back unchanged, and the longest gap in acknowledgements must
    /// include the edges of the time window.
    #[test]
    fn events_come_back_and_silence_is_measured() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("h.jsonl");
        let mut writer = Writer::create(&path).unwrap();
        let events: Vec<Event> = [10, 20, 70]
            .iter()
            .enumerate()
            .map(|(op, t)| Event::Ok { t: *t, process: "p".into(), op: op as u64, queue: 0, offset: op as u64 })
            .collect();
        for event in &events {
            writer.put(event).unwrap();
        }
        assert!(Writer::create(&path).is_err());
        let history = History::read(&[&path]).unwrap();
        assert_eq!(history.events, events);
        assert_eq!(history.longest_silence(0, 75), 50);
        assert_eq!(history.longest_silence(0, 200), 130);
    }
}

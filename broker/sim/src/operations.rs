//! Builds the requests of simulated clients.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ledgermq_protocol::account::Cause;
use ledgermq_protocol::message::record::{self, Message};
use ledgermq_protocol::names;
use ledgermq_state::command::{
    Booking, Command, CommitOffsets, DEDUP, DEDUP_WINDOW_MS, DeleteTopic, Genesis, GroupSettings, LockQueues, Member,
    OffsetCommit, PutSubscriptionGroup, PutTopic, QueueOfTopic, TopicSettings, TruncatePrefix, UnlockQueues, perm,
};
use ledgermq_state::stamp::{AutoCreate, Item, SendItem};
use ledgermq_state::transaction;
use ledgermq_state::wait::{self, Delay, Wait};
use rand::RngExt;
use rand::rngs::SmallRng;

/// Topics that the simulated clients use.
pub(super) const TOPICS: [&str; 3] = ["orders", "payments", "%RETRY%billing"];
/// The deduplicating topic, which stores each message once.
pub(super) const ONCE: &str = "once";
/// Deduplication window of the topic `ONCE`, in ms of store time. Clock jumps can exceed it.
pub(super) const ONCE_WINDOW_MS: i64 = 600_000;
/// Consumer groups that exist from the start.
pub(super) const GROUPS: [&str; 2] = ["billing", "audit"];
/// A consumer group whose offsets are reset. It does not exist from the start.
pub(super) const REWOUND: &str = "rewound";
/// A consumer group in POP mode that exists from the start.
pub(super) const POPPING: &str = "popping";
/// A consumer group that is deleted as unused and then recreated. It consumes only its retry topic.
pub(super) const TRANSIENT: &str = "transient";
/// Ids of the simulated orderly consumers, which lock queues.
pub(super) const CLIENTS: [&str; 3] = ["one", "two", "three"];
/// The producer group of half messages.
pub(super) const PRODUCERS: &str = "payers";
/// Store host address in message records.
pub(super) const STORE_HOST: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 2));
/// Lease of a queue lock; short enough that some expire during a simulation.
const LEASE_MS: u64 = 3_000;
/// Template for topics that are created by their first message.
const TEMPLATE: &str = "TBW102";

/// A client operation that a simulation scenario requests explicitly, instead of a random one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wish {
    /// Sends `count` messages as one batch. A negative queue means any queue.
    Send {
        /// The topic to which the batch is sent.
        topic: &'static str,
        /// The queue to which the batch is sent; negative for any queue.
        queue: i32,
        /// Number of messages in the batch.
        count: usize,
    },
    /// Deletes a topic.
    Delete(&'static str),
    /// Commits the next consumer offset in the first queue of this topic.
    Commit(&'static str),
    /// Creates the consumer group `REWOUND`, which the simulation uses for offset resets.
    Group,
    /// Resets the offset of the group `REWOUND` to the middle of the topic's first queue.
    Reset(&'static str),
    /// Commits the end of the topic's first queue for the consumer group `REWOUND`, like a consumer
    /// that is unaware of an offset reset.
    CommitEnd(&'static str),
    /// Commits the offset of the reset that this node sees pending in the topic's first queue, as a
    /// consumer that picks up the reset would. Commits the queue's end if no reset is pending.
    TakeUp(&'static str),
    /// Requests a linearizable read (ReadIndex).
    Read,
    /// Sends a delayed or half message whose wait outlasts the simulation.
    Wait {
        /// Whether it is a half message rather than a delayed one.
        is_half: bool,
        /// Size of the message's body in bytes.
        filler: usize,
    },
    /// Lets the retention planner examine the log, then acts like [`Wish::Retain`].
    Look {
        /// The time that a majority of the members' clocks have reached, in ms since 1970.
        reached_ms: Option<u64>,
    },
    /// Proposes the next step of retention. If retention has nothing to do, requests a linearizable
    /// read instead.
    Retain,
}

/// Returns the `Genesis` command, which initializes a simulated Raft group and is the first in its
/// log.
pub(super) fn genesis(level: u32) -> Genesis {
    let template = TopicSettings { perm: perm::ALL & !perm::PRIORITY, ..TopicSettings::plain(4) };
    Genesis {
        group_id: Bytes::from_static(&[1; 16]),
        cluster: "DefaultCluster".to_owned(),
        broker_name: "broker-a".to_owned(),
        segment_size: 64 << 10,
        log_format: level,
        members: vec![Member {
            raft_id: 1,
            replica_id: Bytes::from_static(&[2; 16]),
            raft_address: "127.0.0.1:10912".to_owned(),
            broker_address: "127.0.0.1:10911".to_owned(),
        }],
        topics: vec![PutTopic { topic: TEMPLATE.to_owned(), settings: template, replace: false }],
        groups: GROUPS
            .iter()
            .chain([&POPPING])
            .map(|group| PutSubscriptionGroup {
                group: (*group).to_owned(),
                settings: GroupSettings::standard(),
                replace: false,
            })
            .collect(),
    }
}

/// Builds a send. `ids` holds each message's id and number of filler bytes.
pub(super) fn send(topic: &str, queue: i32, ids: &[(u64, usize)], create: AutoCreate) -> SendItem {
    let mut records = BytesMut::new();
    for (id, filler) in ids {
        encode(topic, queue.max(0), &body(*id, *filler), &properties(*id), &mut records);
    }
    SendItem::new(Arc::from(topic), queue, records, create)
}

/// Builds the send of one message that is delayed by `ms`.
pub(super) fn delayed(topic: &str, queue: u32, (id, filler): (u64, usize), create: AutoCreate, ms: u64) -> SendItem {
    let mut properties = properties(id);
    wait::make_wait(&mut properties, topic, queue).expect("short enough");
    let mut record = BytesMut::new();
    encode(names::TIMER_TOPIC, wait::TIMER_QUEUE as i32, &body(id, filler), &properties, &mut record);
    SendItem::waiting(Arc::from(topic), queue, record, create, Wait::Time(Delay::After(ms)))
}

/// Builds the send of a half message whose first transaction check is due after `ms`.
pub(super) fn half(topic: &str, queue: u32, (id, filler): (u64, usize), create: AutoCreate, ms: u64) -> SendItem {
    let mut properties = properties(id);
    transaction::name_decider(&mut properties, PRODUCERS).expect("short enough");
    wait::make_wait(&mut properties, topic, queue).expect("short enough");
    let mut record = BytesMut::new();
    encode(names::HALF_TOPIC, wait::TIMER_QUEUE as i32, &body(id, filler), &properties, &mut record);
    SendItem::waiting(Arc::from(topic), queue, record, create, Wait::Decision(Delay::After(ms)))
}

fn properties(id: u64) -> String {
    format!("KEYS\u{1}key{id}\u{2}TAGS\u{1}t{}\u{2}UNIQ_KEY\u{1}u{id}\u{2}", id % 3)
}

fn encode(topic: &str, queue_id: i32, body: &[u8], properties: &str, records: &mut BytesMut) {
    let message = Message {
        topic,
        queue_id,
        flag: 0,
        sys_flag: 0,
        born_timestamp_ms: 5,
        born_host: "127.0.0.1:1".parse().expect("an address"),
        store_host: STORE_HOST,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        properties,
    };
    record::encode(&message, records).expect("small enough");
}

/// Builds a body that encodes the id.
fn body(id: u64, filler: usize) -> Vec<u8> {
    let mut body = id.to_be_bytes().to_vec();
    body.resize(8 + filler, id as u8);
    body
}

/// Returns the id in a body, or `None` if the body is damaged.
pub(super) fn id_of(body: &[u8]) -> Option<u64> {
    let id = u64::from_be_bytes(*body.first_chunk()?);
    body[8..].iter().all(|byte| *byte == id as u8).then_some(id)
}

/// Chooses how a send creates `topic` if it does not exist.
pub(super) fn creation(topic: &str, rng: &mut SmallRng) -> AutoCreate {
    if topic.starts_with("%RETRY%") {
        return AutoCreate::Plain { queues: 1 };
    }
    match rng.random_range(0..8) {
        0 => AutoCreate::No,
        _ => AutoCreate::From { template: TEMPLATE.into(), queues: rng.random_range(1..=4) },
    }
}

/// Builds the command that commits one consumer offset.
pub(super) fn commit(group: &str, topic: &str, incarnation: u64, queue: u32, offset: u64) -> Item {
    let commit = OffsetCommit { group: group.to_owned(), topic: topic.to_owned(), incarnation, queue, offset };
    Item::Command(Command::CommitOffsets(CommitOffsets { offsets: vec![commit] }))
}

/// Builds the command that creates a consumer group.
pub(super) fn put_group(group: &str) -> Item {
    let settings = GroupSettings::standard();
    let put = PutSubscriptionGroup { group: group.to_owned(), settings, replace: false };
    Item::Command(Command::PutSubscriptionGroup(put))
}

/// Builds a command of the given `kind` for the offset of the consumer group [`REWOUND`] in the
/// topic's first queue.
pub(super) fn offset(kind: fn(CommitOffsets) -> Command, topic: &str, incarnation: u64, offset: u64) -> Item {
    let group = REWOUND.to_owned();
    let commit = OffsetCommit { group, topic: topic.to_owned(), incarnation, queue: 0, offset };
    Item::Command(kind(CommitOffsets { offsets: vec![commit] }))
}

/// Builds the command that locks (`take`) or unlocks one queue.
pub(super) fn lock(group: &str, client: &str, queue: QueueOfTopic, take: bool) -> Item {
    let (group, client_id, queues) = (group.to_owned(), client.to_owned(), vec![queue]);
    Item::Command(if take {
        Command::LockQueues(LockQueues { group, client_id, at_ms: 0, lease_ms: LEASE_MS, queues })
    } else {
        Command::UnlockQueues(UnlockQueues { group, client_id, queues })
    })
}

/// Builds the command that deletes the log before `pos`, for any of the possible causes.
pub(super) fn truncate(index: u64, pos: u64, rng: &mut SmallRng) -> Item {
    let cause = [Cause::RetentionMs, Cause::RetentionBytes, Cause::FullDisk][rng.random_range(0..3)];
    Item::Command(Command::TruncatePrefix(TruncatePrefix { index, pos }).booked(Booking::of(cause)))
}

/// Builds the command that deletes a topic.
pub(super) fn delete(topic: &str) -> Item {
    Item::Command(Command::DeleteTopic(DeleteTopic { topic: topic.to_owned() }))
}

/// Builds the command that creates [`ONCE`], the topic with deduplication.
pub(super) fn put_once() -> Item {
    let window = (DEDUP_WINDOW_MS.to_owned(), ONCE_WINDOW_MS.to_string());
    let attributes = [(DEDUP.to_owned(), "true".to_owned()), window].into();
    let settings = TopicSettings { attributes, ..TopicSettings::plain(2) };
    Item::Command(Command::PutTopic(PutTopic { topic: ONCE.to_owned(), settings, replace: false }))
}

/// Builds the command that creates a topic or changes its number of queues.
pub(super) fn put_topic(topic: &str, queues: u32, replace: bool) -> Item {
    let settings = TopicSettings::plain(queues);
    Item::Command(Command::PutTopic(PutTopic { topic: topic.to_owned(), settings, replace }))
}

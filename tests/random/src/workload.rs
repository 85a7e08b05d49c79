//! The applications of every run: their topics, their producers and their consumers.

use serde::{Deserialize, Serialize};

/// The Raft groups that a run can have. A cluster is founded with the first three or four.
pub(crate) const GROUPS: [&str; 6] = ["broker-a", "broker-b", "broker-c", "broker-d", "broker-e", "broker-f"];

/// Plain messages and batches.
pub(crate) const ORDERS: &str = "Orders";
/// Ordered messages.
pub(crate) const SHIPMENTS: &str = "Shipments";
/// Delayed messages.
pub(crate) const REMINDERS: &str = "Reminders";
/// Transactional messages.
pub(crate) const TRANSFERS: &str = "Transfers";
/// Deduplicated messages.
pub(crate) const PAYMENTS: &str = "Payments";
/// Large messages, which fill the segments and are kept for ever.
pub(crate) const AUDIT: &str = "Audit";
/// Messages with a retention of [`CLICKS_RETENTION_S`].
pub(crate) const CLICKS: &str = "Clicks";
/// The topic that the operator deletes and creates.
pub(crate) const SCRATCH: &str = "Scratch";

/// The topic and the consumer group in the operator's file. No application uses them.
pub(crate) const APPLIED_TOPIC: &str = "Invoices";
pub(crate) const APPLIED_GROUP: &str = "invoicing";

pub(crate) const CLICKS_RETENTION_S: u64 = 10;

/// A topic as the operator creates it.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: &'static str,
    pub(crate) message_type: &'static str,
    /// The Raft groups that get the topic, if the cluster is founded with them. A fourth group gets
    /// no topic that would keep it from retiring.
    pub(crate) groups: &'static [&'static str],
}

const FIRST_THREE: &[&str] = GROUPS.split_at(3).0;

pub(crate) const TOPICS: [Topic; 8] = [
    Topic { name: ORDERS, message_type: "normal", groups: &GROUPS },
    Topic { name: SHIPMENTS, message_type: "fifo", groups: FIRST_THREE },
    Topic { name: REMINDERS, message_type: "delay", groups: &GROUPS },
    Topic { name: TRANSFERS, message_type: "transaction", groups: &GROUPS },
    Topic { name: PAYMENTS, message_type: "normal", groups: &[PAYMENTS_GROUP] },
    Topic { name: AUDIT, message_type: "normal", groups: FIRST_THREE },
    Topic { name: CLICKS, message_type: "normal", groups: &GROUPS },
    Topic { name: SCRATCH, message_type: "normal", groups: &GROUPS },
];

/// The one Raft group of the deduplicating topic.
pub(crate) const PAYMENTS_GROUP: &str = GROUPS[1];

/// Number of queues of a topic in each of its Raft groups.
pub(crate) const QUEUES: u32 = 2;

/// The consumer group of a service that is down for the whole run.
pub(crate) const ABSENT_GROUP: &str = "away";

/// A topic in which the [`ABSENT_GROUP`] has offsets.
#[derive(Debug)]
pub(crate) struct Backlog {
    pub(crate) topic: &'static str,
    /// The Raft groups with the offsets. Unread messages would keep any other group from retiring.
    pub(crate) groups: &'static [&'static str],
    /// The causes by which the consumer group can miss messages.
    pub(crate) causes: &'static [&'static str],
}

const FIRST_TWO: &[&str] = GROUPS.split_at(2).0;

pub(crate) const BACKLOGS: [Backlog; 3] = [
    Backlog { topic: CLICKS, groups: FIRST_TWO, causes: &["topic_retention", "retention_ms"] },
    Backlog { topic: SCRATCH, groups: FIRST_TWO, causes: &["purge", "topic_deletion", "retention_ms"] },
    Backlog { topic: PAYMENTS, groups: &[PAYMENTS_GROUP], causes: &["reset"] },
];

/// A client library.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Library {
    /// The crate `client`.
    Rust,
    /// The official Java client of the Remoting protocol.
    Remoting,
    /// The official Java client of the gRPC protocol.
    Grpc,
}

impl Library {
    pub(crate) const ALL: [Library; 3] = [Library::Rust, Library::Remoting, Library::Grpc];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Library::Rust => "rust",
            Library::Remoting => "remoting",
            Library::Grpc => "grpc",
        }
    }

    /// Returns the topics to which this library sends. Each has a thread of its own.
    pub(crate) fn topics(self) -> &'static [&'static str] {
        match self {
            Library::Rust => &[ORDERS, SHIPMENTS, REMINDERS, TRANSFERS, PAYMENTS, AUDIT, CLICKS, SCRATCH],
            Library::Remoting => &[ORDERS, SHIPMENTS, REMINDERS, TRANSFERS, PAYMENTS, SCRATCH],
            Library::Grpc => &[ORDERS, SHIPMENTS, REMINDERS, TRANSFERS, PAYMENTS],
        }
    }
}

/// An application with one push consumer. It must receive every message of its topics.
#[derive(Debug, Serialize)]
pub(crate) struct Service {
    pub(crate) name: &'static str,
    pub(crate) library: Library,
    pub(crate) group: &'static str,
    pub(crate) topics: &'static [&'static str],
    pub(crate) is_ordered: bool,
}

/// The consumer group that two services share, each with a topic of its own.
const SHARED_GROUP: &str = "support";

const UNORDERED_TOPICS: &[&str] = &[ORDERS, REMINDERS, TRANSFERS, PAYMENTS, AUDIT];

const fn service(name: &'static str, library: Library, topics: &'static [&'static str]) -> Service {
    Service { name, library, group: name, topics, is_ordered: false }
}

const SERVICES: [Service; 9] = [
    service("rust-billing", Library::Rust, UNORDERED_TOPICS),
    service("remoting-billing", Library::Remoting, UNORDERED_TOPICS),
    service("grpc-billing", Library::Grpc, UNORDERED_TOPICS),
    Service { is_ordered: true, ..service("rust-shipping", Library::Rust, &[SHIPMENTS]) },
    Service { is_ordered: true, ..service("remoting-shipping", Library::Remoting, &[SHIPMENTS]) },
    Service { is_ordered: true, ..service("grpc-shipping", Library::Grpc, &[SHIPMENTS]) },
    Service { group: SHARED_GROUP, ..service("order-support", Library::Rust, &[ORDERS]) },
    Service { group: SHARED_GROUP, ..service("payment-support", Library::Rust, &[PAYMENTS]) },
    service("analytics", Library::Rust, &[CLICKS]),
];

impl Service {
    /// Returns the services of a run.
    pub(crate) fn all(reads_clicks: bool) -> impl Iterator<Item = &'static Service> {
        SERVICES.iter().filter(move |service| reads_clicks || !service.topics.contains(&CLICKS))
    }

    pub(crate) fn named(name: &str) -> Option<&'static Service> {
        SERVICES.iter().find(|service| service.name == name)
    }
}

//! The bodies of LEDGER_GRPC_REPORT: a node reports its gRPC clients to a Raft group's leader.
//!
//! The request is JSON whose fields are mandatory, so a parsed request is not much larger than its
//! text. The response is protobuf, because it holds stored records.

use serde::{Deserialize, Serialize};

/// The changes among a node's gRPC clients since the node's last report to this Raft group.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// A random number that identifies the reporting node until that node restarts.
    pub reporter: u64,
    /// The clients that are new, have changed, or have sent a further heartbeat.
    pub present: Vec<ReportedClient>,
    /// The session ids of the clients that have left.
    pub left: Vec<u64>,
}

/// One gRPC client on one connection.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportedClient {
    /// The id of the client's session. The reporting node never uses this id for another client or
    /// connection.
    pub session: u64,
    /// The id that the client has chosen.
    pub client_id: String,
    /// The client's address, as the reporting node sees it.
    pub address: std::net::SocketAddr,
    /// The client's user, as [`ledgermq_security::Caller::credential`] gives it.
    pub credential: Option<String>,
    /// The Remoting code of the client's programming language.
    pub language: u8,
    /// The client library's version, as one of RocketMQ's ordinal numbers.
    pub version: i32,
    /// Whether the client produces or consumes.
    pub role: Role,
}

impl std::fmt::Debug for ReportedClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReportedClient").field("client_id", &self.client_id).finish_non_exhaustive()
    }
}

/// The role of a gRPC client: each client is either one producer or one consumer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Role {
    /// The gRPC client is a producer. As in RocketMQ, each of its topics is also the name of a
    /// producer group.
    Producer {
        /// The topics that it sends to.
        topics: Vec<String>,
    },
    /// The gRPC client is a consumer. The list of subscriptions is empty if the client has not sent
    /// any.
    Consumer {
        /// The client's consumer group.
        group: String,
        /// Whether it is a push consumer.
        is_push: bool,
        /// The client's subscriptions.
        subscriptions: Vec<TopicFilter>,
    },
}

impl Role {
    /// Returns the topics that the client sends to or subscribes to.
    pub fn topics(&self) -> Vec<&str> {
        match self {
            Role::Producer { topics } => topics.iter().map(String::as_str).collect(),
            Role::Consumer { subscriptions, .. } => subscriptions.iter().map(|it| it.topic.as_str()).collect(),
        }
    }

    /// Returns an upper bound for the bytes that a producer's topics or a consumer's subscriptions
    /// take, in memory and in a report to the leader.
    pub fn bytes(&self) -> usize {
        const ENTRY_BYTES: usize = 96;
        match self {
            Role::Producer { topics } => topics.iter().map(|topic| ENTRY_BYTES + topic.len()).sum(),
            Role::Consumer { subscriptions, .. } => {
                subscriptions.iter().map(|it| ENTRY_BYTES + it.topic.len() + it.expression.len()).sum()
            }
        }
    }
}

/// A consumer's subscription to one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicFilter {
    /// The topic's name.
    pub topic: String,
    /// Whether the expression is SQL92. Otherwise the expression lists tags.
    pub is_sql: bool,
    /// The tags, or the SQL92 expression.
    pub expression: String,
}

/// The leader's response to a node's report of its gRPC clients.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReportAnswer {
    /// Whether the leader had no earlier report from the reporting node. That node must then report
    /// all of its clients.
    #[prost(bool, tag = "1")]
    pub is_first: bool,
    /// The transaction checks for the reported producers.
    #[prost(message, repeated, tag = "2")]
    pub checks: Vec<TransactionCheck>,
}

/// A transaction check for one gRPC producer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TransactionCheck {
    /// The session id of the producer.
    #[prost(uint64, tag = "1")]
    pub session: u64,
    /// The signed id with which the producer decides the transaction.
    #[prost(string, tag = "2")]
    pub transaction_id: String,
    /// The topic of the half message.
    #[prost(string, tag = "3")]
    pub topic: String,
    /// The half message as a stored record. The field is a copy, because a slice would keep the
    /// whole response in memory.
    #[prost(bytes = "vec", tag = "4")]
    pub record: Vec<u8>,
}

//! Bodies of LedgerMQ's requests about quotas, which limit the rates of users and topics.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::json::{self, bounded_vec};

/// Maximum number of users and topics with a quota.
pub const MAX_QUOTAS: usize = 10_000;

/// The user or topic that a quota limits. Its text is `User:NAME` or `Topic:NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum QuotaSubject {
    /// All requests of the user with this name.
    User(String),
    /// All requests for the topic with this name.
    Topic(String),
}

/// The error for a text that names neither a user nor a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("expected User:NAME or Topic:NAME")]
pub struct NotQuotaSubject;

impl FromStr for QuotaSubject {
    type Err = NotQuotaSubject;

    fn from_str(text: &str) -> Result<Self, NotQuotaSubject> {
        match text.split_once(':').filter(|(_, name)| !name.is_empty()) {
            Some((kind, name)) if kind.eq_ignore_ascii_case("User") => Ok(Self::User(name.to_owned())),
            Some((kind, name)) if kind.eq_ignore_ascii_case("Topic") => Ok(Self::Topic(name.to_owned())),
            _ => Err(NotQuotaSubject),
        }
    }
}

impl TryFrom<String> for QuotaSubject {
    type Error = NotQuotaSubject;

    fn try_from(text: String) -> Result<Self, NotQuotaSubject> {
        text.parse()
    }
}

impl From<QuotaSubject> for String {
    fn from(subject: QuotaSubject) -> Self {
        subject.to_string()
    }
}

impl fmt::Display for QuotaSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "User:{name}"),
            Self::Topic(name) => write!(f, "Topic:{name}"),
        }
    }
}

/// The limits for sending or for reading. In a change, `None` keeps a limit and 0 removes it. In a
/// list, `None` means that there is no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rates {
    /// Messages per second, at each node.
    pub messages_per_second: Option<u64>,
    /// Bytes per second, at each node.
    pub bytes_per_second: Option<u64>,
}

impl Rates {
    /// The change that removes both limits.
    pub const UNLIMITED: Self = Self { messages_per_second: Some(0), bytes_per_second: Some(0) };

    /// Returns the limits that hold after a change.
    #[must_use]
    pub fn changed_by(self, change: Self) -> Self {
        let merged = |new: Option<u64>, old| new.or(old).filter(|rate| *rate > 0);
        Self {
            messages_per_second: merged(change.messages_per_second, self.messages_per_second),
            bytes_per_second: merged(change.bytes_per_second, self.bytes_per_second),
        }
    }
}

/// The quota of one user or topic. It is also the body of LEDGER_QUOTA_SET.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The user or topic.
    pub subject: QuotaSubject,
    /// The limits for sending.
    #[serde(default)]
    pub send: Rates,
    /// The limits for reading.
    #[serde(default)]
    pub read: Rates,
}

/// The response body of LEDGER_QUOTA_LIST: the users' quotas and then the topics', by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct QuotaList(#[serde(deserialize_with = "bounded_vec::<_, _, MAX_QUOTAS>")] pub Vec<Quota>);

json::body!(Quota, QuotaList);

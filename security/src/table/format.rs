//! The encoding of the access table (all users and their rights), in the Raft log and between
//! nodes.
//!
//! The format is Protocol Buffers, with users sorted by name. Equal tables therefore have equal
//! bytes. Enum values, such as user types, are stored as the strings that RocketMQ uses.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledgermq_protocol::acl::{EntryInfo, Quota, QuotaSubject, Rates, TableVersion};
use prost::Message;
use thiserror::Error;

use super::AccessTable;
use crate::policy::Entry;
use crate::sealing::SealedPassword;
use crate::user::User;
use crate::words::{PolicyType, UserStatus, UserType};

/// Maximum size of an encoded table of users, in bytes. The Raft log command that carries the table
/// may have 2 MiB, of which this leaves 1 KiB for the other fields.
pub const TABLE_BYTES_MAX: usize = (2 << 20) - 1_024;

/// The version of the access table's encoding. A new field that restricts access needs a new
/// version, because older releases would skip the field and allow too much.
const FORMAT: u32 = 2;

/// The version of a table without quotas, which release 0.2.0 can read too.
const FORMAT_WITHOUT_QUOTAS: u32 = 1;

/// The reason why bytes cannot be decoded as an access table, which holds all users and their
/// rights.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TableError {
    /// The encoded table of users and rights is larger than [`TABLE_BYTES_MAX`].
    #[error("the access table has {0} bytes, and the limit is {TABLE_BYTES_MAX}")]
    TooLarge(usize),
    /// The table of users and rights was written in the format of a newer release.
    #[error("the access table has format {0}, and this program reads only formats up to {FORMAT}")]
    Format(u32),
    /// The encoded table is malformed. The value names the invalid part.
    #[error("the access table is damaged: its {0} is not valid")]
    Damaged(&'static str),
}

#[derive(Message)]
struct StoredTable {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(uint64, tag = "2")]
    epoch: u64,
    #[prost(uint64, tag = "3")]
    number: u64,
    #[prost(string, tag = "4")]
    ordering_group: String,
    #[prost(string, tag = "5")]
    mode: String,
    #[prost(message, repeated, tag = "6")]
    users: Vec<StoredUser>,
    #[prost(message, repeated, tag = "7")]
    quotas: Vec<StoredQuota>,
}

/// A quota, with its limits per second. 0 means no limit.
#[derive(Message)]
struct StoredQuota {
    #[prost(string, tag = "1")]
    subject: String,
    #[prost(uint64, tag = "2")]
    send_messages: u64,
    #[prost(uint64, tag = "3")]
    send_bytes: u64,
    #[prost(uint64, tag = "4")]
    read_messages: u64,
    #[prost(uint64, tag = "5")]
    read_bytes: u64,
}

#[derive(Message)]
struct StoredUser {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    user_type: String,
    #[prost(string, tag = "3")]
    status: String,
    #[prost(bytes = "vec", tag = "4")]
    sealed_password: Vec<u8>,
    #[prost(string, repeated, tag = "5")]
    certificate_names: Vec<String>,
    #[prost(message, repeated, tag = "6")]
    custom_entries: Vec<StoredEntry>,
    #[prost(message, repeated, tag = "7")]
    default_entries: Vec<StoredEntry>,
}

#[derive(Message)]
struct StoredEntry {
    #[prost(string, tag = "1")]
    resource: String,
    #[prost(string, repeated, tag = "2")]
    actions: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    source_ips: Vec<String>,
    #[prost(string, tag = "4")]
    decision: String,
}

impl AccessTable {
    /// Encodes the table of users. The bytes contain passwords only in encrypted form.
    pub fn encode(&self) -> Bytes {
        let stored = StoredTable {
            format: if self.quotas.is_empty() { FORMAT_WITHOUT_QUOTAS } else { FORMAT },
            epoch: self.version.epoch,
            number: self.version.number,
            ordering_group: self.version.ordering_group.clone(),
            mode: self.mode.to_string(),
            users: self.users.iter().map(|(name, user)| StoredUser::new(name, user)).collect(),
            quotas: self.quotas().map(StoredQuota::new).collect(),
        };
        stored.encode_to_vec().into()
    }

    /// Decodes a table of users. Its passwords stay encrypted, so no key is needed.
    ///
    /// # Errors
    /// See [`TableError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, TableError> {
        if bytes.len() > TABLE_BYTES_MAX {
            return Err(TableError::TooLarge(bytes.len()));
        }
        let stored = StoredTable::decode(bytes).map_err(|_| TableError::Damaged("encoding"))?;
        if !(FORMAT_WITHOUT_QUOTAS..=FORMAT).contains(&stored.format) {
            return Err(TableError::Format(stored.format));
        }
        if !stored.users.is_sorted_by(|a, b| a.name < b.name) {
            return Err(TableError::Damaged("order of users"));
        }
        Ok(Self {
            version: TableVersion { epoch: stored.epoch, number: stored.number, ordering_group: stored.ordering_group },
            mode: stored.mode.parse().map_err(|_| TableError::Damaged("mode"))?,
            users: stored.users.into_iter().map(StoredUser::parse).collect::<Result<_, _>>()?,
            quotas: stored.quotas.into_iter().map(StoredQuota::parse).collect::<Result<_, _>>()?,
        })
    }
}

impl StoredUser {
    fn new(name: &str, user: &User) -> Self {
        let entries =
            |policy_type| user.policies.get(&policy_type).into_iter().flatten().map(StoredEntry::new).collect();
        Self {
            name: name.to_owned(),
            user_type: user.user_type.to_string(),
            status: user.status.to_string(),
            sealed_password: user.password.0.clone(),
            certificate_names: user.certificate_names.clone(),
            custom_entries: entries(PolicyType::Custom),
            default_entries: entries(PolicyType::Default),
        }
    }

    fn parse(self) -> Result<(String, User), TableError> {
        let mut policies = BTreeMap::new();
        for (policy_type, stored) in
            [(PolicyType::Custom, self.custom_entries), (PolicyType::Default, self.default_entries)]
        {
            if !stored.is_empty() {
                policies.insert(policy_type, stored.into_iter().map(StoredEntry::parse).collect::<Result<_, _>>()?);
            }
        }
        let user = User {
            user_type: UserType::from_word(&self.user_type).ok_or(TableError::Damaged("type of a user"))?,
            status: UserStatus::from_word(&self.status).ok_or(TableError::Damaged("status of a user"))?,
            password: SealedPassword(self.sealed_password),
            certificate_names: self.certificate_names,
            policies,
        };
        Ok((self.name, user))
    }
}

impl StoredQuota {
    fn new(Quota { subject, send, read }: &Quota) -> Self {
        Self {
            subject: subject.to_string(),
            send_messages: send.messages_per_second.unwrap_or(0),
            send_bytes: send.bytes_per_second.unwrap_or(0),
            read_messages: read.messages_per_second.unwrap_or(0),
            read_bytes: read.bytes_per_second.unwrap_or(0),
        }
    }

    fn parse(self) -> Result<(QuotaSubject, Quota), TableError> {
        let subject: QuotaSubject = self.subject.parse().map_err(|_| TableError::Damaged("subject of a quota"))?;
        let limit = |rate| (rate > 0).then_some(rate);
        let rates = |messages, bytes| Rates { messages_per_second: limit(messages), bytes_per_second: limit(bytes) };
        let (send, read) = (rates(self.send_messages, self.send_bytes), rates(self.read_messages, self.read_bytes));
        Ok((subject.clone(), Quota { subject, send, read }))
    }
}

impl StoredEntry {
    fn new(entry: &Entry) -> Self {
        let EntryInfo { actions, decision, resource, source_ips } = entry.info();
        Self { resource, actions, source_ips, decision }
    }

    fn parse(self) -> Result<Entry, TableError> {
        let Self { resource, actions, source_ips, decision } = self;
        Entry::parse(&EntryInfo { actions, decision, resource, source_ips })
            .map_err(|_| TableError::Damaged("entry of a policy"))
    }
}

#[cfg(test)]
mod tests;

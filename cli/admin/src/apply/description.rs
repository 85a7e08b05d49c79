//! A file's description of a cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ledgermq_protocol::acl::{EntryInfo, Password};
use ledgermq_security::{Action, Decision, PolicyType};

use super::error::{ApplyError, Mistake};
use super::keys::Values;

/// A checked file. A section that the file lacks is `None`, and nothing of its kind is pruned.
#[derive(Debug, Clone, Default)]
pub struct Description {
    pub(super) path: PathBuf,
    pub(super) settings: Table,
    pub(super) topics: Option<BTreeMap<String, Topic>>,
    pub(super) consumer_groups: Option<BTreeMap<String, Table>>,
    pub(super) users: Option<BTreeMap<String, User>>,
}

impl Description {
    /// Fails if there are mistakes, and lists them by line.
    pub(super) fn refuse(&self, mut mistakes: Vec<Mistake>) -> Result<(), ApplyError> {
        mistakes.sort();
        if mistakes.is_empty() { Ok(()) } else { Err(ApplyError::Mistakes { path: self.path.clone(), mistakes }) }
    }

    /// Whether any topic or user has a key of a quota.
    pub(super) fn has_quotas(&self) -> bool {
        self.topics.iter().flatten().any(|(_, topic)| !topic.quota.is_empty())
            || self.users.iter().flatten().any(|(_, user)| !user.quota.is_empty())
    }
}

/// The keys that one table of the file sets.
#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    /// The line of the table's name.
    pub(super) line: usize,
    pub(super) values: Values,
    pub(super) lines: BTreeMap<&'static str, usize>,
}

impl Table {
    /// Returns a mistake at a key's line, or at the table's if the key is missing.
    pub(super) fn mistake(&self, key: &str, text: impl Into<String>) -> Mistake {
        Mistake { line: self.lines.get(key).copied().unwrap_or(self.line), text: text.into() }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Topic {
    /// The keys for all Raft groups of the topic.
    pub(super) table: Table,
    pub(super) brokers: Option<Vec<String>>,
    /// The keys that differ in single Raft groups, by broker name.
    pub(super) on: BTreeMap<String, Table>,
    pub(super) quota: Values,
}

#[derive(Debug, Clone, Default)]
pub(super) struct User {
    pub(super) table: Table,
    pub(super) password: Option<Password>,
    /// The variable that `password_env` names.
    pub(super) variable: Option<String>,
    pub(super) rights: Option<Rights>,
    pub(super) quota: Values,
}

/// A user's ACL entries, by policy and resource.
pub(super) type Rights = BTreeMap<(PolicyType, String), EntryInfo>;

/// Returns an ACL entry in its one spelling, so that equal rights compare equal.
pub(super) fn canonical(mut entry: EntryInfo) -> EntryInfo {
    let is_named = |action: &&Action| entry.actions.iter().any(|word| Action::from_word(word) == Some(**action));
    entry.actions = Action::ALL.iter().filter(is_named).map(Action::to_string).collect();
    entry.source_ips.sort();
    entry.source_ips.dedup();
    entry
}

/// Writes an ACL entry as the file has it.
pub(super) fn right_value(policy: PolicyType, entry: &EntryInfo) -> toml::Value {
    let decision = if entry.decision == Decision::Allow.word() { "allow" } else { "deny" };
    let mut table = toml::Table::new();
    table.insert(decision.to_owned(), entry.actions.clone().into());
    table.insert("resource".to_owned(), entry.resource.clone().into());
    if !entry.source_ips.is_empty() {
        table.insert("from".to_owned(), entry.source_ips.clone().into());
    }
    if policy == PolicyType::Default {
        table.insert("policy".to_owned(), "default".into());
    }
    table.into()
}

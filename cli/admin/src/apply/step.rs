//! One difference between a file and a cluster, with the work that ends it.

use std::fmt;

use ledgermq_catalogue::Order;
use ledgermq_protocol::acl::{PolicyInfo, Quota, UserInfo};
use ledgermq_security::PolicyType;
use serde::Serialize;
use toml::Value;

use super::keys::Values;

#[derive(Debug, Clone)]
pub(super) struct Step {
    pub(super) difference: Difference,
    pub(super) work: Work,
}

#[derive(Debug, Clone)]
pub(super) enum Work {
    /// The order may share a request with those of the next steps.
    Order(Order),
    CreateUser(UserInfo),
    UpdateUser(UserInfo),
    Rights {
        put: Vec<PolicyInfo>,
        removed: Vec<(PolicyType, String)>,
    },
    Quota(Quota),
    DeleteTopic,
    DeleteConsumerGroup,
    DeleteUser,
}

/// How one thing differs between a file and a cluster.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Difference {
    /// The kind of the thing.
    pub kind: Kind,
    /// The name of the thing. That of a quota is `Topic:NAME` or `User:NAME`.
    pub name: String,
    /// The action of `apply` on the thing.
    pub action: Action,
    /// The keys that change. For a new thing, those that differ from their defaults.
    pub keys: Vec<KeyChange>,
}

/// The kinds of things in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum Kind {
    Settings,
    ConsumerGroup,
    Topic,
    User,
    Rights,
    Quota,
}

/// An action of `apply` on a thing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum Action {
    Created,
    Changed,
    Deleted,
}

/// The old and the new value of a key. A password has neither.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct KeyChange {
    /// The key, as in the file.
    pub key: &'static str,
    /// The broker name, unless the change is the same in all Raft groups.
    pub broker: Option<String>,
    /// The value in the cluster, if there is one.
    pub old: Option<Value>,
    /// The value afterwards, if there is one.
    pub new: Option<Value>,
}

impl Step {
    pub(super) fn new(kind: Kind, name: &str, action: Action, mut keys: Vec<KeyChange>, work: Work) -> Step {
        if action == Action::Created {
            keys.iter_mut().for_each(|key| key.old = None);
        }
        Step { difference: Difference { kind, name: name.to_owned(), action, keys }, work }
    }
}

impl KeyChange {
    pub(super) fn new(key: &'static str, old: Option<Value>, new: Option<Value>) -> KeyChange {
        KeyChange { key, broker: None, old, new }
    }

    /// Returns the `wanted` keys that have another value `now`.
    pub(super) fn between(now: &Values, wanted: &Values) -> Vec<KeyChange> {
        let differing = wanted.iter().filter(|(key, new)| now.get(*key) != Some(new));
        differing.map(|(key, new)| KeyChange::new(key, now.get(key).cloned(), Some(new.clone()))).collect()
    }

    pub(super) fn on(self, broker: Option<&str>) -> KeyChange {
        KeyChange { broker: broker.map(str::to_owned), ..self }
    }
}

impl Difference {
    /// Names the thing, as in "topic orders".
    pub fn subject(&self) -> String {
        let name = &self.name;
        match self.kind {
            Kind::Settings => "settings".to_owned(),
            Kind::ConsumerGroup => format!("consumer group {name}"),
            Kind::Topic => format!("topic {name}"),
            Kind::User => format!("user {name}"),
            Kind::Rights => format!("rights of {name}"),
            Kind::Quota => format!("quota of {name}"),
        }
    }
}

/// Writes "topic orders: created, queues = 4" or "topic orders: queues 4 -> 8".
impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = match self.action {
            Action::Created => Some("created".to_owned()),
            Action::Changed => None,
            Action::Deleted => Some("deleted".to_owned()),
        };
        let parts: Vec<_> = action.into_iter().chain(self.keys.iter().map(ToString::to_string)).collect();
        write!(f, "{}: {}", self.subject(), parts.join(", "))
    }
}

impl fmt::Display for KeyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key;
        match (&self.old, &self.new) {
            (Some(old), Some(new)) => write!(f, "{key} {old} -> {new}"),
            (None, Some(new)) => write!(f, "{key} = {new}"),
            (Some(old), None) => write!(f, "{key} {old} removed"),
            (None, None) => write!(f, "new {key}"),
        }?;
        self.broker.as_ref().map_or(Ok(()), |broker| write!(f, " on {broker}"))
    }
}

//! Shows, changes and tests the ACL entries of users. An entry allows or denies some actions on one
//! resource.

pub mod servers;

use std::fmt;

use ledgermq_client::CallError;
use ledgermq_protocol::acl::{AclInfo, EntryInfo, Mode, SUBJECT_PREFIX, TestRequest};
use ledgermq_protocol::names;
use ledgermq_security::{Action, PolicyType, Refusal, ResourceKind};

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::users;

/// A cluster's verdict on a client's user and password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The cluster does not enforce rights, and so serves everybody.
    Open,
    /// The user is missing, unknown or disabled, or the password is wrong.
    Refused,
    /// The cluster knows the user, who has no right on the cluster itself.
    Limited,
    /// The user has the right Get or List on the cluster.
    Watcher,
}

/// Finds out whether the cluster accepts this client's user.
pub async fn standing(cluster: &Cluster) -> Result<Standing> {
    match cluster.admin.acl_mode().await {
        Ok(Mode::Enforce) => Ok(Standing::Watcher),
        Ok(Mode::Off | Mode::Observe) => Ok(Standing::Open),
        Err(CallError::Refused { remark, .. }) if Refusal::is_about_identity(&remark) => Ok(Standing::Refused),
        Err(error) if error.is_denied() => Ok(Standing::Limited),
        Err(error) => Err(error.into()),
    }
}

/// Parses an ACL action and rejects unknown words. Brokers ignore an unknown action silently, as
/// RocketMQ's do, so a Deny entry with a misspelt action would deny less than intended.
pub fn action(word: &str) -> Result<Action> {
    Action::from_word(word).ok_or_else(|| Error::NotAction(word.to_owned()))
}

/// Parses an ACL resource such as `Topic:Orders`. Returns it in the brokers' spelling, so that it
/// can be compared with stored entries.
pub fn resource(text: &str) -> Result<String> {
    let named = text.split_once(':').filter(|(_, name)| !name.is_empty());
    match named.and_then(|(kind, name)| Some((ResourceKind::from_word(kind)?, name))) {
        Some((kind, name)) => Ok(format!("{kind}:{name}")),
        None if text == "*" => Ok(text.to_owned()),
        None => Err(Error::NotResource),
    }
}

/// Like [`resource`], but rejects a retry topic. Access to a retry topic follows the rights on its
/// consumer group, so a Deny entry for the topic would have no effect.
pub fn entry_resource(text: &str) -> Result<String> {
    let resource = resource(text)?;
    match resource.strip_prefix("Topic:").and_then(names::retry_topic_group) {
        Some(group) => Err(Error::RetryTopicResource(group.to_owned())),
        None => Ok(resource),
    }
}

/// An ACL entry, with the user and the type of policy that it belongs to.
#[derive(Debug, Clone)]
pub struct UserEntry {
    /// The name of the user.
    pub user: String,
    /// The word for the type of the policy.
    pub policy_type: String,
    /// The entry itself.
    pub entry: EntryInfo,
}

impl UserEntry {
    fn new(user: &str, policy_type: Option<&str>, entry: EntryInfo) -> UserEntry {
        let policy_type = policy_type.unwrap_or(PolicyType::Custom.word()).to_owned();
        UserEntry { user: user.to_owned(), policy_type, entry }
    }

    fn is_custom(&self) -> bool {
        self.policy_type == PolicyType::Custom.word()
    }
}

/// Writes the entry as "Allow Pub,Get on Topic:Orders from 10.0.0.0/8".
impl fmt::Display for UserEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let EntryInfo { actions, decision, resource, source_ips } = &self.entry;
        write!(f, "{decision} {} on {resource}", actions.join(","))?;
        if !source_ips.is_empty() {
            write!(f, " from {}", source_ips.join(","))?;
        }
        if self.is_custom() { Ok(()) } else { write!(f, " ({} policy)", self.policy_type) }
    }
}

/// Returns the entries of all policies in `acls`.
pub fn flattened(acls: impl IntoIterator<Item = AclInfo>) -> Vec<UserEntry> {
    let mut entries = Vec::new();
    for acl in acls {
        let user = acl.subject.strip_prefix(SUBJECT_PREFIX).unwrap_or(&acl.subject);
        for policy in acl.policies {
            let policy_type = policy.policy_type.as_deref();
            entries.extend(policy.entries.into_iter().map(|entry| UserEntry::new(user, policy_type, entry)));
        }
    }
    entries
}

/// Returns the ACL entries of the user `only`, which must exist, or of all users.
pub async fn list(cluster: &Cluster, only: Option<&str>) -> Result<Vec<UserEntry>> {
    let Some(name) = only else { return Ok(flattened(cluster.admin.acls().await?)) };
    users::existing(cluster, name).await?;
    Ok(flattened(cluster.admin.acl(name).await?))
}

/// The result of [`put`].
#[derive(Debug, Clone)]
pub struct Put {
    /// The entries that the user now has.
    pub added: Vec<UserEntry>,
    /// The different entries that the user had for the same resources.
    pub replaced: Vec<UserEntry>,
}

/// Gives a user ACL entries. A user has one entry per resource, so an entry may replace another.
pub async fn put(cluster: &Cluster, user: &str, entries: Vec<EntryInfo>) -> Result<Put> {
    let mut replaced = list(cluster, Some(user)).await?;
    cluster.admin.put_acl_entries(user, entries.clone()).await?;
    let is_named = |old: &UserEntry| entries.iter().any(|new| new.resource == old.entry.resource);
    replaced.retain(|old| old.is_custom() && is_named(old) && !entries.contains(&old.entry));
    Ok(Put { added: entries.into_iter().map(|entry| UserEntry::new(user, None, entry)).collect(), replaced })
}

/// A planned removal of a user's ACL entries, whichever of the user's policies holds them.
#[derive(Debug, Clone)]
pub struct Removal {
    user: String,
    is_total: bool,
    /// The entries to remove.
    pub entries: Vec<UserEntry>,
}

impl Removal {
    /// Looks up the user's entries for `resources`, or all its entries. Changes nothing.
    pub async fn plan(cluster: &Cluster, user: &str, resources: Option<&[String]>) -> Result<Removal> {
        let mut entries = list(cluster, Some(user)).await?;
        if let Some(resources) = resources {
            entries.retain(|it| resources.contains(&it.entry.resource));
            // Brokers confirm the removal for any resource name, so a typo would silently leave the
            // right in place.
            if let Some(resource) = resources.iter().find(|it| entries.iter().all(|had| had.entry.resource != **it)) {
                return Err(Error::NoEntry { user: user.to_owned(), resource: resource.clone() });
            }
        }
        Ok(Removal { user: user.to_owned(), is_total: resources.is_none(), entries })
    }

    /// Removes the entries.
    pub async fn execute(&self, cluster: &Cluster) -> Result<()> {
        if self.is_total {
            return Ok(cluster.admin.delete_acl(&self.user).await?);
        }
        for UserEntry { policy_type, entry, .. } in &self.entries {
            cluster.admin.delete_acl_entry(&self.user, policy_type, &entry.resource).await?;
        }
        Ok(())
    }
}

/// The result of [`test()`].
#[derive(Debug, Clone)]
pub struct Verdict {
    /// Whether the request would be served.
    pub allowed: bool,
    /// The server's reason.
    pub reason: String,
    /// The entry that decides, if one does.
    pub entry: Option<UserEntry>,
}

/// Finds out whether a user's request would be allowed if rights were enforced.
pub async fn test(cluster: &Cluster, request: &TestRequest) -> Result<Verdict> {
    let answer = cluster.admin.test_acl(request).await?;
    let entry = answer.entry.map(|entry| UserEntry::new(&request.user, answer.policy_type.as_deref(), entry));
    Ok(Verdict { allowed: answer.allowed, reason: answer.reason, entry })
}

/// Fails unless the cluster has the Raft group that is to order the changes of users and rights.
pub async fn check_ordering_group(cluster: &Cluster, group: &str) -> Result<()> {
    let known = cluster.broker_names().await?;
    if known.iter().any(|name| name == group) {
        Ok(())
    } else {
        Err(Error::NotOrderingGroup { group: group.to_owned(), known })
    }
}

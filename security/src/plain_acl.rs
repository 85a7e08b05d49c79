//! The accounts of RocketMQ's ACL 1.0, and their meaning as users and policies.
//!
//! | ACL 1.0 | Becomes |
//! |---|---|
//! | an account; `admin: true` | a user with the same password; a Super user |
//! | `topicPerms`, `groupPerms` | Custom entries |
//! | `defaultTopicPerm`, `defaultGroupPerm` | Default entries on `Topic:*` and `Group:*` |
//! | addresses that skip all checks | nothing |
//!
//! RocketMQ's own migration widens rights in three cases. This conversion does not: a misspelt
//! permission still denies, a name that ends in `*` does not become a prefix, and a permission on
//! one name still overrides the account's default permission.

use std::collections::BTreeSet;

use ledgermq_protocol::acl::{AclInfo, EntryInfo, PolicyInfo, SUBJECT_PREFIX, UserInfo};
use ledgermq_protocol::remoting::headers::acl::UpdateAclConfig;

use crate::policy::Resource;
use crate::secret::Secret;
use crate::words::{Action, Decision, PolicyType, ResourceKind, UserType};

mod account;
mod file;
mod yaml;

pub use file::{Conversion, FileError, convert_file};
pub use yaml::YamlError;

/// An account of RocketMQ's older ACL 1.0. In an update, the fields that are `None` stay unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlainAccount {
    /// The account's name.
    pub access_key: String,
    /// The account's password.
    pub secret_key: Option<Secret>,
    /// Client addresses for which RocketMQ's ACL 1.0 skips all checks.
    pub white_remote_address: Option<String>,
    /// Whether the account may administer the broker.
    pub admin: Option<bool>,
    /// The permissions on topics.
    pub topics: Permissions,
    /// The permissions on consumer groups.
    pub groups: Permissions,
}

/// The permissions of an ACL 1.0 account on topics, or on consumer groups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Permissions {
    /// The permissions on individual topics or groups, each as "name=PUB|SUB".
    pub named: Option<Vec<String>>,
    /// The permission on all topics or groups that `named` does not list.
    pub default: Option<String>,
}

impl From<UpdateAclConfig> for PlainAccount {
    fn from(header: UpdateAclConfig) -> Self {
        let list = |text: String| text.split(',').map(str::to_owned).collect();
        Self {
            access_key: header.access_key,
            secret_key: header.secret_key,
            white_remote_address: header.white_remote_address,
            admin: header.admin,
            topics: Permissions { named: header.topic_perms.map(list), default: header.default_topic_perm },
            groups: Permissions { named: header.group_perms.map(list), default: header.default_group_perm },
        }
    }
}

impl PlainAccount {
    pub(crate) fn user(&self) -> UserInfo {
        let user_type = self.admin.map(|admin| if admin { UserType::Super } else { UserType::Normal });
        UserInfo {
            username: self.access_key.clone(),
            password: self.secret_key.clone(),
            user_type: user_type.map(|user_type| user_type.to_string()),
            ..UserInfo::default()
        }
    }

    fn permissions(&self) -> [(ResourceKind, &Permissions); 2] {
        [(ResourceKind::Topic, &self.topics), (ResourceKind::Group, &self.groups)]
    }

    /// Merges this ACL 1.0 account into a user's `old` policies, and returns the result, or `None`
    /// if no entries remain. Only the permissions that the account sets are replaced. Entries that
    /// ACL 1.0 cannot express, such as prefixes, stay.
    pub(crate) fn acl_over(&self, old: Option<&AclInfo>) -> Option<AclInfo> {
        let old_entries = |policy_type: PolicyType| -> Vec<EntryInfo> {
            let policies = old.into_iter().flat_map(|acl| &acl.policies);
            let mut policies = policies.filter(|policy| policy.policy_type.as_deref() == Some(policy_type.word()));
            policies.next().map(|policy| policy.entries.clone()).unwrap_or_default()
        };
        let (mut custom, mut default) = (old_entries(PolicyType::Custom), old_entries(PolicyType::Default));
        for (kind, permissions) in self.permissions() {
            permissions.replace(kind, &mut custom, &mut default);
        }
        let policies = [(PolicyType::Custom, custom), (PolicyType::Default, default)].into_iter();
        let policies: Vec<PolicyInfo> = policies
            .filter(|(_, entries)| !entries.is_empty())
            .map(|(policy_type, entries)| PolicyInfo { entries, policy_type: Some(policy_type.to_string()) })
            .collect();
        (!policies.is_empty()).then(|| AclInfo { policies, subject: format!("{SUBJECT_PREFIX}{}", self.access_key) })
    }
}

impl Permissions {
    /// Applies these permissions to a user's Custom and Default ACL entries for resources of
    /// `kind`. Named permissions replace the entries for exact names, and the default permission
    /// replaces the entry for all names.
    fn replace(&self, kind: ResourceKind, custom: &mut Vec<EntryInfo>, default: &mut Vec<EntryInfo>) {
        if self.named.is_none() && self.default.is_none() {
            return;
        }
        let is_named =
            |it: &EntryInfo| matches!(Resource::parse(&it.resource), Ok(Resource::Literal(own, _)) if own == kind);
        let all_names = format!("{kind}:*");
        // Remove the Default entries for names that also have a Custom entry. An earlier conversion
        // derived them from the Custom entries, and this one derives them again.
        default.retain(|it| !is_named(it) || custom.iter().all(|named| named.resource != it.resource));
        if let Some(lines) = &self.named {
            custom.retain(|entry| !is_named(entry));
            // The last line for a name counts.
            let mut seen = BTreeSet::new();
            let named = lines.iter().rev().filter_map(|line| split_line(line)).filter(|(name, _)| seen.insert(*name));
            let entries: Vec<_> = named.map(|(name, word)| permission_entry(format!("{kind}:{name}"), word)).collect();
            custom.extend(entries.into_iter().rev());
        }
        if let Some(word) = &self.default {
            default.retain(|entry| entry.resource != all_names);
            default.push(permission_entry(all_names.clone(), word));
        }

        // In ACL 1.0 a permission for a named resource overrides the default: "orders=SUB" forbids
        // sending to orders even if the default is "PUB". An ACL 2.0 entry that allows Sub says
        // nothing about Pub, so add a Default entry that denies Pub.
        let by_default = default.iter().find(|entry| entry.resource == all_names).map(allowed).unwrap_or_default();
        for named in custom.iter().filter(|entry| is_named(entry) && !allowed(entry).is_empty()) {
            let hidden: Vec<Action> = by_default.iter().copied().filter(|it| !allowed(named).contains(it)).collect();
            if !hidden.is_empty() {
                default.push(entry(named.resource.clone(), &hidden, Decision::Deny));
            }
        }
    }
}

/// Splits "name=PERMISSION". Returns `None` if the line can match no topic or group in ACL 1.0.
fn split_line(line: &str) -> Option<(&str, &str)> {
    // RocketMQ takes any number of `=` as one, and ignores them at both ends.
    let (name, word) = line.trim_start_matches('=').split_once('=')?;
    Some((trim(name), word.trim_matches('='))).filter(|(name, _)| !name.is_empty() && !name.ends_with('*'))
}

/// Trims a text as Java does. A no-break space stays, so RocketMQ takes "PUB" with one for unknown.
fn trim(text: &str) -> &str {
    text.trim_matches(|c| c <= ' ')
}

/// Returns the actions that an ACL 1.0 permission such as "PUB|SUB" allows, or `None` if the
/// permission is unknown.
fn actions_of(word: &str) -> Option<&'static [Action]> {
    match trim(word) {
        "DENY" => Some(&[]),
        "PUB" => Some(&[Action::Pub]),
        "SUB" => Some(&[Action::Sub]),
        "PUB|SUB" | "SUB|PUB" => Some(&[Action::Pub, Action::Sub]),
        _ => None,
    }
}

fn permission_entry(resource: String, word: &str) -> EntryInfo {
    match actions_of(word) {
        None | Some([]) => entry(resource, &[Action::All], Decision::Deny),
        Some(actions) => entry(resource, actions, Decision::Allow),
    }
}

fn entry(resource: String, actions: &[Action], decision: Decision) -> EntryInfo {
    let actions = actions.iter().map(Action::to_string).collect();
    EntryInfo { actions, decision: decision.to_string(), resource, source_ips: Vec::new() }
}

/// Returns which of Pub and Sub, the only actions of ACL 1.0, an ACL entry allows.
fn allowed(entry: &EntryInfo) -> Vec<Action> {
    let has = |action: Action| entry.actions.iter().any(|word| word == action.word() || word == Action::All.word());
    let allows = entry.decision == Decision::Allow.word();
    [Action::Pub, Action::Sub].into_iter().filter(|action| allows && has(*action)).collect()
}

#[cfg(test)]
mod tests;

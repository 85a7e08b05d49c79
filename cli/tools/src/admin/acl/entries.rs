//! Shows, changes and tests the ACL entries of users. An entry allows or denies some actions on one
//! resource.

use std::fmt;
use std::net::IpAddr;

use anyhow::{Result, ensure};
use clap::Args;
use ledgermq_protocol::acl::{AclInfo, EntryInfo, SUBJECT_PREFIX, TestRequest};
use ledgermq_protocol::names;
use ledgermq_security::{Action, Decision, PolicyType, ResourceKind};
use serde_json::{Value, json};

use crate::admin::session::Session;
use crate::admin::user;
use crate::terminal::{confirm, note, say, show_table};

/// Arguments of `admin acl allow` and `admin acl deny`.
#[derive(Debug, Clone, Args)]
pub(in crate::admin) struct PutArgs {
    /// User that gets the ACL entries
    #[arg(value_name = "USER")]
    name: String,
    /// Actions to allow or deny, separated by commas: Pub, Sub, Create, Update, Delete, Get or All
    #[arg(value_parser = actions)]
    actions: Actions,
    /// Resources to which the actions apply: Topic:NAME, Group:NAME or Cluster:NAME. NAME may end
    /// in * to match a prefix, and * alone means everything
    #[arg(required = true, value_name = "RESOURCE", value_parser = entry_resource)]
    resources: Vec<String>,
    /// Apply the ACL entries only to clients at these IP addresses or networks
    /// [default: all clients]
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',')]
    from: Vec<String>,
}

/// Arguments of `admin acl remove`.
#[derive(Debug, Clone, Args)]
pub(in crate::admin) struct RemoveArgs {
    /// User whose ACL entries are removed
    #[arg(value_name = "USER")]
    name: String,
    /// Resources whose ACL entries are removed, written as `acl list` shows them
    #[arg(required_unless_present = "all", value_name = "RESOURCE", value_parser = resource)]
    resources: Vec<String>,
    /// Remove all ACL entries of the user
    #[arg(long, conflicts_with = "resources")]
    all: bool,
}

/// Arguments of `admin acl test`.
#[derive(Debug, Clone, Args)]
pub(in crate::admin) struct TestArgs {
    /// User whose rights are tested
    #[arg(value_name = "USER")]
    name: String,
    /// Action to test: Pub, Sub, Create, Update, Delete or Get
    #[arg(value_parser = action)]
    action: Action,
    /// Resource to test: Topic:NAME, Group:NAME or Cluster:NAME
    #[arg(value_parser = resource)]
    resource: String,
    /// IP address from which the tested request would come
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    from: IpAddr,
}

/// ACL actions, given as one comma-separated command-line argument.
#[derive(Debug, Clone)]
struct Actions(Vec<Action>);

/// Parses an ACL action and rejects unknown words. Brokers ignore an unknown action silently, as
/// RocketMQ's do, so a Deny entry with a misspelt action would deny less than intended.
fn action(word: &str) -> Result<Action, String> {
    Action::from_word(word).ok_or_else(|| format!("{word:?} is not Pub, Sub, Create, Update, Delete, Get or All"))
}

fn actions(list: &str) -> Result<Actions, String> {
    list.split(',').map(action).collect::<Result<_, _>>().map(Actions)
}

/// Parses an ACL resource such as `Topic:Orders`. Returns it in the brokers' spelling, so that it
/// can be compared with stored entries.
fn resource(text: &str) -> Result<String, &'static str> {
    let named = text.split_once(':').filter(|(_, name)| !name.is_empty());
    match named.and_then(|(kind, name)| Some((ResourceKind::from_word(kind)?, name))) {
        Some((kind, name)) => Ok(format!("{kind}:{name}")),
        None if text == "*" => Ok(text.to_owned()),
        None => Err("write Topic:NAME, Group:NAME, Cluster:NAME or '*'"),
    }
}

/// Like [`resource`], but rejects a retry topic. Access to a retry topic follows the rights on its
/// consumer group, so a Deny entry for the topic would have no effect.
fn entry_resource(text: &str) -> Result<String, String> {
    let resource = resource(text)?;
    match resource.strip_prefix("Topic:").and_then(names::retry_topic_group) {
        Some(group) => Err(format!("a retry topic has the rights of its consumer group: write Group:{group}")),
        None => Ok(resource),
    }
}

/// An ACL entry, with the user and the type of policy that it belongs to.
#[derive(Debug, Clone)]
pub(in crate::admin) struct UserEntry {
    user: String,
    policy_type: String,
    entry: EntryInfo,
}

impl UserEntry {
    fn new(user: &str, policy_type: Option<&str>, entry: EntryInfo) -> UserEntry {
        let policy_type = policy_type.unwrap_or(PolicyType::Custom.word()).to_owned();
        UserEntry { user: user.to_owned(), policy_type, entry }
    }

    pub(in crate::admin) fn to_json(&self) -> Value {
        let EntryInfo { actions, decision, resource, source_ips } = &self.entry;
        json!({
            "user": self.user, "decision": decision, "actions": actions, "resource": resource, "from": source_ips,
            "policy": self.policy_type,
        })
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
pub(in crate::admin) fn flattened(acls: impl IntoIterator<Item = AclInfo>) -> Vec<UserEntry> {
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

/// Prints a table of ACL entries.
pub(in crate::admin) fn show(entries: &[UserEntry]) {
    let row = |UserEntry { user, policy_type, entry }: &UserEntry| {
        let from = if entry.source_ips.is_empty() { "anywhere".to_owned() } else { entry.source_ips.join(",") };
        let (decision, resource) = (entry.decision.clone(), entry.resource.clone());
        vec![user.clone(), decision, entry.actions.join(","), resource, from, policy_type.clone()]
    };
    let heading = ["USER", "DECISION", "ACTIONS", "RESOURCE", "FROM", "POLICY"];
    show_table(&heading, &entries.iter().map(row).collect::<Vec<_>>());
}

async fn entries_of(session: &Session, name: &str) -> Result<Vec<UserEntry>> {
    user::existing(session, name).await?;
    Ok(flattened(session.cluster.admin.acl(name).await?))
}

/// Prints the ACL entries of the user `name`, or of all users.
pub(super) async fn list(session: &Session, name: Option<&str>) -> Result<()> {
    let entries = match name {
        Some(name) => entries_of(session, name).await?,
        None => flattened(session.cluster.admin.acls().await?),
    };
    if session.json {
        say(entries.iter().map(UserEntry::to_json).collect::<Value>());
    } else {
        show(&entries);
    }
    Ok(())
}

/// Adds or replaces a user's ACL entries. Prints each replaced entry, because operators may not
/// expect that `allow Sub` after `allow Pub` takes Pub away.
pub(super) async fn put(session: &Session, decision: Decision, args: &PutArgs) -> Result<()> {
    let before = entries_of(session, &args.name).await?;
    let entry = |resource: &String| EntryInfo {
        actions: args.actions.0.iter().map(Action::to_string).collect(),
        decision: decision.to_string(),
        resource: resource.clone(),
        source_ips: args.from.clone(),
    };
    let entries: Vec<EntryInfo> = args.resources.iter().map(entry).collect();
    session.cluster.admin.put_acl_entries(&args.name, entries.clone()).await?;
    for old in before.iter().filter(|old| old.is_custom() && args.resources.contains(&old.entry.resource)) {
        if !entries.contains(&old.entry) {
            note(format_args!("note: this replaces the entry {old}"));
        }
    }
    let added: Vec<UserEntry> = entries.into_iter().map(|entry| UserEntry::new(&args.name, None, entry)).collect();
    report(session, "now has", &added);
    Ok(())
}

/// Removes ACL entries of a user, whichever of the user's policies holds them.
pub(super) async fn remove(session: &Session, args: &RemoveArgs) -> Result<()> {
    let name = &args.name;
    let mut entries = entries_of(session, name).await?;
    if args.all {
        confirm(format_args!("remove all entries of the user {name}"), session.yes)?;
        session.cluster.admin.delete_acl(name).await?;
    } else {
        entries.retain(|it| args.resources.contains(&it.entry.resource));
        // Check that each entry exists. Brokers confirm the removal for any resource name, so a
        // typo would silently leave the right in place.
        for resource in &args.resources {
            ensure!(
                entries.iter().any(|it| it.entry.resource == *resource),
                "user {name} has no entry for {resource}: `ledgermq admin acl list {name}` shows its entries"
            );
        }
        for UserEntry { policy_type, entry, .. } in &entries {
            session.cluster.admin.delete_acl_entry(name, policy_type, &entry.resource).await?;
        }
    }
    report(session, "no longer has", &entries);
    Ok(())
}

fn report(session: &Session, verb: &str, entries: &[UserEntry]) {
    if session.json {
        say(entries.iter().map(UserEntry::to_json).collect::<Value>());
    } else {
        entries.iter().for_each(|entry| say(format_args!("{} {verb} the entry {entry}", entry.user)));
    }
}

/// Prints whether a user's request would be allowed if rights were enforced. Fails if it would be
/// refused.
pub(super) async fn test(session: &Session, args: TestArgs) -> Result<()> {
    let TestArgs { name, action, resource, from } = args;
    let access = format!("{action} on {resource} from {from}");
    let request = TestRequest { user: name.clone(), action: action.to_string(), resource, address: from };
    let answer = session.cluster.admin.test_acl(&request).await?;
    let entry = answer.entry.map(|entry| UserEntry::new(&name, answer.policy_type.as_deref(), entry));
    if session.json {
        let entry = entry.as_ref().map(UserEntry::to_json);
        say(json!({ "allowed": answer.allowed, "reason": answer.reason, "entry": entry }));
    } else {
        say(format_args!("{}: {}", if answer.allowed { "allowed" } else { "refused" }, answer.reason));
        entry.iter().for_each(|entry| say(format_args!("entry: {entry}")));
    }
    ensure!(
        answer.allowed,
        "user {name} lacks the right {access}: such a request is refused in the ACL mode \
        `enforce`"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A mistyped action or resource must stop the command. Otherwise it would store an ACL entry
    /// that covers less than intended.
    #[test]
    fn actions_and_resources_are_checked_before_they_are_sent() {
        assert_eq!(actions("pub,GET").unwrap().0, [Action::Pub, Action::Get]);
        assert!(["Pub,Subb", "", "Pub,", "Any"].map(actions).iter().all(Result::is_err));
        assert_eq!(["topic:a:B*", "*"].map(resource), ["Topic:a:B*", "*"].map(|text| Ok(text.to_owned())));
        assert!(["Orders", "Topic:", "Queue:a", "*:a"].map(resource).iter().all(Result::is_err));
        assert!(entry_resource("topic:%RETRY%g").unwrap_err().ends_with("write Group:g"));
        assert_eq!(entry_resource("Topic:%DLQ%g").unwrap(), "Topic:%DLQ%g");
    }
}

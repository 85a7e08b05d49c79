//! Writes a cluster as a file for `apply`, without passwords. Equal clusters give equal files.

use std::collections::BTreeSet;

use ledgermq_bootstrap::config::LIVE_KEYS;
use ledgermq_protocol::acl::{QuotaSubject, UserInfo};
use toml::Value;

use super::description::right_value;
use super::error::ApplyError;
use super::keys::{Values, quota_values, set_of, setting_value};
use super::state::{Copies, State};
use super::{consumer_group, topic, user};
use crate::cluster::Cluster;

/// Returns the file that describes the cluster. It leaves out defaults, and what the system owns.
pub async fn export(cluster: &Cluster) -> Result<String, ApplyError> {
    let mut state = State::read(cluster).await?;
    state.read_users(cluster).await?;
    state.read_quotas(cluster).await?;
    Ok(written(&state))
}

pub(super) fn written(state: &State) -> String {
    let mut tables = Vec::new();
    let setting = |key| Some((key, setting_value(state.settings.get(key)?.common.as_ref()?)));
    let settings: Values = LIVE_KEYS.into_iter().filter_map(setting).collect();
    if !settings.is_empty() {
        tables.push(table(&["settings"], &settings));
    }
    for (name, copies) in &state.topics {
        tables.extend(topic_tables(name, copies, state));
    }
    for (name, group) in &state.consumer_groups {
        let values = without(consumer_group::values_of(group.any()), &consumer_group::values_of(None));
        tables.push(table(&["consumer_groups", name], &values));
    }
    let mut variables = BTreeSet::new();
    for (name, info) in &state.users {
        tables.push(user_table(name, info, new_variable(name, &mut variables), state));
    }
    tables.join("\n")
}

/// Returns the table with the topic's most frequent settings, and one for each copy that differs.
fn topic_tables(name: &str, copies: &Copies, state: &State) -> Vec<String> {
    let all: Vec<Values> = copies.values().map(topic::values_of).collect();
    let frequency = |values: &&Values| all.iter().filter(|other| other == values).count();
    let Some(usual) = all.iter().rev().max_by_key(frequency) else { return Vec::new() };
    let mut values = without(usual.clone(), &topic::values_of(&topic::standard(name)));
    // A group that is down without the ordering group is not open now, but will be.
    let mut active = state.survey.open.iter().chain(state.survey.down.difference(&state.survey.closed));
    if !active.all(|broker| copies.contains_key(broker)) {
        values.insert("brokers", set_of(copies.keys()));
    }
    values.extend(quota(&QuotaSubject::Topic(name.to_owned()), state));
    let differing = copies.keys().zip(&all).filter(|(_, own)| *own != usual);
    let own = differing.map(|(broker, own)| table(&["topics", name, "on", broker], &without(own.clone(), usual)));
    std::iter::once(table(&["topics", name], &values)).chain(own).collect()
}

fn user_table(name: &str, info: &UserInfo, variable: String, state: &State) -> String {
    let mut values = without(user::values_of(info), &user::values_of(&UserInfo::default()));
    values.insert("password_env", variable.into());
    values.extend(quota(&QuotaSubject::User(name.to_owned()), state));
    let mut text = table(&["users", name], &values);
    if let Some(rights) = state.rights.get(name) {
        let lines = rights.iter().map(|((policy, _), entry)| format!("  {},\n", right_value(*policy, entry)));
        text += &format!("rights = [\n{}]\n", String::from_iter(lines));
    }
    text
}

fn quota(subject: &QuotaSubject, state: &State) -> Values {
    let quota = state.quotas.get(subject);
    quota.map(|_| without(quota_values(quota), &quota_values(None))).unwrap_or_default()
}

/// Returns a variable for a user's password that is not `taken`, so that no two users share one.
fn new_variable(user: &str, taken: &mut BTreeSet<String>) -> String {
    let plain = user.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
    let (mut variable, mut count) = (format!("PASSWORD_OF_{plain}"), 1);
    while !taken.insert(variable.clone()) {
        count += 1;
        variable = format!("PASSWORD_OF_{plain}_{count}");
    }
    variable
}

fn without(mut values: Values, defaults: &Values) -> Values {
    values.retain(|key, value| defaults.get(key) != Some(value));
    values
}

fn table(path: &[&str], values: &Values) -> String {
    let quoted = |name: &&str| {
        let is_bare = name.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-'));
        if is_bare { (*name).to_owned() } else { Value::from(*name).to_string() }
    };
    let lines = values.iter().map(|(key, value)| format!("{key} = {value}\n"));
    format!("[{}]\n{}", Vec::from_iter(path.iter().map(quoted)).join("."), String::from_iter(lines))
}

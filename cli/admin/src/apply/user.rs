//! Compares the users, rights and quotas of a file with those of a cluster.

use ledgermq_protocol::acl::{PolicyInfo, Quota, QuotaSubject, Rates, UserInfo};
use ledgermq_security::{PolicyType, UserStatus, UserType};
use toml::Value;

use super::description::{Rights, User, right_value};
use super::error::Mistake;
use super::keys::{Values, quota_values, set_of, texts_of};
use super::state::State;
use super::step::{Action, KeyChange, Kind, Step, Work};
use crate::users::{is_enabled, type_of};

/// Returns all keys of a user, without its password.
pub(super) fn values_of(user: &UserInfo) -> Values {
    Values::from([
        ("type", type_of(user).to_lowercase().into()),
        ("status", if is_enabled(user) { "enabled" } else { "disabled" }.into()),
        ("certificate_names", set_of(user.certificate_names.iter().flatten())),
    ])
}

pub(super) fn step(name: &str, user: &User, state: &State) -> Result<Option<Step>, Mistake> {
    let now = state.users.get(name);
    let mut keys = KeyChange::between(&values_of(now.unwrap_or(&UserInfo::default())), &user.table.values);
    let new = |name: &str| keys.iter().find(|key| key.key == name).and_then(|key| key.new.as_ref());
    let status = |word| if word == "enabled" { UserStatus::Enabled } else { UserStatus::Disabled };
    let mut info = UserInfo {
        username: name.to_owned(),
        user_type: new("type").and_then(Value::as_str).and_then(UserType::from_word).map(|it| it.to_string()),
        user_status: new("status").and_then(Value::as_str).map(|word| status(word).to_string()),
        certificate_names: new("certificate_names").map(texts_of),
        password: user.password.clone(),
    };
    let Some(now) = now else {
        if info.password.is_none() {
            let advice = match &user.variable {
                Some(variable) => format!("set the variable {variable}"),
                None => "add password_file or password_env".to_owned(),
            };
            return Err(user.table.mistake("password_env", format!("the new user {name} needs a password: {advice}")));
        }
        return Ok(Some(Step::new(Kind::User, name, Action::Created, keys, Work::CreateUser(info))));
    };
    // Only a Super user gets the stored password. The plan notes one that it cannot compare.
    info.password.take_if(|new| now.password.as_ref().is_none_or(|old| old == new));
    keys.extend(info.password.as_ref().map(|_| KeyChange::new("password", None, None)));
    Ok((!keys.is_empty()).then(|| Step::new(Kind::User, name, Action::Changed, keys, Work::UpdateUser(info))))
}

/// Returns the step that gives a user the `wanted` rights. Its other rights go only with `prunes`.
pub(super) fn rights_step(name: &str, wanted: &Rights, now: &Rights, prunes: bool) -> Option<Step> {
    let (mut keys, mut put, mut removed) = (Vec::new(), Vec::new(), Vec::new());
    for &policy in PolicyType::ALL {
        let mut entries = Vec::new();
        for (key, new) in wanted.iter().filter(|(key, new)| key.0 == policy && now.get(*key) != Some(new)) {
            let old = now.get(key).map(|old| right_value(policy, old));
            keys.push(KeyChange::new("right", old, Some(right_value(policy, new))));
            entries.push(new.clone());
        }
        if !entries.is_empty() {
            put.push(PolicyInfo { entries, policy_type: Some(policy.to_string()) });
        }
    }
    for (key, old) in now.iter().filter(|(key, _)| prunes && !wanted.contains_key(*key)) {
        keys.push(KeyChange::new("right", Some(right_value(key.0, old)), None));
        removed.push(key.clone());
    }
    (!keys.is_empty()).then(|| Step::new(Kind::Rights, name, Action::Changed, keys, Work::Rights { put, removed }))
}

pub(super) fn quota_step(subject: QuotaSubject, wanted: &Values, state: &State) -> Option<Step> {
    let keys = KeyChange::between(&quota_values(state.quotas.get(&subject)), wanted);
    let limit = |key| wanted.get(key).and_then(Value::as_integer).map(i64::unsigned_abs);
    let send = Rates { messages_per_second: limit("send_messages"), bytes_per_second: limit("send_bytes") };
    let read = Rates { messages_per_second: limit("read_messages"), bytes_per_second: limit("read_bytes") };
    let (name, work) = (subject.to_string(), Work::Quota(Quota { subject, send, read }));
    (!keys.is_empty()).then(|| Step::new(Kind::Quota, &name, Action::Changed, keys, work))
}

//! Translates between the catalogue's items and the state of one Raft group.

use std::collections::BTreeMap;

use ledgermq_bootstrap::config::LIVE_KEYS;
use ledgermq_catalogue::{Item, Value};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::headers::topic::CreateTopic;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{Command, GroupSettings, PutSubscriptionGroup, SetRequestMode};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::GroupTopic;

use super::{broker_config, subscription_group, topic};
use crate::namesrv::topics::config_of;
use crate::replica::Replica;

/// Returns the value of an item in the Raft group.
pub fn value(replica: &Replica, item: &Item) -> Option<Value> {
    let tables = replica.tables();
    Some(match item {
        Item::Setting(key) => Value::Setting(replica.config().stored(key)?),
        Item::ConsumerGroup(group) => {
            Value::ConsumerGroup(Box::new(subscription_group::config_of(group, &*tables.group(group)?)))
        }
        Item::Topic(name) => {
            Value::Topic(config_of(name, tables.topic(name).filter(|_| replica.is_catalogued(name))?.settings()))
        }
        Item::Mode { topic, group } => {
            let mode =
                tables.mode(&GroupTopic { group: group.as_str().into(), topic: tables.topic(topic)?.key().clone() })?;
            Value::Mode { pops: mode.pops, shared_by: mode.shared_by }
        }
    })
}

/// Whether a value is that of a consumer group which nobody has configured.
pub fn is_default(value: &Value) -> bool {
    let Value::ConsumerGroup(config) = value else { return false };
    subscription_group::settings_of(config) == GroupSettings::standard()
}

/// Returns the command that changes live settings. An empty value restores that of the config file.
/// The caller holds the lock of the template topic.
///
/// # Errors
/// A key is unknown, or the settings do not fit this node's config.
pub fn put_settings(replica: &Replica, values: &BTreeMap<String, String>) -> Result<Command, Refusal> {
    let changes = live(values)?;
    broker_config::check_levels(replica, &changes)?;
    replica.config().change(&changes).map(Command::PutTopic).map_err(illegal)
}

/// Checks that all keys are those of live settings.
pub fn live(values: &BTreeMap<String, String>) -> Result<BTreeMap<&'static str, String>, Refusal> {
    let known = |(key, value): (&String, &String)| {
        let live = LIVE_KEYS.into_iter().find(|live| live == key);
        let at_start = || {
            illegal(format!(
                "{key:.64} cannot be changed: a node reads {key:.64} from its broker.toml at startup; change it there and \
                 restart the nodes one at a time"
            ))
        };
        Ok((live.ok_or_else(at_start)?, value.clone()))
    };
    values.iter().map(known).collect()
}

/// Returns the commands that give a consumer group, a topic or a request mode this value.
///
/// # Errors
/// The value is invalid.
pub fn put(replica: &Replica, item: &Item, value: &Value) -> Result<Vec<Command>, Refusal> {
    match (item, value) {
        (Item::ConsumerGroup(group), Value::ConsumerGroup(config)) if config.group_name == *group => {
            subscription_group::commands_for(replica, vec![(**config).clone()])
        }
        (Item::Topic(name), Value::Topic(config)) if config.topic_name == *name => {
            // Attributes that another group has accepted are not checked again.
            let wanted = CreateTopic { attributes: None, ..CreateTopic::from(config) };
            Ok(vec![Command::PutTopic(topic::prepare_from(replica, wanted, config.attributes.clone())?)])
        }
        (Item::Mode { topic, group }, &Value::Mode { pops, shared_by }) => {
            names::check_group(group).map_err(|error| illegal(error.to_string()))?;
            let incarnation = replica.tables().topic(topic).map_or(0, |topic| topic.incarnation());
            let put =
                PutSubscriptionGroup { group: group.clone(), settings: GroupSettings::standard(), replace: false };
            let set = SetRequestMode { group: group.clone(), topic: topic.clone(), incarnation, pops, shared_by };
            Ok(vec![Command::PutSubscriptionGroup(put), Command::SetRequestMode(set)])
        }
        _ => Err(illegal("the catalogue has the value of another item".to_owned())),
    }
}

/// Returns the command that deletes a topic or a consumer group, or `None` if there is nothing to
/// delete.
pub fn delete(replica: &Replica, item: &Item) -> Option<Command> {
    match item {
        Item::Topic(name) => topic::prepare_delete(replica, name).ok().map(Command::DeleteTopic),
        Item::ConsumerGroup(group) => {
            replica.clients.consumers.forget_vacant(group);
            subscription_group::prepare_delete(group.clone(), true).ok().map(Command::DeleteSubscriptionGroup)
        }
        Item::Setting(_) | Item::Mode { .. } => None,
    }
}

/// Returns the refusal of an invalid value.
pub fn illegal(remark: String) -> Refusal {
    Refusal::new(ResponseCode::INVALID_PARAMETER, remark)
}

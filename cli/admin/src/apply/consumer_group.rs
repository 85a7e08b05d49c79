//! Compares a consumer group of a file with that of a cluster.

use ledgermq_catalogue::{ConsumerGroupChange, Order};
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use toml::Value;

use super::keys::{Values, small};
use super::state::State;
use super::step::{Action, KeyChange, Kind, Step, Work};

/// Returns the keys of a consumer group. `None` gives the defaults.
pub(super) fn values_of(config: Option<&SubscriptionGroupConfig>) -> Values {
    let config = config.cloned().unwrap_or_default();
    Values::from([
        ("tries", config.retry_max_times.into()),
        ("retry_queues", config.retry_queue_nums.into()),
        ("consume", config.consume_enable.into()),
        ("broadcast", config.consume_broadcast_enable.into()),
        ("ordered", config.consume_message_orderly.into()),
    ])
}

pub(super) fn step(name: &str, wanted: &Values, state: &State) -> Option<Step> {
    let changes = |config| KeyChange::between(&values_of(config), wanted).into_iter();
    // A consumer group that only some Raft groups have is created in the others.
    let (action, keys) = match state.consumer_groups.get(name) {
        Some(now) if now.all().all(|(_, config)| config.is_some()) => {
            let keys = now.all().flat_map(|(broker, config)| changes(config).map(move |key| key.on(broker)));
            (Action::Changed, Some(Vec::from_iter(keys)).filter(|keys| !keys.is_empty())?)
        }
        _ => (Action::Created, changes(None).collect()),
    };
    let switch = |key| wanted.get(key).and_then(Value::as_bool);
    let change = ConsumerGroupChange {
        tries: wanted.get("tries").and_then(small),
        retry_queues: wanted.get("retry_queues").and_then(small),
        consume: switch("consume"),
        broadcast: switch("broadcast"),
        ordered: switch("ordered"),
        ..ConsumerGroupChange::default()
    };
    let order = Order::PutConsumerGroup { group: name.to_owned(), change };
    Some(Step::new(Kind::ConsumerGroup, name, action, keys, Work::Order(order)))
}

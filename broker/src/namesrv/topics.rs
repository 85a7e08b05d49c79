//! Topics in the form that name servers and RocketMQ's tools read.

use ledgermq_protocol::extension::TOPIC_IN_ONE_GROUP;
use ledgermq_protocol::topic::{DataVersion, TopicConfig, TopicConfigSerializeWrapper, TopicFilterType};
use ledgermq_state::command::TopicSettings;
use ledgermq_state::tables::{Tables, Topic};

/// Returns all topics, with the version by which a name server detects changes.
pub fn topic_table(tables: &Tables, term: u64) -> TopicConfigSerializeWrapper {
    // Read the version before the topics. After a concurrent change, the reported version may then
    // be too old, but never too new.
    let version = data_version(tables.topics_version(), term);
    let topics = tables.topics().into_iter().map(|topic| (topic.name().to_string(), topic_config(&topic))).collect();
    TopicConfigSerializeWrapper::new(version, topics)
}

/// Returns the data version that name servers and tools compare. It consists of the Raft term and a
/// counter derived from the log, so all replicas agree.
pub fn data_version(version: u64, term: u64) -> DataVersion {
    DataVersion { counter: version as i64, state_version: term as i64, timestamp: 0 }
}

/// Returns a topic as the name servers get it.
pub fn topic_config(topic: &Topic) -> TopicConfig {
    let mut config = config_of(topic.name(), topic.settings());
    config.topic_sys_flag |= if topic.dedup().is_some() { TOPIC_IN_ONE_GROUP } else { 0 };
    config
}

/// Returns a topic's stored settings in their JSON form.
pub fn config_of(name: &str, settings: &TopicSettings) -> TopicConfig {
    TopicConfig {
        attributes: settings.attributes.clone(),
        order: settings.order,
        perm: settings.perm as i32,
        read_queue_nums: settings.read_queues as i32,
        topic_filter_type: if settings.multi_tag { TopicFilterType::MultiTag } else { TopicFilterType::SingleTag },
        topic_name: name.to_owned(),
        topic_sys_flag: settings.sys_flag,
        write_queue_nums: settings.write_queues as i32,
    }
}

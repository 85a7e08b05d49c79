//! Topics: UPDATE_AND_CREATE_TOPIC, UPDATE_AND_CREATE_TOPIC_LIST, DELETE_TOPIC_IN_BROKER,
//! DELETE_TOPIC_IN_BROKER_LIST, GET_TOPIC_CONFIG, GET_ALL_TOPIC_CONFIG and
//! GET_SYSTEM_TOPIC_LIST_FROM_BROKER.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_protocol::extension::{TOPIC_IN_ONE_GROUP, field};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::{CreateTopic, DeleteTopicInBroker, TopicOnly};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::{
    RESERVE_TIME, RETENTION_MS, RETENTION_MS_MIN, parse_retention_ms, topic_retention_ms,
};
use ledgermq_protocol::route::TopicList;
use ledgermq_protocol::topic::{CreateTopicList, DeleteTopicList, TopicConfig};
use ledgermq_state::command::{
    Command, DEDUP, DEDUP_WINDOW_BYTES, DEDUP_WINDOW_MS, DeleteTopic, MESSAGE_TYPE, ORDER_LEVEL, PutTopic, TRIM_LEVEL,
    TopicSettings,
};
use ledgermq_state::retention::Retention;
use ledgermq_state::stamp::{AutoCreate, Refusal, check_level, noted_as_created};

use super::one_group::{self, Home};
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, carry_out, carry_out_all, success};
use crate::handler::parse::{body, header};
use crate::handler::send::target::by_home;
use crate::namesrv::topics::{topic_config, topic_table};
use crate::reading::checks::topic_named;
use crate::replica::Replica;
use crate::replica::namespaces::OWNER;
use crate::replica::notes::Origin;

/// The supported topic attributes and their allowed values. An empty list means that the value is
/// validated elsewhere. Other attributes are rejected, because they would have no effect.
const ATTRIBUTES: [(&str, &[&str]); 9] = [
    (MESSAGE_TYPE, &["NORMAL", "FIFO", "DELAY", "TRANSACTION", "MIXED", "PRIORITY", "UNSPECIFIED"]),
    ("cleanup.policy", &["DELETE"]),
    ("queue.type", &["SimpleCQ"]),
    (RESERVE_TIME, &[]),
    (RETENTION_MS, &[]),
    (OWNER, &[]),
    (DEDUP, &[]),
    (DEDUP_WINDOW_MS, &[]),
    (DEDUP_WINDOW_BYTES, &[]),
];

/// Creates a topic or updates its settings. Responds once the change is applied on this replica and
/// visible in the routes.
pub async fn create(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    if request.ext.get(field::FOR_SEND).is_some() {
        return create_for_send(&replica, header(&request)?).await;
    }
    let is_for_all = request.ext.get(field::FOR_ALL_GROUPS).is_some();
    let sets_all_retentions = is_for_all && request.ext.get(field::RETENTION_FOR_ALL).is_some();
    put(&replica, header(&request)?, Origin { is_for_all, sets_all_retentions, ..Origin::default() }).await?;
    Ok(success())
}

/// Creates a topic as a send would, for a producer that needs the whole route before its first
/// send.
async fn create_for_send(replica: &Replica, wanted: CreateTopic) -> Handled {
    let mut put = PutTopic { replace: false, ..prepare(replica, wanted)? };
    let command = match by_home(replica, &put.topic).filter(|_| replica.tables().topic(&put.topic).is_none()) {
        Some(AutoCreate::Refused(refusal)) => return Err(*refusal),
        Some(AutoCreate::As(settings)) => {
            put.settings = *settings;
            Command::PutTopic(put)
        }
        _ if replica.tables().level() >= ORDER_LEVEL => noted_as_created(put, 0),
        _ => Command::PutTopic(put),
    };
    carry_out_all(replica, vec![command]).await
}

/// Does the work of [`create`].
pub async fn put(replica: &Replica, wanted: CreateTopic, origin: Origin<'_>) -> Result<(), Refusal> {
    let topic = wanted.topic.clone();
    let change = replica.topic_locks.lock(&[topic.as_str()]).await;
    let put = prepare(replica, wanted)?;
    let home = one_group::check(replica, &put).await?;
    carry_out(replica, replica.noted(Command::PutTopic(put), origin)).await?;
    // Unlock the topic now, so that its next change need not wait while this request waits for the
    // name servers.
    drop(change);
    match home {
        Home::New => one_group::await_listed(replica, &topic).await,
        Home::Unchanged => replica.wait_for_listing().await,
    }
    Ok(())
}

/// Creates or updates many topics. All are validated before any is changed.
pub async fn create_all(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let list: CreateTopicList = body(&request)?;
    let topics: Vec<&str> = list.topic_config_list.iter().map(|it| &*it.topic_name).collect();
    let _changes = replica.topic_locks.lock(&topics).await;
    let put = |config: &TopicConfig| {
        let named = |it: Refusal| Refusal { remark: format!("topic {:?}: {}", config.topic_name, it.remark), ..it };
        prepare_listed(&replica, CreateTopic::from(config)).map(Command::PutTopic).map_err(named)
    };
    let puts = list.topic_config_list.iter().map(put).collect::<Result<_, _>>()?;
    carry_out_all(&replica, puts).await
}

/// Validates one topic of UPDATE_AND_CREATE_TOPIC_LIST, and rejects enabling deduplication. A topic
/// with deduplication may exist in only one broker group, but a list goes to all groups at once.
pub(super) fn prepare_listed(replica: &Replica, wanted: CreateTopic) -> Result<PutTopic, Refusal> {
    let put = prepare(replica, wanted)?;
    if one_group::enables_dedup(replica, &put) {
        let remark = format!(
            "topic {} cannot enable dedup as part of a topic list: create it by itself, with updateTopic",
            put.topic
        );
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    }
    Ok(put)
}

fn prepare(replica: &Replica, wanted: CreateTopic) -> Result<PutTopic, Refusal> {
    let known = replica.tables().topic(&wanted.topic);
    let before = known.map(|topic| topic.settings().attributes.clone()).unwrap_or_default();
    let names_retention = wanted.attributes.as_ref().is_some_and(|changes| changes.contains(RETENTION_MS));
    let put = prepare_from(replica, wanted, before.clone())?;
    // Only a request that names the retention has shown the right to delete messages.
    if !names_retention && topic_retention_ms(&put.settings.attributes) < topic_retention_ms(&before) {
        let remark = format!(
            "a lower {RESERVE_TIME} would delete messages of topic {}: repeat its {RETENTION_MS} in the same request",
            put.topic
        );
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    }
    if let Some(value) = put.settings.attributes.get(RETENTION_MS).filter(|it| before.get(RETENTION_MS) != Some(it)) {
        check_level(replica.tables(), TRIM_LEVEL)?;
        check_retention(replica, &put.topic, value, replica.config().rules().retention)?;
    }
    Ok(put)
}

/// Refuses a value of `retention.ms` that a Raft group with the settings `of_group` cannot keep.
/// A store keeps any retention.
pub fn check_retention(replica: &Replica, topic: &str, value: &str, of_group: Retention) -> Result<(), Refusal> {
    if replica.store.is_none() && parse_retention_ms(value).is_some_and(|ms| of_group.deletes_before(ms)) {
        let remark = format!(
            "topic {topic} cannot have {RETENTION_MS}={value}, because its Raft group deletes all messages after {} \
             ms: first raise retention_ms with `ledgermq admin config`, or give the nodes a [store]",
            of_group.ms
        );
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    }
    Ok(())
}

/// Validates the change of a topic that has these `attributes` so far.
pub fn prepare_from(
    replica: &Replica,
    wanted: CreateTopic,
    mut attributes: BTreeMap<String, String>,
) -> Result<PutTopic, Refusal> {
    let illegal = |remark: String| Refusal::new(ResponseCode::INVALID_PARAMETER, remark);
    names::check_topic(&wanted.topic).map_err(|error| illegal(error.to_string()))?;
    check_not_system(replica, &wanted.topic)?;
    let count = |what: &str, value: i32| {
        u32::try_from(value).map_err(|_| illegal(format!("{what} is {value}, must not be negative")))
    };
    change_attributes(&mut attributes, wanted.attributes.as_deref().unwrap_or_default()).map_err(illegal)?;
    let settings = TopicSettings {
        read_queues: count("readQueueNums", wanted.read_queue_nums)?,
        write_queues: count("writeQueueNums", wanted.write_queue_nums)?,
        perm: count("perm", wanted.perm)?,
        // Clear the flag for "exists in one broker group only", because the broker derives it
        // itself. Admin tools may include it, since they send back all values that they read.
        sys_flag: wanted.topic_sys_flag.unwrap_or(0) & !TOPIC_IN_ONE_GROUP,
        order: wanted.order.unwrap_or(false),
        multi_tag: wanted.topic_filter_type.as_deref() == Some("MULTI_TAG"),
        attributes,
    };
    settings.check().map_err(|error| illegal(error.to_string()))?;
    settings.dedup().map_err(|error| illegal(error.to_string()))?;
    Ok(PutTopic { topic: wanted.topic, settings, replace: true })
}

/// Deletes a topic with its messages and committed offsets. Responds once the deletion is applied
/// on this replica. Deleting a missing topic succeeds, so the request can be repeated.
pub async fn delete(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let delete = prepare_delete(&replica, &header::<DeleteTopicInBroker>(&request)?.topic)?;
    // Without the lock, a change that has read the topic's settings could create the topic again.
    let _change = replica.topic_locks.lock(&[delete.topic.as_str()]).await;
    carry_out(&replica, Command::DeleteTopic(delete)).await?;
    Ok(success())
}

/// Deletes many topics. All names are validated before any topic is deleted.
pub async fn delete_all(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let list: DeleteTopicList = body(&request)?;
    if list.topic_list.is_empty() {
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, "topicList is empty: name the topics to delete"));
    }
    let topics: Vec<&str> = list.topic_list.iter().map(String::as_str).collect();
    let delete = |topic: &&str| prepare_delete(&replica, topic).map(Command::DeleteTopic);
    let deletes = topics.iter().map(delete).collect::<Result<_, _>>()?;
    let _changes = replica.topic_locks.lock(&topics).await;
    carry_out_all(&replica, deletes).await
}

/// Checks that a topic may be deleted, and returns the command that deletes it.
pub fn prepare_delete(replica: &Replica, topic: &str) -> Result<DeleteTopic, Refusal> {
    names::check_topic(topic).map_err(|error| Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string()))?;
    check_not_system(replica, topic)?;
    Ok(DeleteTopic { topic: topic.to_owned() })
}

pub(crate) fn check_not_system(replica: &Replica, topic: &str) -> Result<(), Refusal> {
    if replica.is_system_topic(topic) {
        let remark = format!("topic {topic} belongs to the system");
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    }
    Ok(())
}

/// Applies attribute changes of the form `+key=value,-key`.
fn change_attributes(attributes: &mut BTreeMap<String, String>, changes: &str) -> Result<(), String> {
    for change in changes.split(',').map(str::trim).filter(|change| !change.is_empty()) {
        if let Some((key, value)) = change.strip_prefix('+').and_then(|set| set.split_once('=')) {
            // Accept an unchanged attribute without validation: tools that change one setting send
            // back all values that they read.
            if attributes.get(key).is_some_and(|now| now == value) {
                continue;
            }
            let known = ATTRIBUTES.iter().find(|(name, _)| *name == key);
            let (_, values) = known.ok_or_else(|| {
                let names = ATTRIBUTES.map(|(name, _)| name).join(", ");
                format!("topics have no attribute {key:?}; the supported attributes are {names}")
            })?;
            if !values.is_empty() && !values.contains(&value) {
                return Err(format!("attribute {key} is {value:?}, allowed are {}", values.join(", ")));
            }
            if key == RESERVE_TIME && !value.parse::<i64>().is_ok_and(|hours| hours >= -1) {
                return Err(format!("attribute {key} is {value:?}, allowed are whole numbers from -1 up"));
            }
            if key == RETENTION_MS && parse_retention_ms(value).is_none() {
                return Err(format!(
                    "attribute {key} is {value:?}, allowed are milliseconds from {RETENTION_MS_MIN} up, and -1 for ever"
                ));
            }
            attributes.insert(key.to_owned(), value.to_owned());
        } else if let Some(key) = change.strip_prefix('-') {
            attributes.remove(key);
        } else {
            return Err(format!("attribute change {change:?} is neither +key=value nor -key"));
        }
    }
    Ok(())
}

/// Responds with the settings of one topic. The request's `lo` field is ignored, because static
/// topics are not supported.
pub async fn config(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    replica.catch_up().await;
    let topic = topic_named(&replica, &header::<TopicOnly>(&request)?.topic)?;
    Ok(success().with_body(topic_config(&topic).to_json()))
}

/// Responds with the system topics that exist here, and with the reserved topic names.
pub fn system_topics(replica: &Replica, _: &RemotingCommand, _: &Responder) -> Handled {
    let identity = replica.identity();
    let mut topic_list = vec![identity.cluster.clone(), identity.broker_name.clone()];
    topic_list.push(names::reply_topic(&identity.cluster));
    let topics = replica.tables().topics();
    topic_list.extend(topics.iter().map(|topic| topic.name().to_string()).filter(|name| names::is_system_topic(name)));
    let body = TopicList { broker_addr: None, topic_list }.to_json();
    Ok(success().with_body(body))
}

/// Responds with all topics. The total count is omitted, so that a 5.4 client requests no further
/// page.
pub fn all_topics(replica: &Replica, _: &RemotingCommand, _: &Responder) -> Handled {
    let term = replica.role().term;
    let body = topic_table(replica.tables(), term).to_json();
    Ok(success().with_body(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Malformed or unsupported attribute changes must be rejected, not ignored. Otherwise a topic
    /// meant to be compacted would lose messages to retention.
    #[test]
    fn attributes_are_set_and_removed() {
        let mut attributes = BTreeMap::from([("old".to_owned(), "1".to_owned())]);
        change_attributes(&mut attributes, "+message.type=FIFO,-old,").unwrap();
        assert_eq!(attributes, BTreeMap::from([("message.type".to_owned(), "FIFO".to_owned())]));
        for (change, words) in [
            ("message.type=FIFO", "neither"),
            ("+mesage.type=FIFO", "no attribute \"mesage.type\""),
            ("+message.type=PRIO", "allowed are NORMAL, FIFO"),
            ("+cleanup.policy=COMPACTION", "allowed are DELETE"),
            ("+retention.ms=72", "milliseconds from 1000 up"),
        ] {
            let error = change_attributes(&mut attributes, change).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
        assert_eq!(attributes.len(), 1);
    }

    /// `reserve.time` must be accepted and stored, because scripts for RocketMQ 5 set it when they
    /// create topics.
    #[test]
    fn a_reserve_time_is_kept() {
        let mut attributes = BTreeMap::new();
        change_attributes(&mut attributes, "+reserve.time=72").unwrap();
        for bad in ["+reserve.time=-2", "+reserve.time=3d"] {
            assert!(change_attributes(&mut attributes, bad).unwrap_err().contains("from -1 up"));
        }
        assert_eq!(attributes[RESERVE_TIME], "72");
    }
}

//! Topics: UPDATE_AND_CREATE_TOPIC, UPDATE_AND_CREATE_TOPIC_LIST, DELETE_TOPIC_IN_BROKER,
//! GET_TOPIC_CONFIG, GET_ALL_TOPIC_CONFIG and GET_SYSTEM_TOPIC_LIST_FROM_BROKER.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_protocol::extension::TOPIC_IN_ONE_GROUP;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::{CreateTopic, DeleteTopicInBroker, TopicOnly};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::route::TopicList;
use ledgermq_protocol::topic::CreateTopicList;
use ledgermq_state::command::{
    Command, DEDUP, DEDUP_WINDOW_BYTES, DEDUP_WINDOW_MS, DeleteTopic, MESSAGE_TYPE, PutTopic, TopicSettings,
};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::system_topics;

use super::answer::{carried_out, carry_out, carry_out_all, refused};
use super::one_group::{self, Home};
use super::parse::{body, header};
use crate::connection::responder::Responder;
use crate::namesrv::topics::{topic_config, topic_table};
use crate::reading::checks::topic_named;
use crate::replica::Replica;
use crate::replica::namespaces::OWNER;

/// A topic attribute that is stored but has no effect, as in RocketMQ without tiered storage. Its
/// value is a number of hours, or -1.
const RESERVE_TIME: &str = "reserve.time";

/// The supported topic attributes and their allowed values. An empty list means that the value is
/// validated elsewhere. Other attributes are rejected, because they would have no effect.
const ATTRIBUTES: [(&str, &[&str]); 8] = [
    (MESSAGE_TYPE, &["NORMAL", "FIFO", "DELAY", "TRANSACTION", "MIXED", "PRIORITY", "UNSPECIFIED"]),
    ("cleanup.policy", &["DELETE"]),
    ("queue.type", &["SimpleCQ"]),
    (RESERVE_TIME, &[]),
    (OWNER, &[]),
    (DEDUP, &[]),
    (DEDUP_WINDOW_MS, &[]),
    (DEDUP_WINDOW_BYTES, &[]),
];

/// Creates a topic or updates its settings. Responds once the change is applied on this replica and
/// visible in the routes.
pub async fn create(replica: Arc<Replica>, request: RemotingCommand, responder: Responder) {
    let answer = responder.command(ResponseCode::SUCCESS);
    let wanted = header::<CreateTopic>(&request);
    let topic = wanted.as_ref().map(|wanted| wanted.topic.clone()).unwrap_or_default();
    let change = replica.topic_locks.lock(&[topic.as_str()]).await;
    let answer = match wanted.and_then(|wanted| prepare(&replica, wanted)) {
        Ok(put) => match one_group::check(&replica, &put).await {
            Ok(home) => {
                let answer = carried_out(&replica, Command::PutTopic(put), answer).await;
                // Unlock the topic now, so that its next change need not wait while this request
                // waits for the name servers.
                drop(change);
                match (answer.code, home) {
                    (ResponseCode::SUCCESS, Home::New) => one_group::await_listed(&replica, &topic).await,
                    (ResponseCode::SUCCESS, Home::Unchanged) => replica.wait_for_listing().await,
                    _ => {}
                }
                answer
            }
            Err(refusal) => refused(answer, refusal),
        },
        Err(refusal) => refused(answer, refusal),
    };
    responder.send(answer);
}

/// Creates or updates many topics. All are validated before any is changed.
pub async fn create_all(replica: Arc<Replica>, request: RemotingCommand, responder: Responder) {
    let list = body::<CreateTopicList>(&request);
    let topics: Vec<&str> = list.iter().flat_map(|list| &list.topic_config_list).map(|it| &*it.topic_name).collect();
    let _changes = replica.topic_locks.lock(&topics).await;
    let puts = list.and_then(|list| {
        let wanted = list.topic_config_list.iter().map(CreateTopic::from);
        wanted.map(|wanted| prepare_listed(&replica, wanted).map(Command::PutTopic)).collect()
    });
    carry_out_all(&replica, puts, responder).await;
}

/// Validates one topic of UPDATE_AND_CREATE_TOPIC_LIST, and rejects enabling deduplication. A topic
/// with deduplication may exist in only one broker group, but a list goes to all groups at once.
fn prepare_listed(replica: &Replica, wanted: CreateTopic) -> Result<PutTopic, Refusal> {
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
    let illegal = |remark: String| Refusal::new(ResponseCode::INVALID_PARAMETER, remark);
    names::check_topic(&wanted.topic).map_err(|error| illegal(error.to_string()))?;
    check_not_system(replica, &wanted.topic)?;
    let count = |what: &str, value: i32| {
        u32::try_from(value).map_err(|_| illegal(format!("{what} is {value}, must not be negative")))
    };
    let known = replica.tables().topic(&wanted.topic);
    let mut attributes = known.map(|topic| topic.settings().attributes.clone()).unwrap_or_default();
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
pub async fn delete(replica: Arc<Replica>, request: RemotingCommand, responder: Responder) {
    let delete = prepare_delete(&replica, &request);
    // Without the lock, a change that has read the topic's settings could create the topic again.
    let topic = delete.as_ref().map(|delete| delete.topic.clone()).unwrap_or_default();
    let _change = replica.topic_locks.lock(&[topic.as_str()]).await;
    carry_out(&replica, delete.map(Command::DeleteTopic), responder).await;
}

fn prepare_delete(replica: &Replica, request: &RemotingCommand) -> Result<DeleteTopic, Refusal> {
    let DeleteTopicInBroker { topic } = header(request)?;
    names::check_topic(&topic).map_err(|error| Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string()))?;
    check_not_system(replica, &topic)?;
    Ok(DeleteTopic { topic })
}

fn check_not_system(replica: &Replica, topic: &str) -> Result<(), Refusal> {
    let identity = replica.identity();
    let own = [identity.cluster.as_str(), &identity.broker_name, &names::reply_topic(&identity.cluster)];
    if (names::is_system_topic(topic) && !system_topics::is_open(topic)) || own.contains(&topic) {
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
pub async fn config(replica: Arc<Replica>, request: RemotingCommand, responder: Responder) {
    replica.catch_up().await;
    let topic = header(&request).and_then(|asked: TopicOnly| topic_named(&replica, &asked.topic));
    let answer = responder.command(ResponseCode::SUCCESS);
    let answer = match topic {
        Ok(topic) => answer.with_body(topic_config(&topic).to_json()),
        Err(refusal) => refused(answer, refusal),
    };
    responder.send(answer);
}

/// Responds with the system topics that exist here, and with the reserved topic names.
pub fn system_topics(replica: &Replica, _: &RemotingCommand, responder: Responder) {
    let identity = replica.identity();
    let mut topic_list = vec![identity.cluster.clone(), identity.broker_name.clone()];
    topic_list.push(names::reply_topic(&identity.cluster));
    let topics = replica.tables().topics();
    topic_list.extend(topics.iter().map(|topic| topic.name().to_string()).filter(|name| names::is_system_topic(name)));
    let body = TopicList { broker_addr: None, topic_list }.to_json();
    let answer = responder.command(ResponseCode::SUCCESS).with_body(body);
    responder.send(answer);
}

/// Responds with all topics. The total count is omitted, so that a 5.4 client requests no further
/// page.
pub fn all_topics(replica: &Replica, _: &RemotingCommand, responder: Responder) {
    let term = replica.role().term;
    let body = topic_table(replica.tables(), term).to_json();
    let answer = responder.command(ResponseCode::SUCCESS).with_body(body);
    responder.send(answer);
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

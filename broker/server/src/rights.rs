//! The access rights that each kind of request needs, and the check that the caller has them.
//!
//! The access check must see exactly the topic and group names that the handler will use. Otherwise
//! a request could show the check one topic and the handler another. So send headers and request
//! bodies are read with the handler's own parser. In other headers the field is looked up by name,
//! which is unambiguous and needs no allocation.
//!
//! Requests need the same access rights as in RocketMQ, where it defines any. Access to a retry
//! topic is checked as access to its consumer group. A right on a topic or group also permits its
//! automatic creation.
//!
//! List stands beside Get wherever the response has no message. It is the right of a watcher.
//!
//! Sub also shows the figures and settings of its topic or group. ACL 1.0 did not check those
//! requests, so connectors send them with the account of a consumer.

use std::sync::Arc;

use ledgermq_broker::connection::audited::AuditedRequest;
use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::admin::{consume_stats, rewind};
use ledgermq_broker::handler::parse::{bad_field, body, header};
use ledgermq_broker::handler::permission;
use ledgermq_broker::replica::Replica;
use ledgermq_broker_control::handler::catalogue;
use ledgermq_catalogue::Order;
use ledgermq_protocol::account::AccountChange;
use ledgermq_protocol::heartbeat::{CheckClientRequestBody, HeartbeatData};
use ledgermq_protocol::letters::Closing;
use ledgermq_protocol::lock::LockBatchRequest;
use ledgermq_protocol::names;
use ledgermq_protocol::pop::{BatchAckRequest, QueryAssignment, SetRequestMode};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::admin::{CloneGroupOffset, ConsumeStats, QueryConsumeQueue};
use ledgermq_protocol::remoting::headers::group::UnregisterClient;
use ledgermq_protocol::remoting::headers::pull::FLAG_COMMIT_OFFSET;
use ledgermq_protocol::remoting::headers::send::SendMessage;
use ledgermq_protocol::retention::{OldMessagesQuery, Purge, RETENTION_MS};
use ledgermq_protocol::subscription_group::{CreateGroupList, DeleteGroupList, SubscriptionGroupConfig};
use ledgermq_protocol::topic::{CreateTopicList, DeleteTopicList, TopicConfig};
use ledgermq_security::Action::{self, Create, Delete, Get, List, Pub, Sub, Update};
use ledgermq_security::{Need, Source};
use ledgermq_state::stamp::Refusal;

/// Maximum number of required rights (resource and actions) that one line of the audit trail lists.
const AUDITED_NEEDS_MAX: usize = 4;

type Verdict = Result<(), Refusal>;

/// The right that the sender of a request needs.
#[derive(Debug, Clone, Copy)]
pub(super) enum Right {
    /// The sender needs rights on the topics and groups that the request names. The function lists
    /// those rights.
    Named(fn(&RemotingCommand, &mut Needs<'_>) -> Verdict),
    /// The sender needs a right on the topic of a stored message. The request has only the
    /// message's position, so the handler checks the right (`handler/permission`).
    OfMessage,
    /// Any user may ask, and the handler lists only what that user may see (`permission::sight`).
    OfRows,
    /// The sender needs the ACL action Get or List on the cluster resource.
    ClusterGet,
    /// The sender needs the ACL action Update on the cluster resource.
    ClusterUpdate,
    /// The sender must be a Super user.
    Super,
    /// The sender must be a node of the cluster that acts on its own behalf, not for a client.
    Node,
    /// Any authenticated user may send the request. Used only for unsupported requests.
    User,
}

impl Right {
    /// Checks that the caller has all access rights that a request needs. Returns the refusal for
    /// the first missing one.
    pub(super) fn check(self, replica: &Replica, request: &RemotingCommand, responder: &Responder) -> Verdict {
        self.each_need(replica, request, responder, &mut |need| permission::require(replica, responder, need))
    }

    /// Arranges for the audit trail to record the use of this right, with the request's outcome.
    pub(super) fn audit(self, replica: &Replica, request: &RemotingCommand, responder: &mut Responder) {
        let (mut used, mut unlisted) = (Vec::new(), 0);
        let listed = self.each_need(replica, request, responder, &mut |need| {
            if used.len() < AUDITED_NEEDS_MAX {
                used.push(need.to_string());
            } else {
                unlisted += 1;
            }
            Ok(())
        });
        if unlisted > 0 {
            used.push(format!("and {unlisted} more"));
        }
        // Skip the audit record for a request that cannot be parsed, because it changes nothing.
        if listed.is_ok() {
            responder.audit_as(AuditedRequest {
                guard: Arc::clone(&replica.guard),
                caller: responder.caller().clone(),
                source: Source::of(request, responder.client().ip()),
                code: request.code,
                target: used.join(", "),
                answer: None,
            });
        }
    }

    /// Visits each access right that a request needs, until the visitor refuses one. Every request
    /// needs at least one.
    fn each_need(
        self,
        replica: &Replica,
        request: &RemotingCommand,
        responder: &Responder,
        visit: &mut dyn FnMut(Need<'_>) -> Verdict,
    ) -> Verdict {
        let mut needs = Needs { cluster: &replica.identity().cluster, responder, visit, is_empty: true };
        match self {
            Right::Named(list) => list(request, &mut needs)?,
            Right::ClusterGet => needs.cluster(&[Get, List])?,
            Right::ClusterUpdate => needs.cluster(&[Update])?,
            Right::Super => needs.add(Need::Super)?,
            Right::Node => needs.add(Need::Node)?,
            Right::OfMessage | Right::OfRows | Right::User => {}
        }
        if needs.is_empty { needs.add(Need::User) } else { Ok(()) }
    }
}

/// Receives each access right that one request needs, as a resource with a list of actions. Any one
/// of the listed actions is enough.
pub(super) struct Needs<'a> {
    cluster: &'a str,
    responder: &'a Responder,
    visit: &'a mut dyn FnMut(Need<'_>) -> Verdict,
    is_empty: bool,
}

impl Needs<'_> {
    fn add(&mut self, need: Need<'_>) -> Verdict {
        self.is_empty = false;
        (self.visit)(need)
    }

    fn cluster(&mut self, actions: &[Action]) -> Verdict {
        let cluster = self.cluster;
        self.add(Need::cluster(cluster, actions))
    }

    fn topic(&mut self, topic: &str, actions: &[Action]) -> Verdict {
        self.add(Need::topic(topic, actions))
    }

    /// A retention deletes messages, so a change that names one also needs the Delete right.
    fn put_topic(&mut self, topic: &str, names_retention: bool) -> Verdict {
        self.topic(topic, &[Create])?;
        if names_retention { self.topic(topic, &[Delete]) } else { Ok(()) }
    }

    fn group(&mut self, group: &str, actions: &[Action]) -> Verdict {
        self.add(Need::group(group, actions))
    }

    fn topic_and_group(&mut self, topic: &str, group: &str, actions: &[Action]) -> Verdict {
        self.topic(topic, actions)?;
        self.group(group, actions)
    }

    /// Requires a right on the group as which the sender reads. The tools' group needs none,
    /// because a read stores nothing in it.
    fn reader(&mut self, group: &str, actions: &[Action]) -> Verdict {
        if group == names::TOOLS_CONSUMER_GROUP { Ok(()) } else { self.group(group, actions) }
    }

    /// Requires the right of a watcher or a consumer on a topic or group. The watcher's right is
    /// tried alone first, because an entry that denies only Sub must not hide the figures.
    fn figures<'n>(&mut self, on: fn(&'n str, &'n [Action]) -> Need<'n>, name: &'n str) -> Verdict {
        let watcher = on(name, &[Get, List]);
        let is_watcher = self.responder.caller().holds(watcher, self.responder.client().ip());
        self.add(if is_watcher { watcher } else { on(name, &[Get, Sub, List]) })
    }
}

/// Reading the layout is watching the cluster. An order changes the cluster.
pub(super) fn placement(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let has_order = ledgermq_broker_control::handler::placement::asked(request)?.order.is_some();
    needs.cluster(if has_order { &[Update] } else { &[Get, List] })
}

/// Returns a mandatory field of the header. The handler refuses a request that lacks it.
fn field<'a>(request: &'a RemotingCommand, name: &str) -> &'a str {
    request.ext.get(name).unwrap_or_default()
}

// The access rights that producers' requests need.

/// Requires the Pub right on the topic of a send or a batch, in either header format. All messages
/// of a batch go to that topic.
pub(super) fn send(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic(SendMessage::from_ext(request.code, &request.ext).map_err(bad_field)?.topic, &[Pub])
}

/// Requires the Pub right on the cluster's reply topic. The topic in the header is ignored, because
/// a reply goes to a client and not to that topic.
pub(super) fn reply(_: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let topic = names::reply_topic(needs.cluster);
    needs.topic(&topic, &[Pub])
}

/// Requires the Pub right on the header's topic. That is enough, because the handler refuses a
/// recall handle or message of another topic.
pub(super) fn recall(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic(field(request, "topic"), &[Pub])
}

/// Requires Update on the cluster, or Update and Pub on the topic in the header. A consuming team
/// has Update too, for its offsets. The handler refuses a half message of another topic.
pub(super) fn decide(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let is_operator =
        needs.responder.caller().holds(Need::cluster(needs.cluster, &[Update]), needs.responder.client().ip());
    match field(request, "topic") {
        topic if !topic.is_empty() && !is_operator => {
            needs.topic(topic, &[Update])?;
            needs.topic(topic, &[Pub])
        }
        _ => needs.cluster(&[Update]),
    }
}

// The access rights that consumers' requests need.

pub(super) fn consume(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic_and_group(field(request, "topic"), field(request, "consumerGroup"), &[Sub])
}

pub(super) fn pull(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic(field(request, "topic"), &[Sub])?;
    let group = field(request, "consumerGroup");
    let is_read_only = || field(request, "sysFlag").parse::<i32>().is_ok_and(|flags| flags & FLAG_COMMIT_OFFSET == 0);
    if group == names::TOOLS_CONSUMER_GROUP && is_read_only() { Ok(()) } else { needs.group(group, &[Sub]) }
}

/// Requires the Sub right on the consumer group. The handler also requires Sub on the topic of the
/// message that is sent back.
pub(super) fn send_back(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.group(field(request, "group"), &[Sub])
}

pub(super) fn polling_info(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic_and_group(field(request, "topic"), field(request, "consumerGroup"), &[Get, Sub, List])
}

pub(super) fn batch_ack(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let batch: BatchAckRequest = body(request)?;
    batch.acks.iter().try_for_each(|ack| needs.topic_and_group(&ack.topic, &ack.consumer_group, &[Sub]))
}

pub(super) fn assignment(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let asked: QueryAssignment = body(request)?;
    // The Java client automatically asks for the assignment of its POP retry topic
    // `%RETRY%group_topic`, so the right on the client's own consumer group suffices here. Pulls
    // get no such exception, because the same name may be another group's retry topic.
    let suffix =
        names::retry_topic_group(&asked.topic).and_then(|name| name.strip_prefix(asked.consumer_group.as_str()));
    if suffix.is_some_and(|suffix| suffix.starts_with('_')) {
        return needs.group(&asked.consumer_group, &[Sub]);
    }
    needs.topic_and_group(&asked.topic, &asked.consumer_group, &[Sub])
}

pub(super) fn client_config(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let asked: CheckClientRequestBody = body(request)?;
    needs.topic_and_group(&asked.subscription_data.topic, &asked.group, &[Sub])
}

pub(super) fn lock(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let asked: LockBatchRequest = body(request)?;
    needs.reader(&asked.consumer_group, &[Sub])?;
    asked.mq_set.iter().try_for_each(|queue| needs.topic(&queue.topic, &[Sub]))
}

/// Requires the Sub right on each consumer group in a heartbeat, and on its subscribed topics.
///
/// Any user may join a producer group, as in RocketMQ. That reveals nothing: transaction checks
/// need the right to send to the topic (`node/check`), and replies go only to the user that sent
/// the request (`broker/clients/src/requesters.rs`).
pub(super) fn heartbeat(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    for consumer in body::<HeartbeatData>(request)?.consumer_data_set {
        needs.group(&consumer.group_name, &[Sub])?;
        // Do not check subscriptions to retry topics: the Java client adds them by itself, and a
        // refused heartbeat would stop all its consumers. Pulls from those topics are still
        // checked.
        for subscription in consumer.subscription_data_set.iter().filter(|it| !names::is_retry_topic(&it.topic)) {
            needs.topic(&subscription.topic, &[Sub])?;
        }
    }
    Ok(())
}

pub(super) fn unregister(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let leaving: UnregisterClient = header(request)?;
    leaving.consumer_group.map_or(Ok(()), |group| needs.group(&group, &[Sub]))
}

pub(super) fn consumer_list(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.group(field(request, "consumerGroup"), &[Sub, Get, List])
}

/// Requires the Sub right on the consumer group. The handler also requires Sub on the topic of the
/// message to be consumed.
pub(super) fn consume_directly(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.group(field(request, "consumerGroup"), &[Sub])
}

pub(super) fn request_mode(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.group(&body::<SetRequestMode>(request)?.consumer_group, &[Update])
}

/// The states of dead letters are figures of their consumer group, or of their topic.
pub(super) fn letter_states(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let group = field(request, "consumerGroup");
    let letters = names::dlq_topic(group);
    let is_reader = needs.responder.caller().holds(Need::route(&letters), needs.responder.client().ip());
    if is_reader { Ok(()) } else { needs.figures(Need::group, group) }
}

/// A user who can deliver a dead letter to its consumer group must be able to record that.
pub(super) fn close_letters(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let Closing { group, .. } = body(request)?;
    needs.topic(&names::dlq_topic(&group), &[Sub, Update, Get])?;
    needs.group(&group, &[Sub, Update])
}

// The access rights that requests about offsets need.

pub(super) fn query_offset(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic(field(request, "topic"), &[Sub, Get, List])?;
    needs.reader(field(request, "consumerGroup"), &[Sub, Get, List])
}

pub(super) fn commit_offset(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic_and_group(field(request, "topic"), field(request, "consumerGroup"), &[Sub, Update])
}

/// Requires the Sub or Get right on the topic whose queue offsets are queried. RocketMQ accepts
/// only Get, but then a consumer with only Sub could not start in a queue where its group has no
/// offset.
pub(super) fn queue_ends(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    match field(request, "topic") {
        // Require no right for this topic: every broker has it, and clients query it to probe for
        // the leader.
        names::AUTO_CREATE_TOPIC => Ok(()),
        topic => needs.topic(topic, &[Sub, Get, List]),
    }
}

pub(super) fn reset_offset(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic_and_group(field(request, "topic"), field(request, "group"), &[Update])
}

pub(super) fn rewind(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let asked = rewind::parse(request)?;
    needs.topic_and_group(&asked.topic, &asked.group, &[Update])
}

pub(super) fn change_account(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let asked: AccountChange = body(request)?;
    // The sum over a group's deleted topics has no topic.
    if asked.topic.is_empty() {
        return needs.group(&asked.group, &[Update]);
    }
    needs.topic_and_group(&asked.topic, &asked.group, &[Update])
}

/// Requires Get or Update on the source group, and Update on the destination group and the topic.
/// If the request names no topic, the handler requires Update on each topic in which the source
/// group has offsets.
pub(super) fn clone_offset(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let asked: CloneGroupOffset = header(request)?;
    needs.group(&asked.src_group, &[Get, Update])?;
    needs.group(&asked.dest_group, &[Update])?;
    asked.topic.map_or(Ok(()), |topic| needs.topic(&topic, &[Update]))
}

pub(super) fn compare_offsets(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic_and_group(field(request, "topic"), field(request, "compareGroup"), &[Get, List])
}

// The access rights that requests about topics and subscription groups need.

/// Requires the Create right on the topic. As in RocketMQ, that right also permits changing an
/// existing topic.
pub(super) fn create_topic(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.put_topic(field(request, "topic"), field(request, "attributes").contains(RETENTION_MS))
}

pub(super) fn create_topics(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let list: CreateTopicList = body(request)?;
    list.topic_config_list.iter().try_for_each(|config| needs.put_topic(&config.topic_name, names_retention(config)))
}

/// A client may hide further changes in an attribute's name or value, because commas separate them.
fn names_retention(config: &TopicConfig) -> bool {
    config.attributes.iter().any(|(name, value)| name.contains(RETENTION_MS) || value.contains(RETENTION_MS))
}

pub(super) fn count_old_messages(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic(&body::<OldMessagesQuery>(request)?.topic, &[Get, List])
}

pub(super) fn purge_topic(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic(&body::<Purge>(request)?.topic, &[Delete])
}

pub(super) fn delete_topic(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic(field(request, "topic"), &[Delete])
}

pub(super) fn delete_topics(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    body::<DeleteTopicList>(request)?.topic_list.iter().try_for_each(|topic| needs.topic(topic, &[Delete]))
}

pub(super) fn create_group(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.group(&body::<SubscriptionGroupConfig>(request)?.group_name, &[Create])
}

pub(super) fn create_groups(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let list: CreateGroupList = body(request)?;
    list.group_config_list.iter().try_for_each(|config| needs.group(&config.group_name, &[Create]))
}

pub(super) fn delete_group(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.group(field(request, "groupName"), &[Delete])
}

pub(super) fn delete_groups(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    body::<DeleteGroupList>(request)?.group_name_list.iter().try_for_each(|group| needs.group(group, &[Delete]))
}

/// An order needs the right of the RocketMQ request that makes the same change in one Raft group.
pub(super) fn catalogue_order(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    catalogue::parse::<Order>(request)?.parts().iter().try_for_each(|order| match order {
        // The handler refuses a list inside a list.
        Order::Settings { .. } | Order::SettingsIn { .. } | Order::Several(_) => needs.cluster(&[Update]),
        Order::PutConsumerGroup { group, .. } => needs.group(group, &[Create]),
        Order::DeleteConsumerGroup { group } => needs.group(group, &[Delete]),
        Order::PutTopic { topic, groups, .. } => needs.put_topic(topic, groups.values().any(names_retention)),
        Order::WithdrawTopic { topic, copy, .. } => needs.put_topic(topic, copy.iter().any(names_retention)),
        Order::DeleteTopic { topic, .. } => needs.topic(topic, &[Delete]),
    })
}

/// Any user may learn which Raft groups are up, as from a name server.
pub(super) fn survey(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    catalogue::parse::<Vec<String>>(request)?.iter().try_for_each(|topic| needs.topic(topic, &[Get, List]))
}

// The access rights that requests for statistics and message lookups need.

pub(super) fn get_topic(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic(field(request, "topic"), &[Get, List])
}

pub(super) fn get_group(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.group(field(request, "group"), &[Get, List])
}

/// Requires the Get right on the group in the header field `consumerGroup`. Compare [`get_group`].
pub(super) fn get_consumers(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.group(field(request, "consumerGroup"), &[Get, List])
}

pub(super) fn get_topic_and_group(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.topic_and_group(field(request, "topic"), field(request, "group"), &[Get, List])
}

pub(super) fn topic_figures(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.figures(Need::topic, field(request, "topic"))
}

pub(super) fn group_config(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.figures(Need::group, field(request, "group"))
}

pub(super) fn consumer_connections(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.figures(Need::group, field(request, "consumerGroup"))
}

pub(super) fn time_spans(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.figures(Need::topic, field(request, "topic"))?;
    needs.figures(Need::group, field(request, "group"))
}

pub(super) fn consume_stats(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let asked: ConsumeStats = header(request)?;
    needs.figures(Need::group, &asked.consumer_group)?;
    consume_stats::named_topics(&asked).into_iter().flatten().try_for_each(|topic| needs.figures(Need::topic, topic))
}

pub(super) fn queue_units(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    let asked: QueryConsumeQueue = header(request)?;
    needs.topic(&asked.topic, &[Get, List])?;
    asked.consumer_group.map_or(Ok(()), |group| needs.group(&group, &[Get, List]))
}

/// The backup also has purged messages, and those of deleted topics of the same name. A right on
/// the name alone must not show them.
pub(super) fn extract(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    needs.cluster(&[Update])?;
    match field(request, "topic") {
        topic if names::is_waiting_topic(topic) => Ok(()),
        topic => needs.topic(topic, &[Sub, Get]),
    }
}

pub(super) fn query_message(request: &RemotingCommand, needs: &mut Needs<'_>) -> Verdict {
    match field(request, "topic") {
        // The internal topics for delayed and half messages hold messages of all topics, even of
        // topics denied to this user. So querying an internal topic needs the Update right on the
        // whole cluster.
        topic if names::is_waiting_topic(topic) => needs.cluster(&[Update]),
        topic => needs.topic(topic, &[Sub, Get]),
    }
}

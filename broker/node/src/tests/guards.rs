//! A user with few rights must not reach another user's topics indirectly: by a second name in the
//! request, a message's log position, a forged forwarding header, or another client's id.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ledgermq_broker_clients::producers::{PRODUCER_GROUPS_MAX, PRODUCER_GROUPS_PER_CONNECTION_MAX};
use ledgermq_net::link::Link;
use ledgermq_protocol::extension::{code, field as ext};
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_ROLLBACK};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, FLAG_SUSPEND};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::remoting::signature::Credentials;
use ledgermq_security::Origin;
use serde_json::json;

use super::fixture::*;
use super::transactions::{end_request, half_request, place};

pub(super) const PASSWORD: &str = "a password";

/// Starts a cluster with two users. `owner` may use the topic T and the group g. `other` may use
/// the topic Own and the group own.
pub(super) async fn two_users(members: usize) -> Cluster {
    let cluster = Cluster::start_secured(members).await;
    let owned = [("Topic:T", "Pub,Sub"), ("Group:g", "Sub"), ("Topic:TestCluster_REPLY_TOPIC", "Pub")];
    cluster.add_user("owner", PASSWORD, &owned).await;
    cluster.add_user("other", PASSWORD, &[("Topic:Own", "All"), ("Group:own", "All")]).await;
    cluster
}

pub(super) async fn client_of(cluster: &Cluster, user: &str) -> Client {
    cluster.leader_client().await.signing_as(user, PASSWORD)
}

/// Returns the text by which a node names this user in a forwarded request.
pub(super) fn credential_of(cluster: &Cluster, user: &str, password: &str) -> String {
    let mut signed = request(RequestCode::HEART_BEAT, &[]);
    Credentials::new(user, password).sign(&mut signed).unwrap();
    let caller = cluster.nodes[0].replicas[0].guard.identify(&signed, &Origin::Plain, [127, 0, 0, 1].into());
    caller.unwrap().credential().unwrap().to_owned()
}

fn request(code: i32, fields: &[(&str, &str)]) -> RemotingCommand {
    RemotingCommand { ext: fields.iter().copied().collect(), ..RemotingCommand::request(code, 0) }
}

pub(super) fn producer_heartbeat(client_id: &str) -> RemotingCommand {
    let data = json!({"clientID": client_id, "producerDataSet": [{"groupName": "PG"}]});
    request(RequestCode::HEART_BEAT, &[]).with_body(data.to_string().into_bytes())
}

#[track_caller]
pub(super) fn assert_refused(answer: &RemotingCommand, words: &str) {
    let remark = answer.remark.as_deref().unwrap_or_default();
    assert!(answer.code == ResponseCode::NO_PERMISSION && remark.contains(words), "{answer:?}");
}

/// Access control must check the topic or group that a request really acts on, whatever other names
/// its header contains.
#[tokio::test]
async fn a_permitted_name_does_not_cover_another_topic() {
    let cluster = two_users(1).await;
    let (mut owner, mut other) = (client_of(&cluster, "owner").await, client_of(&cluster, "other").await);
    other.produce("Own", 0, "m", "").await;
    other.beat("c", "own", "Own", "*", 1).await;
    other.group_exists(&cluster, "own").await;
    let disguise = "REAL_TOPIC\u{1}Own\u{2}RETRY_TOPIC\u{1}Own\u{2}";
    let plain = owner.ask(send_request("T", 0, b"m", disguise)).await;
    let delayed = owner.ask(send_request("T", 0, b"m", &format!("{disguise}DELAY\u{1}10\u{2}"))).await;
    let half = owner.ask(half_request("U0", disguise)).await;

    let long_send = request_with(RequestCode::SEND_MESSAGE, &send_header("T", 0, ""), b"m");
    let (physical_offset, queue_offset) = place(&half);
    let half_id = half.ext.get("msgId").unwrap();
    let by_name = [
        send_request("T", 0, b"m", "").with_ext("topic", "Own"),
        long_send.with_ext("b", "Own"),
        request(RequestCode::GET_CONSUME_STATS, &[("consumerGroup", "own"), ("topic", "Own"), ("topicList", " T")]),
    ];
    let mut by_position = vec![
        end_request(physical_offset, queue_offset, TRANSACTION_COMMIT).with_ext("topic", "Own"),
        end_request(physical_offset, queue_offset, TRANSACTION_ROLLBACK),
        request(RequestCode::RESUME_CHECK_HALF_MESSAGE, &[("topic", "Own"), ("msgId", half_id)]),
    ];
    for sent in [&plain, &delayed, &half] {
        let (offset, id) = (place(sent).0.to_string(), sent.ext.get("msgId").unwrap());
        let back = [("group", "own"), ("originTopic", "Own"), ("offset", &offset), ("delayLevel", "1")];
        let view = request(RequestCode::VIEW_MESSAGE_BY_ID, &[("topic", "Own"), ("offset", &offset)]);
        assert_eq!(owner.ask(view.clone()).await.code, ResponseCode::SUCCESS);
        by_position.extend([
            view,
            request(RequestCode::CONSUMER_SEND_MSG_BACK, &back),
            request(
                RequestCode::CONSUME_MESSAGE_DIRECTLY,
                &[("consumerGroup", "own"), ("topic", "Own"), ("msgId", id)],
            ),
        ]);
    }
    for detour in by_name {
        assert_refused(&other.ask(detour).await, "User:other has no permission to access Topic:T ");
    }
    // These requests have not named the topic, so their refusals must not reveal it.
    for detour in by_position {
        let answer = other.ask(detour).await;
        assert_refused(&answer, "User:other has no permission to access the topic of this message ");
        assert!(!answer.remark.unwrap().contains("Topic:"));
    }

    // Another group's retry and dead-letter topics must be refused. That includes `%RETRY%own_T`:
    // in RocketMQ it is the POP retry topic of group `own`, but here it belongs to a group `own_T`.
    for (topic, group) in [("%RETRY%g", "Group:g "), ("%RETRY%own_T", "Group:own_T "), ("%DLQ%g", "Topic:%DLQ%g ")] {
        assert_refused(&other.ask(pull_request(&pull_header("own", topic, 0, 0, FLAG_SUBSCRIPTION))).await, group);
        assert_refused(&other.ask(send_request(topic, 0, b"m", "")).await, group);
    }
    let handle = delayed.ext.get("recallHandle").unwrap();
    let recall = |topic| request(RequestCode::RECALL_MESSAGE, &[("topic", topic), ("recallHandle", handle)]);
    assert_eq!(other.ask(recall("Own")).await.code, ResponseCode::ILLEGAL_OPERATION);

    // The other user's attempts had no effect: the owner can still recall the delayed message and
    // commit the half message.
    assert_eq!(owner.ask(recall("T")).await.code, ResponseCode::SUCCESS);
    let commit = end_request(physical_offset, queue_offset, TRANSACTION_COMMIT);
    assert_eq!(owner.ask(commit).await.code, ResponseCode::SUCCESS);
    cluster.stop().await;
}

/// A deleted topic's messages must be gone for every request that names a position. The topic's
/// name may pass to another tenant.
#[tokio::test]
async fn the_messages_of_a_deleted_topic_are_not_found_by_position() {
    let cluster = two_users(1).await;
    let (mut admin, mut owner) = (cluster.admin(0).await, client_of(&cluster, "owner").await);
    let view =
        |sent: &RemotingCommand| request(RequestCode::VIEW_MESSAGE_BY_ID, &[("offset", &place(sent).0.to_string())]);
    let mut old = Vec::new();
    for first in
        [half_request("U0", ""), send_request("T", 0, b"m", "DELAY\u{1}18\u{2}"), send_request("T", 0, b"m", "")]
    {
        // Each kind of send creates the topic once, and must still be found.
        let sent = admin.ask(first).await;
        assert_eq!(owner.ask(view(&sent)).await.code, ResponseCode::SUCCESS);
        let delete = request(RequestCode::DELETE_TOPIC_IN_BROKER, &[("topic", "T")]);
        assert_eq!(admin.ask(delete).await.code, ResponseCode::SUCCESS);
        assert_eq!(owner.ask(view(&sent)).await.code, ResponseCode::SYSTEM_ERROR);
        old.push(sent);
    }
    let new = owner.ask(send_request("T", 0, b"m", "")).await;
    assert_eq!(owner.ask(view(&new)).await.code, ResponseCode::SUCCESS);
    owner.beat("c", "g", "T", "*", 1).await;
    owner.group_exists(&cluster, "g").await;
    for sent in &old {
        let (offset, id) = (place(sent).0.to_string(), sent.ext.get("msgId").unwrap());
        let back =
            request(RequestCode::CONSUMER_SEND_MSG_BACK, &[("group", "g"), ("offset", &offset), ("delayLevel", "1")]);
        let directly = request(RequestCode::CONSUME_MESSAGE_DIRECTLY, &[("consumerGroup", "g"), ("msgId", id)]);
        for asked in [view(sent), back, directly] {
            let answer = owner.ask(asked).await;
            assert!(answer.remark.as_ref().is_some_and(|remark| remark.ends_with(&offset)), "{answer:?}");
        }
    }
    cluster.stop().await;
}

/// A send, pull or heartbeat that access control refuses must create no topic and no group. Any
/// user may still probe for the leader with GET_MAX_OFFSET, and send a producer heartbeat.
#[tokio::test]
async fn a_refused_request_creates_nothing() {
    let cluster = two_users(1).await;
    let mut other = client_of(&cluster, "other").await;
    other.produce("Own", 0, "m", "").await;
    for refused in [
        send_request("New", 0, b"m", ""),
        send_request("%RETRY%new", 0, b"m", ""),
        pull_request(&pull_header("new", "Own", 0, 0, FLAG_SUBSCRIPTION)),
        heartbeat_request("c", "new", "Own", "*", 1),
    ] {
        assert_refused(&other.ask(refused).await, "no matched policies");
    }
    let probe = request(RequestCode::GET_MAX_OFFSET, &[("topic", "TBW102"), ("queueId", "0")]);
    for permitted in [probe, producer_heartbeat("c"), heartbeat_request("c", "own", "Own", "*", 1)] {
        assert_eq!(other.ask(permitted).await.code, ResponseCode::SUCCESS);
    }
    other.group_exists(&cluster, "own").await;
    let tables = cluster.nodes[0].replicas[0].tables();
    assert!(tables.topic("New").is_none() && tables.topic("%RETRY%new").is_none() && tables.group("new").is_none());
    cluster.stop().await;
}

/// Only a node may state on whose behalf a request is forwarded. A forwarded request must run with
/// the client's rights, never with the node's.
#[tokio::test]
async fn marks_count_only_between_nodes() {
    let cluster = two_users(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let term = cluster.nodes[leader].replicas[0].role().term;
    let mark = format!("{term} 1000 10.1.2.3:4");
    let send = || send_request("T", 0, b"m", "");
    let users = [("owner", PASSWORD), ("other", PASSWORD), (ADMIN, ADMIN_PASSWORD)];
    let [of_owner, of_other, of_admin] = users.map(|(user, password)| credential_of(&cluster, user, password));
    let as_owner = || send().with_ext(ext::FORWARDED_USER, &of_owner);
    for node in [leader, follower] {
        let mut other = cluster.client(node).await.signing_as("other", PASSWORD);
        let as_node = send().with_ext(ext::FORWARDED_USER, "node").with_ext(ext::FORWARDED, &mark);
        for forged in [as_owner(), as_owner().with_ext(ext::FORWARDED, &mark), as_node] {
            assert_refused(&cluster.client(node).await.ask(forged.clone()).await, "username cannot be null");
            assert_refused(&other.ask(forged).await, "User:other has no permission to access Topic:T from 127.");
        }
    }

    // A client forges the forwarding fields to pose as `owner`. Only the leader checks the right to
    // commit a half message, so the follower must overwrite those fields when it forwards.
    let half = client_of(&cluster, "owner").await.ask(half_request("U0", "")).await;
    let commit = end_request(place(&half).0, place(&half).1, TRANSACTION_COMMIT);
    let forged = commit.with_ext(ext::FORWARDED, &mark).with_ext(ext::FORWARDED_USER, &of_owner);
    let mut other = cluster.client(follower).await.signing_as("other", PASSWORD);
    assert_refused(
        &other.ask(forged).await,
        "User:other has no permission to access the topic of this message from 127.",
    );

    let address = cluster.configs[leader].groups[0].listen.to_string();
    let node = Link::new(address, cluster.nodes[follower].replicas[0].dialer.clone());
    let marked = |request: RemotingCommand| request.with_ext(ext::FORWARDED, &mark);
    let of =
        async |user: &str, request| node.ask_node(marked(request).with_ext(ext::FORWARDED_USER, user)).await.unwrap();
    assert_eq!(of(&of_owner, send()).await.code, ResponseCode::SUCCESS);
    assert_refused(&of(&of_other, send()).await, "User:other has no permission to access Topic:T from 10.1.2.3");
    assert_refused(&of("deleted", send()).await, "check signature failed");
    assert_refused(&of(&of_admin, request(code::LEDGER_ROOM, &[])).await, "only a node");
    for anonymous in [marked(send()), send().with_ext(ext::FORWARDED, "malformed")] {
        let answer = node.ask_node(anonymous).await.unwrap();
        assert!(answer.remark.is_some_and(|remark| remark.contains("has not identified its sender")));
    }
    cluster.stop().await;
}

/// A transaction check reveals the half message. A member of the producer group that may not send
/// to the topic must get no check, and must not use up the checks meant for the real producer.
#[tokio::test]
async fn transaction_checks_follow_the_right_on_the_topic() {
    let cluster = two_users(1).await;
    let replica = Arc::clone(&cluster.nodes[0].replicas[0]);
    let (mut owner, mut other) = (client_of(&cluster, "owner").await, client_of(&cluster, "other").await);
    let (position, _) = place(&owner.ask(half_request("U0", "")).await);
    let leave = request(RequestCode::UNREGISTER_CLIENT, &[("clientID", "p"), ("producerGroup", "PG")]);
    assert_eq!(owner.ask(leave).await.code, ResponseCode::SUCCESS);
    assert_eq!(other.ask(producer_heartbeat("q")).await.code, ResponseCode::SUCCESS);
    replica.log.read_barrier().await.unwrap();

    let half = || replica.applied.waiting.half_at(position as u64).unwrap().unwrap().half;
    let first_check_ms = half().next_check_ms;
    // Advance the clocks until the leader no longer counts as newly elected. A new leader delays
    // transaction checks while it waits for the half message's original sender.
    cluster.set_clocks(100_000).await;
    await_that("the check is postponed", || half().next_check_ms > first_check_ms).await;
    assert_eq!((half().checks, replica.transaction_checks.load(Ordering::Relaxed)), (0, 0));

    let mut successor = client_of(&cluster, "owner").await;
    assert_eq!(successor.ask(producer_heartbeat("p")).await.code, ResponseCode::SUCCESS);
    for ahead_ms in [200_000, 300_000] {
        cluster.set_clocks(ahead_ms).await;
        assert_eq!(successor.called(RequestCode::CHECK_TRANSACTION_STATE).await.ext.get("msgId"), Some("U0"));
    }
    assert_eq!(other.ask(producer_heartbeat("q")).await.code, ResponseCode::SUCCESS);
    assert!(other.pushed.is_empty(), "{:?}", other.pushed);
    drop(replica);
    cluster.stop().await;
}

/// A user that fills the table of producer groups must not lock another user out of it. The sender
/// of a half message must be listed even beyond its reserve.
#[tokio::test]
async fn no_user_takes_all_producer_groups() {
    let cluster = two_users(1).await;
    let producers = &cluster.nodes[0].replicas[0].clients.producers;
    let beat = |prefix: &str| {
        let groups = (0..PRODUCER_GROUPS_PER_CONNECTION_MAX).map(|n| json!({"groupName": format!("{prefix}-{n}")}));
        let data = json!({"clientID": prefix, "producerDataSet": groups.collect::<Vec<_>>()});
        request(RequestCode::HEART_BEAT, &[]).with_body(data.to_string().into_bytes())
    };
    let (mut held, mut code) = (Vec::new(), 0);
    for n in 0..PRODUCER_GROUPS_MAX.div_ceil(PRODUCER_GROUPS_PER_CONNECTION_MAX) {
        let mut other = client_of(&cluster, "other").await;
        code = other.ask(beat(&format!("other{n}"))).await.code;
        held.push(other);
    }
    assert_eq!(code, ResponseCode::SYSTEM_ERROR, "the table is full");

    let (mut owner, mut second) = (client_of(&cluster, "owner").await, client_of(&cluster, "owner").await);
    assert_eq!(owner.ask(beat("owner")).await.code, ResponseCode::SUCCESS);
    assert_eq!(second.ask(producer_heartbeat("p")).await.code, ResponseCode::SYSTEM_ERROR, "the reserve is used up");
    assert_eq!(second.ask(half_request("U0", "")).await.code, ResponseCode::SUCCESS);
    assert!(producers.is_live("PG"));

    drop(owner);
    await_that("the reserve is free again", || !producers.is_live("owner-0")).await;
    let data = json!({"clientID": "p", "producerDataSet": [{"groupName": "later"}]});
    let later = request(RequestCode::HEART_BEAT, &[]).with_body(data.to_string().into_bytes());
    assert_eq!(second.ask(later).await.code, ResponseCode::SUCCESS);
    cluster.stop().await;
}

/// In request-reply messaging, a reply must reach the user that sent the request, even if another
/// user connects with the same client id.
#[tokio::test]
async fn a_reply_goes_only_to_the_user_that_asked() {
    let cluster = two_users(1).await;
    let (mut asker, mut replier) = (client_of(&cluster, "owner").await, client_of(&cluster, "owner").await);
    assert_eq!(asker.ask(send_request("T", 0, b"m", "REPLY_TO_CLIENT\u{1}asker\u{2}")).await.code, 0);
    let pulled = replier.ask(pull_request(&pull_header("g", "T", 0, 0, FLAG_SUBSCRIPTION | FLAG_SUSPEND))).await;
    let reply_to = properties::get(records(&pulled)[0].properties(), name::REPLY_TO_CLIENT).unwrap();
    let given = format!("REPLY_TO_CLIENT\u{1}{reply_to}\u{2}");

    let mut other = client_of(&cluster, "other").await;
    for claim in [producer_heartbeat("asker"), producer_heartbeat(reply_to), send_request("Own", 0, b"m", &given)] {
        assert_eq!(other.ask(claim).await.code, ResponseCode::SUCCESS);
    }
    let header = send_header("TestCluster_REPLY_TOPIC", 0, &given);
    let replied = replier.send(request_with(RequestCode::SEND_REPLY_MESSAGE_V2, &header, b"the reply")).await;
    let push = asker.called(RequestCode::PUSH_REPLY_MESSAGE_TO_CLIENT).await;
    asker.respond(&push, ResponseCode::SUCCESS, b"").await;
    assert_eq!((replier.answer(replied).await.code, &push.body[..]), (ResponseCode::SUCCESS, &b"the reply"[..]));
    cluster.stop().await;
}

/// Sending a reply requires rights on the cluster's reply topic, whichever topic the header names.
/// A reply is refused if its target client id is not tied to a user, because any user could claim
/// that id.
#[tokio::test]
async fn a_reply_needs_the_reply_topic_and_an_id_with_a_user() {
    let cluster = two_users(1).await;
    let (mut owner, mut other) = (client_of(&cluster, "owner").await, client_of(&cluster, "other").await);
    let reply = |topic: &str| {
        let header = send_header(topic, 0, "REPLY_TO_CLIENT\u{1}asker\u{2}");
        request_with(RequestCode::SEND_REPLY_MESSAGE_V2, &header, b"the reply")
    };
    assert_refused(&other.ask(reply("Own")).await, "Topic:TestCluster_REPLY_TOPIC");
    assert_eq!(other.ask(producer_heartbeat("asker")).await.code, ResponseCode::SUCCESS);
    let answer = owner.ask(reply("TestCluster_REPLY_TOPIC")).await;
    assert!(answer.remark.as_deref().is_some_and(|remark| remark.contains("names no user")), "{answer:?}");
    cluster.stop().await;
}

/// A parked pull or pop must not deliver a message that was sent after its user lost the right to
/// consume.
#[tokio::test]
async fn a_long_poll_ends_with_its_right() {
    let cluster = two_users(1).await;
    let (mut admin, mut owner) = (cluster.admin(0).await, client_of(&cluster, "owner").await);
    admin.produce("T", 0, "before", "").await;
    let pull = owner.send(pull_request(&pull_header("g", "T", 1, 0, FLAG_SUBSCRIPTION | FLAG_SUSPEND))).await;
    let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&pop_header(1, 60_000, HELD_MS));
    let mut popper = client_of(&cluster, "owner").await;
    let pop = popper.send(pop.with_ext("queueId", "1")).await;
    let clients = &cluster.nodes[0].replicas[0].clients;
    await_that("both requests are parked", || {
        let (mut pulls, mut pops) = (0, 0);
        clients.pulls.each(|_| pulls += 1);
        clients.pops.each(|_| pops += 1);
        (pulls, pops) == (1, 1)
    })
    .await;

    let revoke = request(RequestCode::AUTH_DELETE_ACL, &[("subject", "User:owner"), ("resource", "Topic:T")]);
    assert_eq!(admin.ask(revoke).await.code, ResponseCode::SUCCESS);
    admin.produce("T", 1, "after", "").await;
    assert_refused(&owner.answer(pull).await, "Topic:T");
    assert_refused(&popper.answer(pop).await, "Topic:T");
    cluster.stop().await;
}

/// A parked pull must be refused once its user is disabled or gets another password. Other changes
/// to users and policies must not end it.
#[tokio::test]
async fn a_long_poll_ends_with_its_password() {
    let cluster = two_users(1).await;
    let mut admin = cluster.admin(0).await;
    admin.produce("T", 0, "before", "").await;
    let changes = [
        ("kept", json!({"username": "other", "password": "another password"})),
        ("rotated", json!({"username": "rotated", "password": "another password"})),
        ("disabled", json!({"username": "disabled", "userStatus": "disable"})),
    ];
    for (queue, (user, change)) in (1..).zip(changes) {
        cluster.add_user(user, PASSWORD, &[("Topic:T", "Sub"), ("Group:g", "Sub")]).await;
        let mut consumer = client_of(&cluster, user).await;
        let pull = pull_request(&pull_header("g", "T", queue, 0, FLAG_SUBSCRIPTION | FLAG_SUSPEND));
        let pull = consumer.send(pull).await;
        await_that("the pull is parked", || {
            let mut pulls = 0;
            cluster.nodes[0].replicas[0].clients.pulls.each(|_| pulls += 1);
            pulls == 1
        })
        .await;
        let update = user_request(RequestCode::AUTH_UPDATE_USER, change["username"].as_str().unwrap());
        admin.change(update.with_body(change.to_string().into_bytes())).await;
        admin.produce("T", queue, "after", "").await;
        let answer = consumer.answer(pull).await;
        if user == "kept" {
            assert_eq!(bodies(&answer), ["after"]);
        } else {
            assert_refused(&answer, "check signature failed");
        }
    }
    cluster.stop().await;
}

/// A client that has lost its right in any way must leave its group on every node, and get no
/// message from the broker. A client that has lost its user must get no reply either.
#[tokio::test]
async fn a_client_that_loses_its_right_gets_nothing_more() {
    let cluster = two_users(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let mut admin = cluster.admin(leader).await;
    let sent = admin.ask(send_request("T", 0, b"m", "")).await;
    let mut colleague = cluster.client(follower).await.signing_as("owner", PASSWORD);
    colleague.beat("colleague", "g", "T", "*", 1).await;
    let update = |fields: serde_json::Value| {
        user_request(RequestCode::AUTH_UPDATE_USER, fields["username"].as_str().unwrap())
            .with_body(fields.to_string().into_bytes())
    };
    let revoke =
        |subject, resource| request(RequestCode::AUTH_DELETE_ACL, &[("subject", subject), ("resource", resource)]);
    for (user, change, stays_user) in [
        ("disabled", update(json!({"username": "disabled", "userStatus": "disable"})), false),
        ("rotated", update(json!({"username": "rotated", "password": "another password"})), false),
        ("deleted", user_request(RequestCode::AUTH_DELETE_USER, "deleted"), false),
        ("no-group", revoke("User:no-group", "Group:g"), true),
        ("no-topic", revoke("User:no-topic", "Topic:T"), true),
    ] {
        cluster.add_user(user, PASSWORD, &[("Topic:T", "Sub"), ("Group:g", "Sub")]).await;
        let mut clients = Vec::new();
        for node in [leader, follower] {
            let mut client = cluster.client(node).await.signing_as(user, PASSWORD);
            client.beat(user, "g", "T", "*", 1).await;
            clients.push(client);
        }
        admin.change(change).await;
        cluster.await_same_table().await;

        let directly = [("consumerGroup", "g"), ("clientId", user), ("msgId", sent.ext.get("msgId").unwrap())];
        let answer = admin.ask(request(RequestCode::CONSUME_MESSAGE_DIRECTLY, &directly)).await;
        assert!(answer.remark.as_ref().is_some_and(|remark| remark.ends_with("not online")), "{user}: {answer:?}");
        if !stays_user {
            let reply_to = format!("REPLY_TO_CLIENT\u{1}{user} of User:{user}\u{2}");
            let header = send_header("TestCluster_REPLY_TOPIC", 0, &reply_to);
            let answer = admin.ask(request_with(RequestCode::SEND_REPLY_MESSAGE_V2, &header, b"secret")).await;
            assert!(answer.remark.as_ref().is_some_and(|remark| remark.ends_with("not found")), "{user}: {answer:?}");
        }
        let members = |node: usize| cluster.nodes[node].replicas[0].clients.consumers.client_ids("g");
        await_that("only the colleague is left", || members(leader).is_empty() && members(follower) == ["colleague"])
            .await;
    }
    cluster.stop().await;
}

/// In the access control mode `observe`, a forwarded request that lacks a right must be served, and
/// be recorded as a violation on exactly one node.
#[tokio::test]
async fn observe_serves_all_and_lists_each_request_once() {
    let cluster = two_users(3).await;
    cluster.set_mode("observe").await;
    let follower = cluster.follower().await;
    cluster.client(follower).await.signing_as("other", PASSWORD).produce("T", 0, "m", "").await;
    cluster.client(follower).await.produce("T", 0, "m", "").await;
    cluster.client(follower).await.signing_as("owner", PASSWORD).produce("T", 0, "m", "").await;
    let listed = cluster.nodes.iter().flat_map(|node| node.replicas[0].guard.observed().refusals);
    let mut listed: Vec<_> = listed.map(|refusal| (refusal.user, refusal.right.unwrap(), refusal.count)).collect();
    listed.sort();
    let right = || "Pub on Topic:T".to_owned();
    assert_eq!(listed, [(None, right(), 1), (Some("other".to_owned()), right(), 1)]);
    cluster.stop().await;
}

/// The audit trail must name the user, the target and the outcome of an operator's change. The
/// settings must show no secret.
#[tokio::test]
async fn changes_are_audited_and_settings_have_no_secret() {
    let cluster = two_users(1).await;
    let delete = request(RequestCode::DELETE_TOPIC_IN_BROKER, &[("topic", "Own")]);
    assert_eq!(client_of(&cluster, "other").await.ask(delete).await.code, ResponseCode::SUCCESS);
    let trail = cluster.configs[0].data_dir.join("audit/changes.jsonl");
    let invalid = request(RequestCode::UPDATE_AND_CREATE_TOPIC, &[("topic", "Own")]);
    assert_ne!(client_of(&cluster, "other").await.ask(invalid).await.code, ResponseCode::SUCCESS);
    let list = super::deletion::delete_topics(&["Own"; 6]);
    assert_eq!(client_of(&cluster, "other").await.ask(list).await.code, ResponseCode::SUCCESS);
    for (code, outcome) in [
        ("DELETE_TOPIC_IN_BROKER", "\"succeeded\""),
        ("UPDATE_AND_CREATE_TOPIC", "\"failed\""),
        ("DELETE_TOPIC_IN_BROKER_LIST", "and 2 more"),
    ] {
        let is_it = |line: &str| ["\"other\"", code, "Topic:Own", outcome].iter().all(|word| line.contains(word));
        await_that("the request is recorded", || {
            std::fs::read_to_string(&trail).is_ok_and(|all| all.lines().any(is_it))
        })
        .await;
    }

    let shown = cluster.admin(0).await.ask(request(RequestCode::GET_BROKER_CONFIG, &[])).await;
    let shown = String::from_utf8_lossy(&shown.body);
    let secret = cluster.configs[0].cluster_secret.as_ref().unwrap().expose();
    assert!(shown.contains("brokerName") && !shown.contains(secret) && !shown.contains(ADMIN_PASSWORD), "{shown}");
    cluster.stop().await;
}

//! Consumers of a topic that spans Raft groups: waiting, fairness, priorities and order.

use std::collections::BTreeSet;
use std::time::Duration;

use ledgermq_grpc::pb::{Code, FilterType, ReceiveMessageRequest};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::kv_table::KvTable;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_state::tables::GroupQueue;
use tokio::task::JoinSet;

use super::deletion::delete_group;
use super::fixture::*;
use super::grpc_consumer::*;
use super::grpc_passing::Apart;
use super::grpc_routes::{await_route, create_fifo_group};
use super::guards::PASSWORD;
use super::spread::{BROKERS, Spread, naming};
use super::system_topics::create_topic;

/// Returns a push consumer's receive in `broker` with this attempt id.
fn pushed(broker: &str, attempt_id: &str) -> ReceiveMessageRequest {
    ReceiveMessageRequest { auto_renew: true, attempt_id: Some(attempt_id.into()), ..naming(broker, waiting(32)) }
}

/// A simple consumer names one Raft group, but must get new and redelivered messages of every Raft
/// group. Its node may lead that group, follow it, or have no replica of it.
#[tokio::test]
async fn a_waiting_receive_gets_a_message_of_any_raft_group() {
    let spread = Spread::start("NORMAL").await;
    for node in 0..3 {
        let client = spread.grpc(node).await;
        for (broker, named) in BROKERS.into_iter().zip(["broker-b", "broker-c", "broker-a"]) {
            let store = async {
                await_that("all Raft groups are watched", || !spread.parked().contains(&0)).await;
                spread.store((broker, 1), broker, 1).await;
            };
            let (first, ()) = tokio::join!(receive(&client, naming(named, waiting(32))), store);
            assert_eq!(shown(&first), [(broker, 1)], "at node {node}");
            let fail = change(&client, handle(&first[0]), 100);
            let (second, _) = tokio::join!(receive(&client, naming(named, waiting(32))), fail);
            assert_eq!(shown(&second), [(broker, 2)], "at node {node}");
            assert_eq!(ack(&client, handle(&second[0])).await, Code::Ok);
        }
    }
    spread.stop().await;
}

/// A due delayed message and a replayed message must reach a waiting receive too, although no send
/// to the topic wakes it.
#[tokio::test]
async fn a_waiting_receive_gets_delayed_and_replayed_messages_of_any_raft_group() {
    let spread = Spread::start("NORMAL").await;
    let client = spread.grpc(0).await;
    for broker in ["broker-b", "broker-c"] {
        for (topic, properties) in [("T", "TIMER_DELAY_MS\u{1}100\u{2}"), ("%RETRY%g", "RETRY_TOPIC\u{1}T\u{2}")] {
            let send = async {
                let is_ready = || spread.leader(broker).tables().topic("%RETRY%g").is_some();
                await_that("all Raft groups are watched", || !spread.parked().contains(&0) && is_ready()).await;
                spread.client(broker).await.change(send_request(topic, 0, topic.as_bytes(), properties)).await;
            };
            let (messages, ()) = tokio::join!(receive(&client, waiting(32)), send);
            assert_eq!(shown(&messages), [(topic, 1)], "in {broker}");
        }
    }
    spread.stop().await;
}

/// A backlog in the named Raft group must not starve the others. A receive must pop only the
/// messages that it returns, although several Raft groups have some.
#[tokio::test]
async fn no_raft_group_starves_and_no_message_is_stranded() {
    const BACKLOG: usize = 300;
    let spread = Spread::start("NORMAL").await;
    for (broker, count) in BROKERS.into_iter().zip([BACKLOG, 1, 1]) {
        spread.store((broker, 0), broker, count).await;
    }
    let (client, mut seen, mut count) = (spread.grpc(0).await, BTreeSet::new(), 0);
    while seen.len() < BROKERS.len() {
        let messages = receive(&client, waiting(1)).await;
        let [(body, 1)] = shown(&messages)[..] else { panic!("{messages:?}") };
        seen.insert(body.to_owned());
        count += 1;
        assert_eq!(spread.handed_out(), count);
        assert!(count < BACKLOG, "only {seen:?} came before the end of the backlog");
    }
    spread.stop().await;
}

/// A Raft group that is down or has no leader must not keep the messages of the others from a
/// receive, even if the receive names that group.
#[tokio::test]
async fn a_failed_raft_group_holds_up_no_other() {
    let mut spread = Spread::start("NORMAL").await;
    let client = spread.grpc(0).await;
    spread.stop_last().await;
    spread.stop_last().await;
    for named in ["broker-b", "broker-c"] {
        let store = async {
            await_that("the receive waits", || spread.leader("broker-a").clients.pops.len() == 1).await;
            spread.store(("broker-a", 0), named, 1).await;
        };
        let (messages, ()) = tokio::join!(receive(&client, naming(named, waiting(32))), store);
        assert_eq!(shown(&messages), [(named, 1)]);
    }
    spread.stop().await;
}

/// The idle consumers of a node must cost each leader one waiting request in all, and a burst must
/// still reach each of them. That request must not bring a deleted consumer group back.
#[tokio::test]
async fn idle_consumers_share_one_request_for_each_raft_group() {
    const CONSUMERS: usize = 12;
    let spread = Spread::start("NORMAL").await;
    let (client, mut polls) = (spread.grpc(0).await, JoinSet::new());
    for _ in 0..CONSUMERS {
        let client = client.clone();
        polls.spawn(async move { receive(&client, waiting(1)).await.len() });
    }
    await_that("all Raft groups are watched", || !spread.parked().contains(&0)).await;
    // This call follows the others on their connection, and ends once all leaders have responded.
    assert_eq!(receive(&client, at_once(1)).await, []);
    await_that("each leader holds one request", || spread.parked() == [1; 3]).await;
    spread.store(("broker-c", 0), "burst", CONSUMERS).await;
    assert_eq!(polls.join_all().await, [1; CONSUMERS]);

    let leader = spread.leader("broker-a");
    spread.client("broker-a").await.change(delete_group("g", true)).await;
    await_that("the consumer group is deleted", || leader.tables().group("g").is_none()).await;
    leader.clients.pops.wake_all(|_| {});
    // Give the woken request time to create the consumer group.
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(leader.tables().group("g").is_none());
    spread.stop().await;
}

/// A receive must be refused although no Raft group has a message for it. One refusing Raft group
/// must not keep it from the others.
#[tokio::test]
async fn a_receive_is_refused_only_if_all_raft_groups_refuse() {
    let spread = Spread::start("NORMAL").await;
    let client = spread.grpc(1).await;
    let bad = ReceiveMessageRequest { filter_expression: filter(FilterType::Sql, "a >"), ..waiting(1) };
    assert_eq!(try_receive(&client, bad).await.0.code(), Code::IllegalFilterExpression);

    let barred = SubscriptionGroupConfig { consume_enable: false, ..group() }.to_json();
    let bar = RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, 0).with_body(barred);
    spread.client("broker-a").await.change(bar.clone()).await;
    spread.store(("broker-c", 0), "m", 1).await;
    assert_eq!(shown(&receive(&client, waiting(1)).await), [("m", 1)]);
    spread.change_all(bar).await;
    assert_eq!(try_receive(&spread.grpc(2).await, waiting(1)).await.0.code(), Code::Forbidden);
    spread.stop().await;
}

/// A node watches with its own rights, so it must check those of the consumer first.
#[tokio::test]
async fn a_watch_needs_the_rights_of_a_consumer() {
    let apart = Apart::start(true).await;
    let mut admin = apart.admin(0).await;
    admin.change(create_topic("T")).await;
    for (user, group) in [("reader", "Group:g"), ("stranger", "Group:h")] {
        admin.change(create_user_request(user, PASSWORD, "Normal")).await;
        admin.change(allow_request(user, &[("Topic:T", "Sub"), (group, "Sub")])).await;
    }
    let far = &apart.far.replicas[0];
    await_that("both nodes know the users", || apart.near.replicas[0].guard.table() == far.guard.table()).await;
    let (mut reader, stranger) = (apart.client("reader", PASSWORD).await, apart.client("stranger", PASSWORD).await);
    await_route(&mut reader, |queues| queues.len() == 4).await;

    assert_eq!(try_receive(&stranger, naming("near", waiting(1))).await.0.code(), Code::Unauthorized);
    assert!(far.tables().group("g").is_none());
    apart.admin(1).await.produce("T", 0, "m", "").await;
    assert_eq!(shown(&receive(&reader, naming("near", waiting(1))).await), [("m", 1)]);
    apart.stop().await;
}

/// A simple consumer must get the urgent messages of all Raft groups before any other message.
#[tokio::test]
async fn priorities_hold_across_raft_groups() {
    let spread = Spread::start("PRIORITY").await;
    for broker in BROKERS {
        spread.store((broker, 0), "later", 40).await;
        spread.store((broker, 1), "urgent", 2).await;
    }
    let client = spread.grpc(0).await;
    // A Raft group that responds slowly is passed over. So a busy machine gets further tries, each
    // with a new consumer group.
    for group in 0..10 {
        let mut got = Vec::new();
        while got.len() < 6 {
            got.extend(
                receive(&client, ReceiveMessageRequest { group: named(&format!("g{group}")), ..waiting(32) }).await,
            );
        }
        if shown(&got[..6]) == [("urgent", 1); 6] {
            return spread.stop().await;
        }
    }
    panic!("other messages came before the urgent ones");
}

/// A pop must wait while another pop works on the most urgent queue, instead of taking less urgent
/// messages.
#[tokio::test]
async fn a_pop_waits_for_the_most_urgent_queue() {
    let spread = Spread::start("PRIORITY").await;
    spread.store(("broker-b", 0), "later", 1).await;
    spread.store(("broker-b", 1), "urgent", 1).await;
    let (leader, mut client) = (spread.leader("broker-b"), spread.client("broker-b").await);
    let topic = leader.tables().topic("T").unwrap().key().clone();
    let turn = leader.clients.turns.take(&GroupQueue { group: "g".into(), topic, queue: 1 }).await;
    let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&pop_header(1, LONG_MS, HELD_MS));
    let opaque = client.send(pop).await;
    await_that("the pop has created its group", || leader.tables().group("g").is_some()).await;
    // Give the pop time to take the wrong message.
    tokio::time::sleep(Duration::from_millis(200)).await;
    drop(turn);
    assert_eq!(bodies(&client.answer(opaque).await), ["urgent"]);
    spread.stop().await;
}

/// An ordered push consumer works through a response in sequence, so a response must hold one
/// queue. A repeated call must get the same queue again, without a further delivery attempt.
#[tokio::test]
async fn an_ordered_push_consumer_gets_one_queue_in_each_response() {
    let spread = Spread::start("FIFO").await;
    spread.change_all(create_fifo_group("g")).await;
    let client = spread.grpc(1).await;
    for broker in BROKERS {
        spread.store((broker, 0), "zero", 2).await;
        spread.store((broker, 1), "one", 2).await;
        let first = receive(&client, pushed(broker, "first")).await;
        for _ in 0..4 {
            assert_eq!(shown(&receive(&client, pushed(broker, "first")).await), shown(&first));
        }
        let second = receive(&client, pushed(broker, "second")).await;
        let both = BTreeSet::from([shown(&first), shown(&second)]);
        assert_eq!(both, BTreeSet::from([vec![("one", 1); 2], vec![("zero", 1); 2]]));
    }
    spread.stop().await;
}

/// A client repeats an attempt id only if it has missed the response. The messages of that response
/// must come again, instead of being renewed for hours. Those of other responses must not.
#[tokio::test]
async fn a_repeated_attempt_id_brings_the_missed_messages_again() {
    let spread = Spread::start("NORMAL").await;
    let client = spread.grpc(0).await;
    for broker in ["broker-b", "broker-c"] {
        for body in ["arrived", "missed"] {
            spread.store((broker, 0), body, 1).await;
            assert_eq!(shown(&receive(&client, pushed(broker, body)).await), [(body, 1)]);
        }
        assert_eq!(shown(&receive(&client, pushed(broker, "missed")).await), [("missed", 2)]);
    }
    spread.stop().await;
}

/// The leaders must report a consumer group that receives a FIFO topic without being ordered, until
/// an operator has mended it.
#[tokio::test]
async fn an_unordered_group_of_a_fifo_topic_is_reported() {
    let spread = Spread::start("FIFO").await;
    let problem = async |broker| {
        let request = RemotingCommand::request(RequestCode::GET_BROKER_RUNTIME_INFO, 0);
        KvTable::from_json(&spread.client(broker).await.ask(request).await.body)
            .unwrap()
            .table
            .remove("ledgermqProblem.0")
    };
    let client = spread.grpc(0).await;
    for broker in BROKERS {
        assert_eq!(problem(broker).await, None);
    }
    for broker in BROKERS {
        receive(&client, ReceiveMessageRequest { auto_renew: true, ..naming(broker, at_once(1)) }).await;
        let text = problem(broker).await.unwrap();
        assert!(text.contains("FIFO topic T") && text.contains("subscription set g --ordered true"), "{text}");
    }
    spread.change_all(create_fifo_group("g")).await;
    for broker in BROKERS {
        assert_eq!(problem(broker).await, None);
    }
    spread.stop().await;
}

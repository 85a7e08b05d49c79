//! Custom delay levels, and the reports of sends that do something else than they ask for.

use std::ops::ControlFlow;

use ledgermq_broker::replica::wall_clock_ms;
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_protocol::delay_levels::DEFAULT_DELAY_LEVELS;
use ledgermq_protocol::extension::field::RETRY_AFTER_MS;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::pull::FLAG_SUBSCRIPTION;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::TimerRef;
use ledgermq_state::tables::TimerPlace;
use uuid::Uuid;

use super::delays::back_request;
use super::fixture::*;
use super::measures::{figure, page};
use super::tools::{problems, setting, settings_change};
use crate::BrokerNode;

const HOUR_MS: i64 = 3_600_000;

/// Returns the hours until each waiting message is due, rounded and in ascending order.
async fn hours_left(cluster: &Cluster) -> Vec<i64> {
    cluster.await_applied().await;
    let mut hours = Vec::new();
    let visit = &mut |timer: TimerRef, _: TimerPlace| {
        hours.push((timer.due_ms as i64 - wall_clock_ms() + HOUR_MS / 2) / HOUR_MS);
        ControlFlow::Continue(())
    };
    cluster.nodes[0].replicas[0].applied.waiting.rows.each_due(TimerRef::default(), visit).unwrap();
    hours
}

/// An order that is to be cancelled after a day must not be cancelled after two hours without a
/// word. A waiting message keeps its due time when the list changes.
#[tokio::test]
async fn level_19_is_reported_until_the_list_has_it() {
    let cluster = Cluster::start_with(3, |config| config.delay_max_ms = 48 * HOUR_MS as u64).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (mut client, mut at_follower) = (cluster.client(leader).await, cluster.client(follower).await);
    let level_19 = || send_request("Orders", 0, b"cancel", "DELAY\u{1}19\u{2}");
    assert_eq!(at_follower.ask(level_19()).await.code, 0);
    let reported = problems(&mut client).await;
    assert!(reported.len() == 1 && reported[0].contains("Orders got messages with delay level 19"), "{reported:?}");

    let levels = format!("{DEFAULT_DELAY_LEVELS} 1d");
    at_follower.change(settings_change(&format!("messageDelayLevel={levels}"))).await;
    assert_eq!(setting(&mut client, "ledgermq.delay_levels").await, levels);
    assert_eq!(at_follower.ask(level_19()).await.code, 0);
    assert_eq!(hours_left(&cluster).await, [2, 24]);
    assert_eq!(problems(&mut client).await, [""; 0]);
    assert_eq!(cluster.nodes[leader].replicas[0].clients.surprises.missing_delay_levels.count(), 1);

    for (change, words) in [
        ("messageDelayLevel=1s 5s 1w", "item 3 is \"1w\""),
        ("messageDelayLevel=1s 3d", "item 2 is a delay of 259200000 ms, above delay_max_ms"),
        ("timerMaxDelaySec=7200", "item 19 is a delay of 86400000 ms"),
    ] {
        let answer = client.ask(settings_change(change)).await;
        assert_eq!(answer.code, ResponseCode::INVALID_PARAMETER, "{answer:?}");
        assert!(answer.remark.as_ref().unwrap().contains(words), "{answer:?}");
    }
    client.change(settings_change("messageDelayLevel=\ntimerMaxDelaySec=60")).await;
    assert_eq!(setting(&mut client, "messageDelayLevel").await, DEFAULT_DELAY_LEVELS);
    cluster.stop().await;
}

/// The list also sets the delays of retries: level 3 for the first, or the level that covers the
/// delay which the Rust client names.
#[tokio::test]
async fn retries_wait_for_the_custom_levels() {
    let cluster = Cluster::start_with(1, |config| {
        (config.delay_levels, config.delay_max_ms) = ("1h 2h 3h 4h 9h".to_owned(), 9 * HOUR_MS as u64);
    })
    .await;
    let mut client = cluster.leader_client().await;
    client.beat("c", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    client.produce("T", 0, "m", "").await;
    cluster.await_applied().await;
    let pulled = client.ask(pull_request(&pull_header("g", "T", 0, 0, FLAG_SUBSCRIPTION))).await;
    let back = |level| back_request("g", records(&pulled)[0].physical_offset(), level, None);
    for request in [back(0), back(2), back(1).with_ext(RETRY_AFTER_MS, &(5 * HOUR_MS).to_string())] {
        assert_eq!(client.ask(request).await.code, 0);
    }
    assert_eq!(hours_left(&cluster).await, [2, 3, 9]);
    assert_eq!(problems(&mut client).await, [""; 0]);
    cluster.stop().await;
}

/// A leader of the previous release would ignore the list, and deliver early.
#[tokio::test]
async fn the_list_changes_only_after_the_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let config = born_group(dir.path(), Uuid::new_v4(), "broker-a", 1, 2).remove(0);
    let node = BrokerNode::start(config.clone()).await.unwrap();
    let replica = &node.replicas[0];
    await_that("the node serves", || replica.tables().genesis().is_some() && replica.serves()).await;
    let mut client = Client::connect(config.groups[0].listen).await;
    let answer = client.ask(settings_change("messageDelayLevel=1m")).await;
    assert!(answer.remark.as_ref().is_some_and(|it| it.contains("admin upgrade finish")), "{answer:?}");
    replica.log.handle.raise_level(LEVEL).await.unwrap();
    await_that("the level is raised", || replica.tables().level() == LEVEL).await;
    client.change(settings_change("messageDelayLevel=1m")).await;
    node.stop().await.unwrap();
}

/// A send for light message queues is stored, but their consumers wait in vain.
#[tokio::test]
async fn a_send_for_lmq_is_stored_and_reported() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let for_lmq = send_request("Mqtt", 0, b"m", "INNER_MULTI_DISPATCH\u{1}%LMQ%a,%LMQ%b\u{2}");
    assert_eq!(field(&client.ask(for_lmq).await, "queueOffset"), 0);
    client.produce("Plain", 0, "m", "").await;
    let reported = problems(&mut client).await;
    assert!(reported.len() == 1 && reported[0].contains("Mqtt got messages for light message"), "{reported:?}");
    assert_eq!(cluster.nodes[0].replicas[0].clients.surprises.lmq.count(), 1);
    cluster.stop().await;
}

/// A Go consumer drops its message after any response to a send-back. It must get none if no retry
/// was stored, and the operator must learn of that.
#[tokio::test]
async fn a_send_back_without_a_message_is_no_success() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.beat("c", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    let mut go = cluster.leader_client().await;
    go.send(RemotingCommand { language: Language::Go, ..back_request("g", 3, 0, None) }).await;
    let counted = &cluster.nodes[0].replicas[0].clients.surprises.unknown_send_backs;
    await_that("the send-back is counted", || counted.count() == 1).await;
    let of_java = go.send(back_request("g", 3, 0, None)).await;
    let first = go.next().await;
    assert_eq!((first.opaque, first.code), (of_java, ResponseCode::SYSTEM_ERROR));

    let reported = problems(&mut client).await;
    assert!(reported.len() == 1 && reported[0].starts_with("consumer group g sent back"), "{reported:?}");
    assert_eq!(figure(&page(&cluster).await, "ledgermq_unknown_send_backs_total{broker_name=\"broker-a\"}"), 2);
    cluster.stop().await;
}

//! A Raft group that may have missed a longer retention must delete nothing by its own.

use std::sync::atomic::Ordering;

use ledgermq_state::retention::LOOK_INTERVAL;

use super::*;

fn may_delete(groups: &Groups, name: &str) -> bool {
    groups.replica(name).catalogue.may_delete.load(Ordering::Acquire)
}

/// The other groups may have changed the retention while the ordering group was down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_ordering_group_deletes_nothing_before_a_report() {
    let mut groups = Groups::start(LEVEL, false).await;
    groups.down("b").await;
    groups.keep_days(None, 90).await;
    for name in ["c", "d"] {
        assert!(groups.replica(name).faults.play(Fault::Mute, FAULT_TIME_MAX));
    }
    groups.up("b").await;
    let ordering = groups.replica("b");
    for _ in 0..2 {
        let call = ordering.catalogue.call();
        await_that("a pass has ended", || *ordering.catalogue.served_calls.borrow() >= call).await;
        assert!(!may_delete(&groups, "b"));
    }
    ["c", "d"].into_iter().for_each(|name| groups.replica(name).faults.end());
    await_that("the group may delete", || may_delete(&groups, "b")).await;
    assert_eq!(groups.days("b"), 90);
    drop(ordering);
    groups.stop().await;
}

/// A group that was down must delete nothing by its outdated retention, even if it cannot catch up
/// at once. Automatic creation must go on meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_was_down_deletes_nothing_by_an_outdated_retention() {
    let mut groups = Groups::start(LEVEL, false).await;
    let mut client = groups.client("d").await;
    for _ in 0..20 {
        client.produce("T", 0, &"m".repeat(512 << 10), "").await;
    }
    groups.down("d").await;
    groups.keep_days(None, 90).await;
    groups.configs.get_mut("d").unwrap().retention_bytes = 8 << 20;
    let keep_bytes = |text: &str| Order::Settings { values: [("retention_bytes".to_owned(), text.to_owned())].into() };
    groups.order(keep_bytes("0")).await;
    for name in ["b", "c"] {
        assert!(groups.replica(name).faults.play(Fault::Mute, FAULT_TIME_MAX));
    }
    groups.up("d").await;
    groups.client("d").await.change(send_request("Automatic", 0, b"m", "")).await;
    await_that("the leader has given up waiting", || !groups.replica("d").awaits_catalogue()).await;
    tokio::time::sleep(2 * LOOK_INTERVAL).await;
    assert_eq!((groups.days("d"), groups.replica("d").tables().kept().pos), (0, 0));

    ["b", "c"].into_iter().for_each(|name| groups.replica(name).faults.end());
    await_that("the group has caught up", || groups.days("d") == 90).await;
    assert_eq!(groups.replica("d").tables().kept().pos, 0);
    groups.order(keep_bytes("")).await;
    await_that("the config's limit deletes", || groups.replica("d").tables().kept().pos > 0).await;
    groups.stop().await;
}

/// A retention that is set without the ordering group is in no copy of the catalogue. A group that
/// has missed it must delete nothing until the ordering group has returned too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_returns_before_the_ordering_group_deletes_nothing() {
    let mut groups = Groups::start(LEVEL, false).await;
    groups.down("d").await;
    groups.down("b").await;
    groups.keep_days(None, 90).await;
    groups.up("d").await;
    await_that("the leader has caught up", || !groups.replica("d").awaits_catalogue()).await;
    // The pause outlasts a new leader's wait for reports.
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!((groups.days("d"), may_delete(&groups, "d")), (0, false));

    groups.up("b").await;
    await_that("the group deletes by the new retention", || groups.days("d") == 90 && may_delete(&groups, "d")).await;
    groups.stop().await;
}

/// A group that goes down before it reports a topic must get the longer retention that is ordered
/// meanwhile, and must delete nothing by its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_an_unreported_topic_deletes_nothing_by_an_outdated_retention() {
    const SHORT: Duration = Duration::from_secs(5);
    let mut groups = Groups::start(LEVEL, false).await;
    let keep = async |groups: &Groups, retention| {
        let change = topics::Change { retention: Some(retention), ..Default::default() };
        topics::Plan::save(&groups.cluster, "T", &change).await.unwrap().execute(&groups.cluster).await.unwrap();
    };
    groups.down("b").await;
    keep(&groups, topics::Retention::Ms(SHORT.as_millis() as u64)).await;
    groups.client("d").await.produce("T", 0, "kept", "").await;
    // A busy machine may take longer than the retention to stop the group.
    let stopped = groups.replica("d").tables().topic("T").unwrap();
    groups.down("d").await;
    let first_offset = stopped.min_offset(0);
    groups.up("b").await;
    groups.await_rest().await;
    keep(&groups, topics::Retention::Ms(DAY_MS)).await;
    tokio::time::sleep(SHORT).await;

    // The group can copy the order from `c`, but cannot report.
    groups.down("b").await;
    groups.up("d").await;
    await_that("the leader has caught up", || !groups.replica("d").awaits_catalogue()).await;
    tokio::time::sleep(SHORT).await;
    groups.up("b").await;
    groups.await_rest().await;
    let topic = groups.replica("d").tables().topic("T").unwrap();
    assert_eq!(topic.settings().attributes["retention.ms"], DAY_MS.to_string());
    assert_eq!(topic.min_offset(0), first_offset);
    groups.await_warnings(&[]).await;
    groups.stop().await;
}

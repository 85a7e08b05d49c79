//! A Raft group that may have missed a longer retention must delete nothing by its own.

use ledgermq_catalogue::GroupRow;
use ledgermq_state::retention::LOOK_INTERVAL;

use super::*;

fn may_delete(groups: &Groups, name: &str) -> bool {
    groups.replica(name).catalogue.may_delete()
}

/// Time in which a leader's gate makes several rounds.
const ROUNDS: Duration = Duration::from_secs(3);

/// Runs `topic create T --retention`, and returns the groups that it names as missed.
async fn keep(groups: &Groups, retention_ms: u64) -> Vec<String> {
    let change = topics::Change { retention: Some(topics::Retention::Ms(retention_ms)), ..Default::default() };
    let plan = topics::Plan::save(&groups.cluster, "T", &change).await.unwrap();
    plan.execute(&groups.cluster).await.unwrap().unreached.missed
}

/// Stores the layout that a cluster with seeds has. The tool learns from it which groups are down.
async fn store_layout(groups: &Groups) {
    store_layout_of(groups, &["b", "c", "d"]).await;
}

async fn store_layout_of(groups: &Groups, names: &[&str]) {
    let active = |name: &&str| (name.to_string(), Group { state: GroupState::Active, ..Group::default() });
    let layout = serde_json::to_vec(&Layout { groups: names.iter().map(active).collect(), ..Layout::default() });
    let rows = vec![("layout".to_owned(), Some(layout.unwrap().into()))];
    groups.nodes["b"].host().keeper().edit_catalogue(&groups.replica("b"), |_| Ok(rows)).await.unwrap();
}

/// Whether a group has a problem with these words for `admin health`.
fn reports(groups: &Groups, name: &str, words: &str) -> bool {
    groups.replica(name).catalogue.problems.lock().iter().any(|problem| problem.contains(words))
}

fn kept_ms(groups: &Groups, name: &str) -> u64 {
    groups.replica(name).tables().topic("T").unwrap().settings().attributes["retention.ms"].parse().unwrap()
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
    let keep_bytes = |text: &str| Order::Settings {
        values: [("retention_bytes".to_owned(), text.to_owned())].into(),
        keeps_pause: false,
    };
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
    tokio::time::sleep(ROUNDS).await;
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
    groups.down("b").await;
    keep(&groups, SHORT.as_millis() as u64).await;
    groups.client("d").await.produce("T", 0, "kept", "").await;
    // A busy machine may take longer than the retention to stop the group.
    let stopped = groups.replica("d").tables().topic("T").unwrap();
    groups.down("d").await;
    let first_offset = stopped.min_offset(0);
    groups.up("b").await;
    groups.await_rest().await;
    keep(&groups, DAY_MS).await;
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

/// A longer retention that is set without the ordering group must reach that group and any other
/// that was down. Neither may delete before, not even while the only witness is down too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topics_longer_retention_reaches_the_groups_that_were_down_with_the_ordering_group() {
    const SHORT: Duration = Duration::from_secs(5);
    let mut groups = Groups::start(LEVEL, true).await;
    store_layout(&groups).await;
    keep(&groups, SHORT.as_millis() as u64).await;
    let mut first_offsets = Vec::new();
    for name in ["d", "b"] {
        groups.client(name).await.produce("T", 0, "kept", "").await;
        // A busy machine may take longer than the retention to stop the group.
        let stopped = groups.replica(name).tables().topic("T").unwrap();
        groups.down(name).await;
        first_offsets.push((name, stopped.min_offset(0)));
    }
    assert_eq!(keep(&groups, DAY_MS).await, ["b", "d"]);
    // This change replaces the topic's note in `c`.
    groups.create_topics("c", vec![TopicConfig::new("T", 9, 6)]).await;
    groups.down("c").await;
    tokio::time::sleep(SHORT).await;

    groups.up("b").await;
    groups.up("d").await;
    groups.create_topics("d", vec![TopicConfig::new("T", 9, 6)]).await;
    tokio::time::sleep(ROUNDS).await;
    assert_eq!([may_delete(&groups, "b"), may_delete(&groups, "d")], [false; 2]);

    groups.up("c").await;
    for (name, first_offset) in first_offsets {
        await_that("the group may delete", || may_delete(&groups, name)).await;
        assert_eq!(kept_ms(&groups, name), DAY_MS, "{name}");
        assert_eq!(groups.replica(name).tables().topic("T").unwrap().min_offset(0), first_offset, "{name}");
    }
    let has_no_note = || groups.replica("c").tables().with_notes(|notes| notes.keys().all(|key| !key.contains("/T")));
    await_that("the notes are gone", has_no_note).await;
    groups.await_warnings(&[]).await;
    groups.stop().await;
}

/// A leader that keeps running can miss a change too, while it cannot reach the ordering group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_has_lost_the_ordering_group_deletes_nothing() {
    let mut groups = Groups::start(LEVEL, false).await;
    await_that("the group may delete", || may_delete(&groups, "d")).await;
    groups.down("b").await;
    await_that("the group has noticed the silence", || !may_delete(&groups, "d")).await;
    tokio::time::sleep(ROUNDS).await;
    assert!(!may_delete(&groups, "d"));
    groups.up("b").await;
    await_that("the group may delete again", || may_delete(&groups, "d")).await;
    groups.stop().await;
}

/// The outage of another group must not stop the deletion in a group that has a new leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ordering_leader_speaks_for_a_silent_group() {
    let mut groups = Groups::start(LEVEL, false).await;
    // The ordering leader keeps in touch with this group while the two others are down.
    groups.found("e", LEVEL, Some("b"));
    groups.up("e").await;
    groups.await_imported().await;
    await_that("the ordering group may delete", || may_delete(&groups, "b")).await;
    groups.down("c").await;
    groups.down("d").await;
    groups.up("d").await;
    // A stall of the machine ends the ordering leader's own permission.
    await_that("the group may delete", || may_delete(&groups, "d") || !may_delete(&groups, "b")).await;
    groups.stop().await;
}

/// A wait without a limit must be visible, and the operator must be able to end it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missed_retention_is_reported_until_its_command_is_repeated() {
    let mut groups = Groups::start(LEVEL, false).await;
    keep(&groups, DAY_MS).await;
    groups.await_rest().await;
    groups.down("d").await;
    groups.down("b").await;
    keep(&groups, 2 * DAY_MS).await;
    groups.keep_days(None, 90).await;
    groups.up("d").await;
    let has_missed = |groups: &Groups, item: &str| reports(groups, "d", &format!("has missed a change of {item}"));
    await_that("the setting is reported", || has_missed(&groups, "the setting retention_ms")).await;
    // A group that answers late misses the command again.
    let has_setting = async || {
        groups.keep_days(None, 90).await;
        groups.days("d") == 90
    };
    eventually("the group has the setting", has_setting).await;
    await_that("the topic is reported", || has_missed(&groups, "topic T")).await;

    // The group must not forget the change when its only witness goes down.
    groups.down("c").await;
    tokio::time::sleep(ROUNDS).await;
    assert!(has_missed(&groups, "topic T"));
    keep(&groups, 2 * DAY_MS).await;
    await_that("nothing is missed", || !has_missed(&groups, "topic T")).await;
    groups.stop().await;
}

/// A new ordering leader waits for a silent group, and `admin health` must explain that pause. No
/// command gives up a group that the layout lacks, so such a group must not count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_for_a_silent_group_is_reported() {
    let mut groups = Groups::start(LEVEL, false).await;
    store_layout(&groups).await;
    groups.down("d").await;
    groups.down("b").await;
    groups.up("b").await;
    await_that("the pause is reported", || reports(&groups, "b", "d does not answer")).await;
    assert!(!may_delete(&groups, "b"));
    store_layout_of(&groups, &["b", "c"]).await;
    await_that("the pause has ended", || may_delete(&groups, "b") && !reports(&groups, "b", "deletes nothing")).await;
    groups.stop().await;
}

/// `acl move` drops the changes that the new ordering group has not copied. A longer retention
/// among them must survive if a group returns with it, even if that group never ordered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_longer_retention_survives_a_move_of_the_ordering_group() {
    for (witness, lost) in [("b", "c"), ("c", "b")] {
        let mut groups = Groups::start(LEVEL, true).await;
        groups.keep_days(None, 30).await;
        keep(&groups, DAY_MS).await;
        groups.await_rest().await;
        groups.down("d").await;
        groups.keep_days(None, 90).await;
        keep(&groups, 60 * DAY_MS).await;
        groups.await_rest().await;
        groups.down("b").await;
        groups.down("c").await;
        groups.up("d").await;
        eventually("the move succeeds", async || groups.cluster.admin.move_acl_ordering("d").await.is_ok()).await;
        groups.up(witness).await;
        let has_both = |name| (groups.days(name), kept_ms(&groups, name)) == (90, 60 * DAY_MS);
        await_that("the new ordering group has the retentions", || has_both("d")).await;
        groups.await_rest().await;
        assert!(has_both(witness));
        assert!(!may_delete(&groups, "d"));
        groups.up(lost).await;
        await_that("all groups may delete", || ["b", "c", "d"].iter().all(|name| may_delete(&groups, name))).await;
        groups.await_warnings(&[]).await;
        groups.stop().await;
    }
}

/// The only group with a longer retention copies the new history while nobody takes its report, as
/// under an ordering leader of release 0.3.0. It then restarts, and becomes the ordering group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_longer_retention_survives_a_restart_between_two_moves() {
    let mut groups = Groups::start(LEVEL, true).await;
    store_layout(&groups).await;
    groups.keep_days(None, 30).await;
    keep(&groups, DAY_MS).await;
    groups.await_rest().await;
    groups.down("c").await;
    groups.down("d").await;
    groups.keep_days(None, 90).await;
    keep(&groups, 60 * DAY_MS).await;
    groups.down("b").await;
    groups.up("c").await;
    groups.up("d").await;
    eventually("the move succeeds", async || groups.cluster.admin.move_acl_ordering("d").await.is_ok()).await;
    let has_moved = |groups: &Groups, name| {
        groups.replica(name).tables().catalogue_head().is_some_and(|head| head.is_whole && head.ordering_group == "d")
    };
    await_that("the other group has the new history", || has_moved(&groups, "c")).await;
    groups.down("d").await;
    groups.up("b").await;
    await_that("the witness has the new history", || has_moved(&groups, "b")).await;
    groups.down("b").await;
    groups.up("b").await;
    await_that("the witness names its pause", || reports(&groups, "b", "has not taken the retentions")).await;
    assert_eq!(groups.days("b"), 90);
    assert!(!may_delete(&groups, "b") && !may_delete(&groups, "c"));

    eventually("the move succeeds", async || groups.cluster.admin.move_acl_ordering("b").await.is_ok()).await;
    groups.up("d").await;
    for name in ["b", "c", "d"] {
        await_that("the group may delete", || may_delete(&groups, name)).await;
        assert_eq!((groups.days(name), kept_ms(&groups, name)), (90, 60 * DAY_MS), "{name}");
    }
    groups.await_warnings(&[]).await;
    groups.stop().await;
}

/// A dropped order lengthens the retention of two groups, and would shorten that of the third. The
/// catalogue must learn that group's config file, which release 0.3.0 has not recorded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_order_does_not_shorten_a_group_whose_config_file_keeps_more() {
    let mut groups = Groups::start(LEVEL, true).await;
    store_layout(&groups).await;
    for (name, days) in [("b", 5), ("c", 5), ("d", 90)] {
        groups.down(name).await;
        groups.configs.get_mut(name).unwrap().retention_ms = days * DAY_MS;
        groups.up(name).await;
    }
    let row_of_d = |groups: &Groups| StoredRows(groups.replica("d").tables()).group_row("d").unwrap();
    let is_known =
        |groups: &Groups| row_of_d(groups).file_settings.get("retention_ms") == Some(&(90 * DAY_MS).to_string());
    await_that("the changed file is reported", || is_known(&groups)).await;

    let of_release = GroupRow { file_settings: BTreeMap::new(), ..row_of_d(&groups) };
    let rows = vec![(GroupRow::key("d"), Some(serde_json::to_vec(&of_release).unwrap().into()))];
    groups.nodes["b"].host().keeper().edit_catalogue(&groups.replica("b"), |_| Ok(rows)).await.unwrap();
    let is_reported = || StoredRows(groups.replica("b").tables()).group_row("d").is_some_and(|row| row != of_release);
    await_that("the file is reported again", is_reported).await;
    groups.await_rest().await;
    assert!(is_known(&groups));

    groups.down("d").await;
    groups.keep_days(None, 30).await;
    groups.await_rest().await;
    groups.down("b").await;
    groups.down("c").await;
    groups.up("d").await;
    eventually("the move succeeds", async || groups.cluster.admin.move_acl_ordering("d").await.is_ok()).await;
    groups.up("b").await;
    groups.up("c").await;
    await_that("all groups may delete", || ["b", "c", "d"].iter().all(|name| may_delete(&groups, name))).await;
    groups.await_rest().await;
    assert_eq!(["b", "c", "d"].map(|name| groups.days(name)), [30, 30, 90]);
    await_that("the difference is reported", || reports(&groups, "d", "differs from other Raft groups")).await;
    groups.stop().await;
}

/// The handover ends while the group with the longer config file is down, and has not reported it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_order_does_not_shorten_a_group_whose_config_file_is_unknown() {
    let mut groups = Groups::start(LEVEL, true).await;
    store_layout(&groups).await;
    groups.order(put_topic("T", 2, &["b", "c", "d"])).await;
    for name in ["b", "c", "d"] {
        groups.down(name).await;
        groups.configs.get_mut(name).unwrap().retention_ms = 5 * DAY_MS;
        groups.up(name).await;
    }
    let is_known = |name: &&str| {
        let row = StoredRows(groups.replica("d").tables()).group_row(name).unwrap();
        row.file_settings["retention_ms"] == (5 * DAY_MS).to_string()
    };
    await_that("the files are reported", || ["b", "c", "d"].iter().all(is_known)).await;
    groups.await_rest().await;
    groups.down("c").await;
    groups.down("d").await;
    groups.keep_days(None, 30).await;
    keep(&groups, 30 * DAY_MS).await;
    groups.down("b").await;
    groups.up("d").await;
    eventually("the move succeeds", async || groups.cluster.admin.move_acl_ordering("d").await.is_ok()).await;
    groups.up("b").await;
    let has_own_retention = |groups: &Groups, name| {
        groups.replica(name).tables().topic("T").unwrap().settings().attributes.contains_key("retention.ms")
    };
    await_that("the order is handed over", || groups.days("d") == 30 && has_own_retention(&groups, "d")).await;

    groups.configs.get_mut("c").unwrap().retention_ms = 90 * DAY_MS;
    groups.up("c").await;
    let has_chosen = |item: &Item| !StoredRows(groups.replica("c").tables()).entry(item).awaits_choice("c");
    let items = [Item::Setting("retention_ms".to_owned()), Item::Topic("T".to_owned())];
    await_that("the differences are reported", || reports(&groups, "c", "in topic T")).await;
    await_that("the catalogue has the choices", || items.iter().all(has_chosen)).await;
    groups.await_rest().await;
    assert_eq!((groups.days("c"), has_own_retention(&groups, "c")), (90, false));
    assert!(reports(&groups, "c", "in the setting retention_ms"));
    groups.stop().await;
}

/// The catalogue compares the topic's retention with the cluster's, but the group keeps more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missed_order_does_not_shorten_a_topic_under_an_unreported_setting() {
    let mut groups = Groups::start(LEVEL, false).await;
    store_layout(&groups).await;
    groups.keep_days(None, 10).await;
    groups.order(put_topic("T", 2, &["b", "c", "d"])).await;
    groups.await_rest().await;
    groups.down("b").await;
    groups.keep_days(Some("d"), 30).await;
    groups.down("d").await;
    keep(&groups, 10 * DAY_MS).await;
    groups.up("b").await;
    let topic = Item::Topic("T".to_owned());
    let awaits_choice = |groups: &Groups| StoredRows(groups.replica("b").tables()).entry(&topic).awaits_choice("d");
    await_that("the catalogue has given the retention", || awaits_choice(&groups)).await;
    groups.up("d").await;
    await_that("the group has chosen", || !awaits_choice(&groups)).await;
    groups.await_rest().await;
    assert_eq!(groups.replica("d").tables().topic("T").unwrap().settings().attributes.get("retention.ms"), None);
    groups.stop().await;
}

/// A change of the retention must not create a topic anew while all its groups are down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retention_is_refused_while_no_copy_is_within_reach() {
    let mut groups = Groups::start(LEVEL, false).await;
    store_layout(&groups).await;
    groups.order(put_topic("T", 2, &["d"])).await;
    groups.down("d").await;
    groups.down("b").await;
    let change = topics::Change { retention: Some(topics::Retention::Ms(DAY_MS)), ..Default::default() };
    let refusal = topics::Plan::save(&groups.cluster, "T", &change).await.unwrap_err();
    assert!(matches!(refusal, ledgermq_admin::Error::Missed(_)), "{refusal}");
    groups.stop().await;
}

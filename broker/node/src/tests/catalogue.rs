//! The catalogue, on Raft groups with nodes of their own: every group converges to it, also one
//! that was down or is new.

mod inheritance;
mod orders;
mod retention;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_admin::catalogue::{self, Order};
use ledgermq_admin::consumer_groups::{self, Change, Deletion};
use ledgermq_admin::health::Findings;
use ledgermq_admin::{settings, topics};
use ledgermq_bootstrap::config::BrokerConfig;
use ledgermq_broker::handler::admin::readers;
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{Item, Rows};
use ledgermq_client::ClientConfig;
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_dledger::{FAULT_TIME_MAX, Fault};
use ledgermq_namesrv::{Namesrv, NamesrvConfig};
use ledgermq_placement::{Group, GroupState, Layout};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::{CreateTopicList, TopicConfig};
use ledgermq_state::command::QUEUES_PER_TOPIC_MAX;
use ledgermq_state::stamp::QUEUES_MAX;
use serde_json::json;
use tempfile::TempDir;
use uuid::Uuid;

use super::super::*;
use super::fixture::*;

const DAY_MS: u64 = 86_400_000;

/// The groups `b`, `c` and `d` with one node each, and a name server. `b` is the ordering group.
struct Groups {
    namesrv: Namesrv,
    cluster: ledgermq_admin::Cluster,
    configs: BTreeMap<&'static str, BrokerConfig>,
    nodes: BTreeMap<&'static str, BrokerNode>,
    has_users: bool,
    cluster_id: Uuid,
    dir: TempDir,
}

impl Groups {
    async fn start(level: u32, has_users: bool) -> Self {
        let listen = free_addresses(1)[0];
        let config =
            NamesrvConfig { listen, ready_min_ms: 0, ready_max_ms: 0, expiry_ms: 120_000, ..NamesrvConfig::default() };
        let namesrv = Namesrv::start(config).await.unwrap();
        let client = ClientConfig::new([listen.to_string()]).with_deadline(PATIENCE);
        let client = if has_users { client.with_user(ADMIN, ADMIN_PASSWORD) } else { client };
        let (cluster, dir) = (ledgermq_admin::Cluster::new(&client).unwrap(), tempfile::tempdir().unwrap());
        let (configs, nodes, cluster_id) = (BTreeMap::new(), BTreeMap::new(), Uuid::new_v4());
        let mut groups = Self { namesrv, cluster, configs, nodes, has_users, cluster_id, dir };
        for name in ["b", "c", "d"] {
            groups.found(name, level, Some("b"));
            groups.up(name).await;
        }
        if level == LEVEL {
            groups.await_imported().await;
        }
        groups
    }

    fn found(&mut self, name: &'static str, level: u32, ordering_group: Option<&str>) {
        let mut config = born_group(&self.dir.path().join(name), self.cluster_id, name, 1, level).remove(0);
        config.namesrv = vec![self.namesrv.local_addr().to_string()];
        config.acl.ordering_group = ordering_group.map(str::to_owned);
        if self.has_users {
            secure(&mut config);
        }
        self.configs.insert(name, config);
    }

    async fn run(&mut self, name: &'static str) {
        self.nodes.insert(name, BrokerNode::start(self.configs[name].clone()).await.unwrap());
    }

    /// Starts a group, and returns as soon as the name server lists its leader.
    async fn up(&mut self, name: &'static str) {
        self.run(name).await;
        let is_listed = async || {
            let listed = self.cluster.admin.cluster().await.unwrap().broker_addr_table;
            listed.get(name).is_some_and(|broker| broker.leader_addr().is_some())
        };
        eventually("the group is listed", is_listed).await;
        await_that("the node has the users", || self.replica(name).guard.is_ready()).await;
    }

    async fn down(&mut self, name: &str) {
        self.nodes.remove(name).unwrap().stop().await.unwrap();
    }

    fn replica(&self, name: &str) -> Arc<Replica> {
        Arc::clone(&self.nodes[name].replicas()[0])
    }

    async fn client(&self, name: &str) -> Client {
        let client = Client::connect(self.configs[name].groups[0].listen).await;
        if self.has_users { client.signing_as(ADMIN, ADMIN_PASSWORD) } else { client }
    }

    async fn await_imported(&self) {
        let has_all = |name: &&str| {
            let replica = self.replica(name);
            self.nodes
                .keys()
                .all(|group| StoredRows(replica.tables()).group_row(group).is_some_and(|row| row.is_imported))
        };
        await_that("all groups have reported", || self.nodes.keys().all(has_all)).await;
    }

    /// Waits until the catalogue has heard of all changes, and all running groups have its rows.
    async fn await_rest(&self) {
        let number = |name: &&str| self.replica(name).tables().catalogue_head().map(|head| (head.epoch, head.number));
        let has_no_notes = |name: &&str| {
            self.replica(name).tables().with_notes(|notes| notes.keys().all(|key| Item::of_key(key).is_none()))
        };
        let is_at_rest = || {
            let first = self.nodes.keys().next().and_then(number);
            self.nodes.keys().all(|name| {
                has_no_notes(name)
                    && number(name) == first
                    && Some(*self.replica(name).catalogue.followed.lock()) == first
            })
        };
        await_that("all groups have converged", is_at_rest).await;
    }

    /// Runs `admin config retention_ms=DAYS`, and returns the groups that it names as down.
    async fn keep_days(&self, only: Option<&str>, days: u64) -> Vec<String> {
        let values = [("retention_ms".to_owned(), (days * DAY_MS).to_string())].into();
        settings::Change::plan(&self.cluster, only, values).await.unwrap().execute(&self.cluster).await.unwrap().1
    }

    fn days(&self, name: &str) -> u64 {
        self.replica(name).config().rules().retention.ms / DAY_MS
    }

    async fn order_consumer_group(&self, group: &str) {
        let change = Change { ordered: Some(true), tries: Some(3), ..Change::default() };
        consumer_groups::save(&self.cluster, group, &change).await.unwrap();
    }

    async fn create_topics(&self, name: &str, topic_config_list: Vec<TopicConfig>) {
        let request = RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_TOPIC_LIST, 0);
        self.client(name).await.change(request.with_body(CreateTopicList { topic_config_list }.to_json())).await;
    }

    /// Commits a consumer group's first offset in a topic.
    async fn start_reading(&self, name: &str, group: &str, topic: &str) {
        let commit = RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, 0)
            .with_ext("consumerGroup", group)
            .with_ext("topic", topic)
            .with_ext("queueId", "0")
            .with_ext("commitOffset", "0");
        self.client(name).await.change(commit).await;
    }

    fn is_ordered(&self, name: &str, group: &str) -> Option<bool> {
        self.replica(name).tables().group(group).map(|settings| settings.consume_message_orderly)
    }

    /// Gives an order until the catalogue has it, and the running groups have followed.
    async fn order(&self, order: Order) {
        let is_done = async || {
            let done = catalogue::order(&self.cluster, &order).await.unwrap().done;
            self.nodes.keys().all(|name| !order.concerns(name) || done.iter().any(|it| it == name))
        };
        eventually("the order is carried out", is_done).await;
    }

    /// Deletes the topic T while `d` is down, and creates it there with three queues. Then mutes
    /// the other groups and starts `d`, so that `d` serves without knowing of either change.
    async fn recreate_topic_unseen(&mut self) {
        self.down("d").await;
        for order in [delete_topic("T"), put_topic("T", 3, &["d"])] {
            self.order(order).await;
        }
        for name in ["b", "c"] {
            assert!(self.replica(name).faults.play(Fault::Mute, FAULT_TIME_MAX));
        }
        self.up("d").await;
    }

    fn queues(&self, name: &str, topic: &str) -> Option<u32> {
        self.replica(name).tables().topic(topic).map(|topic| topic.settings().write_queues)
    }

    /// Waits until `admin health` finds no error, and warnings that begin with these texts.
    async fn await_warnings(&self, expected: &[&str]) {
        let found = async || {
            let Findings { errors, warnings, .. } = Findings::examine(&self.cluster.checkup, true).await.unwrap();
            println!("errors {errors:?}, warnings {warnings:?}");
            let has = |text: &&str| warnings.iter().any(|warning| warning.to_string().starts_with(text));
            errors.is_empty() && warnings.len() == expected.len() && expected.iter().all(has)
        };
        eventually("health has the expected warnings", found).await;
    }

    async fn stop(self) {
        for node in self.nodes.into_values() {
            node.stop().await.unwrap();
        }
    }
}

async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting until: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn put_topic(topic: &str, queues: i32, groups: &[&str]) -> Order {
    let groups = groups.iter().map(|group| ((*group).to_owned(), TopicConfig::new(topic, queues, 6))).collect();
    Order::PutTopic { topic: topic.to_owned(), groups, retention_for: None, names_groups: true }
}

fn delete_topic(topic: &str) -> Order {
    Order::DeleteTopic { topic: topic.to_owned(), groups: Vec::new() }
}

/// A group that was down must get every change and deletion, and must bring nothing deleted back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_was_down_catches_up() {
    let mut groups = Groups::start(LEVEL, true).await;
    groups.order_consumer_group("old").await;
    for topic in ["Gone", "Again"] {
        groups.order(put_topic(topic, 2, &["b", "c", "d"])).await;
    }
    groups.client("d").await.produce("Again", 0, "of the deleted topic", "").await;
    groups.down("d").await;

    assert_eq!(groups.keep_days(None, 90).await, ["d"]);
    groups.order_consumer_group("shipping").await;
    Deletion::plan(&groups.cluster, &["old".to_owned()], true)
        .await
        .unwrap()
        .execute(&groups.cluster, |_| {})
        .await
        .unwrap();
    for order in [delete_topic("Gone"), delete_topic("Again"), put_topic("Again", 3, &["d"])] {
        groups.order(order).await;
    }
    let listed = catalogue::topic(&groups.cluster, "Again").await.unwrap().unwrap();
    assert_eq!(Vec::from_iter(listed.keys()), ["d"]);

    groups.up("d").await;
    await_that("the group has followed", || groups.queues("d", "Again") == Some(3)).await;
    groups.await_rest().await;
    for name in ["b", "c", "d"] {
        assert_eq!((groups.days(name), groups.is_ordered(name, "shipping")), (90, Some(true)), "{name}");
        assert_eq!(
            (groups.is_ordered(name, "old"), groups.queues(name, "%RETRY%old"), groups.queues(name, "Gone")),
            (None, None, None)
        );
    }
    assert_eq!(groups.replica("d").tables().topic("Again").unwrap().messages(), 0);
    assert_eq!(groups.replica("b").tables().catalogue_row("topic/Gone"), None);

    // A send creates the deleted topic again. The old deletion must not hit it after a restart.
    groups.client("d").await.produce("Gone", 0, "kept", "").await;
    groups.down("d").await;
    groups.up("d").await;
    await_that("the topic has flowed up", || groups.replica("c").tables().catalogue_row("topic/Gone").is_some()).await;
    assert_eq!(groups.replica("d").tables().topic("Gone").unwrap().messages(), 1);
    groups.await_warnings(&[]).await;
    groups.stop().await;
}

/// A returning group serves before it has the catalogue. A deletion that it learns of late must not
/// take what it has acknowledged for the new topic of that name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_deletion_takes_no_later_message() {
    let mut groups = Groups::start(LEVEL, false).await;
    groups.order(put_topic("T", 2, &["d"])).await;
    groups.recreate_topic_unseen().await;
    groups.client("d").await.produce("T", 0, "acknowledged", "").await;
    ["b", "c"].into_iter().for_each(|name| groups.replica(name).faults.end());
    await_that("the group has followed", || groups.queues("d", "T") == Some(3)).await;
    groups.await_rest().await;
    assert_eq!(groups.replica("d").tables().topic("T").unwrap().messages(), 1);
    groups.stop().await;
}

/// An acknowledged message is in no queue of its topic while it is delayed. Only a later message
/// for the deleted topic may stop the deletion.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_deletion_takes_no_later_delayed_message() {
    for (later_topic, is_kept) in [("T", true), ("Other", false)] {
        let mut groups = Groups::start(LEVEL, false).await;
        let delay = async |groups: &Groups, topic| {
            let (mut client, request) = (groups.client("d").await, "TIMER_DELAY_MS\u{1}3600000\u{2}");
            for _ in 0..5 {
                client.change(send_request(topic, 0, b"delayed", request)).await;
            }
        };
        for topic in ["T", "Other"] {
            groups.order(put_topic(topic, 2, &["d"])).await;
            delay(&groups, topic).await;
        }
        let incarnation = |groups: &Groups| groups.replica("d").tables().topic("T").unwrap().incarnation();
        let before = incarnation(&groups);
        groups.recreate_topic_unseen().await;
        for topic in [later_topic, "Other"] {
            delay(&groups, topic).await;
        }
        ["b", "c"].into_iter().for_each(|name| groups.replica(name).faults.end());
        await_that("the group has followed", || groups.queues("d", "T") == Some(3)).await;
        assert_eq!(incarnation(&groups) == before, is_kept, "after messages for {later_topic}");
        groups.stop().await;
    }
}

/// The broker's own delivery of a delayed message is no use of a deleted topic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_due_message_stops_no_late_deletion() {
    let mut groups = Groups::start(LEVEL, false).await;
    groups.order(put_topic("T", 2, &["d"])).await;
    groups.client("d").await.change(send_request("T", 0, b"delayed", "TIMER_DELAY_MS\u{1}2000\u{2}")).await;
    groups.recreate_topic_unseen().await;
    await_that("the message is due", || groups.replica("d").tables().topic("T").unwrap().messages() == 1).await;
    ["b", "c"].into_iter().for_each(|name| groups.replica(name).faults.end());
    await_that("the group has followed", || groups.queues("d", "T") == Some(3)).await;
    assert_eq!(groups.replica("d").tables().topic("T").unwrap().messages(), 0);
    groups.stop().await;
}

/// A producer whose clock is behind must not lose its message to a late deletion.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_deletion_trusts_no_producers_clock() {
    for properties in ["TIMER_DELAY_MS\u{1}1\u{2}", "REAL_TOPIC\u{1}T\u{2}"] {
        let mut groups = Groups::start(LEVEL, false).await;
        groups.order(put_topic("T", 2, &["d"])).await;
        groups.recreate_topic_unseen().await;
        let mut header = send_header("T", 0, properties);
        header.born_timestamp_ms = 1;
        groups.client("d").await.change(request_with(RequestCode::SEND_MESSAGE_V2, &header, b"kept")).await;
        let messages = || groups.replica("d").tables().topic("T").unwrap().messages();
        await_that("the message is in its queue", || messages() == 1).await;
        ["b", "c"].into_iter().for_each(|name| groups.replica(name).faults.end());
        await_that("the group has followed", || groups.queues("d", "T") == Some(3)).await;
        assert_eq!(messages(), 1, "{properties:?}");
        groups.stop().await;
    }
}

/// The name servers forget a group that is down, but its consumer groups still read the topic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_readers_of_a_topic_are_incomplete_while_one_of_its_groups_is_down() {
    let mut groups = Groups::start(LEVEL, true).await;
    groups.order(put_topic("T", 1, &["c", "d"])).await;
    groups.down("d").await;
    let is_forgotten = async || !groups.cluster.broker_names().await.unwrap().contains(&"d".to_owned());
    eventually("the group is not listed", is_forgotten).await;
    let replica = groups.replica("c");
    let is_complete = async || readers::start_all(&replica, &replica.tables().topic("T").unwrap()).await.unwrap();
    assert!(!is_complete().await);
    groups.up("d").await;
    eventually("all groups answer", is_complete).await;
    drop(replica);
    groups.stop().await;
}

/// Only a Raft group that is down may know the consumer group that reads the topic in order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_tell_what_a_down_group_hides_and_lacks() {
    let mut groups = Groups::start(LEVEL, true).await;
    groups.order(put_topic("T", 1, &["c", "d"])).await;
    let more_queues = topics::Change { queues: Some(2), ..topics::Change::default() };
    assert!(topics::Plan::save(&groups.cluster, "T", &more_queues).await.unwrap().key_moves.is_none());
    groups.down("d").await;
    let moves = topics::Plan::save(&groups.cluster, "T", &more_queues).await.unwrap().key_moves.unwrap().to_string();
    assert!(moves.starts_with("T may be ordered") && moves.ends_with("in d are unknown."), "{moves}");

    let (deletion, mut down) = (topics::Deletion::plan(&groups.cluster, &["T".to_owned()]).await.unwrap(), Vec::new());
    deletion.execute(&groups.cluster, |_, unreached| down.clone_from(&unreached.down)).await.unwrap();
    assert_eq!(down, ["d"]);
    groups.stop().await;
}

/// A refused creation or change must not wait in the catalogue until the group has room.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_topic_leaves_the_catalogue() {
    let groups = Groups::start(LEVEL, true).await;
    let (cluster, brokers) = (&groups.cluster, vec!["c".to_owned()]);
    let dedup = topics::Change { brokers, dedup: true, dedup_window_bytes: Some(256 << 20), ..Default::default() };
    let save = async |topic| topics::Plan::save(cluster, topic, &dedup).await.unwrap().execute(cluster).await;
    for topic in ["Full", "Full2", "Full3", "Full4"] {
        save(topic).await.unwrap();
    }
    groups.order(put_topic("Old", 1, &["c"])).await;
    for topic in ["New", "Old"] {
        let before = catalogue::topic(cluster, topic).await.unwrap();
        save(topic).await.unwrap_err();
        assert_eq!(catalogue::topic(cluster, topic).await.unwrap(), before);
    }
    groups.order(delete_topic("Full")).await;
    groups.await_warnings(&[]).await;
    assert_eq!((groups.queues("c", "New"), groups.queues("c", "Old")), (None, Some(1)));
    groups.stop().await;
}

/// One group's refusal must not leave the added queues of the others without their offsets.
/// `admin health` must name the group that has refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_spares_the_change_in_other_groups() {
    let (groups, widest) = (Groups::start(LEVEL, true).await, QUEUES_PER_TOPIC_MAX.cast_signed());
    groups.order(put_topic("T", 1, &["b", "c"])).await;
    groups.order_consumer_group("shipping").await;
    groups.start_reading("c", "shipping", "T").await;
    // These topics leave `b` no room for another one of their size.
    let fillers = (1..QUEUES_MAX / QUEUES_PER_TOPIC_MAX as usize).map(|n| TopicConfig::new(format!("F{n}"), widest, 6));
    groups.create_topics("b", fillers.collect()).await;

    let change = topics::Change { queues: Some(widest), ..Default::default() };
    topics::Plan::save(&groups.cluster, "T", &change).await.unwrap().execute(&groups.cluster).await.unwrap_err();
    let replica = groups.replica("c");
    let offset = || replica.tables().offset("shipping", replica.tables().topic("T").unwrap().key(), 1);
    await_that("the added queue has its offset", || offset() == Some(0)).await;
    groups.await_warnings(&["b: differs from other Raft groups in topic T"]).await;
    drop(replica);
    groups.stop().await;
}

/// A consumer group that is ordered in one Raft group must not lose its order in silence.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spread_names_the_consumer_groups_that_lose_their_order() {
    let groups = Groups::start(LEVEL, false).await;
    groups.order(put_topic("T", 1, &["c"])).await;
    let config = SubscriptionGroupConfig { consume_message_orderly: true, ..SubscriptionGroupConfig::new("shipping") };
    groups.cluster.admin.put_subscription_group("c", &config).await.unwrap();
    groups.start_reading("c", "shipping", "T").await;
    let warning = async || {
        let plans = topics::Plan::spread(&groups.cluster, &["T".to_owned()], &[]).await.unwrap();
        plans[0].key_moves.as_ref().map(ToString::to_string).unwrap_or_default()
    };
    eventually("the plan warns", async || warning().await.contains("shipping is not known as ordered in b, d")).await;
    groups.order_consumer_group("shipping").await;
    assert!(!warning().await.contains("shipping"));
    groups.stop().await;
}

/// A group of the earlier level takes changes only directly. Raising it must replay no old order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_raised_group_replays_no_order() {
    let mut groups = Groups::start(LEVEL, true).await;
    groups.found("old", 2, Some("b"));
    groups.up("old").await;
    await_that("the old group is known", || groups.nodes["b"].host().keeper().known_groups().contains("old")).await;
    groups.keep_days(None, 1).await;
    catalogue::order(&groups.cluster, &delete_topic("T")).await.unwrap();
    assert!(StoredRows(groups.replica("b").tables()).entry(&Item::Topic("T".to_owned())).deletion_in("old").is_some());
    let longer = [("ledgermq.retention_ms".to_owned(), (90 * DAY_MS).to_string())].into();
    groups.cluster.admin.change_settings("old", &longer).await.unwrap();
    groups.client("old").await.produce("T", 0, "kept", "").await;

    groups.cluster.admin.raise_level(&groups.configs["old"].groups[0].advertised(), LEVEL).await.unwrap();
    groups.await_imported().await;
    groups.await_rest().await;
    assert_eq!((groups.days("old"), groups.replica("old").tables().topic("T").unwrap().messages()), (90, 1));
    groups.await_warnings(&["old: differs from other Raft groups in the setting retention_ms"]).await;
    groups.stop().await;
}

/// A plan that has waited must not undo another operator's change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_change_of_an_ordered_topic_undoes_nothing() {
    let groups = Groups::start(LEVEL, true).await;
    let plan = async |change| topics::Plan::save(&groups.cluster, "T", &change).await.unwrap();
    let fifo = topics::Change { message_type: Some("fifo".to_owned()), queues: Some(2), ..Default::default() };
    plan(fifo).await.execute(&groups.cluster).await.unwrap();
    let waiting = plan(topics::Change { queues: Some(3), ..Default::default() }).await;
    let meanwhile = topics::Change { namespace: Some("shop".to_owned()), ..Default::default() };
    plan(meanwhile).await.execute(&groups.cluster).await.unwrap();
    waiting.execute(&groups.cluster).await.unwrap();
    let copy = groups.cluster.admin.topic_config("c", "T").await.unwrap().unwrap();
    assert_eq!((copy.write_queue_nums, copy.attributes["namespace"].as_str()), (3, "shop"));

    // Other keys would move than the operator has been told.
    let waiting = plan(topics::Change { queues: Some(4), ..Default::default() }).await;
    plan(topics::Change { queues: Some(2), ..Default::default() }).await.execute(&groups.cluster).await.unwrap();
    assert!(waiting.execute(&groups.cluster).await.unwrap_err().to_string().contains("changed it meanwhile"));
    assert_eq!(groups.queues("c", "T"), Some(2));
    groups.stop().await;
}

/// A new group must have the cluster's settings, consumer groups and request modes before clients
/// find it. Its smaller name must not make it the ordering group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_is_listed_only_with_the_clusters_settings() {
    let mut groups = Groups::start(LEVEL, true).await;
    groups.keep_days(None, 90).await;
    groups.keep_days(Some("c"), 1).await;
    groups.order(put_topic("T", 1, &["b", "c"])).await;
    let config = SubscriptionGroupConfig { consume_message_orderly: true, ..SubscriptionGroupConfig::new("shipping") };
    let mode = json!({"topic": "T", "consumerGroup": "shipping", "mode": "POP", "popShareQueueNum": 0});
    // `mqadmin -c` sends the same request to each group.
    for name in ["b", "c", "d"] {
        groups.cluster.admin.put_subscription_group(name, &config).await.unwrap();
    }
    for name in ["b", "c"] {
        let request = RemotingCommand::request(RequestCode::SET_MESSAGE_REQUEST_MODE, 0).with_body(mode.to_string());
        groups.client(name).await.change(request).await;
    }
    groups.await_rest().await;

    groups.found("a", LEVEL, None);
    groups.up("a").await;
    assert_eq!((groups.days("a"), groups.is_ordered("a", "shipping"), groups.queues("a", "T")), (90, Some(true), None));
    groups.order(put_topic("T", 1, &["a"])).await;
    assert!(groups.replica("a").tables().modes().iter().any(|(of, mode)| *of.group == *"shipping" && mode.pops));
    assert_eq!(groups.replica("a").tables().catalogue_head().unwrap().ordering_group, "b");
    assert_eq!(groups.days("c"), 1, "a difference on purpose stays");
    groups.await_warnings(&[]).await;
    groups.stop().await;
}

/// A new group must not take a message while it cannot ask the listed groups for the catalogue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_that_reaches_no_other_takes_no_message() {
    let mut groups = Groups::start(LEVEL, false).await;
    groups.keep_days(None, 90).await;
    // On a busy machine, the command may return before each group has copied the change.
    groups.await_rest().await;
    let old = ["b", "c", "d"].map(|name| groups.replica(name));
    old.iter().for_each(|it| assert!(it.faults.play(Fault::Mute, FAULT_TIME_MAX)));
    groups.found("a", LEVEL, None);
    groups.run("a").await;
    await_that("the new group has a leader", || groups.replica("a").awaits_catalogue()).await;
    let refused = groups.client("a").await.ask(send_request("T", 0, b"early", "")).await;
    assert_eq!(refused.code, ResponseCode::SERVICE_NOT_AVAILABLE);
    assert!(refused.remark.unwrap().contains("does not have the cluster's settings"));
    assert!(!groups.cluster.broker_names().await.unwrap().contains(&"a".to_owned()));

    // Any group will do as a source.
    old[2].faults.end();
    await_that("the new group serves", || !groups.replica("a").is_new()).await;
    assert_eq!(groups.days("a"), 90);
    drop(old);
    groups.stop().await;
}

/// The catalogue must be founded and take orders while no name server runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_catalogue_needs_no_name_server() {
    let dir = tempfile::tempdir().unwrap();
    let config = BrokerConfig { namesrv: vec![free_addresses(1)[0].to_string()], ..born(dir.path(), 1).remove(0) };
    let node = BrokerNode::start(config.clone()).await.unwrap();
    let replica = Arc::clone(&node.replicas()[0]);
    await_that("there is a catalogue", || replica.tables().catalogue_head().is_some()).await;
    let order = serde_json::to_vec(&put_topic("T", 2, &["broker-a"])).unwrap();
    let request = RemotingCommand::request(code::LEDGER_CATALOGUE_ORDER, 0).with_body(order);
    Client::connect(config.groups[0].listen).await.change(request).await;
    await_that("the group has followed", || replica.tables().topic("T").is_some()).await;
    drop(replica);
    node.stop().await.unwrap();
}

/// A retired group must leave the catalogue's items, and must not come back while it still runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retired_group_is_forgotten() {
    let groups = Groups::start(LEVEL, true).await;
    groups.order(put_topic("T", 1, &["c", "d"])).await;
    let retired = Group { state: GroupState::Retired, ..Group::default() };
    let layout = serde_json::to_vec(&Layout { groups: [("d".to_owned(), retired)].into(), ..Layout::default() });
    let (rows, ordering) = (vec![("layout".to_owned(), Some(layout.unwrap().into()))], groups.replica("b"));
    groups.nodes["b"].host().keeper().edit_catalogue(&ordering, |_| Ok(rows)).await.unwrap();
    await_that("the group is forgotten", || groups.replica("d").tables().catalogue_row("group/d").is_none()).await;
    groups.await_rest().await;
    let listed = catalogue::topic(&groups.cluster, "T").await.unwrap().unwrap();
    assert_eq!(
        (Vec::from_iter(listed.into_keys()), ordering.tables().catalogue_row("group/d")),
        (vec!["c".to_owned()], None)
    );
    drop(ordering);
    groups.stop().await;
}

/// While the ordering group is down, changes and automatic creation must work as without a
/// catalogue. On its return it must take those changes, and not undo them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_go_on_without_the_ordering_group() {
    let mut groups = Groups::start(LEVEL, true).await;
    groups.keep_days(None, 3).await;
    groups.order(put_topic("Gone", 1, &["c"])).await;
    groups.await_rest().await;
    groups.down("b").await;
    groups.keep_days(None, 90).await;
    groups.order_consumer_group("shipping").await;
    groups.cluster.admin.delete_topic("Gone").await.unwrap();
    groups.down("c").await;
    groups.up("c").await;
    groups.client("c").await.produce("Automatic", 0, "body", "").await;

    groups.up("b").await;
    groups.await_rest().await;
    for name in ["b", "c", "d"] {
        assert_eq!(
            (groups.days(name), groups.is_ordered(name, "shipping"), groups.queues(name, "Gone")),
            (90, Some(true), None),
            "{name}"
        );
    }
    await_that("the topic has flowed up", || groups.replica("d").tables().catalogue_row("topic/Automatic").is_some())
        .await;
    groups.stop().await;
}

/// `admin health` must name a group that has missed a topic's change, unless the operator has
/// chosen the groups.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_reports_a_missed_change_of_a_topic() {
    let mut groups = Groups::start(LEVEL, true).await;
    let save = async |groups: &Groups, topic: &str, change: &topics::Change| {
        topics::Plan::save(&groups.cluster, topic, change).await.unwrap().execute(&groups.cluster).await.unwrap();
    };
    let queues = |count| topics::Change { queues: Some(count), ..Default::default() };
    let fifo = topics::Change { message_type: Some("fifo".to_owned()), ..Default::default() };
    for topic in ["Typed", "Grown", "Chosen"] {
        groups.order(put_topic(topic, 1, &["b", "c", "d"])).await;
    }
    groups.down("b").await;
    save(&groups, "Typed", &fifo).await;
    save(&groups, "Grown", &queues(2)).await;
    save(&groups, "Chosen", &topics::Change { brokers: vec!["c".to_owned()], ..fifo.clone() }).await;
    groups.up("b").await;
    groups.await_rest().await;
    save(&groups, "Grown", &topics::Change::default()).await;
    save(&groups, "Typed", &queues(3)).await;
    let differs =
        ["b: differs from other Raft groups in topic Typed", "b: differs from other Raft groups in topic Grown"];
    groups.await_warnings(&differs).await;

    // The operator repeats one change, and undoes the other.
    save(&groups, "Typed", &fifo).await;
    save(&groups, "Grown", &queues(1)).await;
    groups.await_warnings(&[]).await;
    groups.stop().await;
}

/// `acl move` must move the catalogue with the users, and also in a cluster without a secret. The
/// replaced group must give way when it returns.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_catalogue_moves_with_the_ordering_group() {
    for has_users in [true, false] {
        let mut groups = Groups::start(LEVEL, has_users).await;
        groups.order_consumer_group("shipping").await;
        groups.await_rest().await;
        groups.down("b").await;
        eventually("the move succeeds", async || groups.cluster.admin.move_acl_ordering("d").await.is_ok()).await;
        groups.order(put_topic("T", 2, &["b", "c"])).await;
        groups.up("b").await;
        groups.await_rest().await;
        for name in ["b", "c", "d"] {
            let replica = groups.replica(name);
            let head = replica.tables().catalogue_head().unwrap();
            assert_eq!((head.epoch, head.ordering_group.as_str()), (2, "d"), "{name}");
            assert_eq!(replica.guard.table().map(|table| table.version().epoch), has_users.then_some(2));
            assert!(replica.tables().catalogue_row("consumers/shipping").is_some());
        }
        assert_eq!(groups.queues("b", "T"), Some(2));
        groups.stop().await;
    }
}

/// An upgrade must change no group, and `admin health` must name what differs. Before the upgrade,
/// nothing of the catalogue may be written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_keeps_differences_and_reports_them() {
    let mut groups = Groups::start(2, true).await;
    groups.keep_days(None, 90).await;
    groups.keep_days(Some("b"), 1).await;
    groups.order_consumer_group("shipping").await;
    groups.cluster.admin.delete_subscription_group("d", "shipping").await.unwrap();
    let fifo = TopicConfig {
        attributes: [("message.type".to_owned(), "FIFO".to_owned())].into(),
        ..TopicConfig::new("T", 4, 6)
    };
    groups.cluster.admin.put_topic("c", &fifo).await.unwrap();
    for (name, config) in &groups.configs {
        let replica = groups.replica(name);
        assert!(replica.tables().catalogue_head().is_none() && replica.tables().with_notes(BTreeMap::is_empty));
        groups.cluster.admin.raise_level(&config.groups[0].advertised(), LEVEL).await.unwrap();
    }
    groups.await_imported().await;
    let differs = [
        "b: differs from other Raft groups in the setting retention_ms",
        "d: differs from other Raft groups in consumer group shipping",
    ];
    groups.await_warnings(&differs).await;
    assert_eq!(["b", "c", "d"].map(|name| groups.days(name)), [1, 90, 90]);
    assert_eq!(groups.is_ordered("d", "shipping"), None);
    assert_eq!(catalogue::topic(&groups.cluster, "T").await.unwrap(), Some([("c".to_owned(), fifo)].into()));

    groups.found("e", LEVEL, None);
    groups.up("e").await;
    assert_eq!((groups.days("e"), groups.is_ordered("e", "shipping")), (90, Some(true)));
    groups.keep_days(Some("b"), 1).await;
    consumer_groups::save(&groups.cluster, "shipping", &Change::default()).await.unwrap();
    groups.await_warnings(&[]).await;
    assert_eq!((groups.days("b"), groups.is_ordered("d", "shipping")), (1, Some(true)));
    groups.stop().await;
}

/// Returns the median time and the log bytes of all groups for one change of a topic.
async fn cost_of_a_change(groups: &Groups) -> (Duration, u64) {
    const CHANGES: usize = 41;
    let written = || groups.nodes.keys().map(|name| groups.replica(name).tables().applied().end().0).sum::<u64>();
    let (before, mut times) = (written(), Vec::new());
    for queues in (1..=2).cycle().take(CHANGES) {
        let began = Instant::now();
        groups.order(put_topic("Changed", queues, &["b", "c", "d"])).await;
        times.push(began.elapsed());
    }
    times.sort();
    (times[CHANGES / 2], (written() - before) / CHANGES as u64)
}

/// A change of one topic must not get dearer with the number of topics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: creates 30,000 topics in three Raft groups"]
async fn a_topics_change_costs_the_same_among_30_000_topics() {
    const AT_A_TIME: usize = 1_000;
    let (groups, mut bytes) = (Groups::start(LEVEL, true).await, Vec::new());
    for topics in [0..3_000, 3_000..30_000] {
        for first in topics.clone().step_by(AT_A_TIME) {
            let list = Vec::from_iter((first..first + AT_A_TIME).map(|n| TopicConfig::new(format!("T{n}"), 1, 6)));
            for name in groups.nodes.keys() {
                groups.create_topics(name, list.clone()).await;
            }
            groups.await_rest().await;
        }
        let (time, written) = cost_of_a_change(&groups).await;
        println!("drill: among {} topics, a change of one takes {time:.1?} and {written} bytes of log", topics.end);
        bytes.push(written);
    }
    assert!(bytes[1] < 2 * bytes[0], "{bytes:?}");
    groups.stop().await;
}

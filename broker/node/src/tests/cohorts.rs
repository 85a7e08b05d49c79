//! Misconfigured consumer groups: members with different subscriptions, and two clients with one
//! id. A cohort is the set of members with the same subscription.

use ledgermq_protocol::consumer_list::ConsumerList;
use ledgermq_protocol::heartbeat::{ConsumerData, HeartbeatData, MessageModel, SubscriptionData};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::kv_table::KvTable;
use ledgermq_protocol::pop::{Assignments, QueryAssignment};
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::admin::ResetOffset;
use ledgermq_protocol::remoting::headers::group::ConsumerListByGroup;
use ledgermq_protocol::remoting::headers::pop::PopMessage;
use ledgermq_protocol::remoting::headers::pull::{FLAG_COMMIT_OFFSET, PullMessage};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::fixture::*;
use super::measures::{figure, page};

/// Builds the heartbeat of a push consumer of group `g`, with its topics and their tags.
fn beat_of(client_id: &str, message_model: MessageModel, topics: &[(&str, &str)]) -> RemotingCommand {
    let topics = topics.iter().chain(&[("%RETRY%g", "*")]);
    let subscription_data_set =
        topics.map(|(topic, tags)| SubscriptionData::by_tags(topic, tags, 1).unwrap()).collect();
    let consumer = ConsumerData { group_name: "g".into(), message_model, subscription_data_set, ..Default::default() };
    let data = HeartbeatData { client_id: client_id.into(), consumer_data_set: vec![consumer], ..Default::default() };
    RemotingCommand::request(RequestCode::HEART_BEAT, 0).with_body(data.to_json())
}

fn beat(client_id: &str, topics: &[(&str, &str)]) -> RemotingCommand {
    RemotingCommand { language: Language::Java, ..beat_of(client_id, MessageModel::Clustering, topics) }
}

pub(super) async fn member(cluster: &Cluster, client_id: &str, topics: &[(&str, &str)]) -> Client {
    let mut client = cluster.leader_client().await;
    assert_eq!(client.ask(beat(client_id, topics)).await.code, 0);
    client.group_exists(cluster, "g").await;
    client
}

/// Starts a cluster with the messages `A0`, `B1`, … in queue 0 of T, one per tag.
async fn cluster_with(tags: &[&str]) -> Cluster {
    let cluster = Cluster::start(1).await;
    let mut producer = cluster.leader_client().await;
    for (number, tag) in tags.iter().enumerate() {
        producer.produce("T", 0, &format!("{tag}{number}"), tag).await;
    }
    cluster.nodes[0].replicas[0].log.read_barrier().await.unwrap();
    cluster
}

async fn list(client: &mut Client) -> RemotingCommand {
    let header = ConsumerListByGroup { consumer_group: "g".into() };
    client.ask(RemotingCommand::request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, 0).with_header(&header)).await
}

async fn sharers(client: &mut Client) -> Vec<String> {
    ConsumerList::from_json(&list(client).await.body).unwrap().consumer_id_list
}

async fn assigned_count(client: &mut Client, client_id: &str) -> usize {
    let asked = QueryAssignment {
        client_id: client_id.into(),
        consumer_group: "g".into(),
        topic: "T".into(),
        strategy_name: "AVG".into(),
        ..QueryAssignment::default()
    };
    let answer =
        client.ask(RemotingCommand::request(RequestCode::QUERY_ASSIGNMENT, 0).with_body(asked.to_json())).await;
    Assignments::from_json(&answer.body).unwrap().message_queue_assignments.unwrap().len()
}

async fn pull(client: &mut Client, topic: &str) -> RemotingCommand {
    client.ask(pull_request(&pull_header("g", topic, 0, 0, 0))).await
}

async fn commit(client: &mut Client, offset: i64) -> i32 {
    client.ask(update_request("g", "T", 0, offset)).await.code
}

async fn offset(client: &mut Client) -> i64 {
    field(&client.offset("g", "T", 0).await, "offset")
}

async fn problems(cluster: &Cluster) -> Vec<String> {
    let request = RemotingCommand::request(RequestCode::GET_BROKER_RUNTIME_INFO, 0);
    let mut table = KvTable::from_json(&cluster.leader_client().await.ask(request).await.body).unwrap().table;
    (0..).map_while(|number| table.remove(&format!("ledgermqProblem.{number}"))).collect()
}

async fn gauge(cluster: &Cluster, name: &str) -> u64 {
    figure(&page(cluster).await, &format!("ledgermq_{name}_consumer_groups{{broker_name=\"broker-a\"}}"))
}

async fn await_members(cluster: &Cluster, count: usize) {
    await_that("a member has left", || {
        cluster.nodes[0].replicas[0].clients.consumers.members("g", &Default::default()).len() == count
    })
    .await;
}

/// In a consumer group with different subscriptions, each set of members with the same subscription
/// reads all queues, and the lowest of their offsets is stored. A message that one member's filter
/// skipped must not count as consumed.
#[tokio::test]
async fn each_cohort_reads_all_queues_and_the_slowest_is_stored() {
    let cluster = cluster_with(&["A", "B", "A", "B"]).await;
    let mut stranger = cluster.leader_client().await;
    let mut a1 = member(&cluster, "a1", &[("T", "A")]).await;
    assert_eq!(bodies(&pull(&mut stranger, "T").await).len(), 4, "a client without a heartbeat may want B");
    let mut a2 = member(&cluster, "a2", &[("T", "A")]).await;
    let mut b = member(&cluster, "b", &[("T", "B")]).await;
    let mut u = member(&cluster, "u", &[("U", "*")]).await;
    assert_eq!(sharers(&mut a1).await, ["a1", "a2"]);
    assert_eq!(sharers(&mut b).await, ["b"]);
    assert_eq!(sharers(&mut u).await, ["u"]);
    assert_eq!((assigned_count(&mut a1, "a1").await, assigned_count(&mut b, "b").await), (2, 4));
    assert_eq!(bodies(&pull(&mut a1, "T").await), ["A0", "A2"]);
    assert_eq!(bodies(&pull(&mut b, "T").await), ["B1", "B3"]);

    let committing = PullMessage { commit_offset: 4, ..pull_header("g", "T", 0, 4, FLAG_COMMIT_OFFSET) };
    assert_eq!(a1.ask(pull_request(&committing)).await.code, ResponseCode::PULL_NOT_FOUND);
    assert_eq!((offset(&mut a2).await, offset(&mut b).await, offset(&mut stranger).await), (4, 0, 0));
    assert_eq!(commit(&mut b, 2).await, 0);
    assert_eq!((offset(&mut a2).await, offset(&mut b).await, offset(&mut stranger).await), (4, 2, 2));

    assert_eq!(list(&mut stranger).await.code, ResponseCode::SYSTEM_ERROR);
    assert_eq!(pull(&mut stranger, "T").await.code, ResponseCode::SUBSCRIPTION_NOT_EXIST);
    assert_eq!(commit(&mut stranger, 4).await, ResponseCode::SERVICE_NOT_AVAILABLE);

    drop(b);
    await_members(&cluster, 3).await;
    assert_eq!(commit(&mut a1, 4).await, 0);
    let mut restarted = member(&cluster, "b", &[("T", "B")]).await;
    assert_eq!(offset(&mut restarted).await, 2);

    let reset = ResetOffset {
        topic: "T".into(),
        group: "g".into(),
        timestamp_ms: 0,
        force: Some(true),
        queue_id: None,
        offset: None,
    };
    let reset = RemotingCommand::request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, 0).with_header(&reset);
    assert_eq!(stranger.ask(reset).await.code, 0);
    assert_eq!((offset(&mut a2).await, offset(&mut restarted).await), (0, 0));
    cluster.stop().await;
}

/// During a rollout that adds a tag to a subscription, the members with the old subscription get no
/// queues. Messages with the new tag must not be lost, and no message may be consumed twice.
#[tokio::test]
async fn old_members_stand_by_while_a_release_adds_a_tag() {
    let cluster = cluster_with(&["A", "B"]).await;
    let mut old = member(&cluster, "old", &[("T", "A")]).await;
    let mut new = member(&cluster, "new", &[("T", "A || B")]).await;
    assert_eq!(sharers(&mut old).await, ["new"]);
    assert_eq!((list(&mut old).await.remark.is_some(), list(&mut new).await.remark), (true, None));
    assert_eq!((assigned_count(&mut old, "old").await, assigned_count(&mut new, "new").await), (0, 4));
    assert_eq!((commit(&mut old, 2).await, offset(&mut new).await), (0, 0));
    assert_eq!(bodies(&pull(&mut new, "T").await), ["A0", "B1"]);
    assert_eq!(commit(&mut new, 2).await, 0);

    drop(old);
    await_members(&cluster, 1).await;
    let mut updated = member(&cluster, "old", &[("T", "B||A")]).await;
    assert_eq!(sharers(&mut updated).await, ["new", "old"]);
    assert_eq!((offset(&mut updated).await, problems(&cluster).await), (2, Vec::new()));
    cluster.stop().await;
}

/// The POP retry topic that Java subscribes to after its first assignment must not count as a
/// different subscription. Otherwise only the first consumer with `setClientRebalance(false)` would
/// get queues.
#[tokio::test]
async fn a_topic_that_java_adds_with_its_first_queue_splits_no_group() {
    let cluster = cluster_with(&["A"]).await;
    let mut first = member(&cluster, "first", &[("T", "*")]).await;
    assert_eq!(assigned_count(&mut first, "first").await, 4);
    let with_queues = || beat("first", &[("T", "*"), ("%RETRY%g_T", "*")]);
    assert_eq!(first.ask(with_queues()).await.code, 0);
    let mut second = member(&cluster, "second", &[("T", "*")]).await;
    assert_eq!((assigned_count(&mut first, "first").await, assigned_count(&mut second, "second").await), (2, 2));
    assert_eq!((first.ask(with_queues()).await.remark, problems(&cluster).await), (None, Vec::new()));
    cluster.stop().await;
}

/// A retried message must go only to members that subscribe to its original topic and tag.
#[tokio::test]
async fn a_retry_goes_to_the_cohort_that_wants_it() {
    let cluster = cluster_with(&[]).await;
    let mut a = member(&cluster, "a", &[("T", "A")]).await;
    let mut b = member(&cluster, "b", &[("T", "B"), ("U", "*")]).await;
    for (topic, tag) in [("T", "A"), ("T", "B"), ("U", "A"), ("T", "C")] {
        let properties = format!("RETRY_TOPIC\u{1}{topic}\u{2}TAGS\u{1}{tag}\u{2}");
        assert_eq!(a.ask(send_request("%RETRY%g", 0, format!("{topic}{tag}").as_bytes(), &properties)).await.code, 0);
    }
    cluster.nodes[0].replicas[0].log.read_barrier().await.unwrap();
    assert_eq!(bodies(&pull(&mut a, "%RETRY%g").await), ["TA", "TC"]);
    assert_eq!(bodies(&pull(&mut b, "%RETRY%g").await), ["TB", "UA", "TC"]);
    cluster.stop().await;
}

/// If a group's members have different filters, a pop must neither skip a message that only another
/// member wants, nor take that message when it is redelivered.
#[tokio::test]
async fn a_pop_leaves_the_messages_of_other_members() {
    const INVISIBLE_MS: i64 = 300_000;
    let cluster = cluster_with(&["A", "C", "B", "A"]).await;
    let mut a = member(&cluster, "a", &[("T", "A")]).await;
    let mut b = member(&cluster, "b", &[("T", "B")]).await;
    let pop = |tag: &str, poll_ms| {
        let header = PopMessage { expression: Some(tag.into()), ..pop_header(32, INVISIBLE_MS, poll_ms) };
        RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&header)
    };
    assert_eq!(bodies(&a.ask(pop("A", 0)).await), ["A0"]);
    assert_eq!(a.ask(pop("A", 0)).await.code, ResponseCode::POLLING_TIMEOUT);
    let waiting = a.send(pop("A", HELD_MS)).await;
    assert_eq!(bodies(&b.ask(pop("B", HELD_MS)).await), ["B2"]);
    assert_eq!(bodies(&a.answer(waiting).await), ["A3"]);
    cluster.set_clocks(2 * INVISIBLE_MS).await;
    assert_eq!(bodies(&b.ask(pop("B", HELD_MS)).await), ["B2"]);
    assert_eq!(bodies(&a.ask(pop("A", HELD_MS)).await), ["A0", "A3"]);
    cluster.stop().await;
}

/// If a consumer group's members have different subscriptions, clients and operators get a warning,
/// which ends once the subscriptions agree.
#[tokio::test]
async fn differing_subscriptions_are_reported_until_they_agree() {
    let cluster = cluster_with(&[]).await;
    let mut a = member(&cluster, "a", &[("T", "A")]).await;
    let mut b = member(&cluster, "b", &[("T", "B")]).await;
    let [problem] = &problems(&cluster).await[..] else { panic!("not one problem") };
    assert!(
        problem.contains(r#"group g subscribe differently to topic "T" (client "a" wants "A", client "b" wants "B")"#)
    );
    assert_eq!(gauge(&cluster, "differing").await, 1);
    for (language, code) in
        [(Language::Java, ResponseCode::SYSTEM_ERROR), (Language::Java, 0), (Language::Rust, 0), (Language::Rust, 0)]
    {
        let answer = a.ask(RemotingCommand { language, ..beat("a", &[("T", "A")]) }).await;
        assert_eq!(answer.code, code);
        assert!(answer.remark.unwrap().ends_with(problem));
    }
    let consumers = &cluster.nodes[0].replicas[0].clients.consumers;
    let connection = consumers.members("g", &Default::default())[0].1.id();
    let later = std::time::Instant::now() + std::time::Duration::from_secs(60);
    assert_eq!([(); 2].map(|()| consumers.warning("g", connection, later).unwrap().is_for_log), [true, false]);

    let agreeing = b.ask(beat("b", &[("T", "A")])).await;
    assert_eq!((agreeing.code, agreeing.remark), (0, None));
    assert_eq!((problems(&cluster).await, gauge(&cluster, "differing").await), (Vec::new(), 0));
    assert_eq!(sharers(&mut a).await, ["a", "b"]);
    cluster.stop().await;
}

/// Each broadcasting member uses its own filter, because such members may differ on purpose.
#[tokio::test]
async fn broadcasting_members_have_their_own_filters() {
    let cluster = cluster_with(&["A", "B"]).await;
    let (mut a, mut b) = (cluster.leader_client().await, cluster.leader_client().await);
    for _ in 0..2 {
        for (client, tag) in [(&mut a, "A"), (&mut b, "B")] {
            let answer = client.ask(beat_of("host@DEFAULT", MessageModel::Broadcasting, &[("T", tag)])).await;
            assert_eq!((answer.code, answer.remark), (0, None));
        }
    }
    assert_eq!(bodies(&pull(&mut a, "T").await), ["A0"]);
    assert_eq!(bodies(&pull(&mut b, "T").await), ["B1"]);
    cluster.stop().await;
}

/// Two live clients with the same id are both warned, since they consume everything twice. A client
/// that merely reconnected causes no warning.
#[tokio::test]
async fn one_client_id_twice_is_told_to_both() {
    let cluster = cluster_with(&[]).await;
    let topics = [("T", "*")];
    let mut first = member(&cluster, "c", &topics).await;
    let mut second = member(&cluster, "c", &topics).await;
    let mut third = member(&cluster, "d", &topics).await;
    // No warning about a duplicate client id is expected yet: the second connection could still be
    // a reconnect of the first client.
    let answer = second.ask(beat("c", &topics)).await;
    assert_eq!((answer.code, answer.remark, problems(&cluster).await), (0, None, Vec::new()));

    let named = format!("have the id \"c\" (at {} and {})", first.address(), second.address());
    for twin in [&mut first, &mut second] {
        let remark = twin.ask(beat("c", &topics)).await.remark.unwrap();
        assert!(remark.contains(&named), "{remark}");
    }
    assert_eq!(third.ask(beat("d", &topics)).await.remark, None);
    assert!(matches!(&problems(&cluster).await[..], [problem] if problem.contains(&named)));
    assert_eq!(gauge(&cluster, "duplicate_id").await, 1);

    drop(first);
    await_members(&cluster, 2).await;
    assert_eq!((problems(&cluster).await, gauge(&cluster, "duplicate_id").await), (Vec::new(), 0));
    cluster.stop().await;
}

/// When a consumer group with different subscriptions restarts, the members that return last must
/// not lose messages to the offset commits of those that returned first.
#[tokio::test]
async fn offsets_wait_for_a_cohort_while_all_members_restart() {
    let cluster = cluster_with(&["A", "B", "A", "B"]).await;
    let mut a = member(&cluster, "a", &[("T", "A")]).await;
    let mut b = member(&cluster, "b", &[("T", "B")]).await;
    assert_eq!((commit(&mut a, 2).await, commit(&mut b, 2).await), (0, 0));
    drop((a, b));
    await_members(&cluster, 0).await;

    let mut a = member(&cluster, "a", &[("T", "A")]).await;
    assert_eq!(commit(&mut a, 4).await, 0);
    let mut b = member(&cluster, "b", &[("T", "B")]).await;
    assert_eq!((offset(&mut a).await, offset(&mut b).await), (4, 2));
    cluster.stop().await;
}

/// The connection list includes each member's own subscription when they differ, as
/// `admin client list` needs.
#[tokio::test]
async fn members_that_differ_are_listed_with_their_own_subscriptions() {
    let cluster = cluster_with(&[]).await;
    let ask = || RemotingCommand::request(RequestCode::GET_CONSUMER_CONNECTION_LIST, 0).with_ext("consumerGroup", "g");
    let body = |answer: RemotingCommand| serde_json::from_slice::<serde_json::Value>(&answer.body).unwrap();
    let mut a = member(&cluster, "a", &[("T", "A")]).await;
    assert!(body(a.ask(ask()).await).get("ledgermqMemberSubscriptions").is_none());
    let _b = member(&cluster, "b", &[("T", "B")]).await;
    let listed = body(a.ask(ask()).await);
    for (index, tag) in ["A", "B"].into_iter().enumerate() {
        let address = listed["connectionSet"][index]["clientAddr"].as_str().unwrap();
        assert_eq!(listed["ledgermqMemberSubscriptions"][address]["T"], tag);
    }
    cluster.stop().await;
}

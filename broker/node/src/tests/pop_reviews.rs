//! Waiting receives cost no work while nothing happens, and each event that frees a message wakes
//! them.

use std::time::{Duration, Instant};

use ledgermq_broker::replica::Replica;
use ledgermq_grpc::header;
use ledgermq_grpc::pb::{self, Code, FilterType};
use ledgermq_grpc::time::duration;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pop::PopMessage;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_state::command::{Command, SetMemberFilters};
use serde_json::json;
use tokio::task::JoinHandle;

use super::fixture::*;
use super::grpc_client::{GrpcClient, Headers};
use super::grpc_consumer::*;
use super::grpc_producer::add_topic;
use super::grpc_receipts::stop_leader;
use super::grpc_retries::put_back;
use super::member_filters::{await_members, await_stored, leading, member, produce};
use super::system_topics::create_topic;

/// Time without work after which a replica counts as resting: several ticks of its timer.
const REST: Duration = Duration::from_millis(300);

type Poll = JoinHandle<Vec<pb::Message>>;

fn ordered() -> SubscriptionGroupConfig {
    SubscriptionGroupConfig { consume_message_orderly: true, ..group() }
}

/// Connects a client whose calls may last longer than [`PATIENCE`].
async fn patient(cluster: &Cluster, node: usize) -> GrpcClient {
    cluster.grpc_with(node, Headers::of("client").with(header::TIMEOUT, "120S")).await
}

/// Starts a receive of one message. Its poll outlasts [`PATIENCE`], so only a wake-up ends it.
fn poll(client: &GrpcClient, filter_expression: Option<pb::FilterExpression>) -> Poll {
    let (client, long_polling_timeout) = (client.clone(), Some(duration(HELD_MS)));
    let request = pb::ReceiveMessageRequest { long_polling_timeout, filter_expression, ..at_once(1) };
    tokio::spawn(async move { receive(&client, request).await })
}

/// Starts a receive at the leader, and waits until it is the only parked one.
async fn parked_poll(cluster: &Cluster) -> Poll {
    let poll = poll(&patient(cluster, cluster.leader().await).await, None);
    await_parked(cluster, 1).await;
    await_rest(leading(cluster).await).await;
    poll
}

async fn woken(poll: Poll) -> Vec<pb::Message> {
    await_that("the receive is woken", || poll.is_finished()).await;
    poll.await.unwrap()
}

/// Waits until the replica has neither reviewed a queue nor parked a pop for [`REST`].
async fn await_rest(replica: &Replica) {
    let work = || (replica.clients.alarms.review_count(), replica.clients.pops.park_count());
    for _ in 0..40 {
        let (before, began) = (work(), Instant::now());
        await_that("wrong work has had time to happen", || began.elapsed() >= REST).await;
        if work() == before {
            return;
        }
    }
    panic!("the reviews and parkings never end: {:?}", work());
}

/// Starts an ordered group whose queue is blocked: m0 is invisible, and m1 is visible again.
/// Returns the receipt of m0 too.
async fn blocked(cluster: Cluster) -> (Cluster, Client, String) {
    let (cluster, producer) = fill(cluster, 3, ordered()).await;
    let client = cluster.grpc(cluster.leader().await).await;
    let messages = receive(&client, waiting(2)).await;
    assert_eq!(change(&client, handle(&messages[1]), 0).await.0, Code::Ok);
    (cluster, producer, handle(&messages[0]).to_owned())
}

/// Neither a blocked queue nor an abandoned one may cause work. An acknowledgement must end the
/// block.
#[tokio::test]
async fn blocked_and_abandoned_queues_rest() {
    let (cluster, mut producer, first) = blocked(Cluster::start(1).await).await;
    let mut abandoned = pop_header(32, 0, HELD_MS);
    for n in 0..5 {
        abandoned.consumer_group = format!("left-{n}");
        let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&abandoned);
        assert_eq!(bodies(&producer.ask(pop).await).len(), 3);
    }
    let poll = parked_poll(&cluster).await;
    assert_eq!(leading(&cluster).await.clients.alarms.alarm_count(), 1, "only m0 has a time to wait for");
    assert_eq!(ack(&cluster.grpc(0).await, &first).await, Code::Ok);
    assert_eq!(shown(&woken(poll).await), [("m1", 2)]);
    cluster.stop().await;
}

/// A waiting receive must follow an invisible time that grows, and one that shrinks.
#[tokio::test]
async fn an_alarm_follows_the_invisible_time() {
    let (cluster, _) = with_messages(1, 1, group()).await;
    let client = cluster.grpc(0).await;
    let messages = receive(&client, waiting(1)).await;
    let poll = parked_poll(&cluster).await;
    assert_eq!(change(&client, handle(&messages[0]), 2 * LONG_MS).await.0, Code::Ok);
    cluster.set_clocks(LONG_MS + 60_000).await;
    await_rest(leading(&cluster).await).await;
    assert!(!poll.is_finished());
    cluster.set_clocks(2 * LONG_MS + 60_000).await;
    let messages = woken(poll).await;
    assert_eq!(shown(&messages), [("m0", 2)]);

    let poll = parked_poll(&cluster).await;
    assert_eq!(change(&client, handle(&messages[0]), 200).await.0, Code::Ok);
    let messages = woken(poll).await;
    assert_eq!((shown(&messages), ack(&client, handle(&messages[0])).await), (vec![("m0", 3)], Code::Ok));
    let alarms = &leading(&cluster).await.clients.alarms;
    await_that("no alarm is left", || alarms.alarm_count() == 0).await;
    cluster.stop().await;
}

/// A clock that is set back makes a message invisible again. The message must get a new alarm.
#[tokio::test]
async fn an_alarm_rings_again_after_the_clock_was_set_back() {
    let (cluster, _) = with_messages(1, 1, group()).await;
    receive(&cluster.grpc(0).await, waiting(1)).await;
    let alarms = &leading(&cluster).await.clients.alarms;
    await_that("the alarm is set", || alarms.alarm_count() == 1).await;
    cluster.set_clocks(2 * LONG_MS).await;
    await_that("the alarm has rung", || alarms.alarm_count() == 0).await;
    cluster.set_clocks(0).await;
    await_that("the alarm is set again", || alarms.alarm_count() == 1).await;
    cluster.stop().await;
}

/// A new leader must wake receives for the messages that its predecessor has handed out.
#[tokio::test]
async fn a_new_leader_sets_the_alarms() {
    let (mut cluster, _, _) = blocked(Cluster::start(3).await).await;
    cluster.await_applied().await;
    let follower = &cluster.nodes[cluster.follower().await].replicas[0];
    assert_eq!(follower.clients.alarms.review_count(), 0);
    stop_leader(&mut cluster).await;
    let poll = parked_poll(&cluster).await;
    cluster.set_clocks(LONG_MS + 60_000).await;
    assert_eq!(shown(&woken(poll).await), [("m0", 2)]);
    cluster.stop().await;
}

/// Each message that becomes visible must reach a waiting receive, also beyond one full pop.
#[tokio::test]
async fn many_expired_messages_reach_many_receives() {
    const COUNT: usize = 40;
    let (cluster, _) = with_messages(1, COUNT, group()).await;
    let client = patient(&cluster, 0).await;
    assert_eq!(receive(&client, waiting(32)).await.len() + receive(&client, waiting(32)).await.len(), COUNT);
    let polls: Vec<Poll> = (0..COUNT).map(|_| poll(&client, None)).collect();
    await_parked(&cluster, COUNT).await;
    cluster.set_clocks(LONG_MS + 60_000).await;
    for poll in polls {
        assert_eq!(woken(poll).await.len(), 1);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_reset_ends_a_block() {
    let (cluster, mut producer, _) = blocked(Cluster::start(1).await).await;
    let poll = parked_poll(&cluster).await;
    let reset = json!({"topic": "T", "group": "g", "queue": {"id": 0, "offset": 0}, "dryRun": false}).to_string();
    producer.change(RemotingCommand::request(code::LEDGER_RESET_OFFSETS, 0).with_body(reset.into_bytes())).await;
    assert_eq!(shown(&woken(poll).await), [("m0", 1)]);
    cluster.stop().await;
}

#[tokio::test]
async fn a_group_that_gives_up_its_order_is_not_blocked() {
    let (cluster, mut producer, _) = blocked(Cluster::start(1).await).await;
    let poll = parked_poll(&cluster).await;
    let put = RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, 0);
    producer.change(put.with_body(group().to_json())).await;
    assert_eq!(shown(&woken(poll).await), [("m1", 2)]);
    cluster.stop().await;
}

/// Retention deletes the message that blocks a queue, and no request tells of that.
#[tokio::test]
async fn retention_ends_a_block() {
    let cluster = Cluster::start_with(1, |config| config.retention_bytes = 1 << 20).await;
    let (cluster, mut producer) = fill(cluster, 1, ordered()).await;
    receive(&cluster.grpc(0).await, waiting(1)).await;
    let poll = parked_poll(&cluster).await;
    // These messages fill the first segment, and the last one is in the second.
    for _ in 0..9 {
        producer.produce("T", 0, &"x".repeat(500 << 10), "").await;
    }
    assert_eq!(woken(poll).await[0].body.len(), 500 << 10);
    cluster.stop().await;
}

/// A message that the dead-letter topic has refused must cause no work until its pause ends.
#[tokio::test]
async fn a_refused_dead_letter_is_moved_after_its_pause() {
    let (cluster, mut producer) = with_messages(1, 1, SubscriptionGroupConfig { retry_max_times: 0, ..group() }).await;
    producer.change(create_topic("%DLQ%g").with_ext("perm", "4")).await;
    let client = cluster.grpc(0).await;
    assert_eq!(change(&client, handle(&receive(&client, waiting(1)).await[0]), 0).await.0, Code::Ok);
    let (poll, replica) = (parked_poll(&cluster).await, leading(&cluster).await);
    let key = replica.tables().all_handed_out().remove(0).0;
    await_that("the move has failed", || !replica.clients.stuck.of(&key, replica.log.clock_ms()).is_empty()).await;
    producer.change(create_topic("%DLQ%g")).await;
    cluster.set_clocks(60_000).await;
    await_that("the message is moved", || replica.tables().handed_out_count() == 0).await;
    poll.abort();
    cluster.stop().await;
}

/// The deletion of a topic or of a consumer group must remove its alarms.
#[tokio::test]
async fn deletions_leave_no_alarm() {
    let topic = RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_BROKER, 0).with_ext("topic", "T");
    let group = RemotingCommand::request(RequestCode::DELETE_SUBSCRIPTIONGROUP, 0).with_ext("groupName", "g");
    let (cluster, mut producer) = with_messages(1, 1, ordered()).await;
    let replica = leading(&cluster).await;
    for deletion in [group.with_ext("cleanOffset", "true"), topic] {
        assert_eq!(shown(&receive(&cluster.grpc(0).await, waiting(1)).await), [("m0", 1)]);
        await_that("the alarm is set", || replica.clients.alarms.alarm_count() == 1).await;
        producer.change(deletion).await;
        await_that("no alarm is left", || replica.clients.alarms.alarm_count() == 0).await;
    }
    cluster.stop().await;
}

/// A retry message must come again after its invisible time. Retry messages of a topic without
/// receives must cause no work meanwhile.
#[tokio::test]
async fn a_retry_queue_rests_until_a_message_expires() {
    let (cluster, mut producer) = with_messages(1, 0, group()).await;
    add_topic(&cluster, "T", "NORMAL").await;
    put_back(&mut producer, "U", "other", 0).await;
    put_back(&mut producer, "T", "again", 0).await;
    assert_eq!(shown(&receive(&cluster.grpc(0).await, waiting(1)).await), [("again", 1)]);
    let poll = parked_poll(&cluster).await;
    cluster.set_clocks(LONG_MS + 60_000).await;
    assert_eq!(shown(&woken(poll).await), [("again", 2)]);
    cluster.stop().await;
}

/// Receives with different filters must park, at a leader and at a follower. They must do so even
/// while a message of another member holds them up, and go on once that member has taken it.
#[tokio::test]
async fn receives_with_different_filters_park() {
    let (cluster, _) = with_messages(3, 0, group()).await;
    add_topic(&cluster, "T", "NORMAL").await;
    let (leader, replica) = (cluster.leader().await, leading(&cluster).await);
    let _members = (member(&cluster, leader, "paid").await, member(&cluster, leader, "refunded").await);
    await_stored(&cluster).await;
    for node in [leader, cluster.follower().await] {
        let client = patient(&cluster, node).await;
        let wants = |tag| poll(&client, filter(FilterType::Tag, tag));
        let (paid, refunded) = (wants("paid"), wants("refunded"));
        await_parked(&cluster, 2).await;
        await_rest(replica).await;
        produce(&cluster, &["refunded"]).await;
        assert_eq!(shown(&woken(refunded).await), [("refunded", 1)]);

        produce(&cluster, &["refunded", "paid"]).await;
        await_rest(replica).await;
        assert!(!paid.is_finished());
        assert_eq!(shown(&woken(wants("refunded")).await), [("refunded", 1)]);
        assert_eq!(shown(&woken(paid).await), [("paid", 1)]);
    }
    cluster.stop().await;
}

/// A follower's receive waits with a NOTIFICATION. That request must report a redelivery which
/// follows a redelivery for another member, because the pop would get it.
#[tokio::test]
async fn a_notification_looks_past_the_redeliveries_of_others() {
    let (cluster, mut producer) = with_messages(1, 0, group()).await;
    add_topic(&cluster, "T", "NORMAL").await;
    let _members = (member(&cluster, 0, "paid").await, member(&cluster, 0, "refunded").await);
    await_stored(&cluster).await;
    produce(&cluster, &["refunded", "paid"]).await;
    let client = patient(&cluster, 0).await;
    for tag in ["refunded", "paid"] {
        assert_eq!(shown(&woken(poll(&client, filter(FilterType::Tag, tag))).await), [(tag, 1)]);
    }
    cluster.set_clocks(LONG_MS + 60_000).await;
    let pop = PopMessage { expression: Some("paid".into()), ..pop_header(32, 60_000, 0) };
    let told = producer.ask(RemotingCommand::request(RequestCode::NOTIFICATION, 0).with_header(&pop)).await;
    assert_eq!(told.ext.get("hasMsg"), Some("true"));
    cluster.stop().await;
}

/// A receive that is held up by an absent member's message must go on once the consumer group stops
/// waiting for that member.
#[tokio::test]
async fn a_receive_goes_on_without_an_absent_member() {
    let (cluster, _) = with_messages(1, 0, group()).await;
    add_topic(&cluster, "T", "NORMAL").await;
    let members = (member(&cluster, 0, "paid").await, member(&cluster, 0, "refunded").await);
    await_stored(&cluster).await;
    drop(members);
    await_members(&cluster, 0).await;
    produce(&cluster, &["refunded", "paid"]).await;
    let (replica, paid) = (leading(&cluster).await, poll(&patient(&cluster, 0).await, filter(FilterType::Tag, "paid")));
    await_parked(&cluster, 1).await;
    await_rest(replica).await;
    replica.clients.consumers.forget_vacant("g");
    let stored = SetMemberFilters::clone(&replica.tables().all_member_filters()[0].1);
    replica.log.call(Command::SetMemberFilters(SetMemberFilters { filters: Vec::new(), ..stored })).await;
    assert_eq!(shown(&woken(paid).await), [("paid", 1)]);
    cluster.stop().await;
}

//! What a leader says that a topic would lose with its queues.

use std::sync::atomic::Ordering;

use ledgermq_broker_control::placement::Leading;
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::heartbeat::{HeartbeatData, MessageModel};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::loss::Loss;
use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::readers::TopicReaders;
use ledgermq_protocol::remoting::headers::pull::FLAG_SUBSCRIPTION;
use ledgermq_protocol::remoting::request_code::RequestCode;

use super::fixture::*;
use super::retiring::reported;
use super::trims::request;
use super::*;

pub(super) async fn loss_of(client: &mut Client, topic: &str) -> Loss {
    let fields = [(field::TOPIC, topic), (field::WITH_WAITING, "true")];
    let answer = client.ask(request(code::LEDGER_TOPIC_READERS, &fields)).await;
    TopicReaders::from_json(&answer.body).unwrap().loss.unwrap()
}

/// Repeats the question, because a busy follower may miss one.
async fn await_loss(client: &mut Client, is_expected: impl Fn(&Loss) -> bool) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let loss = loss_of(client, "T").await;
        if is_expected(&loss) {
            return;
        }
        assert!(Instant::now() < deadline, "{loss:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn broadcast(client: &mut Client, client_id: &str) {
    let request = heartbeat_request(client_id, "caches", "T", "*", 1);
    let mut data = HeartbeatData::from_json(&request.body).unwrap();
    data.consumer_data_set[0].message_model = MessageModel::Broadcasting;
    assert_eq!(client.ask(request.with_body(data.to_json())).await.code, 0);
}

async fn pull_at(client: &mut Client, group: &str, offset: i64) {
    client.ask(pull_request(&pull_header(group, "T", 0, offset, FLAG_SUBSCRIPTION))).await;
}

/// No account knows a reader that keeps its own offsets, and any member may serve its pulls.
#[tokio::test]
async fn readers_without_offsets_count_until_their_pulls_reach_the_end() {
    let cluster = Cluster::start(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (mut admin, mut fast, mut slow) =
        (cluster.client(leader).await, cluster.client(leader).await, cluster.client(leader).await);
    for body in ["a", "b", "c"] {
        admin.produce("T", 0, body, "").await;
    }
    cluster.await_applied().await;
    let unpulled =
        |group: &'static str, count: u64| move |loss: &Loss| loss.unpulled == [(group.to_owned(), count)].into();
    broadcast(&mut fast, "fast").await;
    broadcast(&mut slow, "slow").await;
    pull_at(&mut fast, "caches", 3).await;
    await_loss(&mut admin, unpulled("caches", 3)).await;
    pull_at(&mut slow, "caches", 1).await;
    await_loss(&mut admin, unpulled("caches", 2)).await;

    let replica = Arc::clone(&cluster.nodes[leader].replicas[0]);
    replica.takes_new_sends.store(false, Ordering::Relaxed);
    let holds = reported(&mut Leading::default(), &replica).await;
    assert_eq!(holds, ["2 unread messages of topic T for the connected group caches, which stores no offsets"]);

    // The leader still has the older position of the slow member.
    let mut moved = cluster.client(follower).await;
    broadcast(&mut moved, "slow").await;
    pull_at(&mut moved, "caches", 3).await;
    await_loss(&mut admin, Loss::is_harmless).await;

    let mut job = cluster.client(follower).await;
    pull_at(&mut job, "job", 2).await;
    await_loss(&mut admin, unpulled("job", 1)).await;
    drop(job);
    await_loss(&mut admin, Loss::is_harmless).await;
    drop(replica);
    cluster.stop().await;
}

/// A gRPC consumer never gets a retry from a Raft group that its topic has left. The retries of its
/// other topics must not hold the topic back.
#[tokio::test]
async fn the_retries_of_a_topic_count_whether_delayed_or_due() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let sent = client.ask(send_request("T", 0, b"m", "")).await;
    let position = parse_offset_id(sent.ext.get("msgId").unwrap()).unwrap().1.to_string();
    client.beat("c", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    client.change(update_request("g", "T", 0, 1)).await;
    await_loss(&mut client, Loss::is_harmless).await;

    let retries = |count: u64| move |loss: &Loss| loss.retries == [("g".to_owned(), count)].into();
    let fields = [("group", "g"), ("delayLevel", "18"), ("offset", &position), ("unitMode", "false")];
    client.change(request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields)).await;
    await_loss(&mut client, retries(1)).await;
    for origin in ["Other", "T", "Other"] {
        client.change(send_request("%RETRY%g", 0, b"m", &format!("RETRY_TOPIC\u{1}{origin}\u{2}"))).await;
    }
    cluster.await_applied().await;
    await_loss(&mut client, retries(2)).await;
    client.change(update_request("g", "%RETRY%g", 0, 2)).await;
    await_loss(&mut client, retries(1)).await;
    cluster.stop().await;
}

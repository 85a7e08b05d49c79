//! Which producer the leader asks about a half message when several applications share a producer
//! group.

use ledgermq_protocol::extension::code;
use ledgermq_protocol::heartbeat::{HeartbeatData, ProducerData};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;

use super::fixture::*;
use super::transactions::{half_request, place};

/// Interval between transaction checks in ms. The tests advance the clock from one check to the
/// next.
const STEP_MS: i64 = 300_000;

async fn cluster(members: usize) -> Cluster {
    Cluster::start_with(members, |config| {
        config.transaction_timeout_ms = STEP_MS as u64;
        config.transaction_check_interval_ms = STEP_MS as u64;
    })
    .await
}

/// Returns the unique key of a message from process `pid` on 10.0.0.1.
fn key(pid: u16, number: u16) -> String {
    format!("0A000001{pid:04X}18B4AAC200000001{number:04X}")
}

/// Connects a producer of process `pid` and sends its heartbeat.
async fn producer(cluster: &Cluster, pid: u16) -> Client {
    let mut client = cluster.leader_client().await;
    let data = HeartbeatData {
        client_id: format!("10.0.0.1@{pid}#77"),
        producer_data_set: vec![ProducerData { group_name: "PG".into() }],
        ..HeartbeatData::default()
    };
    let beat = RemotingCommand::request(RequestCode::HEART_BEAT, 0).with_body(data.to_json());
    assert_eq!(client.ask(beat).await.code, 0);
    client
}

async fn asked_key(producer: &mut Client) -> String {
    producer.called(RequestCode::CHECK_TRANSACTION_STATE).await.ext.get("msgId").unwrap().to_owned()
}

/// Transaction checks go to a half message's original sender while it is connected. Another
/// application in its producer group could answer "roll back" and lose a commit.
#[tokio::test]
async fn the_sender_is_asked_until_it_is_gone() {
    let cluster = cluster(1).await;
    let replica = &cluster.nodes[0].replicas[0];
    let (mut other, mut sender) = (producer(&cluster, 1).await, producer(&cluster, 2).await);
    let keys: Vec<String> = (0..6).map(|number| key(2, number)).collect();
    for key in &keys {
        place(&sender.ask(half_request(key, "")).await);
    }
    cluster.set_clocks(STEP_MS).await;
    for key in &keys {
        assert_eq!(asked_key(&mut sender).await, *key);
    }

    drop(sender);
    await_that("the sender is gone", || replica.clients.producers.connections("PG").unwrap().connection_set.len() == 1)
        .await;
    cluster.set_clocks(2 * STEP_MS + STEP_MS / 2).await;
    for key in &keys {
        assert_eq!(asked_key(&mut other).await, *key);
    }
    cluster.stop().await;
}

/// A new leader delays a transaction check until the half message's original sender connects, even
/// if another application connects first. It waits only for a limited time.
#[tokio::test]
async fn a_new_leader_waits_for_the_sender() {
    let cluster = cluster(3).await;
    let (mut old_leader, next) = (cluster.leader_client().await, cluster.follower().await);
    let (living, _) = place(&old_leader.ask(half_request(&key(2, 0), "")).await);
    let (dead, _) = place(&old_leader.ask(half_request(&key(3, 0), "")).await);
    let replica = &cluster.nodes[next].replicas[0];
    let transfer = serde_json::json!({"to": replica.identity().raft_id}).to_string();
    let answer =
        old_leader.ask(RemotingCommand::request(code::LEDGER_TRANSFER, 0).with_body(transfer.into_bytes())).await;
    assert_eq!(answer.code, 0, "{answer:?}");
    await_that("the next one leads", || replica.serves()).await;
    let half = |pos: i64| replica.applied.waiting.half_at(pos as u64).unwrap().unwrap().half;
    let step = async |steps: i64| {
        let due_ms = [living, dead].map(|pos| (pos, half(pos).next_check_ms));
        cluster.set_clocks(steps * STEP_MS + steps * STEP_MS / 10).await;
        await_that("the leader has looked", || due_ms.iter().all(|(pos, due_ms)| half(*pos).next_check_ms > *due_ms))
            .await;
        [living, dead].map(|pos| half(pos).checks)
    };

    let mut other = producer(&cluster, 1).await;
    assert_eq!(step(1).await, [0, 0]);
    let mut sender = producer(&cluster, 2).await;
    assert_eq!(step(2).await, [1, 0]);
    assert_eq!(asked_key(&mut sender).await, key(2, 0));
    drop(sender);
    await_that("the sender is gone", || replica.clients.producers.connections("PG").unwrap().connection_set.len() == 1)
        .await;
    assert_eq!(step(5).await, [2, 1]);
    let mut asked = [asked_key(&mut other).await, asked_key(&mut other).await];
    asked.sort();
    assert_eq!(asked, [key(2, 0), key(3, 0)]);
    cluster.stop().await;
}

//! Tests calls of the Rust client whose responses only real brokers can confirm.

use ledgermq_client::types::ClusterInfo;
use ledgermq_client::{Client, Decision, Message, NewTopic, ProducerConfig, ReplicaRole, SendError};
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that};
use ledgermq_tests::program;
use serde_json::{Value, json};

/// The client must correctly parse real brokers' responses for readiness, Raft status and a refused
/// transaction decision.
#[test]
fn the_client_reads_what_real_brokers_answer() {
    let cluster = Cluster::builder().groups(1, "the test looks for each half message at one leader").start().unwrap();
    let leader = cluster.await_leading("broker-a").unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let config = cluster.client_config().with_deadline(PATIENCE).with_attempt_timeout(PATIENCE);
        let client = Client::new(config).unwrap();
        let ping = client.ping(PATIENCE).await.unwrap();
        assert_eq!((ping.serving, ping.failing.len()), (vec!["broker-a".to_owned()], 0));

        let info: ClusterInfo = client.admin().cluster().await.unwrap();
        assert_eq!(info.broker_addr_table["broker-a"].leader_addr(), Some(leader.as_str()));
        let replica = client.admin().replicas(&leader).await.unwrap().remove(0);
        assert_eq!((replica.role, replica.leader_address.as_ref()), (ReplicaRole::Leader, Some(&leader)));
        assert_eq!((replica.broker_name.as_str(), replica.voters), ("broker-a", vec![1, 2, 3]));

        an_operator_decides_first(&client, &leader).await;
    });
}

/// When an operator commits or rolls back a transaction before its producer does, the producer's
/// send must succeed only if both chose commit.
async fn an_operator_decides_first(client: &Client, leader: &str) {
    let admin = client.admin();
    admin.create_topic(&NewTopic::new("payments", 1)).await.unwrap();
    let producer = client.transaction_producer(ProducerConfig::new("payers"), |_| async { Decision::Open }).unwrap();
    for (order, decision, succeeds) in [
        ("commit", Decision::Commit, true),
        ("commit", Decision::Rollback, false),
        ("rollback", Decision::Commit, false),
        ("rollback", Decision::Rollback, false),
    ] {
        let work = async {
            let waiting = admin.half_messages(leader, &json!({"max": 1})).await.unwrap();
            let id = &waiting["messages"][0]["id"];
            admin.decide_half_message(leader, &json!({"id": id, "decision": order})).await.unwrap();
            decision
        };
        let sent = producer.send(&Message::new("payments", "paid"), work).await;
        let is_refused = matches!(sent, Err(SendError::DecisionRefused { .. }));
        assert!(if succeeds { sent.is_ok() } else { is_refused }, "{order}, then {decision:?}: {sent:?}");
    }
}

/// `admin client list` must show which version of the Rust client a service runs.
#[test]
fn the_client_is_listed_with_its_own_release() {
    let cluster = Cluster::start().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = Client::new(cluster.client_config().with_deadline(PATIENCE)).unwrap();
    let producer = client.producer(ProducerConfig::new("listed")).unwrap();
    runtime.block_on(producer.send(&Message::new("orders", "m"))).unwrap();
    let mut listed = Value::Null;
    await_that("the broker receives the heartbeat", PATIENCE, || {
        let words = ["admin", "--json", "client", "list", "--group", "listed"];
        listed = serde_json::from_slice(&program::run(cluster.command()?.args(words))?.stdout)?;
        Ok(listed[0].is_object())
    })
    .unwrap();
    assert_eq!((&listed[0]["language"], &listed[0]["version"]), (&json!("RUST"), &json!(env!("CARGO_PKG_VERSION"))));
}

//! Long polls that a follower forwards to the leader: crowds of them, and cancelled ones.

use std::sync::Arc;

use ledgermq_broker_clients::turns::QueueTurn;
use ledgermq_grpc::pb::ReceiveMessageRequest;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_state::tables::GroupQueue;

use super::fixture::*;
use super::grpc_client::GrpcClient;
use super::grpc_consumer::*;

/// Locks queue 0 of T for the group g at the leader, so that pops wait in their tasks.
async fn lock_queue(cluster: &Cluster) -> QueueTurn {
    let replica = Arc::clone(&cluster.nodes[cluster.leader().await].replicas[0]);
    let topic = replica.tables().topic("T").unwrap().key().clone();
    replica.clients.turns.take(&GroupQueue { group: "g".into(), topic, queue: 0 }).await
}

/// Makes a call that goes to the leader and back, behind the client's earlier calls.
async fn round_trip(client: &GrpcClient) {
    receive(client, ReceiveMessageRequest { group: named("other"), ..at_once(1) }).await;
}

/// A follower sends the polls of all its clients over one connection. The leader must not apply the
/// limit for a single client to that connection.
#[tokio::test]
async fn a_crowd_of_forwarded_polls_is_not_refused() {
    const POLLS: usize = 1_500;
    let (cluster, _producer) = with_messages(3, 1, group()).await;
    let mut crowd = cluster.client(cluster.follower().await).await;
    let turn = lock_queue(&cluster).await;
    let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&pop_header(1, LONG_MS, HELD_MS));
    crowd.send_together(vec![pop; POLLS]).await;
    crowd.offset("other", "T", 0).await;
    drop(turn);
    await_parked(&cluster, POLLS - 1).await;
    cluster.stop().await;
}

/// A message that the leader pops for a cancelled call must come again soon, and not only after its
/// invisible time.
#[tokio::test]
async fn the_messages_of_a_cancelled_forwarded_pop_are_given_back() {
    let (cluster, _producer) = with_messages(3, 1, group()).await;
    let client = cluster.grpc(cluster.follower().await).await;
    let turn = lock_queue(&cluster).await;
    tokio::select! {
        biased;
        messages = receive(&client, waiting(1)) => panic!("{messages:?}"),
        () = round_trip(&client) => {}
    }
    round_trip(&client).await;
    drop(turn);
    assert_eq!(receive(&client, waiting(1)).await[0].body, "m0");
    cluster.stop().await;
}

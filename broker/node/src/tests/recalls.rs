//! Recalls of a delayed message whose send was repeated.

use ledgermq_broker::replica::wall_clock_ms;
use ledgermq_dledger::Fault;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::delays::recall_request;
use super::fixture::*;
use super::grpc_passing::Apart;
use super::system_topics::create_topic;
use crate::BrokerNode;

/// Sends a delayed message with the unique key K to T, and returns its recall handle.
async fn send(client: &mut Client, body: &str, delay_ms: u64) -> String {
    let properties = format!("UNIQ_KEY\u{1}K\u{2}TIMER_DELAY_MS\u{1}{delay_ms}\u{2}");
    let answer = client.ask(send_request("T", 0, body.as_bytes(), &properties)).await;
    answer.ext.get("recallHandle").unwrap_or_else(|| panic!("{answer:?}")).to_owned()
}

async fn waiting(node: &BrokerNode) -> u64 {
    node.replicas[0].log.read_barrier().await.unwrap();
    node.replicas[0].tables().waiting().timers
}

/// A recall must drop the copies of a repeated send. It must keep the messages that an application
/// has sent on purpose under the same unique key.
#[tokio::test]
async fn a_recall_drops_the_copies_and_no_other_message() {
    const DELAY_MS: u64 = 3_000_000;
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let mut others = vec![send(&mut client, "m", DELAY_MS).await];
    cluster.set_clocks(700_000).await;
    send(&mut client, "m", DELAY_MS).await;
    cluster.set_clocks(710_000).await;
    let handle = send(&mut client, "m", DELAY_MS).await;
    // Each message gets a due time of its own, because equal due times make equal handles.
    cluster.set_clocks(712_000).await;
    others.extend([send(&mut client, "other body", DELAY_MS).await, send(&mut client, "m", DELAY_MS + 1).await]);
    for label in ["TAGS", "KEYS"] {
        let properties = format!("UNIQ_KEY\u{1}K\u{2}TIMER_DELAY_MS\u{1}{DELAY_MS}\u{2}{label}\u{1}other\u{2}");
        cluster.set_clocks(708_000 + 2_000 * others.len() as i64).await;
        let answer = client.ask(send_request("T", 0, b"m", &properties)).await;
        others.push(answer.ext.get("recallHandle").unwrap().to_owned());
    }
    cluster.set_clocks(720_000).await;
    send(&mut client, "m", DELAY_MS).await;
    cluster.set_clocks(900_000).await;
    others.push(send(&mut client, "m", DELAY_MS).await);

    assert_eq!(client.ask(recall_request("T", &handle)).await.code, 0);
    assert_eq!(waiting(&cluster.nodes[0]).await, 6);
    for other in others {
        assert_eq!(client.ask(recall_request("T", &other)).await.code, 0);
    }
    cluster.stop().await;
}

/// Different messages with one unique key and one delivery time have the same handle. Its recall
/// must drop them all, or the one that the client means could still come.
#[tokio::test]
async fn a_recall_drops_all_messages_of_its_handle() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let properties = format!("UNIQ_KEY\u{1}K\u{2}TIMER_DELIVER_MS\u{1}{}\u{2}", wall_clock_ms() + 3_000_000);
    let first = client.ask(send_request("T", 0, b"first", &properties)).await;
    let second = client.ask(send_request("T", 0, b"second", &properties)).await;
    let handle = first.ext.get("recallHandle").unwrap();
    assert_eq!(second.ext.get("recallHandle"), Some(handle));
    assert_eq!(client.ask(recall_request("T", handle)).await.code, 0);
    assert_eq!(waiting(&cluster.nodes[0]).await, 0);
    cluster.stop().await;
}

/// A recall must not succeed once an earlier copy has come. A message that came before the send is
/// no copy, because an application may send a received message again.
#[tokio::test]
async fn a_recall_fails_if_a_copy_has_come() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let tables = cluster.nodes[0].replicas[0].tables();
    send(&mut client, "m", 300_000).await;
    cluster.set_clocks(200_000).await;
    let handle = send(&mut client, "m", 300_000).await;
    cluster.set_clocks(310_000).await;
    await_that("the first copy comes", || tables.topic("T").is_some_and(|topic| topic.next_offset(0) == 1)).await;
    assert_eq!(client.ask(recall_request("T", &handle)).await.code, ResponseCode::ILLEGAL_OPERATION);
    assert_eq!(waiting(&cluster.nodes[0]).await, 0);

    let again = send(&mut client, "m", 300_000).await;
    assert_eq!(client.ask(recall_request("T", &again)).await.code, 0);
    cluster.stop().await;
}

/// A recall must reach the Raft groups of other nodes, with access control too. While such a group
/// is out of reach the recall must fail, and its repeat must succeed afterwards.
#[tokio::test]
async fn a_recall_reaches_the_other_raft_groups_or_fails() {
    let apart = Apart::start(true).await;
    let (mut near, mut far) = (apart.admin(0).await, apart.admin(1).await);
    near.change(create_topic("T")).await;
    send(&mut far, "m", 600_000).await;
    let handle = send(&mut near, "m", 600_000).await;
    let answer = near.ask(recall_request("T", &handle)).await;
    assert_eq!((answer.code, waiting(&apart.near).await, waiting(&apart.far).await), (0, 0, 0), "{answer:?}");

    let handle = send(&mut near, "only one", 600_000).await;
    let faults = &apart.near.replicas[0].faults;
    assert!(faults.play(Fault::Mute, PATIENCE));
    let answer = near.ask(recall_request("T", &handle)).await;
    assert_eq!((answer.code, waiting(&apart.near).await), (ResponseCode::SYSTEM_ERROR, 0));
    assert!(answer.remark.unwrap().contains("no response from far"));
    faults.end();
    for code in [0, ResponseCode::ILLEGAL_OPERATION] {
        assert_eq!(near.ask(recall_request("T", &handle)).await.code, code);
    }
    apart.stop().await;
}

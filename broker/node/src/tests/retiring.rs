//! A Raft group that is being retired: what it still stores, and what it still holds.

use std::sync::atomic::Ordering;

use ledgermq_broker::account::loss::OtherReaders;
use ledgermq_broker::members::MemberLinks;
use ledgermq_broker::namesrv::routes::Route;
use ledgermq_broker::replica::retirement::SEND_GRACE;
use ledgermq_broker_control::placement::Leading;
use ledgermq_broker_control::placement::holdings;
use ledgermq_grpc::pb::{Code, Permission};
use ledgermq_placement::GroupView;
use ledgermq_protocol::message::sys_flag::TRANSACTION_COMMIT;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::fixture::*;
use super::grpc_passing::Apart;
use super::grpc_producer::{message, refusal, typed_topic};
use super::grpc_routes::await_route;
use super::system_topics::create_topic;
use super::transactions::{end_request, half_request, place};
use super::*;

/// Waits until the name server lists the replica's queues of `topic` with this permission.
async fn await_permission(replica: &Replica, topic: &str, perm: i32) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let route = replica.routes.of(topic).await;
        let name = &replica.identity().broker_name;
        if matches!(&route, Route::Found(it) if it.queue_datas.iter().any(|it| it.broker_name == *name && it.perm == perm))
        {
            return;
        }
        assert!(Instant::now() < deadline, "{route:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn holds(replica: &Replica) -> Vec<String> {
    holdings::holds(replica, &OtherReaders::default())
}

/// Returns the line for the unread messages of a consumer group in topic T.
fn unread(messages: &str, group: &str) -> String {
    format!("{messages} of topic T for group {group} (if abandoned: `ledgermq admin offset remove -g {group} -t T`)")
}

/// Returns what the leader's next report says that its group holds.
pub(super) async fn reported(leading: &mut Leading, replica: &Arc<Replica>) -> Vec<String> {
    let mut view = GroupView { is_drained: replica.is_drained(), ..GroupView::default() };
    leading.complete(&MemberLinks::new(Arc::clone(replica)), &mut view, false).await;
    view.holds
}

/// Producers of both protocols must turn away from a retiring group, and return after a
/// cancellation. Consumers must still find their retry topics writable.
#[tokio::test]
async fn a_retiring_group_leaves_the_producers_routes() {
    let apart = Apart::start(false).await;
    let replica = Arc::clone(&apart.far.replicas[0]);
    apart.admin(1).await.beat("c", "g", "T", "*", 1).await;
    for (takes_sends, write, permission) in [(false, 0, Permission::Read), (true, 2, Permission::ReadWrite)] {
        replica.takes_new_sends.store(takes_sends, Ordering::Relaxed);
        await_permission(&replica, "T", 4 | write).await;
        await_permission(&replica, "TBW102", 5 | write).await;
        await_permission(&replica, "%RETRY%g", 6).await;
        for mut client in [apart.far_client().await, apart.client(ADMIN, ADMIN_PASSWORD).await] {
            await_route(&mut client, |queues| queues[0].permission() == permission).await;
            if !takes_sends {
                assert_eq!(refusal(&client, vec![message("T", "m", |_| {})]).await, Code::Forbidden);
            }
        }
    }
    drop(replica);
    apart.stop().await;
}

/// No send by an old route may fail at once, and what is under way must finish even afterwards.
#[tokio::test]
async fn a_retiring_group_refuses_only_new_messages_after_its_grace() {
    let cluster = Cluster::start(1).await;
    let (replica, mut client) = (&cluster.nodes[0].replicas[0], cluster.client(0).await);
    let (half, half_offset) = place(&client.ask(half_request("half", "")).await);
    replica.takes_new_sends.store(false, Ordering::Relaxed);
    assert_eq!(client.produce("T", 0, "stale", "A").await, 0);
    assert_eq!(client.ask(send_request("New", 0, b"m", "")).await.code, ResponseCode::TOPIC_NOT_EXIST);
    assert!(!replica.is_drained());

    // A send is acknowledged before it is applied.
    replica.catch_up().await;
    tokio::time::advance(SEND_GRACE).await;
    assert_eq!(reported(&mut Leading::default(), replica).await.len(), 2);
    assert_eq!(client.ask(send_request("T", 0, b"m", "")).await.code, ResponseCode::SERVICE_NOT_AVAILABLE);
    assert_eq!(client.ask(send_request("%RETRY%g", 0, b"m", "")).await.code, 0);
    assert_eq!(client.ask(end_request(half, half_offset, TRANSACTION_COMMIT)).await.code, 0);
    await_that("the group is drained", || replica.is_drained()).await;

    replica.takes_new_sends.store(true, Ordering::Relaxed);
    assert!(!replica.is_drained());
    assert_eq!(client.produce("T", 0, "again", "A").await, 1);
    cluster.stop().await;
}

/// A consumer group may have read a topic only in another Raft group so far. Its messages must keep
/// a drained group alive. Once the group is reported as empty, it must acknowledge nothing more.
#[tokio::test]
async fn a_drained_group_is_empty_only_for_all_readers_and_for_good() {
    let apart = Apart::start(false).await;
    let (replica, mut near, mut far) = (Arc::clone(&apart.far.replicas[0]), apart.admin(0).await, apart.admin(1).await);
    near.change(create_topic("T")).await;
    for (client, group) in [(&mut near, "slow"), (&mut far, "fast")] {
        client.produce("T", 0, "m", "A").await;
        client.beat("c", group, "T", "*", 1).await;
        let is_known = || apart.near.replicas.iter().chain([&replica]).any(|it| it.tables().group(group).is_some());
        await_that("the consumer group exists", is_known).await;
        client.change(update_request(group, "T", 0, 1)).await;
    }
    replica.takes_new_sends.store(false, Ordering::Relaxed);
    assert!(!replica.is_drained());
    tokio::time::advance(SEND_GRACE).await;
    await_that("the group seems empty", || replica.is_drained() && holds(&replica).is_empty()).await;

    let (mut leading, deadline) = (Leading::default(), Instant::now() + PATIENCE);
    let mut await_report = async |wanted: &[&str]| loop {
        let lines = reported(&mut leading, &replica).await;
        if lines == wanted {
            break;
        }
        assert!(!lines.is_empty() && Instant::now() < deadline, "{lines:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    await_report(&[&unread("1 unread message", "slow")]).await;
    far.change(update_request("slow", "T", 0, 1)).await;
    await_report(&[]).await;
    assert_eq!(far.ask(send_request("%RETRY%fast", 0, b"m", "")).await.code, ResponseCode::SERVICE_NOT_AVAILABLE);
    drop(replica);
    apart.stop().await;
}

/// A group must not count as empty while anything would be lost with it.
#[tokio::test]
async fn a_group_names_all_that_it_holds() {
    let cluster = Cluster::start(1).await;
    let (replica, mut client) = (&cluster.nodes[0].replicas[0], cluster.client(0).await);
    let await_lines = async |lines: &[&str]| {
        let deadline = Instant::now() + PATIENCE;
        while holds(replica) != lines {
            assert!(Instant::now() < deadline, "{:?}", holds(replica));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    client.produce("RMQ_SYS_TRACE_TOPIC", 0, "trace", "A").await;
    client.produce("T", 0, "first", "A").await;
    client.produce("T", 0, "second", "A").await;
    await_lines(&["2 messages of topic T, which no group reads"]).await;
    client.beat("c", "p", "T", "*", 1).await;
    client.group_exists(&cluster, "p").await;
    client.change(update_request("p", "T", 0, 1)).await;
    await_lines(&[&unread("1 unread message", "p")]).await;
    client.change(update_request("p", "T", 0, 2)).await;
    await_lines(&[]).await;

    let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&pop_header(8, 600_000, 0));
    assert_eq!(bodies(&client.ask(pop).await).len(), 2);
    client.change(half_request("half", "")).await;
    client.change(send_request("T", 0, b"later", "DELAY\u{1}16\u{2}")).await;
    client.change(send_request("%RETRY%r", 0, b"again", "")).await;
    let mut last_try = send_header("%RETRY%r", 0, "");
    last_try.reconsume_times = Some(17);
    client.change(request_with(RequestCode::SEND_MESSAGE_V2, &last_try, b"dead")).await;
    client.change(typed_topic("F", "FIFO")).await;
    client.change(create_topic("D").with_ext("attributes", "+dedup=true")).await;
    await_lines(&[
        "1 delayed message",
        "1 undecided transaction",
        "1 dead letter of group r",
        "1 retried message of group r",
        "the deduplicating topic D",
        "queues of the ordered topic F",
        &unread("2 unread messages", "g"),
    ])
    .await;

    for n in 0..20 {
        client.produce(&format!("U{n}"), 0, "m", "A").await;
    }
    assert_eq!(holds(replica)[20..], ["more that is not listed"]);
    cluster.stop().await;
}

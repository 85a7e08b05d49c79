//! Which parked pulls and pops are woken, and what that costs the apply thread.

use ledgermq_broker::handler::woken::run_woken;
use ledgermq_broker_clients::long_poll::QueueKey;
use ledgermq_broker_clients::wake::Waker;
use ledgermq_dledger::StateMachine;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, FLAG_SUSPEND};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::apply::harness::{Log, copy, from_template, new_machine, open_in, send};

use super::fixture::*;
use super::*;

/// Parks a pull at the end of queue 0 of topic T, and returns the request's id.
async fn park_pull(client: &mut Client, replica: &Replica) -> i32 {
    client.produce("T", 0, "first", "").await;
    replica.log.read_barrier().await.unwrap();
    let opaque = client.send(pull_request(&pull_header("g", "T", 0, 1, FLAG_SUBSCRIPTION | FLAG_SUSPEND))).await;
    await_that("the pull waits", || replica.clients.pulls.len() == 1).await;
    opaque
}

/// The apply thread must not wait for the lock on the table of parked pulls, which thousands of
/// clients may keep busy.
#[tokio::test]
async fn apply_goes_on_while_the_parked_pulls_are_locked() {
    let cluster = Cluster::start(1).await;
    let (mut client, replica) = (cluster.leader_client().await, &cluster.nodes[0].replicas[0]);
    park_pull(&mut client, replica).await;
    let queue = QueueKey { incarnation: replica.tables().topic("T").unwrap().incarnation(), queue_id: 0 };
    let applied_under_lock = replica.clients.pulls.count(queue, |_| {
        let (waker, _) = Waker::new(Arc::clone(&replica.clients.pulls), Arc::clone(&replica.clients.pops));
        let (done, applied) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let mut machine = new_machine();
            machine.observe(Box::new(waker));
            let mut log = Log::born(&mut machine);
            log.propose(vec![send("T", 0, &["m"], "", from_template(1))]);
            log.apply_all(&mut machine);
            done.send(()).unwrap();
        });
        applied.recv_timeout(PATIENCE).is_ok()
    });
    assert_eq!(applied_under_lock, 1);
    cluster.stop().await;
}

/// Installing a snapshot must wake parked pulls, although no batch of applied entries lists the
/// queues that have grown.
#[tokio::test]
async fn a_snapshot_wakes_parked_pulls() {
    let cluster = Cluster::start(1).await;
    let (mut client, replica) = (cluster.leader_client().await, &cluster.nodes[0].replicas[0]);
    let dir = tempfile::tempdir().unwrap();
    // Install the snapshot in a separate state machine that stands in for a follower's. The running
    // node's own queue is unchanged, so the woken pull finds nothing.
    let mut machine = open_in(&dir.path().join("gen-0"));
    Log::born(&mut machine);
    copy(&mut machine, &dir.path().join("gen-1"));
    let (waker, woken) = Waker::new(Arc::clone(&replica.clients.pulls), Arc::clone(&replica.clients.pops));
    machine.observe(Box::new(waker));
    let waking = tokio::spawn(run_woken(Arc::clone(replica), woken.mailbox));
    let opaque = park_pull(&mut client, replica).await;
    machine.restore(&dir.path().join("gen-1")).unwrap();
    await_that("the pull is woken", || replica.clients.pulls.is_empty()).await;
    assert_eq!(client.answer(opaque).await.code, ResponseCode::PULL_NOT_FOUND);
    waking.abort();
    cluster.stop().await;
}

/// If the member that has waited longest reads no responses, a new message must go to another
/// waiting member.
#[tokio::test]
async fn a_member_that_reads_nothing_keeps_no_message_from_its_group() {
    let cluster = Cluster::start(1).await;
    let replica = &cluster.nodes[0].replicas[0];
    let (mut slow, mut quick) = (cluster.leader_client().await, cluster.leader_client().await);
    quick.produce("Big", 0, &"x".repeat(1_000_000), "").await;
    quick.produce("T", 0, "first", "").await;
    let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&pop_header(32, 600_000, HELD_MS));
    slow.beat("slow", "g", "T", "*", 1).await;
    slow.group_exists(&cluster, "g").await;
    assert_eq!(bodies(&quick.ask(pop.clone()).await), ["first"]);
    slow.send(pop.clone()).await;
    await_that("the older pop waits", || replica.clients.pops.len() == 1).await;
    for _ in 0..60 {
        slow.send(pull_request(&pull_header("others", "Big", 0, 0, FLAG_SUBSCRIPTION))).await;
    }
    let (_, connection) = replica.clients.consumers.members("g", &Default::default()).remove(0);
    await_that("its answers pile up", || !connection.has_room()).await;
    let opaque = quick.send(pop).await;
    await_that("both pops wait", || replica.clients.pops.len() == 2).await;
    cluster.leader_client().await.produce("T", 0, "second", "").await;
    await_that("the younger pop is woken", || replica.clients.pops.is_empty()).await;
    assert_eq!(bodies(&quick.answer(opaque).await), ["second"]);
    assert!(!connection.is_closed(), "the message has waited for the end of the slow member");
    drop(slow);
    cluster.stop().await;
}

//! Measures the processor time that stored state and waiting receives cost idle nodes.
//!
//! One cluster of three nodes and three Raft groups is measured three times:
//!
//! 1. Empty.
//! 2. With abandoned consumer groups, and a waiting receive for each blocked FIFO queue. No request
//!    arrives meanwhile. This time has a bound.
//! 3. The same, while each receive ends and is repeated every 20 s, like those of a push consumer.
//!    This time includes the calls, and is only reported.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ledgermq_grpc::pb::{self, receive_message_response::Content};
use ledgermq_grpc::{MessagingServiceClient, header};
use ledgermq_protocol::message::receipt::Receipt;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_tests::cluster::{Cluster, Node, PATIENCE, await_that, report};
use ledgermq_tests::program;
use ledgermq_tests::wire::{Connection, code, frame, send_fields};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tonic::Request;
use tonic::transport::{Channel, Endpoint};

/// The loaded cluster may use this many times the processor time of the empty one.
const RATIO_MAX: f64 = 1.5;

/// Number of blocked queues in each of the three Raft groups.
const FIFO_QUEUES: u32 = 334;
const FIFO_TOPIC: &str = "blocked";
const FIFO_GROUP: &str = "ordered";

/// Each of these consumer groups leaves one message in each queue of each Raft group.
const ABANDONED_GROUPS: u32 = 10_000;
const ABANDONED_QUEUES: u32 = 3;
const ABANDONED_TOPIC: &str = "abandoned";

/// Number of pops in flight on one connection while the consumer groups are created.
const WAVE: u32 = 250;

const RECEIVES_PER_CONNECTION: u32 = 50;

/// Length of a measurement. It holds whole rounds of a node's slowest timers, and of the polls.
const WINDOW: Duration = Duration::from_secs(20);

/// Pause before a measurement, in which the nodes finish the work of the step before.
const SETTLING: Duration = Duration::from_secs(10);

/// The longest poll that a node allows, and the poll that it tells push consumers to use.
const POLL_MAX: Duration = Duration::from_secs(60);
const PUSH_POLL: Duration = Duration::from_secs(20);

/// The leader of one Raft group.
struct Leader {
    broker: String,
    node: Node,
}

impl Leader {
    fn connect(&self) -> Result<Connection> {
        Connection::open(&self.node.groups[&self.broker])
    }

    /// Blocks each FIFO queue: its first message is deferred for an hour, and its second one is
    /// visible again. Returns the receipt of one deferred message.
    fn block_queues(&self) -> Result<Receipt> {
        let (mut connection, mut last) = (self.connect()?, None);
        for queue in 0..FIFO_QUEUES as i32 {
            let send = send_fields("producers", FIFO_TOPIC, queue, "__SHARDINGKEY\u{1}key\u{2}");
            (0..2).try_for_each(|_| connection.call(code::SEND_V2, &send, b"m")?.success("a send").map(drop))?;
        }
        for queue in 0..FIFO_QUEUES as i32 {
            let pop = [pop_fields(FIFO_GROUP, FIFO_TOPIC, queue), vec![("order", "true".to_owned())]].concat();
            let popped = connection.call(RequestCode::POP_MESSAGE, &pop, b"")?.success("a pop")?;
            let mut receipt = Receipt {
                first_offset: 0,
                popped_ms: popped.number("popTime")?,
                invisible_ms: 3_600_000,
                revive_queue_id: popped.number("reviveQid")? as i32,
                broker_name: self.broker.clone(),
                queue_id: queue,
                offset: 0,
            };
            let deferred =
                connection.call(RequestCode::CHANGE_MESSAGE_INVISIBLETIME, &receipt_fields(&receipt), b"")?;
            receipt.popped_ms = deferred.success("a deferral")?.number("popTime")?;
            last = Some(receipt);
        }
        last.context("the topic has no queue")
    }

    /// Lets each abandoned consumer group pop its messages, which are visible again at once.
    fn abandon_messages(&self) -> Result<()> {
        let mut connection = self.connect()?;
        for queue in 0..ABANDONED_QUEUES as i32 {
            let send = send_fields("producers", ABANDONED_TOPIC, queue, "");
            connection.call(code::SEND_V2, &send, b"m")?.success("a send")?;
        }
        for first in (0..ABANDONED_GROUPS).step_by(WAVE as usize) {
            for n in first..first + WAVE {
                let pop = pop_fields(&format!("left-{n}"), ABANDONED_TOPIC, -1);
                connection.write(&frame(RequestCode::POP_MESSAGE, n as i32, &pop, b""))?;
            }
            for _ in 0..WAVE {
                connection.read()?.context("the node has closed the connection")?.success("a pop")?;
            }
        }
        Ok(())
    }

    fn receive_request(&self, queue: u32, poll: Duration) -> pb::ReceiveMessageRequest {
        pb::ReceiveMessageRequest {
            group: Some(pb::Resource::named(FIFO_GROUP)),
            message_queue: Some(pb::MessageQueue {
                topic: Some(pb::Resource::named(FIFO_TOPIC)),
                id: queue as i32,
                broker: Some(pb::Broker { name: self.broker.clone(), ..Default::default() }),
                ..Default::default()
            }),
            batch_size: 32,
            auto_renew: true,
            long_polling_timeout: poll.try_into().ok(),
            attempt_id: Some(format!("{:032x}", rand::random::<u128>())),
            ..Default::default()
        }
    }
}

fn pop_fields(group: &str, topic: &str, queue: i32) -> Vec<(&'static str, String)> {
    let numbers = [("queueId", queue), ("maxMsgNums", 32), ("invisibleTime", 0), ("pollTime", 30_000), ("initMode", 0)];
    let names = [("consumerGroup", group.to_owned()), ("topic", topic.to_owned())];
    numbers.map(|(name, number)| (name, number.to_string())).into_iter().chain(names).collect()
}

fn receipt_fields(receipt: &Receipt) -> Vec<(&'static str, String)> {
    vec![
        ("consumerGroup", FIFO_GROUP.to_owned()),
        ("topic", FIFO_TOPIC.to_owned()),
        ("queueId", receipt.queue_id.to_string()),
        ("offset", receipt.offset.to_string()),
        ("extraInfo", receipt.to_string()),
        ("invisibleTime", receipt.invisible_ms.to_string()),
    ]
}

/// Repeats a receive until it gets a message.
async fn receive(mut client: MessagingServiceClient<Channel>, asked: pb::ReceiveMessageRequest) -> Result<()> {
    loop {
        let mut request = Request::new(asked.clone());
        request.metadata_mut().insert(header::CLIENT_ID, "push-consumer".parse()?);
        let mut frames = client.receive_message(request).await?.into_inner();
        while let Some(frame) = frames.message().await? {
            match frame.content {
                Some(Content::Message(_)) => return Ok(()),
                Some(Content::Status(status)) if !status.is_ok() && status.code() != pb::Code::MessageNotFound => {
                    bail!("a receive has failed: {status:?}")
                }
                _ => {}
            }
        }
    }
}

/// Starts one receive for each FIFO queue at the queue's leader, spread evenly over `spread`.
async fn start_receives(leaders: &[Leader], poll: Duration, spread: Duration) -> Result<JoinSet<Result<()>>> {
    let mut receives = JoinSet::new();
    for leader in leaders {
        let endpoint = Endpoint::from_shared(format!("http://{}", leader.node.grpc.as_ref().context("no gRPC")?))?;
        for first in (0..FIFO_QUEUES).step_by(RECEIVES_PER_CONNECTION as usize) {
            let client = MessagingServiceClient::new(endpoint.connect().await?);
            for queue in first..FIFO_QUEUES.min(first + RECEIVES_PER_CONNECTION) {
                let (client, request) = (client.clone(), leader.receive_request(queue, poll));
                receives.spawn(async move {
                    tokio::time::sleep(spread * queue / FIFO_QUEUES).await;
                    receive(client, request).await
                });
            }
        }
    }
    Ok(receives)
}

/// Returns the processor time of a process in hundredths of a second, from `/proc/PID/stat`.
fn processor_ticks(pid: u32) -> Result<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, after_name) = stat.rsplit_once(") ").context("the process has no name")?;
    let user_and_system = after_name.split(' ').skip(11).take(2);
    user_and_system.map(|ticks| Ok(ticks.parse::<u64>()?)).sum()
}

/// Returns the processor time of all nodes together, in percent of one processor.
fn measure(nodes: &[Node]) -> Result<f64> {
    let ticks = || nodes.iter().map(|node| processor_ticks(node.pid)).sum::<Result<u64>>();
    std::thread::sleep(SETTLING);
    let (before, began) = (ticks()?, Instant::now());
    std::thread::sleep(WINDOW);
    Ok((ticks()? - before) as f64 / began.elapsed().as_secs_f64())
}

/// Blocks the FIFO queues and abandons the messages, in all Raft groups at once. Returns the
/// receipt of a message that blocks a queue of the first Raft group.
fn load(cluster: &Cluster, leaders: &[Leader]) -> Result<Receipt> {
    let admin = |words: &[&str]| program::run(&mut cluster.admin(words)?);
    admin(&["topic", "create", FIFO_TOPIC, "--type", "fifo", "--queues", &FIFO_QUEUES.to_string()])?;
    admin(&["topic", "create", ABANDONED_TOPIC, "--queues", &ABANDONED_QUEUES.to_string()])?;
    admin(&["subscription", "set", FIFO_GROUP, "--ordered", "true"])?;
    let mut receipts = std::thread::scope(|scope| {
        let fill = |leader| scope.spawn(move || Leader::abandon_messages(leader).and_then(|()| leader.block_queues()));
        let threads: Vec<_> = leaders.iter().map(fill).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Result<Vec<_>>>()
    })?;
    let replicas = (leaders.len() * cluster.nodes()?.len()) as u64;
    let expected = replicas * u64::from(2 * FIFO_QUEUES + ABANDONED_GROUPS * ABANDONED_QUEUES);
    await_that("all replicas have the popped messages", PATIENCE, || {
        Ok(cluster.total("ledgermq_popped_messages")? == expected)
    })?;
    Ok(receipts.remove(0))
}

/// Idle nodes must not spend their time on blocked queues and abandoned messages.
#[test]
#[ignore = "release: measures processor time for minutes"]
fn stored_state_costs_idle_nodes_little_time() -> Result<()> {
    let cluster = Cluster::legacy(&["--groups", "3"]).alone().start()?;
    cluster.await_led(&[(1, 1), (2, 1), (3, 1)])?;
    let (nodes, led) = (cluster.nodes()?, cluster.led()?);
    let leaders: Vec<_> =
        nodes.iter().map(|node| Leader { broker: led[&node.id][0].clone(), node: node.clone() }).collect();
    let empty = measure(&nodes)?;
    report(&format!("drill: three empty idle nodes use {empty:.1} % of a processor"));

    let receipt = load(&cluster, &leaders)?;
    await_that("each node leads its Raft group", PATIENCE, || Ok(cluster.led()? == led))?;
    let (runtime, queues) = (Runtime::new()?, u64::from(FIFO_QUEUES) * leaders.len() as u64);
    let await_parked =
        |count| await_that("the receives are parked", PATIENCE, || Ok(cluster.total("ledgermq_parked_pops")? == count));
    let mut receives = runtime.block_on(start_receives(&leaders, POLL_MAX, Duration::ZERO))?;
    await_parked(queues)?;
    let loaded = measure(&nodes)?;
    report(&format!(
        "drill: with {queues} blocked FIFO queues, a waiting receive for each, and {ABANDONED_GROUPS} groups that have \
         left messages: {loaded:.1} %, {:.2} times as much",
        loaded / empty
    ));
    ensure!(receives.try_join_next().is_none(), "a receive of a blocked queue has ended");
    runtime.block_on(receives.shutdown());

    let mut receives = runtime.block_on(start_receives(&leaders, PUSH_POLL, PUSH_POLL))?;
    std::thread::sleep(PUSH_POLL - SETTLING);
    let polled = measure(&nodes)?;
    report(&format!(
        "drill: while each receive is repeated every {PUSH_POLL:?}: {polled:.1} %, {:.2} times as much",
        polled / empty
    ));
    ensure!(receives.try_join_next().is_none(), "a receive of a blocked queue has ended");

    // The receives must be alive: one of them gets the message of a queue that is unblocked.
    leaders[0].connect()?.call(RequestCode::ACK_MESSAGE, &receipt_fields(&receipt), b"")?.success("an ack")?;
    runtime
        .block_on(async { tokio::time::timeout(PATIENCE, receives.join_next()).await })?
        .context("no receive")???;
    ensure!(loaded <= RATIO_MAX * empty, "{loaded:.1} % is more than {RATIO_MAX} times {empty:.1} %");
    Ok(())
}

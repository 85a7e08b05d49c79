//! Measures the memory that idle gRPC consumers cost a node.
//!
//! Each consumer does what an official simple consumer does. It has a connection of its own, a
//! telemetry stream, a long poll and a heartbeat.

use std::time::Duration;

use anyhow::{Result, ensure};
use ledgermq_grpc::pb::{self, receive_message_response::Content, settings::PubSub, telemetry_command::Command};
use ledgermq_grpc::{MessagingServiceClient, header};
use ledgermq_tests::cluster::{Cluster, GROUP, Node, PATIENCE, await_that, report};
use ledgermq_tests::full_load::create_consumer_group;
use ledgermq_tests::memory::own_mib;
use ledgermq_tests::program;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tonic::Request;
use tonic::transport::{Channel, Endpoint};

const CONSUMERS: u64 = 10_000;

/// The memory that all consumers together may add to a node.
const COST_MIB_MAX: u64 = 200;

/// Number of consumer groups, over which the consumers are spread.
const CONSUMER_GROUPS: u64 = 10;

/// Number of consumers that connect at the same time. More would overflow the listen queue.
const WAVE: u64 = 200;

const TOPIC: &str = "idle";
const LONG_POLL: Duration = Duration::from_secs(20);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Longest time from the end of a consumer's poll until its next poll is parked.
const BETWEEN_POLLS_MAX: Duration = Duration::from_millis(200);

/// The events that the consumers report to the test.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// A node has responded to the settings that a consumer sent on its telemetry stream.
    Started,
    /// A consumer's first long poll has ended without a message.
    PolledOnce,
    Received,
}

/// One consumer, which makes its gRPC calls and reports its events to the test.
struct Consumer {
    number: u64,
    client: MessagingServiceClient<Channel>,
    events: mpsc::UnboundedSender<Event>,
}

fn group_name(number: u64) -> String {
    format!("idle-{}", number % CONSUMER_GROUPS)
}

impl Consumer {
    /// Runs a consumer, which ends only on an error.
    async fn run(address: String, number: u64, events: mpsc::UnboundedSender<Event>) -> Result<()> {
        let channel = Endpoint::from_shared(format!("http://{address}"))?.connect().await?;
        let consumer = Consumer { number, client: MessagingServiceClient::new(channel), events };
        let commands = tokio_stream::once(consumer.settings()).chain(tokio_stream::pending());
        let mut telemetry = consumer.client.clone().telemetry(consumer.request(commands)).await?.into_inner();
        let answer = telemetry.message().await?.and_then(|answer| answer.status);
        ensure!(answer.as_ref().is_some_and(pb::Status::is_ok), "the answer to the settings is {answer:?}");
        consumer.events.send(Event::Started)?;
        let listen = async {
            while telemetry.message().await?.is_some() {}
            anyhow::bail!("the node has ended a telemetry stream")
        };
        tokio::select! {
            ended = listen => ended,
            ended = Box::pin(consumer.poll()) => ended,
            ended = Box::pin(consumer.beat()) => ended,
        }
    }

    fn group(&self) -> Option<pb::Resource> {
        Some(pb::Resource::named(group_name(self.number)))
    }

    /// Adds the headers of the Java client.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let headers = [
            (header::CLIENT_ID, format!("consumer-host-{0}@4711@0@1a2b3c{0}", self.number)),
            (header::LANGUAGE, "JAVA".to_owned()),
            (header::CLIENT_VERSION, "5.2.2".to_owned()),
            (header::DATE_TIME, "20260101T000000Z".to_owned()),
            ("x-mq-request-id", format!("{:036x}", rand::random::<u128>())),
        ];
        for (name, value) in headers {
            request.metadata_mut().insert(name, value.parse().unwrap());
        }
        request
    }

    fn settings(&self) -> pb::TelemetryCommand {
        let topic = pb::SubscriptionEntry { topic: Some(pb::Resource::named(TOPIC)), expression: None };
        let subscription = pb::Subscription { group: self.group(), subscriptions: vec![topic], ..Default::default() };
        let settings = pb::Settings {
            client_type: Some(pb::ClientType::SimpleConsumer.into()),
            pub_sub: Some(PubSub::Subscription(subscription)),
            ..Default::default()
        };
        pb::TelemetryCommand { status: None, command: Some(Command::Settings(settings)) }
    }

    async fn poll(&self) -> Result<()> {
        let queue = pb::MessageQueue {
            topic: Some(pb::Resource::named(TOPIC)),
            broker: Some(pb::Broker { name: GROUP.to_owned(), ..Default::default() }),
            ..Default::default()
        };
        let poll = pb::ReceiveMessageRequest {
            group: self.group(),
            message_queue: Some(queue),
            batch_size: 32,
            invisible_duration: Duration::from_secs(3_600).try_into().ok(),
            long_polling_timeout: LONG_POLL.try_into().ok(),
            ..Default::default()
        };
        let mut first_end = Some(Event::PolledOnce);
        loop {
            let mut request = self.request(poll.clone());
            request.set_timeout(LONG_POLL + PATIENCE);
            let mut frames = self.client.clone().receive_message(request).await?.into_inner();
            while let Some(frame) = frames.message().await? {
                match frame.content {
                    Some(Content::Message(_)) => self.events.send(Event::Received)?,
                    Some(Content::Status(status)) => {
                        ensure!(matches!(status.code(), pb::Code::Ok | pb::Code::MessageNotFound), "{status:?}");
                    }
                    _ => {}
                }
            }
            first_end.take().map(|event| self.events.send(event)).transpose()?;
        }
    }

    async fn beat(&self) -> Result<()> {
        let beat = pb::HeartbeatRequest { group: self.group(), client_type: pb::ClientType::SimpleConsumer.into() };
        loop {
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            let status = self.client.clone().heartbeat(self.request(beat.clone())).await?.into_inner().status;
            ensure!(status.as_ref().is_some_and(pb::Status::is_ok), "the answer to a heartbeat is {status:?}");
        }
    }
}

/// All consumers of a test.
struct Crowd {
    tasks: JoinSet<Result<()>>,
    events: mpsc::UnboundedReceiver<Event>,
    /// Number of events of each kind, indexed by the kind.
    counts: [u64; 3],
    runtime: tokio::runtime::Runtime,
}

impl Crowd {
    fn connect(address: &str) -> Result<Crowd> {
        let (reports, events) = mpsc::unbounded_channel();
        let mut crowd =
            Crowd { tasks: JoinSet::new(), events, counts: [0; 3], runtime: tokio::runtime::Runtime::new()? };
        for number in 1..=CONSUMERS {
            crowd.tasks.spawn_on(Consumer::run(address.to_owned(), number, reports.clone()), crowd.runtime.handle());
            if number % WAVE == 0 {
                crowd.await_count(Event::Started, number)?;
            }
        }
        Ok(crowd)
    }

    /// Waits for `count` events of one kind in total. Fails if a consumer ends.
    fn await_count(&mut self, event: Event, count: u64) -> Result<()> {
        self.runtime.block_on(async {
            while self.counts[event as usize] < count {
                tokio::select! {
                    Some(next) = self.events.recv() => self.counts[next as usize] += 1,
                    Some(ended) = self.tasks.join_next() => ended??,
                    () = tokio::time::sleep(PATIENCE) => anyhow::bail!("{event:?} stalls at {:?}", self.counts),
                }
            }
            Ok(())
        })
    }
}

/// Connects the consumers to the node that `choose` returns, and checks the memory of every node.
fn measure(place: &str, choose: fn(&Cluster) -> Result<Node>) {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    // Raise the connection limit: with the default, no connection would be left for the test's own
    // requests.
    let cluster = Cluster::legacy(&["--set", "limits={connections_max=11000}"]).alone().start().unwrap();
    program::run(&mut cluster.admin(&["topic", "create", TOPIC]).unwrap()).unwrap();
    (0..CONSUMER_GROUPS).try_for_each(|group| create_consumer_group(&cluster, &group_name(group))).unwrap();
    let nodes = cluster.nodes().unwrap();
    let memory_mib = || nodes.iter().map(|node| own_mib(node.pid).unwrap());
    let before_mib: Vec<u64> = memory_mib().collect();

    let mut crowd = Crowd::connect(&choose(&cluster).unwrap().grpc.unwrap()).unwrap();
    // Measure during the second round of polls, to include any memory that the first round did not
    // free.
    crowd.await_count(Event::PolledOnce, CONSUMERS).unwrap();
    // Not all long polls are parked at once: some consumers are always between two polls.
    let are_parked = || {
        let parked_share = LONG_POLL.div_duration_f64(LONG_POLL + cluster.stretch(BETWEEN_POLLS_MAX));
        Ok(cluster.total("ledgermq_parked_pops")? as f64 >= CONSUMERS as f64 * parked_share)
    };
    await_that("the polls are parked", PATIENCE, are_parked).unwrap();
    let costs_mib: Vec<u64> = memory_mib().zip(&before_mib).map(|(now, before)| now.saturating_sub(*before)).collect();
    report(&format!(
        "drill: {CONSUMERS} idle gRPC consumers at {place} add {costs_mib:?} MiB to nodes of {before_mib:?} MiB"
    ));

    // The consumers must be alive: one member of each consumer group gets a new message.
    let mut produce = std::process::Command::new(program::ledgermq().unwrap());
    program::run(produce.args(["produce", "--namesrv", cluster.namesrv(), "--topic", TOPIC, "hello"])).unwrap();
    crowd.await_count(Event::Received, CONSUMER_GROUPS).unwrap();
    assert!(costs_mib.iter().all(|mib| *mib < COST_MIB_MAX), "MiB per node: {costs_mib:?}");
}

/// Idle consumers must be cheap for the leader that they call.
#[test]
#[ignore = "release: 10,000 connections"]
fn idle_consumers_cost_a_leader_little_memory() {
    measure("the leader", Cluster::leader);
}

/// Idle consumers must also be cheap for a follower, which forwards their polls to the leader.
#[test]
#[ignore = "release: 10,000 connections"]
fn idle_consumers_cost_a_follower_little_memory() {
    measure("a follower", Cluster::follower);
}

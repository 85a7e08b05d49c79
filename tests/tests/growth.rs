//! Runs nodes with little memory against crowds of misbehaving clients. No node may die, and a
//! well-behaved producer and operators must still be served.
//!
//! Each crowd of clients runs for 15 s by default; `scripts/drills.sh --times 40 growth` makes that
//! ten minutes.

use std::io::{ErrorKind, Read};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{Cluster, PATIENCE, POLL, USUAL_SEGMENTS, await_that, report};
use ledgermq_tests::fault::{Disks, FileSystem};
use ledgermq_tests::load::{self, QUEUES};
use ledgermq_tests::memory::{self, MemoryLimits};
use ledgermq_tests::wire::{self, Connection, code};
use ledgermq_tests::{alone, drill, program, replicas};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};

const MEMORY_BYTES: u64 = 512 << 20;
const DISK_BYTES: u64 = 3 << 30;

/// The send timeout of the official clients.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The topic that the misbehaving clients use.
const TOPIC: &str = "crowded";

/// Context for the code that simulates a crowd of misbehaving clients.
struct CrowdContext<'a> {
    cluster: &'a Cluster,
    leader: &'a str,
    length: Duration,
}

impl CrowdContext<'_> {
    /// Repeats `wave`, one burst of misbehaving clients, for the length of the test.
    fn repeat(&self, mut wave: impl FnMut() -> Result<()>) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < self.length {
            wave()?;
        }
        Ok(())
    }

    /// Runs `ledgermq admin`, expects success, and returns its output.
    fn admin(&self, words: &[&str]) -> Result<String> {
        let mut command = Command::new(program::ledgermq()?);
        command.arg("admin").args(words).args(["--namesrv", self.cluster.namesrv()]);
        Ok(program::words(&program::run(&mut command)?))
    }

    fn operators_get_in(&self) -> Result<()> {
        let stats = self.admin(&["stats"])?;
        ensure!(!stats.contains("unreachable"), "{stats}");
        Ok(())
    }
}

/// Runs `crowd`, many misbehaving clients, against a new cluster, and checks that a well-behaved
/// producer is served meanwhile.
fn live_through(name: &str, crowd: impl FnOnce(&CrowdContext<'_>) -> Result<()> + Send) -> Result<()> {
    let _turn = alone::share()?;
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let disks = Disks::sized(FileSystem::Ext4, DISK_BYTES)?;
    let limits = MemoryLimits::new(disks.dir(), MEMORY_BYTES)?;
    let mut cluster =
        Cluster::legacy(&[&USUAL_SEGMENTS[..], &["--under", &limits.command()]].concat()).start_in(disks.dir())?;
    let (leader, nodes) = (cluster.await_leader(None)?, cluster.nodes()?);
    let mut calm = Connection::open(leader.address())?;
    load::lone_send(&mut calm, TOPIC, "first")?;
    let length = Duration::from_secs(drill::rounds(15)? as u64);
    let scene = CrowdContext { cluster: &cluster, leader: leader.address(), length };
    let (mut acked, mut failed, mut silence, mut peak_mib) = (0, 0, Duration::ZERO, 0);
    std::thread::scope(|scope| {
        let (crowd, mut last_ack) = (scope.spawn(|| crowd(&scene)), Instant::now());
        while !crowd.is_finished() {
            let sent = load::lone_send(&mut calm, "calm", &acked.to_string());
            silence = silence.max(last_ack.elapsed());
            match sent {
                Ok(_) => (acked, last_ack) = (acked + 1, Instant::now()),
                Err(_) => failed += 1,
            }
            for node in &nodes {
                peak_mib = peak_mib.max(memory::own_mib(node.pid)?);
            }
            std::thread::sleep(POLL);
        }
        crowd.join().expect("the crowd does not panic")
    })
    .expect("a panic here makes the cluster print its logs");
    report(&format!(
        "drill: {name} for {length:?}, own memory up to {peak_mib} MiB; a calm producer: {acked} acknowledged, \
         {failed} failed, longest gap {} ms",
        silence.as_millis()
    ));
    ensure!(silence <= cluster.stretch(SILENCE_MAX), "the calm producer waited for {silence:?}");
    let stored = load::drain(&cluster, "calm")?.len();
    ensure!((acked..=acked + failed).contains(&stored), "{BROKEN_PROMISE}: {stored} of {acked} messages are stored");
    replicas::judge(&mut cluster).map(drop)
}

fn heartbeat(client: usize, groups: impl IntoIterator<Item = String>) -> Vec<u8> {
    let subscription = json!({"topic": TOPIC, "subString": "*", "subVersion": 1, "expressionType": "TAG"});
    let consumer = |group| {
        json!({"groupName": group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
            "subscriptionDataSet": [subscription]})
    };
    let consumers: Vec<Value> = groups.into_iter().map(consumer).collect();
    json!({"clientID": format!("client-{client}"), "consumerDataSet": consumers}).to_string().into_bytes()
}

/// Responses that are queued for slow readers of old messages must not exhaust the leader's memory.
#[test]
#[ignore = "release: ten times the usual size"]
fn small_nodes_live_through_slow_readers() {
    const READERS: usize = 200;
    const BYTES_PER_SECOND: usize = 256 << 10;
    let pull = |n| wire::frame(code::PULL, n, &load::pull_fields(TOPIC, n % QUEUES, 1), &[]);
    let crowd = |scene: &CrowdContext<'_>| {
        let mut producer = Connection::open(scene.leader)?;
        for n in 0..160 {
            let fields = wire::send_fields("tests", TOPIC, n % QUEUES, "");
            producer.call(code::SEND_V2, &fields, &vec![7; 1 << 20])?.success("a large send")?;
        }
        let connect = || -> Result<Connection> {
            let mut reader = Connection::open(scene.leader)?;
            reader.write(&(0..16).flat_map(pull).collect::<Vec<_>>())?;
            reader.stream().set_nonblocking(true)?;
            Ok(reader)
        };
        let mut readers = (0..READERS).map(|_| connect()).collect::<Result<Vec<_>>>()?;
        let (mut buffer, mut read_bytes, mut second) = (vec![0; BYTES_PER_SECOND], 0, 0);
        scene.repeat(|| {
            second += 1;
            for reader in &mut readers {
                let is_open = match reader.stream().read(&mut buffer) {
                    Ok(bytes) => {
                        read_bytes += bytes;
                        // Send the next pull only every four seconds, the time that this slow
                        // reader needs for one response of 1 MiB.
                        bytes > 0 && (second % 4 != 0 || reader.write(&pull(second)).is_ok())
                    }
                    Err(error) => error.kind() == ErrorKind::WouldBlock,
                };
                if !is_open {
                    *reader = connect()?;
                }
            }
            std::thread::sleep(Duration::from_secs(1));
            Ok(())
        })?;
        ensure!(read_bytes > READERS * BYTES_PER_SECOND, "the readers got only {read_bytes} bytes");
        scene.operators_get_in()
    };
    live_through("200 slow readers", crowd).unwrap();
}

/// Half-sent frames must not use up the node's memory budget for requests and lock other clients
/// out.
#[test]
#[ignore = "release: ten times the usual size"]
fn small_nodes_live_through_stalled_producers() {
    let frame = wire::frame(code::SEND_V2, 1, &wire::send_fields("tests", TOPIC, 0, ""), &vec![7; 4 << 20]);
    let crowd = |scene: &CrowdContext<'_>| {
        scene.repeat(|| {
            let mut stalled = (0..64).map(|_| Connection::open(scene.leader)).collect::<Result<Vec<_>>>()?;
            for producer in &mut stalled {
                // Ignore a write error: the broker may close a connection with a half-sent frame at
                // any moment.
                let _ = producer.write(&frame[..2 << 20]);
            }
            std::thread::sleep(3 * SILENCE_MAX);
            scene.operators_get_in()
        })
    };
    live_through("64 stalled producers", crowd).unwrap();
}

/// A broker at its connection limit must still admit operators, and mass disconnects must not block
/// the apply thread.
#[test]
#[ignore = "release: ten times the usual size"]
fn small_nodes_live_through_clients_that_come_and_go() {
    const CLIENTS: usize = 10_200;
    const MAY_WAIT_WITH_SUBSCRIPTION: &str = "6";
    let mut fields = load::pull_fields(TOPIC, 1, 0).to_vec();
    fields.extend([("sysFlag", MAY_WAIT_WITH_SUBSCRIPTION.into()), ("suspendTimeoutMillis", "30000".into())]);
    let polls: Vec<u8> = (10..18).flat_map(|opaque| wire::frame(code::PULL, opaque, &fields, &[])).collect();
    let crowd = |scene: &CrowdContext<'_>| {
        scene.repeat(|| {
            let mut clients = Vec::new();
            for n in 0..CLIENTS {
                let mut client = Connection::open(scene.leader)?;
                let answer = client.call(code::HEART_BEAT, &[], &heartbeat(n, [format!("crowd-{}", n % 1_000)]));
                if answer.is_ok_and(|answer| answer.code == 0) {
                    client.write(if n % 2 == 0 { &polls } else { &[] })?;
                    clients.push(client);
                }
            }
            ensure!((9_000..CLIENTS).contains(&clients.len()), "{} clients got in", clients.len());
            scene.operators_get_in()?;
            drop(clients);
            std::thread::sleep(2 * SILENCE_MAX);
            Ok(())
        })
    };
    live_through("10,200 clients that come and go", crowd).unwrap();
}

/// Consumer group names that are used only once must not use up the capacity for topics, and must
/// stay listable and deletable.
#[test]
#[ignore = "release: ten times the usual size"]
fn small_nodes_live_through_more_group_names_than_the_budget() {
    const NAMES_MAX: u64 = 65_536;
    const NAMES_PER_CLIENT: usize = 200;
    let crowd = |scene: &CrowdContext<'_>| {
        let mut clients = 0;
        let mut visit = || -> Result<()> {
            clients += 1;
            let names = (0..NAMES_PER_CLIENT).map(|n| format!("once-{clients}-{n}"));
            Connection::open(scene.leader)?.call(code::HEART_BEAT, &[], &heartbeat(clients, names))?;
            std::thread::sleep(2 * POLL);
            Ok(())
        };
        await_that("the budget is spent", 5 * PATIENCE, || {
            (0..10).try_for_each(|_| visit())?;
            Ok(scene.cluster.figure(1, "ledgermq_subscription_groups{")? >= NAMES_MAX)
        })?;
        scene.repeat(visit)?;
        scene.admin(&["topic", "create", "brand-new"])?;
        let list = || scene.admin(&["subscription", "list"]);
        let listed = list()?;
        ensure!(listed.contains("once-1-0"), "the first name is not listed");
        ensure!(!listed.contains(&format!("once-{clients}-0")), "the last name was not refused");
        scene.admin(&["subscription", "delete", "once-1-0", "--yes"])?;
        ensure!(!list()?.contains("once-1-0"), "a deleted name is listed");
        Ok(())
    };
    live_through("ever new group names", crowd).unwrap();
}

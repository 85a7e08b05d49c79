//! Slow disks, as strace makes them: one group's syncs hang, or a leader dies while every sync of
//! the survivors is delayed.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::{Cluster, Node, PATIENCE, await_that, report};
use ledgermq_tests::drill::{self, Drill};
use ledgermq_tests::fault::{ALL_SYNCS, Strace};
use ledgermq_tests::load::QUEUES;
use ledgermq_tests::program;
use ledgermq_tests::user::User;
use ledgermq_tests::wire::{self, Connection, code};

const DELAYS_MS: [u64; 4] = [50, 250, 500, 1_000];

/// Kills `leader` while every sync of the surviving nodes is slowed by `delay`. The survivors must
/// serve all groups within 5 s plus ten times `delay`.
fn replace(cluster: &Cluster, leader: u64, delay: Duration) -> Result<()> {
    let injection = format!("delay_exit={}", delay.as_micros());
    let survivors = cluster.nodes()?.into_iter().filter(|node| node.id != leader);
    let straces: Vec<Strace> =
        survivors.map(|node| Strace::attach(node.pid, ALL_SYNCS, &injection)).collect::<Result<_>>()?;
    for strace in &straces {
        await_that("a sync is delayed", PATIENCE, || Ok(strace.injected()? > 0))?;
    }
    let brokers = cluster.brokers()?;
    let killed = Instant::now();
    cluster.kill(leader)?;
    for broker in &brokers {
        cluster.await_leading(broker)?;
    }
    let (took, bound) = (killed.elapsed(), cluster.stretch(Duration::from_secs(5) + 10 * delay));
    report(&format!("drill: {} groups, {delay:?} a sync: replaced after {} ms", brokers.len(), took.as_millis()));
    ensure!(took <= bound, "with {delay:?} a sync the leader was replaced after {took:?}, not within {bound:?}");
    straces.into_iter().try_for_each(Strace::detach)
}

/// Sends to the Raft groups that node 1 does not lead during `fault`, so that their disk syncs
/// compete with those that an election needs. The test's main load goes to the first group.
fn with_busy_neighbours(cluster: &Cluster, fault: impl FnOnce() -> Result<()>) -> Result<()> {
    let connect = |broker: &String| Connection::open(&cluster.await_leading(broker)?);
    let led = cluster.led()?;
    let neighbours = led.range(2..).flat_map(|(_, brokers)| brokers);
    let connections: Vec<Connection> = neighbours.map(connect).collect::<Result<_>>()?;
    let (stop, fields) = (&AtomicBool::new(false), &wire::send_fields("tests", "neighbours", 0, ""));
    thread::scope(|scope| {
        for mut connection in connections {
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    connection.call(code::SEND_V2, fields, b"load").unwrap();
                }
            });
        }
        let outcome = fault();
        stop.store(true, Ordering::Relaxed);
        outcome
    })
}

fn kill_leaders(name: &'static str, groups: usize) -> Result<()> {
    let cluster = Cluster::legacy(&["--groups", &groups.to_string()]).alone().start()?;
    // Create the topic in every group, because the final check reads them all.
    let mut admin = Command::new(program::ledgermq()?);
    admin.args(["admin", "-n", cluster.namesrv(), "topic", "create", name, "--queues", &QUEUES.to_string()]);
    program::run(&mut admin)?;
    let mut drill = Drill::start(name, cluster)?;
    for delay_ms in DELAYS_MS.repeat(drill::rounds(1)?) {
        // Wait for the preferred leader, so that no planned handover precedes the kill.
        drill.cluster.await_led(&[(1, groups.div_ceil(3))])?;
        let delay = Duration::from_millis(delay_ms);
        drill.fault(|cluster| with_busy_neighbours(cluster, || replace(cluster, 1, delay)))?;
        drill.cluster.restart(1)?;
    }
    drill.judge().map(drop)
}

/// A group must store messages while the syncs of another group's log hang on every node.
#[test]
fn a_hanging_sync_delays_no_other_group() {
    const HANG: Duration = Duration::from_secs(1_800);
    let cluster = Cluster::builder().alone().start().unwrap();
    let fields = wire::send_fields("tests", "neighbours", 0, "");
    program::run(&mut cluster.admin(&["topic", "create", "neighbours"]).unwrap()).unwrap();
    let connect = |broker| Connection::open(&cluster.await_leading(broker).unwrap()).unwrap();
    let mut hanging = connect("broker-a");
    let hang = |node: Node| {
        let log = node.data_dir.join("broker-a/log").canonicalize().unwrap();
        let files: Vec<_> = log.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
        Strace::attach_at(node.pid, ALL_SYNCS, &format!("delay_exit={}", HANG.as_micros()), &files).unwrap()
    };
    let straces: Vec<Strace> = cluster.nodes().unwrap().into_iter().map(hang).collect();
    let signed = User::read(&cluster.credentials()).unwrap().sign(&fields, b"waits");
    hanging.write(&wire::frame(code::SEND_V2, 1, &signed, b"waits")).unwrap();
    for strace in &straces {
        await_that("a sync hangs", PATIENCE, || Ok(strace.injected()? > 0)).unwrap();
    }
    for broker in ["broker-b", "broker-c"] {
        let is_stored = || Ok(connect(broker).call(code::SEND_V2, &fields, b"passes")?.success("a send").is_ok());
        await_that("another group stores a message", PATIENCE, is_stored).unwrap();
    }
    straces.into_iter().try_for_each(Strace::detach).unwrap();
}

/// A cluster on slow disks must still elect a new leader.
#[test]
#[ignore = "drill: a series of faults"]
fn slow_survivors_replace_the_leader_of_one_group() {
    kill_leaders("slow-one-group", 1).unwrap();
}

/// A cluster on slow disks must elect new leaders also when eight groups share each disk.
#[test]
#[ignore = "drill: a series of faults"]
fn slow_survivors_replace_a_leader_among_eight_groups() {
    kill_leaders("slow-eight-groups", 8).unwrap();
}

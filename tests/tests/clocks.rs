//! Makes one node's wall clock jump by an hour. The node must hand over leadership, and store times
//! must stay correct. `clocks.c` shifts the clock inside the running process and leaves monotonic
//! clocks alone.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that};
use ledgermq_tests::drill::{self, Drill};
use ledgermq_tests::load::{QUEUES, pull_fields};
use ledgermq_tests::wire::{self, Connection, code};
use ledgermq_tests::{alone, replicas};

/// Builds the library that sets a node's wall clock.
pub(crate) fn library(dir: &Path) -> Result<PathBuf> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clocks.c");
    let library = dir.join("clocks.so");
    let mut compiler = Command::new("cc");
    compiler.args(["-Wall", "-Wextra", "-Werror", "-O2", "-fPIC", "-shared", "-o"]).arg(&library).arg(source);
    let status = compiler.status().context("cc: install a C compiler (scripts/lib/setup.sh does it)")?;
    ensure!(status.success(), "clocks.c does not compile: {status}");
    Ok(library)
}

/// Sets the offset of a node's clock, in seconds.
fn set(dir: &Path, node: u64, seconds: i64) -> Result<()> {
    let file = dir.join(format!("clock-{node}"));
    let staged = dir.join(format!("clock-{node}.next"));
    std::fs::write(&staged, format!("{seconds}\n"))?;
    Ok(std::fs::rename(staged, file)?)
}

/// Checks that store times never decrease within a queue and are correct within the allowed clock
/// skew. A leader whose clock jumps must use the other nodes' time.
fn judge_store_times(cluster: &Cluster, topic: &str, began: SystemTime) -> Result<()> {
    let ms = |time: SystemTime| time.duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64;
    let from = ms(began) - 2_000;
    let mut connection = Connection::open(cluster.await_leader(None)?.address())?;
    for queue in 0..QUEUES {
        let (mut next, mut last) = (0, from);
        loop {
            let answer = connection.call(code::PULL, &pull_fields(topic, queue, next), &[])?;
            if answer.code != 0 {
                break;
            }
            // The load still runs, so each response may hold newer messages.
            let until = ms(SystemTime::now()) + 2_000;
            for record in wire::records(&answer.body)? {
                let at = record.store_ms;
                ensure!(
                    (last..=until).contains(&at),
                    "queue {queue}: stored at {at}, after {last}; the valid range is {from} to {until}"
                );
                last = at;
            }
            next = answer.number("nextBeginOffset")? as u64;
        }
        ensure!(next > 0, "queue {queue} holds nothing");
    }
    Ok(())
}

/// A clock jump must not distort store times, because due times depend on them.
#[test]
#[ignore = "drill: a series of faults"]
fn a_clock_that_jumps_by_an_hour_hands_over_and_stamps_true_times() {
    const TOPIC: &str = "clocks";
    const HOUR: i64 = 3_600;
    let _alone = alone::hold().unwrap();
    let dir = tempfile::Builder::new().prefix("ledgermq-test-").tempdir().unwrap();
    for node in 1..=3 {
        set(dir.path(), node, 0).unwrap();
    }
    let under = format!(
        "env LD_PRELOAD={} CLOCK_FILE={}/clock-{{node}}",
        library(dir.path()).unwrap().display(),
        dir.path().display()
    );
    let began = SystemTime::now();
    let cluster = Cluster::legacy(&["--under", &under]).start_in(dir.path()).unwrap();
    let mut drill = Drill::start(TOPIC, cluster).unwrap();
    for _ in 0..drill::rounds(1).unwrap() {
        for offset in [HOUR, -HOUR] {
            let odd = drill.cluster.await_leader(None).unwrap();
            drill
                .fault(|cluster| {
                    set(dir.path(), odd.id, offset)?;
                    cluster.await_leader(Some(odd.id)).map(drop)
                })
                .unwrap();
            // Kill the new leader. The node with the wrong clock may win the election with a longer
            // log, but must then hand over.
            let next = drill.cluster.await_leader(Some(odd.id)).unwrap();
            let third = (1..=3).find(|id| *id != odd.id && *id != next.id).unwrap();
            drill
                .fault(|cluster| {
                    cluster.kill(next.id)?;
                    await_that("the node with the correct time leads", PATIENCE, || {
                        Ok(cluster.await_leader(Some(next.id))?.id == third)
                    })
                    .map(drop)
                })
                .unwrap();
            drill.cluster.restart(next.id).unwrap();
            set(dir.path(), odd.id, 0).unwrap();
            drill.calm().unwrap();
            // Before the next clock jump, wait until the restarted node is back in the Raft group,
            // so that the leader can compare clocks again.
            await_that("the leader knows the other nodes' clocks", PATIENCE, || {
                Ok(replicas::raft_status(&drill.cluster.await_leader(None)?)?["clockOffMs"].is_u64())
            })
            .unwrap();
        }
    }
    judge_store_times(&drill.cluster, TOPIC, began).unwrap();
    drill.judge().unwrap();
}

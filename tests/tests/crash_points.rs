//! Kills a node at its N-th sync, write or rename, under load and during startup. The next start
//! must recover from whatever was half done.

use std::fs::File;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::{Cluster, PATIENCE, POLL, alive, report, signal};
use ledgermq_tests::drill::{self, Drill};
use ledgermq_tests::fault::Strace;
use ledgermq_tests::program;
use rustix::process::Signal;

/// The three sets of system calls at which a node is killed: syncs, writes, and renames or
/// deletions.
const CALLS: [&str; 3] = [
    "fdatasync,fsync,syncfs",
    "pwrite64,pwritev,pwritev2,write",
    "rename,renameat,renameat2,unlink,unlinkat,ftruncate",
];

/// Small segments, so that files are renamed and deleted often.
const OPTIONS: [&str; 2] = ["--segment-mib", "1"];

/// Recovery must not assume that a file exists or is complete when the crash interrupted its rename
/// or write. Leader and follower are killed in turn.
#[test]
#[ignore = "drill: a series of faults"]
fn a_node_that_dies_at_its_nth_call_loses_nothing() {
    let mut drill = Drill::start("nth-call", Cluster::legacy(&OPTIONS).start().unwrap()).unwrap();
    let mut deaths = 0;
    for round in 0..drill::rounds(1).unwrap() as u64 {
        for (at, calls) in CALLS.into_iter().enumerate() {
            for nth in [1, 2, 5, 11] {
                let nth = nth + 13 * round;
                let leader = drill.cluster.await_leader(None).unwrap();
                let node = if (at as u64 + nth).is_multiple_of(2) { leader } else { drill.cluster.follower().unwrap() };
                drill
                    .fault(|cluster| {
                        let strace = Strace::attach(node.pid, calls, &format!("signal=KILL:when={nth}"))?;
                        let deadline = Instant::now() + PATIENCE / 4;
                        // Wait for the node's death only until the deadline: files are rarely
                        // renamed, so the system call at which it is to be killed may never come.
                        while alive(node.pid)? && Instant::now() < deadline {
                            std::thread::sleep(POLL);
                        }
                        drop(strace);
                        if !alive(node.pid)? {
                            deaths += 1;
                            cluster.restart(node.id)?;
                        }
                        Ok(())
                    })
                    .unwrap();
            }
        }
    }
    assert!(deaths >= 9, "only {deaths} deaths: the drill proves nothing");
    report(&format!("drill: nth-call, {deaths} deaths"));
    drill.judge().unwrap();
}

/// How a node's start ended while strace was set to kill it at a certain system call.
#[derive(Debug, PartialEq, Eq)]
enum Started {
    Killed,
    Up,
}

/// Starts a stopped node, and kills it when it makes one of the system calls `calls` for the `nth`
/// time. If the node comes up before that, it is killed then.
fn start_and_die(cluster: &Cluster, node: u64, calls: &str, nth: u64) -> Result<Started> {
    program::require("strace", "strace")?;
    let folder = cluster.dir().join(format!("node-{node}"));
    let said = folder.join("start.log");
    let output = File::create(&said)?;
    let mut child = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "--", "strace", "-f", "-o", "/dev/null", "-e", &format!("trace={calls}")])
        .args(["-e", &format!("inject={calls}:signal=KILL:when={nth}")])
        .arg(program::ledgermq()?)
        .args(["broker", "-c"])
        .arg(folder.join("broker.toml"))
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .spawn()?;
    let deadline = Instant::now() + PATIENCE;
    loop {
        if child.try_wait()?.is_some() {
            return Ok(Started::Killed);
        }
        if std::fs::read_to_string(&said)?.contains("broker node started") {
            // Kill the traced node; strace exits with it.
            let tracee = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", child.id()))?;
            let tracee: Option<u32> = tracee.split_whitespace().next().and_then(|pid| pid.parse().ok());
            if let Some(pid) = tracee {
                signal(pid, Signal::KILL)?;
            }
            child.wait()?;
            return Ok(Started::Up);
        }
        ensure!(Instant::now() < deadline, "node {node} neither starts nor dies");
        std::thread::sleep(POLL);
    }
}

/// Recovery must be repeatable after a crash at any of its syncs, writes and renames.
#[test]
#[ignore = "drill: a series of faults"]
fn a_start_that_dies_half_way_is_begun_anew() {
    let mut drill = Drill::start("nth-start", Cluster::legacy(&OPTIONS).start().unwrap()).unwrap();
    let mut deaths = 0;
    for calls in CALLS {
        drill
            .fault(|cluster| {
                let node = cluster.follower()?;
                cluster.kill(node.id)?;
                for nth in 1..=12 {
                    match start_and_die(cluster, node.id, calls, nth)? {
                        Started::Killed => deaths += 1,
                        Started::Up => break,
                    }
                }
                cluster.restart(node.id)?;
                Ok(())
            })
            .unwrap();
    }
    assert!(deaths >= 8, "only {deaths} deaths: the drill proves nothing");
    report(&format!("drill: nth-start, {deaths} deaths"));
    drill.judge().unwrap();
}

//! Tests that SEND_OK means "synced on a majority". Syncs are delayed, disabled and failed, and
//! disks lose power.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ledgermq_tests::alone;
use ledgermq_tests::checker::{BROKEN_PROMISE, Expect, Report, check};
use ledgermq_tests::cluster::{Cluster, NODES, Node, PATIENCE, POLL, alive, await_that, report};
use ledgermq_tests::drill::{self, Drill};
use ledgermq_tests::fault::{ALL_SYNCS, Disks, FileSystem, Strace};
use ledgermq_tests::history::{Event, History};
use ledgermq_tests::load::{self, Load, Plan, lone_send};
use ledgermq_tests::replicas;
use ledgermq_tests::wire::{Connection, code};

/// The delay that strace adds to each `fdatasync`, in microseconds.
const DELAY_US: u64 = 500_000;

/// Number of sends, one at a time, whose latency is measured for each set of nodes with delayed
/// syncs.
const LONE_SENDS: usize = 4;

/// Whether every member has synced all that the leader has written.
fn is_synced(leader: &Node) -> Result<bool> {
    let status = replicas::raft_status(leader)?;
    let last = status["last"]["index"].as_u64().with_context(|| format!("no last entry in {status}"))?;
    let followers = status["peers"].as_array().into_iter().flatten().filter(|peer| peer["matched"] == last).count();
    Ok(status["durable"]["index"] == last && followers as u64 == NODES - 1)
}

/// Returns the latencies of isolated sends while `fdatasync` is delayed on these nodes.
fn lone_sends(leader: &Node, delayed: &[&Node], name: &str) -> Result<Vec<Duration>> {
    let mut straces = Vec::new();
    for node in delayed {
        straces.push(Strace::attach(node.pid, "fdatasync", &format!("delay_exit={DELAY_US}"))?);
    }
    let mut connection = Connection::open(leader.address())?;
    let mut times = Vec::new();
    for n in 0..LONE_SENDS {
        // Isolate the send: wait until the previous one is synced everywhere.
        await_that("all is synced", PATIENCE, || is_synced(leader))?;
        times.push(lone_send(&mut connection, "lone", &format!("{name}-{n}"))?);
    }
    for strace in straces {
        ensure!(strace.injected()? > 0, "no fdatasync was delayed ({name})");
        strace.detach()?;
    }
    report(&format!("lone sends, fdatasync delayed on {name}: {times:?}"));
    Ok(times)
}

/// A send must be acknowledged only after a majority has synced it, and must not wait for more
/// nodes.
#[test]
#[ignore = "drill: bounds a latency"]
fn a_lone_send_waits_for_the_sync_of_a_majority_and_for_no_more() {
    let cluster = Cluster::legacy(&[]).alone().start().unwrap();
    let leader = cluster.await_leader(None).unwrap();
    let followers: Vec<Node> = cluster.nodes().unwrap().into_iter().filter(|n| n.id != leader.id).collect();
    lone_send(&mut Connection::open(leader.address()).unwrap(), "lone", "first").unwrap();

    let slow = Duration::from_micros(DELAY_US);
    for (name, delayed) in [("the leader", &leader), ("a follower", &followers[0])] {
        let times = lone_sends(&leader, &[delayed], name).unwrap();
        // With only one node's syncs delayed, sends must be quick. The limit grows on a slow
        // machine, but at least one send must still take less than the delay.
        let quick = cluster.stretch(slow / 2);
        assert!(times.iter().all(|time| *time < quick) && times.iter().any(|time| *time < slow), "{name}: {times:?}");
    }
    let settings =
        [("both followers", [&followers[0], &followers[1]]), ("leader and follower", [&leader, &followers[1]])];
    for (name, delayed) in settings {
        let times = lone_sends(&leader, &delayed, name).unwrap();
        assert!(times.iter().all(|time| *time >= slow), "{BROKEN_PROMISE}: {name}: {times:?}");
    }
    assert_eq!(cluster.leader().unwrap().id, leader.id, "a slow disk is no reason for an election");
}

/// A cluster on disks whose power can be cut, with the records of what its clients sent.
struct PowerCut {
    cluster: Cluster,
    disks: Disks,
    histories: Vec<PathBuf>,
    folder: tempfile::TempDir,
    _alone: alone::Alone,
}

impl PowerCut {
    const TOPIC: &str = "power";

    fn start() -> Result<PowerCut> {
        PowerCut::start_on(FileSystem::Ext4)
    }

    fn start_on(system: FileSystem) -> Result<PowerCut> {
        let alone = alone::share()?;
        let disks = Disks::with(system)?;
        let cluster = Cluster::builder().start_in(disks.dir())?;
        Ok(PowerCut { cluster, disks, histories: Vec::new(), folder: tempfile::tempdir()?, _alone: alone })
    }

    fn load(&self, round: usize) -> Result<Load> {
        let dir = self.folder.path().join(round.to_string());
        std::fs::create_dir(&dir)?;
        let topic = format!("{}-{round}", PowerCut::TOPIC);
        Load::start(self.cluster.namesrv(), &dir, &Plan { topic, producers: 6, size: 1024 })
    }

    /// Cuts the power of all disks under `load`, kills all nodes, and restores the power.
    fn cut(&mut self, load: Load) -> Result<()> {
        self.disks.cut_power()?;
        self.histories = load.stop()?;
        for node in self.cluster.nodes()? {
            // The node may have exited already, because its disk returns EIO.
            if node.pid != 0 && alive(node.pid)? {
                self.cluster.kill(node.id)?;
            }
        }
        self.disks.restore_power()
    }

    /// Starts all nodes on what their disks kept.
    fn recover(&self) -> Result<()> {
        for node in 1..=NODES {
            self.cluster.restart(node)?;
        }
        self.cluster.await_leader(None).map(|_| ())
    }

    fn judge(&self, round: usize) -> Result<Report> {
        let topic = format!("{}-{round}", PowerCut::TOPIC);
        let history = load::history(&self.cluster, &topic, &self.histories)?;
        Ok(check(&history, &Expect::default()))
    }
}

impl Drop for PowerCut {
    fn drop(&mut self) {
        // Kill the nodes before their disks are unmounted.
        if let Ok(nodes) = self.cluster.nodes() {
            for node in nodes.iter().filter(|n| n.pid != 0 && alive(n.pid).unwrap_or(false)) {
                let _ = self.cluster.kill(node.id);
            }
        }
    }
}

/// Messages acknowledged before each power cut.
const BEFORE_POWER_CUT: u64 = 2_000;

/// No acknowledged message may be lost when all nodes lose power at once under load. This tests the
/// syncs on a real file system, which the simulator cannot.
#[test]
fn nothing_acknowledged_is_lost_in_one_power_cut() {
    cut_all(FileSystem::Ext4, 1).unwrap();
}

/// No acknowledged message may be lost in repeated power cuts of all nodes under load (invariant
/// P1).
#[test]
#[ignore = "drill: a series of faults"]
fn nothing_acknowledged_is_lost_when_all_nodes_lose_their_power_at_once() {
    cut_all(FileSystem::Ext4, 5).unwrap();
}

/// No acknowledged message may be lost in power cuts on XFS (invariant P1). XFS treats unsynced
/// data differently from ext4.
#[test]
#[ignore = "drill: a series of faults"]
fn nothing_acknowledged_is_lost_when_all_nodes_lose_their_power_at_once_on_xfs() {
    cut_all(FileSystem::Xfs, 2).unwrap();
}

fn cut_all(system: FileSystem, rounds: usize) -> Result<()> {
    let mut power = PowerCut::start_on(system)?;
    let rounds = drill::rounds(rounds)?;
    let mut acked = 0;
    for round in 0..rounds {
        let load = power.load(round)?;
        load.await_acked(BEFORE_POWER_CUT)?;
        power.cut(load)?;
        power.recover()?;
        let result = power.judge(round)?;
        report(&format!("power cut {round}: {result}"));
        ensure!(result.clean(), "{result}");
        ensure!(result.acked as u64 >= BEFORE_POWER_CUT, "the cut came before the load");
        acked += result.acked;
    }
    replicas::judge(&mut power.cluster)?;
    report(&format!(
        "drill: power loss of all nodes, {system:?}, {rounds} faults, {acked} acknowledged, 0 lost, replicas equal"
    ));
    Ok(())
}

/// After a power cut, a node must still have everything that it acknowledged to its leader. Leader
/// and follower lose power in turn.
#[test]
#[ignore = "drill: a series of faults"]
fn a_node_that_loses_its_power_alone_comes_back_with_all_that_it_acknowledged() {
    let _alone = alone::hold().unwrap();
    let disks = Disks::new().unwrap();
    let mut drill = Drill::start("power-of-one", Cluster::legacy(&[]).start_in(disks.dir()).unwrap()).unwrap();
    for round in 0..drill::rounds(4).unwrap() {
        let leader = drill.cluster.await_leader(None).unwrap();
        let node = if round % 2 == 0 { leader } else { drill.cluster.follower().unwrap() };
        drill
            .fault(|cluster| {
                disks.cut_power_of([node.id])?;
                // Kill the process, as a real power cut would. It may already have exited on EIO.
                if alive(node.pid)? {
                    cluster.kill(node.id)?;
                }
                Ok(())
            })
            .unwrap();
        disks.restore_power_of([node.id]).unwrap();
        drill.cluster.restart(node.id).unwrap();
        drill.calm().unwrap();
    }
    drill.judge().unwrap();
}

/// With all syncs turned into no-ops, the power-cut test must fail. Otherwise its passing would
/// prove nothing.
#[test]
#[ignore = "drill: a series of faults"]
fn the_same_power_cut_loses_messages_when_syncs_do_nothing() {
    const RUNS: usize = 3;
    // Number of messages acknowledged before the power cut. It is lower than in other tests,
    // because strace slows every system call.
    const BEFORE: u64 = 300;
    for run in 0..RUNS {
        let mut power = PowerCut::start().unwrap();
        let nodes = power.cluster.nodes().unwrap();
        // Send some messages with working syncs first; those must survive.
        let load = power.load(0).unwrap();
        load.await_acked(BEFORE).unwrap();
        let straces: Vec<Strace> =
            nodes.iter().map(|node| Strace::attach(node.pid, ALL_SYNCS, "retval=0").unwrap()).collect();
        load.await_acked(BEFORE).unwrap();
        for strace in &straces {
            assert!(strace.injected().unwrap() > 0, "run {run}: a node asked for no sync");
        }
        power.cut(load).unwrap();
        drop(straces);
        match power.recover().and_then(|()| power.judge(0)) {
            Err(why) => report(&format!("run {run} without syncs is red: {why:#}")),
            Ok(result) => {
                report(&format!("run {run} without syncs: {result}").replace(BROKEN_PROMISE, "as it must be"));
                assert!(
                    !result.clean(),
                    "run {run}: a power cut without syncs lost nothing, so the drill proves nothing"
                );
            }
        }
    }
}

/// After a failed sync a node must exit with a clear error and acknowledge nothing from that sync.
/// The other nodes must continue.
#[test]
fn a_failed_sync_ends_the_node_and_loses_nothing() {
    let mut cluster = Cluster::start().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let load =
        Load::start(cluster.namesrv(), dir.path(), &Plan { topic: "eio".into(), producers: 4, size: 1024 }).unwrap();
    for role in ["leader", "follower"] {
        load.await_acked(200).unwrap();
        let leader = cluster.await_leader(None).unwrap();
        let node = if role == "leader" { leader } else { cluster.follower().unwrap() };
        let strace = Strace::attach(node.pid, "fdatasync", "error=EIO:when=1").unwrap();
        cluster.await_end(&node).unwrap();
        drop(strace);
        let log = cluster.log(node.id).unwrap().to_lowercase();
        let words = log.contains("input/output error") || log.contains("os error 5");
        assert!(words, "the {role} did not say why it ended");
        load.await_acked(500).unwrap();
        cluster.restart(node.id).unwrap();
    }
    load.await_acked(200).unwrap();
    let history = load::history(&cluster, "eio", &load.stop().unwrap()).unwrap();
    let result = check(&history, &Expect::default());
    assert!(result.clean(), "{result}");
    replicas::judge(&mut cluster).unwrap();
}

/// A leader with a full disk must hand over to a member with free space, and no send may fail. When
/// all disks are full, sends must be rejected with the cause and nothing may be lost. Sends must
/// resume within seconds once space is freed.
#[test]
#[ignore = "drill: a series of faults"]
fn a_full_disk_moves_the_leadership_and_then_refuses_sends_with_the_cause() {
    /// Bytes of disk space left free. This is enough for sends in flight, but below 384 MiB, the
    /// threshold at which one group with 64 MiB segments rejects sends.
    const LEFT_BYTES: u64 = 200 << 20;
    let _alone = alone::hold().unwrap();
    let disks = Disks::new().unwrap();
    // Disable forced retention, so that old messages are not deleted to free space.
    let options = ["--segment-mib", "64", "--set", "retention_forced=false"];
    let mut cluster = Cluster::legacy(&options).start_in(disks.dir()).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let load =
        Load::start(cluster.namesrv(), dir.path(), &Plan { topic: "full".into(), producers: 4, size: 1024 }).unwrap();
    load.await_acked(500).unwrap();
    let leader = cluster.await_leader(None).unwrap();
    disks.fill(leader.id, LEFT_BYTES).unwrap();
    cluster.await_leader(Some(leader.id)).unwrap();
    load.await_acked(500).unwrap();
    let files = load.stop().unwrap();
    let history = load::history(&cluster, "full", &files).unwrap();
    let result = check(&history, &Expect::default());
    assert!(result.clean(), "{result}");
    assert_eq!(result.sends, result.acked, "no send fails while a member has room: {result}");

    for node in cluster.nodes().unwrap().iter().filter(|node| node.id != leader.id) {
        disks.fill(node.id, LEFT_BYTES).unwrap();
    }
    let deadline = Instant::now() + PATIENCE;
    let refused = loop {
        let mut connection = Connection::open(cluster.await_leader(None).unwrap().address()).unwrap();
        match load::lone_send(&mut connection, "full-probe", "probe") {
            Err(refusal) if format!("{refusal:#}").contains("has no room") => break format!("{refusal:#}"),
            _ => assert!(Instant::now() < deadline, "sends are taken though every disk is full"),
        }
        std::thread::sleep(POLL);
    };
    assert!(
        refused.contains("code 14") && refused.contains("MiB are free at") && refused.contains("/data"),
        "{refused}"
    );
    let mut reader = Connection::open(cluster.await_leader(None).unwrap().address()).unwrap();
    load::max_offset(&mut reader, "full", 0).unwrap();

    let room_again = Instant::now();
    for node in cluster.nodes().unwrap() {
        disks.make_room(node.id).unwrap();
    }
    loop {
        let leader = cluster.await_leader(None).unwrap();
        let sent = Connection::open(leader.address())
            .and_then(|mut connection| load::lone_send(&mut connection, "full-probe", "probe"));
        if sent.is_ok() {
            break;
        }
        assert!(
            room_again.elapsed() < cluster.stretch(Duration::from_secs(10)),
            "sends are refused though there is room: {sent:?}"
        );
        std::thread::sleep(POLL);
    }
    report(&format!(
        "refused with: {refused}\ntaken again {} ms after there was room",
        room_again.elapsed().as_millis()
    ));
    replicas::judge(&mut cluster).unwrap();
}

/// When disks fill up, forced retention must delete old messages before sends are rejected or the
/// leader hands over.
#[test]
#[ignore = "drill: a rare combination"]
fn old_messages_make_room_before_sends_are_refused() {
    /// Free space left on each disk: 184 MiB above the reserve. Deletion starts at one and a half
    /// reserves and takes over a second, so half a reserve must hold the sends of that time.
    const LEFT_BYTES: u64 = 440 << 20;
    let _alone = alone::hold().unwrap();
    let disks = Disks::new().unwrap();
    let options = ["--segment-mib", "4", "--set", "disk_keep_bytes=268435456", "--set", "retention_ms=0"];
    let mut cluster = Cluster::legacy(&options).start_in(disks.dir()).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let plan = Plan { topic: "room".into(), producers: 4, size: 8 << 10 };
    let load = Load::start(cluster.namesrv(), dir.path(), &plan).unwrap();
    load.await_acked(1_500).unwrap();
    let leader = cluster.await_leader(None).unwrap();
    for node in cluster.nodes().unwrap() {
        disks.fill(node.id, LEFT_BYTES).unwrap();
    }
    // Write twice the free space above the reserve, so that retention must delete messages.
    load.await_acked(50_000).unwrap();
    assert_eq!(cluster.await_leader(None).unwrap().id, leader.id, "the leader must not change");
    let history = History::read(&load.stop().unwrap()).unwrap();
    let failed: Vec<_> =
        history.events.iter().filter(|event| matches!(event, Event::Fail { .. } | Event::Info { .. })).collect();
    assert!(failed.is_empty(), "{failed:?}");
    let mut connection = Connection::open(leader.address()).unwrap();
    let fields = [("topic", "room".to_owned()), ("queueId", "0".to_owned())];
    let begin = connection.call(code::MIN_OFFSET, &fields, &[]).unwrap().number("offset").unwrap();
    assert!(begin > 0, "retention deleted no old message");
    report(&format!("the log begins at message {begin} of queue 0, and every send was taken"));
    replicas::judge(&mut cluster).unwrap();
}

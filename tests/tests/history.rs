//! A topic outlives the local log in the store. The official Java clients of both protocols read it
//! from offset 0, whole and in order, although leaders die and the store fails.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ledgermq_tests::checker::{self, BROKEN_PROMISE, Expect};
use ledgermq_tests::cluster::{Cluster, PATIENCE, POLL, await_that, report};
use ledgermq_tests::fault::{Disks, FileSystem};
use ledgermq_tests::grpc::{Replay, STARTS_MAX};
use ledgermq_tests::history::{Event, monotonic_ns};
use ledgermq_tests::load::{self, Load, Plan, QUEUES};
use ledgermq_tests::peer::{Library, Peer};
use ledgermq_tests::store::TestStore;
use ledgermq_tests::user::User;
use ledgermq_tests::wire::Connection;
use ledgermq_tests::{alone, program, replicas};

/// The topic that is kept for ever.
const AUDIT: &str = "audit";
/// The topic that is kept for a minute.
const CLICKS: &str = "clicks";

/// The consumer groups of the two clients.
const REMOTING: &str = "remoting";
const GRPC: &str = "grpc";

const BODY_BYTES: u64 = 64 << 10;
const DISK_BYTES: u64 = 256 << 20;

/// Length of an outage in the drill. It exceeds the time limits of reads from the store.
const OUTAGE: Duration = Duration::from_secs(15);

/// Longest time without a new delivery. After a leader's death, a client may wait for a new route,
/// for a queue's lock, and for an invisible message.
const STALL_MAX: Duration = Duration::from_secs(180);

/// The producers of both topics in all Raft groups.
struct Producers {
    audit: Vec<Load>,
    clicks: Vec<Load>,
}

impl Producers {
    fn start(cluster: &Cluster) -> Result<Producers> {
        let start = |topic: &str, retention, producers| -> Result<Vec<Load>> {
            let create = ["topic", "create", topic, "--queues", &QUEUES.to_string(), "--retention", retention];
            program::run(&mut cluster.admin(&create)?)?;
            let plan = Plan { topic: topic.to_owned(), producers, size: BODY_BYTES as usize };
            cluster.brokers()?.iter().map(|at| Load::start_at(cluster.namesrv(), at, cluster.dir(), &plan)).collect()
        };
        Ok(Producers { clicks: start(CLICKS, "1m", 1)?, audit: start(AUDIT, "forever", QUEUES as usize)? })
    }

    /// Waits until each Raft group has acknowledged its share of `bytes` in the topic [`AUDIT`].
    fn await_bytes(&self, bytes: u64) -> Result<()> {
        let share = bytes.div_ceil(BODY_BYTES * self.audit.len() as u64);
        self.audit.iter().try_for_each(|load| load.await_acked(share.saturating_sub(load.acked())))
    }

    /// Waits until a node refuses sends. A slow machine may take any time to fill a disk, as long
    /// as sends are acknowledged.
    fn await_full_disks(&self, cluster: &Cluster) -> Result<()> {
        let refuses_sends = || Ok::<_, anyhow::Error>(cluster.total("ledgermq_refuses_sends")? > 0);
        let acked = || self.audit.iter().map(Load::acked).sum::<u64>();
        let acked_max = acked() + 2 * DISK_BYTES / BODY_BYTES;
        while !refuses_sends()? {
            let before = acked();
            ensure!(before < acked_max, "the nodes have taken twice their disks' size without the store");
            await_that("a send is acknowledged or refused", PATIENCE, || Ok(acked() > before || refuses_sends()?))?;
            sleep(POLL);
        }
        Ok(())
    }

    /// Returns the files with the sends to [`AUDIT`].
    fn stop(self) -> Result<Vec<PathBuf>> {
        drop(self.clicks);
        Ok(self.audit.into_iter().map(Load::stop).collect::<Result<Vec<_>>>()?.concat())
    }
}

/// The two Java clients.
struct Readers {
    remoting: Peer,
    grpc: Replay,
    /// Number of messages in the topic.
    total: usize,
}

impl Readers {
    /// Cuts the store off, and starts the clients. Offset 0 of each queue is only in the store, so
    /// a delivery during the `outage` has skipped messages.
    fn start_in_outage(cluster: &Cluster, store: &TestStore, outage: Duration) -> Result<Readers> {
        let user = User::named("auditor");
        cluster.create_user(&user)?;
        cluster.allow(&user, "Sub", &["Topic:*", "Group:*"])?;
        Replay::prepare(cluster, AUDIT, GRPC)?;
        let total = kept(cluster, AUDIT)? as usize;
        store.cut_off()?;
        let own = [("namesrv", cluster.namesrv()), ("topic", AUDIT), ("group", REMOTING)];
        let options = [&own[..], &[("order", "1"), ("defaults", "1")], &user.options()].concat();
        let remoting = Peer::start_up_to(STARTS_MAX, Library::Java5, "Consume", REMOTING, cluster.dir(), &options)?;
        let readers = Readers { remoting, grpc: Replay::start(cluster, AUDIT, GRPC, &user)?, total };
        sleep(outage);
        ensure!(readers.counts()? == [0, 0], "{:?} messages have come without the store", readers.counts()?);
        store.bring_back()?;
        Ok(readers)
    }

    /// Returns the number of different messages that each client has got.
    fn counts(&self) -> Result<[usize; 2]> {
        Ok([self.remoting.history()?.delivered_ids().len(), HashSet::<_>::from_iter(self.grpc.deliveries()).len()])
    }

    /// Waits until both clients have got `goal` messages.
    fn await_count(&self, goal: usize) -> Result<()> {
        let (mut counts, mut grown) = (self.counts()?, Instant::now());
        while counts.iter().any(|count| *count < goal) {
            ensure!(grown.elapsed() < STALL_MAX, "Remoting and gRPC stall at {counts:?} of {}", self.total);
            // A count reads all deliveries, which is too slow for the usual polling.
            sleep(Duration::from_secs(1));
            let now = self.counts()?;
            if now != counts {
                (counts, grown) = (now, Instant::now());
            }
        }
        report(&format!("Remoting and gRPC have read {counts:?} of {} messages", self.total));
        Ok(())
    }

    /// Lets the clients finish, and checks their deliveries against the sends in `files`.
    fn judge(self, cluster: &Cluster, mut files: Vec<PathBuf>) -> Result<()> {
        self.await_count(self.total)?;
        files.push(self.remoting.kill()?);
        let mut history = load::history(cluster, AUDIT, &files)?;
        history.events.extend(as_events(self.grpc.deliveries(), &history.events)?);
        let complete_groups = [REMOTING, GRPC].map(|group| (group.to_owned(), AUDIT.to_owned())).into();
        let verdict = checker::check(&history, &Expect { complete_groups, ..Expect::default() });
        ensure!(verdict.clean(), "{verdict}");
        report(&verdict.to_string());
        Ok(())
    }
}

/// Adds to each gRPC delivery its queue and offset, which that client does not show.
fn as_events(deliveries: Vec<(String, String)>, stored: &[Event]) -> Result<Vec<Event>> {
    let places = HashMap::<_, _>::from_iter(stored.iter().filter_map(|event| match event {
        Event::Final { id, queue, offset, .. } => Some((id, (*queue, *offset))),
        _ => None,
    }));
    let event = |(id, hash)| {
        let (queue, offset) = *places.get(&id).with_context(|| format!("{BROKEN_PROMISE}: {id} is not stored"))?;
        let [process, group, topic] = [GRPC, GRPC, AUDIT].map(str::to_owned);
        let (t, tag, keys, user) = (monotonic_ns(), None, None, None);
        Ok(Event::Deliver { t, process, group, topic, queue, offset, id, hash, tag, keys, user, ordered: true })
    };
    deliveries.into_iter().map(event).collect()
}

/// Returns the number of messages that a topic has now.
fn kept(cluster: &Cluster, topic: &str) -> Result<u64> {
    let mut count = 0;
    for broker in cluster.brokers()? {
        let leader = &mut Connection::open(&cluster.await_leading(&broker)?)?;
        for queue in 0..QUEUES {
            count += load::max_offset(leader, topic, queue)? - load::min_offset(leader, topic, queue)?;
        }
    }
    Ok(count)
}

/// Kills the leader of a Raft group, and restarts the node once the group has a new leader.
fn kill_leader(cluster: &Cluster, broker: &str) -> Result<()> {
    let address = cluster.await_leading(broker)?;
    let node = cluster.nodes()?.into_iter().find(|node| node.groups[broker] == address).context("no node leads")?;
    cluster.kill(node.id)?;
    cluster.await_leading(broker)?;
    cluster.restart(node.id).map(drop)
}

/// Waits until all members have caught up, and the leaders have stopped moving.
fn await_calm(cluster: &Cluster) -> Result<()> {
    program::run(&mut cluster.admin(&["health", "--all-members", "--wait", "2m"])?)?;
    cluster.await_led(&[(1, 1), (2, 1), (3, 1)])
}

/// The short form of the drill below. A size limit stands in for the small disks.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn java_clients_read_a_topic_that_the_log_has_lost() {
    let store = TestStore::start().unwrap();
    let options = ["--segment-mib", "1", "--set", "retention_bytes=4MiB", "--set", "lag_hold_ms=1s"];
    let mut cluster = Cluster::builder().options(&store.options(&options)).start().unwrap();
    let producers = Producers::start(&cluster).unwrap();
    producers.await_bytes(48 << 20).unwrap();
    let sends = producers.stop().unwrap();
    kill_leader(&cluster, "broker-a").unwrap();
    await_calm(&cluster).unwrap();
    let is_trimmed = || Ok(cluster.total("ledgermq_log_retained_bytes")? < 9 * (6 << 20));
    await_that("the nine logs keep their limit", 2 * PATIENCE, is_trimmed).unwrap();

    let readers = Readers::start_in_outage(&cluster, &store, Duration::from_secs(3)).unwrap();
    readers.judge(&cluster, sends).unwrap();
    // So short a log can overtake its backup, which then needs a new checkpoint.
    let verify = ["backup", "verify", "--history"];
    let is_verified = || Ok(program::output(&mut cluster.admin(&verify)?)?.status.success());
    await_that("backup and history are intact", 2 * PATIENCE, is_verified).unwrap();
    replicas::judge(&mut cluster).unwrap();
}

/// Full disks must refuse sends while the store is away, and must lose no message of the history.
#[test]
#[ignore = "release: sends 3 GiB, and waits for the timers of the official clients"]
fn a_topic_of_ten_times_the_disks_is_read_whole_through_faults() {
    let _turn = alone::share().unwrap();
    let (store, disks) = (TestStore::start().unwrap(), Disks::sized(FileSystem::Ext4, DISK_BYTES).unwrap());
    let options = ["--groups", "3", "--secure", "--segment-mib", "2", "--set", "disk_keep_bytes=64MiB"];
    let mut cluster = Cluster::legacy(&store.options(&options)).start_in(disks.dir()).unwrap();
    let producers = Producers::start(&cluster).unwrap();
    producers.await_bytes(2 * DISK_BYTES).unwrap();
    store.cut_off().unwrap();
    report("the store is cut off under the producers");
    kill_leader(&cluster, "broker-a").unwrap();
    sleep(OUTAGE);
    producers.await_full_disks(&cluster).unwrap();
    store.bring_back().unwrap();
    for (disks_sent, broker) in [(5, "broker-b"), (8, "broker-c")] {
        producers.await_bytes(disks_sent * DISK_BYTES).unwrap();
        report(&format!("the topic would fill {disks_sent} disks"));
        kill_leader(&cluster, broker).unwrap();
    }
    producers.await_bytes(10 * DISK_BYTES).unwrap();
    let sends = producers.stop().unwrap();
    await_calm(&cluster).unwrap();

    let readers = Readers::start_in_outage(&cluster, &store, OUTAGE).unwrap();
    readers.await_count(1).unwrap();
    store.stall().unwrap();
    kill_leader(&cluster, "broker-a").unwrap();
    sleep(OUTAGE);
    assert!(!readers.counts().unwrap().contains(&readers.total), "a client has finished before the faults");
    store.bring_back().unwrap();
    for (quarters, broker) in [(1, "broker-b"), (2, "broker-c")] {
        readers.await_count(readers.total * quarters / 4).unwrap();
        kill_leader(&cluster, broker).unwrap();
    }
    await_calm(&cluster).unwrap();
    readers.judge(&cluster, sends).unwrap();
    await_that("the clicks expire", 2 * PATIENCE, || Ok(kept(&cluster, CLICKS)? == 0)).unwrap();
    replicas::judge(&mut cluster).unwrap();
}

//! Three Raft groups on unequal disks, and a restored backup: real processes must delete early only
//! what a majority needs deleted, and say so.

use std::time::Duration;

use anyhow::Result;
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that};
use ledgermq_tests::fault::{Disks, FileSystem};
use ledgermq_tests::wire::{self, Connection, code};
use ledgermq_tests::{alone, program};

const MIB: u64 = 1 << 20;

/// Five messages of this size fill a segment of 1 MiB.
const BODY_BYTES: usize = 200_000;

/// UPDATE_CONSUMER_OFFSET.
const COMMIT_OFFSET: i32 = 15;

/// Time in which a wrong deletion would happen.
const WRONG_DELETION: Duration = Duration::from_secs(4);

/// A topic that lives in one Raft group.
struct Topic<'a> {
    cluster: &'a Cluster,
    broker: &'a str,
    name: &'a str,
}

impl Topic<'_> {
    /// Repeats a request at the group's leader until it succeeds.
    fn call(&self, code: i32, fields: &[(&str, String)], body: &[u8]) -> Result<wire::Answer> {
        let mut answer = None;
        await_that("the leader answers", PATIENCE, || {
            let call = Connection::open(&self.cluster.await_leading(self.broker)?)?.call(code, fields, body);
            answer = call.ok().filter(|answer| answer.code == 0);
            Ok(answer.is_some())
        })?;
        Ok(answer.expect("the wait has ended"))
    }

    fn queue(&self) -> Vec<(&'static str, String)> {
        vec![("topic", self.name.to_owned()), ("queueId", "0".to_owned())]
    }

    fn send(&self, segments: usize) -> Result<()> {
        let (fields, body) = (wire::send_fields("tests", self.name, 0, ""), vec![7; BODY_BYTES]);
        (0..5 * segments).try_for_each(|_| self.call(code::SEND_V2, &fields, &body).map(drop))
    }

    fn consume_all(&self) -> Result<()> {
        let end = self.call(code::MAX_OFFSET, &self.queue(), &[])?.number("offset")?;
        let offset = vec![("consumerGroup", "billing".to_owned()), ("commitOffset", end.to_string())];
        self.call(COMMIT_OFFSET, &[self.queue(), offset].concat(), &[]).map(drop)
    }

    fn deleted(&self) -> Result<u64> {
        Ok(self.call(code::MIN_OFFSET, &self.queue(), &[])?.number("offset")?.unsigned_abs())
    }
}

fn admin(cluster: &Cluster, words: &[&str]) -> Result<String> {
    Ok(program::words(&program::output(&mut cluster.admin(words)?)?))
}

fn configure(cluster: &Cluster, broker: &str, setting: &str) -> Result<()> {
    program::run(&mut cluster.admin(&["config", "-g", broker, setting, "--yes"])?).map(drop)
}

/// One full disk must cost no message. Two full disks must take the consumed messages first, and
/// then those of the short retention, whichever node leads their group.
#[test]
fn three_groups_on_unequal_disks_lose_only_what_the_majority_needs() -> Result<()> {
    let _turn = alone::share()?;
    let disks = Disks::sized(FileSystem::Ext4, 512 * MIB)?;
    let options = ["--segment-mib", "1", "--set", "disk_keep_bytes=64MiB"];
    let cluster = Cluster::builder().options(&options).start_in(disks.dir())?;
    let [audit, orders, clicks] = [("broker-a", "Audit"), ("broker-b", "Orders"), ("broker-c", "Clicks")]
        .map(|(broker, name)| Topic { cluster: &cluster, broker, name });
    cluster.await_led(&[(1, 1), (2, 1), (3, 1)])?;
    configure(&cluster, audit.broker, "retention_ms=90d")?;
    configure(&cluster, clicks.broker, "retention_ms=1h")?;
    program::run(&mut cluster.admin(&["subscription", "set", "billing", "--tries", "3"])?)?;
    audit.send(4)?;
    clicks.send(50)?;
    orders.send(8)?;
    orders.consume_all()?;
    let deleted = || [&audit, &orders, &clicks].map(|topic| topic.deleted().unwrap());

    // Node 1 is nearly full, and a majority needs it while node 3 restarts.
    disks.fill(1, 85 * MIB)?;
    cluster.await_led(&[(1, 0)])?;
    cluster.kill(3)?;
    std::thread::sleep(WRONG_DELETION);
    cluster.restart(3)?;
    await_that("node 3 leads its group again", PATIENCE, || Ok(cluster.led()?[&3].contains(&clicks.broker.into())))?;
    assert_eq!(cluster.led()?[&1], [""; 0], "the nearly full node has taken a leadership back");
    assert_eq!(deleted(), [0; 3]);
    assert_eq!(cluster.total("ledgermq_retention_early_bytes_total")?, 0);

    disks.fill(2, 93 * MIB)?;
    await_that("messages are deleted", PATIENCE, || Ok(clicks.deleted()? >= 100 && orders.deleted()? >= 35))?;
    // Twice the reserve is 128 MiB, but each group keeps up to two deleted segments as spares.
    await_that("node 2 has room", PATIENCE, || Ok(cluster.figure(2, "ledgermq_disk_free_bytes")? >= 118 * MIB))?;
    assert!(audit.deleted()? == 0 && clicks.deleted()? < 245, "too much is deleted: {:?}", deleted());
    let counted = || cluster.total("ledgermq_retention_early_unconsumed_messages_total");
    await_that("the lost messages are counted", PATIENCE, || Ok(counted()? == clicks.deleted()?))?;
    let health = admin(&cluster, &["health"])?;
    let reports = |broker| health.lines().any(|line| line.contains(broker) && line.contains("deleted messages early"));
    assert_eq!([audit.broker, orders.broker, clicks.broker].map(reports), [false, true, true], "{health}");
    let logs = [cluster.log(2)?, cluster.log(3)?].concat();
    assert!(logs.lines().any(|line| line.contains("WARN") && line.contains("deleting messages early")), "{logs}");
    Ok(())
}

/// Messages that expire in a backup must survive the restore and further restarts, until the
/// operator has chosen a retention.
#[test]
fn a_restored_group_keeps_the_messages_that_expired_in_the_backup() -> Result<()> {
    let options = ["--segment-mib", "1", "--set", "retention_ms=7654321"];
    let cluster = Cluster::builder().nodes(1, "the only node stands for the restored one").options(&options).start()?;
    let orders = Topic { cluster: &cluster, broker: "broker-a", name: "Orders" };
    orders.send(3)?;
    cluster.kill(1)?;
    let config = cluster.dir().join("node-1/broker.toml");
    // A shorter retention stands in for the days in the backup.
    cluster.configure(1, "7654321", "1000")?;
    program::run(cluster.admin(&["raft", "unsafe-recover", "-g", orders.broker, "--yes", "-c"])?.arg(config))?;
    let mark = cluster.restart(1)?.data_dir.join("broker-a/restored");
    await_that("the pause is in the log", PATIENCE, || Ok(!mark.try_exists()?))?;
    cluster.kill(1)?;
    cluster.restart(1)?;
    let is_reported = || Ok(admin(&cluster, &["health"])?.contains("the restored messages that are older"));
    await_that("health reports the pause", PATIENCE, is_reported)?;
    std::thread::sleep(WRONG_DELETION / 2);
    assert_eq!(orders.deleted()?, 0);

    configure(&cluster, orders.broker, "retention_ms=1s")?;
    await_that("the pause ends", PATIENCE, || Ok(orders.deleted()? > 0)).map(drop)
}

//! Measures the sends of a cluster while 2 GiB move to another node.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ledgermq_client::{Client, ClientConfig, Message, Producer, ProducerConfig};
use ledgermq_tests::cluster::report;
use ledgermq_tests::site::{ADMIN, Site};
use ledgermq_tests::user::User;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::capacity::{disk_mib, fill};
use super::growing::{found, join, large, machines};

/// Interval between two sends, which makes 500 a second.
const SEND_INTERVAL: Duration = Duration::from_millis(2);

/// The size of the large group.
const MOVED_MIB: u64 = 2_048;

/// The default of `segment_bytes`.
const SEGMENT_MIB: u64 = 64;

/// The default of `admin balance set --copy-rate`.
const COPY_MIB_PER_SECOND: u64 = 50;

/// The receiver of a snapshot syncs this often.
const SYNCS_PER_MIB: usize = 4;

/// Length of a turn without a move. The copy takes about as long.
const CALM_TIME: Duration = Duration::from_secs(25);

/// Longest time for the moves off one node.
const MOVE_PATIENCE: Duration = Duration::from_secs(300);

/// Interval between two syncs of the probe that watches the disk.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// A sync of one page that takes this long shows a stall of the whole disk. The largest request of
/// a move takes a small part of this time.
const STALL_MIN: Duration = Duration::from_millis(30);

/// The latencies of the sends in one or more turns.
#[derive(Default)]
struct Latencies {
    all: Vec<Duration>,
    /// The sends that met no stall of the disk.
    unstalled: Vec<Duration>,
}

impl Latencies {
    fn new(sends: &[Range<Instant>], stalls: &[Range<Instant>]) -> Latencies {
        let took = |send: &Range<Instant>| send.end - send.start;
        let meets = |send: &Range<Instant>| stalls.iter().any(|stall| send.start < stall.end && stall.start < send.end);
        let unstalled = sends.iter().filter(|send| !meets(send)).map(took).collect();
        Latencies { all: sends.iter().map(took).collect(), unstalled }
    }

    fn append(&mut self, mut other: Latencies) {
        self.all.append(&mut other.all);
        self.unstalled.append(&mut other.unstalled);
    }

    fn summary(&mut self) -> String {
        let stalled_percent = 100.0 - 100.0 * self.unstalled.len() as f64 / self.all.len() as f64;
        let (all, unstalled) = (p99(&mut self.all), p99(&mut self.unstalled));
        format!(
            "p99 {all:.1?}; {stalled_percent:.2} % of the sends met a stall of the disk, the others have {unstalled:.1?}"
        )
    }
}

/// Syncs one page of `file` again and again, and returns the times in which the disk stalled. A
/// virtual disk can stall without any load, and one stall of 300 ms decides the p99 of a turn.
fn probe_disk(file: &File, is_over: &AtomicBool) -> io::Result<Vec<Range<Instant>>> {
    let mut stalls = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let began = Instant::now();
        file.write_all_at(&[1; 4_096], 0)?;
        file.sync_data()?;
        if began.elapsed() >= STALL_MIN {
            stalls.push(began..Instant::now());
        }
        thread::sleep(PROBE_INTERVAL);
    }
    Ok(stalls)
}

/// Sends at a fixed rate, with the client's default settings.
struct Sender {
    probe: File,
    producer: Producer,
    runtime: Runtime,
}

impl Sender {
    fn new(site: &Site) -> Result<Sender> {
        let runtime = Runtime::new()?;
        let config = ClientConfig::new(site.namesrvs().split(';')).with_user(ADMIN, &User::named(ADMIN).password);
        let producer =
            runtime.block_on(async { anyhow::Ok(Client::new(config)?.producer(ProducerConfig::new("p"))?) })?;
        Ok(Sender { probe: File::create(site.path(2, "probe"))?, producer, runtime })
    }

    /// Returns the latencies of the sends during `work`. A slow send delays no later one, and a
    /// failed send is an error.
    fn during(&self, work: impl FnOnce() -> Result<()>) -> Result<Latencies> {
        let is_over = Arc::new(AtomicBool::new(false));
        let (producer, stops) = (self.producer.clone(), Arc::clone(&is_over));
        let sending = self.runtime.spawn(async move {
            let (mut sends, mut turns) = (JoinSet::new(), tokio::time::interval(SEND_INTERVAL));
            while !stops.load(Ordering::Relaxed) {
                let (due, producer) = (turns.tick().await, producer.clone());
                let message = Message::new("Orders", vec![b'm'; 1_024]);
                sends.spawn(
                    async move { Box::pin(producer.send(&message)).await.map(|_| due.into_std()..Instant::now()) },
                );
            }
            sends.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()
        });
        let (probe, stops) = (self.probe.try_clone()?, Arc::clone(&is_over));
        let probing = thread::spawn(move || probe_disk(&probe, &stops));
        let worked = work();
        is_over.store(true, Ordering::Relaxed);
        worked?;
        Ok(Latencies::new(&self.runtime.block_on(sending)??, &probing.join().unwrap()?))
    }
}

fn p99(latencies: &mut [Duration]) -> Duration {
    *latencies.select_nth_unstable(latencies.len() * 99 / 100).1
}

/// Asks for the members once a second until `is_reached` holds. All turns do this, because each
/// question starts a process.
fn watch(site: &Site, is_reached: impl Fn(Duration, &[u8]) -> bool) -> Result<()> {
    let began = Instant::now();
    loop {
        thread::sleep(Duration::from_secs(1));
        // A group between two leaders is missing from the answer.
        let groups = machines(site).unwrap_or_default();
        if groups.len() == 3 && is_reached(began.elapsed(), &Vec::from_iter(groups.into_values().flatten())) {
            return Ok(());
        }
        ensure!(began.elapsed() < MOVE_PATIENCE, "the moves do not end");
    }
}

/// Copies 2 GiB of the large group's log to a plain file, at the rate of a move. All machines of
/// the site share one disk, so a move must slow the sends at least as much as this copy does.
fn copy_plainly(site: &Site, turn: u8) -> Result<()> {
    let mut log: Box<dyn Read> = Box::new(io::empty());
    for segment in fs::read_dir(site.path(2, "data/broker-a/log"))? {
        log = Box::new(log.chain(File::open(segment?.path())?));
    }
    let (mut file, began) = (File::create(site.path(2, &format!("plain-{turn}")))?, Instant::now());
    let mut piece = vec![0; (1 << 20) / SYNCS_PER_MIB];
    for copied_mib in 1..=MOVED_MIB {
        for _ in 0..SYNCS_PER_MIB {
            log.read_exact(&mut piece)?;
            file.write_all(&piece)?;
            file.sync_data()?;
        }
        thread::sleep(Duration::from_millis(copied_mib * 1_000 / COPY_MIB_PER_SECOND).saturating_sub(began.elapsed()));
    }
    Ok(())
}

#[test]
#[ignore = "measurement: latencies beside a move"]
fn no_send_fails_while_two_gibibytes_move() -> Result<()> {
    let site = found(large()?, &format!("segment_bytes = '{SEGMENT_MIB}MiB'"))?;
    site.run(&["admin", "balance", "pause"])?;
    join(&site, 4)?;
    site.run(&["admin", "topic", "create", "Orders"])?;
    site.run(&["admin", "topic", "create", "Bulk", "--broker", "broker-a"])?;
    fill(&site, "Bulk", MOVED_MIB)?;
    site.await_whole()?;
    let sender = Sender::new(&site)?;
    let calm_turn = || watch(&site, |elapsed, _| elapsed >= CALM_TIME);

    // The machines 1 and 4 share a zone, so all replicas go from one to the other and back.
    let mut pooled = ["without a move", "during a move", "until the old replicas are deleted", "beside a plain copy"]
        .map(|phase| (phase, Latencies::default()));
    for (turn, leaver) in [(1, 1), (2, 4), (3, 1)] {
        let name = format!("mq-{leaver}");
        // A disk stays slow for a while after many writes. That would make a move look cheap.
        sender.during(calm_turn)?;
        let calm = sender.during(calm_turn)?;
        let began = Instant::now();
        let moving = sender.during(|| {
            site.run(&["admin", "node", "remove", &name, "--no-wait", "--yes"])?;
            watch(&site, |_, members| !members.contains(&leaver))
        })?;
        let took = began.elapsed();
        let after = sender.during(|| {
            site.run(&["admin", "node", "remove", &name, "--yes"])?;
            // The deletion of the files goes on, and must not slow the next turn without a move.
            watch(&site, |_, _| disk_mib(&site, leaver).is_ok_and(|mib| mib < SEGMENT_MIB))
        })?;
        site.run(&["admin", "node", "keep", &name])?;
        let plain = sender.during(|| {
            thread::scope(|scope| {
                let copier = scope.spawn(|| copy_plainly(&site, turn));
                watch(&site, |_, _| copier.is_finished()).and(copier.join().unwrap())
            })
        })?;
        report(&format!("drill: turn {turn}: the move took {took:.0?}"));
        for ((phase, all), mut latencies) in pooled.iter_mut().zip([calm, moving, after, plain]) {
            report(&format!("drill: turn {turn}, {phase}: {}", latencies.summary()));
            all.append(latencies);
        }
    }
    for (phase, all) in &mut pooled {
        report(&format!("drill: no send failed in any turn {phase}: {}", all.summary()));
    }
    Ok(())
}

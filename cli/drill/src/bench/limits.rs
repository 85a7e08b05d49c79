//! Measures the machine's limits in the same run as the cluster: the loopback round trip, and
//! synced writes to the data folder's disk.
//!
//! Measuring the machine's disk and loopback speed takes only about three seconds on one thread,
//! with the cluster idle. A benchmark result means little without these figures, because a virtual
//! machine's disk speed varies by the hour.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;

use super::tally::{Latencies, Percentiles};

/// Maximum duration of each measurement of the machine's loopback or disk speed.
const PART_MAX: Duration = Duration::from_millis(700);

/// Maximum number of round trips or synced writes in each measurement of the machine's speed.
const ROUNDS_MAX: usize = 5_000;

/// Payload size of a loopback round trip, in bytes.
const ECHO_LEN: usize = 1_024;

/// Sizes in bytes of the synced writes with which the disk is measured.
const WRITE_LENS: [usize; 3] = [4 << 10, 64 << 10, 1 << 20];

/// Size of the scratch file, which is overwritten repeatedly like a reused log segment.
const FILE_LEN: usize = 32 << 20;

/// Name of the scratch file.
const FILE_NAME: &str = "bench-limits.tmp";

/// The disk counts as recovered from heavy writing once no small synced write has exceeded this
/// latency for [`CALM_FOR`].
const CALM_SYNC_MAX: Duration = Duration::from_millis(20);

/// Time that the disk must stay fast to count as recovered. It exceeds the usual gap between two
/// stalls.
const CALM_FOR: Duration = Duration::from_secs(10);

/// Pause between two writes that test whether the disk is fast again.
const CALM_PAUSE: Duration = Duration::from_millis(5);

/// Measured disk and loopback performance of the machine, which limits what a cluster can achieve.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Limits {
    /// Number of processors.
    pub(crate) cpus: usize,
    /// Round-trip time of 1 KiB over a loopback connection between two threads.
    pub(crate) loopback: Percentiles,
    /// Results for individually synced writes to a preallocated file, one entry per size.
    pub(crate) disk: Vec<SyncedWrites>,
}

/// Measured disk performance for writes of one size, each followed by `fdatasync`.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct SyncedWrites {
    /// Size of each write in bytes.
    pub(crate) bytes: usize,
    /// Latency of `pwrite` plus `fdatasync`.
    pub(crate) latency: Percentiles,
    /// Synced disk writes per second.
    pub(crate) per_second: f64,
    /// Throughput of the synced disk writes, in megabytes (10^6 bytes) per second.
    pub(crate) megabytes_per_second: f64,
}

impl Limits {
    /// Measures the machine's loopback and disk performance, using the disk that holds `folder`.
    /// Blocks for a few seconds.
    ///
    /// # Errors
    /// Fails if the folder is not writable or loopback does not work.
    pub(crate) fn measure(folder: &Path) -> Result<Limits> {
        let loopback = loopback().context("cannot measure the speed of the loopback network")?;
        let disk = disk(folder).with_context(|| {
            format!("cannot measure the speed of the disk that holds {} (--no-limits skips that)", folder.display())
        })?;
        let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Ok(Limits { cpus, loopback, disk })
    }

    /// Formats the machine's measured limits as lines of text.
    pub(crate) fn lines(&self) -> Vec<String> {
        let Percentiles { p50_us, p99_us, .. } = self.loopback;
        let mut lines = vec![format!(
            "limits of this machine, just now: {} processors\n  loopback, 1 KiB round trip: p50 {p50_us} us, p99 \
             {p99_us} us",
            self.cpus
        )];
        lines.extend(self.disk.iter().map(|disk| {
            format!(
                "  disk, write and fdatasync of {} KiB: p50 {} us, p99 {} us, {:.0}/s, {:.0} MB/s",
                disk.bytes >> 10,
                disk.latency.p50_us,
                disk.latency.p99_us,
                disk.per_second,
                disk.megabytes_per_second
            )
        }));
        lines
    }
}

/// Waits at most `longest` for the disk of `folder` to stop stalling, and returns whether it did.
/// After some GiB of writes, a virtual disk has repeated stalls of about 100 ms for the next 15 s,
/// even when idle.
///
/// # Errors
/// Fails if the folder is not writable.
pub(crate) fn await_calm(folder: &Path, longest: Duration) -> Result<bool> {
    let file = Scratch::create(folder).with_context(|| format!("cannot write to {}", folder.display()))?;
    let began = Instant::now();
    let mut calm_since = began;
    while calm_since.elapsed() < CALM_FOR {
        if began.elapsed() > longest {
            return Ok(false);
        }
        std::thread::sleep(CALM_PAUSE);
        let at = Instant::now();
        file.file.write_all_at(&[0x5a; WRITE_LENS[0]], 0)?;
        file.file.sync_data()?;
        if at.elapsed() > CALM_SYNC_MAX {
            calm_since = Instant::now();
        }
    }
    Ok(true)
}

fn loopback() -> Result<Percentiles> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut near = TcpStream::connect(listener.local_addr()?)?;
    let (mut far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let echo = std::thread::spawn(move || {
        let mut bytes = [0; ECHO_LEN];
        // Echo everything back until the measuring thread closes the connection.
        while far.read_exact(&mut bytes).is_ok() && far.write_all(&bytes).is_ok() {}
    });
    let mut bytes = [7; ECHO_LEN];
    let latencies = repeat(|| {
        near.write_all(&bytes)?;
        near.read_exact(&mut bytes)
    })?;
    drop(near);
    let _ = echo.join();
    latencies.1.percentiles().context("the loopback measurement completed no round trip")
}

fn disk(folder: &Path) -> Result<Vec<SyncedWrites>> {
    let file = Scratch::create(folder)?;
    WRITE_LENS
        .into_iter()
        .map(|bytes| {
            let block = vec![0x5a; bytes];
            let mut at = 0;
            let (seconds, latencies) = repeat(|| {
                file.file.write_all_at(&block, at as u64)?;
                at = (at + bytes) % FILE_LEN;
                file.file.sync_data()
            })?;
            let per_second = latencies.count() as f64 / seconds;
            Ok(SyncedWrites {
                bytes,
                latency: latencies.percentiles().context("the disk measurement completed no write")?,
                per_second,
                megabytes_per_second: per_second * bytes as f64 / 1e6,
            })
        })
        .collect()
}

/// Repeats `work` after a short warm-up, until `PART_MAX` has passed or it has run `ROUNDS_MAX`
/// times. Returns the elapsed seconds and the latencies.
fn repeat(mut work: impl FnMut() -> std::io::Result<()>) -> Result<(f64, Latencies)> {
    let began = Instant::now();
    while began.elapsed() < PART_MAX / 10 {
        work()?;
    }
    let mut latencies = Latencies::new();
    let began = Instant::now();
    for _ in 0..ROUNDS_MAX {
        let at = Instant::now();
        work()?;
        latencies.record(at.elapsed());
        if began.elapsed() > PART_MAX {
            break;
        }
    }
    Ok((began.elapsed().as_secs_f64(), latencies))
}

/// A temporary file that is deleted on drop.
struct Scratch {
    file: File,
    path: PathBuf,
}

impl Scratch {
    fn create(folder: &Path) -> Result<Scratch> {
        let path = folder.join(FILE_NAME);
        let file = OpenOptions::new().create(true).truncate(true).write(true).open(&path)?;
        let scratch = Scratch { file, path };
        scratch.file.write_all_at(&vec![0; FILE_LEN], 0)?;
        scratch.file.sync_all()?;
        Ok(scratch)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Measuring the machine's limits must give real figures and leave no file in the data folder.
    #[test]
    fn the_limits_are_measured_and_nothing_stays() {
        let folder = tempfile::tempdir().unwrap();
        let limits = Limits::measure(folder.path()).unwrap();
        assert!(limits.cpus > 0 && limits.loopback.p50_us > 0);
        assert_eq!(limits.disk.iter().map(|disk| disk.bytes).collect::<Vec<_>>(), WRITE_LENS);
        assert!(limits.disk.iter().all(|disk| disk.per_second > 0.0 && disk.latency.max_us >= disk.latency.p50_us));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        assert_eq!(limits.lines().len(), 4);
    }
}

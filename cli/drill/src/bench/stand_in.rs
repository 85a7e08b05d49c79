//! A synthetic load that reads files and uses CPU at given rates, without involving a broker.
//!
//! Reading a backlog uses the machine's disk and CPUs, and so delays other clients however good the
//! broker is. This synthetic load causes the same contention without a broker. The latency measured
//! while it runs is therefore the best that a broker on this machine could achieve.

use std::fs::File;
use std::hint::black_box;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use ledgermq_dledger::background;
use rustix::time::{ClockId, clock_gettime};

/// Size of one read in bytes: the amount that a broker fetches for a sequential reader of the log.
const PIECE_LEN: usize = 1 << 20;

/// Number of bytes that the synthetic CPU load checksums at a time. That takes some tens of
/// microseconds, about as long as handling one message.
const COMPUTED_LEN: usize = 64 << 10;

/// Sleep time of a load thread that has used more than its share of CPU and disk so far.
const PAUSE: Duration = Duration::from_millis(1);

/// The share of the machine's CPU and disk that the synthetic load uses.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    /// Fraction of the machine's total CPU time that the synthetic load uses, 0 to 1.
    pub(super) processors: f64,
    /// Disk read rate of the synthetic load, in MB (10^6 bytes) per second.
    pub(super) megabytes_per_second: f64,
}

/// The running synthetic CPU and disk load. It ends when stopped or dropped.
pub(super) struct StandIn {
    stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Result<f64>>>,
}

impl StandIn {
    /// Starts one thread per processor. The first thread also reads `files` in an endless cycle.
    pub(super) fn start(files: Vec<PathBuf>, share: Share) -> Result<StandIn> {
        let mut load = StandIn { stopping: Arc::default(), threads: Vec::new() };
        let mut files = Some(files);
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            let (stopping, files) = (Arc::clone(&load.stopping), files.take().unwrap_or_default());
            // Run the synthetic load at low priority. The latency measured while it runs is the
            // baseline for judging the broker, and a needlessly high baseline would make the broker
            // look too good.
            let started = background::spawn("stand-in", move || take(&stopping, &files, share));
            load.threads.push(started.context("cannot start a thread")?);
        }
        Ok(load)
    }

    /// Stops the load and returns the megabytes that it read.
    pub(super) fn stop(mut self) -> Result<f64> {
        self.stopping.store(true, Ordering::Relaxed);
        let mut megabytes = 0.0;
        for thread in self.threads.drain(..) {
            megabytes += thread.join().map_err(|_| {
                anyhow!(
                    "a thread that generates the synthetic disk and CPU load \
                panicked"
                )
            })??;
        }
        Ok(megabytes)
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Relaxed);
    }
}

/// Runs one thread of the synthetic load until `stopping` is set: uses CPU and reads `files` at the
/// rates in `share`. Returns the megabytes read.
fn take(stopping: &AtomicBool, files: &[PathBuf], share: Share) -> Result<f64> {
    let (began, spent_before) = (Instant::now(), processor_time());
    let mut piece = vec![1; PIECE_LEN];
    let mut computed = 0;
    let mut next_files = files.iter().cycle();
    let (mut file, mut bytes) = (None, 0);
    while !stopping.load(Ordering::Relaxed) {
        let seconds = began.elapsed().as_secs_f64();
        if !files.is_empty() && (bytes as f64) < share.megabytes_per_second * 1e6 * seconds {
            let (path, open) = match &mut file {
                Some(open) => open,
                None => {
                    let path = next_files.next().context("there is no file for the synthetic disk load to read")?;
                    let open = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
                    file.insert((path, open))
                }
            };
            let read = open.read(&mut piece).with_context(|| format!("cannot read {}", path.display()))?;
            bytes += read;
            if read == 0 {
                file = None;
            }
        } else if (processor_time() - spent_before).as_secs_f64() < share.processors * seconds {
            let part = &piece[computed..computed + COMPUTED_LEN];
            black_box(part.iter().fold(0_u32, |sum, &byte| sum.rotate_left(1) ^ u32::from(byte)));
            computed = (computed + COMPUTED_LEN) % PIECE_LEN;
        } else {
            thread::sleep(PAUSE);
        }
    }
    Ok(bytes as f64 / 1e6)
}

/// Returns the CPU time that this thread has used.
fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The synthetic disk load must really read its files, but no faster than requested. Otherwise
    /// latencies measured while it runs would be useless as a baseline.
    #[test]
    fn it_reads_and_computes_no_more_than_its_share() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("0");
        std::fs::write(&path, vec![7; 3 * PIECE_LEN / 2]).unwrap();
        let share = Share { processors: 0.0, megabytes_per_second: 100.0 };
        // Retry with ever longer runs: the synthetic load has low priority, so on a busy machine it
        // may read nothing in a short run.
        let reads_its_file = (0..9).any(|doublings| {
            let began = Instant::now();
            let load = StandIn::start(vec![path.clone()], share).unwrap();
            thread::sleep(Duration::from_millis(100 << doublings));
            let read = load.stop().unwrap();
            let due = 100.0 * began.elapsed().as_secs_f64();
            assert!(read < due + 2.0, "{read} MB were read where {due} were due");
            read > 1.5
        });
        assert!(reads_its_file);
    }
}

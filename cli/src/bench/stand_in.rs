//! A load that asks nothing of a broker: it reads files and computes, as much of both as it is told.
//!
//! Who shares a machine with a reader of a backlog waits for the disk and for processors, whatever the broker does. How long, is
//! measured beside this load: it is the bound of what a broker on this machine can give.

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

/// Bytes of a read: what a broker fetches for somebody who goes through a log.
const PIECE_LEN: usize = 1 << 20;

/// Bytes that are computed over at a time: some ten microseconds, as a message or an answer takes.
const COMPUTED_LEN: usize = 64 << 10;

/// Shortest sleep of a thread that is ahead of its share.
const PAUSE: Duration = Duration::from_millis(1);

/// How much of the machine is taken.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    /// Of all processors' time, 0 to 1.
    pub(super) processors: f64,
    /// MB (10^6) read a second.
    pub(super) megabytes_per_second: f64,
}

/// The load, until it is stopped or dropped.
pub(super) struct StandIn {
    stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Result<f64>>>,
}

impl StandIn {
    /// Starts a thread for each processor; the first of them reads `files` one after the other, again and again.
    pub(super) fn start(files: Vec<PathBuf>, share: Share) -> Result<StandIn> {
        let mut load = StandIn { stopping: Arc::default(), threads: Vec::new() };
        let mut files = Some(files);
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            let (stopping, files) = (Arc::clone(&load.stopping), files.take().unwrap_or_default());
            // It lets others go first, so it disturbs no more than it must, and the bound is none too easy.
            let started = background::spawn("stand-in", move || take(&stopping, &files, share));
            load.threads.push(started.context("cannot start a thread")?);
        }
        Ok(load)
    }

    /// Ends it; gives the megabytes that it read.
    pub(super) fn stop(mut self) -> Result<f64> {
        self.stopping.store(true, Ordering::Relaxed);
        let mut megabytes = 0.0;
        for thread in self.threads.drain(..) {
            megabytes += thread.join().map_err(|_| anyhow!("a thread of the stand-in was lost"))??;
        }
        Ok(megabytes)
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Relaxed);
    }
}

/// Takes a share of a processor, and reads as much as is due; gives the megabytes.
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
                    let path = next_files.next().context("there is a file")?;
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

/// Processor time that this thread has used.
fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Would break: a bound that was measured beside nothing, or beside much more than the reader took.
    #[test]
    fn it_reads_and_computes_no_more_than_its_share() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("0");
        std::fs::write(&path, vec![7; 3 * PIECE_LEN / 2]).unwrap();
        let share = Share { processors: 0.0, megabytes_per_second: 100.0 };
        // Its threads let all others go first, so a busy machine needs a longer try.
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

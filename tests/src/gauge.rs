//! How long this machine keeps a program waiting while a test runs. Bounds on time are measured against that.
//!
//! A thread sleeps, writes a byte and syncs it, again and again. A broker needs the same for each step: a processor and the disk.

use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;

/// Pause between two probes.
const PAUSE: Duration = Duration::from_millis(50);

/// How many stalls in a row a bound allows for. A fail-over takes about so many wake-ups and syncs.
const STALLS: u32 = 10;

/// Probes the machine until it is dropped.
#[derive(Debug)]
pub struct Gauge {
    worst_us: Arc<AtomicU64>,
}

impl Gauge {
    /// Starts to probe the processors, and the disk of temporary files.
    pub fn start() -> Result<Gauge> {
        let worst_us = Arc::new(AtomicU64::new(0));
        let (file, owner) = (tempfile::tempfile()?, Arc::downgrade(&worst_us));
        std::thread::Builder::new().name("gauge".into()).spawn(move || {
            while let Some(worst_us) = owner.upgrade() {
                let began = Instant::now();
                std::thread::sleep(PAUSE);
                file.write_all_at(b"x", 0).and_then(|()| file.sync_data()).expect("the gauge cannot write its file");
                worst_us.fetch_max(began.elapsed().saturating_sub(PAUSE).as_micros() as u64, Ordering::Relaxed);
            }
        })?;
        Ok(Gauge { worst_us })
    }

    /// The longest time that a probe was kept waiting.
    pub fn worst_stall(&self) -> Duration {
        Duration::from_micros(self.worst_us.load(Ordering::Relaxed))
    }

    /// Stretches a bound that holds on an idle machine by the stalls of this one. Call it after the measurement.
    pub fn stretch(&self, bound: Duration) -> Duration {
        bound + self.worst_stall() * STALLS
    }
}

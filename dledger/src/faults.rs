//! Faults that a running node plays on request, for drills: a network that loses what nodes say to each other, a disk that is slow,
//! full or broken, a clock that is off.
//!
//! ```text
//! a drill ──► the layer above ──► Faults ◄── raft loop: messages, the clock     log-io: write jobs
//!                                        ◄── the layer above: free space, requests that members pass on
//! ```
//! Each ends by itself, whatever becomes of the drill. Where none is played a look costs a load.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Longest time that a fault may be played.
pub const FAULT_TIME_MAX: Duration = Duration::from_secs(600);

/// Faults at a time.
const FAULTS_MAX: usize = 16;

/// How often a write job that waits for a slow disk looks whether that is over.
const WAIT_STEP: Duration = Duration::from_millis(20);

/// What can be played.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// What this node says to the others is lost.
    Mute,
    /// What the others say to this node is lost.
    Deaf,
    /// Each write job of the log waits for so long.
    SlowDisk(Duration),
    /// The next write job of the log fails, which ends the process.
    BadDisk,
    /// The disk has no free space.
    FullDisk,
    /// The wall clock is ahead by so many ms, or behind.
    ClockOff(i64),
}

/// The faults that a node plays now.
#[derive(Debug, Default)]
pub struct Faults {
    /// Mirror of `played`, to look at without a lock.
    any: AtomicBool,
    played: Mutex<Vec<(Fault, Instant)>>,
}

impl Faults {
    /// Plays a fault for a while, at most [`FAULT_TIME_MAX`]. `false` when too many are played already.
    pub fn play(&self, fault: Fault, time: Duration) -> bool {
        let mut played = self.played.lock();
        played.retain(|(_, end)| *end > Instant::now());
        if played.len() >= FAULTS_MAX {
            return false;
        }
        played.push((fault, Instant::now() + time.min(FAULT_TIME_MAX)));
        self.any.store(true, Ordering::Release);
        true
    }

    /// Ends all of them.
    pub fn end(&self) {
        self.played.lock().clear();
        self.any.store(false, Ordering::Release);
    }

    /// Whether what this node says to others is lost.
    pub fn is_mute(&self) -> bool {
        self.find(|fault| (fault == Fault::Mute).then_some(())).is_some()
    }

    /// Whether what others say to this node is lost.
    pub fn is_deaf(&self) -> bool {
        self.find(|fault| (fault == Fault::Deaf).then_some(())).is_some()
    }

    /// Whether the disk is to be taken for full.
    pub fn has_full_disk(&self) -> bool {
        self.find(|fault| (fault == Fault::FullDisk).then_some(())).is_some()
    }

    /// What is to be added to the wall clock, in ms.
    pub fn clock_off_ms(&self) -> i64 {
        self.find(|fault| if let Fault::ClockOff(ms) = fault { Some(ms) } else { None }).unwrap_or(0)
    }

    /// In front of a write job: waits, or fails, as the disk is to.
    pub(crate) fn before_write(&self) -> io::Result<()> {
        let began = Instant::now();
        loop {
            if self.find(|fault| (fault == Fault::BadDisk).then_some(())).is_some() {
                return Err(io::Error::other("a drill has this disk fail"));
            }
            let delay = self.find(|fault| if let Fault::SlowDisk(delay) = fault { Some(delay) } else { None });
            let left = delay.unwrap_or_default().saturating_sub(began.elapsed());
            if left.is_zero() {
                return Ok(());
            }
            std::thread::sleep(left.min(WAIT_STEP));
        }
    }

    fn find<T>(&self, pick: impl Fn(Fault) -> Option<T>) -> Option<T> {
        if !self.any.load(Ordering::Acquire) {
            return None;
        }
        let mut played = self.played.lock();
        played.retain(|(_, end)| *end > Instant::now());
        self.any.store(!played.is_empty(), Ordering::Release);
        played.iter().find_map(|(fault, _)| pick(*fault))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Would break: a cluster that goes on after a drill whose driver has died.
    #[test]
    fn faults_end_by_themselves_and_at_once_when_asked_to() {
        let faults = Faults::default();
        assert!(faults.play(Fault::Mute, Duration::ZERO));
        assert!(!faults.is_mute());
        assert!(faults.play(Fault::ClockOff(-7), Duration::MAX) && faults.play(Fault::Deaf, Duration::MAX));
        assert_eq!((faults.is_mute(), faults.is_deaf(), faults.clock_off_ms()), (false, true, -7));
        faults.end();
        assert_eq!((faults.is_deaf(), faults.clock_off_ms()), (false, 0));
        let played = (0..=FAULTS_MAX).filter(|_| faults.play(Fault::FullDisk, Duration::MAX)).count();
        assert_eq!(played, FAULTS_MAX);
    }

    /// Would break: the writer going on as if nothing was, or never again.
    #[test]
    fn a_write_job_waits_no_longer_than_the_disk_is_slow() {
        let faults = Faults::default();
        let (delay, time) = (Duration::from_secs(3_600), Duration::from_millis(60));
        let began = Instant::now();
        faults.play(Fault::SlowDisk(delay), time);
        faults.before_write().unwrap();
        assert!(began.elapsed() >= time);
        faults.play(Fault::BadDisk, delay);
        assert!(faults.before_write().is_err());
    }
}

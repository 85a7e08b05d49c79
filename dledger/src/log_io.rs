//! The log-io thread, one per group, so that no group waits for another group's sync. It writes the
//! queued jobs and syncs the log once. New jobs queue up during a sync, so the batch size adapts to
//! the disk.
//!
//! A write or sync error ends the process before another message is sent. After a failed fsync the
//! page cache shows data that the disk does not have, and a retry would succeed without having
//! written it.

use std::io;
use std::time::{Duration, Instant};

use crate::faults::Faults;
use crate::group::WriteTask;
use crate::log::meta::FirstFrame;
use crate::log::writer::LogWriter;
use crate::queue::{QueueReceiver, RecvError};
use crate::types::FramePos;

/// Maximum frame bytes between two syncs of a group. Recovery treats a hole within this span as a
/// torn write job.
pub const JOB_BYTES_MAX: u64 = 8 << 20;

/// Maximum time that a written frame waits for its sync, with asynchronous flush.
pub const ASYNC_INTERVAL: Duration = Duration::from_millis(10);

/// Unsynced log bytes at which a group with asynchronous flush is synced at once.
pub const ASYNC_BYTES_MAX: u64 = 4 << 20;

/// A request to the log-io thread.
pub(crate) enum IoRequest {
    /// Write a job.
    Write(Box<WriteTask>),
    /// Remove the log before this frame.
    RemoveBefore(FirstFrame),
}

/// Writes and syncs one group's jobs in order. Returns the last job's number and the last durable
/// frame. Jobs share a sync while they stay below [`JOB_BYTES_MAX`] together.
///
/// # Errors
/// Fails if the disk fails. Nothing may be retried then, and this replica must send no further
/// message.
pub fn carry_out(writer: &mut LogWriter, tasks: &[WriteTask]) -> io::Result<Option<(u64, FramePos)>> {
    write(writer, tasks)?;
    sync(writer, tasks)
}

/// Writes the jobs: the first half of [`carry_out`]. The simulator lets time pass, and crashes
/// nodes, between the halves.
///
/// # Errors
/// Fails if the disk fails. Nothing may be retried then, and this replica must send no further
/// message.
pub fn write(writer: &mut LogWriter, tasks: &[WriteTask]) -> io::Result<()> {
    let mut unsynced = 0;
    for task in tasks {
        let bytes: u64 = task.job.frames.iter().map(|frame| u64::from(frame.at.len)).sum();
        if unsynced > 0 && unsynced + bytes > JOB_BYTES_MAX {
            writer.sync()?;
            unsynced = 0;
        }
        writer.write(&task.job)?;
        unsynced += bytes;
    }
    Ok(())
}

/// Syncs the jobs: the second half of [`carry_out`]. With asynchronous flush, appended frames are
/// only published, but terms, votes, membership changes and truncations are still synced.
///
/// # Errors
/// Fails if the disk fails. Nothing may be retried then, and this replica must send no further
/// message.
pub fn sync(writer: &mut LogWriter, tasks: &[WriteTask]) -> io::Result<Option<(u64, FramePos)>> {
    let Some(last) = tasks.last() else {
        return Ok(None);
    };
    let lazy = writer.meta().async_flush && tasks.iter().all(|task| task.job.is_frames_only());
    let durable = if lazy { writer.publish_written() } else { writer.sync()? };
    assert_eq!(durable.index, last.tail.index, "the log does not end at the job's last frame");
    Ok(Some((last.number, durable)))
}

/// The deadline for the next sync of a group with asynchronous flush, if it has unsynced frames.
#[derive(Default)]
struct SyncDeadline(Option<Instant>);

impl SyncDeadline {
    /// Updates the deadline for the next sync after write jobs have run.
    fn note(&mut self, writer: &LogWriter) {
        match writer.unsynced_bytes() {
            0 => self.0 = None,
            bytes if bytes >= ASYNC_BYTES_MAX => self.0 = Some(Instant::now()),
            _ => self.0 = Some(self.0.unwrap_or_else(|| Instant::now() + ASYNC_INTERVAL)),
        }
    }
}

/// Serves `requests` until their queue is closed. `report` is called with the job number and the
/// last durable frame.
pub(crate) fn run(
    writer: &mut LogWriter,
    requests: &QueueReceiver<IoRequest>,
    faults: &Faults,
    mut report: impl FnMut(u64, FramePos),
) -> io::Result<()> {
    let (mut tasks, mut unsynced) = (Vec::new(), SyncDeadline::default());
    loop {
        let first = match requests.recv(unsynced.0.map(|at| at.saturating_duration_since(Instant::now()))) {
            Ok(first) => Some(first),
            Err(RecvError::Late) => None,
            Err(RecvError::Ended) => return Ok(()),
        };
        let mut removal = None;
        for request in first.into_iter().chain(std::iter::from_fn(|| requests.try_recv())) {
            match request {
                IoRequest::Write(task) => tasks.push(*task),
                IoRequest::RemoveBefore(first) => removal = Some(first),
            }
        }
        if !tasks.is_empty() {
            faults.before_write()?;
        }
        if let Some((number, durable)) = carry_out(writer, &tasks)? {
            report(number, durable);
        }
        tasks.clear();
        unsynced.note(writer);
        if unsynced.0.take_if(|at| *at <= Instant::now()).is_some() {
            writer.sync()?;
        }
        // Remove files only after the jobs are reported, so that commits do not wait for that.
        if let Some(first) = removal {
            writer.remove_before(first)?;
        }
    }
}

//! Tests that the apply thread keeps running while a checkpoint is made or removed.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};

use super::{GROUP, bed, snapshot_source};
use crate::apply::{self, Applier, FlushBy};
use crate::group::{ApplyTask, Flush};
use crate::inbox::ApplyRequest;
use crate::queue::queue;
use crate::seam::{AppliedState, ApplyError, CheckpointJob, Membership, StateMachine};
use crate::types::{Frame, FrameKind, FramePos};

const PATIENCE: Duration = Duration::from_secs(30);

/// A state machine whose checkpoint job signals its start, then blocks until the test releases it.
struct Slow {
    at: FramePos,
    is_flush_due: bool,
    begun: Sender<()>,
    may_end: Receiver<()>,
}

impl StateMachine for Slow {
    fn applied(&self) -> AppliedState {
        AppliedState { at: self.at, membership: None }
    }
    fn replay_from(&self) -> u64 {
        self.at.index
    }
    fn apply(&mut self, _frame: &Frame) -> Result<(), ApplyError> {
        Ok(())
    }
    fn commit_round(&mut self, applied: FramePos, _membership: Option<&Membership>) -> Result<(), ApplyError> {
        self.at = applied;
        Ok(())
    }
    fn flush(&mut self) -> Result<(), ApplyError> {
        self.is_flush_due = false;
        Ok(())
    }
    fn flush_due(&self) -> bool {
        self.is_flush_due
    }
    fn digest(&self) -> Result<u64, ApplyError> {
        Ok(0)
    }
    fn begin_checkpoint(&mut self, _dir: &Path) -> Result<Option<CheckpointJob>, ApplyError> {
        let (begun, may_end) = (self.begun.clone(), self.may_end.clone());
        Ok(Some(Box::new(move || {
            begun.send(()).unwrap();
            let _ = may_end.recv();
            Ok(Vec::new())
        })))
    }
}

/// Making a checkpoint must not block the apply thread. The files of 50,000 queues would take
/// seconds.
#[test]
fn rounds_go_on_while_a_checkpoint_is_made() {
    let mut bed = bed(1, 200);
    let (snapshot_source, manifest) = snapshot_source(&mut bed);
    let snapshot_source = Arc::new(snapshot_source);
    let ((begun, has_begun), (end, may_end)) = (bounded(1), bounded(1));
    let mut applier = Applier::new(GROUP, Slow { at: manifest.tail, is_flush_due: false, begun, may_end });
    applier.flush_by(FlushBy::Thread, Flush::Sync);
    let ((requests, requested), (report, reports), (done, made)) = (queue(), unbounded(), unbounded());
    let applying = std::thread::spawn(move || apply::run(&mut applier, &requested, |at, _| report.send(at).unwrap()));
    let ask = |request| assert!(requests.send(request).is_ok());

    let done = Box::new(move |checkpoint| drop(done.send(checkpoint)));
    ask(ApplyRequest::Checkpoint(Arc::clone(&snapshot_source), manifest.first, done));
    has_begun.recv_timeout(PATIENCE).unwrap();
    assert_eq!(bed.fs.list(snapshot_source.folder()).unwrap(), [""; 0], "the former checkpoint is removed first");
    let next = FramePos { index: manifest.tail.index + 1, ..manifest.tail };
    let frame = Frame { at: next, kind: FrameKind::Noop, records: 0, payload: bytes::Bytes::new() };
    ask(ApplyRequest::Apply(ApplyTask { frames: vec![(frame, None)], restore: None }));
    while reports.recv_timeout(PATIENCE).expect("the round is applied") != next {}
    end.send(()).unwrap();
    assert_eq!(made.recv_timeout(PATIENCE).unwrap().unwrap().at, manifest.tail);

    ask(ApplyRequest::DropCheckpoint(Arc::clone(&snapshot_source)));
    requests.close();
    assert!(applying.join().unwrap().is_ok());
    assert!(!bed.fs.try_exists(snapshot_source.folder()).unwrap());
}

/// Removing a checkpoint must not block the apply thread, even while the removal waits for a job
/// that is still creating the checkpoint's files.
#[test]
fn rounds_go_on_before_a_checkpoint_is_removed() {
    let mut bed = bed(1, 200);
    let (snapshot_source, manifest) = snapshot_source(&mut bed);
    let snapshot_source = Arc::new(snapshot_source);
    let ((begun, has_begun), (end, may_end)) = (bounded(1), bounded(1));
    let mut applier = Applier::new(GROUP, Slow { at: manifest.tail, is_flush_due: false, begun, may_end });
    let ((requests, requested), (report, reports)) = (queue(), unbounded());
    let applying = std::thread::spawn(move || apply::run(&mut applier, &requested, |at, _| report.send(at).unwrap()));
    let ask = |request| assert!(requests.send(request).is_ok());

    ask(ApplyRequest::Checkpoint(Arc::clone(&snapshot_source), manifest.first, Box::new(|_| ())));
    has_begun.recv_timeout(PATIENCE).unwrap();
    ask(ApplyRequest::DropCheckpoint(Arc::clone(&snapshot_source)));
    let next = FramePos { index: manifest.tail.index + 1, ..manifest.tail };
    let frame = Frame { at: next, kind: FrameKind::Noop, records: 0, payload: bytes::Bytes::new() };
    ask(ApplyRequest::Apply(ApplyTask { frames: vec![(frame, None)], restore: None }));
    while reports.recv_timeout(PATIENCE).expect("the round is applied") != next {}
    assert!(bed.fs.try_exists(snapshot_source.folder()).unwrap(), "the apply thread has removed the folder");

    end.send(()).unwrap();
    requests.close();
    assert!(applying.join().unwrap().is_ok());
    assert!(!bed.fs.try_exists(snapshot_source.folder()).unwrap());
}

/// A due flush of the state must run even if no further entries are applied. Otherwise a quiet
/// group would keep its old segments.
#[test]
fn a_due_flush_waits_for_no_round() {
    let ((begun, _), (_, may_end)) = (bounded(1), bounded(1));
    let machine = Slow { at: bed(1, 1).writer.tail(), is_flush_due: true, begun, may_end };
    let (requests, requested) = queue();
    requests.close();
    let mut flushes = 0;
    apply::run(&mut Applier::new(GROUP, machine), &requested, |_, _| flushes += 1).unwrap();
    assert_eq!(flushes, 1);
}

//! Runs a group's snapshot work on background threads: the checksums of a checkpoint, and one
//! download (pull) at a time per node.
//!
//! ```text
//! raft loop -- SnapshotWork --> apply thread (checkpoint) --> "snapshot-sums" --> LoopEvent::Checkpointed
//!                         \--> "snapshot-take" (connect, ask, write, check) --> LoopEvent::Pulled
//! ```

use std::convert::Infallible;
use std::io;
use std::net::{Shutdown, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender};
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::background;
use crate::doorbell::Inbox;
use crate::fs::Fs;
use crate::group::{CheckpointOrder, PullOrder};
use crate::inbox::{ApplyRequest, LoopEvent};
use crate::log::meta::Meta;
use crate::log::staged::{discard, left_over};
use crate::peer::PeerStream;
use crate::snapshot::progress::Progress;
use crate::snapshot::pull::PullFailure;
use crate::snapshot::wire::{Answer, Request};
use crate::snapshot::{FileRange, Pull, PullError, REQUEST_BYTES_MAX, SnapshotId, SnapshotSource, StagedSnapshot};
use crate::types::Slot;

/// The `tracing` target of the spans that are worth exporting to a tracing system.
pub const TRACES_TARGET: &str = "exported_spans";

/// Number of connection attempts before a download fails. The leader then sends the snapshot again.
const TRIES_MAX: u32 = 5;
/// Pause after a broken connection.
const PAUSE: Duration = Duration::from_millis(300);
/// Time without a response after which the connection to the sender is dropped.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Interval between keep-alive requests while a download waits for its turn or is being verified.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// A blocking function that opens a connection for downloading snapshot files from the node at an
/// address, and does the handshake.
pub(crate) type Connector = Arc<dyn Fn(&str) -> io::Result<PeerStream> + Send + Sync>;

/// A lock that lets a node run one snapshot download at a time.
#[derive(Default)]
pub(crate) struct PullLock {
    taken: Mutex<bool>,
    free: Condvar,
}

impl PullLock {
    /// Waits until no other snapshot download runs on the node, calling `waits` periodically
    /// meanwhile. Returns `false` if the download was cancelled.
    fn take(&self, cancel: &Cancel, waits: impl Fn()) -> bool {
        let mut taken = self.taken.lock();
        let mut told = Instant::now();
        while *taken {
            if told.elapsed() >= KEEP_ALIVE_INTERVAL {
                MutexGuard::unlocked(&mut taken, &waits);
                told = Instant::now();
            }
            self.free.wait_for(&mut taken, PAUSE);
            if cancel.is_set() {
                return false;
            }
        }
        *taken = true;
        true
    }

    fn give_back(&self) {
        *self.taken.lock() = false;
        self.free.notify_one();
    }
}

/// Starts one group's checkpoint work and snapshot downloads. Owned by the raft loop.
pub(crate) struct SnapshotWork {
    pub(crate) fs: Arc<dyn Fs>,
    pub(crate) dir: PathBuf,
    /// Identity and format of this replica.
    pub(crate) meta: Meta,
    pub(crate) snapshot_source: Arc<SnapshotSource>,
    pub(crate) events: Inbox<LoopEvent>,
    pub(crate) connect: Connector,
    pub(crate) turn: Arc<PullLock>,
    pub(crate) progress: Arc<Progress>,
    /// Ends the most recently started download.
    pub(crate) running: Option<Arc<Cancel>>,
    /// Last index of the snapshot whose download may have left files behind.
    pub(crate) download_index: Option<u64>,
    pub(crate) threads: Threads,
}

/// Tracks the threads that work in a group's folder. Each thread holds a clone of the sender.
pub(crate) struct Threads(Sender<Infallible>, Receiver<Infallible>);

impl Default for Threads {
    fn default() -> Threads {
        let (alive, ended) = crossbeam_channel::bounded(0);
        Threads(alive, ended)
    }
}

/// The means to end a download from another thread.
#[derive(Default)]
pub(crate) struct Cancel {
    is_set: AtomicBool,
    /// The download's connection, on which its thread may wait for a silent sender.
    socket: Mutex<Option<TcpStream>>,
}

impl Cancel {
    fn set(&self) {
        self.is_set.store(true, Ordering::Relaxed);
        if let Some(socket) = self.socket.lock().take() {
            // A failure means that the connection has ended already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed)
    }
}

impl SnapshotWork {
    /// Converts a checkpoint order into a request for the apply thread.
    pub(crate) fn checkpoint(&self, slot: Slot, order: CheckpointOrder) -> ApplyRequest {
        let snapshot_source = Arc::clone(&self.snapshot_source);
        let CheckpointOrder::Make(first) = order else { return ApplyRequest::DropCheckpoint(snapshot_source) };
        let (events, group) = (self.events.clone(), self.meta.identity.group);
        let (to_publish, alive) = (Arc::clone(&snapshot_source), self.threads.0.clone());
        ApplyRequest::Checkpoint(
            snapshot_source,
            first,
            Box::new(move |checkpoint| {
                let report = move |manifest| {
                    // The send fails only if the loop has ended.
                    let _ = events.try_send(LoopEvent::Checkpointed { slot, manifest });
                };
                let Some(checkpoint) = checkpoint else { return report(None) };
                let failed = report.clone();
                let spawned = background::spawn("snapshot-sums", move || {
                    let published = to_publish.publish(checkpoint).inspect_err(|error| {
                        tracing::error!(%group, %error, "cannot offer a checkpoint to other members");
                    });
                    report(published.ok().map(Box::new));
                    drop((to_publish, alive));
                });
                if spawned.is_err() {
                    failed(None);
                }
            }),
        )
    }

    /// Cancels the running download, if any.
    pub(crate) fn cancel_pull(&mut self) {
        if let Some(running) = self.running.take() {
            running.set();
        }
    }

    /// Waits for the group's snapshot threads, and deletes its checkpoint. The download must be
    /// cancelled, and the apply thread must have closed the group.
    pub(crate) fn close(self) -> io::Result<()> {
        let Threads(alive, ended) = self.threads;
        drop(alive);
        let Err(crossbeam_channel::RecvError) = ended.recv();
        self.snapshot_source.take_back()
    }

    /// Cancels the running work in the download's folder, and returns the means to cancel the next.
    fn replace_running(&mut self) -> Arc<Cancel> {
        self.cancel_pull();
        Arc::clone(self.running.insert(Arc::default()))
    }

    /// Deletes an unfinished download once the replica has applied all its entries from the log.
    pub(crate) fn discard_overtaken(&mut self, applied_index: u64) {
        if self.download_index.take_if(|index| *index <= applied_index).is_none() {
            return;
        }
        let (fs, dir, turn) = (Arc::clone(&self.fs), self.dir.clone(), Arc::clone(&self.turn));
        let (cancel, alive) = (self.replace_running(), self.threads.0.clone());
        // After any failure, the next start deletes the files.
        let _ = background::spawn("snapshot-take", move || {
            if turn.take(&cancel, || ()) {
                // A newer download may have had its turn first.
                if left_over(&fs, &dir).is_some_and(|manifest| manifest.tail.index <= applied_index) {
                    let _ = discard(&fs, &dir);
                }
                turn.give_back();
            }
            drop(alive);
        });
    }

    /// Starts a download from the node at `address`, cancelling any running one.
    pub(crate) fn pull(&mut self, slot: Slot, order: PullOrder, address: String) {
        let cancel = self.replace_running();
        self.download_index = Some(order.manifest.tail.index);
        self.progress.index.store(order.manifest.tail.index, Ordering::Relaxed);
        let task = Task {
            fs: Arc::clone(&self.fs),
            dir: self.dir.clone(),
            meta: self.meta.clone(),
            connect: Arc::clone(&self.connect),
            address,
            progress: Arc::clone(&self.progress),
            cancel,
            _alive: self.threads.0.clone(),
        };
        let (events, turn, id) = (self.events.clone(), Arc::clone(&self.turn), order.manifest.id());
        let done = move |staged| {
            let _ = events.try_send(LoopEvent::Pulled { slot, id, staged });
        };
        let failed = done.clone();
        let spawned = background::spawn("snapshot-take", move || {
            if !turn.take(&task.cancel, || task.send_keep_alive(id)) {
                return;
            }
            let span = tracing::trace_span!(
                target: TRACES_TARGET,
                "snapshot download",
                group = %task.meta.identity.group,
                from = order.from.cast_signed(),
                index = order.manifest.tail.index.cast_signed(),
                bytes = tracing::field::Empty,
                complete = tracing::field::Empty,
            );
            let staged = task.run(order);
            span.record("bytes", task.progress.total.load(Ordering::Relaxed).cast_signed());
            span.record("complete", staged.is_ok());
            drop(span);
            turn.give_back();
            task.progress.total.store(0, Ordering::Relaxed);
            if !task.cancel.is_set() {
                done(staged.map(Box::new));
            }
        });
        if let Err(error) = spawned {
            tracing::error!(%error, "cannot start a thread for a snapshot");
            failed(Err(PullFailure::Other));
        }
    }
}

/// One snapshot download.
struct Task {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    meta: Meta,
    connect: Connector,
    address: String,
    progress: Arc<Progress>,
    cancel: Arc<Cancel>,
    /// See [`Threads`].
    _alive: Sender<Infallible>,
}

/// Why a download's connection ended.
enum End {
    /// Retry the snapshot download on a new connection. Holds the reason why the old one ended.
    Again(String),
    /// Abandon the snapshot download. The leader must send another snapshot.
    GiveUp(PullFailure, String),
}

impl From<PullError> for End {
    fn from(error: PullError) -> End {
        match error {
            PullError::Damaged(_) => End::Again(error.to_string()),
            _ => End::GiveUp(PullFailure::from(&error), error.to_string()),
        }
    }
}

impl Task {
    fn request(&self, id: SnapshotId, ranges: Vec<FileRange>) -> Request {
        let identity = self.meta.identity;
        Request { group: identity.group, taker: identity.raft_id, id, ranges }
    }

    /// Connects to the sender, with `silence_max` as the read and write timeout.
    fn dial(&self, silence_max: Duration) -> io::Result<PeerStream> {
        let stream = (self.connect)(&self.address)?;
        stream.socket().set_read_timeout(Some(silence_max))?;
        stream.socket().set_write_timeout(Some(silence_max))?;
        Ok(stream)
    }

    /// Tells the snapshot's sender that this download is still waiting for another download on this
    /// node to finish. Otherwise the leader would consider the snapshot lost and eventually make a
    /// new one. Each call uses a new connection, because an open one would count towards the
    /// sender's limit on receivers.
    fn send_keep_alive(&self, id: SnapshotId) {
        let told = self.dial(KEEP_ALIVE_INTERVAL).and_then(|mut stream| {
            self.request(id, Vec::new()).write(&mut stream)?;
            Answer::read(&mut stream)
        });
        if let Err(error) = told {
            tracing::debug!(group = %self.meta.identity.group, snapshot = ?id, %error, "cannot notify the sender that a snapshot download is still waiting");
        }
    }

    fn run(&self, order: PullOrder) -> Result<StagedSnapshot, PullFailure> {
        let PullOrder { from, manifest } = order;
        let (group, id) = (self.meta.identity.group, manifest.id());
        let mut pull = match Pull::begin(&self.fs, &self.dir, &self.meta, manifest) {
            Ok(pull) => pull,
            Err(error) => {
                tracing::error!(%group, snapshot = ?id, %error, "cannot start downloading a snapshot");
                return Err(PullFailure::from(&error));
            }
        };
        self.show(&pull);
        tracing::info!(%group, peer = from, snapshot = ?id, "pulling a snapshot");
        for _ in 0..TRIES_MAX {
            let (_, before) = pull.progress();
            let pulled = self.pull(&mut pull);
            self.cancel.socket.lock().take();
            match pulled {
                Ok(staged) => {
                    let (total, _) = pull.progress();
                    tracing::info!(%group, peer = from, snapshot = ?id, total, "a snapshot is downloaded and verified");
                    self.progress.taken.fetch_add(1, Ordering::Relaxed);
                    return Ok(staged);
                }
                Err(_) if self.cancel.is_set() => {
                    tracing::info!(%group, peer = from, snapshot = ?id, "a snapshot download is not needed any more");
                    return Err(PullFailure::Other);
                }
                Err(End::Again(reason)) => {
                    let (_, left) = pull.progress();
                    tracing::info!(%group, peer = from, snapshot = ?id, %reason, left, was = before, "a snapshot download was interrupted");
                }
                Err(End::GiveUp(failure, reason)) => {
                    tracing::warn!(%group, peer = from, snapshot = ?id, %reason, "a snapshot download was abandoned");
                    return Err(failure);
                }
            }
            std::thread::sleep(PAUSE);
        }
        tracing::warn!(%group, peer = from, snapshot = ?id, "a snapshot download was abandoned: every attempt was \
            interrupted");
        Err(PullFailure::Other)
    }

    /// Publishes the download's progress.
    fn show(&self, pull: &Pull) {
        let (total, missing) = pull.progress();
        self.progress.total.store(total, Ordering::Relaxed);
        self.progress.missing.store(missing, Ordering::Relaxed);
    }

    fn pull(&self, pull: &mut Pull) -> Result<StagedSnapshot, End> {
        let again = |error: io::Error| End::Again(error.to_string());
        let mut stream = self.dial(SILENCE_MAX).map_err(again)?;
        *self.cancel.socket.lock() = Some(stream.socket().try_clone().map_err(again)?);
        loop {
            if self.cancel.is_set() {
                return Err(End::GiveUp(PullFailure::Other, "it is not needed any more".into()));
            }
            let Some(ranges) = pull.next(REQUEST_BYTES_MAX) else {
                let still_here = self.request(pull.id(), Vec::new());
                return finish(pull, &mut stream, &still_here).map_err(End::from);
            };
            let request = self.request(pull.id(), ranges);
            request.write(&mut stream).map_err(again)?;
            let bytes = match Answer::read(&mut stream).map_err(again)? {
                Answer::Bytes(bytes) => bytes,
                Answer::Gone(reason) | Answer::Failed(reason) => return Err(End::GiveUp(PullFailure::Other, reason)),
            };
            pull.take(&request.ranges, &bytes)?;
            self.progress.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            self.show(pull);
        }
    }
}

/// Verifies and syncs the download, which may take minutes. Sends keep-alive requests meanwhile, or
/// the leader would consider the snapshot lost.
fn finish(pull: &mut Pull, stream: &mut PeerStream, still_here: &Request) -> Result<StagedSnapshot, PullError> {
    let finished = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let told = scope.spawn(|| {
            loop {
                std::thread::park_timeout(KEEP_ALIVE_INTERVAL);
                if finished.load(Ordering::Acquire) {
                    return;
                }
                // The download is complete, so a broken connection does not matter.
                if still_here.write(stream).and_then(|()| Answer::read(stream)).is_err() {
                    return;
                }
            }
        });
        let staged = pull.finish();
        finished.store(true, Ordering::Release);
        told.thread().unpark();
        staged
    })
}

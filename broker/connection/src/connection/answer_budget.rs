//! The response budget: limits the memory held by responses that clients have not read yet, across
//! all connections of a node.
//!
//! | Used | Effect |
//! |---|---|
//! | 1/2 | Slow clients wait for old messages. Others get one such response at a time. |
//! | 1/2 | Clients that have stopped reading are disconnected. |
//! | 5/8 | Clients that have not yet proved to be fast wait too. |
//! | 3/4 | All readers of old messages wait. |
//! | all | Large responses are rejected. A client with unread responses is not read from. |
//!
//! A *stranger* is a peer that must sign in and has not done so yet. Its responses do not count
//! towards the budget. It is treated as if the budget were spent, and so holds only an allowance.
//!
//! The size of a response is known only after the disk read, so the few concurrent reads can
//! overshoot the response budget. Recent messages are not counted: they are sent as slices of the
//! memory-mapped log and need no extra memory. Slices that the history's cache has lent are not
//! counted either, because that cache limits its loans.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize};

use bytes::Bytes;
use tokio::sync::{Mutex, MutexGuard, Notify};

/// Bytes of responses that each connection may always hold. This lets small responses reach
/// operators and peers when the budget is exhausted.
pub(super) const ALLOWANCE_BYTES: usize = 16 << 10;

/// Number of bytes that a client must read without delay to count as fast. It exceeds what the
/// kernel buffers for a client that reads nothing.
const FAST_PROOF_BYTES: usize = 1 << 20;

/// How quickly a client reads its responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Speed {
    Slow,
    Unproven,
    Fast,
}

/// The node-wide budget for the bytes of responses that clients have not read yet.
#[derive(Debug, Default)]
pub struct AnswerBudget {
    pub(super) bytes_max: usize,
    used_bytes: AtomicUsize,
    freed: Notify,
    /// The locks at which consumers of old messages queue for response memory, one for each client
    /// [`Speed`]. A fast client therefore never waits behind a slow or new one.
    lines: [Mutex<()>; 3],
    /// Number of responses rejected because the node's memory budget for unread responses had no
    /// space for them.
    pub(super) refused: AtomicUsize,
    /// Number of connections closed because their client stopped reading while its responses held
    /// scarce memory.
    pub(super) evicted: AtomicUsize,
}

impl AnswerBudget {
    /// Creates a memory budget of `bytes_max` for the responses that clients have not read yet.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, ..Self::default() })
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.used_bytes.load(SeqCst)
    }

    fn is_spent(&self) -> bool {
        self.used_bytes() >= self.bytes_max
    }

    fn is_short(&self) -> bool {
        self.used_bytes() >= self.bytes_max / 2
    }

    fn has_backlog_room(&self, speed: Speed) -> bool {
        let level_bytes = match speed {
            Speed::Slow => self.bytes_max / 2,
            Speed::Unproven => self.bytes_max / 8 * 5,
            Speed::Fast => self.bytes_max / 4 * 3,
        };
        self.used_bytes() < level_bytes
    }
}

/// One connection's share of the node's memory budget for unread responses.
#[derive(Debug)]
pub struct AnswerAccount {
    pub(super) node: Arc<AnswerBudget>,
    /// Old messages are read from disk for this connection only while the responses that its client
    /// has not read take at most this many bytes.
    backlog_bytes_max: usize,
    held_bytes: AtomicUsize,
    /// Whether the peer must sign in and has not done so yet.
    is_stranger: AtomicBool,
    /// The part of `held_bytes` that was added for a stranger, and that the node does not count.
    uncounted_bytes: AtomicUsize,
    freed: Notify,
    /// Whether the client was slow to read its last large response.
    is_slow: AtomicBool,
    /// Bytes that the client has read without delay since it was last slow. Counting stops at
    /// `FAST_PROOF_BYTES`.
    quick_bytes: AtomicUsize,
    /// Serialises the connection's reads of old messages, so that only one of them at a time waits
    /// for the node's memory budget for responses.
    backlog_turn: Mutex<()>,
}

impl AnswerAccount {
    pub(super) fn new(node: Arc<AnswerBudget>, backlog_bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            node,
            backlog_bytes_max,
            held_bytes: AtomicUsize::new(0),
            is_stranger: AtomicBool::new(false),
            uncounted_bytes: AtomicUsize::new(0),
            freed: Notify::new(),
            is_slow: AtomicBool::new(false),
            quick_bytes: AtomicUsize::new(0),
            backlog_turn: Mutex::default(),
        })
    }

    /// Treats the peer as a stranger until [`Self::sign_in`].
    pub fn await_sign_in(&self) {
        self.is_stranger.store(true, SeqCst);
    }

    /// Records that access control has accepted a request of the peer.
    pub fn sign_in(&self) {
        // Every request comes here, and a load is cheaper than a store.
        if self.is_stranger() {
            self.is_stranger.store(false, SeqCst);
        }
    }

    /// Whether the peer must sign in and has not done so yet.
    pub fn is_stranger(&self) -> bool {
        self.is_stranger.load(SeqCst)
    }

    /// Whether the connection may hold no more than its small guaranteed allowance.
    pub(super) fn has_only_allowance(&self) -> bool {
        self.is_stranger() || self.node.is_spent()
    }

    /// Records that the client is slow to read a batch of responses.
    pub(super) fn reads_slowly(&self) {
        self.is_slow.store(true, Relaxed);
        self.quick_bytes.store(0, Relaxed);
    }

    /// Records that the client has read a batch of responses without delay.
    pub(super) fn has_read_quickly(&self, bytes: usize) {
        if self.quick_bytes.load(Relaxed) < FAST_PROOF_BYTES {
            self.quick_bytes.fetch_add(bytes, Relaxed);
        }
        if bytes > ALLOWANCE_BYTES {
            self.is_slow.store(false, Relaxed);
        }
    }

    fn speed(&self) -> Speed {
        if self.is_slow.load(Relaxed) {
            Speed::Slow
        } else if self.quick_bytes.load(Relaxed) < FAST_PROOF_BYTES {
            Speed::Unproven
        } else {
            Speed::Fast
        }
    }

    pub(super) fn add(&self, bytes: usize) {
        self.held_bytes.fetch_add(bytes, SeqCst);
        let count = if self.is_stranger() { &self.uncounted_bytes } else { &self.node.used_bytes };
        count.fetch_add(bytes, SeqCst);
    }

    pub(super) fn release(&self, bytes: usize) {
        let held = self.held_bytes.fetch_sub(bytes, SeqCst);
        assert!(held >= bytes, "cannot release more bytes than were charged");
        let lessened = |uncounted: usize| (uncounted > 0).then(|| uncounted.saturating_sub(bytes));
        let uncounted_bytes = self.uncounted_bytes.try_update(SeqCst, SeqCst, lessened).unwrap_or(0);
        let bytes = bytes.saturating_sub(uncounted_bytes);
        // Tasks wait for response memory only while the node or the connection is above the
        // thresholds tested here. Notifying only then saves a lock for a typical response.
        if self.node.used_bytes.fetch_sub(bytes, SeqCst) >= self.node.bytes_max / 2 {
            self.node.freed.notify_waiters();
        }
        if held > ALLOWANCE_BYTES {
            self.freed.notify_waiters();
        }
    }

    /// Counts bytes that were read for the client, but are not yet queued for sending, against the
    /// memory budget for responses.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.add(bytes);
        Charge { account: Arc::clone(self), bytes }
    }

    /// Wraps a record so that it stays charged to the response budget until its last reference is
    /// dropped. Queueing it for sending does not charge it again.
    pub fn charged(self: &Arc<Self>, record: Bytes) -> Bytes {
        self.charge(copied_bytes(&record)).attach(record)
    }

    /// Whether the connection's unread responses exceed its small guaranteed allowance, while the
    /// peer is a stranger or at least half of the node's memory budget for responses is used.
    pub(super) fn holds_scarce_room(&self) -> bool {
        self.held_bytes.load(SeqCst) > ALLOWANCE_BYTES && (self.is_stranger() || self.node.is_short())
    }

    /// Whether the memory budget allows queueing a response whose body uses `body_bytes` of memory.
    pub fn admits(&self, body_bytes: usize) -> bool {
        body_bytes == 0 || !self.node.is_spent() || self.held_bytes.load(SeqCst) + body_bytes <= ALLOWANCE_BYTES
    }

    fn is_within_share(&self) -> bool {
        self.held_bytes.load(SeqCst) <= self.backlog_bytes_max && !self.holds_scarce_room()
    }

    /// Waits until the connection holds no more than its share of the response budget, or until
    /// `is_exempt` returns true. `is_exempt` is asked again whenever the connection frees bytes.
    pub(super) async fn share_room(&self, is_exempt: impl Fn() -> bool) {
        wait_until(&self.freed, || is_exempt() || self.is_within_share()).await;
    }

    /// Whether enough response memory is free to read old messages from disk for the client now.
    pub fn has_backlog_room(&self) -> bool {
        self.is_within_share() && self.node.has_backlog_room(self.speed())
    }

    /// Waits until enough response memory is free to read old messages from disk for the client.
    pub async fn backlog_room(&self) -> BacklogRoom<'_> {
        let connection_turn = self.backlog_turn.lock().await;
        wait_until(&self.freed, || self.is_within_share()).await;
        let (node, speed) = (&self.node, self.speed());
        let head_of_line = node.lines[speed as usize].lock().await;
        wait_until(&node.freed, || node.has_backlog_room(speed)).await;
        BacklogRoom { connection_turn, head_of_line }
    }
}

/// Permission to use response memory for reading old messages from disk for a client.
pub struct BacklogRoom<'a> {
    /// The connection's lock for reading old messages. Held until the response is queued.
    pub connection_turn: MutexGuard<'a, ()>,
    /// The node-wide lock of the consumer that is first in line for response memory. Held until the
    /// disk read starts, or all waiting consumers would count on the same free memory.
    pub head_of_line: MutexGuard<'a, ()>,
}

/// Waits until `holds` returns true. No change is missed, because tokio's `Notified` sees every
/// `notify_waiters` call after its creation.
pub(super) async fn wait_until(changed: &Notify, holds: impl Fn() -> bool) {
    loop {
        let changed = changed.notified();
        if holds() {
            return;
        }
        changed.await;
    }
}

/// Returns the bytes of memory that a record uses and that are not yet charged to the response
/// budget.
///
/// A record that was copied into its own buffer is recognised by `is_unique`. That is always false
/// for memory-mapped, lent and already charged records, which come from `Bytes::from_owner`.
pub fn copied_bytes(record: &Bytes) -> usize {
    if record.is_unique() { record.len() } else { 0 }
}

/// Guard that keeps bytes charged to the response budget until it is dropped.
#[derive(Debug)]
pub struct Charge {
    account: Arc<AnswerAccount>,
    bytes: usize,
}

impl Charge {
    /// Wraps `bytes`, so that this charge lasts until their last reference is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ChargedRecord { record: bytes, _charge: self })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.release(self.bytes);
    }
}

struct ChargedRecord {
    record: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedRecord {
    fn as_ref(&self) -> &[u8] {
        &self.record
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const MIB: usize = 1 << 20;

    /// Clients that read slowly must not take all of the memory for responses or delay a fast
    /// client, and must eventually be served.
    #[tokio::test(start_paused = true)]
    async fn a_fast_reader_passes_the_slow_ones() {
        let node = AnswerBudget::new(8 * MIB);
        let [holder, slow, fast] = std::array::from_fn(|_| AnswerAccount::new(Arc::clone(&node), 4 * MIB));
        let patience = Duration::from_secs(1);
        let held = holder.charge(4 * MIB);
        slow.reads_slowly();
        let mut waiting = std::pin::pin!(slow.backlog_room());
        assert!(tokio::time::timeout(patience, &mut waiting).await.is_err());
        assert!(tokio::time::timeout(patience, fast.backlog_room()).await.is_ok());
        assert!(!holder.has_backlog_room(), "the holder must read its pending response first");
        drop(held);
        assert!(tokio::time::timeout(patience, waiting).await.is_ok());
    }

    /// Many new clients of unknown speed must not take the response memory that is reserved for
    /// fast clients.
    #[tokio::test(start_paused = true)]
    async fn a_fast_reader_passes_a_crowd_of_new_ones() {
        let node = AnswerBudget::new(8 * MIB);
        let mut crowd = tokio::task::JoinSet::new();
        for _ in 0..100 {
            let new = AnswerAccount::new(Arc::clone(&node), 4 * MIB);
            // The kernel buffers the first response to any client, so every new client seems to
            // read quickly.
            new.has_read_quickly(MIB / 4);
            crowd.spawn(async move {
                let _room = new.backlog_room().await;
                new.charge(MIB / 4)
            });
        }
        let fast = AnswerAccount::new(Arc::clone(&node), 4 * MIB);
        fast.has_read_quickly(MIB);
        let patience = Duration::from_secs(1);
        // The paused clock advances only when all tasks are idle, so after this sleep every new
        // client holds response memory or waits for it.
        tokio::time::sleep(patience).await;
        assert_eq!(node.used_bytes(), 5 * MIB);
        assert!(tokio::time::timeout(patience, fast.backlog_room()).await.is_ok());
        fast.reads_slowly();
        fast.has_read_quickly(MIB / 4);
        assert!(!fast.has_backlog_room(), "a client that was slow must prove its speed again");
    }

    /// A peer that signs in while it has unread refusals must leave the node's count at zero.
    #[test]
    fn the_bytes_of_a_stranger_are_not_counted() {
        let node = AnswerBudget::new(MIB);
        let account = AnswerAccount::new(Arc::clone(&node), MIB);
        account.await_sign_in();
        let refusals = account.charge(2 * MIB);
        assert_eq!((node.used_bytes(), account.holds_scarce_room()), (0, true));
        account.sign_in();
        let response = account.charge(100);
        assert_eq!(node.used_bytes(), 100);
        drop((response, refusals));
        assert_eq!(node.used_bytes(), 0);
    }

    /// A popped record must be counted against the memory budget for responses exactly once, and
    /// released when it is dropped.
    #[test]
    fn a_charged_record_counts_once_while_it_lives() {
        let node = AnswerBudget::new(MIB);
        let record = AnswerAccount::new(Arc::clone(&node), MIB).charged(Bytes::copy_from_slice(&[1; 100]));
        assert_eq!((node.used_bytes(), copied_bytes(&record)), (100, 0));
        drop(record);
        assert_eq!(node.used_bytes(), 0);
    }
}

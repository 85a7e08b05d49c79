//! Admission control for connections. Brokers and operators must be able to connect however many
//! clients there are.
//!
//! A connection beyond `connections_max` is called a guest. Guests are still answered, because an
//! operator's route request looks like a client's and costs no more than a rejection. A guest
//! cannot wait for route changes, and is closed when a newer guest needs its slot. A guest that
//! turns out to be a broker gets a reserved slot.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::outbox::Outbox;
use crate::config::{GUESTS_MAX, NamesrvConfig};

/// Maximum time for which a guest (a connection beyond `connections_max`) is protected from
/// eviction while it waits for its first response.
const GUEST_GRACE: Duration = Duration::from_secs(1);

/// Pause between two warnings that the name server is full.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The connection limits of a name server, as three pools of slots: regular, reserved for brokers,
/// and for guests (connections beyond `connections_max`).
pub(crate) struct Admission {
    regular: Arc<Semaphore>,
    brokers: Arc<Semaphore>,
    guests: Arc<Semaphore>,
    /// Tells a connection beyond `connections_max` to close. `notify_one` wakes the one that has
    /// waited longest; if none is waiting, it wakes the next one to wait (documented in tokio
    /// 1.54).
    evict: Notify,
    next_warning: Mutex<Instant>,
    /// The "name server is full" message, sent on connections beyond `connections_max` and written
    /// to the log.
    pub(crate) full_message: String,
}

/// One connection's share of the connection limits.
pub(crate) struct Slot {
    held: Mutex<Held>,
    handled: Notify,
}

struct Held {
    is_guest: bool,
    _permit: OwnedSemaphorePermit,
}

impl Slot {
    fn new(permit: OwnedSemaphorePermit, is_guest: bool) -> Self {
        Self { held: Mutex::new(Held { is_guest, _permit: permit }), handled: Notify::new() }
    }

    pub(crate) fn is_guest(&self) -> bool {
        self.held.lock().is_guest
    }
}

fn try_take(slots: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    Arc::clone(slots).try_acquire_owned().ok()
}

impl Admission {
    pub(super) fn new(config: &NamesrvConfig) -> Self {
        Self {
            regular: Arc::new(Semaphore::new(config.connections_max)),
            brokers: Arc::new(Semaphore::new(config.members_max)),
            guests: Arc::new(Semaphore::new(GUESTS_MAX)),
            evict: Notify::new(),
            next_warning: Mutex::new(Instant::now()),
            full_message: format!(
                "the name server is full (connections_max = {}): further connections cannot watch routes and may be closed \
                 after one answer; raise connections_max",
                config.connections_max
            ),
        }
    }

    /// Admits a new connection. If the spare slots beyond `connections_max` are all taken too,
    /// waits until a connection in one of them is evicted.
    pub(crate) async fn admit(&self) -> Slot {
        if let Some(permit) = try_take(&self.regular) {
            return Slot::new(permit, false);
        }
        self.warn();
        if self.guests.available_permits() == 0 {
            self.evict.notify_one();
        }
        Slot::new(Arc::clone(&self.guests).acquire_owned().await.expect("the semaphore is never closed"), true)
    }

    /// Returns the number of further connections that `connections_max` allows.
    pub(super) fn free_regular(&self) -> usize {
        self.regular.available_permits()
    }

    fn warn(&self) {
        let (now, mut next) = (Instant::now(), self.next_warning.lock());
        if now >= *next {
            *next = now + WARNING_INTERVAL;
            tracing::warn!("{}", self.full_message);
        }
    }

    /// Called after each request: moves a guest (a connection beyond `connections_max`) to a
    /// regular or broker slot if one is free.
    pub(crate) fn after_request(&self, slot: &Slot, is_broker: bool) {
        if !slot.is_guest() {
            return;
        }
        if let Some(permit) = try_take(if is_broker { &self.brokers } else { &self.regular }) {
            *slot.held.lock() = Held { is_guest: false, _permit: permit };
        }
        slot.handled.notify_one();
    }

    /// Waits until the connection is evicted. Only guests (connections beyond `connections_max`)
    /// are evicted, so it never returns for others.
    pub(crate) async fn evicted(&self, slot: &Slot, outbox: &Outbox) {
        if slot.is_guest() {
            let answered = async {
                slot.handled.notified().await;
                outbox.quiet().await;
            };
            let _ = tokio::time::timeout(GUEST_GRACE, answered).await;
            self.evict.notified().await;
            if slot.is_guest() {
                return;
            }
            // This connection was chosen for eviction but has since got a regular or broker slot.
            // Pass the eviction on to the next connection beyond `connections_max`.
            self.evict.notify_one();
        }
        std::future::pending().await
    }
}

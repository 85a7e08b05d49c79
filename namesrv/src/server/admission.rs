//! Decides which connections stay. Brokers and operators must get in however many clients there are.
//!
//! A connection beyond `connections_max` is a guest. A guest gets answers, since a tool's route request looks like a client's, and
//! a route costs no more than a refusal. It parks no watch, and it is closed when a newer guest needs its slot. A guest that turns
//! out to be a broker gets a reserved slot.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::outbox::Outbox;
use crate::config::{GUESTS_MAX, NamesrvConfig};

/// How long a guest is safe from eviction while it has not had its first answer.
const GUEST_GRACE: Duration = Duration::from_secs(1);

/// Pause between two warnings that the name server is full.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The slots of a name server.
pub(crate) struct Admission {
    regular: Arc<Semaphore>,
    brokers: Arc<Semaphore>,
    guests: Arc<Semaphore>,
    /// Evicts a guest. `notify_one` wakes the longest waiter, or the next one if there is none (documented in tokio 1.54).
    evict: Notify,
    next_warning: Mutex<Instant>,
    /// What guests and the log are told.
    pub(crate) why_full: String,
}

/// The slot of one connection.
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
            why_full: format!(
                "the name server is full (connections_max = {}): further connections cannot watch routes and may be closed \
                 after one answer; raise connections_max",
                config.connections_max
            ),
        }
    }

    /// Finds a slot for a new connection. That may take until the grace of a guest ends.
    pub(super) async fn admit(&self) -> Slot {
        if let Some(permit) = try_take(&self.regular) {
            return Slot::new(permit, false);
        }
        self.warn();
        if self.guests.available_permits() == 0 {
            self.evict.notify_one();
        }
        Slot::new(Arc::clone(&self.guests).acquire_owned().await.expect("the semaphore is never closed"), true)
    }

    fn warn(&self) {
        let (now, mut next) = (Instant::now(), self.next_warning.lock());
        if now >= *next {
            *next = now + WARNING_INTERVAL;
            tracing::warn!("{}", self.why_full);
        }
    }

    /// A request was handled. A guest moves to a lasting slot if one is free for it.
    pub(super) fn after_request(&self, slot: &Slot, is_broker: bool) {
        if !slot.is_guest() {
            return;
        }
        if let Some(permit) = try_take(if is_broker { &self.brokers } else { &self.regular }) {
            *slot.held.lock() = Held { is_guest: false, _permit: permit };
        }
        slot.handled.notify_one();
    }

    /// Returns when the connection has to give its slot up. Only a guest ever has to.
    pub(super) async fn evicted(&self, slot: &Slot, outbox: &Outbox) {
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
            // This connection has moved to a lasting slot, so the next guest goes instead.
            self.evict.notify_one();
        }
        std::future::pending().await
    }
}

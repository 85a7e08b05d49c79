//! What all connections of a relay share: where their requests go, and what each has seen.

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::locks::Locks;
use super::wire::Frame;

/// A heartbeat older than this stems from a client that hangs. Clients send one every 30 s.
const HEARTBEAT_LIFE: Duration = Duration::from_secs(65);

/// Time for which the source surely still lists a client by its former connection. A broker drops
/// that 120 s after the last heartbeat, which may precede the relay's start by 30 s.
const FORMER_CONNECTION_LIFE: Duration = Duration::from_secs(85);

/// Where requests go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Course {
    pub(super) broker: String,
    /// Whether new requests wait.
    pub(super) is_held: bool,
    /// Whether `broker` belongs to LedgerMQ.
    pub(super) is_promoted: bool,
    /// Whether the clients are on their way back to the source.
    pub(super) is_retreat: bool,
}

/// A client's last heartbeat that names its subscriptions.
#[derive(Debug, Clone)]
pub(super) struct Heartbeat {
    pub(super) client_id: String,
    pub(super) consumer_groups: Vec<String>,
    pub(super) frame: Frame,
    pub(super) at: Instant,
}

impl Heartbeat {
    pub(super) fn is_fresh(&self) -> bool {
        self.at.elapsed() < HEARTBEAT_LIFE
    }
}

/// What one connection tells the others.
#[derive(Debug)]
pub(super) struct View {
    pub(super) client: SocketAddr,
    /// The address under which the broker knows the connection.
    pub(super) alias: Option<SocketAddr>,
    pub(super) heartbeat: Option<Heartbeat>,
    /// The course, if the connection follows it and has no request open but long polls.
    pub(super) settled_on: Option<Arc<Course>>,
    /// Whether the connection is encrypted, so that the relay can only pass its bytes on.
    pub(super) is_opaque: bool,
}

/// The shared state of a relay's connections.
#[derive(Debug)]
pub(super) struct Board {
    pub(super) course: watch::Sender<Arc<Course>>,
    pub(super) locks: Locks,
    views: Mutex<Vec<Weak<Mutex<View>>>>,
    /// The consumer groups and ids of the clients that the source lists by a connection of their
    /// own.
    direct: Mutex<HashSet<(String, String)>>,
    opened_at: Instant,
    used_at: Mutex<Instant>,
}

impl Board {
    pub(super) fn new(course: Course) -> Board {
        let (course, now) = (watch::Sender::new(Arc::new(course)), Instant::now());
        let (locks, views, direct) = Default::default();
        Board { course, locks, views, direct, opened_at: now, used_at: Mutex::new(now) }
    }

    pub(super) fn course(&self) -> Arc<Course> {
        Arc::clone(&self.course.borrow())
    }

    pub(super) fn steer(&self, change: impl FnOnce(&mut Course)) {
        self.course.send_if_modified(|course| {
            let mut next = Course::clone(course);
            change(&mut next);
            let differs = next != **course;
            if differs {
                *course = Arc::new(next);
            }
            differs
        });
    }

    /// Waits until all connections follow the present course, and have only long polls open.
    pub(super) async fn settled(&self) {
        let follows = |view: &View| view.settled_on.as_ref().is_some_and(|it| Arc::ptr_eq(it, &self.course()));
        while !self.each(|view| (!view.is_opaque && !follows(view)).then_some(())).is_empty() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Lists a new connection for as long as the returned view lives.
    pub(super) fn add(&self, client: SocketAddr) -> Arc<Mutex<View>> {
        let view =
            Arc::new(Mutex::new(View { client, alias: None, heartbeat: None, settled_on: None, is_opaque: false }));
        self.views.lock().push(Arc::downgrade(&view));
        view
    }

    /// Returns what `pick` finds in the open connections.
    pub(super) fn each<T>(&self, pick: impl Fn(&View) -> Option<T>) -> Vec<T> {
        let mut views = self.views.lock();
        views.retain(|view| view.strong_count() > 0);
        views.iter().filter_map(|view| pick(&view.upgrade()?.lock())).collect()
    }

    /// Returns the heartbeat of each living client, by its id.
    pub(super) fn heartbeats(&self) -> BTreeMap<String, Frame> {
        let fresh = self.each(|view| view.heartbeat.clone().filter(Heartbeat::is_fresh));
        fresh.into_iter().map(|heartbeat| (heartbeat.client_id, heartbeat.frame)).collect()
    }

    pub(super) fn set_direct(&self, direct: HashSet<(String, String)>) {
        *self.direct.lock() = direct;
    }

    /// Whether the source lists this consumer in all its groups without the relay.
    pub(super) fn is_direct(&self, Heartbeat { client_id, consumer_groups, .. }: &Heartbeat) -> bool {
        let direct = self.direct.lock();
        !consumer_groups.is_empty()
            && consumer_groups.iter().all(|group| direct.contains(&(group.clone(), client_id.clone())))
    }

    /// Whether the source must not get this heartbeat yet. It would list the consumer twice, and
    /// the members that still ask it directly would give the second entry a share of the queues.
    pub(super) fn withholds(&self, heartbeat: &Heartbeat) -> bool {
        let course = self.course();
        let is_early = course.is_retreat || self.opened_at.elapsed() < FORMER_CONNECTION_LIFE;
        !course.is_promoted && is_early && self.is_direct(heartbeat)
    }

    pub(super) fn note_use(&self) {
        *self.used_at.lock() = Instant::now();
    }

    /// Returns the time since a producer's or consumer's last request.
    pub(super) fn unused_for(&self) -> Duration {
        self.used_at.lock().elapsed()
    }
}

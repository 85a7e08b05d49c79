//! The environment in which test scenarios run: a cluster, plus the official client library that
//! the test clients use.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use crate::checker::{Expect, Report, check};
use crate::cluster::{Cluster, LARGE_MESSAGES, PATIENCE, POLL};
use crate::history::{Event, History};
use crate::load;
use crate::peer::{Library, Peer};
use crate::trimmed;
use crate::user::User;
use crate::wire::Connection;

/// A running cluster, and the official client library for new test clients.
#[derive(Debug)]
pub struct Stage {
    /// The cluster against which the scenarios run.
    pub cluster: Cluster,
    library: Library,
    user: Option<User>,
    /// Whether the test clients use TLS where the cluster and their library have it.
    prefers_tls: bool,
    /// The topics whose queues begin at offset 1.
    trimmed: Vec<String>,
    dir: tempfile::TempDir,
}

impl Stage {
    /// Starts the usual cluster, with room for the largest messages.
    ///
    /// # Errors
    /// When the cluster does not start.
    pub fn start(library: Library) -> Result<Stage> {
        Stage::over(library, Cluster::builder().options(&LARGE_MESSAGES).start()?)
    }

    /// Like [`Stage::start`], on a [`Cluster::legacy`] with this number of Raft groups.
    ///
    /// # Errors
    /// When the cluster does not start.
    pub fn legacy(library: Library, groups: usize) -> Result<Stage> {
        Stage::over(library, Cluster::legacy(&["--groups", &groups.to_string()]).options(&LARGE_MESSAGES).start()?)
    }

    /// Prepares an existing cluster for scenarios that use `library`. The test clients sign as the
    /// cluster's Super user, if it has one.
    ///
    /// # Errors
    /// When the folder for the test clients' files cannot be created.
    pub fn over(library: Library, cluster: Cluster) -> Result<Stage> {
        let user = cluster.super_user();
        Ok(Stage { cluster, library, user, prefers_tls: false, trimmed: Vec::new(), dir: tempfile::tempdir()? })
    }

    /// Creates the topics with these [names](Stage::name) in all Raft groups, already trimmed by
    /// retention.
    ///
    /// # Errors
    /// When a topic cannot be created or trimmed.
    pub fn create_trimmed(&mut self, topics: &[&str]) -> Result<()> {
        self.trimmed = topics.iter().map(|topic| self.name(topic)).collect();
        trimmed::create_trimmed(&self.cluster, &self.trimmed)
    }

    /// Switches the client library for the test clients and names that are created from now on.
    pub fn play_on(&mut self, library: Library) {
        self.library = library;
    }

    /// Makes the test clients that start from now on sign their requests as this user. In a cluster
    /// with certificates, the Java clients also use TLS; the Go client does not support it.
    pub fn play_as(&mut self, user: User) {
        self.user = Some(user);
        self.prefers_tls = true;
    }

    /// Returns the user as whom new test clients sign their requests.
    pub fn user(&self) -> Option<&User> {
        self.user.as_ref()
    }

    /// Returns the client library that new test clients use.
    pub fn library(&self) -> Library {
        self.library
    }

    /// Prefixes a topic, group or process name with the library's name, so that libraries can share
    /// a cluster and be told apart in reports.
    pub fn name(&self, what: &str) -> String {
        format!("{}-{what}", self.library.name())
    }

    /// Starts a producer to `topic`.
    ///
    /// # Errors
    /// When the producer does not start.
    pub fn produce(&self, process: &str, topic: &str, mode: &str, more: &[(&str, &str)]) -> Result<Peer> {
        let mut options = vec![("mode", mode)];
        options.extend_from_slice(more);
        self.peer("Produce", process, topic, &self.name("producers"), &options)
    }

    /// Starts a push consumer of `topic`.
    ///
    /// # Errors
    /// When the consumer does not start.
    pub fn consume(&self, process: &str, topic: &str, group: &str, more: &[(&str, &str)]) -> Result<Peer> {
        self.peer("Consume", process, topic, group, more)
    }

    /// Starts a consumer of `topic` that pulls.
    ///
    /// # Errors
    /// When the consumer does not start.
    pub fn pull(&self, process: &str, topic: &str, group: &str, kind: &str, more: &[(&str, &str)]) -> Result<Peer> {
        let mut options = vec![("kind", kind)];
        options.extend_from_slice(more);
        self.peer("Pull", process, topic, group, &options)
    }

    /// Starts a producer that sends requests to the consumers of `topic` and waits for replies.
    ///
    /// # Errors
    /// When the producer does not start.
    pub fn request(&self, process: &str, topic: &str, more: &[(&str, &str)]) -> Result<Peer> {
        self.peer("Request", process, topic, &self.name("askers"), more)
    }

    /// Starts a push consumer of `topic` that replies to requests.
    ///
    /// # Errors
    /// When the consumer does not start.
    pub fn respond(&self, process: &str, topic: &str, group: &str, more: &[(&str, &str)]) -> Result<Peer> {
        self.peer("Respond", process, topic, group, more)
    }

    /// Starts a test client that sends delayed messages as `plan` says, and consumes them.
    ///
    /// # Errors
    /// When the test client does not start.
    pub fn later(&self, process: &str, topic: &str, group: &str, plan: &str, more: &[(&str, &str)]) -> Result<Peer> {
        let mut options = vec![("plan", plan)];
        options.extend_from_slice(more);
        self.peer("Later", process, topic, group, &options)
    }

    /// Starts a producer of `count` transactional messages. It answers transaction checks for its
    /// whole producer group.
    ///
    /// # Errors
    /// When the producer does not start.
    pub fn transact(&self, process: &str, topic: &str, count: usize, more: &[(&str, &str)]) -> Result<Peer> {
        let count = count.to_string();
        let mut options = vec![("count", count.as_str())];
        options.extend_from_slice(more);
        self.peer("Transact", process, topic, &self.name("transactors"), &options)
    }

    fn peer(&self, program: &str, process: &str, topic: &str, group: &str, more: &[(&str, &str)]) -> Result<Peer> {
        let mut options = vec![("namesrv", self.cluster.namesrv()), ("group", group), ("topic", topic)];
        options.extend(self.user.iter().flat_map(User::options));
        let authority = self.cluster.authority();
        if self.prefers_tls && self.library != Library::Go && Path::new(&authority).try_exists()? {
            options.push(("tls-ca", &authority));
        }
        options.extend_from_slice(more);
        Peer::start(self.library, program, process, self.path(), &options)
    }

    /// Creates `topic` in every Raft group. Below level 4, a first send creates it in only one.
    ///
    /// # Errors
    /// When a leader refuses to create the topic.
    pub fn create_everywhere(&self, topic: &str) -> Result<()> {
        load::create_everywhere(&self.cluster, topic)
    }

    /// Sends `count` messages with tags, keys and properties from one producer, waits until it is
    /// done, and returns the file with its recorded calls.
    ///
    /// # Errors
    /// When the producer times out, or a synchronous send is not acknowledged.
    pub fn send(&self, process: &str, topic: &str, mode: &str, count: u64) -> Result<PathBuf> {
        let options = [("count", &*count.to_string()), ("words", "1")];
        let mut peer = self.produce(process, topic, mode, &options)?;
        peer.await_done()?;
        // A client that stops drops the one-way sends for which it is still connecting.
        if mode == "oneway" {
            self.await_stored(topic, count)?;
        }
        let file = peer.stop()?;
        let history = History::read(&[&file])?;
        let acked = history.acked() as u64;
        if mode == "sync" && acked != count {
            let why = history.events.iter().find(|event| matches!(event, Event::Fail { .. } | Event::Info { .. }));
            bail!("{process}: {acked} of {count} sends were acknowledged; {why:?}");
        }
        Ok(file)
    }

    /// Waits until the queues of `topic` hold `count` messages. This is the only way to see that
    /// one-way sends have arrived.
    ///
    /// # Errors
    /// When the messages are not stored within `PATIENCE`.
    fn await_stored(&self, topic: &str, count: u64) -> Result<()> {
        let stored_at = |broker: &String| -> Result<u64> {
            let leader = &mut Connection::open(&self.cluster.await_leading(broker)?)?;
            let held = |queue| Ok(load::max_offset(leader, topic, queue)? - load::min_offset(leader, topic, queue)?);
            (0..load::QUEUES).map(held).sum()
        };
        let deadline = Instant::now() + PATIENCE;
        loop {
            // The first one-way send creates the topic, so an error may only mean "not yet".
            let stored: Result<u64> =
                load::brokers_with(&self.cluster, topic).and_then(|brokers| brokers.iter().map(stored_at).sum());
            if stored.as_ref().is_ok_and(|stored| *stored >= count) {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "{topic}: {} of {count} messages are stored", stored?);
            std::thread::sleep(POLL);
        }
    }

    /// Checks the records of what the clients sent and read against the contents of `topic`. Each
    /// of `groups` must have received every message, with redelivery only during `faults`.
    ///
    /// # Errors
    /// When the checker finds an anomaly.
    pub fn judge(&self, topic: &str, groups: &[&str], files: &[PathBuf], faults: Vec<Event>) -> Result<Report> {
        let mut history = load::history(&self.cluster, topic, files)?;
        history.events.extend(faults);
        self.judge_history(&history, topic, groups)
    }

    /// Like [`Stage::judge`], for client events to which the test has already added the topic's
    /// contents.
    ///
    /// # Errors
    /// When the checker finds an anomaly.
    pub fn judge_history(&self, history: &History, topic: &str, groups: &[&str]) -> Result<Report> {
        judge_from(self.trimmed.iter().any(|trimmed| trimmed == topic).into(), history, topic, groups)
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }
}

/// Like [`Stage::judge_history`], for a topic that retention has not trimmed.
///
/// # Errors
/// When the checker finds an anomaly.
pub fn judge(history: &History, topic: &str, groups: &[&str]) -> Result<Report> {
    judge_from(0, history, topic, groups)
}

fn judge_from(first_offset: u64, history: &History, topic: &str, groups: &[&str]) -> Result<Report> {
    let complete_groups = groups.iter().map(|group| ((*group).to_owned(), topic.to_owned())).collect();
    let result = check(history, &Expect { complete_groups, redelivery_only_in_faults: true, first_offset });
    ensure!(result.clean(), "{topic}: {result}");
    Ok(result)
}

/// Returns a fault event that starts at `from` (ns) and allows redelivery for `window`.
pub fn fault(what: &str, from: u64, window: Duration) -> Event {
    Event::Fault { t: from, until: from + window.as_nanos() as u64, what: what.to_owned() }
}

//! For each official client, an ordered producer and two push consumers, and the gaps that they
//! see.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ledgermq_tests::checker::{Expect, Report, check};
use ledgermq_tests::cluster::await_that;
use ledgermq_tests::history::{Event, History};
use ledgermq_tests::machines::{Machines, NAMESRVS};
use ledgermq_tests::peer::{Library, Peer, START_PATIENCE};
use ledgermq_tests::user::User;

/// Interval at which the histories are read. A shorter one would take time from the clients.
const READ_INTERVAL: Duration = Duration::from_millis(250);

/// Number of times that a program is started. On a busy machine, a new JVM's first call can exceed
/// its default timeout, and a consumer's `start` then throws.
const STARTS_MAX: usize = 5;

/// The names of each library's programs.
pub(super) const ROLES: [&str; 3] = ["ordered sends", "concurrent consumer", "orderly consumer"];

/// One running program, and what it has recorded.
pub(super) struct Application {
    pub(super) library: Library,
    pub(super) role: &'static str,
    peer: Peer,
    file: PathBuf,
    read_bytes: u64,
    history: History,
    /// The times of the acknowledgements or deliveries of each queue.
    successes: BTreeMap<i32, Vec<u64>>,
}

impl Application {
    fn read_on(&mut self) -> Result<()> {
        let known = self.history.events.len();
        self.read_bytes = self.history.read_on(&self.file, self.read_bytes)?;
        for event in &self.history.events[known..] {
            if let Event::Ok { t, queue, .. } | Event::Deliver { t, queue, .. } = event {
                self.successes.entry(*queue).or_default().push(*t);
            }
        }
        Ok(())
    }

    /// Returns the longest time without a success on one queue, among those that end in `span`.
    pub(super) fn gap(&self, span: &Range<u64>) -> Duration {
        let pairs = self.successes.values().flat_map(|times| times.windows(2));
        let gaps = pairs.filter(|pair| span.contains(&pair[1])).map(|pair| pair[1].saturating_sub(pair[0]));
        Duration::from_nanos(gaps.max().expect("each round ends with a success on every queue"))
    }

    /// Returns the errors of the calls that have failed in `span`.
    pub(super) fn failures(&self, span: &Range<u64>) -> Vec<&str> {
        let failed = self.history.events.iter().filter_map(|event| match event {
            Event::Fail { t, error, .. } | Event::Info { t, error, .. } if span.contains(t) => Some(error.as_str()),
            _ => None,
        });
        failed.collect()
    }
}

/// The programs of all libraries. Each library has a topic with one queue in each group.
pub(super) struct Applications(pub(super) Vec<Application>);

impl Applications {
    /// Starts the programs with their libraries' default settings, except for `changes`.
    pub(super) fn start(machines: &Machines, libraries: &[Library], changes: &[(&str, &str)]) -> Result<Applications> {
        let (user, mut all) = (User::named("shop"), Vec::new());
        machines.create_user(&user)?;
        for &library in libraries {
            let topic = library.name();
            machines.create_topic(topic)?;
            let (retries, keys) = if library == Library::Go { ("3", "16") } else { ("2", "3") };
            let sends = [("mode", "ordered"), ("pause-ms", "40"), ("retries", retries), ("keys", keys)];
            let programs = [("Produce", &sends[..]), ("Consume", &[]), ("Consume", &[("order", "1")])];
            // The producer starts last. A consumer whose start fails goes on consuming until it is
            // ended, and its history is then deleted.
            for (role, (program, own)) in ROLES.into_iter().zip(programs).rev() {
                let name = group_of(library, role);
                let shared = [("namesrv", NAMESRVS), ("topic", topic), ("group", &name), ("defaults", "1")];
                let options = [&shared[..], &user.options(), own, changes].concat();
                let (file, history) = (machines.dir().join(format!("{name}.jsonl")), History::default());
                let peer = Peer::start_up_to(STARTS_MAX, library, program, &name, machines.dir(), &options)?;
                all.push(Application { library, role, peer, file, read_bytes: 0, history, successes: BTreeMap::new() });
            }
        }
        Ok(Applications(all))
    }

    /// Waits until each program has had a success after `since` in each of `queues` queues. Returns
    /// the position of the first program that has stalled instead.
    pub(super) fn await_flow(&mut self, queues: usize, since: u64) -> Result<Option<usize>> {
        for (position, application) in self.0.iter_mut().enumerate() {
            let began = Instant::now();
            loop {
                application.read_on()?;
                if application.successes.values().filter(|times| times.last() > Some(&since)).count() == queues {
                    break;
                }
                if began.elapsed() >= START_PATIENCE {
                    return Ok(Some(position));
                }
                std::thread::sleep(READ_INTERVAL);
            }
        }
        Ok(None)
    }

    /// Ends the producers, lets the consumers finish, and checks each topic's history.
    pub(super) fn check(self, machines: &Machines) -> Result<Vec<Report>> {
        let (producers, mut consumers): (Vec<_>, Vec<_>) = self.0.into_iter().partition(|it| it.role == ROLES[0]);
        let sent: Result<Vec<_>> = producers.into_iter().map(|it| Ok((it.library, it.peer.stop()?))).collect();
        let mut reports = Vec::new();
        for (library, file) in sent? {
            let (mut history, mut expect) = (History::read(&[file])?, Expect::default());
            let stored = machines.drain(library.name())?;
            for consumer in consumers.iter_mut().filter(|it| it.library == library) {
                // The checker names what is missing after a timeout.
                let _ = await_that("all is delivered", START_PATIENCE, || {
                    std::thread::sleep(READ_INTERVAL);
                    consumer.read_on()?;
                    let delivered = consumer.history.delivered_ids();
                    Ok(stored.iter().all(|it| matches!(it, Event::Final { id, .. } if delivered.contains(id.as_str()))))
                });
                history.events.append(&mut consumer.history.events);
                expect.complete_groups.push((group_of(library, consumer.role), library.name().to_owned()));
            }
            history.events.extend(stored);
            let report = check(&history, &expect);
            ensure!(report.acked > 0, "{library:?} has sent nothing");
            reports.push(report);
        }
        Ok(reports)
    }
}

fn group_of(library: Library, role: &str) -> String {
    format!("{}-{}", library.name(), role.replace(' ', "-"))
}

//! One forced fail-over with the return of the old site, and the judgement of several.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ledgermq_client::{Client, ClientConfig, Message, ProducerConfig};
use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{PATIENCE, await_that, report};
use ledgermq_tests::gauge::Gauge;
use ledgermq_tests::site::{ADMIN, Service};
use ledgermq_tests::user::User;
use ledgermq_tests::{network, program};
use rustix::process::Signal;
use serde_json::Value;

use super::applications::{Applications, Kind, TOPICS};
use super::two_sites::{GROUPS, Place, TwoSites};

/// Longer than the command's own work, so that the command must wait for the lease.
const BOUND: Duration = Duration::from_secs(12);

/// Time from the cut of the link to the command, or to the crash.
const NOTICE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disaster {
    /// The link breaks, and the old site goes on serving.
    Cut,
    CutWithBound,
    /// The link breaks, and then the old site loses its power.
    Crash,
}

/// What fail-overs have left behind.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    files: Vec<PathBuf>,
    undecided_files: Vec<PathBuf>,
    /// The ids of the probes that were acknowledged.
    probes: BTreeSet<String>,
    /// The longest time from a command to the first send of each group, without the bound.
    pub(super) take_over: Duration,
}

/// The acknowledged probes of one site, each with its id, its group and the time of its answer.
type Probes = Vec<(String, String, Instant)>;

/// Sends from a machine of the site `place`, until `is_done`. While the link is cut, only that site
/// can answer.
fn probe(place: Place, is_done: impl Fn(&Probes) -> bool) -> Result<Probes> {
    network::move_thread_to(place.machines[0])?;
    let (user, mut probes) = (User::named(ADMIN), Probes::new());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = Client::new(ClientConfig::new(place.namesrvs().split(',')).with_user(&user.name, &user.password))?;
    let producer = client.producer(ProducerConfig::new("probes"))?;
    while !is_done(&probes) {
        let id = format!("probe-{}", rand::random::<u64>());
        let send = async {
            let sent =
                tokio::time::timeout(Duration::from_millis(500), producer.send(&Message::new("Orders", id.clone())))
                    .await;
            let answered = Instant::now();
            tokio::time::sleep(Duration::from_millis(20)).await;
            sent.ok()?.ok().map(|receipt| (receipt.queue.broker_name, answered))
        };
        probes.extend(runtime.block_on(send).map(|(group, answered)| (id, group, answered)));
    }
    Ok(probes)
}

fn first_of(probes: &Probes, group: &str) -> Option<Instant> {
    probes.iter().find(|probe| probe.1 == group).map(|probe| probe.2)
}

impl Disaster {
    /// Lets the standby site take over, and brings the old site back as the standby.
    pub(super) fn strike(self, sites: &TwoSites, applications: &Applications) -> Result<Outcome> {
        let (site, (old, new), gauge) = (&sites.site, sites.roles()?, Gauge::start()?);
        let bound = if self == Disaster::CutWithBound { BOUND } else { Duration::ZERO };
        site.admin(&["site", "set", "--lag-max", &bound.as_secs().to_string()])?;
        // Each group must have the bound in its log, and its standby too.
        std::thread::sleep(gauge.stretch(NOTICE));
        let (known, is_over) = (losses(&sites.status()?).len(), AtomicBool::new(false));
        let (at_old, taken) = std::thread::scope(|scope| {
            let at_old = scope.spawn(|| probe(old, |_| is_over.load(Ordering::Relaxed)));
            let taken = self.take_over(sites, (old, new));
            is_over.store(true, Ordering::Relaxed);
            (at_old.join().unwrap(), taken)
        });
        let (at_old, (commanded, at_new)) = (at_old?, taken?);
        let took = GROUPS.iter().filter_map(|group| first_of(&at_new, group)).max().context("no probe")? - commanded;
        let take_over = took.saturating_sub(bound);
        let (last_old, first_new) = (at_old.last().context("no probe at the old site")?.2, at_new[0].2);
        match self {
            Disaster::CutWithBound => ensure!(last_old < first_new, "{BROKEN_PROMISE}: both sites have acknowledged"),
            Disaster::Cut => {
                assert!(last_old > first_new, "without the bound, the probes must show both sites at work")
            }
            Disaster::Crash => {}
        }

        site.network().heal()?;
        for machine in old.machines.into_iter().filter(|_| self == Disaster::Crash) {
            site.start_namesrv(machine)?;
            site.start_node(machine)?;
        }
        sites.await_roles(new, 3)?;
        applications.await_sends_since(commanded)?;
        let mut lost = Vec::new();
        await_that("the loss is exact", PATIENCE, || {
            lost = losses(&sites.status()?).split_off(known);
            Ok(lost.len() == GROUPS.len() && lost.iter().all(|loss| loss["is_exact"] == true))
        })?;
        let count = |field: &str| lost.iter().filter_map(|loss| loss[field].as_u64()).sum::<u64>();
        let (took, messages, undecided) = (took.as_secs_f64(), count("messages"), count("undecided"));
        report(&format!("drill: {self:?}: sends after {took:.1} s; {messages} lost, {undecided} undecided"));
        let paths = |field: &str| lost.iter().filter_map(|loss| loss[field].as_str()).map(PathBuf::from).collect();
        let probes = at_old.into_iter().chain(at_new).map(|(id, ..)| id).collect();
        Ok(Outcome { files: paths("file"), undecided_files: paths("undecided_file"), probes, take_over })
    }

    /// Returns the last command's time, and the new site's probes up to the first of each group.
    fn take_over(self, sites: &TwoSites, (old, new): (Place, Place)) -> Result<(Instant, Probes)> {
        let site = &sites.site;
        sites.cut()?;
        std::thread::sleep(NOTICE);
        for machine in old.machines.into_iter().filter(|_| self == Disaster::Crash) {
            [Service::Node, Service::Namesrv]
                .into_iter()
                .try_for_each(|it| site.end(machine, it, Signal::KILL).map(drop))?;
        }
        let mut commanded = Instant::now();
        let said = std::thread::scope(|scope| {
            let commands = new.machines.map(|machine| {
                // No operator starts three commands in the same instant.
                std::thread::sleep(if machine == new.machines[2] { NOTICE } else { Duration::ZERO });
                commanded = Instant::now();
                scope.spawn(move || site.run_on(machine, &["fail-over"]))
            });
            commands.into_iter().map(|command| command.join().unwrap()).collect::<Result<String>>()
        })?;
        assert!(said.contains("COMPLETE UNTIL") && GROUPS.iter().all(|group| said.contains(group)), "{said}");
        let has_all = |probes: &Probes| GROUPS.iter().all(|group| first_of(probes, group).is_some());
        let is_done = |probes: &Probes| has_all(probes) || commanded.elapsed() > PATIENCE;
        let probes = std::thread::scope(|scope| scope.spawn(|| probe(new, is_done)).join().unwrap())?;
        ensure!(has_all(&probes), "the new site takes no sends in some group");
        Ok((commanded, probes))
    }
}

fn losses(status: &Value) -> Vec<Value> {
    status["losses"].as_array().cloned().unwrap_or_default()
}

/// The stored copies of each message, by its id.
type Copies = BTreeMap<String, Vec<Value>>;

/// Reads messages from lines of JSON.
fn copies_in(lines: &str) -> Result<Copies> {
    let mut copies = Copies::new();
    for line in lines.lines() {
        let copy: Value = line.parse()?;
        let id = copy["body"].as_str().and_then(|body| body.lines().next()).context("a line has no body")?;
        copies.entry(id.to_owned()).or_default().push(copy);
    }
    Ok(copies)
}

fn copies_in_files(files: &[PathBuf]) -> Result<Copies> {
    copies_in(&files.iter().map(std::fs::read_to_string).collect::<Result<String, _>>()?)
}

/// Whether one request has stored both copies. A library that gets no answer repeats its request,
/// in another Raft group if the message is not ordered.
fn are_of_one_request(kind: Kind, one: &Value, other: &Value) -> bool {
    // A message that waits gets a new time with its delivery.
    let has_waited = matches!(kind, Kind::Delayed | Kind::Committed);
    one["broker_name"] == other["broker_name"] && (has_waited || one["stored_at_ms"] == other["stored_at_ms"])
}

/// Checks that the cluster or a file has an acknowledged message, and that they share no copy.
fn check_places(id: &str, kind: Kind, stored: &Copies, filed: &Copies) -> Result<()> {
    let [stored, filed] = [stored, filed].map(|copies| copies.get(id).map_or(&[][..], Vec::as_slice));
    ensure!(stored.len() + filed.len() > 0, "{BROKEN_PROMISE}: {id} is neither in the cluster nor in a file");
    let is_stored = |copy: &&Value| stored.iter().any(|other| are_of_one_request(kind, copy, other));
    match filed.iter().find(is_stored) {
        Some(copy) => bail!("{BROKEN_PROMISE}: a file has {copy}, and the cluster has {stored:?}"),
        None => Ok(()),
    }
}

impl Outcome {
    pub(super) fn add(&mut self, later: Outcome) {
        self.files.extend(later.files);
        self.undecided_files.extend(later.undecided_files);
        self.probes.extend(later.probes);
        self.take_over = self.take_over.max(later.take_over);
    }

    /// Checks that each acknowledged message is either in the cluster or in a file. Then sends the
    /// files again, after which the consumers must have everything.
    pub(super) fn judge(self, sites: &TwoSites, mut applications: Applications) -> Result<()> {
        applications.stop_sending();
        let (site, all_files) = (&sites.site, [&self.files[..], &self.undecided_files].concat());
        let ids_in = |files| copies_in_files(files).map(|copies| BTreeSet::from_iter(copies.into_keys()));
        let (lost, undecided, filed) =
            (ids_in(&self.files)?, ids_in(&self.undecided_files)?, copies_in_files(&all_files)?);
        applications.await_receipts(&(&lost | &undecided))?;
        let mut stored = Copies::new();
        for (topic, _) in TOPICS {
            stored.extend(copies_in(&site.run(&["consume", "-t", topic, "--json"])?)?);
        }
        let (rolled_back, sends): (Vec<_>, Vec<_>) =
            applications.sends().into_iter().partition(|it| it.kind == Kind::RolledBack);
        let sends = Vec::from_iter(sends.into_iter().filter(|send| send.acknowledged.is_some()));
        sends.iter().try_for_each(|send| check_places(&send.id, send.kind, &stored, &filed))?;
        self.probes.iter().try_for_each(|id| check_places(id, Kind::Plain, &stored, &filed))?;
        // The files excuse no copy that the cluster has.
        applications.await_receipts(&filed.keys().filter(|id| !stored.contains_key(*id)).cloned().collect())?;
        ensure!(
            rolled_back.iter().all(|send| !lost.contains(&send.id)),
            "{BROKEN_PROMISE}: a file has a rolled back one"
        );
        for kind in [Kind::Plain, Kind::Batch, Kind::Ordered, Kind::Delayed, Kind::Committed] {
            assert!(
                sends.iter().any(|send| send.kind == kind && lost.contains(&send.id)),
                "no {kind:?} message was lost"
            );
        }
        let warnings = || program::output(&mut site.command(&["admin", "health"])?).map(|it| program::words(&it));
        let (account, health) = (site.admin(&["offset", "show", "-g", "billing"])?, warnings()?);
        for file in self.files.iter().map(|file| file.display().to_string()) {
            assert!(account.contains(&file) && health.contains(&file), "{file}:\n{account}\n{health}");
        }

        for file in &self.files {
            let sent = site.command(&["produce", "--from-json"])?.stdin(std::fs::File::open(file)?).output()?;
            ensure!(sent.status.success(), "{}", program::words(&sent));
        }
        applications.await_receipts(&undecided)?;
        all_files.iter().try_for_each(std::fs::remove_file)?;
        await_that("the warnings end", PATIENCE, || Ok(!warnings()?.contains("lost messages")))?;
        await_that("the cluster is healthy", PATIENCE, || Ok(site.admin(&["health"]).is_ok()))?;
        report(&format!("drill: fail-overs: {}; {} in the files", applications.summary(), filed.len()));
        Ok(())
    }
}

#[test]
fn only_a_repeated_request_may_put_a_message_in_both_places() {
    let copy = |group: &str, stored_at_ms: u64| {
        let line = serde_json::json!({"body": "id", "broker_name": group, "stored_at_ms": stored_at_ms});
        copies_in(&line.to_string()).unwrap()
    };
    let is_right = |kind, stored: Copies, filed: Copies| check_places("id", kind, &stored, &filed).is_ok();
    assert!(is_right(Kind::Plain, copy("a", 1), Copies::new()) && is_right(Kind::Plain, Copies::new(), copy("a", 1)));
    assert!(!is_right(Kind::Plain, Copies::new(), Copies::new()));
    assert!(
        !is_right(Kind::Ordered, copy("a", 1), copy("a", 1)) && is_right(Kind::Ordered, copy("a", 1), copy("a", 2))
    );
    assert!(
        !is_right(Kind::Delayed, copy("a", 2), copy("a", 1)) && is_right(Kind::Delayed, copy("b", 2), copy("a", 1))
    );
}

//! The simulated machines and their processes. A process moves in the smallest steps of the real
//! loop, so any fault and any other process can come between a question, its answer and the step.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::log::MetaFile;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

use super::super::answer::{Answer, Calls, Heard, Silence, Standing};
use super::super::files::{State, StateFile};
use super::super::record::{ClientAddress, Record, Terms};
use super::super::seed::{Progress, Seed, enrol};
use super::super::settings::{Home, Outcome, Outsider, Settings};
use super::checker::{Checker, Violation};
use super::mounts::{DATA_DIR, MARK_FILE, Mounts, delete, formatted};

/// How often each kind of event has happened.
pub(super) type Counts = BTreeMap<&'static str, u64>;

pub(super) struct Machine {
    pub(super) settings: Settings,
    pub(super) fs: Arc<Mounts>,
    /// The data disk, whether mounted or not.
    pub(super) disk: SimFs,
    /// Whether the data disk is still the machine's first, with all its files.
    pub(super) has_first_disk: bool,
    pub(super) clock_ms: i64,
    /// Machines reach each other only if this number is equal.
    pub(super) side: u8,
    /// Whether the last process ended with an error that no injected fault explains.
    pub(super) has_refused: bool,
    /// Whether the operator has permitted the node to join a running cluster.
    pub(super) may_join: bool,
    /// Number of rounds that the process begins before it has listened for calls long enough.
    listen_rounds: u32,
    /// The processes that have been able to call this machine ever since its process started.
    constant_callers: Vec<Uuid>,
    pub(super) process: Option<Process>,
}

pub(super) struct Process {
    /// The answer that the Raft port gives.
    answer: Answer,
    work: Work,
}

enum Work {
    /// `round` has `None` for each question that is still on its way.
    Birth { seed: Box<Seed>, round: Vec<Option<Result<Heard, Silence>>>, calls: Option<Calls> },
    /// Only a founder has a record, and replicas that the simulation knows.
    Broker(Option<Record>),
}

pub(super) struct World {
    pub(super) rng: SmallRng,
    pub(super) machines: Vec<Machine>,
    pub(super) checker: Checker,
    pub(super) counts: Counts,
    /// Each cluster id that any machine has shown as decided.
    pub(super) decisions: BTreeSet<Uuid>,
    /// Share of the questions that get no answer.
    pub(super) loss: f64,
    /// Maximum number of rounds for which a new process listens for calls.
    pub(super) listen_rounds_max: u32,
    /// Each cluster with each machine that has run as its member.
    members: BTreeSet<(Uuid, usize)>,
    prints: bool,
}

pub(super) fn address(machine: usize) -> String {
    format!("{machine}:10912")
}

pub(super) fn machine_at(address: &str) -> usize {
    address.split_once(':').unwrap().0.parse().unwrap()
}

/// Returns the correct config of a machine with this list of seeds.
pub(super) fn settings(machine: usize, list: &[usize], group_count: usize) -> Settings {
    let seeds = list.iter().copied().map(address).collect();
    Settings {
        home: Home { name: format!("mq-{machine}"), data_dir: DATA_DIR.into(), mark_file: MARK_FILE.into() },
        terms: Terms { cluster: "prod".into(), seeds, group_count, segment_bytes: 1 << 20, shared: BTreeMap::new() },
        clients: (10911..).step_by(10).take(group_count).map(|port| ClientAddress { host: None, port }).collect(),
        raft_listen: ([0, 0, 0, 0], 10912).into(),
        secret: None,
        is_alone: false,
    }
}

impl Machine {
    /// Returns the id of the cluster that the machine runs.
    pub(super) fn cluster(&self) -> Option<Uuid> {
        match self.process.as_ref()? {
            Process { work: Work::Broker(_), answer } => cluster_of(answer),
            Process { work: Work::Birth { .. }, .. } => None,
        }
    }

    pub(super) fn birth_file(&self) -> Option<State> {
        StateFile::birth(Path::new(DATA_DIR)).read(&*self.fs).ok().flatten()
    }

    pub(super) fn is_mounted(&self) -> bool {
        self.fs.mounted.lock().is_some()
    }
}

fn cluster_of(answer: &Answer) -> Option<Uuid> {
    match &answer.standing {
        Standing::Living { cluster_id, .. } => Some(*cluster_id),
        other => other.decision().map(Record::cluster_id),
    }
}

impl World {
    pub(super) fn new(seed: u64, configs: Vec<Settings>, prints: bool) -> World {
        let machine = |settings| {
            let disk = formatted();
            let fs = Arc::new(Mounts { root: formatted(), mounted: Mutex::new(Some(disk.clone())) });
            Machine {
                settings,
                fs,
                disk,
                has_first_disk: true,
                clock_ms: 0,
                side: 0,
                has_refused: false,
                may_join: false,
                listen_rounds: 0,
                constant_callers: Vec::new(),
                process: None,
            }
        };
        World {
            rng: SmallRng::seed_from_u64(seed),
            checker: Checker::new(configs.len()),
            machines: configs.into_iter().map(machine).collect(),
            counts: Counts::new(),
            decisions: BTreeSet::new(),
            loss: 0.0,
            listen_rounds_max: 1,
            members: BTreeSet::new(),
            prints,
        }
    }

    /// Counts an event, and prints it in a replay.
    pub(super) fn note(&mut self, machine: usize, event: &'static str, detail: &dyn std::fmt::Display) {
        *self.counts.entry(event).or_default() += 1;
        if self.prints {
            eprintln!("machine {machine}: {event} {detail}");
        }
    }

    /// Ends the machine's process. A power cut also loses some of what was not synced.
    pub(super) fn kill(&mut self, at: usize, cuts_power: bool) {
        let machine = &mut self.machines[at];
        machine.process = None;
        for fs in [&machine.fs.root, &machine.disk] {
            if cuts_power { fs.power_cut(&mut self.rng) } else { fs.crash() }
        }
    }

    pub(super) fn replace_disk(&mut self, at: usize, disk: SimFs, event: &'static str) {
        self.note(at, event, &"");
        self.kill(at, false);
        let machine = &mut self.machines[at];
        *machine.fs.mounted.lock() = Some(disk.clone());
        (machine.disk, machine.has_first_disk) = (disk, false);
        self.checker.loses_folder(at, true);
    }

    pub(super) fn lose_mark(&mut self, at: usize) {
        self.note(at, "mark deleted", &"");
        self.kill(at, false);
        let machine = &self.machines[at];
        delete(&machine.fs.root, Path::new(MARK_FILE));
        let has_folder = machine.has_first_disk && machine.is_mounted() && !self.checker.is_damaged(at);
        self.checker.loses_mark(at, has_folder);
    }

    /// Splits the machines into two sides, or joins the sides again.
    pub(super) fn partition(&mut self, at: usize, splits: bool) {
        self.note(at, "partition", &splits);
        self.machines.iter_mut().for_each(|it| it.side = if splits { self.rng.random_range(0..2) } else { 0 });
    }

    /// Ends the faults of the network, the clocks and the disks.
    pub(super) fn end_faults(&mut self) {
        self.note(0, "calm", &"");
        self.loss = 0.0;
        for machine in &mut self.machines {
            (machine.side, machine.clock_ms) = (0, 0);
            machine.fs.root.forget_faults();
            machine.disk.forget_faults();
        }
    }

    /// Returns the answers of the running members that know the machine's address, and reach it.
    /// A member repeats a lost call well within the time for which a node listens.
    fn callers(&self, at: usize) -> Vec<Heard> {
        let (called, own) = (&self.machines[at], address(at));
        let call = |caller: &Machine| {
            let (cluster_id, terms) = (caller.cluster()?, &caller.settings.terms);
            let knows = terms.seeds.contains(&own) || self.members.contains(&(cluster_id, at));
            let is_heard = knows && caller.side == called.side && terms.cluster == called.settings.terms.cluster;
            let answer = caller.process.as_ref().filter(|_| is_heard)?.answer.clone();
            Some(Heard { answer, clock_ahead_ms: caller.clock_ms - called.clock_ms })
        };
        self.machines.iter().filter_map(call).collect()
    }

    /// Returns the clusters whose members have been able to call since the process started.
    fn constant_callers(&mut self, at: usize) -> Vec<Uuid> {
        let mut callers = self.callers(at);
        let constant = &mut self.machines[at].constant_callers;
        callers.retain(|it| constant.contains(&it.answer.run));
        *constant = callers.iter().map(|it| it.answer.run).collect();
        callers.iter().filter_map(|it| cluster_of(&it.answer)).collect()
    }

    /// Moves the machine by one step: a start, one question, the end of a round, or a vote.
    pub(super) fn step(&mut self, at: usize) -> Result<(), Violation> {
        match self.machines[at].process.as_mut().map(|process| &mut process.work) {
            None => self.start(at),
            Some(Work::Broker(_)) if self.rng.random_ratio(1, 8) => return self.vote(at),
            Some(Work::Broker(_)) => {}
            Some(Work::Birth { round, .. }) => {
                let open: Vec<usize> = (0..round.len()).filter(|position| round[*position].is_none()).collect();
                if open.is_empty() {
                    return self.end_round(at);
                }
                let position = open[self.rng.random_range(0..open.len())];
                let result = self.ask(at, machine_at(&self.machines[at].settings.terms.seeds[position]));
                if let Some(Process { work: Work::Birth { round, .. }, .. }) = &mut self.machines[at].process {
                    round[position] = Some(result);
                }
            }
        }
        Ok(())
    }

    fn start(&mut self, at: usize) {
        let (run, id) = (Uuid::from_u128(self.rng.random()), Uuid::from_u128(self.rng.random()));
        let callers = self.callers(at).iter().map(|it| it.answer.run).collect();
        let machine = &mut self.machines[at];
        (machine.has_refused, machine.constant_callers) = (false, callers);
        machine.listen_rounds = self.rng.random_range(0..=self.listen_rounds_max);
        match Seed::open(machine.fs.clone(), machine.settings.clone(), run, id) {
            Ok(seed) => self.begin_round(at, Box::new(seed)),
            Err(error) => self.fail(at, &error),
        }
    }

    fn begin_round(&mut self, at: usize, seed: Box<Seed>) {
        let answer = seed.answer();
        answer.standing.id().into_iter().for_each(|id| self.checker.shows_promise(at, id));
        if matches!(answer.standing, Standing::Decided { .. }) {
            self.checker.shows_decision(at);
        }
        if let Standing::Living { cluster_id, .. } = answer.standing {
            self.checker.shows_life(cluster_id);
        }
        self.decisions.extend(cluster_of(&answer));
        // A member that cannot call at this moment is no constant caller.
        self.constant_callers(at);
        let calls = (self.machines[at].listen_rounds == 0).then(|| Calls { members: self.callers(at), stranger: None });
        self.machines[at].listen_rounds = self.machines[at].listen_rounds.saturating_sub(1);
        let positions = 0..self.machines[at].settings.terms.seeds.len();
        let round = positions.map(|position| (!seed.asks(position)).then_some(Err(Silence::NotAsked))).collect();
        self.machines[at].process = Some(Process { answer, work: Work::Birth { seed, round, calls } });
    }

    fn ask(&mut self, from: usize, to: usize) -> Result<Heard, Silence> {
        let (asker, asked) = (&self.machines[from], &self.machines[to]);
        let process = asked.process.as_ref().filter(|_| asker.side == asked.side && !self.rng.random_bool(self.loss));
        let answer = process.ok_or(Silence::Unreachable(String::new()))?.answer.clone();
        assert!(answer.standing.is_valid());
        Ok(Heard { answer, clock_ahead_ms: asked.clock_ms - asker.clock_ms })
    }

    fn end_round(&mut self, at: usize) -> Result<(), Violation> {
        let Some(Process { work: Work::Birth { mut seed, round, calls }, answer }) = self.machines[at].process.take()
        else {
            unreachable!("only a birth has rounds");
        };
        let round: Vec<_> = round.into_iter().flatten().collect();
        match seed.advance(&round, calls.as_ref()) {
            Ok(Progress::Stepped) => {
                if let Standing::Living { cluster_id, .. } = seed.answer().standing
                    && matches!(answer.standing, Standing::Decided { .. })
                {
                    let callers = self.constant_callers(at);
                    self.checker.is_born(at, cluster_id, &callers)?;
                }
                self.note(at, "step", &format_args!("{:?}", seed.answer().standing));
                self.begin_round(at, seed);
            }
            Ok(Progress::Waits(wait)) => {
                self.note(at, "wait", &wait);
                self.begin_round(at, seed);
            }
            Ok(Progress::FilesChanged) => self.note(at, "files changed under a process", &""),
            Ok(Progress::Ended(Outcome::Outsider(outsider))) => {
                let has_living_seed =
                    round.iter().flatten().any(|it| matches!(it.answer.standing, Standing::Living { .. }));
                if let Some(promise) = answer.standing.id().filter(|_| !has_living_seed) {
                    self.checker.knows_of_cluster(at, promise);
                }
                self.consider_joining(at, &outsider, has_living_seed);
            }
            Ok(Progress::Ended(Outcome::Member { cluster_id })) => {
                self.note(at, "runs as a joined member", &cluster_id);
                self.checker.shows_decision(at);
                self.members.insert((cluster_id, at));
                self.machines[at].process = Some(Process { answer, work: Work::Broker(None) });
            }
            Ok(Progress::Ended(Outcome::Founder { record, .. })) => {
                self.note(at, "runs", &record.cluster_id());
                self.checker.shows_decision(at);
                let machines = record.terms.seeds.iter().map(|seed| machine_at(seed));
                self.checker
                    .runs(record.cluster_id(), machines.zip(record.promises.iter().map(|it| it.id)).collect())?;
                self.members.insert((record.cluster_id(), at));
                self.machines[at].process = Some(Process { answer, work: Work::Broker(Some(record)) });
                return self.vote(at);
            }
            Ok(Progress::Ended(Outcome::Stopped)) => unreachable!("nothing stops a simulated node"),
            Err(error) => self.fail(at, &error),
        }
        Ok(())
    }

    /// Enrols an outsider if the operator has permitted that. The Raft side of a join is not part
    /// of this simulation.
    fn consider_joining(&mut self, at: usize, outsider: &Outsider, has_living_seed: bool) {
        self.note(at, "outsider", &outsider.reason);
        let Machine { fs, settings, may_join, .. } = &self.machines[at];
        if !may_join || outsider.obstacle.is_some() {
            return;
        }
        match enrol(&**fs, &settings.home, &settings.terms.cluster, outsider.cluster_id, outsider.founded_by_seeds) {
            Ok(()) => {
                let event = if outsider.own_seed.is_some() { "a founder is replaced" } else { "a further node joins" };
                self.note(at, event, &"");
                if !has_living_seed {
                    self.note(at, "a join without a living seed", &"");
                }
            }
            Err(error) => self.fail(at, &error),
        }
    }

    /// Opens each replica's meta file as the broker does, and stores a vote in the next term.
    fn vote(&mut self, at: usize) -> Result<(), Violation> {
        let machine = &self.machines[at];
        let Some(Process { work: Work::Broker(record), .. }) = &machine.process else { unreachable!() };
        let hears = |other: &usize| {
            *other != at
                && self.machines[*other].side == machine.side
                && self.machines[*other].cluster() == machine.cluster()
        };
        let listeners: Vec<usize> = (0..self.machines.len()).filter(hears).collect();
        let fs: Arc<dyn Fs> = machine.fs.clone();
        for group in record.iter().flat_map(|record| record.replicas(0)).collect::<Vec<_>>() {
            let voted = MetaFile::open(&fs, &Path::new(DATA_DIR).join(&group.name)).map_err(|it| it.to_string());
            let voted = voted.and_then(|(mut file, mut meta)| {
                meta.term += 1;
                file.store_both(&meta).map(|()| meta).map_err(|it| it.to_string())
            });
            match voted {
                Ok(meta) => self.checker.votes(at, meta.identity.replica, meta.term - 1, &listeners)?,
                Err(error) => {
                    self.fail(at, &error);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Ends a process that has met an error.
    fn fail(&mut self, at: usize, error: &dyn std::fmt::Display) {
        let machine = &mut self.machines[at];
        let is_injected = machine.fs.root.is_off() || machine.disk.is_off() || error.to_string().contains("os error 5");
        machine.has_refused = !is_injected;
        self.note(at, if is_injected { "crash inside a step" } else { "refusal" }, error);
        let cuts_power = is_injected && self.rng.random();
        self.kill(at, cuts_power);
    }
}

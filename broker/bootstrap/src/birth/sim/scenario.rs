//! One simulated birth: draws the machines and the faults from a seed, lets the faults strike, and
//! then ends them all.

use std::path::Path;

use ledgermq_dledger::fs::sim::SimFs;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

use super::super::files::StateFile;
use super::super::record::Record;
use super::super::settings::Settings;
use super::checker::Violation;
use super::mounts::{DATA_DIR, MARK_FILE, copy_of, delete, formatted};
use super::world::{Counts, World, machine_at, settings};

/// Maximum number of rounds that each machine gets after the faults. A birth needs about eight.
const CALM_ROUNDS: usize = 24;

/// Number of rounds without any step after which the machines count as at rest.
const IDLE_ROUNDS: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Crash,
    /// One of the next few changes to a disk is the process's last.
    CrashInsideStep,
    FailedSync,
    PowerCutEverywhere,
    Partition,
    /// The machine takes no step for a while, so the answers that it holds become stale.
    Stall,
    /// The machine restarts with a wrong config or clock, or with the right one again.
    Misconfigure,
    /// A machine that is in both lists restarts with the other list.
    SwitchList,
    WipeDisk,
    WipeDiskAndMark,
    LoseMark,
    /// The machine restarts without its data disk, or the missing disk is mounted.
    LateDisk,
    /// One replica's folder or the birth file is deleted.
    LosePart,
    /// The machine gets a copy of another machine's data folder.
    CopyFolder,
    /// A snapshot of the undecided machine is taken, or restored.
    RollBack,
}

/// The faults that a run may or may not have. Crashes and stalls are in every run.
const OPTIONAL: [Fault; 11] = [
    Fault::FailedSync,
    Fault::PowerCutEverywhere,
    Fault::Partition,
    Fault::Misconfigure,
    Fault::WipeDisk,
    Fault::WipeDiskAndMark,
    Fault::LoseMark,
    Fault::LateDisk,
    Fault::LosePart,
    Fault::CopyFolder,
    Fault::RollBack,
];

struct Scenario {
    world: World,
    /// The lists of seeds. A second list has machines of its own, and may share some of the first.
    lists: Vec<Vec<usize>>,
    group_count: usize,
    /// The machines that may lose files.
    victims: Vec<usize>,
    stalled_until: Vec<usize>,
    snapshots: Vec<Option<SimFs>>,
    /// The machine that has received a copy. A run has only one, because a copy of a copy can
    /// restore an old state of a born node, which nothing can detect.
    copy_holder: Option<usize>,
    /// Whether a folder may have come back with an earlier promise.
    has_revenants: bool,
}

/// Simulates the birth for one random seed, and returns the counts of its events.
pub(super) fn run(seed: u64, prints: bool) -> Result<Counts, Violation> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let count = *[1, 2, 3, 3, 3, 3, 3, 5, 5, 5].choose(&mut rng).unwrap();
    let mut lists = vec![(0..count).collect::<Vec<usize>>()];
    let mut faults = vec![Fault::Crash, Fault::CrashInsideStep, Fault::CrashInsideStep, Fault::Stall];
    faults.extend(OPTIONAL.into_iter().filter(|_| rng.random_bool(0.3)));
    let mut machine_count = count;
    if rng.random_bool(0.2) {
        machine_count += rng.random_range(1..=2);
        lists.push((count - rng.random_range(0..=count.min(2))..machine_count).collect());
        faults.retain(|fault| *fault != Fault::Misconfigure);
        faults.extend([Fault::SwitchList; 2]);
    }
    let group_count = rng.random_range(1..=2);
    let config = |machine| settings(machine, &lists[usize::from(machine >= count)], group_count);
    let mut victims: Vec<usize> = (0..machine_count).collect();
    victims.shuffle(&mut rng);
    if rng.random() {
        victims.truncate((count / 2).max(1));
    }
    let mut scenario = Scenario {
        world: World::new(rng.random(), (0..machine_count).map(config).collect(), prints),
        lists,
        group_count,
        victims,
        stalled_until: vec![0; machine_count],
        snapshots: vec![None; machine_count],
        copy_holder: None,
        has_revenants: false,
    };
    scenario.world.note(0, "births", &format_args!("{:?} {faults:?}", scenario.lists));
    scenario.world.loss = *[0.0, 0.0, 0.05].choose(&mut rng).unwrap();
    // In one period, every machine can finish about one round.
    let period = machine_count * (count + 1);
    let faults_per_period = *[0.3, 0.7, 1.5].choose(&mut rng).unwrap();
    for now in 0..period * rng.random_range(3..30) {
        let at = rng.random_range(0..machine_count);
        if rng.random_bool(faults_per_period / period as f64) {
            scenario.strike(*faults.choose(&mut rng).unwrap(), at, now, period);
        } else if scenario.stalled_until[at] <= now {
            scenario.world.step(at)?;
        }
    }
    scenario.calm_down()?;
    Ok(scenario.world.counts)
}

impl Scenario {
    fn strike(&mut self, fault: Fault, at: usize, now: usize, period: usize) {
        let world = &mut self.world;
        let victim = *self.victims.choose(&mut world.rng).unwrap();
        let coin: bool = world.rng.random();
        match fault {
            Fault::Crash => {
                world.note(at, if coin { "power cut" } else { "crash" }, &"");
                world.kill(at, coin);
            }
            Fault::CrashInsideStep if world.rng.random_ratio(1, 4) => {
                world.machines[at].fs.root.power_off_after(world.rng.random_range(0..8));
            }
            Fault::CrashInsideStep => world.machines[at].disk.power_off_after(world.rng.random_range(0..24)),
            Fault::FailedSync if coin => world.machines[at].fs.root.fail_sync(1, "mark"),
            Fault::FailedSync => world.machines[at].disk.fail_sync(1, ".new"),
            Fault::PowerCutEverywhere => {
                world.note(at, "power cut everywhere", &"");
                (0..world.machines.len()).for_each(|each| world.kill(each, true));
                // Disks are typically late after such a power cut.
                let late = if coin { self.victims.clone() } else { Vec::new() };
                late.into_iter().for_each(|victim| self.unmount(victim));
            }
            Fault::Partition => world.partition(at, coin),
            Fault::Stall => self.stalled_until[at] = now + period * world.rng.random_range(1..6),
            // Machine 0 stays right, so that no cluster is founded on wrong terms.
            Fault::Misconfigure if at > 0 => self.misconfigure(at, coin),
            Fault::SwitchList if self.lists.iter().all(|list| list.contains(&at)) => {
                world.note(at, "switches its list", &coin);
                self.configure(at, settings(at, &self.lists[usize::from(coin)], self.group_count));
            }
            Fault::WipeDisk => self.world.replace_disk(victim, formatted(), "disk wiped"),
            Fault::WipeDiskAndMark => {
                let all = if world.rng.random_ratio(1, 4) { self.victims.clone() } else { vec![victim] };
                all.into_iter().for_each(|victim| self.wipe(victim));
            }
            Fault::LoseMark => self.world.lose_mark(victim),
            Fault::LateDisk if world.machines[victim].is_mounted() => self.unmount(victim),
            Fault::LateDisk => self.mount(victim),
            Fault::LosePart => {
                world.kill(victim, false);
                let part = Path::new(DATA_DIR).join(if coin { "birth" } else { "broker-a" });
                if delete(&world.machines[victim].disk, &part) {
                    world.note(victim, "part deleted", &part.display());
                    world.machines[victim].has_first_disk = false;
                    world.checker.loses_folder(victim, true);
                }
            }
            Fault::CopyFolder if at != victim && self.copy_holder.is_none() && !world.machines[at].disk.is_off() => {
                (self.copy_holder, self.has_revenants) = (Some(victim), true);
                let copy = copy_of(&world.machines[at].disk);
                self.world.replace_disk(victim, copy, "folder copied");
                if coin {
                    self.world.lose_mark(victim);
                }
            }
            Fault::RollBack => self.roll_back(victim),
            Fault::Misconfigure | Fault::SwitchList | Fault::CopyFolder => {}
        }
    }

    fn misconfigure(&mut self, at: usize, is_wrong: bool) {
        let (mut config, mut clock_ms) = (settings(at, &self.lists[0], self.group_count), 0);
        match if is_wrong { self.world.rng.random_range(0..6) } else { 6 } {
            0 => config.terms.cluster = "test".into(),
            1 => config.terms.seeds.reverse(),
            2 => config.terms.seeds[at] = config.terms.seeds[0].clone(),
            3 => config.terms.segment_bytes *= 2,
            4 => config.home.name = "mq-0".into(),
            5 => clock_ms = 86_400_000,
            _ => {}
        }
        self.world.note(at, "misconfigured", &format_args!("{:?} {} {clock_ms}", config.terms, config.home.name));
        self.world.machines[at].clock_ms = clock_ms;
        self.configure(at, config);
    }

    fn configure(&mut self, at: usize, config: Settings) {
        self.world.kill(at, false);
        self.world.machines[at].settings = config;
    }

    fn wipe(&mut self, at: usize) {
        self.world.replace_disk(at, formatted(), "disk wiped");
        self.world.lose_mark(at);
    }

    fn unmount(&mut self, at: usize) {
        self.world.note(at, "disk late", &"");
        self.world.kill(at, true);
        *self.world.machines[at].fs.mounted.lock() = None;
        self.world.checker.loses_folder(at, false);
        self.has_revenants |= self.world.checker.is_damaged(at);
    }

    /// Mounts the data disk under a waiting process. A running broker keeps its open files instead.
    fn mount(&mut self, at: usize) {
        self.world.note(at, "disk mounted", &"");
        if self.world.machines[at].cluster().is_some() {
            self.world.kill(at, false);
        }
        let machine = &self.world.machines[at];
        *machine.fs.mounted.lock() = Some(machine.disk.clone());
        self.world.checker.loses_folder(at, false);
        self.has_revenants |= self.world.checker.is_damaged(at);
    }

    fn roll_back(&mut self, at: usize) {
        let disk = &self.world.machines[at].disk;
        if disk.is_off() {
            return;
        }
        let state = StateFile::birth(Path::new(DATA_DIR)).read(disk).ok().flatten();
        if state.is_some_and(|state| state.stage.cluster().is_none()) {
            self.snapshots[at] = Some(copy_of(disk));
        } else if let Some(snapshot) = self.snapshots[at].take() {
            self.has_revenants = true;
            self.world.replace_disk(at, snapshot, "rolled back");
            self.world.lose_mark(at);
            self.world.checker.rolls_back(at);
        }
    }

    /// Returns the decisions in the data folders and marks of these machines.
    fn remembered(&self, machines: impl Iterator<Item = usize>) -> Vec<Record> {
        let files = [StateFile::birth(Path::new(DATA_DIR)), StateFile::mark(Path::new(MARK_FILE))];
        let states = machines.flat_map(|at| files.iter().map(move |file| file.read(&*self.world.machines[at].fs)));
        states.filter_map(|state| state.unwrap()?.stage.decision().cloned()).collect()
    }

    /// Ends all faults, and acts as an operator who follows the sentences.
    fn calm_down(&mut self) -> Result<(), Violation> {
        let machine_count = self.world.machines.len();
        self.world.end_faults();
        for at in 0..machine_count {
            if !self.world.machines[at].is_mounted() {
                self.mount(at);
            }
        }
        let decided = self.remembered(0..machine_count);
        self.world.decisions.extend(decided.iter().map(Record::cluster_id));
        let of_decision = |record: &Record| record.terms.seeds.iter().map(|seed| machine_at(seed)).collect();
        let list: Vec<usize> = decided.first().map_or(self.lists[0].clone(), of_decision);
        for &at in &list {
            let (right, present) = (settings(at, &list, self.group_count), &self.world.machines[at].settings);
            if (&right.terms, &right.home.name) != (&present.terms, &present.home.name) {
                self.configure(at, right);
            }
        }
        self.let_run(&list)?;
        for _ in 0..2 {
            let copy_holder = self.copy_holder.take();
            let is_unusable = |at: &usize| {
                let machine = &self.world.machines[*at];
                let is_idle_copy = copy_holder == Some(*at) && machine.cluster().is_none();
                let called_by = machine.birth_file().and_then(|state| state.called_by);
                let is_forsaken = called_by.is_some() && self.world.machines.iter().all(|it| it.cluster() != called_by);
                is_forsaken || (self.world.checker.is_damaged(*at) && (machine.has_refused || is_idle_copy))
            };
            let unusable: Vec<usize> = list.iter().copied().filter(is_unusable).collect();
            if !unusable.is_empty() {
                unusable.into_iter().for_each(|at| self.wipe(at));
                self.let_run(&list)?;
            }
        }
        self.judge(&list)
    }

    /// Gives each machine that does not run yet the time for a whole birth.
    fn let_run(&mut self, list: &[usize]) -> Result<(), Violation> {
        let mut order: Vec<usize> = (0..self.world.machines.len()).collect();
        order.iter().for_each(|at| self.world.machines[*at].has_refused = false);
        // A round takes a start, one question for each seed, and its end.
        let round_steps = self.lists.iter().map(Vec::len).max().unwrap() + 2;
        let (mut steps_taken, mut last_change) = (None, 0);
        for now in 0..CALM_ROUNDS * round_steps {
            if steps_taken != self.world.counts.get("step").copied() {
                (steps_taken, last_change) = (self.world.counts.get("step").copied(), now);
            }
            let all_run = list.iter().all(|at| self.world.machines[*at].cluster().is_some());
            if all_run || now > last_change + IDLE_ROUNDS * round_steps {
                break;
            }
            order.shuffle(&mut self.world.rng);
            for &at in &order {
                if self.world.machines[at].cluster().is_none() && !self.world.machines[at].has_refused {
                    self.world.step(at)?;
                }
            }
        }
        Ok(())
    }

    fn judge(&mut self, list: &[usize]) -> Result<(), Violation> {
        let seeds: Vec<(usize, Option<Uuid>)> =
            list.iter().map(|at| (*at, self.world.machines[*at].cluster())).collect();
        let running = seeds.iter().filter(|(_, cluster)| cluster.is_some()).count();
        let end = match running {
            _ if running == seeds.len() => "end: all seeds run",
            _ if running * 2 > seeds.len() => "end: a majority runs",
            _ => "end: no majority runs",
        };
        self.world.note(0, end, &"");
        if self.world.checker.cluster_count() > 1 {
            self.world.note(0, "second cluster, without a common memory", &"");
        }
        // A changed list or a returning folder can leave two decisions that block each other. The
        // sentences then ask the operator to choose.
        if self.world.decisions.len() > 1 && (self.lists.len() > 1 || self.has_revenants) {
            self.world.note(0, "rival decisions", &"");
            return Ok(());
        }
        self.world.checker.ends(&seeds, !self.remembered(list.iter().copied()).is_empty())
    }
}

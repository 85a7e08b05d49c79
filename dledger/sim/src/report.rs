//! The results of a run: counters, the trace hash and, for a failure, everything needed to replay
//! it.

use std::any::Any;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use ledgermq_dledger::plant;

use super::host::Violation;

/// Settings shared by all seeds that one test simulates.
#[derive(Debug, Clone)]
pub struct SimConfig {
    /// Command line that replays a seed when `LEDGERMQ_SIM_FIRST_SEED` and `LEDGERMQ_SIM_SEEDS=1`
    /// are put in front.
    pub replay: String,
    /// Whether every event is printed to standard error. Use it only with a single seed.
    pub print: bool,
}

impl SimConfig {
    /// Creates a config with the `replay` command. Printing is on if `LEDGERMQ_SIM_PRINT` is set.
    pub fn new(replay: &str) -> SimConfig {
        SimConfig { replay: replay.to_owned(), print: std::env::var_os("LEDGERMQ_SIM_PRINT").is_some() }
    }
}

/// Returns the seeds to run: `LEDGERMQ_SIM_SEEDS` seeds (default `default_count`), starting at
/// `LEDGERMQ_SIM_FIRST_SEED` (default 1).
///
/// # Panics
/// Panics if one of the environment variables is not a number, rather than silently running other
/// seeds than requested.
pub fn seeds_from_env(default_count: u64) -> std::ops::Range<u64> {
    let number = |name: &str, default: u64| match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default,
    };
    let first = number("LEDGERMQ_SIM_FIRST_SEED", 1);
    first..first + number("LEDGERMQ_SIM_SEEDS", default_count)
}

/// Returns the planted bug that `LEDGERMQ_SIM_PLANT` selects from `names`, or `None` if the
/// variable is unset or empty.
///
/// # Panics
/// Panics if no bug has the name in `LEDGERMQ_SIM_PLANT`, or the build lacks the `planted-bugs`
/// feature.
pub fn bug_from_env(names: &[&'static str]) -> Option<&'static str> {
    let name = std::env::var("LEDGERMQ_SIM_PLANT").ok().filter(|name| !name.is_empty())?;
    let Some(bug) = names.iter().find(|known| **known == name) else {
        panic!("no planted bug is called {name}; there are {}", names.join(", "));
    };
    if !plant::AVAILABLE {
        panic!("this build has no planted bugs, {bug} neither: add --features planted-bugs");
    }
    Some(bug)
}

/// Activates the deliberate bug that [`bug_from_env`] selects in the whole process, and returns its
/// name.
pub(crate) fn plant_from_env(names: &[&'static str]) -> Option<&'static str> {
    let bug = bug_from_env(names)?;
    #[cfg(feature = "planted-bugs")]
    plant::choose(bug);
    Some(bug)
}

/// Statistics of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Number of events handled.
    pub events: u64,
    /// Virtual time that the simulation covered, in ms.
    pub virtual_ms: u64,
    /// Hash over every event in order: equal for equal seeds.
    pub trace: u64,
    /// Number of occurrences of each named event.
    pub counters: BTreeMap<&'static str, u64>,
}

impl Stats {
    /// Returns the counters among `names` that are zero. A run in which those events never occurred
    /// proves less than it seems to.
    pub fn missing<'a>(&self, names: &[&'a str]) -> Vec<&'a str> {
        names.iter().copied().filter(|name| self.counters.get(name).is_none_or(|times| *times == 0)).collect()
    }

    /// Increments the counter `name`.
    pub(super) fn count(&mut self, name: &'static str) {
        self.add(name, 1);
    }

    pub(super) fn add(&mut self, name: &'static str, times: u64) {
        *self.counters.entry(name).or_default() += times;
    }

    /// Adds the statistics of another run. The combined trace hash does not depend on the order of
    /// merging.
    pub fn merge(&mut self, other: &Stats) {
        self.events += other.events;
        self.virtual_ms += other.virtual_ms;
        self.trace = self.trace.wrapping_add(other.trace);
        for (name, times) in &other.counters {
            self.add(name, *times);
        }
    }
}

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} events in {} virtual s, trace {:016x};", self.events, self.virtual_ms / 1000, self.trace)?;
        self.counters.iter().try_for_each(|(name, times)| write!(f, " {name} {times}"))
    }
}

/// One round of a 64-bit hash.
pub(super) fn mix(hash: u64, value: u64) -> u64 {
    let mixed = (hash ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 29)
}

/// The event number and virtual time that a simulation has reached. Remains readable after a panic.
#[derive(Clone, Default)]
pub(super) struct Progress {
    pub(super) step: Rc<Cell<u64>>,
    pub(super) time: Rc<Cell<u64>>,
}

/// The text that a panic carries.
pub(super) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no text").to_owned()
}

/// A seed whose run violated an invariant or panicked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The random seed of the failed simulation.
    pub seed: u64,
    /// Number of the event at which the run failed.
    pub step: u64,
    /// Virtual time at which the simulation failed, in ms.
    pub at_ms: u64,
    /// Name of the check that failed, or `panic` if the code itself panicked.
    pub checker: &'static str,
    /// Description of what the check observed.
    pub detail: String,
    /// Command line that replays the failure.
    pub replay: String,
}

impl Failure {
    pub(super) fn new(seed: u64, progress: &Progress, violation: Violation, config: &SimConfig) -> Failure {
        Failure {
            seed,
            step: progress.step.get(),
            at_ms: progress.time.get() / 1000,
            checker: violation.checker,
            detail: violation.detail,
            replay: format!("LEDGERMQ_SIM_FIRST_SEED={seed} LEDGERMQ_SIM_SEEDS=1 {}", config.replay),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { seed, step, at_ms, checker, detail, replay } = self;
        write!(f, "seed {seed} broke `{checker}` at step {step} ({at_ms} ms): {detail}\nreplay: {replay}")
    }
}

impl std::error::Error for Failure {}

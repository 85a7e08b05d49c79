//! Runs a series of seeds as a test, and checks that the series has covered its events.

use std::ops::Range;
use std::time::Instant;

use crate::report::{Failure, Stats, plant_from_env, seeds_from_env};
use crate::survey;

/// A simulation, with what its seeds must cover.
#[derive(Debug, Clone, Copy)]
pub struct Series<'a> {
    /// Runs one seed.
    pub run: fn(u64) -> Result<Stats, Failure>,
    /// The planted bugs that `LEDGERMQ_SIM_PLANT` may name.
    pub bugs: &'a [&'static str],
    /// Events that must occur in a series of [`Series::SHORT`] seeds.
    pub sometimes: &'a [&'static str],
    /// Events that must occur in a series of [`Series::LONG`] seeds.
    pub rarely: &'a [&'static str],
}

#[allow(clippy::print_stdout, reason = "a test prints its counts")]
impl Series<'_> {
    /// Number of seeds in an ordinary test run.
    pub const SHORT: u64 = 300;
    /// Number of seeds in a drill.
    pub const LONG: u64 = 10 * Self::SHORT;

    /// Runs the seeds that the environment chooses, or else `default_count` seeds.
    ///
    /// # Panics
    /// A seed fails, or an event never occurs. With a planted bug: no seed fails.
    pub fn assert_holds(&self, default_count: u64) {
        let seeds = seeds_from_env(default_count);
        if let Some(bug) = plant_from_env(self.bugs) {
            return self.assert_finds(bug, seeds);
        }
        let (count, began) = (seeds.end - seeds.start, Instant::now());
        if count >= Self::LONG {
            println!("drill: seeds {seeds:?}");
        }
        let (total, failures) = survey(seeds, self.run, |failure| println!("{failure}"));
        println!("{count} seeds in {:.1} s: {total}", began.elapsed().as_secs_f64());
        assert!(failures.is_empty(), "{} seeds failed, the first: {}", failures.len(), failures[0]);
        for (least, events) in [(Self::SHORT, self.sometimes), (Self::LONG, self.rarely)] {
            let missing = total.missing(events);
            assert!(count < least || missing.is_empty(), "{missing:?} never occurred in {count} seeds");
        }
    }

    fn assert_finds(&self, bug: &str, seeds: Range<u64>) {
        let failure = seeds.clone().find_map(|seed| (self.run)(seed).err());
        let failure = failure.unwrap_or_else(|| panic!("{bug} was not found in the seeds {seeds:?}"));
        println!("{bug}: {failure}");
    }
}

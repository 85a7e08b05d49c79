//! One simulated life of a cluster that grows: nodes that are no seeds join, founders are replaced,
//! and seeds are emptied while the other members run.

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::super::files::Stage;
use super::checker::Violation;
use super::mounts::formatted;
use super::world::{Counts, World, settings};

/// Maximum number of rounds for which a process listens for calls. Without that wait, a single seed
/// would found in three rounds.
const LISTEN_ROUNDS_MAX: u32 = 4;

/// Maximum number of rounds that each machine gets for a birth or a join without faults.
const CALM_ROUNDS: usize = 30;

#[derive(Debug, Clone, Copy)]
enum Event {
    /// The machine crashes, and stays down for a while.
    Outage,
    CrashInsideStep,
    Partition,
    /// One machine loses its disk, and perhaps its mark.
    EmptyMachine,
    /// All seeds lose their disks, and perhaps their marks.
    EmptySeeds,
    /// The operator permits an empty node to join.
    Permit,
}

const EVENTS: [Event; 8] = [
    Event::Outage,
    Event::Outage,
    Event::CrashInsideStep,
    Event::Partition,
    Event::EmptyMachine,
    Event::EmptySeeds,
    Event::Permit,
    Event::Permit,
];

struct Growth {
    world: World,
    /// The machines below this number are the seeds.
    seed_count: usize,
    down_until: Vec<usize>,
}

/// Simulates the cluster for one random seed, and returns the counts of its events.
pub(super) fn run(seed: u64, prints: bool) -> Result<Counts, Violation> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let seed_count = *[1, 1, 2, 3].choose(&mut rng).unwrap();
    let (count, list) = (seed_count + rng.random_range(1..=3), Vec::from_iter(0..seed_count));
    let world = World::new(rng.random(), (0..count).map(|at| settings(at, &list, 1)).collect(), prints);
    let mut growth = Growth { world, seed_count, down_until: vec![0; count] };
    growth.world.listen_rounds_max = LISTEN_ROUNDS_MAX;
    growth.world.checker.folders_never_return = true;
    growth.world.note(0, "growth", &format_args!("{seed_count} seeds of {count} machines"));

    // The remaining machines may join among the faults.
    let early = Vec::from_iter(0..rng.random_range(seed_count + 1..=count));
    growth.bring_in(&early)?;
    growth.world.loss = *[0.0, 0.0, 0.05].choose(&mut rng).unwrap();
    // In one period, every machine can finish about one round.
    let period = count * (seed_count + 1);
    let events_per_period = *[0.15, 0.4].choose(&mut rng).unwrap();
    for now in 0..period * rng.random_range(10..50) {
        let at = rng.random_range(0..count);
        if rng.random_bool(events_per_period / period as f64) {
            growth.strike(*EVENTS.choose(&mut rng).unwrap(), at, now + period * rng.random_range(0..12));
        } else if growth.down_until[at] <= now {
            growth.world.step(at)?;
        }
    }
    growth.calm_down()?;
    Ok(growth.world.counts)
}

impl Growth {
    fn strike(&mut self, event: Event, at: usize, until: usize) {
        let world = &mut self.world;
        let coin: bool = world.rng.random();
        match event {
            Event::Outage => {
                world.note(at, if coin { "power cut" } else { "crash" }, &"");
                world.kill(at, coin);
                self.down_until[at] = until;
            }
            Event::CrashInsideStep if coin => world.machines[at].fs.root.power_off_after(world.rng.random_range(0..8)),
            Event::CrashInsideStep => world.machines[at].disk.power_off_after(world.rng.random_range(0..24)),
            Event::Partition => world.partition(at, coin),
            Event::EmptyMachine => self.empty(at, coin),
            Event::EmptySeeds => {
                world.note(at, "all seeds emptied", &coin);
                (0..self.seed_count).for_each(|seed| self.empty(seed, coin));
            }
            Event::Permit => world.machines[at].may_join = true,
        }
    }

    fn empty(&mut self, at: usize, loses_mark: bool) {
        self.world.replace_disk(at, formatted(), "disk wiped");
        if loses_mark {
            self.world.lose_mark(at);
        }
        self.world.machines[at].may_join = false;
    }

    /// Permits these machines to join, and fails unless all of them come to run.
    fn bring_in(&mut self, machines: &[usize]) -> Result<(), Violation> {
        machines.iter().for_each(|at| self.world.machines[*at].may_join = true);
        let mut waiting = machines.to_vec();
        for _ in 0..CALM_ROUNDS * (self.seed_count + 2) {
            waiting.retain(|at| self.world.machines[*at].cluster().is_none());
            waiting.shuffle(&mut self.world.rng);
            waiting.iter().try_for_each(|at| self.world.step(*at))?;
        }
        waiting.first().map_or(Ok(()), |at| Err(Violation::Stuck { machine: *at }))
    }

    /// Ends all faults, and acts as the manual says: starts the nodes that have data, and then lets
    /// the empty nodes join. One running member must be enough for that.
    fn calm_down(&mut self) -> Result<(), Violation> {
        self.world.end_faults();
        let all = Vec::from_iter(0..self.world.machines.len());
        let stage_of = |at: &usize| Some(self.world.machines[*at].birth_file()?.stage);
        let bound = all.iter().filter_map(|at| Some(stage_of(at)?.cluster()?.1)).collect::<Vec<_>>();
        let members =
            Vec::from_iter(all.iter().copied().filter(|at| stage_of(at).is_some_and(|it| it.is_founded_by_seeds())));
        self.world.decisions.extend(bound);
        if self.world.decisions.len() > 1 {
            self.world.note(0, "end: founded anew while no member could call", &"");
        } else if members.is_empty() {
            self.world.note(0, "end: no member is left", &"");
        } else {
            let has_seed = members[0] < self.seed_count;
            self.world.note(0, if has_seed { "end: a seed has survived" } else { "end: no survivor is a seed" }, &"");
            self.bring_in(&members)?;
            // A seed that has listened while no member could call may be one step from its
            // decision. That is the limit of the calls, so such a seed listens again.
            for at in 0..self.seed_count {
                if self.world.machines[at].birth_file().is_some_and(|it| matches!(it.stage, Stage::Accepted(_))) {
                    self.world.kill(at, false);
                }
            }
            self.bring_in(&all)?;
            assert_eq!(self.world.decisions.len(), 1, "all machines run one cluster");
        }
        Ok(())
    }
}

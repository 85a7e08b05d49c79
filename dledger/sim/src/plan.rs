//! The parameters that a seed determines before the run: sizes, delays, and which faults occur how
//! often. They are independent of the code under test.

use std::time::Duration;

use ledgermq_dledger::group::{Flush, GroupTuning};
use ledgermq_dledger::log::Layout;
use ledgermq_dledger::log::meta::LEVEL;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::faults::Fault;

/// Microseconds in a millisecond.
pub(super) const MS: u64 = 1_000;

/// Number of members at each site of a switch.
pub(super) const SITE_MEMBERS: usize = 3;

/// Delays and losses of the network. Times are in microseconds, probabilities in units of 1/10,000.
#[derive(Debug, Clone)]
pub(super) struct NetworkPlan {
    pub(super) delay: std::ops::Range<u64>,
    /// Probability that a message is lost. Whether its sender is told of the loss is random.
    pub(super) loss: u32,
    /// Probability that a message arrives a second time, later.
    pub(super) duplicate: u32,
    /// Probability that a message, and all later ones on its connection, are delayed by up to
    /// `spike_max`.
    pub(super) spike: u32,
    pub(super) spike_max: u64,
    /// Probability that a connection breaks, so that its messages in flight are lost or overtaken.
    pub(super) reset: u32,
}

/// The parameters of a run, drawn once from its seed. A scenario starts from [`Plan::calm`].
#[derive(Debug, Clone)]
pub struct Plan {
    /// Number of members that the group is created with.
    pub birth: usize,
    /// Total number of nodes, including those that may join later.
    pub nodes: usize,
    /// Size of a log segment in bytes.
    pub segment_size: u64,
    /// Initial data format level of the group and of all nodes' programs. If it is below [`LEVEL`],
    /// a rolling upgrade runs during the faults.
    pub level: u32,
    /// Limits and timeouts of the group.
    pub tuning: GroupTuning,
    /// Whether limits and sizes have extreme values that make rare code paths common.
    pub buggify: bool,
    /// Virtual time during which faults happen.
    pub duration: Duration,
    /// Mean pause between bursts of operations.
    pub operation_gap: Duration,
    /// Maximum number of operations in one burst.
    pub burst_max: u32,
    pub(super) network: NetworkPlan,
    /// Range of the time between a write and its sync, in microseconds.
    pub(super) sync: std::ops::Range<u64>,
    /// Range of the time needed to apply a batch of entries, in microseconds.
    pub(super) apply: std::ops::Range<u64>,
    /// Range of the raft loop's wake-up delay after a notification, in microseconds.
    pub(super) wake: std::ops::Range<u64>,
    pub(super) fault_gap: u64,
    pub(super) faults: Vec<(Fault, u32)>,
    /// A node dies during one in this many of the write jobs that truncate its log; 0 means never.
    pub(super) die_in_cut: u32,
    /// A node dies during one in this many of the write jobs that install a snapshot; 0 means
    /// never.
    pub(super) die_in_install: u32,
    /// Maximum drift of a clock, in parts per million.
    pub(super) clock_skew: u64,
    /// Whether the simulation begins with the scenario [`super::World::forgotten_change`], in which
    /// a voter restarts during two membership changes.
    pub(super) forgotten_change: bool,
    /// Whether the simulation begins with the scenario [`super::World::unknowing_learner`], which
    /// promotes a learner that does not know that it is a member.
    pub(super) unknowing_learner: bool,
    /// Whether an operator grows the group to three voters, and then replaces its founders.
    pub(super) grows: bool,
    /// Whether an operator demotes voters, promotes them again, and switches between two sites.
    pub(super) demotes: bool,
    /// Whether the simulation begins with the scenario [`super::World::founder_in_doubt`], in which
    /// the only founder of a grown group loses its state and acknowledged entries.
    pub(super) founder_in_doubt: bool,
    /// Number of times that the group loses its majority after the faults, and is recovered by
    /// force.
    pub(super) recoveries: u32,
    /// Whether retention deletes old records. With membership changes, it is on only if the
    /// simulation also lets lagging members catch up by snapshot.
    pub retention: bool,
    /// Whether the simulation begins with the scenario [`super::World::lost_cache`], in which a
    /// follower loses acknowledged entries with its page cache.
    pub(super) lost_cache: bool,
    /// Whether the simulation begins with the scenario [`super::World::stale_ack`], in which a
    /// follower loses an entry whose acknowledgement the leader may still count.
    pub(super) stale_ack: bool,
    /// Whether bits flip in the log below the commit index, on one node at a time.
    pub(super) rot: bool,
    /// Whether all nodes lose power at the end of the fault phase.
    pub(super) cut_at_end: bool,
    /// On average, one in this many node starts loses the node's applied state; 0 for never. Only
    /// one node at a time is affected.
    pub(super) lost_state: u32,
}

impl Plan {
    /// Returns a plan without faults, for `birth` initial members and `nodes` nodes in total.
    pub fn calm(birth: usize, nodes: usize) -> Plan {
        Plan {
            birth,
            nodes,
            segment_size: 64 << 10,
            level: LEVEL,
            // By default the leader keeps its log for lagging members indefinitely.
            tuning: GroupTuning {
                lag_hold_bytes: u64::MAX,
                lag_hold: Duration::MAX,
                lag_hold_when_short: Duration::MAX,
                // A run lasts seconds, and must reach the rules for a clock that stays wrong.
                clock_leap_hold: Duration::ZERO,
                ..GroupTuning::default()
            },
            buggify: false,
            duration: Duration::from_secs(5),
            operation_gap: Duration::from_millis(20),
            burst_max: 3,
            network: NetworkPlan { delay: 100..1_000, loss: 0, duplicate: 0, spike: 0, spike_max: 1, reset: 0 },
            sync: 200..3_000,
            apply: 50..1_000,
            wake: 0..100,
            fault_gap: 0,
            faults: Vec::new(),
            die_in_cut: 0,
            die_in_install: 0,
            clock_skew: 0,
            forgotten_change: false,
            unknowing_learner: false,
            grows: false,
            demotes: false,
            founder_in_doubt: false,
            recoveries: 0,
            retention: false,
            lost_cache: false,
            stale_ack: false,
            rot: false,
            cut_at_end: false,
            lost_state: 0,
        }
    }

    /// Makes a node die during a job that truncates its log, with a chance of 1 in `one_in`; 0
    /// means never.
    pub fn die_in_cut(&mut self, one_in: u32) {
        self.die_in_cut = one_in;
    }

    /// Makes a node die during a job that installs a snapshot, with a chance of 1 in `one_in`; 0
    /// means never.
    pub fn die_in_install(&mut self, one_in: u32) {
        self.die_in_install = one_in;
    }

    /// Sets the one-way network delay of messages and of snapshot file requests and responses.
    pub fn delay(&mut self, delay: std::ops::Range<Duration>) {
        self.network.delay = delay.start.as_micros() as u64..delay.end.as_micros() as u64;
    }

    /// Enables bit flips below the commit index, and the background scrub that finds them.
    pub fn rot(&mut self) {
        self.rot = true;
    }

    /// Makes a node lose its state at startup with a chance of 1 in `one_in`; 0 means never.
    pub fn lost_state(&mut self, one_in: u32) {
        self.lost_state = one_in;
    }

    /// Draws the plan for a seed.
    pub fn draw(seed: u64) -> Plan {
        let rng = &mut SmallRng::seed_from_u64(seed ^ 0x706c_616e);
        // One simulation in ten is "stormy": its leaders are short-lived, and nodes crash while
        // they resolve the resulting log conflicts.
        let stormy = rng.random_ratio(1, 10);
        let birth = if stormy { 5 } else { *[3, 3, 3, 3, 5].choose(rng).expect("not empty") };
        let membership = rng.random_ratio(1, 4) && !stormy;
        let nodes = if membership { birth + rng.random_range(1..=3) } else { birth };
        // Some groups start with one member, as a cluster with one seed does. Some larger ones
        // replace their founders too.
        let growth = &mut SmallRng::seed_from_u64(seed ^ 0x6772_6f77);
        let starts_alone = !stormy && growth.random_ratio(1, 5);
        let grows = starts_alone || (membership && growth.random_ratio(1, 3));
        let (birth, nodes) = if starts_alone { (1, growth.random_range(3..=5)) } else { (birth, nodes) };
        let membership = membership || starts_alone;
        let buggify = rng.random_bool(0.5);
        let segment_size = *[16u64 << 10, 32 << 10, 64 << 10].choose(rng).expect("not empty");
        // Draw the flush mode from a separate random generator, so that the seed's other random
        // choices stay the same.
        let is_async = SmallRng::seed_from_u64(seed ^ 0x6173_796e).random_ratio(1, 4) && !membership;
        let is_async = is_async || (grows && growth.random_bool(0.5));
        let founder_in_doubt = starts_alone && is_async && growth.random_bool(0.5);
        // That scenario waits for retention, which small segments bring sooner.
        let segment_size = if founder_in_doubt { 16 << 10 } else { segment_size };
        let demotes = !stormy && !grows && SmallRng::seed_from_u64(seed ^ 0x6465_6d6f).random_ratio(1, 4);
        let demotes = demotes && (birth == SITE_MEMBERS || !is_async);
        let nodes = if demotes { nodes.max(2 * SITE_MEMBERS) } else { nodes };
        let mut plan = Plan {
            grows,
            demotes,
            founder_in_doubt,
            segment_size,
            buggify,
            tuning: tuning(rng, buggify, segment_size),
            duration: Duration::from_millis(rng.random_range(6_000..14_000)),
            operation_gap: Duration::from_millis(rng.random_range(8..60)),
            burst_max: rng.random_range(1..=8),
            cut_at_end: rng.random_ratio(2, 5),
            clock_skew: if rng.random_bool(0.5) { 0 } else { rng.random_range(0..300_000) },
            ..Plan::calm(birth, nodes)
        };
        let upgrade = &mut SmallRng::seed_from_u64(seed ^ 0x6c65_766c);
        if upgrade.random_ratio(1, 4) {
            // A group at the previous level refuses only the commands of the newest level, which
            // may have none. Older levels keep the refusals tested.
            plan.level = upgrade.random_range(2..LEVEL);
        }
        let loss = &mut SmallRng::seed_from_u64(seed ^ 0x6c6f_7373);
        if plan.level == LEVEL && loss.random_ratio(1, 6) {
            plan.recoveries = 1 + u32::from(loss.random_ratio(1, 4));
        }
        if is_async {
            plan.tuning.flush = Flush::Async;
            plan.lost_cache = birth == 3 && nodes == 3 && seed.is_multiple_of(2);
            plan.stale_ack = birth == 3 && nodes == 3 && !plan.lost_cache;
        }
        plan.network = network(rng);
        plan.sync = match rng.random_range(0..4) {
            0 => 50..200,
            1 => 1_000..20_000,
            _ => 200..4_000,
        };
        plan.apply = if rng.random_ratio(1, 4) { 1_000..60_000 } else { 20..2_000 };
        plan.wake = if rng.random_ratio(1, 4) { 0..5_000 } else { 0..300 };
        if birth == 5 && nodes == 5 && !stormy && rng.random_ratio(1, 4) {
            plan.forgotten_change = true;
            plan.tuning.hint_interval = Duration::from_secs(10);
        }
        // Draw each optional scenario from its own random generator, so that the seed's other
        // random choices stay the same.
        if membership && !grows && SmallRng::seed_from_u64(seed ^ 0x6c65_6172).random_ratio(1, 4) {
            plan.unknowing_learner = true;
            // Keep the Raft messages small, so that the learner does not receive the whole log at
            // once.
            plan.tuning.message_bytes_max = 256;
        }
        // No retention in async flush mode: a member that lost its page cache may need entries that
        // the group has already deleted.
        plan.retention = !membership
            && !demotes
            && !plan.forgotten_change
            && !is_async
            && SmallRng::seed_from_u64(seed ^ 0x6b65_6570).random_bool(0.5);
        // In some runs the leader deletes entries that lagging members need. Those members catch up
        // by snapshot.
        let apart = &mut SmallRng::seed_from_u64(seed ^ 0x736e_6170);
        // Let lagging members catch up by snapshot in some simulations. That includes some with
        // asynchronous flush, where a snapshot also repairs a member whose state is ahead of its
        // log after a power cut.
        let leaves_behind = apart.random_bool(0.5) && !plan.forgotten_change && (!is_async || apart.random_bool(0.5));
        if leaves_behind || plan.founder_in_doubt || (grows && growth.random_bool(0.5)) {
            plan.retention = true;
            plan.tuning.lag_hold_bytes = apart.random_range(0..segment_size);
            plan.tuning.lag_hold = Duration::from_millis(apart.random_range(50..1_500));
            plan.tuning.lag_hold_when_short = plan.tuning.lag_hold / 4;
            plan.tuning.snapshot_patience = Duration::from_millis(apart.random_range(200..3_000));
            plan.tuning.snapshot_linger = Duration::from_millis(apart.random_range(100..3_000));
        }
        if rng.random_ratio(1, 20) {
            // Some runs have no faults: the checks must pass there too.
            return plan;
        }
        plan.rot = SmallRng::seed_from_u64(seed ^ 0x726f_7421).random_ratio(1, 3);
        if plan.tuning.lag_hold != Duration::MAX {
            plan.faults.push((Fault::LeaveBehind, apart.random_range(3..=10)));
        }
        if (plan.retention && apart.random_bool(0.5)) || (grows && growth.random_bool(0.5)) {
            plan.lost_state = apart.random_range(2..12);
        }
        plan.fault_gap = rng.random_range(150..1_200) * MS;
        plan.die_in_cut = if rng.random_bool(0.5) { rng.random_range(1..4) } else { 0 };
        plan.die_in_install = plan.die_in_cut;
        if stormy {
            (plan.die_in_cut, plan.die_in_install) = (1, 2);
            plan.fault_gap = rng.random_range(300..1_000) * MS;
            plan.faults = vec![(Fault::Storm, 6), (Fault::Reset, 1), (Fault::PowerCut, 1)];
            return plan;
        }
        for fault in Fault::ALL {
            let wanted = if fault == Fault::Members {
                membership && (!grows || growth.random_bool(0.3))
            } else {
                rng.random_bool(0.5)
            };
            if wanted {
                // Weight membership changes higher: their bugs need several changes in a row.
                let more = if fault == Fault::Members { 8 } else { 0 };
                plan.faults.push((fault, rng.random_range(1..=6) + more));
            }
        }
        plan
    }
}

/// Draws the group's limits and timeouts. With `buggify` (half of the seeds), extreme limits make
/// rare code paths common.
fn tuning(rng: &mut SmallRng, buggify: bool, segment_size: u64) -> GroupTuning {
    let mut tuning =
        GroupTuning { unknown_after: Duration::from_millis(rng.random_range(1..600)), ..Plan::calm(3, 3).tuning };
    if !buggify {
        return tuning;
    }
    let frame_max = Layout { segment_size }.max_payload_len();
    tuning.batch_bytes_max = rng.random_range(256..frame_max);
    tuning.batch_records_max = *[1, 2, 5, 512].choose(rng).expect("not empty");
    tuning.round_bytes_max = rng.random_range(512..64 << 10);
    tuning.message_bytes_max = *[0, 1 << 10, 8 << 10, 1 << 20].choose(rng).expect("not empty");
    tuning.inflight_max = *[1, 2, 8, 64].choose(rng).expect("not empty");
    // Make the entry cache so small, or absent, that reads have to go to the disk.
    tuning.cache_bytes_max = *[0, 4 << 10, 64 << 10].choose(rng).expect("not empty");
    tuning.uncommitted_bytes_max = rng.random_range(2 << 10..256 << 10);
    tuning.apply_lag_bytes_max = rng.random_range(2 << 10..256 << 10);
    tuning.unwritten_bytes_max = rng.random_range(4 << 10..256 << 10);
    tuning.queue_max = *[2, 10, 1_000].choose(rng).expect("not empty");
    tuning.hint_interval = Duration::from_millis(rng.random_range(20..3_000));
    tuning.commit_notice = Duration::from_micros(rng.random_range(0..20_000));
    tuning.read_retry = Duration::from_millis(rng.random_range(50..600));
    tuning
}

fn network(rng: &mut SmallRng) -> NetworkPlan {
    let delay_min = rng.random_range(20..2_000);
    let delay_max = delay_min + *[100, 1_000, 10_000, 60_000].choose(rng).expect("not empty");
    let loss_max = *[50, 500, 2_000].choose(rng).expect("not empty");
    let mut chance = |max: u32| if rng.random_bool(0.5) { 0 } else { rng.random_range(0..max) };
    NetworkPlan {
        delay: delay_min..delay_max,
        loss: chance(loss_max),
        duplicate: chance(1_000),
        spike: chance(100),
        reset: chance(60),
        spike_max: 3_000 * MS,
    }
}

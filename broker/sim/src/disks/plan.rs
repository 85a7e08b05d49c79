//! Draws a cluster with shared disks from a seed.

use std::time::Instant;

use ledgermq_dledger_sim::Stats;
use ledgermq_state::retention::{DiskPlanner, DiskWish, Retention};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::index::sample;

use super::{BEGIN_MS, BUSY_STEPS, Group, KEEP_BYTES, Node, Replica, World};

const HOUR_MS: u64 = 3_600_000;

impl World {
    pub(super) fn draw(mut rng: SmallRng) -> World {
        let node_count = pick(&mut rng, [1, 3, 3, 3, 3, 4, 5, 5]);
        let (are_members_mixed, are_retentions_equal) = (node_count > 3 && rng.random(), rng.random());
        let group_count = rng.random_range(2..=4);
        let group = |_| {
            let mut members = sample(&mut rng, node_count, if are_members_mixed { 3 } else { node_count }).into_vec();
            members.sort_unstable();
            let hours = if are_retentions_equal { 72 } else { pick(&mut rng, [0, 2, 72, 2_000]) };
            Group::draw(&members, hours * HOUR_MS, &mut rng)
        };
        let groups = (0..group_count).map(group).collect();
        let mut world =
            World { rng, began: Instant::now(), step: 0, nodes: Vec::new(), groups, stats: Stats::default() };
        for node in 0..node_count {
            let log_bytes = world.hosted(node).map(|(_, replica)| replica.end).sum();
            world.nodes.push(Node::draw(log_bytes, &mut world.rng));
        }
        world
    }
}

impl Group {
    /// Draws a group whose log holds the messages of the last hour. None of them has expired.
    fn draw(members: &[usize], retention_ms: u64, rng: &mut SmallRng) -> Group {
        let mut group = Group {
            retention: Retention { ms: retention_ms, bytes: 0, forced: rng.random_ratio(9, 10) },
            segment_bytes: pick(rng, [250, 500, 500]),
            traffic_bytes: pick(rng, [0, 5, 20, 60]),
            lag_ms: pick(rng, [0, HOUR_MS / 2, 2 * HOUR_MS, 2 * HOUR_MS]),
            unread_share: pick(rng, [0.0, 0.2, 1.0]),
            segments: Vec::new(),
            kept: 0,
            end: 0,
            has_uncommitted: false,
            replicas: Vec::new(),
            leader: None,
        };
        let mut ages_ms: Vec<u64> = (0..rng.random_range(0..25)).map(|_| rng.random_range(0..HOUR_MS)).collect();
        ages_ms.sort_unstable();
        ages_ms.iter().rev().for_each(|age_ms| group.append(group.segment_bytes, BEGIN_MS - age_ms, rng));
        let end = group.end;
        let replica = |&node| Replica {
            node,
            removed: 0,
            kept: 0,
            end,
            called_at: None,
            is_calling: false,
            wish: DiskWish::Nothing,
        };
        group.replicas = members.iter().map(replica).collect();
        group
    }
}

impl Node {
    /// Draws a node whose disk holds `log_bytes`, and is anything from nearly full to nearly empty.
    fn draw(log_bytes: u64, rng: &mut SmallRng) -> Node {
        let free_bytes_max = pick(rng, [2, 3, 3, 30]) * KEEP_BYTES;
        let free_bytes = rng.random_range(KEEP_BYTES * 3 / 2..free_bytes_max);
        let foreign_bytes = pick(rng, [0, 0, KEEP_BYTES]);
        let filling = foreign_bytes + free_bytes - rng.random_range(0..KEEP_BYTES * 3 / 2);
        let down_from = rng.random_range(0..BUSY_STEPS / 2);
        let restart_steps = rng.random_range(1..BUSY_STEPS / 2);
        Node {
            size_bytes: log_bytes + foreign_bytes + free_bytes,
            foreign_bytes,
            down: down_from..pick(rng, [0, 0, 0, 0, down_from + restart_steps, u64::MAX]),
            foreign_change: (rng.random_range(0..BUSY_STEPS), pick(rng, [foreign_bytes, foreign_bytes, 0, filling])),
            removing: vec![0; rng.random_range(1..8)].into(),
            planner: DiskPlanner::new(KEEP_BYTES),
        }
    }
}

fn pick<T: Copy, const N: usize>(rng: &mut SmallRng, values: [T; N]) -> T {
    values[rng.random_range(0..N)]
}

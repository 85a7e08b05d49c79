//! Spreads the restored replicas over the seeds. Every seed computes the same result.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use ledgermq_bootstrap::config::group_name;

/// A seed's client address in each slot that it can use.
pub(super) type Slots = BTreeMap<usize, String>;

/// The place of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Seat {
    /// Position of the node among the seeds.
    pub(super) seed: usize,
    pub(super) slot: usize,
    pub(super) client: String,
}

/// Returns the seats of each group. `groups` has the names, and the wanted numbers of voters. The
/// first seat of a group should lead.
pub(super) fn assign(groups: &[(&str, usize)], mut free: Vec<Slots>) -> Result<Vec<Vec<Seat>>> {
    let (count, mut all) = (free.len(), Vec::<Vec<Seat>>::new());
    for &(name, voters) in groups {
        let mut seeds = Vec::from_iter((0..count).filter(|seed| !free[*seed].is_empty()));
        ensure!(
            seeds.len() >= voters.min(count),
            "the seeds have no room for the replicas of {name}: add seeds, or raise replicas_max or group_listen"
        );
        seeds.sort_by_key(|seed| all.iter().flatten().filter(|seat| seat.seed == *seed).count());
        seeds.truncate(voters);
        seeds.sort_by_key(|seed| all.iter().filter(|seats| seats[0].seed == *seed).count());
        let seat = |seed: usize| {
            // A founding group keeps its usual ports, so other groups avoid those.
            let is_wanted = |slot: usize| groups.iter().any(|(other, _)| *other == group_name(slot));
            let slot = free[seed].keys().copied().min_by_key(|slot| (group_name(*slot) != name, is_wanted(*slot)))?;
            Some(Seat { seed, slot, client: free[seed].remove(&slot)? })
        };
        all.push(seeds.into_iter().filter_map(seat).collect());
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seeds(count: usize, slots: usize) -> Vec<Slots> {
        vec![(0..slots).map(|slot| (slot, String::new())).collect(); count]
    }

    #[test]
    fn the_seeds_lead_in_turn_and_founding_groups_keep_their_ports() {
        let seats = assign(&[("audit", 5), ("broker-a", 3), ("broker-c", 3)], seeds(3, 16)).unwrap();
        let firsts = Vec::from_iter(seats.iter().map(|seats| (seats.len(), seats[0].seed, seats[0].slot)));
        assert_eq!(firsts, [(3, 0, 1), (3, 1, 0), (3, 2, 2)]);
    }

    #[test]
    fn every_slot_is_used_before_a_group_is_refused() {
        assert!(assign(&[("g", 3); 10], seeds(5, 6)).unwrap().iter().all(|seats| seats.len() == 3));
        assert!(assign(&[("g", 3); 11], seeds(5, 6)).unwrap_err().to_string().contains("no room"));
    }
}

//! The order in which a full disk gives up the segments of its Raft groups. This file has no state
//! and no I/O.

use crate::plant::{self, Bug};

/// The oldest segments of one Raft group's log, as candidates for deletion.
#[derive(Debug, Clone, Default)]
pub struct Offer {
    /// The group's `retention_ms`; 0 means no limit.
    pub retention_ms: u64,
    /// Whether deletion by age is paused, so that no segment of the group has expired.
    pub is_paused: bool,
    /// The candidates in log order. A candidate can go only after all those before it.
    pub candidates: Vec<Candidate>,
}

/// A segment, or several that are worth deleting only together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// The position at which the log starts once this candidate is deleted.
    pub end: u64,
    /// The candidate's bytes, without the pending delayed and half messages that are copied first.
    pub freed_bytes: u64,
    /// Age of the candidate's last message.
    pub age_ms: u64,
    /// Whether the consumers are done with every message of the candidate.
    pub is_consumed: bool,
}

impl Offer {
    /// Returns a key by which the greatest candidate goes first.
    fn rank(&self, candidate: &Candidate) -> impl Ord + use<> {
        let age_ms = candidate.age_ms;
        // An expired segment goes anyway, so no other segment may be deleted early in its place.
        let has_expired = !self.is_paused && self.retention_ms > 0 && age_ms > self.retention_ms;
        let is_consumed = candidate.is_consumed && !plant::on(Bug::ConsumersIgnored);
        let used_share = (u128::from(age_ms) << 64).checked_div(self.retention_ms.into()).unwrap_or(0);
        (has_expired, is_consumed, if plant::on(Bug::RetentionsIgnored) { 0 } else { used_share }, age_ms)
    }
}

/// Chooses the segments that free `missing_bytes`. Returns the new start of each offer's log, or 0
/// if the log loses nothing.
///
/// Expired segments go first, then fully consumed ones, then those that have used up the largest
/// share of their group's retention. Among equal shares the oldest segment goes.
pub fn choose_starts(offers: &[Offer], missing_bytes: u64) -> Vec<u64> {
    let (mut taken, mut starts, mut freed_bytes) = (vec![0; offers.len()], vec![0; offers.len()], 0);
    while freed_bytes < missing_bytes {
        let heads = (0..offers.len()).filter_map(|group| Some((group, offers[group].candidates.get(taken[group])?)));
        let Some((group, next)) = heads.max_by_key(|(group, head)| offers[*group].rank(head)) else { break };
        taken[group] += 1;
        starts[group] = next.end;
        freed_bytes += next.freed_bytes;
    }
    starts
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an offer of segments of one byte, each with its age and whether it is consumed.
    fn offer(retention_ms: u64, segments: &[(u64, bool)]) -> Offer {
        let candidate = |(&(age_ms, is_consumed), end)| Candidate { end, freed_bytes: 1, age_ms, is_consumed };
        Offer { retention_ms, is_paused: false, candidates: segments.iter().zip(1..).map(candidate).collect() }
    }

    /// Returns the groups in the order in which they lose a segment.
    fn order(offers: &[Offer]) -> Vec<usize> {
        let loser = |bytes| {
            let (before, after) = (choose_starts(offers, bytes), choose_starts(offers, bytes + 1));
            (0..offers.len()).find(|group| before[*group] != after[*group])
        };
        (0..).map_while(loser).collect()
    }

    #[test]
    fn with_equal_retention_the_oldest_segment_of_the_disk_goes() {
        for retention_ms in [0, 1_000] {
            let offers = [[(9, false), (3, false)], [(7, false), (5, false)]].map(|it| offer(retention_ms, &it));
            assert_eq!(order(&offers), [0, 1, 1, 0]);
        }
    }

    #[test]
    fn a_short_retention_pays_before_a_long_one() {
        let offers = [offer(0, &[(900, false)]), offer(1_000, &[(500, false)]), offer(10, &[(6, false), (4, false)])];
        assert_eq!(order(&offers), [2, 1, 2, 0]);
    }

    /// A log loses only its start, so a consumed segment waits for the segments before it.
    #[test]
    fn consumed_segments_go_first_once_they_are_the_oldest_of_their_log() {
        let offers = [offer(99, &[(9, false), (1, true)]), offer(99, &[(8, false)]), offer(0, &[(2, true)])];
        assert_eq!(order(&offers), [2, 0, 0, 1]);
    }

    #[test]
    fn expired_segments_go_before_all_others_unless_they_are_kept_after_a_restore() {
        let mut offers = [offer(10, &[(11, false)]), offer(10, &[(5, true)])];
        assert_eq!(order(&offers), [0, 1]);
        offers[0].is_paused = true;
        assert_eq!(order(&offers), [1, 0]);
    }
}

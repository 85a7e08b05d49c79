//! Tests a leader's decision with single polls. The simulator tests whole clusters.

use super::*;

const OWN: Retention = Retention { ms: 1_000, bytes: 0, forced: true };

fn with(report: RoomReport) -> Voter {
    Voter { id: 0, is_active: true, behind_at: None, report: Some(report) }
}

fn roomy() -> Voter {
    with(RoomReport::default())
}

fn full(start: u64) -> Voter {
    let refusal = Some(format!("full {start}"));
    with(RoomReport { missing_bytes: 1, wish: DiskWish::Start(start), refusal, retention: None })
}

fn silent() -> Voter {
    Voter { is_active: false, report: None, ..roomy() }
}

struct Leader(Majority);

impl Leader {
    fn new() -> Leader {
        Leader(Majority::new(Instant::now(), 0))
    }

    fn poll(&mut self, second: u64, kept: u64, voters: &[Voter]) -> Verdict {
        let voters: Vec<_> = voters.iter().zip(1..).map(|(voter, id)| Voter { id, ..voter.clone() }).collect();
        self.0.judge(self.0.began + Duration::from_secs(second), &voters, kept, OWN)
    }
}

/// A minority of full disks must not cause refusals or deletions.
#[test]
fn as_many_may_lack_room_as_may_die() {
    for (voters, start) in [
        (vec![full(9), roomy(), roomy()], 0),
        (vec![full(9), full(7), roomy()], 7),
        (vec![full(9), full(7), full(3)], 7),
        (vec![full(9)], 9),
        (vec![full(9), full(7), roomy(), roomy(), roomy()], 0),
        (vec![full(9), full(7), roomy(), roomy()], 7),
    ] {
        let verdict = Leader::new().poll(0, 0, &voters);
        let seen = (verdict.disk_start, verdict.calls_for_room(), verdict.refusal.is_some());
        assert_eq!(seen, (start, start > 0, start > 0), "{voters:?}");
        assert_eq!(verdict.nearly_full[0], 1);
    }
}

/// Sends are refused at once, so that the full member keeps the space for the entry that frees it.
#[test]
fn a_silent_member_counts_as_having_room_only_for_the_time_of_a_restart() {
    let (mut leader, down) = (Leader::new(), [roomy(), full(9), silent()]);
    for (second, start) in [(0, 0), (44, 0), (45, 9)] {
        let verdict = leader.poll(second, 0, &down);
        assert_eq!((verdict.disk_start, verdict.refusal.as_deref()), (start, Some("full 9")), "after {second} s");
    }
    assert_eq!(leader.poll(46, 0, &[roomy(), full(9), roomy()]).refusal, None);
    assert_eq!(leader.poll(90, 0, &down).disk_start, 0);
}

#[test]
fn a_full_member_that_has_fallen_behind_does_not_block_deletions() {
    let mut leader = Leader::new();
    for (second, index, start) in [(0, 4, 1), (9, 5, 1), (18, 5, 1), (19, 5, 9)] {
        let voters = [roomy(), full(9), Voter { behind_at: Some(index), ..full(1) }];
        assert_eq!(leader.poll(second, 0, &voters).disk_start, start, "after {second} s");
    }
}

/// An older release repeats its shortage until it has measured its disk again.
#[test]
fn the_share_of_an_older_release_is_deleted_once() {
    let old = with(RoomReport { wish: DiskWish::Share(30), ..RoomReport::default() });
    let mut leader = Leader::new();
    for (second, kept, start) in [(0, 0, 30), (5, 30, 30), (7, 30, 30), (8, 30, 60)] {
        let verdict = leader.poll(second, kept, &[roomy(), old.clone(), old.clone()]);
        assert_eq!(verdict.disk_start, start, "after {second} s");
    }
}

#[test]
fn the_config_of_a_minority_deletes_nothing() {
    let of = |retention| with(RoomReport { retention: Some(retention), ..RoomReport::default() });
    let (longer, never) = (Retention { ms: 5_000, ..OWN }, Retention { ms: 0, bytes: 0, forced: false });
    let stricter = Retention { ms: 1, bytes: 1, forced: true };
    for (others, agreed) in [
        ([of(OWN), of(never)], Some(OWN)),
        ([of(longer), of(never)], Some(longer)),
        ([of(never), silent()], Some(never)),
        ([of(stricter), of(stricter)], Some(OWN)),
        ([silent(), silent()], None),
    ] {
        let voters = [vec![of(OWN)], others.to_vec()].concat();
        assert_eq!(Leader::new().poll(0, 0, &voters).retention, agreed, "{others:?}");
    }
    assert_eq!(Leader::new().poll(45, 0, &[of(OWN), silent(), silent()]).retention, Some(OWN));
}

/// A full voter cannot store the entry that would free its disk. It must not hold that entry back
/// for `lag_hold_ms`, nor cause an early deletion.
#[test]
fn a_voter_that_stands_still_without_room_is_reported() {
    let mut leader = Leader::new();
    for (second, index, is_stalled) in [(0, 5, false), (9, 5, false), (10, 5, true), (11, 6, false)] {
        let verdict = leader.poll(second, 0, &[roomy(), roomy(), Voter { behind_at: Some(index), ..full(9) }]);
        assert_eq!((!verdict.stalled.is_empty(), verdict.calls_for_room()), (is_stalled, false), "second {second}");
    }
}

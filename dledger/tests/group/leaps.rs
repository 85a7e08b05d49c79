//! Wall clocks that leap while the monotonic clocks go on.

use ledgermq_dledger::Unfit;
use ledgermq_dledger::group::GroupTuning;

use super::rig::{ALL, One, START, others, pass_with_clocks, place, three_with_leader};

const YEAR_MS: i64 = 365 * 86_400_000;

/// Five seconds in ticks.
const LONG_TICKS: u32 = 100;

fn leap(all: &mut [One], members: &[u64], by_ms: i64) {
    for member in members {
        let clock = &mut all[place(*member)].clock;
        clock.wall_ms = clock.wall_ms.saturating_add_signed(by_ms);
    }
}

fn wait(all: &mut [One], members: &[u64]) {
    pass_with_clocks(all, members, LONG_TICKS, members);
}

/// Returns how far the store time and the time of retention are ahead of the true time, in ms.
fn leader_ahead_ms(all: &[One], members: &[u64]) -> [i64; 2] {
    let leader = members.iter().map(|member| &all[place(*member)]).find(|one| one.leads()).expect("a leader");
    let true_ms = START.wall_ms + leader.clock.mono.as_millis() as u64;
    [leader.core.stamp_ms(), leader.core.reached_ms().unwrap()].map(|ms| ms.cast_signed() - true_ms.cast_signed())
}

/// A bad time server must not move the group's time, whichever clocks leap first or lead.
#[test]
fn a_short_leap_of_all_clocks_is_ignored() {
    for by_ms in [YEAR_MS, -YEAR_MS] {
        let dir = tempfile::tempdir().unwrap();
        let (mut all, first) = three_with_leader(&dir);
        let followers = others(first);
        for members in [&followers[..], &[first]] {
            leap(&mut all, members, by_ms);
            wait(&mut all, &ALL);
            assert_eq!(leader_ahead_ms(&all, &ALL), [0, 0]);
        }
        assert!(all.iter().all(|one| one.core.unfit() == Some(Unfit::ClockOff)));
        (0..2).for_each(|_| wait(&mut all, &followers));
        assert_eq!(leader_ahead_ms(&all, &followers), [0, 0]);

        leap(&mut all, &ALL, -by_ms);
        wait(&mut all, &ALL);
        assert_eq!(leader_ahead_ms(&all, &ALL), [0, 0]);
        assert!(all.iter().all(|one| one.core.unfit().is_none()));
    }
}

/// A member that starts during a leap knows only the wrong time. It must neither stamp that time as
/// a leader, nor convince the others.
#[test]
fn a_member_that_starts_during_a_leap_is_outvoted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, first) = three_with_leader(&dir);
    leap(&mut all, &ALL, YEAR_MS);
    wait(&mut all, &ALL);
    let clock = all.remove(place(first)).clock;
    all.insert(place(first), One::start(dir.path(), first, &GroupTuning::default()));
    all[place(first)].clock = clock;
    (0..3).for_each(|_| wait(&mut all, &ALL));
    assert_eq!(leader_ahead_ms(&all, &ALL), [0, 0]);
}

/// Clocks that were set for good, or a cluster that was suspended, must get their time in the end.
#[test]
fn a_lasting_leap_is_followed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, _) = three_with_leader(&dir);
    leap(&mut all, &ALL, YEAR_MS);
    wait(&mut all, &ALL);
    let hold = GroupTuning::default().clock_leap_hold;
    all.iter_mut().for_each(|one| one.clock.mono += hold);
    leap(&mut all, &ALL, hold.as_millis() as i64);
    wait(&mut all, &ALL);
    assert_eq!(leader_ahead_ms(&all, &ALL), [YEAR_MS; 2]);
    assert!(all.iter().all(|one| one.core.unfit().is_none()));
}

/// A suspended machine misses some monotonic time. Its peers confirm its wall clock, so it must not
/// stay unfit for minutes.
#[test]
fn a_leap_to_the_time_of_the_peers_is_followed_soon() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    let [suspended, other] = others(leader);
    let suspended_at = all[place(suspended)].clock.mono;
    wait(&mut all, &[leader, other]);
    all[place(suspended)].clock.mono = suspended_at;
    pass_with_clocks(&mut all, &ALL, 1, &ALL);
    assert_eq!(all[place(suspended)].core.unfit(), Some(Unfit::ClockOff));
    wait(&mut all, &ALL);
    let resumed = &all[place(suspended)];
    assert_eq!((resumed.core.unfit(), resumed.core.stamp_ms()), (None, resumed.clock.wall_ms));
}

//! Repair of damage in several places, and the number of bytes that members read for it.

use std::collections::BTreeSet;

use ledgermq_dledger::LogPos;
use ledgermq_dledger::group::GroupTuning;
use ledgermq_dledger::log::Reader;
use raft::eraftpb::MessageType;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::disks::{ALL, Trio};
use super::rig::{exchange, others, place, word};
use crate::log_support::SMALL;

const MIB: u64 = 1 << 20;

/// Creates a group with a 24 MB log in one segment, which is too large for one repair response.
fn long_log() -> Trio {
    let mut trio = Trio::new(24 * MIB, GroupTuning::default());
    trio.commit(120, 200_000);
    trio
}

/// Recovery treats everything between two bad headers as one damaged range. The replica must repair
/// it in parts, because a request for the whole range could never be answered.
#[test]
fn damage_of_any_length_is_mended_within_a_budget() {
    let mut trio = long_log();
    let [victim, _] = others(trio.leader);
    let helpers = others(victim);
    let read_by_helpers = |trio: &Trio| helpers.iter().map(|n| trio.read_bytes(*n)).sum::<u64>();
    let counted = |trio: &Trio, n: u64| trio.all[place(n)].view.read_bytes(Reader::Repair);
    for (indexes, budget_bytes) in [(vec![5, 115], 2 * MIB), ((5..=115).collect(), 48 * MIB)] {
        trio.damage(victim, indexes);
        trio.restart(victim);
        let before = read_by_helpers(&trio);
        trio.pass_seconds(20, &ALL);
        trio.assert_sound(victim);
        let read = read_by_helpers(&trio) - before;
        assert!(read <= budget_bytes, "the other members have read {read} bytes");
        assert!((20 * MIB..48 * MIB).contains(&counted(&trio, victim)), "{} bytes", counted(&trio, victim));
        let run = trio.all[place(victim)].view.run_from(LogPos(10 * MIB), u64::MAX).unwrap();
        assert!(run.len() < MIB, "a reader would load all of {run:?}");
    }
    assert!(helpers.iter().map(|n| counted(&trio, *n)).sum::<u64>() > 20 * MIB);
}

/// A member that runs the first LedgerMQ release asks to repair a long damaged range in one
/// request, and repeats that on every tick. The request is too large, and must be rejected without
/// reading the disk.
#[test]
fn a_question_that_no_answer_can_hold_costs_no_read() {
    let mut trio = long_log();
    let [asker, asked] = others(trio.leader);
    let before = trio.read_bytes(asked);
    let one = &mut trio.all[place(asked)];
    let mut question = word(MessageType::MsgUnreachable, asker, asked, one.term());
    (question.raft.index, question.raft.commit) = (5, 115);
    one.core.step(question);
    one.settle();
    assert!(matches!(&one.sent[..], [answer] if answer.raft.reject && answer.frames.is_empty()));
    assert_eq!(trio.read_bytes(asked), before);
}

/// A start must scan the frames between two bad headers once, not once for each of those frames.
#[test]
fn a_start_passes_the_frames_between_two_damaged_places_once() {
    let mut trio = Trio::new(MIB, GroupTuning::default());
    trio.commit(400, 2_000);
    trio.damage(1, [5, 395]);
    let read = trio.restart(1);
    assert!(read < 4 * MIB, "{read} bytes");
}

#[test]
fn damage_that_nobody_can_mend_costs_little() {
    let mut trio = Trio::new(4 * MIB, GroupTuning::default());
    trio.commit(300, 10_000);
    let [victim, _] = others(trio.leader);
    ALL.into_iter().for_each(|n| trio.damage(n, [5, 250]));
    trio.restart(victim);
    trio.pass_seconds(2, &ALL);
    let read = |trio: &Trio| ALL.iter().map(|n| trio.all[place(*n)].view.read_bytes(Reader::Repair)).sum::<u64>();
    let before = read(&trio);
    trio.pass_seconds(10, &ALL);
    assert!((1..8 * MIB).contains(&(read(&trio) - before)), "{} bytes in 10 s", read(&trio) - before);
}

/// Two members with damaged logs must repair each other while the third is permanently gone. The
/// damage spans segment boundaries, and no index file may be written for a segment with unknown
/// frames.
#[test]
fn two_members_with_damage_in_different_places_mend_each_other() {
    for seed in 0..40 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut trio = Trio::new(SMALL, GroupTuning::default());
        trio.commit(40, rng.random_range(300..4_000));
        let starts = trio.all[0].view.segment_starts();
        let pair = others(trio.leader);
        let places: BTreeSet<u64> = (0..10).map(|_| rng.random_range(2..40)).collect();
        println!("seed {seed}: entries {places:?}");
        for (turn, n) in pair.into_iter().enumerate() {
            trio.damage(n, places.iter().copied().skip(turn).step_by(2));
            trio.restart(n);
        }
        trio.pass_seconds(1, &pair);
        trio.restart(pair[0]);
        trio.pass_seconds(60, &pair);
        assert!(pair.iter().any(|n| trio.all[place(*n)].leads()));
        for n in pair {
            trio.assert_sound(n);
            assert!(trio.all[place(n)].view.segment_starts().starts_with(&starts));
            trio.restart(n);
            assert_eq!(trio.all[place(n)].core.repairs().0, 0);
        }
    }
}

/// A member with invalid bytes in the middle of its log must not help another member to become
/// leader while the third is down. The damage looks like an interrupted write, but hides
/// acknowledged entries that only the third member has.
#[test]
fn a_member_with_a_hole_and_a_sound_one_wait_for_the_third() {
    let mut trio = Trio::new(SMALL, GroupTuning::default());
    trio.commit(1, 100);
    let (leader, pair) = (trio.leader, others(trio.leader));
    (0..2).for_each(|ticket| trio.all[place(leader)].propose(ticket, b"on two of three"));
    exchange(&mut trio.all, &[leader, pair[0]]);
    let acknowledged = trio.all[place(leader)].writer.tail();
    assert_eq!(trio.all[place(leader)].core.commit_index(), acknowledged.index);
    trio.damage(pair[0], [acknowledged.index - 1]);
    for n in ALL {
        trio.restart(n);
    }
    trio.pass_seconds(60, &pair);
    assert!(!trio.all.iter().any(|one| one.leads()));
    trio.pass_seconds(30, &ALL);
    for n in ALL {
        trio.assert_sound(n);
        assert_eq!(trio.all[place(n)].view.find(acknowledged.index).unwrap(), Some(acknowledged));
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_repair_in_one_piece_is_found() {
    use ledgermq_dledger::plant::{self, Bug};
    assert!(
        plant::with(Bug::RepairInOnePiece, || std::panic::catch_unwind(damage_of_any_length_is_mended_within_a_budget))
            .is_err()
    );
}

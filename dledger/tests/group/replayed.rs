//! Regression tests for bugs known from other replicated logs.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_dledger::codec::PeerMessage;
use ledgermq_dledger::fs::{Fs, OpenMode, OsFs};
use ledgermq_dledger::group::{GroupTuning, MemberChange};
use ledgermq_dledger::log::MetaFile;
use ledgermq_dledger::log::segment::segment_path;
use ledgermq_dledger::{FrameKind, LogPos, Outcome, ReadError, Role};
use raft::eraftpb::MessageType;
use tempfile::TempDir;

use super::rig::{ALL, One, elect, exchange, others, pass, place, three, three_with_leader, word};

/// A candidate that lost must vote for the next candidate. If it still trusted the dead leader, the
/// two would reject each other permanently.
#[test]
fn who_stood_in_vain_votes_for_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, gone) = three_with_leader(&dir);
    let [first, second] = others(gone);
    pass(&mut all, &[first], 20, &[first, second]);
    assert!(!all[place(first)].leads(), "the other member has only just received a message from the leader");
    pass(&mut all, &[second], 20, &[first, second]);
    assert!(all[place(second)].leads());
}

/// A member with a higher term but a shorter log must neither win nor block an election. If the
/// others did not learn its term, no leader could be elected. If it won because of its term despite
/// its shorter log, acknowledged entries would be lost.
#[test]
fn a_higher_term_and_a_shorter_log_hold_up_no_election() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, old) = three_with_leader(&dir);
    let [long, short] = others(old);
    let term = all[place(old)].term();
    let ahead = &mut all[place(short)];
    ahead.core.step(word(MessageType::MsgTimeoutNow, old, short, term));
    ahead.settle();
    ahead.sent.clear();
    assert_eq!(ahead.term(), term + 1);
    all[place(old)].propose(1, b"committed without it");
    exchange(&mut all, &[old, long]);
    assert!(matches!(all[place(old)].done[..], [(1, Outcome::Answered(_))]));
    assert_eq!(elect(&mut all, &[long, short]), long);
}

/// A leadership transfer to a lagging member must not block the group, and that member must have
/// the whole log before it leads.
#[test]
fn a_hand_over_to_a_member_that_lags_is_given_up_or_waits_for_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    let [wanted, other] = others(leader);
    all[place(leader)].propose(1, b"before");
    exchange(&mut all, &[leader, other]);
    all[place(leader)].core.transfer_leader(wanted);
    pass(&mut all, &[leader], 2 * GroupTuning::default().election_ticks as u32, &[leader, other]);
    all[place(leader)].propose(2, b"after");
    exchange(&mut all, &[leader, other]);
    let outcomes = &all[place(leader)].done;
    assert!(matches!(outcomes[..], [(1, Outcome::Answered(_)), (2, Outcome::Answered(_))]), "{outcomes:?}");

    all[place(leader)].core.unreachable(wanted);
    all[place(leader)].core.transfer_leader(wanted);
    exchange(&mut all, &ALL);
    assert!(all[place(wanted)].leads());
}

/// Two simultaneous candidates that each voted for themselves must campaign again soon, without
/// waiting for another full election timeout.
#[test]
fn candidates_that_refuse_each_other_stand_again_soon() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    let left = others(leader);
    for n in left {
        let term = all[place(n)].term();
        all[place(n)].core.step(word(MessageType::MsgTimeoutNow, leader, n, term));
    }
    exchange(&mut all, &left);
    assert!(
        left.iter().all(|n| all[place(*n)].core.role().role == Role::Candidate),
        "the two candidates did not split the vote"
    );
    let silence = GroupTuning::default().campaign_ticks.start as u32;
    pass(&mut all, &left, silence - 1, &left);
    assert!(left.iter().any(|n| all[place(*n)].leads()), "both candidates waited for a full election timeout");
}

/// An isolated leader must step down even while its disk hangs. Otherwise it would keep leading
/// beside the newly elected leader.
#[test]
fn a_leader_whose_disk_hangs_notices_that_it_is_alone() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    all[place(leader)].disk_blocked = true;
    all[place(leader)].propose(1, b"never written");
    pass(&mut all, &[leader], 2 * GroupTuning::default().election_ticks as u32, &[leader]);
    assert!(!all[place(leader)].leads());
}

/// A leader that gets no responses must step down by the time the others may campaign. raft-rs
/// alone can take two election timeouts to notice, while clients wait on the old leader.
#[test]
fn a_leader_that_nobody_answers_steps_down_when_the_others_may_stand() {
    let tuning = GroupTuning::default();
    for looked in 0..tuning.election_ticks as u32 {
        let dir = tempfile::tempdir().unwrap();
        let (mut all, leader) = three_with_leader(&dir);
        pass(&mut all, &[leader], looked, &ALL);
        let early = tuning.election_ticks as u32 - 2;
        pass(&mut all, &[leader], early, &[leader]);
        assert!(all[place(leader)].leads(), "the leader stepped down after only {early} ticks");
        pass(&mut all, &[leader], tuning.campaign_ticks.start as u32 + 1 - early, &[leader]);
        assert!(
            !all[place(leader)].leads(),
            "the leader has not stepped down (isolated {looked} ticks after its election)"
        );
        assert!(
            all[place(leader)].core.role().alone,
            "the leader keeps its clients waiting (isolated {looked} ticks after its election)"
        );
    }
}

/// A former leader that lost its majority rejects clients at once. It must stop doing so when it
/// reaches another member again. Otherwise clients that know no other node would use up their
/// retries before the election ends.
#[test]
fn a_leader_left_alone_has_company_once_another_one_is_back() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    pass(&mut all, &[leader], GroupTuning::default().campaign_ticks.start as u32 + 1, &[leader]);
    let left = &mut all[place(leader)];
    assert!(left.core.role().alone);
    left.clock.mono += Duration::from_secs(1);
    left.settle();
    assert!(left.core.role().alone);
    left.core.step(word(MessageType::MsgRequestPreVote, others(leader)[0], leader, left.term() + 1));
    left.settle();
    assert!(!left.core.role().alone && left.core.role().leader.is_none());
}

/// A leader must keep leading after a long pause of its machine, when its clock has advanced but
/// the followers' responses are still unread.
#[test]
fn a_leader_that_stood_still_for_long_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    all[place(leader)].propose(1, b"under way");
    pass(&mut all, &[leader], 2, &[leader]);
    all[place(leader)].clock.mono += Duration::from_secs(60);
    all[place(leader)].clock.wall_ms += 60_000;
    pass(&mut all, &[leader], 1, &[leader]);
    pass(&mut all, &[leader], 10, &ALL);
    assert!(all[place(leader)].leads());
    assert!(matches!(all[place(leader)].done[..], [(1, Outcome::Answered(_))]));
}

/// If a heartbeat commits a membership change, the follower must not respond until that commit is
/// durable. The leader assumes that the follower will remember the change even after a power cut.
/// Other heartbeat responses do not wait for the disk.
#[test]
fn an_answer_to_a_heartbeat_waits_for_a_change_that_it_tells_of() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    let [follower, gone] = others(leader);
    let hand_on = |all: &mut [One], from: u64, to: u64, kind: MessageType| {
        let sent = std::mem::take(&mut all[place(from)].sent);
        let wanted = sent.into_iter().filter(|it| it.raft.to == to && it.raft.get_msg_type() == kind);
        wanted.for_each(|message| all[place(to)].core.step(message));
        all[place(to)].settle();
    };
    all[place(leader)].core.change_membership(&[MemberChange::Remove(gone)], true).unwrap();
    all[place(leader)].settle();
    hand_on(&mut all, leader, follower, MessageType::MsgAppend);
    hand_on(&mut all, follower, leader, MessageType::MsgAppendResponse);
    let before = all[place(follower)].core.commit_index();
    all[place(follower)].disk_blocked = true;
    for _ in 0..GroupTuning::default().heartbeat_ticks {
        all[place(leader)].core.tick();
    }
    all[place(leader)].settle();
    hand_on(&mut all, leader, follower, MessageType::MsgHeartbeat);
    assert!(all[place(follower)].core.commit_index() > before, "the heartbeat did not advance the commit index");
    assert!(all[place(follower)].sent.is_empty(), "answered before the change is on the disk");
    all[place(follower)].disk_blocked = false;
    all[place(follower)].settle();
    assert!(!all[place(follower)].sent.is_empty());
}

/// A new leader must serve no read before its first entry is applied: its state may be behind what
/// the previous leader acknowledged.
#[test]
fn a_new_leader_serves_no_read_before_its_first_entry_is_applied() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, old) = three_with_leader(&dir);
    let left = others(old);
    left.iter().for_each(|n| all[place(*n)].apply_blocked = true);
    pass(&mut all, &left, 60, &left);
    let new = left.into_iter().find(|n| all[place(*n)].core.role().role == (Role::Leader { ready: false })).unwrap();
    all[place(new)].core.read_index(7);
    exchange(&mut all, &left);
    assert!(matches!(all[place(new)].reads[..], [(7, Err(ReadError::NotLeader { .. }))]));
}

/// A read must see every send that was acknowledged before it, although a send is acknowledged at
/// commit and may not be applied yet.
#[test]
fn a_read_waits_for_what_was_answered_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    all[place(leader)].apply_blocked = true;
    all[place(leader)].propose(1, b"answered and not applied");
    exchange(&mut all, &ALL);
    let index = all[place(leader)].core.last_index();
    assert_eq!(all[place(leader)].done, [(1, Outcome::Answered(index))]);
    all[place(leader)].core.read_index(7);
    exchange(&mut all, &ALL);
    assert!(all[place(leader)].reads.is_empty());
    all[place(leader)].apply_blocked = false;
    exchange(&mut all, &ALL);
    assert_eq!(all[place(leader)].reads, [(7, Ok(index))]);
}

/// Hands the leader an old response of a follower that has acknowledged the whole log since. The
/// leader must not go back to earlier entries. Those may be deleted, and the follower would then
/// get a whole snapshot. `age` gets the leader and a current acknowledgement.
fn goes_on_after_an_old_response(age: impl FnOnce(&mut One, &mut PeerMessage)) -> (TempDir, Vec<One>, [u64; 2]) {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    for ticket in 0..5 {
        all[place(leader)].propose(ticket, b"known to be everywhere");
        exchange(&mut all, &ALL);
    }
    let ([follower, _], one) = (others(leader), &mut all[place(leader)]);
    let mut old = word(MessageType::MsgAppendResponse, follower, leader, one.term());
    let acknowledged = one.core.last_index();
    old.raft.index = acknowledged;
    age(one, &mut old);
    one.core.step(old);
    one.propose(5, b"new");
    one.settle();
    let appends = one.sent.iter().map(|it| &it.raft);
    let appends = appends.filter(|it| it.to == follower && it.get_msg_type() == MessageType::MsgAppend);
    assert_eq!(Vec::from_iter(appends.map(|it| it.index)), [acknowledged]);
    (dir, all, [leader, follower])
}

#[test]
fn an_old_rejection_changes_nothing() {
    let (_dir, mut all, [leader, follower]) = goes_on_after_an_old_response(|leader, old| {
        leader.core.unreachable(old.raft.from);
        old.raft.reject = true;
    });
    pass(&mut all, &[leader], 4, &ALL);
    assert_eq!(all[place(follower)].core.last_index(), all[place(leader)].core.last_index());
}

/// A restarted follower can get an append from long before, and acknowledges only that append's
/// entries. The leader has forgotten the follower's progress by then.
#[test]
fn an_old_acknowledgement_after_a_restart_changes_nothing() {
    goes_on_after_an_old_response(|_, old| (old.run, old.raft.index) = (u64::MAX, old.raft.index - 4));
}

/// At startup, a replica must clamp the stored commit index to the end of the log. The commit index
/// of a membership change reaches the disk before the entries do, and a crash can come in between.
#[test]
fn a_commit_index_beyond_the_log_is_cut_down_at_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let mut all = three(dir.path(), &GroupTuning::default());
    drop(all.remove(0));
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    let (mut file, mut meta) = MetaFile::open(&fs, &dir.path().join("1")).unwrap();
    meta.commit_hint = 9;
    file.store_both(&meta).unwrap();
    let again = One::start(dir.path(), 1, &GroupTuning::default());
    assert_eq!(again.core.commit_index(), 0);
    all.insert(0, again);
    elect(&mut all, &ALL);
}

/// A stop must not store a commit index whose entries are not written yet. Otherwise a deposed
/// leader would apply its own uncommitted entries at those indexes on its next start.
#[test]
fn a_stop_does_not_write_down_what_was_only_heard() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, old) = three_with_leader(&dir);
    all[place(old)].propose(1, b"never committed");
    exchange(&mut all, &[old]);
    let new = elect(&mut all, &others(old));
    all[place(new)].propose(2, b"committed in its place");
    exchange(&mut all, &others(old));
    for _ in 0..20 {
        all[place(new)].core.tick();
        all[place(new)].settle();
        for message in std::mem::take(&mut all[place(new)].sent).into_iter().filter(|message| message.raft.to == old) {
            let hears = &mut all[place(old)];
            let hint = hears.core.closing_meta().commit_hint;
            hears.core.step(message);
            assert_eq!(hears.core.closing_meta().commit_hint, hint);
            hears.settle();
            let answers = std::mem::take(&mut hears.sent);
            answers
                .into_iter()
                .filter(|answer| answer.raft.to == new)
                .for_each(|answer| all[place(new)].core.step(answer));
        }
    }
    assert_eq!(all[place(old)].core.commit_index(), all[place(new)].core.commit_index());
}

/// A majority loses acknowledged entries and elects a leader without them. The member that still
/// has them must stop with an error instead of silently discarding them.
#[test]
#[should_panic(expected = "LeaderLacks")]
fn who_has_committed_what_its_leader_lacks_stops() {
    let (dir, empty_disks) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (mut all, leader) = three_with_leader(&dir);
    for ticket in 0..10 {
        all[place(leader)].propose(ticket, b"acknowledged");
        exchange(&mut all, &ALL);
    }
    let lost = others(leader);
    for n in lost {
        all[place(n)] = One::born(empty_disks.path(), n, &GroupTuning::default());
    }
    let mut new = elect(&mut all, &lost);
    while all[place(new)].term() <= all[place(leader)].term() {
        let next = lost[0] + lost[1] - new;
        all[place(new)].core.transfer_leader(next);
        exchange(&mut all, &lost);
        new = next;
    }
    pass(&mut all, &ALL, 30, &ALL);
}

/// Two removed members must not elect a leader under the old membership. In the test, two of three
/// voters are removed in turn. One of them has both removals in its log, but loses its commit index
/// in a power cut.
#[test]
fn a_lost_commit_index_elects_nobody_by_the_old_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    let [late, gone] = others(leader);
    for removed in [gone, late] {
        all[place(leader)].core.change_membership(&[MemberChange::Remove(removed)], true).unwrap();
        exchange(&mut all, &[leader, late]);
    }
    all[place(leader)].propose(1, b"acknowledged by the one that is left");
    exchange(&mut all, &[leader]);
    assert!(matches!(all[place(leader)].done[..], [(1, Outcome::Answered(_))]));

    drop(all.remove(place(late)));
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    let (mut file, mut meta) = MetaFile::open(&fs, &dir.path().join(late.to_string())).unwrap();
    meta.commit_hint = 0;
    file.store_both(&meta).unwrap();
    all.insert(place(late), One::start(dir.path(), late, &GroupTuning::default()));
    let end = all[place(late)].core.last_index();
    pass(&mut all, &[late, gone], 100, &[late, gone]);
    // Check the log's length to see whether the removed member became leader, because every leader
    // appends an entry. Checking its role is not enough: it could have stepped down again after
    // applying its own removal.
    assert_eq!(all[place(late)].core.last_index(), end, "a removed member became leader");
}

/// Two removed members must not elect a leader under the old membership. In the test, two of three
/// voters are removed in turn. One of them restarts with an empty state, and the entry of the first
/// removal is damaged in its log.
#[test]
fn a_damaged_removal_elects_nobody_by_the_old_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, leader) = three_with_leader(&dir);
    let [damaged, deaf] = others(leader);
    for removed in [deaf, damaged] {
        all[place(leader)].core.change_membership(&[MemberChange::Remove(removed)], true).unwrap();
        exchange(&mut all, &[leader, damaged]);
        assert!(!all[place(leader)].core.membership().contains(removed));
    }

    let mut stopped = all.remove(place(damaged));
    let removal = stopped.view.iter(1).flatten().find(|frame| frame.kind == FrameKind::ConfChangeV2).unwrap();
    let meta = stopped.core.closing_meta();
    stopped.writer.close(&meta).unwrap();
    let segment = segment_path(&dir.path().join(damaged.to_string()), LogPos(0));
    let file = OsFs.open(&segment, OpenMode::ReadWrite).unwrap();
    file.write_at(&[&[!removal.payload[0]]], removal.payload_pos().0).unwrap();

    all.insert(place(damaged), One::start(dir.path(), damaged, &GroupTuning::default()));
    assert_eq!(all[place(damaged)].core.repairs().0, 1, "the damage is known");
    pass(&mut all, &[damaged, deaf], 100, &[damaged, deaf]);
    assert!([damaged, deaf].iter().all(|n| !matches!(all[place(*n)].core.role().role, Role::Leader { .. })));
}

//! Installing a snapshot while other threads hold the state machine's tables, queues and key index.

use ledgermq_dledger::StateMachine;

use super::super::harness::*;

/// After a snapshot is installed, all existing handles must see the new state, never the old one or
/// a mixture.
#[test]
fn a_snapshot_is_taken_over_by_everybody_who_holds_a_part() {
    let dir = tempfile::tempdir().unwrap();
    let mut leader = open_in(&dir.path().join("leader"));
    let mut follower = open_in(&dir.path().join("gen-0"));
    let mut log = Log::born(&mut leader);
    let properties = |n: usize| format!("KEYS\u{1}k{n}\u{2}TAGS\u{1}t\u{2}");
    for n in 0..40 {
        log.propose(vec![send(["A", "B"][n % 2], 0, &["x", "y"], &properties(n), from_template(2))]);
        log.apply_all(&mut leader);
        if n == 10 {
            log.apply_all(&mut follower);
        }
    }
    let (tables, queues, keys) = (follower.tables(), follower.queues(), follower.key_index());
    let behind = tables.topic("A").unwrap();
    let generation = dir.path().join("gen-1");
    copy(&mut leader, &generation);

    // The snapshot's sender keeps applying entries, which must not affect the snapshot.
    let at = log.last_index();
    let digest = leader.digest().unwrap();
    for n in 40..60 {
        log.propose(vec![send("A", 0, &["x"], &properties(n), from_template(2))]);
    }
    log.apply_all(&mut leader);

    follower.restore(&generation).unwrap();
    assert_eq!((follower.applied().at.index, follower.digest().unwrap()), (at, digest));
    let topic = tables.topic("A").unwrap();
    assert_eq!(topic.next_offset(0), 40);
    assert!(behind.next_offset(0) < 20);
    assert_eq!(queues.read(&topic, 0, 0, 100).unwrap().len(), 40);
    std::fs::remove_dir_all(dir.path().join("gen-0")).unwrap();
    assert_eq!(queues.read(&topic, 0, 0, 100).unwrap().len(), 40);

    // The snapshot's receiver replays the log to rebuild the data that is kept outside the
    // key-value store, and then continues like the sender.
    let from = follower.replay_from();
    for frame in log.frames.iter().filter(|frame| frame.at.index > from && frame.at.index <= at) {
        if frame.kind != ledgermq_dledger::FrameKind::Noop {
            follower.apply(frame).unwrap();
        }
        follower.commit_round(frame.at, None).unwrap();
    }
    let mut found = 0;
    keys.search(topic.key(), "k38", &(0..=u64::MAX), &mut |_| {
        found += 1;
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    assert_eq!(found, 2);
    log.apply_all(&mut follower);
    assert_eq!(follower.digest().unwrap(), leader.digest().unwrap());
    assert_eq!(tables.topic("A").unwrap().next_offset(0), 60);

    // After a restart, the snapshot's receiver must load the same state from the installed
    // snapshot's folder.
    follower.flush().unwrap();
    let digest = follower.digest().unwrap();
    drop((follower, tables, queues, keys));
    assert_eq!(open_in(&generation).digest().unwrap(), digest);
}

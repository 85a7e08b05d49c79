//! The stored start of a consumer group in a topic.

use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::{FrameKind, Stamper, StateMachine};

use super::super::harness::*;
use crate::command::*;
use crate::stamp::{Answer, Item};
use crate::store::{Kv, SimKv};

/// The earliest start must win, need level 3, count in the state digest, and survive a restart. It
/// must go with the offsets, or a later consumer group of that name would get old messages.
#[test]
fn the_earliest_start_is_state_like_any_other() {
    let group = "TOOLS_CONSUMER";
    let ends = [
        Command::DeleteTopic(DeleteTopic { topic: "A".into() }),
        Command::DeleteSubscriptionGroup(DeleteSubscriptionGroup { group: group.into(), clean_offsets: true }),
    ];
    for end in ends {
        let (fs, kv): (SimFs, Arc<dyn Kv>) = (SimFs::new(), Arc::new(SimKv::new(0)));
        let mut machine = open(&fs, &kv);
        let mut log = Log::born(&mut machine);
        log.propose(vec![send("A", 0, &["1"], "", from_template(1))]);
        log.apply_all(&mut machine);
        let topic = machine.tables().topic("A").unwrap().key().clone();
        let at = |start_ms| {
            let set = SetStart { group: group.into(), topic: "A".into(), incarnation: topic.incarnation, start_ms };
            vec![Item::Command(Command::SetStart(set))]
        };
        assert!(matches!(log.propose(at(5))[..], [Answer::Refused(_)]));
        log.append(FrameKind::Command, 0, log.stamper.step_command(START_LEVEL, 0).unwrap());
        log.apply_all(&mut machine);
        let without = machine.digest().unwrap();
        for start_ms in [20, 10, 30] {
            log.propose(at(start_ms));
        }
        log.apply_all(&mut machine);
        assert_ne!(machine.digest().unwrap(), without);
        machine.flush().unwrap();
        drop(machine);

        let mut machine = open(&fs, &kv);
        assert_eq!(machine.tables().start_ms(group, &topic), Some(10));
        log.append(FrameKind::Command, 0, end.encode());
        log.apply_all(&mut machine);
        assert_eq!(machine.tables().all_starts(), []);
        machine.flush().unwrap();
        drop(machine);
        assert_eq!(open(&fs, &kv).tables().all_starts(), []);
    }
}

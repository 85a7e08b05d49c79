//! The stored filters of a consumer group's members.

use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::{FrameKind, Stamper, StateMachine};

use super::super::harness::*;
use crate::command::*;
use crate::stamp::{Answer, Item};
use crate::store::{Kv, SimKv};

/// The filters must need level 3, count in the state digest, and survive a restart. They must go
/// with their topic or consumer group, or a later one of that name would wait for strangers.
#[test]
fn stored_filters_are_state_like_any_other() {
    let group = "TOOLS_CONSUMER";
    let ends: [fn(&SetMemberFilters) -> Command; 3] = [
        |set| Command::SetMemberFilters(SetMemberFilters { filters: Vec::new(), ..set.clone() }),
        |set| Command::DeleteTopic(DeleteTopic { topic: set.topic.clone() }),
        |set| {
            Command::DeleteSubscriptionGroup(DeleteSubscriptionGroup { group: set.group.clone(), clean_offsets: false })
        },
    ];
    for end in ends {
        let (fs, kv): (SimFs, Arc<dyn Kv>) = (SimFs::new(), Arc::new(SimKv::new(0)));
        let mut machine = open(&fs, &kv);
        let mut log = Log::born(&mut machine);
        log.propose(vec![send("A", 0, &["1"], "", from_template(1))]);
        log.apply_all(&mut machine);
        let topic = machine.tables().topic("A").unwrap().key().clone();
        let filters = vec![MemberFilter { is_sql: false, expression: "paid".into() }];
        let set = SetMemberFilters { group: group.into(), topic: "A".into(), incarnation: topic.incarnation, filters };
        let item = || vec![Item::Command(Command::SetMemberFilters(set.clone()))];
        assert!(matches!(log.propose(item())[..], [Answer::Refused(_)]));
        log.append(FrameKind::Command, 0, log.stamper.step_command(MEMBER_FILTERS_LEVEL, 0).unwrap());
        log.apply_all(&mut machine);
        let without = machine.digest().unwrap();
        log.propose(item());
        log.apply_all(&mut machine);
        assert_ne!(machine.digest().unwrap(), without);
        machine.flush().unwrap();
        drop(machine);

        let mut machine = open(&fs, &kv);
        assert_eq!(machine.tables().member_filters(group, &topic).as_deref(), Some(&set));
        log.append(FrameKind::Command, 0, end(&set).encode());
        log.apply_all(&mut machine);
        assert_eq!(machine.tables().all_member_filters(), []);
        machine.flush().unwrap();
        drop(machine);
        assert_eq!(open(&fs, &kv).tables().all_member_filters(), []);
    }
}

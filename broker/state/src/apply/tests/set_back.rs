//! The log's time after an operator has set it back.

use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::{FrameKind, Stamper, StateMachine};

use super::super::harness::*;
use crate::command::*;
use crate::stamp::{Answer, AutoCreate, Item};
use crate::store::{Kv, SimKv};

const AHEAD_MS: u64 = 1_000_000_000;
const TRUE_MS: u64 = 5_000;

/// Everything that runs by the log's time must come back with it, also after a restart. A pop that
/// was on its way must not take the time ahead again.
#[test]
fn pops_locks_and_dedup_ids_come_back_with_the_time() {
    let (fs, kv): (SimFs, Arc<dyn Kv>) = (SimFs::new(), Arc::new(SimKv::new(0)));
    let mut machine = open(&fs, &kv);
    let mut log = Log::born(&mut machine);
    let set_back = || Item::Command(Command::SetTimeBack(SetTimeBack::default()));
    assert!(matches!(log.propose(vec![set_back()])[..], [Answer::Refused(_)]), "it needs level 4");
    log.append(FrameKind::Command, 0, log.stamper.step_command(SET_BACK_LEVEL, log.now_ms).unwrap());
    let settings = TopicSettings { attributes: [(DEDUP.into(), "true".into())].into(), ..TopicSettings::plain(1) };
    log.propose(vec![Item::Command(Command::PutTopic(PutTopic { topic: "A".into(), settings, replace: true }))]);
    log.apply_all(&mut machine);

    let incarnation = machine.tables().topic("A").unwrap().incarnation();
    let (group, topic) = (|| "TOOLS_CONSUMER".to_owned(), || "A".to_owned());
    let message = |key: &str| send("A", 0, &[key], &format!("UNIQ_KEY\u{1}{key}\u{2}"), AutoCreate::No);
    let pop = |offset: u64| {
        let queues =
            vec![PoppedQueue { queue: 0, again: Vec::new(), from: offset, to: offset + 1, fresh: vec![offset] }];
        let pop = PopMessages { group: group(), topic: topic(), incarnation, queues, ..PopMessages::default() };
        Item::Command(Command::PopMessages(PopMessages { at_ms: AHEAD_MS, invisible_ms: 100, ..pop }))
    };
    let queues = vec![QueueOfTopic { topic: topic(), incarnation, queue: 0 }];
    let lock = LockQueues { group: group(), client_id: "c".into(), at_ms: 0, lease_ms: 200, queues };
    log.now_ms = AHEAD_MS;
    log.propose(vec![message("a"), message("b")]);
    log.apply_all(&mut machine);
    log.propose(vec![pop(0), Item::Command(Command::LockQueues(lock))]);
    log.now_ms = TRUE_MS;
    log.propose(vec![set_back(), pop(1), message("c")]);
    log.apply_all(&mut machine);
    let digest = machine.digest().unwrap();
    machine.flush().unwrap();
    drop(machine);

    let mut machine = open(&fs, &kv);
    log.apply_all(&mut machine);
    assert_eq!(machine.digest().unwrap(), digest);
    let tables = machine.tables();
    assert_eq!((tables.last_store_ms(), tables.set_back_ms()), (TRUE_MS, Some(TRUE_MS)));
    let held = Vec::from_iter(tables.all_handed_out().iter().map(|(_, _, held)| (held.popped_ms, held.visible_ms)));
    assert_eq!(held, [(AHEAD_MS, TRUE_MS + 100), (TRUE_MS, TRUE_MS + 100)]);
    assert_eq!(tables.locks()[0].1.expires_ms, TRUE_MS + 200);
    let window = tables.topic("A").unwrap().dedup().unwrap().clone();
    assert_eq!((window.len(), window.oldest_ms()), (3, Some(TRUE_MS)));

    let counted_ms = |now_ms| [7, AHEAD_MS].map(|store_ms| tables.store_times(now_ms).counted_ms(store_ms));
    assert_eq!(counted_ms(TRUE_MS + 1), [7, TRUE_MS]);
    assert_eq!(counted_ms(AHEAD_MS), [7, AHEAD_MS], "the clocks were behind, and have been repaired");
}

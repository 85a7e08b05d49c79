//! A Raft group's copy of the catalogue and its notes: late commands, restarts and snapshots.

use ledgermq_dledger::{FrameKind, Stamper, StateMachine};

use super::super::BrokerMachine;
use super::super::harness::*;
use crate::command::{
    CATALOGUE_LEVEL, CatalogueHead, Command, DeleteTopic, NotedChange, PutTopic, SetCatalogue, TopicSettings,
};
use crate::stamp::{Answer, Item};
use crate::wait::Delay;

fn born_with_catalogue(machine: &mut BrokerMachine) -> Log {
    let mut log = Log::born(machine);
    log.append(FrameKind::Command, 0, log.stamper.step_command(CATALOGUE_LEVEL, 0).unwrap());
    log.apply_all(machine);
    let head = CatalogueHead { epoch: 1, ordering_group: "a".into(), is_whole: true, ..CatalogueHead::default() };
    log.propose(vec![Item::Command(Command::SetCatalogue(Box::new(SetCatalogue {
        before: None,
        head,
        rows: Vec::new(),
    })))]);
    log.apply_all(machine);
    log
}

fn edit(machine: &BrokerMachine, key: &str, value: Option<&'static str>) -> Item {
    let set = machine.tables().with_catalogue(|it| it.numbered(vec![(key.to_owned(), value.map(Into::into))]));
    Item::Command(Command::SetCatalogue(Box::new(set.unwrap())))
}

fn put_topic(queues: u32, planned_index: Option<u64>) -> Item {
    let put = PutTopic { topic: "T".into(), settings: TopicSettings::plain(queues), replace: true };
    let (command, items) = (Command::PutTopic(put).encode(), vec!["topic/T".to_owned()]);
    Item::Command(Command::NotedChange(NotedChange { command, items, planned_index, ..NotedChange::default() }))
}

/// Of two changes with one number, only the first may count. Rows, tombstones and notes must reach
/// a replica through a snapshot, and survive its restart.
#[test]
fn the_catalogue_survives_late_commands_a_snapshot_and_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (mut leader, mut follower) = (open_in(&dir.path().join("leader")), open_in(&dir.path().join("gen-0")));
    let mut log = born_with_catalogue(&mut leader);
    for (key, value) in [("kept", Some("first")), ("gone", Some("first")), ("gone", None)] {
        let digest = leader.digest().unwrap();
        log.propose(vec![edit(&leader, key, value), edit(&leader, key, Some("late"))]);
        log.apply_all(&mut leader);
        assert_eq!(leader.tables().catalogue_row(key).map(|row| row.value), value.map(Into::into));
        assert_ne!(leader.digest().unwrap(), digest);
    }
    log.propose(vec![put_topic(1, None)]);
    log.apply_all(&mut leader);
    let generation = dir.path().join("gen-1");
    copy(&mut leader, &generation);
    let watch = follower.tables().watch_catalogue();
    follower.restore(&generation).unwrap();
    assert!(watch.has_changed().unwrap());
    assert_eq!(follower.digest().unwrap(), leader.digest().unwrap());
    drop(follower);

    let mut restarted = open_in(&generation);
    log.apply_all(&mut restarted);
    log.propose(vec![edit(&leader, "kept", Some("second"))]);
    log.apply_all(&mut restarted);
    log.apply_all(&mut leader);
    assert_eq!(restarted.tables().catalogue_row("kept").unwrap().value, "second");
    assert_eq!(restarted.digest().unwrap(), leader.digest().unwrap());
}

/// A change that was derived from the catalogue must not undo an operator's change that is still
/// on its way through the log.
#[test]
fn a_plan_from_before_an_operators_change_is_refused() {
    let mut machine = new_machine();
    let mut log = born_with_catalogue(&mut machine);
    let planned_index = machine.tables().applied_index();
    let answers = log.propose(vec![put_topic(4, None), put_topic(2, Some(planned_index))]);
    assert_eq!(answers.iter().filter(|answer| matches!(answer, Answer::Refused(_))).count(), 1, "{answers:?}");
    log.apply_all(&mut machine);
    let tables = machine.tables();
    assert_eq!(tables.topic("T").unwrap().settings().write_queues, 4);
    assert_eq!(tables.with_notes(|notes| notes["topic/T"].asked_index), log.last_index());

    log.propose(vec![put_topic(2, Some(tables.applied_index()))]);
    log.apply_all(&mut machine);
    assert_eq!(tables.topic("T").unwrap().settings().write_queues, 2);
    assert!(tables.with_notes(|notes| notes.is_empty()));
}

/// A late deletion must not take a message that was acknowledged between its plan and its commit.
#[test]
fn a_message_since_the_plan_stops_a_sparing_deletion() {
    let plain = || send("T", 0, &["plain"], "", from_template(4));
    let cases = [
        (plain(), true, true),
        (delayed("T", 0, "delayed", from_template(4), Delay::After(60_000)), true, true),
        (send("Other", 0, &["elsewhere"], "", from_template(4)), true, false),
        (plain(), false, false),
    ];
    for (case, (later, spares_messages, is_kept)) in cases.into_iter().enumerate() {
        let mut machine = new_machine();
        let mut log = born_with_catalogue(&mut machine);
        log.propose(vec![put_topic(4, None), plain()]);
        log.apply_all(&mut machine);
        let deletion = NotedChange {
            command: Command::DeleteTopic(DeleteTopic { topic: "T".into() }).encode(),
            planned_index: Some(machine.tables().applied_index()),
            spares_messages,
            ..NotedChange::default()
        };
        log.propose(vec![later]);
        log.propose(vec![Item::Command(Command::NotedChange(deletion))]);
        log.apply_all(&mut machine);
        assert_eq!(machine.tables().topic("T").is_some(), is_kept, "case {case}");
    }
}

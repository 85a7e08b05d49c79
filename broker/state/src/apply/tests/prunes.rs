//! Tests of marking consumer groups as unused, and of deleting such groups.

use ledgermq_dledger::StateMachine;

use super::super::BrokerMachine;
use super::super::harness::*;
use super::levels::step;
use crate::command::{
    Command, CommitOffsets, GroupSettings, MarkGroups, OffsetCommit, PopMessages, PoppedQueue, PruneGroups,
    PutSubscriptionGroup, SetRequestMode,
};
use crate::last_use::LastUses;
use crate::stamp::{Answer, AutoCreate, Item};
use crate::tables::Tables;

/// The clock of the test harness's log in ms, and so the time at which groups are marked as unused.
const MARKED_MS: u64 = 1_000;

fn put(settings: GroupSettings) -> Item {
    Item::Command(Command::PutSubscriptionGroup(PutSubscriptionGroup { group: "g".into(), settings, replace: true }))
}

fn named() -> Vec<String> {
    ["g", "TOOLS_CONSUMER", "unknown"].map(str::to_owned).into()
}

fn mark(unused_since_ms: Option<u64>) -> Item {
    Item::Command(Command::MarkGroups(MarkGroups { groups: named(), unused_since_ms }))
}

fn prune(cutoff_ms: u64) -> Item {
    Item::Command(Command::PruneGroups(PruneGroups { groups: named(), cutoff_ms }))
}

fn send_to(topic: &str) -> Item {
    send(topic, 0, &["m"], "", AutoCreate::Plain { queues: 1 })
}

fn commit(tables: &Tables, topic: &str) -> Item {
    let incarnation = tables.topic(topic).unwrap().incarnation();
    let offsets = vec![OffsetCommit { group: "g".into(), topic: topic.into(), incarnation, queue: 0, offset: 1 }];
    Item::Command(Command::CommitOffsets(CommitOffsets { offsets }))
}

fn pop(tables: &Tables) -> Item {
    Item::Command(Command::PopMessages(PopMessages {
        group: "g".into(),
        topic: "T".into(),
        incarnation: tables.topic("T").unwrap().incarnation(),
        queues: vec![PoppedQueue { from: 1, to: 2, fresh: vec![1], ..PoppedQueue::default() }],
        ..PopMessages::default()
    }))
}

fn set_mode(tables: &Tables) -> Item {
    let incarnation = tables.topic("T").unwrap().incarnation();
    let set = SetRequestMode { group: "g".into(), topic: "T".into(), incarnation, pops: true, shared_by: 0 };
    Item::Command(Command::SetRequestMode(set))
}

fn run(log: &mut Log, machine: &mut BrokerMachine, items: Vec<Item>) {
    let answers = log.propose(items);
    assert!(!answers.iter().any(|answer| matches!(answer, Answer::Refused(_))), "{answers:?}");
    log.apply_all(machine);
}

/// Sets up group `g`, marked as unused, which has consumed one of two messages and its only retry
/// message.
fn abandoned(machine: &mut BrokerMachine) -> Log {
    let (mut log, tables) = (Log::born(machine), machine.tables());
    step(&mut log);
    run(&mut log, machine, vec![put(GroupSettings::standard()), send_to("T"), send_to("T"), send_to("%RETRY%g")]);
    run(&mut log, machine, vec![commit(&tables, "T"), commit(&tables, "%RETRY%g"), mark(Some(0))]);
    log
}

#[test]
fn a_pruned_group_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = open_in(dir.path());
    let (mut log, tables) = (abandoned(&mut machine), machine.tables());
    run(&mut log, &mut machine, vec![prune(MARKED_MS - 1)]);
    assert_eq!(tables.unused_since_ms("g"), Some(MARKED_MS));
    run(&mut log, &mut machine, vec![prune(MARKED_MS)]);
    assert!(tables.group("g").is_none() && tables.group("TOOLS_CONSUMER").is_some());
    assert_eq!((tables.offset_count(), tables.group_topic_count(), tables.unused_since_ms("g")), (0, 0, None));
    run(&mut log, &mut machine, vec![put(GroupSettings::standard()), send_to("%RETRY%g")]);
    assert_eq!(tables.topic("%RETRY%g").unwrap().messages(), 1);
    machine.flush().unwrap();
    let digest = machine.digest().unwrap();
    drop(machine);
    assert_eq!(open_in(dir.path()).digest().unwrap(), digest);
}

#[test]
fn a_snapshot_carries_level_and_marks() {
    let dir = tempfile::tempdir().unwrap();
    let [mut leader, mut follower] = ["leader", "gen-0"].map(|name| open_in(&dir.path().join(name)));
    abandoned(&mut leader);
    copy(&mut leader, &dir.path().join("gen-1"));
    follower.restore(&dir.path().join("gen-1")).unwrap();
    assert_eq!((follower.tables().level(), follower.tables().unused_since_ms("g")), (2, Some(MARKED_MS)));
}

/// Any kind of use, committed or not, must keep a consumer group from being deleted as unused.
/// Custom settings and pending messages protect the group even after it is marked as unused again.
#[test]
fn uses_settings_and_messages_spare_a_group() {
    type Cause = fn(&Tables) -> Item;
    let causes: [(&str, bool, Cause); 7] = [
        ("return", false, |_| mark(None)),
        ("commit", false, |tables| commit(tables, "T")),
        ("settings", true, |_| put(GroupSettings { retry_max_times: 3, ..GroupSettings::standard() })),
        ("mode", true, set_mode),
        ("retry", true, |_| send_to("%RETRY%g")),
        ("dead letter", true, |_| send_to("%DLQ%g")),
        ("in hand", true, pop),
    ];
    for (name, lasts, cause) in causes {
        let mut machine = new_machine();
        let (mut log, tables) = (abandoned(&mut machine), machine.tables());
        for items in [vec![cause(&tables), prune(u64::MAX)], vec![prune(u64::MAX), mark(Some(0))]] {
            run(&mut log, &mut machine, items);
            assert!(tables.group("g").is_some(), "{name}");
        }
        run(&mut log, &mut machine, vec![prune(u64::MAX)]);
        assert_eq!(tables.group("g").is_some(), lasts, "{name}");
    }
}

#[test]
fn a_group_stays_while_another_one_reads_its_topic() {
    let mut machine = new_machine();
    let (mut log, tables) = (abandoned(&mut machine), machine.tables());
    let put = PutSubscriptionGroup { group: "other".into(), settings: GroupSettings::standard(), replace: false };
    let Item::Command(Command::CommitOffsets(mut read)) = commit(&tables, "%RETRY%g") else { unreachable!() };
    read.offsets[0].group = "other".into();
    run(
        &mut log,
        &mut machine,
        [Command::PutSubscriptionGroup(put), Command::CommitOffsets(read)].map(Item::Command).into(),
    );
    run(&mut log, &mut machine, vec![prune(u64::MAX)]);
    assert!(tables.topic("%RETRY%g").is_some());
}

/// A failed proposal or a change of leader must not lose the record that a consumer group was used.
/// A use from before an "unused" mark must not clear that mark.
#[test]
fn a_use_is_remembered_until_a_later_mark_covers_it() {
    let mut machine = new_machine();
    let (mut log, tables, uses) = (abandoned(&mut machine), machine.tables(), LastUses::default());
    uses.note(&tables, "g", MARKED_MS - 1);
    assert!(uses.returned(&tables).is_empty() && !uses.is_used_since("g", 0));
    uses.note(&tables, "unknown", MARKED_MS);
    assert!(!uses.is_used_since("unknown", 0));
    uses.note(&tables, "g", MARKED_MS);
    assert_eq!([uses.returned(&tables), uses.returned(&tables)], [["g"], ["g"]]);
    run(&mut log, &mut machine, vec![mark(None)]);
    assert!(uses.returned(&tables).is_empty() && uses.quiet(&tables, MARKED_MS + 1).is_empty());
    assert_eq!(uses.quiet(&tables, MARKED_MS + 5_000), ["g"]);
}

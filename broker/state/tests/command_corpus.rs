//! Runs the fuzz target's check on its seed commands: whole, truncated, and with each byte changed
//! in turn.

use std::collections::BTreeMap;
use std::path::Path;

use ledgermq_state::command::{
    AccountName, AckMessages, Booking, CatalogueHead, ChangeInvisibleTime, CheckHalves, Command, CommitOffsets,
    DeleteSubscriptionGroup, DeleteTopic, Genesis, GroupSettings, HalfCheck, HandOut, InheritBooks, InheritedBook,
    ItemNote, LockQueues, MarkGroups, Member, MoveTimers, NotedChange, NumberedRow, OffsetCommit, PopMessages,
    PoppedQueue, PruneGroups, PutSubscriptionGroup, PutTopic, QueueOfTopic, RaiseLevel, RenewPops, SetAccess,
    SetCatalogue, SetRequestMode, TimerRef, TopicSettings, TruncatePrefix, UnlockQueues,
};

use crate::command_law;

const SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/seeds/command");

/// Returns one command of each kind with every field set, each with the name of its seed file.
fn commands() -> Vec<(&'static str, Command)> {
    let queue = QueueOfTopic { topic: "orders".into(), incarnation: 7, queue: 3 };
    let settings = TopicSettings {
        attributes: BTreeMap::from([("message.type".to_owned(), "FIFO".to_owned())]),
        ..TopicSettings::plain(4)
    };
    let put = PutTopic { topic: "orders".into(), settings, replace: true };
    let group = PutSubscriptionGroup { group: "billing".into(), settings: GroupSettings::standard(), replace: true };
    let member = Member {
        raft_id: 1,
        replica_id: vec![1; 16].into(),
        raft_address: "node-1:10912".into(),
        broker_address: "node-1:10911".into(),
    };
    let offset =
        OffsetCommit { group: "billing".into(), topic: "orders".into(), incarnation: 7, queue: 3, offset: 300 };
    let hand_out = HandOut {
        group: "billing".into(),
        topic: "orders".into(),
        incarnation: 7,
        queue: 3,
        offset: 300,
        popped_ms: 300,
    };
    let booking = Booking { cause: 6, at_ms: 300, stored_from_ms: 1, stored_to_ms: 2, skips_popped: true };
    let account = AccountName { group: "billing".into(), topic: "orders".into() };
    let book = InheritedBook { name: account.clone(), incarnation: 7, book: vec![0x38, 1].into() };
    let timer = |due_ms| TimerRef { due_ms, first_pos: 300 };
    let head = CatalogueHead {
        epoch: 1,
        born_ms: 300,
        ordering_group: "a".into(),
        ordering_group_id: vec![2; 16],
        number: 7,
        forgotten: 3,
        is_whole: true,
        round: 1,
    };
    let row = |number, value| NumberedRow { key: "k".into(), number, value };
    let rows = vec![row(6, None), row(7, Some("v".into()))];
    vec![
        ("set_catalogue.bin", Command::SetCatalogue(Box::new(SetCatalogue { before: Some(head.clone()), head, rows }))),
        (
            "noted_change.bin",
            Command::NotedChange(NotedChange {
                command: Command::PutTopic(put.clone()).encode(),
                items: vec!["topic/orders".into()],
                note: Some(ItemNote { asked_index: 7, for_all_ms: 300, deletion: 3, ..ItemNote::default() }),
                planned_index: Some(6),
                spares_messages: false,
            }),
        ),
        (
            "genesis.bin",
            Command::Genesis(Genesis {
                group_id: vec![2; 16].into(),
                cluster: "DefaultCluster".into(),
                broker_name: "broker-a".into(),
                segment_size: 1 << 30,
                log_format: 1,
                members: vec![member],
                topics: vec![put.clone()],
                groups: vec![group.clone()],
            }),
        ),
        ("put_topic.bin", Command::PutTopic(put.clone())),
        ("put_half_topic.bin", Command::PutHalfTopic(put)),
        (
            "check_halves.bin",
            Command::CheckHalves(CheckHalves {
                checks: vec![HalfCheck {
                    first_pos: 300,
                    due_ms: 1_700_000_000_000,
                    count: 2,
                    next_ms: 1_700_000_030_000,
                }],
            }),
        ),
        ("delete_topic.bin", Command::DeleteTopic(DeleteTopic { topic: "orders".into() })),
        ("put_group.bin", Command::PutSubscriptionGroup(group)),
        (
            "delete_group.bin",
            Command::DeleteSubscriptionGroup(DeleteSubscriptionGroup { group: "billing".into(), clean_offsets: true }),
        ),
        ("commit_offsets.bin", Command::CommitOffsets(CommitOffsets { offsets: vec![offset.clone(), offset.clone()] })),
        ("reset_offsets.bin", Command::ResetOffsets(CommitOffsets { offsets: vec![offset.clone()] })),
        ("take_up_resets.bin", Command::TakeUpResets(CommitOffsets { offsets: vec![offset] })),
        (
            "lock_queues.bin",
            Command::LockQueues(LockQueues {
                group: "billing".into(),
                client_id: "10.0.0.1@7".into(),
                at_ms: 300,
                lease_ms: 60_000,
                queues: vec![queue.clone()],
            }),
        ),
        (
            "unlock_queues.bin",
            Command::UnlockQueues(UnlockQueues {
                group: "billing".into(),
                client_id: "10.0.0.1@7".into(),
                queues: vec![queue],
            }),
        ),
        (
            "pop_messages.bin",
            Command::PopMessages(PopMessages {
                group: "billing".into(),
                topic: "orders".into(),
                incarnation: 7,
                at_ms: 300,
                invisible_ms: 60_000,
                ordered: true,
                attempt: 9,
                queues: vec![PoppedQueue { queue: 3, again: vec![5, 7], from: 300, to: 310, fresh: vec![300, 309] }],
            }),
        ),
        ("ack_messages.bin", Command::AckMessages(AckMessages { acks: vec![hand_out.clone(), hand_out.clone()] })),
        (
            "renew_pops.bin",
            Command::RenewPops(RenewPops { hand_outs: vec![hand_out.clone()], at_ms: 300, invisible_ms: 60_000 }),
        ),
        (
            "change_invisible_time.bin",
            Command::ChangeInvisibleTime(ChangeInvisibleTime { hand_out, at_ms: 300, invisible_ms: 60_000 }),
        ),
        (
            "set_request_mode.bin",
            Command::SetRequestMode(SetRequestMode {
                group: "billing".into(),
                topic: "orders".into(),
                incarnation: 7,
                pops: true,
                shared_by: 2,
            }),
        ),
        ("booked.bin", Command::DeleteTopic(DeleteTopic { topic: "orders".into() }).booked(booking)),
        ("note_losses.bin", Command::NoteLosses(account.clone())),
        ("remove_offsets.bin", Command::RemoveOffsets(account.clone())),
        ("inherit_books.bin", Command::InheritBooks(InheritBooks { from: "broker-d".into(), books: vec![book] })),
        ("raise_level.bin", Command::RaiseLevel(RaiseLevel { level: 2, at_ms: 0 })),
        ("mark_groups.bin", Command::MarkGroups(MarkGroups { groups: vec!["g".into()], unused_since_ms: Some(300) })),
        ("prune_groups.bin", Command::PruneGroups(PruneGroups { groups: vec!["g".into()], cutoff_ms: 300 })),
        (
            "set_access.bin",
            Command::SetAccess(SetAccess { epoch: 1, number: 300, ordering_group: "a".into(), table: "t".into() }),
        ),
        ("truncate_prefix.bin", Command::TruncatePrefix(TruncatePrefix { index: 300, pos: 1 << 26 })),
        (
            "move_timers.bin",
            Command::MoveTimers(MoveTimers {
                delivered: vec![timer(1_700_000_000_000), timer(1_700_000_000_001)],
                carried: vec![timer(1_700_000_000_002)],
                dropped: vec![timer(1_700_000_000_003)],
            }),
        ),
    ]
}

/// A damaged or newer command must never make a replica panic or apply a different change than its
/// peers.
#[test]
fn commands_and_their_mutations_obey_the_law() {
    for (name, command) in commands() {
        let bytes = command.encode();
        command_law::check(&bytes);
        for at in 0..bytes.len() {
            command_law::check(&bytes[..at]);
            for value in [0, 1, 0x7F, 0x80, 0xFF, bytes[at] ^ 1, bytes[at] ^ 0x80] {
                let mut mutated = bytes.to_vec();
                mutated[at] = value;
                command_law::check(&mutated);
            }
        }
        assert_eq!(Command::decode(1, bytes).unwrap(), command, "{name}");
    }
}

/// The seed folder holds every command from `commands` and the fuzzer's past findings.
/// `LEDGERMQ_WRITE_SEEDS=1` rewrites the seed files of those commands.
#[test]
fn seeds_obey_the_law() {
    let folder = Path::new(SEEDS);
    for (name, command) in commands() {
        if std::env::var_os("LEDGERMQ_WRITE_SEEDS").is_some() {
            std::fs::write(folder.join(name), command.encode()).unwrap();
        }
        assert_eq!(std::fs::read(folder.join(name)).unwrap(), command.encode(), "{name} is another command now");
    }
    for entry in std::fs::read_dir(folder).unwrap() {
        command_law::check(&std::fs::read(entry.unwrap().path()).unwrap());
    }
}

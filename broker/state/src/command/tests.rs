//! Tests of the commands' encoding and validation.

use std::collections::BTreeMap;

use super::*;

/// The encoding of commands must never change, because old logs must stay readable.
#[test]
fn golden_bytes() {
    let put = Command::PutTopic(PutTopic {
        topic: "T".to_owned(),
        settings: TopicSettings {
            attributes: BTreeMap::from([("message.type".to_owned(), "FIFO".to_owned())]),
            ..TopicSettings::plain(4)
        },
        replace: true,
    });
    let mut expected = vec![2, 0, 1, 0];
    expected.extend(b"\x0a\x01T\x12\x1c\x08\x04\x10\x04\x18\x06\x3a\x14\x0a\x0cmessage.type\x12\x04FIFO\x18\x01");
    assert_eq!(put.encode(), expected);

    let commit = Command::CommitOffsets(CommitOffsets {
        offsets: vec![OffsetCommit { group: "g".into(), topic: "T".into(), incarnation: 7, queue: 3, offset: 300 }],
    });
    assert_eq!(commit.encode(), &b"\x06\0\x01\0\x0a\x0d\x0a\x01g\x12\x01T\x18\x07\x20\x03\x28\xac\x02"[..]);

    let lock = Command::LockQueues(LockQueues {
        group: "g".into(),
        client_id: "c".into(),
        at_ms: 300,
        lease_ms: 60_000,
        queues: vec![QueueOfTopic { topic: "T".into(), incarnation: 7, queue: 3 }],
    });
    let mut expected = vec![7, 0, 1, 0];
    expected.extend(b"\x0a\x01g\x12\x01c\x18\xac\x02\x20\xe0\xd4\x03\x2a\x07\x0a\x01T\x10\x07\x18\x03");
    assert_eq!(lock.encode(), expected);

    // The documentation (docs/internals/formats.md) shows the same encoded commands.
    let formats = include_str!("../../../../docs/internals/formats.md");
    let shown = formats.split("```hex commands\n").nth(1).unwrap().split("```").next().unwrap();
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ");
    assert_eq!(shown.lines().collect::<Vec<_>>(), [put, commit, lock].map(|command| hex(&command.encode())));

    let delete = Command::DeleteTopic(DeleteTopic { topic: "T".into() });
    assert_eq!(delete.encode(), &b"\x03\0\x01\0\x0a\x01T"[..]);

    let truncate = Command::TruncatePrefix(TruncatePrefix { index: 300, pos: 1 << 26 });
    assert_eq!(truncate.encode(), &b"\x09\0\x01\0\x08\xac\x02\x10\x80\x80\x80\x20"[..]);

    let timer = |due_ms| TimerRef { due_ms, first_pos: 300 };
    let timers = MoveTimers { delivered: vec![timer(1)], carried: vec![timer(2)], dropped: vec![timer(3)] };
    let expected = b"\x0a\0\x01\0\x0a\x05\x08\x01\x10\xac\x02\x12\x05\x08\x02\x10\xac\x02\x1a\x05\x08\x03\x10\xac\x02";
    assert_eq!(Command::MoveTimers(timers).encode(), &expected[..]);

    let put = PutTopic { topic: "T".into(), settings: TopicSettings::plain(1), replace: false };
    assert_eq!(Command::PutHalfTopic(put).encode(), &b"\x0b\0\x01\0\x0a\x01T\x12\x06\x08\x01\x10\x01\x18\x06"[..]);
    let checks = CheckHalves { checks: vec![HalfCheck { first_pos: 300, due_ms: 1, count: 2, next_ms: 3 }] };
    let expected = b"\x0c\0\x01\0\x0a\x09\x08\xac\x02\x10\x01\x18\x02\x20\x03";
    assert_eq!(Command::CheckHalves(checks).encode(), &expected[..]);

    let offset = OffsetCommit { group: "g".into(), topic: "T".into(), incarnation: 7, queue: 3, offset: 300 };
    let offsets = CommitOffsets { offsets: vec![offset] };
    let reset = Command::ResetOffsets(offsets.clone());
    assert_eq!(reset.encode(), &b"\x10\0\x01\0\x0a\x0d\x0a\x01g\x12\x01T\x18\x07\x20\x03\x28\xac\x02"[..]);
    let taken = Command::TakeUpResets(offsets);
    assert_eq!(taken.encode(), &b"\x11\0\x01\0\x0a\x0d\x0a\x01g\x12\x01T\x18\x07\x20\x03\x28\xac\x02"[..]);
}

/// The encoding of the command that stores the access control table must never change, because old
/// logs must stay readable.
#[test]
fn golden_bytes_of_access_tables() {
    let set = SetAccess { epoch: 1, number: 300, ordering_group: "a".into(), table: "t".into() };
    assert_eq!(Command::SetAccess(set).encode(), &b"\x19\0\x01\0\x08\x01\x10\xac\x02\x1a\x01a\x22\x01t"[..]);
}

/// The encoding of `SetGrpc` must never change, and its debug output must not show the secret key.
#[test]
fn golden_bytes_of_grpc_addresses() {
    let members = vec![GrpcMember { raft_id: 2, address: "a:1".into() }];
    let command = Command::SetGrpc(SetGrpc { key: vec![77; GRPC_KEY_BYTES], members });
    assert_eq!(command.encode(), [&b"\x1a\0\x01\0\x0a\x20"[..], &[77; 32], b"\x12\x07\x08\x02\x12\x03a:1"].concat());
    assert!(!format!("{command:?}").contains("77"));
    assert!(Command::SetGrpc(SetGrpc::default()).check().is_err(), "anybody could sign with an empty key");
}

/// The encoding of POP commands must never change, because old logs must stay readable.
#[test]
fn golden_bytes_of_pops() {
    let queue = PoppedQueue { queue: 3, again: vec![5], from: 300, to: 302, fresh: vec![301] };
    let pop = PopMessages {
        group: "g".into(),
        topic: "T".into(),
        incarnation: 7,
        at_ms: 300,
        invisible_ms: 9,
        ordered: true,
        attempt: 1,
        queues: vec![queue],
    };
    let mut expected = b"\x12\0\x01\0\x0a\x01g\x12\x01T\x18\x07\x20\xac\x02\x28\x09\x30\x01".to_vec();
    expected.extend(b"\x39\x01\0\0\0\0\0\0\0\x42\x0f\x08\x03\x12\x01\x05\x18\xac\x02\x20\xae\x02\x2a\x02\xad\x02");
    assert_eq!(Command::PopMessages(pop).encode(), expected);
    let hand_out =
        HandOut { group: "g".into(), topic: "T".into(), incarnation: 7, queue: 3, offset: 300, popped_ms: 5 };
    let named = b"\x0a\x0f\x0a\x01g\x12\x01T\x18\x07\x20\x03\x28\xac\x02\x30\x05";
    let ack = Command::AckMessages(AckMessages { acks: vec![hand_out.clone()] });
    assert_eq!(ack.encode(), [&b"\x13\0\x01\0"[..], named].concat());
    let change =
        Command::ChangeInvisibleTime(ChangeInvisibleTime { hand_out: hand_out.clone(), at_ms: 300, invisible_ms: 9 });
    assert_eq!(change.encode(), [&b"\x14\0\x01\0"[..], named, b"\x10\xac\x02\x18\x09"].concat());
    let renewal = Command::RenewPops(RenewPops { hand_outs: vec![hand_out], at_ms: 300, invisible_ms: 9 });
    assert_eq!(renewal.encode(), [&b"\x1e\0\x01\0"[..], named, b"\x10\xac\x02\x18\x09"].concat());
    let set = SetRequestMode { group: "g".into(), topic: "T".into(), incarnation: 7, pops: true, shared_by: 2 };
    let expected = b"\x15\0\x01\0\x0a\x01g\x12\x01T\x18\x07\x20\x01\x28\x02";
    assert_eq!(Command::SetRequestMode(set).encode(), &expected[..]);
}

/// The encoding of `SetStart` must never change, because old logs must stay readable.
#[test]
fn golden_bytes_of_a_start() {
    let set = Command::SetStart(SetStart { group: "g".into(), topic: "T".into(), incarnation: 7, start_ms: 9 });
    assert_eq!((set.kind(), &set.encode()[4..]), (42, &b"\x0a\x01g\x12\x01T\x18\x07\x20\x09"[..]));
    assert_eq!(Command::decode(1, set.encode()).unwrap(), set);
}

/// The encoding of `SetTimeBack` must never change, because old logs must stay readable.
#[test]
fn golden_bytes_of_a_set_back() {
    let set = Command::SetTimeBack(SetTimeBack { to_ms: 300 });
    assert_eq!(set.encode(), &b"\x32\0\x01\0\x08\xac\x02"[..]);
    assert_eq!(Command::decode(1, set.encode()).unwrap(), set);
}

/// The encoding of `TrimQueues` must never change, because old logs must stay readable.
#[test]
fn golden_bytes_of_a_trim() {
    let trim = Command::TrimQueues(TrimQueues { topic: "T".into(), incarnation: 7, first_offsets: vec![0, 300] });
    assert_eq!(trim.encode(), &b"\x2c\0\x01\0\x0a\x01T\x10\x07\x1a\x03\0\xac\x02"[..]);
    assert_eq!(Command::decode(1, trim.encode()).unwrap(), trim);
}

/// The encoding of `ChangeHistory` must never change, because old logs must stay readable.
#[test]
fn golden_bytes_of_the_history() {
    let id = PackId { group: b"0123456789abcdef".to_vec(), term: 1, number: 2, first_pos: 3 };
    let id_bytes = &b"\x0a\x100123456789abcdef\x10\x01\x18\x02\x20\x03"[..];
    let sections = vec![Section { queue: 1, first: 2, end: 3, first_ms: 4, last_ms: 5 }];
    let topics = vec![PackedTopic { topic: "T".into(), history: 6, mark: 7, sections }];
    let topic_bytes = b"\x0a\x01T\x10\x06\x18\x07\x22\x0a\x08\x01\x10\x02\x18\x03\x20\x04\x28\x05";
    let pack = Pack {
        id: id.clone(),
        last_pos: 1,
        first_ms: 2,
        last_ms: 3,
        bytes: 5,
        footer_at: 4,
        footer_crc: 7,
        histories: vec![6],
    };
    let pack_bytes = b"\x10\x01\x18\x02\x20\x03\x28\x05\x30\x04\x3d\x07\0\0\0\x42\x01\x06";
    let add = AddPack { pack: Some(pack), end_index: 8, topics: topics.clone() };
    let steps: [(HistoryStep, &[&[u8]]); 6] = [
        (HistoryStep::Begin("T".into()), &[b"\x0a\x01T"]),
        (HistoryStep::End("T".into()), &[b"\x12\x01T"]),
        (HistoryStep::Add(add), &[b"\x1a\x45\x0a\x2c\x0a\x18", id_bytes, pack_bytes, b"\x10\x08\x1a\x13", topic_bytes]),
        (HistoryStep::Forget(id.clone()), &[b"\x2a\x18", id_bytes]),
        (HistoryStep::StopKeeping(id.clone()), &[b"\x32\x18", id_bytes]),
        (HistoryStep::Retire(PackContents { id, topics }), &[b"\x22\x2f\x0a\x18", id_bytes, b"\x12\x13", topic_bytes]),
    ];
    for (step, body) in steps {
        let command = Command::from(step);
        assert_eq!(command.encode(), [&b"\x2d\0\x01\0"[..], &body.concat()].concat());
        assert_eq!(Command::decode(1, command.encode()).unwrap(), command);
    }
}

/// The encoding of `SetLink` must never change, because old logs must stay readable.
#[test]
fn golden_bytes_of_a_link() {
    let bytes = b"\x2b\0\x01\0\x0a\x11\x08\x01\x11\x07\0\0\0\0\0\0\0\x18\x02\x22\x02{}\
        \x12\x07\x0a\x01T\x10\x03\x18\x09\x22\x04\x08\x01\x10\x05";
    let command = Command::decode(1, Bytes::from_static(bytes)).unwrap();
    let Command::SetLink(set) = &command else { panic!("{command:?}") };
    assert_eq!((set.link.stage().name(), set.link.run, set.link.step), ("promoted", 7, 2));
    assert_eq!(set.starts, [QueueStart { topic: "T".into(), queue: 3, offset: 9 }]);
    assert_eq!(set.dropped, [TimerRef { due_ms: 1, first_pos: 5 }]);
    assert_eq!(command.encode(), &bytes[..]);

    let with_sources = Bytes::from([&bytes[..], b"\x2a\x07\x0a\x01h\x12\x02\x00\x09"].concat());
    let later = Command::decode(1, with_sources.clone()).unwrap();
    let Command::SetLink(set) = &later else { panic!("{later:?}") };
    assert_eq!(set.sources, [SourceRun { store_host: "h".into(), positions: vec![0, 9] }]);
    assert_eq!((command.level(), later.level(), later.encode()), (3, 4, with_sources));
}

/// The encoding of `SetMemberFilters` must never change, because old logs must stay readable.
#[test]
fn golden_bytes_of_member_filters() {
    let filters = vec![MemberFilter { is_sql: true, expression: "a>1".into() }];
    let set = SetMemberFilters { group: "g".into(), topic: "T".into(), incarnation: 7, filters };
    let bytes = Bytes::from_static(b"\x25\0\x01\0\x0a\x01g\x12\x01T\x18\x07\x22\x07\x08\x01\x12\x03a>1");
    assert_eq!(Command::SetMemberFilters(set.clone()).encode(), bytes);
    assert_eq!(Command::decode(1, bytes).unwrap(), Command::SetMemberFilters(set));
}

/// The encoding of `CloseLetters` must never change, and spans out of order must not be applied.
#[test]
fn golden_bytes_of_closed_letters() {
    let span = ClosedSpan { first: 1, end: 2, is_discarded: true };
    let close = |spans| Command::CloseLetters(CloseLetters { topic: "T".into(), spans, ..CloseLetters::default() });
    let bytes = Bytes::from_static(b"\x35\0\x01\0\x0a\x01T\x22\x06\x08\x01\x10\x02\x18\x01");
    assert_eq!(close(vec![span]).encode(), bytes);
    assert_eq!(Command::decode(1, bytes).unwrap(), close(vec![span]));
    for wrong in [vec![span, span], vec![ClosedSpan { end: 1, ..span }]] {
        assert!(matches!(Command::decode(9, close(wrong).encode()), Err(ApplyError::Malformed { index: 9, .. })));
    }
}

/// A command of a newer program must stop an older one, instead of being partly applied.
#[test]
fn unknown_kinds_and_versions_stop() {
    let kind_of = |bytes: &'static [u8]| match Command::decode(9, Bytes::from_static(bytes)) {
        Err(ApplyError::UnknownCommand { index: 9, kind }) => kind,
        other => panic!("{other:?}"),
    };
    assert_eq!(kind_of(b"\xff\0\x01\0"), 0x1_00ff);
    assert_eq!(kind_of(b"\0\0\x01\0"), 0x1_0000);
    assert_eq!(kind_of(b"\x03\0\x02\0\x0a\x01T"), 0x2_0003);
    for bad in [&b""[..], b"\x03\0\x01", b"\x03\0\x01\0\x0a\x09T", b"\x03\0\x01\0", b"\x03\0\x01\0\x0a\x03a/b"] {
        assert!(matches!(Command::decode(9, Bytes::from_static(bad)), Err(ApplyError::Malformed { index: 9, .. })));
    }
}

/// Commands decode to the value that was encoded.
#[test]
fn round_trip() {
    let uuid = Bytes::from_static(&[7; 16]);
    let commands = [
        Command::Genesis(Genesis {
            group_id: uuid.clone(),
            cluster: "c".into(),
            broker_name: "room-1@broker-a".into(),
            segment_size: 1 << 26,
            log_format: 1,
            members: vec![Member {
                raft_id: 1,
                replica_id: uuid,
                raft_address: "127.0.0.1:10912".into(),
                broker_address: "127.0.0.1:10911".into(),
            }],
            topics: vec![PutTopic { topic: "TBW102".into(), settings: TopicSettings::plain(8), replace: false }],
            groups: vec![],
        }),
        Command::PutSubscriptionGroup(PutSubscriptionGroup {
            group: "g".into(),
            settings: GroupSettings::standard(),
            replace: false,
        }),
        Command::DeleteSubscriptionGroup(DeleteSubscriptionGroup { group: "g".into(), clean_offsets: true }),
        Command::CommitOffsets(CommitOffsets { offsets: Vec::new() }),
        Command::ResetOffsets(CommitOffsets { offsets: Vec::new() }),
        Command::TakeUpResets(CommitOffsets { offsets: Vec::new() }),
        Command::TruncatePrefix(TruncatePrefix { index: 2, pos: 1 << 30 }),
        Command::PopMessages(PopMessages { group: "g".into(), topic: "T".into(), ..PopMessages::default() }),
        Command::AckMessages(AckMessages::default()),
        Command::ChangeInvisibleTime(ChangeInvisibleTime {
            hand_out: HandOut { group: "g".into(), topic: "T".into(), ..HandOut::default() },
            at_ms: 1,
            invisible_ms: INVISIBLE_MS_MAX,
        }),
        Command::SetRequestMode(SetRequestMode { group: "g".into(), topic: "T".into(), ..SetRequestMode::default() }),
        Command::UnlockQueues(UnlockQueues {
            group: "g".into(),
            client_id: "c".into(),
            queues: vec![QueueOfTopic { topic: "T".into(), incarnation: 7, queue: 3 }],
        }),
    ];
    for command in commands {
        command.check().unwrap();
        assert_eq!(Command::decode(1, command.encode()).unwrap(), command);
    }
}

/// A command's limits are checked before it is proposed, because its names become folder names and
/// store keys, and its counts cost memory.
#[test]
fn limits() {
    let put = |topic: &str, settings| {
        Command::PutTopic(PutTopic { topic: topic.to_owned(), settings, replace: false }).check()
    };
    assert_eq!(put("T", TopicSettings::plain(settings::QUEUES_PER_TOPIC_MAX)), Ok(()));
    for queues in [0, settings::QUEUES_PER_TOPIC_MAX + 1] {
        assert!(matches!(put("T", TopicSettings::plain(queues)), Err(CommandError::Settings(_))));
    }
    assert!(put("T", TopicSettings { perm: 16, ..TopicSettings::plain(1) }).is_err());
    assert!(matches!(put("a/../b", TopicSettings::plain(1)), Err(CommandError::Name(_))));
    let commit = OffsetCommit { group: "g".into(), topic: "T".into(), incarnation: 1, queue: 0, offset: 0 };
    let commits = |count| Command::CommitOffsets(CommitOffsets { offsets: vec![commit.clone(); count] });
    assert_eq!(commits(OFFSETS_PER_COMMAND_MAX).check(), Ok(()));
    assert!(commits(OFFSETS_PER_COMMAND_MAX + 1).check().is_err());

    let longest = OffsetCommit {
        group: "g".repeat(120),
        topic: format!("%RETRY%{}", "t".repeat(248)),
        incarnation: u64::MAX,
        queue: u32::MAX,
        offset: i64::MAX as u64,
    };
    let locked = QueueOfTopic { topic: longest.topic.clone(), incarnation: u64::MAX, queue: u32::MAX };
    let lock = |count: usize, client: usize, lease_ms| {
        Command::LockQueues(LockQueues {
            group: "g".repeat(120),
            client_id: "c".repeat(client),
            at_ms: u64::MAX,
            lease_ms,
            queues: vec![locked.clone(); count],
        })
    };
    let most = lock(LOCKS_PER_COMMAND_MAX, LOCK_CLIENT_LEN_MAX, LEASE_MS_MAX);
    most.check().unwrap();
    assert!(most.encode().len() <= COMMAND_LEN_MAX);
    assert!(lock(LOCKS_PER_COMMAND_MAX + 1, 1, 1).check().is_err());
    assert!(lock(1, LOCK_CLIENT_LEN_MAX + 1, 1).check().is_err() && lock(1, 0, 1).check().is_err());
    assert!(lock(1, 1, 0).check().is_err() && lock(1, 1, LEASE_MS_MAX + 1).check().is_err());

    let timer = |n| TimerRef { due_ms: u64::MAX, first_pos: u64::MAX - n };
    let drop = |dropped| Command::MoveTimers(MoveTimers { dropped, ..MoveTimers::default() });
    let most = drop((0..TIMERS_PER_COMMAND_MAX as u64).map(timer).collect());
    most.check().unwrap();
    assert!(most.encode().len() <= COMMAND_LEN_MAX);
    assert!(drop((0..=TIMERS_PER_COMMAND_MAX as u64).map(timer).collect()).check().is_err());
    assert!(drop(vec![timer(0), timer(1), timer(0)]).check().is_err(), "one message cannot be ended twice");

    let check = |n| HalfCheck { first_pos: u64::MAX - n, due_ms: u64::MAX, count: u32::MAX, next_ms: u64::MAX };
    let checks = |checks| Command::CheckHalves(CheckHalves { checks });
    let most = checks((0..CHECKS_PER_COMMAND_MAX as u64).map(check).collect());
    most.check().unwrap();
    assert!(most.encode().len() <= COMMAND_LEN_MAX);
    assert!(checks((0..=CHECKS_PER_COMMAND_MAX as u64).map(check).collect()).check().is_err());
    assert!(checks(vec![check(0), check(0)]).check().is_err());
    let acked = HandOut {
        group: longest.group.clone(),
        topic: longest.topic.clone(),
        incarnation: u64::MAX,
        queue: u32::MAX,
        offset: u64::MAX,
        popped_ms: u64::MAX,
    };
    let ack = |count| Command::AckMessages(AckMessages { acks: vec![acked.clone(); count] });
    ack(ACKS_PER_COMMAND_MAX).check().unwrap();
    assert!(ack(ACKS_PER_COMMAND_MAX).encode().len() <= COMMAND_LEN_MAX);
    assert!(ack(ACKS_PER_COMMAND_MAX + 1).check().is_err());
    let pop = |of: PoppedQueue, invisible_ms| {
        let queues = vec![of];
        let pop = PopMessages { group: "g".into(), topic: "T".into(), invisible_ms, queues, ..PopMessages::default() };
        Command::PopMessages(pop).check()
    };
    let of = |fresh: &[u64]| PoppedQueue { from: 5, to: 9, fresh: fresh.to_vec(), ..PoppedQueue::default() };
    assert_eq!(pop(of(&[5, 8]), INVISIBLE_MS_MAX), Ok(()));
    assert!(pop(of(&[5]), INVISIBLE_MS_MAX + 1).is_err());
    for bad in [&[5, 5][..], &[6, 5], &[4], &[9]] {
        assert!(pop(of(bad), 0).is_err(), "{bad:?}");
    }
    assert!(pop(PoppedQueue { again: vec![1; POPPED_MESSAGES_MAX + 1], ..PoppedQueue::default() }, 0).is_err());

    let full = Command::CommitOffsets(CommitOffsets { offsets: vec![longest; OFFSETS_PER_COMMAND_MAX] });
    full.check().unwrap();
    assert!(full.encode().len() <= COMMAND_LEN_MAX);
}

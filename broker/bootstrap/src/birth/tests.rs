//! Tests of the birth's parts: the files, the ids, the exchange and single rules. Whole births are
//! in `sim`, and with real nodes in `broker/node/src/tests/births.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::OsFs;
use ledgermq_security::Secret;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use uuid::Uuid;

use super::answer::{Answer, Calls, Heard, Silence, Standing};
use super::decide::{Memory, Step};
use super::exchange::{Fetched, Key, ask, call, serve};
use super::files::{Stage, State, StateFile};
use super::record::Promise;
use super::view::View;
use super::*;

/// Length of a question on the wire.
const QUESTION_BYTES: usize = 70;

fn record(seeds: &[&str]) -> Record {
    let clients = || [10911, 10921].map(|port| ClientAddress { host: None, port }).to_vec();
    let promise =
        |n: usize| Promise { id: Uuid::from_u128(n as u128), name: format!("mq-{n}"), level: 2, clients: clients() };
    let terms = Terms {
        cluster: "prod".into(),
        seeds: seeds.iter().map(|seed| (*seed).to_owned()).collect(),
        group_count: 2,
        segment_bytes: 1 << 20,
        shared: BTreeMap::new(),
    };
    Record { terms, promises: (1..=seeds.len()).map(promise).collect() }
}

fn willing(record: &Record, at: usize) -> Answer {
    let standing =
        Standing::Willing { promise: record.promises[at].clone(), terms: record.terms.clone(), accepted: None };
    Answer { run: Uuid::from_u128(100 + at as u128), standing }
}

/// Returns the standing of a member of the cluster with the nil id.
fn living(name: &str, id: Uuid) -> Standing {
    let (name, cluster) = (Some(name.to_owned()), "prod".to_owned());
    Standing::Living { id: Some(id), name, cluster, cluster_id: Uuid::nil(), client: None, founded_by_seeds: true }
}

/// Returns the settings of the first seed.
fn settings(record: &Record) -> Settings {
    Settings {
        home: Home { name: "mq-1".into(), data_dir: "data".into(), mark_file: "mark".into() },
        terms: record.terms.clone(),
        clients: record.promises[0].clients.clone(),
        raft_listen: ([127, 0, 0, 1], 0).into(),
        secret: None,
        is_alone: false,
    }
}

/// Returns the step of the first of three empty seeds, whose clocks are ahead by these hours.
fn first_step(record: &Record, clocks_hours: [i64; 3]) -> Step {
    let settings = settings(record);
    let heard = |at: usize| Ok(Heard { answer: willing(record, at), clock_ahead_ms: clocks_hours[at] * 3_600_000 });
    let state = State { id: record.promises[0].id, name: "mq-1".into(), stage: Stage::Promised, called_by: None };
    let view = View {
        settings: &settings,
        run: willing(record, 0).run,
        round: &[heard(0), heard(1), heard(2)],
        calls: Some(&Calls::default()),
    };
    view.decide(&Memory::Kept { state, is_marked: false }).unwrap()
}

/// A seed whose clock is a day off must stop the founding. The sentence must name that seed, even
/// on the seed itself, which sees all other clocks as wrong.
#[test]
fn a_clock_that_is_a_day_off_is_named() {
    let record = record(&["a:1", "b:1", "c:1"]);
    assert_eq!(first_step(&record, [0, 0, 0]), Step::Accept(record.clone()));
    for (clocks_hours, words) in [
        ([0, 0, 24], "seed c:1 (mq-3) is about 24 hours ahead of the clock of seed a:1"),
        ([0, -24, 0], "seed b:1 (mq-2) is about 24 hours behind the clock of seed a:1"),
        ([0, -24, -24], "seed a:1 (mq-1) is about 24 hours ahead of the clock of seed b:1"),
        ([0, 1, 1], "seed a:1 (mq-1) is about 60 minutes behind"),
    ] {
        let Step::Wait(wait) = first_step(&record, clocks_hours) else { panic!("{clocks_hours:?} founds") };
        assert!(wait.to_string().contains(words), "{wait}");
    }
}

/// A node that joins must pass the same checks of its name and its clock as a founder.
#[test]
fn a_wrong_clock_or_a_taken_name_keeps_a_node_from_joining() {
    let settings = settings(&record(&["a:1", "b:1"]));
    let obstacle = |seeds: [(&str, i64); 2]| {
        let round = seeds.map(|(name, ahead_hours)| {
            let standing = living(name, Uuid::new_v4());
            Ok(Heard { answer: Answer { run: Uuid::new_v4(), standing }, clock_ahead_ms: ahead_hours * 3_600_000 })
        });
        let state = State { id: Uuid::from_u128(1), name: "mq-1".into(), stage: Stage::Promised, called_by: None };
        let view = View { settings: &settings, run: Uuid::nil(), round: &round, calls: None };
        match view.decide(&Memory::Kept { state, is_marked: false }).unwrap() {
            Step::End(Outcome::Outsider(outsider)) => outsider.obstacle,
            step => panic!("{step:?}"),
        }
    };
    assert_eq!(obstacle([("mq-2", 0), ("mq-3", 0)]), None);
    assert_eq!(obstacle([("mq-2", 24), ("mq-3", 0)]), None);
    assert!(
        obstacle([("mq-2", -24), ("mq-3", -24)]).unwrap().contains("about 24 hours ahead of the clock of seed a:1")
    );
    assert!(obstacle([("mq-2", 0), ("mq-1", 0)]).unwrap().contains("seed b:1 has the name \"mq-1\" too"));
}

/// A clone of a machine that has joined or was adopted has its mark and its name too. Only the
/// original's answer can stop the clone.
#[test]
fn a_clone_of_an_enrolled_node_is_refused() {
    let settings = settings(&record(&["a:1"]));
    let (id, cluster_id, own_run) = (Uuid::from_u128(1), Uuid::nil(), Uuid::from_u128(3));
    let stage = Stage::Enrolled { cluster: "prod".into(), cluster_id, founded_by_seeds: true };
    let memory = Memory::Kept { state: State { id, name: "mq-1".into(), stage, called_by: None }, is_marked: true };
    let step_if_answered_by = |run: Uuid| {
        let standing = living("mq-1", id);
        let round = [Ok(Heard { answer: Answer { run, standing }, clock_ahead_ms: 0 })];
        let view = View { settings: &settings, run: own_run, round: &round, calls: None };
        view.decide(&memory)
    };
    assert_eq!(step_if_answered_by(own_run).unwrap(), Step::End(Outcome::Member { cluster_id }));
    assert!(matches!(step_if_answered_by(Uuid::from_u128(4)), Err(BirthError::Twin { .. })));
}

/// The ids must never change between releases, because each start derives them again. The expected
/// id comes from a second implementation of docs/internals/formats.md.
#[test]
fn the_ids_derive_from_all_promises() {
    let mut record = record(&["a:1", "[::1]:1", "c:1"]);
    record.promises[2].clients[1].host = Some("outside".into());
    record.promises[1].level = 1;
    assert_eq!(record.cluster_id().to_string(), "35c321cc-06a8-468e-872b-0f109ecd9ca4");
    assert_eq!(record.format().level, 1, "the oldest program must be able to read the groups");
    let groups = record.replicas(0);
    assert_eq!((groups[1].name.as_str(), groups[1].preferred_leader), ("broker-b", Some(2)));
    assert_eq!(groups[1].members[2].replica.to_string(), "b8df7bcd-7570-47e6-9ee5-a8482600e0d3");
    let clients: Vec<&str> = groups[1].members.iter().map(|member| member.broker.as_str()).collect();
    assert_eq!(clients, ["a:10921", "[::1]:10921", "outside:10921"]);

    let ids = |record: &Record| -> BTreeSet<Uuid> {
        let of_group = |group: crate::Blueprint| group.members.into_iter().map(|it| it.replica).chain([group.id]);
        record.replicas(0).into_iter().flat_map(of_group).chain([record.cluster_id()]).collect()
    };
    let before = ids(&record);
    record.promises[2].id = Uuid::from_u128(9);
    assert_eq!((before.len(), before.intersection(&ids(&record)).count()), (9, 0));
}

/// Any damage must be refused, and never read as a missing file, which would permit a founding. A
/// mark must not pass for a birth file.
#[test]
fn a_damaged_birth_file_or_mark_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("birth");
    let state =
        State { id: Uuid::from_u128(1), name: "mq-1".into(), stage: Stage::Decided(record(&["a:1"])), called_by: None };
    let (birth, mark) = (StateFile::birth(dir.path()), StateFile::mark(&path));
    for (file, other) in [(&birth, &mark), (&mark, &birth)] {
        file.write(&OsFs, &state).unwrap();
        assert_eq!(file.read(&OsFs).unwrap().as_ref(), Some(&state));
        other.read(&OsFs).unwrap_err();
        let intact = std::fs::read(&path).unwrap();
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped[..], &intact[..at]] {
                std::fs::write(&path, damaged).unwrap();
                assert!(file.read(&OsFs).is_err(), "byte {at}");
            }
        }
    }
    std::fs::write(&path, "ledgermq-birth 2 whatever follows\n").unwrap();
    assert!(birth.read(&OsFs).unwrap_err().to_string().contains("newer release"));
}

/// The program must write the example in docs/internals/formats.md.
#[test]
fn the_birth_file_is_as_documented() {
    let dir = tempfile::tempdir().unwrap();
    let state = State {
        id: Uuid::from_u128(1),
        name: "mq-1".into(),
        stage: Stage::Born(record(&["a:10912"])),
        called_by: None,
    };
    StateFile::birth(dir.path()).write(&OsFs, &state).unwrap();
    let written = std::fs::read_to_string(dir.path().join("birth")).unwrap();
    let page = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/formats.md"));
    assert!(page.unwrap().replace("\n ", "").contains(&written), "{written}");
}

/// Starts a node that gives `answer`, and returns its address.
async fn answering(key: Key, answer: Answer) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { serve(&listener, "prod", &key, watch::channel(Arc::new(answer)).1, |_, _| {}).await });
    address
}

/// Asks a mock that reads the question and sends `bytes`. Returns the question too.
async fn ask_mock(key: &Key, bytes: &[u8]) -> (Result<Heard, Silence>, [u8; QUESTION_BYTES]) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mock = async {
        let ((mut stream, _), mut question) = (listener.accept().await.unwrap(), [0; QUESTION_BYTES]);
        stream.read_exact(&mut question).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        question
    };
    tokio::join!(ask(&address, key), mock)
}

/// Sends `bytes` to `address`, and returns the whole response.
async fn response_to(address: &str, bytes: &[u8]) -> Vec<u8> {
    let (mut stream, mut response) = (TcpStream::connect(address).await.unwrap(), Vec::new());
    stream.write_all(bytes).await.unwrap();
    stream.read_to_end(&mut response).await.unwrap();
    response
}

/// Only a node with the same secret may get an answer, and each mismatch must have its own words.
#[tokio::test]
async fn an_answer_needs_the_same_secret() {
    let key = |secret: Option<&str>| Key::new(secret.map(Secret::new).as_ref());
    let answer = willing(&record(&["a:1"]), 0);
    for (ours, theirs, expected) in [
        (Some("one"), Some("one"), Ok(answer.clone())),
        (None, None, Ok(answer.clone())),
        (Some("one"), Some("two"), Err(Silence::OtherSecret)),
        (Some("one"), None, Err(Silence::NoSecretThere)),
        (None, Some("two"), Err(Silence::NoSecretHere)),
    ] {
        let address = answering(key(theirs), answer.clone()).await;
        assert_eq!(ask(&address, &key(ours)).await.map(|heard| heard.answer), expected);
    }
}

/// A recorded answer must not count for a later question, because its sender may have moved on. An
/// answer that is cut off, too long or inconsistent must not count either.
#[tokio::test]
async fn a_stale_or_malformed_answer_does_not_count() {
    let (key, mut record) = (Key::new(Some(&Secret::new("one"))), record(&["a:1"]));
    let address = answering(key.clone(), willing(&record, 0)).await;
    let (_, question) = ask_mock(&key, b"").await;
    let recorded = response_to(&address, &question).await;
    assert!(recorded.starts_with(b"birt\0") && recorded.len() > 100);
    assert_eq!(ask_mock(&key, &recorded).await.0, Err(Silence::OtherSecret));
    assert!(matches!(ask_mock(&key, &recorded[..60]).await.0, Err(Silence::Unreachable(_))));
    for (bytes, expected) in [
        (&b"birt\0\xff\xff\xff\xff12345678"[..], Silence::OtherVersion),
        (b"\x01\x13\x00not a LedgerMQ peer", Silence::OldRelease),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", Silence::OtherProgram),
    ] {
        assert_eq!(ask_mock(&key, bytes).await.0, Err(expected));
    }
    let mut newer = question;
    newer[4] += 1;
    assert_eq!(ask_mock(&key, &response_to(&address, &newer).await).await.0, Err(Silence::OtherVersion));

    record.promises[0].clients.clear();
    let address = answering(key.clone(), willing(&record, 0)).await;
    assert_eq!(ask(&address, &key).await, Err(Silence::OtherVersion));
}

/// Only a caller with the secret counts as a member. A caller with another secret, and a node that
/// dials for Raft, count as strangers. The call of a cluster with another name does not count.
#[tokio::test]
async fn a_caller_is_a_member_only_with_the_secret() {
    let key = |secret: &str| Key::new(Some(&Secret::new(secret)));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, mut noted) = tokio::sync::mpsc::unbounded_channel();
    let note = move |_, answer: Option<Fetched>| sender.send(answer.map(|it| it.heard().unwrap().answer)).unwrap();
    let (own_key, answers) = (key("one"), watch::channel(Arc::new(willing(&record(&["a:1"]), 0))).1);
    tokio::spawn(async move { serve(&listener, "prod", &own_key, answers, note).await });

    let member = Answer { run: Uuid::new_v4(), standing: living("mq-2", Uuid::new_v4()) };
    call(&address, "test", &key("two"), Arc::new(member.clone())).await;
    response_to(&address, b"GET ").await;
    for (secret, expected) in [("one", Some(member.clone())), ("two", None)] {
        call(&address, "prod", &key(secret), Arc::new(member.clone())).await;
        assert_eq!(noted.recv().await.unwrap(), expected);
    }
    for raft in [b"LMP\x01", b"\x16\x03\x01\x00"] {
        response_to(&address, raft).await;
        assert_eq!(noted.recv().await.unwrap(), None);
    }
}

/// Connections that send nothing must not keep a seed's question out.
#[tokio::test]
async fn idle_connections_do_not_block_the_seeds() {
    let (key, answer) = (Key::new(None), willing(&record(&["a:1"]), 0));
    let address = answering(key.clone(), answer.clone()).await;
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(TcpStream::connect(&address).await.unwrap());
    }
    assert_eq!(ask(&address, &key).await.unwrap().answer, answer);
    assert_eq!(idle[0].read(&mut [0]).await.unwrap(), 0, "the oldest connection is closed");
}

//! Extractions from stores that the tests fill by hand.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ledgermq_dledger::log::{HEADER_LEN, Header, frame_len, payload_crc};
use ledgermq_dledger::{FrameKind, GroupId, LogPos};
use ledgermq_protocol::account::Cause;
use ledgermq_protocol::extract::{Cursor, ExtractQuery, Gap, OffsetRange};
use ledgermq_protocol::message::record::{self, Records};
use ledgermq_state::apply::{DeadPack, FoundPack, PackLimit, StoredPacks};
use ledgermq_state::command::{Booking, Command, DeleteTopic, Pack, PackId, PackedTopic, Section};
use uuid::Uuid;

use super::{KnownPacks, Listing, Page};
use crate::backup::names::Piece;
use crate::backup::seal;
use crate::history::bare::{pack_name, pack_of};
use crate::history::{BlockingStore, UploadedPacks};
use crate::store::{Operation, Store};

const GROUP: GroupId = GroupId(Uuid::from_u128(7));

/// A log in memory. Entry `n` is stored at the time `10 * n`.
#[derive(Clone, Default)]
struct Log {
    frames: Vec<Bytes>,
    /// The records of topic T.
    records: Vec<Bytes>,
    next_offsets: BTreeMap<(&'static str, i32), i64>,
    term: u64,
    pos: u64,
    chain: u32,
}

impl Log {
    /// Returns a log with `count` messages of T, whose bodies are their offsets.
    fn of(count: usize) -> Log {
        let mut log = Log { term: 1, ..Log::default() };
        (0..count).for_each(|number| log.send("T", 0, &number.to_string()));
        log
    }

    fn send(&mut self, topic: &'static str, queue_id: i32, body: &str) {
        let host = "127.0.0.1:1".parse().unwrap();
        let message = record::Message {
            topic,
            queue_id,
            flag: 0,
            sys_flag: 0,
            born_timestamp_ms: 0,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: body.as_bytes(),
            properties: "",
        };
        let (mut bytes, offset) = (BytesMut::new(), self.next_offsets.entry((topic, queue_id)).or_default());
        record::encode(&message, &mut bytes).unwrap();
        record::patch(&mut bytes, *offset, self.pos as i64 + HEADER_LEN as i64, 10 * (self.frames.len() as i64 + 1));
        *offset += 1;
        self.append(FrameKind::Messages, &bytes);
        self.records.extend((topic == "T").then(|| bytes.freeze()));
    }

    fn delete_topic(&mut self) {
        self.next_offsets.retain(|(topic, _), _| *topic != "T");
        let delete = Command::DeleteTopic(DeleteTopic { topic: "T".to_owned() });
        self.append(FrameKind::Command, &delete.booked(Booking::of(Cause::TopicDeletion)).encode());
    }

    fn append(&mut self, kind: FrameKind, payload: &[u8]) {
        let header = Header {
            frame_len: frame_len(payload.len()),
            index: self.frames.len() as u64 + 1,
            term: self.term,
            pos: LogPos(self.pos),
            payload_len: payload.len() as u32,
            records: u16::from(kind == FrameKind::Messages),
            kind,
            payload_crc: payload_crc(payload),
            header_crc: 0,
        };
        let mut frame = [&header.encode(self.chain)[..], payload].concat();
        frame.resize(header.frame_len as usize, 0);
        (self.chain, self.pos) = (Header::decode(&frame).unwrap().chain(), self.pos + frame.len() as u64);
        self.frames.push(frame.into());
    }
}

struct Scene {
    store: Store,
    earlier: Vec<GroupId>,
    living: Vec<Pack>,
    dead: Vec<DeadPack>,
    kept: Vec<Pack>,
}

/// The result of all pages. The end of a topic shows as the body "|".
#[derive(Debug, Default)]
struct Extracted {
    bodies: Vec<String>,
    gaps: Vec<Gap>,
    pages: usize,
}

impl Scene {
    fn new() -> Scene {
        let store = Store::new(Arc::new(object_store::memory::InMemory::new()));
        Scene { store, earlier: Vec::new(), living: Vec::new(), dead: Vec::new(), kept: Vec::new() }
    }

    /// Uploads the frames in `places` in pieces of `size`. `ms` replaces their true times.
    async fn upload(
        &self,
        group: GroupId,
        log: &Log,
        places: Range<usize>,
        size: usize,
        ms: Option<u64>,
    ) -> Vec<String> {
        let mut names = Vec::new();
        for first in places.clone().step_by(size) {
            let end = places.end.min(first + size);
            let ms = ms.unwrap_or(10 * end as u64);
            names.push(Piece { first: first as u64 + 1, last: end as u64, term: log.term, ms }.name(group));
            let without_ticks = [&log.frames[first..end].concat()[..], &[0; 4]].concat();
            seal::put(&self.store, names.last().unwrap(), without_ticks.into()).await.unwrap();
        }
        names
    }

    /// Uploads a dead pack, and returns its row.
    async fn pack(&mut self, history: u64, records: &[Bytes]) -> Pack {
        let number = (self.dead.len() + self.living.len()) as u64 + 1;
        let id = PackId { group: GROUP.0.as_bytes().to_vec(), term: 1, number, first_pos: 0 };
        let (pack, parts) = pack_of(id, history, records, 200);
        self.store.put(&pack_name(&pack.id), parts).await.unwrap();
        self.dead.push(DeadPack { id: pack.id.clone(), ..DeadPack::default() });
        pack
    }

    async fn flip(&self, name: &str, at: impl Fn(usize) -> usize) {
        let mut bytes = self.store.get(name).await.unwrap().to_vec();
        let at = at(bytes.len());
        bytes[at] ^= 1;
        self.store.put(name, vec![bytes.into()]).await.unwrap();
    }

    async fn extract(&self, from_ms: u64, to_ms: u64, ranges: &[OffsetRange]) -> Extracted {
        let packs = KnownPacks { living: self.living.clone(), dead: self.dead.clone(), kept: self.kept.clone() };
        let listing = Listing::new(&self.store, GROUP, &self.earlier, packs).await.unwrap();
        let query = ExtractQuery { from_ms, to_ms, ranges: ranges.to_vec(), cursor: None };
        let (mut next, mut all) =
            (Some(Cursor { last_index: listing.last_index, ..Cursor::default() }), Extracted::default());
        while let Some(cursor) = next {
            let Page { records, report } = Page::read(&self.store, &listing, "T", &query, cursor).await.unwrap();
            let bodies = Records::new(&records).map(|it| String::from_utf8_lossy(it.unwrap().body()).trim().to_owned());
            all.bodies.extend(bodies.chain(report.ends_topic.then(|| "|".to_owned())));
            all.gaps.extend(report.gaps);
            (next, all.pages) = (report.next, all.pages + 1);
            assert!(all.pages < 100, "the pages make no progress");
        }
        all
    }

    async fn all(&self) -> Extracted {
        self.extract(0, u64::MAX, &[]).await
    }
}

fn numbers(numbers: impl IntoIterator<Item = usize>) -> Vec<String> {
    numbers.into_iter().map(|number| number.to_string()).collect()
}

#[tokio::test]
async fn only_the_wanted_topic_times_and_offsets_come() {
    let (scene, mut log) = (Scene::new(), Log::of(6));
    log.send("U", 0, "foreign");
    log.send("T", 1, "other queue");
    scene.upload(GROUP, &log, 0..8, 3, None).await;
    // Two leaders may upload the same entries.
    scene.upload(GROUP, &log, 1..5, 4, None).await;
    let all = scene.all().await;
    assert_eq!((all.bodies.join(","), all.gaps), ("0,1,2,3,4,5,other queue".to_owned(), vec![]));
    assert_eq!(scene.extract(20, 40, &[]).await.bodies, numbers(1..4));
    assert_eq!(scene.extract(0, u64::MAX, &[OffsetRange { queue: 0, first: 0, last: 1 }]).await.bodies, numbers(0..2));
}

/// A short range must not download the backup, even if the names of the pieces have late times.
#[tokio::test]
async fn a_range_costs_few_downloads() {
    for (ms, downloads_max) in [(None, 10), (Some(99_000), 28)] {
        let scene = Scene::new();
        scene.upload(GROUP, &Log::of(1_000), 0..1_000, 2, ms).await;
        assert_eq!(scene.extract(7_010, 7_050, &[]).await.bodies, numbers(700..705));
        let downloads = scene.store.traffic().requests(Operation::Get);
        assert!(downloads <= downloads_max, "{downloads} of 500 pieces were read");
    }
}

/// Store times stay ahead for a while if a clock is set back.
#[tokio::test]
async fn names_with_early_times_hide_no_message() {
    let scene = Scene::new();
    scene.upload(GROUP, &Log::of(20), 0..20, 2, Some(1)).await;
    assert_eq!(scene.extract(50, 80, &[]).await.bodies, numbers(4..8));
}

#[tokio::test]
async fn large_messages_come_once_over_several_pages() {
    let (mut scene, mut log) = (Scene::new(), Log::of(0));
    (0..12).for_each(|number| log.send("T", 0, &format!("{number}{}", " ".repeat(3 << 20))));
    scene.pack(1, &log.records[..7]).await;
    scene.upload(GROUP, &log, 5..12, 6, None).await;
    let all = scene.all().await;
    assert_eq!((all.bodies, all.gaps), (numbers(0..12), vec![]));
    assert!(all.pages >= 7, "{} pages", all.pages);
}

#[tokio::test]
async fn a_lost_piece_is_named_and_costs_only_its_messages() {
    let mut scene = Scene::new();
    let log = Log::of(12);
    let names = scene.upload(GROUP, &log, 0..12, 2, None).await;
    scene.flip(&names[1], |_| 60).await;
    scene.store.delete(&names[3]).await.unwrap();
    let all = scene.all().await;
    assert_eq!(all.bodies, numbers([0, 1, 4, 5, 8, 9, 10, 11]));
    let [damaged, missing] = &all.gaps[..] else { panic!("{:?}", all.gaps) };
    assert!(damaged.damage.as_ref().unwrap().contains(&names[1]), "{damaged:?}");
    let lack = Some("the backup lacks the entries 7 to 8".to_owned());
    assert_eq!(*missing, Gap { from_ms: 60, to_ms: 90, damage: lack });
    assert_eq!(scene.extract(100, 120, &[]).await.gaps, []);

    scene.pack(1, &log.records).await;
    assert_eq!(scene.all().await.bodies, numbers(0..12), "the history stands in");
}

/// A restored log has no missing piece where its restore has lost messages.
#[tokio::test]
async fn the_gap_of_a_restore_is_named() {
    let (scene, mut log) = (Scene::new(), Log::of(2));
    log.append(FrameKind::Noop, &[0; 8]);
    scene.upload(GROUP, &log, 0..3, 2, None).await;
    let damage = Some("a restore has gone over a gap at the entry 3".to_owned());
    assert_eq!(scene.all().await.gaps, [Gap { from_ms: 20, to_ms: 30, damage }]);
}

/// The pieces of a restored log are uploaded long after their messages were stored.
#[tokio::test]
async fn each_gap_of_a_restore_has_the_times_of_its_neighbours() {
    let (mut scene, mut log) = (Scene::new(), Log::of(0));
    log.append(FrameKind::Noop, &[]);
    log.append(FrameKind::Noop, &[0; 8]);
    (0..10).for_each(|number| log.send("T", 0, &number.to_string()));
    let mut replace_by_filler = |place: usize| {
        let old = Header::decode(&log.frames[place]).unwrap();
        let pos = if place == 1 { LogPos(0) } else { old.pos };
        let header = Header { kind: FrameKind::Noop, records: 0, pos, ..old };
        log.frames[place] = [&header.encode(0)[..], &log.frames[place][HEADER_LEN..]].concat().into();
    };
    [1, 3, 6, 7, 8].into_iter().for_each(&mut replace_by_filler);
    scene.upload(GROUP, &log, 1..12, 6, Some(9_000)).await;
    let gap = |index, from_ms, to_ms| {
        let damage = Some(format!("a restore has gone over a gap at the entry {index}"));
        Gap { from_ms, to_ms, damage }
    };
    let all = scene.all().await;
    assert_eq!((all.bodies, all.gaps), (numbers([0, 2, 3, 7, 8, 9]), vec![gap(4, 30, 50), gap(7, 60, 100)]));
    assert_eq!(scene.extract(1, 20, &[]).await.gaps, []);
    assert_eq!(scene.extract(110, 120, &[]).await.gaps, []);

    scene.pack(1, &log.records).await;
    assert_eq!(scene.all().await.bodies, numbers(0..10), "the history stands in");
}

#[tokio::test]
async fn a_dead_pack_gives_no_message_that_a_restore_has_given_up() {
    let (mut scene, log) = (Scene::new(), Log::of(12));
    scene.upload(GROUP, &log, 10..12, 2, None).await;
    scene.pack(1, &log.records[..10]).await;
    let last_pos = Header::decode(&log.frames[4]).unwrap().pos.0;
    for limit in [PackLimit { last_pos, ..PackLimit::NONE }, PackLimit { last_ms: 40, ..PackLimit::NONE }] {
        scene.dead[0].limit = Some(limit);
        assert_eq!(scene.all().await.bodies, numbers([0, 1, 2, 3, 10, 11]), "{limit:?}");
    }
}

/// The sweeper has deleted the packs that followed the kept one.
#[tokio::test]
async fn a_kept_pack_hides_no_expiry_of_later_messages() {
    let (mut scene, log) = (Scene::new(), Log::of(12));
    scene.upload(GROUP, &log, 10..12, 2, None).await;
    let expired = scene.all().await.gaps;
    let pack = scene.pack(1, &log.records[..4]).await;
    scene.kept.push(pack.clone());
    let all = scene.all().await;
    assert_eq!((all.bodies, all.gaps), (numbers([0, 1, 2, 3, 10, 11]), expired));

    scene.flip(&pack_name(&pack.id), |len| len - 1).await;
    let later = scene.extract(60, u64::MAX, &[]).await;
    assert_eq!(Vec::from_iter(later.gaps.iter().map(|gap| &gap.damage)), [&None], "a later range needs no such pack");
}

/// A restore must get the very row that the lost step had.
#[tokio::test(flavor = "multi_thread")]
async fn a_pack_is_described_by_its_object_alone() {
    let (mut scene, log) = (Scene::new(), Log::of(9));
    let row = scene.pack(5, &log.records[3..]).await;
    let bucket = BlockingStore::new(scene.store.clone());
    let described = || {
        let packs = UploadedPacks::new(&bucket, GROUP);
        assert_eq!(packs.list().unwrap(), [(1, 1)]);
        (packs.describe((1, 1)).unwrap(), packs.damaged().len())
    };
    let sections = vec![Section { queue: 0, first: 3, end: 9, first_ms: 40, last_ms: 90 }];
    let topics = vec![PackedTopic { topic: "T".to_owned(), history: 5, mark: 0, sections }];
    let found =
        FoundPack { pack: row.clone(), topics, first_positions: [(5, row.id.first_pos)].into(), is_damaged: false };
    assert_eq!(tokio::task::block_in_place(described), (Some(found), 0));

    scene.flip(&pack_name(&row.id), |_| 5).await;
    let (Some(rest), 1) = tokio::task::block_in_place(described) else { panic!("the intact blocks are missing") };
    let [Section { first, end: 9, .. }] = rest.topics[0].sections[..] else { panic!("{rest:?}") };
    assert!(rest.is_damaged && first > 3, "{rest:?}");

    scene.flip(&pack_name(&row.id), |len| len - 1).await;
    assert_eq!(tokio::task::block_in_place(described), (None, 1));
}

#[tokio::test]
async fn many_damaged_pieces_end_no_extraction() {
    let scene = Scene::new();
    let names = scene.upload(GROUP, &Log::of(100), 0..100, 1, None).await;
    for name in &names[1..99] {
        scene.flip(name, |_| 60).await;
    }
    let all = scene.all().await;
    assert_eq!(all.bodies, numbers([0, 99]));
    assert!(all.pages > 1 && !all.gaps.is_empty());
}

#[tokio::test]
async fn the_expired_start_of_a_range_is_named() {
    let (mut scene, log) = (Scene::new(), Log::of(12));
    scene.upload(GROUP, &log, 8..12, 2, None).await;
    let expired_until = |to_ms| vec![Gap { from_ms: 0, to_ms, damage: None }];
    assert_eq!(scene.extract(10, 100, &[]).await.gaps, expired_until(90));
    assert_eq!(scene.extract(90, 100, &[]).await.gaps, []);

    scene.pack(1, &log.records[4..10]).await;
    let all = scene.extract(10, 100, &[]).await;
    assert_eq!((all.bodies, all.gaps), (numbers(4..10), expired_until(50)));
    assert_eq!(scene.extract(60, 100, &[]).await.gaps, []);
}

#[tokio::test]
async fn dead_and_living_packs_give_what_the_pieces_lack() {
    let (mut scene, log) = (Scene::new(), Log::of(12));
    scene.upload(GROUP, &log, 10..12, 2, None).await;
    let first = scene.pack(1, &log.records[..6]).await;
    let second = scene.pack(1, &log.records[6..]).await;
    scene.living.push(second);
    let all = scene.all().await;
    assert_eq!((all.bodies, all.gaps), (numbers(0..12), vec![]));
    assert_eq!(scene.extract(0, u64::MAX, &[OffsetRange { queue: 0, first: 3, last: 7 }]).await.bodies, numbers(3..8));

    // Each block has two records.
    let name = pack_name(&first.id);
    let names_pack =
        |all: &Extracted| all.gaps.iter().any(|gap| gap.damage.as_ref().is_some_and(|it| it.contains(&name)));
    let intact = scene.store.get(&name).await.unwrap();
    scene.flip(&name, |_| 5).await;
    let all = scene.all().await;
    assert!(all.bodies == numbers(2..12) && names_pack(&all), "{all:?}");
    scene.flip(&name, |len| len - 6).await;
    let all = scene.all().await;
    assert!(all.bodies == numbers(6..12) && names_pack(&all), "{all:?}");

    // A spare stands in for a damaged pack, and for one of another size.
    scene.store.put(&format!("{name}.1"), vec![intact.clone()]).await.unwrap();
    assert_eq!(scene.all().await.bodies, numbers(0..12));
    scene.store.put(&name, vec![intact.slice(..9)]).await.unwrap();
    let all = scene.all().await;
    assert_eq!((all.bodies, all.gaps), (numbers(0..12), vec![]));
}

/// The offsets of two topics with one name must not pass for those of one.
#[tokio::test]
async fn the_deletion_of_the_topic_shows_in_pieces_and_in_packs() {
    let (mut scene, mut log) = (Scene::new(), Log::of(2));
    log.delete_topic();
    log.send("T", 0, "new");
    log.send("U", 0, "foreign");
    let names = scene.upload(GROUP, &log, 0..5, 4, None).await;
    assert_eq!(scene.all().await.bodies, ["0", "1", "|", "new"]);

    scene.store.delete(&names[0]).await.unwrap();
    scene.pack(1, &log.records[..2]).await;
    scene.pack(2, &log.records[2..]).await;
    assert_eq!(scene.all().await.bodies, ["0", "1", "|", "new"]);
}

/// An earlier id's backup may go on with other messages at the same offsets.
#[tokio::test]
async fn earlier_ids_give_the_past_and_no_abandoned_future() {
    let branch = |past: &Log, term, label: &str| {
        let mut log = Log { term, ..past.clone() };
        (0..4).for_each(|_| log.send("T", 0, label));
        log
    };
    let [original, sibling] = [1, 2].map(|id| GroupId(Uuid::from_u128(id)));
    let scene = Scene { earlier: vec![original, sibling], ..Scene::new() };
    let old = scene.upload(original, &branch(&Log::of(6), 1, "abandoned"), 0..10, 3, None).await;
    scene.upload(sibling, &branch(&Log::of(2), 1_001, "sibling"), 1..6, 3, None).await;
    let new = scene.upload(GROUP, &branch(&Log::of(6), 1_001, "new"), 4..10, 3, Some(500)).await;
    let all = scene.all().await;
    assert_eq!((all.bodies.join(","), all.gaps), ("0,1,2,3,4,5,new,new,new,new".to_owned(), vec![]));

    scene.store.delete(&old[1]).await.unwrap();
    let all = scene.all().await;
    assert_eq!((all.bodies.join(","), all.gaps.len()), ("0,1,2,4,5,new,new,new,new".to_owned(), 1));

    // Nothing proves any more where the old log was left.
    scene.store.delete(&new[0]).await.unwrap();
    assert_eq!(scene.all().await.bodies, ["new", "new", "new"]);
}

//! Tests of a snapshot transfer between two disks, without Raft: its result, damage, interruptions,
//! and a crash at every step of the install.

mod beside_apply;

use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::SeedableRng;
use rand::rngs::SmallRng;
use uuid::Uuid;

use super::source::Checkpoint;
use super::wire::Request;
use super::*;
use crate::codec::MESSAGE_LEN_MAX;
use crate::doorbell::{Doorbell, Inbox};
use crate::fs::sim::SimFs;
use crate::fs::{Fs, OpenMode};
use crate::group::PullOrder;
use crate::log::frame::{FrameBytes, Layout, make_header};
use crate::log::install;
use crate::log::meta::{GroupFormat, Identity, LEVEL, Member, MetaFile};
use crate::log::recovery::recover;
use crate::log::segment::{SegmentSupply, segment_path};
use crate::log::staged::{SNAP_DIR, STATE_DIR, TAKE_DIR, discard};
use crate::log::writer::{LogWriter, WriteJob};
use crate::peer::PeerStream;
use crate::replica;
use crate::seam::{CheckpointFile, MemberInfo, Membership};
use crate::snapshot_worker::SnapshotWork;
use crate::types::{FrameKind, FramePos, GroupId};

const DIR: &str = "/data/group";
const GROUP: GroupId = GroupId(Uuid::from_u128(5));
const FORMAT: GroupFormat = GroupFormat { segment_size: 16 << 10, level: LEVEL };
const LAYOUT: Layout = Layout { segment_size: 16 << 10 };

/// A simulated disk with one replica's log.
struct Bed {
    disk: SimFs,
    fs: Arc<dyn Fs>,
    writer: LogWriter,
}

fn open(fs: &Arc<dyn Fs>) -> LogWriter {
    let dir = Path::new(DIR);
    let (meta_file, mut meta) = MetaFile::open(fs, dir).unwrap();
    install::tidy(fs, dir, &meta).unwrap();
    meta.installing = false;
    let recovered = recover(fs, dir, &meta).unwrap();
    let supply = SegmentSupply::inline(fs, dir, LAYOUT).unwrap();
    LogWriter::open(fs, dir, meta_file, meta, recovered, supply).unwrap()
}

fn bed(raft_id: u64, frames: u64) -> Bed {
    let disk = SimFs::new();
    let fs: Arc<dyn Fs> = Arc::new(disk.clone());
    let member = |raft_id| Member { raft_id, replica: Uuid::from_u128(u128::from(raft_id)) };
    let identity = Identity { cluster_id: Uuid::nil(), group: GROUP, replica: member(raft_id).replica, raft_id };
    replica::create(&fs, Path::new(DIR), identity, FORMAT, (1..=3).map(member).collect()).unwrap();
    let mut writer = open(&fs);
    write(&mut writer, frames);
    Bed { disk, fs, writer }
}

/// Appends `count` frames that are the same in every log.
fn write(writer: &mut LogWriter, count: u64) {
    let mut frames = Vec::new();
    let mut prev: FramePos = writer.tail();
    for _ in 0..count {
        let index = prev.index + 1;
        let payload = vec![index as u8; 100 + (index as usize * 37) % 400];
        let (at, header, blank) = make_header(&LAYOUT, &prev, index, 1 + index / 50, FrameKind::Command, 0, &payload);
        frames.push(FrameBytes { at, header, payload: payload.into(), blank });
        prev = at;
    }
    writer.write(&WriteJob { frames, ..WriteJob::default() }).unwrap();
    writer.sync().unwrap();
}

/// Returns the name, first transferred offset and content of each state file.
fn state() -> Vec<(&'static str, u64, Vec<u8>)> {
    let bytes = |len: usize, salt: u8| (0..len).map(|at| (at as u8).wrapping_mul(31) ^ salt).collect();
    vec![
        ("kv/CURRENT", 0, bytes(16, 1)),
        ("kv/000007.sst", 0, bytes(9_000, 2)),
        ("kv/none", 0, Vec::new()),
        ("cq/T@7/0", 1_000, bytes(5_000, 3)),
    ]
}

/// Returns a sender whose log starts at its second segment, and the manifest that it announces.
fn snapshot_source(bed: &mut Bed) -> (SnapshotSource, Manifest) {
    let view = bed.writer.view();
    let first = view.segment_starts()[1];
    bed.writer.remove_before(first).unwrap();
    let snapshot_source = SnapshotSource::new(&bed.fs, Path::new(DIR), GROUP, Membership::default(), view);
    snapshot_source.prepare().unwrap();
    let mut files = Vec::new();
    for (name, from, bytes) in state() {
        let path = snapshot_source.folder().join(name);
        bed.fs.create_dir_all(path.parent().unwrap()).unwrap();
        // The file is longer than the checkpoint says, as if it had grown since.
        let file = bed.fs.open(&path, OpenMode::CreateNew).unwrap();
        file.write_at(&[&bytes, b"later"], 0).unwrap();
        files.push(CheckpointFile { name: name.to_owned(), from, size: bytes.len() as u64 });
    }
    let members = (1..=3).map(|id| (id, MemberInfo::default())).collect();
    let membership =
        Some(Membership { voters: vec![1, 2], learners: vec![3], members, highest: 3, ..Membership::default() });
    let manifest = snapshot_source.publish(Checkpoint { first, at: bed.writer.tail(), membership, files }).unwrap();
    (snapshot_source, manifest)
}

fn begin(taker: &Bed, manifest: &Manifest) -> Pull {
    Pull::begin(&taker.fs, Path::new(DIR), taker.writer.meta(), manifest.clone()).unwrap()
}

/// Runs at most `requests` requests and returns whether the download is complete.
fn pull(pull: &mut Pull, snapshot_source: &SnapshotSource, requests: usize) -> bool {
    for _ in 0..requests {
        let Some(ranges) = pull.next(700) else { return true };
        let bytes = snapshot_source.read(pull.id(), &ranges).unwrap();
        pull.take(&ranges, &bytes).unwrap();
    }
    pull.next(1).is_none()
}

fn contents(disk: &SimFs, path: PathBuf) -> Vec<u8> {
    disk.contents(&path).unwrap_or_else(|| panic!("{} is missing", path.display()))
}

/// Checks that the receiver's new state folder and log equal the sender's.
fn check_installed(taker: &SimFs, snapshot_source: &SimFs, manifest: &Manifest) {
    for (name, from, bytes) in state() {
        let found = contents(taker, Path::new(DIR).join("gen-1").join(name));
        assert_eq!(found.len(), bytes.len(), "{name}");
        assert_eq!(found[from as usize..], bytes[from as usize..], "{name}");
    }
    for base in manifest.segments() {
        let len = manifest.segment_len(base) as usize;
        let path = segment_path(Path::new(DIR), base);
        assert_eq!(contents(taker, path.clone())[..len], contents(snapshot_source, path)[..len], "segment {base}");
    }
    assert!(!taker.paths().iter().any(|path| path.starts_with(Path::new(DIR).join(SNAP_DIR).join(TAKE_DIR))));
}

/// A member that installs a snapshot must end up with the sender's log and state.
#[test]
fn a_snapshot_arrives() {
    let mut from = bed(1, 200);
    let (snapshot_source, manifest) = snapshot_source(&mut from);
    assert!(manifest.first.index > 1 && manifest.segments().count() > 2, "{manifest:?}");
    let mut to = bed(2, 20);
    let mut taking = begin(&to, &manifest);
    assert_eq!(taking.progress(), (manifest.bytes(), manifest.bytes()));
    assert!(pull(&mut taking, &snapshot_source, usize::MAX));
    assert_eq!(taking.progress().1, 0);
    let staged = taking.finish().unwrap();
    to.writer.write(&WriteJob { install: Some(Arc::new(staged)), ..WriteJob::default() }).unwrap();
    assert_eq!(to.writer.sync().unwrap(), manifest.tail);
    check_installed(&to.disk, &from.disk, &manifest);
    // The receiver's log continues exactly like the sender's.
    write(&mut from.writer, 100);
    write(&mut to.writer, 100);
    assert_eq!(from.writer.tail(), to.writer.tail());
    let view = to.writer.view();
    assert_eq!(view.first(), (manifest.first.index, manifest.first.pos));
    assert_eq!(view.iter(manifest.first.index).map(|frame| frame.unwrap().at).last(), Some(to.writer.tail()));
    drop(to.writer);
    let again = open(&to.fs);
    assert_eq!((again.tail(), again.meta().generation), (from.writer.tail(), 1));
}

/// The receiver of a snapshot must hard-link and verify the log segments that it already has,
/// instead of downloading them. Otherwise a member that lost only its state would need space for a
/// second log.
#[test]
fn own_segments_are_linked_and_checked_like_pulled_ones() {
    let mut from = bed(1, 200);
    let (snapshot_source, manifest) = snapshot_source(&mut from);
    let mut to = bed(2, 200);
    let segments: Vec<_> = manifest.segments().collect();
    let mut taking = begin(&to, &manifest);
    assert!(!pull(&mut taking, &snapshot_source, 1), "only the manifest is here");
    let own_bytes = (segments.len() as u64 - 1) * FORMAT.segment_size;
    let (total, missing) = taking.progress();
    assert_eq!(missing, total - own_bytes);

    to.disk.flip_bit(&segment_path(Path::new(DIR), segments[1]), 8_000, 4);
    assert!(pull(&mut taking, &snapshot_source, usize::MAX));
    assert!(matches!(taking.finish(), Err(PullError::Damaged(_))));
    assert!(pull(&mut taking, &snapshot_source, usize::MAX));
    let staged = taking.finish().unwrap();
    // A hard-linked segment that the local log removes meanwhile must not be reused for new
    // entries.
    to.writer.remove_before(to.writer.view().segment_starts()[2]).unwrap();
    to.writer.write(&WriteJob { install: Some(Arc::new(staged)), ..WriteJob::default() }).unwrap();
    write(&mut from.writer, 200);
    write(&mut to.writer, 200);
    check_installed(&to.disk, &from.disk, &manifest);
}

/// The last segment must be fully allocated. Otherwise, on a full disk, the next append would
/// terminate the node, and would do so again after each restart.
#[test]
fn the_last_segment_has_its_room_on_the_disk() {
    let mut from = bed(1, 200);
    let (snapshot_source, manifest) = snapshot_source(&mut from);
    let mut to = bed(2, 20);
    let mut taking = begin(&to, &manifest);
    assert!(!pull(&mut taking, &snapshot_source, 1), "only the manifest is here");
    to.disk.set_capacity(Some(0));
    let refused = Pull::begin(&to.fs, Path::new(DIR), to.writer.meta(), manifest.clone()).err();
    let wanted = taking.progress().1 + LAYOUT.room(manifest.tail.end()) + super::pull::FREE_BYTES_MIN;
    assert!(matches!(refused, Some(PullError::NoRoom { needed, .. }) if needed == wanted), "{refused:?}");

    to.disk.set_capacity(None);
    assert!(pull(&mut taking, &snapshot_source, usize::MAX));
    to.writer.write(&WriteJob { install: Some(Arc::new(taking.finish().unwrap())), ..WriteJob::default() }).unwrap();
    to.disk.set_capacity(Some(0));
    write(&mut to.writer, 10);
}

/// Damaged bytes must be detected and fetched again, never installed.
#[test]
fn damage_is_found_and_fetched_again() {
    let mut from = bed(1, 200);
    let (snapshot_source, manifest) = snapshot_source(&mut from);
    let to = bed(2, 20);
    let take = Path::new(DIR).join(SNAP_DIR).join(TAKE_DIR);
    let segments: Vec<PathBuf> = manifest.segments().map(|base| segment_path(&take, base)).collect();
    let state = take.join(STATE_DIR);
    let places = [
        (state.join("kv/000007.sst"), 8_000),
        (state.join("cq/T@7/0"), 1_000),
        (segments[0].clone(), 3),
        (segments[1].clone(), 8_000),
        (segments[2].clone(), 16_000),
    ];
    for (path, offset) in places {
        let mut taking = begin(&to, &manifest);
        assert!(pull(&mut taking, &snapshot_source, usize::MAX));
        to.disk.flip_bit(&path, offset, 4);
        assert!(matches!(taking.finish(), Err(PullError::Damaged(_))), "{}", path.display());
        assert!(pull(&mut taking, &snapshot_source, usize::MAX));
        taking.finish().unwrap();
        discard(&to.fs, Path::new(DIR)).unwrap();
    }
}

/// After a failed sync, the next attempt must not trust the page cache and install files that the
/// disk does not have.
#[test]
fn a_failed_sync_leaves_no_hole_in_a_snapshot() {
    let mut from = bed(1, 200);
    let (snapshot_source, manifest) = snapshot_source(&mut from);
    for (direct_reads, file) in [(true, ".sst"), (true, "take/log"), (false, ".sst"), (false, "take/log")] {
        let mut to = bed(2, 20);
        if !direct_reads {
            to.disk.lack_direct_reads();
            to.disk.pin_cache(true);
        }
        let mut taking = begin(&to, &manifest);
        to.disk.fail_sync(1, file);
        let staged =
            (0..3).find_map(|_| pull(&mut taking, &snapshot_source, usize::MAX).then(|| taking.finish().ok())?);
        assert_eq!(to.disk.counters().faults, 1);
        to.writer.write(&WriteJob { install: Some(Arc::new(staged.unwrap())), ..WriteJob::default() }).unwrap();
        to.disk.evict_cache();
        check_installed(&to.disk, &from.disk, &manifest);
    }
}

/// An interrupted download must resume where it ended, not start again.
#[test]
fn a_pull_goes_on_where_it_ended() {
    let mut from = bed(1, 200);
    let (snapshot_source, manifest) = snapshot_source(&mut from);
    for requests in [1, 7, 20, 60] {
        let to = bed(2, 20);
        let mut taking = begin(&to, &manifest);
        assert!(!pull(&mut taking, &snapshot_source, requests));
        let before = taking.progress();
        drop(taking);
        to.disk.crash();
        let fs = &to.fs;
        let meta = MetaFile::peek(fs, Path::new(DIR)).unwrap();
        install::tidy(fs, Path::new(DIR), &meta).unwrap();
        let mut taking = Pull::begin(fs, Path::new(DIR), &meta, manifest.clone()).unwrap();
        assert_eq!(taking.progress(), before);
        assert!(pull(&mut taking, &snapshot_source, usize::MAX));
        taking.finish().unwrap();
    }
}

/// A file list that is too long for one message must still be transferred. Otherwise, with hundreds
/// of thousands of queues, every leader would crash when a member needs a snapshot.
#[test]
fn the_list_of_files_may_be_longer_than_a_message() {
    let mut from = bed(1, 200);
    let (_, manifest) = snapshot_source(&mut from);
    let queue = |n: u32| ManifestFile { name: format!("cq/{n:060}"), from: 0, size: 20, crc: n };
    let whole = Manifest { files: (0..300_000).map(queue).collect(), ..manifest };
    let (encoded, announced) = (whole.encode(), whole.announced());
    assert!(encoded.len() > MESSAGE_LEN_MAX && announced.encode().len() < 1_000);
    let to = bed(2, 20);
    let mut taking = begin(&to, &announced);
    loop {
        let ranges = taking.next(u64::MAX).unwrap();
        let [FileRange { file: MANIFEST_FILE, offset, len }] = ranges[..] else { break };
        taking.take(&ranges, &encoded[offset as usize..][..len as usize]).unwrap();
    }
    assert_eq!(taking.progress(), (whole.bytes(), whole.bytes()));
    // A manifest that differs from the announced one is rejected.
    discard(&to.fs, Path::new(DIR)).unwrap();
    let mut taking = begin(&to, &Manifest { tail: whole.first.before(), ..announced });
    let mut taken = Ok(());
    while taken.is_ok() {
        let ranges = taking.next(u64::MAX).unwrap();
        taken = taking.take(&ranges, &encoded[ranges[0].offset as usize..][..ranges[0].len as usize]);
    }
    assert!(matches!(taken, Err(PullError::Manifest)), "{taken:?}");
}

/// A node downloads one snapshot at a time, and a waiting download must notify its sender.
/// Otherwise that leader would consider the snapshot lost and keep making new checkpoints.
#[test]
fn who_waits_for_its_turn_says_so() {
    let mut from = bed(1, 200);
    let (snapshot_source, manifest) = snapshot_source(&mut from);
    let snapshot_source = Arc::new(snapshot_source);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let turn = Arc::default();
    let takers = [bed(2, 20), bed(3, 20)];
    let pulled = takers.each_ref().map(|taker| {
        let mut work = SnapshotWork {
            fs: taker.fs.clone(),
            dir: PathBuf::from(DIR),
            meta: taker.writer.meta().clone(),
            snapshot_source: Arc::clone(&snapshot_source),
            events: Inbox::new(crossbeam_channel::unbounded().0, Doorbell::new().unwrap()),
            connect: Arc::new(|address: &str| TcpStream::connect(address).map(PeerStream::Plain)),
            turn: Arc::clone(&turn),
            progress: Arc::default(),
            running: None,
            download_index: None,
            threads: Default::default(),
        };
        let order = PullOrder { from: 1, manifest: manifest.clone() };
        work.pull(0, order, listener.local_addr().unwrap().to_string());
        let (mut stream, _) = listener.accept().unwrap();
        let request = Request::read(&mut stream).unwrap().unwrap();
        // Keep the first download's connection open without ever responding, so that the second
        // download on the same node has to wait.
        (request, stream, work)
    });
    let [(first, ..), (second, ..)] = &pulled;
    assert_eq!((first.taker, first.id, first.ranges.len()), (2, manifest.id(), 1));
    assert_eq!((second.taker, second.id, second.ranges.len()), (3, manifest.id(), 0));
    // Closing a group ends its download and its checkpoint, although the sender stays silent.
    for (_, _stream, mut work) in pulled {
        let progress = Arc::downgrade(&work.progress);
        work.cancel_pull();
        work.close().unwrap();
        assert!(progress.upgrade().is_none(), "the download's thread still runs");
    }
    assert!(matches!(snapshot_source.read(manifest.id(), &[]), Err(SourceError::Gone(_))));
}

/// A sender that is short of room deletes old segments during a download. The state files must not
/// use up the download's lead.
#[test]
fn a_download_stays_ahead_of_the_senders_deletions() {
    let mut from = bed(1, 200);
    let (snapshot_source, manifest) = snapshot_source(&mut from);
    let to = bed(2, 20);
    let mut taking = begin(&to, &manifest);
    assert!(!pull(&mut taking, &snapshot_source, 1), "only the manifest is here");
    while taking.progress().0 - taking.progress().1 < FORMAT.segment_size {
        pull(&mut taking, &snapshot_source, 1);
    }
    from.writer.remove_before(from.writer.view().segment_starts()[1]).unwrap();
    assert!(pull(&mut taking, &snapshot_source, usize::MAX));
    taking.finish().unwrap();
}

/// A newer snapshot must reuse the segments downloaded for an older one.
#[test]
fn segments_are_of_use_for_the_next_snapshot() {
    let mut from = bed(1, 200);
    let (old, manifest) = snapshot_source(&mut from);
    let to = bed(2, 20);
    let mut taking = begin(&to, &manifest);
    assert!(pull(&mut taking, &old, usize::MAX));
    taking.finish().unwrap();
    write(&mut from.writer, 100);
    let (new, newer) = snapshot_source(&mut from);
    let mut taking = begin(&to, &newer);
    assert!(!pull(&mut taking, &new, 1), "only the manifest is here");
    let (total, missing) = taking.progress();
    assert!(missing < total * 2 / 3, "{missing} of {total} bytes are missing");
    assert!(pull(&mut taking, &new, usize::MAX));
    taking.finish().unwrap();
}

/// A crash during an install must leave either the old or the new state, never the log of one with
/// the tables of the other.
#[test]
fn a_crash_leaves_the_old_state_or_the_new_one() {
    let mut from = bed(1, 120);
    let (snapshot_source, manifest) = snapshot_source(&mut from);
    let (mut old, mut new) = (0, 0);
    for changes in 0.. {
        let mut done = false;
        for cut in 0..4 {
            let mut to = bed(2, 60);
            let tail = to.writer.tail();
            let mut taking = begin(&to, &manifest);
            assert!(pull(&mut taking, &snapshot_source, usize::MAX));
            to.disk.power_off_after(changes);
            let installed = taking.finish().map(|staged| {
                to.writer.write(&WriteJob { install: Some(Arc::new(staged)), ..WriteJob::default() }).is_ok()
            });
            done = matches!(installed, Ok(true));
            if cut == 0 {
                to.disk.crash();
            } else {
                to.disk.power_cut(&mut SmallRng::seed_from_u64(changes * 10 + cut));
            }
            drop(to.writer);
            let writer = open(&to.fs);
            if writer.meta().generation == 0 {
                assert!(!done, "a completed install was lost");
                assert_eq!((writer.tail(), writer.meta().first.index), (tail, 1), "after {changes} changes");
                old += 1;
            } else {
                assert_eq!((writer.tail(), writer.meta().first), (manifest.tail, manifest.first));
                check_installed(&to.disk, &from.disk, &manifest);
                new += 1;
            }
        }
        if done {
            break;
        }
    }
    assert!(old > 10 && new > 10, "{old} times the old state, {new} times the new one");
}

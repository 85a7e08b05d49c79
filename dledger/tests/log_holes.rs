//! A hole (bytes that the disk lost) near the end of the log, followed by intact frames.

use ledgermq_dledger::LogPos;
use ledgermq_dledger::fs::OpenMode;
use ledgermq_dledger::fs::sim::{Fate, SECTOR, SimFs, Unsynced};
use ledgermq_dledger::log::segment::segment_path;
use ledgermq_dledger::log::{Doubts, TailState};

use crate::log_support::{Bed, Entry, SMALL, append, reference_bytes, segment_bytes};

fn entries(count: u8) -> Vec<Entry> {
    (1..=count).map(|n| Entry::new(1, vec![n; 2_500])).collect()
}

/// Writes and syncs a batch of entries, then zeroes one sector of the first segment as if the disk
/// had lost it.
fn sync_and_lose(bed: &Bed, job: &[Entry], sector: u64) {
    let mut writer = bed.open().unwrap();
    writer.write(&append(&writer, &bed.layout, job)).unwrap();
    writer.sync().unwrap();
    let file = bed.fs.open(&segment_path(&bed.dir, LogPos(0)), OpenMode::ReadWrite).unwrap();
    file.write_at(&[&[0; SECTOR]], sector * SECTOR as u64).unwrap();
    file.sync_data().unwrap();
}

/// Returns the log position and bytes of each saved copy of a truncated tail, oldest first.
fn copies(disk: &SimFs) -> Vec<(usize, Vec<u8>)> {
    let copy = |path: std::path::PathBuf| {
        let (_, pos) = path.file_name()?.to_str()?.strip_prefix("cut-")?.split_once('-')?;
        Some((pos.parse().unwrap(), disk.durable(&path, 0, disk.contents(&path)?.len())?))
    };
    disk.paths().into_iter().filter_map(copy).collect()
}

/// A start must keep a copy of the log tail that it truncates. Otherwise members that lost
/// different sectors would destroy data that could still be pieced together from their disks.
#[test]
fn disks_that_lost_different_sectors_still_have_everything_after_their_starts() {
    let job = entries(10);
    let mut together = vec![0; 2 * SMALL as usize];
    let mut expected = Vec::new();
    for sector in [6, 12, 18] {
        let (disk, bed) = Bed::sim(SMALL);
        sync_and_lose(&bed, &job, sector);
        assert!(bed.open().unwrap().tail().index < 4);
        for (pos, bytes) in copies(&disk).into_iter().chain([(0, segment_bytes(&bed))]) {
            together[pos..].iter_mut().zip(bytes).for_each(|(all, byte)| *all |= byte);
        }
        expected = reference_bytes(&bed.layout, &job);
    }
    assert!(together.starts_with(&expected));
}

#[test]
fn copies_are_few_and_a_full_disk_starts_without_one() {
    let (disk, bed) = Bed::sim(SMALL);
    for sector in [1, 6, 11, 16, 21] {
        sync_and_lose(&bed, &entries(4), sector);
    }
    let kept = copies(&disk);
    assert_eq!(kept.iter().map(|(pos, _)| pos / 2_500).collect::<Vec<_>>(), [1, 2, 3]);
    disk.set_capacity(Some(1 << 20));
    let (writer, state) = bed.open_with_state().unwrap();
    assert_eq!((state, writer.meta().doubts), (TailState::TornJob, Doubts::SUSPECT_TAIL));
    assert_eq!(copies(&disk), kept);
}

/// A write that a power cut left with a hole must make the replica suspect that it lost entries.
/// Such a write looks exactly like an acknowledged write of which the disk later lost a sector. No
/// marker inside the write could tell the two apart, because the marker would be written before the
/// sync.
#[test]
fn a_torn_job_looks_like_an_acknowledged_job_that_lost_a_sector() {
    let (acknowledged, bed) = Bed::sim(SMALL);
    sync_and_lose(&bed, &entries(4), 6);

    let (torn, bed) = Bed::sim(SMALL);
    let mut writer = bed.open().unwrap();
    writer.write(&append(&writer, &bed.layout, &entries(4))).unwrap();
    torn.power_cut_with(&mut |it| {
        if matches!(it, Unsynced::Sector { sector: 6, .. }) { Fate::Lost } else { Fate::Kept }
    });

    let files = |disk: &SimFs| disk.paths().iter().map(|path| disk.contents(path)).collect::<Vec<_>>();
    assert!(files(&torn) == files(&acknowledged));
    assert_eq!(bed.open().unwrap().meta().doubts, Doubts::SUSPECT_TAIL);
}

//! Excerpts, through which the backup and the history read the log.

use std::ops::Range;
use std::sync::Arc;

use ledgermq_dledger::fs::OsFs;
use ledgermq_dledger::log::segment::segment_path;
use ledgermq_dledger::log::{LogView, ViewError, payload_crc};
use ledgermq_dledger::{Frame, LogPos};

use crate::log_support::{Bed, Entry, SMALL, append};

fn written(bed: &Bed, count: usize, step_bytes: usize) -> LogView {
    let entries = Vec::from_iter((0..count).map(|at| Entry::new(1, vec![at as u8; 1 + at % 7 * step_bytes])));
    let mut writer = bed.open().unwrap();
    writer.write(&append(&writer, &bed.layout, &entries)).unwrap();
    writer.sync().unwrap();
    writer.view()
}

fn read(view: &LogView, indexes: Range<u64>) -> Result<Vec<Frame>, ViewError> {
    view.committed_frames(indexes).collect()
}

/// The larger segments need two mappings each.
#[test]
fn excerpts_give_the_same_frames_as_copies() {
    for (segment_bytes, step_bytes) in [(SMALL, 500), (12 << 20, 240_000)] {
        let folder = tempfile::tempdir().unwrap();
        let view = written(&Bed::create(Arc::new(OsFs), folder.path(), segment_bytes), 40, step_bytes);
        let all: Vec<Frame> = view.iter(1).map(Result::unwrap).collect();
        assert!(view.segment_starts().len() > 2);
        for at in 1..=41 {
            assert!(read(&view, 1..at).unwrap() == all[..at as usize - 1], "before {at}");
            assert!(read(&view, at..41).unwrap() == all[at as usize - 1..], "from {at}");
        }
    }
}

#[test]
fn an_excerpt_has_the_checksum_of_its_whole_frames() {
    let (_disk, bed) = Bed::sim(SMALL);
    let view = written(&bed, 40, 500);
    for (to, bytes_max, last) in [(40, 1, 2), (4, u64::MAX, 4), (40, 2_000, 3)] {
        let excerpt = view.excerpt(2, to, bytes_max).unwrap();
        assert_eq!((excerpt.last.index, excerpt.crc), (last, payload_crc(&excerpt.bytes)));
    }
}

/// The packer must get on with the segments between two damaged ones.
#[test]
fn damage_ends_the_frames_only_where_it_is() {
    let (disk, bed) = Bed::sim(SMALL);
    let view = written(&bed, 40, 500);
    let [second, third] = [1, 2].map(|number| view.segment_starts()[number].index);
    for index in [second - 1, third + 1] {
        let pos = view.find(index).unwrap().unwrap().pos;
        let base = bed.layout.base_of(pos);
        disk.flip_bit(&segment_path(&bed.dir, base), pos.0 - base.0 + 10, 0);
    }
    disk.evict_cache();
    let frames = Vec::from_iter(view.committed_frames(second..third + 3));
    let (last, intact) = frames.split_last().unwrap();
    assert!(intact.iter().take((third - second) as usize).map(|it| it.as_ref().unwrap().at.index).eq(second..third));
    assert!(matches!(last, Err(ViewError::Corrupt { pos, .. }) if *pos >= LogPos(2 * SMALL)), "{last:?}");
}

#[test]
fn a_range_that_cannot_be_mapped_is_copied() {
    let (disk, bed) = Bed::sim(SMALL);
    let view = written(&bed, 1, 500);
    disk.fail_read(1, "");
    assert_eq!(read(&view, 1..2).unwrap(), [view.frame_at(LogPos(0)).unwrap()]);
}

/// The backup reads the whole log, and page tables must not grow with it.
#[test]
fn a_dropped_excerpt_leaves_no_page_mapped() {
    let folder = tempfile::tempdir().unwrap();
    let view = written(&Bed::create(Arc::new(OsFs), folder.path(), 2 << 20), 40, 40_000);
    let mapped_kib = || -> u64 {
        let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let rss_kib = |entry: &str| entry.split_once("Rss:")?.1.split_whitespace().next()?.parse::<u64>().ok();
        smaps.split(folder.path().to_str().unwrap()).skip(1).map(|entry| rss_kib(entry).unwrap()).sum()
    };
    let frames = read(&view, 1..41).unwrap();
    assert!(mapped_kib() > 4_000);
    drop(frames);
    assert_eq!(mapped_kib(), 0);
}

//! An imported log: whole, or with fillers for the entries that its backup lacks.

use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::log::manifest::Manifest;
use ledgermq_dledger::log::{FirstFrame, Layout, LogView};
use ledgermq_dledger::{Frame, FrameKind, LogPos, Membership, inspect};
use ledgermq_dledger_restore::{Import, ImportError, ImportedLog};
use proptest::prelude::*;
use uuid::Uuid;

use crate::log_support::{Bed, Entry, SMALL, append, assert_bytes, meta};

const DIR: &str = "/data/imported";

/// Returns entries that begin as a group's log does, and go on with payloads of these lengths.
fn entries(lengths: &[usize]) -> Vec<Entry> {
    let entry = |(at, len): (usize, &usize)| Entry::new(1 + at as u64 / 9, vec![7; *len]);
    [0, 100].iter().chain(lengths).enumerate().map(entry).collect()
}

fn written(entries: &[Entry]) -> LogView {
    let (_disk, bed) = Bed::sim(SMALL);
    let mut writer = bed.open().unwrap();
    writer.write(&append(&writer, &bed.layout, entries)).unwrap();
    writer.sync().unwrap();
    writer.view()
}

fn begin(source: &LogView, state_index: u64) -> (Arc<dyn Fs>, Import) {
    let (fs, meta): (Arc<dyn Fs>, _) = (Arc::new(SimFs::new()), meta(SMALL));
    let manifest = Manifest {
        group: meta.identity.group,
        format: meta.format,
        first: FirstFrame::ORIGIN,
        tail: source.find(state_index).unwrap().unwrap(),
        membership: Membership::default(),
        files: Vec::new(),
    };
    let import = Import::begin(&fs, Path::new(DIR), manifest).unwrap();
    (fs, import)
}

/// Adds the entries from `first` to `last`, in one excerpt for each segment.
fn add(import: &mut Import, source: &LogView, mut first: u64, last: u64) {
    while first <= last {
        let excerpt = source.excerpt(first, last, u64::MAX).unwrap();
        import.add_frames(&excerpt.bytes, excerpt.last.index).unwrap();
        first = import.next_index();
    }
}

fn frames(log: &LogView) -> Vec<Frame> {
    log.iter(log.first().0).map(Result::unwrap).collect()
}

fn lengths() -> impl Strategy<Value = Vec<usize>> {
    let largest = Layout { segment_size: SMALL }.max_payload_len();
    prop::collection::vec(prop_oneof![4 => Just(0), 2 => 0..200usize, 2 => 0..=largest, 1 => Just(largest)], 1..120)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Records name their positions, so every frame after a gap must stay where it was.
    #[test]
    fn frames_keep_their_places_across_any_gaps(lengths in lengths(), runs in prop::collection::vec(1..40u64, 1..8)) {
        let source = written(&entries(&lengths));
        let original = frames(&source);
        let last = original.len() as u64;
        let (fs, mut import) = begin(&source, last);
        import.allow_gaps();
        let (mut first, mut is_lost, mut lost) = (1, runs.len() % 2 == 0, Vec::new());
        for len in runs.iter().chain(&[last]) {
            let end = (first + len).min(last + 1);
            if is_lost { lost.extend(first..end) } else { add(&mut import, &source, first, end - 1) }
            (first, is_lost) = (end, !is_lost);
        }
        import.finish(Uuid::nil()).unwrap();

        let mut log = ImportedLog::open(&fs, Path::new(DIR)).unwrap();
        let imported = frames(log.view());
        prop_assert_eq!(imported.len(), original.len());
        for (new, old) in imported.iter().zip(&original) {
            if lost.contains(&old.at.index) {
                prop_assert!(new.kind == FrameKind::Noop && new.at.end() >= old.at.end());
            } else {
                prop_assert_eq!((new.at.pos, new.at.term, &new.payload), (old.at.pos, old.at.term, &old.payload));
            }
        }
        let has_lost_content = lost.iter().any(|index| !original[*index as usize - 1].payload.is_empty());
        prop_assert!(!has_lost_content || imported.iter().any(Frame::is_filler));

        log.forbid_replay().unwrap();
        log.close(1).unwrap();
        let verified = inspect::verify(&fs, Path::new(DIR)).unwrap();
        prop_assert_eq!((verified.first.0, verified.tail), (2, imported.last().unwrap().at));
    }

    /// No later frame may get a position at which a pack has a message of the lost end.
    #[test]
    fn fillers_extend_a_log_over_any_index_and_position(
        lengths in lengths(),
        kept in 1..40u64,
        (index, pos) in (0..400u64, 0..10 * SMALL),
    ) {
        let source = written(&entries(&lengths));
        let kept = kept.min(lengths.len() as u64);
        let (fs, mut import) = begin(&source, kept);
        add(&mut import, &source, 1, kept);
        import.finish(Uuid::nil()).unwrap();

        let mut log = ImportedLog::open(&fs, Path::new(DIR)).unwrap();
        log.extend_over(index, LogPos(pos)).unwrap();
        let extended = frames(log.view());
        let (intact, added) = extended.split_at(kept as usize);
        let covers = |frame: &Frame| frame.at.index >= index && frame.at.end().0 > pos;
        prop_assert_eq!(intact, &frames(&source)[..kept as usize]);
        prop_assert!(added.iter().all(Frame::is_filler) && covers(extended.last().unwrap()));
        prop_assert!(!added.iter().rev().skip(1).any(covers), "a filler is needless");

        if !added.is_empty() {
            log.forbid_replay().unwrap();
        }
        let last = log.last();
        log.close(1).unwrap();
        prop_assert_eq!(inspect::verify(&fs, Path::new(DIR)).unwrap().tail, last);
    }
}

#[test]
fn a_refused_excerpt_changes_nothing() {
    let entries = entries(&[500; 70]);
    let source = written(&entries);
    let (fs, mut import) = begin(&source, 8);
    add(&mut import, &source, 1, 4);
    let after_gap = source.excerpt(7, 12, u64::MAX).unwrap().bytes;
    assert!(matches!(import.add_frames(&after_gap, 12), Err(ImportError::Frame(5))));
    import.allow_gaps();
    for first in [5, 7] {
        let mut damaged = source.excerpt(first, 12, u64::MAX).unwrap().bytes.to_vec();
        *damaged.iter_mut().nth_back(100).unwrap() ^= 1;
        assert!(matches!(import.add_frames(&damaged, 12), Err(ImportError::Frame(12))));
        assert_eq!(import.next_index(), 5);
    }
    add(&mut import, &source, 5, entries.len() as u64);
    import.finish(Uuid::nil()).unwrap();
    assert_bytes(&Bed { fs, dir: DIR.into(), layout: source.layout() }, &entries);
}

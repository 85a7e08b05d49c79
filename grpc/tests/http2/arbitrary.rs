//! Runs the fuzzer's checks on generated frames and on the fuzzer's seeds.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use crate::client::*;
use crate::law;

/// A valid frame, if its stream is open. `None` stands for the HEADERS of the next stream.
fn likely_frame() -> impl Strategy<Value = Option<Vec<u8>>> {
    let stream = || select(vec![1, 3, 5, 7, 9, 11]);
    let window = || select(vec![1, 100, 20_000, 1 << 20]);
    let frames = prop_oneof![
        4 => (stream(), select(vec![0, 0, END_STREAM, PADDED]), select(vec![1, 300, 16_384]))
            .prop_map(|(stream, flags, len)| frame(DATA, flags, stream, &vec![0; len])),
        2 => (stream(), window()).prop_map(|(stream, bytes)| widen(stream, bytes)),
        1 => window().prop_map(|bytes| widen(0, bytes)),
        1 => window().prop_map(initial_window),
        1 => stream().prop_map(cancel),
        1 => Just(frame(PING, ACK, 0, b"goodbye ")),
    ];
    prop::option::weighted(0.85, frames)
}

proptest! {
    #[test]
    fn likely_frames_with_some_damage_obey_the_law(
        frames in vec(likely_frame(), 0..60),
        damage in vec(any::<(Index, Index, u8)>(), 0..3),
    ) {
        let mut opened = (1..).step_by(2).map(open);
        let mut all: Vec<_> = opened.by_ref().take(6).collect();
        all.extend(frames.into_iter().map(|frame| frame.or_else(|| opened.next()).unwrap()));
        for (frame, at, byte) in damage {
            let frame = frame.get_mut(&mut all);
            let at = at.index(frame.len().min(16));
            frame[at] = byte;
        }
        law::check(&all.concat());
    }

    #[test]
    fn arbitrary_frames_obey_the_law(
        frames in vec((0..11_u8, any::<u8>(), 0..4_u32, vec(any::<u8>(), 0..10)), 1..4),
    ) {
        let frames = frames.iter().flat_map(|(kind, flags, stream, payload)| frame(*kind, *flags, *stream, payload));
        law::check(&open(1).into_iter().chain(frames).collect::<Vec<_>>());
    }

    #[test]
    fn arbitrary_header_blocks_obey_the_law(block in vec(any::<u8>(), 0..40)) {
        law::check(&frame(HEADERS, END_HEADERS, 5, &[POST, &block].concat()));
    }
}

#[test]
fn the_seeds_of_the_fuzzer_obey_the_law() {
    let seeds = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/seeds/http2")).unwrap();
    let checked = seeds.map(|seed| law::check(&std::fs::read(seed.unwrap().path()).unwrap())).count();
    assert!(checked >= 3, "only {checked} seeds");
}

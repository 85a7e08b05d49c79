//! Runs the fuzz target's check on its SQL92 seeds: whole, truncated, and with each byte changed in
//! turn.

use std::path::Path;

use crate::filter_law;

const SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/seeds/sql_filter");

/// No subscription may crash a broker, and no expression may change its meaning when it is printed
/// and parsed again.
#[test]
fn seeds_and_their_mutations_obey_the_law() {
    let mut seeds = 0;
    for entry in std::fs::read_dir(Path::new(SEEDS)).unwrap() {
        let bytes = std::fs::read(entry.unwrap().path()).unwrap();
        seeds += 1;
        filter_law::check(&bytes);
        for at in 0..bytes.len() {
            filter_law::check(&bytes[..at]);
            for value in [0, b' ', b'\'', b'(', b')', b'-', b'.', b'1', b'e', b'=', 0xC3, 0xFF] {
                let mut mutated = bytes.clone();
                mutated[at] = value;
                filter_law::check(&mutated);
            }
        }
    }
    assert!(seeds > 0, "no seeds");
}

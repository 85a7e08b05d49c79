//! The log commands that released versions can read. This list is frozen on purpose, so that it
//! detects changes to the broker's own list.

use ledgermq_state::command::RaiseLevel;

/// Kinds and versions of the log commands at data format level 1. These are the commands that the
/// release at commit `5cd83a7` can read.
const LEVEL_1: [(u16, u16); 19] = [
    (1, 1),
    (2, 1),
    (2, 2),
    (3, 1),
    (4, 1),
    (5, 1),
    (6, 1),
    (7, 1),
    (8, 1),
    (9, 1),
    (10, 1),
    (11, 1),
    (12, 1),
    (16, 1),
    (17, 1),
    (18, 1),
    (19, 1),
    (20, 1),
    (21, 1),
];

/// The commands that the release at commit `ea079aa4` can read too.
const LEVEL_2: [(u16, u16); 5] = [(23, 1), (24, 1), (25, 1), (26, 1), (30, 1)];

/// The commands that the release at commit `fca4aeb3` can read too.
const LEVEL_3: [(u16, u16); 7] = [(37, 1), (38, 1), (39, 1), (42, 1), (43, 1), (44, 1), (45, 1)];

/// Returns the lowest data format level at which a release can read this command.
pub(super) fn level_of_command(command: &[u8]) -> u32 {
    let header = command.first_chunk().map(|&[a, b, c, d]| (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d])));
    match header {
        Some(header) if LEVEL_1.contains(&header) => 1,
        Some(header) if LEVEL_2.contains(&header) => 2,
        Some(header) if LEVEL_3.contains(&header) => 3,
        _ => RaiseLevel::read(command).map_or(4, |step| step.level),
    }
}

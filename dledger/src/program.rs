//! The program that a node runs, as its handshake names it.

use crate::log::meta::LEVEL;

/// A higher level in a handshake is a fault of its sender.
const LEVEL_MAX: u32 = 1_000;

/// Longest name of a release, in bytes.
const RELEASE_LEN_MAX: usize = 64;

/// Release and level of a node's program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    /// The highest level at which the program works; `None` if the node has named an invalid one.
    pub level: Option<u32>,
    /// The version of the program. The first release names none.
    pub release: Option<String>,
}

impl Program {
    /// This program.
    pub fn own() -> Program {
        Program::named(LEVEL, env!("CARGO_PKG_VERSION").as_bytes())
    }

    /// The program of a peer. The first release leaves both fields out, which protobuf reads as 0 and empty.
    pub fn named(level: u32, release: &[u8]) -> Program {
        let is_printable = (1..=RELEASE_LEN_MAX).contains(&release.len()) && release.iter().all(u8::is_ascii_graphic);
        Program {
            level: (level <= LEVEL_MAX).then_some(level.max(1)),
            release: is_printable.then(|| String::from_utf8_lossy(release).into_owned()),
        }
    }
}

//! Reads a cluster's backup. Nothing in this module writes to the store.
//!
//! | File | Job |
//! |---|---|
//! | `sources` | finds the groups, and the id that each had at the wanted time |
//! | `cut` | finds the entry at which a group's log ends at that time |
//! | `download` | fills a replica's folder |

mod cut;
mod download;
mod error;
mod reader;
mod sources;

pub use self::cut::Cut;
pub use self::error::RestoreError;
pub use self::reader::Reader;
pub use self::sources::{Source, find_sources, is_growing};

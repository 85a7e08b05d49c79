//! Builds a replica's log from a backup, while no node runs. The backup may lack entries.
//!
//! ```text
//! an export, and excerpts of the log -> Import -> ImportedLog -> salvage::refound of `dledger`
//! ```
//!
//! # Layers
//!
//! ```text
//! import, imported    write the folder; open it, while the application rebuilds its state
//! appender, fillers   the writes at the log's end; the frames that stand for lost entries
//! ```

mod appender;
mod fillers;
mod import;
mod imported;

pub use import::{Import, ImportError};
pub use imported::{ImportedError, ImportedLog};

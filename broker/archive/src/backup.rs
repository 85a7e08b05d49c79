//! The continuous backup of a Raft group. docs/internals/backup.md has the design and the formats.
//!
//! | File | Job |
//! |---|---|
//! | `leadership` | the task of one replica, which runs the next three while the replica leads |
//! | `tail` | uploads the newest frames as *pieces*, and says in a *head* how far they reach |
//! | `upkeep`, `expiry` | fill gaps, upload *checkpoints*, and delete what has expired |
//! | `audit` | reads all objects again, at a bounded rate |
//! | `owners` | says which cluster may delete objects, and whose backup a restore takes |
//! | `uploader` | the uploads themselves |
//! | `check` | tells an operator whether a restore would work |
//! | `inventory` | what follows from the names of a group's objects |
//! | `timeline` | the times at which entries were committed |
//! | `reach` | the time up to which a part of the backup is complete |
//! | `card`, `names`, `seal` | the content of a head, and the names and checksums of all objects |

mod audit;
pub(crate) mod card;
mod check;
mod error;
mod expiry;
pub(crate) mod inventory;
mod leadership;
pub(crate) mod names;
pub mod owners;
pub(crate) mod reach;
pub(crate) mod seal;
mod tail;
#[cfg(test)]
mod tests;
pub(crate) mod timeline;
mod upkeep;
mod uploader;

pub use self::card::Card;
pub use self::check::{Checked, check};
pub use self::error::BackupError;
pub use self::inventory::oldest_restorable_index;
pub(crate) use self::tail::{IDLE_HEAD_INTERVAL_MS, ROUND_INTERVAL};
pub use self::uploader::{Schedule, Uploader};

//! The replicated state machine of a group: applies committed entries.
//!
//! ```text
//! committed frame --> BrokerMachine::apply --> effects of a round --> ConsumeQueues, the store if it is due,
//!                                                              Tables, then ApplyObserver (long polls, registration)
//! ```
//! Runs on the apply thread of every replica. The result depends only on the log's bytes and the
//! earlier state. It must not depend on a clock, randomness, per-node config or hash map order.

mod account;
mod consume_queue;
mod digest;
mod effects;
mod export;
mod flush;
mod former_positions;
mod group_use;
mod halves;
mod history;
mod index_writer;
mod key_index;
mod letters;
mod level;
mod link;
mod live;
mod machine;
mod member_filters;
mod offsets;
mod open_files;
mod pack_rows;
mod pops;
mod queue_tails;
mod rebuild;
mod recovery;
mod restores;
mod retention;
mod retries;
mod round;
mod set_back;
mod snapshot;
mod stale_positions;
mod start;
mod timers;

#[cfg(feature = "testing")]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
pub mod harness;
#[cfg(test)]
mod tests;

pub use account::CLOSED_BOOKS_MAX;
pub use consume_queue::{ConsumeQueues, QueueError, UNIT_LEN, UNITS_PER_READ_MAX, Unit};
pub use key_index::KeyIndex;
pub use link::{CopiedRecord, copied_records};
pub use machine::{BrokerMachine, MachineConfig, indexed_keys, unit_for};
pub use pack_rows::{DeadPack, HistoryQueue, ListedSection, PackLimit, PackRows};
pub use rebuild::{
    BlindTime, Extraction, FoundPack, LostEnd, LostMessages, RebuildError, Rebuilt, StoreFailure, StoredPacks, Upload,
    rebuild,
};
pub use recovery::OpenError;
pub use round::{ApplyObserver, QueueAdvance, Round};
pub use snapshot::Reopen;
pub use timers::TimerRows;

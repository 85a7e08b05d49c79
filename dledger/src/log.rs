//! The log of one group on one disk: the CommitLog.
//!
//! ```text
//! raft loop -- WriteJob --> LogWriter (log-io thread) --> segments, .idx, meta
//!                               | new segments, sparse index
//! apply, broker, peers, tools <-- LogView (any thread, below the published position)
//! start: MetaFile::open -> recover (reads only) -> LogWriter::open (repairs, then writes)
//! ```
//! A group's folder holds `meta` and `log/`. docs/internals/formats.md describes their bytes.

pub mod costs;
pub mod doubts;
pub mod frame;
mod freeing;
pub mod index;
pub(crate) mod install;
pub mod lineage;
pub mod manifest;
pub mod meta;
pub mod recovery;
pub mod run;
mod scan;
pub mod scrub;
pub mod segment;
pub mod staged;
pub mod view;
pub mod writer;

pub use costs::{LogCosts, LogCounters, Reader};
pub use doubts::Doubts;
pub use frame::{
    Blank, FrameBytes, FrameError, HEADER_LEN, Header, Layout, Placement, chained_crc, frame_len, make_header,
    payload_crc,
};
pub use index::SparseIndex;
pub use lineage::{Lineage, Origin};
pub use meta::{FirstFrame, GroupFormat, Identity, Member, Meta, MetaError, MetaFile};
pub use recovery::{RecoveredLog, RecoveryError, TailState, recover};
pub use scan::intact_prefix;
pub use segment::SegmentSupply;
pub use view::{LogView, ViewError};
pub use writer::{LogWriter, MetaWrite, WriteJob};

//! A replicated log of opaque byte records. The CommitLog is also the Raft log, and is
//! byte-identical on every replica.
//!
//! This crate knows neither topics nor RocketMQ. The application (the layer above) supplies a
//! [`StateMachine`], which applies committed frames, and a [`Stamper`], which turns each proposal
//! into payload bytes, given all earlier proposals.
//!
//! # Example
//!
//! `dledger/examples/counter.rs` replicates a counter on three nodes, and stops their leader. It
//! takes its [`Stamper`] from [`plain`], and writes only a [`StateMachine`].
//!
//! ```sh
//! cargo run -p ledgermq-dledger --example counter
//! ```
//!
//! # Layers
//!
//! A module may import only from modules in its own row of this table or in the rows below.
//! `tests/tests/layers.rs` checks this.
//!
//! ```text
//! salvage                       runs a replica without a node, for `unsafe-recover` and restores
//! plain                         the hooks of an application that appends its records unchanged
//! node                          starts the threads, and opens and closes groups in them
//! handle, raft_loop             the interface of a running group, and the thread that drives Raft
//! export                        a checkpoint for a backup, which `dledger/restore` imports
//! replica, inspect              open the files of a replica: to run it, or to examine it
//! apply, log_io, scrub          the threads that apply, write and verify the log
//! transport, snapshot_worker    move messages and snapshots between nodes
//! inbox                         the messages between the threads
//! group, snapshot               Raft's decisions without I/O; the two sides of a snapshot
//! storage, codec, peer          the log as raft-rs sees it; peer messages; peer connections
//! entry, program                Raft entries as frames; the release and the level of this program
//! log                           the files: segments, index, meta file, recovery
//! seam, fs                      the traits for the layer above and for the file system
//! worker                        a thread that serves one group
//! background, doorbell, queue   tools for threads
//! faults, plant                 injected faults and planted bugs
//! histogram, types              plain values
//! ```

mod apply;
pub mod background;
pub mod codec;
mod doorbell;
mod entry;
mod export;
mod faults;
pub mod fs;
pub mod group;
mod handle;
mod histogram;
mod inbox;
pub mod inspect;
pub mod log;
pub mod log_io;
mod node;
pub mod peer;
pub mod plain;
pub mod plant;
mod program;
mod queue;
mod raft_loop;
pub mod replica;
pub mod salvage;
mod scrub;
mod seam;
pub mod snapshot;
mod snapshot_worker;
mod storage;
mod transport;
mod types;
mod worker;

pub use apply::{Applier, FlushBy, ReplayError};
pub use export::Export;
pub use faults::{FAULT_TIME_MAX, Fault, Faults};
pub use group::status::{GroupStatus, PeerStatus};
pub use group::{GroupClock, ReadError, Role, RoleView, StandbyLag, Standing, Unfit};
pub use handle::{GroupHandle, PROPOSAL_BYTES_MAX};
pub use histogram::{Distribution, Histogram};
pub use node::{
    COPY_RATE_DEFAULT, COPY_RATE_MIN, GroupSetup, Groups, Layer, MemberAddress, Node, NodeConfig, NodeError,
};
pub use peer::{CertificateExpiry, ClusterKeys, PeerTlsError, PeerTlsFiles, SideProtocol};
pub use program::Program;
pub use scrub::Scrub;
pub use seam::*;
pub use snapshot_worker::TRACES_TARGET;
pub use transport::host_moved;
pub use types::{FRAME_HEADER_LEN, Frame, FrameKind, FramePos, GroupId, LogPos, RaftId, split_transition};

//! The errors of a node's start and stop, and of opening and closing its replicas.

use std::net::SocketAddr;
use std::path::PathBuf;

use ledgermq_archive::store::{ClaimError, OpenError};
use ledgermq_bootstrap::config::ConfigError;
use ledgermq_dledger::{NodeError, RaftId};
use thiserror::Error;

/// Why a node or one of its replicas does not start or stop.
#[derive(Debug, Error)]
pub enum StartError {
    /// A restore has found a node's data in the data folder.
    #[error("{} holds {found}, and a restore overwrites nothing: move the folder's content away", path.display())]
    NotEmpty {
        /// The data folder.
        path: PathBuf,
        /// Name of a replica's folder, or of the identity file.
        found: String,
    },
    /// The config is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The connection to the store cannot be prepared.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// The store is unusable, or is not this cluster's.
    #[error(transparent)]
    Claim(#[from] ClaimError),
    /// The audit trail cannot be started.
    #[error("cannot start the audit trail: {0}; set audit.dir to a folder that this process may write")]
    Audit(std::io::Error),
    /// A port cannot be bound.
    #[error("cannot listen on {address} ({key}): {error}; stop what uses the port, or set {key} to another address")]
    Listen {
        /// The config key that sets the listen address.
        key: String,
        /// The address that the node tried to listen on.
        address: SocketAddr,
        /// The error from the operating system.
        error: std::io::Error,
    },
    /// The data folder cannot be created or written.
    #[error("cannot use the data folder {path}: {error}; set data_dir to a folder that this process may write", path = .path.display())]
    DataDir {
        /// The data folder that cannot be used.
        path: PathBuf,
        /// The error from the operating system.
        error: std::io::Error,
    },
    /// Another process uses the data folder.
    #[error("the data folder {path} is in use by another process: stop that process, or set data_dir to another \
        folder", path = .path.display())]
    Locked {
        /// The data folder that another process has locked.
        path: PathBuf,
    },
    /// The data folder holds a different replica than the config names.
    #[error("{path} holds replica {found} of group {group}, but the config's raft_id is {wanted}: correct raft_id \
        or data_dir", path = .path.display())]
    Foreign {
        /// The folder that holds the replica of the Raft group.
        path: PathBuf,
        /// The broker name of the Raft group whose replica has the wrong Raft id.
        group: String,
        /// Raft id in the data folder.
        found: RaftId,
        /// Raft id in the config.
        wanted: RaftId,
    },
    /// The applied state has a higher data format level than the log's meta file, so they come from
    /// different copies of the folder.
    #[error("{path} is at level {state_level}, but the meta file beside it is at level {meta_level} of the data \
        format: the files come from different copies of the data folder; put this replica's newest files back, or \
        replace this replica with `ledgermq admin raft replace`", path = .path.display())]
    MixedLevels {
        /// Folder of the applied state.
        path: PathBuf,
        /// Data format level of the applied state.
        state_level: u32,
        /// Data format level of the log's meta file.
        meta_level: u32,
    },
    /// The advertised address of a new replica does not resolve.
    #[error("the advertised address {address} does not resolve: {reason}; correct the key advertise")]
    Unresolved {
        /// The `host:port` that the replica would advertise.
        address: String,
        /// The error from the resolver.
        reason: String,
    },
    /// The node has no replica of this group.
    #[error("this node has no open replica of group {group}")]
    NotOpen {
        /// The broker name of the group.
        group: String,
    },
    /// A replica is closed, but some of its files are still open.
    #[error("the replica of group {group} is closed, but a request still uses its files: they close when it ends")]
    StillInUse {
        /// The broker name of the group.
        group: String,
    },
    /// The node stops, so its replicas no longer change.
    #[error("this node is about to stop")]
    Stopping,
    /// The replicated log failed to start or stop.
    #[error(transparent)]
    Node(#[from] NodeError),
}

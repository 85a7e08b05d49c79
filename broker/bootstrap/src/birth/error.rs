//! The reasons for which a birth refuses to start a node. Waiting would not mend any of them.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use ledgermq_dledger::log::MetaError;
use thiserror::Error;
use uuid::Uuid;

/// Why a node can neither found its cluster nor start as a member.
#[derive(Debug, Error)]
pub enum BirthError {
    /// The settings describe no possible cluster.
    #[error(
        "no cluster can be founded with these settings: use 1 to 9 seeds, 1 to 16 groups with one client address \
         each, and segments of whole MiB, at most 1 GiB"
    )]
    Settings,
    /// The Raft port cannot be bound.
    #[error(
        "cannot listen on {address} (raft_listen): {error}; if this node runs already, do not start it twice. \
         Otherwise stop what uses the port, or set raft_listen to another address"
    )]
    Listen {
        /// The address that the node tried to listen on.
        address: SocketAddr,
        /// The error from the operating system.
        error: io::Error,
    },
    /// The birth file, the mark or one of their folders cannot be read or written.
    #[error(
        "cannot use {}: {error}; check the disk, and set {key} to a place that this process may write",
        .path.display()
    )]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The config key that sets the path.
        key: &'static str,
        /// The error from the operating system.
        error: io::Error,
    },
    /// The birth file is damaged.
    #[error(
        "{} is damaged: put the file back from a backup of this node. Or move the data folder away, and let this \
         node join the cluster as a new member", .0.display()
    )]
    DamagedFile(PathBuf),
    /// The mark is damaged, or the path leads to another kind of file.
    #[error(
        "{} is not an intact birth mark: correct birth_mark_file. If the path is right, make sure that the data disk \
         is mounted and then delete the mark, which the node writes again", .0.display()
    )]
    DamagedMark(PathBuf),
    /// A newer release wrote the birth file or the mark.
    #[error(
        "{} has version {version} of its format, which a newer release wrote: install that release",
        .path.display()
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// The version in the file.
        version: u32,
    },
    /// The data folder holds data that no finished birth accounts for.
    #[error(
        "{} holds {found}, but no record of a birth, so no cluster is founded over it. If a config with `cluster_id` \
         made the folder, start with that config or name it in `adopt`. Otherwise put the folder's file `birth` \
         back, or move the folder away and let this node join as a new member", .data_dir.display()
    )]
    Occupied {
        /// The data folder.
        data_dir: PathBuf,
        /// Name of a replica's folder or of the identity file.
        found: String,
    },
    /// The data folder belongs to a cluster of another name.
    #[error(
        "{} belongs to cluster {found:?}, but the config has cluster = {wanted:?}: correct `cluster` or `data_dir`",
        .data_dir.display()
    )]
    OtherCluster {
        /// The data folder.
        data_dir: PathBuf,
        /// The cluster's name in the folder.
        found: String,
        /// The cluster's name in the config.
        wanted: String,
    },
    /// The data folder belongs to another cluster than the one that the node is to enter.
    #[error(
        "{} belongs to cluster {found}, and cannot enter cluster {wanted}: use an empty `data_dir`",
        .data_dir.display()
    )]
    Taken {
        /// The data folder.
        data_dir: PathBuf,
        /// The cluster's id in the folder.
        found: Uuid,
        /// Id of the cluster to enter.
        wanted: Uuid,
    },
    /// The data folder and the mark come from different nodes or different births.
    #[error(
        "{} was made by node {maker:?}, but the mark {} belongs to another data folder, of node {marked:?}: mount \
         this node's own disk, or empty the folder if it is a copy. If the folder has moved here for good, delete the \
         mark", .data_dir.display(), .mark_file.display()
    )]
    Foreign {
        /// The data folder.
        data_dir: PathBuf,
        /// The mark.
        mark_file: PathBuf,
        /// The node's name in the folder.
        maker: String,
        /// The node's name in the mark.
        marked: String,
    },
    /// The data folder was made by another node.
    #[error(
        "{} is a copy of the data folder of node {maker:?}, and two nodes must never vote as one member: empty the \
         folder, delete the mark if it was copied too, and start this node again. If this node is {maker:?} itself, \
         give it back its `name` and its place in `seeds`", .data_dir.display()
    )]
    Copied {
        /// The data folder.
        data_dir: PathBuf,
        /// The node's name in the folder.
        maker: String,
    },
    /// Another process runs with the same data folder, or with a copy of it.
    #[error(
        "node {maker:?} runs already at {seed}, and {} is its data folder or a copy: do not start a node twice. To \
         make this a node of its own, empty the folder and delete the mark", .data_dir.display()
    )]
    Twin {
        /// The data folder.
        data_dir: PathBuf,
        /// The node's name in the folder.
        maker: String,
        /// The address at which the other process answers.
        seed: String,
    },
    /// A replica's folder exists before the birth, and this birth has not just created it.
    #[error(
        "{} holds a replica that this unfinished founding has not created, so the data folder mixes files of \
         different times or nodes: put this node's newest files back, or move the data folder away and let this node \
         join as a new member", .0.display()
    )]
    UsedReplica(PathBuf),
    /// A replica cannot be created.
    #[error(transparent)]
    Replica(#[from] MetaError),
}

impl BirthError {
    /// Returns a function that turns an I/O error at `path` into a [`BirthError::Io`].
    pub(super) fn io(path: &Path, key: &'static str) -> impl Fn(io::Error) -> BirthError {
        move |error| BirthError::Io { path: path.to_owned(), key, error }
    }
}

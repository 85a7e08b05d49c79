//! The files in the data folder through which `ledgermq admin join` talks to an empty node.
//!
//! The right to write there is the permission, so the command needs neither a password nor a
//! restart of the node.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use ledgermq_security::whole_file::{self, Readers};
use thiserror::Error;
use uuid::Uuid;

use crate::config::{HostPort, JoinWord, RAFT_PORT};

/// An operator's permission to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// A word that the config key `join` may hold too.
    Word(JoinWord),
    /// Replace the member at the node's own Raft address.
    ReplaceSelf,
    /// Replace the member at this Raft address.
    ReplaceAt(String),
}

impl FromStr for Order {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let order = match text.strip_prefix("replace:") {
            Some(address) => HostPort::parse(address).map(|address| Order::ReplaceAt(address.or_port(RAFT_PORT))),
            None if text == "replace" => Some(Order::ReplaceSelf),
            None => text.parse().ok().map(Order::Word),
        };
        order.ok_or("expected add, replace, replace:HOST[:RAFT_PORT], or a token such as replace-1a2b3c4d")
    }
}

/// A file of a join cannot be read, written or deleted.
#[derive(Debug, Error)]
#[error("cannot {action} {}", path.display())]
pub struct FileError {
    action: &'static str,
    path: PathBuf,
    source: io::Error,
}

/// The files of a join.
#[derive(Debug, Clone, Copy)]
pub enum JoinFile {
    /// The operator's order. The node deletes it once it has answered.
    Order,
    /// The node's reason for refusing the last order.
    Refusal,
    /// The node's plan, which stays until the node has joined.
    Plan,
    /// The replicas that have left their groups again, one id in each line.
    Withdrawn,
}

impl JoinFile {
    /// Returns the file's path.
    pub fn path(self, data_dir: &Path) -> PathBuf {
        data_dir.join(match self {
            Self::Order => "join-order",
            Self::Refusal => "join-refusal",
            Self::Plan => "joining.toml",
            Self::Withdrawn => "join-withdrawn",
        })
    }

    /// Returns the file's text, or `None` if it does not exist.
    pub fn read(self, data_dir: &Path) -> Result<Option<String>, FileError> {
        let path = self.path(data_dir);
        match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|source| FileError { action: "read", path, source }),
        }
    }

    /// Replaces the file's text durably.
    pub fn write(self, data_dir: &Path, text: &str) -> Result<(), FileError> {
        let path = self.path(data_dir);
        whole_file::replace(&path, text, Readers::Anybody).map_err(|source| FileError { action: "write", path, source })
    }

    /// Deletes the file, if it exists.
    pub fn remove(self, data_dir: &Path) -> Result<(), FileError> {
        let path = self.path(data_dir);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(|source| FileError { action: "delete", path, source }),
        }
    }
}

/// Returns the order that waits in the data folder.
pub fn peek(data_dir: &Path) -> Result<Option<Order>, FileError> {
    Ok(JoinFile::Order.read(data_dir)?.and_then(|text| text.trim().parse().ok()))
}

/// Tells the waiting command that its order is accepted, or why it is refused.
pub fn answer(data_dir: &Path, refusal: Option<&str>) -> Result<(), FileError> {
    if let Some(refusal) = refusal {
        JoinFile::Refusal.write(data_dir, refusal)?;
    }
    JoinFile::Order.remove(data_dir)
}

/// Refuses an order from before the node's start. Its reason may be long gone.
pub fn discard(data_dir: &Path) -> Result<(), FileError> {
    match JoinFile::Order.read(data_dir)? {
        Some(_) => answer(data_dir, Some("it has only just started: repeat the command")),
        None => Ok(()),
    }
}

/// Records the replicas that a join has withdrawn. The node deletes them only later.
pub fn note_withdrawn(data_dir: &Path, replicas: &[Uuid]) -> Result<(), FileError> {
    if replicas.is_empty() {
        return Ok(());
    }
    JoinFile::Withdrawn.write(data_dir, &Vec::from_iter(replicas.iter().map(Uuid::to_string)).join("\n"))
}

/// Returns the replicas that the last join has withdrawn.
pub fn withdrawn_replicas(data_dir: &Path) -> Result<Vec<Uuid>, FileError> {
    let text = JoinFile::Withdrawn.read(data_dir)?.unwrap_or_default();
    Ok(text.lines().filter_map(|line| line.parse().ok()).collect())
}

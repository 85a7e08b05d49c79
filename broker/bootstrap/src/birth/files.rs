//! The two files of a birth: `data_dir/birth`, and the mark outside the data folder. The mark is a
//! copy of the birth file at the moment of the decision. docs/internals/formats.md defines both.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledgermq_dledger::fs::{File, Fs, OpenMode};
use ledgermq_dledger::log::payload_crc;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::error::BirthError;
use super::plant::{self, Bug};
use super::record::Record;

/// Name of the birth file in the data folder.
const FILE_NAME: &str = "birth";

/// Version of the format of both files.
const VERSION: u32 = 1;

/// Maximum size of a file. The largest record has less than 64 KiB.
const FILE_BYTES_MAX: u64 = 256 << 10;

/// The content of the birth file, and of the mark.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    /// The random id of this data folder, which is the id of its promise.
    pub(super) id: Uuid,
    /// The node's name when the file was written.
    pub(super) name: String,
    pub(super) stage: Stage,
    /// The running cluster whose members have called this undecided folder's node. The folder then
    /// never founds, even while those members are down or cut off (invariant B4).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) called_by: Option<Uuid>,
}

/// How far the birth has come in a data folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// The folder has its id.
    Promised,
    /// The node has seen the promises of all seeds. A later round may replace the record.
    Accepted(Record),
    /// The record is permanent. Replicas may exist, but none has ever been opened.
    Decided(Record),
    /// All replicas were created and may have voted, so none is ever created again.
    Born(Record),
    /// The node has entered an existing cluster.
    Enrolled {
        cluster: String,
        cluster_id: Uuid,
        #[serde(default)]
        founded_by_seeds: bool,
    },
}

impl Stage {
    /// Whether the folder is a member of a cluster that seeds have founded.
    pub(super) fn is_founded_by_seeds(&self) -> bool {
        matches!(self, Stage::Born(_) | Stage::Enrolled { founded_by_seeds: true, .. })
    }

    /// Returns the name and the id of the cluster to which the folder is bound permanently.
    pub(super) fn cluster(&self) -> Option<(&str, Uuid)> {
        match self {
            Stage::Promised | Stage::Accepted(_) => None,
            Stage::Decided(record) | Stage::Born(record) => Some((&record.terms.cluster, record.cluster_id())),
            Stage::Enrolled { cluster, cluster_id, .. } => Some((cluster, *cluster_id)),
        }
    }

    /// Returns the record to which the folder is bound permanently.
    pub(super) fn decision(&self) -> Option<&Record> {
        match self {
            Stage::Decided(record) | Stage::Born(record) => Some(record),
            Stage::Promised | Stage::Accepted(_) | Stage::Enrolled { .. } => None,
        }
    }
}

/// The birth file or the mark.
pub(super) struct StateFile {
    path: PathBuf,
    is_mark: bool,
}

impl StateFile {
    pub(super) fn birth(data_dir: &Path) -> StateFile {
        StateFile { path: data_dir.join(FILE_NAME), is_mark: false }
    }

    pub(super) fn mark(mark_file: &Path) -> StateFile {
        StateFile { path: mark_file.to_owned(), is_mark: true }
    }

    /// Returns the file's content, or `None` if the file does not exist.
    pub(super) fn read(&self, fs: &dyn Fs) -> Result<Option<State>, BirthError> {
        let file = match fs.open(&self.path, OpenMode::Read) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(self.failed())?,
        };
        let mut bytes = vec![0; file.len().map_err(self.failed())?.min(FILE_BYTES_MAX) as usize];
        let len = file.read_at(&mut bytes, 0).map_err(self.failed())?;
        self.decode(&bytes[..len]).map(Some)
    }

    /// Replaces the file durably. A crash leaves the old content or the new one.
    pub(super) fn write(&self, fs: &dyn Fs, state: &State) -> Result<(), BirthError> {
        let is_synced = self.is_mark || !plant::on(Bug::AnswerBeforeSync);
        let replace = || {
            let file = self.create_draft(fs)?;
            file.write_at(&[&self.encode(state)], 0)?;
            file.sync_data()?;
            fs.rename(&self.draft(), &self.path)?;
            if is_synced { fs.sync_dir(self.folder()) } else { Ok(()) }
        };
        replace().map_err(self.failed())
    }

    /// Creates the file's folder, and fails unless the file could be written there.
    pub(super) fn prepare(&self, fs: &dyn Fs) -> Result<(), BirthError> {
        let probe = || {
            fs.create_dir_all(self.folder())?;
            self.create_draft(fs)?;
            fs.remove_file(&self.draft())
        };
        probe().map_err(self.failed())
    }

    /// Makes the file's name and all folders above it durable. A killed process may have left them
    /// in the page cache only, where a reader sees them and a power cut loses them.
    pub(super) fn sync_path(&self, fs: &dyn Fs) -> Result<(), BirthError> {
        for folder in self.folder().ancestors().map(current_if_empty) {
            // This process has created nothing in a folder that it may not read, or that lies on a
            // file system without syncs.
            let is_foreign = |error: &io::Error| {
                use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
                matches!(error.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported)
            };
            match fs.sync_dir(folder) {
                Err(error) if !is_foreign(&error) => return Err(self.failed()(error)),
                _ => {}
            }
        }
        Ok(())
    }

    fn create_draft(&self, fs: &dyn Fs) -> io::Result<Arc<dyn File>> {
        let draft = self.draft();
        if fs.try_exists(&draft)? {
            fs.remove_file(&draft)?;
        }
        fs.open(&draft, OpenMode::CreateNew)
    }

    fn draft(&self) -> PathBuf {
        self.path.with_added_extension("new")
    }

    fn folder(&self) -> &Path {
        current_if_empty(self.path.parent().unwrap_or(&self.path))
    }

    fn failed(&self) -> impl Fn(io::Error) -> BirthError {
        BirthError::io(&self.path, if self.is_mark { "birth_mark_file" } else { "data_dir" })
    }

    /// Returns the file's first word. A mark must never pass for a birth file: its stage `decided`
    /// would let the node create a lost replica again.
    fn magic(&self) -> &'static str {
        if self.is_mark { "ledgermq-mark" } else { "ledgermq-birth" }
    }

    fn encode(&self, state: &State) -> Vec<u8> {
        let body = serde_json::to_string(state).expect("the keys of a state are strings") + "\n";
        format!("{} {VERSION} {:08x}\n{body}", self.magic(), payload_crc(body.as_bytes())).into_bytes()
    }

    fn decode(&self, bytes: &[u8]) -> Result<State, BirthError> {
        let path = || self.path.clone();
        let damaged = || if self.is_mark { BirthError::DamagedMark(path()) } else { BirthError::DamagedFile(path()) };
        let (head, body) = str::from_utf8(bytes).ok().and_then(|text| text.split_once('\n')).ok_or_else(damaged)?;
        let mut words = head.split(' ');
        let version = words.next().filter(|magic| *magic == self.magic()).and_then(|_| words.next()?.parse().ok());
        match version {
            Some(VERSION) => {}
            Some(version) if version > VERSION => return Err(BirthError::Newer { path: path(), version }),
            _ => return Err(damaged()),
        }
        if !words.eq([format!("{:08x}", payload_crc(body.as_bytes())).as_str()]) {
            return Err(damaged());
        }
        let state: State = serde_json::from_str(body).map_err(|_| damaged())?;
        let is_valid = match &state.stage {
            Stage::Promised => !self.is_mark,
            Stage::Accepted(record) => !self.is_mark && record.is_valid(),
            Stage::Decided(record) | Stage::Born(record) => record.is_valid() && record.place_of(state.id).is_some(),
            Stage::Enrolled { .. } => true,
        };
        if is_valid { Ok(state) } else { Err(damaged()) }
    }
}

fn current_if_empty(folder: &Path) -> &Path {
    if folder.as_os_str().is_empty() { Path::new(".") } else { folder }
}

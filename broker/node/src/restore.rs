//! The data folder during `ledgermq restore`. The replicas grow in a subfolder, where no node would
//! open them, and move into place once all seeds have theirs.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledgermq_archive::history::{BlockingStore, missing_history};
use ledgermq_archive::store::Store;
use ledgermq_bootstrap::config::{BrokerConfig, GroupConfig, NodeIdentity};
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::import::IMPORTED_ID;
use ledgermq_dledger::log::meta;
use ledgermq_dledger::salvage::{self, NewGroup};
use ledgermq_dledger::{FramePos, RaftId};
use ledgermq_state::store::RocksBudget;

use super::data_dir::lock_data_dir;
use super::error::StartError;
use super::layer::set_up;
use super::salvage::SurvivorError;

/// Name of the subfolder. No broker name has a dot.
const UNFINISHED: &str = "restore.new";

/// A locked data folder without replicas. Dropping it deletes the unfinished replicas.
pub struct EmptyFolder {
    data_dir: PathBuf,
    _lock: File,
}

impl EmptyFolder {
    /// Locks the folder, and creates it if necessary.
    ///
    /// # Errors
    /// [`StartError`] if a node runs in the folder, or the folder holds a node's data.
    pub fn lock(data_dir: &Path) -> Result<EmptyFolder, StartError> {
        let folder = EmptyFolder { _lock: lock_data_dir(data_dir)?, data_dir: data_dir.to_owned() };
        let is_data = |name: &String| name == NodeIdentity::FILE || data_dir.join(name).join(meta::FILE_NAME).is_file();
        match OsFs.list(data_dir).map_err(folder.failed())?.into_iter().find(is_data) {
            Some(found) => Err(StartError::NotEmpty { path: data_dir.to_owned(), found }),
            None => Ok(folder),
        }
    }

    /// Returns the folder into which a group's backup is downloaded.
    pub fn unfinished(&self, name: &str) -> PathBuf {
        self.data_dir.join(UNFINISHED).join(name)
    }

    /// Runs [`salvage::refound`] on the downloaded replica of `group`, and marks it as restored.
    /// Also returns what `store` lacks of the history.
    ///
    /// # Errors
    /// [`SurvivorError`] if the log cannot be applied, or the disk fails.
    pub fn refound(
        &self,
        config: &BrokerConfig,
        group: &GroupConfig,
        new: &NewGroup,
        own: usize,
        store: &Store,
    ) -> Result<(RaftId, FramePos, Option<String>), SurvivorError> {
        let config = BrokerConfig { data_dir: self.data_dir.join(UNFINISHED), ..config.clone() };
        let group = GroupConfig { raft_id: IMPORTED_ID, ..group.clone() };
        let (mut setup, parts) = set_up(&config, &group, &RocksBudget::default());
        super::restored::mark(&setup.dir).map_err(self.failed())?;
        let fs: Arc<dyn Fs> = Arc::new(OsFs);
        let (first_id, last) = salvage::refound(&fs, &setup.dir, new, own, |meta, view| {
            // RocksDB keeps its folder locked while the handles of an earlier opening exist.
            *parts.opened.lock() = None;
            (setup.layer)(meta, view)
        })?;
        let state = parts.opened.lock().take().expect("an open log has opened its state");
        Ok((first_id, last, missing_history(&BlockingStore::new(store.clone()), &state.packs)))
    }

    /// Moves the replicas of `identity` into place, and then writes the identity file.
    ///
    /// # Errors
    /// [`StartError`] if the disk fails.
    pub fn finish(&self, identity: &NodeIdentity) -> Result<(), StartError> {
        for group in &identity.groups {
            OsFs.rename(&self.unfinished(&group.name), &self.data_dir.join(&group.name)).map_err(self.failed())?;
        }
        OsFs.sync_fs(&self.data_dir).map_err(self.failed())?;
        Ok(identity.write(&self.data_dir)?)
    }

    fn failed(&self) -> impl Fn(io::Error) -> StartError {
        |error| StartError::DataDir { path: self.data_dir.clone(), error }
    }
}

impl Drop for EmptyFolder {
    fn drop(&mut self) {
        // The next restore replaces what stays.
        let _ = OsFs.remove_dir_all(&self.data_dir.join(UNFINISHED));
    }
}

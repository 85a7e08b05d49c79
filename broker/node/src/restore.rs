//! The data folder during `ledgermq restore`. The replicas grow in a subfolder, where no node would
//! open them, and move into place once all seeds have theirs.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledgermq_archive::history::{BlockingStore, UploadedPacks, missing_history};
use ledgermq_archive::store::Store;
use ledgermq_bootstrap::config::{BrokerConfig, GroupConfig, NodeIdentity};
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::meta::IMPORTED_ID;
use ledgermq_dledger::log::{MetaFile, meta};
use ledgermq_dledger::salvage::{self, NewGroup, SalvageError};
use ledgermq_dledger::{FramePos, RaftId};
use ledgermq_placement::rejoined_id;
use ledgermq_security::whole_file::{self, Readers};
use ledgermq_state::apply::{BlindTime, Extraction, LostEnd, LostMessages, RebuildError, Rebuilt};
use ledgermq_state::command::{Command, Fork, NoteRestore};
use ledgermq_state::resume::{self, Positions, QueueEnd};
use ledgermq_state::store::RocksBudget;
use ledgermq_state::tables::Tables;

use super::data_dir::lock_data_dir;
use super::error::StartError;
use super::layer::set_up;
use super::rebuild::{notes_on_guessed_retentions, rebuild};
pub use super::restored::Pause;
use super::salvage::SurvivorError;

/// Name of the subfolder. No broker name has a dot.
const UNFINISHED: &str = "restore.new";

/// Ending of the file that says what a finished download holds.
const RECEIPT: &str = ".done";

/// A locked data folder that receives replicas. Dropping it keeps only finished downloads.
pub struct RestoreFolder {
    data_dir: PathBuf,
    _lock: File,
}

/// How a downloaded log ends.
#[derive(Debug, Clone)]
pub struct Ending {
    /// The entry whose consumer offsets count. `None` means the last entry.
    pub offsets_index: Option<u64>,
    /// The lost entries after the log, of which packs may have messages.
    pub lost_end: Option<LostEnd>,
    /// The time up to which those entries reach, in ms since 1970, or 0.
    pub lost_until_ms: u64,
    /// What the account records.
    pub note: NoteRestore,
}

/// A replica that is ready to start.
#[derive(Debug)]
pub struct Refounded {
    /// The Raft id of the group's first member.
    pub first_id: RaftId,
    /// The last entry.
    pub last: FramePos,
    /// The format level of the restored state.
    pub level: u32,
    /// The digest of the restored state, which all members must share.
    pub digest: u64,
    /// The messages that gaps in the log have cost.
    pub lost: Vec<LostMessages>,
    /// The store times before and after each gap that may hide further messages.
    pub blind_times_ms: Vec<(u64, u64)>,
    /// How the pause of retention ends.
    pub pause: Pause,
    /// The applications' topics that have a queue without a message after the last of those gaps.
    pub quiet_topics: Vec<String>,
    /// The messages of gaps that only an extraction gets, by topic.
    pub extractions: BTreeMap<String, Extraction>,
    /// The latest store time of the packed messages beyond the intact log, or 0.
    pub packed_until_ms: u64,
    /// Each warning is one sentence about a further thing that the replica or its history lacks.
    pub warnings: Vec<String>,
    /// Whether the consumers' offsets come from a later entry than [`Ending::offsets_index`].
    pub lacks_moment: bool,
    /// The ends of the applications' queues.
    pub queue_ends: Vec<QueueEnd>,
}

/// Why a download cannot become a replica.
#[derive(Debug, thiserror::Error)]
pub enum RefoundError {
    /// The state cannot be brought to the end of the log.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// The members cannot be replaced.
    #[error(transparent)]
    Survivor(#[from] SurvivorError),
}

impl RestoreFolder {
    /// Locks a folder without a node's data, and creates it if necessary.
    ///
    /// # Errors
    /// [`StartError`] if a node runs in the folder, or the folder holds a node's data.
    pub fn lock_empty(data_dir: &Path) -> Result<RestoreFolder, StartError> {
        let folder = RestoreFolder::lock(data_dir)?;
        let is_data = |name: &String| name == NodeIdentity::FILE || data_dir.join(name).join(meta::FILE_NAME).is_file();
        match OsFs.list(data_dir).map_err(folder.failed())?.into_iter().find(is_data) {
            Some(found) => Err(StartError::NotEmpty { path: data_dir.to_owned(), found }),
            None => Ok(folder),
        }
    }

    /// Locks the folder of a stopped node.
    ///
    /// # Errors
    /// [`StartError`] if a node runs in the folder.
    pub fn lock(data_dir: &Path) -> Result<RestoreFolder, StartError> {
        Ok(RestoreFolder { _lock: lock_data_dir(data_dir)?, data_dir: data_dir.to_owned() })
    }

    /// Returns the lowest format level of the node's replicas.
    pub fn lowest_level(&self, identity: &NodeIdentity) -> Option<u32> {
        let fs: Arc<dyn Fs> = Arc::new(OsFs);
        let metas = identity.groups.iter().filter_map(|it| MetaFile::peek(&fs, &self.data_dir.join(&it.name)).ok());
        metas.map(|meta| meta.format.level).min()
    }

    /// Returns the folder into which a group's backup is downloaded.
    pub fn unfinished(&self, name: &str) -> PathBuf {
        self.data_dir.join(UNFINISHED).join(name)
    }

    /// Returns the text that [`Self::write_receipt`] has stored for a group's download.
    pub fn receipt(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.unfinished(&format!("{name}{RECEIPT}"))).ok()
    }

    /// Marks a group's download as finished, so that it outlives a failed restore.
    ///
    /// # Errors
    /// [`StartError`] if the disk fails.
    pub fn write_receipt(&self, name: &str, text: &str) -> Result<(), StartError> {
        whole_file::replace(&self.unfinished(&format!("{name}{RECEIPT}")), text, Readers::Anybody)
            .map_err(self.failed())
    }

    /// Takes the mark back. Must precede each change of the download.
    ///
    /// # Errors
    /// [`StartError`] if the disk fails.
    pub fn drop_receipt(&self, name: &str) -> Result<(), StartError> {
        let path = self.unfinished(&format!("{name}{RECEIPT}"));
        if OsFs.try_exists(&path).map_err(self.failed())? {
            OsFs.remove_file(&path)
                .and_then(|()| OsFs.sync_dir(&self.data_dir.join(UNFINISHED)))
                .map_err(self.failed())?;
        }
        Ok(())
    }

    /// Makes the download of `group` the member at position `own` of `new`.
    ///
    /// # Errors
    /// [`RefoundError`] if the log cannot be applied, or the disk fails.
    pub fn refound(
        &self,
        (config, group): (&BrokerConfig, &GroupConfig),
        (new, own): (NewGroup, usize),
        ending: Ending,
        store: &Store,
    ) -> Result<Refounded, RefoundError> {
        self.drop_receipt(&group.name).map_err(SurvivorError::from)?;
        let config = BrokerConfig { data_dir: self.data_dir.join(UNFINISHED), ..config.clone() };
        let group = GroupConfig { raft_id: IMPORTED_ID, ..group.clone() };
        let (mut setup, parts) = set_up(&config, &group, &RocksBudget::default());

        let (mut earlier, mut paused_index) = (None, 0);
        let pause_index = ending.offsets_index.unwrap_or(0);
        let bucket = BlockingStore::new(store.clone());
        let at_pause = |tables: &Tables| {
            (earlier, paused_index) = (ending.offsets_index.map(|_| Positions::of(tables)), tables.applied_index());
        };
        let (mut note, fs) = (ending.note, Arc::new(OsFs) as Arc<dyn Fs>);
        // Only a group that returns into its living cluster can meet its old replicas. The rebuild
        // may add fillers, whose entries those replicas must not take for restored.
        if rejoined_id(new.id.0) == new.id.0 && !new.origin.is_copy {
            note.fork = Some(fork_of(&fs, &setup.dir).map_err(SurvivorError::from)?);
        }
        let source = MetaFile::peek(&fs, &setup.dir).map_err(SalvageError::from).map_err(SurvivorError::from)?;
        let packs = UploadedPacks::new(&bucket, source.identity.group);
        let rebuilt = rebuild(&setup.dir, &packs, ending.lost_end, pause_index, at_pause)?;
        let end_ms = note.complete_until_ms.max(ending.lost_until_ms).max(rebuilt.packed_until_ms);
        let blind_times_ms = blind_times_ms(&rebuilt, end_ms);
        note.gaps_from_ms = blind_times_ms.iter().map(|(from_ms, _)| *from_ms).min().unwrap_or(0);
        note.gaps_to_ms = blind_times_ms.iter().map(|(_, to_ms)| *to_ms).max().unwrap_or(0);
        let mut commands = notes_on_guessed_retentions(&rebuilt);
        commands.extend(resume::closing_commands(&rebuilt.tables, earlier.as_ref(), note));
        let new = NewGroup { commands: commands.iter().map(Command::encode).collect(), ..new };

        let pause = if rebuilt.may_hide_retention { Pause::UntilChosen } else { Pause::Timed };
        super::restored::mark(&setup.dir, pause).map_err(self.failed()).map_err(SurvivorError::from)?;
        let refounded = salvage::refound(&fs, &setup.dir, &new, own, |meta, view| {
            // RocksDB keeps its folder locked while the handles of an earlier opening exist.
            *parts.opened.lock() = None;
            (setup.layer)(meta, view)
        });
        let (first_id, last) = refounded.map_err(SurvivorError::from)?;

        let state = parts.opened.lock().take().expect("an open log has opened its state");
        let mut warnings = Vec::from_iter(missing_history(&bucket, &state.packs));
        if rebuilt.lost_waiting > 0 {
            warnings.push(format!("the gaps have cost up to {} delayed or half messages", rebuilt.lost_waiting));
        }
        for topic in &rebuilt.guessed_topics {
            warnings.push(format!("the settings of the topic {topic} were in a gap: check them"));
        }
        for name in packs.damaged() {
            warnings
                .push(format!("the object {name} of a history is damaged: put it back if you can, and restore again"));
        }
        let queue_ends = resume::queue_ends(&rebuilt.tables);
        let mut quiet_topics = Vec::from_iter(queue_ends.iter().map(|end| end.topic.clone()));
        quiet_topics.dedup();
        quiet_topics.retain(|topic| rebuilt.quiet_topics.binary_search(topic).is_ok());
        let lacks_moment = paused_index > pause_index && earlier.is_some_and(|it| it.has_consumers());
        let level = rebuilt.tables.level();
        let Rebuilt { digest, lost, extractions, packed_until_ms, .. } = rebuilt;
        Ok(Refounded {
            first_id,
            last,
            level,
            digest,
            lost,
            blind_times_ms,
            pause,
            quiet_topics,
            extractions,
            packed_until_ms,
            warnings,
            lacks_moment,
            queue_ends,
        })
    }

    /// Moves the replicas of the groups `names` into place, and then writes the identity file.
    ///
    /// # Errors
    /// [`StartError`] if the disk fails.
    pub fn finish(&self, names: &[String], identity: &NodeIdentity) -> Result<(), StartError> {
        for name in names {
            OsFs.rename(&self.unfinished(name), &self.data_dir.join(name)).map_err(self.failed())?;
        }
        OsFs.remove_dir_all(&self.data_dir.join(UNFINISHED)).or_else(ignore_absence).map_err(self.failed())?;
        OsFs.sync_fs(&self.data_dir).map_err(self.failed())?;
        Ok(identity.write(&self.data_dir)?)
    }

    /// Lets the node start although the store's claim is damaged.
    ///
    /// # Errors
    /// [`StartError`] if the disk fails.
    pub fn trust_store(&self, store: &Store) -> Result<(), StartError> {
        super::store::remember(&self.data_dir, store)
    }

    fn failed(&self) -> impl Fn(io::Error) -> StartError {
        |error| StartError::DataDir { path: self.data_dir.clone(), error }
    }
}

/// Describes where the downloaded log in `dir` ends. The backup does not say who has voted later.
fn fork_of(fs: &Arc<dyn Fs>, dir: &Path) -> Result<Fork, SalvageError> {
    let (meta, ends) = (MetaFile::peek(fs, dir)?, salvage::term_ends(fs, dir)?);
    Ok(Fork {
        former_id: meta.identity.group.0.as_bytes().to_vec(),
        term_ends: ends.iter().map(|end| (end.term, end.index)).collect(),
        committed_index: meta.durable.index,
        is_restored: true,
        ..Fork::default()
    })
}

/// Returns the times around each gap after the checkpoint. Without a later message, a gap reaches
/// to `end_ms`.
fn blind_times_ms(rebuilt: &Rebuilt, end_ms: u64) -> Vec<(u64, u64)> {
    let bounds = |time: &BlindTime| (time.from_ms, time.to_ms.unwrap_or(end_ms).max(time.from_ms));
    rebuilt.blind_times.iter().map(bounds).collect()
}

fn ignore_absence(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

impl Drop for RestoreFolder {
    fn drop(&mut self) {
        // The next restore replaces what stays.
        let folder = self.data_dir.join(UNFINISHED);
        if !OsFs.list(&folder).is_ok_and(|names| names.iter().any(|name| name.ends_with(RECEIPT))) {
            let _ = OsFs.remove_dir_all(&folder);
        }
    }
}

//! Lets a group that has permanently lost its majority continue with its surviving replicas
//! ([`ledgermq_dledger::salvage`]). The node must be stopped.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ledgermq_bootstrap::config::{BrokerConfig, GroupConfig};
use ledgermq_broker::connection::ticket::Ticket;
use ledgermq_broker::replica::wall_clock_ms;
use ledgermq_broker_control::balancer::StoredLayout;
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::{LogView, Meta, meta};
use ledgermq_dledger::salvage::{
    self, EntryId, Examined, NewGroup, Recovered, SalvageError, Successor, Survivor, Tail,
};
use ledgermq_dledger::{GroupId, RaftId, inspect};
use ledgermq_placement::Layout;
use ledgermq_state::apply::BrokerMachine;
use ledgermq_state::command::{Command, Fork, NoteRestore};
use ledgermq_state::resume::{QueueEnd, closing_commands, queue_ends};
use ledgermq_state::stamp::BrokerStamper;
use ledgermq_state::store::RocksBudget;
use ledgermq_state::tables::Tables;
use uuid::Uuid;

use super::data_dir::lock_data_dir;
use super::error::StartError;
use super::layer::{SharedOpenState, set_up};

/// Why the surviving replica cannot be inspected or recovered.
#[derive(Debug, thiserror::Error)]
pub enum SurvivorError {
    /// The node is running, or its data folder cannot be used.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The replica's files cannot be salvaged.
    #[error(transparent)]
    Salvage(#[from] SalvageError),
}

/// What a recovery does to the consumers' offsets in the cluster's other Raft groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherOffsets {
    /// The offsets go back to the end of the recovered log, so that lost results are made again.
    Rewind,
    /// The offsets stay.
    Keep,
}

impl OtherOffsets {
    /// Returns the case that the flag `--keep-offsets` chooses.
    pub fn of_flag(keep_offsets: bool) -> OtherOffsets {
        if keep_offsets { OtherOffsets::Keep } else { OtherOffsets::Rewind }
    }
}

/// The locked data folder of a stopped node.
pub struct StoppedNode {
    config: BrokerConfig,
    fs: Arc<dyn Fs>,
    _lock: File,
}

/// A surviving replica that has become a member of a new group.
#[derive(Debug)]
pub struct Refounded {
    /// The Raft id of the new group's first member.
    pub first_id: RaftId,
    /// The last of the closing entries.
    pub last: EntryId,
    /// Store time of the group's last message, or 0 if it has none.
    pub last_store_ms: u64,
    /// The time to which the other groups take their consumers back, if they do.
    pub rewind_to_ms: Option<u64>,
    /// The end of each queue.
    pub queue_ends: Vec<QueueEnd>,
    /// The bound on the standby site's lag at the end of the log.
    pub lag_max_ms: Option<u64>,
}

impl StoppedNode {
    /// Locks the data folder of `config`.
    ///
    /// # Errors
    /// [`SurvivorError`] if the node is running, or a replica needs a newer release.
    pub fn lock(config: &BrokerConfig) -> Result<StoppedNode, SurvivorError> {
        let node = StoppedNode { _lock: lock_data_dir(&config.data_dir)?, config: config.clone(), fs: Arc::new(OsFs) };
        config.groups.iter().try_for_each(|group| super::levels::check(&node.dir(group)))?;
        Ok(node)
    }

    /// Runs [`salvage::examine`], and adds the replica's copy of the layout and its format level.
    /// Returns `None` if the node has lost the replica's folder.
    ///
    /// # Errors
    /// [`SurvivorError`] if the replica's files cannot be used.
    pub fn examine(&self, group: &GroupConfig) -> Result<Option<(Examined, Layout, u32)>, SurvivorError> {
        let (dir, state) = (self.dir(group), self.state(group));
        if !self.fs.try_exists(&dir.join(meta::FILE_NAME)).map_err(failed(&dir))? {
            return Ok(None);
        }
        let examined = salvage::examine(&self.fs, &dir, |meta, view| state.open(meta, view))?;
        let layout = StoredLayout::of(&state.tables()).decode().ok().flatten();
        Ok(Some((examined, layout.unwrap_or_default(), state.tables().level())))
    }

    /// Runs [`salvage::read_tail`].
    ///
    /// # Errors
    /// [`SurvivorError`] if the log cannot be read.
    pub fn read_tail(
        &self,
        group: &GroupConfig,
        survivors: &[[EntryId; 2]],
        bytes_max: u64,
    ) -> Result<Tail, SurvivorError> {
        Ok(salvage::read_tail(&self.fs, &self.dir(group), survivors, bytes_max)?)
    }

    /// Returns the chain of the entry `index`, if the replica's log has that entry.
    ///
    /// # Errors
    /// [`SurvivorError`] if the log cannot be read.
    pub fn chain_at(&self, group: &GroupConfig, index: u64) -> Result<Option<u32>, SurvivorError> {
        let mut first = None;
        let mut take_first = |dumped: inspect::DumpedFrame<'_>| {
            first = Some(dumped.frame.at);
            ControlFlow::Break(())
        };
        inspect::dump(&self.fs, &self.dir(group), index, &mut take_first).map_err(SalvageError::from)?;
        Ok(first.filter(|at| at.index == index).map(|at| at.chain))
    }

    /// Returns the Raft index at which each of the log's last terms ends, by term.
    ///
    /// # Errors
    /// [`SurvivorError`] if the log cannot be read.
    pub fn term_ends(&self, group: &GroupConfig) -> Result<BTreeMap<u64, u64>, SurvivorError> {
        Ok(salvage::term_ends(&self.fs, &self.dir(group))?.into_iter().map(|end| (end.term, end.index)).collect())
    }

    /// Runs [`salvage::level`].
    ///
    /// # Errors
    /// [`SurvivorError`] if the tail does not fit, or the disk fails.
    pub fn level(&self, group: &GroupConfig, tail: (u64, &[u8]), goal: EntryId) -> Result<(), SurvivorError> {
        let state = self.state(group);
        Ok(salvage::level(&self.fs, &self.dir(group), tail, goal, |meta, view| state.open(meta, view))?)
    }

    /// Makes the replica, whose log ends with `last`, the member at position `own` of `new`. The
    /// closing commands come from the replica's state, and record the `fork`.
    ///
    /// # Errors
    /// [`SurvivorError`] if the log cannot be applied, or the disk fails.
    pub fn refound(
        &self,
        group: &GroupConfig,
        (last, fork): (EntryId, Fork),
        (mut new, own): (NewGroup, usize),
        others: OtherOffsets,
    ) -> Result<Refounded, SurvivorError> {
        let (dir, state) = (self.dir(group), self.state(group));
        self.pause_retention(group)?;
        salvage::detach(&self.fs, &dir, &new, last)?;
        salvage::apply_log(&self.fs, &dir, |meta, view| state.open(meta, view))?;
        let note = NoteRestore { fork: Some(fork), ..state.note(new.origin.recovered_ms, others) };
        let rewind_to_ms = note.rewind_to_ms;
        new.commands = state.closing_commands(note);
        let (first_id, last) = salvage::refound(&self.fs, &dir, &new, own, |meta, view| state.open(meta, view))?;
        let tables = state.tables();
        Ok(Refounded {
            first_id,
            last: last.into(),
            last_store_ms: tables.last_store_ms(),
            rewind_to_ms,
            queue_ends: queue_ends(&tables),
            lag_max_ms: StoredLayout::of(&tables).decode().ok().flatten().and_then(|layout| layout.lag_max_ms()),
        })
    }

    /// Makes the replica's group pause its deletion by age.
    ///
    /// # Errors
    /// [`SurvivorError`] if the disk fails.
    pub fn pause_retention(&self, group: &GroupConfig) -> Result<(), SurvivorError> {
        let dir = self.dir(group);
        Ok(super::restored::mark(&dir, super::restored::Pause::Timed).map_err(failed(&dir))?)
    }

    fn dir(&self, group: &GroupConfig) -> PathBuf {
        self.config.data_dir.join(&group.name)
    }

    fn state<'a>(&'a self, group: &'a GroupConfig) -> OfflineState<'a> {
        OfflineState { config: &self.config, group, opened: SharedOpenState::default() }
    }
}

/// The applied state of a stopped replica, which a recovery opens several times.
struct OfflineState<'a> {
    config: &'a BrokerConfig,
    group: &'a GroupConfig,
    opened: SharedOpenState,
}

impl OfflineState<'_> {
    fn open(&self, meta: &Meta, view: &LogView) -> Result<(BrokerStamper<Ticket>, BrokerMachine), String> {
        // RocksDB keeps its folder locked while the handles of an earlier opening exist.
        *self.opened.lock() = None;
        // A recovery changes the replica's Raft id before the config has the new one.
        let group = GroupConfig { raft_id: meta.identity.raft_id, ..self.group.clone() };
        let (mut setup, parts) = set_up(self.config, &group, &RocksBudget::default());
        let layer = (setup.layer)(meta, view)?;
        *self.opened.lock() = parts.opened.lock().take();
        Ok(layer)
    }

    fn tables(&self) -> Arc<Tables> {
        Arc::clone(&self.opened.lock().as_ref().expect("an open log has opened its state").tables)
    }

    /// Describes a recovery at `at_ms`.
    fn note(&self, at_ms: u64, others: OtherOffsets) -> NoteRestore {
        let complete_until_ms = self.tables().last_store_ms();
        let trail = self.opened.lock().as_ref().and_then(|state| state.timers.trail().ok());
        // A deposed leader may have stamped the last message, so the trail's end counts first.
        let surely_ms = trail.map(|trail| trail.end_ms()).filter(|end_ms| *end_ms > 0).unwrap_or(complete_until_ms);
        let rewind_to_ms = (others == OtherOffsets::Rewind).then_some(surely_ms.min(at_ms));
        NoteRestore { complete_until_ms, at_ms, rewind_to_ms, ..NoteRestore::default() }
    }

    /// Returns the encoded closing commands of a recovery.
    fn closing_commands(&self, note: NoteRestore) -> Vec<Bytes> {
        closing_commands(&self.tables(), None, note).iter().map(Command::encode).collect()
    }
}

fn failed(dir: &Path) -> impl Fn(std::io::Error) -> StartError {
    |error| StartError::DataDir { path: dir.to_owned(), error }
}

/// Reports what this node's replica of the group holds, without changing anything.
///
/// # Errors
/// [`SurvivorError`] if the node is running, or its data folder or the replica's files cannot be
/// used.
pub fn survivor(config: &BrokerConfig, group: &GroupConfig) -> Result<Survivor, SurvivorError> {
    let node = StoppedNode::lock(config)?;
    Ok(salvage::look(&node.fs, &node.dir(group))?)
}

/// Makes this node's replica the only member of its group, and gives the group a new id. Unless
/// `is_copy` is set, the new group stops the members of the old one.
///
/// # Errors
/// [`SurvivorError`] if the node is running, or its data folder or the replica's files cannot be
/// used. The call may be repeated.
pub fn unsafe_recover(
    config: &BrokerConfig,
    group: &GroupConfig,
    new_id: Uuid,
    is_copy: bool,
    others: OtherOffsets,
) -> Result<Recovered, SurvivorError> {
    let node = StoppedNode::lock(config)?;
    let (dir, state) = (node.dir(group), node.state(group));
    node.pause_retention(group)?;
    let now_ms = wall_clock_ms().unsigned_abs();
    let successor = Successor { group: GroupId(new_id), now_ms, is_copy };
    let open = |meta: &Meta, view: &LogView| {
        // The config keeps its Raft id, so it must be the replica's.
        let (found, wanted) = (meta.identity.raft_id, group.raft_id);
        if found != wanted {
            return Err(StartError::Foreign { path: dir.clone(), group: group.name.clone(), found, wanted }.to_string());
        }
        state.open(meta, view)
    };
    Ok(salvage::unsafe_recover(&node.fs, &dir, successor, open, || state.closing_commands(state.note(now_ms, others)))?)
}

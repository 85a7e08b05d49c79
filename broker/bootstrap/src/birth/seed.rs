//! One node during a birth: reads its files, and carries out the steps that [`super::decide`]
//! chooses. The program and the simulation run this same code.
//!
//! A step is durable before the node's answer shows it. Each step may be cut off at any point, and
//! the next start repeats it.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::log::meta::{self, LEVEL};
use ledgermq_dledger::log::{Meta, MetaError, MetaFile};
use uuid::Uuid;

use super::answer::{Answer, Calls, Round, Standing};
use super::decide::{Memory, Step, own_position};
use super::error::BirthError;
use super::files::{Stage, State, StateFile};
use super::plant::{self, Bug};
use super::record::{Promise, Record};
use super::settings::{Home, Outcome, Settings};
use super::view::View;
use super::wait::Wait;
use crate::config::NodeIdentity;

/// The result of one round.
#[derive(Debug)]
pub(super) enum Progress {
    /// The node has taken a step, so its answer may have changed.
    Stepped,
    Waits(Wait),
    /// The node's files are not what it has last read or written, for example because a disk was
    /// mounted. The caller must open the node again.
    FilesChanged,
    Ended(Outcome),
}

/// A node that takes part in a birth, or checks its data folder at a later start.
pub(super) struct Seed {
    fs: Arc<dyn Fs>,
    settings: Settings,
    run: Uuid,
    memory: Memory,
}

impl Seed {
    /// Reads the node's files. `run` identifies this process. An empty data folder without a mark
    /// gets the id `new_id`, durably.
    pub(super) fn open(fs: Arc<dyn Fs>, settings: Settings, run: Uuid, new_id: Uuid) -> Result<Seed, BirthError> {
        if !settings.terms.are_valid() || settings.clients.len() != settings.terms.group_count {
            return Err(BirthError::Settings);
        }
        let home = &settings.home;
        let (birth, mark) = (StateFile::birth(&home.data_dir), StateFile::mark(&home.mark_file));
        let memory = recall(&*fs, home)?;
        let bound = match &memory {
            Some(Memory::Kept { state, .. }) => state.stage.cluster(),
            _ => None,
        };
        match bound {
            None => refuse_data(&*fs, &home.data_dir)?,
            Some((found, _)) if found != settings.terms.cluster => {
                let (data_dir, wanted) = (home.data_dir.clone(), settings.terms.cluster.clone());
                return Err(BirthError::OtherCluster { data_dir, found: found.to_owned(), wanted });
            }
            Some(_) => {}
        }
        // The other seeds must not decide with a node that then fails to write its mark.
        if matches!(memory, None | Some(Memory::Kept { is_marked: false, .. })) {
            mark.prepare(&*fs)?;
        }
        let is_new = memory.is_none();
        let memory = match memory {
            Some(memory) => memory,
            None => {
                let state = State { id: new_id, name: home.name.clone(), stage: Stage::Promised, called_by: None };
                fs.create_dir_all(&home.data_dir).map_err(BirthError::io(&home.data_dir, "data_dir"))?;
                birth.write(&*fs, &state)?;
                Memory::Kept { state, is_marked: false }
            }
        };
        if is_new || !plant::on(Bug::LeftoversNotSynced) {
            mark.sync_path(&*fs)?;
            if matches!(memory, Memory::Kept { .. }) {
                birth.sync_path(&*fs)?;
            }
        }
        Ok(Seed { fs, settings, run, memory })
    }

    /// Returns what this node tells a seed that asks.
    pub(super) fn answer(&self) -> Answer {
        let willing = |id: Uuid, accepted: Option<&Record>| {
            let (name, clients) = (self.settings.home.name.clone(), self.settings.clients.clone());
            let promise = Promise { id, name, level: LEVEL, clients };
            Standing::Willing { promise, terms: self.settings.terms.clone(), accepted: accepted.cloned() }
        };
        let standing = match &self.memory {
            Memory::Lost(mark) => {
                let (cluster, cluster_id) = mark.stage.cluster().expect("a mark names a cluster");
                Standing::Lost { cluster: cluster.to_owned(), cluster_id, record: mark.stage.decision().cloned() }
            }
            Memory::Kept { state: State { id, stage, called_by, .. }, is_marked } => match stage {
                Stage::Promised => willing(*id, None),
                // The other seeds must not decide on a record that this node will never follow.
                Stage::Accepted(_) if called_by.is_some() => willing(*id, None),
                Stage::Decided(record) if *is_marked => Standing::Decided { id: *id, record: record.clone() },
                // A decision counts only with its mark, so that no replica votes before every seed
                // has a mark.
                Stage::Accepted(record) | Stage::Decided(record) => willing(*id, Some(record)),
                Stage::Born(_) | Stage::Enrolled { .. } => {
                    let (cluster, cluster_id) = stage.cluster().expect("a member has a cluster");
                    Standing::Living {
                        id: Some(*id),
                        name: Some(self.settings.home.name.clone()),
                        cluster: cluster.to_owned(),
                        cluster_id,
                        client: None,
                        founded_by_seeds: stage.is_founded_by_seeds(),
                    }
                }
            },
        };
        Answer { run: self.run, standing }
    }

    /// Whether the node is a member with its mark. Such a node starts without any answer.
    pub(super) fn is_settled(&self) -> bool {
        let Memory::Kept { state, is_marked } = &self.memory else { return false };
        *is_marked && matches!(state.stage, Stage::Born(_) | Stage::Enrolled { .. })
    }

    /// Whether the next round asks the seed at position `at`. A settled founder asks only its own
    /// address, to notice that it runs twice. An enrolled node has no recorded address, so it asks
    /// all seeds.
    pub(super) fn asks(&self, at: usize) -> bool {
        match &self.memory {
            Memory::Kept { state, .. } if self.is_settled() => {
                state.stage.decision().is_none_or(|record| own_position(&self.settings, record, state.id) == at)
            }
            _ => true,
        }
    }

    /// Takes the step that follows from `round` and `calls`. `calls` is `None` until the node has
    /// listened long enough. After an error, the node must be opened again.
    pub(super) fn advance(&mut self, round: &Round, calls: Option<&Calls>) -> Result<Progress, BirthError> {
        // A disk that was mounted over the data folder has its own birth file. A step would
        // overwrite that file.
        if recall(&*self.fs, &self.settings.home)?.as_ref() != Some(&self.memory) {
            return Ok(Progress::FilesChanged);
        }
        let view = View { settings: &self.settings, run: self.run, round, calls };
        match view.decide(&self.memory)? {
            Step::Wait(wait) => return Ok(Progress::Waits(wait)),
            Step::End(outcome) => {
                if let Outcome::Founder { record, .. } = &outcome
                    && plant::on(Bug::ReplicaCreatedAgain)
                {
                    let _ = self.create_replicas(record);
                }
                return Ok(Progress::Ended(outcome));
            }
            Step::RememberCall(cluster_id) => {
                self.write(State { called_by: Some(cluster_id), ..self.kept().0.clone() })?;
            }
            Step::Accept(record) => self.store(Stage::Accepted(record))?,
            Step::Decide(record) => {
                self.store(Stage::Decided(record))?;
                self.mark()?;
            }
            Step::Mark => self.mark()?,
            Step::Bear(record) => {
                self.create_replicas(&record)?;
                self.store(Stage::Born(record))?;
            }
        }
        Ok(Progress::Stepped)
    }

    fn kept(&self) -> (&State, bool) {
        match &self.memory {
            Memory::Kept { state, is_marked } => (state, *is_marked),
            Memory::Lost(_) => unreachable!("a node without its disk takes no step"),
        }
    }

    fn store(&mut self, stage: Stage) -> Result<(), BirthError> {
        let old = self.kept().0;
        let is_final = |record| stage.decision() == Some(record);
        assert!(old.stage.decision().is_none_or(is_final), "a decision is permanent");
        assert!(old.called_by.is_none(), "a folder that members have called founds nothing");
        self.write(State { id: old.id, name: self.settings.home.name.clone(), stage, called_by: None })
    }

    fn write(&mut self, state: State) -> Result<(), BirthError> {
        let is_marked = self.kept().1;
        StateFile::birth(&self.settings.home.data_dir).write(&*self.fs, &state)?;
        self.memory = Memory::Kept { state, is_marked };
        Ok(())
    }

    fn mark(&mut self) -> Result<(), BirthError> {
        let (home, state) = (&self.settings.home, self.kept().0.clone());
        StateFile::mark(&home.mark_file).write(&*self.fs, &State { name: home.name.clone(), ..state.clone() })?;
        self.memory = Memory::Kept { state, is_marked: true };
        Ok(())
    }

    /// Creates this node's replicas. Only the stage `decided` leads here, and no replica is opened
    /// in that stage, so a missing replica has never voted (invariant B2).
    fn create_replicas(&self, record: &Record) -> Result<(), BirthError> {
        let place = record.own_place(self.kept().0.id);
        let (fs, data_dir) = (&self.fs, &self.settings.home.data_dir);
        for blueprint in record.replicas(place) {
            let dir = data_dir.join(&blueprint.name);
            match blueprint.create_on(fs, data_dir) {
                Err(MetaError::Exists(_)) if plant::on(Bug::LeftoversNotSynced) => {}
                Err(MetaError::Exists(_)) => {
                    if MetaFile::peek(fs, &dir)?
                        != Meta::new(blueprint.identity(), blueprint.format, blueprint.founders)
                    {
                        return Err(BirthError::UsedReplica(dir));
                    }
                    fs.sync_dir(&dir).map_err(BirthError::io(&dir, "data_dir"))?;
                }
                created => created?,
            }
        }
        // `replica::create` does not sync the name of a folder that an interrupted run has created.
        fs.sync_dir(data_dir).map_err(BirthError::io(data_dir, "data_dir"))
    }
}

/// Records that the data folder has entered an existing cluster: see [`super::enrol`].
pub(super) fn enrol(
    fs: &dyn Fs,
    home: &Home,
    cluster: &str,
    cluster_id: Uuid,
    founded_by_seeds: bool,
) -> Result<(), BirthError> {
    let (birth, mark) = (StateFile::birth(&home.data_dir), StateFile::mark(&home.mark_file));
    let cluster_of = |state: &State| state.stage.cluster().map(|(_, id)| id);
    match birth.read(fs)?.as_ref().and_then(cluster_of) {
        Some(found) if found == cluster_id => return Ok(()),
        Some(found) => return Err(BirthError::Taken { data_dir: home.data_dir.clone(), found, wanted: cluster_id }),
        None => {}
    }
    // The folder inherits the id of the lost disk. If that disk was only mounted late, it still
    // matches the mark.
    let id = mark.read(fs)?.filter(|old| cluster_of(old) == Some(cluster_id)).map_or_else(Uuid::new_v4, |old| old.id);
    let stage = Stage::Enrolled { cluster: cluster.to_owned(), cluster_id, founded_by_seeds };
    let state = State { id, name: home.name.clone(), stage, called_by: None };
    for file in [mark, birth] {
        file.prepare(fs)?;
        file.write(fs, &state)?;
        file.sync_path(fs)?;
    }
    Ok(())
}

/// Reads the birth file and the mark. Returns `None` if neither exists.
fn recall(fs: &dyn Fs, home: &Home) -> Result<Option<Memory>, BirthError> {
    let state = StateFile::birth(&home.data_dir).read(fs)?;
    let mark = StateFile::mark(&home.mark_file).read(fs)?;
    let is_bound = state.as_ref().is_some_and(|state| state.stage.cluster().is_some());
    match (state, mark.filter(|_| is_bound || !plant::on(Bug::MarkIgnored))) {
        (state, None) => Ok(state.map(|state| Memory::Kept { state, is_marked: false })),
        (Some(state), Some(mark)) if is_bound => {
            if state.id != mark.id || state.stage.cluster() != mark.stage.cluster() {
                let (data_dir, mark_file) = (home.data_dir.clone(), home.mark_file.clone());
                return Err(BirthError::Foreign { data_dir, mark_file, maker: state.name, marked: mark.name });
            }
            Ok(Some(Memory::Kept { state, is_marked: mark.name == home.name }))
        }
        (_, Some(mark)) => Ok(Some(Memory::Lost(mark))),
    }
}

/// Fails if the data folder holds a replica or a node's identity file.
fn refuse_data(fs: &dyn Fs, data_dir: &Path) -> Result<(), BirthError> {
    let failed = BirthError::io(data_dir, "data_dir");
    let names = match fs.list(data_dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        names => names.map_err(&failed)?,
    };
    // Only root may look into `lost+found`.
    for found in names.into_iter().filter(|name| name != "lost+found") {
        let is_replica = match fs.try_exists(&data_dir.join(&found).join(meta::FILE_NAME)) {
            Err(error) if error.kind() == ErrorKind::NotADirectory => false,
            exists => exists.map_err(&failed)?,
        };
        if is_replica || found == NodeIdentity::FILE {
            return Err(BirthError::Occupied { data_dir: data_dir.to_owned(), found });
        }
    }
    Ok(())
}

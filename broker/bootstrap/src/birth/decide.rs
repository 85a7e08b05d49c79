//! The rules of a birth: chooses a node's next step from its files, one round of answers and the
//! calls. The rules use no disk, network or clock, and no answer of an earlier round.

use uuid::Uuid;

use super::answer::Standing;
use super::error::BirthError;
use super::files::{Stage, State};
use super::plant::{self, Bug};
use super::record::{Promise, Record};
use super::settings::{Outcome, Outsider, Settings};
use super::view::{Living, View};
use super::wait::Wait;

/// What a node's two files say together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Memory {
    /// The birth file's content. `is_marked` tells whether the mark confirms that this node, under
    /// its present name, has made the folder.
    Kept { state: State, is_marked: bool },
    /// The mark's content. The data folder is empty, or older than the mark.
    Lost(State),
}

/// What a node does after a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Wait(Wait),
    /// Store that members of this cluster have called.
    RememberCall(Uuid),
    /// Store the stage `accepted`.
    Accept(Record),
    /// Store the stage `decided`, then the mark.
    Decide(Record),
    /// Store the missing mark.
    Mark,
    /// Create the replicas, then store the stage `born`.
    Bear(Record),
    End(Outcome),
}

/// Returns the position in `seeds` at which the founder with this folder must find itself. An
/// operator may have reordered the list, or replaced the addresses, since the birth.
pub(super) fn own_position(settings: &Settings, record: &Record, id: Uuid) -> usize {
    let place = record.own_place(id);
    settings.terms.seeds.iter().position(|seed| *seed == record.terms.seeds[place]).unwrap_or(place)
}

impl View<'_> {
    /// Chooses the next step.
    pub(super) fn decide(&self, memory: &Memory) -> Result<Step, BirthError> {
        assert_eq!(self.round.len(), self.settings.terms.seeds.len(), "a round has one entry for each seed");
        let (state, is_marked) = match memory {
            Memory::Lost(mark) => return Ok(self.without_disk(mark)),
            Memory::Kept { state, is_marked } => (state, *is_marked),
        };
        match &state.stage {
            Stage::Promised => self.before_decision(state, None),
            Stage::Accepted(record) => self.before_decision(state, Some(record)),
            Stage::Decided(record) => Ok(match self.check_address(state, record)? {
                Some(wait) => Step::Wait(wait),
                None if !is_marked => Step::Mark,
                None => self.after_decision(record).map_or_else(Step::Wait, |()| Step::Bear(record.clone())),
            }),
            Stage::Born(record) if is_marked => {
                self.refuse_twin(state, |_, _| true)?;
                Ok(Step::End(Outcome::Founder { record: record.clone(), place: record.own_place(state.id) }))
            }
            Stage::Born(record) => Ok(self.check_address(state, record)?.map_or(Step::Mark, Step::Wait)),
            Stage::Enrolled { cluster_id, .. } if is_marked => {
                self.refuse_twin(state, |_, _| true)?;
                Ok(Step::End(Outcome::Member { cluster_id: *cluster_id }))
            }
            // Such a node need not be a seed, so only its name can tell it from a copy.
            Stage::Enrolled { .. } if state.name != self.settings.home.name => Err(self.copied(state)),
            Stage::Enrolled { .. } => self.refuse_twin(state, |_, _| true).map(|()| Step::Mark),
        }
    }

    /// A node with a mark and without its data never founds, and never votes as its former self.
    fn without_disk(&self, mark: &State) -> Step {
        let (cluster, cluster_id) = mark.stage.cluster().expect("a mark names a cluster");
        let (data_dir, mark_file) = (self.settings.home.data_dir.clone(), self.settings.home.mark_file.clone());
        match self.living().into_iter().find(|it| it.cluster_id == cluster_id) {
            Some(member) => self.outsider(cluster_id, format!(
                "{} holds no data, but the mark {} says that this node belongs to cluster {cluster:?}, which runs at \
                 {}: mount the data disk. A node that has lost its disk never votes as its former self",
                data_dir.display(), mark_file.display(), member.address
            )),
            None => Step::Wait(Wait::OwnDiskMissing { data_dir, mark_file, cluster: cluster.to_owned(), cluster_id }),
        }
    }

    fn before_decision(&self, state: &State, accepted: Option<&Record>) -> Result<Step, BirthError> {
        let has_twin = self.others().any(|(_, standing)| standing.id() == Some(state.id));
        if has_twin && state.name != self.settings.home.name {
            return Err(self.copied(state));
        }
        if let Some(member) = self.living().first() {
            // A silent seed stops a founding, but a silent caller does not.
            if !member.is_seed && state.called_by.is_none() && !plant::on(Bug::CallForgotten) {
                return Ok(Step::RememberCall(member.cluster_id));
            }
            let is_trusted = plant::on(Bug::OldFolderTrusted) && state.called_by.is_none();
            return Ok(match accepted.filter(|it| is_trusted && it.cluster_id() == member.cluster_id) {
                Some(record) => Step::Decide(record.clone()),
                None => self.beside_living(member),
            });
        }
        Ok(self.agree_if_uncalled(state, accepted).unwrap_or_else(Step::Wait))
    }

    /// Takes a step towards a decision only if no sign of a running cluster has reached this folder
    /// (invariant B4).
    fn agree_if_uncalled(&self, state: &State, accepted: Option<&Record>) -> Result<Step, Wait> {
        if let Some(cluster_id) = state.called_by {
            return Err(Wait::CallersSilent { data_dir: self.settings.home.data_dir.clone(), cluster_id });
        }
        // A seed's answer names a mistake more exactly than a stranger's call.
        let step = self.agree(state.id, accepted)?;
        self.all_calls()?.stranger.map_or(Ok(step), |from| Err(Wait::Claimed(from)))
    }

    /// A cluster runs only after each seed has decided or has lost its promise. An undecided folder
    /// is therefore no founder, even if the record has its promise: it may be an old copy of a
    /// folder that has voted since.
    fn beside_living(&self, member: &Living<'_>) -> Step {
        let (address, cluster, cluster_id) = (member.address.clone(), member.cluster, member.cluster_id);
        if let Some(other) = self.living().into_iter().find(|it| it.cluster_id != cluster_id) {
            return Step::Wait(Wait::TwoClusters(address, other.address));
        }
        if cluster != self.settings.terms.cluster {
            return Step::Wait(Wait::OtherCluster { seed: address, cluster: cluster.to_owned(), cluster_id });
        }
        self.outsider(
            cluster_id,
            format!(
                "cluster {cluster:?} runs already at {address}, and {} holds no replica of it: if this node has a data \
                 disk, mount it. A node without data founds nothing beside a running cluster",
                self.settings.home.data_dir.display()
            ),
        )
    }

    /// Moves an undecided node towards a decision. Each step needs the answers of all seeds.
    fn agree(&self, id: Uuid, accepted: Option<&Record>) -> Result<Step, Wait> {
        let terms = &self.settings.terms;
        if let Some((at, record)) = self.answers().find_map(|(at, standing)| Some((at, standing.decision()?))) {
            return self.adopt(id, at, record);
        }
        let mut offers: Vec<(&Promise, Option<&Record>)> = Vec::new();
        for (at, standing) in self.answers() {
            match standing {
                Standing::Willing { promise, terms: theirs, accepted } => match terms.difference(theirs) {
                    Some(difference) => return Err(Wait::Differs { seed: self.seed(at), difference }),
                    None => offers.push((promise, accepted.as_ref())),
                },
                other => return Err(self.bound_elsewhere(at, other)),
            }
        }
        let all = self.all_seeds()?;
        let record = Record { terms: terms.clone(), promises: offers.iter().map(|(it, _)| (*it).clone()).collect() };
        self.found_at().filter(|at| record.promises[*at].id == id).ok_or(Wait::NoSeed)?;
        self.check_founders(&record, &all)?;
        assert!(record.is_valid(), "valid answers on equal terms make a valid record");
        if plant::on(Bug::NoAcceptance) {
            return Ok(Step::Decide(record));
        }
        if accepted != Some(&record) {
            return Ok(Step::Accept(record));
        }
        let behind = offers.iter().enumerate().filter(|(_, (_, theirs))| *theirs != Some(&record));
        let behind: Vec<String> = behind.map(|(at, _)| self.seed(at)).collect();
        if behind.is_empty() { Ok(Step::Decide(record)) } else { Err(Wait::Unconfirmed(behind)) }
    }

    /// Follows the decision of the seed at `at`, if its record has this folder's promise.
    fn adopt(&self, id: Uuid, at: usize, record: &Record) -> Result<Step, Wait> {
        let Some(place) = record.place_of(id) else {
            let keeper = self.answers().find(|(_, standing)| matches!(standing, Standing::Decided { .. }));
            return Err(match keeper {
                Some((at, _)) if record.terms == self.settings.terms => Wait::DecidedWithout { seed: self.seed(at) },
                _ => self.bound_elsewhere(at, self.standing(at).expect("the seed has answered")),
            });
        };
        if let Some(difference) = self.settings.terms.difference(&record.terms) {
            return Err(Wait::Changed(difference));
        }
        if let Some((other, _)) = self.answers().find(|(_, it)| it.decision().is_some_and(|theirs| theirs != record)) {
            return Err(Wait::TwoClusters(self.seed(at), self.seed(other)));
        }
        // A silent seed may be running, and then this folder is an old copy.
        self.all_seeds()?;
        match self.found_at().ok_or(Wait::NoSeed)? {
            found if found == place => Ok(Step::Decide(record.clone())),
            found => Err(Wait::SameFolder(self.seed(place), self.seed(found))),
        }
    }

    /// Succeeds if the replicas may vote: the cluster runs already, or no promise in the record can
    /// still go into another cluster (invariant B1).
    fn after_decision(&self, record: &Record) -> Result<(), Wait> {
        let cluster_id = record.cluster_id();
        if self.living().iter().any(|it| it.cluster_id == cluster_id) || plant::on(Bug::BornAlone) {
            return Ok(());
        }
        self.all_calls()?;
        if let Some(member) = self.living().iter().find(|it| !it.is_seed) {
            return Err(Wait::OlderCluster { member: member.title(), cluster_id: member.cluster_id });
        }
        if let Some(difference) = self.settings.terms.difference(&record.terms) {
            return Err(Wait::Changed(difference));
        }
        let (mut behind, mut gone) = (Vec::new(), Vec::new());
        for (at, standing) in self.answers() {
            let has_promise = standing.id() == Some(record.promises[at].id);
            match standing {
                Standing::Willing { .. } if has_promise => behind.push(self.seed(at)),
                Standing::Willing { terms, .. } => match record.terms.difference(terms) {
                    Some(difference) => return Err(Wait::Differs { seed: self.seed(at), difference }),
                    None => gone.push(self.seed(at)),
                },
                Standing::Decided { .. } if has_promise && standing.decision() == Some(record) => {}
                Standing::Lost { cluster_id: theirs, .. } if *theirs == cluster_id => gone.push(self.seed(at)),
                Standing::Decided { .. } if standing.decision() == Some(record) => gone.push(self.seed(at)),
                other => return Err(self.bound_elsewhere(at, other)),
            }
        }
        self.all_seeds()?;
        if gone.len() * 2 >= record.promises.len() {
            return Err(Wait::NoMajority(gone));
        }
        if behind.is_empty() { Ok(()) } else { Err(Wait::Unconfirmed(behind)) }
    }

    /// Checks that the founder's address leads to this process, which tells the folder from a copy
    /// on another node (invariant B3). Returns the reason to wait, if the round proves neither.
    fn check_address(&self, state: &State, record: &Record) -> Result<Option<Wait>, BirthError> {
        if plant::on(Bug::CopyTrusted) {
            return Ok(None);
        }
        let own = own_position(self.settings, record, state.id);
        self.refuse_twin(state, |at, standing| at == own || matches!(standing, Standing::Living { .. }))?;
        let seed = record.terms.seeds[record.own_place(state.id)].clone();
        // A founder may change its name or its address. A folder on a node with both changed is a
        // copy.
        let has_name = state.name == self.settings.home.name;
        let is_at_own = self.heard().any(|(at, heard)| at == own && heard.answer.run == self.run);
        if is_at_own && (has_name || self.seed(own) == seed) {
            return Ok(None);
        }
        if self.found_at().is_some() && !has_name {
            return Err(self.copied(state));
        }
        Ok(Some(Wait::OwnAddress { data_dir: self.settings.home.data_dir.clone(), maker: state.name.clone(), seed }))
    }

    /// Fails if another process answers with this folder's id, and `counts` for that answer.
    fn refuse_twin(&self, state: &State, counts: impl Fn(usize, &Standing) -> bool) -> Result<(), BirthError> {
        match self.others().find(|(at, standing)| standing.id() == Some(state.id) && counts(*at, standing)) {
            None => Ok(()),
            Some((at, _)) => Err(BirthError::Twin {
                data_dir: self.settings.home.data_dir.clone(),
                maker: state.name.clone(),
                seed: self.seed(at),
            }),
        }
    }

    /// Returns the reason to wait for a seed that is bound to a cluster without this node.
    fn bound_elsewhere(&self, at: usize, standing: &Standing) -> Wait {
        match standing {
            Standing::Lost { cluster, cluster_id, .. } => {
                Wait::DiskMissing { seed: self.seed(at), cluster: cluster.clone(), cluster_id: *cluster_id }
            }
            Standing::Living { cluster, cluster_id, .. } => self.other_cluster(at, cluster, *cluster_id),
            Standing::Decided { record, .. } => self.other_cluster(at, &record.terms.cluster, record.cluster_id()),
            Standing::Willing { .. } => unreachable!("a willing seed is bound to no cluster"),
        }
    }

    fn other_cluster(&self, at: usize, cluster: &str, cluster_id: Uuid) -> Wait {
        Wait::OtherCluster { seed: self.seed(at), cluster: cluster.to_owned(), cluster_id }
    }

    fn outsider(&self, cluster_id: Uuid, reason: String) -> Step {
        let members: Vec<Living<'_>> = self.living().into_iter().filter(|it| it.cluster_id == cluster_id).collect();
        let own_seed = self.found_at().map(|at| self.seed(at));
        let clients = members.iter().filter_map(|it| it.client.map(str::to_owned)).collect();
        let obstacle = self.check_newcomer(cluster_id).err().map(|wait| wait.to_string());
        let founded_by_seeds = members.iter().any(|it| it.founded_by_seeds);
        Step::End(Outcome::Outsider(Outsider { cluster_id, founded_by_seeds, own_seed, clients, reason, obstacle }))
    }

    fn copied(&self, state: &State) -> BirthError {
        BirthError::Copied { data_dir: self.settings.home.data_dir.clone(), maker: state.name.clone() }
    }
}

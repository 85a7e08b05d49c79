//! Judges a simulated birth. The checker sees only what happens to the machines and what they show
//! to the outside: promises, clusters that run, and votes. It knows no rule of the protocol.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Violation {
    /// Two clusters have run, and this machine founded both although it could remember the first.
    FoundedTwice { machine: usize },
    /// This machine has founded a cluster although a member of another one ran and reached it.
    FoundedBeside { machine: usize },
    /// A replica runs without a vote that it has cast.
    VoteLost { machine: usize },
    /// Two machines have run the same replica.
    ReplicaTwice { machines: (usize, usize) },
    /// The faults have ended and a founding was possible, but this machine does not run.
    Stuck { machine: usize },
}

/// What has happened to one machine.
#[derive(Debug, Clone, Default)]
struct History {
    /// Whether the machine has shown a decision, and nobody has deleted its mark since.
    owes_mark: bool,
    /// Number of times that the data folder was taken away, even for a while.
    folder_losses: u32,
    /// Number of times that the machine was left without its folder and without a mark.
    amnesias: u32,
    /// Whether files were destroyed, or were missing when no mark could make the machine wait.
    is_damaged: bool,
    /// Whether the whole machine has returned to an earlier state.
    is_rolled_back: bool,
}

/// The last vote of one replica.
struct Vote {
    machine: usize,
    term: u64,
    /// The machines that have heard any vote of the replica, each with its `folder_losses` then.
    witnesses: BTreeSet<(usize, u32)>,
}

pub(super) struct Checker {
    machines: Vec<History>,
    /// For each machine and promise, the machine's `amnesias` when it first showed the promise.
    promises: BTreeMap<(usize, Uuid), u32>,
    /// The founders of each cluster that has run: the machines with their promises.
    clusters: BTreeMap<Uuid, Vec<(usize, Uuid)>>,
    votes: BTreeMap<Uuid, Vote>,
    /// The clusters of which any machine has shown that they live.
    living: BTreeSet<Uuid>,
    /// The machines and promises that have reported a running cluster without a living seed, each
    /// with its `folder_losses` then.
    informed: BTreeMap<(usize, Uuid), u32>,
    /// Whether a lost folder is lost for good. A returning folder may have been given up already.
    pub(super) folders_never_return: bool,
}

impl Checker {
    pub(super) fn new(machine_count: usize) -> Checker {
        let machines = vec![History::default(); machine_count];
        Checker {
            machines,
            promises: BTreeMap::new(),
            clusters: BTreeMap::new(),
            votes: BTreeMap::new(),
            living: BTreeSet::new(),
            informed: BTreeMap::new(),
            folders_never_return: false,
        }
    }

    pub(super) fn shows_life(&mut self, cluster_id: Uuid) {
        self.living.insert(cluster_id);
    }

    /// A machine has reported a running cluster, of which no seed has told it.
    pub(super) fn knows_of_cluster(&mut self, machine: usize, promise: Uuid) {
        if self.folders_never_return {
            self.informed.insert((machine, promise), self.machines[machine].folder_losses);
        }
    }

    /// A machine has created its replicas. Members of the clusters `callers` have run and reached
    /// it for the whole life of its process, so it must not be the first of another cluster.
    pub(super) fn is_born(&self, machine: usize, cluster_id: Uuid, callers: &[Uuid]) -> Result<(), Violation> {
        if self.living.contains(&cluster_id) || callers.is_empty() {
            Ok(())
        } else {
            Err(Violation::FoundedBeside { machine })
        }
    }

    pub(super) fn shows_promise(&mut self, machine: usize, id: Uuid) {
        self.promises.entry((machine, id)).or_insert(self.machines[machine].amnesias);
    }

    pub(super) fn shows_decision(&mut self, machine: usize) {
        self.machines[machine].owes_mark = true;
    }

    /// Another folder takes the data folder's place: for good, or until a disk is mounted.
    pub(super) fn loses_folder(&mut self, machine: usize, is_final: bool) {
        let history = &mut self.machines[machine];
        history.folder_losses += 1;
        history.amnesias += u32::from(!history.owes_mark);
        history.is_damaged |= is_final || !history.owes_mark;
    }

    /// `has_folder` tells whether the machine has never lost its folder for good, and sees it now.
    pub(super) fn loses_mark(&mut self, machine: usize, has_folder: bool) {
        let history = &mut self.machines[machine];
        history.owes_mark = false;
        history.amnesias += u32::from(!has_folder);
        history.is_damaged |= !has_folder;
    }

    pub(super) fn rolls_back(&mut self, machine: usize) {
        self.machines[machine].is_rolled_back = true;
    }

    pub(super) fn is_damaged(&self, machine: usize) -> bool {
        self.machines[machine].is_damaged
    }

    pub(super) fn cluster_count(&self) -> usize {
        self.clusters.len()
    }

    /// A machine starts to run a cluster. Two clusters may share a founder only if that machine has
    /// lost both its folder and its mark. A folder that has known of a running cluster founds none.
    pub(super) fn runs(&mut self, cluster_id: Uuid, founders: Vec<(usize, Uuid)>) -> Result<(), Violation> {
        let is_informed = |it: &&(usize, Uuid)| self.informed.get(*it) == Some(&self.machines[it.0].folder_losses);
        if let Some((machine, _)) = founders.iter().find(is_informed) {
            return Err(Violation::FoundedBeside { machine: *machine });
        }
        let earlier = self.clusters.iter().filter(|(id, _)| **id != cluster_id).flat_map(|(_, founders)| founders);
        for first in earlier {
            let machine = first.0;
            let Some(second) = founders.iter().find(|second| second.0 == machine) else { continue };
            if self.machines[machine].amnesias == self.promises[first].min(self.promises[second]) {
                return Err(Violation::FoundedTwice { machine });
            }
        }
        self.clusters.insert(cluster_id, founders);
        Ok(())
    }

    /// A replica has found the term `stored` on its disk, and has voted durably in the next one.
    pub(super) fn votes(
        &mut self,
        machine: usize,
        replica: Uuid,
        stored: u64,
        listeners: &[usize],
    ) -> Result<(), Violation> {
        let vote = self.votes.entry(replica).or_insert(Vote { machine, term: 0, witnesses: BTreeSet::new() });
        if vote.machine != machine {
            return Err(Violation::ReplicaTwice { machines: (vote.machine, machine) });
        }
        if stored < vote.term {
            // Nothing on a machine can reveal that the whole machine was rolled back. Its votes
            // count only while another machine remembers them.
            let remembers = |(witness, losses): &(usize, u32)| self.machines[*witness].folder_losses == *losses;
            if !self.machines[machine].is_rolled_back || vote.witnesses.iter().any(remembers) {
                return Err(Violation::VoteLost { machine });
            }
        }
        vote.term = stored + 1;
        vote.witnesses.extend(listeners.iter().map(|it| (*it, self.machines[*it].folder_losses)));
        Ok(())
    }

    /// Judges the end, long after the last fault. `seeds` holds each seed with the cluster that it
    /// runs. `is_remembered` tells whether any of their disks or marks holds a decision.
    ///
    /// Damage to a minority must not keep the other seeds from running one cluster. Seeds that
    /// remember nothing must found, whatever has happened before.
    pub(super) fn ends(&self, seeds: &[(usize, Option<Uuid>)], is_remembered: bool) -> Result<(), Violation> {
        let intact: Vec<_> = seeds.iter().filter(|(machine, _)| !self.is_damaged(*machine)).collect();
        if !is_remembered {
            return Err(Violation::Stuck { machine: seeds[0].0 });
        }
        match intact.iter().find(|(_, cluster)| cluster.is_none() || *cluster != intact[0].1) {
            Some((machine, _)) if intact.len() * 2 > seeds.len() => Err(Violation::Stuck { machine: *machine }),
            _ => Ok(()),
        }
    }
}

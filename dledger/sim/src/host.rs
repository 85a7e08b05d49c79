//! The simulator's interface to the application layer: how to open it, generate client operations
//! and check their results.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::group::{ReadError, ReadTicket};
use ledgermq_dledger::log::{LogView, Meta};
use ledgermq_dledger::{Outcome, Proposal, RaftId, Stamper, StateMachine};
use rand::rngs::SmallRng;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Name of the check that failed. Shown in failure messages and in the report on deliberately
    /// injected bugs.
    pub checker: &'static str,
    /// Description of what the check observed.
    pub detail: String,
}

impl Violation {
    /// Creates a violation of the check named `checker`.
    pub fn new(checker: &'static str, detail: impl Into<String>) -> Violation {
        Violation { checker, detail: detail.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.detail)
    }
}

/// The way in which a node went down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Death {
    /// The process was killed. Its writes are still in the page cache.
    Killed,
    /// The machine lost power. Unsynced writes may be lost or torn.
    PowerCut,
}

/// The node, disk and log on which an application layer is opened.
pub struct Place<'a> {
    /// Raft id of the node.
    pub node: RaftId,
    /// The node's disk.
    pub fs: &'a Arc<dyn Fs>,
    /// The group's directory on that disk.
    pub dir: &'a Path,
    /// The replica's metadata, including its identity.
    pub meta: &'a Meta,
    /// Read side of the recovered log.
    pub view: &'a LogView,
}

/// A client operation.
pub enum Operation<S: Stamper> {
    /// Proposes an item for the log.
    Propose(Proposal<S>),
    /// Requests a linearizable read (a read barrier). [`Host::read`] is called when it may proceed
    /// or has failed.
    Read(ReadTicket),
}

/// The application layer and its clients. An implementation must take all randomness from the
/// generator that is passed in.
pub trait Host {
    /// Turns proposals into frame payloads.
    type Stamper: Stamper;
    /// The state machine that committed frames are applied to.
    type Machine: StateMachine;
    /// A node's atomic state store, which survives a process restart like its disk.
    type Store;

    /// Whether the host implements [`Host::forget_acknowledged`]. Only then do seeds lose a
    /// majority, and recover a survivor by force.
    const BEARS_LOSSES: bool = false;

    /// Creates the store of a new node.
    fn store(&mut self, node: RaftId, rng: &mut SmallRng) -> Self::Store;

    /// Opens the application layer on a node.
    ///
    /// # Errors
    /// Fails with the reason why the application layer cannot be opened, which fails the
    /// simulation.
    fn open(&mut self, place: Place<'_>, store: &mut Self::Store) -> Result<(Self::Stamper, Self::Machine), String>;

    /// Called when a node dies: the store reverts to its last flush. The node's pending proposals
    /// and reads never get a response.
    fn died(&mut self, node: RaftId, store: &mut Self::Store, death: Death, rng: &mut SmallRng);

    /// Deletes the state of a dead node, if the application layer supports that.
    fn lose_state(&mut self, store: &mut Self::Store) {
        let _ = store;
    }

    /// Returns the next operation that a client sends to `node`. `now_ms` is virtual time.
    fn operation(&mut self, node: RaftId, now_ms: u64, rng: &mut SmallRng) -> Operation<Self::Stamper>;

    /// Returns a harmless proposal that must commit soon after all faults have stopped.
    fn probe(&mut self, rng: &mut SmallRng) -> Proposal<Self::Stamper>;

    /// Called with the outcome of a proposal on `node`. Returns the entry's Raft index if it was
    /// acknowledged as committed.
    ///
    /// # Errors
    /// Fails if the proposal's outcome violates an invariant.
    fn ended(
        &mut self,
        node: RaftId,
        ticket: <Self::Stamper as Stamper>::Ticket,
        outcome: Outcome<<Self::Stamper as Stamper>::Answer>,
    ) -> Result<Option<u64>, Violation>;

    /// Called when a read barrier completes or fails. On success, `machine` has applied everything
    /// up to the index.
    ///
    /// # Errors
    /// Fails if the read's result violates an invariant.
    fn read(
        &mut self,
        node: RaftId,
        ticket: ReadTicket,
        reached: Result<u64, ReadError>,
        machine: &Self::Machine,
    ) -> Result<(), Violation>;

    /// Called when a majority has lost its page caches at once with async flush, or is lost for
    /// good. Acknowledged entries may then be gone, and any entry that was ever proposed may
    /// appear.
    fn forget_acknowledged(&mut self) {}

    /// Checks a state machine that has just applied a batch of entries.
    ///
    /// # Errors
    /// Fails if the state machine's state violates an invariant.
    fn applied(&mut self, node: RaftId, machine: &Self::Machine) -> Result<(), Violation> {
        let _ = (node, machine);
        Ok(())
    }

    /// Runs the final checks, after all members have applied the same log. Called once per member.
    ///
    /// # Errors
    /// Fails if the member's final state violates an invariant.
    fn finish(&mut self, node: RaftId, machine: &Self::Machine, view: &LogView) -> Result<(), Violation>;

    /// Returns the data format level that a release must support to read this command.
    fn level_of_command(&self, command: &[u8]) -> u32 {
        let _ = command;
        1
    }

    /// Returns the workload's event counters.
    fn counters(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}

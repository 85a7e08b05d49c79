//! A replicated counter on three nodes in one process. It survives the stop of its leader.
//!
//! ```sh
//! cargo run -p ledgermq-dledger --example counter [FIRST_PORT]
//! ```
//!
//! The nodes listen on three ports of 127.0.0.1, by default from 17001. Their logs are in a
//! temporary folder. The application's own part is [`Counter`].

#![allow(clippy::print_stdout, reason = "the example prints each step")]

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::group::GroupTuning;
use ledgermq_dledger::log::meta::{GroupFormat, Identity, LEVEL, Member};
use ledgermq_dledger::plain::{Answers, Plain};
use ledgermq_dledger::{
    AppliedState, ApplyError, Frame, FramePos, GroupHandle, GroupId, GroupSetup, MemberAddress, Membership, Node,
    NodeConfig, Outcome, Proposal, RaftId, StateMachine, replica,
};
use tokio::sync::oneshot;
use uuid::Uuid;

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// A record is two numbers of 8 bytes: the number of the request, and the amount to add.
const RECORD_BYTES: usize = 16;

fn main() -> Result<()> {
    let first_port = std::env::args().nth(1).map_or(Ok(17_001), |port| port.parse());
    let first_port = first_port.map_err(|_| "give the first of three free ports, such as 17001")?;
    let folder = tempfile::tempdir()?;
    let group = Group::create(folder.path().to_owned(), first_port)?;
    let mut replicas = vec![group.start(1)?, group.start(2)?, group.start(3)?];

    let leader = add(&replicas, 1, 40)?;
    await_value(&replicas, 40)?;

    let stopped = replicas.remove(leader);
    let raft_id = stopped.handle.raft_id();
    stopped.node.stop()?;
    println!("stopped the leader, node {raft_id}");

    add(&replicas, 2, 2)?;
    await_value(&replicas, 42)?;

    replicas.push(group.start(raft_id)?);
    println!("started node {raft_id} again");
    await_value(&replicas, 42)?;

    for replica in replicas {
        replica.node.stop()?;
    }
    Ok(())
}

/// The state machine. Every replica applies the same records in the same order.
///
/// The state is only in memory, so each start replays the whole log. A larger application stores
/// its state together with `applied`, and lets the log shrink by [`StateMachine::keep_from`].
#[derive(Default)]
struct Counter {
    applied: AppliedState,
    last_request: u64,
    value: u64,
    /// The value after the last batch of frames, which other threads read.
    visible: Arc<AtomicU64>,
}

impl StateMachine for Counter {
    fn apply(&mut self, frame: &Frame) -> Result<(), ApplyError> {
        // Records that were proposed together share a frame.
        for record in frame.payload.as_chunks::<RECORD_BYTES>().0 {
            let mut record = record.as_slice();
            let (request, amount) = (record.get_u64(), record.get_u64());
            // A request that was repeated after a change of leader can be in the log twice.
            if request > self.last_request {
                self.last_request = request;
                self.value = self.value.saturating_add(amount);
            }
        }
        Ok(())
    }

    fn commit_round(&mut self, at: FramePos, membership: Option<&Membership>) -> Result<(), ApplyError> {
        self.applied.at = at;
        if let Some(membership) = membership {
            self.applied.membership = Some(membership.clone());
        }
        self.visible.store(self.value, Ordering::Release);
        Ok(())
    }

    fn applied(&self) -> AppliedState {
        self.applied.clone()
    }

    fn replay_from(&self) -> u64 {
        self.applied.at.index
    }

    fn flush(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }

    fn flush_due(&self) -> bool {
        false
    }

    fn digest(&self) -> Result<u64, ApplyError> {
        Ok(self.value)
    }
}

/// The facts that all nodes must share. A real application keeps them in its config.
struct Group {
    cluster_id: Uuid,
    id: GroupId,
    members: Vec<MemberAddress>,
    folder: PathBuf,
}

/// A running node with its replica of the counter.
struct Replica {
    node: Node<Plain, Counter>,
    handle: GroupHandle<Plain>,
    value: Arc<AtomicU64>,
}

impl Group {
    /// Creates the folders of three replicas. This happens once in the life of a group.
    fn create(folder: PathBuf, first_port: u16) -> Result<Group> {
        let (cluster_id, id) = (Uuid::new_v4(), GroupId(Uuid::new_v4()));
        let founders: Vec<Member> = (1..=3).map(|raft_id| Member { raft_id, replica: Uuid::new_v4() }).collect();
        let fs: Arc<dyn Fs> = Arc::new(OsFs);
        let mut members = Vec::new();
        for &Member { raft_id, replica } in &founders {
            let dir = folder.join(raft_id.to_string());
            std::fs::create_dir(&dir)?;
            let identity = Identity { cluster_id, group: id, replica, raft_id };
            let format = GroupFormat { segment_size: 1 << 20, level: LEVEL };
            replica::create(&fs, &dir, identity, format, founders.clone())?;
            let peer = format!("127.0.0.1:{}", u64::from(first_port) + raft_id - 1);
            // The log only stores the address for clients. The counter has no such port.
            members.push(MemberAddress { raft_id, client: peer.clone(), peer });
        }
        Ok(Group { cluster_id, id, members, folder })
    }

    /// Starts the node of one member.
    fn start(&self, raft_id: RaftId) -> Result<Replica> {
        let config = NodeConfig {
            cluster_id: self.cluster_id,
            listen: self.members[raft_id as usize - 1].peer.parse()?,
            address: self.members[raft_id as usize - 1].peer.clone(),
            peer_tls: None,
            cluster_keys: None,
            side_protocol: None,
            fs: Arc::new(OsFs),
            scrub: None,
            faults: Arc::default(),
        };
        let value = Arc::new(AtomicU64::new(0));
        let visible = Arc::clone(&value);
        let setup = GroupSetup {
            group: self.id,
            dir: self.folder.join(raft_id.to_string()),
            members: self.members.clone(),
            tuning: GroupTuning::default(),
            completions: Box::new(Answers),
            layer: Box::new(move |_, _| Ok((Plain, Counter { visible: Arc::clone(&visible), ..Counter::default() }))),
        };
        let (node, mut handles) = Node::start(config, vec![setup])?;
        Ok(Replica { node, handle: handles.remove(0), value })
    }
}

/// Adds `amount` exactly once. Returns the place in `replicas` of the leader that committed it.
fn add(replicas: &[Replica], request: u64, amount: u64) -> Result<usize> {
    let record = Bytes::from([request.to_be_bytes(), amount.to_be_bytes()].concat());
    let leader = retry("no leader has committed the request", || {
        let leader = replicas.iter().position(|replica| replica.handle.role().serves())?;
        let (ticket, outcome) = oneshot::channel();
        replicas[leader].handle.propose(Proposal { item: record.clone(), ticket, size_hint: RECORD_BYTES }).ok()?;
        // `Answered` means that a majority has the record on disk. After `Unknown`, the record may
        // be committed too. The request's number makes the next try safe.
        (outcome.blocking_recv() == Ok(Outcome::Answered(()))).then_some(leader)
    })?;
    println!("node {} leads, and has added {amount}", replicas[leader].handle.raft_id());
    Ok(leader)
}

/// Waits until every replica shows `value`. A replica applies a record shortly after the commit.
/// For a read that is never stale, await [`GroupHandle::read_barrier`] at the leader first.
fn await_value(replicas: &[Replica], value: u64) -> Result<()> {
    let shows_value = |replica: &Replica| replica.value.load(Ordering::Acquire) == value;
    retry("a replica shows another value", || replicas.iter().all(shows_value).then_some(()))?;
    println!("the counter is {value} on {} nodes", replicas.len());
    Ok(())
}

/// Repeats `attempt` until it succeeds, for at most a minute.
fn retry<T>(problem: &str, mut attempt: impl FnMut() -> Option<T>) -> Result<T> {
    let deadline = Instant::now() + Duration::from_secs(60);
    while Instant::now() < deadline {
        if let Some(result) = attempt() {
            return Ok(result);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Err(problem.into())
}

//! A running group of one member, whose backup a test takes step by step.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::meta::{GroupFormat, Identity, LEVEL, Member};
use ledgermq_dledger::plain::{Answers, Plain};
use ledgermq_dledger::{
    AppliedState, ApplyError, CheckpointFile, Frame, FramePos, GroupId, GroupSetup, LogPos, MemberAddress, Membership,
    Node, NodeConfig, Outcome, Proposal, StateMachine, inspect, replica,
};
use tempfile::TempDir;
use uuid::Uuid;

use crate::backup::inventory::Inventory;
use crate::backup::owners::Cluster;
use crate::backup::tail::Tail;
use crate::backup::{Schedule, Uploader};
use crate::progress::{BackupProgress, Standing};
use crate::restore::{Reader, RestoreError};
use crate::store::Store;

pub(super) const GROUP: GroupId = GroupId(Uuid::from_u128(7));

pub(super) struct Scene {
    pub(super) uploader: Uploader<Plain>,
    pub(super) progress: BackupProgress,
    pub(super) store: Store,
    /// Size of the large file in the next checkpoint.
    pub(super) state_bytes: Arc<AtomicU64>,
    keep_from: Arc<AtomicU64>,
    tail: Tail,
    term: u64,
    node: Option<Node<Plain, Machine>>,
    dir: TempDir,
}

impl Scene {
    pub(super) async fn start() -> Scene {
        Self::on(Store::new(Arc::new(object_store::memory::InMemory::new()))).await
    }

    /// Starts a group with an empty log. Each segment holds five of its records.
    pub(super) async fn on(store: Store) -> Scene {
        let (dir, fs): (_, Arc<dyn Fs>) = (tempfile::tempdir().unwrap(), Arc::new(OsFs));
        let (id, folder, address) = (Uuid::max(), dir.path().join("original"), "127.0.0.1:0".to_owned());
        let identity = Identity { cluster_id: id, group: GROUP, replica: id, raft_id: 1 };
        let format = GroupFormat { segment_size: 16 << 10, level: LEVEL };
        replica::create(&fs, &folder, identity, format, vec![Member { raft_id: 1, replica: id }]).unwrap();
        let machine = Machine::default();
        let Machine { keep_from, state_bytes, .. } = machine.clone();
        let setup = GroupSetup {
            group: GROUP,
            dir: folder,
            members: vec![MemberAddress { raft_id: 1, peer: address.clone(), client: address.clone() }],
            tuning: Default::default(),
            completions: Box::new(Answers),
            layer: Box::new(move |_, _| Ok((Plain, machine.clone()))),
        };
        let (listen, (peer_tls, cluster_keys, side_protocol, scrub, faults)) =
            (address.parse().unwrap(), Default::default());
        let config =
            NodeConfig { cluster_id: id, listen, address, peer_tls, cluster_keys, side_protocol, fs, scrub, faults };
        let (node, mut handles) = tokio::task::block_in_place(|| Node::start(config, vec![setup])).unwrap();
        handles[0].watch_role().wait_for(|role| role.serves()).await.unwrap();
        let schedule = Schedule { checkpoint_interval_ms: u64::MAX, keep_ms: u64::MAX };
        let uploader = Uploader::new(store.clone(), handles.remove(0), schedule, Cluster::default);
        let progress = BackupProgress::default();
        progress.set_standing(Some(Standing::Owner), 0);
        Scene { uploader, progress, store, state_bytes, keep_from, tail: Tail::new(1), term: 1, node: Some(node), dir }
    }

    /// Commits `count` entries. Returns the last index, and a time before any later entry.
    pub(super) async fn append(&self, count: u8) -> (u64, u64) {
        for number in 0..count {
            let (ticket, outcome) = tokio::sync::oneshot::channel();
            self.uploader.log.propose(Proposal { item: vec![number; 3_001].into(), ticket, size_hint: 3_001 }).unwrap();
            assert_eq!(outcome.await.unwrap(), Outcome::Answered(()));
        }
        let index = self.uploader.log.read_barrier().await.unwrap();
        self.uploader.note_commit(index);
        (index, self.moment().await)
    }

    /// Returns the present time, once the clock has clearly passed it.
    async fn moment(&self) -> u64 {
        let ms = self.uploader.now_ms() + 2;
        while self.uploader.now_ms() <= ms + 2 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        ms
    }

    /// Deletes all full segments of the local log.
    pub(super) async fn truncate(&self) {
        let view = self.uploader.log.reader();
        let base = view.layout().base_of(view.published());
        self.keep_from.store(base.0, Ordering::Relaxed);
        while view.first().1 < base {
            self.append(1).await;
        }
    }

    /// Whether a mapping keeps the disk space of a deleted segment.
    pub(super) fn maps_deleted_segment(&self) -> bool {
        let (maps, dir) = (std::fs::read_to_string("/proc/self/maps").unwrap(), self.dir.path().to_str().unwrap());
        maps.lines().any(|line| line.contains(dir) && line.ends_with("(deleted)"))
    }

    pub(super) fn change_leader(&mut self) {
        self.term += 1;
        self.tail = Tail::new(self.term);
    }

    /// Changes to a leader that has just started, and so knows no time of an earlier commit.
    pub(super) fn change_to_restarted_leader(&mut self) {
        let Uploader { log, schedule, .. } = &self.uploader;
        self.uploader = Uploader::new(self.store.clone(), log.clone(), *schedule, Cluster::default);
        self.change_leader();
    }

    /// Runs a round and a pass, and returns the last entry.
    pub(super) async fn back_up(&mut self) -> u64 {
        let index = self.round().await;
        let mut inventory = self.inventory().await;
        self.uploader.mend_damage(&mut inventory, &self.progress).await;
        self.uploader.mend(self.term, &mut inventory, index).await.unwrap();
        self.moment().await;
        index
    }

    pub(super) async fn round(&mut self) -> u64 {
        self.tail.round(&self.uploader, &self.progress).await.unwrap().unwrap().index
    }

    pub(super) async fn inventory(&self) -> Inventory {
        Inventory::list(&self.store, GROUP).await.unwrap()
    }

    pub(super) async fn damage(&self, name: &str) {
        let mut bytes = self.store.get(name).await.unwrap().to_vec();
        bytes[20] ^= 1;
        self.store.put(name, vec![bytes.into()]).await.unwrap();
    }

    pub(super) fn restored(&self) -> PathBuf {
        self.dir.path().join("restored")
    }

    /// Restores a log that must be whole, and returns its last entry.
    pub(super) async fn restore(&self, time_ms: Option<u64>) -> Result<u64, RestoreError> {
        let (tail, shortfalls) = self.restore_as_it_is(time_ms).await?;
        assert!(!shortfalls.contains("lacks"), "{shortfalls}");
        if let Ok(original) = self.uploader.log.reader().find(tail.index) {
            assert_eq!(Some(tail), original);
        }
        Ok(tail.index)
    }

    /// Restores and verifies the log. Returns the last entry, and the restore's report of gaps.
    pub(super) async fn restore_as_it_is(&self, time_ms: Option<u64>) -> Result<(FramePos, String), RestoreError> {
        let mut reader = Reader::open(&self.store, GROUP).await?;
        let cut = reader.cut(time_ms).await?;
        let at_end = reader.shortfalls(cut, time_ms);
        let download = reader.download(cut.index, cut.index, Uuid::max(), &self.restored()).await?;
        let tail = inspect::verify(&(Arc::new(OsFs) as Arc<dyn Fs>), &self.restored()).unwrap().tail;
        Ok((tail, [at_end, download.shortfalls].concat().join("; ")))
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        let _ = tokio::task::block_in_place(|| self.node.take().map(Node::stop));
    }
}

/// Returns the files of a checkpoint, each with the length of the hole at its start.
pub(super) fn state_files(large_bytes: u64) -> [(&'static str, u64, Vec<u8>); 4] {
    let large = (0..large_bytes).map(|at| (at % 251) as u8).collect();
    [("kv/small", 0, vec![1; 50]), ("kv/large", 0, large), ("cq/t/0", 2, vec![0, 0, 3]), ("empty", 0, Vec::new())]
}

#[derive(Clone, Default)]
struct Machine {
    applied: AppliedState,
    keep_from: Arc<AtomicU64>,
    state_bytes: Arc<AtomicU64>,
}

impl StateMachine for Machine {
    fn applied(&self) -> AppliedState {
        self.applied.clone()
    }

    fn replay_from(&self) -> u64 {
        self.applied.at.index
    }

    fn apply(&mut self, _: &Frame) -> Result<(), ApplyError> {
        Ok(())
    }

    fn commit_round(&mut self, at: FramePos, _: Option<&Membership>) -> Result<(), ApplyError> {
        self.applied.at = at;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }

    fn flush_due(&self) -> bool {
        false
    }

    fn keep_from(&self) -> LogPos {
        LogPos(self.keep_from.load(Ordering::Relaxed))
    }

    fn digest(&self) -> Result<u64, ApplyError> {
        Ok(self.applied.at.index)
    }

    fn checkpoint(&mut self, dir: &Path) -> Result<Option<Vec<CheckpointFile>>, ApplyError> {
        let write = |(name, from, content): (&str, u64, Vec<u8>)| {
            std::fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
            std::fs::write(dir.join(name), &content).unwrap();
            CheckpointFile { name: name.to_owned(), from, size: content.len() as u64 }
        };
        Ok(Some(state_files(self.state_bytes.load(Ordering::Relaxed)).map(write).into()))
    }
}

//! Tests of nodes that open and close groups while they run, and of the rate of copies.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::group::TICK;
use ledgermq_dledger::{COPY_RATE_DEFAULT, COPY_RATE_MIN, NodeError};

use super::*;

const FORMAT: GroupFormat = GroupFormat { segment_size: 1 << 20, level: 1 };

type Handle = GroupHandle<Plain>;

/// Nodes that have started without a group.
struct Site {
    cluster_id: Uuid,
    nodes: Vec<(Node<Plain, Memory>, String)>,
    dir: tempfile::TempDir,
    tuning: GroupTuning,
    shelf: Option<Arc<Mutex<AppliedState>>>,
    keep_from: LogPos,
}

/// A group's founders, and the node of each Raft id.
struct Group {
    id: GroupId,
    born: Vec<Member>,
    places: BTreeMap<u64, usize>,
}

impl Site {
    fn start(size: usize) -> Site {
        let cluster_id = Uuid::new_v4();
        let start = |listen: SocketAddr| {
            let config = NodeConfig {
                cluster_id,
                listen,
                address: listen.to_string(),
                peer_tls: None,
                cluster_keys: None,
                side_protocol: None,
                fs: Arc::new(OsFs),
                scrub: Some(SCRUB),
                faults: Arc::default(),
            };
            (Node::start(config, Vec::new()).unwrap().0, listen.to_string())
        };
        Site {
            cluster_id,
            nodes: free_addresses(size).into_iter().map(start).collect(),
            dir: tempfile::tempdir().unwrap(),
            tuning: GroupTuning { cache_bytes_max: 64 << 10, ..patient() },
            shelf: None,
            keep_from: LogPos(0),
        }
    }

    /// Starts nodes that send each new learner a snapshot.
    fn with_snapshots(size: usize) -> Site {
        let mut site = Site { shelf: Some(Arc::default()), ..Site::start(size) };
        (site.tuning.snapshot_patience, site.tuning.snapshot_from_bytes) = (PATIENCE, 0);
        site
    }

    fn folder(&self, group: &Group, raft_id: u64) -> PathBuf {
        self.dir.path().canonicalize().unwrap().join(format!("{}-{raft_id}", group.id))
    }

    /// Creates the folder of a founder, or of a replica that will join.
    fn create(&self, group: &Group, Member { raft_id, replica }: Member) {
        let (fs, dir): (Arc<dyn Fs>, _) = (Arc::new(OsFs), self.folder(group, raft_id));
        std::fs::create_dir(&dir).unwrap();
        let identity = Identity { cluster_id: self.cluster_id, group: group.id, replica, raft_id };
        let create = if raft_id as usize <= group.born.len() { replica::create } else { replica::join };
        create(&fs, &dir, identity, FORMAT, group.born.clone()).unwrap();
    }

    fn open(&self, group: &Group, raft_id: u64) -> Result<Handle, NodeError> {
        let address = |(raft_id, node): (&u64, &usize)| MemberAddress {
            raft_id: *raft_id,
            peer: self.nodes[*node].1.clone(),
            client: "127.0.0.1:1".to_owned(),
        };
        let kept =
            Arc::new(Mutex::new(Kept { shelf: self.shelf.clone(), keep_from: self.keep_from, ..Kept::default() }));
        self.nodes[group.places[&raft_id]].0.groups().open(GroupSetup {
            group: group.id,
            dir: self.folder(group, raft_id),
            members: group.places.iter().map(address).collect(),
            tuning: self.tuning.clone(),
            completions: Box::new(Answers),
            layer: Box::new(move |_, _| Ok((Plain, Memory(Arc::clone(&kept))))),
        })
    }

    /// Founds a group on these nodes, and waits until all its members have its first entry.
    fn found(&self, nodes: &[usize]) -> (Group, Vec<Handle>) {
        let places: BTreeMap<u64, usize> = (1..).zip(nodes.iter().copied()).collect();
        let born = places.keys().map(|&raft_id| Member { raft_id, replica: Uuid::new_v4() }).collect();
        let group = Group { id: GroupId(Uuid::new_v4()), born, places };
        group.born.iter().for_each(|member| self.create(&group, *member));
        let handles: Vec<Handle> = group.places.keys().map(|id| self.open(&group, *id).unwrap()).collect();
        wait("the first entry", || handles.iter().all(|it| it.applied_index() > 0));
        wait("a leader", || handles.iter().any(|it| it.role().serves()));
        (group, handles)
    }

    /// Adds a learner on a node, and opens it.
    fn add_learner(&self, group: &mut Group, leader: &Handle, node: usize) -> Handle {
        let member = Member { raft_id: group.places.len() as u64 + 1, replica: Uuid::new_v4() };
        let info = MemberInfo { replica: member.replica, peer: self.nodes[node].1.clone(), client: "a:1".to_owned() };
        change(leader, &[MemberChange::AddLearner(member.raft_id, info)]);
        group.places.insert(member.raft_id, node);
        self.create(group, member);
        self.open(group, member.raft_id).unwrap()
    }

    fn close(&self, group: &Group, raft_id: u64) -> Result<(), NodeError> {
        self.nodes[group.places[&raft_id]].0.groups().close(group.id)
    }

    fn stop(self) {
        self.nodes.into_iter().for_each(|(node, _)| node.stop().unwrap());
    }
}

fn wait(what: &str, mut is_so: impl FnMut() -> bool) {
    let until = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < until, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn leader(handles: &[Handle]) -> &Handle {
    handles.iter().find(|it| it.role().serves()).unwrap()
}

fn change(leader: &Handle, steps: &[MemberChange]) {
    let before = leader.membership();
    wait("the change", || block_on(leader.change_membership(steps.to_vec(), true)).is_ok());
    wait("the change's end", || leader.membership() != before && !leader.membership().is_joint());
}

/// Proposes `len` bytes. Returns `None` if the handle refuses them.
fn propose(handle: &Handle, len: usize) -> Option<oneshot::Receiver<Outcome<u64>>> {
    let (ticket, outcome) = oneshot::channel();
    handle.propose(Proposal { item: (vec![7; len].into(), 0), ticket, size_hint: len }).ok().map(|()| outcome)
}

fn commit(leader: &Handle, len: usize) {
    let outcome = propose(leader, len).unwrap().blocking_recv().unwrap();
    assert!(matches!(outcome, Outcome::Answered(_)), "{outcome:?}");
}

/// Runs `work` while another thread commits entries of `len` bytes, none of which may fail.
fn under_load(leader: &Handle, len: usize, work: impl FnOnce()) {
    struct End<'a>(&'a AtomicBool);
    impl Drop for End<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _end = End(&has_ended);
        scope.spawn(|| {
            while !has_ended.load(Ordering::Relaxed) {
                commit(leader, len);
                std::thread::sleep(Duration::from_millis(2));
            }
        });
        work();
    });
}

/// Returns how many of this process's open files and mappings are in `dir`.
fn held_in(dir: &Path) -> usize {
    let files = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|it| std::fs::read_link(it.ok()?.path()).ok());
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
    files.filter(|path| path.starts_with(dir)).count() + maps.matches(dir.to_str().unwrap()).count()
}

/// A replica moves to another node and back, under a new Raft id. A second group on the same nodes
/// must commit every entry meanwhile, without an election.
#[test]
fn a_replica_moves_between_running_nodes() {
    let site = Site::start(4);
    let (_, bystanders) = site.found(&[0, 1, 2, 3]);
    let term = leader(&bystanders).role().term;
    under_load(leader(&bystanders), 100, || {
        let (mut group, mut handles) = site.found(&[0, 1, 2]);
        let leader = leader(&handles).clone();
        let mut leaves = handles.remove(handles.iter().position(|it| !it.role().serves()).unwrap());
        let mut node = 3;
        for _ in 0..2 {
            (0..20).for_each(|_| commit(&leader, 100_000));
            let new = site.add_learner(&mut group, &leader, node);
            let old = leaves.raft_id();
            change(&leader, &[MemberChange::Promote(new.raft_id()), MemberChange::Remove(old)]);
            wait("the removal notice", || block_on(leaves.status()).unwrap().standing == Standing::Removed);
            assert!(held_in(&site.folder(&group, old)) > 0);
            site.close(&group, old).unwrap();
            drop(std::mem::replace(&mut leaves, new));
            assert_eq!(held_in(&site.folder(&group, old)), 0);
            std::fs::remove_dir_all(site.folder(&group, old)).unwrap();
            node = group.places[&old];
        }
        commit(&leader, 1);
        wait("the last replica", || leaves.applied_index() == leader.commit_index());
        assert_eq!(block_on(leaves.status()).unwrap().standing, Standing::Voter);
    });
    assert!(bystanders.iter().all(|it| it.role().term == term));
    site.stop();
}

/// Every accepted proposal must get an outcome although its group closes. The old handle must not
/// reach the replica when it is opened again.
#[test]
fn a_closed_group_answers_its_proposals_and_its_handle_stays_closed() {
    let site = Site::start(1);
    let (group, mut handles) = site.found(&[0]);
    let old = handles.remove(0);
    assert!(matches!(site.open(&group, 1), Err(NodeError::AlreadyOpen { .. })));
    let outcomes: Vec<_> = std::thread::scope(|scope| {
        let proposals = std::iter::from_fn(|| propose(&old, 10).inspect(|_| std::thread::yield_now()));
        let proposer = scope.spawn(|| proposals.collect());
        wait("some commits", || old.commit_index() > 3);
        site.close(&group, 1).unwrap();
        proposer.join().unwrap()
    });
    let outcomes = outcomes.into_iter().map(|it| it.blocking_recv().expect("a proposal has no outcome"));
    let acked: Vec<u64> =
        outcomes.filter_map(|it| if let Outcome::Answered(at) = it { Some(at) } else { None }).collect();
    assert!(matches!(site.close(&group, 1), Err(NodeError::NotOpen { .. })));

    let new = site.open(&group, 1).unwrap();
    assert!(!new.follows_crash());
    wait("a leader", || new.role().serves());
    assert_eq!(new.reader().read(LogPos(*acked.last().unwrap()), 10).unwrap(), [7; 10][..]);
    assert!(old.is_closed() && !old.role().serves() && propose(&old, 1).is_none());
    assert!(block_on(old.status()).is_none() && block_on(old.digest()).is_err());
    assert!(block_on(old.read_barrier()).is_err());

    let groups = site.nodes[0].0.groups();
    site.stop();
    assert!(new.is_closed() && matches!(groups.close(group.id), Err(NodeError::Stopped)));
}

/// A failed opening must leave the node ready for the next one.
#[test]
fn a_failed_opening_leaves_the_node_as_it_was() {
    let site = Site::start(1);
    let born = vec![Member { raft_id: 1, replica: Uuid::new_v4() }];
    let group = Group { id: GroupId(Uuid::new_v4()), born, places: [(1, 0)].into() };
    assert!(matches!(site.open(&group, 1), Err(NodeError::Open(_))));
    site.create(&group, group.born[0]);
    let handle = site.open(&group, 1).unwrap();
    wait("a leader", || handle.role().serves());
    site.stop();
}

/// The node's running groups must not wait for the zeros of a new replica's first segment.
#[test]
fn a_new_replica_opens_with_a_spare_segment() {
    let site = Site::start(2);
    let (mut group, _handles) = site.found(&[0]);
    group.places.insert(2, 1);
    site.create(&group, Member { raft_id: 2, replica: Uuid::new_v4() });
    site.open(&group, 2).unwrap();
    assert_eq!(site.folder(&group, 2).join("log/spare-0").metadata().unwrap().len(), FORMAT.segment_size);
    site.stop();
}

/// Returns the end of a replica's log.
fn log_bytes(handle: &Handle) -> u64 {
    block_on(handle.status()).unwrap().last.end().0
}

/// A learner's copy must keep to the node's rate, and follow a new one. At the first rate, the copy
/// would take longer than the test waits.
#[test]
fn a_learner_copies_at_the_rate_that_is_set() {
    let site = Site::start(2);
    let (mut group, handles) = site.found(&[0]);
    (0..100).for_each(|_| commit(&handles[0], 200_000));
    site.nodes[0].0.groups().set_copy_rate(0);
    let begun = Instant::now();
    let learner = site.add_learner(&mut group, &handles[0], 1);
    wait("a part of the log", || log_bytes(&learner) > 1_500_000);
    // The first append is not paced, and each later one is charged after it is sent.
    let (copied_bytes, unpaid_bytes) = (log_bytes(&learner), 2 << 20);
    assert!(copied_bytes <= unpaid_bytes + (begun.elapsed().as_secs() + 1) * COPY_RATE_MIN, "{copied_bytes}");
    site.nodes[0].0.groups().set_copy_rate(COPY_RATE_DEFAULT);
    wait("the whole log", || learner.applied_index() == handles[0].commit_index());
    site.stop();
}

/// A learner must catch up with a log that grows faster than the rate for copies, with or without a
/// snapshot. At that rate alone, the snapshot would take longer than the test's load lasts.
#[test]
fn a_learner_overtakes_a_log_that_grows_faster_than_the_rate() {
    for (site, entries, snapshots) in [(Site::start(2), 30, 0), (Site::with_snapshots(2), 200, 1)] {
        let (mut group, handles) = site.found(&[0]);
        let leader = &handles[0];
        (0..entries).for_each(|_| commit(leader, 200_000));
        site.nodes[0].0.groups().set_copy_rate(COPY_RATE_MIN);
        let learner = site.add_learner(&mut group, leader, 1);
        under_load(leader, 100_000, || {
            // The copy gains a quarter of the log's growth, so it needs about 1,600 entries.
            // The test counts those, because a bound on time would measure the disk.
            let has_caught_up = (1..=100).any(|hundreds| {
                let mut is_near = false;
                wait("a hundred entries", || {
                    is_near = leader.commit_index() <= learner.applied_index() + 3;
                    is_near || leader.commit_index() > entries + 100 * hundreds
                });
                is_near
            });
            assert!(has_caught_up, "the learner is still behind after 10,000 entries");
        });
        assert_eq!(learner.snapshots().taken, snapshots);
        site.stop();
    }
}

/// A long log must reach a new learner as a snapshot, and a short one as entries. The entries must
/// also do if the state machine makes no checkpoint.
#[test]
fn a_new_learner_of_a_long_log_gets_a_snapshot_if_there_is_one() {
    for (entries, has_checkpoints, snapshots) in [(150, true, 1), (40, true, 0), (150, false, 0)] {
        let mut site = Site::start(2);
        site.tuning.snapshot_from_bytes = 10 << 20;
        match has_checkpoints {
            true => (site.shelf, site.tuning.snapshot_patience) = (Some(Arc::default()), PATIENCE),
            false => (site.tuning.snapshot_patience, site.tuning.snapshot_linger) = (5 * TICK, 2 * TICK),
        }
        let (mut group, handles) = site.found(&[0]);
        (0..entries).for_each(|_| commit(&handles[0], 200_000));
        let learner = site.add_learner(&mut group, &handles[0], 1);
        (0..5).for_each(|_| commit(&handles[0], 200_000));
        wait("the whole log", || learner.applied_index() == handles[0].commit_index());
        assert_eq!((learner.snapshots().taken, log_bytes(&learner)), (snapshots, log_bytes(&handles[0])), "{entries}");
        site.stop();
    }
}

/// Founds a group, and lets a learner ask for its snapshot. Returns the leader and the learner.
fn begin_slow_download(site: &Site) -> (Group, Handle, Handle) {
    let (mut group, mut handles) = site.found(&[0]);
    let leader = handles.remove(0);
    (0..100).for_each(|_| commit(&leader, 200_000));
    site.nodes[0].0.groups().set_copy_rate(COPY_RATE_MIN);
    let learner = site.add_learner(&mut group, &leader, 1);
    wait("the download", || learner.snapshots().index > 0);
    (group, leader, learner)
}

/// The log may grow tenfold while a snapshot is copied. A further snapshot would take even longer.
#[test]
fn a_learner_gets_the_log_after_its_snapshot() {
    let mut site = Site::with_snapshots(2);
    // The second download waits for the first one, so its log's growth cannot speed it up.
    let _first = begin_slow_download(&site);
    site.shelf = Some(Arc::default());
    let (_, leader, learner) = begin_slow_download(&site);
    (0..1_100).for_each(|_| commit(&leader, 200_000));
    site.nodes[0].0.groups().set_copy_rate(COPY_RATE_DEFAULT);
    wait("the whole log", || learner.applied_index() == leader.commit_index());
    assert_eq!(learner.snapshots().taken, 1);
    site.stop();
}

/// A later leader may send the log instead of a snapshot. The unfinished download must then free
/// its disk space.
#[test]
fn a_download_that_the_log_overtakes_is_deleted() {
    let mut site = Site::with_snapshots(2);
    let (group, _, learner) = begin_slow_download(&site);
    let download = site.folder(&group, 2).join("snap/take");
    wait("the first segment", || std::fs::read_dir(download.join("log")).is_ok_and(|files| files.count() > 0));
    site.close(&group, 1).unwrap();
    site.tuning.snapshot_from_bytes = u64::MAX;
    site.nodes[0].0.groups().set_copy_rate(COPY_RATE_DEFAULT);
    let leader = site.open(&group, 1).unwrap();
    wait("the whole log", || leader.role().serves() && learner.applied_index() == leader.commit_index());
    wait("the deletion", || !download.try_exists().unwrap());
    assert_eq!(learner.snapshots().taken, 0);
    site.stop();
}

/// Retention may trim the log right up to a learner. A new leader must still send it only the rest.
#[test]
fn a_learner_at_the_start_of_a_trimmed_log_gets_no_snapshot() {
    let mut site = Site::with_snapshots(2);
    let (mut group, handles) = site.found(&[0]);
    let learner = site.add_learner(&mut group, &handles[0], 1);
    for _ in 0..50 {
        commit(&handles[0], 200_000);
        wait("the entry", || learner.applied_index() == handles[0].commit_index());
    }
    let start = FORMAT.layout().base_of(LogPos(log_bytes(&learner)));
    site.close(&group, 2).unwrap();
    (0..150).for_each(|_| commit(&handles[0], 200_000));
    site.close(&group, 1).unwrap();
    site.keep_from = start;
    let leader = site.open(&group, 1).unwrap();
    wait("the trimming", || leader.reader().first().1 == start);
    site.keep_from = LogPos(0);
    let learner = site.open(&group, 2).unwrap();
    wait("the whole log", || leader.role().serves() && learner.applied_index() == leader.commit_index());
    assert_eq!(learner.snapshots().taken, 0);
    site.stop();
}

//! Bit rot and its repair. Bits flip below the commit index, in several places but on one node at a
//! time. Peers sometimes answer a repair request with wrong frames.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use ledgermq_dledger::codec::{FETCH_CARRIER, PeerMessage};
use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::log::frame::payload_crc as crc;
use ledgermq_dledger::log::run::Run;
use ledgermq_dledger::log::segment::segment_path;
use ledgermq_dledger::log::{Header, Layout};
use ledgermq_dledger::{LogPos, RaftId};
use rand::RngExt;

use super::host::{Host, Violation};
use super::node::DIR;
use super::plan::MS;
use super::world::{Event, World};

/// Maximum number of bits that flip at once.
const FLIPS_MAX: usize = 4;

/// The corrupted bytes of one node.
#[derive(Debug)]
pub(super) struct Rot {
    pub(super) node: RaftId,
    flips: Vec<Flip>,
}

/// A corrupted byte.
#[derive(Debug)]
struct Flip {
    run: Run,
    path: PathBuf,
    offset: u64,
    before: u8,
    bad: u8,
    /// Whether [`Rot::show`] has hidden the corruption by putting the original byte into the page
    /// cache.
    hidden: Cell<bool>,
}

impl Flip {
    fn undo(&self, disk: &SimFs) {
        // Retention may have deleted the segment meanwhile; `heal_byte` then does nothing.
        disk.heal_byte(&self.path, self.offset, self.bad, self.before);
    }

    fn shows(&self, disk: &SimFs) -> bool {
        disk.cached(&self.path, self.offset, 1).is_some_and(|byte| byte[0] == self.bad)
    }
}

impl Rot {
    /// Restores all corrupted bytes.
    pub(super) fn undo(&self, disk: &SimFs) {
        self.flips.iter().for_each(|flip| flip.undo(disk));
    }

    /// Whether a reader would see a corrupted byte.
    pub(super) fn shows(&self, disk: &SimFs) -> bool {
        self.flips.iter().any(|flip| flip.shows(disk))
    }

    /// Hides the corrupted bytes from readers, or makes the hidden ones visible again.
    pub(super) fn show(&self, disk: &SimFs, shows: bool) {
        for flip in self.flips.iter().filter(|flip| if shows { flip.hidden.get() } else { flip.shows(disk) }) {
            flip.hidden.set(!shows);
            disk.set_cached(&flip.path, flip.offset, if shows { flip.bad } else { flip.before });
        }
    }
}

impl<H: Host> World<H> {
    /// Flips a bit in the verified part of a running node's log, unless some node already has
    /// unrepaired bit flips. Returns whether it did.
    pub(super) fn rot(&mut self, id: RaftId) -> bool {
        // A node with a damaged log cannot lead until it is repaired. So damage a node's log only
        // if the group could also survive that node losing entries.
        self.rot.is_none() && self.voters_least() >= 3 && self.may_lose(id) && self.flip(id)
    }

    fn flip(&mut self, id: RaftId) -> bool {
        let verified = self.checks.verified(id);
        let World { nodes, rot_rng: rng, plan, rot, .. } = self;
        let node = &nodes[id as usize - 1];
        let Some(live) = node.live.as_ref().filter(|_| !node.disk.is_off()) else {
            return false;
        };
        let until = live.core.applied_index().min(verified);
        let end = live.view.published().0;
        let Some(run) = (end > 0).then(|| live.view.run_from(LogPos(rng.random_range(0..end)), until)).flatten() else {
            return false;
        };
        let pos = run.begin + rng.random_range(0..run.end.end().0 - run.begin.0);
        // The flipped bit is in a frame, so ignore the segment-end filler after the frames. After a
        // truncation that space may hold a new frame.
        let run = Run { blank: None, ..run };
        let layout = Layout { segment_size: plan.segment_size };
        let base = layout.base_of(pos);
        let (path, offset) = (segment_path(Path::new(DIR), base), pos.0 - base.0);
        let flips = &mut rot.get_or_insert(Rot { node: id, flips: Vec::new() }).flips;
        if flips.iter().any(|flip| flip.path == path && flip.offset == offset) {
            return false;
        }
        let before = node.disk.cached(&path, offset, 1).expect("the log lies there")[0];
        let bit = rng.random_range(0..8);
        node.disk.flip_bit(&path, offset, bit);
        flips.push(Flip { run, path, offset, before, bad: before ^ (1 << bit), hidden: Cell::new(false) });
        self.trace("rot", id, pos.0);
        self.count("rot");
        true
    }

    /// Sometimes corrupts or drops one of the frames that a peer sends for a repair.
    pub(super) fn corrupt_repair_frames(&mut self, message: &mut PeerMessage) {
        let rng = &mut self.rot_rng;
        if !self.faults_on || message.raft.get_msg_type() != FETCH_CARRIER || message.frames.is_empty() {
            return;
        }
        let at = rng.random_range(0..message.frames.len());
        match rng.random_range(0..8) {
            // Replace the frame's content but keep its checksums valid.
            0 => {
                let frame = &mut message.frames[at];
                let Ok(header) = Header::decode(&frame.header) else { return };
                let mut payload = frame.payload.to_vec();
                if let Some(byte) = payload.first_mut() {
                    *byte ^= 1;
                }
                let payload_crc = crc(&payload);
                frame.header = Header { payload_crc, ..header }.to_bytes();
                frame.payload = payload.into();
            }
            1 => {
                message.frames.remove(at);
            }
            _ => return,
        }
        self.count("wrong answer to a repair");
    }

    pub(super) fn plan_scrub(&mut self, id: RaftId) {
        if !self.plan.rot {
            return;
        }
        let run = self.node(id).run;
        let after = self.rot_rng.random_range(5..100) * MS;
        self.schedule(after, Event::Scrub { node: id, run });
    }

    /// Runs one step of the scrub thread, which verifies the log in the background.
    pub(super) fn scrub(&mut self, id: RaftId, run: u64) -> Result<(), Violation> {
        debug_assert_eq!(run, self.node(id).run);
        self.plan_scrub(id);
        if self.faults_on && self.rot_rng.random_ratio(1, 30) && self.rot(id) {
            for _ in 0..self.rot_rng.random_range(0..FLIPS_MAX) {
                if self.flip(id) {
                    self.count("rot in several places");
                }
            }
        }
        if self.node(id).disk.is_off() {
            // The disk has reached its scheduled power-off: nothing can be read, and the node dies
            // at its next disk call.
            return Ok(());
        }
        let view = &self.live(id).view;
        let newest = segment_path(Path::new(DIR), view.layout().base_of(view.published()));
        if self.node(id).disk.hole_bytes(&newest) > 0 {
            return Err(Violation::new("segments-have-room", format!("node {id} has a hole in {}", newest.display())));
        }
        let read_before = self.node(id).disk.counters().read_bytes;
        let live = self.live(id);
        match live.view.run_from(live.scrubbed, live.core.commit_index()) {
            Some(run) => {
                live.scrubbed = run.end.end();
                let whole = live.view.is_whole(&run).unwrap_or(false);
                if !whole {
                    live.core.damaged(run);
                    self.count("damage found");
                }
                let read = self.node(id).disk.counters().read_bytes - read_before;
                if whole && read > run.len() + (run.begin.0 - run.prev.end().0) {
                    return Err(Violation::new("scrub-budget", format!("node {id} reads {read} bytes for {run:?}")));
                }
            }
            None => live.scrubbed = LogPos(0),
        }
        self.forget_repaired_flips(id);
        Ok(())
    }

    fn forget_repaired_flips(&mut self, id: RaftId) {
        let World { nodes, rot: Some(rot), .. } = self else { return };
        let node = &nodes[rot.node as usize - 1];
        // Frames that any member has deleted need no repair: possibly no peer still has a copy of
        // them.
        let first = nodes.iter().filter_map(|node| node.live.as_ref()).map(|live| live.view.first().0).max();
        rot.flips.extract_if(.., |flip| Some(flip.run.end.index) < first).for_each(|void| void.undo(&node.disk));
        let open = rot.flips.len();
        if let Some(live) = node.live.as_ref().filter(|_| node.id == id) {
            // A flipped byte counts as repaired only once the good byte is synced: until then a
            // power cut would bring the bad byte back.
            let on_disk = |flip: &Flip| node.disk.durable(&flip.path, flip.offset, 1) == Some(vec![flip.before]);
            rot.flips.retain(|flip| !(on_disk(flip) && live.view.is_whole(&flip.run).unwrap_or(false)));
        }
        if self.rot.take_if(|rot| rot.flips.is_empty()).is_some() && open > 0 {
            self.count("rot mended");
        }
    }
}

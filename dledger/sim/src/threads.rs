//! The three threads of a simulated node, as events: the raft loop polls and dispatches, log-io
//! writes and syncs in separate steps, and apply runs the state machine. They run production code;
//! only their timing is random.

use std::time::Duration;

use ledgermq_dledger::group::{Clock, Outputs, ROUND_INTERVAL_MAX, Role};
use ledgermq_dledger::log::Layout;
use ledgermq_dledger::{ApplyError, RaftId, StateMachine as _, log_io};
use rand::RngExt;

use super::host::{Death, Host, Violation};
use super::network::Fate;
use super::plan::MS;
use super::world::{Event, World};

/// Factor by which a slow disk's calls take longer.
const SLOW_FACTOR: u64 = 20;

/// The state machine's digest is checked after a batch of applied entries with a chance of 1 in
/// this number.
const DIGEST_ONE_IN: u32 = 12;

impl<H: Host> World<H> {
    pub(super) fn poll(&mut self, id: RaftId) -> Result<(), Violation> {
        let mut out = self.outputs.take().expect("polls do not nest");
        let clock: Clock = self.node(id).clock.read(self.now);
        let live = self.live(id);
        if live.members_before != *live.core.membership() {
            live.members_before = live.core.membership().clone();
        }
        if self.plan.buggify {
            // A real node's interval changes with its load. Here the time stands in for that.
            let interval = Duration::from_micros(self.now % (2 * ROUND_INTERVAL_MAX.as_micros() as u64));
            self.live(id).core.set_round_interval(interval);
        }
        let polled = self.live(id).core.poll(clock, &mut out);
        if let Err(error) = polled {
            return Err(Violation::new("replica-goes-on", format!("node {id} stops: {error}")));
        }
        let carried = self.carry(id, &mut out);
        self.outputs = Some(out);
        carried?;
        if self.node(id).live.is_some()
            && let Some(wake) = self.live(id).core.wake_at()
        {
            let at = self.node(id).clock.when(self.now, wake).max(self.now + 1);
            self.poll_by(id, at);
        }
        Ok(())
    }

    /// Carries out the outputs of a node's Raft group (messages, writes, entries to apply), in the
    /// same order as the real raft loop.
    pub(super) fn carry(&mut self, id: RaftId, out: &mut Outputs<H::Stamper>) -> Result<(), Violation> {
        if let Some(membership) = out.membership.take() {
            self.checks.membership(id, &membership)?;
        }
        // Check the outgoing messages before recording the new write jobs. The messages depend on
        // earlier writes, which a new job may truncate.
        for message in &out.messages {
            let World { checks, nodes, .. } = self;
            checks.leaves(id, message, &nodes[id as usize - 1].disk)?;
        }
        for mut message in std::mem::take(&mut out.messages) {
            self.corrupt_repair_frames(&mut message);
            let peer = message.raft.to;
            if peer == 0 || peer > self.plan.nodes as u64 {
                return Err(Violation::new(
                    "knows-its-peers",
                    format!("node {id} sends a message to the unknown node {peer}"),
                ));
            }
            match self.network.send(&message, self.now, &mut self.rng) {
                Fate::Arrives(parcels) => {
                    for (at, parcel) in parcels {
                        self.schedule_at(at, Event::Arrive(parcel));
                    }
                }
                Fate::Lost { told: true } => {
                    let run = self.node(id).run;
                    let after = self.rng.random_range(0..5 * MS);
                    self.schedule(after, Event::Unreachable { node: id, run, peer });
                }
                Fate::Lost { told: false } => {}
            }
        }
        for task in &out.writes {
            self.checks.handed_to_disk(id, task)?;
            let cut = task.job.truncate_to.is_some();
            let layout = Layout { segment_size: self.plan.segment_size };
            let rolls = task.job.frames.iter().filter(|it| it.at.pos.0 > 0 && layout.base_of(it.at.pos) == it.at.pos);
            self.stats.add("segment roll", rolls.count() as u64);
            if cut {
                self.stats.count("conflict truncation");
            }
        }
        let live = self.live(id);
        live.waiting.append(&mut out.writes);
        live.remove_before = out.remove_before.take().or(live.remove_before);
        live.rounds.extend(out.applies.drain(..));
        let (commit, last) = (live.core.commit_index(), live.core.last_index());
        self.checks.commit_index(id, commit, last)?;
        if let Some(role) = out.role.take() {
            self.trace("role", id, role.term);
            if let Role::Leader { ready } = role.role {
                self.checks.leads(id, role.term)?;
                self.storm(id, ready);
                if self.print {
                    self.say(&format!("node {id} leads in term {}, ready: {ready}", role.term));
                }
            }
        }
        let node = self.node_mut(id);
        if node.lossy && !node.sync_will_fail && node.live.as_ref().is_some_and(|live| live.core.doubts().is_none()) {
            node.lossy = false;
            self.count("doubt ended");
        }
        self.start_pending_work(id);
        for (ticket, outcome) in out.done.drain(..) {
            if let Some(index) = self.host.ended(id, ticket, outcome)? {
                self.acknowledged(id, index)?;
            }
        }
        if self.serves(id) {
            // Record committed frames only from leaders. A follower may have a truncation pending,
            // so the frames submitted to its disk may differ from the committed ones.
            self.checks.has_committed(id, commit)?;
        }
        let World { host, nodes, .. } = self;
        let live = nodes[id as usize - 1].live.as_ref().expect("it was polled");
        for (ticket, reached) in out.reads.drain(..) {
            host.read(id, ticket, reached, live.applier.machine())?;
        }
        self.carry_snapshots(id, out)?;
        // If the log-io thread is idle, delete the log's old segments at once. A quiet group may
        // have no next write that would trigger the deletion.
        let is_idle = self.node(id).live.as_ref().is_some_and(|live| !live.disk_busy && live.waiting.is_empty());
        if is_idle { self.remove_before(id) } else { Ok(()) }
    }

    pub(super) fn acknowledged(&mut self, id: RaftId, index: u64) -> Result<(), Violation> {
        self.trace("acknowledged", id, index);
        let World { nodes, checks, .. } = self;
        let live = nodes[id as usize - 1].live.as_ref().expect("it was polled");
        // The membership may have changed between an entry's commit and its acknowledgement to the
        // client, so accept a majority of the old or the new one.
        let members = [live.core.membership(), &live.members_before];
        checks.acknowledged(id, index, members, |voter| nodes.get(voter as usize - 1).map(|node| &node.disk))?;
        self.count("acknowledged");
        self.acknowledged_index = self.acknowledged_index.max(index);
        Ok(())
    }

    /// Starts the next log write and the next batch of entries to apply, if the simulated threads
    /// for them are idle.
    pub(super) fn start_pending_work(&mut self, id: RaftId) {
        let run = self.node(id).run;
        let live = self.live(id);
        let write = !live.disk_busy && !live.waiting.is_empty();
        let apply = !live.apply_busy && !live.rounds.is_empty();
        live.disk_busy |= write;
        live.apply_busy |= apply;
        if write {
            let at = self.disk_time(id, 0..200);
            self.schedule_at(at, Event::Write { node: id, run });
        }
        if apply {
            let after = self.rng.random_range(self.plan.apply.clone());
            self.schedule(after, Event::Apply { node: id, run });
        }
    }

    /// Draws the virtual time at which a disk call completes.
    pub(super) fn disk_time(&mut self, id: RaftId, range: std::ops::Range<u64>) -> u64 {
        let time = self.rng.random_range(range);
        let node = self.node(id);
        let time = if node.slow_until > self.now { time * SLOW_FACTOR } else { time };
        self.now.max(node.stalled_until) + time
    }

    /// Simulates slow syncs: blocks the node's disk for one sync delay per sync made since its sync
    /// count was `before`. Returns whether the disk is now blocked.
    fn charge_syncs(&mut self, id: RaftId, before: u64) -> bool {
        let now = self.now;
        let node = self.node_mut(id);
        let delay_us = (node.syncs() - before) * node.sync_delay_us;
        node.stalled_until = node.stalled_until.max(now) + delay_us;
        delay_us > 0
    }

    pub(super) fn write(&mut self, id: RaftId) -> Result<(), Violation> {
        let syncs = self.node(id).syncs();
        let dies = self.maybe_die_in_job(id);
        let live = self.live(id);
        live.syncing = std::mem::take(&mut live.waiting);
        if log_io::write(&mut live.writer, &live.syncing).is_err() {
            return self.die_of_disk(id);
        }
        if dies {
            let tear = self.choose_tear(id);
            return self.end(id, Death::PowerCut, tear);
        }
        let run = self.node(id).run;
        self.charge_syncs(id, syncs);
        let at = self.disk_time(id, self.plan.sync.clone());
        self.schedule_at(at, Event::Sync { node: id, run });
        Ok(())
    }

    pub(super) fn sync(&mut self, id: RaftId) -> Result<(), Violation> {
        let syncs = self.node(id).syncs();
        let live = self.live(id);
        let Ok(synced) = log_io::sync(&mut live.writer, &live.syncing) else {
            return self.die_of_disk(id);
        };
        if self.charge_syncs(id, syncs) {
            // Handle this sync event again once the slow disk's delay has passed. There is then
            // nothing left to sync, and the completion is reported.
            self.schedule_at(self.node(id).stalled_until, Event::Sync { node: id, run: self.node(id).run });
            return Ok(());
        }
        let live = self.live(id);
        live.syncing.clear();
        let (number, durable) = synced.expect("a write has at least one job");
        live.core.written(number, durable);
        live.disk_busy = false;
        self.checks.synced(id, number);
        self.trace("durable", durable.index, durable.end().0);
        self.remove_before(id)?;
        if self.node(id).live.is_none() {
            return Ok(());
        }
        self.charge_syncs(id, syncs);
        self.plan_flush(id);
        self.start_pending_work(id);
        self.ring(id);
        Ok(())
    }

    /// Deletes a prefix of the log, as the log-io thread does after a sync.
    fn remove_before(&mut self, id: RaftId) -> Result<(), Violation> {
        let Some(first) = self.live(id).remove_before.take() else { return Ok(()) };
        let World { checks, nodes, rng, plan, faults_on, .. } = self;
        let node = &mut nodes[id as usize - 1];
        checks.removes_before(id, &first, &node.disk)?;
        if *faults_on && plan.die_in_cut > 0 && rng.random_ratio(1, plan.die_in_cut) {
            // Sometimes schedule a crash during the deletion of old segments. Deletions are rare,
            // so random crashes would seldom hit one.
            node.disk.power_off_after(rng.random_range(0..8));
            node.off_is_power_cut = rng.random_bool(0.6);
        }
        let live = node.live.as_mut().expect("its disk has just answered");
        if live.writer.remove_before(first).is_err() {
            return self.die_of_disk(id);
        }
        self.trace("removed", first.index, first.pos.0);
        self.count("prefix removal");
        Ok(())
    }

    /// Schedules the deferred sync of unsynced writes (async flush mode).
    fn plan_flush(&mut self, id: RaftId) {
        let run = self.node(id).run;
        let live = self.live(id);
        if live.flush_planned || live.writer.unsynced_bytes() == 0 {
            return;
        }
        live.flush_planned = true;
        let after = log_io::ASYNC_INTERVAL.as_micros() as u64;
        let at = self.disk_time(id, 0..1).max(self.now + self.rng.random_range(0..2 * after));
        self.schedule_at(at, Event::Flush { node: id, run });
    }

    /// Runs the deferred sync of async flush mode. As in production, it never runs between a job's
    /// write and its sync.
    pub(super) fn flush(&mut self, id: RaftId, run: u64) -> Result<(), Violation> {
        let (syncs, idle_at) = (self.node(id).syncs(), self.node(id).stalled_until.max(self.now));
        let live = self.live(id);
        if !live.syncing.is_empty() {
            self.schedule_at(idle_at + MS, Event::Flush { node: id, run });
            return Ok(());
        }
        live.flush_planned = false;
        if live.writer.sync().is_err() {
            return self.die_of_disk(id);
        }
        self.charge_syncs(id, syncs);
        Ok(())
    }

    pub(super) fn apply(&mut self, id: RaftId) -> Result<(), Violation> {
        let faults_before = self.node(id).disk.counters().faults;
        let live = self.live(id);
        live.apply_busy = false;
        let task = live.rounds.pop_front().expect("a round is waiting");
        self.check_levels(id, &task)?;
        let live = self.live(id);
        let run = live.applier.run(&task);
        let at = match run {
            Ok(at) => at,
            Err(error) => return self.apply_failed(id, faults_before, &error),
        };
        if task.restore.is_some() {
            self.checks.committed(id, at)?;
            self.node_mut(id).is_state_deleted = false;
            self.count("snapshot installed");
        }
        for (frame, membership) in &task.frames {
            self.checks.committed(id, frame.at)?;
            if let Some(membership) = membership {
                self.count("membership change");
                self.note_membership(frame.at, membership);
            }
        }
        let live = self.live(id);
        live.core.applied(at);
        live.core.keep_log_from(live.applier.machine().keep_from());
        self.schedule_flushed(id);
        self.trace("applied", at.index, u64::from(at.chain));
        self.check_machine(id, false)?;
        self.start_pending_work(id);
        self.ring(id);
        Ok(())
    }

    /// Schedules the completion of a state machine flush that has just started.
    fn schedule_flushed(&mut self, id: RaftId) {
        let live = self.live(id);
        if live.applier.is_flushing() && !live.state_flush {
            live.state_flush = true;
            let run = self.node(id).run;
            let at = self.disk_time(id, 0..50 * MS);
            self.schedule_at(at, Event::Flushed { node: id, run });
        }
    }

    /// Handles an apply error: a disk fault kills the node, and any other cause fails the run.
    fn apply_failed(&mut self, id: RaftId, faults_before: u64, error: &ApplyError) -> Result<(), Violation> {
        let disk = &self.node(id).disk;
        if disk.is_off() || disk.counters().faults > faults_before {
            return self.die_of_disk(id);
        }
        Err(Violation::new("applies", format!("node {id}: {error}")))
    }

    /// Completes a background flush of the state machine. More entries may have been applied since
    /// it started.
    pub(super) fn flushed(&mut self, id: RaftId) -> Result<(), Violation> {
        let faults_before = self.node(id).disk.counters().faults;
        let live = self.live(id);
        live.state_flush = false;
        let ended = live.applier.end_flush().and_then(|()| live.applier.begin_due_flush()).map(drop);
        if let Err(error) = ended {
            return self.apply_failed(id, faults_before, &error);
        }
        let live = self.live(id);
        live.core.keep_log_from(live.applier.machine().keep_from());
        self.schedule_flushed(id);
        self.ring(id);
        Ok(())
    }

    /// Lets the application layer check a state machine. Also compares its digest with other
    /// nodes': always if `always` is set, otherwise at random.
    pub(super) fn check_machine(&mut self, id: RaftId, always: bool) -> Result<(), Violation> {
        let by_chance = self.rng.random_ratio(1, DIGEST_ONE_IN);
        let World { host, nodes, checks, rot, .. } = self;
        let node = &nodes[id as usize - 1];
        let live = node.live.as_ref().expect("it runs");
        let machine = live.applier.machine();
        // Hide bit rot from the application layer: its checks are about the log's contents, not
        // about disk damage.
        let hidden = rot.as_ref().filter(|rot| rot.node == id && rot.shows(&node.disk));
        hidden.inspect(|rot| rot.show(&node.disk, false));
        let judged = host.applied(id, machine);
        hidden.inspect(|rot| rot.show(&node.disk, true));
        judged?;
        if always || by_chance {
            let digest = machine.digest();
            let digest = digest.map_err(|error| Violation::new("digests", format!("node {id}: {error}")))?;
            checks.digest(id, machine.applied().at.index, digest)?;
        }
        Ok(())
    }
}

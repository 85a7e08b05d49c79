//! A rolling upgrade during the faults: members start at an earlier data format level, are
//! upgraded or rolled back, and finally the group raises its level.
//!
//! A member that is not upgraded runs the current code but reports the old data format level. A
//! check fails the simulation wherever the real old program would stop.

use std::path::Path;

use ledgermq_dledger::group::ApplyTask;
use ledgermq_dledger::log::meta::{self, LEVEL, SLOT_LEN};
use ledgermq_dledger::{Frame, FrameKind, Program, RaftId};
use rand::RngExt;
use rand::seq::IteratorRandom;

use super::host::{Host, Violation};
use super::node::DIR;
use super::plan::MS;
use super::world::{Event, World};

/// Progress of the rolling upgrade.
#[derive(Default)]
pub(super) struct Upgrade {
    /// Whether a leader has proposed raising the group's data format level. After that, no node is
    /// rolled back to the old program.
    is_proposed: bool,
    /// Index of the first committed entry that needs the new data format level.
    step_index: Option<u64>,
}

impl<H: Host> World<H> {
    /// Acts as the operator: requests the new data format level on every call, and sometimes
    /// upgrades or rolls back one node.
    pub(super) fn advance_upgrade(&mut self) -> Result<(), Violation> {
        if !self.faults_on || self.upgrade.step_index.is_some() {
            return Ok(());
        }
        for id in self.ids() {
            if self.serves(id) && self.node(id).program_level == LEVEL {
                self.request_level_raise(id)?;
            }
        }
        match self.rng.random_range(0..40) {
            0 if !self.upgrade.is_proposed => self.install(self.plan.level, "return to the old program")?,
            1..16 => self.install(LEVEL, "program upgraded")?,
            _ => {}
        }
        let pause = self.rng.random_range(0..400 * MS);
        self.schedule(pause, Event::Upgrade);
        Ok(())
    }

    /// Stops one node whose program does not have the data format level `level`, and restarts it
    /// with a program that has.
    fn install(&mut self, level: u32, counter: &'static str) -> Result<(), Violation> {
        let others = self.nodes.iter().filter(|node| node.program_level != level);
        let Some(id) = others.map(|node| node.id).choose(&mut self.rng) else { return Ok(()) };
        self.stop_cleanly(id)?;
        if self.node(id).live.is_some() {
            return Ok(());
        }
        if !self.upgrade.is_proposed && self.stored_levels(id).iter().any(|stored| *stored > self.plan.level) {
            return Err(Violation::new(
                "way-back",
                format!("node {id} has raised the format level in its meta file, although no leader proposed it"),
            ));
        }
        self.node_mut(id).program_level = level;
        self.count(counter);
        let pause = self.rng.random_range(5..300) * MS;
        self.schedule(pause, Event::Start { node: id, run: self.node(id).run });
        Ok(())
    }

    fn request_level_raise(&mut self, leader: RaftId) -> Result<(), Violation> {
        let running = self.nodes.iter().filter(|node| node.live.is_some());
        let programs = running.map(|node| (node.id, Program::named(node.program_level, b""))).collect();
        let core = &mut self.live(leader).core;
        core.set_programs(programs);
        let (proposed, members) = (core.raise_level(LEVEL), core.membership().ids());
        core.set_programs([].into());
        if proposed.is_err() {
            self.count("refused step");
            return Ok(());
        }
        if let Some(old) = members.iter().find(|id| self.node(**id).program_level < LEVEL) {
            return Err(Violation::new(
                "step-waits",
                format!("node {leader} raises the format level, but member {old} runs the old program"),
            ));
        }
        self.upgrade.is_proposed = true;
        // Nodes that join later run the new program.
        self.nodes.iter_mut().for_each(|node| node.program_level = LEVEL);
        self.ring(leader);
        Ok(())
    }

    /// Checks that a node applies data of the new format level only if it runs the new program.
    /// Both copies in its meta file must also have the new level, which locks out the old program.
    pub(super) fn check_levels(&mut self, id: RaftId, task: &ApplyTask) -> Result<(), Violation> {
        if self.plan.level == LEVEL {
            return Ok(());
        }
        let entry = task.frames.iter().map(|(frame, _)| frame).find(|frame| self.level_of(frame) > self.plan.level);
        let snapshot = task.restore.as_ref().map(|restore| restore.tail.index);
        let snapshot = snapshot.filter(|index| self.upgrade.step_index.is_some_and(|step| step <= *index));
        let Some(index) = entry.map(|frame| frame.at.index).or(snapshot) else { return Ok(()) };
        let (program, stored) = (self.node(id).program_level, self.stored_levels(id));
        if program < LEVEL || stored.iter().any(|level| *level < LEVEL) {
            let detail = format!(
                "entry {index} needs level {LEVEL}; node {id} runs level {program}, its meta slots have {stored:?}"
            );
            return Err(Violation::new("keeps-its-level", detail));
        }
        if self.upgrade.step_index.is_none() {
            self.upgrade.step_index = Some(index);
            self.count("step up");
        }
        Ok(())
    }

    fn level_of(&self, frame: &Frame) -> u32 {
        match frame.kind {
            FrameKind::Command => self.host.level_of_command(&frame.payload),
            FrameKind::Transition => {
                frame.split_transition().map_or(1, |(command, _)| self.host.level_of_command(&command))
            }
            _ => 1,
        }
    }

    /// Returns the data format levels in the valid, durable copies (slots) of a node's meta file.
    fn stored_levels(&self, id: RaftId) -> Vec<u32> {
        let file = self.node(id).disk.durable(&Path::new(DIR).join(meta::FILE_NAME), 0, 2 * SLOT_LEN);
        file.expect("a replica has a meta file").chunks(SLOT_LEN).filter_map(meta::level_of).collect()
    }
}

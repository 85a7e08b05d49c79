//! Applies the entries after a gap that the checkpoint does not cover.
//!
//! The state lacks the gap's effects. So this module first makes the state fit each entry, and the
//! usual code then applies the entry. In doubt, a message stays or is delivered again.

use std::collections::HashSet;

use ledgermq_dledger::{ApplyError, Frame, FrameKind, StateMachine};
use ledgermq_protocol::account::Cause;
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;

use super::super::halves::new_half;
use super::super::timers::WaitingMessage;
use super::gaps::Gap;
use super::hidden::{PackedHistory, offsets_go_back};
use super::outlook::{Outlook, Sighting, command_of};
use super::{RebuildError, Rebuilder, records_of};
use crate::command::{
    Booking, Command, GroupSettings, HistoryStep, MoveTimers, PutSubscriptionGroup, PutTopic, QUEUES_PER_TOPIC_MAX,
    TimerRef, TopicSettings, perm,
};
use crate::tables::{Half, LostRange, TimerPlace};

/// No record is shorter. The size of the gaps thus limits the number of lost messages.
pub(super) const RECORD_BYTES_MIN: u64 = 64;

impl Rebuilder<'_> {
    pub(super) fn apply_leniently(&mut self, frame: &Frame) -> Result<(), RebuildError> {
        let records = records_of(frame)?;
        self.note_blind_time(frame, &records);
        self.bridge_gap_before(frame.at.index)?;
        // The restore replaces all members, so their changes do not matter.
        if !matches!(frame.kind, FrameKind::Messages | FrameKind::Command | FrameKind::Transition) {
            return Ok(());
        }
        let command = command_of(frame)?;
        // The gap may have begun a history that still needs the log. The next leader decides anew.
        if command.as_ref().is_some_and(Command::truncates) {
            return Ok(());
        }
        self.fit_records(frame.at.index, command.as_ref(), &records)?;
        if let Some(mut command) = command {
            self.fit_command(frame.at.index, &mut command, &records)?;
            let step = if let Command::ChangeHistory(change) = command { change.step } else { None };
            match step {
                Some(HistoryStep::Add(add)) => {
                    // A leader between the two terms may have deleted the pack as an orphan (H2).
                    let pack = add.pack.filter(|pack| pack.id.term == frame.at.term);
                    return pack.map_or(Ok(()), |pack| self.add_pack(pack, add.topics));
                }
                // The log had all messages then, but now only the packs may have those of the gap.
                Some(HistoryStep::End(_)) => return Ok(()),
                _ => {}
            }
        }
        Ok(self.machine.apply(frame)?)
    }

    /// Gives the topics the state that the entry `index` expects, if that entry follows a gap.
    pub(super) fn bridge_gap_before(&mut self, index: u64) -> Result<(), RebuildError> {
        let Some(mut gap) = self.gaps.last().filter(|gap| gap.indexes.end == index).cloned() else { return Ok(()) };
        // The checkpoint has the effects of the entries up to its own.
        gap.indexes.start = gap.indexes.start.max(self.checkpoint_index + 1);
        gap.positions.start = gap.positions.start.max(self.checkpoint_end_pos);
        if gap.indexes.is_empty() {
            return Ok(());
        }
        let mut outlook = Outlook::read(self.view(), index)?;
        let histories = self.histories_in(&gap)?;
        for name in histories.keys() {
            outlook.topics.entry(name.clone()).or_default();
        }
        // A long name is unique on disk only with its incarnation, so each topic gets its own.
        let mut spare_indexes = gap.indexes.clone();
        for (name, seen) in &outlook.topics {
            let mut history = histories.get(name).filter(|history| !history.is_of_deleted_topic(seen));
            if self.was_replaced(name, seen, history, &gap) {
                self.delete_topic(name)?;
                history = history.filter(|history| !history.precedes_gap);
            }
            if !self.machine.live.topics.contains_key(name.as_str()) {
                let has_hidden_messages = history.is_some() || (!seen.is_put_first && !seen.first_offsets.is_empty());
                match seen.incarnation.filter(|index| self.gaps.contain(*index)) {
                    Some(incarnation) => self.guess_topic(name, incarnation),
                    None if !has_hidden_messages => continue,
                    None => self.guess_topic(name, spare_indexes.next_back().unwrap_or(self.at.index)),
                }
            }
            if let Some(history) = history {
                self.begin_hidden_history(name, history.id);
            }
            self.extend_queues(name, seen, history)?;
        }
        Ok(())
    }

    /// Whether the gap has deleted the topic that the state has under this name.
    fn was_replaced(&self, name: &str, seen: &Sighting, history: Option<&PackedHistory>, gap: &Gap) -> bool {
        let Some(live) = self.machine.live.topics.get(name) else { return false };
        let is_newer = |incarnation| incarnation >= gap.indexes.start && incarnation > live.topic.incarnation();
        offsets_go_back(&seen.first_offsets, &live.next)
            || seen.incarnation.is_some_and(is_newer)
            || history.is_some_and(|history| history.goes_back_from(&live.next))
    }

    /// Extends each queue up to its next message, or else as far as a command has seen it.
    fn extend_queues(
        &mut self,
        name: &str,
        seen: &Sighting,
        history: Option<&PackedHistory>,
    ) -> Result<(), ApplyError> {
        let incarnation = self.machine.live.topics[name].topic.incarnation();
        let is_same_topic = seen.incarnation.is_none_or(|named| named == incarnation);
        let reached = seen.reached.iter().filter(|(queue, _)| is_same_topic && !seen.first_offsets.contains_key(queue));
        let reached = reached.filter(|(queue, end)| **queue < QUEUES_PER_TOPIC_MAX && **end > 0);
        for (queue, end) in seen.first_offsets.iter().chain(reached) {
            // A link's queue begins at its first packed message, and not only at `end`.
            if let Some(first_packed) = history.and_then(|history| history.first_offsets.get(queue)) {
                self.extend_queue(name, *queue, *first_packed.min(end))?;
            }
            self.extend_queue(name, *queue, *end)?;
        }
        Ok(())
    }

    /// Makes the queues and the log's time fit the records of the entry `index`.
    fn fit_records(
        &mut self,
        index: u64,
        command: Option<&Command>,
        records: &[RecordRef<'_>],
    ) -> Result<(), ApplyError> {
        let link = if let Some(Command::SetLink(set)) = command { Some(set) } else { None };
        let starts = link.iter().flat_map(|set| &set.starts).map(|start| (start.topic.as_str(), start.queue, 0));
        let places = records.iter().map(|it| (it.topic(), it.queue_id() as u32, it.queue_offset() as u64));
        let mut fitted = HashSet::new();
        for (name, queue, offset) in starts.chain(places) {
            if !fitted.insert((name, queue)) {
                continue;
            }
            let next = self.machine.live.topics.get(name).and_then(|live| live.next.get(queue as usize));
            if next.is_some_and(|next| offset < *next) {
                self.delete_topic(name)?;
            }
            if !self.machine.live.topics.contains_key(name) {
                self.guess_topic(name, index);
            }
            self.extend_queue(name, queue, offset)?;
        }
        let machine = &mut self.machine;
        let begins_link = link.is_some_and(|set| set.link.begins_after(machine.live.link_stage));
        if let Some(first) = records.first().filter(|_| !begins_link) {
            machine.live.set_time_back(first.store_timestamp_ms() as u64, &mut machine.batch);
        }
        Ok(())
    }

    fn fit_command(&mut self, index: u64, command: &mut Command, records: &[RecordRef<'_>]) -> Result<(), ApplyError> {
        let outer_level = command.level();
        command.take_booking();
        let live = &mut self.machine.live;
        live.raise_level(outer_level.max(command.level()), live.last_store_ms);
        match command {
            Command::CommitOffsets(set) | Command::ResetOffsets(set) => {
                set.offsets.iter().for_each(|commit| self.guess_group(index, &commit.group));
            }
            Command::PopMessages(pop) => self.guess_group(index, &pop.group),
            Command::SetStart(set) => self.guess_group(index, &set.group),
            Command::MoveTimers(moves) => self.fit_timers(index, moves, records)?,
            _ => {}
        }
        Ok(())
    }

    fn delete_topic(&mut self, name: &str) -> Result<(), ApplyError> {
        let machine = &mut self.machine;
        machine.live.begin_command(self.at.index, Some(Booking::of(Cause::TopicDeletion)));
        machine.live.delete_topics(self.at.index, [name.to_owned()], &machine.tables);
        self.end_round()
    }

    /// Creates a topic with one queue and without a retention of its own.
    fn guess_topic(&mut self, name: &str, incarnation: u64) {
        let mut settings = TopicSettings::plain(1);
        if names::is_waiting_topic(name) {
            settings.perm = perm::WRITE;
        }
        self.put_topic(name, settings, incarnation);
        if !names::is_waiting_topic(name) {
            self.guessed_topics.insert(self.machine.live.topics[name].topic.key().clone());
        }
    }

    pub(super) fn put_topic(&mut self, name: &str, settings: TopicSettings, index: u64) {
        let (machine, put) = (&mut self.machine, PutTopic { topic: name.to_owned(), settings, replace: true });
        let version = machine.live.topics_version.max(index);
        machine.live.command(index, Command::PutTopic(put), &machine.tables);
        machine.live.topics_version = version;
    }

    /// Creates a consumer group unless it exists. Its offsets would otherwise be dropped.
    fn guess_group(&mut self, index: u64, group: &str) {
        if !self.machine.live.groups.contains_key(group) {
            let put = PutSubscriptionGroup { group: group.into(), settings: GroupSettings::standard(), replace: false };
            self.machine.live.command(index, Command::PutSubscriptionGroup(put), &self.machine.tables);
        }
    }

    /// Makes sure that a queue exists, and that its offsets reach `end`. The added ones are lost.
    pub(super) fn extend_queue(&mut self, name: &str, queue: u32, end: u64) -> Result<(), ApplyError> {
        let topic = &self.machine.live.topics[name].topic;
        if queue >= topic.queue_count() {
            let settings =
                TopicSettings { read_queues: queue + 1, write_queues: queue + 1, ..topic.settings().clone() };
            self.put_topic(name, settings, self.at.index);
        }
        let (live, at) = (&self.machine.live.topics[name], queue as usize);
        let (key, first, last_pos) = (live.topic.key().clone(), live.next[at], live.last_pos[at]);
        if end <= first {
            return Ok(());
        }
        // The units of the open round come first.
        self.end_round()?;
        let is_link_start = first == 0 && end > self.gaps.bytes() / RECORD_BYTES_MIN;
        if !is_link_start {
            let gap_pos = self.gaps.last_pos();
            let pos = if last_pos == u64::MAX { gap_pos } else { gap_pos.max(last_pos) };
            self.add_placeholders(&key, LostRange { queue, first, end, pos })?;
        }
        if names::is_waiting_topic(name) {
            self.unknown_waiting += end - first;
        }
        let state = &mut self.machine.live;
        let live = state.topics.get_mut(name).expect("the topic was looked up above");
        live.next[at] = end;
        if is_link_start {
            live.local[at] = end;
            state.effects.extend(live.change_history(|history| history.raise_first(queue, end)));
        }
        self.machine.raised.push((key, queue));
        Ok(())
    }

    /// Lets the messages wait that a command moves, although their first record is lost.
    fn fit_timers(&mut self, index: u64, moves: &MoveTimers, records: &[RecordRef<'_>]) -> Result<(), ApplyError> {
        for timer in moves.delivered.iter().chain(&moves.dropped) {
            self.make_wait(index, *timer, None)?;
        }
        let copies = records.iter().filter(|record| names::is_waiting_topic(record.topic()));
        for (timer, copy) in moves.carried.iter().zip(copies) {
            // A half message's next check is unknown, so it is due at once.
            let half = new_half(copy, copy.store_timestamp_ms().max(1) as u64).filter(|_| timer.is_half());
            self.make_wait(index, *timer, half)?;
        }
        Ok(())
    }

    fn make_wait(&mut self, index: u64, timer: TimerRef, half: Option<Half>) -> Result<(), ApplyError> {
        if self.machine.known(index, timer)?.is_none() {
            let place = TimerPlace { pos: timer.first_pos, size: 0 };
            self.machine.live.timers.set(timer, Some(WaitingMessage { place, half }));
            self.unknown_waiting = self.unknown_waiting.saturating_sub(1);
        }
        Ok(())
    }
}

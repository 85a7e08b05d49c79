//! A digest of the state that readers can see. It is equal on two replicas that have applied the
//! same log prefix.
//!
//! The digest covers logical content in a fixed order, not file bytes. ConsumeQueue entries are
//! read as a pull reads them, so a wrongly rebuilt file changes the digest.

use std::ops::{ControlFlow, Range};

use crc_fast::{CrcAlgorithm, Digest};
use ledgermq_dledger::ApplyError;
use prost::Message;

use super::consume_queue::{QueueError, UNIT_LEN, UNITS_PER_READ_MAX, Unit};
use super::machine::{BrokerMachine, queue_failed};
use crate::command::{FIRST_LEVEL, TimerRef};
use crate::store::rows::{self, MembershipRow};
use crate::store::{Family, KvError, scan_prefix};
use crate::tables::{Accounts, CommittedOffset, Half, TimerPlace, Topic, WaitingCounts};

/// Computes a CRC-64/NVME over the whole state, with each part prefixed by its length.
pub(super) fn digest(machine: &BrokerMachine) -> Result<u64, ApplyError> {
    let at = machine.applied.at.index;
    let tables = &machine.tables;
    let mut parts = Parts(Digest::new(CrcAlgorithm::Crc64Nvme));
    parts.number(tables.last_store_ms());
    if let Some(set_back_ms) = tables.set_back_ms() {
        parts.number(set_back_ms);
    }
    parts.number(tables.topics_version());
    parts.number(tables.groups_version());
    parts.bytes(&tables.genesis().map(|genesis| genesis.encode_to_vec()).unwrap_or_default());
    let kept = tables.kept();
    parts.number(kept.index);
    parts.number(kept.pos);
    let membership =
        machine.applied.membership.as_ref().map(|membership| MembershipRow::from(membership).encode_to_vec());
    parts.bytes(&membership.unwrap_or_default());
    let topics = tables.topics();
    parts.number(topics.len() as u64);
    for topic in topics {
        parts.bytes(topic.name().as_bytes());
        parts.number(topic.incarnation());
        parts.bytes(&topic.settings().encode_to_vec());
        parts.number(u64::from(topic.queue_count()));
        for queue in 0..topic.queue_count() {
            parts.queue(machine, &topic, queue).map_err(|error| queue_failed(at, &error))?;
        }
        topic.lost().ranges().iter().for_each(|range| parts.bytes(&range.encode_to_vec()));
        if let Some(window) = topic.dedup() {
            parts.number(window.since());
            parts.number(window.len() as u64);
            window.each(|id, copy| {
                parts.number(copy.physical_offset);
                parts.0.update(&rows::dedup_value(id, &copy));
            });
        }
    }
    let groups = tables.groups();
    parts.number(groups.len() as u64);
    for (name, settings) in groups {
        parts.bytes(name.as_bytes());
        parts.bytes(&settings.encode_to_vec());
    }
    // A consumer group can be deleted without its offsets, so the offsets are listed separately.
    let with_offsets = tables.groups_with_offsets();
    parts.number(with_offsets.len() as u64);
    for group in with_offsets {
        parts.bytes(group.as_bytes());
        for kept in tables.group_offsets(&group) {
            parts.bytes(kept.topic.name.as_bytes());
            parts.number(kept.topic.incarnation);
            parts.number(u64::from(kept.queue));
            parts.number(CommittedOffset { offset: kept.offset, is_reset: kept.is_reset }.bits());
        }
    }
    let locks = tables.locks();
    parts.number(locks.len() as u64);
    for (key, lock) in locks {
        parts.bytes(key.group.as_bytes());
        parts.bytes(key.topic.name.as_bytes());
        parts.number(key.topic.incarnation);
        parts.number(u64::from(key.queue));
        parts.bytes(lock.client_id.as_bytes());
        parts.number(lock.expires_ms);
    }
    let handed_out = tables.all_handed_out();
    parts.number(handed_out.len() as u64);
    for (key, offset, handed) in handed_out {
        parts.bytes(&rows::pop_key(&key, offset));
        parts.bytes(&rows::pop_value(&handed));
    }
    let modes = tables.modes();
    parts.number(modes.len() as u64);
    for (key, mode) in modes {
        parts.bytes(&rows::mode_key(&key));
        parts.bytes(&rows::mode_value(mode));
    }
    parts.timers(machine).map_err(|error| machine.store_failed(at, &error))?;
    // The digest includes the data format level and the "unused" marks of consumer groups only
    // above level 1. At level 1 it must equal the digest of the first release, which knows neither.
    if tables.level() > FIRST_LEVEL {
        parts.number(u64::from(tables.level()));
        let marks = tables.group_marks();
        parts.number(marks.len() as u64);
        for (group, since_ms) in marks {
            parts.bytes(group.as_bytes());
            parts.number(since_ms);
        }
    }
    for (key, start_ms) in tables.all_starts() {
        parts.bytes(key.group.as_bytes());
        parts.number(key.topic.incarnation);
        parts.number(start_ms);
    }
    for (key, position) in tables.all_former_positions() {
        parts.bytes(&rows::former_key(&key));
        parts.bytes(&position.encode_to_vec());
    }
    tables.all_member_filters().iter().for_each(|(_, set)| parts.bytes(&set.encode_to_vec()));
    tables.all_closed_letters().iter().for_each(|row| parts.bytes(&row.encode_to_vec()));
    if let Some(access) = tables.access() {
        parts.bytes(&access.encode_to_vec());
    }
    if let Some(grpc) = tables.grpc() {
        // The secret key is hashed first. The digest is a CRC, which is linear and would reveal
        // bits of the key.
        parts.bytes(ring::digest::digest(&ring::digest::SHA256, &grpc.key).as_ref());
        grpc.members.iter().for_each(|member| parts.bytes(&member.encode_to_vec()));
    }
    if let Some(link) = tables.link() {
        parts.bytes(&link.encode_to_vec());
    }
    tables.with_catalogue(|catalogue| {
        catalogue.head().iter().for_each(|head| parts.bytes(&head.encode_to_vec()));
        catalogue.stored().for_each(|(key, row)| parts.named(key, row));
    });
    tables.with_notes(|notes| notes.iter().for_each(|(key, note)| parts.named(key, note)));
    tables.histories().iter().for_each(|(topic, history)| parts.named(&topic.name, &**history));
    tables.with_accounts(|accounts| parts.accounts(accounts));
    for prefix in [rows::meta::PACKS_PREFIX, rows::meta::TRAIL_PREFIX] {
        let scanned = scan_prefix(&*machine.kv, Family::Meta, prefix, |key, value| {
            parts.bytes(key);
            parts.bytes(value);
            ControlFlow::Continue(())
        });
        scanned.map_err(|error| machine.store_failed(at, &error))?;
    }
    Ok(parts.0.finalize())
}

struct Parts(Digest);

impl Parts {
    fn number(&mut self, number: u64) {
        self.0.update(&number.to_be_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.update(bytes);
    }

    fn named(&mut self, name: &str, value: &impl Message) {
        self.bytes(name.as_bytes());
        self.bytes(&value.encode_to_vec());
    }

    /// Adds nothing below the account's level, so the digests of earlier releases stay valid.
    fn accounts(&mut self, accounts: &Accounts) {
        if accounts.since_ms > 0 {
            self.number(accounts.since_ms);
        }
        if !accounts.restores.notes.is_empty() {
            self.bytes(&accounts.restores.encode_to_vec());
        }
        for (key, book) in &accounts.books {
            self.bytes(&rows::book_key(key));
            self.bytes(&book.encode_to_vec());
        }
        accounts.deletions.iter().for_each(|(topic, deletions)| self.named(&topic.name, &**deletions));
    }

    /// Adds the pending delayed and half messages to the digest in both of their stored orders: by
    /// due time (half messages: by id) and by log position. Also adds the scheduled transaction
    /// checks.
    fn timers(&mut self, machine: &BrokerMachine) -> Result<(), KvError> {
        let timers = machine.timers();
        let WaitingCounts { timers: delayed, halves, parked } = machine.tables.waiting();
        [delayed, halves, parked].into_iter().for_each(|count| self.number(count));
        timers.each_due(TimerRef::default(), &mut |timer, place| self.timer(timer, place))?;
        timers.each_half(0, &mut |first_pos, place, half| {
            let Half { queue_offset, checks, next_check_ms, group } = half;
            [queue_offset, u64::from(checks), next_check_ms].into_iter().for_each(|part| self.number(part));
            self.bytes(group.as_bytes());
            self.timer(TimerRef::half(first_pos), place)
        })?;
        timers.each_check(u64::MAX, "", &|_| true, &mut |group, due_ms, first_pos| {
            self.bytes(group.as_bytes());
            self.number(due_ms);
            self.number(first_pos);
            ControlFlow::Continue(())
        })?;
        timers.each_place(0, &mut |place, timer| self.timer(timer, place))
    }

    fn timer(&mut self, timer: TimerRef, place: TimerPlace) -> ControlFlow<()> {
        [timer.due_ms, timer.first_pos, place.pos, u64::from(place.size)]
            .into_iter()
            .for_each(|part| self.number(part));
        ControlFlow::Continue(())
    }

    fn queue(&mut self, machine: &BrokerMachine, topic: &Topic, queue: u32) -> Result<(), QueueError> {
        let Range { start: min, end: next } = topic.local_offsets(queue);
        self.number(min);
        self.number(next);
        let mut units = vec![0; UNIT_LEN * (next - min).min(UNITS_PER_READ_MAX as u64) as usize];
        let mut at = min;
        while at < next {
            let count = (next - at).min(UNITS_PER_READ_MAX as u64) as usize;
            let units = &mut units[..count * UNIT_LEN];
            machine.queues.read_bytes(topic.key(), queue, at, units)?;
            // A replay after the step to level 4 gives earlier units a checksum too.
            for unit in units.as_chunks_mut().0 {
                *unit = Unit { checksum: None, ..Unit::decode(unit) }.encode();
            }
            self.0.update(units);
            at += count as u64;
        }
        Ok(())
    }
}

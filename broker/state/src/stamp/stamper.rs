//! [`BrokerStamper`], the broker's implementation of [`Stamper`]: validates proposals on the leader
//! and assigns their offsets and store times.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ledgermq_dledger::log::LogView;
use ledgermq_dledger::{FrameKind, LogPos, Stamper, StandbyRule, Verdict};
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::budget::{check_room_for_proposed_group, check_room_for_queues, check_room_for_topic, over_budget};
use super::dedup::check_put;
use super::item::{Answer, Item};
use super::link::{admit_link, check_mirror};
use super::pop::{check_behind, check_change, check_mode, check_pop, lives, stamp_renewal};
use super::projection::{ANY_INCARNATION, Projection};
use super::prune::retain_prunable;
use super::refusal::Refusal;
use super::send::{admit_send, create_waiting_topic, precede_send, write_send};
use super::timers::admit_timers;
use crate::command::{
    ACCOUNT_LEVEL, BOOKING_LEN_MAX, CheckHalves, Command, CommitOffsets, Genesis, HalfCheck, HistoryStep, LockQueues,
    MarkGroups, NotedChange, OffsetCommit, QueueOfTopic, RaiseLevel, TruncatePrefix,
};
use crate::plant::{self, Bug};
use crate::tables::{GroupQueue, Tables, TopicKey};

/// Maximum number of committed consumer offsets per replica group. Each costs about 100 bytes on
/// every replica.
pub const OFFSETS_MAX: usize = 1 << 21;
/// No new queue locks are granted once a Raft group has this many. Each costs about 500 bytes on
/// every replica. The command that reaches the limit may overshoot it.
pub const LOCKS_MAX: usize = 1 << 18;
/// Maximum number of notes about items of the catalogue. It exceeds the limits of topics, consumer
/// groups and request modes together, so only deletions during a long outage can reach it.
const NOTES_MAX: usize = 1 << 18;
/// Maximum number of records in one proposal, because a log frame's record count has 16 bits.
pub const RECORDS_PER_ITEM_MAX: usize = u16::MAX as usize;

/// Reads a Raft group's [`StandbyRule`] from its applied state, on the Raft loop.
pub trait StandbySource: Send {
    /// Returns the present rule, or `None` if the cluster has one site.
    fn rule(&mut self, tables: &Tables) -> Option<&StandbyRule>;
}

/// Validates proposals against the state including uncommitted entries, and stamps them (assigns
/// offsets and the store time), on a leader's Raft loop. `T` identifies the caller that waits for
/// the outcome, and is opaque here.
///
/// Accepting a message costs one topic lookup and one copy of its record, and no allocation.
pub struct BrokerStamper<T> {
    tables: Arc<Tables>,
    genesis: Genesis,
    /// Largest payload of an entry in bytes.
    payload_max: usize,
    /// The log, needed to validate retention's commands that delete its start.
    log: Option<LogView>,
    standbys: Option<Box<dyn StandbySource>>,
    projection: Option<Projection>,
    ticket: PhantomData<fn(T)>,
}

impl<T> BrokerStamper<T> {
    /// Creates the leader's validator of proposals. It proposes `genesis`, the command that
    /// initializes a Raft group, if the log has none yet. `payload_max` is the largest payload of a
    /// log frame (see [`ledgermq_dledger`]); larger proposals are refused.
    pub fn new(tables: Arc<Tables>, genesis: Genesis, payload_max: usize) -> Self {
        BrokerStamper { tables, genesis, payload_max, log: None, standbys: None, projection: None, ticket: PhantomData }
    }

    /// Provides the log, which is needed to validate retention commands. Without it they are
    /// refused.
    pub fn with_log(self, log: LogView) -> Self {
        BrokerStamper { log: Some(log), ..self }
    }

    /// Provides the group's members at another site, which only the control plane knows.
    pub fn with_standbys(self, source: impl StandbySource + 'static) -> Self {
        BrokerStamper { standbys: Some(Box::new(source)), ..self }
    }

    /// Checks an item that has no booking.
    fn admit_plain(&mut self, item: &mut Item, index: u64, now_ms: u64) -> Verdict<Answer> {
        let projection = self.projection.as_mut().expect("a leadership has begun");
        if let Err(refusal) = check_mirror(projection, item) {
            return Verdict::Refuse(Answer::Refused(refusal));
        }
        projection.missing_borders = projection.borders_before(&self.tables, item);
        if !projection.missing_borders.is_empty() {
            return Verdict::First;
        }
        let verdict = match item {
            Item::Link(link) => admit_link(projection, &self.tables, link, self.payload_max, index, now_ms),
            Item::Send(send) => admit_send(projection, &self.tables, send, self.payload_max, index, now_ms),
            Item::Command(command) => {
                let checked = check_level(&self.tables, command.level()).and_then(|()| match command {
                    Command::LockQueues(lock) => {
                        // Never start a lock's lease before the log's last timestamp: a slow clock
                        // may lengthen leases but must not make them overlap. The time that the
                        // request handler put into `at_ms` keeps advancing while the clock is
                        // behind.
                        lock.at_ms = projection.command_ms(lock.at_ms, now_ms);
                        Ok(())
                    }
                    Command::SetTimeBack(set) => {
                        set.to_ms = now_ms;
                        Ok(())
                    }
                    Command::PopMessages(pop) => check_pop(projection, &self.tables, pop, now_ms),
                    Command::ChangeInvisibleTime(change) => check_change(projection, change, now_ms),
                    Command::RenewPops(renewal) => {
                        stamp_renewal(projection, renewal, now_ms);
                        Ok(())
                    }
                    Command::TruncatePrefix(truncate) => check_truncation(projection, self.log.as_ref(), truncate)
                        .and_then(|()| check_marks(projection, &self.tables, truncate)),
                    Command::CheckHalves(checks) => retain_due(checks, now_ms),
                    Command::MarkGroups(MarkGroups { unused_since_ms: Some(since_ms), .. }) => {
                        // Never use a time before the log's last timestamp: a slow clock must not
                        // make a consumer group appear unused for longer than it was.
                        *since_ms = (*since_ms).max(now_ms).max(projection.last_store_ms);
                        Ok(())
                    }
                    _ => Ok(()),
                });
                checked.and_then(|()| admit_command(projection, &self.tables, command, self.payload_max, index))
            }
            Item::PopBehind(_) => unreachable!("`admit` has made it a command"),
            Item::Timers(timers) => {
                let applied = self.tables.applied_index();
                admit_timers(projection, applied, timers, self.payload_max, index, now_ms)
            }
        };
        verdict.unwrap_or_else(|refusal| Verdict::Refuse(Answer::Refused(refusal)))
    }
}

impl<T: Send + 'static> Stamper for BrokerStamper<T> {
    type Item = Item;
    type Ticket = T;
    type Answer = Answer;

    fn kind(&self, item: &Item) -> FrameKind {
        match item {
            Item::Send(_) => FrameKind::Messages,
            Item::Command(_) | Item::PopBehind(_) => FrameKind::Command,
            Item::Timers(timers) => timers.kind(),
            Item::Link(link) => link.kind(),
        }
    }

    fn standby_rule(&mut self) -> Option<&StandbyRule> {
        self.standbys.as_mut()?.rule(&self.tables)
    }

    fn makes_room(&self, item: &Item) -> bool {
        matches!(item, Item::Command(command) if command.truncates() || matches!(command, Command::ChangeHistory(_)))
    }

    fn admit(&mut self, item: &mut Item, index: u64, now_ms: u64) -> Verdict<Answer> {
        if let Item::PopBehind(behind) = item {
            match check_behind(self.projection.as_ref().expect("a leadership has begun"), behind) {
                Ok(pop) => *item = Item::Command(Command::PopMessages(pop)),
                Err(refusal) => return Verdict::Refuse(Answer::Refused(refusal)),
            }
        }
        let Item::Command(command) = item else { return self.admit_plain(item, index, now_ms) };
        let booking = command.take_booking();
        let verdict = self.admit_plain(item, index, now_ms);
        match (verdict, item, booking) {
            (Verdict::Take { .. }, Item::Command(command), Some(booking)) if self.tables.level() >= ACCOUNT_LEVEL => {
                // No message that the command deletes may be newer than the booking.
                let last_store_ms = self.projection.as_ref().map_or(0, |projection| projection.last_store_ms);
                *command = command.booked(booking.at(now_ms.max(last_store_ms)));
                Verdict::Take { len: command.encoded_len(), records: 0 }
            }
            // The item is checked again, and needs its booking then.
            (Verdict::First, Item::Command(command), Some(booking)) => {
                *command = command.booked(booking);
                Verdict::First
            }
            (verdict, ..) => verdict,
        }
    }

    fn precede(&mut self, item: &mut Item, index: u64, _now_ms: u64) -> Bytes {
        let projection = self.projection.as_mut().expect("a leadership has begun");
        let borders = std::mem::take(&mut projection.missing_borders);
        match item {
            _ if !borders.is_empty() => projection.borders.write(borders, self.payload_max / 2, index).encode(),
            Item::Send(send) => precede_send(projection, send, self.tables.level(), index).encode(),
            Item::Link(link) => create_waiting_topic(projection, link.missing_topic, index).encode(),
            Item::Command(_) | Item::PopBehind(_) | Item::Timers(_) => {
                unreachable!("only a border precedes such an item")
            }
        }
    }

    fn write(&mut self, item: &mut Item, at: LogPos, out: &mut BytesMut) {
        match item {
            Item::Send(send) => {
                write_send(self.projection.as_mut().expect("a leadership has begun"), send, at, out);
            }
            Item::Command(command) => out.extend_from_slice(&command.encode()),
            Item::PopBehind(_) => unreachable!("`admit` has made it a command"),
            Item::Timers(timers) => timers.write(at, out),
            Item::Link(link) => link.write(at, out),
        }
    }

    fn answer(&mut self, item: Item, index: u64) -> Answer {
        match item {
            Item::Send(send) => {
                assert_eq!(send.sent.index, index, "a send lands in the entry that it was admitted to");
                Answer::Sent(send.sent)
            }
            Item::Command(_) | Item::PopBehind(_) | Item::Timers(_) | Item::Link(_) => Answer::Done { index },
        }
    }

    fn begin(&mut self, _term: u64) -> Option<Bytes> {
        if plant::on(Bug::StaleProjection) && self.projection.is_some() {
            return None;
        }
        let mut projection = Projection::of(&self.tables);
        let genesis = self.tables.genesis().is_none().then(|| {
            for put in &self.genesis.topics {
                projection.put_topic(put.topic.as_str().into(), put.settings.clone(), ANY_INCARNATION);
            }
            projection.groups.extend(self.genesis.groups.iter().map(|put| (Arc::from(put.group.as_str()), 0)));
            Command::Genesis(self.genesis.clone()).encode()
        });
        self.projection = Some(projection);
        genesis
    }

    fn step_command(&self, level: u32, now_ms: u64) -> Option<Bytes> {
        let at_ms = if level >= ACCOUNT_LEVEL { now_ms } else { 0 };
        Some(Command::RaiseLevel(RaiseLevel { level, at_ms }).encode())
    }

    fn is_routine(&self, kind: FrameKind, payload: &[u8]) -> bool {
        kind == FrameKind::Messages || kind == FrameKind::Command && Command::is_consumption(payload)
    }

    fn level_of_step(&self, command: &[u8]) -> Option<u32> {
        RaiseLevel::read(command).map(|step| step.level)
    }

    fn end(&mut self) {
        if !plant::on(Bug::StaleProjection) {
            self.projection = None;
        }
    }
}

/// Refuses a request that needs a higher data format level than the Raft group has reached. Clients
/// do not retry on the refusal's response code.
pub fn check_level(tables: &Tables, needed: u32) -> Result<(), Refusal> {
    let level = tables.level();
    if needed <= level || plant::on(Bug::LevelIgnored) {
        return Ok(());
    }
    let remark = format!(
        "this request needs level {needed}, and this broker name is at level {level}; run `ledgermq admin upgrade \
         finish` once all nodes run this release"
    );
    Err(Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark))
}

/// Returns the number that distinguishes a topic created by entry `index` from earlier topics of
/// the same name.
pub fn incarnation_of(index: u64) -> u64 {
    if plant::on(Bug::IncarnationIgnored) { 1 } else { index }
}

fn admit_command(
    projection: &mut Projection,
    tables: &Tables,
    command: &mut Command,
    payload_max: usize,
    index: u64,
) -> Result<Verdict<Answer>, Refusal> {
    check(command).or_else(|_| {
        command.drop_malformed();
        check(command)
    })?;
    let len = command.encoded_len();
    let len_max = payload_max.saturating_sub(BOOKING_LEN_MAX);
    if len > len_max {
        let remark = format!("the command has {len} bytes, the limit is {len_max}");
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    }
    match command {
        Command::Genesis(_) => {
            return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, "the group already has its genesis command"));
        }
        Command::RaiseLevel(_) => {
            return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, "only the log layer may raise the format level"));
        }
        Command::MoveTimers(_) | Command::SetLink(_) | Command::Booked(_) => {
            return Err(Refusal::new(
                ResponseCode::SYSTEM_ERROR,
                "this command must be proposed as an item of its own",
            ));
        }
        Command::PutHalfTopic(_) => {
            return Err(Refusal::new(
                ResponseCode::SYSTEM_ERROR,
                "the half topic is created only by the first half message",
            ));
        }
        Command::PutTopic(put) => {
            check_put(projection, put)?;
            let known = projection.topics.get(put.topic.as_str()).map(|topic| topic.next.len() as u32);
            match known {
                // Append the command to create a topic even if the topic exists: only committing it
                // proves that this leader's view is current.
                Some(_) if !put.replace => return Ok(Verdict::Take { len, records: 0 }),
                Some(queues) => {
                    check_room_for_queues(projection, &put.topic, put.settings.queues().saturating_sub(queues))?
                }
                None => check_room_for_topic(projection, &put.topic, put.settings.queues())?,
            }
            projection.put_topic(put.topic.as_str().into(), put.settings.clone(), incarnation_of(index));
        }
        Command::DeleteTopic(delete) => {
            // Append the deletion even if the topic is already gone: only committing it proves that
            // this leader's view is current.
            projection.drop_topic(&delete.topic);
        }
        Command::PutSubscriptionGroup(put) => {
            if !projection.groups.contains_key(put.group.as_str()) {
                check_room_for_proposed_group(projection, &put.group)?;
                projection.groups.insert(put.group.as_str().into(), index);
            }
        }
        Command::DeleteSubscriptionGroup(delete) => {
            projection.groups.remove(delete.group.as_str());
        }
        Command::CommitOffsets(commit) => {
            retain_valid_offsets(projection, tables, commit, index)?;
            if commit.offsets.is_empty() {
                return Ok(Verdict::Refuse(Answer::Done { index: tables.applied_index() }));
            }
        }
        // An offset reset is refused as a whole if one of its offsets is invalid, because its
        // caller expects all of them to be set.
        Command::ResetOffsets(commit) | Command::TakeUpResets(commit) => {
            commit.offsets.iter().try_for_each(|commit| check_offset(projection, tables, commit))?;
        }
        Command::LockQueues(lock) => retain_lockable(projection, tables, lock),
        Command::SetTimeBack(set) => projection.set_time_back(set.to_ms),
        // `admit` has already timestamped and checked these commands.
        Command::PopMessages(_) | Command::ChangeInvisibleTime(_) | Command::RenewPops(_) | Command::MarkGroups(_) => {}
        Command::PruneGroups(prune) => {
            retain_prunable(projection, tables, prune);
            if prune.groups.is_empty() {
                return Ok(Verdict::Refuse(Answer::Done { index: tables.applied_index() }));
            }
        }
        Command::AckMessages(ack) => {
            ack.acks.retain(|ack| lives(projection, ack));
            if ack.acks.is_empty() {
                return Ok(Verdict::Refuse(Answer::Done { index: tables.applied_index() }));
            }
        }
        Command::SetRequestMode(set) => check_mode(projection, tables, set)?,
        // Applying the command skips a consumer group or topic that is gone.
        Command::SetMemberFilters(_)
        | Command::CloseLetters(_)
        | Command::SetStart(_)
        | Command::TrimQueues(_)
        | Command::NoteLosses(_)
        | Command::InheritBooks(_)
        | Command::NoteRestore(_)
        | Command::ExtendTrail(_)
        | Command::RemoveOffsets(_) => {}
        Command::UnlockQueues(unlock) => unlock.queues.retain(|queue| is_alive(projection, queue)),
        Command::TruncatePrefix(truncate) => projection.kept_pos = truncate.pos,
        // Applying a step checks it against the books.
        Command::ChangeHistory(change) => {
            if matches!(change.step, Some(HistoryStep::Begin(_))) {
                projection.last_history_index = index;
            }
        }
        // Transaction checks need no validation here: applying the command skips half messages that
        // have changed in the meantime.
        Command::CheckHalves(_) => {}
        // An access control table needs no validation here: it is applied only if it is newer than
        // the stored one, and the proposer then reads which table has won.
        Command::SetAccess(_) => {}
        // `SetGrpc` needs no check here: applying it never replaces the Raft group's first signing
        // key.
        Command::SetGrpc(_) => {}
        // Applying the command compares the heads, and the proposer then reads the result.
        Command::SetCatalogue(_) => {}
        Command::NotedChange(noted) => admit_noted(projection, tables, noted, payload_max, index)?,
    }
    command.each_touched_group(|group| projection.touch_group(group, index));
    Ok(Verdict::Take { len: command.encoded_len(), records: 0 })
}

/// Checks a noted change like the command inside it. The log's order thereby decides between an
/// operator's change and the catalogue: a plan from before that change is refused.
fn admit_noted(
    projection: &mut Projection,
    tables: &Tables,
    noted: &mut NotedChange,
    payload_max: usize,
    index: u64,
) -> Result<(), Refusal> {
    if noted.planned_index.is_some_and(|planned| planned < projection.last_asked_index) {
        return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, "an operator has changed this Raft group meanwhile"));
    }
    let change = noted.change();
    if !noted.is_asked() {
        projection.borders.check(tables, noted, change.as_ref())?;
    }
    if let Some(mut change) = change {
        if let (Command::DeleteTopic(delete), Some(planned)) = (&change, noted.planned_index)
            && noted.spares_messages
            && projection.topics.get(delete.topic.as_str()).is_some_and(|it| it.last_message_index > planned)
        {
            return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, "the topic has stored a message meanwhile"));
        }
        admit_command(projection, tables, &mut change, payload_max, index)?;
    }
    if noted.is_asked() {
        projection.last_asked_index = index;
        noted.note.get_or_insert_default().asked_index = index;
        tables
            .with_notes(|notes| noted.items.retain(|key| notes.len() < NOTES_MAX || notes.contains_key(key.as_str())));
    }
    projection.borders.follow(noted, index);
    Ok(())
}

/// Drops transaction checks that are not due yet by the leader's clock, because a producer that is
/// asked too early may roll back a running transaction. An operator's request to resume checking is
/// accepted at any time.
fn retain_due(checks: &mut CheckHalves, now_ms: u64) -> Result<(), Refusal> {
    let begins_anew = |check: &HalfCheck| check.count == 0 && check.next_ms > 0;
    checks.checks.retain(|check| check.due_ms <= now_ms || begins_anew(check));
    if checks.checks.is_empty() {
        return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, "none of these checks is due now"));
    }
    Ok(())
}

/// Validates the offset commits of a command. If there is only one and it is invalid, returns its
/// error.
///
/// If there are several, no client waits for them, so invalid ones are dropped. So are those that
/// change nothing, because idle consumers repeat all their offsets every few seconds.
fn retain_valid_offsets(
    projection: &mut Projection,
    tables: &Tables,
    commit: &mut CommitOffsets,
    index: u64,
) -> Result<(), Refusal> {
    if let [only] = commit.offsets.as_slice() {
        return check_offset(projection, tables, only);
    }
    commit.offsets.retain(|commit| {
        let is_kept = !is_stored(projection, tables, commit) && check_offset(projection, tables, commit).is_ok();
        if is_kept {
            projection.touch_group(&commit.group, index);
        }
        is_kept
    });
    Ok(())
}

/// Whether applied state already has this offset, and no unapplied entry can change it.
fn is_stored(projection: &Projection, tables: &Tables, commit: &OffsetCommit) -> bool {
    let Some((name, _)) = projection.topics.get_key_value(commit.topic.as_str()) else { return false };
    let topic = TopicKey { name: Arc::clone(name), incarnation: commit.incarnation };
    projection.groups.get(commit.group.as_str()).is_some_and(|last| *last <= tables.applied_index())
        && tables.offset(&commit.group, &topic, commit.queue) == Some(commit.offset)
}

pub(super) fn check_offset(projection: &Projection, tables: &Tables, commit: &OffsetCommit) -> Result<(), Refusal> {
    if !projection.groups.contains_key(commit.group.as_str()) {
        check_room_for_proposed_group(projection, &commit.group)?;
        let remark = format!("subscription group {} does not exist", commit.group);
        return Err(Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
    }
    let topic = projection.topics.get(commit.topic.as_str());
    let Some(topic) = topic.filter(|topic| [ANY_INCARNATION, commit.incarnation].contains(&topic.incarnation)) else {
        let remark = format!("topic {} does not exist, or was deleted and recreated", commit.topic);
        return Err(Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark));
    };
    let Some(&next) = topic.next.get(commit.queue as usize) else {
        let remark = format!("topic {} has no queue {}", commit.topic, commit.queue);
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    };
    if commit.offset > next {
        let remark = format!("offset {} lies beyond the queue's next offset {next}", commit.offset);
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    }
    let key = || TopicKey { name: commit.topic.as_str().into(), incarnation: commit.incarnation };
    if tables.offset_count() >= OFFSETS_MAX && tables.offset(&commit.group, &key(), commit.queue).is_none() {
        let remark = format!("there are {OFFSETS_MAX} committed offsets, the limit; delete unused consumer groups");
        return Err(over_budget(remark));
    }
    Ok(())
}

/// Removes from a lock command the queues that no longer exist. If the maximum number of locks is
/// reached, also removes the queues that have no lock yet. The client learns from the response
/// which locks it holds.
fn retain_lockable(projection: &Projection, tables: &Tables, lock: &mut LockQueues) {
    let full = tables.lock_count() >= LOCKS_MAX;
    let group: Arc<str> = lock.group.as_str().into();
    let is_known = |queue: &QueueOfTopic| {
        let topic = TopicKey { name: queue.topic.as_str().into(), incarnation: queue.incarnation };
        tables.lock(&GroupQueue { group: group.clone(), topic, queue: queue.queue }).is_some()
    };
    lock.queues.retain(|queue| is_alive(projection, queue) && (!full || is_known(queue)));
}

/// Whether the queue exists, and its topic has not been deleted or recreated since the request
/// named it.
pub(super) fn is_alive(projection: &Projection, queue: &QueueOfTopic) -> bool {
    let topic = projection.topics.get(queue.topic.as_str());
    topic.is_some_and(|topic| {
        [ANY_INCARNATION, queue.incarnation].contains(&topic.incarnation) && (queue.queue as usize) < topic.next.len()
    })
}

/// Checks that a command to delete the log's start names a segment boundary, moves the start
/// forward, and deletes no entry that a member still needs.
fn check_truncation(projection: &Projection, log: Option<&LogView>, truncate: &TruncatePrefix) -> Result<(), Refusal> {
    let refused = |remark: String| Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    let Some(log) = log else {
        return refused(
            "cannot delete old log segments: the log is not available for \
        checking the request"
                .to_owned(),
        );
    };
    let TruncatePrefix { index, pos } = *truncate;
    if log.segment_start(LogPos(pos)).is_none_or(|first| first.index != index) {
        return refused(format!(
            "cannot delete old log segments: no segment begins at log position {pos} with entry \
            {index}"
        ));
    }
    if pos <= projection.kept_pos {
        return refused(format!(
            "cannot delete old log segments: the log already starts at position {}",
            projection.kept_pos
        ));
    }
    let spared = log.spared();
    if index > spared {
        return refused(format!(
            "a member may still need entries after Raft index {spared}, so the entries before {index} cannot be deleted"
        ));
    }
    Ok(())
}

/// Refuses to delete log that may hold a message which a history has not packed yet.
fn check_marks(projection: &Projection, tables: &Tables, truncate: &TruncatePrefix) -> Result<(), Refusal> {
    let applied = tables.applied_index();
    // An entry that is not applied yet can set a mark too.
    let mark = if tables.has_histories() { tables.lowest_mark().min(applied + 1) } else { u64::MAX };
    if projection.last_history_index <= applied && truncate.index <= mark {
        return Ok(());
    }
    let remark = "cannot delete old log segments: the object store may lack messages of a topic's history";
    Err(Refusal::new(ResponseCode::SYSTEM_BUSY, remark))
}

pub(super) fn check(command: &Command) -> Result<(), Refusal> {
    command.check().map_err(|error| Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string()))
}

//! The reference model of the accounts. It knows each message's fate for each consumer group, and
//! changes that fate in the very entry that decides it.
//!
//! The broker settles its losses later, and derives the passed messages by subtraction. Its sum
//! always fits, so only a model that counts every message can show a miscount.

mod compare;

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_protocol::account::Cause;
use ledgermq_protocol::names;
use ledgermq_state::apply::CLOSED_BOOKS_MAX;
use ledgermq_state::command::{ACCOUNT_LEVEL, AccountName};

use super::oracle::{Oracle, OracleTopic};

/// What has become of one message for one consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Waiting,
    /// The message lies in a queue that the group has never read, and may no longer read.
    OutOfReach,
    InFlight,
    InRetry,
    Passed,
    Skipped,
    Deleted {
        cause: Cause,
        is_noted: bool,
    },
    /// The message was deleted before the account began.
    Uncounted,
}

impl Fate {
    fn is_popped(self) -> bool {
        matches!(self, Fate::InFlight | Fate::InRetry)
    }
}

#[derive(Debug, Clone, Copy)]
struct Message {
    fate: Fate,
    store_ms: u64,
}

/// One queue as a consumer group has seen it after the last entry.
#[derive(Debug, Clone, Default)]
struct Queue {
    messages: Vec<Message>,
    /// Offset of the first retained message.
    first: usize,
}

#[derive(Debug, Clone, Default)]
struct Account {
    queues: Vec<Queue>,
    /// Raft index of the last entry before the topic's deletion.
    closed_after: u64,
}

/// Names an account: consumer group, topic and incarnation.
type Key = (String, String, u64);

/// The accounts, derived from the log.
#[derive(Debug, Clone, Default)]
pub(super) struct OracleAccounts {
    open: BTreeMap<Key, Account>,
    closed: BTreeMap<Key, Account>,
    /// How often each of the simulation's events has occurred.
    pub(super) events: BTreeMap<&'static str, u64>,
}

impl OracleAccounts {
    /// Gives each message its fate after an entry, which `oracle` has read. `cause` is the entry's
    /// reason for deleting or skipping.
    pub(super) fn follow(&mut self, oracle: &Oracle, cause: Option<Cause>) {
        let is_counting = oracle.level >= ACCOUNT_LEVEL;
        let mut earlier = std::mem::take(&mut self.open);
        if !is_counting {
            // An earlier level remembers nothing but the offsets.
            earlier.clear();
        }
        for (name, topic) in &oracle.topics {
            for group in readers(oracle, name, topic) {
                let key = (group.to_owned(), name.clone(), topic.incarnation);
                let mut account = earlier.remove(&key).unwrap_or_default();
                account.queues.resize_with(topic.queues as usize, Queue::default);
                for (id, queue) in (0..).zip(&mut account.queues) {
                    let sight = Sight::of(oracle, &key, id);
                    queue.follow(&sight, cause, &mut self.events);
                    queue.add_messages(&sight, topic, id, is_counting);
                }
                self.open.insert(key, account);
            }
        }
        for (key, account) in earlier {
            self.close(key, Account { closed_after: oracle.read, ..account }, cause.unwrap_or_default());
        }
    }

    /// Closes the account in a deleted topic. It stays only if the group has missed messages.
    fn close(&mut self, key: Key, mut account: Account, cause: Cause) {
        account.messages().for_each(|message| message.delete(cause, &mut self.events));
        if !account.messages().any(|message| matches!(message.fate, Fate::Deleted { .. } | Fate::Skipped)) {
            return;
        }
        let group = key.0.clone();
        self.closed.insert(key, account);
        let listed = Vec::from_iter(self.closed.iter().filter(|((of, topic, _), _)| *of == group && !topic.is_empty()));
        let oldest = listed.iter().min_by_key(|(_, account)| (account.has_unnoted(), account.closed_after));
        if let Some(oldest) = oldest.filter(|_| listed.len() > CLOSED_BOOKS_MAX).map(|(key, _)| (*key).clone()) {
            let queues = self.closed.remove(&oldest).unwrap_or_default().queues;
            self.closed.entry((group, String::new(), 0)).or_default().queues.extend(queues);
        }
    }

    pub(super) fn note(&mut self, name: &AccountName) {
        let all = self.open.iter_mut().chain(&mut self.closed);
        let named = all.filter(|((group, topic, _), _)| *group == name.group && *topic == name.topic);
        for message in named.flat_map(|(_, account)| account.messages()) {
            if let Fate::Deleted { is_noted, .. } = &mut message.fate {
                *is_noted = true;
                *self.events.entry("loss noted").or_default() += 1;
            }
        }
    }

    /// Removes a consumer group's accounts in the topics that `goes` selects.
    pub(super) fn remove(&mut self, group: &str, goes: impl Fn(&str) -> bool) {
        for accounts in [&mut self.open, &mut self.closed] {
            let removed = accounts.extract_if(.., |(of, topic, _), _| of == group && goes(topic));
            *self.events.entry("account removed").or_default() += removed.count() as u64;
        }
    }
}

/// Returns the consumer groups that have an account in a topic.
fn readers<'a>(oracle: &Oracle, name: &'a str, topic: &'a OracleTopic) -> BTreeSet<&'a str> {
    let owner = names::topic_group(name).filter(|owner| oracle.groups.exists(owner));
    topic.offsets.keys().map(|(group, _)| group.as_str()).chain(owner).collect()
}

impl Account {
    fn has_unnoted(&self) -> bool {
        let mut messages = self.queues.iter().flat_map(|queue| &queue.messages);
        messages.any(|message| matches!(message.fate, Fate::Deleted { is_noted: false, .. }))
    }

    fn messages(&mut self) -> impl Iterator<Item = &mut Message> {
        self.queues.iter_mut().flat_map(|queue| &mut queue.messages)
    }
}

/// One queue as a consumer group sees it after the current entry.
struct Sight {
    first: usize,
    offset: Option<u64>,
    is_in_reach: bool,
    /// The number of deliveries of each popped, unacknowledged message.
    deliveries: BTreeMap<u64, u32>,
}

impl Sight {
    fn of(oracle: &Oracle, (group, name, incarnation): &Key, id: u32) -> Sight {
        let topic = &oracle.topics[name];
        let mut offset = topic.offsets.get(&(group.clone(), id)).copied();
        if offset.is_none() && names::dlq_topic_group(name) == Some(group) {
            offset = topic.offsets.iter().filter(|((_, queue), _)| *queue == id).map(|(_, offset)| *offset).max();
        }
        Sight {
            first: topic.first_offset(id, oracle.kept_pos) as usize,
            offset,
            is_in_reach: offset.is_some() || id < topic.read_queues,
            deliveries: oracle.pops.deliveries(name, *incarnation, group, id),
        }
    }

    /// Returns the fate of a message that no reset has skipped.
    fn fate(&self, offset: u64) -> Fate {
        if !self.is_in_reach {
            return Fate::OutOfReach;
        }
        if offset >= self.offset.unwrap_or(0) {
            return Fate::Waiting;
        }
        match self.deliveries.get(&offset) {
            None => Fate::Passed,
            Some(1) => Fate::InFlight,
            Some(_) => Fate::InRetry,
        }
    }
}

impl Queue {
    /// Changes the fates of the messages that were retained before the entry.
    fn follow(&mut self, now: &Sight, cause: Option<Cause>, events: &mut BTreeMap<&'static str, u64>) {
        let is_reset = cause == Some(Cause::Reset);
        for (offset, message) in self.messages.iter_mut().enumerate().skip(self.first) {
            if offset < now.first {
                message.delete(cause.unwrap_or_default(), events);
                continue;
            }
            let (fate, event) = match (message.fate, now.fate(offset as u64)) {
                (Fate::Skipped, Fate::Passed) => continue,
                (Fate::Skipped, fate) => (fate, "skip undone"),
                (Fate::Waiting, Fate::Passed) if is_reset => (Fate::Skipped, "waiting message skipped"),
                (before, Fate::Passed) if is_reset && before.is_popped() => (Fate::Skipped, "popped message skipped"),
                (_, fate) => {
                    message.fate = fate;
                    continue;
                }
            };
            message.fate = fate;
            *events.entry(event).or_default() += 1;
        }
        self.first = now.first;
    }

    /// Adds the messages that are new, or that are older than a new account.
    fn add_messages(&mut self, now: &Sight, topic: &OracleTopic, id: u32, is_counting: bool) {
        for (offset, stored) in topic.messages.get(&id).into_iter().flatten().enumerate().skip(self.messages.len()) {
            let fate = match now.fate(offset as u64) {
                fate if offset >= now.first => fate,
                Fate::Passed | Fate::OutOfReach if !is_counting => Fate::Passed,
                _ => Fate::Uncounted,
            };
            self.messages.push(Message { fate, store_ms: stored.store_ms as u64 });
        }
    }
}

impl Message {
    fn delete(&mut self, cause: Cause, events: &mut BTreeMap<&'static str, u64>) {
        if self.fate == Fate::Waiting || self.fate.is_popped() {
            self.fate = Fate::Deleted { cause, is_noted: false };
            *events.entry(cause.name()).or_default() += 1;
        }
    }
}

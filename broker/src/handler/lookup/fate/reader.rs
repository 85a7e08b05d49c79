//! Tells the fate of one record from a consumer group's account, popped messages and members.

use std::sync::Arc;

use ledgermq_protocol::account::Missed;
use ledgermq_protocol::fate::{Fate, StationKind};
use ledgermq_protocol::heartbeat::{TYPE_SQL92, TYPE_TAG};
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::tags::tags;
use ledgermq_state::command::ACCOUNT_LEVEL;
use ledgermq_state::filter::Filter;
use ledgermq_state::tables::{GroupQueue, Statement, Topic};

use crate::handler::pop::retries::is_own_retry_queue;
use crate::replica::Replica;

/// Maximum number of filters that a fate quotes, and of characters in each.
const FILTERS_MAX: usize = 4;
const FILTER_CHARS_MAX: usize = 300;

/// The parts of a record that decide its fate.
#[derive(Debug, Clone)]
pub(super) struct Message {
    pub(super) queue: u32,
    pub(super) offset: u64,
    pub(super) stored_ms: u64,
    /// Number of failed deliveries before the record was stored.
    pub(super) tries: u32,
    pub(super) properties: String,
}

/// A consumer group in one topic.
pub(super) struct Reader<'a> {
    replica: &'a Replica,
    group: &'a Arc<str>,
    topic: &'a Topic,
    /// The topic under which the members get the records.
    first_topic: &'a str,
    now_ms: u64,
    statement: Statement,
    missed: Vec<Missed>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(replica: &'a Replica, group: &'a Arc<str>, topic: &'a Topic, first_topic: &'a str) -> Self {
        let now_ms = replica.log.time_ms();
        let statement = replica.tables().statement(group, topic, now_ms);
        Reader { replica, group, topic, first_topic, now_ms, missed: statement.book.records(""), statement }
    }

    /// Returns the fate of a message that a member has popped and not acknowledged.
    pub(super) fn popped(&self, message: &Message) -> Option<Fate> {
        let (deliveries, due_ms) = self.deliveries(message).filter(|(deliveries, _)| *deliveries > 0)?;
        let tries = message.tries.saturating_add(deliveries);
        Some(if tries == 1 && due_ms > self.now_ms {
            Fate::InFlight { due_ms }
        } else {
            Fate::Retrying { tries, due_ms }
        })
    }

    /// Returns the fate of any other message.
    pub(super) fn unpopped(&self, message: &Message, kind: StationKind) -> Fate {
        let offsets = |missed: &Missed| missed.first..missed.end;
        let record = self.missed.iter().find(|it| it.queue == message.queue && offsets(it).contains(&message.offset));
        if let Some(&Missed { cause, at_ms, .. }) = record {
            return Fate::Missed { cause, at_ms };
        }
        let consumption = self.replica.clients.consumers.consumption(self.group);
        // No filter applies to a copy.
        if kind == StationKind::Original {
            if consumption.is_some_and(|consumption| consumption.broadcasting) {
                return Fate::Broadcast;
            }
            if let Some(filters) = self.rejecting_filters(message) {
                return Fate::Filtered { filters };
            }
        }
        match kind {
            _ if self.is_passed(message) => Fate::Passed { may_be_skipped: self.may_lack_skip(message) },
            StationKind::DeadLetter => Fate::Dead,
            _ if self.is_disabled() => Fate::Disabled,
            _ if consumption.is_none() => Fate::Unattended,
            _ if self.has_unsubscribed() => Fate::Unsubscribed,
            StationKind::Retry => Fate::Retrying { tries: message.tries, due_ms: message.stored_ms },
            _ => Fate::Queued { ahead: self.unconsumed_before(message) },
        }
    }

    /// Returns how often a member has popped an unacknowledged message, and when it is due again.
    fn deliveries(&self, message: &Message) -> Option<(u32, u64)> {
        let key = GroupQueue { group: Arc::clone(self.group), topic: self.topic.key().clone(), queue: message.queue };
        let held = self.replica.tables().handed_out(&key, message.offset)?;
        // The intake of a retry message is a pop, but no delivery.
        Some((held.times.saturating_sub(is_own_retry_queue(&key).into()), held.visible_ms))
    }

    fn is_passed(&self, message: &Message) -> bool {
        // Apply publishes a pop's messages before its offset. So this order of reads misses none.
        self.replica.tables().offset(self.group, self.topic.key(), message.queue) > Some(message.offset)
            && self.deliveries(message).is_none()
    }

    /// Whether a reset may have skipped a message before the account began, or in a dropped record.
    fn may_lack_skip(&self, message: &Message) -> bool {
        let (tables, account) = (self.replica.tables(), &self.statement.account);
        let listed: u64 = self.missed.iter().map(Missed::messages).sum();
        tables.level() < ACCOUNT_LEVEL
            || message.stored_ms < tables.with_accounts(|accounts| accounts.since_ms)
            || account.skipped > 0 && listed < account.skipped + account.deleted_total()
    }

    fn is_disabled(&self) -> bool {
        self.replica.tables().group(self.group).is_some_and(|settings| !settings.consume_enable)
    }

    /// A Remoting member gets a retry through the retry topic, and a gRPC member through the first.
    fn has_unsubscribed(&self) -> bool {
        let consumers = &self.replica.clients.consumers;
        [&**self.topic.name(), self.first_topic].iter().all(|topic| consumers.has_unsubscribed(self.group, topic))
    }

    fn unconsumed_before(&self, message: &Message) -> u64 {
        let Some(backlog) = self.statement.backlog_in(message.queue) else { return 0 };
        backlog.messages.saturating_sub(backlog.end.saturating_sub(message.offset))
    }

    /// Returns the filters of the present and awaited members, if none of them matches a message.
    fn rejecting_filters(&self, message: &Message) -> Option<Vec<String>> {
        let mut filters = Vec::new();
        self.replica.clients.consumers.each_subscription(self.group, self.topic.name(), |wanted, _| {
            filters.push((wanted.expression.clone(), wanted.filter.clone()));
        });
        for stored in
            self.replica.tables().member_filters(self.group, self.topic.key()).iter().flat_map(|it| &it.filters)
        {
            let filter = Filter::parse(if stored.is_sql { TYPE_SQL92 } else { TYPE_TAG }, &stored.expression);
            filters.push((stored.expression.clone(), filter.map(Arc::new)));
        }
        let mut expressions = Vec::new();
        for (expression, filter) in filters {
            // An invalid filter rejects nothing: its member gets an error instead.
            if matches(&*filter.ok()?, &expression, &message.properties) {
                return None;
            }
            expressions.push(String::from_iter(expression.chars().take(FILTER_CHARS_MAX)));
        }
        expressions.sort();
        expressions.dedup();
        expressions.truncate(FILTERS_MAX);
        (!expressions.is_empty()).then_some(expressions)
    }
}

/// Whether a member takes a message. It compares tags as text, where the filter has only hashes.
fn matches(filter: &Filter, expression: &str, properties: &str) -> bool {
    if filter.passes_all() || filter.sql().is_some() {
        return filter.matches(properties);
    }
    properties::get(properties, name::TAGS).is_some_and(|own| tags(expression).any(|tag| tag == own))
}

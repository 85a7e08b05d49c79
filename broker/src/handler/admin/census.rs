//! LEDGER_TOPIC_CENSUS, LEDGER_GROUP_CENSUS, LEDGER_TOPIC_DETAILS and LEDGER_GROUP_DETAILS: the
//! sizes of topics and the lag of consumer groups.
//!
//! The console repeats these requests for as long as somebody watches. So a census reads the disk
//! only for consumer groups that lag, and its response has one short row per name.

use std::sync::Arc;

use ledgermq_protocol::census::{GroupDetails, GroupRow, Lag, Page, QueueProgress, QueueSpan, TopicDetails, TopicRow};
use ledgermq_protocol::extension::field;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::admin::ConsumerConnectionList;
use ledgermq_protocol::remoting::headers::topic::TopicOnly;
use ledgermq_security::{Action, Need};
use ledgermq_state::command::ACCOUNT_LEVEL;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::stats::GroupCount;
use ledgermq_state::tables::{QueueBacklog, Statement, Topic};

use crate::account::{self, Standing, age_ms};
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, answer_from_disk, confirm_leader};
use crate::handler::parse::header;
use crate::handler::permission::sight;
use crate::handler::pull::offset::flush_group_offsets;
use crate::handler::pull::queue_ends::first_store_time;
use crate::handler::raft::status::answer;
use crate::reading::checks::topic_named;
use crate::reading::time::store_time;
use crate::replica::Replica;

/// Maximum number of topics in one page. Each page costs a copy of all topics.
const PAGE_TOPICS_MAX: usize = 16_384;

/// Maximum number of consumer groups in one page.
const PAGE_GROUPS_MAX: usize = 1_024;

/// Maximum number of records of losses in one response, which must fit a frame.
const RECORDS_MAX: usize = 16_384;

/// Once a page has this many queues with a backlog, no further consumer group is added to it.
const PAGE_QUEUES: usize = 8_192;

/// Number of messages at each end of a queue from which its size is estimated.
const SAMPLE_MESSAGES: u64 = 64;

/// Responds with a page of the users' topics.
pub async fn topics(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let sight = sight(&replica, responder);
    answer_from_disk(move || {
        let after = request.ext.get(field::AFTER).unwrap_or_default();
        let identity = replica.identity();
        let own = [identity.cluster.clone(), identity.broker_name.clone(), names::reply_topic(&identity.cluster)];
        let is_listed = |name: &str| {
            name > after
                && !names::is_system_topic(name)
                && !names::is_group_topic(name)
                && own.iter().all(|it| it != name)
                && sight.has_topic(name)
        };
        let mut topics = replica.tables().topics_unsorted();
        topics.retain(|topic| is_listed(topic.name()));
        topics.sort_unstable_by(|a, b| a.name().cmp(b.name()));
        let rows: Vec<_> = topics.iter().take(PAGE_TOPICS_MAX).map(|topic| topic_row(&replica, topic)).collect();
        let after = rows.last().filter(|_| rows.len() == PAGE_TOPICS_MAX).map(|row| row.name.clone());
        Ok(answer(&Page { rows, after }))
    })
    .await
}

/// Responds with the queues and the consumer groups of one topic.
pub async fn topic(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let sight = sight(&replica, responder);
    let topic = topic_named(&replica, &header::<TopicOnly>(&request)?.topic)?;
    answer_from_disk(move || {
        let mut details = TopicDetails::default();
        details.row = topic_row(&replica, &topic);
        for queue in 0..topic.settings().read_queues {
            let (first, end) = (topic.min_offset(queue), topic.next_offset(queue));
            let first_ms = first_store_time(&replica, &topic, queue)?;
            let last_ms = store_time(&replica, &topic, queue, end.saturating_sub(1))?;
            details.queues.push(QueueSpan { first, end, first_ms, last_ms });
        }
        details.bytes =
            Some((0..topic.settings().read_queues).map(|queue| estimated_bytes(&replica, &topic, queue)).sum());
        // A user who watches a topic may know its readers. A mere consumer of the topic may not.
        let is_watcher = sight.holds(Need::topic(topic.name(), &[Action::Get, Action::List]));
        for group in replica.tables().readers(topic.key()).into_iter().filter(|it| is_watcher || sight.has_group(it)) {
            let lag = replica.tables().statement(&group, &topic, 0).account.lag();
            details.readers.push((group.to_string(), lag));
        }
        Ok(answer(&details))
    })
    .await
}

/// Estimates the size of a queue's messages from the oldest and the newest ones on the disk.
fn estimated_bytes(replica: &Replica, topic: &Topic, queue: u32) -> u64 {
    let local = topic.local_offsets(queue);
    let newest = local.end.saturating_sub(SAMPLE_MESSAGES).max(local.start + SAMPLE_MESSAGES);
    let read = |from| replica.applied.queues.read(topic, queue, from, SAMPLE_MESSAGES as usize).unwrap_or_default();
    let units = Vec::from_iter([local.start, newest].into_iter().filter(|from| local.contains(from)).flat_map(read));
    let sampled_bytes: u64 = units.iter().map(|unit| u64::from(unit.size)).sum();
    let messages = topic.next_offset(queue).saturating_sub(topic.min_offset(queue));
    sampled_bytes.saturating_mul(messages).checked_div(units.len() as u64).unwrap_or(0)
}

fn topic_row(replica: &Replica, topic: &Topic) -> TopicRow {
    let mut row = TopicRow::default();
    row.name = topic.name().to_string();
    row.queues = topic.settings().read_queues;
    row.messages = (0..row.queues).map(|queue| topic.next_offset(queue).saturating_sub(topic.min_offset(queue))).sum();
    row.per_second = replica.stats.stored(topic, replica.now_ms()).stats_minute.tps;
    row
}

/// Responds with a page of the users' consumer groups. Offsets that were just committed by one-way
/// requests may be missing.
pub async fn groups(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let sight = sight(&replica, responder);
    answer_from_disk(move || {
        let (mut page, mut queues) = (Page { rows: Vec::new(), after: None }, 0);
        let after = request.ext.get(field::AFTER).unwrap_or_default();
        let groups = replica.tables().groups_with_accounts().into_iter();
        for group in groups.filter(|group| **group > *after && !names::is_system_group(group) && sight.has_group(group))
        {
            let standings = account::of_group(&replica, &group)?;
            queues += standings.iter().map(|it| it.statement.backlog.len()).sum::<usize>();
            page.rows.push(group_row(&replica, &group, &standings));
            if page.rows.len() == PAGE_GROUPS_MAX || queues >= PAGE_QUEUES {
                page.after = Some(group.to_string());
                break;
            }
        }
        Ok(answer(&page))
    })
    .await
}

/// Responds with one consumer group's accounts, and its progress in each queue.
pub async fn group(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let group: Arc<str> = header::<ConsumerConnectionList>(&request)?.consumer_group.into();
    flush_group_offsets(&replica, &group).await?;
    answer_from_disk(move || {
        let (tables, standings) = (replica.tables(), account::of_group(&replica, &group)?);
        let mut details = GroupDetails::default();
        details.row = group_row(&replica, &group, &standings);
        let mut records_left = RECORDS_MAX;
        for standing in standings {
            if standing.statement.is_lag {
                details.queues.extend(queues_of(&replica, &standing.statement)?);
            }
            let oldest_ms = standing.oldest_ms().unwrap_or(0);
            let extract_command = account::remedy::extract_command(&replica, &standing.statement);
            let Statement { mut account, book, .. } = standing.statement;
            account.extract_commands.extend(extract_command);
            (account.oldest_ms, account.records) = (oldest_ms, book.records(&replica.identity().broker_name));
            account.records.drain(..account.records.len().saturating_sub(records_left));
            records_left -= account.records.len();
            details.accounts.push(account);
        }
        let settings = tables.group(&group);
        details.counts_since_ms = (tables.level() >= ACCOUNT_LEVEL).then(|| tables.with_accounts(|it| it.since_ms));
        for note in tables.with_accounts(|it| it.restores.notes.clone()) {
            let mut interruption = ledgermq_protocol::census::Interruption::default();
            interruption.broker_name.clone_from(&replica.identity().broker_name);
            (interruption.complete_until_ms, interruption.at_ms) = (note.complete_until_ms, note.at_ms);
            (interruption.gaps_from_ms, interruption.gaps_to_ms) = (note.gaps_from_ms, note.gaps_to_ms);
            interruption.lost = replica.lost_messages.lock().get(&note.at_ms).cloned();
            details.interruptions.push(interruption);
        }
        details.exists = settings.is_some() || !details.accounts.is_empty() || details.row.dead_letters > 0;
        details.settings = settings.as_ref().map(|settings| super::subscription_group::config_of(&group, settings));
        details.is_disabled = settings.is_some_and(|settings| !settings.consume_enable);
        Ok(answer(&details))
    })
    .await
}

fn queues_of(replica: &Replica, statement: &Statement) -> Result<Vec<QueueProgress>, Refusal> {
    let (tables, group) = (replica.tables(), &statement.key.group);
    let Some(topic) = tables.topic(&statement.key.topic.name) else { return Ok(Vec::new()) };
    let progress = |queue| {
        let (end, backlog) = (topic.next_offset(queue), statement.backlog_in(queue));
        let behind_ms = backlog.map_or(Ok(0), |backlog| age_ms(replica, &topic, (queue, backlog.first())))?;
        let committed = tables.offset(group, topic.key(), queue);
        Ok(QueueProgress {
            topic: topic.name().to_string(),
            queue,
            offset: backlog.map_or(end, QueueBacklog::first),
            end,
            lag: Lag { messages: statement.lag_in(queue), behind_ms },
            deleted: committed.map_or(0, |committed| topic.min_offset(queue).saturating_sub(committed)),
        })
    };
    // A retry topic has an account from its creation on, but is of no interest before its first
    // use.
    let is_used = topic.messages() > 0 || tables.start_ms(group, topic.key()).is_some();
    (0..topic.settings().read_queues).filter(|_| is_used).map(progress).collect()
}

/// Sums a consumer group's accounts up.
fn group_row(replica: &Replica, group: &Arc<str>, standings: &[Standing]) -> GroupRow {
    let (tables, mut row) = (replica.tables(), GroupRow::default());
    row.name = group.to_string();
    row.members = replica.clients.consumers.client_ids(group).len() as u64;
    for standing in standings {
        let Statement { key, account, is_lag, .. } = &standing.statement;
        row.deleted += account.deleted_total();
        row.unnoted += account.unnoted;
        if *is_lag {
            row.lag.add(Lag { messages: account.lag(), behind_ms: standing.oldest_ms().unwrap_or(0) });
            let delivered = replica.stats.of_group(GroupCount::Messages, group, &key.topic, replica.now_ms());
            row.per_second += delivered.map_or(0.0, |figures| figures.stats_minute.tps);
        }
    }
    if let Some(letters) = tables.topic(&names::dlq_topic(group)) {
        row.dead_letters = tables.open_letters(&letters);
    }
    row
}

//! LEDGER_TOPIC_READERS, LEDGER_START_READERS, LEDGER_CONSUMER_STARTS and LEDGER_PULL_POSITIONS:
//! a topic's readers, for commands that change its queues, and for other Raft groups and members.

use std::sync::Arc;

use ledgermq_protocol::extension::field;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::readers::{Reader, TopicReaders};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::TopicOnly;
use ledgermq_state::stamp::{Refusal, unreadable};
use ledgermq_state::tables::{GroupQueue, Topic};
use tokio::task::JoinSet;

use crate::account::connected::{self, ConnectedReaders};
use crate::account::loss::{self, OtherReaders};
use crate::connection::responder::Responder;
use crate::connection::ticket::failed;
use crate::handler::answer::{Handled, answer_from_disk, confirm_leader, success};
use crate::handler::parse::header;
use crate::handler::pop::start;
use crate::members::MemberLinks;
use crate::reading::checks::topic_named;
use crate::replica::Replica;
use crate::replica::starts::StartsQuestion;

/// Maximum number of consumer groups whose offsets one request creates at a time.
const STARTS_AT_A_TIME: usize = 128;

/// Responds with the consumer groups of a topic, and with what would be lost with its queues.
pub async fn list(links: Arc<MemberLinks>, request: RemotingCommand, _: &Responder) -> Handled {
    let replica = Arc::clone(links.replica());
    confirm_leader(&replica).await?;
    let topic = topic_named(&replica, &header::<TopicOnly>(&request)?.topic)?;
    let others = OtherReaders { connected: ConnectedReaders::ask(&links, Some(&topic)).await, elsewhere: Vec::new() };
    answer_from_disk(move || {
        let (mut all, with_waiting) = (TopicReaders::default(), request.ext.get(field::WITH_WAITING).is_some());
        // Count the waiting messages first, or a message that becomes due meanwhile is missed.
        if with_waiting {
            all.waiting = replica.applied.waiting.count_for(topic.name()).map_err(|error| unreadable(&error))?;
        }
        let mut loss = loss::of_all(&replica, &topic, &others);
        // Count the retries last, because a consumer sends a message back before it commits.
        if with_waiting {
            (loss.waiting, loss.retries) = (all.waiting, loss::retries(&replica, &topic));
        }
        (all.messages, all.loss) = (loss.messages, Some(loss));
        let with_progress = |group: Arc<str>| (group.to_string(), reader(&replica, &group, &topic));
        all.readers = replica.tables().readers(topic.key()).into_iter().map(with_progress).collect();
        Ok(success().with_body(all.to_json()))
    })
    .await
}

fn reader(replica: &Replica, group: &Arc<str>, topic: &Topic) -> Reader {
    let tables = replica.tables();
    let key = |queue| GroupQueue { group: Arc::clone(group), topic: topic.key().clone(), queue };
    // An expired lock counts too: its consumer may be restarting.
    let has_lock = (0..topic.settings().read_queues).any(|queue| tables.lock(&key(queue)).is_some());
    let is_ordered = has_lock || tables.group(group).is_some_and(|settings| settings.consume_message_orderly);
    Reader::new(tables.statement(group, topic, 0).account.lag(), is_ordered)
}

/// Gives each consumer group of a topic, from any Raft group, an offset in each queue that has
/// none. A consumer that comes late then skips nothing in added queues.
pub async fn start(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let topic = topic_named(&replica, &header::<TopicOnly>(&request)?.topic)?;
    start_all(&replica, &topic).await?;
    Ok(success())
}

/// Does the work of [`start()`]. Returns whether all Raft groups of the topic have named their
/// consumer groups.
///
/// # Errors
/// The offsets are not committed.
pub async fn start_all(replica: &Arc<Replica>, topic: &Arc<Topic>) -> Result<bool, Refusal> {
    let question = StartsQuestion { topic: topic.name().to_string(), group: None };
    let mut starts = replica.starts_elsewhere(question.clone()).await;
    starts.merge(replica.starts(&question));
    let (is_partial, starts) = (starts.is_partial, Vec::from_iter(starts.starts_ms));
    for some in starts.chunks(STARTS_AT_A_TIME) {
        let start = |(group, start_ms): (String, u64)| {
            let (replica, topic) = (Arc::clone(replica), Arc::clone(topic));
            async move { start::start_at(&replica, &group, &topic, start_ms).await }
        };
        for outcome in some.iter().cloned().map(start).collect::<JoinSet<_>>().join_all().await {
            outcome.map_err(|failure| failed(failure, replica.identity()))?;
        }
    }
    Ok(!is_partial)
}

/// Responds to another Raft group with the starts that this replica knows.
pub fn starts(replica: &Replica, request: &RemotingCommand, _: &Responder) -> Handled {
    Ok(success().with_body(replica.starts(&StartsQuestion::of(request)).to_json()))
}

/// Responds to the leader with the last pulls of this replica's readers without offsets.
pub fn pull_positions(replica: &Replica, request: &RemotingCommand, _: &Responder) -> Handled {
    let only = request.ext.get(field::TOPIC).map(|name| topic_named(replica, name)).transpose()?;
    let positions = connected::positions(replica, only.as_deref());
    Ok(success().with_body(serde_json::to_vec(&positions).expect("positions serialize to JSON")))
}

//! LEDGER_TOPIC_READERS, LEDGER_START_READERS and LEDGER_CONSUMER_STARTS: the consumer groups of a
//! topic, for commands that change the topic's queues and for its other Raft groups.

use std::sync::Arc;

use ledgermq_protocol::extension::field;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::readers::{Reader, TopicReaders};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::TopicOnly;
use ledgermq_state::stamp::{Refusal, unreadable};
use ledgermq_state::tables::{GroupQueue, Topic};
use tokio::task::JoinSet;

use crate::connection::responder::Responder;
use crate::connection::ticket::failed;
use crate::handler::answer::{Handled, answer_from_disk, confirm_leader, success};
use crate::handler::parse::header;
use crate::handler::pop::start;
use crate::reading::checks::topic_named;
use crate::replica::Replica;
use crate::replica::starts::StartsQuestion;

/// Maximum number of consumer groups whose offsets one request creates at a time.
const STARTS_AT_A_TIME: usize = 128;

/// Responds with the consumer groups of a topic, and with what they have not consumed.
pub async fn list(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let topic = topic_named(&replica, &header::<TopicOnly>(&request)?.topic)?;
    answer_from_disk(move || {
        let mut all = TopicReaders::default();
        // Count the waiting messages first, or a message that becomes due meanwhile is missed.
        if request.ext.get(field::WITH_WAITING).is_some() {
            all.waiting = replica.applied.waiting.count_for(topic.name()).map_err(|error| unreadable(&error))?;
        }
        let retained = |queue| topic.next_offset(queue).saturating_sub(topic.min_offset(queue));
        all.messages = (0..topic.queue_count()).map(retained).sum();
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

/// Does the work of [`start`]. Returns whether all Raft groups of the topic have named their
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

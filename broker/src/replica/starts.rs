//! When the consumer groups of a topic have started, according to this replica and to the topic's
//! other Raft groups.

use std::pin::Pin;
use std::sync::Arc;

use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::readers::ConsumerStarts;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_state::tables::Topic;

use super::Replica;

/// The header field that names the consumer group of a [`StartsQuestion`].
const CONSUMER_GROUP: &str = "consumerGroup";

/// Asks the Raft groups of a topic, and merges the responses that come in time. The gateway
/// provides the function, because it knows all Raft groups.
pub type AskForStarts =
    Box<dyn Fn(StartsQuestion) -> Pin<Box<dyn Future<Output = ConsumerStarts> + Send>> + Send + Sync>;

/// Selects the starts in one topic.
#[derive(Debug, Clone)]
pub struct StartsQuestion {
    /// Name of the topic.
    pub topic: String,
    /// The only consumer group of interest. `None` selects all that read the topic.
    pub group: Option<String>,
}

impl StartsQuestion {
    /// Returns the question as a LEDGER_CONSUMER_STARTS.
    pub fn request(&self) -> RemotingCommand {
        let request = RemotingCommand::request(code::LEDGER_CONSUMER_STARTS, 0).with_ext(field::TOPIC, &self.topic);
        self.group.iter().fold(request, |request, group| request.with_ext(CONSUMER_GROUP, group))
    }

    pub(crate) fn of(request: &RemotingCommand) -> Self {
        let text = |name| request.ext.get(name).map(str::to_owned);
        Self { topic: text(field::TOPIC).unwrap_or_default(), group: text(CONSUMER_GROUP) }
    }
}

impl Replica {
    /// Returns the consumer groups that have offsets in a topic. Starting a deleted group in more
    /// queues would create it again, so such a group is left out.
    fn started_groups(&self, topic: &Topic) -> Vec<Arc<str>> {
        let mut groups = self.tables().groups_of_topic(topic.key());
        groups.retain(|group| self.tables().group(group).is_some());
        groups
    }

    /// Answers a question from this replica's applied state.
    pub fn starts(&self, question: &StartsQuestion) -> ConsumerStarts {
        let Some(topic) = self.tables().topic(&question.topic) else { return ConsumerStarts::default() };
        let groups = question.group.as_deref().map_or_else(|| self.started_groups(&topic), |group| vec![group.into()]);
        let with_start = |group: &Arc<str>| Some((group.to_string(), self.tables().start_ms(group, topic.key())?));
        ConsumerStarts { starts_ms: groups.iter().filter_map(with_start).collect(), is_partial: false }
    }

    /// Puts a question to the topic's other Raft groups. A Raft group that is down adds nothing.
    pub(crate) async fn starts_elsewhere(&self, question: StartsQuestion) -> ConsumerStarts {
        match self.clients.ask_for_starts.get() {
            Some(ask) => ask(question).await,
            None => ConsumerStarts::default(),
        }
    }
}

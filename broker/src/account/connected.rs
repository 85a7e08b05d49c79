//! The connected readers that store no offsets, over all members of a Raft group. Any member serves
//! pulls, so the leader asks the others with LEDGER_PULL_POSITIONS.
//!
//! Each member of a broadcasting group is a reader of its own. The members of any other group share
//! the queues, and count as one reader. A reader's newest pull in a queue says where it is.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use ledgermq_broker_clients::group::Broadcaster;
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_state::tables::Topic;
use serde::{Deserialize, Serialize};

use crate::members::MemberLinks;
use crate::replica::Replica;

/// Longest wait for the other members. A silent member serves no pulls, so its readers come here.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// The connected readers without offsets, by the incarnation of their topic.
#[derive(Debug, Default)]
pub struct ConnectedReaders(HashMap<u64, BTreeMap<Reader, Places>>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Reader {
    group: String,
    /// The client id, if the group broadcasts.
    client: Option<String>,
}

/// A reader's places, by queue id.
type Places = BTreeMap<u32, Place>;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Place {
    /// The offset that the pull asked for.
    offset: u64,
    age_ms: u64,
}

/// The place of a subscriber in a queue in which no member has seen it pull.
const NEVER_PULLED: Place = Place { offset: 0, age_ms: u64::MAX };

/// One row of the response to LEDGER_PULL_POSITIONS.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    incarnation: u64,
    queue: u32,
    reader: Reader,
    place: Place,
}

impl ConnectedReaders {
    /// Asks all members about the topic `only`, or about all topics.
    pub async fn ask(links: &MemberLinks, only: Option<&Topic>) -> ConnectedReaders {
        let (replica, mut all) = (links.replica(), ConnectedReaders::default());
        let mut question = RemotingCommand::request(code::LEDGER_PULL_POSITIONS, 0);
        if let Some(topic) = only {
            question = question.with_ext(field::TOPIC, topic.name());
        }
        for answer in links.ask_all_others(&question, ANSWER_TIMEOUT).await {
            let theirs: Vec<Position> = serde_json::from_slice(&answer.body).unwrap_or_default();
            theirs.into_iter().for_each(|position| all.add(position));
        }
        positions(replica, only).into_iter().for_each(|position| all.add(position));
        for broadcaster in replica.clients.consumers.broadcasters() {
            all.add_subscriber(replica, broadcaster, only);
        }
        all
    }

    fn add(&mut self, Position { incarnation, queue, reader, place }: Position) {
        let known = self.0.entry(incarnation).or_default().entry(reader).or_default().entry(queue).or_insert(place);
        if place.age_ms < known.age_ms {
            *known = place;
        }
    }

    /// A broadcasting consumer needs all queues of its topics, even before its first pull.
    fn add_subscriber(&mut self, replica: &Replica, broadcaster: Broadcaster, only: Option<&Topic>) {
        let reader = Reader { group: broadcaster.group, client: Some(broadcaster.client_id) };
        let topics = broadcaster.topics.iter().filter_map(|name| replica.tables().topic(name));
        for topic in topics.filter(|topic| only.is_none_or(|only| only.key() == topic.key())) {
            let places = self.0.entry(topic.incarnation()).or_default().entry(reader.clone()).or_default();
            for queue in 0..topic.settings().read_queues {
                places.entry(queue).or_insert(NEVER_PULLED);
            }
        }
    }

    /// Returns the groups that have not pulled some messages before `ends`, each with the number of
    /// its slowest reader. A group that `has_account` is left out, unless it broadcasts.
    pub(super) fn unpulled(
        &self,
        topic: &Topic,
        ends: &[u64],
        has_account: impl Fn(&str) -> bool,
    ) -> BTreeMap<String, u64> {
        let in_queue = |(&queue, place): (&u32, &Place)| {
            ends.get(queue as usize).map_or(0, |end| end.saturating_sub(place.offset.max(topic.min_offset(queue))))
        };
        let mut groups = BTreeMap::new();
        for (reader, places) in self.of(topic) {
            let count: u64 = places.iter().map(in_queue).sum();
            if count > 0 && (reader.client.is_some() || !has_account(&reader.group)) {
                let slowest = groups.entry(reader.group.clone()).or_insert(0);
                *slowest = count.max(*slowest);
            }
        }
        groups
    }

    /// Whether a broadcasting consumer reads all queues of the topic. A single pull of another
    /// client does not show that the topic has a reader.
    pub(super) fn has_broadcaster(&self, topic: &Topic) -> bool {
        let reads_all = |places: &Places| (0..topic.settings().read_queues).all(|queue| places.contains_key(&queue));
        self.of(topic).any(|(reader, places)| reader.client.is_some() && reads_all(places))
    }

    fn of(&self, topic: &Topic) -> impl Iterator<Item = (&Reader, &Places)> {
        self.0.get(&topic.incarnation()).into_iter().flatten()
    }
}

/// Returns the last pulls on this replica, in the topic `only` or in all topics.
pub(crate) fn positions(replica: &Replica, only: Option<&Topic>) -> Vec<Position> {
    let broadcasters = replica.clients.consumers.broadcasters();
    let client_ids: HashMap<_, _> =
        broadcasters.iter().map(|it| ((it.connection, it.group.as_str()), &it.client_id)).collect();
    let mut positions = Vec::new();
    replica.clients.pull_positions.each(|connection, group, pull| {
        if only.is_none_or(|topic| topic.incarnation() == pull.incarnation) {
            let client = client_ids.get(&(connection, group)).map(|id| (*id).clone());
            positions.push(Position {
                incarnation: pull.incarnation,
                queue: pull.queue,
                reader: Reader { group: group.to_owned(), client },
                place: Place { offset: pull.offset, age_ms: pull.at.elapsed().as_millis() as u64 },
            });
        }
    });
    positions
}

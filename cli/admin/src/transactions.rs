//! Lists half messages that await their producer's decision, and lets an operator decide instead.

use ledgermq_client::{Admin, CallError};
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::half_messages::{DecisionRequest, HalfList, HalfQuery, OperatorDecision};
use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::message::properties;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
pub use ledgermq_protocol::waiting::KeyedHalf;
use serde_json::json;

use crate::error::{Error, Result};
use crate::nodes::leader;
use crate::verbatim::{self, Verbatim};

/// Maximum length of a key in a search. No message has longer properties.
const KEY_BYTES_MAX: usize = properties::MAX_PROPERTIES_LEN;

/// Which half messages to list.
#[derive(Debug, Clone, Default)]
pub struct Wanted {
    /// The only producer group to list, if any.
    pub producer_group: Option<String>,
    /// The only topic to list, if any.
    pub topic: Option<String>,
    /// An id or a key that the messages must have.
    pub key: Option<String>,
    /// Whether to list only the messages about which the broker no longer asks the producer.
    pub parked: bool,
    /// Maximum number of messages.
    pub max: usize,
}

impl Wanted {
    /// An older release ignores the topic and the key, so its list must be narrowed here.
    fn matches(&self, KeyedHalf { half, keys }: &KeyedHalf) -> bool {
        let has_key = |key: &String| {
            let mut words = properties::keys(keys.as_deref().unwrap_or_default());
            half.id == *key || half.unique_key.as_ref() == Some(key) || words.any(|word| word == key)
        };
        (self.topic.is_none() || self.topic == half.topic) && self.key.as_ref().is_none_or(has_key)
    }
}

/// The half messages that wait for a decision.
#[derive(Debug)]
pub struct Undecided {
    /// Each message with the name of its Raft group. A group's oldest message comes first.
    pub messages: Vec<(String, Verbatim<KeyedHalf>)>,
    /// Whether more messages match than [`Wanted::max`].
    pub has_more: bool,
}

/// Lists the half messages that the user may see, in all Raft groups.
pub async fn list(admin: &Admin, wanted: &Wanted) -> Result<Undecided> {
    let mut messages = Vec::new();
    // Fetch one extra message to detect whether the list is cut off.
    let fetched_max = wanted.max.saturating_add(1);
    for group in broker_names(admin).await? {
        let mut next = wanted.key.as_ref().is_none_or(|key| key.len() <= KEY_BYTES_MAX).then_some(0);
        while let Some(from) = next.filter(|_| messages.len() < fetched_max) {
            let page =
                page(admin, &group, &Wanted { max: fetched_max - messages.len(), ..wanted.clone() }, from).await?;
            messages.extend(page.messages.into_iter().filter(|it| wanted.matches(it)).map(|it| (group.clone(), it)));
            next = page.next;
        }
    }
    let has_more = messages.len() > wanted.max;
    messages.truncate(wanted.max);
    Ok(Undecided { messages, has_more })
}

/// A half message that an operator has named.
#[derive(Debug, Clone)]
pub struct Named {
    /// The offset id.
    pub id: String,
    /// The message, if it waits and the user may see it.
    pub found: Option<KeyedHalf>,
}

/// Looks half messages up by their offset ids.
pub async fn named(admin: &Admin, ids: &[String]) -> Result<Vec<Named>> {
    let (groups, mut all) = (broker_names(admin).await?, Vec::new());
    for id in ids {
        let mut found = None;
        for group in &groups {
            let Ok((_, position)) = parse_offset_id(id) else { break };
            let first = page(admin, group, &Wanted { max: 1, ..Wanted::default() }, position.unsigned_abs()).await?;
            found = first.messages.first().filter(|it| it.half.id == *id).map(|it| KeyedHalf::clone(it));
            if found.is_some() {
                break;
            }
        }
        all.push(Named { id: id.clone(), found });
    }
    Ok(all)
}

async fn page(admin: &Admin, group: &str, wanted: &Wanted, from: u64) -> Result<HalfList<Verbatim<KeyedHalf>>> {
    let query =
        HalfQuery { from, max: wanted.max, producer_group: wanted.producer_group.clone(), parked: wanted.parked };
    let mut request = RemotingCommand::request(code::LEDGER_HALF_MESSAGES, 0).with_body(json!(query).to_string());
    for (name, value) in [(field::TOPIC, &wanted.topic), (field::KEY, &wanted.key)] {
        request = value.iter().fold(request, |request, value| request.with_ext(name, value));
    }
    let response = match admin.request(group, &request).await {
        // An election can outlast the client's deadline.
        Err(CallError::GaveUp { .. }) => admin.request_at(&leader_address(admin, group).await?, &request).await,
        response => response,
    };
    Ok(verbatim::parse(group, &response.map_err(Error::of_order)?.body)?)
}

/// Decides one message after the other, and passes each id and Raft group to `on_decided`. A commit
/// and a rollback cannot be undone. Returns the ids of the messages that no longer wait, because a
/// producer may decide at any time.
pub async fn decide(
    admin: &Admin,
    messages: &[Named],
    decision: OperatorDecision,
    mut on_decided: impl FnMut(&str, &str),
) -> Result<Vec<String>> {
    let mut leaders = Vec::new();
    for group in broker_names(admin).await? {
        let address = leader_address(admin, &group).await?;
        leaders.push((group, address));
    }
    let mut missing = Vec::new();
    for message in messages {
        match decide_one(admin, &leaders, message, decision).await {
            Err(Error::NoHalfMessage(id)) => missing.push(id),
            group => on_decided(&message.id, group?),
        }
    }
    Ok(missing)
}

/// Offers the decision to each leader, and returns the name of the group that has the message.
async fn decide_one<'a>(
    admin: &Admin,
    leaders: &'a [(String, String)],
    message: &Named,
    decision: OperatorDecision,
) -> Result<&'a str> {
    let order = DecisionRequest { id: message.id.clone(), decision };
    for (group, address) in leaders {
        let decided = match message.found.as_ref().and_then(|found| found.half.topic.as_deref()) {
            Some(topic) => admin.decide_transaction_of(address, topic, &order).await,
            None => match admin.decide_transaction(address, &order).await {
                // The user sees no such message, so a right on the cluster is not what it lacks.
                Err(error) if error.is_denied() => break,
                decided => decided,
            },
        };
        match decided {
            Ok(()) => return Ok(group),
            Err(error) if error.code() == Some(ResponseCode::QUERY_NOT_FOUND) => {}
            Err(error) => return Err(Error::of_order(error)),
        }
    }
    Err(Error::NoHalfMessage(order.id))
}

async fn broker_names(admin: &Admin) -> Result<Vec<String>> {
    let names = Vec::from_iter(admin.cluster().await?.broker_addr_table.into_keys());
    if names.is_empty() { Err(Error::NoLeaderToAsk) } else { Ok(names) }
}

async fn leader_address(admin: &Admin, group: &str) -> Result<String> {
    match leader(admin, group).await {
        // A user without a right on the cluster must take the name server's word.
        Err(error) if error.is_denied() => {
            let listed = admin.cluster().await?.broker_addr_table.remove(group);
            let address = listed.as_ref().and_then(|broker| broker.leader_addr()).map(str::to_owned);
            address.ok_or(Error::NoLeader { group: group.to_owned(), waited: std::time::Duration::ZERO })
        }
        found => Ok(found?.0),
    }
}

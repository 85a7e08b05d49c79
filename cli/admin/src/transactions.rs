//! Lists half messages that await their producer's decision, and lets an operator decide instead.

use ledgermq_client::Admin;
use ledgermq_protocol::half_messages::{DecisionRequest, HalfList, HalfQuery, ListedHalf, OperatorDecision};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use serde_json::json;

use crate::error::{Error, Result};
use crate::nodes::leader;
use crate::verbatim::{self, Verbatim};

/// Which half messages to list.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// The only producer group to list, if any.
    pub producer_group: Option<String>,
    /// Whether to list only the messages about which the broker no longer asks the producer.
    pub parked: bool,
    /// Maximum number of messages.
    pub max: usize,
}

/// The half messages that wait for a decision.
#[derive(Debug)]
pub struct Undecided {
    /// Each message with the name of its Raft group. A group's oldest message comes first.
    pub messages: Vec<(String, Verbatim<ListedHalf>)>,
    /// Whether more messages match than [`Wanted::max`].
    pub has_more: bool,
}

/// Lists the half messages of all Raft groups.
pub async fn list(admin: &Admin, wanted: &Wanted) -> Result<Undecided> {
    let mut messages = Vec::new();
    // Fetch one extra message to detect whether the list is cut off.
    let fetched_max = wanted.max.saturating_add(1);
    for (group, address) in leaders(admin).await? {
        let mut next = Some(0);
        while let Some(from) = next.filter(|_| messages.len() < fetched_max) {
            let (max, producer_group) = (fetched_max - messages.len(), wanted.producer_group.clone());
            let query = json!(HalfQuery { from, max, producer_group, parked: wanted.parked });
            let page = admin.half_messages(&address, &query).await.map_err(Error::of_order)?;
            let page: HalfList<Verbatim<ListedHalf>> = verbatim::read(&address, page)?;
            messages.extend(page.messages.into_iter().map(|message| (group.clone(), message)));
            next = page.next;
        }
    }
    let has_more = messages.len() > wanted.max;
    messages.truncate(wanted.max);
    Ok(Undecided { messages, has_more })
}

/// Decides one message after the other, and passes each id and Raft group to `on_decided`. A commit
/// and a rollback cannot be undone.
pub async fn decide(
    admin: &Admin,
    ids: &[String],
    decision: OperatorDecision,
    mut on_decided: impl FnMut(&str, &str),
) -> Result<()> {
    let leaders = leaders(admin).await?;
    for id in ids {
        on_decided(id, decide_one(admin, &leaders, DecisionRequest { id: id.clone(), decision }).await?);
    }
    Ok(())
}

/// Offers the decision to each leader, and returns the name of the group that has the message.
async fn decide_one<'a>(admin: &Admin, leaders: &'a [(String, String)], order: DecisionRequest) -> Result<&'a str> {
    for (group, address) in leaders {
        match admin.decide_transaction(address, &order).await {
            Ok(()) => return Ok(group),
            Err(error) if error.code() == Some(ResponseCode::QUERY_NOT_FOUND) => {}
            Err(error) => return Err(Error::of_order(error)),
        }
    }
    Err(Error::NoHalfMessage(order.id))
}

/// Returns each Raft group's name and leader address.
async fn leaders(admin: &Admin) -> Result<Vec<(String, String)>> {
    let mut leaders = Vec::new();
    for group in admin.cluster().await?.broker_addr_table.into_keys() {
        let (address, _) = leader(admin, &group).await?;
        leaders.push((group, address));
    }
    if leaders.is_empty() { Err(Error::NoLeaderToAsk) } else { Ok(leaders) }
}

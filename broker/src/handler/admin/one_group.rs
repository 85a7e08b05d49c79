//! Keeps each topic with deduplication in a single broker group. Otherwise official clients would
//! retry a send at another broker group, which could not detect the duplicate.
//!
//! ```text
//! creation by a tool:       check the other groups on this node, then the name servers
//! creation by a first send: check the other groups on this node
//! two concurrent creations: both may pass; name servers show the topic as writable in one group
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use ledgermq_protocol::extension::TOPIC_IN_ONE_GROUP;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::route::QueueData;
use ledgermq_state::command::PutTopic;
use ledgermq_state::stamp::Refusal;

use crate::namesrv::routes::{NameServer, Route};
use crate::replica::Replica;

/// Maximum time that the creation of a topic with deduplication waits for the name servers to list
/// it. Once it is listed, no other broker group can create it.
const LISTED_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval at which a name server is polled until it lists a new topic.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// Whether a topic creation or update newly restricts the topic to this broker group. If so, the
/// handler calls [`await_listed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Home {
    /// Deduplication is being enabled, so from now on the topic must not exist in any other broker
    /// group.
    New,
    /// The request does not newly restrict the topic to this broker group.
    Unchanged,
}

/// Whether a topic creation or update enables deduplication, which restricts the topic to one
/// broker group.
pub(crate) fn enables_dedup(replica: &Replica, put: &PutTopic) -> bool {
    let is_alone = put.settings.dedup().is_ok_and(|limits| limits.is_some());
    is_alone && replica.tables().topic(&put.topic).is_none_or(|topic| topic.dedup().is_none())
}

/// Checks that a topic with deduplication stays in one broker group. Rejects enabling deduplication
/// if another group has the topic. Rejects creating a topic that has deduplication in another
/// group.
pub(crate) async fn check(replica: &Replica, put: &PutTopic) -> Result<Home, Refusal> {
    let topic = &put.topic;
    let enables_dedup = enables_dedup(replica, put);
    if replica.tables().topic(topic).is_some() && !enables_dedup {
        return Ok(Home::Unchanged);
    }
    let own = &replica.identity().broker_name;
    let elsewhere = elsewhere(replica, topic).await;
    let refused = |remark| Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    match elsewhere {
        None if enables_dedup => {
            let remark = format!(
                "topic {topic} uses dedup, so it may exist in one Raft group only, and no name server responded \
                 to confirm that no other group has it: try again when a name server is reachable"
            );
            Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark))
        }
        None => Ok(Home::Unchanged),
        Some(others) if enables_dedup && !others.is_empty() => {
            let others = others.into_keys().collect::<Vec<_>>().join(", ");
            refused(format!(
                "topic {topic} uses dedup, so it may exist in one Raft group only, and {others} has it: it is not \
                 created in {own}. Create such a topic on a single broker, with updateTopic -b. To move the topic, \
                 first delete it from the other group"
            ))
        }
        Some(others) => match others.into_iter().find(|(_, alone)| *alone) {
            Some((home, _)) => refused(format!(
                "topic {topic} stores each message once, in {home} only, so it is not created in {own}. To change \
                 the topic, run updateTopic -b with the address of a broker of {home}"
            )),
            None => Ok(if enables_dedup { Home::New } else { Home::Unchanged }),
        },
    }
}

/// Returns the other broker groups that have a topic, each with whether the topic may exist only
/// there. Returns `None` if no such group is known and no name server responds.
async fn elsewhere(replica: &Replica, topic: &str) -> Option<BTreeMap<String, bool>> {
    let mut others: BTreeMap<String, bool> = replica.neighbours_having(topic).into_iter().collect();
    let mut answered = replica.routes.namesrvs().is_empty();
    for namesrv in replica.routes.namesrvs() {
        let Some(queues) = queues_at(namesrv, topic).await else { continue };
        answered = true;
        for queues in queues {
            *others.entry(queues.broker_name).or_default() |= queues.topic_sys_flag & TOPIC_IN_ONE_GROUP != 0;
        }
    }
    others.remove(&replica.identity().broker_name);
    (answered || !others.is_empty()).then_some(others)
}

/// Fetches a topic's queues for each broker name from a name server. Returns `None` if the name
/// server gives no result.
async fn queues_at(namesrv: &NameServer, topic: &str) -> Option<Vec<QueueData>> {
    match namesrv.route_of(topic).await {
        Route::Found(route) => Some(route.queue_datas),
        Route::NoTopic => Some(Vec::new()),
        Route::Unknown | Route::NoNameServer => None,
    }
}

/// Waits until all responding name servers list the topic as restricted to this broker group, or
/// until the timeout.
pub(crate) async fn await_listed(replica: &Replica, topic: &str) {
    let own = &replica.identity().broker_name;
    let all_listed = async {
        for namesrv in replica.routes.namesrvs() {
            while let Some(queues) = queues_at(namesrv, topic).await {
                if queues
                    .iter()
                    .any(|queues| queues.broker_name == *own && queues.topic_sys_flag & TOPIC_IN_ONE_GROUP != 0)
                {
                    break;
                }
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        }
    };
    if tokio::time::timeout(LISTED_TIMEOUT, all_listed).await.is_err() {
        tracing::warn!(topic, "not all name servers list the new topic yet");
    }
}

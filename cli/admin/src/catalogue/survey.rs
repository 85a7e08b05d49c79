//! Asks one node for the state of the cluster, on which an order is planned.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Deref;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ledgermq_catalogue::Planned;
use ledgermq_client::CallError;
use ledgermq_protocol::topic::TopicConfig;
use tokio::time::{sleep, timeout};

use super::{PAUSE, may_pass, older};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// The format level from which each Raft group checks the version of an order.
const ORDER_LEVEL: u32 = 4;

/// Time for which a survey waits for any Raft group to have a leader.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(6);

/// Time after which a further node is asked too. The first one may be frozen.
const NEXT_NODE_AFTER: Duration = Duration::from_secs(1);

/// Age up to which the windows of a survey are still open for an order.
const FRESH_AGE_MAX: Duration = Duration::from_millis(500);

/// A node's survey, and where and when it was taken.
#[derive(Debug, Clone)]
pub struct Survey {
    seen: ledgermq_catalogue::Survey,
    /// The client address that has answered. `None` for an older release.
    pub(crate) node: Option<String>,
    taken: Instant,
}

impl Deref for Survey {
    type Target = ledgermq_catalogue::Survey;

    fn deref(&self) -> &Self::Target {
        &self.seen
    }
}

impl From<ledgermq_catalogue::Survey> for Survey {
    fn from(seen: ledgermq_catalogue::Survey) -> Self {
        Survey { seen, node: None, taken: Instant::now() }
    }
}

impl Survey {
    /// Whether the cluster refuses an order whose items have changed since its plan.
    pub fn checks_orders(&self) -> bool {
        self.level >= ORDER_LEVEL
    }

    /// Returns the Raft groups that are down together with the ordering group.
    pub fn missed(&self) -> Vec<String> {
        self.down.iter().filter(|group| self.misses_changes(group)).cloned().collect()
    }

    /// Returns all Raft groups.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &String> {
        self.up.union(&self.down)
    }

    /// Returns what the catalogue has of a topic that the survey has asked for.
    pub(crate) fn copies_of(&self, topic: &str) -> Option<BTreeMap<String, TopicConfig>> {
        self.topics.as_ref()?.get(topic).cloned()
    }

    /// Returns a new id with this survey's version.
    pub(crate) fn new_plan(&self) -> Option<Planned> {
        let id = RandomState::new().hash_one(Instant::now()).max(1);
        Some(Planned { id, basis: self.basis.clone()?, windows: self.windows.clone() })
    }

    pub(super) fn is_fresh(&self) -> bool {
        self.taken.elapsed() < FRESH_AGE_MAX
    }
}

/// Returns the Raft groups that are up and down, and the settings of these topics.
pub async fn survey(cluster: &Cluster, topics: &[String]) -> Result<Survey> {
    let began = Instant::now();
    loop {
        match ask_members(cluster, topics).await {
            Err(Error::Call(error)) if may_pass(&error) && began.elapsed() < SURVEY_TIMEOUT => sleep(PAUSE).await,
            Ok(Some(survey)) => return Ok(survey),
            Ok(None) => return Ok(older::survey(cluster, topics).await?.into()),
            Err(error) => return Err(error),
        }
    }
}

/// Returns the first answer of a listed member, or `None` if one of them knows no surveys.
async fn ask_members(cluster: &Cluster, topics: &[String]) -> Result<Option<Survey>> {
    let mut listed = Vec::from_iter(cluster.brokers().await?.into_values().flat_map(|broker| broker.broker_addrs));
    // Leaders have the lowest broker id, and are the most likely to run.
    listed.sort();
    let (mut unasked, mut asked, mut failure) = (listed.into_iter(), FuturesUnordered::new(), Error::NoBroker);
    loop {
        if let Some((_, address)) = unasked.next() {
            asked.push(ask(cluster, address, topics));
        }
        match timeout(NEXT_NODE_AFTER, asked.next()).await {
            Ok(Some(Ok(survey))) => return Ok(Some(survey)),
            Ok(Some(Err(error))) if may_pass(&error) => failure = error.into(),
            Ok(Some(Err(_))) => return Ok(None),
            Ok(None) => return Err(failure),
            Err(_slow) => {}
        }
    }
}

async fn ask(cluster: &Cluster, address: String, topics: &[String]) -> Result<Survey, CallError> {
    match serde_json::from_value(cluster.admin.survey(&address, topics).await?) {
        Ok(seen) => Ok(Survey { seen, node: Some(address), taken: Instant::now() }),
        Err(why) => Err(CallError::Malformed { addr: address, why: why.to_string() }),
    }
}

//! Reads a range of a topic's messages from the backup. The leaders read their store, so the caller
//! needs only the right to read the topic.
//!
//! ```text
//! Extraction::plan --> Extraction::next_page --> a Copier, or a file --> Tally
//! ```

mod copier;
mod pages;
mod tally;

use std::collections::{BTreeMap, VecDeque};

use ledgermq_client::{Admin, CallError, FoundMessage};
use ledgermq_protocol::extract::ExtractQuery;
pub use ledgermq_protocol::extract::{Gap, OffsetRange};

pub use self::copier::{Copier, queue_for};
use self::pages::Pages;
pub use self::tally::{Stretch, Tally};
use crate::cluster::Cluster;
use crate::error::Result;

/// The messages to extract. Times are store times in ms since 1970.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// The topic, which need not exist any more.
    pub topic: String,
    /// The earliest time.
    pub from_ms: Option<u64>,
    /// The latest time.
    pub to_ms: Option<u64>,
    /// The broker names, each with its wanted offsets. No broker name means all broker names, and
    /// no offsets mean all offsets.
    pub brokers: BTreeMap<String, Vec<OffsetRange>>,
}

/// An extraction's findings about one broker name.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// The messages that were handed out.
    pub tally: Tally,
    /// The times from which the backup may lack messages.
    pub gaps: Vec<Gap>,
    /// The time at which the backup ends, if the log has later entries.
    pub until_ms: Option<u64>,
    /// The last store time of the wanted offsets in an earlier topic of the same name. Those
    /// messages are left out.
    pub earlier_topic_ms: Option<u64>,
    /// Why the backup was not read to the end of the range.
    pub failure: Option<String>,
}

/// A running extraction.
pub struct Extraction {
    /// The broker names that are not finished.
    waiting: VecDeque<Pages>,
    /// The findings so far, by broker name.
    pub findings: BTreeMap<String, Findings>,
}

impl Extraction {
    /// Fixes the end of each backup, so that no copy is extracted again. `admin` has a
    /// [`crate::backup::patient`] config. A broker name that fails has that in its findings.
    pub async fn plan(cluster: &Cluster, admin: &Admin, selection: &Selection) -> Result<Extraction> {
        let (mut brokers, existing) = (selection.brokers.clone(), cluster.all_broker_names().await?);
        if brokers.is_empty() {
            brokers.extend(existing.iter().map(|name| (name.clone(), Vec::new())));
        }
        let (from_ms, to_ms) = (selection.from_ms.unwrap_or(0), selection.to_ms.unwrap_or(u64::MAX));
        let mut extraction = Extraction { waiting: VecDeque::new(), findings: BTreeMap::new() };
        for (name, ranges) in brokers {
            let findings = extraction.findings.entry(name.clone()).or_default();
            if !existing.contains(&name) {
                findings.failure = Some(format!("the cluster has only the broker names {}", existing.join(", ")));
                continue;
            }
            let query = ExtractQuery { from_ms, to_ms, ranges, cursor: None };
            match Pages::open(admin, name, &selection.topic, query, findings).await {
                Ok(pages) => extraction.waiting.push_back(pages),
                Err(error) => findings.fail(error)?,
            }
        }
        Ok(extraction)
    }

    /// Returns the next messages, all of one broker name, and that name's tally. The caller notes
    /// there what becomes of each message. Returns `None` at the end.
    pub async fn next_page(&mut self) -> Result<Option<(Vec<FoundMessage>, &mut Tally)>> {
        while let Some(pages) = self.waiting.front_mut() {
            let findings = self.findings.entry(pages.broker_name.clone()).or_default();
            match pages.next(findings).await {
                Ok(Some(messages)) => {
                    let tally = &mut self.findings.entry(pages.broker_name.clone()).or_default().tally;
                    return Ok(Some((messages, tally)));
                }
                Ok(None) => {}
                Err(error) => findings.fail(error)?,
            }
            self.waiting.pop_front();
        }
        Ok(None)
    }

    /// Whether all that the backup has of a broker name's range was handed out.
    pub fn is_finished(&self, broker_name: &str) -> bool {
        self.findings.get(broker_name).is_some_and(|it| it.failure.is_none())
            && self.waiting.iter().all(|pages| pages.broker_name != broker_name)
    }
}

impl Findings {
    /// Notes a failure, after which the other broker names go on. A missing right ends all.
    fn fail(&mut self, error: CallError) -> Result<()> {
        if error.is_denied() {
            return Err(error.into());
        }
        self.failure = Some(error.to_string());
        Ok(())
    }
}

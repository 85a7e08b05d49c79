//! The part of a replica that reads the history of its topics, and knows why packing fails.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_dledger::GroupId;
use ledgermq_net::log_gate::LogGate;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::topic_retention_ms;
use ledgermq_state::apply::PackRows;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::Tables;
use parking_lot::Mutex;

use super::bucket::BlockingStore;
use super::cache::Cache;
use super::error::HistoryError;
use super::findings::Findings;
use super::reader::Reader;
use crate::store::Store;

const NO_STORE: &str = "a topic has a history, but this node has no object store: add the [store] table to its config";

/// Time for which damage is reported. A consumer that is stuck at it renews the report.
const DAMAGE_REPORT_TIME: Duration = Duration::from_secs(600);

/// A replica's access to the history.
pub struct HistoryAccess {
    /// The list of packs, which a node without a store has too.
    pub rows: PackRows,
    reader: Option<Reader>,
    /// What this replica as leader knows about missing and damaged packs.
    pub findings: Arc<Findings>,
    /// Why this replica's last pack as leader has failed.
    pub failure: Mutex<Option<String>>,
    /// When a reader has last met a missing or damaged pack, and the error.
    damage: Mutex<Option<(Instant, String)>>,
}

impl HistoryAccess {
    /// Connects a replica of `group` to its node's store and cache.
    pub fn new(group: GroupId, rows: PackRows, store: Option<Store>, cache: &Arc<Cache>) -> HistoryAccess {
        let bucket = store.map(|store| Arc::new(BlockingStore::new(store)));
        let reader = bucket.map(|bucket| Reader { group, bucket, rows: rows.clone(), cache: Arc::clone(cache) });
        let (failure, damage) = Default::default();
        HistoryAccess { rows, reader, findings: Arc::default(), failure, damage }
    }

    /// Returns the reader of the packs.
    ///
    /// # Errors
    /// The node has no store.
    pub fn reader(&self) -> Result<&Reader, Refusal> {
        self.reader.as_ref().ok_or_else(|| Refusal::new(ResponseCode::SYSTEM_ERROR, NO_STORE))
    }

    /// Logs a failed read, and remembers a missing or damaged pack for [`Self::problems`]. Clients
    /// repeat a request with the refusal's code at the same offset.
    pub fn refuse_read(&self, broker_name: &str, error: &HistoryError) -> Refusal {
        static GATE: LogGate = LogGate::new();
        if let Some(name) = error.bad_object() {
            self.findings.report(name);
            *self.damage.lock() = Some((Instant::now(), error.to_string()));
        }
        if let Some(suppressed) = GATE.pass() {
            tracing::warn!(broker_name, %error, suppressed, "the history cannot be read");
        }
        Refusal::new(ResponseCode::SYSTEM_ERROR, format!("the history cannot be read now: {error}"))
    }

    /// Describes at most `max` problems, for `admin health`.
    pub fn problems(&self, tables: &Tables, max: usize) -> Vec<String> {
        let no_store = (self.reader.is_none() && tables.has_histories()).then(|| NO_STORE.to_owned());
        let failure = self.failure.lock().clone();
        let failure = failure.map(|why| format!("the history cannot be uploaded, so the log keeps growing: {why}"));
        let topics = tables.histories().into_iter().filter_map(|(key, _)| tables.topic(&key.name));
        let endless =
            topics.filter(|it| topic_retention_ms(&it.settings().attributes).is_none() && it.remote_messages() > 0);
        let endless = endless.map(|topic| {
            format!(
                "topic {0} has a history but no retention, so it keeps all its messages: run `ledgermq admin topic \
                 create {0} --retention` with a time or `forever`, or purge the topic",
                topic.name()
            )
        });
        let damage = self.damage.lock().clone().filter(|(at, _)| at.elapsed() < DAMAGE_REPORT_TIME);
        // The network may have damaged the response, and skipping would then lose good messages.
        let damage = damage.map(|(at, why)| {
            let age_s = at.elapsed().as_secs();
            format!(
                "a read of the history failed {age_s} s ago. Nothing needs repair if `ledgermq admin backup verify \
                 --history` passes, or only notes a rehearsal's copy. The error was: {why}"
            )
        });
        no_store
            .into_iter()
            .chain(failure)
            .chain(self.findings.problems())
            .chain(damage)
            .chain(endless)
            .take(max)
            .collect()
    }
}

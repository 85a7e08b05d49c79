//! QUERY_MESSAGE: finds the messages of a topic that have a given key or unique key, within a range
//! of store times.
//!
//! ```text
//! key index (positions by hash, newest first) --> read each record --> compare topic and key
//! then the key tables of the topic's history, in the same way
//! ```
//! A query by unique key also finds a message that a link has copied, by its offset id at RocketMQ.
//!
//! Every replica serves queries from its applied state. The leader's response covers all messages
//! acknowledged before the query. Results are sorted newest first, as in RocketMQ.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use ledgermq_archive::history::{HistoryError, KeyQuery, Reader};
use ledgermq_dledger::LogPos;
use ledgermq_dledger::log::view::ViewError;
use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::{QueryMessage, QueryMessageResponse, index_type};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::UNSEARCHED_REMARK;
use ledgermq_state::apply::HistoryQueue;
use ledgermq_state::stamp::{Refusal, unreadable};
use ledgermq_state::tables::Topic;
use tokio::sync::Semaphore;

use super::shown_host::{shown_host, with_host};
use super::view_message::is_trimmed;
use crate::connection::responder::Responder;
use crate::handler::parse::header;
use crate::reading::lane::Lane;
use crate::reading::{copies, from_disk, history};
use crate::replica::Replica;

/// Maximum number of messages in one query response; the same as in RocketMQ.
pub const MESSAGES_MAX: usize = 64;

/// Maximum number of messages returned for a query by unique key, whatever the request asks for;
/// the same as in RocketMQ. Several can match, because a retried send keeps its unique key.
pub const UNIQUE_MESSAGES_MAX: usize = 32;

/// Size limit of one query response in bytes, which a single large message may exceed. The
/// responses of all concurrent queries together fit into one client's output buffer.
pub const BYTES_MAX: usize = 2 << 20;

/// Maximum number of concurrent queries in the process. Each may scan the key index of the whole
/// log.
const QUERIES_MAX: usize = 2;

/// Maximum number of trimmed records and of hash collisions (records with another key) that one
/// query examines. Accidental collisions practically never occur.
const COLLISIONS_MAX: usize = 1_024;

/// Length of the size field at the start of a record.
const SIZE_LEN: usize = 4;

static QUERIES: Semaphore = Semaphore::const_new(QUERIES_MAX);

/// Responds with the messages that match a query by key.
pub async fn query_message(replica: Arc<Replica>, request: RemotingCommand, responder: Responder) {
    let query = match header(&request).and_then(Query::checked) {
        Ok(query) => query,
        Err(refusal) => return responder.refuse(refusal),
    };
    let host = shown_host(&replica, &request).await;
    replica.catch_up_for_lookup().await;
    responder.connection().room().await;
    // Read the last store time and the log's end before the search, so that the search covers at
    // least the index state that the response reports.
    let header = QueryMessageResponse {
        index_last_update_timestamp_ms: replica.tables().last_store_ms() as i64,
        index_last_update_physical_offset: replica.tables().applied().end().0 as i64,
    };
    let search = Search { replica, query, host, found: Matches::default() };
    answer(responder, &header, search.run().await);
}

fn answer(responder: Responder, header: &QueryMessageResponse, found: Result<Matches, Refusal>) {
    let refusal = match found {
        Ok(Matches { records, omission, .. }) if !records.is_empty() => {
            let mut answer = responder.command(ResponseCode::SUCCESS).with_header(header);
            answer.remark = omission;
            return responder.send_slices(answer, records);
        }
        Ok(Matches { omission: Some(omission), .. }) => Refusal::new(ResponseCode::QUERY_NOT_FOUND, omission),
        Ok(_) => Refusal::new(
            ResponseCode::QUERY_NOT_FOUND,
            "no message with this key was found; check topic, key and time range",
        ),
        Err(refusal) => refusal,
    };
    let answer = responder.error_response(refusal).with_header(header);
    responder.send(answer);
}

/// A validated query for messages by key, with its limits applied.
struct Query {
    topic: String,
    key: String,
    unique: bool,
    messages_max: usize,
    /// Start of the time range in ms since 1970. Both ends of the range are inclusive.
    begin_ms: u64,
    end_ms: u64,
}

impl Query {
    fn checked(asked: QueryMessage) -> Result<Self, Refusal> {
        let not_supported = |remark: &str| Err(Refusal::new(ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark));
        if asked.index_type.as_deref() == Some(index_type::TAG) {
            return not_supported("queries by tag are not supported: query by key, or pull with a tag filter");
        }
        if asked.last_key.is_some_and(|last_key| !last_key.is_empty()) {
            return not_supported("lastKey is not supported: narrow the time range to get further results");
        }
        let unique = asked.by_unique_key == Some(true) || asked.index_type.as_deref() == Some(index_type::UNIQUE_KEY);
        let messages_max = match usize::try_from(asked.max_num) {
            _ if unique => UNIQUE_MESSAGES_MAX,
            Ok(asked) => asked.clamp(1, MESSAGES_MAX),
            Err(_) => 1,
        };
        // A time range that ends before 1970 is empty, because no message was stored then.
        let (begin_ms, end_ms) = match u64::try_from(asked.end_timestamp_ms) {
            Ok(end_ms) => (u64::try_from(asked.begin_timestamp_ms).unwrap_or(0), end_ms),
            Err(_) => (1, 0),
        };
        Ok(Query { topic: asked.topic, key: asked.key, unique, messages_max, begin_ms, end_ms })
    }

    /// Whether a record matches the query. As in RocketMQ, a query by key also matches the unique
    /// key.
    fn wants(&self, record: &RecordRef<'_>) -> bool {
        let property = |name| properties::get(record.properties(), name);
        let is_unique_key = || property(name::UNIQ_KEY) == Some(self.key.as_str());
        let is_word = || property(name::KEYS).is_some_and(|words| properties::keys(words).any(|key| key == self.key));
        record.topic() == self.topic && (is_unique_key() || (!self.unique && is_word()))
    }
}

#[derive(Default)]
struct Matches {
    records: Vec<Bytes>,
    bytes: usize,
    /// Number of examined records that are trimmed or have another key.
    strangers: usize,
    /// Why further matching messages may be missing.
    omission: Option<String>,
}

/// A query in progress.
struct Search {
    replica: Arc<Replica>,
    query: Query,
    host: Option<SocketAddr>,
    found: Matches,
}

impl Search {
    async fn run(mut self) -> Result<Matches, Refusal> {
        let turn = QUERIES.acquire().await.expect("the semaphore is never closed");
        let (rest, mut search) = from_disk("a query by key", move || (self.in_log(), self)).await?;
        // A slow store must not delay the queries in other topics.
        drop(turn);
        let Some((history, end_pos)) = rest? else { return Ok(search.found) };
        Lane::History.read("a query by key", move || search.in_history(history, end_pos).map(|()| search.found)).await?
    }

    /// Searches the log. If the search must go on in a history, returns the history's id and the
    /// log position from which on all messages are examined.
    fn in_log(&mut self) -> Result<Option<(u64, u64)>, Refusal> {
        let (replica, key) = (Arc::clone(&self.replica), self.query.key.clone());
        let Some(topic) = replica.tables().topic(&self.query.topic) else { return Ok(None) };
        let (mut end_pos, mut failed) = (u64::MAX, None);
        let stored_ms = self.query.begin_ms..=self.query.end_ms;
        let searched = replica.applied.keys.search(topic.key(), &key, &stored_ms, &mut |position| {
            match record_at(&replica, position) {
                Ok(Some(record)) => {
                    end_pos = position;
                    return self.examine(record);
                }
                // Retention has deleted this record, and therefore all older ones.
                Ok(None) => {}
                Err(refusal) => failed = Some(refusal),
            }
            ControlFlow::Break(())
        });
        searched.map_err(|error| unreadable(&error))?;
        failed.map_or(Ok(()), Err)?;
        if self.query.unique && self.found.records.is_empty() {
            self.among_copies()?;
        }
        // The copies of a repeated send lie close together, so one of them spares the store.
        let is_done = self.is_full() || self.query.unique && !self.found.records.is_empty();
        let history = replica.tables().history(topic.key()).filter(|_| !is_done && topic.remote_messages() > 0);
        Ok(history.map(|history| (history.id, end_pos.min(replica.tables().kept().pos))))
    }

    /// Takes the key for an offset id of RocketMQ. No broker has that id's address any more, so a
    /// tool can only ask all broker names of the topic.
    fn among_copies(&mut self) -> Result<(), Refusal> {
        let Ok((host, source_position)) = parse_offset_id(&self.query.key) else { return Ok(()) };
        let Query { topic, begin_ms, end_ms, .. } = &self.query;
        let is_wanted = |record: RecordRef<'_>| {
            record.topic() == topic
                && (*begin_ms..=*end_ms).contains(&(record.store_timestamp_ms() as u64))
                && !is_trimmed(&self.replica, &record)
        };
        if let Some(copy) = copies::find(&self.replica, source_position)?
            && copy.source_host == Some(host)
            && RecordRef::decode(&copy.record).is_ok_and(is_wanted)
        {
            self.found.records.push(with_host(copy.record, self.host));
        }
        Ok(())
    }

    fn in_history(&mut self, history: u64, end_pos: u64) -> Result<(), Refusal> {
        let (replica, key) = (Arc::clone(&self.replica), self.query.key.clone());
        let Some(topic) = replica.tables().topic(&self.query.topic) else { return Ok(()) };
        let stored_ms = self.query.begin_ms..=self.query.end_ms;
        let found_in_log = HashSet::<i64>::from_iter(self.found.records.iter().filter_map(position_of));
        let search = |reader: &Reader| {
            // After a restore, packs may fill a gap in the log. The key index lacks their messages.
            let end_pos = end_pos.max(remote_end_pos(reader, history, &topic)?);
            reader.with_key(&KeyQuery { history, key: &key, stored_ms, end_pos }, &mut |record| {
                let is_repeat = position_of(&record).is_some_and(|position| found_in_log.contains(&position));
                if is_repeat { ControlFlow::Continue(()) } else { self.examine(record) }
            })
        };
        match history::look_up(&replica, search) {
            Ok(None) => {}
            Ok(Some(end_ms)) => self.found.omission = Some(format!("{UNSEARCHED_REMARK}{end_ms}")),
            Err(refusal) if self.found.records.is_empty() => return Err(refusal),
            Err(refusal) => self.found.omission = Some(refusal.remark),
        }
        Ok(())
    }

    fn examine(&mut self, record: Bytes) -> ControlFlow<()> {
        let found = &mut self.found;
        if !RecordRef::decode(&record).is_ok_and(|it| self.query.wants(&it) && !is_trimmed(&self.replica, &it)) {
            found.strangers += 1;
        } else if found.bytes + record.len() > BYTES_MAX && !found.records.is_empty() {
            found.omission =
                Some(format!("more messages match than fit into {BYTES_MAX} bytes: query a shorter time range"));
        } else {
            found.bytes += record.len();
            found.records.push(with_host(record, self.host));
        }
        if self.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn is_full(&self) -> bool {
        let Matches { records, strangers, omission, .. } = &self.found;
        records.len() >= self.query.messages_max || *strangers >= COLLISIONS_MAX || omission.is_some()
    }
}

fn position_of(record: &Bytes) -> Option<i64> {
    RecordRef::decode(record).ok().map(|record| record.physical_offset())
}

/// Returns a log position after all messages that only the topic's history has.
fn remote_end_pos(reader: &Reader, history: u64, topic: &Topic) -> Result<u64, HistoryError> {
    let mut end_pos = 0;
    for queue in 0..topic.queue_count() {
        if let Some(last) = topic.remote_offsets(queue).next_back() {
            end_pos = end_pos.max(reader.position_after(HistoryQueue { history, queue }, last)?);
        }
    }
    Ok(end_pos)
}

/// Reads the record at a position from the key index. Returns `None` if retention has deleted it.
pub(crate) fn record_at(replica: &Replica, position: u64) -> Result<Option<Bytes>, Refusal> {
    if position < replica.tables().kept().pos {
        return Ok(None);
    }
    let log = replica.log.handle.reader();
    let read = || -> Result<Bytes, ViewError> {
        let size = log.read(LogPos(position), SIZE_LEN)?;
        let size = u32::from_be_bytes(*size.first_chunk().expect("the log returns as many bytes as requested"));
        log.read(LogPos(position), size as usize)
    };
    match read() {
        Err(ViewError::Gone { .. }) => Ok(None),
        read => read.map(Some).map_err(|error| unreadable(&error)),
    }
}

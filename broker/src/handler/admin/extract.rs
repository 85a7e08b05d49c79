//! LEDGER_BACKUP_EXTRACT: reads a page of a topic's messages from the backup, for
//! `ledgermq admin backup extract`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use ledgermq_archive::extract::{KnownPacks, Listing, Page};
use ledgermq_archive::store::Store;
use ledgermq_dledger::GroupId;
use ledgermq_protocol::extension::field;
use ledgermq_protocol::extract::{Cursor, ExtractQuery, ExtractReport, REPORT_FIELD};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::handler::parse::body;
use crate::reading::from_disk;
use crate::replica::Replica;

/// Maximum size of a report. A page ends after some dozens of gaps, which take far less.
const REPORT_BYTES_MAX: usize = 64 << 10;

/// The pages that a node reads at a time. Each holds up to 32 MiB of objects.
static PAGES: Semaphore = Semaphore::const_new(2);

/// The listing of each group's latest extraction, until its last page. A listing can take longer
/// than a page.
static LISTINGS: Mutex<BTreeMap<GroupId, Arc<Listing>>> = Mutex::new(BTreeMap::new());

/// Responds with the page at the query's cursor, or with the first cursor.
pub async fn extract(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    let (query, topic): (ExtractQuery, _) = (body(&request)?, request.ext.get(field::TOPIC).unwrap_or_default());
    names::check_topic(topic).map_err(invalid)?;
    let store = replica.store.clone();
    let store =
        store.ok_or_else(|| invalid("the leader has no object store: set store.url in the config of every node"))?;
    if replica.log.handle.lineage().is_copy() {
        return Err(invalid("the Raft group is a rehearsal's copy, which makes no backup"));
    }
    let (group, applied_index) = (replica.log.handle.group(), replica.tables().applied().index);
    // A long wait for the store must not keep a closed replica's files open.
    let later = Arc::downgrade(&replica);
    drop(replica);
    responder.connection().room().await;
    let _turn = PAGES.acquire().await;
    responder.check_client_waits()?;

    let kept = LISTINGS.lock().get(&group).cloned();
    let listing = match kept.zip(query.cursor.as_ref()) {
        Some((listing, cursor)) if listing.last_index >= cursor.last_index => listing,
        _ => list(&store, later.upgrade().ok_or_else(|| failed("the replica has left its node"))?).await?,
    };
    let Some(cursor) = query.cursor.clone() else {
        let until_ms = (listing.last_index < applied_index).then_some(listing.until_ms);
        let next = Some(Cursor { last_index: listing.last_index, ..Cursor::default() });
        return with_report(&ExtractReport { until_ms, next, ..ExtractReport::default() });
    };
    let page = Box::pin(Page::read(&store, &listing, topic, &query, cursor)).await.map_err(failed)?;
    if page.report.next.is_none() {
        LISTINGS.lock().remove(&group);
    }
    Ok(with_report(&page.report)?.with_body(page.records))
}

async fn list(store: &Store, replica: Arc<Replica>) -> Result<Arc<Listing>, Refusal> {
    let group = replica.log.handle.group();
    let earlier = replica.log.handle.lineage().origin().map(|origin| origin.replaces.clone()).unwrap_or_default();
    let packs = from_disk("the list of packs", move || KnownPacks::read(&replica.history.rows)).await?;
    let listing = Box::pin(Listing::new(store, group, &earlier, packs.map_err(failed)?)).await.map_err(failed)?;
    if listing.last_index == 0 {
        return Err(invalid("the Raft group has no backup yet: see `ledgermq admin backup status`"));
    }
    let listing = Arc::new(listing);
    LISTINGS.lock().insert(group, Arc::clone(&listing));
    Ok(listing)
}

/// The report repeats a text of the caller's cursor, which may be too long for a header.
fn with_report(report: &ExtractReport) -> Handled {
    let json = report.to_json();
    if json.len() > REPORT_BYTES_MAX {
        return Err(invalid("the cursor is too long"));
    }
    Ok(success().with_ext(REPORT_FIELD, &String::from_utf8_lossy(&json)))
}

fn invalid(why: impl Display) -> Refusal {
    Refusal::new(ResponseCode::INVALID_PARAMETER, why.to_string())
}

/// Returns the refusal after which the caller tries again.
fn failed(why: impl Display) -> Refusal {
    Refusal::new(ResponseCode::SYSTEM_ERROR, why.to_string())
}

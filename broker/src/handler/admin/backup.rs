//! LEDGER_BACKUP_CHECK: tells whether a Raft group can be restored, for `ledgermq admin backup`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_archive::backup;
use ledgermq_archive::history::{history_problems, verify_packs};
use ledgermq_protocol::backup::{BackupQuery, BackupReport, MAX_PROBLEMS};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use tokio::sync::Semaphore;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::handler::parse::body;
use crate::reading::lane::Lane;
use crate::reading::{from_disk, history};
use crate::replica::Replica;

/// The checks that a node runs at a time. Each holds a listing, and up to 32 MiB of objects.
static CHECKS: Semaphore = Semaphore::const_new(2);

/// Time for which one request verifies packs. A closed replica's files stay open meanwhile.
const HISTORY_PAGE_TIME: Duration = Duration::from_secs(5);

/// Responds with the state of the group's backup. A missing backup is a problem in the report.
pub async fn check(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let query: BackupQuery = body(&request)?;
    if let Some(pos) = query.history_pos {
        return verify_history(replica, pos).await;
    }
    let (store, group) = (replica.store.clone(), replica.log.handle.group());
    let is_copy = replica.log.handle.lineage().is_copy();
    let later = Arc::downgrade(&replica);
    // A long check must not keep a closed replica's files open.
    drop(replica);
    let none = |why: &str| BackupReport { problems: vec![why.to_owned()], is_copy, ..BackupReport::default() };
    let mut report = match store {
        None => none("the leader has no store: set store.url in the config of every node"),
        Some(_) if is_copy => none("the group is a rehearsal's copy, which makes no backup"),
        Some(store) => {
            let _turn = CHECKS.acquire().await;
            Box::pin(backup::check(&store, group, query)).await
        }
    };
    if report.next.is_none() {
        let of_history = move || match later.upgrade() {
            Some(replica) => replica.history.reader().map(history_problems).unwrap_or_default(),
            None => vec!["the replica has left its node during the check: try again".to_owned()],
        };
        report.problems.splice(..0, Lane::History.read("a check of the history", of_history).await?);
        report.problems.truncate(MAX_PROBLEMS);
    }
    Ok(success().with_body(report.to_json()))
}

async fn verify_history(replica: Arc<Replica>, pos: u64) -> Handled {
    let turn = CHECKS.acquire().await;
    let verify = move || {
        let (_turn, began) = (turn, Instant::now());
        let has_time = || began.elapsed() < HISTORY_PAGE_TIME;
        history::look_up(&replica, |reader| verify_packs(&*reader.bucket, &reader.rows, pos, has_time))
    };
    Ok(success().with_body(from_disk("a check of the history", verify).await??.to_json()))
}

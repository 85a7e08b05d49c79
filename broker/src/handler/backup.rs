//! LEDGER_BACKUP_CHECK: tells whether a Raft group can be restored, for `ledgermq admin backup`.

use std::sync::Arc;

use ledgermq_archive::backup;
use ledgermq_protocol::backup::BackupReport;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use tokio::sync::Semaphore;

use super::answer::{Handled, success};
use super::parse::body;
use crate::connection::responder::Responder;
use crate::replica::Replica;

/// The checks that a node runs at a time. Each holds a listing, and up to 32 MiB of objects.
static CHECKS: Semaphore = Semaphore::const_new(2);

/// Responds with the state of the group's backup. A missing backup is a problem in the report.
pub async fn check(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let (query, store, group) = (body(&request)?, replica.store.clone(), replica.log.handle.group());
    let is_copy = replica.log.handle.lineage().origin().is_some_and(|origin| origin.is_copy);
    // A long check must not keep a closed replica's files open.
    drop(replica);
    let none = |why: &str| BackupReport { problems: vec![why.to_owned()], ..BackupReport::default() };
    let report = match store {
        None => none("the leader has no store: set store.url in the config of every node"),
        Some(_) if is_copy => none("the group is a rehearsal's copy, which makes no backup"),
        Some(store) => {
            let _turn = CHECKS.acquire().await;
            Box::pin(backup::check(&store, group, query)).await
        }
    };
    Ok(success().with_body(report.to_json()))
}

//! LEDGER_BACKUP_CHECK, LEDGER_BACKUP_TAKE_OVER and LEDGER_DROP_STRANDED: the requests of
//! `ledgermq admin backup`, except for its extraction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_archive::backup::owners::{self, Scope};
use ledgermq_archive::backup::{self, Checked};
use ledgermq_archive::history::{history_problems, verify_packs};
use ledgermq_protocol::backup::{BackupQuery, BackupReport, DatedReport, MAX_PROBLEMS, TakeOver};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::HistoryStep;
use ledgermq_state::stamp::Refusal;
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, carry_out_all, confirm_leader, success};
use crate::handler::parse::body;
use crate::reading::lane::Lane;
use crate::reading::{from_disk, history};
use crate::replica::{Replica, wall_clock_ms};

/// The checks that a node runs at a time. Each holds a listing, and up to 32 MiB of objects.
static CHECKS: Semaphore = Semaphore::const_new(2);

/// Time for which one request verifies packs. A closed replica's files stay open meanwhile.
const HISTORY_PAGE_TIME: Duration = Duration::from_secs(5);

/// Most Raft groups in one take-over. Each costs a few requests to the store.
const OWNERS_MAX: usize = 1_024;

const NO_STORE: &str = "the leader has no object store: set store.url in the config of every node";
const IS_COPY: &str = "the Raft group is a rehearsal's copy, which makes no backup";

/// Responds with the state of the group's backup. A missing backup is a problem in the report.
pub async fn check(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let query: BackupQuery = body(&request)?;
    if let Some(pos) = query.history_pos {
        return verify_history(replica, pos).await;
    }
    let (store, group) = (replica.store.clone(), replica.log.handle.group());
    let (is_copy, audit) = (replica.is_copy(), replica.backup.audit());
    let later = Arc::downgrade(&replica);
    // A long check must not keep a closed replica's files open.
    drop(replica);
    let none = |why: &str| {
        let report = BackupReport { problems: vec![why.to_owned()], is_copy, ..BackupReport::default() };
        Checked { report, ..Checked::default() }
    };
    let Checked { mut report, damaged, ends_verification, .. } = match store {
        None => none(NO_STORE),
        Some(_) if is_copy => none(IS_COPY),
        Some(store) => {
            let _turn = CHECKS.acquire().await;
            Box::pin(backup::check(&store, group, query, Some(audit))).await
        }
    };
    let verified_ms = later.upgrade().and_then(|replica| {
        damaged.into_iter().for_each(|name| replica.backup.note_damage(name));
        if ends_verification {
            replica.backup.note_verified(wall_clock_ms().unsigned_abs());
        }
        replica.backup.audit().verified_ms
    });
    if report.next.is_none() {
        let of_history = move || match later.upgrade() {
            Some(replica) => {
                let reader = replica.history.reader();
                reader.map(|reader| history_problems(reader, &replica.history.findings)).unwrap_or_default()
            }
            None => vec!["the replica has left its node during the check: try again".to_owned()],
        };
        report.problems.splice(..0, Lane::History.read("a check of the history", of_history).await?);
        report.problems.truncate(MAX_PROBLEMS);
    }
    Ok(success().with_body(DatedReport::new(report, verified_ms).to_json()))
}

/// Makes the listed Raft groups the owners of the store. This replica's group must be among them.
pub async fn take_over(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let asked: TakeOver = body(&request)?;
    let refusal = |why: String| Refusal::new(ResponseCode::SYSTEM_ERROR, why);
    let store = replica.store.as_ref().ok_or_else(|| refusal(NO_STORE.to_owned()))?;
    if replica.is_copy() {
        return Err(refusal(format!("{IS_COPY}: to replace the original, use `ledgermq restore --take-over`")));
    }
    let owner =
        |(name, id): (&String, &String)| names::is_broker_name(name).then_some((name.clone(), id.parse().ok()?));
    let groups: Option<BTreeMap<String, Uuid>> = asked.groups.iter().take(OWNERS_MAX).map(owner).collect();
    let own_id = replica.log.handle.group().0;
    let groups =
        groups.filter(|it| it.len() == asked.groups.len() && it.get(&replica.identity().broker_name) == Some(&own_id));
    let invalid = "the owners must be broker names with their ids, and include this Raft group";
    let groups = groups.ok_or_else(|| Refusal::new(ResponseCode::INVALID_PARAMETER, invalid))?;

    let writer = Box::pin(owners::other_writer(store, &groups, wall_clock_ms().unsigned_abs())).await;
    if let Some((name, id)) = writer.map_err(|error| refusal(error.to_string()))? {
        return Err(refusal(format!(
            "the store's owner still runs: its {name}, with the id {id}, has written within the last 30 s. If this \
             cluster is to replace it, stop its nodes, and run the command again after that time"
        )));
    }
    let taken = Box::pin(owners::take_over(store, &groups, Uuid::new_v4(), Scope::Part)).await;
    taken.map_err(|error| refusal(error.to_string()))?;
    tracing::warn!(store = store.address(), "an operator has made this cluster the owner of the store");
    Ok(success().with_body(asked.to_json()))
}

/// Lets the sweeper delete the packs that a restore has kept for an extraction.
pub async fn drop_stranded(replica: Arc<Replica>, _: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let rows = replica.history.rows.clone();
    let kept = from_disk("the list of packs", move || rows.kept()).await?;
    let kept = kept.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
    let broker_name = &replica.identity().broker_name;
    tracing::info!(broker_name, packs = kept.len(), "an operator is dropping the stranded messages");
    let steps = kept.into_iter().map(|pack| HistoryStep::StopKeeping(pack.id).into());
    carry_out_all(&replica, steps.collect()).await
}

async fn verify_history(replica: Arc<Replica>, pos: u64) -> Handled {
    let turn = CHECKS.acquire().await;
    let verify = move || {
        let (_turn, began) = (turn, Instant::now());
        let has_time = || began.elapsed() < HISTORY_PAGE_TIME;
        history::look_up(&replica, |reader| verify_packs(reader, &replica.history.findings, pos, has_time))
    };
    Ok(success().with_body(from_disk("a check of the history", verify).await??.to_json()))
}

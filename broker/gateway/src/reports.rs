//! Reports this node's gRPC clients to the leaders of their Raft groups, and hands the leaders'
//! transaction checks to the clients' sessions.
//!
//! A client keeps its telemetry stream when the leader changes, so the stream can be at any node.
//! The node with the stream polls each leader, so a leader never needs to open a connection to that
//! node.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_broker::handler::client::grpc_report;
use ledgermq_broker_clients::grpc_report::{Report, ReportAnswer};
use ledgermq_net::beat;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::Mode;
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::gateway::Gateway;
use super::sessions::Changes;

/// Interval at which this node reports its gRPC clients to a Raft group while none of them changes.
/// Transaction checks return with the response, so they wait at most this long on the leader.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// Minimum pause between two reports, so that one report covers many arriving clients.
const REPORT_PAUSE: Duration = Duration::from_millis(10);

/// Timeout for the leader's response to a report.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval of the search for sessions whose clients are gone.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);

/// Reports this node's gRPC clients to every Raft group that they use. Runs until the task is
/// aborted.
pub(crate) async fn run(gateway: Arc<Gateway>) {
    let (mut reporters, mut served) = (JoinSet::new(), HashSet::new());
    let mut sweeps = beat::every(SWEEP_INTERVAL);
    loop {
        tokio::select! {
            _ = sweeps.tick() => gateway.sessions.sweep(Instant::now()),
            () = gateway.sessions.new_group.notified() => {
                for changes in gateway.sessions.changes().into_iter().filter(|it| served.insert(it.group.clone())) {
                    reporters.spawn(report_to_group(Arc::clone(&gateway), changes));
                }
            }
        }
    }
}

async fn report_to_group(gateway: Arc<Gateway>, changes: Arc<Changes>) {
    let reporter = rand::random();
    // Whether the last report included the clients' credentials. `None` if the leader may have
    // missed a report.
    let mut reported_with = None;
    loop {
        // Credentials contain password hashes, so they are reported only in the mode `enforce`.
        // Only that mode needs them, and only that mode forbids plain text between nodes.
        let is_enforced = gateway.guard().mode() == Mode::Enforce;
        let report = changes.take(reporter, is_enforced);
        let Ok(Some(answer)) = timeout(ANSWER_TIMEOUT, send(&gateway, &changes.group, &report)).await else {
            changes.put_back(report);
            reported_with = None;
            sleep(REPORT_INTERVAL).await;
            if !changes.has_clients() {
                changes.urgent.notified().await;
            }
            continue;
        };
        if reported_with.replace(is_enforced) != Some(is_enforced) || answer.is_first {
            gateway.sessions.report_all(&changes);
        }
        let has_more = changes.is_pending() || !answer.checks.is_empty();
        answer.checks.into_iter().for_each(|check| gateway.sessions.queue_check(check));
        sleep(REPORT_PAUSE).await;
        match (has_more, changes.has_clients()) {
            (true, _) => {}
            (false, true) => drop(timeout(REPORT_INTERVAL, changes.urgent.notified()).await),
            (false, false) => changes.urgent.notified().await,
        }
    }
}

/// Sends a report to a Raft group's leader. Returns `None` if the leader may have missed the
/// report.
async fn send(gateway: &Gateway, group: &str, report: &Report) -> Option<ReportAnswer> {
    let request = || {
        let body = serde_json::to_vec(report).expect("strings and numbers serialize to JSON");
        RemotingCommand::request(code::LEDGER_GRPC_REPORT, 0).with_body(body)
    };
    let answer = match gateway.group(group) {
        Some(local) if local.replica().serves() => return grpc_report::take(local.replica(), report, None).ok(),
        Some(local) => local.links().link(local.replica().role().leader?)?.ask(request()).await.ok()?,
        None => gateway.remote.ask(group, request()).await.ok()?,
    };
    ReportAnswer::decode(answer.body).ok().filter(|_| answer.code == ResponseCode::SUCCESS)
}

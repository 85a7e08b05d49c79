//! Tells the balancer about this node, and learns the layout from its response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_broker::members::MemberLinks;
use ledgermq_broker::replica::Replica;
use ledgermq_broker_control::balancer::StoredLayout;
use ledgermq_broker_control::handler::placement::hear;
use ledgermq_broker_control::placement::leading::Leading;
use ledgermq_broker_control::placement::view;
use ledgermq_net::beat;
use ledgermq_node::Host;
use ledgermq_placement::{LAYOUT_LEVEL, Layout, NodeReport, Progress, ReplicaReport};
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use tokio::sync::watch;

/// Interval between two reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Sends a node's reports.
pub(crate) struct Reporter {
    host: Host,
    started: Instant,
    stored: StoredLayout,
    /// The groups that this node leads, by broker name.
    leading: BTreeMap<String, Leading>,
}

impl Reporter {
    /// Creates the reporter of the node `host`.
    pub(crate) fn new(host: Host) -> Self {
        Self { host, started: Instant::now(), stored: StoredLayout::default(), leading: BTreeMap::new() }
    }

    /// Reports until the task is aborted. `own` has the parts of the report that come from the
    /// node's config and files. Each new layout goes to `layouts`.
    pub(crate) async fn run(mut self, own: watch::Receiver<NodeReport>, layouts: watch::Sender<Option<Arc<Layout>>>) {
        let mut turns = beat::every(REPORT_INTERVAL);
        loop {
            turns.tick().await;
            let replicas = self.host.replicas();
            let is_too_old = |it: &Arc<Replica>| it.is_in_service() && it.tables().level() < LAYOUT_LEVEL;
            if !replicas.is_empty() && replicas.iter().all(is_too_old) {
                continue;
            }
            let report = own.borrow().clone();
            let report = self.complete(report, &replicas).await;
            drop(replicas);
            if let Some(layout) = self.send(&report).await {
                self.host.set_copy_rate(layout.settings.copy_bytes_per_second);
                layouts.send_replace(Some(Arc::new(layout)));
            }
        }
    }

    /// Adds the disk and the replicas to a report.
    async fn complete(&mut self, mut report: NodeReport, replicas: &[Arc<Replica>]) -> NodeReport {
        (report.disk_bytes, report.room_bytes) = (self.host.room().total_bytes(), self.host.room().room_bytes());
        report.uptime_ms = self.started.elapsed().as_millis() as u64;
        let mut led = std::mem::take(&mut self.leading);
        for replica in replicas {
            let Some(status) = replica.log.handle.status().await else { continue };
            let mut leads = view::of_leader(replica).await;
            if let Some(view) = &mut leads {
                let name = &replica.identity().broker_name;
                let leading = self.leading.entry(name.clone()).or_insert(led.remove(name).unwrap_or_default());
                // A replica is listed for a moment without its links, while it opens or closes.
                let links = self.host.links(name).unwrap_or_else(|| MemberLinks::new(Arc::clone(replica)));
                leading.complete(&links, view, *name == self.host.keeper().ordering_group()).await;
                leading.hand_accounts_over(self.host.keeper(), replica, view);
            }
            let snapshot = replica.log.handle.snapshots();
            report.replicas.push(ReplicaReport {
                group: replica.identity().broker_name.clone(),
                group_id: status.group.0,
                raft_id: status.raft_id,
                replica: status.replica,
                bytes: replica.bytes(),
                log_start: replica.log.handle.reader().first().1.0,
                copying: (snapshot.total > 0)
                    .then_some(Progress { bytes: snapshot.total, missing_bytes: snapshot.missing }),
                leads,
                stable: replica.stable.state.lock().clone(),
                uncertified_host: replica.stable.uncertified_host.lock().clone(),
            });
        }
        report
    }

    /// Sends a report, and returns the layout if the balancer has another one.
    async fn send(&mut self, report: &NodeReport) -> Option<Layout> {
        let request = RemotingCommand::request(code::LEDGER_NODE_REPORT, 0)
            .with_ext(field::LAYOUT_CHECKSUM, &self.stored.checksum().to_string())
            .with_body(serde_json::to_vec(report).expect("a report serializes to JSON"));
        let at_this_node = |replica: Arc<Replica>| std::future::ready(hear(&replica, &request));
        let response = self.host.keeper().ask_ordering_leader(&request, at_this_node).await.ok()?;
        if response.code != ResponseCode::SUCCESS || response.body.is_empty() {
            return None;
        }
        self.stored = StoredLayout(response.body.to_vec().into());
        self.stored.decode().inspect_err(|refusal| tracing::error!("{}", refusal.remark)).ok()?
    }
}

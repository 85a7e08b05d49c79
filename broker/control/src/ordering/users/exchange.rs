//! Sends and serves LEDGER_ACL_SYNC: two servers compare the versions of their access tables
//! (users, policies and mode), and the server with the older table gets the newer one. Tables
//! travel only over mutual TLS.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ledgermq_dledger::Faults;
use ledgermq_net::link::LinkError;
use ledgermq_net::log_gate::LogGate;
use ledgermq_protocol::acl::{AclStatus, NotTableVersion};
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::{AccessTable, SyncError, TableVersion};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::in_force::InForce;
use crate::ordering::peers::{Directory, Peers};

/// Maximum wait for other servers to respond about the access table. One change of the table may
/// wait three times, and its client times out after 3 s.
pub(in crate::ordering) const WAIT_MAX: Duration = Duration::from_millis(800);

/// Timeout for exchanging the access table with one server. The caller waits only [`WAIT_MAX`]; the
/// exchange then continues in the background, so that a large table can cross a slow network.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Rate limit for log lines about servers that refuse to exchange the access table.
static REFUSED: LogGate = LogGate::new();

/// Exchanges the access table with other nodes, and with name servers that check access rights. It
/// needs no replica, so it works while the node is still recovering its logs.
pub struct Exchange {
    pub(in crate::ordering) in_force: InForce,
    pub(in crate::ordering) peers: Peers,
    /// Addresses of the name servers that check access rights, and so need the access table.
    secured_namesrvs: Mutex<BTreeSet<String>>,
    faults: Arc<Faults>,
}

/// The outcome of exchanging the access table with all other servers of the cluster.
pub(crate) struct Round {
    pub(in crate::ordering) directory: Directory,
    /// Addresses of the servers that reported the version of their access table, or reported that
    /// they definitely have none.
    reached: BTreeSet<String>,
}

impl Round {
    /// Whether every Raft group was reached, so that no access table can have been missed.
    /// `is_known` selects the groups whose state this node knows without asking.
    pub(in crate::ordering) fn is_complete(&self, is_known: impl Fn(&str) -> bool) -> bool {
        let mut groups = self.directory.groups.iter();
        // A cluster has at least one group, so an empty list comes from a name server that starts.
        self.directory.is_listed
            && !self.directory.groups.is_empty()
            && groups.all(|(name, group)| is_known(name) || !group.others.is_disjoint(&self.reached))
    }
}

impl Exchange {
    /// Creates the exchange of a node, which has not asked any peer yet.
    pub fn new(in_force: InForce, peers: Peers, faults: Arc<Faults>) -> Arc<Self> {
        Arc::new(Self { in_force, peers, secured_namesrvs: Mutex::default(), faults })
    }

    /// Whether a fault injected by `ledgermq drill` has cut this node off from the other nodes.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.faults.is_mute() || self.faults.is_deaf()
    }

    /// Fetches the changes to the access table that this node missed while it was down.
    pub async fn catch_up(self: &Arc<Self>) {
        if self.peers.has_keys() {
            self.with_all(self.peers.look_up().await).await;
        }
    }

    /// Records the access table version that a name server reported in response to a heartbeat or
    /// registration, and starts an exchange of tables if it differs from this node's. `None` means
    /// that the name server does not check access rights.
    pub fn note_namesrv(self: &Arc<Self>, address: &str, version: Option<TableVersion>) {
        let Some(version) = version else {
            self.secured_namesrvs.lock().remove(address);
            return;
        };
        self.secured_namesrvs.lock().insert(address.to_owned());
        if version != self.in_force.guard().version() {
            tokio::spawn(Arc::clone(self).with_one(address.to_owned()));
        }
    }

    pub(in crate::ordering) fn has_secured_namesrv(&self) -> bool {
        !self.secured_namesrvs.lock().is_empty()
    }

    /// Returns the addresses of all other servers that use the access table: the members of all
    /// Raft groups, and the name servers that check access rights.
    pub(in crate::ordering) fn servers(&self, directory: &Directory) -> Vec<String> {
        directory.members().map(str::to_owned).chain(self.secured_namesrvs.lock().clone()).collect()
    }

    /// Exchanges the access table with all other servers that use it.
    pub(crate) async fn with_all(self: &Arc<Self>, directory: Directory) -> Round {
        let reached = self.with_each(self.servers(&directory)).await;
        Round { directory, reached }
    }

    /// Exchanges the access table with all `addresses` at once, and returns those that were reached
    /// within [`WAIT_MAX`].
    pub(in crate::ordering) async fn with_each(self: &Arc<Self>, addresses: Vec<String>) -> BTreeSet<String> {
        let mut running: JoinSet<_> = addresses.into_iter().map(|address| Arc::clone(self).with_one(address)).collect();
        let (deadline, mut reached) = (Instant::now() + WAIT_MAX, BTreeSet::new());
        while let Ok(Some(ended)) = timeout_at(deadline, running.join_next()).await {
            reached.extend(ended.ok().flatten());
        }
        running.detach_all();
        reached
    }

    /// Exchanges the access table with one server, and returns its address if it was reached. A
    /// node that is itself waiting for a table counts as not reached. Otherwise two new nodes would
    /// convince each other that the cluster has no users.
    pub async fn with_one(self: Arc<Self>, address: String) -> Option<String> {
        let exchanged = async {
            match self.ask(&address, false).await {
                Ok((theirs, _)) if theirs < self.in_force.guard().version() => self.ask(&address, true).await.is_ok(),
                Ok((_, is_sure)) => is_sure,
                Err(LinkError::NotNode) => self.shows_no_table(&address).await,
                Err(_) => false,
            }
        };
        let is_reached = timeout(EXCHANGE_TIMEOUT, exchanged).await.unwrap_or(false);
        is_reached.then_some(address)
    }

    /// After mutual TLS with a server has failed, asks that server whether it lacks an access
    /// table. The TLS failure alone does not prove that it does, because this node's own cluster
    /// secret may be wrong.
    async fn shows_no_table(&self, address: &str) -> bool {
        let request = RemotingCommand::request(code::LEDGER_ACL_STATUS, 0);
        let Ok(response) = self.peers.link(address).ask(request).await else { return false };
        match response.code {
            ResponseCode::SUCCESS => AclStatus::from_json(&response.body).is_ok_and(|status| status.version.is_none()),
            // The server runs release 0.1.0, which has no access control and so no access table.
            ResponseCode::REQUEST_CODE_NOT_SUPPORTED => true,
            _ => false,
        }
    }

    /// Sends one LEDGER_ACL_SYNC, and adopts the access table in the response if it is newer.
    /// Returns the server's table version, and a flag that is false if the server does not know
    /// whether the cluster has a table.
    async fn ask(&self, address: &str, sends_table: bool) -> Result<(TableVersion, bool), LinkError> {
        if self.is_cut_off() {
            return Err(LinkError::NotSent);
        }
        let request = self.fill(RemotingCommand::request(code::LEDGER_ACL_SYNC, 0), |_| sends_table);
        let response = self.peers.link(address).ask_node(request).await?;
        if response.code == ResponseCode::INVALID_PARAMETER
            && let Some(held_back) = REFUSED.pass()
        {
            let reason = response.remark.as_deref().unwrap_or_default();
            tracing::error!(address, reason, held_back, "a server refuses to exchange the table of users");
        }
        if response.code != ResponseCode::SUCCESS {
            return Err(LinkError::Lost);
        }
        let is_sure = !response.ext.contains(field::ACL_UNSURE);
        self.take(&response).await.map(|theirs| (theirs, is_sure)).map_err(|error| {
            tracing::warn!(address, %error, "cannot use another server's table of users");
            LinkError::Lost
        })
    }

    /// Handles another node's LEDGER_ACL_SYNC. If the other node's access table is newer, adopts
    /// it. If this node's table is newer, adds it to `response`.
    ///
    /// # Errors
    /// The request is malformed, or comes from another cluster.
    pub(crate) async fn respond(
        &self,
        request: &RemotingCommand,
        response: RemotingCommand,
    ) -> Result<RemotingCommand, SyncError> {
        let theirs = self.take(request).await?;
        Ok(self.fill(response, |own| *own > theirs))
    }

    /// Adds the version of this node's access table to a request or response. Adds the table too if
    /// `sends_table` returns true for that version.
    fn fill(&self, command: RemotingCommand, sends_table: impl Fn(&TableVersion) -> bool) -> RemotingCommand {
        let table = self.in_force.guard().table();
        let version = table.as_ref().map(|table| table.version().clone()).unwrap_or_default();
        let body = table.filter(|_| sends_table(&version)).map_or_else(Bytes::new, |table| table.encode());
        let command = command.with_ext(field::ACL_CLUSTER_ID, &self.in_force.cluster_id);
        command.with_ext(field::ACL_VERSION, &version.to_string()).with_body(body)
    }

    /// Adopts the access table in a request or response if it is newer than this node's. Returns
    /// the sender's table version.
    async fn take(&self, command: &RemotingCommand) -> Result<TableVersion, SyncError> {
        if command.ext.get(field::ACL_CLUSTER_ID).is_some_and(|id| id != self.in_force.cluster_id) {
            return Err(SyncError::OtherCluster);
        }
        let theirs = command.ext.get(field::ACL_VERSION).ok_or(NotTableVersion)?.parse()?;
        if !command.body.is_empty() && theirs > self.in_force.guard().version() {
            self.in_force.adopt(Arc::new(AccessTable::decode(&command.body)?)).await;
        }
        Ok(theirs)
    }
}

//! Changes to the access table. The leader of one Raft group, the ordering group, applies each
//! change, commits the new table, and sends it to all nodes before responding to the client.

use std::sync::Arc;

use ledgermq_broker::replica::Replica;
use ledgermq_dledger::Outcome;
use ledgermq_net::link::LinkError;
use ledgermq_protocol::acl::AclStatus;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::{AccessTable, Action, Caller, Change, ChangeError, Mode, Need, TableVersion};
use ledgermq_state::command::{Command, SetAccess};
use ledgermq_state::stamp::{Answer, Refusal};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use super::exchange::WAIT_MAX;
use crate::ordering::Keeper;
use crate::ordering::peers::Directory;

/// The client that requests a change to the access table.
pub(crate) struct Author {
    pub(crate) caller: Caller,
    pub(crate) source: ledgermq_security::Source,
    /// The code of the client's request.
    pub(crate) code: i32,
    /// The version of the access table on which the change was planned.
    pub(crate) planned: Option<TableVersion>,
}

/// The outcome of a change to the access table that was not refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ordered {
    /// The new access table is committed, and in force on all nodes that responded in time.
    Done,
    /// The caller must retry, because the leader, the access table or the Raft group responsible
    /// for it changed meanwhile. The change may already have been made; repeating it is harmless.
    Repeat,
    /// The change has lost, because its subject has changed since its plan.
    Outdated,
}

/// The result of an attempt to commit a change.
enum Made {
    /// The table of this version has the change.
    Version(TableVersion),
    Not(Ordered),
}

impl Keeper {
    /// Changes the access table, as the leader of `replica`'s Raft group.
    ///
    /// # Errors
    /// The client lacks the right to make the change, the resulting access table is invalid, or it
    /// would lock clients out of a node.
    pub(crate) async fn order(&self, replica: &Replica, change: &Change, author: &Author) -> Result<Ordered, Refusal> {
        let directory = self.peers().look_up().await;
        let is_move = matches!(change, Change::Move(_));
        if is_move || self.guard().table().is_none() {
            // A Raft group that becomes responsible for the access table must start from the newest
            // table on any node.
            let round = self.exchange.with_all(directory.clone()).await;
            if !self.is_sure_of_no_table(&round).await && self.guard().table().is_none() {
                let remark = "the first change must reach a name server and every Raft group, because one of them may \
                    have a table of users already: try again";
                return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
            }
            // Once this Raft group takes over the access table, its copy replaces all others, even
            // newer ones. So take over only if the other groups have reported their copies.
            let present = self.ordering_group();
            let takes_over = is_move && present != replica.identity().broker_name;
            if takes_over && !round.is_complete(|group| group == present || self.leader_of(group).is_some()) {
                let remark = "a move must reach a name server and every group except the present ordering group, \
                    because one of them may have newer users: try again";
                return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
            }
        }
        let made = match self.make_table(replica, change, author, &directory).await? {
            Made::Version(made) => made,
            Made::Not(outcome) => return Ok(outcome),
        };
        // Distribute the access table even if it is unchanged, because an earlier attempt may have
        // committed it without distributing it.
        self.exchange.with_all(directory).await;
        // The exchange may have revealed that another Raft group has taken over the access table.
        // In that case the change is lost and must be repeated.
        let now = self.guard().version();
        let is_kept = (now.epoch, &now.ordering_group) == (made.epoch, &made.ordering_group);
        Ok(if is_kept { Ordered::Done } else { Ordered::Repeat })
    }

    /// Commits the access table that results from a change, and returns its version.
    async fn make_table(
        &self,
        replica: &Replica,
        change: &Change,
        author: &Author,
        directory: &Directory,
    ) -> Result<Made, Refusal> {
        let _turn = self.take_turn().await?;
        // Confirm the leadership: a deposed leader would check the change against an outdated
        // access table.
        if replica.log.read_barrier().await.is_err() {
            return Ok(Made::Not(Ordered::Repeat));
        }
        self.adopt_applied(replica).await;
        let may_order = |group: &str| matches!(change, Change::Move(_)) || group == replica.identity().broker_name;
        if !may_order(&self.ordering_group()) {
            return Ok(Made::Not(Ordered::Repeat));
        }
        // Check again that this Raft group is responsible for the access table, because a table
        // from another group may have just arrived.
        let Some(table) = self.table_or_first(replica).await?.filter(|table| may_order(table.ordering_group())) else {
            return Ok(Made::Not(Ordered::Repeat));
        };
        if self.repeats_creation(&table, change, &author.caller).await {
            return Ok(Made::Version(table.version().clone()));
        }
        // Check the right of the change's author only now, after the wait behind earlier changes.
        // Otherwise a waiting change could restore a right or a password that its author has just
        // lost.
        let need = Need::cluster(&replica.identity().cluster, &[Action::Update]);
        let checked = self.guard().authorize_in_every_mode(&author.caller, need, author.source.address, author.code);
        checked.map_err(|refused| Refusal::new(refused.code(), refused.remark()))?;
        let audit = self.guard().audit();
        let is_outdated =
            author.planned.as_ref().map(|it| self.journal.lock().is_outdated(change, it, table.version()));
        let next = match self.apply(&table, change, &author.caller).await {
            Ok(Some(next)) if matches!(change, Change::Move(_)) => {
                Arc::new(next.in_epoch(self.epoch_for(&replica.identity().broker_name)))
            }
            Ok(Some(next)) => Arc::new(next),
            // A change without effect must still outdate the older ones that are on their way (C3).
            Ok(None) if is_outdated == Some(false) => {
                return self.make_version(replica, table.unchanged().into(), change).await;
            }
            Ok(None) => return Ok(Made::Version(table.version().clone())),
            Err(error) => {
                audit.change_refused(&author.caller, author.source, change, &error);
                return Err(refusal_of(&error));
            }
        };
        // A change that is in effect has returned above, so a repeat never counts as outdated.
        if is_outdated == Some(true) {
            return Ok(Made::Not(Ordered::Outdated));
        }
        self.check_nodes(directory, change).await?;
        let made = self.make_version(replica, next, change).await?;
        if let Made::Version(version) = &made {
            audit.changed(&author.caller, author.source, change, version);
        }
        Ok(made)
    }

    /// Commits the table that `change` has led to, and puts it in force.
    async fn make_version(&self, replica: &Replica, next: Arc<AccessTable>, change: &Change) -> Result<Made, Refusal> {
        if !self.commit(replica, &next).await? {
            return Ok(Made::Not(Ordered::Repeat));
        }
        self.journal.lock().record(next.version(), change);
        self.exchange.in_force.adopt(Arc::clone(&next)).await;
        Ok(Made::Version(next.version().clone()))
    }

    /// Whether an anonymous client is creating a user who already exists with the same password.
    /// This must succeed: the request for the first Super user is unsigned and may be retried, and
    /// on a refusal the admin tool would discard the only password.
    async fn repeats_creation(&self, table: &Arc<AccessTable>, change: &Change, caller: &Caller) -> bool {
        matches!((change, caller), (Change::CreateUser(_), Caller::Anonymous))
            && matches!(self.apply(table, change, &Caller::Node).await, Ok(None))
    }

    /// Runs [`AccessTable::apply`] on a blocking thread, because it copies the whole table.
    async fn apply(
        &self,
        table: &Arc<AccessTable>,
        change: &Change,
        caller: &Caller,
    ) -> Result<Option<AccessTable>, ChangeError> {
        let (guard, table, change, caller) =
            (Arc::clone(self.guard()), Arc::clone(table), change.clone(), caller.clone());
        spawn_blocking(move || table.apply(&change, &caller, guard.keys())).await.expect("a change does not panic")
    }

    /// Returns the access table in force. If there is none, builds the first one from the config
    /// and commits it to `replica`'s log; returns `None` if that fails. The caller holds the `turn`
    /// lock.
    pub(in crate::ordering) async fn table_or_first(
        &self,
        replica: &Replica,
    ) -> Result<Option<Arc<AccessTable>>, Refusal> {
        if let Some(table) = self.guard().table() {
            return Ok(Some(table));
        }
        let config = self.config.clone();
        let user = spawn_blocking(move || config.load_first_user()).await.expect("reading a file does not panic");
        let user = user.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
        let (identity, mode) = (replica.identity(), self.config.initial_mode);
        let first = AccessTable::first(&identity.broker_name, mode, user.as_ref(), self.guard().keys());
        let first =
            Arc::new(first.map_err(|error| refusal_of(&error))?.in_epoch(self.epoch_for(&identity.broker_name)));
        if !self.commit(replica, &first).await? {
            return Ok(None);
        }
        for change in user.map(Change::CreateUser).into_iter().chain([Change::SetMode(mode)]) {
            self.guard().audit().changed(&Caller::Node, identity.store_host.get().ip(), &change, first.version());
        }
        self.exchange.in_force.adopt(first).await;
        self.exchange.with_all(self.peers().known()).await;
        Ok(self.guard().table())
    }

    /// Commits an access table to `replica`'s log, and returns whether it is now the applied table.
    /// Returns false if the leadership has ended, or if a delayed proposal took the same version
    /// number first.
    ///
    /// # Errors
    /// The log cannot store the access table: the group's data format level is too low, or its
    /// segments are too small.
    pub(in crate::ordering) async fn commit(&self, replica: &Replica, table: &AccessTable) -> Result<bool, Refusal> {
        let TableVersion { epoch, number, ordering_group } = table.version().clone();
        let set = SetAccess { epoch, number, ordering_group, table: table.encode() };
        match replica.log.call(Command::SetAccess(set.clone())).await {
            Outcome::Answered(Answer::Done { index }) => replica.applied.reach(index).await,
            Outcome::Answered(Answer::Refused(refusal)) => return Err(refusal),
            _ => {}
        }
        Ok(replica.tables().access().is_some_and(|applied| *applied == set))
    }

    /// Refuses a change to the access table after which a running node could no longer authenticate
    /// users or nodes. Nodes that do not respond are ignored, because changes must work while nodes
    /// are down.
    async fn check_nodes(&self, directory: &Directory, change: &Change) -> Result<(), Refusal> {
        let own = self.guard().status(true);
        let enforces = *change == Change::SetMode(Mode::Enforce);
        let needed_keys: Vec<String> = if enforces {
            own.used_key_ids.into_iter().filter(|key| own.key_ids.contains(key)).collect()
        } else {
            let is_new = |key: &String| encrypts_passwords(change) && !own.used_key_ids.contains(key);
            own.key_ids.first().cloned().filter(is_new).into_iter().collect()
        };
        if needed_keys.is_empty() {
            return Ok(());
        }
        let (mut without_node_keys, mut without_password_key) = (Vec::new(), Vec::new());
        for (address, status) in self.statuses(directory).await {
            match status {
                Ok(status) if needed_keys.iter().any(|key| !status.key_ids.contains(key)) => {
                    without_password_key.push(address);
                }
                Err(LinkError::NotNode) if enforces => without_node_keys.push(address),
                Ok(_) | Err(_) => {}
            }
        }
        let remark = if !without_node_keys.is_empty() {
            format!(
                "the mode enforce would cut off the members at {}, because mutual TLS with them fails: give their \
                 nodes the same cluster_secret (or peer_tls files of the same CA), and restart them",
                without_node_keys.join(", ")
            )
        } else if !without_password_key.is_empty() {
            format!(
                "the servers at {} could not decrypt the passwords: put key {} into their acl.password_key_file, and \
                 restart them",
                without_password_key.join(", "),
                needed_keys.join(" and key ")
            )
        } else {
            return Ok(());
        };
        Err(Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark))
    }

    /// Requests the access control status of all other members, and of the name servers that check
    /// access rights. The result is sorted by address.
    async fn statuses(&self, directory: &Directory) -> Vec<(String, Result<AclStatus, LinkError>)> {
        let ask = |address: String| {
            let link = self.peers().link(&address);
            async move {
                let asked = timeout(WAIT_MAX, link.ask_node(RemotingCommand::request(code::LEDGER_ACL_STATUS, 0)));
                let response = asked.await.unwrap_or(Err(LinkError::Lost));
                (address, response.and_then(|response| AclStatus::from_json(&response.body).or(Err(LinkError::Lost))))
            }
        };
        let mut all = self.exchange.servers(directory).into_iter().map(ask).collect::<JoinSet<_>>().join_all().await;
        all.sort_by(|(a, _), (b, _)| a.cmp(b));
        all
    }
}

/// Whether the change may encrypt a password, which uses the first of this node's password keys.
fn encrypts_passwords(change: &Change) -> bool {
    match change {
        Change::CreateUser(user) | Change::UpdateUser(user) => user.password.is_some(),
        Change::PutAccount(_) | Change::Import(_) | Change::Reseal => true,
        Change::DeleteUser(_) | Change::PutAcl(_) | Change::DeleteAcl(_) => false,
        Change::SetMode(_) | Change::Move(_) | Change::SetQuota(_) => false,
    }
}

fn refusal_of(error: &ChangeError) -> Refusal {
    Refusal::new(error.code(), error.remark())
}

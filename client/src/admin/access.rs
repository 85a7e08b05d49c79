//! Admin calls for users, their rights, quotas, and the access control mode.
//!
//! A LedgerMQ cluster has one table of users, so any broker can answer. A call tries the broker
//! names in turn, and therefore works while some of them are down. Apache RocketMQ keeps a separate
//! table on each broker, so these calls are for LedgerMQ only.

use std::time::Duration;

use ledgermq_protocol::acl::{
    AclInfo, AclList, AclStatus, EntryInfo, Import, Mode, MoveOrdering, Observed, PolicyInfo, Quota, QuotaList,
    SUBJECT_PREFIX, SetMode, TableVersion, TestAnswer, TestRequest, UserInfo, UserList,
};
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::acl::{AclSubject, DeleteAcl, UserName};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use tokio::time::Instant;

use super::{Admin, read, success};
use crate::core::{Ask, Failed, refused};
use crate::error::{CallError, Cause};
use crate::retry::Attempts;

/// Minimum timeout of one attempt to change users or rights. The broker answers only after it has
/// committed the change and passed it to the other Raft groups.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(8);

/// Number of versions of the table that a change names, if other changes keep coming first.
const PLANS_MAX: usize = 32;

impl Admin {
    /// Returns all users, sorted by name. Only a Super user gets their passwords.
    ///
    /// # Errors
    /// [`CallError`] when access is denied, or when no broker answers within the deadline.
    pub async fn users(&self) -> Result<Vec<UserInfo>, CallError> {
        let list: Option<UserList> = self.query_table(RemotingCommand::request(RequestCode::AUTH_LIST_USER, 0)).await?;
        Ok(list.unwrap_or_default().0)
    }

    /// Returns the user with this name, if there is one.
    ///
    /// # Errors
    /// As [`Self::users`].
    pub async fn user(&self, name: &str) -> Result<Option<UserInfo>, CallError> {
        self.query_table(about_user(RequestCode::AUTH_GET_USER, name)).await
    }

    /// Creates a user, which needs a name and a password. Succeeds if the same user exists already.
    ///
    /// ```no_run
    /// # use ledgermq_client::types::{EntryInfo, Password, UserInfo};
    /// # async fn example(admin: ledgermq_client::Admin, password: &str) -> Result<(), ledgermq_client::CallError> {
    /// let password = Some(Password::new(password));
    /// admin.create_user(&UserInfo { username: "orders".into(), password, ..UserInfo::default() }).await?;
    /// let (actions, resource) = (vec!["Pub".into()], "Topic:Orders".into());
    /// let entry = EntryInfo { actions, resource, decision: "Allow".into(), ..EntryInfo::default() };
    /// admin.put_acl_entries("orders", vec![entry]).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`CallError::Refused`] with the reason. [`CallError::GaveUp`] when the one Raft group that
    /// commits all changes of users has no leader. The call is safe to repeat.
    pub async fn create_user(&self, user: &UserInfo) -> Result<(), CallError> {
        self.change_table(about_user(RequestCode::AUTH_CREATE_USER, &user.username).with_body(user.to_json())).await
    }

    /// Updates the user that `user` names. Only the fields that are set change.
    ///
    /// # Errors
    /// As [`Self::create_user`].
    pub async fn update_user(&self, user: &UserInfo) -> Result<(), CallError> {
        self.change_table(about_user(RequestCode::AUTH_UPDATE_USER, &user.username).with_body(user.to_json())).await
    }

    /// Deletes a user and its rights. Succeeds if the user does not exist.
    ///
    /// # Errors
    /// As [`Self::create_user`]. The last enabled Super user cannot be deleted.
    pub async fn delete_user(&self, name: &str) -> Result<(), CallError> {
        self.change_table(about_user(RequestCode::AUTH_DELETE_USER, name)).await
    }

    /// Returns the ACL policies of all users that have at least one ACL entry.
    ///
    /// # Errors
    /// As [`Self::users`].
    pub async fn acls(&self) -> Result<Vec<AclInfo>, CallError> {
        let list: Option<AclList> = self.query_table(RemotingCommand::request(RequestCode::AUTH_LIST_ACL, 0)).await?;
        Ok(list.unwrap_or_default().0)
    }

    /// Returns the ACL policies of a user, or `None` if the user has no ACL entry.
    ///
    /// # Errors
    /// [`CallError::Refused`] if the user does not exist; otherwise as [`Self::users`].
    pub async fn acl(&self, user: &str) -> Result<Option<AclInfo>, CallError> {
        let header = AclSubject { subject: Some(subject(user)) };
        self.query_table(RemotingCommand::request(RequestCode::AUTH_GET_ACL, 0).with_header(&header)).await
    }

    /// Adds ACL entries to a user's policy of the type "Custom". Each new entry replaces an
    /// existing one for the same resource.
    ///
    /// # Errors
    /// As [`Self::create_user`].
    pub async fn put_acl_entries(&self, user: &str, entries: Vec<EntryInfo>) -> Result<(), CallError> {
        let acl = AclInfo { subject: subject(user), policies: vec![PolicyInfo { entries, policy_type: None }] };
        let header = AclSubject { subject: Some(subject(user)) };
        let request = RemotingCommand::request(RequestCode::AUTH_UPDATE_ACL, 0).with_header(&header);
        self.change_table(request.with_body(acl.to_json())).await
    }

    /// Deletes a user's ACL entry for `resource`. `policy_type` is "Custom" or "Default". Succeeds
    /// if there is no such entry.
    ///
    /// # Errors
    /// As [`Self::create_user`].
    pub async fn delete_acl_entry(&self, user: &str, policy_type: &str, resource: &str) -> Result<(), CallError> {
        let (policy_type, resource) = (Some(policy_type.to_owned()), Some(resource.to_owned()));
        let header = DeleteAcl { subject: Some(subject(user)), policy_type, resource };
        self.change_table(RemotingCommand::request(RequestCode::AUTH_DELETE_ACL, 0).with_header(&header)).await
    }

    /// Deletes all ACL entries of a user.
    ///
    /// # Errors
    /// As [`Self::create_user`].
    pub async fn delete_acl(&self, user: &str) -> Result<(), CallError> {
        let header = DeleteAcl { subject: Some(subject(user)), policy_type: None, resource: None };
        self.change_table(RemotingCommand::request(RequestCode::AUTH_DELETE_ACL, 0).with_header(&header)).await
    }

    /// Adds users and policies in one change, which takes effect completely or not at all.
    ///
    /// # Errors
    /// As [`Self::create_user`].
    pub async fn import_acl(&self, import: &Import) -> Result<(), CallError> {
        self.change_table(RemotingCommand::request(code::LEDGER_ACL_IMPORT, 0).with_body(import.to_json())).await
    }

    /// Returns whether the access control mode `enforce` would allow an access, and which ACL entry
    /// decides that.
    ///
    /// # Errors
    /// [`CallError::Refused`] for an invalid action or resource; otherwise as [`Self::users`].
    pub async fn test_acl(&self, access: &TestRequest) -> Result<TestAnswer, CallError> {
        let request = RemotingCommand::request(code::LEDGER_ACL_TEST, 0).with_body(access.to_json());
        let (addr, answer) = self.query_any_broker(&request).await?;
        read(addr, &answer)
    }

    /// Returns the cluster's access control mode: off, observe or enforce.
    ///
    /// # Errors
    /// As [`Self::users`].
    pub async fn acl_mode(&self) -> Result<Mode, CallError> {
        let (addr, answer) = self.query_any_broker(&RemotingCommand::request(code::LEDGER_ACL_STATUS, 0)).await?;
        read(addr, &answer).map(|status: AclStatus| status.mode)
    }

    /// Changes the cluster's access control mode.
    ///
    /// # Errors
    /// As [`Self::create_user`]. [`Mode::Enforce`] is refused without an enabled Super user, and
    /// while a running node lacks the keys for mutual TLS or for the passwords.
    pub async fn set_acl_mode(&self, mode: Mode) -> Result<(), CallError> {
        let body = SetMode { mode }.to_json();
        self.change_table(RemotingCommand::request(code::LEDGER_ACL_SET_MODE, 0).with_body(body)).await
    }

    /// One Raft group commits all changes of users and rights. This call gives that role to the
    /// group of `broker_name`. Use it when the former group is permanently lost. Changes that only
    /// the lost group knew are lost with it.
    ///
    /// # Errors
    /// As [`Self::create_user`].
    pub async fn move_acl_ordering(&self, broker_name: &str) -> Result<(), CallError> {
        let body = MoveOrdering { group: broker_name.to_owned() }.to_json();
        self.change_table(RemotingCommand::request(code::LEDGER_ACL_MOVE, 0).with_body(body)).await
    }

    /// Encrypts all stored passwords again with the first of the brokers' password keys, so that
    /// older keys can be removed.
    ///
    /// # Errors
    /// As [`Self::create_user`].
    pub async fn reseal_passwords(&self) -> Result<(), CallError> {
        self.change_table(RemotingCommand::request(code::LEDGER_ACL_RESEAL, 0)).await
    }

    /// Returns the quotas of users and then of topics, by name.
    ///
    /// # Errors
    /// As [`Self::users`].
    pub async fn quotas(&self) -> Result<Vec<Quota>, CallError> {
        let list: Option<QuotaList> = self.query_table(RemotingCommand::request(code::LEDGER_QUOTA_LIST, 0)).await?;
        Ok(list.unwrap_or_default().0)
    }

    /// Changes the limits of a user or a topic. A limit of `None` stays as it is, and a limit of 0
    /// is removed.
    ///
    /// # Errors
    /// As [`Self::create_user`].
    pub async fn set_quota(&self, change: &Quota) -> Result<(), CallError> {
        self.change_table(RemotingCommand::request(code::LEDGER_QUOTA_SET, 0).with_body(change.to_json())).await
    }

    /// Returns the access control status of the node or name server at `addr`: its mode, the
    /// version of its table of users, and the ids of its password keys.
    ///
    /// # Errors
    /// As [`Self::raft_status`].
    pub async fn acl_status(&self, addr: &str) -> Result<AclStatus, CallError> {
        let (addr, answer) = self.ask(addr, &RemotingCommand::request(code::LEDGER_ACL_STATUS, 0)).await?;
        read(addr, &answer)
    }

    /// Returns the requests that the node or name server at `addr` served only because the mode is
    /// [`Mode::Observe`].
    ///
    /// # Errors
    /// As [`Self::raft_status`].
    pub async fn observed_refusals(&self, addr: &str) -> Result<Observed, CallError> {
        let (addr, answer) = self.ask(addr, &RemotingCommand::request(code::LEDGER_ACL_OBSERVED, 0)).await?;
        read(addr, &answer)
    }

    /// Sends one of RocketMQ's queries for users or ACLs. Returns `None` if nothing is found, which
    /// the broker shows by an empty body.
    async fn query_table<B: Body>(&self, request: RemotingCommand) -> Result<Option<B>, CallError> {
        let (addr, answer) = self.query_any_broker(&request).await?;
        (!answer.body.is_empty()).then(|| read(addr, &answer)).transpose()
    }

    async fn query_any_broker(&self, request: &RemotingCommand) -> Result<(String, RemotingCommand), CallError> {
        self.call_any_broker(request, self.core.attempts(), self.core.config.attempt_timeout, true).await
    }

    /// Sends a change of users or rights to any broker. The change names the table's version, so an
    /// attempt that a frozen broker keeps cannot undo a later change.
    async fn change_table(&self, request: RemotingCommand) -> Result<(), CallError> {
        let mut outdated = None;
        for _ in 0..PLANS_MAX {
            // A broker that repeats an outdated version lags behind.
            let newer = self.table_version().await.filter(|version| Some(version) != outdated.as_ref());
            let Some(version) = newer else { break };
            let answer =
                self.send_change(&request.clone().with_ext(field::PLANNED_TABLE, &version.to_string())).await?;
            if answer.1.code == ResponseCode::SUCCESS {
                return Ok(());
            }
            outdated = Some(version);
        }
        // The broker supplies a version.
        let (addr, answer) = self.send_change(&request).await?;
        success(addr, answer, &self.core.attempts()).map(drop)
    }

    async fn table_version(&self) -> Option<TableVersion> {
        let (addr, answer) = self.query_any_broker(&RemotingCommand::request(code::LEDGER_ACL_STATUS, 0)).await.ok()?;
        read::<AclStatus>(addr, &answer).ok()?.version
    }

    /// Returns a success, or the refusal of a change that is outdated and has certainly had no
    /// effect. Retries are harmless, because a change that is already in effect succeeds again.
    async fn send_change(&self, request: &RemotingCommand) -> Result<(String, RemotingCommand), CallError> {
        let config = &self.core.config;
        let attempts = Attempts::new(config.deadline + CHANGE_TIMEOUT, config.attempts_max);
        self.call_any_broker(request, attempts, config.attempt_timeout.max(CHANGE_TIMEOUT), false).await
    }

    /// Sends the request to the broker names in turn, until one gives a final answer.
    async fn call_any_broker(
        &self,
        request: &RemotingCommand,
        mut attempts: Attempts,
        timeout: Duration,
        is_read: bool,
    ) -> Result<(String, RemotingCommand), CallError> {
        let _running = self.core.run();
        let names: Vec<String> = self.cluster_within(&mut attempts).await?.broker_addr_table.into_keys().collect();
        let mut last_refusal = None;
        for broker_name in names.iter().cycle() {
            let ask = Ask { broker_name, topic: None, timeout, is_read };
            let failed = match self.core.attempt(&ask, request.clone(), &attempts).await {
                Ok((addr, answer)) if answer.code == ResponseCode::SYSTEM_BUSY => refused(addr, answer),
                Ok((addr, answer)) if answer.ext.get(field::OUTDATED).is_some() && !attempts.outcome_unknown() => {
                    return Ok((addr, answer));
                }
                Ok((addr, answer)) => return success(addr, answer, &attempts),
                Err(failed) => failed,
            };
            let mut cause = failed.cause;
            // After SERVICE_NOT_AVAILABLE the outcome of a change is unknown: brokers also send
            // that code if a leader died while committing the change.
            let is_unavailable = matches!(cause, Cause::Refused { code: ResponseCode::SERVICE_NOT_AVAILABLE, .. });
            let outcome_unknown = !is_read && (failed.outcome_unknown || is_unavailable);
            if is_unavailable {
                last_refusal = Some(cause.clone());
            } else if Instant::now() >= attempts.deadline() {
                // The deadline has cut this attempt short. Report the last refusal instead, which
                // tells more than a timeout.
                cause = last_refusal.take().unwrap_or(cause);
            }
            self.prepare_retry(&mut attempts, Failed { cause, outcome_unknown, ..failed }).await?;
        }
        Err(attempts.give_up(Cause::NoAddress { broker_name: "any broker".to_owned() }))
    }
}

fn about_user(code: i32, name: &str) -> RemotingCommand {
    RemotingCommand::request(code, 0).with_header(&UserName { username: Some(name.to_owned()) })
}

fn subject(user: &str) -> String {
    format!("{SUBJECT_PREFIX}{user}")
}

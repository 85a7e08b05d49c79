//! Changes of the access table (all users and their rights), and the rules for such changes.
//!
//! Refusals use RocketMQ's remarks where it has the same rule. One rule differs: a change that is
//! already in effect succeeds again, because `mqadmin -c` sends each change to every broker.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ledgermq_protocol::acl::{
    AclInfo, Import, MAX_ENTRIES, MAX_QUOTAS, MAX_USERS, Mode, Quota, QuotaSubject, Rates, SUBJECT_PREFIX,
    TableVersion, UserInfo,
};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::headers::acl::DeleteAcl;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use thiserror::Error;

use crate::caller::Caller;
use crate::need::Untrusted;
use crate::plain_acl::PlainAccount;
use crate::policy::{Entry, EntryError, Resource};
use crate::sealing::{PasswordKeys, SealedPassword};
use crate::secret::Secret;
use crate::table::{AccessTable, TABLE_BYTES_MAX};
use crate::user::User;
use crate::words::{Decision, PolicyType, UserStatus, UserType};

/// Maximum length of a user's name, in bytes.
const USER_NAME_LEN_MAX: usize = 128;
/// Maximum length of a password or a certificate name, in bytes.
const TEXT_LEN_MAX: usize = 1_024;

const SUPER_CREATES_SUPER: &str = "The super user can only be create by super user";
const SUPER_UPDATES_SUPER: &str = "The super user can only be update by super user";

/// A requested change of users, rights, quotas or the access control mode. `Debug` shows no
/// password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Creates a user (AUTH_CREATE_USER).
    CreateUser(UserInfo),
    /// Changes the given fields of a user (AUTH_UPDATE_USER).
    UpdateUser(UserInfo),
    /// Deletes the user with this name, its policies and its quota (AUTH_DELETE_USER and
    /// DELETE_ACL_CONFIG).
    DeleteUser(String),
    /// Adds ACL entries to a user (AUTH_CREATE_ACL and AUTH_UPDATE_ACL). Each replaces the user's
    /// entry for the same resource.
    PutAcl(AclInfo),
    /// Deletes one or all of a user's ACL entries (AUTH_DELETE_ACL).
    DeleteAcl(DeleteAcl),
    /// UPDATE_AND_CREATE_ACL_CONFIG: creates or updates a user from an account of ACL 1.0.
    PutAccount(PlainAccount),
    /// Sets the cluster's access control mode (LEDGER_ACL_SET_MODE).
    SetMode(Mode),
    /// Makes the Raft group with this broker name commit all further changes of users and rights
    /// (LEDGER_ACL_MOVE).
    Move(String),
    /// Encrypts all stored passwords again, with the first of the keys that encrypt passwords
    /// (LEDGER_ACL_RESEAL).
    Reseal,
    /// Adds several users and their policies at once (LEDGER_ACL_IMPORT).
    Import(Import),
    /// Changes the given limits of a user or a topic (LEDGER_QUOTA_SET).
    SetQuota(Quota),
}

/// The refusal of a change or query about users and rights: a response code and a remark. `Display`
/// gives the remark.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{remark}")]
pub struct ChangeError {
    code: i32,
    remark: String,
}

impl ChangeError {
    /// Returns the response code with which the request is refused.
    pub fn code(&self) -> i32 {
        self.code
    }

    /// Returns the remark of the response.
    pub fn remark(&self) -> &str {
        &self.remark
    }

    /// Creates an error with the code NO_PERMISSION, which RocketMQ uses for most invalid changes
    /// of users and ACLs.
    fn refused(remark: impl fmt::Display) -> Self {
        Self { code: ResponseCode::NO_PERMISSION, remark: remark.to_string() }
    }

    fn failed(remark: impl fmt::Display) -> Self {
        Self { code: ResponseCode::SYSTEM_ERROR, remark: remark.to_string() }
    }

    pub(crate) fn invalid(remark: impl fmt::Display) -> Self {
        Self { code: ResponseCode::INVALID_PARAMETER, remark: remark.to_string() }
    }
}

impl From<EntryError> for ChangeError {
    fn from(error: EntryError) -> Self {
        Self::refused(error)
    }
}

impl AccessTable {
    /// Creates a cluster's first table of users. `user` is its first user, from
    /// [`crate::AclConfig::load_first_user`].
    ///
    /// # Errors
    /// Fails if the user is invalid or no key can encrypt its password. Also fails if the mode is
    /// `enforce` and there is no Super user.
    pub fn first(
        ordering_group: &str,
        mode: Mode,
        user: Option<&UserInfo>,
        keys: &PasswordKeys,
    ) -> Result<Self, ChangeError> {
        let version = TableVersion { epoch: 1, number: 1, ordering_group: ordering_group.to_owned() };
        let table = Self { version, mode: Mode::Off, users: BTreeMap::new(), quotas: BTreeMap::new() };
        let mut draft = Draft { table, keys, is_by_super: true };
        user.map_or(Ok(()), |user| draft.create_user(user))?;
        draft.set_mode(mode)?;
        Ok(draft.table)
    }

    /// Returns the table of users after a change, with the next version. Returns `None` if the
    /// change is already in effect. The function uses no clock and no random numbers.
    ///
    /// The server must have checked that `by` has the right to update the cluster. This function
    /// checks the changes that only a Super user may make. It does so in every access control mode,
    /// once an enabled Super user exists.
    ///
    /// # Errors
    /// Fails if the change is invalid or not allowed. No part of it takes effect then.
    pub fn apply(&self, change: &Change, by: &Caller, keys: &PasswordKeys) -> Result<Option<Self>, ChangeError> {
        let is_by_super = !self.has_enabled_super() || by.is_node() || self.is_super(by);
        let mut draft = Draft { table: self.clone(), keys, is_by_super };
        draft.apply(change)?;
        let mut next = draft.table;
        if next == *self {
            return Ok(None);
        }
        if self.has_enabled_super() && !next.has_enabled_super() {
            return Err(ChangeError::refused("The last enabled super user must stay: create another one first."));
        }
        next.version.number += 1;
        next.check_certificate_names()?;
        next.check_size()?;
        Ok(Some(next))
    }

    /// Returns the next version of this table, with the same content.
    #[must_use]
    pub fn unchanged(&self) -> Self {
        let mut next = self.clone();
        next.version.number += 1;
        next
    }

    pub(crate) fn has_enabled_super(&self) -> bool {
        self.users.values().any(User::is_enabled_super)
    }

    /// Checks that no two users have the same name of a TLS client certificate. Otherwise one user
    /// could take over another's identity.
    fn check_certificate_names(&self) -> Result<(), ChangeError> {
        let mut seen = BTreeSet::new();
        match self.users.values().flat_map(|user| &user.certificate_names).find(|name| !seen.insert(*name)) {
            Some(name) => Err(ChangeError::refused(format!("The certificate name {} is in use.", Untrusted(name)))),
            None => Ok(()),
        }
    }

    fn check_size(&self) -> Result<(), ChangeError> {
        if self.users.len() > MAX_USERS || self.encode().len() > TABLE_BYTES_MAX {
            return Err(ChangeError::failed(format!(
                "The table of users is full ({MAX_USERS} users or {TABLE_BYTES_MAX} bytes): delete users or entries."
            )));
        }
        Ok(())
    }
}

/// A working copy of the table of users, to which a change is applied. It is dropped if the change
/// fails.
struct Draft<'a> {
    table: AccessTable,
    keys: &'a PasswordKeys,
    /// Whether the author of the change may make the changes that are reserved for Super users.
    is_by_super: bool,
}

impl Draft<'_> {
    fn apply(&mut self, change: &Change) -> Result<(), ChangeError> {
        match change {
            Change::CreateUser(info) => self.create_user(info),
            Change::UpdateUser(info) => self.update_user(info),
            Change::DeleteUser(name) => self.delete_user(name),
            Change::PutAcl(acl) => self.put_acl(acl),
            Change::DeleteAcl(header) => self.delete_acl(header),
            Change::PutAccount(account) => self.put_account(account),
            Change::SetQuota(quota) => self.set_quota(quota),
            _ if !self.is_by_super => Err(ChangeError::refused("Only a super user can make this change.")),
            Change::SetMode(mode) => self.set_mode(*mode),
            Change::Move(group) => self.move_ordering(group),
            Change::Reseal => self.reseal(),
            Change::Import(import) => {
                import.users.iter().try_for_each(|user| self.create_user(user).map_err(about(&user.username)))?;
                import.acls.iter().try_for_each(|acl| self.put_acl(acl).map_err(about(&acl.subject)))
            }
        }
    }

    fn create_user(&mut self, info: &UserInfo) -> Result<(), ChangeError> {
        let name = checked_user_name(&info.username)?;
        let user_type = given_type(info).unwrap_or(UserType::Normal);
        if user_type == UserType::Super && !self.is_by_super {
            return Err(ChangeError::failed(SUPER_CREATES_SUPER));
        }
        let status = given_status(info)?.unwrap_or(UserStatus::Enabled);
        let certificate_names = given_certificate_names(info)?.unwrap_or_default();
        let password = given_password(info)?.ok_or_else(|| ChangeError::refused("password can not be blank"))?;

        if let Some(old) = self.table.users.get(name) {
            // Creating an existing user succeeds only if all settings match. Compare the user type
            // before the password, so that only a Super user can test guesses of a Super user's
            // password.
            let is_same = old.user_type == user_type
                && old.status == status
                && old.certificate_names == certificate_names
                && self.keys.open(name, &old.password).as_ref() == Some(password);
            return if is_same { Ok(()) } else { Err(ChangeError::refused("The user is existed")) };
        }
        let password = seal(self.keys, name, password)?;
        let user = User { user_type, status, password, certificate_names, policies: BTreeMap::new() };
        self.table.users.insert(name.to_owned(), user);
        Ok(())
    }

    fn update_user(&mut self, info: &UserInfo) -> Result<(), ChangeError> {
        let name = checked_user_name(&info.username)?;
        if given_type(info) == Some(UserType::Super) && !self.is_by_super {
            return Err(ChangeError::failed(SUPER_UPDATES_SUPER));
        }
        self.check_may_change(name)?;
        let user = self.table.users.get_mut(name).ok_or_else(|| ChangeError::refused("The user is not exist"))?;
        user.user_type = given_type(info).unwrap_or(user.user_type);
        user.status = given_status(info)?.unwrap_or(user.status);
        if let Some(names) = given_certificate_names(info)? {
            user.certificate_names = names;
        }
        if let Some(password) = given_password(info)? {
            user.password = seal(self.keys, name, password)?;
        }
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<(), ChangeError> {
        self.check_may_change(checked_user_name(name)?)?;
        self.table.users.remove(name);
        self.table.quotas.remove(&QuotaSubject::User(name.to_owned()));
        Ok(())
    }

    fn check_may_change(&self, name: &str) -> Result<(), ChangeError> {
        let is_super = self.table.users.get(name).is_some_and(|user| user.user_type == UserType::Super);
        if is_super && !self.is_by_super { Err(ChangeError::refused(SUPER_UPDATES_SUPER)) } else { Ok(()) }
    }

    fn put_acl(&mut self, acl: &AclInfo) -> Result<(), ChangeError> {
        if acl.policies.is_empty() || acl.policies.iter().any(|policy| policy.entries.is_empty()) {
            return Err(ChangeError::failed("The policies is empty."));
        }
        let unknown = || ChangeError::refused(format!("The subject of {} is not exist.", Untrusted(&acl.subject)));
        let user = self.subject(&acl.subject).ok_or_else(unknown)?;
        for policy in &acl.policies {
            let entries = user.policies.entry(policy_type(policy.policy_type.as_deref())?).or_default();
            for info in &policy.entries {
                let entry = Entry::parse(info)?;
                match entries.iter().position(|old| old.resource == entry.resource) {
                    Some(at) => entries[at] = entry,
                    None if entries.len() < MAX_ENTRIES => entries.push(entry),
                    None => return Err(ChangeError::failed(format!("A policy has at most {MAX_ENTRIES} entries."))),
                }
            }
        }
        Ok(())
    }

    fn delete_acl(&mut self, header: &DeleteAcl) -> Result<(), ChangeError> {
        let user = header.subject.as_deref().and_then(|subject| self.subject(subject));
        let user = user.ok_or_else(|| ChangeError::refused("The acl is not exist."))?;
        let Some(resource) = &header.resource else {
            user.policies.clear();
            return Ok(());
        };
        let resource = Resource::parse(resource)?;
        // RocketMQ takes a missing policy type for Custom. But `mqadmin` cannot name a type, so it
        // would report success while an imported Default right stays. A Default denial must stay,
        // or the deletion would grant the account's default permission.
        let named = header.policy_type.as_deref().filter(|word| !word.is_empty());
        let only = named.map(|word| policy_type(Some(word))).transpose()?;
        for (own, entries) in &mut user.policies {
            let is_chosen = |entry: &Entry| match only {
                Some(only) => only == *own,
                None => *own == PolicyType::Custom || entry.decision == Decision::Allow,
            };
            entries.retain(|entry| entry.resource != resource || !is_chosen(entry));
        }
        user.policies.retain(|_, entries| !entries.is_empty());
        Ok(())
    }

    /// Returns the user that a subject such as "User:alice" names.
    fn subject(&mut self, subject: &str) -> Option<&mut User> {
        self.table.users.get_mut(AccessTable::subject_name(subject)?)
    }

    /// Creates or updates a user from an account of RocketMQ's ACL 1.0. As in ACL 1.0, settings
    /// that the account omits stay unchanged.
    fn put_account(&mut self, account: &PlainAccount) -> Result<(), ChangeError> {
        if account.white_remote_address.is_some() {
            return Err(ChangeError::invalid(
                "whiteRemoteAddress is not supported, because no address skips the checks: leave it out.",
            ));
        }
        let name = &account.access_key;
        if self.table.has_user(name) { self.update_user(&account.user()) } else { self.create_user(&account.user()) }?;
        let old = self.table.acl(name);
        self.table.users.entry(name.clone()).and_modify(|user| user.policies.clear());
        account.acl_over(old.as_ref()).map_or(Ok(()), |acl| self.put_acl(&acl))
    }

    fn set_quota(&mut self, change: &Quota) -> Result<(), ChangeError> {
        match &change.subject {
            QuotaSubject::User(name) if self.table.has_user(name) => self.check_may_change(name)?,
            QuotaSubject::Topic(name) => names::check_topic(name).map_err(ChangeError::invalid)?,
            unknown => {
                return Err(ChangeError::invalid(format!("{} does not exist.", Untrusted(&unknown.to_string()))));
            }
        }
        let quotas = &mut self.table.quotas;
        let (send, read) = quotas.remove(&change.subject).map(|old| (old.send, old.read)).unwrap_or_default();
        let (send, read) = (send.changed_by(change.send), read.changed_by(change.read));
        if [send, read] != [Rates::default(); 2] {
            quotas.insert(change.subject.clone(), Quota { subject: change.subject.clone(), send, read });
        }
        if quotas.len() > MAX_QUOTAS {
            return Err(ChangeError::failed(format!("A cluster has at most {MAX_QUOTAS} quotas: remove some.")));
        }
        Ok(())
    }

    fn set_mode(&mut self, mode: Mode) -> Result<(), ChangeError> {
        let can_sign_in =
            |(name, user): (&String, &User)| user.is_enabled_super() && self.keys.open(name, &user.password).is_some();
        if mode == Mode::Enforce && !self.table.users.iter().any(can_sign_in) {
            return Err(ChangeError::refused(
                "The ACL mode `enforce` needs an enabled super user, or nobody could change the mode again: create \
                 such a user first.",
            ));
        }
        self.table.mode = mode;
        Ok(())
    }

    fn move_ordering(&mut self, group: &str) -> Result<(), ChangeError> {
        if group.is_empty() {
            return Err(ChangeError::invalid("The group is blank"));
        }
        let version = &mut self.table.version;
        if version.ordering_group != group {
            version.epoch += 1;
            version.ordering_group = group.to_owned();
        }
        Ok(())
    }

    fn reseal(&mut self) -> Result<(), ChangeError> {
        for (name, user) in &mut self.table.users {
            let password = self.keys.open(name, &user.password).ok_or_else(|| {
                ChangeError::failed(format!(
                    "No key decrypts the password of {name}: add its key to acl.password_key_file, or set it again."
                ))
            })?;
            user.password = seal(self.keys, name, &password)?;
        }
        Ok(())
    }
}

impl AccessTable {
    /// Returns the user's name in a subject such as "User:alice". The prefix may have any case.
    pub fn subject_name(subject: &str) -> Option<&str> {
        let (prefix, name) = subject.split_at_checked(SUBJECT_PREFIX.len())?;
        prefix.eq_ignore_ascii_case(SUBJECT_PREFIX).then_some(name)
    }
}

/// Returns a function that puts the user's `name` in front of an error's remark, for changes that
/// affect many users.
fn about(name: &str) -> impl Fn(ChangeError) -> ChangeError {
    move |error| ChangeError { remark: format!("{}: {}", Untrusted(name), error.remark), ..error }
}

fn seal(keys: &PasswordKeys, name: &str, password: &Secret) -> Result<SealedPassword, ChangeError> {
    keys.seal(name, password).ok_or_else(|| {
        ChangeError::failed("No key encrypts passwords: set cluster_secret or acl.password_key_file on every node.")
    })
}

fn checked_user_name(name: &str) -> Result<&str, ChangeError> {
    if name.trim().is_empty() {
        return Err(ChangeError::invalid("The username is blank"));
    }
    if name.len() > USER_NAME_LEN_MAX || name.contains(char::is_control) {
        let rule = format!("The username must have at most {USER_NAME_LEN_MAX} bytes and no control characters");
        return Err(ChangeError::invalid(rule));
    }
    Ok(name)
}

/// Returns the user type that a request sets. An unknown type counts as not set, as in RocketMQ.
fn given_type(info: &UserInfo) -> Option<UserType> {
    info.user_type.as_deref().and_then(UserType::from_word)
}

/// Returns the user status that a request sets. An unknown status is an error: otherwise a misspelt
/// "disable" would leave the user enabled.
fn given_status(info: &UserInfo) -> Result<Option<UserStatus>, ChangeError> {
    let unknown = || ChangeError::invalid("The user status must be enable or disable");
    let word = info.user_status.as_deref().filter(|word| !word.is_empty());
    word.map(|word| UserStatus::from_word(word).ok_or_else(unknown)).transpose()
}

/// Returns the password that a request sets. A blank password counts as not set, as in RocketMQ.
fn given_password(info: &UserInfo) -> Result<Option<&Secret>, ChangeError> {
    match info.password.as_ref().filter(|password| !password.expose().trim().is_empty()) {
        Some(password) if password.expose().len() > TEXT_LEN_MAX => {
            Err(ChangeError::invalid(format!("The password must have at most {TEXT_LEN_MAX} bytes")))
        }
        password => Ok(password),
    }
}

fn given_certificate_names(info: &UserInfo) -> Result<Option<Vec<String>>, ChangeError> {
    let is_valid = |name: &String| (1..=TEXT_LEN_MAX).contains(&name.len()) && !name.contains(char::is_control);
    if !info.certificate_names.iter().flatten().all(is_valid) {
        let rule = format!("A certificate name must have 1 to {TEXT_LEN_MAX} bytes and no control characters");
        return Err(ChangeError::invalid(rule));
    }
    Ok(info.certificate_names.clone())
}

fn policy_type(word: Option<&str>) -> Result<PolicyType, ChangeError> {
    match word {
        None | Some("") => Ok(PolicyType::Custom),
        Some(word) => {
            PolicyType::from_word(word).ok_or_else(|| ChangeError::invalid("The policy type must be Custom or Default"))
        }
    }
}

#[cfg(test)]
mod tests;

//! One user of the access table.

use std::collections::BTreeMap;

use crate::policy::Entry;
use crate::sealing::SealedPassword;
use crate::words::{PolicyType, UserStatus, UserType};

/// A user as the access table stores it, with its encrypted password and its ACL policies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) user_type: UserType,
    pub(crate) status: UserStatus,
    pub(crate) password: SealedPassword,
    pub(crate) certificate_names: Vec<String>,
    /// The user's ACL entries for each policy type, in the order of their creation. No list is
    /// empty.
    pub(crate) policies: BTreeMap<PolicyType, Vec<Entry>>,
}

impl User {
    pub(crate) fn is_enabled_super(&self) -> bool {
        self.user_type == UserType::Super && self.status == UserStatus::Enabled
    }
}

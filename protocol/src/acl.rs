//! Bodies of the requests that manage users and policies.
//!
//! This file has RocketMQ's bodies (codes 3001 to 3010). Values such as actions and user types stay
//! strings here. The crate `security` parses them, so that an invalid value gets RocketMQ's own
//! remark.

use std::fmt;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use subtle::ConstantTimeEq;

use crate::json::{self, bounded_vec};

mod extension;
mod quota;

pub use extension::{
    AclStatus, Import, Mode, MoveOrdering, NotMode, NotTableVersion, Observed, ObservedRefusal, SetMode, TableVersion,
    TestAnswer, TestRequest,
};
pub use quota::{MAX_QUOTAS, NotQuotaSubject, Quota, QuotaList, QuotaSubject, Rates};

/// Maximum number of users in a cluster.
pub const MAX_USERS: usize = 10_000;
/// Maximum number of ACL entries in one policy of a user.
pub const MAX_ENTRIES: usize = 4_096;
/// Maximum number of addresses or actions in an ACL entry, and of policies or certificate names of
/// a user.
pub const MAX_LIST_LEN: usize = 256;

/// The prefix of every ACL subject, as in "User:alice". Users are the only kind of subject.
pub const SUBJECT_PREFIX: &str = "User:";

/// A password or another secret text. `Debug` and parse errors never show it, and `==` takes
/// constant time. `Serialize` does write it.
#[derive(Clone, Serialize)]
#[serde(transparent)]
pub struct Password(String);

impl Password {
    /// Wraps a secret text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the secret text.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl PartialEq for Password {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_bytes().ct_eq(other.0.as_bytes()).into()
    }
}

impl Eq for Password {}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<secret>")
    }
}

impl<'de> Deserialize<'de> for Password {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Replace serde's error, which would quote a password that was written as a number.
        String::deserialize(deserializer).map(Self).map_err(|_| D::Error::custom("a secret must be a text in quotes"))
    }
}

/// A user of the access control. In AUTH_UPDATE_USER, only the fields that are set change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UserInfo {
    /// The user's password. A response contains it only if a Super user has asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<Password>,
    /// The user's status: "enable" (the default) or "disable".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_status: Option<String>,
    /// The user's type: "Normal" (the default) or "Super", which has every right.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_type: Option<String>,
    /// The user's name, which clients call access key.
    pub username: String,
    /// LedgerMQ's addition: the names in TLS client certificates that identify this user. In an
    /// update, an empty list deletes all of them.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "some_short_list")]
    pub certificate_names: Option<Vec<String>>,
}

fn some_short_list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    bounded_vec::<_, _, MAX_LIST_LEN>(deserializer).map(Some)
}

/// The response body of AUTH_LIST_USER. A response without users has no body.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UserList(#[serde(deserialize_with = "bounded_vec::<_, _, MAX_USERS>")] pub Vec<UserInfo>);

/// The ACL policies of one user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclInfo {
    /// The user's ACL policies. A response has at most one of each type, "Custom" and "Default".
    #[serde(deserialize_with = "bounded_vec::<_, _, MAX_LIST_LEN>")]
    pub policies: Vec<PolicyInfo>,
    /// The user to whom the policies belong, as "User:name".
    pub subject: String,
}

/// The response body of AUTH_LIST_ACL. A response without policies has no body.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AclList(#[serde(deserialize_with = "bounded_vec::<_, _, MAX_USERS>")] pub Vec<AclInfo>);

/// One ACL policy of a user: a list of entries that allow or deny access.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyInfo {
    /// The policy's ACL entries, one for each resource.
    #[serde(deserialize_with = "bounded_vec::<_, _, MAX_ENTRIES>")]
    pub entries: Vec<EntryInfo>,
    /// The policy's type: "Custom" (the default) or "Default". A user's Default entries count only
    /// if no Custom entry matches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_type: Option<String>,
}

/// One entry of a policy: it allows or denies some actions on a resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EntryInfo {
    /// The actions that the ACL entry covers: any of "All", "Pub", "Sub", "Create", "Update",
    /// "Delete", "Get" and "List".
    #[serde(deserialize_with = "bounded_vec::<_, _, MAX_LIST_LEN>")]
    pub actions: Vec<String>,
    /// The effect of the ACL entry: "Allow" or "Deny".
    pub decision: String,
    /// The resources that the ACL entry covers, such as "Topic:orders", "Group:pay*", "Cluster:*"
    /// or "*".
    pub resource: String,
    /// The client addresses and networks to which the entry applies. An empty list means all.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "bounded_vec::<_, _, MAX_LIST_LEN>")]
    pub source_ips: Vec<String>,
}

json::body!(UserInfo, UserList, AclInfo, AclList);

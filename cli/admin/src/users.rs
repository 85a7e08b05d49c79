//! Looks up users. [`ledgermq_client::Admin`] lists, creates and changes them.

use ledgermq_protocol::acl::UserInfo;
use ledgermq_security::{UserStatus, UserType};

use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// A planned deletion of a user with its rights.
#[derive(Debug, Clone)]
pub struct Deletion {
    /// The user to delete.
    pub user: UserInfo,
}

impl Deletion {
    /// Fails unless the user exists. Brokers confirm the deletion of any name, so after a typo the
    /// intended user would silently keep its access.
    pub async fn plan(cluster: &Cluster, name: &str) -> Result<Deletion> {
        Ok(Deletion { user: existing(cluster, name).await? })
    }

    /// Deletes the user.
    pub async fn execute(&self, cluster: &Cluster) -> Result<()> {
        Ok(cluster.admin.delete_user(&self.user.username).await?)
    }
}

/// Returns the user with this name. Fails if there is none.
pub async fn existing(cluster: &Cluster, name: &str) -> Result<UserInfo> {
    let user = cluster.admin.user(name).await?;
    user.ok_or_else(|| Error::NoUser(name.to_owned()))
}

/// Returns the word for a user's type.
pub fn type_of(user: &UserInfo) -> &str {
    user.user_type.as_deref().unwrap_or(UserType::Normal.word())
}

/// Whether servers accept the user's requests.
pub fn is_enabled(user: &UserInfo) -> bool {
    user.user_status.as_deref() != Some(UserStatus::Disabled.word())
}

/// Returns a note if a user of an import exists already.
pub fn clash(new: &UserInfo, existing: &[UserInfo]) -> Option<String> {
    let old = existing.iter().find(|old| old.username == new.username)?;
    let is_alike = type_of(old) == type_of(new) && is_enabled(old) && old.certificate_names.is_none();
    // The existing user's password is known only if the caller is a Super user.
    let effect = match &old.password {
        None if is_alike => "the import fails if its password differs",
        Some(_) if is_alike && old.password == new.password => "the import only adds its entries",
        _ => "it differs, so the import will fail",
    };
    Some(format!("the user {} exists already: {effect}", new.username))
}

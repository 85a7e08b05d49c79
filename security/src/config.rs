//! The config tables `[acl]` of a broker, and `[audit]` of a broker or name server.
//!
//! Config keys that have their default value are not serialized, because older releases refuse
//! unknown keys.

use std::path::PathBuf;

use ledgermq_protocol::acl::{Mode, UserInfo};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::secret::{self, FIRST_PASSWORD_VARIABLE, Secret, SecretError};
use crate::words::UserType;

mod password_file;

/// The name of the Super user that a new cluster starts with, unless the config gives another.
const FIRST_USER: &str = "admin";

/// The default of [`AuditConfig::retention_bytes`].
const RETENTION_BYTES: u64 = 64 << 20;

/// A broker's config table `[acl]`: the initial access control settings of a cluster, and the keys
/// that encrypt passwords.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AclConfig {
    /// The access control mode of a cluster that has no table of users yet: "off" (the default),
    /// "observe" or "enforce". Once the table exists, only `ledgermq admin acl mode` changes the
    /// mode. With `seeds`, a cluster secret and no `insecure`, the default is "enforce".
    #[serde(skip_serializing_if = "is_off")]
    pub initial_mode: Mode,
    /// The broker name of the Raft group that creates the table of users and commits all its
    /// changes. Default: the cluster's alphabetically first broker name. Once the table or the
    /// catalogue exists, only `ledgermq admin acl move` changes the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ordering_group: Option<String>,
    /// A file with the keys that encrypt the users' stored passwords. Each line is one key of at
    /// least 24 bytes. The first key encrypts, and all keys decrypt. Keep the file outside
    /// `data_dir`. Default: a key that is derived from the cluster secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_key_file: Option<PathBuf>,
    /// The name of the Super user that the cluster starts with. Default "admin". The user is
    /// created only if it is given a password, for example by `first_password`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_user: Option<String>,
    /// The password of the Super user that the cluster starts with. Default: the environment
    /// variable `LEDGERMQ_FIRST_PASSWORD`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_password: Option<Secret>,
    /// A file with the password of the Super user that the cluster starts with. If its name ends in
    /// `.toml`, it is a credentials file with the key `password`. If the file does not exist, the
    /// node generates a random password and writes it there, with mode 0600. A new node with
    /// `seeds` refuses a missing file instead, and all seeds need the same password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_password_file: Option<PathBuf>,
}

fn is_off(mode: &Mode) -> bool {
    *mode == Mode::Off
}

impl AclConfig {
    /// Whether all `[acl]` settings have their defaults, so that a config file can omit the table.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the config or the environment provides a password for the cluster's first Super
    /// user. Reads no file.
    pub fn has_first_user(&self) -> bool {
        self.first_password.is_some()
            || self.first_password_file.is_some()
            || secret::from_environment(FIRST_PASSWORD_VARIABLE).is_some()
    }

    /// Checks that the settings for the cluster's first Super user are consistent. Reads no file.
    ///
    /// # Errors
    /// Fails if both `first_password` and `first_password_file` are set, or if `first_user` is set
    /// without a password.
    pub fn validate(&self) -> Result<(), SecretError> {
        if self.first_password.is_some() && self.first_password_file.is_some() {
            return Err(SecretError::Twice { key: "acl.first_password" });
        }
        if self.first_user.is_some() && !self.has_first_user() {
            return Err(SecretError::NoFirstPassword);
        }
        Ok(())
    }

    /// Returns the cluster's first Super user with its password, for [`crate::AccessTable::first`].
    ///
    /// If the password file does not exist, this writes a random password to it. Only the node that
    /// creates the first table of users should call it, or other nodes' files would hold unused
    /// passwords.
    ///
    /// # Errors
    /// Fails as [`Self::validate`] does, or if the password file cannot be read or written.
    pub fn load_first_user(&self) -> Result<Option<UserInfo>, SecretError> {
        self.validate()?;
        let mut username = self.first_user.clone();
        let password = match &self.first_password_file {
            Some(path) => {
                let file = password_file::read_or_draw(path, username.as_deref().unwrap_or(FIRST_USER))?;
                username = username.or(file.user);
                Some(file.password)
            }
            None => self.first_password.clone().or_else(|| secret::from_environment(FIRST_PASSWORD_VARIABLE)),
        };
        Ok(password.map(|password| UserInfo {
            username: username.unwrap_or_else(|| FIRST_USER.to_owned()),
            password: Some(password),
            user_type: Some(UserType::Super.to_string()),
            ..UserInfo::default()
        }))
    }

    /// Returns a digest of the first user and its password, by which the nodes of a new cluster
    /// check that they would create the same user. The digest reveals nothing without the cluster
    /// secret. Returns `None` if there is no readable password, and never draws one.
    pub fn first_user_digest(&self, cluster_secret: &Secret) -> Option<String> {
        if self.first_password_file.as_ref().is_some_and(|file| !file.is_file()) {
            return None;
        }
        let user = self.load_first_user().ok()??;
        let key = hmac::Key::new(hmac::HMAC_SHA256, cluster_secret.expose().as_bytes());
        let text = ["first user", &user.username, user.password.as_ref()?.expose()].join("\0");
        Some(hmac::sign(&key, text.as_bytes()).as_ref()[..4].iter().map(|byte| format!("{byte:02x}")).collect())
    }
}

/// The config table `[audit]`: the files that record administrative changes and refused requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditConfig {
    /// Whether the server writes the audit trail. Default true.
    pub enabled: bool,
    /// The folder of the audit trail. Each server needs its own. A node's default is `audit` in its
    /// `data_dir`. A name server without this setting reports refused requests only in its log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dir: Option<PathBuf>,
    /// Maximum size of all audit files together, in bytes. Recent changes, older changes of users
    /// and rights, and refused requests get one third each. The oldest records are deleted first.
    /// Default 64 MiB; values below 64 KiB count as 64 KiB.
    pub retention_bytes: u64,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self { enabled: true, dir: None, retention_bytes: RETENTION_BYTES }
    }
}

impl AuditConfig {
    /// Whether all `[audit]` settings have their defaults, so that a config file can omit the
    /// table.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first user's password is generated only once. After a restart it must still be the one
    /// that the operator has copied from the file.
    #[test]
    fn the_first_password_is_drawn_once() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["password", "credentials.toml"] {
            let path = dir.path().join(name);
            let config = AclConfig { first_password_file: Some(path.clone()), ..AclConfig::default() };
            let user = config.load_first_user().unwrap().unwrap();
            assert_eq!((user.username.as_str(), user.user_type.as_deref()), ("admin", Some("Super")));
            assert_eq!(config.load_first_user().unwrap().as_ref(), Some(&user));
            let contents = std::fs::read_to_string(path).unwrap();
            assert!(contents.contains(user.password.unwrap().expose()));
            assert_eq!(contents.contains("user = \"admin\""), name.ends_with(".toml"));
        }
    }

    /// Errors and debug output end up in logs, so they must not quote a password.
    #[test]
    fn no_message_shows_the_first_password() {
        let error = toml::from_str::<AclConfig>("first_password = 12345678").unwrap_err();
        assert!(!error.message().contains("12345678"), "{}", error.message());
        let config: AclConfig = toml::from_str("first_password = \"12345678\"").unwrap();
        assert!(!format!("{config:?} {:?}", config.load_first_user()).contains("12345678"));

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials.toml");
        std::fs::write(&path, "password: 12345678").unwrap();
        let config = AclConfig { first_password_file: Some(path), ..AclConfig::default() };
        assert!(!config.load_first_user().unwrap_err().to_string().contains("12345678"));
    }

    /// A misspelt access control mode must prevent the start. Reading it as "off" would leave the
    /// cluster unprotected.
    #[test]
    fn modes_are_spelt_exactly_and_defaults_are_not_written() {
        let config: AclConfig = toml::from_str("initial_mode = \"enforce\"").unwrap();
        assert_eq!(toml::to_string(&config).unwrap(), "initial_mode = \"enforce\"\n");
        assert!(toml::from_str::<AclConfig>("initial_mode = \"enforced\"").is_err());
        assert_eq!(toml::to_string(&AclConfig::default()).unwrap(), "");
    }
}

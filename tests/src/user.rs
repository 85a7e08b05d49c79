//! The users of test clusters with access control, and the signing of requests that
//! [`wire`](crate::wire) sends.
//!
//! The harness passes only addresses around, not credentials. A cluster with access control
//! therefore registers its Super user for its range of ports, and every connection to such a port
//! signs as that user.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use ledgermq_protocol::base64;
use ring::hmac;

/// The port ranges of this process's secure clusters, each with its Super user.
static SUPER_USERS: Mutex<Vec<(Range<u16>, User)>> = Mutex::new(Vec::new());

/// A user's name and password.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
pub struct User {
    /// The user's name, which RocketMQ's clients call the access key.
    #[serde(rename = "user")]
    pub name: String,
    /// The password, which RocketMQ's clients call the secret key.
    pub password: String,
}

impl User {
    /// Builds a user's credentials, without creating the user in any cluster.
    pub fn new(name: &str, password: &str) -> User {
        User { name: name.to_owned(), password: password.to_owned() }
    }

    /// Returns a user whose password follows from its name.
    pub fn named(name: &str) -> User {
        User::new(name, &format!("password-of-{name}"))
    }

    /// Reads the user of a credentials file.
    pub fn read(path: &Path) -> Result<User> {
        let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        toml::from_str(&text).with_context(|| format!("{} names no user", path.display()))
    }

    /// Returns the Super user of the cluster at `address`, or `None` if that cluster has no access
    /// control. If `address` holds several addresses joined by `;`, the first is used.
    pub(crate) fn super_at(address: &str) -> Option<User> {
        let port = address.split(';').next()?.parse::<SocketAddr>().ok()?.port();
        super_users().iter().find(|(ports, _)| ports.contains(&port)).map(|(_, user)| user.clone())
    }

    /// Returns the command-line options that make a [test client](crate::peer) sign its requests as
    /// this user.
    pub fn options(&self) -> [(&str, &str); 2] {
        [("user", &self.name), ("password", &self.password)]
    }

    /// Returns the environment variables that make `ledgermq` sign its requests as this user.
    pub fn variables(&self) -> [(&str, &str); 2] {
        [("LEDGERMQ_USER", &self.name), ("LEDGERMQ_PASSWORD", &self.password)]
    }

    /// Returns a request's fields with this user's name and signature added.
    pub fn sign<'a>(&self, fields: &[(&'a str, String)], body: &[u8]) -> Vec<(&'a str, String)> {
        let mut sorted: BTreeMap<&str, String> = fields.iter().cloned().collect();
        sorted.insert("AccessKey", self.name.clone());
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, self.password.as_bytes());
        let mut content = hmac::Context::with_key(&key);
        sorted.values().for_each(|value| content.update(value.as_bytes()));
        content.update(body);
        sorted.insert("Signature", base64::encode(base64::STANDARD, content.sign().as_ref()));
        sorted.into_iter().collect()
    }
}

/// Makes the harness sign as a cluster's Super user on that cluster's ports. This ends when the
/// value is dropped, because the next cluster on those ports may have no access control.
#[derive(Debug)]
pub(crate) struct Registration(Range<u16>);

impl Registration {
    pub(crate) fn new(ports: Range<u16>, user: User) -> Registration {
        super_users().push((ports.clone(), user));
        Registration(ports)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        super_users().retain(|(ports, _)| *ports != self.0);
    }
}

fn super_users() -> MutexGuard<'static, Vec<(Range<u16>, User)>> {
    SUPER_USERS.lock().unwrap_or_else(PoisonError::into_inner)
}

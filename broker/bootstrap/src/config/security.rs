//! The rules that keep a node safe by default: on which addresses it may listen, and which keys it
//! needs.

use std::net::SocketAddr;
use std::path::{Path, absolute};

use ledgermq_security::secret::CLUSTER_SECRET_VARIABLE;
use ledgermq_security::tls::{Acceptor, NodeKeys, TlsConfig};
use ledgermq_security::{Mode, PasswordKeys, Secret, secret};

use super::group::check_broker_name;
use super::validate::check;
use super::{BrokerConfig, ConfigError};

/// The text that replaces a secret when a config is shown.
const HIDDEN: &str = "<secret>";

impl BrokerConfig {
    /// Returns a copy of the config with its secrets hidden, which may be shown to clients.
    pub fn without_secrets(&self) -> Self {
        let mut shown = self.clone();
        let of_store = shown.store.as_mut().map(|store| &mut store.secret_access_key);
        for secret in [&mut shown.cluster_secret, &mut shown.acl.first_password].into_iter().chain(of_store).flatten() {
            *secret = Secret::new(HIDDEN);
        }
        shown
    }

    /// Reads the secrets and certificates that the config names. Writes nothing.
    ///
    /// # Errors
    /// A file is unusable, or a key is missing.
    pub fn load_keys(&self) -> Result<(Option<NodeKeys>, PasswordKeys, Acceptor), ConfigError> {
        let secret = secret::cluster_secret(self.cluster_secret.as_ref(), self.cluster_secret_file.as_deref())?;
        let node_keys = NodeKeys::new(self.peer_tls.as_ref(), secret.as_ref().map(|it| it.expose().as_bytes()))?;
        let password_keys = PasswordKeys::load(self.acl.password_key_file.as_deref(), secret.as_ref())?;
        self.check_keys(node_keys.is_some(), !password_keys.is_empty())?;
        let acceptor = Acceptor::new(&self.tls.clone().unwrap_or_default(), node_keys.clone())?;
        Ok((node_keys, password_keys, acceptor))
    }

    /// Checks the security settings as far as possible without reading files. The rest is checked
    /// at startup, because the secret and the saved access control table may exist only on the
    /// node's machine.
    pub(super) fn validate_security(&self) -> Result<(), ConfigError> {
        self.tls.iter().try_for_each(TlsConfig::validate)?;
        self.acl.ordering_group.iter().try_for_each(|group| check_broker_name("acl.ordering_group", group))?;
        self.check_outside_data("cluster_secret_file", self.cluster_secret_file.as_deref())?;
        self.check_outside_data("acl.password_key_file", self.acl.password_key_file.as_deref())?;
        let may_enforce = self.acl.initial_mode == Mode::Enforce
            || self.names_secret()
            || (self.peer_tls.is_some() && self.acl.password_key_file.is_some());
        self.check_exposure(may_enforce)
    }

    /// Whether the config or the environment provides a cluster secret. Reads no file.
    pub fn names_secret(&self) -> bool {
        self.cluster_secret.is_some()
            || self.cluster_secret_file.is_some()
            || std::env::var_os(CLUSTER_SECRET_VARIABLE).is_some_and(|secret| !secret.is_empty())
    }

    fn check_outside_data(&self, key: &str, file: Option<&Path>) -> Result<(), ConfigError> {
        let (Some(Ok(file)), Ok(data_dir)) = (file.map(absolute), absolute(&self.data_dir)) else { return Ok(()) };
        let is_inside = file.starts_with(data_dir) && !file.iter().any(|part| part == "..");
        check(!is_inside, key, file.display(), "keep it outside data_dir, or every backup reveals the passwords")
    }

    /// Refuses a config that sets up users but lacks the cryptographic keys to share them between
    /// nodes and to encrypt their passwords.
    fn check_keys(&self, has_node_keys: bool, has_password_keys: bool) -> Result<(), ConfigError> {
        self.acl.validate()?;
        let first = if self.acl.initial_mode == Mode::Enforce {
            "acl.initial_mode"
        } else if self.acl.has_first_user() {
            "acl.first_password"
        } else {
            return Ok(());
        };
        if has_node_keys && has_password_keys {
            return Ok(());
        }
        let mend = format!(
            "users need a secret that all nodes share: set cluster_secret, cluster_secret_file or \
             {CLUSTER_SECRET_VARIABLE} (`openssl rand -base64 32` makes one)"
        );
        Err(ConfigError::Conflict { first: first.to_owned(), second: "cluster_secret".to_owned(), mend })
    }

    /// Refuses to listen on an address that other machines can reach, unless the node authenticates
    /// its callers or the config sets `insecure`.
    pub fn check_exposure(&self, checks_callers: bool) -> Result<(), ConfigError> {
        let Some((key, address)) = self.reachable_address().filter(|_| !checks_callers && !self.insecure) else {
            return Ok(());
        };
        let mend = format!(
            "{address} is not a loopback address, and anybody who reaches it could do anything: add the lines \
             `cluster_secret_file = \"FILE\"` and `acl = {{ initial_mode = \"enforce\", first_password_file = \
             \"FILE\" }}`, or bind 127.0.0.1, or set insecure = true (--insecure) if you trust everyone who can \
             reach the port"
        );
        Err(ConfigError::Conflict { first: key, second: "insecure".to_owned(), mend })
    }

    /// Returns the first listen address that other machines can reach, with its config key.
    pub fn reachable_address(&self) -> Option<(String, SocketAddr)> {
        let groups =
            self.groups.iter().enumerate().flat_map(|(n, group)| {
                group.binds().map(move |(key, address)| (format!("groups[{n}].{key}"), address))
            });
        // With `peer_tls` the Raft address does not count as exposed: it accepts only other nodes,
        // whatever the access control mode.
        let raft = self.peer_tls.is_none().then(|| ("raft_listen".to_owned(), self.raft_listen));
        let http = ("http_listen".to_owned(), self.http_listen);
        // A node without groups opens its gRPC port, and later its replicas, at this address.
        let slot = self.first_slot.iter().filter(|_| self.groups.is_empty()).map(|it| ("listen".to_owned(), it.listen));
        let mut all = raft.into_iter().chain([http]).chain(groups).chain(slot).chain(self.grpc.binds());
        all.find(|(_, address)| !address.ip().is_loopback())
    }
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{GOOD, parse};

    fn with(lines: &str) -> String {
        GOOD.replacen("node_id = 1", &format!("node_id = 1\n{lines}"), 1)
    }

    /// The error for an exposed listen address recommends config lines. A config with those lines
    /// must be accepted.
    #[test]
    fn the_refusal_of_an_open_address_names_two_lines_that_work() {
        let open = "http_listen = \"0.0.0.0:1\"";
        let error = parse(&with(open)).unwrap_err();
        let lines: Vec<_> = error.split('`').skip(1).step_by(2).collect();
        assert_eq!(lines.len(), 2, "{error}");
        parse(&with(&format!("{open}\n{}", lines.join("\n")))).unwrap();
    }

    /// Security settings are written to the config only if set, because release 0.1.0 refuses
    /// unknown keys. A config that is shown to clients must contain no secret.
    #[test]
    fn security_keys_are_written_only_if_set_and_secrets_are_hidden() {
        let plain = toml::to_string(&parse(GOOD).unwrap()).unwrap();
        assert!(["secret", "acl", "tls", "audit"].iter().all(|key| !plain.contains(key)), "{plain}");
        let config = parse(&with("cluster_secret = \"hush-1\"\nacl.first_password = \"hush-2\"")).unwrap();
        assert_eq!(parse(&toml::to_string(&config).unwrap()).unwrap(), config);
        for shown in [toml::to_string(&config.without_secrets()).unwrap(), format!("{config:?}")] {
            assert!(!shown.contains("hush"), "{shown}");
        }
    }

    #[test]
    fn each_bad_security_key_is_named() {
        for (line, words) in [
            ("cluster_secret_file = \"/tmp/data/secret\"", "outside data_dir"),
            ("acl.password_key_file = \"/tmp/data/a/keys\"", "acl.password_key_file"),
            ("acl.ordering_group = \"a/b\"", "acl.ordering_group"),
            ("tls.mode = \"required\"", "tls.cert"),
        ] {
            let error = parse(&with(line)).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}

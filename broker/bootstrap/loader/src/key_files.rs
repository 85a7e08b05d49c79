//! Reads the secrets and certificates that a config names, as a server does at its start.
//!
//! `--check-config` uses this to find a missing or damaged file. Nothing here writes a file.

use anyhow::Result;
use ledgermq_bootstrap::config::BrokerConfig;
use ledgermq_namesrv::NamesrvConfig;
use ledgermq_security::tls::{Acceptor, NodeKeys};
use ledgermq_security::{PasswordKeys, secret};

/// Fails if a node could not use the files that its config names.
pub(crate) fn check_files(config: &BrokerConfig) -> Result<()> {
    config.load_keys()?;
    // A node creates a missing password file, and a check must not.
    if config.acl.first_password_file.as_deref().is_some_and(|path| matches!(path.try_exists(), Ok(true))) {
        config.acl.load_first_user()?;
    }
    Ok(())
}

/// Fails if a name server could not use the files that its config names.
pub fn check_namesrv_files(config: &NamesrvConfig) -> Result<()> {
    let secret = secret::cluster_secret(config.cluster_secret.as_ref(), config.cluster_secret_file.as_deref())?;
    let keys = NodeKeys::new(config.peer_tls.as_ref(), secret.as_ref().map(|secret| secret.expose().as_bytes()))?;
    Acceptor::new(&config.tls.clone().unwrap_or_default(), keys)?;
    if config.acl.secured {
        PasswordKeys::load(config.acl.password_key_file.as_deref(), secret.as_ref())?;
    }
    Ok(())
}

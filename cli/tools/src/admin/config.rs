//! `ledgermq admin config`: shows each group's effective settings and changes those that can be set
//! at runtime.

use anyhow::{Result, anyhow, bail, ensure};
use clap::Args;
use ledgermq_bootstrap::config::{LIVE_KEYS, is_config_key};
use ledgermq_protocol::settings_text::Settings;
use serde_json::json;

use super::session::Session;
use crate::config::plain_setting;
use crate::spelling::nearest;
use crate::terminal::{Spare, confirm, say, show_narrow};

/// Prefix that marks the `broker.toml` keys among the settings that a broker reports. The other
/// reported keys are RocketMQ's names for the same settings.
pub(super) const OWN: &str = "ledgermq.";

/// Prefix of the settings that control how long messages are kept.
const RETENTION: &str = "ledgermq.retention_";

/// Arguments of `admin config`.
#[derive(Debug, Clone, Args)]
pub(super) struct ConfigArgs {
    /// Settings to change, as KEY=VALUE with keys as in broker.toml, such as retention_ms=72h.
    /// `KEY=` restores the value from broker.toml. If none are given, the current settings are
    /// shown
    changes: Vec<String>,
    /// Show or change the settings of this Raft group only [default: all groups]
    #[arg(short, long, value_name = "BROKER_NAME")]
    group: Option<String>,
}

impl ConfigArgs {
    pub(super) fn is_read_only(&self) -> bool {
        self.changes.is_empty()
    }
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, args: ConfigArgs) -> Result<()> {
    let admin = &session.cluster.admin;
    let change = |text: &String| {
        let (key, value) = text.split_once('=').ok_or_else(|| anyhow!("expected KEY=VALUE, got {text:?}"))?;
        // Brokers store the text in the log, and older releases read only plain numbers.
        let (key, value) = plain_setting(key, value)?;
        Ok((format!("{OWN}{key}"), value))
    };
    let changes = args.changes.iter().map(change).collect::<Result<Settings>>()?;
    let mut groups = session.cluster.broker_names().await?;
    groups.retain(|group| args.group.as_ref().is_none_or(|wanted| wanted == group));
    ensure!(!groups.is_empty(), "no name server knows group {}", args.group.as_deref().unwrap_or_default());
    if own_keys(&changes).any(|key| !LIVE_KEYS.contains(&key)) {
        check_keys(&changes, &admin.settings(&groups[0]).await?)?;
    }
    if changes.keys().any(|key| key.starts_with(RETENTION)) {
        let groups = groups.join(", ");
        confirm(format_args!("change when old messages are deleted in {groups}"), session.yes)?;
    }
    let (mut rows, mut entries) = (Vec::new(), serde_json::Map::new());
    for group in groups {
        if !changes.is_empty() {
            admin.change_settings(&group, &changes).await?;
        }
        let settings = admin.settings(&group).await?;
        // After a change, show only the changed settings.
        let own = settings.iter().filter(|(key, _)| changes.is_empty() || changes.contains_key(*key));
        let own: Settings =
            own.filter_map(|(key, value)| Some((key.strip_prefix(OWN)?.to_owned(), value.clone()))).collect();
        rows.extend(own.iter().map(|(key, value)| vec![group.clone(), key.clone(), value.clone()]));
        entries.insert(group, json!(own));
    }
    if session.json {
        say(serde_json::Value::from(entries));
    } else {
        let spare = Spare { columns: &[], text: true };
        show_narrow(&["GROUP", "SETTING", "VALUE"], &rows, spare);
    }
    Ok(())
}

/// Returns the `broker.toml` keys among `settings`, without their prefix.
fn own_keys(settings: &Settings) -> impl Iterator<Item = &str> {
    settings.keys().filter_map(|name| name.strip_prefix(OWN))
}

/// Rejects keys that the brokers do not know.
fn check_keys(changes: &Settings, shown: &Settings) -> Result<()> {
    let Some(key) = own_keys(changes).find(|key| !is_config_key(key, own_keys(shown))) else { return Ok(()) };
    match nearest(key, own_keys(shown)) {
        Some(meant) => bail!("unknown setting {key}: did you mean {meant}?"),
        None => bail!("unknown setting {key}. These settings can be changed: {}", LIVE_KEYS.join(", ")),
    }
}

//! Settings that an operator can change while a group runs.
//!
//! These settings must be the same whichever member leads, so a change is written to the Raft log.
//! It is stored in the attributes of the template topic for automatic topic creation, because every
//! group has that topic and it cannot be deleted.
//!
//! A setting that was never changed comes from the node's config file. All other config keys are
//! per node and are read at startup.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_bootstrap::config::BrokerConfig;
use ledgermq_protocol::delay_levels::DelayLevels;
use ledgermq_protocol::names;
use ledgermq_state::command::{FIRST_LEVEL, PutTopic};
use ledgermq_state::retention::Retention;
use ledgermq_state::tables::Tables;
use parking_lot::RwLock;

/// Returns the format level from which every member obeys a live change of `key`. An older leader
/// would ignore the change without a word.
pub(crate) fn level_of_key(key: &str) -> u32 {
    match key {
        "auto_create_groups" => 4,
        "delay_levels" | "one_namespace_per_topic" => 3,
        _ => FIRST_LEVEL,
    }
}

/// Prefix that marks an attribute of the auto-creation template topic as a stored run-time setting.
const ATTRIBUTE_PREFIX: &str = "config.";

/// The attribute of the template topic that holds [`Rules::paused_until_ms`]. Releases before 0.3.0
/// store it, and ignore it as an unknown setting.
const PAUSE_ATTRIBUTE: &str = "config.retention_paused_until_ms";

/// The attribute of the template topic that holds [`LiveConfig::pause_ended_ms`].
const PAUSE_END_ATTRIBUTE: &str = "config.retention_pause_ended_ms";

/// The current values of the settings that can be changed at run time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    /// Whether a consumer creates its unknown group. See [`BrokerConfig::auto_create_groups`].
    pub auto_create_groups: bool,
    /// Whether a send to an unknown topic creates it. See [`BrokerConfig::auto_create_topics`].
    pub auto_create_topics: bool,
    /// Longest delay that a message may request, in ms. See [`BrokerConfig::delay_max_ms`].
    pub delay_max_ms: u64,
    /// Maximum size of a message body in bytes. See [`BrokerConfig::message_max_bytes`].
    pub message_max_bytes: u64,
    /// Whether a topic refuses a second namespace. See [`BrokerConfig::one_namespace_per_topic`].
    pub one_namespace_per_topic: bool,
    /// When old messages are deleted.
    pub retention: Retention,
    /// Time until which nothing is deleted by age after a restore, in ms since 1970.
    pub paused_until_ms: u64,
}

impl Rules {
    /// The [`Self::paused_until_ms`] of a pause that only an operator ends.
    pub const UNTIL_CHOSEN_MS: u64 = u64::MAX;

    /// Whether a restore may have lost a longer retention, and no operator has chosen one since.
    pub fn awaits_choice(&self) -> bool {
        self.paused_until_ms == Self::UNTIL_CHOSEN_MS
    }

    fn of(config: &BrokerConfig, paused_until_ms: u64) -> Self {
        let BrokerConfig { auto_create_topics, delay_max_ms, message_max_bytes, one_namespace_per_topic, .. } = *config;
        Self {
            auto_create_groups: config.auto_create_groups,
            auto_create_topics,
            delay_max_ms,
            message_max_bytes,
            one_namespace_per_topic,
            retention: Retention {
                ms: config.retention_ms,
                bytes: config.retention_bytes,
                forced: config.retention_forced,
            },
            paused_until_ms,
        }
    }
}

/// The effective config of one group on this node: the node's config, overridden by the changes in
/// the log.
#[derive(Debug)]
pub struct LiveConfig {
    node: BrokerConfig,
    tables: Arc<Tables>,
    /// Cached values of the run-time settings. Every send needs them.
    known: RwLock<Option<Known>>,
}

/// The run-time settings at one version of the topic table.
#[derive(Debug)]
struct Known {
    version: u64,
    rules: Rules,
    delay_levels: Arc<DelayLevels>,
}

impl LiveConfig {
    /// Creates the live config for the group with this applied state.
    pub fn new(node: BrokerConfig, tables: Arc<Tables>) -> Self {
        Self { node, tables, known: RwLock::new(None) }
    }

    /// Returns the current values of the run-time settings according to applied state.
    pub fn rules(&self) -> Rules {
        self.read(|known| known.rules)
    }

    /// Returns the current delay levels according to applied state.
    pub fn delay_levels(&self) -> Arc<DelayLevels> {
        self.read(|known| Arc::clone(&known.delay_levels))
    }

    fn read<T>(&self, part: impl Fn(&Known) -> T) -> T {
        // Read the topic table's version before the settings stored in it, so that the cache never
        // labels old settings with a newer version.
        let version = self.tables.topics_version();
        if let Some(known) = self.known.read().as_ref().filter(|known| known.version == version) {
            return part(known);
        }
        let now = self.now();
        // The list was validated at the start, or before it was stored.
        let delay_levels = Arc::new(now.delay_levels.parse().unwrap_or_default());
        let template = self.tables.topic(names::AUTO_CREATE_TOPIC);
        let paused_until_ms = template.and_then(|it| it.settings().attributes.get(PAUSE_ATTRIBUTE)?.parse().ok());
        let rules = Rules::of(&now, paused_until_ms.unwrap_or(0));
        part(self.known.write().insert(Known { version, rules, delay_levels }))
    }

    /// Returns the whole config with the run-time changes applied.
    pub fn now(&self) -> BrokerConfig {
        let template = self.tables.topic(names::AUTO_CREATE_TOPIC);
        template.map_or_else(|| self.node.clone(), |template| self.with(&template.settings().attributes))
    }

    /// Returns the stored value of a setting, or `None` if the node's config decides it.
    pub(crate) fn stored(&self, key: &str) -> Option<String> {
        let template = self.tables.topic(names::AUTO_CREATE_TOPIC)?;
        template.settings().attributes.get(&format!("{ATTRIBUTE_PREFIX}{key}")).cloned()
    }

    /// Returns the node's config, overridden by the settings among the template's `attributes`.
    fn with(&self, attributes: &BTreeMap<String, String>) -> BrokerConfig {
        let mut now = self.node.clone();
        for (name, value) in attributes {
            if let Some(key) = name.strip_prefix(ATTRIBUTE_PREFIX) {
                // Ignore errors: the value was validated before it was stored, so an error means a
                // key that only a later release knows.
                let _ = set(&mut now, key, value);
            }
        }
        now
    }

    /// Builds the command that changes settings named in [`ledgermq_bootstrap::config::LIVE_KEYS`].
    /// An empty value reverts a setting to the node's config.
    ///
    /// # Errors
    /// An error text that names the invalid value and the allowed ones.
    pub(crate) fn change(&self, changes: &BTreeMap<&'static str, String>) -> Result<PutTopic, String> {
        let topic = names::AUTO_CREATE_TOPIC.to_owned();
        let template = self.tables.topic(&topic).ok_or("the Raft group is not initialized yet: try again")?;
        let mut settings = template.settings().clone();
        for (key, value) in changes {
            let name = format!("{ATTRIBUTE_PREFIX}{key}");
            if value.is_empty() {
                settings.attributes.remove(&name);
            } else {
                set(&mut self.node.clone(), key, value)?;
                settings.attributes.insert(name, value.clone());
            }
        }
        // Validate all settings together, with the reverted ones: one can limit another.
        let after = self.with(&settings.attributes);
        after.validate().map_err(|error| error.to_string())?;
        Ok(PutTopic { topic, settings, replace: true })
    }

    /// Returns the retention that [`Self::change`] would lead to, or its error.
    pub(crate) fn retention_after(&self, changes: &BTreeMap<&'static str, String>) -> Result<Retention, String> {
        Ok(Rules::of(&self.with(&self.change(changes)?.settings.attributes), 0).retention)
    }

    /// Returns all retention settings of the node's config file.
    pub fn file_retention(&self) -> Retention {
        Rules::of(&self.node, 0).retention
    }

    /// Builds the command that pauses deletion by age; `None` before the group is initialized.
    pub fn pause_retention(&self, until_ms: u64) -> Option<PutTopic> {
        // The stored settings may not fit this node's config. That must not keep the pause out of
        // the log, because deletion by age waits for it.
        let mut settings = self.tables.topic(names::AUTO_CREATE_TOPIC)?.settings().clone();
        settings.attributes.insert(PAUSE_ATTRIBUTE.to_owned(), until_ms.to_string());
        Some(PutTopic { topic: names::AUTO_CREATE_TOPIC.to_owned(), settings, replace: true })
    }

    /// Returns when an operator has last ended a pause, in ms since 1970.
    pub fn pause_ended_ms(&self) -> Option<u64> {
        self.tables.topic(names::AUTO_CREATE_TOPIC)?.settings().attributes.get(PAUSE_END_ATTRIBUTE)?.parse().ok()
    }
}

/// Makes a change of the template topic end its pause. The time of the end stays, because a replica
/// that has missed the whole pause would otherwise begin it again.
pub(crate) fn end_pause_in(put: &mut PutTopic, now_ms: u64) {
    if put.settings.attributes.remove(PAUSE_ATTRIBUTE).is_some() {
        put.settings.attributes.insert(PAUSE_END_ATTRIBUTE.to_owned(), now_ms.to_string());
    }
}

fn set(config: &mut BrokerConfig, key: &str, value: &str) -> Result<(), String> {
    let number = || value.parse().map_err(|_| format!("{key} is {value:?}: expected a whole number of 0 or higher"));
    let flag = || value.parse().map_err(|_| format!("{key} is {value:?}: expected true or false"));
    match key {
        "auto_create_groups" => config.auto_create_groups = flag()?,
        "auto_create_topics" => config.auto_create_topics = flag()?,
        "delay_levels" => config.delay_levels = value.to_owned(),
        "delay_max_ms" => config.delay_max_ms = number()?,
        "message_max_bytes" => config.message_max_bytes = number()?,
        "one_namespace_per_topic" => config.one_namespace_per_topic = flag()?,
        "retention_bytes" => config.retention_bytes = number()?,
        "retention_forced" => config.retention_forced = flag()?,
        "retention_ms" => config.retention_ms = number()?,
        _ => return Err(format!("{key} cannot be changed while the broker runs")),
    }
    Ok(())
}

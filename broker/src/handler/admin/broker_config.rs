//! GET_BROKER_CONFIG and UPDATE_BROKER_CONFIG: the current settings of a broker group. Settings
//! appear under RocketMQ's names where those exist, and all appear under LedgerMQ's names
//! (`ledgermq.` plus the key in `broker.toml`).
//!
//! Changes to settings that affect the leader's decisions are written to the log
//! ([`crate::live_config`]), so they apply to every leader and survive restarts. Other changes are
//! rejected with the reason and an alternative.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_bootstrap::config::{BrokerConfig, FlushMode, GroupConfig, LIVE_KEYS, is_config_key};
use ledgermq_catalogue::Item;
use ledgermq_protocol::broker_conf::{self, Counterpart, Form, MS_PER_HOUR, MS_PER_SECOND};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::settings_text::{self, Settings, SettingsTextError};
use ledgermq_state::command::Command;
use ledgermq_state::stamp::{Refusal, check_level};

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, carry_out, success};
use crate::live_config::{end_pause_in, level_of_key};
use crate::namesrv::topics::data_version;
use crate::replica::Replica;
use crate::replica::notes::Origin;

/// Prefix of LedgerMQ's own setting names.
const OWN: &str = "ledgermq";

/// The sources of the reported setting values.
struct ConfigSource<'a> {
    replica: &'a Replica,
    config: BrokerConfig,
    group: GroupConfig,
}

/// The name of a setting in [`broker_conf`], and a function that returns its current value.
type Setting = (&'static str, fn(&ConfigSource<'_>) -> String);

const NAMED: &[Setting] = &[
    ("autoCreateSubscriptionGroup", |of| of.config.auto_create_groups.to_string()),
    ("autoCreateTopicEnable", |of| of.config.auto_create_topics.to_string()),
    ("bindAddress", |of| of.group.listen.ip().to_string()),
    ("brokerClusterName", |of| of.config.cluster.clone()),
    ("brokerId", |of| broker_id(of.replica).to_string()),
    ("brokerIP1", |of| host(&of.group.advertised()).to_owned()),
    ("brokerName", |of| of.group.name.clone()),
    ("brokerPermission", |_| "6".to_owned()),
    ("brokerRole", |of| if of.replica.serves() { "SYNC_MASTER" } else { "SLAVE" }.to_owned()),
    ("cleanFileForciblyEnable", |of| of.config.retention_forced.to_string()),
    // `mqadmin exportMetrics` reports this value as the number of CPUs.
    ("clientCallbackExecutorThreads", |_| {
        std::thread::available_parallelism().map_or(0, std::num::NonZero::get).to_string()
    }),
    ("defaultTopicQueueNums", |of| {
        let template = of.replica.tables().topic(names::AUTO_CREATE_TOPIC);
        template.map_or(0, |template| template.settings().write_queues).to_string()
    }),
    ("dLegerGroup", |of| of.group.name.clone()),
    ("dLegerPeers", peers),
    ("dLegerSelfId", |of| format!("n{}", of.group.raft_id)),
    ("enableDLegerCommitLog", |_| true.to_string()),
    ("enablePropertyFilter", |_| true.to_string()),
    ("fileReservedTime", |of| match of.config.retention_ms {
        // 0 means unlimited retention: report the largest value that Java can parse.
        0 => i32::MAX.to_string(),
        ms => ms.div_ceil(MS_PER_HOUR).to_string(),
    }),
    ("flushDiskType", |of| match of.group.flush.unwrap_or(of.config.flush) {
        FlushMode::Sync => "SYNC_FLUSH".to_owned(),
        FlushMode::Async => "ASYNC_FLUSH".to_owned(),
    }),
    ("haListenPort", |of| of.config.raft_listen.port().to_string()),
    ("listenPort", |of| of.group.listen.port().to_string()),
    ("mappedFileSizeCommitLog", |of| of.replica.log.handle.reader().layout().segment_size.to_string()),
    ("maxMessageSize", |of| of.config.message_max_bytes.to_string()),
    ("messageDelayLevel", |of| of.config.delay_levels.clone()),
    ("msgTraceTopicName", |_| names::TRACE_TOPIC.to_owned()),
    ("namesrvAddr", |of| of.config.namesrv.join(";")),
    ("preferredLeaderId", |of| of.group.preferred_leader.map_or(String::new(), |id| format!("n{id}"))),
    ("recallMessageEnable", |_| true.to_string()),
    ("serverChannelMaxIdleTimeSeconds", |of| of.config.limits.idle_ms.div_ceil(MS_PER_SECOND).to_string()),
    ("slaveReadEnable", |_| false.to_string()),
    ("storePathCommitLog", |of| folder(of).join("log").display().to_string()),
    ("storePathRootDir", |of| folder(of).display().to_string()),
    ("timerMaxDelaySec", |of| (of.config.delay_max_ms / MS_PER_SECOND).to_string()),
    ("traceTopicEnable", |_| true.to_string()),
    ("transactionCheckInterval", |of| of.config.transaction_check_interval_ms.to_string()),
    ("transactionCheckMax", |of| of.config.transaction_check_max.to_string()),
    ("transactionTimeOut", |of| of.config.transaction_timeout_ms.to_string()),
    ("useTLS", |of| of.config.tls.is_some().to_string()),
];

/// Returns the broker id under which name servers list this replica.
pub(crate) fn broker_id(replica: &Replica) -> i64 {
    if replica.serves() { 0 } else { replica.identity().raft_id as i64 }
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn folder(of: &ConfigSource<'_>) -> std::path::PathBuf {
    of.config.data_dir.join(&of.group.name)
}

/// Returns the members' Raft addresses, taken from the log or, where the log has none, from the
/// config.
fn peers(of: &ConfigSource<'_>) -> String {
    let membership = of.replica.log.handle.membership();
    let address = |id: u64, told: &str| match of.group.member(id) {
        Some(member) if told.is_empty() => member.raft.clone(),
        _ => told.to_owned(),
    };
    let peers = membership.members.iter().map(|(id, info)| format!("n{id}-{}", address(*id, &info.peer)));
    peers.collect::<Vec<_>>().join(";")
}

/// Responds with all settings.
pub async fn show(replica: Arc<Replica>, _: RemotingCommand, _: &Responder) -> Handled {
    replica.catch_up().await;
    let version = data_version(replica.tables().topics_version(), replica.role().term).to_json();
    let version = std::str::from_utf8(&version).expect("JSON is valid UTF-8");
    let answer = success().with_ext("version", version);
    Ok(answer.with_body(settings_text::write(&settings(&replica))))
}

fn settings(replica: &Replica) -> Settings {
    let mut config = replica.config().now().without_secrets();
    // Report only this broker group: each of the others answers on its own port.
    config.groups.retain(|group| group.name == replica.identity().broker_name);
    let group = config.groups.first().expect("a replica's group is in its config").clone();
    let mut settings = Settings::new();
    settings_text::enter(OWN, &config, &mut settings);
    // A config omits these while they have their defaults.
    settings.insert(format!("{OWN}.auto_create_groups"), config.auto_create_groups.to_string());
    settings.insert(format!("{OWN}.delay_levels"), config.delay_levels.clone());
    settings.insert(format!("{OWN}.one_namespace_per_topic"), config.one_namespace_per_topic.to_string());
    let shown = ConfigSource { replica, config, group };
    settings.extend(NAMED.iter().map(|(name, value)| ((*name).to_owned(), value(&shown))));
    replica.listings.mapped.show(&mut settings);
    settings
}

/// Changes all requested settings or none. Responds once the change is committed and applied on
/// this replica.
pub async fn update(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let illegal = |error: SettingsTextError| Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string());
    let mut wanted = settings_text::read(&request.body).map_err(illegal)?;
    let address = replica.listings.mapped.take_change(&mut wanted)?;
    let changes = prepare(&replica, &wanted)?;
    if !changes.is_empty() {
        change(&replica, &changes, Origin::default()).await?;
    }
    if let Some(address) = address {
        replica.listings.mapped.change(address).await?;
    }
    Ok(success())
}

/// Changes live settings of this Raft group.
pub async fn change(
    replica: &Replica,
    changes: &BTreeMap<&'static str, String>,
    mut origin: Origin<'_>,
) -> Result<(), Refusal> {
    // Runtime settings are stored as attributes of the template topic for automatic topic creation,
    // so lock that topic.
    let _change = replica.topic_locks.lock(&[names::AUTO_CREATE_TOPIC]).await;
    let mut put =
        replica.config().change(changes).map_err(|remark| Refusal::new(ResponseCode::INVALID_PARAMETER, remark))?;
    // An operator who chooses a retention after a restore needs the pause no longer. A restored
    // group that only follows the catalogue keeps the pause.
    if changes.contains_key("retention_ms") && !origin.keeps_pause {
        end_pause_in(&mut put, replica.log.time_ms());
    }
    check_levels(replica, changes)?;
    tracing::info!(broker_name = %replica.identity().broker_name, ?changes, "an operator is changing broker settings");
    let items: Vec<_> = changes.keys().map(|key| Item::Setting((*key).to_owned())).collect();
    // `admin config` of release 0.3.0 repeats a change for all groups in each of them. The repeat
    // must not turn it into this group's own change.
    let is_repeat = changes.iter().all(|(key, value)| replica.config().stored(key).unwrap_or_default() == *value);
    let was_for_all = |item: &Item| replica.note_on(item).is_some_and(|note| note.for_all_ms > 0);
    origin.is_for_all |= origin.order.is_none() && is_repeat && items.iter().all(was_for_all);
    carry_out(replica, replica.noted_as(Command::PutTopic(put), &items, origin)).await.map(drop)
}

/// Refuses a setting that an older member would ignore.
pub fn check_levels(replica: &Replica, changes: &BTreeMap<&'static str, String>) -> Result<(), Refusal> {
    changes.keys().try_for_each(|key| check_level_of(replica, key))
}

/// Refuses one such key.
pub fn check_level_of(replica: &Replica, key: &str) -> Result<(), Refusal> {
    check_level(replica.tables(), level_of_key(key))
}

/// Ends the pause after a restore, because an operator has chosen the retention that the group has.
pub async fn end_pause(replica: &Replica) -> Result<(), Refusal> {
    let _change = replica.topic_locks.lock(&[names::AUTO_CREATE_TOPIC]).await;
    let Some(mut put) = replica.config().pause_retention(0).filter(|_| replica.config().rules().paused_until_ms > 0)
    else {
        return Ok(());
    };
    end_pause_in(&mut put, replica.log.time_ms());
    carry_out(replica, Command::PutTopic(put)).await.map(drop)
}

fn prepare(replica: &Replica, wanted: &Settings) -> Result<BTreeMap<&'static str, String>, Refusal> {
    // Reject unknown keys first. Advising the operator to put one into broker.toml would make the
    // node fail at its next start.
    let shown = settings(replica);
    let is_known = |key: &str| is_config_key(key, shown.keys().filter_map(|name| own_key(name)));
    if let Some(key) = wanted.keys().filter_map(|name| own_key(name)).find(|key| !is_known(key)) {
        let remark = format!("unknown setting {key:.64}: getBrokerConfig shows all settings");
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    let mut changes = BTreeMap::new();
    for (name, value) in wanted {
        match translated(name, value) {
            // A setting that cannot change may already have the wanted value.
            Err(refusal) if refusal.code == ResponseCode::NO_PERMISSION && shown.get(name) == Some(value) => {}
            change => changes.extend([change?]),
        }
    }
    Ok(changes)
}

/// Returns the `broker.toml` key of a setting name that starts with `ledgermq.`.
fn own_key(name: &str) -> Option<&str> {
    name.strip_prefix(OWN)?.strip_prefix('.')
}

/// Translates a requested change into its `broker.toml` key and a value in that key's unit.
fn translated(name: &str, value: &str) -> Result<(&'static str, String), Refusal> {
    let stays = |why: &str| Refusal::new(ResponseCode::NO_PERMISSION, format!("{name:.64} cannot be changed: {why}"));
    let at_start = |key: &str| {
        stays(&format!(
            "a node reads {key:.64} from its broker.toml at startup; change it there and restart the nodes one at a \
             time"
        ))
    };
    if let Some(own) = own_key(name) {
        let live = LIVE_KEYS.into_iter().find(|key| *key == own);
        return live.map(|key| (key, value.to_owned())).ok_or_else(|| at_start(own));
    }
    let Some(setting) = broker_conf::find(name) else {
        return Err(stays("LedgerMQ has no such setting; getBrokerConfig shows all settings"));
    };
    match setting.counterpart {
        Counterpart::Without(instead) => Err(stays(instead)),
        Counterpart::Born(..) => Err(stays("this setting is fixed when the Raft group is created")),
        Counterpart::Key(key, _) if !LIVE_KEYS.contains(&key) => Err(at_start(key)),
        Counterpart::Key(key, form @ Form::Number(_)) if !value.is_empty() => {
            // Reject 0: RocketMQ takes it as a duration of zero, but here it means "unlimited". To
            // get unlimited, the operator must use the setting's name with the prefix `ledgermq.`.
            let illegal = || {
                let remark = format!("invalid value {value:.64} for {name}: expected a whole number from 1 up");
                Refusal::new(ResponseCode::INVALID_PARAMETER, remark)
            };
            Ok((key, form.convert(value).filter(|number| number != "0").ok_or_else(illegal)?))
        }
        Counterpart::Key(key, _) => Ok((key, value.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An accepted update must do exactly what the operator asked for. Any other update must be
    /// rejected with the reason.
    #[test]
    fn changes_are_translated_or_refused_with_the_reason() {
        let changed = |name, value| translated(name, value).map_err(|refusal| refusal.remark);
        let ok = |key, value: &str| Ok((key, value.to_owned()));
        assert_eq!(changed("fileReservedTime", "48"), ok("retention_ms", "172800000"));
        assert_eq!(changed("fileReservedTime", ""), ok("retention_ms", ""));
        assert_eq!(changed("autoCreateTopicEnable", "false"), ok("auto_create_topics", "false"));
        assert_eq!(changed("messageDelayLevel", "1s 1d"), ok("delay_levels", "1s 1d"));
        assert_eq!(changed("maxMessageSize", "65536"), ok("message_max_bytes", "65536"));
        assert_eq!(changed("ledgermq.retention_bytes", "0"), ok("retention_bytes", "0"));
        for (name, value, words) in [
            ("fileReservedTime", "0", "from 1 up"),
            ("fileReservedTime", "18446744073709551615", "from 1 up"),
            ("flushDiskType", "ASYNC_FLUSH", "reads flush from its broker.toml"),
            ("ledgermq.data_dir", "/", "reads data_dir from its broker.toml"),
            ("brokerRole", "SLAVE", "raft transfer"),
            ("sendMessageThreadPoolNums", "16", "has no such setting"),
        ] {
            let remark = changed(name, value).unwrap_err();
            assert!(remark.contains(words), "{remark}");
        }
        for (name, _) in NAMED {
            assert!(broker_conf::find(name).is_some(), "{name}");
        }
    }
}

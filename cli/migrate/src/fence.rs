//! Changes the source's settings for a relay and for the fence, and puts them back.
//!
//! Only the role SLAVE stops all appends of a master. An election resets that role, so every member
//! also gets a start time far ahead, which stops the sends.

use std::time::Duration;

use futures_util::future::join_all;
use ledgermq_client::CallError;
use ledgermq_protocol::link::RelayState;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::settings_text::{self, Settings};
use serde::Serialize;

use crate::error::{LinkError, Result};
use crate::side::{Side, plain};
use crate::source::Broker;

/// Time for which the clients wait for a member that is not the master.
const OTHERS_PATIENCE: Duration = Duration::from_millis(200);

/// Time for which a member may take to show its settings.
const LOOK_PATIENCE: Duration = Duration::from_secs(3);

const REGISTERS: &str = "forceRegister";
const ROLE: &str = "brokerRole";
const FENCED_ROLE: &str = "SLAVE";

/// Keeps the timers that fall due behind the fence. Releases before 5.3.2 lack it.
pub(crate) const KEEPS_TIMERS: &str = "timerEnableRetryUntilSuccess";

/// When a setting of the source changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Moment {
    /// At the start of the relay.
    Relay,
    /// At the cut-over.
    Fence,
    /// After the promotion.
    Promotion,
}

/// A setting that a move changes at the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Change {
    /// The setting's name in RocketMQ.
    pub key: &'static str,
    /// The new value.
    pub value: &'static str,
    /// When the setting gets that value.
    pub moment: Moment,
    /// What the change achieves.
    pub reason: &'static str,
}

const fn change(key: &'static str, value: &'static str, moment: Moment, reason: &'static str) -> Change {
    Change { key, value, moment, reason }
}

const CHANGES: [Change; 8] = [
    change(REGISTERS, "false", Moment::Relay, "leaves the routes to the relay"),
    change(KEEPS_TIMERS, "true", Moment::Relay, "keeps timers that fall due behind the fence"),
    change("transactionOpBatchInterval", "20", Moment::Relay, "stores decisions before the fence drops them"),
    change("slaveReadEnable", "true", Moment::Fence, "lets the link read the fenced master"),
    change("startAcceptSendRequestTimeStamp", "4102444800000", Moment::Fence, "refuses sends, also after an election"),
    change(ROLE, FENCED_ROLE, Moment::Fence, "stops all appends of the master"),
    change("transactionTimeOut", "4102444800000", Moment::Promotion, "ends the checks, which would fail in a loop"),
    change("namesrvAddr", "127.0.0.1:1", Moment::Promotion, "takes the old brokers out of the routes"),
];

/// Returns the changes that a move makes to the brokers of this release.
pub(crate) fn changes(broker: &Broker) -> Vec<Change> {
    // A name server of release 5 prefers the relay by itself, and takes the broker back if the
    // relay dies.
    let applies = |it: &Change| broker.settings.contains_key(it.key) && (it.key != REGISTERS || broker.is_four());
    CHANGES.into_iter().filter(applies).collect()
}

/// Whether a broker with these settings is a master, fenced or not.
pub(crate) fn is_master(settings: &Settings) -> bool {
    settings.get("brokerId").is_some_and(|id| id == "0")
}

/// Whether a broker with these settings is a fenced master.
pub(crate) fn is_fenced(settings: &Settings) -> bool {
    is_master(settings) && settings.get(ROLE).is_some_and(|role| role == FENCED_ROLE)
}

/// The brokers of one broker name, with the settings that they had before the relay.
#[derive(Debug, Clone)]
pub(crate) struct Members {
    source: Side,
    state: RelayState,
}

impl Members {
    pub(crate) fn new(source: &Side, state: &RelayState) -> Members {
        Members { source: source.clone(), state: state.clone() }
    }

    /// Returns the present values of all settings that a move changes at the brokers `addresses`.
    pub(crate) async fn note(source: &Side, broker: &Broker, addresses: Vec<String>) -> Result<RelayState> {
        let mut state = RelayState::default();
        broker.setting(ROLE).clone_into(&mut state.master_role);
        for address in addresses {
            let mut settings = settings_of(source, &address).await?;
            settings.retain(|key, _| key != ROLE && changes(broker).iter().any(|change| change.key == key));
            state.members.insert(address, settings);
        }
        Ok(state)
    }

    pub(crate) fn contains(&self, address: &str) -> bool {
        self.state.members.contains_key(address)
    }

    /// Whether the brokers must be kept from registering, as those of release 4 must.
    pub(crate) fn are_silenced(&self) -> bool {
        self.state.members.values().any(|old| old.contains_key(REGISTERS))
    }

    pub(crate) async fn settings(&self, address: &str) -> Result<Settings> {
        settings_of(&self.source, address).await
    }

    /// Returns the address and the settings of the master. Prefers `known` during an election.
    pub(crate) async fn master(&self, known: &str) -> Result<(String, Settings)> {
        let look =
            async |address: &String| Some((address.clone(), self.settings(address).await.ok().filter(is_master)?));
        if let Some(master) = join_all(self.addresses().filter(|it| *it == known).map(look)).await.pop().flatten() {
            return Ok(master);
        }
        let master = join_all(self.addresses().map(look)).await.into_iter().flatten().next();
        master.ok_or_else(|| self.source.malformed(&"none of its brokers answers as the master"))
    }

    /// Gives each member the settings of the stage relay, which lifts a fence. Fails only if that
    /// does not succeed at `master`, because a later call can reach the others.
    pub(crate) async fn prepare(&self, master: &str) -> Result<()> {
        let prepare = async |address: &str| {
            let now = self.settings(address).await?;
            let mut values = self.former_values(address, &now, &[Moment::Fence]);
            values.extend(
                self.new_values(address, &[Moment::Relay]).into_iter().filter(|(key, it)| now.get(key) != Some(it)),
            );
            self.set(address, values).await
        };
        self.on_master_and_others(master, prepare).await
    }

    /// Stops the appends of `master`, and the sends to the other members if they answer in time.
    pub(crate) async fn fence(&self, master: &str) -> Result<()> {
        let fence = async |address: &str| {
            let mut values = self.new_values(address, &[Moment::Fence]);
            values.extend((address == master).then(|| (ROLE.to_owned(), FENCED_ROLE.to_owned())));
            self.set(address, values).await
        };
        self.on_master_and_others(master, fence).await
    }

    /// Undoes all changes, and makes the brokers register at once.
    pub(crate) async fn restore(&self) -> Result<()> {
        // The second call reports a silent member.
        let _ = self.put_back(&[Moment::Fence]).await;
        // A timer that the fence has refused is tried again after half a second.
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.put_back(&[Moment::Relay, Moment::Fence]).await
    }

    /// Undoes the changes of these moments.
    pub(crate) async fn put_back(&self, moments: &[Moment]) -> Result<()> {
        let put_back = async |address: &str| {
            let now = self.settings(address).await?;
            let mut values = self.former_values(address, &now, moments);
            if moments.contains(&Moment::Relay) {
                // A broker registers when a request names this setting, even with the same value.
                values.extend(now.get_key_value("brokerPermission").map(|(key, it)| (key.clone(), it.clone())));
            }
            self.set(address, values).await
        };
        self.on_all(put_back).await
    }

    /// Fences the source for good, and takes its brokers out of the routes.
    pub(crate) async fn retire(&self) -> Result<()> {
        let retire = async |address: &str| {
            let mut values = self.new_values(address, &[Moment::Fence, Moment::Promotion]);
            let now = self.settings(address).await?;
            values.extend(is_master(&now).then(|| (ROLE.to_owned(), FENCED_ROLE.to_owned())));
            values.retain(|key, value| now.get(key) != Some(value));
            self.set(address, values).await
        };
        self.on_all(retire).await
    }

    /// Returns the former values of the settings that have changed at these moments.
    fn former_values(&self, address: &str, now: &Settings, moments: &[Moment]) -> Settings {
        let (changed, mut values) = (self.new_values(address, moments), self.state.members[address].clone());
        values.retain(|key, old| changed.contains_key(key) && now.get(key) != Some(old));
        // An election may have given the fenced member another role, which it must keep.
        if moments.contains(&Moment::Fence) && is_fenced(now) {
            values.insert(ROLE.to_owned(), self.state.master_role.clone());
        }
        values
    }

    fn new_values(&self, address: &str, moments: &[Moment]) -> Settings {
        let applies = |it: &&Change| moments.contains(&it.moment) && self.state.members[address].contains_key(it.key);
        CHANGES.iter().filter(applies).map(|change| (change.key.to_owned(), change.value.to_owned())).collect()
    }

    async fn set(&self, address: &str, values: Settings) -> Result<()> {
        if values.is_empty() {
            return Ok(());
        }
        let request = plain(RequestCode::UPDATE_BROKER_CONFIG).with_body(settings_text::write(&values));
        self.source.admin.request_at(address, &request).await.map(drop).map_err(LinkError::Source)
    }

    fn addresses(&self) -> impl Iterator<Item = &String> {
        self.state.members.keys()
    }

    /// Returns the master's result, and does not wait long for the others.
    async fn on_master_and_others(&self, master: &str, work: impl AsyncFn(&str) -> Result<()>) -> Result<()> {
        let others = join_all(self.addresses().filter(|it| *it != master).map(|address| work(address)));
        tokio::join!(work(master), tokio::time::timeout(OTHERS_PATIENCE, others)).0
    }

    /// Works on every member, even if one fails.
    async fn on_all(&self, work: impl AsyncFn(&str) -> Result<()>) -> Result<()> {
        join_all(self.addresses().map(|address| work(address))).await.into_iter().collect()
    }

    /// Describes the former settings for an operator who must put them back by hand.
    pub(crate) fn former_settings(&self) -> String {
        let of = |(address, old): (&String, &Settings)| {
            format!("{address} had {}", Vec::from_iter(old.iter().map(|(key, old)| format!("{key}={old}"))).join(", "))
        };
        let all = Vec::from_iter(self.state.members.iter().map(of)).join("; ");
        format!("the master had {ROLE}={}; {all}", self.state.master_role)
    }
}

async fn settings_of(source: &Side, address: &str) -> Result<Settings> {
    let malformed = |why: String| LinkError::Source(CallError::Malformed { addr: address.to_owned(), why });
    let request = plain(RequestCode::GET_BROKER_CONFIG);
    let answer = tokio::time::timeout(LOOK_PATIENCE, source.admin.request_at(address, &request)).await;
    let body = answer.map_err(|_| malformed("it has not come in time".to_owned()))?.map_err(LinkError::Source)?.body;
    // The parser's error could quote a secret.
    settings_text::read(&body).map_err(|_| malformed("the settings are unreadable".to_owned()))
}

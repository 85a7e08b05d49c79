//! The only code that changes the source: the settings of a relay, the fence, and their undoing.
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

/// Time for which the fence waits for a member that is not the master.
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

const CHANGES: [Change; 6] = [
    change(REGISTERS, "false", Moment::Relay, "leaves the routes to the relay"),
    change(KEEPS_TIMERS, "true", Moment::Relay, "keeps timers that fall due behind the fence"),
    change("slaveReadEnable", "true", Moment::Fence, "lets the link read the fenced master"),
    change("startAcceptSendRequestTimeStamp", "4102444800000", Moment::Fence, "refuses sends, also after an election"),
    change(ROLE, FENCED_ROLE, Moment::Fence, "stops all appends of the master"),
    change("namesrvAddr", "127.0.0.1:1", Moment::Promotion, "takes the old brokers out of the routes"),
];

/// Returns the changes that a move makes to the brokers of this release.
pub(crate) fn changes(broker: &Broker) -> Vec<Change> {
    // A name server of release 5 prefers the relay by itself, and takes the broker back if the relay dies.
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

    /// Makes the changes for the stage relay, and lifts a fence that a crash has left.
    pub(crate) async fn prepare(&self) -> Result<()> {
        self.lift().await?;
        self.on_all(async |address| self.set(address, self.new_values(address, &[Moment::Relay])).await).await
    }

    /// Stops the appends of `master`, and the sends to the other members if they answer in time.
    pub(crate) async fn fence(&self, master: &str) -> Result<()> {
        let mut fence = self.new_values(master, &[Moment::Fence]);
        fence.insert(ROLE.to_owned(), FENCED_ROLE.to_owned());
        let others =
            self.addresses().filter(|it| *it != master).map(|it| self.set(it, self.new_values(it, &[Moment::Fence])));
        tokio::join!(self.set(master, fence), tokio::time::timeout(OTHERS_PATIENCE, join_all(others))).0
    }

    /// Lets the source take messages again.
    pub(crate) async fn lift(&self) -> Result<()> {
        self.on_all(async |address| self.lift_at(address).await).await
    }

    pub(crate) async fn lift_at(&self, address: &str) -> Result<()> {
        self.put_back(address, &[Moment::Fence]).await
    }

    /// Undoes all changes, and makes the brokers register at once.
    pub(crate) async fn restore(&self) -> Result<()> {
        self.lift().await?;
        // A timer that the fence has refused is tried again after half a second.
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.on_all(async |address| self.put_back(address, &[Moment::Relay, Moment::Fence]).await).await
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

    async fn put_back(&self, address: &str, moments: &[Moment]) -> Result<()> {
        let (now, mut values) = (self.settings(address).await?, self.state.members[address].clone());
        let changed = self.new_values(address, moments);
        values.retain(|key, old| changed.contains_key(key) && now.get(key) != Some(old));
        // An election may have given the fenced member another role, which it must keep.
        values.extend(is_fenced(&now).then(|| (ROLE.to_owned(), self.state.master_role.clone())));
        if moments.contains(&Moment::Relay) {
            // A broker registers when a request names this setting, even with the same value.
            values.extend(now.get_key_value("brokerPermission").map(|(key, value)| (key.clone(), value.clone())));
        }
        self.set(address, values).await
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

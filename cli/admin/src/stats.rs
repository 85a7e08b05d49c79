//! The throughput, log size and disk use of each broker.

use std::collections::BTreeMap;

use ledgermq_client::CallError;
use ledgermq_protocol::extension::key;
use serde::Serialize;

use crate::checkup::{Group, Member};
use crate::cluster::Cluster;
use crate::error::Result;

/// The report of one member of a Raft group about itself.
#[derive(Debug, Clone)]
pub struct Report {
    /// The name of the Raft group.
    pub broker_name: String,
    /// The member's client address.
    pub address: String,
    /// The member's runtime info, for [`Figures::of`].
    pub info: Result<BTreeMap<String, String>, CallError>,
}

/// Asks every member of every Raft group.
pub async fn reports(cluster: &Cluster) -> Result<Vec<Report>> {
    let mut reports = Vec::new();
    for Group { name, members, .. } in cluster.checkup.groups(cluster.brokers().await?).await {
        for Member { address, .. } in members {
            let info = cluster.admin.runtime_info(&address).await;
            reports.push(Report { broker_name: name.clone(), address, info });
        }
    }
    Ok(reports)
}

/// The counters of one replica since its start. The differences between two readings give rates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// Time at which the replica started, in ms since 1970.
    pub boot_ms: u64,
    /// Messages stored.
    pub stored: u64,
    /// Messages delivered.
    pub delivered: u64,
    /// Batches committed as leader.
    pub commits: u64,
    /// Sum of those batches' times from send to commit, in µs.
    pub commits_us: u64,
}

impl Counters {
    /// Reads a broker's runtime info. A counter that the broker omits is 0.
    pub fn of(table: &BTreeMap<String, String>) -> Self {
        let number = |key: &str| table.get(key).and_then(|text| text.parse().ok()).unwrap_or(0);
        Self {
            boot_ms: number("bootTimestamp"),
            stored: number("msgPutTotalTodayNow"),
            delivered: number("msgGetTotalTodayNow"),
            commits: number(key::COMMITS),
            commits_us: number(key::COMMITS_US),
        }
    }
}

/// Statistics of one broker, taken from its runtime info, which uses RocketMQ's key names.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Figures {
    /// The broker's role in its Raft group.
    pub role: String,
    /// The release that the broker reports.
    pub version: String,
    /// Messages stored per second, over the last minute.
    pub in_per_second: f64,
    /// Messages delivered per second, over the last minute.
    pub out_per_second: f64,
    /// Messages stored since midnight UTC.
    pub in_today: u64,
    /// Messages delivered since midnight UTC.
    pub out_today: u64,
    /// Size of the retained log in bytes.
    pub log_bytes: u64,
    /// Store time of the oldest retained message, in ms since 1970.
    pub oldest_ms: i64,
    /// Fraction of the disk in use, 0 to 1.
    pub disk_used: f64,
    /// Time at which the broker started, in ms since 1970.
    pub boot_ms: i64,
}

impl Figures {
    /// Reads a broker's runtime info. A figure that the broker omits is 0.
    pub fn of(table: &BTreeMap<String, String>) -> Self {
        let text = |key: &str| table.get(key).map(String::as_str).unwrap_or_default();
        let number = |key: &str| text(key).parse::<i64>().unwrap_or(0);
        // RocketMQ's throughput values hold three rates, separated by spaces: over ten seconds, one
        // minute and ten minutes. Take the one-minute rate.
        let rate = |key: &str| text(key).split(' ').nth(1).and_then(|rate| rate.parse().ok()).unwrap_or(0.0);
        let difference = |more: &str, less: &str| (number(more) - number(less)).max(0) as u64;
        Self {
            role: table.get("ledgermq.role").cloned().unwrap_or_else(|| "-".to_owned()),
            version: text("brokerVersionDesc").to_owned(),
            in_per_second: rate("putTps"),
            out_per_second: rate("getTransferredTps"),
            in_today: difference("msgPutTotalTodayNow", "msgPutTotalTodayMorning"),
            out_today: difference("msgGetTotalTodayNow", "msgGetTotalTodayMorning"),
            log_bytes: difference("commitLogMaxOffset", "commitLogMinOffset"),
            oldest_ms: number("earliestMessageTimeStamp"),
            disk_used: text("commitLogDiskRatio").parse().unwrap_or(0.0),
            boot_ms: number("bootTimestamp"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each statistic must come from the right runtime-info key. Keys that a broker omits get
    /// default values.
    #[test]
    fn figures_are_read_from_the_names_of_rocketmq() {
        let table = [
            ("ledgermq.role", "leader"),
            ("putTps", "1.00 2.50 3.00"),
            ("getTransferredTps", "4.00 5.00 6.00"),
            ("msgPutTotalTodayNow", "110"),
            ("msgPutTotalTodayMorning", "10"),
            ("commitLogMinOffset", "1000"),
            ("commitLogMaxOffset", "5000"),
            ("commitLogDiskRatio", "0.2500"),
        ];
        let figures = Figures::of(&table.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        let expected = Figures {
            role: "leader".into(),
            in_per_second: 2.5,
            out_per_second: 5.0,
            in_today: 100,
            log_bytes: 4_000,
            disk_used: 0.25,
            ..Figures::default()
        };
        assert_eq!(figures, expected);
        assert_eq!(Figures::of(&BTreeMap::new()).role, "-");
    }
}

//! `ledgermq admin stats`: shows each broker's throughput, log size and disk use. Brokers that do
//! not respond get a row too.

use std::collections::BTreeMap;

use anyhow::Result;
use ledgermq_admin::checkup::{Group, Member};
use serde::Serialize;
use serde_json::{Value, json};

use super::moment;
use super::session::Session;
use crate::terminal::{Spare, grouped, say, show_narrow};

/// Statistics of one broker, taken from its runtime info, which uses RocketMQ's key names.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
struct Figures {
    role: String,
    version: String,
    /// Messages stored (in) and delivered (out) per second, over the last minute.
    in_per_second: f64,
    out_per_second: f64,
    /// Messages stored (in) and delivered (out) since midnight UTC.
    in_today: u64,
    out_today: u64,
    /// Size of the retained log in bytes.
    log_bytes: u64,
    /// Store time of the oldest retained message, in ms since 1970.
    oldest_ms: i64,
    /// Fraction of the disk in use, 0 to 1.
    disk_used: f64,
    boot_ms: i64,
}

impl Figures {
    fn of(table: &BTreeMap<String, String>) -> Self {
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

/// Prints the statistics of all brokers.
pub(super) async fn show(session: &Session) -> Result<()> {
    let (mut rows, mut entries) = (Vec::new(), Vec::new());
    for Group { name: broker_name, members, .. } in
        session.cluster.checkup.groups(session.cluster.brokers().await?).await
    {
        for Member { address, .. } in members {
            let mut entry = json!({ "broker_name": broker_name, "address": address });
            match session.cluster.admin.runtime_info(&address).await {
                Ok(table) => {
                    let figures = Figures::of(&table);
                    rows.push(row(&broker_name, &address, &figures));
                    entry["figures"] = json!(figures);
                    entry["all"] = json!(table);
                }
                Err(error) => {
                    let mut row = vec![broker_name.clone(), "unreachable".to_owned()];
                    row.resize(HEADING.len() - 1, "-".to_owned());
                    row.push(address);
                    rows.push(row);
                    entry["error"] = json!(error.to_string());
                }
            }
            entries.push(entry);
        }
    }
    if session.json {
        say(Value::from(entries));
    } else {
        let spare = Spare { columns: &["SINCE", "OLDEST", "OUT TODAY", "IN TODAY", "LOG MIB"], text: false };
        show_narrow(&HEADING, &rows, spare);
    }
    Ok(())
}

const HEADING: [&str; 11] =
    ["BROKER", "ROLE", "IN / S", "OUT / S", "IN TODAY", "OUT TODAY", "LOG MIB", "OLDEST", "DISK %", "SINCE", "ADDRESS"];

fn row(broker_name: &str, address: &str, figures: &Figures) -> Vec<String> {
    vec![
        broker_name.to_owned(),
        figures.role.clone(),
        format!("{:.1}", figures.in_per_second),
        format!("{:.1}", figures.out_per_second),
        grouped(figures.in_today),
        grouped(figures.out_today),
        grouped(figures.log_bytes >> 20),
        moment::written(figures.oldest_ms),
        format!("{:.0}", figures.disk_used * 100.0),
        moment::written(figures.boot_ms),
        address.to_owned(),
    ]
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
        assert_eq!(row("b", "a:1", &figures).len(), HEADING.len());
        assert_eq!(Figures::of(&BTreeMap::new()).role, "-");
    }
}

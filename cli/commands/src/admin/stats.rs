//! `ledgermq admin stats`: shows each broker's throughput, log size and disk use. Brokers that do
//! not respond get a row too.

use anyhow::Result;
use ledgermq_admin::moment;
use ledgermq_admin::stats::{self, Figures, Report};
use serde_json::{Value, json};

use super::session::Session;
use crate::terminal::{Spare, grouped, say, show_narrow};

/// Prints the statistics of all brokers.
pub(super) async fn show(session: &Session) -> Result<()> {
    let (mut rows, mut entries) = (Vec::new(), Vec::new());
    for Report { broker_name, address, info } in stats::reports(&session.cluster).await? {
        let mut entry = json!({ "broker_name": broker_name, "address": address });
        match info {
            Ok(table) => {
                let figures = Figures::of(&table);
                rows.push(row(&broker_name, &address, &figures).to_vec());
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

fn row(broker_name: &str, address: &str, figures: &Figures) -> [String; HEADING.len()] {
    [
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

//! `ledgermq admin delayed`: shows how many delayed messages are waiting in each Raft group.
//!
//! Brokers report the numbers of delayed messages only on their HTTP `/metrics` page. The command
//! finds the page's address in the settings of each Raft group's leader.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::session::Session;
use crate::probe::http_text;
use crate::terminal::{grouped, say, show_table};

/// Names of the metrics that the command shows.
const WAITING: &str = "ledgermq_delayed_messages";
const DELIVERED: &str = "ledgermq_delayed_delivered_total";
const LATEST_MS: &str = "ledgermq_delayed_latest_milliseconds";

/// Prints the delayed-message figures of each Raft group.
pub(super) async fn show(session: &Session) -> Result<()> {
    let (mut rows, mut entries) = (Vec::new(), Vec::new());
    for (broker_name, broker) in session.cluster.brokers().await? {
        let settings = session.cluster.admin.settings(&broker_name).await?;
        let listen = settings
            .get("ledgermq.http_listen")
            .context("the brokers report no http_listen address, so their metrics cannot be read")?;
        let page = page_address(listen, broker.leader_addr())
            .with_context(|| format!("http_listen of {broker_name} is {listen}, which is not a valid address"))?;
        let text = http_text(&page, "/metrics").await;
        let text = text.with_context(|| {
            format!(
                "cannot read the metrics of {broker_name}: its HTTP endpoint at \
            {page} does not answer"
            )
        })?;
        let [waiting, delivered, latest_ms] =
            [WAITING, DELIVERED, LATEST_MS].map(|name| figure(&text, name, &broker_name).unwrap_or(0));
        rows.push(vec![broker_name.clone(), grouped(waiting), grouped(delivered), grouped(latest_ms)]);
        entries.push(json!({
            "broker_name": broker_name, "waiting": waiting, "delivered": delivered, "latest_ms": latest_ms,
        }));
    }
    if session.json {
        say(Value::from(entries));
    } else {
        show_table(&["GROUP", "WAITING", "DELIVERED BY THIS LEADER", "LATEST MS"], &rows);
    }
    Ok(())
}

/// Returns the address at which to reach the leader's HTTP health and metrics page. If `listen` is
/// a wildcard address, the host comes from the leader's client address and may be a host name.
fn page_address(listen: &str, leader: Option<&str>) -> Option<String> {
    let page: SocketAddr = listen.parse().ok()?;
    let host = leader.and_then(|leader| leader.rsplit_once(':')).map(|(host, _)| host);
    match host {
        Some(host) if page.ip().is_unspecified() => Some(format!("{host}:{}", page.port())),
        _ => Some(page.to_string()),
    }
}

/// Returns the value of metric `name` for a broker name from Prometheus text.
fn figure(text: &str, name: &str, broker_name: &str) -> Option<u64> {
    let front = format!("{name}{{broker_name=\"{broker_name}\"}} ");
    text.lines().find_map(|line| line.strip_prefix(&front)?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `admin delayed` must find the address of the metrics page and the right metric on it, or a
    /// backlog of delayed messages goes unseen.
    #[test]
    fn the_figures_of_a_group_are_found() {
        let text = "# HELP x y\nx{broker_name=\"a\"} 1\nx{broker_name=\"b\"} 2\nxy{broker_name=\"b\"} 3\n";
        assert_eq!((figure(text, "x", "b"), figure(text, "x", "c")), (Some(2), None));
        assert_eq!(page_address("0.0.0.0:8080", Some("10.0.0.7:10911")).as_deref(), Some("10.0.0.7:8080"));
        assert_eq!(page_address("0.0.0.0:8080", Some("broker-1:10911")).as_deref(), Some("broker-1:8080"));
        assert_eq!(page_address("127.0.0.1:8080", Some("10.0.0.7:10911")).as_deref(), Some("127.0.0.1:8080"));
        assert_eq!(page_address("nowhere", None), None);
    }
}

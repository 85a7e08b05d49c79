//! `ledgermq admin stable-address`: gives each Raft group an address that outlives its leaders, and
//! prints the configs of the programs that serve such addresses.

mod haproxy;
mod keepalived;

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use ledgermq_admin::placement::{self, FindingKind, Order, Overview};
use ledgermq_bootstrap::config::HostPort;
use ledgermq_placement::{Layout, StableHosts, StableSetting, StableState};
use serde_json::json;

use super::session::Session;
use crate::terminal::{note, say, table};

/// The first group's port, if the operator names none. It is clear of the nodes' usual ports.
const PORT_DEFAULT: u16 = 13_911;

#[derive(Debug, Clone, Subcommand)]
pub(super) enum StableCommand {
    /// Turn the stable addresses on, or change them. Clients get an address once it works
    Set(SetArgs),
    /// Turn the stable addresses off. Keep the load balancer running for another minute
    Off,
    /// Print the config of HAProxy for this cluster
    Haproxy {
        #[command(flatten)]
        options: haproxy::Options,
        #[command(flatten)]
        output: Output,
    },
    /// Print the config of keepalived, which runs on every node's machine
    Keepalived {
        #[command(flatten)]
        options: keepalived::Options,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Clone, Args)]
pub(super) struct SetArgs {
    /// A load balancer's host, or a range of floating IP addresses with one for each Raft group,
    /// such as 10.0.0.201-10.0.0.216
    #[arg(value_name = "HOST|RANGE", value_parser = parse_hosts)]
    hosts: StableHosts,
    /// The first Raft group's port. Each further group adds 10. The nodes listen on these ports too
    #[arg(long, default_value_t = PORT_DEFAULT)]
    port: u16,
    /// The load balancer's host for the clients of a named listener. May be repeated
    #[arg(long = "listener", value_name = "NAME=HOST", value_parser = parse_listener)]
    listeners: Vec<(String, String)>,
}

#[derive(Debug, Clone, Args)]
pub(super) struct Output {
    /// Cover this many Raft groups: the present ones, and those that `group add` would add next
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(..=1_000))]
    groups: Option<u16>,
    /// Write the config to this file instead
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl StableCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::Haproxy { .. } | Self::Keepalived { .. })
    }
}

fn parse_host(text: &str) -> Result<String, String> {
    match HostPort::parse(text) {
        Some(HostPort { host, port: None }) => Ok(host),
        Some(_) => Err("give the host without a port".to_owned()),
        None => Err("expected a host name or an IP address that clients can reach".to_owned()),
    }
}

fn parse_hosts(text: &str) -> Result<StableHosts, String> {
    let Some((Ok(first), last)) = text.split_once('-').map(|(first, last)| (first.parse::<IpAddr>(), last)) else {
        return parse_host(text).map(StableHosts::Balancer);
    };
    let last = last.parse().map_err(|_| "write both ends of the range in full, as in 10.0.0.201-10.0.0.216")?;
    Ok(StableHosts::Floating(first, last))
}

fn parse_listener(text: &str) -> Result<(String, String), String> {
    let (name, host) = text.split_once('=').ok_or("expected NAME=HOST, as in external=mq.example.com")?;
    Ok((name.to_owned(), parse_host(host)?))
}

/// Runs the command. Without a subcommand, it shows the addresses.
pub(super) async fn run(session: &Session, command: Option<StableCommand>) -> Result<()> {
    let cluster = &session.cluster;
    let setting = match command {
        None => return Ok(placement::overview(cluster).await.map(|overview| show(session, &overview))?),
        Some(StableCommand::Haproxy { options, output }) => {
            return output.write(session.json, &placement::overview(cluster).await?.layout, |it, count| {
                options.config(it, count)
            });
        }
        Some(StableCommand::Keepalived { options, output }) => {
            return output.write(session.json, &placement::overview(cluster).await?.layout, |it, count| {
                options.config(it, count)
            });
        }
        Some(StableCommand::Off) => None,
        Some(StableCommand::Set(SetArgs { hosts, port, listeners })) => {
            if !listeners.is_empty() {
                note("note: the nodes do not try the hosts of listeners, so test those with a client");
            }
            Some(StableSetting { hosts, port, listeners: listeners.into_iter().collect() })
        }
    };
    let changed = placement::order(cluster, Order::SetStable(setting)).await?;
    // The reports are about the former addresses.
    show(session, &Overview { reports: Default::default(), ..changed });
    Ok(())
}

impl Output {
    fn write(
        &self,
        is_json: bool,
        layout: &Layout,
        config: impl FnOnce(&Layout, usize) -> Result<String>,
    ) -> Result<()> {
        ensure!(
            layout.stable.is_some(),
            "the cluster has no stable addresses: run `ledgermq admin stable-address set`"
        );
        let config = config(layout, self.groups.map_or(0, usize::from))?;
        for node in layout.nodes.values().filter(|node| node.entrance.is_none()) {
            note(format_args!("warning: the config lacks node {}, which has never reported: start it", node.name));
        }
        match self.output.as_deref() {
            Some(path) => write_file(path, &config),
            None if is_json => {
                say(json!({"config": config}));
                Ok(())
            }
            None => {
                say(config.trim_end());
                Ok(())
            }
        }
    }
}

fn write_file(path: &Path, config: &str) -> Result<()> {
    std::fs::write(path, config).with_context(|| format!("cannot write {}", path.display()))
}

/// Returns whether clients get a group's stable address, by the rule of the name servers.
fn use_of(overview: &Overview, group: &str) -> &'static str {
    let reports = overview.layout.nodes.keys().filter_map(|node| overview.reports.fresh(node));
    let replicas = reports.flat_map(|report| &report.replicas).filter(|replica| replica.group == group);
    let states = Vec::from_iter(replicas.filter_map(|replica| replica.stable.as_ref()));
    if states.contains(&&StableState::Pauses) {
        "paused"
    } else if states.contains(&&StableState::Works) {
        "in use"
    } else if states.is_empty() || states.contains(&&StableState::Checking) {
        "checking"
    } else {
        "broken"
    }
}

fn show(session: &Session, overview: &Overview) {
    let addresses = overview.layout.stable_addresses(0);
    let mut findings = placement::findings(&overview.layout, &overview.reports);
    findings.retain(|finding| finding.kind == FindingKind::StableAddress);
    if session.json {
        let groups = addresses.iter().map(|(group, address)| {
            let state = use_of(overview, group);
            json!({"group": group, "address": address.to_string(), "listeners": address.listeners, "state": state})
        });
        say(json!({"groups": Vec::from_iter(groups), "findings": findings}));
    } else if overview.layout.stable.is_none() {
        say("the stable addresses are off");
    } else {
        let rows =
            addresses.iter().map(|(group, it)| vec![group.clone(), it.to_string(), use_of(overview, group).into()]);
        say(table(&["GROUP", "ADDRESS", "STATE"], &Vec::from_iter(rows)));
        findings.iter().for_each(|finding| say(format_args!("warning: {}", finding.text)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_with_a_hyphen_is_no_range() {
        assert_eq!(parse_hosts("mq-lb.example"), Ok(StableHosts::Balancer("mq-lb.example".to_owned())));
        assert_eq!(parse_hosts("fd00::5"), Ok(StableHosts::Balancer("[fd00::5]".to_owned())));
        assert!(matches!(parse_hosts("10.0.0.201-10.0.0.216"), Ok(StableHosts::Floating(..))));
        for (text, words) in
            [("10.0.0.201-216", "in full"), ("lb:1", "without a port"), ("0.0.0.0", "can reach"), ("a b", "host")]
        {
            assert!(parse_hosts(text).unwrap_err().contains(words), "{text}");
        }
    }
}

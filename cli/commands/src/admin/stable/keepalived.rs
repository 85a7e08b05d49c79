//! Writes the config of keepalived for a cluster's floating addresses.
//!
//! Once a second, one `curl` saves the node's answer to `/priority/GROUP` in a file for each group.
//! keepalived adds that number to the machine's priority for the group's address. A process for
//! each group would delay keepalived's adverts, and healthy machines would lose their addresses.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_placement::{Entrance, Layout, StableAddress, StableHosts, find_node};

/// The folder of the files with the node's answers.
const FOLDER: &str = "/run/ledgermq-keepalived";

/// Maximum length of the list of groups in one command. keepalived cuts lines at 1,024 bytes.
const LIST_BYTES_MAX: usize = 512;

/// The router ids of VRRP end here.
const GROUPS_MAX: usize = 255;

#[derive(Debug, Clone, Args)]
pub(in crate::admin) struct Options {
    /// The network interface that gets the addresses
    #[arg(long, value_name = "NAME", value_parser = parse_interface)]
    interface: String,
    /// The node whose machine gets this config. Needed only if the nodes' `http_listen` differs
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

fn parse_interface(text: &str) -> Result<String, &'static str> {
    let is_name =
        (1..=15).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_alphanumeric() || b".-_".contains(&it));
    is_name.then(|| text.to_owned()).ok_or("expected a name that `ip link` shows, such as eth0")
}

impl Options {
    pub(super) fn config(&self, layout: &Layout, group_count: usize) -> Result<String> {
        ensure!(
            layout.stable.as_ref().is_some_and(|it| matches!(it.setting.hosts, StableHosts::Floating(..))),
            "the stable addresses are a load balancer's: use `ledgermq admin stable-address haproxy`"
        );
        let (probes, addresses) = (self.probes(layout)?, layout.stable_addresses(group_count));
        ensure!(addresses.len() <= GROUPS_MAX, "keepalived serves at most {GROUPS_MAX} Raft groups: use HAProxy");
        let name_bytes = addresses.iter().map(|(group, _)| group.len() + 1).max().unwrap_or(1);
        let mut config = head();
        for (number, addresses) in addresses.chunks((LIST_BYTES_MAX / name_bytes).max(1)).enumerate() {
            let script = format!("ledgermq-{number}");
            config.push_str(&poll(&script, &probes, addresses.iter().map(|(group, _)| group.as_str())));
            for (group, address) in addresses {
                config.push_str(&self.instance(group, address, &script)?);
            }
        }
        Ok(config)
    }

    /// Returns the command that asks the node on keepalived's own machine, without the path.
    fn probes(&self, layout: &Layout) -> Result<String> {
        let only = self.node.as_deref().map(|node| find_node(layout, node)).transpose()?;
        let nodes = layout.nodes.iter().filter(|(address, _)| only.as_ref().is_none_or(|only| only == *address));
        let mut commands = BTreeSet::from_iter(nodes.filter_map(|(_, node)| node.entrance.as_ref()).map(curl));
        match commands.pop_first() {
            Some(command) if commands.is_empty() => Ok(command),
            _ => bail!("the nodes have no common `http_listen`: print one config for each, with --node NAME"),
        }
    }

    fn instance(&self, group: &str, address: &StableAddress, script: &str) -> Result<String> {
        let ip: IpAddr =
            address.host.trim_matches(['[', ']']).parse().context("a floating address is no IP address")?;
        let last_byte = match ip {
            IpAddr::V4(ip) => ip.octets()[3],
            IpAddr::V6(ip) => ip.octets()[15],
        };
        // Two clusters in one network have other addresses, and so get other router ids.
        let (router_id, name, interface) =
            (if last_byte == 0 { 255 } else { last_byte }, group.replace('@', "."), &self.interface);
        Ok(format!(
            "
track_file {name} {{
    file \"{FOLDER}/{group}\"
}}
vrrp_instance {name} {{
    interface {interface}
    virtual_router_id {router_id}
    priority 100
    advert_int 0.2
    # A machine that is cut off claims all addresses for a moment, and its neighbours remember that.
    garp_master_refresh 1
    # A member that has just taken the address needs a moment to show that it has clients.
    preempt_delay 3
    virtual_ipaddress {{
        {ip}
    }}
    track_script {{
        {script}
    }}
    track_file {{
        {name}
    }}
}}
"
        ))
    }
}

fn head() -> String {
    format!(
        "\
# Printed by `ledgermq admin stable-address keepalived`.
# Restart keepalived to use this config. A reload does not run the startup script.
global_defs {{
    vrrp_version 3
    # Late adverts would move the addresses away from a busy machine.
    vrrp_priority -20
    enable_script_security
    script_user nobody
    startup_script \"/usr/bin/install --directory --owner nobody {FOLDER}\" root
}}
"
    )
}

/// Returns the script that fetches the priorities of `groups`. A silent node makes it fail.
fn poll<'a>(script: &str, probes: &str, groups: impl Iterator<Item = &'a str>) -> String {
    let groups = Vec::from_iter(groups).join(",");
    format!(
        "
vrrp_script {script} {{
    script \"{probes}/priority/{{{groups}}} --output {FOLDER}/#1\"
    interval 1
    # curl limits each answer. A busy node may need more than the interval for all of them.
    timeout 60
    fall 2
    init_fail
}}
"
    )
}

fn curl(node: &Entrance) -> String {
    let address = SocketAddr::new(node.probe_ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), node.probe_port);
    let scheme = if node.needs_tls { "--insecure https" } else { "http" };
    format!("/usr/bin/curl --silent --fail --fail-early --max-time 0.8 {scheme}://{address}")
}

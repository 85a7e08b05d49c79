//! Writes the config of keepalived for a cluster's floating addresses.
//!
//! Every member that passes `/serves` may hold its group's address. The probe `/keeps` raises a
//! member's priority, so the address goes to the leader once its former holder has no clients.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_placement::{Entrance, Layout, StableAddress, StableHosts, find_node};

const HEAD: &str = "\
# Printed by `ledgermq admin stable-address keepalived`.
global_defs {
    vrrp_version 3
    enable_script_security
    script_user nobody
}
";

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
            "the stable addresses are a balancer's: use `ledgermq admin stable-address haproxy`"
        );
        let (probes, addresses) = (self.probes(layout)?, layout.stable_addresses(group_count));
        ensure!(addresses.len() <= GROUPS_MAX, "keepalived serves at most {GROUPS_MAX} Raft groups: use HAProxy");
        let instances = addresses.iter().map(|(group, address)| self.instance(group, address, &probes));
        Ok(format!("{HEAD}{}", instances.collect::<Result<String>>()?))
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

    fn instance(&self, group: &str, address: &StableAddress, probes: &str) -> Result<String> {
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
vrrp_script serves-{name} {{
    script \"{probes}/serves/{group}\"
    interval 1
    fall 2
    init_fail
}}
vrrp_script keeps-{name} {{
    script \"{probes}/keeps/{group}\"
    interval 1
    weight 50
    init_fail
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
        serves-{name}
        keeps-{name}
    }}
}}
"
        ))
    }
}

fn curl(node: &Entrance) -> String {
    let address = SocketAddr::new(node.probe_ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), node.probe_port);
    let scheme = if node.needs_tls { "--insecure https" } else { "http" };
    format!("/usr/bin/curl --silent --fail --max-time 0.8 --output /dev/null {scheme}://{address}")
}

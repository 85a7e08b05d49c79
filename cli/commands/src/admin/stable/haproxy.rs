//! Writes the config of HAProxy for a cluster's stable addresses.
//!
//! Each group has two lists of all nodes. The probe `/leader` of one list chooses the node for a
//! new connection. Only the probe `/serves` of the other list cuts connections, so a hand-over cuts
//! none.

use anyhow::{Result, ensure};
use clap::Args;
use ledgermq_placement::{Entrance, Layout, StableAddress, StableHosts};

use super::parse_host;
use crate::terminal::note;

/// Idle connections must outlast the nodes' own limit of two minutes.
const HEAD: &str = "\
# Printed by `ledgermq admin stable-address haproxy`.
global
    maxconn 20000
    # With a lower limit on open files, HAProxy would refuse to start.
    no strict-limits

defaults
    mode tcp
    timeout client 10m
    timeout server 10m
    option clitcpka
    retries 3
    option redispatch 1
";

/// How fast HAProxy probes, and gives a node up.
struct Pace {
    timeouts: &'static str,
    serves: &'static str,
    leader: &'static str,
}

/// A node that is silent for three of these checks has lost its leadership anyway.
const PLAIN: Pace = Pace {
    timeouts: "    timeout connect 150ms\n    timeout check 400ms\n",
    serves: "inter 250ms fastinter 50ms downinter 1s fall 3",
    leader: "inter 250ms fall 1",
};

/// Each check is a handshake, which must end within both the interval and the connect timeout. At
/// the plain pace, a busy node would fail those checks, and lose its clients.
const WITH_TLS: Pace = Pace {
    timeouts: "    timeout connect 1s\n    timeout check 1s\n",
    serves: "inter 1s fall 2",
    leader: "inter 1s fall 1",
};

const RESOLVERS: &str = "
resolvers system
    parse-resolv-conf
    timeout resolve 1s
    hold nx 5s
";

#[derive(Debug, Clone, Args)]
pub(in crate::admin) struct Options {
    /// The IP address on which HAProxy listens [default: all addresses]
    #[arg(long, value_name = "IP")]
    bind: Option<std::net::IpAddr>,
    /// Send each client's address to the nodes. They need HAProxy in `proxy_protocol_from`
    #[arg(long)]
    proxy_protocol: bool,
    /// Keep asking the DNS for the nodes' host names, as containers need
    #[arg(long)]
    resolve: bool,
    /// The advertised host of a node that may join later. May be repeated
    #[arg(long = "also-node", value_name = "HOST", value_parser = parse_host, value_delimiter = ',')]
    further_nodes: Vec<String>,
}

impl Options {
    pub(super) fn config(&self, layout: &Layout, group_count: usize) -> Result<String> {
        ensure!(
            layout.stable.as_ref().is_some_and(|it| matches!(it.setting.hosts, StableHosts::Balancer(_))),
            "the stable addresses are floating ones: use `ledgermq admin stable-address keepalived`"
        );
        let nodes = self.nodes(layout)?;
        let pace = if nodes.iter().any(|node| node.needs_tls) { &WITH_TLS } else { &PLAIN };
        let mut config = format!("{HEAD}{}{}", pace.timeouts, if self.resolve { RESOLVERS } else { "" });
        for (group, address) in layout.stable_addresses(group_count) {
            config.push_str(&self.sections(&group, &address, &nodes, pace));
        }
        Ok(config)
    }

    fn nodes(&self, layout: &Layout) -> Result<Vec<Entrance>> {
        let mut nodes: Vec<Entrance> = Vec::new();
        for (name, node) in layout.nodes.values().filter_map(|node| Some((&node.name, node.entrance.as_ref()?))) {
            ensure!(
                parse_host(&node.host).is_ok() && nodes.iter().all(|other| other.host != node.host),
                "node {name} needs a host of its own, because all nodes listen on the same stable ports: it has {:?}",
                node.host
            );
            if node.probe_ip.is_some_and(|ip| ip.is_loopback() && ip.to_string() != node.host) {
                note(format_args!("warning: other machines cannot probe node {name}: change its `http_listen`"));
            }
            nodes.push(node.clone());
        }
        for host in &self.further_nodes {
            if let Some(pattern) = nodes.first().filter(|_| nodes.iter().all(|node| node.host != *host)) {
                nodes.push(Entrance { host: host.clone(), probe_ip: None, ..pattern.clone() });
            }
        }
        Ok(nodes)
    }

    fn sections(&self, group: &str, address: &StableAddress, nodes: &[Entrance], pace: &Pace) -> String {
        // HAProxy allows no `@` in a name, and no broker name has a `.`.
        let (name, port) = (group.replace('@', "."), address.port);
        let lookup = if self.resolve { "init-addr none resolvers system" } else { "init-addr libc,none" };
        let any = if address.host.starts_with('[') { "::" } else { "0.0.0.0" };
        let header = if self.proxy_protocol { " send-proxy-v2" } else { "" };
        let (mut servers, mut choices) = (String::new(), String::new());
        for node in nodes {
            let server = node.host.trim_matches(['[', ']']);
            let other_ip = node.probe_ip.filter(|ip| ip.to_string() != server);
            let probed = other_ip.map(|ip| format!(" addr {ip}")).unwrap_or_default();
            let tls = if node.needs_tls { " check-ssl verify none" } else { "" };
            servers.push_str(&format!("    server {server} {server}:{port}{probed} port {}{tls}\n", node.probe_port));
            choices.push_str(&format!("    use-server {server} if {{ srv_is_up({name}:leader/{server}) }}\n"));
        }
        format!(
            "
listen {name}
    bind {bind}:{port}
    bind {bind}:{vip_port}
    option httpchk GET /serves/{group}
    default-server check {serves} rise 1
    default-server on-marked-down shutdown-sessions {lookup}{header}
{servers}{choices}
backend {name}:leader
    option httpchk GET /leader/{group}
    default-server check {leader} rise 1 {lookup}
{servers}",
            bind = self.bind.map_or(any.to_owned(), |ip| ip.to_string()),
            serves = pace.serves,
            leader = pace.leader,
            vip_port = address.vip_port(),
        )
    }
}

//! Warns when another listener occupies a VIP port, which is a client port minus 2.
//!
//! Such a port clash is not an error: an existing cluster keeps its ports, and only clients with
//! the VIP channel enabled are affected.

use std::collections::BTreeMap;

use ledgermq_bootstrap::config::{BrokerConfig, MemberConfig, vip};

use crate::terminal::note;

struct Listener {
    name: String,
    serves_clients: bool,
}

/// The known listeners of a cluster, by host and port. Hosts are compared as text, without DNS
/// lookups.
#[derive(Default)]
pub(super) struct Listeners(BTreeMap<(String, u16), Listener>);

impl Listeners {
    /// Collects all listeners named in these configs.
    pub(super) fn of_configs<'a>(configs: impl IntoIterator<Item = &'a BrokerConfig>) -> Listeners {
        let mut listeners = Listeners::default();
        for config in configs {
            listeners.add_namesrvs(&config.namesrv);
            config.groups.iter().for_each(|group| listeners.add_members(&group.name, &group.members));
            listeners.add_node(config);
        }
        listeners
    }

    pub(super) fn add_namesrvs(&mut self, addresses: &[String]) {
        addresses.iter().for_each(|address| self.add(address, "a name server", false));
    }

    pub(super) fn add_members(&mut self, group: &str, members: &[MemberConfig]) {
        for member in members {
            self.add(&member.raft, "Raft", false);
            self.add_clients(group, &member.broker);
        }
    }

    pub(super) fn add_clients(&mut self, group: &str, address: &str) {
        self.add(address, group, true);
    }

    /// Adds the ports that a node binds, under the host name that the node advertises.
    fn add_node(&mut self, config: &BrokerConfig) {
        for group in &config.groups {
            let Some((host, _)) = split(&group.advertised()) else { continue };
            self.add(&format!("{host}:{}", config.raft_listen.port()), "Raft", false);
            self.add(&format!("{host}:{}", config.http_listen.port()), "the health page", false);
            group.binds().for_each(|(_, bind)| self.add_clients(&group.name, &format!("{host}:{}", bind.port())));
            group.listeners.values().for_each(|listener| self.add_clients(&group.name, &listener.advertise));
        }
    }

    fn add(&mut self, address: &str, name: &str, serves_clients: bool) {
        if let Some(place) = split(address) {
            self.0.entry(place).or_insert_with(|| Listener { name: name.to_owned(), serves_clients });
        }
    }

    /// Returns one sentence for each VIP port that another listener occupies.
    pub(super) fn clashes(&self) -> Vec<String> {
        let clash = |((host, port), listener): (&(String, u16), &Listener)| {
            let vip_port = vip::port_of(*port)?;
            let other = self.0.get(&(host.clone(), vip_port))?;
            let harm = if other.serves_clients { "would send there" } else { "would fail" };
            Some(format!(
                "{} at {host}:{port} needs the VIP port {vip_port}, but {} has it: clients with the VIP channel on \
                 {harm}",
                listener.name, other.name
            ))
        };
        self.0.iter().filter(|(_, listener)| listener.serves_clients).filter_map(clash).collect()
    }

    /// Prints the VIP port clashes to standard error, followed by advice.
    pub(super) fn warn(&self) {
        let clashes = self.clashes();
        clashes.iter().for_each(|clash| note(format_args!("warning: {clash}")));
        if !clashes.is_empty() {
            note(format_args!("Leave the port two below each client port free. If you cannot: {}", vip::ADVICE));
        }
    }
}

fn split(address: &str) -> Option<(String, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((if host == "localhost" { "127.0.0.1" } else { host }.to_owned(), port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"
        cluster_id = "6f0f7d52-65b0-4a57-b1c2-0d7e3a5b1a01"
        node_id = 1
        data_dir = "data"
        namesrv = ["one:9876"]
        raft_listen = "0.0.0.0:10912"
        http_listen = "0.0.0.0:5557"
        [[groups]]
        name = "broker-a"
        id = "6f0f7d52-65b0-4a57-b1c2-0d7e3a5b1a02"
        raft_id = 1
        listen = "0.0.0.0:10911"
        advertise = "one:10911"
        listeners.outside = { listen = "0.0.0.0:20911", advertise = "localhost:30911" }
        members = [
            { raft_id = 1, replica = "6f0f7d52-65b0-4a57-b1c2-0d7e3a5b1a03", raft = "one:10912", broker = "one:10911" },
            { raft_id = 2, replica = "6f0f7d52-65b0-4a57-b1c2-0d7e3a5b1a04", raft = "two:10909", broker = "two:10921" },
        ]
    "#;

    /// A listener that occupies a VIP port must be reported before old clients fail on that port.
    #[test]
    fn each_kind_of_listener_on_a_vip_port_is_named() {
        let clashes = |from: &str, to: &str| {
            let config: BrokerConfig = toml::from_str(&CONFIG.replace(from, to)).unwrap();
            Listeners::of_configs([&config]).clashes()
        };
        assert_eq!(clashes("", ""), [""; 0], "the same port of another host is no clash");
        for (from, to, words) in [
            ("0.0.0.0:5557", "0.0.0.0:10909", "one:10911 needs the VIP port 10909, but the health page has it"),
            ("one:9876", "one:20909", "one:20911 needs the VIP port 20909, but a name server has it"),
            ("two:10909", "one:10909", "but Raft has it: clients with the VIP channel on would fail"),
            ("two:10921", "127.0.0.1:30913", "but broker-a has it: clients with the VIP channel on would send there"),
        ] {
            let found = clashes(from, to);
            assert!(found.len() == 1 && found[0].contains(words), "{to}: {found:?}");
        }
    }
}

//! The keys that only a seeded config has, as the operator writes them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::ListenerConfig;

/// The keys of a config with `seeds`. They stand at the top level, in the place of `cluster_id`,
/// `node_id` and `[[groups]]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SeedKeys {
    /// The nodes that found the cluster, each as `host` or as `host:port` of its Raft port (default
    /// 10912). Write the same list, in the same order, on all nodes. Founding waits for every seed.
    /// Required; 1 to 9.
    pub seeds: Vec<String>,
    /// Name of this node. Give each node its own: the seeds check that, a joining node does not.
    /// The node refuses a data folder that was created under another name. Default: the host name;
    /// 1 to 127 characters of `A-Z a-z 0-9 _ - .`.
    pub name: Option<String>,
    /// The zone of this node, such as a rack or an availability zone. The voters of each Raft group
    /// are spread over the zones. Default: unset; 1 to 127 characters of `A-Z a-z 0-9 _ - .`.
    pub zone: Option<String>,
    /// The site of this node, such as a data centre. The voters stay at one site, and a second site
    /// gets standbys. Default: `main`; 1 to 127 characters of `A-Z a-z 0-9 _ - .`.
    pub site: Option<String>,
    /// Whether this node keeps the replicas that it has. If true, it never creates or deletes a
    /// replica by itself, and `join` gives it a replica of every Raft group. A cluster that is
    /// founded with such a node starts with balancing off. Default false.
    pub fixed_replicas: bool,
    /// Number of client ports, counted from the first, on which this node creates replicas. Lower
    /// it if a firewall opens only that many. Default 16; from `group_count` to 16.
    pub replicas_max: Option<usize>,
    /// File that records that this node has been in a cluster. With that record, an empty
    /// `data_dir` never founds a cluster. Keep the file off the disk that holds `data_dir`.
    /// Default: the config file's path plus `.born`; required without a config file.
    pub birth_mark_file: Option<PathBuf>,
    /// Number of Raft groups that the cluster is founded with: `broker-a`, `broker-b` and so on.
    /// The same on all seeds; ignored after the birth. Default: the number of seeds; 1 to 16.
    pub group_count: Option<usize>,
    /// Size in bytes of a log segment of the founding Raft groups. The same on all seeds; ignored
    /// after the birth. Default 67,108,864 (64 MiB); a whole number of MiB, from 1 MiB to 1 GiB.
    pub segment_bytes: Option<u64>,
    /// Address (`ip:port`) on which this node accepts the clients of the first Raft group. Each
    /// further group adds 10 to the port. `raft_listen` and `http_listen` default to the same IP
    /// address. Default: port 10911 on all addresses, or on loopback if all seeds are loopback
    /// addresses.
    pub listen: Option<SocketAddr>,
    /// One client address (`ip:port`) for each Raft group, instead of `listen`. Default: unset.
    pub group_listen: Option<Vec<SocketAddr>>,
    /// Address that name servers give to clients for this node: `host`, or `host:port` of the first
    /// Raft group. Each further group adds 10 to the port. Default: the host of this node's own
    /// seed; required on a node that is no seed.
    pub advertise: Option<String>,
    /// Address (`host` or `host:port`) at which the other nodes reach the Raft port of a node that
    /// is no seed. Default: the host of `advertise`, with the port of `raft_listen`.
    pub raft_advertise: Option<String>,
    /// Additional client listeners, by name, with the addresses of the first Raft group. Each
    /// further group adds 10 to both ports. Default: none; at most 4.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub listeners: BTreeMap<String, ListenerConfig>,
    /// Lets an empty node join a running cluster: `"add"` as a further node, or a token such as
    /// `"replace-1a2b3c4d"` in the place of a lost node. The waiting node logs the token, which
    /// works only once. Default: unset, so the node waits for `ledgermq admin join`.
    pub join: Option<String>,
    /// Path of the config with `[[groups]]` that `data_dir` was used with so far. The first start
    /// takes the node's ids and Raft groups from that file. A missing file is ignored. Default:
    /// unset.
    pub adopt: Option<PathBuf>,
}

impl SeedKeys {
    /// The names of all these keys.
    pub const NAMES: &[&str] = &[
        "seeds",
        "name",
        "zone",
        "site",
        "fixed_replicas",
        "replicas_max",
        "birth_mark_file",
        "group_count",
        "segment_bytes",
        "listen",
        "group_listen",
        "advertise",
        "raft_advertise",
        "listeners",
        "join",
        "adopt",
    ];
}

/// A value of the key `join`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinWord {
    /// Join as a further member.
    Add,
    /// Join in the place of the node whose replicas have this fingerprint.
    Replace(u32),
}

impl FromStr for JoinWord {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        if text == "add" {
            return Ok(Self::Add);
        }
        let is_token = |digits: &&str| digits.len() == 8 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let digits = text.strip_prefix("replace-").filter(is_token).ok_or(())?;
        u32::from_str_radix(digits, 16).map(Self::Replace).map_err(drop)
    }
}

impl fmt::Display for JoinWord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add => f.write_str("add"),
            Self::Replace(fingerprint) => write!(f, "replace-{fingerprint:08x}"),
        }
    }
}

/// A host with an optional port. Equal addresses have equal text: host names are in lower case, and
/// IPv6 addresses are in their short form, in brackets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// The host name or IP address.
    pub host: String,
    /// The port, if the text had one.
    pub port: Option<u16>,
}

impl HostPort {
    /// Parses `host`, `host:port`, `v6`, `[v6]` or `[v6]:port`. Returns `None` for anything that a
    /// peer cannot connect to, such as a wildcard address or port 0.
    pub fn parse(text: &str) -> Option<Self> {
        let ip_of = |host: &str| {
            host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host).parse::<IpAddr>().ok()
        };
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if ip_of(text).is_none() => (host, Some(port.parse().ok().filter(|port| *port != 0)?)),
            _ => (text, None),
        };
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let host = match ip_of(host) {
            Some(ip) if ip.is_unspecified() => return None,
            Some(IpAddr::V4(ip)) => ip.to_string(),
            Some(IpAddr::V6(ip)) => format!("[{ip}]"),
            None if (1..=240).contains(&host.len()) && host.bytes().all(is_name) => host.to_ascii_lowercase(),
            None => return None,
        };
        Some(Self { host, port })
    }

    /// Returns `host:port`, with `default` as the port if there is none.
    pub fn or_port(&self, default: u16) -> String {
        format!("{}:{}", self.host, self.port.unwrap_or(default))
    }

    /// Returns the IP address, unless the host is a name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.trim_matches(['[', ']']).parse().ok()
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_addresses_get_equal_text() {
        let full = |text| HostPort::parse(text).map(|address| address.or_port(7));
        for (text, expected) in [
            ("MQ-1.example", "mq-1.example:7"),
            ("10.0.0.1:80", "10.0.0.1:80"),
            ("fd00:0::1", "[fd00::1]:7"),
            ("[FD00::1]", "[fd00::1]:7"),
            ("[::1]:80", "[::1]:80"),
        ] {
            assert_eq!(full(text).as_deref(), Some(expected));
        }
        for text in ["", ":80", "a:", "a:0", "a:65536", "a b", "a,b", "0.0.0.0", "[::]:1", "http://a:1", "[a]:1"] {
            assert_eq!(full(text), None, "{text}");
        }
    }

    /// A bare `replace` must be no value of `join`: left in a config, it would replace the member
    /// each time that its disk is mounted late.
    #[test]
    fn join_takes_add_and_tokens_only() {
        for word in [JoinWord::Add, JoinWord::Replace(0xa), JoinWord::Replace(u32::MAX)] {
            assert_eq!(word.to_string().parse(), Ok(word));
        }
        for text in ["replace", "replace-3", "replace-+1234567", "true", "replace:10.0.0.3"] {
            assert_eq!(text.parse::<JoinWord>(), Err(()), "{text}");
        }
    }
}

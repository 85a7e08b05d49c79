//! A seeded config: its defaults, its checks, and the addresses that follow from it.
//!
//! A seeded config names the cluster's first nodes, and has no ids. The ids come from the node's
//! [`NodeIdentity`](super::NodeIdentity), once the node is born or has joined.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf, absolute};

use ledgermq_security::Mode;
use uuid::Uuid;

use super::settings::deserialize;
use super::validate::{check, is_name};
use super::{
    BrokerConfig, ConfigError, GROUPS_MAX, GroupIdentity, HostPort, JoinWord, ListenerConfig, MEMBERS_MAX,
    MemberConfig, SeedKeys,
};

/// The default port for Raft traffic.
pub const RAFT_PORT: u16 = 10_912;

/// The default port of a name server.
pub const NAMESRV_PORT: u16 = 9_876;

const HTTP_PORT: u16 = 5_557;

/// Client port of the first group. Each further group adds [`PORT_STEP`], which leaves room for its
/// VIP port.
const CLIENT_PORT: u16 = 10_911;
const PORT_STEP: usize = 10;

/// Default size of a log segment. A node keeps two segments per group free, so a large default
/// would not fit a small disk.
const SEGMENT_BYTES: u64 = 64 << 20;

/// A checked config with `seeds`, with its defaults filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeededConfig {
    /// Name of this node.
    pub name: String,
    /// The zone of this node.
    pub zone: Option<String>,
    /// The site of this node, if the config names one.
    pub site: Option<String>,
    /// Whether the node never creates or deletes a replica by itself.
    pub fixed_replicas: bool,
    /// Number of slots in which the node creates replicas.
    pub replicas_max: usize,
    /// The Raft addresses of the seeds, each as `host:port`.
    pub seeds: Vec<String>,
    /// The file that records this node's birth.
    pub birth_mark_file: PathBuf,
    /// Number of Raft groups that the cluster is founded with.
    pub group_count: usize,
    /// Size of a log segment of the founding Raft groups.
    pub segment_bytes: u64,
    /// The operator's permission to join a running cluster.
    pub join: Option<JoinWord>,
    /// The listed config whose data folder this node takes over.
    pub adopt: Option<PathBuf>,
    /// Whether the cluster never has another node, as under `ledgermq standalone`. No key sets
    /// this.
    pub is_alone: bool,
    /// The settings that a listed config has too. Its ids and groups are placeholders.
    pub shared: BrokerConfig,
    listen: SocketAddr,
    group_listen: Option<Vec<SocketAddr>>,
    advertise: Option<HostPort>,
    raft_advertise: Option<HostPort>,
    listeners: BTreeMap<String, ListenerConfig>,
}

/// Returns the broker name of the founding group in `slot`: `broker-a`, `broker-b` and so on.
pub fn group_name(slot: usize) -> String {
    assert!(slot < GROUPS_MAX, "a node has at most {GROUPS_MAX} groups");
    format!("broker-{}", char::from(b'a' + slot as u8))
}

/// Returns a Raft address in the form in which it can be compared. That form names a node.
pub fn canonical(address: &str) -> String {
    HostPort::parse(address).map_or_else(|| address.to_owned(), |address| address.or_port(RAFT_PORT))
}

impl SeededConfig {
    /// Builds the config from its own `keys` and the `rest` of the table in `file`.
    pub(super) fn new(keys: SeedKeys, rest: toml::Table, file: Option<&Path>) -> Result<Self, ConfigError> {
        let seeds = parse_seeds(&keys.seeds)?;
        if keys.listen.is_some() && keys.group_listen.is_some() {
            return Err(conflict("listen", "group_listen", "set only one of them"));
        }
        let first = keys.listen.or(keys.group_listen.iter().flatten().next().copied());
        let listen = first.unwrap_or(SocketAddr::new(default_ip(&seeds), CLIENT_PORT));
        let address = |key, text: &Option<String>| text.as_deref().map(|text| parse_address(key, text)).transpose();
        let mut config = Self {
            name: keys.name.unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned()),
            zone: keys.zone.filter(|zone| !zone.is_empty()),
            site: keys.site.filter(|site| !site.is_empty()),
            fixed_replicas: keys.fixed_replicas,
            is_alone: false,
            replicas_max: keys.replicas_max.unwrap_or(GROUPS_MAX),
            seeds: seeds.iter().map(|seed| seed.or_port(RAFT_PORT)).collect(),
            birth_mark_file: mark_file(keys.birth_mark_file, file)?,
            group_count: keys.group_count.or(keys.group_listen.as_ref().map(Vec::len)).unwrap_or(seeds.len()),
            segment_bytes: keys.segment_bytes.unwrap_or(SEGMENT_BYTES),
            join: keys.join.as_deref().filter(|word| !word.is_empty()).map(parse_join).transpose()?,
            adopt: keys.adopt,
            shared: shared(rest, &seeds, listen.ip(), file)?,
            listen,
            group_listen: keys.group_listen,
            advertise: address("advertise", &keys.advertise)?,
            raft_advertise: address("raft_advertise", &keys.raft_advertise)?,
            listeners: keys.listeners,
        };
        config.validate()?;
        // The placeholders let the checks of a listed config see all ports before the birth.
        let groups = (0..config.group_count).map(|slot| config.group(&config.seeds[0], &config.placeholder(slot)));
        config.shared.groups = groups.collect::<Result<_, _>>()?;
        config.shared.validate().map_err(without_group_prefix)?;
        Ok(config)
    }

    fn validate(&self) -> Result<(), ConfigError> {
        let mend = "use 1 to 127 letters, digits, '_', '-' and '.'";
        check(is_name(&self.name, b"_-."), "name", format!("{:?}", self.name), mend)?;
        for (key, label) in [("zone", &self.zone), ("site", &self.site)] {
            label.iter().try_for_each(|label| check(is_name(label, b"_-."), key, format!("{label:?}"), mend))?;
        }
        check((1..=GROUPS_MAX).contains(&self.group_count), "group_count", self.group_count, "must be from 1 to 16")?;
        let has_room = (self.group_count..=GROUPS_MAX).contains(&self.replicas_max);
        check(has_room, "replicas_max", self.replicas_max, "must be from group_count to 16")?;
        check(
            (1 << 20..=1 << 30).contains(&self.segment_bytes) && self.segment_bytes.is_multiple_of(1 << 20),
            "segment_bytes",
            self.segment_bytes,
            "must be a whole number of MiB, from 1 MiB to 1 GiB",
        )?;
        for listen in self.group_listen.iter().flatten().chain([&self.listen]) {
            let key = if self.group_listen.is_some() { "group_listen" } else { "listen" };
            check(listen.port() != 0, key, listen, "choose a port, which the other nodes then record")?;
        }
        if let Some(port) = self.advertise.as_ref().and_then(|address| address.port) {
            stepped("advertise", port, self.group_count - 1)?;
        }
        let paths = absolute(&self.birth_mark_file).ok().zip(absolute(&self.shared.data_dir).ok());
        check(
            !paths.is_some_and(|(mark, data)| mark.starts_with(data) && !mark.iter().any(|part| part == "..")),
            "birth_mark_file",
            self.birth_mark_file.display(),
            "keep it outside data_dir, or the mark is missing whenever the data is",
        )
    }

    pub(super) fn placeholder(&self, slot: usize) -> GroupIdentity {
        let raft = self.seeds[0].clone();
        let member = MemberConfig { raft_id: 1, replica: Uuid::nil(), broker: self.client_address(&raft, slot), raft };
        GroupIdentity {
            name: group_name(slot),
            id: Uuid::from_u128(slot as u128),
            raft_id: 1,
            slot,
            preferred_leader: None,
            listen: None,
            advertise: None,
            members: vec![member],
        }
    }

    /// Returns the `host:port` that the node with the Raft address `own_seed` advertises to the
    /// clients of the group in `slot`.
    pub fn client_address(&self, own_seed: &str, slot: usize) -> String {
        let seed_host = own_seed.rsplit_once(':').map_or(own_seed, |(host, _)| host);
        let host = self.advertise.as_ref().map_or(seed_host, |address| &address.host);
        let after = |first: u16| usize::from(first) + PORT_STEP * slot;
        // A port above 65535 stays in the text, and the check of the group refuses it.
        let port = match (self.advertise.as_ref().and_then(|address| address.port), self.listen_of(slot)) {
            (Some(first), _) => after(first),
            (None, Ok(listen)) => usize::from(listen.port()),
            (None, Err(_)) => after(self.listen.port()),
        };
        format!("{host}:{port}")
    }

    /// Returns the Raft address that the config gives to this node if it is no seed.
    pub fn raft_address(&self) -> Option<String> {
        let port = self.shared.raft_listen.port();
        let of_clients = || self.advertise.as_ref().map(|address| format!("{}:{port}", address.host));
        self.raft_advertise.as_ref().map(|address| address.or_port(port)).or_else(of_clients)
    }

    /// Returns the Raft addresses that a member may have now, the likeliest first. `recorded` is
    /// the address in its identity file.
    pub fn raft_candidates(&self, recorded: &str) -> Vec<String> {
        // The `advertise` of a seed may be meant for clients alone.
        let of_keys = self.raft_address().filter(|_| !self.is_seed(recorded));
        let others = self.seeds.iter().cloned().chain(of_keys).filter(|address| address != recorded);
        std::iter::once(recorded.to_owned()).chain(others).collect()
    }

    /// Returns a member's present Raft address. `found` is the first of [`Self::raft_candidates`]
    /// that leads to the member. `raft_advertise` needs no such proof, because a node behind a NAT
    /// may be unable to reach itself.
    pub fn present_raft_address(&self, recorded: &str, found: Option<String>) -> String {
        let known = found.unwrap_or_else(|| recorded.to_owned());
        let stated = self.raft_advertise.as_ref().filter(|_| !self.is_seed(&known));
        stated.map_or(known, |address| address.or_port(self.shared.raft_listen.port()))
    }

    fn is_seed(&self, address: &str) -> bool {
        self.seeds.iter().any(|seed| seed == address)
    }

    /// Whether the config names the host that clients are told. Otherwise that is the seed's host.
    pub fn advertises(&self) -> bool {
        self.advertise.is_some()
    }

    pub(super) fn listen_of(&self, slot: usize) -> Result<SocketAddr, ConfigError> {
        let Some(all) = &self.group_listen else {
            return Ok(SocketAddr::new(self.listen.ip(), stepped("listen", self.listen.port(), slot)?));
        };
        let mend = format!("list an address for each of the node's groups: number {} has none", slot + 1);
        check(slot < all.len(), "group_listen", format!("{all:?}"), &mend)?;
        Ok(all[slot])
    }

    pub(super) fn listeners_of(&self, slot: usize) -> Result<BTreeMap<String, ListenerConfig>, ConfigError> {
        let mut listeners = self.listeners.clone();
        for (name, ListenerConfig { listen, advertise }) in &mut listeners {
            let first = listen.port();
            listen.set_port(stepped(&format!("listeners.{name}.listen"), first, slot)?);
            let key = format!("listeners.{name}.advertise");
            let told = parse_address(&key, advertise)?;
            *advertise = format!("{}:{}", told.host, stepped(&key, told.port.unwrap_or(first), slot)?);
        }
        Ok(listeners)
    }

    /// Returns the config's own keys, with their defaults.
    pub(super) fn keys(&self) -> SeedKeys {
        let text = |it: &HostPort| it.port.map_or_else(|| it.host.clone(), |port| it.or_port(port));
        SeedKeys {
            seeds: self.seeds.clone(),
            name: Some(self.name.clone()),
            zone: self.zone.clone(),
            site: self.site.clone(),
            fixed_replicas: self.fixed_replicas,
            replicas_max: Some(self.replicas_max),
            birth_mark_file: Some(self.birth_mark_file.clone()),
            group_count: Some(self.group_count),
            segment_bytes: Some(self.segment_bytes),
            listen: self.group_listen.is_none().then_some(self.listen),
            group_listen: self.group_listen.clone(),
            advertise: self.advertise.as_ref().map(text),
            raft_advertise: self.raft_advertise.as_ref().map(text),
            listeners: self.listeners.clone(),
            join: self.join.map(|word| word.to_string()),
            adopt: self.adopt.clone(),
        }
    }
}

/// Parses the keys that a listed config has too, with the defaults of a seeded config.
fn shared(
    mut keys: toml::Table,
    seeds: &[HostPort],
    ip: IpAddr,
    file: Option<&Path>,
) -> Result<BrokerConfig, ConfigError> {
    for (key, placeholder) in [
        ("cluster_id", Uuid::nil().to_string().into()),
        ("node_id", 1.into()),
        ("groups", toml::Value::Array(Vec::new())),
    ] {
        if keys.insert(key.to_owned(), placeholder).is_some() {
            let mend = "the seeds decide the ids and groups: remove one of the two. To give seeds to an existing \
                        node, keep its old config in another file, and set adopt to that file's path";
            return Err(conflict("seeds", key, mend));
        }
    }
    if !keys.contains_key("data_dir") {
        return Err(ConfigError::Missing { key: "data_dir", mend: "name the folder for this node's data" });
    }
    let raft_port = seeds[0].port.unwrap_or(RAFT_PORT);
    if !keys.contains_key("raft_listen") && seeds.iter().any(|seed| seed.port.unwrap_or(RAFT_PORT) != raft_port) {
        let mend = "the seeds have different ports, so name the address (ip:port) that this node listens on";
        return Err(ConfigError::Missing { key: "raft_listen", mend });
    }
    let mut namesrv: Vec<String> = Vec::new();
    for address in seeds.iter().map(|seed| format!("{}:{NAMESRV_PORT}", seed.host)) {
        if !namesrv.contains(&address) {
            namesrv.push(address);
        }
    }
    keys.entry("namesrv").or_insert(namesrv.into());
    keys.entry("raft_listen").or_insert(SocketAddr::new(ip, raft_port).to_string().into());
    keys.entry("http_listen").or_insert(SocketAddr::new(ip, HTTP_PORT).to_string().into());
    let names_mode = keys.get("acl").is_some_and(|acl| acl.get("initial_mode").is_some());
    let mut config: BrokerConfig = deserialize(keys, file)?;
    if !names_mode && !config.insecure && config.names_secret() {
        config.acl.initial_mode = Mode::Enforce;
    }
    Ok(config)
}

fn parse_seeds(texts: &[String]) -> Result<Vec<HostPort>, ConfigError> {
    let mend = "list the 1 to 9 nodes that found the cluster";
    check((1..=MEMBERS_MAX).contains(&texts.len()), "seeds", format!("a list of {}", texts.len()), mend)?;
    let mut seeds: Vec<HostPort> = Vec::new();
    for text in texts {
        let seed = parse_address("seeds", text)?;
        let is_new = seeds.iter().all(|other| other.or_port(RAFT_PORT) != seed.or_port(RAFT_PORT));
        check(is_new, "seeds", format!("{texts:?}"), &format!("{text} stands there twice: list each node once"))?;
        seeds.push(seed);
    }
    Ok(seeds)
}

fn parse_address(key: &str, text: &str) -> Result<HostPort, ConfigError> {
    let mend = "expected a host or host:port that others can connect to, such as 10.0.0.1, mq-1:10912 or [fd00::1]";
    HostPort::parse(text).ok_or_else(|| bad_value(key, format!("{text:?}"), mend))
}

fn parse_join(word: &str) -> Result<JoinWord, ConfigError> {
    let mend = "write \"add\", or the token that the waiting node logs, such as \"replace-1a2b3c4d\"";
    word.parse().map_err(|()| bad_value("join", format!("{word:?}"), mend))
}

fn mark_file(named: Option<PathBuf>, config_file: Option<&Path>) -> Result<PathBuf, ConfigError> {
    let beside_config = config_file.map(|file| {
        let mut path = file.as_os_str().to_owned();
        path.push(".born");
        PathBuf::from(path)
    });
    let mend = "without a config file, name a file that outlives this process and is not on the disk of data_dir";
    named.or(beside_config).ok_or(ConfigError::Missing { key: "birth_mark_file", mend })
}

fn default_ip(seeds: &[HostPort]) -> IpAddr {
    let has_ipv6 = seeds.iter().any(|seed| seed.ip().is_some_and(|ip| ip.is_ipv6()));
    match (seeds.iter().all(HostPort::is_loopback), has_ipv6) {
        (true, false) => seeds[0].ip().filter(|_| seeds.len() == 1).unwrap_or(Ipv4Addr::LOCALHOST.into()),
        (true, true) => Ipv6Addr::LOCALHOST.into(),
        (false, false) => Ipv4Addr::UNSPECIFIED.into(),
        (false, true) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Returns the port of the group in `slot`, given the port of the `first` group.
fn stepped(key: &str, first: u16, slot: usize) -> Result<u16, ConfigError> {
    let mend = "each further group adds 10 to this port, which passes 65535: choose a lower port";
    u16::try_from(usize::from(first) + PORT_STEP * slot).map_err(|_| bad_value(key, first.to_string(), mend))
}

fn bad_value(key: &str, value: String, mend: &str) -> ConfigError {
    ConfigError::Value { key: key.to_owned(), value, mend: mend.to_owned() }
}

fn conflict(first: &str, second: &str, mend: &str) -> ConfigError {
    ConfigError::Conflict { first: first.to_owned(), second: second.to_owned(), mend: mend.to_owned() }
}

/// Renames keys such as `groups[1].listen` in an error. A seeded config has them at its top level.
pub(super) fn without_group_prefix(mut error: ConfigError) -> ConfigError {
    let keys = match &mut error {
        ConfigError::Value { key, .. } => vec![key],
        ConfigError::Conflict { first, second, .. } => vec![first, second],
        _ => Vec::new(),
    };
    for key in keys {
        if let Some((_, own)) = key.split_once("].")
            && (own.starts_with("listen") || own == "advertise")
        {
            *key = own.to_owned();
        }
    }
    error
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::config::NodeSettings;

    const THREE: &str = "seeds = ['10.0.0.1', '10.0.0.2', 'MQ-3']\ncluster_secret_file = '/etc/secret'";

    pub(in crate::config) fn seeded(lines: &str) -> Result<SeededConfig, String> {
        let table = format!("data_dir = '/tmp/data'\n{lines}").parse().unwrap();
        match NodeSettings::from_table(table, Some(Path::new("/etc/mq.toml"))).map_err(|error| error.to_string())? {
            NodeSettings::Seeded(config) => Ok(config),
            NodeSettings::Listed(_) => panic!("the config has no seeds"),
        }
    }

    #[test]
    fn a_few_lines_give_a_secure_node_with_the_usual_ports() {
        let config = seeded(THREE).unwrap();
        assert_eq!(config.seeds, ["10.0.0.1:10912", "10.0.0.2:10912", "mq-3:10912"]);
        assert_eq!(config.shared.namesrv, ["10.0.0.1:9876", "10.0.0.2:9876", "mq-3:9876"]);
        assert_eq!((config.group_count, config.shared.acl.initial_mode), (3, Mode::Enforce));
        assert_eq!(config.birth_mark_file, Path::new("/etc/mq.toml.born"));
        assert_eq!(config.shared.raft_listen.to_string(), "0.0.0.0:10912");
        assert_eq!(config.listen_of(2).unwrap().to_string(), "0.0.0.0:10931");
        assert_eq!(config.client_address(&config.seeds[2], 1), "mq-3:10921");
        assert_eq!(config.raft_address(), None);
    }

    #[test]
    fn the_defaults_follow_the_seeds_and_yield_to_keys() {
        let http = |lines: &str| seeded(lines).unwrap().shared.http_listen.to_string();
        let nine = Vec::from_iter((1..=9).map(|n| format!("10.0.0.{n}")));
        assert_eq!(seeded(&format!("seeds = {nine:?}\ninsecure = true")).unwrap().shared.namesrv.len(), 9);
        assert_eq!(http("seeds = ['localhost']"), "127.0.0.1:5557");
        assert_eq!(http("seeds = ['::1']"), "[::1]:5557");
        assert_eq!(http("seeds = ['fd00::1']\ninsecure = true"), "[::]:5557");
        assert_eq!(http(&format!("{THREE}\nlisten = '10.0.0.2:7000'")), "10.0.0.2:5557");
        for line in ["insecure = true", "acl.initial_mode = 'off'"] {
            assert_eq!(seeded(&format!("{THREE}\n{line}")).unwrap().shared.acl.initial_mode, Mode::Off);
        }
        let outside = "advertise = 'mq-4:7000'\nlisteners.x = { listen = '0.0.0.0:20911', advertise = 'out:1' }";
        let config = seeded(&format!("{THREE}\n{outside}")).unwrap();
        assert_eq!(config.client_address("a:1", 2), "mq-4:7020");
        assert_eq!(config.raft_address().unwrap(), "mq-4:10912");
        let listener = &config.listeners_of(1).unwrap()["x"];
        assert_eq!((listener.listen.port(), listener.advertise.as_str()), (20_921, "out:11"));
        let config = seeded("seeds = ['127.0.0.1']\ngroup_listen = ['127.0.0.1:5', '127.0.0.1:8']").unwrap();
        assert_eq!((config.group_count, config.client_address("127.0.0.1:1", 1).as_str()), (2, "127.0.0.1:8"));
    }

    /// A change of `advertise` for the clients must not move a node's Raft address.
    #[test]
    fn a_member_moves_only_on_proof_or_by_raft_advertise() {
        let config = seeded("seeds = ['a', 'b']\ninsecure = true\nadvertise = 'public'").unwrap();
        assert_eq!(config.raft_candidates("b:10912"), ["b:10912", "a:10912"]);
        assert_eq!(config.raft_candidates("d:10912"), ["d:10912", "a:10912", "b:10912", "public:10912"]);
        assert_eq!(config.present_raft_address("d:10912", None), "d:10912");
        assert_eq!(config.present_raft_address("d:10912", Some("a:10912".to_owned())), "a:10912");
        let config = seeded("seeds = ['a', 'b']\ninsecure = true\nraft_advertise = 'nat:7'").unwrap();
        assert_eq!(config.present_raft_address("d:10912", None), "nat:7");
        assert_eq!(config.present_raft_address("b:10912", None), "b:10912");
    }

    #[test]
    fn each_bad_key_is_named() {
        let with = |line: &str| format!("{THREE}\n{line}");
        for (lines, words) in [
            ("seeds = []".to_owned(), "key seeds"),
            ("seeds = ['a', 'A:10912']".to_owned(), "twice"),
            ("seeds = ['0.0.0.0']".to_owned(), "key seeds"),
            ("seeds = ['127.0.0.1:1', '127.0.0.1:2']".to_owned(), "key raft_listen"),
            ("seeds = ['10.0.0.1']".to_owned(), "cluster_secret_file"),
            (with("node_id = 1"), "adopt"),
            (with("name = 'a b'"), "key name"),
            (with("zone = 'a b'"), "key zone"),
            (with("site = 'a b'"), "key site"),
            (with("group_count = 0"), "key group_count"),
            (with("group_count = 17"), "key group_count"),
            (with("segment_bytes = 1048577"), "key segment_bytes"),
            (with("listen = '0.0.0.0:65530'"), "key listen"),
            (with("listen = '0.0.0.0:10902'"), "raft_listen and listen"),
            (with("advertise = 'a:65530'"), "key advertise"),
            (with("group_listen = []"), "key group_count"),
            (with("group_count = 2\ngroup_listen = ['0.0.0.0:1']"), "key group_listen"),
            (with("join = 'replace'"), "token"),
            (with("birth_mark_file = '/tmp/data/mark'"), "outside data_dir"),
            (with("retention_ms = 1"), "key retention_ms"),
        ] {
            let error = seeded(&lines).unwrap_err();
            assert!(error.contains(words), "{lines}: {error}");
        }
    }
}

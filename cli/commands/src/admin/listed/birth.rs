//! `ledgermq admin birth`: creates the configs and data folders of all nodes of a new cluster at
//! once. One process must be able to reach all the folders. In a container cluster, the command
//! runs before the brokers at every start, with the volumes of all nodes mounted.
//!
//! ```text
//! no node has a broker.toml   new cluster: generate ids, create replicas, then write the configs
//! some nodes have one         existing cluster: update their settings; empty folders stay empty
//! ```
//! Whether the cluster is new is decided from all volumes, never from one empty volume. A node that
//! lost its volume has forgotten its vote and the entries it acknowledged, so it must not return
//! under its old identity. It gets no config, and its broker refuses to start.
//!
//! With `--secrets`, the cluster has users and TLS. An existing cluster can get its secrets later.
//! After that they must never be removed or changed, because the users' passwords are encrypted
//! with them.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_bootstrap::config::{
    BrokerConfig, GROUPS_MAX, GroupConfig, ListenerConfig, MEMBERS_MAX, MemberConfig, vip,
};
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::GroupFormat;
use ledgermq_dledger::log::meta::{LEVEL, MetaFile};
use serde::Deserialize;
use uuid::Uuid;

use super::create::create_replica;
use super::node_config::write_config;
use super::vip_clashes::Listeners;
use crate::secrets::{FIRST_USER, Secrets};
use crate::terminal::{note, say};

/// Port for Raft traffic. It is the same on every node, because each node has its own host.
const RAFT_PORT: u16 = 10_912;
const HTTP_PORT: u16 = 5_557;

/// Client port of the first group; each further group adds [`GROUP_STEP`]. The gap leaves each
/// group's VIP port (client port minus 2) free.
const GROUP_PORT: u16 = 10_911;
const GROUP_STEP: u16 = 10;

/// Port offset of named listeners: the n-th listens on the group's port plus n times this step.
const LISTENER_STEP: u16 = 10_000;

/// The lowest data format level at which a Raft group can store users.
const USERS_LEVEL: u32 = 2;

/// Arguments of `admin birth`.
#[derive(Debug, Clone, Args)]
pub(crate) struct BirthArgs {
    /// TOML file that describes the new cluster. It has `groups` (the broker names), `segment_mib`,
    /// `[settings]` (copied into every broker.toml), and one `[[nodes]]` table per node with
    /// `folder`, `host` and `listeners`
    #[arg(value_name = "FILE")]
    plan: PathBuf,
    /// Folder for the cluster's secrets. With this option, the cluster requires users and rights,
    /// and offers TLS. The first run generates the cluster secret, a CA and the password of the
    /// user admin in the folder. All servers must see the folder at the same path
    #[arg(long, value_name = "FOLDER")]
    secrets: Option<PathBuf>,
    /// Host name to advertise to clients. It replaces the host in all `listeners` addresses of the
    /// plan file
    #[arg(long, value_name = "HOST", requires = "secrets")]
    public_host: Option<String>,
}

/// Contents of the cluster plan file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Plan {
    /// Names of the Raft groups to create. Every node holds a replica of each group, and the
    /// groups' preferred leaders are spread over the nodes.
    groups: Vec<String>,
    /// Size of a log segment in MiB. It is the same on all replicas and can never be changed.
    #[serde(default = "segment_mib")]
    segment_mib: u64,
    /// Settings written to the broker.toml of every node.
    #[serde(default)]
    settings: toml::Table,
    nodes: Vec<NodePlan>,
    /// Folder for the cluster's secret files, as given with `--secrets`.
    #[serde(skip)]
    secrets: Option<PathBuf>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodePlan {
    /// Mount point of the node's volume, both in this process and in the node's own container.
    folder: PathBuf,
    /// Host name or address at which other nodes, and clients in the same network, reach the node.
    host: String,
    /// The `host:port` that clients are told for the first Raft group, by listener name. Each
    /// further group adds 10 to the port.
    #[serde(default)]
    listeners: BTreeMap<String, String>,
}

fn segment_mib() -> u64 {
    64
}

/// Contents of a node's folder.
enum NodeFolder {
    Nothing,
    Node(Box<BrokerConfig>),
}

/// Runs the subcommand.
pub(crate) fn run(args: &BirthArgs) -> Result<()> {
    let mut plan = Plan::read(&args.plan)?;
    plan.secrets = args
        .secrets
        .as_deref()
        .map(std::path::absolute)
        .transpose()
        .context("cannot use --secrets: its path cannot be made absolute")?;
    if let Some(host) = &args.public_host {
        plan.nodes.iter_mut().for_each(|node| node.publish_at(host));
    }
    let found: Vec<NodeFolder> = plan.nodes.iter().map(NodePlan::look).collect::<Result<_>>()?;
    plan.prepare_secrets(&found)?;
    if found.iter().all(|it| matches!(it, NodeFolder::Nothing)) {
        plan.create()?;
        say(format_args!("a new cluster: {} nodes with {} each", plan.nodes.len(), plan.groups.join(", ")));
        return Ok(());
    }
    let mut configs = Vec::new();
    for (n, found) in found.into_iter().enumerate() {
        let NodePlan { folder, host, .. } = &plan.nodes[n];
        match found {
            NodeFolder::Node(old) => {
                let config = plan.config(n, old.cluster_id, plan.with_listeners(n, old.groups))?;
                ensure!(
                    old.cluster_secret_file.is_none() || config.cluster_secret_file.is_some(),
                    "{host} has a cluster secret, and cannot read the stored users without that secret: pass \
                     --secrets again"
                );
                write_config(&folder.join("broker.toml"), &config)?;
                say(format_args!("{host} already exists: its settings are up to date"));
                configs.push(config);
            }
            NodeFolder::Nothing => note(format_args!(
                "{host} has lost its folder {}: the other nodes continue without it. It has forgotten its vote, so \
                 it must not return under its old identity: create new replicas with `ledgermq admin group join`, \
                 then replace each old one with `ledgermq admin raft replace`",
                folder.display()
            )),
        }
    }
    plan.finish(&configs)
}

/// Fails if an existing node, whose config is `old`, could not work with newly generated cluster
/// secrets.
pub(crate) fn check_may_get_secrets(old: &BrokerConfig) -> Result<()> {
    if let Some(file) = &old.cluster_secret_file {
        bail!(
            "the cluster already uses the secret {}, and a newly generated secret could not decrypt the stored \
             passwords: restore the folder with the secrets",
            file.display()
        );
    }
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    for group in &old.groups {
        let level = MetaFile::peek(&fs, &old.data_dir.join(&group.name))?.format.level;
        ensure!(
            level >= USERS_LEVEL,
            "{} cannot store users yet: start the cluster without secrets, and run `ledgermq admin upgrade finish`",
            group.name
        );
    }
    Ok(())
}

impl Plan {
    fn read(path: &Path) -> Result<Plan> {
        let plan: Plan = ledgermq_loader::read(path)?;
        let (nodes, groups) = (plan.nodes.len(), plan.groups.len());
        ensure!((1..=MEMBERS_MAX).contains(&nodes), "the plan has {nodes} nodes: expected 1 to {MEMBERS_MAX}");
        ensure!((1..=GROUPS_MAX).contains(&groups), "the plan has {groups} groups: expected 1 to {GROUPS_MAX}");
        ensure!((1..=1024).contains(&plan.segment_mib), "segment_mib is {}: expected 1 to 1024", plan.segment_mib);
        Ok(plan)
    }

    /// Returns the wildcard address with `port`. It takes IPv6 too if any node's host needs that.
    fn everywhere(&self, port: u16) -> SocketAddr {
        let has_ipv6 = self.nodes.iter().any(|node| node.host.contains(':'));
        if has_ipv6 { (Ipv6Addr::UNSPECIFIED, port).into() } else { (Ipv4Addr::UNSPECIFIED, port).into() }
    }

    /// Creates all nodes. The configs are written last, so that no broker can start on the
    /// leftovers of an interrupted run.
    fn create(&self) -> Result<()> {
        let cluster_id = Uuid::new_v4();
        let groups: Vec<GroupConfig> = (0..self.groups.len()).map(|group| self.draw(group)).collect();
        let of_node = |n: usize| {
            let own = groups.iter().map(|group| GroupConfig { raft_id: n as u64 + 1, ..group.clone() });
            self.config(n, cluster_id, self.with_listeners(n, own.collect()))
        };
        let configs: Vec<BrokerConfig> = (0..self.nodes.len()).map(of_node).collect::<Result<_>>()?;
        let format = GroupFormat { segment_size: self.segment_mib << 20, level: LEVEL };
        for config in &configs {
            let data = &config.data_dir;
            std::fs::create_dir_all(data).with_context(|| format!("cannot create {}", data.display()))?;
            vip::reserve(config).with_context(|| format!("cannot write to {}", data.display()))?;
            for group in &config.groups {
                create_replica(config, group, format)
                    .with_context(|| format!("cannot create the replica of group {}", group.name))?;
            }
        }
        for (node, config) in self.nodes.iter().zip(&configs) {
            write_config(&node.folder.join("broker.toml"), config)?;
        }
        self.finish(&configs)
    }

    fn secrets(&self) -> Option<Secrets<'_>> {
        self.secrets.as_deref().map(Secrets)
    }

    /// Generates the cluster's secret files, if `--secrets` was given and they do not exist yet.
    fn prepare_secrets(&self, found: &[NodeFolder]) -> Result<()> {
        let Some(secrets) = self.secrets().filter(|secrets| !secrets.exist()) else { return Ok(()) };
        for folder in found {
            if let NodeFolder::Node(old) = folder {
                check_may_get_secrets(old)?;
            }
        }
        secrets.draw()?;
        say(format_args!("the password of the user {FIRST_USER} is in {}", secrets.credentials().display()));
        Ok(())
    }

    /// Warns about clashing ports. If the cluster has secrets, also writes its TLS certificate and
    /// the name servers' config. The certificate is rewritten at each run, because the addresses
    /// may have changed.
    fn finish(&self, configs: &[BrokerConfig]) -> Result<()> {
        Listeners::of_configs(configs).warn();
        let (Some(secrets), Some(first)) = (self.secrets(), configs.first()) else { return Ok(()) };
        let addresses = self.nodes.iter().flat_map(|node| node.listeners.values()).chain(&first.namesrv);
        let hosts = addresses.filter_map(|address| Some(address.rsplit_once(':')?.0.trim_matches(['[', ']'])));
        secrets.certify(
            hosts.chain(self.nodes.iter().map(|node| node.host.trim_matches(['[', ']']))).map(str::to_owned),
        )?;
        secrets.configure_namesrvs(first)
    }

    /// Generates the ids of a new Raft group and returns the group's config as its first member
    /// uses it.
    fn draw(&self, group: usize) -> GroupConfig {
        let port = group_port(group);
        let member = |(raft_id, node): (u64, &NodePlan)| MemberConfig {
            raft_id,
            replica: Uuid::new_v4(),
            raft: node.address(RAFT_PORT),
            broker: node.address(port),
        };
        GroupConfig {
            name: self.groups[group].clone(),
            id: Uuid::new_v4(),
            raft_id: 1,
            listen: self.everywhere(port),
            advertise: None,
            preferred_leader: Some((group % self.nodes.len()) as u64 + 1),
            flush: None,
            listeners: BTreeMap::new(),
            members: (1..).zip(&self.nodes).map(member).collect(),
        }
    }

    /// Sets the advertised addresses and listeners of node `n`'s groups from the plan. Groups that
    /// are not in the plan stay unchanged.
    fn with_listeners(&self, n: usize, mut groups: Vec<GroupConfig>) -> Vec<GroupConfig> {
        let node = &self.nodes[n];
        for (at, name) in self.groups.iter().enumerate() {
            let Some(group) = groups.iter_mut().find(|group| group.name == *name) else { continue };
            let port = group_port(at);
            group.advertise = Some(node.address(port));
            let listener = |(n, (name, first)): (u16, (&String, &String))| {
                let told = match first.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>())) {
                    Some((host, Ok(first))) => format!("{host}:{}", first.saturating_add(port - GROUP_PORT)),
                    // Pass a malformed address on unchanged: config validation rejects it and names
                    // the key.
                    _ => first.clone(),
                };
                let listen = self.everywhere(port.saturating_add(n.saturating_mul(LISTENER_STEP)));
                (name.clone(), ListenerConfig { listen, advertise: told })
            };
            group.listeners = (1..).zip(&node.listeners).map(listener).collect();
        }
        groups
    }

    /// Builds the config of node `n` from the settings in the plan file and the generated values,
    /// such as ids and addresses.
    fn config(&self, n: usize, cluster_id: Uuid, groups: Vec<GroupConfig>) -> Result<BrokerConfig> {
        let node = &self.nodes[n];
        let data_dir = node.folder.join("data");
        let data_dir =
            data_dir.to_str().with_context(|| format!("the path {} is not valid UTF-8", node.folder.display()))?;
        let mut keys = ledgermq_loader::settings(self.settings.clone()).context("cannot use [settings]")?;
        for (key, value) in [
            ("cluster_id", cluster_id.to_string().into()),
            ("node_id", toml::Value::Integer(n as i64 + 1)),
            ("data_dir", data_dir.into()),
            ("raft_listen", self.everywhere(RAFT_PORT).to_string().into()),
            ("http_listen", self.everywhere(HTTP_PORT).to_string().into()),
            ("groups", toml::Value::Array(Vec::new())),
        ] {
            ensure!(
                keys.insert(key.to_owned(), value).is_none(),
                "settings.{key} is set automatically: remove it from the plan file"
            );
        }
        let config: BrokerConfig =
            keys.try_into().context("[settings] has a key or value that is not valid in broker.toml")?;
        let mut config = BrokerConfig { groups, ..config };
        if let Some(secrets) = self.secrets() {
            secrets.secure(&mut config);
        }
        // Skip the check for unprotected public addresses here: `ledgermq broker` makes it at
        // startup, where `--insecure` can be passed.
        BrokerConfig { insecure: true, ..config.clone() }.validate()?;
        Ok(config)
    }
}

impl NodePlan {
    /// Returns `host:port` for one of the node's ports.
    fn address(&self, port: u16) -> String {
        format!("{}:{port}", bracketed(&self.host))
    }

    /// Replaces the host in each listener's address.
    fn publish_at(&mut self, host: &str) {
        for address in self.listeners.values_mut() {
            if let Some((_, port)) = address.rsplit_once(':') {
                *address = format!("{}:{port}", bracketed(host));
            }
        }
    }

    fn look(&self) -> Result<NodeFolder> {
        let path = self.folder.join("broker.toml");
        if path.try_exists().with_context(|| format!("cannot read {}", path.display()))? {
            return Ok(NodeFolder::Node(Box::new(ledgermq_loader::read(&path)?)));
        }
        if self.folder.join("data").try_exists().with_context(|| format!("cannot read {}", self.folder.display()))? {
            bail!(
                "{} holds data but no broker.toml: creation of the cluster was cut short before any broker could \
                 start. Remove the folders (volumes) of all nodes and start again",
                self.folder.display()
            );
        }
        Ok(NodeFolder::Nothing)
    }
}

fn group_port(group: usize) -> u16 {
    GROUP_PORT + GROUP_STEP * u16::try_from(group).expect("at most 16 groups")
}

/// Returns a host as it stands before a port: an IPv6 address gets brackets.
fn bracketed(host: &str) -> String {
    if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() }
}

#[cfg(test)]
mod tests {
    use ledgermq_security::Mode;

    use super::*;

    const PLAN: &str = r#"
        groups = ["broker-a", "broker-b"]
        segment_mib = 1
        settings.retention_ms = 5000
        nodes = [
            { folder = "DIR/1", host = "broker-1", listeners.external = "127.0.0.1:10911" },
            { folder = "DIR/2", host = "broker-2", listeners.external = "127.0.0.1:11911" },
        ]
    "#;

    struct Cluster(tempfile::TempDir);

    impl Cluster {
        fn start(&self, change: (&str, &str)) -> Result<()> {
            self.start_at(None, change)
        }

        /// Runs `admin birth` on the test plan, with the text `change.0` replaced by `change.1`.
        /// With a `public_host`, also passes `--secrets`.
        fn start_at(&self, public_host: Option<&str>, change: (&str, &str)) -> Result<()> {
            let plan = self.0.path().join("cluster.toml");
            let text = PLAN.replace("DIR", self.0.path().to_str().unwrap()).replace(change.0, change.1);
            std::fs::write(&plan, text).unwrap();
            let secrets = public_host.map(|_| self.0.path().join("secrets"));
            run(&BirthArgs { plan, secrets, public_host: public_host.map(str::to_owned) })
        }

        fn config(&self, node: u64) -> BrokerConfig {
            let path = self.0.path().join(node.to_string()).join("broker.toml");
            toml::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
        }
    }

    /// The nodes of a new cluster must know each other and advertise their own addresses.
    #[test]
    fn a_new_cluster_is_born_and_later_keeps_its_identity() {
        let cluster = Cluster(tempfile::tempdir().unwrap());
        cluster.start(("", "")).unwrap();
        let (one, two) = (cluster.config(1), cluster.config(2));
        assert_eq!((one.cluster_id, &one.groups[1].members), (two.cluster_id, &two.groups[1].members));
        let second = &two.groups[1];
        assert_eq!((second.raft_id, second.preferred_leader, two.retention_ms), (2, Some(2), 5_000));
        assert_eq!(second.advertised(), "broker-2:10921");
        assert_eq!(second.member(1).unwrap().raft, "broker-1:10912");
        let outside = &second.listeners["external"];
        assert_eq!((outside.listen.port(), outside.advertise.as_str()), (20_921, "127.0.0.1:11921"));
        assert!(cluster.0.path().join("2/data/broker-b/meta").is_file());

        cluster.start(("5000", "6000")).unwrap();
        assert_eq!(cluster.config(1), BrokerConfig { retention_ms: 6_000, ..one });
    }

    /// A cluster that serves other machines must enforce rights from its first start. Its secrets
    /// must never change afterwards, because the stored passwords are encrypted with them.
    #[test]
    fn a_public_cluster_gets_secrets_and_keeps_them() {
        let cluster = Cluster(tempfile::tempdir().unwrap());
        cluster.start(("", "")).unwrap();
        cluster.start_at(Some("192.0.2.7"), ("", "")).unwrap();
        let config = cluster.config(2);
        assert_eq!(config.acl.initial_mode, Mode::Enforce);
        assert_eq!(config.groups[1].listeners["external"].advertise, "192.0.2.7:11921");
        config.validate().expect("the node needs no --insecure");

        let file = config.cluster_secret_file.unwrap();
        let secret = std::fs::read(&file).unwrap();
        cluster.start_at(Some("mq.example.com"), ("", "")).unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), secret);
        assert!(cluster.start(("", "")).unwrap_err().to_string().contains("pass --secrets again"));
        std::fs::remove_file(file).unwrap();
        assert!(cluster.start_at(Some("192.0.2.7"), ("", "")).unwrap_err().to_string().contains("restore"));
    }

    /// Old RocketMQ clients must reach the VIP ports of the Docker Compose cluster, both from its
    /// network and from its host. That cluster also adopts the volumes of this plan.
    #[test]
    fn the_compose_cluster_has_room_for_each_vip_port_and_maps_it() {
        let plan: Plan = toml::from_str(include_str!("../../../../../tests/data/birth-plan.toml")).unwrap();
        let compose = include_str!("../../../../../docker-compose.yml");
        let public = include_str!("../../../../../docker/public.yml").replace("${LEDGERMQ_HOST}", "127.0.0.1");
        let config = |n: usize| {
            let groups = (0..plan.groups.len()).map(|at| GroupConfig { raft_id: n as u64 + 1, ..plan.draw(at) });
            plan.config(n, Uuid::nil(), plan.with_listeners(n, groups.collect())).unwrap()
        };
        let configs: Vec<BrokerConfig> = (0..plan.nodes.len()).map(config).collect();
        assert_eq!(Listeners::of_configs(&configs).clashes(), [""; 0]);
        for group in configs.iter().flat_map(|config| &config.groups) {
            let ListenerConfig { listen, advertise } = &group.listeners["external"];
            let on_host = vip::address_of(advertise.parse().unwrap()).unwrap();
            let mapping = format!("{on_host}:{}", vip::port_of(listen.port()).unwrap());
            assert!(compose.contains(&mapping), "docker-compose.yml lacks {mapping}");
            assert!(public.contains(&mapping), "docker/public.yml lacks {mapping}");
        }
    }

    /// A node that lost its folder must not be recreated under its old identity. It has forgotten
    /// its Raft vote, so acknowledged messages could be lost.
    #[test]
    fn a_node_that_lost_its_folder_gets_no_other_one() {
        let cluster = Cluster(tempfile::tempdir().unwrap());
        cluster.start(("", "")).unwrap();
        let lost = cluster.0.path().join("2");
        std::fs::remove_dir_all(&lost).unwrap();
        std::fs::create_dir(&lost).unwrap();
        cluster.start(("", "")).expect("the other nodes continue");
        assert_eq!(std::fs::read_dir(&lost).unwrap().count(), 0);
    }

    #[test]
    fn what_is_no_cluster_is_refused() {
        let cluster = Cluster(tempfile::tempdir().unwrap());
        let refused = |change| format!("{:#}", cluster.start(change).unwrap_err());
        assert!(refused(("retention_ms", "retention")).contains("retention"));
        assert!(refused(("retention_ms", "node_id")).contains("settings.node_id"));
        assert!(refused(("127.0.0.1:11911", "nowhere")).contains("listeners.external.advertise"));
        std::fs::create_dir_all(cluster.0.path().join("2/data")).unwrap();
        assert!(refused(("", "")).contains("cut short"));
    }
}

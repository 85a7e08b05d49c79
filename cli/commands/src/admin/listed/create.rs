//! `ledgermq admin group draw` and `create`: create a Raft group, either in a running cluster or as
//! the first group of a new one.
//!
//! ```text
//! draw:   generates group id, replica ids, constants and members --> FILE
//! create: FILE, copied to each node --> folder with a synced identity, group added to the config
//! ```
//! The ids of the group and its replicas are generated once, by `draw`, and never by a broker.
//! Otherwise a node that lost its disk could return as a member that has forgotten its vote.
//!
//! For the same reason, `create` rejects the file that `draw` wrote once the group has elected a
//! leader. It asks the name servers and the other members to find that out. Later replicas must
//! join ([`super::join`]).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_admin::nodes::status_at;
use ledgermq_bootstrap::Blueprint;
use ledgermq_bootstrap::config::{BrokerConfig, GroupConfig, MEMBERS_MAX, MemberConfig};
use ledgermq_client::Admin;
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_dledger::log::{GroupFormat, Member};
use ledgermq_security::encoding::Text;
use ledgermq_security::{AclConfig, Mode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use super::join::invitation;
use super::node_config::{Inherited, NewNode, add_replica, load_or_make, save_groups};
use super::own_member;
use super::vip_clashes::Listeners;
use crate::admin::session::Session;
use crate::terminal::{confirm, note, say};

/// Maximum size of the file written by `admin group draw`, in bytes.
const BIRTH_LEN_MAX: u64 = 64 << 10;

/// Arguments of `admin group draw`.
#[derive(Debug, Clone, Args)]
pub(crate) struct DrawArgs {
    /// Name of the new Raft group
    #[arg(short, long, visible_alias = "broker", value_name = "BROKER_NAME")]
    group: String,
    /// Addresses of one replica. RAFT is the host:port at which other nodes reach its raft_listen.
    /// CLIENT is the host:port advertised to clients. Repeat for each replica, in Raft id order.
    /// The port two below CLIENT's port must be free too: old clients use it as the VIP port
    #[arg(long = "member", value_name = "RAFT,CLIENT", required = true)]
    members: Vec<String>,
    /// Raft id of the preferred leader
    #[arg(long, value_name = "RAFT ID")]
    preferred: Option<u64>,
    /// Size of a log segment in MiB. It is the same on all replicas and cannot be changed later
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u64).range(1..=1024))]
    segment_mib: u64,
    /// Start a new cluster with this name. Without this option, the group is added to the existing
    /// cluster that is registered with the name servers
    #[arg(long, value_name = "NAME")]
    new_cluster: Option<String>,
    /// File to write the group's definition to. It must not exist yet
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

/// Arguments of `admin group create`.
#[derive(Debug, Clone, Args)]
pub(crate) struct CreateArgs {
    /// File with the group's definition, as written by `ledgermq admin group draw`
    #[arg(long, value_name = "FILE")]
    birth: PathBuf,
    /// Raft id of the replica to create on this node. Needed only if the node's Raft address does
    /// not show which of the replicas is its own
    #[arg(long, value_name = "RAFT ID")]
    raft_id: Option<u64>,
    /// Config file (TOML) of this node. The group is added to it; a missing file is created
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// Address on which this node listens for the Raft group's clients, if it differs from the
    /// address advertised to them
    #[arg(long)]
    listen: Option<SocketAddr>,
    /// File with the password of the user `admin`; use the same password on all nodes. With this
    /// option, a new cluster enforces access rights from the start (only for a new config file)
    #[arg(long, value_name = "FILE", requires = "cluster_secret_file")]
    first_password_file: Option<PathBuf>,
    #[command(flatten)]
    new: NewNode,
}

/// Definition of a new group, shared by all its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Birth {
    cluster: String,
    cluster_id: Uuid,
    group: String,
    id: Uuid,
    preferred_leader: Option<u64>,
    segment_size: u64,
    log_format: u32,
    members: Vec<MemberConfig>,
    /// Whether this is the first group of a new cluster, whose name servers may not be running yet.
    #[serde(default)]
    new_cluster: bool,
}

impl Birth {
    fn draw(args: &DrawArgs, cluster: String, cluster_id: Uuid) -> Result<Birth> {
        ensure!(
            args.members.len() <= MEMBERS_MAX,
            "{} members given: a new group can have at most {MEMBERS_MAX}",
            args.members.len()
        );
        let member = |(raft_id, text): (u64, &String)| {
            let (raft, broker) = text
                .split_once(',')
                .with_context(|| format!("--member: expected two addresses as RAFT,CLIENT, got {text}"))?;
            Ok(MemberConfig { raft_id, replica: Uuid::new_v4(), raft: raft.to_owned(), broker: broker.to_owned() })
        };
        let members: Vec<MemberConfig> = (1..).zip(&args.members).map(member).collect::<Result<_>>()?;
        if let Some(id) = args.preferred {
            ensure!(
                members.iter().any(|it| it.raft_id == id),
                "--preferred {id}: expected a Raft id from 1 to {}",
                members.len()
            );
        }
        Ok(Birth {
            cluster,
            cluster_id,
            group: args.group.clone(),
            id: Uuid::new_v4(),
            preferred_leader: args.preferred,
            segment_size: args.segment_mib << 20,
            log_format: LEVEL,
            members,
            new_cluster: args.new_cluster.is_some(),
        })
    }

    fn read(path: &Path) -> Result<Birth> {
        let text = Text::read(path, BIRTH_LEN_MAX).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_str(&text.decoded())
            .with_context(|| format!("{} is not a file written by `ledgermq admin group draw`", path.display()))
    }

    /// Fails if any reachable server shows that the Raft group has ever held an election. After an
    /// election, a newly created replica could reuse the identity of one that voted and stored
    /// messages.
    ///
    /// On success, returns the name of any other Raft group of the cluster, if there is one.
    async fn refuse_served(&self, admin: &Admin) -> Result<Option<String>> {
        let served = || {
            format!(
                "{} serves already, or has served, so its initial replicas cannot be created again without risking \
                 data loss: add a new replica with `ledgermq admin group join`",
                self.group
            )
        };
        let mut known =
            match admin.cluster().await {
                Ok(info) => info.broker_addr_table,
                Err(_) if self.new_cluster => BTreeMap::new(),
                Err(error) => return Err(error).context(
                    "cannot check whether the group is already serving: pass a reachable name server with --namesrv",
                ),
            };
        // A replica that a name server lists must still be in term 0, which means that it waits for
        // the other members and has seen no election.
        let listed = known.remove(&self.group).map(|broker| broker.broker_addrs);
        for address in listed.iter().flat_map(|addresses| addresses.values()) {
            let status = status_at(admin, &self.group, address).await;
            ensure!(status.is_ok_and(|status| status.term == 0), served());
        }
        // Ask the members directly too: name servers drop members that are cut off from them.
        for member in &self.members {
            if let Ok(status) = status_at(admin, &self.group, &member.broker).await {
                ensure!(status.term == 0, served());
            }
        }
        Ok(known.into_keys().next())
    }

    /// Returns the config's `[acl]` table for a new cluster that enforces rights from its start.
    fn enforcing(&self, first_password_file: &Path) -> Result<AclConfig> {
        Ok(AclConfig {
            initial_mode: Mode::Enforce,
            ordering_group: Some(self.group.clone()),
            first_password_file: Some(std::path::absolute(first_password_file)?),
            ..AclConfig::default()
        })
    }

    /// Creates a replica in the config's data folder and adds the group to the config.
    fn create(&self, config: &mut BrokerConfig, raft_id: u64, listen: Option<SocketAddr>) -> Result<()> {
        let own = self.members.iter().find(|it| it.raft_id == raft_id);
        let own = own.with_context(|| {
            format!("{} has no member {raft_id}: expected a Raft id from 1 to {}", self.group, self.members.len())
        })?;
        let listen = match listen {
            Some(listen) => listen,
            None => own.broker.parse().with_context(|| {
                format!("cannot listen on {}, which is not an IP address with a port: pass --listen", own.broker)
            })?,
        };
        let told = own.broker.clone();
        let advertise = (told != listen.to_string()).then_some(told);
        let blueprint = Blueprint {
            cluster_id: self.cluster_id,
            name: self.group.clone(),
            id: self.id,
            format: GroupFormat { segment_size: self.segment_size, level: self.log_format },
            founders: Blueprint::founders_of(&self.members),
            members: self.members.clone(),
            own: Member { raft_id, replica: own.replica },
            preferred_leader: self.preferred_leader,
        };
        add_replica(config, &blueprint, listen, advertise)
    }
}

/// Creates this node's replica of `group`: a folder with an identity that is synced to disk.
pub(crate) fn create_replica(config: &BrokerConfig, group: &GroupConfig, format: GroupFormat) -> Result<()> {
    let own = group.member(group.raft_id).context("this node is not among the group's members in the config")?;
    let blueprint = Blueprint {
        cluster_id: config.cluster_id,
        name: group.name.clone(),
        id: group.id,
        format,
        founders: Blueprint::founders_of(&group.members),
        members: group.members.clone(),
        own: Member { raft_id: own.raft_id, replica: own.replica },
        preferred_leader: group.preferred_leader,
    };
    Ok(blueprint.create(&config.data_dir)?)
}

/// Generates the definition of a new group and writes it to a file.
pub(crate) async fn draw(admin: &Admin, namesrv: &[String], args: &DrawArgs, as_json: bool) -> Result<()> {
    let mut listeners = Listeners::default();
    let (cluster, cluster_id, level) = match &args.new_cluster {
        Some(name) => (name.clone(), Uuid::new_v4(), LEVEL),
        None => running_cluster(admin, args, &mut listeners).await?,
    };
    // Use the cluster's current data format level: a higher one would prevent the group's nodes
    // from being downgraded.
    let birth = Birth { log_format: level, ..Birth::draw(args, cluster, cluster_id)? };
    let mut file = std::fs::File::create_new(&args.out)
        .with_context(|| format!("cannot create {} (an existing file is never overwritten)", args.out.display()))?;
    serde_json::to_writer_pretty(&mut file, &birth).context("cannot write the group's definition")?;
    file.sync_all().context("cannot write the group's definition")?;
    listeners.add_namesrvs(namesrv);
    listeners.add_members(&birth.group, &birth.members);
    listeners.warn();
    if as_json {
        say(json!({ "group": birth.group, "id": birth.id, "clusterId": birth.cluster_id, "file": args.out }));
    } else {
        say(format_args!(
            "{} is defined. Copy {1} to each of its nodes and run `ledgermq admin group create --birth {1} \
             -c CONFIG` there. When all replicas are created, restart the brokers one at a time",
            birth.group,
            args.out.display()
        ));
    }
    Ok(())
}

/// Creates this node's replica of the group defined in the file.
pub(crate) async fn create(session: &Session, args: &CreateArgs) -> Result<()> {
    let (admin, namesrv) = (&session.cluster.admin, &session.cluster.namesrvs);
    let birth = Birth::read(&args.birth)?;
    let inherited = match (birth.refuse_served(admin).await?, &args.first_password_file) {
        (Some(_), Some(_)) => bail!("--first-password-file is only for the first group of a new cluster: leave it out"),
        (Some(other), None) => Inherited::from_group(admin, &other).await?,
        (None, Some(file)) => Inherited { acl: birth.enforcing(file)?, ..Inherited::default() },
        (None, None) => Inherited::default(),
    };
    let mut config = load_or_make(&args.config, &args.new, (birth.cluster_id, &birth.cluster), namesrv, &inherited)?;
    let raft_id = own_member::raft_id(&config, &birth.group, &birth.members, args.raft_id)?;
    args.new.number(&mut config, raft_id);
    // Ask the operator: a group whose members are all down looks the same as one that never ran.
    let what = format_args!("create replica {} of {}, which must never have run before", raft_id, birth.group);
    confirm(what, session.yes)?;
    birth.create(&mut config, raft_id, args.listen)?;
    save_groups(&args.config, &config)?;
    Listeners::of_configs([&config]).warn();
    if session.json {
        say(json!({ "group": birth.group, "raftId": raft_id, "config": args.config }));
    } else {
        say(format_args!(
            "replica {} of {} is created. Once all members have their replicas, start or restart this node with \
             `ledgermq broker -c {}`",
            raft_id,
            birth.group,
            args.config.display()
        ));
    }
    Ok(())
}

/// Returns the name, id and format level of the cluster that the name servers know, and adds its
/// client addresses to `listeners`. Warns of unusually large segments. Fails if the group already
/// exists.
async fn running_cluster(admin: &Admin, args: &DrawArgs, listeners: &mut Listeners) -> Result<(String, Uuid, u32)> {
    let group = &args.group;
    let info = admin
        .cluster()
        .await
        .context("cannot query the cluster; for the first group of a new cluster, pass --new-cluster")?;
    ensure!(!info.broker_addr_table.contains_key(group), "Raft group {group} already exists");
    for (name, broker) in &info.broker_addr_table {
        broker.broker_addrs.values().for_each(|address| listeners.add_clients(name, address));
    }
    let Some(other) = info.broker_addr_table.keys().next() else {
        bail!("the name servers know no group: for the first group of a new cluster, pass --new-cluster");
    };
    let invited = invitation(admin, other).await?;
    if let Some(warning) = larger_segments(args, other, invited.segment_size()) {
        note(format_args!("warning: {warning}"));
    }
    let (cluster_id, cluster) = invited.cluster();
    Ok((cluster.to_owned(), cluster_id, ledgermq_admin::upgrade::cluster_level(admin).await?))
}

/// Returns a warning if the new Raft group gets larger log segments than the existing group
/// `other`. The disk space that a node keeps free grows with the segment size, and the existing
/// disks may be too small for that.
fn larger_segments(args: &DrawArgs, other: &str, other_bytes: u64) -> Option<String> {
    let (group, new_mib, other_mib) = (&args.group, args.segment_mib, other_bytes.div_ceil(1 << 20));
    (new_mib > other_mib).then(|| {
        format!(
            "{group} gets segments of {new_mib} MiB, but those of {other} have {other_mib} MiB. By default, each of \
             its nodes must then keep {} MiB more free. A node without that space may delete old messages and \
             refuse sends in ALL its groups. For the same size, delete {} and draw again with --segment-mib \
             {other_mib}",
            2 * new_mib,
            args.out.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use ledgermq_client::{Client, ClientConfig};
    use ledgermq_protocol::remoting::command::RemotingCommand;
    use ledgermq_protocol::remoting::frame::{self, FrameLimits};
    use ledgermq_protocol::remoting::response_code::ResponseCode;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    fn args(members: &[&str], preferred: Option<u64>) -> DrawArgs {
        DrawArgs {
            group: "broker-d".into(),
            members: members.iter().map(|it| (*it).to_owned()).collect(),
            preferred,
            segment_mib: 1,
            new_cluster: None,
            out: PathBuf::new(),
        }
    }

    fn config(dir: &Path, birth: &Birth) -> BrokerConfig {
        let new = NewNode {
            node_id: None,
            data_dir: Some(dir.to_owned()),
            raft_listen: Some("127.0.0.1:7001".parse().unwrap()),
            http_listen: Some("127.0.0.1:7002".parse().unwrap()),
            cluster_secret_file: None,
            insecure: false,
        };
        let namesrv = ["127.0.0.1:9876".to_owned()];
        // The new config must not inherit `data_dir` from the cluster's settings, because it is
        // specific to each node.
        let settings = [("ledgermq.retention_ms", "0"), ("ledgermq.data_dir", "/elsewhere")];
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let inherited = Inherited { settings, ..Inherited::default() };
        let cluster = (birth.cluster_id, birth.cluster.as_str());
        let mut config = load_or_make(&dir.join("broker.toml"), &new, cluster, &namesrv, &inherited).unwrap();
        new.number(&mut config, 1);
        config
    }

    /// Starts a mock node whose replica reports `term`. Asked as a name server, it lists that
    /// replica only if `lists` is set.
    async fn node(term: u64, lists: bool) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut known = json!({ "groups": [{ "brokerName": "broker-d", "term": term }] });
        if lists {
            let broker = json!({ "brokerName": "broker-d", "brokerAddrs": { "1": address } });
            known["brokerAddrTable"] = json!({ "broker-d": broker });
        }
        let known = Bytes::from(known.to_string());
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(tell(socket, known.clone()));
            }
        });
        address
    }

    /// Answers every request on `socket` with the bytes in `known`.
    async fn tell(mut socket: TcpStream, known: Bytes) {
        let (mut heard, mut said) = (BytesMut::new(), BytesMut::new());
        while socket.read_buf(&mut heard).await.unwrap_or(0) > 0 {
            while let Some(request) = frame::decode(&mut heard, &FrameLimits::default()).unwrap() {
                let answer = RemotingCommand::response_to(&request, ResponseCode::SUCCESS).with_body(known.clone());
                frame::encode(&answer, &mut said).unwrap();
            }
            socket.write_all_buf(&mut said).await.unwrap();
        }
    }

    /// The replica of a member that lost its disk must not be created again, even if no name server
    /// lists its Raft group at that moment. Before the group's first election, creating a replica
    /// must still work.
    #[tokio::test]
    async fn a_group_that_has_elected_a_leader_is_created_no_more() {
        const NOBODY: &str = "127.0.0.1:1";
        let born = |member: &str, new_cluster: Option<&str>| {
            let member = format!("{NOBODY},{member}");
            let args = DrawArgs { new_cluster: new_cluster.map(str::to_owned), ..args(&[member.as_str()], None) };
            Birth::draw(&args, "c".into(), Uuid::new_v4()).unwrap()
        };
        let admin = |namesrv: &str| {
            let long = std::time::Duration::from_secs(20);
            let mut config = ClientConfig::new([namesrv]).with_attempts_max(1);
            (config.connect_timeout, config.attempt_timeout, config.deadline) = (long, long, long);
            Client::new(config).unwrap().admin()
        };
        let refused = born(NOBODY, None).refuse_served(&admin(NOBODY)).await.unwrap_err();
        assert!(refused.to_string().contains("--namesrv"), "{refused:#}");
        born(NOBODY, Some("c")).refuse_served(&admin(NOBODY)).await.unwrap();
        let (waits, served) = (node(0, true).await, node(1, false).await);
        born(&waits, None).refuse_served(&admin(&waits)).await.unwrap();
        let refused = born(&served, None).refuse_served(&admin(&served)).await.unwrap_err();
        assert!(refused.to_string().contains("group join"), "{refused:#}");
    }

    /// All replicas must get the same members. Creating a replica twice, or for an unknown member,
    /// must fail.
    #[test]
    fn a_drawn_group_is_created_once_on_each_member() {
        let dir = tempfile::tempdir().unwrap();
        let three = ["127.0.0.1:7001,127.0.0.1:7003", "host-2:7001,host-2:7003", "host-3:7001,host-3:7003"];
        let birth = Birth::draw(&args(&three, Some(2)), "c".into(), Uuid::new_v4()).unwrap();
        let path = dir.path().join("birth.json");
        std::fs::write(&path, serde_json::to_vec(&birth).unwrap()).unwrap();
        assert_eq!(Birth::read(&path).unwrap(), birth);

        let mut own = config(dir.path(), &birth);
        assert_eq!(
            (own.retention_ms, own.data_dir.as_path()),
            (0, dir.path()),
            "retention is copied from the cluster, data_dir is not"
        );
        birth.create(&mut own, 1, None).unwrap();
        assert_eq!(own.groups[0].members, birth.members);
        assert!(dir.path().join("broker-d/meta").is_file());
        let again = birth.create(&mut own, 1, None).unwrap_err();
        assert!(again.to_string().contains("already"), "{again}");
        own.groups.clear();
        birth.create(&mut own, 1, None).expect_err("the replica's folder already exists");

        own.groups.clear();
        let refused = |id, listen: Option<&str>| {
            let mut other = own.clone();
            other.data_dir = dir.path().join("other");
            let listen = listen.map(|it| it.parse().unwrap());
            birth.create(&mut other, id, listen).map(|()| other).map_err(|error| format!("{error:#}"))
        };
        assert!(refused(4, None).unwrap_err().contains("no member 4"));
        assert!(refused(2, None).unwrap_err().contains("--listen"), "a host name is not a listen address");
        let other = refused(2, Some("127.0.0.1:7003")).unwrap();
        assert_eq!(other.groups[0].advertise.as_deref(), Some("host-2:7003"));
        let mut stranger = own.clone();
        stranger.cluster_id = Uuid::new_v4();
        assert!(birth.create(&mut stranger, 1, None).unwrap_err().to_string().contains("another cluster"));
    }

    /// `group draw` must warn if the new group's log segments are larger than those of the existing
    /// cluster, whose disks may be too small for them.
    #[test]
    fn larger_segments_than_the_clusters_are_warned_of() {
        let warning = |segment_mib| larger_segments(&DrawArgs { segment_mib, ..args(&[], None) }, "a", 16 << 20);
        let text = warning(1024).unwrap();
        assert!(text.contains("2048 MiB more") && text.ends_with("--segment-mib 16"), "{text}");
        assert_eq!((warning(16), warning(1)), (None, None));
    }

    #[test]
    fn what_cannot_be_a_group_is_not_drawn() {
        for (members, preferred, words) in [
            (&["127.0.0.1:1"][..], None, "RAFT,CLIENT"),
            (&["a:1,b:2"][..], Some(2), "--preferred"),
            (&["a:1,b:2"; MEMBERS_MAX + 1][..], None, "at most"),
        ] {
            let error = Birth::draw(&args(members, preferred), "c".into(), Uuid::new_v4()).unwrap_err();
            assert!(error.to_string().contains(words), "{error}");
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x");
        std::fs::write(&path, "{}").unwrap();
        assert!(Birth::read(&path).unwrap_err().to_string().contains("group draw"));
    }
}

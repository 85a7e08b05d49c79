//! `ledgermq admin group join`: creates a replica that joins an existing Raft group.
//!
//! Run it on the new node before starting its broker. It fetches the group's definition from the
//! leader and creates the replica's folder with a new identity, an empty log and the next free Raft
//! id. It then adds the group to the node's config. The replica stays idle until
//! `ledgermq admin raft add-learner` (or `replace`) makes it a member.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;
use ledgermq_admin::invitation::Invitation;
use ledgermq_admin::nodes::leader;
use ledgermq_bootstrap::Blueprint;
use ledgermq_bootstrap::config::{BrokerConfig, MemberConfig};
use ledgermq_client::Admin;
use serde_json::json;
use uuid::Uuid;

use super::node_config::{Inherited, NewNode, add_replica, load_or_make, save_groups};
use super::vip_clashes::Listeners;
use crate::terminal::say;

/// Arguments of `admin group join`.
#[derive(Debug, Clone, Args)]
pub(crate) struct JoinArgs {
    /// Raft group to join
    #[arg(short, long, visible_alias = "broker", value_name = "BROKER_NAME")]
    group: String,
    /// Config file (TOML) of this node. The group is added to it; a missing file is created
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// Address to listen on for the Raft group's clients. The port two below it must be free too:
    /// old clients use it as the VIP port
    #[arg(long)]
    listen: SocketAddr,
    /// Address (host:port) that clients are told to connect to. Defaults to --listen
    #[arg(long)]
    advertise: Option<String>,
    /// Address (host:port) that other nodes connect to for Raft traffic. Defaults to the address on
    /// which this node listens for that traffic (raft_listen)
    #[arg(long)]
    raft_advertise: Option<String>,
    #[command(flatten)]
    new: NewNode,
}

/// Fetches from the leader of `group` what a new replica needs in order to join.
pub async fn invitation(admin: &Admin, group: &str) -> Result<Invitation> {
    let (address, status) = leader(admin, group).await?;
    ensure!(status.birth.is_some(), "the leader at {address} is not serving yet: try again");
    Invitation::of(&status).with_context(|| {
        format!("cannot parse the status of the leader at {address}: it probably runs a different release")
    })
}

/// Creates a new replica of the inviting group, and adds it to `config`. Returns its Raft id.
pub fn accept(
    invitation: &Invitation,
    config: &mut BrokerConfig,
    listen: SocketAddr,
    advertise: Option<String>,
    peer: String,
) -> Result<u64> {
    let raft_id = invitation.highest_raft_id + 1;
    let replica = Uuid::new_v4();
    let broker = advertise.clone().unwrap_or_else(|| listen.to_string());
    let mut blueprint = Blueprint { preferred_leader: None, ..invitation.blueprint(raft_id, replica) };
    blueprint.members.push(MemberConfig { raft_id, replica, raft: peer, broker });
    add_replica(config, &blueprint, listen, advertise)?;
    Ok(raft_id)
}

/// Runs the subcommand.
pub(crate) async fn join(admin: &Admin, namesrv: &[String], args: JoinArgs, as_json: bool) -> Result<()> {
    let invitation = invitation(admin, &args.group).await?;
    let inherited = Inherited::from_group(admin, &args.group).await?;
    let mut config = load_or_make(&args.config, &args.new, invitation.cluster(), namesrv, &inherited)?;
    // No peer can connect to a wildcard address, so the node's identity supplies the address.
    let known = Some(config.own_raft_address()).filter(|it| !it.is_empty() && config.raft_listen.ip().is_unspecified());
    let peer = args.raft_advertise.clone().or(known).unwrap_or_else(|| config.raft_listen.to_string());
    args.new.number(&mut config, invitation.highest_raft_id + 1);
    let raft_id = accept(&invitation, &mut config, args.listen, args.advertise.clone(), peer)?;
    save_groups(&args.config, &config)?;
    Listeners::of_configs([&config]).warn();
    if as_json {
        say(json!({ "group": args.group, "raftId": raft_id, "config": args.config }));
    } else {
        let own = args.advertise.unwrap_or_else(|| args.listen.to_string());
        say(format_args!(
            "replica {raft_id} of {0} is created. Start the node with `ledgermq broker -c {1}`, then add the replica \
             to the group with `ledgermq admin raft add-learner {2} --group {3}` and `promote {2}`, or with \
             `replace`",
            args.group,
            args.config.display(),
            own,
            args.group
        ));
    }
    Ok(())
}

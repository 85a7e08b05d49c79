//! `ledgermq admin raft transfer|add-learner|promote|remove|replace|move`: change the members or
//! the leader of a Raft group.
//!
//! Each command finds the leader by asking the replicas, and retries if the leader changes. A
//! command is complete when the leader's applied membership shows the change, so an interrupted
//! command can safely be repeated.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_client::{Admin, CallError};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use serde_json::{Value, json};
use uuid::Uuid;

use super::Session;
use super::member_name::MemberName;
use crate::identity::is_denied;
use crate::terminal::{confirm, note, say};

/// Timeout for finding a serving leader, and for completing a change.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval between two status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Lag, in bytes of log, that a learner must stay below to be promoted.
const LAG_MAX: u64 = 4 << 20;

/// Time for which a learner must stay below `LAG_MAX` before it is promoted.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(3);

/// Maximum number of consecutive status polls in which a learner may appear inactive. A healthy
/// learner can appear so briefly, because the leader resets its followers' "recently active" flags
/// twice a second.
const INACTIVE_POLLS_MAX: u32 = 4;

/// A way to ask the nodes of a cluster: as a user, or with the keys of a node.
#[allow(async_fn_in_trait, reason = "every caller knows the implementing type")]
pub trait Asker {
    /// Returns client addresses at which members of `group` may be found.
    async fn members_of(&self, group: &str) -> Result<Vec<String>, CallError>;

    /// As [`Admin::raft_status`].
    async fn raft_status(&self, address: &str) -> Result<Value, CallError>;

    /// As [`Admin::change_members`].
    async fn change_members(&self, address: &str, change: &Value) -> Result<Value, CallError>;
}

impl Asker for Admin {
    async fn members_of(&self, group: &str) -> Result<Vec<String>, CallError> {
        let broker = self.cluster().await?.broker_addr_table.remove(group);
        Ok(broker.into_iter().flat_map(|broker| broker.broker_addrs.into_values()).collect())
    }

    async fn raft_status(&self, address: &str) -> Result<Value, CallError> {
        Admin::raft_status(self, address).await
    }

    async fn change_members(&self, address: &str, change: &Value) -> Result<Value, CallError> {
        Admin::change_members(self, address, change).await
    }
}

/// The `--group` option of the membership commands.
#[derive(Debug, Clone, Args)]
pub(super) struct GroupArg {
    /// Raft group to change. May be omitted if the cluster has only one group
    #[arg(short, long, value_name = "BROKER_NAME")]
    group: Option<String>,
}

/// Arguments of `admin raft transfer`.
#[derive(Debug, Clone, Args)]
pub(super) struct TransferArgs {
    /// The new leader, by its address or Raft id [default: the most up-to-date member]
    to: Option<MemberName>,
    #[command(flatten)]
    group: GroupArg,
}

/// Arguments of `admin raft add-learner`.
#[derive(Debug, Clone, Args)]
pub(super) struct LearnerArgs {
    /// Address (host:port) at which the new node serves this group's clients. The node must be
    /// running
    address: String,
    #[command(flatten)]
    group: GroupArg,
}

/// Arguments of `admin raft promote`.
#[derive(Debug, Clone, Args)]
pub(super) struct PromoteArgs {
    /// The learners to promote, by their addresses or Raft ids. All are promoted in a single
    /// membership change
    #[arg(required = true)]
    members: Vec<MemberName>,
    /// Maximum seconds to wait for the learners to catch up
    #[arg(long, default_value_t = 600)]
    timeout: u64,
    /// Allow the group to end up with two voters, although it then stops serving when either voter
    /// fails
    #[arg(long)]
    two_voters: bool,
    #[command(flatten)]
    group: GroupArg,
}

/// Arguments of `admin raft remove`.
#[derive(Debug, Clone, Args)]
pub(super) struct RemoveArgs {
    /// The members to remove, by their addresses or Raft ids. All are removed in a single
    /// membership change
    #[arg(required = true)]
    members: Vec<MemberName>,
    /// Allow the group to end up with two voters, although it then stops serving when either voter
    /// fails
    #[arg(long)]
    two_voters: bool,
    #[command(flatten)]
    group: GroupArg,
}

/// Arguments of `admin raft replace`.
#[derive(Debug, Clone, Args)]
pub(super) struct ReplaceArgs {
    /// The member to replace, by its address or Raft id. That member does not have to be running
    old: MemberName,
    /// The new member: either a learner's Raft id, or the address (host:port) at which the new node
    /// serves this group's clients
    new: String,
    /// Maximum seconds to wait for the new member to catch up
    #[arg(long, default_value_t = 600)]
    timeout: u64,
    #[command(flatten)]
    group: GroupArg,
}

/// Arguments of `admin raft move`.
#[derive(Debug, Clone, Args)]
pub(super) struct MoveArgs {
    /// The member whose addresses change, by its old address or its Raft id
    member: MemberName,
    /// New host:port at which other nodes reach the member
    #[arg(long, required_unless_present = "client")]
    peer: Option<String>,
    /// New address (host:port) that clients are told to connect to
    #[arg(long)]
    client: Option<String>,
    #[command(flatten)]
    group: GroupArg,
}

/// Changes a member's addresses in the group's configuration.
pub(super) async fn move_member(admin: &Admin, args: MoveArgs, as_json: bool) -> Result<()> {
    let group = group(admin, &args.group).await?;
    let (_, now) = leader(admin, &group).await?;
    let id = args.member.id(&now)?;
    let mut wanted = member(&now, id).with_context(|| format!("Raft id {id} is not a member of {group}"))?;
    for (key, address) in [("peer", args.peer), ("client", args.client)] {
        if let Some(address) = address {
            wanted[key] = json!(address);
        }
    }
    let done = |now: &Value| member(now, id).as_ref() == Some(&wanted);
    let status = change(admin, &group, &json!({ "moves": [wanted] }), done).await?;
    report(&status, &group, as_json);
    Ok(())
}

/// Transfers the leadership of a group and prints the result.
pub(super) async fn transfer(admin: &Admin, args: TransferArgs, as_json: bool) -> Result<()> {
    let group = group(admin, &args.group).await?;
    let to = match &args.to {
        Some(name) => Some(name.id(&leader(admin, &group).await?.1)?),
        None => None,
    };
    let status = hand_over(admin, &group, to).await?;
    report(&status, &group, as_json);
    Ok(())
}

/// Transfers the leadership of `group` to member `to`, or to a member of the leader's choice.
/// Returns the new leader's status.
pub async fn hand_over(admin: &Admin, group: &str, to: Option<u64>) -> Result<Value> {
    let (address, status) = leader(admin, group).await?;
    let before = status["term"].as_u64();
    admin.transfer(&address, &json!({ "to": to })).await.map_err(remark_only)?;
    let until = Instant::now() + LEADER_TIMEOUT;
    loop {
        let (_, status) = leader(admin, group).await?;
        let there = to.is_none_or(|to| status["raftId"] == json!(to));
        // Wait for a new term only if no target was named: the term does not change if `to` is
        // already the leader.
        if there && (to.is_some() || status["term"].as_u64() > before) {
            return Ok(status);
        }
        ensure!(
            Instant::now() < until,
            "the leadership transfer did not complete: {group} is led by the member with Raft id {}",
            status["raftId"]
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Adds a new replica to the group as a learner.
pub(super) async fn add_learner(admin: &Admin, args: LearnerArgs, as_json: bool) -> Result<()> {
    let group = group(admin, &args.group).await?;
    let (_, status) = learner(admin, &group, &args.address).await?;
    report(&status, &group, as_json);
    Ok(())
}

/// Promotes learners to voters once they have caught up.
pub(super) async fn promote(admin: &Admin, args: PromoteArgs, as_json: bool) -> Result<()> {
    let group = group(admin, &args.group).await?;
    let (_, now) = leader(admin, &group).await?;
    let ids: Vec<u64> = args.members.iter().map(|name| name.id(&now)).collect::<Result<_>>()?;
    wait_until_caught_up(admin, &group, &ids, Duration::from_secs(args.timeout)).await?;
    let body = json!({ "promote": ids, "twoVoters": args.two_voters });
    let status = change(admin, &group, &body, |now| ids.iter().all(|id| is_voter(now, *id))).await?;
    report(&status, &group, as_json);
    Ok(())
}

/// Removes members from a Raft group.
pub(super) async fn remove(session: &Session, args: RemoveArgs) -> Result<()> {
    let admin = &session.admin;
    let group = group(admin, &args.group).await?;
    let (_, now) = leader(admin, &group).await?;
    let ids: Vec<u64> = args.members.iter().map(|name| name.id(&now)).collect::<Result<_>>()?;
    // A Raft id that was already removed is not an error, so that the command can be repeated.
    let strange = ids.iter().find(|id| **id == 0 || **id > now["highestRaftId"].as_u64().unwrap_or(0));
    ensure!(strange.is_none(), "Raft id {} never was a member of {group}", strange.copied().unwrap_or_default());
    for id in ids.iter().filter(|id| !is_member(&now, **id)) {
        note(format_args!("{id} has left {group} already"));
    }
    let names: Vec<String> = args.members.iter().map(MemberName::to_string).collect();
    confirm(format_args!("permanently remove {} from {group}", names.join(" and ")), session.yes)?;
    let body = json!({ "remove": ids, "twoVoters": args.two_voters });
    let status = change(admin, &group, &body, |now| !ids.iter().any(|id| is_member(now, *id))).await?;
    report(&status, &group, session.json);
    Ok(())
}

/// Replaces a member with a new one, after confirmation.
pub(super) async fn replace(session: &Session, args: ReplaceArgs) -> Result<()> {
    let admin = &session.admin;
    let group = group(admin, &args.group).await?;
    let what = format_args!("make {} replace {}, which leaves {group} permanently", args.new, args.old);
    confirm(what, session.yes)?;
    // The new replica may run at the old one's address, and may be a member already.
    let new = match args.new.parse() {
        Ok(id) => Some(id),
        Err(_) => status_at(admin, &group, &args.new).await.ok().and_then(|status| status["raftId"].as_u64()),
    };
    let (_, now) = leader(admin, &group).await?;
    let status = match args.old.id_except(&now, new)? {
        Some(old) => replace_member(admin, &group, old, &args.new, Duration::from_secs(args.timeout)).await?,
        None => bail!("no other member is at {}: `ledgermq admin raft status` shows whether it has left", args.old),
    };
    report(&status, &group, session.json);
    Ok(())
}

/// Replaces member `old` with `new`, which is a learner's Raft id or the client address of a new
/// node. Returns the leader's status after the change.
pub async fn replace_member(admin: &Admin, group: &str, old: u64, new: &str, timeout: Duration) -> Result<Value> {
    let new = match new.parse() {
        Ok(id) => id,
        Err(_) => learner(admin, group, new).await?.0,
    };
    let done = |now: &Value| is_voter(now, new) && !is_member(now, old);
    let (_, now) = leader(admin, group).await?;
    if !done(&now) {
        ensure!(is_member(&now, old), "{old} is not a member of {group}");
        wait_until_caught_up(admin, group, &[new], timeout).await?;
    }
    change(admin, group, &json!({ "promote": [new], "remove": [old] }), done).await
}

/// Makes learner `new` a voter once it has caught up. The same membership change removes the
/// members `old`. Returns the leader's status after the change.
pub(crate) async fn seat(admin: &impl Asker, group: &str, new: u64, old: &[u64], timeout: Duration) -> Result<Value> {
    let (_, now) = leader(admin, group).await?;
    let promote = Vec::from_iter((!is_voter(&now, new)).then_some(new));
    if !promote.is_empty() {
        wait_until_caught_up(admin, group, &promote, timeout).await?;
    }
    let remove: Vec<u64> = old.iter().copied().filter(|id| is_member(&now, *id)).collect();
    let done = |now: &Value| is_voter(now, new) && !old.iter().any(|id| is_member(now, *id));
    change(admin, group, &json!({ "promote": promote, "remove": remove, "twoVoters": true }), done).await
}

/// Adds a replica that does not run yet as a learner, unless it is one already. Returns its Raft id
/// and the leader's status. If another replica takes the next Raft id first, the call fails and may
/// be repeated.
pub(crate) async fn add_new_learner(
    admin: &impl Asker,
    group: &str,
    replica: Uuid,
    peer: &str,
    client: &str,
) -> Result<(u64, Value)> {
    let id_in = |now: &Value| {
        let own = now["members"].as_array()?.iter().find(|it| it["replica"] == json!(replica))?;
        own["raftId"].as_u64()
    };
    let (_, now) = leader(admin, group).await?;
    let next = now["highestRaftId"].as_u64().context("the leader reports no highest Raft id")?.saturating_add(1);
    let body = json!({ "learners": [{ "raftId": next, "replica": replica, "peer": peer, "client": client }] });
    let status = change(admin, group, &body, |now| id_in(now).is_some()).await?;
    let id = id_in(&status).expect("the change is done");
    // A voter has stored a vote and entries, so its folder must not be created again.
    ensure!(ids(&status, "learners").contains(&id), "replica {id} has voted: empty its data folder, and join again");
    Ok((id, status))
}

fn report(status: &Value, group: &str, as_json: bool) {
    if as_json {
        say(json!({
            "group": group,
            "leader": status["raftId"],
            "term": status["term"],
            "voters": status["voters"],
            "learners": status["learners"],
        }));
    } else {
        let (voters, learners) = (&status["voters"], &status["learners"]);
        say(format_args!("{group}: voters {voters}, learners {learners}, led by {}", status["raftId"]));
    }
}

/// Returns the group named by `--group`, or the cluster's only group.
async fn group(admin: &Admin, arg: &GroupArg) -> Result<String> {
    let mut names: Vec<String> = admin.cluster().await?.broker_addr_table.into_keys().collect();
    match &arg.group {
        Some(name) if names.contains(name) => Ok(name.clone()),
        Some(name) => bail!("no name server knows a group {name}; known groups: {}", names.join(", ")),
        None if names.len() == 1 => Ok(names.remove(0)),
        None => bail!("choose a group with --group: {}", names.join(", ")),
    }
}

/// Returns the status of the replica of `group` on the node at `address`.
pub async fn status_at(admin: &impl Asker, group: &str, address: &str) -> Result<Value> {
    let node = admin.raft_status(address).await?;
    let groups = node.get("groups").and_then(Value::as_array).cloned().unwrap_or_default();
    let own = groups.into_iter().find(|it| it["brokerName"] == json!(group));
    own.with_context(|| format!("the node at {address} has no replica of {group}"))
}

/// Waits until `group` has a serving leader, and returns its address and status.
pub async fn leader(admin: &impl Asker, group: &str) -> Result<(String, Value)> {
    let until = Instant::now() + LEADER_TIMEOUT;
    loop {
        let mut asked = admin.members_of(group).await?;
        let mut n = 0;
        while let Some(address) = asked.get(n).cloned() {
            n += 1;
            let status = match status_at(admin, group, &address).await {
                Ok(status) => status,
                Err(error) if is_denied(&error) => return Err(error),
                Err(_) => continue,
            };
            if status["role"] == "leader" {
                return Ok((address, status));
            }
            if let Some(told) = status["leaderAddress"].as_str().map(str::to_owned).filter(|it| !asked.contains(it)) {
                asked.push(told);
            }
        }
        ensure!(Instant::now() < until, "{group} has no serving leader after {} s", LEADER_TIMEOUT.as_secs());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn ids(status: &Value, key: &str) -> Vec<u64> {
    status[key].as_array().into_iter().flatten().filter_map(Value::as_u64).collect()
}

/// Returns the entry for Raft id `id` from the member list in `status`.
fn member(status: &Value, id: u64) -> Option<Value> {
    status["members"].as_array()?.iter().find(|it| it["raftId"] == json!(id)).cloned()
}

fn is_voter(status: &Value, id: u64) -> bool {
    status["joint"] == false && ids(status, "voters").contains(&id)
}

fn is_member(status: &Value, id: u64) -> bool {
    status["joint"] == true || ids(status, "voters").contains(&id) || ids(status, "learners").contains(&id)
}

/// Adds the replica at `address` as a learner, unless it is already a member. Returns its Raft id
/// and the leader's status.
async fn learner(admin: &Admin, group: &str, address: &str) -> Result<(u64, Value)> {
    let new = status_at(admin, group, address)
        .await
        .with_context(|| format!("cannot get the status of the new node at {address}"))?;
    let id = new["raftId"].as_u64().context("the new node reports no raft id")?;
    let known = |now: &Value| {
        let mut members = now["members"].as_array().into_iter().flatten();
        members.any(|it| it["raftId"] == new["raftId"] && it["replica"] == new["replica"])
    };
    let newcomer = json!({
        "raftId": id, "replica": new["replica"], "peer": new["peerAddress"], "client": new["clientAddress"],
    });
    Ok((id, change(admin, group, &json!({ "learners": [newcomer] }), known).await?))
}

/// Sends a membership change to the leader, retrying until `done` holds for the leader's status.
async fn change(admin: &impl Asker, group: &str, body: &Value, done: impl Fn(&Value) -> bool) -> Result<Value> {
    let until = Instant::now() + LEADER_TIMEOUT;
    loop {
        let (address, status) = leader(admin, group).await?;
        if done(&status) {
            return Ok(status);
        }
        match admin.change_members(&address, body).await {
            Ok(_) => continue,
            // Fail at once: retrying cannot fix an invalid parameter.
            Err(error) if error.code() == Some(ResponseCode::INVALID_PARAMETER) => return Err(remark_only(error)),
            Err(error) if Instant::now() >= until => return Err(remark_only(error)),
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Reduces a rejected request's error to the broker's remark, without the client's details about
/// its attempts.
pub(super) fn remark_only(error: CallError) -> anyhow::Error {
    match error {
        CallError::Refused { remark, .. } => anyhow::anyhow!("{remark}"),
        other => other.into(),
    }
}

/// Waits until the learners have stayed within `LAG_MAX` of the leader for `CAUGHT_UP_FOR`.
async fn wait_until_caught_up(admin: &impl Asker, group: &str, learners: &[u64], timeout: Duration) -> Result<()> {
    let until = Instant::now() + timeout;
    let mut near_since = None;
    let mut silent = 0;
    loop {
        let (_, status) = leader(admin, group).await?;
        let peers = status["peers"].as_array().cloned().unwrap_or_default();
        let mut why = None;
        let mut heard = true;
        for id in learners {
            ensure!(
                is_member(&status, *id),
                "Raft id {id} is not a member of {group}: add it with `admin raft add-learner` first"
            );
            let peer = peers.iter().find(|peer| peer["raftId"] == json!(id));
            let lag = peer.and_then(|peer| peer["lagBytes"].as_u64());
            heard &= peer.is_some_and(|peer| peer["active"] == true);
            if lag.is_none_or(|lag| lag >= LAG_MAX) || peer.is_none_or(|peer| peer["matched"] == 0) {
                why = Some(match lag {
                    Some(lag) => format!("{id} lacks {} MiB of log", lag >> 20),
                    None => format!("the leader does not know how far the log of {id} reaches"),
                });
            }
        }
        silent = if heard { 0 } else { silent + 1 };
        if silent > INACTIVE_POLLS_MAX {
            why = Some("a learner does not answer the leader".to_owned());
        }
        match &why {
            None => {
                if near_since.get_or_insert_with(Instant::now).elapsed() >= CAUGHT_UP_FOR {
                    return Ok(());
                }
            }
            Some(_) => near_since = None,
        }
        if Instant::now() >= until {
            bail!(
                "the new replicas have not caught up after {} s: {}",
                timeout.as_secs(),
                why.as_deref().unwrap_or("the lag has not stayed low for long enough")
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

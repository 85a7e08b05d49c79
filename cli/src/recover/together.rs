//! The steps of a recovery that all survivors take together. No survivor writes its identity file
//! before all have the same closing entries.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use ledgermq_admin::moment;
use ledgermq_archive::backup::owners::{self, Scope};
use ledgermq_archive::store::Store;
use ledgermq_bootstrap::DataFolder;
use ledgermq_bootstrap::birth::Meeting;
use ledgermq_bootstrap::config::{BrokerConfig, GroupConfig, MemberConfig, NodeIdentity, SeededConfig, canonical};
use ledgermq_commands::terminal::{grouped, note, say, table};
use ledgermq_dledger::salvage::{NewGroup, Tail};
use ledgermq_dledger::{GroupId, MemberInfo};
use ledgermq_node::salvage::{OtherOffsets, Refounded, StoppedNode};
use ledgermq_state::command::Fork;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;
use tokio::time::Instant;

use super::offer::{Entry, Held, Offer, Purpose};
use super::plan::{GroupPlan, Plan};
use super::{guard, lease, outside};

/// Most bytes of log that a survivor takes from another. The balancer copies more, and faster.
const TAIL_BYTES_MAX: u64 = 64 << 20;

/// This node, before it meets the others.
pub(super) struct Survivor<'a> {
    pub(super) seeded: &'a SeededConfig,
    pub(super) config: &'a BrokerConfig,
    pub(super) node: &'a StoppedNode,
    pub(super) ignores_backup: bool,
    pub(super) ignores_stateless: bool,
}

/// This node in the meeting. Lists of survivors are in the order of `--survivors`.
struct Attendee<'a> {
    own: Survivor<'a>,
    meeting: &'a mut Meeting,
    /// This node's position among the survivors.
    place: usize,
    offers: Vec<Offer>,
    /// Each survivor's client addresses, by broker name.
    clients: Vec<BTreeMap<String, String>>,
    tail_bytes_max: u64,
    /// A time by which all survivors had stopped.
    stopped_at: Instant,
}

/// How a recovered log ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct End {
    last: Entry,
    last_store_ms: u64,
    rewind_to_ms: Option<u64>,
    lag_max_ms: Option<u64>,
}

/// The Raft index at which each of a log's last terms ends, by broker name and term.
type TermEnds = BTreeMap<String, BTreeMap<u64, u64>>;

impl Survivor<'_> {
    /// Meets the other survivors, and recovers this node's replicas by the first one's plan.
    pub(super) async fn recover(self, mut meeting: Meeting, identity: NodeIdentity, offer: Offer) -> Result<()> {
        // Only the secret encrypts a meeting, and a cluster with certificates shows no messages.
        let tail_bytes_max = if !meeting.has_secret() && self.config.peer_tls.is_some() { 0 } else { TAIL_BYTES_MAX };
        let attend = async {
            let offers = meeting.share(&offer, note).await?;
            compare_offers(&offer, &offers)?;
            let stopped_at = Instant::now();
            let place = meeting.place()?;
            let identity = self.at_address(identity, &offer, &offer.survivors[place])?;
            let groups = self.seeded.resolve(&identity)?.groups;
            let own_clients = groups.iter().map(|group| (group.name.clone(), group.advertised())).collect();
            let clients = meeting.share(&own_clients, note).await?;
            Attendee { own: self, meeting: &mut meeting, place, offers, clients, tail_bytes_max, stopped_at }
                .recover(identity)
                .await
        };
        let result = Box::pin(attend).await;
        meeting.leave().await;
        result
    }

    /// Returns the identity of this node at its `address` among the survivors.
    fn at_address(&self, identity: NodeIdentity, offer: &Offer, address: &str) -> Result<NodeIdentity> {
        let recorded = &offer.recorded_address;
        if address == recorded {
            return Ok(identity);
        }
        // Another spelling of the old address must not count as a move.
        let mut configured = self.seeded.seeds.iter().cloned().chain(self.seeded.raft_address());
        ensure!(
            offer.purpose == Purpose::Rehearsal || configured.any(|known| canonical(&known) == address),
            "the cluster knows this node as {recorded}: write that in --survivors. If the node has moved to \
             {address}, put that address into the config key seeds or raft_advertise"
        );
        Ok(self.seeded.moved(&identity, address))
    }

    fn group(&self, name: &str) -> Result<&GroupConfig> {
        let group = self.config.groups.iter().find(|group| group.name == name);
        group.with_context(|| format!("the plan needs a replica of {name} that this node lacks"))
    }
}

fn compare_offers(own: &Offer, offers: &[Offer]) -> Result<()> {
    for (address, offer) in own.survivors.iter().zip(offers) {
        ensure!(offer.cluster_id == own.cluster_id, "the node at {address} belongs to another cluster");
        ensure!(
            offer.survivors == own.survivors
                && offer.purpose == own.purpose
                && offer.keeps_offsets == own.keeps_offsets,
            "the node at {address} has other options: run the same command on all, with the same --survivors and \
             --keep-offsets. That node's survivors are {}",
            offer.survivors.join(",")
        );
    }
    let names = BTreeSet::from_iter(offers.iter().map(|offer| &offer.name));
    ensure!(names.len() == offers.len(), "two survivors have the data folder of one node: name only one of them");
    Ok(())
}

impl Attendee<'_> {
    async fn recover(&mut self, mut identity: NodeIdentity) -> Result<()> {
        let mut plan = self.agree().await?;
        let mut refusals = Vec::new();
        for group in &mut plan.groups {
            refusals.extend(self.settle_winner(group).await?);
        }
        refusals.extend(self.missing_trail(&plan));
        let store = self.ask_store(&plan, &mut refusals).await;
        // Each survivor shows all refusals, because only a winner can compare its entries.
        let refusals = BTreeSet::from_iter(self.meeting.share(&refusals, note).await?.into_iter().flatten());
        ensure!(refusals.is_empty(), "{}", Vec::from_iter(refusals).join("\n"));
        let mut voters = Vec::new();
        for group in &plan.groups {
            voters.push(self.level(group).await.with_context(|| format!("cannot level the logs of {}", group.name))?);
        }
        // No replica leaves its old group before all logs are level.
        let term_ends = self.share_term_ends(&plan).await?;
        let mut refounded = BTreeMap::new();
        for (group, voters) in plan.groups.iter().zip(&voters).filter(|(_, voters)| voters.contains(&self.place)) {
            note(format_args!("recovering {}", group.name));
            let done = block_in_place(|| self.refound(&plan, (group, &term_ends), voters, &mut identity));
            refounded.insert(group.name.clone(), done.with_context(|| format!("cannot recover {}", group.name))?);
        }
        self.own.seeded.resolve(&identity)?;
        let ends = self.compare_ends(&refounded).await?;
        // The entry that has raised the bound may be among the last ones, which were not applied.
        let bounds = self.offers.iter().map(|it| it.lag_max_ms).chain(ends.values().map(|end| end.lag_max_ms));
        if let Some(lag_max_ms) = bounds.flatten().max().filter(|_| self.takes_over(&plan)) {
            lease::outlast(lag_max_ms, self.stopped_at).await;
            // No survivor may finish if another one was interrupted during that long wait.
            self.meeting.share(&true, note).await?;
        }
        self.write_identity(&plan, identity, &refounded)?;
        self.meeting.share(&true, note).await?;
        if let Some(store) = &store {
            take_store_over(store, &plan).await;
        }
        self.report(&plan, &voters, &ends, refounded)
    }

    /// Returns the first survivor's plan, if all survivors would recover the same groups.
    async fn agree(&mut self) -> Result<Plan> {
        let config = self.own.config;
        let running = outside::find_running(config, &self.offers).await?;
        let own = Plan::make(&self.offers, &running, config.store.is_some(), moment::now_ms().unsigned_abs())?;
        let mut plans = self.meeting.share(&own, note).await?;
        ensure!(
            plans.iter().all(|plan| plan.names() == own.names()),
            "the survivors disagree on which groups have a leader: check the network, and run the command again"
        );
        Ok(plans.swap_remove(0))
    }

    /// Returns a refusal if the other groups must take their consumers back, but cannot.
    fn missing_trail(&self, plan: &Plan) -> Option<String> {
        let Offer { purpose, keeps_offsets, .. } = self.offers[0];
        if purpose == Purpose::Rehearsal || keeps_offsets || plan.groups.is_empty() || !self.has_several_groups() {
            return None;
        }
        let best_levels = plan.groups.iter().filter_map(|group| self.held(group.best_candidate, &group.name).ok());
        crate::rewind::require_trail(best_levels.map(|held| held.level).min()?).err().map(|error| error.to_string())
    }

    /// Whether the plan replaces any group.
    fn takes_over(&self, plan: &Plan) -> bool {
        self.offers[0].purpose != Purpose::Rehearsal && !plan.groups.is_empty()
    }

    fn has_several_groups(&self) -> bool {
        let is_living = |name: &&String| self.offers.iter().all(|offer| !offer.retired.contains(*name));
        BTreeSet::from_iter(self.offers.iter().flat_map(|offer| offer.contacts.keys()).filter(is_living)).len() > 1
    }

    fn held(&self, place: usize, name: &str) -> Result<&Held> {
        let held = self.offers.get(place).and_then(|offer| offer.replicas.get(name));
        held.with_context(|| format!("the plan needs a replica of {name} that no survivor has offered"))
    }

    /// Makes the best candidate the winner if a winner without a state cannot pass its entries to
    /// any candidate. Returns a refusal then, unless the operator gives those entries up.
    async fn settle_winner(&mut self, group: &mut GroupPlan) -> Result<Option<String>> {
        if group.winner == group.best_candidate {
            return Ok(None);
        }
        let (name, mut can_pass) = (&group.name, false);
        if self.place == group.winner {
            let ends = |place: &usize| self.held(*place, name).map(|held| [held.last.into(), held.committed.into()]);
            let entries = group.candidates.keys().map(ends).collect::<Result<Vec<_>>>()?;
            let config = self.own.group(name)?;
            match block_in_place(|| self.own.node.read_tail(config, &entries, self.tail_bytes_max)) {
                Ok(tail) => can_pass = tail.kept_indexes.iter().any(Option::is_some),
                Err(error) => note(format_args!("warning: cannot read the log of {name}: {error}")),
            }
        }
        if self.meeting.share(&can_pass, note).await?.contains(&true) {
            return Ok(None);
        }
        let (later, usable) = (group.last, self.held(group.best_candidate, name)?.last);
        let (stateless, candidate) = (&self.offers[group.winner].name, &self.offers[group.best_candidate].name);
        let refusal = format!(
            "the log of {name} ends at entry {} of term {} on {stateless}, which has lost its state and cannot pass \
             its entries on. The best usable log ends at entry {} of term {} on {candidate}. If the backup has the \
             later entries, run `ledgermq restore --take-over --group {name}` on {candidate}, and then this command \
             again. To go on without them, pass --ignore-stateless",
            later.index, later.term, usable.index, usable.term
        );
        (group.winner, group.last) = (group.best_candidate, usable);
        Ok((!self.own.ignores_stateless).then_some(refusal))
    }

    /// Adds what the store holds against the plan to `refusals`. Returns the store if the recovered
    /// groups may take it over.
    async fn ask_store(&self, plan: &Plan, refusals: &mut Vec<String>) -> Option<Store> {
        let config = self.own.config.store.as_ref().filter(|_| self.takes_over(plan))?;
        let ask = async {
            let store = guard::claimed(Store::open(config)?, self.own.config.cluster_id).await?;
            for group in &plan.groups {
                refusals.extend(self.objection(&store, group).await?);
            }
            anyhow::Ok(store)
        };
        match ask.await {
            Ok(store) => return Some(store),
            // Another owner may still write, so the store stays as it is.
            Err(error) if self.own.ignores_backup => warn_of_missing_take_over(&format!("{error:#}")),
            Err(error) => refusals.push(format!(
                "cannot compare the logs with the backup: {error:#}. Mend that, or pass --ignore-backup"
            )),
        }
        None
    }

    async fn objection(&self, store: &Store, group: &GroupPlan) -> Result<Option<String>> {
        let (name, held) = (&group.name, self.held(group.winner, &group.name)?);
        // A site that is only cut off goes on writing, and the operator has given it up.
        let is_fail_over = self.offers[0].purpose == Purpose::FailOver;
        let running_owner = if is_fail_over { None } else { guard::running_owner(store, name, held).await? };
        if running_owner.is_some() || self.own.ignores_backup {
            return Ok(running_owner);
        }
        let chain_at = |index| {
            let config = self.own.group(name)?;
            Ok(block_in_place(|| self.own.node.chain_at(config, index))?)
        };
        let refusal = guard::better_backup(store, name, held, (self.place == group.winner).then_some(chain_at)).await?;
        let way_out =
            if is_fail_over { ". If the old site's disks will return, that site saves those messages" } else { "" };
        Ok(refusal.map(|refusal| refusal + way_out))
    }

    /// Gives the winner's log to the other candidates. Returns the survivors that have it.
    async fn level(&mut self, group: &GroupPlan) -> Result<Vec<usize>> {
        let held_at = |place: &usize| Some((*place, self.offers.get(*place)?.replicas.get(&group.name)?));
        let (level, behind): (Vec<_>, Vec<_>) =
            group.candidates.keys().filter_map(held_at).partition(|(_, held)| held.last == group.last);
        let mut voters = BTreeSet::from_iter(level.into_iter().map(|(place, _)| place));
        let mut tail = Tail::default();
        if self.place == group.winner && !behind.is_empty() {
            let entries = Vec::from_iter(behind.iter().map(|(_, held)| [held.last.into(), held.committed.into()]));
            let config = self.own.group(&group.name)?;
            tail = block_in_place(|| self.own.node.read_tail(config, &entries, self.tail_bytes_max))?;
        }
        let kept_indexes = self.meeting.share(&tail.kept_indexes, note).await?.into_iter().nth(group.winner);
        let bytes = self.meeting.hand_out(group.winner, &tail.bytes, note).await?;
        for ((place, _), kept_index) in behind.into_iter().zip(kept_indexes.unwrap_or_default()) {
            let Some(kept_index) = kept_index else { continue };
            voters.insert(place);
            if place == self.place {
                let (name, winner) = (&group.name, &self.offers[group.winner].name);
                note(format_args!("taking the entries of {name} after entry {kept_index} from {winner}"));
                let config = self.own.group(name)?;
                block_in_place(|| self.own.node.level(config, (kept_index, &bytes), group.last.into()))?;
            }
        }
        Ok(voters.into_iter().collect())
    }

    /// Returns where the terms of the winning logs end. Only a winner reads them, because the logs
    /// of the survivors begin at different entries.
    async fn share_term_ends(&mut self, plan: &Plan) -> Result<TermEnds> {
        let mut own = TermEnds::new();
        for group in plan.groups.iter().filter(|group| group.winner == self.place) {
            let config = self.own.group(&group.name)?;
            own.insert(group.name.clone(), block_in_place(|| self.own.node.term_ends(config))?);
        }
        Ok(self.meeting.share(&own, note).await?.into_iter().flatten().collect())
    }

    /// Appends the closing entries to this node's replica, and puts its new ids into `identity`.
    fn refound(
        &self,
        plan: &Plan,
        (group, term_ends): (&GroupPlan, &TermEnds),
        voters: &[usize],
        identity: &mut NodeIdentity,
    ) -> Result<Refounded> {
        let member = |place: &usize| {
            let (peer, client) = (self.offers[0].survivors[*place].clone(), self.clients[*place].get(&group.name)?);
            Some(MemberInfo { replica: group.candidates[place], peer, client: client.clone() })
        };
        let members: Vec<_> = voters.iter().map(member).collect::<Option<_>>().context("a survivor has no address")?;
        let own = voters.partition_point(|place| *place < self.place);
        let (id, origin) = (GroupId(group.id), plan.origin_of(group));
        let new = NewGroup { id, origin, members: members.clone(), commands: Vec::new() };
        let others = OtherOffsets::of_flag(self.offers[0].keeps_offsets);
        let term_ends = term_ends.get(&group.name).cloned().context("the winner has not described its log")?;
        let end = (group.last.into(), self.fork(group, term_ends)?);
        let done = self.own.node.refound(self.own.group(&group.name)?, end, (new, own), others)?;

        let listed = |(raft_id, member): (u64, MemberInfo)| MemberConfig {
            raft_id,
            replica: member.replica,
            raft: member.peer,
            broker: member.client,
        };
        let entry = identity.groups.iter_mut().find(|entry| entry.name == group.name);
        let entry = entry.expect("the config's groups come from the identity");
        (entry.id, entry.raft_id, entry.preferred_leader) = (group.id, done.first_id + own as u64, None);
        entry.members = (done.first_id..).zip(members).map(listed).collect();
        Ok(done)
    }

    /// Describes where the winning log ends, and which voters may have acknowledged more.
    fn fork(&self, group: &GroupPlan, term_ends: BTreeMap<u64, u64>) -> Result<Fork> {
        let best = self.held(group.winner, &group.name)?;
        let mut absent = match &best.electorates[..] {
            [voters] if !best.is_stateless => voters.clone(),
            _ => BTreeSet::new(),
        };
        let voter_count = u32::try_from(absent.len())?;
        for survivor in self.offers.iter().filter_map(|offer| offer.replicas.get(&group.name)) {
            if !survivor.has_doubts {
                absent.remove(&survivor.replica);
            }
        }
        Ok(Fork {
            former_id: best.listed_id.as_bytes().to_vec(),
            term_ends,
            committed_index: best.committed.index,
            voter_count,
            is_restored: false,
            absent: absent.iter().map(|replica| replica.as_bytes().to_vec()).collect(),
        })
    }

    /// Returns the end of each recovered log, by broker name.
    async fn compare_ends(&mut self, own: &BTreeMap<String, Refounded>) -> Result<BTreeMap<String, End>> {
        let end = |done: &Refounded| End {
            last: done.last.into(),
            last_store_ms: done.last_store_ms,
            rewind_to_ms: done.rewind_to_ms,
            lag_max_ms: done.lag_max_ms,
        };
        let own = BTreeMap::from_iter(own.iter().map(|(name, done)| (name.clone(), end(done))));
        let mut ends = BTreeMap::new();
        for (name, end) in self.meeting.share(&own, note).await?.into_iter().flatten() {
            ensure!(
                ends.entry(name.clone()).or_insert(end).last == end.last,
                "the survivors have closed the log of {name} differently: give all the same release, and run the \
                 command again"
            );
        }
        Ok(ends)
    }

    /// Gives up the replicas with which the node could not start or would run an old group, and
    /// then stores the new ids.
    fn write_identity(
        &self,
        plan: &Plan,
        mut identity: NodeIdentity,
        done: &BTreeMap<String, Refounded>,
    ) -> Result<()> {
        let is_given_up = |name: &String| match self.offers[self.place].replicas.get(name) {
            Some(held) => !done.contains_key(name) && (held.is_unfinished() || plan.names().contains(&name.as_str())),
            None => true,
        };
        let folder = DataFolder(self.own.seeded.clone());
        for group in identity.groups.extract_if(.., |group| is_given_up(&group.name)) {
            let name = &group.name;
            match folder.set_aside(name)? {
                Some(aside) => say(format_args!(
                    "this node's replica of {name} cannot follow the recovered log: it is kept in {}",
                    aside.display()
                )),
                None => say(format_args!("this node has lost its replica of {name}, and will start without it")),
            }
        }
        // A group that is left alone may still come from old copies of its folders.
        for group in identity.groups.iter().filter(|group| !plan.led.contains_key(&group.name)) {
            self.own.node.pause_retention(self.own.group(&group.name)?)?;
        }
        identity.history = folder.identity()?.history;
        Ok(identity.write(&self.own.config.data_dir)?)
    }

    fn report(
        &self,
        plan: &Plan,
        voters: &[Vec<usize>],
        ends: &BTreeMap<String, End>,
        refounded: BTreeMap<String, Refounded>,
    ) -> Result<()> {
        let row = |(group, voters): (&GroupPlan, &Vec<usize>)| {
            let complete_until = match ends.get(&group.name).map_or(0, |end| end.last_store_ms) {
                0 => "no message".to_owned(),
                last_store_ms => moment::written(last_store_ms.cast_signed()),
            };
            let names = Vec::from_iter(voters.iter().map(|place| self.offers[*place].name.as_str()));
            vec![group.name.clone(), complete_until, grouped(group.last.index), names.join(", ")]
        };
        let rows = Vec::from_iter(plan.groups.iter().zip(voters).map(row));
        if !rows.is_empty() {
            say(table(&["GROUP", "COMPLETE UNTIL (UTC)", "LAST ENTRY", "VOTERS"], &rows));
        }
        if !refounded.is_empty() {
            let queue_ends = refounded.into_iter().map(|(name, done)| (name, done.queue_ends)).collect();
            crate::queue_ends::report(&self.own.config.data_dir, &queue_ends)?;
        }
        if self.has_several_groups() {
            ends.iter().for_each(|(name, end)| crate::rewind::announce(name, end.rewind_to_ms));
        }
        for (name, leader) in &plan.led {
            say(format_args!("{name} needs no recovery: its leader serves at {leader}"));
        }
        say_next_steps(plan, self.offers[0].purpose);
        Ok(())
    }
}

/// A failure only warns, because groups that do not own the store still serve and back up.
async fn take_store_over(store: &Store, plan: &Plan) {
    let ids = BTreeMap::from_iter(plan.groups.iter().map(|group| (group.name.clone(), group.id)));
    let taken = tokio::time::timeout(guard::STORE_WAIT_MAX, owners::take_over(store, &ids, plan.reign, Scope::Part));
    match taken.await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => warn_of_missing_take_over(&error.to_string()),
        Err(_) => warn_of_missing_take_over("the store does not answer"),
    }
}

fn warn_of_missing_take_over(reason: &str) {
    note(format_args!(
        "warning: the recovered groups do not own the store ({reason}): run `ledgermq admin backup take-over` once \
         the cluster runs"
    ));
}

fn say_next_steps(plan: &Plan, purpose: Purpose) {
    for name in &plan.lost {
        match purpose {
            Purpose::TakeOver | Purpose::FailOver => say(format_args!(
                "no survivor has a usable replica of {name}, and no member answers. If its machines are lost, run \
                 `ledgermq restore --take-over --group {name}` on one stopped node"
            )),
            Purpose::Rehearsal => say(format_args!("the copy lacks {name}, because no survivor has a usable replica")),
        }
    }
    match purpose {
        _ if plan.groups.is_empty() => say("no group was recovered: start the node"),
        Purpose::TakeOver => {
            say("the recovery is complete: start the survivors, and then add machines with `ledgermq admin join`");
        }
        Purpose::FailOver => say(
            "this site has taken over, and a node that was running starts again by itself. When the old site returns, \
             `ledgermq admin site` names the files with the lost messages",
        ),
        Purpose::Rehearsal => say("the copy is complete: start the node, and name servers of the rehearsal's own"),
    }
}

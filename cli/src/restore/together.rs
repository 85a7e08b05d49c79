//! The steps of a restore that all seeds take together. No seed gets its identity before all seeds
//! have their replicas, with equal logs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use ledgermq_archive::restore::Reader;
use ledgermq_archive::store::Store;
use ledgermq_bootstrap::birth::{self, Home, Meeting};
use ledgermq_bootstrap::config::{GROUPS_MAX, GroupIdentity, History, MemberConfig, NodeIdentity, SeededConfig};
use ledgermq_commands::terminal::{note, say};
use ledgermq_dledger::salvage::NewGroup;
use ledgermq_dledger::{GroupId, MemberInfo};
use ledgermq_node::restore::EmptyFolder;
use ledgermq_security::secret::cluster_secret;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use super::plan::{GroupPlan, Plan, with_advice};
use super::seats::{self, Seat, Slots};

/// The values that must be equal on all seeds, by their names for operators.
pub(super) type Terms = BTreeMap<&'static str, String>;

/// The index and the chain of the last entry in each of a seed's logs, by broker name.
type Ends = BTreeMap<String, (u64, u32)>;

/// What a seed brings to the meeting.
#[derive(Serialize, Deserialize)]
struct Offer {
    name: String,
    slots: Slots,
    plan: Plan,
}

/// Meets the other seeds, and restores this seed's replicas by the first seed's plan.
pub(super) async fn restore(
    seeded: &SeededConfig,
    store: &Store,
    folder: &EmptyFolder,
    terms: &Terms,
    plan: Plan,
) -> Result<()> {
    let config = &seeded.shared;
    let secret = cluster_secret(config.cluster_secret.as_ref(), config.cluster_secret_file.as_deref())?;
    let meeting = Meeting::open(seeded.seeds.clone(), config.raft_listen, secret.as_ref()).await?;
    let mut seed = Seed { seeded, store, folder, meeting };
    let result = Box::pin(seed.restore(terms, plan)).await;
    seed.meeting.leave().await;
    result
}

struct Seed<'a> {
    seeded: &'a SeededConfig,
    store: &'a Store,
    folder: &'a EmptyFolder,
    meeting: Meeting,
}

impl Seed<'_> {
    async fn restore(&mut self, terms: &Terms, plan: Plan) -> Result<()> {
        self.compare_terms(terms).await?;
        let (seeded, place) = (self.seeded, self.meeting.place()?);
        let mut identity = NodeIdentity {
            cluster: seeded.shared.cluster.clone(),
            cluster_id: plan.cluster_id,
            node_id: place as u64 + 1,
            name: seeded.name.clone(),
            raft: seeded.seeds[place].clone(),
            history: History::default(),
            groups: Vec::new(),
        };
        let (plan, all_seats) = self.agree(&identity, plan).await?;
        say(plan.table());
        let mut ends = Ends::new();
        for (group, seats) in plan.groups.iter().zip(&all_seats) {
            let Some(own) = seats.iter().position(|seat| seat.seed == place) else { continue };
            note(format_args!("restoring {}", group.name));
            let restored = self.restore_replica(&identity, &plan, group, seats, own).await;
            let (entry, end) = restored.with_context(|| format!("cannot restore {}", group.name))?;
            identity.groups.push(entry);
            ends.insert(group.name.clone(), end);
        }
        seeded.resolve(&identity)?;
        note("waiting until all seeds have their replicas");
        self.compare_ends(ends).await?;
        self.folder.finish(&identity)?;
        let (name, data_dir) = (seeded.name.clone(), seeded.shared.data_dir.clone());
        let home = Home { name, data_dir, mark_file: seeded.birth_mark_file.clone() };
        Ok(birth::enrol(&home, &identity.cluster, identity.cluster_id, true)?)
    }

    async fn compare_terms(&mut self, terms: &Terms) -> Result<()> {
        let all = self.meeting.share(&Vec::from_iter(terms.values().cloned()), note).await?;
        for (seed, values) in self.seeded.seeds.iter().zip(all) {
            if let Some(((what, ours), theirs)) = terms.iter().zip(values).find(|((_, ours), theirs)| *ours != theirs) {
                bail!("{what} is {ours:?} here, but {theirs:?} on seed {seed}: make it equal on all seeds");
            }
        }
        Ok(())
    }

    /// Returns the common plan, and the seats of its groups.
    async fn agree(&mut self, identity: &NodeIdentity, plan: Plan) -> Result<(Plan, Vec<Vec<Seat>>)> {
        let with_client = |slot| (slot, self.seeded.client_address(&identity.raft, slot));
        let slots = self.seeded.free_slots(identity, 0).into_iter().map(with_client).collect();
        let mut offers = self.meeting.share(&Offer { name: identity.name.clone(), slots, plan }, note).await?;
        let names = BTreeSet::from_iter(offers.iter().map(|offer| &offer.name));
        ensure!(names.len() == offers.len(), "two seeds have the same name: give each its own config key name");
        let usable = |offer: &Offer| offer.slots.clone().into_iter().filter(|(slot, _)| *slot < GROUPS_MAX).collect();
        let (slots, plan) = (offers.iter().map(usable).collect(), offers.swap_remove(0).plan);
        let wanted = Vec::from_iter(plan.groups.iter().map(|group| (group.name.as_str(), group.replicas.len())));
        ensure!(wanted.iter().all(|(_, voters)| *voters > 0), "the first seed has planned a group without voters");
        let seats = seats::assign(&wanted, slots)?;
        let mut clients = BTreeSet::new();
        if let Some(Seat { client, .. }) = seats.iter().flatten().find(|seat| !clients.insert(&seat.client)) {
            bail!("two seeds have the client address {client}: correct the config keys listen and advertise");
        }
        Ok((plan, seats))
    }

    /// Downloads the replica at position `own` of `seats`, and gives it the new members.
    async fn restore_replica(
        &self,
        node: &NodeIdentity,
        plan: &Plan,
        group: &GroupPlan,
        seats: &[Seat],
        own: usize,
    ) -> Result<(GroupIdentity, (u64, u32))> {
        let member = |(seat, replica): (&Seat, &_)| MemberInfo {
            replica: *replica,
            peer: self.seeded.seeds[seat.seed].clone(),
            client: seat.client.clone(),
        };
        let members = seats.iter().zip(&group.replicas).map(member).collect();
        let new = NewGroup { id: GroupId(group.id), origin: plan.origin_of(group), members };
        let listed = |(raft_id, it): (u64, MemberInfo)| MemberConfig {
            raft_id,
            replica: it.replica,
            raft: it.peer,
            broker: it.client,
        };
        let entry = |first_id: u64| GroupIdentity {
            name: group.name.clone(),
            id: group.id,
            raft_id: first_id + own as u64,
            slot: seats[own].slot,
            preferred_leader: Some(first_id),
            listen: None,
            advertise: None,
            members: (first_id..).zip(new.members.clone()).map(listed).collect(),
        };
        // This check also keeps a name from the store inside the data folder.
        let config = self.seeded.resolve(&NodeIdentity { groups: vec![entry(1)], ..node.clone() })?;
        let mut reader = Reader::open(self.store, GroupId(group.source)).await?;
        reader
            .download(group.cut.index, plan.cluster_id, &self.folder.unfinished(&group.name))
            .await
            .map_err(with_advice)?;
        let (first_id, last, lack) =
            block_in_place(|| self.folder.refound(&config, &config.groups[0], &new, own, self.store))?;
        if let Some(lack) = lack {
            note(format_args!("warning: in {}, {lack}", group.name));
        }
        Ok((entry(first_id), (last.index, last.chain)))
    }

    async fn compare_ends(&mut self, own: Ends) -> Result<()> {
        let mut seen = Ends::new();
        for (name, end) in self.meeting.share(&own, note).await?.into_iter().flatten() {
            let is_equal = *seen.entry(name.clone()).or_insert(end) == end;
            ensure!(
                is_equal,
                "the seeds have read different logs of {name}: give all of them the same store and release"
            );
        }
        Ok(())
    }
}

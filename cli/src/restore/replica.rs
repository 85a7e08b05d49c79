//! The two steps that make one replica from a backup: the download, and its new members.

use anyhow::{Context, Result};
use ledgermq_archive::restore::{Download, Reader};
use ledgermq_archive::store::Store;
use ledgermq_bootstrap::config::{GroupIdentity, MemberConfig, NodeIdentity, SeededConfig};
use ledgermq_commands::terminal::{note, say};
use ledgermq_dledger::salvage::NewGroup;
use ledgermq_dledger::{GroupId, MemberInfo};
use ledgermq_node::restore::{Pause, Refounded, RestoreFolder};
use ledgermq_protocol::loss::quoted;
use ledgermq_state::apply::{Extraction, LostMessages};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;
use uuid::Uuid;

use super::plan::{GroupPlan, Plan, with_advice, written};

/// Maximum number of topics that a warning names.
const TOPICS_NAMED_MAX: usize = 20;

/// One replica that this node restores.
pub(super) struct Replica<'a> {
    pub(super) seeded: &'a SeededConfig,
    pub(super) store: &'a Store,
    pub(super) folder: &'a RestoreFolder,
    pub(super) plan: &'a Plan,
    pub(super) group: &'a GroupPlan,
    /// The voters of the restored group. The first should lead.
    pub(super) members: Vec<MemberInfo>,
    /// This node's position among the members.
    pub(super) own: usize,
    pub(super) slot: usize,
}

/// Says what a finished download holds, so that a repeated restore can keep it.
#[derive(Serialize, Deserialize)]
struct Receipt {
    /// The id of the backup, the last entry, and the entry of the checkpoint.
    wanted: (Uuid, u64, u64),
    download: Download,
}

impl Replica<'_> {
    /// Downloads the replica, unless an earlier run has done that. Names what the backup lacks.
    pub(super) async fn download(&self, node: &NodeIdentity) -> Result<()> {
        let GroupPlan { name, source, cut, state_index, shortfalls, .. } = self.group;
        // This check also keeps a name from the store inside the data folder.
        self.seeded.resolve(&NodeIdentity { groups: vec![self.entry(1)], ..node.clone() })?;
        let wanted = (*source, cut.index, *state_index);
        let kept = self.folder.receipt(name).and_then(|text| serde_json::from_str::<Receipt>(&text).ok());
        // The operator may have put a lost object back.
        let download = match kept.filter(|kept| kept.wanted == wanted && kept.download.shortfalls.is_empty()) {
            Some(kept) => {
                note(format_args!("{name} is downloaded already"));
                kept.download
            }
            None => self.download_anew(wanted).await.with_context(|| format!("cannot restore {name}"))?,
        };
        let others = download.shortfalls.iter().filter(|it| !shortfalls.contains(it));
        shortfalls.iter().chain(others).for_each(|lack| note(format_args!("warning: in {name}, {lack}")));
        Ok(())
    }

    async fn download_anew(&self, wanted: (Uuid, u64, u64)) -> Result<Download> {
        let (name, (source, index, state_index)) = (&self.group.name, wanted);
        note(format_args!("restoring {name}"));
        self.folder.drop_receipt(name)?;
        let (mut reader, dir) = (Reader::open(self.store, GroupId(source)).await?, self.folder.unfinished(name));
        let download = reader.download(index, state_index, self.plan.cluster_id, &dir).await.map_err(with_advice)?;
        let receipt = Receipt { wanted, download };
        self.folder.write_receipt(name, &serde_json::to_string(&receipt)?)?;
        Ok(receipt.download)
    }

    /// Applies the downloaded log, and gives the replica its members. Names the lost messages.
    pub(super) fn refound(&self, node: &NodeIdentity) -> Result<(GroupIdentity, Refounded)> {
        let (plan, group, name) = (self.plan, self.group, &self.group.name);
        let config = self.seeded.resolve(&NodeIdentity { groups: vec![self.entry(1)], ..node.clone() })?;
        let (id, origin, members) = (GroupId(group.id), plan.origin_of(group), self.members.clone());
        let new = NewGroup { id, origin, members, commands: Vec::new() };
        let ending = plan.ending_of(group);
        let refound = || self.folder.refound((&config, &config.groups[0]), (new, self.own), ending, self.store);
        let refounded = block_in_place(refound).with_context(|| format!("cannot restore {name}"))?;
        for LostMessages { topic, queue, offsets } in &refounded.lost {
            say(format_args!(
                "lost in {name}: {topic} queue {queue}, offsets {} to {}",
                offsets.start,
                offsets.end - 1
            ));
        }
        warn_of_hidden_losses(name, &refounded);
        tell_of_packed_messages(name, &refounded);
        if !refounded.extractions.is_empty() {
            explain_extractions(name, !refounded.lost.is_empty(), plan.time_ms.is_some());
        }
        refounded.warnings.iter().for_each(|warning| note(format_args!("warning: in {name}, {warning}")));
        if let Some(moment) = group.offsets_at.filter(|_| refounded.lacks_moment) {
            note(format_args!(
                "warning: the backup of {name} has no offsets as early as {} UTC. Reset the consumers whose results \
                 after that time are lost",
                written(moment.reached_ms)
            ));
        }
        Ok((self.entry(refounded.first_id), refounded))
    }

    /// Returns the replica's entry in the identity file. The members count from `first_id`.
    fn entry(&self, first_id: u64) -> GroupIdentity {
        let listed = |(raft_id, it): (u64, MemberInfo)| MemberConfig {
            raft_id,
            replica: it.replica,
            raft: it.peer,
            broker: it.client,
        };
        GroupIdentity {
            name: self.group.name.clone(),
            id: self.group.id,
            raft_id: first_id + self.own as u64,
            slot: self.slot,
            preferred_leader: Some(first_id),
            listen: None,
            advertise: None,
            members: (first_id..).zip(self.members.clone()).map(listed).collect(),
        }
    }
}

/// Says what the history has of the gaps, so that no producer sends those messages again.
fn tell_of_packed_messages(name: &str, Refounded { packed_until_ms, extractions, .. }: &Refounded) {
    if *packed_until_ms > 0 {
        note(format_args!(
            "in {name}, the topics with a history have later messages, at most until {} UTC: look at the ends of their \
             queues before you send any again",
            written(*packed_until_ms)
        ));
    }
    for (topic, Extraction { offsets, to_ms }) in extractions {
        let (topic, mut ranges) = (quoted(topic), Vec::new());
        for (queue, of_queue) in offsets {
            ranges.extend(of_queue.iter().map(|range| format!("{name}:{queue}={}-{}", range.start, range.end - 1)));
        }
        note(format_args!(
            "warning: in {name}, the store has messages of {topic} that the restore cannot put back. Copy them from \
             there: ledgermq admin backup extract -t {topic} --into {topic} --to {to_ms} {}",
            ranges.join(" ")
        ));
    }
}

/// Says how long the extractions work, and which messages nobody needs to send again.
fn explain_extractions(name: &str, lists_losses: bool, has_wanted_time: bool) {
    note(format_args!(
        "in {name}, the store keeps those stranded messages until you run `ledgermq admin backup drop-stranded \
         --broker {name}`"
    ));
    if lists_losses {
        note(format_args!("in {name}, an extraction may get some of the lost offsets: send again only what it lacks"));
    }
    if has_wanted_time {
        note(format_args!(
            "in {name}, the last offsets of an extraction may be from after --time. The extraction then copies the \
             earlier ones, reports those as lacking, and ends with status 1"
        ));
    }
}

/// Says that the list of the lost messages may be incomplete.
fn warn_of_hidden_losses(name: &str, Refounded { blind_times_ms, pause, quiet_topics, .. }: &Refounded) {
    for (from_ms, to_ms) in blind_times_ms {
        let from = if *from_ms > 0 { format!(" from {}", written(*from_ms)) } else { String::new() };
        note(format_args!(
            "warning: in {name}, a gap covers the time{from} until {} UTC. Queues without a later message may have \
             lost more than is listed",
            written(*to_ms)
        ));
    }
    if *pause == Pause::UntilChosen {
        note(format_args!(
            "warning: in {name}, the changes in the lost entries may be undone. Deleted messages may be back, and a \
             longer retention may be lost: repeat those changes. Retention stays paused until you set retention_ms \
             with `ledgermq admin config`"
        ));
    }
    if !quiet_topics.is_empty() {
        let (named, others) = quiet_topics.split_at(quiet_topics.len().min(TOPICS_NAMED_MAX));
        let more = if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
        note(format_args!("warning: in {name}, these topics have such a queue: {}{more}", named.join(", ")));
    }
}

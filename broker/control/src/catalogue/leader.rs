//! The passes of one leadership. A pass copies the catalogue, changes the Raft group to match it,
//! and reports the group's own changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::handler::admin::{broker_config, items};
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{Agenda, Draft, Handover, Item, JOINED, LEASE, Loser, Plan, Report, Rows};
use ledgermq_dledger::Outcome;
use ledgermq_placement::LAYOUT_KEY;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{
    BORDER_PREFIX, CatalogueHead, Command, ItemNote, LEASED, NotedChange, ORDER_LEVEL, ROW_KEY_LEN_MAX,
};
use ledgermq_state::stamp::Answer;
use ledgermq_state::tables::RowVersion;
use tokio::time::Instant;

use super::gate::Gate;
use super::steps::Commands;
use super::view::{Seen, View, add_changed};
use crate::handler::catalogue;
use crate::ordering::{Comparison, Copier, Keeper};

/// Maximum number of plans in one pass. A deletion, a creation and their reports take one each.
const PLANS_MAX: usize = 8;

/// Maximum number of changes that are proposed at a time.
const STEPS_AT_A_TIME: usize = 256;

/// Time for which a new group waits for a name server before it believes that it is the first.
const LISTING_WAIT: Duration = Duration::from_secs(3);

/// Time for which a new leader tries to catch up before it creates topics and consumer groups
/// without delay.
const FIRST_LOOK_MAX: Duration = Duration::from_secs(3);

/// Time without the current catalogue after which `admin health` warns. An election takes less.
const LAG_WARNING: Duration = Duration::from_secs(10);

/// Minimum time between two reports whose only news is the config file.
const FILE_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of items that one kind of warning names.
const PROBLEMS_MAX: usize = 16;

/// The leader of one Raft group, during one term.
pub(super) struct Leader<'a> {
    keeper: &'a Keeper,
    replica: &'a Arc<Replica>,
    gate: &'a Gate<'a>,
    copier: Copier,
    agenda: Agenda,
    seen: Option<Seen>,
    began: Instant,
    /// When the group last had the ordering group's catalogue.
    last_current: Instant,
    /// Whether the last plan has found saved retentions of a replaced history.
    is_handing_over: bool,
    /// When the next report of the config file may be sent.
    next_file_report: Instant,
    /// The version of the layout that the gate knows.
    layout_version: Option<RowVersion>,
}

/// The result of one plan.
#[derive(Default)]
struct Followed {
    /// Whether the group may need another plan.
    has_changed: bool,
    /// The group's own changes.
    report: Option<Report>,
    /// The saved retentions that the catalogue lacks.
    handover: Option<Report>,
    /// The config file's retention and the inherited name servers, if the catalogue lacks no more.
    file_report: Option<Report>,
}

impl<'a> Leader<'a> {
    pub(super) fn new(keeper: &'a Keeper, replica: &'a Arc<Replica>, gate: &'a Gate<'a>) -> Self {
        let (copier, agenda, began) = (Copier::default(), Agenda::default(), Instant::now());
        Self {
            keeper,
            replica,
            gate,
            copier,
            agenda,
            seen: None,
            began,
            last_current: began,
            is_handing_over: false,
            next_file_report: began,
            layout_version: None,
        }
    }

    /// Makes one pass, and returns whether it has sent a report.
    pub(super) async fn pass(&mut self) -> bool {
        let (keeper, replica) = (self.keeper, self.replica);
        let topics_version = replica.tables().topics_version();
        let mut comparison = self.compare().await;
        if replica.awaits_catalogue() && self.is_owner() {
            keeper.await_reports(replica).await;
        }
        self.read_layout();
        self.forget_retired().await;
        // A retired group runs on for a moment, and a report would bring its row back.
        let (is_retired, mut has_reported) = (self.gate.retired().contains(&replica.identity().broker_name), false);
        for plans in 1..=PLANS_MAX {
            let Followed { has_changed, report, handover, file_report } = self.follow().await;
            // The handover is older than the group's changes, and comes first. It gets only one
            // report of a pass, because an ordering leader of release 0.3.0 never takes it.
            let report = handover.filter(|_| !has_reported).or(report).filter(|_| !is_retired);
            if !has_changed || plans == PLANS_MAX {
                self.admit_requests(comparison).await;
                self.inform_gate(comparison, !has_changed && report.is_none());
                if let Some(file_report) = file_report.filter(|_| !is_retired) {
                    self.report_file(&file_report).await;
                }
                match report.filter(|_| self.copier.reaches_owner) {
                    Some(report) if self.report(&report).await => has_reported = true,
                    _ => break,
                }
                comparison = self.compare().await;
            }
        }
        self.publish_problems(comparison);
        if replica.tables().topics_version() != topics_version {
            replica.wait_for_listing().await;
        }
        has_reported
    }

    /// Reports the config file, at most once in [`FILE_REPORT_INTERVAL`]. Nothing waits for the
    /// result, because an ordering leader of release 0.3.0 confirms such a report and drops it.
    async fn report_file(&mut self, report: &Report) {
        if self.copier.reaches_owner && Instant::now() >= self.next_file_report {
            self.next_file_report = Instant::now() + FILE_REPORT_INTERVAL;
            self.report(report).await;
        }
    }

    /// Brings the group's copy up to date. The retentions of a replaced history become notes first.
    async fn compare(&mut self) -> Comparison {
        let replica = self.replica;
        let save = async {
            let read = Arc::clone(replica);
            let saved = tokio::task::spawn_blocking(move || Handover::notes_for(&View::of(&read)));
            let saved = saved.await.expect("reading the rows does not panic");
            // The old history's leases say nothing about the deletions of the new one.
            write_notes(replica, &saved, Some(ItemNote::default()), u64::MAX).await
                && write_notes(replica, &[LEASED.to_owned()], None, u64::MAX).await
        };
        self.keeper.compare_catalogue(replica, &mut self.copier, save).await
    }

    fn is_owner(&self) -> bool {
        self.keeper.ordering_leader().is_some_and(|leader| Arc::ptr_eq(&leader, self.replica))
    }

    /// Carries out one plan.
    async fn follow(&mut self) -> Followed {
        let Some(head) = self.replica.tables().catalogue_head().filter(|head| head.is_whole) else {
            return Followed::default();
        };
        let index = self.replica.tables().applied_index();
        let Some((plan, commands)) = self.plan(&head, index).await else { return Followed::default() };
        let Plan { settings, settled, owes_deletion, report, file_report, handover, .. } = plan;
        let Commands { old_messages, changes: steps, mut refused } = commands;
        let replica = self.replica;
        if !owes_deletion {
            self.renew_lease(index).await;
        }
        self.is_handing_over = !handover.items.is_empty();
        if self.is_handing_over {
            // The steps may shorten a retention that the handover will restore.
            self.gate.set_settled(false);
            self.gate.doubt();
        }
        let mut has_changed = self.put_settings(&settings, index, &mut refused).await;
        for (item, old) in old_messages {
            match old.delete(replica).await {
                Ok(()) => has_changed = true,
                Err(refusal) => _ = refused.insert(item.key(), refusal.remark),
            }
        }
        for steps in steps.chunks(STEPS_AT_A_TIME) {
            has_changed |= self.propose(steps, &mut refused).await;
        }
        // A note that stays is deleted by the next plan.
        write_notes(replica, &settled, None, index).await;
        has_changed |= self.end_handover(&handover.settled, &head, index).await;
        *replica.catalogue.refused.lock() = refused;
        if !has_changed {
            *replica.catalogue.followed.lock() = (head.epoch, head.number);
        }
        Followed { has_changed, report, handover: handover.report, file_report }
    }

    /// Plans on a blocking thread, because a leader's first plan reads every row.
    async fn plan(&mut self, head: &Arc<CatalogueHead>, index: u64) -> Option<(Plan, Commands)> {
        let (replica, head) = (Arc::clone(self.replica), Arc::clone(head));
        let (mut agenda, mut seen) = (std::mem::take(&mut self.agenda), self.seen.take());
        let planning = tokio::task::spawn_blocking(move || {
            add_changed(&mut agenda, &mut seen, &replica, &head);
            let mut plan = agenda.plan(&View::of(&replica), index);
            let commands = Commands::of(&replica, std::mem::take(&mut plan.steps), index);
            (plan, commands, agenda, seen)
        });
        let (plan, commands, agenda, seen) = planning.await.ok()?;
        (self.agenda, self.seen) = (agenda, seen);
        Some((plan, commands))
    }

    /// Takes a lease if the ordering leader has confirmed the copy, in which no deletion waits. All
    /// uses so far are then older than any later deletion, and need no border.
    async fn renew_lease(&self, index: u64) {
        let (replica, tables) = (self.replica, self.replica.tables());
        let Some(since) = self.copier.confirmed_since.filter(|_| tables.level() >= ORDER_LEVEL) else { return };
        tables.lease.extend((since + LEASE).into_std());
        let (is_leased, borders) = tables.with_notes(|notes| {
            // The border of an operator's deletion stays until the catalogue has heard of that.
            let is_reported = |item: &str| notes.get(item).is_none_or(|note| note.asked_index == 0);
            let borders = notes.keys().filter(|key| key.strip_prefix(BORDER_PREFIX).is_some_and(is_reported));
            (notes.contains_key(LEASED), Vec::from_iter(borders.map(ToString::to_string)))
        });
        // The next plan tries again.
        if write_notes(replica, &borders, None, index).await && !is_leased {
            write_notes(replica, &[LEASED.to_owned()], Some(ItemNote::default()), index).await;
        }
    }

    /// Deletes the notes of saved retentions that the copy with this `head` has. Returns whether it
    /// has deleted them.
    async fn end_handover(&self, keys: &[String], head: &CatalogueHead, index: u64) -> bool {
        let Some(first) = keys.get(..1) else { return false };
        // A page whose commit has timed out may still replace the copy. It precedes this entry.
        write_notes(self.replica, first, Some(ItemNote::default()), index).await
            && self.replica.tables().catalogue_head().is_some_and(|now| now.round == head.round)
            && write_notes(self.replica, keys, None, index).await
    }

    async fn put_settings(
        &self,
        settings: &BTreeMap<String, String>,
        index: u64,
        refused: &mut BTreeMap<String, String>,
    ) -> bool {
        // A key that needs a higher format level must not hold up the others.
        let mut settings = settings.clone();
        settings.retain(|key, _| {
            let refusal = broker_config::check_level_of(self.replica, key).err();
            refusal.map(|it| refused.insert(Item::Setting(key.clone()).key(), it.remark)).is_none()
        });
        let Some(first) = settings.keys().next() else { return false };
        let _change = self.replica.topic_locks.lock(&[names::AUTO_CREATE_TOPIC]).await;
        match items::put_settings(self.replica, &settings) {
            Ok(put) => {
                let step = NotedChange { command: put.encode(), planned_index: Some(index), ..NotedChange::default() };
                self.propose(&[(Item::Setting(first.clone()), step)], refused).await
            }
            Err(refusal) => {
                refused.extend(settings.keys().map(|key| (Item::Setting(key.clone()).key(), refusal.remark.clone())));
                false
            }
        }
    }

    /// Proposes changes, and waits until they are applied. Returns false if all are refused for a
    /// reason that another plan would meet again.
    async fn propose(&self, steps: &[(Item, NotedChange)], refused: &mut BTreeMap<String, String>) -> bool {
        let (replica, mut has_changed) = (self.replica, false);
        let proposed: Vec<_> =
            steps.iter().map(|(_, step)| replica.log.propose(Command::NotedChange(step.clone()))).collect();
        for ((item, _), waiting) in steps.iter().zip(proposed) {
            match waiting.await {
                Ok(Outcome::Answered(Answer::Refused(refusal))) if refusal.code != ResponseCode::SYSTEM_BUSY => {
                    refused.insert(item.key(), refusal.remark);
                    continue;
                }
                Ok(Outcome::Answered(Answer::Done { index })) => {
                    replica.applied.reach(index).await;
                    if let Item::Mode { group, .. } = item {
                        replica.clients.consumers.rebalance(group);
                    }
                }
                _ => replica.catch_up().await,
            }
            has_changed = true;
        }
        has_changed
    }

    /// Lets the group serve, as far as the comparison allows it.
    async fn admit_requests(&self, comparison: Comparison) {
        let (replica, own) = (self.replica, &self.replica.identity().broker_name);
        let may_join = match comparison {
            Comparison::Current => *replica.catalogue.followed.lock() > (0, 0),
            Comparison::NoCatalogue { is_listed } => is_listed || self.began.elapsed() >= LISTING_WAIT,
            Comparison::Behind => false,
        };
        if may_join && replica.is_new() {
            // The next pass tries again.
            write_notes(replica, &[JOINED.to_owned()], Some(ItemNote::default()), u64::MAX).await;
        }
        // The first question of a node that has just started may time out, so it is repeated.
        let has_looked = (self.copier.has_contact && comparison != Comparison::Behind)
            || self.keeper.known_groups().iter().all(|name| name == own)
            || self.began.elapsed() >= FIRST_LOOK_MAX;
        if has_looked && replica.awaits_catalogue() && !replica.is_new() {
            replica.catalogue.set_passed(true);
            // Wake the tasks that wait for the first pass.
            replica.catalogue.served_calls.send_modify(|_| {});
        }
    }

    /// Tells the gate what a pass has found. `is_done` says that the last plan was empty.
    fn inform_gate(&self, comparison: Comparison, is_done: bool) {
        let is_retention = |key: &String| Item::of_key(key).is_some_and(|item| item.is_retention_setting());
        let has_refused_retention = self.replica.catalogue.refused.lock().keys().any(is_retention);
        let is_behind = comparison == Comparison::Behind || has_refused_retention || self.is_handing_over;
        self.gate.set_settled(is_done && !is_behind);
        if is_behind {
            self.gate.doubt();
        } else if comparison == Comparison::Current && !self.copier.reaches_owner {
            self.gate.note_silence();
        }
    }

    /// Sends a report to the ordering group, and returns whether that has taken it.
    async fn report(&self, report: &Report) -> bool {
        let body = serde_json::to_vec(report).expect("a report has only text keys");
        let request = RemotingCommand::request(code::LEDGER_CATALOGUE_REPORT, 0).with_body(body);
        let take = |leader: Arc<Replica>| async move { catalogue::take_report(self.keeper, &leader, report).await };
        self.keeper
            .ask_ordering_leader(&request, take)
            .await
            .is_ok_and(|response| response.code == ResponseCode::SUCCESS)
    }

    /// Tells the gate of a changed layout.
    fn read_layout(&mut self) {
        let row = self.replica.tables().catalogue_row(LAYOUT_KEY);
        let Some(row) = row.filter(|row| Some(row.version) != self.layout_version) else { return };
        self.layout_version = Some(row.version);
        if let Ok(layout) = serde_json::from_slice(&row.value) {
            self.gate.set_layout(&layout);
        }
    }

    /// Removes the retired groups from the catalogue's items. They would never confirm a deletion.
    async fn forget_retired(&self) {
        let tables = self.replica.tables();
        let mut left = self.gate.retired();
        left.retain(|group| StoredRows(tables).group_row(group).is_some());
        if !left.is_empty() && self.is_owner() {
            let forget = |draft: &mut Draft<'_>| {
                left.iter().for_each(|group| draft.forget(group));
                Ok(())
            };
            // The next pass tries again.
            let _ = catalogue::change(self.keeper, self.replica, forget).await;
        }
    }

    /// Updates what `admin health` reports about this group.
    fn publish_problems(&mut self, comparison: Comparison) {
        let (replica, rows) = (self.replica, StoredRows(self.replica.tables()));
        if comparison != Comparison::Behind && (self.copier.reaches_owner || comparison != Comparison::Current) {
            self.last_current = Instant::now();
        }
        let mut problems = Vec::new();
        if self.last_current.elapsed() >= LAG_WARNING {
            problems.push(format!(
                "has not converged to the catalogue, because it cannot copy it from the ordering group {}: start that \
                 group, or replace it with `admin acl move`",
                self.keeper.ordering_group()
            ));
        }
        problems.extend(self.gate.obstacle().map(|it| format!("deletes nothing by age or size, because {it}")));
        let mut published = replica.catalogue.problems.lock();
        // A new group is not listed, so `admin health` cannot ask it.
        if let (Some(problem), true) = (problems.first(), published.is_empty() && replica.is_new()) {
            tracing::warn!(group = replica.identity().broker_name, "this new Raft group serves nobody, and {problem}");
        }
        for (key, why) in replica.catalogue.refused.lock().iter().take(PROBLEMS_MAX) {
            problems
                .extend(Item::of_key(key).map(|item| format!("has not converged to the catalogue in {item}: {why}")));
        }
        problems.extend(self.agenda.losers.iter().take(PROBLEMS_MAX).map(|(item, loser)| lost(item, *loser)));
        // The groups of an upgraded cluster differ until all of them have reported.
        let is_imported = |group: &String| rows.group_row(group).is_some_and(|row| row.is_imported);
        let mut differences = self.agenda.differences.clone();
        differences.retain(|item| !self.agenda.losers.contains_key(item));
        if !differences.is_empty() && self.keeper.known_groups().iter().all(is_imported) {
            problems.extend(differences.iter().take(PROBLEMS_MAX).map(difference));
            let more = differences.len().saturating_sub(PROBLEMS_MAX);
            problems.extend((more > 0).then(|| format!("differs from other Raft groups in {more} more settings")));
        }
        *published = problems;
    }
}

/// Stores a note under each key, or deletes the keys' notes. Returns false if that has failed, as
/// it does after an operator's change beyond `planned_index`.
async fn write_notes(replica: &Replica, keys: &[String], note: Option<ItemNote>, planned_index: u64) -> bool {
    let planned_index = Some(planned_index);
    let write = |items| Command::NotedChange(NotedChange { items, note, planned_index, ..NotedChange::default() });
    let keys_per_entry = replica.log.handle.reader().layout().max_payload_len() / (2 * ROW_KEY_LEN_MAX);
    for keys in keys.chunks(keys_per_entry.max(1)) {
        if replica.call_for_groups(keys, write).await.is_err() {
            return false;
        }
    }
    true
}

/// Returns the command that gives an item its value in all groups, and the way to keep a
/// difference.
fn commands_for(item: &Item) -> (String, &'static str) {
    match item {
        Item::Setting(key) => (format!("`admin config {key}=VALUE`"), "by adding --group"),
        Item::ConsumerGroup(group) => (format!("`admin subscription set {group}`"), "with `mqadmin updateSubGroup -b`"),
        Item::Topic(topic) => {
            (format!("`admin topic create {topic}` and its options"), "with `mqadmin updateTopic -b`")
        }
        Item::Mode { .. } => ("`mqadmin setConsumeMode -c`".to_owned(), "by using -b"),
    }
}

fn difference(item: &Item) -> String {
    let (command, keeping) = commands_for(item);
    format!(
        "differs from other Raft groups in {item}, and nobody has asked for that: end the difference with {command}, or \
         keep it {keeping}"
    )
}

fn lost(item: &Item, loser: Loser) -> String {
    let (command, _) = commands_for(item);
    match loser {
        Loser::Change => format!("has lost its own change of {item} to a later order: choose the value with {command}"),
        Loser::Order => format!("has kept its own change of {item} against an order: choose the value with {command}"),
        Loser::Deletion => format!(
            "has kept {item} in spite of its deletion, because it may have been used since: delete it again, or \
             confirm it with {command}"
        ),
    }
}

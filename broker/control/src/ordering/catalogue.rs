//! Founds, edits and copies the catalogue (docs/internals/catalogue.md). The leader of the ordering
//! group numbers all changes, and every other leader copies them into its own log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ledgermq_broker::replica::Replica;
use ledgermq_dledger::Outcome;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{CatalogueHead, Command, ORDER_LEVEL, SetCatalogue};
use ledgermq_state::stamp::{Answer, Refusal};
use ledgermq_state::tables::Tables;
use tokio::time::{Instant, timeout};

use super::Keeper;
use super::poll::{self, Answers, PAGE_BYTES_MAX, Question, Source};
use super::users::follow::SMALLEST_NAME_WAIT;

/// Timeout for fetching one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of rows. Every replica keeps them in memory, at about 600 bytes each.
const ROWS_MAX: usize = 1 << 19;

/// What a leader has learned from comparing its copy with those of other groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// The copy is whole, and no known copy is ahead.
    Current,
    /// Every known group has answered that it has no catalogue.
    NoCatalogue {
        /// Whether a name server has supplied the list of groups.
        is_listed: bool,
    },
    /// Another group has rows that this one lacks, or may have a catalogue.
    Behind,
}

/// What a leader remembers between two comparisons.
#[derive(Debug, Default)]
pub struct Copier {
    /// Whether any other group has answered in the last comparison.
    pub has_contact: bool,
    /// Whether the leader of the ordering group has answered then, or is this leader.
    pub reaches_owner: bool,
    /// When the last comparison began, if the ordering leader has confirmed that the copy is
    /// current.
    pub confirmed_since: Option<Instant>,
    /// Whether the leader has asked all groups once.
    has_asked_all: bool,
    /// Since when the leader has expected its own group to found the catalogue.
    candidate_since: Option<Instant>,
}

/// What the groups' leaders should have before they answer.
#[derive(Debug, Default)]
pub(crate) struct Awaited {
    /// The keys of the items.
    pub(crate) keys: Vec<String>,
    /// The Raft groups whose pause after a restore ends then.
    pub(crate) ends_pause_in: Vec<String>,
}

impl Keeper {
    /// Changes rows of the catalogue, as the leader of the ordering group. `edit` sees all earlier
    /// changes, and returns each new value, or `None` to delete a row. Changes of up to 256 KiB are
    /// atomic. The call returns once they are applied here; the other groups follow at once.
    ///
    /// # Errors
    /// SERVICE_NOT_AVAILABLE if `replica` is not that leader, or the error of `edit`.
    pub async fn edit_catalogue(
        &self,
        replica: &Replica,
        edit: impl FnOnce(&Tables) -> Result<Vec<(String, Option<Bytes>)>, Refusal>,
    ) -> Result<(), Refusal> {
        let _turn = self.take_turn().await?;
        if replica.log.read_barrier().await.is_err() || !self.owns_catalogue(replica) {
            return Err(self.no_ordering_leader());
        }
        let tables = replica.tables();
        let mut head = tables.catalogue_head();
        // A row that keeps its value gets a new number too, which refuses the older orders.
        let changes = edit(tables)?;
        let added =
            changes.iter().filter(|(key, value)| value.is_some() && tables.catalogue_row(key).is_none()).count();
        if added > 0 && tables.with_catalogue(|own| own.row_count()) + added > ROWS_MAX {
            let remark =
                format!("the catalogue has {ROWS_MAX} rows, the limit: delete unused topics or consumer groups");
            return Err(Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark));
        }
        let mut changes = changes.into_iter().peekable();
        while changes.peek().is_some() {
            let (mut page, mut room) = (Vec::new(), page_bytes(replica));
            while let Some((key, value)) = changes.next_if(|_| room > 0) {
                room = room.saturating_sub(key.len() + value.as_ref().map_or(0, Bytes::len));
                page.push((key, value));
            }
            // An earlier proposal with an unknown outcome may have arrived since `edit` has read.
            let set = tables.with_catalogue(|own| own.numbered(page));
            let set =
                set.filter(|set| set.before.as_ref() == head.as_deref()).ok_or_else(|| self.no_ordering_leader())?;
            head = Some(Arc::new(set.head.clone()));
            self.commit_rows(replica, set).await?;
        }
        Ok(())
    }

    /// Whether `replica`'s group is the ordering group, and has the newest history.
    pub(super) fn owns_catalogue(&self, replica: &Replica) -> bool {
        replica.tables().catalogue_head().is_some_and(|own| {
            own.ordering_group_id == replica.log.handle.group().0.as_bytes()
                && own.ordering_group == self.ordering_group()
                && own.is_whole
                && self.newest_head().is_none_or(|newest| !newest.is_ahead_of(Some(&own)))
        })
    }

    /// Commits rows to `replica`'s log, and fails unless they have been applied.
    async fn commit_rows(&self, replica: &Replica, set: SetCatalogue) -> Result<(), Refusal> {
        match replica.log.call(Command::SetCatalogue(Box::new(set.clone()))).await {
            Outcome::Answered(Answer::Done { index }) => replica.applied.reach(index).await,
            Outcome::Answered(Answer::Refused(refusal)) => return Err(refusal),
            _ => {}
        }
        let tables = replica.tables();
        let is_applied = tables.catalogue_head().as_deref() == Some(&set.head)
            && set.rows.iter().all(|row| tables.catalogue_row(&row.key).map(|it| it.value) == row.value);
        if is_applied { Ok(()) } else { Err(self.no_ordering_leader()) }
    }

    /// Brings the copy of a group's leader up to date. If its group is the ordering group, it also
    /// founds the catalogue or takes it over. The wait for any one group is limited. Only this
    /// call lets another history replace the copy, and only after `save` has returned true.
    pub async fn compare_catalogue(
        &self,
        replica: &Replica,
        copier: &mut Copier,
        save: impl Future<Output = bool>,
    ) -> Comparison {
        let (own, tables) = (&replica.identity().broker_name, replica.tables());
        let began = Instant::now();
        if copier.has_asked_all && self.owns_catalogue(replica) {
            (copier.has_contact, copier.reaches_owner) = (true, true);
            copier.confirmed_since = Some(began);
            return Comparison::Current;
        }
        if tables.catalogue_head().is_none() {
            self.peers().look_up().await;
        } else if !copier.has_asked_all && !self.peers().known().is_listed {
            self.refresh_listing().await;
        }
        let question = Question { wants_lease: tables.level() >= ORDER_LEVEL, ..question_of(replica) };
        let ordering = self.ordering_group();
        let mut answers = self.poll(&question, |group| copier.has_asked_all && group == ordering && group != own).await;
        let has_owner = |answers: &Answers| {
            let mut leaders = answers.get(&self.ordering_group()).into_iter().flatten().filter(|(_, it)| it.leads);
            leaders.any(|(_, it)| {
                it.head.as_ref().is_some_and(|head| head.is_whole && head.ordering_group == self.ordering_group())
            })
        };
        if !has_owner(&answers) {
            answers = self.poll(&question, |group| group != own).await;
            copier.has_asked_all = true;
        }
        let is_current = self.copy_newest(replica, &answers, save).await;
        let has_none = self.newest_head().is_none() && have_answered(&answers, |_| false);
        let is_listed = self.peers().known().is_listed;
        if self.ordering_group() != *own {
            copier.candidate_since = None;
        } else if is_current && !self.owns_catalogue(replica) {
            let since = *copier.candidate_since.get_or_insert_with(Instant::now);
            // A group with a smaller name may still be starting, or may not be listed yet.
            let is_certain = self.guard().table().is_some()
                || self.peers().namesrvs().next().is_none()
                || (is_listed && self.config.ordering_group.is_some())
                || since.elapsed() >= SMALLEST_NAME_WAIT;
            if (tables.catalogue_head().is_some() || (has_none && is_certain))
                && let Err(refusal) = self.take_over(replica).await
            {
                tracing::debug!(group = own, %refusal, "the catalogue is not taken over");
            }
        }
        copier.reaches_owner = has_owner(&answers) || self.owns_catalogue(replica);
        let is_confirmed =
            self.owns_catalogue(replica) || has_granted_rows(&answers, tables.catalogue_head().as_deref());
        copier.confirmed_since = is_confirmed.then_some(began);
        copier.has_contact = answers.values().any(|answers| !answers.is_empty());
        match tables.catalogue_head() {
            Some(head) if is_current && head.is_whole => Comparison::Current,
            None if has_none => Comparison::NoCatalogue { is_listed },
            _ => Comparison::Behind,
        }
    }

    /// Copies the rows that `replica` lacks from the newest of the copies that have answered.
    /// Returns false if that failed.
    async fn copy_newest(&self, replica: &Replica, answers: &Answers, save: impl Future<Output = bool>) -> bool {
        let copies = answers.values().flatten().filter_map(|(source, answer)| Some((source, answer.head.as_ref()?)));
        let newest = copies.filter(|(_, head)| head.is_whole).max_by(|(_, a), (_, b)| a.cmp_progress(b));
        let Some((source, newest)) = newest else { return true };
        if replica.tables().catalogue_head().is_some_and(|own| newest.cmp_history(&own).is_gt()) && !save.await {
            return false;
        }
        loop {
            let question = Question { page_bytes: page_bytes(replica) as u32, ..question_of(replica) };
            if !newest.is_ahead_of(question.head.as_ref()) && question.head.as_ref().is_some_and(|own| own.is_whole) {
                return true;
            }
            let Ok(Some(answer)) = timeout(PAGE_TIMEOUT, source.ask(&question)).await else { return false };
            let Some(page) = answer.page else { return true };
            if page.head.cmp_history(newest).is_ne() {
                return false;
            }
            if let Err(refusal) = self.commit_rows(replica, page).await {
                tracing::debug!(group = replica.identity().broker_name, %refusal, "the catalogue is not copied");
                return false;
            }
        }
    }

    /// Begins a history that `replica`'s group numbers, with the rows of its copy.
    async fn take_over(&self, replica: &Replica) -> Result<(), Refusal> {
        let _turn = self.take_turn().await?;
        let (group, newest) = (&replica.identity().broker_name, self.newest_head());
        let before = replica.tables().catalogue_head().as_deref().cloned();
        let of_users =
            self.guard().table().filter(|table| table.ordering_group() == group).map(|it| it.version().epoch);
        let epoch = match of_users {
            Some(epoch) if newest.as_ref().is_none_or(|newest| newest.epoch <= epoch) => epoch,
            _ => self.epoch_for(group),
        };
        let from = before.clone().unwrap_or_default();
        let head = CatalogueHead {
            epoch,
            // The new history must win even if the epoch stays, as after `unsafe-recover`.
            born_ms: newest.map_or_else(|| replica.log.time_ms(), |newest| newest.born_ms.saturating_sub(1)),
            ordering_group: group.clone(),
            ordering_group_id: replica.log.handle.group().0.as_bytes().to_vec(),
            number: from.number.max(from.forgotten),
            is_whole: true,
            ..from
        };
        self.commit_rows(replica, SetCatalogue { before, head, rows: Vec::new() }).await?;
        tracing::info!(group, epoch, "this group now orders the changes of the catalogue");
        Ok(())
    }

    /// Makes `replica`'s group the ordering group of a cluster that has no table of users.
    ///
    /// # Errors
    /// A group other than the present ordering group does not answer.
    pub(crate) async fn move_catalogue(&self, replica: &Replica) -> Result<(), Refusal> {
        self.peers().look_up().await;
        let answers = self.poll(&question_of(replica), |_| true).await;
        let present = self.ordering_group();
        let is_complete = self.peers().known().is_listed && have_answered(&answers, |group| group == present);
        let heads = || answers.values().flatten().filter_map(|(_, answer)| answer.head.as_ref());
        let is_behind = || heads().any(|head| head.is_ahead_of(replica.tables().catalogue_head().as_deref()));
        if is_complete && is_behind() {
            let _ = timeout(PAGE_TIMEOUT, replica.catalogue.await_pass()).await;
        }
        if !is_complete || is_behind() {
            let remark = "a move must reach a name server and every group except the present ordering group, because \
                one of them may have a newer catalogue: try again";
            return Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark));
        }
        if self.owns_catalogue(replica) { Ok(()) } else { self.take_over(replica).await }
    }

    /// Lets the chosen groups report their changes and follow `replica`'s copy, and waits briefly.
    /// Returns the answer that says most about each group. A silent group has none.
    pub(crate) async fn await_groups(
        &self,
        replica: &Replica,
        awaited: &Awaited,
        is_chosen: impl Fn(&str) -> bool,
    ) -> BTreeMap<String, poll::Answer> {
        let question = Question {
            awaited_item: Some(awaited.keys.first().cloned().unwrap_or_default()),
            more_items: awaited.keys.iter().skip(1).cloned().collect(),
            ends_pause_in: awaited.ends_pause_in.clone(),
            ..question_of(replica)
        };
        let best = |(group, answers): (String, Vec<(Source, poll::Answer)>)| {
            Some((group, answers.into_iter().map(|(_, it)| it).max_by_key(|it| (it.leads, it.knows_leader))?))
        };
        self.poll(&question, is_chosen).await.into_iter().filter_map(best).collect()
    }

    /// Lets the other groups report the changes that they have made without the ordering group.
    pub async fn await_reports(&self, replica: &Replica) {
        let question = Question { awaited_item: Some(String::new()), ..question_of(replica) };
        self.poll(&question, |group| group != replica.identity().broker_name).await;
    }

    /// Returns the answers of the other groups' leaders, by group. A silent group has none.
    pub async fn ask_leaders(&self, replica: &Replica) -> Vec<(String, poll::Answer)> {
        let answers = self.poll(&question_of(replica), |group| group != replica.identity().broker_name).await;
        let named = answers.into_iter().flat_map(|(group, all)| all.into_iter().map(move |it| (group.clone(), it.1)));
        named.filter(|(_, answer)| answer.speaks_for_group()).collect()
    }

    /// Keeps the list of groups fresh for a group's leader. The leader of the ordering group also
    /// shows its head to all others, which then fetch what they lack. It learns from their answers
    /// whether it has been replaced. Returns false if the ordering leader hears no other leader.
    pub async fn announce_catalogue(&self, replica: &Replica) -> bool {
        let own = &replica.identity().broker_name;
        let announced = async {
            let is_ordering = replica.tables().catalogue_head().is_some_and(|head| head.ordering_group == *own);
            !is_ordering || !self.ask_leaders(replica).await.is_empty()
        };
        tokio::join!(announced, self.refresh_listing()).0
    }
}

fn question_of(replica: &Replica) -> Question {
    Question { head: replica.tables().catalogue_head().as_deref().cloned(), ..Question::default() }
}

/// Whether the copy with the head `own` has all rows of a leader that has granted a lease.
fn has_granted_rows(answers: &Answers, own: Option<&CatalogueHead>) -> bool {
    let Some(own) = own.filter(|own| own.is_whole) else { return false };
    let mut granted = answers.values().flatten().filter(|(_, it)| it.grants_lease).flat_map(|(_, it)| &it.head);
    granted.any(|head| head.cmp_history(own).is_eq() && head.number <= own.number)
}

/// Whether a voter of each group has answered, except for the groups that are `excused`.
fn have_answered(answers: &Answers, is_excused: impl Fn(&str) -> bool) -> bool {
    answers.iter().all(|(group, answers)| is_excused(group) || answers.iter().any(|(_, answer)| answer.is_sure))
}

/// Returns the size of a page that leaves room for its last row in an entry of `replica`'s log.
fn page_bytes(replica: &Replica) -> usize {
    PAGE_BYTES_MAX.min(replica.log.handle.reader().layout().max_payload_len() / 4)
}

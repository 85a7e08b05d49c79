//! The steps that make a cluster match a file. Planning changes nothing.

use std::collections::BTreeMap;

use ledgermq_catalogue::Order;
use ledgermq_protocol::acl::QuotaSubject;

use super::description::{Description, Rights, User};
use super::error::{ApplyError, Mistake};
use super::room::Room;
use super::state::State;
use super::step::{Action, Difference, Kind, Step, Work};
use super::{consumer_group, setting, topic, user};
use crate::cluster::Cluster;
use crate::settings;

/// The caller of `apply`, and the changes that the caller allows.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options<'a> {
    /// Whether things that the file lacks are deleted, and a shorter retention may delete messages.
    pub prunes: bool,
    /// Whether a deletion may lose messages that are not consumed.
    pub discards_unread: bool,
    /// The user that signs the requests.
    pub caller: Option<&'a str>,
}

/// The differences between a file and a cluster, in the order in which they are ended.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The things that the cluster keeps although the file lacks them, as in "topic orders".
    pub kept: Vec<String>,
    /// The users whose passwords stay, because the caller may not read and compare them.
    pub uncompared_passwords: Vec<String>,
    pub(super) steps: Vec<Step>,
    pub(super) state: State,
}

impl Plan {
    /// Compares a file with the cluster. Fails if the file does not fit this cluster.
    pub async fn new(cluster: &Cluster, file: &Description, options: Options<'_>) -> Result<Plan, ApplyError> {
        let mut state = State::read(cluster).await?;
        // A topic that is created now would lack that group for good, and a repeat would not see
        // it.
        if let Some(group) = state.survey.missing_orderer.clone() {
            return Err(ApplyError::NoOrderingGroup(group));
        }
        if file.topics.is_some() {
            state.read_limits(cluster).await?;
        }
        // A file without users needs no right to read them.
        if file.users.is_some() {
            state.read_users(cluster).await?;
        }
        if file.has_quotas() {
            state.read_quotas(cluster).await?;
        }
        Plan::between(file, state, options)
    }

    /// Returns the differences.
    pub fn differences(&self) -> impl ExactSizeIterator<Item = &Difference> {
        self.steps.iter().map(|step| &step.difference)
    }

    pub(super) fn between(file: &Description, mut state: State, options: Options<'_>) -> Result<Plan, ApplyError> {
        let (mut plan, mut mistakes) = (Draft::default(), Vec::new());
        // Without a store, a topic's retention may need the longer one of the settings.
        plan.steps.extend(setting::step(&file.settings.values, &state));
        if let Some(Work::Order(Order::Settings { values, .. })) = plan.steps.first().map(|step| &step.work)
            && let Some(text) = values.get("retention_ms")
        {
            // An empty text restores the nodes' own value, which only they know.
            state.log_retentions_ms.values_mut().for_each(|ms| *ms = text.parse().unwrap_or(0));
        }
        for (name, table) in file.consumer_groups.iter().flatten() {
            plan.steps.extend(consumer_group::step(name, &table.values, &state));
        }
        let mut room = Room::of(&state);
        for (name, wanted) in file.topics.iter().flatten() {
            let step = topic::step(name, wanted, &state);
            if let Ok(Some(Step { work: Work::Order(Order::PutTopic { groups, .. }), .. })) = &step
                && let Err(text) = room.take(name, groups)
            {
                // Each further topic would only repeat this.
                mistakes.push(Mistake { line: wanted.table.line, text });
                break;
            }
            plan.add(step, &mut mistakes);
        }
        if state.log_retentions_ms.is_empty() && plan.steps.first().is_some_and(changes_retention) {
            // With a store, a topic must have its history before the settings shorten the log.
            plan.steps.sort_by_key(|step| !topic::may_keep_longer(step, &state));
        }
        for (name, wanted) in file.topics.iter().flatten().filter(|(_, wanted)| !wanted.quota.is_empty()) {
            plan.steps.extend(user::quota_step(QuotaSubject::Topic(name.clone()), &wanted.quota, &state));
        }
        // A new Super user must exist before the last one steps down.
        let (known, new): (Vec<_>, Vec<_>) =
            file.users.iter().flatten().partition(|(name, _)| state.users.contains_key(*name));
        let (own, others): (Vec<_>, Vec<_>) =
            known.into_iter().partition(|(name, _)| Some(name.as_str()) == options.caller);
        for (name, wanted) in new.into_iter().chain(others) {
            plan.add(user::step(name, wanted, &state), &mut mistakes);
            plan.add_rights_and_quota(name, wanted, &state, options);
        }
        plan.prune(Kind::ConsumerGroup, unlisted(&state.consumer_groups, &file.consumer_groups), options);
        plan.prune(Kind::Topic, unlisted(&state.topics, &file.topics), options);
        let users = unlisted(&state.users, &file.users).filter(|name| Some(name.as_str()) != options.caller);
        plan.prune(Kind::User, users, options);
        // The caller's own change comes last, because it may end the caller's access.
        for (name, wanted) in own {
            plan.add_rights_and_quota(name, wanted, &state, options);
            plan.add(user::step(name, wanted, &state), &mut mistakes);
        }
        file.refuse(mistakes)?;
        let Draft { steps, kept, uncompared_passwords } = plan;
        Ok(Plan { kept, uncompared_passwords, steps, state })
    }

    /// Returns the names of one kind that the plan deletes.
    pub(super) fn deleted(&self, kind: Kind) -> Vec<String> {
        let deleted = self.differences().filter(|it| it.kind == kind && it.action == Action::Deleted);
        deleted.map(|it| it.name.clone()).collect()
    }
}

/// The parts of a [`Plan`], while they are collected.
#[derive(Default)]
struct Draft {
    steps: Vec<Step>,
    kept: Vec<String>,
    uncompared_passwords: Vec<String>,
}

impl Draft {
    fn add(&mut self, step: Result<Option<Step>, Mistake>, mistakes: &mut Vec<Mistake>) {
        match step {
            Ok(step) => self.steps.extend(step),
            Err(mistake) => mistakes.push(mistake),
        }
    }

    fn add_rights_and_quota(&mut self, name: &str, wanted: &User, state: &State, options: Options<'_>) {
        if wanted.password.is_some() && state.users.get(name).is_some_and(|now| now.password.is_none()) {
            self.uncompared_passwords.push(name.to_owned());
        }
        self.steps.extend(user::quota_step(QuotaSubject::User(name.to_owned()), &wanted.quota, state));
        let (Some(rights), no_rights) = (&wanted.rights, Rights::new()) else { return };
        let now = state.rights.get(name).unwrap_or(&no_rights);
        self.steps.extend(user::rights_step(name, rights, now, options.prunes));
        let kept = now.keys().filter(|key| !options.prunes && !rights.contains_key(*key));
        self.kept.extend(kept.map(|(_, resource)| format!("the right of {name} on {resource}")));
    }

    fn prune<'a>(&mut self, kind: Kind, names: impl Iterator<Item = &'a String>, options: Options<'_>) {
        let work = match kind {
            Kind::Topic => Work::DeleteTopic,
            Kind::ConsumerGroup => Work::DeleteConsumerGroup,
            _ => Work::DeleteUser,
        };
        let steps = names.map(|name| Step::new(kind, name, Action::Deleted, Vec::new(), work.clone()));
        if options.prunes {
            self.steps.extend(steps);
        } else {
            self.kept.extend(steps.map(|step| step.difference.subject()));
        }
    }
}

fn changes_retention(step: &Step) -> bool {
    matches!(&step.work, Work::Order(Order::Settings { values, .. }) if settings::changes_retention(values))
}

/// Returns the names that a section lacks. A file without the section says nothing about them.
fn unlisted<'a, A, B>(
    now: &'a BTreeMap<String, A>,
    section: &'a Option<BTreeMap<String, B>>,
) -> impl Iterator<Item = &'a String> {
    now.keys().filter(|name| section.as_ref().is_some_and(|listed| !listed.contains_key(*name)))
}

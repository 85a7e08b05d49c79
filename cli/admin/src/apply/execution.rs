//! Carries out a plan, and reports each step once it is done.

use std::collections::BTreeSet;

use ledgermq_catalogue::{Item, Order};
use ledgermq_protocol::acl::{AclInfo, Import, SUBJECT_PREFIX};
use ledgermq_security::PolicyType;

use super::error::ApplyError;
use super::guards::Effects;
use super::plan::Plan;
use super::step::{Difference, Step, Work};
use crate::catalogue;
use crate::cluster::Cluster;
use crate::error::Result;
use crate::topics::Unreached;

/// A request is full once its orders have this many bytes of JSON. A node takes 1 MiB.
const REQUEST_BYTES: usize = 256 << 10;

/// An event of [`Plan::execute`].
#[derive(Debug, Clone, Copy)]
pub enum Progress<'a> {
    /// A difference is ended.
    Done(&'a Difference),
    /// This Raft group is down, and takes the changes when it returns.
    Down(&'a str),
    /// The consumer groups of a topic have no offsets in the queues that a Raft group has added.
    WithoutOffsets {
        /// The topic.
        topic: &'a str,
        /// The broker name.
        broker: &'a str,
    },
}

impl Plan {
    /// Carries out the steps in their order, and stops at the first request that fails. A new plan
    /// for the same file has only the remaining steps. `effects` must be those of this plan.
    pub async fn execute(
        &self,
        cluster: &Cluster,
        effects: &Effects,
        mut report: impl FnMut(Progress<'_>),
    ) -> Result<(), ApplyError> {
        let mut rest = self.steps.as_slice();
        while let Some(first) = rest.first() {
            let (steps, later) = rest.split_at(request_len(rest));
            let what = if steps.len() == 1 { first.difference.subject() } else { format!("the next {}", steps.len()) };
            let changing = |source| ApplyError::Changing { what, source: Box::new(source) };
            let failures = match &first.work {
                Work::Order(_) => self.order(cluster, steps, &mut report).await,
                Work::DeleteTopic => delete_topics(cluster, effects, steps, &mut report).await,
                Work::DeleteConsumerGroup => delete_consumer_groups(cluster, effects, steps, &mut report).await,
                _ => change_access(cluster, first, &mut report).await,
            };
            let failures = failures.map_err(changing)?;
            if !failures.is_empty() {
                return Err(ApplyError::NotTaken(failures));
            }
            rest = later;
        }
        Ok(())
    }

    /// Sends the orders of `steps` as one. Returns a sentence for each failure.
    async fn order(
        &self,
        cluster: &Cluster,
        steps: &[Step],
        report: &mut impl FnMut(Progress<'_>),
    ) -> Result<Vec<String>> {
        let several = Order::Several(steps.iter().filter_map(order_of).cloned().collect());
        let outcome = catalogue::carry_out(cluster, &self.state.survey, &several).await?;
        outcome.down.iter().for_each(|group| report(Progress::Down(group)));
        let failed: BTreeSet<&Item> = outcome.refused.iter().map(|it| &it.item).chain(&outcome.outdated).collect();
        for (step, order) in steps.iter().zip(several.parts()) {
            if let Order::PutTopic { topic, groups, .. } = order
                && let Some(before) = self.state.topics.get(topic)
            {
                // This also follows a refusal: a second run would find these queues unchanged.
                for (broker, new) in groups.iter().filter(|(broker, _)| outcome.covers(broker)) {
                    let has_grown = before.get(broker).is_none_or(|old| old.read_queue_nums < new.read_queue_nums);
                    let is_up = !outcome.down.contains(broker) && !outcome.missed.contains(broker);
                    if has_grown && is_up && cluster.admin.start_topic_readers(broker, topic).await.is_err() {
                        report(Progress::WithoutOffsets { topic, broker });
                    }
                }
            }
            let is_missed = outcome.missed.iter().any(|group| order.concerns(group));
            if !is_missed && !order.items().iter().any(|item| failed.contains(item)) {
                report(Progress::Done(&step.difference));
            }
        }
        let refused = outcome.refused.iter().map(|it| format!("{} refuses {}: {}", it.group, it.item, it.remark));
        let outdated = outcome.outdated.iter().map(|item| format!("somebody else has changed {item} meanwhile"));
        Ok(refused.chain(outdated).chain(outcome.missed.iter().map(|group| missed(group))).collect())
    }
}

/// Returns how many of the first steps are carried out together.
pub(super) fn request_len(steps: &[Step]) -> usize {
    let mut bytes = 0;
    let joins = |step: &&Step| match (&steps[0].work, &step.work) {
        // The settings go alone, so that their refusal stops the later steps.
        (Work::Order(Order::Settings { .. }), _) | (_, Work::Order(Order::Settings { .. })) => false,
        (Work::Order(_), Work::Order(order)) => {
            bytes += serde_json::to_vec(order).map_or(0, |json| json.len());
            bytes <= REQUEST_BYTES
        }
        (Work::DeleteTopic, Work::DeleteTopic) | (Work::DeleteConsumerGroup, Work::DeleteConsumerGroup) => true,
        _ => false,
    };
    steps.iter().take_while(joins).count().max(1)
}

fn order_of(step: &Step) -> Option<&Order> {
    if let Work::Order(order) = &step.work { Some(order) } else { None }
}

fn missed(group: &str) -> String {
    format!("{group} is down, and no ordering group keeps the changes for it")
}

/// Reports the step with this name. `steps` are sorted by name.
fn report_named(steps: &[Step], name: &str, report: &mut impl FnMut(Progress<'_>)) {
    if let Ok(at) = steps.binary_search_by(|step| step.difference.name.as_str().cmp(name)) {
        report(Progress::Done(&steps[at].difference));
    }
}

async fn delete_topics(
    cluster: &Cluster,
    effects: &Effects,
    steps: &[Step],
    report: &mut impl FnMut(Progress<'_>),
) -> Result<Vec<String>> {
    let mut failures = BTreeSet::new();
    let on_deleted = |name: &str, unreached: &Unreached| {
        unreached.down.iter().for_each(|group| report(Progress::Down(group)));
        failures.extend(unreached.missed.iter().map(|group| missed(group)));
        report_named(steps, name, report);
    };
    let deletion = effects.topic_deletion.as_ref().expect("the effects have each deletion of their plan");
    deletion.execute(cluster, on_deleted).await?;
    Ok(Vec::from_iter(failures))
}

async fn delete_consumer_groups(
    cluster: &Cluster,
    effects: &Effects,
    steps: &[Step],
    report: &mut impl FnMut(Progress<'_>),
) -> Result<Vec<String>> {
    let deletion = effects.group_deletion.as_ref().expect("the effects have each deletion of their plan");
    deletion.execute(cluster, |name| report_named(steps, name, report)).await?;
    Ok(Vec::new())
}

/// Changes one user, its rights, or one quota.
async fn change_access(cluster: &Cluster, step: &Step, report: &mut impl FnMut(Progress<'_>)) -> Result<Vec<String>> {
    let (admin, name) = (&cluster.admin, &step.difference.name);
    match &step.work {
        Work::CreateUser(user) => admin.create_user(user).await?,
        Work::UpdateUser(user) => admin.update_user(user).await?,
        Work::DeleteUser => admin.delete_user(name).await?,
        Work::Quota(quota) => admin.set_quota(quota).await?,
        Work::Rights { put, removed } => {
            match put.as_slice() {
                [] => {}
                [policy] if policy.policy_type.as_deref() == Some(PolicyType::Custom.word()) => {
                    admin.put_acl_entries(name, policy.entries.clone()).await?;
                }
                // Only an import writes the Default policy. It needs a Super user.
                policies => {
                    let acl = AclInfo { subject: format!("{SUBJECT_PREFIX}{name}"), policies: policies.to_vec() };
                    admin.import_acl(&Import { users: Vec::new(), acls: vec![acl] }).await?;
                }
            }
            for (policy, resource) in removed {
                admin.delete_acl_entry(name, policy.word(), resource).await?;
            }
        }
        Work::Order(_) | Work::DeleteTopic | Work::DeleteConsumerGroup => unreachable!("the catalogue takes these"),
    }
    report(Progress::Done(&step.difference));
    Ok(Vec::new())
}

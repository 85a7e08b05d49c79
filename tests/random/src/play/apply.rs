//! The operator's file: `admin apply` creates or changes one topic and one consumer group.

use anyhow::Result;

use super::orders::ORDER_PATIENCE;
use crate::finding::{Effect, Rule};
use crate::model::{Fact, topic_value};
use crate::scene::{Scene, persist};
use crate::workload::{APPLIED_GROUP, APPLIED_TOPIC, GROUPS};

/// The file's name in the site's folder, in which all commands run.
pub(crate) const FILE: &str = "cluster.toml";

/// The Raft groups that the file gives the topic. No item retires them.
const BROKERS: [&str; 2] = [GROUPS[0], GROUPS[1]];

/// Repeats the command until it succeeds. It must do so once the faults have ended.
pub(super) fn write_and_apply(scene: &Scene, queues: u32, tries: u32) -> Result<Effect> {
    // The command needs level 4.
    if scene.board.lock().is_old() {
        return Ok(Effect::Skipped);
    }
    let text = format!(
        "[topics.{APPLIED_TOPIC}]\nqueues = {queues}\nbrokers = {BROKERS:?}\n\n\
         [consumer_groups.{APPLIED_GROUP}]\ntries = {tries}\n"
    );
    std::fs::write(scene.site.dir().join(FILE), text)?;
    let applied = persist(ORDER_PATIENCE, || scene.must_order(&format!("apply {FILE}")));
    {
        let (mut model, value) = (scene.model.lock(), topic_value(queues.into(), "normal", None, false));
        model.is_applied = applied.is_ok();
        model.order(Fact::AppliedTries, tries, applied.is_ok());
        for group in BROKERS {
            model.order(Fact::topic(APPLIED_TOPIC, group), &value, applied.is_ok());
        }
    }
    let Err(error) = applied else { return Ok(Effect::Done) };
    scene.find(Rule::Health, format!("the file cannot be applied: {error:#}"));
    Ok(Effect::Failed)
}

//! Moves the offsets of a consumer group, with a preview and an undo.

use ledgermq_admin::moment::{self, Reading};
use ledgermq_admin::reset::{Reset, Target, way_back};
use ledgermq_client::ResetEffect;
use schemars::JsonSchema;
use serde::Deserialize;

use super::losses;
use crate::command::Command;
use crate::failure::{Failure, Result};
use crate::format::count;
use crate::link::Link;
use crate::times;
use crate::view::{Action, Done, Question};
use crate::visit::Visit;
use crate::words::{Words, words};

/// Moves a consumer group's offsets in one topic.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ResetOffsets {
    group: String,
    topic: String,
    to: Destination,
    /// A time such as `2h` or `2026-12-18T16:00:00` (UTC), a message id, or offsets such as
    /// `broker-a:0=15 broker-a:1=7`.
    #[serde(default)]
    value: String,
}

/// Where a reset moves the offsets. The last three need a value.
#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Destination {
    First,
    Now,
    Time,
    Message,
    Offsets,
}

impl ResetOffsets {
    async fn plan(&self, visit: &Visit) -> Result<Reset> {
        let value = self.value.trim();
        let target = match self.to {
            Destination::First => Target::TimeMs(0),
            Destination::Now => Target::End,
            _ if value.is_empty() => {
                return Err(Failure::invalid(words!("fill in the time or the id", "请填写时间或消息 ID")));
            }
            Destination::Time => Target::TimeMs(moment::parse(value, moment::now_ms())?),
            Destination::Message => Target::Message(value.to_owned()),
            Destination::Offsets => {
                Target::Offsets(value.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
            }
        };
        Ok(Reset::plan(visit.writer(), &self.group, &self.topic, target).await?)
    }

    /// Says how the time was read, and warns of a doubtful one. Other destinations need no words.
    fn time_as_read(&self) -> Result<Vec<Words>> {
        let Destination::Time = self.to else { return Ok(Vec::new()) };
        let reading = Reading::of_past(self.value.trim(), moment::now_ms())?;
        Ok([times::echo(&reading)].into_iter().chain(times::warning(&reading)).collect())
    }

    /// Returns the reset that undoes these effects, if the group has had offsets.
    fn undo(&self, effects: &[ResetEffect]) -> Option<ResetOffsets> {
        let value = way_back(effects).iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        let (group, topic) = (self.group.clone(), self.topic.clone());
        (!value.is_empty()).then_some(ResetOffsets { group, topic, to: Destination::Offsets, value })
    }
}

/// Returns the numbers of the messages that come again, and of those that are skipped.
fn sums(effects: &[ResetEffect]) -> (u64, u64) {
    (effects.iter().map(|it| it.offsets.again()).sum(), effects.iter().map(ResetEffect::skipped).sum())
}

impl Action for ResetOffsets {
    const PATH: &str = "/group/reset";

    fn command(&self) -> Command {
        let named = |name| Command::new(name).option("-g", &self.group).option("-t", &self.topic);
        match self.to {
            Destination::First => named("admin offset reset").option("--time", "first"),
            Destination::Now => named("admin offset reset").option("--time", "now"),
            Destination::Time => named("admin offset reset").option("--time", self.value.trim()),
            Destination::Message => named("admin offset reset").option("--message-id", self.value.trim()),
            Destination::Offsets => named("admin offset set").operands(self.value.split_whitespace()),
        }
    }

    fn page(&self) -> Link {
        Link::group(&self.group)
    }

    async fn question(&self, visit: &Visit) -> Result<Option<Question>> {
        let reset = self.plan(visit).await?;
        let lost = Vec::from_iter(losses::warning(&[reset.loss()]));
        let (preview, group) = (reset.preview, &self.group);
        let (again, skipped) = sums(&preview);
        let text = words!("Move the offsets of {group} in {}?", "移动 {group} 在 {} 中的位点？", self.topic);
        let effect = words!(
            "Messages that come again: {}. Messages that are skipped: {}.",
            "将重新投递 {} 条消息，跳过 {} 条消息。",
            count(again),
            count(skipped)
        );
        let row = |it: &ResetEffect| {
            let (queue, from) = (format!("{}:{}", it.offsets.broker_name, it.offsets.queue), it.offsets.from);
            vec![
                queue,
                from.map_or("-".to_owned(), count),
                count(it.offsets.to),
                count(it.offsets.again()),
                count(it.skipped()),
            ]
        };
        Ok(Some(Question {
            warnings: [vec![effect], self.time_as_read()?, lost, visit.left_out().await].concat(),
            columns: vec![
                words!("Queue", "队列"),
                words!("Now", "当前"),
                words!("Then", "重置后"),
                words!("Again", "重投"),
                words!("Skipped", "跳过"),
            ],
            rows: preview
                .iter()
                .filter(|it| it.offsets.from != Some(it.offsets.to) || it.dropped > 0)
                .map(row)
                .collect(),
            undo_command: self.undo(&preview).map(|undo| undo.command().line(&visit.writer().namesrvs)),
            ..Question::new(text, words!("Move the offsets", "移动位点"))
        }))
    }

    async fn run(&self, visit: &Visit) -> Result<Done> {
        let effects = self.plan(visit).await?.execute(visit.writer()).await?;
        let ((again, skipped), undo) = (sums(&effects), self.undo(&effects));
        let text = words!(
            "The offsets are moved. Messages that come again: {}. Skipped: {}.",
            "位点已移动。将重新投递 {} 条消息，跳过 {} 条。",
            count(again),
            count(skipped)
        );
        let action = Link::to(Self::PATH).with("group", &self.group).with("topic", &self.topic).with("to", "offsets");
        Ok(Done {
            warnings: [self.time_as_read()?, visit.left_out().await].concat(),
            undo_command: undo.as_ref().map(|undo| undo.command().line(&visit.writer().namesrvs)),
            undo: undo.map(|undo| action.with("value", undo.value)),
            ..text.into()
        })
    }
}

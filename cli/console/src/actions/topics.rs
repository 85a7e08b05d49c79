//! Creates, changes and deletes topics.

use ledgermq_admin::topics::{Change, Deletion, MESSAGE_TYPES, Plan, Unreached};
use ledgermq_protocol::names;
use schemars::JsonSchema;
use serde::Deserialize;

use super::losses;
use crate::command::Command;
use crate::failure::{Failure, Result};
use crate::format::count;
use crate::link::Link;
use crate::view::{Action, Done, Question};
use crate::visit::Visit;
use crate::words::{Words, words};

/// Creates a topic, or changes the settings that are given.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SaveTopic {
    name: String,
    /// Number of queues in each Raft group.
    #[schemars(range(min = 1))]
    queues: Option<u16>,
    /// "normal", "fifo", "delay", "transaction", "priority" or "mixed".
    message_type: Option<String>,
}

impl SaveTopic {
    async fn plan(&self, visit: &Visit) -> Result<Plan> {
        names::check_topic(&self.name)?;
        if self.queues == Some(0) {
            return Err(Failure::invalid(words!("a topic needs at least one queue", "主题至少需要一个队列")));
        }
        if self.message_type.as_deref().is_some_and(|name| !MESSAGE_TYPES.contains(&name)) {
            return Err(Failure::invalid(words!(
                "the type must be one of {}",
                "类型必须是以下之一：{}",
                MESSAGE_TYPES.join(", ")
            )));
        }
        let change =
            Change { queues: self.queues.map(i32::from), message_type: self.message_type.clone(), ..Change::default() };
        Ok(Plan::save(visit.writer(), &self.name, &change).await?)
    }
}

impl Action for SaveTopic {
    const PATH: &str = "/topic/save";

    fn command(&self) -> Command {
        let command = Command::new("admin topic create").operands([&self.name]);
        command.optional("--queues", self.queues).optional("--type", self.message_type.as_ref())
    }

    fn page(&self) -> Link {
        Link::to("/topics")
    }

    async fn question(&self, visit: &Visit) -> Result<Option<Question>> {
        let text = words!("Change the queues of {}?", "更改 {} 的队列？", self.name);
        let question = Question::new(text, words!("Change the queues", "更改队列"));
        Ok(self
            .plan(visit)
            .await?
            .key_moves
            .map(|moves| Question { warnings: vec![Words::untranslated(moves)], ..question }))
    }

    async fn run(&self, visit: &Visit) -> Result<Done> {
        let saved = self.plan(visit).await?.execute(visit.writer()).await?;
        let mut warnings = warnings(&saved.unreached);
        warnings.extend(saved.without_offsets.iter().map(|(broker, why)| {
            words!(
                "The new queues in {broker} lack the consumer groups' offsets: {why}",
                "{broker} 的新队列缺少消费组位点：{why}"
            )
        }));
        let text = words!(
            "{} has {} queues in each of its Raft groups.",
            "{} 在其每个 Raft 组中有 {} 个队列。",
            self.name,
            saved.queues
        );
        Ok(Done { warnings, next: Some(Link::topic(&self.name)), ..text.into() })
    }
}

/// Deletes a topic with all its messages.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeleteTopic {
    name: String,
}

impl Action for DeleteTopic {
    const PATH: &str = "/topic/delete";

    fn command(&self) -> Command {
        Command::new("admin topic delete").operands([&self.name])
    }

    fn page(&self) -> Link {
        Link::topic(&self.name)
    }

    async fn question(&self, visit: &Visit) -> Result<Option<Question>> {
        let name = &self.name;
        let deletion = Deletion::plan(visit.writer(), std::slice::from_ref(name)).await?;
        deletion.topics.check()?;
        let text = words!("Delete {name} and all its messages?", "删除 {name} 及其全部消息？");
        let losses = deletion.preview(visit.reader()).await.losses;
        let warning = match losses.first().filter(|loss| loss.silent.is_empty()) {
            Some(loss) => words!(
                "This cannot be undone. Messages in the topic: {}.",
                "此操作无法撤销。主题中的消息数：{}。",
                count(loss.messages)
            ),
            None => words!("This cannot be undone.", "此操作无法撤销。"),
        };
        let warnings = [warning].into_iter().chain(losses::warning(&losses)).collect();
        Ok(Some(Question { warnings, ..Question::new(text, words!("Delete the topic", "删除主题")) }))
    }

    async fn run(&self, visit: &Visit) -> Result<Done> {
        let (deletion, mut found) =
            (Deletion::plan(visit.writer(), std::slice::from_ref(&self.name)).await?, Vec::new());
        deletion.execute(visit.writer(), |_, unreached| found = warnings(unreached)).await?;
        Ok(Done {
            warnings: found,
            next: Some(Link::to("/topics")),
            ..words!("{} is deleted.", "{} 已删除。", self.name).into()
        })
    }
}

fn warnings(Unreached { down, missed, .. }: &Unreached) -> Vec<Words> {
    let down = down.iter().map(|name| {
        words!("{name} is down, and gets the change when it returns.", "{name} 已停机，恢复后会获得此更改。")
    });
    let missed = missed.iter().map(|name| {
        words!("{name} is down, and misses the change. Repeat it later.", "{name} 已停机，不会获得此更改。请稍后重做。")
    });
    down.chain(missed).collect()
}

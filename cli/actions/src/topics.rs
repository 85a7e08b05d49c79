//! Creates, changes, purges and deletes topics.

use std::collections::BTreeMap;

use ledgermq_admin::Cluster;
use ledgermq_admin::figures::grouped;
use ledgermq_admin::losses::several;
use ledgermq_admin::topics::{Change, Deletion, Plan, Purge, Saved, Unreached};
use ledgermq_protocol::retention::Cutoff;
use serde_json::json;

use crate::action::{Action, Asked, Question, Report, Result, Right};
use crate::command::{Command, time_argument};
use crate::effect::Effect;
use crate::phrase::Phrase;
pub use crate::topic_values::readable_retention;
use crate::{losses, phrase, topic_values};

/// Creates a topic, or changes the settings that are given.
#[derive(Debug, Clone)]
pub struct SaveTopic {
    /// The topic's name.
    pub name: String,
    /// The settings to change.
    pub change: Change,
    /// Whether the user takes the topic for a new one. A person is asked if the opposite is true.
    pub expects_new: bool,
}

/// The plan of [`SaveTopic`].
#[derive(Debug)]
pub struct Saving {
    /// The change in each Raft group.
    pub plan: Plan,
    effect: Effect,
}

impl Action for SaveTopic {
    type Plan = Saving;
    type Outcome = ();

    fn command(&self) -> Command {
        let it = &self.change;
        Command::new(if self.expects_new { "admin topic create" } else { "admin topic set" })
            .operands([&self.name])
            .optional("--queues", it.queues)
            .optional("--broker", Some(it.brokers.join(",")).filter(|names| !names.is_empty()))
            .optional("--type", it.message_type.as_ref())
            .optional("--namespace", it.namespace.as_ref())
            .optional("--retention", it.retention.map(topic_values::written))
            .flag("--dedup", it.dedup)
            .optional("--dedup-window-ms", it.dedup_window_ms)
            .optional("--dedup-window-bytes", it.dedup_window_bytes)
    }

    fn rights(&self) -> Vec<Right> {
        vec![Right::topic(if self.change.retention.is_some() { "Create,Delete,Get" } else { "Create,Get" }, &self.name)]
    }

    async fn plan(&self, cluster: &Cluster) -> Result<Saving> {
        let (plan, old) = tokio::join!(
            Box::pin(Plan::save(cluster, &self.name, &self.change)),
            Box::pin(topic_values::read(cluster, &self.name))
        );
        let plan = plan?;
        Ok(Saving { effect: topic_values::effect(&old, &self.change, &plan.added), plan })
    }

    async fn question(&self, _: &Cluster, Saving { plan, effect }: &Saving) -> Result<Option<Question>> {
        let name = &self.name;
        let surprise = match effect {
            Effect::Created if !self.expects_new => {
                Some(phrase!("{name} does not exist: create it", "{name} 不存在，要创建它吗"))
            }
            Effect::Changed(changes) if self.expects_new && !changes.is_empty() => {
                Some(phrase!("{name} exists: change it ({changes})", "{name} 已存在，要更改它吗（{changes}）"))
            }
            _ if plan.key_moves.is_some() => Some(phrase!("change the queues of {name}", "更改 {name} 的队列")),
            _ => None,
        };
        let (verb, mut warnings) =
            (phrase!("change the topic", "更改主题"), Vec::from_iter(plan.key_moves.iter().map(Phrase::untranslated)));
        let Some(expiry) = &plan.expiry else {
            let asked = if plan.key_moves.is_some() { Asked::PeopleAndApi } else { Asked::People };
            return Ok(surprise.map(|what| Question { warnings, ..Question::new(asked, what, verb) }));
        };
        let (count, number) = (several(expiry.messages, "message"), grouped(expiry.messages));
        warnings.push(phrase!("the new retention deletes {count}", "新的保留时长将删除 {number} 条消息"));
        warnings.extend(losses::warning(std::slice::from_ref(expiry)));
        let mut remarks = vec![losses::is_final()];
        if let Effect::Changed(changes) = effect {
            remarks.push(phrase!("the changes are: {changes}", "更改内容：{changes}"));
        }
        let what = phrase!("shorten the retention of {name}", "缩短 {name} 的保留时长");
        Ok(Some(Question { warnings, remarks, ..Question::new(Asked::Everybody, what, verb) }))
    }

    async fn run(&self, cluster: &Cluster, Saving { plan, effect }: Saving, report: &mut Report) -> Result<()> {
        let (saved, name) = (plan.execute(cluster).await?, &self.name);
        report.warn(leftovers(&saved, name));
        let Saved { queues, brokers, attributes, .. } = saved;
        let noun = if queues == 1 { "queue" } else { "queues" };
        // A name server may not know the new topic yet, so its route cannot name the broker names.
        let result = match brokers.join(", ") {
            all if all.is_empty() => {
                phrase!("{name} has {queues} {noun} on every broker name", "{name} 在每个 Raft 组中有 {queues} 个队列")
            }
            some => phrase!("{name} has {queues} {noun} on {some}", "{name} 在 {some} 中各有 {queues} 个队列"),
        };
        report.result(result, json!({"topic": name, "queues": queues, "brokers": brokers, "attributes": attributes}));
        effect.report(report, name);
        Ok(())
    }
}

/// Says what a saved topic still lacks.
pub fn leftovers(saved: &Saved, topic: &str) -> Vec<Phrase> {
    let without_offsets = saved.without_offsets.iter().map(|(broker, why)| {
        phrase!(
            "the consumer groups of {topic} have no offsets in the added queues of {broker}, so a consumer that \
             starts late may skip messages there: {why}",
            "{topic} 的消费组在 {broker} 的新队列中没有位点，较晚启动的消费者可能跳过那里的消息：{why}"
        )
    });
    unreached(&saved.unreached, topic).into_iter().chain(without_offsets).collect()
}

fn unreached(Unreached { down, missed, silent }: &Unreached, topic: &str) -> Vec<Phrase> {
    let down = down.iter().map(|broker| {
        phrase!(
            "{broker} is down, and gets the change of {topic} when it returns",
            "{broker} 已停机，恢复后会获得 {topic} 的更改"
        )
    });
    let missed = missed.iter().map(|broker| {
        phrase!(
            "{broker} does not get the change of {topic}, because it is down and no ordering group keeps the change \
             for it: run this command again when it has returned",
            "{broker} 已停机，且没有排序组为它保存更改，因此不会获得 {topic} 的更改。请在它恢复后重做"
        )
    });
    down.chain(missed).chain(left_out(silent, topic)).collect()
}

/// Names the Raft groups that an action has left out, although they may have the topic.
fn left_out(brokers: &[String], topic: &str) -> Vec<Phrase> {
    let warning = |broker| {
        phrase!(
            "{broker} does not respond and is left out, because it is not known to have {topic}: if `admin topic \
             show` lists it when it has returned, run this command again",
            "{broker} 没有响应，且不确定它是否有 {topic}，因此已略过。若它恢复后有此主题，请重做"
        )
    };
    brokers.iter().map(warning).collect()
}

/// Deletes the topics that exist, with all their messages. Then fails if any did not exist.
#[derive(Debug, Clone)]
pub struct DeleteTopics {
    /// The topics' names.
    pub names: Vec<String>,
}

impl Action for DeleteTopics {
    type Plan = Deletion;
    type Outcome = ();

    fn command(&self) -> Command {
        Command::new("admin topic delete").operands(&self.names)
    }

    fn rights(&self) -> Vec<Right> {
        self.names.iter().map(|name| Right::topic("Delete,Get", name)).collect()
    }

    async fn plan(&self, cluster: &Cluster) -> Result<Deletion> {
        Ok(Deletion::plan(cluster, &self.names).await?)
    }

    async fn question(&self, cluster: &Cluster, deletion: &Deletion) -> Result<Option<Question>> {
        if deletion.topics.known.is_empty() {
            return Ok(None);
        }
        let (preview, names) = (deletion.preview(cluster).await, deletion.topics.known.join(", "));
        let mut remarks = vec![losses::is_final()];
        if preview.uncounted.is_empty() && preview.losses.iter().all(|loss| loss.silent.is_empty()) {
            let messages = grouped(preview.losses.iter().map(|loss| loss.messages).sum());
            remarks.push(phrase!("messages in the topic: {messages}", "主题中的消息数：{messages}"));
        }
        let what = phrase!("delete topic {names} and all its messages", "删除主题 {names} 及其全部消息");
        let question = Question::new(Asked::Everybody, what, phrase!("delete the topic", "删除主题"));
        Ok(Some(Question { warnings: losses::warnings(&preview), remarks, ..question }))
    }

    async fn run(&self, cluster: &Cluster, deletion: Deletion, report: &mut Report) -> Result<()> {
        let on_deleted = |name: &str, left: &Unreached| {
            report.warn(unreached(left, name));
            report.result(phrase!("{name} is deleted", "{name} 已删除"), json!({"topic": name, "deleted": true}));
        };
        Ok(deletion.execute(cluster, on_deleted).await?)
    }
}

/// Deletes a topic's messages, and keeps its settings, queues and consumer offsets.
#[derive(Debug, Clone)]
pub struct PurgeTopic {
    /// The topic's name.
    pub name: String,
    /// Deletes only the messages that were stored before this time, in ms since 1970.
    pub before_ms: Option<u64>,
    /// Deletes only on these broker names, if any are given.
    pub brokers: Vec<String>,
    /// Counts the messages, and deletes nothing.
    pub is_dry_run: bool,
}

impl PurgeTopic {
    fn warnings(&self, purge: &Purge) -> Vec<Phrase> {
        left_out(&purge.silent, &self.name)
            .into_iter()
            .chain(losses::warning(std::slice::from_ref(&purge.loss)))
            .collect()
    }

    fn deletes(&self, purge: &Purge) -> bool {
        !self.is_dry_run && purge.loss.messages > 0
    }
}

impl Action for PurgeTopic {
    type Plan = Purge;
    type Outcome = ();

    fn command(&self) -> Command {
        Command::new("admin topic purge")
            .operands([&self.name])
            .optional("--before", self.before_ms.map(|ms| time_argument(ms.cast_signed())))
            .optional("--broker", Some(self.brokers.join(",")).filter(|names| !names.is_empty()))
            .flag("--dry-run", self.is_dry_run)
    }

    fn rights(&self) -> Vec<Right> {
        vec![Right::topic("Delete,Get", &self.name)]
    }

    async fn plan(&self, cluster: &Cluster) -> Result<Purge> {
        Ok(Purge::plan(cluster, &self.name, &self.brokers, self.before_ms.map_or(Cutoff::All, Cutoff::BeforeMs))
            .await?)
    }

    async fn question(&self, _: &Cluster, purge: &Purge) -> Result<Option<Question>> {
        let (name, count, number) = (&self.name, several(purge.loss.messages, "message"), grouped(purge.loss.messages));
        let what = phrase!("purge {name} of {count}", "清除 {name} 中的 {number} 条消息");
        let question = Question::new(Asked::Everybody, what, phrase!("purge the topic", "清除消息"));
        let (warnings, remarks) = (self.warnings(purge), vec![losses::is_final()]);
        Ok(self.deletes(purge).then_some(Question { warnings, remarks, ..question }))
    }

    async fn run(&self, cluster: &Cluster, purge: Purge, report: &mut Report) -> Result<()> {
        if self.deletes(&purge) {
            purge.execute(cluster).await?;
        } else {
            report.warn(self.warnings(&purge));
        }
        let (name, messages, unread) = (&self.name, purge.loss.messages, &purge.loss.unread);
        let (count, number) = (several(messages, "message"), grouped(messages));
        let brokers: BTreeMap<_, _> = purge.found.iter().map(|(broker, old)| (broker, old.messages)).collect();
        let result = match self.is_dry_run {
            true => phrase!("{name} would lose {count}", "{name} 将被清除 {number} 条消息"),
            false => phrase!("{name} has lost {count}", "{name} 已被清除 {number} 条消息"),
        };
        let dry_run = self.is_dry_run;
        report.result(
            result,
            json!({"topic": name, "messages": messages, "unread": unread, "brokers": brokers, "dry_run": dry_run}),
        );
        Ok(())
    }
}

//! Moves and removes the offsets of a consumer group, and notes its losses.

use ledgermq_admin::account::{Account, AccountAction, Books};
use ledgermq_admin::figures::grouped;
use ledgermq_admin::reset::{QueueOffset, Reset, Target, way_back};
use ledgermq_admin::{Cluster, Error};
use ledgermq_client::ResetEffect;
use serde_json::{Value, json};

use crate::action::{Action, Asked, Question, Report, Result, Right};
use crate::command::{Command, time_argument};
use crate::{losses, phrase};

fn rights_on(group: &str, topic: &str) -> Vec<Right> {
    // `Get` on the topic would suffice too, but it shows the consumer groups of other teams.
    vec![Right::group("Update,Get", group), Right::topic("Update,Sub", topic)]
}

/// Moves a consumer group's offsets in one topic.
#[derive(Debug, Clone)]
pub struct ResetOffsets {
    /// The consumer group.
    pub group: String,
    /// The topic.
    pub topic: String,
    /// Where the offsets go.
    pub target: Target,
    /// Shows the effects, and changes nothing.
    pub is_dry_run: bool,
}

impl ResetOffsets {
    /// Returns the command that restores the offsets from before these effects, if there were any.
    fn undo(&self, effects: &[ResetEffect]) -> Option<Command> {
        let places = Some(way_back(effects)).filter(|places| !places.is_empty() && !self.is_dry_run)?;
        Some(ResetOffsets { target: Target::Offsets(places), ..self.clone() }.command().with_namesrv_first())
    }
}

fn sum(effects: &[ResetEffect], of: impl Fn(&ResetEffect) -> u64) -> u64 {
    effects.iter().map(of).sum()
}

impl Action for ResetOffsets {
    type Plan = Reset;
    /// The offsets that undo the change.
    type Outcome = Vec<QueueOffset>;

    fn command(&self) -> Command {
        let named = |name| Command::new(name).option("--group", &self.group).option("--topic", &self.topic);
        let reset = || named("admin offset reset");
        let command = match &self.target {
            Target::TimeMs(0) => reset().option("--time", "first"),
            Target::TimeMs(ms) => reset().option("--time", time_argument(*ms)),
            Target::End => reset().option("--time", "now"),
            Target::Message(id) => reset().option("--message-id", id),
            Target::Queue { broker_name, queue, offset } => {
                reset().optional("--broker", broker_name.as_ref()).option("--queue", queue).option("--offset", offset)
            }
            Target::Offsets(places) => named("admin offset set").operands(places),
            Target::Group(source) => named("admin offset clone").option("--from", source),
        };
        command.flag("--dry-run", self.is_dry_run)
    }

    fn rights(&self) -> Vec<Right> {
        // A clone reads the source's offsets by a dry run of a reset.
        let source = match &self.target {
            Target::Group(source) => Some(Right::group("Update,Get", source)),
            _ => None,
        };
        rights_on(&self.group, &self.topic).into_iter().chain(source).collect()
    }

    async fn plan(&self, cluster: &Cluster) -> Result<Reset> {
        Ok(Reset::plan(cluster, &self.group, &self.topic, self.target.clone()).await?)
    }

    async fn question(&self, _: &Cluster, reset: &Reset) -> Result<Option<Question>> {
        let effects = &reset.preview;
        let (again, skipped) = (sum(effects, |it| it.offsets.again()), sum(effects, ResetEffect::skipped));
        let row = |it: &ResetEffect| {
            let queue = format!("{}:{}", it.offsets.broker_name, it.offsets.queue);
            let counts = [it.offsets.to, it.offsets.again(), it.skipped()].map(grouped);
            [queue, it.offsets.from.map_or("-".to_owned(), grouped)].into_iter().chain(counts).collect()
        };
        let what = phrase!("move consumer group {} to these offsets", "将消费组 {} 移动到这些位点", self.group);
        let question = Question {
            warnings: Vec::from_iter(losses::warning(&[reset.loss()])),
            remarks: vec![phrase!(
                "in {}, {} messages come again and {} are skipped",
                "在 {} 中，将重新投递 {} 条消息，跳过 {} 条",
                self.topic,
                grouped(again),
                grouped(skipped)
            )],
            columns: vec![
                phrase!("queue", "队列"),
                phrase!("now", "当前"),
                phrase!("then", "重置后"),
                phrase!("again", "重投"),
                phrase!("skipped", "跳过"),
            ],
            rows: effects
                .iter()
                .filter(|it| it.offsets.from != Some(it.offsets.to) || it.dropped > 0)
                .map(row)
                .collect(),
            undo: self.undo(effects),
            ..Question::new(Asked::Everybody, what, phrase!("move the offsets", "移动位点"))
        };
        Ok((!self.is_dry_run).then_some(question))
    }

    async fn run(&self, cluster: &Cluster, reset: Reset, report: &mut Report) -> Result<Vec<QueueOffset>> {
        let effects = if self.is_dry_run {
            report.warn(losses::warning(&[reset.loss()]));
            reset.preview
        } else {
            reset.execute(cluster).await?
        };
        report.undo = self.undo(&effects);
        let (again, skipped) = (sum(&effects, |it| it.offsets.again()), sum(&effects, ResetEffect::skipped));
        let (dropped, kept) = (sum(&effects, |it| it.dropped), sum(&effects, |it| it.kept));
        let json = json!({
            "dry_run": self.is_dry_run,
            "again": again,
            "skipped": skipped,
            "unacknowledged_skipped": dropped,
            "unacknowledged_kept": kept,
            "queues": Value::from_iter(effects.iter().map(queue_json)),
            "undo": report.undo.clone().map(|undo| undo.line(&cluster.namesrvs)),
        });
        let (again, skipped) = (grouped(again), grouped(skipped));
        let result = match self.is_dry_run {
            true => phrase!(
                "nothing is changed: {again} messages would be consumed again, {skipped} skipped",
                "未做更改：将重新消费 {again} 条消息，跳过 {skipped} 条"
            ),
            false => phrase!(
                "{again} messages are consumed again, {skipped} are skipped",
                "位点已移动：重新消费 {again} 条消息，跳过 {skipped} 条"
            ),
        };
        report.result(result, json);
        if dropped > 0 {
            report.say(phrase!(
                "{} of the skipped messages were delivered, but not acknowledged",
                "被跳过的消息中有 {} 条已投递但未确认",
                grouped(dropped)
            ));
        }
        if kept > 0 {
            report.say(phrase!(
                "{} unacknowledged messages before the new offsets keep waiting for a retry",
                "新位点之前有 {} 条未确认的消息仍在等待重试",
                grouped(kept)
            ));
        }
        Ok(way_back(&effects))
    }
}

fn queue_json(effect: &ResetEffect) -> Value {
    json!({
        "broker_name": effect.offsets.broker_name,
        "queue": effect.offsets.queue,
        "from": effect.offsets.from,
        "to": effect.offsets.to,
        "end": effect.offsets.end,
        "again": effect.offsets.again(),
        "skipped": effect.skipped(),
    })
}

/// Notes the messages that a consumer group has lost so far. That ends their finding and alert.
#[derive(Debug, Clone)]
pub struct NoteLosses {
    /// The consumer group.
    pub group: String,
    /// Notes only the losses in this topic.
    pub topic: Option<String>,
}

fn unnoted(books: &Books) -> impl Iterator<Item = &Account> {
    books.accounts.iter().filter(|account| account.unnoted > 0)
}

fn unnoted_messages(books: &Books) -> u64 {
    books.accounts.iter().map(|account| account.unnoted).fold(0, u64::saturating_add)
}

impl Action for NoteLosses {
    type Plan = Books;
    type Outcome = ();

    fn command(&self) -> Command {
        Command::new("admin offset note").option("-g", &self.group).optional("-t", self.topic.as_ref())
    }

    fn rights(&self) -> Vec<Right> {
        rights_on(&self.group, self.topic.as_deref().unwrap_or("EACH_TOPIC"))
    }

    async fn plan(&self, cluster: &Cluster) -> Result<Books> {
        Ok(Books::read_all(cluster, &self.group, self.topic.as_deref()).await?)
    }

    async fn question(&self, _: &Cluster, books: &Books) -> Result<Option<Question>> {
        let (group, count) = (&self.group, grouped(unnoted_messages(books)));
        let what = phrase!("note the lost messages of {group}: {count}", "确认 {group} 丢失的 {count} 条消息");
        Ok(Some(Question {
            remarks: vec![phrase!(
                "the warning and the alert end. The records stay, and no message comes back",
                "警告和告警将结束。记录会保留，消息不会恢复"
            )],
            columns: vec![phrase!("topic", "主题"), phrase!("deleted unread", "未消费即删除")],
            rows: unnoted(books).map(|account| vec![account.topic.clone(), grouped(account.unnoted)]).collect(),
            ..Question::new(Asked::PeopleAndApi, what, phrase!("note the losses", "确认丢失"))
        }))
    }

    async fn run(&self, cluster: &Cluster, books: Books, report: &mut Report) -> Result<()> {
        let (group, noted) = (&self.group, unnoted_messages(&books));
        for account in Vec::from_iter(unnoted(&books)) {
            books.change(cluster, group, &account.topic, AccountAction::Note).await?;
        }
        let result = match noted {
            0 => phrase!("consumer group {group} has no losses to note", "消费组 {group} 没有需要确认的丢失"),
            _ => phrase!(
                "noted: consumer group {group} has missed {} messages; the records stay",
                "已确认：消费组 {group} 丢失了 {} 条消息，记录会保留",
                grouped(noted)
            ),
        };
        report.result(result, json!({"group": group, "noted": noted}));
        Ok(())
    }
}

/// Removes a consumer group's offsets and its account in a topic that the group has given up.
#[derive(Debug, Clone)]
pub struct RemoveOffsets {
    /// The consumer group.
    pub group: String,
    /// The topic.
    pub topic: String,
}

impl Action for RemoveOffsets {
    /// The accounts, and the one in the topic.
    type Plan = (Books, Account);
    type Outcome = ();

    fn command(&self) -> Command {
        Command::new("admin offset remove").option("-g", &self.group).option("-t", &self.topic)
    }

    fn rights(&self) -> Vec<Right> {
        rights_on(&self.group, &self.topic)
    }

    async fn plan(&self, cluster: &Cluster) -> Result<(Books, Account)> {
        let books = Books::read_all(cluster, &self.group, Some(&self.topic)).await?;
        let missing = || Error::NoOffsets { group: self.group.clone(), topic: Some(self.topic.clone()) };
        let account = books.accounts.first().cloned().ok_or_else(missing)?;
        Ok((books, account))
    }

    async fn question(&self, _: &Cluster, (_, account): &(Books, Account)) -> Result<Option<Question>> {
        let (RemoveOffsets { group, topic }, unconsumed) = (self, grouped(account.lag()));
        let what = phrase!(
            "remove the offsets and the account of {group} in {topic}, with {unconsumed} unconsumed messages",
            "移除 {group} 在 {topic} 中的位点和账目，其中有 {unconsumed} 条未消费消息"
        );
        let counts = [account.waiting, account.in_flight, account.in_retry, account.deleted_total()];
        Ok(Some(Question {
            remarks: vec![phrase!(
                "a consumer that reads the topic starts anew, and may skip or repeat messages",
                "仍在读取此主题的消费者将重新开始，可能跳过或重复消息"
            )],
            columns: vec![
                phrase!("waiting", "等待中"),
                phrase!("in flight", "处理中"),
                phrase!("in retry", "重试中"),
                phrase!("deleted unread", "未消费即删除"),
            ],
            rows: vec![counts.map(grouped).to_vec()],
            ..Question::new(Asked::Everybody, what, phrase!("remove the offsets", "移除位点"))
        }))
    }

    async fn run(&self, cluster: &Cluster, (books, _): (Books, Account), report: &mut Report) -> Result<()> {
        let RemoveOffsets { group, topic } = self;
        books.change(cluster, group, topic, AccountAction::Remove).await?;
        report.say(phrase!(
            "consumer group {group} has no offsets in {topic}; a consumer that reads it stores new ones",
            "消费组 {group} 在 {topic} 中已没有位点；读取它的消费者会保存新的位点"
        ));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_client::QueueReset;

    use super::*;

    /// The printed undo command must hold the old offsets, in the format that `offset set` parses.
    #[test]
    fn the_way_back_is_told_so_that_it_can_be_gone() {
        let effect = |queue, from, to| QueueReset { broker_name: "broker-a".into(), queue, from, to, end: 9 };
        let effects = [effect(0, Some(7), 2), effect(1, None, 3), effect(2, Some(4), 4), effect(3, Some(5), 9)];
        let mut effects = effects.map(ResetEffect::from);
        let reset =
            ResetOffsets { group: "billing".into(), topic: "a|b".into(), target: Target::End, is_dry_run: false };
        let undo = |effects: &[ResetEffect]| reset.undo(effects).map(|undo| undo.line(&["a:1".into(), "b:2".into()]));
        assert_eq!(
            undo(&effects).unwrap(),
            "ledgermq admin offset set --namesrv a:1,b:2 --group billing --topic 'a|b' broker-a:0=7 broker-a:3=5"
        );
        assert_eq!(undo(&effects[1..3]), None);
        (effects[2].first_unconsumed, effects[2].dropped) = (Some(1), 2);
        assert!(undo(&effects[1..3]).unwrap().ends_with(" 'a|b' broker-a:2=1"));
        let place = QueueOffset { broker_name: "broker-a".into(), queue: 3, offset: 5 };
        assert_eq!(place.to_string().parse::<QueueOffset>().unwrap(), place);
        for bad in ["", "broker-a", "broker-a:3", "broker-a=5", "broker-a:x=5", "broker-a:3=-5"] {
            assert!(bad.parse::<QueueOffset>().is_err(), "{bad}");
        }
    }
}

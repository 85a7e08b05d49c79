//! Notes a consumer group's losses, and removes its offsets in a topic.

use ledgermq_admin::Error;
use ledgermq_admin::account::{Account, AccountAction, Books};
use ledgermq_protocol::names;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::command::Command;
use crate::failure::Result;
use crate::format::count;
use crate::link::Link;
use crate::view::{Action, Done, Question};
use crate::visit::Visit;
use crate::words::words;

/// Notes the messages that a consumer group has lost so far. That ends their finding and alert.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoteLosses {
    group: String,
    /// Notes only the losses in this topic.
    topic: Option<String>,
}

impl NoteLosses {
    /// Returns the accounts that have unnoted losses, and the number of those losses.
    async fn plan(&self, visit: &Visit) -> Result<(Books, u64)> {
        let mut books = complete_books(visit, &self.group, self.topic.as_deref()).await?;
        books.accounts.retain(|account| account.unnoted > 0);
        let unnoted = books.accounts.iter().map(|account| account.unnoted).fold(0, u64::saturating_add);
        Ok((books, unnoted))
    }
}

impl Action for NoteLosses {
    const PATH: &str = "/group/note-losses";

    fn command(&self) -> Command {
        Command::new("admin offset note").option("-g", &self.group).optional("-t", self.topic.as_ref())
    }

    fn page(&self) -> Link {
        Link::group(&self.group)
    }

    async fn question(&self, visit: &Visit) -> Result<Option<Question>> {
        let ((books, unnoted), group) = (self.plan(visit).await?, &self.group);
        let text = words!("Note the lost messages of {group}: {}?", "确认 {group} 丢失的 {} 条消息？", count(unnoted));
        let effect = words!(
            "The warning and the alert end. The records stay, and no message comes back.",
            "警告和告警将结束。记录会保留，消息不会恢复。"
        );
        Ok(Some(Question {
            warnings: [vec![effect], visit.left_out().await].concat(),
            columns: vec![words!("Topic", "主题"), words!("Deleted unread", "未消费即删除")],
            rows: books.accounts.iter().map(|account| vec![account.topic.clone(), count(account.unnoted)]).collect(),
            ..Question::new(text, words!("Note the losses", "确认丢失"))
        }))
    }

    async fn run(&self, visit: &Visit) -> Result<Done> {
        let (books, unnoted) = self.plan(visit).await?;
        for account in &books.accounts {
            books.change(visit.writer(), &self.group, &account.topic, AccountAction::Note).await?;
        }
        let text = words!("Lost messages that are noted: {}.", "已确认丢失的消息：{} 条。", count(unnoted));
        Ok(Done { warnings: visit.left_out().await, ..text.into() })
    }
}

/// Removes a consumer group's offsets and its account in a topic that the group has given up.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RemoveOffsets {
    group: String,
    topic: String,
}

impl RemoveOffsets {
    async fn plan(&self, visit: &Visit) -> Result<(Books, Account)> {
        let books = complete_books(visit, &self.group, Some(&self.topic)).await?;
        let missing = || Error::NoOffsets { group: self.group.clone(), topic: Some(self.topic.clone()) };
        let account = books.accounts.first().cloned().ok_or_else(missing)?;
        Ok((books, account))
    }
}

impl Action for RemoveOffsets {
    const PATH: &str = "/group/remove-offsets";

    fn command(&self) -> Command {
        Command::new("admin offset remove").option("-g", &self.group).option("-t", &self.topic)
    }

    fn page(&self) -> Link {
        Link::group(&self.group)
    }

    async fn question(&self, visit: &Visit) -> Result<Option<Question>> {
        let ((_, account), RemoveOffsets { group, topic }) = (self.plan(visit).await?, self);
        let text = words!("Remove the offsets of {group} in {topic}?", "移除 {group} 在 {topic} 中的位点？");
        let effects = vec![
            words!(
                "Unconsumed messages that the group is no longer owed: {}.",
                "不再为此消费组记账的未消费消息：{} 条。",
                count(account.lag())
            ),
            words!(
                "The account and its records go too. A consumer that reads the topic starts anew, and may skip \
                 or repeat messages.",
                "账目及其记录也会被移除。仍在读取此主题的消费者将重新开始，可能跳过或重复消息。"
            ),
        ];
        let counts = [account.waiting, account.in_flight, account.in_retry, account.deleted_total()];
        Ok(Some(Question {
            warnings: [effects, visit.left_out().await].concat(),
            columns: vec![
                words!("Waiting", "等待中"),
                words!("In flight", "处理中"),
                words!("In retry", "重试中"),
                words!("Deleted unread", "未消费即删除"),
            ],
            rows: vec![counts.map(count).to_vec()],
            ..Question::new(text, words!("Remove the offsets", "移除位点"))
        }))
    }

    async fn run(&self, visit: &Visit) -> Result<Done> {
        let ((books, _), RemoveOffsets { group, topic }) = (self.plan(visit).await?, self);
        books.change(visit.writer(), group, topic, AccountAction::Remove).await?;
        let text = words!("The offsets of {group} in {topic} are removed.", "{group} 在 {topic} 中的位点已移除。");
        Ok(Done { warnings: visit.left_out().await, ..text.into() })
    }
}

/// Reads a group's accounts, and fails unless all Raft groups have responded.
async fn complete_books(visit: &Visit, group: &str, topic: Option<&str>) -> Result<Books> {
    names::check_group(group)?;
    let books = Books::read(visit.writer(), group, topic).await?;
    books.check_complete()?;
    Ok(books)
}

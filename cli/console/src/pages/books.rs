//! The accounts on the page of a consumer group, with the records of the missed messages.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ledgermq_admin::account::{self, Cause};
use maud::{Markup, html};
use schemars::JsonSchema;
use serde::Serialize;

use super::groups::GroupSummary;
use super::leg::cause_words;
use crate::format::count;
use crate::forms::groups::{NoteLosses, RemoveOffsets};
use crate::link::Link;
use crate::view::Form;
use crate::widgets::{Paged, Tone, badge, button, card, notice, table, time};
use crate::words::{Lang, say};

#[derive(Serialize, JsonSchema)]
pub(super) struct Books {
    /// One account for each topic, sorted by name.
    accounts: Paged<Account>,
    /// The ranges of skipped and deleted messages, newest first.
    missed: Paged<Missed>,
    /// Number of skipped and deleted messages that are counted, but no longer listed in `missed`.
    unlisted: u64,
    /// The upgrade since which losses are counted, in ms since 1970. Absent if they always were.
    counts_since_ms: Option<u64>,
    /// The Raft groups that count no losses until `admin upgrade finish`.
    uncounting: Vec<String>,
    /// The commands that get deleted messages back, while the backup has them.
    extract_commands: Vec<String>,
}

/// What has become of a topic's messages. `stored` is the sum from `passed` to `uncounted`.
#[derive(Serialize, JsonSchema)]
struct Account {
    /// Empty for the sum of further deleted topics.
    topic: String,
    /// Whether the topic is deleted.
    is_closed: bool,
    stored: u64,
    passed: u64,
    waiting: u64,
    in_flight: u64,
    /// Number of popped messages whose first delivery has ended without an acknowledgement.
    in_retry: u64,
    skipped: u64,
    /// Number of messages that were deleted unread, by cause.
    deleted_unread: BTreeMap<&'static str, u64>,
    /// Number of messages that were deleted before the account began.
    uncounted: u64,
    /// Number of passed messages that were sent back, and whose retry is not due yet.
    delayed_retries: u64,
    /// Number of passed messages that have ever become dead letters.
    dead_letters: u64,
    /// Number of the messages in `deleted_unread` that no operator has noted yet.
    unnoted: u64,
    #[serde(skip)]
    deleted: u64,
}

/// Consecutive messages of one queue that the group has missed. Times are in ms since 1970.
#[derive(Serialize, JsonSchema)]
struct Missed {
    topic: String,
    /// The Raft group and the queue's id, as in `broker-a:0`.
    queue: String,
    first_offset: u64,
    /// The offset after the last message.
    end_offset: u64,
    /// "reset", or the cause of the deletion.
    #[schemars(with = "String")]
    cause: Cause,
    at_ms: u64,
    /// No message of the range was stored earlier. It is 0 if no such time is known.
    stored_from_ms: u64,
    stored_to_ms: u64,
    is_noted: bool,
}

impl Books {
    pub(super) fn new(books: account::Books, account_page: Option<usize>, missed_page: Option<usize>) -> Books {
        let mut records = Vec::new();
        for account in &books.accounts {
            records.extend(account.records.iter().filter(|it| it.messages() > 0).map(|it| (&account.topic, it)));
        }
        records.sort_by_key(|(_, record)| Reverse(record.at_ms));
        Books {
            missed: Paged::new(records, missed_page, |(topic, record)| Missed::new(topic, record)),
            unlisted: books.accounts.iter().map(account::Account::unlisted).fold(0, u64::saturating_add),
            extract_commands: books.accounts.iter().flat_map(|it| it.extract_commands.clone()).collect(),
            accounts: Paged::new(books.accounts, account_page, Account::from),
            counts_since_ms: books.since_ms,
            uncounting: books.uncounting,
        }
    }

    /// Warns of the losses that no operator has noted.
    pub(super) fn warning(l: Lang, group: &GroupSummary) -> Markup {
        html! { @if group.unnoted > 0 { (notice(Tone::Bad, html! {
            p { a href="#missed" { (say!(
                l,
                "Messages that were deleted before the group consumed them: {}.",
                "消费组尚未消费就被删除的消息：{} 条。",
                count(group.unnoted)
            )) } }
            (button(&Link::to(NoteLosses::PATH).with("group", &group.name), "small", l.t("Note the losses…", "确认丢失…")))
        })) } }
    }

    pub(super) fn render(&self, l: Lang, here: &Link, group: &str) -> Markup {
        html! {
            (card("accounts", l.t("Accounts", "消息账目"), html! {
                (self.account_table(l, group))
                (self.accounts.pager(l, here, "account_page"))
                (self.start_of_counting(l))
            }))
            @if self.missed.total > 0 || self.unlisted > 0 { (card("missed", l.t("Missed messages", "错过的消息"), html! {
                (self.missed_table(l))
                (self.missed.pager(l, here, "missed_page"))
                @if !self.extract_commands.is_empty() {
                    p { (l.t(
                        "The backup still holds missed messages. These commands get them back:",
                        "备份中仍有已删除的消息，可用以下命令找回：",
                    )) }
                    pre tabindex="0" lang="en" { (self.extract_commands.join("\n")) }
                }
                @if self.unlisted > 0 { p.quiet { (say!(
                    l,
                    "Earlier ones that are counted, but no longer listed: {}.",
                    "已计数但不再列出的更早消息：{} 条。",
                    count(self.unlisted)
                )) } }
            })) }
        }
    }

    fn start_of_counting(&self, l: Lang) -> Markup {
        html! {
            @if !self.uncounting.is_empty() {
                (notice(Tone::Warning, say!(
                    l,
                    "{} will count losses after `ledgermq admin upgrade finish`.",
                    "{} 将在执行 `ledgermq admin upgrade finish` 之后开始统计丢失。",
                    self.uncounting.join(", ")
                )))
            } @else if let Some(ms) = self.counts_since_ms {
                p.quiet { (crate::widgets::timed(
                    l.t("Losses are counted since the upgrade at {}.", "丢失自 {} 的升级起开始统计。"),
                    ms.cast_signed(),
                )) }
            } @else if self.accounts.total > 0 {
                p.quiet { (l.t(
                    "Losses are counted since the group's first offset in each topic.",
                    "丢失自消费组在各主题中的第一个位点起开始统计。",
                )) }
            }
        }
    }

    fn account_table(&self, l: Lang, group: &str) -> Markup {
        table(
            l.t("Accounts", "消息账目"),
            html! {
                th { (l.t("Topic", "主题")) }
                th.number.wide { (l.t("Stored", "已存储")) }
                th.number.wide { (l.t("Passed", "位点已过")) }
                th.number { (l.t("Waiting", "等待中")) }
                th.number.wide { (l.t("In flight", "处理中")) }
                th.number { (l.t("In retry", "重试中")) }
                th.number.wide { (l.t("Dead letters", "死信")) }
                th.number.wide { (l.t("Skipped", "已跳过")) }
                th.number { (l.t("Deleted unread", "未消费即删除")) }
                td {}
            },
            html! { @for it in &self.accounts.rows { tr {
                td {
                    @match (it.topic.as_str(), it.is_closed) {
                        ("", _) => (l.t("other deleted topics", "其他已删除的主题")),
                        (topic, true) => { (topic) " " (badge(Tone::Plain, l.t("deleted", "已删除"))) }
                        (topic, false) => a href=(Link::topic(topic)) { (topic) },
                    }
                    @if it.uncounted > 0 { .quiet { (say!(
                        l,
                        "deleted before the account began: {}",
                        "开始统计前已删除：{} 条",
                        count(it.uncounted)
                    )) } }
                }
                td.number.wide { (count(it.stored)) }
                td.number.wide { (count(it.passed)) }
                td.number { (count(it.waiting)) }
                td.number.wide { (count(it.in_flight)) }
                td.number { (count(it.in_retry.saturating_add(it.delayed_retries))) }
                td.number.wide { (count(it.dead_letters)) }
                td.number.wide { (count(it.skipped)) }
                td.number { (count(it.deleted)) }
                @let remove = Link::to(RemoveOffsets::PATH).with("group", group).with("topic", &it.topic);
                td { (button(&remove, "small", l.t("Remove…", "移除…"))) }
            } } },
            l.t("The group has no account yet.", "此消费组还没有账目。"),
        )
    }

    fn missed_table(&self, l: Lang) -> Markup {
        table(
            l.t("Missed messages", "错过的消息"),
            html! {
                th { (l.t("Topic", "主题")) }
                th { (l.t("Queue", "队列")) }
                th { (l.t("Offsets", "位点范围")) }
                th.number { (l.t("Messages", "消息数")) }
                th.wide { (l.t("Stored", "存储时间")) }
                th { (l.t("Cause", "原因")) }
                th.wide { (l.t("Missed at", "发生时间")) }
            },
            html! { @for it in &self.missed.rows { tr {
                td { (it.topic) }
                td { (it.queue) }
                td { (count(it.first_offset)) " – " (count(it.end_offset - 1)) }
                td.number { (count(it.end_offset - it.first_offset)) }
                td.wide {
                    @if it.stored_from_ms > 0 { (time(it.stored_from_ms.cast_signed())) } @else { "…" }
                    " – "
                    @if it.stored_to_ms > 0 { (time(it.stored_to_ms.cast_signed())) } @else { "…" }
                }
                td {
                    (l.of(&cause_words(it.cause)))
                    @if !it.is_noted { " " (badge(Tone::Bad, l.t("not noted", "未确认"))) }
                }
                td.wide { (time(it.at_ms.cast_signed())) }
            } } },
            l.t("No record is left.", "没有保留的记录。"),
        )
    }
}

impl From<account::Account> for Account {
    fn from(it: account::Account) -> Account {
        Account {
            is_closed: it.is_closed,
            stored: it.stored,
            passed: it.passed,
            waiting: it.waiting,
            in_flight: it.in_flight,
            in_retry: it.in_retry,
            skipped: it.skipped,
            deleted_unread: it.deleted.iter().map(|(cause, count)| (cause.name(), *count)).collect(),
            uncounted: it.uncounted,
            delayed_retries: it.delayed_retries,
            dead_letters: it.dead_letters,
            unnoted: it.unnoted,
            deleted: it.deleted_total(),
            topic: it.topic,
        }
    }
}

impl Missed {
    fn new(topic: &str, record: &account::Missed) -> Missed {
        Missed {
            topic: topic.to_owned(),
            queue: format!("{}:{}", record.broker_name, record.queue),
            first_offset: record.first,
            end_offset: record.end,
            cause: record.cause,
            at_ms: record.at_ms,
            stored_from_ms: record.stored_from_ms,
            stored_to_ms: record.stored_to_ms,
            is_noted: record.is_noted,
        }
    }
}

//! The messages that wait: the groups with dead letters, the delayed messages and the transactions.

use std::cmp::Reverse;

use ledgermq_admin::census::Partial;
use ledgermq_admin::delayed::{self, ListedDelay};
use ledgermq_admin::moment::Reading;
use ledgermq_admin::{moment, transactions};
use ledgermq_protocol::names;
use maud::{Markup, html};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::groups::GroupSummary;
use crate::actions::messages::Decide;
use crate::failure::{Failure, Part, Result};
use crate::format::{count, shortened, span};
use crate::link::Link;
use crate::times;
use crate::view::{Action, Page, Section};
use crate::visit::Visit;
use crate::widgets::{self, Counted, Gap, Paged, ROWS_PER_PAGE, Tone, badge, form, query_field, table, text, time};
use crate::words::{Lang, say, words};

/// Maximum length of a producer's id in a list.
const ID_CHARS_MAX: usize = 120;

/// Draws the links between the three kinds of waiting messages.
pub(super) fn tabs(l: Lang, current: &str) -> Markup {
    let tabs = [
        (Waiting::PATH, l.t("Dead letters", "死信")),
        (Delayed::PATH, l.t("Delayed", "延时消息")),
        (Transactions::PATH, l.t("Transactions", "事务")),
    ];
    html! { nav.buttons #tabs aria-label=(l.t("Kinds of waiting messages", "待处理消息的类别")) {
        @for (path, label) in tabs {
            a.button href=(path) aria-current=[(path == current).then_some("page")] { (label) }
        }
    } }
}

/// The consumer groups that have dead letters.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Waiting {
    groups: Part<Counted<GroupSummary>>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct WaitingQuery {
    page: Option<usize>,
}

impl Page for Waiting {
    const PATH: &str = "/waiting";
    const SECTION: Section = Section::Waiting;
    const ASKS_BROKERS: bool = false;
    type Query = WaitingQuery;

    async fn load(visit: &Visit, query: WaitingQuery) -> Result<Waiting> {
        let groups = visit.census().await.map(|census| {
            let mut rows: Vec<_> = census.groups.iter().filter(|row| row.dead_letters > 0).collect();
            rows.sort_by_key(|row| Reverse(row.dead_letters));
            census.counted(Paged::new(rows, query.page, GroupSummary::from))
        });
        Ok(Waiting { groups: groups.into() })
    }

    fn title(&self, l: Lang) -> String {
        say!(l, "Waiting", "待处理")
    }

    fn render(&self, l: Lang, here: &Link) -> Markup {
        html! {
            (tabs(l, Self::PATH))
            section.card #list {
                p { (l.t(
                    "A dead letter is a message that a consumer group has failed to process too often.",
                    "死信是消费组多次处理失败后被放弃的消息。",
                )) }
                (widgets::counted(l, here, &self.groups, |rows| table(
                    l.t("Dead letters", "死信"),
                    html! { th { (l.t("Consumer group", "消费组")) } th.number { (l.t("Dead letters", "死信")) } },
                    html! { @for it in rows { tr {
                        td { a href=(Link::dead_letters(&it.name)) { (it.name) } }
                        td.number { (count(it.dead_letters)) }
                    } } },
                    l.t("No consumer group has dead letters.", "没有消费组存在死信。"),
                )))
            }
        }
    }
}

/// The delayed messages and the retries that are not delivered yet, by due time.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Delayed {
    waiting: u64,
    messages: Vec<Delay>,
    /// The value of `after` for the next page.
    next: Option<String>,
    gaps: Vec<Gap>,
    /// The earliest due time, as it was read.
    #[serde(skip)]
    from: Option<Reading>,
}

#[derive(Clone, Serialize, JsonSchema)]
pub(super) struct Delay {
    /// In ms since 1970.
    due_ms: u64,
    topic: String,
    id: String,
    /// Number of failed deliveries so far.
    tries: i32,
}

impl From<ListedDelay> for Delay {
    fn from(ListedDelay { due_ms, topic, unique_key, tries, .. }: ListedDelay) -> Delay {
        Delay { due_ms, topic, id: shortened(&unique_key.unwrap_or_default(), ID_CHARS_MAX), tries }
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct DelayedQuery {
    /// The earliest due time, in UTC.
    from: Option<String>,
    /// Where the previous page has ended.
    after: Option<String>,
}

impl Page for Delayed {
    const PATH: &str = "/delayed";
    const SECTION: Section = Section::Waiting;
    type Query = DelayedQuery;

    async fn load(visit: &Visit, query: DelayedQuery) -> Result<Delayed> {
        let place = |after: &str| {
            let mut parts = after.splitn(3, ':');
            Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parts.next()?.to_owned()))
        };
        let from = match (&query.after, &query.from) {
            (Some(after), _) => {
                place(after).ok_or_else(|| Failure::invalid(words!("`after` is not valid", "`after` 无效")))?
            }
            (None, Some(time)) => (moment::parse(time.trim(), moment::now_ms())?.unsigned_abs(), 0, String::new()),
            (None, None) => Default::default(),
        };
        let Partial { known: page, silent } = delayed::list(visit.reader(), &from, ROWS_PER_PAGE).await?;
        Ok(Delayed {
            from: query.from.and_then(|time| Reading::of_due(time.trim(), moment::now_ms()).ok()),
            waiting: page.waiting,
            messages: page.messages.into_iter().map(|(_, message)| message.into()).collect(),
            next: page.next.map(|(due_ms, position, name)| format!("{due_ms}:{position}:{name}")),
            gaps: visit.gaps(silent, false).await?,
        })
    }

    fn title(&self, l: Lang) -> String {
        say!(l, "Waiting", "待处理")
    }

    fn render(&self, l: Lang, here: &Link) -> Markup {
        html! {
            (tabs(l, Self::PATH))
            section.card #list {
                (widgets::gaps(l, &self.gaps))
                p { (say!(
                    l,
                    "Delayed messages and retries that wait: {}",
                    "等待中的延时消息和重试：{} 条",
                    count(self.waiting)
                )) }
                form action=(Self::PATH) {
                    (query_field(here, "from", l.t("Due from, in UTC", "到期时间起点（UTC）"), "2026-12-18T16:00"))
                    button { (l.t("Show", "查询")) }
                }
                (times::shown(l, self.from.as_ref()))
                (delay_table(l, &self.messages))
                p.quiet { (l.t(
                    "The retries of POP and gRPC consumers wait in their queues. A group's page counts them.",
                    "POP 和 gRPC 消费者的重试在原队列中等待，其数量见消费组页面。",
                )) }
                @if let Some(next) = &self.next {
                    p.pager { a.button href=(here.set("after", next)) { (l.t("Next", "下一页")) } }
                }
            }
        }
    }
}

pub(super) fn delay_table(l: Lang, messages: &[Delay]) -> Markup {
    let now_ms = moment::now_ms().unsigned_abs();
    table(
        l.t("Delayed messages", "延时消息"),
        html! {
            th { (l.t("Due at", "到期时间")) }
            th.number { (l.t("In", "剩余")) }
            th { (l.t("For", "去向")) }
            th.wide { "ID" }
        },
        html! { @for it in messages { tr {
            td { (time(it.due_ms as i64)) }
            td.number { (span(l, it.due_ms.saturating_sub(now_ms))) }
            td { @match names::retry_topic_group(&it.topic) {
                Some(group) => {
                    a href=(Link::group(group)) { (text(group)) } " "
                    (badge(Tone::Warning, say!(l, "retry {}", "第 {} 次重试", it.tries)))
                }
                None => { @if !it.topic.is_empty() { a href=(Link::topic(&it.topic)) { (text(&it.topic)) } } }
            } }
            td.wide.text { code { (text(&it.id)) } }
        } } },
        l.t("No delayed message is listed.", "没有延时消息。"),
    )
}

/// The half messages that wait for a decision.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Transactions {
    messages: Vec<Half>,
    has_more: bool,
    gaps: Vec<Gap>,
}

#[derive(Serialize, JsonSchema)]
struct Half {
    /// The id that a decision names.
    id: String,
    transaction_id: String,
    topic: String,
    producer_group: String,
    born_ms: i64,
    checks: u32,
    /// Absent if the transaction is parked.
    next_check_ms: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct TransactionsQuery {
    /// Lists only the transactions about which no producer is asked any more.
    #[serde(default)]
    parked: bool,
    producer_group: Option<String>,
}

impl Page for Transactions {
    const PATH: &str = "/transactions";
    const SECTION: Section = Section::Waiting;
    type Query = TransactionsQuery;

    async fn load(
        visit: &Visit,
        TransactionsQuery { parked, producer_group }: TransactionsQuery,
    ) -> Result<Transactions> {
        let list = transactions::list(
            &visit.reader().admin,
            &transactions::Wanted { producer_group, parked, max: ROWS_PER_PAGE },
        )
        .await?;
        let half = |(_, it): (_, ledgermq_admin::Verbatim<ledgermq_protocol::half_messages::ListedHalf>)| Half {
            id: it.id.clone(),
            transaction_id: shortened(it.unique_key.as_deref().unwrap_or_default(), ID_CHARS_MAX),
            topic: it.topic.clone().unwrap_or_default(),
            producer_group: it.producer_group.clone(),
            born_ms: it.born_ms,
            checks: it.checks,
            next_check_ms: it.next_check_ms,
        };
        let messages = list.messages.into_iter().map(half).collect();
        Ok(Transactions { messages, has_more: list.has_more, gaps: visit.unlisted().await })
    }

    fn is_live(&self) -> bool {
        false
    }

    fn title(&self, l: Lang) -> String {
        say!(l, "Waiting", "待处理")
    }

    fn render(&self, l: Lang, here: &Link) -> Markup {
        let rows = html! { @for it in &self.messages { tr {
            td { input type="checkbox" name="id" value=(it.id) aria-label=(it.id); }
            td { (time(it.born_ms)) }
            td.text { (text(&it.topic)) }
            td.text { (text(&it.producer_group)) }
            td.wide.text { code { (text(&it.transaction_id)) } }
            td.number { (it.checks) }
            td {
                @if let Some(ms) = it.next_check_ms { (time(ms as i64)) }
                @else { (badge(Tone::Bad, l.t("parked", "已搁置"))) }
            }
        } } };
        html! {
            (tabs(l, Self::PATH))
            section.card #list {
                (widgets::gaps(l, &self.gaps))
                p { (l.t(
                    "The broker asks the producer about an undecided transaction. \
                     After the last check, the transaction is parked until you decide.",
                    "Broker 会向生产者回查未决的事务。最后一次回查之后，事务将被搁置，等待你来决定。",
                )) }
                form action=(Self::PATH) {
                    (query_field(here, "producer_group", l.t("Producer group", "生产者组"), ""))
                    label.check {
                        input type="checkbox" name="parked" value="true" checked[here.get("parked") == "true"];
                        (l.t("Only parked ones", "仅显示已搁置"))
                    }
                    button { (l.t("Show", "查询")) }
                }
                (form(&Link::to(Decide::PATH), html! {
                    (table(
                        l.t("Transactions", "事务"),
                        html! {
                            td {}
                            th { (l.t("Created", "创建时间")) }
                            th { (l.t("Topic", "主题")) }
                            th { (l.t("Producer group", "生产者组")) }
                            th.wide { (l.t("Transaction id", "事务 ID")) }
                            th.number { (l.t("Checks", "回查次数")) }
                            th { (l.t("Next check", "下次回查")) }
                        },
                        rows,
                        l.t("No transaction waits for a decision.", "没有等待决定的事务。"),
                    ))
                    @if !self.messages.is_empty() {
                        button name="decision" value="resume" { (l.t("Ask the producer again", "重新回查")) }
                        button name="decision" value="commit" { (l.t("Commit…", "提交…")) }
                        button.danger name="decision" value="rollback" { (l.t("Roll back…", "回滚…")) }
                    }
                }))
                @if self.has_more { p.quiet { (l.t(
                    "More transactions wait. Decide these, or narrow the list.",
                    "还有更多事务在等待。请先处理这些，或缩小筛选范围。",
                )) } }
            }
        }
    }
}

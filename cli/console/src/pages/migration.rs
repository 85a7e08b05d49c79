//! How far the Raft groups have got with their copies of a RocketMQ cluster.

use ledgermq_admin::census::Partial;
use ledgermq_admin::{links, moment};
use ledgermq_protocol::link::{LinkState, Stage};
use maud::{Markup, html};
use schemars::JsonSchema;
use serde::Serialize;

use crate::failure::Result;
use crate::format::{count, size, span};
use crate::link::Link;
use crate::view::{NoQuery, Page, Section};
use crate::visit::Visit;
use crate::widgets::{self, Gap, Tone, badge, notice, table, text, unknown};
use crate::words::{Lang, say};

/// The Raft groups that copy a broker name of RocketMQ, or have done so.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Migration {
    links: Vec<LinkRow>,
    gaps: Vec<Gap>,
}

#[derive(Serialize, JsonSchema)]
struct LinkRow {
    raft_group: String,
    /// Addresses of RocketMQ's name servers.
    source: Vec<String>,
    /// One of mirror, promoted, aborting and aborted.
    #[schemars(with = "String")]
    stage: Stage,
    messages: u64,
    copied_bytes: u64,
    /// Size of RocketMQ's log that a mirror lacked at its last step.
    remaining_bytes: u64,
    remaining_seconds: u64,
    /// Time by which a mirror is behind. It grows while no process copies.
    lag_seconds: Option<u64>,
    /// Why a mirror's copy has stopped.
    problem: Option<String>,
}

impl Page for Migration {
    const PATH: &str = "/migration";
    const SECTION: Section = Section::Cluster;
    type Query = NoQuery;

    async fn load(visit: &Visit, _: NoQuery) -> Result<Migration> {
        let Partial { known, silent } = links::list(visit.reader()).await?;
        let row = |(raft_group, LinkState { stage, progress, .. }): (String, LinkState)| LinkRow {
            raft_group,
            stage,
            messages: progress.messages,
            copied_bytes: progress.bytes,
            remaining_bytes: progress.remaining_bytes,
            remaining_seconds: progress.remaining_seconds,
            lag_seconds: progress.lag_seconds(moment::now_ms().unsigned_abs()).filter(|_| stage.copies()),
            problem: progress.problem.filter(|_| stage.copies()),
            source: progress.source,
        };
        Ok(Migration { links: known.into_iter().map(row).collect(), gaps: visit.gaps(silent, false).await? })
    }

    fn title(&self, l: Lang) -> String {
        say!(l, "Move from RocketMQ", "从 RocketMQ 迁移")
    }

    fn render(&self, l: Lang, _: &Link) -> Markup {
        html! { section.card #list {
            (widgets::gaps(l, &self.gaps))
            @for link in &self.links { @if let Some(problem) = &link.problem {
                (notice(Tone::Bad, html! { (link.raft_group) ": " (text(problem)) }))
            } }
            (table(
                l.t("Copies of broker names", "Broker 名称的副本"),
                html! {
                    th { (l.t("Raft group", "Raft 组")) }
                    th { "RocketMQ" }
                    th { (l.t("Stage", "阶段")) }
                    th.number { (l.t("Messages", "消息数")) }
                    th.number { (l.t("Copied", "已复制")) }
                    th.number { (l.t("Left", "剩余")) }
                    th.number { (l.t("Behind", "落后")) }
                    th.number { (l.t("Done in", "预计完成")) }
                },
                html! { @for link in &self.links { (link.render(l)) } },
                l.t("No Raft group copies a broker of RocketMQ.", "没有 Raft 组在复制 RocketMQ 的 Broker。"),
            ))
            @if self.links.is_empty() || self.links.iter().any(|link| link.stage != Stage::Promoted) {
                p { (l.t("This command starts the move, or goes on with it:", "以下命令会开始或继续迁移：")) }
                (widgets::command(l, "ledgermq migrate --source ADDRESS"))
            }
        } }
    }
}

impl LinkRow {
    fn render(&self, l: Lang) -> Markup {
        let stage = match self.stage {
            Stage::Mirror if self.problem.is_some() => badge(Tone::Bad, l.t("stopped", "已停止")),
            Stage::Mirror => badge(Tone::Warning, l.t("mirror, serves no clients", "镜像中，不服务客户端")),
            Stage::Relay => badge(Tone::Warning, l.t("clients use the relay", "客户端经由中继")),
            Stage::Fenced => badge(Tone::Warning, l.t("cut-over, RocketMQ is fenced", "切换中，RocketMQ 已禁写")),
            Stage::Promoted => badge(Tone::Good, l.t("promoted", "已切换")),
            Stage::Aborting => badge(Tone::Bad, l.t("half deleted", "删除未完成")),
            _ => badge(Tone::Plain, l.t("aborted", "已中止")),
        };
        let time = |seconds: u64| span(l, seconds.saturating_mul(1_000));
        html! { tr {
            th scope="row" { (self.raft_group) }
            td { (text(&self.source.join(", "))) }
            td { (stage) }
            td.number { (count(self.messages)) }
            td.number { (size(self.copied_bytes)) }
            @if self.stage.copies() && self.problem.is_none() {
                td.number { (size(self.remaining_bytes)) }
                td.number { @if let Some(seconds) = self.lag_seconds { (time(seconds)) } @else { (unknown(l)) } }
                td.number { (time(self.remaining_seconds)) }
            } @else {
                @for _ in 0..3 { td.number { "–" } }
            }
        } }
    }
}

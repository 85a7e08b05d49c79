//! What surrounds every page: the menu, the state of the cluster and the result of an action.

use maud::{DOCTYPE, Markup, html};

use crate::format::visible;
use crate::link::Link;
use crate::view::{Done, Question, Section};
use crate::watch::Pulse;
use crate::widgets::{self, Tone, notice, table, text, time, timed};
use crate::words::{Lang, Words};

/// The surroundings of one page.
pub(crate) struct Frame<'a> {
    pub(crate) l: Lang,
    /// "light" or "dark", if the user has chosen one.
    pub(crate) theme: Option<&'static str>,
    /// The address to which a change of language or theme returns.
    pub(crate) here: String,
    /// Whether the visitor may use the menu.
    pub(crate) is_admitted: bool,
    /// Whether the visitor may see the whole cluster. Otherwise the menu has fewer entries.
    pub(crate) may_watch: bool,
    pub(crate) user: Option<&'a str>,
    pub(crate) section: Option<Section>,
    pub(crate) pulse: Option<&'a Pulse>,
    /// When the page's data were loaded, in ms since 1970.
    pub(crate) at_ms: Option<i64>,
    pub(crate) is_live: bool,
}

impl Frame<'_> {
    pub(crate) fn around(&self, title: &str, content: Markup) -> Markup {
        let l = self.l;
        html! {
            (DOCTYPE)
            html lang=(l.tag()) data-theme=[self.theme] {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (visible(title, &[])) " · LedgerMQ" }
                    link rel="icon" href="/assets/icon.svg";
                    link rel="stylesheet" href="/assets/console.css";
                    script type="module" src="/assets/console.js" {}
                }
                body {
                    a.skip href="#main" { (l.t("Skip to the content", "跳到正文")) }
                    (self.header())
                    #stale.notice.warning role="status" hidden
                        data-lost=(l.t(
                            "The console does not answer. This page shows the past.",
                            "控制台没有响应。本页显示的是过去的数据。",
                        ))
                        data-paused=(l.t(
                            "Updates are paused. This page shows the past.",
                            "更新已暂停。本页显示的是过去的数据。",
                        )) {}
                    main #main data-live[self.is_live] {
                        #heading.row {
                            h1 { (text(title)) }
                            @if let Some(ms) = self.at_ms { p.quiet {
                                (l.t("As of ", "截至 ")) (time(ms)) " " (widgets::zone()) " "
                                @if self.is_live {
                                    button.small #pause type="button" aria-pressed="false" {
                                        (l.t("Pause updates", "暂停更新"))
                                    }
                                }
                            } }
                        }
                        #outage { @if let Some(pulse) = self.pulse { (outage(l, pulse)) } }
                        (content)
                    }
                }
            }
        }
    }

    fn header(&self) -> Markup {
        let l = self.l;
        let menu = [
            (Section::Overview, "/overview", l.t("Overview", "概览")),
            (Section::Cluster, "/cluster", l.t("Cluster", "集群")),
            (Section::Topics, "/topics", l.t("Topics", "主题")),
            (Section::Messages, "/messages", l.t("Messages", "消息")),
            (Section::Groups, "/groups", l.t("Consumer groups", "消费组")),
            (Section::Waiting, "/waiting", l.t("Waiting", "待处理")),
            (Section::Clients, "/clients", l.t("Clients", "客户端")),
            (Section::Users, "/users", l.t("Users", "用户")),
            (Section::Settings, "/settings", l.t("Settings", "设置")),
            (Section::Drills, "/drills", l.t("Drills", "演练")),
        ];
        let of_teams = [Section::Topics, Section::Messages, Section::Groups, Section::Waiting, Section::Clients];
        let menu = menu.into_iter().filter(|(section, ..)| self.may_watch || of_teams.contains(section));
        html! { header {
            .bar {
                a.brand href="/" { img src="/assets/icon.svg" alt="" width="24" height="24"; "LedgerMQ" }
                @if let Some(pulse) = self.pulse { span.quiet.wide { (text(&pulse.cluster)) } }
                @if self.is_admitted {
                    form.find action="/messages" role="search" aria-label=(l.t("All topics", "所有主题")) {
                        @let label = l.t("Find a message by id or key", "按 ID 或 Key 查找消息");
                        input name="find" type="search" aria-label=(label) placeholder=(label);
                    }
                }
                a.manual href=(l.t("/manual/", "/manual/zh/")) { (l.t("Manual", "手册")) }
                form.prefer method="post" action="/prefer" {
                    input type="hidden" name="next" value=(self.here);
                    button.small name="lang" value=(l.t("zh", "en")) lang=(l.t("zh-Hans", "en")) {
                        (l.t("中文", "English"))
                    }
                    button.small.when-light name="theme" value="dark" { (l.t("Dark", "深色")) }
                    button.small.when-dark name="theme" value="light" { (l.t("Light", "浅色")) }
                }
                @if let Some(user) = self.user {
                    (widgets::button(&Link::to("/sign-out"), "small", html! {
                        (l.t("Sign out ", "退出 ")) (text(user))
                    }))
                }
            }
            @if self.is_admitted { nav.menu aria-label=(l.t("Pages", "页面")) {
                @for (section, path, label) in menu {
                    a href=(path) aria-current=[(Some(section) == self.section).then_some("page")] { (label) }
                }
            } }
        } }
    }
}

/// Says on every page what is unknown, because a list cannot show what it lacks.
fn outage(l: Lang, pulse: &Pulse) -> Markup {
    let leaderless = pulse.groups.iter().filter_map(|group| Some((&group.name, group.leaderless_since_ms?)));
    let blind = l.t(
        "The state of the cluster is unknown since {}: no name server names a node.",
        "自 {} 起集群状态未知：没有任何 Name Server 提供节点信息。",
    );
    let unled = l.t(
        " has had no leader since {}. Its messages and offsets are unknown.",
        " 自 {} 起没有 Leader，其消息和位点未知。",
    );
    let lines: Vec<Markup> = match pulse.blind_since_ms {
        Some(ms) => vec![timed(blind, ms)],
        None => leaderless.map(|(name, ms)| html! { (name) (timed(unled, ms)) }).collect(),
    };
    html! { @if !lines.is_empty() { (notice(Tone::Bad, html! { @for line in lines { p { (line) } } })) } }
}

fn equal_command(l: Lang, line: &str) -> Markup {
    html! { p.quiet { (l.t("The same on the command line:", "等效命令：")) } (widgets::command(l, line)) }
}

fn warnings(l: Lang, warnings: &[Words]) -> Markup {
    html! { @for warning in warnings { (notice(Tone::Warning, text(l.of(warning)))) } }
}

/// Draws what an action has done.
pub(crate) fn done(l: Lang, done: &Done, command: &str) -> Markup {
    html! { section #done role="status" { (notice(Tone::Good, html! {
        .row {
            strong { (text(l.of(&done.text))) }
            @if let Some(undo) = &done.undo { (widgets::button(undo, "small", l.t("Undo…", "撤销…"))) }
        }
        (warnings(l, &done.warnings))
        (equal_command(l, command))
    })) } }
}

/// Asks whether to carry out `action`. The token lets a double click run it once.
pub(crate) fn question(
    l: Lang,
    question: &Question,
    command: &str,
    (action, token): (&Link, &str),
    back: &Link,
) -> Markup {
    html! { section.card #question {
        h2 { (text(l.of(&question.text))) }
        @let (remarks, at_stake) = question.warnings.split_at(question.remarks);
        @for remark in remarks { p { (text(l.of(remark))) } }
        (warnings(l, at_stake))
        form method="post" action={ (action.path) "?confirm=true&token=" (token) } {
            (widgets::hidden(&action.fields))
            button.danger { (l.of(&question.verb)) }
            a.button href=(back) { (l.t("Cancel", "取消")) }
        }
        (equal_command(l, command))
        @if let Some(undo) = &question.undo_command {
            p.quiet { (l.t("This command undoes it:", "撤销命令：")) }
            (widgets::command(l, undo))
        }
        @if !question.columns.is_empty() { (table(
            l.t("Preview", "预览"),
            html! { @for column in &question.columns { th { (l.of(column)) } } },
            html! { @for row in &question.rows { tr { @for cell in row { td { (text(cell)) } } } } },
            l.t("Nothing would change now.", "当前没有需要更改的内容。"),
        )) }
    } }
}

/// Draws the form of the sign-in. `next` is the address that the visitor wanted.
pub(crate) fn sign_in(l: Lang, next: &str, failure: Option<&Words>) -> Markup {
    html! { section.card.narrow #sign-in {
        @if let Some(failure) = failure { (notice(Tone::Bad, l.of(failure))) }
        p { (l.t(
            "Sign in as a user of the cluster. The console acts with that user's rights.",
            "请使用集群的用户登录。控制台将以该用户的权限执行操作。",
        )) }
        (widgets::form(&Link::to("/sign-in").with("next", next), html! {
            label.full {
                span { (l.t("User", "用户名")) }
                input name="user" required autofocus autocomplete="username" autocapitalize="none";
            }
            label.full {
                span { (l.t("Password", "密码")) }
                input name="password" type="password" required autocomplete="current-password";
            }
            button.primary { (l.t("Sign in", "登录")) }
        }))
    } }
}

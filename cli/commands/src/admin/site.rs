//! `ledgermq admin site`: shows the two sites of a cluster, and lets them change their roles.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use ledgermq_admin::moment;
use ledgermq_admin::placement::{self, FindingKind, Goal, LossRow, Order, Overview, Sites, StandbyRow};
use serde_json::json;

use super::moves::{self, size};
use super::session::Session;
use crate::terminal::{grouped, say, show_table};

/// Arguments of `admin site`.
#[derive(Debug, Clone, Args)]
pub(super) struct SiteArgs {
    #[command(subcommand)]
    command: Option<SiteCommand>,
}

#[derive(Debug, Clone, Subcommand)]
enum SiteCommand {
    /// Move all voters to a site, and lose nothing. You may interrupt and repeat the command. If
    /// the active site is lost, use `ledgermq fail-over` instead
    Switch {
        /// The site that becomes the active one
        site: String,
        /// Check the switch, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Change the settings of the standby site, and keep those that are not given
    Set(Changes),
}

#[derive(Debug, Clone, Args)]
#[group(required = true)]
struct Changes {
    /// Number of standbys of each Raft group. It is 1 at first
    #[arg(long, value_name = "COUNT")]
    standbys: Option<usize>,
    /// Lag of the standby site above which the leaders refuse sends, such as 10s. A broken link
    /// then stops all sends. The value 0 lifts the bound
    #[arg(long, value_name = "TIME", value_parser = super::health::parse_time)]
    lag_max: Option<Duration>,
}

impl SiteArgs {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self.command, None | Some(SiteCommand::Switch { dry_run: true, .. }))
    }
}

/// Runs the command.
pub(super) async fn run(session: &Session, args: &SiteArgs) -> Result<()> {
    let cluster = &session.cluster;
    let overview = match &args.command {
        None => placement::overview(cluster).await?,
        Some(SiteCommand::Switch { site, dry_run: true }) => {
            placement::preview(cluster, Order::SwitchSite(site.clone())).await?;
            if session.json {
                say(json!({"site": site, "dry_run": true}));
            } else {
                say(format_args!("site {site} can take all voters"));
            }
            return Ok(());
        }
        Some(SiteCommand::Switch { site, dry_run: false }) => {
            placement::order(cluster, Order::SwitchSite(site.clone())).await?;
            moves::wait(session, &Goal::SiteActive(site.clone())).await?
        }
        Some(SiteCommand::Set(Changes { standbys, lag_max })) => {
            // A part of a millisecond must not lift the bound.
            let lag_max_ms = lag_max.map(|time| time.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX));
            placement::order(cluster, Order::SetSites { standbys: *standbys, lag_max_ms }).await?
        }
    };
    show(session, &overview);
    Ok(())
}

fn show(session: &Session, overview: &Overview) {
    let (layout, rows, losses) = (&overview.layout, placement::standbys(overview), placement::losses(overview));
    let kinds = FindingKind::LostMessages..=FindingKind::WrongSite;
    let mut findings = placement::findings(layout, &overview.reports);
    findings.retain(|finding| kinds.contains(&finding.kind));
    let sites = layout.sites.as_ref();
    if session.json {
        return say(json!({
            "active": sites.map(|sites| &sites.active),
            "standby": sites.map(|sites| &sites.standby),
            "standbys": layout.standbys_wanted(),
            "lag_max_ms": layout.lag_max_ms(),
            "switch_waits": sites.is_some_and(|sites| sites.is_switch_asked),
            "groups": rows,
            "losses": losses,
            "findings": findings,
        }));
    }
    match sites {
        None => say("the cluster has one site: let nodes with another `site` in their configs join, to get standbys"),
        Some(sites) => {
            if placement::is_failing_over(overview) {
                say(format_args!(
                    "site {} has all voters after a fail-over, and counts as active once the balancer finds no voter \
                     running at site {}",
                    sites.standby, sites.active
                ));
            } else {
                say(summary(sites, layout.standbys_wanted()));
            }
            show_table(&["GROUP", "VOTERS", "STANDBYS", "BEHIND", "TO COPY"], &Vec::from_iter(rows.iter().map(cells)));
        }
    }
    if layout.lag_max_ms().is_some() && rows.iter().any(|row| row.awaits_standby) {
        say("the bound rests in each recovered group until its standby has caught up");
    }
    losses.iter().for_each(|loss| say(described(loss)));
    findings.iter().for_each(|finding| say(format_args!("warning: {}", finding.text)));
}

fn summary(Sites { active, standby, lag_max_ms, .. }: &Sites, standbys: usize) -> String {
    let bound = match lag_max_ms {
        0 => "none".to_owned(),
        millis => humantime::format_duration(Duration::from_millis(*millis)).to_string(),
    };
    format!(
        "site {active} is active, and site {standby} is the standby (standbys: {standbys}, bound on the lag: {bound})"
    )
}

fn cells(row: &StandbyRow) -> Vec<String> {
    let names = |nodes: &[String]| if nodes.is_empty() { "-".to_owned() } else { nodes.join(", ") };
    let lag = match row.lag() {
        None => "-".to_owned(),
        Some(lag) if lag.refuses_sends => format!("{lag}, refuses sends"),
        Some(lag) => lag.to_string(),
    };
    vec![row.group.clone(), names(&row.voters), names(&row.standbys), lag, size(row.missing_bytes)]
}

fn described(loss: &LossRow) -> String {
    let recovery = format!("the recovery of {} at {} UTC", loss.group, moment::written(loss.at_ms.cast_signed()));
    let node = match (&loss.node, loss.is_exact) {
        (Some(node), _) => node,
        (None, true) => return format!("{recovery} has lost no message"),
        (None, false) => return format!("{recovery}: the loss is unknown until an old node returns"),
    };
    let least = if loss.is_exact { "" } else { "at least " };
    let mut text = format!("{recovery} has lost {least}{} messages", grouped(loss.messages));
    if let Some(file) = &loss.file {
        text += &format!(": {file} on node {node}");
    }
    if let Some(file) = &loss.undecided_file {
        text += &format!(", and {} undecided transactions: {file} on node {node}", grouped(loss.undecided));
    }
    text
}

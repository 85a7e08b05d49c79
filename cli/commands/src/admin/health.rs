//! `ledgermq admin health`: prints "all is well" or the problems found. It also serves as the
//! health check in container images, which have no shell.
//!
//! A problem is an error if clients are not served; the command then fails. It is a warning if
//! clients are served but the cluster is degraded. With `--all-members`, a member that does not do
//! its part is an error too.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_admin::health::{Findings, StatefulSet};
use ledgermq_admin::placement;
use ledgermq_admin::problem::Problem;
use ledgermq_net::wait::Wait;
use serde_json::json;

use super::revision::RevisionArgs;
use super::session::Session;
use super::wording::described;
use crate::probe::http_get;
use crate::terminal::{note, say};

/// Arguments of `admin health`.
#[derive(Debug, Clone, Args)]
pub(super) struct HealthArgs {
    /// Check only the node or name server whose HTTP endpoint (`http_listen`) is at this address.
    /// Intended for container health checks
    #[arg(value_parser = parse_address)]
    pub(super) node: Option<String>,
    /// Also fail unless every replica of every Raft group runs and has caught up. Check this before
    /// you stop a node
    #[arg(long, conflicts_with = "node")]
    all_members: bool,
    /// Repeat the check until it passes, for at most this time, such as 90s or 5m
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "node")]
    wait: Option<Duration>,
    /// Succeed without a check if this file does not exist. Intended for deployment tools that run
    /// the check before the first installation too
    #[arg(long, value_name = "FILE", env = "LEDGERMQ_ONLY_IF_EXISTS", conflicts_with = "node")]
    only_if_exists: Option<PathBuf>,
    /// Also fail if a pod of this Kubernetes StatefulSet beyond the first COUNT holds a replica.
    /// Check this before you shrink the StatefulSet
    #[arg(long, value_name = "NAME=COUNT", env = "LEDGERMQ_KEPT_PODS", value_parser = parse_pods)]
    #[arg(conflicts_with = "node")]
    kept_pods: Option<StatefulSet>,
    #[command(flatten)]
    revision: RevisionArgs,
}

fn parse_pods(text: &str) -> Result<StatefulSet, &'static str> {
    let pods = text
        .split_once('=')
        .and_then(|(name, size)| Some(StatefulSet { name: name.to_owned(), size: size.parse().ok()? }));
    pods.ok_or("expected NAME=COUNT, for example mq-ledgermq=3")
}

fn parse_address(text: &str) -> Result<String, &'static str> {
    let is_address = text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    is_address.then(|| text.to_owned()).ok_or("expected HOST:PORT, for example 127.0.0.1:5557")
}

pub(super) fn parse_time(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().map(Duration::from_secs).ok();
    seconds.or_else(|| humantime::parse_duration(text).ok()).ok_or("expected a time, such as 90s or 5m")
}

/// Like [`parse_time`], for an option that counts seconds.
pub(super) fn whole_seconds(text: &str) -> Result<u64, &'static str> {
    parse_time(text).map(|time| time.as_secs())
}

/// Fails unless the node reports on `/readyz` that its groups have a leader and that it takes part
/// in them.
pub(super) async fn check_node(node: &str) -> Result<()> {
    match http_get(node, "/readyz").await {
        Ok((200, _)) => Ok(()),
        Ok((503, why)) => bail!("the node at {node} is not ready:\n{}", why.trim_end()),
        Err(error) if !matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::ConnectionReset) => {
            bail!("the node at {node} does not answer: {error}")
        }
        _ => bail!("there is no health page at {node}: use the address `http_listen` of the node's broker.toml"),
    }
}

/// Checks the cluster, unless `--only-if-exists` or `--revision-file` says that no check is needed.
pub(super) async fn check_cluster(session: &Session, args: &HealthArgs) -> Result<()> {
    if let Some(file) = &args.only_if_exists
        && !file.try_exists().with_context(|| format!("cannot look for {}", file.display()))?
    {
        note(format_args!("nothing is checked, because {} does not exist", file.display()));
        return Ok(());
    }
    args.revision.once(report(session, args)).await
}

/// Prints the warnings, and fails unless each group has a serving leader and, if asked, all its
/// members.
async fn report(session: &Session, args: &HealthArgs) -> Result<()> {
    // Each check asks every node and name server, so the checks are rarer than other looks.
    let mut wait = Wait::up_to(args.wait.unwrap_or_default(), "a healthy cluster").every(Duration::from_secs(1));
    let mut noted = Vec::new();
    let texts = |problems: &[Problem]| problems.iter().map(described).collect::<Vec<_>>();
    let findings = loop {
        let mut findings = Findings::examine(&session.cluster.checkup, args.all_members).await?;
        args.kept_pods.iter().for_each(|pods| findings.judge_shrinking(pods));
        if findings.errors.is_empty() || wait.is_over() {
            break findings;
        }
        let errors = texts(&findings.errors);
        for error in errors.iter().filter(|error| !noted.contains(*error)) {
            note(format_args!("waiting: {error}"));
        }
        noted = errors;
        if wait.pause().await.is_err() {
            break findings;
        }
    };
    let Findings { errors, warnings, has_all_members, groups, replicas, overview, .. } = findings;
    let standby = overview.as_ref().and_then(|it| Some((&it.layout.sites.as_ref()?.standby, placement::site_lag(it)?)));
    let (errors, warnings) = (texts(&errors), texts(&warnings));
    if session.json {
        say(json!({
            "healthy": errors.is_empty(),
            "allMembers": has_all_members,
            "errors": errors,
            "warnings": warnings,
            "standbyLagMs": standby.map(|(_, lag)| lag.ms),
        }));
    } else if errors.is_empty() && warnings.is_empty() {
        let namesrvs = session.cluster.namesrvs.len();
        say(format_args!("all is well (Raft groups: {groups}, replicas: {replicas}, name servers: {namesrvs})"));
    } else {
        warnings.iter().for_each(|warning| say(format_args!("warning: {warning}")));
        if errors.is_empty() {
            say("each Raft group has a leader that serves");
        }
    }
    if let Some((site, lag)) = standby.filter(|_| !session.json) {
        say(format_args!("the standby site {site} is {lag} behind"));
    }
    ensure!(errors.is_empty(), "the cluster is not healthy:\n  {}", errors.join("\n  "));
    Ok(())
}

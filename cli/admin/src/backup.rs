//! Asks whether the Raft groups can be restored from their backups, and to which times.

use std::collections::BTreeMap;
use std::time::Duration;

use ledgermq_client::{Admin, CallError, ClientConfig};
pub use ledgermq_protocol::backup::{BackupQuery, BackupReport, DatedReport};
use ledgermq_protocol::backup::{MAX_DAMAGED, TakeOver};

use crate::cluster::Cluster;
use crate::error::Result;
use crate::nodes;

/// Time limit of one request, for which a leader lists and reads its store.
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);

/// How much a check reads. Each depth includes the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// The leaders list the objects.
    Names,
    /// The leaders read the objects of the backup.
    Backup,
    /// The leaders read the objects of the topics' history.
    History,
}

/// Returns `config` with the time limits that [`check`] needs.
pub fn patient(config: ClientConfig) -> ClientConfig {
    config.with_attempt_timeout(CHECK_TIMEOUT).with_deadline(CHECK_TIMEOUT).with_attempts_max(10)
}

/// Returns the report of each broker name. `admin` has a [`patient`] config. A Raft group that
/// gives no report has that as its problem.
pub async fn check(cluster: &Cluster, admin: &Admin, depth: Depth) -> Result<BTreeMap<String, DatedReport>> {
    let mut reports = BTreeMap::new();
    for name in cluster.broker_names().await? {
        let report = match check_group(admin, &name, depth).await {
            Ok(report) => report,
            Err(error) if error.is_denied() => return Err(error.into()),
            Err(error) => {
                let problem = format!("no leader has answered ({error}): `ledgermq restore --dry-run` needs none");
                DatedReport::new(BackupReport { problems: vec![problem], ..BackupReport::default() }, None)
            }
        };
        reports.insert(name, report);
    }
    Ok(reports)
}

/// Makes the cluster the owner of its store. Returns the number of its Raft groups.
pub async fn take_over(cluster: &Cluster, admin: &Admin) -> Result<usize> {
    // Several clusters may share the name servers.
    let mut by_cluster = BTreeMap::<_, TakeOver>::new();
    for name in cluster.all_broker_names().await? {
        let (_, status) = nodes::leader(&cluster.admin, &name).await?;
        by_cluster.entry(status.birth.map(|birth| birth.cluster_id)).or_default().groups.insert(name, status.group);
    }
    for owners in by_cluster.values() {
        if let Some(first) = owners.groups.keys().next() {
            admin.take_store_over(first, owners).await?;
        }
    }
    Ok(by_cluster.values().map(|owners| owners.groups.len()).sum())
}

async fn check_group(admin: &Admin, name: &str, depth: Depth) -> Result<DatedReport, CallError> {
    let verify = depth != Depth::Names;
    let mut dated = admin.check_backup_dated(name, &BackupQuery { verify, ..BackupQuery::default() }).await?;
    while let Some(next) = &dated.report.next {
        dated = admin.check_backup_dated(name, next).await?;
    }
    let report = &mut dated.report;
    // A copy never has a checkpoint. Another group without one has reported its problem already.
    let can_read_history = report.checkpoints > 0 || report.is_copy;
    let all_packs = BackupQuery { history_pos: Some(u64::MAX), ..BackupQuery::default() };
    let mut next = (depth == Depth::History && can_read_history).then_some(all_packs);
    while let Some(query) = next {
        if report.problems.len() >= MAX_DAMAGED {
            report.problems.push("there are too many problems, so the older history is not verified".to_owned());
            break;
        }
        let page = admin.check_backup(name, &query).await.unwrap_or_else(|error| BackupReport {
            problems: vec![format!("the history is not verified to its end ({error}): run the command again")],
            ..BackupReport::default()
        });
        report.problems.extend(page.problems);
        next = page.next;
    }
    Ok(dated)
}

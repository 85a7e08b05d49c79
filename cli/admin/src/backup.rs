//! Asks whether the Raft groups can be restored from their backups, and to which times.

use std::collections::BTreeMap;
use std::time::Duration;

use ledgermq_client::{Admin, CallError, ClientConfig};
use ledgermq_protocol::backup::MAX_DAMAGED;
pub use ledgermq_protocol::backup::{BackupQuery, BackupReport};

use crate::cluster::Cluster;
use crate::error::Result;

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
pub async fn check(cluster: &Cluster, admin: &Admin, depth: Depth) -> Result<BTreeMap<String, BackupReport>> {
    let mut reports = BTreeMap::new();
    for name in cluster.broker_names().await? {
        let report = match check_group(admin, &name, depth).await {
            Ok(report) => report,
            Err(error) if error.is_denied() => return Err(error.into()),
            Err(error) => {
                let problem = format!("no leader has answered ({error}): `ledgermq restore --dry-run` needs none");
                BackupReport { problems: vec![problem], ..BackupReport::default() }
            }
        };
        reports.insert(name, report);
    }
    Ok(reports)
}

async fn check_group(admin: &Admin, name: &str, depth: Depth) -> Result<BackupReport, CallError> {
    let verify = depth != Depth::Names;
    let mut report = admin.check_backup(name, &BackupQuery { verify, ..BackupQuery::default() }).await?;
    while let Some(next) = &report.next {
        report = admin.check_backup(name, next).await?;
    }
    // A copy never has a checkpoint. Another group without one has reported its problem already.
    let can_read_history = report.checkpoints > 0 || report.is_copy;
    let all_packs = BackupQuery { history_pos: Some(u64::MAX), ..BackupQuery::default() };
    let mut next = Some(all_packs).filter(|_| depth == Depth::History && can_read_history);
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
    Ok(report)
}

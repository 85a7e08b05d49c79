//! Asks whether the Raft groups can be restored from their backups, and to which times.

use std::collections::BTreeMap;
use std::time::Duration;

use ledgermq_client::{Admin, CallError, ClientConfig};
pub use ledgermq_protocol::backup::{BackupQuery, BackupReport};

use crate::cluster::Cluster;
use crate::error::Result;

/// Time limit of one request, for which a leader lists and reads its store.
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns `config` with the time limits that [`check`] needs.
pub fn patient(config: ClientConfig) -> ClientConfig {
    config.with_attempt_timeout(CHECK_TIMEOUT).with_deadline(CHECK_TIMEOUT).with_attempts_max(10)
}

/// Returns the report of each broker name. With `verify`, the leaders read every object. `admin`
/// has a [`patient`] config. A Raft group that gives no report has that as its problem.
pub async fn check(cluster: &Cluster, admin: &Admin, verify: bool) -> Result<BTreeMap<String, BackupReport>> {
    let mut reports = BTreeMap::new();
    for name in cluster.broker_names().await? {
        let report = match check_group(admin, &name, verify).await {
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

async fn check_group(admin: &Admin, name: &str, verify: bool) -> Result<BackupReport, CallError> {
    let mut report = admin.check_backup(name, &BackupQuery { verify, ..BackupQuery::default() }).await?;
    while let Some(next) = &report.next {
        report = admin.check_backup(name, next).await?;
    }
    Ok(report)
}

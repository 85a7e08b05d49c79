//! Asks whether a Raft group can be restored from its backup.

use ledgermq_protocol::backup::{BackupQuery, BackupReport};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;

use super::Admin;
use crate::error::CallError;

impl Admin {
    /// Checks the backup of a broker name. The broker reads its store meanwhile, so give the client
    /// an attempt timeout of some minutes. LedgerMQ 0.3.0 and later only.
    ///
    /// # Errors
    /// [`CallError`] if the broker name has no leader, or the user lacks the right.
    pub async fn check_backup(&self, broker_name: &str, query: &BackupQuery) -> Result<BackupReport, CallError> {
        let request = RemotingCommand::request(code::LEDGER_BACKUP_CHECK, 0).with_body(query.to_json());
        self.query_body(broker_name, &request).await
    }
}

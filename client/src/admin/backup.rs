//! Asks whether a Raft group can be restored from its backup.

use ledgermq_protocol::backup::{BackupQuery, BackupReport, DatedReport, TakeOver};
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
        Ok(self.check_backup_dated(broker_name, query).await?.report)
    }

    /// Like [`Self::check_backup`], and also says when the backup was last verified.
    ///
    /// # Errors
    /// [`CallError`] if the broker name has no leader, or the user lacks the right.
    pub async fn check_backup_dated(&self, broker_name: &str, query: &BackupQuery) -> Result<DatedReport, CallError> {
        let request = RemotingCommand::request(code::LEDGER_BACKUP_CHECK, 0).with_body(query.to_json());
        self.query_body(broker_name, &request).await
    }

    /// Asks the leader of a broker name to make its cluster the owner of the store. Returns the
    /// owners. LedgerMQ 0.4.0 and later only.
    ///
    /// # Errors
    /// [`CallError`] if the cluster is a copy, another owner still runs, or the store fails.
    pub async fn take_store_over(&self, broker_name: &str, owners: &TakeOver) -> Result<TakeOver, CallError> {
        let request = RemotingCommand::request(code::LEDGER_BACKUP_TAKE_OVER, 0).with_body(owners.to_json());
        self.query_body(broker_name, &request).await
    }

    /// Gives up the messages of a broker name that a restore has left in the store for an
    /// extraction. LedgerMQ 0.4.0 and later only.
    ///
    /// # Errors
    /// [`CallError`] if the broker name has no leader, or the user lacks the right.
    pub async fn drop_stranded(&self, broker_name: &str) -> Result<(), CallError> {
        self.query_leader(broker_name, &RemotingCommand::request(code::LEDGER_DROP_STRANDED, 0)).await.map(drop)
    }
}

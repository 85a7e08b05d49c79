//! Checks the data format levels in a data folder. The check only reads and runs before any group
//! is opened, so a refused start changes no file.

use std::sync::Arc;

use ledgermq_bootstrap::config::BrokerConfig;
use ledgermq_dledger::NodeError;
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::{MetaError, MetaFile};
use ledgermq_state::store::RocksKv;

use super::StartError;

/// Refuses a group whose data format level needs a newer release, and an applied state whose level
/// is higher than that of its meta file.
pub(super) fn check(config: &BrokerConfig) -> Result<(), StartError> {
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    for group in &config.groups {
        let dir = config.data_dir.join(&group.name);
        let meta = match MetaFile::peek(&fs, &dir) {
            Ok(meta) => meta,
            Err(error @ (MetaError::Newer { .. } | MetaError::Unsupported { .. })) => {
                return Err(NodeError::Open(error.into()).into());
            }
            // Only the data format level is checked here. Other errors are reported when the Raft
            // group is opened.
            Err(_) => continue,
        };
        let (path, meta_level) = (dir.join(format!("gen-{}", meta.generation)), meta.format.level);
        if let Some(state_level) = RocksKv::peek_level(&path.join("kv")).filter(|level| *level > meta_level) {
            return Err(StartError::MixedLevels { path, state_level, meta_level });
        }
    }
    Ok(())
}

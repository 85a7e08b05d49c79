//! Lets `admin raft unsafe-recover` open the replicas of a stopped node.

use anyhow::Result;
use ledgermq_bootstrap::config::{BrokerConfig, GroupConfig};
use ledgermq_commands::admin::Salvage;
use ledgermq_dledger::salvage::{Recovered, Survivor};
use ledgermq_node::salvage;
use uuid::Uuid;

/// The replicas in a node's data folder.
pub(crate) struct StoredReplicas;

impl Salvage for StoredReplicas {
    fn survivor(&self, config: &BrokerConfig, group: &GroupConfig) -> Result<Survivor> {
        Ok(salvage::survivor(config, group)?)
    }

    fn recover(&self, config: &BrokerConfig, group: &GroupConfig, new_id: Uuid, is_copy: bool) -> Result<Recovered> {
        Ok(salvage::unsafe_recover(config, group, new_id, is_copy)?)
    }
}

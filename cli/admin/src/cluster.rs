//! The clients through which this crate reaches one cluster, as one user.

use std::collections::BTreeMap;

use ledgermq_client::{Admin, Client, ClientConfig, ConfigError};
use ledgermq_protocol::route::BrokerData;

use crate::checkup::Checkup;
use crate::error::{Error, Result};

/// The clients of one cluster. All act with the user and the TLS settings of one config.
pub struct Cluster {
    /// Creates producers and consumers.
    pub client: Client,
    /// Sends single admin requests.
    pub admin: Admin,
    /// Asks servers that may be down, with a short timeout.
    pub checkup: Checkup,
    /// The addresses of the name servers.
    pub namesrvs: Vec<String>,
}

impl Cluster {
    /// Creates the clients. Call it inside a tokio runtime.
    pub fn new(config: &ClientConfig) -> Result<Cluster, ConfigError> {
        let client = Client::new(config.clone())?;
        Ok(Cluster { admin: client.admin(), checkup: Checkup::new(config)?, client, namesrvs: config.namesrvs.clone() })
    }

    /// Returns all broker names with their members. Fails if there are none, because an empty
    /// result would look like a cluster without data.
    pub async fn brokers(&self) -> Result<BTreeMap<String, BrokerData>> {
        let brokers = self.admin.cluster().await?.broker_addr_table;
        if brokers.is_empty() { Err(Error::NoBroker) } else { Ok(brokers) }
    }

    /// Returns all broker names, sorted. Fails if there are none.
    pub async fn broker_names(&self) -> Result<Vec<String>> {
        Ok(self.brokers().await?.into_keys().collect())
    }
}

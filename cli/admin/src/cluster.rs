//! The clients through which this crate reaches one cluster, as one user.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_client::{Admin, Client, ClientConfig, ConfigError};
use ledgermq_protocol::route::BrokerData;

use crate::catalogue;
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

    /// Like [`Self::broker_names`], with the unlisted Raft groups. A change must not skip those.
    pub async fn all_broker_names(&self) -> Result<Vec<String>> {
        let mut names = BTreeSet::from_iter(self.broker_names().await?);
        names.extend(self.known_groups(None).await);
        Ok(names.into_iter().collect())
    }

    /// Returns the Raft groups that may have `topic`, but that the name server does not list. That
    /// happens while it starts or is cut off, and while all replicas of a group are down.
    pub(crate) async fn unlisted_holders(&self, topic: &str) -> Vec<String> {
        let Ok(listed) = self.brokers().await else { return Vec::new() };
        self.known_groups(Some(topic)).await.into_iter().filter(|name| !listed.contains_key(name)).collect()
    }

    /// Returns the Raft groups that the nodes know, or those of them that may have `topic`. Returns
    /// none if no node can tell.
    pub(crate) async fn known_groups(&self, topic: Option<&str>) -> Vec<String> {
        let Ok(survey) = catalogue::survey(self, topic.map(str::to_owned).as_slice()).await else { return Vec::new() };
        // The catalogue has no copies of a retry or dead-letter topic.
        let copies = topic.and_then(|topic| survey.copies_of(topic)).unwrap_or_default();
        survey.groups().filter(|name| copies.is_empty() || copies.contains_key(*name)).cloned().collect()
    }
}

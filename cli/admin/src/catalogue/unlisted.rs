//! Finds the Raft groups that a name server does not list.

use std::collections::BTreeSet;

use super::survey;
use crate::cluster::Cluster;
use crate::error::Result;

impl Cluster {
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
        let Ok(survey) = survey(self, topic.map(str::to_owned).as_slice()).await else { return Vec::new() };
        // The catalogue has no copies of a retry or dead-letter topic.
        let copies = topic.and_then(|topic| survey.copies_of(topic)).unwrap_or_default();
        survey.groups().filter(|name| copies.is_empty() || copies.contains_key(*name)).cloned().collect()
    }
}

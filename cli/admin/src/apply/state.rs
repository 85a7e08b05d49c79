//! The present state of a cluster. A few requests read all of it, however many topics there are.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_protocol::acl::{Quota, QuotaSubject, UserInfo};
use ledgermq_protocol::names;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::TopicConfig;
use ledgermq_security::PolicyType;

use super::description::{Rights, canonical};
use super::error::ApplyError;
use crate::catalogue::{self, Entry, Item, Survey, Value};
use crate::cluster::Cluster;
use crate::error::Result;
use crate::{rights, settings};

/// A topic's settings, by broker name.
pub(super) type Copies = BTreeMap<String, TopicConfig>;

/// The cluster without what belongs to the system.
#[derive(Debug, Clone)]
pub(super) struct State {
    pub(super) survey: Survey,
    pub(super) settings: BTreeMap<String, Shared<String>>,
    /// No topic is without a copy.
    pub(super) topics: BTreeMap<String, Copies>,
    pub(super) consumer_groups: BTreeMap<String, Shared<SubscriptionGroupConfig>>,
    pub(super) users: BTreeMap<String, UserInfo>,
    pub(super) rights: BTreeMap<String, Rights>,
    pub(super) quotas: BTreeMap<QuotaSubject, Quota>,
    /// The topics that are named after the cluster or a Raft group.
    pub(super) system_topics: BTreeSet<String>,
    /// The `retention_ms` of each Raft group that is up and has no store. No topic outlasts it.
    pub(super) log_retentions_ms: BTreeMap<String, u64>,
}

/// A value that all Raft groups should share.
#[derive(Debug, Clone, Default)]
pub(super) struct Shared<T> {
    /// The cluster's value.
    pub(super) common: Option<T>,
    /// The Raft groups that differ from it, by broker name.
    pub(super) own: BTreeMap<String, Option<T>>,
}

impl<T> Shared<T> {
    fn of(entry: &Entry, groups: &BTreeSet<String>, read: impl Fn(&Value) -> Option<T>) -> Self {
        let differing = groups.iter().filter(|group| entry.value_in(group) != entry.common());
        let own = differing.map(|group| (group.clone(), entry.value_in(group).and_then(&read))).collect();
        Shared { common: entry.common().and_then(&read), own }
    }

    /// Returns the cluster's value, or else that of any Raft group.
    pub(super) fn any(&self) -> Option<&T> {
        self.common.as_ref().or_else(|| self.own.values().flatten().next())
    }

    /// Returns the cluster's value, and then each differing one with its broker name.
    pub(super) fn all(&self) -> impl Iterator<Item = (Option<&str>, Option<&T>)> {
        let own = self.own.iter().map(|(group, value)| (Some(group.as_str()), value.as_ref()));
        std::iter::once((None, self.common.as_ref())).chain(own)
    }
}

impl State {
    /// Reads the settings, the topics and the consumer groups.
    pub(super) async fn read(cluster: &Cluster) -> Result<State, ApplyError> {
        match catalogue::entries(cluster).await {
            Ok((survey, entries)) if survey.checks_orders() => Ok(State::of(survey, entries)),
            Ok(_) => Err(ApplyError::LevelTooLow),
            // An older node does not know the request.
            Err(error) => match catalogue::survey(cluster, &[]).await {
                Ok(survey) if !survey.checks_orders() => Err(ApplyError::LevelTooLow),
                _ => Err(error.into()),
            },
        }
    }

    pub(super) fn of(survey: Survey, entries: BTreeMap<Item, Entry>) -> State {
        let groups = &survey.up | &survey.down;
        let mut state = State {
            survey,
            settings: BTreeMap::new(),
            topics: BTreeMap::new(),
            consumer_groups: BTreeMap::new(),
            users: BTreeMap::new(),
            rights: BTreeMap::new(),
            quotas: BTreeMap::new(),
            system_topics: groups.clone(),
            log_retentions_ms: BTreeMap::new(),
        };
        for (item, entry) in entries {
            match item {
                Item::Setting(key) => {
                    let text = |value: &Value| if let Value::Setting(text) = value { Some(text.clone()) } else { None };
                    state.settings.insert(key, Shared::of(&entry, &groups, text));
                }
                Item::ConsumerGroup(name) if !names::is_system_group(&name) => {
                    let config = |value: &Value| match value {
                        Value::ConsumerGroup(config) => Some((**config).clone()),
                        _ => None,
                    };
                    state.consumer_groups.insert(name, Shared::of(&entry, &groups, config));
                }
                Item::Topic(name) if !names::is_system_topic(&name) && !names::is_group_topic(&name) => {
                    state.topics.insert(name, entry.topics());
                }
                _ => {}
            }
        }
        // The entry of a deleted item stays for a while.
        state.topics.retain(|_, copies| !copies.is_empty());
        state.consumer_groups.retain(|_, group| group.any().is_some());
        state
    }

    /// Reads what limits the names and the retentions of topics.
    pub(super) async fn read_limits(&mut self, cluster: &Cluster) -> Result<()> {
        for broker in cluster.brokers().await?.into_values() {
            self.system_topics.extend([names::reply_topic(&broker.cluster), broker.cluster]);
        }
        for group in &self.survey.up {
            let settings = settings::of_group(cluster, group).await?;
            if !settings.keys().any(|key| key.starts_with("store.")) {
                let ms = settings.get("retention_ms").and_then(|ms| ms.parse().ok());
                self.log_retentions_ms.extend(ms.map(|ms| (group.clone(), ms)));
            }
        }
        Ok(())
    }

    pub(super) async fn read_users(&mut self, cluster: &Cluster) -> Result<()> {
        self.users = cluster.admin.users().await?.into_iter().map(|user| (user.username.clone(), user)).collect();
        for right in rights::list(cluster, None).await? {
            let policy = PolicyType::from_word(&right.policy_type).unwrap_or(PolicyType::Custom);
            let key = (policy, right.entry.resource.clone());
            self.rights.entry(right.user).or_default().insert(key, canonical(right.entry));
        }
        Ok(())
    }

    pub(super) async fn read_quotas(&mut self, cluster: &Cluster) -> Result<()> {
        self.quotas = cluster.admin.quotas().await?.into_iter().map(|quota| (quota.subject.clone(), quota)).collect();
        Ok(())
    }
}

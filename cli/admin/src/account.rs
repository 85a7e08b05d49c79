//! A consumer group's accounts, summed over all Raft groups, and an operator's changes to them.

use std::collections::BTreeMap;

use ledgermq_protocol::account::AccountChange;
pub use ledgermq_protocol::account::{Account, AccountAction, Cause, Missed};
use ledgermq_protocol::names;

use crate::census::{self, GroupDetails, Partial};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// The accounts of one consumer group.
#[derive(Debug, Clone, Default)]
pub struct Books {
    /// One account for each topic, sorted by name. The records are sorted by queue and offset.
    pub accounts: Vec<Account>,
    /// The latest upgrade before which a Raft group has counted no losses, in ms since 1970.
    pub since_ms: Option<u64>,
    /// The Raft groups' restores and recoveries. Their lost messages are in no topic's account.
    pub interruptions: Vec<ledgermq_protocol::census::Interruption>,
    /// The Raft groups that count no losses yet, because they are below format level 4.
    pub uncounting: Vec<String>,
    /// The Raft groups that have not responded. Their messages are in no account.
    pub silent: Vec<String>,
    /// The Raft groups that have an account in each topic.
    holders: BTreeMap<String, Vec<String>>,
}

impl Books {
    /// Asks all Raft groups. With a `topic`, the other topics are left out.
    pub async fn read(cluster: &Cluster, group: &str, topic: Option<&str>) -> Result<Books> {
        Ok(Books::of(&census::group(cluster, group).await?).limited_to(topic))
    }

    /// Like [`Self::read`], but fails unless all Raft groups respond. A change must reach them all.
    pub async fn read_all(cluster: &Cluster, group: &str, topic: Option<&str>) -> Result<Books> {
        let details = census::group(cluster, group).await?;
        let unheard = details.unheard(cluster.known_groups(None).await.iter());
        if unheard.is_empty() {
            Ok(Books::of(&details).limited_to(topic))
        } else {
            Err(Error::AccountIncomplete(unheard))
        }
    }

    fn limited_to(mut self, topic: Option<&str>) -> Books {
        self.accounts.retain(|account| topic.is_none_or(|topic| account.topic == topic));
        self
    }

    /// Sums the responses of the Raft groups up.
    pub fn of(details: &Partial<BTreeMap<String, GroupDetails>>) -> Books {
        let mut books = Books { silent: details.silent.keys().cloned().collect(), ..Books::default() };
        let mut sums: BTreeMap<String, Account> = BTreeMap::new();
        for (broker_name, details) in &details.known {
            books.since_ms = books.since_ms.max(details.counts_since_ms.filter(|ms| *ms > 0));
            books.uncounting.extend(details.counts_since_ms.is_none().then(|| broker_name.clone()));
            books.interruptions.extend(details.interruptions.iter().cloned());
            for account in &details.accounts {
                books.holders.entry(account.topic.clone()).or_default().push(broker_name.clone());
                match sums.get_mut(&account.topic) {
                    Some(sum) => sum.add(account.clone()),
                    None => drop(sums.insert(account.topic.clone(), account.clone())),
                }
            }
        }
        books.holders.values_mut().for_each(Vec::dedup);
        // Every group has an account in its retry topic, which says nothing before the first retry.
        books.accounts = sums.into_values().filter(|it| it.stored > 0 || !names::is_group_topic(&it.topic)).collect();
        for account in &mut books.accounts {
            account.records.sort_by(|a, b| (&a.broker_name, a.queue, a.first).cmp(&(&b.broker_name, b.queue, b.first)));
        }
        books
    }

    /// Changes the group's account in a topic, in each Raft group that has one.
    pub async fn change(&self, cluster: &Cluster, group: &str, topic: &str, action: AccountAction) -> Result<()> {
        let change = AccountChange { group: group.to_owned(), topic: topic.to_owned(), action };
        for broker_name in self.holders.get(topic).into_iter().flatten() {
            cluster.admin.change_account(broker_name, &change).await?;
        }
        Ok(())
    }
}

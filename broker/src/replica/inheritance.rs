//! The name servers that the cluster has inherited from RocketMQ (docs/internals/link.md).
//!
//! A promoted Raft group reports them in its row of the catalogue, so every other group learns of
//! them. A client that asks those name servers would otherwise miss the other groups' queues.

use std::collections::BTreeSet;

use ledgermq_catalogue::{Inheritance, Rows};
use ledgermq_protocol::link::{LinkState, Stage};
use ledgermq_protocol::names;

use super::Replica;
use super::catalogue::StoredRows;

impl Replica {
    /// Returns what this Raft group's own link has inherited, until `admin link finish`.
    pub fn own_inheritance(&self) -> Option<Inheritance> {
        let link = self.promoted_link().filter(|link| !link.inherited_namesrvs().is_empty() && !self.is_copy())?;
        Some(Inheritance { source_names: link.progress.relay?.source_names, namesrvs: link.progress.source })
    }

    /// Returns the inherited name servers at which this Raft group registers.
    pub fn inherited_namesrvs(&self) -> BTreeSet<String> {
        let inherited = self.inheritances();
        let closed = self.closed_namesrvs(&inherited);
        inherited.into_iter().flat_map(|it| it.namesrvs).filter(|namesrv| !closed.contains(namesrv)).collect()
    }

    /// Whether this Raft group takes its broker name from the brokers that hold it at the inherited
    /// name servers.
    pub fn is_heir(&self) -> bool {
        let Some(link) = self.promoted_link() else { return false };
        self.inheritances().iter().flat_map(|it| &it.namesrvs).any(|namesrv| link.progress.source.contains(namesrv))
    }

    /// Describes the queues that the clients of the inherited name servers miss, for `admin
    /// health`.
    pub(crate) fn inheritance_problem(&self) -> Option<String> {
        let closed = Vec::from_iter(self.closed_namesrvs(&self.inheritances()));
        if closed.is_empty() || self.tables().is_mirror() {
            return None;
        }
        let topic = self
            .tables()
            .topics()
            .into_iter()
            .find(|topic| self.is_catalogued(topic.name()) && !names::is_system_topic(topic.name()))?;
        Some(format!(
            "consumers that ask RocketMQ's name servers {} miss this Raft group's queues, as those of topic {}, \
             because a broker of RocketMQ may have the name {}: give them LedgerMQ's name servers, or take the topics \
             out of this group with `ledgermq admin topic leave`",
            closed.join(";"),
            topic.name(),
            self.identity().broker_name,
        ))
    }

    fn promoted_link(&self) -> Option<LinkState> {
        self.tables().link().filter(|link| link.stage() == Stage::Promoted).map(|link| link.state())
    }

    fn inheritances(&self) -> Vec<Inheritance> {
        // RocketMQ's name servers would give the original's clients to a copy.
        if self.is_copy() {
            return Vec::new();
        }
        // The group's own row may be older than its link.
        let (rows, own) = (StoredRows(self.tables()), &self.identity().broker_name);
        let others = rows.groups().into_iter().filter(|group| group != own);
        others.filter_map(|group| rows.group_row(&group)?.inheritance).chain(self.own_inheritance()).collect()
    }

    /// Returns the name servers at which a broker of RocketMQ owns this Raft group's name. The
    /// group would otherwise take that broker's clients whenever the broker restarts.
    fn closed_namesrvs(&self, inherited: &[Inheritance]) -> BTreeSet<String> {
        let moved_from = self.promoted_link().map(|link| link.progress.source).unwrap_or_default();
        let is_closed = |it: &&Inheritance| {
            // Release 0.3.0 records no names, so any name may be taken.
            (it.source_names.is_empty() || it.source_names.contains(&self.identity().broker_name))
                && !it.namesrvs.iter().any(|namesrv| moved_from.contains(namesrv))
        };
        inherited.iter().filter(is_closed).flat_map(|it| it.namesrvs.clone()).collect()
    }
}

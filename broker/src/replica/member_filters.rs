//! The filters of a consumer group whose members filter a topic differently. Popping members share
//! one offset, so a pop must not pass a message that only another member wants.
//!
//! ```text
//! heartbeats, gRPC reports --> the leader's cohorts --> SetMemberFilters in the log
//!                                      |                         |
//!                                      +--> the filters that a pop respects <--+
//! ```
//! The cohorts tell of a new member at once. The stored filters outlast the leader, which is the
//! only replica that knows the gRPC members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use ledgermq_state::command::{MemberFilter, SetMemberFilters};
use ledgermq_state::filter::Filter;
use ledgermq_state::tables::{GroupTopic, TopicKey};

use super::Replica;

impl Replica {
    /// Returns the filters of a consumer group's present and awaited members for a pop with the
    /// filter `own`. Returns an empty list if the members agree.
    pub(crate) fn member_filters(&self, group: &str, topic: &TopicKey, own: &Arc<Filter>) -> Vec<Arc<Filter>> {
        let mut filters = Vec::new();
        self.clients.consumers.each_subscription(group, &topic.name, |wanted, _| {
            filters.extend(wanted.filter.as_ref().ok().cloned());
        });
        if let Some(stored) = self.tables().member_filters(group, topic) {
            // A pop keeps its filter in use. After a node's death, a gRPC client may receive for
            // minutes before it tells its subscriptions again.
            let used = std::slice::from_ref(own);
            filters.extend(self.clients.filter_uses.note(&stored, used, self.role().term, Instant::now()));
        }
        if filters.windows(2).all(|pair| pair[0] == pair[1]) {
            filters.clear();
        }
        filters
    }

    /// Returns the commands that bring the stored filters up to date. Only the leader calls this.
    pub fn changed_member_filters(&self, now: Instant) -> Vec<SetMemberFilters> {
        let tables = self.tables();
        let mut all: BTreeMap<_, _> =
            tables.all_member_filters().into_iter().map(|(key, set)| (key, Some(set))).collect();
        self.clients.filter_uses.retain(|key| all.contains_key(key));
        for (group, topic) in self.clients.consumers.differently_filtered() {
            if let Some(topic) = tables.topic(&topic).filter(|_| tables.group(&group).is_some()) {
                all.entry(GroupTopic { group: group.into(), topic: topic.key().clone() }).or_default();
            }
        }
        let changed = all.iter().filter_map(|(key, stored)| {
            let filters = self.filters_to_store(key, stored.as_ref(), now);
            let is_changed = filters != stored.as_ref().map_or(&[][..], |stored| &stored.filters[..]);
            is_changed.then(|| SetMemberFilters {
                group: key.group.to_string(),
                topic: key.topic.name.to_string(),
                incarnation: key.topic.incarnation,
                filters,
            })
        });
        changed.collect()
    }

    /// Returns the filters of the cohorts and the stored filters that are still awaited, sorted.
    /// Returns an empty list unless there are several.
    fn filters_to_store(
        &self,
        key: &GroupTopic,
        stored: Option<&Arc<SetMemberFilters>>,
        now: Instant,
    ) -> Vec<MemberFilter> {
        let (mut filters, mut used) = (BTreeSet::new(), Vec::new());
        self.clients.consumers.each_subscription(&key.group, &key.topic.name, |wanted, is_live| {
            let Ok(filter) = &wanted.filter else { return };
            filters.insert(MemberFilter { is_sql: filter.sql().is_some(), expression: wanted.expression.clone() });
            used.extend(is_live.then(|| Arc::clone(filter)));
        });
        if let Some(stored) = stored {
            let (uses, term) = (&self.clients.filter_uses, self.role().term);
            if !used.is_empty() {
                uses.note(stored, &used, term, now);
            }
            let overdue = uses.overdue(key, term);
            filters.extend(stored.filters.iter().filter(|filter| !overdue.contains(filter)).cloned());
        }
        if filters.len() > 1 { filters.into_iter().collect() } else { Vec::new() }
    }
}

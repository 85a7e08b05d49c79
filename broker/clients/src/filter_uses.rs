//! When the stored filters of consumer groups were last in use, as the leader has seen it.
//!
//! A stored filter is awaited until its consumer group has run for `ABSENCE_MAX` without it. The
//! wait begins anew under a new leader, and once after the whole consumer group has been offline.
//! Further outages only interrupt the wait. Otherwise it would never end for a group of short jobs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_protocol::heartbeat::{TYPE_SQL92, TYPE_TAG};
use ledgermq_state::command::{MemberFilter, SetMemberFilters};
use ledgermq_state::filter::Filter;
use ledgermq_state::tables::GroupTopic;
use parking_lot::Mutex;

use super::group::ABSENCE_MAX;

/// Time without a member and without a pop after which a consumer group counts as offline.
const OFFLINE_MIN: Duration = Duration::from_secs(60);

/// The last uses of the stored filters, by consumer group and topic.
#[derive(Debug, Default)]
pub struct FilterUses(Mutex<BTreeMap<GroupTopic, TopicUses>>);

#[derive(Debug)]
struct TopicUses {
    /// The Raft term in which the uses were seen.
    term: u64,
    /// When the consumer group last had a member or a pop for the topic.
    active_at: Instant,
    stored: Arc<SetMemberFilters>,
    /// One entry for each filter of `stored` that compiles.
    filters: Vec<FilterUse>,
}

#[derive(Debug, Clone)]
struct FilterUse {
    text: MemberFilter,
    compiled: Arc<Filter>,
    /// The begin of the wait. It moves forward by the time for which the group is offline.
    used_at: Instant,
    /// Whether an outage of the consumer group has made the wait begin anew since the last use.
    has_begun_anew: bool,
}

impl FilterUse {
    fn is_overdue(&self, active_at: Instant) -> bool {
        active_at.saturating_duration_since(self.used_at) > ABSENCE_MAX
    }
}

impl FilterUses {
    /// Records that a consumer group is active in a topic, with the filters `used`. Returns the
    /// stored filters that are still awaited, compiled.
    pub fn note(
        &self,
        stored: &Arc<SetMemberFilters>,
        used: &[Arc<Filter>],
        term: u64,
        now: Instant,
    ) -> Vec<Arc<Filter>> {
        let mut all = self.0.lock();
        let uses = all.entry(GroupTopic::of_filters(stored)).or_insert_with(|| TopicUses {
            term,
            active_at: now,
            stored: Arc::clone(stored),
            filters: compiled(stored, &[], now),
        });
        if !Arc::ptr_eq(&uses.stored, stored) {
            (uses.filters, uses.stored) = (compiled(stored, &uses.filters, now), Arc::clone(stored));
        }
        let (is_new_term, idle) = (uses.term != term, now.saturating_duration_since(uses.active_at));
        (uses.term, uses.active_at) = (term, now.max(uses.active_at));
        for filter in &mut uses.filters {
            let latest = now.max(filter.used_at);
            if is_new_term || used.contains(&filter.compiled) {
                (filter.used_at, filter.has_begun_anew) = (latest, false);
            } else if idle > OFFLINE_MIN {
                filter.used_at = if filter.has_begun_anew { latest.min(filter.used_at + idle) } else { latest };
                filter.has_begun_anew = true;
            }
        }
        // An overdue filter stays stored if the filters that replace it are too long for the log.
        let active_at = uses.active_at;
        let awaited = uses.filters.iter().filter(|filter| !filter.is_overdue(active_at));
        awaited.map(|filter| Arc::clone(&filter.compiled)).collect()
    }

    /// Returns the stored filters that are no longer awaited.
    pub fn overdue(&self, key: &GroupTopic, term: u64) -> Vec<MemberFilter> {
        let all = self.0.lock();
        let Some(uses) = all.get(key).filter(|uses| uses.term == term) else { return Vec::new() };
        uses.filters
            .iter()
            .filter(|filter| filter.is_overdue(uses.active_at))
            .map(|filter| filter.text.clone())
            .collect()
    }

    /// Forgets the uses of all consumer groups and topics except those that `keeps` selects.
    pub fn retain(&self, keeps: impl Fn(&GroupTopic) -> bool) {
        self.0.lock().retain(|key, _| keeps(key));
    }
}

/// Compiles the stored filters. A filter in `known` keeps its last use, and any other counts as
/// used `now`.
fn compiled(stored: &SetMemberFilters, known: &[FilterUse], now: Instant) -> Vec<FilterUse> {
    let compile = |text: &MemberFilter| {
        let filter = Filter::parse(if text.is_sql { TYPE_SQL92 } else { TYPE_TAG }, &text.expression).ok()?;
        Some(FilterUse { text: text.clone(), compiled: Arc::new(filter), used_at: now, has_begun_anew: false })
    };
    let of = |text: &MemberFilter| known.iter().find(|it| it.text == *text).cloned().or_else(|| compile(text));
    stored.filters.iter().filter_map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A filter must be awaited for two minutes in which its consumer group runs under one leader.
    /// Otherwise the first member to return from an outage would skip the others' backlog.
    #[test]
    fn a_filter_is_awaited_while_the_others_run_for_two_minutes() {
        let filters = ["A", "B"].map(|tag| MemberFilter { is_sql: false, expression: tag.into() }).to_vec();
        let stored = Arc::new(SetMemberFilters { group: "g".into(), topic: "T".into(), incarnation: 1, filters });
        let (uses, start) = (FilterUses::default(), Instant::now());
        let overdue_after = |term, seconds: &[u64]| {
            let key = GroupTopic::of_filters(&stored);
            for second in seconds {
                let used = [Arc::new(Filter::parse(TYPE_TAG, "A").unwrap())];
                let awaited = uses.note(&stored, &used, term, start + Duration::from_secs(*second));
                assert_eq!(awaited.len() + uses.overdue(&key, term).len(), 2);
            }
            uses.overdue(&key, term)
        };
        assert_eq!(overdue_after(1, &[0, 60, 120]), []);
        assert_eq!(overdue_after(1, &[3_600, 3_660, 3_720]), [], "the whole group was offline");
        assert_eq!(overdue_after(3, &[3_730, 3_790, 3_850]), [], "another replica has led in between");
        assert_eq!(overdue_after(3, &[3_851]), stored.filters[1..]);

        assert_eq!(overdue_after(5, &[4_000, 4_050, 5_000, 5_050, 6_000, 6_050, 7_000]), [], "jobs of 50 s each");
        assert_eq!(overdue_after(5, &[7_021]), stored.filters[1..], "the jobs have run for two minutes in all");
    }
}

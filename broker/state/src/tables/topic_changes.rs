//! The names of recently changed topics, so that a name server registration need not compare all
//! topics.

use std::collections::VecDeque;
use std::sync::Arc;

/// Number of recent topic changes that are remembered. A reader that lags further behind must read
/// all topics.
const NAMES_MAX: usize = 4_096;

/// An in-memory journal of topic changes, numbered from the start of the process.
#[derive(Debug, Default)]
pub struct TopicChanges {
    names: VecDeque<Arc<str>>,
    next: u64,
}

impl TopicChanges {
    /// Records that a topic was created, changed or deleted. The tables must already show the
    /// change.
    pub(super) fn note(&mut self, name: &Arc<str>) {
        if self.names.len() == NAMES_MAX {
            self.names.pop_front();
        }
        self.names.push_back(Arc::clone(name));
        self.next += 1;
    }

    /// Records that any topic may have changed.
    pub(super) fn note_all(&mut self) {
        self.names.clear();
        self.next += 1;
    }

    /// Returns the sequence number that the next topic change gets.
    pub fn next_number(&self) -> u64 {
        self.next
    }

    /// Returns the topics of change `number` and all later changes; `None` if some of those are no
    /// longer kept.
    pub fn since(&self, number: u64) -> Option<Vec<Arc<str>>> {
        let first = self.names.len().checked_sub((self.next - number) as usize)?;
        Some(self.names.range(first..).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader of the topic changes gets exactly those since its last read, or `None` if it lags
    /// too far. Otherwise a name server registration would miss a topic or always send all.
    #[test]
    fn a_reader_gets_exactly_the_new_names_or_none() {
        let mut changes = TopicChanges::default();
        (0..NAMES_MAX).for_each(|n| changes.note(&n.to_string().into()));
        assert_eq!(changes.since(0).unwrap().len(), NAMES_MAX);
        let seen = changes.next_number();
        changes.note(&"new".into());
        assert_eq!(changes.since(seen), Some(vec!["new".into()]));
        assert_eq!(changes.since(0), None);
        let seen = changes.next_number();
        assert_eq!(changes.since(seen), Some(Vec::new()));
        changes.note_all();
        assert_eq!(changes.since(seen), None);
    }
}

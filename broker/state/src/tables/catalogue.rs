//! A Raft group's copy of the catalogue: rows by key, and by the number of their last change.
//!
//! Every operation costs time for the rows that it changes or returns, not for the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use crate::command::{CatalogueHead, NumberedRow, SetCatalogue};

/// Number of deletions that the catalogue remembers. A group that has missed more copies all rows.
pub const TOMBSTONES_MAX: usize = 4_096;

/// A row of the catalogue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatalogueRow {
    /// The row's value.
    pub value: Bytes,
    /// The version of the value.
    pub version: RowVersion,
}

/// The version of a row. Of two copies of a row, the one with the greater version is newer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowVersion {
    /// The catalogue's epoch. It is 0 for a row that a running copy has yet to replace.
    pub epoch: u64,
    /// The number of the row's last change.
    pub number: u64,
}

/// A row or a tombstone, as the group stores it.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct StoredRow {
    /// The [`CatalogueHead::round`] in which the row was stored.
    #[prost(uint64, tag = "1")]
    round: u64,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(bytes = "bytes", optional, tag = "3")]
    value: Option<Bytes>,
}

/// What one command does to a copy.
#[derive(Debug, Clone)]
pub struct CatalogueChange {
    pub(crate) head: Arc<CatalogueHead>,
    /// The rows to store, in order. `None` removes a key without a tombstone.
    pub(crate) rows: Vec<(Arc<str>, Option<StoredRow>)>,
}

/// A row's round, number and key.
type Place = (u64, u64, Arc<str>);

/// One copy of the catalogue.
#[derive(Debug, Default)]
pub struct Catalogue {
    head: Option<Arc<CatalogueHead>>,
    rows: BTreeMap<Arc<str>, StoredRow>,
    /// The places of all entries of `rows`.
    places: BTreeSet<Place>,
    /// The places of the entries without a value.
    tombstones: BTreeSet<Place>,
}

impl Catalogue {
    /// Returns the head, or `None` if the group has no catalogue yet.
    pub fn head(&self) -> Option<&Arc<CatalogueHead>> {
        self.head.as_ref()
    }

    /// Returns the row with this key.
    pub fn row(&self, key: &str) -> Option<CatalogueRow> {
        let (head, row) = (self.head.as_ref()?, self.rows.get(key)?);
        let epoch = if row.round == head.round { head.epoch } else { 0 };
        Some(CatalogueRow { value: row.value.clone()?, version: RowVersion { epoch, number: row.number } })
    }

    /// Returns the number of a row's last change, which may be its deletion. A row without a
    /// tombstone may be among the forgotten deletions.
    pub fn number_of(&self, key: &str) -> u64 {
        self.rows.get(key).map_or_else(|| self.head.as_ref().map_or(0, |head| head.forgotten), |row| row.number)
    }

    /// Returns the rows whose keys sort after `key`.
    pub fn rows_after<'a>(&'a self, key: &'a str) -> impl Iterator<Item = (&'a Arc<str>, &'a Bytes)> {
        let rows = self.rows.range::<str, _>((Bound::Excluded(key), Bound::Unbounded));
        rows.filter_map(|(key, row)| Some((key, row.value.as_ref()?)))
    }

    /// Returns the number of rows.
    pub fn row_count(&self) -> usize {
        self.rows.len() - self.tombstones.len()
    }

    /// Returns the sorted keys of the rows that begin with `prefix`.
    pub fn keys_under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        let rows = self.rows.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        rows.take_while(move |(key, _)| key.starts_with(prefix))
            .filter(|(_, row)| row.value.is_some())
            .map(|(key, _)| key)
    }

    /// Returns the keys that were changed or deleted after the change `number`, oldest first.
    pub fn keys_after(&self, number: u64) -> impl Iterator<Item = &Arc<str>> {
        let round = self.head.as_ref().map_or(0, |head| head.round);
        self.places.range((round, number.saturating_add(1), Arc::from(""))..).map(|(_, _, key)| key)
    }

    /// Returns the next rows for the group whose copy is at `before`, or `None` if this copy is not
    /// ahead. The page ends with the row that reaches `bytes`.
    pub fn page_for(&self, before: Option<CatalogueHead>, bytes: usize) -> Option<SetCatalogue> {
        let own = self.head.as_deref().filter(|own| own.is_ahead_of(before.as_ref()))?;
        let mut head = own.clone();
        let can_go_on = |other: &&CatalogueHead| {
            own.cmp_history(other).is_eq() && own.forgotten <= other.number.max(other.forgotten)
        };
        (head.number, head.forgotten, head.round) = match before.as_ref().filter(can_go_on) {
            Some(other) => (other.number, other.forgotten.max(own.forgotten), other.round),
            // A copy of all rows needs no deletion that happened before it began.
            None => (0, own.number, before.as_ref().map_or(0, |other| other.round.saturating_add(1))),
        };
        let (mut rows, mut keys, mut used) = (Vec::new(), self.keys_after(head.number).peekable(), 0);
        while let Some(key) = keys.next_if(|_| used < bytes) {
            let StoredRow { number, value, .. } = self.rows[key].clone();
            let row = NumberedRow { key: key.to_string(), number, value };
            (used, head.number) = (used + row.encoded_len(), number);
            rows.push(row);
        }
        head.is_whole = keys.peek().is_none();
        if head.is_whole {
            head.number = own.number;
        }
        Some(SetCatalogue { before, head, rows })
    }

    /// Numbers changes of rows, as the ordering group. Returns `None` without a catalogue.
    pub fn numbered(&self, changes: Vec<(String, Option<Bytes>)>) -> Option<SetCatalogue> {
        let before = self.head.as_deref()?;
        let numbered = changes.into_iter().zip(before.number + 1..);
        let rows: Vec<_> = numbered.map(|((key, value), number)| NumberedRow { key, number, value }).collect();
        let deleted: Vec<_> = rows.iter().filter(|row| row.value.is_none()).map(|row| row.number).collect();
        let surplus = (self.tombstones.len() + deleted.len()).saturating_sub(TOMBSTONES_MAX);
        let oldest = self.tombstones.iter().map(|(_, number, _)| *number).chain(deleted).take(surplus);
        let forgotten = oldest.fold(before.forgotten, u64::max);
        let head = CatalogueHead { number: before.number + rows.len() as u64, forgotten, ..before.clone() };
        Some(SetCatalogue { before: Some(before.clone()), head, rows })
    }

    /// Applies a command, and returns what it has changed.
    pub(crate) fn apply(&mut self, set: SetCatalogue) -> Option<CatalogueChange> {
        if self.head.as_deref() != set.before.as_ref() {
            return None;
        }
        let CatalogueHead { round, forgotten, is_whole, .. } = set.head;
        let stored = |row: NumberedRow| {
            // A slice of the frame would keep the log's whole read buffer in memory.
            let value = row.value.as_deref().map(Bytes::copy_from_slice);
            (Arc::from(row.key), Some(StoredRow { round, number: row.number, value }))
        };
        let mut change = CatalogueChange { head: Arc::new(set.head), rows: set.rows.into_iter().map(stored).collect() };
        self.take(&change);
        let outdated = self.places.iter().take_while(|place| is_whole && place.0 < round);
        let old = self.tombstones.iter().take_while(|place| (place.0, place.1) <= (round, forgotten));
        for key in outdated.chain(old).map(|(_, _, key)| Arc::clone(key)).collect::<Vec<_>>() {
            self.store(&key, None);
            change.rows.push((key, None));
        }
        Some(change)
    }

    /// Repeats a change that [`Self::apply`] has made to another copy.
    pub(crate) fn take(&mut self, change: &CatalogueChange) {
        change.rows.iter().for_each(|(key, row)| self.store(key, row.clone()));
        self.head = Some(Arc::clone(&change.head));
    }

    fn store(&mut self, key: &Arc<str>, row: Option<StoredRow>) {
        let place = |row: &StoredRow| (row.round, row.number, Arc::clone(key));
        if let Some(former) = self.rows.remove(key) {
            self.places.remove(&place(&former));
            self.tombstones.remove(&place(&former));
        }
        let Some(row) = row else { return };
        self.places.insert(place(&row));
        if row.value.is_none() {
            self.tombstones.insert(place(&row));
        }
        self.rows.insert(Arc::clone(key), row);
    }

    /// Returns all rows and tombstones, sorted by key.
    pub(crate) fn stored(&self) -> impl Iterator<Item = (&Arc<str>, &StoredRow)> {
        self.rows.iter()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn founded(ordering_group: &str, born_ms: u64) -> Catalogue {
        let ordering_group = ordering_group.to_owned();
        let head = CatalogueHead { epoch: 1, born_ms, ordering_group, is_whole: true, ..CatalogueHead::default() };
        let mut catalogue = Catalogue::default();
        catalogue.apply(SetCatalogue { before: None, head, rows: Vec::new() });
        catalogue
    }

    fn edit(catalogue: &mut Catalogue, key: impl ToString, value: Option<u8>) {
        let set = catalogue.numbered(vec![(key.to_string(), value.map(|value| vec![value].into()))]);
        catalogue.apply(set.unwrap()).unwrap();
    }

    /// Copies one page, and returns the number of its rows.
    fn copy(from: &Catalogue, to: &mut Catalogue, bytes: usize) -> Option<usize> {
        let page = from.page_for(to.head.as_deref().cloned(), bytes)?;
        let rows = page.rows.len();
        to.apply(page).map(|_| rows)
    }

    fn contents(catalogue: &Catalogue) -> Vec<(Arc<str>, Option<CatalogueRow>)> {
        catalogue.keys_under("").map(|key| (Arc::clone(key), catalogue.row(key))).collect()
    }

    /// A change of one row must not send the others again, and deletions must not pile up.
    #[test]
    fn only_changes_travel_and_tombstones_are_bounded() {
        let (mut source, mut near, mut far) = (founded("a", 1), Catalogue::default(), Catalogue::default());
        (0..=TOMBSTONES_MAX + 1).for_each(|key| edit(&mut source, key, Some(0)));
        copy(&source, &mut near, usize::MAX);
        copy(&source, &mut far, usize::MAX);
        for key in 0..=TOMBSTONES_MAX {
            edit(&mut source, key, None);
            assert_eq!(copy(&source, &mut near, usize::MAX), Some(1));
        }
        assert_eq!((source.tombstones.len(), near.tombstones.len()), (TOMBSTONES_MAX, TOMBSTONES_MAX));
        while copy(&near, &mut far, 1_000).is_some() {}
        assert_eq!((contents(&far), far.row_count()), (contents(&source), 1), "a forgotten deletion arrives too");
    }

    /// A new group that has founded a catalogue by mistake must not replace the cluster's. While it
    /// copies, its readers must still find their rows.
    #[test]
    fn the_older_history_replaces_the_younger() {
        let (mut old, mut young) = (founded("b", 1), founded("a", 2));
        ["x", "layout"].iter().for_each(|key| edit(&mut old, key, Some(1)));
        ["y", "z", "layout"].iter().for_each(|key| edit(&mut young, key, Some(2)));
        assert_eq!(copy(&young, &mut old, 1), None);
        assert_eq!(copy(&old, &mut young, 1), Some(1));
        assert!(young.row("layout").unwrap().version < old.row("layout").unwrap().version);
        assert_eq!(copy(&young, &mut Catalogue::default(), 1), None, "half a copy is no source");
        assert_eq!(copy(&old, &mut young, 1), Some(1));
        assert_eq!(contents(&young), contents(&old));
    }

    proptest! {
        /// Pages from any group, in any order and between any changes, must lead to the same rows.
        #[test]
        fn copies_converge(steps in prop::collection::vec((0..7_u8, 0..4_usize, 1..4_usize, 0..6_u8), 0..200)) {
            let mut copies = [founded("a", 1), founded("b", 2), Catalogue::default(), Catalogue::default()];
            edit(&mut copies[1], "stray", Some(0));
            for (kind, from, to, key) in steps {
                match kind {
                    0 | 1 => edit(&mut copies[0], key, Some(to as u8)),
                    2 => edit(&mut copies[0], key, None),
                    3 => {
                        let mut forget = copies[0].numbered(Vec::new()).unwrap();
                        forget.head.forgotten = forget.head.number;
                        copies[0].apply(forget);
                    }
                    _ => {
                        if let Ok([from, to]) = copies.get_disjoint_mut([from, to]) {
                            copy(from, to, usize::from(key) * 4 + 1);
                        }
                    }
                }
            }
            let [source, others @ ..] = &mut copies;
            for other in others {
                while copy(source, other, 1).is_some() {}
                prop_assert_eq!(contents(other), contents(source));
            }
        }
    }
}

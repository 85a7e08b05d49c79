//! One group's copy of the catalogue, in memory. It never forgets a deletion.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::rows::Rows;
use crate::version::Version;

#[derive(Debug, Clone, Default)]
pub(super) struct Copy {
    /// Each row with the number of its last change. `None` is a tombstone.
    rows: BTreeMap<String, (u64, Option<Bytes>)>,
    pub(super) number: u64,
}

impl Copy {
    pub(super) fn commit(&mut self, changes: Vec<(String, Option<Bytes>)>) {
        for (key, value) in changes {
            self.number += 1;
            self.rows.insert(key, (self.number, value));
        }
    }
}

impl Rows for Copy {
    fn get(&self, key: &str) -> Option<Bytes> {
        self.rows.get(key)?.1.clone()
    }

    fn keys_under(&self, prefix: &str) -> Vec<String> {
        let present = self.rows.iter().filter(|(key, (_, value))| key.starts_with(prefix) && value.is_some());
        present.map(|(key, _)| key.clone()).collect()
    }

    fn version(&self) -> Version {
        Version { epoch: 1, born_ms: 1, number: self.number }
    }

    fn number_of(&self, key: &str) -> u64 {
        self.rows.get(key).map_or(0, |(number, _)| *number)
    }
}

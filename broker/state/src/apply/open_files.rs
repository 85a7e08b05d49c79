//! A bounded number of open ConsumeQueue files, shared by apply and the readers.

use std::collections::HashMap;
use std::sync::Arc;

use ledgermq_dledger::fs::File;

use crate::tables::TopicKey;

type FileKey = (TopicKey, u32);

/// A cache of the most recently used files. An evicted file closes when its last reader drops it.
pub(super) struct OpenFiles {
    files: HashMap<FileKey, (Arc<dyn File>, u64)>,
    /// Counter that rises with each use of a cached file, so that the least recently used one can
    /// be found.
    clock: u64,
    max: usize,
}

impl OpenFiles {
    /// Creates a cache that keeps up to `max` files open. A `max` of 0 counts as 1.
    pub(super) fn new(max: usize) -> Self {
        OpenFiles { files: HashMap::new(), clock: 0, max: max.max(1) }
    }

    pub(super) fn get(&mut self, key: &FileKey) -> Option<Arc<dyn File>> {
        self.clock += 1;
        let (file, used) = self.files.get_mut(key)?;
        *used = self.clock;
        Some(file.clone())
    }

    pub(super) fn put(&mut self, key: FileKey, file: Arc<dyn File>) {
        if self.files.len() >= self.max {
            self.close_oldest();
        }
        self.files.insert(key, (file, self.clock));
    }

    /// Closes the least recently used eighth of the open files. Closing many at once makes the
    /// search for them rare.
    pub(super) fn close_oldest(&mut self) {
        if self.files.is_empty() {
            return;
        }
        let mut uses: Vec<u64> = self.files.values().map(|(_, used)| *used).collect();
        let nth = (self.max / 8).min(uses.len() - 1);
        let (_, &mut border, _) = uses.select_nth_unstable(nth);
        self.files.retain(|_, (_, used)| *used > border);
    }

    pub(super) fn close_topic(&mut self, topic: &TopicKey) {
        self.files.retain(|(of, _), _| of != topic);
    }

    pub(super) fn close_all(&mut self) {
        self.files.clear();
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.files.len()
    }
}

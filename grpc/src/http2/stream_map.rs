//! A small map from stream ids to values.

use std::collections::VecDeque;

/// A map whose ids are inserted in ascending order, as a client opens streams. Its memory follows
/// the number of entries, so a burst of calls leaves nothing behind on an idle connection.
pub struct StreamMap<T>(VecDeque<(u32, T)>);

impl<T> Default for StreamMap<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> StreamMap<T> {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the map has no entry.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds an entry.
    ///
    /// # Panics
    /// Panics unless `id` is higher than every id in the map.
    pub fn push(&mut self, id: u32, value: T) {
        assert!(self.0.back().is_none_or(|(last, _)| *last < id), "stream ids ascend");
        self.0.push_back((id, value));
    }

    /// Returns the value of a stream.
    pub fn get_mut(&mut self, id: u32) -> Option<&mut T> {
        let index = self.index(id)?;
        Some(&mut self.0[index].1)
    }

    /// Removes the value of a stream, and returns it.
    pub fn remove(&mut self, id: u32) -> Option<T> {
        let (_, value) = self.0.remove(self.index(id)?)?;
        if self.0.len() < self.0.capacity() / 8 {
            self.0.shrink_to(self.0.capacity() / 2);
        }
        Some(value)
    }

    /// Returns all entries in the order of their ids.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (u32, &mut T)> {
        self.0.iter_mut().map(|(id, value)| (*id, value))
    }

    fn index(&self, id: u32) -> Option<usize> {
        self.0.binary_search_by_key(&id, |(id, _)| *id).ok()
    }
}

//! A slab that grows without moving its values.

use std::ops::{Index, IndexMut};

/// Number of values in a chunk. Only the first chunk is ever copied, which takes under a millisecond.
const CHUNK: usize = 1 << 15;

/// Values with small integer ids. The id that was freed last is reused first. A free slot holds the default value.
#[derive(Debug, Default)]
pub(crate) struct Slots<T> {
    first: Vec<T>,
    rest: Vec<Vec<T>>,
    id_limit: u32,
    free: Vec<u32>,
}

impl<T: Default> Slots<T> {
    #[inline]
    pub(crate) fn insert(&mut self, value: T) -> u32 {
        if let Some(id) = self.free.pop() {
            self[id] = value;
            return id;
        }
        if self.id_limit > 0 && (self.id_limit as usize).is_multiple_of(CHUNK) {
            self.rest.push(Vec::with_capacity(CHUNK));
        }
        self.rest.last_mut().unwrap_or(&mut self.first).push(value);
        self.id_limit += 1;
        self.id_limit - 1
    }

    #[inline]
    pub(crate) fn remove(&mut self, id: u32) -> T {
        self.free.push(id);
        std::mem::take(&mut self[id])
    }

    /// Drops all but the later chunks, and returns those. Dropping millions of values at once would be a long pause.
    pub(crate) fn into_later_chunks(self) -> Vec<Vec<T>> {
        self.rest
    }

    /// Returns an exclusive upper bound for all ids.
    pub(crate) fn id_limit(&self) -> u32 {
        self.id_limit
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.free.len() == self.id_limit as usize
    }
}

impl<T> Index<u32> for Slots<T> {
    type Output = T;

    #[inline]
    fn index(&self, id: u32) -> &T {
        let id = id as usize;
        if id < self.first.len() { &self.first[id] } else { &self.rest[id / CHUNK - 1][id % CHUNK] }
    }
}

impl<T> IndexMut<u32> for Slots<T> {
    #[inline]
    fn index_mut(&mut self, id: u32) -> &mut T {
        let id = id as usize;
        if id < self.first.len() { &mut self.first[id] } else { &mut self.rest[id / CHUNK - 1][id % CHUNK] }
    }
}

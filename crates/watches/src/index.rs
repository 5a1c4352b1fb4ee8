//! A hash index that grows in small steps.

use hashbrown::HashTable;

/// A larger index is divided into shards. It is the capacity of a table with 2^14 buckets.
const MAX_UNDIVIDED: usize = 14_336;
/// A shard that grows rehashes only its own ids: 40,000 in an index of 10 million.
const SHARDS: usize = 256;

/// Finds ids by the hash of what they stand for.
#[derive(Debug, Default)]
pub(crate) struct HashIndex {
    /// Holds all ids while `shards` is empty.
    undivided: HashTable<u32>,
    shards: Vec<HashTable<u32>>,
}

impl HashIndex {
    #[inline]
    pub(crate) fn find(&self, hash: u64, is_match: impl Fn(u32) -> bool) -> Option<u32> {
        let table = if self.shards.is_empty() { &self.undivided } else { &self.shards[shard_of(hash)] };
        table.find(hash, |&id| is_match(id)).copied()
    }

    /// Inserts an id that is not in the index.
    #[inline]
    pub(crate) fn insert(&mut self, hash: u64, id: u32, hash_of: impl Fn(u32) -> u64) {
        if self.undivided.len() == MAX_UNDIVIDED {
            self.divide(&hash_of);
        }
        self.table_mut(hash).insert_unique(hash, id, |&id| hash_of(id));
    }

    #[inline]
    pub(crate) fn remove(&mut self, hash: u64, id: u32) {
        if let Ok(found) = self.table_mut(hash).find_entry(hash, |&other| other == id) {
            found.remove();
        }
    }

    #[cold]
    fn divide(&mut self, hash_of: &impl Fn(u32) -> u64) {
        self.shards.resize_with(SHARDS, || HashTable::with_capacity(MAX_UNDIVIDED / SHARDS));
        for id in std::mem::take(&mut self.undivided) {
            let hash = hash_of(id);
            self.table_mut(hash).insert_unique(hash, id, |&id| hash_of(id));
        }
    }

    #[inline]
    fn table_mut(&mut self, hash: u64) -> &mut HashTable<u32> {
        if self.shards.is_empty() { &mut self.undivided } else { &mut self.shards[shard_of(hash)] }
    }
}

/// Uses other bits than a table does, which takes the lowest and the seven highest.
fn shard_of(hash: u64) -> usize {
    (hash >> 40) as usize % SHARDS
}

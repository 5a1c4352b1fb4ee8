//! The index from a parent and a name to a znode.

use std::num::NonZeroU32;

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ZnodeId;

/// Many small tables, so that growing one of them never takes long.
pub(super) struct NameIndex {
    pub(super) tables: Vec<HashTable<u32>>,
    pub(super) seed: u64,
}

/// A multiple of 3, so that choosing a table needs no division.
pub(super) const TABLES: usize = 1023;
/// Tables up to this capacity are never shrunk.
pub(super) const MIN_SHRINK_CAPACITY: usize = 64;
/// Set in every tag. A table uses the seven bits above it, and is never large enough to use all below it.
const TAG_MARK: NonZeroU32 = NonZeroU32::new(1 << 24).expect("it is not 0");

/// The hash of a parent and a name.
#[derive(Clone, Copy)]
pub(super) struct Key {
    pub(super) table: usize,
    pub(super) tag: NonZeroU32,
}

impl Key {
    #[inline]
    pub(super) fn new(seed: u64, parent: u32, name: &[u8]) -> Key {
        let hash = xxh3_64_with_seed(name, seed ^ u64::from(parent).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        // The last table gets twice the share of the first. With equal shares, all would double at the same size of the tree.
        let fraction = hash >> 48;
        let table = (fraction * ((4 << 16) - fraction) * (TABLES as u64 / 3)) >> 32;
        Key { table: table as usize, tag: TAG_MARK | hash as u32 }
    }
}

/// The hash within a table, which uses the lowest and the highest bits.
#[inline]
pub(super) fn table_hash(tag: NonZeroU32) -> u64 {
    u64::from(tag.get()) << 32 | u64::from(tag.get())
}

impl NameIndex {
    pub(super) fn new(seed: u64) -> Self {
        NameIndex { tables: (0..TABLES).map(|_| HashTable::new()).collect(), seed }
    }

    #[inline]
    pub(super) fn key(&self, parent: u32, name: &[u8]) -> Key {
        Key::new(self.seed, parent, name)
    }

    #[inline]
    pub(super) fn find(&self, key: Key, is_it: impl Fn(u32) -> bool) -> Option<ZnodeId> {
        self.tables[key.table].find(table_hash(key.tag), |&id| is_it(id)).map(|&id| ZnodeId(id))
    }

    pub(super) fn insert(&mut self, key: Key, id: u32, tag_of: impl Fn(u32) -> NonZeroU32) {
        self.tables[key.table].insert_unique(table_hash(key.tag), id, |&id| table_hash(tag_of(id)));
    }

    pub(super) fn remove(&mut self, key: Key, id: u32, tag_of: impl Fn(u32) -> NonZeroU32) {
        let table = &mut self.tables[key.table];
        if let Ok(entry) = table.find_entry(table_hash(key.tag), |&other| other == id) {
            entry.remove();
        }
        if table.capacity() > MIN_SHRINK_CAPACITY && table.len() < table.capacity() / 8 {
            table.shrink_to(table.len() * 2, |&id| table_hash(tag_of(id)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_tables_get_twice_the_names_of_the_first() {
        let mut counts = [0_u32; TABLES];
        (0..400_000).for_each(|parent| counts[Key::new(1, parent, b"lock").table] += 1);
        let [first, last] = [&counts[..16], &counts[TABLES - 16..]].map(|tables| tables.iter().sum::<u32>());
        assert!((18..=22).contains(&(10 * last / first)) && !counts.contains(&0), "{first} {last}");
    }
}

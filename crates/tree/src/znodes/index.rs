//! The index from a parent and a name to a znode.

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ZnodeId;

/// (parent, name) to id, in many small tables: growing one of them never takes long.
pub(super) struct NameIndex {
    pub(super) tables: Vec<HashTable<u32>>,
    pub(super) seed: u64,
}

pub(super) const TABLES: usize = 1024;
/// Tables up to this capacity are never shrunk.
pub(super) const MIN_SHRINK_CAPACITY: usize = 64;

impl NameIndex {
    pub(super) fn new(seed: u64) -> Self {
        NameIndex { tables: (0..TABLES).map(|_| HashTable::new()).collect(), seed }
    }

    pub(super) fn find(&self, parent: u32, name: &str, is_it: impl Fn(u32) -> bool) -> Option<ZnodeId> {
        let hash = self.hash(parent, name);
        self.tables[table(hash)].find(hash, |&id| is_it(id)).map(|&id| ZnodeId(id))
    }

    pub(super) fn insert<'n>(
        &mut self,
        parent: u32,
        name: &str,
        id: u32,
        key: impl Fn(u32) -> (u32, &'n str),
    ) {
        let hash = self.hash(parent, name);
        let seed = self.seed;
        self.tables[table(hash)].insert_unique(hash, id, |&id| {
            let (parent, name) = key(id);
            name_hash(seed, parent, name)
        });
    }

    pub(super) fn remove<'n>(
        &mut self,
        parent: u32,
        name: &str,
        id: u32,
        key: impl Fn(u32) -> (u32, &'n str),
    ) {
        let hash = self.hash(parent, name);
        let seed = self.seed;
        let table = &mut self.tables[table(hash)];
        if let Ok(entry) = table.find_entry(hash, |&other| other == id) {
            entry.remove();
        }
        if table.capacity() > MIN_SHRINK_CAPACITY && table.len() < table.capacity() / 8 {
            table.shrink_to(table.len() * 2, |&id| {
                let (parent, name) = key(id);
                name_hash(seed, parent, name)
            });
        }
    }

    fn hash(&self, parent: u32, name: &str) -> u64 {
        name_hash(self.seed, parent, name)
    }
}

#[inline]
pub(super) fn name_hash(seed: u64, parent: u32, name: &str) -> u64 {
    xxh3_64_with_seed(name.as_bytes(), seed ^ u64::from(parent).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Middle bits choose the table: the table itself uses the lowest and the highest.
pub(super) fn table(hash: u64) -> usize {
    (hash >> 32) as usize % TABLES
}

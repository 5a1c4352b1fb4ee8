//! Fills an empty store from a snapshot, in jobs that can run in parallel.

use hashbrown::HashTable;

use super::index::{TABLES, name_hash, table};
use super::{CHUNK, Chunk, NONE, Owner, Znode, ZnodeId, ZnodeStore};
use crate::snapshot::{Executor, Job};

/// Minimum number of jobs that build the index of a large tree. Each fills its share of the tables, which then stays in
/// the processor's cache.
const INDEX_JOBS: usize = 8;
/// Chunks per job when parents are resolved.
const JOB_CHUNKS: usize = 16;

/// The reason why a znode cannot be linked. If several apply to one znode, the first is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkError {
    NoParent,
    EphemeralParent,
    SamePath,
}

impl ZnodeStore {
    /// Adds one unlinked znode per record, with consecutive ids. `decode` also returns a reference to the parent, which
    /// [`link_all`](Self::link_all) resolves. The store must have no other znodes than those added in this way.
    pub(crate) fn extend_unlinked<R: Sync>(
        &mut self,
        mut records: &[R],
        decode: impl Fn(&R) -> (Znode, Option<u32>) + Sync,
        executor: &dyn Executor,
    ) {
        let first = self.live / CHUNK;
        self.live += records.len();
        assert!(self.live + CHUNK < NONE as usize, "more than 2^32 - 1 znodes");
        self.chunks.resize_with(self.live.div_ceil(CHUNK), Chunk::new);
        let shares = self.chunks[first..].iter_mut().map(|chunk| {
            let share;
            (share, records) = records.split_at(records.len().min(CHUNK - chunk.live));
            (chunk, share)
        });
        executor.map(shares, |(chunk, share)| {
            chunk.slots.reserve_exact(CHUNK - chunk.live);
            for record in share {
                let (mut znode, parent) = decode(record);
                znode.links.parent = parent.unwrap_or(NONE);
                chunk.slots.push(Some(znode));
                chunk.free[chunk.live / 64] &= !(1 << (chunk.live % 64));
                chunk.live += 1;
            }
        });
    }

    /// Links every znode but the root to the parent that `resolve` finds, in the order of the ids.
    ///
    /// # Errors
    /// The defect of the first znode that has one. The store cannot be used afterwards.
    pub(crate) fn link_all(
        &mut self,
        resolve: impl Fn(u32) -> Option<ZnodeId> + Sync,
        executor: &dyn Executor,
    ) -> Result<(), LinkError> {
        if let Some(last) = self.chunks.last_mut() {
            last.is_non_full = true;
            self.non_full.push(self.chunks.len() as u32 - 1);
        }
        let (hashes, orphan) = self.resolve_parents(resolve, executor);

        // A small tree has a single job for the index.
        let parts = INDEX_JOBS.max(executor.threads()).min(self.live.div_ceil(CHUNK));
        let share = TABLES.div_ceil(parts);
        let mut tables = std::mem::take(&mut self.index.tables);
        let mut collisions = vec![Vec::new(); parts];
        let mut below_ephemeral = None;
        let mut jobs: Vec<Job> = vec![Box::new(|| below_ephemeral = self.link_siblings())];
        for (number, (tables, collisions)) in tables.chunks_mut(share).zip(&mut collisions).enumerate() {
            let hashes = &hashes;
            jobs.push(Box::new(move || *collisions = index_names(hashes, number * share, tables)));
        }
        executor.run(jobs);
        self.index.tables = tables;
        let duplicate = self.index_collisions(collisions.concat());

        let errors = [
            (orphan, LinkError::NoParent),
            (below_ephemeral, LinkError::EphemeralParent),
            (duplicate, LinkError::SamePath),
        ];
        let first = errors.into_iter().filter_map(|(id, error)| Some((id?, error))).min();
        first.map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Replaces the references to parents by their ids. Returns each znode's hash for the index, and the first znode
    /// without a parent. Such znodes become children of the root.
    fn resolve_parents(
        &mut self,
        resolve: impl Fn(u32) -> Option<ZnodeId> + Sync,
        executor: &dyn Executor,
    ) -> (Vec<u64>, Option<ZnodeId>) {
        const JOB: usize = JOB_CHUNKS * CHUNK;
        let (mut hashes, seed) = (vec![0; self.live], self.index.seed);
        let shares = self.chunks.chunks_mut(JOB_CHUNKS).zip(hashes.chunks_mut(JOB)).zip((0..).step_by(JOB));
        let orphans = executor.map(shares, |((chunks, hashes), first): (_, u32)| {
            let (mut orphan, mut last) = (None, (NONE, None));
            let znodes = chunks.iter_mut().flat_map(|chunk| chunk.slots.iter_mut().flatten());
            for ((znode, hash), id) in znodes.zip(hashes).zip(first..).filter(|&(_, id)| id != 0) {
                if last.0 != znode.links.parent {
                    last = (znode.links.parent, resolve(znode.links.parent));
                }
                orphan = orphan.or(last.1.is_none().then_some(ZnodeId(id)));
                znode.links.parent = last.1.unwrap_or(ZnodeId::ROOT).0;
                *hash = name_hash(seed, znode.links.parent, &znode.name);
            }
            orphan
        });
        (hashes, orphans.into_iter().flatten().next())
    }

    /// Builds the lists of children. Stops at the first child of an ephemeral znode, and returns it.
    fn link_siblings(&mut self) -> Option<ZnodeId> {
        (1..self.live as u32).map(ZnodeId).find(|&id| {
            let parent = ZnodeId(self.get(id).links.parent);
            self.append_child(parent, id);
            matches!(self.get(parent).meta.owner, Owner::Ephemeral(_))
        })
    }

    /// Indexes the znodes whose hash an earlier znode has. Stops at the first that has its path too, and returns it.
    fn index_collisions(&mut self, mut ids: Vec<ZnodeId>) -> Option<ZnodeId> {
        ids.sort_unstable();
        for id in ids {
            let znode = self.get(id);
            let parent = ZnodeId(znode.links.parent);
            if self.child(parent, &znode.name).is_some() {
                return Some(id);
            }
            self.index_name(parent, id);
        }
        None
    }
}

/// Fills `tables`, of which the first has the number `first`, without reading any znode. Returns the znodes that it has
/// left out because an earlier znode has the same hash.
fn index_names(hashes: &[u64], first: usize, tables: &mut [HashTable<u32>]) -> Vec<ZnodeId> {
    let hash_of = |&id: &u32| hashes[id as usize];
    tables.iter_mut().for_each(|table| table.reserve(hashes.len() / TABLES, hash_of));
    let mut collisions = Vec::new();
    for (&hash, id) in hashes.iter().zip(0..).skip(1) {
        let Some(table) = tables.get_mut(table(hash).wrapping_sub(first)) else { continue };
        if table.find(hash, |other| hash_of(other) == hash).is_some() {
            collisions.push(ZnodeId(id));
        } else {
            table.insert_unique(hash, id, hash_of);
        }
    }
    collisions
}

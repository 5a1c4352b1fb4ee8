//! Computes the derived data of a restored tree, in jobs that can run in parallel.

use std::ops::Range;

use ostler_types::threshold::scaled;

use super::Tree;
use crate::digest::{self, ContentHash, Sums};
use crate::quota::{QUOTA_ROOT, QuotaNode};
use crate::snapshot::Executor;
use crate::znodes::{Owner, ZnodeId, ZnodeStore, utf8};

/// Znodes per job.
const JOB_ZNODES: usize = 4_096;
/// Jobs per thread whose results are held at the same time.
const JOBS_PER_THREAD: usize = 64;
/// The results cover at most this fraction of the znodes, so that they add little to the memory of the tree.
const MIN_ROUNDS: usize = 16;

/// The contribution of a range of znodes to the derived data.
#[derive(Default)]
struct Derived {
    /// The hashes of the znodes that keep theirs.
    contents: Vec<(ZnodeId, ContentHash)>,
    sums: Sums,
    data_size: u64,
    /// Znodes that are not persistent.
    owned: Vec<(ZnodeId, Owner)>,
    quotas: Vec<String>,
    with_notable_counters: Vec<ZnodeId>,
}

impl Tree {
    /// Computes all data that depends on paths, for linked znodes with consecutive ids. Returns `None` if some are on a
    /// cycle, and so not below the root.
    pub(crate) fn derive_all(&mut self, executor: &dyn Executor) -> Option<()> {
        let (count, step) = (self.znodes.len(), scaled(JOB_ZNODES));
        let ranges: Vec<Range<usize>> = (0..count).step_by(step).map(|at| at..count.min(at + step)).collect();
        let jobs_per_thread = (ranges.len() / MIN_ROUNDS / executor.threads()).clamp(1, JOBS_PER_THREAD);
        for ranges in ranges.chunks(jobs_per_thread * executor.threads()) {
            let results = executor.map(ranges, |range| self.derive_range(range.clone()));
            for derived in results {
                let Derived { contents, sums, data_size, owned, quotas, with_notable_counters } = derived?;
                self.with_notable_counters.extend(with_notable_counters);
                contents.into_iter().for_each(|(id, content)| self.znodes.set_content(id, content));
                self.totals.sums.add(sums);
                self.totals.data_size += data_size;
                owned.into_iter().for_each(|(id, owner)| self.register_owner(id, owner));
                quotas.iter().for_each(|subtree| self.quotas.add(subtree));
            }
        }
        Some(())
    }

    fn derive_range(&self, range: Range<usize>) -> Option<Derived> {
        let mut derived = Derived::default();
        let mut paths = Paths::new(&self.znodes);
        for id in range.map(|id| ZnodeId(id as u32)) {
            let (znode, path) = (self.znodes.get(id), paths.of(id)?);
            let (meta, content) = (znode.meta(), digest::of_content(path, znode.data()));
            if !znode.is_packed() {
                derived.contents.push((id, content));
            }
            derived.sums.add(self.sums_of(&meta, content));
            derived.data_size += (path.len() + znode.data_len()) as u64;
            if meta.owner != Owner::Persistent {
                derived.owned.push((id, meta.owner));
            }
            if meta.has_notable_counter() {
                derived.with_notable_counters.push(id);
            }
            if path.starts_with(QUOTA_ROOT.as_bytes())
                && let Some(QuotaNode::Limits(subtree)) = QuotaNode::at(utf8(path))
            {
                derived.quotas.push(subtree.to_owned());
            }
        }
        Some(derived)
    }
}

/// Builds paths. That is fastest for a sibling or a child of the previous znode.
struct Paths<'z> {
    znodes: &'z ZnodeStore,
    /// The previous znode and its path. The root's is "".
    id: ZnodeId,
    path: Vec<u8>,
    names: Vec<&'z [u8]>,
}

impl<'z> Paths<'z> {
    fn new(znodes: &'z ZnodeStore) -> Paths<'z> {
        Paths { znodes, id: ZnodeId::ROOT, path: Vec::new(), names: Vec::new() }
    }

    /// Returns `None` if the znode's ancestors form a cycle.
    fn of(&mut self, id: ZnodeId) -> Option<&[u8]> {
        let previous = self.znodes.get(self.id);
        let mut at = id;
        let common = loop {
            if at == self.id {
                break self.path.len();
            }
            if Some(at) == previous.parent() {
                break self.path.len() - previous.name_bytes().len() - 1;
            }
            let znode = self.znodes.get(at);
            let Some(parent) = znode.parent() else { break 0 };
            if self.names.len() == self.znodes.len() {
                return None;
            }
            self.names.push(znode.name_bytes());
            at = parent;
        };
        self.path.truncate(common);
        while let Some(name) = self.names.pop() {
            self.path.push(b'/');
            self.path.extend_from_slice(name);
        }
        self.id = id;
        Some(&self.path)
    }
}

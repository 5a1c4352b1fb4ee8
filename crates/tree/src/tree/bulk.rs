//! Computes the derived data of a restored tree, in jobs that can run in parallel.

use std::ops::Range;

use ostler_types::threshold::scaled;

use super::Tree;
use crate::digest::{self, ContentHash, Sums};
use crate::quota::QuotaNode;
use crate::snapshot::Executor;
use crate::znodes::{Owner, ZnodeId, ZnodeStore};

/// Znodes per job.
const JOB_ZNODES: usize = 4_096;
/// Jobs per thread whose results are held at the same time.
const JOBS_PER_THREAD: usize = 8;

/// The contribution of a range of znodes to the derived data.
#[derive(Default)]
struct Derived {
    contents: Vec<ContentHash>,
    sums: Sums,
    data_size: u64,
    /// Znodes that are not persistent.
    owned: Vec<ZnodeId>,
    quotas: Vec<String>,
}

impl Tree {
    /// Computes all data that depends on paths, for linked znodes with consecutive ids. Returns `None` if some are on a
    /// cycle, and so not below the root.
    pub(crate) fn derive_all(&mut self, executor: &dyn Executor) -> Option<()> {
        let (count, step) = (self.znodes.len(), scaled(JOB_ZNODES));
        let ranges: Vec<Range<usize>> = (0..count).step_by(step).map(|at| at..count.min(at + step)).collect();
        for ranges in ranges.chunks(JOBS_PER_THREAD * executor.threads()) {
            let results = executor.map(ranges, |range| self.derive_range(range.clone()));
            for (range, derived) in ranges.iter().zip(results) {
                let Derived { contents, sums, data_size, owned, quotas } = derived?;
                for (id, content) in range.clone().zip(contents) {
                    self.znodes.edit(ZnodeId(id as u32), &self.acls).content = content;
                }
                self.sums.add(sums);
                self.data_size += data_size;
                owned.into_iter().for_each(|id| self.register_owner(id));
                quotas.iter().for_each(|subtree| self.quotas.add(subtree));
            }
        }
        Some(())
    }

    fn derive_range(&self, range: Range<usize>) -> Option<Derived> {
        let mut derived = Derived { contents: Vec::with_capacity(range.len()), ..Derived::default() };
        let mut paths = Paths::new(&self.znodes);
        for id in range.map(|id| ZnodeId(id as u32)) {
            let (znode, path) = (self.znodes.get(id), paths.of(id)?);
            let content = digest::of_content(path, znode.data.as_deref());
            derived.contents.push(content);
            derived.sums.add(digest::of_znode(&znode.meta, content, self.acls.hash(znode.meta.acl)));
            derived.data_size += (path.len() + znode.data_len()) as u64;
            if znode.meta.owner != Owner::Persistent {
                derived.owned.push(id);
            }
            if let Some(QuotaNode::Limits(subtree)) = QuotaNode::at(path) {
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
    path: String,
    names: Vec<&'z str>,
}

impl<'z> Paths<'z> {
    fn new(znodes: &'z ZnodeStore) -> Paths<'z> {
        Paths { znodes, id: ZnodeId::ROOT, path: String::new(), names: Vec::new() }
    }

    /// Returns `None` if the znode's ancestors form a cycle.
    fn of(&mut self, id: ZnodeId) -> Option<&str> {
        let previous = self.znodes.get(self.id);
        let mut at = id;
        let common = loop {
            if at == self.id {
                break self.path.len();
            }
            if Some(at) == previous.parent() {
                break self.path.len() - previous.name.len() - 1;
            }
            let znode = self.znodes.get(at);
            let Some(parent) = znode.parent() else { break 0 };
            if self.names.len() == self.znodes.len() {
                return None;
            }
            self.names.push(&znode.name);
            at = parent;
        };
        self.path.truncate(common);
        while let Some(name) = self.names.pop() {
            self.path.push('/');
            self.path.push_str(name);
        }
        self.id = id;
        Some(&self.path)
    }
}

//! Counts a subtree for the statistics of a new quota, or of one that a tenant adopts.

use crate::quota::{QUOTA_ROOT, QuotaNode, QuotaText, stats_path};
use crate::tenants::name_at;
use crate::tree::Tree;
use crate::znodes::{ZnodeId, ZnodeStore};

/// A count in progress. The subtree must not change before it is complete.
pub(crate) struct Recount {
    stats_path: String,
    stats: ZnodeId,
    /// The top of the subtree, and the next znode to count.
    walk: Option<(ZnodeId, ZnodeId)>,
    count: i64,
    bytes: i64,
}

/// Whether [`Tree::recount`] leaves the count to the caller of the operation.
#[derive(Default)]
pub(crate) enum Recounting {
    #[default]
    AtOnce,
    Deferred(Option<Recount>),
}

/// Whether a create or setData of `path` may count a subtree.
#[inline]
pub(crate) fn may_recount(path: &str) -> bool {
    path.starts_with("/zookeeper/")
        && (matches!(QuotaNode::at(path), Some(QuotaNode::Stats(_))) || name_at(path).is_some())
}

impl Tree {
    /// Fills new statistics: counts the subtree, its top included.
    pub(crate) fn recount(&mut self, subtree: &str) {
        let stats_path = stats_path(subtree);
        let Some(stats) = self.znodes.lookup(&stats_path) else { return };
        let walk = self.znodes.lookup(subtree).map(|top| (top, top));
        let mut recount = Recount { stats_path, stats, walk, count: 0, bytes: 0 };
        // The rest of the operation may change other statistics, which would change the count of a subtree that contains them.
        let has_statistics = subtree == "/zookeeper" || subtree.starts_with(QUOTA_ROOT);
        match &mut self.recounting {
            Recounting::Deferred(deferred) if !has_statistics => *deferred = Some(recount),
            _ => {
                recount.count_some(&self.znodes, usize::MAX);
                recount.store(self);
            }
        }
    }

    /// Returns the count that an operation has deferred, and stops deferring.
    pub(crate) fn take_recount(&mut self) -> Option<Recount> {
        match std::mem::take(&mut self.recounting) {
            Recounting::AtOnce => None,
            Recounting::Deferred(recount) => recount,
        }
    }
}

impl Recount {
    /// Counts up to `most` znodes, and returns whether there are more.
    pub(crate) fn count_some(&mut self, znodes: &ZnodeStore, most: usize) -> bool {
        for _ in 0..most {
            let Some((top, id)) = self.walk else { break };
            self.count += 1;
            self.bytes += znodes.get(id).data_len() as i64;
            self.walk = znodes.next_below(top, id).map(|next| (top, next));
        }
        self.walk.is_some()
    }

    /// Writes the complete count to the statistics.
    pub(crate) fn store(&self, tree: &mut Tree) {
        let used = QuotaText::new(self.count, self.bytes).format();
        tree.set_data(&self.stats_path, self.stats, Some(used.as_bytes()), |_| {});
    }
}

//! Divides the memory for the tree among the tenants while it is scarce.

use ostler_tree::{State, Tenant, Tenants};

#[derive(Debug, Default)]
pub struct MemoryShares {
    /// The largest size of the tree so far. The allocator keeps freed memory, so the tree can reach it again.
    peak_bytes: u64,
    /// The share of weight 1, while the tree has three quarters of the size that it can reach.
    share_bytes: Option<u64>,
}

impl MemoryShares {
    /// Updates the shares. The znodes outside all tenants have the weight 1.
    #[inline]
    pub fn refresh(&mut self, tenants: &Tenants, state: &State, headroom: impl FnOnce() -> u64) {
        self.share_bytes = None;
        if !tenants.is_empty() {
            let used = state.footprint();
            self.peak_bytes = self.peak_bytes.max(used);
            let capacity = used.saturating_add(headroom()).max(self.peak_bytes);
            self.share_bytes = (used > capacity / 4 * 3).then(|| capacity / (tenants.total_weight() + 1));
        }
    }

    #[inline]
    pub fn is_scarce(&self) -> bool {
        self.share_bytes.is_some()
    }

    pub fn is_exceeded_by(&self, tenant: &Tenant, state: &State) -> bool {
        let (znodes, bytes) = state.tenant_size(tenant);
        // A count of each tenant's unpacked znodes would slow down every write, and a mean would charge it for others.
        let used = state.min_footprint_of(znodes).saturating_add(bytes);
        self.share_bytes.is_some_and(|share| used > share * u64::from(tenant.weight))
    }
}

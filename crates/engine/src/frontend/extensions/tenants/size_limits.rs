//! Predicts whether a write would exceed the size limits of a tenant. Only apply can decide that, but a write that has entered the
//! log can no longer be [delayed](crate::frontend::limits::refusals).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ostler_tree::{State, Tenants};
use ostler_types::AuthId;
use ostler_types::time::{Millis, MonoTime};

use crate::frontend::request::write_request::WriteRequest;

/// A tenant is near a limit if less than an eighth is left, or less than this many znodes or bytes.
const MARGINS: (u64, u64) = (1_000, 4 << 20);
/// Interval between two scans of the tenants, plus a millisecond for each tenant.
const SCAN_MS: Millis = Millis(100);

/// The tenants that are near a size limit. The writes to all others need no prediction, and so no lock.
#[derive(Debug, Default)]
pub(super) struct NearLimits {
    names: BTreeSet<Arc<str>>,
    next_scan: MonoTime,
}

impl NearLimits {
    #[inline]
    pub(super) fn refresh(&mut self, tenants: &Tenants, state: &State, now: MonoTime) {
        if now < self.next_scan {
            return;
        }
        self.next_scan = now + SCAN_MS + Millis(tenants.len() as u64);
        let is_near = |used: u64, limit: Option<u64>, margin: u64| {
            limit.is_some_and(|limit| used.saturating_add(margin.max(limit / 8)) > limit)
        };
        let near = tenants.iter().filter(|tenant| {
            let ((znodes, bytes), limits) = (state.tenant_size(tenant), state.size_limits(&tenant.subtree));
            is_near(znodes, limits.znodes, MARGINS.0) || is_near(bytes, limits.bytes, MARGINS.1)
        });
        self.names = near.map(|tenant| tenant.name.clone()).collect();
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.invalidate();
        if !self.names.is_empty() {
            self.names.clear();
        }
    }

    /// Makes the next refresh scan the tenants.
    pub(super) fn invalidate(&mut self) {
        self.next_scan = MonoTime::ZERO;
    }

    #[inline]
    pub(super) fn concerns(&self, write: &WriteRequest<'_>, tenants: &Tenants) -> bool {
        let near = |path: &str| tenants.of_path(path).filter(|it| self.names.contains(&it.name)).map(drop);
        !self.names.is_empty() && write.find_stored(near).is_some()
    }
}

/// Whether an operation of a write exceeds a limit of its tenant, together with those before it.
pub(super) fn would_exceed(write: &WriteRequest<'_>, auth: &[AuthId], state: &State) -> bool {
    let (mut sizes, mut is_exceeded) = (BTreeMap::new(), false);
    write.for_each_size_change(auth, state, |path, znodes, bytes| {
        let Some(tenant) = state.tenants().of_path(path) else { return };
        let (used, limits) = sizes
            .entry(&tenant.name)
            .or_insert_with(|| (state.tenant_size(tenant), state.size_limits(&tenant.subtree)));
        for (used, change, limit) in
            [(&mut used.0, znodes, limits.znodes), (&mut used.1, bytes, limits.bytes)]
        {
            *used = used.saturating_add_signed(change);
            is_exceeded |= change > 0 && limit.is_some_and(|limit| *used > limit);
        }
    });
    is_exceeded
}

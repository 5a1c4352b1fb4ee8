//! The limits and usage of quotas, added up by top-level znode.

use std::collections::{BTreeMap, BTreeSet};

use ostler_runtime::stats::top_level;
use ostler_tree::Quota;

use crate::state_reader::TimedReader;

/// Number of quotas read per acquisition of the state lock.
const QUOTAS_PER_LOCK: usize = 256;

#[derive(Clone, Default)]
pub(super) struct QuotaSums {
    /// The limits on count and bytes, and then the usage of both.
    pub(super) sums: BTreeMap<String, [i64; 4]>,
    /// The top-level znodes with a quota that belongs to no tenant.
    pub(super) has_plain_quota: BTreeSet<String>,
}

impl QuotaSums {
    pub(super) fn read(reader: &TimedReader<'_>) -> Option<QuotaSums> {
        let (mut found, mut after) = (QuotaSums::default(), String::new());
        while reader.summary().totals.has_quotas {
            let state = reader.read()?;
            let mut last = None;
            for quota in state.quotas_after(&after).take(QUOTAS_PER_LOCK) {
                let Quota { subtree, count_limit, byte_limit, count, bytes } = quota;
                let sums = found.sums.entry(top_level(subtree).to_owned()).or_default();
                for (sum, more) in sums.iter_mut().zip([count_limit, byte_limit, count, bytes]) {
                    *sum = sum.saturating_add(more);
                }
                if state.tenants().of_path(subtree).is_none() {
                    found.has_plain_quota.insert(top_level(subtree).to_owned());
                }
                last = Some(subtree.to_owned());
            }
            match last {
                Some(last) => after = last,
                None => break,
            }
        }
        Some(found)
    }
}

//! Merges the request statistics of paths.

use std::collections::BTreeMap;

use ostler_engine::PathStats;

/// Merges the statistics of equal paths. The result is sorted by path.
pub(crate) fn sum(all: impl IntoIterator<Item = PathStats>) -> Vec<PathStats> {
    let mut sums: BTreeMap<String, PathStats> = BTreeMap::new();
    for facts in all {
        match sums.get_mut(&facts.path) {
            Some(sum) => add(sum, &facts),
            None => drop(sums.insert(facts.path.clone(), facts)),
        }
    }
    sums.into_values().collect()
}

/// Requests per second.
pub(crate) fn rate(facts: &PathStats) -> f64 {
    facts.reads_per_s + facts.writes_per_s
}

fn add(sum: &mut PathStats, more: &PathStats) {
    let (before, new) = (rate(sum), rate(more));
    if before + new > 0.0 {
        sum.latency_avg_ms = (sum.latency_avg_ms * before + more.latency_avg_ms * new) / (before + new);
    }
    sum.reads_per_s += more.reads_per_s;
    sum.writes_per_s += more.writes_per_s;
    sum.latency_max_ms = sum.latency_max_ms.max(more.latency_max_ms);
}

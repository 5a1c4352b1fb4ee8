//! `path`, an Ostler extension: the busiest and the slowest paths.

use std::fmt::Write;

use ostler_engine::PathStats;

use crate::reports::paths::{rate, sum};

/// Limit on the number of busiest paths, and separately on the number of slowest paths.
const MAX_PATHS: usize = 100;

/// Formats the response to `path`: a header, then one tab-separated line per path, busiest first. `all` may contain a
/// path more than once.
pub fn path(all: impl IntoIterator<Item = PathStats>) -> String {
    let mut paths = sum(all);
    // Break ties by path, so that the output is stable.
    paths.sort_by(|a, b| b.latency_max_ms.cmp(&a.latency_max_ms).then_with(|| a.path.cmp(&b.path)));
    let mut rest = paths.split_off(MAX_PATHS.min(paths.len()));
    rest.sort_by(busier);
    rest.truncate(MAX_PATHS);
    paths.append(&mut rest);
    paths.sort_by(busier);
    let mut out = "reads_per_s\twrites_per_s\tavg_latency_ms\tmax_latency_ms\tpath\n".to_owned();
    for PathStats { path, reads_per_s, writes_per_s, latency_avg_ms, latency_max_ms } in paths {
        let _ = writeln!(
            out,
            "{reads_per_s:.1}\t{writes_per_s:.1}\t{latency_avg_ms:.1}\t{latency_max_ms}\t{path}"
        );
    }
    out
}

fn busier(a: &PathStats, b: &PathStats) -> std::cmp::Ordering {
    rate(b).total_cmp(&rate(a)).then_with(|| a.path.cmp(&b.path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(path: &str, reads_per_s: f64, latency_max_ms: u64) -> PathStats {
        PathStats { path: path.into(), reads_per_s, writes_per_s: 1.0, latency_avg_ms: 2.0, latency_max_ms }
    }

    #[test]
    fn the_busiest_come_first_and_the_slowest_are_there_too() {
        assert_eq!(
            path([facts("/a", 1.0, 3), facts("/b", 2.0, 0), facts("/a", 4.0, 2)]),
            "reads_per_s\twrites_per_s\tavg_latency_ms\tmax_latency_ms\tpath\n\
             5.0\t2.0\t2.0\t3\t/a\n2.0\t1.0\t2.0\t0\t/b\n"
        );
        let busy = (0..500).map(|number| facts(&format!("/busy/{number}"), 100.0 + f64::from(number), 1));
        let text = path(busy.chain([facts("/slow", 0.0, 99)]));
        assert_eq!(text.lines().count(), 1 + 2 * MAX_PATHS);
        assert!(text.lines().nth(1).unwrap().ends_with("/busy/499"));
        assert!(text.ends_with("\t99\t/slow\n"));
    }
}

//! Parses and prints the response to `path`: the busiest and the slowest paths.

use std::collections::HashMap;

use serde::Serialize;

use super::table::Table;
use crate::page::Page;

/// Number of rows in the two tables.
const BUSIEST: usize = 10;
const SLOWEST: usize = 5;

/// Request rates and latency of one path, as listed by `path`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct PathStats {
    pub(super) path: String,
    pub(super) reads_per_s: f64,
    pub(super) writes_per_s: f64,
    pub(super) latency_avg_ms: f64,
    pub(super) latency_max_ms: f64,
}

impl PathStats {
    /// Parses four numbers and a path, separated by tabs.
    pub(super) fn read(line: &str) -> Option<PathStats> {
        let mut fields = line.splitn(5, '\t');
        let mut number = || fields.next()?.parse().ok();
        let (reads_per_s, writes_per_s, latency_avg_ms, latency_max_ms) =
            (number()?, number()?, number()?, number()?);
        let path = fields.next()?.to_owned();
        Some(PathStats { path, reads_per_s, writes_per_s, latency_avg_ms, latency_max_ms })
    }

    pub(super) fn per_s(&self) -> f64 {
        self.reads_per_s + self.writes_per_s
    }

    /// Adds another server's statistics for the same path.
    pub(super) fn add(&mut self, other: &PathStats) {
        let per_s = self.per_s() + other.per_s();
        if per_s > 0.0 {
            self.latency_avg_ms =
                (self.latency_avg_ms * self.per_s() + other.latency_avg_ms * other.per_s()) / per_s;
        }
        self.reads_per_s += other.reads_per_s;
        self.writes_per_s += other.writes_per_s;
        self.latency_max_ms = self.latency_max_ms.max(other.latency_max_ms);
    }
}

/// Formats both tables, aggregated over all servers. Empty if no server reports paths.
pub(super) fn tables<'p>(all: impl Iterator<Item = &'p PathStats>, page: Page) -> String {
    let mut sums: HashMap<&str, PathStats> = HashMap::new();
    for path in all {
        sums.entry(&path.path).and_modify(|sum| sum.add(path)).or_insert_with(|| path.clone());
    }
    let mut paths: Vec<_> = sums.into_values().collect();
    let mut top = |heading, lines, key: fn(&PathStats) -> f64| {
        paths.retain(|path| key(path) > 0.0);
        paths.sort_by(|a, b| key(b).total_cmp(&key(a)).then_with(|| a.path.cmp(&b.path)));
        let mut table = Table::new(&["READS/S", "WRITES/S", "AVG MS", "MAX MS", heading], 0).last_left();
        for path in paths.iter().take(lines) {
            table.row(vec![
                format!("{:.1}", path.reads_per_s),
                format!("{:.1}", path.writes_per_s),
                format!("{:.1}", path.latency_avg_ms),
                format!("{:.0}", path.latency_max_ms),
                path.path.clone(),
            ]);
        }
        let table = table.fit(page.width, &[]);
        if paths.is_empty() { String::new() } else { table.lines(page).join("\n") + "\n" }
    };
    let busiest = top("BUSIEST PATH", BUSIEST, PathStats::per_s);
    let slowest = top("SLOWEST PATH", SLOWEST, |path| path.latency_max_ms);
    let gap = if slowest.is_empty() { "" } else { "\n" };
    [&busiest, gap, &slowest].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_read_and_added() {
        assert_eq!(PathStats::read("reads_per_s\twrites_per_s\tavg_latency_ms\tmax_latency_ms\tpath"), None);
        let mut path = PathStats::read("3.0\t1.0\t0.5\t7\t/a b").unwrap();
        assert_eq!((&*path.path, path.per_s(), path.latency_max_ms), ("/a b", 4.0, 7.0));
        path.add(&PathStats::read("0.0\t4.0\t1.5\t2\t/a b").unwrap());
        assert_eq!((path.writes_per_s, path.latency_avg_ms, path.latency_max_ms), (5.0, 1.0, 7.0));
    }

    #[test]
    fn the_busiest_and_the_slowest_of_all_servers() {
        let lines = ["3.0\t0.0\t0.5\t0\t/a", "1.0\t1.0\t9.0\t12\t/b", "2.0\t0.0\t0.5\t0\t/a"];
        let paths: Vec<_> = lines.into_iter().filter_map(PathStats::read).collect();
        assert_eq!(
            tables(paths.iter(), Page::default()),
            "\
READS/S  WRITES/S  AVG MS  MAX MS  BUSIEST PATH
    5.0       0.0     0.5       0  /a
    1.0       1.0     9.0      12  /b

READS/S  WRITES/S  AVG MS  MAX MS  SLOWEST PATH
    1.0       1.0     9.0      12  /b
"
        );
        assert_eq!(tables([].iter(), Page::default()), "");
    }
}

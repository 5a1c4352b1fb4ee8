//! Reads and writes by top-level znode, which ZooKeeper calls a namespace.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use ostler_types::time::{Millis, MonoTime};

/// Maximum number of names. Clients choose them, and each is a series in the monitoring system.
const MAX_NAMESPACES: usize = 100;
/// Maximum length of a name, in bytes.
const MAX_NAME_BYTES: usize = 128;
/// The name under which the traffic beyond these limits is counted.
const OTHER: &str = "_other";
/// A full table drops the names that have had no traffic for this long.
const IDLE_MS: Millis = Millis(600_000);

/// Estimated numbers and sizes of requests.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Traffic {
    pub reads: f64,
    /// Size of the replies to reads.
    pub read_bytes: f64,
    pub writes: f64,
    /// Size of the write requests.
    pub write_bytes: f64,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, more: Traffic) {
        self.reads += more.reads;
        self.read_bytes += more.read_bytes;
        self.writes += more.writes;
        self.write_bytes += more.write_bytes;
    }
}

/// A bounded table of the traffic of each namespace.
#[derive(Debug, Default)]
pub struct Namespaces(BTreeMap<String, (Traffic, MonoTime)>);

impl Namespaces {
    /// Adds the traffic of a valid path. As in ZooKeeper, the root belongs to no namespace.
    pub(super) fn add_path(&mut self, path: &str, traffic: Traffic, now: MonoTime) {
        if let Some(name) = path.split('/').nth(1).filter(|name| !name.is_empty()) {
            self.add(name, traffic, now);
        }
    }

    /// Adds all traffic of `other`.
    pub fn absorb(&mut self, other: Namespaces, now: MonoTime) {
        if self.0.len() + other.0.len() > MAX_NAMESPACES {
            self.0.retain(|name, (_, at)| {
                now.since(*at) < IDLE_MS || name == OTHER || other.0.contains_key(name)
            });
        }
        other.iter().for_each(|(name, traffic)| self.add(name, traffic, now));
    }

    /// Returns the traffic by name, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Traffic)> {
        self.0.iter().map(|(name, (traffic, _))| (name.as_str(), *traffic))
    }

    fn add(&mut self, name: &str, traffic: Traffic, now: MonoTime) {
        let has_room = self.0.len() < MAX_NAMESPACES && name.len() <= MAX_NAME_BYTES;
        let name = if has_room || self.0.contains_key(name) { name } else { OTHER };
        match self.0.get_mut(name) {
            Some((sum, at)) => {
                *sum += traffic;
                *at = now;
            }
            None => drop(self.0.insert(name.to_owned(), (traffic, now))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ: Traffic = Traffic { reads: 1.0, read_bytes: 10.0, writes: 0.0, write_bytes: 0.0 };

    fn table(paths: impl IntoIterator<Item = String>) -> Namespaces {
        let mut table = Namespaces::default();
        paths.into_iter().for_each(|path| table.add_path(&path, READ, MonoTime::ZERO));
        table
    }

    fn reads(table: &Namespaces, name: &str) -> Option<f64> {
        table.iter().find(|(known, _)| *known == name).map(|(_, traffic)| traffic.reads)
    }

    #[test]
    fn paths_count_for_their_top_level_znode() {
        let long = format!("/{}", "x".repeat(MAX_NAME_BYTES + 1));
        let table = table(["/", "/a", "/a/b/c", "/ab", &long].map(str::to_owned));
        let all: Vec<_> = table.iter().map(|(name, traffic)| (name, traffic.read_bytes)).collect();
        assert_eq!(all, [(OTHER, 10.0), ("a", 20.0), ("ab", 10.0)]);
    }

    #[test]
    fn names_are_bounded_and_idle_ones_make_room() {
        let mut all = table((0..1_000).map(|number| format!("/{number}")));
        assert_eq!((all.iter().count(), reads(&all, OTHER)), (MAX_NAMESPACES + 1, Some(900.0)));
        let recent = || table(["/7", "/new"].map(str::to_owned));
        all.absorb(recent(), MonoTime(1));
        assert_eq!((reads(&all, "new"), reads(&all, OTHER)), (None, Some(901.0)));
        all.absorb(recent(), MonoTime(1) + IDLE_MS);
        let names: Vec<_> = all.iter().map(|(name, traffic)| (name, traffic.reads)).collect();
        assert_eq!(names, [("7", 3.0), (OTHER, 901.0), ("new", 1.0)]);
    }
}

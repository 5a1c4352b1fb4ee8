//! Statements of other servers that count only while they are repeated.
//!
//! Invariant: no query that takes the time returns an expired announcement.

use std::collections::BTreeMap;

use ostler_types::time::{Millis, MonoTime};

/// The usual validity period of an announcement.
pub(super) const TTL_MS: u64 = 5_000;

/// The last announcement of each server.
#[derive(Debug)]
pub(super) struct Announcements<K, V, const TTL: u64 = TTL_MS>(BTreeMap<K, (V, MonoTime)>);

impl<K, V, const TTL: u64> Default for Announcements<K, V, TTL> {
    fn default() -> Self {
        Announcements(BTreeMap::new())
    }
}

impl<K: Copy + Ord, V, const TTL: u64> Announcements<K, V, TTL> {
    /// Records an announcement, and frees the expired ones.
    pub(super) fn record(&mut self, sender: K, value: V, now: MonoTime) {
        self.0.retain(|_, (_, at)| now.since(*at) < Millis(TTL));
        self.0.insert(sender, (value, now));
    }

    pub(super) fn get(&self, sender: K, now: MonoTime) -> Option<&V> {
        self.get_within(sender, Millis(TTL), now)
    }

    /// Returns the announcement if it is younger than `age`.
    pub(super) fn get_within(&self, sender: K, age: Millis, now: MonoTime) -> Option<&V> {
        self.0.get(&sender).filter(|(_, at)| now.since(*at) < age.min(Millis(TTL))).map(|(value, _)| value)
    }

    pub(super) fn iter(&self, now: MonoTime) -> impl Iterator<Item = (K, &V)> {
        let current = self.0.iter().filter(move |(_, (_, at))| now.since(*at) < Millis(TTL));
        current.map(|(&sender, (value, _))| (sender, value))
    }

    pub(super) fn remove(&mut self, sender: K) {
        self.0.remove(&sender);
    }

    pub(super) fn remove_if(&mut self, is_obsolete: impl Fn(&V) -> bool) {
        self.0.retain(|_, (value, _)| !is_obsolete(value));
    }

    /// Whether there is no announcement, not even an expired one.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announcement_expires_unless_it_is_repeated() {
        let mut all = Announcements::<u8, char, 100>::default();
        for (sender, value, at) in [(1, 'a', 0), (2, 'b', 0), (2, 'c', 50)] {
            all.record(sender, value, MonoTime(at));
        }
        assert_eq!([99, 100].map(|at| all.get(1, MonoTime(at))), [Some(&'a'), None]);
        assert_eq!(all.get_within(1, Millis(500), MonoTime(100)), None);
        assert_eq!(Vec::from_iter(all.iter(MonoTime(100))), [(2, &'c')]);
    }
}

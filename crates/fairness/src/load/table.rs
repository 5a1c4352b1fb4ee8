//! Keeps the recent reports of a server's frontends.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ostler_types::time::{Millis, MonoTime};
use parking_lot::Mutex;

use super::{Client, ClientLoad, Load, Totals};

/// Age at which a report no longer counts.
const WINDOW_MS: Millis = Millis(5_000);
/// The period that a frontend's first report is assumed to cover.
const FIRST_PERIOD_MS: Millis = Millis(1_000);
/// Number of reports kept of each frontend.
const MAX_REPORTS: usize = 5;
/// Number of clients kept of each report, at about 140 bytes and a name each.
const MAX_CLIENTS: usize = 2_048;
/// A client that is slowed for this many seconds is not just sending a burst.
const SLOWED_SECONDS: u64 = 3;

/// The load of a server's clients, shared by its frontends.
#[derive(Debug, Default)]
pub struct LoadTable {
    /// Oldest first. Readers copy the pointers and add up outside the lock, so that they do not delay an I/O thread.
    reports: Mutex<BTreeMap<u16, VecDeque<Arc<Report>>>>,
    by_tenant: Mutex<Totals>,
    by_namespace: Mutex<Totals>,
}

#[derive(Debug)]
struct Report {
    at: MonoTime,
    period: Millis,
    clients: Vec<ClientLoad>,
}

impl LoadTable {
    /// Adds a frontend's report. Each frontend reports about once a second, and lists its clients with connections or load.
    pub fn record(&self, frontend: u16, mut clients: Vec<ClientLoad>, now: MonoTime) {
        let tenants =
            clients.iter().filter_map(|it| Some((Some(it.client.as_ref()?.tenant.as_ref()?), it.load)));
        self.by_tenant.lock().add(tenants, now);
        // The paths of requests have not been validated.
        let namespaces = clients.iter().map(|it| {
            (it.client.as_ref().map(|client| &client.namespace).filter(|name| name.starts_with('/')), it.load)
        });
        self.by_namespace.lock().add(namespaces, now);
        keep_heaviest(&mut clients);
        let mut all = self.reports.lock();
        let reports = all.entry(frontend).or_default();
        // A frontend without clients reports rarely.
        let last =
            reports.back().filter(|last| !last.clients.is_empty() || now.since(last.at) < FIRST_PERIOD_MS);
        let period = last.map_or(FIRST_PERIOD_MS, |last| now.since(last.at).clamp(Millis(1), WINDOW_MS));
        if reports.len() == MAX_REPORTS {
            reports.pop_front();
        }
        reports.push_back(Arc::new(Report { at: now, period, clients }));
    }

    /// Returns the load of the last five seconds, with the period that it covers. A client has an entry for each
    /// frontend that serves it. The numbers of connections are the latest.
    pub fn recent(&self, now: MonoTime) -> Vec<(ClientLoad, Millis)> {
        let mut recent = Vec::new();
        for reports in self.current(now) {
            let mut sums = BTreeMap::new();
            for (age, report) in reports.iter().rev().enumerate() {
                for row in &report.clients {
                    let sum = sums.entry(&row.client).or_insert_with(|| ClientLoad::idle(row.client.clone()));
                    if age == 0 { sum.add(row) } else { sum.load += row.load }
                }
            }
            let period: Millis = reports.iter().map(|report| report.period).sum();
            recent.extend(sums.into_values().map(|sum| (sum, period)));
        }
        recent
    }

    /// Returns the clients that were slowed for most of the last five seconds, with their load meanwhile, costliest first.
    pub fn slowed(&self, now: MonoTime) -> Vec<(Client, Load)> {
        let mut slowed: BTreeMap<Client, Load> = BTreeMap::new();
        for reports in self.current(now) {
            let mut seen: BTreeMap<&Client, (u64, Load)> = BTreeMap::new();
            for row in reports.iter().flat_map(|report| &report.clients).filter(|row| row.slowed > 0) {
                let Some(client) = &row.client else { continue };
                let (seconds, load) = seen.entry(client).or_default();
                // A long wait may be reported at once.
                *seconds +=
                    ((row.load.share_wait_ms + row.load.limit_wait_ms) / u64::from(row.slowed) / 1_000)
                        .max(1);
                *load += row.load;
            }
            for (client, (_, load)) in seen.into_iter().filter(|(_, (seconds, _))| *seconds >= SLOWED_SECONDS)
            {
                *slowed.entry(client.clone()).or_default() += load;
            }
        }
        let mut slowed = Vec::from_iter(slowed);
        slowed.sort_by_key(|(_, load)| Reverse(load.cost()));
        slowed
    }

    /// Returns the cumulative load of the heaviest tenants.
    pub fn by_tenant(&self) -> Totals {
        self.by_tenant.lock().clone()
    }

    /// Returns the cumulative load of the heaviest top-level znodes.
    pub fn by_namespace(&self) -> Totals {
        self.by_namespace.lock().clone()
    }

    fn current(&self, now: MonoTime) -> Vec<Vec<Arc<Report>>> {
        let is_current = |report: &&Arc<Report>| now < report.at.saturating_add(WINDOW_MS);
        self.reports
            .lock()
            .values()
            .map(|reports| reports.iter().filter(is_current).cloned().collect())
            .collect()
    }
}

fn keep_heaviest(clients: &mut Vec<ClientLoad>) {
    if clients.len() > MAX_CLIENTS {
        clients.select_nth_unstable_by_key(MAX_CLIENTS, |row| Reverse((row.load.rank(), row.connections)));
        let mut other = ClientLoad::idle(None);
        clients.drain(MAX_CLIENTS..).for_each(|row| other.add(&row));
        clients.push(other);
    }
    clients.shrink_to_fit();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(namespace: &str, writes: u64, slowed: u32) -> ClientLoad {
        let client =
            Client { tenant: Some("a".into()), address: [10, 0, 0, 7].into(), namespace: namespace.into() };
        let load = Load { writes, write_cost: 10 * writes, ..Load::default() };
        ClientLoad { client: Some(client), load, connections: 2, slowed }
    }

    #[test]
    fn recent_load_covers_the_window_and_totals_cover_everything() {
        let table = LoadTable::default();
        (1..=9).for_each(|second| table.record(0, vec![row("/a", 100, 0)], MonoTime(second * 1_000)));
        table.record(1, vec![row("/a", 7, 1)], MonoTime(9_000));
        let expected = [(row("/a", 500, 0), Millis(5_000)), (row("/a", 7, 1), Millis(1_000))];
        assert_eq!(table.recent(MonoTime(9_500)), expected);
        assert_eq!(table.recent(MonoTime(14_000)), []);
        assert_eq!(Vec::from_iter(table.by_tenant().named()), [("a", row("/a", 907, 0).load)]);
    }

    #[test]
    fn a_heavy_client_is_named_among_any_number_of_light_ones() {
        let table = LoadTable::default();
        let mut labels = std::collections::BTreeSet::new();
        for second in 1..=20 {
            let light = |frontend| (0..3_000).map(move |n| row(&format!("/{frontend}-{second}-{n}"), 1, 0));
            let heavy = (second > 17).then(|| row("/heavy", 1_000, 0));
            table.record(0, light(0).collect(), MonoTime(second * 1_000));
            table.record(1, light(1).chain(heavy).collect(), MonoTime(second * 1_000));
            labels.extend(table.by_namespace().named().map(|(name, _)| name.to_owned()));
        }
        let (recent, totals) = (table.recent(MonoTime(20_000)), table.by_namespace());
        assert!(recent.len() <= 2 * (MAX_REPORTS * MAX_CLIENTS + 1));
        assert!(recent.contains(&(row("/heavy", 3_000, 0), Millis(5_000))));
        assert_eq!(recent.iter().map(|(row, _)| row.load.writes).sum::<u64>(), 33_000);
        assert_eq!(totals.named().count(), Totals::MAX_NAMES);
        assert!(totals.named().any(|(name, load)| (name, load.writes) == ("/heavy", 3_000)));
        assert!(labels.len() <= Totals::MAX_NAMES + 5, "{} labels", labels.len());
    }

    #[test]
    fn a_short_wait_on_many_frontends_does_not_count_as_slowed() {
        let table = LoadTable::default();
        for (second, expected) in [(1, 0), (2, 0), (3, 1)] {
            let now = MonoTime(second * 1_000);
            (0..4).for_each(|frontend| table.record(frontend, vec![row("/a", 1, 1), row("/b", 1, 0)], now));
            assert_eq!(table.slowed(now).len(), expected);
        }
        assert_eq!(table.slowed(MonoTime(6_000)), []);
        let load = Load { limit_wait_ms: 4_000, ..Load::default() };
        table.record(0, vec![ClientLoad { load, ..row("/c", 0, 1) }], MonoTime(9_000));
        assert_eq!(table.slowed(MonoTime(9_000)).len(), 1, "one long wait does");
    }
}

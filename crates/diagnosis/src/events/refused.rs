//! The events of tenants whose requests were refused at a limit.

use serde::{Deserialize, Serialize};

use super::episode::{Episode, episodes};
use super::observation::{Fact, Observation};
use super::observer::COALESCE_MS;
use super::{Event, Journal, Kind, Level, Span};
use crate::format::{counted, server_list};
use crate::load::{Limits, Usage};

/// A limit is named if this much of it is in use. A large write or a burst is refused before the count reaches the limit.
const NEAR_PERCENT: u128 = 90;

/// Refusals of one tenant's requests on one server.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct Refusals {
    pub(super) tenant: String,
    pub(super) count: u64,
    /// The tenant's use and limits when it was first found near one.
    pub(super) limits: Option<Limits>,
}

impl Refusals {
    pub(super) fn add(&mut self, count: u64, limits: Option<Limits>) {
        self.count = self.count.saturating_add(count);
        if self.limits.is_none_or(|known| uses(&known, NEAR_PERCENT).is_empty()) {
            self.limits = limits.or(self.limits);
        }
    }
}

pub(super) fn events(journal: &Journal) -> Vec<Event> {
    let read = |seen: &Observation| {
        let Fact::Refused(refusals) = &seen.fact else { return None };
        Some((refusals.clone(), Span { from_ms: seen.at_ms, until_ms: seen.until_ms, is_ongoing: false }))
    };
    let episodes = episodes(
        journal,
        read,
        |known, next, span| {
            known.subject.tenant == next.tenant && span.from_ms - known.span.until_ms <= COALESCE_MS
        },
        |all, next| all.add(next.count, next.limits),
    );
    episodes.into_iter().map(event).collect()
}

fn event(Episode { first, subject, span, servers }: Episode<'_, Refusals>) -> Event {
    let Refusals { tenant, count, limits } = subject;
    let near = limits.map(|limits| uses(&limits, NEAR_PERCENT)).filter(|near| !near.is_empty());
    // Servers count refusals, not their reasons.
    let remedy = match near {
        Some(_) => "If this use is intended, raise the limit with `ostler tenant set`.",
        None => {
            "No limit was nearly used up, so check `ostler tenant list` for a limit that a large request or a burst exceeds, and \
             the log for the tenant's share of scarce memory."
        }
    };
    let used = near.or(limits.map(|limits| uses(&limits, 0))).filter(|used| !used.is_empty());
    let summary = format!(
        "Tenant {tenant} had {} refused at a limit on {}{}.",
        counted(count as usize, "request"),
        server_list(&servers),
        used.map(|used| format!(": it used {}", used.join(" and "))).unwrap_or_default()
    );
    Event::new(first.id("tenant_refused"), Kind::TenantRefused, Level::Warning, first.at_ms, servers, summary)
        .lasting(span)
        .advising(remedy)
}

/// Describes the limits of which at least `percent` is in use: `1000 of 1000 znodes`.
fn uses(
    &Limits { sessions, watches, writes_per_s, znodes, bytes, .. }: &Limits,
    percent: u128,
) -> Vec<String> {
    let describe = |(Usage { used, limit }, unit): (Usage, &str)| {
        let limit = limit.filter(|&limit| u128::from(used) * 100 >= u128::from(limit) * percent)?;
        Some(format!("{used} of {limit} {unit}"))
    };
    [
        (znodes, "znodes"),
        (bytes, "bytes"),
        (sessions, "sessions"),
        (watches, "watches"),
        (writes_per_s, "writes per second"),
    ]
    .into_iter()
    .filter_map(describe)
    .collect()
}

#[cfg(test)]
mod tests {
    use super::super::{Observer, Reading, timeline};
    use super::*;

    /// Returns the summaries after refusals, oldest first. Each has its server, second, tenant, count and number of znodes.
    fn summaries(refusals: &[(i64, i64, &str, u64, u64)]) -> Vec<String> {
        let (mut journal, mut observers) =
            (Journal::default(), [1, 2].map(|id| Observer::new(id, 0, "1", false)));
        for &(server, second, tenant, count, znodes) in refusals {
            let (observer, free) = (&mut observers[server as usize - 1], Usage { used: 1, limit: None });
            let (znodes, watches) =
                (Usage { used: znodes, limit: Some(100) }, Usage { used: 1, limit: Some(50) });
            let limits =
                Limits { weight: 1, sessions: free, watches, writes_per_s: free, znodes, bytes: free };
            observer.observe(&mut journal, &Reading { now_ms: second * 1_000, ..Reading::default() });
            observer.refused(&mut journal, tenant, count, Some(limits));
        }
        let mut copy = Journal::default();
        copy.merge(serde_json::from_str(&serde_json::to_string(&journal.since(0)).unwrap()).unwrap());
        let events = timeline(&copy, 1_000_000).into_iter().rev();
        events.filter(|event| event.kind == Kind::TenantRefused).map(|event| event.summary).collect()
    }

    #[test]
    fn the_refusals_of_a_tenant_within_a_minute_are_one_event() {
        let all = [
            (1, 10, "ci", 800, 100),
            (1, 11, "web", 1, 7),
            (2, 40, "ci", 50, 100),
            (1, 60, "ci", 1, 3),
            (1, 200, "ci", 2, 99),
        ];
        assert_eq!(
            summaries(&all),
            [
                "Tenant ci had 851 requests refused at a limit on servers 1, 2: it used 100 of 100 znodes.",
                "Tenant web had 1 request refused at a limit on server 1: it used 7 of 100 znodes and 1 of 50 watches.",
                "Tenant ci had 2 requests refused at a limit on server 1: it used 99 of 100 znodes.",
            ]
        );
    }

    #[test]
    fn many_tenants_cannot_fill_the_history() {
        let names: Vec<String> = (0..100).map(|number| format!("t{number}")).collect();
        assert_eq!(summaries(&Vec::from_iter(names.iter().map(|name| (1, 10, &**name, 1, 100)))).len(), 16);
    }
}

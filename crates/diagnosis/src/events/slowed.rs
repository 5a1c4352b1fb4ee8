//! The events of clients that were slowed.

use super::episode::{Episode, episodes};
use super::observation::{Fact, SlowedClient};
use super::outages::Evidence;
use super::{Event, Journal, Kind, Level};
use crate::format::server_list;

pub(super) fn events(journal: &Journal, evidence: &Evidence<'_>) -> Vec<Event> {
    let episodes = episodes(
        journal,
        |seen| if let Fact::Slowed(client) = &seen.fact { Some((client, evidence.span(seen))) } else { None },
        |known, client, span| known.subject.is_same(client) && span.from_ms <= known.span.until_ms,
        |_, _| {},
    );
    episodes.into_iter().map(event).collect()
}

fn event(Episode { first, subject, span, servers }: Episode<'_, &SlowedClient>) -> Event {
    let SlowedClient { tenant, address, namespace, by_limit } = subject;
    let origin =
        if namespace.is_empty() { address.to_string() } else { format!("{address} under {namespace}") };
    let (who, anonymous) = match tenant {
        Some(tenant) => (format!("Tenant {tenant} (busiest client: {origin})"), format!("Tenant {tenant}")),
        None => (format!("Client {origin}"), "A client".to_owned()),
    };
    let (bound, remedy) = match by_limit {
        true => (
            "its limit of writes per second",
            "If this load is intended, raise the limit with `ostler tenant set`.",
        ),
        false => (
            "its fair share",
            "`ostler top` shows the load. If it is intended, give the application a tenant with a higher weight.",
        ),
    };
    let verb = if span.is_ongoing { "is being" } else { "was" };
    let what = format!("{verb} slowed to {bound} on {}.", server_list(&servers));
    let (id, summary) = (first.id("client_slowed"), format!("{who} {what}"));
    let event = Event::new(id, Kind::ClientSlowed, Level::Warning, span.from_ms, servers, summary);
    Event { public_summary: Some(format!("{anonymous} {what}")), ..event.lasting(span).advising(remedy) }
}

#[cfg(test)]
mod tests {
    use super::super::{Observer, Reading, timeline};
    use super::*;

    /// Returns the events after two servers have seen the same clients slowed in each second.
    fn observed(seconds: i64, apps: impl Fn(i64) -> Vec<u32>) -> Vec<Event> {
        let client = |app: u32| SlowedClient {
            tenant: None,
            address: [10, 0, 0, 7].into(),
            namespace: format!("/app{app}"),
            by_limit: false,
        };
        let mut journal = Journal::default();
        for server in [1, 2] {
            let mut observer = Observer::new(server, 0, "1", false);
            for second in 10..=seconds {
                let slowed = apps(second).into_iter().map(client).collect();
                observer
                    .observe(&mut journal, &Reading { now_ms: second * 1_000, slowed, ..Reading::default() });
            }
        }
        let mut copy = Journal::default();
        copy.merge(serde_json::from_str(&serde_json::to_string(&journal.since(0)).unwrap()).unwrap());
        timeline(&copy, seconds * 1_000)
            .into_iter()
            .filter(|event| event.kind == Kind::ClientSlowed)
            .collect()
    }

    #[test]
    fn repeated_waits_on_several_servers_are_one_event() {
        let events =
            observed(200, |second| Vec::from_iter(matches!(second, 10..20 | 50..60 | 190..).then_some(7)));
        let [ongoing, past] = &events[..] else { panic!("{events:?}") };
        assert_eq!((past.at_ms, past.until_ms), (7_000, Some(57_000)));
        assert_eq!(past.summary, "Client 10.0.0.7 under /app7 was slowed to its fair share on servers 1, 2.");
        assert_eq!(
            ongoing.clone().without_clients().summary,
            "A client is being slowed to its fair share on servers 1, 2."
        );
    }

    #[test]
    fn changing_clients_cause_four_events_a_minute() {
        let events = observed(300, |second| (0..100).map(|app| second as u32 * 100 + app).collect());
        assert_eq!(events.len(), 5 * 4);
    }
}

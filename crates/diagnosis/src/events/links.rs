//! Events about broken links between servers that both keep their quorum.

use std::collections::BTreeSet;

use super::episode::{Episode, episodes};
use super::journal::Journal;
use super::observation::{Fact, Observation};
use super::outages::Evidence;
use super::{Event, Kind, Level};
use crate::survival::link_list;

/// A restarted server may take this long to link to all others.
const SHORTEST_MS: i64 = 5_000;

type Links = BTreeSet<(i64, i64)>;

pub(super) fn events(journal: &Journal, evidence: &Evidence<'_>) -> Vec<Event> {
    let broken = |seen: &Observation| {
        let Fact::Unreachable { peer, .. } = seen.fact else { return None };
        let (span, link) = (evidence.span(seen), (seen.server.min(peer), seen.server.max(peer)));
        let both_served = [seen.server, peer].iter().all(|&id| evidence.had_quorum(id, span.middle_ms()));
        (both_served && span.until_ms - span.from_ms >= SHORTEST_MS).then(|| (Links::from([link]), span))
    };
    let episodes = episodes(
        journal,
        broken,
        |known, _, span| known.span.is_ongoing || span.from_ms <= known.span.until_ms,
        Links::extend,
    );
    episodes.into_iter().map(event).collect()
}

fn event(Episode { first, subject: links, span, .. }: Episode<'_, Links>) -> Event {
    let servers: BTreeSet<i64> = links.iter().flat_map(|&(one, other)| [one, other]).collect();
    let links = link_list(&Vec::from_iter(links));
    let summary = match span.is_ongoing {
        true => format!("There is no link between {links}."),
        false => format!("For {}, there was no link between {links}.", span.length()),
    };
    let servers = Vec::from_iter(servers);
    Event::new(first.id("link_down"), Kind::LinkDown, Level::Warning, span.from_ms, servers, summary)
        .lasting(span)
        .advising(
            "Check the network and the firewalls between these servers. An election may need these links.",
        )
}

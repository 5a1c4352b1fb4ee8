//! The events of conditions that a server describes in its own words.

use serde::{Deserialize, Serialize};

use super::episode::{Episode, episodes};
use super::observation::{Fact, Observation};
use super::outages::Evidence;
use super::{Event, Journal, Kind, Level};
use crate::format::server_list;
use crate::health::sentence;

#[doc(hidden)]
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NoticeKind {
    Limit,
    Denial,
    /// Also a kind of a later release.
    #[serde(other)]
    Configuration,
}

/// A condition that lasts. The texts are clauses.
#[doc(hidden)]
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Notice {
    pub kind: NoticeKind,
    /// Notices with the same subject belong to one event.
    pub subject: String,
    pub text: String,
    /// The text without clients and paths.
    pub public_text: String,
    pub remedy: String,
}

pub(super) fn events(journal: &Journal, evidence: &Evidence<'_>) -> Vec<Event> {
    let read = |seen: &Observation| {
        let Fact::Notice(notice) = &seen.fact else { return None };
        Some((notice.clone(), evidence.span(seen)))
    };
    let all = episodes(
        journal,
        read,
        |known, next, span| {
            known.subject.subject == next.subject
                && (known.span.is_ongoing || span.from_ms <= known.span.until_ms)
        },
        |_, _| {},
    );
    all.into_iter().map(event).collect()
}

fn event(Episode { first, subject: notice, span, servers }: Episode<'_, Notice>) -> Event {
    let (name, kind, level) = match notice.kind {
        NoticeKind::Limit => ("limit_approaching", Kind::LimitApproaching, Level::Warning),
        NoticeKind::Configuration => ("configuration_problem", Kind::ConfigurationProblem, Level::Warning),
        NoticeKind::Denial => ("requests_denied", Kind::RequestsDenied, Level::Info),
    };
    let [summary, public] =
        [notice.text, notice.public_text].map(|text| sentence(&format!("{}: {text}", server_list(&servers))));
    Event {
        public_summary: Some(public),
        remedy: (!notice.remedy.is_empty()).then(|| sentence(&notice.remedy)),
        ..Event::new(first.id(name), kind, level, first.at_ms, servers, summary).lasting(span)
    }
}

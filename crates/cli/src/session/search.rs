//! Selects sessions by a znode, a client's address or the time of their end.

use std::cmp::Reverse;
use std::fmt;

use clap::Args;
use ostler_diagnosis::{ClientAddress, Finding, Listed, PathMatch, State};
use ostler_types::ZnodePath;
use ostler_types::text::OneLine;
use serde::Serialize;

use super::Result;
use super::source::Source;
use crate::times::{self, Period, Timestamp};

/// Distance from `--at` within which a session must have ended. An expiry follows its cause by the session timeout.
const NEAR_MS: i64 = 120_000;

/// The criteria of a search. A session must meet all that are set.
#[derive(Args, Clone, Debug)]
pub(crate) struct Search {
    /// Sessions that own this ephemeral znode or one below it, or did when they ended
    #[arg(long, value_name = "PATH", value_parser = znode_path)]
    pub(super) path: Option<String>,
    /// Sessions whose last connection came from this IP address, IP:PORT or network
    #[arg(long, value_name = "ADDRESS", visible_alias = "address")]
    pub(super) client: Option<ClientAddress>,
    #[command(flatten)]
    period: Period,
    /// Sessions that ended within two minutes of this time. --since and --until also select by the end
    #[arg(long, value_name = "TIME", value_parser = times::parse, conflicts_with_all = ["since", "until"])]
    pub(super) at: Option<Timestamp>,
}

/// A session that a search has found.
#[derive(Debug, Serialize)]
pub(super) struct Row<'a> {
    #[serde(flatten)]
    pub(super) listed: &'a Listed,
    #[serde(flatten)]
    pub(super) found: Option<PathMatch>,
}

pub(super) fn znode_path(text: &str) -> Result<String, String> {
    let path = text.strip_suffix('/').filter(|path| !path.is_empty()).unwrap_or(text);
    ZnodePath::parse(path).map(|_| path.to_owned()).map_err(|error| error.to_string())
}

impl Search {
    fn period(&self) -> Period {
        let around = |Timestamp(ms)| Period {
            since: Some(Timestamp(ms - NEAR_MS)),
            until: Some(Timestamp(ms + NEAR_MS)),
        };
        self.at.map_or(self.period, around)
    }

    pub(super) fn has_time(&self) -> bool {
        self.at.or(self.period.since).or(self.period.until).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.path.is_none() && self.client.is_none() && !self.has_time()
    }

    /// Returns the path, if it is the only criterion and may be that of a deleted ephemeral. `rows` are the ranked matches.
    pub(super) fn may_be_deleted(&self, rows: &[Row<'_>]) -> Option<&str> {
        let path =
            self.path.as_deref().filter(|&path| path != "/" && self.client.is_none() && !self.has_time())?;
        let is_about_it = |Row { listed, found }: &Row<'_>| {
            listed.state == State::Ended
                && found.as_ref().is_some_and(|found| found.is_possible_match || found.matched_path == path)
        };
        rows.first().is_none_or(is_about_it).then_some(path)
    }

    /// Returns the matches among `all`, in the same order.
    pub(super) async fn run<'a>(&self, all: &'a [Listed], source: &mut Source) -> Result<Vec<Row<'a>>> {
        let mut by_path = match &self.path {
            Some(path) => Some(source.with_path(path, all).await?),
            None => None,
        };
        let Period { since, until } = self.period();
        let period = since.map_or(i64::MIN, |it| it.0)..=until.map_or(i64::MAX, |it| it.0);
        let is_wanted = |listed: &&Listed| {
            self.client.is_none_or(|client| client.matches(listed))
                && (!self.has_time() || listed.ended_ms.is_some_and(|ms| period.contains(&ms)))
        };
        let row = |listed: &'a Listed| match &mut by_path {
            Some(by_path) => Some(Row { listed, found: Some(by_path.remove(&listed.session)?) }),
            None => Some(Row { listed, found: None }),
        };
        Ok(all.iter().filter(is_wanted).filter_map(row).collect())
    }

    /// Sorts matches so that the one to explain comes first: the newest that went wrong, or the nearest to `--at`.
    pub(super) fn rank(&self, rows: &mut [Row<'_>], findings: &[Finding]) {
        rows.sort_by_cached_key(|Row { listed, found }| {
            let is_certain = found.as_ref().is_none_or(|found| !found.is_possible_match);
            let is_live = listed.state == State::Live;
            // A close deletes ephemerals as an expiry does.
            let went_wrong = match is_live {
                true => {
                    found.is_none()
                        && (listed.trouble.is_some()
                            || findings.iter().any(|finding| finding.concerns(listed)))
                }
                false => found.is_some() || listed.cause.as_deref() != Some("closed"),
            };
            let distance = self.at.zip(listed.ended_ms).map(|(at, ended_ms)| ended_ms.abs_diff(at.0));
            (!is_certain, !went_wrong, !is_live, distance, Reverse(listed.ended_ms.or(listed.opened_ms)))
        });
    }
}

/// Displays the criteria as a phrase that follows the word "session", with a leading space.
impl fmt::Display for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(client) = self.client {
            write!(f, " of client {client}")?;
        }
        if let Some(path) = &self.path {
            write!(f, " with an ephemeral znode at or below {}", OneLine(path))?;
        }
        if self.has_time() { write!(f, " that ended{}", self.period()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_session_that_went_wrong_is_explained() {
        let listed = |(session, cause, ms): (&str, Option<&str>, i64)| {
            let state = if cause.is_some() { "ended" } else { "live" };
            let listed = json!({
                "session": session, "state": state, "owner": 1, "timeout_ms": 1, "cause": cause,
                "opened_ms": ms, "ended_ms": cause.map(|_| ms),
            });
            serde_json::from_value::<Listed>(listed).unwrap()
        };
        let expired = Some("expired");
        let all =
            [("live", None, 9), ("closed", Some("closed"), 8), ("new", expired, 7), ("old", expired, 1)]
                .map(listed);
        let ranked = |at: Option<i64>, possible: Option<&str>| {
            let found = |listed: &Listed| {
                let is_possible_match = possible? == listed.session;
                Some(PathMatch { matched_path: "/a".to_owned(), is_possible_match })
            };
            let mut rows: Vec<_> = all.iter().map(|listed| Row { listed, found: found(listed) }).collect();
            let period = Period { since: None, until: None };
            Search { path: None, client: None, period, at: at.map(Timestamp) }.rank(&mut rows, &[]);
            rows.iter().map(|row| &*row.listed.session).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(ranked(None, None), "new old live closed");
        assert_eq!(ranked(Some(2), None), "old new live closed");
        assert_eq!(ranked(None, Some("new")), "closed old live new");
    }
}

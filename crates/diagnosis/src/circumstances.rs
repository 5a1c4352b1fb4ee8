//! What the servers know about a session's failure beyond its [`Record`] and [`Life`], which cannot get new fields.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::record::{Life, Record};

/// The part of a proxy, a host or an outage in the failure of a session's last connection. Releases before 0.4.0 report none.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Circumstances {
    /// `failed` if `ostler proxy` has failed and not its client, or `undecided` if either may have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// The duration of an outage of the whole ensemble after which the client of an expired or disconnected session was not heard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage_ms: Option<u32>,
    /// Whether the host of a silent client answered probes, if they decide. That is the proxy's host if the proxy has failed. Since 0.5.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_answers: Option<bool>,
    /// Since 0.5.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_reached: Option<LimitReached>,
    /// Since 0.6.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub denied: Option<Denied>,
    /// Since 0.6.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_handshakes: Option<FailedHandshakes>,
    /// The servers that were short of CPU time before an expiry. Since 0.7.0.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub starved_servers: BTreeSet<i64>,
}

/// The number of requests that an ACL has denied, and the last of them.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Denied {
    pub requests: u64,
    pub operation: String,
    pub path: String,
    pub until_ms: i64,
}

/// TLS handshakes that failed while a session had no connection. They came from its client's address, perhaps from another process.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FailedHandshakes {
    pub server: i64,
    /// With the remedy after a semicolon.
    pub cause: String,
    pub first_ms: i64,
    pub until_ms: i64,
}

/// The latest period in which a session's requests were refused or held back at a tenant's limit or a quota, to a second.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LimitReached {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    pub requests: u32,
    pub first_ms: i64,
    pub until_ms: i64,
}

/// A server's whole response about a session.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct FullRecord {
    #[serde(flatten)]
    pub record: Record,
    #[serde(default)]
    pub circumstances: Circumstances,
}

impl Circumstances {
    pub fn is_empty(&self) -> bool {
        *self == Circumstances::default()
    }

    /// Whether the session's server or most of those that respond were short of CPU time. Other servers cannot have delayed the session.
    pub(crate) fn is_starved(&self, life: &Life) -> bool {
        self.starved_servers.contains(&life.owner) || 2 * self.starved_servers.len() > life.witnesses.len()
    }
}

impl FullRecord {
    pub fn new(record: Record, circumstances: Circumstances) -> FullRecord {
        FullRecord { record, circumstances }
    }
}

impl Life {
    /// Like [`Life::of`], and also merges the circumstances.
    pub fn with_circumstances(session: String, records: Vec<FullRecord>) -> Option<(Life, Circumstances)> {
        let (records, reported): (Vec<_>, Vec<_>) = records
            .into_iter()
            .map(|FullRecord { record, circumstances }| {
                let progress = (record.state, record.attached);
                (record, (progress, circumstances))
            })
            .unzip();
        let (life, mut merged) = (Life::of(session, records)?, Circumstances::default());
        // A lagging server may describe an earlier connection.
        for (_, theirs) in
            reported.into_iter().filter(|(progress, _)| *progress == (life.state, life.attached))
        {
            merged.proxy = merged.proxy.or(theirs.proxy);
            merged.host_answers = merged.host_answers.or(theirs.host_answers);
            merged.limit_reached = merged
                .limit_reached
                .take()
                .into_iter()
                .chain(theirs.limit_reached)
                .max_by_key(|it| it.until_ms);
            merged.failed_handshakes = merged.failed_handshakes.or(theirs.failed_handshakes);
            merged.denied =
                merged.denied.take().into_iter().chain(theirs.denied).reduce(|one, other| Denied {
                    requests: one.requests.saturating_add(other.requests),
                    ..std::cmp::max_by_key(one, other, |it| it.until_ms)
                });
            merged.outage_ms = merged.outage_ms.max(theirs.outage_ms);
            merged.starved_servers.extend(theirs.starved_servers);
        }
        Some((life, merged))
    }
}

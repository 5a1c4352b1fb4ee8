//! Session records as servers report them (docs/reference/protocol.md, "Session records"), and their merge into one
//! session history.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::format::seconds;

/// Newest supported version of the record format.
pub const VERSION: u32 = 1;

/// One server's record of a session.
#[derive(Clone, Debug, Deserialize)]
pub struct Record {
    pub version: u32,
    pub state: State,
    /// Id of the reporting server.
    pub server: i64,
    pub up_since_ms: i64,
    pub now_ms: i64,
    pub owner: i64,
    pub timeout_ms: u32,
    pub attached: u64,
    pub end: Option<End>,
    pub connections: Vec<Connection>,
    pub stalls: Vec<Stall>,
    #[serde(default)]
    pub notes: Notes,
}

/// Unusual events of a session.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Notes {
    /// The timeout that the client requested, if `maxSessionTimeout` reduced it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested_timeout_ms: Option<u32>,
    /// Whether a connection closed when the client had nearly run out of xids.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub xids_exhausted: bool,
    /// Working connections that were closed because another connection attached the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub displaced: Option<Series>,
    /// The last request that was refused for its size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oversized_request: Option<Packet>,
    /// The last large reply right after which the client disconnected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejected_reply: Option<Packet>,
    /// The disconnects that followed a large reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejections: Option<Series>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slowed: Option<Slowed>,
}

/// The latest period in which a server delayed the session's requests.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Slowed {
    pub first_ms: i64,
    pub until_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Time that the session waited for its fair share.
    pub share_wait_ms: u32,
    /// Time that it waited for its tenant's write rate.
    pub limit_wait_ms: u32,
}

impl Slowed {
    /// Describes the waiting: `3 s for the fair share of tenant kafka`.
    pub(crate) fn waits(&self) -> String {
        let of =
            self.tenant.as_ref().map_or_else(|| "its client".to_owned(), |name| format!("tenant {name}"));
        let all = [(self.limit_wait_ms, "write rate limit"), (self.share_wait_ms, "fair share")];
        let waits = all
            .iter()
            .filter(|(ms, _)| *ms > 0)
            .map(|&(ms, what)| format!("{} for the {what}", seconds(ms.into())));
        format!("{} of {of}", waits.collect::<Vec<_>>().join(" and "))
    }
}

/// The latest events of one kind that were at most a minute apart.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Series {
    pub times: u32,
    pub first_ms: i64,
    pub until_ms: i64,
}

/// A request or reply that exceeded a size limit.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Packet {
    pub operation: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    pub bytes: u32,
    pub at_ms: i64,
}

impl Notes {
    /// Adds the events on another server.
    fn merge(&mut self, other: Notes) {
        let newer =
            |one: Option<Packet>, other| one.into_iter().chain(other).max_by_key(|packet| packet.at_ms);
        self.xids_exhausted |= other.xids_exhausted;
        self.displaced = self.displaced.into_iter().chain(other.displaced).reduce(Series::merge);
        self.rejections = self.rejections.into_iter().chain(other.rejections).reduce(Series::merge);
        self.oversized_request = newer(self.oversized_request.take(), other.oversized_request);
        self.rejected_reply = newer(self.rejected_reply.take(), other.rejected_reply);
        self.slowed = self.slowed.take().into_iter().chain(other.slowed).max_by_key(|slowed| slowed.until_ms);
    }
}

impl Series {
    /// A series ends after this time without an event.
    pub(crate) const GAP_MS: i64 = 60_000;

    /// Joins two series, or returns the later one if they are too far apart.
    fn merge(self, other: Series) -> Series {
        let (earlier, later) = if self.until_ms <= other.until_ms { (self, other) } else { (other, self) };
        if later.first_ms.saturating_sub(earlier.until_ms) > Series::GAP_MS {
            return later;
        }
        Series {
            times: earlier.times.saturating_add(later.times),
            first_ms: earlier.first_ms.min(later.first_ms),
            ..later
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Live,
    Ended,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct End {
    /// One of `closed`, `expired`, `killed`, `replaced` or `unknown`.
    pub cause: String,
    pub at_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zxid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_heard_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalled_ms: Option<u32>,
    pub ephemerals: u32,
    #[serde(default)]
    pub ephemeral_paths: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub came_back: Option<CameBack>,
    /// The znodes that lost the most ephemerals.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<Parent>,
    /// The client's address, if the log carries it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// Set for an expiry, unless a server of an earlier release was a member at the time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evidence: Option<Evidence>,
    /// Whether the client is known to be a ClickHouse server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_clickhouse: bool,
}

/// A znode that lost children when a session ended.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Parent {
    pub path: String,
    /// Number of the session's ephemerals among its children.
    pub deleted: u32,
    /// Number of its children just before the end.
    pub children: u32,
}

/// The cause of an expiry, as the leader logged it. It is the same on every server, and never changes.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub struct Evidence {
    /// The name of a [`Cause`](crate::Cause), or `client_not_reading`.
    pub finding: String,
    /// The close reason of the last connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested_timeout_ms: Option<u32>,
    /// For `server_stalled`, the duration of the stall.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalled_ms: Option<u32>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct CameBack {
    pub first_ms: i64,
    pub times: u32,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Connection {
    /// Id of the server that held the connection. Absent from a server's own response.
    #[serde(default)]
    pub server: i64,
    pub attach: u32,
    pub peer: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identities: Option<String>,
    /// Whether the peer is `ostler proxy`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_proxied: bool,
    /// The reason why the proxy moved the session to this connection: `connection_lost`, `server_stopped`, `server_silent`,
    /// `server_not_serving` or `rebalanced`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub move_reason: Option<String>,
    pub timeout_ms: u32,
    pub opened_ms: i64,
    /// Time of the last contact with the client, or slightly earlier. Set only while the connection is open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heard_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closed_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub late_heartbeats: Option<LateHeartbeats>,
    /// The server's [finding](Evidence::finding) about the connection. Releases up to 0.2.0 report none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finding: Option<String>,
    #[serde(default)]
    pub oversized: u32,
    #[serde(default)]
    pub throttled: u32,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct LateHeartbeats {
    pub times: u32,
    pub longest_ms: u32,
    pub longest_until_ms: i64,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Stall {
    /// Id of the server that stalled. Absent from a server's own response.
    #[serde(default)]
    pub server: i64,
    pub until_ms: i64,
    pub for_ms: u32,
}

impl Stall {
    pub fn began_ms(&self) -> i64 {
        self.until_ms - i64::from(self.for_ms)
    }
}

/// A server that responded to the query.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Witness {
    pub server: i64,
    pub up_since_ms: i64,
}

/// History of a session, merged from the records of all servers.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Life {
    pub session: String,
    pub state: State,
    pub now_ms: i64,
    pub owner: i64,
    pub timeout_ms: u32,
    /// Number of connections that have attached to the session.
    pub attached: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<End>,
    /// Oldest first.
    pub connections: Vec<Connection>,
    pub stalls: Vec<Stall>,
    pub witnesses: Vec<Witness>,
    pub notes: Notes,
}

impl Life {
    /// Merges the records of several servers. Returns `None` if `records` is empty.
    pub fn of(session: String, records: Vec<Record>) -> Option<Life> {
        // A lagging server may not have applied the session's end or its latest attach yet.
        let ended = records.iter().any(|record| record.state == State::Ended);
        let newest =
            records.iter().filter(|record| (record.state == State::Ended) == ended).max_by_key(|record| {
                (record.end.as_ref().is_some_and(|end| end.cause != "unknown"), record.attached)
            })?;
        let mut life = Life {
            session,
            state: newest.state,
            now_ms: newest.now_ms,
            owner: newest.owner,
            timeout_ms: newest.timeout_ms,
            attached: newest.attached,
            end: newest.end.clone(),
            connections: Vec::new(),
            stalls: Vec::new(),
            witnesses: Vec::new(),
            notes: Notes::default(),
        };
        let mut connections = BTreeMap::new();
        for record in records {
            if let (Some(end), Some(theirs)) = (&mut life.end, record.end) {
                end.stalled_ms = end.stalled_ms.max(theirs.stalled_ms);
                end.came_back = match (end.came_back.take(), theirs.came_back) {
                    (Some(one), Some(other)) if other.first_ms < one.first_ms => Some(other),
                    (one, other) => one.or(other),
                };
            }
            let server = record.server;
            if server == life.owner {
                life.notes.requested_timeout_ms = record.notes.requested_timeout_ms;
            }
            life.notes.merge(record.notes);
            life.witnesses.push(Witness { server, up_since_ms: record.up_since_ms });
            for connection in record.connections {
                // A rejected connection does not increment `attach`, so the open time breaks the tie.
                let key = (connection.attach, connection.opened_ms, server);
                connections.insert(key, Connection { server, ..connection });
            }
            life.stalls.extend(record.stalls.into_iter().map(|stall| Stall { server, ..stall }));
        }
        if let Some(evidence) = life.end.as_ref().and_then(|end| end.evidence.as_ref()) {
            life.notes.requested_timeout_ms =
                evidence.requested_timeout_ms.or(life.notes.requested_timeout_ms);
        }
        life.connections = connections.into_values().collect();
        life.attribute_moves();
        life.stalls.sort_by_key(|stall| stall.until_ms);
        Some(life)
    }

    /// Marks the connections that a proxy closed in order to move the session. Their servers saw only a close by the peer.
    fn attribute_moves(&mut self) {
        for at in 1..self.connections.len() {
            let Ok([left, next]) = self.connections.get_disjoint_mut([at - 1, at]) else { continue };
            let is_deliberate = next.move_reason.as_ref().is_some_and(|reason| reason != "connection_lost");
            let is_by_proxy = matches!(left.end.as_deref(), Some("peer_closed" | "socket_error" | "moved"));
            if is_deliberate && is_by_proxy && left.attach.wrapping_add(1) == next.attach {
                left.end = Some("proxy_moved".to_owned());
                if left.finding.as_deref() == Some("client_gone") {
                    left.finding = Some("unknown".to_owned());
                }
            }
        }
    }

    /// Returns the entry for `server`, if that server responded.
    pub fn witness(&self, server: i64) -> Option<&Witness> {
        self.witnesses.iter().find(|witness| witness.server == server)
    }

    /// Returns the session's last connection, if the server that held it reported it.
    pub fn last_connection(&self) -> Option<&Connection> {
        self.connections.last().filter(|last| u64::from(last.attach) == self.attached & u64::from(u32::MAX))
    }
}

/// One server's list of sessions.
#[derive(Clone, Debug, Deserialize)]
pub struct List {
    pub version: u32,
    pub sessions: Vec<Listed>,
    /// Names of the pages that continue this list.
    #[serde(default)]
    pub next: Vec<String>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Listed {
    pub session: String,
    pub state: State,
    pub owner: i64,
    pub timeout_ms: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identities: Option<String>,
    /// Whether the client uses `ostler proxy`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_proxied: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub opened_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<i64>,
    /// Number of ephemeral znodes that the session owns, or that were deleted when it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ephemerals: Option<u32>,
    /// Recent trouble of a live session: `reply_too_large`, `contested`, `oversized_request` or `slowed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Number of paths that a live session watches, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watches: Option<u32>,
    /// Estimated number of those that do not exist. Set only for a session with hundreds of watches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub absent_watches: Option<u32>,
}

/// Merges session lists, keeping the most complete entry for each session. Live sessions come first.
pub fn merge(all: impl Iterator<Item = Listed>) -> Vec<Listed> {
    let mut merged: BTreeMap<String, Listed> = BTreeMap::new();
    // An ended entry takes precedence, because some servers may not have applied the end yet.
    let rank = |listed: &Listed| {
        let has_cause = listed.cause.as_ref().is_some_and(|cause| cause != "unknown");
        (listed.state == State::Ended, has_cause, listed.peer.is_some(), listed.identities.is_some())
    };
    for listed in all {
        let known = merged.entry(listed.session.clone()).or_insert_with(|| listed.clone());
        // Only the server that opened the session records this time, and the session may have moved since.
        let opened_ms = known.opened_ms.or(listed.opened_ms);
        // Waiting is the least serious trouble.
        let troubles = known.trouble.take().into_iter().chain(listed.trouble.clone());
        let trouble = troubles.max_by_key(|trouble| (trouble != "slowed", trouble.clone()));
        if rank(&listed) > rank(known) {
            *known = listed;
        }
        known.opened_ms = opened_ms;
        known.trouble = trouble.filter(|_| known.state == State::Live);
    }
    let mut sessions: Vec<Listed> = merged.into_values().collect();
    sessions.sort_by_key(|listed| (listed.state == State::Ended, listed.ended_ms.map(std::cmp::Reverse)));
    sessions
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_session_is_listed_once_with_its_most_complete_entry() {
        let listed = |more: Value| {
            let mut whole = json!({ "session": "0x1", "state": "live", "owner": 1, "timeout_ms": 4_000 });
            whole.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            serde_json::from_value::<Listed>(whole).unwrap()
        };
        let merged = |all: &[Value]| {
            let forth = merge(all.iter().cloned().map(listed));
            assert_eq!(
                forth,
                merge(all.iter().rev().cloned().map(listed)),
                "the order of responses must not matter"
            );
            serde_json::to_value(forth).unwrap()
        };
        let moved =
            merged(&[json!({ "opened_ms": 7 }), json!({ "owner": 2, "peer": "10.0.0.1:5" }), json!({})]);
        assert_eq!(moved[0]["opened_ms"], 7);
        assert_eq!((&moved[0]["peer"], &moved[0]["owner"]), (&json!("10.0.0.1:5"), &json!(2)));

        let ended = |session: &str, ended_ms: i64| json!({ "session": session, "state": "ended", "cause": "expired", "ended_ms": ended_ms });
        let all = merged(&[
            json!({ "peer": "10.0.0.1:5" }),
            ended("0x1", 8),
            ended("0x2", 9),
            json!({ "session": "0x3" }),
        ]);
        let order: Vec<_> = all.as_array().unwrap().iter().map(|listed| &listed["session"]).collect();
        assert_eq!(order, ["0x3", "0x2", "0x1"], "live sessions first, then the most recently ended");
    }
}

//! The JSON form in which a server sends its record of a session (protocol, "Session records").
//!
//! It differs from the serialization of a merged [`Life`](ostler_diagnosis::Life): it omits the server's id from each
//! connection and stall, and some empty values.

use ostler_diagnosis::{
    CameBack, Circumstances, Connection, End, Evidence, FullRecord, LateHeartbeats, Notes, Parent, State,
};
use ostler_types::SessionId;
use serde::Serialize;

/// Encodes this server's record of `session`.
pub fn record_json(session: SessionId, full: &FullRecord) -> Vec<u8> {
    let FullRecord { record, circumstances, .. } = full;
    let document = Document {
        version: record.version,
        session: session.to_string(),
        state: record.state,
        server: record.server,
        up_since_ms: record.up_since_ms,
        now_ms: record.now_ms,
        owner: record.owner,
        timeout_ms: record.timeout_ms,
        attached: record.attached,
        end: record.end.as_ref().map(EndJson),
        connections: record.connections.iter().map(ConnectionJson).collect(),
        stalls: record
            .stalls
            .iter()
            .map(|stall| StallJson { until_ms: stall.until_ms, for_ms: stall.for_ms })
            .collect(),
        notes: Some(&record.notes).filter(|&notes| *notes != Notes::default()),
        circumstances,
    };
    serde_json::to_vec_pretty(&document).expect("records always serialize")
}

#[derive(Serialize)]
struct Document<'a> {
    version: u32,
    session: String,
    state: State,
    server: i64,
    up_since_ms: i64,
    now_ms: i64,
    owner: i64,
    timeout_ms: u32,
    attached: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<EndJson<'a>>,
    connections: Vec<ConnectionJson<'a>>,
    stalls: Vec<StallJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    notes: Option<&'a Notes>,
    #[serde(skip_serializing_if = "Circumstances::is_empty")]
    circumstances: &'a Circumstances,
}

#[derive(Serialize)]
struct EndJson<'a>(#[serde(with = "EndFields")] &'a End);

#[derive(Serialize)]
#[serde(remote = "End")]
struct EndFields {
    cause: String,
    at_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    zxid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_heard_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    silent_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stalled_ms: Option<u32>,
    ephemerals: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ephemeral_paths: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    came_back: Option<CameBack>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parents: Vec<Parent>,
    #[serde(skip_serializing_if = "Option::is_none")]
    peer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    evidence: Option<Evidence>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_clickhouse: bool,
}

#[derive(Serialize)]
struct ConnectionJson<'a>(#[serde(with = "ConnectionFields")] &'a Connection);

#[derive(Serialize)]
#[serde(remote = "Connection")]
struct ConnectionFields {
    attach: u32,
    peer: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    identities: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_proxied: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    move_reason: Option<String>,
    timeout_ms: u32,
    opened_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    heard_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    closed_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    silent_ms: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    late_heartbeats: Option<LateHeartbeats>,
    finding: Option<String>,
    #[serde(skip_serializing_if = "is_zero")]
    oversized: u32,
    #[serde(skip_serializing_if = "is_zero")]
    throttled: u32,
}

#[derive(Serialize)]
struct StallJson {
    until_ms: i64,
    for_ms: u32,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_zero(count: &u32) -> bool {
    *count == 0
}

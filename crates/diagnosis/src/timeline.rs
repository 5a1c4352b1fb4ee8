//! Converts a session's history to a list of events.

use serde::Serialize;

use crate::format::{Several, seconds, times};
use crate::record::{Connection, End, Life};

/// An event in a session's history.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Event {
    /// Unix milliseconds.
    pub at_ms: i64,
    pub kind: EventKind,
    /// Id of the server on which the event occurred.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<i64>,
    /// Human-readable description, one line.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    Opened,
    /// The client reconnected, or its proxy moved the session.
    Attached,
    /// A heartbeat arrived late.
    Late,
    Disconnected,
    /// The server stalled.
    Stalled,
    Ended,
    /// The client reconnected after the session had ended.
    CameBack,
    /// The server began to delay the session's requests.
    Slowed,
}

/// Returns the session's events in chronological order.
pub fn timeline(life: &Life) -> Vec<Event> {
    let mut events: Vec<Event> = life.connections.iter().flat_map(of_connection).collect();
    events.extend(life.stalls.iter().map(|stall| Event {
        at_ms: stall.until_ms,
        kind: EventKind::Stalled,
        server: Some(stall.server),
        text: format!("server {} resumed after a stall of {}", stall.server, seconds(stall.for_ms.into())),
    }));
    events.extend(life.notes.slowed.iter().map(|slowed| Event {
        // The beginning is an estimate.
        at_ms: slowed.first_ms.max(life.connections.first().map_or(0, |first| first.opened_ms)),
        kind: EventKind::Slowed,
        server: None,
        text: format!("slowed for {}: waited {}", seconds(slowed.until_ms - slowed.first_ms), slowed.waits()),
    }));
    if let Some(end) = &life.end {
        events.push(Event { at_ms: end.at_ms, kind: EventKind::Ended, server: None, text: ended(end) });
        if let Some(back) = &end.came_back {
            let text = format!("client reconnected and was notified of the expiry ({})", times(back.times));
            events.push(Event { at_ms: back.first_ms, kind: EventKind::CameBack, server: None, text });
        }
    }
    events.sort_by_key(|event| event.at_ms);
    events
}

fn of_connection(connection: &Connection) -> Vec<Event> {
    let Connection { server, attach, peer, opened_ms, timeout_ms, .. } = connection;
    let event = |at_ms, kind, text| Event { at_ms, kind, server: Some(*server), text };
    let user = connection.identities.as_ref().map(|user| format!(" as {user}")).unwrap_or_default();
    let timeout = seconds((*timeout_ms).into());
    let proxy = if connection.is_proxied { "the proxy at " } else { "" };
    let by = format!("server {server} by {proxy}{peer}{user}");
    let (kind, opened) = match (attach, &connection.move_reason) {
        (_, Some(reason)) => (EventKind::Attached, format!("moved to {by}: {}", describe_move(reason))),
        (1, None) => (EventKind::Opened, format!("opened on {by}, timeout {timeout}")),
        (_, None) => (EventKind::Attached, format!("attached to {by}, timeout {timeout}")),
    };
    let mut events = vec![event(*opened_ms, kind, opened)];
    if let Some(late) = &connection.late_heartbeats {
        let (times, longest) = (late.times, seconds(late.longest_ms.into()));
        let text = format!("heartbeats resumed after {longest}; late heartbeats on this connection: {times}");
        events.push(event(late.longest_until_ms, EventKind::Late, text));
    }
    // A connection that closed with its session, or for a proxy's move, needs no event of its own.
    let end = connection.end.as_ref().filter(|end| !end.starts_with("session_") && *end != "proxy_moved");
    if let (Some(closed_ms), Some(end)) = (connection.closed_ms, end) {
        events.push(event(closed_ms, EventKind::Disconnected, disconnected(connection, end)));
    }
    events
}

fn disconnected(connection: &Connection, end: &str) -> String {
    let Connection { server, silent_ms, oversized, throttled, .. } = connection;
    let silent = seconds(silent_ms.unwrap_or(0).into());
    let mut text = if end == "server_ended" {
        format!("last record of the connection to server {server}, which later exited unexpectedly")
    } else if end == "shutdown" && connection.is_proxied {
        format!("server {server} is stopping and released the session to the proxy")
    } else if end == "rebalanced" {
        format!("connection to server {server} closed by an operator to balance the servers")
    } else {
        format!("connection to server {server} lost: {}; last contact {silent} earlier", describe_end(end))
    };
    for (count, outcome) in
        [(oversized, "too large"), (throttled, "refused for lack of disk space or memory")]
    {
        if *count > 0 {
            text.push_str(&format!("; requests {outcome}: {count}"));
        }
    }
    text
}

fn ended(end: &End) -> String {
    let mut text = match &*end.cause {
        "closed" => "closed by its client".to_owned(),
        "killed" => "killed by an operator".to_owned(),
        "replaced" => "replaced: its ClickHouse server restarted".to_owned(),
        "expired" => format!("expired: no heartbeat for {}", seconds(end.silent_ms.unwrap_or(0))),
        _ => "ended; no reachable server recorded the cause".to_owned(),
    };
    if let Some(stalled_ms) = end.stalled_ms.filter(|&ms| ms > 0) {
        text.push_str(&format!(
            ", of which {} did not count because the server stalled or had no quorum",
            seconds(stalled_ms.into())
        ));
    }
    if let Some(zxid) = &end.zxid {
        text.push_str(&format!(" (zxid {zxid})"));
    }
    if end.ephemerals > 0 {
        let paths = Several(&end.ephemeral_paths, end.ephemerals as usize);
        text.push_str(&format!("; ephemerals deleted: {paths}"));
    }
    text
}

/// Describes a [`Connection::move_reason`].
fn describe_move(reason: &str) -> &str {
    match reason {
        "connection_lost" => "the previous connection was lost",
        "server_stopped" => "the previous server was stopped",
        "server_silent" => "the previous server did not respond",
        "server_not_serving" => "the previous server had no quorum, or was removed",
        "rebalanced" => "the previous server had more than its share of the sessions",
        other => other,
    }
}

/// Describes a [`Connection::end`] code.
fn describe_end(end: &str) -> &str {
    match end {
        "peer_closed" => "closed by the client or the network",
        "socket_error" => "reset by the client or the network",
        "bad_frame" => "the client sent an invalid request",
        "client_ahead" => "the client had seen newer data than the server has",
        "moved" => "the client reconnected on a new connection",
        "auth_failed" => "authentication failed",
        "revoked" => "the certificate was revoked, or the user removed",
        "not_reading" => "the client stopped reading responses",
        "read_too_large" => "a read exceeded the limits for long reads",
        "lease_over" => "the server lost contact with the quorum, was drained, or its disk was full",
        "snapshot_installed" => "the server fell behind and installed a snapshot",
        "shutdown" => "the server was stopped",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Record;

    #[test]
    fn events_are_in_chronological_order() {
        let record: Record = serde_json::from_value(serde_json::json!({
            "version": 1, "state": "ended", "server": 2, "up_since_ms": 0, "now_ms": 60_000, "owner": 2,
            "timeout_ms": 9_000, "attached": 2,
            "end": {
                "cause": "expired", "at_ms": 30_000, "zxid": "0x5", "silent_ms": 10_000, "ephemerals": 2,
                "ephemeral_paths": ["/a"], "came_back": { "first_ms": 31_000, "times": 1 },
            },
            "connections": [
                { "attach": 1, "peer": "10.0.0.7:1", "timeout_ms": 9_000, "opened_ms": 1_000, "closed_ms": 5_000,
                  "end": "peer_closed", "silent_ms": 10, "throttled": 3 },
                { "attach": 2, "peer": "10.0.0.7:2", "timeout_ms": 9_000, "opened_ms": 6_000, "closed_ms": 30_001,
                  "end": "session_expired" },
            ],
            "stalls": [{ "until_ms": 5_500, "for_ms": 600 }],
        }))
        .unwrap();
        let events = timeline(&Life::of("0x1".to_owned(), vec![record]).unwrap());
        let kinds: Vec<EventKind> = events.iter().map(|event| event.kind).collect();
        use EventKind::{Attached, CameBack, Disconnected, Ended, Opened, Stalled};
        assert_eq!(kinds, [Opened, Disconnected, Stalled, Attached, Ended, CameBack]);
        assert!(
            events[1].text.ends_with("requests refused for lack of disk space or memory: 3"),
            "{}",
            events[1].text
        );
        let ended = "expired: no heartbeat for 10 s (zxid 0x5); ephemerals deleted: /a and 1 more";
        assert_eq!(events[4].text, ended);
    }
}

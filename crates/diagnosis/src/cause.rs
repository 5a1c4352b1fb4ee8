//! Determines the most probable cause of a session's end from its records, and suggests a remedy.

use serde::{Deserialize, Serialize};

use crate::format::{Several, counted, seconds, times};
use crate::record::{Connection, End, Life, Stall, State};

/// The cause of a session's end, or the state of a live session. `--json` prints these names.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The session is live and, as far as the records show, connected.
    Alive,
    /// The session is live and connected, but a heartbeat is overdue.
    Silent,
    /// The session is live, but its client is disconnected.
    Disconnected,
    ClosedByClient,
    /// An operator killed the session.
    KilledByOperator,
    /// The client process died and restarted with a new session.
    ReplacedByRestart,
    /// The connection stayed open, but heartbeats stopped.
    ClientSilent,
    /// The connection was closed, and the client never reconnected.
    ClientGone,
    /// The connection was closed, and the client reconnected after the session had expired.
    ClientLate,
    /// The server stalled, and the client did not reconnect in time.
    ServerStalled,
    /// The server stopped or crashed, and the client did not fail over in time.
    ServerStopped,
    /// The server lost contact with the quorum or fell behind, and the client did not fail over in time.
    ServerCutOff,
    /// The server closed the connection because of a client error.
    ClientMisbehaved,
    /// No responding server recorded the cause.
    Unknown,
}

impl Cause {
    /// Infers the cause of an expiry from the end code of the session's last connection. `None` means that the
    /// connection stayed open.
    pub fn of_last_end(end: Option<&str>) -> Cause {
        match end {
            None | Some("session_expired") => Cause::ClientSilent,
            Some("peer_closed" | "socket_error") => Cause::ClientGone,
            Some("shutdown" | "server_ended") => Cause::ServerStopped,
            Some("lease_over" | "snapshot_installed") => Cause::ServerCutOff,
            Some(end) if client_error(end).is_some() => Cause::ClientMisbehaved,
            Some(_) => Cause::Unknown,
        }
    }
}

/// The result of [`diagnose`].
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Diagnosis {
    pub cause: Cause,
    /// One paragraph that gives the cause and the remedy.
    pub explanation: String,
}

/// A restarted server resets the last contact time of its sessions within this many milliseconds of starting.
const RESTART_MS: i64 = 1_000;

/// Returns the time after a server stall, in milliseconds, within which a disconnect is attributed to the stall.
/// Clients check their connections about every third of the session timeout.
fn stall_window_ms(life: &Life) -> i64 {
    i64::from(life.timeout_ms) / 3
}

/// Returns the most probable cause of a session's end, or the state of a live session.
pub fn diagnose(life: &Life) -> Diagnosis {
    let (cause, mut explanation) = match (&life.end, life.state) {
        (None, _) | (_, State::Live) => live_session(life),
        (Some(end), State::Ended) => match &*end.cause {
            "closed" => closed(life),
            "killed" => (
                Cause::KilledByOperator,
                "An operator killed the session: the super user deleted its record, for example with \
                 `ostler session kill`. The client is not at fault, but must open a new session. Contact the \
                 ensemble's administrator."
                    .to_owned(),
            ),
            "replaced" => (
                Cause::ReplacedByRestart,
                "The session belonged to a ClickHouse server that exited without closing it. That server \
                 restarted and opened a new session, so the old one was removed before its timeout."
                    .to_owned(),
            ),
            "expired" => expired(life, end),
            _ => (
                Cause::Unknown,
                "The servers that responded were lagging when the session ended and did not record the \
                 cause. Query the other servers, or search their logs for the session id."
                    .to_owned(),
            ),
        },
    };
    explanation.push_str(&remarks(life, cause));
    Diagnosis { cause, explanation }
}

fn live_session(life: &Life) -> (Cause, String) {
    let timeout = seconds(life.timeout_ms.into());
    let away = |since: String| {
        (
            Cause::Disconnected,
            format!(
                "The session is live, but its client has no connection{since} Unless the client reconnects \
                 to any server, the session expires {timeout} after the last contact. Check that the client is \
                 running and that its connection string lists all servers."
            ),
        )
    };
    match life.last_connection() {
        Some(Connection { closed_ms: Some(closed_ms), end, server, .. }) => away(match end.as_deref() {
            // The time of the exit is only approximate.
            Some("server_ended") => format!(" since server {server} stopped."),
            Some(why) if let Some(client_error) = client_error(why) => format!(
                ": server {server} closed the last one {} ago because {client_error}.",
                seconds(life.now_ms - closed_ms)
            ),
            _ => format!(": it disconnected {} ago.", seconds(life.now_ms - closed_ms)),
        }),
        Some(last) if life.now_ms - last.heard_ms.unwrap_or(life.now_ms) > i64::from(life.timeout_ms) / 2 => {
            (
                Cause::Silent,
                format!(
                    "The session is live, but its client at {} has sent no heartbeat for {} (timeout \
                     {timeout}). The client process is paused, or the network is dropping its packets. The \
                     session will expire unless heartbeats resume.",
                    last.peer,
                    seconds(life.now_ms - last.heard_ms.unwrap_or(life.now_ms))
                ),
            )
        }
        Some(last) => (
            Cause::Alive,
            format!(
                "The session is live. Client {} is connected to server {}; the timeout is {timeout}.",
                last.peer, last.server
            ),
        ),
        None if life.witness(life.owner).is_some() => {
            away(format!(" to server {}, the session's last owner.", life.owner))
        }
        None => (
            Cause::Alive,
            format!(
                "The session is live on server {}, which did not respond; the timeout is {timeout}.",
                life.owner
            ),
        ),
    }
}

fn closed(life: &Life) -> (Cause, String) {
    let client = match life.last_connection() {
        Some(last) => format!("The client at {}", last.peer),
        None => "The client".to_owned(),
    };
    (
        Cause::ClosedByClient,
        format!(
            "{client} closed the session; it did not expire. If this was unintended, check where the \
             application closes its client: at process exit, at the end of a scope, in a shutdown hook, or in \
             a library that replaces its client after an error."
        ),
    )
}

fn expired(life: &Life, end: &End) -> (Cause, String) {
    let timeout = seconds(life.timeout_ms.into());
    let silent = seconds(end.silent_ms.unwrap_or(i64::from(life.timeout_ms)));
    let Some(last) = life.last_connection() else { return without_connection(life, end) };
    let Connection { server, peer, .. } = last;
    let lost_ms = last.closed_ms.unwrap_or(end.at_ms).min(end.at_ms);
    let heard_ms = end.last_heard_ms.unwrap_or(lost_ms);
    let stayed_open = last.end.as_deref().is_none_or(|end| end == "session_expired");
    let stalled = stalled_ms(life, *server, |stall| {
        // The stall is not the cause if the client opened the connection after it, or sent a later heartbeat on it.
        let stall_window_ms = if stayed_open { 0 } else { stall_window_ms(life) };
        stall.began_ms() <= lost_ms
            && stall.until_ms > last.opened_ms
            && stall.until_ms + stall_window_ms >= heard_ms
    });
    if let Some(stalled_ms) = stalled {
        return caused_by_stall(life, end, *server, stalled_ms);
    }
    let back = reconnect_remark(end);
    let away = seconds(end.at_ms - lost_ms);
    let last_end = last.end.as_deref();
    let cause = Cause::of_last_end(last_end);
    match cause {
        Cause::ClientSilent => (
            cause,
            format!(
                "The client at {peer} stopped sending heartbeats: its connection to server {server} stayed \
                 open, but nothing arrived for {silent} (timeout {timeout}). Either the process was paused \
                 (garbage collection, a suspended host, CPU starvation, a callback blocking the client's \
                 thread) or the network silently dropped its packets (a firewall that drops idle connections, \
                 a failed host or link).{back} Check the client's log and host at that time. If such pauses \
                 are normal, increase the session timeout."
            ),
        ),
        Cause::ClientGone if end.came_back.is_some() => (
            Cause::ClientLate,
            format!(
                "The client at {peer} disconnected from server {server} and did not reach any server for \
                 {away}, too long for its timeout of {timeout}.{back} Check for a connection string that does \
                 not list all servers, slow DNS resolution, a network outage, or a long delay between retries."
            ),
        ),
        Cause::ClientGone => (
            cause,
            format!(
                "The client at {peer} disconnected without closing its session: its connection to server \
                 {server} was closed from the client side, and it did not reconnect within the timeout of \
                 {timeout}. Usually the process crashed, was killed, or exited without closing its client. If \
                 it was still running, it could not reach the servers: check its log and the network."
            ),
        ),
        Cause::ServerStopped => (
            cause,
            format!(
                "Server {server} stopped while it owned the session, and the client at {peer} did not fail \
                 over within its timeout of {timeout}.{back} Check that its connection string lists all \
                 servers, that it can reach them, and that servers are not restarted faster than clients can \
                 fail over."
            ),
        ),
        Cause::ServerCutOff => (
            cause,
            format!(
                "Server {server} lost contact with the quorum or fell behind, and disconnected its clients. \
                 The client at {peer} did not fail over within its timeout of {timeout}.{back} Check the \
                 network between the servers, and that the client's connection string lists all of them."
            ),
        ),
        _ if let Some(client_error) = last_end.and_then(client_error) => (
            cause,
            format!(
                "Server {server} disconnected the client at {peer} because {client_error}. The client did not \
                 establish a working connection within the timeout of {timeout}.{back}"
            ),
        ),
        _ => (
            cause,
            format!(
                "The last recorded connection ended on server {server} ({}), and no heartbeat arrived for \
                 {silent}. Query the other servers too.",
                last_end.unwrap_or_default()
            ),
        ),
    }
}

/// Returns the total duration of the stalls of `server` that `counts` accepts, if it is long enough to make clients
/// disconnect.
fn stalled_ms(life: &Life, server: i64, counts: impl Fn(&Stall) -> bool) -> Option<i64> {
    let stalled = life.stalls.iter().filter(|stall| stall.server == server && counts(stall));
    let stalled_ms = stalled.map(|stall| i64::from(stall.for_ms)).sum();
    (stalled_ms >= stall_window_ms(life)).then_some(stalled_ms)
}

fn caused_by_stall(life: &Life, end: &End, server: i64, stalled_ms: i64) -> (Cause, String) {
    let (stalled, timeout, back) =
        (seconds(stalled_ms), seconds(life.timeout_ms.into()), reconnect_remark(end));
    let at = life.connections.last().map(|last| format!(" at {}", last.peer)).unwrap_or_default();
    (
        Cause::ServerStalled,
        format!(
            "Server {server} stalled for {stalled} while it owned the session, and the client{at} \
             disconnected because the server was unresponsive. Stalls do not count against session timeouts, \
             but the client did not reconnect within its timeout of {timeout}.{back} Check that server's host \
             for CPU starvation, swapping, or a suspended or migrated virtual machine. Check that the \
             client's connection string lists all servers."
        ),
    )
}

fn reconnect_remark(end: &End) -> String {
    match &end.came_back {
        Some(back) => format!(
            " The client reconnected {} after the session expired.",
            seconds(back.first_ms - end.at_ms)
        ),
        None => String::new(),
    }
}

/// Diagnoses an expiry when no responding server has a record of the last connection.
fn without_connection(life: &Life, end: &End) -> (Cause, String) {
    let owner = life.owner;
    let heard_ms = end.last_heard_ms.unwrap_or(end.at_ms);
    // A client that retries during a stall gives up before the server accepts the connection, so no record exists.
    let stalled = stalled_ms(life, owner, |stall| {
        stall.began_ms() <= end.at_ms && stall.until_ms + stall_window_ms(life) >= heard_ms
    });
    if let Some(stalled_ms) = stalled {
        return caused_by_stall(life, end, owner, stalled_ms);
    }
    let silent = seconds(end.silent_ms.unwrap_or(i64::from(life.timeout_ms)));
    let timeout = seconds(life.timeout_ms.into());
    let symptom = format!("The client sent no heartbeat for {silent} (timeout {timeout}).");
    let advice = "Check that the client's connection string lists all servers and that it can reach them.";
    match life.witness(owner) {
        Some(witness) if witness.up_since_ms + RESTART_MS >= heard_ms => (
            Cause::ServerStopped,
            format!(
                "Server {owner}, which owned the session, went down and restarted. The client did not \
                 reconnect to any server within the timeout of {timeout}. {advice}"
            ),
        ),
        Some(_) => (
            Cause::Unknown,
            format!(
                "{symptom} Server {owner}, which owned the session, no longer has a record of the last \
                 connection. Search its log for the session id."
            ),
        ),
        None => (
            Cause::ServerStopped,
            format!(
                "{symptom} Server {owner}, which owned the session, is not responding. If it went down at that \
                 time, the session expired because the client did not fail over. {advice} Otherwise, retry \
                 when that server is available: only it has the record of the last connection."
            ),
        ),
    }
}

/// Describes the client error behind a connection end code, with its remedy. Returns `None` for other codes.
fn client_error(end: &str) -> Option<&'static str> {
    Some(match end {
        "bad_frame" => {
            "it sent an invalid request (check for a faulty client, or another program using this port)"
        }
        "auth_failed" => "it failed to authenticate (check its credentials)",
        "not_reading" => "it stopped reading responses (check whether its thread is blocked)",
        "read_too_large" => "a read exceeded the limits for long reads (read fewer znodes at once)",
        "client_ahead" => {
            "it had seen newer data than the server has, which happens after a restore or when the \
             connection string mixes ensembles (restart the client)"
        }
        _ => return None,
    })
}

/// Returns sentences about additional findings, each with its remedy.
fn remarks(life: &Life, cause: Cause) -> String {
    let sum = |count: fn(&Connection) -> u32| life.connections.iter().map(count).sum::<u32>();
    let mut remarks = String::new();
    let oversized = sum(|connection| connection.oversized);
    if oversized > 0 {
        remarks.push_str(&format!(
            " The server refused {} larger than jute.maxbuffer (BADARGUMENTS): split large data, or raise \
             jute.maxbuffer on all servers and clients.",
            counted(oversized as usize, "request")
        ));
    }
    let throttled = sum(|connection| connection.throttled);
    if throttled > 0 {
        remarks.push_str(&format!(
            " The server refused {} for lack of disk space or memory (THROTTLEDOP): run `ostler status` for \
             the cause.",
            counted(throttled as usize, "write")
        ));
    }
    let late = life.connections.iter().filter_map(|connection| {
        // Heartbeats delayed by a server stall are not the client's fault.
        connection.late_heartbeats.as_ref().filter(|late| {
            !life.stalls.iter().any(|stall| {
                stall.server == connection.server
                    && stall.until_ms <= late.longest_until_ms + i64::from(life.timeout_ms)
                    && stall.until_ms > late.longest_until_ms - i64::from(late.longest_ms)
            })
        })
    });
    let (late_times, longest) =
        late.fold((0, 0), |(times, longest), late| (times + late.times, longest.max(late.longest_ms)));
    if late_times > 0 && cause != Cause::ServerStalled {
        remarks.push_str(&format!(
            " Heartbeats had been late {} before, with gaps of up to {}: this indicates client pauses or \
             network delays.",
            times(late_times),
            seconds(longest.into())
        ));
    }
    if let Some(End { ephemerals, ephemeral_paths, .. }) = life.end.as_ref().filter(|end| end.ephemerals > 0)
    {
        let paths = Several(ephemeral_paths, *ephemerals as usize);
        remarks.push_str(&format!(
            " Ending the session deleted {}: {paths}.",
            counted(*ephemerals as usize, "ephemeral znode")
        ));
    }
    remarks
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::record::Record;

    /// Returns one server's record of a session with a timeout of 9 s, last contact at 20 s and expiry at 30 s.
    fn record(server: i64, changes: Value) -> Record {
        let mut record = json!({
            "version": 1, "session": "0x1", "state": "ended", "server": server, "up_since_ms": 0, "now_ms": 60_000,
            "owner": 1, "timeout_ms": 9_000, "attached": 1,
            "end": {
                "cause": "expired", "at_ms": 30_000, "zxid": "0x5", "last_heard_ms": 20_000, "silent_ms": 10_000,
                "ephemerals": 0,
            },
            "connections": [], "stalls": [],
        });
        merge(&mut record, changes);
        serde_json::from_value(record).unwrap()
    }

    fn merge(into: &mut Value, changes: Value) {
        match (into, changes) {
            (Value::Object(into), Value::Object(changes)) => {
                for (key, change) in changes {
                    merge(into.entry(key).or_insert(Value::Null), change);
                }
            }
            (into, changes) => *into = changes,
        }
    }

    fn connection(end: Option<(&str, i64)>) -> Value {
        let mut connection =
            json!({ "attach": 1, "peer": "10.0.0.7:4711", "timeout_ms": 9_000, "opened_ms": 1_000 });
        if let Some((end, closed_ms)) = end {
            merge(&mut connection, json!({ "end": end, "closed_ms": closed_ms, "silent_ms": 10 }));
        }
        json!({ "connections": [connection] })
    }

    fn cause(records: Vec<Record>) -> Cause {
        diagnose(&Life::of("0x1".to_owned(), records).unwrap()).cause
    }

    #[test]
    fn the_end_of_the_last_connection_determines_the_cause() {
        for (end, expected) in [
            (None, Cause::ClientSilent),
            (Some(("session_expired", 30_001)), Cause::ClientSilent),
            (Some(("peer_closed", 20_010)), Cause::ClientGone),
            (Some(("socket_error", 20_010)), Cause::ClientGone),
            (Some(("shutdown", 20_010)), Cause::ServerStopped),
            (Some(("server_ended", 20_010)), Cause::ServerStopped),
            (Some(("lease_over", 20_010)), Cause::ServerCutOff),
            (Some(("not_reading", 20_010)), Cause::ClientMisbehaved),
            (Some(("something_new", 20_010)), Cause::Unknown),
        ] {
            assert_eq!(cause(vec![record(1, connection(end))]), expected, "{end:?}");
        }
        for (end, expected) in [
            ("closed", Cause::ClosedByClient),
            ("killed", Cause::KilledByOperator),
            ("replaced", Cause::ReplacedByRestart),
        ] {
            assert_eq!(cause(vec![record(1, json!({ "end": { "cause": end } }))]), expected);
        }
    }

    #[test]
    fn a_client_that_reconnected_after_expiry_is_late_not_gone() {
        let mut reconnected = connection(Some(("peer_closed", 20_010)));
        merge(&mut reconnected, json!({ "end": { "came_back": { "first_ms": 31_000, "times": 1 } } }));
        assert_eq!(cause(vec![record(1, reconnected.clone())]), Cause::ClientLate);
        // The client may reconnect to a different server.
        let (connected, asked) =
            (record(1, connection(Some(("peer_closed", 20_010)))), record(2, reconnected));
        assert_eq!(cause(vec![connected, Record { connections: Vec::new(), ..asked }]), Cause::ClientLate);
    }

    #[test]
    fn a_server_stall_is_the_cause_if_the_client_disconnected_during_it() {
        let with_stall = |until_ms: i64, for_ms: u32| {
            let mut reconnected = connection(Some(("peer_closed", 24_000)));
            merge(&mut reconnected, json!({ "stalls": [{ "until_ms": until_ms, "for_ms": for_ms }] }));
            reconnected
        };
        assert_eq!(cause(vec![record(1, with_stall(26_000, 6_000))]), Cause::ServerStalled);
        for (until_ms, for_ms) in [(26_000, 600), (10_000, 6_000), (31_000, 6_000)] {
            let cause = cause(vec![record(1, with_stall(until_ms, for_ms))]);
            assert_eq!(cause, Cause::ClientGone, "{for_ms} ms until {until_ms}");
        }
        // A stall of another server is not the cause.
        let other = Record { connections: Vec::new(), ..record(2, with_stall(26_000, 6_000)) };
        assert_eq!(
            cause(vec![record(1, connection(Some(("peer_closed", 24_000)))), other]),
            Cause::ClientGone
        );
    }

    #[test]
    fn a_stall_does_not_count_if_the_client_was_active_after_it() {
        let stalls = json!({ "stalls": [{ "until_ms": 19_000, "for_ms": 6_000 }] });
        // The client reconnected after the stall, and that connection was closed later.
        let mut came_later = connection(Some(("peer_closed", 20_010)));
        came_later["connections"][0]["opened_ms"] = json!(19_500);
        merge(&mut came_later, stalls.clone());
        assert_eq!(cause(vec![record(1, came_later)]), Cause::ClientGone);
        // The connection stayed open, and heartbeats resumed.
        let mut silent = connection(None);
        merge(&mut silent, stalls);
        assert_eq!(cause(vec![record(1, silent.clone())]), Cause::ClientSilent);
        silent["stalls"][0]["until_ms"] = json!(21_000);
        assert_eq!(cause(vec![record(1, silent)]), Cause::ServerStalled);
    }

    #[test]
    fn heartbeats_delayed_by_a_server_stall_are_not_late() {
        let remarks = |stalled_until_ms: i64| {
            let mut reconnected = connection(Some(("peer_closed", 20_010)));
            reconnected["connections"][0]["late_heartbeats"] =
                json!({ "times": 1, "longest_ms": 7_000, "longest_until_ms": 10_000 });
            merge(&mut reconnected, json!({ "stalls": [{ "until_ms": stalled_until_ms, "for_ms": 6_000 }] }));
            diagnose(&Life::of("0x1".to_owned(), vec![record(1, reconnected)]).unwrap()).explanation
        };
        assert!(!remarks(9_900).contains("late"));
        assert!(remarks(2_000).contains("late"));
    }

    #[test]
    fn a_missing_or_restarted_owner_counts_as_stopped() {
        assert_eq!(cause(vec![record(2, json!({}))]), Cause::ServerStopped);
        // A server resets the last contact time of all its sessions when it starts.
        for up_since_ms in [25_000, 19_990] {
            assert_eq!(cause(vec![record(1, json!({ "up_since_ms": up_since_ms }))]), Cause::ServerStopped);
        }
        assert_eq!(cause(vec![record(1, json!({}))]), Cause::Unknown);
        let stalled = json!({ "stalls": [{ "until_ms": 26_000, "for_ms": 6_000 }] });
        assert_eq!(cause(vec![record(1, stalled)]), Cause::ServerStalled);
    }

    #[test]
    fn live_sessions_are_classified_by_their_connection() {
        let live_session = |end| {
            let mut reconnected = connection(end);
            merge(&mut reconnected, json!({ "state": "live", "end": null }));
            reconnected
        };
        assert_eq!(cause(vec![record(1, live_session(None))]), Cause::Alive);
        assert_eq!(cause(vec![record(1, live_session(Some(("peer_closed", 50_000))))]), Cause::Disconnected);
        let ahead = diagnose(
            &Life::of("0x1".into(), vec![record(1, live_session(Some(("client_ahead", 50_000))))]).unwrap(),
        );
        assert!(ahead.cause == Cause::Disconnected && ahead.explanation.contains("newer data"), "{ahead:?}");
        // The owner responded but has no connection for the session.
        let unknown = json!({ "state": "live", "end": null });
        assert_eq!(cause(vec![record(1, unknown.clone())]), Cause::Disconnected);
        assert_eq!(cause(vec![record(2, unknown)]), Cause::Alive);
        let mut silent = live_session(None);
        merge(&mut silent, json!({ "now_ms": 40_000 }));
        silent["connections"][0]["heard_ms"] = json!(35_000);
        assert_eq!(cause(vec![record(1, silent.clone())]), Cause::Silent);
        silent["connections"][0]["heard_ms"] = json!(36_000);
        assert_eq!(cause(vec![record(1, silent)]), Cause::Alive);
        // A server that has not applied the end yet is ignored.
        assert_eq!(cause(vec![record(1, live_session(None)), record(2, json!({}))]), Cause::ClientSilent);
    }
}

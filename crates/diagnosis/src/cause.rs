//! From what was recorded to the most probable cause, and what to do about it.

use serde::{Deserialize, Serialize};

use crate::format::{Several, counted, seconds, times};
use crate::record::{Connection, End, Life, Stall, State};

/// What a session's end, or its present state, comes from. The names are what `--json` prints.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// It lives and has a connection, as far as is known.
    Alive,
    /// It lives and has a connection, and no heartbeat has come when one was due.
    Silent,
    /// It lives, and its client is away.
    Disconnected,
    ClosedByClient,
    /// An operator ended it.
    KilledByOperator,
    /// Its program had died, and has started again.
    ReplacedByRestart,
    /// Its connection stayed open, and nothing came on it any more.
    ClientSilent,
    /// Its connection was closed, and the client never came back.
    ClientGone,
    /// Its connection was closed, and the client came back when it was too late.
    ClientLate,
    /// The server stood still, and the client was lost over it.
    ServerStalled,
    /// Its server was stopped or died, and the client found no other one in time.
    ServerStopped,
    /// Its server lost the majority, or was behind, and the client found no other one in time.
    ServerCutOff,
    /// The server closed the connection because of what the client did.
    ClientMisbehaved,
    /// Nobody who answered has seen the end.
    Unknown,
}

impl Cause {
    /// Why a session has expired, as far as the end of its last connection tells. None is one that stayed open.
    pub fn of_last_end(end: Option<&str>) -> Cause {
        match end {
            None | Some("session_expired") => Cause::ClientSilent,
            Some("peer_closed" | "socket_error") => Cause::ClientGone,
            Some("shutdown" | "server_ended") => Cause::ServerStopped,
            Some("lease_over" | "snapshot_installed") => Cause::ServerCutOff,
            Some(end) if misdeed(end).is_some() => Cause::ClientMisbehaved,
            Some(_) => Cause::Unknown,
        }
    }
}

/// The answer to "why?".
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Diagnosis {
    pub cause: Cause,
    /// One paragraph: the cause and what to do.
    pub explanation: String,
}

/// A server that was started again says from then on that it has heard its sessions, all within this time, milliseconds.
const RESTART_MS: i64 = 1_000;

/// A client that loses its connection within this time after a stall of the server has lost it to that, milliseconds:
/// clients look at their connections every third of a timeout or so.
fn aftermath_ms(life: &Life) -> i64 {
    i64::from(life.timeout_ms) / 3
}

/// The most probable cause of a session's end, or of its present state.
pub fn diagnose(life: &Life) -> Diagnosis {
    let (cause, mut explanation) = match (&life.end, life.state) {
        (None, _) | (_, State::Live) => living(life),
        (Some(end), State::Ended) => match &*end.cause {
            "closed" => closed(life),
            "killed" => (
                Cause::KilledByOperator,
                "An operator ended the session: the super user deleted its record, as `ostler session kill` does. The \
                 client did nothing wrong; it has to open a new session. Ask who administers the ensemble."
                    .to_owned(),
            ),
            "replaced" => (
                Cause::ReplacedByRestart,
                "The session belonged to a ClickHouse server that ended without closing it. The server has started again and \
                 has a new session, so the old one did not have to expire."
                    .to_owned(),
            ),
            "expired" => expired(life, end),
            _ => (
                Cause::Unknown,
                "The servers that answered were behind when the session ended and have not seen why. Ask the others of \
                 the ensemble too, or look for the session's id in their logs."
                    .to_owned(),
            ),
        },
    };
    explanation.push_str(&remarks(life, cause));
    Diagnosis { cause, explanation }
}

fn living(life: &Life) -> (Cause, String) {
    let timeout = seconds(life.timeout_ms.into());
    let away = |since: String| {
        (
            Cause::Disconnected,
            format!(
                "The session lives, but its client has no connection{since} Unless it comes back to any server \
                 of the ensemble, the session expires {timeout} after it was last heard. See that the client runs and \
                 that its connection string names all servers."
            ),
        )
    };
    match life.last_connection() {
        Some(Connection { closed_ms: Some(closed_ms), end, server, .. }) => away(match end.as_deref() {
            // When that was is known only roughly.
            Some("server_ended") => format!(" since server {server} ended."),
            Some(why) if let Some(misdeed) = misdeed(why) => format!(
                ": server {server} closed the last one {} ago because {misdeed}.",
                seconds(life.now_ms - closed_ms)
            ),
            _ => format!(", for {} now.", seconds(life.now_ms - closed_ms)),
        }),
        Some(last) if life.now_ms - last.heard_ms.unwrap_or(life.now_ms) > i64::from(life.timeout_ms) / 2 => {
            (
                Cause::Silent,
                format!(
                    "The session lives, but its client at {} has not been heard for {}, and its timeout is {timeout}: the \
                 process stands still, or the network drops its packets. Unless it is heard in time, the session expires.",
                    last.peer,
                    seconds(life.now_ms - last.heard_ms.unwrap_or(life.now_ms))
                ),
            )
        }
        Some(last) => (
            Cause::Alive,
            format!(
                "The session lives. Server {} serves it to {}; its timeout is {timeout}.",
                last.server, last.peer
            ),
        ),
        None if life.witness(life.owner).is_some() => {
            away(format!(" to server {}, which had it last.", life.owner))
        }
        None => (
            Cause::Alive,
            format!(
                "The session lives, on server {}, which did not answer; its timeout is {timeout}.",
                life.owner
            ),
        ),
    }
}

fn closed(life: &Life) -> (Cause, String) {
    let who = match life.last_connection() {
        Some(last) => format!("The client at {}", last.peer),
        None => "The client".to_owned(),
    };
    (
        Cause::ClosedByClient,
        format!(
            "{who} closed the session itself; it did not expire. If that was not intended, look in the application for \
             what closes the client: the end of the program or of a scope, a shutdown hook, or a library that replaces \
             its client after an error."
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
        // A client that was heard again on the same connection, or opened it later, was not lost because of the stall.
        let aftermath_ms = if stayed_open { 0 } else { aftermath_ms(life) };
        stall.began_ms() <= lost_ms
            && stall.until_ms > last.opened_ms
            && stall.until_ms + aftermath_ms >= heard_ms
    });
    if let Some(stalled_ms) = stalled {
        return lost_over_a_stall(life, end, *server, stalled_ms);
    }
    let back = came_back(end);
    let away = seconds(end.at_ms - lost_ms);
    let last_end = last.end.as_deref();
    let cause = Cause::of_last_end(last_end);
    match cause {
        Cause::ClientSilent => (
            cause,
            format!(
                "The client at {peer} fell silent: its connection to server {server} stayed open, but nothing came on it for \
                 {silent}, not even a heartbeat, and the timeout was {timeout}. Either the process stood still (garbage \
                 collection, a suspended machine, no CPU, a callback that blocks the client's thread) or the network \
                 dropped its packets without a word (a firewall that forgets idle connections, a host or cable \
                 lost).{back} Look at the client's own log and its machine at that time; if it pauses that long in ordinary \
                 life, ask for a longer session timeout."
            ),
        ),
        Cause::ClientGone if end.came_back.is_some() => (
            Cause::ClientLate,
            format!(
                "The client at {peer} lost or closed its connection to server {server} and did not reach any server for \
                 {away}, which was too long for its timeout of {timeout}.{back} See what kept it: a connection string \
                 that does not name all servers, slow name resolution, a network that was down, long pauses between \
                 attempts."
            ),
        ),
        Cause::ClientGone => (
            cause,
            format!(
                "The client at {peer} went away without closing its session: its connection to server {server} was closed \
                 from its side, and within the timeout of {timeout} it did not come back to any server. Most often the \
                 process ended: it crashed, was killed, or left without closing its client. If it still ran, it could not \
                 reach the servers: look at its log, and at the network between them."
            ),
        ),
        Cause::ServerStopped => (
            cause,
            format!(
                "Server {server} ended while it held the session, and the client at {peer} did not reach another one within \
                 its timeout of {timeout}.{back} See that its connection string names all servers, that it can reach them, \
                 and that they are not restarted faster than clients can move."
            ),
        ),
        Cause::ServerCutOff => (
            cause,
            format!(
                "Server {server} was out of touch with the majority, or behind it, and sent its clients away; the one at \
                 {peer} did not reach another server within its timeout of {timeout}.{back} Look at the network between \
                 the servers, and see that the client's connection string names all of them."
            ),
        ),
        _ if let Some(misdeed) = last_end.and_then(misdeed) => (
            cause,
            format!(
                "Server {server} closed the connection of the client at {peer} because {misdeed}, and within the timeout of \
                 {timeout} no server got on with it better.{back}"
            ),
        ),
        _ => (
            cause,
            format!(
                "The last connection that is known of ended on server {server} ({}), and nothing was heard for {silent}. \
                 Ask the other servers too.",
                last_end.unwrap_or_default()
            ),
        ),
    }
}

/// For how long a server stood still in such stalls, if clients leave it for that.
fn stalled_ms(life: &Life, server: i64, counts: impl Fn(&Stall) -> bool) -> Option<i64> {
    let stalled = life.stalls.iter().filter(|stall| stall.server == server && counts(stall));
    let stalled_ms = stalled.map(|stall| i64::from(stall.for_ms)).sum();
    (stalled_ms >= aftermath_ms(life)).then_some(stalled_ms)
}

fn lost_over_a_stall(life: &Life, end: &End, server: i64, stalled_ms: i64) -> (Cause, String) {
    let (stalled, timeout, back) = (seconds(stalled_ms), seconds(life.timeout_ms.into()), came_back(end));
    let at = life.connections.last().map(|last| format!(" at {}", last.peer)).unwrap_or_default();
    (
        Cause::ServerStalled,
        format!(
            "Server {server} stood still for {stalled} while it held the session, and its client{at} was lost over it: \
             clients leave a server that does not answer. Servers get such time back for their sessions, but the \
             client did not return within its timeout of {timeout}.{back} Look at that server's machine: CPU, swapping, a \
             suspended or migrated virtual machine. See that the client's connection string names all servers."
        ),
    )
}

fn came_back(end: &End) -> String {
    match &end.came_back {
        Some(back) => format!(" It came back {} after the end.", seconds(back.first_ms - end.at_ms)),
        None => String::new(),
    }
}

/// Nobody who answered remembers the last connection.
fn without_connection(life: &Life, end: &End) -> (Cause, String) {
    let owner = life.owner;
    let heard_ms = end.last_heard_ms.unwrap_or(end.at_ms);
    // A client that tries again while the server stands still has given up before the server gets to see it.
    let stalled = stalled_ms(life, owner, |stall| {
        stall.began_ms() <= end.at_ms && stall.until_ms + aftermath_ms(life) >= heard_ms
    });
    if let Some(stalled_ms) = stalled {
        return lost_over_a_stall(life, end, owner, stalled_ms);
    }
    let silent = seconds(end.silent_ms.unwrap_or(i64::from(life.timeout_ms)));
    let timeout = seconds(life.timeout_ms.into());
    let what = format!("Nothing was heard from the client for {silent}, and its timeout was {timeout}.");
    let advice = "See that the client's connection string names all servers, and that it can reach them.";
    match life.witness(owner) {
        Some(witness) if witness.up_since_ms + RESTART_MS >= heard_ms => (
            Cause::ServerStopped,
            format!(
                "Server {owner}, which had held the session, went down and was started again, and within the timeout of \
                 {timeout} the client reached neither it nor another one. {advice}"
            ),
        ),
        Some(_) => (
            Cause::Unknown,
            format!(
                "{what} Server {owner}, which held it, has forgotten how its last connection fared: look for the session's \
                 id in its log."
            ),
        ),
        None => (
            Cause::ServerStopped,
            format!(
                "{what} Server {owner}, which held the session, does not answer now. If it went down at that time, that is \
                 the cause: the client did not reach another one before the session expired. {advice} Otherwise ask again \
                 when that server answers: it alone knows how the last connection fared."
            ),
        ),
    }
}

/// What the client had done if a connection ended so, and what to do about it.
fn misdeed(end: &str) -> Option<&'static str> {
    Some(match end {
        "bad_frame" => {
            "it sent what is no request (look for what else connects to this port, or for a faulty client)"
        }
        "auth_failed" => "it could not show who it is (look at its credentials)",
        "not_reading" => "it did not take what it was sent (look for what blocks the client's thread)",
        "read_too_large" => "a read exceeded the limits for long reads (read fewer znodes at once)",
        "client_ahead" => {
            "it had seen newer data than the server has, as after a restore, or with servers of different ensembles in \
             its connection string (start the client anew)"
        }
        _ => return None,
    })
}

/// What else was noticed, each with its remedy.
fn remarks(life: &Life, cause: Cause) -> String {
    let sum = |count: fn(&Connection) -> u32| life.connections.iter().map(count).sum::<u32>();
    let mut remarks = String::new();
    let oversized = sum(|connection| connection.oversized);
    if oversized > 0 {
        remarks.push_str(&format!(
            " The client sent {} larger than jute.maxbuffer, and the server refused that (BADARGUMENTS): split large \
             data, or raise jute.maxbuffer on all servers and clients.",
            counted(oversized as usize, "request")
        ));
    }
    let throttled = sum(|connection| connection.throttled);
    if throttled > 0 {
        remarks.push_str(&format!(
            " The server refused {} for which there was no room on a disk or in memory (THROTTLEDOP): `ostler status` names the \
             cause.",
            counted(throttled as usize, "write")
        ));
    }
    let late = life.connections.iter().filter_map(|connection| {
        // Nobody is heard by a server that stands still.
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
            " Its heartbeats had been late {} before, with up to {} without a sign of life: it pauses, or its network does.",
            times(late_times),
            seconds(longest.into())
        ));
    }
    if let Some(End { ephemerals, ephemeral_paths, .. }) = life.end.as_ref().filter(|end| end.ephemerals > 0)
    {
        let paths = Several(ephemeral_paths, *ephemerals as usize);
        remarks.push_str(&format!(
            " With the session went {}: {paths}.",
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

    /// What server 1 or 2 says of a session with a timeout of 9 s that was last heard at 20 s and expired at 30 s.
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
    fn the_way_the_last_connection_ended_tells_the_cause() {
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
    fn a_client_that_came_back_too_late_was_not_gone() {
        let mut told = connection(Some(("peer_closed", 20_010)));
        merge(&mut told, json!({ "end": { "came_back": { "first_ms": 31_000, "times": 1 } } }));
        assert_eq!(cause(vec![record(1, told.clone())]), Cause::ClientLate);
        // It may have asked another server than the one it was connected to.
        let (connected, asked) = (record(1, connection(Some(("peer_closed", 20_010)))), record(2, told));
        assert_eq!(cause(vec![connected, Record { connections: Vec::new(), ..asked }]), Cause::ClientLate);
    }

    #[test]
    fn a_stall_of_the_server_counts_if_the_client_was_lost_over_it() {
        let with_stall = |until_ms: i64, for_ms: u32| {
            let mut told = connection(Some(("peer_closed", 24_000)));
            merge(&mut told, json!({ "stalls": [{ "until_ms": until_ms, "for_ms": for_ms }] }));
            told
        };
        assert_eq!(cause(vec![record(1, with_stall(26_000, 6_000))]), Cause::ServerStalled);
        for (until_ms, for_ms) in [(26_000, 600), (10_000, 6_000), (31_000, 6_000)] {
            let cause = cause(vec![record(1, with_stall(until_ms, for_ms))]);
            assert_eq!(cause, Cause::ClientGone, "{for_ms} ms until {until_ms}");
        }
        // Another server's does not.
        let other = Record { connections: Vec::new(), ..record(2, with_stall(26_000, 6_000)) };
        assert_eq!(
            cause(vec![record(1, connection(Some(("peer_closed", 24_000)))), other]),
            Cause::ClientGone
        );
    }

    #[test]
    fn a_stall_does_not_count_if_the_client_was_well_after_it() {
        let stalls = json!({ "stalls": [{ "until_ms": 19_000, "for_ms": 6_000 }] });
        // It came back after the stall, and was closed then.
        let mut came_later = connection(Some(("peer_closed", 20_010)));
        came_later["connections"][0]["opened_ms"] = json!(19_500);
        merge(&mut came_later, stalls.clone());
        assert_eq!(cause(vec![record(1, came_later)]), Cause::ClientGone);
        // Its connection stayed open, and it was heard again.
        let mut silent = connection(None);
        merge(&mut silent, stalls);
        assert_eq!(cause(vec![record(1, silent.clone())]), Cause::ClientSilent);
        silent["stalls"][0]["until_ms"] = json!(21_000);
        assert_eq!(cause(vec![record(1, silent)]), Cause::ServerStalled);
    }

    #[test]
    fn heartbeats_that_a_standing_server_did_not_hear_were_not_late() {
        let remarks = |stalled_until_ms: i64| {
            let mut told = connection(Some(("peer_closed", 20_010)));
            told["connections"][0]["late_heartbeats"] =
                json!({ "times": 1, "longest_ms": 7_000, "longest_until_ms": 10_000 });
            merge(&mut told, json!({ "stalls": [{ "until_ms": stalled_until_ms, "for_ms": 6_000 }] }));
            diagnose(&Life::of("0x1".to_owned(), vec![record(1, told)]).unwrap()).explanation
        };
        assert!(!remarks(9_900).contains("late"));
        assert!(remarks(2_000).contains("late"));
    }

    #[test]
    fn without_the_owners_word_its_absence_speaks() {
        assert_eq!(cause(vec![record(2, json!({}))]), Cause::ServerStopped);
        // A server that is started says that it has heard everybody.
        for up_since_ms in [25_000, 19_990] {
            assert_eq!(cause(vec![record(1, json!({ "up_since_ms": up_since_ms }))]), Cause::ServerStopped);
        }
        assert_eq!(cause(vec![record(1, json!({}))]), Cause::Unknown);
        let stalled = json!({ "stalls": [{ "until_ms": 26_000, "for_ms": 6_000 }] });
        assert_eq!(cause(vec![record(1, stalled)]), Cause::ServerStalled);
    }

    #[test]
    fn who_lives_is_told_from_who_is_away() {
        let living = |end| {
            let mut told = connection(end);
            merge(&mut told, json!({ "state": "live", "end": null }));
            told
        };
        assert_eq!(cause(vec![record(1, living(None))]), Cause::Alive);
        assert_eq!(cause(vec![record(1, living(Some(("peer_closed", 50_000))))]), Cause::Disconnected);
        let ahead = diagnose(
            &Life::of("0x1".into(), vec![record(1, living(Some(("client_ahead", 50_000))))]).unwrap(),
        );
        assert!(ahead.cause == Cause::Disconnected && ahead.explanation.contains("newer data"), "{ahead:?}");
        // A server that has the session and knows no connection of it says so.
        let unknown = json!({ "state": "live", "end": null });
        assert_eq!(cause(vec![record(1, unknown.clone())]), Cause::Disconnected);
        assert_eq!(cause(vec![record(2, unknown)]), Cause::Alive);
        let mut silent = living(None);
        merge(&mut silent, json!({ "now_ms": 40_000 }));
        silent["connections"][0]["heard_ms"] = json!(35_000);
        assert_eq!(cause(vec![record(1, silent.clone())]), Cause::Silent);
        silent["connections"][0]["heard_ms"] = json!(36_000);
        assert_eq!(cause(vec![record(1, silent)]), Cause::Alive);
        // A server that has not heard of the end yet does not count.
        assert_eq!(cause(vec![record(1, living(None)), record(2, json!({}))]), Cause::ClientSilent);
    }
}

//! Determines the cause of a session's end, or the state of a live session, from its records, and suggests a remedy.

mod culprit;
mod expiry;
mod live;
mod remarks;
mod silence;

use serde::{Deserialize, Serialize};

use crate::circumstances::Circumstances;
use crate::format::server_list;
use crate::record::{Life, State};
pub(crate) use culprit::Culprit;
use expiry::expired;
use live::live_session;
use remarks::{denied, failed_handshakes, limit_reached, remarks};
pub(crate) use silence::Verdicts;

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
    /// The connection stayed open, but heartbeats stopped. The [`Circumstances`] may blame a proxy.
    ClientSilent,
    /// The connection was closed from the client's side, and the client did not reconnect in time. The
    /// [`Circumstances`] may blame a proxy.
    ClientGone,
    /// Reported by release 0.2.0 instead of `ClientGone` once the client had reconnected.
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
    /// The leader had no contact with the session's server, and the client did not fail over in time.
    ServerUnreachable,
    /// The server closed the connection for lack of disk space or memory, and the client did not fail over in time.
    ServerOverloaded,
    /// The session is live, but its client keeps disconnecting after a reply that exceeds its buffer.
    ReplyTooLarge,
    /// The session is live, and two clients keep taking it from each other.
    Contested,
    /// An operator closed the connection to balance or drain the servers, and the client did not resume its session.
    Rebalanced,
    /// The client disconnected after a long wait for the response to its handshake.
    SlowHandshake,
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
            Some("rebalanced") => Cause::Rebalanced,
            Some(end) if client_error(end).is_some() => Cause::ClientMisbehaved,
            Some(_) => Cause::Unknown,
        }
    }

    /// Returns the cause for a [finding](crate::Evidence::finding).
    pub fn of_finding(finding: &str) -> Cause {
        match finding {
            "client_silent" | "client_not_reading" => Cause::ClientSilent,
            "client_gone" => Cause::ClientGone,
            "client_misbehaved" => Cause::ClientMisbehaved,
            "server_stalled" => Cause::ServerStalled,
            "server_stopped" => Cause::ServerStopped,
            "server_cut_off" => Cause::ServerCutOff,
            "server_overloaded" => Cause::ServerOverloaded,
            "server_unreachable" => Cause::ServerUnreachable,
            "rebalanced" => Cause::Rebalanced,
            "slow_handshake" => Cause::SlowHandshake,
            _ => Cause::Unknown,
        }
    }

    /// Returns the clause that describes why several sessions of these servers were lost.
    pub fn clause(self, servers: &[i64]) -> String {
        let server = server_list(servers);
        let late = "and their clients did not fail over in time";
        match self {
            Cause::ClientSilent | Cause::Silent => {
                "heartbeats stopped (client pause or network fault)".to_owned()
            }
            Cause::ClientGone | Cause::ClientLate | Cause::Disconnected => {
                "their clients disconnected (process exit or network fault) and did not reconnect in time"
                    .to_owned()
            }
            Cause::ClientMisbehaved => format!("{server} closed their connections because of client errors"),
            Cause::ServerStalled => format!("{server} stalled, {late}"),
            Cause::ServerStopped => format!("{server} stopped, {late}"),
            Cause::ServerCutOff => format!("{server} lost contact with the quorum or fell behind, {late}"),
            Cause::ServerUnreachable => format!("{server} became unreachable, {late}"),
            Cause::ServerOverloaded => format!("{server} ran out of disk space or memory, {late}"),
            Cause::SlowHandshake => {
                format!("their clients disconnected while waiting for a slow handshake with {server}")
            }
            Cause::Rebalanced => {
                "an operator closed their connections to balance or drain the servers, and their clients did not resume them".to_owned()
            }
            Cause::KilledByOperator => "an operator killed them".to_owned(),
            Cause::ClosedByClient => "their clients closed them".to_owned(),
            Cause::ReplacedByRestart => "their client processes restarted".to_owned(),
            Cause::Alive | Cause::ReplyTooLarge | Cause::Contested | Cause::Unknown => {
                "the cause is unknown".to_owned()
            }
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

/// Returns the cause of a session's end, or the state of a live session.
pub fn diagnose(life: &Life) -> Diagnosis {
    diagnose_with(life, &Circumstances::default())
}

/// Like [`diagnose`], with the same cause. The explanation also names a failed proxy, an outage or a lack of CPU time, and
/// tells a pause from a network fault.
pub fn diagnose_with(life: &Life, circumstances: &Circumstances) -> Diagnosis {
    let (cause, mut explanation) = match (&life.end, life.state) {
        (None, _) | (_, State::Live) => live_session(life, circumstances),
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
            "expired" => expired(life, end, circumstances),
            _ => (
                Cause::Unknown,
                "The servers that responded were lagging when the session ended and did not record the \
                 cause. Query the other servers, or search their logs for the session id."
                    .to_owned(),
            ),
        },
    };
    explanation.extend(circumstances.limit_reached.as_ref().map(|period| limit_reached(life, period)));
    if let Some(failed) =
        circumstances.failed_handshakes.as_ref().and_then(|it| failed_handshakes(life, cause, it))
    {
        explanation.insert_str(0, &failed);
    }
    explanation.extend(circumstances.denied.as_ref().map(|it| denied(life, it)));
    explanation.push_str(&remarks(life, cause, circumstances));
    Diagnosis { cause, explanation }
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

/// Describes the client error behind a connection end code, with its remedy. Returns `None` for other codes.
fn client_error(end: &str) -> Option<&'static str> {
    Some(match end {
        "bad_frame" => {
            "it sent an invalid request or TLS record (check for a faulty client, or another program using this port)"
        }
        "auth_failed" => "it failed to authenticate (check its credentials)",
        "revoked" => "its certificate was revoked, or its user removed (give it new credentials)",
        "not_reading" => "it stopped reading responses (check whether its thread is blocked)",
        "read_too_large" => "a read exceeded the limits for long reads (read fewer znodes at once)",
        "client_ahead" => {
            "it had seen newer data than the server has, which happens after a restore or when the \
             connection string mixes ensembles (restart the client)"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests;

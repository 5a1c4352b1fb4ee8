//! The cause of an expiry. It depends only on evidence from before the expiry, so later events cannot change it.

use super::{Cause, Culprit, client_error, silence};
use crate::circumstances::Circumstances;
use crate::format::{seconds, server_list};
use crate::record::{Connection, End, Life, Stall};

const SLOW_HANDSHAKE: &str = "The handshake had taken more than half a second. It is a replicated write, so check `ostler events` \
    for slow disks, an election or a lost quorum at that time. If such delays are normal, increase the client's connection timeout.";

/// A cause, with the facts for its explanation.
struct Verdict<'a> {
    cause: Cause,
    /// The close reason of the last connection.
    end: Option<&'a str>,
    stalled_ms: i64,
}

pub(super) fn expired(life: &Life, end: &End, circumstances: &Circumstances) -> (Cause, String) {
    let verdict = match &end.evidence {
        Some(evidence) => Verdict {
            cause: Cause::of_finding(&evidence.finding),
            end: evidence.end.as_deref(),
            stalled_ms: evidence.stalled_ms.unwrap_or(0).into(),
        },
        None => infer(life, end),
    };
    let starvation = starvation(life, verdict.cause, circumstances).unwrap_or_default();
    (verdict.cause, starvation + &explain(life, end, &verdict, circumstances))
}

/// Infers the cause of an expiry that the log does not explain. Only the records of the session's server count.
fn infer<'a>(life: &'a Life, end: &End) -> Verdict<'a> {
    let last = life.last_connection();
    let last_end = last.and_then(|last| last.end.as_deref());
    let lost_ms = last.and_then(|last| last.closed_ms).unwrap_or(end.at_ms).min(end.at_ms);
    let heard_ms = end.last_heard_ms.unwrap_or(lost_ms);
    // Clients check their connections about every third of the session timeout.
    let third_ms = i64::from(life.timeout_ms) / 3;
    let stayed_open = last.is_some() && last_end.is_none_or(|end| end == "session_expired");
    // A stall is not the cause if the client opened the connection after it, or sent a later heartbeat on it.
    let counts = |stall: &&Stall| {
        stall.server == life.owner
            && stall.began_ms() <= lost_ms
            && last.is_none_or(|last| stall.until_ms > last.opened_ms)
            && stall.until_ms + if stayed_open { 0 } else { third_ms } >= heard_ms
    };
    let stalled_ms = life.stalls.iter().filter(counts).map(|stall| i64::from(stall.for_ms)).sum();
    let cause = match last.and_then(|last| last.finding.as_deref()) {
        Some(finding) => Cause::of_finding(finding),
        None if stalled_ms > 0 && stalled_ms >= third_ms => Cause::ServerStalled,
        // The records of a crashed server may be a minute old, so they do not show when the connection ended.
        None if last.is_none() || last_end == Some("server_ended") => Cause::Unknown,
        None => Cause::of_last_end(last_end),
    };
    Verdict { cause, end: last_end, stalled_ms }
}

fn explain(life: &Life, end: &End, verdict: &Verdict<'_>, circumstances: &Circumstances) -> String {
    let (server, timeout) = (life.owner, seconds(life.timeout_ms.into()));
    let silent = seconds(end.silent_ms.unwrap_or(i64::from(life.timeout_ms)));
    let peer = end.peer.as_ref().or(life.last_connection().map(|Connection { peer, .. }| peer));
    let is_proxied = life.last_connection().is_some_and(|last| last.is_proxied);
    let place = if is_proxied { "behind the proxy at" } else { "at" };
    let client = peer.map_or_else(|| "client".to_owned(), |peer| format!("client {place} {peer}"));
    let back = end.came_back.as_ref().map_or_else(String::new, |back| {
        format!(" The client reconnected {} after the session expired.", seconds(back.first_ms - end.at_ms))
    });
    let culprit = Culprit::of(life, circumstances);
    let outage_ms = circumstances.outage_ms;
    let advice = match outage_ms {
        Some(for_ms) if for_ms >= life.timeout_ms => {
            "Many clients give up a session once they have been disconnected for its timeout, or retry less and less often. The \
             application must then open a new session."
        }
        Some(_) => "If it was running, check its log and its delay between retries.",
        None if is_proxied => "If it was running, check the log of its proxy.",
        None => {
            "If it was running, check that its connection string lists all servers and that it can reach them."
        }
    };
    let too_late = if end.is_clickhouse {
        format!("The {client} is a ClickHouse server, which opens a new session after every lost connection.")
    } else {
        format!("The {client} did not reconnect within its timeout of {timeout}.{back} {advice}")
    };
    if let Some(Culprit::Outage { for_ms }) = culprit {
        return format!(
            "The servers were down or had no quorum for {}: `ostler events` shows this outage. The session was kept, and its \
             timeout began again when they returned. {too_late}",
            seconds(for_ms.into())
        );
    }
    let outage = match outage_ms.map(|for_ms| seconds(for_ms.into())) {
        None => String::new(),
        // The stall may be the outage itself.
        Some(length) if verdict.cause == Cause::ServerStalled => {
            format!(" No server could resume the session for {length}: `ostler events` shows this outage.")
        }
        Some(length) => format!(
            " The servers were also down or had no quorum for {length} before the expiry, which may be why the client did not \
             return: `ostler events` shows this outage."
        ),
    };
    if let Some(failure) = culprit
        .and_then(|culprit| culprit.of_proxy(peer.map(String::as_str), server, circumstances.host_answers))
    {
        return format!("{failure} The session expired after its timeout of {timeout}.{back}{outage}");
    }
    let explanation = match verdict.cause {
        Cause::ClientSilent => {
            let symptom = match &end.evidence {
                Some(evidence) if evidence.finding == "client_not_reading" => format!(
                    "stopped reading responses: its connection to server {server} stayed open, but was blocked until the \
                     timeout of {timeout} had passed"
                ),
                _ => format!(
                    "stopped sending heartbeats while its connection to server {server} was open: nothing arrived for \
                     {silent} (timeout {timeout})"
                ),
            };
            // A remark gives the remedy for a reduced timeout.
            let longer = match (life.notes.requested_timeout_ms, circumstances.host_answers) {
                (None, None | Some(true)) => " If such pauses are normal, increase the session timeout.",
                _ => "",
            };
            format!(
                "The {client} {symptom}. {}{longer}{back}",
                silence::verdict("client", circumstances.host_answers)
            )
        }
        Cause::ClientGone if is_proxied || outage_ms.is_some() => format!(
            "The {client} disconnected from server {server} without closing its session. Usually the process crashed, was killed, \
             or exited without closing its client. It did not reconnect within the timeout of {timeout}.{back} {advice}"
        ),
        Cause::ClientGone if end.came_back.is_some() => format!(
            "The {client} disconnected from server {server} and did not reach any server within its timeout of \
             {timeout}.{back} Check for a connection string that does not list all servers, slow DNS resolution, a network \
             outage, or a long delay between retries."
        ),
        Cause::ClientGone => format!(
            "The {client} disconnected without closing its session: its connection to server {server} was closed from the \
             client side, and it did not reconnect within the timeout of {timeout}. Usually the process crashed, was killed, \
             or exited without closing its client. If it was still running, it could not reach the servers: check its log \
             and the network."
        ),
        Cause::ClientMisbehaved => format!(
            "Server {server} disconnected the {client} because {}. The client did not establish a working connection within \
             the timeout of {timeout}.{back}",
            match verdict.end {
                Some("throttled") =>
                    "it stopped in the middle of a large request (check whether its process was paused)",
                end => end.and_then(client_error).unwrap_or("of a client error (see the server's log)"),
            }
        ),
        Cause::ServerStalled => format!(
            "Server {server} stalled{} while it owned the session, and the connection was lost. Check that server's host for CPU \
             starvation, swapping, or a suspended or migrated virtual machine. {too_late}",
            if verdict.stalled_ms > 0 {
                format!(" for {}", seconds(verdict.stalled_ms))
            } else {
                String::new()
            }
        ),
        Cause::ServerStopped => format!("Server {server} stopped while it owned the session. {too_late}"),
        Cause::ServerCutOff | Cause::ServerUnreachable if circumstances.starved_servers.contains(&server) => {
            format!(
                "Server {server}, which owned the session, lost contact with the other servers. {too_late}"
            )
        }
        Cause::ServerCutOff => format!(
            "Server {server} lost contact with the quorum or fell behind, and disconnected its clients. Check the other servers \
             and the network between them. {too_late}"
        ),
        Cause::ServerOverloaded => format!(
            "Server {server} ran short of disk space or memory, and closed the connection. Check its limits. {too_late}"
        ),
        Cause::SlowHandshake if life.attached <= 1 => format!(
            "The {client} disconnected while server {server} was still creating the session, so it never used the session. \
             {SLOW_HANDSHAKE}"
        ),
        Cause::SlowHandshake => format!(
            "The {client} disconnected while server {server} was still resuming the session, and completed no other \
             handshake within the timeout of {timeout}.{back} {SLOW_HANDSHAKE}"
        ),
        Cause::Rebalanced if verdict.end == Some("lease_over") => {
            format!(
                "An operator drained server {server} with `ostler drain`, which closed the connection. {too_late}"
            )
        }
        Cause::Rebalanced => {
            format!(
                "An operator closed the connection to server {server} with `ostler rebalance`. {too_late}"
            )
        }
        Cause::ServerUnreachable => {
            let overlaps = |stall: &&Stall| {
                stall.server == server && (stall.began_ms()..=stall.until_ms).contains(&end.at_ms)
            };
            let why = match life.stalls.iter().find(overlaps) {
                Some(stall) => format!("it stalled for {}", seconds(stall.for_ms.into())),
                None => "its host failed or was paused, or the network between the servers failed".to_owned(),
            };
            format!(
                "The leader had no contact with server {server}, which owned the session: {why}. Check that server's host \
                 and network. {too_late}"
            )
        }
        _ => format!(
            "No heartbeat of the {client} arrived for {silent} (timeout {timeout}). The cause is unknown: no responding server \
             recorded what happened to its last connection, which was to server {server}.{back} Check the logs of that server \
             and of the client."
        ),
    };
    explanation + &outage
}

/// Names the servers that were short of CPU time, if that can look like `cause`.
fn starvation(life: &Life, cause: Cause, circumstances: &Circumstances) -> Option<String> {
    use Cause::{ClientGone, ServerCutOff, ServerUnreachable, SlowHandshake, Unknown};
    let may_be_symptom =
        matches!(cause, ServerCutOff | ServerUnreachable | SlowHandshake | ClientGone | Unknown);
    (may_be_symptom && circumstances.is_starved(life)).then(|| {
        format!(
            "CPU time was short on {} before the expiry, so first check the CPU limit, other load on the machine, and \
             swapping. ",
            server_list(&Vec::from_iter(circumstances.starved_servers.iter().copied()))
        )
    })
}

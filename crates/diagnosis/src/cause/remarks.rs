//! Findings that accompany a diagnosis.

use std::collections::BTreeSet;

use super::Cause;
use crate::circumstances::{Circumstances, Denied, FailedHandshakes, LimitReached};
use crate::format::{Several, counted, seconds, size, times};
use crate::record::{Connection, End, Life, Notes, Packet, Series, Slowed};

/// Number of displaced connections that shows a second client. One client displaces its own when it changes servers.
pub(super) const MOVES: u32 = 4;
/// A session counts as being slowed for this long after the last report, as in the lists of sessions.
const SLOWED_MS: i64 = 5_000;

/// Describes a packet: `getChildren of /a (1.27 MB)`.
fn describe(Packet { operation, path, bytes, .. }: &Packet) -> String {
    let path = path.as_ref().map(|path| format!(" of {path}")).unwrap_or_default();
    format!("{operation}{path} ({})", size(*bytes))
}

pub(super) fn rejected_reply(reply: &Packet, series: Series) -> String {
    format!(
        " The client disconnected {} right after a large reply, the last to a {}. The Java client rejects replies above its \
         jute.maxbuffer, 1 MB by default: it logs \"Packet len {} is out of range\" and fails with ConnectionLoss. Raise \
         -Djute.maxbuffer in the client, or reduce the znode's children or data.",
        times(series.times),
        describe(reply),
        reply.bytes
    )
}

pub(super) fn contest(life: &Life, Series { times, first_ms, until_ms }: Series) -> String {
    let peers = life
        .connections
        .iter()
        .filter(|connection| connection.closed_ms.is_none_or(|closed_ms| closed_ms >= first_ms));
    let hosts: BTreeSet<&str> =
        peers.filter_map(|connection| Some(connection.peer.rsplit_once(':')?.0)).collect();
    let from = if hosts.is_empty() {
        String::new()
    } else {
        format!(" from {}", Vec::from_iter(hosts).join(" and "))
    };
    format!(
        " New connections{from} took the session from a working one {times} times in {}, which clients see as \
         ConnectionLoss. Usually two clients use the same session id and password, after a fork or from a saved session. \
         Give each client its own session.",
        seconds(until_ms - first_ms)
    )
}

fn slowing(life: &Life, slowed: &Slowed) -> String {
    let when = match life.now_ms - slowed.until_ms {
        ..=SLOWED_MS if life.end.is_none() => "is being slowed".to_owned(),
        ago_ms => format!("was slowed until {} ago", seconds(ago_ms)),
    };
    let remedy = match slowed.limit_wait_ms > slowed.share_wait_ms {
        true => "Write less, or raise the limit with `ostler tenant set`.",
        false => "Clients asked for more than the servers could do: `ostler top` shows their load.",
    };
    format!(
        " The session {when}: within {}, it waited {}. {remedy}",
        seconds(slowed.until_ms - slowed.first_ms),
        slowed.waits()
    )
}

pub(super) fn limit_reached(life: &Life, period: &LimitReached) -> String {
    let limit = period.tenant.as_ref().map_or("a quota or a tenant's limit".to_owned(), |name| {
        format!("a quota or a limit of tenant {name}")
    });
    let length = match period.until_ms - period.first_ms {
        0 => String::new(),
        length_ms => format!(" for {}", seconds(length_ms)),
    };
    format!(
        " The server refused or held back {} at {limit}{length}, most recently {} ago: `ostler tenant list` shows the limits and \
         their use.",
        counted(period.requests as usize, "request"),
        seconds((life.now_ms - period.until_ms).max(0))
    )
}

pub(super) fn denied(life: &Life, Denied { requests, operation, path, until_ms }: &Denied) -> String {
    format!(
        " ACLs denied {} (NOAUTH), the last a {operation} of {path} {} ago: compare `getAcl` with the client's identities.",
        counted(*requests as usize, "request"),
        seconds(life.now_ms.saturating_sub(*until_ms))
    )
}

/// Returns the first sentence of an explanation, unless the failures cannot be this client's.
pub(super) fn failed_handshakes(life: &Life, cause: Cause, failed: &FailedHandshakes) -> Option<String> {
    let is_connected = matches!(
        cause,
        Cause::Alive | Cause::Silent | Cause::ClientSilent | Cause::Contested | Cause::ReplyTooLarge
    );
    let has_certificate =
        |last: &Connection| last.identities.as_ref().is_some_and(|names| names.contains("x509"));
    (!is_connected && life.last_connection().is_none_or(has_certificate)).then(|| {
        format!("The client probably could not reconnect, because TLS handshakes from its address failed on server {}: {}. ", failed.server, failed.cause)
    })
}

/// Returns sentences about additional findings, each with its remedy.
pub(super) fn remarks(life: &Life, cause: Cause, circumstances: &Circumstances) -> String {
    let sum = |count: fn(&Connection) -> u32| life.connections.iter().map(count).sum::<u32>();
    let mut remarks = String::new();
    let Notes {
        requested_timeout_ms,
        xids_exhausted,
        displaced,
        oversized_request,
        rejected_reply: reply,
        rejections,
        slowed,
    } = &life.notes;
    remarks.extend(slowed.as_ref().map(|slowed| slowing(life, slowed)));
    if let Some(requested_ms) = requested_timeout_ms {
        remarks.push_str(&format!(
            " The client requested a timeout of {}, but maxSessionTimeout limits it to {}. For a longer timeout, raise \
             maxSessionTimeout (by default 20 times tickTime) on all servers.",
            seconds((*requested_ms).into()),
            seconds(life.timeout_ms.into())
        ));
    }
    if *xids_exhausted {
        remarks.push_str(
            " The client had nearly exhausted its 32-bit request counter (\"XID overflow\"), at which some clients abandon \
             their session. In ClickHouse, enable use_xid_64.",
        );
    }
    if let (Some(reply), Some(series), false) = (reply, rejections, cause == Cause::ReplyTooLarge) {
        remarks.push_str(&rejected_reply(reply, *series));
    }
    if let Some(series) = displaced.filter(|series| series.times >= MOVES && cause != Cause::Contested) {
        remarks.push_str(&contest(life, series));
    }
    let oversized = sum(|connection| connection.oversized).max(oversized_request.is_some().into());
    if oversized > 0 {
        let last = oversized_request
            .as_ref()
            .map(|last| format!(", the last a {}", describe(last)))
            .unwrap_or_default();
        remarks.push_str(&format!(
            " The server refused {} larger than jute.maxbuffer (BADARGUMENTS){last}. Split large data, or raise \
             jute.maxbuffer on all servers and clients.",
            counted(oversized as usize, "request")
        ));
        if oversized_request.as_ref().is_some_and(|last| last.operation == "multi") {
            remarks.push_str(
                " ClickHouse before 22.8 abandons its session at this error: set jute.maxbuffer=16777216 on all servers \
                 for its mutations. For a later release, the server's log has the cause of the refusal.",
            );
        }
    }
    let throttled = sum(|connection| connection.throttled);
    if throttled > 0 {
        remarks.push_str(&format!(
            " The server refused or delayed {} for lack of disk space or memory (THROTTLEDOP): run `ostler status` for \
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
    if late_times > 0 && cause != Cause::ServerStalled && !circumstances.is_starved(life) {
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

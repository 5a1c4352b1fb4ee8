//! Log lines about sessions and connections, with the same keys everywhere.

use std::net::SocketAddr;

use ostler_datadir::recovery::PROGRESS_MS;
use ostler_engine::{
    ClosedConnection, ConnectionEnd, CoreNotice, ExpiryAlarm, Finding, LargePacket, Oversize, SessionEnd,
};
use ostler_platform::log_rate_limit::{self, Line};
use ostler_platform::log_throttle::LogThrottle;
use ostler_sasl::Failure;
use ostler_tree::{EndCause, QuotaExceeded};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, ServerId, SessionId};

/// Logs the end of a session with its cause and details. Rate-limited; the session records have every session.
pub(crate) fn session_ended(end: &SessionEnd) {
    let SessionEnd {
        session,
        cause,
        zxid,
        owner,
        timeout_ms,
        silent_ms,
        stalled_ms,
        ephemerals,
        peer,
        finding,
    } = end;
    let cause = match cause {
        EndCause::Closed => "closed by its client",
        EndCause::Expired => "expired: no heartbeat within the session timeout",
        EndCause::Killed => "killed by an operator",
        EndCause::Replaced => "replaced: its ClickHouse server has restarted",
    };
    if log_rate_limit::due(Line::event(cause)).is_none() {
        return;
    }
    let owner = owner.get();
    let (silent_ms, stalled_ms) = (silent_ms.get(), stalled_ms.map(Millis::get));
    let (peer, finding) = (peer.map(tracing::field::display), finding.map(Finding::name));
    tracing::info!(%session, cause, %zxid, owner, timeout_ms, silent_ms, stalled_ms, ephemerals, peer, finding, "session ended");
}

// The texts below name these limits, and must be constants for the rate limit.
#[cfg(test)]
const _: () =
    assert!(ostler_engine::MAX_DEPTH == 1_000 && ostler_wire::keeper::MAX_MULTI_OPERATIONS == 131_072);

/// Logs a request that was refused for its size.
pub(crate) fn oversized(peer: SocketAddr, session: SessionId, request: &LargePacket, why: Oversize) {
    let text = match why {
        Oversize::Limit if request.operation() == "multi" => {
            "refused a multi that is larger than jute.maxbuffer (BADARGUMENTS): split it, or raise jute.maxbuffer on all servers. \
             ClickHouse before 22.8 loses its session at this error: set jute.maxbuffer=16777216 for its mutations"
        }
        Oversize::Limit => {
            "refused a request that is larger than jute.maxbuffer (BADARGUMENTS): split the data, or raise jute.maxbuffer \
             on all servers and clients"
        }
        Oversize::MultiLimit => {
            "refused a multi of ClickHouse that is larger than 16 MiB, or than 1/16 of this server's memory (BADARGUMENTS): \
             run the statement for fewer partitions or rows at once"
        }
        Oversize::Operation => {
            "refused a multi of ClickHouse in which one value is larger than jute.maxbuffer (BADARGUMENTS): store less in it, or \
             set jute.maxbuffer=16777216 on all servers"
        }
        Oversize::Operations => {
            "refused a multi of ClickHouse that has more than 131,072 operations (BADARGUMENTS): run the statement for fewer \
             partitions or rows at once"
        }
        Oversize::Depth => "refused a path of more than 1,000 levels (BADARGUMENTS): use a flatter tree",
        Oversize::Unreported(_) => {
            "refused a multi of ClickHouse that is larger than jute.maxbuffer (BADARGUMENTS), because a member has not reported \
             its memory: start it or remove it"
        }
        Oversize::Memory(_) => {
            "refused a multi of ClickHouse that is larger than jute.maxbuffer (BADARGUMENTS), because a member lacks the \
             memory to apply it: raise the memory limit of all servers, or run the statement for fewer partitions or rows at once"
        }
    };
    let member = if let Oversize::Unreported(server) | Oversize::Memory(server) = why {
        server.map(|it| it.get())
    } else {
        None
    };
    if let Some(text) = log_rate_limit::due(Line::warning(text)) {
        let LargePacket { path, bytes, .. } = request;
        tracing::warn!(%peer, %session, operation = request.operation(), ?path, bytes, member, "{text}");
    }
}

pub(crate) fn over_memory_share(tenant: &str) {
    const LINE: Line = Line::warning(
        "refused a write because memory is low and its tenant exceeds its share: delete znodes, raise the \
         tenant's weight, or add memory",
    );
    if let Some(text) = log_rate_limit::due(LINE) {
        tracing::warn!(tenant, "{text}");
    }
}

pub(crate) fn delayed(peer: SocketAddr, session: SessionId, tenant: Option<&str>) {
    const FOR_TENANT: Line = Line::warning(
        "delaying a request at a limit of its tenant: see `ostler tenant list`, and raise the limit",
    );
    const FOR_SERVER: Line = Line::warning(
        "delaying a request for lack of disk space or memory: `ostler status` gives the remedy",
    );
    if let Some(text) = log_rate_limit::due(if tenant.is_some() { FOR_TENANT } else { FOR_SERVER }) {
        tracing::warn!(%peer, %session, tenant, "{text}");
    }
}

/// Logs a notification from the core.
pub fn news(news: &CoreNotice) {
    match news {
        CoreNotice::Leader { leader: Some(node), server, term } => {
            let server = server.map(ServerId::get);
            tracing::info!(server, %node, %term, "there is a leader");
        }
        CoreNotice::Leader { leader: None, term, .. } => {
            tracing::warn!(%term, "there is no leader: writes wait for the next one");
        }
        CoreNotice::SessionEnded(end) => session_ended(end),
        CoreNotice::Stalled(Millis(gap_ms)) => tracing::warn!(
            gap_ms,
            "this server stalled: the machine was suspended or is overloaded; the stall does not count \
             towards session timeouts"
        ),
        CoreNotice::ElectionBackoff(Millis(timeout_ms)) => tracing::info!(
            timeout_ms,
            "a silent leader was replaced; the election timeout is longer for a while, so that repeated pauses cannot \
             keep dead clients' sessions from expiring"
        ),
        CoreNotice::ExpiryAlarm(Some(ExpiryAlarm { sessions, of, longest_silence_ms })) => tracing::error!(
            sessions,
            of,
            percent = sessions * 100 / of.max(&1),
            longest_silence_ms = longest_silence_ms.get(),
            "a large share of all sessions is about to expire: less than a third of their timeouts is \
             left. This is probably a network fault, not client crashes: check the network between clients \
             and servers, and the client machines"
        ),
        CoreNotice::ExpiryAlarm(None) => {
            tracing::info!("sessions are no longer about to expire in large numbers")
        }
        CoreNotice::ClockAlarm(off_ms) => tracing::error!(
            off_ms,
            "this machine's clock differs from those of most servers. Znode timestamps follow the \
             majority; correct this clock"
        ),
        CoreNotice::Diverged { index, .. } => {
            tracing::error!(%index, "this server's state differs from that of most servers");
        }
        CoreNotice::PeerDiverged { node, index } => tracing::error!(
            %node,
            %index,
            "the state of another server differs from this one's; the server in the minority stops serving"
        ),
        CoreNotice::BadFrame { node, error } => {
            if let Some(text) =
                log_rate_limit::due(Line::warning("dropped an invalid frame from another server"))
            {
                tracing::warn!(%node, %error, "{text}");
            }
        }
        CoreNotice::Fetching { node, index } => tracing::info!(
            from = %node,
            %index,
            "this server is behind; fetching a snapshot from the leader"
        ),
        CoreNotice::Installed { index } => {
            tracing::info!(%index, "installed the leader's snapshot; clients of this server must reconnect")
        }
        CoreNotice::Removed => tracing::warn!(
            "this server's disk has been removed from the ensemble: by reconfig, or because an empty \
             server with its id replaced it while it was down. It serves no clients. After a reconfig: add \
             it again to resume with its data, or stop it. After a replacement: check that no other server \
             has its myid, empty its dataDir and dataLogDir (keep myid) and restart it"
        ),
        CoreNotice::DiskStalled { for_ms } => tracing::error!(
            for_ms = for_ms.get(),
            "the disk of dataLogDir is unresponsive or full: transferring leadership to another server. \
             Check the disk"
        ),
        CoreNotice::Transferred { to, term, reason } => {
            tracing::info!(to = to.get(), %term, "this server has transferred leadership, because {reason}")
        }
        CoreNotice::Nodes(membership) => tracing::info!(
            voters = membership.voters.len(),
            learners = membership.learners.len(),
            "ensemble membership changed"
        ),
    }
}

/// Logs the progress of a long log replay at startup.
#[derive(Debug, Default)]
pub struct ReplayProgress {
    /// Time of the next log line; `None` before the first call.
    log_at: Option<MonoTime>,
    /// Applied index at the last check.
    applied: LogIndex,
}

impl ReplayProgress {
    /// Logs the progress periodically, if there is any. Without a quorum, a server may wait at the last committed
    /// entry.
    pub fn log(&mut self, applied: LogIndex, last: LogIndex, now: MonoTime) {
        let log_at = *self.log_at.get_or_insert(now + PROGRESS_MS);
        if now < log_at {
            return;
        }
        self.log_at = Some(now + PROGRESS_MS);
        if std::mem::replace(&mut self.applied, applied) < applied && applied < last {
            tracing::info!(%applied, of = %last, "applying the log before serving");
        }
    }
}

/// Rate limit for quota warnings over all paths; further ones are only counted.
const OVER_QUOTA: Line = Line::event("a write exceeded a quota");

/// Logs writes that exceed a quota. `throttle` allows one line per path and minute.
pub(crate) fn over_quota(all: &[QuotaExceeded], throttle: &mut LogThrottle<()>) {
    for QuotaExceeded { path, resource, hard, limit, value } in all {
        if throttle.is_due((), path) && log_rate_limit::due(OVER_QUOTA).is_some() {
            tracing::warn!(%path, ?resource, hard, limit, value, "a write exceeded a quota");
        }
    }
}

/// Logs the reason for a failed SASL login, which the client does not receive.
pub fn login_failed(peer: SocketAddr, failure: &Failure) {
    if let Some(text) = log_rate_limit::due(Line::warning("SASL authentication of a client failed")) {
        tracing::warn!(%peer, "{text}: {failure}");
    }
}

/// Logs a closed connection: as a warning if an operator may have to explain it, otherwise at debug level.
pub(crate) fn connection_closed(closed: &ClosedConnection) {
    let ClosedConnection { peer, session, end, silent_ms: Millis(silent_ms), oversized } = closed;
    let session = session.map(|s| s.to_string());
    let why = match end {
        ConnectionEnd::PeerClosed => "closed by the client",
        ConnectionEnd::SocketError => "socket error",
        ConnectionEnd::NoSession => "timed out waiting for a ConnectRequest",
        ConnectionEnd::BadHandshake => "first bytes are not a ConnectRequest",
        ConnectionEnd::BadFrame => "malformed frame",
        ConnectionEnd::Throttled => {
            "not admitted: too many sessions opened at once (connection_throttle), the log is out of disk \
             space and only existing sessions are accepted, or there is no memory for a new session, more \
             watches or a stalled request (raise the memory limit); or a request could not wait any longer \
             for disk space, memory or a limit of its tenant"
        }
        ConnectionEnd::ClientAhead => "client has seen a newer zxid than this server",
        ConnectionEnd::SessionRefused => {
            "unknown session or wrong password; reported to the client as expired"
        }
        ConnectionEnd::AttachLost => "another connection attached the session first",
        ConnectionEnd::Moved => "session is served on a newer connection",
        ConnectionEnd::SessionEnded(_) => "session ended",
        ConnectionEnd::AuthFailed => "authentication failed, or the client has to log in first",
        ConnectionEnd::NotReading => "client is not reading its replies",
        ConnectionEnd::ReadTooLarge => {
            "a read exceeds the limits for long reads; read fewer znodes at once, or give the server more memory"
        }
        ConnectionEnd::LeaseOver => {
            "no contact with a quorum for too long, out of disk space, or drained; the client should try another \
             server"
        }
        ConnectionEnd::ReadOnlyOver => {
            "quorum restored: the read-only client can reconnect for a read-write session"
        }
        ConnectionEnd::SnapshotInstalled => {
            "a snapshot replaced this server's state; the client must reconnect"
        }
        ConnectionEnd::TextAnswered => "four-letter word answered",
        ConnectionEnd::Shutdown => "server is stopping",
        ConnectionEnd::Rebalanced => "closed by an operator to balance the servers",
        ConnectionEnd::Revoked => "its certificate was revoked, or its user removed",
        ConnectionEnd::TimedOut => {
            "no request was read for a whole session timeout; the client must reconnect"
        }
        ConnectionEnd::StatusAnswered => "a proxy has stopped polling the status",
    };
    match end {
        ConnectionEnd::BadHandshake
        | ConnectionEnd::BadFrame
        | ConnectionEnd::ClientAhead
        | ConnectionEnd::Throttled
        | ConnectionEnd::AuthFailed
        | ConnectionEnd::Revoked
        | ConnectionEnd::ReadTooLarge
        | ConnectionEnd::NotReading => {
            if log_rate_limit::due(Line::warning(why)).is_none() {
                return;
            }
            tracing::warn!(%peer, session, why, silent_ms, oversized, "connection closed");
        }
        _ => tracing::debug!(%peer, session, why, silent_ms, oversized, "connection closed"),
    }
}

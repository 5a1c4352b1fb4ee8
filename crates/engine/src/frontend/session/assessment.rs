//! Determines why a connection has stopped working, for the [evidence](crate::evidence) of its session's expiry.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ostler_recorder::{ClientKind, LAST_XIDS, STALL_MS};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId};

use crate::Finding;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::{Effect, Frontend};
use crate::stalls::Stall;
use crate::{ConnId, ConnToken};

/// Input that is read within this time after a stall may have arrived during it.
const BACKLOG_MS: Millis = Millis(1_000);
/// Maximum number of interrupted handshakes kept.
const INTERRUPTED: usize = 1_024;

/// The state of a frontend's search for overdue heartbeats.
#[derive(Debug)]
pub(in crate::frontend) struct Assessment {
    next_scan: MonoTime,
    /// The newest connections that closed while their session was being created or attached, by serial number.
    interrupted: BTreeMap<u64, Interrupted>,
}

#[derive(Debug)]
struct Interrupted {
    peer: SocketAddr,
    client: ClientKind,
    end: ConnectionEnd,
    found: (Finding, Millis),
}

impl Assessment {
    pub(in crate::frontend) fn new() -> Assessment {
        Assessment { next_scan: MonoTime::MAX, interrupted: BTreeMap::new() }
    }

    /// Forgets an interrupted handshake that will not be committed.
    pub(in crate::frontend) fn forget(&mut self, connection: ConnToken) {
        self.interrupted.remove(&connection.serial);
    }

    /// Schedules a scan for a session that was just established.
    pub(in crate::frontend) fn watch(&mut self, timeout_ms: u32, now: MonoTime) {
        self.next_scan = self.next_scan.min(now + Millis::from(timeout_ms) / 2);
    }
}

impl Frontend {
    /// Records a stall, and assesses the connections if a heartbeat may be overdue. Call this before each report. Returns the overdue
    /// connections that wait for this server.
    pub(in crate::frontend) fn assess_connections(&mut self, now: MonoTime) -> Vec<ConnId> {
        if self.heartbeats.begin_report(now).is_some() {
            // Input that arrived meanwhile may still be unread.
            return Vec::new();
        }
        if now < self.assessment.next_scan {
            return Vec::new();
        }
        let (mut next_scan, mut changed, mut waiting) = (MonoTime::MAX, Vec::new(), Vec::new());
        for connection in self.connections.iter().filter(|c| c.session.is_attached()) {
            let timeout = connection.session.timeout();
            let overdue_at = connection.activity.last_heard() + timeout / 2;
            next_scan = next_scan.min(overdue_at.max(now + timeout / 8));
            let is_healthy = overdue_at > now && connection.end.is_none();
            if is_healthy || connection.activity.is_final {
                continue;
            }
            // A refused request may wait for ever.
            if connection.waits_for_server() && !connection.refusals.is_delayed() {
                waiting.push(connection.token.id);
            }
            // A closing connection stays until its client has read the remaining output.
            let found = match connection.end {
                Some(end) => self.assess_end(connection, end, now),
                None => (self.assess_open(connection, now), Millis::ZERO),
            };
            if found.0 != connection.activity.finding || connection.end.is_some() {
                changed.push((connection.token.id, found));
            }
        }
        self.assessment.next_scan = next_scan;
        for (id, (finding, stalled)) in changed {
            let connection = &mut self.connections[id];
            (connection.activity.finding, connection.activity.is_final) = (finding, connection.end.is_some());
            // A close that is no failure, as at the end of the session, leaves the earlier finding.
            if finding != Finding::None || connection.end.is_none() {
                self.settings.recorder.assessed(
                    connection.session.id(),
                    connection.session.generation(),
                    finding,
                    stalled,
                );
            }
            if self.silent_since(id).is_some() {
                self.effects.push(Effect::Probe(id));
            }
        }
        waiting
    }

    /// Returns the time of the last contact if the connection is open and was found to be silent.
    pub fn silent_since(&self, id: ConnId) -> Option<MonoTime> {
        let connection = self.connections.get(id).filter(|connection| connection.end.is_none())?;
        (connection.activity.finding.is_silence() && !connection.waits_for_server())
            .then(|| connection.activity.last_heard())
    }

    /// Records whether the host of a silent connection answers, or `None` if the probes do not decide.
    pub fn probed(&self, id: ConnId, host_answers: Option<bool>) {
        if let Some(connection) = self.connections.get(id) {
            self.settings.recorder.probed(
                connection.session.id(),
                connection.session.generation(),
                host_answers,
            );
        }
    }

    /// Records it if the client has nearly run out of xids.
    pub(in crate::frontend) fn assess_xids(&self, id: ConnId) {
        let connection = &self.connections[id];
        if connection.own_xid().is_some_and(|xid| xid.0 > LAST_XIDS) {
            self.settings.recorder.xids_exhausted(connection.session.id());
        }
    }

    /// Records the findings about a connection that is being removed.
    pub(in crate::frontend) fn assess_removed(&mut self, id: ConnId, end: ConnectionEnd, now: MonoTime) {
        if let Some(interrupted) = self.interrupted(&self.connections[id], end, now) {
            self.assessment.interrupted.insert(self.connections[id].token.serial, interrupted);
            if self.assessment.interrupted.len() > INTERRUPTED {
                self.assessment.interrupted.pop_first();
            }
        }
        let (connection, recorder) = (&self.connections[id], &self.settings.recorder);
        if connection.proxy.polls_status() {
            recorder.polling_ended(connection.peer, now);
        }
        if !connection.session.is_attached() {
            return;
        }
        self.assess_xids(id);
        let (finding, stalled) = self.assess_end(connection, connection.end.unwrap_or(end), now);
        if finding == Finding::Silent {
            self.heartbeats.record_silence(connection, Some(connection.session.generation()), recorder, now);
        }
        if finding != Finding::None && !connection.activity.is_final {
            recorder.assessed(connection.session.id(), connection.session.generation(), finding, stalled);
        }
    }

    /// Records the connection of a session whose client never received the response to its handshake.
    pub(in crate::frontend) fn assess_interrupted(
        &mut self,
        token: ConnToken,
        (session, generation): (SessionId, Generation),
        timeout_ms: u32,
        now: MonoTime,
    ) {
        let closing = self
            .connections
            .by_token(token)
            .and_then(|connection| self.interrupted(connection, connection.end?, now));
        let Some(Interrupted { peer, client, end, found: (finding, stalled) }) =
            closing.or_else(|| self.assessment.interrupted.remove(&token.serial))
        else {
            return;
        };
        let recorder = &self.settings.recorder;
        recorder.connected(session, generation, peer, timeout_ms, &[], now);
        recorder.classified(session, generation, client);
        recorder.disconnected(session, generation, end, Millis::ZERO, now);
        if finding != Finding::None {
            recorder.assessed(session, generation, finding, stalled);
        }
    }

    fn interrupted(&self, connection: &Connection, end: ConnectionEnd, now: MonoTime) -> Option<Interrupted> {
        let connecting = connection.session.submitted()?;
        let end = connection.end.unwrap_or(end);
        let found = match self.first_failure(end, connecting.received, connecting.timeout_ms, now) {
            (Finding::Gone, _) if now.since(connecting.received) > STALL_MS => {
                (Finding::SlowHandshake, Millis::ZERO)
            }
            found => found,
        };
        Some(Interrupted { peer: connection.peer, client: connection.client_kind(), end, found })
    }

    fn assess_open(&self, connection: &Connection, now: MonoTime) -> Finding {
        let patience = connection.session.timeout() / 2;
        let is_overdue = |since: MonoTime| now.since(since) >= patience + self.stalled_since(since, now);
        match connection.flow.paused() {
            None if is_overdue(connection.activity.last_heard()) => Finding::Silent,
            Some(_) if connection.output.blocked_since().is_some_and(is_overdue) => Finding::NotReading,
            // The socket of a paused connection is not read, so nothing new is known.
            Some(_) => connection.activity.finding,
            None => Finding::None,
        }
    }

    /// Returns the finding for a closed connection, and the duration of the stall if that is the finding. An earlier finding
    /// takes precedence, because the close was not the first failure.
    fn assess_end(&self, connection: &Connection, end: ConnectionEnd, now: MonoTime) -> (Finding, Millis) {
        if self.finding_of(end) == Finding::None {
            return (Finding::None, Millis::ZERO);
        }
        // Nothing is read from a closing connection, so its silence since then means nothing.
        let earlier = if connection.end.is_some() {
            connection.activity.finding
        } else {
            self.assess_open(connection, now)
        };
        match earlier {
            Finding::None if end == ConnectionEnd::Throttled && connection.refusals.has_failed => {
                (Finding::Overloaded, Millis::ZERO)
            }
            Finding::None => self.first_failure(
                end,
                connection.activity.last_heard(),
                connection.session.timeout_ms(),
                now,
            ),
            _ => (earlier, Millis::ZERO),
        }
    }

    /// Returns the finding for a connection that worked until it closed, and was last heard at `heard`.
    fn first_failure(
        &self,
        end: ConnectionEnd,
        heard: MonoTime,
        timeout_ms: u32,
        now: MonoTime,
    ) -> (Finding, Millis) {
        // Clients abandon a connection after two thirds of their timeout, of which one third may precede the stall.
        let third = Millis::from(timeout_ms) / 3;
        let is_recent = |stall: &Stall| stall.ended + third > now && stall.ended + BACKLOG_MS > heard;
        let stalled: Millis = self.heartbeats.stalls(now).filter(is_recent).map(Stall::length).sum();
        let has_lost_lease =
            end == ConnectionEnd::LeaseOver && stalled >= self.settings.lease.length(timeout_ms) / 2;
        match self.finding_of(end) {
            Finding::Gone | Finding::Silent if stalled >= third => (Finding::Stalled, stalled),
            Finding::CutOff if has_lost_lease && stalled > Millis::ZERO => (Finding::Stalled, stalled),
            // The client was evicted for stopping in the middle of a request.
            Finding::Overloaded if end == ConnectionEnd::Throttled && now.since(heard) >= BACKLOG_MS => {
                (Finding::ClientError, Millis::ZERO)
            }
            finding => (finding, Millis::ZERO),
        }
    }

    fn finding_of(&self, end: ConnectionEnd) -> Finding {
        use ConnectionEnd::*;
        match end {
            PeerClosed | SocketError => Finding::Gone,
            BadFrame | ClientAhead | AuthFailed | Revoked | NotReading | ReadTooLarge => Finding::ClientError,
            TimedOut => Finding::Silent,
            Throttled => Finding::Overloaded,
            LeaseOver if self.settings.lease.is_drained() => Finding::Rebalanced,
            LeaseOver if self.settings.lease.is_draining() => Finding::Overloaded,
            LeaseOver | SnapshotInstalled => Finding::CutOff,
            Shutdown => Finding::Stopped,
            Rebalanced => Finding::Rebalanced,
            // The connection has no session, or is no longer the session's last.
            NoSession | BadHandshake | SessionRefused | AttachLost | Moved | SessionEnded(_)
            | TextAnswered | StatusAnswered | ReadOnlyOver => Finding::None,
        }
    }

    fn stalled_since(&self, since: MonoTime, now: MonoTime) -> Millis {
        self.heartbeats.stalls(now).map(|stall| stall.after(since)).sum()
    }
}

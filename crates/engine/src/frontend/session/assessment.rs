//! Determines why a connection has stopped working, for the [evidence](crate::evidence) of its session's expiry.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroUsize;

use ostler_recorder::{ClientKind, LAST_XIDS, Recorder, STALL_MS};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId, WriteId};

use crate::frontend::connection::connections::Connections;
use crate::frontend::connection::heartbeats::Heartbeats;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::{Effect, FrontendSettings};
use crate::stalls::Stall;
use crate::{ConnId, ConnToken, Finding, Lease};

/// Input that is read within this time after a stall may have arrived during it.
const BACKLOG_MS: Millis = Millis(1_000);
/// Maximum number of interrupted handshakes kept, by default.
const INTERRUPTED: usize = 1_024;

/// The state of a frontend's search for overdue heartbeats.
#[derive(Debug)]
pub(in crate::frontend) struct Assessment {
    next_scan: MonoTime,
    /// The newest connections that closed while their session was being created or attached, by serial number.
    interrupted: BTreeMap<u64, Interrupted>,
    max_interrupted: usize,
}

#[derive(Debug)]
struct Interrupted {
    peer: SocketAddr,
    client: ClientKind,
    end: ConnectionEnd,
    found: (Finding, Millis),
}

impl Assessment {
    pub(in crate::frontend) fn new(max_interrupted: Option<NonZeroUsize>) -> Assessment {
        let max_interrupted = max_interrupted.map_or(INTERRUPTED, usize::from);
        Assessment { next_scan: MonoTime::MAX, interrupted: BTreeMap::new(), max_interrupted }
    }

    /// Forgets an interrupted handshake that will not be committed.
    pub(in crate::frontend) fn forget(&mut self, connection: ConnToken) {
        self.interrupted.remove(&connection.serial);
    }

    /// Schedules a scan for a session that was just established.
    pub(in crate::frontend) fn watch(&mut self, timeout_ms: u32, now: MonoTime) {
        self.next_scan = self.next_scan.min(now + Millis::from(timeout_ms) / 2);
    }

    /// Assesses the connections if a heartbeat may be overdue. Returns the overdue connections that wait for this server.
    pub(in crate::frontend) fn scan(
        &mut self,
        connections: &mut Connections,
        assessor: Assessor<'_>,
        effects: &mut Vec<Effect>,
    ) -> Vec<ConnId> {
        let (Assessor { recorder, now, .. }, mut waiting) = (assessor, Vec::new());
        if now < self.next_scan {
            return waiting;
        }
        self.next_scan = MonoTime::MAX;
        for connection in connections.iter_mut().filter(|it| it.session.is_attached()) {
            let (timeout, is_closing) = (connection.session.timeout(), connection.end.is_some());
            let overdue_at = connection.activity.last_heard() + timeout / 2;
            self.next_scan = self.next_scan.min(overdue_at.max(now + timeout / 8));
            let is_healthy = overdue_at > now && !is_closing;
            if is_healthy || connection.activity.is_final() {
                continue;
            }
            // A refused request may wait for ever.
            if connection.waits_for_server() && !connection.refusals.is_delayed() {
                waiting.push(connection.token.id);
            }
            // A closing connection stays until its client has read the remaining output.
            let (finding, stalled) = match connection.end {
                Some(end) => assessor.assess_end(connection, end),
                None => (assessor.assess_open(connection), Millis::ZERO),
            };
            if finding == connection.activity.finding() && !is_closing {
                continue;
            }
            connection.activity.set_finding(finding, is_closing);
            // A close that is no failure, as at the end of the session, leaves the earlier finding.
            if finding != Finding::None || !is_closing {
                recorder.assessed(connection.session.id(), connection.session.generation(), finding, stalled);
            }
            if connection.silent_since().is_some() {
                effects.push(Effect::Probe(connection.token.id));
            }
        }
        waiting
    }

    /// Records the findings about a connection that is being removed.
    pub(in crate::frontend) fn connection_removed(
        &mut self,
        connection: &Connection,
        end: ConnectionEnd,
        assessor: Assessor<'_>,
    ) {
        let Assessor { heartbeats, recorder, now, .. } = assessor;
        if let Some(interrupted) = assessor.interrupted(connection, end) {
            self.interrupted.insert(connection.token.serial, interrupted);
            if self.interrupted.len() > self.max_interrupted {
                self.interrupted.pop_first();
            }
        }
        if connection.proxy.polls_status() {
            recorder.polling_ended(connection.peer, now);
        }
        let Some(WriteId { session, generation, .. }) = connection.session.newest_write() else { return };
        connection.assess_xids(recorder);
        let (finding, stalled) = assessor.assess_end(connection, connection.end.unwrap_or(end));
        if finding == Finding::Silent {
            heartbeats.record_silence(connection, Some(generation), recorder, now);
        }
        if finding != Finding::None && !connection.activity.is_final() {
            recorder.assessed(session, generation, finding, stalled);
        }
    }

    /// Records the connection of a session whose client never received the response to its handshake.
    pub(in crate::frontend) fn response_lost(
        &mut self,
        token: ConnToken,
        connections: &Connections,
        session: SessionId,
        generation: Generation,
        timeout_ms: u32,
        assessor: Assessor<'_>,
    ) {
        let closing = connections.by_token(token).and_then(|it| assessor.interrupted(it, it.end?));
        let Some(Interrupted { peer, client, end, found: (finding, stalled) }) =
            closing.or_else(|| self.interrupted.remove(&token.serial))
        else {
            return;
        };
        let Assessor { recorder, now, .. } = assessor;
        recorder.connected(session, generation, peer, timeout_ms, &[], now);
        recorder.classified(session, generation, client);
        recorder.disconnected(session, generation, end, Millis::ZERO, now);
        if finding != Finding::None {
            recorder.assessed(session, generation, finding, stalled);
        }
    }
}

impl Connection {
    /// Returns the time of the last contact if the connection is open and was found to be silent.
    pub(in crate::frontend) fn silent_since(&self) -> Option<MonoTime> {
        let is_silent =
            self.end.is_none() && self.activity.finding().is_silence() && !self.waits_for_server();
        is_silent.then(|| self.activity.last_heard())
    }

    /// Records it if the client has nearly run out of xids.
    pub(in crate::frontend) fn assess_xids(&self, recorder: &Recorder) {
        if self.own_xid().is_some_and(|xid| xid.0 > LAST_XIDS) {
            recorder.xids_exhausted(self.session.id());
        }
    }
}

/// The facts about this server that bear on a finding.
#[derive(Clone, Copy)]
pub(in crate::frontend) struct Assessor<'a> {
    heartbeats: &'a Heartbeats,
    lease: &'a Lease,
    recorder: &'a Recorder,
    now: MonoTime,
}

impl<'a> Assessor<'a> {
    pub(in crate::frontend) fn new(
        heartbeats: &'a Heartbeats,
        settings: &'a FrontendSettings,
        now: MonoTime,
    ) -> Self {
        Assessor { heartbeats, lease: &settings.lease, recorder: &settings.recorder, now }
    }

    fn interrupted(&self, connection: &Connection, end: ConnectionEnd) -> Option<Interrupted> {
        let connecting = connection.session.submitted()?;
        let end = connection.end.unwrap_or(end);
        // A handshake has no heartbeats that could be overdue.
        let is_recent = |ended: MonoTime| ended + Millis::from(connecting.timeout_ms) / 3 > self.now;
        let found = match self.first_failure(end, connecting.received, connecting.timeout_ms, is_recent) {
            (Finding::Gone, _) if self.now.since(connecting.received) > STALL_MS => {
                (Finding::SlowHandshake, Millis::ZERO)
            }
            found => found,
        };
        Some(Interrupted { peer: connection.peer, client: connection.client_kind(), end, found })
    }

    fn assess_open(&self, connection: &Connection) -> Finding {
        let is_overdue = |since: MonoTime| self.is_overdue(connection, since);
        match connection.flow.paused() {
            None if is_overdue(connection.activity.last_heard()) => Finding::Silent,
            Some(_) if connection.output.blocked_since().is_some_and(is_overdue) => Finding::NotReading,
            // The socket of a paused connection is not read, so nothing new is known.
            Some(_) => connection.activity.finding(),
            None => Finding::None,
        }
    }

    /// Returns the finding for a closed connection, and the duration of the stall if that is the finding. An earlier finding
    /// takes precedence, because the close was not the first failure.
    fn assess_end(&self, connection: &Connection, end: ConnectionEnd) -> (Finding, Millis) {
        if self.finding_of(end) == Finding::None {
            return (Finding::None, Millis::ZERO);
        }
        // Nothing is read from a closing connection, so its silence since then means nothing.
        let earlier = if connection.end.is_some() {
            connection.activity.finding()
        } else {
            self.assess_open(connection)
        };
        match earlier {
            Finding::None if end == ConnectionEnd::Throttled && connection.refusals.has_failed() => {
                (Finding::Overloaded, Millis::ZERO)
            }
            Finding::None => {
                // A stall hides when the last input arrived, so it remains the first failure until a heartbeat is overdue.
                // Only a paused or closing connection gets here after that, and its silence says nothing about the client.
                let heard = connection.activity.last_heard();
                let is_recent = |ended: MonoTime| !self.is_overdue(connection, ended.max(heard));
                self.first_failure(end, heard, connection.session.timeout_ms(), is_recent)
            }
            _ => (earlier, Millis::ZERO),
        }
    }

    /// Returns the finding for a connection that worked until it closed, and was last heard at `heard`. `is_recent` tells
    /// whether a stall that ended at a given time can explain the close.
    fn first_failure(
        &self,
        end: ConnectionEnd,
        heard: MonoTime,
        timeout_ms: u32,
        is_recent: impl Fn(MonoTime) -> bool,
    ) -> (Finding, Millis) {
        // Clients abandon a connection after two thirds of their timeout, of which one third may precede the stall.
        let third = Millis::from(timeout_ms) / 3;
        let counts = |stall: &Stall| stall.ended + BACKLOG_MS > heard && is_recent(stall.ended);
        let stalled: Millis = self.heartbeats.stalls(self.now).filter(counts).map(Stall::length).sum();
        let has_lost_lease = end == ConnectionEnd::LeaseOver && stalled >= self.lease.length(timeout_ms) / 2;
        match self.finding_of(end) {
            Finding::Gone | Finding::Silent if stalled >= third => (Finding::Stalled, stalled),
            Finding::CutOff if has_lost_lease && stalled > Millis::ZERO => (Finding::Stalled, stalled),
            // The client was evicted for stopping in the middle of a request.
            Finding::Overloaded if end == ConnectionEnd::Throttled && self.now.since(heard) >= BACKLOG_MS => {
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
            LeaseOver if self.lease.is_drained() => Finding::Rebalanced,
            LeaseOver if self.lease.is_draining() => Finding::Overloaded,
            LeaseOver | SnapshotInstalled => Finding::CutOff,
            Shutdown => Finding::Stopped,
            Rebalanced => Finding::Rebalanced,
            // The connection has no session, or is no longer the session's last.
            NoSession | BadHandshake | SessionRefused | AttachLost | Moved | SessionEnded(_)
            | TextAnswered | StatusAnswered | ReadOnlyOver => Finding::None,
        }
    }

    /// Whether this server has run for half of the session's timeout after `since`.
    fn is_overdue(&self, connection: &Connection, since: MonoTime) -> bool {
        let stalled: Millis = self.heartbeats.stalls(self.now).map(|stall| stall.after(since)).sum();
        self.now.since(since) >= connection.session.timeout() / 2 + stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::tests::{Lone, START, settings};

    #[test]
    fn the_first_failure_is_the_finding() {
        use ConnectionEnd::{BadFrame, LeaseOver, Moved, PeerClosed, Throttled};
        let settings = settings();
        for (end, silence, expected) in [
            (PeerClosed, 2_999, Finding::Gone),
            (PeerClosed, 3_000, Finding::Silent),
            (BadFrame, 0, Finding::ClientError),
            (LeaseOver, 0, Finding::CutOff),
            (Throttled, 999, Finding::Overloaded),
            (Throttled, 1_000, Finding::ClientError),
            (Moved, 3_000, Finding::None),
        ] {
            let now = START + Millis(silence);
            let heartbeats = Heartbeats::new(now);
            let found =
                Assessor::new(&heartbeats, &settings, now).assess_end(&Lone::attached().connection, end);
            assert_eq!(found, (expected, Millis::ZERO), "{end:?} {silence}");
        }
    }

    #[test]
    fn a_stall_of_this_server_is_not_blamed_on_the_client() {
        let (settings, heartbeats, now) = (settings(), Heartbeats::new(START), START + Millis(5_000));
        let (assessor, connection) =
            (Assessor::new(&heartbeats, &settings, now), Lone::attached().connection);
        assert_eq!(assessor.assess_open(&connection), Finding::None);
        assert_eq!(
            assessor.assess_end(&connection, ConnectionEnd::PeerClosed),
            (Finding::Stalled, Millis(5_000))
        );
    }

    #[test]
    fn a_stall_explains_a_close_until_the_client_is_heard_again_or_overdue() {
        let (settings, ended) = (settings(), START + Millis(3_000));
        // The times are relative to the end of the first stall.
        for (heard, second_stall, closed, expected) in [
            (0, 0..0, 1_000, Finding::Stalled),
            (0, 0..0, 2_900, Finding::Stalled),
            (0, 0..0, 3_000, Finding::Silent),
            (500, 0..0, 3_400, Finding::Stalled),
            (0, 1_000..2_000, 3_500, Finding::Stalled),
            (1_000, 0..0, 2_900, Finding::Gone),
        ] {
            let mut heartbeats = Heartbeats::new(START);
            for elapsed in (0..=closed).step_by(100).filter(|elapsed| !second_stall.contains(elapsed)) {
                heartbeats.begin_report(ended + Millis(elapsed));
            }
            let mut connection = Lone::attached().connection;
            connection.activity.restart(ended + Millis(heard));
            let assessor = Assessor::new(&heartbeats, &settings, ended + Millis(closed));
            let (finding, _) = assessor.assess_end(&connection, ConnectionEnd::PeerClosed);
            assert_eq!(finding, expected, "{heard} {second_stall:?} {closed}");
        }
    }

    #[test]
    fn a_stall_explains_the_end_of_a_closing_connection_for_half_a_timeout() {
        use ConnectionEnd::{LeaseOver, PeerClosed};
        let (settings, stall) = (settings(), Millis(3_000));
        for (end, assessed, expected) in [
            (PeerClosed, 2_900, (Finding::Stalled, stall)),
            (PeerClosed, 3_000, (Finding::Gone, Millis::ZERO)),
            (LeaseOver, 2_900, (Finding::Stalled, stall)),
            (LeaseOver, 3_000, (Finding::CutOff, Millis::ZERO)),
        ] {
            let mut heartbeats = Heartbeats::new(START);
            for elapsed in (0..=assessed).step_by(100) {
                heartbeats.begin_report(START + stall + Millis(elapsed));
            }
            let mut connection = Lone::attached().connection;
            connection.end = Some(end);
            let assessor = Assessor::new(&heartbeats, &settings, START + stall + Millis(assessed));
            assert_eq!(assessor.assess_end(&connection, end), expected, "{end:?} {assessed}");
        }
    }
}

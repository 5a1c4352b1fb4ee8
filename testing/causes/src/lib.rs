//! The simulator's checker of diagnoses: the reported cause of an expiry is true or unknown, and never changes to another cause.
//!
//! The truth comes from the packets that reached a server's machine and from the injected faults, not from the servers' records.

use std::collections::BTreeMap;

use ostler_diagnosis::Cause;
use ostler_recorder::ConnectionEnd;
use ostler_types::SessionId;

/// Virtual time in microseconds.
type Micros = u64;

/// Time that a healthy server needs to assess a connection and to tell the others.
const SHARING_US: Micros = 300_000;
/// Half a second, less the drift of a server's clock.
const SLOW_HANDSHAKE_US: Micros = 475_000;
/// Time after a fault until all links are up again.
const HEALING_US: Micros = 3_000_000;

/// The history of a connection on which a session was established.
#[derive(Clone, Copy, Debug)]
struct Connection {
    server: usize,
    generation: usize,
    timeout: Micros,
    established: Micros,
    last_arrival: Micros,
    /// The last silence of about a timeout that has ended.
    gap: Option<(Micros, Micros)>,
    /// The end of the last silence that the server may have reported.
    resumed: Option<Micros>,
    /// Set if the connection was closed before the server had read the bytes that ended that silence.
    ended_unread: bool,
    /// The last time at which the server could not send, or had long left input unread.
    congested_until: Option<Micros>,
    client: usize,
    client_closed: Option<Micros>,
    /// Whether the server has stopped reading since the last arrival, and so cannot measure the silence.
    was_paused: bool,
    server_closed: Option<(Micros, ConnectionEnd)>,
    /// Whether the server had a disk fault when it closed the connection.
    had_disk_fault: bool,
}

/// A connection that closed before its server had sent anything.
#[derive(Clone, Copy, Debug)]
pub struct Interrupted {
    pub client: usize,
    pub server: usize,
    pub at: Micros,
    /// The time since the first bytes of the handshake reached the server's machine.
    pub waited: Micros,
    /// The server's reason, unless the client closed it.
    pub end: Option<ConnectionEnd>,
    pub had_disk_fault: bool,
}

/// An expired session.
#[derive(Debug)]
struct Expiry {
    true_causes: Vec<Cause>,
    /// The first cause that was reported, other than unknown.
    reported: Option<Cause>,
    /// The facts, for the message of a violation.
    connection: Option<Connection>,
    at: Micros,
}

/// The facts about an expiry that the rest of the simulator provides.
pub struct Circumstances {
    pub owner: usize,
    pub generation: usize,
    pub timeout: Micros,
    /// Whether the servers are more than one, and stay members.
    pub has_witnesses: bool,
    /// Whether members are removed or lose their disks.
    pub changes_members: bool,
    /// The permanent delay of the scenario's disks and network.
    pub slack: Micros,
    /// The time from the proposal of the expiry to its commit.
    pub commit_delay: Micros,
}

/// Collects the facts of a run, and checks the reported causes against them.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// By socket.
    connections: BTreeMap<usize, Connection>,
    /// The socket on which each session was last established.
    sockets: BTreeMap<SessionId, usize>,
    interrupted: Vec<Interrupted>,
    deaths: Vec<(usize, Micros)>,
    pauses: Vec<(usize, Micros, Micros)>,
    /// The periods in which a server was drained.
    drains: Vec<(usize, Micros, Micros)>,
    /// The periods with faults of servers or their network.
    troubles: Vec<(Micros, Micros)>,
    /// Sessions that have just expired, with their servers and the times at which the expiries were proposed.
    pub expired: Vec<(SessionId, usize, Micros)>,
    expiries: BTreeMap<SessionId, Expiry>,
    pub checks: u64,
}

impl Diagnosis {
    /// Records a server's response to a handshake.
    pub fn established(
        &mut self,
        (socket, client, server): (usize, usize, usize),
        (session, generation): (SessionId, usize),
        timeout: Micros,
        now: Micros,
    ) {
        // A lagging server may answer an abandoned handshake after a newer one.
        let latest = self.sockets.get(&session).and_then(|socket| self.connections.get(socket));
        if latest.is_some_and(|latest| latest.generation > generation) {
            return;
        }
        let connection = Connection {
            server,
            generation,
            timeout,
            established: now,
            last_arrival: now,
            gap: None,
            resumed: None,
            ended_unread: false,
            congested_until: None,
            client,
            client_closed: None,
            was_paused: false,
            server_closed: None,
            had_disk_fault: false,
        };
        self.connections.insert(socket, connection);
        if let Some(earlier) = self.sockets.insert(session, socket) {
            self.connections.remove(&earlier);
        }
    }

    /// Records that a client's bytes have reached the server's machine.
    pub fn arrived(&mut self, socket: usize, now: Micros) {
        if let Some(connection) = self.connections.get_mut(&socket) {
            let before = std::mem::replace(&mut connection.last_arrival, now);
            connection.was_paused = false;
            if now - before >= connection.timeout * 19 / 20 {
                connection.gap = Some((before, now));
            }
            if now - before >= connection.timeout * 9 / 20 {
                connection.resumed = Some(now);
            }
        }
    }

    /// Records that a server does not read from a connection.
    pub fn not_reading(&mut self, socket: usize) {
        self.connections.entry(socket).and_modify(|connection| connection.was_paused = true);
    }

    /// Records that a server cannot send on a connection until this time.
    pub fn congested(&mut self, socket: usize, until: Micros) {
        self.connections.entry(socket).and_modify(|connection| connection.congested_until = Some(until));
    }

    /// Records that a client's close or reset has reached the server's machine.
    pub fn client_closed(&mut self, socket: usize, has_unread_input: bool, now: Micros) {
        if let Some(connection) = self.connections.get_mut(&socket) {
            connection.client_closed.get_or_insert(now);
            connection.ended_unread |=
                has_unread_input && connection.resumed == Some(connection.last_arrival);
            if has_unread_input && now - connection.last_arrival > SHARING_US {
                connection.congested_until = connection.congested_until.max(Some(now));
            }
        }
    }

    /// Records a server's decision to close a connection.
    pub fn server_closes(&mut self, socket: usize, end: ConnectionEnd, has_disk_fault: bool, now: Micros) {
        if let Some(connection) = self.connections.get_mut(&socket) {
            (connection.server_closed, connection.had_disk_fault) = (Some((now, end)), has_disk_fault);
        }
    }

    /// Records a connection that closed during its handshake.
    pub fn interrupted(&mut self, connection: Interrupted) {
        self.interrupted.push(connection);
    }

    /// Records the exit of a server's process.
    pub fn died(&mut self, server: usize, now: Micros) {
        self.deaths.push((server, now));
        // A pause ends with its process.
        for (_, _, until) in self.pauses.iter_mut().filter(|pause| pause.0 == server) {
            *until = now.min(*until);
        }
        self.trouble(now, now);
    }

    /// Records a pause of a server's process.
    pub fn paused(&mut self, server: usize, from: Micros, until: Micros) {
        self.pauses.push((server, from, until));
    }

    /// Records whether a server is drained from now on.
    pub fn set_drained(&mut self, server: usize, is_drained: bool, now: Micros) {
        match self.drains.iter_mut().find(|drain| drain.0 == server && drain.2 > now) {
            Some((_, _, until)) if !is_drained => *until = now,
            None if is_drained => self.drains.push((server, now, Micros::MAX)),
            _ => {}
        }
    }

    /// Whether a drain may be the reason why a server has closed a connection at this time.
    pub fn is_drain(&self, server: usize, (at, end): (Micros, ConnectionEnd)) -> bool {
        let is_during =
            |&(of, from, until): &(usize, Micros, Micros)| of == server && (from..=until).contains(&at);
        end == ConnectionEnd::LeaseOver && self.drains.iter().any(is_during)
    }

    /// Records any fault of servers or their network.
    pub fn trouble(&mut self, from: Micros, until: Micros) {
        match self.troubles.last_mut() {
            Some((_, last)) if *last >= from => *last = until.max(*last),
            _ => self.troubles.push((from, until.max(from))),
        }
    }

    fn had_trouble(&self, from: Micros, until: Micros) -> bool {
        self.troubles.iter().any(|&(began, over)| began <= until && over + HEALING_US >= from)
    }

    fn paused_for(&self, server: usize, from: Micros, until: Micros) -> Micros {
        let own = self.pauses.iter().filter(|pause| pause.0 == server);
        own.map(|&(_, began, over)| over.min(until).saturating_sub(began.max(from))).sum()
    }

    /// Determines the true causes of an expiry. There are several if both the client and its server failed.
    pub fn judge(&mut self, session: SessionId, facts: &Circumstances, now: Micros) {
        let connection = self.sockets.remove(&session).and_then(|socket| self.connections.remove(&socket));
        // The client may never have received a response to its last handshake.
        let last =
            connection.filter(|last| (last.server, last.generation) == (facts.owner, facts.generation));
        let since = connection.map_or(0, |connection| connection.established);
        let died = self
            .deaths
            .iter()
            .find(|&&(server, at)| server == facts.owner && at >= since)
            .map(|death| death.1);
        let mut of_server = vec![
            (Cause::ServerStopped, died.is_some()),
            (
                Cause::ServerUnreachable,
                facts.changes_members
                    || self.had_trouble(
                        last.map_or(since, |last| last.silence(now - facts.commit_delay, now).0),
                        now,
                    ),
            ),
        ];
        let mut of_client = Vec::new();
        if let Some(last) = last {
            let (heard, resumed) = last.silence(now - facts.commit_delay, now);
            let end = last.server_closed.map(|(_, end)| end);
            let closes = [last.client_closed, last.server_closed.map(|(at, _)| at), died];
            let open_until = closes.into_iter().flatten().fold(resumed, Micros::min);
            let (silence, timeout) = (open_until.saturating_sub(heard), last.timeout);
            let paused = self.paused_for(facts.owner, heard, open_until);
            let was_congested =
                last.congested_until.is_some_and(|until| until >= heard.saturating_sub(timeout));
            // By this time the server must have noticed the silence.
            let overdue = heard + paused + timeout * 3 / 4 + SHARING_US;
            let was_overdue = overdue < open_until && !was_congested && !last.was_paused;
            let has_given_up = paused >= (timeout / 2).max(1_000_000);
            let is_error = |end| {
                use ConnectionEnd::{AuthFailed, BadFrame, NotReading, ReadTooLarge};
                matches!(end, BadFrame | AuthFailed | NotReading | ReadTooLarge)
            };
            // The server died before it could tell the others that the silence had ended.
            let is_unwithdrawn = last.resumed.zip(died).is_some_and(|(at, died)| died < at + SHARING_US);
            let is_unwithdrawn = is_unwithdrawn || last.ended_unread;
            of_client = vec![
                (Cause::ClientSilent, silence >= timeout * 9 / 20 || was_congested || is_unwithdrawn),
                (Cause::ClientGone, last.client_closed.is_some() && !was_overdue && !has_given_up),
                (Cause::ClientMisbehaved, end.is_some_and(is_error)),
            ];
            let stalled = self.paused_for(facts.owner, heard.saturating_sub(timeout), now);
            of_server.extend([
                (
                    Cause::Rebalanced,
                    last.server_closed.is_some_and(|close| self.is_drain(facts.owner, close)),
                ),
                // A graceful stop closes connections before the process exits.
                (Cause::ServerStopped, end == Some(ConnectionEnd::Shutdown)),
                (
                    Cause::ServerStalled,
                    stalled >= timeout / 4 || stalled >= 500_000 && end == Some(ConnectionEnd::LeaseOver),
                ),
                (
                    Cause::ServerCutOff,
                    matches!(end, Some(ConnectionEnd::LeaseOver | ConnectionEnd::SnapshotInstalled)),
                ),
                (
                    Cause::ServerOverloaded,
                    end == Some(ConnectionEnd::Throttled)
                        || end == Some(ConnectionEnd::LeaseOver) && last.had_disk_fault,
                ),
            ]);
            // If the client failed while all servers were healthy, a later failure of its server is not the cause.
            let failed = [was_overdue.then_some(overdue), last.client_closed.map(|at| at + SHARING_US)];
            if let Some(known) = failed.into_iter().flatten().min()
                && !self.had_trouble(heard.saturating_sub(facts.slack), known + facts.slack)
                && end.is_none_or(|_| was_overdue)
                && !self
                    .deaths
                    .iter()
                    .any(|&(server, at)| at > heard && (server != facts.owner || !facts.has_witnesses))
            {
                of_server.clear();
            }
        } else {
            // The client is unknown if it never received a response.
            let is_its = |closed: &&Interrupted| {
                closed.server == facts.owner
                    && closed.at >= since
                    && connection.is_none_or(|earlier| earlier.client == closed.client)
            };
            for &Interrupted { at, waited, end, had_disk_fault, .. } in self.interrupted.iter().filter(is_its)
            {
                let stalled = self.paused_for(facts.owner, at.saturating_sub(facts.timeout), at);
                let has_given_up = self.paused_for(facts.owner, at.saturating_sub(facts.timeout * 2 / 3), at)
                    >= (facts.timeout / 2).max(1_000_000);
                of_client.push((Cause::ClientGone, end.is_none() && !has_given_up));
                of_server.extend([
                    (Cause::ServerStalled, stalled >= 500_000),
                    (Cause::Rebalanced, end.is_some_and(|end| self.is_drain(facts.owner, (at, end)))),
                    (Cause::SlowHandshake, end.is_none() && waited >= SLOW_HANDSHAKE_US),
                    (
                        Cause::ServerCutOff,
                        matches!(end, Some(ConnectionEnd::LeaseOver | ConnectionEnd::SnapshotInstalled)),
                    ),
                    (Cause::ServerOverloaded, end == Some(ConnectionEnd::LeaseOver) && had_disk_fault),
                ]);
            }
        }
        let true_causes = of_server
            .into_iter()
            .chain(of_client)
            .filter_map(|(cause, holds)| holds.then_some(cause))
            .collect();
        self.expiries.insert(session, Expiry { true_causes, reported: None, connection: last, at: now });
    }

    /// The expired sessions.
    pub fn sessions(&self) -> Vec<SessionId> {
        self.expiries.keys().copied().collect()
    }

    /// Checks a cause that is reported for an expired session.
    ///
    /// # Errors
    /// The cause is false, or differs from an earlier one.
    pub fn reported(&mut self, session: SessionId, cause: Cause) -> Result<(), String> {
        let expiry = self.expiries.get_mut(&session).expect("the session was judged");
        self.checks += 1;
        if cause == Cause::Unknown {
            return Ok(());
        }
        if !expiry.true_causes.contains(&cause) {
            let Expiry { true_causes, connection, at, .. } = expiry;
            return Err(format!(
                "the expiry of {session} is reported as {cause:?}, but its true causes are {true_causes:?}: at {at}, {connection:?}"
            ));
        }
        match expiry.reported.replace(cause) {
            Some(before) if before != cause => {
                Err(format!("the cause of the expiry of {session} has changed from {before:?} to {cause:?}"))
            }
            _ => Ok(()),
        }
    }
}

impl Connection {
    /// Returns the start and the end of the silence that led to the expiry. The client may have resumed just too late.
    fn silence(&self, proposed: Micros, now: Micros) -> (Micros, Micros) {
        let has_ended_connection = matches!(self.server_closed, Some((_, ConnectionEnd::TimedOut)));
        self.gap
            .filter(|_| {
                has_ended_connection || proposed.saturating_sub(self.last_arrival) < self.timeout * 19 / 20
            })
            .unwrap_or((self.last_arrival, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(1);
    const SECOND: Micros = 1_000_000;
    const FACTS: Circumstances = Circumstances {
        owner: 0,
        generation: 1,
        timeout: 8 * SECOND,
        has_witnesses: true,
        changes_members: false,
        slack: 0,
        commit_delay: 0,
    };

    /// A client with a timeout of 8 s falls silent at 10 s, and its server dies.
    fn expired(death: Micros) -> Diagnosis {
        let mut judge = Diagnosis::default();
        judge.established((0, 0, 0), (SESSION, 1), 8 * SECOND, 10 * SECOND);
        judge.died(0, death);
        judge.judge(SESSION, &FACTS, 25 * SECOND);
        judge
    }

    #[test]
    fn the_first_failure_is_the_cause() {
        let accepts = |death, cause| expired(death).reported(SESSION, cause).is_ok();
        let causes = [Cause::ClientSilent, Cause::ServerStopped, Cause::ClientGone, Cause::Unknown];
        assert_eq!(causes.map(|cause| accepts(11 * SECOND, cause)), [false, true, false, true]);
        assert_eq!(causes.map(|cause| accepts(17 * SECOND, cause)), [true, false, false, true]);
    }

    #[test]
    fn a_silence_stays_a_cause_only_if_its_server_dies_as_it_ends() {
        for (death, is_accepted) in [(14 * SECOND + 1_000, true), (15 * SECOND, false)] {
            let mut judge = Diagnosis::default();
            judge.established((0, 0, 0), (SESSION, 1), 8 * SECOND, 10 * SECOND);
            judge.arrived(0, 14 * SECOND);
            judge.died(0, death);
            judge.judge(SESSION, &FACTS, 25 * SECOND);
            assert_eq!(judge.reported(SESSION, Cause::ClientSilent).is_ok(), is_accepted);
        }
    }

    #[test]
    fn the_cause_is_the_silence_for_which_the_expiry_was_proposed() {
        for (proposed, is_silent) in [(19 * SECOND, true), (28 * SECOND, false)] {
            let mut judge = Diagnosis::default();
            judge.established((0, 0, 0), (SESSION, 1), 8 * SECOND, 10 * SECOND);
            judge.arrived(0, 19 * SECOND);
            judge.client_closed(0, false, 20 * SECOND);
            judge.judge(
                SESSION,
                &Circumstances { commit_delay: 30 * SECOND - proposed, ..FACTS },
                30 * SECOND,
            );
            let causes = [Cause::ClientSilent, Cause::ClientGone];
            assert_eq!(causes.map(|cause| judge.reported(SESSION, cause).is_ok()), [is_silent, !is_silent]);
        }
    }

    #[test]
    fn a_handshake_is_slow_only_if_its_client_waited_and_then_closed() {
        let cases = [
            (SECOND, None, true),
            (SECOND / 4, None, false),
            (SECOND, Some(ConnectionEnd::LeaseOver), false),
        ];
        for (waited, end, is_slow) in cases {
            let mut judge = Diagnosis::default();
            judge.interrupted(Interrupted {
                client: 0,
                server: 0,
                at: SECOND,
                waited,
                end,
                had_disk_fault: false,
            });
            judge.judge(SESSION, &FACTS, 10 * SECOND);
            assert_eq!(judge.reported(SESSION, Cause::SlowHandshake).is_ok(), is_slow);
        }
    }

    #[test]
    fn the_late_response_to_an_older_handshake_is_ignored() {
        let mut judge = Diagnosis::default();
        judge.established((0, 0, 0), (SESSION, 2), 8 * SECOND, SECOND);
        judge.established((1, 0, 1), (SESSION, 1), 8 * SECOND, 2 * SECOND);
        judge.judge(SESSION, &Circumstances { generation: 2, ..FACTS }, 10 * SECOND);
        assert_eq!(judge.reported(SESSION, Cause::ClientSilent), Ok(()));
    }

    #[test]
    fn a_cause_may_not_change_to_another_true_one() {
        let mut judge = expired(15 * SECOND);
        let causes = [Cause::Unknown, Cause::ClientSilent, Cause::Unknown, Cause::ServerStopped];
        assert_eq!(causes.map(|cause| judge.reported(SESSION, cause).is_ok()), [true, true, true, false]);
        assert!(expired(15 * SECOND).reported(SESSION, Cause::ServerStopped).is_ok());
    }
}

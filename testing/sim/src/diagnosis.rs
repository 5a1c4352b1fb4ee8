//! Asks the servers why sessions have expired, as `ostler session explain` does, and passes the causes to their checker.

use ostler_causes::{Circumstances, Interrupted};
use ostler_diagnosis::{Cause, Life, Record, diagnose};
use ostler_engine::ConnectionEnd;
use ostler_types::SessionId;
use ostler_wire::{ConnectResponse, frame, inquiry};

use crate::Micros;
use crate::faults::slow_minority::SLOWEST_US;
use crate::network::Socket;
use crate::promises::{CheckResult, Promise, Violation};
use crate::world::World;

/// Interval, in seconds, at which the servers save their session records and all expired sessions are queried again.
const INTERVAL_S: Micros = 10;

impl World {
    /// Notes the response to a handshake, and a server's decision to close a connection.
    pub(crate) fn observe_output(&mut self, socket: usize, bytes: &[u8], end: Option<ConnectionEnd>) {
        let bytes = bytes.strip_prefix(inquiry::CONFIRMED).unwrap_or(bytes);
        if !bytes.is_empty()
            && !std::mem::replace(&mut self.sockets[socket].is_answered, true)
            && let frame::Scan::Frame(range) = frame::scan(bytes, usize::MAX)
            && let Ok(response) = ConnectResponse::decode(&bytes[range])
            && response.read_only != Some(true)
            && let Some(process) = &self.servers[self.sockets[socket].server].process
            // The model lags behind a partly applied entry.
            && let Some(generation) = process.state.read().session(response.session).map(|row| row.generation.0)
        {
            self.sockets[socket].timeout_ms = Some(response.timeout_ms as u32);
            let (place, timeout) = (
                (socket, self.sockets[socket].client, self.sockets[socket].server),
                response.timeout_ms as Micros * 1_000,
            );
            self.promises.diagnosis.established(
                place,
                (response.session, generation as usize),
                timeout,
                self.now,
            );
        }
        if let Some(end) = end.filter(|_| self.sockets[socket].closing.is_none()) {
            let steady_since = (!self.changes_members()).then(|| self.steady_since());
            self.sockets[socket].closing = Some((self.now, steady_since));
            self.sockets[socket].is_displaced = end == ConnectionEnd::Moved;
            let server = self.sockets[socket].server;
            let has_disk_fault = self.may_refuse_entries(server);
            self.promises.diagnosis.server_closes(socket, end, has_disk_fault, self.now);
            self.observe_close(socket, Some(end));
        }
    }

    /// Notes the close of a connection by the server, or by the client if `end` is `None`.
    pub(crate) fn observe_close(&mut self, socket: usize, end: Option<ConnectionEnd>) {
        if let Socket { is_answered: false, client, server, first_arrival, .. } = self.sockets[socket] {
            let had_disk_fault = self.may_refuse_entries(server);
            self.promises.diagnosis.interrupted(Interrupted {
                client,
                server,
                at: self.now,
                waited: first_arrival.map_or(0, |at| self.now - at),
                end,
                had_disk_fault,
            });
        }
    }

    /// Returns whether a server's disk may be full, or so far behind that its backlog is.
    fn may_refuse_entries(&self, server: usize) -> bool {
        let machine = &self.servers[server];
        // An fsync outlasts the fault during which it began.
        let is_slow = machine.has_slow_disk(self.now.saturating_sub(SLOWEST_US));
        let may_be_full = is_slow || self.is_catching_up(server);
        machine.may_fail || machine.bounds.backlog_bytes.is_some() && may_be_full
    }

    /// Queries the sessions that have just expired.
    pub(crate) fn judge_new_expiries(&mut self) {
        for (session, owner, proposed) in std::mem::take(&mut self.promises.diagnosis.expired) {
            self.check_proxied_expiry(session);
            let changes_members = self.changes_members();
            let facts = Circumstances {
                owner,
                generation: self.promises.model.sessions[&session].attached.len(),
                timeout: Micros::from(self.promises.model.sessions[&session].timeout_ms) * 1_000,
                has_witnesses: self.options.servers > 1 && !changes_members,
                changes_members,
                slack: self.options.scenario.slack_us(),
                commit_delay: self.now - proposed,
            };
            self.promises.diagnosis.judge(session, &facts, self.now);
            match self.query_diagnosis(session) {
                Ok(Some(cause)) => *self.outcome.verdicts.entry(format!("{cause:?}")).or_default() += 1,
                // With tight limits, the record is evicted by those of later sessions in the same entry.
                Ok(None) => {}
                Err(violation) => self.fail(violation),
            }
        }
    }

    /// Runs the periodic work. Call this every second.
    pub(crate) fn poll_diagnoses(&mut self) {
        let is_due = (self.now / 1_000_000).is_multiple_of(INTERVAL_S);
        for server in &mut self.servers {
            if let Some(process) =
                server.process.as_ref().filter(|process| is_due || process.recorder.has_unsaved_findings())
            {
                server.saved_records = Some((server.node, process.recorder.save(server.clock.now(self.now))));
            }
        }
        if is_due {
            let result = self.query_diagnoses();
            self.check(result);
        }
    }

    pub(crate) fn query_diagnoses(&mut self) -> CheckResult {
        self.promises
            .diagnosis
            .sessions()
            .into_iter()
            .try_for_each(|session| self.query_diagnosis(session).map(drop))
    }

    /// Checks the cause from each running server's record, and from all of them together. Returns the latter.
    pub(crate) fn query_diagnosis(&mut self, session: SessionId) -> Result<Option<Cause>, Violation> {
        let records = self.servers.iter().filter_map(|server| {
            let process = server.process.as_ref()?;
            process.recorder.record(session, &process.state.read(), server.clock.now(self.now))
        });
        let records: Vec<Record> = records.collect();
        // A lagging server does not know yet that the session has ended.
        let cause = |records| {
            Life::of(String::new(), records)
                .filter(|life| life.end.is_some())
                .map(|life| diagnose(&life).cause)
        };
        let merged = cause(records.clone());
        for cause in records.into_iter().filter_map(|record| cause(vec![record])).chain(merged) {
            self.promises
                .diagnosis
                .reported(session, cause)
                .map_err(|why| Violation::new(Promise::Diagnosis, why))?;
        }
        Ok(merged)
    }
}

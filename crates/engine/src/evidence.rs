//! Evidence for the cause of a session's expiry ([decision 8](../../../docs/internals/decisions/0008-flight-recorder.md)).
//!
//! A session's server assesses a connection when it closes or misses a heartbeat, and sends its finding to all other servers.
//! The leader logs the finding with the expiry. So the cause survives both servers, and never changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::BufMut;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_recorder::{Evidence, Finding};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId, Slot};

use crate::codec::command::{CommandError, Fields};

/// A finding may reach the leader this much earlier than the report of the heartbeat that preceded it.
const REPORT_LAG_MS: Millis = Millis(400);

/// Evidence about the connection that holds this generation of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionEvidence {
    pub session: SessionId,
    pub generation: Generation,
    pub evidence: Evidence,
}

impl SessionEvidence {
    /// Encoded size.
    pub(crate) const BYTES: usize = 16 + Evidence::BYTES;

    pub(crate) fn put(&self, out: &mut impl BufMut) {
        out.put_i64(self.session.0);
        out.put_u64(self.generation.0);
        self.evidence.put(out);
    }

    pub(crate) fn read(fields: &mut Fields<'_>) -> Result<SessionEvidence, CommandError> {
        let (session, generation) =
            (SessionId(fields.i64("session")?), Generation(fields.u64("generation")?));
        Ok(SessionEvidence { session, generation, evidence: fields.evidence()? })
    }
}

/// The findings of all servers about live sessions. Every server keeps them, because any may become the leader.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Their order lets a sweep stop, and continue.
    sessions: BTreeMap<SessionId, Held>,
    /// Findings of silence that were recently replaced, with the time of that. The client may have resumed too late.
    silences: HashMap<(SessionId, Generation), (Evidence, MonoTime), FixedState>,
    /// Servers whose port has refused a connection since their last link.
    stopped: BTreeSet<Slot>,
}

#[derive(Debug)]
struct Held {
    generation: Generation,
    evidence: Evidence,
    /// Set if the session's server has lost this finding in a restart.
    is_orphaned: bool,
}

impl Findings {
    /// Records a finding, or its withdrawal.
    pub(crate) fn add(
        &mut self,
        SessionEvidence { session, generation, evidence }: SessionEvidence,
        now: MonoTime,
    ) {
        if let Some(held) =
            self.sessions.get(&session).filter(|held| held.evidence.finding == Finding::Silent)
            && matches!(evidence.finding, Finding::None | Finding::Gone)
        {
            self.silences.insert((session, held.generation), (held.evidence, now));
        }
        let is_inherited = evidence.finding.is_inherited();
        match self.sessions.get_mut(&session) {
            Some(held) if held.generation > generation => {}
            Some(held) if held.generation == generation && is_inherited => {
                held.is_orphaned = !held.evidence.finding.is_inherited();
            }
            _ if evidence.finding == Finding::None => drop(self.sessions.remove(&session)),
            _ => drop(self.sessions.insert(session, Held { generation, evidence, is_orphaned: false })),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty() && self.silences.is_empty()
    }

    pub(crate) fn set_stopped(&mut self, server: Slot, is_stopped: bool) {
        if is_stopped {
            self.stopped.insert(server);
        } else {
            self.stopped.remove(&server);
        }
    }

    pub(crate) fn remove(&mut self, session: SessionId) {
        self.sessions.remove(&session);
    }

    pub(crate) fn drop_old_silences(&mut self, now: MonoTime) {
        self.silences.retain(|_, (_, until)| now.since(*until) < REPORT_LAG_MS);
        self.silences.shrink_to_fit();
    }

    /// Visits at most `most` findings from `first` on, and drops those about sessions that have ended or reconnected. `owner` gives the
    /// generation of a live session, and whether its server is connected.
    ///
    /// Returns the findings that their servers cannot repeat, and the session at which to continue.
    pub(crate) fn sweep(
        &mut self,
        first: SessionId,
        most: usize,
        owner: impl Fn(SessionId) -> Option<(Generation, bool)>,
    ) -> (Vec<SessionEvidence>, Option<SessionId>) {
        let next = self.sessions.range(first..).nth(most).map(|(&session, _)| session);
        let mut orphaned = Vec::new();
        let range = (Bound::Included(first), next.map_or(Bound::Unbounded, Bound::Excluded));
        let is_obsolete =
            |&session: &SessionId, &mut Held { generation, evidence, is_orphaned }: &mut Held| {
                let Some((_, is_connected)) = owner(session).filter(|&(current, _)| current <= generation)
                else {
                    return true;
                };
                if is_orphaned || !is_connected {
                    orphaned.push(SessionEvidence { session, generation, evidence });
                }
                false
            };
        self.sessions.extract_if(range, is_obsolete).for_each(drop);
        (orphaned, next)
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.sessions.keys().copied()
    }

    /// Returns the evidence for an expiry. `is_out_of_contact` is set if the session's server has recently failed to report.
    /// That is the cause only if the server had found nothing wrong with the connection before.
    pub(crate) fn of_expiry(
        &self,
        (session, generation): (SessionId, Generation),
        server: Slot,
        is_out_of_contact: bool,
        now: MonoTime,
    ) -> Evidence {
        if let Some(&(silence, until)) = self.silences.get(&(session, generation))
            && now.since(until) < REPORT_LAG_MS
            && !is_out_of_contact
        {
            return silence;
        }
        let finding = match self.sessions.get(&session) {
            Some(&Held { generation: known, evidence, .. }) if known == generation => return evidence,
            _ if !is_out_of_contact => Finding::None,
            _ if self.stopped.contains(&server) => Finding::Stopped,
            _ => Finding::Unreachable,
        };
        Evidence { finding, ..Evidence::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(7);

    fn found(generation: u64, finding: Finding) -> SessionEvidence {
        let evidence = Evidence {
            finding,
            end: 3,
            address: [9; 16],
            port: 4,
            requested_ms: 5,
            stalled_ms: if finding.is_silence() { 0 } else { 6 },
            host_answers: finding.is_silence().then_some(false),
            ..Evidence::default()
        };
        SessionEvidence { session: SESSION, generation: Generation(generation), evidence }
    }

    #[test]
    fn every_finding_survives_its_encoding() {
        for code in 0..=13 {
            let (sent, mut bytes) = (found(2, Finding::from_code(code)), Vec::new());
            sent.put(&mut bytes);
            assert_eq!((sent.evidence.finding as u8, bytes.len()), (code, SessionEvidence::BYTES));
            assert_eq!(SessionEvidence::read(&mut Fields(&bytes)), Ok(sent));
        }
        assert_eq!(Finding::from_code(14), Finding::None);
    }

    #[test]
    fn a_later_failure_of_the_server_does_not_replace_its_finding() {
        let mut findings = Findings::default();
        let cause = |findings: &Findings, generation, is_out_of_contact| {
            findings
                .of_expiry((SESSION, Generation(generation)), Slot(1), is_out_of_contact, MonoTime(5_000))
                .finding
        };
        assert_eq!([false, true].map(|out| cause(&findings, 2, out)), [Finding::None, Finding::Unreachable]);
        findings.add(found(2, Finding::Silent), MonoTime::ZERO);
        findings.set_stopped(Slot(1), true);
        let orphaned = |findings: &mut Findings, is_connected| {
            findings.sweep(SESSION, 1, |_| Some((Generation(2), is_connected))).0
        };
        assert_eq!([true, false].map(|is_connected| orphaned(&mut findings, is_connected).len()), [0, 1]);
        findings.add(found(2, Finding::Restarted), MonoTime::ZERO);
        assert_eq!(orphaned(&mut findings, true), [found(2, Finding::Silent)]);
        findings.add(found(1, Finding::Gone), MonoTime::ZERO);
        findings.add(found(1, Finding::None), MonoTime::ZERO);
        assert_eq!(cause(&findings, 2, true), Finding::Silent);
        assert_eq!(cause(&findings, 3, true), Finding::Stopped, "the finding is about an earlier connection");
        findings.add(found(2, Finding::None), MonoTime::ZERO);
        assert_eq!(cause(&findings, 2, true), Finding::Stopped, "the client had resumed");
    }

    #[test]
    fn a_sweep_visits_a_bounded_number_and_drops_those_that_are_obsolete() {
        let mut findings = Findings::default();
        for id in 0..10 {
            findings
                .add(SessionEvidence { session: SessionId(id), ..found(2, Finding::Gone) }, MonoTime::ZERO);
        }
        let owner = |SessionId(id)| (id != 1).then_some((Generation(if id == 3 { 3 } else { 2 }), true));
        assert_eq!(findings.sweep(SessionId(0), 3, owner).1, Some(SessionId(3)));
        assert_eq!(findings.sessions().count(), 9);
        assert_eq!(findings.sweep(SessionId(3), 7, owner).1, None);
        assert_eq!(Vec::from_iter(findings.sessions().map(|it| it.0)), [0, 2, 4, 5, 6, 7, 8, 9]);
    }

    #[test]
    fn silence_remains_the_cause_if_the_client_resumed_too_late() {
        let mut findings = Findings::default();
        for (at, finding) in [(1_000, Finding::Silent), (2_100, Finding::None), (2_150, Finding::Gone)] {
            findings.add(found(2, finding), MonoTime(at));
        }
        let cause = |at| findings.of_expiry((SESSION, Generation(2)), Slot(1), false, MonoTime(at)).finding;
        assert_eq!([2_200, 4_200].map(cause), [Finding::Silent, Finding::Gone]);
    }
}

//! Sends this server's [findings](crate::evidence) about its sessions to the other servers.
//!
//! A finding is repeated until its session ends or reconnects. So lost frames and restarted servers need no special handling,
//! and healthy sessions cost nothing.

use std::collections::BTreeMap;

use ostler_tree::{Session, Settings, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId};

use super::{Core, CoreEffect};
use crate::evidence::{Evidence, Finding, Findings, SessionEvidence};
use crate::peer::{EVIDENCE_VERSION, PeerFrame};
use crate::recorder::SERVER_ENDED;

/// Minimum interval between two frames.
const ROUND_MS: Millis = Millis(50);
/// Interval at which a finding is repeated, and obsolete ones are dropped.
const REPEAT_MS: Millis = Millis(1_000);
/// Number of times that the withdrawal of a finding is sent. A server that misses all of them for longer than the serving lease
/// receives a new finding when the link returns.
const WITHDRAWALS: u8 = 4;
/// Maximum number of findings in a frame.
const MAX_PER_FRAME: usize = 4_096;
/// A frame takes at most this fraction of a link's send queue.
const FRAMES_IN_QUEUE: usize = 16;

#[derive(Debug)]
struct Repeated {
    generation: Generation,
    due: MonoTime,
    withdrawals_left: u8,
}

/// The findings that this server has made and received.
#[derive(Debug, Default)]
pub(super) struct SharedFindings {
    pub(super) all: Findings,
    /// Whether the feature level allows evidence in the log.
    pub(super) is_logged: bool,
    own: BTreeMap<SessionId, Repeated>,
    /// The session at which the next frame starts, if the last one was full.
    resume_at: Option<SessionId>,
    has_inherited: bool,
    next_round: MonoTime,
    next_sweep: MonoTime,
}

impl SharedFindings {
    fn repeat(&mut self, session: SessionId, generation: Generation) {
        self.own.insert(session, Repeated { generation, due: MonoTime::ZERO, withdrawals_left: WITHDRAWALS });
    }

    /// Number of findings about sessions that have ended.
    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn obsolete(&self, state: &State) -> usize {
        let sessions = self.own.keys().copied().chain(self.all.sessions());
        sessions.filter(|&session| state.session(session).is_none()).count()
    }
}

impl Core {
    /// Sends the findings that are new or due to be repeated.
    pub(super) fn share_findings(&mut self, now: MonoTime) {
        let must_inherit = !self.findings.has_inherited && self.replica.is_registered();
        if now < self.findings.next_round && !must_inherit {
            return;
        }
        self.findings.next_round = now + ROUND_MS;
        let shared = self.replica.state().clone();
        let state = shared.read();
        self.findings.is_logged = state.settings().feature_level >= Settings::EXPIRY_EVIDENCE;
        if must_inherit {
            // This process has not attached a session yet, so these were attached by an earlier one.
            self.findings.has_inherited = true;
            for (session, row) in state.sessions().filter(|(_, row)| row.server == self.replica.slot()) {
                self.findings.repeat(session, row.generation);
            }
        }
        for (session, generation) in self.replica.recorder().take_assessed() {
            let is_current =
                |row: &Session| row.generation == generation && row.server == self.replica.slot();
            if state.session(session).is_some_and(is_current) {
                self.findings.repeat(session, generation);
            }
        }
        let due = self.take_due_findings(&state, now);
        due.iter().for_each(|&found| self.findings.all.add(found));
        if now >= self.findings.next_sweep {
            self.findings.next_sweep = now + REPEAT_MS;
            self.findings.all.drop_obsolete(&state);
        }
        if !due.is_empty() {
            let frame = PeerFrame::Findings(due).encode();
            let links = self.links.iter().filter(|(_, link)| link.up && link.version >= EVIDENCE_VERSION);
            let send = |(&node, _)| CoreEffect::Send { node, frame: frame.clone(), must_deliver: false };
            self.effects.extend(links.map(send));
        }
    }

    /// Keeps another server's findings. If this server lags, it gets those about newer sessions from a repetition.
    pub(super) fn handle_findings(&mut self, all: Vec<SessionEvidence>) {
        let state = self.replica.state().read();
        for found in all.into_iter().filter(|found| state.session(found.session).is_some()) {
            self.findings.all.add(found);
        }
    }

    /// Makes all findings due, for a server that has just connected.
    pub(super) fn repeat_findings(&mut self) {
        self.findings.own.values_mut().for_each(|repeated| repeated.due = MonoTime::ZERO);
    }

    /// Returns the findings for the next frame, and drops those that need no repetition.
    fn take_due_findings(&mut self, state: &State, now: MonoTime) -> Vec<SessionEvidence> {
        let limit =
            (self.settings.queue_bytes / FRAMES_IN_QUEUE / SessionEvidence::BYTES).clamp(1, MAX_PER_FRAME);
        let SharedFindings { own, resume_at, .. } = &mut self.findings;
        let (mut due, mut finished) = (Vec::new(), Vec::new());
        let first = resume_at.take().unwrap_or(SessionId(i64::MIN));
        for (&session, repeated) in own.range_mut(first..).filter(|(_, repeated)| repeated.due <= now) {
            if due.len() == limit {
                *resume_at = Some(session);
                break;
            }
            let generation = repeated.generation;
            if state.session(session).is_none_or(|row| row.generation != generation) {
                finished.push(session);
                continue;
            }
            let evidence = match self.replica.recorder().evidence(session, generation) {
                Some(evidence) if evidence.end == 0 || evidence.finding != Finding::None => evidence,
                // The connection is from an earlier process, whose records are missing or out of date.
                loaded => {
                    Evidence { finding: Finding::Restarted, end: SERVER_ENDED, ..loaded.unwrap_or_default() }
                }
            };
            due.push(SessionEvidence { session, generation, evidence });
            repeated.due = now + REPEAT_MS;
            repeated.withdrawals_left -= u8::from(evidence.finding == Finding::None);
            if repeated.withdrawals_left == 0 {
                finished.push(session);
            }
        }
        for session in finished {
            own.remove(&session);
        }
        due
    }
}

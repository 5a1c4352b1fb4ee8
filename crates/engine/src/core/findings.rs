//! Sends this server's [findings](crate::evidence) about its sessions to the other servers.
//!
//! A finding is repeated until its session ends or reconnects. So lost frames and restarted servers need no special handling,
//! and healthy sessions cost nothing.

use std::collections::{BTreeMap, VecDeque};

use ostler_recorder::SERVER_ENDED;
use ostler_tree::{Session, Settings, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId, Slot};

use super::effects::Effects;
use super::view::View;
use crate::evidence::{Findings, SessionEvidence};
use crate::peer::PeerFrame;
use crate::{Evidence, Finding};

/// Minimum interval between two frames.
const ROUND_MS: Millis = Millis(50);
/// Time until a finding is first repeated, and the interval at which obsolete ones are dropped.
const REPEAT_MS: Millis = Millis(1_000);
/// Interval of later repetitions.
const SLOW_REPEAT_MS: Millis = Millis(4_000);
/// Number of times that a finding is sent at the short interval, and that a withdrawal is sent. A server that misses all of them for longer than the serving lease
/// receives a new finding when the link returns.
const QUICK_REPEATS: u8 = 4;
/// Maximum number of findings in a frame.
const MAX_PER_FRAME: usize = 4_096;
/// A frame takes at most this fraction of a link's send queue.
const FRAMES_IN_QUEUE: usize = 16;
/// Maximum number of frames with the findings of other servers, per second.
const RELAYED_FRAMES: usize = 4;

#[derive(Debug)]
struct Repeated {
    generation: Generation,
    due: MonoTime,
    times_sent: u8,
}

/// The findings that this server has made and received.
#[derive(Debug, Default)]
pub(super) struct SharedFindings {
    all: Findings,
    /// Whether the feature level allows evidence in the log.
    is_logged: bool,
    own: BTreeMap<SessionId, Repeated>,
    /// The sessions whose verdict about the host has followed their expiry, in the order in which they are due.
    late: VecDeque<(SessionId, Repeated)>,
    /// The session at which the next frame starts, if the last one was full.
    resume_at: Option<SessionId>,
    has_inherited: bool,
    next_round: MonoTime,
    next_sweep: MonoTime,
}

impl SharedFindings {
    fn repeat(&mut self, session: SessionId, generation: Generation) {
        self.own.insert(session, Repeated { generation, due: MonoTime::ZERO, times_sent: 0 });
    }

    /// Number of findings about sessions that have ended.
    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn obsolete(&self, state: &State) -> usize {
        let sessions = self.own.keys().copied().chain(self.all.sessions());
        sessions.filter(|&session| state.session(session).is_none()).count()
    }

    /// Returns the findings, if an expiry may carry them.
    pub(super) fn for_log(&self) -> Option<&Findings> {
        self.is_logged.then_some(&self.all)
    }

    #[cfg(test)]
    pub(super) fn all_mut(&mut self) -> &mut Findings {
        &mut self.all
    }

    pub(super) fn server_exited(&mut self, server: Slot) {
        self.all.set_stopped(server, true);
    }

    /// Sends the findings that are new or due to be repeated.
    pub(super) fn share(&mut self, view: &View<'_>, effects: &mut Effects, now: MonoTime) {
        let must_inherit = !self.has_inherited && view.replica.is_registered();
        if now < self.next_round && !must_inherit {
            return;
        }
        self.next_round = now + ROUND_MS;
        let SharedFindings { all, own, late, is_logged, .. } = self;
        *is_logged =
            *is_logged || view.replica.state().read().settings().feature_level >= Settings::EXPIRY_EVIDENCE;
        let is_empty = own.is_empty() && late.is_empty() && all.is_empty();
        if !must_inherit && is_empty && !view.replica.recorder().has_assessed() {
            return;
        }
        let state = view.replica.state().read();
        if must_inherit {
            // This process has not attached a session yet, so these were attached by an earlier one.
            self.has_inherited = true;
            for (session, row) in state.sessions().filter(|(_, row)| row.server == view.replica.slot()) {
                self.repeat(session, row.generation);
            }
        }
        for (session, generation) in view.replica.recorder().take_assessed() {
            let is_current =
                |row: &Session| row.generation == generation && row.server == view.replica.slot();
            if state.session(session).is_some_and(is_current) {
                self.repeat(session, generation);
            } else if view.replica.recorder().decided_evidence(session).is_some() {
                self.late.push_front((session, Repeated { generation, due: now, times_sent: 0 }));
            }
        }
        let due = self.take_due(&state, view, now);
        due.iter().for_each(|&found| self.all.add(found, now));
        send(due, view, effects);
        self.send_late_verdicts(view, effects, now);
        if now >= self.next_sweep {
            self.next_sweep = now + REPEAT_MS;
            self.all.drop_obsolete(&state, now);
            self.own.retain(|&session, _| state.session(session).is_some());
            self.relay(&state, view, effects);
        }
    }

    /// They are repeated for servers that have not applied the expiry yet.
    fn send_late_verdicts(&mut self, view: &View<'_>, effects: &mut Effects, now: MonoTime) {
        let mut frame = Vec::new();
        for _ in 0..findings_per_frame(view) {
            let late = &mut self.late;
            let Some((session, repeated)) = late.pop_front_if(|(_, repeated)| repeated.due <= now) else {
                break;
            };
            let Some(evidence) = view.replica.recorder().decided_evidence(session) else { continue };
            frame.push(SessionEvidence { session, generation: repeated.generation, evidence });
            let times_sent = repeated.times_sent + 1;
            if times_sent < QUICK_REPEATS {
                late.push_back((session, Repeated { due: now + REPEAT_MS, times_sent, ..repeated }));
            }
        }
        send(frame, view, effects);
    }

    /// Repeats the findings of servers that have failed since, for a leader that has restarted too.
    fn relay(&self, state: &State, view: &View<'_>, effects: &mut Effects) {
        let linked = view.peers.links_up().filter_map(|(_, link)| state.membership().slot_of(link.server));
        let connected: Vec<Slot> = linked.chain([view.replica.slot()]).collect();
        let is_disconnected =
            |session| state.session(session).is_some_and(|row| !connected.contains(&row.server));
        let per_frame = findings_per_frame(view);
        let orphaned: Vec<_> = self.all.orphaned(is_disconnected).take(RELAYED_FRAMES * per_frame).collect();
        orphaned.chunks(per_frame).for_each(|frame| send(frame.to_vec(), view, effects));
    }

    /// Keeps another server's findings. If this server lags, it gets those about newer sessions from a repetition.
    pub(super) fn receive(&mut self, all: Vec<SessionEvidence>, view: &View<'_>, now: MonoTime) {
        let state = view.replica.state().read();
        for found in all {
            match state.session(found.session) {
                Some(_) => self.all.add(found, now),
                None => {
                    view.replica.recorder().adopt_verdict(found.session, found.generation, found.evidence)
                }
            }
        }
    }

    /// Makes all findings due, for a server that has just connected.
    pub(super) fn linked(&mut self, server: Option<Slot>) {
        if let Some(server) = server {
            self.all.set_stopped(server, false);
        }
        self.own.values_mut().for_each(|repeated| (repeated.due, repeated.times_sent) = (MonoTime::ZERO, 0));
    }

    /// Returns the findings for the next frame, and drops those that need no repetition.
    fn take_due(&mut self, state: &State, view: &View<'_>, now: MonoTime) -> Vec<SessionEvidence> {
        let limit = findings_per_frame(view);
        let SharedFindings { own, resume_at, .. } = self;
        let (mut due, mut finished) = (Vec::new(), Vec::new());
        let first = resume_at.take().unwrap_or(SessionId(i64::MIN));
        for (&session, repeated) in own.range_mut(first..).filter(|(_, repeated)| repeated.due <= now) {
            if due.len() == limit || finished.len() >= MAX_PER_FRAME {
                *resume_at = Some(session);
                break;
            }
            let generation = repeated.generation;
            if state.session(session).is_none_or(|row| row.generation != generation) {
                finished.push(session);
                continue;
            }
            let evidence = match view.replica.recorder().evidence(session, generation) {
                Some(evidence) if evidence.end == 0 || evidence.finding != Finding::None => evidence,
                // The connection is from an earlier process, whose records are missing or out of date.
                loaded => {
                    Evidence { finding: Finding::Restarted, end: SERVER_ENDED, ..loaded.unwrap_or_default() }
                }
            };
            due.push(SessionEvidence { session, generation, evidence });
            repeated.times_sent = repeated.times_sent.saturating_add(1);
            let is_quick = repeated.times_sent < QUICK_REPEATS;
            repeated.due = now + if is_quick { REPEAT_MS } else { SLOW_REPEAT_MS };
            if evidence.finding == Finding::None && !is_quick {
                finished.push(session);
            }
        }
        for session in finished {
            own.remove(&session);
        }
        due
    }
}

fn send(all: Vec<SessionEvidence>, view: &View<'_>, effects: &mut Effects) {
    if !all.is_empty() {
        effects.broadcast(view.peers.nodes_up(), &PeerFrame::Findings(all));
    }
}

fn findings_per_frame(view: &View<'_>) -> usize {
    (view.settings.queue_bytes / FRAMES_IN_QUEUE / SessionEvidence::BYTES).clamp(1, MAX_PER_FRAME)
}

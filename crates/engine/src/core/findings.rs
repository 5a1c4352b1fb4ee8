//! Sends this server's [findings](crate::evidence) about its sessions to the other servers.
//!
//! A finding is repeated until its session ends or reconnects. So lost frames and restarted servers need no special handling,
//! and healthy sessions cost nothing.
//!
//! Invariant: a round visits a bounded number of sessions, besides the silences that have ended in the last seconds. New findings go
//! first, so a crowd of disconnected sessions only makes the repetitions rarer.

use std::collections::{BTreeMap, VecDeque};

use ostler_recorder::SERVER_ENDED;
use ostler_tree::{Session, Settings, State};
use ostler_types::threshold::scaled;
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
/// Sessions that each scan visits in a round.
const VISITS: usize = 1_024;
const FIRST: SessionId = SessionId(i64::MIN);

/// The progress of the scan for the sessions that an earlier process of this server has attached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Inheritance {
    /// This server has not registered its boot yet.
    #[default]
    Waiting,
    From(SessionId),
    Complete,
}

#[derive(Debug)]
struct Repeated {
    generation: Generation,
    due: MonoTime,
    times_sent: u8,
    /// The value of [`SharedFindings::links`] when it was last sent.
    links: u8,
}

impl Repeated {
    fn new(generation: Generation, links: u8) -> Repeated {
        Repeated { generation, due: MonoTime::ZERO, times_sent: 0, links }
    }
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
    /// The connections whose findings have changed, and are not sent yet.
    assessed: VecDeque<(SessionId, Generation)>,
    /// The sessions whose findings are repeated at the short interval, in the order in which they are due.
    quick: VecDeque<(MonoTime, SessionId)>,
    /// Counts the new links, after each of which all findings are due. It wraps.
    links: u8,
    /// The sessions at which the scans of `own` and of `all` continue, if they are under way.
    repeat_from: Option<SessionId>,
    sweep_from: Option<SessionId>,
    inheritance: Inheritance,
    next_round: MonoTime,
    next_sweep: MonoTime,
}

impl SharedFindings {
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
        let must_inherit = self.inheritance == Inheritance::Waiting && view.replica.is_registered();
        if now < self.next_round && !must_inherit {
            return;
        }
        self.next_round = now + ROUND_MS;
        if must_inherit {
            self.inheritance = Inheritance::From(FIRST);
        }
        let SharedFindings { all, own, late, assessed, quick, is_logged, .. } = self;
        *is_logged =
            *is_logged || view.replica.state().read().settings().feature_level >= Settings::EXPIRY_EVIDENCE;
        if view.replica.recorder().has_assessed() {
            assessed.extend(view.replica.recorder().take_assessed());
        }
        let is_empty = own.is_empty() && late.is_empty() && assessed.is_empty() && all.is_empty();
        if is_empty && !matches!(self.inheritance, Inheritance::From(_)) {
            (*assessed, *quick) = Default::default();
            return;
        }
        let state = view.replica.state().read();
        self.inherit(&state, view);
        let frame = self.take_due(&state, view, now);
        frame.iter().for_each(|&found| self.all.add(found, now));
        send(frame, view, effects);
        self.send_late_verdicts(view, effects, now);
        self.sweep(&state, view, effects, now);
    }

    /// Takes over the next sessions that an earlier process of this server has attached.
    fn inherit(&mut self, state: &State, view: &View<'_>) {
        let Inheritance::From(first) = self.inheritance else { return };
        let (mut rows, most) = (state.sessions_from(first), self.assessed.len() + scaled(MAX_PER_FRAME));
        // Those of other servers cost little.
        for (session, row) in rows.by_ref().take(16 * scaled(VISITS)) {
            if row.server == view.replica.slot() && !view.replica.has_attached(session) {
                self.assessed.push_back((session, row.generation));
                if self.assessed.len() == most {
                    break;
                }
            }
        }
        self.inheritance =
            rows.next().map_or(Inheritance::Complete, |(session, _)| Inheritance::From(session));
    }

    /// Returns the findings for the next frame: the changed ones, then the first repetitions, then the later ones.
    fn take_due(&mut self, state: &State, view: &View<'_>, now: MonoTime) -> Vec<SessionEvidence> {
        let (mut frame, limit) = (Vec::new(), findings_per_frame(view));
        for _ in 0..limit {
            let Some((session, generation)) = self.assessed.pop_front() else { break };
            let is_current =
                |row: &Session| row.generation == generation && row.server == view.replica.slot();
            let repeated = Repeated::new(generation, self.links);
            if state.session(session).is_some_and(is_current) {
                self.own.insert(session, repeated);
                frame.extend(self.repeat(session, state, view, now));
            } else if view.replica.recorder().decided_evidence(session).is_some() {
                self.late.push_front((session, repeated));
            }
        }
        for _ in frame.len()..limit {
            let Some((_, session)) = self.quick.pop_front_if(|(due, _)| *due <= now) else { break };
            frame.extend(self.repeat(session, state, view, now));
        }
        let mut rest = self.own.range(self.repeat_from.unwrap_or(FIRST)..).map(|(&session, _)| session);
        let visited = Vec::from_iter(rest.by_ref().take(scaled(VISITS).min(limit - frame.len())));
        self.repeat_from = rest.next();
        frame.extend(visited.into_iter().filter_map(|session| self.repeat(session, state, view, now)));
        frame
    }

    /// Returns the finding about a session if it is due. Drops it if it needs no repetition.
    fn repeat(
        &mut self,
        session: SessionId,
        state: &State,
        view: &View<'_>,
        now: MonoTime,
    ) -> Option<SessionEvidence> {
        let repeated = self.own.get_mut(&session)?;
        let generation = repeated.generation;
        if repeated.links != self.links {
            *repeated = Repeated::new(generation, self.links);
        }
        if repeated.due > now {
            return None;
        }
        if state.session(session).is_none_or(|row| row.generation != generation) {
            self.own.remove(&session);
            return None;
        }
        let evidence = match view.replica.recorder().evidence(session, generation) {
            Some(evidence) if evidence.end == 0 || evidence.finding != Finding::None => evidence,
            // The connection is from an earlier process, whose records are missing or out of date.
            loaded => {
                Evidence { finding: Finding::Restarted, end: SERVER_ENDED, ..loaded.unwrap_or_default() }
            }
        };
        repeated.times_sent = repeated.times_sent.saturating_add(1);
        if repeated.times_sent < QUICK_REPEATS {
            repeated.due = now + REPEAT_MS;
            self.quick.push_back((repeated.due, session));
        } else if evidence.finding == Finding::None {
            self.own.remove(&session);
        } else {
            repeated.due = now + SLOW_REPEAT_MS;
        }
        Some(SessionEvidence { session, generation, evidence })
    }

    /// Drops the findings about a session that has ended. The scans find those whose end a snapshot has skipped.
    pub(super) fn session_ended(&mut self, session: SessionId) {
        self.own.remove(&session);
        self.all.remove(session);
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

    /// Drops the next obsolete findings. Repeats those of servers that have failed since, for a leader that has restarted too.
    fn sweep(&mut self, state: &State, view: &View<'_>, effects: &mut Effects, now: MonoTime) {
        if now >= self.next_sweep {
            self.next_sweep = now + REPEAT_MS;
            self.all.drop_old_silences(now);
            self.sweep_from.get_or_insert(FIRST);
        }
        let Some(first) = self.sweep_from else { return };
        let linked = view.peers.links_up().filter_map(|(_, link)| state.membership().slot_of(link.server));
        let connected: Vec<Slot> = linked.chain([view.replica.slot()]).collect();
        let owner =
            |session| state.session(session).map(|row| (row.generation, connected.contains(&row.server)));
        let orphaned;
        (orphaned, self.sweep_from) =
            self.all.sweep(first, findings_per_frame(view).min(scaled(VISITS)), owner);
        send(orphaned, view, effects);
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
        self.links = self.links.wrapping_add(1);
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

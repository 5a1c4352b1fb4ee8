//! Session activity reports, and this server's contact with a majority (invariants 8a and 8b).
//!
//! A follower sends the leader numbered reports of its active sessions. The leader records the activity, has a majority
//! confirm its leadership, and acknowledges the reports with the commit index at that confirmation. Once the follower
//! has applied that index, its contact time is the time at which it sent the report. Everything committed anywhere
//! before that time is then applied locally, which is the condition for a `sync`. The leader's own contact time is the
//! start of its last confirmed round.
//!
//! Confirmation rounds start on a timer, so several may be in flight. A late confirmation is still valid as of the
//! start of its round: the nodes that replied were in the leader's term after that start, so no other leader can have
//! been elected or have committed anything before it.
//!
//! If the leader and the reporting voter are a majority, the report itself is that confirmation, and is acknowledged at
//! once.

use std::collections::{BTreeMap, VecDeque};

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_replication::Replicator;
use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, SessionId, Slot};

use super::agreement::Agreement;
use super::effects::Effects;
use super::peers::Peers;
use super::view::View;
use crate::FrontendId;
use crate::leader::Leader;
use crate::peer::{PeerFrame, Report};
use crate::replica::Replica;

/// Interval between reports, and between the leader's confirmation rounds when none is requested.
const REPORT_MS: Millis = Millis(100);
/// Interval between the reports of a server that is catching up.
const PROGRESS_REPORT_MS: Millis = Millis(10);
/// Minimum interval between the starts of overlapping rounds. If replies are faster, the next round starts as soon as
/// the previous one is confirmed.
const ROUND_PAUSE_MS: Millis = Millis(20);
/// Maximum number of unacknowledged reports kept. The contents of older ones are reported again. At the usual interval
/// this covers a latency of six seconds.
const MAX_UNACKNOWLEDGED: usize = 64;
/// With this many unacknowledged reports, barriers wait for the next regular report. A report per barrier would evict
/// reports that are about to be acknowledged.
const MANY_UNACKNOWLEDGED: usize = 8;

/// The newest barrier of each frontend.
type Barriers = BTreeMap<u16, u64>;

#[derive(Debug)]
struct SentReport {
    number: u64,
    at: MonoTime,
    /// Send time in Raft ticks.
    tick: u64,
    touches: Vec<(SessionId, MonoTime)>,
    barriers: Barriers,
}

/// A confirmed contact at time `at`, which takes effect once `commit` is applied locally.
#[derive(Debug)]
struct ConfirmedContact {
    at: MonoTime,
    commit: LogIndex,
    barriers: Barriers,
}

#[derive(Debug)]
struct ConfirmationRound {
    number: u64,
    started: MonoTime,
    /// Start time in Raft ticks.
    tick: u64,
    barriers: Barriers,
    /// For each node, the number of the last report received before the round started.
    reports: BTreeMap<NodeId, u64>,
}

impl ConfirmationRound {
    /// Merges a later round, whose confirmation also covers this one.
    fn merge(&mut self, later: ConfirmationRound) {
        merge(&mut self.barriers, later.barriers);
        self.reports.extend(later.reports);
        (self.number, self.started, self.tick) = (later.number, later.started, later.tick);
    }
}

/// State of session reports and leadership confirmation rounds. See the module documentation.
#[derive(Debug)]
pub(super) struct SessionReports {
    heard_through: Vec<MonoTime>,
    /// Session activity that is not reported yet.
    touches: HashMap<SessionId, MonoTime, FixedState>,
    barriers: Barriers,
    next_report: MonoTime,
    /// Number of the last report. Each process starts at a random number, so that an acknowledgement meant for the
    /// previous process matches none of its reports.
    last_number: u64,
    sent: VecDeque<SentReport>,
    reached: VecDeque<ConfirmedContact>,
    /// On the leader: reports received since the last round started.
    counted: BTreeMap<NodeId, u64>,
    /// Confirmation rounds in flight, oldest first.
    rounds: VecDeque<ConfirmationRound>,
    last_round: u64,
}

impl SessionReports {
    /// `nonce` is a random number of this process.
    pub(super) fn new(frontends: usize, nonce: u64, now: MonoTime) -> SessionReports {
        SessionReports {
            heard_through: vec![now; frontends],
            touches: HashMap::default(),
            barriers: Barriers::new(),
            next_report: now,
            last_number: nonce,
            sent: VecDeque::new(),
            reached: VecDeque::new(),
            counted: BTreeMap::new(),
            rounds: VecDeque::new(),
            last_round: 0,
        }
    }

    /// Records a frontend's session activity and its newest barrier.
    pub(super) fn heard(
        &mut self,
        frontend: FrontendId,
        touches: Vec<(SessionId, MonoTime)>,
        heard_through: MonoTime,
        barrier: Option<u64>,
    ) {
        for (session, at) in touches {
            self.touch(session, at);
        }
        let known = &mut self.heard_through[frontend.0 as usize];
        *known = if *known == MonoTime::MAX { heard_through } else { heard_through.max(*known) };
        if let Some(ticket) = barrier {
            self.barriers.insert(frontend.0, ticket);
        }
    }

    /// Number of frontends with a barrier that is not in any report yet.
    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn barriers(&self) -> usize {
        self.barriers.len()
    }

    fn touch(&mut self, session: SessionId, at: MonoTime) {
        let last = self.touches.entry(session).or_insert(at);
        *last = at.max(*last);
    }

    /// Returns the time up to which every frontend has reported all client activity.
    pub(super) fn heard_through(&self, now: MonoTime) -> MonoTime {
        // A frontend without connections counts as if it still reported an empty poll at each interval. A client that
        // reconnects thus has as much time to reach it as to reach any other.
        let last_poll = MonoTime(now.get() - now.get() % REPORT_MS.get()).saturating_sub(REPORT_MS);
        let through = self.heard_through.iter().map(|&at| if at == MonoTime::MAX { last_poll } else { at });
        through.min().unwrap_or(now).min(now)
    }

    /// Handles the leader's acknowledgement of a report and all earlier ones. Returns the tick in which the report was
    /// sent, or `None` if it belongs to the previous process or its contents have been reported again.
    fn acknowledged(&mut self, number: u64, commit: LogIndex) -> Option<u64> {
        let last = self.sent.iter().position(|sent| sent.number == number)?;
        let mut barriers = Barriers::new();
        let SentReport { at, tick, .. } = self.sent[last];
        for sent in self.sent.drain(..=last) {
            merge(&mut barriers, sent.barriers);
        }
        self.reached.push_back(ConfirmedContact { at, commit, barriers });
        Some(tick)
    }

    /// Brings the next report forward while this server catches up. The leader sends entries from its disk only a limited
    /// distance ahead of the applied index in the reports.
    pub(super) fn report_progress(&mut self, now: MonoTime) {
        self.next_report = self.next_report.min(now + PROGRESS_REPORT_MS);
    }

    /// Drops the reports of `node` after a reconnect. The node may have restarted, and must not receive
    /// acknowledgements meant for its previous process.
    pub(super) fn linked(&mut self, node: NodeId) {
        self.counted.remove(&node);
        for round in &mut self.rounds {
            round.reports.remove(&node);
        }
    }

    /// Removes the rounds up to `number` and returns them merged into one.
    fn take_rounds(&mut self, number: u64) -> Option<ConfirmationRound> {
        let mut all = self.rounds.pop_front_if(|round| round.number <= number)?;
        while let Some(later) = self.rounds.pop_front_if(|round| round.number <= number) {
            all.merge(later);
        }
        Some(all)
    }

    /// Queues the contents of all unacknowledged reports again, because the reports may have been lost.
    pub(super) fn restart(&mut self) {
        for sent in std::mem::take(&mut self.sent) {
            self.report_again(sent);
        }
        if let Some(round) = self.take_rounds(u64::MAX) {
            merge(&mut self.barriers, round.barriers);
        }
        self.counted.clear();
        self.next_report = MonoTime::ZERO;
    }

    fn report_again(&mut self, sent: SentReport) {
        for (session, at) in sent.touches {
            self.touch(session, at);
        }
        merge(&mut self.barriers, sent.barriers);
    }

    /// Returns the number of the newest confirmation round.
    pub(super) fn last_round(&self) -> u64 {
        self.last_round
    }

    /// Returns the earliest start time of the next round.
    fn next_round(&self) -> MonoTime {
        self.rounds.back().map_or(MonoTime::ZERO, |last| last.started + ROUND_PAUSE_MS)
    }

    pub(super) fn next_deadline(&self) -> Option<MonoTime> {
        let is_wanted = !self.counted.is_empty() || !self.barriers.is_empty();
        let waits_for_pause = is_wanted && !self.rounds.is_empty();
        Some(if waits_for_pause { self.next_report.min(self.next_round()) } else { self.next_report })
    }

    /// Makes the next report or round due now, if it is due before `wake_up`.
    pub(super) fn report_before(&mut self, wake_up: MonoTime, now: MonoTime) {
        if self.next_report < wake_up {
            self.next_report = now;
        }
    }

    /// Passes the barriers of the oldest contact whose commit index is applied, and returns its time (invariant 8b).
    #[inline]
    pub(super) fn take_contact(&mut self, applied: LogIndex, replica: &mut Replica) -> Option<MonoTime> {
        let contact = self.reached.pop_front_if(|contact| contact.commit <= applied)?;
        pass_barriers(contact.barriers, replica);
        Some(contact.at)
    }

    /// Returns the time of the newest contact that waits only for the apply.
    pub(super) fn unapplied_contact(&self, committed: LogIndex) -> Option<MonoTime> {
        Some(self.reached.iter().rfind(|contact| contact.commit <= committed)?.at)
    }

    /// On the leader: records the activity of its own clients, and starts a confirmation round if one is due.
    pub(super) fn drive_confirmations(
        &mut self,
        leader: Option<&mut Leader>,
        replicator: &mut Replicator,
        replica: &mut Replica,
        now: MonoTime,
    ) {
        let Some(leader) = leader else {
            // The first entry of the term is not applied yet.
            self.next_report = now + REPORT_MS;
            return;
        };
        if !self.touches.is_empty() {
            self.touches.drain().for_each(|(session, at)| leader.expiry.touch(session, at));
        }
        let heard_through = self.heard_through(now);
        leader.expiry.reported(replica.slot(), heard_through, now);
        if replicator.is_alone() {
            leader.expiry.confirmed(now);
            self.next_report = now + REPORT_MS;
            // The nodes that should have confirmed a pending round may have been removed.
            if !self.rounds.is_empty() || !self.barriers.is_empty() {
                let round = self.take_rounds(u64::MAX);
                let mut barriers = round.map(|round| round.barriers).unwrap_or_default();
                merge(&mut barriers, std::mem::take(&mut self.barriers));
                pass_barriers(barriers, replica);
            }
            return;
        }
        if now < self.next_round() {
            return;
        }
        let is_wanted = now >= self.next_report
            || !self.counted.is_empty()
            || !self.barriers.is_empty()
            || leader.expiry.needs_confirmation(now);
        if is_wanted && replicator.has_committed_in_term() {
            self.next_report = now + REPORT_MS;
            self.last_round += 1;
            let number = self.last_round;
            self.rounds.push_back(ConfirmationRound {
                number,
                started: now,
                tick: replicator.ticks(),
                barriers: std::mem::take(&mut self.barriers),
                reports: std::mem::take(&mut self.counted),
            });
            replicator.confirm_leadership(number);
        }
    }

    /// Handles a majority's confirmation of leadership for round `number` and all earlier rounds.
    pub(super) fn confirmed(
        &mut self,
        number: u64,
        commit: LogIndex,
        leader: Option<&mut Leader>,
        replicator: &mut Replicator,
        effects: &mut Effects,
    ) {
        let Some(ConfirmationRound { started, tick, barriers, reports, .. }) = self.take_rounds(number)
        else {
            return;
        };
        replicator.record_round_trip(tick);
        if let Some(leader) = leader {
            leader.expiry.confirmed(started);
        }
        self.reached.push_back(ConfirmedContact { at: started, commit, barriers });
        for (node, number) in reports {
            effects.send(node, &PeerFrame::ReportAck { number, commit });
        }
    }

    /// Handles the leader's acknowledgement of a report.
    pub(super) fn handle_ack(
        &mut self,
        leader: NodeId,
        number: u64,
        commit: LogIndex,
        replicator: &mut Replicator,
        peers: &Peers,
    ) {
        let Some(sent) = self.acknowledged(number, commit) else { return };
        // A confirmation round adds a round trip from the leader to a majority.
        let round_trips = if confirms_directly(leader, peers) { 1 } else { 2 };
        let tick = replicator.ticks();
        replicator.record_round_trip(tick - (tick - sent) / round_trips);
    }

    /// On the leader: records the activity in the report of a member, and acknowledges it or keeps it for the next round.
    #[expect(clippy::too_many_arguments, reason = "a report with its sender, and the parts that it affects")]
    pub(super) fn receive(
        &mut self,
        node: NodeId,
        server: Slot,
        report: Report,
        leader: &mut Leader,
        view: &View<'_>,
        effects: &mut Effects,
        now: MonoTime,
    ) {
        let View { replicator, peers, .. } = view;
        leader.expiry.numbered(server, report.number, now);
        let sent = leader.expiry.sent_at(server, report.clock, now);
        leader.expiry.touch_all(report.touches, sent);
        let heard_through = sent.saturating_sub(report.heard_through_age_ms.into());
        leader.expiry.reported(server, heard_through, now);
        if confirms_directly(node, peers) && replicator.has_committed_in_term() {
            let commit = replicator.committed();
            effects.send(node, &PeerFrame::ReportAck { number: report.number, commit });
        } else {
            self.counted.insert(node, report.number);
        }
    }

    /// Sends a report to the leader if one is due and the leader is reachable.
    pub(super) fn report(
        &mut self,
        applied: LogIndex,
        agreement: &mut Agreement,
        view: &View<'_>,
        effects: &mut Effects,
        now: MonoTime,
    ) {
        let View { replicator, replica, peers, .. } = view;
        let is_asked = !self.barriers.is_empty() && self.sent.len() < MANY_UNACKNOWLEDGED;
        if now < self.next_report && !is_asked {
            return;
        }
        let Some(leader) = replicator.leader().filter(|&leader| peers.is_up(leader)) else {
            self.next_report = now + REPORT_MS;
            return;
        };
        if self.sent.len() >= MAX_UNACKNOWLEDGED
            && let Some(oldest) = self.sent.pop_front()
        {
            self.report_again(oldest);
        }
        self.next_report = now + REPORT_MS;
        self.last_number = self.last_number.wrapping_add(1);
        let heard_through = self.heard_through(now);
        let mut touches: Vec<(SessionId, MonoTime)> = self.touches.drain().collect();
        touches.sort_unstable();
        let age = |at: MonoTime| u32::try_from(now.since(at).get()).unwrap_or(u32::MAX);
        let report = Report {
            number: self.last_number,
            clock: now,
            heard_through_age_ms: age(heard_through),
            applied,
            checkpoint: agreement.next_to_report(replica.checkpoints()),
            touches: touches.iter().map(|&(session, at)| (session, age(at))).collect(),
        };
        self.sent.push_back(SentReport {
            number: report.number,
            at: now,
            tick: replicator.ticks(),
            touches,
            barriers: std::mem::take(&mut self.barriers),
        });
        effects.send(leader, &PeerFrame::Report(report));
    }
}

/// Keeps the newer barrier of each frontend.
fn merge(into: &mut Barriers, from: Barriers) {
    for (frontend, ticket) in from {
        let known = into.entry(frontend).or_default();
        *known = ticket.max(*known);
    }
}

fn pass_barriers(barriers: Barriers, replica: &mut Replica) {
    for (frontend, ticket) in barriers {
        replica.pass_barrier(FrontendId(frontend), ticket);
    }
}

/// Whether this server and `node` are a majority, so that reports between them need no confirmation round.
fn confirms_directly(node: NodeId, peers: &Peers) -> bool {
    let (pair, voters) = ([node, peers.own()], peers.voters());
    Quorum::of(voters.len()).is_met_by(pair.len())
        && pair.iter().all(|node| voters.contains(node))
        && peers.has_linked(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frontend_holds_back_expiry_only_while_it_has_connections() {
        let (mut reports, now) = (SessionReports::new(2, 0, MonoTime::ZERO), MonoTime(9_050));
        let steps = [(0, MonoTime::MAX), (1, MonoTime::MAX), (0, MonoTime(7_000)), (0, now), (1, now)];
        let through = steps.map(|(frontend, heard_through)| {
            reports.heard(FrontendId(frontend), Vec::new(), heard_through, None);
            reports.heard_through(now).get()
        });
        assert_eq!(through, [0, 8_900, 7_000, 8_900, 9_050]);
    }
}

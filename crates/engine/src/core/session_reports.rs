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
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, SessionId};

use super::Core;
use crate::FrontendId;
use crate::batch::ends_and_attaches;
use crate::peer::{DIRECT_ACK_VERSION, NOT_MEMBER_VERSION, PeerFrame, REPORT_CLOCK_VERSION, Report};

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
    pub(super) fn acknowledged(&mut self, number: u64, commit: LogIndex) -> Option<u64> {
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
    pub(super) fn forget(&mut self, node: NodeId) {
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
}

/// Keeps the newer barrier of each frontend.
fn merge(into: &mut Barriers, from: Barriers) {
    for (frontend, ticket) in from {
        let known = into.entry(frontend).or_default();
        *known = ticket.max(*known);
    }
}

impl Core {
    /// Sends the next report, or starts the next round, in this iteration if it is due before `wake_up`. It then shares
    /// a wake-up with the ticks, and on the leader a packet with the heartbeats.
    pub fn report_before(&mut self, wake_up: MonoTime, now: MonoTime) {
        if self.contact.next_report < wake_up {
            self.contact.next_report = now;
        }
    }

    /// Sends reports, starts confirmation rounds, and releases barriers.
    pub(super) fn drive_reports(&mut self, now: MonoTime) {
        if self.replicator.is_leader() {
            self.drive_confirmations(now);
        } else {
            self.report(now);
        }
        while let Some(front) = self.contact.reached.front() {
            if front.commit > self.applied() {
                break;
            }
            let ConfirmedContact { at, commit, barriers } =
                self.contact.reached.pop_front().expect("the queue is not empty");
            // A leader completes an expansion among its own tasks.
            let may_serve =
                if self.leader.is_some() { self.expansion.is_complete } else { self.complete_expansion(now) };
            if may_serve && !self.status.diverged && !self.status.removed {
                assert!(
                    commit <= self.applied,
                    "invariant 8b: contact counts only once its commit index is applied"
                );
                if self.replica.is_registered() {
                    self.service.quorum.confirmation.record(now.since(at));
                } else {
                    self.service.report_soon();
                }
                self.lease.renew(at);
            }
            self.pass_barriers(barriers);
            if may_serve {
                // Everything logged before this server joined is applied, so its earlier boot numbers are known.
                self.replica.register();
            }
        }
        if self.replica.cursor().is_within_command() && self.is_serving() && !self.status.removed {
            self.extend_lease();
        }
    }

    /// Extends the lease to the newest contact that waits only for the apply (invariant 8f).
    fn extend_lease(&mut self) {
        let committed = self.replicator.committed();
        if let Some(newest) = self.contact.reached.iter().rfind(|contact| contact.commit <= committed)
            && newest.at > self.lease.extended()
            && let Some(unapplied) = self.replicator.entries(self.applied, committed)
        {
            let excluded = ends_and_attaches(&unapplied, self.replica.cursor().commands_applied())
                .map(|(session, _)| session);
            self.lease.extend(newest.at, excluded);
        }
    }

    fn pass_barriers(&mut self, barriers: Barriers) {
        for (frontend, ticket) in barriers {
            self.replica.pass_barrier(FrontendId(frontend), ticket);
        }
    }

    fn drive_confirmations(&mut self, now: MonoTime) {
        let Some(leader) = &mut self.leader else {
            // The first entry of the term is not applied yet.
            self.contact.next_report = now + REPORT_MS;
            return;
        };
        for (session, at) in self.contact.touches.drain() {
            leader.expiry.touch(session, at);
        }
        let heard_through = self.contact.heard_through(now);
        leader.expiry.reported(self.replica.slot(), heard_through, now);
        if self.replicator.is_alone() {
            leader.expiry.confirmed(now);
            self.contact.next_report = now + REPORT_MS;
            // The nodes that should have confirmed a pending round may have been removed.
            if !self.contact.rounds.is_empty() || !self.contact.barriers.is_empty() {
                let round = self.contact.take_rounds(u64::MAX);
                let mut barriers = round.map(|round| round.barriers).unwrap_or_default();
                merge(&mut barriers, std::mem::take(&mut self.contact.barriers));
                self.pass_barriers(barriers);
            }
            if self.expansion.is_complete {
                self.replica.register();
            }
            return;
        }
        if now < self.contact.next_round() {
            return;
        }
        let is_wanted = now >= self.contact.next_report
            || !self.contact.counted.is_empty()
            || !self.contact.barriers.is_empty()
            || leader.expiry.needs_confirmation(now);
        if is_wanted && self.replicator.has_committed_in_term() {
            self.contact.next_report = now + REPORT_MS;
            self.contact.last_round += 1;
            let number = self.contact.last_round;
            self.contact.rounds.push_back(ConfirmationRound {
                number,
                started: now,
                tick: self.replicator.ticks(),
                barriers: std::mem::take(&mut self.contact.barriers),
                reports: std::mem::take(&mut self.contact.counted),
            });
            self.replicator.confirm_leadership(number);
        }
    }

    /// Handles a majority's confirmation of leadership for round `number` and all earlier rounds.
    pub(super) fn confirmed(&mut self, number: u64, commit: LogIndex) {
        let Some(ConfirmationRound { started, tick, barriers, reports, .. }) =
            self.contact.take_rounds(number)
        else {
            return;
        };
        self.replicator.record_round_trip(tick);
        if let Some(leader) = &mut self.leader {
            leader.expiry.confirmed(started);
        }
        self.contact.reached.push_back(ConfirmedContact { at: started, commit, barriers });
        for (node, number) in reports {
            self.send(node, &PeerFrame::ReportAck { number, commit }, false);
        }
    }

    /// Handles the leader's acknowledgement of a report.
    pub(super) fn handle_report_ack(&mut self, leader: NodeId, number: u64, commit: LogIndex) {
        let Some(sent) = self.contact.acknowledged(number, commit) else { return };
        // A confirmation round adds a round trip from the leader to a majority.
        let round_trips = if self.confirms_directly(leader) { 1 } else { 2 };
        let tick = self.replicator.ticks();
        self.replicator.record_round_trip(tick - (tick - sent) / round_trips);
    }

    /// Whether reports between this server and `node` need no confirmation round.
    fn confirms_directly(&self, node: NodeId) -> bool {
        let voters = &self.membership.voters;
        voters.len() <= 3
            && [node, self.replicator.node_id()].iter().all(|node| voters.contains(node))
            && self.peer_version(node) >= DIRECT_ACK_VERSION
    }

    /// Handles a follower's report.
    pub(super) fn handle_report(&mut self, node: NodeId, report: Report, now: MonoTime) {
        // After a stall, reports are handled before the leader's own tasks. Record the stall first, so that it does not
        // count as silence of the reported sessions.
        self.detect_stall(now);
        let is_node = self.membership.voters.contains(&node) || self.membership.learners.contains(&node);
        let Some(server) = self.slot_of(node).filter(|_| is_node) else {
            // The sender is unaware of its removal: its link may predate the removal, and it no longer receives the
            // log.
            let understands = self.peer_version(node) >= NOT_MEMBER_VERSION;
            if !is_node && understands && report.applied < self.applied {
                self.send(node, &PeerFrame::NotMember { index: self.applied }, false);
            }
            // If the sender is added again, the acknowledgement of a later report also covers this one.
            if let Some(leader) = &mut self.leader {
                leader.expiry.touch_all(report.touches, now);
            }
            return;
        };
        self.replicator.has_applied(node, report.applied);
        if let Some((index, digest)) = report.checkpoint {
            self.compare(node, index, digest);
        }
        // Ignore activity until the first entry of the term is applied. All sessions count as heard then.
        let Some(leader) = &mut self.leader else { return };
        leader.expiry.numbered(server, report.number, now);
        let sent = match report.clock {
            Some(clock) => leader.expiry.sent_at(server, clock, now),
            None => now,
        };
        leader.expiry.touch_all(report.touches, sent);
        let heard_through = sent.saturating_sub(report.heard_through_age_ms.into());
        leader.expiry.reported(server, heard_through, now);
        if self.confirms_directly(node) && self.replicator.has_committed_in_term() {
            let commit = self.replicator.committed();
            self.send(node, &PeerFrame::ReportAck { number: report.number, commit }, false);
        } else {
            self.contact.counted.insert(node, report.number);
        }
    }

    /// Sends a report to the leader if one is due and the leader is reachable.
    fn report(&mut self, now: MonoTime) {
        let contact = &mut self.contact;
        let is_asked = !contact.barriers.is_empty() && contact.sent.len() < MANY_UNACKNOWLEDGED;
        if now < contact.next_report && !is_asked {
            return;
        }
        let Some(leader) = self.known.0.filter(|_| self.can_forward) else {
            contact.next_report = now + REPORT_MS;
            return;
        };
        if contact.sent.len() >= MAX_UNACKNOWLEDGED
            && let Some(oldest) = contact.sent.pop_front()
        {
            contact.report_again(oldest);
        }
        contact.next_report = now + REPORT_MS;
        contact.last_number = contact.last_number.wrapping_add(1);
        let heard_through = contact.heard_through(now);
        let mut touches: Vec<(SessionId, MonoTime)> = contact.touches.drain().collect();
        touches.sort_unstable();
        let age = |at: MonoTime| u32::try_from(now.since(at).get()).unwrap_or(u32::MAX);
        let report = Report {
            number: contact.last_number,
            clock: self.links.get(&leader).filter(|link| link.version >= REPORT_CLOCK_VERSION).map(|_| now),
            heard_through_age_ms: age(heard_through),
            applied: self.applied,
            checkpoint: self.agreement.next_to_report(self.replica.checkpoints()),
            touches: touches.iter().map(|&(session, at)| (session, age(at))).collect(),
        };
        contact.sent.push_back(SentReport {
            number: report.number,
            at: now,
            tick: self.replicator.ticks(),
            touches,
            barriers: std::mem::take(&mut contact.barriers),
        });
        self.send(leader, &PeerFrame::Report(report), false);
    }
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

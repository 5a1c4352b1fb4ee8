//! Timestamps of log entries (invariant 14).
//!
//! A wrong wall clock can be detected only by comparison with other clocks. Every voter therefore reports its time to
//! the leader, and the leader uses its own clock as long as a majority agrees with it.
//!
//! Each entry also carries the witnessed time: the total time that leaders have observed to pass. Every server
//! extrapolates it from the newest applied entry with the monotonic clock, and stamps entries with it while it leads.
//! An independent counter would run ahead of the log's and overstate the ages of znodes. The witnessed time does not
//! advance while no server runs.

mod alarm;

use std::collections::BTreeMap;

use ostler_tree::{Moment, State};
use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, Term};
use smallvec::SmallVec;

use super::effects::{CoreNotice, Effects};
use super::peers::Peers;
use super::role::Leadership;
use crate::peer::PeerFrame;
use crate::stalls::Stall;
use alarm::ClockAlarm;

/// Maximum normal skew between synchronised clocks, including message delay. The leader uses its own clock while it is
/// within this distance of the majority's. If the clock steps back by less than this, log time holds still instead.
const MAX_SKEW_MS: i64 = 5_000;
/// Interval at which a server reports its wall clock.
const REPORT_INTERVAL_MS: Millis = Millis(1_000);
/// Interval at which a leader that stamps no entry compares its clock with the reports.
const CHECK_INTERVAL_MS: Millis = Millis(10);
/// Validity period of a clock report.
const REPORT_TTL_MS: Millis = Millis(5_000);
/// Clock reports that were queued during a stall longer than this are stale.
const STALL_MS: Millis = Millis(2_000);
/// Time allowed after a stall for reading the stale reports.
const BACKLOG_MS: Millis = Millis(500);

/// Tracks the log's time and the wall clocks of the other servers.
#[derive(Debug)]
pub(super) struct LogClock {
    /// The witnessed time at `at`. May be an underestimate, but never an overestimate.
    witnessed_ms: i64,
    at: MonoTime,
    /// Wall time of the newest known entry, or of this server's election, and the monotonic time at that moment.
    newest_ms: i64,
    newest_at: MonoTime,
    /// Whether an entry has carried the witnessed time. A new or imported state has none, nor has that of release 0.1.0.
    has_begun: bool,
    /// For each node: the offset of its wall clock from this server's monotonic clock, and the time of its report.
    others: BTreeMap<NodeId, (i64, MonoTime)>,
    /// The time until which this server ignores clock reports.
    ignore_until: MonoTime,
    /// This server's last clock report: the leader and term, the time, and the offset of the wall clock from the
    /// monotonic clock.
    last_report: Option<(Leadership, MonoTime, i64)>,
    /// The last term in which this server became leader.
    noted_in: Option<Term>,
    alarm: ClockAlarm,
    next_check: MonoTime,
}

impl LogClock {
    pub(super) fn new(state: &State, now: MonoTime) -> LogClock {
        let witnessed_ms = state.witnessed_ms().unwrap_or(0);
        LogClock {
            witnessed_ms,
            at: now,
            newest_ms: state.time_ms(),
            newest_at: now,
            has_begun: state.witnessed_ms().is_some(),
            others: BTreeMap::new(),
            ignore_until: now,
            last_report: None,
            noted_in: None,
            alarm: ClockAlarm::default(),
            next_check: now,
        }
    }

    /// Updates the clock after entries were applied. A leader may already have stamped newer entries.
    pub(super) fn applied(&mut self, state: &State, is_leader: bool, now: MonoTime) {
        let logged_ms = state.witnessed_ms();
        // A leader's stamped entries may still be in flight. Those of a former leader may have been lost.
        self.has_begun = logged_ms.is_some() || (is_leader && self.has_begun);
        let witnessed_ms = logged_ms.unwrap_or(0);
        if !is_leader || witnessed_ms > self.witnessed(now) {
            (self.witnessed_ms, self.at) = (witnessed_ms, now);
        }
        if !is_leader {
            (self.newest_ms, self.newest_at) = (state.time_ms(), now);
        }
    }

    /// Schedules a clock report after a new link, whose peer may not have received the last one.
    pub(super) fn linked(&mut self) {
        self.last_report = None;
    }

    /// Discards the clock reports that a stall of this server has made stale.
    pub(super) fn stalled(&mut self, stall: Stall) {
        if stall.length() > STALL_MS {
            self.others.clear();
            self.alarm.stalled();
            self.ignore_until = stall.ended + BACKLOG_MS;
        }
    }

    fn witnessed(&self, now: MonoTime) -> i64 {
        if !self.has_begun {
            return 0;
        }
        self.witnessed_ms.saturating_add_unsigned(now.since(self.at).get())
    }

    /// Returns the timestamp for a new entry, and the offset of this server's wall clock from the majority's.
    /// `can_report` selects the voters that have reported their clocks or will do so.
    fn choose_time(
        &self,
        now: MonoTime,
        wall_ms: i64,
        voters: &[NodeId],
        can_report: impl Fn(NodeId) -> bool,
    ) -> (Moment, i64) {
        let witnessed_ms = self.witnessed(now);
        let majority = Quorum::of(voters.len()).size();
        let fresh = voters.iter().filter_map(|node| self.others.get(node));
        let fresh = fresh.filter(|&&(_, at)| now.since(at) <= REPORT_TTL_MS);
        let mut clocks = SmallVec::<i64, 8>::new();
        fresh.for_each(|&(ahead_ms, _)| clocks.push(ahead_ms.saturating_add_unsigned(now.get())));
        clocks.push(wall_ms);
        clocks.sort_unstable();
        // The current time, assuming that no clock has jumped since the newest entry.
        let log_ms = self.newest_ms.saturating_add_unsigned(now.since(self.newest_at).get());
        let agreed_ms = if clocks.len() >= majority {
            // The candidates lie between the highest value that a majority of clocks reaches and the lowest that a
            // majority does not exceed. With all voters' clocks, this is the median. Choose the candidate closest to
            // the log's time. A leader that is no longer a voter adds one clock too many, which can swap the two
            // bounds.
            let (least, most) = (clocks.len() - majority, majority - 1);
            let between = &clocks[least.min(most)..=least.max(most)];
            between.iter().copied().min_by_key(|clock| clock.abs_diff(log_ms)).unwrap_or(wall_ms)
        } else if Quorum::holds(voters, |&node| can_report(node)) {
            log_ms
        } else {
            wall_ms
        };
        let off_ms = wall_ms.saturating_sub(agreed_ms);
        let mut time_ms = if off_ms.saturating_abs() > MAX_SKEW_MS { agreed_ms } else { wall_ms };
        if (0..=MAX_SKEW_MS).contains(&self.newest_ms.saturating_sub(time_ms)) {
            time_ms = self.newest_ms;
        }
        (Moment { time_ms, witnessed_ms }, off_ms)
    }

    /// Whether a majority of the voters' clocks is known, and no majority can agree with `wall_ms`.
    fn is_proven_wrong(&self, now: MonoTime, wall_ms: i64, voters: &[NodeId]) -> bool {
        let (mut known, mut may_agree) = (1, 1);
        for node in voters {
            if let Some(&(ahead_ms, _)) =
                self.others.get(node).filter(|(_, at)| now.since(*at) <= REPORT_TTL_MS)
            {
                let behind_ms = wall_ms.saturating_sub(ahead_ms.saturating_add_unsigned(now.get()));
                known += 1;
                may_agree += usize::from(!self.alarm.differs(*node, behind_ms, MAX_SKEW_MS));
            }
        }
        let majority = Quorum::of(voters.len()).size();
        known >= majority && may_agree < majority
    }

    /// Records the timestamp of a new entry.
    pub(super) fn stamp_entry(&mut self, stamp: Moment, now: MonoTime) {
        if !self.has_begun {
            (self.has_begun, self.witnessed_ms, self.at) = (true, stamp.witnessed_ms, now);
        }
        (self.newest_ms, self.newest_at) = (stamp.time_ms, now);
    }

    /// Whether the alarm needs a call of [`log_time`](Self::log_time).
    pub(super) fn is_check_due(&self, now: MonoTime) -> bool {
        now >= self.next_check
    }

    /// Returns the timestamp for an entry proposed now, and raises the clock alarm if needed.
    pub(super) fn log_time(
        &mut self,
        now: MonoTime,
        wall_ms: i64,
        peers: &Peers,
        effects: &mut Effects,
    ) -> Moment {
        self.next_check = now + CHECK_INTERVAL_MS;
        let can_report = |node| peers.is_own_or_up(node);
        let (time, off_ms) = self.choose_time(now, wall_ms, peers.voters(), can_report);
        // The alarm ends only at half the difference, so that it is not repeated for a clock at the limit.
        if off_ms.saturating_abs() <= MAX_SKEW_MS / 2 {
            self.alarm.clear();
            return time;
        }
        let is_proven =
            off_ms.saturating_abs() > MAX_SKEW_MS && self.is_proven_wrong(now, wall_ms, peers.voters());
        if self.alarm.suspect(is_proven, now) {
            effects.notice(CoreNotice::ClockAlarm(off_ms));
        }
        time
    }

    /// Records another server's clock report.
    pub(super) fn handle_report(&mut self, node: NodeId, wall_ms: i64, peers: &Peers, now: MonoTime) {
        let now_ms = i64::try_from(now.get()).unwrap_or(i64::MAX);
        let voters = peers.voters();
        self.others.retain(|other, _| voters.contains(other));
        if voters.contains(&node) && now >= self.ignore_until {
            self.others.insert(node, (wall_ms.saturating_sub(now_ms), now));
            self.alarm.reported(node, now);
        }
    }

    /// Records an answer to a confirmation round, which bounds the delay of later clock reports from `node`.
    pub(super) fn handle_round_answer(
        &mut self,
        node: NodeId,
        round: u64,
        last_round: u64,
        peers: &Peers,
        now: MonoTime,
    ) {
        if peers.voters().contains(&node) {
            self.alarm.answered(node, round, last_round, now);
        }
    }

    /// Records the voters' agreed time once per term on a new leader, because the voters may change before it stamps an
    /// entry.
    fn note_time(&mut self, term: Term, now: MonoTime, wall_ms: i64, peers: &Peers, effects: &mut Effects) {
        if self.noted_in.replace(term) != Some(term) {
            let time = self.log_time(now, wall_ms, peers, effects);
            (self.newest_ms, self.newest_at) = (time.time_ms, now);
        }
    }

    /// Reports this server's wall clock to the leader: periodically, and immediately after a leader change or a clock
    /// jump.
    ///
    /// Without a leader, the report goes to every voter, ahead of this server's vote. A new leader thus has the
    /// majority's time before its first entry. The log cannot supply it, because it does not record time without a
    /// leader.
    pub(super) fn report(
        &mut self,
        leadership: Leadership,
        now: MonoTime,
        wall_ms: i64,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        if leadership.leader == Some(peers.own()) {
            self.last_report = None;
            return self.note_time(leadership.term, now, wall_ms, peers, effects);
        }
        let ahead_ms = wall_ms.saturating_sub(i64::try_from(now.get()).unwrap_or(i64::MAX));
        let is_known = self.last_report.is_some_and(|(under, at, reported_ms)| {
            under == leadership
                && now < at + REPORT_INTERVAL_MS
                && reported_ms.abs_diff(ahead_ms) < MAX_SKEW_MS.unsigned_abs() / 2
        });
        if is_known {
            return;
        }
        self.last_report = Some((leadership, now, ahead_ms));
        let listeners =
            leadership.leader.as_ref().map_or(peers.voters(), std::slice::from_ref).iter().copied();
        effects.broadcast(listeners.filter(|&node| peers.is_up(node)), &PeerFrame::Time { wall_ms });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL_MS: i64 = 1_700_000_000_000;
    const DAY_MS: i64 = 86_400_000;

    /// The clock of a server that became leader and stamped an entry at time 1,000.
    fn clock(others: &[(u64, i64)]) -> LogClock {
        let mut clock = LogClock::new(&State::new(), MonoTime(1_000));
        clock.stamp_entry(Moment { time_ms: WALL_MS, witnessed_ms: 0 }, MonoTime(1_000));
        for &(node, ahead_ms) in others {
            clock.others.insert(NodeId(node), (WALL_MS - 1_000 + ahead_ms, MonoTime(1_000)));
        }
        clock
    }

    fn nodes(numbers: &[u64]) -> Vec<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    fn time(clock: &LogClock, wall_ms: i64, voters: &[u64]) -> (i64, i64) {
        let (stamp, off_ms) = clock.choose_time(MonoTime(2_000), wall_ms, &nodes(voters), |_| true);
        assert_eq!(stamp.witnessed_ms, 1_000);
        (stamp.time_ms - WALL_MS, off_ms)
    }

    #[test]
    fn the_majority_clock_wins() {
        let days = 3 * DAY_MS;
        // The clocks of two voters, the leader's clock, and the resulting time, one second later.
        for (others, own, expected) in [
            ([0, 0], 1_000, 1_000),
            ([40, -700], 1_900, 1_900),
            ([0, 0], days, 1_000),
            ([0, 0], -days, 1_000),
            ([days, 0], 1_000, 1_000),
            ([days, 0], -days, 1_000),
            ([days, days], 1_000, days + 1_000),
            ([-days, -days], 1_000, 1_000 - days),
        ] {
            let clock = clock(&[(2, others[0]), (3, others[1])]);
            let (time, off_ms) = time(&clock, WALL_MS + own, &[1, 2, 3]);
            assert_eq!(time, expected, "{others:?} {own}");
            assert_eq!(off_ms.abs() > MAX_SKEW_MS, (own - expected).abs() > MAX_SKEW_MS);
        }
    }

    #[test]
    fn of_two_clocks_the_one_closer_to_the_log_wins() {
        let day = WALL_MS + DAY_MS;
        assert_eq!(time(&clock(&[(2, 0)]), day, &[1, 2]).0, 1_000);
        assert_eq!(time(&clock(&[(2, 0)]), day, &[1, 2, 3]).0, 1_000);
        assert_eq!(time(&clock(&[(2, DAY_MS)]), WALL_MS + 1_000, &[1, 2, 3]).0, 1_000);
        assert_eq!(time(&clock(&[(2, DAY_MS)]), day, &[1, 2, 3]).0, DAY_MS, "after a night without servers");
        assert_eq!(
            time(&clock(&[(2, -20_000)]), day, &[1, 2, 3]).0,
            -19_000,
            "the log was wrong, too, but less"
        );
        assert_eq!(time(&clock(&[]), day, &[1, 2, 3]).0, 1_000, "nobody has told yet");
    }

    #[test]
    fn of_five_clocks_three_are_most() {
        for (third, expected) in [(0, 1_000), (DAY_MS, DAY_MS + 1_000)] {
            let clock = clock(&[(2, DAY_MS), (3, DAY_MS), (4, third), (5, 0)]);
            assert_eq!(time(&clock, WALL_MS + 1_000, &[1, 2, 3, 4, 5]).0, expected);
        }
    }

    #[test]
    fn a_leader_counts_on_from_an_applied_entry_only_if_that_has_seen_more_time_pass() {
        for (witnessed_ms, expected) in [(500, 2_000), (60_000, 61_000)] {
            let (mut clock, mut state) = (clock(&[]), State::new());
            let stamp = Moment { time_ms: WALL_MS, witnessed_ms };
            state.begin_witnessed_entry(Term(1), ostler_types::LogIndex(1), stamp);
            clock.applied(&state, true, MonoTime(2_000));
            assert_eq!(clock.witnessed(MonoTime(3_000)), expected);
        }
    }

    #[test]
    fn a_server_alone_has_its_own_clock_only() {
        for day in [DAY_MS, -DAY_MS] {
            assert_eq!(time(&clock(&[]), WALL_MS + day, &[1]), (day, 0));
        }
        let (stamp, _) =
            clock(&[])
                .choose_time(MonoTime(2_000), WALL_MS + DAY_MS, &nodes(&[1, 2, 3]), |node| node == NodeId(1));
        assert_eq!(stamp.time_ms, WALL_MS + DAY_MS, "the others are of a release that does not tell");
    }

    #[test]
    fn a_leader_that_has_lost_its_vote_still_knows_the_time() {
        for (own, other) in [(0, DAY_MS), (DAY_MS, 0), (0, 0)] {
            assert_eq!(time(&clock(&[(2, other)]), WALL_MS + 1_000 + own, &[2]).0, 1_000);
        }
    }

    #[test]
    fn time_does_not_go_back_by_a_little() {
        assert_eq!(time(&clock(&[]), WALL_MS - 3_000, &[1]).0, 0);
        assert_eq!(time(&clock(&[]), WALL_MS - 6_000, &[1]).0, -6_000);
    }
}

//! The times with which entries are stamped (invariant 14).
//!
//! A wall clock can be wrong, for a moment or for long, and only other clocks can tell. So every voter tells the leader
//! its time, and the leader's own clock counts as long as most of them agree with it.
//!
//! Each entry also has the witnessed time, which is how much time leaders have seen pass. Every server continues this
//! count from the newest entry that it has applied, on a clock that nobody sets, and stamps its entries with it when it
//! leads. A count of its own would be ahead of the log's, and make znodes older than they are. While no server runs,
//! nothing is counted.

use std::collections::BTreeMap;

use ostler_tree::{Moment, State};
use ostler_types::{NodeId, Term};

use super::{Core, CoreEffect, News};
use crate::Millis;
use crate::peer::{PeerFrame, TELLS_TIME};

/// Synchronised clocks differ by less than this, even if a slow link delays their messages. The leader's own clock
/// counts while it is this close to the others'. Time does not go back by less than this: it stands still.
const ORDINARY_MS: i64 = 5_000;
/// Interval at which a server tells its time.
const TELL_MS: Millis = 1_000;
/// How long a told time counts.
const FRESH_MS: Millis = 5_000;
/// After this server has not run for so long, messages may have waited as long to be read.
const STALL_MS: Millis = 2_000;
/// After this time all such messages have been read.
const BACKLOG_MS: Millis = 500;

/// The log's time, and the other servers' clocks.
#[derive(Debug)]
pub(super) struct LogClock {
    /// The witnessed time at `at`. It may be too little, but never too much.
    witnessed_ms: i64,
    at: Millis,
    /// The wall time of the newest entry known, or of this server's election, and when that was.
    newest_ms: i64,
    newest_at: Millis,
    /// Whether entries tell the count: from then on every member can read it.
    has_begun: bool,
    /// By node: how much its wall clock is ahead of this server's elapsed time, and when it told.
    others: BTreeMap<NodeId, (i64, Millis)>,
    /// When this server ran last, and until when it believes nobody.
    ran: Millis,
    deaf_until: Millis,
    /// Under which leader and term this server has told its time last, when, and what its wall clock was ahead of its
    /// elapsed time then.
    told: Option<((Option<NodeId>, Term), Millis, i64)>,
    /// The last term in which this server has begun to lead.
    noted_in: Option<Term>,
    is_alarmed: bool,
}

impl LogClock {
    pub(super) fn new(state: &State, now: Millis) -> LogClock {
        let witnessed_ms = state.witnessed_ms().unwrap_or(0);
        LogClock {
            witnessed_ms,
            at: now,
            newest_ms: state.time_ms(),
            newest_at: now,
            has_begun: state.witnessed_ms().is_some(),
            others: BTreeMap::new(),
            ran: now,
            deaf_until: now,
            told: None,
            noted_in: None,
            is_alarmed: false,
        }
    }

    /// Entries were applied here. A leader knows newer ones, which it has stamped itself.
    pub(super) fn applied(&mut self, state: &State, is_leader: bool, now: Millis) {
        let told_ms = state.witnessed_ms();
        // Entries that a leader has stamped may still be on their way. Others were lost when it stopped leading.
        self.has_begun = told_ms.is_some() || (is_leader && self.has_begun);
        let witnessed_ms = told_ms.unwrap_or(0);
        if !is_leader || witnessed_ms > self.witnessed(now) {
            (self.witnessed_ms, self.at) = (witnessed_ms, now);
        }
        if !is_leader {
            (self.newest_ms, self.newest_at) = (state.time_ms(), now);
        }
    }

    /// A snapshot has replaced the state.
    pub(super) fn installed(&mut self, state: &State) {
        self.applied(state, false, self.ran);
    }

    /// There is a new link. The server at its other end may not know this server's time.
    pub(super) fn linked(&mut self) {
        self.told = None;
    }

    /// Notices when this server has stood still.
    fn run(&mut self, now: Millis) {
        if now.saturating_sub(self.ran) > STALL_MS {
            self.others.clear();
            self.deaf_until = now + BACKLOG_MS;
        }
        self.ran = now;
    }

    fn witnessed(&self, now: Millis) -> i64 {
        if !self.has_begun {
            return 0;
        }
        self.witnessed_ms.saturating_add_unsigned(now.saturating_sub(self.at))
    }

    /// What a leader's entry is stamped with now, and by how much its wall clock is off from what most clocks say.
    /// `can_tell` are the voters whose clocks are known or will be.
    fn judge(
        &self,
        now: Millis,
        wall_ms: i64,
        voters: &[NodeId],
        can_tell: impl Fn(NodeId) -> bool,
    ) -> (Moment, i64) {
        let witnessed_ms = self.witnessed(now);
        let majority = voters.len() / 2 + 1;
        let fresh = voters.iter().filter_map(|node| self.others.get(node));
        let fresh = fresh.filter(|&&(_, at)| now.saturating_sub(at) <= FRESH_MS);
        let mut clocks: Vec<i64> =
            fresh.map(|&(ahead_ms, _)| ahead_ms.saturating_add_unsigned(now)).collect();
        clocks.push(wall_ms);
        clocks.sort_unstable();
        // As if no clock had been set since the newest entry.
        let log_ms = self.newest_ms.saturating_add_unsigned(now.saturating_sub(self.newest_at));
        let agreed_ms = if clocks.len() >= majority {
            // A majority of clocks is at least here, and one is at most there: with all voters' clocks the middle one. Of
            // several the one counts that the log agrees with most. With the clock of a leader that does not vote any more there is
            // one too many, and the two places may be exchanged.
            let (least, most) = (clocks.len() - majority, majority - 1);
            let between = &clocks[least.min(most)..=least.max(most)];
            between.iter().copied().min_by_key(|clock| clock.abs_diff(log_ms)).unwrap_or(wall_ms)
        } else if voters.iter().filter(|&&node| can_tell(node)).count() >= majority {
            log_ms
        } else {
            wall_ms
        };
        let off_ms = wall_ms.saturating_sub(agreed_ms);
        let mut time_ms = if off_ms.saturating_abs() > ORDINARY_MS { agreed_ms } else { wall_ms };
        if (0..=ORDINARY_MS).contains(&self.newest_ms.saturating_sub(time_ms)) {
            time_ms = self.newest_ms;
        }
        (Moment { time_ms, witnessed_ms }, off_ms)
    }

    /// An entry is stamped; the count may begin with it.
    fn stamped(&mut self, stamp: Moment, begins: bool, now: Millis) {
        if begins {
            (self.has_begun, self.witnessed_ms, self.at) = (true, stamp.witnessed_ms, now);
        }
        (self.newest_ms, self.newest_at) = (stamp.time_ms, now);
    }
}

impl Core {
    /// What an entry is stamped with now.
    pub(super) fn log_time(&mut self, now: Millis, wall_ms: i64) -> Moment {
        let (own, links) = (self.replicator.node_id(), &self.links);
        let can_tell =
            |node| node == own || links.get(&node).is_some_and(|link| link.up && link.version >= TELLS_TIME);
        let (time, off_ms) = self.clock.judge(now, wall_ms, &self.membership.voters, can_tell);
        if off_ms.saturating_abs() > ORDINARY_MS && !std::mem::replace(&mut self.clock.is_alarmed, true) {
            self.effects.push(CoreEffect::News(News::ClockAlarm(off_ms)));
        }
        // The alarm ends only at half the difference, so that it is not repeated for a clock at the limit.
        self.clock.is_alarmed &= off_ms.saturating_abs() > ORDINARY_MS / 2;
        time
    }

    /// An entry is stamped with this; returns the count if the entry is to tell it. Once one did, every member must be able
    /// to read it; so before the first, each must have shown that it can.
    pub(super) fn stamped(&mut self, stamp: Moment, now: Millis) -> Option<i64> {
        let own = self.replicator.node_id();
        let can_read = |node: &NodeId| {
            *node == own || self.links.get(node).is_some_and(|link| link.version >= TELLS_TIME)
        };
        let nodes = || self.membership.voters.iter().chain(&self.membership.learners);
        // A server that is joining may have an older release, and is no node yet.
        let is_changing = || self.replica.state().read().membership().pending.is_some();
        let begins = !self.clock.has_begun && nodes().all(can_read) && !is_changing();
        self.clock.stamped(stamp, begins, now);
        self.clock.has_begun.then_some(stamp.witnessed_ms)
    }

    /// Another server has told its time.
    pub(super) fn time_told(&mut self, node: NodeId, wall_ms: i64, now: Millis) {
        self.clock.run(now);
        let now_ms = i64::try_from(now).unwrap_or(i64::MAX);
        let voters = &self.membership.voters;
        self.clock.others.retain(|other, _| voters.contains(other));
        if voters.contains(&node) && now >= self.clock.deaf_until {
            self.clock.others.insert(node, (wall_ms.saturating_sub(now_ms), now));
        }
    }

    /// A new leader keeps what the clocks of its voters show. The voters may change before it has stamped an entry.
    fn note_time(&mut self, now: Millis, wall_ms: i64) {
        let term = self.replicator.term();
        if self.clock.noted_in.replace(term) != Some(term) {
            let time = self.log_time(now, wall_ms);
            self.clock.stamped(time, false, now);
        }
    }

    /// Tells the leader what time it is here: now and then, and at once if the leader is new or the clock was set.
    ///
    /// While there is no leader every voter is told, and before it gets this server's vote. So a new leader knows what most
    /// clocks show before its first entry. Its log cannot tell: nobody has counted the time without a leader.
    pub(super) fn tell_time(&mut self, now: Millis, wall_ms: i64) {
        self.clock.run(now);
        if self.replicator.is_leader() {
            self.clock.told = None;
            return self.note_time(now, wall_ms);
        }
        let ahead_ms = wall_ms.saturating_sub(i64::try_from(now).unwrap_or(i64::MAX));
        let is_known = self.clock.told.is_some_and(|(under, at, told_ms)| {
            under == self.known
                && now < at + TELL_MS
                && told_ms.abs_diff(ahead_ms) < ORDINARY_MS.unsigned_abs() / 2
        });
        if is_known {
            return;
        }
        self.clock.told = Some((self.known, now, ahead_ms));
        let mut listeners =
            self.known.0.map_or_else(|| self.membership.voters.clone(), |leader| vec![leader]);
        listeners
            .retain(|node| self.links.get(node).is_some_and(|link| link.up && link.version >= TELLS_TIME));
        for node in listeners {
            self.send(node, &PeerFrame::Time { wall_ms }, false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL_MS: i64 = 1_700_000_000_000;
    const DAY_MS: i64 = 86_400_000;

    /// The clock of a server that leads since 1,000 and has stamped an entry then.
    fn clock(others: &[(u64, i64)]) -> LogClock {
        let mut clock = LogClock::new(&State::new(), 1_000);
        clock.stamped(Moment { time_ms: WALL_MS, witnessed_ms: 0 }, true, 1_000);
        for &(node, ahead_ms) in others {
            clock.others.insert(NodeId(node), (WALL_MS - 1_000 + ahead_ms, 1_000));
        }
        clock
    }

    fn nodes(numbers: &[u64]) -> Vec<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    fn time(clock: &LogClock, wall_ms: i64, voters: &[u64]) -> (i64, i64) {
        let (stamp, off_ms) = clock.judge(2_000, wall_ms, &nodes(voters), |_| true);
        assert_eq!(stamp.witnessed_ms, 1_000);
        (stamp.time_ms - WALL_MS, off_ms)
    }

    #[test]
    fn what_most_clocks_say_counts() {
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
            assert_eq!(off_ms.abs() > ORDINARY_MS, (own - expected).abs() > ORDINARY_MS);
        }
    }

    #[test]
    fn of_two_clocks_the_one_that_goes_on_as_before_is_believed() {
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
            clock.applied(&state, true, 2_000);
            assert_eq!(clock.witnessed(3_000), expected);
        }
    }

    #[test]
    fn a_server_alone_has_its_own_clock_only() {
        for day in [DAY_MS, -DAY_MS] {
            assert_eq!(time(&clock(&[]), WALL_MS + day, &[1]), (day, 0));
        }
        let (stamp, _) =
            clock(&[]).judge(2_000, WALL_MS + DAY_MS, &nodes(&[1, 2, 3]), |node| node == NodeId(1));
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

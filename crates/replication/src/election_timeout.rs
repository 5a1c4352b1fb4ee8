//! Adaptive election timeout, based on measured disk and network latency. All times are in ticks.
//!
//! If elections time out before the votes arrive, they repeat forever and no leader is elected. A vote takes two fsyncs
//! (the candidate's and the voter's) and one network round trip. For nearby servers this is far less than a tick.
//! Between continents, or with an fsync latency of a second, it exceeds the whole election timeout. Both latencies are
//! therefore measured, and election ticks are lengthened as needed.

use std::collections::VecDeque;

/// Number of samples kept of each latency. The minimum is used, because any other sample may include an unrelated
/// delay.
const SAMPLES: usize = 3;
/// Number of recent elections for which late votes are still measured.
const TRACKED_ELECTIONS: usize = 8;
/// Maximum length of an election tick, in ticks. With the default timing, a leader failure is then detected within 13
/// s.
const MAX_ELECTION_TICK: u64 = 16;
/// A single slow round delays elections for as long again as it took, but for at most this many election timeouts.
const RECENT_TIMEOUTS: u64 = 4;

#[derive(Debug, Default)]
struct LatencySamples(VecDeque<u64>);

impl LatencySamples {
    fn add(&mut self, ticks: u64) {
        self.0.truncate(SAMPLES - 1);
        self.0.push_front(ticks);
    }

    fn usual(&self) -> u64 {
        self.0.iter().copied().min().unwrap_or(0)
    }
}

/// Measures latencies and derives the length of an election tick from them.
#[derive(Debug, Default)]
pub(crate) struct ElectionTiming {
    /// Elapsed ticks.
    now: u64,
    /// Time from submitting a round to the disk until it is durable.
    disk: LatencySamples,
    /// Network round-trip time.
    answers: LatencySamples,
    /// Time from starting an election until a vote arrives. Used only until round trips are measured under a leader.
    votes: LatencySamples,
    pending_rounds: VecDeque<(u64, u64)>,
    /// When the disk last completed a round.
    last_persisted: u64,
    /// Terms in which this node campaigned, each with its start tick and the timeout at that time.
    elections: VecDeque<(u64, u64, u64)>,
    /// Ticks since the last election tick.
    since_counted: u64,
}

impl ElectionTiming {
    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// Returns the length of an election tick, in ticks.
    pub(crate) fn election_tick(&self, election_ticks: usize) -> u64 {
        self.election_tick_with(self.disk.usual(), election_ticks)
    }

    /// Returns the latency of the disk now. A vote would take at least this long, even if the disk is usually fast.
    fn current_disk_latency(&self, election_ticks: usize) -> u64 {
        let pending = self.pending_rounds.front().map_or(0, |&(_, since)| self.now - since);
        let is_recent =
            |&last: &u64| self.now - self.last_persisted < last.min(RECENT_TIMEOUTS * election_ticks as u64);
        self.disk.0.front().copied().filter(is_recent).unwrap_or(0).max(pending).max(self.disk.usual())
    }

    fn election_tick_with(&self, disk: u64, election_ticks: usize) -> u64 {
        let round_trip = self.answers.usual().max(self.votes.usual().saturating_sub(2 * disk));
        // Allow two round trips, so that a second candidate rarely starts before the first one's request arrives.
        let timeout = 2 * round_trip + 2 * disk;
        timeout.div_ceil(election_ticks as u64).clamp(1, MAX_ELECTION_TICK)
    }

    /// Advances the clock by one tick. Returns whether an election tick has elapsed.
    pub(crate) fn tick(&mut self, election_ticks: usize) -> bool {
        self.now += 1;
        self.since_counted += 1;
        let counts = self.since_counted
            >= self.election_tick_with(self.current_disk_latency(election_ticks), election_ticks);
        if counts {
            self.since_counted = 0;
        }
        counts
    }

    /// Records that a round that needs an fsync was submitted to the disk.
    pub(crate) fn submitted(&mut self, round: u64) {
        self.pending_rounds.push_back((round, self.now));
    }

    /// Records that all rounds up to `round` are durable.
    pub(crate) fn persisted(&mut self, round: u64) {
        // One fsync covers many rounds. The last round has the least queueing delay.
        let mut last = None;
        while let Some((_, since)) = self.pending_rounds.pop_front_if(|&mut (number, _)| number <= round) {
            last = Some(since);
        }
        if let Some(since) = last {
            self.disk.add(self.now - since);
            self.last_persisted = self.now;
        }
    }

    /// Whether the recent rounds, or the current one, have taken more than a tick.
    pub(crate) fn is_disk_slow(&self) -> bool {
        self.disk.usual() > 0 || self.pending_rounds.front().is_some_and(|&(_, since)| self.now - since > 1)
    }

    /// Whether the disk has completed nothing for so long (6.4 s with the default timing) that it must be full or
    /// unresponsive rather than slow.
    pub(crate) fn is_disk_stuck(&self, election_ticks: usize) -> bool {
        let longest = MAX_ELECTION_TICK * election_ticks as u64;
        self.pending_rounds
            .front()
            .is_some_and(|&(_, since)| self.now - since.max(self.last_persisted) > longest)
    }

    /// Records that this node requests votes in `term`.
    pub(crate) fn campaign_started(&mut self, term: u64, election_ticks: usize) {
        if self.elections.back().is_none_or(|&(last, ..)| last < term) {
            let timeout = self.election_tick(election_ticks) * election_ticks as u64;
            self.elections.push_back((term, self.now, timeout));
        }
        if self.elections.len() > TRACKED_ELECTIONS {
            self.elections.pop_front();
        }
    }

    /// Records a vote response for `term`, even a late one.
    pub(crate) fn vote_received(&mut self, term: u64) {
        if let Some(&(_, since, timeout)) = self.elections.iter().find(|&&(stood, ..)| stood == term) {
            // A vote may have been delayed by a partition, so each sample is capped at twice its election's timeout.
            self.votes.add((self.now - since).min(2 * timeout));
        }
    }

    /// Records a round trip without disk I/O that started at tick `since`.
    pub(crate) fn answered(&mut self, since: u64) {
        self.answers.add(self.now.saturating_sub(since));
        self.votes.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELECTION: usize = 8;

    fn pass(timing: &mut ElectionTiming, ticks: u64) -> usize {
        (0..ticks).filter(|_| timing.tick(ELECTION)).count()
    }

    #[test]
    fn election_timeout_follows_disk_and_network_latency() {
        let mut timing = ElectionTiming::default();
        assert_eq!(pass(&mut timing, 10), 10, "nothing is known");
        // A round trip of 300 ms.
        for _ in 0..SAMPLES {
            let since = timing.now();
            pass(&mut timing, 6);
            timing.answered(since);
        }
        assert_eq!(timing.election_tick(ELECTION), 2);
        assert_eq!(pass(&mut timing, 10), 5);
        for round in 1..=SAMPLES as u64 {
            timing.submitted(round);
            pass(&mut timing, 20);
            timing.persisted(round);
        }
        assert_eq!(timing.election_tick(ELECTION), 7);
        // One fast round is enough to show that the disk is fast.
        timing.submitted(9);
        timing.persisted(9);
        assert_eq!(timing.election_tick(ELECTION), 2);
    }

    #[test]
    fn late_vote_extends_the_next_timeout() {
        let mut timing = ElectionTiming::default();
        timing.campaign_started(5, ELECTION);
        pass(&mut timing, 12);
        timing.campaign_started(6, ELECTION);
        pass(&mut timing, 4);
        timing.vote_received(5);
        assert_eq!(timing.election_tick(ELECTION), 4);
        timing.vote_received(4);
        assert_eq!(timing.election_tick(ELECTION), 4, "it never stood then");
        let since = timing.now();
        timing.answered(since);
        assert_eq!(timing.election_tick(ELECTION), 1);
    }

    /// Simulates a round that takes `ticks` to become durable.
    fn write(timing: &mut ElectionTiming, ticks: u64) {
        timing.submitted(1);
        pass(timing, ticks);
        timing.persisted(1);
    }

    #[test]
    fn a_disk_counts_as_slow_when_three_rounds_in_a_row_were() {
        let mut timing = ElectionTiming::default();
        write(&mut timing, 0);
        let slowness = [(); 3].map(|()| {
            write(&mut timing, 20);
            timing.election_tick(ELECTION)
        });
        assert_eq!(slowness, [1, 1, 5]);
    }

    #[test]
    fn the_first_slow_round_delays_elections_while_it_lasts_and_briefly_afterwards() {
        let mut timing = ElectionTiming::default();
        write(&mut timing, 0);
        timing.submitted(2);
        pass(&mut timing, 20);
        assert!(pass(&mut timing, 20) <= 3);
        timing.persisted(2);
        assert!(pass(&mut timing, 31) <= 4);
        assert_eq!(pass(&mut timing, 10), 10);
    }

    #[test]
    fn a_disk_is_stuck_after_sixteen_election_timeouts_at_one_round() {
        let mut timing = ElectionTiming::default();
        pass(&mut timing, 1_000);
        timing.submitted(1);
        pass(&mut timing, 128);
        assert!(!timing.is_disk_stuck(ELECTION));
        pass(&mut timing, 1);
        assert!(timing.is_disk_stuck(ELECTION));
        timing.persisted(1);
        assert!(!timing.is_disk_stuck(ELECTION));
    }

    #[test]
    fn a_disk_that_works_through_a_long_queue_is_not_stuck() {
        let mut timing = ElectionTiming::default();
        (1..=10).for_each(|round| timing.submitted(round));
        for round in 1..=10 {
            pass(&mut timing, 40);
            assert!(!timing.is_disk_stuck(ELECTION));
            timing.persisted(round);
        }
    }

    #[test]
    fn fsyncs_of_a_vote_do_not_count_as_network_latency() {
        let mut timing = ElectionTiming::default();
        write(&mut timing, 12);
        timing.campaign_started(1, ELECTION);
        pass(&mut timing, 2 * 12 + 8);
        timing.vote_received(1);
        assert_eq!(timing.election_tick(ELECTION), (2 * 12 + 2 * 8) / 8);
    }

    #[test]
    fn a_vote_that_has_waited_for_long_counts_as_two_election_timeouts() {
        let mut timing = ElectionTiming::default();
        let since = timing.now();
        pass(&mut timing, 12);
        timing.answered(since);
        assert_eq!(timing.election_tick(ELECTION), 3);
        timing.campaign_started(1, ELECTION);
        pass(&mut timing, 10_000);
        timing.vote_received(1);
        assert_eq!(timing.election_tick(ELECTION), 12);
    }

    #[test]
    fn late_votes_of_one_election_extend_the_timeout_only_once() {
        let mut timing = ElectionTiming::default();
        timing.campaign_started(1, ELECTION);
        pass(&mut timing, 10_000);
        for _ in 0..6 {
            timing.vote_received(1);
            assert_eq!(timing.election_tick(ELECTION), 4);
        }
    }

    #[test]
    fn the_last_eight_elections_are_remembered_however_often_each_asks() {
        let mut timing = ElectionTiming::default();
        for term in 1..=9 {
            timing.campaign_started(term, ELECTION);
            timing.campaign_started(term, ELECTION);
        }
        pass(&mut timing, 16);
        timing.vote_received(1);
        assert_eq!(timing.election_tick(ELECTION), 1);
        timing.vote_received(2);
        assert_eq!(timing.election_tick(ELECTION), 4);
    }
}

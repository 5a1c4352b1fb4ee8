//! Adaptive election timeout, based on measured disk and network latency. All times are in ticks.
//!
//! If elections time out before the votes arrive, they repeat forever and no leader is elected. A vote takes two fsyncs
//! (the candidate's and the voter's) and one network round trip. For nearby servers this is far less than a tick.
//! Between continents, or with an fsync latency of a second, it exceeds the whole election timeout. Both latencies are
//! therefore measured, and election ticks are lengthened as needed.

use std::collections::VecDeque;

/// Number of samples kept of each latency. The minimum is used, because any other sample may include an unrelated
/// delay.
const KEPT: usize = 3;
/// Number of recent elections for which late votes are still measured.
const ELECTIONS: usize = 8;
/// Maximum length of an election tick, in ticks. With the default timing, a leader failure is then detected within 13
/// s.
const LONGEST_TICK: u64 = 16;

#[derive(Debug, Default)]
struct Recent(VecDeque<u64>);

impl Recent {
    fn add(&mut self, ticks: u64) {
        self.0.truncate(KEPT - 1);
        self.0.push_front(ticks);
    }

    fn usual(&self) -> u64 {
        self.0.iter().copied().min().unwrap_or(0)
    }
}

/// Measures latencies and derives the length of an election tick from them.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// Elapsed ticks.
    now: u64,
    /// Time from submitting a round to the disk until it is durable.
    disk: Recent,
    /// Network round-trip time.
    answers: Recent,
    /// Time from starting an election until a vote arrives. Used only until round trips are measured under a leader.
    votes: Recent,
    at_disk: VecDeque<(u64, u64)>,
    /// Terms in which this node campaigned, each with its start tick.
    elections: VecDeque<(u64, u64)>,
    /// Ticks since the last election tick.
    since_counted: u64,
}

impl Pace {
    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// Returns the length of an election tick, in ticks.
    pub(crate) fn election_tick(&self, election_ticks: usize) -> u64 {
        let disk = self.disk.usual();
        let way = self.answers.usual().max(self.votes.usual().saturating_sub(2 * disk));
        // Allow two round trips, so that a second candidate rarely starts before the first one's request arrives.
        let timeout = 2 * way + 2 * disk;
        timeout.div_ceil(election_ticks as u64).clamp(1, LONGEST_TICK)
    }

    /// Advances the clock by one tick. Returns whether an election tick has elapsed.
    pub(crate) fn tick(&mut self, election_ticks: usize) -> bool {
        self.now += 1;
        self.since_counted += 1;
        let counts = self.since_counted >= self.election_tick(election_ticks);
        if counts {
            self.since_counted = 0;
        }
        counts
    }

    /// Records that a round that needs an fsync was submitted to the disk.
    pub(crate) fn handed(&mut self, round: u64) {
        self.at_disk.push_back((round, self.now));
    }

    /// Records that all rounds up to `round` are durable.
    pub(crate) fn persisted(&mut self, round: u64) {
        // One fsync covers many rounds. The last round has the least queueing delay.
        let mut last = None;
        while let Some((_, since)) = self.at_disk.pop_front_if(|&mut (number, _)| number <= round) {
            last = Some(since);
        }
        if let Some(since) = last {
            self.disk.add(self.now - since);
        }
    }

    /// Whether a round has been pending for so long (6.4 s with the default timing) that the disk must be full or
    /// unresponsive rather than slow.
    pub(crate) fn is_disk_stuck(&self, election_ticks: usize) -> bool {
        let longest = LONGEST_TICK * election_ticks as u64;
        self.at_disk.front().is_some_and(|&(_, since)| self.now - since > longest)
    }

    /// Records that this node requests votes in `term`.
    pub(crate) fn stands(&mut self, term: u64) {
        if self.elections.back().is_none_or(|&(last, _)| last < term) {
            self.elections.push_back((term, self.now));
        }
        if self.elections.len() > ELECTIONS {
            self.elections.pop_front();
        }
    }

    /// Records a vote response for `term`, even a late one.
    pub(crate) fn voted(&mut self, term: u64, election_ticks: usize) {
        if let Some(&(_, since)) = self.elections.iter().find(|&&(stood, _)| stood == term) {
            // A vote may have been delayed by a partition, so each sample is capped at twice the current timeout.
            let most = 2 * self.election_tick(election_ticks) * election_ticks as u64;
            self.votes.add((self.now - since).min(most));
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

    fn pass(pace: &mut Pace, ticks: u64) -> usize {
        (0..ticks).filter(|_| pace.tick(ELECTION)).count()
    }

    #[test]
    fn elections_go_as_slowly_as_disks_and_ways_ask_for() {
        let mut pace = Pace::default();
        assert_eq!(pass(&mut pace, 10), 10, "nothing is known");
        // A round trip of 300 ms.
        for _ in 0..KEPT {
            let since = pace.now();
            pass(&mut pace, 6);
            pace.answered(since);
        }
        assert_eq!(pace.election_tick(ELECTION), 2);
        assert_eq!(pass(&mut pace, 10), 5);
        for round in 1..=KEPT as u64 {
            pace.handed(round);
            pass(&mut pace, 20);
            pace.persisted(round);
        }
        assert_eq!(pace.election_tick(ELECTION), 7);
        // One fast round is enough to show that the disk is fast.
        pace.handed(9);
        pace.persisted(9);
        assert_eq!(pace.election_tick(ELECTION), 2);
    }

    #[test]
    fn a_vote_that_comes_too_late_tells_how_long_to_wait_for_the_next() {
        let mut pace = Pace::default();
        pace.stands(5);
        pass(&mut pace, 12);
        pace.stands(6);
        pass(&mut pace, 4);
        pace.voted(5, ELECTION);
        assert_eq!(pace.election_tick(ELECTION), 4);
        pace.voted(4, ELECTION);
        assert_eq!(pace.election_tick(ELECTION), 4, "it never stood then");
        let since = pace.now();
        pace.answered(since);
        assert_eq!(pace.election_tick(ELECTION), 1);
    }

    /// Simulates a round that takes `ticks` to become durable.
    fn write(pace: &mut Pace, ticks: u64) {
        pace.handed(1);
        pass(pace, ticks);
        pace.persisted(1);
    }

    #[test]
    fn a_disk_counts_as_slow_when_three_rounds_in_a_row_were() {
        let mut pace = Pace::default();
        write(&mut pace, 0);
        let slowness = [(); 3].map(|()| {
            write(&mut pace, 20);
            pace.election_tick(ELECTION)
        });
        assert_eq!(slowness, [1, 1, 5]);
    }

    #[test]
    fn a_disk_is_stuck_after_sixteen_election_timeouts_at_one_round() {
        let mut pace = Pace::default();
        pass(&mut pace, 1_000);
        pace.handed(1);
        pass(&mut pace, 128);
        assert!(!pace.is_disk_stuck(ELECTION));
        pass(&mut pace, 1);
        assert!(pace.is_disk_stuck(ELECTION));
        pace.persisted(1);
        assert!(!pace.is_disk_stuck(ELECTION));
    }

    #[test]
    fn the_two_fsyncs_of_a_vote_are_not_taken_for_its_way() {
        let mut pace = Pace::default();
        write(&mut pace, 12);
        pace.stands(1);
        pass(&mut pace, 2 * 12 + 8);
        pace.voted(1, ELECTION);
        assert_eq!(pace.election_tick(ELECTION), (2 * 12 + 2 * 8) / 8);
    }

    #[test]
    fn a_vote_that_has_waited_for_long_counts_as_two_election_timeouts() {
        let mut pace = Pace::default();
        let since = pace.now();
        pass(&mut pace, 12);
        pace.answered(since);
        assert_eq!(pace.election_tick(ELECTION), 3);
        pace.stands(1);
        pass(&mut pace, 10_000);
        pace.voted(1, ELECTION);
        assert_eq!(pace.election_tick(ELECTION), 12);
    }

    #[test]
    fn the_last_eight_elections_are_remembered_however_often_each_asks() {
        let mut pace = Pace::default();
        for term in 1..=9 {
            pace.stands(term);
            pace.stands(term);
        }
        pass(&mut pace, 16);
        pace.voted(1, ELECTION);
        assert_eq!(pace.election_tick(ELECTION), 1);
        pace.voted(2, ELECTION);
        assert_eq!(pace.election_tick(ELECTION), 4);
    }
}

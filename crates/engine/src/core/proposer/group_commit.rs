//! Decides when the leader proposes its collected commands, so that many of them share each fsync (decision 18).
//!
//! Most clients send their next write when an earlier one is answered. If the disk starts again as soon as it is idle,
//! those writes just miss the fsync. The clients then form two alternating groups, and every write waits for two
//! fsyncs. So the leader leaves the disk idle until they are back, but only while it observes that nearly all commands
//! arrive shortly after a round has become durable. A load whose commands arrive at their own pace is not delayed.
//!
//! With distant followers, the commit lags behind the leader's fsync by a round trip. The leader's clients then return one such lag
//! after the fsync, and the followers' clients two.

use std::collections::VecDeque;

use ostler_types::LogIndex;

use crate::codec::batch::BatchBuilder;

/// Minimum size in bytes of a batch that is proposed while another round is being written. A smaller batch would occupy
/// the next fsync and delay all later commands to the one after it. A larger batch is worth that cost, because the disk
/// writes it while the previous round is applied.
const SECOND_ROUND_BYTES: u64 = 8 << 10;
/// With rounds that take longer than this, in microseconds, [`SECOND_ROUND_BYTES`] grows in proportion.
const FAST_ROUND_US: u64 = 250;
/// A shorter lag is mostly scheduling, and too irregular to predict arrivals.
const MIN_LAG_US: u64 = 750;
/// Upper bound of a window and of the lag, in microseconds, however slow the disk is.
const MAX_WAIT_US: u64 = 10_000;
/// The leader starts to wait when fewer than one in this many commands are late. Of commands that arrive at their own
/// pace, at least one in four is late.
const START_ONE_IN: u64 = 12;
/// It stops when more than one in this many are late. The wait itself makes more than half of those commands late.
const STOP_ONE_IN: u64 = 3;
/// A wait in vain counts as this many rounds in which all commands were late.
const PENALTY_ROUNDS: u64 = 3;
/// The share of late commands is a moving average over about this many rounds.
const MEMORY_ROUNDS: u64 = 16;
/// The value of a share that includes all commands.
const ALL: u64 = 1 << 16;

/// See the module documentation. Times are microseconds on the monotonic clock.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    now_us: u64,
    /// Number of commands in each proposal that is not durable yet, oldest first.
    writing: VecDeque<u64>,
    /// Time since which the disk works on the oldest of them.
    writing_since_us: u64,
    /// See [`set_write_time`](Self::set_write_time).
    write_us: u64,
    /// Moving average of the duration of a round.
    round_us: u64,
    /// Time at which the last proposal became durable.
    durable_us: u64,
    /// The same for the two before it, whose clients may still be returning.
    earlier_us: [u64; 2],
    /// An index whose commit is being timed, and the time at which it became durable.
    timed: (LogIndex, Option<u64>),
    /// Moving average of the time from there to the commit.
    commit_us: u64,
    /// That time if waiting for it pays, and otherwise 0.
    lag_us: u64,
    /// Number of durable commands whose clients are expected back, and the number in the last round.
    away: u64,
    last_round: u64,
    /// Number of commands that are not proposed yet, and the arrival time of the newest.
    waiting: u64,
    arrived_us: u64,
    /// Number of commands that were durable or waiting at the end of the last two rounds.
    populations: [u64; 2],
    /// Value of `waiting` at the end of the last round.
    carried: u64,
    /// Numbers of commands since the last round that arrived within the window after it, and later.
    early: u64,
    late: u64,
    /// Moving average of the share of late commands.
    late_share: u64,
    /// Whether that share shows clients that wait for their replies.
    is_closed_loop: bool,
    /// Whether commands are being held back.
    is_holding: bool,
}

impl Default for GroupCommit {
    fn default() -> GroupCommit {
        GroupCommit {
            now_us: 0,
            writing: VecDeque::new(),
            writing_since_us: 0,
            write_us: u64::MAX,
            round_us: 0,
            durable_us: 0,
            earlier_us: [0; 2],
            timed: Default::default(),
            commit_us: 0,
            lag_us: 0,
            away: 0,
            last_round: 0,
            waiting: 0,
            arrived_us: 0,
            populations: [0; 2],
            carried: 0,
            early: 0,
            late: 0,
            late_share: ALL / STOP_ONE_IN,
            is_closed_loop: false,
            is_holding: false,
        }
    }
}

impl GroupCommit {
    /// Advances the clock. Earlier times are ignored.
    pub(crate) fn set_time(&mut self, now_us: u64) {
        self.now_us = self.now_us.max(now_us);
    }

    /// Sets the duration of the disk's last write. A busy core learns late that a round is durable, which would make the
    /// disk seem slow.
    pub(crate) fn set_write_time(&mut self, write_us: u64) {
        self.write_us = write_us;
    }

    /// Measures the lag of commits.
    #[inline]
    pub(crate) fn observe_log(&mut self, durable: LogIndex, committed: LogIndex) {
        if self.timed.1.is_none() && self.timed.0 != durable {
            self.timed = (durable, Some(self.now_us));
        }
        // Another leader may have truncated the log.
        if let Some(since_us) = self.timed.1.take_if(|_| committed >= self.timed.0.min(durable)) {
            self.commit_us =
                (7 * self.commit_us + (self.now_us - since_us).min(2 * self.commit_us + MIN_LAG_US)) / 8;
            // With a longer lag, the leader's clients lose more than the others gain.
            let pays = (MIN_LAG_US..=(self.round_us * 2 / 3).min(MAX_WAIT_US)).contains(&self.commit_us);
            self.lag_us = if pays { self.commit_us } else { 0 };
        }
    }

    /// Returns whether `batch` should be proposed now, with `rounds` in flight to the disk. Call this whenever either has
    /// changed.
    pub(crate) fn is_due(&mut self, rounds: usize, batch: &BatchBuilder) -> bool {
        self.observe(rounds, batch.commands());
        rounds == 0 && !self.is_holding || batch.is_due(self.second_round_bytes())
    }

    fn second_round_bytes(&self) -> usize {
        if self.is_closed_loop {
            usize::MAX
        } else {
            (SECOND_ROUND_BYTES * self.round_us.max(FAST_ROUND_US) / FAST_ROUND_US) as usize
        }
    }

    fn observe(&mut self, rounds: usize, waiting: u64) {
        let arrived = waiting.saturating_sub(self.waiting);
        self.waiting = waiting;
        if arrived > 0 {
            self.arrived_us = self.now_us;
            self.away = self.away.saturating_sub(arrived);
            let is_early = self.is_in_window();
            *if is_early { &mut self.early } else { &mut self.late } += arrived;
        }
        if self.writing.len() > rounds {
            let durable: u64 = self.writing.drain(..self.writing.len() - rounds).sum();
            let took_us = (self.now_us - self.writing_since_us).min(self.write_us);
            // A stall must not pass for the disk's usual speed.
            self.round_us = (3 * self.round_us + took_us.min(4 * self.round_us + FAST_ROUND_US)) / 4;
            self.earlier_us = [self.durable_us, self.earlier_us[0]];
            let returning = if self.lag_us > 0 && self.now_us < self.window_end() {
                self.away.min(self.last_round)
            } else {
                0
            };
            (self.away, self.last_round) = (returning + durable, durable);
            (self.durable_us, self.writing_since_us) = (self.now_us, self.now_us);
            self.populations = [self.away + waiting, self.populations[0]];
            self.carried = waiting;
            self.classify_load();
        }
        let was_holding = self.is_holding;
        self.is_holding = rounds == 0
            && (1..self.expected()).contains(&waiting)
            && self.is_closed_loop
            && self.now_us < self.wait_end();
        if was_holding && self.now_us >= self.window_end() && !self.is_majority_back() {
            self.late_share += PENALTY_ROUNDS * ALL / MEMORY_ROUNDS;
        }
    }

    fn classify_load(&mut self) {
        let (early, late) = (std::mem::take(&mut self.early), std::mem::take(&mut self.late));
        if let Some(share) = (late * ALL).checked_div(early + late) {
            self.late_share = (self.late_share * (MEMORY_ROUNDS - 1) + share) / MEMORY_ROUNDS;
        }
        let one_in = if self.is_closed_loop { STOP_ONE_IN } else { START_ONE_IN };
        self.is_closed_loop = self.late_share < ALL / one_in;
    }

    /// Records that commands were taken from `batch` and proposed.
    pub(crate) fn proposed(&mut self, batch: &BatchBuilder) {
        let waiting = batch.commands();
        if self.writing.is_empty() {
            self.writing_since_us = self.now_us;
        }
        self.writing.push_back(self.waiting - waiting);
        (self.waiting, self.is_holding) = (waiting, false);
    }

    /// Returns the time until which the collected commands wait for more, if they do.
    pub(crate) fn holds_until(&self) -> Option<u64> {
        self.is_holding.then(|| self.wait_end())
    }

    /// The previous round counts too, because its clients may wait for several replies before they send again.
    fn expected(&self) -> u64 {
        self.populations[0].max(self.populations[1])
    }

    /// Returns the length of the window after each lag. A wait as long as a round would gain nothing, and if the two windows covered
    /// the round, no command would be late.
    fn window_us(&self) -> u64 {
        let both = self.round_us * 3 / 4;
        both.saturating_sub(self.lag_us).max(both / 2).min(MAX_WAIT_US)
    }

    fn window_end(&self) -> u64 {
        self.durable_us + 2 * self.lag_us + self.window_us()
    }

    fn is_in_window(&self) -> bool {
        if self.lag_us == 0 {
            return self.now_us < self.window_end();
        }
        // The lag is an average, so the windows begin somewhat earlier.
        let now_us = self.now_us + (self.window_us() / 4).min(self.lag_us / 2);
        let mut starts = self
            .earlier_us
            .iter()
            .chain([&self.durable_us])
            .flat_map(|at| [at + self.lag_us, at + 2 * self.lag_us]);
        starts.any(|start| (start..start + self.window_us()).contains(&now_us))
    }

    fn is_majority_back(&self) -> bool {
        self.waiting > self.carried && 2 * self.waiting > self.expected()
    }

    /// Clients that mix reads and writes return with a varying number of commands, so a pause ends the wait too.
    fn wait_end(&self) -> u64 {
        let return_us = self.durable_us + 2 * self.lag_us;
        let pause_end =
            self.arrived_us.max(return_us) + self.lag_us / 4 + self.arrived_us.saturating_sub(return_us) / 2;
        if self.is_majority_back() { pause_end.min(self.window_end()) } else { self.window_end() }
    }
}

#[cfg(test)]
mod tests;

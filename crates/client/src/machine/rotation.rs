//! Server order and backoff between connection attempts.

use std::collections::VecDeque;
use std::time::Duration;

use crate::address::ServerAddress;

/// Exponential backoff between connection attempts.
///
/// Before the n-th attempt after a connection loss, the client waits for a random time below `first` * 2^n, capped at
/// `most`. This "full jitter" spreads out the reconnects of thousands of clients after a server failure. The delay is
/// also capped at half of the session's remaining time.
///
/// ```
/// use std::time::Duration;
///
/// use ostler_client::{Backoff, Options};
///
/// let gently = Backoff { most: Duration::from_secs(30), ..Backoff::default() };
/// let options = Options::new().backoff(gently);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// Maximum delay before the first attempt after a connection loss.
    pub first: Duration,
    /// Maximum delay before any attempt.
    pub most: Duration,
}

impl Default for Backoff {
    /// 50 ms and 2 s.
    fn default() -> Self {
        Backoff { first: Duration::from_millis(50), most: Duration::from_secs(2) }
    }
}

/// The servers in the order in which they are tried.
#[derive(Debug)]
pub(super) struct Rotation {
    backoff: Backoff,
    /// Servers still to be tried in this round.
    waiting: VecDeque<ServerAddress>,
    /// Number of servers in the last list.
    servers: usize,
    last_tried: Option<ServerAddress>,
    /// Failed attempts since the last healthy connection.
    failures: u32,
    /// Whether any connection has been healthy.
    proved: bool,
    random: fastrand::Rng,
}

impl Rotation {
    pub(super) fn new(backoff: Backoff, seed: u64) -> Self {
        Rotation {
            backoff,
            waiting: VecDeque::new(),
            servers: 0,
            last_tried: None,
            failures: 0,
            proved: false,
            random: fastrand::Rng::with_seed(seed),
        }
    }

    /// Starts a round with a new list.
    pub(super) fn fill(&mut self, mut servers: Vec<ServerAddress>) {
        self.servers = servers.len();
        self.random.shuffle(&mut servers);
        self.waiting = servers.into();
        // The server that was tried last goes to the end.
        if self.waiting.len() > 1 && self.waiting.front() == self.last_tried.as_ref() {
            self.waiting.rotate_left(1);
        }
    }

    /// The next server to try, or `None` when the round is over.
    pub(super) fn next(&mut self) -> Option<ServerAddress> {
        let server = self.waiting.pop_front()?;
        self.last_tried = Some(server.clone());
        Some(server)
    }

    /// Puts a server first.
    pub(super) fn prefer(&mut self, server: ServerAddress) {
        self.waiting.push_front(server);
    }

    /// The number of servers, at least 1.
    pub(super) fn servers(&self) -> u32 {
        u32::try_from(self.servers.max(1)).unwrap_or(u32::MAX)
    }

    pub(super) fn failed(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    /// Records a healthy connection, which resets the backoff.
    pub(super) fn good(&mut self) {
        self.failures = 0;
        self.proved = true;
    }

    /// Returns the delay before the next attempt: at most half of `left`, the session's remaining time, so that a
    /// recovering server is found before the session expires. The very first round has no delays, because startup
    /// latency matters and no failure has synchronized many clients.
    pub(super) fn pause(&mut self, left: Option<Duration>) -> Duration {
        if !self.proved && self.failures < self.servers() {
            return Duration::ZERO;
        }
        let most = left.map_or(Duration::MAX, |left| (left / 2).max(self.backoff.first));
        let limit = self.limit(self.failures).min(most);
        self.below(limit)
    }

    /// The pause after this many failed attempts.
    pub(super) fn pause_after(&mut self, failures: u32) -> Duration {
        let limit = self.limit(failures);
        self.below(limit)
    }

    fn limit(&self, failures: u32) -> Duration {
        self.backoff.first.saturating_mul(1 << failures.min(20)).min(self.backoff.most)
    }

    /// A random time below `limit`.
    pub(super) fn below(&mut self, limit: Duration) -> Duration {
        limit.mul_f64(self.random.f64())
    }

    /// `timeout`, randomly changed by up to `jitter` (0 to 1) of its length.
    pub(super) fn spread(&mut self, timeout: Duration, jitter: f64) -> Duration {
        let jitter = jitter.clamp(0.0, 1.0);
        timeout.mul_f64(1.0 - jitter + 2.0 * jitter * self.random.f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(port: u16) -> ServerAddress {
        ServerAddress { host: "s".to_owned(), port }
    }

    #[test]
    fn each_round_tries_every_server_once_and_the_last_failure_last() {
        for seed in 0..50 {
            let mut rotation = Rotation::new(Backoff::default(), seed);
            let mut last = None;
            for _ in 0..5 {
                rotation.fill((1..=3).map(server).collect());
                let mut round: Vec<_> = std::iter::from_fn(|| rotation.next()).collect();
                assert_ne!(round.first(), last.as_ref());
                last = round.last().cloned();
                round.sort();
                assert_eq!(round, [server(1), server(2), server(3)]);
            }
        }
    }

    #[test]
    fn backoff_grows_to_a_limit_and_resets_after_a_healthy_connection() {
        let backoff = Backoff { first: Duration::from_millis(10), most: Duration::from_millis(100) };
        let longest = |failures: u32, good: bool| {
            (0..500)
                .map(|seed| {
                    let mut rotation = Rotation::new(backoff, seed);
                    rotation.fill(vec![server(1)]);
                    if good {
                        rotation.good();
                    }
                    rotation.failures = failures;
                    rotation.pause(None)
                })
                .max()
                .unwrap()
        };
        assert_eq!(longest(0, false), Duration::ZERO);
        for (failures, limit) in [(0, 10), (1, 20), (2, 40), (3, 80), (4, 100), (u32::MAX, 100)] {
            let limit = Duration::from_millis(limit);
            let longest = longest(failures, true);
            assert!(longest < limit && longest > limit * 9 / 10, "{failures}: {longest:?} of {limit:?}");
        }
    }
}

//! A minority of slow disks delays no client, and narrow links cause no election. Neither ends a connection.
//!
//! The checker sees the requests of one *probe* on each server.

use std::collections::BTreeMap;

use super::{CheckResult, violation};
use crate::Micros;

/// Shorter than any fsync of a slow disk, and enough for a transfer of the leadership.
const LONGEST_US: Micros = 150_000;
/// Added to the bound for the median. Healthy fsyncs take 0.2 to 3 ms, and a commit now waits for the slowest of them.
const SLACK_US: Micros = 1_500;

/// The state of disks and links while probes measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Healthy,
    SlowMinority,
    NarrowLinks,
}

#[derive(Debug, Default)]
pub(crate) struct Unnoticed {
    condition: Option<Condition>,
    /// Latencies of writes by server: under the present condition, and the median while all was healthy.
    latencies: BTreeMap<usize, Vec<Micros>>,
    healthy: BTreeMap<usize, Micros>,
    pub(crate) checks: u64,
}

impl Unnoticed {
    pub(crate) fn condition(&self) -> Option<Condition> {
        self.condition
    }

    pub(crate) fn begin(&mut self, condition: Condition) {
        self.condition = Some(condition);
    }

    /// Checks the time for which a request has waited so far.
    pub(crate) fn waited(&self, server: usize, time: Micros) -> CheckResult {
        if self.condition == Some(Condition::SlowMinority) && time > LONGEST_US {
            return violation!(
                Unnoticed,
                "a client of server {} waits {} ms with a minority of slow disks",
                server + 1,
                time / 1_000
            );
        }
        Ok(())
    }

    pub(crate) fn answered(&mut self, server: usize, is_write: bool, latency: Micros) -> CheckResult {
        if is_write && self.condition.is_some() {
            self.latencies.entry(server).or_default().push(latency);
        }
        self.waited(server, latency)
    }

    pub(crate) fn disconnected(&self, server: usize) -> CheckResult {
        match self.condition {
            Some(condition) => {
                violation!(Unnoticed, "a client of server {} is disconnected under {condition:?}", server + 1)
            }
            None => Ok(()),
        }
    }

    /// Checks that a server loses or changes its leader. A leader with a slow disk may hand over.
    pub(crate) fn leader_changed(&self, server: usize) -> CheckResult {
        if self.condition == Some(Condition::NarrowLinks) {
            return violation!(Unnoticed, "server {} loses its leader because links are narrow", server + 1);
        }
        Ok(())
    }

    /// Ends the condition, and checks the writes on each of the `servers`.
    pub(crate) fn end(&mut self, servers: usize) -> CheckResult {
        let condition = self.condition.take().expect("a condition has begun");
        for server in 0..servers {
            let Some(mut latencies) = self.latencies.remove(&server) else {
                return violation!(Unnoticed, "server {} answers no write under {condition:?}", server + 1);
            };
            self.checks += u64::from(condition != Condition::Healthy);
            latencies.sort_unstable();
            let median = latencies[latencies.len() / 2];
            let healthy = *self.healthy.entry(server).or_insert(median);
            if condition == Condition::SlowMinority && median > healthy * 3 / 2 + SLACK_US {
                return violation!(
                    Unnoticed,
                    "writes on server {} take {median} us with a minority of slow disks, and {healthy} us without",
                    server + 1
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_minority_may_raise_neither_the_median_nor_the_maximum() {
        let mut checker = Unnoticed::default();
        let mut passes = |condition, latencies: &[Micros]| {
            checker.begin(condition);
            let each = latencies.iter().try_for_each(|&latency| checker.answered(0, true, latency));
            each.and(checker.end(1)).is_ok()
        };
        assert!(passes(Condition::Healthy, &[3_000]));
        assert!(passes(Condition::SlowMinority, &[3_000, 4_500, 50_000]));
        assert!(!passes(Condition::SlowMinority, &[3_000, 9_000, 9_000]));
        assert!(!passes(Condition::SlowMinority, &[3_000, 3_000, 200_000]));
        assert!(passes(Condition::NarrowLinks, &[2_000_000]));
        assert!(!passes(Condition::NarrowLinks, &[]));
    }
}

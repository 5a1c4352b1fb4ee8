//! The scenario `weeks`: short periods of load and faults, with rests between them in which the clients only send heartbeats.
//!
//! No time is skipped. Servers run every tick and every timer of a rest.

use crate::promises::bounded::{self, Holdings};
use crate::promises::{CheckResult, violation};
use crate::server::Server;
use crate::snapshots::RETAIN;
use crate::world::World;
use crate::{Micros, heap};

const SECOND: Micros = 1_000_000;
/// Duration of the faults between two rests.
const BUSY: Micros = 10 * SECOND;
/// Duration of the faults after the last rest: enough to exercise every checker.
const LAST_BUSY: Micros = 30 * SECOND;
/// The bounds of a short rest, as parts of the run: 1 and 18 hours of 30 days.
const SHORT_REST_PARTS: (Micros, Micros) = (720, 40);
/// The last rest begins within this part of the run. Of 30 days it takes 25, which is more than 2^31 ms.
const BUSY_PART: Micros = 6;
/// Time for the sessions and TTL znodes of a busy period to end, and for buffers to reach the sizes that heartbeats need.
const WARM_UP: Micros = 120 * SECOND;
/// Interval of the checks during a rest.
const INTERVAL: Micros = 600 * SECOND;

impl World {
    /// Runs the fault phase up to its last busy period.
    pub(crate) fn alternate_faults_and_rests(&mut self) {
        let total = self.options.faults_ms * 1_000;
        let last_busy = total.saturating_sub(LAST_BUSY);
        while self.failure.is_none() && self.now + BUSY + WARM_UP < last_busy {
            self.run_until(self.now + BUSY);
            let faults = self.end_faults();
            self.run_until(faults + crate::phases::AFTERWARDS);
            self.settle(faults, 0);
            let short =
                self.now + self.random.between(total / SHORT_REST_PARTS.0, total / SHORT_REST_PARTS.1);
            let result = self.rest(if short + WARM_UP < total / BUSY_PART { short } else { last_busy });
            self.check(result);
            self.resume_faults();
        }
    }

    /// Leaves the ensemble alone until `end`.
    fn rest(&mut self, end: Micros) -> CheckResult {
        let began = self.now;
        self.note(format_args!("rest of {} s", end.saturating_sub(began) / SECOND));
        self.run_until(end.min(began + WARM_UP));
        self.rests_until = end;
        let disruptions = |world: &World| world.outcome.leader_changes + world.outcome.connections;
        let (disruptions_before, heap_before) = (disruptions(self), self.heap());
        let entries_before = self.promises.history.len();
        loop {
            self.check_holdings(self.now - began)?;
            if self.failure.is_some() || self.now >= end {
                return Ok(());
            }
            self.run_until(end.min(self.now + INTERVAL));
            if disruptions(self) != disruptions_before {
                return violation!(AtRest, "an idle ensemble had an election or a reconnect");
            }
            let entries = (self.promises.history.len() - entries_before) as i64;
            bounded::heap(self.heap() - heap_before, entries, self.now - began)?;
        }
    }

    /// Returns the run's memory, in which each file counts with its length.
    fn heap(&self) -> i64 {
        heap::allocated() - self.servers.iter().map(|it| it.disk.overhead() as i64).sum::<i64>()
    }

    fn check_holdings(&self, rested: Micros) -> CheckResult {
        self.servers.iter().filter_map(Server::holdings).try_for_each(|it| it.check(RETAIN, rested))
    }
}

impl Server {
    fn holdings(&self) -> Option<Holdings> {
        let process = self.process.as_ref()?;
        let state = process.state.read();
        Some(Holdings {
            server: self.id,
            limits: self.bounds.clone(),
            ended_sessions: process.recorder.ended_count(),
            history_ms: state.history_oldest_ms().map_or(0, |oldest| state.time_ms() - oldest),
            log_entries: (process.log.last_index() + 1).saturating_sub(process.log.first_index()),
            snapshots: process.store.list().ok()?.len(),
        })
    }
}

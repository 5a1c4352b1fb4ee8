//! Scheduling of the core's event loop. Each iteration handles pending events, ticks if a tick is due, and advances the
//! core.
//!
//! The core has its own thread. A thread that produces an event may also run an iteration *inline*, which is faster
//! than waking the core's thread. Inline iterations are short, because that thread has other work, and they leave a tick
//! that is due to the core's thread.
//!
//! While the core has nothing to do, its thread sleeps through every other tick. The next iteration, on any thread,
//! performs that *deferred* tick before its events, so Raft sees ticks and messages in the same order as without the sleep.

use ostler_engine::{BetweenSteps, Core, CoreError};
use ostler_types::time::{Millis, MonoTime};

/// Maximum events handled in one iteration before the log and the frontends are served.
const MAX_EVENTS: usize = 4_096;
/// Maximum events handled, and slices of work applied, in an inline iteration. This takes at most a millisecond.
const MAX_INLINE_EVENTS: usize = 64;
const MAX_INLINE_SLICES: usize = 4;

/// Schedules the iterations and ticks of a core.
pub struct CoreSchedule {
    tick_ms: Millis,
    next_tick: MonoTime,
    /// Whether the last tick was not deferred. One deferred tick is the limit, so that a stall is not replayed as ticks.
    may_defer: bool,
    /// Whether there was a tick since the last iteration on the core's thread.
    has_ticked: bool,
}

impl CoreSchedule {
    /// `tick_ms` is the length of a Raft tick.
    pub fn new(tick_ms: Millis, now: MonoTime) -> CoreSchedule {
        CoreSchedule { tick_ms, next_tick: now + tick_ms, may_defer: false, has_ticked: false }
    }

    /// Returns the maximum number of events to handle in one iteration.
    pub fn events(is_inline: bool) -> usize {
        if is_inline { MAX_INLINE_EVENTS } else { MAX_EVENTS }
    }

    /// Performs the deferred tick, if there is one. Call this before handling the events.
    pub fn catch_up(&mut self, core: &mut Core, now: MonoTime) {
        if now >= self.next_tick && self.defers_tick(core) {
            core.tick(now);
            self.next_tick += self.tick_ms;
            (self.may_defer, self.has_ticked) = (false, true);
        }
    }

    /// Ticks the core if a tick is due. Call this after handling the events. Returns whether the caller must do its
    /// own work of a tick.
    pub fn tick(&mut self, core: &mut Core, is_inline: bool, now: MonoTime) -> bool {
        if is_inline {
            return false;
        }
        if now >= self.next_tick {
            core.tick(now);
            // Ticks missed during a stall are skipped: a burst of ticks would depose the leader.
            self.next_tick = now + self.tick_ms;
            (self.may_defer, self.has_ticked) = (true, true);
            // A busy core would report at every tick, and so keep its reports for half as long.
            if self.defers_tick(core) {
                core.report_before(self.next_wake_up(core), now);
            }
        }
        std::mem::take(&mut self.has_ticked)
    }

    /// Advances the core. Call this after the tick, then execute the core's effects in order.
    ///
    /// # Errors
    /// Any error is fatal: continuing would be unsafe.
    pub fn advance(core: &mut Core, is_inline: bool, now: MonoTime, wall_ms: i64) -> Result<(), CoreError> {
        CoreSchedule::advance_with(core, is_inline, now, wall_ms, None)
    }

    /// Like [`advance`](Self::advance), for a caller that runs the frontends on the same thread.
    ///
    /// # Errors
    /// Any error is fatal: continuing would be unsafe.
    pub fn advance_with(
        core: &mut Core,
        is_inline: bool,
        now: MonoTime,
        wall_ms: i64,
        between_steps: BetweenSteps<'_>,
    ) -> Result<(), CoreError> {
        core.advance_with(now, wall_ms, is_inline.then_some(MAX_INLINE_SLICES), between_steps)
    }

    /// Returns the time at which the core's thread must wake up even without events. 0 means immediately.
    pub fn next(&self, core: &Core, now: MonoTime) -> MonoTime {
        if core.has_backlog() {
            return MonoTime::ZERO;
        }
        let tick = self.next_wake_up(core);
        core.next_deadline().map_or(tick, |at| at.max(now + Millis(1)).min(tick))
    }

    fn defers_tick(&self, core: &Core) -> bool {
        self.may_defer && core.may_defer_tick()
    }

    /// Returns the time of the next tick that is not deferred.
    fn next_wake_up(&self, core: &Core) -> MonoTime {
        if self.defers_tick(core) { self.next_tick + self.tick_ms } else { self.next_tick }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ostler_engine::{CoreEffect, CoreSettings, Lease, Replica, ReplicaSettings};
    use ostler_replication::{Nodes, Replicator, Settings};
    use ostler_tree::State;
    use ostler_types::NodeId;

    use super::*;

    const START_MS: MonoTime = MonoTime(1_000);

    /// Returns the new core of a standalone server.
    fn core() -> Core {
        core_with(Vec::new())
    }

    /// Returns the new core of a sole voter with these learners.
    fn core_with(learners: Vec<NodeId>) -> Core {
        let nodes = Nodes { voters: vec![NodeId(1)], learners };
        let replicator = Replicator::new(Settings::new(NodeId(1)), Default::default(), &nodes).unwrap();
        let settings = ReplicaSettings {
            server: 1.into(),
            nonce: 1,
            snap_count: 1_000,
            snap_bytes: None,
            recorder: Arc::default(),
            audit: None,
        };
        let replica = Replica::new(settings, Arc::new(State::new().into()), vec![Arc::default()]);
        let settings = CoreSettings {
            address_book: None,
            placement: Default::default(),
            replicated: Default::default(),
            cleaner: Default::default(),
            expiry: Default::default(),
            own_members: Default::default(),
            adopts_all_lines: false,
            is_standalone: true,
            queue_bytes: 0,
            ensemble: Arc::default(),
        };
        Core::new(settings, replicator, replica, Arc::new(Lease::new(Millis(800))), 1, START_MS)
    }

    #[test]
    fn only_the_core_thread_ticks_and_missed_ticks_are_skipped() {
        let (mut core, mut turns) = (core(), CoreSchedule::new(Millis(50), START_MS));
        assert!(!turns.tick(&mut core, true, START_MS + Millis(50)));
        let ticks =
            [49, 50, 50, 500, 549, 550].map(|after| turns.tick(&mut core, false, START_MS + Millis(after)));
        assert_eq!(ticks, [false, true, false, true, false, true]);
    }

    /// Runs an iteration on the core's thread with a disk that takes no time, and returns the time of the next.
    fn iterate(turns: &mut CoreSchedule, core: &mut Core, now: MonoTime) -> MonoTime {
        turns.catch_up(core, now);
        turns.tick(core, false, now);
        loop {
            CoreSchedule::advance(core, false, now, 1).unwrap();
            for effect in core.take_effects() {
                if let CoreEffect::Persist(round) = effect {
                    core.persisted(round.number);
                }
            }
            if core.is_settled() && core.is_serving() {
                return turns.next(core, now);
            }
        }
    }

    #[test]
    fn an_idle_core_wakes_once_for_two_ticks_and_a_report() {
        let (mut core, mut turns) = (core(), CoreSchedule::new(Millis(50), START_MS));
        let mut now = START_MS + Millis(20);
        let wake_ups = [(); 4].map(|()| {
            now = iterate(&mut turns, &mut core, now);
            now.since(START_MS).get()
        });
        assert_eq!(wake_ups, [50, 150, 250, 350]);
    }

    #[test]
    fn any_thread_performs_the_deferred_tick_and_a_stall_adds_no_more() {
        let (mut core, mut turns) = (core(), CoreSchedule::new(Millis(50), START_MS));
        iterate(&mut turns, &mut core, START_MS);
        iterate(&mut turns, &mut core, START_MS + Millis(50));
        let next_ticks = [99, 100, 5_000].map(|after| {
            turns.catch_up(&mut core, START_MS + Millis(after));
            turns.next_tick.since(START_MS).get()
        });
        assert_eq!(next_ticks, [100, 150, 150]);
        let work =
            [true, false, false].map(|is_inline| turns.tick(&mut core, is_inline, START_MS + Millis(120)));
        assert_eq!(work, [false, true, false], "the caller's work waits for the core's thread");
    }

    #[test]
    fn inline_iteration_handles_fewer_events_and_advances_the_core() {
        assert!(CoreSchedule::events(true) < CoreSchedule::events(false));
        for is_inline in [false, true] {
            let mut core = core();
            core.take_effects();
            CoreSchedule::advance(&mut core, is_inline, START_MS, 1).unwrap();
            assert!(!core.take_effects().is_empty());
        }
    }

    #[test]
    fn expired_deadline_does_not_cause_a_busy_loop() {
        let core = core();
        let late = core.next_deadline().unwrap().max(START_MS) + Millis(10);
        assert_eq!(CoreSchedule::new(Millis(50), late).next(&core, late), late + Millis(1));
        assert_eq!(CoreSchedule::new(Millis(50), late - Millis(50)).next(&core, late), late, "a tick is due");
    }

    #[test]
    fn ticks_trigger_an_election() {
        let (mut core, mut turns) = (core_with(vec![NodeId(2)]), CoreSchedule::new(Millis(50), START_MS));
        assert!(!core.is_leader());
        for tick in 1..=16 {
            turns.tick(&mut core, false, START_MS + Millis(50 * tick));
        }
        assert!(core.is_leader());
    }

    #[test]
    fn thread_does_not_sleep_while_committed_entries_are_pending() {
        let (mut core, turns) = (core(), CoreSchedule::new(Millis(50), START_MS));
        CoreSchedule::advance(&mut core, false, START_MS, 1).unwrap();
        for effect in core.take_effects() {
            if let CoreEffect::Persist(round) = effect {
                core.persisted(round.number);
            }
        }
        core.advance_with(START_MS, 1, Some(0), None).unwrap();
        assert_eq!(turns.next(&core, START_MS), MonoTime::ZERO);
    }
}

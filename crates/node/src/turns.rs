//! The turns of a core: it handles what has come, ticks if it is time, and decides.
//!
//! The core has a thread for that. A *visitor* is another thread that brings an event and takes a turn itself, because that is quicker
//! than to wake somebody. It has other things to do, so its turns are short, and the clock is not its business.

use ostler_engine::{BetweenSteps, Core, CoreError, Millis};

/// Events handled before the log and the frontends have their turn.
const EVENTS: usize = 4_096;
/// Events handled, and slices of work applied, in the turn of a visitor: a millisecond at most.
const VISITOR_EVENTS: usize = 64;
const VISITOR_SLICES: usize = 4;

/// When a core has its turns.
pub struct CoreTurns {
    tick_ms: Millis,
    next_tick: Millis,
}

impl CoreTurns {
    /// `tick_ms` is the unit of raft's clock.
    pub fn new(tick_ms: Millis, now: Millis) -> CoreTurns {
        CoreTurns { tick_ms, next_tick: now + tick_ms }
    }

    /// How many events may come first in a turn.
    pub fn events(is_visitor: bool) -> usize {
        if is_visitor { VISITOR_EVENTS } else { EVENTS }
    }

    /// After the events: lets the core's clock tick if it is time, and returns whether it has.
    pub fn tick(&mut self, core: &mut Core, is_visitor: bool, now: Millis) -> bool {
        let is_tick = !is_visitor && now >= self.next_tick;
        if is_tick {
            core.tick(now);
            // Ticks missed in a stall are not made up for: a burst of them would depose a leader.
            self.next_tick = now + self.tick_ms;
        }
        is_tick
    }

    /// After the tick: lets the core decide. Its effects are to be carried out in order.
    ///
    /// # Errors
    /// Going on would do harm.
    pub fn advance(core: &mut Core, is_visitor: bool, now: Millis, wall_ms: i64) -> Result<(), CoreError> {
        CoreTurns::advance_with(core, is_visitor, now, wall_ms, None)
    }

    /// As [`advance`](Self::advance), for a caller that runs the frontends on the same thread.
    ///
    /// # Errors
    /// Going on would do harm.
    pub fn advance_with(
        core: &mut Core,
        is_visitor: bool,
        now: Millis,
        wall_ms: i64,
        between_steps: BetweenSteps<'_>,
    ) -> Result<(), CoreError> {
        core.advance_with(now, wall_ms, is_visitor.then_some(VISITOR_SLICES), between_steps)
    }

    /// When the core's own thread must take a turn, even if nothing happens; 0 is at once.
    pub fn next(&self, core: &Core, now: Millis) -> Millis {
        if core.has_backlog() {
            return 0;
        }
        core.next_deadline().map_or(self.next_tick, |at| at.max(now + 1).min(self.next_tick))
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

    const BEGIN: Millis = 1_000;

    /// The core of a server that is alone, and has done nothing yet.
    fn core() -> Core {
        core_with(Vec::new())
    }

    /// The same of the only voter.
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
            replicated: Default::default(),
            cleaner: Default::default(),
            expiry: Default::default(),
            own_members: Default::default(),
            is_standalone: true,
            queue_bytes: 0,
        };
        Core::new(settings, replicator, replica, Arc::new(Lease::new(800)), 1, BEGIN)
    }

    #[test]
    fn only_its_own_thread_lets_a_core_tick_and_not_for_ticks_that_it_missed() {
        let (mut core, mut turns) = (core(), CoreTurns::new(50, BEGIN));
        assert!(!turns.tick(&mut core, true, BEGIN + 50));
        let ticks = [49, 50, 50, 500, 549, 550].map(|after| turns.tick(&mut core, false, BEGIN + after));
        assert_eq!(ticks, [false, true, false, true, false, true]);
    }

    #[test]
    fn a_visitor_handles_fewer_events_and_lets_the_core_decide_too() {
        assert!(CoreTurns::events(true) < CoreTurns::events(false));
        for is_visitor in [false, true] {
            let mut core = core();
            core.take_effects();
            CoreTurns::advance(&mut core, is_visitor, BEGIN, 1).unwrap();
            assert!(!core.take_effects().is_empty());
        }
    }

    #[test]
    fn a_deadline_that_has_passed_does_not_keep_the_thread_from_resting() {
        let core = core();
        let late = core.next_deadline().unwrap().max(BEGIN) + 10;
        assert_eq!(CoreTurns::new(50, late).next(&core, late), late + 1);
        assert_eq!(CoreTurns::new(50, late - 50).next(&core, late), late, "a tick is due");
    }

    #[test]
    fn ticks_bring_an_election_about() {
        let (mut core, mut turns) = (core_with(vec![NodeId(2)]), CoreTurns::new(50, BEGIN));
        assert!(!core.is_leader());
        for tick in 1..=16 {
            turns.tick(&mut core, false, BEGIN + 50 * tick);
        }
        assert!(core.is_leader());
    }

    #[test]
    fn the_thread_does_not_rest_while_committed_entries_wait() {
        let (mut core, turns) = (core(), CoreTurns::new(50, BEGIN));
        CoreTurns::advance(&mut core, false, BEGIN, 1).unwrap();
        for effect in core.take_effects() {
            if let CoreEffect::Persist(round) = effect {
                core.persisted(round.number);
            }
        }
        core.advance_briefly(BEGIN, 1, 0).unwrap();
        assert_eq!(turns.next(&core, BEGIN), 0);
    }
}

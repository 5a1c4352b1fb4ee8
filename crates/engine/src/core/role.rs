//! This server's role under the current leader.
//!
//! Invariants:
//! * Terms never decrease.
//! * The leader's tasks exist only from the apply of the term's first entry until the leader or the term changes. Before that entry
//!   the log may be ahead of the state, so no decision may rest on the state.

use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, Term};

use super::reconfiguration::Reconfiguration;
use crate::leader::Leader;

/// A term, and its leader if that is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    pub(super) leader: Option<NodeId>,
    pub(super) term: Term,
}

pub(super) struct Role {
    own: NodeId,
    leadership: Leadership,
    stage: Stage,
    leader_changes: u64,
    /// The time credited to sessions for stalls when this server last led.
    last_stalled_ms: Millis,
}

enum Stage {
    Follower,
    Elected,
    Leading(Box<Leading>),
}

struct Leading {
    tasks: Leader,
    reconfiguration: Reconfiguration,
    /// Whether the tasks must run in this iteration.
    are_tasks_due: bool,
}

impl Role {
    pub(super) fn new(own: NodeId, term: Term) -> Role {
        let leadership = Leadership { leader: None, term };
        Role { own, leadership, stage: Stage::Follower, leader_changes: 0, last_stalled_ms: Millis::ZERO }
    }

    /// Follows Raft. Returns the previous leadership if this one is new.
    #[inline]
    pub(super) fn observe(&mut self, leadership: Leadership) -> Option<Leadership> {
        (leadership != self.leadership).then(|| self.replace(leadership))
    }

    fn replace(&mut self, leadership: Leadership) -> Leadership {
        assert!(leadership.term >= self.leadership.term, "terms never decrease");
        self.last_stalled_ms = self.stalled_ms();
        self.stage = if leadership.leader == Some(self.own) { Stage::Elected } else { Stage::Follower };
        self.leader_changes += u64::from(leadership.leader.is_some() && leadership.leader != self.leader());
        std::mem::replace(&mut self.leadership, leadership)
    }

    pub(super) fn begin_leading(&mut self, tasks: Leader, now: MonoTime) {
        assert!(
            matches!(self.stage, Stage::Elected),
            "a server begins to lead once after each election that it wins"
        );
        let reconfiguration = Reconfiguration::new(now);
        self.stage = Stage::Leading(Box::new(Leading { tasks, reconfiguration, are_tasks_due: true }));
    }

    pub(super) fn restart_tasks(&mut self, tasks: Leader) {
        let leading = self.leading_mut().expect("only a leader has tasks");
        (leading.tasks, leading.are_tasks_due) = (tasks, true);
    }

    pub(super) fn leadership(&self) -> Leadership {
        self.leadership
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.leadership.leader
    }

    /// Whether `term` is the current one, and this server has won it.
    pub(super) fn has_won(&self, term: Term) -> bool {
        self.leadership == Leadership { leader: Some(self.own), term }
    }

    pub(super) fn is_leading(&self) -> bool {
        self.leading().is_some()
    }

    pub(super) fn leading_since(&self) -> Option<MonoTime> {
        Some(self.leading()?.reconfiguration.leading_since())
    }

    pub(super) fn tasks(&self) -> Option<&Leader> {
        Some(&self.leading()?.tasks)
    }

    pub(super) fn tasks_mut(&mut self) -> Option<&mut Leader> {
        Some(&mut self.leading_mut()?.tasks)
    }

    pub(super) fn reconfiguration_mut(&mut self) -> Option<&mut Reconfiguration> {
        Some(&mut self.leading_mut()?.reconfiguration)
    }

    pub(super) fn mark_tasks_due(&mut self) {
        if let Some(leading) = self.leading_mut() {
            leading.are_tasks_due = true;
        }
    }

    pub(super) fn take_tasks_due(&mut self) -> bool {
        self.leading_mut().is_some_and(|leading| std::mem::take(&mut leading.are_tasks_due))
    }

    pub(super) fn leader_changes(&self) -> u64 {
        self.leader_changes
    }

    pub(super) fn stalled_ms(&self) -> Millis {
        self.tasks().map_or(self.last_stalled_ms, |tasks| tasks.expiry.stalled_ms())
    }

    fn leading(&self) -> Option<&Leading> {
        if let Stage::Leading(leading) = &self.stage { Some(leading) } else { None }
    }

    fn leading_mut(&mut self) -> Option<&mut Leading> {
        if let Stage::Leading(leading) = &mut self.stage { Some(leading) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use ostler_tree::State;
    use ostler_types::Slot;

    use super::*;
    use crate::leader::expiry::Leases;

    fn led_by(node: u64, term: u64) -> Leadership {
        Leadership { leader: Some(NodeId(node)), term: Term(term) }
    }

    /// Returns the role of node 1 after it has begun to lead.
    fn leading_under(leadership: Leadership) -> Role {
        let (mut role, now) = (Role::new(NodeId(1), Term(1)), MonoTime::ZERO);
        role.observe(leadership);
        assert!(!role.is_leading());
        let (settings, cleaner, expiry) = Default::default();
        let leases = Leases { shortest: Millis(800), is_standalone: false };
        role.begin_leading(
            Leader::new(Slot(1), &settings, cleaner, &expiry, leases, &State::new(), now),
            now,
        );
        role
    }

    #[test]
    fn the_tasks_end_with_any_change_even_a_reelection() {
        for (next, changes) in
            [(led_by(1, 3), 1), (led_by(2, 3), 2), (Leadership { leader: None, term: Term(2) }, 1)]
        {
            let mut role = leading_under(led_by(1, 2));
            assert!(role.observe(led_by(1, 2)).is_none() && role.is_leading());
            assert_eq!(role.observe(next), Some(led_by(1, 2)));
            assert!(role.tasks().is_none() && !role.take_tasks_due() && !role.has_won(Term(2)));
            assert_eq!(role.leader_changes(), changes);
        }
    }

    #[test]
    #[should_panic(expected = "after each election that it wins")]
    fn a_follower_cannot_begin_to_lead() {
        leading_under(led_by(2, 2));
    }
}

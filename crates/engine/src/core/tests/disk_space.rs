//! Servers whose logs cannot grow.

use ostler_types::NodeId;
use ostler_types::time::Millis;

use super::{TICK_MS, World};
use crate::peer::PeerFrame;

impl World {
    /// Lets time pass while these nodes are full.
    pub(super) fn pass_full(&mut self, ms: Millis, full: &[u64]) {
        for _ in 0..ms.get() / TICK_MS.get() {
            self.pass(TICK_MS);
            let now = self.now;
            for node in 1..=self.cores.len() as u64 {
                self.core(node).update_disk_space(full.contains(&node), now);
            }
            self.settle();
        }
    }

    fn serving(&self) -> Vec<bool> {
        self.cores.iter().map(|core| core.lease.holds(30_000, self.now)).collect()
    }
}

#[test]
fn a_server_does_not_begin_to_drain_after_it_has_space_again() {
    let mut world = World::led_by_first(3);
    world.stuck.insert(2);
    world.ask_session(3);
    world.pass_full(Millis(1_950), &[2]);
    world.stuck.remove(&2);
    world.pass_full(Millis(150), &[]);
    assert!(world.core(2).backlog_pressure.is_present());
    assert_eq!(world.serving(), [true; 3]);
}

#[test]
fn a_full_server_drains_while_a_quorum_has_space() {
    for full in 1..=3 {
        let mut world = World::led_by_first(3);
        world.pass_full(Millis(1_000), &[full]);
        assert_eq!(world.serving(), [true; 3], "the others may be about to fill too");
        world.pass_full(Millis(2_000), &[full]);
        assert_eq!(world.serving(), [1, 2, 3].map(|node| node != full));
        assert!(world.cores.iter().all(|core| core.full_voter_in_quorum().is_none()));
        world.pass_full(Millis(100), &[]);
        assert_eq!(world.serving(), [true; 3]);
    }
}

#[test]
fn without_a_quorum_that_has_space_all_serve_and_refuse_writes() {
    let mut world = World::led_by_first(3);
    world.pass_full(Millis(3_000), &[3]);
    for full in [&[2, 3][..], &[1, 2, 3]] {
        world.pass_full(Millis(5_000), full);
        assert_eq!(world.serving(), [true; 3]);
        assert_eq!(world.core(1).full_voter_in_quorum(), Some(2.into()));
    }
    world.pass_full(Millis(200), &[3]);
    assert_eq!(world.core(1).full_voter_in_quorum(), None);
}

#[test]
fn a_full_standalone_server_keeps_its_clients() {
    let mut world = World::led_by_first(1);
    world.pass_full(Millis(5_000), &[1]);
    assert_eq!(world.serving(), [true]);
}

#[test]
fn a_server_without_a_link_is_not_assumed_to_have_space() {
    let mut world = World::led_by_first(3);
    let now = world.now;
    world.core(3).link_down(NodeId(2), false, now);
    world.pass_full(Millis(5_000), &[3]);
    assert_eq!(world.serving(), [true; 3]);
    assert!(!world.sent.iter().any(|(_, to, frame)| *to == 2 && matches!(frame, PeerFrame::Disk { .. })));
}

#[test]
fn a_full_server_relies_on_the_space_of_the_others_once_they_could_have_reported() {
    use crate::SpaceElsewhere::{Confirmed, No, Presumed};
    let mut world = World::led_by_first(3);
    for (ms, full, expected) in
        [(100, &[2][..], Presumed), (300, &[2], Confirmed), (100, &[2, 3], No), (200, &[], Presumed)]
    {
        world.pass_full(Millis(ms), full);
        assert_eq!(world.core(2).space_elsewhere(), expected, "{full:?}");
    }
}

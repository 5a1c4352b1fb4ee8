//! The faults that a core finds, and the answers that follow from them.

use ostler_diagnosis::survival::{Fault, Survival};

use super::*;

impl World {
    fn survival(&mut self, node: u64) -> Survival {
        self.core(node).settings.ensemble.service().survival()
    }

    fn stop(&mut self, node: u64) {
        let now = self.now;
        self.dead.insert(node);
        for other in (1..=self.cores.len() as u64).filter(|&other| other != node) {
            self.core(other).link_down(NodeId(node), true, now);
        }
    }
}

#[test]
fn every_approved_stop_leaves_a_quorum_that_commits() {
    let mut answers = [0; 2];
    // The masks select links between followers. Those of five voters leave 0 to 6 links, as a ring, a star and a triangle too.
    for (voters, masks) in [(3, &[0, 1][..]), (5, &[0, 0b1, 0b100001, 0b111, 0b111000, 0b1111, 0b111111])] {
        let links: Vec<_> = (2..=voters).flat_map(|b| (2..b).map(move |a| (a, b))).collect();
        for (mask, stuck) in masks.iter().flat_map(|mask| [None, Some(3)].map(|stuck| (mask, stuck))) {
            for stopped in 1..=3 {
                let mut world = World::led_by_first(voters);
                world
                    .cut
                    .extend(links.iter().enumerate().filter(|(at, _)| mask >> at & 1 == 1).map(|it| it.1));
                world.stuck.extend(stuck);
                world.ask_session(1);
                world.pass(Millis(5_000));
                let survival = world.survival(1);
                answers[usize::from(survival.can_stop(stopped as i64))] += 1;
                if survival.can_stop(stopped as i64) {
                    world.stop(stopped);
                    let others: Vec<u64> = (1..=voters).filter(|&node| node != stopped).collect();
                    world.pass(Millis(3_000));
                    let leader = others.into_iter().find(|&node| world.core(node).is_leader());
                    let leader = leader.unwrap_or_else(|| panic!("{stopped} of {survival:?}"));
                    let before = world.sessions(leader);
                    world.ask_session(leader);
                    world.pass(Millis(100));
                    assert_eq!(world.sessions(leader), before + 1, "{stopped} of {survival:?}");
                }
            }
        }
    }
    assert!(answers[0] >= 5 && answers[1] >= 30, "{answers:?}");
}

#[test]
fn the_counts_of_a_healthy_ensemble_are_steady() {
    let mut world = World::led_by_first(3);
    world.pass(Millis(1_000));
    for tick in 0..200 {
        if tick % 70 == 0 {
            world.ask_session(2);
        }
        world.pass(TICK_MS);
        assert_eq!([1, 2].map(|node| world.survival(node).counting()), [3, 3], "{tick}");
        assert!(world.core(1).status().peers.iter().all(|peer| peer.active), "{tick}");
    }
    world.stop(3);
    assert_eq!(world.survival(1).fault(3), Some(Fault::Unreachable), "without waiting for a tick");
    assert!(!world.core(1).status().peers[1].active);
}

#[test]
fn one_write_reveals_a_hung_disk() {
    let mut world = World::led_by_first(3);
    world.pass(Millis(1_000));
    let before = world.core(3).status().durable_zxid;
    world.stuck.insert(3);
    world.ask_session(1);
    world.settle();
    assert_eq!(world.core(3).status().durable_zxid, before);
    assert!(world.core(2).status().durable_zxid > before);
    world.pass(Millis(3_000));
    assert_eq!(world.survival(1).fault(3), Some(Fault::Lagging));
    assert_eq!((world.survival(1).can_stop(2), world.survival(1).can_stop(3)), (false, true));
}

#[test]
fn a_server_that_has_fallen_behind_counts_only_after_it_has_kept_up_for_a_while() {
    let mut world = World::led_by_first(3);
    world.pass(Millis(1_000));
    world.cut.insert((1, 3));
    world.ask_session(1);
    world.pass(Millis(4_000));
    world.cut.clear();
    world.pass(Millis(3_000));
    assert_eq!((world.sessions(3), world.survival(1).fault(3)), (1, Some(Fault::Lagging)));
    world.pass(Millis(4_000));
    assert_eq!(world.survival(1).fault(3), None);
}

#[test]
fn the_replacement_of_an_empty_disk_does_not_count_before_it_votes() {
    let mut world = World::led_by_first(3);
    world.stop(3);
    world.dead.insert(4);
    world.pass(Millis(6_000));
    let now = world.now;
    world.core(1).uninitialized_peer(3.into(), NodeId(4), now);
    world.pass(Millis(300));
    let now = world.now;
    world.core(1).link_up(NodeId(4), 3.into(), PEER_VERSION, now);
    world.core(1).frame(NodeId(4), PeerFrame::Service(Box::default()).encode(), now).unwrap();
    world.pass(Millis(1_000));
    let view = world.core(1).settings.ensemble.service();
    assert_eq!(view.member(NodeId(4)).unwrap().fault, Some(Fault::Joining));
    assert_eq!((view.survival().counting(), view.survival().can_stop(2)), (2, false));
}

#[test]
fn a_server_is_not_drained_in_favour_of_one_that_does_not_count() {
    let mut world = World::led_by_first(3);
    world.pass(Millis(2_000));
    let now = world.now;
    assert!(world.core(2).set_drained(true, now));
    world.stuck.insert(3);
    world.ask_session(1);
    world.pass(Millis(4_000));
    let now = world.now;
    assert!(!world.core(1).set_drained(true, now));
}

/// Server 1 is drained, and has handed leadership to server 2, which does not reach server 3.
fn with_unanswered_new_leader() -> World {
    let mut world = World::led_by_first(3);
    world.pass(Millis(2_500));
    let now = world.now;
    assert!(world.core(1).set_drained(true, now));
    world.cut.insert((2, 3));
    world.core(1).replicator.transfer_leadership(NodeId(2));
    world.settle();
    world
}

#[test]
fn a_new_leader_counts_a_follower_as_soon_as_it_has_answered() {
    for ticks in [0, 1] {
        let mut world = with_unanswered_new_leader();
        world.pass(TICK_MS);
        assert!(world.core(2).is_leader());
        assert_eq!(world.survival(2).fault(3), Some(Fault::Lagging));

        world.cut.clear();
        while world.core(2).replicator.progress().iter().any(|peer| peer.matched == LogIndex(0)) {
            world.pass(TICK_MS);
        }
        world.pass(TICK_MS * ticks);
        let now = world.now;
        assert!(if ticks == 0 {
            world.core(2).set_drained(true, now)
        } else {
            world.survival(2).counting() == 3
        });
    }
}

#[test]
fn a_new_leader_can_be_drained_before_its_followers_have_answered() {
    for (waited, is_accepted) in [(TICK_MS, true), (Millis(1_500), false)] {
        let mut world = with_unanswered_new_leader();
        world.pass(waited);
        assert_eq!(world.survival(2).fault(3), Some(Fault::Lagging));
        let now = world.now;
        assert_eq!(world.core(2).set_drained(true, now), is_accepted);
    }
}

//! Servers compare their states, and one that contradicts most others stops (invariant 4).

use std::collections::BTreeSet;

use super::session_reports::frames;
use super::snapshots::install_on_second;
use super::*;

fn compared(nodes: u64, damaged: &[u64]) -> World {
    let mut world = World::led_by_first(nodes);
    damage_and_write(&mut world, damaged);
    world
}

/// Corrupts the state of these nodes outside the log, then writes until the next digests are compared.
fn damage_and_write(world: &mut World, damaged: &[u64]) {
    for &node in damaged {
        let settings = Settings { skip_acl: true, ..Settings::default() };
        world.core(node).replica.state().write().apply(&Command::Configure(settings), None);
    }
    world.core(1).replicator.propose(vec![Bytes::new(); 64]).unwrap();
    world.pass(Millis(300));
}

fn diverged(world: &World) -> Vec<u64> {
    world
        .news
        .iter()
        .filter(|(_, news)| matches!(news, CoreNotice::Diverged { .. }))
        .map(|&(node, _)| node)
        .collect()
}

#[test]
fn a_follower_whose_state_differs_from_most_stops_serving() {
    let mut world = compared(3, &[3]);
    assert!(world.news.contains(&(1, CoreNotice::PeerDiverged { node: NodeId(3), index: LogIndex(64) })));
    assert_eq!(diverged(&world), [3]);
    assert_eq!([1, 2, 3].map(|node| world.core(node).is_serving()), [true, true, false]);
    world.pass(Millis(1_000));
    let now = world.now;
    assert_eq!([1, 2, 3].map(|node| world.core(node).lease.holds_for_all(now)), [true, true, false]);
}

#[test]
fn of_two_servers_that_differ_neither_is_known_to_be_wrong() {
    let world = compared(2, &[2]);
    assert!(world.news.contains(&(1, CoreNotice::PeerDiverged { node: NodeId(2), index: LogIndex(64) })));
    assert!(diverged(&world).is_empty());
}

#[test]
fn a_wrong_leader_stops_alone_although_a_follower_agreed_with_it_earlier() {
    for (nodes, damaged) in [(3, &[1][..]), (5, &[1]), (5, &[1, 4])] {
        let mut world = compared(nodes, &[]);
        damage_and_write(&mut world, damaged);
        assert_eq!(BTreeSet::from_iter(diverged(&world)), BTreeSet::from_iter(damaged.iter().copied()));
    }
}

#[test]
fn a_silent_follower_does_not_count_for_the_leader() {
    let mut world = compared(3, &[]);
    world.muted.insert(3);
    damage_and_write(&mut world, &[1]);
    assert!(world.news.contains(&(1, CoreNotice::PeerDiverged { node: NodeId(2), index: LogIndex(128) })));
    assert!(diverged(&world).is_empty());
    world.muted.remove(&3);
    world.pass(Millis(300));
    assert_eq!(diverged(&world), [1], "the lost report is repeated");
}

#[test]
fn three_different_states_have_no_majority() {
    let mut world = compared(3, &[]);
    let (index, ours) = world.core(1).replica.checkpoints().next_back().unwrap();
    super::compare_digest(world.core(1), NodeId(2), index, ours ^ 1);
    super::compare_digest(world.core(1), NodeId(3), index, ours ^ 2);
    assert!(world.core(1).is_serving());
}

#[test]
fn a_new_leader_receives_the_last_digest() {
    let mut world = compared(3, &[]);
    assert!(world.core(1).hand_over());
    world.pass(Millis(300));
    let digest = world.core(3).replica.checkpoints().next_back().unwrap();
    for leader in [1, 2] {
        let told = frames(&world, 3, leader).filter_map(|frame| match frame {
            PeerFrame::Report(report) => report.checkpoint,
            _ => None,
        });
        assert_eq!(told.collect::<BTreeSet<_>>(), [digest].into(), "to {leader}");
    }
}

#[test]
fn only_the_last_comparison_with_a_follower_counts() {
    let mut world = compared(2, &[]);
    let (index, ours) = world.core(1).replica.checkpoints().next_back().unwrap();
    world.news.clear();
    for digest in [!ours, ours, !ours] {
        super::compare_digest(world.core(1), NodeId(2), index, digest);
    }
    world.settle();
    assert_eq!(world.news, vec![(1, CoreNotice::PeerDiverged { node: NodeId(2), index }); 2]);
    let is_judged = frames(&world, 1, 2).any(|frame| matches!(frame, PeerFrame::Diverged { .. }));
    assert!(!is_judged, "that it agreed before makes no majority against it");
}

#[test]
fn a_snapshot_heals_a_state_that_differs() {
    let mut world = compared(3, &[2]);
    assert!(world.core(2).status().diverged);
    install_on_second(&mut world);
    assert!(!world.core(2).status().diverged);
}

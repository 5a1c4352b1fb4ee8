//! Servers compare their states, and one that contradicts most others stops (invariant 4).

use super::contact::frames;
use super::snapshots::install_on_second;
use super::*;

/// Changes the state of these nodes behind the log's back, and writes until the next digests are compared.
fn compared(nodes: u64, damaged: &[u64]) -> World {
    let mut world = World::led_by_first(nodes);
    for &node in damaged {
        let settings = Settings { skip_acl: true, ..Settings::default() };
        world.core(node).replica.state().write().apply(&Command::Configure(settings), None);
    }
    world.core(1).replicator.propose(vec![Bytes::new(); 64]).unwrap();
    world.pass(300);
    world
}

fn diverged(world: &World) -> Vec<u64> {
    world
        .news
        .iter()
        .filter(|(_, news)| matches!(news, News::Diverged { .. }))
        .map(|&(node, _)| node)
        .collect()
}

#[test]
fn a_follower_whose_state_differs_from_most_stops_serving() {
    let mut world = compared(3, &[3]);
    assert!(world.news.contains(&(1, News::PeerDiverged { node: NodeId(3), index: LogIndex(64) })));
    assert_eq!(diverged(&world), [3]);
    assert_eq!([1, 2, 3].map(|node| world.core(node).is_serving()), [true, true, false]);
    world.pass(1_000);
    let now = world.now;
    assert_eq!([1, 2, 3].map(|node| world.core(node).lease.holds_for_all(now)), [true, true, false]);
}

#[test]
fn of_two_servers_that_differ_neither_is_known_to_be_wrong() {
    let world = compared(2, &[2]);
    assert!(world.news.contains(&(1, News::PeerDiverged { node: NodeId(2), index: LogIndex(64) })));
    assert!(diverged(&world).is_empty());
}

#[test]
fn each_leader_is_told_a_digest_once() {
    let mut world = compared(3, &[]);
    assert!(world.core(1).hand_over());
    world.pass(300);
    let digest = world.core(3).replica.last_checkpoint().unwrap();
    for leader in [1, 2] {
        let told = frames(&world, 3, leader).filter_map(|frame| match frame {
            PeerFrame::Report(report) => report.checkpoint,
            _ => None,
        });
        assert_eq!(told.collect::<Vec<_>>(), [digest], "to {leader}");
    }
}

#[test]
fn only_the_last_comparison_with_a_follower_counts() {
    let mut world = compared(2, &[]);
    let (index, ours) = world.core(1).replica.last_checkpoint().unwrap();
    world.news.clear();
    for digest in [!ours, ours, !ours] {
        world.core(1).compare(NodeId(2), index, digest);
    }
    world.settle();
    assert_eq!(world.news, vec![(1, News::PeerDiverged { node: NodeId(2), index }); 2]);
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

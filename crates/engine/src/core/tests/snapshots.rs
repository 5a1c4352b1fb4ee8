//! When snapshots are written, offered and fetched.

use super::contact::frames;
use super::*;

/// Node 1 leads, and node 3 lacks entries that only a snapshot has.
pub(super) fn with_third_far_behind() -> World {
    let mut world = World::new(3);
    (world.cores[2], world.inboxes[2]) = recovered(&(1..=3).collect(), 3, Recovered::default());
    for other in [1, 2] {
        world.link(other, 3, PEER_VERSION);
    }
    world.core(1).replicator.campaign();
    world.pass(500);
    world
}

/// The leader's snapshot is written.
pub(super) fn finish_snapshot(world: &mut World) {
    let status = world.core(1).status();
    let Nodes { voters, learners } = status.membership;
    let offer =
        SnapshotOffer { index: status.applied, term: status.term, voters, learners, ticket: Bytes::new() };
    world.core(1).snapshot_written(offer);
}

/// How often node 3 has been offered a snapshot, after two more heartbeats.
fn offers(world: &mut World) -> usize {
    world.pass(200);
    let is_offer =
        |frame: &&PeerFrame| matches!(frame, PeerFrame::Consensus(message) if message.snapshot().is_some());
    frames(world, 1, 3).filter(is_offer).count()
}

#[test]
fn a_snapshot_is_written_for_a_follower_and_offered_again_if_the_offer_may_be_lost() {
    let mut world = with_third_far_behind();
    assert_eq!((offers(&mut world), world.snapshots, world.core(1).is_snapshot_awaited()), (0, 1, true));
    finish_snapshot(&mut world);
    assert_eq!((offers(&mut world), world.snapshots, world.core(1).is_snapshot_awaited()), (1, 1, false));
    world.link(1, 2, PEER_VERSION);
    assert_eq!(offers(&mut world), 1, "another link has nothing to do with it");
    world.link(1, 3, PEER_VERSION);
    assert_eq!(offers(&mut world), 2);
    world.core(1).unreachable(NodeId(3));
    assert_eq!(offers(&mut world), 3);
}

#[test]
fn a_follower_that_is_silent_for_half_a_minute_is_offered_its_snapshot_again() {
    let mut world = with_third_far_behind();
    finish_snapshot(&mut world);
    assert_eq!(offers(&mut world), 1);
    for (silent_ms, expected) in [(29_000, 1), (31_000, 2)] {
        world.now += silent_ms;
        assert_eq!(offers(&mut world), expected, "after {silent_ms} ms");
    }
}

#[test]
fn a_repeated_offer_disturbs_nothing_and_one_of_another_snapshot_overtakes() {
    let mut world = World::led_by_first(2);
    let term = world.core(1).replicator.term();
    world.dead.insert(1);
    world.news.clear();
    for index in [500, 500, 600] {
        offer(&mut world, index);
    }
    for index in [500, 600] {
        world.core(2).snapshot_fetched(LogIndex(index), state_at(index, term)).unwrap();
    }
    offer(&mut world, 600);
    world.settle();
    let fetching = |index| (2, News::Fetching { node: NodeId(1), index: LogIndex(index) });
    assert_eq!(world.news, [fetching(500), fetching(600), (2, News::Installed { index: LogIndex(600) })]);
    assert!(!frames(&world, 2, 1).any(|frame| matches!(frame, PeerFrame::SnapshotFailed { .. })));
}

#[test]
fn no_snapshot_begins_in_the_middle_of_an_entry() {
    let mut world = World::led_by_first(1);
    world.behind.insert(1);
    (0..100).for_each(|_| world.ask_session(1));
    world.settle();
    world.core(1).ask_for_snapshot();
    let now = world.now;
    for (sessions, snapshots) in [(64, 0), (100, 1)] {
        world.core(1).advance_briefly(now, now as i64, 1).unwrap();
        world.settle();
        assert_eq!((world.sessions(1), world.snapshots), (sessions, snapshots));
    }
}

//! Writing, offering and fetching snapshots.

use ostler_replication::{MembershipEntry, Step};

use super::session_reports::{ask_barrier, frames, last_report};
use super::*;

/// Node 1 leads, and node 3 lacks entries that only a snapshot has.
pub(super) fn with_third_far_behind() -> World {
    let mut world = World::new(3);
    (world.cores[2], world.inboxes[2]) = recovered(&(1..=3).collect(), 3, Recovered::default());
    for other in [1, 2] {
        world.link(other, 3, PEER_VERSION);
    }
    world.core(1).replicator.campaign();
    world.pass(Millis(500));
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

/// Node 2 installs a snapshot at entry 500 with voters 1 and 2. Node 1 is not notified.
pub(super) fn install_on_second(world: &mut World) {
    let term = world.core(1).replicator.term();
    world.dead.insert(1);
    offer(world, 500);
    world.core(2).snapshot_fetched(LogIndex(500), state_at(500, term)).unwrap();
    world.settle();
}

/// Number of snapshot offers to node 3, after two more heartbeats.
fn offers(world: &mut World) -> usize {
    world.pass(Millis(200));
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
        world.now += Millis(silent_ms);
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
    let replaced = world.core(2).applied().0;
    world.settle();
    assert_eq!(world.discarded, [500, replaced], "the core has no time to drop a state");
    let fetching = |index| (2, CoreNotice::Fetching { node: NodeId(1), index: LogIndex(index) });
    assert_eq!(
        world.news,
        [fetching(500), fetching(600), (2, CoreNotice::Installed { index: LogIndex(600) })]
    );
    assert!(!frames(&world, 2, 1).any(|frame| matches!(frame, PeerFrame::SnapshotFailed { .. })));
}

#[test]
fn an_unapplied_membership_entry_does_not_change_the_voters_of_a_later_snapshot() {
    let mut world = World::led_by_first(2);
    let term = world.core(1).replicator.term();
    world.behind.insert(2);
    let demotion = MembershipEntry { step: Step::AddLearner, node: NodeId(2), context: Bytes::new() };
    world.core(1).replicator.propose_membership(&demotion).unwrap();
    world.pass(Millis(200));
    assert!(world.core(2).has_backlog());
    world.dead.insert(1);
    offer(&mut world, 500);
    world.core(2).snapshot_fetched(LogIndex(500), state_at(500, term)).unwrap();
    world.behind.clear();
    world.settle();
    let status = world.core(2).status();
    assert_eq!((status.applied, status.membership.voters), (LogIndex(500), vec![NodeId(1), NodeId(2)]));
}

#[test]
fn no_snapshot_begins_in_the_middle_of_an_entry() {
    let mut world = World::led_by_first(1);
    world.behind.insert(1);
    (0..100).for_each(|_| world.ask_session(1));
    world.settle();
    world.core(1).request_snapshot();
    let now = world.now;
    for (sessions, snapshots) in [(64, 0), (100, 1)] {
        world.core(1).advance_with(now, now.get() as i64, Some(1), None).unwrap();
        world.settle();
        assert_eq!((world.sessions(1), world.snapshots), (sessions, snapshots));
    }
}

#[test]
fn the_transactions_until_the_next_snapshot_are_counted_from_the_last() {
    let mut world = World::led_by_first(1);
    (0..SNAP_COUNT).for_each(|_| world.ask_session(1));
    world.settle();
    assert_eq!(world.snapshots, 1);
    finish_snapshot(&mut world);
    world.ask_session(1);
    world.settle();
    assert_eq!(world.snapshots, 1);
}

#[test]
fn a_report_ends_the_wait_for_a_follower_whose_answer_to_its_snapshot_is_lost() {
    let mut world = with_third_far_behind();
    finish_snapshot(&mut world);
    assert_eq!(offers(&mut world), 1);
    let index = world.core(1).applied().0;
    for (applied, is_awaited) in [(index - 1, true), (index, false)] {
        let report = Report { applied: LogIndex(applied), ..Report::default() };
        world.deliver(3, 1, PeerFrame::Report(report).encode());
        assert_eq!(world.core(1).status().peers[1].in_snapshot, is_awaited);
    }
}

#[test]
fn a_transfer_continues_if_the_next_leader_offers_the_same_snapshot() {
    let (mut world, first, second) = elected_again_during_a_transfer();
    world.dead.insert(1);
    world.news.clear();
    offer_in(&mut world, second, (first, 500));
    world.core(2).snapshot_fetched(LogIndex(500), state_at(500, first)).unwrap();
    world.settle();
    assert_eq!(world.news, [(2, CoreNotice::Installed { index: LogIndex(500) })]);
}

#[test]
fn a_snapshot_replaces_the_members_and_the_entries_that_wait() {
    let mut world = World::led_by_first(3);
    world.behind.insert(2);
    world.ask_session(1);
    world.settle();
    assert!(world.core(2).has_backlog());
    install_on_second(&mut world);
    assert_eq!(world.core(2).status().membership.voters, [1, 2].map(NodeId));
    assert!(!world.core(2).has_backlog());
}

#[test]
fn unacknowledged_reports_are_resent_after_a_snapshot() {
    let mut world = World::led_by_first(2);
    world.dead.insert(1);
    ask_barrier(&mut world, 2, 1);
    world.settle();
    world.sent.clear();
    install_on_second(&mut world);
    assert_eq!(last_report(&world, 2).touches, [(SessionId(5), 0)]);
}

#[test]
fn a_failed_fetch_is_reported_on_each_new_link_until_the_next_offer() {
    let mut world = World::led_by_first(3);
    let failures_on_link_to = |world: &mut World, node: u64| {
        world.settle();
        world.sent.clear();
        let now = world.now;
        world.core(2).link_up(NodeId(node), (node as u8).into(), PEER_VERSION, now);
        world.settle();
        world.sent.iter().filter(|sent| sent.2 == PeerFrame::SnapshotFailed { index: LogIndex(500) }).count()
    };
    offer(&mut world, 500);
    world.core(2).fetch_failed(LogIndex(500));
    assert_eq!([1, 3, 1].map(|node| failures_on_link_to(&mut world, node)), [1, 0, 1]);
    offer(&mut world, 500);
    assert_eq!(failures_on_link_to(&mut world, 1), 0);
}

#[test]
fn a_server_begins_no_snapshot_of_its_own_while_it_fetches_one() {
    let mut world = World::led_by_first(2);
    offer(&mut world, 500);
    world.core(2).request_snapshot();
    world.settle();
    assert_eq!(world.snapshots, 0);
    world.core(2).fetch_failed(LogIndex(500));
    world.settle();
    assert_eq!(world.snapshots, 1);
}

#[test]
fn a_snapshot_that_cannot_be_fetched_is_written_anew_ever_more_rarely() {
    let mut world = with_third_far_behind();
    finish_snapshot(&mut world);
    let mut renewed = Vec::new();
    for failures in 1..=20 {
        assert_eq!(offers(&mut world), failures);
        let (before, index) = (world.snapshots, world.core(1).applied());
        world.core(3).fetch_failed(index);
        // A failure that is reported twice counts once.
        let (now, again) = (world.now, PeerFrame::SnapshotFailed { index }.encode());
        world.core(1).frame(NodeId(3), again, now).unwrap();
        world.settle();
        if world.snapshots > before {
            renewed.push(failures);
            finish_snapshot(&mut world);
        }
    }
    assert_eq!(renewed, [4, 16]);
}

//! Elections after a leader has exited or stepped down.

use super::session_reports::{ask_barrier, frames};
use super::*;

/// Kills the leader and isolates `node`. Returns the delays after which `node` campaigns.
fn stands_after(world: &mut World, node: u64, step_ms: Millis) -> Vec<u64> {
    world.dead.extend((1..=world.cores.len() as u64).filter(|&other| other != node));
    let died = world.now;
    world.core(node).link_down(NodeId(1), true, died);
    let mut times = Vec::new();
    for _ in 0..60 {
        world.sent.clear();
        world.settle();
        if frames(world, node, 1).any(|frame| matches!(frame, PeerFrame::Consensus(_))) {
            times.push((world.now - died).get());
        }
        world.now += step_ms;
    }
    times
}

#[test]
fn servers_campaign_in_sequence_and_four_times_each() {
    for (node, times) in [(3, [0, 120, 240, 360]), (4, [30, 150, 270, 390]), (2, [60, 180, 300, 420])] {
        let mut world = World::led_by_first(4);
        assert_eq!(world.core(node).status().term, Term(2), "the order depends on it");
        assert_eq!(stands_after(&mut world, node, Millis(10)), times, "node {node}");
    }
}

#[test]
fn high_latency_slows_elections_and_spreads_campaigns() {
    let mut world = World::with_rounds();
    world.muted.insert(4);
    world.pass(Millis(1_300));
    // Three reports are acknowledged after a second and more, which is two round trips.
    let commit = world.core(4).applied();
    for number in world.reports(4).into_iter().take(3) {
        world.deliver(1, 4, PeerFrame::ReportAck { number, commit }.encode());
    }
    world.pass(TICK_MS);
    assert_eq!(world.core(4).status().slowness, 3);
    assert_eq!(stands_after(&mut world, 4, Millis(300)), [1_200, 6_000, 10_800, 15_600]);
}

#[test]
fn late_confirmations_extend_the_leaders_election_timeout() {
    let mut world = World::led_by_first(2);
    world.muted.insert(2);
    for ticket in 1..=3 {
        world.sent.clear();
        ask_barrier(&mut world, 1, ticket);
        world.skip(Millis(20));
        let answers: Vec<Bytes> = frames(&world, 2, 1).map(PeerFrame::encode).collect();
        world.pass(Millis(250));
        let now = world.now;
        for answer in answers {
            world.core(1).frame(NodeId(2), answer, now).unwrap();
        }
        world.settle();
    }
    assert_eq!(world.core(1).status().slowness, 2);
}

#[test]
fn no_election_stays_planned_when_a_leader_is_heard() {
    let mut world = World::led_by_first(3);
    let now = world.now;
    world.core(3).link_down(NodeId(1), true, now);
    world.settle();
    assert_eq!(world.core(3).leak_check(), [("planned elections", 1)]);
    world.link(1, 3, PEER_VERSION);
    world.settle();
    assert_eq!(world.core(3).status().leader, Some(NodeId(1)));
    assert_eq!(world.core(3).leak_check(), []);
}

#[test]
fn a_late_heartbeat_of_an_exited_leader_does_not_delay_the_election() {
    let mut world = World::led_by_first(3);
    world.sent.clear();
    world.pass(2 * TICK_MS);
    let last = [2, 3].map(|node| (node, frames(&world, 1, node).map(PeerFrame::encode).collect::<Vec<_>>()));
    world.dead.insert(1);
    let now = world.now;
    for (node, frames) in last {
        assert!(!frames.is_empty());
        world.core(node).link_down(NodeId(1), true, now);
        frames.into_iter().for_each(|frame| world.core(node).frame(NodeId(1), frame, now).unwrap());
    }
    world.pass(TICK_MS);
    assert!(world.core(2).is_leader() || world.core(3).is_leader());
}

#[test]
fn a_late_leadership_transfer_of_an_exited_leader_is_accepted() {
    let mut world = World::led_by_first(3);
    let now = world.now;
    world.sent.clear();
    world.muted.insert(1);
    // This node's own campaign is not due yet.
    world.core(1).replicator.transfer_leadership(NodeId(3));
    world.settle();
    let last: Vec<Bytes> = frames(&world, 1, 3).map(PeerFrame::encode).collect();
    world.dead.insert(1);
    world.core(3).link_down(NodeId(1), true, now);
    last.into_iter().for_each(|frame| world.core(3).frame(NodeId(1), frame, now).unwrap());
    world.settle();
    assert!(world.core(3).is_leader());
}

#[test]
fn a_snapshot_that_is_installed_after_the_leaders_death_does_not_make_it_the_leader_again() {
    let mut world = World::led_by_first(2);
    let (now, term) = (world.now, world.core(1).replicator.term());
    world.dead.insert(1);
    offer(&mut world, 500);
    world.core(2).link_down(NodeId(1), true, now);
    world.core(2).snapshot_fetched(LogIndex(500), state_at(500, term)).unwrap();
    world.settle();
    let status = world.core(2).status();
    assert_eq!((status.applied, status.leader), (LogIndex(500), None));
}

#[test]
fn a_leader_that_only_seemed_dead_is_followed_again_after_the_planned_elections() {
    let mut world = World::led_by_first(3);
    let now = world.now;
    world.core(3).link_down(NodeId(1), true, now);
    world.pass(Millis(600));
    assert_eq!(world.core(3).status().leader, Some(NodeId(1)));
}

#[test]
fn only_the_messages_of_the_dead_leaders_term_are_taken_for_its_last() {
    let mut world = World::led_by_first(3);
    let (now, core) = (world.now, world.core(3));
    let term = core.status().term;
    core.link_down(NodeId(2), false, now);
    core.link_down(NodeId(1), true, now);
    let is_late = |node, term| core.campaigns.is_from_dead_leader(node, term, view!(core));
    assert!(is_late(NodeId(1), term));
    assert!(!is_late(NodeId(1), Term(term.0 + 1)), "it has started again, and leads");
    assert!(!is_late(NodeId(2), term));
}

#[test]
fn a_leader_hands_over_to_a_voter_that_is_linked_and_answers() {
    for (is_linked, answers, next) in [(true, true, 2), (false, true, 3), (true, false, 3)] {
        let mut world = World::led_by_first(3);
        if !answers {
            world.dead.insert(2);
            world.pass(Millis(500));
        }
        if !is_linked {
            let now = world.now;
            world.core(1).link_down(NodeId(2), false, now);
        }
        assert!(world.core(1).hand_over());
        world.settle();
        assert!(world.core(next).is_leader(), "linked: {is_linked}, answers: {answers}");
    }
}

#[test]
fn a_leader_leaves_a_stuck_disk_only_if_a_majority_is_quicker() {
    for (stuck, hands_over) in [(&[1][..], true), (&[1, 2], false), (&[1, 2, 3], false)] {
        let mut world = World::led_by_first(3);
        world.stuck.extend(stuck);
        world.news.clear();
        world.ask_session(1);
        world.settle();
        world.pass(Millis(6_400));
        assert_eq!(world.news, []);
        world.pass(TICK_MS);
        assert_eq!(world.news.contains(&(1, CoreNotice::DiskStalled { for_ms: Millis(6_450) })), hands_over);
        assert_eq!(world.core(1).is_leader(), !hands_over);
    }
}

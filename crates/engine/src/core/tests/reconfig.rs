//! The leader completes a client's reconfig step by step, or abandons it (invariant 15).

use ostler_wire::Request;

use super::clients::write;
use super::*;

/// An ensemble whose leader has a client that may reconfigure it.
fn ensemble(nodes: u64) -> World {
    let mut world = World::led_by_first(nodes);
    let settings = Settings { reconfig_enabled: true, skip_acl: true, ..Settings::default() };
    world.core(1).role.tasks_mut().unwrap().propose(&Command::Configure(settings));
    world.ask_session(1);
    world.settle();
    world
}

/// Applies the client's reconfig with this sequence number and lets the leader check it. Joining servers get the given
/// role.
fn reconfig(world: &mut World, sequence: u64, joining: &[u64], role: &str, leaving: &str) {
    let joining: Vec<String> = joining.iter().map(|id| format!("server.{id}=h{id}:1:2:{role};3")).collect();
    let (joining, leaving) = (Some(joining.join(",").into()), Some(leaving.into()));
    write(world, 1, sequence, &Request::Reconfig { joining, leaving, new_members: None, config_id: -1 });
    world.settle();
    world.pass(TICK_MS);
}

/// Number of members, or `None` while a change is pending.
fn members(world: &mut World) -> Option<usize> {
    let state = world.core(1).replica.state().read();
    state.membership().pending.is_none().then(|| state.membership().members.len())
}

/// The voters and the learners.
fn nodes(world: &mut World) -> [Vec<u64>; 2] {
    let Nodes { voters, learners } = world.core(1).status().membership;
    [voters, learners].map(|nodes| nodes.iter().map(|node| node.0).collect())
}

/// Starts a server that is no member, with a link to the leader.
fn start_another(world: &mut World) {
    let founders = world.cores.len() as u64;
    let (core, inbox) = founded(&(1..=founders).collect(), founders + 1);
    world.cores.push(core);
    world.inboxes.push(inbox);
    world.link(1, founders + 1, PEER_VERSION);
}

#[test]
fn a_server_that_leaves_stops_serving_and_can_join_again() {
    let mut world = ensemble(3);
    reconfig(&mut world, 1, &[], "", "3");
    world.pass(Millis(200));
    assert_eq!((members(&mut world), nodes(&mut world)), (Some(2), [vec![1, 2], vec![]]));
    let removed: Vec<_> = world.news.iter().filter(|(_, news)| *news == CoreNotice::Removed).collect();
    assert_eq!(removed, [&(3, CoreNotice::Removed)]);
    let now = world.now;
    assert!(world.core(3).status().removed && !world.core(3).lease.holds_for_all(now));

    reconfig(&mut world, 2, &[3], "participant", "");
    world.pass(Millis(500));
    assert_eq!((members(&mut world), nodes(&mut world)), (Some(3), [vec![1, 2, 3], vec![]]));
    let now = world.now;
    assert!(!world.core(3).status().removed && world.core(3).lease.holds_for_all(now));
}

#[test]
fn a_dead_voter_leaves_before_a_live_one() {
    // A frozen process keeps its links.
    for (dead, live, is_frozen) in [(2, 3, false), (3, 2, false), (2, 3, true), (3, 2, true)] {
        let mut world = ensemble(5);
        world.dead.extend([dead, 5]);
        if !is_frozen {
            let now = world.now;
            [dead, 5].into_iter().for_each(|node| world.core(1).link_down(NodeId(node), true, now));
        }
        world.pass(Millis(3_500));
        reconfig(&mut world, 1, &[], "", &format!("{dead},{live}"));
        world.pass(Millis(500));
        let expected = (Some(3), [vec![1, 4, 5], vec![]]);
        assert_eq!((members(&mut world), nodes(&mut world)), expected, "server {dead}, frozen: {is_frozen}");
    }
}

#[test]
fn a_removal_that_is_applied_while_the_log_is_read_is_reported() {
    let (add, remove) = (0, 1);
    for (steps, is_removed) in
        [(&[(remove, 3)][..], true), (&[(remove, 2)], false), (&[(remove, 3), (add, 3)], false)]
    {
        let entry = |(index, &(step, node)): (u64, &(u8, u8))| LogEntry {
            term: Term(1),
            index: LogIndex(index),
            kind: EntryKind::Membership,
            data: vec![1, step, 0, 0, 0, 0, 0, 0, 0, node].into(),
        };
        let entries: Vec<LogEntry> = (2..).zip(steps).map(entry).collect();
        let recovered = Recovered { applied: (1 + entries.len() as u64, 1), ..Recovered::default() };
        let (mut core, _) = replayed(&(1..=3).collect(), 3, &entries, recovered);
        let is_notice = |effect: &CoreEffect| matches!(effect, CoreEffect::Notice(CoreNotice::Removed));
        assert_eq!(
            [core.take_effects().iter().any(is_notice), core.status().removed],
            [is_removed; 2],
            "{steps:?}"
        );
    }
}

#[test]
fn a_server_that_starts_as_no_member_does_not_count_as_cut_off_until_it_has_joined() {
    let mut world = ensemble(3);
    start_another(&mut world);
    let later = world.now + Millis(60_000);
    assert!(
        !world.core(4).lease.is_cut_off(MonoTime::ZERO, later),
        "it would serve its old state read-only for ever"
    );
    reconfig(&mut world, 1, &[4], "participant", "");
    world.pass(Millis(500));
    assert!(world.core(4).lease.is_cut_off(MonoTime::ZERO, later));
}

#[test]
fn the_steps_of_a_change_follow_each_other_without_a_pause() {
    let mut world = ensemble(4);
    reconfig(&mut world, 1, &[], "", "3,4");
    // The end of the change is proposed in the leader's next iteration.
    world.settle();
    assert_eq!((members(&mut world), nodes(&mut world)), (Some(2), [vec![1, 2], vec![]]));
}

#[test]
fn a_server_that_is_far_behind_gets_its_vote_when_it_has_caught_up() {
    let mut world = ensemble(2);
    start_another(&mut world);
    reconfig(&mut world, 1, &[3], "observer", "");
    world.pass(Millis(200));
    assert_eq!(members(&mut world), Some(3));
    world.dead.insert(3);
    world.core(1).replicator.propose(vec![Bytes::new(); 1_024]).unwrap();
    reconfig(&mut world, 2, &[3], "participant", "");
    world.pass(Millis(200));
    assert_eq!((members(&mut world), nodes(&mut world)), (None, [vec![1, 2], vec![3]]));
    world.dead.clear();
    world.pass(Millis(300));
    assert_eq!((members(&mut world), nodes(&mut world)), (Some(3), [vec![1, 2, 3], vec![]]));
}

#[test]
fn a_change_whose_voters_are_not_there_is_refused_but_not_by_a_leader_of_less_than_two_seconds() {
    let mut world = ensemble(2);
    let since = world.core(1).status().leading_since.unwrap();
    reconfig(&mut world, 1, &[3, 4], "participant", "");
    world.pass(since + Millis(1_950) - world.now);
    assert_eq!(members(&mut world), None);
    world.pass(Millis(150));
    assert_eq!(members(&mut world), Some(2));
}

#[test]
fn a_change_waits_five_seconds_for_all_its_servers_and_half_a_minute_for_most() {
    for (joining, patience_ms, expected) in [(&[3][..], 5_000, 3), (&[3, 4], 30_000, 2)] {
        let mut world = ensemble(2);
        // The server announces itself once and never connects.
        let now = world.now;
        world.core(1).unauthenticated_peer(3.into(), now);
        reconfig(&mut world, 1, joining, "participant", "");
        world.skip(Millis(patience_ms - 210));
        world.pass(Millis(150));
        assert_eq!(members(&mut world), None, "{joining:?}");
        world.pass(Millis(200));
        assert_eq!(members(&mut world), Some(expected), "{joining:?}");
    }
}

#[test]
fn a_change_of_several_steps_waits_once_for_a_running_server_and_never_for_a_stopped_one() {
    for (is_running, takes_ms) in [(false, 0), (true, 5_000)] {
        let mut world = ensemble(5);
        let announce = |world: &mut World| {
            let now = world.now;
            is_running.then(|| world.core(1).unauthenticated_peer(6.into(), now))
        };
        announce(&mut world);
        reconfig(&mut world, 1, &[6], "participant", "4,5");
        for _ in 0..takes_ms / 500 {
            assert_eq!(members(&mut world), None);
            announce(&mut world);
            world.pass(Millis(500));
        }
        world.pass(Millis(100));
        assert_eq!(members(&mut world), Some(4), "running: {is_running}");
    }
}

#[test]
fn an_uninitialized_server_joins_if_it_was_heard_within_five_seconds() {
    for (ago_ms, learners) in [(4_900, vec![3]), (5_100, vec![])] {
        let mut world = ensemble(2);
        world.dead.insert(3);
        let now = world.now;
        world.core(1).uninitialized_peer(3.into(), NodeId(3), now);
        world.skip(Millis(ago_ms) - TICK_MS);
        reconfig(&mut world, 1, &[3], "participant", "");
        assert_eq!(nodes(&mut world), [vec![1, 2], learners], "{ago_ms} ms ago");
    }
}

#[test]
fn unauthenticated_peers_fill_the_table_only_until_they_expire() {
    for (ago_ms, expected) in [(4_000, Some(2)), (6_000, None)] {
        let mut world = ensemble(2);
        let now = world.now;
        for id in 1_000..1_254 {
            world.core(1).unauthenticated_peer(ServerId::new(id).unwrap(), now);
        }
        world.skip(Millis(ago_ms));
        // Four of six voters are needed.
        for id in [3, 4] {
            world.core(1).unauthenticated_peer(id.into(), now + Millis(ago_ms));
        }
        reconfig(&mut world, 1, &[3, 4, 5, 6], "participant", "");
        world.pass(Millis(100));
        assert_eq!(members(&mut world), expected, "{ago_ms} ms ago");
    }
}

#[test]
fn a_step_that_is_not_applied_is_proposed_again_after_two_seconds() {
    let mut world = ensemble(2);
    reconfig(&mut world, 1, &[3], "participant", "");
    let (before, now) = (world.core(1).applied(), world.now);
    world.stuck.insert(2);
    world.dead.insert(3);
    world.core(1).uninitialized_peer(3.into(), NodeId(3), now);
    for (ms, entries) in [(1_950, 1), (200, 2)] {
        world.pass(Millis(ms));
        assert_eq!(world.core(1).status().last.0 - before.0, entries);
    }
}

#[test]
fn no_voter_leaves_while_the_others_would_have_no_majority() {
    let mut world = ensemble(3);
    // The change waits for an observer that never joins. Meanwhile server 3 disconnects.
    let now = world.now;
    world.core(1).unauthenticated_peer(4.into(), now);
    reconfig(&mut world, 1, &[4], "observer", "2");
    world.dead.insert(3);
    let now = world.now;
    world.core(1).link_down(NodeId(3), true, now);
    world.skip(Millis(6_000));
    world.pass(Millis(200));
    assert_eq!(nodes(&mut world), [vec![1, 2, 3], vec![]]);
    world.dead.clear();
    world.link(1, 3, PEER_VERSION);
    world.pass(Millis(300));
    assert_eq!(nodes(&mut world)[0], [1, 3]);
}

#[test]
fn the_only_member_stays_one_unless_it_is_configured_to_stand_alone() {
    // The first command registers the server's boot.
    for (is_standalone, expected, commands) in [(false, 1, 1), (true, 0, 2)] {
        let mut world = World::new(1);
        let own = world.core(1).replica.state().read().membership().members[&Slot(1)].clone();
        world.core(1).settings.own_members = [(1.into(), own)].into();
        world.core(1).settings.is_standalone = is_standalone;
        world.pass(Millis(100));
        assert_eq!((members(&mut world), world.core(1).status().commits), (Some(expected), commands));
    }
}

#[test]
fn a_leader_that_is_to_leave_hands_over_first() {
    let mut world = ensemble(3);
    reconfig(&mut world, 1, &[], "", "1");
    world.pass(Millis(200));
    assert!(world.core(2).is_leader() || world.core(3).is_leader());
    assert_eq!(world.core(2).status().membership.voters, [2, 3].map(NodeId));
}

#[test]
fn the_end_of_a_change_is_proposed_once_while_the_log_is_slow() {
    // One needs no step and is finished, and the other is refused.
    for joining in [&[2][..], &[3, 4]] {
        let mut world = ensemble(2);
        world.behind.insert(1);
        reconfig(&mut world, 1, joining, "participant", "");
        let before = world.core(1).status().last;
        world.stuck.insert(2);
        world.behind.clear();
        world.skip(Millis(2_000));
        world.pass(Millis(300));
        assert_eq!(world.core(1).status().last.0 - before.0, 1, "{joining:?}");
    }
}

#[test]
fn a_change_right_after_an_abandoned_one_has_its_own_timeout() {
    let mut world = ensemble(2);
    for sequence in [1, 2] {
        let now = world.now;
        world.core(1).unauthenticated_peer(3.into(), now);
        reconfig(&mut world, sequence, &[3, 4], "participant", "");
        world.pass(Millis(200));
        assert_eq!(members(&mut world), None, "change {sequence}");
        // The leader abandons the change, and proposes that in its next iteration.
        world.now += Millis(31_000);
        let now = world.now;
        world.core(1).advance(now, now.get() as i64).unwrap();
    }
    world.settle();
    assert_eq!(members(&mut world), Some(2));
}

#[test]
fn a_server_that_is_to_stand_alone_abandons_the_change_that_it_finds() {
    let mut world = ensemble(1);
    reconfig(&mut world, 1, &[2], "participant", "");
    assert_eq!(members(&mut world), None);
    world.core(1).settings.is_standalone = true;
    world.core(1).replicator.leader_exited();
    world.core(1).replicator.campaign();
    world.pass(Millis(100));
    assert_eq!(members(&mut world), Some(0));
}

#[test]
fn an_initialized_server_is_not_mistaken_for_its_former_empty_disk() {
    let mut world = ensemble(2);
    world.dead.extend([3, 4]);
    let now = world.now;
    world.core(1).uninitialized_peer(3.into(), NodeId(4), now);
    world.core(1).link_up(NodeId(3), 3.into(), PEER_VERSION, now);
    world.core(1).link_down(NodeId(3), false, now);
    reconfig(&mut world, 1, &[3], "participant", "");
    assert_eq!((members(&mut world), nodes(&mut world)), (Some(3), [vec![1, 2], vec![]]));
}

#[test]
fn a_disk_is_not_replaced_within_five_seconds_of_its_disconnect() {
    let mut world = World::led_by_first(3);
    world.skip(Millis(10_000));
    world.dead.extend([3, 4]);
    let now = world.now;
    world.core(1).link_down(NodeId(3), true, now);
    for (ms, voters) in [(4_800, &[1, 2, 3][..]), (200, &[1, 2])] {
        world.skip(Millis(ms));
        let now = world.now;
        world.core(1).uninitialized_peer(3.into(), NodeId(4), now);
        world.pass(Millis(100));
        assert_eq!(nodes(&mut world)[0], voters);
    }
}

/// The lines of these servers.
fn lines(ids: &[u8]) -> ostler_tree::ServerLines {
    ids.iter().map(|&id| (id.into(), ServerSpec::parse(&format!("h{id}:1:2;3")).unwrap())).collect()
}

/// Lets two seconds pass in which these nodes announce edited lines.
fn pass_edited(world: &mut World, nodes: &[u64], ids: &[u8]) {
    for _ in 0..4 {
        let now = world.now;
        nodes.iter().for_each(|&node| world.core(node).announce_edited_lines(&lines(ids), now));
        world.pass(Millis(500));
    }
}

fn feature_level(world: &mut World) -> u32 {
    world.core(1).replica.state().read().settings().feature_level
}

#[test]
fn the_members_follow_the_edited_lines_of_a_majority() {
    let mut world = World::led_by_first(5);
    pass_edited(&mut world, &[2, 3], &[1, 2, 3, 4]);
    assert_eq!((members(&mut world), feature_level(&mut world)), (Some(5), 1));
    pass_edited(&mut world, &[2, 3, 4], &[1, 2, 3, 4]);
    assert_eq!((members(&mut world), nodes(&mut world)), (Some(4), [vec![1, 2, 3, 4], vec![]]));
    assert_eq!(feature_level(&mut world), Settings::EDITED_LINES);
}

#[test]
fn edited_lines_wait_for_their_servers_and_need_reconfig_off() {
    let mut world = World::led_by_first(3);
    pass_edited(&mut world, &[1, 2], &[1, 2, 4, 5]);
    assert_eq!(feature_level(&mut world), 1, "half of the new voters are missing");
    pass_edited(&mut world, &[1, 2], &[1, 2]);
    assert_eq!(members(&mut world), Some(2));

    let mut world = ensemble(3);
    pass_edited(&mut world, &[1, 2], &[1, 2]);
    assert_eq!(members(&mut world), Some(3));
}

#[test]
fn a_leader_that_the_new_servers_do_not_know_hands_over_whatever_its_priority() {
    let mut world = World::led_by_first(3);
    world.core(1).settings.placement.priority = 9;
    world.pass(Millis(3_000));
    pass_edited(&mut world, &[2, 3], &[1, 2, 3, 4, 5, 6, 7]);
    assert!(world.core(1).is_leader(), "the new servers would contact it");
    (0..15).for_each(|_| pass_edited(&mut world, &[2, 3], &[2, 3, 4, 5, 6]));
    let transfers = world.news.iter().filter(|(_, news)| matches!(news, CoreNotice::Transferred { .. }));
    assert_eq!(transfers.map(|(from, _)| *from).collect::<Vec<_>>(), [1]);
}

#[test]
fn unedited_lines_count_only_for_the_same_edit_of_another_voter() {
    let mut world = World::led_by_first(5);
    let counts = |world: &mut World, ids: &[u8]| {
        let now = world.now;
        world.core(3).is_edit_of_another_voter(3.into(), &lines(ids), now)
    };
    pass_edited(&mut world, &[3], &[1, 2, 3]);
    assert!(!counts(&mut world, &[1, 2, 3]));
    pass_edited(&mut world, &[1], &[1, 2, 3]);
    assert!(counts(&mut world, &[1, 2, 3]) && !counts(&mut world, &[1, 2, 3, 4]));
    pass_edited(&mut world, &[1], &[1, 2, 3, 4, 5]);
    assert!(!counts(&mut world, &[1, 2, 3, 4, 5]), "these are the members");
}

#[test]
fn observers_count_for_no_majority_of_edited_lines() {
    let mut world = ensemble(5);
    reconfig(&mut world, 1, &[4, 5], "observer", "");
    world.core(1).role.tasks_mut().unwrap().propose(&Command::Configure(Settings::default()));
    pass_edited(&mut world, &[3, 4, 5], &[1, 3, 4, 5]);
    assert_eq!(nodes(&mut world), [vec![1, 2, 3], vec![4, 5]]);
    pass_edited(&mut world, &[1, 3], &[1, 3, 4, 5]);
    assert_eq!(nodes(&mut world)[0], [1, 3, 4, 5]);
}

#[test]
fn the_edit_of_a_server_that_has_restarted_again_does_not_count() {
    let mut world = World::led_by_first(3);
    pass_edited(&mut world, &[2], &[1, 2]);
    world.restart(2);
    pass_edited(&mut world, &[1], &[1, 2]);
    assert_eq!(members(&mut world), Some(3));
}

fn pass_prospective(world: &mut World, node: u64) {
    for _ in 0..4 {
        world.core(node).announce_prospective((node as u8).into());
        world.pass(Millis(500));
    }
}

#[test]
fn a_prospective_member_serves_as_a_learner_until_it_is_silent_or_removed() {
    let mut world = ensemble(3);
    start_another(&mut world);
    pass_prospective(&mut world, 4);
    assert_eq!((members(&mut world), nodes(&mut world)), (Some(3), [vec![1, 2, 3], vec![4]]));
    assert!(world.core(4).is_serving());
    reconfig(&mut world, 1, &[4], "participant", "");
    world.pass(Millis(500));
    assert_eq!(nodes(&mut world), [vec![1, 2, 3, 4], vec![]]);
    reconfig(&mut world, 2, &[], "", "4");
    world.pass(Millis(500));
    assert_eq!(nodes(&mut world), [vec![1, 2, 3], vec![]]);

    pass_prospective(&mut world, 4);
    assert_eq!(nodes(&mut world)[1], [4]);
    world.pass(Millis(31_000));
    assert_eq!(nodes(&mut world), [vec![1, 2, 3], vec![]]);
}

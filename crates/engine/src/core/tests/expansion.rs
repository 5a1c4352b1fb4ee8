//! A single server whose lines list other voters serves only with a majority of them (decision 26).

use super::*;
use crate::Expansion;

/// Restarts a single server that has a session with the lines of servers 1 to `listed`.
fn restarted_with(listed: u8, adopts_all_lines: bool) -> World {
    let mut world = World::led_by_first(1);
    world.ask_session(1);
    world.settle();
    restart_with(&mut world, &Vec::from_iter(1..=listed), adopts_all_lines);
    world
}

fn restart_with(world: &mut World, listed: &[u8], adopts_all_lines: bool) {
    (world.cores[0], world.inboxes[0]) = recovered(&[1].into(), 1, world.disks[&1].clone());
    let member = |&id: &u8| {
        let spec = ServerSpec::parse(&format!("h{id}:1:2;3")).unwrap();
        (id.into(), Member { node: (id == 1).then_some(NodeId(1)), spec })
    };
    let now = world.now;
    let core = world.core(1);
    core.expansion = crate::core::expansion::ExpansionProgress::new(now);
    // The frontend has no connections, so it holds back no expiry.
    core.reports.heard(FrontendId(0), Vec::new(), MonoTime::MAX, None);
    core.settings.own_members = listed.iter().map(member).collect();
    core.settings.adopts_all_lines = adopts_all_lines;
}

/// Starts the next server, which joins the cluster of server 1.
fn start_next(world: &mut World) {
    let id = world.cores.len() as u64 + 1;
    let (core, inbox) = founded(&[1].into(), id);
    world.cores.push(core);
    world.inboxes.push(inbox);
    (1..id).for_each(|other| world.link(other, id, PEER_VERSION));
}

/// Lets time pass. A new learner gets a copy of the leader's log, in place of the snapshot that it needs.
fn pass(world: &mut World, ms: Millis) {
    for _ in 0..ms.get() / TICK_MS.get() {
        world.pass(TICK_MS);
        for NodeId(id) in world.core(1).status().membership.learners {
            if world.core(id).applied() == LogIndex(1) && !world.dead.contains(&id) {
                let (at, log) = (id as usize - 1, world.disks[&1].clone());
                (world.cores[at], world.inboxes[at]) = recovered(&[1].into(), id, log);
                world.link(1, id, PEER_VERSION);
            }
        }
    }
}

fn serving(world: &World) -> Vec<bool> {
    let serves = |core: &Core| {
        assert_eq!(core.is_serving(), core.lease.holds_for_all(world.now));
        assert_eq!(core.is_serving(), core.status().serving);
        assert!(!core.lease.is_cut_off(MonoTime::ZERO, world.now) || core.status().expansion.is_none());
        core.is_serving()
    };
    world.cores.iter().map(serves).collect()
}

#[test]
fn no_server_serves_before_a_majority_has_joined_and_sessions_wait_for_that() {
    for listed in 2..=6 {
        let mut world = restarted_with(listed, true);
        for running in 1..=listed / 2 {
            pass(&mut world, Millis(6_000));
            assert!(!serving(&world).contains(&true), "{running} of {listed}");
            let status = world.core(1).status();
            assert!(matches!(status.expansion, Some(Expansion::Waiting { .. })));
            assert_eq!(status.membership.voters, [NodeId(1)], "it can still go back");
            start_next(&mut world);
        }
        // Almost the session's timeout.
        pass(&mut world, Millis(3_500));
        assert!(!serving(&world).contains(&false), "{listed}");
        assert_eq!((world.sessions(1), world.core(1).status().expansion), (1, None));
        pass(&mut world, Millis(3_000));
        assert_eq!(world.sessions(1), 0);
    }
}

#[test]
fn a_server_that_has_not_answered_counts_for_no_majority() {
    let mut world = restarted_with(3, true);
    start_next(&mut world);
    world.dead.insert(2);
    pass(&mut world, Millis(3_000));
    assert_eq!(world.core(1).status().membership.learners, [NodeId(2)]);
    assert_eq!(serving(&world), [false, false]);
}

#[test]
fn a_listed_voter_of_another_cluster_prevents_service_and_admissions_until_it_is_empty() {
    for adopts_all_lines in [true, false] {
        let mut world = restarted_with(3, adopts_all_lines);
        start_next(&mut world);
        let now = world.now;
        world.core(1).peer_in_other_cluster(3.into(), false, now);
        pass(&mut world, Millis(20_000));
        let status = world.core(1).status();
        assert_eq!(status.expansion, Some(Expansion::OtherCluster(vec![3.into()])));
        assert_eq!((status.membership.learners, serving(&world)), (vec![], vec![false, false]));
        world.core(1).peer_without_cluster(3.into());
        pass(&mut world, Millis(3_000));
        assert_eq!(serving(&world), [true, adopts_all_lines]);
    }
}

#[test]
fn another_leader_stops_a_server_that_serves_alone_but_no_majority() {
    for (has_majority, has_leader, serves) in [(false, false, true), (false, true, false), (true, true, true)]
    {
        let mut world = restarted_with(3, has_majority);
        start_next(&mut world);
        pass(&mut world, Millis(3_000));
        let now = world.now;
        world.core(1).peer_in_other_cluster(3.into(), has_leader, now);
        assert_eq!(serving(&world)[0], serves);
        pass(&mut world, Millis(20_000));
        assert_eq!(serving(&world)[0], serves);
        world.core(1).peer_without_cluster(3.into());
        pass(&mut world, Millis(200));
        assert!(serving(&world)[0]);
    }
}

#[test]
fn corrected_lines_replace_the_adopted_ones_with_and_without_reconfig() {
    for (reconfig_enabled, corrected) in [(false, &[1][..]), (true, &[1]), (false, &[1, 2]), (true, &[1, 2])]
    {
        let mut world = restarted_with(5, true);
        pass(&mut world, Millis(2_000));
        restart_with(&mut world, corrected, !reconfig_enabled);
        world.core(1).settings.replicated.reconfig_enabled = reconfig_enabled;
        corrected[1..].iter().for_each(|_| start_next(&mut world));
        pass(&mut world, Millis(3_000));
        assert!(!serving(&world).contains(&false), "{corrected:?}");
        assert_eq!(world.core(1).replica.state().read().membership().members.len(), corrected.len());
    }
}

#[test]
fn a_correction_that_was_interrupted_counts_only_if_the_file_still_has_it() {
    for (listed, serves) in [(&[1][..], true), (&[1, 2, 3], false), (&[1, 2], false)] {
        let mut world = restarted_with(3, true);
        pass(&mut world, Millis(2_000));
        restart_with(&mut world, &[1], true);
        let members = |world: &mut World| world.core(1).replica.state().read().membership().clone();
        world.settle();
        while members(&mut world).members.len() > 1 {
            world.pass(TICK_MS);
        }
        // The entry that finishes the change never reaches the disk.
        let disk = world.disks.get_mut(&1).unwrap();
        disk.entries.pop();
        disk.hard_state.commit = disk.hard_state.commit.min(disk.entries.last().unwrap().index.0);
        restart_with(&mut world, listed, true);
        let state = founded(&[1].into(), 1).0.replica.state().clone();
        crate::replay(&state, &world.disks[&1].entries).unwrap();
        assert!(state.read().membership().pending_lines().is_some());
        pass(&mut world, Millis(3_000));
        assert_eq!(serving(&world), [serves], "{listed:?}");
        assert_eq!(members(&mut world).members.len(), if serves { 1 } else { 3 }, "{listed:?}");
    }
}

#[test]
fn a_single_server_that_is_listed_as_an_observer_does_not_serve() {
    for adopts_all_lines in [true, false] {
        let mut world = restarted_with(3, adopts_all_lines);
        let own = world.core(1).settings.own_members.get_mut(&1.into()).unwrap();
        own.spec.role = ostler_types::member::Role::Observer;
        pass(&mut world, Millis(3_000));
        assert_eq!(
            (serving(&world), world.core(1).status().expansion),
            (vec![false], Some(Expansion::Observer))
        );
    }
}

#[test]
fn a_server_that_is_standalone_again_forgets_the_members_that_never_joined() {
    let mut world = restarted_with(3, true);
    world.pass(Millis(2_000));
    restart_with(&mut world, &[], true);
    world.core(1).settings.is_standalone = true;
    world.pass(Millis(200));
    assert_eq!(serving(&world), [true]);
    assert_eq!(world.core(1).replica.state().read().membership().config_text(), "");
}

#[test]
fn an_old_copy_remains_one_when_the_server_that_showed_it_is_emptied() {
    let mut world = restarted_with(3, false);
    pass(&mut world, Millis(3_000));
    let now = world.now;
    world.core(1).record_conflict(2.into(), crate::identity::Conflict::NewerMembership, now);
    world.core(1).peer_in_other_cluster(2.into(), true, now);
    world.core(1).peer_without_cluster(2.into());
    pass(&mut world, Millis(3_000));
    assert_eq!(world.core(1).status().expansion, Some(Expansion::Outdated(vec![2.into()])));
}

#[test]
fn a_copy_of_the_only_member_takes_the_address_in_its_file() {
    let mut world = restarted_with(1, true);
    let line = ServerSpec::parse("lab:1:2;3").unwrap();
    let settings = &mut world.core(1).settings;
    settings.replicated.reconfig_enabled = true;
    let book = crate::address_book::AddressBook::new(
        1.into(),
        [(1.into(), line.clone())].into(),
        Default::default(),
    );
    settings.address_book = Some(Arc::new(book.into()));
    pass(&mut world, Millis(3_000));
    assert_eq!(world.core(1).replica.state().read().membership().lines(), [(1.into(), line)].into());
    assert_eq!(serving(&world), [true]);
}

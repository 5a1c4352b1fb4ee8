//! Feature levels while servers of two releases run together.

use super::*;
use crate::peer::{ANY_ID_VERSION, CERTIFICATES_VERSION, EVIDENCE_VERSION, LARGE_REMOVALS_VERSION};

fn levels(world: &mut World) -> [u32; 3] {
    [1, 2, 3].map(|node| world.core(node).replica.state().read().settings().feature_level)
}

fn link(world: &mut World, node: u64, version: u16) {
    let now = world.now;
    for other in (1..=3).filter(|&other| other != node) {
        world.core(other).link_up(NodeId(node), (node as u8).into(), version, now);
    }
}

#[test]
fn a_feature_is_used_when_the_last_server_knows_it() {
    let mut world = World::new(3);
    for core in &mut world.cores {
        core.settings.replicated.feature_level = Settings::KEEPER;
    }
    link(&mut world, 3, CERTIFICATES_VERSION - 1);
    world.core(1).replicator.campaign();
    world.pass(Millis(500));
    assert_eq!(levels(&mut world), [1; 3], "server 3 has the older release");

    // It is stopped for its upgrade.
    let now = world.now;
    world.dead.insert(3);
    for other in 1..=2 {
        world.core(other).link_down(NodeId(3), true, now);
    }
    world.pass(Millis(4_000));
    assert_eq!(levels(&mut world)[..2], [1; 2], "it may come back as it was");
    let missing = crate::MissingLevels { levels: vec![Settings::KEEPER], servers: vec![3.into()] };
    assert_eq!(world.core(1).settings.ensemble.service().missing_levels, Some(missing));

    world.dead.remove(&3);
    link(&mut world, 3, PEER_VERSION);
    world.pass(Millis(1_000));
    assert_eq!(levels(&mut world), [Settings::KEEPER; 3]);

    // The level cannot be lowered once it is in the log.
    link(&mut world, 2, CERTIFICATES_VERSION - 1);
    world.core(3).replicator.campaign();
    world.pass(Millis(1_000));
    assert_eq!(levels(&mut world), [Settings::KEEPER; 3]);
}

#[test]
fn the_level_is_the_one_that_the_oldest_server_knows() {
    let mut world = World::new(3);
    for core in &mut world.cores {
        core.settings.replicated.feature_level = Settings::EXPIRY_EVIDENCE;
    }
    link(&mut world, 3, LARGE_REMOVALS_VERSION - 1);
    world.core(1).replicator.campaign();
    world.pass(Millis(500));
    assert_eq!(levels(&mut world), [Settings::KEEPER; 3]);
    link(&mut world, 3, LARGE_REMOVALS_VERSION);
    world.pass(Millis(1_000));
    assert_eq!(levels(&mut world), [Settings::LARGE_REMOVALS; 3]);
    link(&mut world, 3, EVIDENCE_VERSION);
    world.pass(Millis(1_000));
    assert_eq!(levels(&mut world), [Settings::EXPIRY_EVIDENCE; 3]);
}

#[test]
fn only_frequent_scans_for_ttl_znodes_end_the_way_back_to_the_previous_release() {
    for (has_ttl, interval_ms, level) in
        [(true, 1, Settings::PRECISE_AGES), (true, 100, Settings::TENANTS), (false, 1, Settings::TENANTS)]
    {
        let mut world = World::new(3);
        for core in &mut world.cores {
            core.settings.replicated.feature_level = Settings::NEWEST_LEVEL;
            core.settings.replicated.extended_types_enabled = has_ttl;
            core.settings.cleaner.interval_ms = Millis(interval_ms);
        }
        link(&mut world, 3, crate::peer::PRECISE_AGES_VERSION - 1);
        world.core(1).replicator.campaign();
        world.pass(Millis(500));
        assert_eq!(levels(&mut world), [Settings::TENANTS; 3]);
        link(&mut world, 3, crate::peer::PRECISE_AGES_VERSION);
        world.pass(Millis(1_000));
        assert_eq!(levels(&mut world), [level; 3]);
    }
}

fn with_newest_level() -> World {
    let mut world = World::new(3);
    for core in &mut world.cores {
        core.settings.replicated.feature_level = Settings::NEWEST_LEVEL;
    }
    world.core(1).replicator.campaign();
    world.pass(Millis(500));
    assert_eq!(levels(&mut world), [Settings::TENANTS; 3]);
    world
}

#[test]
fn a_high_counter_raises_the_level_once_every_server_supports_it() {
    use ostler_tree::{Command, Operation, RestoreStep};
    use ostler_types::{AuthId, Generation, Sequence, WriteId};

    for has_old_server in [false, true] {
        let mut world = with_newest_level();
        link(&mut world, 3, crate::peer::BOUNDED_COUNTERS_VERSION - u16::from(has_old_server));
        world.ask_session(1);
        world.pass(Millis(500));
        for core in &world.cores {
            let mut state = core.replica.state().write();
            let operation = Operation::RestoreStep(RestoreStep::Count { path: "/", next: 2_000_000_000 });
            let (session, _) = state.sessions().next().unwrap();
            let id = WriteId { session, generation: Generation(1), sequence: Sequence(1) };
            state.apply(&Command::Write { id, auth: &[AuthId::new("super", "")], operation }, None);
        }
        world.ask_session(2);
        world.pass(Millis(500));
        if has_old_server {
            assert_eq!(levels(&mut world), [Settings::TENANTS; 3]);
            link(&mut world, 3, PEER_VERSION);
            world.pass(Millis(500));
        }
        assert_eq!(levels(&mut world), [Settings::BOUNDED_COUNTERS; 3]);
    }
}

#[test]
fn counters_are_bounded_ahead_of_a_subtree_restore() {
    // The length, the kind and the version of the command.
    const RESTORE: [u8; 9] = [0, 0, 0, 5, 22, 0, 0, 0, 1];
    let mut world = with_newest_level();
    let core = world.core(1);
    core.proposer.batch_mut().append(&RESTORE);
    core.bound_counters();
    let [configure, restore] = core.proposer.batch_mut().take(usize::MAX, 0, None).try_into().unwrap();
    assert!(configure.ends_with(&Settings::BOUNDED_COUNTERS.to_be_bytes()) && restore.ends_with(&RESTORE));
}

#[test]
fn any_server_id_may_be_used_while_every_member_knows_such_ids() {
    let mut world = World::led_by_first(3);
    for (version, is_known) in [(ANY_ID_VERSION - 1, false), (ANY_ID_VERSION, true)] {
        link(&mut world, 3, version);
        assert_eq!(world.core(2).settings.ensemble.is_any_id_known(), is_known, "version {version}");
    }
}

#[test]
fn a_link_that_allows_nothing_new_writes_nothing_into_the_log() {
    let mut world = World::led_by_first(3);
    let before = world.core(1).applied();
    link(&mut world, 3, PEER_VERSION);
    world.pass(Millis(100));
    assert_eq!(world.core(1).applied(), before);
}

#[test]
fn a_leader_of_release_0_4_gets_handshakes_without_tickets() {
    for (version, has_tickets) in [(8, false), (PEER_VERSION, true)] {
        let mut world = World::led_by_first(3);
        world.link(1, 2, version);
        world.ask_session(2);
        world.settle();
        let tickets = world.sent.iter().filter_map(|(.., frame)| match frame {
            PeerFrame::Forward { tickets, .. } => Some(!tickets.is_empty()),
            _ => None,
        });
        assert_eq!((tickets.collect(), world.sessions(2)), (vec![has_tickets], 1));
    }
}

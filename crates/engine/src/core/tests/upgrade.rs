//! The feature level that a leader logs.

use super::*;

fn levels(world: &mut World) -> [u32; 3] {
    [1, 2, 3].map(|node| world.core(node).replica.state().read().settings().feature_level)
}

#[test]
fn a_feature_is_used_once_every_member_has_been_linked() {
    let mut world = World::new(3);
    for core in &mut world.cores {
        core.settings.replicated.feature_level = Settings::KEEPER;
    }
    world.forget_third();
    world.core(1).replicator.campaign();
    world.pass(Millis(4_500));
    assert_eq!(levels(&mut world), [1; 3]);
    let missing = crate::MissingLevels { levels: vec![Settings::KEEPER], servers: vec![3.into()] };
    assert_eq!(world.core(1).settings.ensemble.service().missing_levels, Some(missing));

    world.dead.remove(&3);
    world.link(1, 3, PEER_VERSION);
    world.pass(Millis(1_000));
    assert_eq!(levels(&mut world), [Settings::KEEPER; 3]);
}

#[test]
fn only_frequent_scans_for_ttl_znodes_need_precise_ages() {
    for (has_ttl, interval_ms, level) in
        [(true, 1, Settings::PRECISE_AGES), (true, 100, Settings::TENANTS), (false, 1, Settings::TENANTS)]
    {
        let mut world = World::new(3);
        for core in &mut world.cores {
            core.settings.replicated.feature_level = Settings::NEWEST_LEVEL;
            core.settings.replicated.extended_types_enabled = has_ttl;
            core.settings.cleaner.interval_ms = Millis(interval_ms);
        }
        world.core(1).replicator.campaign();
        world.pass(Millis(500));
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
fn a_high_counter_raises_the_level() {
    use ostler_tree::{Command, Operation, RestoreStep};
    use ostler_types::{AuthId, Generation, Sequence, WriteId};

    let mut world = with_newest_level();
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
    assert_eq!(levels(&mut world), [Settings::BOUNDED_COUNTERS; 3]);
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
fn a_link_that_allows_nothing_new_writes_nothing_into_the_log() {
    let mut world = World::led_by_first(3);
    let before = world.core(1).applied();
    world.link(1, 3, PEER_VERSION);
    world.pass(Millis(100));
    assert_eq!(world.core(1).applied(), before);
}

#[test]
fn a_handshake_is_forwarded_with_a_ticket() {
    let mut world = World::led_by_first(3);
    world.ask_session(2);
    world.settle();
    let tickets = world.sent.iter().filter_map(|(.., frame)| match frame {
        PeerFrame::Forward { tickets, .. } => Some(!tickets.is_empty()),
        _ => None,
    });
    assert_eq!((tickets.collect(), world.sessions(2)), (vec![true], 1));
}

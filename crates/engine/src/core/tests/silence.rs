//! The silence that ends a session, across stalls, restarts and elections (decision 3). Sessions have a timeout of 4 s.

use ostler_types::NodeId;
use ostler_types::time::Millis;

use super::{FrontendId, FrontendRequests, TICK_MS, World};

fn with_session_on(node: u64) -> World {
    let mut world = World::led_by_first(3);
    world.ask_session(node);
    world.settle();
    world
}

/// Lets time pass while the frontends report, with activity of the session on `active`.
fn listen(world: &mut World, ms: Millis, active: Option<u64>) {
    for _ in 0..ms.get() / TICK_MS.get() {
        for node in (1..=3).filter(|node| !world.dead.contains(node)).collect::<Vec<_>>() {
            let now = world.now;
            let session =
                world.core(node).replica.state().read().sessions().next().map(|(session, _)| (session, now));
            let requests = FrontendRequests {
                frontend: FrontendId(0),
                commands: Default::default(),
                handshakes: vec![],
                touches: session.filter(|_| active == Some(node)).into_iter().collect(),
                heard_through: now,
                barrier: None,
                installs: 0,
            };
            world.core(node).receive(requests, now);
        }
        world.pass(TICK_MS);
    }
}

/// Moves the leadership between nodes 1 and 2.
fn change_leader(world: &mut World) {
    let old = if world.core(1).is_leader() { 1 } else { 2 };
    world.core(old).replicator.transfer_leadership(NodeId(3 - old));
    world.settle();
    assert!(world.core(3 - old).is_leader());
}

/// Returns the milliseconds until the session ends, with `fault` once a second. Its own duration does not count.
fn lifetime(world: &mut World, fault: impl Fn(&mut World)) -> u64 {
    let has_ended = |ms: &u64| {
        listen(world, TICK_MS, None);
        if ms.is_multiple_of(1_000) {
            fault(world);
        }
        world.sessions(1) == 0
    };
    (50..20_000).step_by(50).find(has_ended).expect("the session never ends")
}

#[test]
fn a_new_leader_grants_a_timeout_and_a_lease_whatever_the_earlier_silence() {
    for owner in 1..=3 {
        let mut world = with_session_on(owner);
        listen(&mut world, Millis(3_500), None);
        change_leader(&mut world);
        let lifetime = lifetime(&mut world, |_| ());
        assert!((5_333..5_600).contains(&lifetime), "{owner}: {lifetime}");
    }
}

#[test]
fn only_the_first_crash_of_its_server_extends_a_silent_session() {
    let lifetime = lifetime(&mut with_session_on(3), |world| world.restart(3));
    assert!((5_000..=7_000).contains(&lifetime), "{lifetime}");
}

#[test]
fn a_follower_may_have_served_a_silent_client_just_before_its_crash() {
    let mut world = with_session_on(3);
    listen(&mut world, Millis(3_500), None);
    world.restart(3);
    let lifetime = lifetime(&mut world, |_| ());
    assert!((4_000..=4_500).contains(&lifetime), "{lifetime}");
}

/// A bookie that restarts with its server waits one timeout for its old znode.
#[test]
fn a_client_that_dies_with_its_server_gets_one_timeout_from_the_restart() {
    let mut world = with_session_on(3);
    world.restart(3);
    let lifetime = lifetime(&mut world, |_| ());
    assert!((4_000..=4_500).contains(&lifetime), "{lifetime}");
}

#[test]
fn repeated_stalls_do_not_keep_a_dead_session() {
    for owner in 1..=2 {
        let lifetime = lifetime(&mut with_session_on(owner), |world| world.skip(Millis(2_500)));
        assert!((5_000..=6_000).contains(&lifetime), "{owner}: {lifetime}");
    }
}

#[test]
fn stalls_that_end_no_connection_earn_no_time_to_reconnect() {
    let lifetime = lifetime(&mut with_session_on(1), |world| world.skip(Millis(1_200)));
    assert!((4_000..=4_300).contains(&lifetime), "{lifetime}");
}

#[test]
fn a_client_that_uses_nearly_all_of_its_timeout_survives_elections() {
    for owner in 1..=3 {
        let mut world = with_session_on(owner);
        for _ in 0..5 {
            for _ in 0..3 {
                change_leader(&mut world);
                listen(&mut world, Millis(1_300), None);
            }
            listen(&mut world, TICK_MS, Some(owner));
        }
        assert_eq!(world.sessions(1), 1);
    }
}

#[test]
fn after_a_long_outage_a_client_has_its_whole_timeout_to_return() {
    let mut world = with_session_on(3);
    listen(&mut world, Millis(1_300), None);
    world.muted.extend(1..=3);
    listen(&mut world, Millis(30_000), None);
    world.muted.clear();
    while !world.cores.iter().any(|core| core.is_leader()) {
        listen(&mut world, TICK_MS, None);
    }
    let lifetime = lifetime(&mut world, |_| ());
    assert!((5_300..5_800).contains(&lifetime), "{lifetime}");
}

//! The lease during a command that takes longer than it (invariant 8f).

use ostler_types::{CreateMode, open_acl};
use ostler_wire::{AclEntry, Create, CreateForm, Request};

use super::clients::{session_of, write};
use super::*;
use crate::shared::lease::LeaseState;

const TIMEOUT_MS: u32 = 4_000;
/// With paths of 64 KiB, each takes four steps. An iteration takes 256.
const EPHEMERALS: u64 = 64 * 12;

/// Three servers with one session each. That of server 1 has many ephemerals.
fn world() -> (World, [SessionId; 3]) {
    let mut world = World::led_by_first(3);
    (1..=3).for_each(|node| world.ask_session(node));
    world.settle();
    let (parent, acl) = (format!("/{}", "x".repeat(64 << 10)), open_acl());
    for number in 0..=EPHEMERALS {
        let (path, mode) = match number {
            0 => (parent.clone(), CreateMode::Persistent),
            _ => (format!("{parent}/{number}"), CreateMode::Ephemeral),
        };
        let acl = Some(acl.iter().map(AclEntry::from).collect());
        let create =
            Create { form: CreateForm::Create, path: path.into(), data: None, acl, flags: mode as i32 };
        write(&mut world, 1, number + 1, &Request::Create(create));
        world.settle();
    }
    let sessions = [1, 2, 3].map(|node| session_of(&mut world, node));
    (world, sessions)
}

/// Lets every core work on its long command for one iteration, and then lets half a second pass without any apply.
fn proceed(world: &mut World) {
    world.behind.extend(1..=3);
    for core in &mut world.cores {
        core.advance(world.now, world.now.get() as i64).unwrap();
    }
    world.pass(Millis(500));
}

fn kill(world: &mut World, session: SessionId) {
    let now = world.now;
    assert!(world.core(1).kill(session, now, now.get() as i64));
    world.settle();
}

fn states(world: &World, session: SessionId) -> Vec<LeaseState> {
    world.cores.iter().map(|core| core.lease.state(session, TIMEOUT_MS, world.now)).collect()
}

#[test]
fn a_long_command_ends_only_the_leases_of_the_sessions_that_it_or_a_later_one_ends() {
    let (mut world, [owner, killed, other]) = world();
    world.behind.extend(1..=3);
    kill(&mut world, owner);
    kill(&mut world, killed);
    for _ in 0..8 {
        proceed(&mut world);
        assert!(world.cores.iter().all(|core| core.replica.cursor().is_within_command()));
        assert_eq!(states(&world, other), [LeaseState::Valid; 3]);
    }
    assert_eq!([owner, killed].map(|session| states(&world, session)), [[LeaseState::Ended; 3]; 2]);
    for core in &world.cores {
        assert!(
            !core.lease.holds(TIMEOUT_MS, world.now) && !core.lease.is_cut_off(MonoTime::ZERO, world.now)
        );
    }

    world.muted.insert(3);
    world.pass(Millis(3_000));
    assert_eq!(states(&world, other), [LeaseState::Valid, LeaseState::Valid, LeaseState::Ended]);
    assert!(world.core(1).is_leader());
}

#[test]
fn a_server_that_lags_without_a_long_command_gets_no_extension() {
    let mut world = World::led_by_first(3);
    world.behind.insert(3);
    world.ask_session(1);
    world.pass(Millis(3_000));
    let session = session_of(&mut world, 1);
    assert_eq!(states(&world, session), [LeaseState::Valid, LeaseState::Valid, LeaseState::Ended]);
}

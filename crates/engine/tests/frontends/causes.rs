//! The cause that is logged with an expiry.

use ostler_tree::Settings;
use ostler_types::time::Millis;
use ostler_wire::Request;
use serde_json::Value;

use crate::records::{connect_as, path, read};
use crate::world::{Options, Session, World, get};

const TIMEOUT_MS: i32 = 9_000;

fn world() -> (World, Session) {
    let mut world = World::with(&Options { feature_level: Settings::EXPIRY_EVIDENCE, ..Options::default() });
    world.advance(Millis(100));
    let session = world.connect(0, TIMEOUT_MS);
    (world, session)
}

/// Lets the session expire, and returns its record.
fn record(world: &mut World, session: &Session) -> Value {
    world.advance(Millis(13_000));
    let admin = connect_as(world, b"ops:ops");
    read(world, admin, &path(session))
}

fn finding(world: &mut World, session: &Session) -> Value {
    record(world, session)["end"]["evidence"]["finding"].take()
}

#[test]
fn the_first_failure_of_a_client_counts() {
    for (silent_ms, expected) in [(4_000, "client_gone"), (5_000, "client_silent")] {
        let (mut world, session) = world();
        world.advance(Millis(silent_ms));
        world.cut(session.peer);
        assert_eq!(finding(&mut world, &session), expected);
    }
}

#[test]
fn a_silence_that_has_ended_does_not_count() {
    let (mut world, session) = world();
    world.advance(Millis(7_000));
    world.call(session.peer, 1, &get("/", false));
    world.cut(session.peer);
    assert_eq!(finding(&mut world, &session), "client_gone");
}

#[test]
fn a_handshake_that_the_client_abandoned_during_a_stall_is_not_its_fault() {
    for is_answered in [false, true] {
        let (mut world, session) = world();
        world.stall(Millis(20_000));
        world.cut(session.peer);
        let retry = world.open(0);
        world.ask_session(retry, TIMEOUT_MS, Some(&session));
        world.turn_frontend(0);
        if is_answered {
            world.settle();
        }
        world.cut(retry);
        let record = record(&mut world, &session);
        assert_eq!(
            [&record["attached"], &record["end"]["evidence"]["finding"]],
            [&Value::from(2), &"server_stalled".into()]
        );
    }
}

#[test]
fn a_resume_that_arrives_with_its_close_attaches_only_a_disconnected_session() {
    for (is_connected, attached) in [(true, 1), (false, 2)] {
        let (mut world, session) = world();
        if !is_connected {
            world.cut(session.peer);
        }
        let retry = world.open(0);
        world.ask_session(retry, TIMEOUT_MS, Some(&session));
        world.cut_after_input(retry);
        assert_eq!(record(&mut world, &session)["attached"], attached);
    }
}

#[test]
fn an_abandoned_handshake_is_the_cause_if_it_was_slow() {
    for (steps, expected) in [(1, "client_gone"), (8, "slow_handshake")] {
        let (mut world, session) = world();
        world.cut(session.peer);
        let retry = world.open(0);
        world.ask_session(retry, TIMEOUT_MS, Some(&session));
        // Only the frontend runs.
        for _ in 0..steps {
            world.turn_frontend(0);
            world.stall(Millis(100));
        }
        world.cut(retry);
        assert_eq!(finding(&mut world, &session), expected);
    }
}

#[test]
fn a_stall_that_the_connection_survived_does_not_count() {
    let (mut world, session) = world();
    world.stall(Millis(4_000));
    world.advance(Millis(2_000));
    world.call(session.peer, 1, &get("/", false));
    world.cut(session.peer);
    assert_eq!(finding(&mut world, &session), "client_gone");
}

#[test]
fn the_largest_xid_on_a_close_is_no_overflow() {
    for (last_xid, is_exhausted) in [(5, false), (i32::MAX - 1, true)] {
        let (mut world, session) = world();
        world.call(session.peer, last_xid, &get("/", false));
        world.call(session.peer, i32::MAX, &Request::CloseSession);
        assert_eq!(record(&mut world, &session)["notes"]["xids_exhausted"] == true, is_exhausted);
    }
}

//! Reloads the proxy before each step of a move, and compares what its client receives.
//!
//! The state and the descriptors take their real way, and the proxy opens real connections. But no byte passes through those: the
//! test hands each to the relay, so that neither the kernel nor a clock decides the order of the steps.

mod ensemble;
mod world;

use std::collections::BTreeSet;

use ostler_types::time::Millis;
use ostler_types::{AddWatchMode, SessionId, Xid, Zxid};
use ostler_wire::proxy::MoveReason;
use ostler_wire::{ConnectRequest, ReplyHeader, Request, frame};

use self::ensemble::{PATH, TIMEOUT_MS};
use self::world::{Action, World};
use crate::machine::stages;

/// A reload closes a candidate, and the next one follows after this time.
const MAX_DELAY: Millis = Millis(500);
/// The xid and zxid of each frame after the handshake. -1 is an event, and zxid 2 is the write of another client.
const HEADERS: [(i32, i64); 15] = [
    (-4, 0),
    (1, 0),
    (2, 0),
    (-1, 1),
    (3, 1),
    (-1, 2),
    (4, 2),
    (-1, 3),
    (5, 3),
    (6, 3),
    (-1, 4),
    (7, 4),
    (-1, 5),
    (8, 5),
    (9, 5),
];

/// The client logs in, sets a watch, and then sends reads and writes without waiting.
fn script(reason: Option<MoveReason>) -> Vec<Action> {
    let send = |first: i32, requests: &[&Request<'_>]| {
        let mut bytes = Vec::new();
        requests.iter().zip(first..).for_each(|(request, xid)| request.encode(Xid(xid), &mut bytes));
        Action::Send(bytes)
    };
    let mut connect = Vec::new();
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: TIMEOUT_MS,
        session: SessionId::NONE,
        password: Some(&[0; 16]),
        read_only: Some(false),
    }
    .encode(&mut connect);
    let read = &Request::GetData { path: PATH.into(), watch: false };
    let write = &Request::SetData { path: PATH.into(), data: None, version: -1 };
    let mut script = vec![
        Action::Send(connect),
        Action::Await(1),
        send(Xid::AUTH.0, &[&Request::Auth { scheme: Some("digest".into()), auth: Some(b"user:password") }]),
        send(1, &[&Request::AddWatch { path: PATH.into(), mode: AddWatchMode::Persistent }]),
        Action::Await(3),
        send(2, &[read, write, read, write, read, write]),
    ];
    script.extend((reason == Some(MoveReason::Rebalanced)).then_some(Action::Rebalance));
    script.extend([send(8, &[write, read]), Action::Await(1 + HEADERS.len())]);
    script
}

fn payloads(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut payloads = Vec::new();
    while let frame::Scan::Frame(payload) = frame::scan(bytes, usize::MAX) {
        payloads.push(&bytes[payload.clone()]);
        bytes = &bytes[payload.end..];
    }
    payloads
}

#[test]
fn a_reload_in_any_phase_of_a_move_is_invisible_to_the_client() {
    let direct = World::new(None, false).finish();
    let headers =
        payloads(&direct).into_iter().skip(1).map(|payload| ReplyHeader::decode(payload).unwrap().0);
    assert_eq!(
        Vec::from_iter(headers.map(|header| ((header.xid.0, header.zxid.0), header.err))),
        HEADERS.map(|header| (header, 0))
    );

    let mut reloaded_in = BTreeSet::new();
    for reason in MoveReason::ALL.map(Some).into_iter().chain([None]) {
        for has_tls in [false, true] {
            let mut world = World::new(reason, has_tls);
            assert_eq!(world.finish(), direct, "{}", world.case);
            assert!(reason.is_none_or(|reason| world.moves(reason) == 1), "{}: no move", world.case);

            let (steps, end) = (world.steps, world.now);
            for step in 0..=steps {
                let mut world = World::new(reason, has_tls);
                (0..step).for_each(|_| assert!(world.step()));
                // The event loop refuses such a reload.
                if world.client().loses_server() && world.client().relay.needs_connection() {
                    continue;
                }
                let stage = stages::of(&world.client().relay);
                world.case += &format!(", reload after step {step} ({stage})");
                let keeps_connections =
                    !world.client().loses_server() && !world.client().relay.has_candidate();
                world.reload();
                assert_eq!(world.finish(), direct, "{}", world.case);
                // A timeout or another move could hide a loss of state from the client.
                assert!(world.now <= end + MAX_DELAY, "{}: late by {:?}", world.case, world.now.since(end));
                assert!(
                    !keeps_connections || (world.steps, world.now) == (steps, end),
                    "{}: other steps",
                    world.case
                );
                reloaded_in.insert(stage);
            }
        }
    }
    assert_eq!(reloaded_in, BTreeSet::from_iter(stages::ALL.iter().copied()));
}

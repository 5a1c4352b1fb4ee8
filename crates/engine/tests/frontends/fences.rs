//! A proxy moves a session only if no other connection has attached it (invariant 5f).

use ostler_engine::ConnectionEnd;
use ostler_types::Generation;
use ostler_wire::fence::Fence;
use ostler_wire::proxy::{Hello, MoveReason};

use crate::proxied_records::{connect_proxy, greet};
use crate::proxied_recovery::forget_the_past;
use crate::world::World;

fn fence(generation: u64) -> Option<Fence> {
    Some(Fence { since: Generation(generation), takes_early_response: true })
}

#[test]
fn a_move_succeeds_exactly_if_all_later_attaches_were_fenced_moves() {
    // Each bit is an attach whose response the proxy has not seen: another connection's if set, and otherwise its own.
    for (attaches, rivals) in (0..=3).flat_map(|count| (0..1 << count).map(move |bits| (count, bits))) {
        let mut world = World::new();
        let session = connect_proxy(&mut world, None, None);
        let hello = Hello { moved: Some(MoveReason::ConnectionLost), ..Hello::default() };
        let (mut generation, mut is_displaced) = (1, false);
        for is_rival in (0..=attaches).map(|bit| rivals >> bit & 1 == 1) {
            let (hello, claimed) = if is_rival { (Hello::default(), 0) } else { (hello, 1) };
            let peer = greet(&mut world, Some(&session), hello, fence(claimed));
            let is_refused = is_displaced && !is_rival;
            assert_eq!(world.closed(peer), is_refused.then_some(ConnectionEnd::AttachLost), "{rivals:b}");
            (generation, is_displaced) = (generation + u64::from(!is_refused), is_displaced || is_rival);
            assert_eq!(world.state.read().session(session.id).unwrap().generation, Generation(generation));
        }
    }
}

#[test]
fn a_generation_that_the_session_has_not_reached_proves_nothing() {
    let mut world = World::new();
    let session = connect_proxy(&mut world, None, None);
    let peer = greet(&mut world, Some(&session), Hello::default(), fence(2));
    assert_eq!((world.closed(peer), world.closed(session.peer)), (Some(ConnectionEnd::AttachLost), None));
}

#[test]
fn only_a_server_with_the_history_blames_another_connection() {
    let mut world = World::new();
    let (session, writer) = (connect_proxy(&mut world, None, None), world.connect(0, 4_000));
    greet(&mut world, Some(&session), Hello::default(), fence(0));
    for reason in ["attach_lost", "history_unavailable"] {
        let peer = greet(&mut world, Some(&session), Hello::default(), fence(1));
        assert!(world.received(peer).ends_with(reason.as_bytes()), "{reason}");
        forget_the_past(&mut world, writer.peer);
    }
}

//! Tests of read-only sessions that need the internals of the frontend or the lease.

use ostler_types::ErrorCode;

use super::*;
use crate::frontend::limits::refusals::{Delay, Refusals};

/// The server is cut off by then.
const NOW: MonoTime = START.saturating_add(Millis(5_000));

fn ask_read_only(frontend: &mut Frontend) -> ConnId {
    frontend.settings.read_only_mode = true;
    let id = open(frontend);
    frontend.receive(id, &connect_request(SessionId::NONE, Zxid::ZERO, Some(true)), NOW);
    id
}

#[test]
fn a_read_only_connection_is_closed_when_there_is_a_majority_again() {
    let (mut frontend, _) = frontend();
    let id = ask_read_only(&mut frontend);
    frontend.tick(NOW);
    assert_eq!(frontend.end_of(id), None);
    frontend.settings.lease.renew(NOW);
    frontend.tick(NOW);
    assert_eq!(frontend.end_of(id), Some(ConnectionEnd::ReadOnlyOver));
}

#[test]
fn a_rejected_write_is_answered_in_order_and_audited() {
    let (mut frontend, _) = frontend();
    frontend.settings.children_at_once = 1;
    let log = Results::of(&mut frontend);
    let id = ask_read_only(&mut frontend);
    take_output(&mut frontend, id);
    let list = Request::GetChildren { path: "/zookeeper".into(), watch: false };
    for request in [list, ordering::write(), Request::CloseSession] {
        send(&mut frontend, id, &request, NOW);
    }
    (0..10).for_each(|_| frontend.tick(NOW));
    let errors: Vec<_> = answers(&mut frontend, id).into_iter().map(|(err, _)| err).collect();
    assert_eq!(errors, [0, ErrorCode::NotReadOnly.code(), 0]);
    assert_eq!(frontend.stats.sent.get(), 4, "with the handshake");
    log.assert_one_failure("NotReadOnly");
}

#[test]
fn the_time_that_a_handshake_has_waited_is_no_silence_of_its_client() {
    let (mut frontend, _) = frontend();
    frontend.settings.read_only_mode = true;
    let waiting = open(&mut frontend);
    ordering::pile_up(&mut frontend, waiting, 2 << 20);
    frontend.receive(waiting, &connect_request(SessionId::NONE, Zxid::ZERO, Some(true)), NOW);
    assert_eq!(take_output(&mut frontend, waiting), 2 << 20);
    frontend.output_progress(waiting, NOW + Millis(5_000));
    assert!(take_output(&mut frontend, waiting) > 0);
    frontend.output_progress(waiting, NOW + Millis(5_000));
    frontend.tick(NOW + Millis(11_000));
    assert!(!frontend.is_closing(waiting));
    frontend.tick(NOW + Millis(11_001));
    assert!(frontend.is_closing(waiting));
}

#[test]
fn a_delayed_client_that_closes_its_session_submits_nothing() {
    let (mut frontend, _) = frontend();
    let id = ask_read_only(&mut frontend);
    let connection = handle!(frontend, id);
    connection.refusals = Refusals::new(false);
    connection.delay_until(Delay::for_slot(Vec::new(), NOW), &mut frontend.shares);
    send(&mut frontend, id, &Request::CloseSession, NOW);
    frontend.tick(NOW + Millis(250));
    assert_eq!((frontend.end_of(id), frontend.commands.is_empty()), (Some(ConnectionEnd::Throttled), true));
}

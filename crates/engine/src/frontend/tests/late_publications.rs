//! Publications for a connection that is closed, replaced, or far behind with its output.

use std::sync::Arc;

use ostler_tree::{Change, EndCause};
use ostler_types::time::Millis;
use ostler_types::{EventType, Generation, Sequence, WriteId, Zxid, open_acl};
use ostler_wire::Request;

use super::ordering::{applied, barrier, pile_up, read, unanswered, write};
use super::{
    LEASE_END_MS, LEASE_MS, S, START, answers, ask_session, connect, end, frontend, publish, send, sync,
    take_output, with_session, with_sessions,
};
use crate::frontend::limits::flow_control::{MAX_EVENT_BYTES, OUTPUT_HIGH_WATER};
use crate::frontend::{ConnectionEnd, Effect, Frontend};
use crate::shared::inbox::{Publication, Published};

fn reply(generation: u64, sequence: u64) -> Published {
    applied(WriteId { session: S, generation: Generation(generation), sequence: Sequence(sequence) })
}

#[test]
fn a_connection_that_waits_only_for_an_election_is_closed_instead_of_notified() {
    let closed = (false, Some(ConnectionEnd::LeaseOver));
    for (after, expected) in
        [(LEASE_END_MS - Millis(30), (true, None)), (LEASE_END_MS, closed), (LEASE_END_MS * 3, closed)]
    {
        let (mut frontend, inbox, [watcher, other]) = with_sessions();
        send(&mut frontend, watcher, &Request::Exists { path: "/a".into(), watch: true }, START);
        answers(&mut frontend, watcher);
        frontend.settings.lease.begin_term(START + LEASE_MS);
        let acl = open_acl().into();
        let change = Change { event: EventType::NodeCreated, path: "/a".into(), zxid: Zxid(6), acl };
        publish(&mut frontend, &inbox, 6, Published::Changed(Arc::new(change)), START + after);
        frontend.tick(START + after);
        assert_eq!((take_output(&mut frontend, watcher) > 0, frontend.end_of(watcher)), expected);
        assert_eq!(frontend.end_of(other).is_none(), after <= LEASE_END_MS);
    }
}

#[test]
fn a_write_is_answered_only_with_its_own_outcome() {
    let (mut frontend, inbox, id) = with_session();
    send(&mut frontend, id, &write(), START);
    for (generation, sequence, is_its_own) in [(0, 1, false), (1, 2, false), (1, 1, true)] {
        publish(&mut frontend, &inbox, 6, reply(generation, sequence), START);
        assert_eq!(take_output(&mut frontend, id) > 0, is_its_own, "{generation}.{sequence}");
    }
}

#[test]
fn a_closing_connection_gets_no_reply_to_its_write() {
    let (mut frontend, inbox, id) = with_session();
    send(&mut frontend, id, &write(), START);
    frontend.tick(START + LEASE_END_MS);
    publish(&mut frontend, &inbox, 6, reply(1, 1), START + LEASE_END_MS);
    assert_eq!((frontend.is_closing(id), take_output(&mut frontend, id)), (true, 0));
}

#[test]
fn a_connection_is_closed_only_for_a_newer_one_of_its_session() {
    let (mut frontend, inbox, id) = with_session();
    for (generation, expected) in [(1, None), (2, Some(ConnectionEnd::Moved))] {
        let moved = Published::SessionMoved { session: S, generation: Generation(generation) };
        publish(&mut frontend, &inbox, 5, moved, START);
        assert_eq!(frontend.end_of(id), expected);
    }
}

#[test]
fn a_connection_that_has_lost_its_session_is_not_answered_and_does_not_keep_it_alive() {
    let (session, generation) = (S, Generation(2));
    for loss in [Published::SessionMoved { session, generation }, Published::SnapshotInstalled] {
        let (mut frontend, inbox, id) = with_session();
        send(&mut frontend, id, &sync(), START);
        let passed = Published::BarrierPassed(barrier(&mut frontend, START).unwrap());
        inbox.push(Publication { zxid: Zxid(5), items: vec![passed, loss] });
        publish(&mut frontend, &inbox, 5, Published::ProgramStarted { session, generation }, START);
        assert_eq!((take_output(&mut frontend, id), frontend.commands.count()), (0, 1));
    }
}

#[test]
fn a_reconnecting_client_gets_expired_if_its_session_ends_meanwhile() {
    let (mut frontend, inbox) = frontend();
    let id = ask_session(&mut frontend, S, Zxid::ZERO);
    let refused = Published::AttachRefused { connection: frontend.connections[id].token, exists: false };
    publish(&mut frontend, &inbox, 5, refused, START);
    assert!(take_output(&mut frontend, id) > 0);
    assert_eq!(frontend.end_of(id), Some(ConnectionEnd::SessionRefused));
}

#[test]
fn a_reused_connection_id_inherits_no_state() {
    let (mut frontend, inbox, id) = with_session();
    let sync = Request::Sync { path: None };
    send(&mut frontend, id, &sync, START);
    let ticket = barrier(&mut frontend, START).unwrap();
    end(&mut frontend, id, START);
    send(&mut frontend, id, &write(), START);
    assert!(frontend.commands.is_empty());
    assert_eq!(connect(&mut frontend, &inbox), id);
    send(&mut frontend, id, &sync, START);
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
    assert_eq!(unanswered(&frontend, id), 1);
}

#[test]
fn a_session_that_expires_behind_unread_output_has_that_as_the_end_of_its_connection() {
    let expired = ConnectionEnd::SessionEnded(EndCause::Expired);
    for (unread, expected) in [(100, expired), (2 * OUTPUT_HIGH_WATER, ConnectionEnd::NotReading)] {
        let (mut frontend, inbox, id) = with_session();
        pile_up(&mut frontend, id, unread);
        send(&mut frontend, id, &read(), START);
        let (cause, zxid) = (EndCause::Expired, Zxid(6));
        let ended = Published::SessionEnded { session: S, cause, zxid, closed_by: None };
        publish(&mut frontend, &inbox, 6, ended, START);
        assert_eq!(frontend.end_of(id), Some(expected));
    }
}

#[test]
fn a_watcher_is_closed_by_the_event_that_passes_the_limit_of_its_events() {
    const EVENT_BYTES: usize = 34;
    for (room, expected) in [(EVENT_BYTES, None), (EVENT_BYTES - 1, Some(ConnectionEnd::NotReading))] {
        let (mut frontend, inbox, id) = with_session();
        send(&mut frontend, id, &Request::Exists { path: "/a".into(), watch: true }, START);
        answers(&mut frontend, id);
        frontend.take_effects();
        // Replies do not count.
        pile_up(&mut frontend, id, MAX_EVENT_BYTES + 1_000);
        let Frontend { flow, connections, settings, .. } = &mut frontend;
        assert!(flow.admit_event(&mut connections[id], MAX_EVENT_BYTES - room, 1, settings));
        let acl = open_acl().into();
        let change = Change { event: EventType::NodeCreated, path: "/a".into(), zxid: Zxid(6), acl };
        publish(&mut frontend, &inbox, 6, Published::Changed(Arc::new(change)), START);
        assert_eq!(frontend.end_of(id), expected);
        assert!(matches!(frontend.take_effects()[..], [Effect::Flush(flushed)] if flushed == id));
        assert_eq!(frontend.stats.last_frame.0.get(), EVENT_BYTES as u64 - 4, "without its length");
    }
}

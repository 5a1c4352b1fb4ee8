//! The order in which deferred requests are served.

use ostler_tree::{OpResult, Verdict};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{WriteId, Zxid};
use ostler_wire::keeper::{Dialect, KeeperOp, Transport};
use ostler_wire::{Request, SetWatches};

use super::{
    LEASE_END_MS, START, answers, connect, encoded, end, publish, send, sync, take_output, with_session,
};
use crate::ConnId;
use crate::frontend::limits::flow_control::{ALLOWANCE, OUTPUT_HIGH_WATER};
use crate::frontend::{ConnectionEnd, Effect, Frontend};
use crate::shared::inbox::{Inbox, Publication, Published};

pub(super) fn read() -> Request<'static> {
    Request::Exists { path: "/".into(), watch: false }
}

pub(super) fn write() -> Request<'static> {
    Request::Delete { path: "/a".into(), version: -1 }
}

pub(super) fn applied(id: WriteId) -> Published {
    let verdict = Verdict::Applied { zxid: Zxid(6), result: Ok(OpResult::Deleted), over_quota: Vec::new() };
    Published::Replied { id, verdict }
}

/// Publishes the result of a connection's only write in flight.
fn answer_write(frontend: &mut Frontend, inbox: &Inbox, id: ConnId) {
    let write = frontend.connections[id].session.newest_write().unwrap();
    publish(frontend, inbox, 6, applied(write), START);
}

/// Adds `bytes` of unread output to a connection.
pub(super) fn pile_up(frontend: &mut Frontend, id: ConnId, bytes: usize) {
    frontend.connections[id].output.append_front(vec![0; bytes]);
    frontend.flow.count_unsent(&mut frontend.connections[id]);
}

pub(super) fn unanswered(frontend: &Frontend, id: ConnId) -> usize {
    frontend.connections[id].queue().len()
}

fn wish(frontend: &mut Frontend, id: ConnId, text: &[u8]) {
    send(frontend, id, &Request::Auth { scheme: Some("ostler".into()), auth: Some(text) }, START);
}

pub(super) fn barrier(frontend: &mut Frontend, now: MonoTime) -> Option<u64> {
    frontend.take_requests(now, now)?.barrier
}

fn keepers_read() -> Vec<u8> {
    let mut bytes = encoded(&Request::GetAcl { path: "/".into() });
    bytes[3] += 2;
    bytes[8..12].copy_from_slice(&KeeperOp::FilteredList.code().to_be_bytes());
    bytes.extend([0, 0]);
    bytes
}

#[test]
fn keepers_linearizable_read_is_answered_when_its_barrier_has_passed() {
    let (mut frontend, inbox, id) = with_session();
    wish(&mut frontend, id, b"reads=linearizable");
    take_output(&mut frontend, id);
    frontend.receive(id, &keepers_read(), START);
    assert_eq!((answers(&mut frontend, id).len(), frontend.stats.barriers.get()), (0, 1));
    let ticket = barrier(&mut frontend, START).unwrap();
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
    assert_eq!((answers(&mut frontend, id).len(), frontend.stats.barriers.get()), (1, 0));
}

#[test]
fn a_barrier_never_covers_a_later_read() {
    for between in [encoded(&read()), encoded(&write()), keepers_read()] {
        let (mut frontend, inbox, id) = with_session();
        wish(&mut frontend, id, b"reads=linearizable");
        send(&mut frontend, id, &read(), START);
        frontend.receive(id, &between, START);
        let ticket = barrier(&mut frontend, START).unwrap();
        send(&mut frontend, id, &read(), START);
        publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
        answer_write(&mut frontend, &inbox, id);
        assert_eq!(unanswered(&frontend, id), 1, "{between:?}");
        let ticket = barrier(&mut frontend, START).unwrap();
        publish(&mut frontend, &inbox, 6, Published::BarrierPassed(ticket), START);
        assert_eq!((frontend.flow.outstanding(), frontend.flow.held_bytes()), (0, 0));
    }
}

#[test]
fn a_client_can_switch_back_to_local_reads_without_barriers() {
    let (mut frontend, _inbox, id) = with_session();
    wish(&mut frontend, id, b"reads=linearizable");
    wish(&mut frontend, id, b"reads=local");
    take_output(&mut frontend, id);
    send(&mut frontend, id, &read(), START);
    assert!(take_output(&mut frontend, id) > 0 && !frontend.is_closing(id));
    assert_eq!(frontend.take_requests(START, START + Millis(500)).unwrap().barrier, None);
}

#[test]
fn deferred_requests_are_served_only_within_the_output_limits() {
    for (unsent_limit, most) in [(1_000, ALLOWANCE), (usize::MAX, OUTPUT_HIGH_WATER)] {
        for (unsent, left) in [(most, 0), (most + 1, 1)] {
            let (mut frontend, inbox, id) = with_session();
            frontend.settings.unsent_limit = unsent_limit;
            send(&mut frontend, id, &Request::Sync { path: None }, START);
            let ticket = barrier(&mut frontend, START).unwrap();
            pile_up(&mut frontend, id, unsent);
            publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
            assert_eq!(unanswered(&frontend, id), left, "{unsent} bytes");
            take_output(&mut frontend, id);
            frontend.output_progress(id, START);
            assert_eq!(unanswered(&frontend, id), 0);
        }
    }
}

#[test]
fn a_client_that_has_taken_its_output_is_read_from_again_while_its_write_is_in_flight() {
    for second in [write(), read()] {
        let (mut frontend, _inbox, id) = with_session();
        send(&mut frontend, id, &write(), START);
        send(&mut frontend, id, &second, START);
        pile_up(&mut frontend, id, 2 * OUTPUT_HIGH_WATER);
        send(&mut frontend, id, &write(), START);
        assert!(!frontend.wants_read(id));
        take_output(&mut frontend, id);
        frontend.output_progress(id, START);
        assert_eq!((frontend.wants_read(id), unanswered(&frontend, id)), (true, 3), "{second:?}");
    }
}

#[test]
fn a_stopping_server_closes_a_connection_when_its_write_is_answered() {
    let (mut frontend, inbox, id) = with_session();
    send(&mut frontend, id, &write(), START);
    frontend.begin_shutdown();
    assert_eq!(frontend.end_of(id), None);
    answer_write(&mut frontend, &inbox, id);
    assert_eq!((answers(&mut frontend, id).len(), frontend.end_of(id)), (1, Some(ConnectionEnd::Shutdown)));
}

#[test]
fn many_watches_wait_for_a_write_that_had_to_wait_itself() {
    let (mut frontend, inbox, id) = with_session();
    frontend.settings.max_frame = 100;
    let watches = SetWatches { exist: vec!["/missing".into(); 20], ..SetWatches::default() };
    for request in [sync(), write(), Request::SetWatches(watches)] {
        send(&mut frontend, id, &request, START);
    }
    let ticket = barrier(&mut frontend, START).unwrap();
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
    assert_eq!(answers(&mut frontend, id).len(), 1);
    answer_write(&mut frontend, &inbox, id);
    assert_eq!(answers(&mut frontend, id).len(), 2);
}

#[test]
fn a_keeper_transport_gets_heartbeats_publications_and_lease_checks() {
    let (mut frontend, inbox, id) = with_session();
    let dialect = Dialect { version: 10, has_long_xids: false, is_compressed: false, has_traces: false };
    frontend.connections[id].transport = Some(Box::new(Transport::new(dialect)));
    send(&mut frontend, id, &sync(), START);
    let items = vec![Published::BarrierPassed(barrier(&mut frontend, START).unwrap())];
    inbox.push(Publication { zxid: Zxid(5), items });
    let read = encoded(&read());
    frontend.receive(id, &read[..1], START + Millis(10));
    assert_eq!(
        (frontend.connection_info(START)[0].last_heard, unanswered(&frontend, id)),
        (START + Millis(10), 0)
    );
    take_output(&mut frontend, id);
    frontend.receive(id, &read[1..], START + LEASE_END_MS);
    assert_eq!((take_output(&mut frontend, id), frontend.end_of(id)), (0, Some(ConnectionEnd::LeaseOver)));
}

#[test]
fn a_client_has_one_write_in_flight_although_another_uses_all_capacity() {
    let (mut frontend, inbox, other) = with_session();
    frontend.settings.outstanding_limit = 1;
    let id = connect(&mut frontend, &inbox);
    send(&mut frontend, other, &write(), START);
    frontend.receive(id, &encoded(&write()).repeat(3), START);
    for _ in 0..3 {
        assert_eq!(unanswered(&frontend, id), 1);
        answer_write(&mut frontend, &inbox, id);
    }
    assert_eq!((unanswered(&frontend, id), unanswered(&frontend, other)), (0, 1));
}

#[test]
fn a_long_list_is_not_finished_when_the_lease_is_over() {
    let (mut frontend, _inbox, id) = with_session();
    frontend.settings.children_at_once = 1;
    send(&mut frontend, id, &Request::GetChildren { path: "/zookeeper".into(), watch: false }, START);
    // Both parts arrive between two periodic lease checks.
    frontend.tick(START + LEASE_END_MS - Millis(25));
    assert!(!frontend.is_closing(id));
    let now = START + LEASE_END_MS - Millis(19);
    frontend.tick(now);
    assert_eq!(take_output(&mut frontend, id), 0);
    assert_eq!(end(&mut frontend, id, now), Some(ConnectionEnd::LeaseOver));
}

#[test]
fn missed_events_are_sent_while_more_watches_arrive() {
    let (mut frontend, _inbox, id) = with_session();
    frontend.settings.max_frame = 100;
    frontend.output_progress(id, START);
    frontend.take_effects();
    let watches = SetWatches { data: vec!["/gone".into(); 20], ..SetWatches::default() };
    frontend.receive(id, &encoded(&Request::SetWatches(watches))[..100], START);
    assert!(matches!(frontend.take_effects()[..], [Effect::Flush(flushed)] if flushed == id));
    assert!(take_output(&mut frontend, id) > 0);
}

//! Connections that are paused at the request or output limit, and when they resume.

use ostler_types::ErrorCode;

use super::*;
use crate::Effect;

/// Returns the connections that the server must resume reading.
fn resumed(frontend: &mut Frontend) -> Vec<ConnId> {
    let effects = frontend.take_effects().into_iter();
    effects.filter_map(|effect| if let Effect::Resume(id) = effect { Some(id) } else { None }).collect()
}

/// Returns the number of outstanding requests of each connection.
fn outstanding(frontend: &Frontend) -> Vec<usize> {
    frontend.connection_info(START).iter().map(|facts| facts.outstanding).collect()
}

fn left(frontend: &Frontend, name: &str) -> Option<usize> {
    frontend.leak_check(START).into_iter().find_map(|(what, count)| (what == name).then_some(count))
}

fn set(data: &[u8]) -> Request<'_> {
    Request::SetData { path: "/".into(), data: Some(data), version: -1 }
}

#[test]
fn the_longest_waiting_connection_resumes_first() {
    let (mut frontend, _, [greedy, gone, first, second, idle]) = with_sessions();
    frontend.settings.outstanding_limit = 4;
    for (id, count) in [(greedy, 5), (gone, 3), (first, 3), (second, 3)] {
        frontend.receive(id, &encoded(&sync()).repeat(count), START);
        assert!(!frontend.wants_read(id));
    }
    assert_eq!(outstanding(&frontend), [4, 1, 1, 1, 0]);
    send(&mut frontend, idle, &get("/", false), START);
    assert_eq!(answers(&mut frontend, idle).len(), 1, "the connection has no other request in flight");
    // A connection that waits for its session is not queued.
    let early = ask_session(&mut frontend, SessionId::NONE, Zxid::ZERO);
    frontend.receive(early, &vec![0; 64 << 10], START);
    assert!(!frontend.wants_read(early));
    assert_eq!(left(&frontend, "connections in the capacity queue"), Some(4));
    end(&mut frontend, early, START);

    end(&mut frontend, gone, START);
    end(&mut frontend, greedy, START);
    assert_eq!((outstanding(&frontend), resumed(&mut frontend)), (vec![3, 1, 0], vec![]));
    end(&mut frontend, first, START);
    assert_eq!((outstanding(&frontend), resumed(&mut frontend)), (vec![3, 0], vec![second]));
}

#[test]
fn a_connection_is_in_the_capacity_queue_once_per_wait() {
    let (mut frontend, inbox, [id, others @ ..]) = with_sessions::<3>();
    frontend.settings.outstanding_limit = 3;
    for other in others {
        send(&mut frontend, other, &sync(), START);
    }
    frontend.receive(id, &encoded(&set(b"x")).repeat(5), START);
    let write = frontend.connections[id].newest_write();
    publish(&mut frontend, &inbox, 6, ordering::applied(write), START);
    assert_eq!(left(&frontend, "connections in the capacity queue"), Some(1));
    for (other, expected) in others.into_iter().zip([2, 3]) {
        end(&mut frontend, other, START);
        assert_eq!(ordering::unanswered(&frontend, id), expected);
    }
}

#[test]
fn far_past_the_limit_of_bytes_only_small_requests_are_taken() {
    let (mut frontend, _, [greedy, large, small]) = with_sessions();
    frontend.settings.held_limit = 10_000;
    for request in [set(b"x"), sync(), set(&[0; 40_000])] {
        send(&mut frontend, greedy, &request, START);
    }
    send(&mut frontend, large, &set(&[0; 5_000]), START);
    send(&mut frontend, small, &set(&[0; 4_000]), START);
    assert_eq!(outstanding(&frontend), [3, 0, 1]);
    end(&mut frontend, greedy, START);
    assert_eq!(outstanding(&frontend), [1, 1]);
    end(&mut frontend, small, START);
    assert!(left(&frontend, "bytes of requests") > Some(5_000));
    end(&mut frontend, large, START);
    assert_eq!(left(&frontend, "bytes of requests"), None);
}

/// The first client's unsent output exceeds the shared limit, so the second client's ping waits.
fn with_too_much_unsent() -> (Frontend, ConnId, ConnId) {
    let (mut frontend, _, [slow, other]) = with_sessions();
    frontend.settings.unsent_limit = 50;
    send(&mut frontend, slow, &get("/", false), START);
    send(&mut frontend, other, &Request::Ping, START);
    assert_eq!((take_output(&mut frontend, other), frontend.wants_read(other)), (0, false));
    (frontend, slow, other)
}

#[test]
fn connections_resume_when_a_large_backlog_is_read_or_dropped() {
    for is_taken in [true, false] {
        let (mut frontend, slow, other) = with_too_much_unsent();
        if is_taken {
            answers(&mut frontend, slow);
        } else {
            end(&mut frontend, slow, START);
        }
        assert!(resumed(&mut frontend).contains(&other));
        assert_eq!(answers(&mut frontend, other).len(), 1);
    }
}

#[test]
fn a_connection_is_in_the_output_queue_once_per_wait() {
    let (mut frontend, inbox, [slow, other]) = with_sessions();
    frontend.settings.unsent_limit = 100;
    for _ in 0..2 {
        send(&mut frontend, other, &sync(), START);
        let ticket = ordering::barrier(&mut frontend, START).unwrap();
        ordering::pile_up(&mut frontend, slow, 101);
        send(&mut frontend, other, &Request::Ping, START);
        publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
        assert_eq!(left(&frontend, "connections in the output queue"), Some(1));
        take_output(&mut frontend, slow);
        frontend.output_progress(slow, START);
        assert_eq!(answers(&mut frontend, other).len(), 2);
        assert_eq!(left(&frontend, "paused connections"), None);
    }
}

#[test]
fn connections_that_give_up_waiting_are_forgotten_and_the_others_are_not() {
    let (mut frontend, slow, other) = with_too_much_unsent();
    let crowd: Vec<_> = (0..1_201).map(|_| open(&mut frontend)).collect();
    for &id in &crowd {
        frontend.receive(id, &[0], START);
    }
    let waiting = |frontend: &Frontend| left(frontend, "connections in the output queue").unwrap();
    assert_eq!(waiting(&frontend), 2 + crowd.len());
    for id in crowd {
        end(&mut frontend, id, START);
    }
    assert!(waiting(&frontend) < 1_100, "{}", waiting(&frontend));
    answers(&mut frontend, slow);
    assert_eq!(answers(&mut frontend, other).len(), 1);
}

#[test]
fn past_the_limit_of_output_clients_that_do_not_read_are_closed_until_an_eighth_is_free() {
    let (mut frontend, _, ids) = with_sessions::<9>();
    send(&mut frontend, ids[0], &Request::Ping, START);
    frontend.settings.unsent_limit = 8 * take_output(&mut frontend, ids[0]);
    let closed = ids.map(|id| {
        send(&mut frontend, id, &Request::Ping, START);
        frontend.output_progress(id, START);
        ids.iter().filter(|&&id| frontend.end_of(id) == Some(ConnectionEnd::NotReading)).count()
    });
    assert_eq!(closed, [0, 0, 0, 0, 0, 0, 0, 0, 2]);
}

#[test]
fn past_the_limit_of_output_the_last_answers_of_a_closing_connection_are_dropped() {
    let (mut frontend, _, id) = with_session();
    send(&mut frontend, id, &Request::Ping, START);
    frontend.begin_shutdown();
    frontend.take_effects();
    frontend.settings.unsent_limit = 10;
    frontend.output_progress(id, START);
    assert!(frontend.is_finished(id));
    assert_eq!(
        (frontend.end_of(id), left(&frontend, "bytes of output")),
        (Some(ConnectionEnd::Shutdown), None)
    );
    assert!(matches!(frontend.take_effects()[..], [Effect::Flush(_)]));
}

#[test]
fn nothing_is_kept_for_a_client_whose_session_expires_because_it_does_not_read() {
    let (mut frontend, inbox, id) = with_session();
    ordering::pile_up(&mut frontend, id, 2 << 20);
    send(&mut frontend, id, &Request::Ping, START);
    let ended =
        Published::SessionEnded { session: S, cause: EndCause::Expired, zxid: Zxid(9), closed_by: None };
    publish(&mut frontend, &inbox, 9, ended, START);
    assert_eq!((frontend.end_of(id), frontend.is_finished(id)), (Some(ConnectionEnd::NotReading), true));
    assert_eq!(left(&frontend, "connections with unread requests"), None);
}

#[test]
fn a_write_behind_a_request_that_ends_the_connection_is_not_carried_out() {
    let (mut frontend, _, id) = with_session();
    let login = Request::Auth { scheme: Some("unknown".into()), auth: None };
    frontend.receive(id, &[encoded(&login), encoded(&set(b"x"))].concat(), START);
    assert_eq!((frontend.end_of(id), left(&frontend, "commands")), (Some(ConnectionEnd::AuthFailed), None));
}

#[test]
fn a_write_inside_an_oversized_frame_is_not_carried_out() {
    let (mut frontend, _, id) = with_session();
    frontend.settings.max_frame = 100;
    let inner = encoded(&Request::Delete { path: "/a".into(), version: -1 });
    let outer = encoded(&set(&inner.repeat(10)));
    // The last piece contains the data and the version.
    let (head, data) = outer.split_at(outer.len() - 10 * inner.len() - 4);
    frontend.receive(id, head, START);
    frontend.receive(id, data, START);
    assert_eq!(answers(&mut frontend, id), [(ErrorCode::BadArguments.code(), vec![])]);
    assert_eq!(outstanding(&frontend), [0]);
}

#[test]
fn a_stopping_server_takes_no_request_after_earlier_ones_complete() {
    let (mut frontend, inbox, id) = with_session();
    send(&mut frontend, id, &sync(), START);
    send(&mut frontend, id, &set(b"x"), START);
    let ticket = frontend.take_requests(START, START).unwrap().barrier.unwrap();
    frontend.receive(id, &encoded(&sync())[..6], START);
    frontend.begin_shutdown();
    assert_eq!(left(&frontend, "connections with unread requests"), None);
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
    assert_eq!((answers(&mut frontend, id).len(), frontend.wants_read(id)), (1, false));
    send(&mut frontend, id, &set(b"late"), START);
    assert_eq!(outstanding(&frontend), [1]);
}

#[test]
fn default_admission_has_no_disk_reserve_and_no_memory_limit() {
    struct Full;
    impl Admission for Full {
        fn writes_allowed(&self) -> bool {
            false
        }

        fn connect_allowed(&self, _renew: bool, _now: MonoTime) -> bool {
            true
        }
    }
    assert!(Open.deletes_allowed() && !Full.deletes_allowed());
    assert_eq!((Full.growth_allowed(), Full.memory_left()), (true, u64::MAX));
}

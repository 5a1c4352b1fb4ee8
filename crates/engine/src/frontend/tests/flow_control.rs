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
    let write = frontend.connections[id].session.newest_write().unwrap();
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

#[test]
fn an_incomplete_tls_record_takes_the_same_memory_as_plaintext() {
    let (mut frontend, _, [early, reserved, waiting]) = with_sessions();
    frontend.settings.held_limit = 10_000;
    frontend.receive_decrypted(early, &[], 16_000, START);
    assert_eq!(frontend.read_limit(reserved), 4_096);
    for id in [reserved, waiting] {
        frontend.receive_decrypted(id, &[], 4_096, START);
    }
    assert_eq!([reserved, waiting].map(|id| frontend.wants_read(id)), [true, false]);

    let frame = encoded(&set(&[0; 30_000]));
    frontend.receive_decrypted(reserved, &frame[..16_384], 0, START);
    assert!(frontend.read_limit(reserved).abs_diff(frame.len() - 16_384) <= 4, "the rest of the request");
    assert!(!frontend.wants_read(waiting));
    frontend.receive_decrypted(reserved, &frame[16_384..], 0, START);
    assert_eq!((outstanding(&frontend), resumed(&mut frontend)), (vec![0, 1, 0], vec![waiting]));
}

#[test]
fn a_tls_record_keeps_a_reservation_whose_grant_ends_the_rationing() {
    let (mut frontend, _, [early, reserved, waiting]) = with_sessions();
    frontend.settings.held_limit = 10_000;
    frontend.receive_decrypted(early, &[], 8_000, START);
    frontend.receive(reserved, &encoded(&set(&[0; 30_000]))[..5_000], START);
    [4_096, 8_192].into_iter().for_each(|bytes| frontend.receive_decrypted(waiting, &[], bytes, START));
    assert!(!frontend.wants_read(waiting));
    end(&mut frontend, reserved, START);
    assert_eq!(resumed(&mut frontend), [waiting]);
    assert_eq!(left(&frontend, "bytes reserved for unfinished requests"), Some(frontend.settings.max_frame));
}

/// A read whose reply may be large.
fn get_acl() -> Request<'static> {
    Request::GetAcl { path: "/".into() }
}

/// The first client's unsent output exceeds the budget, so the second client's read waits.
fn with_too_much_unsent() -> (Frontend, ConnId, ConnId) {
    let (mut frontend, _, [slow, other]) = with_sessions();
    frontend.settings.unsent_limit = 50;
    send(&mut frontend, slow, &get("/", false), START);
    send(&mut frontend, other, &get_acl(), START);
    assert_eq!(take_output(&mut frontend, other), 0);
    (frontend, slow, other)
}

#[test]
fn connections_resume_when_a_large_backlog_is_read_or_dropped() {
    for is_taken in [true, false] {
        let (mut frontend, slow, other) = with_too_much_unsent();
        frontend.settings.unsent_limit = 0;
        frontend.receive(other, &encoded(&get("/", false)).repeat(20), START);
        assert!(!frontend.wants_read(other));
        if is_taken {
            answers(&mut frontend, slow);
        } else {
            end(&mut frontend, slow, START);
        }
        assert!(resumed(&mut frontend).contains(&other));
        assert_eq!(answers(&mut frontend, other).len(), 21);
    }
}

#[test]
fn connections_that_give_up_waiting_are_forgotten_and_the_others_are_not() {
    let (mut frontend, _, [slow, gone, other]) = with_sessions();
    frontend.settings.unsent_limit = 50;
    send(&mut frontend, slow, &get("/", false), START);
    for id in [gone, other, other] {
        send(&mut frontend, id, &get_acl(), START);
    }
    assert_eq!(left(&frontend, "connections in the output queue"), Some(2));
    end(&mut frontend, gone, START);
    assert_eq!(left(&frontend, "connections in the output queue"), Some(1));
    answers(&mut frontend, slow);
    assert_eq!([(); 2].map(|()| answers(&mut frontend, other).len()), [1, 1]);
}

#[test]
fn a_holder_is_closed_only_after_a_write_has_confirmed_its_stall() {
    for has_read in [true, false] {
        let (mut frontend, slow, _) = with_too_much_unsent();
        frontend.output_progress(slow, START);
        frontend.take_effects();
        let now = START + Millis(2_000);
        frontend.settings.lease.renew(now);
        frontend.tick(now);
        assert!(matches!(frontend.take_effects()[..], [Effect::Flush(id)] if id == slow));
        assert_eq!(frontend.end_of(slow), None);
        frontend.output(slow).unwrap().advance(has_read.into());
        frontend.output_progress(slow, now);
        frontend.tick(now);
        assert_eq!(frontend.end_of(slow), (!has_read).then_some(ConnectionEnd::NotReading));
    }
}

#[test]
fn the_last_answers_of_a_stalled_closing_connection_are_dropped_when_others_wait() {
    let (mut frontend, slow, other) = with_too_much_unsent();
    frontend.begin_shutdown();
    let now = START + Millis(2_000);
    frontend.settings.lease.renew(now);
    [START, now].into_iter().for_each(|at| frontend.output_progress(slow, at));
    frontend.tick(now);
    assert_eq!((frontend.is_finished(slow), frontend.end_of(slow)), (true, Some(ConnectionEnd::Shutdown)));
    assert_eq!(answers(&mut frontend, other).len(), 1);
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
    assert!(AdmitAll.deletes_allowed() && !Full.deletes_allowed());
    assert_eq!((Full.growth_allowed(), Full.memory_left()), (true, u64::MAX));
}

#[test]
fn closing_sessions_leave_the_limit_of_requests_to_the_others() {
    let (mut frontend, _, [writer, closing @ ..]) = with_sessions::<9>();
    frontend.settings.outstanding_limit = 4;
    for id in closing {
        send(&mut frontend, id, &Request::CloseSession, START);
    }
    frontend.receive(writer, &encoded(&set(b"x")).repeat(9), START);
    assert_eq!(outstanding(&frontend)[0], 4);
    for id in closing {
        end(&mut frontend, id, START);
    }
    assert_eq!(outstanding(&frontend), [4]);
}

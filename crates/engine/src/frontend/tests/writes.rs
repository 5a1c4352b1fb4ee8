//! The submission of writes, and their form in the log.

use ostler_types::time::Millis;
use ostler_wire::Request;

use super::ordering::{read, unanswered, write};
use super::{Results, S, START, encoded, send, with_session};
use crate::frontend::flow_control::LARGE_REQUEST;
use crate::frontend::{ConnectionEnd, Phase};

#[test]
fn a_write_in_pieces_is_numbered_without_the_state_when_it_is_whole() {
    let (write, read) = (encoded(&write()), encoded(&read()));
    for (request, missing, is_taken) in [(&write, 0, true), (&write, 1, false), (&read, 0, false)] {
        let (mut frontend, _inbox, id) = with_session();
        frontend.receive(id, &request[..14], START);
        let rest = &request[14..request.len() - missing];
        assert_eq!(frontend.take_long_write(id, rest, START), is_taken, "{request:?} without {missing}");
        assert_eq!(frontend.commands.count(), usize::from(is_taken));
    }
    let (mut frontend, _inbox, id) = with_session();
    frontend.receive(id, &write[..14], START);
    frontend.connections[id].phase = Phase::Fresh;
    assert!(!frontend.take_long_write(id, &write[14..], START), "it has no session");
}

#[test]
fn a_write_is_counted_and_is_a_sign_of_life_whole_or_in_pieces() {
    let write = encoded(&write());
    for cut in [0, 14] {
        let (mut frontend, _inbox, id) = with_session();
        frontend.stats.reset();
        frontend.receive(id, &write[..cut], START);
        frontend.receive(id, &write[cut..], START + Millis(10));
        let stats = &frontend.stats;
        assert_eq!((stats.bytes_received.get(), stats.outstanding.get()), (write.len() as u64, 1), "{cut}");
        assert_eq!(frontend.connection_info(START)[0].last_heard, START + Millis(10), "{cut}");
    }
}

#[test]
fn an_oversized_frame_that_is_too_short_for_a_header_ends_its_connection() {
    let (mut frontend, _inbox, id) = with_session();
    frontend.settings.max_frame = 2;
    frontend.receive(id, &[0, 0, 0, 4].repeat(3), START);
    assert_eq!((frontend.end_of(id), unanswered(&frontend, id)), (Some(ConnectionEnd::BadFrame), 0));
}

#[test]
fn only_large_writes_wait_while_the_frontend_holds_much() {
    let data = [0; LARGE_REQUEST];
    let large = Request::SetData { path: "/a".into(), data: Some(&data), version: -1 };
    for (request, holds_much, is_taken) in
        [(&large, false, true), (&large, true, false), (&write(), true, true)]
    {
        let (mut frontend, _inbox, id) = with_session();
        if holds_much {
            frontend.settings.held_limit = 0;
        }
        let taken = frontend.take_fast_path_writes(id, &encoded(request), START);
        assert_eq!((taken > 0, unanswered(&frontend, id)), (is_taken, usize::from(is_taken)));
    }
}

#[test]
fn writes_in_flight_count_with_their_size_in_the_log() {
    let (mut frontend, _inbox, id) = with_session();
    frontend.receive(id, &encoded(&write()).repeat(3), START);
    assert_eq!((frontend.commands.count(), frontend.flow.held_bytes()), (3, frontend.commands.len()));
}

/// Older releases cannot decode this flag.
#[test]
fn only_a_reconfig_with_a_large_id_is_marked_and_only_if_all_servers_know_such_ids() {
    let reconfig = |id: u32| Request::Reconfig {
        joining: Some(format!("server.{id}=10.0.0.2:2888:3888").into()),
        leaving: None,
        new_members: None,
        config_id: -1,
    };
    for (request, mark_bytes) in [(write(), 0), (reconfig(254), 0), (reconfig(255), 1)] {
        let [among_old, among_new] = [false, true].map(|is_known| {
            let (mut frontend, _inbox, id) = with_session();
            frontend.settings.lease.set_any_id_known(is_known);
            send(&mut frontend, id, &request, START);
            frontend.commands.len()
        });
        assert_eq!(among_new, among_old + mark_bytes, "{request:?}");
    }
}

#[test]
fn a_rejected_write_is_audited_with_its_session() {
    let (mut frontend, _inbox, id) = with_session();
    let log = Results::of(&mut frontend);
    send(&mut frontend, id, &Request::Delete { path: "/zookeeper/ostler".into(), version: -1 }, START);
    assert_eq!(log.0.lock().iter().map(|entry| entry.session).collect::<Vec<_>>(), [Some(S)]);
}

//! The submission of writes, and their form in the log.

use std::sync::Arc;

use ostler_tree::{Command, Settings, State};
use ostler_types::time::Millis;
use ostler_types::{LogIndex, Term, Zxid};
use ostler_wire::Request;
use ostler_wire::keeper::{Write, Writes};

use super::ordering::{read, unanswered, write};
use super::{Results, S, START, encoded, send, with_session};
use crate::ConnId;
use crate::frontend::limits::flow_control::LARGE_REQUEST;
use crate::frontend::{ConnectionEnd, Frontend};
use crate::shared::inbox::{Inbox, Publication};
use crate::shared::turnstile::Reader;

/// Passes bytes to the frontend. Returns whether it has taken the state's lock, under which it drains its inbox.
fn takes_lock(frontend: &mut Frontend, id: ConnId, bytes: &[u8]) -> bool {
    frontend.inbox.push(Publication { zxid: Zxid(1), items: Vec::new() });
    frontend.receive(id, bytes, START);
    !frontend.inbox.is_waiting()
}

#[test]
fn a_write_in_pieces_is_numbered_without_the_state_when_it_is_whole() {
    let (write, read) = (encoded(&write()), encoded(&read()));
    for (request, missing, is_taken) in [(&write, 0, true), (&write, 1, false), (&read, 0, false)] {
        let (mut frontend, _inbox, id) = with_session();
        frontend.receive(id, &request[..14], START);
        let rest = &request[14..request.len() - missing];
        assert_eq!(takes_lock(&mut frontend, id, rest), request == &read, "{request:?} without {missing}");
        assert_eq!(frontend.commands.count(), usize::from(is_taken));
    }
}

#[test]
fn keepers_writes_need_the_state_only_for_a_recursive_delete() {
    let path = || "/a".into();
    let writes =
        [Write::TryRemove { path: path(), version: -1 }, Write::RemoveRecursive { path: path(), limit: 9 }];
    for (write, needs_state) in writes.into_iter().zip([false, true]) {
        let (mut frontend, _inbox, id) = with_session_at(Settings::KEEPER);
        let mut frame = [1, write.op().code()].map(i32::to_be_bytes).concat();
        Writes::One(write).encode_body(&mut frame);
        frame.splice(0..0, (frame.len() as i32).to_be_bytes());
        assert_eq!((takes_lock(&mut frontend, id, &frame), frontend.commands.count()), (needs_state, 1));
    }
}

/// A frontend with a session, whose state has this feature level.
fn with_session_at(feature_level: u32) -> (Frontend, Arc<Inbox>, ConnId) {
    let (mut frontend, inbox, id) = with_session();
    let mut state = State::with_index_seed(7);
    state.begin_entry(Term(1), LogIndex(1), 0);
    state.apply(&Command::Configure(Settings { feature_level, ..Settings::default() }), None);
    frontend.state =
        crate::frontend::StateLock::new(Reader::new(Arc::new(state.into()), inbox.turnstile.clone()));
    frontend.resume(START);
    (frontend, inbox, id)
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
        let has_locked = takes_lock(&mut frontend, id, &encoded(request));
        assert_eq!((has_locked, unanswered(&frontend, id)), (!is_taken, usize::from(is_taken)));
    }
}

#[test]
fn writes_in_flight_count_with_their_size_in_the_log() {
    let (mut frontend, _inbox, id) = with_session();
    frontend.receive(id, &encoded(&write()).repeat(3), START);
    assert_eq!((frontend.commands.count(), frontend.flow.held_bytes()), (3, frontend.commands.len()));
}

#[test]
fn only_a_reconfig_with_a_large_id_is_marked() {
    let reconfig = |id: u32| Request::Reconfig {
        joining: Some(format!("server.{id}=10.0.0.2:2888:3888").into()),
        leaving: None,
        new_members: None,
        config_id: -1,
    };
    let bytes_beyond_request = |request: Request<'_>| {
        let (mut frontend, _inbox, id) = with_session();
        send(&mut frontend, id, &request, START);
        frontend.commands.len() - encoded(&request).len()
    };
    let [plain, short_id, large_id] = [write(), reconfig(254), reconfig(255)].map(bytes_beyond_request);
    assert_eq!([short_id, large_id], [plain, plain + 1]);
}

#[test]
fn a_rejected_write_is_audited_with_its_session() {
    let (mut frontend, _inbox, id) = with_session();
    let log = Results::of(&mut frontend);
    send(&mut frontend, id, &Request::Delete { path: "/zookeeper/ostler".into(), version: -1 }, START);
    assert_eq!(log.0.lock().iter().map(|entry| entry.session).collect::<Vec<_>>(), [Some(S)]);
}

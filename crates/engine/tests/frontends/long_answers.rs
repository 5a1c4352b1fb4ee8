//! Answers that are made in parts, at a frontend whose parts are as short as can be.

use std::sync::Arc;

use ostler_engine::{
    ConnId, ConnectionEnd, Frontend, Inbox, Lease, Millis, Publication, Published, SharedState,
};
use ostler_tree::{AclEntry, Command, Operation};
use ostler_types::{ErrorCode, Generation, NodeKind, Sequence, SessionId, WriteId};
use ostler_wire::{OpCode, ReplyHeader, Response};

use crate::keeper::{MULTI_READ, body, create_body, items};
use crate::read_only::{START, answer, connect, frontend_on, with_session};
use crate::world::code;

pub const NOW: Millis = START + 5_000;
/// Keeper's code for "try again later".
const LATER: i32 = -10;

/// The opcode and the body of a read.
pub type Read = (i32, Vec<u8>);

pub fn data(path: &str) -> Read {
    (4, body(path, &[0]))
}

pub fn names(path: &str) -> Read {
    (500, body(path, &[0, 0]))
}

pub fn with_data(path: &str) -> Read {
    (506, body(path, &[0, 0, 1, 1]))
}

pub fn below(path: &str) -> Read {
    (507, body(path, &u32::MAX.to_be_bytes()))
}

/// A multiRead of `read`, and so many others that nothing changes.
pub fn followed_by(read: Read, others: usize) -> Read {
    (MULTI_READ, items(&[vec![read], vec![(3, body("/mine", &[0])); others]].concat()))
}

pub fn create(path: &str) -> Operation<'_> {
    let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
    Operation::Create { path, data: None, acl, flags: 0, kind, want_stat: false }
}

pub fn set(path: &str) -> Operation<'_> {
    Operation::SetData { path, data: Some(b"new"), version: -1 }
}

pub fn delete(path: &str) -> Operation<'_> {
    Operation::Delete { path, version: -1 }
}

/// A frontend, and a session elsewhere that writes.
pub struct Server {
    pub frontend: Frontend,
    pub state: SharedState,
    pub inbox: Arc<Inbox>,
    last_write: WriteId,
}

impl Server {
    pub fn with(paths: &[&str]) -> Server {
        let (state, session) = with_session();
        let (state, inbox) = (Arc::new(parking_lot::RwLock::new(state)), Arc::<Inbox>::default());
        let frontend = frontend_on(state.clone(), true, inbox.clone(), Arc::new(Lease::new(800)));
        let last_write = WriteId { session, generation: Generation(1), sequence: Sequence(1) };
        let mut server = Server { frontend, state, inbox, last_write };
        paths.iter().for_each(|path| server.write(create(path)));
        server
    }

    /// With so many children of `/p`, which are named by numbers.
    pub fn crowded(children: usize) -> Server {
        let mut server = Server::with(&["/p"]);
        (0..children).for_each(|child| server.write(create(&format!("/p/{child}"))));
        server
    }

    pub fn command<'a>(&mut self, operation: Operation<'a>) -> Command<'a> {
        self.last_write.sequence = self.last_write.sequence.next();
        Command::Write { id: self.last_write, auth: &[], operation }
    }

    pub fn write(&mut self, operation: Operation<'_>) {
        let (command, mut changes) = (self.command(operation), Vec::new());
        let mut state = self.state.write();
        state.apply(&command, self.inbox.is_watching().then_some(&mut changes));
        let items = changes.into_iter().map(|change| Published::Changed(Arc::new(change))).collect();
        self.inbox.push(Publication { zxid: state.last_zxid(), items });
    }

    /// A new client sends a request.
    pub fn ask(&mut self, read: &Read) -> ConnId {
        let id = connect(&mut self.frontend, SessionId::NONE, true, NOW);
        answer(&mut self.frontend, id);
        self.send(id, read);
        id
    }

    fn send(&mut self, id: ConnId, (op, body): &Read) {
        let head = [8 + body.len() as i32, 1, *op].map(i32::to_be_bytes).concat();
        self.frontend.receive(id, &[&head[..], body].concat(), NOW);
    }

    /// The error and the body of the answer, if it has come.
    pub fn answer(&mut self, id: ConnId) -> Option<(i32, Vec<u8>)> {
        let bytes = answer(&mut self.frontend, id);
        ReplyHeader::decode(&bytes).ok().map(|(header, body)| (header.err, body.to_vec()))
    }

    /// Turns until the answer has come, with `between` before each. Also returns their number.
    fn wait(&mut self, id: ConnId, mut between: impl FnMut(&mut Server, usize)) -> (i32, Vec<u8>, usize) {
        for turn in 0..1_000 {
            if let Some((err, body)) = self.answer(id) {
                let held = self.frontend.leftovers(NOW);
                assert!(!held.iter().any(|(what, _)| what.ends_with("requests")), "{held:?}");
                return (err, body, turn);
            }
            between(self, turn);
            self.frontend.tick(NOW);
        }
        panic!("no answer");
    }

    pub fn call(&mut self, read: &Read) -> (i32, Vec<u8>, usize) {
        let id = self.ask(read);
        self.wait(id, |_, _| ())
    }
}

const FAMILY: [&str; 5] = ["/p", "/p/a", "/p/a/x", "/q", "/q/a"];

#[test]
fn a_long_answer_shows_a_change_of_what_it_has_read_already() {
    for (read, change) in [
        (data("/p"), set("/p")),
        (data("/new"), create("/new")),
        (names("/p"), create("/p/b")),
        (with_data("/p"), set("/p")),
        (with_data("/p"), set("/p/a")),
        (with_data("/p"), create("/p/a/y")),
        (with_data("/"), set("/q")),
        (below("/p"), create("/p/a/x/deep")),
        (below("/p/a/x"), delete("/p/a/x")),
    ] {
        let (mut server, request) = (Server::with(&FAMILY), followed_by(read, 12));
        let before = server.call(&request).1;
        let id = server.ask(&request);
        (0..8).for_each(|_| server.frontend.tick(NOW));
        assert_eq!(server.answer(id), None);
        server.write(change.clone());
        let (err, shown, _) = server.wait(id, |_, _| ());
        assert!(err == 0 && shown != before && shown == server.call(&request).1, "{change:?}");
    }
}

#[test]
fn a_long_answer_is_not_held_up_by_changes_that_it_does_not_show() {
    for (read, change) in [
        (data("/p"), set("/p/a")),
        (names("/p"), set("/p/a")),
        (with_data("/p"), set("/p/a/x")),
        (with_data("/p"), set("/q/a")),
        (below("/p"), set("/p/a")),
        (below("/p"), Operation::Multi(vec![create("/px"), delete("/px")])),
    ] {
        let (mut server, request) = (Server::with(&FAMILY), followed_by(read, 12));
        let undisturbed = server.call(&request);
        let id = server.ask(&request);
        assert_eq!(server.wait(id, |server, _| server.write(change.clone())), undisturbed, "{change:?}");
    }
}

#[test]
fn reads_of_what_changes_all_the_time_get_a_last_attempt_of_four_parts() {
    for (others, expected) in [(3, 0), (4, LATER)] {
        let mut server = Server::with(&FAMILY);
        let id = server.ask(&followed_by(data("/p"), others));
        assert_eq!(server.wait(id, |server, _| server.write(set("/p"))).0, expected);
    }
}

#[test]
fn others_have_their_turns_during_every_kind_of_long_list() {
    let mut server = Server::crowded(200);
    let plain = |op: OpCode| (op.code(), body("/p", &[0]));
    // Without a Stat and with one.
    let (name_bytes, stat_bytes) = (4 + 200 * 4 + 10 + 90 * 2 + 100 * 3, 68);
    for (read, least_turns, bytes) in [
        (plain(OpCode::GetChildren), 200, name_bytes),
        (plain(OpCode::GetChildren2), 200, name_bytes + stat_bytes),
        (names("/p"), 3, name_bytes + stat_bytes),
        // Only the ephemeral ones, of which there are none.
        ((500, body("/p", &[0, 2])), 3, 4 + stat_bytes),
        (below("/p"), 200, name_bytes + 200 * "/p/".len()),
    ] {
        let (err, shown, turns) = server.call(&read);
        assert_eq!((err, shown.len()), (0, bytes), "{read:?}");
        assert!(turns >= least_turns, "{read:?} in {turns} turns");
    }
}

#[test]
fn a_list_that_is_begun_again_and_again_is_made_at_once_in_the_end() {
    let mut server = Server::crowded(100);
    let id = server.ask(&(OpCode::GetChildren.code(), body("/p", &[0])));
    let (_, shown, turns) = server.wait(id, |server, turn| server.write(delete(&format!("/p/{turn}"))));
    let Ok(Response::Strings { strings }) = Response::decode(OpCode::GetChildren, &shown) else { panic!() };
    assert!(turns < 20 && strings.len() == 100 - turns, "{} after {turns} turns", strings.len());
}

#[test]
fn the_long_answer_of_a_client_that_is_gone_is_dropped() {
    let mut server = Server::crowded(100);
    let id = server.ask(&names("/p"));
    server.frontend.remove(id, ConnectionEnd::PeerClosed, NOW);
    server.frontend.tick(NOW);
    assert_ne!(server.frontend.next_deadline(), 0, "there is nothing left to do");
    assert!(!server.inbox.is_watching());
}

#[test]
fn a_long_answer_sets_its_watch_is_counted_and_lets_the_next_request_go_on() {
    for read in [(OpCode::GetChildren.code(), body("/p", &[1])), (500, body("/p", &[1, 0]))] {
        let mut server = Server::crowded(100);
        let id = server.ask(&read);
        server.send(id, &data("/p"));
        assert_eq!(server.wait(id, |_, _| ()).0, 0);
        assert_eq!(server.frontend.connection_facts(NOW)[0].answered, 3, "with the handshake");
        assert_eq!(server.frontend.watchers_of("/p").len(), 1);
    }
}

#[test]
fn what_a_read_only_session_may_not_ask_is_refused_once_however_long_it_is() {
    let mut server = Server::with(&[]);
    let id = server
        .ask(&(OpCode::Auth.code(), [vec![0; 4], body("ostler", &body("reads=linearizable", &[]))].concat()));
    assert_eq!(server.answer(id), Some((0, vec![])));
    for request in [(OpCode::SetWatches.code(), vec![0; 70_000]), (502, create_body("/a", b"", 0))] {
        server.send(id, &request);
        assert_eq!(server.answer(id), Some((code(ErrorCode::NotReadOnly), vec![])));
    }
}

#[test]
fn children_with_much_data_are_listed_whole() {
    let mut server = Server::crowded(100);
    let without = server.call(&with_data("/p")).1.len();
    for child in 0..100 {
        let path = format!("/p/{child}");
        server.write(Operation::SetData { path: &path, data: Some(&[7; 5_000]), version: -1 });
    }
    assert_eq!(server.call(&with_data("/p")).1.len(), without + 100 * 5_000);
}

/// The error of a multiRead for 33 MiB.
fn read_too_much(first: Read) -> i32 {
    let mut server = Server::with(&["/a"]);
    server.write(Operation::SetData { path: "/a", data: Some(&vec![7; 1 << 20]), version: -1 });
    server.call(&(MULTI_READ, items(&[vec![first], vec![data("/a"); 33]].concat()))).0
}

#[test]
fn a_multi_read_of_more_than_32_mib_is_refused() {
    assert_eq!(read_too_much(data("/")), code(ErrorCode::BadArguments));
}

#[test]
fn keepers_multi_read_of_more_than_32_mib_is_refused() {
    assert_eq!(read_too_much(names("/")), code(ErrorCode::BadArguments));
}

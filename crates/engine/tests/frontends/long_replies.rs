//! Replies that are built in parts, on a frontend with the smallest possible part size.

use std::sync::Arc;

use ostler_engine::{ConnId, ConnectionEnd, Frontend, Inbox, Lease, Publication, Published, SharedState};
use ostler_tree::{AclEntry, Command, Operation};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{ErrorCode, Generation, NodeKind, Sequence, SessionId, WriteId};
use ostler_wire::{OpCode, ReplyHeader};

use crate::keeper::{MULTI_READ, body, create_body, items};
use crate::read_only::{START, answer, connect, frontend_on, with_session};
use crate::world::code;

pub const NOW: MonoTime = START.saturating_add(Millis(5_000));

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

/// A frontend, and a writing session on another server.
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
        let frontend = frontend_on(state.clone(), true, inbox.clone(), Arc::new(Lease::new(Millis(800))));
        let last_write = WriteId { session, generation: Generation(1), sequence: Sequence(1) };
        let mut server = Server { frontend, state, inbox, last_write };
        paths.iter().for_each(|path| server.write(create(path)));
        server
    }

    /// Creates `/p` with this many numbered children.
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

    /// Returns the error and the body of the reply, if it has arrived.
    pub fn answer(&mut self, id: ConnId) -> Option<(i32, Vec<u8>)> {
        let bytes = answer(&mut self.frontend, id);
        ReplyHeader::decode(&bytes).ok().map(|(header, body)| (header.err, body.to_vec()))
    }

    /// Runs iterations until the reply arrives, calling `between` before each. Also returns the number of iterations.
    fn wait(&mut self, id: ConnId, mut between: impl FnMut(&mut Server, usize)) -> (i32, Vec<u8>, usize) {
        for turn in 0..1_000 {
            if let Some((err, body)) = self.answer(id) {
                let held = self.frontend.leak_check(NOW);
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
fn a_long_answer_shows_the_state_in_which_it_began() {
    let changes = [
        set("/p"),
        set("/p/a"),
        create("/new"),
        create("/p/b"),
        create("/p/a/x/deep"),
        delete("/p/a/x"),
        Operation::Multi(vec![delete("/p/a/x"), delete("/p/a"), create("/p/a")]),
    ];
    let reads = [data("/mine"), data("/p"), data("/new"), names("/p"), with_data("/p"), below("/p")];
    let request = (MULTI_READ, items(&reads));
    for change in changes {
        let (_, before, turns) = Server::with(&FAMILY).call(&request);
        for at in 1..turns {
            let mut server = Server::with(&FAMILY);
            let id = server.ask(&request);
            let write = |server: &mut Server, turn| {
                if turn == at {
                    server.write(change.clone());
                }
            };
            assert_eq!(server.wait(id, write), (0, before.clone(), turns), "{change:?} in iteration {at}");
            assert_ne!(server.call(&request).1, before, "{change:?}");
        }
    }
}

#[test]
fn every_kind_of_long_list_succeeds_despite_concurrent_changes() {
    let plain = (OpCode::GetChildren2.code(), body("/p", &[0]));
    for read in [plain, names("/p"), (500, body("/p", &[0, 1])), with_data("/p"), below("/p")] {
        let mut server = Server::crowded(100);
        let before = Server::crowded(100).call(&read);
        let id = server.ask(&read);
        let write = |server: &mut Server, turn: usize| {
            if turn > 0 {
                server.write(delete(&format!("/p/{}", turn * 7 % 100)));
                server.write(set(&format!("/p/{}", turn * 13 % 100)));
                server.write(create(&format!("/p/{}", turn * 3 % 150)));
            }
        };
        assert_eq!(server.wait(id, write), before, "{read:?}");
    }
}

#[test]
fn a_list_is_encoded_again_only_when_its_children_change() {
    let paths = ["/p", "/p/a", "/p/b"];
    let anew = [delete("/p/a"), delete("/p/b"), delete("/p"), create("/p"), create("/p/x"), create("/p/y")];
    for (change, is_cached) in [
        (vec![set("/p"), set("/p/a"), create("/p/a/deep")], true),
        (vec![create("/p/c"), delete("/missing")], true),
        (vec![delete("/p/a"), create("/p/c")], false),
        (anew.to_vec(), false),
    ] {
        let (mut server, mut control) = (Server::with(&paths), Server::with(&paths));
        server.call(&names("/p"));
        let [(err, shown, turns), expected] = [&mut server, &mut control].map(|server| {
            server.write(Operation::Multi(change.clone()));
            server.call(&names("/p"))
        });
        assert_eq!((err, shown, turns == 0), (0, expected.1, is_cached), "{change:?}");
    }
}

#[test]
fn readers_of_one_list_share_its_names_also_after_a_change() {
    let plain = |op: OpCode| (op.code(), body("/p", &[0]));
    for read in
        [plain(OpCode::GetChildren), plain(OpCode::GetChildren2), names("/p"), (506, body("/p", &[0; 4]))]
    {
        let mut server = Server::crowded(50);
        let (_, expected, _) = server.call(&read);
        let readers = [server.ask(&read), server.ask(&read)];
        let [first, second] =
            readers.map(|id| server.frontend.output(id).unwrap().slices()[1].as_ptr_range());
        assert!(first == second && first.start != first.end, "{read:?}");
        server.write(delete("/p/7"));
        assert_ne!(server.call(&read).1, expected);
        for id in readers {
            assert_eq!(server.answer(id), Some((0, expected.clone())), "{read:?}");
        }
    }
}

#[test]
fn a_herd_shares_the_names_that_its_first_reader_has_encoded() {
    let mut server = Server::crowded(50);
    let herd = [(); 20].map(|()| server.ask(&names("/p")));
    (0..500).for_each(|_| server.frontend.tick(NOW));
    let sharing = herd.iter().filter(|&&id| !server.frontend.output(id).unwrap().slices()[1].is_empty());
    assert!(sharing.count() >= 16);
    let replies = herd.map(|id| server.answer(id).unwrap());
    assert!(replies.iter().all(|reply| *reply == replies[0]));
}

#[test]
fn clients_that_do_not_read_do_not_keep_the_cache_full() {
    let (mut server, mut stalled) = (Server::crowded(50), Vec::new());
    for change in 0..64 {
        let (_, expected, _) = server.call(&names("/p"));
        let id = server.ask(&names("/p"));
        server.frontend.output_progress(id, NOW);
        stalled.push((id, expected));
        server.write(create(&format!("/p/new-{change}")));
    }
    let is_cached = |server: &mut Server| [(); 2].map(|()| server.call(&names("/p")).2)[1] == 0;
    assert!(!is_cached(&mut server));
    server.frontend.take_requests(NOW, NOW);
    assert!(!is_cached(&mut server), "the clients may be waiting for the network");
    server.frontend.take_requests(NOW, NOW + Millis(500));
    assert!(is_cached(&mut server));
    for (id, expected) in stalled {
        assert_eq!(server.answer(id), Some((0, expected)));
    }
}

#[test]
fn a_large_subtree_is_counted_in_steps_and_in_one_state() {
    let count = |path| (OpCode::GetAllChildrenNumber.code(), body(path, &[]));
    let mut server = Server::crowded(100);
    ["/p/7/a", "/p/7/a/b", "/p/8/a"].into_iter().for_each(|path| server.write(create(path)));
    let id = server.ask(&count("/p"));
    let write = |server: &mut Server, turn: usize| {
        if turn > 0 {
            server.write(create(&format!("/p/8/{turn}")));
            server.write(delete(&format!("/p/{turn}")));
        }
    };
    let (err, number, turns) = server.wait(id, write);
    assert_eq!((err, number), (0, 103_i32.to_be_bytes().into()));
    assert!(turns >= 103, "{turns}");
    assert_eq!(server.call(&count("/p/7")), (0, 2_i32.to_be_bytes().into(), 0));
    assert_eq!(server.call(&count("/")).2, 0, "the root's count is known");
}

#[test]
fn other_clients_are_served_during_every_kind_of_long_list() {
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
        let (err, shown, turns) = Server::crowded(200).call(&read);
        assert_eq!((err, shown.len()), (0, bytes), "{read:?}");
        assert!(turns >= least_turns, "{read:?} in {turns} turns");
    }
}

#[test]
fn the_long_reply_of_a_disconnected_client_is_dropped() {
    let mut server = Server::crowded(100);
    let id = server.ask(&names("/p"));
    server.frontend.remove(id, ConnectionEnd::PeerClosed, NOW);
    server.frontend.tick(NOW);
    assert_ne!(server.frontend.next_deadline(), MonoTime::ZERO, "there is nothing left to do");
    assert!(!server.inbox.is_watching());
}

#[test]
fn a_long_reply_sets_its_watch_is_counted_and_unblocks_the_next_request() {
    for read in [(OpCode::GetChildren.code(), body("/p", &[1])), (500, body("/p", &[1, 0]))] {
        let mut server = Server::crowded(100);
        let id = server.ask(&read);
        server.send(id, &data("/p"));
        assert_eq!(server.wait(id, |_, _| ()).0, 0);
        server.frontend.record_latencies(|| NOW);
        assert_eq!(server.frontend.connection_info(NOW)[0].answered, 3, "with the handshake");
        assert_eq!(server.frontend.watchers_of("/p").len(), 1);
    }
}

#[test]
fn a_forbidden_read_only_request_is_rejected_once_however_long() {
    let mut server = Server::with(&[]);
    let id = server
        .ask(&(OpCode::Auth.code(), [vec![0; 4], body("ostler", &body("reads=linearizable", &[]))].concat()));
    assert_eq!(server.answer(id), Some((0, vec![])));
    for request in [(OpCode::SetWatches.code(), vec![0; 70_000]), (502, create_body("/a", b"", 0))] {
        server.send(id, &request);
        assert_eq!(server.answer(id), Some((code(ErrorCode::NotReadOnly), vec![])));
    }
}

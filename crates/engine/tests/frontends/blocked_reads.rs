//! Reads while a command is applied incrementally.

mod keeper;

use std::sync::Arc;

use ostler_engine::{ConnId, ConnectionEnd, Frontend, Inbox, Lease, Publication, Published, SharedState};
use ostler_tree::incremental_apply::{self, StateLock};
use ostler_tree::{AclEntry, Change, Command, Operation, State};
use ostler_types::time::Millis;
use ostler_types::{Generation, NodeKind, Sequence, SessionId, WatcherKind, WriteId, Xid};
use ostler_wire::multi::ReadOp;
use ostler_wire::{OpCode, ReplyHeader, Request, Response, SetWatches};
use parking_lot::{RwLock, RwLockWriteGuard};

use crate::read_only::{START, answer, connect, frontend_on, with_session};

/// Calls `turn` with the state in every pause between steps.
pub struct Between<'l, F> {
    pub lock: &'l RwLock<State>,
    pub held: Option<RwLockWriteGuard<'l, State>>,
    pub turn: F,
}

impl<F: FnMut()> StateLock for Between<'_, F> {
    fn state(&mut self) -> &mut State {
        self.held.as_mut().unwrap()
    }

    fn pause(&mut self) {
        self.held = None;
        (self.turn)();
        self.held = Some(self.lock.write());
    }

    fn released<T>(&mut self, work: impl FnOnce() -> T) -> T {
        work()
    }

    fn is_watched(&self) -> bool {
        true
    }
}

fn ask(frontend: &mut Frontend, id: ConnId, request: &Request<'_>) {
    let mut bytes = Vec::new();
    request.encode(Xid(7), &mut bytes);
    frontend.receive(id, &bytes, START + Millis(5_000));
}

fn children(bytes: &[u8]) -> usize {
    let (_, body) = ReplyHeader::decode(bytes).unwrap();
    let Ok(Response::Strings { strings }) = Response::decode(OpCode::GetChildren, body) else { panic!() };
    strings.len()
}

#[test]
fn a_long_multi_blocks_only_reads_of_znodes_that_it_changes() {
    let (state, session) = with_session();
    let state: SharedState = Arc::new(RwLock::new(state));
    let inbox = Arc::new(Inbox::default());
    let mut frontend = frontend_on(state.clone(), true, inbox.clone(), Arc::new(Lease::new(Millis(800))));
    let [other, changed, several, all, watching, behind, gone] = [(); 7].map(|()| {
        let id = connect(&mut frontend, SessionId::NONE, true, START + Millis(5_000));
        answer(&mut frontend, id);
        id
    });
    let names: Vec<String> = (0..1_000).map(|i| format!("/n{i}")).collect();
    let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
    let create =
        |path| Operation::Create { path, data: None, acl: acl.clone(), flags: 0, kind, want_stat: false };
    let operation = Operation::Multi(names.iter().map(|name| create(name)).collect());
    let id = WriteId { session, generation: Generation(1), sequence: Sequence(2) };
    let command = Command::Write { id, auth: &[], operation };
    let reads = |paths: [&'static str; 2]| {
        Request::MultiRead(paths.map(|path| ReadOp::GetData { path: path.into() }).into())
    };
    let untouched = [
        Request::Ping,
        Request::GetData { path: "/mine".into(), watch: false },
        reads(["/mine", "/zookeeper"]),
        Request::WhoAmI,
        Request::RemoveWatches { path: "/".into(), kind: WatcherKind::Any },
    ];
    let mut pauses = 0;
    let turn = || {
        pauses += 1;
        for request in &untouched {
            ask(&mut frontend, other, request);
            assert!(!answer(&mut frontend, other).is_empty(), "{request:?}");
        }
        if pauses == 1 {
            ask(&mut frontend, several, &reads(["/mine", "/"]));
            ask(&mut frontend, changed, &Request::GetChildren { path: "/".into(), watch: false });
            ask(&mut frontend, all, &Request::GetAllChildrenNumber { path: "/".into() });
            // This read is served when the preceding list is complete.
            ask(&mut frontend, behind, &Request::GetChildren { path: "/zookeeper".into(), watch: false });
            ask(&mut frontend, behind, &reads(["/mine", "/"]));
            (0..10).for_each(|_| frontend.tick(START + Millis(5_000)));
            assert!(!answer(&mut frontend, behind).is_empty());
            ask(&mut frontend, gone, &reads(["/mine", "/"]));
            frontend.remove(gone, ConnectionEnd::PeerClosed, START + Millis(5_000));
            let exist = (0..10_000).map(|i| format!("/n{i}").into()).collect();
            ask(&mut frontend, watching, &Request::SetWatches(SetWatches { exist, ..SetWatches::default() }));
        }
        for waiting in [changed, several, all, watching, behind] {
            assert!(answer(&mut frontend, waiting).is_empty());
        }
    };
    let mut changes: Vec<Change> = Vec::new();
    let mut between = Between { lock: &state, held: Some(state.write()), turn };
    incremental_apply::apply(&mut between, &command, &mut changes);
    drop(between);
    assert!(pauses > 10);

    inbox.push(Publication { zxid: state.read().last_zxid(), items: vec![Published::CommandCompleted] });
    frontend.process_inbox(START + Millis(5_000));
    // One child in each.
    (0..2_000).for_each(|_| frontend.tick(START + Millis(5_000)));
    assert_eq!(children(&answer(&mut frontend, changed)), 2 + names.len());
    for waiting in [several, all, behind] {
        assert!(!answer(&mut frontend, waiting).is_empty());
    }
    // Events for a thousand new znodes, and the reply.
    assert!(answer(&mut frontend, watching).len() > 1_000 * 30);
}

//! What a server can do for a proxy beyond its in-doubt record, history and pins, and what it promises beforehand.

use ostler_engine::ConnectionEnd;
use ostler_tree::HistoryLimits;
use ostler_types::time::Millis;
use ostler_types::{Generation, Xid, Zxid};
use ostler_wire::Request;
use ostler_wire::inquiry::{self, Inquiry};
use ostler_wire::multi::WriteOp;
use ostler_wire::proxy::{MoveReason, NOTICE_XID, PROXY_XID, WatchModes, after_read};
use ostler_wire::replay::ReplayStep::{self, Before, End, From, Write};

use crate::proxied_records::connect_proxy;
use crate::replay::{multi_set, shown, step, streams, world};
use crate::world::{Frame, Peer, Session, World, create, data_of, get, set};

const WRITE: Xid = Xid(1 << 10);

/// Sends a write that follows a read, and returns its reply.
fn write(world: &mut World, session: &Session, request: &Request<'_>) -> Frame {
    let xid = after_read(WRITE).0;
    world.call(session.peer, xid, request).into_iter().find(|frame| frame.xid == xid).unwrap()
}

fn resume(world: &mut World, session: &Session, position: Zxid) -> Peer {
    let peer = connect_proxy(world, Some(session), Some(MoveReason::ConnectionLost)).peer;
    assert_eq!(call(world, peer, From(position)).err, 0);
    peer
}

fn call(world: &mut World, peer: Peer, replay: ReplayStep) -> Frame {
    world.call(peer, PROXY_XID.0, &step(replay)).into_iter().find(|frame| frame.xid == PROXY_XID.0).unwrap()
}

/// Leaves the server without its pins, and without the history up to now.
pub fn forget_the_past(world: &mut World, writer: Peer) {
    world.state.write().set_history_limits(HistoryLimits { bytes: 0, ..HistoryLimits::default() });
    (0..11).for_each(|_| world.state.write().age_unacknowledged());
    world.must(writer, &set("/", b""));
}

#[test]
fn the_reply_to_any_multi_is_recovered() {
    let failing = vec![WriteOp::Check { path: "/missing".into(), version: 0 }; 2_000];
    for multi in [multi_set("/a", 10_000), Request::Multi(failing)] {
        let (mut world, _) = world();
        let (session, position) = (connect_proxy(&mut world, None, None), world.position());
        let lost = write(&mut world, &session, &multi);
        let peer = resume(&mut world, &session, position);
        assert!(data_of(&call(&mut world, peer, Write(Zxid(lost.zxid))))[4..] == lost.body);
    }
}

#[test]
fn without_the_history_a_replay_succeeds_only_if_no_watched_znode_has_changed() {
    for (changed, is_proven) in [("/b", true), ("/a/x", false)] {
        let (mut world, writer) = world();
        let (session, position) = (connect_proxy(&mut world, None, None), world.position());
        world.must(writer, &create(changed, 0));
        forget_the_past(&mut world, writer);
        let peer = resume(&mut world, &session, position);
        world.call(peer, PROXY_XID.0, &streams(&["/zookeeper/config"], &["/a"]));
        assert_eq!(call(&mut world, peer, End).err == 0, is_proven, "{changed}");
        world.must(writer, &set("/a", b""));
        assert_eq!(shown(&world.frames(peer)).len(), usize::from(is_proven));
    }
}

#[test]
fn without_the_pin_a_lost_read_is_served_in_its_place_only_if_its_znode_is_unchanged() {
    let (mut world, writer) = world();
    world.must(writer, &create("/b", 0));
    let (session, position) = (connect_proxy(&mut world, None, None), world.position());
    let zxid = Zxid(write(&mut world, &session, &set("/a", b"new")).zxid);
    forget_the_past(&mut world, writer);
    let peer = resume(&mut world, &session, position);
    assert_eq!(call(&mut world, peer, Before(zxid)).err, 0);
    // The unchanged znode has its reply, a notice of its watch and a progress notice.
    let frames = world.call(peer, 1, &get("/b", true));
    assert_eq!((frames.len(), frames[0].err, Zxid(frames[0].zxid)), (3, 0, position));
    let frames = world.call(peer, 2, &get("/a", true));
    assert!(frames.len() == 2 && frames[0].err != 0 && Zxid(frames[0].zxid) >= zxid);
}

fn is_confirmed(world: &mut World, inquiry: &Inquiry<'_>) -> bool {
    let (peer, mut bytes) = (world.open(0), Vec::new());
    inquiry.encode(&mut bytes);
    bytes.chunks(7).for_each(|piece| world.send(peer, piece));
    world.settle();
    let response = world.received(peer);
    let end = (response == inquiry::DECLINED).then_some(ConnectionEnd::StatusAnswered);
    assert_eq!(world.closed(peer), end);
    response == inquiry::CONFIRMED
}

#[test]
fn an_inquiry_is_confirmed_only_if_the_replay_would_succeed_and_leaves_the_session_alone() {
    let (mut world, writer) = world();
    world.must(writer, &create("/b", 0));
    let session = connect_proxy(&mut world, None, None);
    let mut inquiry = Inquiry::default();
    (inquiry.session, inquiry.password, inquiry.timeout_ms) = (session.id, &session.password, 4_000);
    (inquiry.position, inquiry.written_in, inquiry.writes) =
        (world.position(), Generation(1), vec![after_read(WRITE)]);
    write(&mut world, &session, &set("/a", b""));
    let with = |world: &mut World, inquiry: &Inquiry<'_>, change: fn(&mut Inquiry<'_>)| {
        let mut changed = inquiry.clone();
        change(&mut changed);
        is_confirmed(world, &changed)
    };
    assert!(is_confirmed(&mut world, &inquiry));
    assert!(!with(&mut world, &inquiry, |it| it.password = &[0; 16]));
    assert!(!with(&mut world, &inquiry, |it| it.timeout_ms = 3_600_000));
    assert!(!with(&mut world, &inquiry, |it| it.writes.insert(0, Xid(7))), "an earlier write was rejected");

    forget_the_past(&mut world, writer);
    inquiry.watches = Some(vec![(WatchModes::DATA, "/b".into())]);
    assert!(!is_confirmed(&mut world, &inquiry), "the pin is gone");
    inquiry.writes = vec![WRITE];
    assert!(is_confirmed(&mut world, &inquiry));
    assert!(!with(&mut world, &inquiry, |it| it.watches = None));
    assert!(!with(&mut world, &inquiry, |it| it.watches = Some(vec![(WatchModes::DATA, "/a".into())])));
    assert_eq!(world.closed(session.peer), None);
}

#[test]
fn a_proxy_gets_progress_notices_only_while_a_request_waits() {
    let (mut world, _) = world();
    let peer = connect_proxy(&mut world, None, None).peer;
    world.frames(peer);
    world.advance(Millis(1_000));
    assert_eq!(world.frames(peer), []);
    world.send(peer, &[0, 0, 0, 99]);
    world.advance(Millis(1_000));
    let frames = world.frames(peer);
    assert!(frames.len() >= 3 && frames.iter().all(|frame| frame.xid == NOTICE_XID.0), "{frames:?}");
}

#[test]
fn a_proxy_hears_from_a_server_that_prepares_a_long_reply_but_gets_no_progress_notice() {
    let (mut world, writer) = world();
    for batch in 0..20 {
        let paths: Vec<_> = (0..1_000).map(|number| format!("/a/{batch}-{number}")).collect();
        let write = |path| {
            if let Request::Create(it) = create(path, 0) { WriteOp::Create(it) } else { unreachable!() }
        };
        world.must(writer, &Request::Multi(paths.iter().map(|path| write(path)).collect()));
    }
    let peer = connect_proxy(&mut world, None, None).peer;
    world.frames(peer);
    world.ask(peer, 1, &Request::GetChildren { path: "/a".into(), watch: true });
    (0..3).for_each(|_| world.turn_after(Millis(300)));
    let early = world.frames(peer);
    assert!(!early.is_empty() && early.iter().all(|frame| frame.xid == NOTICE_XID.0 && frame.err != 0));
    world.settle();
    assert_eq!(shown(&world.frames(peer)), ["#1"]);
}

//! Replays and progress notices for clients that connect directly (docs/reference/protocol.md, "Replay").

use ostler_engine::{ConnectionEnd, Publication, Published};
use ostler_tree::{AclEntry as TreeAclEntry, Command, HistoryLimits, Operation, Tenant, incremental_apply};
use ostler_types::time::Millis;
use ostler_types::{AddWatchMode, ErrorCode, NodeKind, Perms, Sequence, WriteId, Xid, Zxid};
use ostler_wire::multi::WriteOp;
use ostler_wire::proxy::{NOTICE_XID, PROXY_XID, after_read};
use ostler_wire::replay::ReplayStep::{self, End, From, Progress};
use ostler_wire::{AclEntry, Create, CreateForm, Request, SetWatches};

use crate::blocked_reads::Between;
use crate::proxied_records::connect_proxy;
use crate::tenants;
use crate::world::{Frame, Peer, World, code, create, delete, get, set};

const TIMEOUT_MS: i32 = 40_000;

pub fn step(step: ReplayStep) -> Request<'static> {
    Request::GetData { path: step.to_string().into(), watch: false }
}

pub fn streams(persistent: &[&'static str], recursive: &[&'static str]) -> Request<'static> {
    let paths = |paths: &[&'static str]| paths.iter().map(|&path| path.into()).collect();
    Request::SetWatches2 {
        one_shot: SetWatches::default(),
        persistent: paths(persistent),
        persistent_recursive: paths(recursive),
    }
}

/// Events and replies, without notices.
pub fn shown(frames: &[Frame]) -> Vec<String> {
    let show = |frame: &Frame| match (frame.event(), frame.err) {
        (Some((kind, path)), _) => format!("{kind:?} {path}"),
        (None, 0) => format!("#{}", frame.xid),
        (None, err) => format!("#{} {:?}", frame.xid, ErrorCode::from_code(err).unwrap()),
    };
    frames.iter().filter(|frame| frame.xid != NOTICE_XID.0).map(show).collect()
}

fn events(frames: Vec<Frame>) -> Vec<Frame> {
    frames.into_iter().filter(|frame| frame.event().is_some()).collect()
}

pub fn multi_set(path: &str, count: usize) -> Request<'_> {
    Request::Multi(vec![WriteOp::SetData { path: path.into(), data: None, version: -1 }; count])
}

impl World {
    pub fn position(&self) -> Zxid {
        self.state.read().last_zxid()
    }

    fn limit_history(&self, bytes: usize) {
        self.state.write().set_history_limits(HistoryLimits { bytes, ..HistoryLimits::default() });
    }

    fn ask_replay(&mut self, peer: Peer, position: Zxid, watches: &Request<'_>) {
        self.ask(peer, 1, &step(From(position)));
        self.ask(peer, 2, watches);
        self.ask(peer, 3, &step(End));
    }

    /// Replays on a new connection, and returns what it has received.
    fn replay(&mut self, position: Zxid, watches: &Request<'_>) -> (Peer, Vec<Frame>) {
        let peer = self.connect(1, TIMEOUT_MS).peer;
        self.ask_replay(peer, position, watches);
        self.settle();
        (peer, self.frames(peer))
    }

    /// A connection on which a replay has begun and not advanced.
    fn begin_replay(&mut self, position: Zxid, watches: &Request<'_>) -> Peer {
        let peer = self.connect(1, TIMEOUT_MS).peer;
        self.ask(peer, 1, &step(From(position)));
        assert_eq!(shown(&self.call(peer, 2, watches)), ["#1", "#2"]);
        peer
    }
}

/// A world with the znode `/a`, and a connection for writes.
pub fn world() -> (World, Peer) {
    let mut world = World::new();
    let writer = world.connect(0, TIMEOUT_MS).peer;
    world.must(writer, &create("/a", 0));
    (world, writer)
}

#[test]
fn persistent_and_recursive_watches_get_the_events_that_a_connected_client_got() {
    for (watches, count) in
        [(streams(&["/a"], &[]), 3), (streams(&[], &["/a"]), 5), (streams(&["/a", "/a/b"], &["/", "/a"]), 9)]
    {
        let (mut world, writer) = world();
        let witness = world.connect(0, TIMEOUT_MS).peer;
        world.must(witness, &watches);
        let position = world.position();
        for write in
            [create("/a/b", 0), set("/a", b"x"), multi_set("/a/b", 2), create("/c", 0), delete("/a/b")]
        {
            world.must(writer, &write);
        }
        world.must(writer, &delete("/c"));

        let (peer, frames) = world.replay(position, &watches);
        let reply = |xid| frames.iter().find(|frame| frame.xid == xid).map(|frame| Zxid(frame.zxid));
        assert_eq!([1, 2, 3].map(reply), [position, Zxid(-1), world.position()].map(Some));
        assert_eq!(
            frames.last().map(|last| (last.xid, Zxid(last.zxid))),
            Some((NOTICE_XID.0, world.position()))
        );
        let replayed = events(frames);
        assert_eq!((replayed.len(), &replayed), (count, &world.frames(witness)));
        world.must(writer, &set("/a", b"y"));
        assert_eq!(shown(&world.frames(peer)), ["NodeDataChanged /a"]);
    }
}

#[test]
fn one_shot_watches_fire_once_for_their_first_change_even_if_it_left_no_trace() {
    let (mut world, writer) = world();
    world.must(writer, &create("/same", 0));
    let position = world.position();
    for write in [create("/a/b", 0), delete("/a/b"), set("/a", b"x"), delete("/a"), create("/a", 0)] {
        world.must(writer, &write);
    }
    let watches = SetWatches {
        relative_zxid: position,
        data: vec!["/a".into(), "/same".into()],
        exist: vec!["/a/b".into()],
        child: vec!["/a".into()],
    };
    let (peer, frames) = world.replay(position, &Request::SetWatches(watches));
    assert_eq!(
        shown(&frames),
        ["#1", "#2", "NodeCreated /a/b", "NodeChildrenChanged /a", "NodeDataChanged /a", "#3"]
    );
    for write in [create("/a/b", 0), set("/a", b"y"), set("/same", b"y")] {
        world.must(writer, &write);
    }
    assert_eq!(shown(&world.frames(peer)), ["NodeDataChanged /same"]);
}

#[test]
fn the_acl_at_the_time_of_a_change_decides_who_gets_its_event() {
    let (mut world, writer) = world();
    let acl = |scheme: &'static str, id: &'static str| {
        Some(vec![AclEntry { perms: Perms::ALL, scheme: Some(scheme.into()), id: Some(id.into()) }])
    };
    let login = Request::Auth { scheme: Some("digest".into()), auth: Some(b"u:p") };
    world.call(writer, Xid::AUTH.0, &login);
    let position = world.position();
    let (form, path) = (CreateForm::Create, "/a/own");
    for write in [
        Request::Create(Create { form, path: path.into(), data: None, acl: acl("auth", ""), flags: 0 }),
        set(path, b"x"),
        Request::SetAcl { path: path.into(), acl: acl("world", "anyone"), version: -1 },
        delete(path),
    ] {
        world.must(writer, &write);
    }
    let (_, frames) = world.replay(position, &streams(&[], &["/a"]));
    assert_eq!(shown(&events(frames)), ["NodeDeleted /a/own"]);
    // A withheld event consumes a one-shot watch, as it does without a replay.
    let once = Request::SetWatches(SetWatches { exist: vec![path.into()], ..SetWatches::default() });
    assert_eq!(shown(&world.replay(position, &once).1), ["#1", "#2", "#3"]);

    let owner = world.connect(1, TIMEOUT_MS).peer;
    world.ask(owner, Xid::AUTH.0, &login);
    world.ask_replay(owner, position, &streams(&[], &["/a"]));
    world.settle();
    assert_eq!(
        shown(&events(world.frames(owner))),
        ["NodeCreated /a/own", "NodeDataChanged /a/own", "NodeDeleted /a/own"]
    );
}

#[test]
fn changes_during_a_replay_wait_for_its_end_and_no_frame_shows_their_zxid() {
    let (mut world, writer) = world();
    let position = world.position();
    world.must(writer, &create("/a/b", 0));
    let peer = world.begin_replay(position, &streams(&[], &["/a"]));
    world.must(writer, &create("/a/c", 0));

    let frames = world.call(peer, Xid::PING.0, &Request::Ping);
    assert_eq!(shown(&frames), ["#-2"]);
    assert_eq!(frames.iter().map(|frame| Zxid(frame.zxid)).max(), Some(position));
    assert_eq!(shown(&world.call(peer, 3, &step(End))), ["NodeCreated /a/b", "NodeCreated /a/c", "#3"]);
}

#[test]
fn beyond_the_history_set_watches_has_its_ordinary_effect() {
    let (mut world, writer) = world();
    world.limit_history(4 << 10);
    let position = world.position();
    while world.state.read().history_floor() <= position {
        world.must(writer, &set("/a", b"x"));
    }
    let one_shot = SetWatches { relative_zxid: position, data: vec!["/a".into()], ..SetWatches::default() };
    let watches =
        Request::SetWatches2 { one_shot, persistent: vec!["/a".into()], persistent_recursive: vec![] };
    let (peer, frames) = world.replay(position, &watches);
    assert_eq!(shown(&frames), ["#1 NoNode", "NodeDataChanged /a", "#2", "#3 BadArguments"]);
    // The connection has notices, so its next replay can succeed.
    let zxid = world.must(writer, &set("/a", b"y")).zxid;
    let frames: Vec<_> = world.frames(peer).iter().map(|frame| (Xid(frame.xid), frame.zxid)).collect();
    assert_eq!(frames, [(Xid::NOTIFICATION, zxid), (NOTICE_XID, zxid)]);

    let floor = world.state.read().history_floor();
    let (_, frames) = world.replay(floor, &streams(&["/a"], &[]));
    assert_eq!(events(frames)[0].zxid, floor.0 + 1);
}

#[test]
fn a_replay_that_the_history_overtakes_closes_its_connection() {
    let (mut world, writer) = world();
    world.limit_history(4 << 10);
    let position = world.position();
    let peer = world.begin_replay(position, &streams(&["/a"], &[]));
    while world.state.read().history_floor() <= position {
        world.must(writer, &set("/a", b"x"));
    }
    assert_eq!(shown(&world.call(peer, 3, &step(End))), [""; 0]);
    assert_eq!(world.closed(peer), Some(ConnectionEnd::Throttled));
}

#[test]
fn steps_out_of_place_are_refused() {
    let (mut world, _) = world();
    let peer = world.connect(1, TIMEOUT_MS).peer;
    let now = world.position();
    let error = |world: &mut World, request: Request<'_>| world.call(peer, 1, &request)[0].err;
    for refused in [End, From(Zxid(now.0 + 1))] {
        assert_eq!(error(&mut world, step(refused)), code(ErrorCode::BadArguments), "{refused}");
    }
    for of_proxy in [ReplayStep::Writes, ReplayStep::Before(now), ReplayStep::Write(now)] {
        assert_eq!(error(&mut world, step(of_proxy)), code(ErrorCode::Unimplemented), "{of_proxy}");
    }
    let errors = [step(From(now)), step(From(now)), step(End), get("/a", true), step(From(now))]
        .map(|request| error(&mut world, request));
    assert_eq!(errors, [0, code(ErrorCode::BadArguments), 0, 0, code(ErrorCode::BadArguments)]);
}

#[test]
fn pipelined_queries_of_the_history_take_several_iterations() {
    let (mut world, writer) = world();
    world.limit_history(16 << 20);
    (0..10).for_each(|_| drop(world.must(writer, &multi_set("/a", 1_000))));
    let peer = world.connect(1, TIMEOUT_MS).peer;
    let query =
        Request::GetData { path: "/zookeeper/ostler/changes/znode/newest/start/1/none".into(), watch: false };
    (1..=10).for_each(|xid| world.ask(peer, xid, &query));
    world.turn_frontend(1);
    let mut replies = shown(&world.frames(peer));
    assert!((1..10).contains(&replies.len()), "{replies:?}");
    world.advance(Millis(2_000));
    replies.extend(shown(&world.frames(peer)));
    assert_eq!(replies, (1..=10).map(|xid| format!("#{xid}")).collect::<Vec<_>>());
}

#[test]
fn a_long_replay_takes_several_iterations_and_pauses_only_between_transactions() {
    const TRANSACTIONS: usize = 50;
    const CHANGES: usize = 1_000;
    for bytes_per_turn in [usize::MAX, 200 << 10] {
        let (mut world, writer) = world();
        world.limit_history(16 << 20);
        let position = world.position();
        for _ in 0..TRANSACTIONS {
            world.must(writer, &multi_set("/a", CHANGES));
        }
        let peer = world.connect(1, TIMEOUT_MS).peer;
        world.takes(peer, bytes_per_turn);
        world.ask_replay(peer, position, &streams(&["/a"], &[]));
        world.ask(peer, 4, &get("/a", false));
        world.turn_frontend(1);
        let mut frames = world.frames(peer);
        assert!((1..TRANSACTIONS * CHANGES).contains(&events(frames.clone()).len()));

        world.asleep[1] = true;
        world.must(writer, &multi_set("/a", CHANGES));
        world.asleep[1] = false;
        world.advance(Millis(2_000));
        frames.extend(world.frames(peer));
        let (mut count, mut last) = (0, position.0);
        for frame in &frames {
            if frame.event().is_some() {
                assert!(frame.zxid > last || frame.zxid == last && count % CHANGES != 0);
                (count, last) = (count + 1, frame.zxid);
            } else if frame.xid == NOTICE_XID.0 {
                assert!(count % CHANGES == 0 && frame.zxid >= last);
                last = frame.zxid;
            }
        }
        assert_eq!(count, (TRANSACTIONS + 1) * CHANGES);
        assert_eq!(shown(&frames)[2 + count..], ["#3", "#4"]);
    }
}

#[test]
fn a_replay_does_not_end_during_a_partly_applied_command() {
    let (mut world, _) = world();
    let author = world.connect(0, TIMEOUT_MS).id;
    let position = world.position();
    let peer = world.begin_replay(position, &streams(&[], &["/a"]));
    let names: Vec<String> = (0..1_000).map(|number| format!("/a/n{number}")).collect();
    let (acl, kind) = (Some(TreeAclEntry::open()), NodeKind::Plain);
    let create =
        |path| Operation::Create { path, data: None, acl: acl.clone(), flags: 0, kind, want_stat: false };
    let operation = Operation::Multi(names.iter().map(|name| create(name)).collect());
    let state = world.state.clone();
    let generation = state.read().session(author).unwrap().generation;
    let id = WriteId { session: author, generation, sequence: Sequence(1) };

    world.ask(peer, 3, &step(End));
    let mut pauses = 0;
    let turn = || {
        pauses += 1;
        world.turn_frontend(1);
        assert_eq!(shown(&world.frames(peer)), [""; 0]);
    };
    let mut changes = Vec::new();
    let mut between = Between { lock: &state, held: Some(state.write()), turn };
    incremental_apply::apply(&mut between, &Command::Write { id, auth: &[], operation }, &mut changes);
    drop(between);
    assert!(pauses > 10);

    let items = changes
        .into_iter()
        .map(|change| Published::Changed(change.into()))
        .chain([Published::CommandCompleted])
        .collect();
    world.inboxes[1].push(Publication { zxid: world.position(), items });
    world.turn_frontend(1);
    let expected = names.iter().map(|name| format!("NodeCreated {name}")).chain(["#3".to_owned()]);
    assert_eq!(shown(&world.frames(peer)), expected.collect::<Vec<_>>());
}

#[test]
fn notices_keep_an_idle_connection_with_watches_within_the_history() {
    let (mut world, writer) = world();
    world.limit_history(4 << 10);
    let [idle, without_watches, stock] = [(); 3].map(|()| world.connect(1, TIMEOUT_MS).peer);
    let watch = Request::AddWatch { path: "/quiet".into(), mode: AddWatchMode::Persistent };
    world.must(stock, &watch);
    world.call(without_watches, 1, &step(Progress));
    world.call(idle, 1, &step(Progress));
    let first = world.call(idle, 2, &watch).pop().unwrap().zxid;

    let mut position = first;
    for _ in 0..300 {
        world.must(writer, &set("/a", b"x"));
        world.advance(Millis(50));
        for notice in world.frames(idle) {
            assert!(notice.xid == NOTICE_XID.0 && notice.zxid >= position, "{notice:?}");
            position = notice.zxid;
        }
        assert!(position >= world.state.read().history_floor().0);
    }
    assert!(world.state.read().history_floor().0 > first);
    assert_eq!((world.frames(without_watches), world.frames(stock)), (vec![], vec![]));
    // Without changes there are no more notices.
    world.advance(Millis(2_000));
    world.frames(idle);
    world.advance(Millis(5_000));
    assert_eq!(world.frames(idle), []);
}

#[test]
fn a_long_read_that_sets_a_watch_is_answered_during_a_replay() {
    let (mut world, writer) = world();
    for number in 0..400 {
        world.must(writer, &create(&format!("/a/{number:01000}"), 0));
    }
    let peer = connect_proxy(&mut world, None, None).peer;
    let position = world.position();
    world.call(peer, after_read(Xid(2048)).0, &set("/a", b"x"));
    for replay in [From(position), ReplayStep::Before(world.position())] {
        assert_eq!(shown(&world.call(peer, PROXY_XID.0, &step(replay))), ["#-17"]);
    }
    assert_eq!(
        shown(&world.call(peer, 4096, &Request::GetChildren { path: "/a".into(), watch: true })),
        ["#4096"]
    );
}

#[test]
fn a_read_that_a_limit_refuses_keeps_its_place_in_a_replay() {
    let mut world = tenants::world();
    tenants::add(&mut world, Tenant { max_sessions: Some(1), ..tenants::tenant() });
    let admitted = world.connect(0, TIMEOUT_MS).peer;
    world.must(admitted, &get("/a", false));

    let peer = connect_proxy(&mut world, None, None).peer;
    let position = world.position();
    world.call(peer, after_read(Xid(2048)).0, &set("/b", b"x"));
    for replay in [From(position), ReplayStep::Before(world.position())] {
        assert_eq!(shown(&world.call(peer, PROXY_XID.0, &step(replay))), ["#-17"]);
    }
    let reply =
        world.call(peer, 4096, &get("/a", false)).into_iter().find(|frame| frame.xid == 4096).unwrap();
    assert_eq!((reply.err, reply.zxid), (code(ErrorCode::QuotaExceeded), position.0));
}

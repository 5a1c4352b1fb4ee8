//! No watch tells a client whether or when a znode has changed, unless the client may read it (CVE-2026-59739).

use ostler_tree::acl::digest_auth_id;
use ostler_types::{Acl, AddWatchMode, ErrorCode, Perms, WatcherKind, Xid, Zxid};
use ostler_wire::proxy::{NOTICE_XID, PROXY_XID};
use ostler_wire::replay::ReplayStep;
use ostler_wire::{AclEntry, Request, SetWatches};

use crate::proxied_records::connect_proxy;
use crate::replay::{shown, step, world};
use crate::world::{Frame, Peer, World, code, create, set};

const TIMEOUT_MS: i32 = 40_000;
const FUTURE: Zxid = Zxid(i64::MAX);

fn login() -> Request<'static> {
    Request::Auth { scheme: Some("digest".into()), auth: Some(b"ann:password") }
}

/// A world in which only the returned connection may read `/a`.
fn secret_world() -> (World, Peer) {
    let (mut world, owner) = world();
    world.call(owner, Xid::AUTH.0, &login());
    let entry = Acl { perms: Perms::ALL, id: digest_auth_id("ann:password") };
    let acl = Some(vec![AclEntry::from(&entry)]);
    world.must(owner, &Request::SetAcl { path: "/a".into(), acl, version: -1 });
    (world, owner)
}

fn change_secret(world: &mut World, owner: Peer) {
    world.must(owner, &set("/a", b"new"));
    world.must(owner, &create("/a/child-", 2));
}

fn data_and_child_watch(relative_zxid: Zxid) -> SetWatches<'static> {
    SetWatches { relative_zxid, data: vec!["/a".into()], exist: vec![], child: vec!["/a".into()] }
}

/// The watches as setWatches, as setWatches2, and in a request that is long enough to be processed as it arrives.
fn forms(watches: &SetWatches<'static>) -> [Request<'static>; 3] {
    let with = |persistent| Request::SetWatches2 {
        one_shot: watches.clone(),
        persistent,
        persistent_recursive: vec![],
    };
    [
        Request::SetWatches(watches.clone()),
        with(vec![]),
        with(vec![format!("/{}", "x".repeat(1_000)).into(); 100]),
    ]
}

/// Everything that the frames show, except for the last zxid, which every client may know.
fn contents(frames: Vec<Frame>) -> Vec<(i32, i32, Vec<u8>)> {
    frames.into_iter().map(|frame| (frame.xid, frame.err, frame.body)).collect()
}

#[test]
fn set_watches_reports_only_deletions_without_read_and_a_login_just_before_counts() {
    let mut watches = data_and_child_watch(Zxid::ZERO);
    watches.data.push("/a/gone".into());
    watches.exist.push("/a".into());
    for request in forms(&watches) {
        let (mut world, _) = secret_world();
        let stranger = world.connect(1, TIMEOUT_MS).peer;
        assert_eq!(shown(&world.call(stranger, 1, &request)), ["NodeDeleted /a/gone", "#1"]);

        let (ann, mut bytes) = (world.connect(1, TIMEOUT_MS).peer, Vec::new());
        login().encode(Xid::AUTH, &mut bytes);
        request.encode(Xid(1), &mut bytes);
        world.send(ann, &bytes);
        world.settle();
        assert_eq!(
            shown(&world.frames(ann)),
            [
                "#-4",
                "NodeDataChanged /a",
                "NodeDeleted /a/gone",
                "NodeCreated /a",
                "NodeChildrenChanged /a",
                "#1"
            ]
        );
    }
}

#[test]
fn a_restored_watch_is_used_up_only_if_it_has_missed_an_event() {
    for (since, events) in
        [(Zxid::ZERO, &[][..]), (FUTURE, &["NodeDataChanged /a", "NodeChildrenChanged /a"])]
    {
        for request in forms(&data_and_child_watch(since)) {
            let (mut world, owner) = secret_world();
            let peer = world.connect(1, TIMEOUT_MS).peer;
            world.must(peer, &request);
            world.call(peer, Xid::AUTH.0, &login());
            change_secret(&mut world, owner);
            assert_eq!(shown(&world.frames(peer)), events);
        }
    }
}

#[test]
fn neither_replies_nor_notices_show_whether_a_restored_watch_is_used_up() {
    for is_proxy in [false, true] {
        let [used_up, set] = [Zxid::ZERO, FUTURE].map(|since| {
            let (mut world, _) = secret_world();
            let session =
                if is_proxy { connect_proxy(&mut world, None, None) } else { world.connect(1, TIMEOUT_MS) };
            let mut frames = world.call(session.peer, 1, &Request::SetWatches(data_and_child_watch(since)));
            for kind in [WatcherKind::Data, WatcherKind::Children, WatcherKind::Any] {
                frames.extend(world.call(
                    session.peer,
                    2,
                    &Request::CheckWatches { path: "/a".into(), kind },
                ));
                frames.extend(world.call(
                    session.peer,
                    3,
                    &Request::RemoveWatches { path: "/a".into(), kind },
                ));
            }
            assert_eq!(frames.iter().any(|frame| frame.xid == NOTICE_XID.0), is_proxy);
            contents(frames)
        });
        assert_eq!(used_up, set, "proxy: {is_proxy}");
    }
}

#[test]
fn persistent_watches_can_be_checked_and_removed_without_read() {
    let modes = [
        (AddWatchMode::Persistent, WatcherKind::Persistent),
        (AddWatchMode::PersistentRecursive, WatcherKind::PersistentRecursive),
    ];
    let (mut world, _) = secret_world();
    let peer = world.connect(1, TIMEOUT_MS).peer;
    for (mode, own_kind) in modes {
        for kind in [own_kind, WatcherKind::Any] {
            let check = Request::CheckWatches { path: "/a".into(), kind };
            world.must(peer, &Request::AddWatch { path: "/a".into(), mode });
            world.must(peer, &check);
            world.must(peer, &Request::RemoveWatches { path: "/a".into(), kind });
            assert_eq!(world.call(peer, 1, &check)[0].err, code(ErrorCode::NoWatcher));
        }
    }
}

#[test]
fn a_proxy_gets_no_notice_of_a_withheld_event() {
    let (mut world, owner) = secret_world();
    let proxy = connect_proxy(&mut world, None, None).peer;
    world.call(proxy, 1, &Request::SetWatches(data_and_child_watch(FUTURE)));
    assert_eq!(world.stats[1].watches.get(), 2);
    change_secret(&mut world, owner);
    assert_eq!((world.frames(proxy), world.stats[1].watches.get()), (vec![], 0));
}

#[test]
fn a_replay_does_not_show_whether_it_has_passed_a_withheld_event() {
    for is_proxy in [false, true] {
        let [passed, not_passed] = [true, false].map(|passes| {
            let (mut world, owner) = secret_world();
            let before = world.position();
            change_secret(&mut world, owner);
            let position = if passes { before } else { world.position() };
            let (peer, xid) = match is_proxy {
                true => (connect_proxy(&mut world, None, None).peer, PROXY_XID.0),
                false => (world.connect(1, TIMEOUT_MS).peer, 1),
            };
            let requests = [
                step(ReplayStep::From(position)),
                Request::SetWatches(data_and_child_watch(position)),
                step(ReplayStep::End),
            ];
            let mut frames: Vec<_> =
                requests.iter().flat_map(|request| world.call(peer, xid, request)).collect();
            assert_eq!(world.stats[1].watches.get(), if passes { 0 } else { 2 });
            frames.extend(world.call(
                peer,
                2,
                &Request::CheckWatches { path: "/a".into(), kind: WatcherKind::Any },
            ));
            contents(frames)
        });
        assert_eq!(passed, not_passed, "proxy: {is_proxy}");
    }
}

#[test]
fn the_replay_of_a_recursive_watch_is_refused_at_a_hidden_name_that_is_older_than_the_session() {
    let entry = Acl { perms: Perms::ALL, id: digest_auth_id("ann:password") };
    let close = |path: &'static str| Request::SetAcl {
        path: path.into(),
        acl: Some(vec![AclEntry::from(&entry)]),
        version: -1,
    };
    let all = ["NodeCreated /open", "NodeCreated /a/name", "NodeCreated /a/name/below"];
    // An older session could have seen the names with a watch, unless too many have followed to tell its age.
    for (closed, top, later_sessions, expected) in [
        ("/a", "/", None, &all[..1]),
        ("/a/name", "/", None, &all[..1]),
        ("/open", "/a", None, &all[1..]),
        ("/a", "/", Some(0), &all[..]),
        ("/a", "/", Some(1_024), &all[..1]),
    ] {
        let (mut world, owner) = world();
        let older = later_sessions.map(|_| world.connect(1, TIMEOUT_MS).peer);
        let position = world.position();
        for path in ["/open", "/a/name", "/a/name/below"] {
            world.must(owner, &create(path, 0));
        }
        world.must(owner, &close(closed));
        (0..later_sessions.unwrap_or(0)).for_each(|_| _ = world.connect(0, TIMEOUT_MS));
        let peer = older.unwrap_or_else(|| world.connect(1, TIMEOUT_MS).peer);
        let one_shot = SetWatches { relative_zxid: position, data: vec![], exist: vec![], child: vec![] };
        let watches =
            Request::SetWatches2 { one_shot, persistent: vec![], persistent_recursive: vec![top.into()] };
        world.call(peer, 1, &step(ReplayStep::From(position)));
        world.call(peer, 2, &watches);
        let frames = shown(&world.call(peer, 3, &step(ReplayStep::End)));
        let events = Vec::from_iter(frames.iter().filter(|frame| frame.starts_with("Node")));
        assert_eq!(events, expected, "{closed}");
        assert_eq!(frames.iter().any(|frame| frame.contains("NoNode")), expected.len() == 1, "{frames:?}");
    }
}

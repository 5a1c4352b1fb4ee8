//! The entries of the audit log.

use ostler_types::time::Millis;
use ostler_types::{ErrorCode, Perms};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, OpCode, Request};

use crate::keeper::{body, create_body};
use crate::world::{EPHEMERAL, Options, Session, World, create, delete, set};

fn addauth(scheme: &str) -> Request<'_> {
    Request::Auth { scheme: Some(scheme.into()), auth: Some(b"ann:secret") }
}

#[test]
fn every_write_is_audited_with_its_result() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    world.must(s.peer, &create("/q-", 3));
    world.must(s.peer, &addauth("digest"));
    world.must(s.peer, &set("/q-0000000000", b"x"));
    let entry = AclEntry { perms: Perms::READ, scheme: Some("world".into()), id: Some("anyone".into()) };
    let everybody = Request::SetAcl { path: "/nowhere".into(), acl: Some(vec![entry]), version: -1 };
    assert_eq!(world.call(s.peer, 1, &everybody)[0].err, ErrorCode::NoNode.code());
    let check = WriteOp::Check { path: "/q-0000000000".into(), version: 1 };
    let ops = |path: &'static str| vec![check.clone(), WriteOp::Delete { path: path.into(), version: -1 }];
    world.must(s.peer, &Request::Multi(ops("/nowhere")));
    world.must(s.peer, &Request::Multi(ops("/q-0000000000")));
    assert_eq!(
        world.audited.take(),
        [
            "[ip] create /q-0000000000 ephemeral_sequential: success",
            "[ip digest] setData /q-0000000000: success",
            "[ip digest] setAcl /nowhere world:anyone:r: NoNode",
            "[ip digest] multiOperation: NoNode for /nowhere",
            "[ip digest] delete /q-0000000000: success",
        ]
    );
}

#[test]
fn a_write_is_audited_although_its_client_has_disconnected() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    world.hold_disk = true;
    world.ask(s.peer, 1, &create("/a", 0));
    world.settle();
    world.cut(s.peer);
    assert_eq!(world.audited.take(), [""; 0], "it has not happened yet");
    world.hold_disk = false;
    world.settle();
    assert_eq!(world.audited.take(), ["[ip] create /a persistent: success"]);
}

#[test]
fn rejected_writes_and_logins_are_audited_with_the_reason() {
    let mut world = World::with(&Options { max_frame: 100, ..Options::default() });
    let s = world.connect(0, 10_000);
    world.set_room(false);
    assert_eq!(world.call(s.peer, 1, &create("/a", 0))[0].err, ErrorCode::ThrottledOp.code());
    world.set_room(true);
    world.ask_raw(s.peer, 2, OpCode::SetData.code(), b"nonsense");
    world.settle();
    assert_eq!(world.call(s.peer, 3, &delete("/zookeeper/ostler"))[1].err, ErrorCode::NoAuth.code());
    world.call(s.peer, 4, &set("/", &[0; 200]));
    world.call(s.peer, 5, &addauth("sasl\n"));
    assert_eq!(
        world.audited.take(),
        [
            "[ip] create /a persistent: ThrottledOp",
            "[ip] setData: MarshallingError",
            "[ip] delete /zookeeper/ostler: NoAuth",
            "[ip] setData: BadArguments",
            "[ip] login: addauth \"sasl\\n\" is refused",
        ]
    );
}

#[test]
fn rejected_keeper_writes_are_audited_but_checks_are_not() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    for (op, body) in
        [(501, body("/a", &[0xff; 4])), (505, body("/a", &[0xff; 4])), (502, create_body("/a", b"", 0))]
    {
        world.call_raw(s.peer, op, &body);
    }
    assert_eq!(world.audited.take(), ["[ip] delete: Unimplemented", "[ip] create: Unimplemented"]);
}

fn end(world: &mut World, session: &Session) {
    world.must(session.peer, &Request::CloseSession);
}

#[test]
fn all_ephemerals_of_an_ended_session_are_audited() {
    let mut world = World::new();
    // First more ephemerals than are deleted in one step, then only a few. None is watched.
    for count in [200, 2] {
        let s = world.connect(0, 10_000);
        let paths: Vec<String> = (100..100 + count).map(|number| format!("/e{number}")).collect();
        for path in &paths {
            world.must(s.peer, &create(path, EPHEMERAL));
        }
        world.audited.take();
        end(&mut world, &s);
        let deleted = |path| format!("[] ephemeralZNodeDeletionOnSessionCloseOrExpire {path}: success");
        assert_eq!(world.audited.take(), paths.iter().map(deleted).collect::<Vec<_>>());
    }
    let s = world.connect(0, 10_000);
    end(&mut world, &s);
    assert_eq!(world.audited.take(), [""; 0]);
}

#[test]
fn a_reconfig_is_audited_when_it_is_complete() {
    let mut world = World::with(&Options { is_ensemble: true, ..Options::default() });
    let s = world.connect(0, 40_000);
    let joining = Some("server.2=10.0.0.2:2888:3888:observer;2181".into());
    let request = Request::Reconfig { joining, leaving: None, new_members: None, config_id: -1 };
    world.ask(s.peer, 1, &request);
    world.settle();
    assert_eq!(world.audited.take(), [""; 0]);
    // The observer never connects, but all voters are present.
    world.advance(Millis(6_000));
    assert_eq!(world.audited.take(), ["[ip] reconfig /zookeeper/config: success"]);
}

#[test]
fn a_write_keeps_the_identities_with_which_it_was_numbered() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    world.hold_disk = true;
    world.ask(s.peer, 1, &create("/a", 0));
    world.ask(s.peer, -4, &addauth("digest"));
    world.settle();
    world.hold_disk = false;
    world.settle();
    assert_eq!(world.audited.take(), ["[ip] create /a persistent: success"]);
}

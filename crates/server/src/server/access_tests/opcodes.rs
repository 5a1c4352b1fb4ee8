//! Tries every operation of ZooKeeper and of ClickHouse Keeper as each kind of caller, each time in a new session.

use std::collections::BTreeMap;

use ostler_types::{AddWatchMode, CreateMode, Stat, WatcherKind};
use ostler_wire::keeper::{self, AnyWrite, KeeperOp, Kinds, List, ListForm, Read, Write, Writes};
use ostler_wire::multi::{ReadOp, WriteOp};
use ostler_wire::{Create, CreateForm, OpCode, Request, RequestHeader, SetWatches, frame};

use super::fixture::{Fixture, Session, connect, create, encode};
use super::table;

#[derive(Clone, Copy, Debug)]
enum Caller {
    Unadmitted,
    Anonymous,
    User,
    Tenant,
    Admin,
    Super,
    Socket,
}
use Caller::*;

#[derive(Clone, Copy)]
enum Operation {
    ZooKeeper(OpCode),
    Keeper(KeeperOp),
}

fn zookeeper_frame(op: OpCode, target: &str) -> Vec<u8> {
    let (path, watch, version) = (target.into(), false, -1);
    let creation = |form, flags| Request::Create(Create { form, flags, ..create(target) });
    let watches = SetWatches { data: vec![target.into()], ..SetWatches::default() };
    encode(&match op {
        OpCode::Create => creation(CreateForm::Create, 0),
        OpCode::Create2 => creation(CreateForm::Create2, 0),
        OpCode::CreateContainer => creation(CreateForm::Container, CreateMode::Container as i32),
        OpCode::CreateTtl => creation(CreateForm::Ttl(3_600_000), CreateMode::PersistentWithTtl as i32),
        OpCode::Delete => Request::Delete { path, version },
        OpCode::Exists => Request::Exists { path, watch },
        OpCode::GetData => Request::GetData { path, watch },
        OpCode::SetData => Request::SetData { path, data: None, version },
        OpCode::GetAcl => Request::GetAcl { path },
        OpCode::SetAcl => Request::SetAcl { path, acl: create(target).acl, version },
        OpCode::GetChildren => Request::GetChildren { path, watch },
        OpCode::GetChildren2 => Request::GetChildren2 { path, watch },
        OpCode::Sync => Request::Sync { path: Some(path) },
        OpCode::Ping => Request::Ping,
        OpCode::Check => Request::Check,
        OpCode::Multi => Request::Multi(vec![WriteOp::SetData { path, data: None, version }]),
        OpCode::MultiRead => Request::MultiRead(vec![ReadOp::GetData { path }]),
        // The permission is checked last, so the request must be valid. It changes nothing, because server 2 is no member.
        OpCode::Reconfig => {
            Request::Reconfig { joining: None, leaving: Some("2".into()), new_members: None, config_id: -1 }
        }
        OpCode::CheckWatches => Request::CheckWatches { path, kind: WatcherKind::Any },
        OpCode::RemoveWatches => Request::RemoveWatches { path, kind: WatcherKind::Any },
        OpCode::DeleteContainer => Request::DeleteContainer,
        OpCode::Auth => Request::Auth { scheme: Some("digest".into()), auth: Some(b"other:secret") },
        OpCode::Sasl => Request::Sasl { token: Some(b"") },
        OpCode::SetWatches => Request::SetWatches(watches),
        OpCode::SetWatches2 => {
            Request::SetWatches2 { one_shot: watches, persistent: vec![], persistent_recursive: vec![] }
        }
        OpCode::GetEphemerals => Request::GetEphemerals { prefix: Some(path) },
        OpCode::GetAllChildrenNumber => Request::GetAllChildrenNumber { path },
        OpCode::AddWatch => Request::AddWatch { path, mode: AddWatchMode::Persistent },
        OpCode::WhoAmI => Request::WhoAmI,
        OpCode::CreateSession => Request::CreateSession,
        OpCode::CloseSession => Request::CloseSession,
    })
}

fn keeper_frame(op: KeeperOp, target: &str) -> Vec<u8> {
    let (path, version, mut frame) = (target.into(), -1, Vec::new());
    let list = |form, with_data| {
        Read::List(List {
            form,
            path: target.into(),
            watch: false,
            kinds: Kinds::All,
            with_stats: with_data,
            with_data,
        })
    };
    let out = &mut frame;
    match op {
        KeeperOp::Multi => {
            Writes::Multi(vec![AnyWrite::Keeper(Write::RemoveRecursive { path, limit: 10 })]).encode(out)
        }
        KeeperOp::MultiRead => keeper::encode_reads(&[list(ListForm::WithStatsAndData, true)], out),
        KeeperOp::FilteredList => list(ListForm::Filtered, false).encode(out),
        KeeperOp::FilteredListWithStatsAndData => list(ListForm::WithStatsAndData, true).encode(out),
        KeeperOp::ListRecursive => Read::ListRecursive { path, limit: 10 }.encode(out),
        KeeperOp::CheckNotExists => Writes::One(Write::CheckNotExists { path, version }).encode(out),
        KeeperOp::CreateIfNotExists => Writes::One(Write::CreateIfNotExists(create(target))).encode(out),
        KeeperOp::RemoveRecursive => Writes::One(Write::RemoveRecursive { path, limit: 10 }).encode(out),
        KeeperOp::CheckStat => {
            Writes::One(Write::CheckStat { path, version, stat: Stat::default() }).encode(out)
        }
        KeeperOp::TryRemove => Writes::One(Write::TryRemove { path, version }).encode(out),
    }
    frame
}

#[test]
fn every_operation_answers_each_caller_as_its_row_says() {
    // Requests are decoded by `from_code`, which does not use the list.
    let decoded = (i16::MIN..=i16::MAX).filter_map(|code| KeeperOp::from_code(code.into()));
    let keepers = decoded
        .chain(KeeperOp::ALL.iter().copied())
        .map(|op| (format!("Keeper {op:?}"), Operation::Keeper(op)));
    let zookeepers = OpCode::ALL.iter().map(|&op| (op.name().to_owned(), Operation::ZooKeeper(op)));
    let operations = BTreeMap::from_iter(zookeepers.chain(keepers));
    let (mut fixture, enforcing) =
        (Fixture::new(""), Fixture::new("enforce.auth.enabled=true\nenforce.auth.schemes=digest"));
    let callers = [Unadmitted, Anonymous, User, Tenant, Admin, Super, Socket];
    table::check(include_str!("opcodes.txt"), operations.keys().cloned(), &callers, |name, path, caller| {
        let (code, op, frame) = match operations[name] {
            Operation::ZooKeeper(op) => (op.code(), op, zookeeper_frame(op, path)),
            Operation::Keeper(op) => (op.code(), op.nearest(), keeper_frame(op, path)),
        };
        assert_eq!(RequestHeader::decode(&frame[frame::LENGTH_BYTES..]).unwrap().0.op, code, "{name}");
        let open =
            |fixture: &Fixture, user| Session::open(Box::new(connect(fixture.world.server.address())), user);
        let mut session = match caller {
            Unadmitted => open(&enforcing, None),
            Anonymous => open(&fixture, None),
            User => open(&fixture, Some("user")),
            Tenant => open(&fixture, Some("tenant")),
            Admin => open(&fixture, Some("admin")),
            Super => open(&fixture, Some("super")),
            Socket => Session::open(Box::new(fixture.local_socket()), None),
        };
        let outcome = session.call(op, &frame);
        if outcome == "ok" && ostler_wire::in_doubt::is_remembered(op) {
            fixture.reset();
        }
        outcome
    });
    [fixture, enforcing].into_iter().for_each(Fixture::stop);
}

//! Every operation of ZooKeeper and of ClickHouse Keeper checks the permission that docs/reference/semantics.md names. The matches in
//! [`zookeeper_cases`] and [`keeper_cases`] are exhaustive, so a new operation does not compile until it has its cases.

use ostler_engine::CHILDREN_AT_ONCE;
use ostler_tree::acl::digest_auth_id;
use ostler_types::{Acl, AddWatchMode, ErrorCode, Perms, Stat, Xid, Zxid};
use ostler_wire::keeper::{
    AnyWrite, FEATURE_FLAGS, KeeperOp, Kinds, List, ListForm, Read, Write, Writes, encode_reads,
};
use ostler_wire::multi::{ReadOp, WriteOp};
use ostler_wire::{AclEntry, Create, CreateForm, OpCode, Request, SetWatches};

use crate::world::{Frame, Options, Peer, World, code, create, create_with, delete, get, set};

const PARENT: &str = "/p";
const CHILD: &str = "/p/secret";
const NEW: &str = "/p/new";

/// A request that needs one of `needs` on `znode`.
struct Case {
    name: String,
    frame: Vec<u8>,
    znode: &'static str,
    needs: Perms,
}

fn case(request: &Request<'_>, znode: &'static str, needs: Perms) -> Case {
    let mut frame = Vec::new();
    request.encode(Xid(1), &mut frame);
    Case { name: format!("{request:?}"), frame, znode, needs }
}

fn creation(form: CreateForm, flags: i32) -> Create<'static> {
    let Request::Create(plain) = create(NEW, flags) else { unreachable!("it makes a create") };
    Create { form, ..plain }
}

fn multi_parts() -> [(WriteOp<'static>, &'static str, Perms); 4] {
    [
        (WriteOp::Create(creation(CreateForm::Create, 0)), PARENT, Perms::CREATE),
        (WriteOp::Delete { path: CHILD.into(), version: -1 }, PARENT, Perms::DELETE),
        (WriteOp::SetData { path: CHILD.into(), data: None, version: -1 }, CHILD, Perms::WRITE),
        (WriteOp::Check { path: CHILD.into(), version: -1 }, CHILD, Perms::READ),
    ]
}

fn zookeeper_cases(op: OpCode) -> Vec<Case> {
    let creates = |form, flags| vec![case(&Request::Create(creation(form, flags)), PARENT, Perms::CREATE)];
    let reads = |request| vec![case(&request, PARENT, Perms::READ)];
    let (path, watch) = (PARENT.into(), false);
    match op {
        OpCode::Create => (0..4).flat_map(|flags| creates(CreateForm::Create, flags)).collect(),
        OpCode::Create2 => creates(CreateForm::Create2, 0),
        OpCode::CreateContainer => creates(CreateForm::Container, 4),
        OpCode::CreateTtl => creates(CreateForm::Ttl(60_000), 5),
        OpCode::Delete => vec![case(&delete(CHILD), PARENT, Perms::DELETE)],
        OpCode::SetData => vec![case(&set(PARENT, b"new"), PARENT, Perms::WRITE)],
        OpCode::SetAcl => {
            let acl = creation(CreateForm::Create, 0).acl;
            vec![case(&Request::SetAcl { path, acl, version: -1 }, PARENT, Perms::ADMIN)]
        }
        OpCode::Multi => {
            multi_parts().map(|(part, znode, needs)| case(&Request::Multi(vec![part]), znode, needs)).into()
        }
        OpCode::Exists => reads(Request::Exists { path, watch }),
        OpCode::GetData => reads(Request::GetData { path, watch }),
        OpCode::GetChildren => reads(Request::GetChildren { path, watch }),
        OpCode::GetChildren2 => reads(Request::GetChildren2 { path, watch }),
        OpCode::GetAllChildrenNumber => reads(Request::GetAllChildrenNumber { path }),
        OpCode::GetAcl => vec![case(&Request::GetAcl { path }, PARENT, Perms::READ | Perms::ADMIN)],
        OpCode::MultiRead => [ReadOp::GetData { path: PARENT.into() }, ReadOp::GetChildren { path }]
            .into_iter()
            .flat_map(|read| reads(Request::MultiRead(vec![read])))
            .collect(),
        // The permission is checked for each event: see `events_need_read`, and `unreadable_watches.rs`.
        OpCode::AddWatch | OpCode::SetWatches | OpCode::SetWatches2 => Vec::new(),
        // It needs members; `reconfig.txt` among the transcripts of the tree has its permission.
        OpCode::Reconfig => Vec::new(),
        // These concern only the client's own session.
        OpCode::Sync
        | OpCode::Ping
        | OpCode::CheckWatches
        | OpCode::RemoveWatches
        | OpCode::Auth
        | OpCode::Sasl
        | OpCode::GetEphemerals
        | OpCode::WhoAmI
        | OpCode::CloseSession => Vec::new(),
        // Clients cannot send these alone.
        OpCode::Check | OpCode::DeleteContainer | OpCode::CreateSession => Vec::new(),
    }
}

fn list(form: ListForm, kinds: Kinds, with_stats: bool, with_data: bool) -> Read<'static> {
    Read::List(List { form, path: PARENT.into(), watch: false, kinds, with_stats, with_data })
}

/// A read alone, and in a multiRead.
fn keeper_read(read: &Read<'_>, znode: &'static str) -> [Case; 2] {
    let (mut alone, mut multi) = (Vec::new(), Vec::new());
    read.encode(&mut alone);
    encode_reads(std::slice::from_ref(read), &mut multi);
    [("", alone), ("multiRead ", multi)].map(|(form, frame)| Case {
        name: format!("{form}{read:?}"),
        frame,
        znode,
        needs: Perms::READ,
    })
}

fn keeper_writes(writes: &Writes<'_>, znode: &'static str, needs: Perms) -> Case {
    let mut frame = Vec::new();
    writes.encode(&mut frame);
    Case { name: format!("{writes:?}"), frame, znode, needs }
}

fn keeper_cases(op: KeeperOp) -> Vec<Case> {
    let writes = |write: Write<'_>, znode, needs| {
        let forms = [Writes::One(write.clone()), Writes::Multi(vec![AnyWrite::Keeper(write)])];
        Vec::from(forms.map(|writes| keeper_writes(&writes, znode, needs)))
    };
    let on_both = |read: Read<'_>| {
        [PARENT, CHILD].into_iter().flat_map(|it| keeper_read(&read, it)).collect::<Vec<_>>()
    };
    let (path, version) = (CHILD.into(), -1);
    match op {
        KeeperOp::Multi => {
            // The first part makes it a multi in Keeper's form.
            let first = AnyWrite::Keeper(Write::CheckNotExists { path: "/none".into(), version });
            let multi = |part| Writes::Multi(vec![first.clone(), AnyWrite::ZooKeeper(part)]);
            multi_parts().map(|(part, znode, needs)| keeper_writes(&multi(part), znode, needs)).into()
        }
        KeeperOp::MultiRead => [
            Read::Exists { path: PARENT.into(), watch: true },
            Read::GetData { path: PARENT.into(), watch: true },
            list(ListForm::Names, Kinds::All, false, false),
            list(ListForm::WithStat, Kinds::All, false, false),
            list(ListForm::Filtered, Kinds::All, false, false),
        ]
        .iter()
        .flat_map(|read| keeper_read(read, PARENT))
        .collect(),
        KeeperOp::FilteredList => [Kinds::Persistent, Kinds::Ephemeral]
            .into_iter()
            .flat_map(|kinds| on_both(list(ListForm::Filtered, kinds, false, false)))
            .collect(),
        KeeperOp::FilteredListWithStatsAndData => [(true, false), (false, true)]
            .into_iter()
            .flat_map(|(stats, data)| on_both(list(ListForm::WithStatsAndData, Kinds::All, stats, data)))
            .collect(),
        KeeperOp::ListRecursive => keeper_read(&recursive_list(PARENT), PARENT).into(),
        KeeperOp::CheckNotExists => writes(Write::CheckNotExists { path, version: 7 }, CHILD, Perms::READ),
        KeeperOp::CheckStat => {
            writes(Write::CheckStat { path, version, stat: any_stat() }, CHILD, Perms::READ)
        }
        KeeperOp::CreateIfNotExists => {
            writes(Write::CreateIfNotExists(creation(CreateForm::Create, 0)), PARENT, Perms::CREATE)
        }
        KeeperOp::TryRemove => writes(Write::TryRemove { path, version }, PARENT, Perms::DELETE),
        KeeperOp::RemoveRecursive => ["/", PARENT, CHILD]
            .into_iter()
            .flat_map(|znode| {
                writes(Write::RemoveRecursive { path: PARENT.into(), limit: 50_000 }, znode, Perms::DELETE)
            })
            .collect(),
    }
}

fn recursive_list(path: &str) -> Read<'_> {
    Read::ListRecursive { path: path.into(), limit: 50_000 }
}

fn any_stat() -> Stat {
    Stat {
        czxid: Zxid(-1),
        mzxid: Zxid(-1),
        pzxid: Zxid(-1),
        ctime: -1,
        mtime: -1,
        version: -1,
        cversion: -1,
        aversion: -1,
        ephemeral_owner: ostler_types::SessionId(-1),
        data_length: -1,
        num_children: -1,
    }
}

fn all_cases() -> impl Iterator<Item = (Case, bool)> {
    let zookeeper = OpCode::ALL.iter().flat_map(|&op| zookeeper_cases(op)).map(|case| (case, false));
    zookeeper.chain(KeeperOp::ALL.iter().flat_map(|&op| keeper_cases(op)).map(|case| (case, true)))
}

/// A tree with [`PARENT`] and [`CHILD`], and a session of the super user.
struct Scene {
    world: World,
    admin: Peer,
}

impl Scene {
    fn new(siblings: usize) -> Scene {
        let mut world = World::with(&Options { feature_level: 2, ..Options::default() });
        let admin = log_in(&mut world, "super:admin", false);
        world.must(admin, &create_with(PARENT, b"secret", 0));
        let sibling =
            |number| Create { path: format!("/p/{number}").into(), ..creation(CreateForm::Create, 0) };
        // The child is in the middle, so that a long list reaches it in a later step in either order.
        for (range, is_first) in [(0..siblings / 2, true), (siblings / 2..siblings, false)] {
            world.must(admin, &Request::Multi(range.map(sibling).map(WriteOp::Create).collect()));
            if is_first {
                world.must(admin, &create_with(CHILD, b"secret", 0));
            }
        }
        Scene { world, admin }
    }

    /// Makes `ann` the only user in the ACL of a znode.
    fn grant(&mut self, path: &str, perms: Perms) {
        let entry = Acl { perms, id: digest_auth_id("ann:password") };
        let acl = Some(vec![AclEntry::from(&entry)]);
        self.world.must(self.admin, &Request::SetAcl { path: path.into(), acl, version: -1 });
    }

    fn call(&mut self, peer: Peer, frame: &[u8]) -> Frame {
        let op = i32::from_be_bytes(frame[8..12].try_into().unwrap());
        self.world.call_raw(peer, op, &frame[12..])
    }

    /// Asserts that the request is refused without one of the needed permissions, and succeeds with them alone.
    fn check(&mut self, case: &Case, is_keeper: bool) {
        let [ann, eve] =
            ["ann:password", "eve:password"].map(|user| log_in(&mut self.world, user, is_keeper));
        // The error of a part of a multi is in the body.
        let is_denied = |reply: &Frame| {
            let denied = code(ErrorCode::NoAuth);
            reply.err == denied || (reply.body.len() < 64 && contains(&reply.body, &denied.to_be_bytes()))
        };
        for (peer, perms) in [(eve, Perms::ALL), (ann, Perms(Perms::ALL.0 & !case.needs.0))] {
            self.grant(case.znode, perms);
            let before = self.world.state.read().tree_digest();
            let reply = self.call(peer, &case.frame);
            assert!(
                is_denied(&reply) && !contains(&reply.body, b"secret"),
                "{} on {}: {}",
                case.name,
                case.znode,
                reply.err
            );
            assert_eq!(self.world.state.read().tree_digest(), before, "{}", case.name);
        }
        self.grant(case.znode, case.needs);
        let reply = self.call(ann, &case.frame);
        assert!(reply.err == 0 && !is_denied(&reply), "{} on {}: {}", case.name, case.znode, reply.err);
    }
}

fn log_in(world: &mut World, credentials: &str, is_keeper: bool) -> Peer {
    let peer = world.connect(0, 40_000).peer;
    let auth = Request::Auth { scheme: Some("digest".into()), auth: Some(credentials.as_bytes()) };
    assert_eq!(world.call(peer, -4, &auth)[0].err, 0);
    if is_keeper {
        world.must(peer, &get(FEATURE_FLAGS, false));
    }
    peer
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

#[test]
fn every_operation_needs_its_permission() {
    for (case, is_keeper) in all_cases() {
        Scene::new(0).check(&case, is_keeper);
    }
}

#[test]
fn operations_that_take_several_steps_need_the_same_permissions() {
    let siblings = 2 * CHILDREN_AT_ONCE + 2;
    let mut shared = Scene::new(siblings);
    for (case, is_keeper) in all_cases() {
        if case.needs == Perms::READ {
            shared.check(&case, is_keeper);
            let acl = creation(CreateForm::Create, 0).acl;
            shared.world.must(shared.admin, &Request::SetAcl { path: case.znode.into(), acl, version: -1 });
        } else if case.name.contains("RemoveRecursive") {
            Scene::new(siblings).check(&case, is_keeper);
        }
    }
}

#[test]
fn a_recursive_list_leaves_out_everything_below_an_unreadable_znode() {
    for siblings in [0, 2 * CHILDREN_AT_ONCE + 2] {
        let mut scene = Scene::new(siblings);
        scene.world.must(scene.admin, &create("/p/secret/open", 0));
        scene.grant(CHILD, Perms::READ);
        for (user, is_shown) in [("ann:password", true), ("eve:password", false)] {
            let peer = log_in(&mut scene.world, user, true);
            for case in keeper_read(&recursive_list("/"), CHILD) {
                let reply = scene.call(peer, &case.frame);
                assert_eq!((reply.err, contains(&reply.body, b"secret")), (0, is_shown), "{}", case.name);
            }
        }
    }
}

#[test]
fn events_need_read() {
    let none = SetWatches { relative_zxid: Zxid(i64::MAX), data: vec![], exist: vec![], child: vec![] };
    for request in [
        Request::AddWatch { path: CHILD.into(), mode: AddWatchMode::Persistent },
        Request::AddWatch { path: "/".into(), mode: AddWatchMode::PersistentRecursive },
        Request::SetWatches(SetWatches { data: vec![CHILD.into()], ..none.clone() }),
        Request::SetWatches2 {
            one_shot: none.clone(),
            persistent: vec![],
            persistent_recursive: vec!["/".into()],
        },
    ] {
        let mut scene = Scene::new(0);
        scene.grant(CHILD, Perms::READ);
        let peers = ["ann:password", "eve:password"].map(|user| log_in(&mut scene.world, user, false));
        for peer in peers {
            assert_eq!(scene.world.call(peer, 1, &request)[0].err, 0, "{request:?}");
        }
        scene.world.must(scene.admin, &set(CHILD, b"new"));
        assert_eq!(peers.map(|peer| scene.world.frames(peer).len()), [1, 0], "{request:?}");
    }
}

#[test]
fn only_the_super_user_gets_a_snapshot_and_that_is_audited() {
    let mut scene = Scene::new(0);
    scene.grant("/", Perms::ALL);
    let (request, ann) =
        (get("/zookeeper/ostler/snapshots/new", false), log_in(&mut scene.world, "ann:password", false));
    scene.world.audited.take();
    assert_eq!(scene.world.call(ann, 1, &request)[0].err, code(ErrorCode::NoAuth));
    scene.world.call(scene.admin, 1, &request);
    let lines = scene.world.audited.take();
    assert_eq!((scene.world.snapshot_reads.len(), lines.len()), (1, 1), "{lines:?}");
    assert!(lines[0].contains("snapshot"), "{lines:?}");
}

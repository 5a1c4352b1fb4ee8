//! The definitions and quotas of tenants (semantics, "Tenants").

use std::sync::Arc;

use ostler_tree::{
    AclEntry, Command, KeeperOperation, MultiResult, OpResult, Operation, Outcome, Settings, SizeLimits,
    State, TENANTS_ROOT, Tenant, TenantError, TenantWrite, Verdict,
};
use ostler_types::ErrorCode::{self, BadArguments, InvalidAcl, NoAuth, NoNode, QuotaExceeded};
use ostler_types::{AuthId, NodeKind, Perms, Sequence, WriteId};

use crate::support::{commands, stream};

const DEFINITION: &str = "/zookeeper/tenants/a";
const LIMITS: &str = "/zookeeper/quota/a/zookeeper_limits";
const STATS: &str = "/zookeeper/quota/a/zookeeper_stats";
const UNLIMITED: SizeLimits = SizeLimits { znodes: None, bytes: None };

/// A state with `skipACL`, and without `enforceQuota`.
struct World(State);

impl World {
    fn new() -> World {
        let mut world = World(commands::world());
        world.set_level(Settings::TENANTS);
        world
    }

    fn set_level(&mut self, feature_level: u32) {
        self.0.apply(
            &Command::Configure(Settings { feature_level, skip_acl: true, ..Settings::default() }),
            None,
        );
    }

    fn write(&mut self, scheme: &str, operations: &[Operation<'_>]) -> Result<(), ErrorCode> {
        let (session, row) = self.0.sessions().next().unwrap();
        let id = WriteId { session, generation: row.generation, sequence: Sequence(row.sequence.0 + 1) };
        let (auth, operation) = (&[AuthId::new(scheme, "")], Operation::Multi(operations.to_vec()));
        let outcome = self.0.apply(&Command::Write { id, auth, operation }, None);
        let Outcome::Write(Verdict::Applied { result: Ok(OpResult::Multi(results)), .. }) = outcome else {
            panic!()
        };
        results
            .into_iter()
            .try_for_each(|result| if let MultiResult::Failed(error) = result { Err(error) } else { Ok(()) })
    }

    fn put(&mut self, tenant: &Tenant, limits: SizeLimits) {
        let writes = self.0.plan_tenant(tenant, limits).unwrap();
        self.write("super", &operations(&writes)).unwrap();
    }

    fn remove(&mut self, name: &str) {
        let writes = self.0.plan_tenant_removal(self.0.tenants().get(name).unwrap());
        self.write("super", &operations(&writes)).unwrap();
    }

    /// The tenants' names, after checking that a restored snapshot has the same index.
    fn names(&mut self) -> String {
        let restored = stream::restore(&stream::snapshot(&mut self.0), 1 << 16).unwrap();
        assert_eq!(restored.tenants(), self.0.tenants());
        self.0.tenants().iter().map(|tenant| &*tenant.name).collect()
    }
}

fn operations(writes: &[TenantWrite]) -> Vec<Operation<'_>> {
    let operations = writes.iter().map(|write| match write {
        TenantWrite::Create { path, data } => create(path, data),
        TenantWrite::SetData { path, data, .. } => set(path, data),
        TenantWrite::Delete { path, .. } => delete(path),
    });
    operations.collect()
}

fn create_with<'a>(path: &'a str, data: &'a str, flags: i32, acl: Vec<AclEntry<'a>>) -> Operation<'a> {
    Operation::Create {
        path,
        data: Some(data.as_bytes()),
        acl: Some(acl),
        flags,
        kind: NodeKind::Plain,
        want_stat: false,
    }
}

fn create<'a>(path: &'a str, data: &'a str) -> Operation<'a> {
    create_with(path, data, 0, AclEntry::open())
}

fn set<'a>(path: &'a str, data: &'a str) -> Operation<'a> {
    Operation::SetData { path, data: Some(data.as_bytes()), version: -1 }
}

fn delete(path: &str) -> Operation<'_> {
    Operation::Delete { path, version: -1 }
}

fn remove_all(path: &str) -> Operation<'_> {
    Operation::Keeper(KeeperOperation::RemoveRecursive { path, limit: 100 })
}

fn parse(name: &str, words: &str) -> Result<Tenant, TenantError> {
    Tenant::parse(name, words.replace(' ', "\n").as_bytes())
}

#[test]
fn a_definition_without_a_version_is_version_1() {
    let tenant = parse("a", "subtree=/a weight=2").unwrap();
    assert_eq!(
        (Tenant::VERSION, &*tenant.text()),
        (1, "subtree=/a\nweight=2\n"),
        "0.3.0 must accept this text"
    );
    for version in [1, 2] {
        let error = parse("a", &format!("version={version} subtree=/a")).unwrap_err().to_string();
        assert!(error.contains("expected version 1"), "{error}");
    }
}

#[test]
fn a_tenant_above_its_limits_can_shrink_and_keeps_them_without_its_subtree() {
    let (mut world, a) = (World::new(), Tenant::new("a", "/a"));
    world.write("ip", &[create("/a", "12345"), create("/a/b", "123"), create("/a/c", "")]).unwrap();
    world.put(&a, SizeLimits { znodes: Some(1), bytes: Some(2) });
    for (operation, expected, size) in [
        (create("/a/d", ""), Err(QuotaExceeded), (3, 8)),
        (set("/a", "123456"), Err(QuotaExceeded), (3, 8)),
        (set("/a", "54321"), Ok(()), (3, 8)),
        (set("/a", "1234"), Ok(()), (3, 7)),
        (delete("/a/b"), Ok(()), (2, 4)),
        (create("/ab", "12345"), Ok(()), (2, 4)),
        (remove_all("/a"), Ok(()), (0, 0)),
        (create("/a", "123"), Err(QuotaExceeded), (0, 0)),
        (create("/a", "12"), Ok(()), (1, 2)),
    ] {
        let operation = [operation];
        assert_eq!(
            (world.write("ip", &operation), world.0.tenant_size(&a)),
            (expected, size),
            "{operation:?}"
        );
    }
}

#[test]
fn clients_cannot_lift_limits_and_the_super_user_cannot_corrupt_them() {
    let mut world = World::new();
    world.write("ip", &[create("/zookeeper/quota/a", ""), create("/zookeeper/quota/a/b", "")]).unwrap();
    world.put(&Tenant::new("a", "/a"), UNLIMITED);
    assert_eq!(world.write("ip", &[remove_all("/zookeeper/quota/a")]), Err(BadArguments));
    for (operation, as_super) in [
        (set(LIMITS, "countHardLimit=7"), Ok(())),
        (set(STATS, "count=-9"), Err(BadArguments)),
        (delete(STATS), Err(BadArguments)),
        (Operation::Keeper(KeeperOperation::TryRemove { path: LIMITS, version: -1 }), Err(BadArguments)),
        (create("/zookeeper/quota/a/b/zookeeper_limits", ""), Err(BadArguments)),
        (create("/zookeeper/tenants/same", "subtree=/a"), Err(BadArguments)),
        (create("/zookeeper/tenants/no-quota", "subtree=/b"), Err(BadArguments)),
        (Operation::SetAcl { path: DEFINITION, acl: Some(AclEntry::open()), version: -1 }, Err(BadArguments)),
        (set(DEFINITION, "nonsense"), Err(BadArguments)),
        (set(DEFINITION, "subtree=/a\nweight=9"), Ok(())),
        (delete(DEFINITION), Ok(())),
        (create_with(DEFINITION, "subtree=/a", 1, AclEntry::open()), Err(BadArguments)),
        (create(DEFINITION, "subtree=/a"), Ok(())),
    ] {
        let operation = [operation];
        assert_eq!(
            ["ip", "super"].map(|user| world.write(user, &operation)),
            [Err(NoAuth), as_super],
            "{operation:?}"
        );
    }
    assert_eq!((&*world.names(), world.0.size_limits("/a").znodes), ("a", Some(7)));
}

#[test]
fn a_definition_is_readable_unless_it_has_the_hash_of_a_password() {
    let mut world = World::new();
    let digest = "digest:u:smGaoVKd/cQkjm7b88GyorAUz20=";
    for (identity, is_readable) in [(digest, false), ("sasl:u", true), (digest, false)] {
        world.put(&parse("a", &format!("subtree=/a identity={identity}")).unwrap(), UNLIMITED);
        assert_eq!(world.0.lookup(DEFINITION).unwrap().acl().allows(Perms::READ, &[]), is_readable);
        assert_eq!(world.names(), "a");
    }
}

#[test]
fn an_adopted_quota_is_recounted_and_keeps_its_soft_limits() {
    let (mut world, a) = (World::new(), Tenant::new("a", "/a"));
    let ephemeral = create_with(STATS, "", 1, AclEntry::open());
    let quota = [create("/a", "123"), create("/zookeeper/quota/a", ""), create(LIMITS, "count=5"), ephemeral];
    world.write("ip", &quota).unwrap();
    assert_eq!(world.0.plan_tenant(&a, UNLIMITED), Err(TenantError::Occupied(STATS.into())));
    world.write("ip", &[delete(STATS), create(STATS, ""), set(STATS, "count=-99")]).unwrap();
    world.put(&a, SizeLimits { znodes: Some(9), bytes: None });
    assert_eq!(world.0.tenant_size(&a), (1, 3));
    world.remove("a");
    assert_eq!(world.0.lookup(LIMITS).unwrap().data().unwrap(), b"count=5,bytes=-1");
}

#[test]
fn conflicts_and_invalid_definitions_are_explained() {
    let mut world = World::new();
    world.put(&parse("a", "subtree=/x/a identity=sasl:bob network=10.0.0.0/8").unwrap(), UNLIMITED);
    world.put(&Tenant::new("between", "/x-y"), UNLIMITED);
    let quota = ["/zookeeper/quota/q", "/zookeeper/quota/q/r", "/zookeeper/quota/q/r/zookeeper_limits"];
    world.write("ip", &quota.map(|path| create(path, ""))).unwrap();
    for (name, words, expected) in [
        ("b", "subtree=/x", "overlaps /x/a of tenant a"),
        ("b", "subtree=/x/a/b", "overlaps /x/a of tenant a"),
        ("b", "subtree=/q", "the quota on /q/r"),
        ("b", "subtree=/q/r/s", "the quota on /q/r"),
        ("b", "subtree=/b identity=sasl:bob", "sasl:bob already belongs to tenant a"),
        ("b", "subtree=/b network=10.1.2.3/8", "10.0.0.0/8 already belongs to tenant a"),
        ("b/c", "subtree=/b", "Invalid name"),
        ("b", "subtree=/", "Invalid subtree"),
        ("b", "subtree=/zookeeper/b", "Invalid subtree"),
        ("b", "subtree=/b/zookeeper_limits", "Invalid subtree"),
        ("b", "subtree=/b weight=101", "1 to 100"),
        ("b", "subtree=/b maxWritesPerSecond=0", "at least 1"),
        ("b", "subtree=/b subtree=/c", "only once"),
        ("b", "subtree=/b colour=red", "a known key"),
        ("b", "subtree=/b identity=digest:bob:password", "Invalid identity"),
    ] {
        let error =
            parse(name, words).and_then(|tenant| world.0.plan_tenant(&tenant, UNLIMITED)).unwrap_err();
        assert!(error.to_string().contains(expected), "{words}: {error}");
    }
}

#[test]
fn a_failed_multi_and_a_removal_leave_nothing_behind() {
    let mut world = World::new();
    let paths = commands::all_paths(&world.0);
    world.put(&parse("a", "subtree=/x/a identity=sasl:bob network=::1").unwrap(), UNLIMITED);
    let (before, b) = (world.0.tenants().clone(), Tenant::new("b", "/x/b"));
    world.write("ip", &[create("/x", ""), create("/x/a", "")]).unwrap();
    assert!(Arc::ptr_eq(&before, world.0.tenants()));
    let writes = world.0.plan_tenant(&b, UNLIMITED).unwrap();
    let more = vec![set(DEFINITION, "subtree=/x/a\nweight=7"), delete(DEFINITION), delete("/none")];
    assert_eq!(world.write("super", &[operations(&writes), more].concat()), Err(NoNode));
    assert_eq!(world.0.tenants(), &before);
    world.put(&b, UNLIMITED);
    world.remove("a");
    assert_eq!(world.names(), "b");
    world.remove("b");
    world.write("ip", &[delete("/x/a"), delete("/x")]).unwrap();
    assert_eq!(commands::all_paths(&world.0), paths);
}

#[test]
fn znodes_from_before_the_feature_level_do_not_become_tenants() {
    let (mut world, a) = (World::new(), Tenant::new("a", "/a"));
    let writes = world.0.plan_tenant(&a, UNLIMITED).unwrap();
    world.set_level(Settings::EXPIRY_EVIDENCE);
    assert_eq!(world.0.plan_tenant(&a, UNLIMITED), Err(TenantError::Unsupported));
    let marked = create_with(TENANTS_ROOT, "", 0, vec![AclEntry::new(Perms::ALL, "super", "")]);
    assert_eq!(world.write("ip", &[marked]), Err(InvalidAcl));
    world.write("ip", &operations(&writes)).unwrap();
    world.set_level(Settings::TENANTS);
    assert_eq!(world.names(), "");
    assert_eq!(world.0.plan_tenant(&a, UNLIMITED), Err(TenantError::Occupied(DEFINITION.into())));
    world.write("super", &[delete(DEFINITION)]).unwrap();
    world.put(&a, UNLIMITED);
    assert_eq!(world.names(), "a");
}

/// An import starts at the first feature level, with definitions that may have been edited in ZooKeeper.
#[test]
fn imported_definitions_that_conflict_give_all_servers_the_same_tenants() {
    let mut world = World::new();
    world.put(&Tenant::new("b", "/b"), UNLIMITED);
    world.put(&Tenant::new("a", "/a"), UNLIMITED);
    world.set_level(1);
    world.write("super", &[set(DEFINITION, "subtree=/b")]).unwrap();
    assert_eq!(world.names(), "");
    world.set_level(Settings::TENANTS);
    assert_eq!(world.write("super", &[delete(DEFINITION), delete("/none")]), Err(NoNode));
    assert_eq!(world.names(), "a");
    world.write("super", &[delete(DEFINITION)]).unwrap();
    assert_eq!(world.names(), "b");
}

#[test]
fn each_of_ten_thousand_tenants_is_found() {
    let mut world = World::new();
    world.put(&parse("wide", "subtree=/wide weight=5 network=10.0.0.0/8").unwrap(), UNLIMITED);
    let address = |n: u32| format!("10.{}.{}.1", n / 256, n % 256);
    for n in 0..10_000 {
        let words = format!("subtree=/t/{n} identity=sasl:{n} network={}/24", address(n));
        world.put(&parse(&n.to_string(), &words).unwrap(), UNLIMITED);
    }
    assert!(world.names().ends_with("9999wide"));
    let (tenants, elsewhere) = (world.0.tenants(), "::ffff:10.200.0.1".parse().unwrap());
    assert_eq!((tenants.len(), tenants.total_weight()), (10_001, 10_005));
    for n in 0..10_000 {
        let found = [
            tenants.of_path(&format!("/t/{n}/x")),
            tenants.of_client(&[AuthId::new("sasl", n.to_string())], elsewhere),
            tenants.of_client(&[], address(n).parse().unwrap()),
        ];
        assert_eq!(found, [tenants.get(&n.to_string()); 3]);
    }
    assert_eq!(tenants.of_client(&[], elsewhere), tenants.get("wide"));
    assert_eq!(tenants.of_path("/t").or(tenants.of_client(&[], "::1".parse().unwrap())), None);
}

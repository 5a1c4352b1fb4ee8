//! Random requests of ZooKeeper's protocol with random options, on znodes reserved for them. The mix is derived from
//! [`OpCode::ALL`], so a new operation does not compile until these clients send it.
//! [`OpCode::ALL`]: a new operation does not compile until clients here send it.
//!
//! Not covered here: SASL logins, and setWatches with watches that may fire, which clients send when they reconnect.

use std::collections::BTreeMap;

use ostler_types::{AddWatchMode, Perms, WatcherKind, Xid, Zxid};
use ostler_wire::multi::{ReadOp, WriteOp};
use ostler_wire::{AclEntry, Create, CreateForm, OpCode, Request, SetWatches};

use super::{EPHEMERALS, Purpose};
use crate::Random;
use crate::client::CREDENTIALS;
use crate::world::World;

/// Parent for random requests. Its descendants are deleted and recreated, possibly with another create mode.
pub(crate) const ANYTHING: &str = "/any";
/// Znodes that every client creates once.
pub(super) const BASE_ZNODES: [&str; 4] =
    [ANYTHING, "/any/few", "/zookeeper/quota/any", "/zookeeper/quota/any/few"];
const PATHS: [&str; 12] = [
    ANYTHING,
    "/any/a",
    "/any/a/b",
    "/any/a/b/c",
    "/any/a/s-",
    "/any/a/s-0000000001",
    "/any/b",
    "/any/b/x",
    // Sometimes has a quota.
    "/any/few",
    "/any/few/a",
    "/any/few/b",
    "/any/few/s-",
];
const QUOTAS: &str = "/zookeeper/quota/";
const QUOTA_PATHS: [&str; 4] = [
    "/zookeeper/quota/any/few/zookeeper_limits",
    "/zookeeper/quota/any/few/zookeeper_stats",
    "/zookeeper/quota/any/zookeeper_limits",
    "/zookeeper/quota/any/zookeeper_stats",
];
const QUOTA_TEXTS: [&str; 7] = [
    "count=3,bytes=40",
    "count=4,bytes=-1=;byteHardLimit=60",
    "count=-1,bytes=-1=;byteHardLimit=50;countHardLimit=3",
    "count=2,bytes=9=;countHardLimit=5",
    "count=9",
    "",
    "nonsense",
];
/// System paths and invalid paths.
const ODD_PATHS: [&str; 14] = [
    "/",
    "/zookeeper",
    "/zookeeper/config",
    "/zookeeper/quota",
    "/zookeeper/none",
    "any",
    "//",
    "/any/",
    "/any//a",
    "/any/.",
    "/any/a/..",
    "/any/\0",
    "/any/\u{1f}",
    "/any/\u{e000}",
];
/// Identities for ACLs. The last ones are invalid.
const IDS: [(&str, &str); 13] = [
    ("world", "anyone"),
    ("world", "anyone"),
    ("auth", ""),
    ("digest", CREDENTIALS[0].1),
    ("digest", CREDENTIALS[1].1),
    ("ip", "127.0.0.0/8"),
    ("ip", "10.0.0.1"),
    ("ip", "::/0"),
    ("x509", "CN=a"),
    ("sasl", "a"),
    ("digest", "nobody"),
    ("ip", "127.0.0.1/33"),
    ("none", "a"),
];

/// Generator of random request options.
pub(super) struct RequestGenerator<'r, 'd> {
    pub(super) random: &'r mut Random,
    /// The data of the request.
    pub(super) data: &'d [u8],
}

impl<'d> RequestGenerator<'_, 'd> {
    pub(super) fn path(&mut self) -> &'static str {
        match self.random.below(100) {
            0..80 => self.random.pick(&PATHS),
            80..92 => self.random.pick(&QUOTA_PATHS),
            _ => self.random.pick(&ODD_PATHS),
        }
    }

    pub(super) fn version(&mut self) -> i32 {
        self.random.pick(&[-1, -1, -1, -1, 0, 1, 2, i32::MIN])
    }

    fn data(&mut self, path: &str) -> Option<&'d [u8]> {
        match self.random.below(20) {
            _ if path.starts_with(QUOTAS) => Some(self.random.pick(&QUOTA_TEXTS).as_bytes()),
            0 => None,
            1 => Some(b""),
            _ => Some(self.data),
        }
    }

    fn acl(&mut self, path: &str) -> Option<Vec<AclEntry<'static>>> {
        // Znodes that other requests depend on keep an open ACL.
        let is_open = !path.starts_with("/any/") || self.random.chance(70);
        let entries = if is_open { 1 } else { self.random.below(5) };
        let mut entry = |_| {
            let (perms, (scheme, id)) = if is_open {
                (31, IDS[0])
            } else {
                (self.random.pick(&[31, 31, 1, 2, 4, 8, 16, 0, -1]), self.random.pick(&IDS))
            };
            AclEntry { perms: Perms(perms), scheme: Some(scheme.into()), id: Some(id.into()) }
        };
        let entries = (0..entries).map(&mut entry).collect();
        (is_open || self.random.chance(95)).then_some(entries)
    }

    pub(super) fn create(&mut self, form: CreateForm) -> Create<'d> {
        let path = self.path();
        let usual = match form {
            CreateForm::Create | CreateForm::Create2 => self.random.pick(&[0, 0, 1, 2, 3]),
            CreateForm::Container => 4,
            CreateForm::Ttl(_) => self.random.pick(&[5, 6]),
        };
        let flags = if self.random.chance(94) { usual } else { self.random.below(10) as i32 - 1 };
        Create { form, path: path.into(), data: self.data(path), acl: self.acl(path), flags }
    }

    fn ttl(&mut self) -> CreateForm {
        CreateForm::Ttl(self.random.pick(&[1, 700, 4_000, 1 << 39, 0, -1, 1 << 40]))
    }

    pub(super) fn write(&mut self) -> WriteOp<'d> {
        match self.random.below(10) {
            0 => WriteOp::Create(self.create(CreateForm::Create2)),
            1 => WriteOp::Create(self.create(CreateForm::Container)),
            2 => {
                let form = self.ttl();
                WriteOp::Create(self.create(form))
            }
            3..5 => WriteOp::Create(self.create(CreateForm::Create)),
            5..7 => WriteOp::Delete { path: self.path().into(), version: self.version() },
            7..9 => {
                let path = self.path();
                WriteOp::SetData { path: path.into(), data: self.data(path), version: self.version() }
            }
            _ => WriteOp::Check { path: self.path().into(), version: self.version() },
        }
    }

    /// Returns writes that are likely to succeed in sequence, so that a later failure has much to roll back.
    fn fitting_writes(&mut self, exists: impl Fn(&str) -> bool) -> Vec<WriteOp<'d>> {
        let mut changed: BTreeMap<&str, bool> = BTreeMap::new();
        let mut ops = Vec::new();
        for _ in 0..self.random.between(1, 8) {
            let path = self.random.pick(&[&PATHS[1..], &QUOTA_PATHS]);
            let path = self.random.pick(path);
            let is_there = |path: &str| changed.get(path).copied().unwrap_or_else(|| exists(path));
            let parent = |path: &'static str| path.rsplit_once('/').map_or("", |(parent, _)| parent);
            let is_leaf = !PATHS.iter().any(|&other| parent(other) == path && is_there(other));
            if !is_there(path) && is_there(parent(path)) {
                let (data, acl, flags) = (self.data(path), self.acl(path), self.random.pick(&[0, 0, 0, 1]));
                ops.push(WriteOp::Create(Create {
                    form: CreateForm::Create,
                    path: path.into(),
                    data,
                    acl,
                    flags,
                }));
                changed.insert(path, true);
            } else if is_there(path) && is_leaf && self.random.chance(50) {
                ops.push(WriteOp::Delete { path: path.into(), version: -1 });
                changed.insert(path, false);
            } else if is_there(path) {
                ops.push(WriteOp::SetData { path: path.into(), data: self.data(path), version: -1 });
            }
        }
        ops
    }

    fn read(&mut self) -> ReadOp<'static> {
        let path = self.path().into();
        if self.random.chance(50) { ReadOp::GetData { path } } else { ReadOp::GetChildren { path } }
    }

    fn watcher_kind(&mut self) -> WatcherKind {
        WatcherKind::from_code(self.random.between(1, 5) as i32).expect("there are five")
    }

    /// Returns watches on znodes that never exist.
    fn unused_watches(&mut self) -> SetWatches<'static> {
        let exist = (0..self.random.below(4)).map(|number| format!("/none/{number}").into()).collect();
        SetWatches {
            relative_zxid: Zxid(self.random.pick(&[0, -1, 1 << 40])),
            exist,
            ..SetWatches::default()
        }
    }
}

impl World {
    /// Sends a random operation; all are equally likely.
    pub(super) fn ask_anything(&mut self, client: usize) {
        let op = self.random.pick(OpCode::ALL);
        let mark = self.next_mark(client).text();
        let mut generator = RequestGenerator { random: &mut self.random, data: mark.as_bytes() };
        let watch = generator.random.chance(50);
        let request = match op {
            OpCode::Create => Request::Create(generator.create(CreateForm::Create)),
            OpCode::Create2 => Request::Create(generator.create(CreateForm::Create2)),
            OpCode::CreateContainer => Request::Create(generator.create(CreateForm::Container)),
            OpCode::CreateTtl => {
                let form = generator.ttl();
                Request::Create(generator.create(form))
            }
            OpCode::Delete => Request::Delete { path: generator.path().into(), version: generator.version() },
            OpCode::SetData => {
                let path = generator.path();
                Request::SetData {
                    path: path.into(),
                    data: generator.data(path),
                    version: generator.version(),
                }
            }
            OpCode::SetAcl => {
                let path = generator.path();
                Request::SetAcl { path: path.into(), acl: generator.acl(path), version: generator.version() }
            }
            OpCode::Multi if generator.random.chance(50) => {
                let mut ops = generator.fitting_writes(|path| self.promises.model.znodes.now(path).is_some());
                if generator.random.chance(70) {
                    ops.push(WriteOp::Check { path: ANYTHING.into(), version: i32::MAX });
                }
                Request::Multi(ops)
            }
            OpCode::Multi => {
                let count = generator.random.pick(&[0, 1, 2, 2, 3, 3, 4, 6]);
                Request::Multi((0..count).map(|_| generator.write()).collect())
            }
            OpCode::Exists => Request::Exists { path: generator.path().into(), watch },
            OpCode::GetData => Request::GetData { path: generator.path().into(), watch },
            OpCode::GetChildren => Request::GetChildren { path: generator.path().into(), watch },
            OpCode::GetChildren2 => Request::GetChildren2 { path: generator.path().into(), watch },
            OpCode::GetAcl => Request::GetAcl { path: generator.path().into() },
            OpCode::GetAllChildrenNumber => Request::GetAllChildrenNumber { path: generator.path().into() },
            OpCode::MultiRead => {
                let count = generator.random.below(5);
                Request::MultiRead((0..count).map(|_| generator.read()).collect())
            }
            OpCode::Sync => Request::Sync { path: Some(generator.path().into()) },
            OpCode::GetEphemerals => {
                let prefixes = [None, Some(""), Some("/"), Some("/any"), Some("/any/a"), Some(EPHEMERALS)];
                Request::GetEphemerals { prefix: generator.random.pick(&prefixes).map(Into::into) }
            }
            OpCode::WhoAmI => Request::WhoAmI,
            OpCode::AddWatch => {
                let modes = [AddWatchMode::Persistent, AddWatchMode::PersistentRecursive];
                Request::AddWatch {
                    path: generator.random.pick(&PATHS).into(),
                    mode: generator.random.pick(&modes),
                }
            }
            OpCode::CheckWatches => {
                Request::CheckWatches { path: generator.path().into(), kind: generator.watcher_kind() }
            }
            OpCode::RemoveWatches => {
                Request::RemoveWatches { path: generator.path().into(), kind: generator.watcher_kind() }
            }
            OpCode::SetWatches => Request::SetWatches(generator.unused_watches()),
            OpCode::SetWatches2 => Request::SetWatches2 {
                one_shot: generator.unused_watches(),
                persistent: vec!["/none".into()],
                persistent_recursive: Vec::new(),
            },
            // In such runs only the faults change the membership.
            OpCode::Reconfig if self.faults.mix.reconfigures() => return,
            OpCode::Reconfig => Request::Reconfig {
                joining: Some(
                    generator.random.pick(&["server.1=a:1:2;3", "server.1000=a:1:2;3", "nonsense"]).into(),
                ),
                leaving: generator.random.pick(&[None, Some("1,2"), Some("x")]).map(Into::into),
                new_members: None,
                config_id: generator.random.pick(&[-1, 0, 7]),
            },
            OpCode::Check => Request::Check,
            OpCode::DeleteContainer => Request::DeleteContainer,
            OpCode::CreateSession => Request::CreateSession,
            OpCode::Ping => return self.send(client, Xid::PING.0, &Request::Ping),
            OpCode::Auth => return self.identify(client),
            OpCode::Sasl => return,
            OpCode::CloseSession => {
                return if generator.random.chance(10) {
                    self.close_session(client)
                };
            }
        };
        self.request(client, Purpose::of(&request), &request);
    }
}

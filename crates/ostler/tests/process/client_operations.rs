//! Every operation of `ostler_client::Client`, against Ostler or against the compatible server at `OSTLER_TEST_SERVER`.
//! An external server may need `extendedTypesEnabled` and `reconfigEnabled`.

use std::time::Duration;

use ostler_client::{
    Acl, AddWatchMode, Client, CreateMode, CreateOptions, Error, ErrorCode, EventType, Invalid, Members,
    Options, Outcome, PathError, Perms, ReadResult, Reconfig, Responsible, State, Version, Watched,
    WatcherKind, WriteResult,
};

use crate::server::{Server, block_on};

struct Fixture {
    address: String,
    /// Root znode of this test.
    root: String,
    _server: Option<(Server, tempfile::TempDir)>,
}

impl Fixture {
    fn new(name: &str) -> Fixture {
        let (address, server) = match std::env::var("OSTLER_TEST_SERVER") {
            Ok(address) => (address, None),
            Err(_) => {
                let dir = tempfile::tempdir().unwrap();
                let server = Server::start(dir.path(), "extendedTypesEnabled=true\nreconfigEnabled=true");
                (server.address.to_string(), Some((server, dir)))
            }
        };
        let unique = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos();
        Fixture { address, root: format!("/client-{name}-{unique}"), _server: server }
    }

    async fn client(&self) -> Client {
        self.connect(Options::new()).await
    }

    async fn connect(&self, options: Options) -> Client {
        let client = options.connect(&format!("{}{}", self.address, self.root)).await.unwrap();
        client.ensure_path("/").await.unwrap();
        client
    }
}

#[test]
fn reads_and_writes() {
    let fixture = Fixture::new("reads-and-writes");
    block_on(async {
        let client = fixture.client().await;
        let created = client.create("/a", b"one", CreateMode::Persistent).await.unwrap();
        assert_eq!((created.path.as_str(), created.stat.version, created.stat.data_length), ("/a", 0, 3));
        assert_eq!(client.get_data("/a").await.unwrap(), (b"one".to_vec(), created.stat));
        let stat = client.set_data("/a", b"two", Version::Exactly(0)).await.unwrap();
        assert_eq!(stat.version, 1);
        let refused = client.set_data("/a", b"x", Version::Exactly(0)).await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::BadVersion));
        assert_eq!(
            (refused.outcome(), refused.responsible()),
            (Outcome::NotCarriedOut, Responsible::Program)
        );
        assert_eq!(client.exists("/a").await.unwrap(), Some(stat));
        assert_eq!(client.exists("/b").await.unwrap(), None);

        for mode in [CreateMode::PersistentSequential, CreateMode::EphemeralSequential] {
            let created = client.create("/a/s-", b"", mode).await;
            if mode == CreateMode::PersistentSequential {
                assert_eq!(created.unwrap().path, "/a/s-0000000000");
            } else {
                assert_eq!(created.unwrap().path, "/a/s-0000000001");
            }
        }
        let (mut names, stat) = client.get_children("/a").await.unwrap();
        names.sort();
        assert_eq!(
            (names.as_slice(), stat.num_children),
            (&["s-0000000000".to_owned(), "s-0000000001".to_owned()][..], 2)
        );
        assert_eq!(client.get_all_children_number("/").await.unwrap(), 3);
        assert_eq!(client.get_ephemerals("/").await.unwrap(), ["/a/s-0000000001"]);
        let unnamed = client.create("/", b"", CreateMode::PersistentSequential).await.unwrap();
        assert_eq!(unnamed.path, "/0000000001");

        let container = client.create("/c", b"", CreateMode::Container).await.unwrap();
        assert_eq!(container.stat.ephemeral_owner.0, 0);
        let ttl = CreateOptions::new(CreateMode::PersistentWithTtl).ttl(Duration::from_secs(600));
        client.create("/t", b"", ttl).await.unwrap();

        let acl = vec![Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone")];
        let stat = client.set_acl("/c", &acl, Version::Exactly(0)).await.unwrap();
        assert_eq!(client.get_acl("/c").await.unwrap(), (acl, stat));
        let refused = client.create("/c/x", b"", CreateMode::Persistent).await;
        assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::NoAuth));

        client.sync("/").await.unwrap();
        client.delete("/t", Version::Any).await.unwrap();
        assert_eq!(client.delete("/t", Version::Any).await.unwrap_err().code(), Some(ErrorCode::NoNode));
        client.ensure_path("/x/y/z").await.unwrap();
        client.ensure_path("/x/y/z").await.unwrap();
        assert!(client.exists("/x/y/z").await.unwrap().is_some());
        let below = client.chroot("/x").unwrap();
        assert!(below.exists("/y/z").await.unwrap().is_some());
        client.close().await.unwrap();
        assert_eq!(client.status().borrow().state, State::Closed);
        assert!(matches!(client.get_data("/a").await, Err(Error::SessionEnded(_))));
    });
}

#[test]
fn identities() {
    let fixture = Fixture::new("identities");
    block_on(async {
        let client = fixture.connect(Options::new().identity("digest", b"first:one")).await;
        client.add_auth("digest", b"second:two").await.unwrap();
        let identities = client.who_am_i().await.unwrap();
        let mut users: Vec<&str> =
            identities.iter().filter(|id| id.scheme == "digest").map(|id| id.id.as_str()).collect();
        // Apache ZooKeeper lists them in arbitrary order.
        users.sort_unstable();
        assert_eq!(users, ["first", "second"]);
        let options = CreateOptions::new(CreateMode::Persistent).acl(vec![Acl::new(Perms::ALL, "auth", "")]);
        client.create("/mine", b"", options).await.unwrap();
        let (acl, _) = client.get_acl("/mine").await.unwrap();
        assert_eq!(acl.len(), 2);
        let other = fixture.client().await;
        assert_eq!(other.get_data("/mine").await.unwrap_err().code(), Some(ErrorCode::NoAuth));
        // An unknown scheme is a fatal error.
        let refused = Options::new().identity("none", b"").connect(&fixture.address).await;
        assert!(refused.unwrap_err().to_string().contains("authentication failed"));
        let ended = other.add_auth("none", b"").await;
        assert!(matches!(ended, Err(Error::SessionEnded(_))), "{ended:?}");
        assert_eq!(other.status().borrow().state, State::AuthFailed);
    });
}

#[test]
fn multis() {
    let fixture = Fixture::new("multis");
    block_on(async {
        let client = fixture.client().await;
        client.create("/a", b"", CreateMode::Persistent).await.unwrap();
        let results = client
            .multi()
            .check("/a", Version::Exactly(0))
            .create("/a/s-", b"1", CreateMode::PersistentSequential)
            .create("/c", b"", CreateMode::Container)
            .set_data("/a", b"2", Version::Any)
            .delete("/c", Version::Any)
            .commit()
            .await
            .unwrap();
        let [checked, created, _, set, deleted] = &results[..] else { panic!("{results:?}") };
        assert_eq!((checked, deleted), (&WriteResult::Checked, &WriteResult::Deleted));
        assert!(
            matches!(created, WriteResult::Created { path, .. } if path == "/a/s-0000000000"),
            "{created:?}"
        );
        assert!(matches!(set, WriteResult::Set(stat) if stat.version == 1), "{set:?}");

        let failed = client
            .multi()
            .set_data("/a", b"3", Version::Any)
            .check("/a", Version::Exactly(7))
            .delete("/a", Version::Any)
            .commit()
            .await;
        assert!(
            matches!(failed, Err(Error::Multi { index: 1, code: ErrorCode::BadVersion, .. })),
            "{failed:?}"
        );
        let read =
            client.multi_read().get_data("/a").get_children("/a").get_data("/none").send().await.unwrap();
        let [Ok(ReadResult::Data(data, _)), Ok(ReadResult::Children(names)), Err(ErrorCode::NoNode)] =
            &read[..]
        else {
            panic!("{read:?}")
        };
        assert_eq!((data.as_slice(), names.as_slice()), (&b"2"[..], &["s-0000000000".to_owned()][..]));
        let mistake = client.multi().delete("a", Version::Any).commit().await;
        assert!(matches!(mistake, Err(Error::Invalid(Invalid::Path { .. }))), "{mistake:?}");
        assert!(client.multi().commit().await.unwrap().is_empty());
    });
}

#[test]
fn one_shot_watches() {
    let fixture = Fixture::new("one-shot");
    block_on(async {
        let client = fixture.client().await;
        let (none, created) = client.exists_and_watch("/a").await.unwrap();
        assert_eq!(none, None);
        client.create("/a", b"", CreateMode::Persistent).await.unwrap();
        let event = created.await.unwrap();
        assert_eq!((event.kind, event.path.as_str()), (EventType::NodeCreated, "/a"));
        assert!(event.zxid.is_some() || fixture._server.is_none());

        let (_, _, changed) = client.get_data_and_watch("/a").await.unwrap();
        let (_, also_changed) = client.exists_and_watch("/a").await.unwrap();
        client.set_data("/a", b"x", Version::Any).await.unwrap();
        assert_eq!(changed.await.unwrap().kind, EventType::NodeDataChanged);
        assert_eq!(also_changed.await.unwrap().kind, EventType::NodeDataChanged);

        let (_, _, children) = client.get_children_and_watch("/a").await.unwrap();
        client.create("/a/b", b"", CreateMode::Persistent).await.unwrap();
        let event = children.await.unwrap();
        assert_eq!((event.kind, event.path.as_str()), (EventType::NodeChildrenChanged, "/a"));

        // The server removes dropped watches too, and keeps the others.
        let (_, _, first) = client.get_data_and_watch("/a").await.unwrap();
        let (_, _, second) = client.get_data_and_watch("/a").await.unwrap();
        drop(first);
        assert!(client.check_watches("/a", WatcherKind::Data).await.unwrap());
        drop(second);
        assert!(!client.check_watches("/a", WatcherKind::Data).await.unwrap());

        let (_, _, removed) = client.get_data_and_watch("/a").await.unwrap();
        assert!(client.remove_watches("/a", WatcherKind::Any).await.unwrap());
        assert!(removed.await.unwrap_err().session.is_none());
        assert!(!client.remove_watches("/a", WatcherKind::Any).await.unwrap());

        let (_, _, orphan) = client.get_data_and_watch("/a").await.unwrap();
        client.close().await.unwrap();
        assert!(orphan.await.unwrap_err().session.is_some());
    });
}

#[test]
fn persistent_watches() {
    let fixture = Fixture::new("persistent");
    block_on(async {
        let client = fixture.client().await;
        let mut all = client.add_watch("/a", AddWatchMode::PersistentRecursive).await.unwrap();
        let mut one = client.add_watch("/a", AddWatchMode::Persistent).await.unwrap();
        client.create("/a", b"", CreateMode::Persistent).await.unwrap();
        client.create("/a/b", b"", CreateMode::Persistent).await.unwrap();
        client.set_data("/a/b", b"", Version::Any).await.unwrap();
        client.delete("/a/b", Version::Any).await.unwrap();
        let mut next = async |expected: EventType, path: &str| {
            let Some(Watched::Event(event)) = all.next().await else { panic!() };
            assert_eq!((event.kind, event.path.as_str()), (expected, path));
        };
        next(EventType::NodeCreated, "/a").await;
        next(EventType::NodeCreated, "/a/b").await;
        next(EventType::NodeDataChanged, "/a/b").await;
        next(EventType::NodeDeleted, "/a/b").await;
        for expected in
            [EventType::NodeCreated, EventType::NodeChildrenChanged, EventType::NodeChildrenChanged]
        {
            let Some(Watched::Event(event)) = one.next().await else { panic!() };
            assert_eq!((event.kind, event.path.as_str()), (expected, "/a"));
        }
        drop(one);
        assert!(!client.check_watches("/a", WatcherKind::Persistent).await.unwrap());
        assert!(client.check_watches("/a", WatcherKind::PersistentRecursive).await.unwrap());
        drop(all);
        assert!(!client.check_watches("/a", WatcherKind::Any).await.unwrap());
    });
}

#[test]
fn requests_are_answered_in_the_order_of_the_calls() {
    let fixture = Fixture::new("pipelined");
    block_on(async {
        let client = fixture.client().await;
        client.create("/n", b"", CreateMode::Persistent).await.unwrap();
        let writes: Vec<_> =
            (0..2_000).map(|i: i32| client.set_data("/n", &i.to_be_bytes(), Version::Exactly(i))).collect();
        let read = client.get_data("/n");
        for (i, write) in writes.into_iter().enumerate() {
            assert_eq!(write.await.unwrap().version, i as i32 + 1);
        }
        assert_eq!(read.await.unwrap().1.version, 2_000);
        // A request that is dropped before it is sent is never sent.
        drop(client.create("/dropped", b"", CreateMode::Persistent));
        assert_eq!(client.exists("/dropped").await.unwrap(), None);
    });
}

#[test]
fn invalid_requests_fail_in_the_client() {
    let fixture = Fixture::new("mistakes");
    block_on(async {
        let client = fixture.connect(Options::new().max_queued(2)).await;
        let path = |path: &str| {
            let client = client.clone();
            let path = path.to_owned();
            async move { client.get_data(&path).await }
        };
        for (bad, expected) in [
            ("", PathError::Empty),
            ("a", PathError::NotAbsolute),
            ("/a/", PathError::TrailingSlash),
            ("/a//b", PathError::EmptyComponent),
            ("/a/..", PathError::RelativeComponent),
            ("/\0", PathError::InvalidCharacter(1)),
        ] {
            let result = path(bad).await;
            assert!(
                matches!(&result, Err(Error::Invalid(Invalid::Path { error, .. })) if *error == expected),
                "{bad:?}: {result:?}"
            );
        }
        let error = client.create("/big", &vec![0; 1 << 20], CreateMode::Persistent).await.unwrap_err();
        assert!(matches!(error, Error::Invalid(Invalid::TooLong { limit: 1_048_575, .. })), "{error:?}");
        assert!(error.to_string().contains("jute.maxbuffer"), "{error}");
        assert_eq!(error.responsible(), Responsible::Author);
        for options in [
            CreateOptions::new(CreateMode::PersistentWithTtl),
            CreateOptions::new(CreateMode::Persistent).ttl(Duration::from_secs(1)),
            CreateOptions::new(CreateMode::PersistentWithTtl).ttl(Duration::from_micros(1)),
        ] {
            let result = client.create("/t", b"", options).await;
            assert!(matches!(result, Err(Error::Invalid(Invalid::Ttl))), "{result:?}");
        }
        let three: Vec<_> = (0..3).map(|_| client.exists("/")).collect();
        let mut answers = Vec::new();
        for request in three {
            answers.push(request.await);
        }
        assert!(
            matches!(answers[..], [Ok(Some(_)), Ok(Some(_)), Err(Error::Busy { limit: 2 })]),
            "{answers:?}"
        );
        // A missing chroot is not a client-side error: the root simply does not exist.
        let lost = Options::new().connect(&format!("{}/nowhere", fixture.address)).await.unwrap();
        assert_eq!(lost.get_data("/").await.unwrap_err().code(), Some(ErrorCode::NoNode));
    });
}

#[test]
fn the_configuration() {
    let fixture = Fixture::new("configuration");
    block_on(async {
        let client = fixture.client().await;
        let (_, stat, changed) = client.get_config_and_watch().await.unwrap();
        assert_eq!(client.get_config().await.unwrap().1, stat);
        drop(changed);
        let change = Reconfig {
            members: Members::Difference { joining: None, leaving: Some("99") },
            config_version: Some(i64::MAX),
        };
        // The exact error depends on the server's configuration.
        let refused = client.reconfig(&change).await.unwrap_err();
        assert_eq!(refused.outcome(), Outcome::NotCarriedOut, "{refused:?}");
        assert!(refused.code().is_some(), "{refused:?}");
    });
}

#[test]
fn a_session_goes_from_one_client_to_another() {
    let fixture = Fixture::new("detached");
    block_on(async {
        let first = fixture.client().await;
        let created = first.create("/e", b"", CreateMode::Ephemeral).await.unwrap();
        let id = first.status().borrow().session.unwrap().id;
        assert_eq!(created.stat.ephemeral_owner, id);
        let (session, zxid) = first.detach().await.unwrap();
        let second = fixture.connect(Options::new().resume(session.clone(), zxid)).await;
        assert_eq!(second.status().borrow().session.unwrap().id, id);
        assert_eq!(second.get_ephemerals("/").await.unwrap(), ["/e"]);
        second.close().await.unwrap();
        // Now there is nothing to resume.
        let late = Options::new().resume(session, zxid).connect(&fixture.address).await;
        assert!(late.unwrap_err().to_string().contains("expired"));
    });
}

#[test]
fn dropping_the_last_handle_closes_the_session() {
    let fixture = Fixture::new("dropped");
    block_on(async {
        let witness = fixture.client().await;
        let client = fixture.client().await;
        client.create("/e", b"", CreateMode::Ephemeral).await.unwrap();
        let clone = client.clone();
        drop(client);
        witness.sync("/").await.unwrap();
        let (stat, gone) = witness.exists_and_watch("/e").await.unwrap();
        assert!(stat.is_some());
        drop(clone);
        assert_eq!(gone.await.unwrap().kind, EventType::NodeDeleted);
    });
}

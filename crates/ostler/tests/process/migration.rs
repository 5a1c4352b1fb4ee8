//! Migration from and to ZooKeeper, with the files of a real ZooKeeper server.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use ostler_client::connection::{Client, ConnectError, ConnectOptions, Session};
use ostler_types::{CreateMode, SessionId, open_acl};
use serde_json::Value;

use crate::ensemble::Ensemble;
use crate::server::{Server, block_on, run, text};

const FENCE: &str = "log.7fffffffffffffff";

/// Recorded by `compat/migration/record.py`. `/members/a` belongs to a session that was open at shutdown.
fn stopped_zookeeper() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../zkfiles/tests/golden/stopped")
}

fn migrate(command: &str, from: &Path, into: &Path, more: &[&str]) -> Output {
    run(&[&[command, from.to_str().unwrap(), "--into", into.to_str().unwrap()], more].concat())
}

fn json(output: &Output) -> Value {
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Returns the session that owns `/members/a`, with the password that ZooKeeper issued.
fn session(owner: SessionId) -> Session {
    let expected = std::fs::read_to_string(stopped_zookeeper().join("expected.txt")).unwrap();
    let line = expected.lines().find(|line| line.starts_with(&format!("session {} ", owner.0))).unwrap();
    let password = line.rsplit(' ').next().unwrap();
    let byte = |at: usize| u8::from_str_radix(&password[2 * at..2 * at + 2], 16).unwrap();
    Session {
        id: owner,
        password: (0..16).map(byte).collect(),
        timeout: Duration::from_secs(3_600),
        read_only: None,
    }
}

#[test]
fn an_ensemble_grows_from_a_zookeeper_server_and_keeps_its_sessions() {
    let mut ensemble = Ensemble::new(2);
    // The configuration that ZooKeeper had.
    let members = [(1, "participant"), (2, "participant")];
    for (id, _) in members {
        ensemble.configure(id, &members, "");
    }
    let data = ensemble.data_dir(1);
    let report = json(&migrate("import-zookeeper", &stopped_zookeeper(), &data, &["--json"]));
    assert_eq!((&report["tree_digest_matches"], &report["sessions"]), (&true.into(), &4.into()));
    let check = json(&run(&["check", data.to_str().unwrap(), "--json"]));
    assert_eq!((&check["good"], &check["newest_snapshot"]["zxid"]), (&true.into(), &report["zxid"]));

    ensemble.start(1);
    ensemble.wait_for_log(1, "waits for 1 more of the voters");
    assert_eq!(ensemble.mode(1), None);
    ensemble.start(2);
    ensemble.wait_until_all_serve();
    block_on(async {
        let client = ensemble.client(2).await;
        client.sync("/").await.unwrap();
        let (data, stat) = client.get_data("/app", false).await.unwrap();
        assert_eq!((data.unwrap(), stat.version, stat.czxid.0), (b"v4".to_vec(), 5, 4));
        let owner = client.exists("/members/a", false).await.unwrap().unwrap().ephemeral_owner;
        let options = ConnectOptions {
            resume: Some(session(owner)),
            session_timeout: Duration::from_secs(30),
            ..ConnectOptions::default()
        };
        let back = ensemble.connect(2, options).await;
        assert_eq!(back.session().id, owner, "its client has its session back, on another server");
        // The old password is computable, so it is rejected once the client has presented its new one.
        let given = back.session().clone();
        assert_ne!(given.password, session(owner).password);
        let options = |resume| ConnectOptions { resume: Some(resume), ..ConnectOptions::default() };
        let back = ensemble.connect(2, options(given)).await;
        let computed = Client::connect(ensemble.address(2), &options(session(owner))).await;
        assert!(matches!(computed, Err(ConnectError::SessionExpired)), "{computed:?}");
        back.create("/members/c", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        back.close().await.unwrap();
        client.sync("/").await.unwrap();
        assert!(client.exists("/members/a", false).await.unwrap().is_none(), "it ends like any other");
    });
}

/// The volumes come from three real servers and differ more than in any real ensemble, to show whose data is adopted.
#[test]
fn an_ensemble_takes_over_the_newest_volume_of_zookeeper() {
    let mut ensemble = Ensemble::new(3);
    let members = [(1, "participant"), (2, "participant"), (3, "participant")];
    let volumes = [(1, "old"), (2, "killed"), (3, "stopped")];
    for (id, name) in volumes {
        ensemble.configure(id, &members, "takeOverZooKeeper=true");
        let theirs = ensemble.data_dir(id).join("version-2");
        std::fs::create_dir(&theirs).unwrap();
        for file in std::fs::read_dir(stopped_zookeeper().join("..").join(name).join("version-2")).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), theirs.join(file.file_name())).unwrap();
        }
    }
    let files = |ensemble: &Ensemble, id| {
        let dir = ensemble.data_dir(id).join("version-2");
        let read = |path: PathBuf| (path.clone(), std::fs::read(path).unwrap());
        let mut files: Vec<_> =
            std::fs::read_dir(dir).unwrap().map(|entry| read(entry.unwrap().path())).collect();
        files.retain(|(path, _)| !path.ends_with(FENCE));
        files.sort();
        files
    };
    let before = [1, 2, 3].map(|id| files(&ensemble, id));
    ensemble.start(1);
    ensemble.wait_for_log(1, "ZooKeeper data was found only on server 1");
    assert_eq!(ensemble.mode(1), None);
    ensemble.start(2);
    ensemble.start(3);
    for id in [1, 2, 3] {
        ensemble.wait_for_mode(id, &["leader", "follower"]);
    }
    assert!(ensemble.log(2).contains("took over the ZooKeeper data"), "{}", ensemble.log(2));
    let check = |ensemble: &Ensemble| {
        block_on(async {
            for id in [1, 2, 3] {
                let client = ensemble.client(id).await;
                client.sync("/").await.unwrap();
                assert!(client.exists("/load/still/74", false).await.unwrap().is_some(), "server {id}");
                assert!(client.exists("/app", false).await.unwrap().is_none(), "server {id}");
            }
        });
    };
    check(&ensemble);
    assert_eq!([1, 2, 3].map(|id| files(&ensemble, id)), before, "the old files are as they were");
    for id in [1, 2, 3] {
        assert!(ensemble.data_dir(id).join("version-2").join(FENCE).exists(), "server {id}");
    }

    // Ostler's data now takes precedence, and a lost disk does not revive ZooKeeper's data.
    for id in [1, 2, 3] {
        ensemble.kill(id);
    }
    ensemble.wipe(3);
    for id in [1, 2, 3] {
        ensemble.start(id);
    }
    for id in [1, 2, 3] {
        ensemble.wait_for_mode(id, &["leader", "follower"]);
    }
    check(&ensemble);
}

#[test]
fn an_export_to_zookeeper_requires_a_stopped_server() {
    let dir = tempfile::tempdir().unwrap();
    let (data, out) = (dir.path().join("data"), dir.path().join("out"));
    let imported = json(&migrate("import-zookeeper", &stopped_zookeeper(), &data, &["--json"]));
    let server = Server::start(dir.path(), "");
    block_on(async {
        let client = server.client().await;
        client.create("/new", b"n", &open_acl(), CreateMode::Persistent).await.unwrap();
    });
    let refused = migrate("export-zookeeper", &data, &out, &[]);
    assert_eq!(refused.status.code(), Some(3));
    assert!(text(&refused.stderr).contains("in use"), "{}", text(&refused.stderr));
    server.stop();

    let exported = json(&migrate("export-zookeeper", &data, &out, &["--json"]));
    assert_eq!(exported["znodes"].as_u64(), imported["znodes"].as_u64().map(|znodes| znodes + 1));
    assert_eq!(
        migrate("export-zookeeper", &data, &out, &[]).status.code(),
        Some(3),
        "the export already exists"
    );

    // `compat/migration` checks the export with ZooKeeper. This test imports it again.
    let again = dir.path().join("again");
    let refused = migrate("import-zookeeper", &out, &again, &[]);
    assert!(text(&refused.stderr).contains("--log-dir"), "{}", text(&refused.stderr));
    let report = json(&migrate("import-zookeeper", &out, &again, &["--accept-loss", "--json"]));
    assert_eq!(report["tree_digest"], exported["tree_digest"]);
    assert_eq!(report["tree_digest_matches"], true);
}

#[test]
fn an_export_from_a_member_is_proven_by_a_majority_or_refused() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    let [one, two, three] = [1, 2, 3].map(|id| ensemble.data_dir(id));
    let out = tempfile::tempdir().unwrap();
    let export = |from: &Path, more: &[&str]| {
        let into = tempfile::tempdir().unwrap();
        migrate("export-zookeeper", from, into.path(), &[more, &["--json"]].concat())
    };
    let refusal = |output: Output| {
        assert_eq!(output.status.code(), Some(3), "{}", text(&output.stdout));
        text(&output.stderr).to_string()
    };
    let save_check = |data: &Path, name: &str| {
        let file = out.path().join(name);
        std::fs::write(&file, run(&["check", data.to_str().unwrap(), "--json"]).stdout).unwrap();
        file.to_str().unwrap().to_owned()
    };

    // Server 1 misses a write.
    ensemble.wait_for_log(1, "serving address=");
    ensemble.stop(1);
    ensemble.leader(&[2, 3]);
    block_on(async {
        let client = ensemble.client(2).await;
        client.create("/late", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
    });
    let running = save_check(&two, "running");
    [2, 3].into_iter().for_each(|id| ensemble.kill(id));
    let [first, second] = [(&one, "first"), (&two, "second")].map(|(data, name)| save_check(data, name));

    assert!(refusal(export(&one, &[])).contains("--compare"));
    let stopped = export(&one, &["--accept-loss"]);
    assert_eq!(json(&stopped)["completeness"], "unproven");
    assert!(text(&stopped.stderr).contains("--compare"), "{}", text(&stopped.stderr));
    assert!(refusal(export(&one, &["--compare", &second])).contains("second has a newer log"));
    assert!(refusal(export(&one, &["--compare", &first])).contains("only 1 of its 3 voters"));
    assert!(refusal(export(&one, &["--compare", &running])).contains("still running"));

    assert!(refusal(export(&two, &[])).contains("crashed"));
    assert_eq!(json(&export(&two, &["--accept-loss"]))["completeness"], "doubtful");
    for (data, other) in [(&two, first.as_str()), (&three, one.to_str().unwrap())] {
        let proven = json(&export(data, &["--compare", other]));
        assert_eq!(proven["completeness"], "proven");
        assert_eq!(proven["znodes"].as_u64(), json(&stopped)["znodes"].as_u64().map(|znodes| znodes + 1));
    }
}

#[test]
fn sequence_numbers_and_sessions_of_keeper_are_preserved() {
    let dir = tempfile::tempdir().unwrap();
    let keeper = Path::new(env!("CARGO_MANIFEST_DIR")).join("../zkfiles/tests/golden/keeper");
    let report = json(&migrate("import-zookeeper", &keeper, &dir.path().join("data"), &["--json"]));
    assert_eq!((&report["origin"], &report["tree_digest_matches"]), (&"keeper".into(), &true.into()));
    let server = Server::start(dir.path(), "");
    block_on(async {
        // Keeper's clients all have this password.
        let resume = Session {
            id: SessionId(11),
            password: vec![0; 16],
            timeout: Duration::from_secs(30),
            read_only: None,
        };
        let (client, _events) = server.connect(30_000, Some(resume)).await;
        assert_eq!(client.session().id, SessionId(11));
        let made = client.create("/a/s-", b"", &open_acl(), CreateMode::PersistentSequential).await;
        assert!(made.is_err(), "the ACL of /a names another user");
        client.add_auth("digest", b"u:p").await.unwrap();
        let made = client.create("/a/s-", b"", &open_acl(), CreateMode::PersistentSequential).await;
        assert_eq!(made.unwrap(), "/a/s-0000000008");
    });

    // Repeat with an export of the data that a client can read.
    let file = dir.path().join("export.jsonl");
    let address = server.address.to_string();
    let file_name = file.to_str().unwrap();
    let auth = dir.path().join("auth.txt");
    std::fs::write(&auth, "u:p").unwrap();
    let auth = auth.to_str().unwrap();
    let exported = run(&["shell", "--auth-file", auth, &address, "export", "--stats", "/", file_name]);
    assert_eq!(exported.status.code(), Some(0), "{}", text(&exported.stderr));
    server.stop();
    let other = tempfile::tempdir().unwrap();
    let report = json(&migrate("import-zookeeper", &file, &other.path().join("data"), &["--json"]));
    assert_eq!(report["origin"], "export");
    let server = Server::start(other.path(), "");
    block_on(async {
        let client = server.client().await;
        client.add_auth("digest", b"u:p").await.unwrap();
        let made = client.create("/a/s-", b"", &open_acl(), CreateMode::PersistentSequential).await.unwrap();
        assert!(*made > *"/a/s-0000000008", "{made} reuses a sequence number");
        let (_, stat) = client.get_data("/a", false).await.unwrap();
        assert_eq!((stat.version, stat.czxid.0), (1, 3));
    });
}

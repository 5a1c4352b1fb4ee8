//! Point-in-time recovery: a subtree is deleted under load and restored to its earlier state, both into the running
//! ensemble and into a new one.

use std::path::Path;
use std::process::Output;
use std::time::{SystemTime, UNIX_EPOCH};

use ostler_client::connection::Client;
use ostler_client::connection::subtree::{self, Subtree};
use ostler_server::past::Utc;
use ostler_types::{Acl, CreateMode, Perms, open_acl};
use serde_json::Value;

use crate::ensemble::Ensemble;
use crate::server::{block_on, run, text, wait_for};

const MEMBERS: [u8; 3] = [1, 2, 3];
const SEQUENTIAL: CreateMode = CreateMode::PersistentSequential;

#[track_caller]
fn json(output: &Output) -> Value {
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs `snapshot restore-subtree /app`.
fn put_back(ensemble: &Ensemble, through: u8, from: &Path, more: &[&str]) -> Output {
    let (server, auth) = (ensemble.address(through).to_string(), ensemble.auth_file());
    let paths = [from, &auth].map(|path| path.to_str().unwrap());
    let arguments =
        ["snapshot", "restore-subtree", "/app", "--json", "--from", paths[0], "--auth-file", paths[1]];
    run(&[&arguments[..], &["--server", &server], more].concat())
}

fn only_read() -> [Acl; 1] {
    [Acl::new(Perms::READ, "world", "anyone")]
}

/// Creates a subtree that uses every znode feature.
async fn fill(client: &Client) {
    client.create("/app", b"top", &open_acl(), CreateMode::Persistent).await.unwrap();
    client.create("/app/queue", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
    for _ in 0..5 {
        client.create("/app/queue/n-", b"job", &open_acl(), SEQUENTIAL).await.unwrap();
    }
    client.delete("/app/queue/n-0000000004", -1).await.unwrap();
    client.create("/app/locked", b"", &only_read(), CreateMode::Persistent).await.unwrap();
    client.create_container("/app/container", b"", &open_acl()).await.unwrap();
    client.create("/app/container/child", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
    let (mode, an_hour) = (CreateMode::PersistentWithTtl, 3_600_000);
    client.create_ttl("/app/ttl", b"", &open_acl(), mode, an_hour).await.unwrap();
    client.create("/app/mine", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
    for version in 0..3 {
        client.set_data("/app", format!("version {}", version + 1).as_bytes(), version).await.unwrap();
    }
}

/// Returns the fields that a restore must preserve: the data and the counters that clients rely on.
fn preserved_fields(subtree: &Subtree) -> Vec<(String, Option<Vec<u8>>, i32, i64)> {
    let znode = |(path, (data, stat)): (&String, &(Option<Vec<u8>>, ostler_types::Stat))| {
        (path.clone(), data.clone(), stat.version, stat.ctime)
    };
    subtree.iter().filter(|(path, _)| !path.ends_with("/mine")).map(znode).collect()
}

async fn compare(client: &Client, before: &Subtree) {
    let after = subtree::read(client, "/app").await.unwrap();
    assert_eq!(preserved_fields(&after), preserved_fields(before));
    assert_eq!(client.get_acl("/app/locked").await.unwrap().0, only_read());
    let next = client.create("/app/queue/n-", b"", &open_acl(), SEQUENTIAL).await.unwrap();
    assert_eq!(next, "/app/queue/n-0000000005", "no number is given twice");
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

async fn write(client: &Client, number: u32) {
    client.create(&format!("/load/{number}"), b"", &open_acl(), CreateMode::Persistent).await.unwrap();
}

async fn load(client: &Client) -> usize {
    client.get_children("/load", false).await.unwrap().len()
}

#[test]
fn a_subtree_deleted_under_load_is_restored_exactly() {
    let store = tempfile::tempdir().unwrap();
    let mut ensemble = Ensemble::new(3);
    let path = store.path().to_str().unwrap();
    let settings = format!("extendedTypesEnabled=true\nostler.backup.to={path}\nostler.backup.logSeconds=1");
    ensemble.form(&MEMBERS, &settings);
    let show = |at: &[&str]| run(&[&["snapshot", "show", path, "/app", "--json"], at].concat());
    // Points in time before the first backup cannot be restored.
    wait_for("the first backup", || show(&[]).status.code() == Some(1));
    let (before, at, at_load) = block_on(async {
        let client = ensemble.client(1).await;
        client.create("/load", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        fill(&client).await;
        let before = subtree::read(&client, "/app").await.unwrap();
        let at = now_ms();
        let at_load = load(&client).await;
        // Wait until later writes get a later timestamp.
        while now_ms() <= at {}
        let writer = ensemble.client(2).await;
        let others = async {
            for number in 0..200 {
                write(&writer, number).await;
            }
        };
        let (deleted, ()) = tokio::join!(subtree::remove(&client, "/app"), others);
        deleted.unwrap();
        (before, Utc(at).to_string(), at_load)
    });
    let seen = wait_for("the deletion in the backup", || {
        Some(show(&[]))
            .filter(|shown| shown.status.code() == Some(1) && text(&shown.stdout).contains("\"last_seen\""))
    });
    let seen: Value = serde_json::from_slice(&seen.stdout).unwrap();
    let before_deletion = seen["last_seen"]["before_deletion"]["zxid"].as_str().unwrap();
    let at = ["--at", &at];

    let looked = json(&put_back(&ensemble, 3, store.path(), &[&at[..], &["--dry-run"]].concat()));
    let count = before.len() - 1;
    assert_eq!((&looked["created"], &looked["ephemerals_left_out"]), (&count.into(), &1.into()));
    let found = json(&put_back(&ensemble, 3, store.path(), &["--zxid", before_deletion, "--dry-run"]));
    assert_eq!(found["created"], looked["created"], "the same state, found without its time");
    assert_eq!(json(&show(&at))["data"], "version 3");
    block_on(async {
        let client = ensemble.client(1).await;
        assert!(client.exists("/app", false).await.unwrap().is_none(), "a preview changes nothing");
        let written = load(&client).await;
        let other = put_back(&ensemble, 3, store.path(), &[&at[..], &["--expect", "another"]].concat());
        assert!(text(&other.stderr).contains("the diff has changed"), "{}", text(&other.stderr));
        let id = looked["id"].as_str().unwrap();
        // Any client may create this znode, and could replace the steps if they were staged below it.
        let foreign = ostler_wire::put_back::PIECES;
        client.create(foreign, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        let done = json(&put_back(&ensemble, 3, store.path(), &[&at[..], &["--expect", id]].concat()));
        client.sync("/").await.unwrap();
        let top = client.exists("/app", false).await.unwrap().unwrap();
        assert_eq!(done["zxid"], top.czxid.to_string(), "one transaction");
        assert_eq!(client.exists(foreign, false).await.unwrap().unwrap().cversion, 0, "it was not used");
        assert_eq!(client.get_children("/zookeeper", false).await.unwrap().len(), 3, "nothing stays staged");
        compare(&client, &before).await;
        assert!(client.exists("/app/mine", false).await.unwrap().is_none());
        assert_eq!(load(&client).await, written, "other writes stay");
        // A second restore only deletes the znode that was created since.
        let again = json(&put_back(&ensemble, 2, store.path(), &[&at[..], &["--delete-newer"]].concat()));
        assert_eq!((&again["created"], &again["deleted"]), (&0.into(), &1.into()), "{again}");
    });

    let new = Ensemble::new(1);
    let data = new.data_dir(1);
    let into = ["--into", data.to_str().unwrap(), "--json"];
    json(&run(&[&["snapshot", "restore", path], &at[..], &into].concat()));
    new.configure(1, &[(1, "participant")], "extendedTypesEnabled=true");
    let mut new = new;
    new.start(1);
    block_on(async {
        let client = new.client(1).await;
        compare(&client, &before).await;
        assert!(client.exists("/app/mine", false).await.unwrap().is_some(), "its timeout has not passed");
        assert_eq!(load(&client).await, at_load, "nothing later is there");
    });
}

#[test]
fn a_single_snapshot_restores_changes_and_reports_conflicts() {
    let ensemble = Ensemble::single("extendedTypesEnabled=true");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.snap");
    let (server, auth) = (ensemble.address(1).to_string(), ensemble.auth_file());
    let (path, auth) = (file.to_str().unwrap(), auth.to_str().unwrap());
    block_on(async {
        let client = ensemble.client(1).await;
        fill(&client).await;
        json(&run(&["snapshot", "save", path, "--json", "--server", &server, "--auth-file", auth]));
        client.set_data("/app", b"mistake", -1).await.unwrap();
        client.set_acl("/app/queue", &only_read(), -1).await.unwrap();
        client.create("/app/new", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        let done = json(&put_back(&ensemble, 1, &file, &[]));
        for (what, count) in [("created", 0), ("data", 1), ("acl", 1), ("newer", 1), ("deleted", 0)] {
            assert_eq!(done[what], count, "{what}: {done}");
        }
        let (data, stat) = client.get_data("/app", false).await.unwrap();
        assert_eq!((data.as_deref(), stat.version), (Some(&b"version 3"[..]), 5), "versions go on growing");
        assert_eq!(client.get_acl("/app/queue").await.unwrap().0, open_acl());
        assert!(client.exists("/app/mine", false).await.unwrap().is_some(), "its session goes on");
    });
    let other = format!("{auth}.other");
    std::fs::write(&other, "ann:secret").unwrap();
    let nobody = run(&[
        "snapshot",
        "restore-subtree",
        "/app",
        "--from",
        path,
        "--server",
        &server,
        "--auth-file",
        &other,
    ]);
    assert!(text(&nobody.stderr).contains("only the super user"), "{}", text(&nobody.stderr));
    let missing =
        ["snapshot", "restore-subtree", "/none", "--from", path, "--server", &server, "--auth-file", auth];
    let missing = run(&missing);
    assert!(text(&missing.stderr).contains("not found in the backup"), "{}", text(&missing.stderr));
    let at = put_back(&ensemble, 1, &file, &["--at", "2026-12-20T02:10Z"]);
    assert_eq!(at.status.code(), Some(3));
    assert!(text(&at.stderr).contains("holds only one state"), "{}", text(&at.stderr));
}

//! `ostler snapshot`: saving the data of running servers and restoring it elsewhere.

use std::path::{Path, PathBuf};
use std::process::{Child, Output, Stdio};
use std::time::{Duration, Instant};

use ostler_client::connection::{Client, ConnectError, ConnectOptions};
use ostler_types::{CreateMode, open_acl};
use serde_json::Value;

use crate::ensemble::Ensemble;
use crate::server::{Server, block_on, command, run, text, until, wait_for};

const MEMBERS: [u8; 3] = [1, 2, 3];

fn begin_to_save(ensemble: &Ensemble, through: u8, file: &Path) -> Child {
    let server = ensemble.address(through).to_string();
    command()
        .args(["snapshot", "save", "--json", "--server", &server, "--auth-file"])
        .args([&ensemble.auth_file(), file])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn restore(file: &Path, into: &Path, more: &[&str]) -> Output {
    let paths = [file, into].map(|path| path.to_str().unwrap());
    run(&[&["snapshot", "restore", paths[0], "--into", paths[1]], more].concat())
}

#[track_caller]
fn json(output: &Output) -> Value {
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn znode(number: u32) -> String {
    format!("/load/{number:08}")
}

async fn write(client: &Client, number: u32) {
    client.create(&znode(number), &number.to_be_bytes(), &open_acl(), CreateMode::Persistent).await.unwrap();
}

/// Returns the number of load znodes, which must form a prefix without gaps.
async fn count(client: &Client) -> u32 {
    let mut names = client.get_children("/load", false).await.unwrap();
    names.sort_unstable();
    for (number, name) in names.iter().enumerate() {
        assert_eq!(format!("/load/{name}"), znode(number as u32), "a snapshot has no gaps");
    }
    names.len() as u32
}

#[test]
fn a_snapshot_saved_under_load_becomes_an_ensemble_that_no_client_is_ahead_of() {
    let mut old = Ensemble::new(3);
    old.form(&MEMBERS, "");
    let follower = MEMBERS.into_iter().find(|&id| old.mode(id).as_deref() == Some("follower")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.snap");
    let (acknowledged, written, saved, session, seen) = block_on(async {
        // Write through a different server than the one that saves. The snapshot must include writes that the saving
        // server has not applied yet.
        let client = old.client(old.leader(&MEMBERS)).await;
        client.create("/load", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        client.create("/mine", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        let mut written = 0;
        while written < 500 {
            write(&client, written).await;
            written += 1;
        }
        let (acknowledged, mut saving) = (written, begin_to_save(&old, follower, &file));
        while saving.try_wait().unwrap().is_none() {
            write(&client, written).await;
            written += 1;
        }
        let saved = json(&saving.wait_with_output().unwrap());
        (acknowledged, written, saved, client.session().clone(), client.last_zxid_seen())
    });
    assert!(written > acknowledged, "writes continue during the save");
    assert_eq!(saved["bytes"], std::fs::metadata(&file).unwrap().len());
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left beside it");
    for id in MEMBERS {
        old.kill(id);
    }

    let mut new = Ensemble::new(2);
    let members = [(1, "participant"), (2, "participant")];
    for (id, _) in members {
        new.configure(id, &members, "");
    }
    let data = new.data_dir(1);
    let restored = json(&restore(&file, &data, &["--json"]));
    assert_eq!(restored["snapshot_zxid"], saved["zxid"]);
    assert_eq!((&restored["sessions"], &restored["ended_ephemerals"]), (&0.into(), &1.into()));
    new.start(1);
    new.start(2);
    new.wait_for_mode(1, &["leader"]);
    // The procedure of release 0.5.0 ends with this command.
    assert_eq!(new.add(1, 2, "participant").unwrap(), [1, 2]);
    new.wait_for_mode(2, &["follower"]);
    block_on(async {
        // A client that has seen the last write of the old ensemble.
        let ahead = ConnectOptions { last_zxid_seen: Some(seen), ..ConnectOptions::default() };
        let client = new.connect(2, ahead).await;
        client.sync("/").await.unwrap();
        let there = count(&client).await;
        assert!((acknowledged..=written).contains(&there), "{acknowledged} <= {there} <= {written}");
        let options = ConnectOptions { resume: Some(session), ..ConnectOptions::default() };
        let back = Client::connect(new.address(2), &options).await;
        assert!(matches!(back, Err(ConnectError::SessionExpired)), "{back:?}");
        write(&client, there).await;
        let stat = client.exists(&znode(there), false).await.unwrap().unwrap();
        assert!(stat.czxid > seen, "{} is given twice", stat.czxid);
    });
}

#[test]
fn a_restored_lock_stays_for_the_timeout_of_a_session_that_cannot_be_resumed() {
    let (mut ensemble, dir) = (Ensemble::single(""), tempfile::tempdir().unwrap());
    let (file, timeout) = (dir.path().join("backup.snap"), Duration::from_secs(8));
    let session = block_on(async {
        let holder = ensemble
            .connect(1, ConnectOptions { session_timeout: timeout, ..ConnectOptions::default() })
            .await;
        holder.create("/lock", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        json(&begin_to_save(&ensemble, 1, &file).wait_with_output().unwrap());
        holder.session().clone()
    });
    ensemble.kill(1);
    ensemble.wipe(1);
    json(&restore(&file, &ensemble.data_dir(1), &["--json"]));
    let started = Instant::now();
    ensemble.start(1);
    block_on(async {
        let rival = ensemble.client(1).await;
        let options = ConnectOptions { resume: Some(session), ..ConnectOptions::default() };
        let back = Client::connect(ensemble.address(1), &options).await;
        assert!(matches!(back, Err(ConnectError::SessionExpired)), "{back:?}");
        until("the lock's end", async || rival.exists("/lock", false).await.unwrap().is_none()).await;
    });
    assert!(started.elapsed() >= timeout, "{:?}", started.elapsed());
}

#[test]
fn only_an_older_snapshot_of_the_same_cluster_is_replaced_by_default() {
    let (mut ensemble, dir) = (Ensemble::single(""), tempfile::tempdir().unwrap());
    let [file, notes] = ["backup.snap", "notes"].map(|name| dir.path().join(name));
    std::fs::write(&notes, "text").unwrap();
    let save = |ensemble: &Ensemble, file| begin_to_save(ensemble, 1, file).wait_with_output().unwrap();
    for _ in 0..2 {
        json(&save(&ensemble, &file));
    }
    let good = std::fs::read(&file).unwrap();
    ensemble.kill(1);
    ensemble.wipe(1);
    ensemble.start(1);
    ensemble.wait_for_mode(1, &["standalone"]);
    for (file, cause) in [(&file, "another cluster"), (&notes, "not a snapshot")] {
        let error = text(&save(&ensemble, file).stderr);
        assert!(error.contains(cause) && error.contains("--overwrite"), "{error}");
    }
    assert_eq!(std::fs::read(&file).unwrap(), good);
    let (server, login) = (ensemble.address(1).to_string(), ensemble.auth_file());
    let [login, target] = [&login, &file].map(|path| path.to_str().unwrap());
    json(&run(&[
        "snapshot",
        "save",
        target,
        "--overwrite",
        "--json",
        "--server",
        &server,
        "--auth-file",
        login,
    ]));
    assert_ne!(std::fs::read(&file).unwrap(), good);
}

#[test]
fn saving_resumes_after_the_server_was_killed_and_restarted() {
    let mut ensemble = Ensemble::single("ostler.snapshotBytesPerSecond=200000");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.snap");
    let session = block_on(async {
        let client = ensemble.client(1).await;
        client.create("/load", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        client.create("/mine", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        // Incompressible data, so that the download has several parts.
        let mut noise = 1u64;
        for number in 0..4 {
            let next = || {
                noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (noise >> 56) as u8
            };
            let data: Vec<u8> = std::iter::repeat_with(next).take(500_000).collect();
            client.create(&znode(number), &data, &open_acl(), CreateMode::Persistent).await.unwrap();
        }
        client.session().clone()
    });
    let saving = begin_to_save(&ensemble, 1, &file);
    let arrived = || {
        let files =
            std::fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len());
        files.sum::<u64>()
    };
    wait_for("the first part", || arrived() > 0);
    ensemble.kill(1);
    assert!(!file.exists(), "it is not complete");
    ensemble.configure(1, &[(1, "participant")], "");
    ensemble.start(1);
    let output = saving.wait_with_output().unwrap();
    let saved = json(&output);
    assert!(text(&output.stderr).contains("; reconnecting"), "{}", text(&output.stderr));
    assert!(saved["bytes"].as_u64().unwrap() > 2_000_000);
    ensemble.stop(1);

    // Nothing was written since, so sessions may be kept.
    ensemble.wipe(1);
    let data = ensemble.data_dir(1);
    let restored = json(&restore(&file, &data, &["--keep-sessions", "--json"]));
    assert!(restored["sessions"].as_u64().unwrap() >= 1);
    ensemble.start(1);
    block_on(async {
        let options = ConnectOptions { resume: Some(session), ..ConnectOptions::default() };
        let client = ensemble.connect(1, options).await;
        assert_eq!(count(&client).await, 4);
        assert!(client.exists("/mine", false).await.unwrap().is_some());
    });
}

#[test]
fn only_the_super_user_saves_and_only_a_good_file_is_restored() {
    let ensemble = Ensemble::single("ostler.admins=ip:127.0.0.1");
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| -> PathBuf { dir.path().join(name) };
    let server = ensemble.address(1).to_string();
    let admin = ensemble.server_dir(1).join("admin");
    std::fs::write(&admin, "admin:secret").unwrap();
    let login = ["--server", &server, "--auth-file", admin.to_str().unwrap()];
    let refused = run(&[&["snapshot", "save", path("a").to_str().unwrap()], &login[..]].concat());
    assert_eq!(refused.status.code(), Some(1));
    assert!(text(&refused.stderr).contains("only the super user"), "{}", text(&refused.stderr));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    let good = path("good");
    json(&begin_to_save(&ensemble, 1, &good).wait_with_output().unwrap());

    let bytes = std::fs::read(&good).unwrap();
    let altered = |at: usize| {
        let mut altered = bytes.clone();
        altered[at] ^= 1;
        altered
    };
    let newer = [&bytes[..8], &[9, 0, 0, 0], &bytes[12..]].concat();
    for (what, content, expected) in [
        ("empty", vec![], "not an Ostler snapshot"),
        (
            "other",
            b"a file of somebody else, which is long enough to have a header of its own".repeat(2),
            "not an Ostler snapshot",
        ),
        ("truncated", bytes[..bytes.len() - 1].to_vec(), "take another copy"),
        ("half", bytes[..bytes.len() / 2].to_vec(), "take another copy"),
        ("header", altered(40), "take another copy"),
        ("content", altered(bytes.len() / 2), "take another copy"),
        ("footer", altered(bytes.len() - 20), "take another copy"),
        ("newer", newer, "newer Ostler"),
    ] {
        std::fs::write(path(what), content).unwrap();
        let output = restore(&path(what), &path("new"), &[]);
        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(3), "{what}: {error}");
        assert!(error.contains(expected) && error.contains("nothing was written"), "{what}: {error}");
        assert!(!path("new").exists(), "{what}");
    }
    assert_eq!(restore(&path("missing"), &path("new"), &[]).status.code(), Some(3));
    json(&restore(&good, &path("new"), &["--json", "--into-log-dir", path("logs").to_str().unwrap()]));
    let check =
        ["check", path("new").to_str().unwrap(), "--log-dir", path("logs").to_str().unwrap(), "--json"]
            .map(str::to_owned);
    assert_eq!(json(&run(&check.each_ref().map(String::as_str)))["good"], true);
    let again = restore(&good, &path("new"), &[]);
    assert!(text(&again.stderr).contains("is never overwritten"), "{}", text(&again.stderr));
}

/// The steps of README.md, on an unconfigured server.
#[test]
fn the_owner_of_the_data_saves_it_without_a_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let serve = |data: &str| {
        Server::spawn(command().args(["--listen", "127.0.0.1:0", "--data-dir", data]).current_dir(dir.path()))
    };
    let old = serve("ostler-data");
    let address = old.address.to_string();
    let save = |identity: &[&str]| {
        let arguments = ["snapshot", "save", "backup.snap", "--server", &address];
        command().args(arguments).args(identity).current_dir(dir.path()).output().unwrap()
    };
    let saved = save(&[]);
    assert_eq!(saved.status.code(), Some(0), "{}", text(&saved.stderr));
    std::fs::write(dir.path().join("other.txt"), "super:guessed").unwrap();
    let refused = text(&save(&["--auth-file", "other.txt"]).stderr);
    assert!(refused.contains("wrong user name or password") && refused.contains("super.txt"), "{refused}");

    // A socket is not replaced by the backup.
    let socket = std::os::unix::net::UnixListener::bind(dir.path().join("socket")).unwrap();
    let arguments =
        ["snapshot", "save", "socket", "--server", &address, "--auth-file", "ostler-data/super.txt"];
    let refused = command().args(arguments).current_dir(dir.path()).output().unwrap();
    assert!(text(&refused.stderr).contains("is not a regular file"), "{}", text(&refused.stderr));
    assert!(!dir.path().join("socket").metadata().unwrap().is_file());
    drop(socket);

    assert_eq!(run(&["shell", "--wait", "60", &address, "create", "/app", "hello"]).status.code(), Some(0));
    let saved = save(&["--auth-file", "ostler-data/super.txt"]);
    assert_eq!(saved.status.code(), Some(0), "{}", text(&saved.stderr));
    old.stop();
    json(&restore(&dir.path().join("backup.snap"), &dir.path().join("new-data"), &["--json"]));
    let new = serve("new-data");
    let read = run(&["shell", "--wait", "60", &new.address.to_string(), "get", "/app"]);
    assert_eq!(text(&read.stdout), "hello\n");
    new.stop();
}

#[test]
fn a_snapshot_that_has_failed_is_not_the_last() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "snapCount=20");
    let data = dir.path().join("data/ostler");
    // Block the temporary names of the first snapshots with directories.
    (0..100).for_each(|index| std::fs::create_dir(data.join(format!("{index:016x}.snap.tmp"))).unwrap());
    block_on(async {
        let client = server.client().await;
        for count in [40, 200] {
            for _ in 0..count {
                client.set_data("/", b"", -1).await.unwrap();
            }
            server.wait_for_log("snapshot failed");
        }
    });
    server.wait_for_log("snapshot written");
    server.stop();
}

#[test]
fn a_snapshot_of_zookeeper_is_restored_whatever_its_name() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../zkfiles/tests/golden");
    let counts = [
        "stopped/version-2/snapshot.25",
        "gzip/version-2/snapshot.25.gz",
        "snappy/version-2/snapshot.25.snappy",
    ]
    .map(|name| {
        let dir = tempfile::tempdir().unwrap();
        let (file, bytes) = (dir.path().join("download"), std::fs::read(golden.join(name)).unwrap());
        std::fs::write(&file, &bytes[..bytes.len() / 2]).unwrap();
        assert_eq!(restore(&file, &dir.path().join("data"), &[]).status.code(), Some(3));
        std::fs::write(&file, bytes).unwrap();
        let report = json(&restore(&file, &dir.path().join("data"), &["--json"]));
        assert!(Server::start(dir.path(), "").stop().contains("serving"));
        report["znodes"].as_u64().unwrap()
    });
    assert!(counts[0] > 5 && counts == [counts[0]; 3], "{counts:?}");
}

//! Automatic backups, and recovery from them.

use std::collections::BTreeSet;
use std::path::Path;

use ostler_client::connection::Client;
use ostler_server::backup::{Contents, Store, StoreSettings};
use ostler_types::{CreateMode, open_acl};
use serde_json::Value;

use crate::ensemble::Ensemble;
use crate::proxy::Proxy;
use crate::s3::{Behaviour, S3};
use crate::server::{Server, block_on, command, run, text, wait_for, write_config};

const MEMBERS: [u8; 3] = [1, 2, 3];

async fn write(client: &Client, numbers: std::ops::Range<u32>) {
    for number in numbers {
        let path = format!("/load-{number:08}");
        client.create(&path, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
    }
}

/// Returns the numbers of the writes in the archived log after index `after`.
fn archived(store: &Store, contents: &Contents, after: u64) -> BTreeSet<u32> {
    let mut found = BTreeSet::new();
    for (index, entry) in (after + 1..).zip(store.entries(contents, after + 1)) {
        let entry = entry.unwrap();
        assert_eq!(entry.index, index, "gap in the archived log");
        let data = String::from_utf8_lossy(&entry.data).into_owned();
        found.extend(data.split("/load-").skip(1).map(|rest| rest[..8].parse::<u32>().unwrap()));
    }
    found
}

/// Returns the contents of the store's only cluster, if it has a valid snapshot.
fn contents(store: &Store) -> Option<Contents> {
    let cluster = store.clusters().unwrap().into_iter().next()?;
    let contents = store.contents(cluster).unwrap();
    contents.snapshots.iter().any(|snapshot| snapshot.is_checked).then_some(contents)
}

#[test]
fn the_store_has_every_write_although_the_leader_and_the_writer_of_backups_are_killed() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backups");
    let mut ensemble = Ensemble::new(3);
    let settings = format!("ostler.backup.to={}\nostler.backup.logSeconds=1\nsnapCount=300", path.display());
    ensemble.form(&MEMBERS, &settings);
    let store = Store::open(path.to_str().unwrap(), &StoreSettings::default()).unwrap();
    let first = wait_for("the first backup", || contents(&store)).snapshots[0];

    let mut alive = MEMBERS.to_vec();
    let leader = ensemble.leader(&alive);
    let through = *alive.iter().rfind(|&&id| id != leader).unwrap();
    block_on(async {
        let client = ensemble.client(through).await;
        write(&client, 0..400).await;
        // Kill the backup writer first, which is the first follower.
        let writer = *alive.iter().find(|&&id| id != leader).unwrap();
        ensemble.kill(writer);
        write(&client, 400..800).await;
        wait_for("a successor", || archived(&store, &contents(&store).unwrap(), first.index).len() == 800);
        ensemble.start(writer);
        ensemble.wait_for_mode(writer, &["follower"]);
        ensemble.kill(leader);
        alive.retain(|&id| id != leader);
        ensemble.leader(&alive);
    });
    block_on(async {
        write(&ensemble.client(through).await, 800..1_000).await;
    });
    let all: BTreeSet<u32> = (0..1_000).collect();
    wait_for("all writes", || archived(&store, &contents(&store).unwrap(), first.index) == all);

    let listed = run(&["snapshot", "list", path.to_str().unwrap(), "--json"]);
    let listed: Value = serde_json::from_slice(&listed.stdout).unwrap();
    let cluster = &listed["clusters"][0];
    assert_eq!(
        (&cluster["holes"], &cluster["snapshots"][0]["checked"]),
        (&Value::Array(vec![]), &true.into())
    );
    let snapshot = path.join(cluster["snapshots"][0]["file"].as_str().unwrap());
    let restored = run(&[
        "snapshot",
        "restore",
        snapshot.to_str().unwrap(),
        "--into",
        dir.path().join("new").to_str().unwrap(),
    ]);
    assert!(restored.status.success(), "{}", text(&restored.stderr));
}

#[test]
fn a_gap_after_a_long_store_outage_is_detected_and_covered_by_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let [path, aside] = ["backups", "aside"].map(|name| dir.path().join(name));
    let settings = format!(
        "ostler.backup.to={}\nostler.backup.logSeconds=1\npreAllocSize=64\nsnapCount=50",
        path.display()
    );
    let server = Server::start(dir.path(), &settings);
    let store = Store::open(path.to_str().unwrap(), &StoreSettings::default()).unwrap();
    wait_for("the first backup", || contents(&store).is_some());
    std::fs::rename(&path, &aside).unwrap();
    std::fs::write(&path, "no directory").unwrap();
    block_on(async {
        let client = server.client().await;
        let first_segment = dir.path().join(format!("data/ostler/{:016x}.wal", 1));
        assert!(first_segment.exists());
        for number in (0..20_000).take_while(|&number| number < 300 || first_segment.exists()) {
            // Write several log segments, and enough snapshots to purge them.
            let data = vec![b'x'; 3_000];
            let path = format!("/lost-{number}");
            client.create(&path, &data, &open_acl(), CreateMode::Persistent).await.unwrap();
        }
    });
    server.wait_for_log("failed to archive the log");
    std::fs::remove_file(&path).unwrap();
    std::fs::rename(&aside, &path).unwrap();
    server.wait_for_log("the archived log has a gap");
    let is_made_up_for = |contents: Contents| contents.snapshots.len() == 2 && contents.is_whole();
    wait_for("another snapshot", || contents(&store).is_some_and(is_made_up_for));
    block_on(async {
        write(&server.client().await, 0..100).await;
    });
    let found = || {
        let contents = contents(&store).unwrap();
        archived(&store, &contents, contents.snapshots[1].index)
    };
    wait_for("the later writes", || found() == (0..100).collect());
    assert_eq!(contents(&store).unwrap().holes().len(), 1);
}

#[test]
fn backups_do_not_go_below_the_mount_point_of_a_share_that_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let [path, aside, other] = ["mount/backups", "aside", "other"].map(|name| dir.path().join(name));
    let start = |to: &Path| {
        Server::start(dir.path(), &format!("ostler.backup.to={}\nostler.backup.logSeconds=1", to.display()))
    };
    let wait_for_backup = |to: &Path| {
        let store = Store::open(to.to_str().unwrap(), &StoreSettings::default()).unwrap();
        wait_for("a backup", || contents(&store).is_some());
    };
    let position = || std::fs::read_to_string(dir.path().join("data/ostler/backup-position"));
    let server = start(&path);
    wait_for_backup(&path);
    wait_for("the record of the directory", || {
        position().is_ok_and(|it| !it.contains(r#""directory":"0000000000000000""#))
    });
    server.stop();
    std::fs::rename(&path, &aside).unwrap();
    let server = start(&path);
    server.wait_for_log("no longer exists: mount its share, or create the directory");
    assert!(!path.exists());
    std::fs::create_dir(&path).unwrap();
    wait_for_backup(&path);
    server.stop();
    let _server = start(&other);
    wait_for_backup(&other);
}

#[test]
fn a_server_that_was_started_from_an_old_copy_of_its_data_does_not_mix_two_histories() {
    let dir = tempfile::tempdir().unwrap();
    let [path, data, old] = ["backups", "data", "old"].map(|name| dir.path().join(name));
    let settings = format!("ostler.backup.to={}\nostler.backup.logSeconds=1", path.display());
    let store = Store::open(path.to_str().unwrap(), &StoreSettings::default()).unwrap();
    let found = || contents(&store).map(|contents| archived(&store, &contents, contents.snapshots[0].index));
    let first = Server::start(dir.path(), &settings);
    let folder = wait_for("the first backup", || contents(&store)).cluster_id;
    first.stop();
    assert!(std::process::Command::new("cp").arg("-a").args([&data, &old]).status().unwrap().success());
    let second = Server::start(dir.path(), &settings);
    block_on(async { write(&second.client().await, 0..100).await });
    wait_for("all writes", || found() == Some((0..100).collect()));
    second.stop();

    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&old, &data).unwrap();
    let third = Server::start(dir.path(), &settings);
    block_on(async { write(&third.client().await, 100..400).await });
    third.wait_for_log("another copy of this cluster has used the backup store");
    third.wait_for_log("backup created and verified");
    let old = store.contents(folder).unwrap();
    assert_eq!(archived(&store, &old, old.snapshots[0].index), (0..100).collect());
    assert_eq!((store.clusters().unwrap().len(), old.snapshots.len()), (2, 1));
}

/// Starts a server that backs up to an S3 bucket.
fn serve(dir: &Path, s3: &S3, settings: &str) -> Server {
    serve_with(dir, s3, settings, &[])
}

/// Like [`serve`], with overrides for the store's environment variables.
fn serve_with(dir: &Path, s3: &S3, settings: &str, variables: &[(&str, &str)]) -> Server {
    let settings =
        format!("ostler.backup.to=s3://bucket/some/prefix\nostler.backup.logSeconds=1\n{settings}");
    let config = write_config(dir, &settings);
    Server::spawn(command().arg("serve").arg(config).envs(s3.environment()).envs(variables.iter().copied()))
}

#[test]
fn a_failing_bucket_delays_backups_but_no_client() {
    let (dir, s3) = (tempfile::tempdir().unwrap(), S3::start());
    s3.set_behaviour(Behaviour::Flaky);
    let server = serve(dir.path(), &s3, "");
    wait_for("the first backup", || s3.has(".checked"));
    s3.set_behaviour(Behaviour::Well);
    let variables = s3.environment().map(|(name, value)| (name.to_owned(), value));
    let store = Store::open("s3://bucket/some/prefix", &StoreSettings::new(variables)).unwrap();
    let first = contents(&store).unwrap().snapshots[0];
    block_on(async {
        let client = server.client().await;
        write(&client, 0..100).await;
        for behaviour in [Behaviour::Busy, Behaviour::Closed] {
            s3.set_behaviour(behaviour);
            let asked = s3.asked();
            write(&client, if behaviour == Behaviour::Busy { 100..200 } else { 200..300 }).await;
            wait_for("an attempt", || s3.asked() > asked);
        }
    });
    server.wait_for_log("failed to archive the log");
    s3.set_behaviour(Behaviour::Well);
    let all: BTreeSet<u32> = (0..300).collect();
    wait_for("all writes", || archived(&store, &contents(&store).unwrap(), first.index) == all);

    let list = |key: &str| {
        let mut list = command();
        list.args(["snapshot", "list", "s3://bucket/some/prefix"]).envs(s3.environment());
        list.env("AWS_ACCESS_KEY_ID", key).output().unwrap()
    };
    assert!(text(&list(crate::s3::KEY).stdout).contains("checked"));
    let refused = list("another-key");
    assert_eq!(refused.status.code(), Some(1));
    assert!(text(&refused.stderr).contains("InvalidAccessKeyId"), "{}", text(&refused.stderr));
}

#[test]
fn a_large_snapshot_goes_to_a_bucket_in_parts_and_old_ones_are_removed() {
    back_up_in_parts(Behaviour::Well);
}

#[test]
fn a_bucket_with_object_lock_gets_checksums() {
    back_up_in_parts(Behaviour::ObjectLock);
}

fn back_up_in_parts(behaviour: Behaviour) {
    let (dir, s3) = (tempfile::tempdir().unwrap(), S3::start());
    s3.set_behaviour(behaviour);
    let server = serve(dir.path(), &s3, "ostler.backup.interval=1s\nostler.backup.keep=1s");
    let mut noise = 1u64;
    let mut next = || {
        noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (noise >> 56) as u8
    };
    block_on(async {
        let client = server.client().await;
        for number in 0..20 {
            // Incompressible data.
            let data: Vec<u8> = std::iter::repeat_with(&mut next).take(900_000).collect();
            client.create(&format!("/{number}"), &data, &open_acl(), CreateMode::Persistent).await.unwrap();
        }
    });
    wait_for("a snapshot in parts", || s3.in_parts() > 4);
    let variables = s3.environment().map(|(name, value)| (name.to_owned(), value));
    let store = Store::open("s3://bucket/some/prefix", &StoreSettings::new(variables)).unwrap();
    let newest = *contents(&store).unwrap().snapshots.iter().rfind(|snapshot| snapshot.is_checked).unwrap();
    let copy = dir.path().join("copy.snap");
    store.fetch_snapshot(&newest, &copy).unwrap();
    let restored = run(&[
        "snapshot",
        "restore",
        copy.to_str().unwrap(),
        "--into",
        dir.path().join("new").to_str().unwrap(),
    ]);
    assert!(restored.status.success(), "{}", text(&restored.stderr));
    wait_for("a purge", || contents(&store).is_some_and(|contents| contents.snapshots.len() == 3));
}

#[test]
fn an_invalid_variable_stops_backups_and_not_the_server() {
    let (dir, s3) = (tempfile::tempdir().unwrap(), S3::start());
    let server = serve_with(dir.path(), &s3, "", &[("AWS_ENDPOINT_URL", &s3.address.to_string())]);
    server.wait_for_log("backups will fail: AWS_ENDPOINT_URL is not a valid URL");
    server.wait_for_log("failed to archive the log");
    block_on(async { write(&server.client().await, 0..1).await });
    assert!(!server.stop().contains("panicked"));
}

#[test]
fn backups_work_with_final_line_breaks_and_on_stores_that_answer_ranges_with_200() {
    let started = [Behaviour::RangeAsOk, Behaviour::NoRanges].map(|behaviour| {
        let (dir, s3) = (tempfile::tempdir().unwrap(), S3::start());
        s3.set_behaviour(behaviour);
        let variables = [("AWS_ACCESS_KEY_ID", "test-key\n"), ("AWS_REGION", "test\r\n")];
        (serve_with(dir.path(), &s3, "", &variables), dir)
    });
    started.iter().for_each(|(server, _)| server.wait_for_log("backup created and verified"));
}

#[test]
fn backups_are_reported_to_work_again_only_when_the_failed_step_succeeds() {
    let (dir, s3) = (tempfile::tempdir().unwrap(), S3::start());
    s3.set_behaviour(Behaviour::NoDeletes);
    let server = serve(dir.path(), &s3, "ostler.backup.interval=1s\nostler.backup.keep=1s");
    block_on(async {
        let client = server.client().await;
        for number in 0.. {
            write(&client, number..number + 1).await;
            if server.log().contains("backup failed") {
                break;
            }
            assert!(number < 1_000_000, "no removal was attempted");
        }
    });
    assert!(!server.log().contains("backups have resumed"));
    let before = s3.names();
    s3.set_behaviour(Behaviour::Well);
    server.wait_for_log("backups have resumed");
    assert!(before.iter().any(|name| !s3.has(name)), "a removal has succeeded");
}

#[test]
fn requests_to_a_bucket_follow_the_proxy_variables() {
    let (dir, s3) = (tempfile::tempdir().unwrap(), S3::start());
    let proxy = Proxy::start(s3.address);
    let url = format!("http://user:password@{}", proxy.address);
    let variables = [("http_proxy", ""), ("HTTP_PROXY", &url), ("no_proxy", "other")];
    let server = serve_with(dir.path(), &s3, "", &variables);
    server.wait_for_log("backup created and verified");
    server.stop();
    let credentials = "Basic dXNlcjpwYXNzd29yZA==";
    let is_proxied =
        |head: &String| head.contains(&format!(" http://{}/", s3.address)) && head.contains(credentials);
    assert!(proxy.heads().iter().any(|head| head.starts_with("PUT")) && proxy.heads().iter().all(is_proxied));

    let proxy = Proxy::start(s3.address);
    let url = format!("http://user:password@{}", proxy.address);
    let list = |variables: &[(&str, &str)]| {
        let mut list = command();
        list.args(["snapshot", "list", "s3://bucket/some/prefix"]).envs(s3.environment());
        list.envs([("http_proxy", &url), ("https_proxy", &url)])
            .envs(variables.iter().copied())
            .output()
            .unwrap()
    };
    assert!(list(&[]).status.success() && proxy.heads().is_empty(), "no_proxy names the store");
    let refused = list(&[("AWS_ENDPOINT_URL", &format!("https://{}", s3.address)), ("no_proxy", "other")]);
    let (head, error) = (&proxy.heads()[0], text(&refused.stderr));
    assert!(head.starts_with(&format!("CONNECT {} ", s3.address)) && head.contains(credentials), "{head}");
    assert!(error.contains("proxy authorization required") && !error.contains("password"), "{error}");
}

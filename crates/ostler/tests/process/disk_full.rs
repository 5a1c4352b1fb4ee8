//! A real file system that is full: writes are refused, other requests are served, and the server recovers once space
//! is freed.

use std::path::Path;

use ostler_client::connection::{Client, ConnectOptions, Error};
use ostler_types::{CreateMode, ErrorCode, open_acl};
use ostler_wire::Request;

use crate::server::{Server, WAIT_TIMEOUT, block_on, run, text, until, write_config};
use crate::small_disk::{SmallDisk, ballast, fill};

/// Starts a server on a file system of a few MiB in its own mount namespace. Returns `None` if the test is skipped.
fn start_on_small_disk(dir: &Path, mount: &Path, settings: &str) -> Option<Server> {
    start_on_disk(dir, mount, settings, 4 << 20, "true")
}

/// As [`start_on_small_disk`], with the size in bytes and a shell command that prepares the file system.
fn start_on_disk(dir: &Path, mount: &Path, settings: &str, bytes: u64, prepare: &str) -> Option<Server> {
    let mut command = SmallDisk::or_skip()?.command(mount, bytes, prepare);
    Some(Server::spawn(command.arg("serve").arg(write_config(dir, settings))))
}

#[test]
fn a_full_disk_refuses_writes_and_nothing_else_until_there_is_space() {
    let dir = tempfile::tempdir().unwrap();
    let mount = dir.path().join("data");
    std::fs::create_dir(&mount).unwrap();
    let settings = "preAllocSize=512\nsnapCount=100000\ntickTime=500";
    let Some(server) = start_on_small_disk(dir.path(), &mount, settings) else { return };
    let ballast = ballast(server.pid(), &mount);
    block_on(async {
        let (client, mut events) = server.connect(30_000, None).await;
        let (other, _) = server.connect(30_000, None).await;
        let other = other.session().clone();
        let acl = open_acl();
        client.create("/a", b"", &acl, CreateMode::Ephemeral).await.unwrap();
        client.create("/kept", b"", &acl, CreateMode::Persistent).await.unwrap();
        client.create("/waste", b"", &acl, CreateMode::Persistent).await.unwrap();
        fill(&ballast);
        let mut written = 0;
        loop {
            match client.set_data("/kept", &vec![b'x'; 20_000], -1).await {
                Ok(_) => {
                    written += 1;
                    // Half of the segment is used. Writes succeed until preallocating the next segment fails.
                    if written == 14 {
                        server.wait_for_log("cannot prepare the next log segment");
                    }
                }
                Err(error) if error.code() == Some(ErrorCode::ThrottledOp) => break,
                Err(error) => panic!("after {written} writes: {error}"),
            }
            assert!(written < 1_000, "the disk never fills");
        }
        let version = client.exists("/kept", true).await.unwrap().unwrap().version;
        // Every kind of write is refused without being applied.
        for _ in 0..20 {
            let refused = client.create("/never", b"", &acl, CreateMode::Persistent).await;
            assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::ThrottledOp));
        }
        client.ping().await.unwrap();
        client.sync("/").await.unwrap();
        let status = run(&["status", "--timeout", "60000", &server.address.to_string()]);
        let told = text(&status.stdout);
        assert_eq!(status.status.code(), Some(1), "{told}");
        assert!(
            told.contains("writes are refused: the disk of dataLogDir is full; free some space"),
            "{told}"
        );
        // Deletes are allowed for a while, to free space.
        let cleaner = server.client().await;
        cleaner.delete("/waste", -1).await.unwrap();
        while let Err(error) = cleaner.delete("/waste", -1).await {
            match error.code() {
                Some(ErrorCode::NoNode) => {}
                Some(ErrorCode::ThrottledOp) => break,
                _ => panic!("{error}"),
            }
        }
        // New sessions are refused, to keep the reserve for existing sessions that reconnect.
        assert!(Client::connect(server.address, &ConnectOptions::default()).await.is_err());
        server.wait_for_log("the log is out of disk space and only existing sessions");
        let (back, _) = server.connect(30_000, Some(other)).await;
        assert!(back.exists("/never", false).await.unwrap().is_none());
        assert_eq!(back.exists("/kept", false).await.unwrap().unwrap().version, version);
        back.close().await.unwrap();
        server.wait_for_log("is full");

        // Once space is freed, the same session continues without a server restart.
        std::fs::remove_file(&ballast).unwrap();
        while let Err(error) = client.set_data("/kept", b"again", -1).await {
            assert_eq!(error.code(), Some(ErrorCode::ThrottledOp), "{error}");
        }
        assert_eq!(events.recv().await.unwrap().path, "/kept");
        server.wait_for_log("has space again");
        assert!(client.exists("/a", false).await.unwrap().is_some());
        client.close().await.unwrap();
    });
    server.stop();
}

#[test]
fn old_snapshots_never_fill_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mount = dir.path().join("data");
    std::fs::create_dir(&mount).unwrap();
    // Without autopurge every snapshot would stay: some forty of them, of 200 kB each.
    let settings = "preAllocSize=256\nsnapCount=20\ntickTime=500";
    let Some(server) = start_on_small_disk(dir.path(), &mount, settings) else { return };
    block_on(async {
        let client = server.client().await;
        let mut noise = 7u64;
        for number in 0..600 {
            // Incompressible data.
            let data: Vec<u8> = std::iter::repeat_with(|| {
                noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (noise >> 56) as u8
            })
            .take(20_000)
            .collect();
            let path = format!("/{}", number % 10);
            if number < 10 {
                client.create(&path, &data, &open_acl(), CreateMode::Persistent).await.unwrap();
            } else {
                client.set_data(&path, &data, -1).await.unwrap();
            }
        }
        client.close().await.unwrap();
    });
    let log = server.stop();
    assert!(log.contains("the oldest snapshots were removed"), "{log}");
    assert!(!log.contains("is full"), "{log}");
}

#[test]
fn an_admitted_write_waits_for_space_and_blocks_neither_reads_nor_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let mount = dir.path().join("data");
    std::fs::create_dir(&mount).unwrap();
    let Some(server) = start_on_small_disk(dir.path(), &mount, "preAllocSize=64\ntickTime=500") else {
        return;
    };
    let ballast = ballast(server.pid(), &mount);
    block_on(async {
        let (writer, reader) = (server.client().await, server.client().await);
        writer.create("/a", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        // Larger than the rest of any segment. The server notices the full disk only when it needs a new segment.
        let large = Request::SetData { path: "/a".into(), data: Some(&[b'x'; 500_000]), version: -1 };
        fill(&ballast);
        let waiting = writer.start(&large).await;
        // Pings are answered immediately, so this reply shows that the server has read the preceding request.
        writer.ping().await.unwrap();
        server.wait_for_log("is full");
        for _ in 0..10 {
            assert_eq!(reader.exists("/a", false).await.unwrap().unwrap().data_length, 0);
            reader.ping().await.unwrap();
            let refused = reader.set_data("/a", b"", -1).await.unwrap_err();
            assert_eq!(refused.code(), Some(ErrorCode::ThrottledOp));
        }
        std::fs::remove_file(&ballast).unwrap();
        waiting.await.unwrap();
        assert_eq!(reader.exists("/a", false).await.unwrap().unwrap().data_length, 500_000);

        while reader.set_data("/a", b"", -1).await.is_err() {}
        fill(&ballast);
        // Larger than the segments that the server can free.
        let larger = Request::SetData { path: "/a".into(), data: Some(&[b'x'; 1_000_000]), version: -1 };
        let waiting = writer.start(&larger).await;
        writer.ping().await.unwrap();
        server.signal(rustix::process::Signal::TERM);
        let (status, log) = server.wait();
        assert_eq!(status.code(), Some(0), "{log}");
        assert!(log.contains("dropping the last writes"), "{log}");
        assert!(matches!(waiting.await, Err(Error::OutcomeUnknown(_))));
    });
}

/// Sets the data of `/a`, and retries while the write is refused for lack of space.
async fn rewrite(client: &Client, data: &[u8]) {
    let started = std::time::Instant::now();
    while let Err(error) = client.set_data("/a", data, -1).await {
        assert_eq!(error.code(), Some(ErrorCode::ThrottledOp), "{error}");
        assert!(started.elapsed() < WAIT_TIMEOUT, "the disk stays full");
    }
}

#[test]
fn a_disk_that_the_log_has_filled_recovers_and_never_stays_full() {
    let [large, dir] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let value = vec![b'x'; 100_000];
    // On a large disk no snapshot is due. The log has eight segments of 1 MiB, and is in the reserve of the last.
    let server = Server::start(large.path(), "");
    block_on(async {
        let client = server.client().await;
        client.create("/a", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        for _ in 0..74 {
            rewrite(&client, &value).await;
        }
    });
    assert!(!server.stop().contains("snapshot written"));

    let mount = dir.path().join("data");
    std::fs::create_dir(&mount).unwrap();
    let copy = format!("cp -a {}/data/. {}", large.path().display(), mount.display());
    // A segment is larger if it was extended because the next one was not ready.
    let files = std::fs::read_dir(large.path().join("data/ostler")).unwrap().map(|file| file.unwrap().path());
    let segments = files.filter(|path| path.extension().is_some_and(|extension| extension == "wal"));
    let bytes: u64 = segments.map(|path| path.metadata().unwrap().len().next_multiple_of(4 << 10)).sum();
    let Some(server) = start_on_disk(dir.path(), &mount, "", bytes + (100 << 10), &copy) else { return };
    block_on(async {
        // The reserve is kept for existing sessions, until the first snapshot has freed a segment.
        let options = ConnectOptions { connect_timeout: WAIT_TIMEOUT, ..ConnectOptions::default() };
        let connect = async || Client::connect(server.address, &options).await.ok();
        let (client, _) = until("a new session", connect).await;
        for _ in 0..300 {
            rewrite(&client, &value).await;
        }
        assert_eq!(client.exists("/a", false).await.unwrap().unwrap().version, 374);
    });
    server.stop();
}

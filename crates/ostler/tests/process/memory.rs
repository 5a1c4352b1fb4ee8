//! Low memory: a server stays within its limit and refuses only the requests that would exceed it.

use ostler_client::connection::{Client, Error};
use ostler_types::{CreateMode, ErrorCode, open_acl};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, CreateForm};

use crate::container::Container;
use crate::ensemble::{Ensemble, HTTP};
use crate::http;
use crate::server::{Server, block_on, command, run, text, wait_for, write_config};
use crate::upgrade_check::{check, reasons};

static VALUE: [u8; 200_000] = [b'x'; 200_000];

pub async fn create(client: &Client, number: usize) -> Result<(), Error> {
    client.create(&format!("/n-{number}"), &VALUE, &open_acl(), CreateMode::Persistent).await.map(drop)
}

/// Creates znodes until one is refused, and returns their count.
pub async fn fill(client: &Client) -> usize {
    for number in 0..5_000 {
        if let Err(error) = create(client, number).await {
            assert_eq!(error.code(), Some(ErrorCode::ThrottledOp), "after {number}: {error}");
            return number;
        }
    }
    panic!("a gigabyte, and nothing is refused");
}

#[test]
fn without_memory_creates_are_refused_until_deletes_free_some() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "memoryLimit=160M\ntickTime=500");
    block_on(async {
        let (client, _events) = server.connect(30_000, None).await;
        let count = fill(&client).await;
        assert!(count > 100, "only {count} znodes of 200 kB fit into 160 MiB");
        assert!(server.resident_bytes() < 160 << 20);
        server.wait_for_log("memory is short");

        // Other requests are still served, also for new sessions.
        let (other, _events) = server.connect(30_000, None).await;
        let (data, stat) = other.get_data("/n-0", true).await.unwrap();
        assert_eq!(data.as_deref(), Some(&VALUE[..]));
        other.set_data("/n-0", &VALUE[1..], stat.version).await.unwrap();
        assert_eq!(create(&other, count).await.unwrap_err().code(), Some(ErrorCode::ThrottledOp));
        let status = run(&["status", "--timeout", "60000", &server.address.to_string()]);
        let told = text(&status.stdout);
        assert_eq!(status.status.code(), Some(1), "{told}");
        assert!(told.contains("creates are refused: ") && told.contains("of 160 MiB of memory"), "{told}");

        for number in 0..count / 2 {
            client.delete(&format!("/n-{number}"), -1).await.unwrap();
        }
        while let Err(error) = create(&client, 0).await {
            assert_eq!(error.code(), Some(ErrorCode::ThrottledOp), "{error}");
        }
        for number in 1..count / 4 {
            create(&client, number).await.unwrap();
        }
        assert!(server.resident_bytes() < 160 << 20);
        other.close().await.unwrap();
        client.close().await.unwrap();
    });
    server.stop();
}

#[test]
fn the_server_with_the_least_memory_decides_for_all() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form_with(&[1, 2, 3], |id| if id == 3 { "memoryLimit=128M" } else { "" });
    block_on(async {
        let client = ensemble.client(1).await;
        let count = fill(&client).await;
        assert!(count > 50, "only {count}");
        wait_for("the reason", || {
            ensemble.word(2, "srvr").contains("Trouble: creates are refused - server 3 is short of memory")
        });
        for number in 0..count {
            client.delete(&format!("/n-{number}"), -1).await.unwrap();
        }
        while let Err(error) = create(&client, 0).await {
            assert_eq!(error.code(), Some(ErrorCode::ThrottledOp), "{error}");
        }
        client.close().await.unwrap();
    });
}

#[test]
fn a_server_that_has_no_memory_for_two_trees_takes_the_leaders_snapshot_all_the_same() {
    // 60 MB, which fits into server 3's memory only once.
    const ZNODES: usize = 300;
    let mut ensemble = Ensemble::new(3);
    ensemble
        .form_with(&[1, 2, 3], |id| if id == 3 { "snapCount=50\nmemoryLimit=144M" } else { "snapCount=50" });
    block_on(async {
        let client = ensemble.client(1).await;
        for number in 0..ZNODES {
            // The allocator may release memory with a delay.
            while let Err(error) = create(&client, number).await {
                assert_eq!(error.code(), Some(ErrorCode::ThrottledOp), "{error}");
            }
        }
        client.sync("/").await.unwrap();
        ensemble.stop(3);
        // 240 MB. A follower that is up to 160 MiB behind catches up from the leader's log.
        let changed = [b'y'; VALUE.len()];
        let client = ensemble.client(1).await;
        for number in (0..ZNODES).cycle().take(4 * ZNODES) {
            client.set_data(&format!("/n-{number}"), &changed, -1).await.unwrap();
        }
        client.close().await.unwrap();
        ensemble.start(3);
        ensemble.wait_for_log(3, "restarting from the snapshot");
        ensemble.wait_for_mode(3, &["follower", "leader"]);
        let client = ensemble.client(3).await;
        for number in [0, ZNODES - 1] {
            let (data, _) = client.get_data(&format!("/n-{number}"), false).await.unwrap();
            assert_eq!(data.as_deref(), Some(&changed[..]));
        }
        client.close().await.unwrap();
    });
}

/// Creates the znodes with these numbers, 100 bytes each, all or none.
async fn create_small(client: &Client, numbers: std::ops::Range<usize>) -> Result<(), Error> {
    create_all(client, numbers, 100, CreateMode::Persistent).await
}

async fn create_all(
    client: &Client,
    numbers: std::ops::Range<usize>,
    bytes: usize,
    mode: CreateMode,
) -> Result<(), Error> {
    let acl = open_acl();
    let create = |number| {
        WriteOp::Create(Create {
            form: CreateForm::Create,
            path: format!("/all/znode-{number}").into(),
            data: Some(&VALUE[..bytes]),
            acl: Some(acl.iter().map(AclEntry::from).collect()),
            flags: i32::from(mode.is_ephemeral()),
        })
    };
    client.multi(numbers.map(create).collect()).await.map(drop)
}

#[test]
fn a_container_of_64_mib_serves_100_000_znodes_and_1_000_sessions() {
    const ZNODES: usize = 100_000;
    const SESSIONS: usize = 1_000;
    ostler_server::raise_descriptor_limit();
    let Some(container) = Container::or_skip(64 << 20) else { return };
    let dir = tempfile::tempdir().unwrap();
    // Use the default segment size, at which a start could exceed the memory limit.
    let config = write_config(dir.path(), "preAllocSize=65536\ntickTime=10000");
    let server = container.start(&config);
    block_on(async {
        let mut clients = Vec::new();
        for _ in 0..SESSIONS {
            clients.push(server.connect(180_000, None).await.0);
        }
        let client = &clients[0];
        client.create("/all", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        for begin in (0..ZNODES).step_by(1_000) {
            create_small(client, begin..begin + 1_000).await.unwrap();
        }
        for client in &clients {
            client.get_data("/all/znode-7", true).await.unwrap();
        }
        // Keep writing: requests are refused, and the server is not killed.
        let mut refused = 0;
        for begin in (ZNODES..50 * ZNODES).step_by(1_000) {
            if let Err(error) = create_small(client, begin..begin + 1_000).await {
                assert_eq!(error.code(), Some(ErrorCode::ThrottledOp), "{error}");
                refused += 1;
            }
            if refused == 100 {
                break;
            }
        }
        assert_eq!(refused, 100);
        for client in &clients {
            client.ping().await.unwrap();
        }
    });
    server.kill();

    // The data, and the log after the newest snapshot, fit into the container again.
    let server = container.start(&config);
    block_on(async {
        let client = server.client().await;
        assert!(client.get_all_children_number("/all").await.unwrap() >= ZNODES as i32);
        client.delete("/all/znode-0", -1).await.unwrap();
        client.close().await.unwrap();
    });
    server.stop();
}

/// Creates znodes numbered from `first` until one is refused, and returns their count.
async fn fill_with_small(client: &Client, first: usize, bytes: usize, mode: CreateMode) -> usize {
    for count in (0..1_000_000).step_by(500) {
        if let Err(error) = create_all(client, first + count..first + count + 500, bytes, mode).await {
            assert_eq!(error.code(), Some(ErrorCode::ThrottledOp), "{error}");
            return count;
        }
    }
    panic!("a million znodes, and nothing is refused");
}

#[test]
fn a_session_whose_ephemerals_fill_the_container_can_end_and_that_can_be_replayed() {
    let Some(container) = Container::or_skip(48 << 20) else { return };
    let dir = tempfile::tempdir().unwrap();
    let config = write_config(dir.path(), "tickTime=10000");
    let server = container.start(&config);
    block_on(async {
        let (owner, _events) = server.connect(180_000, None).await;
        let (watcher, mut events) = server.connect(180_000, None).await;
        owner.create("/all", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        assert!(fill_with_small(&owner, 0, 0, CreateMode::Ephemeral).await > 50_000);
        watcher.get_data("/all/znode-7", true).await.unwrap();
        owner.close().await.unwrap();
        assert_eq!(watcher.get_all_children_number("/all").await.unwrap(), 0);
        assert!(format!("{:?}", events.recv().await).contains("/all/znode-7"));
    });
    server.kill();
    let server = container.start(&config);
    block_on(async { assert_eq!(server.client().await.get_all_children_number("/all").await.unwrap(), 0) });
    server.stop();
}

#[test]
fn memory_that_deletes_free_after_a_restart_is_used_again() {
    let Some(container) = Container::or_skip(48 << 20) else { return };
    let dir = tempfile::tempdir().unwrap();
    let config = write_config(dir.path(), "tickTime=10000");
    let server = container.start(&config);
    let count = block_on(async {
        let client = server.client().await;
        client.create("/all", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        fill_with_small(&client, 0, 300, CreateMode::Persistent).await
    });
    server.kill();
    let server = container.start(&config);
    block_on(async {
        let client = server.client().await;
        for begin in (0..count).step_by(500) {
            let delete =
                |number| WriteOp::Delete { path: format!("/all/znode-{number}").into(), version: -1 };
            client.multi((begin..begin + 500).step_by(2).map(delete).collect()).await.unwrap();
        }
        // A snapshot's buffers may cause a shortage for a moment.
        let (mut created, started) = (0, std::time::Instant::now());
        while created < count / 2 * 9 / 10 {
            assert!(
                started.elapsed() < crate::server::WAIT_TIMEOUT,
                "{created} fit where {} were deleted",
                count / 2
            );
            created += fill_with_small(&client, count + created, 300, CreateMode::Persistent).await;
        }
    });
    server.stop();
}

#[test]
fn commands_in_the_container_of_a_server_fit_or_refuse() {
    let Some(container) = Container::or_skip(160 << 20) else { return };
    let dir = tempfile::tempdir().unwrap();
    let server = container.start(&write_config(dir.path(), "tickTime=10000\nsnapCount=100"));
    let (data, address) = (dir.path().join("data"), server.address);
    let zxid = block_on(async {
        let client = server.client().await;
        for path in ["/all", "/app", "/app/config"] {
            client.create(path, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        }
        // 90 MB.
        for number in 0..450 {
            while let Err(error) =
                create_all(&client, number..number + 1, VALUE.len(), CreateMode::Persistent).await
            {
                assert_eq!(error.code(), Some(ErrorCode::ThrottledOp), "{error}");
            }
        }
        let zxid = client.set_data("/app/config", b"last", -1).await.unwrap().mzxid;
        client.delete("/app/config", -1).await.unwrap();
        zxid
    });
    let inside = |line: String| container.command().args(line.split(' ')).output().unwrap();
    let restore = |path: &str, zxid| {
        inside(format!(
            "snapshot restore-subtree {path} --from {0} --zxid {zxid} --data-dir {0}",
            data.display()
        ))
    };

    let restored = restore("/app", zxid);
    assert!(restored.status.success(), "{restored:?}");
    assert_eq!(text(&inside(format!("shell {address} get /app/config")).stdout), "last\n");
    // Now the log has a restore, whose steps are not in its request.
    let zxid = block_on(async {
        let client = server.client().await;
        let zxid = client.set_data("/app", b"later", -1).await.unwrap().mzxid;
        // The next entry records that this one is committed.
        client.close().await.unwrap();
        zxid
    });
    let again = restore("/app", zxid);
    assert!(text(&again.stdout).ends_with("Nothing to restore\n"), "{again:?}");
    for refused in [restore("/all", zxid), inside(format!("check {}", data.display()))] {
        assert!(text(&refused.stderr).contains("not enough memory: this command needs "), "{refused:?}");
        assert_eq!(refused.status.code(), Some(1));
    }
    server.stop();
}

#[test]
fn a_server_with_little_memory_gets_no_huge_pages() {
    for options in [None, Some(("_RJEM_MALLOC_CONF", "thp:always"))] {
        let dir = tempfile::tempdir().unwrap();
        let config = write_config(dir.path(), "memoryLimit=512M");
        let server = Server::spawn(command().arg("serve").arg(config).envs(options));
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
        assert!(status.contains("THP_enabled:\t0"), "{status}");
        assert_eq!(server.stop().contains("thp:always"), options.is_some());
    }
}

#[test]
fn a_server_without_memory_for_the_session_list_returns_its_pages() {
    // Their records on three servers exceed the 1 MiB that every report may take.
    const SESSIONS: usize = 600;
    let mut ensemble = Ensemble::new(3);
    ensemble.form_with(&[1, 2, 3], |id| format!("{HTTP}\nmemoryLimit={}", if id == 3 { "32M" } else { "0" }));
    let _live = block_on(async {
        for id in [1, 2].into_iter().cycle().take(SESSIONS) {
            ensemble.client(id).await.close().await.unwrap();
        }
        [ensemble.client(1).await, ensemble.client(2).await]
    });
    for query in ["limit=1", "sort=session&offset=400&limit=500", "sort=-peer&limit=7"] {
        let page = |id| {
            let target = format!("/api/v1/sessions?state=all&{query}");
            let response =
                http::get(ensemble.http_address(id), &target, "Authorization: digest super:secret\r\n")
                    .unwrap();
            assert_eq!(response.status, 200, "{}", response.body);
            let page: serde_json::Value = serde_json::from_str(&response.body).unwrap();
            (page["total"].as_u64().unwrap() as usize, page["sessions"].clone())
        };
        wait_for("the same page with and without memory", || {
            let small = page(3);
            small.0 >= SESSIONS + 2 && small == page(1)
        });
    }
}

#[test]
fn data_beyond_the_limit_of_the_container_ends_a_start_or_a_take_over_with_a_sufficient_limit() {
    let Some(small) = Container::or_skip(64 << 20) else { return };
    let [own, taken] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let server = Server::start(own.path(), "");
    block_on(async {
        let client = server.client().await;
        for number in 0..400 {
            create(&client, number).await.unwrap();
        }
        client.close().await.unwrap();
    });
    write_config(own.path(), "memoryLimit=64M");
    let (status, answer) = check(&server.address.to_string(), &[]);
    assert!(status == 1 && reasons(&answer).contains("may not fit"), "{answer:#}");
    server.stop();
    let [from, into] = [&own, &taken].map(|dir| dir.path().join("data").display().to_string());
    assert!(run(&["export-zookeeper", &from, "--into", &into]).status.success());
    // An export has no log, which a take-over requires. This is the header of an empty one.
    std::fs::write(format!("{into}/version-2/log.1"), b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0").unwrap();
    for dir in [own.path(), taken.path()] {
        let config = write_config(dir, "takeOverZooKeeper=true");
        let refused = small.command().arg("serve").arg(&config).output().unwrap();
        let said = text(&refused.stderr);
        assert!(refused.status.code() == Some(3) && said.contains("container is 64 MiB"), "{refused:?}");
        let needed = said.split_once("raise the limit to ").unwrap().1.split(' ').next().unwrap();
        // The advice allows for the code of a release build. That of a debug build is 35 MiB larger.
        let allowance = if cfg!(debug_assertions) { 35 } else { 0 };
        let large = Container::or_skip((needed.parse::<u64>().unwrap() + allowance) << 20).unwrap();
        let server = large.start(&config);
        block_on(async { server.client().await.get_data("/n-399", false).await.unwrap() });
    }
}

//! One of three servers is out of disk space: the others continue, and no acknowledged write is lost.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use ostler_client::connection::{Client, Error};
use ostler_types::{CreateMode, open_acl};

use crate::disk_full::{NOT_ALLOWED, fill};
use crate::ensemble::{Ensemble, Member};
use crate::ensemble_disks::compare;
use crate::server::{block_on, wait_for};

/// Small segments, because a full disk is detected when the next segment is needed.
const SETTINGS: [&str; 4] =
    ["preAllocSize=256", "snapCount=100000", "tickTime=500", "maxSessionTimeout=30000"];
const VALUE: [u8; 10_000] = [b'x'; 10_000];

/// Writes until `enough` returns true, and returns the final version. Every write must succeed.
async fn write_until(client: &Client, mut enough: impl FnMut() -> bool) -> i32 {
    let mut version = 0;
    for _ in 0..10_000 {
        if enough() {
            return version;
        }
        version = client.set_data("/kept", &VALUE, -1).await.unwrap().version;
    }
    panic!("condition not met after 10000 writes");
}

/// Writes more, frees space on the server at `full`, and checks that it accepts writes and has the same data as the
/// others.
async fn write_and_free_space(ensemble: &Ensemble, full: usize, client: Client) {
    let mut left = 100;
    let version = write_until(&client, || {
        left -= 1;
        left == 0
    })
    .await;
    std::fs::remove_file(ensemble.servers[full].ballast()).unwrap();
    ensemble.servers[full].wait_for_log("has space again");
    ensemble.wait_until_all_serve();
    let back = ensemble.servers[full].client().await;
    back.sync("/").await.unwrap();
    assert_eq!(back.exists("/kept", false).await.unwrap().unwrap().version, version);
    back.set_data("/kept", b"", version).await.unwrap();
    client.close().await.unwrap();
    back.close().await.unwrap();
    compare(&ensemble.servers).await;
}

#[test]
fn a_leader_without_space_hands_over_without_affecting_other_clients() {
    let Some(ensemble) = Ensemble::form_on_small_disks(&SETTINGS) else {
        eprintln!("SKIPPED: {NOT_ALLOWED}");
        return;
    };
    let full = ensemble.wait_until_all_serve();
    let other = (full + 1) % 3;
    block_on(async {
        let client = ensemble.servers[other].client().await;
        client.create("/kept", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        fill(&ensemble.servers[full].ballast());
        let hands_over = || ensemble.servers[full].log().contains("transferring leadership");
        let version = write_until(&client, hands_over).await;
        ensemble.servers[full].wait_for_log("the disk of dataLogDir is full: writes are refused");

        // The others elect a leader and continue.
        let started = client.exists("/kept", false).await.unwrap().unwrap().version;
        assert_eq!(started, version);
        write_and_free_space(&ensemble, full, client).await;
    });
}

#[test]
fn a_follower_without_space_refuses_no_write_and_catches_up() {
    let Some(ensemble) = Ensemble::form_on_small_disks(&SETTINGS) else {
        eprintln!("SKIPPED: {NOT_ALLOWED}");
        return;
    };
    // Query the leader only once, because on a busy machine it may change.
    let leader = ensemble.wait_until_all_serve();
    let full = (leader + 1) % 3;
    block_on(async {
        let client = ensemble.servers[leader].client().await;
        client.create("/kept", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        let own = ensemble.servers[full].client().await;
        fill(&ensemble.servers[full].ballast());
        let is_full = || ensemble.servers[full].log().contains("is full: writes are refused");
        write_until(&client, is_full).await;
        // The connection may close first, because the server sends its clients elsewhere.
        let written = own.create("/own", b"", &open_acl(), CreateMode::Persistent).await;
        assert!(!matches!(written, Err(Error::Server(_))), "{written:?}");
        write_and_free_space(&ensemble, full, client).await;
    });
}

/// The status line of a server's answer to `/readyz`.
fn readiness(server: &Member) -> String {
    let log = server.log();
    let line = log.lines().find(|line| line.contains("admin HTTP server listening")).unwrap();
    let mut stream = TcpStream::connect(line.rsplit_once("address=").unwrap().1).unwrap();
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").unwrap();
    BufReader::new(stream).lines().next().unwrap().unwrap()
}

#[test]
fn a_full_server_sends_its_clients_elsewhere_unless_all_are_full() {
    let Some(ensemble) = Ensemble::form_on_small_disks(&SETTINGS) else {
        eprintln!("SKIPPED: {NOT_ALLOWED}");
        return;
    };
    let leader = ensemble.wait_until_all_serve();
    let full = &ensemble.servers[(leader + 1) % 3];
    block_on(async {
        let (client, own) = (ensemble.servers[leader].client().await, full.client().await);
        client.create("/kept", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        ensemble.servers.iter().for_each(|server| fill(&server.ballast()));
        // Just over half of a segment: every server then needs the next one.
        for _ in 0..14 {
            let _ = client.set_data("/kept", &VALUE, -1).await;
        }
        ensemble.servers.iter().for_each(|server| server.wait_for_log("is full: writes are refused"));
        // The snapshots fail at once, and again after 5 s, which is longer than the delay before draining.
        wait_for("a second snapshot", || full.log().matches("snapshot failed").count() >= 2);
        assert!(own.exists("/kept", false).await.unwrap().is_some());
        wait_for("all to be ready", || {
            ensemble.servers.iter().all(|server| readiness(server).contains("200"))
        });

        for server in ensemble.servers.iter().filter(|server| server.id != full.id) {
            std::fs::remove_file(server.ballast()).unwrap();
        }
        full.wait_for_log("clients are disconnected");
        assert!(readiness(full).contains("503"));
        assert!(own.exists("/kept", false).await.is_err());
        client.set_data("/kept", b"", -1).await.unwrap();

        std::fs::remove_file(full.ballast()).unwrap();
        wait_for("readiness", || readiness(full).contains("200"));
        full.client().await.set_data("/kept", b"", -1).await.unwrap();
    });
}

//! One of three servers is out of disk space: the others continue, and no acknowledged write is lost.

use ostler_client::connection::{Client, Error};
use ostler_types::{CreateMode, open_acl};

use crate::ensemble::{Ensemble, HTTP};
use crate::ensemble_disks::compare;
use crate::http;
use crate::server::{block_on, wait_for};
use crate::small_disk::fill;

/// Small segments, because a full disk is detected when the next segment is needed.
const SETTINGS: &str = "preAllocSize=256\nsnapCount=100000\ntickTime=500";
const VALUE: [u8; 10_000] = [b'x'; 10_000];

/// Returns `None` if the test is skipped.
fn form() -> Option<Ensemble> {
    let mut ensemble = Ensemble::on_small_disks(3)?;
    // Agreeing on a secret renews the links, and a full server without links refuses writes.
    ensemble.form(&[1, 2, 3], &format!("{SETTINGS}\n{HTTP}\n{}", ensemble.secret_setting()));
    Some(ensemble)
}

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
async fn write_and_free_space(ensemble: &Ensemble, full: u8, client: Client) {
    let mut left = 100;
    let version = write_until(&client, || {
        left -= 1;
        left == 0
    })
    .await;
    std::fs::remove_file(ensemble.ballast(full)).unwrap();
    ensemble.wait_for_log(full, "has space again");
    ensemble.wait_until_all_serve();
    let back = ensemble.client(full).await;
    back.sync("/").await.unwrap();
    assert_eq!(back.exists("/kept", false).await.unwrap().unwrap().version, version);
    back.set_data("/kept", b"", version).await.unwrap();
    client.close().await.unwrap();
    back.close().await.unwrap();
    compare(ensemble).await;
}

#[test]
fn a_leader_without_space_hands_over_without_affecting_other_clients() {
    let Some(ensemble) = form() else { return };
    let full = ensemble.wait_until_all_serve();
    let other = full % 3 + 1;
    block_on(async {
        let client = ensemble.client(other).await;
        client.create("/kept", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        fill(&ensemble.ballast(full));
        let hands_over = || ensemble.log(full).contains("transferring leadership");
        let version = write_until(&client, hands_over).await;
        ensemble.wait_for_log(full, "the disk of dataLogDir is full: writes are refused");

        // The others elect a leader and continue.
        let started = client.exists("/kept", false).await.unwrap().unwrap().version;
        assert_eq!(started, version);
        write_and_free_space(&ensemble, full, client).await;
    });
}

#[test]
fn a_follower_without_space_refuses_no_write_and_catches_up() {
    let Some(ensemble) = form() else { return };
    let leader = ensemble.wait_until_all_serve();
    let full = leader % 3 + 1;
    block_on(async {
        let client = ensemble.client(leader).await;
        client.create("/kept", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        let own = ensemble.client(full).await;
        fill(&ensemble.ballast(full));
        let is_full = || ensemble.log(full).contains("is full: writes are refused");
        write_until(&client, is_full).await;
        // The connection may close first, because the server sends its clients elsewhere.
        let written = own.create("/own", b"", &open_acl(), CreateMode::Persistent).await;
        assert!(!matches!(written, Err(Error::Server(_))), "{written:?}");
        write_and_free_space(&ensemble, full, client).await;
    });
}

#[test]
fn a_full_server_sends_its_clients_elsewhere_unless_all_are_full() {
    let Some(ensemble) = form() else { return };
    let leader = ensemble.wait_until_all_serve();
    let full = leader % 3 + 1;
    let readiness = |id| http::get(ensemble.http_address(id), "/readyz", "").unwrap().status;
    block_on(async {
        let (client, own) = (ensemble.client(leader).await, ensemble.client(full).await);
        client.create("/kept", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        (1..=3).for_each(|id| fill(&ensemble.ballast(id)));
        // Just over half of a segment: every server then needs the next one.
        for _ in 0..14 {
            let _ = client.set_data("/kept", &VALUE, -1).await;
        }
        (1..=3).for_each(|id| ensemble.wait_for_log(id, "is full: writes are refused"));
        // The snapshots fail at once, and again after 5 s, which is longer than the delay before draining.
        wait_for("a second snapshot", || ensemble.log(full).matches("snapshot failed").count() >= 2);
        assert!(own.exists("/kept", false).await.unwrap().is_some());
        assert_eq!([1, 2, 3].map(readiness), [200; 3]);

        for id in (1..=3).filter(|&id| id != full) {
            std::fs::remove_file(ensemble.ballast(id)).unwrap();
        }
        ensemble.wait_for_log(full, "clients are disconnected");
        assert_eq!(readiness(full), 503);
        assert!(own.exists("/kept", false).await.is_err());
        client.set_data("/kept", b"", -1).await.unwrap();

        std::fs::remove_file(ensemble.ballast(full)).unwrap();
        wait_for("readiness", || readiness(full) == 200);
        ensemble.client(full).await.set_data("/kept", b"", -1).await.unwrap();
    });
}

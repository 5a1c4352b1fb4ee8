//! Members whose files are corrupted while they are down resync from peers that have the data.

use std::path::{Path, PathBuf};

use crate::content::files;
use crate::ensemble::Ensemble;
use crate::ensemble_disks::{compare, write};
use crate::server::block_on;

/// Small limits, so that there are several segments and snapshots.
const SETTINGS: &str = "preAllocSize=64\nsnapCount=200\nautopurge.purgeInterval=1";

fn flip(file: &Path, at: usize) {
    let mut bytes = std::fs::read(file).unwrap();
    bytes[at] ^= 4;
    std::fs::write(file, bytes).unwrap();
}

/// Returns an ensemble with data, and the id of a stopped member.
fn with_one_down() -> (Ensemble, u8) {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], SETTINGS);
    let down = ensemble.wait_until_all_serve() % 3 + 1;
    block_on(async {
        let client = ensemble.client(down).await;
        write(&client, "before", 2_000).await;
        client.close().await.unwrap();
    });
    ensemble.wait_for_log(down, "snapshot written");
    ensemble.kill(down);
    (ensemble, down)
}

/// Flips a bit in the payload of a segment's first record. The segment is not the newest, so later records prove that
/// the record was durable.
fn damage(data_dir: &Path) -> PathBuf {
    let segments = files(&data_dir.join("ostler"), ".wal");
    let segment = segments[segments.len() - 2].clone();
    flip(&segment, 128 + 40);
    segment
}

/// The directories with data that was set aside.
fn aside(data_dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(data_dir).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.to_str().unwrap().contains("/ostler.damaged-")).collect()
}

#[test]
fn a_member_with_a_corrupt_log_resyncs_from_its_peers() {
    let (mut ensemble, down) = with_one_down();
    let data_dir = ensemble.data_dir(down);
    let segment = damage(&data_dir);
    ensemble.start(down);
    ensemble.wait_until_all_vote();
    assert!(ensemble.log(down).contains(&format!("{} is corrupt at offset 128", segment.display())));
    let [kept] = &aside(&data_dir)[..] else { panic!("{:?}", aside(&data_dir)) };
    assert!(kept.join(segment.file_name().unwrap()).exists(), "the evidence is kept");
    assert!(ensemble.word(down, "srvr").contains("Warning: the data of this server could not be used"));
    assert!(ensemble.word(down, "mntr").contains("zk_ostler_data_set_aside_timestamp_seconds"));
    assert!(!data_dir.join("ostler.lost").exists(), "it is an ordinary member again");
    block_on(async {
        write(&ensemble.client(down).await, "after", 10).await;
        compare(&ensemble).await;
    });
}

#[test]
fn a_restart_loop_recovers_whichever_file_is_corrupt() {
    let (mut ensemble, down) = with_one_down();
    let damages: [fn(&Path); 3] = [
        |file| flip(file, file.metadata().unwrap().len() as usize / 2),
        |file| {
            let half = file.metadata().unwrap().len() / 2;
            std::fs::File::options().write(true).open(file).unwrap().set_len(half).unwrap();
        },
        |file| std::fs::remove_file(file).unwrap(),
    ];
    let mut round = 0;
    for (suffix, is_newest) in
        [("identity", true), (".wal", false), (".wal", true), (".snap", true), ("quorum-secret", true)]
    {
        for damage in damages {
            let candidates = files(&ensemble.data_dir(down).join("ostler"), suffix);
            let chosen = if is_newest { candidates.last() } else { candidates.first() };
            // The secret may not have been fetched again yet.
            let Some(file) = chosen else { continue };
            damage(file);
            round += 1;
            ensemble.start_until_it_serves(down);
            ensemble.wait_until_all_serve();
            block_on(async {
                write(&ensemble.client(down).await, &format!("after-{round}"), 300).await;
            });
            ensemble.kill(down);
        }
    }
    assert!(round > 10);
    ensemble.start(down);
    ensemble.wait_until_all_serve();
    block_on(compare(&ensemble));
}

/// Corrupt members must never serve an empty tree. Data that was only temporarily unreadable is recovered.
#[test]
fn corrupt_members_never_bootstrap_an_empty_tree() {
    let (mut ensemble, down) = with_one_down();
    for at in [down % 3 + 1, (down + 1) % 3 + 1] {
        ensemble.wait_for_log(at, "snapshot written");
        ensemble.kill(at);
    }
    let damaged: Vec<PathBuf> = (1..=3).map(|id| damage(&ensemble.data_dir(id))).collect();
    // The same holds after a restart, and when an operator wrongly requests a new ensemble.
    for _ in 0..2 {
        for id in 1..=3 {
            std::fs::write(ensemble.data_dir(id).join("new-ensemble"), "").unwrap();
            ensemble.start(id);
        }
        for id in 1..=3 {
            ensemble.wait_for_log(id, "data was lost on server 1, server 2, server 3");
            assert!(ensemble.log(id).contains("ostler recover DATADIR --new-cluster"), "server {id}");
            assert_eq!(
                (ensemble.mode(id), aside(&ensemble.data_dir(id)).len()),
                (None, 0),
                "everything is where it was"
            );
        }
        for id in 1..=3 {
            ensemble.kill(id);
            ensemble.clear_log(id);
        }
    }
    for (id, segment) in (1..).zip(&damaged) {
        flip(segment, 128 + 40);
        ensemble.start(id);
    }
    ensemble.wait_until_all_serve();
    block_on(async {
        let client = ensemble.client(1).await;
        assert!(client.exists("/before-1999", false).await.unwrap().is_some());
        compare(&ensemble).await;
    });
}

#[test]
fn a_member_with_a_corrupt_snapshot_starts_from_the_previous_one() {
    let (mut ensemble, down) = with_one_down();
    let newest = files(&ensemble.data_dir(down).join("ostler"), ".snap").pop().unwrap();
    flip(&newest, newest.metadata().unwrap().len() as usize / 2);
    ensemble.start(down);
    ensemble.wait_until_all_serve();
    ensemble.wait_for_log(down, "a snapshot is corrupt");
    assert!(ensemble.log(down).contains(newest.to_str().unwrap()));
    block_on(async {
        write(&ensemble.client(down).await, "after", 10).await;
        compare(&ensemble).await;
    });
}

/// Two servers are killed and restarted while a client of the third waits or reconnects.
#[test]
fn acknowledged_writes_survive_killing_two_of_three() {
    let (mut ensemble, down) = with_one_down();
    let other = down % 3 + 1;
    ensemble.kill(other);
    let left = (down + 1) % 3 + 1;
    // A single server cannot commit.
    ensemble.wait_for_log(left, "there is no leader: writes wait for the next one");
    for at in [down, other] {
        ensemble.start(at);
    }
    ensemble.wait_until_all_serve();
    block_on(async {
        let client = ensemble.client(left).await;
        client.sync("/").await.unwrap();
        for number in [0, 1_000, 1_999] {
            assert!(client.exists(&format!("/before-{number}"), false).await.unwrap().is_some());
        }
        write(&client, "after", 10).await;
        compare(&ensemble).await;
    });
}

#[test]
fn a_member_with_a_copy_of_another_members_data_joins_as_a_new_node() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    let copy = ensemble.wait_until_all_serve();
    let source = copy % 3 + 1;
    block_on(async { write(&ensemble.client(source).await, "before", 10).await });
    for server in [source, copy] {
        ensemble.kill(server);
    }
    ensemble.restore(copy, &ensemble.data_dir(source));
    for server in [source, copy] {
        ensemble.start(server);
    }
    ensemble.wait_until_all_serve();
    ensemble
        .wait_for_log(copy, &format!("the data directory belongs to server {source}, but myid is {copy}"));
    assert_eq!(aside(&ensemble.data_dir(copy)).len(), 1);
    block_on(async {
        write(&ensemble.client(copy).await, "after", 10).await;
        compare(&ensemble).await;
    });
}

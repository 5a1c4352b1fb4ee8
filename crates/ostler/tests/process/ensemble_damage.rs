//! Members whose files are corrupted while they are down resync from peers that have the data.

use std::path::{Path, PathBuf};

use crate::content::files;
use crate::ensemble::{Ensemble, Member};
use crate::ensemble_disks::{compare, write};
use crate::server::{block_on, wait_for};

/// Small limits, so that there are several segments and snapshots.
const SETTINGS: [&str; 3] = ["preAllocSize=64", "snapCount=200", "autopurge.purgeInterval=1"];

fn flip(file: &Path, at: usize) {
    let mut bytes = std::fs::read(file).unwrap();
    bytes[at] ^= 4;
    std::fs::write(file, bytes).unwrap();
}

/// Returns an ensemble with data, and the index of a stopped member.
fn with_one_down() -> (Ensemble, usize) {
    let mut ensemble = Ensemble::form(&SETTINGS);
    let down = ensemble.follower();
    block_on(async {
        let client = ensemble.servers[down].client().await;
        write(&client, "before", 2_000).await;
        client.close().await.unwrap();
    });
    ensemble.servers[down].wait_for_log("snapshot written");
    ensemble.servers[down].kill();
    (ensemble, down)
}

/// Flips a bit in the payload of a segment's first record. The segment is not the newest, so later records prove that
/// the record was durable.
fn damage(member: &Member) -> PathBuf {
    let segments = files(&member.data_dir.join("ostler"), ".wal");
    let segment = segments[segments.len() - 2].clone();
    flip(&segment, 128 + 40);
    segment
}

/// The directories with data that was set aside.
fn aside(member: &Member) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(&member.data_dir).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.to_str().unwrap().contains("/ostler.damaged-")).collect()
}

#[test]
fn a_member_with_a_corrupt_log_resyncs_from_its_peers() {
    let (mut ensemble, down) = with_one_down();
    let segment = damage(&ensemble.servers[down]);
    ensemble.servers[down].start();
    ensemble.wait_until_all_serve();
    let member = &ensemble.servers[down];
    assert!(
        member.log().contains(&format!("{} is corrupt at offset 128", segment.display())),
        "{}",
        member.log()
    );
    let [kept] = &aside(member)[..] else { panic!("{:?}", aside(member)) };
    assert!(kept.join(segment.file_name().unwrap()).exists(), "the evidence is kept");
    wait_for("the warning", || {
        member.ask("srvr").contains("Warning: the data of this server could not be used")
    });
    wait_for("the metric", || member.ask("mntr").contains("zk_ostler_data_set_aside_timestamp_seconds"));
    assert!(!member.data_dir.join("ostler.lost").exists(), "it is an ordinary member again");
    block_on(async {
        write(&ensemble.servers[down].client().await, "after", 10).await;
        compare(&ensemble.servers).await;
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
            let candidates = files(&ensemble.servers[down].data_dir.join("ostler"), suffix);
            let chosen = if is_newest { candidates.last() } else { candidates.first() };
            // The secret may not have been fetched again yet.
            let Some(file) = chosen else { continue };
            damage(file);
            round += 1;
            ensemble.servers[down].start_until_it_serves();
            ensemble.wait_until_all_serve();
            block_on(async {
                write(&ensemble.servers[down].client().await, &format!("after-{round}"), 300).await;
            });
            ensemble.servers[down].kill();
        }
    }
    assert!(round > 10);
    ensemble.servers[down].start();
    ensemble.wait_until_all_serve();
    block_on(compare(&ensemble.servers));
}

/// Corrupt members must never serve an empty tree. Data that was only temporarily unreadable is recovered.
#[test]
fn corrupt_members_never_bootstrap_an_empty_tree() {
    let (mut ensemble, down) = with_one_down();
    for at in [(down + 1) % 3, (down + 2) % 3] {
        ensemble.servers[at].wait_for_log("snapshot written");
        ensemble.servers[at].kill();
    }
    let damaged: Vec<PathBuf> = ensemble.servers.iter().map(damage).collect();
    // The same holds after a restart, and when an operator wrongly requests a new ensemble.
    for _ in 0..2 {
        for member in &mut ensemble.servers {
            std::fs::write(member.data_dir.join("new-ensemble"), "").unwrap();
            member.start();
        }
        for member in &ensemble.servers {
            member.wait_for_log("data was lost on server 1, server 2, server 3");
            assert!(member.log().contains("ostler recover DATADIR --new-cluster"), "{}", member.log());
            assert_eq!((member.mode(), aside(member).len()), (None, 0), "everything is where it was");
        }
        for member in &mut ensemble.servers {
            member.kill();
            std::fs::write(&member.log_file, "").unwrap();
        }
    }
    for (member, segment) in ensemble.servers.iter_mut().zip(&damaged) {
        flip(segment, 128 + 40);
        member.start();
    }
    ensemble.wait_until_all_serve();
    block_on(async {
        let client = ensemble.servers[0].client().await;
        assert!(client.exists("/before-1999", false).await.unwrap().is_some());
        compare(&ensemble.servers).await;
    });
}

#[test]
fn a_member_with_a_corrupt_snapshot_starts_from_the_previous_one() {
    let (mut ensemble, down) = with_one_down();
    let newest = files(&ensemble.servers[down].data_dir.join("ostler"), ".snap").pop().unwrap();
    flip(&newest, newest.metadata().unwrap().len() as usize / 2);
    ensemble.servers[down].start();
    ensemble.wait_until_all_serve();
    ensemble.servers[down].wait_for_log("a snapshot is corrupt");
    assert!(ensemble.servers[down].log().contains(newest.to_str().unwrap()));
    block_on(async {
        write(&ensemble.servers[down].client().await, "after", 10).await;
        compare(&ensemble.servers).await;
    });
}

/// Two servers are killed and restarted while a client of the third waits or reconnects.
#[test]
fn acknowledged_writes_survive_killing_two_of_three() {
    let (mut ensemble, down) = with_one_down();
    let other = (down + 1) % 3;
    ensemble.servers[other].kill();
    let left = (down + 2) % 3;
    // A single server cannot commit.
    ensemble.servers[left].wait_for_log("there is no leader: writes wait for the next one");
    for at in [down, other] {
        ensemble.servers[at].start();
    }
    ensemble.wait_until_all_serve();
    block_on(async {
        let client = ensemble.servers[left].client().await;
        client.sync("/").await.unwrap();
        for number in [0, 1_000, 1_999] {
            assert!(client.exists(&format!("/before-{number}"), false).await.unwrap().is_some());
        }
        write(&client, "after", 10).await;
        compare(&ensemble.servers).await;
    });
}

#[test]
fn a_member_with_a_copy_of_another_members_data_joins_as_a_new_node() {
    let mut ensemble = Ensemble::form(&[]);
    let (source, copy) = (ensemble.follower(), ensemble.wait_until_all_serve());
    block_on(async { write(&ensemble.servers[source].client().await, "before", 10).await });
    for server in [source, copy] {
        ensemble.servers[server].kill();
    }
    ensemble.servers[copy].restore(&ensemble.servers[source].data_dir);
    for server in [source, copy] {
        ensemble.servers[server].start();
    }
    ensemble.wait_until_all_serve();
    let (owner, member) = (ensemble.servers[source].id, &ensemble.servers[copy]);
    member.wait_for_log(&format!("the data directory belongs to server {owner}, but myid is {}", member.id));
    assert_eq!(aside(member).len(), 1);
    block_on(async {
        write(&member.client().await, "after", 10).await;
        compare(&ensemble.servers).await;
    });
}

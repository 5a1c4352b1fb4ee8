//! `ostler recover --new-cluster`: recovery from one disk of three.

use ostler_types::{CreateMode, open_acl};
use serde_json::Value;

use crate::ensemble::Ensemble;
use crate::server::{block_on, run, text};

fn recover(data: &str, more: &[&str]) -> std::process::Output {
    run(&[&["recover", data, "--new-cluster"], more].concat())
}

#[test]
fn one_disk_of_three_becomes_a_new_cluster_that_the_old_one_cannot_join() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "standaloneEnabled=false");
    // Every commit then needs the disk of server 1.
    ensemble.stop(3);
    ensemble.wait_until_all_serve();
    let token = block_on(async {
        let client = ensemble.client(1).await;
        client.create("/kept", b"v", &open_acl(), CreateMode::Persistent).await.unwrap();
        client.create("/mine", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        client.exists("/mine", false).await.unwrap().unwrap().czxid
    });
    let directory = ensemble.data_dir(1);
    let data = directory.to_str().unwrap().to_owned();
    let refused = recover(&data, &["--accept-loss"]);
    assert_eq!(refused.status.code(), Some(3));
    assert!(text(&refused.stderr).contains("in use"), "{}", text(&refused.stderr));
    for id in [1, 2] {
        ensemble.kill(id);
    }
    ensemble.wipe(2);

    let asked = recover(&data, &[]);
    assert_eq!(asked.status.code(), Some(1), "the confirmation was not given");
    assert!(text(&asked.stdout).contains("LOST: every write"), "{}", text(&asked.stdout));
    let done = recover(&data, &["--accept-loss", "--json"]);
    assert_eq!(done.status.code(), Some(0), "{}", text(&done.stderr));
    let lines: Vec<Value> =
        text(&done.stdout).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((&lines[0]["server"], &lines[0]["members"]), (&1.into(), &serde_json::json!([1, 2, 3])));
    assert_ne!(lines[0]["cluster_id"], lines[1]["cluster_id"]);

    ensemble.start(1);
    ensemble.wait_for_log(1, "waits for 1 more of the voters");
    assert_eq!(ensemble.mode(1), None);
    ensemble.start(2);
    ensemble.leader(&[1, 2]);
    block_on(async {
        let client = ensemble.client(1).await;
        assert_eq!(client.get_data("/kept", false).await.unwrap().0.unwrap(), b"v");
        assert!(client.exists("/mine", false).await.unwrap().is_some(), "its timeout has not passed");
        client.create("/new", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        let next = client.exists("/new", false).await.unwrap().unwrap().czxid;
        assert!((next.0 - token.0) >> 32 > 1_000, "the survivor may have missed elections: {token}, {next}");
    });
    // Earlier releases needed this command.
    assert_eq!(ensemble.add(1, 2, "participant").unwrap(), [1, 2, 3]);
    ensemble.start(3);
    ensemble.wait_for_log(3, "belongs to cluster");
    assert_eq!(ensemble.mode(3), None);
}

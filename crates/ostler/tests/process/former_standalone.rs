//! Servers that ran standalone, as after the installation of a package, and are then configured as one ensemble.

use ostler_types::{CreateMode, open_acl};

use crate::ensemble::Ensemble;
use crate::server::{block_on, run, wait_for};

const MEMBERS: [(u8, &str); 3] = [(1, "participant"), (2, "participant"), (3, "participant")];
const SERVING: [&str; 2] = ["leader", "follower"];

/// Runs a server standalone with one session, which creates a znode if `writes`.
fn run_standalone(ensemble: &mut Ensemble, id: u8, writes: bool) {
    ensemble.configure_standalone(id);
    ensemble.start(id);
    block_on(async {
        let client = ensemble.client(id).await;
        if writes {
            client.create(&format!("/of-{id}"), b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        }
    });
    ensemble.stop(id);
}

fn start_as_member(ensemble: &mut Ensemble, id: u8, has_reconfig: bool) {
    ensemble.configure(id, &MEMBERS, &format!("reconfigEnabled={has_reconfig}"));
    ensemble.start(id);
}

fn wait_for_reason(ensemble: &Ensemble, id: u8, reason: &str) {
    wait_for(&format!("{reason:?} from server {id}"), || {
        let srvr = ensemble.word(id, "srvr");
        assert!(!srvr.contains("Mode:"), "server {id} serves: {srvr}");
        srvr.contains(reason)
    });
}

/// Asserts that the servers form one ensemble, which has the znodes of exactly these former standalone servers.
fn assert_one_ensemble(ensemble: &Ensemble, with_data_of: &[u8]) {
    (1..=3).for_each(|id| ensemble.wait_for_mode(id, &SERVING));
    block_on(async {
        ensemble.client(1).await.create("/lock", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        for id in 1..=3 {
            let client = ensemble.client(id).await;
            client.sync("/").await.unwrap();
            assert!(client.exists("/lock", false).await.unwrap().is_some(), "server {id}");
            for of in 1..=3 {
                let found = client.exists(&format!("/of-{of}"), false).await.unwrap().is_some();
                assert_eq!(found, with_data_of.contains(&of), "server {id} and the data of {of}");
            }
        }
    });
}

#[test]
fn servers_form_one_ensemble_if_at_most_one_has_data() {
    for (has_reconfig, written) in [(false, &[][..]), (true, &[]), (false, &[1]), (true, &[3])] {
        let mut ensemble = Ensemble::new(3);
        (1..=3).for_each(|id| run_standalone(&mut ensemble, id, written.contains(&id)));
        start_as_member(&mut ensemble, 1, has_reconfig);
        wait_for_reason(
            &ensemble,
            1,
            if written == [1] { "waits for 1 more" } else { "this server is empty" },
        );
        (2..=3).for_each(|id| start_as_member(&mut ensemble, id, has_reconfig));
        assert_one_ensemble(&ensemble, written);
    }
}

#[test]
fn servers_with_different_data_wait_for_the_operator_to_choose() {
    let mut ensemble = Ensemble::new(3);
    (1..=3).for_each(|id| run_standalone(&mut ensemble, id, id < 3));
    (1..=2).for_each(|id| start_as_member(&mut ensemble, id, false));
    (1..=2).for_each(|id| wait_for_reason(&ensemble, id, "belong to another cluster"));
    start_as_member(&mut ensemble, 3, false);
    wait_for_reason(&ensemble, 3, "(seen at 1, 2)");
    ensemble.stop(1);
    ensemble.wipe(1);
    ensemble.start(1);
    assert_one_ensemble(&ensemble, &[2]);
}

#[test]
fn a_recovered_server_serves_alone_only_without_the_lines_of_others() {
    let mut ensemble = Ensemble::new(3);
    run_standalone(&mut ensemble, 1, true);
    let data = ensemble.data_dir(1);
    assert!(run(&["recover", data.to_str().unwrap(), "--new-cluster", "--accept-loss"]).status.success());
    ensemble.back_up(1, &ensemble.data_dir(2));
    start_as_member(&mut ensemble, 1, true);
    wait_for_reason(&ensemble, 1, "To serve alone, remove the other servers' lines");
    start_as_member(&mut ensemble, 2, true);
    wait_for_reason(&ensemble, 2, "(server 1) have a copy");
    (1..=2).for_each(|id| ensemble.stop(id));
    assert!(std::fs::read_to_string(ensemble.config_file(1)).unwrap().contains("server.2="));
    ensemble.configure(1, &[(1, "participant")], "standaloneEnabled=false");
    ensemble.start(1);
    ensemble.wait_for_mode(1, &["leader"]);
    assert_eq!(ensemble.members(1), [1]);
}

#[test]
fn a_former_standalone_server_replaces_a_member_only_without_data() {
    let mut ensemble = Ensemble::new(3);
    (1..=3).for_each(|id| start_as_member(&mut ensemble, id, false));
    (1..=3).for_each(|id| ensemble.wait_for_mode(id, &SERVING));
    for writes in [true, false] {
        ensemble.stop(3);
        ensemble.wipe(3);
        run_standalone(&mut ensemble, 3, writes);
        start_as_member(&mut ensemble, 3, false);
        if writes {
            wait_for_reason(
                &ensemble,
                3,
                "(server 1, server 2) have a copy of it or belong to another cluster",
            );
            ensemble.stop(3);
            ensemble.configure_standalone(3);
            ensemble.start(3);
            assert!(
                block_on(async { ensemble.client(3).await.exists("/of-3", false).await.unwrap() }).is_some()
            );
        }
    }
    assert_one_ensemble(&ensemble, &[]);
}

#[test]
fn the_last_member_serves_although_its_file_still_lists_the_removed_ones() {
    let mut ensemble = Ensemble::new(2);
    ensemble.form(&[1, 2], "standaloneEnabled=false");
    assert_eq!(ensemble.reconfig(1, &["--remove", "2"]).unwrap(), [1]);
    wait_for("the marker", || ensemble.data_dir(1).join("ostler/only-member").exists());
    (1..=2).for_each(|id| ensemble.stop(id));
    ensemble.configure(1, &MEMBERS[..2], "standaloneEnabled=false");
    ensemble.start(1);
    ensemble.wait_for_mode(1, &["leader"]);
}

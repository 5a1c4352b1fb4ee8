//! Copies of servers, restores on several hosts, and reused addresses (decision 28). Servers 4 to 6 are further hosts with the ids
//! of the first three.

use std::fs;

use ostler_types::{CreateMode, open_acl};
use rustix::process::Signal;

use crate::ensemble::Ensemble;
use crate::server::{block_on, run, text, wait_for};

pub const THREE: [u8; 3] = [1, 2, 3];

fn hosts() -> Ensemble {
    Ensemble::numbered(vec![1, 2, 3, 1, 2, 3])
}

pub fn start_with(ensemble: &mut Ensemble, id: u8, members: &[u8], settings: &str) {
    let members: Vec<_> = members.iter().map(|&id| (id, "participant")).collect();
    ensemble.configure(id, &members, settings);
    ensemble.start(id);
}

pub fn create(ensemble: &Ensemble, id: u8, path: &str) {
    block_on(async {
        ensemble.client(id).await.create(path, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
    });
}

/// Returns the names of the znodes that tests have created.
pub fn znodes(ensemble: &Ensemble, id: u8) -> Vec<String> {
    let mut names = block_on(async {
        let client = ensemble.client(id).await;
        client.sync("/").await.unwrap();
        client.get_children("/", false).await.unwrap()
    });
    names.retain(|name| name != "zookeeper");
    names.sort();
    names
}

/// Waits until a server does not serve, and gives the reason in `srvr`, `status` and its log.
#[track_caller]
pub fn wait_for_refusal(ensemble: &Ensemble, id: u8, reason: &str) {
    wait_for(&format!("{reason:?} from server {id}"), || {
        let srvr = ensemble.word(id, "srvr");
        if srvr.contains(reason) && !srvr.contains("Mode:") { Ok(()) } else { Err(srvr) }
    });
    wait_for_status(ensemble, id, reason);
    ensemble.wait_for_log(id, reason);
}

#[track_caller]
pub fn wait_for_status(ensemble: &Ensemble, id: u8, reason: &str) {
    wait_for(&format!("{reason:?} in the status of server {id}"), || {
        let status = run(&["status", &ensemble.address(id).to_string()]);
        let words =
            (text(&status.stdout) + &text(&status.stderr)).split_whitespace().collect::<Vec<_>>().join(" ");
        if words.contains(reason) { Ok(()) } else { Err(words) }
    });
}

/// Forms servers 1 to 3 with the znode `/before`.
fn production(settings: &str) -> Ensemble {
    let mut ensemble = hosts();
    ensemble.form(&THREE, settings);
    create(&ensemble, 1, "/before");
    ensemble
}

pub fn copy(ensemble: &mut Ensemble, from: u8, to: u8) {
    ensemble.stop(from);
    ensemble.back_up(from, &ensemble.data_dir(to));
}

/// Saves a snapshot of server 1, and restores it on these servers.
fn restore_on(ensemble: &Ensemble, ids: &[u8]) {
    let (file, auth) = (ensemble.server_dir(1).join("backup.snap"), ensemble.auth_file());
    let (file, auth, server) =
        (file.to_str().unwrap(), auth.to_str().unwrap(), ensemble.address(1).to_string());
    assert!(run(&["snapshot", "save", file, "--server", &server, "--auth-file", auth]).status.success());
    for &id in ids {
        assert!(
            run(&["snapshot", "restore", file, "--into", ensemble.data_dir(id).to_str().unwrap()])
                .status
                .success()
        );
    }
}

#[test]
fn a_copy_whose_file_names_only_itself_contacts_no_server() {
    let mut ensemble = production("");
    copy(&mut ensemble, 3, 6);
    for has_reconfig in [true, false] {
        start_with(&mut ensemble, 6, &[6], &format!("reconfigEnabled={has_reconfig}"));
        wait_for_refusal(&ensemble, 6, "name other hosts than the members in its data");
        ensemble.start(3);
        assert_eq!(znodes(&ensemble, 3), ["before"]);
        [3, 6].into_iter().for_each(|id| ensemble.stop(id));
        assert!(!ensemble.log(6).contains("peer connection"));
        assert!(!fs::read_to_string(ensemble.config_file(6)).unwrap().contains("dynamicConfigFile"));
    }
}

#[test]
fn copies_of_all_disks_with_lines_of_their_own_stay_apart_from_the_original() {
    for settings in ["reconfigEnabled=true", "reconfigEnabled=false"] {
        let mut ensemble = production(settings);
        THREE.into_iter().for_each(|id| copy(&mut ensemble, id, id + 3));
        THREE.into_iter().for_each(|id| ensemble.start(id));
        ensemble.form(&[4, 5, 6], settings);
        create(&ensemble, 4, "/lab");
        create(&ensemble, 1, "/production");
        for id in THREE {
            assert_eq!(
                [id, id + 3].map(|id| znodes(&ensemble, id)),
                [["before", "production"], ["before", "lab"]]
            );
        }
    }
}

#[test]
fn a_clone_has_no_vote_whether_or_not_the_original_answers() {
    // All connections come from 127.0.0.1, which is not the address of server 3.
    let mut ensemble = hosts();
    let original =
        format!("server.{}", ensemble.member(3, "participant").replacen("127.0.0.1", "127.0.0.3", 1));
    THREE.into_iter().for_each(|id| start_with(&mut ensemble, id, &[1, 2], &original));
    ensemble.wait_until_all_serve();
    ensemble.wait_for_secret(&THREE);
    copy(&mut ensemble, 3, 6);
    ensemble.start(3);
    ensemble.wait_until_all_serve();
    start_with(&mut ensemble, 6, &[1, 2, 6], "");
    wait_for_refusal(&ensemble, 6, "where another process answers");
    wait_for_status(&ensemble, 1, "runs as server 3, but has no vote");
    create(&ensemble, 3, "/undisturbed");
    assert!(!fs::read_to_string(ensemble.config_file(6)).unwrap().contains("dynamicConfigFile"));

    [1, 3].into_iter().for_each(|id| ensemble.signal(id, Signal::STOP));
    ensemble.kill(2);
    ensemble.start(2);
    wait_for_refusal(&ensemble, 6, "quorum.acceptFromAnyAddress=3");
    assert_eq!(ensemble.mode(2), None);
    ensemble.kill(2);
    start_with(&mut ensemble, 2, &[1, 2], &format!("{original}\nquorum.acceptFromAnyAddress=3"));
    ensemble.leader(&[2, 6]);
}

#[test]
fn one_backup_on_every_server_gives_one_ensemble() {
    for (settings, restored) in [("reconfigEnabled=true", &[4, 5, 6][..]), ("reconfigEnabled=false", &[6, 4])]
    {
        let mut ensemble = production("");
        restore_on(&ensemble, restored);
        start_with(&mut ensemble, 6, &[4, 5, 6], settings);
        wait_for_refusal(&ensemble, 6, "once a majority of its voters runs");
        start_with(&mut ensemble, 5, &[4, 5, 6], settings);
        create(&ensemble, 6, "/staging");
        start_with(&mut ensemble, 4, &[4, 5, 6], settings);
        (4..=6).for_each(|id| assert_eq!(znodes(&ensemble, id), ["before", "staging"]));
        assert_eq!(znodes(&ensemble, 1), ["before"]);
    }
}

#[test]
fn a_restored_server_does_not_join_the_cluster_that_it_should_replace() {
    let mut ensemble = production("");
    ensemble.stop(3);
    ensemble.wipe(3);
    ensemble.wait_until_all_serve();
    restore_on(&ensemble, &[3]);
    create(&ensemble, 1, "/mistake");
    ensemble.start(3);
    wait_for_refusal(&ensemble, 3, "belong to another cluster");
    (1..=2).for_each(|id| ensemble.stop(id));
    for id in 1..=2 {
        ensemble.wipe(id);
        ensemble.start(id);
    }
    assert_eq!(znodes(&ensemble, 1), ["before"]);
}

#[test]
fn a_restore_that_has_met_an_old_server_goes_on_after_a_restart() {
    let mut ensemble = production("");
    restore_on(&ensemble, &[4]);
    (1..=2).for_each(|id| ensemble.stop(id));
    ensemble.restore(1, &ensemble.data_dir(4));
    ensemble.wipe(2);
    (1..=2).for_each(|id| ensemble.start(id));
    (1..=2).for_each(|id| wait_for_refusal(&ensemble, id, "restart this one"));
    THREE.into_iter().for_each(|id| ensemble.stop(id));
    (1..=2).for_each(|id| ensemble.start(id));
    assert_eq!(znodes(&ensemble, 2), ["before"]);
}

#[test]
fn a_conflict_outlasts_silence_and_restarts_and_ends_with_evidence() {
    let mut ensemble = production("");
    assert_eq!(znodes(&ensemble, 3), ["before"]);
    [3, 2, 1].into_iter().for_each(|id| ensemble.stop(id));
    let data = ensemble.data_dir(3);
    assert!(run(&["recover", data.to_str().unwrap(), "--new-cluster", "--accept-loss"]).status.success());
    ensemble.start(3);
    wait_for_refusal(&ensemble, 3, "waits for 1 more of the voters");
    (1..=2).for_each(|id| ensemble.start(id));
    let conflict = "(server 1, server 2) have a copy of it or belong to another cluster";
    wait_for_refusal(&ensemble, 3, conflict);
    THREE.into_iter().for_each(|id| ensemble.stop(id));
    ensemble.start(3);
    wait_for_refusal(&ensemble, 3, conflict);
    for id in 1..=2 {
        ensemble.wipe(id);
        ensemble.start(id);
    }
    assert_eq!(znodes(&ensemble, 3), ["before"]);
    wait_for("the end of the conflict", || !data.join("ostler/conflicts").exists());
}

#[test]
fn a_file_from_before_the_growth_waits_for_its_lines_and_a_disk_from_then_does_not_serve() {
    let mut ensemble = hosts();
    start_with(&mut ensemble, 1, &[1], "");
    create(&ensemble, 1, "/before");
    // A server believes only peers that have its secret.
    ensemble.wait_for_secret(&[1]);
    copy(&mut ensemble, 1, 4);
    ensemble.start(1);
    ensemble.wait_for_mode(1, &["standalone"]);
    for id in [2, 3] {
        ensemble.configure(id, &THREE.map(|id| (id, "participant")), "");
        ensemble.start_to_join(id);
        ensemble.add(1, id, "participant").unwrap();
    }
    ensemble.wait_until_all_vote();
    ensemble.stop(1);
    start_with(&mut ensemble, 1, &[1], "");
    wait_for_status(&ensemble, 1, &format!("server.{}", ensemble.member(3, "participant")));
    ensemble.configure(1, &THREE.map(|id| (id, "participant")), "");
    create(&ensemble, 1, "/grown");
    for lines in [&[1][..], &THREE] {
        ensemble.stop(1);
        ensemble.restore(1, &ensemble.data_dir(4));
        start_with(&mut ensemble, 1, lines, "");
        wait_for_refusal(&ensemble, 1, "its data is an old copy");
        assert_eq!(znodes(&ensemble, 2), ["before", "grown"]);
    }
}

#[test]
fn a_new_ensemble_can_reuse_the_address_id_and_secret_of_a_dead_member() {
    let mut ensemble = hosts();
    let setting = ensemble.secret_setting();
    ensemble.form(&THREE, &setting);
    create(&ensemble, 1, "/old");
    ensemble.stop(3);
    ensemble.replace_disk(3);
    start_with(&mut ensemble, 3, &[4, 5, 3], &setting);
    ensemble.wait_for_log(3, "runs as server 1, but has no vote");
    (4..=5).for_each(|id| start_with(&mut ensemble, id, &[4, 5, 3], &setting));
    create(&ensemble, 3, "/new");
    assert_eq!([1, 3, 4].map(|id| znodes(&ensemble, id)), [["old"], ["new"], ["new"]]);
}

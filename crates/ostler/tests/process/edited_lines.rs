//! ZooKeeper's procedures for changing the members: edited `server.N` lines with a rolling restart, and a server that starts before
//! its `reconfig`.

use std::fs;

use ostler_types::{CreateMode, open_acl};

use crate::copies::start_with;
use crate::ensemble::Ensemble;
use crate::server::{block_on, run, text, wait_for};

const NO_RECONFIG: &str = "reconfigEnabled=false";
const SERVING: [&str; 3] = ["leader", "follower", "observer"];
const DIFFER: &str = "Warning: the server.N lines differ from the membership";

fn restart_with(ensemble: &mut Ensemble, id: u8, members: &[u8]) {
    ensemble.stop(id);
    start_with(ensemble, id, members, NO_RECONFIG);
    ensemble.wait_for_mode(id, &SERVING);
}

fn wait_for_srvr(ensemble: &Ensemble, id: u8, line: &str) {
    wait_for(&format!("{line:?} from server {id}"), || ensemble.word(id, "srvr").contains(line));
}

fn succeeds(ensemble: &Ensemble, command: &str, id: u8) -> bool {
    run(&[command, &ensemble.address(id).to_string()]).status.success()
}

fn write(ensemble: &Ensemble, id: u8) {
    ensemble.wait_for_mode(id, &SERVING);
    block_on(async {
        let client = ensemble.client(id).await;
        client.create("/n", b"", &open_acl(), CreateMode::PersistentSequential).await.unwrap();
    });
}

#[test]
fn three_servers_grow_to_five_and_shrink_again() {
    let (three, five) = ([1, 2, 3], [1, 2, 3, 4, 5]);
    let mut ensemble = Ensemble::new(5);
    ensemble.form(&three, NO_RECONFIG);
    for id in [4, 5] {
        start_with(&mut ensemble, id, &five, NO_RECONFIG);
    }
    restart_with(&mut ensemble, 1, &five);
    wait_for_srvr(&ensemble, 1, DIFFER);
    ensemble.wait_for_log(1, "they take effect once 2 of the 3 voters run with the same edited lines");
    let status = run(&["status", "--timeout", "60000", &ensemble.address(1).to_string()]);
    assert!(text(&status.stdout).contains("server.N lines differ"), "{status:?}");
    assert!(status.status.success(), "a readiness probe must not stall the rolling restart: {status:?}");
    wait_for("permission to restart the next server", || succeeds(&ensemble, "upgrade-check", 2));
    assert_eq!(ensemble.members(1), three);

    restart_with(&mut ensemble, 2, &five);
    wait_for("five members", || ensemble.members(1) == five);
    wait_for_srvr(&ensemble, 3, DIFFER);
    restart_with(&mut ensemble, 3, &five);
    for id in five {
        wait_for("no warning", || ensemble.mode(id).is_some() && !ensemble.word(id, "srvr").contains(DIFFER));
        let record = ensemble.data_dir(id).join("ostler-server-lines");
        wait_for("the record", || fs::read_to_string(&record).unwrap().lines().count() == 5);
    }

    for id in three {
        restart_with(&mut ensemble, id, &three);
    }
    wait_for("three members", || ensemble.members(1) == three);
    for id in [3, 4, 5] {
        ensemble.stop(id);
    }
    write(&ensemble, 1);
}

#[test]
fn lines_that_arrive_with_new_disks_are_an_edit() {
    let five = [1, 2, 3, 4, 5];
    let mut ensemble = Ensemble::new(5);
    ensemble.form(&[1, 2, 3], NO_RECONFIG);
    for id in [1, 2] {
        ensemble.wait_until_all_vote();
        ensemble.stop(id);
        ensemble.replace_disk(id);
        start_with(&mut ensemble, id, &five, NO_RECONFIG);
    }
    for id in [4, 5] {
        start_with(&mut ensemble, id, &five, NO_RECONFIG);
    }
    write(&ensemble, 5);
    wait_for("five members", || ensemble.members(3) == five);
}

#[test]
fn an_edit_that_is_undone_halfway_returns_to_the_old_members() {
    let (three, five) = ([1, 2, 3], [1, 2, 3, 4, 5]);
    let mut ensemble = Ensemble::new(5);
    ensemble.form(&three, NO_RECONFIG);
    for id in [4, 5] {
        start_with(&mut ensemble, id, &five, NO_RECONFIG);
    }
    for id in [1, 2] {
        restart_with(&mut ensemble, id, &five);
    }
    wait_for("five members", || ensemble.members(3) == five);
    for id in three {
        restart_with(&mut ensemble, id, &three);
    }
    wait_for("three members", || ensemble.members(1) == three);
}

#[test]
fn lines_that_differed_before_an_upgrade_are_followed_only_on_request() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], NO_RECONFIG);
    let records = [1, 2].map(|id| (id, ensemble.data_dir(id).join("ostler-server-lines")));
    for (id, record) in &records {
        ensemble.stop(*id);
        fs::remove_file(record).unwrap();
        start_with(&mut ensemble, *id, &[1, 2], NO_RECONFIG);
        ensemble.wait_for_mode(*id, &SERVING);
    }
    for (id, _) in &records {
        wait_for_srvr(&ensemble, *id, "empty the file ostler-server-lines");
        assert_eq!(ensemble.members(*id), [1, 2, 3]);
    }
    fs::write(&records[0].1, "").unwrap();
    restart_with(&mut ensemble, 1, &[1, 2]);
    wait_for("two members", || ensemble.members(1) == [1, 2]);
}

#[test]
fn new_addresses_of_all_servers_reach_the_config_znode() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], NO_RECONFIG);
    let moved = [1, 2, 3].map(|id| format!("server.{}", ensemble.moved_member(id)));
    (1..=3).for_each(|id| ensemble.stop(id));
    for id in 1..=3 {
        ensemble.configure(id, &[], &format!("{NO_RECONFIG}\n{}", moved.join("\n")));
        ensemble.start(id);
    }
    ensemble.wait_for_mode(1, &SERVING);
    wait_for("the new lines", || {
        let config = text(&run(&["config", "--server", &ensemble.address(1).to_string()]).stdout);
        moved.iter().all(|line| config.contains(line))
    });
}

#[test]
fn the_last_server_with_a_single_line_names_the_recovery() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], NO_RECONFIG);
    (1..=3).for_each(|id| ensemble.stop(id));
    start_with(&mut ensemble, 1, &[1], NO_RECONFIG);
    ensemble.wait_for_log(1, "ostler recover");
    wait_for_srvr(&ensemble, 1, "ostler recover");
    assert_eq!(ensemble.mode(1), None);
}

#[test]
fn a_server_with_the_secret_serves_before_its_reconfig_and_not_after_its_removal() {
    let mut ensemble = Ensemble::new(4);
    let setting = ensemble.secret_setting();
    ensemble.form(&[1, 2, 3], &setting);
    start_with(&mut ensemble, 4, &[1, 2, 3, 4], &setting);
    write(&ensemble, 4);
    wait_for_srvr(&ensemble, 4, "Warning: server 4 is not a member and has no vote");
    ensemble.stop(ensemble.leader(&[1, 2, 3]));
    ensemble.stop(4);
    ensemble.start(4);
    write(&ensemble, 4);
    ensemble.wait_for_mode(4, &["observer"]);
    assert_eq!(ensemble.members(4), [1, 2, 3]);

    assert_eq!(ensemble.add(4, 4, "participant"), Ok(vec![1, 2, 3, 4]));
    ensemble.wait_for_mode(4, &["leader", "follower"]);
    wait_for("the end of the wait", || !ensemble.data_dir(4).join("ostler-prospective").exists());
    assert_eq!(ensemble.reconfig(4, &["--remove", "4"]), Ok(vec![1, 2, 3]));
    wait_for("the removal", || ensemble.mode(4).is_none());
}

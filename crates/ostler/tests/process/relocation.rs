//! Ensembles and members that start at other addresses than the stored ones (decision 28).

use std::fs;

use ostler_client::connection::ConnectOptions;
use ostler_server::backup::{Store, StoreSettings};
use ostler_types::{CreateMode, open_acl};

use crate::copies::{THREE, copy, create, start_with, wait_for_refusal, wait_for_status, znodes};
use crate::ensemble::Ensemble;
use crate::server::{WAIT_TIMEOUT, block_on, run, text, wait_for};
use crate::upgrade_check::check;

const COPIES: [u8; 3] = [4, 5, 6];
const NO_RECONFIG: &str = "reconfigEnabled=false";

/// Hosts 4 to 6 have the ids of the first three. Hosts 7 and 8 are servers 4 and 5.
fn production(settings: &str) -> Ensemble {
    let mut ensemble = Ensemble::numbered(vec![1, 2, 3, 1, 2, 3, 4, 5]);
    ensemble.form(&THREE, settings);
    create(&ensemble, 1, "/before");
    THREE.into_iter().for_each(|id| assert_eq!(znodes(&ensemble, id), ["before"]));
    ensemble
}

/// Waits until `/zookeeper/config` on a server has exactly these hosts.
#[track_caller]
fn wait_for_members(ensemble: &Ensemble, id: u8, hosts: &[u8]) {
    let expected =
        Vec::from_iter(hosts.iter().map(|&id| format!("server.{}", ensemble.member(id, "participant"))));
    wait_for(&format!("hosts {hosts:?} on server {id}"), || {
        let config = config(ensemble, id);
        if config.lines().filter(|line| line.starts_with("server.")).eq(&expected) {
            Ok(())
        } else {
            Err(config)
        }
    });
}

fn config(ensemble: &Ensemble, id: u8) -> String {
    let read = block_on(async { ensemble.client(id).await.get_data("/zookeeper/config", false).await });
    String::from_utf8(read.ok().and_then(|(data, _)| data).unwrap_or_default()).unwrap()
}

fn names_production(ensemble: &Ensemble, text: &str) -> bool {
    THREE.iter().any(|&id| text.contains(&ensemble.spec(id, "participant")))
}

#[test]
fn a_copy_grows_beside_its_original() {
    let mut ensemble = production("");
    THREE.into_iter().for_each(|id| copy(&mut ensemble, id, id + 3));
    THREE.into_iter().for_each(|id| ensemble.start(id));
    COPIES.into_iter().for_each(|id| start_with(&mut ensemble, id, &COPIES, ""));
    assert!(!names_production(&ensemble, &config(&ensemble, 4)));
    wait_for_members(&ensemble, 4, &COPIES);
    for id in [7, 8] {
        ensemble.configure(id, &[4, 5, 6, id].map(|id| (id, "participant")), "");
        ensemble.start_to_join(id);
        ensemble.add(4, id, "participant").unwrap();
    }
    ensemble.reconfig(4, &["--remove", "3"]).unwrap();
    for _ in 0..2 {
        ensemble.stop(8);
        ensemble.start_until_it_serves(8);
    }
    create(&ensemble, 8, "/staging");
    create(&ensemble, 1, "/production");
    wait_for_members(&ensemble, 8, &[4, 5, 7, 8]);
    wait_for_members(&ensemble, 1, &THREE);
    assert_eq!([2, 7].map(|id| znodes(&ensemble, id)), [["before", "production"], ["before", "staging"]]);
    for file in (4..=8).flat_map(|id| fs::read_dir(ensemble.server_dir(id)).unwrap()).map(Result::unwrap) {
        let text = fs::read_to_string(file.path()).unwrap_or_default();
        assert!(file.file_name() == "log" || !names_production(&ensemble, &text), "{file:?}: {text}");
    }
}

#[test]
fn a_renumbered_ensemble_keeps_its_sessions_and_waits_for_no_late_server() {
    for settings in ["", NO_RECONFIG] {
        let mut ensemble = production(settings);
        let session = block_on(async {
            let client = ensemble.client(1).await;
            client.create("/mine", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
            client.session().clone()
        });
        THREE.into_iter().for_each(|id| copy(&mut ensemble, id, id + 3));
        [4, 5].into_iter().for_each(|id| start_with(&mut ensemble, id, &COPIES, settings));
        block_on(async {
            let options =
                ConnectOptions { resume: Some(session), session_timeout: WAIT_TIMEOUT, ..Default::default() };
            assert!(ensemble.connect(5, options).await.exists("/mine", false).await.unwrap().is_some());
        });
        assert!(config(&ensemble, 4).contains("server.3=server3.invalid:"));
        start_with(&mut ensemble, 6, &COPIES, settings);
        wait_for_members(&ensemble, 6, &COPIES);
    }
}

#[test]
fn a_disk_that_was_copied_later_is_refused_until_it_is_emptied() {
    let mut ensemble = production("");
    for id in [1, 2] {
        copy(&mut ensemble, id, id + 3);
        ensemble.start_until_it_serves(id);
    }
    (0..20).for_each(|number| create(&ensemble, 3, &format!("/before/{number}")));
    copy(&mut ensemble, 3, 6);
    [4, 5].into_iter().for_each(|id| start_with(&mut ensemble, id, &COPIES, ""));
    create(&ensemble, 4, "/staging");
    start_with(&mut ensemble, 6, &COPIES, "");
    // It exits if the leader's entries arrive before it has applied its own.
    wait_for("a remedy", || {
        ["which have gone different ways", "empty the data directories"]
            .iter()
            .any(|it| ensemble.log(6).contains(it))
    });
    assert_eq!(ensemble.mode(6), None);
    ensemble.kill(6);
    ensemble.wipe(6);
    ensemble.start(6);
    assert_eq!(znodes(&ensemble, 6), ["before", "staging"]);
    wait_for_members(&ensemble, 4, &COPIES);
}

#[test]
fn running_servers_find_the_volume_of_a_dead_host_at_its_edited_address() {
    let mut ensemble = production(NO_RECONFIG);
    let (hosts, members) = ([1, 2, 6], [1, 2, 6].map(|id| (id, "participant")));
    copy(&mut ensemble, 3, 6);
    start_with(&mut ensemble, 6, &hosts, NO_RECONFIG);
    [1, 2].into_iter().for_each(|id| ensemble.configure(id, &members, NO_RECONFIG));
    create(&ensemble, 6, "/moved");
    wait_for_members(&ensemble, 1, &hosts);
    for id in [1, 2] {
        let (status, answer) = check(&ensemble.address(id).to_string(), &["--wait", "60"]);
        assert_eq!(status, 0, "{answer:#}");
        ensemble.stop(id);
        create(&ensemble, 6, &format!("/moved/{id}"));
        ensemble.start_until_it_serves(id);
    }
    wait_for_members(&ensemble, 1, &hosts);
}

#[test]
fn the_id_of_a_removed_server_that_still_runs_is_added_on_another_host() {
    let mut ensemble = production("");
    ensemble.reconfig(1, &["--remove", "3"]).unwrap();
    start_with(&mut ensemble, 6, &[1, 2, 6], "");
    wait_for("the successor", || ensemble.add(1, 6, "participant"));
    // A reconfig does not wait for a server that the leader has not heard of yet.
    ensemble.wait_for_log(6, "voters=3 learners=0");
    ensemble.stop(2);
    create(&ensemble, 6, "/voted");
}

#[test]
fn a_file_whose_other_hosts_are_all_gone_needs_one_right_line() {
    let mut ensemble = production("");
    for (id, hosts) in [(2, [1, 5, 3]), (3, [1, 5, 6])] {
        copy(&mut ensemble, id, id + 3);
        start_with(&mut ensemble, id + 3, &hosts, "");
        wait_for("the move", || ensemble.add(1, id + 3, "participant"));
        create(&ensemble, id + 3, &format!("/before/{id}"));
    }
    // A later write makes the commit of the moves durable.
    wait_for_members(&ensemble, 1, &[1, 5, 6]);
    create(&ensemble, 1, "/moved");
    // All hosts have one IP address, so running ones could pass for servers that only dial out.
    [1, 5, 6].into_iter().for_each(|id| ensemble.stop(id));
    start_with(&mut ensemble, 1, &THREE, "");
    wait_for_status(&ensemble, 1, &format!("server.{}", ensemble.member(6, "participant")));
    ensemble.configure(1, &[1, 5].map(|id| (id, "participant")), "");
    [5, 6].into_iter().for_each(|id| ensemble.start(id));
    create(&ensemble, 1, "/restarted");
}

#[test]
fn the_right_lines_work_after_a_move_and_after_the_way_back() {
    let mut ensemble = production("");
    let restart = |ensemble: &mut Ensemble, hosts: [u8; 3]| {
        hosts.into_iter().for_each(|id| start_with(ensemble, id, &hosts, ""));
        hosts.into_iter().for_each(|id| wait_for_members(ensemble, id, &hosts));
        hosts.into_iter().for_each(|id| ensemble.kill(id));
    };
    (1..=2).for_each(|id| ensemble.stop(id));
    copy(&mut ensemble, 3, 6);
    restart(&mut ensemble, [1, 2, 6]);
    (1..=2).for_each(|id| ensemble.back_up(id, &ensemble.data_dir(id + 3)));
    restart(&mut ensemble, COPIES);
    THREE.into_iter().for_each(|id| ensemble.restore(id, &ensemble.data_dir(id + 3)));
    restart(&mut ensemble, THREE);
}

#[test]
fn a_copy_whose_lines_name_two_of_five_originals_takes_neither_and_its_status_names_them() {
    let (original, mut ensemble) = ([1, 2, 3, 7, 8], Ensemble::numbered(vec![1, 2, 3, 1, 2, 3, 4, 5]));
    ensemble.form(&original, "");
    create(&ensemble, 1, "/before");
    original.into_iter().for_each(|id| assert_eq!(znodes(&ensemble, id), ["before"]));
    [7, 8].into_iter().for_each(|id| ensemble.stop(id));
    THREE.into_iter().for_each(|id| copy(&mut ensemble, id, id + 3));
    [7, 8].into_iter().for_each(|id| ensemble.start(id));
    COPIES.into_iter().for_each(|id| start_with(&mut ensemble, id, &[4, 5, 6, 7, 8], ""));
    create(&ensemble, 4, "/staging");
    assert!(!config(&ensemble, 4).contains(&ensemble.spec(7, "participant")));
    THREE.into_iter().for_each(|id| ensemble.start(id));
    create(&ensemble, 7, "/production");
    assert_eq!([8, 5].map(|id| znodes(&ensemble, id)), [["before", "production"], ["before", "staging"]]);

    ensemble.configure(4, &COPIES.map(|id| (id, "participant")), "");
    wait_for_status(&ensemble, 4, "ostler reconfig --remove 4,5");
    let status = || run(&["status", &ensemble.address(4).to_string()]).status.success();
    assert!(!status());
    ensemble.reconfig(4, &["--remove", "4,5"]).unwrap();
    wait_for("a good status", status);
}

#[test]
fn print_config_names_the_lines_that_a_file_lacks() {
    let ensemble = production("");
    let warnings =
        || text(&run(&["serve", ensemble.config_file(1).to_str().unwrap(), "--print-config"]).stderr);
    assert!(!warnings().contains("server.N"), "{}", warnings());
    ensemble.configure(1, &[1, 2].map(|id| (id, "participant")), "");
    let expected = format!("add these lines: server.{}\n", ensemble.member(3, "participant"));
    assert!(warnings().contains(&expected), "{}", warnings());
}

#[test]
fn old_volumes_that_return_together_get_a_remedy() {
    let mut ensemble = production("");
    for id in [2, 3] {
        copy(&mut ensemble, id, id + 3);
        ensemble.replace_disk(id);
        ensemble.start_until_it_serves(id);
        ensemble.wait_until_all_vote();
    }
    for id in [2, 3] {
        copy(&mut ensemble, id, id + 5);
        ensemble.restore(id, &ensemble.data_dir(id + 3));
    }
    [2, 3].into_iter().for_each(|id| ensemble.start(id));
    wait_for_refusal(&ensemble, 1, "give them back the disks that they had last");
    for id in [2, 3] {
        ensemble.kill(id);
        ensemble.restore(id, &ensemble.data_dir(id + 5));
        ensemble.start(id);
    }
    create(&ensemble, 2, "/after");
}

#[test]
fn the_address_0_0_0_0_of_a_server_that_has_grown_is_repaired() {
    let mut ensemble = Ensemble::new(3);
    let start = |ensemble: &mut Ensemble, id| {
        let own = ensemble.member(id, "participant").replacen("127.0.0.1", "0.0.0.0", 1);
        let others = Vec::from_iter(THREE.into_iter().filter(|&other| other != id));
        start_with(ensemble, id, &others, &format!("{NO_RECONFIG}\nserver.{own}"));
    };
    ensemble.configure_standalone(1);
    ensemble.start(1);
    create(&ensemble, 1, "/before");
    ensemble.stop(1);
    THREE.into_iter().for_each(|id| start(&mut ensemble, id));
    ensemble.wait_until_all_vote();
    wait_for_members(&ensemble, 2, &THREE);
    ensemble.stop(1);
    ensemble.replace_disk(1);
    start(&mut ensemble, 1);
    assert_eq!(znodes(&ensemble, 1), ["before"]);
}

#[test]
fn the_clone_of_an_only_member_grows_beside_it() {
    let mut ensemble = Ensemble::numbered(vec![1, 1, 2, 3]);
    start_with(&mut ensemble, 1, &[1], "");
    create(&ensemble, 1, "/before");
    ensemble.wait_for_secret(&[1]);
    copy(&mut ensemble, 1, 2);
    // Like an unchanged file, the clone's gives it no new address. It therefore listens at the original's too, if that port is free.
    ensemble.start(1);
    ensemble.wait_for_mode(1, &["standalone"]);
    let own = ensemble.member(2, "participant").replacen("127.0.0.1", "0.0.0.0", 1);
    start_with(&mut ensemble, 2, &[], &format!("server.{own}"));
    ensemble.wait_for_mode(2, &["standalone"]);
    for id in [3, 4] {
        ensemble.configure(id, &[2, 3, 4].map(|id| (id, "participant")), "");
        ensemble.start_to_join(id);
        ensemble.add(2, id, "participant").unwrap();
    }
    ensemble.stop(4);
    ensemble.start(4);
    create(&ensemble, 4, "/clone");
    create(&ensemble, 1, "/production");
    wait_for_members(&ensemble, 4, &[2, 3, 4]);
    assert_eq!([1, 2].map(|id| znodes(&ensemble, id)), [["before", "production"], ["before", "clone"]]);
}

#[test]
fn a_copy_has_its_own_folder_in_the_store_of_backups() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backups").display().to_string();
    let settings = format!("ostler.backup.to={path}\nostler.backup.logSeconds=1");
    let mut ensemble = production(&settings);
    let store = Store::open(&path, &StoreSettings::default()).unwrap();
    let has_backup =
        |&folder: &u64| store.contents(folder).unwrap().snapshots.iter().any(|snapshot| snapshot.is_checked);
    let original = wait_for("the first backup", || store.clusters().unwrap().into_iter().find(has_backup));
    THREE.into_iter().for_each(|id| copy(&mut ensemble, id, id + 3));
    let before = store.contents(original).unwrap();
    COPIES.into_iter().for_each(|id| start_with(&mut ensemble, id, &COPIES, &settings));
    let own = wait_for("the copy's backup", || {
        store.clusters().unwrap().into_iter().filter(has_backup).find(|&folder| folder != original)
    });
    create(&ensemble, 4, "/staging");
    let restored = dir.path().join("restored").display().to_string();
    wait_for("a backup with the write", || {
        let contents = store.contents(own).unwrap();
        let mut entries = store.entries(&contents, contents.snapshots[0].index + 1);
        entries.any(|entry| String::from_utf8_lossy(&entry.unwrap().data).contains("/staging"))
    });
    let output = run(&["snapshot", "restore", &path, "--cluster", &format!("{own:x}"), "--into", &restored]);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(own as u32, original as u32, "a restore reads the cluster's defaults from these bits");
    let after = store.contents(original).unwrap();
    assert_eq!((after.snapshots, after.log), (before.snapshots, before.log));
}

#[test]
fn a_server_starts_without_one_of_its_addresses() {
    let mut ensemble = Ensemble::new(1);
    // This machine lacks the address, and no other server dials it.
    let line = ensemble.spec(1, "participant");
    let settings =
        format!("multiAddress.enabled=true\nstandaloneEnabled=false\nserver.1=192.0.2.1:2888:3888|{line}");
    start_with(&mut ensemble, 1, &[], &settings);
    ensemble.wait_for_mode(1, &["leader"]);
}

#[test]
fn an_only_member_adds_the_server_at_the_new_address_and_not_another_with_its_id() {
    let mut ensemble = Ensemble::numbered(vec![1, 2, 2]);
    let setting = ensemble.secret_setting();
    start_with(&mut ensemble, 1, &[1], &setting);
    start_with(&mut ensemble, 2, &[1, 2], &setting);
    ensemble.configure(3, &[1, 3].map(|id| (id, "participant")), &setting);
    ensemble.start(3);
    wait_for("the reconfig", || ensemble.add(1, 3, "participant"));
    ensemble.stop(2);
    ensemble.wait_for_mode(3, &["leader", "follower"]);
    create(&ensemble, 3, "/voted");
}

#[test]
fn an_only_member_with_a_wrong_line_to_its_grown_copy_serves_again_after_the_correction() {
    // Hosts 2 to 4 are the copy, and host 5 is the original's server 2.
    let mut ensemble = Ensemble::numbered(vec![1, 1, 2, 3, 2]);
    start_with(&mut ensemble, 1, &[1], "");
    create(&ensemble, 1, "/before");
    ensemble.wait_for_secret(&[1]);
    copy(&mut ensemble, 1, 2);
    start_with(&mut ensemble, 2, &[2], "");
    for id in [3, 4] {
        ensemble.configure(id, &[2, 3, 4].map(|id| (id, "participant")), "");
        ensemble.start_to_join(id);
        ensemble.add(2, id, "participant").unwrap();
    }
    ensemble.configure(1, &[1, 3].map(|id| (id, "participant")), "");
    ensemble.start(1);
    ensemble.wait_for_report(1, "If their lines are wrong, correct those", true);
    for id in [1, 5] {
        ensemble.configure(id, &[1, 5].map(|id| (id, "participant")), "");
    }
    ensemble.start(5);
    ensemble.stop(1);
    ensemble.start(1);
    ensemble.wait_for_mode(5, &["leader", "follower"]);
    create(&ensemble, 5, "/grown");
    assert_eq!([1, 3].map(|id| znodes(&ensemble, id)), [vec!["before", "grown"], vec!["before"]]);
}

//! Membership that changes while the ensemble runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ostler_client::connection::{Client, ConnectOptions};
use ostler_types::{CreateMode, open_acl};

use crate::ensemble::Ensemble;
use crate::server::{background_runtime, block_on, wait_for};

async fn create(client: &Client, path: &str) {
    client.create(path, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
}

/// Writes continuously on one connection until stopped. Every write must succeed.
struct Load {
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
    thread: std::thread::JoinHandle<()>,
}

impl Load {
    fn start(ensemble: &Ensemble, server: u8, name: &str) -> Load {
        let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (address, path) = (ensemble.address(server), format!("/{name}"));
        let thread = std::thread::spawn({
            let (stop, written) = (stop.clone(), written.clone());
            move || {
                block_on(async {
                    let (client, _events) =
                        Client::connect(address, &ConnectOptions::default()).await.unwrap();
                    client.create(&path, b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
                    while !stop.load(Ordering::Relaxed) {
                        let n = written.load(Ordering::Relaxed);
                        let stat = client.set_data(&path, &n.to_le_bytes(), n as i32).await.unwrap();
                        assert_eq!(stat.version as u64, n + 1);
                        written.store(n + 1, Ordering::Relaxed);
                    }
                });
            }
        });
        let load = Load { stop, written, thread };
        load.wait_for_progress();
        load
    }

    /// Waits until more writes are acknowledged.
    fn wait_for_progress(&self) {
        let before = self.written.load(Ordering::Relaxed);
        wait_for("more writes", || {
            self.thread.is_finished() || self.written.load(Ordering::Relaxed) > before + 1
        });
    }

    fn end(self) {
        self.wait_for_progress();
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
    }
}

#[test]
fn a_server_joins_as_an_observer_is_promoted_and_others_leave() {
    let mut ensemble = Ensemble::new(4);
    ensemble.form(&[1, 2, 3], "");
    ensemble.configure(4, &[(1, "participant"), (2, "participant"), (3, "participant"), (4, "observer")], "");
    ensemble.start_to_join(4);
    assert_eq!(ensemble.add(1, 4, "observer").unwrap(), [1, 2, 3, 4]);
    ensemble.wait_for_mode(4, &["observer"]);
    assert_eq!(ensemble.members(4), [1, 2, 3, 4]);
    assert_eq!(ensemble.add(4, 4, "participant").unwrap(), [1, 2, 3, 4]);
    assert_eq!(ensemble.mode(4).as_deref(), Some("follower"), "the server that answered shows its new role");
    let files = || std::fs::read_to_string(ensemble.config_file(1)).unwrap();
    let has_line = || {
        let text = files();
        let dynamic = text.lines().find_map(|line| line.strip_prefix("dynamicConfigFile="));
        dynamic.is_some_and(|file| {
            std::fs::read_to_string(file)
                .is_ok_and(|lines| lines.contains(&format!("server.4={}", ensemble.spec(4, "participant"))))
        })
    };
    wait_for("the configuration files", has_line);

    // Server 4 gets a new client port, which it opens at once.
    let moved = ensemble.member(4, "participant").rsplit_once(':').unwrap().0.to_owned();
    let port = ensemble.spare_address(4).port();
    ensemble.reconfig(1, &["--add", &format!("{moved}:{port}")]).unwrap();
    for address in [ensemble.spare_address(4), ensemble.address(4)] {
        wait_for("both ports", || {
            ostler_testkit::words::four_letter_word(address, "srvr").is_ok_and(|it| it.contains("Mode:"))
        });
    }
    assert_eq!(ensemble.add(1, 4, "participant").unwrap(), [1, 2, 3, 4]);
    ensemble.wait_for_log(4, "no restart is needed");
    wait_for("the end of the other port", || {
        std::net::TcpStream::connect(ensemble.spare_address(4)).is_err()
    });

    // A follower, then the leader.
    let leader = ensemble.leader(&[1, 2, 3, 4]);
    let follower = [1, 2, 3].into_iter().find(|&id| id != leader).unwrap();
    let stays = [1, 2, 3, 4].into_iter().find(|&id| id != leader && id != follower).unwrap();
    let removed = ensemble.reconfig(stays, &["--remove", &follower.to_string()]).unwrap();
    assert!(!removed.contains(&follower));
    ensemble.wait_for_log(follower, "been removed from the ensemble");
    wait_for("the removed server to stop serving", || ensemble.mode(follower).is_none());

    let load = Load::start(&ensemble, stays, "load");
    let removed = ensemble.reconfig(stays, &["--remove", &leader.to_string()]).unwrap();
    assert_eq!(removed.len(), 2);
    ensemble.wait_for_log(leader, "been removed from the ensemble");
    load.end();

    // The removed server rejoins with its existing data.
    assert!(ensemble.add(stays, leader, "participant").unwrap().contains(&leader));
    ensemble.wait_for_mode(leader, &["follower"]);
    block_on(async { create(&ensemble.client(leader).await, "/back").await });
}

/// Gives all of `ids` another quorum port in one change.
fn move_all(ensemble: &Ensemble, ids: &[u8]) {
    let moved: Vec<_> = ids.iter().map(|&id| ensemble.moved_member(id)).collect();
    let arguments: Vec<_> = moved.iter().flat_map(|member| ["--add", member]).collect();
    assert_eq!(ensemble.reconfig(1, &arguments).unwrap(), ids);
}

#[test]
fn all_servers_change_their_quorum_port_without_affecting_clients() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    let load = Load::start(&ensemble, 2, "load");
    move_all(&ensemble, &[1, 2, 3]);
    load.end();
    // Some servers have only the old addresses of their peers, and the rest only the new ones.
    for id in 1..=3 {
        ensemble.stop(id);
        ensemble.start(id);
        ensemble.wait_for_mode(id, &["leader", "follower"]);
    }
    block_on(async { create(&ensemble.client(1).await, "/goes-on").await });
}

#[test]
fn a_server_that_was_down_while_all_moved_finds_the_others() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    ensemble.kill(3);
    move_all(&ensemble, &[1, 2, 3]);
    ensemble.start(3);
    ensemble.wait_for_mode(3, &["leader", "follower"]);
    // The server has also learned its own new address: the old ports are all closed.
    ensemble.wait_for_log(3, "listening for other servers here as well");
    for id in [1, 2] {
        ensemble.stop(id);
        ensemble.start(id);
        ensemble.wait_for_mode(id, &["leader", "follower"]);
    }
    ensemble.wait_for_mode(3, &["leader", "follower"]);
}

#[test]
fn a_dead_server_is_replaced_under_its_id_and_under_another() {
    let mut ensemble = Ensemble::new(4);
    ensemble.form(&[1, 2, 3], "");
    block_on(async { create(&ensemble.client(1).await, "/kept").await });
    ensemble.kill(3);
    ensemble.wipe(3);
    ensemble.configure(3, &[(1, "participant"), (2, "participant"), (3, "participant")], "");
    ensemble.start(3);
    ensemble.wait_for_mode(3, &["follower"]);
    block_on(async {
        assert!(ensemble.client(3).await.exists("/kept", false).await.unwrap().is_some());
    });
    ensemble.wait_until_all_vote();
    // Without it, the others would refuse this server's connections instead of reporting its removal.
    ensemble.wait_for_secret(&[3]);

    ensemble.kill(3);
    ensemble.configure(4, &[(1, "participant"), (2, "participant"), (4, "participant")], "");
    ensemble.start_to_join(4);
    let members = ensemble.reconfig(1, &["--remove", "3", "--add", &ensemble.member(4, "participant")]);
    assert_eq!(members.unwrap(), [1, 2, 4]);
    ensemble.wait_for_mode(4, &["follower"]);
    block_on(async {
        assert!(ensemble.client(4).await.exists("/kept", false).await.unwrap().is_some());
    });

    // When restarted, the old server learns that it was replaced.
    ensemble.start(3);
    ensemble.wait_for_log(3, "been removed from the ensemble");
}

#[test]
fn a_change_without_servers_enough_is_refused_at_once() {
    let mut ensemble = Ensemble::new(5);
    ensemble.form(&[1, 2, 3], "");
    let all: Vec<_> = (1..=5).map(|id| ensemble.member(id, "participant")).collect();
    // Servers 4 and 5 are down, so three of five are up. Killing server 3 leaves two.
    ensemble.kill(3);
    ensemble.leader(&[1, 2]);
    let arguments: Vec<_> = all.iter().flat_map(|member| ["--members", member]).collect();
    let refused = ensemble.reconfig(1, &arguments).unwrap_err();
    assert!(refused.contains("a quorum of them must be running"), "{refused}");
    assert_eq!(ensemble.members(1), [1, 2, 3]);
    let refused = ensemble.reconfig(1, &["--remove", "1,2"]).unwrap_err();
    assert!(refused.contains("at least one voter must remain"), "{refused}");
    block_on(async { create(&ensemble.client(1).await, "/goes-on").await });
}

#[test]
fn an_ensemble_grows_and_shrinks_under_load() {
    let mut ensemble = Ensemble::new(5);
    ensemble.form(&[1, 2, 3], "");
    let load = Load::start(&ensemble, 2, "load");
    for id in [4, 5] {
        ensemble.configure(
            id,
            &[(1, "participant"), (2, "participant"), (3, "participant"), (id, "participant")],
            "",
        );
        ensemble.start_to_join(id);
    }
    let both = [ensemble.member(4, "participant"), ensemble.member(5, "participant")];
    let members = ensemble.reconfig(2, &["--add", &both[0], "--add", &both[1]]).unwrap();
    assert_eq!(members, [1, 2, 3, 4, 5]);
    load.wait_for_progress();
    ensemble.wait_for_mode(5, &["follower"]);
    let other = Load::start(&ensemble, 5, "other");
    other.end();
    load.wait_for_progress();
    assert_eq!(ensemble.reconfig(2, &["--remove", "4,5"]).unwrap(), [1, 2, 3]);
    load.end();
}

#[test]
fn a_standalone_server_grows_and_no_session_is_lost() {
    let mut ensemble = Ensemble::new(3);
    ensemble.configure_standalone(1);
    ensemble.start(1);
    ensemble.wait_for_mode(1, &["standalone"]);
    background_runtime().block_on(async {
        let client = ensemble.client(1).await;
        client.create("/mine", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        let resume = Some(client.session().clone());
        ensemble.stop(1);
        // Give the server a quorum address.
        ensemble.configure(1, &[(1, "participant")], "");
        ensemble.start(1);
        ensemble.wait_for_mode(1, &["standalone"]);
        let client = ensemble.connect(1, ConnectOptions { resume, ..ConnectOptions::default() }).await;
        let load = Load::start(&ensemble, 1, "load");
        for id in [2, 3] {
            ensemble.configure(id, &[(1, "participant"), (id, "participant")], "");
            ensemble.start_to_join(id);
            let expected: Vec<u8> = (1..=id).collect();
            assert_eq!(ensemble.add(1, id, "participant").unwrap(), expected);
            load.wait_for_progress();
        }
        load.end();
        assert!(client.exists("/mine", false).await.unwrap().is_some(), "the same connection all the time");
        ensemble.wait_for_mode(2, &["leader", "follower"]);
        let elsewhere =
            ConnectOptions { resume: Some(client.session().clone()), ..ConnectOptions::default() };
        let elsewhere = ensemble.connect(3, elsewhere).await;
        let stat = elsewhere.exists("/mine", false).await.unwrap().unwrap();
        assert_eq!(stat.ephemeral_owner, elsewhere.session().id);
        // The first one is one of three now.
        ensemble.kill(1);
        tokio::time::timeout(Duration::from_secs(60), create(&elsewhere, "/without-it")).await.unwrap();
    });
}

#[test]
fn a_server_that_knows_only_a_follower_joins() {
    let mut ensemble = Ensemble::new(4);
    ensemble.form(&[1, 2, 3], "");
    let leader = ensemble.leader(&[1, 2, 3]);
    let follower = [1, 2, 3].into_iter().find(|&id| id != leader).unwrap();
    ensemble.configure(4, &[(follower, "participant"), (4, "participant")], "");
    ensemble.start_to_join(4);
    // The new server has no address of the leader, which must bring it up to date.
    assert_eq!(ensemble.add(follower, 4, "participant").unwrap(), [1, 2, 3, 4]);
    ensemble.wait_for_mode(4, &["follower", "leader"]);
}

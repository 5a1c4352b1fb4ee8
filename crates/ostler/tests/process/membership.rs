//! `ostler config` and `ostler reconfig`: refusals name the remedy.

use ostler_types::{CreateMode, open_acl};

use crate::ensemble::Ensemble;
use crate::server::{Server, block_on, run, text};

/// Runs a command that must fail. Returns its message.
#[track_caller]
fn failure(arguments: &[&str]) -> String {
    let output = run(arguments);
    let message = text(&output.stderr);
    assert_eq!((output.status.code(), text(&output.stdout).as_str()), (Some(1), ""), "{message}");
    message
}

#[test]
fn a_server_without_an_ensemble_reports_it() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "");
    let address = server.address.to_string();
    // No server listens on the first address.
    let servers = format!("127.0.0.1:1,{address}");
    let message = failure(&["config", "--server", &servers]);
    assert!(message.contains("no server.N lines"), "{message}");
    let message = failure(&["reconfig", "--server", &servers, "--remove", "2"]);
    assert!(message.contains("refused: ") && message.contains("reconfigEnabled=true"), "{message}");
    server.stop();
}

#[test]
fn servers_that_cannot_be_reached_are_named() {
    let message = failure(&["config", "--server", "127.0.0.1:1,127.0.0.1:2"]);
    assert!(message.contains("\n  127.0.0.1:1: ") && message.contains("\n  127.0.0.1:2: "), "{message}");
}

#[test]
fn an_identity_comes_from_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("auth");
    std::fs::write(&file, "nobody\n").unwrap();
    let message = failure(&["reconfig", "--remove", "2", "--auth-file", file.to_str().unwrap()]);
    assert!(
        message.contains("the first line is not USER:PASSWORD") && !message.contains("nobody"),
        "{message}"
    );
}

#[test]
fn empty_servers_whose_lists_differ_report_the_line() {
    let mut ensemble = Ensemble::new(3);
    ensemble.configure(1, &[(1, "participant"), (2, "participant"), (3, "participant")], "");
    ensemble.configure(2, &[(1, "participant"), (2, "participant"), (3, "observer")], "");
    ensemble.start(1);
    ensemble.start(2);
    let third = format!("server.3={}", ensemble.spec(3, "participant"));
    ensemble.wait_for_log(
        1,
        &format!("with server 2, which has different server.N lines (no such voter there, {third} here)"),
    );
    ensemble.wait_for_log(
        2,
        &format!("with server 1, which has different server.N lines ({third} there, no such voter here)"),
    );
}

#[test]
fn the_root_of_a_new_tree_belongs_to_the_configured_users() {
    for count in [1, 3] {
        let mut ensemble = Ensemble::new(count);
        let members: Vec<_> = (1..=count).map(|id| (id, "participant")).collect();
        for id in 1..=count {
            ensemble.configure(id, &members, "ostler.rootOwners=app, admin");
            ensemble.start(id);
        }
        ensemble.wait_for_mode(count, &["standalone", "leader", "follower"]);
        let address = ensemble.address(count).to_string();
        for path in ["/x", "/zookeeper/x", "/zookeeper/quota/x"] {
            assert!(!run(&["shell", &address, "create", path]).status.success(), "{path}");
        }
        let auth = ensemble.auth_file();
        let acl =
            text(&run(&["shell", "--auth-file", auth.to_str().unwrap(), &address, "getAcl", "/"]).stdout);
        assert!(
            acl.contains("'sasl,'app") && acl.contains("'sasl,'admin") && !acl.contains("world"),
            "{acl}"
        );
    }
}

#[test]
fn a_new_ensemble_logs_the_missing_server_and_can_bootstrap_without_it() {
    let mut ensemble = Ensemble::new(3);
    let members = [1, 2, 3].map(|id| (id, "participant"));
    for id in [1, 2] {
        ensemble.configure(id, &members, "");
        ensemble.start(id);
    }
    let third = "waiting for server 3 (127.0.0.1:";
    for id in [1, 2] {
        ensemble.wait_for_log(id, third);
        assert_eq!(
            ensemble.word(id, "ruok"),
            "imok",
            "an orchestrator may wait for imok before starting the third"
        );
        let status = run(&["status", "--json", &ensemble.address(id).to_string()]);
        let answer = text(&status.stdout);
        assert!(answer.contains("\"not_serving\"") && answer.contains(third), "{answer}");
        assert_eq!(status.status.code(), Some(1));
    }
    // The marker file goes to the highest server, and the lowest one bootstraps.
    let word = |id| ensemble.data_dir(id).join("new-ensemble");
    std::fs::write(word(2), "").unwrap();
    for id in [1, 2] {
        ensemble.wait_for_mode(id, &["leader", "follower"]);
    }
    assert!(!word(2).exists(), "the marker file is consumed");
    block_on(async {
        let client = ensemble.client(1).await;
        client.create("/kept", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
    });
    ensemble.configure(3, &members, "");
    ensemble.start(3);
    ensemble.wait_until_all_vote();
    // The third server votes, so it forms a quorum with one other.
    ensemble.kill(1);
    ensemble.leader(&[2, 3]);
    block_on(async {
        assert!(ensemble.client(3).await.exists("/kept", false).await.unwrap().is_some());
    });
}

#[test]
fn a_server_that_bootstrapped_alone_joins_the_ensemble_of_the_others() {
    let mut ensemble = Ensemble::new(3);
    let members = [1, 2, 3].map(|id| (id, "participant"));
    // These two exit when they first write data.
    let obstacle = |ensemble: &Ensemble, id| ensemble.data_dir(id).join("ostler/identity.tmp");
    for id in [2, 3] {
        ensemble.configure(id, &members, "");
        ensemble.start(id);
        ensemble.wait_for_log(id, "waiting for server 1 ");
        std::fs::create_dir(obstacle(&ensemble, id)).unwrap();
    }
    ensemble.configure(1, &members, "");
    ensemble.start(1);
    for id in [2, 3] {
        assert_ne!(ensemble.wait_for_exit(id), Some(0));
        std::fs::remove_dir(obstacle(&ensemble, id)).unwrap();
    }
    assert!(ensemble.log(1).contains("bootstrapped a cluster"));
    ensemble.kill(1);

    std::fs::write(ensemble.data_dir(2).join("new-ensemble"), "").unwrap();
    for id in [2, 3] {
        ensemble.start(id);
    }
    ensemble.leader(&[2, 3]);
    block_on(async {
        let client = ensemble.client(2).await;
        client.create("/kept", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
    });
    ensemble.start(1);
    assert_eq!(ensemble.wait_for_exit(1), Some(1), "a restart fixes this failure");
    ensemble.start(1);
    ensemble.wait_for_mode(1, &["follower"]);
    block_on(async {
        let client = ensemble.client(1).await;
        client.sync("/").await.unwrap();
        assert!(client.exists("/kept", false).await.unwrap().is_some());
    });
}

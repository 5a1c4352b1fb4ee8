//! A single `server.N` line is no ensemble, unless it is to become one.

use std::net::TcpListener;

use ostler_client::connection::Session;
use ostler_testkit::ports::Ports;
use ostler_types::{CreateMode, open_acl};

use crate::ensemble::Ensemble;
use crate::server::{Server, block_on};

/// Opens or resumes a session with an ephemeral znode. Returns the session and the content of `/zookeeper/config`.
async fn visit(server: &Server, session: Option<Session>) -> (Session, String) {
    let is_new = session.is_none();
    let (client, _) = server.connect(30_000, session).await;
    if is_new {
        client.create("/mine", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
    }
    assert!(client.exists("/mine", false).await.unwrap().is_some());
    let (data, _) = client.get_data("/zookeeper/config", false).await.unwrap();
    (client.session().clone(), String::from_utf8(data.unwrap_or_default()).unwrap())
}

#[test]
fn a_single_server_line_is_published_only_by_a_server_that_may_grow() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("data")).unwrap();
    let myid = dir.path().join("data/myid");
    // Opening the quorum port would fail because it is taken, and looking up the host would find nothing.
    let reserved = Ports::reserve(1).unwrap();
    let port = reserved[0];
    let taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let alone = format!("server.7=nowhere.invalid:{port}:1");
    std::fs::write(&myid, "none").unwrap();
    let server = Server::start(dir.path(), &alone);
    let (session, config) = block_on(visit(&server, None));
    assert_eq!(config, "");
    server.stop();

    drop(taken);
    std::fs::write(&myid, "7").unwrap();
    let line = format!("server.7=127.0.0.1:{port}:1");
    let server = Server::start(dir.path(), &format!("{line}\nreconfigEnabled=true"));
    let (session, config) = block_on(visit(&server, Some(session)));
    assert!(config.starts_with(&format!("{line}:participant\nversion=")), "{config}");
    server.stop();

    // The data has a member now.
    let _taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    for _ in 0..2 {
        let server = Server::start(dir.path(), &alone);
        assert_eq!(block_on(visit(&server, Some(session.clone()))).1, "");
        server.stop();
    }
}

#[test]
fn a_server_that_starts_empty_again_does_not_repeat_its_session_ids() {
    let first_session = || {
        let dir = tempfile::tempdir().unwrap();
        block_on(visit(&Server::start(dir.path(), ""), None)).0.id
    };
    let ids = [first_session(), first_session()];
    assert!(ids[0] != ids[1] && ids.iter().all(|id| id.0 >> 56 == 1), "{ids:?}");
}

#[test]
fn an_ensemble_of_one_reports_a_leader() {
    let ensemble = Ensemble::single("standaloneEnabled=false");
    ensemble.wait_for_mode(1, &["leader"]);
    let figures = ensemble.word(1, "mntr");
    assert!(
        figures.contains("zk_server_state\tleader\n") && figures.contains("zk_synced_followers\t0\n"),
        "{figures}"
    );
}

/// Mirrors scaling a Helm chart from 1 to 3 replicas.
#[test]
fn without_reconfig_a_single_server_adds_the_servers_of_its_lines() {
    let members = [1, 2, 3].map(|id| (id, "participant"));
    for (numbers, has_line) in [([1, 2, 3], true), ([1, 2, 3], false), ([0, 1, 2], true)] {
        let mut ensemble = Ensemble::numbered(numbers.into());
        if has_line {
            ensemble.configure(1, &members[..1], "reconfigEnabled=false");
        } else {
            ensemble.configure_standalone(1);
        }
        ensemble.start(1);
        ensemble.wait_for_mode(1, &["standalone"]);
        let create = |ensemble: &Ensemble, id, path| {
            block_on(async {
                ensemble
                    .client(id)
                    .await
                    .create(path, b"", &open_acl(), CreateMode::Persistent)
                    .await
                    .unwrap();
            });
        };
        create(&ensemble, 1, "/kept");
        ensemble.stop(1);
        for id in [2, 3, 1] {
            ensemble.configure(id, &members, "reconfigEnabled=false");
            ensemble.start(id);
        }
        ensemble.wait_until_all_vote();
        create(&ensemble, 1, "/kept/first");
        ensemble.stop(1);
        ensemble.leader(&[2, 3]);
        create(&ensemble, 3, "/kept/first/second");
    }
}

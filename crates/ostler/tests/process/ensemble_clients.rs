//! Client guarantees on every server of an ensemble.

use std::time::Duration;

use ostler_client::connection::{Client, ConnectError, ConnectOptions, LossCause};
use ostler_types::{CreateMode, open_acl};

use crate::content::dump;
use crate::ensemble::{Ensemble, FAST_ELECTIONS};
use crate::server::block_on;

#[test]
fn a_write_is_visible_on_all_servers_after_a_sync() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    block_on(async {
        let mut clients = Vec::new();
        for id in 1..=3 {
            clients.push(ensemble.client(id).await);
        }
        for (writer, client) in clients.iter().enumerate() {
            let path = format!("/from-{writer}");
            client.create(&path, b"first", &open_acl(), CreateMode::Persistent).await.unwrap();
            for round in 0..20 {
                let data = format!("round {round}");
                client.set_data(&path, data.as_bytes(), -1).await.unwrap();
                for reader in &clients {
                    reader.sync(&path).await.unwrap();
                    let (read, _) = reader.get_data(&path, false).await.unwrap();
                    assert_eq!(read.as_deref(), Some(data.as_bytes()));
                }
            }
        }
        let all = dump(&clients[0]).await;
        assert!(dump(&clients[1]).await == all && dump(&clients[2]).await == all);
    });
}

#[test]
fn a_session_moves_to_another_server_with_its_ephemerals() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    let leader = ensemble.wait_until_all_serve();
    block_on(async {
        let client = ensemble.client(leader).await;
        client.create("/mine", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        let session = client.session().clone();
        ensemble.kill(leader);
        client.ended().await;
        let resume = ConnectOptions { resume: Some(session.clone()), ..ConnectOptions::default() };
        let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
        for other in others {
            let moved = ensemble.connect(other, resume.clone()).await;
            assert_eq!((moved.session().id, &moved.session().password), (session.id, &session.password));
            let stat = moved.exists("/mine", false).await.unwrap().expect("the ephemeral is there");
            assert_eq!(stat.ephemeral_owner, session.id);
            moved.set_data("/mine", b"still mine", -1).await.unwrap();
        }
        let watcher = ensemble.client(others[0]).await;
        let last = ensemble.connect(others[1], resume).await;
        last.close().await.unwrap();
        watcher.sync("/").await.unwrap();
        assert_eq!(watcher.exists("/mine", false).await.unwrap(), None, "it ends with its session");
    });
}

/// Without a quorum, a server cannot determine whether a session has moved: the write waits for a while, and then the
/// connection closes. The simulator's scripts test long outages.
#[test]
fn without_a_majority_connections_close_and_the_session_resumes_afterwards() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], FAST_ELECTIONS);
    let timeout = Duration::from_secs(30);
    block_on(async {
        // Disable heartbeats, so that the server closes the connection and not the client.
        let options =
            ConnectOptions { session_timeout: timeout, keep_alive: false, ..ConnectOptions::default() };
        let client = ensemble.connect(1, options).await;
        assert_eq!(client.session().timeout, timeout);
        client.create("/mine", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        let session = client.session().clone();
        for other in [2, 3] {
            ensemble.kill(other);
        }
        let lost = client.create("/parked", b"", &open_acl(), CreateMode::Persistent).await;
        assert!(lost.is_err(), "a write cannot commit without a quorum");
        assert!(matches!(client.ended().await, LossCause::ClosedByServer));

        let resume = ConnectOptions {
            session_timeout: timeout,
            resume: Some(session.clone()),
            ..ConnectOptions::default()
        };
        let refused = Client::connect(ensemble.address(1), &resume).await;
        assert!(matches!(refused, Err(ConnectError::Refused | ConnectError::Io(_))), "{refused:?}");
        for other in [2, 3] {
            ensemble.start(other);
        }
        let client = ensemble.connect(1, resume).await;
        let stat = client.exists("/mine", false).await.unwrap().expect("the ephemeral is there");
        assert_eq!(stat.ephemeral_owner, session.id);
        client.set_data("/mine", b"", -1).await.unwrap();
    });
}

//! A server cut off from its ensemble that serves reads to clients that allow it.

use ostler_client::connection::{ConnectOptions, Error};
use ostler_client::{Options, State, Version};
use ostler_types::{CreateMode, ErrorCode, open_acl};

use crate::ensemble::{Ensemble, FAST_ELECTIONS};
use crate::server::block_on;

#[test]
fn reads_are_served_without_a_majority_until_there_is_one_again() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], &format!("readonlymode.enabled=true\n{FAST_ELECTIONS}"));
    block_on(async {
        let before = ensemble.client(1).await;
        before.create("/n", b"v", &open_acl(), CreateMode::Persistent).await.unwrap();
        ensemble.kill(2);
        ensemble.kill(3);
        before.ended().await;
        ensemble.wait_for_mode(1, &["read-only"]);
        assert_eq!(ensemble.word(1, "isro"), "ro");
        let options = ConnectOptions { read_only: Some(true), ..ConnectOptions::default() };
        let client = ensemble.connect(1, options.clone()).await;
        assert_eq!(client.session().read_only, Some(true));
        assert_eq!(client.get_data("/n", false).await.unwrap().0.unwrap(), b"v");
        let refused = client.create("/m", b"", &open_acl(), CreateMode::Persistent).await;
        assert!(matches!(refused, Err(Error::Server(ErrorCode::NotReadOnly))), "{refused:?}");
        assert!(matches!(client.sync("/").await, Err(Error::Server(ErrorCode::NotReadOnly))));
        assert!(client.exists("/n", false).await.unwrap().is_some(), "the session stays");

        ensemble.start(2);
        client.ended().await;
        ensemble.wait_for_mode(1, &["leader", "follower"]);
        assert_eq!(ensemble.word(1, "isro"), "rw");
        let client = ensemble.connect(1, options).await;
        assert_eq!(client.session().read_only, Some(false));
        client.create("/m", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        // The earlier session belongs to the ensemble and still exists.
        let resume = Some(before.session().clone());
        let returned = ensemble.connect(2, ConnectOptions { resume, ..ConnectOptions::default() }).await;
        assert_eq!(returned.session().id, before.session().id);
    });
}

/// A client keeps its session and can read while the quorum is lost, and has its full state when the quorum returns.
#[test]
fn a_client_that_was_connected_reads_on_in_its_own_session() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], &format!("readonlymode.enabled=true\n{FAST_ELECTIONS}"));
    block_on(async {
        let servers = ensemble.address(1).to_string();
        let client = Options::new().read_only(true).connect(&servers).await.unwrap();
        client.create("/mine", b"v", CreateMode::Ephemeral).await.unwrap();
        let mut status = client.status();
        let session = status.borrow().session.unwrap().id;
        ensemble.kill(2);
        ensemble.kill(3);
        let reads = status.wait_for(|status| status.state == State::ConnectedReadOnly).await.unwrap().clone();
        assert_eq!(reads.session.unwrap().id, session);
        let (data, stat) = client.get_data("/mine").await.unwrap();
        assert_eq!((&data[..], stat.ephemeral_owner), (&b"v"[..], session));
        let refused = client.set_data("/mine", b"w", Version::Any).await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::NotReadOnly), "{refused}");

        ensemble.start(2);
        let writes = status.wait_for(|status| status.state == State::Connected).await.unwrap().clone();
        assert_eq!(writes.session.unwrap().id, session);
        client.set_data("/mine", b"w", Version::Any).await.unwrap();
        client.close().await.unwrap();
    });
}

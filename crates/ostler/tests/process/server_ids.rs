//! Servers whose numbers are not from 1 to 254.

use std::collections::BTreeSet;

use ostler_client::connection::Client;
use ostler_types::{CreateMode, open_acl};

use crate::ensemble::Ensemble;
use crate::server::{block_on, run, text};

/// Opens a session, writes, closes it, and returns its id.
async fn use_session(client: Client, path: &str) -> i64 {
    let session = client.session().id.0;
    client.create(path, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
    client.close().await.unwrap();
    session
}

#[test]
fn servers_of_any_number_serve_restart_and_take_another() {
    let mut ensemble = Ensemble::numbered(vec![0, 255, 1001, 254]);
    ensemble.form(&[1, 2, 3], "");
    let mut sessions = BTreeSet::new();
    let mut visit = |ensemble: &Ensemble, round: &str, ids: &[u8]| {
        for &id in ids {
            let path = format!("/{round}-{id}");
            let session = block_on(async { use_session(ensemble.client(id).await, &path).await });
            assert!(sessions.insert(session), "session {session:#x} is there twice");
            assert!(!matches!(session.to_be_bytes()[0], 0 | 255), "{session:#x}");
            let explained =
                ["session", "explain", "--server", &ensemble.address(id).to_string(), "--auth-file"];
            let auth = ensemble.auth_file();
            let session = format!("{session:#x}");
            let output = run(&[&explained[..], &[auth.to_str().unwrap(), &session]].concat());
            assert!(text(&output.stdout).contains(&format!("server {}", ensemble.number(id))), "{output:?}");
        }
    };
    visit(&ensemble, "first", &[1, 2, 3]);

    for id in 1..=3 {
        ensemble.kill(id);
    }
    for id in 1..=3 {
        ensemble.start(id);
    }
    for id in 1..=3 {
        ensemble.wait_for_mode(id, &["leader", "follower"]);
    }
    visit(&ensemble, "second", &[1, 2, 3]);

    // The new server's number equals the slot of another server.
    let all = [1, 2, 3, 4].map(|id| (id, "participant"));
    ensemble.configure(4, &all, "");
    ensemble.start_to_join(4);
    let members = ensemble.add(2, 4, "participant").unwrap();
    assert_eq!(members, [1, 4, 2, 3], "in the order of their numbers");
    ensemble.wait_for_mode(4, &["leader", "follower"]);
    visit(&ensemble, "third", &[1, 2, 3, 4]);

    assert_eq!(ensemble.reconfig(4, &["--remove", "0"]).unwrap(), [4, 2, 3]);
    ensemble.stop(4);
    ensemble.start(4);
    ensemble.wait_for_mode(4, &["leader", "follower"]);
    visit(&ensemble, "fourth", &[2, 3, 4]);
}

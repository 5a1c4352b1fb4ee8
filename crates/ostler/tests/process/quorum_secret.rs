//! Peer authentication by a shared secret, also after a lost disk and a reconfig. A mismatch is reported with a remedy.

use std::fs;
use std::path::PathBuf;

use ostler_types::{CreateMode, open_acl};

use crate::ensemble::Ensemble;
use crate::server::{block_on, wait_for};

fn file(ensemble: &Ensemble, id: u8) -> PathBuf {
    ensemble.data_dir(id).join("ostler/quorum-secret")
}

/// Returns the secret that a server has stored.
fn secret(ensemble: &Ensemble, id: u8) -> String {
    wait_for(&format!("the secret of server {id}"), || file(ensemble, id).exists());
    fs::read_to_string(file(ensemble, id)).unwrap()
}

async fn write(ensemble: &Ensemble, id: u8, path: &str) {
    ensemble.client(id).await.create(path, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
}

#[test]
fn replaced_and_added_servers_receive_the_secret() {
    let mut ensemble = Ensemble::new(4);
    ensemble.form(&[1, 2, 3], "");
    let first = secret(&ensemble, 1);
    assert_eq!([secret(&ensemble, 2), secret(&ensemble, 3)], [first.clone(), first.clone()]);
    block_on(write(&ensemble, 1, "/before"));
    ensemble.kill(3);
    ensemble.wipe(3);
    ensemble.start(3);
    ensemble.wait_until_all_vote();
    assert_eq!(secret(&ensemble, 3), first);
    ensemble.configure(4, &[1, 2, 3, 4].map(|id| (id, "participant")), "");
    ensemble.start_to_join(4);
    assert!(!file(&ensemble, 4).exists(), "it is no member yet");
    assert_eq!(ensemble.add(1, 4, "participant"), Ok(vec![1, 2, 3, 4]));
    ensemble.wait_for_mode(4, &["leader", "follower"]);
    assert_eq!(secret(&ensemble, 4), first);
    block_on(async {
        write(&ensemble, 4, "/after").await;
        assert!(ensemble.client(4).await.exists("/before", false).await.unwrap().is_some());
    });
    for id in 1..=4 {
        assert!(!ensemble.log(id).contains(first.trim()), "a secret is in the log of server {id}");
    }
}

#[test]
fn a_server_with_another_secret_is_refused_with_the_remedy_on_both_sides() {
    let mut ensemble = Ensemble::new(3);
    let members = [1, 2, 3].map(|id| (id, "participant"));
    for id in 1..=3 {
        ensemble.configure(id, &members, "");
        let path = ensemble.server_dir(id).join("secret");
        fs::write(&path, if id == 3 { "3".repeat(40) } else { "1".repeat(40) }).unwrap();
        ensemble.configure(id, &members, &format!("quorum.secretFile={}", path.display()));
        ensemble.start(id);
    }
    ensemble.wait_for_log(1, "rejected a peer connection: quorum secret mismatch between servers 3 and 1");
    ensemble.wait_for_log(3, "use the same quorum.secretFile");
    ensemble.kill(3);
    fs::write(ensemble.server_dir(3).join("secret"), "1".repeat(40)).unwrap();
    ensemble.start(3);
    for id in 1..=3 {
        ensemble.wait_for_mode(id, &["leader", "follower"]);
        assert!(!file(&ensemble, id).exists(), "a configured secret is not copied to the data directory");
    }
}

#[test]
fn an_unusable_secret_file_is_a_configuration_error() {
    let mut ensemble = Ensemble::new(2);
    let path = ensemble.server_dir(1).join("secret");
    let setting = format!("quorum.secretFile={}", path.display());
    ensemble.configure(1, &[(1, "participant"), (2, "participant")], &setting);
    for (content, reason) in [(None, "No such file"), (Some("short"), "a secret must have at least")] {
        if let Some(content) = content {
            fs::write(&path, content).unwrap();
        }
        ensemble.start(1);
        assert_eq!(ensemble.wait_for_exit(1), Some(2));
        assert!(ensemble.log(1).contains(reason), "{}", ensemble.log(1));
    }
}

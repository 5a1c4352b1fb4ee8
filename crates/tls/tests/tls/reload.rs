//! Reloading changed files while a server runs.

use std::os::unix::fs::symlink;
use std::path::Path;

use ostler_tls::{Reloader, StoreFile};

use crate::common::{DAY, TestAuthority, handshake, settings};

/// A server's files below `directory`.
fn write(made: &TestAuthority, directory: &Path) {
    let server = made.server();
    std::fs::create_dir(directory).unwrap();
    std::fs::copy(server.key_store.unwrap().path, directory.join("keys.pem")).unwrap();
    std::fs::copy(server.trust_store.unwrap().path, directory.join("trust.pem")).unwrap();
}

/// Kubernetes mounts `keys.pem -> ..data/keys.pem` and changes where `..data` leads.
#[test]
fn new_files_behind_a_changed_link_are_taken_up() {
    let (old, new) = (TestAuthority::new(), TestAuthority::new());
    let mounted = tempfile::tempdir().unwrap();
    let mounted = mounted.path();
    write(&old, &mounted.join("1"));
    write(&new, &mounted.join("2"));
    symlink("1", mounted.join("..data")).unwrap();
    for name in ["keys.pem", "trust.pem"] {
        symlink(format!("..data/{name}"), mounted.join(name)).unwrap();
    }
    let files = ["keys.pem", "trust.pem"].map(|name| StoreFile::new(mounted.join(name)));
    let (first, mut reloader) = Reloader::server(settings(&files[0], &files[1])).unwrap();
    assert!(reloader.check().is_none());

    symlink("2", mounted.join("next")).unwrap();
    std::fs::rename(mounted.join("next"), mounted.join("..data")).unwrap();
    assert!(reloader.check().is_none(), "files are loaded on the second poll");
    let second = reloader.check().expect("news").unwrap();
    assert!(reloader.check().is_none());

    let client = new.client().client().unwrap().config;
    assert!(handshake(&first.config, &client, "zk1.example.com").is_err());
    handshake(&second.config, &client, "zk1.example.com").unwrap();
}

/// cert-manager keeps the certificate in `tls.crt` and its key in `tls.key`.
#[test]
fn a_key_beside_its_certificate_is_found_and_renewed() {
    let made = TestAuthority::new();
    let write = || {
        let issued = made.authority.server(&["zk1.example.com".to_owned()], DAY).unwrap();
        let (certificate, all) = (issued.certificate_pem(), issued.pem());
        made.write("tls.key", all.reveal().strip_suffix(&certificate).expect("the key comes first"));
        made.write("tls.crt", &certificate)
    };
    let (first, mut reloader) = Reloader::server(settings(&write(), &made.trust())).unwrap();
    let client = made.client().client().unwrap().config;
    handshake(&first.config, &client, "zk1.example.com").unwrap();

    write();
    assert!(reloader.check().is_none());
    let second = reloader.check().expect("news").unwrap();
    handshake(&second.config, &client, "zk1.example.com").unwrap();
}

#[test]
fn broken_files_are_reported_once_and_good_ones_taken_up_after() {
    let made = TestAuthority::new();
    let settings = made.server();
    let path = settings.key_store.clone().unwrap().path;
    let good = std::fs::read(&path).unwrap();
    let (_, mut reloader) = Reloader::server(settings).unwrap();

    std::fs::write(&path, "").unwrap();
    assert!(reloader.check().is_none());
    let error = reloader.check().expect("news").unwrap_err().to_string();
    assert!(error.contains("server.pem") && error.contains("not a PEM"), "{error}");
    assert!(reloader.check().is_none());

    std::fs::write(&path, good).unwrap();
    assert!(reloader.check().is_none());
    reloader.check().expect("news").unwrap();
}

//! TLS between servers, introduced on a running ensemble in the steps of docs/manual/security.md.

use std::fs;
use std::time::Duration;

use ostler_tls::Authority;

use crate::dev_process::Dev;

const HOUR: Duration = Duration::from_secs(3_600);

#[test]
fn tls_is_enabled_server_by_server_without_affecting_clients() {
    let dev = Dev::three_servers(&[]);
    let authority = Authority::new("An ensemble", HOUR).unwrap();
    let trust = dev.path("test-trust.pem");
    fs::write(&trust, authority.trust_pem()).unwrap();
    for id in 1..=3 {
        let file = dev.file(id, "server.pem");
        let issued = authority.server(&["127.0.0.1".to_owned()], HOUR).unwrap();
        fs::write(&file, issued.pem().reveal()).unwrap();
        dev.set(id, "ssl.quorum.keyStore.location", file.to_str().unwrap());
        dev.set(id, "ssl.quorum.trustStore.location", trust.to_str().unwrap());
        dev.set(id, "ssl.quorum.hostnameVerification", "true");
    }
    for (connects, is_unified) in [("false", "true"), ("true", "true"), ("true", "false")] {
        for id in 1..=3 {
            dev.set(id, "sslQuorum", connects);
            dev.set(id, "portUnification", is_unified);
        }
        dev.assert_unnoticed("restart-each", "1");
    }
    for id in 1..=3 {
        let log = fs::read_to_string(dev.file(id, "server.log")).unwrap();
        assert!(log.contains("quorum TLS enabled"), "{log}");
    }
}

//! TLS between servers: its introduction in the steps of docs/manual/security.md, host names, and certificates that expire.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ostler_tls::Authority;

use crate::dev_process::Dev;
use crate::ensemble::Ensemble;
use crate::ensemble_disks::{compare, write};
use crate::server::{block_on, run, text, wait_for};

const HOUR: Duration = Duration::from_secs(3_600);

pub fn tls_settings(keys: &Path, trust: &Path) -> String {
    format!(
        "sslQuorum=true\nssl.quorum.keyStore.location={}\nssl.quorum.trustStore.location={}",
        keys.display(),
        trust.display()
    )
}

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

#[test]
fn a_certificate_for_another_host_is_found_before_the_start_and_refused() {
    let (mut ensemble, authority) = (Ensemble::new(3), Authority::new("An ensemble", HOUR).unwrap());
    let dir = tempfile::tempdir().unwrap();
    let [trust, right, wrong] = ["trust", "right", "wrong"].map(|name| dir.path().join(name));
    fs::write(&trust, authority.trust_pem()).unwrap();
    for (file, host) in [(&right, "127.0.0.1"), (&wrong, "192.0.2.1")] {
        fs::write(file, authority.server(&[host.to_owned()], HOUR).unwrap().pem().reveal()).unwrap();
    }
    ensemble.form(&[1, 2, 3], &tls_settings(&right, &trust));

    ensemble.stop(3);
    ensemble.configure(3, &[1, 2, 3].map(|id| (id, "participant")), &tls_settings(&wrong, &trust));
    let cause = "it is not for 127.0.0.1; issue one for that host";
    let printed = run(&["serve", ensemble.config_file(3).to_str().unwrap(), "--print-config"]);
    assert!(printed.status.code() == Some(2) && text(&printed.stderr).contains(cause), "{printed:?}");
    ensemble.start(3);
    ensemble.wait_for_log(3, cause);
    for id in [1, 2] {
        ensemble.wait_for_log(id, "or set ssl.quorum.hostnameVerification=false");
    }
    assert_eq!(ensemble.mode(3), None);

    fs::copy(&right, &wrong).unwrap();
    ensemble.wait_until_all_serve();
}

#[test]
fn an_ensemble_whose_certificates_have_expired_recovers_with_their_renewal() {
    let (mut ensemble, authority) = (Ensemble::new(3), Authority::new("An ensemble", HOUR).unwrap());
    let dir = tempfile::tempdir().unwrap();
    let [trust, keys] = ["trust", "keys"].map(|name| dir.path().join(name));
    fs::write(&trust, authority.trust_pem()).unwrap();
    let issue = |lifetime| {
        let issued = authority.server(&["127.0.0.1".to_owned()], lifetime).unwrap();
        fs::write(&keys, issued.pem().reveal()).unwrap();
    };
    issue(Duration::from_secs(30));
    ensemble.form(&[1, 2, 3], &tls_settings(&keys, &trust));
    let leader = ensemble.wait_until_all_serve();
    for id in 1..=3 {
        ensemble.wait_for_log(id, "could not rejoin after a restart");
        ensemble.wait_for_report(id, "server_certificate", true);
    }

    // Open links outlive their certificates.
    block_on(async {
        let client = ensemble.client(leader).await;
        write(&client, "expired", 10).await;
        client.close().await.unwrap();
    });

    for id in (1..=3).filter(|&id| id != leader) {
        ensemble.kill(id);
        ensemble.start(id);
        ensemble.wait_for_report(id, "certificate expired on", true);
    }
    ensemble.wait_for_report(leader, "not currently serving", true);

    issue(HOUR);
    ensemble.wait_until_all_vote();
    let is_renewed = |report: String| report.contains("Mode: ") && !report.contains("server_certificate");
    wait_for("the warnings to end", || (1..=3).all(|id| is_renewed(ensemble.word(id, "srvr"))));
    block_on(async {
        let client = ensemble.client(leader).await;
        client.get_data("/expired-9", false).await.unwrap();
        write(&client, "renewed", 10).await;
        client.close().await.unwrap();
        compare(&ensemble).await;
    });
}

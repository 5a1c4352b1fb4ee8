//! Key stores and trust stores written by common tools; `tests/stores/make` has the commands.

use ostler_tls::{Password, Secret, StoreFile, x509_id};

use crate::common::{connect, settings, store};

#[test]
fn zookeepers_documented_steps_give_a_working_ensemble() {
    for kind in ["pkcs12", "jks"] {
        let zk1 = settings(&store(&format!("zk1-{kind}.jks")), &store(&format!("trust-{kind}.jks")));
        let connected = connect(&zk1, &zk1, "zk1.example.com").unwrap();
        let peer = &connected.server.peer_certificates().unwrap()[0];
        assert_eq!(x509_id(peer).as_deref(), Some("CN=zk1.example.com"), "{kind}");
    }
}

#[test]
fn a_key_is_read_in_every_form() {
    for (key_store, trust_store) in [
        ("modern.p12", "certificate-only.p12"),
        ("legacy.p12", "certificate-only.p12"),
        ("self-signed.pem", "self-signed.pem"),
        ("ec-java.p12", "ec-java.pem"),
        ("sec1.pem", "self-signed.pem"),
        ("pkcs1.pem", "pkcs1.pem"),
        ("pbes1.pem", "self-signed.pem"),
        ("pbes2.pem", "self-signed.pem"),
        ("pbes2-3des.pem", "self-signed.pem"),
    ] {
        let both = settings(&store(key_store), &store(trust_store));
        connect(&both, &both, "zk1.example.com").map_err(|refused| refused.reason()).expect(key_store);
    }
}

#[test]
fn a_store_of_no_use_is_refused_with_cause_and_remedy() {
    let other_password = |name| store(name).with_password(Password::Text(Secret::new("hunter2")));
    let no_password = |name| store(name).with_password(Password::Empty);
    for (key_store, reason) in [
        (store("missing.p12"), "No such file"),
        (other_password("zk1-pkcs12.jks"), "wrong password, or the file is corrupt"),
        (other_password("zk1-jks.jks"), "wrong password, or the file is corrupt"),
        (other_password("legacy.p12"), "wrong password, or the file is corrupt"),
        (other_password("pbes1.pem"), "wrong password, or the file is corrupt"),
        (other_password("pbes2.pem"), "wrong password, or the file is corrupt"),
        (no_password("zk1-jks.jks"), "no password is set"),
        (no_password("modern.p12"), "no password is set"),
        (no_password("pbes2.pem"), "no password is set"),
        (store("pbes1-md5.pem"), "openssl pkcs8 -topk8"),
        (store("old-encryption.pem"), "openssl pkcs8 -topk8"),
        (store("zk1.jceks"), "JCEKS store, which only Java reads; convert it: keytool"),
        (store("zk1.bcfks"), "BCFKS store, which only Bouncy Castle reads; convert it"),
        (store("rsa-5120.pem"), "use RSA with 2048, 3072 or 4096 bits"),
        (store("authority.pem"), "has no private key"),
        (store("certificate-only.p12"), "has no private key"),
        (store("trust-jks.jks"), "has no private key"),
        (store("make"), "not a PEM, PKCS#12 or JKS file"),
    ] {
        let path = key_store.path.display().to_string();
        let error = settings(&key_store, &store("authority.pem")).server().unwrap_err().to_string();
        assert!(error.starts_with(&path) && error.contains(reason), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
    // A key's own certificates are not trusted, as in Java.
    let error = settings(&store("modern.p12"), &store("modern.p12")).server().unwrap_err().to_string();
    assert!(error.contains("has no certificate to trust"), "{error}");
}

#[test]
fn subjects_are_spelt_as_in_java() {
    let certificates = store("subjects.pem").certificates().unwrap();
    let subjects: Vec<&str> = certificates.iter().map(|certificate| &*certificate.subject).collect();
    let spelt_by_java = std::fs::read_to_string(store("subjects.txt").path).unwrap();
    assert_eq!(subjects, spelt_by_java.lines().collect::<Vec<_>>());
}

/// Hundreds of authorities, some with twenty-year-old quirks.
#[test]
#[ignore = "needs Debian's certificate stores: .ci/run test"]
fn public_authorities_are_read() {
    for (path, password) in
        [("/etc/ssl/certs/ca-certificates.crt", ""), ("/etc/ssl/certs/java/cacerts", "changeit")]
    {
        let store = StoreFile::new(path).with_password(Password::Text(Secret::new(password)));
        let certificates = store.certificates().unwrap().len();
        assert!(certificates > 100, "{path}: {certificates}");
    }
}

#[test]
fn white_space_around_a_password_is_named() {
    let made = crate::common::TestAuthority::new();
    for (text, is_named) in [("password \n", true), ("password\n\n", true), ("other \n", false)] {
        let file = made.write("password", text).path;
        let error =
            store("modern.p12").with_password(Password::File(file)).certificates().unwrap_err().to_string();
        assert!(error.contains("wrong password") && error.contains("white space") == is_named, "{error}");
    }
}

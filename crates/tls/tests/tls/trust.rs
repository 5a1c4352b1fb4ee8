//! Certificates that Java accepts and `webpki` does not, and others that look like them and are refused.

use std::sync::Arc;

use ostler_tls::rustls::crypto::ring::sign::any_supported_type;
use ostler_tls::rustls::pki_types::pem::PemObject;
use ostler_tls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use ostler_tls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use ostler_tls::{Side, StoreFile, TlsSettings};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, GeneralSubtree, IsCa, Issuer, KeyPair, NameConstraints,
};
use time::OffsetDateTime;

use crate::common::{Connected, DAY, Refused, TestAuthority, connect, handshake, refused, settings, store};

fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

/// Parameters without any extension, valid for a day.
fn params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = OffsetDateTime::now_utc() - DAY;
    params.not_after = OffsetDateTime::now_utc() + DAY;
    params
}

fn expired(common_name: &str) -> CertificateParams {
    let mut params = params(common_name);
    params.not_after = params.not_before + DAY / 2;
    params
}

fn authority(common_name: &str) -> CertificateParams {
    let mut params = params(common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// A PEM file with the key and these certificates.
fn file(made: &TestAuthority, name: &str, key: &KeyPair, certificates: &[&rcgen::Certificate]) -> StoreFile {
    let certificates: String = certificates.iter().map(|certificate| certificate.pem()).collect();
    made.write(name, &(key.serialize_pem() + &certificates))
}

/// A client with this key store, at a server that trusts this.
fn client_at(
    made: &TestAuthority,
    key_store: &StoreFile,
    trust_store: &StoreFile,
) -> Result<Connected, Box<Refused>> {
    let server = TlsSettings { trust_store: Some(trust_store.clone()), ..made.server() };
    connect(&server, &settings(key_store, &made.trust()), "zk1.example.com")
}

#[test]
fn version_1_is_accepted_if_a_trusted_authority_signed_it() {
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let both = settings(&store("version1.pem"), &store("authority.pem"));
        let client = TlsSettings { protocols: vec![protocol.to_owned()], ..both.clone() };
        connect(&both, &client, "zk1.example.com").map_err(|refused| refused.reason()).unwrap();
        refused(
            connect(&both, &client, "zk2.example.com"),
            Side::Client,
            "is for zk1.example.com and not for",
        );
    }
}

#[test]
fn version_1_is_refused_with_any_other_signature() {
    let made = TestAuthority::new();
    let trust = store("authority.pem");
    refused(client_at(&made, &store("version1-impostor.pem"), &trust), Side::Server, "invalid signature");
    refused(client_at(&made, &store("version1.pem"), &made.trust()), Side::Server, "not in the trust store");

    // The valid certificate with its name altered.
    let text = std::fs::read_to_string(store("version1.pem").path).unwrap();
    let mut sections = pem::parse_many(text).unwrap();
    let der = sections[1].contents().to_vec();
    let at = der.windows(4).rposition(|bytes| bytes == b"zk1.").unwrap();
    let der = [&der[..at + 2], b"9", &der[at + 3..]].concat();
    sections[1] = pem::Pem::new("CERTIFICATE", der);
    let changed = made.write("changed.pem", &pem::encode_many(&sections));
    refused(client_at(&made, &changed, &trust), Side::Server, "invalid signature");
}

#[test]
fn a_revoked_certificate_is_refused() {
    let made = TestAuthority::new();
    let server = TlsSettings {
        trust_store: Some(store("authority.pem")),
        revoked: Some(store("revoked.pem").path),
        ..made.server()
    };
    let client = |name| settings(&store(name), &made.trust());
    connect(&server, &client("version1.pem"), "zk1.example.com").unwrap();
    refused(
        connect(&server, &client("version1-revoked.pem"), "zk1.example.com"),
        Side::Server,
        "has been revoked",
    );

    // Even if the trust store has it.
    let server = TlsSettings { trust_store: Some(store("version1-revoked.pem")), ..server };
    refused(
        connect(&server, &client("version1-revoked.pem"), "zk1.example.com"),
        Side::Server,
        "has been revoked",
    );
}

#[test]
fn an_expired_certificate_is_accepted_only_if_it_is_in_the_trust_store() {
    let made = TestAuthority::new();
    let (root, key) = (new_key(), new_key());
    let root_params = authority("root");
    let root_certificate = root_params.self_signed(&root).unwrap();
    let certificate = expired("app").signed_by(&key, &Issuer::new(root_params, root)).unwrap();
    let own = file(&made, "expired.pem", &key, &[&certificate]);
    let root = made.write("root.pem", &root_certificate.pem());
    refused(client_at(&made, &own, &root), Side::Server, "expired on 20");
    client_at(&made, &own, &own).unwrap();

    let warnings = settings(&own, &root).server().unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("CN=app expired on 20")), "{warnings:?}");
}

#[test]
fn a_trusted_certificate_vouches_for_itself_alone() {
    let made = TestAuthority::new();
    let (key, other) = (new_key(), new_key());
    let trusted = params("zk1.example.com").self_signed(&key).unwrap();
    let trust = made.write("peers.pem", &trusted.pem());
    client_at(&made, &file(&made, "own.pem", &key, &[&trusted]), &trust).unwrap();

    let same_subject = params("zk1.example.com").self_signed(&other).unwrap();
    let same_key = params("zk1.example.com").self_signed(&key).unwrap();
    let signed = params("app").signed_by(&other, &Issuer::new(params("zk1.example.com"), &key)).unwrap();
    for (name, key, certificates) in [
        ("same-subject.pem", &other, vec![&same_subject]),
        ("same-key.pem", &key, vec![&same_key]),
        ("signed.pem", &other, vec![&signed, &trusted]),
    ] {
        let store = file(&made, name, key, &certificates);
        refused(client_at(&made, &store, &trust), Side::Server, "not in the trust store");
    }
}

/// Java treats every version 1 certificate as a CA, since it has no CA flag. ZooKeeper's script adds such client
/// certificates to the trust store.
#[test]
fn version_1_is_no_authority_if_another_has_signed_it() {
    let made = TestAuthority::new();
    let text = std::fs::read_to_string(store("version1.pem").path).unwrap();
    let clients = KeyPair::from_pem(&text).unwrap();
    let certificate = CertificateDer::from_pem_slice(text.as_bytes()).unwrap();
    let key = new_key();
    let signed =
        params("admin").signed_by(&key, &Issuer::from_ca_cert_der(&certificate, clients).unwrap()).unwrap();
    let own = file(&made, "own.pem", &key, &[&signed]);
    refused(client_at(&made, &own, &store("version1.pem")), Side::Server, "not in the trust store");
}

/// A client that presents a valid certificate must also have its key.
#[test]
fn a_certificate_is_of_no_use_without_its_key() {
    let made = TestAuthority::new();
    let thief = any_supported_type(&PrivateKeyDer::try_from(new_key().serialize_der()).unwrap());
    let thief = thief.unwrap();
    let key_store = made.client().key_store.unwrap();
    for (certificate, trust) in [
        (key_store.path, made.trust()),
        (store("version1.pem").path, store("authority.pem")),
        (store("self-signed.pem").path, store("self-signed.pem")),
    ] {
        for protocol in ["TLSv1.2", "TLSv1.3"] {
            let server = TlsSettings { trust_store: Some(trust.clone()), ..made.server() }.server().unwrap();
            let client = TlsSettings { protocols: vec![protocol.to_owned()], ..made.client() };
            let mut client = (*client.client().unwrap().config).clone();
            let stolen = CertificateDer::from_pem_file(&certificate).unwrap();
            let shown = CertifiedKey::new(vec![stolen], thief.clone());
            client.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(shown));
            let result = handshake(&server.config, &Arc::new(client), "zk1.example.com");
            refused(result, Side::Server, "invalid signature");
        }
    }
}

/// Java accepts this. `webpki` does not, and few authorities issue such certificates.
#[test]
fn a_ca_certificate_used_by_a_peer_is_refused_with_a_remedy() {
    let made = TestAuthority::new();
    let (root, key) = (new_key(), new_key());
    let trust = made.write("root.pem", &authority("root").self_signed(&root).unwrap().pem());
    let certificate = authority("app").signed_by(&key, &Issuer::new(authority("root"), root)).unwrap();
    let own = file(&made, "own.pem", &key, &[&certificate]);
    refused(client_at(&made, &own, &trust), Side::Server, "(CA:TRUE); issue it without that, or import it");
    client_at(&made, &own, &own).unwrap();
}

#[test]
fn a_chain_is_put_into_order() {
    let made = TestAuthority::new();
    let keys: Vec<KeyPair> = (0..3).map(|_| new_key()).collect();
    let [root, middle, leaf] = &keys[..] else { unreachable!("three keys") };
    let root_certificate = authority("root").self_signed(root).unwrap();
    let middle_certificate =
        authority("middle").signed_by(middle, &Issuer::new(authority("root"), root)).unwrap();
    let certificate = params("app").signed_by(leaf, &Issuer::new(authority("middle"), middle)).unwrap();
    let store = file(&made, "chain.pem", leaf, &[&root_certificate, &middle_certificate, &certificate]);
    let trust = made.write("root.pem", &root_certificate.pem());
    let connected = client_at(&made, &store, &trust).unwrap();
    assert_eq!(
        connected.server.peer_certificates().unwrap(),
        [certificate.der().clone(), middle_certificate.der().clone()]
    );
}

#[test]
fn names_that_an_authority_must_not_sign_are_not_taken_from_a_common_name() {
    let made = TestAuthority::new();
    let (root, key) = (new_key(), new_key());
    let mut constrained = authority("root");
    constrained.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("example.org".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    let trust = made.write("root.pem", &constrained.self_signed(&root).unwrap().pem());
    let certificate = params("zk1.example.com").signed_by(&key, &Issuer::new(constrained, root)).unwrap();
    let server = settings(&file(&made, "server.pem", &key, &[&certificate]), &made.trust());
    let client = TlsSettings { trust_store: Some(trust), ..made.client() };
    refused(connect(&server, &client, "zk1.example.com"), Side::Client, "NameConstraintViolation");
}

//! Tests which peers the settings admit, the error messages for rejected peers, and session resumption.

use std::sync::Arc;

use ostler_tls::rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use ostler_tls::rustls::crypto::{CryptoProvider, ring};
use ostler_tls::rustls::pki_types::CertificateDer;
use ostler_tls::rustls::pki_types::pem::PemObject;
use ostler_tls::rustls::{ClientConfig, HandshakeKind, ProtocolVersion, RootCertStore, ServerConnection};
use ostler_tls::{ClientAuth, Side, TlsSettings, explain, x509_id};

use crate::common::{DAY, TestAuthority, connect, handshake, refused, settings};

#[test]
fn both_sides_accept_what_one_authority_has_signed() {
    let made = TestAuthority::new();
    for (protocol, version) in [("TLSv1.2", ProtocolVersion::TLSv1_2), ("TLSv1.3", ProtocolVersion::TLSv1_3)]
    {
        let client = TlsSettings { protocols: vec![protocol.to_owned()], ..made.client() };
        for name in ["zk1.example.com", "10.0.0.1"] {
            let connected = connect(&made.server(), &client, name).unwrap();
            assert_eq!(connected.server.protocol_version(), Some(version));
            let certificates = connected.server.peer_certificates().unwrap();
            assert_eq!(x509_id(&certificates[0]).as_deref(), Some("CN=app"));
        }
    }
}

#[test]
fn a_server_is_refused_under_another_name() {
    let made = TestAuthority::new();
    for (name, reason) in [
        ("zk2.example.com", "is for zk1.example.com, 10.0.0.1 and not for zk2.example.com"),
        ("10.0.0.2", "not for 10.0.0.2"),
    ] {
        refused(connect(&made.server(), &made.client(), name), Side::Client, reason);
        let unchecked = TlsSettings { verify_server_name: false, ..made.client() };
        connect(&made.server(), &unchecked, name).unwrap();
    }
}

#[test]
fn a_client_without_a_certificate_is_served_unless_one_is_needed() {
    let made = TestAuthority::new();
    let client = TlsSettings { key_store: None, ..made.client() };
    for (client_auth, served) in
        [(ClientAuth::None, true), (ClientAuth::Want, true), (ClientAuth::Need, false)]
    {
        let server = TlsSettings { client_auth, ..made.server() };
        let result = connect(&server, &client, "zk1.example.com");
        if served {
            assert!(result.unwrap().server.peer_certificates().is_none());
        } else {
            refused(result, Side::Server, "sent no certificate, and one is required");
        }
    }
}

#[test]
fn a_client_of_a_foreign_authority_is_refused_unless_client_auth_is_off() {
    let (made, foreign) = (TestAuthority::new(), TestAuthority::new());
    // The client trusts the server but presents a certificate from another authority.
    let client = TlsSettings { trust_store: Some(made.trust()), ..foreign.client() };
    for client_auth in [ClientAuth::Want, ClientAuth::Need] {
        let server = TlsSettings { client_auth, ..made.server() };
        // Both authorities have the same name, so the signature decides.
        refused(connect(&server, &client, "zk1.example.com"), Side::Server, "invalid signature");
    }
    let server = TlsSettings { client_auth: ClientAuth::None, ..made.server() };
    assert!(connect(&server, &client, "zk1.example.com").unwrap().server.peer_certificates().is_none());
}

#[test]
fn a_server_of_a_foreign_authority_is_refused() {
    let (made, foreign) = (TestAuthority::new(), TestAuthority::new());
    refused(connect(&foreign.server(), &made.client(), "zk1.example.com"), Side::Client, "invalid signature");
}

#[test]
fn a_clients_certificate_is_none_for_a_server() {
    let made = TestAuthority::new();
    let server = settings(
        &made.keys("other.pem", &made.authority.client("zk1.example.com", DAY).unwrap()),
        &made.trust(),
    );
    refused(connect(&server, &made.client(), "zk1.example.com"), Side::Client, "not meant for a server");
}

#[test]
fn a_session_is_resumed_with_the_clients_certificate_until_the_configuration_changes() {
    let made = TestAuthority::new();
    let settings = made.server();
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let (old, new) = (settings.server().unwrap().config, settings.server().unwrap().config);
        let client = TlsSettings { protocols: vec![protocol.to_owned()], ..made.client() };
        let client = client.client().unwrap().config;
        for (server, kind) in
            [(&old, HandshakeKind::Full), (&old, HandshakeKind::Resumed), (&new, HandshakeKind::Full)]
        {
            let connected = handshake(server, &client, "zk1.example.com").unwrap();
            assert_eq!(connected.server.handshake_kind(), Some(kind), "{protocol}");
            assert_eq!(connected.server.peer_certificates().unwrap().len(), 1);
        }
    }
}

#[test]
fn a_session_is_not_resumed_after_a_certificate_has_expired() {
    let (made, name) = (TestAuthority::new(), "zk1.example.com");
    let (server, client, lifetime) = (made.server(), made.client(), std::time::Duration::from_secs(4));
    let brief = |file, issued| crate::common::settings(&made.keys(file, &issued), &made.trust());
    let brief_server =
        brief("brief-server.pem", made.authority.server(&[name.to_owned()], lifetime).unwrap());
    let brief_client = brief("brief-client.pem", made.authority.client("app", lifetime).unwrap());
    let mut sessions = Vec::new();
    for (server, client, side) in
        [(&server, &brief_client, Side::Server), (&brief_server, &client, Side::Client)]
    {
        for (protocol, has_tickets) in [("TLSv1.3", true), ("TLSv1.2", true), ("TLSv1.2", false)] {
            let server = server.server().unwrap().config;
            let client = TlsSettings { protocols: vec![protocol.to_owned()], ..client.clone() };
            let mut client = (*client.client().unwrap().config).clone();
            if !has_tickets {
                let by_id = ostler_tls::rustls::client::Tls12Resumption::SessionIdOnly;
                client.resumption = client.resumption.tls12_resumption(by_id);
            }
            let client = std::sync::Arc::new(client);
            for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
                assert_eq!(handshake(&server, &client, name).unwrap().server.handshake_kind(), Some(kind));
            }
            sessions.push((server, client, side));
        }
    }

    // The client's certificate was issued last, so it expires last.
    while connect(&server, &brief_client, name).is_ok() {
        std::thread::sleep(std::time::Duration::from_millis(100));
    }

    for (server, client, side) in sessions {
        refused(handshake(&server, &client, name), side, "expired");
    }
}

#[test]
fn plain_text_on_the_tls_port_is_detected() {
    let server = TestAuthority::new().server().server().unwrap().config;
    // A four-letter word, and the beginning of a ZooKeeper client's connect request.
    for said in [&b"ruok"[..], b"\0\0\0\x2d\0\0\0\0\0\0\0\0"] {
        let mut connection = ServerConnection::new(server.clone()).unwrap();
        let error = [said, b"\0\0\0\0\0\0\0\0"].concat();
        connection.read_tls(&mut &error[..]).unwrap();
        let error = connection.process_new_packets().unwrap_err();
        assert!(explain(&error, Side::Server, "trust.pem").contains("sent plaintext"), "{error}");
    }
}

/// The log of either side is enough to find the mistake.
#[test]
fn both_sides_report_the_cause() {
    let (made, foreign) = (TestAuthority::new(), TestAuthority::new());
    let nobody = TlsSettings { key_store: None, ..made.client() };
    let stranger = TlsSettings { trust_store: Some(made.trust()), ..foreign.client() };
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let only = |settings: &TlsSettings, protocol: &str| TlsSettings {
            protocols: vec![protocol.to_owned()],
            ..settings.clone()
        };
        let other_protocol = if protocol == "TLSv1.2" { "TLSv1.3" } else { "TLSv1.2" };
        for (server, client, reason, peer_reason) in [
            (made.server(), &nobody, "the client sent no certificate", "the server requires a certificate"),
            (made.server(), &stranger, "invalid signature", "the server does not accept this client's"),
            (
                foreign.server(),
                &made.client(),
                "invalid signature",
                "the client does not accept this server's",
            ),
            (
                only(&made.server(), other_protocol),
                &made.client(),
                "TLSv1.2 or TLSv1.3 must be enabled on both",
                "the server accepts no protocol that this side offers",
            ),
        ] {
            let refused = connect(&server, &only(client, protocol), "zk1.example.com").unwrap_err();
            assert!(refused.reason().contains(reason), "{}", refused.reason());
            assert!(refused.peer_reason().contains(peer_reason), "{}", refused.peer_reason());
        }
    }
}

#[test]
fn cipher_suites_of_another_protocol_are_a_mistake() {
    let made = TestAuthority::new();
    let settings = TlsSettings {
        protocols: vec!["TLSv1.3".to_owned()],
        cipher_suites: vec!["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".to_owned()],
        ..made.server()
    };
    for error in [settings.server().unwrap_err(), settings.client().unwrap_err()] {
        assert!(error.to_string().contains("none of the cipher suites set belongs to"), "{error}");
    }
}

/// Java and OpenSSL send a key for X25519 and know P-384 besides.
#[test]
#[expect(deprecated)]
fn other_clients_need_no_second_round_trip() {
    let made = TestAuthority::new();
    let server = TlsSettings { client_auth: ClientAuth::None, ..made.server() };
    let provider = ring::default_provider();
    let provider = CryptoProvider { kx_groups: vec![X25519, SECP256R1, SECP384R1], ..provider };
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(made.authority.trust_pem().as_bytes()).unwrap()).unwrap();
    let client = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connected =
        handshake(&server.server().unwrap().config, &Arc::new(client), "zk1.example.com").unwrap();
    assert_eq!(connected.server.handshake_kind(), Some(HandshakeKind::Full));
}

#[test]
fn a_recorded_hello_is_answered_as_its_sender_would_be() {
    let made = TestAuthority::new();
    let stores = |settings: &TlsSettings| ostler_tls::Stores::read(settings, true).unwrap();
    let kinds = [&[][..], &["TLSv1.2"], &["TLSv1.3"]]
        .map(|names| Vec::from_iter(names.iter().map(ToString::to_string)));
    for protocols in &kinds {
        let server = TlsSettings { protocols: protocols.clone(), ..made.server() };
        let loaded = stores(&server);
        for protocols in &kinds {
            let client = TlsSettings { protocols: protocols.clone(), ..made.client() };
            assert_eq!(
                loaded.answers(stores(&client).hello()),
                connect(&server, &client, "zk1.example.com").is_ok()
            );
        }
    }
}

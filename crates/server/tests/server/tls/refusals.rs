//! Tests that invalid input is refused promptly without affecting other clients.

use std::io::{Read, Write};

use ostler_tls::Authority;
use ostler_wire::Request;

use super::support::{Client, Secured, client, encrypted, tcp};

#[test]
fn invalid_clients_are_refused() {
    let secured = Secured::start("");
    let mut innocent = Client::open(encrypted(secured.address(), &secured.client("app")));
    let trust = secured.files.path().join("trust.pem");
    let stranger = Authority::new("Another authority", std::time::Duration::from_secs(3_600)).unwrap();
    for config in [client(&stranger, Some("app"), &trust), secured.anonymous()] {
        let mut stream = encrypted(secured.address(), &config);
        // Depending on the TLS version, the client may finish its handshake before it receives the alert.
        let _ = stream.write_all(b"ruok");
        let error = stream.read(&mut [0; 4]).unwrap_err().to_string();
        assert!(error.contains("received fatal alert"), "{error}");
    }
    assert_eq!(secured.figure("auth_failed_count"), 2);

    // Plaintext on the TLS port, and the reverse.
    for bytes in [&b"ruok"[..], b"\0\0\0\x2d\0\0\0\0", b"GET / HTTP/1.1\r\n\r\n"] {
        let mut stream = tcp(secured.address());
        stream.write_all(bytes).unwrap();
        assert!(!matches!(stream.read(&mut [0; 4]), Ok(1..)), "{bytes:?}");
    }
    let mut stream = encrypted(secured.server.address(), &secured.client("app"));
    assert!(stream.write_all(b"ruok").and_then(|()| stream.read_exact(&mut [0; 4])).is_err());
    assert_eq!(secured.figure("unsuccessful_handshake"), 5);

    // Half a handshake.
    let mut stream = tcp(secured.address());
    stream.write_all(b"\x16\x03\x01\x02\x00\x01").unwrap();
    secured.await_figure("outstanding_tls_handshake", 1);
    drop(stream);
    secured.await_figure("outstanding_tls_handshake", 0);
    assert_eq!(innocent.ask(&Request::Exists { path: "/".into(), watch: false }).0, 0);
}

#[test]
fn a_stalled_handshake_times_out() {
    let secured = Secured::start("nio.sessionlessCnxnTimeout=200\n");
    let mut stream = tcp(secured.address());
    assert!(!matches!(stream.read(&mut [0; 1]), Ok(1..)));
    assert_eq!(secured.figure("unsuccessful_handshake"), 1);
    assert_eq!(secured.figure("outstanding_tls_handshake"), 0);
}

//! Tests data transfer and shutdown on TLS connections.

use std::io::{Read, Write};
use std::net::Shutdown;

use ostler_types::ErrorCode;
use ostler_wire::{OpCode, Request, Response};

use super::identities::create;
use super::support::{Client, Secured, encrypted};

#[test]
fn large_values_and_many_requests_go_through_whole() {
    let secured = Secured::start("");
    let mut client = Client::open(encrypted(secured.address(), &secured.client("app")));
    let data: Vec<u8> = (0..1_000_000_u32).map(|at| (at % 251) as u8).collect();
    assert_eq!(client.ask(&create("/a", &data, "world", "anyone")).0, 0);
    let read = Request::GetData { path: "/a".into(), watch: false };
    // More than the socket's buffers hold: the server has to wait for this client.
    for _ in 0..20 {
        client.send(&read);
    }
    for _ in 0..20 {
        let (error, body) = client.receive();
        assert_eq!(error, 0);
        let Ok(Response::DataAndStat { data: received, .. }) = Response::decode(OpCode::GetData, &body)
        else {
            panic!("no data")
        };
        assert!(received.unwrap_or_default() == data);
    }
    for _ in 0..5_000 {
        client.send(&Request::Exists { path: "/none".into(), watch: false });
    }
    for _ in 0..5_000 {
        assert_eq!(client.receive().0, ErrorCode::NoNode as i32);
    }
}

#[test]
fn both_sides_send_close_notify() {
    let secured = Secured::start("");
    let mut client = Client::open(encrypted(secured.address(), &secured.client("app")));
    assert_eq!(client.ask(&Request::CloseSession).0, 0);
    // rustls reports a close without close_notify as an error.
    assert_eq!(client.stream.read(&mut [0; 1]).unwrap(), 0);

    let mut stream = encrypted(secured.address(), &secured.client("app"));
    stream.write_all(b"ruok").unwrap();
    stream.conn.send_close_notify();
    stream.flush().unwrap();
    stream.sock.shutdown(Shutdown::Write).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "imok");
}

#[test]
fn a_session_resumes_on_another_port() {
    let secured = Secured::start("");
    let mut plain = Client::open(super::support::tcp(secured.server.address()));
    assert_eq!(plain.ask(&create("/e", b"", "world", "anyone")).0, 0);
    let mut moved = plain.moves_to(encrypted(secured.address(), &secured.client("app")));
    assert_eq!(moved.session, plain.session);
    assert_eq!(moved.ask(&Request::Exists { path: "/e".into(), watch: false }).0, 0);
    // A second TLS connection resumes the first one's TLS session.
    let config = secured.client("app");
    for is_first in [true, false] {
        let mut client = Client::open(encrypted(secured.address(), &config));
        assert_eq!(client.ask(&Request::Exists { path: "/e".into(), watch: false }).0, 0);
        let kind = client.stream.conn.handshake_kind();
        assert_eq!(kind == Some(ostler_tls::rustls::HandshakeKind::Resumed), !is_first, "{kind:?}");
    }
}

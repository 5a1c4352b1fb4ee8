//! The encrypted transport against a plain rustls server on this machine.
#![cfg(feature = "tls")]

use std::io::{ErrorKind, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use ostler_client::connection::ask;
use ostler_client::tls::{StoreFile, Tls, TlsSettings};
use ostler_client::{AttemptError, ServerAddress, Stream, Transport};
use ostler_tls::rustls::{ServerConnection, StreamOwned};
use ostler_tls::{Authority, ClientAuth};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

fn trusting(file: &Path) -> Tls {
    Tls::new(&TlsSettings { trust_store: Some(StoreFile::new(file)), ..TlsSettings::default() }).unwrap()
}

/// Starts an echo server with a certificate for `name`. Returns its address and a matching trust store.
fn echo(directory: &Path, name: &str) -> (ServerAddress, std::path::PathBuf) {
    serve(directory, name, YEAR, ClientAuth::None)
}

/// Starts an echo server with the given certificate lifetime and client authentication.
fn serve(
    directory: &Path,
    name: &str,
    lifetime: Duration,
    client_auth: ClientAuth,
) -> (ServerAddress, std::path::PathBuf) {
    let authority = Authority::new("Test", YEAR).unwrap();
    let (keys, trust) = (directory.join("server.pem"), directory.join("trust.pem"));
    std::fs::write(&keys, authority.server(&[name.to_owned()], lifetime).unwrap().pem().reveal()).unwrap();
    std::fs::write(&trust, authority.trust_pem()).unwrap();
    let settings = TlsSettings {
        key_store: Some(StoreFile::new(&keys)),
        trust_store: Some(StoreFile::new(&trust)),
        client_auth,
        ..TlsSettings::default()
    };
    let config = settings.server().unwrap().config;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("localhost:{}", listener.local_addr().unwrap().port()).parse().unwrap();
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            let session = ServerConnection::new(config.clone()).unwrap();
            let mut stream = StreamOwned::new(session, socket.unwrap());
            let mut buffer = vec![0; 100_000];
            while let Ok(count @ 1..) = stream.read(&mut buffer) {
                if stream.write_all(&buffer[..count]).is_err() {
                    break;
                }
            }
        }
    });
    (address, trust)
}

async fn wait(stream: &dyn Stream, wants_to_write: bool) {
    std::future::poll_fn(|context| stream.poll_ready(context, wants_to_write)).await;
}

#[tokio::test]
async fn all_bytes_arrive_in_their_order_and_none_stays_behind() {
    let directory = tempfile::tempdir().unwrap();
    let (server, trust) = echo(directory.path(), "localhost");
    let stream = trusting(&trust).connect(&server).await.unwrap();

    let sent: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 251) as u8).collect();
    let (mut unsent, mut received) = (&sent[..], Vec::new());
    while received.len() < sent.len() {
        wait(&*stream, !unsent.is_empty()).await;
        if !unsent.is_empty() {
            match stream.try_write(&unsent[..unsent.len().min(70_000)]) {
                Ok(count) => unsent = &unsent[count..],
                Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}"),
            }
        }
        received.reserve(1_000);
        match stream.try_read(&mut received) {
            Ok(count) => assert!(count > 0, "the server has not closed"),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}"),
        }
    }
    assert!(received == sent);
}

#[tokio::test]
async fn a_server_with_another_name_or_from_another_authority_is_refused_with_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let (server, trust) = echo(directory.path(), "zk1.example.com");
    let refusal = |error: AttemptError| error.to_string();

    let named = trusting(&trust).connect(&server).await.map(drop).map_err(refusal).unwrap_err();
    assert!(named.contains("zk1.example.com") && named.contains("localhost"), "{named}");

    let other = directory.path().join("other.pem");
    std::fs::write(&other, Authority::new("Other", YEAR).unwrap().trust_pem()).unwrap();
    let unknown = trusting(&other).connect(&server).await.map(drop).map_err(refusal).unwrap_err();
    assert!(unknown.contains("other.pem"), "{unknown}");
}

#[tokio::test]
async fn a_plain_port_is_named_as_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let (_, trust) = echo(directory.path(), "localhost");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let plain: ServerAddress =
        format!("localhost:{}", listener.local_addr().unwrap().port()).parse().unwrap();
    std::thread::spawn(move || listener.accept().map(drop));
    let error = trusting(&trust).connect(&plain).await.map(drop).unwrap_err().to_string();
    assert!(error.contains("plain port"), "{error}");
}

#[tokio::test]
async fn an_expired_certificate_is_refused_with_its_date() {
    let directory = tempfile::tempdir().unwrap();
    let (server, trust) = serve(directory.path(), "localhost", Duration::ZERO, ClientAuth::None);
    let tls = trusting(&trust);
    // The certificate is valid until the end of this second.
    let error = loop {
        match tls.connect(&server).await {
            Ok(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            Err(error) => break error.to_string(),
        }
    };
    assert!(error.contains("the server's certificate expired on 2"), "{error}");
}

#[tokio::test]
async fn a_missing_client_certificate_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let (server, trust) = serve(directory.path(), "localhost", YEAR, ClientAuth::Need);
    // The server validates the certificate after the client's part of the handshake.
    let refused = async {
        let stream = trusting(&trust).connect(&server).await.map_err(|error| error.to_string())?;
        ask(&*stream, b"ruok", 100).await.map_err(|error| error.to_string())
    };
    let error = refused.await.unwrap_err();
    assert!(error.contains("requires a certificate, and none was sent; set a key store"), "{error}");
}

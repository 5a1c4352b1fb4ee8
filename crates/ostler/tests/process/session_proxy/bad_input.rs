//! Misbehaving clients, unsuitable servers and wrong arguments.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use ostler_client::connection::raw::RawConnection;
use ostler_testkit::ports::Ports;
use ostler_types::{SessionId, Xid, Zxid};
use ostler_wire::{ConnectRequest, ConnectResponse, ReplyWriter, Request};

use super::{SessionProxy, create};
use crate::server::{Server, block_on, run, text, wait_for};

/// Sends bytes, closes the output, and returns the response.
fn ask(address: SocketAddr, request: &[u8]) -> String {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), Vec::new());
    stream.write_all(request).unwrap();
    // The peer may have reset the connection.
    let _ = stream.shutdown(std::net::Shutdown::Write).and_then(|()| stream.read_to_end(&mut response));
    String::from_utf8_lossy(&response).into_owned()
}

pub async fn open_session(connection: &mut RawConnection) {
    let request = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 40_000,
        session: SessionId::NONE,
        password: Some(&[0; 16]),
        read_only: None,
    };
    connection.send_connect(&request).await.unwrap();
    assert_eq!(connection.read_frame().await.unwrap().unwrap().len(), 36, "no flag and no extension");
}

#[test]
fn words_pass_through_and_garbage_and_floods_harm_only_their_sender() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "");
    let proxy = SessionProxy::ready(&[server.address], &[]);
    let address = proxy.process.address;
    assert_eq!(ask(address, b"ruok"), "imok");
    assert_eq!(ask(address, b"GET / HTTP/1.1\r\n\r\n"), "");
    wait_for("the counts", || (proxy.closes("answered"), proxy.closes("bad_request")) == (1, 1));
    block_on(async {
        let (client, _) = proxy.connect().await;
        create(&client, "/a").await;
        client.set_data("/a", &[0; 100_000], -1).await.unwrap();
        let mut flood = RawConnection::connect(address).await.unwrap();
        open_session(&mut flood).await;
        let mut requests = Vec::new();
        (1..2_000).for_each(|xid| {
            Request::GetData { path: "/a".into(), watch: false }.encode(Xid(xid), &mut requests)
        });
        // The flood reads nothing, and ends when all socket buffers are full.
        let stalled = std::time::Duration::from_millis(300);
        while tokio::time::timeout(stalled, flood.send(&requests)).await.is_ok_and(|sent| sent.is_ok()) {}
        client.exists("/a", false).await.unwrap();
        assert!(proxy.metric("memory_bytes") < 24 << 20);
    });
}

/// Like ClickHouse Keeper, the server accepts only handshakes of the standard length. It answers one request, and fails.
#[test]
fn a_server_without_the_extension_gets_a_plain_relay() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = SessionProxy::start([listener.local_addr().unwrap()], &[]);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (mut input, mut output) = ([0; 49], Vec::new());
            if stream.read_exact(&mut input[..4]).is_ok()
                && input[3] == 45
                && stream.read_exact(&mut input[4..]).is_ok()
            {
                ConnectResponse {
                    timeout_ms: 40_000,
                    session: SessionId(7),
                    ..ConnectResponse::expired(Some(false))
                }
                .encode(&mut output);
                stream.write_all(&std::mem::take(&mut output)).unwrap();
                stream.read_exact(&mut input[..12]).unwrap();
                ReplyWriter::begin(&mut output, Xid(input[7].into()), Zxid(1), None);
                stream.write_all(&output).unwrap();
            }
        }
    });
    block_on(async {
        let mut client = RawConnection::connect(proxy.process.address).await.unwrap();
        open_session(&mut client).await;
        client.send_request(Xid(42), 107, b"").await.unwrap();
        assert_eq!(client.read_reply().await.unwrap().unwrap().0.xid, Xid(42));
        assert!(matches!(client.read_frame().await, Ok(None)));
    });
    proxy.process.wait_for_log("relaying a session that cannot move");
    wait_for("the count", || proxy.closes("plain_relay") == 1);
}

#[test]
fn a_server_of_another_ensemble_gets_no_sessions() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [first, second] = dirs.each_ref().map(|dir| Server::start(dir.path(), ""));
    let proxy = SessionProxy::start([first.address, second.address], &[]);
    proxy.process.wait_for_log("belongs to another ensemble");
    block_on(async {
        create(&first.client().await, "/first").await;
        for _ in 0..8 {
            assert!(proxy.connect().await.0.exists("/first", false).await.unwrap().is_some());
        }
    });
}

#[test]
fn wrong_arguments_are_explained() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let free = Ports::reserve(1).unwrap();
    let own = format!("127.0.0.1:{}", free[0]);
    for (arguments, status, message) in [
        (&["127.0.0.1:1/app"][..], 2, "add it to the application's connection string"),
        (&["127.0.0.1:x"], 2, "not a valid server address"),
        (&["--listen", &taken, "127.0.0.1:1"], 1, "choose another port with --listen"),
        (&["--listen", &own, &own], 2, "the proxy's own address"),
    ] {
        let output = run(&[&["proxy"], arguments].concat());
        assert!(
            output.status.code() == Some(status) && text(&output.stderr).contains(message),
            "{}",
            text(&output.stderr)
        );
    }
}

//! A reload keeps the clients, and so does a failed one.
#![cfg(target_os = "linux")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use ostler_testkit::skip::skip;
use ostler_types::{Acl, CreateMode, EventType, Perms, SessionId};
use ostler_wire::{ConnectRequest, ConnectResponse};
use rustix::process::Signal;

use super::{SessionProxy, create, three_servers};
use crate::local_socket::as_stranger;
use crate::relay::Relay;
use crate::server::{Server, block_on, command, run, text, wait_for};

const OSTLER: &str = env!("CARGO_BIN_EXE_ostler");

/// Runs `ostler proxy --reload` as `command`. Returns its error message if it fails.
pub(super) fn try_reload(
    proxy: &SessionProxy,
    mut command: Command,
    arguments: &[&str],
) -> Result<(), String> {
    command.args(["proxy", "--reload", &proxy.process.pid().to_string()]).args(arguments);
    loop {
        let output = command.output().unwrap();
        match text(&output.stderr) {
            _ if output.status.success() => return Ok(()),
            // The proxy rightly gives up if the machine is too busy.
            error if error.contains("did not respond in time") => {}
            error => return Err(error),
        }
    }
}

pub(super) fn reload(proxy: &SessionProxy) {
    try_reload(proxy, command(), &[]).unwrap();
}

/// Starts a proxy by a symbolic link, whose path is returned too.
fn installed(dir: &Path, server: SocketAddr) -> (SessionProxy, PathBuf) {
    let program = dir.join("ostler");
    std::os::unix::fs::symlink(OSTLER, &program).unwrap();
    let mut command = Command::new(&program);
    command.env_clear().stdin(Stdio::piped());
    (SessionProxy::start_as(command, [server], &["--stop-on-eof"]), program)
}

/// Another process writes the file, because a child of another test could inherit it while it is open, which prevents its execution.
fn install_script(program: &Path, script: &str) {
    let install = r#"rm -f "$0" && printf '#!/bin/sh\n%s\n' "$1" > "$0" && chmod +x "$0""#;
    assert!(Command::new("sh").args(["-c", install]).arg(program).arg(script).status().unwrap().success());
}

#[test]
fn sighup_runs_the_upgraded_program_with_the_requests_watches_and_identities() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "");
    let link = Relay::start(server.address);
    let (proxy, program) = installed(dir.path(), link.address);
    install_script(&program, &format!("echo upgraded >&2; exec '{OSTLER}' \"$@\""));
    block_on(async {
        let ((client, mut events), direct) = (proxy.connect().await, server.client().await);
        client.add_auth("digest", b"ann:secret").await.unwrap();
        client.create("/own", b"", &[Acl::new(Perms::ALL, "auth", "")], CreateMode::Ephemeral).await.unwrap();
        client.exists("/watched", true).await.unwrap();
        link.discard();
        let meanwhile = async {
            while direct.exists("/in-flight", false).await.unwrap().is_none() {}
            let mut signals = 0;
            wait_for("the reload", || {
                let log = proxy.process.log();
                if signals == log.matches("did not respond in time").count() {
                    proxy.process.signal(Signal::HUP);
                    signals += 1;
                }
                log.contains("pause_ms=")
            });
            create(&direct, "/watched").await;
            link.cut();
        };
        tokio::join!(create(&client, "/in-flight"), meanwhile);
        let event = events.recv().await.unwrap();
        assert_eq!((event.kind, event.path.as_str()), (EventType::NodeCreated, "/watched"));
        client.get_data("/own", false).await.unwrap();
    });
    assert_eq!(proxy.metric("replayed_total{kind=\"write\"}"), 1);
    proxy.process.wait_for_log("upgraded");
    proxy.process.signal(Signal::TERM);
    proxy.process.wait_for_log("stopping");
}

#[test]
fn a_failed_reload_names_its_cause_and_keeps_the_clients() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "");
    let (proxy, program) = installed(dir.path(), server.address);
    let (servers, listen) = (server.address.to_string(), proxy.process.address.to_string());
    block_on(async {
        let (client, _) = proxy.connect().await;
        let fails = async |arguments: &[&str], cause: &str| {
            let error = try_reload(&proxy, command(), arguments).unwrap_err();
            assert!(error.contains(cause) && error.contains("remedy"), "{error}");
            proxy.process.wait_for_log(cause);
            client.exists("/", false).await.unwrap();
        };
        fails(&["--no-discovery"], "<SERVERS>").await;
        fails(&["--listen", &listen, "--http", &servers, &servers], "cannot listen on").await;
        let other_dir = tempfile::tempdir().unwrap();
        let foreign = Server::start(other_dir.path(), "");
        fails(&["--listen", &listen, &foreign.address.to_string()], "belongs to another ensemble").await;
        for (script, cause) in [
            (
                "echo \"error: unexpected argument '$2' found\" >&2; exit 2",
                "unexpected argument '--reload-trial'",
            ),
            ("echo ready; head -c 1 <&1 >/dev/null; kill -9 $$", "SIGKILL"),
        ] {
            install_script(&program, script);
            fails(&[], cause).await;
        }
        install_script(&program, &format!("touch -d 2001-01-01 \"$0\"; exec '{OSTLER}' \"$@\""));
        fails(&[], "replaced during the reload").await;
        std::fs::remove_file(&program).unwrap();
        fails(&[], "cannot run").await;

        std::os::unix::fs::symlink(OSTLER, &program).unwrap();
        reload(&proxy);
        client.exists("/", false).await.unwrap();
    });
    assert_eq!(proxy.metric("moves_total"), 0);
    let no_proxy = run(&["proxy", "--reload", &server.pid().to_string()]);
    assert!(text(&no_proxy.stderr).contains("is not a proxy that can reload"));
}

#[test]
fn another_user_cannot_reload_the_proxy() {
    if !rustix::process::geteuid().is_root() {
        return skip("only root can act as another user");
    }
    let proxy = SessionProxy::start([plain_server()], &[]);
    let error = as_stranger(|command| try_reload(&proxy, command, &[])).unwrap_err();
    assert!(error.contains("belongs to user 0"), "{error}");
    proxy.process.wait_for_log("user 65533 may not reload it");
}

#[test]
fn new_settings_apply_and_discovered_members_survive() {
    let (mut ensemble, addresses) = three_servers("");
    let proxy = SessionProxy::start([addresses[0]], &[]);
    proxy.wait_for_servers(3);
    let listen = proxy.process.address.to_string();
    let mut with_environment = command();
    with_environment.env("OSTLER_PROXY_SERVERS", addresses[0].to_string());
    block_on(async {
        let (client, _) = proxy.connect().await;
        ensemble.kill(1);
        let arguments =
            ["--pass-environment", "--listen", &listen, "--http", "127.0.0.1:0", "--expose-servers"];
        try_reload(&proxy, with_environment, &arguments).unwrap();
        reload(&proxy);
        let config = client.get_data("/zookeeper/config", true).await.unwrap().0.unwrap();
        assert_eq!(text(&config).matches(';').count(), 3);
        proxy.wait_for_servers(2);
        create(&proxy.connect().await.0, "/new").await;
    });
}

/// A server that grants sessions without the proxy's extension, as ZooKeeper does, and then echoes its input.
fn plain_server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serve = |mut stream: &TcpStream| {
        read_frame(stream)?;
        let mut response = Vec::new();
        let (session, password) = (SessionId(9), Some(&[7; 16][..]));
        ConnectResponse {
            protocol_version: 0,
            timeout_ms: 40_000,
            session,
            password,
            read_only: Some(false),
        }
        .encode(&mut response);
        stream.write_all(&response)?;
        std::io::copy(&mut { stream }, &mut stream)
    };
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|stream| drop(std::thread::spawn(move || serve(&stream))))
    });
    address
}

fn read_frame(mut stream: &TcpStream) -> std::io::Result<Vec<u8>> {
    let mut len = [0; 4];
    stream.read_exact(&mut len)?;
    let mut payload = vec![0; u32::from_be_bytes(len).min(1 << 10) as usize];
    stream.read_exact(&mut payload).map(|()| payload)
}

#[test]
fn a_session_that_cannot_move_keeps_its_server_connection() {
    let proxy = SessionProxy::start([plain_server()], &[]);
    let (mut client, mut request) = (TcpStream::connect(proxy.process.address).unwrap(), Vec::new());
    let (last_zxid_seen, session, password) = (Default::default(), SessionId::NONE, Some(&[0; 16][..]));
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen,
        timeout_ms: 40_000,
        session,
        password,
        read_only: None,
    }
    .encode(&mut request);
    client.write_all(&request).unwrap();
    read_frame(&client).unwrap();
    client.write_all(b"\0\0\0\x04ec").unwrap();
    reload(&proxy);
    client.write_all(b"ho").unwrap();
    assert_eq!(read_frame(&client).unwrap(), b"echo");
}

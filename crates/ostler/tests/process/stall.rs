//! A process that is paused for longer than any session timeout, and log output that is never read.

use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;
use std::time::Duration;

use ostler_client::connection::{Client, ConnectOptions, Session};
use ostler_types::{CreateMode, open_acl};
use ostler_wire::Request;
use rustix::process::{Pid, Signal, kill_process};

use crate::server::{Server, block_on, command, write_config};

/// Timeout of the sessions that must survive the pause.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Runs all tasks concurrently.
async fn all<T: Send + 'static>(tasks: impl Iterator<Item: Future<Output = T> + Send + 'static>) -> Vec<T> {
    let running: Vec<_> = tasks.map(tokio::spawn).collect();
    let mut done = Vec::new();
    for task in running {
        done.push(task.await.unwrap());
    }
    done
}

#[test]
fn a_paused_server_expires_no_waiting_session() {
    let dir = tempfile::tempdir().unwrap();
    block_on(async {
        let server = Server::start(dir.path(), "tickTime=500");
        // These clients send no heartbeats by themselves. All of them send their requests at once, so that none is
        // silent for long while it waits for the others.
        let connect = |resume: Option<Session>| {
            let (address, keep_alive) = (server.address, false);
            let options =
                ConnectOptions { session_timeout: TIMEOUT, keep_alive, resume, ..ConnectOptions::default() };
            async move { Client::connect(address, &options).await.unwrap().0 }
        };
        let mut clients = all((0..20).map(|i| {
            let client = connect(None);
            async move {
                let client = client.await;
                client.create(&format!("/e{i}"), b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
                client
            }
        }))
        .await;
        for round in 0..2 {
            let heard = clients.clone();
            all(heard.into_iter().map(|client| async move { client.ping().await.unwrap() })).await;
            server.signal(Signal::STOP);
            // Half of the clients send a request during the pause, and half drop their connections.
            let mut pending = vec![];
            for client in &clients[..10] {
                pending.push(client.start(&Request::Ping).await);
            }
            for client in &clients[10..] {
                client.disconnect().await;
            }
            // Let time pass while the server is paused.
            tokio::time::sleep(2 * TIMEOUT + TIMEOUT / 2).await;
            server.signal(Signal::CONT);
            let back = all(clients[10..].iter().map(|client| connect(Some(client.session().clone())))).await;
            clients.splice(10.., back);
            for reply in pending {
                reply.await.unwrap();
            }
            for (i, client) in clients.iter().enumerate() {
                let there = client.exists(&format!("/e{i}"), false).await.unwrap();
                assert!(there.is_some(), "session {i} expired in round {round}");
            }
        }
        let log = server.stop();
        assert!(log.matches("this server stalled").count() >= 2, "{log}");
    });
}

#[test]
fn unread_log_output_blocks_no_client() {
    let dir = tempfile::tempdir().unwrap();
    let config = write_config(dir.path(), "");
    let mut child = command()
        .args(["serve", "--log-level", "debug"])
        .arg(config)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut greeting = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut greeting).unwrap();
    let address: std::net::SocketAddr = greeting.trim().rsplit(' ').next().unwrap().parse().unwrap();
    // Several times what a pipe holds.
    const SESSIONS: usize = 1_500;
    block_on(async {
        for _ in 0..SESSIONS {
            let options = ConnectOptions::default();
            let (client, _) = Client::connect(address, &options).await.unwrap();
            client.close().await.unwrap();
        }
    });
    // No output is lost once the pipe is read.
    let mut stderr = child.stderr.take().unwrap();
    let reader = std::thread::spawn(move || {
        let mut log = String::new();
        stderr.read_to_string(&mut log).unwrap();
        log
    });
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
    let log = reader.join().unwrap();
    assert!(log.len() > 3 * (64 << 10), "only {} bytes: no pipe was full", log.len());
    assert_eq!(log.matches(" connection closed ").count(), SESSIONS);
    assert!(log.trim_end().ends_with("stopped"), "{log}");
}

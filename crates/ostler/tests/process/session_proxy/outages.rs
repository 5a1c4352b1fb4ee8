//! Servers are killed, stopped, frozen and removed under a session with requests in flight.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use ostler_client::connection::{Client, ConnectOptions, Event};
use ostler_types::{AddWatchMode, CreateMode, EventType, open_acl};
use ostler_wire::{Request, Response};
use rustix::process::Signal;
use tokio::sync::mpsc::UnboundedReceiver;

use super::{SessionProxy, create, server_of, three_servers};
use crate::server::{Server, block_on, until, wait_for};

/// Pipelines `get; set` on one znode until `is_done`. Only one order of replies and events is possible.
async fn count(
    client: &Client,
    mut events: UnboundedReceiver<Event>,
    version: &AtomicI32,
    is_done: &AtomicBool,
) {
    let get = Request::GetData { path: "/app/counter".into(), watch: false };
    let set = Request::SetData { path: "/app/counter".into(), data: Some(b"x"), version: -1 };
    let mut in_flight = VecDeque::new();
    loop {
        while in_flight.len() < 32 && !is_done.load(Ordering::Relaxed) {
            in_flight.push_back((client.start(&get).await, client.start(&set).await));
        }
        let Some((read, write)) = in_flight.pop_front() else { break };
        let (read, write, event) = (read.await.unwrap(), write.await.unwrap(), events.recv().await.unwrap());
        let (Response::DataAndStat { stat: before, .. }, Response::Stat { stat: after }) =
            (read.response, write.response)
        else {
            panic!("unexpected replies");
        };
        let expected = version.fetch_add(1, Ordering::Relaxed);
        assert_eq!((before.version, after.version), (expected, expected + 1));
        assert_eq!((event.kind, event.zxid), (EventType::NodeDataChanged, write.zxid));
        assert!(read.arrival < event.arrival && event.arrival < write.arrival);
    }
    assert!(events.is_empty());
}

/// Runs `faults` beside [`count`]. Its second argument waits for further progress of the client.
fn under_load(proxy: &SessionProxy, faults: impl FnOnce(&Client, &dyn Fn())) {
    let (version, is_done) = (Arc::new(AtomicI32::new(0)), Arc::new(AtomicBool::new(false)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (client, events) = runtime.block_on(async {
        let (client, events) = proxy.connect().await;
        create(&client, "/app").await;
        client.create("/app/counter", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        client.add_watch("/app", AddWatchMode::PersistentRecursive).await.unwrap();
        (client, events)
    });
    let load = std::thread::spawn({
        let (client, version, is_done) = (client.clone(), version.clone(), is_done.clone());
        move || runtime.block_on(count(&client, events, &version, &is_done))
    });
    let progress = || {
        let target = version.load(Ordering::Relaxed) + 100;
        wait_for("the client's progress", || {
            assert!(!load.is_finished(), "the client has failed");
            version.load(Ordering::Relaxed) > target
        });
    };
    progress();
    faults(&client, &progress);
    is_done.store(true, Ordering::Relaxed);
    load.join().unwrap();
}

#[test]
fn a_client_does_not_notice_that_its_server_is_killed_stopped_or_frozen() {
    let (mut ensemble, addresses) = three_servers("");
    let proxy = SessionProxy::ready(&addresses, &["--no-rebalance"]);
    under_load(&proxy, |client, progress| {
        for signal in [Signal::KILL, Signal::TERM, Signal::STOP, Signal::KILL] {
            let id = server_of(client, &ensemble, &[1, 2, 3]);
            match signal {
                Signal::KILL => ensemble.kill(id),
                Signal::TERM => ensemble.stop(id),
                _ => ensemble.signal(id, signal),
            }
            progress();
            match signal {
                Signal::STOP => ensemble.signal(id, Signal::CONT),
                _ => ensemble.start(id),
            }
            ensemble.wait_for_mode(id, &["leader", "follower"]);
            proxy.wait_for_servers(3);
            progress();
        }
    });
    for reason in ["connection_lost", "server_stopped", "server_silent"] {
        assert!(proxy.metric(&format!("moves_total{{reason=\"{reason}\"}}")) > 0, "{reason}");
    }
}

#[test]
fn a_session_follows_the_members_after_the_only_listed_server_is_removed() {
    let (mut ensemble, addresses) = three_servers("");
    let proxy = SessionProxy::start([addresses[0]], &["--no-rebalance"]);
    proxy.wait_for_servers(3);
    under_load(&proxy, |client, progress| {
        let id = server_of(client, &ensemble, &[1, 2, 3]);
        let other = if id == 2 { 3 } else { 2 };
        ensemble.reconfig(other, &["--remove", &id.to_string()]).unwrap();
        wait_for("the move", || proxy.metric("moves_total") > 0);
        progress();
        ensemble.kill(id);
        progress();
    });
}

#[test]
fn sessions_return_to_a_restarted_server() {
    let (mut ensemble, addresses) = three_servers("");
    ensemble.stop(3);
    let proxy = SessionProxy::start(addresses, &[]);
    proxy.wait_for_servers(2);
    block_on(async {
        let mut clients = Vec::new();
        for _ in 0..18 {
            clients.push(proxy.connect().await.0);
        }
        ensemble.start(3);
        until("three sessions on the restarted server", async || {
            for client in &clients {
                client.exists("/", false).await.unwrap();
            }
            ensemble.word(3, "cons").matches("sid=").count() >= 3
        })
        .await;
    });
    assert!(proxy.metric("moves_total{reason=\"rebalanced\"}") >= 2);
}

#[test]
fn a_client_is_disconnected_when_no_server_is_left() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "");
    let proxy = SessionProxy::ready(&[server.address], &[]);
    assert_eq!(proxy.get("/readyz").status, 200);
    block_on(async {
        // Without heartbeats the client has no timeout of its own.
        let session_timeout = Duration::from_secs(6);
        let options = ConnectOptions { session_timeout, keep_alive: false, ..ConnectOptions::default() };
        let (client, _) = Client::connect(proxy.process.address, &options).await.unwrap();
        server.kill();
        client.ended().await;
    });
    wait_for("the count", || proxy.closes("no_server") == 1);
    assert_eq!((proxy.get("/readyz").status, proxy.get("/livez").status), (503, 200));
}

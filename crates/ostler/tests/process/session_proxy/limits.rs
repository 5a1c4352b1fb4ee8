//! The proxy's memory limit, and the servers' limit on connections.

use ostler_client::connection::{Client, ConnectOptions};
use ostler_types::AddWatchMode;
use ostler_wire::Request;

use super::lossy_setup::LossySetup;
use super::{SessionProxy, create, three_servers};
use crate::server::{Server, block_on, wait_for};

#[test]
fn clients_that_need_more_memory_than_there_is_are_all_served() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "");
    let proxy = SessionProxy::ready(&[server.address], &["--max-memory", "1"]);
    block_on(async {
        let data = vec![7; 500_000];
        create(&server.client().await, "/a").await;
        let set = Request::SetData { path: "/a".into(), data: Some(&data), version: -1 };
        let (mut clients, mut replies) = (Vec::new(), Vec::new());
        for _ in 0..8 {
            let (client, _) = proxy.connect().await;
            for request in [&set, &Request::GetData { path: "/a".into(), watch: false }].repeat(3) {
                replies.push(client.start(request).await);
            }
            clients.push(client);
        }
        for reply in replies {
            reply.await.unwrap();
            assert!(proxy.metric("memory_bytes") < 1 << 20);
        }
        assert!(clients[0].get_data("/a", false).await.unwrap().0 == Some(data));
        assert_eq!(proxy.metric("closes_total"), 0);
    });
}

#[test]
fn a_client_with_too_many_watches_keeps_them_until_it_loses_its_server() {
    let LossySetup { proxy, link, .. } = &LossySetup::start("", &["--max-memory", "1"]);
    block_on(async {
        let ((small, _), (large, mut events)) = (proxy.connect().await, proxy.connect().await);
        small.add_watch("/", AddWatchMode::Persistent).await.unwrap();
        let path = |number| format!("/{number:01000}");
        for number in 0..500 {
            large.exists(&path(number), true).await.unwrap();
        }
        proxy.process.wait_for_log("raise --max-memory");
        create(&small, &path(0)).await;
        assert_eq!(events.recv().await.unwrap().path, path(0));
        link.cut();
        large.ended().await;
        small.exists("/", false).await.unwrap();
    });
    wait_for("the count", || proxy.closes("memory_limit") == 1);
}

#[test]
fn sessions_move_beyond_the_limit_on_connections_which_still_holds_for_new_ones() {
    let (mut ensemble, addresses) = three_servers("maxClientCnxns=6");
    let proxy = SessionProxy::ready(&addresses, &["--no-rebalance"]);
    block_on(async {
        let mut clients = Vec::new();
        // Two servers have no room for that many.
        while clients.len() <= 12 || proxy.closes("connection_limit") == 0 {
            clients.extend(Client::connect(proxy.process.address, &ConnectOptions::default()).await);
            assert!(clients.len() <= 18);
        }
        proxy.process.wait_for_log("raise maxClientCnxns");
        ensemble.kill(1);
        for (client, _) in &clients {
            client.sync("/").await.unwrap();
        }
    });
}

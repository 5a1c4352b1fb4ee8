//! The proxy prefers near servers, and leaves degraded ones.

use std::time::{Duration, Instant};

use ostler_client::connection::Client;

use super::lossy_link::LossyLink;
use super::{SessionProxy, server_of, three_servers};
use crate::member_servers::Ensemble;
use crate::server::{WAIT_TIMEOUT, block_on, wait_for};

/// Sends requests, because only active sessions move, until server `id` has all of them.
async fn work_until_on(id: u8, clients: &[Client], ensemble: &Ensemble) {
    let started = Instant::now();
    loop {
        for client in clients {
            client.exists("/", false).await.unwrap();
        }
        let connections = ensemble.word(id, "cons");
        if clients.iter().all(|client| connections.contains(&format!("sid={},", client.session().id))) {
            return;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "server {id} has only {connections}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn sessions_use_the_near_server_whenever_it_serves_and_is_not_degraded() {
    let (mut ensemble, addresses) = three_servers("ostler.slowRequestTime=1m");
    let links =
        [(0, 0), (1, 50)].map(|(at, ms)| LossyLink::delayed(addresses[at], Duration::from_millis(ms)));
    let proxy = SessionProxy::ready(&[links[0].address, links[1].address], &["--no-discovery"]);
    let avoided = |reason: &str| proxy.metric(&format!("avoided_servers{{reason=\"{reason}\"}}"));
    wait_for("the distances", || avoided("remote") == 1);
    proxy.process.wait_for_log("the server is remote");
    block_on(async {
        let mut clients = Vec::new();
        for _ in 0..6 {
            let (client, _) = proxy.connect().await;
            assert_eq!(server_of(&client, &ensemble, &[1, 2]), 1);
            clients.push(client);
        }
        ensemble.kill(1);
        work_until_on(2, &clients, &ensemble).await;
        ensemble.start(1);
        work_until_on(1, &clients, &ensemble).await;

        links[0].degrade();
        work_until_on(2, &clients, &ensemble).await;
        assert_eq!(server_of(&proxy.connect().await.0, &ensemble, &[1, 2]), 2);
    });
    assert_eq!((avoided("degraded"), avoided("remote")), (1, 0));
    proxy.process.wait_for_log("the server is degraded");
}

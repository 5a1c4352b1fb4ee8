//! The proxy prefers near servers, and leaves degraded ones.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ostler_client::connection::Client;
use ostler_wire::proxy::Status;

use super::{SessionProxy, server_of};
use crate::ensemble::Ensemble;
use crate::relay::{Action, Direction, Relay};
use crate::server::{block_on, until, wait_for};

/// Starts a relay that delays the server's output, and can make the server appear degraded in its status.
fn link(server: SocketAddr, delay: Duration, is_degraded: Arc<AtomicBool>) -> Relay {
    Relay::filtered(vec![server], move |_| {
        let is_degraded = is_degraded.clone();
        move |direction, frame: &mut Vec<u8>| {
            if direction == Direction::ToClient {
                if is_degraded.load(Ordering::SeqCst) {
                    mark_degraded(frame);
                }
                std::thread::sleep(delay);
            }
            Action::Forward
        }
    })
}

/// Leaves `frame` unchanged unless it is a status.
fn mark_degraded(frame: &mut Vec<u8>) {
    if let Ok((status, Some(mut details))) = Status::decode_with_details(&frame[4..]) {
        details.is_degraded = true;
        frame.clear();
        status.encode(frame);
        details.append_to(frame, 0);
    }
}

/// Sends requests, because only active sessions move, until server `id` has all of them.
pub(super) async fn work_until_on(id: u8, clients: &[Client], ensemble: &Ensemble) {
    until(&format!("all sessions on server {id}"), async || {
        for client in clients {
            client.exists("/", false).await.unwrap();
        }
        let connections = ensemble.word(id, "cons");
        let is_there = |client: &Client| connections.contains(&format!("sid={},", client.session().id));
        if clients.iter().all(is_there) { Ok(()) } else { Err(connections) }
    })
    .await;
}

#[test]
fn sessions_use_the_near_server_whenever_it_serves_and_is_not_degraded() {
    // The proxy polls only two servers, so it would take a long election after the kill for a partition.
    let mut ensemble = Ensemble::new(3);
    ensemble.form_with(&[1, 2, 3], |id| if id == 1 { "ostler.leaderPriority=0" } else { "" });
    ensemble.wait_for_mode(1, &["follower"]);
    let addresses = [1, 2].map(|id| ensemble.address(id));
    let is_degraded = Arc::new(AtomicBool::new(false));
    let links = [
        link(addresses[0], Duration::ZERO, is_degraded.clone()),
        link(addresses[1], Duration::from_millis(50), Arc::default()),
    ];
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

        is_degraded.store(true, Ordering::SeqCst);
        work_until_on(2, &clients, &ensemble).await;
        assert_eq!(server_of(&proxy.connect().await.0, &ensemble, &[1, 2]), 2);
    });
    assert_eq!((avoided("degraded"), avoided("remote")), (1, 0));
    proxy.process.wait_for_log("the server is degraded");
}

//! Writes of `ostler_client::Client` through connections that are cut anywhere, while servers are killed.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use ostler_client::{Backoff, CreateMode, Error, Options, State};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::member_servers::Ensemble;
use crate::server::block_on;

const WRITES: usize = 600;
/// Number of concurrent tasks, each of which writes sequentially.
const WRITERS: usize = 12;
/// Maximum bytes that a connection relays, in both directions together, before it is cut.
const MAX_BYTES: usize = 6_000;

/// A proxy that cuts connections between a client and the servers.
struct Proxy {
    servers: Vec<SocketAddr>,
    /// Whether connections are cut.
    is_cutting: AtomicBool,
    /// Number of connections so far.
    connections: AtomicUsize,
}

impl Proxy {
    /// Relays each new connection to a different server than the previous one.
    async fn run(self: Arc<Self>, listener: TcpListener) {
        while let Ok((client, _)) = listener.accept().await {
            let number = self.connections.fetch_add(1, Ordering::Relaxed);
            let proxy = self.clone();
            tokio::spawn(async move {
                let Ok(server) = TcpStream::connect(proxy.servers[number % proxy.servers.len()]).await else {
                    return;
                };
                // A multiplicative hash spreads the cut points without a random generator.
                let allowed = number.wrapping_mul(2_654_435_761) % MAX_BYTES;
                proxy.relay(client, server, allowed).await;
            });
        }
    }

    /// Relays exactly `allowed` bytes and then closes the connection.
    async fn relay(&self, mut client: TcpStream, mut server: TcpStream, mut allowed: usize) {
        let (mut up, mut down) = ([0; 4096], [0; 4096]);
        loop {
            let (bytes, to) = tokio::select! {
                count = client.read(&mut up) => (&up[..count.unwrap_or(0)], &mut server),
                count = server.read(&mut down) => (&down[..count.unwrap_or(0)], &mut client),
            };
            let passing =
                if self.is_cutting.load(Ordering::Relaxed) { bytes.len().min(allowed) } else { bytes.len() };
            if to.write_all(&bytes[..passing]).await.is_err() || passing < bytes.len() || bytes.is_empty() {
                return;
            }
            allowed = allowed.saturating_sub(passing);
        }
    }
}

#[test]
fn each_write_is_carried_out_once_and_answered() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    block_on(async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let proxy = Arc::new(Proxy {
            servers: (1..=3).map(|id| ensemble.address(id)).collect(),
            is_cutting: AtomicBool::new(false),
            connections: AtomicUsize::new(0),
        });
        tokio::spawn(proxy.clone().run(listener));
        let backoff = Backoff { first: Duration::from_millis(1), most: Duration::from_millis(20) };
        let options = Options::new().exactly_once(true).backoff(backoff);
        let client = options.connect(&address.to_string()).await.unwrap();
        client.create("/q", b"", CreateMode::Persistent).await.unwrap();
        proxy.is_cutting.store(true, Ordering::Relaxed);

        let written = Arc::new(AtomicUsize::new(0));
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let (client, written) = (client.clone(), written.clone());
                tokio::spawn(async move {
                    let mut created = Vec::new();
                    for number in (writer..WRITES).step_by(WRITERS) {
                        let data = number.to_string().into_bytes();
                        let path = loop {
                            match client.create("/q/n-", &data, CreateMode::PersistentSequential).await {
                                Ok(created) => break created.path,
                                // The request was lost eight times before reaching a server.
                                Err(Error::NotSent { .. }) => {}
                                Err(error) => panic!("{number}: {error}"),
                            }
                        };
                        created.push((path, data));
                        written.fetch_add(1, Ordering::Relaxed);
                    }
                    created
                })
            })
            .collect();
        // Kill the leader too. The other servers also hold the outcomes.
        while written.load(Ordering::Relaxed) < WRITES / 3 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let leader = ensemble.leader(&[1, 2, 3]);
        ensemble.kill(leader);
        while written.load(Ordering::Relaxed) < WRITES / 2 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        ensemble.start(leader);
        let mut created = Vec::new();
        for writer in writers {
            created.extend(writer.await.unwrap());
        }
        proxy.is_cutting.store(false, Ordering::Relaxed);
        client.status().wait_for(|status| status.state == State::Connected).await.unwrap();

        let (mut names, _) = client.get_children("/q").await.unwrap();
        names.sort();
        created.sort();
        let paths: Vec<String> = names.iter().map(|name| format!("/q/{name}")).collect();
        assert_eq!(
            created.iter().map(|(path, _)| path).collect::<Vec<_>>(),
            paths.iter().collect::<Vec<_>>()
        );
        for (path, data) in &created {
            assert_eq!(&client.get_data(path).await.unwrap().0, data, "{path}");
        }
        let connections = proxy.connections.load(Ordering::Relaxed);
        assert!(connections > 30, "only {connections} connections");
        client.close().await.unwrap();
    });
}

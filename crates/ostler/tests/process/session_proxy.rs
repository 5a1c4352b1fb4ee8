//! `ostler proxy`, with a client that never reconnects: any error shows that it has noticed something.

pub mod bad_input;
mod exits;
mod identities;
mod limits;
mod lossy_setup;
mod lost_replies;
mod outages;
mod placement;
mod reloads;
mod zones;

use std::net::SocketAddr;
use std::process::Command;

use ostler_client::connection::{Client, Event};
use ostler_types::{CreateMode, open_acl};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::ensemble::Ensemble;
use crate::http::{self, Response};
use crate::server::{Server, command, wait_for};

/// A proxy process.
pub struct SessionProxy {
    pub process: Server,
    http: SocketAddr,
}

impl SessionProxy {
    pub fn start(servers: impl IntoIterator<Item = SocketAddr>, options: &[&str]) -> SessionProxy {
        SessionProxy::start_as(command(), servers, options)
    }

    fn start_as(
        mut command: Command,
        servers: impl IntoIterator<Item = SocketAddr>,
        options: &[&str],
    ) -> SessionProxy {
        let servers: Vec<String> = servers.into_iter().map(|server| server.to_string()).collect();
        command
            .args(["proxy", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", &servers.join(",")])
            .args(options);
        let process = Server::spawn(&mut command);
        let url = process.startup_output.split("http://").nth(1).unwrap();
        SessionProxy { http: url.split('/').next().unwrap().parse().unwrap(), process }
    }

    /// Starts a proxy, and waits until it has found all servers.
    pub fn ready(servers: &[SocketAddr], options: &[&str]) -> SessionProxy {
        let proxy = SessionProxy::start(servers.iter().copied(), options);
        proxy.wait_for_servers(servers.len());
        proxy
    }

    pub fn wait_for_servers(&self, serving: usize) {
        wait_for("the servers of the proxy", || self.metric("servers{state=\"serving\"}") == serving as u64);
    }

    pub fn get(&self, path: &str) -> Response {
        http::get(self.http, path, "").unwrap()
    }

    /// The sum of the series whose name starts with `prefix`.
    pub fn metric(&self, prefix: &str) -> u64 {
        let text = self.get("/metrics").body;
        let series = text.lines().filter(|line| line.starts_with(&format!("ostler_proxy_{prefix}")));
        series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    pub fn closes(&self, reason: &str) -> u64 {
        self.metric(&format!("closes_total{{reason=\"{reason}\"}}"))
    }

    pub async fn connect(&self) -> (Client, UnboundedReceiver<Event>) {
        self.process.connect(40_000, None).await
    }
}

impl Drop for SessionProxy {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- proxy\n{}", self.process.log());
        }
    }
}

fn three_servers(settings: &str) -> (Ensemble, Vec<SocketAddr>) {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], settings);
    let addresses = (1..=3).map(|id| ensemble.address(id)).collect();
    (ensemble, addresses)
}

/// Returns the server among `ids` that has the client's session.
fn server_of(client: &Client, ensemble: &Ensemble, ids: &[u8]) -> u8 {
    let session = format!("sid={},", client.session().id);
    wait_for("the session's server", || {
        ids.iter().copied().find(|&id| ensemble.word(id, "cons").contains(&session))
    })
}

pub async fn create(client: &Client, path: &str) {
    client.create(path, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
}

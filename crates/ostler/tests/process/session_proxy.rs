//! `ostler proxy`, with a client that never reconnects: any error shows that it has noticed something.

mod bad_input;
mod exits;
mod identities;
mod limits;
mod lossy_link;
mod lost_replies;
mod outages;
mod placement;
mod reloads;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use ostler_client::connection::{Client, Event};
use ostler_types::{CreateMode, open_acl};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::member_servers::Ensemble;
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

    pub fn get(&self, path: &str) -> String {
        ask(self.http, format!("GET {path} HTTP/1.1\r\nHost: proxy\r\n\r\n").as_bytes())
    }

    /// The sum of the series whose name starts with `prefix`.
    pub fn metric(&self, prefix: &str) -> u64 {
        let text = self.get("/metrics");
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

/// Sends bytes, closes the output, and returns the response.
fn ask(address: SocketAddr, request: &[u8]) -> String {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), Vec::new());
    stream.write_all(request).unwrap();
    // The peer may have reset the connection.
    let _ = stream.shutdown(std::net::Shutdown::Write).and_then(|()| stream.read_to_end(&mut response));
    String::from_utf8_lossy(&response).into_owned()
}

fn three_servers(settings: &str) -> (Ensemble, Vec<SocketAddr>) {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], settings);
    let addresses = (1..=3).map(|id| ensemble.address(id)).collect();
    (ensemble, addresses)
}

/// Returns the server among `ids` that has the client's session.
fn server_of(client: &Client, ensemble: &Ensemble, ids: &[u8]) -> u8 {
    let (session, mut found) = (format!("sid={},", client.session().id), None);
    wait_for("the session's server", || {
        found = ids.iter().copied().find(|&id| ensemble.word(id, "cons").contains(&session));
        found.is_some()
    });
    found.unwrap()
}

async fn create(client: &Client, path: &str) {
    client.create(path, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
}

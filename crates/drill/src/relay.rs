//! The ports to which the application connects. Each connection is relayed to a server unchanged, until the drill closes it.

mod connection;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ostler_types::SessionId;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::Notify;

use crate::error::{DrillError, Result};
use crate::observer::Observer;

/// Interval of the checks whether closed connections have received their outstanding replies.
const DRAIN_POLL: Duration = Duration::from_millis(1);
/// Pause after a failed accept, as when the file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The indexes of a connection's port and server.
#[derive(Clone, Copy, Debug)]
struct Route {
    port: usize,
    server: usize,
}

#[derive(Debug)]
struct Link {
    /// `None` during the handshake, and for a connection without a session.
    session: Option<SessionId>,
    route: Route,
    cut: Arc<Notify>,
    /// The client is gone, and the replies to its last requests are still being recorded.
    is_draining: bool,
}

/// A session that must leave its server.
#[derive(Debug)]
struct Move {
    from: Route,
    /// Whether the next attempt on the old port is refused. Only one is, because a client may know no other port.
    refuses_port: bool,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) observer: Observer,
    /// While this is set, connections are closed at once, as by a server without a quorum.
    pub(crate) is_refusing: bool,
    /// Number of refused connections for each port.
    pub(crate) refused: Vec<u64>,
    /// An encoding that a client has used and that the relay cannot decode.
    pub(crate) unsupported: Option<&'static str>,
    links: BTreeMap<u64, Link>,
    next_link: u64,
    moves: BTreeMap<SessionId, Move>,
}

#[derive(Debug)]
struct Shared {
    servers: Vec<String>,
    state: Mutex<State>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic aborts the process")
    }
}

#[derive(Debug)]
pub(crate) struct Relay {
    pub(crate) connection_string: String,
    shared: Arc<Shared>,
}

impl Relay {
    /// Listens on `port`, or on a free port for each server.
    pub(crate) fn start(
        runtime: &Runtime,
        servers: &[String],
        port: Option<u16>,
        observer: Observer,
    ) -> Result<Relay> {
        let ports = port.map_or(vec![0; servers.len()], |port| vec![port]);
        let state = Mutex::new(State { observer, refused: vec![0; ports.len()], ..State::default() });
        let shared = Arc::new(Shared { servers: servers.to_vec(), state });
        let mut addresses = Vec::new();
        for (index, port) in ports.into_iter().enumerate() {
            let error = |source| DrillError::Listen { port, source };
            let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, port))).map_err(error)?;
            addresses.push(listener.local_addr().map_err(error)?.to_string());
            runtime.spawn(accept(listener, index, shared.clone()));
        }
        // An application with a fixed port often names `localhost`, which may resolve to ::1 first. Not every host has IPv6.
        if let Some(port) = port {
            match runtime.block_on(TcpListener::bind((Ipv6Addr::LOCALHOST, port))) {
                Ok(listener) => drop(runtime.spawn(accept(listener, 0, shared.clone()))),
                Err(source) if source.kind() == std::io::ErrorKind::AddrInUse => {
                    return Err(DrillError::Listen { port, source });
                }
                Err(_) => {}
            }
        }
        Ok(Relay { connection_string: addresses.join(","), shared })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state()
    }

    /// Closes the connection of one session, or all connections. Returns the number of sessions that had a connection, once
    /// the effects of their requests are recorded.
    pub(crate) fn disconnect(&self, only: Option<SessionId>) -> usize {
        self.cut(self.state(), only)
    }

    /// Like [`disconnect`](Self::disconnect), and routes the next connection of each session to another server.
    pub(crate) fn move_sessions(&self, only: Option<SessionId>) -> usize {
        let mut state = self.state();
        let refuses_port = state.refused.len() > 1;
        let State { links, moves, .. } = &mut *state;
        for link in links.values() {
            if let Some(session) = link.session.filter(|session| only.is_none_or(|only| only == *session)) {
                moves.insert(session, Move { from: link.route, refuses_port });
            }
        }
        self.cut(state, only)
    }

    fn cut(&self, state: MutexGuard<'_, State>, only: Option<SessionId>) -> usize {
        // A handshake in progress may be that of the selected session.
        let is_selected = |link: &Link| {
            only.is_none() || link.session == only || state.is_refusing && link.session.is_none()
        };
        let (mut waiting, mut sessions) = (Vec::new(), 0);
        for (id, link) in state.links.iter().filter(|(_, link)| is_selected(link)) {
            link.cut.notify_one();
            waiting.push(*id);
            sessions += usize::from(link.session.is_some() && !link.is_draining);
        }
        drop(state);
        while !waiting.is_empty() {
            std::thread::sleep(DRAIN_POLL);
            let state = self.state();
            waiting.retain(|id| state.links.contains_key(id));
        }
        sessions
    }
}

async fn accept(listener: TcpListener, port: usize, shared: Arc<Shared>) {
    loop {
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let mut state = shared.state();
        if state.is_refusing {
            state.refused[port] += 1;
            continue;
        }
        state.next_link += 1;
        let (id, cut) = (state.next_link, Arc::new(Notify::new()));
        let route = Route { port, server: port };
        state.links.insert(id, Link { session: None, route, cut: cut.clone(), is_draining: false });
        tokio::spawn(connection::relay(client, id, cut, shared.clone()));
    }
}

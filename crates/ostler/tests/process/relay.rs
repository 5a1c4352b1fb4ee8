//! A faulty network between clients and servers, which relays the frames of the client protocol.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    ToServer,
    ToClient,
}

/// A filter's decision about a frame.
#[derive(Clone, Copy)]
pub enum Action {
    Forward,
    /// Forwards only this many bytes, and closes the connection.
    CutAfter(usize),
}

/// Its threads run until the process ends, also while the test's runtime is blocked.
pub struct Relay {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// All connections that have reached a server, oldest first.
    connections: Vec<Weak<Connection>>,
    /// The initial value of [`Connection::discards`].
    discards: bool,
}

struct Connection {
    client: TcpStream,
    server: TcpStream,
    /// Whether the server's output is lost.
    discards: AtomicBool,
}

impl Relay {
    pub fn start(server: SocketAddr) -> Relay {
        Relay::filtered(vec![server], |_| |_, _: &mut Vec<u8>| Action::Forward)
    }

    /// Relays each connection to the next of `servers`. `new_filter` gets the number of the connection, counted from 0.
    /// The filter gets each frame with its length prefix, and may change it.
    pub fn filtered<F>(servers: Vec<SocketAddr>, new_filter: impl Fn(usize) -> F + Send + 'static) -> Relay
    where
        F: Fn(Direction, &mut Vec<u8>) -> Action + Send + Sync + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Relay { address: listener.local_addr().unwrap(), state: Arc::default() };
        let state = relay.state.clone();
        std::thread::spawn(move || {
            for (number, client) in listener.incoming().flatten().enumerate() {
                let Ok(server) = TcpStream::connect(servers[number % servers.len()]) else { continue };
                let mut state = state.lock().unwrap();
                let connection = Arc::new(Connection { client, server, discards: state.discards.into() });
                state.connections.push(Arc::downgrade(&connection));
                let filter = Arc::new(new_filter(number));
                for direction in [Direction::ToServer, Direction::ToClient] {
                    let (connection, filter) = (connection.clone(), filter.clone());
                    std::thread::spawn(move || connection.relay(direction, &*filter));
                }
            }
        });
        relay
    }

    /// Returns the number of connections that have reached a server.
    pub fn connections(&self) -> usize {
        self.state.lock().unwrap().connections.len()
    }

    /// Discards the output of the servers until the next [`cut`](Self::cut), also on new connections.
    pub fn discard(&self) {
        let mut state = self.state.lock().unwrap();
        state.discards = true;
        for connection in state.connections.iter().filter_map(Weak::upgrade) {
            connection.discards.store(true, Ordering::SeqCst);
        }
    }

    /// Spares older connections, such as a proxy's monitor, whose silence would indicate a partition.
    pub fn discard_on_newest_connection(&self) {
        let newest = self.state.lock().unwrap().connections.last().and_then(Weak::upgrade);
        newest.unwrap().discards.store(true, Ordering::SeqCst);
    }

    /// Closes all connections.
    pub fn cut(&self) {
        let mut state = self.state.lock().unwrap();
        state.discards = false;
        state.connections.iter().filter_map(Weak::upgrade).for_each(|connection| connection.cut());
    }
}

impl Connection {
    fn relay(&self, direction: Direction, filter: &impl Fn(Direction, &mut Vec<u8>) -> Action) {
        let (from, mut to) = match direction {
            Direction::ToServer => (&self.client, &self.server),
            Direction::ToClient => (&self.server, &self.client),
        };
        // Socket calls fail if the peer has reset the connection, which the next read then reports.
        let _ = to.set_nodelay(true);
        while let Some(mut frame) = read_frame(from) {
            if direction == Direction::ToClient && self.discards.load(Ordering::SeqCst) {
                continue;
            }
            if let Action::CutAfter(length) = filter(direction, &mut frame) {
                let _ = to.write_all(&frame[..length]);
                return self.cut();
            }
            if to.write_all(&frame).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Write);
    }

    fn cut(&self) {
        for socket in [&self.client, &self.server] {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

fn read_frame(mut from: &TcpStream) -> Option<Vec<u8>> {
    let mut prefix = [0; 4];
    from.read_exact(&mut prefix).ok()?;
    let (length, mut frame) = (u64::from(u32::from_be_bytes(prefix)), prefix.to_vec());
    let read = from.take(length).read_to_end(&mut frame).ok()?;
    (read as u64 == length).then_some(frame)
}

/// Returns a filter that cuts its connection after `bytes`, counting the frames for which `counts` returns true.
pub fn cut_after(
    bytes: usize,
    counts: impl Fn(Direction) -> bool,
) -> impl Fn(Direction, &mut Vec<u8>) -> Action {
    let relayed = AtomicUsize::new(0);
    move |direction, frame| {
        if !counts(direction) {
            return Action::Forward;
        }
        let left = bytes.saturating_sub(relayed.fetch_add(frame.len(), Ordering::SeqCst));
        if frame.len() <= left { Action::Forward } else { Action::CutAfter(left) }
    }
}

//! The kinds of clients, and the list of those that are connected to this server.

use ostler_tree::State;
use ostler_types::{Generation, SessionId};
use ostler_wire::proxy::MoveReason;
use serde::{Deserialize, Serialize};

use super::connection::{Connection, ConnectionHistory, Marks};
use super::report::VERSION;
use super::{Recorder, clamp, scan_live};

/// Maximum number of sessions listed for each kind. Two lists of entries of up to 80 bytes fit into a reply of 1 MiB.
const MAX_LISTED: usize = 6_000;

/// The kind of client behind a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientKind {
    /// A client that resumes its session after it has lost its connection.
    #[default]
    Direct,
    /// A ClickHouse Keeper client, which abandons its session with its connection.
    Keeper,
    /// `ostler proxy`, with its reason if it has moved the session to this connection.
    Proxied(Option<MoveReason>),
}

impl ClientKind {
    /// The code in the sessions file.
    pub(super) fn code(self) -> u8 {
        match self {
            ClientKind::Direct => 0,
            ClientKind::Keeper => 1,
            ClientKind::Proxied(moved) => 2 + moved.map_or(0, |reason| reason as u8),
        }
    }

    pub(super) fn from_code(code: u8) -> ClientKind {
        match code {
            0 => ClientKind::Direct,
            1 => ClientKind::Keeper,
            _ => ClientKind::Proxied(MoveReason::from_code(code - 2)),
        }
    }

    pub(super) fn is_proxied(self) -> bool {
        matches!(self, ClientKind::Proxied(_))
    }

    pub(super) fn moved(self) -> Option<MoveReason> {
        if let ClientKind::Proxied(moved) = self { moved } else { None }
    }
}

/// The sessions that are connected to one server (protocol, "Connected clients").
#[derive(Debug, Deserialize, Serialize)]
pub struct ConnectedClients {
    version: u32,
    server: i64,
    members: Vec<i64>,
    is_healthy: bool,
    direct: Group,
    keeper: Group,
    proxied: usize,
}

#[derive(Debug, Deserialize, Serialize)]
struct Group {
    count: usize,
    /// The newest connections first.
    sessions: Vec<Connected>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Connected {
    session: String,
    attach: u32,
    ephemerals: u32,
}

impl ConnectedClients {
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("reports always serialize")
    }
}

impl Recorder {
    /// Records the kind of client behind a connection.
    pub fn classified(&self, session: SessionId, generation: Generation, client: ClientKind) {
        self.records.lock().change(session, generation, |connection| {
            connection.marks = Marks::new(connection.marks.finding(), client);
        });
    }

    /// Returns the kind of a session's client, if it is connected to this server.
    pub fn connected_client(&self, session: SessionId, state: &State) -> Option<ClientKind> {
        let connection = *self.records.lock().histories.get(&session)?.open_connection()?;
        is_current(session, connection.generation, state).then(|| connection.marks.client())
    }

    /// Collects the connections of this server's clients. The state need not be locked meanwhile.
    pub fn open_connections(&self) -> OpenConnections {
        let (mut direct, mut keeper, mut proxied) = (Vec::new(), Vec::new(), 0);
        scan_live(
            &mut self.records.lock(),
            || (),
            |_, session, history| {
                let Some(connection) = history.open_connection() else { return };
                let entry = (connection.opened_ms, session, connection.generation);
                match connection.marks.client() {
                    ClientKind::Direct => direct.push(entry),
                    ClientKind::Keeper => keeper.push(entry),
                    ClientKind::Proxied(_) => proxied += 1,
                }
            },
        );
        let mut by_kind = [direct, keeper];
        by_kind.iter_mut().for_each(|group| group.sort_unstable());
        OpenConnections { server: self.settings.server.get(), by_kind, proxied }
    }
}

/// The time, session and generation of each open connection, oldest first. Proxied ones are only counted.
#[derive(Debug)]
pub struct OpenConnections {
    server: i64,
    by_kind: [Vec<(i64, SessionId, u32)>; 2],
    proxied: usize,
}

impl OpenConnections {
    /// Lists the newest sessions. The count of the others may include some that have just moved. `is_healthy` is passed on to the reader.
    pub fn report(self, state: &State, is_healthy: bool) -> ConnectedClients {
        let [direct, keeper] = self.by_kind.map(|all| {
            let mut rest = all.into_iter().rev();
            let current = rest.by_ref().filter(|&(_, session, attach)| is_current(session, attach, state));
            let sessions = Vec::from_iter(current.take(MAX_LISTED).map(|(_, session, attach)| Connected {
                session: session.to_string(),
                attach,
                ephemerals: clamp(state.ephemeral_count_of(session) as u64),
            }));
            Group { count: sessions.len() + rest.len(), sessions }
        });
        let membership = state.membership();
        let members = membership.members.keys().map(|&slot| membership.id_of(slot).get()).collect();
        ConnectedClients {
            version: VERSION,
            server: self.server,
            members,
            is_healthy,
            direct,
            keeper,
            proxied: self.proxied,
        }
    }
}

impl ConnectionHistory {
    /// Returns the newest connection, if it is open and from a client port. Callers on the local socket have
    /// port 0, and cannot move to another server.
    fn open_connection(&self) -> Option<&Connection> {
        self.0.last().filter(|it| it.end == 0 && it.port != 0)
    }
}

fn is_current(session: SessionId, generation: u32, state: &State) -> bool {
    state.session(session).is_some_and(|row| row.generation.0 as u32 == generation)
}

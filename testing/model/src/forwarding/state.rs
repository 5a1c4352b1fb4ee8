//! The state of the model: the log, the two servers, the client.

use super::{Rules, SequenceCheck};
use crate::list::List;

/// One of the client's writes, from 1. The client never repeats one. A write without an answer stays in doubt.
pub(super) type Write = u8;

/// A command in the log or in flight.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Command {
    /// Filler for unused list slots. Never sent.
    #[default]
    Nothing,
    /// Create the session for this connection of the client.
    Create { server: u8, connection: u8 },
    /// Attach the session to this connection.
    Attach { server: u8, connection: u8, seen_generation: u8 },
    /// A write, with its number and the identities it is made under.
    Write { generation: u8, sequence: u8, write: Write, identities: u8, closes: bool },
    /// End the session.
    Expire { generation: u8 },
}

/// The result of applying a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The command took effect.
    Done,
    /// There is no such session any more.
    NoSession,
    /// The command is ignored: a duplicate, after a gap, or of another generation.
    Void,
}

/// The session as replicated state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Session {
    pub(super) lives: bool,
    /// Number of sessions created in the first server's lane.
    pub(super) lane: u8,
    pub(super) generation: u8,
    /// Last applied sequence of that generation.
    pub(super) sequence: u8,
    /// The client connection that owns the session. Used only to check properties.
    pub(super) connection: u8,
}

impl Session {
    /// Applies one command, identically on every server.
    pub(super) fn apply(&mut self, command: Command, rules: &Rules) -> Outcome {
        match command {
            Command::Nothing => Outcome::Void,
            Command::Create { connection, .. } => {
                // The client creates one session: it has the first number in the lane.
                if self.lives || (rules.create_in_lane && self.lane != 0) {
                    return Outcome::Void;
                }
                let generation = self.generation + 1;
                *self = Session { lives: true, lane: 1, generation, sequence: 0, connection };
                Outcome::Done
            }
            _ if !self.lives => Outcome::NoSession,
            Command::Attach { connection, seen_generation, .. } => {
                if rules.attach_names_generation && seen_generation != self.generation {
                    return Outcome::Void;
                }
                self.generation += 1;
                self.sequence = 0;
                self.connection = connection;
                Outcome::Done
            }
            Command::Write { generation, sequence, closes, .. } => {
                let due = match rules.sequence_check {
                    SequenceCheck::ExactlyNext => sequence == self.sequence + 1,
                    SequenceCheck::AnyLarger => sequence > self.sequence,
                    SequenceCheck::Everything => true,
                };
                let owned = generation == self.generation || !rules.write_names_generation;
                if !owned || !due {
                    return Outcome::Void;
                }
                self.sequence = sequence;
                self.lives = !closes;
                Outcome::Done
            }
            Command::Expire { generation } => {
                if rules.expire_names_generation && generation != self.generation {
                    return Outcome::Void;
                }
                self.lives = false;
                Outcome::Done
            }
        }
    }
}

/// A numbered write that waits for its outcome.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Pending {
    pub(super) sequence: u8,
    pub(super) write: Write,
    pub(super) identities: u8,
}

/// A request that the client has sent on a connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Request {
    #[default]
    AddAuth,
    Write(Write),
}

/// A connection, as its server sees it.
#[derive(Clone, Copy, Hash, Default)]
pub(super) struct Connection {
    /// The client's own count of its connections, from 1.
    pub(super) number: u8,
    /// Whether its ConnectRequest asks for a new session.
    pub(super) creates: bool,
    /// Whether its ConnectRequest has been handled.
    pub(super) handled: bool,
    /// The generation seen when the ConnectRequest was handled.
    pub(super) seen_generation: u8,
    /// Its generation, 0 until its attach is applied.
    pub(super) generation: u8,
    /// Number of writes assigned a sequence number.
    pub(super) numbered: u8,
    /// Number of identities added.
    pub(super) identities: u8,
    pub(super) received: List<Request, 6>,
    pub(super) pending: List<Pending, 4>,
}

impl Connection {
    pub(super) fn is_attached(&self) -> bool {
        self.generation != 0
    }
}

/// A server that has clients.
#[derive(Clone, Copy, Hash, Default)]
pub(super) struct Server {
    /// Entries of [`State::log`] that it has applied.
    pub(super) applied: u8,
    pub(super) connections: List<Connection, 4>,
    /// Commands in flight to the leader.
    pub(super) link: List<Command, 8>,
    /// Commands that were in flight when the link broke or the leader changed. They may still arrive.
    pub(super) old_link: List<Command, 8>,
    /// Whether everything pending has to be forwarded again before anything else is.
    pub(super) must_reforward: bool,
}

/// The client's connection and session.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub(super) enum Phase {
    /// It has sent a ConnectRequest.
    #[default]
    Connecting,
    Connected,
    /// It has no connection and is going to open one.
    Disconnected,
    /// The client has learned that its session has ended.
    Ended,
}

/// The client. Some fields are used only to check properties.
#[derive(Clone, Copy, Hash, Default)]
pub(super) struct Client {
    pub(super) phase: Phase,
    /// Its newest connection.
    pub(super) connection: u8,
    pub(super) has_session: bool,
    /// Number of writes sent.
    pub(super) sent: u8,
    /// The writes that were answered, as bits.
    pub(super) answered: u8,
    /// Number of identities added.
    pub(super) identities: u8,
    /// Number of entries of [`State::log`] covered by the newest state the client has seen.
    pub(super) seen: u8,
    /// The connection on which each write was sent.
    pub(super) sent_on: [u8; 5],
    /// The number of identities when each write was sent.
    pub(super) sent_under: [u8; 5],
}

/// The client's writes in the committed log. Used only to check properties.
#[derive(Clone, Copy, Hash, Default)]
pub(super) struct History {
    /// The applied writes, as bits.
    pub(super) applied: u8,
    pub(super) newest: Write,
    pub(super) ended: bool,
    /// Number of times an attach closed the client's newest connection.
    pub(super) closed_by_attach: u8,
}

/// Counts of the faults so far.
#[derive(Clone, Copy, Hash, Default)]
pub(super) struct Faults {
    pub(super) connection_losses: u8,
    pub(super) leader_changes: u8,
    pub(super) broken_links: u8,
    pub(super) drops: u8,
    pub(super) snapshots: u8,
    pub(super) crashes: u8,
    pub(super) expiries: u8,
}

/// The complete state of the model.
#[derive(Clone, Copy, Hash, Default)]
pub struct State {
    /// The session before the first entry of `log`.
    pub(super) base: Session,
    /// The entries that not every server has applied. Older ones are in `base`.
    pub(super) log: List<Command, 20>,
    /// Number of committed entries in `log`.
    pub(super) committed: u8,
    pub(super) servers: [Server; 2],
    pub(super) client: Client,
    pub(super) history: History,
    pub(super) faults: Faults,
}

impl State {
    /// The session after the first `entries` of the log.
    pub(super) fn session_at(&self, entries: u8, rules: &Rules) -> Session {
        let mut session = self.base;
        for &command in &self.log[..usize::from(entries)] {
            session.apply(command, rules);
        }
        session
    }

    /// Drops the entries that every server has applied, so that equivalent histories map to one state.
    pub(super) fn compact(&mut self, rules: &Rules) {
        let applied = self.servers.iter().map(|server| server.applied);
        let done = applied.fold(self.committed, u8::min);
        if done == 0 {
            return;
        }
        self.base = self.session_at(done, rules);
        for _ in 0..done {
            self.log.remove(0);
        }
        self.committed -= done;
        for server in &mut self.servers {
            server.applied -= done;
        }
        self.client.seen = self.client.seen.saturating_sub(done);
    }
}

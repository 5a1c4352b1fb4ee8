//! Sessions as replicated state (invariants 5 and 6), and the lanes that give them their ids.

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::{Generation, Sequence, SessionId, Slot, WriteId};

use crate::digest;
use crate::in_doubt::InDoubt;
use crate::outcome::{Ignored, Void};
use crate::snapshot::SessionStash;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// Negotiated timeout in milliseconds.
    pub timeout_ms: u32,
    /// Hash of its secret.
    pub secret_hash: [u8; 32],
    /// Slot of the server that last created or attached it.
    pub server: Slot,
    /// Incremented by each attach; 1 after creation.
    pub generation: Generation,
    /// Last applied write of this generation; 0 before the first.
    pub sequence: Sequence,
    /// The outcomes of its newest writes, if its client has asked for them to be kept (5d). An attach does not change
    /// them.
    pub in_doubt: Option<Box<InDoubt>>,
    /// State of the session's secret rotation.
    pub next_secret: NextSecret,
    /// Name of the program that owns the session, if it has registered one: the path of the znode it registered with.
    pub program: Option<Box<str>>,
}

/// State of a session's secret rotation. The secret of a session imported from Apache ZooKeeper can be computed from
/// the session id, which every ephemeral znode exposes, so the client gets a new secret when it reconnects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextSecret {
    /// No rotation is needed.
    None,
    /// The next attach offers a new one.
    Due,
    /// The client was sent a new secret, and possibly an earlier one. Either may have been lost, and a request with the old secret may
    /// arrive late, so all are accepted until the client presents a new one. The box keeps the rows of all other sessions small.
    Offered(Box<OfferedSecrets>),
}

/// The hashes of the secrets that a client was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OfferedSecrets {
    pub newest: [u8; 32],
    /// The same hash if there was no earlier one.
    pub before: [u8; 32],
}

impl NextSecret {
    pub fn offered(newest: [u8; 32], before: [u8; 32]) -> NextSecret {
        NextSecret::Offered(Box::new(OfferedSecrets { newest, before }))
    }
}

/// The effect of an attach on a session's secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretChange {
    /// No change.
    None,
    /// A new secret with this hash is sent to the client.
    Offer([u8; 32]),
    /// The client has presented the secret with this hash. If one was offered, no other is accepted from now on. Otherwise
    /// nothing changes, and the attach is a [fenced move](crate::State::has_only_moved_since).
    Confirm([u8; 32]),
}

/// Progress of a server's createSession commands: its latest boot, and the number of sessions created in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lane {
    pub(crate) boot: u32,
    pub(crate) last: u64,
}

/// Session ids are made of the server's slot (8 bits), its boot (24 bits) and a number (32 bits). So they are never
/// reused (invariant 5b), and begin with the server like ZooKeeper's.
pub fn session_id(server: Slot, boot: u32, number: u32) -> SessionId {
    SessionId((i64::from(server.0) << 56) | (i64::from(boot) << 32) | i64::from(number))
}

/// All sessions, in the order of their ids, and the sum of their digests.
#[derive(Default)]
pub(crate) struct SessionTable {
    /// Each with its digest, which every write replaces.
    rows: BTreeMap<SessionId, (Session, u64)>,
    sum: u64,
    /// Present during a snapshot walk.
    pub(crate) stash: Option<SessionStash>,
    /// For each session whose last attaches were fenced moves, the generation before them. Derived from apply, and not in snapshots.
    moved_since: BTreeMap<SessionId, Generation>,
    /// The sessions that have a program, by the hash of its name.
    by_program: BTreeSet<(u64, SessionId)>,
}

impl SessionTable {
    pub(crate) fn get(&self, id: SessionId) -> Option<&Session> {
        self.rows.get(&id).map(|(row, _)| row)
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (SessionId, &Session)> {
        self.rows.iter().map(|(&id, (row, _))| (id, row))
    }

    pub(crate) fn from(&self, id: SessionId) -> impl Iterator<Item = (SessionId, &Session)> {
        self.rows.range(id..).map(|(&id, (row, _))| (id, row))
    }

    /// Sum of the rows' digests.
    pub(crate) fn digest(&self) -> u64 {
        self.sum
    }

    /// Called before a row changes.
    fn keep_for_snapshot(&mut self, id: SessionId) {
        if let Some(stash) = &mut self.stash {
            stash.keep(id, self.rows.get(&id).map(|(row, _)| row));
        }
    }

    /// Adds or replaces a row.
    pub(crate) fn put(&mut self, id: SessionId, row: Session) {
        self.keep_for_snapshot(id);
        let digest = digest::of_session(id, &row);
        self.sum = self.sum.wrapping_add(digest);
        let program = row.program.as_deref().map(program_hash);
        if let Some(old) = self.rows.insert(id, (row, digest)) {
            self.unindex(id, old);
        }
        self.by_program.extend(program.map(|hash| (hash, id)));
    }

    pub(crate) fn remove(&mut self, id: SessionId) {
        self.keep_for_snapshot(id);
        self.moved_since.remove(&id);
        if let Some(old) = self.rows.remove(&id) {
            self.unindex(id, old);
        }
    }

    fn unindex(&mut self, id: SessionId, (row, digest): (Session, u64)) {
        self.sum = self.sum.wrapping_sub(digest);
        if let Some(program) = row.program {
            self.by_program.remove(&(program_hash(&program), id));
        }
    }

    pub(crate) fn of_program(&self, program: &str) -> impl Iterator<Item = (SessionId, &Session)> {
        let hash = program_hash(program);
        let ids = self.by_program.range((hash, SessionId(i64::MIN))..=(hash, SessionId(i64::MAX)));
        ids.map(|&(_, id)| (id, &self.rows[&id].0))
            .filter(move |(_, row)| row.program.as_deref() == Some(program))
    }

    /// Changes a row in place, if there is one. Its program must stay the same.
    pub(crate) fn update(&mut self, id: SessionId, change: impl FnOnce(&mut Session)) {
        self.keep_for_snapshot(id);
        if let Some((row, digest)) = self.rows.get_mut(&id) {
            change(row);
            let before = std::mem::replace(digest, digest::of_session(id, row));
            self.sum = self.sum.wrapping_sub(before).wrapping_add(*digest);
        }
    }

    /// Records the kind of the attach that follows the generation `seen`.
    pub(crate) fn record_attach(&mut self, id: SessionId, seen: Generation, is_fenced_move: bool) {
        if is_fenced_move {
            self.moved_since.entry(id).or_insert(seen);
        } else {
            self.moved_since.remove(&id);
        }
    }

    pub(crate) fn has_only_moved_since(&self, id: SessionId, generation: Generation) -> bool {
        self.get(id).is_some_and(|row| {
            (*self.moved_since.get(&id).unwrap_or(&row.generation)..=row.generation).contains(&generation)
        })
    }

    /// Validates a write's sequence number: only the next one of the current generation is accepted (invariant 6).
    pub(crate) fn check_sequence(&self, write: WriteId) -> Result<(), Void> {
        let WriteId { session, generation, sequence } = write;
        let row = self.get(session).ok_or(Void::NoSession)?;
        if generation < row.generation {
            Err(Void::Moved)
        } else if generation > row.generation {
            // No connection can have a generation before its attach is applied, so this never happens.
            Err(Void::Gap)
        } else if sequence <= row.sequence {
            Err(Void::Duplicate)
        } else if sequence.0 - row.sequence.0 > 1 {
            Err(Void::Gap)
        } else {
            Ok(())
        }
    }
}

fn program_hash(name: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(name.as_bytes())
}

/// The lanes of all servers.
#[derive(Clone, Default)]
pub(crate) struct Lanes {
    by_server: BTreeMap<Slot, Lane>,
}

impl Lanes {
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (Slot, Lane)> {
        self.by_server.iter().map(|(&server, &lane)| (server, lane))
    }

    pub(crate) fn put(&mut self, server: Slot, lane: Lane) {
        self.by_server.insert(server, lane);
    }

    /// Opens an empty lane for a newer boot of `server`.
    pub(crate) fn register(&mut self, server: Slot, boot: u32) -> Result<(), Ignored> {
        let last_boot = self.by_server.get(&server).map_or(0, |lane| lane.boot);
        if boot <= last_boot || boot > crate::command::MAX_BOOT {
            return Err(Ignored::StaleBoot);
        }
        self.put(server, Lane { boot, last: 0 });
        Ok(())
    }

    /// Takes the next number in the lane of (`server`, `boot`), and returns the session id for it.
    pub(crate) fn advance(&mut self, server: Slot, boot: u32, number: u64) -> Result<SessionId, Ignored> {
        let lane =
            self.by_server.get_mut(&server).filter(|lane| lane.boot == boot).ok_or(Ignored::ForeignBoot)?;
        if number.checked_sub(1) != Some(lane.last) {
            return Err(Ignored::NotNextInLane);
        }
        let low = u32::try_from(number).map_err(|_| Ignored::NotNextInLane)?;
        lane.last = number;
        Ok(session_id(server, boot, low))
    }
}

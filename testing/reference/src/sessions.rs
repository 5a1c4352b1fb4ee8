//! Sessions (`docs/reference/semantics.md`, "Sessions"; `docs/reference/log-and-snapshot.md`, "4 session").

use std::collections::VecDeque;

use super::entry::{Hash, NewSecret};

#[derive(Clone, Debug)]
pub struct Session {
    pub timeout_ms: u32,
    pub generation: u64,
    /// The last write of this generation.
    pub sequence: u64,
    /// The last server that the session was connected to.
    pub server: u8,
    pub secret: Hash,
    /// The last two new secrets that were sent to the client, newest first.
    pub offered: Option<(Hash, Hash)>,
    /// The name of the session's program, if it has registered one.
    pub program: Option<String>,
    /// The recorded outcomes of its writes, if the client has requested them.
    pub doubts: Option<Doubts>,
    /// The last zxid before each attach.
    pub attached: Vec<i64>,
    pub end: Option<End>,
}

/// The writes whose outcomes are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Doubts {
    /// The generation of all recorded writes.
    pub generation: u64,
    /// The xid and zxid of each write.
    pub writes: VecDeque<(i32, i64)>,
}

/// Details of a session's end.
#[derive(Clone, Copy, Debug)]
pub struct End {
    pub zxid: i64,
    pub cause: u8,
    pub owner: u8,
    /// Milliseconds between the client's last activity and the entry's timestamp.
    pub silent_ms: i64,
    pub by_client: bool,
}

/// The low bits of an xid hold the number of earlier writes that are still unanswered (`docs/reference/protocol.md`,
/// "Writes in doubt").
const UNANSWERED: i32 = 0x3ff;

impl Session {
    pub(crate) fn new(timeout_ms: u32, server: u8, secret: Hash, zxid: i64) -> Session {
        Session {
            timeout_ms,
            generation: 1,
            sequence: 0,
            server,
            secret,
            offered: None,
            program: None,
            doubts: None,
            attached: vec![zxid],
            end: None,
        }
    }

    /// Attaches the session to a new connection on this server.
    pub(crate) fn attach(&mut self, server: u8, timeout_ms: u32, secret: Option<NewSecret>, zxid: i64) {
        (self.generation, self.sequence) = (self.generation + 1, 0);
        (self.server, self.timeout_ms) = (server, timeout_ms);
        match (secret, self.offered) {
            (Some(NewSecret::Offered(new)), before) => {
                self.offered = Some((new, before.map_or(new, |(before, _)| before)));
            }
            (Some(NewSecret::Shown(shown)), Some(_)) => (self.secret, self.offered) = (shown, None),
            (Some(NewSecret::Shown(_)), None) | (None, _) => {}
        }
        self.attached.push(zxid);
    }

    /// Records the outcome of a write, and drops the outcomes that the client has already received.
    pub(crate) fn keep(&mut self, xid: i32, zxid: i64) {
        let generation = self.generation;
        let doubts = self.doubts.get_or_insert_default();
        if doubts.generation != generation {
            *doubts = Doubts { generation, writes: VecDeque::new() };
        }
        let unanswered = (xid & UNANSWERED) as usize;
        while doubts.writes.len() > unanswered {
            doubts.writes.pop_front();
        }
        doubts.writes.push_back((xid, zxid));
    }
}

//! Sessions (`docs/reference/semantics.md`, "Sessions"; `docs/reference/log-and-snapshot.md`, "4 session").

use std::collections::VecDeque;

use super::entry::{Hash, NewSecret};

#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) timeout_ms: u32,
    pub(crate) generation: u64,
    /// The last write of this generation.
    pub(crate) sequence: u64,
    /// The server that had its connection last.
    pub(crate) server: u8,
    pub(crate) secret: Hash,
    /// The newest other secret that its client was sent, and the one before that.
    pub(crate) offered: Option<(Hash, Hash)>,
    /// The program that it belongs to, if that has told.
    pub(crate) program: Option<String>,
    /// What is kept of its writes, if its client has asked for that.
    pub(crate) doubts: Option<Doubts>,
    /// The last zxid before each attach.
    pub(crate) attached: Vec<i64>,
    pub(crate) end: Option<End>,
}

/// The writes whose outcomes are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Doubts {
    /// All are of this generation.
    pub(crate) generation: u64,
    /// The client's number of each, and its transaction.
    pub(crate) writes: VecDeque<(i32, i64)>,
}

/// How a session ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    pub(crate) zxid: i64,
    pub(crate) cause: u8,
    pub(crate) owner: u8,
    /// Between the last sign of its client and the stamp of the entry, milliseconds.
    pub(crate) silent_ms: i64,
    pub(crate) by_client: bool,
}

/// The low bits of an xid tell how many writes before it have no answer yet (`docs/reference/protocol.md`, "Writes in doubt").
const UNANSWERED: i32 = 0x3ff;

impl Session {
    pub(super) fn new(timeout_ms: u32, server: u8, secret: Hash, zxid: i64) -> Session {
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

    /// Another connection has it, on this server.
    pub(super) fn attach(&mut self, server: u8, timeout_ms: u32, secret: Option<NewSecret>, zxid: i64) {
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

    /// A write is applied whose outcome is kept. Those whose answers its client has are forgotten.
    pub(super) fn keep(&mut self, xid: i32, zxid: i64) {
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

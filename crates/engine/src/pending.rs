//! The queue of local clients' commands that are numbered but not yet applied (invariant 6).
//!
//! A numbered command must reach apply even if the leader changes, so all pending commands are forwarded to each new
//! leader, oldest first. Apply accepts each exactly once and in order, so commands leave from the front of the queue.

use std::collections::VecDeque;

use bytes::Bytes;
use ostler_tree::{Command, EndCause, EndCondition};
use ostler_types::threshold::scaled;
use ostler_types::{Generation, SessionId, Slot, WriteId};

use crate::command::{DecodedCommand, key_in_log};
use crate::{ConnToken, FrontendId};

/// Target size of a chunk in bytes. A single command may exceed it.
const CHUNK_BYTES: usize = 256 << 10;

/// Identifies a pending command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// A write or close of a session.
    Write(WriteId),
    /// A new session: server, boot and number in its lane.
    Create(Slot, u32, u64),
    /// An attach: the server, the session, and the generation that the server saw.
    Attach(Slot, SessionId, Generation),
    /// A server registers a boot.
    Register(Slot, u32, u64),
    /// An operator ends a session. If several operators end the same session, the first command to apply settles all of
    /// them.
    Kill(SessionId),
    /// A server closes an earlier session of a program that has restarted.
    Replace(SessionId, Generation),
}

impl Key {
    /// The key of a command that is being applied, if its kind has one.
    pub(crate) fn of(command: &DecodedCommand<'_>) -> Option<Key> {
        match command {
            DecodedCommand::Write { id, .. } => Some(Key::Write(*id)),
            DecodedCommand::Plain(command) | DecodedCommand::Explained(command, _) => {
                Key::of_command(command)
            }
        }
    }

    pub(crate) fn of_command(command: &Command<'_>) -> Option<Key> {
        Some(match *command {
            Command::Write { id, .. } | Command::Refused { id, .. } => Key::Write(id),
            Command::EndSession {
                session,
                condition: EndCondition::InSequence(generation, sequence),
                ..
            } => Key::Write(WriteId { session, generation, sequence }),
            Command::CreateSession { server, boot, number, .. } => Key::Create(server, boot, number),
            Command::Attach { server, session, seen, .. } => Key::Attach(server, session, seen),
            Command::RegisterBoot { server, boot, nonce } => Key::Register(server, boot, nonce),
            Command::EndSession { session, condition: EndCondition::Always, .. } => Key::Kill(session),
            Command::EndSession {
                session,
                condition: EndCondition::StillGeneration(generation),
                cause: EndCause::Replaced,
                ..
            } => Key::Replace(session, generation),
            _ => return None,
        })
    }
}

/// A connection that waits for its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Waiter {
    pub(crate) frontend: FrontendId,
    pub(crate) connection: ConnToken,
}

/// Commands that were numbered together.
#[derive(Debug)]
struct Chunk {
    bytes: Bytes,
    /// Offset of the first command that is not applied yet.
    at: usize,
    /// The connection that waits, if the chunk is a single handshake.
    waiter: Option<Waiter>,
}

/// The queue of pending commands. See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    chunks: VecDeque<Chunk>,
    /// Number of chunks at the front that were forwarded to the current leader.
    forwarded_chunks: usize,
    /// Total size of the forwarded chunks in bytes.
    forwarded_bytes: usize,
    bytes: usize,
}

impl Pending {
    /// Adds numbered commands. Many of them are split into several chunks of whole commands.
    pub(crate) fn push(&mut self, mut bytes: Bytes, waiter: Option<Waiter>) {
        self.bytes += bytes.len();
        while !bytes.is_empty() {
            let mut end = 0;
            while end < bytes.len() && (end == 0 || end < scaled(CHUNK_BYTES)) {
                let (_, length) =
                    key_in_log(&bytes[end..]).expect("numbered commands are whole and have keys");
                end += length;
            }
            let chunk = bytes.split_to(end);
            self.chunks.push_back(Chunk { bytes: chunk, at: 0, waiter });
        }
    }

    /// Returns the commands not yet forwarded to the current leader, oldest first, and marks them as forwarded. At most
    /// `window_bytes`, or a single chunk, are in flight at a time.
    pub(crate) fn take_new(&mut self, window_bytes: usize) -> impl Iterator<Item = Bytes> {
        let from = self.forwarded_chunks;
        while let Some(chunk) = self.chunks.get(self.forwarded_chunks)
            && (self.forwarded_chunks == 0 || self.forwarded_bytes + chunk.bytes.len() <= window_bytes)
        {
            self.forwarded_bytes += chunk.bytes.len();
            self.forwarded_chunks += 1;
        }
        self.assert_consistent();
        self.chunks.range(from..self.forwarded_chunks).map(|chunk| chunk.bytes.slice(chunk.at..))
    }

    pub(crate) fn has_new(&self) -> bool {
        self.forwarded_chunks < self.chunks.len()
    }

    /// Marks all commands as not forwarded, because the leader has changed or may not have received them.
    pub(crate) fn forward_again(&mut self) {
        (self.forwarded_chunks, self.forwarded_bytes) = (0, 0);
    }

    /// Removes the first pending command if it has this key, after apply has processed it. Returns `None` if the key
    /// does not match, otherwise the waiting connection, if any.
    pub(crate) fn complete(&mut self, key: Key) -> Option<Option<Waiter>> {
        let chunk = self.chunks.front_mut()?;
        let rest = &chunk.bytes[chunk.at..];
        let (found, length) = key_in_log(rest)?;
        if found != key {
            return None;
        }
        let waiter = chunk.waiter;
        chunk.at += length;
        if chunk.at == chunk.bytes.len() {
            let length = chunk.bytes.len();
            self.bytes -= length;
            self.chunks.pop_front();
            if self.forwarded_chunks > 0 {
                self.forwarded_chunks -= 1;
                self.forwarded_bytes -= length;
            }
        }
        self.assert_consistent();
        Some(waiter)
    }

    /// Discards all commands without a reply. Returns the connections that were waiting for a session.
    pub(crate) fn discard_all(&mut self) -> Vec<Waiter> {
        let waiters = self.chunks.drain(..).filter_map(|chunk| chunk.waiter).collect();
        (self.forwarded_chunks, self.forwarded_bytes, self.bytes) = (0, 0, 0);
        waiters
    }

    fn assert_consistent(&self) {
        debug_assert!(
            self.forwarded_chunks <= self.chunks.len() && self.forwarded_bytes <= self.bytes,
            "invariant 6a: the forwarded commands are a prefix of the pending ones"
        );
        debug_assert_eq!(
            self.forwarded_chunks == 0,
            self.forwarded_bytes == 0,
            "invariant 6a: the window counts exactly the forwarded chunks"
        );
        debug_assert_eq!(
            self.chunks.is_empty(),
            self.bytes == 0,
            "invariant 6: the byte count matches the pending commands"
        );
    }

    /// Size of all pending commands in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes in flight to the leader.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn forwarded_bytes(&self) -> usize {
        self.forwarded_bytes
    }

    /// Number of chunks.
    pub(crate) fn len(&self) -> usize {
        self.chunks.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CommandBuffer;
    use ostler_types::{ErrorCode, Sequence};

    fn refused(numbers: std::ops::RangeInclusive<u64>) -> Bytes {
        let mut buffer = CommandBuffer::default();
        for number in numbers {
            buffer.push_command(&Command::Refused { id: id(number), error: ErrorCode::BadArguments });
        }
        buffer.take_bytes()
    }

    fn id(number: u64) -> WriteId {
        WriteId { session: SessionId(1), generation: Generation(1), sequence: Sequence(number) }
    }

    fn key(number: u64) -> Key {
        Key::Write(id(number))
    }

    #[test]
    fn commands_leave_from_the_front_and_the_rest_is_forwarded_again() {
        let mut pending = Pending::default();
        pending.push(refused(1..=3), None);
        pending.push(refused(4..=4), None);
        assert_eq!(pending.take_new(usize::MAX).count(), 2);
        assert!(!pending.has_new());
        assert_eq!(pending.complete(key(2)), None, "not before the first");
        assert_eq!(pending.complete(key(1)), Some(None));
        pending.push(refused(5..=5), None);
        assert_eq!(pending.take_new(usize::MAX).collect::<Vec<_>>(), [refused(5..=5)]);
        pending.forward_again();
        assert_eq!(
            pending.take_new(usize::MAX).collect::<Vec<_>>(),
            [refused(2..=3), refused(4..=4), refused(5..=5)]
        );
        for number in 2..=5 {
            assert_eq!(pending.complete(key(number)), Some(None));
        }
        assert_eq!((pending.bytes(), pending.len(), pending.complete(key(5))), (0, 0, None));
    }

    #[test]
    fn forwarded_bytes_are_bounded_by_the_window() {
        let mut pending = Pending::default();
        for number in 1..=3 {
            pending.push(refused(number..=number), None);
        }
        let one = refused(1..=1).len();
        assert_eq!(pending.take_new(3 * one - 1).count(), 2);
        assert_eq!((pending.take_new(3 * one - 1).count(), pending.has_new()), (0, true));
        pending.complete(key(1)).unwrap();
        pending.complete(key(2)).unwrap();
        assert_eq!(pending.take_new(1).collect::<Vec<_>>(), [refused(3..=3)], "a larger one goes alone");
    }

    #[test]
    fn an_applied_command_frees_its_share_of_the_window() {
        let mut pending = Pending::default();
        for number in 1..=5 {
            pending.push(refused(number..=number), None);
        }
        let one = refused(1..=1).len();
        let sizes = |pending: &Pending| (pending.bytes(), pending.forwarded_bytes());
        assert_eq!((pending.take_new(3 * one).count(), sizes(&pending)), (3, (5 * one, 3 * one)));
        pending.complete(key(1)).unwrap();
        assert_eq!(sizes(&pending), (4 * one, 2 * one));
        // The previous leader had accepted the next command. Nothing has been forwarded to the new leader yet.
        pending.forward_again();
        pending.complete(key(2)).unwrap();
        assert_eq!(sizes(&pending), (3 * one, 0));
        assert_eq!(pending.take_new(one).collect::<Vec<_>>(), [refused(3..=3)]);
    }

    #[test]
    fn many_commands_are_kept_in_pieces_of_whole_ones() {
        let mut pending = Pending::default();
        let count = 3 * CHUNK_BYTES as u64 / refused(1..=1).len() as u64;
        pending.push(refused(1..=count), None);
        let pieces: Vec<Bytes> = pending.take_new(usize::MAX).collect();
        assert!(pieces.len() >= 3 && pieces.iter().all(|piece| piece.len() < CHUNK_BYTES + 100));
        assert_eq!(pieces.concat(), refused(1..=count));
        for number in 1..=count {
            assert_eq!(pending.complete(key(number)), Some(None));
        }
        assert_eq!(pending.bytes(), 0);
    }

    #[test]
    fn discarding_returns_the_waiting_connections() {
        let waiter =
            Waiter { frontend: FrontendId(1), connection: ConnToken { id: crate::ConnId(2), serial: 3 } };
        let mut pending = Pending::default();
        pending.push(refused(1..=1), None);
        pending.push(refused(2..=2), Some(waiter));
        assert_eq!(pending.discard_all(), [waiter]);
        assert_eq!((pending.bytes(), pending.has_new()), (0, false));
    }
}

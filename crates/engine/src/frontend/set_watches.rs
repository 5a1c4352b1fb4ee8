//! Restores the watches of a reconnecting client, and immediately sends the events that they have missed (protocol,
//! "setWatches").
//!
//! The C client lists all its watches in one request, however many there are, and ignores the reply. If the request
//! were rejected, the client would get no more events. So a long request is processed as it arrives and is never
//! buffered whole. `jute.maxbuffer` does not limit it, and other clients are served in between.
//!
//! Some clients treat the newest zxid of any frame as the state that they have seen, and send it on their next
//! reconnect. So no frame carries a zxid while watches that may have missed events remain to be restored (invariant
//! 7a).

use ostler_tree::State;
use ostler_types::threshold::scaled;
use ostler_types::time::MonoTime;
use ostler_types::{EventType, Xid, Zxid};
use ostler_wire::{OpCode, RequestHeader, SetWatches, SetWatchesReader, WatchList, event, frame};

use super::Frontend;
use super::connection::{ConnectionEnd, Pause};
use super::request::RequestContext;
use crate::ConnId;
use ostler_watches::Modes;

/// zxid of events found while serving setWatches: no single transaction caused them.
pub(super) const CATCH_UP_ZXID: Zxid = Zxid(-1);
/// Longest request that is handled in one piece, in bytes. An I/O thread reads this much from a socket per iteration.
const MAX_UNSTREAMED_BYTES: usize = 64 << 10;
/// The body of a request without watches, of either operation.
const NO_WATCHES: [u8; 28] = [0; 28];

/// A partially received long setWatches.
#[derive(Debug)]
pub(super) struct ArrivingWatches {
    xid: Xid,
    op: OpCode,
    received: MonoTime,
    reader: SetWatchesReader,
}

impl Frontend {
    /// Returns the header and body length of a setWatches that is too long to be served at once.
    pub(super) fn long_set_watches(&self, rest: &[u8]) -> Option<(RequestHeader, usize)> {
        let (length, rest) = rest.split_first_chunk()?;
        let len = usize::try_from(i32::from_be_bytes(*length)).ok()?;
        if len <= scaled(MAX_UNSTREAMED_BYTES).min(self.settings.max_frame) {
            return None;
        }
        let (header, _) = RequestHeader::decode(rest).ok()?;
        let is_match = [OpCode::SetWatches, OpCode::SetWatches2].map(OpCode::code).contains(&header.op);
        is_match.then_some((header, len.checked_sub(RequestHeader::BYTES)?))
    }

    /// Starts to process such a request, unless earlier requests are outstanding. Returns the length of the header.
    pub(super) fn begin_set_watches(
        &mut self,
        id: ConnId,
        header: RequestHeader,
        body_len: usize,
        state: &State,
        now: MonoTime,
    ) -> Option<usize> {
        if self.connections[id].flow.outstanding() > 0 {
            self.pause(id, Pause::LongRequest);
            return None;
        }
        let RequestHeader { xid, op } = header;
        let op = OpCode::from_code(op)?;
        self.stats.received.add(1);
        let connection = &mut self.connections[id];
        connection.stats.received += 1;
        if connection.is_read_only && connection.is_linearizable {
            connection.start_discarding(body_len);
            self.refuse_read_only(RequestContext::new(id, xid, state, now), op, false);
        } else {
            let reader = SetWatchesReader::new(op, body_len, self.settings.limits);
            connection.arriving_watches = Some(Box::new(ArrivingWatches { xid, op, received: now, reader }));
        }
        Some(frame::LENGTH_BYTES + RequestHeader::BYTES)
    }

    /// Sets the watches that have arrived. Returns the number of bytes consumed.
    pub(super) fn take_watches(
        &mut self,
        id: ConnId,
        rest: &[u8],
        state: &State,
        now: MonoTime,
    ) -> Option<usize> {
        if !state.is_settled() {
            self.barriers.block(self.connections[id].token);
            self.pause(id, Pause::LongRequest);
            return None;
        }
        let mut arriving = self.connections[id].arriving_watches.take()?;
        let mut available = rest;
        loop {
            match arriving.reader.next(&mut available) {
                Ok(Some((list, path))) => {
                    self.restore_watch(id, list, &path, arriving.reader.relative_zxid(), state);
                }
                Ok(None) => break,
                // Some watches are already set, and clients ignore an error reply here. They do notice a closed
                // connection.
                Err(_) => {
                    self.close(id, ConnectionEnd::BadFrame);
                    return Some(rest.len());
                }
            }
        }
        let taken = rest.len() - available.len();
        if arriving.reader.is_done() {
            let ArrivingWatches { xid, op, received, reader } = *arriving;
            self.connections[id].start_discarding(reader.left());
            // The rest is served like a request without watches. It may have to wait for a barrier.
            self.serve(
                RequestContext { received, ..RequestContext::new(id, xid, state, now) },
                op,
                &NO_WATCHES,
            );
            return Some(taken);
        }
        let connection = &mut self.connections[id];
        connection.arriving_watches = Some(arriving);
        if connection.output.len() > connection.flow.counted_output() {
            self.flush(id);
        }
        (taken > 0).then_some(taken)
    }

    /// Sets the one-shot watches of a completely received request.
    pub(super) fn set_watches(&mut self, id: ConnId, watches: &SetWatches<'_>, state: &State) {
        let SetWatches { relative_zxid, data, exist, child } = watches;
        for (list, paths) in [(WatchList::Data, data), (WatchList::Exist, exist), (WatchList::Child, child)] {
            for path in paths {
                self.restore_watch(id, list, path, *relative_zxid, state);
            }
        }
    }

    /// Sets one watch, or sends the event that it has missed since `since`.
    fn restore_watch(&mut self, id: ConnId, list: WatchList, path: &str, since: Zxid, state: &State) {
        let missed = match list {
            // The replay sends the exact events.
            _ if self.connections[id].replay().is_some() => None,
            WatchList::Data => match state.lookup(path) {
                None => Some(EventType::NodeDeleted),
                Some(znode) => (znode.stat().mzxid > since).then_some(EventType::NodeDataChanged),
            },
            WatchList::Exist => state.lookup(path).map(|_| EventType::NodeCreated),
            WatchList::Child => match state.lookup(path) {
                None => Some(EventType::NodeDeleted),
                Some(znode) => (znode.stat().pzxid > since).then_some(EventType::NodeChildrenChanged),
            },
            WatchList::Persistent | WatchList::PersistentRecursive => None,
        };
        match missed {
            Some(event) => self.catch_up(id, event, path),
            None => self.watch(
                id,
                path,
                match list {
                    WatchList::Data | WatchList::Exist => Modes::DATA,
                    WatchList::Child => Modes::CHILD,
                    WatchList::Persistent => Modes::PERSISTENT,
                    WatchList::PersistentRecursive => Modes::RECURSIVE,
                },
            ),
        }
    }

    fn catch_up(&mut self, id: ConnId, kind: EventType, path: &str) {
        let connection = &mut self.connections[id];
        event::encode(connection.output.bytes(), CATCH_UP_ZXID, kind, path);
        connection.stats.sent += 1;
        self.stats.sent.add(1);
    }
}

//! The client's requests: kept until they are answered, and renumbered for the record of writes in doubt.

mod counter;
mod forwarding;

use std::collections::VecDeque;

use ostler_types::threshold::scaled;
use ostler_types::{Generation, Xid, Zxid};
use ostler_wire::frame::LENGTH_BYTES;
use ostler_wire::keeper::{KeeperOp, Writes};
use ostler_wire::{Limits, OpCode, RequestHeader, in_doubt, proxy};

use super::buffer::Buffer;
use super::config_znode;
use super::relay::queue_bytes;

/// The client is not read while this many of its requests are unanswered.
const MAX_REQUESTS: usize = 4_096;
/// Total length of the auth requests that are kept for the next server. A server accepts 16 KiB of identities.
const MAX_IDENTITY_BYTES: usize = 64 << 10;
/// Length of the result of one write without its path, at most.
const RESULT_BYTES: usize = 96;
/// The subtree of virtual znodes, whose contents no pin covers and whose writes have no ordinary outcome.
const VIRTUAL: &[u8] = b"/zookeeper/ostler";

/// The way in which a request is recovered after the loss of its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum Recovery {
    /// It is sent again, if necessary for the state before the next write.
    Repeat,
    /// The record of writes in doubt has its outcome.
    Record,
    Impossible,
}

/// A request that is answered in order.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct Pending {
    pub(super) client_xid: Xid,
    /// The xid with which it was last sent.
    pub(super) xid: Xid,
    /// The length of its frame, or 0 if that was too long to keep.
    pub(super) len: usize,
    pub(super) recovery: Recovery,
    /// An upper bound for the length of a write's reply.
    reply_bytes: usize,
    /// Set if the next request was sent although it should have waited for this one.
    was_not_awaited: bool,
    /// Set if it cannot be repeated for an earlier state, so that later writes must wait for its reply.
    blocks_writes: bool,
    pub(super) tracks_members: bool,
    #[serde(default)]
    pub(super) is_multi: bool,
    /// Number of ping replies that have overtaken it, and that the client must get directly after its reply.
    #[serde(default)]
    pings: usize,
}

impl Pending {
    fn new(header: RequestHeader, body: &[u8], len: usize, max_frame: usize) -> Pending {
        use OpCode::*;
        let keeper = KeeperOp::from_code(header.op);
        let op = keeper.map(KeeperOp::nearest).or(OpCode::from_code(header.op));
        let is_virtual = body.get(LENGTH_BYTES..).is_some_and(|path| path.starts_with(VIRTUAL));
        let (recovery, is_pinnable) = match op {
            Some(Reconfig) => (Recovery::Impossible, false),
            Some(op) if in_doubt::is_remembered(op) && is_virtual => (Recovery::Impossible, false),
            Some(op) if in_doubt::is_remembered(op) => (Recovery::Record, true),
            Some(Exists | GetData | GetAcl | GetChildren | GetChildren2 | MultiRead) => {
                (Recovery::Repeat, !is_virtual)
            }
            Some(Sync | AddWatch | CheckWatches | RemoveWatches) => (Recovery::Repeat, !is_virtual),
            _ => (Recovery::Repeat, false),
        };
        Pending {
            client_xid: header.xid,
            xid: header.xid,
            len,
            recovery,
            reply_bytes: if recovery == Recovery::Record { longest_reply(op, body) } else { 0 },
            was_not_awaited: false,
            blocks_writes: !is_pinnable || len - LENGTH_BYTES > max_frame,
            tracks_members: op == Some(GetData) && config_znode::is_tracking(body),
            is_multi: op == Some(Multi),
            pings: 0,
        }
    }
}

fn longest_reply(op: Option<OpCode>, body: &[u8]) -> usize {
    if op != Some(OpCode::Multi) {
        let path = body.first_chunk().map_or(0, |len| u32::from_be_bytes(*len) as usize);
        return RESULT_BYTES + path.min(body.len());
    }
    // The shortest setData has 23 bytes, and its result 77. Only for a long multi is a closer bound worth the decoding. The very longest
    // would take too much memory.
    match (513..=queue_bytes())
        .contains(&body.len())
        .then(|| Writes::decode(KeeperOp::Multi, body, Limits { max_field_bytes: usize::MAX }))
    {
        Some(Ok(Writes::Multi(writes))) => writes.iter().map(|write| RESULT_BYTES + write.path().len()).sum(),
        _ => 4 * body.len(),
    }
}

/// A ping or authentication request, whose reply may overtake others on the server connection.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Overtaking {
    pub(super) client_xid: Xid,
    /// The frame, with the xid that its operation has towards servers.
    frame: Box<[u8]>,
    xid: Xid,
    is_sent: bool,
    /// Number of unanswered requests in order that the client sent before it.
    follows: usize,
    /// Whether an earlier server may have seen it.
    was_sent: bool,
}

/// # Invariants
///
/// * `frames` holds the frames of `in_order`. The first `sent` of them are sent on the current connection, and take `sent_bytes`.
/// * The first `in_doubt` requests were sent on an earlier connection. The writes among them were sent under `written_in`.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Requests {
    in_order: VecDeque<Pending>,
    frames: Buffer,
    sent: usize,
    sent_bytes: usize,
    in_doubt: usize,
    /// Numbers of sent requests with [`Recovery::Record`], and with `blocks_writes`.
    writes: usize,
    blockers: usize,
    /// The sum of `reply_bytes` of the sent requests.
    reply_bytes: usize,
    pub(super) written_in: Generation,
    /// The largest zxid of a reply in order. Every unanswered write has a larger one.
    pub(super) answered_through: Zxid,
    last_number: i32,
    #[serde(skip)]
    counter: counter::Counter,
    overtaking: VecDeque<Overtaking>,
    /// The sum of `pings` of the requests.
    #[serde(default)]
    held_pings: usize,
    /// Number of ping replies that are next for the client.
    #[serde(default)]
    pub(super) due_pings: usize,
    /// The auth requests that have succeeded, each once, oldest first.
    identities: Vec<Box<[u8]>>,
    identity_bytes: usize,
}

impl Requests {
    /// Number of requests in order that are in flight.
    pub(super) fn sent(&self) -> usize {
        self.sent
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.in_order.len() > self.sent || self.overtaking.iter().any(|request| !request.is_sent)
    }

    /// Whether any request is in flight.
    pub(super) fn is_waiting(&self) -> bool {
        self.sent > 0 || self.overtaking.iter().any(|request| request.is_sent)
    }

    pub(super) fn knows_identities(&self) -> bool {
        self.identity_bytes <= MAX_IDENTITY_BYTES
    }

    pub(super) fn are_repeatable(&self) -> bool {
        self.blockers == 0
            || self
                .in_order
                .range(..self.sent)
                .all(|r| r.recovery != Recovery::Impossible && r.len > 0 && !r.was_not_awaited)
    }

    /// The xids of the writes in flight. Each is marked if it needs the state before it for an unanswered read.
    pub(super) fn unanswered_writes(&self) -> Vec<Xid> {
        let writes =
            self.in_order.range(..self.sent).enumerate().filter(|(_, it)| it.recovery == Recovery::Record);
        let xids =
            writes.map(|(index, write)| if index == 0 { proxy::unmarked(write.xid) } else { write.xid });
        xids.take(Xid::MOST_UNANSWERED).collect()
    }

    pub(super) fn in_doubt(&self) -> impl Iterator<Item = &Pending> {
        self.in_order.range(..self.in_doubt)
    }

    /// The oldest request in flight.
    pub(super) fn oldest(&self) -> Option<Pending> {
        self.in_order.front().copied().filter(|_| self.sent > 0)
    }

    pub(super) fn memory(&self) -> usize {
        let overtaking = self.overtaking.iter().map(|request| size_of::<Overtaking>() + request.frame.len());
        self.frames.capacity()
            + self.in_order.capacity() * size_of::<Pending>()
            + overtaking.sum::<usize>()
            + self.identity_bytes
    }

    fn is_full(&self, allowance: usize) -> bool {
        // Overtaking requests are answered at once, so a working client has few.
        self.in_order.len() + self.held_pings >= scaled(MAX_REQUESTS)
            || self.frames.len() >= allowance.min(queue_bytes())
            || self.overtaking.len() >= 16
    }

    pub(super) fn disconnected(&mut self) {
        self.in_doubt = self.in_doubt.max(self.sent);
        (self.sent, self.sent_bytes, self.writes, self.blockers, self.reply_bytes) = (0, 0, 0, 0, 0);
        for request in &mut self.overtaking {
            request.was_sent |= std::mem::take(&mut request.is_sent);
        }
    }

    /// Records that the remaining requests in doubt had no effect.
    pub(super) fn resolved(&mut self) {
        self.in_doubt = 0;
    }

    /// Sends the credentials that earlier servers have seen. Returns the number of replies with [`proxy::PROXY_XID`].
    pub(super) fn send_identities(&mut self, out: &mut Vec<u8>) -> usize {
        self.identities.iter().for_each(|frame| append(out, frame, proxy::PROXY_XID));
        for request in
            self.overtaking.iter_mut().filter(|request| request.was_sent && request.xid == Xid::AUTH)
        {
            out.extend_from_slice(&request.frame);
            request.is_sent = true;
        }
        self.identities.len()
    }

    pub(super) fn send_pings(&mut self, out: &mut Vec<u8>) {
        for ping in self.overtaking.iter_mut().filter(|request| request.xid == Xid::PING && !request.is_sent)
        {
            out.extend_from_slice(&ping.frame);
            ping.is_sent = true;
        }
    }

    /// Counts the next request as sent with `xid`, and returns its frame.
    pub(super) fn mark_sent(&mut self, xid: Xid) -> &[u8] {
        let request = &mut self.in_order[self.sent];
        request.xid = xid;
        self.writes += usize::from(request.recovery == Recovery::Record);
        self.blockers += usize::from(request.blocks_writes);
        self.reply_bytes += request.reply_bytes;
        self.sent += 1;
        self.sent_bytes += request.len;
        &self.frames.as_slice()[self.sent_bytes - request.len..self.sent_bytes]
    }

    /// Returns the xid for the next request.
    fn next_xid(&mut self, keeps_xids: bool) -> Xid {
        let Pending { client_xid, recovery, .. } = self.in_order[self.sent];
        // A client that recovers its own writes looks for its own xids in the record.
        let xid = if keeps_xids && client_xid.0 >= 0 && client_xid.unanswered() >= self.writes {
            client_xid
        } else {
            self.last_number = self.last_number % (Xid::MOST_TELLING - 1) + 1;
            Xid::telling(self.last_number, self.writes)
        };
        let follows_read = self.sent > 0 && self.in_order[self.sent - 1].recovery == Recovery::Repeat;
        if recovery == Recovery::Record && follows_read { proxy::after_read(xid) } else { xid }
    }

    /// Whether the requests in flight could still be told apart and repeated in their places if this one were added.
    fn keeps_order(&self, request: &Pending) -> bool {
        request.recovery == Recovery::Repeat || self.blockers == 0 && self.writes < Xid::MOST_UNANSWERED
    }

    fn fits(&self, request: &Pending, reply_window: usize) -> bool {
        self.reply_bytes == 0
            || request.reply_bytes == 0
            || self.reply_bytes + request.reply_bytes <= reply_window
    }

    /// Makes the session immovable until the requests in flight are answered.
    fn stop_awaiting(&mut self) {
        if let Some(newest) = self.in_order.range_mut(..self.sent).next_back() {
            self.blockers += usize::from(!newest.blocks_writes);
            (newest.was_not_awaited, newest.blocks_writes) = (true, true);
        }
    }

    /// Removes the oldest request in flight, whose reply has `zxid`.
    pub(super) fn answered(&mut self, zxid: Zxid) {
        let request = self.in_order.pop_front().expect("a request is in flight");
        self.sent -= 1;
        self.held_pings -= request.pings;
        self.due_pings += request.pings;
        self.in_doubt = self.in_doubt.saturating_sub(1);
        self.overtaking.iter_mut().for_each(|later| later.follows = later.follows.saturating_sub(1));
        self.sent_bytes -= request.len;
        self.frames.consume(request.len);
        self.writes -= usize::from(request.recovery == Recovery::Record);
        self.reply_bytes -= request.reply_bytes;
        self.blockers -= usize::from(request.blocks_writes);
        self.answered_through = self.answered_through.max(zxid);
        if self.in_order.is_empty() {
            self.in_order.shrink_to(16);
        }
    }

    fn remove_overtaking(&mut self, xid: Xid) -> Option<Overtaking> {
        let index = self.overtaking.iter().position(|request| request.is_sent && request.xid == xid)?;
        self.overtaking.remove(index)
    }

    /// Removes the oldest ping in flight, if there is one. Its reply is due after those to the earlier requests, unless it `may_overtake`.
    pub(super) fn ping_answered(&mut self, may_overtake: bool) -> Option<()> {
        match self.remove_overtaking(Xid::PING)?.follows.checked_sub(1).filter(|_| !may_overtake) {
            Some(earlier) => {
                self.in_order.get_mut(earlier)?.pings += 1;
                self.held_pings += 1;
            }
            None => self.due_pings += 1,
        }
        Some(())
    }

    /// Removes the authentication request that a reply belongs to, and returns its client's xid.
    pub(super) fn login_answered(&mut self, xid: Xid, is_success: bool) -> Option<Xid> {
        let Overtaking { client_xid, frame, .. } = self.remove_overtaking(xid)?;
        if xid == Xid::AUTH && is_success && self.knows_identities() {
            self.identities.retain(|known| *known != frame);
            self.identities.push(frame);
            self.identity_bytes = self.identities.iter().map(|frame| frame.len()).sum();
        }
        Some(client_xid)
    }
}

/// Appends a frame, or its start, with another xid.
pub(super) fn append(out: &mut Vec<u8>, frame: &[u8], xid: Xid) {
    let start = out.len();
    out.extend_from_slice(frame);
    out[start + LENGTH_BYTES..][..size_of::<i32>()].copy_from_slice(&xid.0.to_be_bytes());
}

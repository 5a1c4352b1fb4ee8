//! The server's frames: held back until a progress notice, and then passed on with the client's xids.

use std::borrow::Cow;

use ostler_types::time::MonoTime;
use ostler_types::{Xid, Zxid};
use ostler_wire::fence::UNSOLICITED_ZXID;
use ostler_wire::frame::{self, LENGTH_BYTES};
use ostler_wire::proxy::{MoveReason, NOTICE_XID, Notice, PROXY_XID, WatchModes};
use ostler_wire::{ReplyHeader, ReplyWriter, WatchEvent};

use super::link::Phase;
use super::relay::{Login, queue_bytes};
use super::requests::append;
use super::{CloseReason, Relay, config_znode};

/// Length and header of a reply.
const HEAD_BYTES: usize = LENGTH_BYTES + ReplyHeader::BYTES;

/// Returns the header and total length of the frame that starts `bytes`, which may be incomplete.
fn head(bytes: &[u8]) -> Result<Option<(ReplyHeader, usize)>, CloseReason> {
    let Some((length, rest)) = bytes.split_first_chunk() else { return Ok(None) };
    let len = usize::try_from(i32::from_be_bytes(*length)).ok().filter(|&len| len >= ReplyHeader::BYTES);
    let len = LENGTH_BYTES + len.ok_or(CloseReason::BadReply)?;
    Ok(ReplyHeader::decode(rest).ok().map(|(header, _)| (header, len)))
}

/// Returns the server's reason if it has sent a notice in place of a ConnectResponse.
pub(super) fn closing_reason(payload: &[u8]) -> Option<Cow<'_, str>> {
    let (header, body) = ReplyHeader::decode(payload).ok().filter(|(header, _)| header.xid == NOTICE_XID)?;
    if let Ok(Notice::Closing { reason }) = Notice::decode(header, body) { Some(reason) } else { None }
}

impl Relay {
    pub(super) fn read_server(&mut self, now: MonoTime) {
        if matches!(self.link.phase, Phase::Handshake) {
            if self.is_four_letter_word() {
                self.link.phase = Phase::Plain;
                self.input.consume(std::mem::take(&mut self.link.request_left));
            } else {
                self.read_handshake(now);
            }
        }
        if !self.link.is_established() || self.close_reason.is_some() {
            return;
        }
        let mut input = std::mem::take(&mut self.link.input);
        self.output.tail().reserve(input.len().min(64 << 10));
        // An attach cannot be undone, so the session must stay movable until it is complete.
        let least = if self.is_candidate_attaching() { queue_bytes() } else { 0 };
        let limit = self.allowance.max(input.capacity()).max(least);
        let result = match self.link.phase {
            Phase::Plain => self.pass_plain(input.as_slice()),
            _ => self.pass_frames(input.as_slice(), limit, now),
        };
        match result {
            Err(reason) => self.close(reason),
            Ok(taken) if self.link.is_established() => {
                input.consume(taken);
                if let Ok(Some((_, len))) =
                    head(input.as_slice().get(self.link.scanned..).unwrap_or_default())
                {
                    let missing = (self.link.scanned + len).saturating_sub(input.len());
                    input.reserve_frame(missing.min(self.allowance));
                }
                self.link.input = input;
            }
            Ok(_) => {}
        }
    }

    /// Returns the number of bytes consumed. ClickHouse's encoding needs each frame's head in one piece.
    fn pass_plain(&mut self, input: &[u8]) -> Result<usize, CloseReason> {
        let mut taken = if self.transport.is_none() { input.len() } else { self.link.reply_left };
        while let Some((_, len)) = input.get(taken..).map_or(Ok(None), head)? {
            taken += len;
        }
        self.link.reply_left = taken.saturating_sub(input.len());
        let taken = taken.min(input.len());
        self.emit(&input[..taken]);
        Ok(taken)
    }

    /// Holds back at most `limit` bytes. Returns the number of bytes consumed.
    fn pass_frames(&mut self, input: &[u8], limit: usize, now: MonoTime) -> Result<usize, CloseReason> {
        let mut taken = self.link.reply_left.min(input.len());
        self.link.reply_left -= taken;
        self.emit(&input[..taken]);
        self.emit_pings(Zxid::ZERO);
        let mut scanned = taken.max(self.link.scanned);
        while let Some((header, len)) = head(&input[scanned..])? {
            let Some(frame) = input[scanned..].get(..len) else { break };
            scanned += len;
            if header.xid != NOTICE_XID {
                continue;
            }
            match Notice::decode(header, &frame[HEAD_BYTES..]).map_err(|_| CloseReason::BadReply)? {
                Notice::Progress { .. } => self.handle_frames(&input[taken..scanned], now)?,
                Notice::Closing { reason } => {
                    self.handle_closing(&reason, &input[taken..scanned - len], now)?
                }
                _ => continue,
            }
            (taken, self.link.held_since) = (scanned, now);
            if !self.link.is_established() || self.close_reason.is_some() {
                return Ok(taken);
            }
        }
        // On a slow link, the client must see its reply arrive.
        let is_slow = self.link.is_serving() && now.since(self.link.held_since) >= self.session_timeout() / 4;
        let (limit, partial) = (if is_slow { 0 } else { limit }, head(&input[scanned..])?);
        if self.link.is_torn || scanned - taken + partial.map_or(0, |(_, len)| len) > limit {
            self.link.is_torn = true;
            self.handle_frames(&input[taken..scanned], now)?;
            if let Some((header, len)) = partial.filter(|&(_, len)| len > limit && self.link.is_established())
                && self
                    .requests
                    .oldest()
                    .is_some_and(|request| request.xid == header.xid && !request.tracks_members)
            {
                self.link.reply_left = scanned + len - input.len();
                self.handle_reply(header, &input[scanned..], now)?;
                scanned = input.len();
            }
            taken = scanned;
        }
        self.link.scanned = if self.link.is_established() { scanned - taken } else { 0 };
        Ok(taken)
    }

    /// Handles the server's announcement of a close. `frames` are those since its last progress notice.
    fn handle_closing(&mut self, reason: &str, frames: &[u8], now: MonoTime) -> Result<(), CloseReason> {
        let moves = match reason {
            "shutdown" => MoveReason::ServerStopped,
            // After `timed_out`, the log decides whether the session has survived.
            "lease_over" | "snapshot_installed" | "timed_out" => MoveReason::ServerNotServing,
            "moved" if self.is_candidate_attaching() || self.attempts.take_abandoned_handshake(now) => {
                self.lose_server(MoveReason::ConnectionLost, now);
                return Ok(());
            }
            _ => {
                self.handle_frames(frames, now)?;
                self.server_reason = Some(reason.to_owned());
                return Err(match reason {
                    "session_closed" => CloseReason::SessionClosed,
                    "session_expired" | "session_killed" | "session_replaced" => CloseReason::SessionEnded,
                    _ => CloseReason::ServerClosed,
                });
            }
        };
        self.lose_connection(moves, now);
        Ok(())
    }

    /// Handles complete frames, until one of them ends the server connection.
    fn handle_frames(&mut self, mut frames: &[u8], now: MonoTime) -> Result<(), CloseReason> {
        while let frame::Scan::Frame(payload) = frame::scan(frames, usize::MAX)
            && self.link.is_established()
            && self.close_reason.is_none()
        {
            let (frame, rest) = frames.split_at(payload.end);
            frames = rest;
            let (header, body) = ReplyHeader::decode(&frame[payload]).map_err(|_| CloseReason::BadReply)?;
            match header.xid {
                NOTICE_XID => {
                    self.handle_notice(Notice::decode(header, body).map_err(|_| CloseReason::BadReply)?)
                }
                PROXY_XID => self.handle_resume_reply(header, body, now)?,
                Xid::NOTIFICATION => {
                    let event = WatchEvent::decode(body).map_err(|_| CloseReason::BadReply)?;
                    self.watches.remove(&event.path, WatchModes::consumed_by(event.kind));
                    self.advance_position(header.zxid);
                    self.emit(frame);
                }
                _ => self.handle_reply(header, frame, now)?,
            }
        }
        Ok(())
    }

    fn handle_notice(&mut self, notice: Notice<'_>) {
        match notice {
            Notice::Progress { zxid, traits } => {
                (self.traits, self.link.is_torn) = (traits, false);
                // Before its replay has started, a new server reports its own state.
                if self.link.is_serving() {
                    self.advance_position(zxid);
                }
            }
            Notice::Watched { modes, path } => self.watches.add(&path, modes),
            Notice::Unwatched { modes, path } => self.watches.remove(&path, modes),
            Notice::LoggedIn { ticket } => self.login = Login::Complete(ticket.into()),
            Notice::Closing { .. } => {}
        }
    }

    /// Passes on the reply to a client's request. `frame` may be only its start.
    fn handle_reply(&mut self, header: ReplyHeader, frame: &[u8], now: MonoTime) -> Result<(), CloseReason> {
        let Some(request) = self.requests.oldest().filter(|request| request.xid == header.xid) else {
            return self.handle_overtaking_reply(header, frame);
        };
        if !self.accept_replayed_read(header.zxid) {
            self.refused(CloseReason::HistoryUnavailable, now);
            return Ok(());
        }
        let is_edited = request.tracks_members && self.options.hides_servers && header.err == 0;
        let edited = is_edited
            .then(|| config_znode::without_client_addresses(header.xid, header.zxid, &frame[HEAD_BYTES..]));
        self.answer_oldest(edited.flatten().as_deref().unwrap_or(frame), header.zxid);
        Ok(())
    }

    fn handle_overtaking_reply(&mut self, header: ReplyHeader, frame: &[u8]) -> Result<(), CloseReason> {
        match header.xid {
            // Servers of release 0.5 send these without a request.
            Xid::PING if header.zxid == UNSOLICITED_ZXID => {}
            Xid::PING => {
                self.requests.ping_answered(self.is_ostler_client()).ok_or(CloseReason::BadReply)?;
                // During a move, the server may be ahead of the events that the replay has delivered.
                if self.link.is_serving() {
                    self.advance_position(header.zxid);
                }
                self.emit_pings(self.position.min(header.zxid));
            }
            xid => {
                let xid = self.requests.login_answered(xid, header.err == 0).ok_or(CloseReason::BadReply)?;
                self.advance_position(header.zxid);
                self.emit_reply(frame, xid);
            }
        }
        Ok(())
    }

    /// Passes on the ping replies that are due, unless a reply is incomplete.
    fn emit_pings(&mut self, zxid: Zxid) {
        if self.requests.due_pings > 0 && self.link.reply_left == 0 {
            let mut reply = Vec::new();
            ReplyWriter::begin(&mut reply, Xid::PING, zxid, None);
            let replies = reply.repeat(std::mem::take(&mut self.requests.due_pings));
            self.emit(&replies);
        }
    }

    /// Passes on the reply to the oldest request in flight.
    pub(super) fn answer_oldest(&mut self, frame: &[u8], zxid: Zxid) {
        let Some(request) = self.requests.oldest() else { return };
        self.requests.answered(zxid);
        (self.attempts.without_reply, self.link.oldest_since) = (0, self.link.heard);
        self.advance_position(zxid);
        self.emit_reply(frame, request.client_xid);
        self.emit_pings(zxid.max(Zxid::ZERO));
    }

    fn emit_reply(&mut self, frame: &[u8], xid: Xid) {
        if self.transport.is_none() {
            return append(self.output.tail(), frame, xid);
        }
        let mut renumbered = Vec::with_capacity(frame.len());
        append(&mut renumbered, frame, xid);
        self.emit(&renumbered);
    }

    pub(super) fn advance_position(&mut self, zxid: Zxid) {
        self.position = self.position.max(zxid);
    }
}

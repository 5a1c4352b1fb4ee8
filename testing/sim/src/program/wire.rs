//! Transfers data between programs and servers, and decodes it for the checkers.

use std::collections::VecDeque;

use ostler_types::{ErrorCode, SessionId, Xid, Zxid};
use ostler_wire::frame::LENGTH_BYTES;
use ostler_wire::multi::WriteOp;
use ostler_wire::proxy::NOTICE_XID;
use ostler_wire::replay::ReplayStep;
use ostler_wire::{ConnectRequest, ConnectResponse, Limits, OpCode, ReplyHeader, Request, RequestHeader};

use super::Note;
use crate::client::{RequestTag, next_frame};
use crate::promises::CheckResult;
use crate::world::World;
use crate::{Micros, Plant};

/// A connection of a program.
#[derive(Debug)]
pub(super) struct Wire {
    pub(super) socket: usize,
    /// Received bytes of an incomplete frame.
    input: Vec<u8>,
    /// The requested session and the time of the request, until the response arrives.
    asked: Option<(SessionId, Micros)>,
    session: SessionId,
    /// Requests without a reply, and when they were sent.
    sent: VecDeque<(Xid, Micros)>,
    watches: Restoration,
}

/// The restoration of the watches on a connection.
#[derive(Debug, Default)]
struct Restoration {
    is_read_only: bool,
    /// The request that enables progress notices or starts a replay.
    first_step: Option<(Xid, ReplayStep)>,
    has_begun: bool,
    /// The start of a replay that is neither refused nor complete.
    replay_from: Option<Zxid>,
    /// The last setWatches or end of a replay, until it is answered.
    last_request: Option<Xid>,
    /// Set once a progress notice has followed that reply.
    has_position: bool,
}

const LIMITS: Limits = Limits { max_field_bytes: usize::MAX };

impl World {
    /// Sends the data that a program has written, and opens and closes its connections.
    pub(super) fn carry(&mut self, program: usize) {
        let client = self.clients.len() + program;
        let process = self.programs[program].process.as_mut().expect("the process is running");
        let mut lines = Vec::new();
        process.system.end_turn(|number, line| {
            let (output, frames) = (std::mem::take(&mut line.output), std::mem::take(&mut line.frames));
            lines.push((number, line.server, output, frames, line.is_dropped, line.input.is_empty()));
        });
        let mut wires = std::mem::take(&mut process.wires);
        for (line, server, output, frames, is_dropped, has_read_all) in lines {
            let wire = wires.entry(line).or_insert_with(|| Wire {
                socket: self.connect(client, server),
                input: Vec::new(),
                asked: Some((SessionId::NONE, self.now)),
                session: SessionId::NONE,
                sent: VecDeque::new(),
                watches: Restoration::default(),
            });
            if has_read_all && !is_dropped && std::mem::take(&mut wire.watches.has_position) {
                self.promises.client_watches.has_position(client);
            }
            let is_unchecked = self.options.plant == Some(Plant::UncheckedFence);
            let output = if is_unchecked { unchecked(&frames) } else { output };
            for frame in frames {
                let result = self.sent_by_program(client, wire, &frame[LENGTH_BYTES..]);
                self.check(result);
            }
            let socket = wire.socket;
            if !output.is_empty() && self.sockets[socket].at_client {
                self.client_sends(socket, output);
            }
            if is_dropped {
                wires.remove(&line);
                if self.sockets[socket].at_client {
                    self.client_closes(socket);
                }
            }
        }
        self.programs[program].process.as_mut().expect("the process is running").wires = wires;
    }

    /// Checks a frame that a program has started to write.
    fn sent_by_program(&mut self, client: usize, wire: &mut Wire, payload: &[u8]) -> CheckResult {
        if wire.asked.is_some() {
            let request = ConnectRequest::decode(payload)
                .map_err(|error| format!("client {client} sends a handshake that cannot be read: {error}"))?;
            wire.asked = Some((request.session, self.now));
            return Ok(());
        }
        let (header, body) = RequestHeader::decode(payload)
            .map_err(|error| format!("client {client} sends a request that cannot be read: {error}"))?;
        wire.sent.push_back((header.xid, self.now));
        if header.op == OpCode::CloseSession as i32 {
            self.promises.session_ends.asked(wire.session);
        }
        self.outcome.requests += 1;
        self.restoration_sent(client, &mut wire.watches, header, body)?;
        match RequestTag::of(header.op, body) {
            Some(mark) => {
                let applied = self.promises.exactly_once.transaction(mark);
                self.promises.sent_once.sent(client, mark, applied)
            }
            None => Ok(()),
        }
    }

    fn restoration_sent(
        &mut self,
        client: usize,
        watches: &mut Restoration,
        header: RequestHeader,
        body: &[u8],
    ) -> CheckResult {
        let checker = &mut self.promises.client_watches;
        match OpCode::from_code(header.op).and_then(|op| Request::decode(op, body, LIMITS).ok()) {
            Some(Request::GetData { path, .. }) => match ReplayStep::parse(&path) {
                Some(ReplayStep::End) => watches.last_request = Some(header.xid),
                Some(step) => {
                    watches.first_step = Some((header.xid, step));
                    if let ReplayStep::From(position) = step {
                        (watches.has_begun, watches.replay_from) = (true, Some(position));
                        checker.replays_from(client, position);
                    }
                }
                None => {}
            },
            Some(Request::SetWatches(_) | Request::SetWatches2 { .. }) => {
                watches.last_request = Some(header.xid);
                if !std::mem::replace(&mut watches.has_begun, true) {
                    return checker.restores_without_replay(client);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn restoration_received(&mut self, wire: &mut Wire, header: ReplyHeader) -> CheckResult {
        let watches = &mut wire.watches;
        // A throttled setWatches ends the connection.
        watches.last_request.take_if(|xid| *xid == header.xid && header.err != ErrorCode::ThrottledOp.code());
        watches.has_position |= header.xid == NOTICE_XID && watches.last_request.is_none();
        watches.replay_from.take_if(|_| watches.has_position);
        let Some((_, step)) = watches.first_step.take_if(|(xid, _)| *xid == header.xid && header.err != 0)
        else {
            return Ok(());
        };
        watches.replay_from = None;
        let socket = &self.sockets[wire.socket];
        let server = &self.servers[socket.server];
        let process = server.process.as_ref().filter(|_| server.incarnation == socket.incarnation);
        let floor = process.map(|process| process.state.read().history_floor());
        self.promises.client_watches.step_refused(
            socket.client,
            (step, header.err),
            watches.is_read_only,
            floor,
        )
    }

    /// Whether a program's connection is in a replay whose start its server's history has dropped since. The protocol then closes it.
    pub(crate) fn is_replay_overtaken(&self, socket: usize) -> bool {
        let server = self.servers[self.sockets[socket].server].process.as_ref();
        let floor = server.map(|process| process.state.read().history_floor());
        let mut wires = self
            .programs
            .iter()
            .flat_map(|program| &program.process)
            .flat_map(|process| process.wires.values());
        wires.any(|Wire { socket: its, watches, .. }| {
            *its == socket && watches.replay_from.is_some_and(|from| Some(from) < floor)
        })
    }

    /// Handles the acceptance of a program's connection.
    pub(crate) fn program_connected(&mut self, socket: usize) {
        self.change_line(socket, |line| line.is_open = true);
    }

    /// Handles the close of a program's connection.
    pub(crate) fn program_disconnected(&mut self, socket: usize) {
        self.change_line(socket, |line| line.has_ended = true);
    }

    pub(crate) fn program_receives(&mut self, socket: usize, bytes: &[u8]) {
        let Some((program, line)) = self.line_of(socket) else { return };
        let process = self.programs[program].process.as_mut().expect("the program has this connection");
        let mut wire = process.wires.remove(&line).expect("the program has this connection");
        wire.input.extend_from_slice(bytes);
        while let Some(payload) = next_frame(&mut wire.input) {
            let result = self.sent_to_program(&mut wire, &payload);
            self.check(result);
        }
        self.programs[program]
            .process
            .as_mut()
            .expect("the program has this connection")
            .wires
            .insert(line, wire);
        self.change_line(socket, |line| line.input.extend_from_slice(bytes));
    }

    /// Checks a frame that a program receives.
    fn sent_to_program(&mut self, wire: &mut Wire, payload: &[u8]) -> CheckResult {
        let checkers = &mut self.promises;
        if let Some((asked, at)) = wire.asked.take() {
            let answer = ConnectResponse::decode(payload)
                .map_err(|error| format!("a handshake cannot be read: {error}"))?;
            if answer.is_expired() {
                let is_over = checkers.model.sessions.get(&asked).is_some_and(|row| row.end.is_some());
                checkers.client_expiry.refused(asked);
                return checkers.expiry.reported_expired(asked, is_over);
            }
            wire.session = answer.session;
            wire.watches.is_read_only = answer.read_only == Some(true);
            self.sockets[wire.socket].session = answer.session;
            checkers.client_expiry.heard(answer.session, at);
            if !wire.watches.is_read_only {
                checkers.timeout.answered(answer.session, at)?;
            }
            self.outcome.connections += 1;
            return Ok(());
        }
        let (header, _) =
            ReplyHeader::decode(payload).map_err(|error| format!("a reply cannot be read: {error}"))?;
        // Events match no request.
        if let Some(at) = wire.sent.iter().position(|(xid, _)| *xid == header.xid)
            && let Some((_, at)) = wire.sent.remove(at)
        {
            checkers.client_expiry.heard(wire.session, at);
            if !wire.watches.is_read_only {
                checkers.timeout.answered(wire.session, at)?;
            }
            self.outcome.answers += 1;
        }
        self.restoration_received(wire, header)
    }

    pub(crate) fn program_has_session_on(&self, program: usize, socket: usize) -> bool {
        let wires = self.programs[program].process.iter().flat_map(|process| process.wires.values());
        let asked = |wire: &Wire| wire.asked.map_or(wire.session, |(session, _)| session);
        wires.filter(|wire| wire.socket == socket).any(|wire| asked(wire) != SessionId::NONE)
    }

    fn line_of(&self, socket: usize) -> Option<(usize, u64)> {
        let program = self.program_of(self.sockets[socket].client)?;
        let wires = &self.programs[program].process.as_ref()?.wires;
        wires.iter().find(|(_, wire)| wire.socket == socket).map(|(&line, _)| (program, line))
    }

    /// Modifies a connection and wakes its program.
    fn change_line(&mut self, socket: usize, change: impl FnOnce(&mut super::system::Line)) {
        let Some((program, line)) = self.line_of(socket) else { return };
        let state = &mut self.programs[program];
        let process = state.process.as_ref().expect("the program has this connection");
        process.system.change(line, change);
        let soon = self.now + state.random.between(super::WAKE_US.0, super::WAKE_US.1);
        self.program_at(program, soon);
    }

    /// Passes the notes of a program's iteration to the checkers.
    pub(super) fn check_notes(&mut self, program: usize) {
        let process = self.programs[program].process.as_ref().expect("the process is running");
        let notes = process.program_log.take_notes();
        let (now, client) = (self.now, self.clients.len() + program);
        for note in notes {
            if let Note::Status(status) = &note {
                self.note(format_args!("c{client} is {:?}", status.state));
            }
            let result = self.promises.check_note(client, note, now);
            self.check(result);
        }
        let result = self.promises.program_waits(client, now, self.programs[program].aware);
        self.check(result);
    }
}

/// Rewrites the multis in `frames` to check a znode that always exists.
fn unchecked(frames: &[Vec<u8>]) -> Vec<u8> {
    let mut out = Vec::new();
    for frame in frames {
        let multi = RequestHeader::decode(&frame[LENGTH_BYTES..])
            .ok()
            .filter(|(header, _)| header.op == OpCode::Multi as i32)
            .and_then(|(header, body)| {
                Some((header.xid, Request::decode(OpCode::Multi, body, LIMITS).ok()?))
            });
        match multi {
            Some((xid, Request::Multi(mut ops))) => {
                for op in &mut ops {
                    if let WriteOp::Check { path, .. } = op {
                        *path = "/".into();
                    }
                }
                Request::Multi(ops).encode(xid, &mut out);
            }
            _ => out.extend_from_slice(frame),
        }
    }
    out
}

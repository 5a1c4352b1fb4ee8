//! A connection with a session: requests, replies, events, heartbeats, and the loss of the connection.

use std::collections::VecDeque;
use std::time::Duration;

use ostler_types::{ErrorCode, WatcherKind, Xid, Zxid};
use ostler_wire::multi::OpResult;
use ostler_wire::proxy::NOTICE_XID;
use ostler_wire::replay::ReplayStep;
use ostler_wire::{DecodeError, OpCode, ReplyHeader, Request as Frame, Response};

use super::auth_required::AUTH_REQUIRED;
use super::carry_over::Step;
use super::connecting::listing_timeout;
use super::features::Features;
use super::in_doubt::{DeliveryState, Doubt, OutcomeRecord};
use super::read_ordering::{self, Overtaken};
use super::replay::Progress;
use super::requests::{self, Effect, MAX_SENDS, Reply, Request};
use super::watches::{Batch, WatchKind};
use super::{Action, Caller, Machine, Phase};
use crate::address::ServerAddress;
use crate::error::Error;
use crate::state::{EndCause, State};
use ostler_connection::LossCause;
use ostler_connection::exchange::{Exchange, Incoming, ProtocolError};
use ostler_connection::frames::XID_AT;
use ostler_connection::ping_timer::PingTimer;

/// No further requests are taken from the queue while this many bytes are unwritten.
pub(super) const MAX_UNWRITTEN: usize = 1 << 20;
/// First and longest pause in the search for a server that takes writes, while the current one does not. ZooKeeper's
/// Java client begins with 100 ms too.
const PROBE_PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));

/// The purpose of a request.
#[derive(Debug)]
pub(super) enum Purpose<T> {
    User(Request<T>),
    Ping,
    /// Reads the server's record of earlier writes.
    OutcomeRecord,
    /// Reads the server's feature flags.
    Features,
    Identity(usize),
    Replay(ReplayStep),
    SetWatches(Batch),
    RemoveWatch,
    Ephemeral(String, Step),
    Close,
}

impl<T> Purpose<T> {
    fn decode_reply(&self, op: OpCode, body: &[u8]) -> Result<Response, DecodeError> {
        match self {
            Purpose::User(request) => request.decode_reply(body),
            _ => Response::decode(op, body),
        }
    }
}

/// A request that waits for its reply on this connection.
#[derive(Debug)]
pub(super) struct InFlight<T> {
    pub(super) purpose: Purpose<T>,
    sent_at: Duration,
    /// The newest transaction known when it was sent.
    pub(super) seen: Zxid,
    /// Number of bytes sent on this connection before it.
    starts_at: u64,
    /// The connection broke at its reply, so it must not be sent again.
    pub(super) is_poison: bool,
    /// Writes with known results, to be answered right after this request.
    pub(super) then: Vec<Request<T>>,
}

/// A search for a server that takes writes.
#[derive(Debug)]
struct Probe {
    /// Time of the next probe; `None` while one is in flight.
    at: Option<Duration>,
    /// Whether a request for the server list is pending.
    is_listing: bool,
    pause: Duration,
    server: Option<ServerAddress>,
}

/// A connection with a session on it.
#[derive(Debug)]
pub(super) struct Serving<T> {
    server: ServerAddress,
    pub(super) exchange: Exchange<InFlight<T>>,
    pub(super) outcome_record: OutcomeRecord,
    pub(super) features: Features,
    pub(super) progress: Progress,
    pub(super) pings: PingTimer<Duration>,
    /// `Some` while the server does not take writes.
    probe: Option<Probe>,
    /// Ephemerals that a throttled server did not create, and when to try each again.
    throttled: Vec<(Duration, String)>,
    /// Whether the connection has done more than the handshake.
    is_healthy: bool,
    pub(super) close_sent: bool,
    pub(super) close_confirmed: bool,
}

impl<T> Serving<T> {
    /// When the next timer is due.
    pub(super) fn deadline(&self, timeout: Duration) -> Option<Duration> {
        let timers = [
            self.silent_at(timeout),
            self.pings.ping_at(timeout),
            self.probe.as_ref().and_then(|probe| probe.at),
        ];
        timers.into_iter().flatten().chain(self.throttled.iter().map(|(at, _)| *at)).min()
    }

    /// Deadline after which the connection is considered dead. An idle server sends nothing, so a ping must be sent first.
    fn silent_at(&self, timeout: Duration) -> Option<Duration> {
        (self.pings.awaits_answer() || self.exchange.waiting() > 0).then(|| self.pings.silent_at(timeout))
    }
}

impl<T: Caller> Machine<T> {
    /// Starts the session's work after the handshake.
    pub(super) fn begin_serving(&mut self, server: ServerAddress, is_read_only: bool) {
        let probe = is_read_only.then(|| Probe {
            at: Some(self.now + PROBE_PAUSES.0),
            is_listing: false,
            pause: PROBE_PAUSES.0,
            server: None,
        });
        self.status.server = Some(server.clone());
        self.status.problem = None;
        self.status.state = if is_read_only { State::ConnectedReadOnly } else { State::Connected };
        let exchange = Exchange::new(1, self.last_zxid_seen);
        self.phase = Phase::Serving(Box::new(Serving {
            server,
            exchange: if self.config.exactly_once { exchange.telling() } else { exchange },
            outcome_record: OutcomeRecord::None,
            features: Features::Unknown,
            progress: Progress::default(),
            pings: PingTimer::new(self.now),
            probe,
            throttled: Vec::new(),
            is_healthy: false,
            close_sent: false,
            close_confirmed: false,
        }));
        // Identities come first, because everything else may need them.
        for identity in 0..self.identities.len() {
            self.send_identity(identity);
        }
        // The missed events precede all replies, including the recovered ones of writes.
        self.restore_watches();
        self.query_write_outcomes(is_read_only);
        self.create_ephemerals();
        self.publish();
        self.complete_succession();
        self.pump();
    }

    /// Creates the ephemerals that the session takes over from its predecessor.
    fn create_ephemerals(&mut self) {
        let Phase::Serving(serving) = &self.phase else { return };
        // Read-only servers create nothing. Before any write, the outcome of the earlier ones must be known.
        if serving.probe.is_none() && serving.outcome_record != OutcomeRecord::Asked {
            for path in self.carry_over.to_create() {
                self.send_step(path, Step::Create);
            }
        }
    }

    pub(super) fn send(&mut self, op: OpCode, frame: &[u8], purpose: Purpose<T>) {
        if let Phase::Serving(_) = &self.phase {
            let at = self.write(frame);
            self.written_at(at, op, purpose);
        }
    }

    /// Appends a frame to the output and returns its position. [`written_at`](Self::written_at) must follow.
    fn write(&mut self, frame: &[u8]) -> usize {
        let at = self.output.len();
        self.output.extend_from_slice(frame);
        at
    }

    /// Assigns the xid of the frame at `at`, and records the request as in flight.
    fn written_at(&mut self, at: usize, op: OpCode, purpose: Purpose<T>) {
        let starts_at = self.written_total + (at - self.written) as u64;
        let Phase::Serving(serving) = &mut self.phase else { return };
        let seen = serving.exchange.last_zxid_seen();
        let in_flight =
            InFlight { purpose, sent_at: self.now, seen, starts_at, is_poison: false, then: Vec::new() };
        serving.pings.sent(self.now);
        let xid = serving.exchange.send(op, in_flight);
        self.output[at..][XID_AT].copy_from_slice(&xid.0.to_be_bytes());
    }

    pub(super) fn set_watches(&mut self, batch: Batch) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        serving.progress.restoring += 1;
        let (op, frame) = batch.request();
        self.send(op, &frame, Purpose::SetWatches(batch));
    }

    pub(super) fn send_identity(&mut self, index: usize) {
        let frame = self.identities[index].frame.clone();
        self.send(OpCode::Auth, &frame, Purpose::Identity(index));
    }

    fn send_step(&mut self, path: String, step: Step) {
        if let Some((op, frame)) = self.carry_over.request(&path, &step) {
            self.send(op, &frame, Purpose::Ephemeral(path, step));
        }
    }

    /// Removes a watch from the server after its last watcher is gone.
    pub(super) fn remove_watch(&mut self, kind: WatcherKind, path: String) {
        // A request in flight or in the queue may set the same watch again. Its reply must find the watch set.
        let Phase::Serving(serving) = &self.phase else { return };
        if self.setting_watches > 0 {
            let under_way = serving.exchange.tags().filter_map(|in_flight| match &in_flight.purpose {
                Purpose::User(request) => Some(request),
                _ => None,
            });
            let sets_it = |request: &Request<T>| {
                matches!(&request.effect, Effect::Watch { kind: other, path: at, .. }
                    if other.at_server() == kind && *at == path)
            };
            if under_way.chain(&self.queue).any(sets_it) {
                return;
            }
        }
        let mut frame = Vec::new();
        Frame::RemoveWatches { path: path.into(), kind }.encode(Xid(0), &mut frame);
        self.send(OpCode::RemoveWatches, &frame, Purpose::RemoveWatch);
    }

    /// Sends queued requests up to the limits on requests in flight and unwritten bytes.
    pub(super) fn pump(&mut self) {
        loop {
            let Phase::Serving(serving) = &self.phase else { return };
            let room = self.config.max_outstanding.saturating_sub(serving.exchange.waiting());
            if room == 0 || self.output.len() - self.written >= MAX_UNWRITTEN {
                return;
            }
            let (close_sent, outcome_record) = (serving.close_sent, serving.outcome_record);
            if self.next_must_wait() || self.must_detect_features() {
                return;
            }
            if self.request_notices() {
                continue;
            }
            let Some(mut request) = self.queue.pop_front() else {
                if self.closing.is_some() && !close_sent {
                    // Users of the session's ephemerals must learn of the end before the servers delete them.
                    self.status.ended = Some(self.end_of_session(EndCause::Closed));
                    self.publish();
                    let mut frame = Vec::new();
                    Frame::CloseSession.encode(Xid(0), &mut frame);
                    self.send(OpCode::CloseSession, &frame, Purpose::Close);
                    if let Phase::Serving(serving) = &mut self.phase {
                        serving.close_sent = true;
                    }
                }
                return;
            };
            if let DeliveryState::Answered(answer) = std::mem::take(&mut request.delivery) {
                self.answer_in_order(request, answer);
                continue;
            }
            if request.is_cancelled() {
                self.setting_watches -= usize::from(request.sets_watch());
                continue;
            }
            let overtaken = request.overtaken.as_ref().and_then(|overtaken| overtaken.refuse(request.op));
            if let Some(error) = overtaken.or_else(|| self.missing_feature(&request)) {
                self.answer_in_order(request, Box::new(Err(error)));
                continue;
            }
            request.sends += 1;
            let at = self.write(&request.frame);
            let may_repeat =
                request.is_repeatable(self.config.retry) || outcome_record != OutcomeRecord::None;
            if !may_repeat {
                request.forget_content();
            }
            self.written_at(at, request.op, Purpose::User(request));
        }
    }

    /// Sends heartbeats, detects an unresponsive server, and probes for a server that accepts writes.
    pub(super) fn keep_alive(&mut self) {
        let Some(timeout) = self.session.as_ref().map(|session| session.timeout) else { return };
        let Phase::Serving(serving) = &mut self.phase else { return };
        if serving.silent_at(timeout).is_some_and(|at| self.now >= at) {
            let silence = self.now.saturating_sub(serving.pings.last_received());
            return self.lose(LossCause::Silence(silence));
        }
        if serving.pings.take_due(timeout, self.now) {
            let mut frame = Vec::new();
            Frame::Ping.encode(Xid::PING, &mut frame);
            self.send(OpCode::Ping, &frame, Purpose::Ping);
        }
        let Phase::Serving(serving) = &mut self.phase else { return };
        let now = self.now;
        let due: Vec<_> = serving.throttled.extract_if(.., |(at, _)| *at <= now).collect();
        if !due.is_empty() {
            due.into_iter().for_each(|(_, path)| self.send_step(path, Step::Create));
            // Some of them may no longer be wanted, so the succession may be complete now.
            self.complete_succession();
        }
        let Phase::Serving(serving) = &mut self.phase else { return };
        if let Some(probe) = &mut serving.probe
            && probe.at.is_some_and(|at| self.now >= at)
        {
            match self.rotation.next() {
                Some(server) if server != serving.server => {
                    probe.at = None;
                    probe.server = Some(server.clone());
                    self.actions.push_back(Action::Probe { server });
                }
                Some(_) => probe.at = Some(self.now + probe.pause),
                None => {
                    // The search needs a new list of servers. If none arrives, it asks again.
                    probe.at = Some(self.now + listing_timeout(&self.config));
                    probe.is_listing = true;
                    self.actions.push_back(Action::ListServers);
                }
            }
        }
    }

    /// Supplies the servers to probe for write support.
    pub(super) fn servers_to_probe(&mut self, servers: Vec<ServerAddress>) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        let Some(probe) = &mut serving.probe else { return };
        if std::mem::take(&mut probe.is_listing) {
            self.rotation.fill(servers);
            probe.pause = (probe.pause * 2).min(PROBE_PAUSES.1);
            probe.at = Some(self.now + probe.pause);
        }
    }

    /// Answers [`Action::Probe`]: whether the server takes writes.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use ostler_client::machine::{Action, Machine};
    /// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
    /// # machine.next_action();
    /// // Nothing was asked. A late answer changes nothing.
    /// machine.probed(now, true);
    /// assert!(machine.next_action().is_none());
    /// ```
    pub fn probed(&mut self, now: Duration, takes_writes: bool) {
        self.tick(now);
        let Phase::Serving(serving) = &mut self.phase else { return };
        let Some(probe) = &mut serving.probe else { return };
        let Some(server) = probe.server.take() else { return };
        if takes_writes {
            self.rotation.prefer(server);
            return self.lose(LossCause::LeftForBetter);
        }
        probe.at = Some(self.now + probe.pause);
    }

    /// Handles a frame from the server.
    pub(super) fn serve(&mut self, payload: &[u8]) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        // A notice does not show that the server hears this client, so it postpones no timeout.
        if let Ok((header, body)) = ReplyHeader::decode(payload)
            && header.xid == NOTICE_XID
        {
            return self.handle_notice(header, body);
        }
        serving.pings.received(self.now);
        match serving.exchange.receive(payload) {
            Err(error) => {
                if let Some(oldest) = serving.exchange.oldest() {
                    oldest.is_poison = true;
                }
                self.lose(LossCause::Protocol(error));
            }
            Ok(Incoming::Event { zxid, event }) => self.handle_event(zxid, event),
            Ok(Incoming::Reply { tag, op, header, body }) => self.reply(tag, op, header, body),
        }
    }

    /// Handles a reply, unless it shows an older state than the program has seen.
    fn reply(&mut self, in_flight: InFlight<T>, op: OpCode, header: ReplyHeader, body: &[u8]) {
        self.release_events();
        if header.err == AUTH_REQUIRED.code() {
            return self.auth_required(in_flight);
        }
        let seen = self.last_zxid_seen;
        let Phase::Serving(serving) = &mut self.phase else { return };
        self.last_zxid_seen = serving.exchange.last_zxid_seen();
        let shows_state = !matches!(op, OpCode::Ping | OpCode::Auth | OpCode::Sasl);
        // The reply that starts a replay has the position in the past as its zxid.
        let is_past = matches!(in_flight.purpose, Purpose::Replay(ReplayStep::From(_)));
        let is_old = header.zxid.0 > 0 && header.zxid < seen && !is_past;
        // A lagging server may also report that a znode does not exist.
        let is_stale = shows_state && is_old && (header.err == 0 || requests::is_read(op));
        self.note_contact(&in_flight, header.err != 0, is_stale);
        if is_stale && self.can_retry_elsewhere(&in_flight.purpose, op) {
            if let Phase::Serving(serving) = &mut self.phase {
                // Restore its position, because other requests were sent after it.
                serving.exchange.put_back(header.xid, op, in_flight);
            }
        } else {
            let result = match header.err {
                0 => match in_flight.purpose.decode_reply(op, body) {
                    Ok(response) => Ok(Reply { zxid: header.zxid, response }),
                    Err(error) => Err(Error::reply(error)),
                },
                code => Err(Error::refused(code)),
            };
            let InFlight { purpose, then, .. } = in_flight;
            self.replied(purpose, result);
            if shows_state {
                self.reach(header.zxid);
            }
            for mut request in then {
                if let DeliveryState::Answered(answer) = std::mem::take(&mut request.delivery) {
                    self.replied_to_user(request, *answer);
                }
            }
        }
        if is_stale {
            self.lose(LossCause::Protocol(ProtocolError::ZxidWentBack { got: header.zxid, seen }));
        }
    }

    /// Updates the connection's health and the session's last contact from a reply.
    fn note_contact(&mut self, in_flight: &InFlight<T>, is_error: bool, is_stale: bool) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        // A connection is not healthy while the server rejects, or may still reject, a setup request.
        let is_refusal = is_error && !matches!(in_flight.purpose, Purpose::User(_));
        let may_refuse = |in_flight: &InFlight<T>| match in_flight.purpose {
            Purpose::Identity(_) | Purpose::SetWatches(_) | Purpose::Ephemeral(..) => true,
            Purpose::Replay(_) => serving.progress.is_replaying,
            _ => false,
        };
        if !(serving.is_healthy || is_stale || is_refusal)
            && self.carry_over.open() == 0
            && !serving.exchange.tags().any(may_refuse)
        {
            serving.is_healthy = true;
            self.rotation.good();
        }
        // A read-only server keeps no session alive.
        if let Some(session) = &mut self.session
            && serving.probe.is_none()
        {
            session.last_contact = session.last_contact.max(in_flight.sent_at);
        }
    }

    /// Whether a request with a stale reply can be retried on another server.
    fn can_retry_elsewhere(&self, purpose: &Purpose<T>, op: OpCode) -> bool {
        let Phase::Serving(serving) = &self.phase else { return false };
        match purpose {
            Purpose::User(request) => {
                let is_remembered = serving.outcome_record.of(op).is_some();
                requests::is_read(op) || !is_remembered && request.is_repeatable(self.config.retry)
            }
            Purpose::Close => false,
            Purpose::Ping
            | Purpose::OutcomeRecord
            | Purpose::Features
            | Purpose::Identity(_)
            | Purpose::Replay(_)
            | Purpose::SetWatches(_)
            | Purpose::RemoveWatch
            | Purpose::Ephemeral(..) => true,
        }
    }

    fn replied(&mut self, purpose: Purpose<T>, result: Result<Reply, Error>) {
        match purpose {
            Purpose::User(request) => {
                let result = match &request.overtaken {
                    Some(overtaken) => overtaken.check(result),
                    None => result,
                };
                self.replied_to_user(request, result);
            }
            // An error means that the watch does not exist, which is equivalent to its removal.
            Purpose::Ping | Purpose::RemoveWatch => {}
            Purpose::OutcomeRecord => {
                self.handle_write_outcomes(result);
                self.create_ephemerals();
                // Some ephemerals may no longer be wanted, so the succession may be complete now.
                self.complete_succession();
            }
            Purpose::Features => self.handle_features(result),
            Purpose::Identity(index) => match result {
                Ok(_) => {
                    let callers = std::mem::take(&mut self.identities[index].callers);
                    self.answer_all(callers, OpCode::Auth, Ok(()));
                }
                Err(Error::Server { code: ErrorCode::AuthFailed, .. }) => {
                    self.finish(EndCause::AuthFailed, State::AuthFailed);
                }
                Err(error) => self.refused(&error),
            },
            Purpose::Replay(step) => self.handle_replay_step(step, result),
            Purpose::SetWatches(batch) => {
                if let Phase::Serving(serving) = &mut self.phase {
                    serving.progress.restoring -= 1;
                }
                match result {
                    Ok(_) => self.watches_restored(&batch),
                    Err(error) => self.watches_refused(batch, &error),
                }
            }
            Purpose::Ephemeral(path, step) => self.handle_recreate_reply(path, &step, result),
            Purpose::Close => {
                if let Phase::Serving(serving) = &mut self.phase {
                    serving.close_confirmed = result.is_ok();
                }
                self.finish(EndCause::Closed, State::Closed);
            }
        }
    }

    /// Handles the answer to a step of creating an ephemeral again in a successor session.
    fn handle_recreate_reply(&mut self, path: String, step: &Step, result: Result<Reply, Error>) {
        let Some(session) = self.session.as_ref().map(|session| session.id) else { return };
        let answer = result.map(|reply| reply.response).map_err(|error| error.code());
        match answer {
            // This error is unrelated to the ephemeral. The next connection retries.
            Err(Some(code @ (ErrorCode::SessionExpired | ErrorCode::SessionMoved))) => {
                return self.lose(LossCause::Refused(code.code()));
            }
            Err(Some(ErrorCode::ThrottledOp)) if let Some(times) = self.carry_over.throttled(&path) => {
                let at = self.now + self.rotation.pause_after(times);
                if let Phase::Serving(serving) = &mut self.phase {
                    serving.throttled.push((at, path));
                }
                return;
            }
            answer => {
                if let Some(step) = self.carry_over.answered(&path, step, answer, session) {
                    self.send_step(path, step);
                }
            }
        }
        self.complete_succession();
    }

    fn watches_restored(&mut self, batch: &Batch) {
        for watcher in self.watches.armed(&batch.watches) {
            if !(self.is_replaying() && self.watches.is_resumable(watcher)) {
                self.actions.push_back(Action::Missed { watcher });
            }
        }
    }

    /// Handles a server's refusal to set watches again.
    fn watches_refused(&mut self, batch: Batch, error: &Error) {
        match error {
            // The server will never accept this batch.
            Error::Server {
                code:
                    ErrorCode::BadArguments
                    | ErrorCode::MarshallingError
                    | ErrorCode::NoAuth
                    | ErrorCode::NoNode
                    | ErrorCode::Unimplemented,
                ..
            } => {
                if self.is_replaying() {
                    return self.abandon_replay(error);
                }
                // A single watch may be the cause, so each half is tried alone.
                match batch.halves() {
                    Ok(halves) => halves.into_iter().for_each(|half| self.set_watches(half)),
                    Err(batch) => {
                        for watcher in self.watches.refused(&batch.watches) {
                            self.actions.push_back(Action::WatchEnded { watcher, end: None });
                        }
                    }
                }
            }
            error => self.refused(error),
        }
    }

    /// Disconnects from a server that temporarily rejects a connection setup request.
    pub(super) fn refused(&mut self, error: &Error) {
        let code = match error {
            Error::Server { code, .. } => code.code(),
            Error::ServerCode { code, .. } => *code,
            // The other errors come from malformed bodies, and these replies have none.
            _ => 0,
        };
        self.lose(LossCause::Refused(code));
    }

    /// Answers an application request, and applies its effect on the client's state.
    pub(super) fn replied_to_user(&mut self, request: Request<T>, result: Result<Reply, Error>) {
        let result = match result {
            // The first attempt may have succeeded, or others may have changed the znode.
            Err(Error::Server { code: ErrorCode::BadVersion | ErrorCode::NoNode, .. })
                if request.versioned && request.is_repeated =>
            {
                Err(Error::outcome_unknown(LossCause::ClosedByServer))
            }
            Ok(reply) => request.failed_operation(&reply).map_or(Ok(reply), Err),
            Err(error) => Err(error),
        };
        self.apply_effect(&request, &result);
        if request.caller.is_gone() {
            self.undo_effect(&request.effect);
        }
        self.answer(request, result);
    }

    fn apply_effect(&mut self, request: &Request<T>, result: &Result<Reply, Error>) {
        match (&request.effect, result) {
            (Effect::Watch { watcher, kind, path }, Ok(_)) => {
                self.watches.set(*watcher, *kind, path);
                if request.caller.wants_resumable_watch() {
                    self.watches.make_resumable(*watcher);
                }
            }
            // The watch waits for the znode to be created.
            (Effect::Watch { watcher, path, .. }, Err(Error::Server { code: ErrorCode::NoNode, .. }))
                if request.op == OpCode::Exists =>
            {
                self.watches.set(*watcher, WatchKind::Exist, path);
            }
            (Effect::Unwatch { kind, path }, Ok(_)) => {
                for watcher in self.watches.removed(*kind, path) {
                    self.actions.push_back(Action::WatchEnded { watcher, end: None });
                }
            }
            (Effect::Ephemeral, Ok(Reply { response, .. })) => match response {
                Response::Path { path } | Response::PathAndStat { path, .. } => self.carry_over.created(path),
                _ => {}
            },
            (Effect::Register(ephemeral), Ok(Reply { response, .. })) => {
                let session = self.session.as_ref().map(|session| session.id);
                match response {
                    Response::PathAndStat { path, .. } => {
                        self.carry_over.created(path);
                        self.carry_over.register(ephemeral.clone());
                    }
                    Response::Stat { stat } if Some(stat.ephemeral_owner) == session => {
                        self.carry_over.created(&ephemeral.path);
                        self.carry_over.register(ephemeral.clone());
                    }
                    _ => {}
                }
            }
            (
                Effect::Multi { ephemerals, deleted },
                Ok(Reply { response: Response::Multi { results }, .. }),
            ) => {
                deleted.iter().for_each(|path| self.carry_over.deleted(path));
                for &index in ephemerals {
                    if let Some(OpResult::Create2 { path, .. }) = results.get(index) {
                        self.carry_over.created(path);
                    }
                }
            }
            (Effect::Multi { .. }, Ok(_)) => {}
            (Effect::Deleted { path }, Ok(_) | Err(Error::Server { code: ErrorCode::NoNode, .. })) => {
                self.carry_over.deleted(path);
            }
            (Effect::None, _) | (_, Err(_)) => {}
        }
    }

    /// Undoes the effect of a request whose caller is gone. The caller has also dropped the handle that would have undone
    /// it later.
    fn undo_effect(&mut self, effect: &Effect) {
        match effect {
            Effect::Watch { watcher, .. } => {
                if let Some((kind, path)) = self.watches.forget(*watcher) {
                    self.remove_watch(kind, path);
                }
            }
            Effect::Register(ephemeral) => self.carry_over.unregister(&ephemeral.path, ephemeral.id),
            Effect::None
            | Effect::Unwatch { .. }
            | Effect::Ephemeral
            | Effect::Multi { .. }
            | Effect::Deleted { .. } => {}
        }
    }

    /// Reports the succession once everything has been carried over.
    fn complete_succession(&mut self) {
        let is_read_only = matches!(&self.phase, Phase::Serving(serving) if serving.probe.is_some());
        let Some(session) = self.session.as_ref().filter(|_| !is_read_only).map(super::Session::info) else {
            return;
        };
        if let Some(succession) = self.carry_over.finish(session, self.watches.count()) {
            self.actions.push_back(Action::Succeeded(Box::new(succession)));
        }
    }

    /// Handles a reply of `bytes`, more than this client accepts. Other servers would send the same, so the request
    /// fails.
    pub(super) fn reply_too_long(&mut self, bytes: usize) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        let Some(oldest) = serving.exchange.oldest() else { return };
        oldest.is_poison = true;
        if let Purpose::User(request) = std::mem::replace(&mut oldest.purpose, Purpose::Ping) {
            let limit = self.config.max_reply_bytes;
            self.answer(request, Err(Error::ReplyTooLong { bytes, limit, request: Default::default() }));
        }
    }

    /// Handles the loss of the connection. Another one follows.
    pub(super) fn lose(&mut self, cause: LossCause) {
        let Phase::Serving(serving) = &self.phase else { return };
        let is_healthy = serving.is_healthy;
        if self.closing.is_some() {
            self.status.lost = Some(cause);
            return self.finish(EndCause::Closed, State::Closed);
        }
        if !is_healthy {
            self.rotation.failed();
        }
        self.suspend_watches();
        let phase = std::mem::replace(&mut self.phase, Phase::Waiting { until: self.now });
        if let Phase::Serving(serving) = phase {
            self.drain(*serving, &cause);
        }
        self.status.state = State::Disconnected;
        self.status.server = None;
        self.status.lost = Some(cause);
        self.actions.push_back(Action::Disconnect);
        self.publish();
        self.wait();
    }

    /// Answers the requests of a lost connection, or keeps them for the next one.
    pub(super) fn drain(&mut self, serving: Serving<T>, cause: &LossCause) {
        let mut again: VecDeque<Request<T>> = VecDeque::new();
        let (mut unknown, mut unsent) = (0, 0);
        // Once the outcome of a write is unknown, later writes fail too, because they may depend on it.
        let mut keeps_writes = serving.outcome_record != OutcomeRecord::None;
        // Positions in `again` up to which reads are marked as overtaken, and as followed by a write in doubt.
        let (mut marked, mut followed) = (0, 0);
        for (xid, in_flight) in serving.exchange.into_waiting() {
            let InFlight { purpose, seen, starts_at, is_poison, then, .. } = in_flight;
            let was_sent = starts_at < self.written_total;
            // All other requests are made anew on the next connection if they are needed.
            if let Purpose::User(mut request) = purpose {
                let op = request.op;
                let is_repeatable = !is_poison && request.is_repeatable(self.config.retry);
                let may_repeat = keeps_writes && !is_poison && request.sends < MAX_SENDS;
                if !was_sent {
                    request.sends -= 1;
                }
                if was_sent && !requests::is_read(op) && serving.outcome_record.of(op).is_none() {
                    let overtaken = Overtaken { as_of: seen, cause: cause.clone() };
                    overtaken.mark(&mut again, &mut marked);
                }
                match serving.outcome_record.of(op) {
                    Some(generation) if was_sent => {
                        let before =
                            again.range_mut(followed..).filter(|it| read_ordering::shows_state(it.op));
                        for read in before.filter(|read| {
                            matches!(read.delivery, DeliveryState::ToSend) && read.overtaken.is_none()
                        }) {
                            read.delivery = DeliveryState::BeforeDoubt;
                        }
                        followed = again.len();
                        let doubt = Doubt { xid, generation, seen, may_repeat, cause: cause.clone() };
                        request.delivery = DeliveryState::InDoubt(doubt);
                        again.push_back(request);
                    }
                    _ if keeps_writes && !was_sent => again.push_back(request),
                    _ if is_repeatable => {
                        request.is_repeated |= was_sent;
                        again.push_back(request);
                    }
                    _ if was_sent || request.may_be_applied() => {
                        unknown += 1;
                        keeps_writes &= requests::is_read(op);
                        self.answer(request, Err(Error::outcome_unknown(cause.clone())));
                    }
                    _ => {
                        unsent += 1;
                        self.answer(request, Err(Error::not_sent(cause.clone())));
                    }
                }
            }
            again.extend(then);
        }
        for request in std::mem::take(&mut self.queue) {
            let is_new = matches!(request.delivery, DeliveryState::ToSend);
            let is_cancelled = request.caller.is_gone() && request.sends == 0;
            if keeps_writes || !is_new || requests::is_read(request.op) || is_cancelled {
                again.push_back(request);
            } else if request.may_be_applied() {
                unknown += 1;
                self.answer(request, Err(Error::outcome_unknown(cause.clone())));
            } else {
                unsent += 1;
                self.answer(request, Err(Error::not_sent(cause.clone())));
            }
        }
        self.queue = again;
        // A request that is reported as unsent must not be sent any more.
        self.output.clear();
        self.written = 0;
        self.carry_over.failed(unknown, unsent);
    }
}

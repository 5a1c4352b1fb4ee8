//! The sockets of one client, and the transfer of bytes between them and its [`Relay`].

pub(super) mod reload;
mod upstream;

use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};

use mio::Interest;
use mio::event::Event as Readiness;
use mio::unix::SourceFd;
use ostler_platform::host_probe::HostProbe;
use ostler_platform::log_rate_limit::{self, Line};
use ostler_types::SessionId;
use ostler_types::time::{Millis, MonoTime};

use super::event_loop::{Context, Source};
use super::handshakes::Share;
use super::memory::Usage;
use super::owner::{Answer, Query};
use super::socket::{Input, Socket};
use crate::machine::{CloseReason, Event, Relay, Server, ServerKey};

/// Time for the last output of a closing connection, and for its peers to close theirs. Closing a socket with unread input would
/// reset it, which can destroy that output.
const LINGER: Millis = Millis(2_000);
/// Interval at which each session considers a move to a better server.
const BALANCE_INTERVAL: Millis = Millis(3_000);

/// Approximate memory of a TLS session, in bytes.
const TLS_BYTES: usize = 32 << 10;

/// The knowledge about a client's process, for `--close-on-exit`.
enum Process {
    NotSearched,
    /// The handshake waits for the result.
    Searching(Query),
    /// The descriptor is registered for the exit. After the client has closed its connection, the server connection stays open for
    /// [`LINGER`], because the kernel closes a process's sockets before it reports the exit.
    Running {
        _pidfd: OwnedFd,
    },
    Exited,
    /// The session ends only as it would without the proxy.
    Unknown,
}

pub(super) struct Client {
    /// Index in the event loop's table.
    index: usize,
    peer: SocketAddr,
    pub(super) relay: Relay,
    /// `None` after the client has closed its connection.
    socket: Option<Socket>,
    /// Set if the sender of a four-letter word has closed its side.
    has_input_ended: bool,
    server: Option<(ServerKey, Socket)>,
    /// It shares the token of `server`. A spurious event only causes an attempt that would block.
    candidate: Option<(ServerKey, Socket)>,
    /// The addresses that have failed in the current round of attempts.
    tried: Vec<ServerKey>,
    /// Set after a round in which no server accepted the proxy's extension of the handshake.
    omits_hello: bool,
    pub(super) session: Option<SessionId>,
    process: Process,
    /// Set while the client is silent.
    probe: Option<Box<HostProbe>>,
    balance_at: MonoTime,
    /// Set once the relay has ended.
    drop_at: Option<MonoTime>,
    /// This client's part of the total memory.
    pub(super) memory: Usage,
    pub(super) handshakes: Share,
    /// Whether the client is in the event loop's ready queue.
    pub(super) is_queued: bool,
}

impl Client {
    pub(super) fn new(
        index: usize,
        (socket, peer): (Socket, SocketAddr),
        cx: &Context,
        now: MonoTime,
    ) -> Client {
        Client {
            index,
            peer,
            relay: Relay::new(cx.settings.relay, now),
            socket: Some(socket),
            has_input_ended: false,
            server: None,
            candidate: None,
            tried: Vec::new(),
            omits_hello: false,
            session: None,
            process: Process::NotSearched,
            probe: None,
            balance_at: now + BALANCE_INTERVAL,
            drop_at: None,
            memory: Usage::default(),
            handshakes: Share::default(),
            is_queued: false,
        }
    }

    pub(super) fn note(&mut self, source: Source, event: &Readiness) {
        match source {
            Source::Client(_) => self.socket.iter_mut().for_each(|socket| socket.note(event)),
            Source::Server(_) => {
                self.server.iter_mut().chain(&mut self.candidate).for_each(|(_, socket)| socket.note(event))
            }
            Source::Process(_) if matches!(self.process, Process::Running { .. }) => {
                self.process = Process::Exited
            }
            _ => {}
        }
    }

    pub(super) fn usage(&self, has_tls: bool) -> Usage {
        let tls = if has_tls { self.server.iter().chain(&self.candidate).count() * TLS_BYTES } else { 0 };
        Usage {
            buffers: self.relay.memory(),
            watches: self.relay.watch_memory(),
            fixed: size_of::<Client>() + tls,
        }
    }

    pub(super) fn forget_watches(&mut self) {
        self.relay.forget_watches();
        let line = Line::warning(
            "a session has too many watches to move to another server; remedy: raise --max-memory",
        );
        if let Some(text) = log_rate_limit::due(line) {
            tracing::warn!(client = %self.peer, session = self.session.map(display), "{text}");
        }
    }

    /// Starts the search for the client's process, if sessions are to end with their processes. Returns whether it is in progress.
    fn search_process(&mut self, cx: &Context) -> bool {
        if matches!(self.process, Process::NotSearched) {
            self.process = Process::Unknown;
            if let Some(owners) = cx.owners.as_ref().filter(|_| !self.relay.is_four_letter_word())
                && let Some(Ok(local)) = self.socket.as_ref().map(Socket::local_address)
            {
                let query = Query { index: self.index, peer: self.peer, local };
                owners.ask(query);
                self.process = Process::Searching(query);
            }
        }
        matches!(self.process, Process::Searching(_))
    }

    pub(super) fn owner_found(&mut self, query: Query, answer: Answer, cx: &Context) {
        if !matches!(self.process, Process::Searching(own) if own == query) {
            return;
        }
        let watch = |pidfd: OwnedFd| {
            let token = Source::Process(self.index).token();
            cx.registry
                .register(&mut SourceFd(&pidfd.as_raw_fd()), token, Interest::READABLE)
                .map_err(|error| error.to_string())?;
            Ok(Process::Running { _pidfd: pidfd })
        };
        self.process = answer.and_then(watch).unwrap_or_else(|cause| {
            if let Some(text) = log_rate_limit::due(Line::warning(
                "cannot identify a client's process, so its session ends only by its timeout",
            )) {
                tracing::warn!(client = %self.peer, cause, "{text}");
            }
            Process::Unknown
        });
    }

    /// Closes the session if the client's process has exited and its connection has closed with it.
    fn handle_exit(&mut self, cx: &Context) {
        match (&self.process, &self.socket) {
            // A child process has inherited the connection.
            (Process::Exited, Some(socket)) if !socket.is_hung_up() => self.process = Process::Unknown,
            (Process::Exited, None) => {
                self.process = Process::Unknown;
                let is_open =
                    self.relay.close_reason() == Some(CloseReason::ClientClosed) && self.server.is_some();
                if is_open && self.relay.close_session() {
                    cx.metrics.exits.inc();
                    if let Some(text) =
                        log_rate_limit::due(Line::event("closing the session of a process that has exited"))
                    {
                        tracing::info!(client = %self.peer, session = self.session.map(display), "{text}");
                    }
                }
            }
            _ => {}
        }
    }

    pub(super) fn deadline(&self) -> MonoTime {
        let probe_at =
            self.probe.as_ref().map(|probe| probe.due()).or(self.relay.silence().map(|(_, from)| from));
        self.drop_at.unwrap_or_else(|| self.relay.deadline()).min(probe_at.unwrap_or(MonoTime::MAX))
    }

    fn probe_host(&mut self, cx: &mut Context, now: MonoTime) {
        if let Some(probe) = self.probe.as_mut().filter(|_| self.drop_at.is_some()) {
            probe.close(now);
        }
        let silent_since = self.relay.silence().filter(|&(_, from)| now >= from).map(|(heard, _)| heard);
        if self.probe.as_ref().is_some_and(|probe| now >= probe.due()) {
            // Otherwise the deadline stays overdue, and brings the client back.
            let Some(left) = cx.probes_left.checked_sub(1) else { return };
            cx.probes_left = left;
        }
        if let Some(socket) = &self.socket
            && HostProbe::advance(&mut self.probe, socket.stream(), silent_since, now)
            && let Some(probe) = &self.probe
        {
            self.report_host(probe.host_answers(), cx);
        }
    }

    /// Ends the probe at the end of the client's input.
    fn end_probe(&mut self, is_error: bool, cx: &mut Context, now: MonoTime) {
        if let Some(probe) = self.probe.take().filter(|_| !is_error) {
            self.report_host(probe.peer_closed(now), cx);
        }
    }

    fn report_host(&self, host_answers: Option<bool>, cx: &mut Context) {
        if let Some(report) = self.relay.host_report(host_answers)
            && let Some(reports) = self.reports(Server::takes_host_reports, cx)
        {
            reports.hosts.insert(report.session, report);
        }
    }

    /// Returns the queue for the session's server, if that `takes` the report. It closes its connection at the expiry.
    fn reports<'c>(
        &self,
        takes: fn(&Server) -> bool,
        cx: &'c mut Context,
    ) -> Option<&'c mut super::event_loop::Reports> {
        let &key = self.server.as_ref().map(|(key, _)| key).or(self.tried.last())?;
        cx.servers.get(key).is_some_and(takes).then(|| cx.reports.entry(key).or_default())
    }

    /// Whether input is waiting that [`serve`](Self::serve) would take.
    pub(super) fn has_input(&self, cx: &Context) -> bool {
        let is_closing = self.drop_at.is_some();
        let reads_client = is_closing || self.relay.reads_client() && !cx.is_stopping;
        reads_client && self.socket.as_ref().is_some_and(Socket::is_readable)
            || (is_closing || self.relay.reads_server())
                && self.server.as_ref().is_some_and(|(_, socket)| socket.is_readable())
            || self.candidate.as_ref().is_some_and(|(_, socket)| socket.is_readable())
    }

    /// Whether both connections are closed, or their time is up.
    pub(super) fn is_finished(&self, now: MonoTime) -> bool {
        self.drop_at.is_some_and(|at| now >= at || self.socket.is_none() && self.server.is_none())
    }

    /// Reads once from each socket, and writes all that they take. Each buffer may grow to `allowance` bytes.
    pub(super) fn serve(&mut self, cx: &mut Context, allowance: usize, now: MonoTime) {
        self.relay.set_allowance(allowance);
        if self.drop_at.is_none() {
            let read_bytes = allowance.min(cx.scratch.len());
            self.read_server(cx, read_bytes, now);
            self.read_candidate(cx, now);
            self.read_client(cx, read_bytes, now);
            if !self.has_input(cx) {
                self.relay.tick(now);
            }
            if cx.is_stopping && !self.relay.is_waiting() {
                self.relay.close(CloseReason::ProxyStopped);
            }
            self.update_server(cx, now);
            self.update_candidate(cx, now);
            self.report(cx, now);
        } else {
            self.discard_input(cx, now);
        }
        self.probe_host(cx, now);
        if let Some(report) = self.relay.take_xid_report(now)
            && let Some(reports) = self.reports(Server::takes_xid_reports, cx)
        {
            reports.xids.insert(report.session, report);
        }
        self.handle_exit(cx);
        self.write(now);
        let handshakes =
            self.server.iter().chain(&self.candidate).filter(|(_, socket)| socket.is_in_tls_handshake());
        cx.handshakes.update(&mut self.handshakes, handshakes.count());
    }

    fn read_server(&mut self, cx: &mut Context, read_bytes: usize, now: MonoTime) {
        let Some((_, socket)) = self.server.as_mut().filter(|_| self.relay.reads_server()) else { return };
        match socket.read(&mut cx.scratch[..read_bytes]) {
            Input::Bytes(count) => self.relay.server_sent(&cx.scratch[..count], now),
            Input::Blocked => {}
            Input::Ended(error) => {
                tracing::debug!(client = %self.peer, error = error.map(display), "the server connection has ended");
                self.relay.server_closed(now);
                self.disconnect(cx);
            }
        }
        if self.relay.is_slow(now) {
            cx.servers.note_slow(now);
        }
        self.promote_candidate(cx);
    }

    fn read_candidate(&mut self, cx: &mut Context, now: MonoTime) {
        let Some((_, socket)) = &mut self.candidate else { return };
        match socket.read(&mut cx.scratch) {
            Input::Bytes(count) => self.relay.candidate_sent(&cx.scratch[..count], now),
            Input::Blocked => {}
            Input::Ended(_) => self.relay.candidate_closed(now),
        }
        self.promote_candidate(cx);
    }

    fn read_client(&mut self, cx: &mut Context, read_bytes: usize, now: MonoTime) {
        if !self.relay.reads_client() && self.socket.as_ref().is_some_and(Socket::is_readable) {
            self.relay.client_has_input();
        }
        let Some(socket) = self.socket.as_mut().filter(|_| self.relay.reads_client() && !cx.is_stopping)
        else {
            return;
        };
        match socket.read(&mut cx.scratch[..read_bytes]) {
            Input::Bytes(count) => {
                if now >= self.balance_at && cx.settings.rebalances {
                    self.balance_at = now + BALANCE_INTERVAL;
                    if self.relay.server().is_some_and(|server| cx.servers.should_rebalance(server, now)) {
                        self.relay.rebalance();
                    }
                }
                self.relay.client_sent(&cx.scratch[..count], now);
            }
            Input::Blocked => {}
            Input::Ended(None) if self.relay.is_four_letter_word() => self.has_input_ended = true,
            Input::Ended(error) => {
                self.end_probe(error.is_some(), cx, now);
                self.socket = None;
                self.relay.client_closed(now);
                self.relay.close(CloseReason::ClientClosed);
            }
        }
    }

    fn discard_input(&mut self, cx: &mut Context, now: MonoTime) {
        if let Some(Input::Ended(error)) = self.socket.as_mut().map(|socket| socket.read(&mut cx.scratch)) {
            self.has_input_ended = true;
            self.end_probe(error.is_some(), cx, now);
        }
        if let Some(Input::Ended(_)) = self.server.as_mut().map(|(_, socket)| socket.read(&mut cx.scratch)) {
            self.disconnect(cx);
        }
    }

    fn write(&mut self, now: MonoTime) {
        if let Some((_, socket)) = &mut self.candidate {
            self.relay.wrote_to_candidate(socket.write(self.relay.to_candidate()));
        }
        if let Some((_, socket)) = &mut self.server {
            // A write may release further requests.
            while let count @ 1.. = socket.write(self.relay.to_server()) {
                self.relay.wrote_to_server(count, now);
            }
            let awaits_exit = matches!(self.process, Process::Running { .. })
                && self.relay.close_reason() == Some(CloseReason::ClientClosed);
            if (self.drop_at.is_some() || self.has_input_ended)
                && !awaits_exit
                && self.relay.to_server().is_empty()
            {
                socket.shut_down();
            }
        }
        if let Some(socket) = &mut self.socket {
            self.relay.wrote_to_client(socket.write(self.relay.to_client()), now);
            if self.drop_at.is_some() && self.relay.to_client().is_empty() {
                socket.shut_down();
                self.socket.take_if(|_| self.has_input_ended);
            }
        }
    }

    /// Logs and counts the relay's events and its end.
    fn report(&mut self, cx: &mut Context, now: MonoTime) {
        let (client, metrics) = (self.peer, &cx.metrics);
        while let Some(event) = self.relay.next_event() {
            self.tried.clear();
            if let (Event::Established { server, .. }, Some((key, _))) = (&event, &self.server) {
                cx.servers.note_session(*key, server.is_none());
            }
            let session = self.session.map(display);
            match event {
                Event::Established { session, server: Some(server) } => {
                    self.session = Some(session);
                    tracing::debug!(%client, %session, %server, "session established");
                }
                Event::Established { session, server: None } => {
                    self.session = Some(session);
                    let line = Line::warning(
                        "relaying a session that cannot move: its server is read-only, or does not support the proxy",
                    );
                    if let Some(text) = log_rate_limit::due(line) {
                        tracing::warn!(%client, %session, "{text}");
                    }
                }
                Event::Moved { from, to, reason, pause, reads, writes } => {
                    let reason = reason.name();
                    metrics.moves.with_label_values(&[reason]).inc();
                    metrics.pauses.observe(pause.to_duration().as_secs_f64());
                    metrics.replayed.with_label_values(&["read"]).inc_by(reads as u64);
                    metrics.replayed.with_label_values(&["write"]).inc_by(writes as u64);
                    if let Some(text) = log_rate_limit::due(Line::event("session moved")) {
                        tracing::info!(%client, session, %from, %to, reason, pause_ms = pause.get(), reads, writes, "{text}");
                    }
                }
            }
        }
        let Some(close) = self.relay.close_reason().filter(|_| self.drop_at.is_none()) else { return };
        self.drop_at = Some(now + LINGER);
        let (session, reason, server_reason) =
            (self.session.map(display), close.name(), self.relay.server_reason());
        metrics.closes.with_label_values(&[reason]).inc();
        if close.is_expected() || close == CloseReason::ProxyStopped {
            tracing::debug!(%client, session, reason, "connection closed");
        } else if let Some(text) = log_rate_limit::due(Line::event(close.description())) {
            tracing::warn!(%client, session, reason, server_reason, "closing a client's connection: {text}");
        }
    }
}

fn display<T: std::fmt::Display>(value: T) -> tracing::field::DisplayValue<T> {
    tracing::field::display(value)
}

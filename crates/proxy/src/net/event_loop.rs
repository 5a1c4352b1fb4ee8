//! The thread that serves all connections.

pub(super) mod reload;

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Registry, Token};
use ostler_platform::log_rate_limit::{self, Line};
use ostler_platform::{clock, random};
use ostler_tls::rustls::ClientConfig;
use ostler_types::SessionId;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::host_report::HostReport;
use ostler_wire::xid_report::XidReport;
use slab::Slab;

use super::client::Client;
use super::handshakes::Handshakes;
use super::lookup::Lookups;
use super::memory::{Memory, Usage};
use super::monitors::Monitors;
use super::owner::Owners;
use super::reload::Reloads;
use super::socket::Socket;
use super::zones::ZoneReport;
use crate::Settings;
use crate::machine::{CloseReason, Health, ServerKey, Servers};
use crate::metrics::Metrics;

/// Interval of the monitors' work and of the gauges.
const HOUSEKEEPING: Millis = Millis(50);
/// Minimum interval between two passes over the clients' timers.
const TIMER_RESOLUTION: Millis = Millis(5);
/// A longer gap between two housekeepings means that the proxy itself was paused.
const STALL: Millis = Millis(300);
/// After the start, clients wait at most this long for the first polls, which show whose ensemble it is and which servers are near.
const STARTUP: Millis = Millis(1_000);
/// After a request to stop, requests in flight get this long.
const STOP_TIMEOUT: Millis = Millis(1_000);
const READ_BYTES: usize = 64 << 10;
const ACCEPTS_PER_ITERATION: usize = 64;
/// Each takes a few system calls. When thousands of clients fall silent at once, the others are served in between.
const PROBES_PER_ITERATION: usize = 128;
const EVENTS_PER_ITERATION: usize = 1_024;

/// The owner of a readiness event.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Waker,
    Listener,
    Monitor(ServerKey),
    /// The client's own connection, by its index.
    Client(usize),
    /// That client's server connection or its candidate.
    Server(usize),
    /// That client's process.
    Process(usize),
}

impl Source {
    /// The low three bits are the kind.
    pub(super) fn token(self) -> Token {
        let (kind, number) = match self {
            Source::Waker => (0, 0),
            Source::Listener => (1, 0),
            Source::Monitor(ServerKey(key)) => (2, key),
            Source::Client(index) => (3, index),
            Source::Server(index) => (4, index),
            Source::Process(index) => (5, index),
        };
        Token(number << 3 | kind)
    }

    fn of(Token(token): Token) -> Source {
        match (token & 7, token >> 3) {
            (0, _) => Source::Waker,
            (1, _) => Source::Listener,
            (2, key) => Source::Monitor(ServerKey(key)),
            (3, index) => Source::Client(index),
            (4, index) => Source::Server(index),
            (_, index) => Source::Process(index),
        }
    }
}

/// The unsent reports for one server, at most one of each kind for a session.
#[derive(Default)]
pub(super) struct Reports {
    pub(super) hosts: BTreeMap<SessionId, HostReport>,
    pub(super) xids: BTreeMap<SessionId, XidReport>,
}

/// The state that clients and monitors share.
pub(super) struct Context {
    pub(super) settings: Settings,
    pub(super) servers: Servers,
    pub(super) handshakes: Handshakes,
    /// The reports that wait for the monitor of each server.
    pub(super) reports: BTreeMap<ServerKey, Reports>,
    /// Number of probes that may still advance in this iteration.
    pub(super) probes_left: usize,
    pub(super) metrics: Arc<Metrics>,
    pub(super) scratch: Box<[u8]>,
    pub(super) is_stopping: bool,
    /// Set with `--close-on-exit`.
    pub(super) owners: Option<Owners>,
    pub(super) registry: Registry,
    tls: Option<Arc<ClientConfig>>,
}

impl Context {
    pub(super) fn connect(&self, key: ServerKey, source: Source) -> io::Result<Socket> {
        let server = self.servers.get(key).ok_or(ErrorKind::NotFound)?;
        Socket::connect(
            (&server.name.host, server.address),
            self.tls.as_ref(),
            &self.registry,
            source.token(),
        )
    }
}

pub(super) struct EventLoop {
    poll: Poll,
    listeners: Vec<TcpListener>,
    /// Set while connections may be waiting. After a failure, the next attempt is at this time.
    accept_at: Option<MonoTime>,
    /// Set until the first polls are answered, with the time at which clients are served regardless.
    starting_until: Option<MonoTime>,
    cx: Context,
    clients: Slab<Client>,
    /// The newest client of each session.
    sessions: BTreeMap<SessionId, usize>,
    /// Clients with work to do.
    ready: VecDeque<usize>,
    memory: Memory,
    monitors: Monitors,
    zones: ZoneReport,
    lookups: Lookups,
    /// The earliest deadline of any client, or earlier.
    next_timer: MonoTime,
    /// The earliest time at which any client's output counts as unanswered, or earlier.
    next_unanswered: MonoTime,
    last_housekeeping: MonoTime,
}

impl EventLoop {
    pub(super) fn new(
        settings: Settings,
        (poll, listeners): (Poll, Vec<std::net::TcpListener>),
        (lookups, owners): (Lookups, Option<Owners>),
        tls: Option<Arc<ClientConfig>>,
        metrics: Arc<Metrics>,
    ) -> io::Result<EventLoop> {
        let mut listeners: Vec<_> = listeners.into_iter().map(TcpListener::from_std).collect();
        for listener in &mut listeners {
            poll.registry().register(listener, Source::Listener.token(), Interest::READABLE)?;
        }
        let mut servers =
            Servers::new(settings.servers.clone(), settings.follows_members, random::random_id());
        servers.set_zone(settings.zone.clone());
        let memory = Memory::new(settings.max_memory);
        let (registry, scratch) = (poll.registry().try_clone()?, vec![0; READ_BYTES].into());
        Ok(EventLoop {
            poll,
            listeners,
            accept_at: None,
            starting_until: Some(clock::now() + STARTUP),
            cx: Context {
                settings,
                servers,
                handshakes: Handshakes::default(),
                reports: BTreeMap::new(),
                probes_left: PROBES_PER_ITERATION,
                metrics,
                scratch,
                is_stopping: false,
                owners,
                registry,
                tls,
            },
            clients: Slab::new(),
            sessions: BTreeMap::new(),
            ready: VecDeque::new(),
            memory,
            monitors: Monitors::default(),
            zones: ZoneReport::default(),
            lookups,
            next_timer: MonoTime::MAX,
            next_unanswered: MonoTime::MAX,
            last_housekeeping: MonoTime::ZERO,
        })
    }

    pub(super) fn run(&mut self, is_stop_requested: &AtomicBool, reloads: &mut Reloads) -> io::Result<()> {
        let mut events = Events::with_capacity(EVENTS_PER_ITERATION);
        let (mut now, mut stop_at) = (clock::now(), MonoTime::MAX);
        while now < stop_at && !(self.cx.is_stopping && self.clients.is_empty()) {
            match self.poll.poll(&mut events, Some(self.timeout(now))) {
                // The process may have been stopped, and must read its sockets before it judges any timeout.
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                result => result?,
            }
            now = clock::now();
            let is_woken = self.dispatch(&events, now);
            if is_woken && is_stop_requested.load(Ordering::Relaxed) && !self.cx.is_stopping {
                (self.cx.is_stopping, stop_at) = (true, now + STOP_TIMEOUT);
                self.listeners.clear();
                self.enqueue_where(|_| true);
            }
            self.accept(now);
            // Timeouts are judged only when all pending events are known.
            if events.iter().count() < EVENTS_PER_ITERATION || now.since(self.last_housekeeping) > STALL {
                if is_woken || now >= self.last_housekeeping + HOUSEKEEPING {
                    self.keep_house(now);
                }
                if now >= self.next_timer {
                    self.enqueue_due(now);
                }
            }
            self.cx.probes_left = PROBES_PER_ITERATION;
            for _ in 0..self.ready.len() {
                self.serve_next(now);
            }
            for index in self.cx.handshakes.take_due() {
                if let Some(client) = self.clients.get_mut(index) {
                    client.handshakes.end_wait();
                    enqueue(&mut self.ready, index, client);
                }
            }
            self.advance_reload(reloads, now);
            ostler_platform::service_manager::progress();
        }
        Ok(())
    }

    #[cfg(all(test, target_os = "linux"))]
    pub(super) fn parts(&mut self) -> (&mut Slab<Client>, &mut Context) {
        (&mut self.clients, &mut self.cx)
    }

    fn timeout(&self, now: MonoTime) -> Duration {
        let accept_at = self.accept_at.filter(|_| self.starting_until.is_none()).unwrap_or(MonoTime::MAX);
        let deadline = (self.last_housekeeping + HOUSEKEEPING).min(self.next_timer).min(accept_at);
        if self.ready.is_empty() { deadline.since(now).to_duration() } else { Duration::ZERO }
    }

    /// Returns whether another thread has woken the loop.
    fn dispatch(&mut self, events: &Events, now: MonoTime) -> bool {
        let mut is_woken = false;
        for event in events {
            match Source::of(event.token()) {
                Source::Waker => is_woken = true,
                Source::Listener => self.accept_at = Some(self.accept_at.unwrap_or(now)),
                Source::Monitor(key) => self.monitors.handle(key, event, &mut self.cx, now),
                source @ (Source::Client(index) | Source::Server(index) | Source::Process(index)) => {
                    if let Some(client) = self.clients.get_mut(index) {
                        client.note(source, event);
                        enqueue(&mut self.ready, index, client);
                    }
                }
            }
        }
        is_woken
    }

    fn accept(&mut self, now: MonoTime) {
        if self.starting_until.is_some() || self.accept_at.take_if(|at| now >= *at).is_none() {
            return;
        }
        for listener in &self.listeners {
            for count in 1..=ACCEPTS_PER_ITERATION {
                let entry = self.clients.vacant_entry();
                let index = entry.key();
                let register = |(stream, peer)| {
                    Ok((Socket::accepted(stream, &self.cx.registry, Source::Client(index).token())?, peer))
                };
                match listener.accept().and_then(register) {
                    Ok(accepted) => enqueue(
                        &mut self.ready,
                        index,
                        entry.insert(Client::new(index, accepted, &self.cx, now)),
                    ),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error)
                        if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::Interrupted) => {}
                    Err(error) => {
                        let line = Line::warning(
                            "cannot accept a client, retrying; each takes two file descriptors (ulimit -n)",
                        );
                        if let Some(text) = log_rate_limit::due(line) {
                            tracing::warn!(%error, "{text}");
                        }
                        self.accept_at = Some(now + HOUSEKEEPING);
                        break;
                    }
                }
                if count == ACCEPTS_PER_ITERATION {
                    self.accept_at = Some(now);
                }
            }
        }
    }

    fn keep_house(&mut self, now: MonoTime) {
        let cx = &mut self.cx;
        if now.since(std::mem::replace(&mut self.last_housekeeping, now)) > STALL {
            cx.servers.resumed(now);
        }
        if let Some(tls) = self.lookups.poll(&mut cx.servers, now) {
            cx.tls = Some(tls);
            self.monitors.renew();
        }
        cx.servers.set_sessions(self.sessions.len());
        if now >= self.next_unanswered && cx.servers.has_plain_clients() {
            let times = self.clients.iter().map(|(_, client)| client.relay.unanswered_at());
            self.next_unanswered = times.min().unwrap_or(MonoTime::MAX);
            if now >= self.next_unanswered {
                cx.servers.probe();
            }
        }
        self.monitors.tick(cx, now);
        for (query, answer) in cx.owners.iter().flat_map(|owners| owners.answers.try_iter()) {
            if let Some(client) = self.clients.get_mut(query.index) {
                client.owner_found(query, answer, cx);
                enqueue(&mut self.ready, query.index, client);
            }
        }
        let is_known = self.lookups.is_idle()
            && !cx.servers.is_measuring()
            && cx.servers.iter().all(|(_, server)| server.health != Health::Unknown);
        self.starting_until.take_if(|until| is_known || now >= *until);
        if is_known {
            self.zones.log(cx);
        }
        self.zones.count(cx);
        let is_ready = cx.servers.is_ready() && !cx.is_stopping && self.starting_until.is_none();
        cx.metrics.is_ready.store(is_ready, Ordering::Relaxed);
        cx.metrics.alive_at.store(now.get(), Ordering::Relaxed);
        cx.metrics.clients.set(self.clients.len() as i64);
        cx.metrics.memory.set(self.memory.buffers_and_watches() as i64);
        let (failed, is_cut_off) = (cx.servers.failed(), cx.servers.is_cut_off());
        if is_cut_off {
            self.enqueue_where(|client| client.relay.is_detached());
        }
        if !failed.is_empty() {
            self.enqueue_where(|client| client.leave_if_failed(&failed, now));
        }
    }

    fn enqueue_due(&mut self, now: MonoTime) {
        let mut next = MonoTime::MAX;
        self.enqueue_where(|client| {
            let deadline = client.deadline();
            next = next.min(if deadline > now { deadline } else { MonoTime::MAX });
            deadline <= now
        });
        self.next_timer = next.max(now + TIMER_RESOLUTION);
    }

    fn enqueue_where(&mut self, mut has_work: impl FnMut(&mut Client) -> bool) {
        for (index, client) in &mut self.clients {
            if has_work(client) {
                enqueue(&mut self.ready, index, client);
            }
        }
    }

    fn serve_next(&mut self, now: MonoTime) {
        let Some(index) = self.ready.pop_front() else { return };
        let allowance = self.memory.allowance(self.clients.len());
        let Some(client) = self.clients.get_mut(index) else { return };
        client.is_queued = false;
        let had_session = client.session.is_some();
        client.serve(&mut self.cx, allowance, now);
        if let Some(session) = client.session.filter(|_| !had_session)
            && let Some(older) = self.sessions.insert(session, index)
        {
            // A server does the same. The older connection would otherwise take the session back with its next move.
            self.clients[older].relay.close(CloseReason::Superseded);
            enqueue(&mut self.ready, older, &mut self.clients[older]);
        }
        let client = &mut self.clients[index];
        if client.is_finished(now) {
            return self.remove(index);
        }
        if client.has_input(&self.cx) {
            enqueue(&mut self.ready, index, client);
        }
        self.next_timer = self.next_timer.min(client.deadline().max(now + TIMER_RESOLUTION));
        self.next_unanswered = self.next_unanswered.min(client.relay.unanswered_at());
        let usage = client.usage(self.cx.tls.is_some());
        self.memory.update(&mut client.memory, usage);
        while self.memory.has_too_many_watches()
            && let Some((_, client)) = self.clients.iter_mut().max_by_key(|(_, client)| client.memory.watches)
        {
            client.forget_watches();
            let usage = Usage { watches: 0, ..client.memory };
            self.memory.update(&mut client.memory, usage);
        }
    }

    fn remove(&mut self, index: usize) {
        let mut client = self.clients.remove(index);
        client.disconnect(&mut self.cx);
        client.close_candidate(&mut self.cx);
        self.cx.handshakes.update(&mut client.handshakes, 0);
        self.memory.update(&mut client.memory, Usage::default());
        if let Some(session) = client.session.filter(|session| self.sessions.get(session) == Some(&index)) {
            self.sessions.remove(&session);
        }
    }
}

fn enqueue(ready: &mut VecDeque<usize>, index: usize, client: &mut Client) {
    if !std::mem::replace(&mut client.is_queued, true) {
        ready.push_back(index);
    }
}

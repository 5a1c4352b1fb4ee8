//! The task that drives a machine.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ostler_types::Zxid;
use ostler_wire::OpCode;
use ostler_wire::keeper::Feature;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{Span, debug, info, info_span, trace, warn};

use crate::address::{ServerAddress, Servers};
use crate::error::{AttemptError, Error};
use crate::machine::{Action, Caller, Machine, Reply, Submission, Succession, WatcherId};
use crate::metrics::Metrics;
use crate::options::{Clock, SuccessionHook};
use crate::state::{Credentials, State, Status};
use crate::transport::{Connecting, Stream, Transport, takes_writes};
use crate::watch::WatchSender;
use ostler_connection::LossCause;

/// The caller of a request. It counts as queued until it is dropped.
#[derive(Debug)]
pub(crate) struct Call {
    reply: Option<oneshot::Sender<Result<Reply, Error>>>,
    queued: Arc<AtomicUsize>,
    wants_resumable_watch: bool,
}

impl Call {
    /// Counts a new caller as queued.
    pub(crate) fn new(reply: oneshot::Sender<Result<Reply, Error>>, queued: &Arc<AtomicUsize>) -> Self {
        queued.fetch_add(1, Ordering::Relaxed);
        Call { reply: Some(reply), queued: queued.clone(), wants_resumable_watch: false }
    }

    pub(crate) fn answer(mut self, result: Result<Reply, Error>) {
        if let Some(reply) = self.reply.take() {
            // The caller may have stopped waiting.
            let _ = reply.send(result);
        }
    }
}

impl Caller for Call {
    fn is_gone(&self) -> bool {
        self.reply.as_ref().is_none_or(oneshot::Sender::is_closed)
    }

    fn wants_resumable_watch(&self) -> bool {
        self.wants_resumable_watch
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.queued.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A command from a client handle to the driver.
#[derive(Debug)]
pub(crate) enum Command {
    Submit {
        submission: Submission<Call>,
        /// Features that a server must have to understand it.
        needs: Vec<Feature>,
        watch: Option<(WatcherId, WatchSender)>,
    },
    AddIdentity {
        frame: Vec<u8>,
        call: Call,
    },
    Forget(WatcherId),
    Unregister {
        path: String,
        id: u64,
    },
    Close(Call),
    /// Stop and leave the session for another client to resume.
    Detach(oneshot::Sender<Option<(Credentials, Zxid)>>),
}

/// Bytes to read at a time.
const READ_CHUNK: usize = 64 << 10;
/// Time without a successful connection before the first warning, which repeats every [`WARNING_INTERVAL`].
const FIRST_WARNING_DELAY: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum interval between clock checks. Tokio's timers do not advance while the system is suspended.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

type Task<T> = Option<Pin<Box<dyn Future<Output = T> + Send>>>;

/// Performs the machine's actions.
pub(crate) struct Driver {
    pub(crate) machine: Machine<Call>,
    pub(crate) commands: mpsc::UnboundedReceiver<Command>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) servers: Arc<dyn Servers>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Option<Arc<dyn Metrics>>,
    pub(crate) on_succession: Option<SuccessionHook>,
    pub(crate) io: Io,
}

/// Open connections and unfinished work outside the machine.
#[derive(Default)]
pub(crate) struct Io {
    watchers: HashMap<WatcherId, WatchSender>,
    stream: Option<Box<dyn Stream>>,
    /// The connection attempt in progress, with its number.
    dialing: Option<(u64, Connecting)>,
    listing: Task<io::Result<Vec<ServerAddress>>>,
    probing: Task<bool>,
    input: Vec<u8>,
    /// Time of the next warning about failing attempts; `None` while connected.
    next_warning: Option<Duration>,
    /// The span of log lines, with session and server of the latest connection.
    span: Option<Span>,
}

/// The reason why the task woke up.
enum Wake {
    Socket,
    Dialed(u64, Result<Box<dyn Stream>, AttemptError>),
    Listed(io::Result<Vec<ServerAddress>>),
    Probed(bool),
    Commands(usize),
    Time,
}

impl Driver {
    /// Runs until the client has terminated.
    pub(crate) async fn run(mut self) {
        let mut batch = Vec::new();
        let mut has_handles = true;
        loop {
            // Handles must learn that the session is being closed before a server does.
            self.perform();
            self.write();
            self.perform();
            if self.machine.is_over() {
                break;
            }
            let wake = self.sleep(&mut batch, has_handles).await;
            // Process received bytes before timers, because they may have arrived before this task was scheduled.
            self.read();
            let now = self.clock.now();
            match wake {
                // Its bytes have been read, and writing comes next.
                Wake::Socket => {}
                Wake::Dialed(attempt, Ok(stream)) => {
                    self.io.stream = Some(stream);
                    self.machine.connected(now, attempt);
                }
                Wake::Dialed(attempt, Err(error)) => self.machine.connect_failed(now, attempt, error),
                Wake::Listed(Ok(servers)) => self.machine.servers(now, servers),
                Wake::Listed(Err(error)) => self.machine.no_servers(now, error),
                Wake::Probed(takes_writes) => self.machine.probed(now, takes_writes),
                Wake::Commands(0) => {
                    has_handles = false;
                    self.machine.close(now, None);
                }
                Wake::Commands(_) => batch.drain(..).for_each(|command| self.command(now, command)),
                Wake::Time => self.machine.tick(now),
            }
        }
        // New commands fail from here on. Those sent earlier are answered now.
        self.commands.close();
        while let Some(command) = self.commands.recv().await {
            self.command(self.clock.now(), command);
            self.perform();
        }
    }

    async fn sleep(&mut self, batch: &mut Vec<Command>, has_handles: bool) -> Wake {
        let wants_to_write = !self.machine.output().is_empty();
        let pause = self.machine.deadline().map(|at| at.saturating_sub(self.clock.now()));
        let pause = pause.map_or(LONGEST_SLEEP, |pause| pause.min(LONGEST_SLEEP));
        let Io { stream, dialing, listing, probing, .. } = &mut self.io;
        tokio::select! {
            // A fixed order keeps simulator runs reproducible. No branch starves: the first branches are disabled once
            // they complete, commands also check the clock, and every iteration reads and writes the socket.
            biased;
            (attempt, dialed) = dialed(dialing) => Wake::Dialed(attempt, dialed),
            listed = done(listing) => Wake::Listed(listed),
            probed = done(probing) => Wake::Probed(probed),
            count = self.commands.recv_many(batch, 1024), if has_handles => Wake::Commands(count),
            () = ready(stream.as_deref(), wants_to_write) => Wake::Socket,
            () = tokio::time::sleep(pause) => Wake::Time,
        }
    }

    fn command(&mut self, now: Duration, command: Command) {
        match command {
            Command::Submit { mut submission, needs, watch } => {
                submission.caller.wants_resumable_watch =
                    watch.as_ref().is_some_and(|(_, sender)| sender.is_resumable);
                self.io.watchers.extend(watch);
                self.machine.submit_with_needs(now, submission, needs);
            }
            Command::AddIdentity { frame, call } => self.machine.add_identity(now, frame, call),
            Command::Forget(watcher) => {
                self.io.watchers.remove(&watcher);
                self.machine.forget_watcher(now, watcher);
            }
            Command::Unregister { path, id } => self.machine.unregister(&path, id),
            Command::Close(call) => self.machine.close(now, Some(call)),
            Command::Detach(answer) => {
                let credentials = self.machine.credentials();
                let zxid = self.machine.last_zxid_seen();
                self.machine.abandon(now);
                // The caller may have stopped waiting.
                let _ = answer.send(credentials.map(|credentials| (credentials, zxid)));
            }
        }
    }

    /// Reads up to a few chunks from the socket and passes them to the machine immediately. Bytes that arrived while
    /// this process was paused are processed before timers.
    fn read(&mut self) {
        let Some(stream) = &self.io.stream else { return };
        self.io.input.clear();
        let mut lost = None;
        for _ in 0..8 {
            self.io.input.reserve(READ_CHUNK);
            match stream.try_read(&mut self.io.input) {
                Ok(0) => lost = Some(LossCause::ClosedByServer),
                Ok(count) => {
                    if let Some(metrics) = &self.metrics {
                        metrics.received(count);
                    }
                    if count >= READ_CHUNK {
                        continue;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // A server that closes with our bytes still unread resets the connection.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                    lost = Some(LossCause::ClosedByServer);
                }
                Err(error) => lost = Some(LossCause::Io(Arc::new(error))),
            }
            break;
        }
        if !self.io.input.is_empty() {
            self.machine.received(self.clock.now(), &self.io.input);
            self.io.input.clear();
            self.io.input.shrink_to(READ_CHUNK);
            self.perform();
        }
        if let Some(cause) = lost {
            self.lost(cause);
        }
    }

    /// Writes as much as the socket takes.
    fn write(&mut self) {
        while let Some(stream) = &self.io.stream
            && !self.machine.output().is_empty()
        {
            match stream.try_write(self.machine.output()) {
                // Nothing was written, and no wake-up would follow.
                Ok(0) => return self.lost(LossCause::Io(Arc::new(io::ErrorKind::WriteZero.into()))),
                Ok(count) => {
                    if let Some(metrics) = &self.metrics {
                        metrics.sent(count);
                    }
                    self.machine.wrote(count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // The server may have sent something before it closed.
                Err(error) => {
                    self.read();
                    return self.lost(LossCause::Io(Arc::new(error)));
                }
            }
        }
    }

    fn lost(&mut self, cause: LossCause) {
        if self.io.stream.take().is_some() {
            self.machine.connection_ended(self.clock.now(), cause);
        }
    }

    /// Performs the machine's pending actions.
    fn perform(&mut self) {
        while let Some(action) = self.machine.next_action() {
            let span = self.io.span.get_or_insert_with(|| info_span!(parent: None, "client"));
            let _entered = span.clone().entered();
            match action {
                Action::ListServers => {
                    let servers = self.servers.clone();
                    self.io.listing = Some(Box::pin(async move { servers.servers().await }));
                }
                Action::Connect { attempt, server } => {
                    debug!(%server, attempt, "connecting");
                    self.io.dialing = Some((attempt, self.transport.connect(&server)));
                }
                Action::Disconnect => (self.io.stream, self.io.dialing, self.io.probing) = (None, None, None),
                Action::Probe { server } => {
                    let connecting = self.transport.connect(&server);
                    self.io.probing = Some(Box::pin(async move {
                        let answer = tokio::time::timeout(LONGEST_SLEEP, takes_writes(connecting)).await;
                        answer.unwrap_or(false)
                    }));
                }
                Action::Reply { caller, op, took, result } => self.reply(caller, op, took, result),
                Action::Event { watcher, zxid, kind, path, is_last } => {
                    if let Some(metrics) = &self.metrics {
                        metrics.event();
                    }
                    if let Some(sender) = self.io.watchers.get(&watcher) {
                        sender.event(kind, path, zxid);
                    }
                    if is_last {
                        self.io.watchers.remove(&watcher);
                    }
                }
                Action::Missed { watcher } => {
                    if let Some(sender) = self.io.watchers.get(&watcher) {
                        sender.missed();
                    }
                }
                Action::WatchEnded { watcher, end } => {
                    if let Some(sender) = self.io.watchers.remove(&watcher) {
                        sender.end(end);
                    }
                }
                Action::Status(status) => self.publish(*status),
                Action::Failed(error) => self.attempt_failed(&error),
                Action::Succeeded(succession) => self.succeeded(&succession),
            }
        }
    }

    fn reply(&self, caller: Call, op: OpCode, took: Duration, result: Result<Reply, Error>) {
        let outcome = result.as_ref().map(|_| ());
        trace!(op = op.name(), ?took, error = outcome.err().map(tracing::field::display), "answered");
        if let Some(metrics) = &self.metrics {
            metrics.request(op, took, outcome);
        }
        caller.answer(result);
    }

    fn attempt_failed(&mut self, error: &AttemptError) {
        let now = self.clock.now();
        let next_warning = self.io.next_warning.get_or_insert(now + FIRST_WARNING_DELAY);
        if now >= *next_warning {
            *next_warning = now + WARNING_INTERVAL;
            warn!(%error, "still cannot connect");
        } else {
            debug!(%error, "cannot connect");
        }
        if let Some(metrics) = &self.metrics {
            metrics.attempt_failed(error);
        }
    }

    fn succeeded(&self, succession: &Succession) {
        info!(
            session = %succession.session.id,
            away = ?succession.away,
            ephemerals = succession.ephemerals.len(),
            lost_ephemerals = succession.lost_ephemerals.len(),
            watches = succession.one_shot_watches + succession.persistent_watches,
            "opened a new session to replace the expired one"
        );
        if let Some(hook) = &self.on_succession {
            hook(succession);
        }
    }

    /// Publishes the status and logs changes of state, one line each, however many tasks share the session.
    fn publish(&mut self, status: Status) {
        let before = self.status.borrow().state;
        if before != status.state {
            match status.state {
                State::Connected | State::ConnectedReadOnly => {
                    self.io.next_warning = None;
                    let session = status.session.map(|session| tracing::field::display(session.id));
                    let server = status.server.as_ref().map(tracing::field::display);
                    // A new span, because a field that is recorded twice is printed twice.
                    let span = info_span!(parent: None, "client", session, server);
                    info!(parent: &span, "{:?}", status.state);
                    self.io.span = Some(span);
                }
                State::Disconnected => {
                    let cause = status.lost.as_ref().map(tracing::field::display);
                    info!(cause, "Disconnected");
                }
                State::Expired | State::AuthFailed => {
                    let end = status.ended.as_ref().map(tracing::field::display);
                    warn!(end, "{:?}", status.state);
                }
                State::Connecting | State::Closed => debug!("{:?}", status.state),
            }
        }
        if let Some(metrics) = &self.metrics {
            metrics.status(&status);
        }
        // A repeated failure updates the status without waking receivers.
        self.status.send_if_modified(|known| {
            let end = |status: &Status| status.ended.as_ref().map(Arc::as_ptr);
            let is_news = known.state != status.state
                || end(known) != end(&status)
                || known.session != status.session
                || known.server != status.server
                || known.is_final != status.is_final;
            *known = status;
            is_news
        });
    }
}

/// Waits until the connection is readable, is writable (if `wants_to_write`), or has failed.
async fn ready(stream: Option<&dyn Stream>, wants_to_write: bool) {
    let Some(stream) = stream else { return std::future::pending().await };
    std::future::poll_fn(|context| stream.poll_ready(context, wants_to_write)).await;
}

/// Waits for an attempt to connect, if there is one, and forgets it once it is done.
async fn dialed(dialing: &mut Option<(u64, Connecting)>) -> (u64, Result<Box<dyn Stream>, AttemptError>) {
    match dialing {
        Some((attempt, connecting)) => {
            let result = (*attempt, connecting.await);
            *dialing = None;
            result
        }
        None => std::future::pending().await,
    }
}

/// Waits for a task, if there is one, and forgets it once it is done.
async fn done<T>(task: &mut Task<T>) -> T {
    match task {
        Some(running) => {
            let result = running.await;
            *task = None;
            result
        }
        None => std::future::pending().await,
    }
}

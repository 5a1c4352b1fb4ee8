//! A handle to the running server, with the queries behind the four-letter words and the admin HTTP interface.

use std::collections::VecDeque;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::AtomicI64;
use std::sync::mpsc::{Sender, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ostler_config::{Effect, ServerConfig, Word};
use ostler_diagnosis::FullRecord;
use ostler_engine::{Audit, AuditEntry, AuditResult, ConnId, ConnectionInfo, Recorder};
use ostler_peers::Peers;
use ostler_platform::clock;
use ostler_runtime::client_io::worker::ConnectionDispatcher;
use ostler_runtime::combiner::CoreSender;
use ostler_runtime::limits::admission::{PortKind, Refusal, ResourceLimits};
use ostler_runtime::limits::memory::{NoMemory, Permit, Purpose};
use ostler_runtime::messages::{AcceptedConnection, CoreEvent, DownloadEvent, WorkerHandle, WorkerMessage};
use ostler_runtime::stats::Mode;
use ostler_storage::{SnapshotInfo, SnapshotStore};
use ostler_tree::{Session, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{AuthId, SessionId};
use serde_json::Value;

use crate::demand::{CLIENT_BYTES, Demand, RECORD_BYTES, TEXT_COPIES, of_appending};
use crate::metrics::Metrics;
use crate::reports::{
    ConnectionDeadline, ConnectionReport, DataSizes, DumpReport, SessionDeadline, Sessions,
};
use crate::state_reader::{QueryError, StateReader};

/// Timeout for a thread's reply to a query. After it the report omits that thread's data.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// ZooKeeper's initial trace mask.
pub const TRACE_MASK: i64 = 306;

/// Sessions that are read under one hold of the state or the core: a fraction of a millisecond.
const SESSIONS_PER_STEP: usize = 1_024;
/// Connections that a worker reads at once. Each step waits for an iteration of the worker, and probes wait for `stat`.
const CONNECTIONS_PER_STEP: usize = 4_096;
/// The lines of a session and of its connection in `dump`.
const DUMPED_SESSION_BYTES: u64 = 128;

/// Gives access to the state, threads and metrics of a running server. Queries block until the threads reply or time
/// out.
pub struct ServerHandle {
    pub config: ServerConfig,
    pub client_port: Option<u16>,
    pub secure_port: Option<u16>,
    pub state: StateReader,
    pub workers: Vec<WorkerHandle>,
    pub core: CoreSender,
    pub metrics: Arc<Metrics>,
    /// Connection limits, and the disk and memory capacity checks.
    pub resources: Arc<ResourceLimits>,
    pub recorder: Arc<Recorder>,
    /// The links to the other servers. Unset on a server that cannot have peers.
    pub peers: OnceLock<Weak<Peers>>,
    /// Channel to the thread that requests snapshots and reads their files.
    pub archive: Sender<DownloadEvent>,
    pub snapshots: SnapshotStore,
    /// Read and written by `gtmk` and `stmk` for compatibility. It has no effect.
    pub trace_mask: AtomicI64,
    pub audit: Option<Arc<dyn Audit>>,
}

impl ServerHandle {
    pub(crate) fn permit(&self) -> Permit<'_> {
        self.resources.memory().permit(Purpose::Report)
    }

    /// Returns a permit that has taken the memory for `demand`.
    pub(crate) fn admit(&self, demand: Demand) -> Result<Permit<'_>, NoMemory> {
        let permit = self.permit();
        permit.take(self.bytes_of(demand)).map(|()| permit)
    }

    pub(crate) fn bytes_of(&self, demand: Demand) -> u64 {
        let sessions = || self.state.summary().sessions as u64;
        let records = || (sessions() + self.recorder.ended_count() as u64) * RECORD_BYTES;
        match demand {
            Demand::Fixed | Demand::Stepwise => 0,
            Demand::Connections => {
                self.workers.iter().map(|worker| worker.connections() as u64 * CLIENT_BYTES).sum()
            }
            Demand::Sessions => sessions() * CLIENT_BYTES,
            Demand::Watchers(path) => sessions() * (CLIENT_BYTES + TEXT_COPIES * path as u64),
            Demand::OwnRecords => records(),
            Demand::AllRecords => {
                let servers = self.state.membership().members.len().max(1);
                records() * servers as u64
            }
        }
    }

    /// Records an administrative action, given as its name and its target.
    pub(crate) fn audit_action(
        &self,
        action: (&'static str, Option<Box<str>>),
        identities: Arc<[AuthId]>,
        result: AuditResult,
    ) {
        if let Some(audit) = &self.audit {
            audit.record(AuditEntry::action(action, identities, result));
        }
    }

    /// Records a word, or its command, if it has an effect.
    pub(crate) fn audit_word(&self, word: Word, identities: impl FnOnce() -> Arc<[AuthId]>) {
        if word.effect() != Effect::None {
            self.audit_action((word.as_str(), None), identities(), AuditResult::Invoked);
        }
    }

    /// Resets the connection statistics (`crst`).
    pub(crate) fn reset_connections(&self) {
        self.query_workers(WorkerMessage::ResetConnections);
    }

    /// Resets the server statistics (`srst`).
    pub(crate) fn reset_server(&self) {
        self.metrics.reset();
        // Sending fails only during shutdown.
        let _ = self.core.send(CoreEvent::ResetProposals);
    }

    /// Sends a query to all workers concurrently and collects the replies.
    pub(crate) fn query_workers<T>(&self, query: impl Fn(SyncSender<T>) -> WorkerMessage) -> Vec<T> {
        let pending: Vec<_> = self
            .workers
            .iter()
            .map(|worker| {
                let (sender, reply) = sync_channel(1);
                worker.send(query(sender));
                reply
            })
            .collect();
        pending.into_iter().filter_map(|reply| reply.recv_timeout(QUERY_TIMEOUT).ok()).collect()
    }

    /// Sends a query to one worker. Returns `None` on timeout.
    pub(crate) fn query_worker<T>(
        &self,
        worker: &WorkerHandle,
        query: impl FnOnce(SyncSender<T>) -> WorkerMessage,
    ) -> Option<T> {
        let (sender, reply) = sync_channel(1);
        worker.send(query(sender));
        reply.recv_timeout(QUERY_TIMEOUT).ok()
    }

    /// Passes a non-blocking socket to a worker, as the connection of a client that has proved its `identities`.
    pub(crate) fn serve_client(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        identities: Vec<AuthId>,
    ) -> Result<(), Refusal> {
        let permit = self.resources.admit(PortKind::Http, peer.ip())?;
        let mut dispatcher = ConnectionDispatcher::new(self.workers.clone());
        dispatcher.give(AcceptedConnection {
            stream,
            peer,
            permit,
            is_linearizable: false,
            tls_session: None,
            identities,
        });
        dispatcher.wake();
        Ok(())
    }

    /// Returns the links to the other servers.
    pub fn peers(&self) -> Option<Arc<Peers>> {
        self.peers.get()?.upgrade()
    }

    /// Returns the server id shown to users.
    pub fn server_id(&self) -> i64 {
        self.recorder.server().get()
    }

    /// Reads the connections in steps, between which the workers serve their clients. All ages are relative to `now`.
    pub(crate) fn connection_facts(&self, now: MonoTime) -> Vec<ConnectionInfo> {
        let request = |worker: &WorkerHandle, first| {
            worker.run_step(move |frontend| frontend.connection_page(first, CONNECTIONS_PER_STEP, now))
        };
        let mut facts = Vec::new();
        let mut pending =
            VecDeque::from_iter(self.workers.iter().map(|worker| (worker, request(worker, ConnId(0)))));
        while let Some((worker, reply)) = pending.pop_front() {
            if let Ok((page, next)) = reply.recv_timeout(QUERY_TIMEOUT) {
                pending.extend(next.map(|first| (worker, request(worker, first))));
                facts.extend(page);
            }
        }
        facts
    }

    /// Returns this server's record of a session.
    pub(crate) fn session_record(&self, session: SessionId) -> Option<FullRecord> {
        self.state.session_record(&self.recorder, session)
    }

    /// Returns the newest readable snapshot, if any.
    pub(crate) fn newest_snapshot(&self) -> Option<SnapshotInfo> {
        self.snapshots.list().ok()?.into_iter().flatten().next()
    }

    pub(crate) fn connections(&self) -> Vec<ConnectionReport> {
        let (now, wall_ms) = (clock::now(), clock::wall_ms());
        self.connection_facts(now).into_iter().map(|info| ConnectionReport::new(info, now, wall_ms)).collect()
    }

    /// Formats the report under a permit that covers the response.
    pub(crate) fn dump<T>(&self, format: impl FnOnce(DumpReport) -> T) -> Result<T, QueryError> {
        let permit = self.permit();
        let (now, wall_ms) = (clock::now(), clock::wall_ms() as u64);
        let sessions = match self.metrics.mode() {
            Some(Mode::Leader | Mode::Standalone) => Sessions::Deadlines(self.deadlines()?),
            Some(Mode::Follower | Mode::Observer | Mode::ReadOnly) | None => {
                Sessions::Timeouts(self.collect_sessions(|session, row| (session, row.timeout_ms))?)
            }
        };
        let connections = self
            .connection_facts(now)
            .iter()
            .map(|facts| ConnectionDeadline {
                expires_unix_ms: connection_deadline(facts, now, wall_ms),
                peer: facts.peer,
                session: facts.session,
            })
            .collect();
        let owners = self.ephemeral_owners()?;
        let (mut ephemerals, mut text_bytes) =
            (Vec::new(), self.state.summary().sessions as u64 * DUMPED_SESSION_BYTES);
        for session in owners {
            let mut paths = Vec::new();
            for part in self.ephemerals_of(session) {
                let part = part?;
                permit.take(of_appending(&paths, &part))?;
                text_bytes += part.iter().map(|path| path.len() as u64 + 4).sum::<u64>();
                paths.extend(part);
            }
            paths.sort_unstable();
            // An ephemeral may have been deleted and created again meanwhile.
            paths.dedup();
            if !paths.is_empty() {
                ephemerals.push((session, paths));
            }
        }
        permit.take(text_bytes * TEXT_COPIES)?;
        Ok(format(DumpReport { sessions, ephemerals, connections }))
    }

    /// Reads the paths of a session's ephemerals in unsorted parts, so that millions of them do not block writers.
    pub(crate) fn ephemerals_of(
        &self,
        session: SessionId,
    ) -> impl Iterator<Item = Result<Vec<String>, QueryError>> {
        const PER_LOCK: usize = 2_048;
        let mut next = Some(ostler_tree::ScanCursor::default());
        std::iter::from_fn(move || {
            let (cursor, mut paths) = (next.take()?, Vec::new());
            Some(self.state.read().map(|state| {
                next = state.scan_ephemerals(session, cursor, PER_LOCK, &mut paths);
                paths
            }))
        })
    }

    /// Returns the expiry times of sessions. Only the leader tracks them.
    fn deadlines(&self) -> Result<Vec<SessionDeadline>, QueryError> {
        let mut deadlines = Vec::new();
        for sessions in self.collect_sessions(|session, _| session)?.chunks(SESSIONS_PER_STEP) {
            let ((sender, reply), wall_ms) = (sync_channel(1), clock::wall_ms() as u64);
            self.core
                .send(CoreEvent::Deadlines(sessions.to_vec(), sender))
                .map_err(|_| QueryError::Stopping)?;
            let Ok(part) = reply.recv_timeout(QUERY_TIMEOUT) else { return Ok(Vec::new()) };
            let dated = |(from_now, session): (Millis, _)| SessionDeadline {
                expires_unix_ms: wall_ms + from_now.get(),
                session,
            };
            deadlines.extend(part.into_iter().map(dated));
        }
        Ok(deadlines)
    }

    pub(crate) fn ephemeral_owners(&self) -> Result<Vec<SessionId>, QueryError> {
        self.collect_in_steps(|state, first| {
            Box::new(state.ephemeral_owners_from(first).map(|owner| (owner, owner)))
        })
    }

    fn collect_sessions<T: 'static>(
        &self,
        select: fn(SessionId, &Session) -> T,
    ) -> Result<Vec<T>, QueryError> {
        self.collect_in_steps(|state, first| {
            Box::new(state.sessions_from(first).map(move |(session, row)| (session, select(session, row))))
        })
    }

    /// Releases the state's lock after each step. `scan` starts at the given session.
    fn collect_in_steps<T>(
        &self,
        scan: impl Fn(&State, SessionId) -> Box<dyn Iterator<Item = (SessionId, T)> + '_>,
    ) -> Result<Vec<T>, QueryError> {
        let (mut collected, mut next) = (Vec::new(), Some(SessionId(i64::MIN)));
        while let Some(first) = next {
            let state = self.state.read()?;
            let mut rest = scan(&state, first);
            collected.extend(rest.by_ref().take(SESSIONS_PER_STEP).map(|(_, item)| item));
            next = rest.next().map(|(session, _)| session);
        }
        Ok(collected)
    }

    /// Returns the settings that have a value, as text.
    pub(crate) fn settings(&self) -> impl Iterator<Item = (&'static str, String)> {
        ostler_config::shown(&self.config).into_iter().filter_map(|(name, value)| match value {
            Value::Null => None,
            _ if name == ostler_config::ADMINS => Some((name, "(hidden)".to_owned())),
            Value::String(text) => Some((name, text)),
            other => Some((name, other.to_string())),
        })
    }

    /// Returns the data of `/zookeeper/config`.
    pub(crate) fn membership(&self) -> String {
        String::from_utf8_lossy(&self.state.data("/zookeeper/config").unwrap_or_default()).into_owned()
    }

    pub(crate) fn data_sizes(&self) -> DataSizes {
        let data = &self.config.data;
        let (snapshot_dir, log_dir) = ostler_datadir::recovery::directories(data);
        let size = |dir: &Path, ending: &str| {
            let Ok(entries) = std::fs::read_dir(dir) else { return 0 };
            entries
                .flatten()
                .filter(|entry| entry.file_name().to_string_lossy().ends_with(ending))
                .filter_map(|entry| entry.metadata().ok())
                .map(|metadata| metadata.len())
                .sum()
        };
        DataSizes {
            snapshot_bytes: size(&snapshot_dir, ".snap"),
            log_bytes: size(&log_dir, ".wal"),
            snapshot_dir,
            log_dir,
        }
    }
}

/// Returns the Unix time in milliseconds at which a silent connection is closed: when its session times out.
fn connection_deadline(facts: &ConnectionInfo, now: MonoTime, wall_ms: u64) -> u64 {
    let heard_ago = now.since(facts.last_heard);
    wall_ms + Millis::from(facts.timeout_ms).saturating_sub(heard_ago).get()
}

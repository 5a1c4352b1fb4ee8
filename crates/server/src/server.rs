//! The server put together: threads, channels, start and stop.
//!
//! ```text
//!  acceptor --sockets--> worker (one per core): mio loop + session frontend --requests--> core: consensus,
//!                          ^   |                                                        replica, apply
//!                          |   '--four-letter words--> reporter                          |  |    |
//!                          '------------- inbox + wake-up ------------------------------'  |    |
//!                                                        log writer <--rounds to persist---'    |
//!                                                        snapshot writer <--walk from here on---'
//!  archive: reads snapshot files for the super user's connections
//!  http: answers operators and Prometheus, from what the others count and tell
//! ```

#[cfg(test)]
mod access_tests;
mod core;
mod disk;
mod ports;
mod reporting;
mod secure;
mod settings;
mod shared;
mod web;
mod workers;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use ostler_admin::http::api;
use ostler_admin::metrics::Metrics;
use ostler_admin::not_serving::TurnAway;
use ostler_config::ServerConfig;
use ostler_datadir::lost_data;
use ostler_datadir::recovery::{Recovered, RecoveryError};
use ostler_engine::Millis;
use ostler_node::DataError;
use ostler_peers::{Peers, SecretError};
use ostler_platform::bandwidth_limit::Pace;
use ostler_platform::clock;
use ostler_platform::listen::ListenError;
use ostler_platform::side_task::{self, SideThread};
use ostler_runtime::audit::{AuditError, AuditLog, AuditThread};
use ostler_runtime::backups;
use ostler_runtime::bootstrap::ensemble::{self, BootstrapError, Opened};
use ostler_runtime::bootstrap::quorum_logins::QuorumLoginsError;
use ostler_runtime::client_io::acceptor::{Acceptor, AcceptorHandle, SecureDoor};
use ostler_runtime::client_io::logins::{self, LoginsError, SlowLogins};
use ostler_runtime::client_io::tls::{Handshakes, NameLookup};
use ostler_runtime::client_io::worker::{self, Dealer, StandIn, Worker, WorkerHandle, WorkerMessage};
use ostler_runtime::core::combiner::CoreSender;
use ostler_runtime::core::core_thread::CoreEvent;
use ostler_runtime::disk::snapshot_download::{Archive, ArchiveEvent};
use ostler_runtime::limits::memory::{MemoryWatch, Sizes};
use ostler_runtime::session_log::ReplayProgress;
use ostler_storage::{Identity, Obstacle};
use parking_lot::Mutex;

use self::core::{Channels, Consensus, Past};
use self::disk::Disk;
use self::ports::{Addresses, Ports};
use self::reporting::Reporting;
use self::secure::Secure;
use self::shared::{Access, Shared};
use self::web::Web;
use self::workers::Workers;
use crate::super_user;

/// How often it is looked whether waiting for a majority is to be given up.
const SERVING_POLL: Duration = Duration::from_millis(50);

/// Why the server did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A port.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The data directory.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// `quorum.secretFile`.
    #[error("quorum.secretFile: {0}")]
    Secret(#[from] SecretError),
    /// The passwords of `quorum.auth.*`.
    #[error(transparent)]
    QuorumLogins(#[from] QuorumLoginsError),
    /// The file with the users who log in by SASL.
    #[error(transparent)]
    Logins(#[from] LoginsError),
    /// The file of the audit log.
    #[error(transparent)]
    Audit(#[from] AuditError),
    /// The key and trust stores.
    #[error("cannot serve clients with TLS: {0}")]
    Tls(#[from] ostler_tls::TlsError),
    /// The key and trust stores for other servers.
    #[error("cannot connect to other servers with TLS: {0}")]
    PeerTls(ostler_tls::TlsError),
    /// The operating system refused a thread or a descriptor.
    #[error("cannot start: {0}")]
    System(#[from] std::io::Error),
}

impl From<BootstrapError> for StartError {
    fn from(error: BootstrapError) -> StartError {
        match error {
            BootstrapError::Listen(error) => StartError::Listen(error),
            BootstrapError::Recovery(error) => StartError::Recovery(error),
            BootstrapError::Secret(error) => StartError::Secret(error),
            BootstrapError::QuorumLogins(error) => StartError::QuorumLogins(error),
            BootstrapError::PeerTls(error) => StartError::PeerTls(error),
            BootstrapError::System(error) => StartError::System(error),
        }
    }
}

impl StartError {
    /// What helps if a file could not be read or written, where the system's words tell.
    pub fn remedy(&self) -> Option<&'static str> {
        let StartError::Recovery(error) = self else { return None };
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
        let cause = causes.filter_map(|error| error.downcast_ref::<std::io::Error>()).next()?;
        Some(Obstacle::of(cause)).filter(|&obstacle| obstacle != Obstacle::Failing).map(Obstacle::remedy)
    }
}

/// A running server.
pub struct Server {
    addresses: Addresses,
    super_file: Option<PathBuf>,
    acceptor: AcceptorHandle,
    acceptor_thread: Option<JoinHandle<()>>,
    web: Option<Web>,
    workers: Vec<WorkerHandle>,
    worker_threads: Vec<JoinHandle<()>>,
    /// Where TLS connections begin, and what ends the look-out for new keys when it is dropped.
    handshakes: Option<Arc<Handshakes>>,
    handshake_threads: Vec<SideThread>,
    key_watch: Option<Sender<()>>,
    /// Dropped, it ends the look-out for memory.
    memory_watch: Option<Sender<()>>,
    core: CoreSender,
    /// The other servers, unless there can be none.
    peers: Option<Arc<Peers>>,
    /// The core's thread, and threads that end after it.
    rest: Vec<JoinHandle<()>>,
    /// Side tasks that a stop waits for.
    side: Vec<SideThread>,
    /// Saves what is known of sessions, for the last time when the sender is dropped.
    records: Option<(Sender<()>, SideThread)>,
    /// Hears once from the core, when sessions can be served, if that was not waited for at the start.
    serving: Mutex<Option<(Receiver<()>, Arc<Metrics>)>>,
    audit: Option<AuditThread>,
    /// Ends the threads of backups when it is dropped.
    backups: Vec<Sender<()>>,
    /// Held as long as the server runs.
    data: ostler_storage::DataDir,
}

/// Everything that gets a thread, assembled and not yet running.
struct Parts {
    disk: Disk,
    memory: Option<MemoryWatch>,
    consensus: Consensus,
    workers: Workers,
    archive: (Archive, Receiver<ArchiveEvent>),
    reporting: Reporting,
    secure: Option<Secure>,
    acceptor: Acceptor,
    identity: Identity,
}

impl Server {
    /// Opens the ports, recovers the data and starts everything. A server that can be alone serves when this returns;
    /// another one as soon as it is in touch with a majority, see [`wait_until_serving`](Self::wait_until_serving). One
    /// with an empty data directory returns from here only when it belongs to a cluster.
    ///
    /// # Errors
    /// See [`StartError`]; nothing runs then.
    pub fn start(config: ServerConfig) -> Result<Server, StartError> {
        // The ports first: of two servers started by mistake the second must not touch anything.
        let ports = Ports::open(&config)?;
        let audit = config
            .audit
            .as_ref()
            .map(|audit| AuditThread::start(audit, &config.data, Sizes::new(&config).audit))
            .transpose()?;
        let result = Server::start_audited(config, ports, audit.as_ref().map(AuditThread::log));
        if let Some(audit) = &audit {
            audit.started(result.as_ref().err().map(ToString::to_string));
        }
        Ok(Server { audit, ..result? })
    }

    fn start_audited(
        mut config: ServerConfig,
        mut ports: Ports,
        audit: Option<Arc<AuditLog>>,
    ) -> Result<Server, StartError> {
        let certificates = Arc::default();
        let web = Web::start(&config, &mut ports, &certificates)?;
        let logins = config.auth.sasl.as_ref().map(logins::open).transpose()?;
        let access = Access { logins, audit, certificates };
        let secure = Secure::new(&config, workers::count(&config), &access)?;
        let started = clock::now();
        // A start has whole segments in memory.
        config.data.segment_bytes = Sizes::new(&config).segment(config.data.segment_bytes);
        config.data.segment_bytes = ostler_runtime::disk::disk_budget::segment_bytes(&config.data);
        let (core, events) = CoreSender::new();
        let in_ensemble = config.ensemble.as_ref().is_some_and(|ensemble| ensemble.servers.len() > 1);
        let early_keys = secure.as_ref().and_then(Secure::early_keys);
        let turned_away = in_ensemble
            .then(|| TurnAway::begin(ports.clients.ports()?, config.words, early_keys))
            .transpose()?;
        let waits_for = turned_away.as_ref().map(TurnAway::waits_for).unwrap_or_default();
        let opened = ensemble::open(&config, &core, &events, &waits_for, &access.certificates)?;
        let super_file = super_user::appoint(&mut config, ports.clients.is_local()?);
        if opened.peers.is_none() {
            config.ensemble = None;
        }
        let (server, parts) =
            Server::assemble(config, (ports, secure, access), opened, (core, events), started)?;
        drop(turned_away);
        let mut server = Server { super_file, web, ..server };
        match server.launch(parts) {
            Ok(()) => Ok(server),
            Err(error) => {
                server.stop();
                Err(error)
            }
        }
    }

    /// The facts behind the HTTP port, for tests that call its routes without a socket.
    #[cfg(test)]
    pub(crate) fn http_context(&self) -> ostler_admin::http::ContextSlot {
        self.web.as_ref().expect("the server has an HTTP port").context()
    }

    /// Puts everything together around what was recovered.
    fn assemble(
        config: ServerConfig,
        (ports, secure, access): (Ports, Option<Secure>, Access),
        Opened { recovered, peers, membership }: Opened,
        (core, events): (CoreSender, Receiver<CoreEvent>),
        started: Millis,
    ) -> Result<(Server, Parts), StartError> {
        let Recovered { data, snapshot_took } = recovered;
        let ostler_node::Recovered { data_dir, identity, state, log, log_tail, snapshots: store, snapshot } =
            data;
        let addresses = ports.addresses;
        let worker_count = workers::count(&config);
        let shared = Shared::new(&config, state, core.clone(), worker_count, access);
        let memory = MemoryWatch::new(config.memory_limit, shared.state.clone(), shared.gate.clone());
        if let Some((peers, roster)) = &peers {
            roster.set_state(shared.state.clone());
            peers.serve_snapshots(store.clone());
        }
        let links = peers.as_ref().map(|(peers, _)| peers.clone());
        let (archive_sender, archive_events) = channel();
        let handshakes = secure.as_ref().map(|secure| secure.handshakes.clone());
        let unified = secure.as_ref().filter(|secure| secure.is_unified).and(handshakes.clone());
        let (disk, log, snapshots) =
            Disk::new(&config, &shared, log, (&store, snapshot.as_ref()), identity, links.clone());
        let reached = (&archive_sender, &log.sharer());
        let workers = Workers::new(&config, &shared, worker_count, reached, unified)?;
        let pace = Pace::new(config.snapshot_bytes_per_second);
        let archive = Archive::new(store.clone(), workers.handles.clone(), core.clone(), pace);
        let backups = (archive_sender.clone(), store.clone());
        let past = Past { identity, log_tail, snapshot, membership, store };
        let channels = Channels { events, log, snapshots, archive: archive_sender, peers };
        let consensus = Consensus::new(&config, &shared, past, &workers, channels)?;
        let tls = handshakes.as_ref().map(|handshakes| handshakes.stats()).unwrap_or_default();
        let snapshots_sent = links.as_ref().map(|peers| peers.snapshots_sent()).unwrap_or_default();
        let policy = api::Policy::new(&config, &ports.clients.ports()?, identity)?;
        let reporting = Reporting::new(
            config,
            &shared,
            (&workers, &disk, &consensus),
            (tls, snapshots_sent),
            (addresses, policy),
            backups,
            started,
        );
        if let Some(took) = snapshot_took {
            reporting.metrics.snapshot_loaded(took);
        }
        if let Some(peers) = &links {
            api::join(peers, &reporting.context);
        }
        let drops_early = secure.as_ref().is_some_and(|secure| secure.drops_early);
        let door = SecureDoor {
            handshakes: handshakes.clone(),
            only_while_serving: drops_early.then(|| reporting.metrics.clone() as _),
        };
        let dealer = Dealer::new(workers.handles.clone());
        let (acceptor, acceptor_handle) = Acceptor::new(ports.clients, shared.gate.clone(), dealer, door)?;
        let server = Server {
            addresses,
            super_file: None,
            acceptor: acceptor_handle,
            acceptor_thread: None,
            web: None,
            workers: workers.handles.clone(),
            worker_threads: Vec::new(),
            handshakes,
            handshake_threads: Vec::new(),
            key_watch: None,
            memory_watch: None,
            core,
            peers: links,
            rest: Vec::new(),
            side: Vec::new(),
            records: None,
            serving: Mutex::new(None),
            audit: None,
            backups: Vec::new(),
            data: data_dir,
        };
        let archive = (archive, archive_events);
        Ok((
            server,
            Parts { disk, memory, consensus, workers, archive, reporting, secure, acceptor, identity },
        ))
    }

    /// Gives each part its thread. After an error [`stop`](Self::stop) ends the threads that have started.
    fn launch(&mut self, parts: Parts) -> Result<(), StartError> {
        let Parts { disk, memory, consensus, workers, archive, reporting, secure, acceptor, identity } =
            parts;
        let (mut archive, archive_events) = archive;
        let Reporting { metrics, reporter, context } = reporting;
        // Before the data is served, so that a start that takes long can be watched.
        if let Some(web) = &mut self.web {
            web.inform(&context)?;
        }
        self.launch_disk(disk)?;
        if let Some(mut memory) = memory {
            let (watch, stop) = channel();
            self.memory_watch = Some(watch);
            self.side.push(side_task::spawn("memory", move || memory.run(&stop))?);
        }
        if let Some(writer) = consensus.membership_writer {
            self.side.push(side_task::spawn("membership", move || writer.run())?);
        }
        let (core, serving) = (consensus.core, consensus.serving);
        let desk = self.core.clone();
        self.rest.push(spawn("core", move || desk.run(core))?);
        if self.peers.is_none() {
            // The core ends the process if it cannot get there.
            if !wait_until_applied(&serving, &metrics, || false) {
                let ended = "the log ended before it could be served".to_owned();
                return Err(RecoveryError::from(DataError::Inconsistent(ended)).into());
            }
            metrics.serving();
        } else {
            // Four-letter words are answered, and clients turned away, until there is a majority.
            *self.serving.get_mut() = Some((serving, metrics));
        }
        self.backups =
            backups::start(backup_sources(&reporter.server), identity, reporter.server.metrics.backups())?;
        let questions = workers.questions;
        self.side.push(side_task::spawn("report", move || {
            // The peer links hold the context weakly, and query it even if this server has no HTTP port.
            let _context = &context;
            reporter.run(&questions);
        })?);
        if let Some(logins) = workers.logins {
            for index in 0..SlowLogins::THREADS {
                let logins = logins.clone();
                // A server that stops does not wait for the network.
                drop(side_task::spawn(&format!("login-{index}"), move || logins.run())?);
            }
        }
        // It only reads, slowly if it is told to: a server that stops does not wait for it.
        drop(side_task::spawn("archive", move || archive.run(&archive_events))?);
        if let Some(secure) = secure {
            self.launch_secure(secure)?;
        }
        self.launch_workers(workers.workers)?;
        self.acceptor_thread = Some(spawn("accept", move || acceptor.run())?);
        Ok(())
    }

    /// One thread more than there are workers.
    fn launch_workers(&mut self, workers: Vec<Worker>) -> std::io::Result<()> {
        let stand_in = Arc::new(StandIn::new(workers.len()));
        let names = (0..workers.len()).map(|index| format!("io-{index}")).chain(["stand-in".to_owned()]);
        let workers = workers.into_iter().map(Box::new).map(Some).chain([None]);
        for (name, worker) in names.zip(workers) {
            let place = stand_in.clone();
            let thread = spawn(&name, move || worker::serve(worker, &place));
            self.worker_threads.push(thread.inspect_err(|_| stand_in.dismiss())?);
        }
        Ok(())
    }

    fn launch_secure(&mut self, mut secure: Secure) -> std::io::Result<()> {
        for (index, mut thread) in secure.threads.into_iter().enumerate() {
            let workers = self.workers.clone();
            let run = move || thread.run(Dealer::new(workers.clone()));
            self.handshake_threads.push(side_task::spawn(&format!("tls-{index}"), run)?);
        }
        if let Some(lookup) = secure.lookup {
            for index in 0..NameLookup::THREADS {
                let (lookup, workers) = (lookup.clone(), self.workers.clone());
                let run = move || lookup.run(Dealer::new(workers.clone()));
                // A server that stops does not wait for the name server.
                drop(side_task::spawn(&format!("names-{index}"), run)?);
            }
        }
        let (watch, stop) = channel();
        self.key_watch = Some(watch);
        self.side.push(side_task::spawn("keys", move || secure.watch.run(&stop))?);
        Ok(())
    }

    fn launch_disk(&mut self, disk: Disk) -> std::io::Result<()> {
        let Disk { log_writer, spares, room, snapshot_writer, snapshot_jobs, records, space, .. } = disk;
        let (saving, stop_saving) = channel();
        let save = move || records.run(&stop_saving, || space.look());
        self.records = Some((saving, side_task::spawn("records", save)?));
        self.rest.push(spawn("log", move || log_writer.run())?);
        self.rest.push(spawn("snapshot", move || snapshot_writer.run(snapshot_jobs))?);
        self.rest.push(spawn("segments", move || {
            spares.run(|news| match news {
                Some(error) => {
                    tracing::warn!(%error, "cannot prepare the next log segment, retrying");
                    room.for_log(error.obstacle());
                }
                None => tracing::info!("the next log segment can be prepared again"),
            });
        })?);
        Ok(())
    }

    /// Where clients connect: in plain text, if they can.
    pub fn address(&self) -> SocketAddr {
        let Addresses { clients, secure, .. } = self.addresses;
        clients.or(secure).expect("a configuration has one or the other")
    }

    /// Where clients connect with TLS, if there is such a port.
    pub fn secure_address(&self) -> Option<SocketAddr> {
        self.addresses.secure
    }

    /// Where clients connect whose reads are all linearizable, if there is such a port.
    pub fn linearizable_address(&self) -> Option<SocketAddr> {
        self.addresses.linearizable
    }

    /// The password of the super user, if the data directory has it.
    pub(crate) fn super_file(&self) -> Option<&Path> {
        self.super_file.as_deref()
    }

    /// Where Prometheus finds `/metrics`, if it does.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.addresses.metrics
    }

    /// Where the admin HTTP server is, if there is one and its port was free.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.addresses.admin
    }

    /// Waits until sessions can be served, or until `give_up` says not to wait any longer. Returns whether they can.
    pub fn wait_until_serving(&self, give_up: impl Fn() -> bool) -> bool {
        let Some((serving, metrics)) = self.serving.lock().take() else { return true };
        let is_serving = wait_until_applied(&serving, &metrics, give_up);
        if is_serving {
            metrics.serving();
            // The data was lost for a while, and the ensemble still has this server with it.
            let data_dir = self.data.snapshot_dir().parent();
            if let Some(Err(error)) = data_dir.map(lost_data::forget) {
                tracing::warn!(%error, "failed to record that the data is usable again; the next start will still treat it as lost");
            }
        }
        is_serving
    }

    /// Stops gracefully: leadership goes to another server, there are no new connections, requests in flight are
    /// answered, the log is synced. Sessions stay: they go on when the server is started again, or at once on another
    /// server.
    pub fn stop(self) {
        if let Some(audit) = &self.audit {
            audit.stopping();
        }
        drop(self.backups);
        let (handed_over, done) = sync_channel(1);
        if self.peers.is_some() && self.core.send(CoreEvent::HandOver(handed_over)).is_ok() {
            // The core ends the process if it cannot go on.
            let _ = done.recv();
        }
        self.acceptor.stop();
        self.acceptor_thread.into_iter().for_each(join);
        // It must live until the threads have ended: a waker that is dropped takes back the wake-up that they have not seen yet.
        if let Some(handshakes) = &self.handshakes {
            handshakes.stop();
        }
        self.handshake_threads.into_iter().for_each(SideThread::join);
        drop(self.key_watch);
        drop(self.memory_watch);
        for worker in &self.workers {
            worker.send(WorkerMessage::Stop);
        }
        self.worker_threads.into_iter().for_each(join);
        // The core ends when it finds the log idle, and with it everybody who waits for it.
        let _ = self.core.send(CoreEvent::Stop);
        drop(self.core);
        self.rest.into_iter().for_each(join);
        self.side.into_iter().for_each(SideThread::join);
        if let Some((saving, thread)) = self.records {
            drop(saving);
            thread.join();
        }
        drop(self.web);
        // Last: the others have told it everything.
        drop(self.audit);
    }
}

fn backup_sources(server: &ostler_admin::handle::ServerHandle) -> backups::BackupSources {
    backups::BackupSources {
        config: server.config.clone(),
        id: server.recorder.server(),
        state: server.state.clone(),
        status: server.metrics.clone(),
        gate: server.gate.clone(),
        peers: server.peers.get().cloned().unwrap_or_default(),
        archive: server.archive.clone(),
        snapshots: server.snapshots.clone(),
    }
}

/// Waits until the core says that sessions can be served, and tells how far the log is applied. Returns whether they can.
fn wait_until_applied(serving: &Receiver<()>, metrics: &Metrics, give_up: impl Fn() -> bool) -> bool {
    let mut progress = ReplayProgress::default();
    loop {
        match serving.recv_timeout(SERVING_POLL) {
            Ok(()) => return true,
            Err(RecvTimeoutError::Timeout) if !give_up() => {
                let (applied, last) = metrics.applied_of();
                progress.tell(applied, last, clock::now());
            }
            Err(_) => return false,
        }
    }
}

/// Starts a critical thread: its panic aborts the process.
fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(format!("ostler-{name}")).spawn(work)
}

fn join(thread: JoinHandle<()>) {
    if thread.join().is_err() {
        // Reached only in a program that has not called `abort_on_panic`.
        tracing::error!("a server thread panicked");
    }
}

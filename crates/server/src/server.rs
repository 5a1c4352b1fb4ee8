//! Assembles the server's threads and channels, and starts and stops them.
//!
//! ```text
//!  acceptor --sockets--> worker (one per core): mio loop + session frontend --requests--> core: consensus,
//!                          ^   |                                                        replica, apply
//!                          |   '--four-letter words--> reporter                          |  |    |
//!                          '------------- inbox + wake-up ------------------------------'  |    |
//!                                                        log writer <--rounds to persist---'    |
//!                                                        snapshot writer <--snapshot job--------'
//!  catch-up: reads the log for lagging followers
//!  archive: reads snapshot files for the super user's connections
//!  http: serves the admin API and metrics, from the state and counters of the other threads
//! ```

#[cfg(test)]
mod access_tests;
mod core;
mod disk;
mod handover;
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

use ostler_admin::four_letter::NotServingResponder;
use ostler_admin::history::{HistoryThreads, StoppingHistory};
use ostler_admin::http::{Policy, api};
use ostler_admin::metrics::Metrics;
use ostler_admin::supervision::Supervision;
use ostler_config::ServerConfig;
use ostler_datadir::lost_data;
use ostler_datadir::recovery::{Recovered, RecoveryError};
use ostler_datadir::running_marker::RunningMarker;
use ostler_node::DataError;
use ostler_peers::{Peers, SecretError};
use ostler_platform::bandwidth_limit::BandwidthLimit;
use ostler_platform::clock;
use ostler_platform::listen::ListenError;
use ostler_platform::side_task::{self, SideThread};
use ostler_platform::startup::StartupStatus;
use ostler_runtime::audit::{AuditError, AuditLog, AuditThread};
use ostler_runtime::backups;
use ostler_runtime::bootstrap::ensemble::{self, BootstrapError, Opened};
use ostler_runtime::bootstrap::quorum_logins::QuorumLoginsError;
use ostler_runtime::client_io::acceptor::{Acceptor, AcceptorHandle, SecurePort};
use ostler_runtime::client_io::logins::{self, LoginsError, SlowLogins};
use ostler_runtime::client_io::tls::{Handshakes, NameLookup};
use ostler_runtime::client_io::worker::{self, ConnectionDispatcher, StandbySlot, Worker};
use ostler_runtime::combiner::CoreSender;
use ostler_runtime::disk::catch_up::CatchUpReader;
use ostler_runtime::disk::deletion_search::DeletionSearches;
use ostler_runtime::disk::snapshot_download::SnapshotDownloads;
use ostler_runtime::limits::memory::{MemoryWatch, Sizes};
use ostler_runtime::messages::{CoreEvent, DownloadEvent, WorkerHandle, WorkerMessage};
use ostler_runtime::session_log::ReplayProgress;
use ostler_storage::{Identity, WriteFailureKind};
use ostler_types::time::MonoTime;
use parking_lot::Mutex;

use self::core::{Channels, Consensus, RecoveredState};
use self::disk::DiskWriters;
use self::handover::Imported;
pub use self::handover::Reserved;
use self::ports::{Addresses, Ports};
use self::reporting::Reporting;
use self::secure::TlsParts;
use self::shared::{Access, Shared};
use self::web::HttpPorts;
use self::workers::Workers;
use crate::super_user;

/// Interval at which the wait for a quorum checks for cancellation.
const SERVING_POLL: Duration = Duration::from_millis(50);

/// An error starting the server.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A port cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The data directory cannot be recovered.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// `quorum.secretFile` is unusable.
    #[error("quorum.secretFile: {0}")]
    Secret(#[from] SecretError),
    /// The credentials of `quorum.auth.*` are unusable.
    #[error(transparent)]
    QuorumLogins(#[from] QuorumLoginsError),
    /// The JAAS file is unusable.
    #[error(transparent)]
    Logins(#[from] LoginsError),
    /// The audit log cannot be opened.
    #[error(transparent)]
    Audit(#[from] AuditError),
    /// The key or trust store for clients cannot be loaded.
    #[error("cannot serve clients with TLS: {0}")]
    Tls(#[from] ostler_tls::TlsError),
    /// The key or trust store for peers cannot be loaded.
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
    /// Returns a remedy for a file access error, if the I/O error suggests one.
    pub fn remedy(&self) -> Option<&'static str> {
        let StartError::Recovery(error) = self else { return None };
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
        let cause = causes.filter_map(|error| error.downcast_ref::<std::io::Error>()).next()?;
        Some(WriteFailureKind::of(cause))
            .filter(|&obstacle| obstacle != WriteFailureKind::Failing)
            .map(WriteFailureKind::remedy)
    }
}

/// A running server.
pub struct Server {
    addresses: Addresses,
    super_file: Option<PathBuf>,
    acceptor: AcceptorHandle,
    acceptor_thread: Option<JoinHandle<()>>,
    web: Option<HttpPorts>,
    admin: std::sync::Weak<ostler_admin::handle::ServerHandle>,
    workers: Vec<WorkerHandle>,
    worker_threads: Vec<JoinHandle<()>>,
    /// The queue of TLS handshakes, if TLS is configured.
    handshakes: Option<Arc<Handshakes>>,
    handshake_threads: Vec<SideThread>,
    /// Stops the memory monitor when dropped.
    memory_watch: Option<Sender<()>>,
    core: CoreSender,
    state: ostler_engine::SharedState,
    /// The reader of all reports.
    reader: ostler_admin::state_reader::StateReader,
    migration: Arc<ostler_engine::Migration>,
    /// Links to the other servers; `None` for a standalone server.
    peers: Option<Arc<Peers>>,
    /// The core thread, and the threads that exit after it.
    rest: Vec<JoinHandle<()>>,
    /// Side tasks that are joined on stop.
    side: Vec<SideThread>,
    /// The thread that saves session records. It saves a last time when the sender is dropped.
    records: Option<(Sender<()>, SideThread)>,
    history: Option<HistoryThreads>,
    supervision: Option<Supervision>,
    /// Signalled by the core once sessions can be served. `None` if startup already waited for that.
    serving: Mutex<Option<(Receiver<()>, Arc<Metrics>)>>,
    audit: Option<AuditThread>,
    /// Stops the backup threads when dropped.
    backups: Vec<Sender<()>>,
    /// `None` without peers: no write is then acknowledged before it is on this disk.
    running_marker: Option<Arc<RunningMarker>>,
    /// Holds the lock on the data directory while the server runs.
    data: ostler_storage::DataDir,
}

/// The components that run on threads, assembled but not started.
struct Parts {
    disk: DiskWriters,
    /// `None` if the server can have no peers.
    catch_up: Option<CatchUpReader>,
    memory: Option<MemoryWatch>,
    consensus: Consensus,
    workers: Workers,
    archive: (SnapshotDownloads, Receiver<DownloadEvent>),
    reporting: Reporting,
    secure: Option<TlsParts>,
    acceptor: Acceptor,
    identity: Identity,
}

impl Server {
    /// Opens the ports, recovers the data and starts all threads. A standalone server is serving when this returns. An
    /// ensemble member serves once it has a quorum; see [`wait_until_serving`](Self::wait_until_serving). With an empty
    /// data directory, this blocks until the server has joined a cluster.
    ///
    /// # Errors
    /// See [`StartError`]. No threads are left running.
    pub fn start(config: ServerConfig) -> Result<Server, StartError> {
        Server::start_reserved(Reserved::new(config)?, None)
    }

    fn start_reserved(reserved: Reserved, imported: Option<Imported>) -> Result<Server, StartError> {
        let Reserved { config, ports, audit } = reserved;
        let result = Server::start_audited(config, ports, audit.as_ref().map(AuditThread::log), imported);
        if let Some(audit) = &audit {
            audit.started(result.as_ref().err().map(ToString::to_string));
        }
        Ok(Server { audit, ..result? })
    }

    fn start_audited(
        mut config: ServerConfig,
        mut ports: Ports,
        audit: Option<Arc<AuditLog>>,
        imported: Option<Imported>,
    ) -> Result<Server, StartError> {
        let own_line =
            config.ensemble.iter().filter_map(|ensemble| ensemble.servers.get(&ensemble.server_id));
        let hosts = own_line.flat_map(|line| &line.addresses).map(|address| address.host.clone());
        let certificates = Arc::new(ostler_platform::tls::Certificates::for_hosts(hosts.collect()));
        let waits_for = StartupStatus::default();
        ostler_platform::service_manager::follow(&waits_for);
        let web = HttpPorts::start(&config, &mut ports, &certificates, &waits_for)?;
        let logins = config.auth.sasl.as_ref().map(logins::open).transpose()?;
        let access = Access { logins, failed_resumes: Arc::default(), audit, certificates };
        let secure = TlsParts::new(&config, Sizes::new(&config).workers, &access)?;
        let started = clock::now();
        // Recovery holds half a segment in memory.
        config.data.segment_bytes = Sizes::new(&config).segment(config.data.segment_bytes);
        config.data.segment_bytes = ostler_runtime::disk::disk_budget::segment_bytes(&config.data);
        let (core, events) = CoreSender::new();
        let in_ensemble = config.ensemble.as_ref().is_some_and(|ensemble| ensemble.servers.len() > 1);
        let early_keys = secure.as_ref().and_then(TlsParts::early_keys);
        let is_handover = imported.is_some();
        let turned_away = (in_ensemble && !is_handover)
            .then(|| {
                NotServingResponder::start(
                    ports.clients.ports()?,
                    config.words,
                    early_keys,
                    waits_for.clone(),
                )
            })
            .transpose()?;
        let opened = match imported {
            Some(imported) => {
                ensemble::open_recovered(&config, &core, &access.certificates, imported.open(&config)?)?
            }
            None => ensemble::open(&config, &core, &events, &waits_for, &access.certificates)?,
        };
        let super_file = super_user::configure(&mut config, ports.clients.is_local()?);
        if opened.peers.is_none() {
            config.ensemble = None;
        }
        let (server, parts) =
            Server::assemble(config, (ports, secure, access), opened, (core, events), started)?;
        drop(turned_away);
        let mut server = Server { super_file, web: Some(web), ..server };
        match server.launch(parts, is_handover) {
            Ok(()) => Ok(server),
            Err(error) => {
                server.stop();
                Err(error)
            }
        }
    }

    /// Returns a function that describes the server while it runs.
    pub(crate) fn describer(&self) -> impl Fn() -> Option<String> + Send + Sync + use<> {
        let admin = self.admin.clone();
        move || Some(ostler_admin::four_letter::Reporter { server: admin.upgrade()? }.summary())
    }

    /// Returns the state behind the HTTP port, for tests that call its routes without a socket.
    #[cfg(test)]
    pub(crate) fn http_context(&self) -> ostler_admin::http::ContextSlot {
        self.web.as_ref().expect("the server has an HTTP port").context()
    }

    /// Builds the components from the recovered state.
    fn assemble(
        config: ServerConfig,
        (ports, secure, access): (Ports, Option<TlsParts>, Access),
        Opened { recovered, peers, membership, public_line }: Opened,
        (core, events): (CoreSender, Receiver<CoreEvent>),
        started: MonoTime,
    ) -> Result<(Server, Parts), StartError> {
        let Recovered { data, snapshot_took } = recovered;
        let adopts_all_lines = settings::adopts_all_lines(&config, &data)?;
        let ostler_node::Recovered {
            data_dir,
            identity,
            state,
            log,
            log_tail,
            replayed,
            snapshots: store,
            snapshot,
            offer,
        } = data;
        let addresses = ports.addresses;
        let is_empty = state.applied_index().0 == 0 && log_tail.entries.is_empty();
        let running_marker =
            peers.is_some().then(|| Arc::new(RunningMarker::create(data_dir.snapshot_dir(), is_empty)));
        let worker_count = Sizes::new(&config).workers;
        let proxy_support =
            settings::proxy_support(identity, peers.as_ref().map(|(peers, _)| peers.secrets()));
        let shared = Shared::new(&config, state, core.clone(), worker_count, access, proxy_support);
        let memory = MemoryWatch::new(config.memory_limit, shared.state.clone(), shared.resources.clone());
        if let Some((peers, roster)) = &peers {
            roster.set_state(shared.state.clone());
            roster.update_peers(peers);
            peers.serve_snapshots(store.clone());
        }
        let links = peers.as_ref().map(|(peers, _)| peers.clone());
        let (archive_sender, archive_events) = channel();
        let handshakes = secure.as_ref().map(|secure| secure.handshakes.clone());
        handshakes.iter().for_each(|handshakes| handshakes.record_failures_in(&shared.recorder));
        let unified = secure.as_ref().filter(|secure| secure.is_unified).and(handshakes.clone());
        let (catch_up, log_reads) = links.as_ref().map(|_| CatchUpReader::new(&log, core.clone())).unzip();
        let (disk, log, snapshots) =
            DiskWriters::new(&config, &shared, log, (&store, snapshot.as_ref()), identity, links.clone());
        let reached = (&archive_sender, &log.inline_writer());
        let workers = Workers::new(&config, &shared, worker_count, reached, unified)?;
        let pace = BandwidthLimit::new(config.snapshot_bytes_per_second);
        let archive = SnapshotDownloads::new(store.clone(), workers.handles.clone(), core.clone(), pace);
        let backups = (archive_sender.clone(), store.clone());
        let recovered = RecoveredState {
            identity,
            log_tail,
            replayed,
            offer,
            membership,
            adopts_all_lines,
            public_line,
            store,
        };
        let channels = Channels { events, log, snapshots, archive: archive_sender, peers };
        let mut consensus = Consensus::new(&config, &shared, recovered, &workers, channels)?;
        if let Some(reader) = log_reads {
            consensus.core.read_log_with(reader);
        }
        let tls = handshakes.as_ref().map(|handshakes| handshakes.stats()).unwrap_or_default();
        let snapshots_sent = links.as_ref().map(|peers| peers.snapshots_sent()).unwrap_or_default();
        let policy = Policy::new(&config, &ports.clients.ports()?)?;
        let reporting = Reporting::new(
            config,
            &shared,
            (&workers, &disk, &consensus),
            (tls, snapshots_sent),
            (addresses, policy),
            backups,
            started,
        );
        DeletionSearches::attach(
            &shared.recorder,
            (&reporting.context.server.config, identity, addresses.clients.or(addresses.secure)),
            (shared.state.clone(), shared.resources.clone(), Arc::downgrade(&reporting.metrics) as _),
        );
        if let Some(took) = snapshot_took {
            reporting.metrics.snapshot_loaded(took);
        }
        if let Some(peers) = &links {
            api::join(peers, &reporting.context);
        }
        let drops_early = secure.as_ref().is_some_and(|secure| secure.drops_early);
        let door = SecurePort {
            handshakes: handshakes.clone(),
            only_while_serving: drops_early.then(|| reporting.metrics.clone() as _),
        };
        let dealer = ConnectionDispatcher::new(workers.handles.clone());
        let (acceptor, acceptor_handle) =
            Acceptor::new(ports.clients, shared.resources.clone(), dealer, door)?;
        if reporting.context.server.config.reconfig_enabled {
            consensus.core.open_client_ports_with(acceptor_handle.clone());
        }
        let server = Server {
            addresses,
            super_file: None,
            acceptor: acceptor_handle,
            acceptor_thread: None,
            web: None,
            admin: std::sync::Weak::new(),
            workers: workers.handles.clone(),
            worker_threads: Vec::new(),
            handshakes,
            handshake_threads: Vec::new(),
            memory_watch: None,
            core,
            state: shared.state.clone(),
            reader: reporting.reporter.server.state.clone(),
            migration: shared.migration.clone(),
            peers: links,
            rest: Vec::new(),
            side: Vec::new(),
            records: None,
            history: None,
            supervision: None,
            serving: Mutex::new(None),
            audit: None,
            backups: Vec::new(),
            running_marker,
            data: data_dir,
        };
        let archive = (archive, archive_events);
        Ok((
            server,
            Parts {
                disk,
                catch_up,
                memory,
                consensus,
                workers,
                archive,
                reporting,
                secure,
                acceptor,
                identity,
            },
        ))
    }

    /// Starts the threads. After an error, [`stop`](Self::stop) joins those already started.
    fn launch(&mut self, parts: Parts, is_handover: bool) -> Result<(), StartError> {
        let Parts {
            disk,
            catch_up,
            memory,
            consensus,
            workers,
            archive,
            reporting,
            secure,
            acceptor,
            identity,
        } = parts;
        let (mut archive, archive_events) = archive;
        let Reporting { metrics, reporter, context } = reporting;
        self.history = Some(HistoryThreads::start(&context.history)?);
        // Do this before serving, so that a slow startup can be monitored.
        let api = self.web.as_mut().expect("the HTTP ports are opened first").attach(&context)?;
        self.admin = Arc::downgrade(&context.server);
        self.launch_disk(disk)?;
        if let Some(reader) = catch_up {
            self.rest.push(spawn("catch-up", move || reader.run())?);
        }
        if let Some(mut memory) = memory {
            let (watch, stop) = channel();
            self.memory_watch = Some(watch);
            self.side.push(side_task::spawn("memory", move || memory.run(&stop))?);
        }
        if let Some(mut writer) = consensus.membership_writer {
            self.side.push(side_task::spawn("membership", move || writer.run())?);
        }
        let (core, serving) = (consensus.core, consensus.serving);
        let desk = self.core.clone();
        self.rest.push(spawn("core", move || desk.run(core))?);
        if self.peers.is_none() {
            // The core exits the process if it cannot start serving.
            if !wait_until_applied(&serving, &metrics, || false) {
                let ended = "the server stopped before it had applied its log".to_owned();
                return Err(RecoveryError::from(DataError::Inconsistent(ended)).into());
            }
            metrics.serving();
        } else if is_handover && self.elect_first_leader(identity, &serving) {
            metrics.serving();
        } else {
            // Until there is a quorum, four-letter words are answered and clients are refused.
            *self.serving.get_mut() = Some((serving, metrics));
        }
        self.backups = backups::start(
            backup_sources(&reporter.server, self.state.clone()),
            identity,
            reporter.server.metrics.backups(),
        )?;
        let handle = context.server.clone();
        let (next_start, (checks, check_requests)) = (context.next_start.clone(), channel());
        // Detached, so that a stop waits neither for files nor for peers.
        drop(side_task::spawn("files", move || next_start.run(&check_requests))?);
        let (questions, dumper, (dumps, dump_requests)) = (workers.questions, reporter.clone(), channel());
        self.side.push(side_task::spawn("report", move || {
            // This keeps the context, which the peer links hold weakly.
            reporter.run(&questions, (&dumps, &checks), |frontend, request| api.serve(frontend, request));
        })?);
        self.side.push(side_task::spawn("dump", move || dumper.run_dumps(&dump_requests))?);
        if let Some(logins) = workers.logins {
            for index in 0..SlowLogins::THREADS {
                let logins = logins.clone();
                // Detached, so that a stop does not wait for the network.
                drop(side_task::spawn(&format!("login-{index}"), move || logins.run())?);
            }
        }
        // Detached: this thread only reads, and may be rate-limited.
        drop(side_task::spawn("archive", move || archive.run(&archive_events))?);
        if let Some(secure) = secure {
            self.launch_secure(secure)?;
        }
        self.launch_workers(workers.workers)?;
        self.acceptor_thread = Some(spawn("accept", move || acceptor.run())?);
        self.supervision = Supervision::start(&handle)?;
        Ok(())
    }

    /// Starts one thread per worker, plus a standby thread.
    fn launch_workers(&mut self, workers: Vec<Worker>) -> std::io::Result<()> {
        let stand_in = Arc::new(StandbySlot::new(workers.len()));
        let names = (0..workers.len()).map(|index| format!("io-{index}")).chain(["stand-in".to_owned()]);
        let workers = workers.into_iter().map(Box::new).map(Some).chain([None]);
        for (name, worker) in names.zip(workers) {
            let place = stand_in.clone();
            let thread = spawn(&name, move || worker::serve(worker, &place));
            self.worker_threads.push(thread.inspect_err(|_| stand_in.dismiss())?);
        }
        Ok(())
    }

    fn launch_secure(&mut self, secure: TlsParts) -> std::io::Result<()> {
        for (index, mut thread) in secure.threads.into_iter().enumerate() {
            let workers = self.workers.clone();
            let run = move || thread.run(ConnectionDispatcher::new(workers.clone()));
            self.handshake_threads.push(side_task::spawn(&format!("tls-{index}"), run)?);
        }
        if let Some(lookup) = secure.lookup {
            for index in 0..NameLookup::THREADS {
                let (lookup, workers) = (lookup.clone(), self.workers.clone());
                let run = move || lookup.run(ConnectionDispatcher::new(workers.clone()));
                // Detached, so that a stop does not wait for DNS.
                drop(side_task::spawn(&format!("names-{index}"), run)?);
            }
        }
        Ok(())
    }

    fn launch_disk(&mut self, disk: DiskWriters) -> std::io::Result<()> {
        let DiskWriters { log_writer, spares, room, snapshot_writer, snapshot_jobs, records, space, .. } =
            disk;
        let (saving, stop_saving) = channel();
        let save = move || records.run(&stop_saving, || space.poll());
        self.records = Some((saving, side_task::spawn("records", save)?));
        let marker = self.running_marker.clone();
        self.rest.push(spawn("log", move || {
            let is_log_written = log_writer.run();
            marker.inspect(|marker| marker.close(is_log_written));
        })?);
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

    /// Returns the plaintext client address, or the TLS address if there is none.
    pub fn address(&self) -> SocketAddr {
        let Addresses { clients, secure, .. } = self.addresses;
        clients.or(secure).expect("a configuration has one or the other")
    }

    /// Returns the address of the TLS port, if configured.
    pub fn secure_address(&self) -> Option<SocketAddr> {
        self.addresses.secure
    }

    /// Returns the address of the port for linearizable reads, if configured.
    pub fn linearizable_address(&self) -> Option<SocketAddr> {
        self.addresses.linearizable
    }

    /// Returns the file with the super user's password, if the data directory has one.
    pub(crate) fn super_file(&self) -> Option<&Path> {
        self.super_file.as_deref()
    }

    /// Returns the address of the Prometheus endpoint, if configured.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.addresses.metrics
    }

    /// Returns the address of the admin HTTP server, if it is running.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.addresses.admin
    }

    /// Waits until sessions can be served or `give_up` returns true. Returns whether they can be served.
    pub fn wait_until_serving(&self, give_up: impl Fn() -> bool) -> bool {
        let Some((serving, metrics)) = self.serving.lock().take() else { return true };
        let is_serving = wait_until_applied(&serving, &metrics, give_up);
        if is_serving {
            metrics.serving();
            self.running_marker.as_ref().inspect(|marker| marker.set_caught_up());
            // The data was temporarily unavailable, but the ensemble still accepts it, so clear the record of its loss.
            let data_dir = self.data.snapshot_dir().parent();
            if let Some(Err(error)) = data_dir.map(lost_data::clear) {
                tracing::warn!(
                    %error,
                    "failed to record that the data is usable again; the next start will not be aware of it"
                );
            }
        }
        is_serving
    }

    /// Stops gracefully: transfers leadership, stops accepting connections, answers requests in flight and syncs the
    /// log. Sessions stay open, and clients can resume them on another server or after a restart.
    pub fn stop(self) {
        self.shut_down(true);
    }

    fn shut_down(self, transfers_leadership: bool) {
        drop(self.supervision);
        if let Some(audit) = &self.audit {
            audit.stopping();
        }
        let history = self.history.map(HistoryThreads::stop);
        drop(self.backups);
        let (handed_over, done) = sync_channel(1);
        if transfers_leadership
            && self.peers.is_some()
            && self.core.send(CoreEvent::HandOver(handed_over)).is_ok()
        {
            // The core exits the process if it fails.
            let _ = done.recv();
        }
        self.acceptor.stop();
        self.acceptor_thread.into_iter().for_each(join);
        // Keep `handshakes` alive until the threads exit: dropping a waker cancels a wake-up that they have not seen
        // yet.
        if let Some(handshakes) = &self.handshakes {
            handshakes.stop();
        }
        self.handshake_threads.into_iter().for_each(SideThread::join);
        drop(self.memory_watch);
        for worker in &self.workers {
            worker.send(WorkerMessage::Stop);
        }
        self.worker_threads.into_iter().for_each(join);
        self.reader.stop();
        history.into_iter().for_each(StoppingHistory::join);
        // The core exits once the log is idle, and the threads that wait on it follow.
        let _ = self.core.send(CoreEvent::Stop);
        drop(self.core);
        self.rest.into_iter().for_each(join);
        self.side.into_iter().for_each(SideThread::join);
        if let Some((saving, thread)) = self.records {
            drop(saving);
            thread.join();
        }
        drop(self.web);
        // Stop the audit log last, after all other threads have sent their events.
        drop(self.audit);
    }
}

fn backup_sources(
    server: &ostler_admin::handle::ServerHandle,
    state: ostler_engine::SharedState,
) -> backups::BackupSources {
    backups::BackupSources {
        config: server.config.clone(),
        id: server.recorder.server(),
        state,
        status: server.metrics.clone(),
        resources: server.resources.clone(),
        peers: server.peers.get().cloned().unwrap_or_default(),
        archive: server.archive.clone(),
        snapshots: server.snapshots.clone(),
    }
}

/// Waits until the core can serve sessions, logging the replay progress. Returns false if it gives up or the core
/// exits.
fn wait_until_applied(serving: &Receiver<()>, metrics: &Metrics, give_up: impl Fn() -> bool) -> bool {
    let mut progress = ReplayProgress::default();
    loop {
        match serving.recv_timeout(SERVING_POLL) {
            Ok(()) => return true,
            Err(RecvTimeoutError::Timeout) if !give_up() => {
                let (applied, last) = metrics.applied_of();
                progress.log(applied, last, clock::now());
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

//! Builds the metrics and the reporter for four-letter words.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};

use ostler_admin::four_letter::Reporter;
use ostler_admin::handle::{ServerHandle, TRACE_MASK};
use ostler_admin::http::{Context, Policy};
use ostler_admin::metrics::{Metrics, Sources};
use ostler_admin::state_reader::StateReader;
use ostler_config::ServerConfig;
use ostler_datadir::lost_data;
use ostler_runtime::backups::BackupStats;
use ostler_runtime::client_io::logins::auth_settings;
use ostler_runtime::client_io::tls::TlsStats;
use ostler_runtime::messages::DownloadEvent;
use ostler_storage::SnapshotStore;
use ostler_types::time::MonoTime;

use super::core::Consensus;
use super::disk::DiskWriters;
use super::ports::Addresses;
use super::shared::Shared;
use super::workers::Workers;

/// The metrics and the reporter, not yet started.
pub(super) struct Reporting {
    pub(super) metrics: Arc<Metrics>,
    pub(super) reporter: Reporter,
    pub(super) context: Arc<Context>,
}

impl Reporting {
    /// `started` is the server's start time.
    pub(super) fn new(
        config: ServerConfig,
        shared: &Shared,
        (workers, disk, core): (&Workers, &DiskWriters, &Consensus),
        (tls, snapshots_sent): (Arc<TlsStats>, Arc<AtomicU64>),
        (addresses, policy): (Addresses, Policy),
        (archive, snapshots): (Sender<DownloadEvent>, SnapshotStore),
        started: MonoTime,
    ) -> Reporting {
        let reader = StateReader::new(shared.state.clone());
        let sources = Sources {
            state: reader.clone(),
            frontends: workers.stats.clone(),
            resources: shared.resources.clone(),
            tls,
            audit: shared.access.audit.as_ref().map(|log| log.stats()).unwrap_or_default(),
            certificates: shared.access.certificates.clone(),
            log: disk.log_stats.clone(),
            snapshots: disk.snapshot_stats.clone(),
            snapshots_sent,
            space: disk.space.clone(),
            set_aside: lost_data::last_set_aside(&config.data.data_dir),
            backups: config.backup.as_ref().map(|backup| Arc::new(BackupStats::new(backup.interval))),
            core: core.stats.clone(),
            status: core.status.clone(),
            lease: shared.lease.clone(),
            ensemble: shared.ensemble.clone(),
            cluster: shared.proxy_support.ensemble(),
            migration: shared.migration.clone(),
            recorder: shared.recorder.clone(),
            slow_request: ostler_types::time::Millis::from_duration(config.placement.slow_request),
            read_only_mode: config.read_only_mode,
            in_ensemble: config
                .ensemble
                .as_ref()
                .is_some_and(|ensemble| ensemble.servers.len() > 1 || !config.standalone_enabled),
        };
        let metrics = Arc::new(Metrics::new(sources, started));
        let port = |address: Option<SocketAddr>| address.map(|address| address.port());
        let settings = auth_settings(&config, shared.access.logins.clone());
        let server = Arc::new(ServerHandle {
            client_port: port(addresses.clients),
            secure_port: port(addresses.secure),
            state: reader.clone(),
            workers: workers.handles.clone(),
            core: shared.core.clone(),
            metrics: metrics.clone(),
            resources: shared.resources.clone(),
            recorder: shared.recorder.clone(),
            peers: OnceLock::new(),
            archive,
            snapshots,
            trace_mask: AtomicI64::new(TRACE_MASK),
            audit: shared.audit(),
            config,
        });
        let context = Arc::new(Context::new(server.clone(), settings, policy));
        Reporting { metrics, reporter: Reporter { server }, context }
    }
}

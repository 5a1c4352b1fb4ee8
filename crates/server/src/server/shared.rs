//! State shared by several threads.

use std::sync::Arc;

use ostler_config::ServerConfig;
use ostler_engine::{
    Audit, EnsembleView, Lease, Migration, ProxySupport, ReadMemory, Recorder, SaslSettings, SharedState,
};
use ostler_platform::clock;
use ostler_platform::tls::Certificates;
use ostler_runtime::audit::AuditLog;
use ostler_runtime::combiner::CoreSender;
use ostler_runtime::limits::admission::ResourceLimits;
use ostler_runtime::limits::memory::Sizes;
use ostler_tree::State;
use ostler_types::time::Millis;
use parking_lot::RwLock;

use super::settings;
use crate::descriptors;

/// Authentication and audit state.
pub(super) struct Access {
    /// The users who may log in by SASL.
    pub(super) logins: Option<SaslSettings>,
    pub(super) failed_resumes: Arc<ostler_engine::FailedResumes>,
    pub(super) audit: Option<Arc<AuditLog>>,
    /// Expiry of this server's certificates.
    pub(super) certificates: Arc<Certificates>,
}

pub(super) struct Shared {
    pub(super) state: SharedState,
    pub(super) resources: Arc<ResourceLimits>,
    pub(super) lease: Arc<Lease>,
    pub(super) ensemble: Arc<EnsembleView>,
    pub(super) migration: Arc<Migration>,
    pub(super) read_memory: Arc<ReadMemory>,
    pub(super) recorder: Arc<Recorder>,
    pub(super) proxy_support: Arc<ProxySupport>,
    pub(super) access: Access,
    pub(super) core: CoreSender,
}

impl Shared {
    pub(super) fn new(
        config: &ServerConfig,
        mut state: State,
        core: CoreSender,
        workers: usize,
        access: Access,
        proxy_support: Arc<ProxySupport>,
    ) -> Shared {
        let places = descriptors::for_clients(config, workers);
        let Sizes { long_reads, pinned, .. } = Sizes::new(config);
        state.set_history_limits(Sizes::history_limits(config));
        let authors = settings::authors(config);
        if let Some(audit) = &access.audit {
            audit.set_authors(authors.clone());
        }
        Shared {
            state: Arc::new(RwLock::new(state)),
            resources: Arc::new(
                ResourceLimits::new(&config.listen, places, clock::now())
                    .with_max_outstanding(config.requests.max_outstanding.get() as usize)
                    .with_exact_errors(config.requests.sends_exact_errors),
            ),
            lease: Arc::new(
                Lease::new(Millis::from_duration(config.elections.longest_election()))
                    .with_sync_limit(config.sessions.timeouts.sync_limit().map(Millis::from_duration)),
            ),
            ensemble: Arc::default(),
            migration: Arc::new(Migration::new(config.sessions.is_migration_trial)),
            read_memory: ReadMemory::new(long_reads, pinned),
            recorder: Arc::new(
                Recorder::new(settings::recorder_settings(config))
                    .with_authors(authors)
                    .with_closed_pollers(config.cache_entries),
            ),
            proxy_support,
            access,
            core,
        }
    }

    /// Returns the audit log as the trait object that `engine` uses.
    pub(super) fn audit(&self) -> Option<Arc<dyn Audit>> {
        self.access.audit.clone().map(|log| log as Arc<dyn Audit>)
    }
}

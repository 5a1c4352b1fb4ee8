//! Starting and stopping a server during a live migration. This interface is for `ostler-move` and is not stable.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use ostler_config::ServerConfig;
use ostler_datadir::deferred_snapshot;
use ostler_datadir::recovery::{Recovered, RecoveryError};
use ostler_engine::SharedState;
use ostler_runtime::audit::AuditThread;
use ostler_runtime::client_io::logins;
use ostler_runtime::limits::memory::Sizes;
use ostler_runtime::messages::CoreEvent;
use ostler_storage::Identity;
use ostler_tree::State;
use ostler_types::NodeId;

use super::{Access, Ports, Server, StartError, TlsParts};

/// Interval between campaigns while the other servers are still starting.
const CAMPAIGN_INTERVAL: Duration = Duration::from_millis(10);
/// Number of intervals for which connections wait for the first leader. Covers an ordinary election too.
const CAMPAIGNS: usize = 150;

/// The open ports and audit log of a server that has not started. Connections wait in the listen queues.
#[doc(hidden)]
pub struct Reserved {
    pub(super) config: ServerConfig,
    pub(super) ports: Ports,
    pub(super) audit: Option<AuditThread>,
}

/// The initial state of a data directory with a [`deferred_snapshot`].
pub(super) struct Imported(Identity, State);

impl Imported {
    pub(super) fn open(self, config: &ServerConfig) -> Result<Recovered, RecoveryError> {
        deferred_snapshot::open(&config.data, self.0, self.1, Sizes::history_limits(config))
    }
}

impl Reserved {
    pub fn new(config: ServerConfig) -> Result<Reserved, StartError> {
        // Open the ports first, so that a second server started by mistake fails before it touches any files.
        let ports = Ports::open(&config)?;
        let start = |audit| AuditThread::start(audit, &config.data, Sizes::new(&config).audit);
        let audit = config.audit.as_ref().map(start).transpose()?;
        Ok(Reserved { config, ports, audit })
    }

    /// Starts the server from `state`, and writes its first snapshot in the background.
    pub fn start(self, identity: Identity, state: State) -> Result<Server, StartError> {
        let server = Server::start_reserved(self, Some(Imported(identity, state)))?;
        // The core exits the process if it fails.
        let _ = server.core.send(CoreEvent::RetrySnapshot);
        Ok(server)
    }
}

#[doc(hidden)]
impl Server {
    /// Loads the JAAS file and the key stores for clients, as a start would.
    pub fn check_credentials(config: &ServerConfig) -> Result<(), StartError> {
        let logins = config.auth.sasl.as_ref().map(logins::open).transpose()?;
        TlsParts::new(
            config,
            1,
            &Access { logins, failed_resumes: Arc::default(), audit: None, certificates: Arc::default() },
        )
        .map(drop)
    }

    pub fn state(&self) -> SharedState {
        self.state.clone()
    }

    /// Selects the kind of new session passwords, and sets the warning that `ostler status` shows.
    pub fn set_move_state(&self, is_trial: bool, note: &'static str) {
        self.migration.set(is_trial, note);
    }

    /// Like [`stop`](Self::stop), when all servers stop and none can take over the leadership.
    pub fn stop_with_ensemble(self) {
        self.shut_down(false);
    }

    /// Waits briefly until sessions can be served, and returns whether they can. All logs are equal, so one voter
    /// campaigns without waiting for an election timeout.
    pub(super) fn elect_first_leader(&self, identity: Identity, serving: &Receiver<()>) -> bool {
        let is_first = self.state.read().membership().voters.first() == Some(&NodeId(identity.node_id));
        (0..CAMPAIGNS).any(|_| {
            // The core exits the process if it fails.
            let _ = self.core.send(CoreEvent::ExpediteStartup { campaigns: is_first });
            serving.recv_timeout(CAMPAIGN_INTERVAL).is_ok()
        })
    }
}

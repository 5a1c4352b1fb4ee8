//! The servers of `ostler dev` as a library, for a command that stands between them and their clients.

use std::ops::ControlFlow;
use std::path::Path;

use super::DevError;
use super::args::{DevArgs, Setting};
use super::plan::{Member, Plan};
use super::supervisor::{SignalEvents, Supervisor};

/// Error from creating or starting an [`Ensemble`].
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct EnsembleError(DevError);

/// Local servers that are killed when this value is dropped. `/zookeeper/config` does not list their client addresses, so
/// a client that follows the membership keeps the addresses that it was given.
pub struct Ensemble {
    supervisor: Supervisor,
    addresses: Vec<String>,
    super_user: Option<String>,
}

impl Ensemble {
    /// Writes the files of a new ensemble into `dir`. From here on, SIGINT, SIGTERM and SIGHUP no longer end the process.
    pub fn create(dir: &Path, servers: u8, settings: Vec<Setting>) -> Result<Ensemble, EnsembleError> {
        let args = DevArgs { servers: Some(servers), settings, ..DevArgs::default() };
        let plan = Plan::unlisted(dir, &args).map_err(EnsembleError)?;
        let addresses = plan.members.iter().map(Member::client_address).collect();
        let super_user = crate::auth_file::identity(Some(&plan.super_file())).ok().flatten();
        let supervisor = SignalEvents::new().and_then(|signals| Supervisor::new(plan, &args, true, signals));
        Ok(Ensemble { supervisor: supervisor.map_err(EnsembleError)?, addresses, super_user })
    }

    /// Starts all servers and waits until they serve. Breaks with the number of a signal that arrives first.
    pub fn start(&mut self) -> Result<ControlFlow<u8>, EnsembleError> {
        self.supervisor.start_all().map_err(EnsembleError)
    }

    /// The number of the latest signal, if one has arrived since the last call.
    pub fn take_signal(&self) -> Option<u8> {
        self.supervisor.take_signal()
    }

    /// Kills all servers. Their data is kept for the next start.
    pub fn kill(&mut self) {
        self.supervisor.kill_all();
    }

    /// The client address of each server, as HOST:PORT.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// The ids of the running servers' processes, each of which leads a process group.
    pub fn pids(&self) -> Vec<u32> {
        self.supervisor.pids()
    }

    /// The super user's USER:PASSWORD, unless the settings define their own super user.
    pub fn super_user(&self) -> Option<&str> {
        self.super_user.as_deref()
    }
}

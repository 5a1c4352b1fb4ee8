//! The ensemble under test.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::isolation::run;
use crate::network::Network;
use crate::preload::Library;
use crate::server::{POLL_INTERVAL, Server};
use crate::timeline::Timeline;
use crate::{Failure, Result};

/// Timeout for servers to recover after all faults are healed.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Client, quorum and election port in namespaces.
pub const PORTS: [u16; 3] = [2181, 2888, 3888];

/// The servers, their private network if any, and their directory.
pub struct Ensemble {
    pub servers: Vec<Server>,
    pub network: Option<Network>,
    pub timeline: Timeline,
    dir: PathBuf,
    /// Addresses of each server, in the format of `server.N=`.
    places: Vec<String>,
    /// The preload library, whose files must outlive the servers.
    _library: Option<Library>,
}

impl Ensemble {
    /// Starts servers that the caller has configured. With a network, each has a mounted data directory.
    pub fn of(
        servers: Vec<Server>,
        places: Vec<String>,
        network: Option<Network>,
        library: Option<Library>,
        dir: &Path,
        timeline: &Timeline,
    ) -> Result<Ensemble> {
        let (timeline, dir) = (timeline.clone(), dir.to_owned());
        let mut ensemble = Ensemble { servers, network, timeline, dir, places, _library: library };
        ensemble.servers.iter_mut().try_for_each(Server::start)?;
        ensemble.wait_until_all_serve().map(|_| ensemble)
    }

    /// Returns the client addresses.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(|server| server.address).collect()
    }

    /// Returns a scratch directory for use during a fault.
    pub fn spare_dir(&self) -> PathBuf {
        self.file_of("copy")
    }

    /// Returns the path of a file in the run's directory.
    pub fn file_of(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Returns the addresses of the server at index `at`, in the format of `server.N=`.
    pub fn place(&self, at: usize) -> &str {
        &self.places[at]
    }

    /// Returns the index of the server that reports being leader, if any.
    pub fn leader(&self) -> Option<usize> {
        self.servers.iter().position(|server| {
            server.runs() && !server.is_paused() && server.mode().is_some_and(|mode| mode != "follower")
        })
    }

    /// Checks that no server has exited unexpectedly.
    ///
    /// # Errors
    /// [`Failure::Broken`]
    pub fn check_all_running(&mut self) -> Result<()> {
        for server in &mut self.servers {
            if let Some(status) = server.ended()? {
                let (id, log) = (server.id, server.log_tail());
                return Err(Failure::Broken(format!("server {id} exited unexpectedly ({status}):\n{log}")));
            }
        }
        Ok(())
    }

    /// Waits until all running servers are serving and one is leader. Returns the elapsed time.
    ///
    /// # Errors
    /// [`Failure::Broken`] if they do not within [`RECOVERY_TIMEOUT`].
    pub fn wait_until_all_serve(&mut self) -> Result<Duration> {
        let started = Instant::now();
        loop {
            self.check_all_running()?;
            let modes: Vec<_> =
                self.servers.iter().filter(|s| s.runs()).map(Server::mode_when_healthy).collect();
            let is_leader = |mode: &&Option<String>| matches!(mode.as_deref(), Some("leader" | "standalone"));
            if modes.iter().all(Option::is_some) && modes.iter().filter(is_leader).count() == 1 {
                return Ok(started.elapsed());
            }
            if started.elapsed() > RECOVERY_TIMEOUT {
                let words: String = self
                    .servers
                    .iter()
                    .map(|server| format!("\n--- server {}\n{}", server.id, server.log_tail()))
                    .collect();
                return Err(Failure::Broken(format!(
                    "no recovery {RECOVERY_TIMEOUT:?} after healing all faults: servers are {modes:?}{words}"
                )));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Copies the data out of file systems that disappear with this run.
    pub fn keep_data(&self) {
        if self.network.is_none() {
            return;
        }
        for server in &self.servers {
            let to = self.dir.join(format!("server-{}/data-at-the-end", server.id));
            if let Err(error) = crate::server::copy_files(&server.data().join("ostler"), &to) {
                self.timeline.record(format!("cannot keep the data of server {}: {error}", server.id));
            }
        }
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        for server in &mut self.servers {
            // Fails only if the process has already exited.
            let _ = server.kill();
            if self.network.is_some() {
                // Destroying the namespace would also unmount it, but too late for removing the directory.
                let _ = run("umount", &["--lazy", &server.data().display().to_string()]);
            }
        }
    }
}

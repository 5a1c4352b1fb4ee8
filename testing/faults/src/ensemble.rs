//! The ensemble under test.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ostler_testkit::ports::Ports;

use crate::args::Arguments;
use crate::isolation::run;
use crate::network::{self, Network};
use crate::preload::Library;
use crate::proxy::Proxies;
use crate::reconfig;
use crate::server::{POLL_INTERVAL, Server};
use crate::timeline::Timeline;
use crate::{Failure, Result};

/// Timeout for servers to recover after all faults are healed.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Size of each server's file system.
const DISK: &str = "size=32m";

/// Client, quorum and election port in namespaces.
pub const PORTS: [u16; 3] = [2181, 2888, 3888];

/// Small limits, so that snapshots and segment rollovers are frequent.
const SETTINGS: &str = "tickTime=500\nsnapCount=2000\npreAllocSize=256\nautopurge.purgeInterval=1\n\
                        maxClientCnxns=0\n4lw.commands.whitelist=*\nadmin.enableServer=false\n";

/// The servers, their private network if any, and their directory.
pub struct Ensemble {
    pub servers: Vec<Server>,
    pub network: Option<Network>,
    /// Proxies of the currently degraded links.
    pub proxies: Option<Proxies>,
    pub timeline: Timeline,
    dir: PathBuf,
    /// Addresses of each server, in the format of `server.N=`.
    places: Vec<String>,
    isolated: bool,
    /// Ports reserved for the whole run when namespaces are not used.
    _reserved: Option<Ports>,
    /// The preload library, whose files must outlive the servers.
    _library: Option<Library>,
}

impl Ensemble {
    /// Creates directories, networks and configurations, and starts all servers.
    pub fn form(
        arguments: &Arguments,
        binary: &Path,
        library: Option<Library>,
        dir: &Path,
        timeline: &Timeline,
    ) -> Result<Ensemble> {
        let (count, isolated) = (arguments.servers, arguments.netns);
        let network = if isolated { Some(Network::make(count)?) } else { None };
        let reserved = if isolated { None } else { Some(reserve(3 * usize::from(count))?) };
        let ports = match &reserved {
            Some(ports) => ports.as_chunks().0.to_vec(),
            None => vec![PORTS; count.into()],
        };
        let host = |id: u8| if isolated { network::address(id) } else { Ipv4Addr::LOCALHOST.to_string() };
        let places: Vec<String> = (1..=count)
            .zip(&ports)
            .map(|(id, [client, quorum, election])| {
                let host = host(id);
                format!("{host}:{quorum}:{election};{host}:{client}")
            })
            .collect();
        let lines: String =
            (1..=count).zip(&places).map(|(id, place)| format!("server.{id}={place}\n")).collect();
        let mut servers = Vec::new();
        for (id, ports) in (1..=count).zip(&ports) {
            let home = dir.join(format!("server-{id}"));
            let address: SocketAddr = format!("{}:{}", host(id), ports[0]).parse().expect("an address");
            let control =
                library.as_ref().map(|library| library.control(&format!("server-{id}"))).transpose()?;
            let server = Server::new(home, id, address, binary, isolated, control)?;
            if isolated {
                let data = server.data().display().to_string();
                run("mount", &["-t", "tmpfs", "-o", DISK, "none", &data])?;
            }
            let members = if count == 1 {
                format!("clientPortAddress={}\nclientPort={}\n", address.ip(), address.port())
            } else {
                format!("{}{lines}", reconfig::SETTINGS)
            };
            let more: String = arguments.settings.iter().map(|line| format!("{line}\n")).collect();
            server.configure(&format!("{SETTINGS}{more}{members}"))?;
            servers.push(server);
        }
        let ensemble = Ensemble {
            servers,
            network,
            proxies: None,
            timeline: timeline.clone(),
            dir: dir.to_owned(),
            places,
            isolated,
            _reserved: reserved,
            _library: library,
        };
        ensemble.start()
    }

    /// Starts servers that the caller has configured in namespaces, each with a mounted data directory.
    pub fn of(
        servers: Vec<Server>,
        places: Vec<String>,
        network: Network,
        library: Library,
        dir: &Path,
        timeline: &Timeline,
    ) -> Result<Ensemble> {
        let ensemble = Ensemble {
            servers,
            network: Some(network),
            proxies: None,
            timeline: timeline.clone(),
            dir: dir.to_owned(),
            places,
            isolated: true,
            _reserved: None,
            _library: Some(library),
        };
        ensemble.start()
    }

    fn start(mut self) -> Result<Ensemble> {
        for server in &mut self.servers {
            server.start()?;
        }
        self.wait_until_all_serve()?;
        Ok(self)
    }

    /// Returns the client addresses.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(|server| server.address).collect()
    }

    /// Returns the quorum size.
    pub fn majority(&self) -> usize {
        self.servers.len() / 2 + 1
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
        (0..self.servers.len()).try_for_each(|at| self.check_running(at))
    }

    /// Like [`check_all_running`](Self::check_all_running), for one server.
    pub fn check_running(&mut self, at: usize) -> Result<()> {
        let server = &mut self.servers[at];
        match server.ended()? {
            None => Ok(()),
            Some(status) => Err(Failure::Broken(format!(
                "server {} exited unexpectedly ({status}):\n{}",
                server.id,
                server.log_tail()
            ))),
        }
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
        if !self.isolated {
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
            if self.isolated {
                // Destroying the namespace would also unmount it, but too late for removing the directory.
                let _ = run("umount", &["--lazy", &server.data().display().to_string()]);
            }
        }
    }
}

fn reserve(count: usize) -> Result<Ports> {
    Ports::reserve(count).map_err(|error| Failure::Run(format!("no free port: {error}")))
}

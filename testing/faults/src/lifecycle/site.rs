//! The hosts and their network. Every wait goes through [`Site::wait`], which keeps faults and supervisors running.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ostler_testkit::ports;

use super::host::{Host, Ports};
use super::ledger::SharedLedger;
use super::members::{HOSTS, Members, spare};
use super::schedule::Schedule;
use super::step::Release;
use super::trial::Options;
use crate::network::{self, Network};
use crate::plans::deployment::Program;
use crate::plans::injector::State;
use crate::plans::links::Links;
use crate::preload::Library;
use crate::server::{ConfigMode, POLL_INTERVAL, Server, file};
use crate::timeline::Timeline;
use crate::{Failure, Result};

/// Timeout for anything that must happen, long enough for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for polling servers.
pub const QUERY_INTERVAL: Duration = Duration::from_millis(100);
/// Time after SIGTERM until SIGKILL. A server whose disk hangs may not exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that the operator gives a restarted server to serve before turning to the next.
const RESTART_WAIT: Duration = Duration::from_secs(1);
const PORTS_PER_HOST: usize = 5;
const ZOOKEEPER_HEAP_MIB: u64 = 128;
/// The files below `packaging` that start a server on a host.
const SCRIPTS: [&str; 3] = ["image/bin/zkServer.sh", "image/bin/zkCommon.sh", "packages/zkEnv.sh"];
const JVM_FLAGS: &str = "SERVER_JVMFLAGS=-Xmx1g -Djute.maxbuffer=2000000";

pub struct Site {
    pub hosts: Vec<Host>,
    /// The hosts for copies, if the plan needs them. Each has the id and the ports of a production host.
    pub spares: Vec<Host>,
    pub faults: Schedule,
    pub ledger: SharedLedger,
    pub timeline: Timeline,
    pub options: Options,
    pub dir: PathBuf,
    pub links: Option<Links>,
    /// Whether all packets between the spare hosts and the others are dropped.
    pub has_firewall: bool,
    /// The script that starts the current release, if one does.
    script: Option<PathBuf>,
    partitions: Vec<Vec<u8>>,
    /// The faults of each host at the last tick.
    states: Vec<State>,
    _reserved: ports::Ports,
    _library: Library,
}

impl Site {
    pub fn new(options: &Options, has_spares: bool, dir: &Path) -> Result<Site> {
        let count = if has_spares { spare(HOSTS) } else { HOSTS };
        let library = Library::build(&options.binary).map_err(Failure::Run)?;
        let make_links = || Network::make(count).and_then(|_| Links::make(count));
        let links = options.netns.then(make_links).transpose()?;
        let reserved = ports::Ports::reserve(PORTS_PER_HOST * usize::from(HOSTS));
        let reserved = reserved.map_err(|error| Failure::Run(format!("no free port: {error}")))?;
        let mut hosts = Vec::new();
        for (id, (myid, ports)) in
            (1..=count).zip((1..).zip(reserved.as_chunks::<PORTS_PER_HOST>().0).cycle())
        {
            let &[client, quorum, election, standalone, unused] = ports;
            let ip = if options.netns { network::address(id) } else { Ipv4Addr::LOCALHOST.to_string() };
            let address = format!("{ip}:{client}").parse().expect("the address is numeric");
            let name = format!("server-{id}");
            let control = Some(library.control(&name)?);
            let mut server =
                Server::new(dir.join(name), id, address, &options.binary, options.netns, control)?;
            server.myid = myid;
            hosts.push(Host::new(server, Ports { quorum, election, standalone, unused }));
        }
        let mut site = Site {
            spares: hosts.split_off(HOSTS.into()),
            hosts,
            faults: Schedule::new(),
            ledger: SharedLedger::default(),
            timeline: Timeline::start(),
            options: options.clone(),
            dir: dir.to_owned(),
            links,
            has_firewall: false,
            script: None,
            partitions: Vec::new(),
            states: vec![State::default(); count.into()],
            _reserved: reserved,
            _library: library,
        };
        (1..=count).for_each(|id| site.install(id, Release::Current));
        Ok(site)
    }

    pub fn host(&self, id: u8) -> &Host {
        self.all_hosts().nth(usize::from(id) - 1).expect("the plan has this host")
    }

    pub fn host_mut(&mut self, id: u8) -> &mut Host {
        self.hosts
            .iter_mut()
            .chain(&mut self.spares)
            .nth(usize::from(id) - 1)
            .expect("the plan has this host")
    }

    pub fn all_hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().chain(&self.spares)
    }

    pub fn all_ids(&self) -> Vec<u8> {
        self.all_hosts().map(|host| host.server.id).collect()
    }

    /// Returns the ids of the production hosts that meet a condition.
    pub fn select(&self, condition: impl Fn(&Host) -> bool) -> Vec<u8> {
        self.hosts.iter().filter(|host| condition(host)).map(|host| host.server.id).collect()
    }

    pub fn leader(&self) -> Option<u8> {
        self.hosts.iter().find(|host| host.leads()).map(|host| host.server.id)
    }

    pub fn addresses(&self, members: &Members) -> Vec<SocketAddr> {
        members.ids().into_iter().map(|id| self.host(id).server.address).collect()
    }

    /// Returns the program of a release, unless its option is missing.
    pub fn program(&self, release: Release) -> Option<Program> {
        match release {
            Release::Current => Some(Program::Ostler(self.options.binary.clone())),
            Release::Old => self.options.old_binary.clone().map(Program::Ostler),
            Release::Zookeeper => {
                self.options.zookeeper.clone().map(|classpath| Program::Zookeeper { classpath })
            }
        }
    }

    /// Sets the program for the host's next start.
    pub fn install(&mut self, id: u8, release: Release) {
        let release = if self.options.is_control { Release::Zookeeper } else { release };
        let program = self.program(release).expect("steps without their option are left out");
        let script = self.script.clone().filter(|_| release == Release::Current);
        let host = self.host_mut(id);
        match script {
            Some(script) => {
                let arguments =
                    vec![JVM_FLAGS.into(), script.display().to_string(), "start-foreground".into()];
                host.server.install(Path::new("env"), arguments);
            }
            None => host.server.install(program.binary(), program.arguments(ZOOKEEPER_HEAP_MIB)),
        }
        host.release = release;
    }

    /// Lays out ZooKeeper's scripts as the archive does, and starts the current release through them from now on.
    pub fn install_scripts(&mut self) -> Result<()> {
        let Some(packaging) = self.options.packaging.as_ref().filter(|_| self.script.is_none()) else {
            return Ok(());
        };
        let bin = self.dir.join("bin");
        file(&bin, fs::create_dir(&bin))?;
        for script in SCRIPTS.map(|script| packaging.join(script)) {
            file(&script, fs::copy(&script, bin.join(script.file_name().expect("it is a file"))))?;
        }
        file(&bin, std::os::unix::fs::symlink(&self.options.binary, bin.join("ostler")))?;
        self.script = Some(bin.join("zkServer.sh"));
        let releases: Vec<_> = self.all_hosts().map(|host| (host.server.id, host.release)).collect();
        releases.into_iter().for_each(|(id, release)| self.install(id, release));
        Ok(())
    }

    /// ZooKeeper does not start with `reconfigEnabled` and read-only static lines, so the control gets regenerated files.
    pub fn set_config_mode(&mut self, hosts: &[u8], mode: ConfigMode) {
        let mode = if self.options.is_control { ConfigMode::Regenerated } else { mode };
        hosts.iter().for_each(|&host| self.host_mut(host).server.mode = mode);
    }

    /// Gives the hosts names in the domain `invalid`. The trial must have its own mount namespace.
    pub fn name_hosts(&mut self) -> Result<()> {
        let mut entries = String::from("127.0.0.1 localhost\n");
        for host in self.hosts.iter_mut().chain(&mut self.spares) {
            host.name = format!("zk{}.invalid", host.server.id);
            entries += &format!("{} {}\n", host.server.address.ip(), host.name);
        }
        let path = self.dir.join("hosts");
        file(&path, fs::write(&path, entries))?;
        crate::isolation::run("mount", &["--bind", &path.display().to_string(), "/etc/hosts"])
    }

    /// Stops servers with SIGTERM, all at once.
    pub fn stop(&mut self, ids: &[u8]) -> Result<()> {
        for &id in ids {
            let host = self.host_mut(id);
            (host.is_enabled, host.has_refused_data) = (false, false);
            host.server.resume();
            host.server.terminate();
        }
        self.wait(STOP_TIMEOUT, POLL_INTERVAL, |site| ids.iter().all(|&id| !site.host(id).server.runs()))?;
        ids.iter().try_for_each(|&id| self.host_mut(id).server.kill())
    }

    pub fn stop_all(&mut self) -> Result<()> {
        self.stop(&self.select(|_| true))
    }

    /// Starts servers without waiting for them.
    pub fn start(&mut self, ids: &[u8]) -> Result<()> {
        self.timeline.record(format!("starting servers {ids:?}"));
        ids.iter().for_each(|&id| self.host_mut(id).is_enabled = true);
        self.tick()
    }

    /// Waits until each of these servers has loaded or refused its data, or has a fault.
    pub fn await_start(&mut self, ids: &[u8]) -> Result<()> {
        let is_done =
            |host: &Host| host.has_refused_data || host.applied != State::default() || host.has_loaded();
        self.wait(TIMEOUT, QUERY_INTERVAL, |site| ids.iter().all(|&id| is_done(site.host(id)))).map(drop)
    }

    /// Stops a server, changes its host, and starts it again.
    pub fn restart(&mut self, id: u8, change: impl FnOnce(&mut Site) -> Result<()>) -> Result<()> {
        let was_serving = self.host(id).serves();
        self.stop(&[id])?;
        change(self)?;
        self.start(&[id])?;
        let is_back = |host: &Host| if was_serving { host.serves() } else { !host.ask("srvr").is_empty() };
        self.wait(RESTART_WAIT, QUERY_INTERVAL, |site| is_back(site.host(id))).map(drop)
    }

    /// Empties a stopped server's `dataDir`.
    pub fn empty(&mut self, id: u8) -> Result<()> {
        self.discard_standalone_write(id);
        self.host_mut(id).empty()
    }

    pub fn discard_standalone_write(&mut self, id: u8) {
        if let Some(path) = self.host_mut(id).standalone_write.take() {
            self.ledger.lock().standalone_writes.remove(&path);
        }
    }

    /// Returns whether any production server acknowledges a new write in time.
    pub fn await_write(&mut self) -> Result<bool> {
        let now = self.timeline.now();
        self.wait(TIMEOUT, POLL_INTERVAL, |site| site.ledger.lock().has_write_since(now, None))
    }

    /// Returns whether each of these servers acknowledges a new write within `limit`.
    pub fn await_writes(&mut self, ids: &[u8], limit: Duration) -> Result<bool> {
        let now = self.timeline.now();
        self.wait(limit, POLL_INTERVAL, |site| {
            ids.iter().all(|&id| site.ledger.lock().has_write_since(now, Some(id)))
        })
    }

    pub fn await_end_of_faults(&mut self) -> Result<()> {
        self.wait(TIMEOUT, POLL_INTERVAL, |site| site.faults.is_empty()).map(drop)
    }

    pub fn heal(&mut self) -> Result<()> {
        self.faults.clear();
        self.tick()
    }

    pub fn sleep(&mut self, time: Duration) -> Result<()> {
        self.wait(time, time, |_| false).map(drop)
    }

    /// Evaluates a condition every `interval`, and returns whether it held within `limit`.
    pub fn wait(
        &mut self,
        limit: Duration,
        interval: Duration,
        mut is_met: impl FnMut(&Site) -> bool,
    ) -> Result<bool> {
        let (started, mut due) = (Instant::now(), Instant::now());
        loop {
            self.tick()?;
            let is_last = started.elapsed() >= limit;
            if is_last || Instant::now() >= due {
                let is_met = is_met(self);
                if is_met || is_last {
                    return Ok(is_met);
                }
                due = Instant::now() + interval;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub fn tick(&mut self) -> Result<()> {
        if let Some(violation) = self.ledger.lock().violation.clone() {
            return Err(Failure::Broken(violation));
        }
        self.faults.advance();
        let mut partitions = self.faults.partitions();
        partitions.extend(self.has_firewall.then(|| (1..=HOSTS).collect()));
        if partitions != self.partitions {
            self.timeline.record(format!("partitions cut off {partitions:?}"));
            self.faults.changed = Some(Instant::now());
            let is_cut = |from, to| partitions.iter().any(|side| side.contains(&from) != side.contains(&to));
            self.links.iter().for_each(|links| links.cut(is_cut));
            self.partitions = partitions;
        }
        let states: Vec<_> = self.all_hosts().map(|host| self.faults.state(host.server.id)).collect();
        if states != self.states {
            let faulty: Vec<_> = (1..)
                .zip(&states)
                .filter(|(_, state)| **state != State::default())
                .map(|(id, _): (u8, _)| id)
                .collect();
            self.timeline.record(format!("faults are active on servers {faulty:?}"));
            self.faults.changed = Some(Instant::now());
            self.links.iter().for_each(|links| links.set(|id| states[usize::from(id) - 1].link));
            self.states = states;
        }
        self.hosts
            .iter_mut()
            .chain(&mut self.spares)
            .zip(&self.states)
            .try_for_each(|(host, state)| host.supervise(state, &self.timeline))
    }
}

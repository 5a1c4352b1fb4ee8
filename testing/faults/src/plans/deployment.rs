//! Starts the servers of a trial. ZooKeeper and Ostler get the same configuration.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use ostler_testkit::ports::Ports;
use serde::{Deserialize, Serialize};

use super::condition::Fault;
use super::links::Links;
use super::plan::Plan;
use super::tls::Tls;
use crate::ensemble::{Ensemble, PORTS};
use crate::network::{self, Network};
use crate::preload::{self, Library};
use crate::server::{SERVE, Server};
use crate::timeline::Timeline;
use crate::{Failure, Result, isolation, reconfig};

const SETTINGS: &str = "maxClientCnxns=0\n4lw.commands.whitelist=*\nadmin.enableServer=false\n";
/// The timing is that of ZooKeeper's `zoo_sample.cfg`. Log segments are small, so that a full disk has an effect soon.
const FOR_PROBES: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\npreAllocSize=1024\n";
/// Small limits, so that expiries, snapshots and segment rollovers are frequent.
const FOR_WORKLOADS: &str = "tickTime=500\nsnapCount=2000\npreAllocSize=256\nautopurge.purgeInterval=1\n";
/// Options for a JVM that shares a small machine, as in `compat/lib/toolchain.py`.
const JVM: &str = "-XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData";
/// The default of `zkEnv.sh`.
const HEAP_MIB: u64 = 1_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Program {
    Zookeeper { classpath: String },
    Ostler(PathBuf),
}

impl Program {
    pub fn binary(&self) -> &Path {
        match self {
            Program::Zookeeper { .. } => Path::new("java"),
            Program::Ostler(binary) => binary,
        }
    }

    /// Returns the arguments that precede the configuration file.
    pub fn arguments(&self, heap_mib: u64) -> Vec<String> {
        let Program::Zookeeper { classpath } = self else { return SERVE.map(Into::into).into() };
        let (heap, main) = (format!("-Xmx{heap_mib}m"), "org.apache.zookeeper.server.quorum.QuorumPeerMain");
        JVM.split(' ').chain([&heap, "-cp", classpath, main]).map(Into::into).collect()
    }
}

/// Returns when all servers serve. Without namespaces they use loopback ports, which stay reserved until the result is dropped.
pub fn start(
    program: &Program,
    plan: &Plan,
    tls: Option<&Tls>,
    dir: &Path,
    timeline: &Timeline,
) -> Result<(Ensemble, Links, Option<Ports>)> {
    let (isolated, count) = (plan.needs_namespaces(), usize::from(plan.servers));
    let library =
        plan.needs_library().then(|| Library::build(program.binary())).transpose().map_err(Failure::Run)?;
    let network = isolated.then(|| Network::make(plan.servers)).transpose()?;
    let links = if isolated { Links::make(plan.servers)? } else { Links::default() };
    let reserved = (!isolated).then(|| Ports::reserve(3 * count)).transpose();
    let reserved = reserved.map_err(|error| Failure::Run(format!("no free port: {error}")))?;
    let ports = reserved.as_ref().map_or_else(|| vec![PORTS; count], |ports| ports.as_chunks().0.to_vec());
    let address = |id| if isolated { network::address(id) } else { Ipv4Addr::LOCALHOST.to_string() };
    let place = |(id, [client, quorum, election]): (u8, &[u16; 3])| {
        let host = if plan.has(Fault::Dns) { preload::host_name(id) } else { address(id) };
        format!("{host}:{quorum}:{election};{}:{client}", address(id))
    };
    let places: Vec<String> = (1..).zip(&ports).map(place).collect();

    let limits = if plan.measures() { FOR_PROBES } else { FOR_WORKLOADS };
    let mut settings = format!("{SETTINGS}{limits}{}", tls.map_or("", |tls| &tls.settings));
    if plan.servers == 1 {
        settings += &format!("clientPortAddress={}\nclientPort={}\n", address(1), ports[0][0]);
    } else {
        settings += if plan.measures() { "" } else { reconfig::SETTINGS };
        settings.extend((1..).zip(&places).map(|(id, place)| format!("server.{id}={place}\n")));
    }
    settings.extend(plan.memory_mib.map(|limit| format!("ostler.memoryLimit={limit}M\n")));
    settings.extend(plan.settings.iter().map(|line| format!("{line}\n")));
    // The disks are in memory, so one that gets filled has to be small.
    let size = if plan.has(Fault::FullDisk) { "size=64m" } else { "size=2g" };

    let mut servers = Vec::new();
    for (id, [client, ..]) in (1..).zip(&ports) {
        let name = format!("server-{id}");
        let address = format!("{}:{client}", address(id)).parse().expect("the address is numeric");
        let control = library.as_ref().map(|library| library.control(&name)).transpose()?;
        let mut server = Server::new(dir.join(&name), id, address, program.binary(), isolated, control)?;
        if isolated {
            isolation::run(
                "mount",
                &["-t", "tmpfs", "-o", size, "none", &server.data().display().to_string()],
            )?;
        }
        server.configure(&settings)?;
        server.arguments = program.arguments(plan.memory_mib.unwrap_or(HEAP_MIB));
        servers.push(server);
    }
    Ok((Ensemble::of(servers, places, network, library, dir, timeline)?, links, reserved))
}

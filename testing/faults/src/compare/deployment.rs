//! Starts the servers of a trial. ZooKeeper and Ostler get the same configuration.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::condition::Fault;
use super::links::Links;
use super::plan::Plan;
use super::tls::Tls;
use crate::ensemble::{Ensemble, PORTS};
use crate::network::{self, Network};
use crate::preload::{self, Library};
use crate::server::Server;
use crate::timeline::Timeline;
use crate::{Failure, Result, isolation};

/// The timing is that of ZooKeeper's `zoo_sample.cfg`. Log segments are small, so that a full disk has an effect soon.
const SETTINGS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\npreAllocSize=1024\nmaxClientCnxns=0\n\
                        4lw.commands.whitelist=*\nadmin.enableServer=false\n";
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
}

/// Returns when all servers serve.
pub fn start(
    program: &Program,
    plan: &Plan,
    tls: Option<&Tls>,
    dir: &Path,
    timeline: &Timeline,
) -> Result<(Ensemble, Links)> {
    let library = Library::build(program.binary()).map_err(Failure::Run)?;
    let network = Network::make(plan.servers)?;
    let links = Links::make(plan.servers)?;
    let [client, quorum, election] = PORTS;
    let host = if plan.has(Fault::Dns) { preload::host_name } else { network::address };
    let place = |id| format!("{}:{quorum}:{election};{}:{client}", host(id), network::address(id));
    let places: Vec<String> = (1..=plan.servers).map(place).collect();

    let mut settings = format!("{SETTINGS}{}", tls.map_or("", |tls| &tls.settings));
    if plan.servers == 1 {
        settings += &format!("clientPort={client}\n");
    } else {
        settings.extend((1..).zip(&places).map(|(id, place)| format!("server.{id}={place}\n")));
    }
    settings.extend(plan.memory_mib.map(|limit| format!("ostler.memoryLimit={limit}M\n")));
    // The disks are in memory, so one that gets filled has to be small.
    let size = if plan.has(Fault::FullDisk) { "size=64m" } else { "size=2g" };

    let mut servers = Vec::new();
    for id in 1..=plan.servers {
        let name = format!("server-{id}");
        let address = format!("{}:{client}", network::address(id)).parse().expect("the address is numeric");
        let mut server =
            Server::new(dir.join(&name), id, address, program.binary(), true, Some(library.control(&name)?))?;
        isolation::run("mount", &["-t", "tmpfs", "-o", size, "none", &server.data().display().to_string()])?;
        server.configure(&settings)?;
        if let Program::Zookeeper { classpath } = program {
            let heap = format!("-Xmx{}m", plan.memory_mib.unwrap_or(HEAP_MIB));
            let main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
            server.arguments =
                JVM.split(' ').chain([&heap, "-cp", classpath, main]).map(Into::into).collect();
        }
        servers.push(server);
    }
    Ok((Ensemble::of(servers, places, network, library, dir, timeline)?, links))
}

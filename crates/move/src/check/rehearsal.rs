//! Runs the steps that follow the kill in a cut, with spare ports and directories in place of ZooKeeper's.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ostler_config::{DataConfig, ListenAddress, ZooKeeperSettings};
use ostler_datadir::offline::new_data::remove;
use ostler_datadir::{deferred_snapshot, recovery};
use ostler_platform::listen::{self, PortUse};
use ostler_runtime::bootstrap::ensemble::peer_settings;
use ostler_server::{Reserved, Server};
use parking_lot::Mutex;

use super::srvr::ServerStats;
use super::{HostReport, Severity};
use crate::context::Context;
use crate::error::{Result, bail};
use crate::layout::{Layout, Lock};
use crate::zookeeper::jvm::Jvm;
use crate::zookeeper::sockets;

/// Exists briefly in each directory that a cut writes to.
const SCRATCH: &str = "ostler.rehearsal";

/// Several operators may check at once.
static RUNNING: Mutex<()> = Mutex::new(());

pub fn run(
    context: &Context,
    server: Option<&ServerStats>,
    settings: Option<&ZooKeeperSettings>,
    report: &mut HostReport,
) {
    let _running = RUNNING.lock();
    report.require(Severity::Transient, check_kill_reaches_jvm(context));
    report.require(Severity::Problem, load_credentials(context));
    report.require(Severity::Problem, open_ports(context));
    report.require(Severity::Problem, write_files(context));
    let ensemble = context.config.ensemble.iter().filter(|_| !context.config.is_standalone());
    let quorum: Vec<ListenAddress> = ensemble.flat_map(|ensemble| ensemble.quorum_listen()).collect();
    let users = sockets::at(&quorum);
    let is_taken = users.has_listener && server.is_some_and(|server| !server.is_leader);
    report.require(Severity::Transient, open_quorum_port(&quorum, is_taken));
    report.learners = users.connected;
    if let Some(port) = settings.and_then(|settings| settings.get("observerMasterPort")?.parse().ok()) {
        let master: Vec<_> = quorum.into_iter().map(|address| ListenAddress { port, ..address }).collect();
        report.learners.extend(sockets::at(&master).connected);
    }
}

fn load_credentials(context: &Context) -> Result<()> {
    if !context.config.is_standalone() {
        peer_settings(&context.config, &context.layout.directory(), &Arc::default())?;
    }
    Ok(Server::check_credentials(&context.config)?)
}

/// The guard kills a process group, and stores the JVM that it finds there.
fn check_kill_reaches_jvm(context: &Context) -> Result<()> {
    let layout = &context.layout;
    if layout.is_held(Lock::Guard)?
        && Jvm::stored(layout).is_none()
        && Jvm::find(layout, &context.config_file).is_some()
    {
        bail!(
            "ZooKeeper's JVM is not in the process group of the guard's command, so a cut could not kill it; start it \
             without setsid, su or sudo"
        );
    }
    Ok(())
}

/// Also opens the audit log.
fn open_ports(context: &Context) -> Result<()> {
    let mut config = context.config.clone();
    let metrics = config.metrics.prometheus.as_mut().map(|endpoint| &mut endpoint.listen);
    for held in [config.listen.client.as_mut(), config.listen.secure.as_mut(), metrics].into_iter().flatten()
    {
        held.port = 0;
    }
    // A server starts without its admin port.
    (config.admin, config.listen.bind_attempts) = (None, Some(NonZeroU32::MIN));
    Ok(Reserved::new(config).map(drop)?)
}

/// Binding the port itself could keep ZooKeeper from becoming the leader.
fn open_quorum_port(addresses: &[ListenAddress], is_taken: bool) -> Result<()> {
    for address in addresses {
        if is_taken {
            bail!(
                "another program listens on the quorum port {}, which ZooKeeper needs only as the leader; stop it",
                address.port
            );
        }
        listen::bind(
            PortUse::Servers,
            &ListenAddress { port: 0, ..address.clone() },
            1,
            Some(NonZeroU32::MIN),
        )?;
    }
    Ok(())
}

fn write_files(context: &Context) -> Result<()> {
    let (layout, data) = (&context.layout, &context.config.data);
    let scratch = |dir: &Path| dir.join(SCRATCH);
    let fenced = Layout { data_dir: scratch(&layout.snapshots()), log_dir: scratch(&layout.logs()) };
    let own = DataConfig {
        data_dir: scratch(&data.data_dir),
        data_log_dir: scratch(&data.data_log_dir),
        ..data.clone()
    };
    let dirs: [&PathBuf; 4] = [&fenced.data_dir, &fenced.log_dir, &own.data_dir, &own.data_log_dir];
    let clear = || dirs.iter().try_for_each(|dir| remove(dir));
    clear()?;
    let written =
        fenced.write_fence().and_then(|()| Ok(deferred_snapshot::create(&own, recovery::new_identity())?));
    let cleared = clear();
    match written {
        Err(error) => bail!("a cut could not write its files: {error}"),
        Ok(()) => Ok(cleared?),
    }
}

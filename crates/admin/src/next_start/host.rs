//! Checks the identity, the directories, the memory and the ports that the next start would use.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::num::NonZeroU32;
use std::path::Path;

use ostler_config::{ListenAddress, MemoryLimit, ServerConfig};
use ostler_datadir::autocreate;
use ostler_datadir::recovery::{RecoveryError, directories};
use ostler_diagnosis::health::reason::Reason;
use ostler_engine::identity::share_address;
use ostler_platform::listen::{self, PortUse};
use ostler_runtime::limits::memory::{LimitSource, MemoryUsage, limit_at_start};
use ostler_storage::{RealDisk, stored_identity};
use ostler_tree::has_address;
use ostler_types::member::ServerSpec;
use ostler_types::quorum::Quorum;
use rustix::fs::Access;

use crate::handle::ServerHandle;

/// Fails if `next` is not a configuration of this member.
pub(super) fn check_membership(server: &ServerHandle, next: &ServerConfig) -> Result<(), Reason> {
    let own = server.recorder.server();
    match &next.ensemble {
        _ if server.state.membership().members.len() <= 1 => Ok(()),
        None => Err(Reason::parse(RecoveryError::NoServerLines(directories(&next.data).0))),
        Some(ensemble) if ensemble.server_id != own => Err(Reason::new(
            format!("its myid is now {}", ensemble.server_id),
            format!("write {own} into that file"),
        )),
        Some(_) => Ok(()),
    }
}

/// Returns the reason why the server lines would cut this server off. A start dials only them, and a majority must answer.
pub(super) fn lines_conflict(server: &ServerHandle, next: &ServerConfig) -> Option<Reason> {
    let (own, file, membership) =
        (server.recorder.server(), &next.ensemble.as_ref()?.servers, server.state.membership());
    // Without `reconfig`, the server dials these lines now, although they may be other names than the stored ones.
    if !next.reconfig_enabled && *file == server.config.ensemble.as_ref()?.servers {
        return None;
    }
    let members = membership.lines();
    let voters = || members.iter().filter(|(_, member)| member.votes());
    let is_reached = |(&id, member): (_, &ServerSpec)| {
        id == own || file.get(&id).is_some_and(|line| !has_address(member) || reaches(line, member))
    };
    let (id, _) =
        voters().find(|&voter| !is_reached(voter)).filter(|_| !Quorum::holds(voters(), is_reached))?;
    Some(Reason::new(
        format!("its server lines lack the present address of server {id}"),
        "correct them, or restart all servers together if they all move",
    ))
}

/// Whether a line has the member's address, perhaps under another name.
fn reaches(line: &ServerSpec, member: &ServerSpec) -> bool {
    let sockets = |line: &ServerSpec| -> BTreeSet<SocketAddr> {
        line.addresses.iter().flat_map(|it| (&*it.host, it.quorum_port).to_socket_addrs()).flatten().collect()
    };
    share_address(line, member) || !sockets(line).is_disjoint(&sockets(member))
}

pub(super) fn check(server: &ServerHandle, next: &ServerConfig) -> Result<(), Reason> {
    check_data(server, next)?;
    check_memory(server, next)?;
    if let Some(audit) = next
        .audit
        .as_ref()
        .filter(|audit| audit.file.parent() != Some(&next.data.data_dir) || audit.file.exists())
    {
        require_writable(&audit.file, 1)?;
        if audit.file.is_dir() {
            return Err(Reason::new(
                format!("{} is a directory", audit.file.display()),
                "correct ostler.audit.file",
            ));
        }
    }
    check_ports(server, next)
}

/// The data must fit into a lower limit, and into a setting that a start enforces. An observer's limit does not stop its growth.
fn check_memory(server: &ServerHandle, next: &ServerConfig) -> Result<(), Reason> {
    let bytes = |config: &ServerConfig| {
        if let MemoryLimit::AtMost(bytes) = config.memory_limit { bytes.get() } else { u64::MAX }
    };
    let mut needed = MemoryUsage::needed_for(server.state.footprint());
    let at_start = || limit_at_start(next.memory_limit).filter(|usage| usage.whose == LimitSource::Setting);
    let is_exceeded =
        || at_start().is_some_and(|usage| server.state.footprint() + usage.reserve() > usage.limit);
    if bytes(next) < needed && !is_exceeded() {
        needed = needed.min(bytes(&server.config));
    }
    if bytes(next) < needed {
        return Err(Reason::new(
            "its data may not fit into ostler.memoryLimit",
            format!("set at least {}M", needed.div_ceil(1 << 20)),
        ));
    }
    Ok(())
}

fn check_ports(server: &ServerHandle, next: &ServerConfig) -> Result<(), Reason> {
    let (open, wanted, membership) = (addresses(&server.config), addresses(next), server.state.membership());
    let uses = |all: &[(PortUse, ListenAddress)], port| {
        all.iter().filter(|it| it.1.port == port && port != 0).count()
    };
    if let Some((_, ListenAddress { port, .. })) = wanted.iter().find(|(port_use, it)| {
        !matches!(port_use, PortUse::Servers) && uses(&wanted, it.port) > uses(&open, it.port).max(1)
    }) {
        return Err(Reason::new(format!("two settings name port {port}"), "change one of them"));
    }
    // After a reconfig, this process already listens on the quorum port of its new line.
    let own =
        membership.by_id(&membership.members).into_iter().find(|(id, _)| id.get() == server.server_id());
    let is_in_line =
        |port| own.is_none_or(|(_, member)| member.spec.addresses.iter().any(|it| it.quorum_port == port));
    for (port_use, address) in
        wanted.into_iter().filter(|(_, address)| open.iter().all(|it| it.1 != *address))
    {
        let is_own =
            uses(&open, address.port) > 0 || matches!(port_use, PortUse::Servers) && is_in_line(address.port);
        let address = ListenAddress { port: if is_own { 0 } else { address.port }, ..address };
        listen::bind(port_use, &address, 0, Some(NonZeroU32::MIN)).map_err(Reason::parse)?;
    }
    Ok(())
}

/// A member without any data fetches it from the others, unless it is the sole voter. One that finds only a part does not start.
fn check_data(server: &ServerHandle, next: &ServerConfig) -> Result<(), Reason> {
    autocreate::check_directories(&next.data).map_err(Reason::parse)?;
    let (status, used, named) =
        (server.metrics.status(), directories(&server.config.data), directories(&next.data));
    let identity = stored_identity(&RealDisk, &named.0).map_err(Reason::parse)?;
    let is_sole_voter = status.membership.voters.iter().eq([&status.node]);
    let is_lost = is_sole_voter && status.serving && identity.is_none();
    let both = [(&used.0, &named.0), (&used.1, &named.1)].map(|(used, named)| {
        (named, named.canonicalize().is_ok_and(|named| used.canonicalize().is_ok_and(|used| used == named)))
    });
    for (named, is_same) in both {
        require_writable(named, usize::MAX)?;
        if is_lost || !is_same && (is_sole_voter || both[0].1 != both[1].1) {
            return Err(Reason::new(
                format!("{} does not have its current data", named.display()),
                "restore the directory or the setting, and move data only while the server is stopped",
            ));
        }
    }
    match identity {
        Some(identity) if identity.node_id != status.node.0 && status.serving => {
            Err(Reason::new(format!("{} has the data of another server", named.0.display()), "check dataDir"))
        }
        _ => Ok(()),
    }
}

/// A start creates up to `missing` components of the path.
fn require_writable(path: &Path, missing: usize) -> Result<(), Reason> {
    let absolute = std::path::absolute(path).unwrap_or_default();
    let existing = absolute.ancestors().take(missing.saturating_add(1)).find(|path| path.exists());
    rustix::fs::access(existing.unwrap_or(path), Access::WRITE_OK).map_err(|error| {
        Reason::new(
            format!("cannot write to {}: {error}", path.display()),
            "check the path, its owner, and ReadWritePaths= of a systemd unit",
        )
    })
}

/// Returns the addresses without which a server does not start.
fn addresses(config: &ServerConfig) -> Vec<(PortUse, ListenAddress)> {
    let ports = [
        (PortUse::Clients, config.listen.client.clone()),
        (PortUse::Linearizable, config.listen.linearizable.clone()),
        (PortUse::Secure, config.listen.secure.clone()),
        (PortUse::Metrics, config.metrics.prometheus.as_ref().map(|endpoint| endpoint.listen.clone())),
    ];
    let quorum = config
        .ensemble
        .iter()
        .filter(|_| !config.is_standalone())
        .flat_map(|ensemble| ensemble.quorum_listen());
    ports
        .into_iter()
        .filter_map(|(port_use, address)| Some((port_use, address?)))
        .chain(quorum.map(|address| (PortUse::Servers, address)))
        .collect()
}

//! Commands about the ensemble and this server's role in it.

use std::collections::BTreeMap;

use ostler_config::ServerConfig;
use ostler_runtime::stats::Mode;
use ostler_types::member::{PeerAddress, ServerSpec, host_port};
use ostler_types::{NodeId, Zxid};
use serde::Serialize;

use crate::handle::ServerHandle;

#[derive(Serialize)]
pub(super) struct Leader {
    is_leader: bool,
    leader_id: i64,
    leader_ip: String,
}

/// Returns `None` on a standalone server.
pub(super) fn leader(server: &ServerHandle) -> Option<Leader> {
    server.config.ensemble.as_ref().filter(|_| !server.config.is_standalone())?;
    let status = server.metrics.status();
    let leader = status.leader.and_then(|node| member(server, node));
    Some(Leader {
        is_leader: status.is_leader,
        leader_id: leader.as_ref().map_or(-1, |(id, _)| *id),
        leader_ip: leader.map(|(_, spec)| spec.addresses[0].host.clone()).unwrap_or_default(),
    })
}

/// Returns the server id and addresses of a node.
fn member(server: &ServerHandle, node: NodeId) -> Option<(i64, ServerSpec)> {
    let membership = server.state.membership();
    let slot = membership.server_of(node)?;
    let spec = membership.members.get(&slot)?.spec.clone();
    Some((membership.id_of(slot).get(), spec))
}

#[derive(Serialize)]
pub(super) struct Observers {
    synced_observers: usize,
    observers: Vec<Observer>,
}

#[derive(Serialize)]
struct Observer {
    remote_socket_address: String,
    sid: i64,
    /// Number of log entries that the observer is missing.
    lag: u64,
}

/// Returns the connected observers, if this server is the leader.
pub(super) fn observers(server: &ServerHandle) -> Observers {
    let status = server.metrics.status();
    let active = status.peers.iter().filter(|peer| peer.active);
    let observer = |peer: &ostler_replication::PeerProgress| {
        let (sid, spec) = member(server, peer.node).filter(|(_, spec)| !spec.votes())?;
        let lag = status.last.0.saturating_sub(peer.matched.0);
        Some(Observer { remote_socket_address: spec.addresses[0].quorum_endpoint(), sid, lag })
    };
    let observers: Vec<Observer> = active.filter_map(observer).collect();
    let view = server.metrics.service();
    let is_synced = |observer: &&Observer| view.synced_observers().any(|it| it.server.get() == observer.sid);
    Observers { synced_observers: observers.iter().filter(is_synced).count(), observers }
}

#[derive(Serialize)]
pub(super) struct VotingView {
    current_config: BTreeMap<i64, Voter>,
}

#[derive(Serialize)]
struct Voter {
    server_addresses: Vec<String>,
    election_addresses: Vec<String>,
    client_address: String,
    learner_type: String,
}

/// Returns the voters. The view is empty on a standalone server.
pub(super) fn voting_view(server: &ServerHandle) -> VotingView {
    let membership = server.state.membership();
    let voters = membership.members.iter().filter(|(_, member)| member.spec.votes());
    let voter = |spec: &ServerSpec| Voter {
        server_addresses: spec.addresses.iter().map(PeerAddress::quorum_endpoint).collect(),
        election_addresses: spec.addresses.iter().map(election_address).collect(),
        client_address: client_address(spec),
        learner_type: spec.role.to_string(),
    };
    let all = voters.map(|(&slot, member)| (membership.id_of(slot).get(), voter(&member.spec)));
    VotingView { current_config: if server.config.is_standalone() { BTreeMap::new() } else { all.collect() } }
}

#[derive(Serialize)]
pub(super) struct ZabState {
    myid: i64,
    is_leader: bool,
    quorum_address: String,
    election_address: String,
    client_address: String,
    voting: bool,
    last_zxid: String,
    zab_epoch: i64,
    zab_counter: i64,
    zabstate: &'static str,
}

pub(super) fn zabstate(server: &ServerHandle) -> ZabState {
    let (status, mode) = (server.metrics.status(), server.metrics.mode());
    let ServerConfig { ensemble, .. } = &server.config;
    let ensemble = ensemble.as_ref().filter(|_| !server.config.is_standalone());
    let own = ensemble.map(|ensemble| ensemble.this());
    let Zxid(zxid) = server.state.summary().zxid;
    ZabState {
        myid: ensemble.map_or(0, |ensemble| ensemble.server_id.get()),
        is_leader: mode == Some(Mode::Leader),
        quorum_address: own.map(|spec| spec.addresses[0].quorum_endpoint()).unwrap_or_default(),
        election_address: own.map(|spec| election_address(&spec.addresses[0])).unwrap_or_default(),
        client_address: own.map(client_address).unwrap_or_default(),
        voting: matches!(mode, Some(Mode::Leader | Mode::Follower)),
        last_zxid: format!("{zxid:#x}"),
        zab_epoch: zxid >> 32,
        zab_counter: zxid & 0xffff_ffff,
        zabstate: match mode {
            _ if own.is_none() => "",
            Some(Mode::Leader | Mode::Follower | Mode::Observer) => "broadcast",
            _ if status.leader.is_none() => "election",
            _ => "synchronization",
        },
    }
}

fn election_address(address: &PeerAddress) -> String {
    host_port(&address.host, address.election_port)
}

fn client_address(spec: &ServerSpec) -> String {
    let host = |host: &Option<String>| host.clone().unwrap_or_else(|| "0.0.0.0".to_owned());
    spec.client.as_ref().map(|client| host_port(&host(&client.host), client.port)).unwrap_or_default()
}

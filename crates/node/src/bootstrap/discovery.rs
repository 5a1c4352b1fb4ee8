//! Discovery of the other servers by an uninitialized server, and the decision to bootstrap or join a cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ostler_engine::identity::{DISCARD, is_stranger};
use ostler_storage::Identity;
use ostler_tree::Member;
use ostler_types::member::{ServerSpec, is_everywhere};
use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId, Zxid};

use super::prior_data::{self, PriorData, ZooKeeperPosition};
use super::{
    BootstrapOutcome, EXPECTS_DATA_ITEM, GRACE_PERIOD_MS, INITIALIZE_FILE, NEW_ENSEMBLE_FILE,
    NEW_ENSEMBLE_ITEM, NOMINEE_PREFIX, PeerAnnouncement, PeerStatus, UNRESPONSIVE_AFTER_MS, announced_lines,
    announcement, parse_voters,
};

/// Time for which a cluster may not know this server without being at fault. At a first start, a peer can have the
/// cluster id before it has the membership.
pub(super) const ADMISSION_MS: Millis = Millis(3_000);

/// Silence is no evidence, so a server that has found a cluster waits for it until it is restarted.
const IF_GONE: &str = "If those servers are gone for good, and a backup is being restored, restart this one";

/// Tracks the announcements that an uninitialized server receives, and decides whether it bootstraps a cluster or joins
/// one.
pub struct Discovery {
    /// Server id and node id of this server.
    server: ServerId,
    node: NodeId,
    /// The configured servers.
    servers: BTreeMap<ServerId, ServerSpec>,
    prior_data: PriorData,
    now: MonoTime,
    /// Set when the marker file [`NEW_ENSEMBLE_FILE`] exists on this server.
    pub(super) has_new_ensemble_file: bool,
    allows_empty_tree: bool,
    /// The initialized servers whose ensembles share only that address with this one.
    strangers: BTreeSet<ServerId>,
    /// Latest announcement of each uninitialized server.
    uninitialized: BTreeMap<ServerId, PeerAnnouncement>,
    /// Arrival time of each of those announcements.
    pub(super) last_seen: BTreeMap<ServerId, MonoTime>,
    /// Initialized servers, each with its cluster id and the status that it has reported for this server.
    initialized: BTreeMap<ServerId, (u64, Option<PeerStatus>)>,
    /// Time at which the last new server was discovered.
    pub(super) last_discovery: MonoTime,
    /// Time at which an initialized server first reported this server's status.
    first_status: Option<MonoTime>,
}

impl Discovery {
    /// Starts discovery for the server with this server id and node id.
    pub fn new(
        (server, node): (ServerId, NodeId),
        servers: BTreeMap<ServerId, ServerSpec>,
        prior_data: PriorData,
        now: MonoTime,
    ) -> Discovery {
        Discovery {
            server,
            node,
            servers,
            prior_data,
            now,
            has_new_ensemble_file: false,
            allows_empty_tree: true,
            strangers: BTreeSet::new(),
            uninitialized: BTreeMap::new(),
            last_seen: BTreeMap::new(),
            initialized: BTreeMap::new(),
            last_discovery: now,
            first_status: None,
        }
    }

    /// Updates the current time and the presence of the marker file [`NEW_ENSEMBLE_FILE`].
    pub fn update(&mut self, now: MonoTime, has_new_ensemble_file: bool) {
        (self.now, self.has_new_ensemble_file) = (now, has_new_ensemble_file);
    }

    /// Sets whether `db.autocreate` or the file [`INITIALIZE_FILE`] lets this server start without data.
    pub fn allow_empty_tree(&mut self, is_allowed: bool) {
        self.allows_empty_tree = is_allowed;
    }

    /// Handles a peer's announcement, or its reply with this server's status. Returns `Some` if this server has joined
    /// a cluster.
    pub fn handle_announcement(
        &mut self,
        peer: PeerAnnouncement,
        status: Option<PeerStatus>,
        now: MonoTime,
    ) -> Option<BootstrapOutcome> {
        self.now = now;
        let server = peer.server;
        if let Some(cluster_id) = peer.cluster_id {
            self.uninitialized.remove(&server);
            if is_stranger(server, announced_lines(server, &peer.text), &self.servers) {
                self.strangers.insert(server);
            } else {
                self.strangers.remove(&server);
            }
            let is_member = status == Some(PeerStatus::Member);
            let known = self.initialized.entry(server).or_insert((cluster_id, None));
            known.0 = cluster_id;
            if status.is_some() {
                known.1 = status;
                self.first_status.get_or_insert(now);
            }
            return is_member
                .then_some(BootstrapOutcome::Joined(Identity { cluster_id, node_id: self.node.0 }));
        }
        self.initialized.remove(&server);
        self.last_seen.insert(server, now);
        if self.uninitialized.insert(server, peer).is_none() {
            self.last_discovery = now;
        }
        None
    }

    fn voters(&self) -> impl Iterator<Item = (ServerId, &ServerSpec)> {
        self.servers.iter().filter(|(_, spec)| spec.votes()).map(|(&server, spec)| (server, spec))
    }

    /// Bootstraps the cluster if this server is the one to do so and all conditions hold. `random_id` generates
    /// non-zero ids.
    pub fn try_bootstrap(&self, random_id: &mut dyn FnMut() -> u64) -> Option<BootstrapOutcome> {
        let me = self.server;
        if self.newest_backup() == Some(me) {
            // The nominations only avoid a conflict. The cluster serves once a majority has joined it.
            let is_chosen = !self.has_found_cluster()
                && self.has_majority()
                && !self.is_early()
                && !self.has_competing_candidate();
            return is_chosen.then(|| BootstrapOutcome::Restored(self.reachable(me, &self.servers[&me])));
        }
        let is_enough = if !self.zookeeper_positions().is_empty() {
            self.has_all_acknowledged_writes()
        } else if !self.unreadable().is_empty() || self.expecting_data().is_some() {
            false
        } else if self.missing().is_empty() {
            !self.is_contested()
        } else {
            self.is_declared_new() && self.has_majority() && !self.is_in_grace_period()
        };
        let is_blocked =
            !self.initialized.is_empty() || !self.lost().is_empty() || self.disagreement().is_some();
        if self.nominee() != Some(me) || !is_enough || is_blocked {
            return None;
        }
        let members = self
            .servers
            .iter()
            .map(|(&server, spec)| {
                let heard = self.uninitialized.get(&server).map(|peer| peer.node);
                let node = match heard {
                    _ if server == me => Some(self.node),
                    // An absent voter gets a placeholder node id, and later replaces it like a server that has lost its
                    // disk. Every write thus needs a majority of all voters, and two clusters cannot both acknowledge
                    // writes.
                    None if spec.votes() => Some(NodeId(random_id())),
                    heard => heard,
                };
                (server, Member { node, spec: self.reachable(server, spec) })
            })
            .collect();
        Some(BootstrapOutcome::Bootstrapped(Identity::for_new_cluster(random_id(), self.node.0), members))
    }

    /// Whether the grace period for more servers is still running. It restarts with each newly discovered server.
    fn is_in_grace_period(&self) -> bool {
        self.now < self.last_discovery + GRACE_PERIOD_MS
    }

    /// Whether a voter with newer data may be about to start.
    fn is_early(&self) -> bool {
        !self.missing().is_empty() && self.is_in_grace_period()
    }

    /// Whether the ensemble may exist already. A restore needs only a majority, so it can do without a reused address.
    fn has_found_cluster(&self) -> bool {
        self.initialized
            .keys()
            .any(|server| !self.strangers.contains(server) || self.newest_backup().is_none())
    }

    /// Returns the voters that have not announced themselves.
    fn missing(&self) -> BTreeMap<ServerId, &ServerSpec> {
        let is_present = |server| server == self.server || self.uninitialized.contains_key(&server);
        self.voters().filter(|&(server, _)| !is_present(server)).collect()
    }

    /// Whether an operator has declared the ensemble new on any server.
    fn is_declared_new(&self) -> bool {
        let declares_new =
            |peer: &PeerAnnouncement| peer.text.split(',').any(|item| item == NEW_ENSEMBLE_ITEM);
        self.has_new_ensemble_file || self.uninitialized.values().any(declares_new)
    }

    /// Returns the voters that must not start an empty tree, if the other discovered ones are no majority. In ZooKeeper they have no vote.
    fn expecting_data(&self) -> Option<BTreeSet<ServerId>> {
        let expects = |server: &ServerId| match self.uninitialized.get(server) {
            _ if *server == self.server => !self.allows_empty_tree,
            peer => peer.is_some_and(|peer| peer.text.split(',').any(|item| item == EXPECTS_DATA_ITEM)),
        };
        let expecting: BTreeSet<ServerId> = self.voters().map(|(server, _)| server).filter(expects).collect();
        (!expecting.is_empty() && !self.quorum().is_met_without(expecting.len() + self.missing().len()))
            .then_some(expecting)
    }

    /// Returns the servers whose Ostler data is lost or unusable, or was replaced by a backup.
    fn lost(&self) -> BTreeSet<ServerId> {
        let others = self.uninitialized.iter().filter(|(_, peer)| prior_data::has_lost(&peer.text));
        let me =
            matches!(self.prior_data, PriorData::Lost(_) | PriorData::Restored(_)).then_some(self.server);
        others.map(|(&server, _)| server).chain(me).collect()
    }

    /// Returns the servers whose ZooKeeper data is unreadable, and so cannot be compared.
    fn unreadable(&self) -> BTreeSet<ServerId> {
        let others = self.uninitialized.iter().filter(|(_, peer)| prior_data::has_unreadable(&peer.text));
        let me = matches!(self.prior_data, PriorData::Unreadable(_)).then_some(self.server);
        others.map(|(&server, _)| server).chain(me).collect()
    }

    /// Returns the epoch and zxid of the ZooKeeper data of each discovered voter.
    fn zookeeper_positions(&self) -> BTreeMap<ServerId, ZooKeeperPosition> {
        let zookeeper_position = |server| match self.prior_data {
            PriorData::ZooKeeper(position) if server == self.server => Some(position),
            _ => prior_data::zookeeper_position(&self.uninitialized.get(&server)?.text),
        };
        self.voters().filter_map(|(server, _)| Some((server, zookeeper_position(server)?))).collect()
    }

    /// Returns the reachable voter with the newest restored backup, and among equals the one with the lowest id.
    fn newest_backup(&self) -> Option<ServerId> {
        let backup = |server| -> Option<Zxid> {
            match self.prior_data {
                PriorData::Restored(zxid) if server == self.server => Some(zxid),
                _ => prior_data::restored_zxid(&self.uninitialized.get(&server)?.text),
            }
        };
        let here = self.voters().filter(|&(server, _)| self.was_seen_within(server, GRACE_PERIOD_MS));
        here.filter_map(|(server, _)| Some((backup(server)?, Reverse(server))))
            .max()
            .map(|(_, server)| server.0)
    }

    /// Whether the newest discovered data contains every write that ZooKeeper has acknowledged. Each such write reached
    /// a majority of the voters, so a majority must report their data. If fewer have data, all voters must be present
    /// and an operator must declare that the others never had any.
    fn has_all_acknowledged_writes(&self) -> bool {
        if self.is_early() || self.has_competing_candidate() {
            return false;
        }
        let nominates_this_server =
            |server: &ServerId| self.is_responsive(*server) && self.nominates_this_server(*server);
        let holders = self.zookeeper_positions().into_keys().filter(nominates_this_server).count();
        let is_all = || self.voters().all(|(server, _)| nominates_this_server(&server));
        self.quorum().is_met_by(holders) || self.is_declared_new() && self.unreadable().is_empty() && is_all()
    }

    /// Whether a responsive voter still nominates itself for the bootstrap although it has discovered this server. Its
    /// bootstrap may be in progress, which is slow with a large data set.
    fn has_competing_candidate(&self) -> bool {
        self.uninitialized.iter().filter(|&(&server, _)| self.is_responsive(server)).any(|(server, peer)| {
            let itself = format!("{NOMINEE_PREFIX}{server}");
            peer.text.split(',').any(|item| item == itself)
        })
    }

    /// Returns the discovered voter that should bootstrap: the voter with the newest ZooKeeper data, or else with the
    /// lowest id.
    fn nominee(&self) -> Option<ServerId> {
        let zookeeper_positions = self.zookeeper_positions();
        if zookeeper_positions.is_empty() {
            let missing = self.missing();
            return self.voters().map(|(server, _)| server).find(|server| !missing.contains_key(server));
        }
        // Skip voters that have become unreachable: any majority is sufficient.
        let here = zookeeper_positions
            .into_iter()
            .filter(|&(server, _)| self.was_seen_within(server, GRACE_PERIOD_MS));
        here.max_by_key(|&(server, position)| (position, Reverse(server))).map(|(server, _)| server)
    }

    /// Whether a server is responsive. A silent server may have joined a cluster in the meantime.
    fn is_responsive(&self, server: ServerId) -> bool {
        self.was_seen_within(server, UNRESPONSIVE_AFTER_MS)
    }

    fn was_seen_within(&self, server: ServerId, within: Millis) -> bool {
        server == self.server || self.last_seen.get(&server).is_some_and(|&at| self.now < at + within)
    }

    /// Whether a server nominates this server for the bootstrap. It may instead nominate a better candidate that this
    /// server cannot reach.
    fn nominates_this_server(&self, server: ServerId) -> bool {
        let me = self.server;
        let mine = format!("{NOMINEE_PREFIX}{me}");
        let agrees = |peer: &PeerAnnouncement| peer.text.split(',').any(|item| item == mine);
        server == me || self.uninitialized.get(&server).is_some_and(agrees)
    }

    /// Whether a majority of the voters is responsive and nominates this server.
    fn has_majority(&self) -> bool {
        let followers = self
            .voters()
            .filter(|&(server, _)| self.is_responsive(server) && self.nominates_this_server(server));
        self.quorum().is_met_by(followers.count())
    }

    /// Whether a discovered voter nominates another server, whose bootstrap may be in progress.
    fn is_contested(&self) -> bool {
        let mine = format!("{NOMINEE_PREFIX}{}", self.server);
        let is_other = |item: &str| item.starts_with(NOMINEE_PREFIX) && item != mine;
        let mut here = self.voters().filter_map(|(server, _)| self.uninitialized.get(&server));
        here.any(|peer| peer.text.split(',').any(is_other))
    }

    /// Returns the current announcement to send to the other servers.
    pub fn announcement(&self) -> String {
        let mut text = announcement(&self.servers, self.server, &self.prior_data);
        // A server with evidence of an existing cluster nominates no server.
        let first = self.newest_backup().or_else(|| self.nominee().filter(|_| self.lost().is_empty()));
        if let Some(first) = first.filter(|_| !self.has_found_cluster()) {
            text += &format!(",{NOMINEE_PREFIX}{first}");
        }
        if !self.allows_empty_tree {
            text += &format!(",{EXPECTS_DATA_ITEM}");
        }
        if self.has_new_ensemble_file {
            text += &format!(",{NEW_ENSEMBLE_ITEM}");
        }
        text
    }

    /// Returns a voter whose list of voters differs from this server's, and the first difference.
    fn disagreement(&self) -> Option<(ServerId, String)> {
        let mut others =
            self.voters().filter_map(|(server, _)| Some((server, self.uninitialized.get(&server)?)));
        others.find_map(|(server, peer)| Some((server, self.difference(peer)?)))
    }

    /// Returns the line under which other servers reach `server`. A server's own line is only its listen address, which
    /// may be 0.0.0.0 or an address behind published ports.
    fn reachable(&self, server: ServerId, spec: &ServerSpec) -> ServerSpec {
        if server != self.server && !spec.has_wildcard() {
            return spec.clone();
        }
        let others = self.uninitialized.values().filter(|peer| peer.server != server);
        let mut lines = others.filter_map(|peer| parse_voters(&peer.text).remove(&server));
        let theirs = lines.find(|line| !line.has_wildcard());
        theirs
            .filter(|line| spec.has_wildcard() || !is_same_server(spec, line))
            .unwrap_or_else(|| spec.clone())
    }

    /// Returns both lines of the first voter that differs in another server's configuration. The addresses of the two
    /// servers themselves are not compared, because one line of each pair is a listen address.
    fn difference(&self, peer: &PeerAnnouncement) -> Option<String> {
        let theirs = parse_voters(&peer.text);
        let mine: BTreeMap<ServerId, &ServerSpec> = self.voters().collect();
        let servers: BTreeSet<ServerId> = mine.keys().chain(theirs.keys()).copied().collect();
        servers.into_iter().find_map(|server| {
            let (mine, their) = (mine.get(&server).copied(), theirs.get(&server));
            let is_own_line = server == self.server || server == peer.server;
            if mine.zip(their).is_some_and(|(mine, their)| is_own_line || is_same_server(mine, their)) {
                return None;
            }
            let line = |spec: Option<&ServerSpec>| {
                spec.map_or("no such voter".to_owned(), |spec| format!("server.{server}={spec}"))
            };
            Some(format!("{} there, {} here", line(their), line(mine)))
        })
    }

    /// Explains in one line why this server is still waiting, and gives the remedy.
    pub fn reason(&self) -> String {
        let this = &self.prior_data;
        if self.has_found_cluster() {
            return self.reason_to_join();
        }
        if let Some(server) = self.newest_backup() {
            return format!(
                "{this}, and the ensemble will start from the backup on server {server} once a majority of its voters \
                 runs; start them with the same server.N lines, empty or restored. To serve alone, remove the other \
                 servers' lines on server {server}"
            );
        }
        let lost = self.lost();
        if !lost.is_empty() {
            return format!(
                "{this}. Refusing to bootstrap a new ensemble: data was lost on {}. This server \
                 resynchronizes as soon as the other servers have a quorum. If their data is lost too, \
                 stop all servers and run `ostler recover DATADIR --new-cluster` on the one with the \
                 newest data",
                server_list(lost)
            );
        }
        if let Some((server, difference)) = self.disagreement() {
            return format!(
                "{this} and cannot bootstrap a new ensemble with server {server}, which has different \
                 server.N lines ({difference}): configure the same lines on all servers"
            );
        }
        let (missing, zookeeper_positions, unreadable) =
            (self.missing(), self.zookeeper_positions(), self.unreadable());
        if zookeeper_positions.is_empty() && !unreadable.is_empty() {
            return format!(
                "{this}. Refusing to bootstrap a new ensemble: the ZooKeeper data cannot be read on {}: \
                 see the log there for the cause. Run `ostler import-zookeeper --accept-loss` to import \
                 the readable part",
                server_list(unreadable)
            );
        }
        if !zookeeper_positions.is_empty() && !self.quorum().is_met_by(zookeeper_positions.len()) {
            return self.reason_for_more_data(&missing, zookeeper_positions.into_keys().collect());
        }
        if let Some(servers) = self.expecting_data().filter(|_| zookeeper_positions.is_empty()) {
            return format!(
                "{this}, and waits for servers with data: db.autocreate is false on {}. Check that the volumes are \
                 mounted. For a new ensemble, create the file {INITIALIZE_FILE} in dataDir on each server",
                server_list(servers)
            );
        }
        if missing.is_empty() {
            return match this {
                PriorData::New if zookeeper_positions.is_empty() => {
                    "this server is empty, like all the others: about to bootstrap a new ensemble".to_owned()
                }
                _ => format!("{this}: about to bootstrap the ensemble from the newest ZooKeeper data"),
            };
        }
        if self.is_declared_new() || !zookeeper_positions.is_empty() {
            let silent =
                self.voters().filter(|&(server, _)| !self.is_responsive(server)).collect::<BTreeMap<_, _>>();
            return format!(
                "{this} and will bootstrap a new ensemble with a majority of its voters; missing: {}",
                with_addresses(&silent)
            );
        }
        format!(
            "{this}; waiting for {} to bootstrap: empty servers cannot distinguish a new ensemble from one \
             that has lost disks. To bootstrap a new ensemble with only a majority, create the file \
             {NEW_ENSEMBLE_FILE} in dataDir on one of its servers. Do not do that if any server has ever had \
             data: the ensemble would start without it",
            with_addresses(&missing)
        )
    }

    /// Explains that too few servers have ZooKeeper data.
    fn reason_for_more_data(
        &self,
        missing: &BTreeMap<ServerId, &ServerSpec>,
        holders: BTreeSet<ServerId>,
    ) -> String {
        let this = &self.prior_data;
        let waits = if missing.is_empty() {
            String::new()
        } else {
            format!("; waiting for {}", with_addresses(missing))
        };
        format!(
            "{this}{waits}: ZooKeeper data was found only on {}, and may lack acknowledged writes. Start a \
             majority of the voters with their ZooKeeper data. If the other servers are new, start them \
             all and create the file {NEW_ENSEMBLE_FILE} in dataDir on one of them",
            server_list(holders)
        )
    }

    fn quorum(&self) -> Quorum {
        Quorum::of(self.voters().count())
    }

    fn reason_to_join(&self) -> String {
        let (this, me) = (&self.prior_data, self.server);
        let servers = self.initialized.keys().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let is_settled = self.first_status.is_some_and(|at| self.now >= at + ADMISSION_MS);
        match self.initialized.values().find_map(|(_, status)| status.clone()) {
            Some(PeerStatus::Replaceable { .. }) if matches!(this, PriorData::Restored(_)) => format!(
                "{this}, but servers in its server.N lines (seen at {servers}) belong to another cluster; to keep this \
                 data, on those servers and no others, {DISCARD}. To keep theirs, do that here. {IF_GONE}"
            ),
            Some(PeerStatus::Replaceable { node_id }) => format!(
                "{this}, and the cluster (seen at {servers}) has server {me} registered with another disk \
                 ({node_id:016x}): the leader replaces the old node as soon as it is disconnected. If a \
                 majority of the servers has lost its disks, there is no leader; see `ostler recover --help`. {IF_GONE}"
            ),
            None => format!(
                "{this}, and is asking the cluster (seen at {servers}) whether server {me} is a member. If this \
                 persists, check that this server can connect to the quorum ports of the others"
            ),
            _ if !is_settled => {
                format!("{this}, and is waiting for the cluster (seen at {servers}) to admit it")
            }
            _ if matches!(this, PriorData::ZooKeeper(_) | PriorData::Unreadable(_)) => format!(
                "{this}, and the cluster (seen at {servers}) was bootstrapped without server {me}, so \
                 joining it would discard that data. To keep the data, stop that cluster and remove \
                 everything named `ostler*` from its data directories. To discard the data, move \
                 `version-2` out of this server's data directories"
            ),
            _ => format!(
                "{this}, and server {me} is not a member of the cluster (seen at {servers}): add it with \
                 reconfig or, with reconfigEnabled=false, add its server.N line on the members and restart them \
                 in turn"
            ),
        }
    }
}

/// Formats a list of servers with their addresses.
fn with_addresses(servers: &BTreeMap<ServerId, &ServerSpec>) -> String {
    let name = |(server, spec): (&ServerId, &&ServerSpec)| match spec.addresses.first() {
        Some(address) => format!("server {server} ({})", address.quorum_endpoint()),
        None => format!("server {server}"),
    };
    servers.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn server_list(servers: BTreeSet<ServerId>) -> String {
    servers.into_iter().map(|server| format!("server {server}")).collect::<Vec<_>>().join(", ")
}

/// Whether two lines describe the same server.
fn is_same_server(a: &ServerSpec, b: &ServerSpec) -> bool {
    a.role == b.role
        && a.addresses.len() == b.addresses.len()
        && a.addresses.iter().zip(&b.addresses).all(|(a, b)| {
            a.quorum_port == b.quorum_port
                && (a.host == b.host || is_everywhere(&a.host) || is_everywhere(&b.host))
        })
}

//! Discovery of the other servers by an uninitialized server, and the decision to bootstrap or join a cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ostler_engine::Millis;
use ostler_storage::Identity;
use ostler_tree::Member;
use ostler_types::member::{ServerSpec, is_everywhere};
use ostler_types::{NodeId, ServerId};

use super::past::{self, Age, Past};
use super::{
    AWAIT_OTHERS_MS, Birth, Caller, FIRST, NEW, SILENT_MS, Standing, WORD, introduction, parse_voters,
};

/// Tracks the announcements that an uninitialized server receives, and decides whether it bootstraps a cluster or joins
/// one.
pub struct Nursery {
    /// Server id and node id of this server.
    server: ServerId,
    node: u64,
    /// The configured servers.
    servers: BTreeMap<ServerId, ServerSpec>,
    past: Past,
    now: Millis,
    /// Set when the marker file [`WORD`] exists on this server.
    pub(super) has_word: bool,
    /// Latest announcement of each uninitialized server.
    unborn: BTreeMap<ServerId, Caller>,
    /// Arrival time of each of those announcements.
    pub(super) heard_at: BTreeMap<ServerId, Millis>,
    /// Initialized servers, each with its cluster id and the status that it has reported for this server.
    born: BTreeMap<ServerId, (u64, Option<Standing>)>,
    /// Time at which the last new server was discovered.
    pub(super) unchanged_since: Millis,
}

impl Nursery {
    /// Starts discovery for the server with this server id and node id.
    pub fn new(
        (server, node): (ServerId, u64),
        servers: BTreeMap<ServerId, ServerSpec>,
        past: Past,
        now: Millis,
    ) -> Nursery {
        Nursery {
            server,
            node,
            servers,
            past,
            now,
            has_word: false,
            unborn: BTreeMap::new(),
            heard_at: BTreeMap::new(),
            born: BTreeMap::new(),
            unchanged_since: now,
        }
    }

    /// Updates the current time and the presence of the marker file [`WORD`].
    pub fn look(&mut self, now: Millis, has_word: bool) {
        (self.now, self.has_word) = (now, has_word);
    }

    /// Handles a peer's announcement, or its reply with this server's status. Returns `Some` if this server has joined
    /// a cluster.
    pub fn heard(&mut self, caller: Caller, standing: Option<Standing>, now: Millis) -> Option<Birth> {
        self.now = now;
        let server = caller.server;
        if let Some(cluster_id) = caller.cluster_id {
            self.unborn.remove(&server);
            let is_member = standing == Some(Standing::Member);
            let known = self.born.entry(server).or_insert((cluster_id, None));
            known.0 = cluster_id;
            if standing.is_some() {
                known.1 = standing;
            }
            return is_member.then_some(Birth::Joined(Identity { cluster_id, node_id: self.node }));
        }
        self.born.remove(&server);
        self.heard_at.insert(server, now);
        if self.unborn.insert(server, caller).is_none() {
            self.unchanged_since = now;
        }
        None
    }

    fn voters(&self) -> impl Iterator<Item = (ServerId, &ServerSpec)> {
        self.servers.iter().filter(|(_, spec)| spec.votes()).map(|(&server, spec)| (server, spec))
    }

    /// Bootstraps the cluster if this server is the one to do so and all conditions hold. `random_id` generates
    /// non-zero ids.
    pub fn found(&self, random_id: &mut dyn FnMut() -> u64) -> Option<Birth> {
        let me = self.server;
        let is_enough = if !self.ages().is_empty() {
            self.has_newest()
        } else if !self.unreadable().is_empty() {
            false
        } else if self.missing().is_empty() {
            !self.is_contested()
        } else {
            self.is_new() && self.has_majority() && !self.may_others_come()
        };
        let is_held_up = !self.born.is_empty() || !self.lost().is_empty() || self.disagreement().is_some();
        if self.first() != Some(me) || !is_enough || is_held_up {
            return None;
        }
        let members = self
            .servers
            .iter()
            .map(|(&server, spec)| {
                let heard = self.unborn.get(&server).map(|caller| caller.node);
                let node = match heard {
                    _ if server == me => Some(self.node),
                    // An absent voter gets a placeholder node id, and later replaces it like a server that has lost its
                    // disk. Every write thus needs a majority of all voters, and two clusters cannot both acknowledge
                    // writes.
                    None if spec.votes() => Some(random_id()),
                    heard => heard,
                };
                (server, Member { node: node.map(NodeId), spec: self.reachable(server, spec) })
            })
            .collect();
        Some(Birth::Founded(Identity::founding(random_id(), self.node), members))
    }

    /// Whether the grace period for more servers is still running. It restarts with each newly discovered server.
    fn may_others_come(&self) -> bool {
        self.now < self.unchanged_since + AWAIT_OTHERS_MS
    }

    /// Returns the voters that have not announced themselves.
    fn missing(&self) -> BTreeMap<ServerId, &ServerSpec> {
        let is_here = |server| server == self.server || self.unborn.contains_key(&server);
        self.voters().filter(|&(server, _)| !is_here(server)).collect()
    }

    /// Whether an operator has declared the ensemble new on any server.
    fn is_new(&self) -> bool {
        let says_so = |caller: &Caller| caller.says.split(',').any(|item| item == NEW);
        self.has_word || self.unborn.values().any(says_so)
    }

    /// Returns the servers whose Ostler data is lost or unusable.
    fn lost(&self) -> BTreeSet<ServerId> {
        let others = self.unborn.iter().filter(|(_, caller)| past::has_lost(&caller.says));
        let me = matches!(self.past, Past::Lost(_)).then_some(self.server);
        others.map(|(&server, _)| server).chain(me).collect()
    }

    /// Returns the servers whose ZooKeeper data is unreadable, and so cannot be compared.
    fn unreadable(&self) -> BTreeSet<ServerId> {
        let others = self.unborn.iter().filter(|(_, caller)| past::has_unreadable(&caller.says));
        let me = matches!(self.past, Past::Unreadable(_)).then_some(self.server);
        others.map(|(&server, _)| server).chain(me).collect()
    }

    /// Returns the epoch and zxid of the ZooKeeper data of each discovered voter.
    fn ages(&self) -> BTreeMap<ServerId, Age> {
        let age = |server| match self.past {
            Past::ZooKeeper(age) if server == self.server => Some(age),
            _ => past::age(&self.unborn.get(&server)?.says),
        };
        self.voters().filter_map(|(server, _)| Some((server, age(server)?))).collect()
    }

    /// Whether the newest discovered data contains every write that ZooKeeper has acknowledged. Each such write reached
    /// a majority of the voters, so a majority must report their data. If fewer have data, all voters must be present
    /// and an operator must declare that the others never had any.
    fn has_newest(&self) -> bool {
        let is_early = !self.missing().is_empty() && self.may_others_come();
        if is_early || self.is_rivalled() {
            return false;
        }
        let follows = |server: &ServerId| self.answers(*server) && self.follows(*server);
        let holders = self.ages().into_keys().filter(follows).count();
        let is_all = || self.voters().all(|(server, _)| follows(&server));
        holders * 2 > self.voters().count() || self.is_new() && self.unreadable().is_empty() && is_all()
    }

    /// Whether a responsive voter still nominates itself for the bootstrap although it has discovered this server. Its
    /// bootstrap may be in progress, which is slow with a large data set.
    fn is_rivalled(&self) -> bool {
        self.unborn.iter().filter(|&(&server, _)| self.answers(server)).any(|(server, caller)| {
            let itself = format!("{FIRST}{server}");
            caller.says.split(',').any(|item| item == itself)
        })
    }

    /// Returns the discovered voter that should bootstrap: the voter with the newest ZooKeeper data, or else with the
    /// lowest id.
    fn first(&self) -> Option<ServerId> {
        let ages = self.ages();
        if ages.is_empty() {
            let missing = self.missing();
            return self.voters().map(|(server, _)| server).find(|server| !missing.contains_key(server));
        }
        // Skip voters that have become unreachable: any majority is sufficient.
        let here = ages.into_iter().filter(|&(server, _)| self.was_heard_within(server, AWAIT_OTHERS_MS));
        here.max_by_key(|&(server, age)| (age, Reverse(server))).map(|(server, _)| server)
    }

    /// Whether a server is responsive. A silent server may have joined a cluster in the meantime.
    fn answers(&self, server: ServerId) -> bool {
        self.was_heard_within(server, SILENT_MS)
    }

    fn was_heard_within(&self, server: ServerId, within: Millis) -> bool {
        server == self.server || self.heard_at.get(&server).is_some_and(|&at| self.now < at + within)
    }

    /// Whether a server nominates this server for the bootstrap. It may instead nominate a better candidate that this
    /// server cannot reach.
    fn follows(&self, server: ServerId) -> bool {
        let me = self.server;
        let mine = format!("{FIRST}{me}");
        let agrees = |caller: &Caller| caller.says.split(',').any(|item| item == mine);
        server == me || self.unborn.get(&server).is_some_and(agrees)
    }

    /// Whether a majority of the voters is responsive and nominates this server.
    fn has_majority(&self) -> bool {
        let followers = self.voters().filter(|&(server, _)| self.answers(server) && self.follows(server));
        followers.count() * 2 > self.voters().count()
    }

    /// Whether a discovered voter nominates another server, whose bootstrap may be in progress.
    fn is_contested(&self) -> bool {
        let mine = format!("{FIRST}{}", self.server);
        let is_other = |item: &str| item.starts_with(FIRST) && item != mine;
        let mut here = self.voters().filter_map(|(server, _)| self.unborn.get(&server));
        here.any(|caller| caller.says.split(',').any(is_other))
    }

    /// Returns the current announcement to send to the other servers.
    pub fn introduction(&self) -> String {
        let mut text = introduction(&self.servers, self.server, &self.past);
        // A server with evidence of an existing cluster nominates no server.
        let agrees = self.born.is_empty() && self.lost().is_empty();
        if let Some(first) = self.first().filter(|_| agrees) {
            text += &format!(",{FIRST}{first}");
        }
        if self.has_word {
            text += &format!(",{NEW}");
        }
        text
    }

    /// Returns a voter whose list of voters differs from this server's, and the first difference.
    fn disagreement(&self) -> Option<(ServerId, String)> {
        let mut others = self.voters().filter_map(|(server, _)| Some((server, self.unborn.get(&server)?)));
        others.find_map(|(server, caller)| Some((server, self.difference(caller)?)))
    }

    /// Returns the line under which other servers reach `server`. A server's own line is only its listen address, which
    /// may be 0.0.0.0 or an address behind published ports.
    fn reachable(&self, server: ServerId, spec: &ServerSpec) -> ServerSpec {
        if server != self.server && !spec.has_wildcard() {
            return spec.clone();
        }
        let others = self.unborn.values().filter(|caller| caller.server != server);
        let mut lines = others.filter_map(|caller| parse_voters(&caller.says).remove(&server));
        let theirs = lines.find(|line| !line.has_wildcard());
        theirs.filter(|line| spec.has_wildcard() || !same(spec, line)).unwrap_or_else(|| spec.clone())
    }

    /// Returns both lines of the first voter that differs in another server's configuration. The addresses of the two
    /// servers themselves are not compared, because one line of each pair is a listen address.
    fn difference(&self, caller: &Caller) -> Option<String> {
        let theirs = parse_voters(&caller.says);
        let mine: BTreeMap<ServerId, &ServerSpec> = self.voters().collect();
        let servers: BTreeSet<ServerId> = mine.keys().chain(theirs.keys()).copied().collect();
        servers.into_iter().find_map(|server| {
            let (mine, their) = (mine.get(&server).copied(), theirs.get(&server));
            let is_own_line = server == self.server || server == caller.server;
            if mine.zip(their).is_some_and(|(mine, their)| is_own_line || same(mine, their)) {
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
        let this = &self.past;
        if !self.born.is_empty() {
            return self.reason_to_join();
        }
        let lost = self.lost();
        if !lost.is_empty() {
            return format!(
                "{this}. Refusing to bootstrap a new ensemble: data was lost on {}. This server \
                 resynchronizes as soon as the other servers have a quorum. If their data is lost too, \
                 stop all servers and run `ostler recover DATADIR --new-cluster` on the one with the \
                 newest data",
                listed(lost)
            );
        }
        if let Some((server, difference)) = self.disagreement() {
            return format!(
                "{this} and cannot bootstrap a new ensemble with server {server}, which has different \
                 server.N lines ({difference}): configure the same lines on all servers"
            );
        }
        let (missing, ages, unreadable) = (self.missing(), self.ages(), self.unreadable());
        if ages.is_empty() && !unreadable.is_empty() {
            return format!(
                "{this}. Refusing to bootstrap a new ensemble: the ZooKeeper data cannot be read on {}: \
                 see the log there for the cause. Run `ostler import-zookeeper --ignore-gaps` to import \
                 the readable part",
                listed(unreadable)
            );
        }
        if !ages.is_empty() && (ages.len() * 2 <= self.voters().count()) {
            return self.reason_for_more_data(&missing, ages.into_keys().collect());
        }
        if missing.is_empty() {
            return match this {
                Past::New if ages.is_empty() => {
                    "this server is empty, like all the others: about to bootstrap a new ensemble".to_owned()
                }
                _ => format!("{this}: about to bootstrap the ensemble from the newest ZooKeeper data"),
            };
        }
        if self.is_new() || !ages.is_empty() {
            let silent =
                self.voters().filter(|&(server, _)| !self.answers(server)).collect::<BTreeMap<_, _>>();
            return format!(
                "{this} and will bootstrap a new ensemble with a majority of its voters; missing: {}",
                named(&silent)
            );
        }
        format!(
            "{this} and waits for {}, because empty servers cannot distinguish a new ensemble from one \
             that has lost disks. To bootstrap a new ensemble with only a majority, create the file {WORD} \
             in dataDir on one of its servers",
            named(&missing)
        )
    }

    /// Explains that too few servers have ZooKeeper data.
    fn reason_for_more_data(
        &self,
        missing: &BTreeMap<ServerId, &ServerSpec>,
        holders: BTreeSet<ServerId>,
    ) -> String {
        let this = &self.past;
        let waits =
            if missing.is_empty() { String::new() } else { format!(" and waits for {}", named(missing)) };
        format!(
            "{this}{waits}: ZooKeeper data was found only on {}, and may lack acknowledged writes. Start a \
             majority of the voters with their ZooKeeper data. If the other servers are new, start them \
             all and create the file {WORD} in dataDir on one of them",
            listed(holders)
        )
    }

    fn reason_to_join(&self) -> String {
        let (this, me) = (&self.past, self.server);
        let servers = self.born.keys().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        match self.born.values().find_map(|(_, standing)| standing.clone()) {
            Some(Standing::Replaceable { node_id }) => format!(
                "{this}, and the cluster (seen at {servers}) has server {me} registered with another disk \
                 ({node_id:016x}): the leader replaces the old node as soon as it is disconnected. If a \
                 majority of the servers has lost its disks, there is no leader; see `ostler recover --help`"
            ),
            _ if matches!(this, Past::ZooKeeper(_) | Past::Unreadable(_)) => format!(
                "{this}, and the cluster (seen at {servers}) was bootstrapped without server {me}, so \
                 joining it would discard that data. To keep the data, stop that cluster and remove \
                 everything named `ostler*` from its data directories. To discard the data, move \
                 `version-2` out of this server's data directories"
            ),
            _ => format!(
                "{this}, and server {me} is not a member of the cluster (seen at {servers}): add it with \
                 reconfig. A single server also adds the servers in its server.N lines when it starts with \
                 reconfigEnabled=false"
            ),
        }
    }
}

/// Formats a list of servers with their addresses.
fn named(servers: &BTreeMap<ServerId, &ServerSpec>) -> String {
    let name = |(server, spec): (&ServerId, &&ServerSpec)| match spec.addresses.first() {
        Some(address) => format!("server {server} ({}:{})", address.host, address.quorum_port),
        None => format!("server {server}"),
    };
    servers.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn listed(servers: BTreeSet<ServerId>) -> String {
    servers.into_iter().map(|server| format!("server {server}")).collect::<Vec<_>>().join(", ")
}

/// Whether two lines describe the same server.
fn same(a: &ServerSpec, b: &ServerSpec) -> bool {
    a.role == b.role
        && a.addresses.len() == b.addresses.len()
        && a.addresses.iter().zip(&b.addresses).all(|(a, b)| {
            a.quorum_port == b.quorum_port
                && (a.host == b.host || is_everywhere(&a.host) || is_everywhere(&b.host))
        })
}

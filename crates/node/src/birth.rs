//! The birth of a cluster, and of a server in one (design, 4c).
//!
//! A server with an empty data directory is *unborn*: it has a node id and nothing else. It introduces itself to the servers of
//! its configuration until one of these things is known:
//!
//! * a server that has a cluster says that this node is a member of it: this server *joins*, with an empty log that the
//!   leader fills;
//! * all voters of the configuration are unborn too and are configured with the same voters: the one with the lowest
//!   server id *founds* the cluster. It alone mints the cluster id, so there cannot be two;
//! * a majority of them is, and an operator has said with the file [`WORD`] on one of them that the ensemble is new: the
//!   one with the lowest server id of those that are there founds the cluster, and the others join when they come;
//! * more than half of them have data of ZooKeeper: the one with the newest founds the cluster with that.
//!
//! Why a majority alone is not enough: `docs/internals/decisions/0011-bootstrap-needs-all-voters.md`. Why it is with data of
//! ZooKeeper: `docs/internals/decisions/0015-newest-zookeeper-data-bootstraps.md`. While a server is there that has [lost](Past::Lost)
//! data of Ostler, no cluster is founded.

mod nursery;
mod past;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ostler_engine::Millis;
use ostler_storage::Identity;
use ostler_tree::{Member, State};
use ostler_types::member::ServerSpec;
use ostler_types::{NodeId, ServerId};

pub use self::nursery::Nursery;
pub use self::past::{Age, Past};

/// What the lines of voters begin with where a server introduces itself.
const VOTER: &str = "server.";
/// And where one does that has had data. Earlier releases see other lines than their own there, and found nothing with it.
const VOTER_OF_OLD: &str = "voter.";
/// What stands before a server's own line.
const OWN_LINE: &str = "self=";
/// The file in dataDir with which an operator says that none of the ensemble's servers has ever had data.
pub const WORD: &str = "new-ensemble";
/// How that is said to the others, among the `server.N` lines.
const NEW: &str = "new";
/// What stands there before the lowest server id of the voters that a server has heard of, itself included.
const FIRST: &str = "first=";
/// A majority that founds a cluster waits this long for another server to show up.
const AWAIT_OTHERS_MS: Millis = 5_000;
/// A server that has not introduced itself for this long does not answer now: it does so several times a second.
const SILENT_MS: Millis = 2_000;

/// How a server came into the world.
#[derive(Debug, PartialEq, Eq)]
pub enum Birth {
    /// It founds a cluster with these members.
    Founded(Identity, BTreeMap<ServerId, Member>),
    Joined(Identity),
}

/// A server that introduces itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    pub server: ServerId,
    /// Its disk.
    pub node: u64,
    /// `None` while it is unborn.
    pub cluster_id: Option<u64>,
    /// See [`introduction`].
    pub says: String,
}

/// What a server that introduces itself is to the one it has reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The server reached belongs to no cluster itself.
    Unborn,
    /// A member of the cluster, or one that must be listened to without knowing better.
    Member,
    /// Its server id is a member's, but under another node id: it may ask to take that one's place.
    Replaceable {
        /// The member's node id.
        node_id: u64,
    },
    /// Neither its server id nor its node id is known here.
    Unknown,
    /// It has been in this cluster and is not among its nodes after this entry of the log. If it does not know that
    /// entry yet, it has been removed.
    NotMember {
        /// The last entry that the member has applied.
        index: u64,
    },
}

impl Standing {
    /// What `node`, which says that it is `server`, is to a member with this state. `is_born` says whether it belongs to the cluster.
    pub fn of(server: ServerId, node: NodeId, is_born: bool, state: &State) -> Standing {
        let membership = state.membership();
        let is_node = membership.voters.contains(&node) || membership.learners.contains(&node);
        if is_node || membership.members.is_empty() && is_born || membership.server_of(node).is_some() {
            return Standing::Member;
        }
        if is_born {
            // It was a member once, or is one already and this server is behind: it is let in, and consensus judges
            // whom to listen to.
            return Standing::NotMember { index: state.applied_index().0 };
        }
        let member = membership.slot_of(server).and_then(|slot| membership.members.get(&slot));
        match member.and_then(|member| member.node) {
            Some(node) => Standing::Replaceable { node_id: node.0 },
            // Its first disk: the leader adds it.
            None => Standing::Unknown,
        }
    }
}

/// Whether the leader may give a place to the unborn `server`, which says `introduction` of itself.
///
/// A take-over assigns a node to every voter. A voter without one was added to a cluster that began with other data, and if it has data of
/// ZooKeeper, joining would discard that.
pub fn may_join(server: ServerId, introduction: &str, state: &State) -> bool {
    let membership = state.membership();
    let member = membership.slot_of(server).and_then(|slot| membership.members.get(&slot));
    let has_zookeeper_data = past::age(introduction).is_some() || past::has_unreadable(introduction);
    !(has_zookeeper_data && member.is_some_and(|member| member.node.is_none() && member.spec.votes()))
}

/// The `server.N` lines of the voters, which empty servers compare with each other's, and `own`, where this server is.
pub fn members_text(servers: &BTreeMap<ServerId, ServerSpec>, own: &ServerSpec) -> String {
    lines_text(VOTER, servers, own)
}

/// What a server with this past says of itself before it has heard of others.
pub fn introduction(servers: &BTreeMap<ServerId, ServerSpec>, server: ServerId, past: &Past) -> String {
    let own = &servers[&server];
    match past.item() {
        None => members_text(servers, own),
        Some(item) => format!("{},{item}", lines_text(VOTER_OF_OLD, servers, own)),
    }
}

fn lines_text(voter: &str, servers: &BTreeMap<ServerId, ServerSpec>, own: &ServerSpec) -> String {
    let voters = servers.iter().filter(|(_, spec)| spec.votes());
    let lines = voters.map(|(server, spec)| format!("{voter}{server}={spec}"));
    lines.chain([format!("{OWN_LINE}{own}")]).collect::<Vec<_>>().join(",")
}

/// Where a server says that it is itself.
pub fn own_line(text: &str) -> Option<ServerSpec> {
    ServerSpec::parse(text.split(',').find_map(|line| line.strip_prefix(OWN_LINE))?)
}

fn parse_voters(text: &str) -> BTreeMap<ServerId, ServerSpec> {
    text.split(',')
        .filter_map(|line| {
            let line = line.strip_prefix(VOTER).or_else(|| line.strip_prefix(VOTER_OF_OLD))?;
            let (server, spec) = line.split_once('=')?;
            Some((server.parse().ok()?, ServerSpec::parse(spec)?))
        })
        .collect()
}

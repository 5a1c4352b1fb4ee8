//! Bootstrapping a cluster, and joining an existing cluster (invariant 4c).
//!
//! A server with an empty data directory is *uninitialized*: it has only a node id. It announces itself to the
//! configured servers until one of these conditions holds:
//!
//! * An initialized server reports that this node is a member of its cluster. This server *joins* with an empty log,
//!   which the leader fills.
//! * All configured voters are uninitialized and have the same list of voters. The voter with the lowest server id
//!   *bootstraps* the cluster. Only that server generates a cluster id, so the id is unique.
//! * A majority of the voters is uninitialized, and an operator has created the file [`NEW_ENSEMBLE_FILE`] on one of them to declare
//!   the ensemble new. The reachable voter with the lowest server id bootstraps the cluster, and the others join later.
//! * A majority of the voters has ZooKeeper data. The voter with the newest data bootstraps the cluster from that data.
//! * A majority of the voters is uninitialized, and some have a restored backup. The one with the newest starts with it, and adds the
//!   others (decision 28).
//!
//! `docs/internals/decisions/0011-bootstrap-needs-all-voters.md` explains why a majority alone is not enough, and
//! `docs/internals/decisions/0015-newest-zookeeper-data-bootstraps.md` why it is enough with ZooKeeper data. No cluster
//! is bootstrapped while any server reports [lost](PriorData::Lost) Ostler data.

mod discovery;
mod prior_data;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::server_lines::parse_line;
use ostler_engine::address_book::{AddressBook, Introduction};
use ostler_engine::identity::MembershipClaim;
use ostler_storage::Identity;
use ostler_tree::{Deployment, Member, ServerLines, State};
use ostler_types::member::ServerSpec;
use ostler_types::time::Millis;
use ostler_types::{LogIndex, NodeId, ServerId, Term, Zxid};

pub use self::discovery::Discovery;
pub use self::prior_data::{PriorData, ZooKeeperPosition};

/// Prefix of each voter's line in an announcement.
const VOTER_PREFIX: &str = "server.";
/// Replaces that prefix if the server has had data. Earlier releases treat such lines as a configuration mismatch, and
/// so do not bootstrap with that server.
const VOTER_WITH_DATA_PREFIX: &str = "voter.";
/// Prefix of the server's own line in an announcement.
const OWN_LINE_PREFIX: &str = "self=";
/// Prefix of the item with the version of an initialized server's membership.
const VERSION_PREFIX: &str = "version=";
/// Item of a server that has a vote in that membership.
const VOTES_ITEM: &str = "votes";
/// Prefix of the item with the id and the log index of the last relocation, if there was one.
const DEPLOYMENT_PREFIX: &str = "deployment=";
/// Prefix of the sender's line in its membership.
const STORED_LINE_PREFIX: &str = "stored=";
/// Prefix of the last boot of the sender that its disk has.
const BOOT_PREFIX: &str = "boot=";
/// Item of a server that knows that its stored addresses are in use.
const AT_HOME_ITEM: &str = "trusted";
/// Item that such a server puts first when it dials one of them.
pub const LISTED_ITEM: &str = "listed";
/// Marker file in dataDir. An operator creates it to declare that no server of the ensemble has ever had data.
pub const NEW_ENSEMBLE_FILE: &str = "new-ensemble";
/// Announcement item, next to the `server.N` lines, that reports the marker file to the other servers.
const NEW_ENSEMBLE_ITEM: &str = "new";
/// ZooKeeper's marker file, with which one server may start an empty tree despite `db.autocreate=false`.
pub const INITIALIZE_FILE: &str = "initialize";
/// Announcement item of a server that lacks this permission.
pub const EXPECTS_DATA_ITEM: &str = "expects-data";
/// Prefix of the announcement item that names the voter which the sender expects to bootstrap the cluster, possibly
/// itself.
const NOMINEE_PREFIX: &str = "first=";
/// Time that a majority waits for more servers before it bootstraps a cluster.
const GRACE_PERIOD_MS: Millis = Millis(5_000);
/// A server counts as unresponsive after this long without an announcement. Servers announce themselves several times a
/// second.
const UNRESPONSIVE_AFTER_MS: Millis = Millis(2_000);

/// The way in which a server became a member of a cluster.
#[derive(Debug, PartialEq, Eq)]
pub enum BootstrapOutcome {
    /// This server bootstraps a cluster with these members.
    Bootstrapped(Identity, BTreeMap<ServerId, Member>),
    Joined(Identity),
    /// This server starts with its restored backup. The others reach it under this line.
    Restored(ServerSpec),
}

/// The announcement of another server, with the sender's ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAnnouncement {
    pub server: ServerId,
    /// Node id, which identifies the server's disk.
    pub node: NodeId,
    /// `None` while the server is uninitialized.
    pub cluster_id: Option<u64>,
    /// Text of the announcement; see [`announcement`].
    pub text: String,
}

/// Membership status of a connecting server, as determined by the server that accepts the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerStatus {
    /// The accepting server is itself uninitialized.
    Uninitialized,
    /// A member of the cluster, or presumed to be a member because the accepting server has no membership yet.
    Member,
    /// Its server id belongs to a member with a different node id. It may request to replace that member.
    Replaceable {
        /// The member's node id.
        node_id: u64,
    },
    /// Neither its server id nor its node id is known here.
    Unknown,
    /// It has this cluster's id but is not in the membership as of `index`. If its own log has not reached that entry,
    /// it has been removed.
    NotMember {
        /// Last log index that the accepting server has applied.
        index: u64,
    },
}

impl PeerStatus {
    /// Returns the status of `node`, which claims the id `server`, according to `state`. `has_cluster_id` is set if the node
    /// has this cluster's id.
    pub fn of(server: ServerId, node: NodeId, has_cluster_id: bool, state: &State) -> PeerStatus {
        let membership = state.membership();
        let is_node = membership.voters.contains(&node) || membership.learners.contains(&node);
        if is_node || membership.members.is_empty() && has_cluster_id || membership.server_of(node).is_some()
        {
            return PeerStatus::Member;
        }
        if has_cluster_id {
            // Either it is a former member or this server is lagging. The connection is accepted, and Raft decides
            // whether to ignore its messages.
            return PeerStatus::NotMember { index: state.applied_index().0 };
        }
        let member = membership.slot_of(server).and_then(|slot| membership.members.get(&slot));
        match member.and_then(|member| member.node) {
            Some(node) => PeerStatus::Replaceable { node_id: node.0 },
            // This is the server's first disk, so the leader adds the node.
            None => PeerStatus::Unknown,
        }
    }
}

/// Whether the leader may admit the uninitialized `server`, given its announcement.
///
/// A take-over assigns a node to every voter. A voter without a node was added to a cluster that was bootstrapped from
/// other data, so joining would discard any ZooKeeper data that the voter has. A restored backup is discarded only for a
/// cluster that the server has never joined: any other is the one that the restore was meant to replace.
pub fn may_join(server: ServerId, introduction: &str, state: &State) -> bool {
    let membership = state.membership();
    let member = membership.slot_of(server).and_then(|slot| membership.members.get(&slot));
    if prior_data::restored_zxid(introduction).is_some() {
        // A voter is a learner until it has caught up, and may restart before it has joined.
        let has_joined =
            |it: &Member| it.node.is_some_and(|node| !it.spec.votes() || membership.voters.contains(&node));
        return !member.is_some_and(has_joined);
    }
    !(prior_data::has_zookeeper_data(introduction)
        && member.is_some_and(|member| member.node.is_none() && member.spec.votes()))
}

/// Whether an uninitialized server could serve before it is a member: it has never had data, and announces an address to dial.
pub fn may_be_prospective(introduction: &str) -> bool {
    own_line(introduction).is_some_and(|line| !line.has_wildcard())
        && !prior_data::has_lost(introduction)
        && !prior_data::has_zookeeper_data(introduction)
}

/// Formats the voters' `server.N` lines, which uninitialized servers compare, followed by this server's own line.
pub fn members_text(servers: &BTreeMap<ServerId, ServerSpec>, own: &ServerSpec) -> String {
    lines_text(VOTER_PREFIX, servers, own)
}

/// Returns a server's initial announcement, before it has received any from other servers.
pub fn announcement(
    servers: &BTreeMap<ServerId, ServerSpec>,
    server: ServerId,
    prior_data: &PriorData,
) -> String {
    let own = &servers[&server];
    match prior_data.item() {
        None => members_text(servers, own),
        Some(item) => format!("{},{item}", lines_text(VOTER_WITH_DATA_PREFIX, servers, own)),
    }
}

fn lines_text(voter: &str, servers: &BTreeMap<ServerId, ServerSpec>, own: &ServerSpec) -> String {
    let voters = servers.iter().filter(|(_, spec)| spec.votes());
    let lines = voters.map(|(server, spec)| format!("{voter}{server}={spec}"));
    lines.chain([format!("{OWN_LINE_PREFIX}{own}")]).collect::<Vec<_>>().join(",")
}

/// Parses the sender's own line from an announcement.
pub fn own_line(text: &str) -> Option<ServerSpec> {
    line_item(text, OWN_LINE_PREFIX)
}

fn line_item(text: &str, prefix: &str) -> Option<ServerSpec> {
    ServerSpec::parse(text.split(',').find_map(|item| item.strip_prefix(prefix))?)
}

/// Returns the announcement of the initialized server `own`.
pub fn introduction_text(book: &AddressBook, own: ServerId) -> String {
    let members = book.membership();
    let member = members.slot_of(own).and_then(|slot| members.members.get(&slot));
    let Deployment { id, since } = members.deployment;
    let items = [
        Some(members_text(book.table(), book.announced_line())),
        Some(format!("{VERSION_PREFIX}{:x}", members.version.0)),
        member
            .and_then(|it| it.node)
            .is_some_and(|node| members.voters.contains(&node))
            .then(|| VOTES_ITEM.to_owned()),
        (id != 0).then(|| format!("{DEPLOYMENT_PREFIX}{id:x}:{:x}", since.0)),
        member.map(|it| format!("{STORED_LINE_PREFIX}{}", it.spec)),
        Some(format!("{BOOT_PREFIX}{}", book.boot())),
        book.is_at_home().then(|| AT_HOME_ITEM.to_owned()),
    ];
    Vec::from_iter(items.into_iter().flatten()).join(",")
}

/// Parses the announcement of a server. `last_entry` is the end of its log at its start.
pub fn introduction(
    (server, node): (ServerId, NodeId),
    incarnation: u64,
    last_entry: (LogIndex, Term),
    text: &str,
) -> Introduction {
    let has = |item| text.split(',').any(|it| it == item);
    let value = |prefix| text.split(',').find_map(|item| item.strip_prefix(prefix));
    let deployment = value(DEPLOYMENT_PREFIX).and_then(|value| {
        let (id, since) = value.split_once(':')?;
        let [id, since] = [id, since].map(|number| u64::from_str_radix(number, 16).ok());
        Some(Deployment { id: id?, since: LogIndex(since?) })
    });
    Introduction {
        server,
        node,
        incarnation,
        lines: announced_lines(server, text),
        claim: zxid_item(text, VERSION_PREFIX)
            .map(|version| MembershipClaim { version, is_voter: has(VOTES_ITEM) }),
        deployment: deployment.unwrap_or_default(),
        // Release 0.7.0 announces its stored line as its own while it is at home.
        stored_line: line_item(text, STORED_LINE_PREFIX)
            .or_else(|| own_line(text).filter(|_| has(AT_HOME_ITEM))),
        boot: value(BOOT_PREFIX).and_then(|boot| boot.parse().ok()),
        last_entry,
        is_at_home: has(AT_HOME_ITEM),
        is_listed: has(LISTED_ITEM),
    }
}

fn zxid_item(text: &str, prefix: &str) -> Option<Zxid> {
    i64::from_str_radix(text.split(',').find_map(|item| item.strip_prefix(prefix))?, 16).ok().map(Zxid)
}

/// Parses the voters of an announcement, and the line of its sender.
fn announced_lines(sender: ServerId, text: &str) -> ServerLines {
    parse_voters(text).into_iter().chain(own_line(text).map(|line| (sender, line))).collect()
}

fn parse_voters(text: &str) -> BTreeMap<ServerId, ServerSpec> {
    text.split(',')
        .filter_map(|line| {
            parse_line(line, VOTER_PREFIX).or_else(|| parse_line(line, VOTER_WITH_DATA_PREFIX))
        })
        .collect()
}

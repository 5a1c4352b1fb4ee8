//! The rule that decides whether a server may contact others, vote and serve (decision 28).
//!
//! A copy of a server has its ids, its data and its secret. So the rule reads only the server's file, its stored state, and what
//! was found at the addresses of its peers. It reads no clock. The rows are those of the table in the decision.

use std::collections::BTreeMap;

use ostler_tree::{Deployment, Membership, ServerLines, State, has_address};
use ostler_types::member::ServerSpec;
use ostler_types::{NodeId, ServerId, Zxid};

/// The remedy for a server whose data is not wanted.
pub const DISCARD: &str =
    "stop Ostler, move the directory `ostler` out of dataDir and dataLogDir, and start it again";

/// The location of a process, relative to the address of the server that it claims to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// It has answered at the server's address, or offers connections from there while no process answers.
    Listed,
    /// It offers connections from another address while no process answers at the server's.
    Elsewhere,
}

/// A peer's statement about the membership that it has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MembershipClaim {
    pub version: Zxid,
    pub is_voter: bool,
}

/// Evidence that a cluster without a majority of its own is not the only one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// A listed voter belongs to another cluster, or has a copy of this server's data.
    OtherCluster,
    /// A server of this cluster has a membership that this server, the only voter by its own data, has never decided.
    NewerMembership,
    /// The same at a listed address, but one of the two may be a copy, to which a wrong line leads.
    OtherDeployment,
}

pub type Conflicts = BTreeMap<ServerId, Conflict>;

/// Whether two lines have a quorum address in common.
pub fn share_address(a: &ServerSpec, b: &ServerSpec) -> bool {
    a.addresses.iter().any(|it| has_quorum_address(b, &it.host, it.quorum_port))
}

pub(crate) fn has_quorum_address(line: &ServerSpec, host: &str, port: u16) -> bool {
    line.addresses.iter().any(|it| it.quorum_port == port && it.host.eq_ignore_ascii_case(host))
}

/// Row 2: whether a peer with the lines `theirs` belongs to an ensemble that shares only the address of `dialed` with this one.
pub fn is_stranger(dialed: ServerId, mut theirs: ServerLines, ours: &ServerLines) -> bool {
    theirs.retain(|&server, line| server != dialed && has_address(line));
    let (same, moved) = compare(&theirs, ours);
    // A new server may list only itself and one member.
    same.is_empty() && (!moved.is_empty() || theirs.len() > 1)
}

/// Row 4: whether to read the messages of a process as those of the server that it claims to be.
pub fn admits(location: Location, may_be_elsewhere: bool) -> bool {
    location == Location::Listed || may_be_elsewhere
}

/// A server that was the only voter when it started.
#[derive(Clone, Copy, Debug)]
pub struct SoleVoter {
    node: NodeId,
    /// The version of its membership, unless it had adopted the lines of other servers.
    alone_at: Option<Zxid>,
}

impl SoleVoter {
    pub fn new(node: NodeId, state: &State) -> SoleVoter {
        let members = state.membership();
        let version = members.relocated_from.unwrap_or_else(|| version_of(state));
        SoleVoter { node, alone_at: (members.members.len() <= 1).then_some(version) }
    }

    /// Row 6: whether the claim of the node `peer` shows that this server's data is an old copy.
    pub fn is_outdated(
        &self,
        state: &State,
        (server, peer): (ServerId, NodeId),
        (claim, deployment): (MembershipClaim, Deployment),
    ) -> bool {
        let members = state.membership();
        // The version of a relocation must not hide a voter's membership. A learner may have the version of an earlier relocation.
        let before = members.relocated_from.filter(|_| claim.is_voter && deployment != members.deployment);
        // An old copy that adopts its lines again can pass the version that the original got for the same step.
        let is_expanding =
            members.members.len() > 1 && members.pending.is_none() && members.voters_short_of_majority() > 0;
        // A server that has missed its removal still claims a vote, but with an earlier version.
        let has_joined_since = claim.is_voter && self.alone_at.is_none_or(|version| claim.version > version);
        members.voters.iter().all(|&voter| voter == self.node)
            && !members.learners.contains(&peer)
            && (claim.version > before.unwrap_or_else(|| version_of(state))
                || has_joined_since && is_expanding && members.lines().contains_key(&server))
    }
}

/// A server that has become standalone has no membership, unlike the servers that it has removed.
fn version_of(state: &State) -> Zxid {
    let members = state.membership();
    if members.members.is_empty() { state.last_zxid() } else { members.version }
}

/// Rows 6 and 7: whether a conflict keeps the servers of a cluster with these members from serving. A disk belongs to one cluster,
/// so a majority of the listed voters is proof against any other. `listed` is the other server's line in the file.
pub fn yields_to(conflict: Conflict, members: &Membership, listed: Option<&ServerSpec>) -> bool {
    match conflict {
        Conflict::NewerMembership => members.voters.len() <= 1,
        Conflict::OtherDeployment => listed.is_some() && members.voters.len() <= 1,
        Conflict::OtherCluster => {
            listed.is_some_and(ServerSpec::votes)
                && (members.members.len() <= 1 || members.voters_short_of_majority() > 0)
        }
    }
}

/// Returns the servers that both lists have at the same address, and those that they have at different ones.
pub(crate) fn compare(a: &ServerLines, b: &ServerLines) -> (Vec<ServerId>, Vec<ServerId>) {
    let is_comparable = |server: &ServerId| [a, b].iter().all(|it| it.get(server).is_some_and(has_address));
    a.keys().copied().filter(is_comparable).partition(|server| share_address(&a[server], &b[server]))
}

#[cfg(test)]
mod tests {
    use ostler_tree::Member;

    use super::*;

    /// One host for each server from 1 on, or `-` for no line.
    fn lines(hosts: &str) -> ServerLines {
        let listed = (1..=u8::MAX).zip(hosts.split(' ')).filter(|&(_, host)| host != "-");
        listed.map(|(id, host)| (id.into(), ServerSpec::parse(&format!("{host}:1:2")).unwrap())).collect()
    }

    #[test]
    fn ensembles_that_share_only_the_dialed_address_are_strangers() {
        let is_stranger = |theirs| is_stranger(3.into(), lines(theirs), &lines("a b c"));
        assert_eq!(["x y c", "x - c", "- - c d e"].map(is_stranger), [true; 3]);
        assert_eq!(["a y c", "0.0.0.0 - c", "- - c d", "-"].map(is_stranger), [false; 4]);
    }

    #[test]
    fn a_sole_voter_is_outdated_by_a_later_membership_but_not_by_a_removed_server() {
        // For an earlier, the same and a later version.
        for (hosts, voters, expected) in [
            ("a", 1, [false, false, true]),
            ("a b", 1, [false, false, true]),
            ("a b c", 1, [true; 3]),
            ("a b c", 2, [false; 3]),
        ] {
            let member =
                |(node, (id, spec))| (id, Member { node: (node <= voters).then_some(NodeId(node)), spec });
            let members = (1..).zip(lines(hosts)).map(member).collect();
            let state = State::bootstrapped(7, members, (1..=voters).map(NodeId).collect(), 1);
            let members = state.membership();
            let claims = [-1, 0, 1]
                .map(|by| MembershipClaim { version: Zxid(members.version.0 + by), is_voter: true });
            let judge = |own: SoleVoter| {
                claims
                    .map(|claim| own.is_outdated(&state, (3.into(), NodeId(3)), (claim, members.deployment)))
            };
            assert_eq!(judge(SoleVoter::new(NodeId(1), &state)), expected, "{hosts}");
            assert!(!judge(SoleVoter { node: NodeId(1), alone_at: Some(claims[0].version) })[0], "{hosts}");
        }
    }
}

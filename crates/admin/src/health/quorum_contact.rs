//! Explains from its links to the other voters why a running server has no quorum.

use ostler_diagnosis::health::reason::Reason;
use ostler_engine::Presence;
use ostler_types::quorum::Quorum;

use crate::handle::ServerHandle;

/// The voters to which this server has no link, or a silent one, if there is no quorum without them.
pub(crate) struct MissingVoters {
    ids: Vec<i64>,
    voters: usize,
    /// Set if this server reaches one of them, which cannot connect in return.
    is_one_way: bool,
}

impl MissingVoters {
    pub(crate) fn of(server: &ServerHandle) -> Option<MissingVoters> {
        let (peers, view) = (server.peers()?, server.metrics.service());
        let (mut connected, one_way) = (peers.connected(), peers.one_way());
        connected.retain(|id| !one_way.contains(id));
        // A partition or a frozen process leaves the connections open.
        connected
            .retain(|&id| !view.members.iter().any(|it| it.server == id && it.presence == Presence::Silent));
        let membership = server.state.membership();
        let members = membership.by_id(&membership.members);
        let mut voters: Vec<_> =
            members.into_iter().filter(|(_, member)| member.spec.votes()).map(|(id, _)| id.get()).collect();
        if voters.is_empty() {
            // A server that has just joined has not received the membership.
            voters.extend(one_way.iter().map(|peer| peer.get()));
        }
        let missing = MissingVoters::among(&voters, |id| {
            id == server.server_id() || connected.iter().any(|peer| peer.get() == id)
        })?;
        let is_one_way = one_way.iter().any(|peer| missing.ids.contains(&peer.get()));
        Some(MissingVoters { is_one_way, ..missing })
    }

    pub(crate) fn among(voters: &[i64], is_reachable: impl Fn(i64) -> bool) -> Option<MissingVoters> {
        let ids: Vec<i64> = voters.iter().copied().filter(|&id| !is_reachable(id)).collect();
        let is_cut_off = !ids.is_empty() && !Quorum::of(voters.len()).is_met_without(ids.len());
        is_cut_off.then_some(MissingVoters { ids, voters: voters.len(), is_one_way: false })
    }

    pub(crate) fn reason(&self) -> Reason {
        if !self.is_one_way {
            return Reason::no_quorum(&self.ids);
        }
        Reason::new(
            "it has no quorum because other servers cannot connect to it",
            "check that it listens on the address in its server.N line and that no firewall blocks it, and see its log",
        )
    }

    /// Like [`reason`](Self::reason), but names no servers.
    pub(crate) fn anonymous_reason(&self) -> String {
        if self.is_one_way {
            return self.reason().to_string();
        }
        format!(
            "it has no quorum and cannot reach {} of the {} voting servers; start those that are stopped, or check the network",
            self.ids.len(),
            self.voters
        )
    }
}

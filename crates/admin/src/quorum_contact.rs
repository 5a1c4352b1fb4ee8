//! Explains from its links to the other voters why a running server has no quorum.

use ostler_diagnosis::health::no_quorum;
use ostler_engine::Presence;

use crate::handle::ServerHandle;

/// The voters to which this server has no link, or a silent one, if there is no quorum without them.
pub(crate) struct MissingVoters {
    ids: Vec<i64>,
    voters: usize,
}

impl MissingVoters {
    pub(crate) fn of(server: &ServerHandle) -> Option<MissingVoters> {
        let (mut connected, view) = (server.peers()?.connected(), server.metrics.service());
        // A partition or a frozen process leaves the connections open.
        connected
            .retain(|&id| !view.members.iter().any(|it| it.server == id && it.presence == Presence::Silent));
        let membership = server.state.membership();
        let members = membership.by_id(&membership.members);
        let voters: Vec<_> =
            members.into_iter().filter(|(_, member)| member.spec.votes()).map(|(id, _)| id.get()).collect();
        MissingVoters::among(&voters, |id| {
            id == server.server_id() || connected.iter().any(|peer| peer.get() == id)
        })
    }

    pub(crate) fn among(voters: &[i64], is_reachable: impl Fn(i64) -> bool) -> Option<MissingVoters> {
        let ids: Vec<i64> = voters.iter().copied().filter(|&id| !is_reachable(id)).collect();
        let is_cut_off = !ids.is_empty() && (voters.len() - ids.len()) * 2 <= voters.len();
        is_cut_off.then_some(MissingVoters { ids, voters: voters.len() })
    }

    /// Returns the cause and the remedy.
    pub(crate) fn reason(&self) -> String {
        no_quorum(&self.ids)
    }

    /// Like [`reason`](Self::reason), but names no servers.
    pub(crate) fn anonymous_reason(&self) -> String {
        format!(
            "it has no quorum and cannot reach {} of the {} voting servers; start those that are stopped, or check the network",
            self.ids.len(),
            self.voters
        )
    }
}

//! The edited `server.N` lines with which servers have been restarted (decision 23).
//!
//! Invariant: only the current announcements of voters count.

use ostler_tree::{Membership, ServerLines};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId};

use super::announcements::Announcements;

/// Interval between two attempts of the leader.
const ATTEMPT_INTERVAL_MS: Millis = Millis(500);

#[derive(Debug, Default)]
pub(super) struct EditedLines {
    /// The lines of each node, including this one.
    announced: Announcements<NodeId, ServerLines>,
    next_attempt: MonoTime,
}

impl EditedLines {
    pub(super) fn record(&mut self, node: NodeId, lines: ServerLines, now: MonoTime) {
        self.announced.record(node, lines, now);
    }

    /// Handles a new link, whose node may have been restarted with other lines.
    pub(super) fn linked(&mut self, node: NodeId) {
        self.announced.remove(node);
    }

    /// Whether another voter announces these lines of the server `own` as its edit.
    pub(super) fn is_shared(
        &self,
        own: ServerId,
        lines: &ServerLines,
        members: &Membership,
        now: MonoTime,
    ) -> bool {
        self.of_voters(members, now).any(|other| other.0 != own && members.shares_edit((own, lines), other))
    }

    /// Returns the lines on which a majority agrees, at most once in each interval.
    pub(super) fn poll_agreed(&mut self, members: &Membership, now: MonoTime) -> Option<ServerLines> {
        if self.announced.is_empty() || now < self.next_attempt {
            return None;
        }
        self.next_attempt = now + ATTEMPT_INTERVAL_MS;
        members.agreed_lines(&self.of_voters(members, now).collect())
    }

    fn of_voters(
        &self,
        members: &Membership,
        now: MonoTime,
    ) -> impl Iterator<Item = (ServerId, &ServerLines)> {
        let voters = self.announced.iter(now).filter(|&(node, _)| members.voters.contains(&node));
        voters.filter_map(|(node, lines)| Some((members.id_of(members.server_of(node)?), lines)))
    }
}

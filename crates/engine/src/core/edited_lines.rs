//! Changes the members when a majority of the voters has been restarted with the same edited `server.N` lines (decision 23).

use std::collections::BTreeMap;

use ostler_tree::{Command, Membership, ServerLines, Settings};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId};

use super::Core;
use super::reconfiguration::ANNOUNCEMENT_TTL_MS;
use crate::peer::{LINES_VERSION, PeerFrame};

/// Interval between two attempts of the leader.
const ATTEMPT_INTERVAL_MS: Millis = Millis(500);

#[derive(Debug, Default)]
pub(super) struct EditedLines {
    /// The last announcement of each node, including this one.
    announced: BTreeMap<NodeId, (ServerLines, MonoTime)>,
    next_attempt: MonoTime,
}

impl EditedLines {
    pub(super) fn record(&mut self, node: NodeId, lines: ServerLines, now: MonoTime) {
        self.announced.retain(|_, (_, at)| now.since(*at) < ANNOUNCEMENT_TTL_MS);
        self.announced.insert(node, (lines, now));
    }

    /// Returns the current announcements of the voters.
    fn of_voters<'e>(
        &'e self,
        members: &'e Membership,
        now: MonoTime,
    ) -> impl Iterator<Item = (ServerId, &'e ServerLines)> {
        self.announced.iter().filter_map(move |(&node, (lines, at))| {
            let counts = now.since(*at) < ANNOUNCEMENT_TTL_MS && members.voters.contains(&node);
            Some((members.id_of(members.server_of(node).filter(|_| counts)?), lines))
        })
    }

    /// The node may have been restarted with other lines.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.announced.remove(&node);
    }
}

impl Core {
    /// Announces that this server was restarted with edited lines. The announcement expires, so repeat it until the
    /// membership has them.
    pub fn announce_edited_lines(&mut self, lines: &ServerLines, now: MonoTime) {
        self.edited_lines.record(self.replicator.node_id(), lines.clone(), now);
        self.broadcast(LINES_VERSION, &PeerFrame::EditedLines(lines.clone()));
    }

    /// Whether another voter announces these lines of the server `own` as its edit, and the membership has not followed. The lines
    /// then count although they were not edited here: the edit may undo one that never reached this server.
    pub fn is_edit_of_another_voter(&self, own: ServerId, lines: &ServerLines, now: MonoTime) -> bool {
        let state = self.replica.state().read();
        let members = state.membership();
        let mut edited = self.edited_lines.of_voters(members, now);
        edited.any(|other| other.0 != own && members.shares_edit((own, lines), other))
    }

    /// Proposes the change to the lines of a majority, if it can succeed. No change may be pending.
    pub(super) fn follow_edited_lines(&mut self, now: MonoTime) {
        let shared = self.replica.state().clone();
        let state = shared.read();
        let members = state.membership();
        let corrected = self.corrected_lines(members);
        let is_enabled = corrected.is_some() || !state.settings().reconfig_enabled;
        if let Some(lines) = corrected {
            self.edited_lines.record(self.replicator.node_id(), lines, now);
        }
        if self.edited_lines.announced.is_empty() || now < self.edited_lines.next_attempt {
            return;
        }
        self.edited_lines.next_attempt = now + ATTEMPT_INTERVAL_MS;
        let Some(lines) = members.agreed_lines(&self.edited_lines.of_voters(members, now).collect()) else {
            return;
        };
        let voters = || lines.iter().filter(|(_, line)| line.votes());
        let reachable = voters().filter(|&(&server, _)| self.is_reachable(members, server, now)).count();
        // A server of an earlier release that is down now is refused when it returns.
        let is_understood = self.links.values().all(|link| !link.up || link.version >= LINES_VERSION);
        if !is_understood || !is_enabled {
            return;
        }
        if reachable <= voters().count() / 2 {
            // New servers contact only the servers in their lines, so a leader that is about to leave cannot see them.
            let own = members.server_of(self.replicator.node_id()).map(|slot| members.id_of(slot));
            drop(state);
            if own.is_some_and(|own| !lines.contains_key(&own)) {
                self.transfer_to_listed(&lines, now);
            }
            return;
        }
        if state.settings().feature_level < Settings::EDITED_LINES {
            let settings = Settings { feature_level: Settings::EDITED_LINES, ..self.settings.replicated };
            self.own_command(&Command::Configure(settings));
        }
        self.own_command(&Command::FollowLines { version: members.version, lines });
    }
}

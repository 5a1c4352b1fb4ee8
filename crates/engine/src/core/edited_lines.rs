//! Changes the members when a majority of the voters has been restarted with the same edited `server.N` lines (decision 23).

use std::collections::BTreeMap;

use ostler_tree::{Command, ServerLines, Settings};
use ostler_types::NodeId;
use ostler_types::time::{Millis, MonoTime};

use super::Core;
use super::leadership::ANNOUNCEMENT_TTL_MS;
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

    /// Proposes the change to the lines of a majority, if it can succeed. No change may be pending.
    pub(super) fn follow_edited_lines(&mut self, now: MonoTime) {
        if self.edited_lines.announced.is_empty() || now < self.edited_lines.next_attempt {
            return;
        }
        self.edited_lines.next_attempt = now + ATTEMPT_INTERVAL_MS;
        let shared = self.replica.state().clone();
        let state = shared.read();
        let members = state.membership();
        let edited = self.edited_lines.announced.iter().filter_map(|(&node, (lines, at))| {
            let counts = now.since(*at) < ANNOUNCEMENT_TTL_MS && members.voters.contains(&node);
            Some((members.id_of(members.server_of(node).filter(|_| counts)?), lines))
        });
        let Some(lines) = members.agreed_lines(&edited.collect()) else { return };
        let voters = || lines.iter().filter(|(_, line)| line.votes());
        let reachable = voters().filter(|&(&server, _)| self.is_reachable(members, server, now)).count();
        // A server of an earlier release that is down now is refused when it returns.
        let is_understood = self.links.values().all(|link| !link.up || link.version >= LINES_VERSION);
        if reachable <= voters().count() / 2 || !is_understood || state.settings().reconfig_enabled {
            return;
        }
        if state.settings().feature_level < Settings::EDITED_LINES {
            let settings = Settings { feature_level: Settings::EDITED_LINES, ..self.settings.replicated };
            self.own_command(&Command::Configure(settings));
        }
        self.own_command(&Command::FollowLines { version: members.version, lines });
    }
}

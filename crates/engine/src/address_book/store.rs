//! The leader's view of the tables: the lines that it must store, and the servers that are ready for a pending change.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ostler_tree::{ServerLines, has_address, is_moved, placeholder};
use ostler_types::member::ServerSpec;
use ostler_types::quorum::Quorum;
use ostler_types::{NodeId, ServerId};

use super::{AddressBook, QuorumAddress, TableReport};
use crate::identity::share_address;

/// The difference between the membership and the addresses in use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Correction {
    /// The lines that must be replaced.
    pub(crate) lines: ServerLines,
    /// The id that the deployment keeps. `None` if a majority has moved, so that this may be a copy.
    pub(crate) deployment: Option<u64>,
    /// Whether the pending change has a line that no table lists.
    pub(crate) has_unlisted_change: bool,
    /// Whether members are linked, but none has reported the line at which it has found this server.
    pub(crate) awaits_own_line: bool,
}

/// The tables of the leader and of the members that are linked with it.
struct Tables<'a>(BTreeMap<ServerId, Cow<'a, TableReport>>);

impl Tables<'_> {
    fn lines(&self, server: ServerId) -> impl Iterator<Item = &ServerSpec> {
        self.0.values().filter_map(move |table| table.lines.get(&server))
    }

    fn list(&self, server: ServerId, line: &ServerSpec) -> bool {
        self.lines(server).any(|listed| is_same(listed, line))
    }

    /// Returns the lines at which other servers are linked with this one.
    fn in_use(&self, server: ServerId) -> impl Iterator<Item = &ServerSpec> {
        let linked = self.0.values().filter(move |table| table.linked.contains(&server));
        linked.filter_map(move |table| table.lines.get(&server))
    }

    fn own_line(&self, server: ServerId) -> Option<&ServerSpec> {
        self.0.get(&server)?.lines.get(&server)
    }
}

impl AddressBook {
    /// Compares the membership with the tables. Returns `None` unless a majority of the voters is linked.
    pub(crate) fn correction(&self) -> Option<Correction> {
        let (stored, tables) = (&self.stored, self.tables());
        if !Quorum::holds(&stored.voters, |server| tables.0.contains_key(server)) {
            return None;
        }
        let changed = |lines: &mut dyn Iterator<Item = (ServerId, ServerSpec)>| -> ServerLines {
            lines.filter(|(server, line)| *line != stored.lines[server]).collect()
        };
        let mut lines =
            changed(&mut stored.lines.keys().filter_map(|&it| Some((it, self.correct(it, &tables)?))));
        let has_moved = |server: &ServerId| {
            let both = lines.get(server).zip(stored.lines.get(server));
            both.is_some_and(|(line, stored)| !stored.has_wildcard() && !share_address(line, stored))
        };
        // A sole voter serves before its first link shows that it is a clone.
        let relocates =
            Quorum::holds(&stored.voters, has_moved) && (!self.has_followed() || stored.voters.len() == 1);
        if relocates {
            // A line that no link confirms may be a typing error that names the original.
            let is_unconfirmed = |&(&server, line): &(&ServerId, &ServerSpec)| {
                !tables.0.contains_key(&server)
                    || !lines.contains_key(&server) && !tables.in_use(server).any(|it| is_same(it, line))
            };
            let unconfirmed = stored.lines.iter().filter(is_unconfirmed);
            let placeholders =
                changed(&mut unconfirmed.map(|(&server, line)| (server, placeholder(server, line.role))));
            lines.extend(placeholders);
        }
        let kept = Some(stored.deployment().id).filter(|&id| id != 0).unwrap_or(self.first_deployment);
        let is_unlisted = |(&server, line): (&ServerId, &ServerSpec)| {
            stored.lines.get(&server) != Some(line) && has_address(line) && !tables.list(server, line)
        };
        let has_unlisted_change = stored.pending.iter().any(is_unlisted);
        let awaits_own_line = tables.0.len() > 1 && tables.in_use(self.own).next().is_none();
        Some(Correction {
            lines,
            deployment: (!relocates).then_some(kept),
            has_unlisted_change,
            awaits_own_line,
        })
    }

    /// Returns the line that must replace the stored one of a member.
    fn correct(&self, server: ServerId, tables: &Tables<'_>) -> Option<ServerSpec> {
        let stored = &self.stored.lines[&server];
        let is_stored = |line: &ServerSpec| self.stored.lines_of(server).any(|it| is_same(it, line));
        let Some(own_line) = tables.own_line(server) else {
            // The servers that follow would undo an edit with the old line, and nothing confirms the new one yet.
            let mut listed = tables.lines(server).peekable();
            let is_edited = has_address(stored) && listed.peek().is_some() && !listed.any(is_stored);
            return is_edited.then(|| placeholder(server, stored.role));
        };
        let is_sole_voter = self.stored.voters.iter().eq([&server]);
        let in_use = if server != self.own {
            self.table.get(server).filter(|_| self.is_linked_at_line(server))?
        } else if let Some(line) = tables.in_use(server).next() {
            line
        } else if is_sole_voter && !self.has_followed() {
            // Later, its stored line is one that a link has shown, and the loss of that link is no move.
            own_line
        } else {
            return None;
        };
        // An own line may be a listen address, or that of a clone's original. It only shows that the member has changed its ports.
        let has_new_ports = !is_sole_voter
            && is_stored(own_line)
            && QuorumAddress::all(in_use).any(|it| it.has_host_of(own_line));
        let is_confirmed = has_new_ports || tables.in_use(server).chain([in_use]).any(is_stored);
        // A line may omit the client address, so only both ends together add or remove one.
        let has_new_client = own_line.client == in_use.client
            && self.stored.lines_of(server).all(|line| line.client.is_some() != own_line.client.is_some());
        if is_confirmed && !has_new_client && (has_address(stored) || !has_address(in_use)) {
            return None;
        }
        let client = in_use.client.clone().or_else(|| own_line.client.clone());
        Some(ServerSpec { addresses: in_use.addresses.clone(), role: stored.role, client })
    }

    fn tables(&self) -> Tables<'_> {
        let linked = self.linked().filter(|&server| self.stored.has(server));
        let tables = linked.map(|server| (server, self.table_of(server)));
        Tables(tables.chain([(self.own, Cow::Owned(self.report()))]).collect())
    }

    /// A server of release 0.7.0 reports no table. It dials the stored addresses if it trusts them, and otherwise its file.
    fn table_of(&self, server: ServerId) -> Cow<'_, TableReport> {
        self.links.report(server).map(Cow::Borrowed).unwrap_or_else(|| {
            let mut lines: ServerLines =
                self.links.lines_of(server).map(|(&id, it)| (id, it.clone())).collect();
            let mut linked = [self.own].into();
            if self.links.call(server).is_some_and(|call| call.is_at_home) {
                let stored = self.stored.newest_lines().filter(|(_, line)| has_address(line));
                lines.extend(stored.map(|(id, line)| (id, line.clone())));
                linked = lines.keys().copied().filter(|&id| id != server).collect();
            }
            Cow::Owned(TableReport { lines, linked, rewritten: self.stored.begun().unwrap_or_default() })
        })
    }

    /// Returns a member that is not linked with this server, and the voters that are linked with it and with all that this server is.
    /// It may have missed the beginning or the end of this server's move, and only a leader that it is linked with can tell it.
    pub(crate) fn unreached_member(&self) -> Option<(ServerId, Vec<NodeId>)> {
        let is_unreached = |server: &&ServerId| {
            **server != self.own
                && !self.linked().any(|it| it == **server)
                && !self.handed_over.contains(server)
        };
        self.stored.lines.keys().filter(is_unreached).find_map(|&member| {
            let reaches_all = |voter: &ServerId| {
                let mut wanted = self
                    .reported
                    .linked
                    .iter()
                    .filter(|it| *it != voter && self.stored.has(**it))
                    .chain([&member]);
                self.links.report(*voter).is_some_and(|report| wanted.all(|it| report.linked.contains(it)))
            };
            let voters = self.reported.linked.intersection(&self.stored.voters).copied().filter(reaches_all);
            let nodes = Vec::from_iter(voters.filter_map(|voter| self.links.node(voter)));
            (!nodes.is_empty()).then_some((member, nodes))
        })
    }

    /// Records that leadership was handed over for this member, so that it happens only once.
    pub(crate) fn handed_over_for(&mut self, member: ServerId) {
        self.handed_over.insert(member);
    }

    /// Returns the servers that would find those of the pending change after a crash.
    pub(crate) fn rewritten_by(&self) -> Vec<ServerId> {
        let tables = self.tables().0.into_iter();
        tables
            .filter(|(_, table)| Some(table.rewritten) == self.stored.begun())
            .map(|(server, _)| server)
            .collect()
    }

    /// Whether the pending change may end: a majority of its voters answers at its lines, and has them in its files.
    pub(crate) fn may_finish(&self) -> bool {
        let (stored, rewritten) = (&self.stored, self.rewritten_by());
        // A disk that stays on a member's old host must find no majority with outdated files.
        let leaves_majority = |moved| {
            let changes_host =
                |old| !QuorumAddress::all(old).any(|it| it.has_host_of(&stored.pending[&moved]));
            stored.leaves(moved).is_some_and(changes_host)
                && stored.pending_voters().count() > 1
                && Quorum::holds(stored.pending_voters(), |server| {
                    server == moved || !rewritten.contains(&server)
                })
        };
        self.answers_at_pending_lines(|server| rewritten.contains(&server))
            && !stored.pending_voters().any(leaves_majority)
    }

    /// Whether a majority of the pending change's voters `counts`, and stays or is linked at its new line.
    pub(super) fn answers_at_pending_lines(&self, counts: impl Fn(ServerId) -> bool) -> bool {
        let (stored, tables) = (&self.stored, self.tables());
        let answers = |server| {
            stored.leaves(server).is_none()
                || stored.pending_voters().count() == 1
                || tables.in_use(server).any(|line| share_address(line, &stored.pending[&server]))
        };
        Quorum::holds(stored.pending_voters(), |server| counts(server) && answers(server))
    }
}

/// Whether two lines have the same addresses. One may omit the client address.
fn is_same(a: &ServerSpec, b: &ServerSpec) -> bool {
    a.has_wildcard() == b.has_wildcard() && share_address(a, b) && !is_moved(a, b)
}

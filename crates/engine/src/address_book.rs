//! Decides which addresses a server dials, and which callers it dials back (decision 28).
//!
//! A copy of a disk has the addresses of its original in its membership. So the stored addresses count only while they are *trusted*:
//! the server's file agrees with them, or the server has served with them since its file was last changed. Otherwise only the file
//! counts.
//!
//! Invariants:
//! * A server without trust dials only its file, and callers that show that they belong to the same deployment.
//! * A leader without trust stores the addresses of its links before it serves, unless a linked release cannot apply that.

mod handshakes;
mod introduction;
mod links;
mod relocation;
mod stored;
mod targets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ostler_tree::{Membership, ServerLines};
use ostler_types::member::is_everywhere;
use ostler_types::quorum::Quorum;
use ostler_types::{LogIndex, ServerId, Zxid};
use parking_lot::Mutex;

pub use self::handshakes::Objection;
pub use self::introduction::{Introduction, QuorumAddress};
use self::links::Links;
pub(crate) use self::relocation::Verdict;
use self::stored::Stored;
use crate::identity::{Conflict, SoleVoter, share_address};

/// The core and the transport share the book. Lock the state first.
pub type SharedAddressBook = Arc<Mutex<AddressBook>>;
/// The servers to dial, each with its addresses in the order in which they are tried.
pub type Targets = BTreeMap<ServerId, Vec<QuorumAddress>>;

/// The file with which a server has served. It is kept with the data, so that an outdated file works after a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptedLines {
    pub lines: ServerLines,
    /// The last relocation at that time. A membership from before it may be that of another deployment.
    pub since: LogIndex,
}

/// The addresses that a caller has announced for itself.
#[derive(Debug)]
struct Announcement {
    addresses: Vec<QuorumAddress>,
    /// The version of its membership, unless its release states none.
    version: Option<Zxid>,
}

#[derive(Debug)]
pub struct AddressBook {
    own: ServerId,
    has_reconfig: bool,
    /// Whether the files may move a member.
    follows_edits: bool,
    file: ServerLines,
    /// Whether the file still has the lines with which the server started.
    is_unedited: bool,
    /// The last relocation when the stored addresses were confirmed.
    confirmed_since: Option<LogIndex>,
    /// The same, as it is kept with the data.
    recorded_since: Option<LogIndex>,
    stored: Stored,
    links: Links,
    announced: BTreeMap<ServerId, Announcement>,
    /// The servers whose line in the file has been in the trusted membership.
    once_stored: BTreeSet<ServerId>,
    /// Whether the trusted membership has had another server.
    has_had_others: bool,
    targets: Targets,
    is_stale: bool,
    sole_voter: Option<SoleVoter>,
    /// The conflicts that the core has not taken yet.
    conflicts: Vec<(ServerId, Conflict)>,
    has_other_history: bool,
}

impl AddressBook {
    pub fn new(
        own: ServerId,
        file: ServerLines,
        has_reconfig: bool,
        accepted: Option<AcceptedLines>,
    ) -> AddressBook {
        let confirmed_since = accepted.filter(|it| it.lines == file).map(|it| it.since);
        AddressBook {
            own,
            has_reconfig,
            follows_edits: !has_reconfig,
            confirmed_since,
            recorded_since: confirmed_since,
            file,
            is_unedited: true,
            stored: Stored::default(),
            links: Links::default(),
            announced: BTreeMap::new(),
            once_stored: BTreeSet::new(),
            has_had_others: false,
            targets: Targets::new(),
            is_stale: true,
            sole_voter: None,
            conflicts: Vec::new(),
            has_other_history: false,
        }
    }

    /// Records whether the server was the only voter when it started.
    pub fn with_sole_voter(self, sole_voter: Option<SoleVoter>) -> AddressBook {
        AddressBook { sole_voter, ..self }
    }

    /// Keeps edits from moving a member during a migration trial, because a rollback to ZooKeeper needs the members that it had.
    pub fn with_migration_trial(self, is_trial: bool) -> AddressBook {
        AddressBook { follows_edits: self.follows_edits && !is_trial, ..self }
    }

    /// Follows the applied membership.
    pub fn observe(&mut self, membership: &Membership) {
        if self.stored.is_of(membership) {
            return;
        }
        let before = std::mem::replace(&mut self.stored, Stored::of(membership));
        // A removed server is no longer dialed. It learns of its removal when it calls again.
        self.announced.retain(|&server, _| !before.has(server) || self.stored.has(server));
        self.is_stale = true;
    }

    /// Takes the lines of a file that has changed. This server's own line changes only at a restart.
    pub fn edit(&mut self, mut file: ServerLines) {
        file.insert(self.own, self.file[&self.own].clone());
        if file != self.file {
            self.once_stored.retain(|server| file.get(server) == self.file.get(server));
            (self.file, self.is_unedited, self.is_stale) = (file, false, true);
        }
    }

    pub fn file(&self) -> &ServerLines {
        &self.file
    }

    pub fn is_trusted(&self) -> bool {
        self.is_confirmed() || self.stored.agrees_with(self.own, &self.file)
    }

    fn is_confirmed(&self) -> bool {
        !self.stored.lines.is_empty()
            && self.confirmed_since.is_some_and(|since| since <= self.stored.deployment().since)
    }

    /// Trusts the stored addresses from now on, if the file or the links show that they are in use. The membership must be the latest.
    pub fn confirm(&mut self) -> bool {
        if self.is_trusted() || self.is_at_stored_addresses() {
            self.accept();
        }
        self.is_confirmed()
    }

    /// Trusts the stored addresses from now on.
    pub(crate) fn accept(&mut self) {
        let since = Some(self.stored.deployment().since);
        self.is_stale |= std::mem::replace(&mut self.confirmed_since, since) != since;
    }

    /// Takes a new record that must be kept with the data. Lines that were edited since the start may be meant for another host.
    pub fn take_accepted(&mut self) -> Option<AcceptedLines> {
        let since = self.confirmed_since.filter(|_| self.is_unedited && !self.stored.lines.is_empty())?;
        let is_new = self.recorded_since.replace(since) != Some(since);
        is_new.then(|| AcceptedLines { lines: self.file.clone(), since })
    }

    fn is_at_stored_addresses(&self) -> bool {
        let is_there = |server: &ServerId| {
            if *server == self.own {
                return self.is_reached_at_stored_address();
            }
            self.links.dialed(*server).is_some_and(|address| self.stored.may_be_at(*server, address))
        };
        // A sole voter trusts its addresses without a witness.
        let has_trusting_link = self.stored.voters.len() > 1
            && self.links.callers().any(|it| it.is_trusted && it.deployment == self.stored.deployment());
        has_trusting_link || Quorum::holds(&self.stored.voters, is_there)
    }

    /// The own line may be only a listen address, so it counts only without callers. For an only voter, 0.0.0.0 shows nothing.
    fn is_reached_at_stored_address(&self) -> bool {
        let mut addresses = Vec::from_iter(self.links.callers().flat_map(|it| it.addresses_for(self.own)));
        if addresses.is_empty() {
            let listed = QuorumAddress::all(&self.file[&self.own]);
            addresses.extend(listed.filter(|it| !is_everywhere(&it.host) || self.stored.voters.len() > 1));
        }
        addresses.iter().any(|it| is_everywhere(&it.host) || self.stored.may_be_at(self.own, it))
    }

    /// Whether the file alone leads to no majority of the stored voters, and nothing else is dialed.
    pub fn is_isolated(&self) -> bool {
        let is_named = |server: &ServerId| {
            let lines = self.file.get(server).zip(self.stored.lines.get(server));
            lines.is_some_and(|(line, stored)| stored.has_wildcard() || share_address(line, stored))
        };
        self.stored.lines.len() > 1 && !self.is_trusted() && !Quorum::holds(&self.stored.voters, is_named)
    }

    /// Whether the membership may replace the lines in the file. A single server needs the others' lines to find a conflict.
    pub fn may_rewrite_file(&self) -> bool {
        self.is_trusted() && (self.has_had_others || self.file.len() == 1)
    }
}

/// Whether the server `own` trusts these members at once if it starts with this file.
pub fn agrees_with(membership: &Membership, own: ServerId, file: &ServerLines) -> bool {
    Stored::of(membership).agrees_with(own, file)
}

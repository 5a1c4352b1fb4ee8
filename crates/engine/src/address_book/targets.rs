//! Lists the addresses to dial and to listen on.

use std::collections::BTreeSet;

use ostler_tree::{Membership, has_address, is_placeholder};
use ostler_types::ServerId;
use ostler_types::member::{ServerSpec, is_everywhere};

use super::{AddressBook, Announcement, QuorumAddress, Targets};
use crate::identity::share_address;

/// Maximum number of addresses tried for one server.
pub(super) const MAX_ADDRESSES: usize = 8;

impl AddressBook {
    /// Returns the servers to dial, if they or this server's own lines may have changed since the last call.
    pub fn take_targets(&mut self) -> Option<&Targets> {
        if !std::mem::take(&mut self.is_stale) {
            return None;
        }
        let is_trusted = self.is_trusted();
        if is_trusted {
            self.follow_membership();
        }
        let mut servers = BTreeSet::from_iter(self.announced.keys().copied());
        // A single server dials its file too, to find out whether those servers belong to another cluster.
        if is_trusted && self.has_had_others {
            servers.extend(self.stored.servers());
        } else {
            servers.extend(self.file.keys());
        }
        servers.remove(&self.own);
        let targets = servers.into_iter().map(|server| (server, self.addresses(server, is_trusted)));
        self.targets = targets.filter(|(_, addresses)| !addresses.is_empty()).collect();
        Some(&self.targets)
    }

    fn follow_membership(&mut self) {
        let stored = &self.stored;
        self.has_had_others |= stored.servers().any(|server| server != self.own);
        let is_stored = |(server, line): &(&ServerId, &ServerSpec)| {
            stored.lines_of(**server).any(|it| share_address(it, line))
        };
        self.once_stored.extend(self.file.iter().filter(is_stored).map(|(server, _)| *server));
        self.announced.retain(|&server, Announcement { addresses, version }| {
            let is_outdated = version.is_some_and(|version| version <= stored.version());
            !stored.lines_of(server).any(has_address)
                || !is_outdated && !stored.addresses(server).eq(addresses.iter().cloned())
        });
    }

    /// Returns the stored addresses of a server, then the announced ones, its earlier ports, and those in the file.
    fn addresses(&self, server: ServerId, is_trusted: bool) -> Vec<QuorumAddress> {
        let announced = self.announced.get(&server).into_iter().flat_map(|it| it.addresses.iter().cloned());
        let listed = self.file.get(&server).into_iter().filter(|line| !is_placeholder(line));
        let listed = listed.flat_map(QuorumAddress::all);
        let mut all = Vec::from_iter(self.stored.addresses(server).filter(|_| is_trusted));
        if is_trusted {
            // After a reconfig, a copy of the server's disk may start at the host that it has left.
            let is_superseded = self.has_reconfig
                && self.once_stored.contains(&server)
                && self.stored.lines_of(server).any(has_address);
            all.extend(announced);
            let earlier = self.targets.get(&server).into_iter().flatten().filter(|it| it.has_host_of(&all));
            let listed = listed.filter(|it| !is_superseded || it.has_host_of(&all));
            // An old address may have gone to another server.
            let is_taken = |address: &QuorumAddress| {
                self.stored.servers().any(|other| self.stored.addresses(other).any(|it| it == *address))
            };
            let more = Vec::from_iter(earlier.cloned().chain(listed).filter(|it| !is_taken(it)));
            all.extend(more);
        } else {
            all.extend(listed.chain(announced));
        }
        // The address 0.0.0.0 leads to the dialing host.
        all.sort_by_key(|address| is_everywhere(&address.host));
        let mut seen = BTreeSet::new();
        all.retain(|address| seen.insert(address.clone()));
        all.truncate(MAX_ADDRESSES);
        all
    }

    /// Returns the stored lines of this server on which it must listen, the newest first.
    pub fn own_lines(&self) -> Vec<ServerSpec> {
        let stored = self.stored.lines_of(self.own).filter(|line| self.is_trusted() && !is_placeholder(line));
        stored.cloned().collect()
    }

    /// Returns the line that this server announces as its own.
    pub fn announced_line(&self) -> ServerSpec {
        self.own_lines().into_iter().find(has_address).unwrap_or_else(|| self.file[&self.own].clone())
    }

    pub fn membership(&self) -> &Membership {
        &self.stored.membership
    }

    /// Whether the trusted membership has this address for the server. The file completes an address of 0.0.0.0.
    pub fn is_listed(&self, server: ServerId, address: &QuorumAddress) -> bool {
        self.is_trusted() && self.stored.leads_to(server, address, &self.file, ServerSpec::has_wildcard)
    }

    /// Whether the servers' secret may be sent to this address.
    pub fn may_receive_secret(&self, server: ServerId, address: &QuorumAddress) -> bool {
        self.stored.leads_to(server, address, &self.file, |line| !has_address(line) && self.is_trusted())
    }

    /// Returns the addresses of a server in the membership and in the file.
    pub fn known_addresses(&self, server: ServerId) -> Vec<QuorumAddress> {
        let mut lines = Vec::from_iter(self.stored.lines_of(server));
        let listed = self.file.get(&server).filter(|line| !lines.iter().any(|it| share_address(it, line)));
        lines.extend(listed);
        lines.into_iter().filter(|line| has_address(line)).flat_map(QuorumAddress::all).collect()
    }

    /// Whether a server is known to have no vote.
    pub fn is_observer(&self, server: ServerId) -> bool {
        let stored = self.stored.lines_of(server).last().filter(|_| self.is_trusted());
        stored.or(self.file.get(&server)).is_some_and(|line| !line.votes())
    }
}

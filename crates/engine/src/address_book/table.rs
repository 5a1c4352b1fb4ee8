//! The line of each server that this one dials.

use std::collections::BTreeMap;

use ostler_tree::{ServerLines, is_placeholder};
use ostler_types::ServerId;
use ostler_types::member::{ServerSpec, is_everywhere};

use super::QuorumAddress;

/// The addresses at which the transport looks for a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// Those of its line, in the order in which they are tried.
    pub addresses: Vec<QuorumAddress>,
    /// Those that it is about to leave. A link leaves them as soon as one of the others answers.
    pub former: Vec<QuorumAddress>,
}

#[derive(Debug)]
pub(super) struct Table {
    lines: ServerLines,
    /// The addresses that servers keep until they have been found at their lines.
    former: BTreeMap<ServerId, Former>,
}

#[derive(Debug)]
struct Former {
    addresses: Vec<QuorumAddress>,
    /// After an edit, the only process that counts there.
    process: Option<u64>,
}

impl Target {
    pub(super) fn of(line: &ServerSpec) -> Target {
        let mut addresses = Vec::from_iter(QuorumAddress::all(line));
        // The address 0.0.0.0 leads to the dialing host.
        addresses.sort_by_key(|address| is_everywhere(&address.host));
        Target { addresses, former: Vec::new() }
    }

    pub fn all(&self) -> impl Iterator<Item = &QuorumAddress> {
        self.addresses.iter().chain(&self.former)
    }
}

impl Table {
    pub(super) fn new(lines: ServerLines) -> Table {
        Table { lines, former: BTreeMap::new() }
    }

    pub(super) fn lines(&self) -> &ServerLines {
        &self.lines
    }

    pub(super) fn get(&self, server: ServerId) -> Option<&ServerSpec> {
        self.lines.get(&server)
    }

    /// Release 0.7.0 has written placeholders to the files.
    pub(super) fn has(&self, server: ServerId) -> bool {
        self.get(server).is_some_and(|line| !is_placeholder(line))
    }

    pub(super) fn leads_to(&self, server: ServerId, address: &QuorumAddress) -> bool {
        self.get(server).is_some_and(|line| address.is_in(line)) || self.is_former(server, Some(address))
    }

    pub(super) fn is_former(&self, server: ServerId, address: Option<&QuorumAddress>) -> bool {
        self.former.get(&server).zip(address).is_some_and(|(former, it)| former.addresses.contains(it))
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = (ServerId, Target)> {
        self.lines.iter().map(|(&server, line)| {
            let former = self.former.get(&server).map(|it| it.addresses.clone()).unwrap_or_default();
            (server, Target { former, ..Target::of(line) })
        })
    }

    /// Sets an edited line. `linked` is the process that is linked as this server, with the address that was dialed.
    pub(super) fn edit(&mut self, server: ServerId, line: ServerSpec, linked: Option<(u64, &QuorumAddress)>) {
        let linked = linked.filter(|(_, address)| self.leads_to(server, address));
        if self.replace(server, line).is_some() {
            let former =
                linked.map(|(it, address)| Former { addresses: vec![address.clone()], process: Some(it) });
            self.set_former(server, former);
        }
    }

    /// Sets a line of the membership. The earlier ports on the same host stay, because the server may have been down during the change.
    pub(super) fn follow(&mut self, server: ServerId, line: ServerSpec) {
        if let Some(mut addresses) = self.replace(server, line) {
            addresses.extend(self.former.remove(&server).into_iter().flat_map(|it| it.addresses));
            self.set_former(server, Some(Former { addresses, process: None }));
        }
    }

    /// Keeps the line that a server `leaves` in a pending change. Once that has ended, no other host than that of its line stays.
    pub(super) fn set_moving(&mut self, server: ServerId, leaves: Option<&ServerSpec>) {
        let addresses = match (leaves, self.former.get(&server), self.lines.get(&server)) {
            (Some(line), ..) => Vec::from_iter(QuorumAddress::all(line)),
            (None, Some(Former { addresses, process: None }), Some(line)) => {
                addresses.iter().filter(|it| it.has_host_of(line)).cloned().collect()
            }
            _ => return,
        };
        self.set_former(server, Some(Former { addresses, process: None }));
    }

    /// Forgets the former addresses of a server if it has answered at its line.
    pub(super) fn found(&mut self, server: ServerId, address: Option<&QuorumAddress>) {
        if self.get(server).zip(address).is_some_and(|(line, address)| address.is_in(line)) {
            self.former.remove(&server);
        }
    }

    /// Forgets the former address of an edited line if another process has answered there. Returns whether it has.
    pub(super) fn drop_successor(&mut self, server: ServerId, address: &QuorumAddress, process: u64) -> bool {
        let is_other = self.is_former(server, Some(address))
            && self.former[&server].process.is_some_and(|linked| linked != process);
        is_other && self.former.remove(&server).is_some()
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(ServerId) -> bool) {
        self.lines.retain(|&server, _| keeps(server));
        self.former.retain(|&server, _| keeps(server));
    }

    /// Returns the previous addresses if they have changed.
    fn replace(&mut self, server: ServerId, line: ServerSpec) -> Option<Vec<QuorumAddress>> {
        let now = Vec::from_iter(QuorumAddress::all(&line));
        let before = Vec::from_iter(QuorumAddress::all(&self.lines.insert(server, line)?));
        (before != now).then_some(before)
    }

    fn set_former(&mut self, server: ServerId, former: Option<Former>) {
        self.former.remove(&server);
        let Some((mut former, line)) = former.zip(self.lines.get(&server)) else { return };
        former.addresses.retain(|address| !address.is_in(line));
        if !former.addresses.is_empty() {
            self.former.insert(server, former);
        }
    }
}

//! Computes the members that a client's reconfig asks for (semantics, "reconfig").

use std::collections::BTreeMap;

use ostler_types::member::{PeerAddress, ServerSpec};
use ostler_types::{ErrorCode, ServerId, Slot};

use super::{Member, Membership, ServerLines, Slots};

/// A client's reconfig, as sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReconfigRequest<'a> {
    /// `server.N=...` separated by commas.
    pub joining: Option<&'a str>,
    /// Server ids separated by commas; they leave before others join.
    pub leaving: Option<&'a str>,
    /// All members, separated by commas or newlines. If this is given, the other two lists do not count.
    pub new_members: Option<&'a str>,
    /// The version it starts from, -1 for any.
    pub config_version: i64,
    /// Whether server ids outside 1 to 254 are allowed. Older releases refuse them, so a frontend allows them only if
    /// every server can read them.
    pub any_id: bool,
}

impl ReconfigRequest<'_> {
    /// Whether it names a server whose number is not from 1 to 254.
    pub fn names_any_id(&self) -> bool {
        let joining = items(self.joining.unwrap_or_default(), &[',']);
        let all = items(self.new_members.unwrap_or_default(), &[',', '\n', '\r']);
        let number = |line: &str| {
            let name = line.split(['=', ':']).next()?;
            name.rsplit('.').next()?.trim().parse::<i64>().ok()
        };
        joining.chain(all).filter_map(number).any(|id| !(1..=254).contains(&id))
    }
}

impl Membership {
    /// The members after `request` with their slots and known nodes, or ZooKeeper's error. At least `min_voters` must
    /// vote.
    pub(crate) fn target(
        &self,
        request: &ReconfigRequest<'_>,
        min_voters: usize,
    ) -> Result<(Slots, BTreeMap<Slot, Member>), ErrorCode> {
        if self.members.is_empty() {
            return Err(ErrorCode::Unimplemented);
        }
        if self.pending.is_some() {
            return Err(ErrorCode::ReconfigInProgress);
        }
        if request.config_version != -1 && request.config_version != self.version.0 {
            return Err(ErrorCode::BadVersion);
        }
        let any_id = request.any_id || !self.slots.are_plain();
        let specs = match request.new_members {
            Some(list) => all_members(list, any_id)?,
            None => self.changed_members(request, any_id)?,
        };
        if specs.values().filter(|spec| spec.votes()).count() < min_voters {
            return Err(ErrorCode::BadArguments);
        }
        self.place(specs).ok_or(ErrorCode::BadArguments)
    }

    /// Gives the servers of a new membership their slots and known nodes. `None` if the slots run out.
    pub(crate) fn place(&self, specs: ServerLines) -> Option<(Slots, BTreeMap<Slot, Member>)> {
        let mut slots = self.slots.clone();
        // A server that leaves keeps its slot until the change is done.
        let assigned = slots.assign(specs, |slot| self.members.contains_key(&slot))?;
        let node = |slot: Slot| self.members.get(&slot).and_then(|member| member.node);
        let members = assigned.into_iter().map(|(slot, spec)| (slot, Member { node: node(slot), spec }));
        Some((slots, members.collect()))
    }

    fn changed_members(
        &self,
        request: &ReconfigRequest<'_>,
        any_id: bool,
    ) -> Result<BTreeMap<ServerId, ServerSpec>, ErrorCode> {
        let mut specs = self.lines();
        for leaving in items(request.leaving.unwrap_or_default(), &[',']) {
            // Removing a server that is not a member is a no-op.
            if let Some(server) = ServerId::new(number(leaving)?) {
                specs.remove(&server);
            }
        }
        for joining in items(request.joining.unwrap_or_default(), &[',']) {
            let mut sides = items(joining, &['=']);
            let (Some(name), Some(spec), None) = (sides.next(), sides.next(), sides.next()) else {
                return Err(ErrorCode::BadArguments);
            };
            let server = number(name.rsplit('.').next().unwrap_or(name));
            let (server, spec) = member(server?, spec, any_id)?;
            let is_taken =
                |(&other, of_other): (&ServerId, &ServerSpec)| other != server && conflict(&spec, of_other);
            if spec.client.is_none() || specs.iter().any(is_taken) {
                return Err(ErrorCode::BadArguments);
            }
            specs.insert(server, spec);
        }
        Ok(specs)
    }
}

/// Parses a list of properties, in the subset of Java's format that a membership needs.
fn all_members(list: &str, any_id: bool) -> Result<BTreeMap<ServerId, ServerSpec>, ErrorCode> {
    let mut specs = BTreeMap::new();
    for line in items(list, &[',', '\n', '\r']) {
        if line.starts_with(['#', '!']) {
            continue;
        }
        let end = line.find(|c: char| matches!(c, '=' | ':') || c.is_whitespace()).unwrap_or(line.len());
        let (name, rest) = line.split_at(end);
        let rest = rest.trim_start();
        let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start();
        if let Some(server) = name.strip_prefix("server.") {
            let (server, spec) = member(number(server)?, value, any_id)?;
            specs.insert(server, spec);
        } else if name == "version" {
            // ZooKeeper reads it and then sets its own.
            i64::from_str_radix(value, 16).map_err(|_| ErrorCode::MarshallingError)?;
        } else {
            return Err(ErrorCode::BadArguments);
        }
    }
    Ok(specs)
}

/// The items between `separators`, trimmed and without empty ones.
fn items<'a>(list: &'a str, separators: &'static [char]) -> impl Iterator<Item = &'a str> {
    list.split(separators).map(str::trim).filter(|item| !item.is_empty())
}

/// Parses a number. Like ZooKeeper, reports an invalid one as a marshalling error.
fn number(text: &str) -> Result<i64, ErrorCode> {
    text.parse().map_err(|_| ErrorCode::MarshallingError)
}

fn member(server: i64, spec: &str, any_id: bool) -> Result<(ServerId, ServerSpec), ErrorCode> {
    let server = ServerId::new(server).filter(|_| any_id || (1..=254).contains(&server));
    server.zip(ServerSpec::parse(spec)).ok_or(ErrorCode::BadArguments)
}

/// Whether two servers share an address. As in ZooKeeper, loopback and wildcard addresses do not count. Names are
/// compared as text: apply resolves none.
fn conflict(a: &ServerSpec, b: &ServerSpec) -> bool {
    let b: Vec<_> = sockets(b).collect();
    sockets(a).any(|(host, port)| b.iter().any(|(other, at)| *at == port && host.eq_ignore_ascii_case(other)))
}

fn sockets(spec: &ServerSpec) -> impl Iterator<Item = (&str, u16)> {
    let peers = spec.addresses.iter().flat_map(|PeerAddress { host, quorum_port, election_port }| {
        [(host.as_str(), *quorum_port), (host.as_str(), *election_port)]
    });
    let client = spec.client.iter().filter_map(|client| Some((client.host.as_deref()?, client.port)));
    peers.chain(client).filter(|(host, _)| {
        let is_special = |ip: std::net::IpAddr| ip.is_loopback() || ip.is_unspecified();
        !host.eq_ignore_ascii_case("localhost") && !host.parse().is_ok_and(is_special)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_server_ids_that_older_releases_reject() {
        for (id, expected) in [(0, true), (1, false), (254, false), (255, true)] {
            let (list, none) = (format!("server.7=a:1:2;3, server.{id}=b:1:2;3"), ReconfigRequest::default());
            assert_eq!(ReconfigRequest { joining: Some(&list), ..none }.names_any_id(), expected, "{id}");
            assert_eq!(ReconfigRequest { new_members: Some(&list), ..none }.names_any_id(), expected, "{id}");
        }
    }

    #[test]
    fn servers_conflict_on_the_same_host_and_port_unless_it_is_loopback_or_wildcard() {
        for (one, other, expected) in [
            ("a:1:2;3", "A:4:2;6", true),
            ("a:1:2;b:3", "b:3:5;6", true),
            ("a:1:2;3", "a:4:5;6", false),
            ("a:1:2;3", "b:1:2;3", false),
            ("localhost:1:2;3", "localhost:1:2;3", false),
            ("127.0.0.1:1:2;3", "127.0.0.1:1:2;3", false),
            ("a:1:2;0.0.0.0:3", "b:1:2;0.0.0.0:3", false),
        ] {
            let [a, b] = [one, other].map(|line| ServerSpec::parse(line).unwrap());
            assert_eq!(conflict(&a, &b), expected, "{one} and {other}");
        }
    }
}

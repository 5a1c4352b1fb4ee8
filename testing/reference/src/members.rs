//! Model of the membership (`docs/reference/semantics.md`, "reconfig"; `docs/reference/log-and-snapshot.md`,
//! "Membership entries").

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use ostler_types::member::ServerSpec;
use ostler_wire::Request;

use super::entry::{NodeChange, Position, Step};
use super::writes::{BAD_ARGUMENTS, BAD_VERSION, MARSHALLING_ERROR};

const UNIMPLEMENTED: i32 = -6;
const IN_PROGRESS: i32 = -14;
/// The only server ids that old releases support.
const PLAIN: std::ops::RangeInclusive<i64> = 1..=254;

/// A server with its node id, which is 0 until it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub node: u64,
    pub spec: ServerSpec,
}

type Servers = BTreeMap<i64, Member>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The zxid of the transaction that created this membership.
    pub version: i64,
    pub servers: Servers,
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
    pub pending: Option<Pending>,
}

/// A membership change in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The entry that started the change.
    pub begun: u64,
    pub goal: Goal,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// A client has requested these members.
    Servers(Position, Servers),
    /// The servers' files list these members.
    Lines(Servers),
    /// A server has rejoined with another disk.
    Disk { server: u8, node: u64 },
}

/// The outcome of a pending change.
pub(crate) enum Ended {
    /// No change has ended.
    Nothing,
    OfMembers,
    OfDisk,
}

impl Members {
    /// Returns the text of the config znode.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        if !self.servers.is_empty() {
            for (id, Member { spec, .. }) in &self.servers {
                writeln!(text, "server.{id}={spec}").expect("writing to a String cannot fail");
            }
            write!(text, "version={:x}", self.version).expect("writing to a String cannot fail");
        }
        text
    }

    /// Sets the members of a standalone server. Returns whether they are valid.
    pub(crate) fn adopt(&mut self, members: &[(i64, u64, String)]) -> bool {
        let read = |(id, node, line): &(i64, u64, String)| {
            (*id, Member { node: *node, spec: ServerSpec::parse(line).expect("the line of a server") })
        };
        let servers: Servers = members.iter().map(read).collect();
        let nodes = |votes: bool| {
            let of = servers.values().filter(move |member| member.node != 0 && member.spec.votes() == votes);
            of.map(|member| member.node).collect::<BTreeSet<u64>>()
        };
        let (voters, learners) = (nodes(true), nodes(false));
        let is_possible = self.servers.is_empty() && !voters.is_empty();
        if is_possible {
            *self = Members { version: 0, servers, voters, learners, pending: None };
        }
        is_possible
    }

    /// Makes the only member a standalone server.
    pub(crate) fn forget(&mut self) -> bool {
        let are_one = self.servers.len() == 1 && self.voters.len() == 1 && self.learners.is_empty();
        let is_possible = are_one && self.pending.is_none();
        if is_possible {
            *self = Members::default();
        }
        is_possible
    }

    /// Computes the members that a reconfig requests, with at least `least` voters. Returns an error if the request is
    /// refused.
    pub(crate) fn ask(&self, request: &Request<'_>, any_id: bool, least: usize) -> Result<Servers, i32> {
        let Request::Reconfig { joining, leaving, new_members, config_id } = request else {
            unreachable!("another request")
        };
        if self.servers.is_empty() {
            return Err(UNIMPLEMENTED);
        }
        if self.pending.is_some() {
            return Err(IN_PROGRESS);
        }
        if *config_id != -1 && *config_id != self.version {
            return Err(BAD_VERSION);
        }
        let any_id = any_id || self.servers.keys().any(|id| !PLAIN.contains(id));
        let wanted = match new_members.as_deref() {
            Some(all) => listed(all, any_id)?,
            None => self.changed(joining.as_deref(), leaving.as_deref(), any_id)?,
        };
        if wanted.values().filter(|spec| spec.votes()).count() < least {
            return Err(BAD_ARGUMENTS);
        }
        let node = |id: &i64| self.servers.get(id).map_or(0, |member| member.node);
        Ok(wanted.into_iter().map(|(id, spec)| (id, Member { node: node(&id), spec })).collect())
    }

    fn changed(
        &self,
        joining: Option<&str>,
        leaving: Option<&str>,
        any_id: bool,
    ) -> Result<BTreeMap<i64, ServerSpec>, i32> {
        let mut wanted: BTreeMap<i64, ServerSpec> =
            self.servers.iter().map(|(&id, member)| (id, member.spec.clone())).collect();
        for id in items(leaving.unwrap_or_default(), &[',']) {
            wanted.remove(&number(id)?);
        }
        for joining in items(joining.unwrap_or_default(), &[',']) {
            let sides: Vec<&str> = items(joining, &['=']).collect();
            let [name, line] = sides[..] else { return Err(BAD_ARGUMENTS) };
            let id = number(name.rsplit('.').next().unwrap_or_default())?;
            let spec = server(id, line, any_id)?;
            let is_taken = wanted.iter().any(|(&other, there)| other != id && share_address(&spec, there));
            if spec.client.is_none() || is_taken {
                return Err(BAD_ARGUMENTS);
            }
            wanted.insert(id, spec);
        }
        Ok(wanted)
    }

    /// Starts the change to edited lines, unless the membership is no longer that of `version`.
    pub(crate) fn follow(&mut self, begun: u64, version: i64, lines: &[(i64, String)]) {
        let member = |(id, line): &(i64, String)| {
            let node = self.servers.get(id).map_or(0, |member| member.node);
            (*id, Member { node, spec: ServerSpec::parse(line).expect("the line of a server") })
        };
        let servers: Servers = lines.iter().map(member).collect();
        let has_voter = servers.values().any(|member| member.spec.votes());
        if !self.servers.is_empty() && self.pending.is_none() && version == self.version && has_voter {
            self.pending = Some(Pending { begun, goal: Goal::Lines(servers) });
        }
    }

    /// Gives members other addresses, also in a pending change that keeps theirs.
    pub(crate) fn relocate(&mut self, version: i64, lines: &[(i64, String)]) -> bool {
        if self.servers.is_empty() || version != self.version {
            return false;
        }
        for (id, line) in lines {
            let Some(member) = self.servers.get_mut(id) else { continue };
            let wanted = match self.pending.as_mut().map(|pending| &mut pending.goal) {
                Some(Goal::Servers(_, servers) | Goal::Lines(servers)) => servers.get_mut(id),
                Some(Goal::Disk { .. }) | None => None,
            };
            let line = ServerSpec::parse(line).expect("the line of a server");
            let wanted = wanted.filter(|wanted| wanted.spec.addresses == member.spec.addresses);
            for Member { spec, .. } in wanted.into_iter().chain([member]) {
                *spec = ServerSpec { role: spec.role, ..line.clone() };
            }
        }
        true
    }

    /// Starts the change for a member that rejoins with another disk.
    pub(crate) fn replace(&mut self, begun: u64, server: u8, node: u64) {
        let is_member = self.servers.get(&i64::from(server)).is_some_and(|member| member.node != node);
        let is_new = node != 0
            && !self.voters.contains(&node)
            && !self.learners.contains(&node)
            && self.servers.values().all(|member| member.node != node);
        if self.pending.is_none() && is_member && is_new {
            self.pending = Some(Pending { begun, goal: Goal::Disk { server, node } });
        }
    }

    /// Returns the target membership.
    fn wanted(&self) -> Servers {
        let mut wanted = self.servers.clone();
        match self.pending.as_ref().map(|pending| &pending.goal) {
            Some(Goal::Servers(_, servers) | Goal::Lines(servers)) => wanted.clone_from(servers),
            Some(Goal::Disk { server, node }) => {
                if let Some(member) = wanted.get_mut(&i64::from(*server)) {
                    member.node = *node;
                }
            }
            None => {}
        }
        wanted
    }

    /// Returns whether every target server that has joined has its role, and these form a majority of the target
    /// voters.
    fn are_as_wanted(&self) -> bool {
        let wanted = self.wanted();
        let there = || wanted.values().filter(|member| member.node != 0);
        let has_role = |member: &Member| {
            let nodes = if member.spec.votes() { &self.voters } else { &self.learners };
            nodes.contains(&member.node)
        };
        let voters = there().filter(|member| member.spec.votes()).count();
        let wanted_voters = wanted.values().filter(|member| member.spec.votes()).count();
        there().all(has_role) && voters == self.voters.len() && voters > wanted_voters / 2
    }

    /// Ends the pending change that started at entry `begun`: completed if `done`, otherwise aborted.
    pub(crate) fn end(&mut self, begun: u64, done: bool) -> Ended {
        let is_it = self.pending.as_ref().is_some_and(|pending| pending.begun == begun);
        if !is_it || (done && !self.are_as_wanted()) {
            return Ended::Nothing;
        }
        match self.pending.take().map(|pending| pending.goal) {
            Some(Goal::Servers(_, servers) | Goal::Lines(servers)) => {
                if done {
                    self.servers = servers;
                }
                Ended::OfMembers
            }
            _ => Ended::OfDisk,
        }
    }

    /// Applies a change to the nodes of the log.
    pub(crate) fn change(&mut self, NodeChange { step, node, server }: NodeChange) {
        let is_last_voter = self.voters.len() == 1 && self.voters.contains(&node);
        if node == 0 || (is_last_voter && step != Step::Votes) {
            return;
        }
        self.voters.remove(&node);
        self.learners.remove(&node);
        match step {
            Step::Votes => self.voters.insert(node),
            Step::Learns => self.learners.insert(node),
            Step::Leaves => false,
        };
        let Some(server) = server else { return };
        let goal = self.pending.as_mut().map(|pending| &mut pending.goal);
        if step == Step::Leaves {
            // The old node of a server that has rejoined.
            let is_replaced =
                matches!(goal, Some(Goal::Disk { server: of, node: new }) if *of == server && *new != node);
            let old =
                self.servers.get_mut(&i64::from(server)).filter(|member| is_replaced && member.node == node);
            if let Some(member) = old {
                member.node = 0;
            }
            return;
        }
        let target =
            if let Some(Goal::Servers(_, target) | Goal::Lines(target)) = goal { Some(target) } else { None };
        for servers in [Some(&mut self.servers), target].into_iter().flatten() {
            for (&id, member) in servers.iter_mut() {
                if id == i64::from(server) {
                    member.node = node;
                } else if member.node == node {
                    member.node = 0;
                }
            }
        }
    }
}

fn items<'a>(list: &'a str, separators: &'static [char]) -> impl Iterator<Item = &'a str> {
    list.split(separators).map(str::trim).filter(|item| !item.is_empty())
}

fn number(text: &str) -> Result<i64, i32> {
    text.parse().map_err(|_| MARSHALLING_ERROR)
}

fn server(id: i64, line: &str, any_id: bool) -> Result<ServerSpec, i32> {
    let is_allowed = if any_id { id != -1 } else { PLAIN.contains(&id) };
    ServerSpec::parse(line).filter(|_| is_allowed).ok_or(BAD_ARGUMENTS)
}

/// Parses a full member list in Java properties syntax.
fn listed(list: &str, any_id: bool) -> Result<BTreeMap<i64, ServerSpec>, i32> {
    let mut servers = BTreeMap::new();
    for line in items(list, &[',', '\n', '\r']).filter(|line| !line.starts_with(['#', '!'])) {
        let (key, value) = line.split_once('=').ok_or(BAD_ARGUMENTS)?;
        let (key, value) = (key.trim(), value.trim());
        if let Some(id) = key.strip_prefix("server.") {
            let id = number(id)?;
            servers.insert(id, server(id, value, any_id)?);
        } else if key == "version" {
            i64::from_str_radix(value, 16).map_err(|_| MARSHALLING_ERROR)?;
        } else {
            return Err(BAD_ARGUMENTS);
        }
    }
    Ok(servers)
}

/// Returns whether two servers share an externally reachable address and port.
fn share_address(one: &ServerSpec, other: &ServerSpec) -> bool {
    let of = |spec: &ServerSpec| {
        let mut all: Vec<(String, u16)> = Vec::new();
        for address in &spec.addresses {
            let host = address.host.to_ascii_lowercase();
            all.extend([(host.clone(), address.quorum_port), (host, address.election_port)]);
        }
        if let Some(client) = &spec.client
            && let Some(host) = &client.host
        {
            all.push((host.to_ascii_lowercase(), client.port));
        }
        all.retain(|(host, _)| {
            let address = host.parse::<std::net::IpAddr>();
            host != "localhost" && !address.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
        });
        all
    };
    let others = of(other);
    of(one).iter().any(|address| others.contains(address))
}

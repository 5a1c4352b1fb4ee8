//! All hosts, and the passing of time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use ostler_engine::address_book::QuorumAddress;
use ostler_engine::{
    ConnId, ConnToken, CoreEffect, EncodedAuth, FrontendId, FrontendRequests, Handshake, NumberedWrite,
    Persist, SharedState,
};
use ostler_replication::{LogEntry, LogReadOutcome, SnapshotOffer};
use ostler_tree::ServerLines;
use ostler_types::member::ServerSpec;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, Sequence, ServerId, Term, WriteId, Xid};
use ostler_wire::Request;

use crate::Outcome;
use crate::host::{Cluster, FIRST_ENTRY, Host};

/// The latency of a frame. A tick takes two steps.
const STEP_MS: u64 = 25;
/// A serving host gets a write in one of this many steps.
const WRITE_STEPS: u32 = 40;
/// The id of the server that has no vote, if a site has it.
pub const OBSERVER: u8 = 6;

pub struct World {
    pub rng: Rng,
    pub now: MonoTime,
    pub cluster: Cluster,
    pub hosts: Vec<Host>,
    pub sites: Vec<Site>,
    /// The empty hosts that a member has accepted in this step.
    pub joining: Vec<usize>,
    /// The site that has served with each deployment, and so writes to its folder of backups.
    pub deployments: BTreeMap<u64, usize>,
}

/// An ensemble: the original or a copy.
#[derive(Default)]
pub struct Site {
    /// The hosts of the intended members.
    pub members: BTreeMap<ServerId, usize>,
    /// The entries that its servers have applied.
    pub history: Vec<LogEntry>,
    /// Its term, while the operator leaves it alone. It must serve without an election meanwhile.
    pub term: Option<Term>,
    /// The servers that a partition separates from all other hosts, and its end.
    pub partition: Option<(Vec<ServerId>, MonoTime)>,
    /// Whether a firewall separates it from the other sites.
    pub is_walled: bool,
    /// The hosts of other sites that the operator has put into its files.
    pub wrong_hosts: BTreeSet<usize>,
}

pub fn votes(id: ServerId) -> bool {
    id != OBSERVER.into()
}

pub fn line_of(id: ServerId, host: usize) -> ServerSpec {
    let role = if votes(id) { "participant" } else { "observer" };
    ServerSpec::parse(&format!("h{host}:1:2:{role};h{host}:3")).unwrap()
}

pub fn host_at(name: &str) -> Option<usize> {
    name.strip_prefix('h')?.parse().ok()
}

impl Site {
    pub fn lines(&self) -> ServerLines {
        self.members.iter().map(|(&id, &host)| (id, line_of(id, host))).collect()
    }
}

impl World {
    /// Starts a host's server, or kills and restarts it.
    pub fn start(&mut self, host: usize) {
        let Host { file, template, .. } = &mut self.hosts[host];
        if let Some(template) = template {
            file.clone_from(template);
        }
        self.hosts[host].start(&self.cluster, self.rng.u64(1..), self.now);
    }

    pub fn pass(&mut self, ms: u64) -> Outcome {
        (0..ms / STEP_MS).try_for_each(|_| self.step())
    }

    fn step(&mut self) -> Outcome {
        self.now += Millis(STEP_MS);
        self.sites.iter_mut().for_each(|site| _ = site.partition.take_if(|(_, end)| *end <= self.now));
        let running = Vec::from_iter((0..self.hosts.len()).filter(|&it| self.hosts[it].process.is_some()));
        running.iter().try_for_each(|&host| self.run_transport(host))?;
        self.finish_joining();
        for host in running {
            if self.now.get().is_multiple_of(2 * STEP_MS)
                && let Some(lines) = self.hosts[host].tick(self.rng.u8(..4) == 0, self.now)
            {
                lines
                    .values()
                    .flat_map(QuorumAddress::all)
                    .try_for_each(|it| self.check_use(host, "writes", &it))?;
            }
            if self.hosts[host].serves() && self.rng.u32(..WRITE_STEPS) == 0 {
                let (connection, received) = (ConnToken { id: ConnId(0), serial: self.now.get() }, self.now);
                let create =
                    Handshake::Create { connection, timeout_ms: 4_000, secret_hash: Some([0; 32]), received };
                self.submit(host, |requests| requests.handshakes.push(create));
            }
            self.run_core(host)?;
            self.check_service(host)?;
        }
        self.check_undisturbed()
    }

    /// Sends a `reconfig` in the newest session of a host, unless it has those members or is changing them.
    pub fn reconfig(&mut self, host: usize, lines: &ServerLines) {
        let state = self.hosts[host].running().unwrap().state.clone();
        let state = state.read();
        let (members, slot) = (state.membership(), state.membership().slot_of(self.hosts[host].id));
        let newest = state.sessions().filter(|(_, row)| Some(row.server) == slot).max_by_key(|it| it.0);
        let Some((session, row)) = newest.filter(|_| members.pending.is_none() && members.lines() != *lines)
        else {
            return;
        };
        let id = WriteId { session, generation: row.generation, sequence: Sequence(row.sequence.0 + 1) };
        drop(state);
        let text = Vec::from_iter(lines.iter().map(|(id, line)| format!("server.{id}={line}"))).join(",");
        let request =
            Request::Reconfig { joining: None, leaving: None, new_members: Some(text.into()), config_id: -1 };
        let (mut frame, auth) = (Vec::new(), EncodedAuth::new(&[]));
        request.encode(Xid(1), &mut frame);
        let write = NumberedWrite { id, auth: &auth, xid: None, any_id: false, introduction: None };
        // The body follows the length, the xid and the operation.
        self.submit(host, |requests| requests.commands.push_write(&write, request.op(), &frame[12..]));
    }

    /// Hands requests to a core, as its frontend does.
    fn submit(&mut self, host: usize, fill: impl FnOnce(&mut FrontendRequests)) {
        let running = self.hosts[host].process.as_mut().and_then(|it| it.member.as_mut()).unwrap();
        let mut requests = FrontendRequests {
            frontend: FrontendId(0),
            commands: Default::default(),
            handshakes: Vec::new(),
            touches: Vec::new(),
            heard_through: self.now,
            barrier: None,
            installs: running.installs,
        };
        fill(&mut requests);
        running.core.receive(requests, self.now);
    }

    fn run_core(&mut self, host: usize) -> Outcome {
        let now = self.now;
        while let Some(core) = self.hosts[host].core() {
            core.advance(now, now.get() as i64).map_err(|error| format!("host {host} stops: {error}"))?;
            let (effects, reads) = (core.take_effects(), core.take_log_reads());
            if effects.is_empty() && reads.is_empty() {
                break;
            }
            effects.into_iter().try_for_each(|effect| self.perform(host, effect))?;
            for read in reads {
                let entries = &self.hosts[host].disk.log.as_ref().unwrap().entries;
                let [first, last] = [read.first, read.committed.0].map(|it| (it.0 - FIRST_ENTRY) as usize);
                let previous_term = entries[..first].last().map_or(Term(1), |it| it.term);
                let outcome =
                    LogReadOutcome::Entries { previous_term, entries: entries[first..=last].to_vec() };
                self.hosts[host].core().unwrap().log_read(read, outcome);
            }
        }
        Ok(())
    }

    fn perform(&mut self, host: usize, effect: CoreEffect) -> Outcome {
        match effect {
            CoreEffect::Send { node, frame, .. } => self.send(host, node, frame),
            CoreEffect::Persist(round) => self.persist(host, round),
            CoreEffect::WriteSnapshot { term, index, membership, .. } => {
                let (voters, learners) = (membership.voters, membership.learners);
                let offer = SnapshotOffer { index, term, voters, learners, ticket: Bytes::new() };
                self.hosts[host].core().unwrap().snapshot_written(offer);
            }
            CoreEffect::FetchSnapshot { node, offer } => return self.fetch(host, node, &offer),
            CoreEffect::Wake(_) | CoreEffect::Discard(_) | CoreEffect::Notice(_) => {}
        }
        Ok(())
    }

    fn send(&mut self, host: usize, to: NodeId, frame: Bytes) {
        let links = &mut self.hosts[host].process.as_mut().unwrap().links;
        if let Some(link) = links.values_mut().find(|link| link.node == to) {
            link.frames.push_back(frame);
        }
    }

    fn persist(&mut self, host: usize, round: Persist) {
        let Host { disk, process, .. } = &mut self.hosts[host];
        let (log, running) = (disk.log.as_mut().unwrap(), process.as_mut().unwrap().member.as_mut().unwrap());
        if let Some((index, _)) = round.install {
            (log.base, log.entries) = (index.0, std::mem::take(&mut running.fetched));
            running.installs += 1;
        }
        for entry in round.entries {
            log.entries.truncate((entry.index.0 - FIRST_ENTRY) as usize);
            log.entries.push(entry);
        }
        log.hard_state = round.hard_state.unwrap_or(log.hard_state);
        running.core.persisted(round.number);
        round.then_send.into_iter().for_each(|(to, frame)| self.send(host, to, frame));
    }

    /// A snapshot is the result of the sender's entries.
    fn fetch(&mut self, host: usize, from: NodeId, offer: &SnapshotOffer) -> Outcome {
        let link = self.hosts[host].process.as_ref().unwrap().links.values().find(|link| link.node == from);
        let log = link.and_then(|link| self.hosts[link.host].disk.log.as_ref());
        let entries = log.and_then(|log| log.entries.get(..(offer.index.0 + 1 - FIRST_ENTRY) as usize));
        let Some(entries) = entries.map(<[_]>::to_vec) else {
            self.hosts[host].core().unwrap().fetch_failed(offer.index);
            return Ok(());
        };
        let state: SharedState = Arc::new(self.cluster.initial_state().into());
        ostler_engine::replay(&state, &entries).unwrap();
        let state = Box::new(Arc::into_inner(state).unwrap().into_inner());
        let running = self.hosts[host].process.as_mut().and_then(|it| it.member.as_mut()).unwrap();
        running.fetched = entries;
        running
            .core
            .snapshot_fetched(offer.index, state)
            .map_err(|error| format!("host {host} stops: {error}"))
    }
}

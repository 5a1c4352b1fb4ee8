//! A host with its file, its disk and its server process.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ostler_engine::address_book::{
    AddressBook, Introduction, Policy, QuorumAddress, Rewrite, SharedAddressBook, Targets,
};
use ostler_engine::identity::SoleVoter;
use ostler_engine::{Core, CoreSettings, Lease, Replayer, Replica, ReplicaSettings, SharedState, last_boot};
use ostler_node::{DataPaths, LISTED_ITEM, LinesSettings, LinesWatch, PriorData};
use ostler_replication::{EntryKind, HardState, LogEntry, Nodes, Recovered, Replicator};
use ostler_storage::{LogOptions, SimDisk};
use ostler_tree::{Member, ServerLines, Settings, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, ServerId, Term};

use crate::network::Link;

/// The index of the first entry after the initial state.
pub const FIRST_ENTRY: u64 = 2;

/// The properties that all hosts share.
pub struct Cluster {
    pub founders: BTreeMap<ServerId, Member>,
    pub has_reconfig: bool,
    /// Whether each server's own line has the address 0.0.0.0.
    pub has_wildcards: bool,
    /// Without it, a leader serves whatever addresses it has stored.
    pub stores_addresses: bool,
}

pub struct Host {
    pub id: ServerId,
    pub site: usize,
    pub file: ServerLines,
    pub is_file_writable: bool,
    /// The lines from which the file is generated at each start, if it is.
    pub template: Option<ServerLines>,
    pub disk: Disk,
    pub process: Option<Process>,
}

pub struct Disk {
    pub node: NodeId,
    /// `None` until the server has joined the cluster.
    pub log: Option<Log>,
    records: SimDisk,
}

#[derive(Clone, Default)]
pub struct Log {
    /// All entries from [`FIRST_ENTRY`] on, including those that came as a snapshot.
    pub entries: Vec<LogEntry>,
    /// The index of the last snapshot, or 0 if the server has no state yet.
    pub base: u64,
    pub hard_state: HardState,
}

pub struct Process {
    pub incarnation: u64,
    last_entry: (LogIndex, Term),
    pub book: SharedAddressBook,
    pub targets: Targets,
    /// `None` until the server has joined the cluster.
    pub member: Option<Running>,
    pub links: BTreeMap<ServerId, Link>,
    /// The process that has answered for each server, and its address.
    pub located: BTreeMap<ServerId, (u64, QuorumAddress)>,
    pub next_dial: BTreeMap<ServerId, MonoTime>,
}

pub struct Running {
    pub core: Core,
    pub state: SharedState,
    /// The entries of the snapshot that was fetched last.
    pub fetched: Vec<LogEntry>,
    /// The number of snapshots installed.
    pub installs: u64,
    /// The number of entries that were compared with the site's history.
    pub compared: usize,
    lines: LinesWatch,
    /// The lines that are on their way to the file. A crash loses them.
    rewrites: VecDeque<Rewrite>,
}

impl Cluster {
    pub fn initial_state(&self) -> State {
        ostler_node::initial_state(self.founders.clone(), 7, 0)
    }
}

impl Disk {
    pub fn empty(node: NodeId) -> Disk {
        let disk = Disk { node, log: None, records: SimDisk::new(1) };
        disk.paths().open().unwrap();
        disk
    }

    pub fn copy(&self) -> Disk {
        Disk { node: self.node, log: self.log.clone(), records: self.records.fork() }
    }

    fn paths(&self) -> DataPaths {
        let (disk, log) =
            (Arc::new(self.records.clone()), LogOptions { segment_bytes: 64 << 10, reserve_bytes: 0 });
        DataPaths { disk, data_dir: "/d".into(), data_log_dir: "/d".into(), log }
    }
}

impl Host {
    pub fn running(&self) -> Option<&Running> {
        self.process.as_ref()?.member.as_ref()
    }

    pub fn core(&mut self) -> Option<&mut Core> {
        Some(&mut self.process.as_mut()?.member.as_mut()?.core)
    }

    pub fn serves(&self) -> bool {
        self.running().is_some_and(|it| it.core.is_serving())
    }

    /// Whether the server serves, and has heard from a leader within the last second.
    pub fn has_contact(&self, now: MonoTime) -> bool {
        self.serves() && self.running().is_some_and(|it| now.since(it.core.status().contact) < Millis(1_000))
    }

    pub fn start(&mut self, cluster: &Cluster, incarnation: u64, now: MonoTime) {
        let (book, member) = match &self.disk.log {
            Some(log) => {
                let (book, running) = self.recover(log, (cluster, incarnation), now);
                (book, Some(running))
            }
            None => (self.book(cluster, None), None),
        };
        let last = self.disk.log.as_ref().and_then(|log| log.entries.last());
        let last_entry = last.map(|entry| (entry.index, entry.term)).unwrap_or_default();
        let (targets, links, located, next_dial) = Default::default();
        self.process =
            Some(Process { incarnation, last_entry, book, targets, member, links, located, next_dial });
    }

    fn book(&self, cluster: &Cluster, sole_voter: Option<SoleVoter>) -> SharedAddressBook {
        let policy = Policy { has_reconfig: cluster.has_reconfig, sole_voter, ..Policy::default() };
        Arc::new(AddressBook::new(self.id, self.file.clone(), policy).into())
    }

    fn recover(
        &self,
        log: &Log,
        (cluster, nonce): (&Cluster, u64),
        now: MonoTime,
    ) -> (SharedAddressBook, Running) {
        let state: SharedState =
            Arc::new(if log.base == 0 { State::new() } else { cluster.initial_state() }.into());
        // Recovery applies only a long log, and leaves a short one to the core.
        let through = if nonce % 2 == 0 { log.base } else { log.base.max(log.hard_state.commit) };
        let committed = log.entries.partition_point(|it| it.index.0 <= through);
        let (applied, tail) = log.entries.split_at(committed);
        let mut replayer = Replayer::new(state.clone());
        applied.iter().for_each(|entry| replayer.apply(entry).unwrap());
        let (node, members) = (self.disk.node, state.read().membership().clone());
        let is_sole_voter =
            members.voters.iter().eq([&node]) && tail.iter().all(|it| it.kind != EntryKind::Membership);
        let book = self.book(cluster, is_sole_voter.then(|| SoleVoter::new(node, &state.read())));
        book.lock().observe(&members);
        book.lock().observe_boot(last_boot(self.id, &state.read(), tail));

        let nodes =
            Nodes { voters: Vec::from_iter(members.voters), learners: Vec::from_iter(members.learners) };
        let applied = applied.last().map_or((log.base, log.base), |it| (it.index.0, it.term.0));
        let recovered = Recovered { applied, hard_state: log.hard_state, entries: tail.to_vec() };
        let settings =
            ostler_replication::Settings { seed: nonce, ..ostler_replication::Settings::new(node) };
        let replicator = Replicator::new(settings, recovered, &nodes).unwrap();
        let (server, recorder) = (self.id, Arc::default());
        let settings =
            ReplicaSettings { server, nonce, snap_count: 200, snap_bytes: None, recorder, audit: None };
        let replica =
            Replica::new(settings, state.clone(), vec![Arc::default()]).after_replay(replayer.finish());
        let lease = Arc::new(Lease::new(Millis(800)));
        let mut core = Core::new(self.settings(cluster, &book), replicator, replica, lease, 1, now);

        let settings = LinesSettings {
            server,
            lines: self.file.clone(),
            follows_edits: !cluster.has_reconfig,
            is_migration_trial: false,
            is_empty: log.base == 0,
        };
        let (paths, fail) = (self.disk.paths(), &mut |error| panic!("{error}"));
        let lines = LinesWatch::open(settings, &mut core, paths.conflicts().unwrap(), &paths, fail, now);
        (
            book,
            Running {
                core,
                state,
                fetched: Vec::new(),
                installs: 0,
                compared: 0,
                lines,
                rewrites: VecDeque::new(),
            },
        )
    }

    fn settings(&self, cluster: &Cluster, book: &SharedAddressBook) -> CoreSettings {
        let member = |(id, spec)| (id, Member { node: (id == self.id).then_some(self.disk.node), spec });
        let (reconfig_enabled, feature_level) = (cluster.has_reconfig, Settings::NEWEST_LEVEL);
        CoreSettings {
            replicated: Settings { reconfig_enabled, feature_level, skip_acl: true, ..Settings::default() },
            cleaner: Default::default(),
            expiry: Default::default(),
            own_members: self.file.clone().into_iter().map(member).collect(),
            adopts_all_lines: !cluster.has_reconfig,
            is_standalone: false,
            queue_bytes: 64 << 20,
            ensemble: Arc::default(),
            placement: Default::default(),
            address_book: cluster.stores_addresses.then(|| book.clone()),
        }
    }

    /// Returns what the process states in a handshake. `dialed` is the address of the server that it calls.
    pub fn introduce(&self, dialed: Option<(ServerId, &QuorumAddress)>) -> Introduction {
        let process = self.process.as_ref().unwrap();
        let book = process.book.lock();
        let text = if process.member.is_some() {
            let is_listed = dialed.is_some_and(|(server, it)| book.is_listed(server, it));
            format!(
                "{},{}",
                if is_listed { LISTED_ITEM } else { "" },
                ostler_node::introduction_text(&book, self.id)
            )
        } else {
            ostler_node::announcement(&self.file, self.id, &PriorData::New)
        };
        ostler_node::introduction((self.id, self.disk.node), process.incarnation, process.last_entry, &text)
    }

    /// Does what the core's thread does beside the core. Returns the lines if it has rewritten the file, which it does only if it `may_write`.
    pub fn tick(&mut self, may_write: bool, now: MonoTime) -> Option<ServerLines> {
        let process = self.process.as_mut()?;
        let mut rewritten = None;
        if let Some(Running { core, state, lines, rewrites, .. }) = &mut process.member {
            core.tick(now);
            let conflicts = process.book.lock().take_conflicts();
            conflicts.into_iter().for_each(|(server, conflict)| core.record_conflict(server, conflict, now));
            let records = if lines.is_due(core, now) { lines.check(core, state, now) } else { Vec::new() };
            records.iter().for_each(|record| record.write(&self.disk.paths()).unwrap());
            let (state, mut book) = (state.read(), process.book.lock());
            book.observe(state.membership());
            book.observe_boot(last_boot(self.id, &state, &[]));
            book.outdated_links(&state).iter().for_each(|server| _ = process.located.remove(server));
            rewrites.extend(book.take_rewrite());
            if let Some(Rewrite { mut lines, pending, .. }) = rewrites.pop_front_if(|_| may_write) {
                if self.is_file_writable {
                    lines.insert(self.id, self.file[&self.id].clone());
                    self.file.clone_from(&lines);
                    rewritten = Some(lines);
                }
                book.rewritten(pending.unwrap_or_default());
            }
            book.edit(self.file.clone());
        }
        if let Some(targets) = process.book.lock().take_targets() {
            process.located.retain(|server, (_, address)| {
                targets.get(server).is_some_and(|it| it.all().any(|it| it == address))
            });
            process.targets = targets;
        }
        rewritten
    }
}

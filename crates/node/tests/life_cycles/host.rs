//! A host with its file, its disk and its server process.

use std::collections::BTreeMap;
use std::sync::Arc;

use ostler_engine::address_book::{AddressBook, Introduction, QuorumAddress, SharedAddressBook, Targets};
use ostler_engine::identity::SoleVoter;
use ostler_engine::{Core, CoreSettings, Lease, Replayer, Replica, ReplicaSettings, SharedState};
use ostler_node::{DataPaths, LinesRecord, LinesSettings, LinesWatch, PriorData};
use ostler_replication::{EntryKind, HardState, LogEntry, Nodes, Recovered, Replicator};
use ostler_storage::{LogOptions, SimDisk};
use ostler_tree::{Member, ServerLines, Settings, State, is_placeholder};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId};

use crate::network::Link;

/// The index of the first entry after the initial state.
pub const FIRST_ENTRY: u64 = 2;

/// The properties that all hosts share.
pub struct Cluster {
    pub founders: BTreeMap<ServerId, Member>,
    pub has_reconfig: bool,
    /// Without it, a leader serves whatever addresses it has stored.
    pub relocates: bool,
}

pub struct Host {
    pub id: ServerId,
    pub site: usize,
    pub file: ServerLines,
    pub is_file_writable: bool,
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
    pub book: SharedAddressBook,
    pub targets: Targets,
    /// `None` until the server has joined the cluster.
    pub member: Option<Running>,
    pub links: BTreeMap<ServerId, Link>,
    /// The process that has answered at each server's address.
    pub located: BTreeMap<ServerId, u64>,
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
    has_known_leader: bool,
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

    pub fn start(&mut self, cluster: &Cluster, incarnation: u64, now: MonoTime) {
        let accepted = self.disk.paths().accepted_lines().unwrap();
        let book = AddressBook::new(self.id, self.file.clone(), cluster.has_reconfig, accepted);
        let (book, member) = match &self.disk.log {
            Some(log) => {
                let (book, running) = self.recover(log, book, (cluster, incarnation), now);
                (book, Some(running))
            }
            None => (Arc::new(book.into()), None),
        };
        let (targets, links, located, next_dial) = Default::default();
        self.process = Some(Process { incarnation, book, targets, member, links, located, next_dial });
    }

    fn recover(
        &self,
        log: &Log,
        book: AddressBook,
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
        let mut book = book.with_sole_voter(is_sole_voter.then(|| SoleVoter::new(node, &state.read())));
        book.observe(&members);
        let book: SharedAddressBook = Arc::new(book.into());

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
                has_known_leader: false,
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
            address_book: cluster.relocates.then(|| book.clone()),
        }
    }

    /// Returns what the process states in a handshake. `dialed` is the address of the server that it calls.
    pub fn introduce(&self, dialed: Option<(ServerId, &QuorumAddress)>) -> Introduction {
        let process = self.process.as_ref().unwrap();
        let book = process.book.lock();
        let text = if process.member.is_some() {
            let dial = dialed.map(|(server, it)| ostler_node::dial_text(it, book.is_listed(server, it)));
            dial.unwrap_or_default() + &ostler_node::introduction_text(&book, self.id)
        } else {
            ostler_node::announcement(&self.file, self.id, &PriorData::New)
        };
        ostler_node::introduction((self.id, self.disk.node), process.incarnation, &text)
    }

    /// Does what the core's thread does beside the core. Returns the lines if it has rewritten the file.
    pub fn tick(&mut self, cluster: &Cluster, now: MonoTime) -> Option<ServerLines> {
        let process = self.process.as_mut()?;
        let mut rewritten = None;
        if let Some(Running { core, state, lines, has_known_leader, .. }) = &mut process.member {
            core.tick(now);
            let conflicts = process.book.lock().take_conflicts();
            conflicts.into_iter().for_each(|(server, conflict)| core.record_conflict(server, conflict, now));
            let mut records =
                if lines.is_due(core, now) { lines.check(core, state, now) } else { Vec::new() };
            let (status, state, paths) = (core.status(), state.read(), self.disk.paths());
            let (members, mut book) = (state.membership(), process.book.lock());
            *has_known_leader |= status.leader.is_some() && status.expansion.is_none();
            book.observe(members);
            if status.serving {
                book.confirm();
            }
            records.extend(book.take_accepted().map(LinesRecord::Accepted));
            records.iter().for_each(|record| record.write(&paths).unwrap());
            let may_write = cluster.has_reconfig && self.is_file_writable && *has_known_leader;
            if may_write && book.may_rewrite_file() && members.pending.is_none() {
                rewritten = Some(members.lines()).filter(|lines| lines.contains_key(&self.id));
            }
            for (server, line) in rewritten.iter().flatten() {
                if *server != self.id && !(is_placeholder(line) && self.file.contains_key(server)) {
                    self.file.insert(*server, line.clone());
                }
            }
            self.file.retain(|server, _| rewritten.as_ref().is_none_or(|it| it.contains_key(server)));
            book.edit(self.file.clone());
        }
        if let Some(targets) = process.book.lock().take_targets() {
            process.targets.clone_from(targets);
        }
        rewritten
    }
}

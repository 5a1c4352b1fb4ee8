//! Startup and bootstrap of servers: recovery from disk, discovery between uninitialized servers, and initialization of
//! their data. `ostler-node` makes all decisions, as in a real server.

use std::path::Path;

use ostler_node::{
    BootstrapOutcome, DataError, DataPaths, Discovery, LostData, PeerAnnouncement, PeerStatus, PriorData,
    Recovered, StartupHooks, StartupState, StateLoader, Uninitialized, announcement,
};
use ostler_storage::{DataDir, ExpectIdentity, Fault, Identity};
use ostler_tree::snapshot::Sequential;
use ostler_types::{NodeId, ServerId};

use crate::Promise;
use crate::faults::Trigger;
use crate::promises::Violation;
use crate::server::snapshot_index;
use crate::server::{BOOTSTRAP_MS, CoreMessage, Server};
use crate::world::{Event, World};
use crate::{Micros, Random};

/// Interval between the discovery messages of an uninitialized server.
const DISCOVERY_US: Micros = 100_000;
/// Percentage of starts and of bootstraps in which the process crashes during one of its first disk operations.
const CRASH_AT_START_PERCENT: u64 = 10;
const CRASH_AT_BOOTSTRAP_PERCENT: u64 = 40;
const OPERATIONS: u64 = 60;

/// A running server that has not joined a cluster yet.
pub(crate) struct Discovering {
    uninitialized: Uninitialized,
    nursery: Discovery,
    /// The state that it reports to other servers.
    says: String,
}

/// Startup hooks of a server that has only its disk so far.
pub(crate) struct SimStartup<'a> {
    pub(crate) home: &'a DataPaths,
    pub(crate) random: &'a mut Random,
    pub(crate) at: Micros,
    pub(crate) discards_unused_data: bool,
}

impl StartupHooks for SimStartup<'_> {
    type Data = Recovered;
    type Error = DataError;

    fn random_id(&mut self) -> u64 {
        self.random.number() | 1
    }

    fn now(&mut self) -> (u64, String) {
        (self.at / 1_000, format!("20260101T{:06}Z", self.at / 1_000_000))
    }

    fn read(&mut self, data_dir: DataDir, fresh: Identity) -> Result<Recovered, DataError> {
        let on_restored = &mut || {};
        let mut loader = StateLoader::new(self.random.number(), self.home.log, &Sequential, on_restored);
        let data = data_dir.recover_into(ExpectIdentity::OrCreate(fresh), self.home.log, &mut loader)?;
        loader.finish(data_dir, data)
    }

    fn must_discard(&mut self, data: &Recovered) -> bool {
        self.discards_unused_data && data.is_unused()
    }

    fn permanent_failure(&mut self, error: &DataError) -> Option<String> {
        self.home.permanent_failure(error)
    }
}

impl Server {
    /// Recovers the data on this server's disk, if there is any.
    fn look(&self, random: &mut Random, at: Micros) -> Result<StartupState<Recovered>, DataError> {
        let home = self.home();
        home.start(&mut SimStartup {
            home: &home,
            random,
            at,
            discards_unused_data: self.discards_unused_data(),
        })
    }

    fn caller(&self) -> PeerAnnouncement {
        let discovering = self.discovering.as_ref();
        PeerAnnouncement {
            server: self.id.into(),
            node: self.node,
            cluster_id: discovering.is_none().then_some(self.cluster),
            text: discovering.map(|discovering| discovering.says.clone()).unwrap_or_default(),
        }
    }

    /// Handles a discovery message from another server while this one is uninitialized.
    fn handle_discovery(
        &mut self,
        caller: PeerAnnouncement,
        standing: Option<PeerStatus>,
        at: Micros,
    ) -> Option<BootstrapOutcome> {
        let now = self.clock.now(at);
        self.discovering.as_mut()?.nursery.handle_announcement(caller, standing, now)
    }
}

impl World {
    /// Starts a server's process from the contents of its disk.
    pub(crate) fn start(&mut self, server: usize) {
        if !self.servers[server].is_down() || !self.servers[server].is_installed {
            return;
        }
        self.begin_server(server);
        let ends = self.may_end_at(server, CRASH_AT_START_PERCENT);
        let machine = &mut self.servers[server];
        let found = machine.look(&mut self.random, self.now);
        if ends && !machine.disk.crashed() {
            machine.disk.clear_faults();
        }
        match found {
            Ok(StartupState::Data(data)) => {
                let (was, is) = (machine.node, data.identity);
                if was.0 != is.node_id {
                    return self.fail(format!("server {} starts as {is}, and was node {was}", server + 1));
                }
                machine.cluster = is.cluster_id;
                if std::mem::take(&mut machine.is_uninitialized) && snapshot_index(&data) == 1 {
                    // The process had crashed in the last step of its bootstrap.
                    self.record_bootstrap(is.cluster_id, &[]);
                }
                self.run(server, data);
            }
            Ok(StartupState::Uninitialized(uninitialized)) => self.start_discovery(server, uninitialized),
            Err(error) => self.does_not_start(server, &error.to_string()),
        }
    }

    /// Schedules, with the given probability, a crash at one of the next disk operations. Returns whether it did.
    fn may_end_at(&mut self, server: usize, percent: u64) -> bool {
        let ends = !self.is_calm && self.random.chance(percent);
        if ends {
            let operation = self.random.below(OPERATIONS);
            self.servers[server].disk.fail_at(operation, Fault::Crash);
        }
        ends
    }

    fn start_discovery(&mut self, server: usize, uninitialized: Uninitialized) {
        // An old copy of a disk names a node that has been a member since. Only a leader can detect that.
        let is_outdated = self.servers[server].is_suspect && self.servers[server].node == uninitialized.node;
        match &uninitialized.prior_data {
            PriorData::Lost(why) if self.servers[server].damaged.is_none() => {
                let why =
                    format!("server {} cannot use its data, although it is not corrupt: {why}", server + 1);
                return self.fail(Violation::new(Promise::Durable, why));
            }
            PriorData::Lost(why) => {
                self.note(format_args!("s{} cannot use its data: {why}", server + 1));
                self.rare("servers that began again after a loss");
                if self.faults.unverified_disk == Some(server) && !is_outdated {
                    self.faults.unverified_disk = None;
                }
                // The ensemble continues without the old node.
                self.trouble(self.now);
            }
            _ => self.note(format_args!("s{} starts with an empty disk", server + 1)),
        }
        let machine = &mut self.servers[server];
        (machine.node, machine.is_uninitialized) = (uninitialized.node, true);
        (machine.is_suspect, machine.has_corrupt_snapshot) = (is_outdated, false);
        let me: ServerId = machine.id.into();
        let servers = machine.lines.clone();
        let says = announcement(&servers, me, &uninitialized.prior_data);
        let now = machine.clock.now(self.now);
        let nursery =
            Discovery::new((me, uninitialized.node), servers, uninitialized.prior_data.clone(), now);
        machine.discovering = Some(Discovering { uninitialized, nursery, says });
        let incarnation = machine.incarnation;
        self.at(0, Event::Discovery { server, incarnation });
    }

    /// Sends an uninitialized server's discovery messages, until it bootstraps or joins.
    pub(crate) fn introduce(&mut self, server: usize) {
        let machine = &mut self.servers[server];
        let (id, node, incarnation) = (machine.id, machine.node, machine.incarnation);
        let (now, has_word) = (machine.clock.now(self.now), machine.home().has_new_ensemble_file());
        let discovering = machine.discovering.as_mut().expect("the server is uninitialized");
        discovering.nursery.update(now, has_word);
        discovering.says = discovering.nursery.announcement();
        for peer in (0..self.servers.len()).filter(|&peer| peer != server) {
            if self.servers[peer].paused_until > self.now || self.is_blocked(server, peer) {
                continue;
            }
            let (caller, at) = (self.servers[peer].caller(), self.now);
            if self.servers[peer].discovering.is_some() {
                // Both sides exchange their state.
                let own = self.servers[server].caller();
                self.servers[peer].handle_discovery(own, None, at);
                self.servers[server].handle_discovery(caller, None, at);
                continue;
            }
            // A server refuses a second disk with the same server id.
            let is_taken = self.links.path(server, peer).is_another(node);
            if self.servers[peer].process.is_none() || self.servers[peer].is_standalone() || is_taken {
                continue;
            }
            self.send_to_core(peer, CoreMessage::Uninitialized { server: id, node });
            let standing = self.standing(peer, id, node, false);
            if let Some(birth) = self.servers[server].handle_discovery(caller, Some(standing), at) {
                return self.initialize(server, birth);
            }
        }
        let discovering = self.servers[server].discovering.as_ref().expect("the server is uninitialized");
        let founded = discovering.nursery.try_bootstrap(&mut || self.random.number() | 1);
        match founded {
            Some(birth) => self.initialize(server, birth),
            None => self.at(DISCOVERY_US, Event::Discovery { server, incarnation }),
        }
    }

    /// Returns the membership status that the running server `there` reports for this server id and node.
    pub(crate) fn standing(&self, there: usize, id: u8, node: NodeId, is_initialized: bool) -> PeerStatus {
        let process = self.servers[there].process.as_ref().expect("the process is running");
        PeerStatus::of(id.into(), node, is_initialized, &process.state.read())
    }

    /// Initializes the data of a server that bootstraps or joins an ensemble. The process may crash midway.
    fn initialize(&mut self, server: usize, birth: BootstrapOutcome) {
        let (identity, members) = match birth {
            BootstrapOutcome::Bootstrapped(identity, members) => (identity, Some(members)),
            BootstrapOutcome::Joined(identity) => (identity, None),
            BootstrapOutcome::Restored(_) => unreachable!("no simulated server is restored"),
        };
        let what = if members.is_some() { "founds an ensemble" } else { "joins" };
        let nodes: Vec<NodeId> = members.iter().flatten().filter_map(|(_, member)| member.node).collect();
        let state = members.map(|members| Box::new(ostler_node::initial_state(members, 7, BOOTSTRAP_MS)));
        let record_bootstrap = state.is_some();
        let ends = self.may_end_at(server, CRASH_AT_BOOTSTRAP_PERCENT);
        let Discovering { uninitialized, .. } =
            self.servers[server].discovering.take().expect("the server is uninitialized");
        let home = self.servers[server].home();
        let mut host =
            SimStartup { home: &home, random: &mut self.random, at: self.now, discards_unused_data: false };
        let born = home.initialize(&mut host, uninitialized, identity, state);
        let machine = &mut self.servers[server];
        if machine.disk.crashed() {
            self.note(format_args!("s{} ends while it {what}", server + 1));
            self.rare("births that were interrupted");
            return self.crash(server);
        }
        if ends {
            machine.disk.clear_faults();
        }
        let data = match born {
            Ok(data) => data,
            Err(error) => return self.does_not_start(server, &error.to_string()),
        };
        (machine.cluster, machine.is_uninitialized) = (identity.cluster_id, false);
        self.note(format_args!("s{} {what}", server + 1));
        self.trigger(server, Trigger::Join);
        if record_bootstrap {
            self.record_bootstrap(identity.cluster_id, &nodes);
        } else {
            self.rare("servers that joined with an empty disk");
        }
        self.run(server, data);
        if !self.is_calm && self.random.chance(CRASH_AT_START_PERCENT) {
            self.crash(server);
        }
    }

    fn record_bootstrap(&mut self, cluster: u64, members: &[NodeId]) {
        self.rare("ensembles founded by empty servers");
        if members.iter().any(|node| self.servers.iter().all(|server| server.node != *node)) {
            self.rare("ensembles founded by a majority");
        }
        self.clusters.insert(cluster);
        if self.clusters.len() > 1 {
            self.rare("ensembles founded beside another one");
            // After an operator has declared the ensemble new, two servers that cannot reach each other may both
            // bootstrap. One of the two ensembles never accepts a write.
            if !self.is_new_ensemble {
                self.fail("two ensembles have been bootstrapped".to_owned());
            }
        }
    }

    /// Makes a running member discard its data. Its next start fetches everything from the other servers.
    pub(crate) fn discard_data(&mut self, server: usize, why: &str) {
        self.note(format_args!("s{} gives its data up: {why}", server + 1));
        self.rare("members that gave their data up");
        self.servers[server].damaged = Some(self.servers[server].node);
        let home = self.servers[server].home();
        // If the marker cannot be written, the next start resumes with the old data and reaches the same decision.
        let _ = LostData::mark(&*home.disk, &home.data_dir, (true, why), &mut || self.random.number() | 1);
        self.die(server, false);
        let down = self.random.between(50_000, 2_000_000);
        self.trouble(self.now + down);
        self.at(down, Event::Fault(crate::faults::Fault::Start { server }));
    }
}

/// Writes the marker file by which an operator declares that no server of the ensemble has ever had data.
pub(crate) fn declare_new_ensemble(server: &Server) {
    let home = server.home();
    let dir: &Path = &home.data_dir;
    home.disk.create_dir_all(dir).expect("a new disk can be used");
    home.disk
        .open(&dir.join(ostler_node::NEW_ENSEMBLE_FILE), ostler_storage::OpenMode::CreateNew)
        .expect("a new disk can be used");
    home.disk.sync_dir(dir).expect("a new disk can be used");
}

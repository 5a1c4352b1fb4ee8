//! Tests of cores without a network or a disk: every frame arrives immediately, and every round is durable immediately.
//! Random faults are left to the simulator.

mod agreement;
mod clients;
mod clock;
mod counters;
mod disk_space;
mod expansion;
mod failover;
mod findings;
mod forwarding;
mod long_commands;
mod mass_expiry;
mod memory;
mod placement;
mod programs;
mod reconfig;
mod resumes;
mod session_reports;
mod silence;
mod slow_disks;
mod snapshots;
mod status;
mod survival;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ostler_replication::{EntryKind, HardState, LogEntry, Nodes, Recovered, Replicator, SnapshotOffer};
use ostler_tree::{Command, EndCause, EndCondition, Member, MembershipChange, Settings, State};
use ostler_types::member::ServerSpec;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{
    ErrorCode, Generation, LogIndex, NodeId, Sequence, ServerId, SessionId, Slot, Term, WriteId,
};

use super::reconfiguration::keeps_quorum;
use super::{APPLY_BUDGET_SLICES, Core, CoreEffect, CoreNotice, CoreSettings};
use crate::codec::command::CommandBuffer;
use crate::leader::cleaner::CleanerSettings;
use crate::leader::expiry::ExpirySettings;
use crate::peer::{PeerFrame, Report, VERSION as PEER_VERSION};
use crate::replica::{FrontendRequests, Handshake, Replica, ReplicaSettings};
use crate::shared::inbox::Inbox;
use crate::{ConnId, ConnToken, FrontendId, Lease};

const TICK_MS: Millis = Millis(50);
/// Entries between two snapshots: more than most tests have.
const SNAP_COUNT: u64 = 20;
const BACKLOG_BYTES: usize = 512 << 10;

struct World {
    now: MonoTime,
    cores: Vec<Core>,
    inboxes: Vec<Arc<Inbox>>,
    /// Nodes whose outgoing frames are silently dropped.
    muted: BTreeSet<u64>,
    /// Pairs of nodes between which frames are silently dropped, the lower one first.
    cut: BTreeSet<(u64, u64)>,
    /// The frames sent, with sender and receiver.
    sent: Vec<(u64, u64, PeerFrame)>,
    news: Vec<(u64, CoreNotice)>,
    dead: BTreeSet<u64>,
    /// Nodes whose disks are stalled.
    stuck: BTreeSet<u64>,
    /// The rounds that those have received.
    unwritten: Vec<(u64, crate::Persist)>,
    /// Nodes that apply no entries.
    behind: BTreeSet<u64>,
    /// Number of snapshots started. None is ever completed.
    snapshots: u64,
    /// The last entry of each state that was handed over to be dropped.
    discarded: Vec<u64>,
    /// Offset of each node's wall clock, in milliseconds.
    ahead: BTreeMap<u64, i64>,
    /// The durable log of each node.
    disks: BTreeMap<u64, Recovered>,
}

/// A node of a newly bootstrapped ensemble.
fn founded(ids: &BTreeSet<u64>, id: u64) -> (Core, Arc<Inbox>) {
    recovered(ids, id, Recovered { applied: (1, 1), ..Recovered::default() })
}

/// A node that starts from `recovered`.
fn recovered(ids: &BTreeSet<u64>, id: u64, recovered: Recovered) -> (Core, Arc<Inbox>) {
    replayed(ids, id, &[], recovered)
}

/// A node that has applied `entries` while it read its log.
fn replayed(ids: &BTreeSet<u64>, id: u64, entries: &[LogEntry], recovered: Recovered) -> (Core, Arc<Inbox>) {
    let members: BTreeMap<ServerId, Member> = ids
        .iter()
        .map(|&node| {
            let spec = ServerSpec::parse(&format!("h{node}:1:2;3")).unwrap();
            ((node as u8).into(), Member { node: Some(NodeId(node)), spec })
        })
        .collect();
    let state = Arc::new(parking_lot::RwLock::new(State::bootstrapped(
        7,
        members,
        ids.iter().copied().map(NodeId).collect(),
        0,
    )));
    let mut replayer = crate::Replayer::new(state.clone());
    entries.iter().for_each(|entry| replayer.apply(entry).unwrap());
    let membership =
        Nodes { voters: state.read().membership().voters.iter().copied().collect(), learners: vec![] };
    let settings = ostler_replication::Settings {
        backlog_bytes: BACKLOG_BYTES,
        ..ostler_replication::Settings::new(NodeId(id))
    };
    let replicator = Replicator::new(settings, recovered, &membership).unwrap();
    let inbox = Arc::new(Inbox::default());
    let recorder = Arc::default();
    let settings = ReplicaSettings {
        server: (id as u8).into(),
        nonce: id,
        snap_count: SNAP_COUNT,
        snap_bytes: None,
        recorder,
        audit: None,
    };
    let replica = Replica::new(settings, state, vec![inbox.clone()]).after_replay(replayer.finish());
    let lease = Arc::new(Lease::new(Millis(800)));
    (Core::new(self::settings(), replicator, replica, lease, 1, MonoTime(1_000)), inbox)
}

fn compare_digest(leader: &mut Core, node: NodeId, index: LogIndex, digest: u64) {
    leader.agreement.compare(node, index, digest, &leader.replica, &leader.peers, &mut leader.effects);
}

pub(super) fn settings() -> CoreSettings {
    CoreSettings {
        address_book: None,
        placement: Default::default(),
        replicated: Settings::default(),
        cleaner: CleanerSettings::default(),
        expiry: ExpirySettings::default(),
        own_members: BTreeMap::new(),
        adopts_all_lines: false,
        is_standalone: false,
        queue_bytes: 64 << 20,
        ensemble: Arc::default(),
    }
}

impl World {
    /// Nodes 1, 2, ... of a newly bootstrapped ensemble, fully linked.
    fn new(nodes: u64) -> World {
        let ids: BTreeSet<u64> = (1..=nodes).collect();
        let (mut cores, mut inboxes) = (Vec::new(), Vec::new());
        for &id in &ids {
            let (core, inbox) = founded(&ids, id);
            cores.push(core);
            inboxes.push(inbox);
        }
        let mut world = World {
            now: MonoTime(1_000),
            cores,
            inboxes,
            muted: BTreeSet::new(),
            cut: BTreeSet::new(),
            sent: Vec::new(),
            news: Vec::new(),
            dead: BTreeSet::new(),
            stuck: BTreeSet::new(),
            unwritten: Vec::new(),
            behind: BTreeSet::new(),
            snapshots: 0,
            discarded: Vec::new(),
            ahead: BTreeMap::new(),
            disks: ids
                .iter()
                .map(|&id| (id, Recovered { applied: (1, 1), ..Recovered::default() }))
                .collect(),
        };
        for a in &ids {
            for b in ids.iter().filter(|b| *b != a) {
                world.core(*a).link_up(NodeId(*b), (*b as u8).into(), PEER_VERSION, MonoTime(1_000));
            }
        }
        world
    }

    fn core(&mut self, node: u64) -> &mut Core {
        &mut self.cores[node as usize - 1]
    }

    /// Runs until no node has work.
    fn settle(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for node in
                (1..=self.cores.len() as u64).filter(|node| !self.dead.contains(node)).collect::<Vec<_>>()
            {
                let now = self.now;
                let ahead = self.ahead.get(&node).copied().unwrap_or(0);
                let slices = if self.behind.contains(&node) { 0 } else { APPLY_BUDGET_SLICES };
                self.core(node).advance_with(now, now.get() as i64 + ahead, Some(slices), None).unwrap();
                for effect in self.core(node).take_effects() {
                    is_busy = true;
                    match effect {
                        CoreEffect::Send { node: to, frame, .. } => self.deliver(node, to.0, frame),
                        CoreEffect::Persist(round) if self.stuck.contains(&node) => {
                            self.unwritten.push((node, round))
                        }
                        CoreEffect::Persist(round) => self.persist(node, round),
                        CoreEffect::Notice(news) => self.news.push((node, news)),
                        CoreEffect::WriteSnapshot { .. } => self.snapshots += 1,
                        CoreEffect::Discard(state) => self.discarded.push(state.applied_index().0),
                        CoreEffect::FetchSnapshot { .. } | CoreEffect::Wake(_) => {}
                    }
                }
            }
        }
    }

    fn deliver(&mut self, from: u64, to: u64, frame: Bytes) {
        self.sent.push((from, to, PeerFrame::decode(frame.clone()).unwrap()));
        let is_cut = self.cut.contains(&(from.min(to), from.max(to)));
        if !self.muted.contains(&from) && !self.dead.contains(&to) && !is_cut {
            let now = self.now;
            self.core(to).frame(NodeId(from), frame, now).unwrap();
        }
    }

    fn pass(&mut self, ms: Millis) {
        for _ in 0..ms.get() / TICK_MS.get() {
            self.now += TICK_MS;
            let now = self.now;
            for node in
                (1..=self.cores.len() as u64).filter(|node| !self.dead.contains(node)).collect::<Vec<_>>()
            {
                self.core(node).tick(now);
            }
            self.settle();
        }
    }

    fn persist(&mut self, node: u64, round: crate::Persist) {
        let disk = self.disks.entry(node).or_default();
        disk.hard_state = round.hard_state.unwrap_or(disk.hard_state);
        for entry in round.entries {
            disk.entries.truncate(disk.entries.partition_point(|old| old.index < entry.index));
            disk.entries.push(entry);
        }
        self.core(node).persisted(round.number);
        for (to, frame) in round.then_send {
            self.deliver(node, to.0, frame);
        }
    }

    /// Lets the stuck disks complete the rounds that they have received.
    fn recover_disks(&mut self) {
        self.stuck.clear();
        std::mem::take(&mut self.unwritten).into_iter().for_each(|(node, round)| self.persist(node, round));
    }

    /// Advances time without a Raft tick.
    fn skip(&mut self, ms: Millis) {
        self.now += ms;
        self.settle();
    }

    /// Links two nodes with the given protocol version.
    fn link(&mut self, a: u64, b: u64, version: u16) {
        let now = self.now;
        for (a, b) in [(a, b), (b, a)] {
            self.core(a).link_up(NodeId(b), (b as u8).into(), version, now);
        }
    }

    /// Kills a node that has no snapshot, and restarts it at once from its log.
    fn restart(&mut self, node: u64) {
        let (ids, now) = (self.disks.keys().copied().collect::<BTreeSet<_>>(), self.now);
        let at = node as usize - 1;
        (self.cores[at], self.inboxes[at]) = recovered(&ids, node, self.disks[&node].clone());
        // Each process numbers its reports from another start.
        self.cores[at].reports = super::SessionReports::new(1, now.get() << 32, now);
        for other in ids.into_iter().filter(|&other| other != node) {
            self.core(other).link_down(NodeId(node), true, now);
            self.link(node, other, PEER_VERSION);
        }
        self.settle();
    }

    /// Elects node 1 and waits until all nodes serve.
    fn led_by_first(nodes: u64) -> World {
        World::led_by_first_with(nodes, &ExpirySettings::default())
    }

    /// Node 3 has been down since nodes 1 and 2 started.
    fn forget_third(&mut self) {
        self.dead.insert(3);
        for (node, other) in [(1, 2), (2, 1)] {
            let (now, core) = (self.now, self.core(node));
            core.peers = super::Peers::new(NodeId(node));
            core.nodes_changed();
            core.peers.link_up(NodeId(other), (other as u8).into(), PEER_VERSION, now);
        }
    }

    /// The smallest ensemble whose reports need confirmation rounds.
    fn with_rounds() -> World {
        World::led_by_first(4)
    }

    fn led_by_first_with(nodes: u64, expiry: &ExpirySettings) -> World {
        let mut world = World::new(nodes);
        for core in &mut world.cores {
            core.settings.expiry = expiry.clone();
        }
        world.core(1).replicator.campaign();
        world.settle();
        world.pass(Millis(500));
        for node in 1..=nodes {
            assert_eq!(world.core(node).role.leader(), Some(NodeId(1)));
            assert!(world.core(node).is_serving());
        }
        world.sent.clear();
        world
    }

    /// Requests a session on `node`.
    fn ask_session(&mut self, node: u64) {
        let now = self.now;
        let connection = ConnToken { id: ConnId(0), serial: 1 };
        let create =
            Handshake::Create { connection, timeout_ms: 4_000, secret_hash: Some([0; 32]), received: now };
        let requests = FrontendRequests {
            frontend: FrontendId(0),
            commands: Default::default(),
            handshakes: vec![create],
            touches: vec![],
            heard_through: now,
            barrier: None,
            installs: 0,
        };
        self.core(node).receive(requests, now);
    }

    fn sessions(&mut self, node: u64) -> usize {
        self.core(node).replica.state().read().sessions().len()
    }

    fn reports(&self, from: u64) -> Vec<u64> {
        let number = |frame: &PeerFrame| match frame {
            PeerFrame::Report(report) => Some(report.number),
            _ => None,
        };
        self.sent
            .iter()
            .filter(|(sender, ..)| *sender == from)
            .filter_map(|(.., frame)| number(frame))
            .collect()
    }
}

#[test]
fn a_write_takes_two_messages_to_each_follower_and_one_back() {
    let mut world = World::led_by_first(3);
    world.ask_session(1);
    world.settle();
    assert!((1..=3).all(|node| world.sessions(node) == 1));
    let messages = |from, to| {
        let is_one = |frame: &PeerFrame| matches!(frame, PeerFrame::Consensus(_));
        world.sent.iter().filter(|sent| (sent.0, sent.1) == (from, to) && is_one(&sent.2)).count()
    };
    for follower in [2, 3] {
        assert_eq!((messages(1, follower), messages(follower, 1)), (2, 1));
    }
}

#[test]
fn while_the_disk_writes_few_commands_wait_for_more_and_many_do_not() {
    let mut world = World::led_by_first(1);
    let mut rounds = |sessions, done: Option<u64>| -> Vec<u64> {
        (0..sessions).for_each(|_| world.ask_session(1));
        done.into_iter().for_each(|number| world.core(1).persisted(number));
        let now = world.now;
        world.core(1).advance(now, now.get() as i64).unwrap();
        let number = |effect| if let CoreEffect::Persist(round) = effect { Some(round.number) } else { None };
        world.core(1).take_effects().into_iter().filter_map(number).collect()
    };
    let [first] = rounds(1, None)[..] else { panic!("an idle disk begins at once") };
    assert_eq!((rounds(1, None), rounds(1, None)), (vec![], vec![]));
    let [_second] = rounds(1, Some(first))[..] else { panic!("all three share the next fsync") };
    let [third] = rounds(500, None)[..] else { panic!("so many are written while others are applied") };
    assert!(rounds(500, None).is_empty(), "two rounds at most");
    assert_eq!(rounds(0, Some(third)).len(), 1);
}

#[test]
fn the_end_of_a_session_does_not_wait_for_more_commands() {
    let mut world = World::led_by_first(1);
    world.ask_session(1);
    world.settle();
    let now = world.now;
    let [(_, session)] = world.core(1).deadlines(now)[..] else { panic!("one session") };
    world.stuck.insert(1);
    world.ask_session(1);
    world.settle();
    assert!(world.core(1).may_expire());
    assert!(world.core(1).kill(session, now, now.get() as i64));
    world.settle();
    assert_eq!(world.core(1).rounds.in_flight(), 2);
    assert!(!world.core(1).may_expire(), "no other is ended meanwhile, whose client may come back");
}

#[test]
fn every_follower_campaigns_after_the_leader_exits() {
    for lagging in 2..=3 {
        let mut world = World::led_by_first(3);
        world.dead.insert(1);
        // The other follower schedules no campaign, so it cannot become the candidate.
        let now = world.now;
        world.core(lagging).link_down(NodeId(1), true, now);
        world.core(5 - lagging).replicator.leader_exited();
        world.settle();
        // Less than the shortest election timeout.
        for _ in 0..12 {
            world.now += Millis(10);
            world.settle();
        }
        assert_eq!(
            world.core(lagging).role.leader(),
            Some(NodeId(lagging)),
            "node {lagging} campaigns when scheduled"
        );
    }
}

#[test]
fn a_new_cluster_elects_its_first_leader_before_an_election_timeout() {
    for dead in [None, Some(1), Some(2), Some(3)] {
        let mut world = World::new(3);
        world.dead.extend(dead);
        for _ in 0..12 {
            world.now += Millis(10);
            world.settle();
        }
        assert_eq!(world.cores.iter().filter(|core| core.is_leader()).count(), 1, "without {dead:?}");
    }
}

#[test]
fn a_candidate_that_was_too_early_campaigns_again() {
    for early in 2..=3 {
        let mut world = World::led_by_first(3);
        world.dead.insert(1);
        let now = world.now;
        world.core(early).link_down(NodeId(1), true, now);
        // The other follower still considers the leader alive, and does not vote.
        for _ in 0..4 {
            world.settle();
            world.now += Millis(10);
        }
        assert_eq!(world.core(early).role.leader(), None);
        world.core(5 - early).replicator.leader_exited();
        for _ in 0..12 {
            world.settle();
            world.now += Millis(10);
        }
        assert_eq!(world.core(early).role.leader(), Some(NodeId(early)));
    }
}

#[test]
fn a_new_disk_replaces_an_absent_one_and_votes_only_after_catching_up() {
    let mut world = World::led_by_first(3);
    world.dead.extend([3, 4]);
    let now = world.now;
    world.core(1).link_down(NodeId(3), true, now);
    world.core(1).uninitialized_peer(3.into(), NodeId(4), now);
    world.pass(Millis(1_000));
    assert_eq!(
        world.core(1).status().membership.voters,
        [NodeId(1), NodeId(2), NodeId(3)],
        "the old disk may only be restarting"
    );
    world.pass(Millis(5_000));
    let now = world.now;
    world.core(1).uninitialized_peer(3.into(), NodeId(4), now);
    world.settle();
    world.pass(Millis(300));
    let expected = Nodes { voters: vec![NodeId(1), NodeId(2)], learners: vec![NodeId(4)] };
    assert_eq!(world.core(1).status().membership, expected, "two steps in a quiet ensemble");
    let now = world.now;
    world.core(1).link_up(NodeId(4), 3.into(), PEER_VERSION, now);
    world.pass(Millis(1_000));
    assert_eq!(world.core(1).status().membership, expected, "it has acknowledged nothing");
}

#[test]
fn a_snapshot_that_could_not_be_written_is_not_begun_again_at_once() {
    let mut world = World::led_by_first(1);
    let write = |world: &mut World| {
        for _ in 0..2 * SNAP_COUNT {
            world.ask_session(1);
            world.settle();
        }
    };
    write(&mut world);
    assert_eq!(world.snapshots, 1);
    world.core(1).snapshot_failed();
    write(&mut world);
    assert_eq!(world.snapshots, 1, "one is due again, and the disk may still be full");
    world.pass(Millis(2_000));
    assert_eq!(world.snapshots, 2);
}

#[test]
fn a_snapshot_request_is_served_by_a_later_snapshot() {
    let mut world = World::led_by_first(1);
    world.core(1).request_snapshot();
    world.settle();
    assert_eq!(world.snapshots, 1);
    // The snapshot does not hold entries that are applied from now on.
    world.core(1).request_snapshot();
    world.core(1).request_snapshot();
    world.settle();
    assert_eq!(world.snapshots, 1);
    let offer = SnapshotOffer {
        index: LogIndex(1),
        term: Term(1),
        voters: vec![NodeId(1)],
        learners: vec![],
        ticket: Bytes::new(),
    };
    world.core(1).snapshot_written(offer);
    world.settle();
    assert_eq!(world.snapshots, 2);
    world.core(1).snapshot_failed();
    world.pass(Millis(2_000));
    assert_eq!(world.snapshots, 2, "a failed request is not retried");
}

#[test]
fn a_linked_disk_from_an_abandoned_replacement_is_proposed_again() {
    let mut world = World::led_by_first(3);
    world.dead.extend([3, 4]);
    let now = world.now;
    world.core(1).link_down(NodeId(3), true, now);
    // The node joined in a replacement that was then abandoned, so it is initialized but not a member.
    world.core(1).link_up(NodeId(4), 3.into(), PEER_VERSION, now);
    world.pass(Millis(1_000));
    assert_eq!(
        world.core(1).status().membership.voters,
        [NodeId(1), NodeId(2), NodeId(3)],
        "the old disk may only be restarting"
    );
    world.pass(Millis(6_000));
    let expected = Nodes { voters: vec![NodeId(1), NodeId(2)], learners: vec![NodeId(4)] };
    assert_eq!(world.core(1).status().membership, expected);
}

#[test]
fn the_reconfig_timeout_restarts_each_time_a_server_is_missing() {
    let mut world = World::led_by_first(3);
    let is_pending = |world: &mut World| world.core(1).replica.state().read().membership().pending.is_some();
    world.dead.extend([3, 4]);
    let now = world.now;
    world.core(1).link_down(NodeId(3), true, now);
    world.pass(Millis(6_000));
    let now = world.now;
    world.core(1).uninitialized_peer(3.into(), NodeId(4), now);
    world.pass(Millis(1_000));
    // The new disk connects late, and takes long to catch up.
    let now = world.now;
    world.core(1).link_up(NodeId(4), 3.into(), PEER_VERSION, now);
    world.pass(Millis(31_000));
    assert!(is_pending(&mut world));
    let now = world.now;
    world.core(1).link_down(NodeId(4), false, now);
    world.pass(Millis(29_000));
    assert!(is_pending(&mut world), "the first wait does not count");
    world.pass(Millis(2_000));
    assert!(!is_pending(&mut world));
}

#[test]
fn an_empty_disk_does_not_stand_for_the_voter_it_replaces() {
    let mut world = World::led_by_first(3);
    world.dead.extend([3, 4]);
    let now = world.now;
    world.core(1).link_down(NodeId(3), true, now);
    world.core(1).uninitialized_peer(3.into(), NodeId(4), now);
    let members = world.core(1).replica.state().read().membership().clone();
    let there = [1_u8, 2, 3].map(|server| world.core(1).peers.is_reachable(server.into(), &members, now));
    assert_eq!(there, [true, true, false]);
    // Without the vote of server 2 nothing could be committed any more, the replacement of server 3 included.
    let core = world.core(1);
    assert!(!keeps_quorum(MembershipChange::AddLearner { node: NodeId(2) }, &core.peers, |node| core
        .peers
        .is_own_or_up(node)));
    assert!(keeps_quorum(MembershipChange::Remove { node: NodeId(3) }, &core.peers, |node| core
        .peers
        .is_own_or_up(node)));
    assert!(keeps_quorum(MembershipChange::AddLearner { node: NodeId(4) }, &core.peers, |node| core
        .peers
        .is_own_or_up(node)));
    core.link_up(NodeId(4), 3.into(), PEER_VERSION, now);
    assert!(
        keeps_quorum(MembershipChange::AddVoter { node: NodeId(4) }, &core.peers, |node| core
            .peers
            .is_own_or_up(node)),
        "three of four"
    );
}

#[test]
fn an_unauthenticated_peer_counts_as_reachable_but_replaces_no_disk() {
    let mut world = World::led_by_first(3);
    world.dead.insert(3);
    let now = world.now;
    world.core(1).link_down(NodeId(3), true, now);
    let mut members = world.core(1).replica.state().read().membership().clone();
    members.members.get_mut(&Slot(3)).unwrap().node = None;
    assert!(!world.core(1).peers.is_reachable(3.into(), &members, now));
    for _ in 0..8 {
        let now = world.now;
        world.core(1).unauthenticated_peer(3.into(), now);
        assert!(world.core(1).peers.is_reachable(3.into(), &members, now));
        world.pass(Millis(1_000));
    }
    assert_eq!(
        world.core(1).status().membership.voters,
        [1, 2, 3].map(NodeId),
        "the old disk keeps its place"
    );
    let later = world.now + Millis(6_000);
    assert!(!world.core(1).peers.is_reachable(3.into(), &members, later));
}

#[test]
fn a_leader_whose_disk_has_stopped_hands_over() {
    let mut world = World::led_by_first(3);
    world.stuck.insert(1);
    for _ in 0..5 {
        world.ask_session(2);
        world.settle();
    }
    assert_eq!(world.sessions(2), 5);
    world.pass(Millis(7_000));
    assert!(
        world.news.iter().any(|(node, news)| *node == 1 && matches!(news, CoreNotice::DiskStalled { .. }))
    );
    assert_ne!(world.core(2).role.leader(), Some(NodeId(1)));
    assert_eq!((world.sessions(2), world.sessions(3)), (5, 5));
}

#[test]
fn a_leader_whose_state_differs_from_both_followers_stops_serving() {
    let mut world = World::led_by_first(3);
    for _ in 0..64 {
        world.ask_session(1);
        world.settle();
    }
    let leader = world.core(1);
    let (index, ours) = leader.replica.checkpoints().next_back().unwrap();
    compare_digest(leader, NodeId(2), index, !ours);
    assert!(leader.is_serving(), "one follower is no majority");
    compare_digest(leader, NodeId(3), index, !ours);
    assert!(!leader.is_serving());
    world.settle();
    assert!(world.news.contains(&(1, CoreNotice::Diverged { index, ours, expected: !ours })));
}

#[test]
fn a_dropped_report_is_sent_again() {
    let mut world = World::led_by_first(2);
    world.muted.insert(2);
    let session = SessionId(5);
    let now = world.now;
    world.core(2).reports.heard(FrontendId(0), vec![(session, now)], now, Some(1));
    world.settle();
    world.muted.clear();
    world.core(2).unreachable(NodeId(1));
    world.sent.clear();
    world.settle();
    assert!(!world.reports(2).is_empty());
    let again = world.sent.iter().any(|(_, _, frame)| {
        matches!(frame, PeerFrame::Report(report) if report.touches.iter().any(|&(id, _)| id == session))
    });
    assert!(again, "the touch is in the next report");
}

#[test]
fn a_server_that_does_not_lead_is_not_asked_twice_in_a_term() {
    let mut world = World::led_by_first(2);
    // The node has stepped down without notifying the others.
    world.core(1).replicator.leader_exited();
    world.muted.insert(1);
    world.ask_session(2);
    world.settle();
    let forwards = |world: &World| {
        world
            .sent
            .iter()
            .filter(|(from, _, frame)| *from == 2 && matches!(frame, PeerFrame::Forward { .. }))
            .count()
    };
    assert_eq!(forwards(&world), 1);
    let (term, now) = (world.core(2).replicator.term(), world.now);
    world.core(2).frame(NodeId(1), [&[1, 3][..], &term.0.to_be_bytes()].concat().into(), now).unwrap();
    world.settle();
    assert_eq!(forwards(&world), 1);
    world.muted.clear();
    world.core(2).replicator.leader_exited();
    world.core(2).replicator.campaign();
    world.settle();
    assert_eq!(world.sessions(1), 1, "the next leader gets it");
}

#[test]
fn commands_forwarded_for_another_term_are_dropped() {
    let mut world = World::led_by_first(2);
    world.ask_session(2);
    world.muted.insert(2);
    world.settle();
    let forward = world.sent.iter().find_map(|(_, _, frame)| match frame {
        PeerFrame::Forward { term, commands, .. } => Some((*term, commands.clone())),
        _ => None,
    });
    let (term, commands) = forward.unwrap();
    let (before, now) = (Term(term.0 - 1), world.now);
    for (term, is_taken) in [(before, false), (term, true)] {
        let frame = PeerFrame::Forward { term, commands: commands.clone(), tickets: Default::default() };
        world.core(1).frame(NodeId(2), frame.encode(), now).unwrap();
        assert_eq!(!world.core(1).proposer.batch().is_empty(), is_taken);
    }
}

/// Node 2 is offered a snapshot by node 1 (`docs/reference/peer-protocol.md`, "Consensus messages").
fn offer(world: &mut World, index: u64) {
    let term = world.core(1).replicator.term();
    offer_in(world, term, (term, index));
}

fn offer_in(world: &mut World, term: Term, (last_term, index): (Term, u64)) {
    let now = world.now;
    let mut bytes = vec![1, 7, 2];
    // to, from, term; then log term, index, commit, commit term, reject hint, request of a snapshot.
    let numbers = [2, 1, term.0, 0, 0, 0, 0, 0, 0];
    numbers.into_iter().for_each(|number: u64| bytes.extend_from_slice(&number.to_be_bytes()));
    // No context, no entries.
    bytes.extend_from_slice(&[0; 8]);
    bytes.extend_from_slice(&index.to_be_bytes());
    bytes.extend_from_slice(&last_term.0.to_be_bytes());
    bytes.extend_from_slice(&2u16.to_be_bytes());
    [1u64, 2].into_iter().for_each(|voter| bytes.extend_from_slice(&voter.to_be_bytes()));
    // No learners, no ticket.
    bytes.extend_from_slice(&[0; 6]);
    let message = ostler_replication::PeerMessage::decode(bytes.into()).unwrap();
    world.core(2).frame(NodeId(1), PeerFrame::Consensus(message).encode(), now).unwrap();
}

fn state_at(index: u64, term: Term) -> Box<State> {
    let mut state = State::new();
    state.begin_entry(term, LogIndex(index), 0);
    Box::new(state)
}

#[test]
fn requests_from_before_a_snapshot_are_dropped_with_their_connections() {
    let mut world = World::led_by_first(2);
    let term = world.core(1).replicator.term();
    offer(&mut world, 500);
    world.dead.insert(1);
    world.core(2).snapshot_fetched(LogIndex(500), state_at(500, term)).unwrap();
    world.settle();
    assert!(world.news.contains(&(2, CoreNotice::Installed { index: LogIndex(500) })));
    assert!(world.inboxes[1].is_waiting(), "the frontend is notified");
    let pending = world.core(2).replica.pending().1;
    // Commands numbered before and after the frontend saw the snapshot.
    for (installs, groups) in [(0, pending), (1, pending + 1)] {
        let mut commands = CommandBuffer::default();
        let (session, generation) = (SessionId(1), Generation(1));
        let (sequence, error) = (Sequence(2), ErrorCode::BadArguments);
        commands.push_command(&Command::Refused { id: WriteId { session, generation, sequence }, error });
        let (frontend, heard_through, now) = (FrontendId(0), world.now, world.now);
        let (handshakes, touches, barrier) = (vec![], vec![], None);
        let requests =
            FrontendRequests { frontend, commands, handshakes, touches, heard_through, barrier, installs };
        world.core(2).receive(requests, now);
        assert_eq!(world.core(2).replica.pending().1, groups);
    }
}

#[test]
fn a_follower_forwards_no_more_than_its_queue_holds() {
    let mut world = World::led_by_first(3);
    world.core(2).settings.queue_bytes = 4_000;
    world.muted.insert(2);
    (0..500).for_each(|_| world.ask_session(2));
    world.settle();
    let forwarded = world.sent.iter().map(|(.., frame)| match frame {
        PeerFrame::Forward { commands, .. } => commands.len(),
        _ => 0,
    });
    assert!((1_900..=2_000).contains(&forwarded.sum::<usize>()));
    world.muted.clear();
    world.core(2).link_changed(NodeId(1));
    world.settle();
    assert_eq!(world.sessions(2), 500, "the rest follows");
}

#[test]
fn a_snapshot_in_the_middle_of_an_entry_leaves_the_next_entry_whole() {
    let mut world = World::led_by_first(2);
    let (term, now) = (world.core(1).replicator.term(), world.now);
    world.behind.insert(2);
    (0..2_000).for_each(|_| world.ask_session(1));
    world.settle();
    world.core(2).advance_with(now, now.get() as i64, Some(1), None).unwrap();
    assert!(world.core(2).replica.cursor().commands_applied() > 0, "a part of the entry is applied");
    // It misses an entry, and gets a snapshot instead.
    world.dead.insert(2);
    world.ask_session(1);
    world.settle();
    world.dead.clear();
    let index = world.core(1).replicator.last().0;
    offer(&mut world, index.0);
    world.core(2).snapshot_fetched(index, state_at(index.0, term)).unwrap();
    world.settle();
    assert!(world.news.contains(&(2, CoreNotice::Installed { index })));
    world.behind.clear();
    let settings = Settings { extended_types_enabled: true, ..Settings::default() };
    world.core(1).role.tasks_mut().unwrap().propose(&Command::Configure(settings));
    world.settle();
    assert!(world.core(2).replica.state().read().settings().extended_types_enabled);
}

#[test]
fn a_snapshot_that_could_not_be_fetched_is_fetched_when_it_is_offered_again() {
    let mut world = World::led_by_first(2);
    let is_fetch = |effect: &CoreEffect| matches!(effect, CoreEffect::FetchSnapshot { .. });
    for attempt in 1..=2 {
        offer(&mut world, 500);
        assert!(world.core(2).take_effects().iter().any(is_fetch), "attempt {attempt}");
        world.core(2).fetch_failed(LogIndex(500));
    }
    world.settle();
    assert!(world.sent.contains(&(2, 1, PeerFrame::SnapshotFailed { index: LogIndex(500) })));
}

#[test]
fn a_notice_of_removal_counts_only_if_it_is_newer_than_the_snapshot_that_is_being_installed() {
    for (notice, is_removed) in [(499, false), (501, true)] {
        let mut world = World::led_by_first(2);
        let term = world.core(1).replicator.term();
        offer(&mut world, 500);
        world.core(2).snapshot_fetched(LogIndex(500), state_at(500, term)).unwrap();
        world.core(2).handle_not_member(NodeId(1), LogIndex(notice));
        assert_eq!(world.core(2).status().removed, is_removed, "{notice}");
    }
}

#[test]
fn an_offer_during_an_installation_is_refused() {
    let mut world = World::led_by_first(2);
    let term = world.core(1).replicator.term();
    offer(&mut world, 500);
    world.core(2).snapshot_fetched(LogIndex(500), state_at(500, term)).unwrap();
    offer(&mut world, 600);
    world.sent.clear();
    world.dead.insert(1);
    world.settle();
    assert!(world.sent.contains(&(2, 1, PeerFrame::SnapshotFailed { index: LogIndex(600) })));
}

#[test]
fn a_late_offer_of_a_deposed_leader_does_not_replace_the_current_one() {
    let mut world = World::led_by_first(2);
    let term = world.core(1).replicator.term();
    offer(&mut world, 500);
    let before = Term(term.0 - 1);
    offer_in(&mut world, before, (before, 400));
    world.core(2).snapshot_fetched(LogIndex(500), state_at(500, term)).unwrap();
    world.dead.insert(1);
    world.settle();
    assert!(world.news.contains(&(2, CoreNotice::Installed { index: LogIndex(500) })));
}

/// Node 2 fetches the snapshot of entry 500, and node 1 begins another term. Returns both terms too.
fn elected_again_during_a_transfer() -> (World, Term, Term) {
    let mut world = World::led_by_first(2);
    let first = world.core(1).replicator.term();
    offer(&mut world, 500);
    for node in [1, 2] {
        world.core(node).replicator.leader_exited();
    }
    world.core(1).replicator.campaign();
    world.settle();
    let second = world.core(1).replicator.term();
    assert!(second > first && world.core(2).replicator.term() == second);
    (world, first, second)
}

#[test]
fn a_deposed_leaders_snapshot_does_not_block_the_next_leaders() {
    let (mut world, first, second) = elected_again_during_a_transfer();
    // Both events in one iteration.
    world.core(2).snapshot_fetched(LogIndex(500), state_at(500, first)).unwrap();
    offer(&mut world, 500);
    world.core(2).snapshot_fetched(LogIndex(500), state_at(500, second)).unwrap();
    world.dead.insert(1);
    let replaced = world.core(2).applied().0;
    world.settle();
    assert_eq!(world.discarded, [500, replaced]);
    assert!(world.news.contains(&(2, CoreNotice::Installed { index: LogIndex(500) })));
}

#[test]
#[should_panic(expected = "LostLog")]
fn a_server_with_a_stale_log_copy_detects_the_loss_before_it_catches_up() {
    let mut world = World::led_by_first(3);
    world.ask_session(1);
    world.settle();
    // After one heartbeat, the leader has recorded that all nodes have the entry.
    world.pass(Millis(200));
    let now = world.now;
    world.core(1).link_down(NodeId(2), true, now);
    // Frames in flight are lost.
    world.core(1).unreachable(NodeId(2));
    (world.cores[1], world.inboxes[1]) = founded(&BTreeSet::from([1, 2, 3]), 2);
    for (a, b) in [(1, 2), (2, 1), (2, 3), (3, 2)] {
        world.core(a).link_up(NodeId(b), (b as u8).into(), PEER_VERSION, now);
    }
    // Under load entries come before the next heartbeat is due.
    world.ask_session(1);
    world.settle();
}

#[test]
fn a_server_alone_knows_everything_only_when_its_log_is_applied() {
    let mut world = World::new(1);
    // The node leads at once, but its entries wait for the disk.
    world.stuck.insert(1);
    world.settle();
    assert!(world.core(1).replicator.is_leader() && !world.core(1).lease.is_alone());
    assert!(World::led_by_first(1).core(1).lease.is_alone());
}

#[test]
fn leader_tasks_start_with_the_first_entry_of_the_term() {
    let mut world = World::new(1);
    let entry = |index| LogEntry {
        term: Term(1),
        index: LogIndex(index),
        kind: EntryKind::Normal,
        data: Bytes::new(),
    };
    // The hard state marks the first entry as committed. The second may have been acknowledged too.
    let hard_state = HardState { term: 1, vote: NodeId(1), commit: 2 };
    let on_disk = Recovered { applied: (1, 1), hard_state, entries: vec![entry(2), entry(3)] };
    let (core, inbox) = recovered(&BTreeSet::from([1]), 1, on_disk);
    (world.cores, world.inboxes) = (vec![core], vec![inbox]);
    world.stuck.insert(1);
    world.settle();
    let core = world.core(1);
    assert!(core.replicator.is_leader());
    assert_eq!(core.applied(), LogIndex(2));
    assert!(!core.role.is_leading() && !core.lease.is_alone() && !core.is_serving());
}

#[test]
fn a_reconnect_extends_that_servers_sessions_by_a_third() {
    let mut world = World::led_by_first(3);
    world.ask_session(2);
    world.settle();
    world.pass(Millis(100));
    let now = world.now;
    let [(before, session)] = world.core(1).deadlines(now)[..] else { panic!("one session") };
    // The process restarts within two report intervals, and has lost the session activity of that time.
    world.core(1).link_down(NodeId(2), false, now);
    world.core(1).link_up(NodeId(2), 2.into(), PEER_VERSION, now);
    assert_eq!(world.core(1).deadlines(now), [(before + Millis(4_000 / 3), session)]);
}

#[test]
fn a_lost_kill_is_forwarded_to_the_next_leader() {
    let mut world = World::led_by_first(3);
    world.ask_session(3);
    world.settle();
    let now = world.now;
    let [(_, session)] = world.core(1).deadlines(now)[..] else { panic!("one session") };
    let mut commands = CommandBuffer::default();
    let (condition, cause) = (EndCondition::Always, EndCause::Killed);
    commands.push_command(&Command::EndSession {
        session,
        condition,
        cause,
        last_heard_ms: 0,
        owner: Slot(3),
    });
    world.muted.insert(2);
    world.core(2).replica.receive(FrontendId(0), commands, vec![], 0, now);
    world.settle();
    world.muted.clear();
    assert_eq!(world.sessions(1), 1, "the forwarded command is lost");
    for node in 1..=3 {
        world.core(node).replicator.leader_exited();
    }
    world.core(3).replicator.campaign();
    world.settle();
    assert_eq!((world.sessions(1), world.sessions(2)), (0, 0));
    assert!(world.core(2).is_settled(), "nothing waits for it any more");
}

#[test]
fn unproposed_leader_commands_are_dropped_at_step_down() {
    let mut world = World::led_by_first(3);
    world.ask_session(2);
    world.settle();
    let now = world.now;
    let [(_, session)] = world.core(1).deadlines(now)[..] else { panic!("one session") };
    // The disks are busy, so no further entries are proposed.
    world.stuck.extend([1, 2]);
    for _ in 0..5 {
        world.ask_session(2);
        world.core(1).proposer.batch_mut().mark_urgent();
        world.settle();
    }
    assert!(world.core(1).kill(session, now, now.get() as i64));
    world.settle();
    assert!(!world.core(1).proposer.batch().is_empty(), "it is decided, and waits");
    world.stuck.clear();
    for node in 1..=3 {
        world.core(node).replicator.leader_exited();
    }
    world.core(1).replicator.campaign();
    world.settle();
    world.pass(Millis(200));
    assert!(world.core(1).replicator.is_leader());
    // Its client may have been heard, or have moved, under another leader meanwhile.
    let state = world.core(2).replica.state().clone();
    assert!(state.read().session(session).is_some());
    assert_eq!(world.sessions(2), 6, "the follower forwards its commands again");
}

#[test]
fn a_server_that_missed_its_removal_is_notified_when_it_reports() {
    let mut world = World::led_by_first(3);
    let now = world.now;
    let report = PeerFrame::Report(Report { number: 1, applied: LogIndex(1), ..Report::default() });
    world.core(1).link_up(NodeId(9), 9.into(), PEER_VERSION, now);
    world.core(1).frame(NodeId(9), report.encode(), now).unwrap();
    let answers = world.core(1).take_effects();
    let index = world.core(1).applied();
    let expected = PeerFrame::NotMember { index }.encode();
    let is_notified = answers.iter().any(
        |effect| matches!(effect, CoreEffect::Send { node: NodeId(9), frame, .. } if *frame == expected),
    );
    assert!(is_notified);
    // The node accepts the notice only from a server with a higher applied index.
    for (beyond, is_out) in [(0, false), (1, true)] {
        let index = LogIndex(world.core(3).applied().0 + beyond);
        world.core(3).frame(NodeId(1), PeerFrame::NotMember { index }.encode(), now).unwrap();
        world.settle();
        assert_eq!(world.news.contains(&(3, CoreNotice::Removed)), is_out);
    }
    // The node keeps reporting periodically, not in reaction to each notice.
    let told = PeerFrame::NotMember { index: LogIndex(world.core(3).applied().0 + 1) };
    world.core(3).frame(NodeId(1), told.encode(), now).unwrap();
    world.core(3).advance(now, now.get() as i64).unwrap();
    let reports = world.core(3).take_effects();
    assert!(!reports.iter().any(|effect| matches!(effect, CoreEffect::Send { .. })));
}

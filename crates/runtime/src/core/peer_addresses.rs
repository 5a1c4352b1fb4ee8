//! Identities and addresses of the other servers: from the replicated membership, or from the configuration before that
//! exists.
//!
//! A reconfig may change the addresses of any or all servers, and each must stay reachable while only some have applied
//! the change. So each server opens its new ports as soon as the change is proposed, keeps the old ones, and announces
//! its own address. Its peers try every port that it has had on its host.
//!
//! [`ostler_engine::identity`] decides which addresses and processes count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use ostler_config::{EnsembleConfig, is_everywhere};
use ostler_engine::identity::{self, Location, SoleVoter};
use ostler_engine::{CoreStatus, SharedState, TIME_REPORT_VERSION, oldest_version_for};
use ostler_peers::{Hello, KnownServers, PeerAddress, PeerStatus, PeerTarget, Peers, Refusal, RefusalCode};
use ostler_tree::{PendingChange, ServerLines, State};
use ostler_types::member::ServerSpec;
use ostler_types::{NodeId, ServerId, Zxid};
use parking_lot::Mutex;

use super::foreign_lines::{self, ForeignLines};

/// Maximum number of addresses tried for one server.
const MAX_ADDRESSES: usize = 8;

/// Supplies the peer transport with addresses to dial, and checks the membership of connecting servers.
pub struct PeerAddressBook {
    config: EnsembleConfig,
    /// The replicated state; `None` while this server is uninitialized.
    state: Mutex<Option<SharedState>>,
    /// The values last passed to the peer transport.
    published: Mutex<Published>,
    is_stale: AtomicBool,
    policy: PeerPolicy,
    has_leader: AtomicBool,
    has_known_leader: AtomicBool,
    has_served: AtomicBool,
    /// Servers that have shown this server's data to be an old copy, until the core is told.
    newer: Mutex<BTreeSet<ServerId>>,
}

/// The facts, other than the lines, that decide which peers count.
#[derive(Default)]
pub(crate) struct PeerPolicy {
    /// With `reconfig`, a file that cannot be rewritten lacks the members that were added.
    pub(crate) has_reconfig: bool,
    pub(crate) from_any_address: Vec<ServerId>,
    pub(crate) sole_voter: Option<SoleVoter>,
}

#[derive(Default)]
struct Published {
    /// Servers to dial.
    targets: Vec<PeerTarget>,
    /// This server's own lines, the newest first.
    own: Vec<ServerSpec>,
    /// The other servers that had a line.
    members: BTreeSet<ServerId>,
    /// Whether any other server has had one since the start.
    has_had_others: bool,
    foreign: ForeignLines,
    /// Every host that a server has had in the membership, or in an outdated announcement, since the start.
    hosts: BTreeSet<(ServerId, String)>,
    announced: BTreeMap<ServerId, Announcement>,
    /// The lines in effect that are not foreign.
    lines: ServerLines,
    /// The version of the membership.
    version: Zxid,
}

/// The addresses that a server of this cluster has announced in its Hello.
struct Announcement {
    addresses: Vec<PeerAddress>,
    /// The version of its membership, unless its release states none.
    version: Option<Zxid>,
}

impl PeerAddressBook {
    pub fn new(config: EnsembleConfig) -> PeerAddressBook {
        PeerAddressBook {
            config,
            state: Mutex::new(None),
            published: Mutex::new(Published::default()),
            is_stale: AtomicBool::new(true),
            policy: PeerPolicy::default(),
            has_leader: AtomicBool::new(false),
            has_known_leader: AtomicBool::new(false),
            has_served: AtomicBool::new(false),
            newer: Mutex::default(),
        }
    }

    pub(crate) fn with_policy(self, policy: PeerPolicy) -> PeerAddressBook {
        PeerAddressBook { policy, ..self }
    }

    pub(crate) fn observe(&self, status: &CoreStatus) {
        // A server that has yielded, or waits for a majority, is no rival. Its operator may still have to edit its lines.
        let has_leader = status.leader.is_some() && status.expansion.is_none();
        self.has_leader.store(has_leader, Ordering::Relaxed);
        self.has_known_leader.fetch_or(has_leader, Ordering::Relaxed);
        if status.serving && !self.has_served.swap(true, Ordering::Relaxed) {
            self.mark_stale();
        }
    }

    /// Takes the servers that have shown this server's data to be an old copy.
    pub(crate) fn take_newer(&self) -> BTreeSet<ServerId> {
        std::mem::take(&mut self.newer.lock())
    }

    /// Returns the cause and the remedy if stored members are not contacted.
    pub(crate) fn isolation(&self) -> Option<&'static str> {
        (!self.published.lock().foreign.is_empty()).then_some(foreign_lines::REASON)
    }

    /// Whether the membership may replace the lines in the file. A single server needs the others' lines to find a conflict, and
    /// one that no leader has contacted may be a clone.
    pub(crate) fn may_rewrite_file(&self) -> bool {
        let published = self.published.lock();
        self.has_known_leader.load(Ordering::Relaxed)
            && published.foreign.is_empty()
            && (published.has_had_others || self.config.servers.len() == 1)
    }

    /// Uses the membership in `state` from now on.
    pub fn set_state(&self, state: SharedState) {
        *self.state.lock() = Some(state);
        self.mark_stale();
    }

    /// Notes that the membership may have changed.
    pub(crate) fn mark_stale(&self) {
        self.is_stale.store(true, Ordering::Release);
    }

    /// Passes changed dial targets and this server's own addresses to the peer transport.
    pub fn update_peers(&self, peers: &Peers) {
        if !self.is_stale.swap(false, Ordering::AcqRel) {
            return;
        }
        let (mut lines, version, claim) = match &*self.state.lock() {
            Some(state) => {
                let state = state.read();
                let membership = state.membership();
                let node = membership
                    .slot_of(self.config.server_id)
                    .and_then(|slot| membership.members.get(&slot)?.node);
                (lines(&state), membership.version, Some(ostler_node::claim_text(membership, node)))
            }
            None => Default::default(),
        };
        let published = &mut *self.published.lock();
        let is_current = self.policy.sole_voter.is_some() || self.has_served.load(Ordering::Relaxed);
        published.foreign.filter(&self.config, &mut lines, is_current);
        published.lines =
            lines.iter().filter_map(|(&server, all)| Some((server, all.last()?.clone()))).collect();
        published.version = version;
        let own = lines.remove(&self.config.server_id).unwrap_or_default();
        if let Some(claim) = claim {
            let newest = own.iter().find(|line| !line.has_wildcard()).unwrap_or(self.config.this());
            peers.set_members(ostler_node::members_text(&self.config.servers, newest) + &claim);
        }
        published.announced.retain(|server, Announcement { addresses, version: announced_at }| {
            // A removed server is no longer dialed. It learns of its removal when it reconnects.
            let Some(lines) = lines.get(server) else { return !published.members.contains(server) };
            // The announcement may have arrived before the stored lines were compared with the file.
            if published.foreign.contains(*server) {
                return false;
            }
            // The membership may have caught up with the announcement.
            let is_outdated = announced_at.is_some_and(|at| at <= version);
            if is_outdated {
                // The file's host does not depend on the announcement.
                let listed = self.config.servers.get(server).map(quorum_addresses).unwrap_or_default();
                let unlisted =
                    addresses.iter().filter(|it| listed.iter().all(|listed| listed.host != it.host));
                published.hosts.extend(unlisted.map(|address| (*server, address.host.clone())));
            }
            !is_outdated && !lines.iter().any(|line| quorum_addresses(line) == *addresses)
        });
        published.members = lines.keys().copied().collect();
        published.has_had_others |= !lines.is_empty();
        // A single server dials the configured ones too, to find out whether they belong to another cluster.
        let mut targets = self.targets(
            published.has_had_others.then(|| lines.clone()),
            &own,
            &published.targets,
            &published.announced,
        );
        for target in &mut targets {
            if let Some(lines) = lines.get(&target.server_id) {
                self.remove_former_hosts(target, lines, published);
            }
        }
        if published.targets != targets {
            published.targets.clone_from(&targets);
            peers.set_targets(targets);
        }
        if published.own != own {
            peers.listen_also(own.iter().flat_map(|line| self.config.quorum_listen_of(line)).collect());
            published.own = own;
        }
    }

    /// Returns the addresses of the other servers: first from the membership (`lines`) or else the configuration, then announced ones, then
    /// earlier ones. `own` holds this server's lines, and `before` the current targets.
    fn targets(
        &self,
        lines: Option<BTreeMap<ServerId, Vec<ServerSpec>>>,
        own: &[ServerSpec],
        before: &[PeerTarget],
        announced: &BTreeMap<ServerId, Announcement>,
    ) -> Vec<PeerTarget> {
        let configured = self.config.servers.iter().filter(|(server, _)| **server != self.config.server_id);
        let configured: BTreeMap<ServerId, Vec<PeerAddress>> =
            configured.map(|(&server, spec)| (server, quorum_addresses(spec))).collect();
        let mut now: BTreeMap<ServerId, Vec<PeerAddress>> = if let Some(lines) = lines {
            lines
                .iter()
                .map(|(&server, lines)| (server, lines.iter().flat_map(quorum_addresses).collect()))
                .collect()
        } else {
            configured.clone()
        };
        for (&server, Announcement { addresses, .. }) in announced {
            now.entry(server).or_default().extend(addresses.iter().cloned());
        }
        let taken: Vec<PeerAddress> =
            now.values().flatten().cloned().chain(own.iter().flat_map(quorum_addresses)).collect();
        let target = |(server_id, addresses): (ServerId, Vec<PeerAddress>)| {
            let dialed = before.iter().filter(|target| target.server_id == server_id);
            let earlier = dialed
                .flat_map(|target| &target.addresses)
                .chain(configured.get(&server_id).into_iter().flatten());
            // An old address may have been reassigned to another server.
            let earlier = earlier.filter(|address| !taken.contains(address)).cloned();
            let mut unique = Vec::new();
            for address in addresses.into_iter().chain(earlier) {
                if !unique.contains(&address) && unique.len() < MAX_ADDRESSES {
                    unique.push(address);
                }
            }
            // A server that has grown into an ensemble may be a member as 0.0.0.0, which leads to the dialing host.
            unique.sort_by_key(|address| is_everywhere(&address.host));
            PeerTarget { server_id, addresses: unique }
        };
        now.into_iter().map(target).filter(|target| !target.addresses.is_empty()).collect()
    }

    /// Removes the hosts that a server with these `lines` has left. If its disk was copied, the original may start there again.
    fn remove_former_hosts(&self, target: &mut PeerTarget, lines: &[ServerSpec], published: &mut Published) {
        let (server, known) = (target.server_id, &mut published.hosts);
        let mut current: Vec<PeerAddress> = lines.iter().flat_map(quorum_addresses).collect();
        known.extend(current.iter().map(|address| (server, address.host.clone())));
        // The server may be moving back, by an edit or by a change that this one has not applied.
        let edited = self.config.servers.get(&server).filter(|_| !self.policy.has_reconfig);
        current.extend(edited.into_iter().flat_map(quorum_addresses));
        current.extend(published.announced.get(&server).into_iter().flat_map(|it| it.addresses.clone()));
        target.addresses.retain(|address| {
            current.iter().any(|it| it.host == address.host || is_everywhere(&it.host))
                || !known.contains(&(server, address.host.clone()))
        });
    }

    /// Forgets the announced address of a server whose process has exited. It announces itself again after a restart.
    pub(crate) fn peer_exited(&self, server: ServerId) {
        if self.published.lock().announced.remove(&server).is_some() {
            self.mark_stale();
        }
    }
}

/// Returns the lines of each server: first that of a pending reconfig, then that of the membership.
fn lines(state: &State) -> BTreeMap<ServerId, Vec<ServerSpec>> {
    let membership = state.membership();
    let target = match membership.pending.as_ref().map(|pending| &pending.change) {
        Some(PendingChange::Reconfig { target, .. }) => Some(target),
        Some(PendingChange::Replace { .. }) | None => None,
    };
    let mut lines: BTreeMap<ServerId, Vec<ServerSpec>> = BTreeMap::new();
    for (&slot, member) in target.into_iter().chain([&membership.members]).flatten() {
        let of_server = lines.entry(membership.id_of(slot)).or_default();
        if !of_server.contains(&member.spec) {
            of_server.push(member.spec.clone());
        }
    }
    lines
}

fn quorum_addresses(spec: &ServerSpec) -> Vec<PeerAddress> {
    let address = |one: &ostler_types::member::PeerAddress| PeerAddress {
        host: one.host.clone(),
        port: one.quorum_port,
    };
    spec.addresses.iter().map(address).collect()
}

/// The oldest version of the peer protocol whose servers can apply every entry that the log has, or may get at any time.
fn oldest_version(state: &State) -> u16 {
    let for_time = if state.witnessed_ms().is_some() { TIME_REPORT_VERSION } else { 0 };
    oldest_version_for(state.settings().feature_level).max(for_time)
}

impl KnownServers for PeerAddressBook {
    fn standing(&self, hello: &Hello) -> Result<PeerStatus, Refusal> {
        let from = &hello.from;
        let shared = self.state.lock().clone();
        let Some(state) = shared else { return Ok(PeerStatus::Uninitialized) };
        if hello.versions.newest < oldest_version(&state.read()) {
            let reason = format!(
                "server {} ({}) cannot read the log of this ensemble, which has entries of a newer release; remedy: \
                 upgrade that server",
                from.server_id, hello.software
            );
            return Err(Refusal { code: RefusalCode::Versions, reason });
        }
        let (node, is_initialized) = (NodeId(from.node_id), from.cluster_id.is_some());
        let state = state.read();
        let membership = state.membership();
        if let Some((own, claim)) = self.policy.sole_voter.zip(ostler_node::membership_claim(&from.members))
            && is_initialized
            && own.is_outdated(&state, (from.server_id, node), claim)
        {
            self.newer.lock().insert(from.server_id);
            let reason = format!(
                "server {0} has an old copy of its data, from before server {1} joined; `ostler status` on \
                 server {0} has the remedy",
                self.config.server_id, from.server_id
            );
            return Err(Refusal { code: RefusalCode::Data, reason });
        }
        match membership.server_of(node).map(|slot| membership.id_of(slot)) {
            Some(owner) if owner != from.server_id => Err(Refusal::copied(owner, from)),
            _ => Ok(PeerStatus::of(from.server_id, node, is_initialized, &state)),
        }
    }

    /// Handles a Hello from a server of this cluster. If this server lags, it may not know the peer or its address,
    /// although the peer may be the leader by now. So the announced address is dialed; otherwise the peer could never
    /// get a reply.
    fn met(&self, hello: &Hello) {
        let server = hello.from.server_id;
        let Some(spec) = ostler_node::own_line(&hello.from.members) else { return };
        if server == self.config.server_id || spec.has_wildcard() {
            return;
        }
        let addresses = quorum_addresses(&spec);
        let is_stranger = self.is_stranger(hello, self.config.server_id);
        let mut published = self.published.lock();
        if published.foreign.contains(server) {
            if self.policy.has_reconfig && !self.config.servers.contains_key(&server) {
                published.foreign.accept_caller(server, &spec);
                self.mark_stale();
            }
            return;
        }
        let claim = ostler_node::membership_claim(&hello.from.members);
        // This server may have missed a change of all ports.
        let stored = published.lines.get(&server).map(quorum_addresses).unwrap_or_default();
        let is_stranger =
            is_stranger && !addresses.iter().all(|it| stored.iter().any(|stored| stored.host == it.host));
        if !identity::follows_announcement(
            published.version,
            claim,
            published.members.contains(&server),
            is_stranger,
        ) {
            return;
        }
        let dialed = published.targets.iter().find(|target| target.server_id == server);
        if dialed.is_some_and(|target| addresses.iter().all(|address| target.addresses.contains(address))) {
            return;
        }
        published
            .announced
            .insert(server, Announcement { addresses, version: claim.map(|claim| claim.version) });
        self.mark_stale();
    }

    fn admits(&self, server_id: ServerId, location: Location) -> bool {
        let published = self.published.lock();
        let line = published.lines.get(&server_id).or(self.config.servers.get(&server_id));
        identity::admits(
            location,
            line.is_some_and(|line| !line.votes()) || self.policy.from_any_address.contains(&server_id),
        )
    }

    fn is_stranger(&self, hello: &Hello, dialed: ServerId) -> bool {
        let theirs = ostler_node::announced_lines(hello.from.server_id, &hello.from.members);
        let published = self.published.lock();
        // A single line cannot tell another ensemble from the one that has grown out of it.
        let mut ours =
            [&self.config.servers, &published.lines].into_iter().filter(|it| it.len() > 1).peekable();
        ours.peek().is_some() && ours.all(|ours| identity::is_stranger(dialed, theirs.clone(), ours))
    }

    fn has_leader(&self) -> bool {
        self.has_leader.load(Ordering::Relaxed)
    }

    fn homes(&self, server_id: ServerId) -> Vec<PeerAddress> {
        let state = self.state.lock().clone();
        let known = state.and_then(|state| lines(&state.read()).remove(&server_id));
        let known = known.or_else(|| Some(vec![self.config.servers.get(&server_id)?.clone()]));
        let addresses = known.iter().flatten().flat_map(quorum_addresses);
        addresses.filter(|address| !is_everywhere(&address.host)).collect()
    }

    fn is_home(&self, server_id: ServerId, address: &PeerAddress) -> bool {
        let Some(state) = self.state.lock().clone() else { return false };
        let lines = lines(&state.read());
        lines.get(&server_id).into_iter().flatten().any(|line| quorum_addresses(line).contains(address))
    }

    fn to_agree_with(&self) -> Option<Vec<u64>> {
        let state = self.state.lock().clone()?;
        let state = state.read();
        let membership = state.membership();
        // Only the first voter generates the secret, so that there is exactly one, and not during a membership change.
        let members = membership.by_id(&membership.members);
        let first = members.iter().find(|(_, member)| member.spec.votes()).map(|(&server, _)| server);
        if first != Some(self.config.server_id) || membership.pending.is_some() {
            return None;
        }
        let others = members.iter().filter(|(server, _)| **server != self.config.server_id);
        others.map(|(_, member)| Some(member.node?.0)).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::TcpListener;
    use std::sync::Arc;

    use ostler_engine::{EVIDENCE_VERSION, FAIRNESS_VERSION, LARGE_REMOVALS_VERSION, LINES_VERSION};
    use ostler_peers::Versions;
    use ostler_peers::testing::hello;
    use ostler_testkit::ports::Ports;
    use ostler_tree::{Command, Member, Moment, Settings};
    use ostler_types::{LogIndex, Slot, Term};

    use super::*;

    fn spec(line: &str) -> ServerSpec {
        ServerSpec::parse(line).unwrap()
    }

    /// Returns the configuration of one of the servers with these lines. Ids start at 1.
    pub(crate) fn config_of(server: u8, lines: &[impl AsRef<str>]) -> EnsembleConfig {
        EnsembleConfig {
            server_id: server.into(),
            servers: (1..=u8::MAX).zip(lines).map(|(id, line)| (id.into(), spec(line.as_ref()))).collect(),
            listen_on_all: false,
            config_file: None,
            dynamic_file: None,
            version: ostler_types::Zxid::ZERO,
        }
    }

    impl PeerAddressBook {
        pub(crate) fn dialed(&self) -> Vec<ServerId> {
            self.published.lock().targets.iter().map(|target| target.server_id).collect()
        }
    }

    fn address_book() -> PeerAddressBook {
        PeerAddressBook::new(config_of(1, &["a:1:9", "b:1:9", "c:1:9"]))
    }

    /// A state whose members have these lines. The first `joined` of them have a node.
    fn state_with(lines: &[impl AsRef<str>], joined: u8) -> SharedState {
        let member = |(id, line): (u8, &str)| {
            let node = (id <= joined).then(|| NodeId(100 + u64::from(id)));
            (id.into(), Member { node, spec: spec(line) })
        };
        let members = (1..=u8::MAX).zip(lines.iter().map(AsRef::as_ref)).map(member).collect();
        Arc::new(ostler_node::initial_state(members, 7, 1).into())
    }

    /// Each server with the addresses to try.
    fn shown(targets: &[PeerTarget]) -> Vec<String> {
        let show = |target: &PeerTarget| {
            let addresses =
                target.addresses.iter().map(|address| format!("{}:{}", address.host, address.port));
            format!("{} {}", target.server_id, addresses.collect::<Vec<_>>().join(" "))
        };
        targets.iter().map(show).collect()
    }

    #[test]
    fn an_address_that_changes_is_tried_beside_the_old_one() {
        let address_book = address_book();
        let lines = |two: &[&str], three: &str| {
            BTreeMap::from([
                (2.into(), two.iter().map(|line| spec(line)).collect()),
                (3.into(), vec![spec(three)]),
            ])
        };
        let own = [spec("a:1:9")];
        let before = address_book.targets(None, &[], &[], &BTreeMap::new());
        assert_eq!(shown(&before), ["2 b:1", "3 c:1"], "as configured, while nothing else is known");
        let proposed =
            address_book.targets(Some(lines(&["b:2:9", "b:1:9"], "c:1:9")), &own, &before, &BTreeMap::new());
        assert_eq!(shown(&proposed), ["2 b:2 b:1", "3 c:1"]);
        let done = address_book.targets(Some(lines(&["b:2:9"], "c:1:9")), &own, &proposed, &BTreeMap::new());
        assert_eq!(done, proposed, "a server may not have opened the new one yet");
        let swapped = address_book.targets(Some(lines(&["c:1:9"], "b:1:9")), &own, &done, &BTreeMap::new());
        assert_eq!(shown(&swapped), ["2 c:1 b:2", "3 b:1"], "the old one is another server's by now");
        let removed = address_book.targets(
            Some(BTreeMap::from([(3.into(), vec![spec("b:1:9")])])),
            &own,
            &swapped,
            &BTreeMap::new(),
        );
        assert_eq!(shown(&removed), ["3 b:1 c:1"]);
        assert_eq!(
            address_book.targets(Some(BTreeMap::new()), &own, &removed, &BTreeMap::new()),
            [],
            "it is the only member"
        );
    }

    #[test]
    fn a_release_that_cannot_read_the_log_is_refused() {
        let (address_book, state) = (address_book(), SharedState::default());
        address_book.set_state(state.clone());
        let hello = |newest| Hello { versions: Versions { oldest: 1, newest }, ..hello(3, "") };
        assert_eq!(address_book.standing(&hello(TIME_REPORT_VERSION - 1)), Ok(PeerStatus::Unknown));
        let now = Moment { time_ms: 1, witnessed_ms: 1 };
        state.write().begin_witnessed_entry(Term(1), LogIndex(1), now);
        let raised = SharedState::default();
        let settings = Settings { feature_level: Settings::CERTIFICATES, ..Settings::default() };
        raised.write().apply(&Command::Configure(settings), None);
        for state in [state, raised] {
            address_book.set_state(state);
            assert_eq!(address_book.standing(&hello(TIME_REPORT_VERSION)), Ok(PeerStatus::Unknown));
            let Err(Refusal { code: RefusalCode::Versions, reason }) =
                address_book.standing(&hello(TIME_REPORT_VERSION - 1))
            else {
                panic!("it could not read what it would be sent")
            };
            assert!(reason.starts_with("server 3 (ostler 0.1.0) cannot read the log"), "{reason}");
        }
        for (feature_level, oldest) in [
            (Settings::LARGE_REMOVALS, LARGE_REMOVALS_VERSION),
            (Settings::EXPIRY_EVIDENCE, EVIDENCE_VERSION),
            (Settings::TENANTS, FAIRNESS_VERSION),
            (Settings::EDITED_LINES, LINES_VERSION),
        ] {
            let state = SharedState::default();
            state.write().apply(&Command::Configure(Settings { feature_level, ..settings }), None);
            address_book.set_state(state);
            let is_admitted = |version| address_book.standing(&hello(version)).is_ok();
            assert_eq!([oldest - 1, oldest].map(is_admitted), [false, true]);
        }
    }

    #[test]
    fn a_server_is_dialed_at_its_announced_address() {
        let address_book = address_book();
        let announced =
            [(3.into(), Announcement { addresses: quorum_addresses(&spec("c:5:9")), version: None })];
        let lines = BTreeMap::from([(2.into(), vec![spec("b:1:9")]), (3.into(), vec![spec("c:1:9")])]);
        assert_eq!(
            shown(&address_book.targets(Some(lines), &[spec("a:1:9")], &[], &announced.into())),
            ["2 b:1", "3 c:1 c:5"]
        );
    }

    #[test]
    fn a_hello_during_the_start_does_not_change_where_a_renumbered_server_dials() {
        let (one, _two) = ostler_peers::testing::pair();
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [listed, stored] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        let lines = |second| [one.peers.addresses()[0], second].map(|address| format!("{address}:9"));
        for announced in [format!("self={listed}:9,version=0"), format!("self={stored}:9,version=900000000")]
        {
            let policy = PeerPolicy { has_reconfig: true, ..PeerPolicy::default() };
            let address_book = PeerAddressBook::new(config_of(1, &lines(listed))).with_policy(policy);
            address_book.met(&hello(2, &announced));
            assert_eq!(address_book.published.lock().announced.len(), 1);
            address_book.set_state(state_with(&lines(stored), 2));
            address_book.update_peers(&one.peers);
            assert_eq!(shown(&address_book.published.lock().targets), [format!("2 {listed}")], "{announced}");
        }
    }

    #[test]
    fn an_outdated_announcement_does_not_remove_the_host_in_the_file() {
        let ((one, _two), ports) = (ostler_peers::testing::pair(), Ports::reserve(2).unwrap());
        let [listed, stored, third] =
            [(2, 0), (1, 0), (1, 1)].map(|(host, port)| format!("127.0.0.{host}:{}", ports[port]));
        let lines = |second: &str| {
            [&one.peers.addresses()[0].to_string(), second, &third].map(|address| format!("{address}:9"))
        };
        let policy = PeerPolicy { has_reconfig: true, ..PeerPolicy::default() };
        let address_book = PeerAddressBook::new(config_of(1, &lines(&listed))).with_policy(policy);
        address_book.met(&hello(2, &format!("server.3={third}:9,self={listed}:9,version=0")));
        assert_eq!(address_book.published.lock().announced.len(), 1);
        address_book.set_state(state_with(&lines(&stored), 3));
        address_book.update_peers(&one.peers);
        assert_eq!(shown(&address_book.published.lock().targets)[0], format!("2 {stored} {listed}"));
    }

    #[test]
    fn an_announced_server_is_dialed_until_it_exits_or_is_removed() {
        let (one, _two) = ostler_peers::testing::pair();
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [b, c, elsewhere] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        let lines = [one.peers.addresses()[0], b, c].map(|address| format!("{address}:9"));
        let address_book = PeerAddressBook::new(config_of(1, &lines[..2]));
        let dialed = || {
            address_book.update_peers(&one.peers);
            shown(&address_book.published.lock().targets)
        };
        let call = |server, line: &str| address_book.met(&hello(server, &format!("self={line}")));
        let only_b = [format!("2 {b}")];
        assert_eq!(dialed(), only_b);
        call(2, &lines[1]);
        assert!(address_book.published.lock().announced.is_empty(), "it is dialed there anyway");
        call(1, &lines[2]);
        call(3, &format!("0.0.0.0:{}:9", c.port()));
        assert_eq!(dialed(), only_b, "neither says where another server is");
        call(3, &lines[2]);
        assert_eq!(dialed(), [format!("2 {b}"), format!("3 {c}")], "it may lead by now");
        address_book.peer_exited(3.into());
        assert_eq!(dialed(), only_b);

        address_book.set_state(state_with(&lines, 3));
        assert_eq!(dialed(), [format!("2 {b}"), format!("3 {c}")]);
        call(3, &format!("{elsewhere}:9,version=0"));
        assert_eq!(dialed(), [format!("2 {b}"), format!("3 {c}")], "no later membership has moved it");
        call(3, &format!("{elsewhere}:9,version=900000000"));
        assert_eq!(dialed(), [format!("2 {b}"), format!("3 {c} {elsewhere}")]);
        address_book.set_state(state_with(&lines[..2], 2));
        assert_eq!(dialed(), only_b);
    }

    #[test]
    fn neither_a_former_host_nor_a_renumbered_copy_stays_a_target() {
        let ((one, _two), ports) = (ostler_peers::testing::pair(), Ports::reserve(2).unwrap());
        let [b, c, other] =
            [(1, 0), (1, 1), (2, 1)].map(|(host, port)| format!("127.0.0.{host}:{}", ports[port]));
        let lines = [&one.peers.addresses()[0].to_string(), &b, &c].map(|address| format!("{address}:9"));
        let address_book = PeerAddressBook::new(config_of(1, &lines));
        let dialed = || {
            address_book.update_peers(&one.peers);
            shown(&address_book.published.lock().targets).remove(1)
        };
        address_book.met(&hello(3, &format!("server.2={b}:9,self={other}:9,version=0")));
        assert_eq!(dialed(), format!("3 {c} {other}"), "a new disk knows no better");
        address_book.set_state(state_with(&lines, 3));
        assert_eq!(dialed(), format!("3 {c}"));
        address_book
            .met(&hello(3, &format!("server.2=y:1:9,self=127.0.0.3:{}:9,version=900000000", ports[1])));
        assert_eq!(dialed(), format!("3 {c}"));
    }

    #[test]
    fn a_server_with_the_node_of_another_member_is_refused() {
        let address_book = address_book();
        address_book.set_state(state_with(&["a:1:9", "b:1:9", "c:1:9"], 3));
        let mut copy = hello(2, "");
        assert_eq!(address_book.standing(&copy), Ok(PeerStatus::Member));
        copy.from.server_id = 3.into();
        let refusal = address_book.standing(&copy).unwrap_err();
        assert_eq!(refusal.code, RefusalCode::Copied);
        assert!(refusal.reason.starts_with("server 2 and server 3 both run with the disk"), "{refusal}");
    }

    #[test]
    fn only_the_membership_vouches_for_an_address() {
        let address_book = address_book();
        let at = |host: &str| PeerAddress { host: host.to_owned(), port: 1 };
        assert_eq!(address_book.standing(&hello(2, "")), Ok(PeerStatus::Uninitialized));
        assert_eq!(address_book.homes(2.into()), [at("b")]);
        assert!(!address_book.is_home(2.into(), &at("b")), "it is only configured");
        address_book.set_state(state_with(&["a:1:9", "x:1:9", "0.0.0.0:1:9"], 3));
        address_book.met(&hello(2, "self=y:1:9"));
        assert_eq!([2, 3, 4].map(|id: u8| address_book.homes(id.into())), [vec![at("x")], vec![], vec![]]);
        assert_eq!(
            ["x", "b", "y", "a"].map(|host| address_book.is_home(2.into(), &at(host))),
            [true, false, false, false]
        );
    }

    #[test]
    fn only_the_first_voter_makes_a_secret_and_only_for_members_that_are_settled() {
        let lines = ["a:1:9:observer", "b:1:9", "c:1:9"];
        let agrees = |server, state: SharedState| {
            let address_book = PeerAddressBook::new(config_of(server, &lines));
            address_book.set_state(state);
            address_book.to_agree_with()
        };
        assert_eq!([1, 2, 3].map(|id| agrees(id, state_with(&lines, 3))), [None, Some(vec![101, 103]), None]);
        assert_eq!(agrees(2, state_with(&lines, 2)), None, "one has not come yet");
        let changing = state_with(&lines, 3);
        changing.write().apply(&Command::BeginReplace { server: Slot(3), node: NodeId(7) }, None);
        assert_eq!(agrees(2, changing), None);
    }

    #[test]
    fn a_server_whose_line_changes_opens_and_announces_its_new_port() {
        let ((one, mut two), ports) = (ostler_peers::testing::pair(), Ports::reserve(1).unwrap());
        let mut lines = [&one, &two].map(|server| format!("{}:9", server.peers.addresses()[0]));
        let address_book = PeerAddressBook::new(config_of(1, &lines));
        lines[0] = format!("127.0.0.1:{}:9", ports[0]);
        address_book.set_state(state_with(&lines, 2));
        address_book.update_peers(&one.peers);
        let moved = PeerTarget { server_id: 1.into(), addresses: quorum_addresses(&spec(&lines[0])) };
        two.peers.set_targets(Vec::new());
        two.peers.set_targets(vec![moved]);
        assert_eq!(ostler_node::own_line(&two.wait_up(1).from.members), Some(spec(&lines[0])));
    }

    #[test]
    fn a_host_that_a_server_has_left_is_no_longer_dialed() {
        let address_book =
            address_book().with_policy(PeerPolicy { has_reconfig: true, ..PeerPolicy::default() });
        let (mut targets, mut published) = (Vec::new(), Published::default());
        for (line, expected) in [("b:1:9", "2 b:1"), ("b:2:9", "2 b:2 b:1"), ("x:1:9", "2 x:1")] {
            targets = address_book.targets(
                Some([(2.into(), vec![spec(line)])].into()),
                &[],
                &targets,
                &BTreeMap::new(),
            );
            address_book.remove_former_hosts(&mut targets[0], &[spec(line)], &mut published);
            assert_eq!(shown(&targets), [expected]);
        }
    }

    #[test]
    fn only_so_many_addresses_of_a_server_are_tried() {
        let many = (1..=20).map(|port| spec(&format!("b:{port}:99"))).collect();
        let targets =
            address_book().targets(Some(BTreeMap::from([(2.into(), many)])), &[], &[], &BTreeMap::new());
        assert_eq!(targets[0].addresses.len(), MAX_ADDRESSES);
    }
}

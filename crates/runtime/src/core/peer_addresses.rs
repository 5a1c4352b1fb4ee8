//! Connects the [`AddressBook`] with the peer transport, and words its refusals.
//!
//! A reconfig may change the addresses of any or all servers, and each must stay reachable while only some have applied
//! the change. So each server opens its new ports as soon as the change is proposed, and keeps the old ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ostler_config::EnsembleConfig;
use ostler_engine::address_book::{
    AddressBook, Introduction, Isolation, Objection, Place, Policy, SharedAddressBook, Target,
};
use ostler_engine::identity::{DISCARD, Location};
use ostler_engine::{CoreStatus, SharedState, last_boot};
use ostler_peers::{Hello, KnownServers, PeerAddress, PeerStatus, PeerTarget, Peers, Refusal, RefusalCode};
use ostler_types::member::ServerSpec;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, ServerId, Term};
use parking_lot::Mutex;

/// Time in which servers that start together have linked, wherever they are.
const ELECTION_MS: Millis = Millis(2_000);

/// Supplies the peer transport with addresses to dial, and checks the membership of connecting servers.
pub struct PeerAddressBook {
    config: EnsembleConfig,
    book: SharedAddressBook,
    /// The replicated state; `None` while this server is uninitialized.
    state: Mutex<Option<SharedState>>,
    published: Mutex<Published>,
    has_leader: AtomicBool,
    /// The time since which the core has known no leader.
    leaderless_since: Mutex<Option<MonoTime>>,
}

/// The values last passed on.
#[derive(Default)]
struct Published {
    targets: Vec<PeerTarget>,
    own: Vec<ServerSpec>,
}

impl PeerAddressBook {
    pub fn new(config: EnsembleConfig, policy: Policy) -> PeerAddressBook {
        let book = AddressBook::new(config.server_id, config.servers.clone(), policy);
        PeerAddressBook {
            config,
            book: Arc::new(Mutex::new(book)),
            state: Mutex::new(None),
            published: Mutex::default(),
            has_leader: AtomicBool::new(false),
            leaderless_since: Mutex::new(None),
        }
    }

    pub fn book(&self) -> &SharedAddressBook {
        &self.book
    }

    /// Returns the announcement of this server, once it has this data.
    pub(crate) fn introduce(&self, data: &ostler_node::Recovered) -> String {
        let mut book = self.book.lock();
        book.set_first_deployment(data.identity.first_deployment());
        book.observe_boot(last_boot(self.config.server_id, &data.state, &data.log_tail.entries));
        book.observe(data.state.membership());
        ostler_node::introduction_text(&book, self.config.server_id)
    }

    /// Follows the core, and ends the links that its state now speaks against.
    pub(crate) fn observe(&self, status: &CoreStatus, peers: &Peers, now: MonoTime) {
        // A server that has yielded, or waits for a majority, is no rival. Its operator may still have to edit its lines.
        let has_leader = status.leader.is_some() && status.expansion.is_none();
        self.has_leader.store(has_leader, Ordering::Relaxed);
        let since = &mut *self.leaderless_since.lock();
        *since = status.leader.is_none().then(|| since.unwrap_or(now));
        let Some(state) = self.state() else { return };
        let (state, mut book) = (state.read(), self.book.lock());
        book.observe(state.membership());
        book.observe_boot(last_boot(self.config.server_id, &state, &[]));
        book.outdated_links(&state).into_iter().for_each(|server| peers.redial(server));
    }

    fn state(&self) -> Option<SharedState> {
        self.state.lock().clone()
    }

    /// Returns the cause and the remedy if the lines or the disks are why there is no quorum.
    pub(crate) fn isolation(&self, now: MonoTime) -> Option<String> {
        self.leaderless_since.lock().filter(|&since| now.since(since) >= ELECTION_MS)?;
        Some(match self.book.lock().isolation()? {
            Isolation::OtherHosts(stored) => format!(
                "its server.N lines name other hosts than the members in its data, and it contacts only the servers in its lines; if the \
                 hosts are new, start the disks of a majority there, with the same lines. If the data is a single copy, or the others are \
                 lost, make it a cluster of its own with `ostler recover`. If the lines are out of date, correct them. Its data has {}",
                ostler_node::list_lines(&stored)
            ),
            Isolation::OtherDisks(servers) => format!(
                "voters ({}) run with other disks than those that hold their votes; give them back the disks that they had last. If those \
                 are lost, make this server's data a new cluster with `ostler recover`, and start the others empty",
                Vec::from_iter(servers.iter().map(|server| format!("server {server}"))).join(", ")
            ),
        })
    }

    /// Uses the membership in `state` from now on.
    pub fn set_state(&self, state: SharedState) {
        let applied = state.read();
        self.book.lock().observe(applied.membership());
        *self.state.lock() = Some(state.clone());
    }

    /// Passes changed dial targets and this server's own addresses to the peer transport.
    pub fn update_peers(&self, peers: &Peers) {
        let is_initialized = self.state().is_some();
        let (book, published) = (&mut *self.book.lock(), &mut *self.published.lock());
        let Some(targets) = book.take_targets() else { return };
        let target = |(server_id, Target { addresses, former })| PeerTarget { server_id, addresses, former };
        let targets = Vec::from_iter(targets.into_iter().map(target));
        if is_initialized {
            peers.set_members(ostler_node::introduction_text(book, self.config.server_id));
        }
        let own = book.own_lines();
        if published.own != own {
            // A configured address may have been missing at the start.
            let lines = own.iter().chain([self.config.this()]);
            peers.listen_also(lines.flat_map(|line| self.config.quorum_listen_of(line)).collect());
            published.own = own;
        }
        if published.targets != targets {
            published.targets.clone_from(&targets);
            peers.set_targets(targets);
        }
    }

    fn refusal(&self, server: ServerId, objection: Objection) -> Refusal {
        let own = self.config.server_id;
        let reason = match objection {
            Objection::OldCopy => format!(
                "server {own} has an old copy of its data, from before server {server} joined; `ostler status` on \
                 server {own} has the remedy"
            ),
            Objection::OtherHistory => format!(
                "server {own} and server {server} have copies of the same data, which have gone different ways; if they \
                 belong to different ensembles, correct the server.N line that leads to the other. If one of them has no \
                 quorum and should join the other, then on that one, {DISCARD}"
            ),
            Objection::FormerHost(address) => format!(
                "server {server} has moved away from {address}, and the process there has an old copy of its data; stop that \
                 process, and correct the line server.{server} on server {own}. To move the server back, give all servers \
                 that address, and give that host the disk that the server had last, or an empty one. A majority of the \
                 other voters must run"
            ),
            Objection::EditedLine(address) => {
                format!(
                    "the line server.{server} on server {own} no longer has {address}; correct it if it should"
                )
            }
        };
        Refusal { code: RefusalCode::Data, reason }
    }
}

fn introduction(hello: &Hello) -> Introduction {
    let from = &hello.from;
    let last_entry = (LogIndex(from.last_index), Term(from.last_term));
    ostler_node::introduction(
        (from.server_id, NodeId(from.node_id)),
        from.incarnation,
        last_entry,
        &from.members,
    )
}

impl KnownServers for PeerAddressBook {
    fn standing(&self, hello: &Hello) -> Result<PeerStatus, Refusal> {
        let from = &hello.from;
        let Some(state) = self.state() else { return Ok(PeerStatus::Uninitialized) };
        let (state, peer) = (state.read(), introduction(hello));
        self.book.lock().check_peer(&peer, &state).map_err(|it| self.refusal(peer.server, it))?;
        let (node, membership) = (peer.node, state.membership());
        match membership.server_of(node).map(|slot| membership.id_of(slot)) {
            Some(owner) if owner != from.server_id => Err(Refusal::copied(owner, from)),
            _ => Ok(PeerStatus::of(from.server_id, node, from.cluster_id.is_some(), &state)),
        }
    }

    fn check_answer(&self, hello: &Hello, address: Option<&PeerAddress>) -> Result<(), Refusal> {
        let Some(state) = self.state() else { return Ok(()) };
        let (peer, state) = (introduction(hello), state.read());
        self.book.lock().check_answer(&peer, address, &state).map_err(|it| self.refusal(peer.server, it))
    }

    fn met(&self, hello: &Hello) {
        self.book.lock().met(&introduction(hello));
    }

    fn reached(&self, hello: &Hello, place: Place, version: u16) {
        self.book.lock().reached(introduction(hello), place, version);
    }

    fn lost(&self, server_id: ServerId) {
        self.book.lock().lost(server_id);
    }

    fn called(&self, hello: &Hello) {
        self.book.lock().called(introduction(hello));
    }

    fn admits(&self, server_id: ServerId, location: Location) -> bool {
        self.book.lock().admits(server_id, location)
    }

    fn is_stranger(&self, hello: &Hello, dialed: ServerId) -> bool {
        self.book.lock().is_stranger(&introduction(hello).lines, dialed)
    }

    fn has_leader(&self) -> bool {
        self.has_leader.load(Ordering::Relaxed)
    }

    fn homes(&self, server_id: ServerId) -> Vec<PeerAddress> {
        self.book.lock().addresses(server_id)
    }

    fn is_home(&self, server_id: ServerId, address: &PeerAddress) -> bool {
        self.book.lock().is_member_at(server_id, address)
    }

    fn is_listed(&self, server_id: ServerId, address: &PeerAddress) -> bool {
        self.book.lock().is_listed(server_id, address)
    }

    fn to_agree_with(&self) -> Option<Vec<u64>> {
        let state = self.state()?;
        let state = state.read();
        let membership = state.membership();
        // Only the first voter generates the secret, so that there is exactly one, and not during a membership change.
        let members = membership.by_id(&membership.members);
        let first = members.iter().find(|(_, member)| member.spec.votes()).map(|(&server, _)| server);
        if first != Some(self.config.server_id) || membership.pending.is_some() {
            return None;
        }
        // The secret is sent only to stored addresses. At others, it would lock this server out.
        if !self.book.lock().is_at_home() {
            return None;
        }
        let others = members.iter().filter(|(server, _)| **server != self.config.server_id);
        others.map(|(_, member)| Some(member.node?.0)).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use ostler_peers::testing::hello;
    use ostler_tree::{Command, Member};
    use ostler_types::Slot;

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
        PeerAddressBook::new(config_of(1, &["a:1:9", "b:1:9", "c:1:9"]), Policy::default())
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
        assert_eq!(
            [2, 3, 4].map(|id: u8| address_book.homes(id.into())),
            [vec![at("b")], vec![at("c")], vec![]]
        );
        assert_eq!(
            ["x", "b", "y", "a"].map(|host| address_book.is_home(2.into(), &at(host))),
            [true, false, false, false]
        );
    }

    #[test]
    fn only_the_first_voter_makes_a_secret_and_only_for_members_that_are_settled() {
        let lines = ["a:1:9:observer", "b:1:9", "c:1:9"];
        let agrees = |server, state: SharedState| {
            let address_book = PeerAddressBook::new(config_of(server, &lines), Policy::default());
            address_book.set_state(state);
            address_book.to_agree_with()
        };
        assert_eq!([1, 2, 3].map(|id| agrees(id, state_with(&lines, 3))), [None, Some(vec![101, 103]), None]);
        assert_eq!(agrees(2, state_with(&lines, 2)), None, "one has not come yet");
        assert_eq!(agrees(2, state_with(&["x:1:9:observer", "y:1:9", "z:1:9"], 3)), None, "it is a copy");
        let changing = state_with(&lines, 3);
        changing.write().apply(&Command::BeginReplace { server: Slot(3), node: NodeId(7) }, None);
        assert_eq!(agrees(2, changing), None);
    }
}

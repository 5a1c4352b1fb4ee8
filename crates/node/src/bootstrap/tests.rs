use ostler_tree::MembershipChange;
use ostler_types::Zxid;
use ostler_types::time::{Millis, MonoTime};

use super::*;

const LINES: [&str; 5] = ["a:1:9", "b:1:9", "c:1:9", "d:1:9", "e:1:9:observer"];
/// Start time of every test.
const START_MS: MonoTime = MonoTime(100_000);

fn servers(lines: &[&str]) -> BTreeMap<ServerId, ServerSpec> {
    (1..).map(|id: u8| id.into()).zip(lines.iter().map(|line| ServerSpec::parse(line).unwrap())).collect()
}

/// Returns the discovery state of a server that is configured with `lines` and has node id 100 + `id`.
fn uninitialized(id: u8, lines: &[&str], prior_data: &PriorData) -> Discovery {
    Discovery::new((id.into(), NodeId(100 + u64::from(id))), servers(lines), prior_data.clone(), START_MS)
}

/// Returns the announcement of such a server, with `more` appended.
fn peer(id: u8, lines: &[&str], cluster_id: Option<u64>, more: &str) -> PeerAnnouncement {
    let (server, servers): (ServerId, _) = (id.into(), servers(lines));
    let says = members_text(&servers, &servers[&server]) + more;
    PeerAnnouncement { server, node: NodeId(100 + u64::from(id)), cluster_id, text: says }
}

/// Returns a generator of ids that no test server uses.
fn random_id() -> impl FnMut() -> u64 {
    let mut last = 1_000;
    move || {
        last += 1;
        last
    }
}

/// Delivers an announcement, then attempts to bootstrap.
fn deliver(
    discovery: &mut Discovery,
    peer: PeerAnnouncement,
    status: Option<PeerStatus>,
) -> Option<BootstrapOutcome> {
    discovery.handle_announcement(peer, status, START_MS).or_else(|| found(discovery))
}

fn found(discovery: &Discovery) -> Option<BootstrapOutcome> {
    discovery.try_bootstrap(&mut random_id())
}

/// Returns the members with which server `me` bootstraps, after the servers `handle_announcement` have announced themselves with
/// `more` and the grace period has elapsed.
fn bootstrap_members(me: u8, heard: &[u8], more: &str) -> Option<BTreeMap<ServerId, Member>> {
    let mut discovery = uninitialized(me, &LINES, &PriorData::New);
    for &server in heard {
        assert_eq!(deliver(&mut discovery, peer(server, &LINES, None, more), None), None);
    }
    discovery.last_discovery -= GRACE_PERIOD_MS;
    match found(&discovery)? {
        BootstrapOutcome::Bootstrapped(_, members) => Some(members),
        other => panic!("{other:?}"),
    }
}

#[test]
fn majority_bootstraps_only_if_the_ensemble_is_declared_new() {
    assert_eq!(bootstrap_members(1, &[2, 3], ",first=1"), None, "the fourth may have data");
    let members = bootstrap_members(1, &[2, 3], ",first=1,new").unwrap();
    let nodes: Vec<Option<u64>> = members.values().map(|member| member.node.map(|node| node.0)).collect();
    assert_eq!(nodes[..3], [Some(101), Some(102), Some(103)]);
    assert!(nodes[3].is_some_and(|node| node > 200), "it counts for the majority: {nodes:?}");
    assert_eq!(nodes[4], None, "the observer has not connected yet");
    assert_eq!(bootstrap_members(1, &[2], ",first=1,new"), None, "two of four");
    assert_eq!(bootstrap_members(2, &[1, 3], ",first=1,new"), None, "server 1 must bootstrap");
    assert!(bootstrap_members(2, &[3, 4], ",first=2,new").is_some());
    assert_eq!(bootstrap_members(2, &[3, 4], ",first=1,new"), None, "the others nominate server 1");
    assert_eq!(bootstrap_members(5, &[1, 2, 3], ",first=1,new"), None, "an observer");
}

#[test]
fn an_empty_tree_needs_a_majority_that_allows_it() {
    for allowed in 0..8_u8 {
        let [mut first, others @ ..] = [1, 2, 3].map(|id| {
            let mut discovery = uninitialized(id, &LINES[..3], &PriorData::New);
            discovery.allow_empty_tree(allowed & (1 << (id - 1)) != 0);
            discovery
        });
        for (id, mut other) in (2..).zip(others) {
            deliver(&mut other, peer(1, &LINES[..3], None, ""), None);
            deliver(
                &mut first,
                PeerAnnouncement { text: other.announcement(), ..peer(id, &LINES[..3], None, "") },
                None,
            );
        }
        assert_eq!(found(&first).is_some(), allowed.count_ones() >= 2, "{allowed:b}");
        assert_eq!(first.reason().contains("db.autocreate"), allowed.count_ones() < 2);
    }
}

#[test]
fn a_waiting_server_names_the_missing_one_and_warns_of_losing_data() {
    let reason = uninitialized(1, &[LINES[0], "[::1]:1:9"], &PriorData::New).reason();
    assert!(reason.contains("waiting for server 2 ([::1]:1) to bootstrap"), "{reason}");
    assert!(reason.contains("Do not do that if any server has ever had data"), "{reason}");
}

#[test]
fn all_voters_bootstrap_immediately() {
    let mut discovery = uninitialized(1, &LINES[..3], &PriorData::New);
    assert!(
        discovery.reason().contains("waiting for server 2 (b:1), server 3 (c:1) to bootstrap"),
        "{}",
        discovery.reason()
    );
    assert_eq!(deliver(&mut discovery, peer(2, &LINES[..3], None, ""), None), None);
    assert!(discovery.reason().contains("waiting for server 3 (c:1) to bootstrap"), "{}", discovery.reason());
    let other = peer(3, &LINES[..4], None, "");
    assert_eq!(deliver(&mut discovery, other, None), None);
    let difference = "with server 3, which has different server.N lines (server.4=d:1:9:participant there, no such voter here)";
    assert!(discovery.reason().contains(difference), "{}", discovery.reason());
    assert!(matches!(
        deliver(&mut discovery, peer(3, &LINES[..3], None, ""), None),
        Some(BootstrapOutcome::Bootstrapped(..))
    ));
}

#[test]
fn late_server_does_not_bootstrap_while_a_majority_might() {
    let mut discovery = uninitialized(1, &LINES[..3], &PriorData::New);
    let says = |server, first| peer(server, &LINES[..3], None, first);
    assert_eq!(deliver(&mut discovery, says(3, ",first=1"), None), None);
    assert_eq!(
        deliver(&mut discovery, says(2, ",first=2,new"), None),
        None,
        "server 2 may be about to bootstrap without server 1"
    );
    assert!(matches!(
        deliver(&mut discovery, says(2, ",first=1,new"), None),
        Some(BootstrapOutcome::Bootstrapped(..))
    ));
}

#[test]
fn unresponsive_majority_does_not_bootstrap() {
    let mut discovery = uninitialized(1, &LINES[..3], &PriorData::New);
    let follower = peer(3, &LINES[..3], None, ",first=1,new");
    assert_eq!(deliver(&mut discovery, follower.clone(), None), None);
    discovery.last_discovery -= GRACE_PERIOD_MS;
    *discovery.last_seen.get_mut(&3.into()).unwrap() -= UNRESPONSIVE_AFTER_MS;
    assert_eq!(found(&discovery), None, "server 3 may have joined a cluster of server 2 since");
    assert!(matches!(deliver(&mut discovery, follower, None), Some(BootstrapOutcome::Bootstrapped(..))));
}

#[test]
fn existing_cluster_prevents_bootstrap() {
    let mut discovery = uninitialized(1, &LINES[..3], &PriorData::New);
    discovery.has_new_ensemble_file = true;
    let initialized = peer(3, &LINES[..3], Some(7), "");
    assert!(discovery.announcement().contains(",first=1"));
    assert_eq!(
        deliver(&mut discovery, initialized.clone(), Some(PeerStatus::Replaceable { node_id: 5 })),
        None
    );
    assert!(
        !discovery.announcement().contains("first="),
        "a server that cannot reach server 3 must not bootstrap"
    );
    assert_eq!(deliver(&mut discovery, peer(2, &LINES[..3], None, ",first=1,new"), None), None);
    discovery.last_discovery -= GRACE_PERIOD_MS;
    assert_eq!(found(&discovery), None);
    assert!(discovery.reason().contains("ostler recover"), "{}", discovery.reason());
    let joined = BootstrapOutcome::Joined(Identity { cluster_id: 7, node_id: 101 });
    assert_eq!(deliver(&mut discovery, initialized, Some(PeerStatus::Member)), Some(joined));
}

/// Returns the state of a cluster with servers 1 to 3 (node ids 101 to 103) and observer 4, which has not connected
/// yet.
fn cluster() -> State {
    let member = |(server, spec): (ServerId, ServerSpec), node| {
        (server, Member { node: spec.votes().then_some(NodeId(node)), spec })
    };
    let servers = servers(&[LINES[0], LINES[1], LINES[2], LINES[4]]);
    crate::initial_state(
        servers.into_iter().zip(101..).map(|(server, node)| member(server, node)).collect(),
        7,
        1,
    )
}

#[test]
fn a_new_disk_is_not_the_member_whose_server_id_it_has() {
    let state = cluster();
    let status = |server: u8, node| PeerStatus::of(server.into(), NodeId(node), false, &state);
    assert_eq!(status(2, 102), PeerStatus::Member);
    assert_eq!(status(2, 202), PeerStatus::Replaceable { node_id: 102 }, "it would vote without the log");
    assert_eq!(status(4, 104), PeerStatus::Unknown);
    assert_eq!(status(9, 109), PeerStatus::Unknown);
}

#[test]
fn node_is_a_member_while_it_is_a_voter_a_learner_or_assigned_to_a_server() {
    let mut state = cluster();
    let status = |state: &State, node| PeerStatus::of(2.into(), NodeId(node), true, state);
    assert_eq!(status(&state, 102), PeerStatus::Member);
    assert_eq!(status(&state, 202), PeerStatus::NotMember { index: 1 });
    for change in
        [MembershipChange::AddLearner { node: NodeId(202) }, MembershipChange::AddVoter { node: NodeId(202) }]
    {
        state.apply_membership(change, None);
        assert_eq!(status(&state, 202), PeerStatus::Member, "{change:?}");
    }
}

#[test]
fn server_without_membership_accepts_only_nodes_of_its_cluster() {
    let status = |has_cluster_id| PeerStatus::of(2.into(), NodeId(102), has_cluster_id, &State::new());
    assert_eq!((status(true), status(false)), (PeerStatus::Member, PeerStatus::Unknown));
}

/// Returns the announcement of one of three servers with this prior data, with `more` appended.
fn peer_with(server: u8, prior_data: &PriorData, more: &str) -> PeerAnnouncement {
    let says = announcement(&servers(&LINES[..3]), server.into(), prior_data) + more;
    PeerAnnouncement { text: says, ..peer(server, &LINES[..3], None, "") }
}

fn lost() -> PriorData {
    PriorData::Lost("a bit flipped".to_owned())
}

fn zookeeper(epoch: i64, zxid: i64) -> PriorData {
    PriorData::ZooKeeper(ZooKeeperPosition { epoch, zxid: Zxid(zxid) })
}

/// Whether server `me` bootstraps an ensemble of three after the others have announced themselves.
fn bootstraps(me: u8, prior_data: &PriorData, others: &[(u8, PriorData)], more: &str) -> bool {
    let mut discovery = uninitialized(me, &LINES[..3], prior_data);
    if others.iter().any(|(server, prior_data)| {
        deliver(&mut discovery, peer_with(*server, prior_data, more), None).is_some()
    }) {
        return true;
    }
    discovery.last_discovery -= GRACE_PERIOD_MS;
    found(&discovery).is_some()
}

#[test]
fn lost_data_prevents_bootstrap() {
    for more in [",first=1", ",first=1,new"] {
        assert!(bootstraps(1, &PriorData::New, &[(2, PriorData::New), (3, PriorData::New)], more));
        assert!(
            !bootstraps(1, &PriorData::New, &[(2, PriorData::New), (3, lost())], more),
            "one of the others"
        );
        assert!(!bootstraps(1, &lost(), &[(2, PriorData::New), (3, PriorData::New)], more), "this one");
        assert!(!bootstraps(1, &lost(), &[(2, lost()), (3, lost())], more), "all");
        assert!(
            !bootstraps(1, &zookeeper(1, 9), &[(2, zookeeper(1, 8)), (3, lost())], more),
            "older data must not replace lost data"
        );
    }
    let mut discovery = uninitialized(1, &LINES[..3], &lost());
    assert_eq!(deliver(&mut discovery, peer_with(3, &lost(), ""), None), None);
    let reason = discovery.reason();
    for part in
        ["cannot use its data (a bit flipped)", "server 1, server 3", "ostler recover DATADIR --new-cluster"]
    {
        assert!(reason.contains(part), "{reason}");
    }
    assert!(!discovery.announcement().contains(NOMINEE_PREFIX), "it nominates no server");
}

/// The first release bootstraps if every other voter announces the same `server.N` lines as its own.
#[test]
fn first_release_does_not_bootstrap_with_a_server_that_had_data() {
    let (servers, me): (_, ServerId) = (servers(&LINES[..3]), 3.into());
    for prior_data in [lost(), zookeeper(1, 9), PriorData::Unreadable("a bit flipped".to_owned())] {
        let said = announcement(&servers, me, &prior_data);
        assert!(said.split(',').all(|item| !item.starts_with("server.")), "{said}");
        assert_eq!(
            parse_voters(&said),
            parse_voters(&announcement(&servers, me, &PriorData::New)),
            "this release parses them"
        );
        assert_eq!(own_line(&said).as_ref(), servers.get(&me));
    }
}

#[test]
fn newest_zookeeper_data_bootstraps_once_a_majority_has_reported() {
    let (old, new) = (zookeeper(1, 0x1_0000_0009), zookeeper(2, 0x1_0000_0007));
    let said = |first: u8| format!(",first={first}");
    assert!(bootstraps(2, &new, &[(1, old.clone())], &said(2)), "two of three have every acknowledged write");
    assert!(!bootstraps(1, &old, &[(2, new.clone())], &said(2)), "the later epoch counts, not the id");
    assert!(!bootstraps(2, &new, &[(1, old.clone())], &said(3)), "server 1 has discovered newer data");
    assert!(
        bootstraps(2, &new, &[(1, old.clone()), (3, PriorData::New)], &said(2)),
        "the third has lost its disk, or is new"
    );
    assert!(bootstraps(1, &old, &[(2, old.clone()), (3, old.clone())], &said(1)), "the lowest id of equals");
    assert!(!bootstraps(2, &old, &[(1, old.clone()), (3, old.clone())], &said(1)));
}

#[test]
fn unreachable_server_with_the_newest_zookeeper_data_does_not_block_bootstrap() {
    let mut discovery = uninitialized(2, &LINES[..3], &zookeeper(1, 8));
    assert_eq!(deliver(&mut discovery, peer_with(3, &zookeeper(1, 9), ",first=3"), None), None);
    assert_eq!(deliver(&mut discovery, peer_with(1, &zookeeper(1, 7), ",first=2"), None), None);
    discovery.last_discovery -= GRACE_PERIOD_MS;
    assert_eq!(found(&discovery), None, "server 3 is reachable");
    *discovery.last_seen.get_mut(&3.into()).unwrap() -= GRACE_PERIOD_MS;
    assert!(discovery.announcement().contains(",first=2"));
    assert!(
        matches!(found(&discovery), Some(BootstrapOutcome::Bootstrapped(..))),
        "two of three have every acknowledged write"
    );

    let mut discovery = uninitialized(2, &LINES[..3], &PriorData::New);
    assert_eq!(deliver(&mut discovery, peer_with(3, &zookeeper(1, 9), ",first=3"), None), None);
    assert_eq!(deliver(&mut discovery, peer_with(1, &PriorData::New, ",first=2,new"), None), None);
    discovery.last_discovery -= GRACE_PERIOD_MS;
    *discovery.last_seen.get_mut(&3.into()).unwrap() -= GRACE_PERIOD_MS;
    assert_eq!(found(&discovery), None, "data exists, although its server is unreachable");
}

#[test]
fn late_server_with_newer_data_waits_for_a_bootstrap_in_progress() {
    let mut discovery = uninitialized(3, &LINES[..3], &zookeeper(1, 9));
    assert_eq!(deliver(&mut discovery, peer_with(2, &zookeeper(1, 8), ",first=2"), None), None);
    assert_eq!(deliver(&mut discovery, peer_with(1, &zookeeper(1, 7), ",first=3"), None), None);
    *discovery.last_seen.get_mut(&2.into()).unwrap() -= UNRESPONSIVE_AFTER_MS;
    assert!(matches!(found(&discovery), Some(BootstrapOutcome::Bootstrapped(..))), "server 2 has given up");
}

#[test]
fn zookeeper_data_on_a_minority_needs_the_marker_file_and_all_servers() {
    let data = zookeeper(0, 9);
    let empty = |server| (server, PriorData::New);
    assert!(
        !bootstraps(3, &data, &[empty(1), empty(2)], ",first=3"),
        "a write may be missing that the others had"
    );
    assert!(bootstraps(3, &data, &[empty(1), empty(2)], ",first=3,new"));
    assert!(!bootstraps(3, &data, &[empty(1)], ",first=3,new"), "server 2 may have newer data");
    assert!(
        !bootstraps(1, &PriorData::New, &[empty(2), (3, data.clone())], ",first=3,new"),
        "never without the data"
    );
    let unreadable = PriorData::Unreadable("a bit flipped".to_owned());
    assert!(!bootstraps(3, &data, &[(1, unreadable), empty(2)], ",first=3,new"), "server 1 is not new");
    let unreadable = PriorData::Unreadable("a bit flipped".to_owned());
    assert!(
        !bootstraps(1, &PriorData::New, &[empty(2), (3, unreadable)], ",first=1,new"),
        "no empty ensemble while unreadable data exists"
    );
    let mut discovery = uninitialized(1, &LINES[..3], &PriorData::New);
    assert_eq!(deliver(&mut discovery, peer_with(3, &data, ""), None), None);
    let reason = discovery.reason();
    assert!(
        reason.contains("ZooKeeper data was found only on server 3") && reason.contains("server 2 (b:1)"),
        "{reason}"
    );
}

#[test]
fn majority_bootstraps_with_a_local_marker_file_after_the_grace_period() {
    let mut discovery = uninitialized(1, &LINES[..3], &PriorData::New);
    let follower = peer(2, &LINES[..3], None, ",first=1");
    discovery.handle_announcement(follower.clone(), None, START_MS + Millis(1_000));
    discovery.handle_announcement(follower, None, START_MS + Millis(5_000));
    let mut bootstraps = |after, has_new_ensemble_file| {
        discovery.update(START_MS + after, has_new_ensemble_file);
        assert_eq!(discovery.announcement().ends_with(",new"), has_new_ensemble_file);
        found(&discovery).is_some()
    };
    assert!(!bootstraps(Millis(5_999), true));
    assert!(!bootstraps(Millis(6_000), false));
    assert!(bootstraps(Millis(6_000), true));
    assert!(!bootstraps(Millis(7_000), true), "server 2 is silent");
}

#[test]
fn server_that_lost_its_cluster_restarts_the_grace_period() {
    let mut discovery = uninitialized(1, &LINES[..3], &PriorData::New);
    let mut bootstraps = |after, cluster_id| {
        discovery.handle_announcement(
            peer(2, &LINES[..3], cluster_id, ",first=1,new"),
            None,
            START_MS + after,
        );
        found(&discovery).is_some()
    };
    assert!(!bootstraps(Millis::ZERO, None));
    assert!(!bootstraps(Millis(5_000), Some(7)));
    assert!(!bootstraps(Millis(6_000), None), "server 3 may be about to connect too");
    assert!(bootstraps(Millis(11_000), None));
}

/// Returns server 1 of `voters` voters after the grace period. Servers 2 to `here` nominate it, and all have the same
/// prior data.
fn first_of(voters: usize, prior_data: &PriorData, here: u8, more: &str) -> Discovery {
    let lines = &["a:1:9", "b:1:9", "c:1:9", "d:1:9", "e:1:9"][..voters];
    let mut discovery = uninitialized(1, lines, prior_data);
    for server in 2..=here {
        let says = announcement(&servers(lines), server.into(), prior_data) + ",first=1" + more;
        discovery.handle_announcement(
            PeerAnnouncement { text: says, ..peer(server, lines, None, "") },
            None,
            START_MS,
        );
    }
    discovery.last_discovery -= GRACE_PERIOD_MS;
    discovery
}

#[test]
fn a_majority_is_more_than_half() {
    for (voters, here, is_enough) in [(4, 2, false), (4, 3, true), (5, 2, false), (5, 3, true)] {
        let with_marker = first_of(voters, &PriorData::New, here, ",new");
        assert_eq!(found(&with_marker).is_some(), is_enough, "{here} of {voters}");
        let with_data = first_of(voters, &zookeeper(1, 9), here, "");
        assert_eq!(found(&with_data).is_some(), is_enough, "{here} of {voters}");
        assert_eq!(with_data.reason().contains("ZooKeeper data was found only on"), !is_enough);
    }
}

#[test]
fn reason_reports_bootstrap_progress_and_missing_servers() {
    let reason = |prior_data, here, more| first_of(3, &prior_data, here, more).reason();
    assert!(reason(PriorData::New, 3, "").ends_with("about to bootstrap a new ensemble"));
    for reason in [reason(PriorData::New, 2, ",new"), reason(zookeeper(1, 9), 2, "")] {
        assert!(reason.ends_with("a majority of its voters; missing: server 3 (c:1)"), "{reason}");
    }
    let mut empty = uninitialized(1, &LINES[..3], &PriorData::New);
    for server in [2, 3] {
        empty.handle_announcement(peer_with(server, &zookeeper(1, 9), ""), None, START_MS);
    }
    assert!(empty.reason().ends_with("from the newest ZooKeeper data"));
    let unreadable = reason(PriorData::Unreadable("a bit flipped".to_owned()), 2, "");
    for part in ["cannot be read on server 1, server 2: ", "ostler import-zookeeper --accept-loss"] {
        assert!(unreadable.contains(part), "{unreadable}");
    }
}

/// Returns the members with which server 1 bootstraps if it has the lines `mine` and server 2 has `theirs`.
fn bootstrapped_with(mine: [&str; 2], theirs: [&str; 2]) -> Option<BTreeMap<ServerId, ServerSpec>> {
    match deliver(&mut uninitialized(1, &mine, &PriorData::New), peer(2, &theirs, None, ""), None)? {
        BootstrapOutcome::Bootstrapped(_, members) => {
            Some(members.into_iter().map(|(id, member)| (id, member.spec)).collect())
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn mismatched_address_of_a_third_server_prevents_bootstrap() {
    for third in ["x:1:9", "c:2:9", "c:1:9|x:1:9"] {
        let mut discovery = uninitialized(1, &LINES[..3], &PriorData::New);
        assert_eq!(deliver(&mut discovery, peer(3, &LINES[..3], None, ""), None), None);
        assert_eq!(
            deliver(&mut discovery, peer(2, &["a:1:9", "b:1:9", third], None, ""), None),
            None,
            "{third}"
        );
    }
}

#[test]
fn server_behind_published_ports_gets_its_address_from_its_peers() {
    let published = ["host:21:31", "host:22:32"];
    for inner in ["0.0.0.0:1:9", "172.17.0.2:1:9", "host:1:9"] {
        assert_eq!(
            bootstrapped_with([inner, published[1]], [published[0], inner]),
            Some(servers(&published)),
            "{inner}"
        );
    }
}

#[test]
fn server_with_a_wildcard_address_gets_its_address_from_its_peers() {
    assert_eq!(
        bootstrapped_with(["0.0.0.0:1:9", "b:1:9"], ["a:1:9", "0.0.0.0:1:9"]),
        Some(servers(&LINES[..2]))
    );
}

#[test]
fn explicit_hosts_come_from_the_bootstrapping_server() {
    assert_eq!(bootstrapped_with(["a:1:9", "b:1:9"], ["a:1:8", "b:1:8"]), Some(servers(&LINES[..2])));
}

#[test]
fn server_with_zookeeper_data_does_not_join_a_cluster_bootstrapped_without_it() {
    let servers = servers(&LINES);
    // Servers 1 and 2 have nodes, 3 and 4 were added later, and 5 is an observer.
    let member = |(&id, spec): (&ServerId, &ServerSpec)| {
        (id, Member { node: (id.get() <= 2).then(|| NodeId(id.get() as u64)), spec: spec.clone() })
    };
    let state = crate::initial_state(servers.iter().map(member).collect(), 7, 1);
    let joins = |prior_data: &PriorData| {
        [2u8, 3, 5].map(|id| may_join(id.into(), &announcement(&servers, id.into(), prior_data), &state))
    };
    for prior_data in [
        PriorData::ZooKeeper(ZooKeeperPosition { epoch: 1, zxid: Zxid(9) }),
        PriorData::Unreadable("damaged".to_owned()),
    ] {
        assert_eq!(joins(&prior_data), [true, false, true]);
        let mut discovery = uninitialized(3, &LINES, &prior_data);
        discovery.handle_announcement(peer(1, &LINES, Some(7), ""), Some(PeerStatus::Unknown), START_MS);
        discovery.update(START_MS + super::discovery::ADMISSION_MS, false);
        assert!(discovery.reason().contains("joining it would discard that data"), "{}", discovery.reason());
    }
    for prior_data in [PriorData::New, PriorData::Lost("damaged".to_owned())] {
        assert_eq!(joins(&prior_data), [true; 3]);
        let mut discovery = uninitialized(3, &LINES, &prior_data);
        discovery.handle_announcement(peer(1, &LINES, Some(7), ""), Some(PeerStatus::Unknown), START_MS);
        discovery.update(START_MS + super::discovery::ADMISSION_MS, false);
        assert!(discovery.reason().contains("add it with reconfig"), "{}", discovery.reason());
    }
}

#[test]
fn bootstrapping_servers_line_overrides_a_wildcard_and_an_observer() {
    for (lines, other, theirs) in [
        (["a:1:9", "b:1:9", "c:1:9"], 2, ["a:1:9", "b:1:9", "0.0.0.0:1:9"]),
        (["a:1:9", "b:1:9", "c:1:9:observer"], 3, ["a:1:9", "x:1:9", "c:1:9:observer"]),
    ] {
        let mut discovery = uninitialized(1, &lines, &PriorData::New);
        for id in [2, 3] {
            discovery.handle_announcement(
                peer(id, if id == other { &theirs } else { &lines }, None, ""),
                None,
                START_MS,
            );
        }
        let Some(BootstrapOutcome::Bootstrapped(_, members)) = found(&discovery) else {
            panic!("{}", discovery.reason())
        };
        assert!(members.values().map(|member| &member.spec).eq(servers(&lines).values()), "{members:?}");
    }
}

#[test]
fn a_first_start_does_not_advise_a_reconfig() {
    let mut discovery = uninitialized(3, &LINES, &PriorData::New);
    // Server 1 has bootstrapped the cluster and dials this server, which learns its status only by dialing back.
    discovery.handle_announcement(peer(1, &LINES, Some(7), ""), None, START_MS);
    let later = START_MS + Millis(60_000);
    discovery.update(later, false);
    assert!(discovery.reason().contains("whether server 3 is a member"), "{}", discovery.reason());
    // Server 2 has joined, but does not have the membership yet.
    discovery.handle_announcement(peer(2, &LINES, Some(7), ""), Some(PeerStatus::Unknown), later);
    assert!(discovery.reason().ends_with("to admit it"), "{}", discovery.reason());
}

#[test]
fn a_majority_starts_from_its_newest_backup_and_never_empty() {
    let [old, new] = [5, 6].map(|zxid| PriorData::Restored(Zxid(zxid)));
    let (empty, lost) = (PriorData::New, PriorData::Lost(String::new()));
    for (running, expected) in [
        (vec![&old], None),
        (vec![&old, &old], Some(1)),
        (vec![&old, &old, &old], Some(1)),
        (vec![&old, &new, &new], Some(2)),
        (vec![&empty, &empty, &old], Some(3)),
        (vec![&lost, &old], Some(2)),
    ] {
        let mut all: Vec<_> =
            (1..).zip(&running).map(|(id, data)| (id, uninitialized(id, &LINES[..3], data))).collect();
        for now in [START_MS, START_MS + GRACE_PERIOD_MS] {
            for from in (0..all.len()).cycle().take(3 * all.len()) {
                let (id, text) = (all[from].0, all[from].1.announcement());
                for (_, other) in all.iter_mut().filter(|(other, _)| *other != id) {
                    other.handle_announcement(
                        PeerAnnouncement { text: text.clone(), ..peer(id, &LINES, None, "") },
                        None,
                        now,
                    );
                    if running.len() < 3 {
                        other.handle_announcement(
                            peer(3, &["x:1:2", "y:1:2", LINES[2]], Some(7), ""),
                            None,
                            now,
                        );
                    }
                }
            }
            let outcomes: Vec<_> =
                all.iter().filter_map(|(id, discovery)| Some((*id, found(discovery)?))).collect();
            let outcome = |id: u8| {
                (id, BootstrapOutcome::Restored(ServerSpec::parse(LINES[usize::from(id) - 1]).unwrap()))
            };
            let expected = expected.filter(|_| running.len() == 3 || now > START_MS);
            assert_eq!(outcomes, Vec::from_iter(expected.map(outcome)), "{running:?}");
        }
    }
}

#[test]
fn an_introduction_reads_back() {
    let line = |id: u8| (id.into(), ServerSpec::parse(&format!("[::{id}]:1:2")).unwrap());
    let lines = ServerLines::from([line(1), line(2)]);
    let member = |(node, (id, spec))| (id, Member { node: Some(NodeId(node)), spec });
    let mut members =
        crate::initial_state((1..).zip(lines.clone()).map(member).collect(), 7, 1).membership().clone();
    members.deployment = Deployment { id: u64::MAX, since: LogIndex(26) };
    let mut book = AddressBook::new(1.into(), lines.clone(), Default::default());
    book.observe(&members);
    let text = format!("{LISTED_ITEM},{}", introduction_text(&book, 1.into()));
    let read = |text| introduction((1.into(), NodeId(1)), 5, Default::default(), text);
    let full = read(&text);
    assert_eq!((full.lines, full.deployment, full.stored_line), (lines, members.deployment, Some(line(1).1)));
    assert_eq!(full.claim, Some(MembershipClaim { version: members.version, is_voter: true }));
    assert_eq!((full.boot, full.is_listed), (Some(0), true));
    let damaged = read("deployment=1,stored=x,version=,boot=x");
    assert_eq!((damaged.deployment, damaged.stored_line), (Deployment::default(), None));
    assert_eq!(
        (damaged.claim, damaged.boot, damaged.is_at_home, damaged.is_listed),
        (None, None, false, false)
    );
}

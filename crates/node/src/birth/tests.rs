use ostler_tree::MembershipChange;
use ostler_types::Zxid;

use super::*;

const LINES: [&str; 5] = ["a:1:9", "b:1:9", "c:1:9", "d:1:9", "e:1:9:observer"];
/// Start time of every test.
const BEGIN: Millis = 100_000;

fn servers(lines: &[&str]) -> BTreeMap<ServerId, ServerSpec> {
    (1..).map(|id: u8| id.into()).zip(lines.iter().map(|line| ServerSpec::parse(line).unwrap())).collect()
}

/// Returns the discovery state of a server that is configured with `lines` and has node id 100 + `id`.
fn unborn(id: u8, lines: &[&str], past: &Past) -> Nursery {
    Nursery::new((id.into(), 100 + u64::from(id)), servers(lines), past.clone(), BEGIN)
}

/// Returns the announcement of such a server, with `more` appended.
fn caller(id: u8, lines: &[&str], cluster_id: Option<u64>, more: &str) -> Caller {
    let (server, servers): (ServerId, _) = (id.into(), servers(lines));
    let says = members_text(&servers, &servers[&server]) + more;
    Caller { server, node: 100 + u64::from(id), cluster_id, says }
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
fn hears(nursery: &mut Nursery, caller: Caller, standing: Option<Standing>) -> Option<Birth> {
    nursery.heard(caller, standing, BEGIN).or_else(|| found(nursery))
}

fn found(nursery: &Nursery) -> Option<Birth> {
    nursery.found(&mut random_id())
}

/// Returns the members with which server `me` bootstraps, after the servers `heard` have announced themselves with
/// `more` and the grace period has elapsed.
fn birth(me: u8, heard: &[u8], more: &str) -> Option<BTreeMap<ServerId, Member>> {
    let mut nursery = unborn(me, &LINES, &Past::New);
    for &server in heard {
        assert_eq!(hears(&mut nursery, caller(server, &LINES, None, more), None), None);
    }
    nursery.unchanged_since -= AWAIT_OTHERS_MS;
    match found(&nursery)? {
        Birth::Founded(_, members) => Some(members),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_majority_founds_a_cluster_only_if_somebody_says_that_it_is_new() {
    assert_eq!(birth(1, &[2, 3], ",first=1"), None, "the fourth may have data");
    let members = birth(1, &[2, 3], ",first=1,new").unwrap();
    let nodes: Vec<Option<u64>> = members.values().map(|member| member.node.map(|node| node.0)).collect();
    assert_eq!(nodes[..3], [Some(101), Some(102), Some(103)]);
    assert!(nodes[3].is_some_and(|node| node > 200), "it counts for the majority: {nodes:?}");
    assert_eq!(nodes[4], None, "the observer has not connected yet");
    assert_eq!(birth(1, &[2], ",first=1,new"), None, "two of four");
    assert_eq!(birth(2, &[1, 3], ",first=1,new"), None, "server 1 must bootstrap");
    assert!(birth(2, &[3, 4], ",first=2,new").is_some());
    assert_eq!(birth(2, &[3, 4], ",first=1,new"), None, "the others nominate server 1");
    assert_eq!(birth(5, &[1, 2, 3], ",first=1,new"), None, "an observer");
}

#[test]
fn all_voters_found_a_cluster_at_once() {
    let mut nursery = unborn(1, &LINES[..3], &Past::New);
    assert!(nursery.reason().contains("waits for server 2 (b:1), server 3 (c:1), "), "{}", nursery.reason());
    assert_eq!(hears(&mut nursery, caller(2, &LINES[..3], None, ""), None), None);
    assert!(nursery.reason().contains("waits for server 3 (c:1), "), "{}", nursery.reason());
    let other = caller(3, &LINES[..4], None, "");
    assert_eq!(hears(&mut nursery, other, None), None);
    let difference = "with server 3, which has different server.N lines (server.4=d:1:9:participant there, no such voter here)";
    assert!(nursery.reason().contains(difference), "{}", nursery.reason());
    assert!(matches!(hears(&mut nursery, caller(3, &LINES[..3], None, ""), None), Some(Birth::Founded(..))));
}

#[test]
fn who_comes_late_founds_nothing_while_a_majority_may() {
    let mut nursery = unborn(1, &LINES[..3], &Past::New);
    let says = |server, first| caller(server, &LINES[..3], None, first);
    assert_eq!(hears(&mut nursery, says(3, ",first=1"), None), None);
    assert_eq!(
        hears(&mut nursery, says(2, ",first=2,new"), None),
        None,
        "server 2 may be about to bootstrap without server 1"
    );
    assert!(matches!(hears(&mut nursery, says(2, ",first=1,new"), None), Some(Birth::Founded(..))));
}

#[test]
fn a_majority_that_is_silent_founds_nothing() {
    let mut nursery = unborn(1, &LINES[..3], &Past::New);
    let follower = caller(3, &LINES[..3], None, ",first=1,new");
    assert_eq!(hears(&mut nursery, follower.clone(), None), None);
    nursery.unchanged_since -= AWAIT_OTHERS_MS;
    *nursery.heard_at.get_mut(&3.into()).unwrap() -= SILENT_MS;
    assert_eq!(found(&nursery), None, "server 3 may have joined a cluster of server 2 since");
    assert!(matches!(hears(&mut nursery, follower, None), Some(Birth::Founded(..))));
}

#[test]
fn where_there_is_a_cluster_no_other_is_founded() {
    let mut nursery = unborn(1, &LINES[..3], &Past::New);
    nursery.has_word = true;
    let born = caller(3, &LINES[..3], Some(7), "");
    assert!(nursery.introduction().contains(",first=1"));
    assert_eq!(hears(&mut nursery, born.clone(), Some(Standing::Replaceable { node_id: 5 })), None);
    assert!(
        !nursery.introduction().contains("first="),
        "a server that cannot reach server 3 must not bootstrap"
    );
    assert_eq!(hears(&mut nursery, caller(2, &LINES[..3], None, ",first=1,new"), None), None);
    nursery.unchanged_since -= AWAIT_OTHERS_MS;
    assert_eq!(found(&nursery), None);
    assert!(nursery.reason().contains("ostler recover"), "{}", nursery.reason());
    let joined = Birth::Joined(Identity { cluster_id: 7, node_id: 101 });
    assert_eq!(hears(&mut nursery, born, Some(Standing::Member)), Some(joined));
}

/// Returns the state of a cluster with servers 1 to 3 (node ids 101 to 103) and observer 4, which has not connected
/// yet.
fn cluster() -> State {
    let member = |(server, spec): (ServerId, ServerSpec), node| {
        (server, Member { node: spec.votes().then_some(NodeId(node)), spec })
    };
    let servers = servers(&[LINES[0], LINES[1], LINES[2], LINES[4]]);
    crate::founded(servers.into_iter().zip(101..).map(|(server, node)| member(server, node)).collect(), 7, 1)
}

#[test]
fn a_new_disk_is_not_the_member_whose_server_id_it_has() {
    let state = cluster();
    let standing = |server: u8, node| Standing::of(server.into(), NodeId(node), false, &state);
    assert_eq!(standing(2, 102), Standing::Member);
    assert_eq!(standing(2, 202), Standing::Replaceable { node_id: 102 }, "it would vote without the log");
    assert_eq!(standing(4, 104), Standing::Unknown);
    assert_eq!(standing(9, 109), Standing::Unknown);
}

#[test]
fn a_node_of_the_cluster_is_a_member_as_long_as_it_takes_part_or_is_some_servers_disk() {
    let mut state = cluster();
    let standing = |state: &State, node| Standing::of(2.into(), NodeId(node), true, state);
    assert_eq!(standing(&state, 102), Standing::Member);
    assert_eq!(standing(&state, 202), Standing::NotMember { index: 1 });
    for change in
        [MembershipChange::AddLearner { node: NodeId(202) }, MembershipChange::AddVoter { node: NodeId(202) }]
    {
        state.apply_membership(change, None);
        assert_eq!(standing(&state, 202), Standing::Member, "{change:?}");
    }
}

#[test]
fn a_server_that_knows_no_members_yet_listens_to_its_cluster_and_takes_nobody_in() {
    let standing = |is_born| Standing::of(2.into(), NodeId(102), is_born, &State::new());
    assert_eq!((standing(true), standing(false)), (Standing::Member, Standing::Unknown));
}

/// Returns the announcement of one of three servers with this prior data, with `more` appended.
fn caller_of(server: u8, past: &Past, more: &str) -> Caller {
    let says = introduction(&servers(&LINES[..3]), server.into(), past) + more;
    Caller { says, ..caller(server, &LINES[..3], None, "") }
}

fn lost() -> Past {
    Past::Lost("a bit flipped".to_owned())
}

fn zookeeper(epoch: i64, zxid: i64) -> Past {
    Past::ZooKeeper(Age { epoch, zxid: Zxid(zxid) })
}

/// Whether server `me` bootstraps an ensemble of three after the others have announced themselves.
fn founds(me: u8, past: &Past, others: &[(u8, Past)], more: &str) -> bool {
    let mut nursery = unborn(me, &LINES[..3], past);
    if others.iter().any(|(server, past)| hears(&mut nursery, caller_of(*server, past, more), None).is_some())
    {
        return true;
    }
    nursery.unchanged_since -= AWAIT_OTHERS_MS;
    found(&nursery).is_some()
}

#[test]
fn no_empty_ensemble_begins_where_data_was_lost() {
    for more in [",first=1", ",first=1,new"] {
        assert!(founds(1, &Past::New, &[(2, Past::New), (3, Past::New)], more));
        assert!(!founds(1, &Past::New, &[(2, Past::New), (3, lost())], more), "one of the others");
        assert!(!founds(1, &lost(), &[(2, Past::New), (3, Past::New)], more), "this one");
        assert!(!founds(1, &lost(), &[(2, lost()), (3, lost())], more), "all");
        assert!(
            !founds(1, &zookeeper(1, 9), &[(2, zookeeper(1, 8)), (3, lost())], more),
            "older data must not replace lost data"
        );
    }
    let mut nursery = unborn(1, &LINES[..3], &lost());
    assert_eq!(hears(&mut nursery, caller_of(3, &lost(), ""), None), None);
    let reason = nursery.reason();
    for part in
        ["cannot use its data (a bit flipped)", "server 1, server 3", "ostler recover DATADIR --new-cluster"]
    {
        assert!(reason.contains(part), "{reason}");
    }
    assert!(!nursery.introduction().contains(FIRST), "it nominates no server");
}

/// The first release bootstraps if every other voter announces the same `server.N` lines as its own.
#[test]
fn the_first_release_founds_nothing_with_a_server_that_had_data() {
    let (servers, me): (_, ServerId) = (servers(&LINES[..3]), 3.into());
    for past in [lost(), zookeeper(1, 9), Past::Unreadable("a bit flipped".to_owned())] {
        let said = introduction(&servers, me, &past);
        assert!(said.split(',').all(|item| !item.starts_with("server.")), "{said}");
        assert_eq!(
            parse_voters(&said),
            parse_voters(&introduction(&servers, me, &Past::New)),
            "this release parses them"
        );
        assert_eq!(own_line(&said).as_ref(), servers.get(&me));
    }
}

#[test]
fn the_newest_data_of_zookeeper_founds_when_more_than_half_have_shown_theirs() {
    let (old, new) = (zookeeper(1, 0x1_0000_0009), zookeeper(2, 0x1_0000_0007));
    let said = |first: u8| format!(",first={first}");
    assert!(founds(2, &new, &[(1, old.clone())], &said(2)), "two of three have every acknowledged write");
    assert!(!founds(1, &old, &[(2, new.clone())], &said(2)), "the later epoch counts, not the id");
    assert!(!founds(2, &new, &[(1, old.clone())], &said(3)), "server 1 has discovered newer data");
    assert!(
        founds(2, &new, &[(1, old.clone()), (3, Past::New)], &said(2)),
        "the third has lost its disk, or is new"
    );
    assert!(founds(1, &old, &[(2, old.clone()), (3, old.clone())], &said(1)), "the lowest id of equals");
    assert!(!founds(2, &old, &[(1, old.clone()), (3, old.clone())], &said(1)));
}

#[test]
fn the_newest_data_of_zookeeper_that_has_gone_again_holds_up_nobody() {
    let mut nursery = unborn(2, &LINES[..3], &zookeeper(1, 8));
    assert_eq!(hears(&mut nursery, caller_of(3, &zookeeper(1, 9), ",first=3"), None), None);
    assert_eq!(hears(&mut nursery, caller_of(1, &zookeeper(1, 7), ",first=2"), None), None);
    nursery.unchanged_since -= AWAIT_OTHERS_MS;
    assert_eq!(found(&nursery), None, "server 3 is reachable");
    *nursery.heard_at.get_mut(&3.into()).unwrap() -= AWAIT_OTHERS_MS;
    assert!(nursery.introduction().contains(",first=2"));
    assert!(
        matches!(found(&nursery), Some(Birth::Founded(..))),
        "two of three have every acknowledged write"
    );

    let mut nursery = unborn(2, &LINES[..3], &Past::New);
    assert_eq!(hears(&mut nursery, caller_of(3, &zookeeper(1, 9), ",first=3"), None), None);
    assert_eq!(hears(&mut nursery, caller_of(1, &Past::New, ",first=2,new"), None), None);
    nursery.unchanged_since -= AWAIT_OTHERS_MS;
    *nursery.heard_at.get_mut(&3.into()).unwrap() -= AWAIT_OTHERS_MS;
    assert_eq!(found(&nursery), None, "data exists, although its server is unreachable");
}

#[test]
fn who_comes_with_newer_data_while_another_founds_waits_for_that() {
    let mut nursery = unborn(3, &LINES[..3], &zookeeper(1, 9));
    assert_eq!(hears(&mut nursery, caller_of(2, &zookeeper(1, 8), ",first=2"), None), None);
    assert_eq!(hears(&mut nursery, caller_of(1, &zookeeper(1, 7), ",first=3"), None), None);
    *nursery.heard_at.get_mut(&2.into()).unwrap() -= SILENT_MS;
    assert!(matches!(found(&nursery), Some(Birth::Founded(..))), "server 2 has given up");
}

#[test]
fn data_of_zookeeper_on_fewer_servers_needs_an_operators_word_and_all_servers() {
    let data = zookeeper(0, 9);
    let empty = |server| (server, Past::New);
    assert!(
        !founds(3, &data, &[empty(1), empty(2)], ",first=3"),
        "a write may be missing that the others had"
    );
    assert!(founds(3, &data, &[empty(1), empty(2)], ",first=3,new"));
    assert!(!founds(3, &data, &[empty(1)], ",first=3,new"), "server 2 may have newer data");
    assert!(!founds(1, &Past::New, &[empty(2), (3, data.clone())], ",first=3,new"), "never without the data");
    let unreadable = Past::Unreadable("a bit flipped".to_owned());
    assert!(!founds(3, &data, &[(1, unreadable), empty(2)], ",first=3,new"), "server 1 is not new");
    let unreadable = Past::Unreadable("a bit flipped".to_owned());
    assert!(
        !founds(1, &Past::New, &[empty(2), (3, unreadable)], ",first=1,new"),
        "no empty ensemble while unreadable data exists"
    );
    let mut nursery = unborn(1, &LINES[..3], &Past::New);
    assert_eq!(hears(&mut nursery, caller_of(3, &data, ""), None), None);
    let reason = nursery.reason();
    assert!(
        reason.contains("ZooKeeper data was found only on server 3") && reason.contains("server 2 (b:1)"),
        "{reason}"
    );
}

#[test]
fn a_majority_founds_when_the_word_is_said_here_and_nobody_has_come_for_five_seconds() {
    let mut nursery = unborn(1, &LINES[..3], &Past::New);
    let follower = caller(2, &LINES[..3], None, ",first=1");
    nursery.heard(follower.clone(), None, BEGIN + 1_000);
    nursery.heard(follower, None, BEGIN + 5_000);
    let mut founds = |after, has_word| {
        nursery.look(BEGIN + after, has_word);
        assert_eq!(nursery.introduction().ends_with(",new"), has_word);
        found(&nursery).is_some()
    };
    assert!(!founds(5_999, true));
    assert!(!founds(6_000, false));
    assert!(founds(6_000, true));
    assert!(!founds(7_000, true), "server 2 is silent");
}

#[test]
fn a_server_whose_cluster_is_gone_has_come_anew() {
    let mut nursery = unborn(1, &LINES[..3], &Past::New);
    let mut founds = |after, cluster_id| {
        nursery.heard(caller(2, &LINES[..3], cluster_id, ",first=1,new"), None, BEGIN + after);
        found(&nursery).is_some()
    };
    assert!(!founds(0, None));
    assert!(!founds(5_000, Some(7)));
    assert!(!founds(6_000, None), "server 3 may be about to connect too");
    assert!(founds(11_000, None));
}

/// Returns server 1 of `voters` voters after the grace period. Servers 2 to `here` nominate it, and all have the same
/// prior data.
fn first_of(voters: usize, past: &Past, here: u8, more: &str) -> Nursery {
    let lines = &["a:1:9", "b:1:9", "c:1:9", "d:1:9", "e:1:9"][..voters];
    let mut nursery = unborn(1, lines, past);
    for server in 2..=here {
        let says = introduction(&servers(lines), server.into(), past) + ",first=1" + more;
        nursery.heard(Caller { says, ..caller(server, lines, None, "") }, None, BEGIN);
    }
    nursery.unchanged_since -= AWAIT_OTHERS_MS;
    nursery
}

#[test]
fn a_majority_is_more_than_half() {
    for (voters, here, is_enough) in [(4, 2, false), (4, 3, true), (5, 2, false), (5, 3, true)] {
        let with_word = first_of(voters, &Past::New, here, ",new");
        assert_eq!(found(&with_word).is_some(), is_enough, "{here} of {voters}");
        let with_data = first_of(voters, &zookeeper(1, 9), here, "");
        assert_eq!(found(&with_data).is_some(), is_enough, "{here} of {voters}");
        assert_eq!(with_data.reason().contains("ZooKeeper data was found only on"), !is_enough);
    }
}

#[test]
fn the_reason_tells_whether_the_ensemble_begins_and_who_is_missing() {
    let reason = |past, here, more| first_of(3, &past, here, more).reason();
    assert!(reason(Past::New, 3, "").ends_with("about to bootstrap a new ensemble"));
    for reason in [reason(Past::New, 2, ",new"), reason(zookeeper(1, 9), 2, "")] {
        assert!(reason.ends_with("a majority of its voters; missing: server 3 (c:1)"), "{reason}");
    }
    let mut empty = unborn(1, &LINES[..3], &Past::New);
    for server in [2, 3] {
        empty.heard(caller_of(server, &zookeeper(1, 9), ""), None, BEGIN);
    }
    assert!(empty.reason().ends_with("from the newest ZooKeeper data"));
    let unreadable = reason(Past::Unreadable("a bit flipped".to_owned()), 2, "");
    for part in ["cannot be read on server 1, server 2: ", "ostler import-zookeeper --ignore-gaps"] {
        assert!(unreadable.contains(part), "{unreadable}");
    }
}

/// Returns the members with which server 1 bootstraps if it has the lines `mine` and server 2 has `theirs`.
fn founded_with(mine: [&str; 2], theirs: [&str; 2]) -> Option<BTreeMap<ServerId, ServerSpec>> {
    match hears(&mut unborn(1, &mine, &Past::New), caller(2, &theirs, None, ""), None)? {
        Birth::Founded(_, members) => {
            Some(members.into_iter().map(|(id, member)| (id, member.spec)).collect())
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn servers_that_differ_in_the_address_of_a_third_found_nothing() {
    for third in ["x:1:9", "c:2:9", "c:1:9|x:1:9"] {
        let mut nursery = unborn(1, &LINES[..3], &Past::New);
        assert_eq!(hears(&mut nursery, caller(3, &LINES[..3], None, ""), None), None);
        assert_eq!(
            hears(&mut nursery, caller(2, &["a:1:9", "b:1:9", third], None, ""), None),
            None,
            "{third}"
        );
    }
}

#[test]
fn a_server_behind_published_ports_is_a_member_as_the_others_know_it() {
    let published = ["host:21:31", "host:22:32"];
    for inner in ["0.0.0.0:1:9", "172.17.0.2:1:9", "host:1:9"] {
        assert_eq!(
            founded_with([inner, published[1]], [published[0], inner]),
            Some(servers(&published)),
            "{inner}"
        );
    }
}

#[test]
fn a_server_that_calls_itself_everywhere_is_a_member_as_the_others_know_it() {
    assert_eq!(founded_with(["0.0.0.0:1:9", "b:1:9"], ["a:1:9", "0.0.0.0:1:9"]), Some(servers(&LINES[..2])));
}

#[test]
fn lines_that_name_a_host_are_taken_as_the_founder_has_them() {
    assert_eq!(founded_with(["a:1:9", "b:1:9"], ["a:1:8", "b:1:8"]), Some(servers(&LINES[..2])));
}

#[test]
fn a_server_with_data_of_zookeeper_does_not_join_a_cluster_that_was_founded_without_it() {
    let servers = servers(&LINES);
    // Servers 1 and 2 have nodes, 3 and 4 were added later, and 5 is an observer.
    let member = |(&id, spec): (&ServerId, &ServerSpec)| {
        (id, Member { node: (id.get() <= 2).then(|| NodeId(id.get() as u64)), spec: spec.clone() })
    };
    let state = crate::founded(servers.iter().map(member).collect(), 7, 1);
    let joins = |past: &Past| {
        [2u8, 3, 5].map(|id| may_join(id.into(), &introduction(&servers, id.into(), past), &state))
    };
    for past in [Past::ZooKeeper(Age { epoch: 1, zxid: Zxid(9) }), Past::Unreadable("damaged".to_owned())] {
        assert_eq!(joins(&past), [true, false, true]);
        let mut nursery = unborn(3, &LINES, &past);
        nursery.heard(caller(1, &LINES, Some(7), ""), Some(Standing::Unknown), BEGIN);
        assert!(nursery.reason().contains("joining it would discard that data"), "{}", nursery.reason());
    }
    for past in [Past::New, Past::Lost("damaged".to_owned())] {
        assert_eq!(joins(&past), [true; 3]);
        let mut nursery = unborn(3, &LINES, &past);
        nursery.heard(caller(1, &LINES, Some(7), ""), Some(Standing::Unknown), BEGIN);
        assert!(nursery.reason().contains("add it with reconfig"), "{}", nursery.reason());
    }
}

#[test]
fn the_founders_line_counts_against_a_wildcard_and_against_an_observer() {
    for (lines, other, theirs) in [
        (["a:1:9", "b:1:9", "c:1:9"], 2, ["a:1:9", "b:1:9", "0.0.0.0:1:9"]),
        (["a:1:9", "b:1:9", "c:1:9:observer"], 3, ["a:1:9", "x:1:9", "c:1:9:observer"]),
    ] {
        let mut nursery = unborn(1, &lines, &Past::New);
        for id in [2, 3] {
            nursery.heard(caller(id, if id == other { &theirs } else { &lines }, None, ""), None, BEGIN);
        }
        let Some(Birth::Founded(_, members)) = found(&nursery) else { panic!("{}", nursery.reason()) };
        assert!(members.values().map(|member| &member.spec).eq(servers(&lines).values()), "{members:?}");
    }
}

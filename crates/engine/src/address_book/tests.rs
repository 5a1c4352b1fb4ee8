use ostler_tree::{Command, Deployment, Member, PendingChange, State, placeholder};
use ostler_types::member::Role;
use ostler_types::{SessionId, Slot, Term};

use super::*;
use crate::identity::MembershipClaim;
use crate::peer::{OLDEST_VERSION, VERSION};

/// One host, with or without a port, for each server from 1 on. `-` is no line, and `?` a placeholder.
fn lines(hosts: &str) -> ServerLines {
    let line = |(id, host): (u8, &str)| match host {
        "?" => (id.into(), placeholder(id.into(), Role::Participant)),
        _ if host.contains(':') => (id.into(), ServerSpec::parse(&format!("{host}:9")).unwrap()),
        _ => (id.into(), ServerSpec::parse(&format!("{host}:1:9")).unwrap()),
    };
    (1..=u8::MAX).zip(hosts.split(' ')).filter(|&(_, host)| host != "-").map(line).collect()
}

fn state(hosts: &str) -> State {
    let node = |id: ServerId| NodeId(id.get().cast_unsigned());
    let members = lines(hosts).into_iter().map(|(id, spec)| (id, Member { node: Some(node(id)), spec }));
    let mut state =
        State::bootstrapped(7, members.collect(), lines(hosts).into_keys().map(node).collect(), 0);
    // The first entry gives the membership its version.
    state.begin_entry(Term(2), LogIndex(2), 0);
    state
}

/// The state after a leader has stored other lines at entry 5.
fn relocated(from: &str, to: &str) -> State {
    let mut state = state(from);
    state.begin_entry(Term(2), LogIndex(5), 0);
    state.apply(
        &Command::Relocate { version: state.membership().version, deployment: 9, lines: lines(to) },
        None,
    );
    state
}

/// The membership during a client's reconfig.
fn changing(from: &str, to: &str) -> Membership {
    let mut state = state(from);
    state.apply(&Command::FollowLines { version: state.membership().version, lines: lines(to) }, None);
    let mut membership = state.membership().clone();
    if let PendingChange::Reconfig { id, .. } = &mut membership.pending.as_mut().unwrap().change {
        id.session = SessionId(1);
    }
    membership
}

/// The book of server 1, with `reconfig`.
fn book(file: &str, stored: &str) -> AddressBook {
    let policy = Policy { has_reconfig: true, admits_prospects: true, ..Policy::default() };
    let mut book = AddressBook::new(1.into(), lines(file), policy);
    book.observe(state(stored).membership());
    book
}

fn targets(book: &mut AddressBook) -> String {
    book.is_stale = true;
    let show = |target: &Target| Vec::from_iter(target.all().map(ToString::to_string)).join(",");
    Vec::from_iter(book.take_targets().unwrap().values().map(show)).join(" ").replace(":1", "")
}

/// A server with this file and the first membership.
fn peer(server: u8, file: &str) -> Introduction {
    Introduction {
        server: server.into(),
        node: NodeId(server.into()),
        incarnation: 5,
        lines: lines(file),
        claim: Some(MembershipClaim { version: state("a").membership().version, is_voter: true }),
        deployment: Deployment::default(),
        stored_line: None,
        boot: Some(0),
        last_entry: Default::default(),
        is_at_home: false,
        is_listed: false,
    }
}

fn at(host: &str) -> QuorumAddress {
    QuorumAddress::all(&lines(host)[&1.into()]).next().unwrap()
}

/// Links a server at its line in the table. Its own table is `table`, and it is linked with the servers `linked`.
fn link(book: &mut AddressBook, server: u8, table: &str, linked: &[u8]) {
    let address = QuorumAddress::all(&book.table()[&server.into()]).next().unwrap();
    book.reached(peer(server, table), Place::Dialed(address), VERSION);
    book.called(peer(server, table));
    let (linked, rewritten) =
        (linked.iter().map(|&it| it.into()).collect(), book.stored.begun().unwrap_or_default());
    book.record_report(NodeId(server.into()), &TableReport { lines: lines(table), linked, rewritten });
}

/// Returns the lines that a leader stores, and whether it relocates.
fn correction(book: &AddressBook) -> Option<(ServerLines, bool)> {
    book.correction().map(|it| (it.lines, it.deployment.is_none()))
}

#[test]
fn a_start_dials_only_the_file_whatever_the_data_and_the_callers_say() {
    for (file, dialed) in [("x y", "y"), ("a b", "b"), ("0.0.0.0 b z", "b z"), ("a", "")] {
        let mut book = book(file, "a b c");
        let claim = Some(MembershipClaim { version: Zxid(i64::MAX), is_voter: true });
        for server in [3, 4] {
            book.met(&Introduction { claim, is_listed: true, is_at_home: true, ..peer(server, "a b c d") });
        }
        assert_eq!(targets(&mut book), dialed, "{file}");
        assert!(book.own_lines().is_empty() && book.take_rewrite().is_none());
    }
}

#[test]
fn lines_are_borrowed_only_from_linked_servers_and_replace_none() {
    let mut book = book("a b c", "a b c");
    book.reached(peer(3, "a b c w"), Place::Dialed(at("c")), VERSION);
    book.borrow();
    assert_eq!(targets(&mut book), "b c", "it has not called back");
    link(&mut book, 2, "a 0.0.0.0 z d ? 0.0.0.0", &[1]);
    book.borrow();
    assert_eq!(targets(&mut book), "b c d");
}

#[test]
fn following_replaces_the_lines_with_reconfig_and_fills_them_without() {
    for (has_reconfig, dialed) in [(true, "b z d"), (false, "y z d e")] {
        let mut book =
            AddressBook::new(1.into(), lines("a y z - e"), Policy { has_reconfig, ..Policy::default() });
        book.follow(state("a b ? d").membership());
        assert_eq!(targets(&mut book), dialed);
        assert_eq!(book.take_rewrite().map(|it| it.lines), has_reconfig.then(|| lines("a b z")));
    }
}

#[test]
fn the_deleted_line_of_a_voter_is_written_again_only_when_that_voter_is_linked() {
    let mut book =
        AddressBook::new(1.into(), lines("a b c"), Policy { has_reconfig: true, ..Policy::default() });
    book.follow(state("a b c d").membership());
    assert_eq!(book.take_rewrite().map(|it| it.lines), Some(lines("a b c")));
    link(&mut book, 4, "a b c d", &[1]);
    book.follow(state("a b c d").membership());
    assert_eq!(book.take_rewrite().map(|it| it.lines), Some(lines("a b c d")));
}

#[test]
fn an_edit_keeps_the_linked_process_until_the_new_address_answers() {
    let mut book = book("a b c", "a b c");
    book.follow(state("a b c").membership());
    link(&mut book, 2, "a b c", &[1]);
    book.edit(lines("x y z"));
    book.follow(state("a b c").membership());
    assert_eq!(targets(&mut book), "y,b z");
    assert_eq!(correction(&book), Some((ServerLines::new(), false)));

    let successor = Introduction { incarnation: 6, ..peer(2, "a b c") };
    assert_eq!(book.check_answer(&peer(2, "a b c"), Some(&at("b")), &state("a b c")), Ok(()));
    assert_eq!(
        book.check_answer(&successor, Some(&at("b")), &state("a b c")),
        Err(Objection::EditedLine(at("b")))
    );
    assert_eq!(targets(&mut book), "y z");
    book.edit(lines("a y"));
    assert_eq!(targets(&mut book), "y c", "a deleted line gives way to the followed one");
}

#[test]
fn a_reconfig_leaves_a_host_when_it_ends_and_a_port_when_the_new_one_answers() {
    let mut book = book("a b c", "a b c");
    book.follow(&changing("a b c", "a y c:2"));
    assert_eq!(targets(&mut book), "y,b c:2,c");
    book.follow(state("a y c:2").membership());
    assert_eq!(targets(&mut book), "y c:2,c");
    link(&mut book, 3, "a y c:2", &[1]);
    assert_eq!(targets(&mut book), "y c:2");
}

#[test]
fn a_majority_at_new_addresses_stores_only_those_of_its_links() {
    let mut book = book("v w x d e", "a b c d e");
    book.reached(peer(4, "a b c d e"), Place::Dialed(at("d")), VERSION);
    link(&mut book, 2, "v w c d e", &[1]);
    assert_eq!(correction(&book), None, "the original does not call back");
    assert_eq!([2, 4].map(|id: u8| book.confirms(id.into(), NodeId(id.into()))), [true, false]);
    link(&mut book, 3, "v b 0.0.0.0 d e", &[1]);
    assert_eq!(correction(&book), Some((lines("v w x ? ?"), true)));
}

#[test]
fn a_relocation_drops_the_line_of_a_member_that_is_linked_only_at_an_edited_one() {
    let mut book = book("v w x y z", "a b c d e");
    for server in 2..=5 {
        link(&mut book, server, "v w x y z", &[1]);
    }
    book.edit(lines("v w x y typo"));
    assert_eq!(correction(&book), Some((lines("v w x y ?"), true)));
}

#[test]
fn a_stored_line_stays_while_any_table_has_it() {
    // The file of the leader, the table of server 2, and the new lines.
    for (file, table, expected) in [
        ("a b z", "a b c", "-"),
        ("a b", "a b", "-"),
        ("0.0.0.0 b c", "a 0.0.0.0 c", "-"),
        ("a b:2 c", "a b c", "-"),
        ("a y c", "a b c", "- y"),
        ("a b z", "a b z", "- - ?"),
        ("a y c", "a y c", "- y"),
    ] {
        let mut book = book(file, "a b c");
        link(&mut book, 2, table, &[1]);
        assert_eq!(correction(&book), Some((lines(expected), false)), "{file}, {table}");
    }
}

#[test]
fn a_link_completes_a_line_without_an_address() {
    let mut book = book("0.0.0.0 b z", "0.0.0.0 b ?");
    link(&mut book, 3, "a b z", &[1]);
    assert_eq!(correction(&book), Some((lines("a - z"), false)));
}

#[test]
fn an_only_member_stores_its_own_line() {
    for (file, expected) in [("a", "-"), ("x", "x"), ("0.0.0.0", "0.0.0.0")] {
        assert_eq!(correction(&book(file, "a")), Some((lines(expected), expected != "-")), "{file}");
    }
}

#[test]
fn the_clone_of_a_sole_voter_drops_the_line_of_its_original_observer() {
    let mut members = state("a b").membership().clone();
    let observer = ServerSpec { role: Role::Observer, ..lines("- b")[&2.into()].clone() };
    members.members.get_mut(&Slot(2)).unwrap().spec = observer;
    members.voters.remove(&NodeId(2));
    for own in ["x", "0.0.0.0"] {
        let mut book = book(&format!("{own} b"), "a");
        book.observe(&members);
        let mut expected = lines(own);
        expected.insert(2.into(), placeholder(2.into(), Role::Observer));
        assert_eq!(correction(&book), Some((expected, true)));
    }
}

#[test]
fn a_sole_voter_does_not_move_when_it_loses_its_links() {
    let mut members = state("a b").membership().clone();
    members.voters.remove(&NodeId(2));
    for own in ["0.0.0.0", "another-name"] {
        let mut book = book(&format!("{own} b"), "a");
        book.follow(&members);
        assert_eq!(correction(&book), Some((ServerLines::new(), false)), "{own}");
    }
}

#[test]
fn an_early_edit_of_a_linked_member_needs_no_other_leader() {
    let mut book = book("a b c", "a b c");
    link(&mut book, 2, "a b c", &[1, 3]);
    link(&mut book, 3, "a b c", &[1, 2]);
    book.edit(lines("a b x"));
    book.take_report();
    assert_eq!(book.unreached_member(), None);
}

#[test]
fn a_member_that_only_other_voters_reach_needs_another_leader_once() {
    let mut book = book("a b c d", "a b c d");
    // It ends the link as soon as it learns of a move that has been called off.
    link(&mut book, 4, "a b c d", &[1]);
    book.take_report();
    book.lost(4.into());
    link(&mut book, 2, "a b c d", &[1, 4]);
    link(&mut book, 3, "a b c d", &[1, 2]);
    book.take_report();
    assert_eq!(book.unreached_member(), None, "server 2 would lose server 3");
    link(&mut book, 2, "a b c d", &[1, 3, 4]);
    assert_eq!(book.unreached_member(), Some((4.into(), vec![NodeId(2)])));
    book.handed_over_for(4.into());
    assert_eq!(book.unreached_member(), None);
}

#[test]
fn a_server_of_the_previous_release_counts_with_the_addresses_that_it_dials() {
    for (is_at_home, expected) in [(true, "-"), (false, "- - ?")] {
        let (mut book, old) = (book("a b z", "a b c"), Introduction { is_at_home, ..peer(2, "a b z") });
        book.reached(old.clone(), Place::Dialed(at("b")), OLDEST_VERSION);
        book.called(old);
        assert_eq!(correction(&book), Some((lines(expected), false)));
    }
}

#[test]
fn a_reconfig_ends_only_if_a_majority_has_its_lines_and_answers_there() {
    // The new lines, the linked servers, and the result.
    for (target, linked, may_finish) in [
        ("a b c d", &[2][..], false),
        ("a b c d", &[2, 4], true),
        ("a b z", &[2], true),
        ("a b z", &[3], false),
        ("a b c:2", &[3], true),
        ("x y z", &[], false),
    ] {
        let (mut book, members) = (book("a b c", "a b c"), changing("a b c", target));
        book.follow(&members);
        linked.iter().for_each(|&server| link(&mut book, server, target, &[1]));
        assert!(!book.may_finish(), "its own files are not written");
        let rewrite = book.take_rewrite();
        assert_eq!(rewrite.is_some(), !linked.is_empty(), "a majority must answer at the new lines");
        rewrite.into_iter().for_each(|it| book.rewritten(it.pending.unwrap()));
        assert_eq!(book.may_finish(), may_finish, "{target}, {linked:?}");
    }
}

#[test]
fn a_change_that_no_table_lists_was_called_off() {
    for (table, is_unlisted) in [("a b c", true), ("a b z", false)] {
        let mut book = book("a b c", "a b c");
        book.observe(&changing("a b c", "a b z"));
        link(&mut book, 2, table, &[1]);
        assert_eq!(book.correction().unwrap().has_unlisted_change, is_unlisted);
    }
}

#[test]
fn a_disk_that_a_move_has_left_behind_is_refused_also_on_a_link_that_is_up() {
    let left = Introduction { stored_line: lines("c").remove(&1.into()), ..peer(3, "a b 0.0.0.0") };
    let (mut book, moved) = (book("a b c", "a b c"), relocated("a b c", "a b z"));
    book.reached(left.clone(), Place::Dialed(at("c")), VERSION);
    assert_eq!(book.outdated_links(&state("a b c")), []);
    assert_eq!(book.check_peer(&left, &moved), Err(Objection::FormerHost(at("c"))));
    assert_eq!(book.outdated_links(&moved), [3.into()]);
    assert_eq!(book.check_peer(&left, &relocated("a b c", "x y z")), Ok(()), "all have moved back");
    book.observe(&changing("a b c", "a b z"));
    assert_eq!(book.outdated_links(&state("a b c")), [3.into()], "the move may have ended");
    book.edit(lines("a b z"));
    assert_eq!(book.check_peer(&left, &moved), Ok(()), "the disk has missed its move");
}

#[test]
fn a_wrong_line_is_not_listed_although_it_stands_in_for_a_placeholder() {
    let book = book("a b z", "a b ?");
    assert!(book.is_listed(2.into(), &at("b")) && book.is_member_at(3.into(), &at("z")));
    assert!(!book.is_listed(3.into(), &at("z")));
}

#[test]
fn a_link_outlasts_the_boot_of_its_own_process() {
    let (mut book, mut state) = (book("a b name", "a b c"), state("a b c"));
    book.reached(Introduction { boot: Some(6), ..peer(3, "a b c") }, Place::Dialed(at("name")), VERSION);
    for (boot, outdated) in [(7, vec![]), (8, vec![ServerId::from(3_u8)])] {
        state.apply(&Command::RegisterBoot { server: Slot(3), boot, nonce: 1 }, None);
        assert_eq!(book.outdated_links(&state), outdated);
    }
}

#[test]
fn a_leader_that_has_moved_learns_its_line_from_a_report() {
    let mut book = book("z b c", "a b c");
    link(&mut book, 2, "z b c", &[]);
    assert!(
        book.correction().unwrap().awaits_own_line && correction(&book) == Some((ServerLines::new(), false))
    );
    link(&mut book, 2, "z b c", &[1]);
    assert!(!book.correction().unwrap().awaits_own_line && correction(&book) == Some((lines("z"), false)));
}

#[test]
fn a_disk_that_has_missed_a_boot_is_refused_away_from_its_stored_address() {
    // The line of server 3 in this server's data and in its own, its last boot, and whether it is refused.
    for (ours, theirs, boot, is_refused) in [
        ("?", "c", Some(6), true),
        ("?", "c", None, true),
        ("?", "c", Some(7), false),
        ("?", "old", Some(6), false),
        ("z", "z", Some(6), true),
        ("z", "z", Some(7), false),
        ("z", "z", Some(0), false),
        ("c", "c", Some(6), false),
    ] {
        let mut state = relocated("a b c", &format!("a b {ours}"));
        state.apply(&Command::RegisterBoot { server: Slot(3), boot: 7, nonce: 1 }, None);
        let peer = Introduction { stored_line: lines(theirs).remove(&1.into()), boot, ..peer(3, "a b c") };
        assert_eq!(
            book("a b c", "a b c").check_peer(&peer, &state).is_err(),
            is_refused,
            "{ours} {theirs} {boot:?}"
        );
    }
}

#[test]
fn both_ends_together_remove_a_client_address() {
    let with_client = |mut lines: ServerLines| {
        lines.values_mut().for_each(|line| *line = ServerSpec::parse(&format!("{line};3")).unwrap());
        lines
    };
    let mut state = state("a b");
    state.apply(
        &Command::Relocate {
            version: state.membership().version,
            deployment: 9,
            lines: with_client(lines("a b")),
        },
        None,
    );
    let mut book = book("a b", "a b");
    book.observe(state.membership());
    link(&mut book, 2, "a b", &[1]);
    assert_eq!(correction(&book), Some((lines("a b"), false)));
    book.record_report(
        NodeId(2),
        &TableReport { lines: with_client(lines("a b")), ..book.links.report(2.into()).unwrap().clone() },
    );
    assert_eq!(correction(&book), Some((ServerLines::new(), false)));
}

#[test]
fn a_server_that_has_relocated_without_this_one_is_refused() {
    let (mut book, ours) = (book("x y z", "a b c"), relocated("a b c", "x y z"));
    // Its relocation, the end of its log, and whether it may be behind or ahead in the same history.
    for (id, since, last_entry, is_accepted) in [
        (9, 5, (5, 2), true),
        (8, 5, (5, 2), false),
        (8, 6, (6, 3), true),
        (8, 3, (4, 2), true),
        (8, 3, (4, 3), false),
    ] {
        let deployment = Deployment { id, since: LogIndex(since) };
        let peer = Introduction {
            deployment,
            last_entry: (LogIndex(last_entry.0), Term(last_entry.1)),
            ..peer(2, "x y z")
        };
        assert_eq!(book.check_peer(&peer, &ours).is_ok(), is_accepted, "{deployment:?}, {last_entry:?}");
    }
}

#[test]
fn a_prospective_member_is_a_guest_until_the_table_has_its_line() {
    let mut book = book("a b c", "a b c");
    let claim = Some(MembershipClaim { version: Zxid::ZERO, is_voter: false });
    book.met(&Introduction { claim, ..peer(4, "a y z w") });
    book.met(&Introduction { claim, ..peer(4, "a b c d") });
    assert_eq!(targets(&mut book), "b c d");
    book.reached(peer(4, "a b c d"), Place::Dialed(at("d")), VERSION);
    book.record_report(NodeId(4), &TableReport { lines: lines("a b c d e"), ..TableReport::default() });
    book.borrow();
    assert!(book.is_guest(NodeId(4)) && targets(&mut book) == "b c d");
    book.follow(&changing("a b c", "a b c d"));
    assert!(!book.is_guest(NodeId(4)));
}

#[test]
fn a_missing_quorum_is_explained_by_other_hosts_or_other_disks() {
    assert_eq!(book("x y", "a b c").isolation(), Some(Isolation::OtherHosts(lines("- b c"))));
    let mut book = book("a b c", "a b c");
    for (server, host) in [(2, "b"), (3, "c")] {
        assert_eq!(book.isolation(), None);
        book.reached(
            Introduction { node: NodeId(70), ..peer(server, "a b c") },
            Place::Dialed(at(host)),
            VERSION,
        );
    }
    assert_eq!(book.isolation(), Some(Isolation::OtherDisks(vec![2.into(), 3.into()])));
}

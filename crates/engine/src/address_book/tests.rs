use ostler_tree::{Command, Deployment, Member, State, placeholder};
use ostler_types::member::{Role, ServerSpec};
use ostler_types::{NodeId, Term};

use super::targets::MAX_ADDRESSES;
use super::*;
use crate::identity::{Conflict, MembershipClaim};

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

/// The book of server 1.
fn book(file: &str, stored: &str) -> AddressBook {
    let mut book = AddressBook::new(1.into(), lines(file), true, None);
    book.observe(state(stored).membership());
    book
}

fn at(host: &str) -> QuorumAddress {
    QuorumAddress { host: host.into(), port: 1 }
}

fn targets(book: &mut AddressBook) -> String {
    book.take_targets();
    let show = |all: &Vec<QuorumAddress>| Vec::from_iter(all.iter().map(ToString::to_string)).join(",");
    Vec::from_iter(book.targets.values().map(show)).join(" ").replace(":1", "")
}

/// A server with this file and the first membership, which has dialed server 1.
fn peer(server: u8, file: &str) -> Introduction {
    Introduction {
        server: server.into(),
        node: NodeId(server.into()),
        incarnation: 5,
        lines: lines(file),
        claim: Some(MembershipClaim { version: state("a").membership().version, is_voter: true }),
        deployment: Deployment::default(),
        is_trusted: false,
        dialed: QuorumAddress::all(&lines(file)[&1.into()]).next(),
        is_listed: false,
    }
}

/// The same with a later membership, which has the address of server 1.
fn later(peer: Introduction) -> Introduction {
    let claim = Some(MembershipClaim { version: Zxid(i64::MAX), is_voter: true });
    Introduction { claim, is_trusted: true, is_listed: true, ..peer }
}

fn link(book: &mut AddressBook, peer: Introduction) {
    book.reached(&peer, QuorumAddress::all(&peer.lines[&peer.server]).next());
    book.called(peer);
}

#[test]
fn a_file_is_trusted_if_it_names_another_member_and_gives_none_another_address() {
    for file in ["a b c", "A B C", "0.0.0.0 b c", "a b", "a b c d e"] {
        assert!(book(file, "a b c").is_trusted(), "{file}");
    }
    for file in ["a", "0.0.0.0", "x y z", "x b c", "a b z", "a - - d e", "b c a"] {
        assert!(!book(file, "a b c").is_trusted(), "{file}");
    }
}

#[test]
fn without_trust_only_the_file_is_dialed_and_nothing_is_written_or_opened() {
    let mut copy = book("x y", "a b c");
    assert_eq!(targets(&mut copy), "y");
    assert!(copy.is_isolated() && !copy.may_rewrite_file() && copy.own_lines().is_empty());
    // The original has a wrong line.
    for file in ["x b c", "x - c"] {
        copy.met(&peer(3, file));
        assert_eq!(targets(&mut copy), "y", "{file}");
    }
    assert!(!copy.confirm() && copy.take_accepted().is_none());
}

#[test]
fn a_leader_at_new_addresses_stores_those_of_its_links() {
    let mut book = book("x y c", "a b c");
    book.reached(&peer(3, "a b c"), Some(at("c")));
    assert_eq!(book.judge_election(true), Verdict::Wait, "the original does not call back");
    link(&mut book, peer(2, "x y z"));
    assert_eq!([2, 3].map(|id: u8| book.confirms(id.into(), NodeId(id.into()))), [true, false]);
    assert_eq!(book.judge_election(false), Verdict::Wait);
    assert_eq!(book.judge_election(true), Verdict::Relocate(lines("x y ?")));

    book.observe(state("x y ?").membership());
    assert_eq!(book.completed_lines(), None);
    link(&mut book, peer(3, "x y z"));
    assert_eq!(book.completed_lines(), Some(lines("x y z")));
}

#[test]
fn a_leader_serves_without_a_relocation_at_the_stored_addresses() {
    let mut mistyped = book("a b z", "a b c");
    link(&mut mistyped, peer(2, "a b c"));
    assert_eq!(mistyped.judge_election(false), Verdict::Serve);
    assert_eq!(targets(&mut mistyped), "b c,z");
}

#[test]
fn an_only_voter_stores_its_new_line_or_the_address_at_which_it_is_reached() {
    assert_eq!(
        ["x", "a", "0.0.0.0"].map(|file| book(file, "a").moved_alone()),
        [Some(lines("x")), None, None]
    );
    for (dialed, expected) in [("a y", None), ("x y", Some(lines("x")))] {
        let mut clone = book("a", "a");
        link(&mut clone, peer(2, dialed));
        assert_eq!(clone.reached_elsewhere(), expected);
    }
}

#[test]
fn an_outdated_file_is_trusted_after_a_restart_only_if_the_server_has_served_with_it() {
    let mut book = book("a b c", "a b c");
    assert!(book.confirm());
    let accepted = book.take_accepted();
    assert_eq!(book.take_accepted(), None);
    for (file, expected) in [("a b c", "y z"), ("p q r", "q r")] {
        let mut restarted = AddressBook::new(1.into(), lines(file), true, accepted.clone());
        restarted.observe(state("a b c").membership());
        targets(&mut restarted);
        restarted.observe(state("a y z").membership());
        assert_eq!(targets(&mut restarted), expected);
    }
}

#[test]
fn an_edit_is_dialed_at_once_but_not_recorded() {
    let mut book = book("a b c", "a b c");
    assert!(book.confirm());
    targets(&mut book);
    book.edit(lines("x b z"));
    assert_eq!(targets(&mut book), "b c,z");
    assert_eq!((book.file().clone(), book.take_accepted()), (lines("a b z"), None));
}

#[test]
fn earlier_ports_of_a_host_are_tried_until_another_server_has_them() {
    let mut book = book("a b c", "a b c");
    book.confirm();
    for (stored, expected) in [("a b c", "b c"), ("a b:2 c", "b:2,b c"), ("a x b", "x b"), ("a", "")] {
        book.observe(state(stored).membership());
        assert_eq!(targets(&mut book), expected);
    }
    for port in 20..40 {
        book.observe(state(&format!("a b:{port}")).membership());
        targets(&mut book);
    }
    assert_eq!(book.targets[&2.into()].len(), MAX_ADDRESSES);
}

#[test]
fn a_server_that_has_applied_another_entry_than_the_relocation_is_refused() {
    let state = state("a b c");
    for (since, expected) in [(2, Err(Objection::OtherHistory)), (3, Ok(()))] {
        let peer =
            Introduction { deployment: Deployment { id: 9, since: LogIndex(since) }, ..peer(2, "x y z") };
        assert_eq!(book("x y z", "a b c").check_peer(&peer, &state), expected);
    }
}

#[test]
fn an_old_disk_at_a_former_address_is_refused() {
    let mut book = book("a b c", "a b z");
    book.accept();
    let claim = Some(MembershipClaim { version: Zxid(book.stored.version().0 - 1), is_voter: true });
    for (file, expected) in [("a b c", Err(Objection::FormerHost(at("c")))), ("a b z", Ok(()))] {
        let peer = Introduction { claim, is_trusted: true, ..peer(3, file) };
        assert_eq!(book.check_answer(&peer, Some(&at("c")), &state("a b z")), expected);
    }
}

#[test]
fn an_only_voter_yields_to_a_later_membership_only_if_that_has_its_address() {
    let state = state("a");
    let mut book = book("a", "a").with_sole_voter(Some(SoleVoter::new(NodeId(1), &state)));
    let caller = later(peer(2, "a y z"));
    let mistyped = Introduction { is_listed: false, ..caller.clone() };
    assert_eq!(
        (book.check_peer(&mistyped, &state), book.take_conflicts().len()),
        (Err(Objection::OtherHistory), 0)
    );
    assert_eq!((book.check_peer(&caller, &state), book.take_conflicts().len()), (Err(Objection::OldCopy), 1));
}

#[test]
fn relocations_and_restarts_do_not_hide_that_the_ensemble_has_grown() {
    let mut state = state("a");
    let first = state.membership().version;
    for (term, host) in [(5, "p"), (6, "x")] {
        state.begin_entry(Term(term), LogIndex(term), 0);
        let version = state.membership().version;
        state.apply(&Command::Relocate { version, deployment: term, lines: lines(host) }, None);
    }
    let mut book = book("x y z", "a").with_sole_voter(Some(SoleVoter::new(NodeId(1), &state)));
    book.observe(state.membership());
    for (by, is_voter, expected) in
        [(0, true, Ok(())), (1, false, Ok(())), (1, true, Err(Objection::OldCopy))]
    {
        let claim = Some(MembershipClaim { version: Zxid(first.0 + by), is_voter });
        assert_eq!(book.check_answer(&Introduction { claim, ..peer(2, "x y z") }, None, &state), expected);
    }
}

#[test]
fn an_added_server_counts_only_with_the_node_that_has_answered_at_its_new_address() {
    let mut state = state("a");
    state.apply(&Command::FollowLines { version: state.membership().version, lines: lines("a b") }, None);
    let mut book = book("a", "a");
    book.accept();
    book.observe(state.membership());
    let confirmed = |book: &AddressBook| [2, 7].map(|node| book.confirms(2.into(), NodeId(node)));
    assert_eq!(confirmed(&book), [false; 2]);
    book.reached_empty(&Introduction { node: NodeId(7), ..peer(2, "a y") }, Some(at("y")));
    assert_eq!(confirmed(&book), [false; 2]);
    book.reached_empty(&peer(2, "a b"), Some(at("b")));
    assert_eq!(confirmed(&book), [true, false]);
}

#[test]
fn a_removed_server_does_not_count_as_its_successor_that_has_no_node_yet() {
    let mut members = state("a b z").membership().clone();
    let slot = members.slot_of(3.into()).unwrap();
    members.members.get_mut(&slot).unwrap().node = None;
    members.voters.remove(&NodeId(3));
    let mut book = book("a b c", "a b c");
    book.accept();
    book.observe(&members);
    let confirmed = |book: &AddressBook| [3, 7].map(|node| book.confirms(3.into(), NodeId(node)));
    link(&mut book, peer(3, "a b c"));
    assert_eq!(confirmed(&book), [false; 2]);
    book.reached_empty(&Introduction { node: NodeId(7), ..peer(3, "a b z") }, Some(at("z")));
    assert_eq!(confirmed(&book), [false, true]);
}

#[test]
fn a_copy_of_an_only_voter_that_listens_everywhere_does_not_trust_its_observers() {
    let mut members = state("a b").membership().clone();
    members.voters.remove(&NodeId(2));
    let mut book = AddressBook::new(1.into(), lines("0.0.0.0 y"), true, None);
    book.observe(&members);
    assert_eq!(book.judge_election(true), Verdict::Relocate(lines("? ?")));
}

#[test]
fn without_reconfig_a_member_moves_if_its_own_file_and_the_leaders_say_so() {
    for (is_trial, theirs, expected) in
        [(false, "a b z", Some(lines("a b z"))), (false, "a b c", None), (true, "a b z", None)]
    {
        let mut book = AddressBook::new(1.into(), lines("a b z"), false, None).with_migration_trial(is_trial);
        book.observe(state("a b c").membership());
        book.reached(&peer(3, theirs), Some(at("z")));
        book.called(peer(3, theirs));
        assert_eq!(book.completed_lines(), expected);
    }
}

#[test]
fn an_only_member_is_called_outdated_only_by_its_own_deployment_or_by_a_server_that_has_its_address() {
    let (state, first) = (state("a"), Deployment::default());
    let relocated = Deployment { id: 9, since: LogIndex(5) };
    for (file, deployment, theirs, expected) in [
        ("a y", first, "x y z", Conflict::NewerMembership),
        ("a y", relocated, "a y z", Conflict::NewerMembership),
        ("a y", relocated, "x y z", Conflict::OtherDeployment),
        ("a y", relocated, "- y z", Conflict::OtherDeployment),
        ("0.0.0.0 y", relocated, "x y z", Conflict::OtherDeployment),
        ("p y", first, "a y z", Conflict::OtherDeployment),
    ] {
        let mut book = book(file, "a").with_sole_voter(Some(SoleVoter::new(NodeId(1), &state)));
        let peer = Introduction { deployment, lines: lines(theirs), ..later(peer(2, "x y z")) };
        assert!(book.check_answer(&peer, Some(&at("y")), &state).is_err());
        assert_eq!(book.take_conflicts().pop(), Some((2.into(), expected)), "{file}, {theirs}");
    }
}
